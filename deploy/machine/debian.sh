#!/usr/bin/env bash
# Makes what the virtual machine needs of Debian 12 in target/machine/$1, and keeps it until this script changes:
#   system     the guest's disk, kernel and initrd
#   stand-ins  the files of two images that replace those of a registry
# shellcheck disable=SC2016 # mmdebstrap gives each hook the new root as $1.
set -euo pipefail
cd "$(dirname "$0")/../.."
umask 022

debian() {
    unshare --mount mmdebstrap --quiet --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man}'/*' \
        --dpkgopt='path-include=/usr/share/doc/waybill/*' "$@"
}

system() {
    local root=$out/root
    debian --variant=important --include=linux-image-cloud-amd64,systemd-sysv,dbus,udev,e2fsprogs,sudo,ca-certificates \
        --include=postgresql,openssh-server,docker.io,apparmor,curl,jq bookworm "$root"
    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    # ext4 saves new names every five seconds by itself. With a longer interval, a missing flush shows on a slow machine too.
    cat >"$root/etc/fstab" <<END
/dev/vda / ext4 defaults
/dev/vdb /check ext4 ro
/dev/vdc /srv/link ext4 commit=600
/dev/vdd /srv/rename ext4 commit=600
END
    chroot "$root" useradd --create-home --shell /bin/bash --groups docker,systemd-journal ada
    echo 'ada ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/ada"
    cat >"$root/etc/systemd/system/agent.service" <<END
[Unit]
RequiresMountsFor=/check
[Service]
ExecStart=/check/guest/agent.sh
StandardError=journal+console
[Install]
WantedBy=multi-user.target
END
    chroot "$root" systemctl --quiet enable agent.service
    chroot "$root" systemctl --quiet disable docker.{service,socket} containerd.service {apt-daily,apt-daily-upgrade,e2scrub_all,fstrim}.timer
    cp "$root"/boot/vmlinuz-* "$out/vmlinuz"
    cp "$root"/boot/initrd.img-* "$out/initrd.img"
    mke2fs -q -t ext4 -d "$root" "$out/root.img" 8G >/dev/null
    rm -rf --one-file-system "$root"
}

# They have no sources of packages, since the guest has no network. Importing is slow, so PostgreSQL has no JIT compiler.
stand_ins() {
    local options=(--variant=apt --customize-hook='rm "$1/etc/apt/sources.list"')
    debian "${options[@]}" --include=ca-certificates,passwd bookworm "$out/debian.tar"
    debian "${options[@]}" --include=postgresql-15 \
        --setup-hook='mkdir -p "$1/etc/postgresql-common"; echo "create_main_cluster = false" >"$1/etc/postgresql-common/createcluster.conf"' \
        --customize-hook='cd "$1/usr/lib" && rm -r */libLLVM* */libz3* postgresql/15/lib/bitcode postgresql/15/lib/llvmjit*' bookworm "$out/postgres.tar"
}

case "$#:${1:-}" in
    1:system | 1:stand-ins) out=$PWD/target/machine/$1 ;;
    *) echo "usage: $0 system|stand-ins" >&2 && exit 2 ;;
esac
digest=$(sha256sum <deploy/machine/debian.sh)
if [ -e "$out/complete" ] && [ "$(cat "$out/complete")" = "$digest" ]; then exit; fi
echo "machine-check: making the $1 of Debian 12 in target/machine/$1"
rm -rf --one-file-system "$out"
mkdir -p "$out"
"${1/-/_}"
echo "$digest" >"$out/complete"
