#!/usr/bin/env bash
# `make package-check`: installs the package in a new Debian root, and follows docs/guides/operation/install.md to a delivered file.
# In a second root, it runs the image's entry point as the Helm chart configures it, again to a delivered file.
# It needs root. Processes and network are each root's own, so nothing of it outlives the check.
set -euo pipefail

if [ $# -eq 0 ]; then
    cd "$(dirname "$0")/.."
    command -v mmdebstrap >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mmdebstrap; }
    work=$(mktemp -d)
    trap 'rm -rf --one-file-system "$work"' EXIT
    chmod 755 "$work"
    root=$work/package
    unshare --mount mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include=postgresql,systemd,man-db,curl,ca-certificates,iproute2 bookworm "$root"
    cp target/package/waybill_*.deb "$root/waybill.deb"
    cp deploy/package-check.sh "$root/check"
    cp -a "$root" "$work/image"
    inside() { unshare --net --pid --fork --kill-child --root="$root" --mount-proc env -i PATH=/usr/sbin:/usr/bin "$@"; }
    inside /check package
    echo "package-check: the installed package has delivered a file"

    root=$work/image
    inside sh -ec "$(sed -n 's/^RUN \(groupadd .*\)/\1/p' deploy/Dockerfile); dpkg --install /waybill.deb"
    install -d -o 10001 "$root/srv/inbox"
    # What an operator makes with kubectl.
    mkdir -p "$work"/objects/secret/{waybill-admin,waybill-passwords,queries}
    printf postgres://keeper:secret@localhost/waybill >"$work/objects/secret/waybill-admin/WAYBILL_ADMIN_URL"
    printf postgres://keeper:secret@localhost/postgres >"$work/objects/secret/queries/ROWS"
    for login in API WORKER DISPATCHER RECOVERY RECONCILER CORRECTOR READER; do
        printf '%s' "of-$login" >"$work/objects/secret/waybill-passwords/WAYBILL_PASSWORD_$login"
    done
    # The command rehearses the new bundle against a server on loopback.
    inside sh -ec 'ip link set lo up; exec "$@"' - env WAYBILL_PARTNERS=/srv/bundles waybill partner add acme --to /srv/inbox --from-env ROWS --all-rows \
        --no-input --no-check --sql "SELECT 'Ann' AS name" >/dev/null
    mkdir -p "$work/objects/configMap/acme"
    cp "$root"/srv/bundles/acme/*.toml "$work/objects/configMap/acme"
    chart=deploy/helm/waybill
    target/tools/helm/helm template waybill $chart --values $chart/ci/least-values.yaml >"$work/rendered.yaml"
    for kind in Job StatefulSet; do
        target/tools/python/bin/python tests/tools/kubelet.py $kind "$work/rendered.yaml" "$work/objects" "$root" --chroot >"$root/$kind"
    done
    inside /check image
    echo "package-check: the image's entry point, with the chart's configuration, has delivered a file"
    exit
fi

ip link set lo up
install -d -m 1777 /dev/shm
pg_conftool set port 5432
pg_ctlcluster 15 main start
runuser -u postgres -- psql -c "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD 'secret'" -c 'CREATE DATABASE waybill OWNER keeper'

# Delivers a file through the host at $1, with the token on standard input. It must belong to the user $2.
deliver() {
    waybill login "$1"
    timeout 60 sh -c 'until waybill destination list; do sleep 1; done'
    timeout 60 waybill job create --destination acme --wait
    [ "$(cat /srv/inbox/*.csv)" = $'name\r\nAnn\r' ]
    [ "$(stat --format %u /srv/inbox/*.csv)" = "$2" ]
    waybill doctor
}
probe() { curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors "$1"; }

if [ "$1" = image ]; then
    sh /Job | tail -n 1
    sh /StatefulSet &
    host=$!
    # The kubelet asks the pod's own address. A host that listened only on 127.0.0.1 would not answer.
    probe http://127.0.0.2:8470/livez
    probe http://127.0.0.2:8470/readyz
    sh /StatefulSet token create shop --role creator --all-tenants --as check | deliver http://127.0.0.1:8470 10001
    compgen -G '/var/lib/waybill/witness-*.json'
    kill -TERM $host
    wait $host
    exit
fi

dpkg --install /waybill.deb
systemd-analyze verify --recursive-errors=no waybill.service waybill-purge.service waybill-purge.timer
man --where waybill-job-create

waybill migrate --admin-url postgres://keeper:secret@localhost/waybill --passwords /etc/waybill/environment | tail -n 1
echo ROWS=postgres://keeper:secret@localhost/postgres >>/etc/waybill/environment
install -d -o waybill /srv/inbox
waybill-admin partner add acme --to /srv/inbox --from-env ROWS --all-rows --no-input --sql "SELECT 'Ann' AS name" >/dev/null

# systemd does not run here; this is the unit's account, environment and command.
waybill-admin serve &
probe http://127.0.0.1:8470/readyz
waybill-admin token create shop --role creator --all-tenants | deliver http://127.0.0.1:8470 "$(id -u waybill)"
# What `systemctl reload` runs before it sends the signal.
waybill-admin config check --secrets --no-bundles

# An upgrade and a removal keep the passwords.
dpkg --install /waybill.deb
dpkg --purge waybill
grep -q WAYBILL_PASSWORD_WORKER /etc/waybill/environment
