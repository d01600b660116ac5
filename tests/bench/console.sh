#!/usr/bin/env bash
# `make bench-console`: how long pages take at a million jobs and a thousand destinations, each with a daily schedule at
# a time of its own. Sixty jobs are delivered, and twenty are rejected. The others are copies of a delivered one, spread over a year and
# over all destinations, and every tenth has its events too.
set -euo pipefail
waybill=${WAYBILL:-$(realpath "$(dirname "$0")/../../target/release/waybill")}
work=$(mktemp -d)
chmod 755 "$work"
cd "$work"
trap 'kill "${host:-}"; wait; rm -rf "$work"' EXIT
export WAYBILL_EMBEDDED=1 WAYBILL_AS=bench

mkdir inbox
"$waybill" partner add acme --to inbox --from embedded --all-rows --no-input --sql 'SELECT 1 AS one' >/dev/null
entry=$(grep -v '^ *#' partners/acme/destinations.toml)
for number in {1..999}; do
    sed -E "s/^id = .*/id = '$(</proc/sys/kernel/random/uuid)'/; s/^name = .*/name = 'branch-$number'/" <<<"$entry"
    printf "[[destination.schedule]]\nname = 'daily'\ncron = '%d %d * * *'\n" $((number * 1440 / 1000 % 60)) $((number * 24 / 1000))
done >>partners/acme/destinations.toml
"$waybill" serve >host.log 2>&1 &
host=$!
timeout 300 sh -c "until grep -qs 'the bundle is served' host.log && grep -q /login/link host.log; do sleep 0.2; done"
for key in {1..59}; do "$waybill" job create --destination acme --key "real-$key" >/dev/null; done
for key in {1..20}; do "$waybill" job create --destination "branch-$key" --key "rejected-$key" --scope unknown=1 >/dev/null; done
"$waybill" job create --destination acme --key model --wait >/dev/null
database=$(grep -om1 "postgres://[^'\"]*" partners/acme/destinations.toml | sed 's,//[^@]*@,//waybill_admin@,')
psql -q -v ON_ERROR_STOP=1 "$database" <<'SQL'
SET session_replication_role = replica;
SELECT id AS model FROM export_jobs WHERE delivery_key = 'model' \gset
CREATE TEMPORARY TABLE copies AS
SELECT n, lpad(to_hex(n), 32, '0')::uuid AS id, ids[1 + n % 1000] AS destination
FROM generate_series(1, 1000000) AS n, (SELECT array_agg(id) AS ids FROM destinations) AS known;
INSERT INTO deliveries (tenant_id, delivery_key, original_job_id)
SELECT tenant_id, 'copy-' || n, copies.id FROM export_jobs AS job, copies WHERE job.id = :'model';
INSERT INTO export_jobs
SELECT copy.* FROM export_jobs AS job, copies, jsonb_populate_record(job, jsonb_build_object(
    'id', copies.id, 'attempt_id', copies.id, 'delivery_key', 'copy-' || n, 'destination_id', destination,
    'created_at', now() - (1000010 - n) * interval '30 s')) AS copy
WHERE job.id = :'model';
INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail)
SELECT copies.id, copies.id, kind, version, worker_id, observed_by, detail
FROM export_attempt_events, copies WHERE job_id = :'model' AND n % 10 = 0;
VACUUM ANALYZE;
SQL

link=$(grep -o 'http[^ ]*/login/link[^ ]*' host.log)
curl -fsS -c cookies "$link"
job=$(psql -At "$database" -c "SELECT id FROM export_jobs WHERE delivery_key = 'model'")
# Each of the inbox's first ten rows has a button, whose advice is what Today's page pays for.
[ "$(curl -fsS -b cookies "${link%login*}" | grep -o 'Create a new job…' | wc -l)" = 10 ] || { echo 'the inbox lacks its buttons' >&2; exit 1; }
for page in "jobs/$job" jobs 'jobs?q=destination:branch-7+before:200d' 'jobs?q=state:unknown' 'jobs?q=copy-500000' charts partners '?date=yesterday' ''; do
    for _ in {1..100}; do
        curl -fsS -b cookies -o /dev/null -w '%{time_total}\n' "${link%login*}$page"
    done | sort -n | awk -v page="/$page" 'NR == 50 { median = $1 }
        NR == 95 { printf "p95 %3.0f ms  median %5.1f ms  %s\n", $1 * 1000, median * 1000, page }'
done | awk '{ print } NR == 1 { job = $5 } END { printf "Today takes %.1f times as long as the page of a job.\n", $5 / job }'
