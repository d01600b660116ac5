#!/usr/bin/env bash
# `make package-check`: installs the package in a new Debian root, and follows docs/guides/install.md to a delivered file.
# It needs root. Processes and network are the root's own, so nothing of it outlives the check.
set -euo pipefail

if [ "${1:-}" != inside ]; then
    cd "$(dirname "$0")/.."
    command -v mmdebstrap >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mmdebstrap; }
    root=$(mktemp -d)
    trap 'rm -rf --one-file-system "$root"' EXIT
    chmod 755 "$root"
    unshare --mount mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include=postgresql,systemd,man-db,curl,ca-certificates,iproute2 bookworm "$root"
    cp target/package/waybill_*.deb "$root/waybill.deb"
    cp deploy/package-check.sh "$root/check"
    unshare --net --pid --fork --kill-child --root="$root" --mount-proc env -i PATH=/usr/sbin:/usr/bin /check inside
    echo "package-check: the installed package has delivered a file"
    exit
fi

ip link set lo up
install -d -m 1777 /dev/shm
dpkg --install /waybill.deb
systemd-analyze verify --recursive-errors=no waybill.service waybill-purge.service waybill-purge.timer
man --where waybill-job-create

pg_conftool set port 5432
pg_ctlcluster 15 main start
runuser -u postgres -- psql -c "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD 'secret'" -c 'CREATE DATABASE waybill OWNER keeper'
waybill migrate --admin-url postgres://keeper:secret@localhost/waybill --passwords /etc/waybill/environment | tail -n 1
echo ROWS=postgres://keeper:secret@localhost/postgres >>/etc/waybill/environment
install -d -o waybill /srv/inbox
waybill-admin partner add acme --to /srv/inbox --from-env ROWS --all-rows --no-input --sql "SELECT 'Ann' AS name" >/dev/null

# systemd does not run here; this is the unit's account, environment and command.
waybill-admin serve &
curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:8470/readyz
waybill-admin token create shop --role creator --all-tenants | waybill login http://127.0.0.1:8470
timeout 60 sh -c 'until waybill destination list; do sleep 1; done'
timeout 60 waybill job create --destination acme --wait
[ "$(cat /srv/inbox/*.csv)" = $'name\r\nAnn\r' ]
[ "$(stat --format %U /srv/inbox/*.csv)" = waybill ]
waybill doctor

# An upgrade and a removal keep the passwords.
dpkg --install /waybill.deb
dpkg --purge waybill
grep -q WAYBILL_PASSWORD_WORKER /etc/waybill/environment
