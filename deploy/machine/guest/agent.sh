#!/usr/bin/env bash
# Runs in the guest as a service. Each line on the serial port names a script of this folder, a function and its arguments.
# They run as ada, an ordinary user who may use sudo. The reply is what they print, and `@end` with their status.
set -euo pipefail
port=/dev/virtio-ports/agent
until [ -e $port ]; do sleep 0.2; done
exec 3<>$port

echo '@end 0' >&3
while read -r -a words <&3; do
    status=0
    setpriv --reuid ada --regid ada --init-groups --reset-env env --chdir=/home/ada LANG=C.UTF-8 \
        bash "/check/guest/${words[0]}.sh" "${words[@]:1}" </dev/null >&3 2>&1 3>&- || status=$?
    printf '\n@end %d\n' $status >&3
done
