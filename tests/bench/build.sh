#!/usr/bin/env bash
# `make bench-build`: a million rows of ten columns to CSV, beside psql's COPY to a file. They take turns. A build is
# timed by the host's log, from its claim to its finished file.
set -euo pipefail
waybill=${WAYBILL:-$(realpath "$(dirname "$0")/../../target/release/waybill")}
work=$(mktemp -d)
chmod 755 "$work"
cd "$work"
trap 'kill "${host:-}"; wait; rm -rf "$work"' EXIT
export WAYBILL_EMBEDDED=1 WAYBILL_AS=bench

mkdir inbox
"$waybill" partner add acme --to inbox --from embedded --all-rows --no-input --sql 'SELECT * FROM bench' >/dev/null
"$waybill" serve >host.log 2>&1 &
host=$!
timeout 60 sh -c "until grep -qs 'the bundle is served' host.log; do sleep 0.2; done"
database=$(grep -om1 "postgres://[^'\"]*" partners/acme/destinations.toml | sed 's,//[^@]*@,//waybill_admin@,')
psql -q -v ON_ERROR_STOP=1 "$database" <<'SQL'
CREATE UNLOGGED TABLE bench AS
SELECT n::bigint AS number, md5(n::text)::uuid AS id, 'Given' || n % 5000 AS first_name, 'Family' || n % 70000 AS last_name,
       'person' || n || '@mail.example.com' AS email, 'Company ' || n % 900 || CASE WHEN n % 10 = 0 THEN ', Ltd' ELSE ' GmbH' END AS company,
       (n % 100000 / 100.0)::numeric(12, 2) AS balance, n % 3 = 0 AS active, date '1950-01-01' + n % 20000 AS born,
       timestamptz '2026-01-01' + n * interval '1.234567 s' AS changed
FROM generate_series(1, 1000000) AS n;
GRANT SELECT ON bench TO PUBLIC;
VACUUM ANALYZE bench;
SQL

logged() { date +%s.%N -d "$(grep "$1" host.log | tail -n 1 | cut -d ' ' -f 1)"; }
for _ in 1 2 3 4 5; do
    "$waybill" job create --destination acme --wait >/dev/null
    rm -f inbox/* copy.csv
    began=$EPOCHREALTIME
    psql -q "$database" -c 'COPY (SELECT * FROM bench) TO STDOUT CSV HEADER' >copy.csv
    echo "$began $EPOCHREALTIME $(logged ' claimed ') $(logged ' file built ')"
done | awk '{ printf "%.2f  build %.2f s  COPY %.2f s\n", ($2 - $1) / ($4 - $3), $4 - $3, $2 - $1 }' | sort -n | sed '3s/$/  (median)/'
echo "COPY wrote $(wc -c <copy.csv) bytes; the host's peak memory: $(awk '/VmHWM/ { print int($2 / 1024) }' "/proc/$host/status") MiB"
