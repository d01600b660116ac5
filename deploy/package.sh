#!/usr/bin/env bash
# `make package`: puts the built program into target/package/waybill_VERSION_ARCHITECTURE.deb.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

out=$PWD/target/package
root=$out/debian/waybill
program=$root/usr/bin/waybill
rm -rf "$out"
install -D -s target/release/waybill "$program"
install -D -t "$root/usr/sbin" deploy/debian/waybill-admin
install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm}
install -D -m 644 -t "$root/etc/waybill" deploy/debian/waybill.toml
install -D -m 644 -t "$root/lib/systemd/system" deploy/debian/*.{service,timer}
install -D -m 644 -t "$root/usr/share/doc/waybill" README.md CHANGELOG.md
install -D -m 644 -t "$root/usr/share/doc/waybill/deploy" deploy/{alerts.yml,grafana.json,nginx.conf}
cp -r docs "$root/usr/share/doc/waybill/"
cat LICENSE-* >"$root/usr/share/doc/waybill/copyright"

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
