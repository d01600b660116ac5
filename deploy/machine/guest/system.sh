#!/usr/bin/env bash
# The steps about the guest itself.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

booted() {
    await test -S /run/dbus/system_bus_socket
    systemctl is-system-running --wait
}

# What is shown after a step has failed.
logs() {
    set +x
    systemctl --failed --no-pager
    journalctl --no-pager --boot --lines 50 --unit 'waybill*' --unit docker --unit 'postgresql*'
    if systemctl --quiet is-active docker; then
        local container
        for container in $(docker ps --all --format '{{.Names}}'); do
            echo "The container $container:"
            docker logs --tail 20 "$container"
        done
    fi
}

"$@"
