#!/usr/bin/env bash
# Has the program of a release write a backup, and a journal of two later deliveries, into tests/released/backups/VERSION.
#
#   sudo tests/released/write-backup.sh PROGRAM
#
# The backup knows the file `first` with the rows 1 and 2. Only the journal has `second` with the rows 3 and 4, a person's
# decision to send row 1 again, and `third` with the rows 1 and 5.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: $0 PROGRAM" >&2 && exit 2; }
program=$(realpath "$1")
cd "$(dirname "$0")/../.."
backups=$PWD/tests/released/backups
version=$("$program" --version | cut -d ' ' -f 2)

tests/setup.sh services
PGHOST=$(cat target/services/directory)/socket
export PGHOST PGUSER=waybill_admin PGDATABASE=waybill_backup
export DB="postgres://$PGUSER@${PGHOST//\//%2F}:5432/$PGDATABASE"
export WAYBILL_DATABASE_URL=$DB WAYBILL_AS=operator
dropdb --if-exists --force $PGDATABASE
createdb $PGDATABASE

work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; rm -rf "$work"' EXIT
cd "$work"
mkdir inbox partners
cp -r "$backups/pay" partners/

# Repeats a command until it succeeds, while the host runs and for up to ten minutes.
wait_until() {
    local deadline=$((SECONDS + 600))
    until "$@"; do
        if [ $SECONDS -gt $deadline ] || ! kill -0 "$!"; then cat host.log >&2 && exit 1; fi
        sleep 0.2
    done
}

# The machine's name would be recorded as that of the host.
start_host() {
    : >host.log
    unshare --uts sh -c 'hostname example && exec "$@"' - "$program" serve >host.log 2>&1 &
    wait_until grep -qE 'the bundle is served|is refused' host.log
    if grep 'is refused' host.log >&2; then exit 1; fi
}

stop_host() { kill "$!" && wait "$!"; }

# Adds rows to the source, and delivers a file with this key.
deliver() {
    psql -q -c "INSERT INTO source.payments VALUES $2"
    "$program" job create --destination pay --key "$1" --wait
}

"$program" migrate --admin-url "$DB"
psql -q -c 'CREATE SCHEMA source; CREATE TABLE source.payments (id integer, amount integer DEFAULT 10)'
start_host
deliver first '(1), (2)'
stop_host
pg_dump --exclude-schema source >backup.sql

start_host
deliver second '(3), (4)'
"$program" row resend pay 1 --reason 'the partner lost it'
wait_until grep -rq 'the partner lost it' data/journal-*
deliver third '(5)'
stop_host

rm -rf "${backups:?}/$version"
mkdir "$backups/$version"
gzip -9n <backup.sql >"$backups/$version/backup.sql.gz"
cp -r data/journal-* data/witness-* "$backups/$version/"
dropdb --force $PGDATABASE
