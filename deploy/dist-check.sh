#!/usr/bin/env bash
# `make dist-check`: installs each download of target/dist in a new Debian root, and runs the README's quick start there.
# The tarball also runs the demo. The Debian package also follows docs/guides/operation/install.md to a delivered file, and the
# image also runs as the Helm chart configures it. The SBOMs are validated first.
# It needs root. Processes and network are each root's own, so nothing of it outlives the check.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
if [ "$(id -u)" -ne 0 ]; then
    echo "dist-check: it needs root, to enter the new Debian roots" >&2
    exit 1
fi

dist=$PWD/target/dist
work=$(mktemp -d)
finish() {
    local status=$?
    if [ $status -ne 0 ] && [ -e "$work/log" ]; then tail -n 60 "$work/log" >&2; fi
    rm -rf --one-file-system "$work"
}
trap finish EXIT
chmod 755 "$work"

# Makes $root a Debian with only these packages added.
new_debian() { unshare --mount mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io --include="$1" bookworm "$root"; }

# Runs a command in $root, which has only loopback. What it prints is shown if the check fails.
inside() {
    install -D -t "$root/check" deploy/{quick-start,production-check}.sh
    install -d -m 1777 "$root/dev/shm"
    unshare --net sh -ec 'ip link set lo up; exec "$@"' - \
        unshare --pid --fork --kill-child --root="$root" --mount-proc env -i PATH=/usr/sbin:/usr/bin "$@" >"$work/log" 2>&1
}

# The same as an ordinary user, with the directory $1 at the end of the PATH.
as_user() {
    grep -q ^trial: "$root/etc/passwd" || inside useradd --create-home --shell /bin/bash trial
    inside runuser -u trial -- env --chdir=/home/trial PATH="/usr/bin:$1" "${@:2}"
}

check_sboms() {
    local sbom
    for sbom in "$dist"/waybill-*.cdx.json; do
        grep --quiet --fixed-strings "  ${sbom##*/}" "$dist/SHA256SUMS"
        target/tools/sbom/python/bin/python deploy/sbom-check.py "$sbom"
    done
    echo "dist-check: the SBOMs are valid"
}

check_tarball() {
    root=$work/tarball
    new_debian postgresql,openssh-server
    cp -a "$root" "$work/package"
    tar --extract --file "$dist"/waybill-*.tar.gz --one-top-level="$root/opt/waybill" --strip-components=1
    local page link
    while read -r page; do
        while read -r link; do
            [ -e "${page%/*}/$link" ] || { echo "dist-check: the tarball lacks $link, to which ${page##*/} links" >&2; exit 1; }
        done < <(grep -oP '(\]\(|src=")\K[^):"#]+(?=[)"#])' "$page")
    done < <(find "$root"/opt/waybill/{README.md,docs} -name '*.md')
    as_user /opt/waybill /check/quick-start.sh
    as_user /opt/waybill waybill demo
    echo "dist-check: the tarball has passed the quick start and the demo"
}

check_debian_package() {
    root=$work/package
    cp "$dist"/waybill_*.deb "$root/waybill.deb"
    # This needs the network, for the package's dependencies and the check's tools.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
    unshare --pid --fork --kill-child --root="$root" --mount-proc env DEBIAN_FRONTEND=noninteractive \
        sh -ec 'apt-get update; apt-get install --yes --no-install-recommends /waybill.deb systemd man-db' >"$work/log" 2>&1
    as_user /usr/bin /check/quick-start.sh
    inside /check/production-check.sh package
    echo "dist-check: the Debian package has passed the quick start, and has delivered a file as a service"
}

check_conda_package() {
    root=$work/conda
    new_debian ca-certificates
    tar --extract --file "$dist"/waybill-*-conda-*.tar --directory "$work"
    micromamba create --quiet --yes --always-copy --prefix "$root/opt/conda" --relocate-prefix /opt/conda \
        --channel "$work/waybill-channel" --channel conda-forge waybill >"$work/log" 2>&1
    as_user /opt/conda/bin /check/quick-start.sh
    echo "dist-check: the conda package has passed the quick start, with the PostgreSQL that it brings"
}

check_image() {
    local archive chart=deploy/helm/waybill login kind
    archive=$(echo "$dist"/waybill-*-image-*.tar)
    skopeo copy --quiet --insecure-policy "oci-archive:$archive" "oci:$work/layout:check"
    skopeo copy --quiet --insecure-policy "docker-archive:$archive" "dir:$work/as-docker-reads-it"
    umoci unpack --image "$work/layout:check" "$work/image"
    jq --exit-status '.process | .user.uid == 10001 and .args == ["waybill", "serve"] and .cwd == "/var/lib/waybill"
        and (.env | index("WAYBILL_CONFIG=/etc/waybill/waybill.toml"))' "$work/image/config.json" >"$work/log"
    root=$work/image/rootfs
    # What an engine adds, and a PostgreSQL, which the image does not have.
    cp -a "$work"/conda/dev/. "$root/dev"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    mv "$work/conda/opt/conda" "$root/opt"
    rm "$root/opt/conda/bin/waybill"
    as_user /opt/conda/bin /check/quick-start.sh

    install -d -o 10001 "$root/srv/inbox"
    # What an operator makes with kubectl.
    mkdir -p "$work"/objects/{secret/{waybill-admin,waybill-passwords,queries},configMap/acme}
    printf postgres://keeper:secret@localhost/waybill >"$work/objects/secret/waybill-admin/WAYBILL_ADMIN_URL"
    printf postgres://keeper:secret@localhost/postgres >"$work/objects/secret/queries/ROWS"
    for login in API WORKER DISPATCHER RECOVERY RECONCILER CORRECTOR READER; do
        printf '%s' "of-$login" >"$work/objects/secret/waybill-passwords/WAYBILL_PASSWORD_$login"
    done
    inside env WAYBILL_PARTNERS=/srv/bundles waybill partner add acme --to /srv/inbox --from-env ROWS --all-rows \
        --no-input --no-check --sql "SELECT 'Ann' AS name"
    cp "$root"/srv/bundles/acme/*.toml "$work/objects/configMap/acme"
    target/tools/helm/helm template waybill $chart --values $chart/ci/least-values.yaml >"$work/rendered.yaml"
    for kind in Job StatefulSet; do
        target/tools/python/bin/python tests/tools/kubelet.py $kind "$work/rendered.yaml" "$work/objects" "$root" --chroot >"$root/check/$kind"
    done
    inside /check/production-check.sh image
    echo "dist-check: the image has passed the quick start, and has delivered a file with the chart's configuration"
}

(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
check_sboms
check_tarball
check_debian_package
check_conda_package
check_image
