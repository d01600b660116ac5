#!/usr/bin/env bash
# `make package`: puts the built program into target/package/waybill_VERSION_ARCHITECTURE.deb.
# PROGRAM names another program than target/release/waybill.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

out=$PWD/target/package
root=$out/debian/waybill
program=$root/usr/bin/waybill
manual=$root/usr/share/doc/waybill
rm -rf "$out"
install -D -s "${PROGRAM:-target/release/waybill}" "$program"
install -D -t "$root/usr/sbin" deploy/debian/waybill-admin
install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm}
install -D -m 644 -t "$root/etc/waybill" deploy/debian/waybill.toml
install -D -m 644 -t "$root/lib/systemd/system" deploy/debian/*.{service,timer}

# The manual and the examples and files that it sends a user to, at the paths that its links expect.
mkdir -p "$manual"
tar --create --mode=u+w,go=rX --exclude={target,node_modules,__pycache__,'*.wasm'} \
    {README,CHANGELOG,SECURITY,ARCHITECTURE,CONTRIBUTING}.md LICENSE-* docs host/docs wit plugins/{README.md,bundles,examples} \
    tests/{README.md,requirements.md,suite/servers/measured.md,tools/{kubelet.py,clients/follow.{py,ts}}} \
    deploy/{README.md,alerts.yml,grafana.json,nginx.conf,debian,helm} | tar --extract --no-same-owner --directory "$manual"
deploy/notices.sh >"$manual/LICENSE-THIRD-PARTY"
cat "$manual"/LICENSE-* >"$manual/copyright"

"$program" man "$root/usr/share/man/man1"
gzip -9n "$root"/usr/share/man/man1/*
for completion in bash:bash-completion/completions/waybill zsh:zsh/vendor-completions/_waybill fish:fish/vendor_completions.d/waybill.fish; do
    "$program" completions "${completion%:*}" | install -D -m 644 /dev/stdin "$root/usr/share/${completion#*:}"
done

# Commits after a release count up, so that their packages upgrade each other.
version=$("$program" --version | cut -d' ' -f2)+$(git rev-list --count HEAD 2>/dev/null || echo 0)
touch "$out/debian/control"
libraries=$(cd "$out" && dpkg-shlibdeps -O "$program")
echo /etc/waybill/waybill.toml >"$root/DEBIAN/conffiles"
cat >"$root/DEBIAN/control" <<END
Package: waybill
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: ${DEBFULLNAME:-Waybill} <${DEBEMAIL:-root@localhost}>
Section: net
Priority: optional
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: ${libraries#*=}, ca-certificates, passwd
Suggests: postgresql (>= 15), nats-server, gpg
Description: delivers export files to business partners
 Waybill builds files, puts them on partners' SFTP servers, and keeps a
 truthful record of what happened to each one.
END
dpkg-deb --root-owner-group -Zgzip --build "$root" "$out"
