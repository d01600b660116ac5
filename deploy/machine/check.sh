#!/usr/bin/env bash
# `make machine-check`: tries the Debian package and the image of target/dist, and the Compose file, in a virtual machine.
# The arguments are the parts to run, by default all: upgrade, service, power, containers. deploy/README.md describes them.
# RELEASED_PACKAGE names the package to upgrade from. Without it, that is built, in the Cargo profile PROFILE.
set -euo pipefail
cd "$(dirname "$0")/../.."
umask 022

work=target/machine/run
# shellcheck source=deploy/machine/qemu.sh
. deploy/machine/qemu.sh

parts=" ${*:-upgrade service power containers} "
wanted() { [[ $parts == *" $1 "* ]]; }

# The disk that the guest has as /check.
pack_files() {
    local files=$work/files
    mkdir -p "$files/checkout/deploy"
    cp -r deploy/machine/guest "$files"
    cp target/dist/{SHA256SUMS,waybill_*.deb} "$files"
    if wanted upgrade; then
        if [ -n "${RELEASED_PACKAGE:-}" ]; then
            cp "$RELEASED_PACKAGE" "$files/released.deb"
        else
            tests/released/package.sh "${PROFILE:-dev}" "$files/released.deb"
        fi
    fi
    if wanted containers; then
        deploy/machine/debian.sh stand-ins
        cp target/dist/waybill-*-image-*.tar target/machine/stand-ins/*.tar target/tools/docker-compose/docker-compose "$files"
        cp deploy/{Dockerfile,Dockerfile.dockerignore,compose.yml} "$files/checkout/deploy"
    fi
    chmod -R a+rX "$files"
    mke2fs -q -t ext4 -d "$files" "$work/check.img" 2G >/dev/null
    rm -r "$files"
}

# Cuts the power as soon as this step of guest/power.sh ends, and waits until the host has finished its jobs after the boot.
cut_power_after() {
    guest power "$@"
    cut_power
    boot
    guest power recover
}

check_package() {
    new_machine
    if wanted upgrade; then
        guest install first released.deb
        guest partners add
        cut_power_after lone_jobs released
        guest power report_loss
        guest install upgrade
    else
        guest install first
        guest partners add
    fi
    if wanted service; then
        guest service readiness
        guest service reload
        guest service journal
        guest service purge
        guest service restrictions
    fi
    if wanted power; then
        cut_power_after lone_jobs lone
        guest power compare
        cut_power_after batch
    fi
    guest partners deliver last
    guest power compare
    cut_power
}

check_containers() {
    new_machine
    guest containers engine
    guest containers image
    guest containers stand_ins
    guest containers compose
    cut_power
}

for part in $parts; do
    [[ $part =~ ^(upgrade|service|power|containers)$ ]] || fail "there is no part '$part'; choose from upgrade, service, power and containers"
done
[ "$(id -u)" -eq 0 ] || fail "it needs root, to make the guest's Debian"
[ "$(uname -m)" = x86_64 ] || fail "it needs an x86-64 machine"

mkdir -p target/machine
exec 9>target/machine/lock
flock --nonblock 9 || fail "another check is using target/machine"
rm -rf "$work"
mkdir "$work"
trap cut_power EXIT
deploy/machine/debian.sh system
pack_files
if wanted upgrade || wanted service || wanted power; then check_package; fi
if wanted containers; then check_containers; fi
rm "$work"/*.img
say "passed:${parts% }"
