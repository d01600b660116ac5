-- An installation after years, with :jobs jobs. One in ten is queued and put off, with a delayed retry or a dead letter.
-- One in thirty awaits an answer, one in ten went to the same name, and the oldest has failed.
SET session_replication_role = replica;
CREATE FUNCTION job(number bigint) RETURNS uuid IMMUTABLE RETURN lpad(to_hex(number), 32, '0')::uuid;

INSERT INTO export_jobs (id, tenant_id, destination_id, status, version, delivery_key, created_by, created_at, woken_at,
                         known_system, known_timeline, attempt_id, attempt_count, claimed_by, failure_reason, expected_file_name,
                         expected_file_bytes, expected_file_sha256, delivery_authorized_at, publish_intended_at, built_by)
SELECT job(n), tenant_id, destinations.id, coalesce(ended.status, 'Queued'), 1, lpad(n::text, 9, '0'), 'shop', to_timestamp(n),
       '2999-01-01', system, timeline, attempt, 1, name_or_null, CASE n WHEN 1 THEN 'NotDelivered' END, name_or_null, bytes, digest, at, at,
       'revision:' || n * 3 / :jobs || ' builder:abcdef012345'
FROM destinations, database_history(), generate_series(1, :jobs) AS n
LEFT JOIN LATERAL (
    SELECT CASE n WHEN 1 THEN 'Failed' ELSE 'Completed' END AS status, job(n) AS attempt, 'feed' AS name_or_null, 1 AS bytes,
           sha256(int4send(n)) AS digest, to_timestamp(n) AS at
    WHERE n % 10 <> 0) AS ended ON true;

INSERT INTO outbox (message_id, kind, job_id, created_at)
SELECT job(n), 'ExportReady', job(n), to_timestamp(n) FROM generate_series(10, :jobs, 10) AS n;
INSERT INTO outbox_claims (message_id, priority, ready_at, failures, dead_lettered_at, dead_reason_code)
SELECT job(n), n % 3, '2999-01-01', 1, CASE WHEN n % 20 = 0 THEN to_timestamp(n) END, CASE WHEN n % 20 = 0 THEN 'max_failures_exceeded' END
FROM generate_series(10, :jobs, 10) AS n;
INSERT INTO wakeups (message_id, job_id, destination_id, priority, ready_at)
SELECT job(n), job(n), id, n % 3, '2999-01-01' FROM destinations, generate_series(10, :jobs, 10) AS n;
INSERT INTO looks (job_id, attempt_id, destination_id, purpose, next_at)
SELECT job(n), job(n), id, 'acknowledgment', to_timestamp(n) FROM destinations, generate_series(3, :jobs, 30) AS n;
INSERT INTO final_name_uses (job_id, endpoint, directory, folded_name, sha256, used_at)
SELECT job(n), 'partner', '/', 'feed', sha256(int4send(n)), to_timestamp(n) FROM generate_series(2, :jobs, 10) AS n;

-- What is to be found among them.
UPDATE outbox_claims SET ready_at = 'epoch' WHERE message_id = job(30);
UPDATE wakeups SET ready_at = 'epoch' WHERE message_id = job(30);
UPDATE export_jobs SET woken_at = 'epoch' WHERE id = job(30);
UPDATE looks SET purpose = 'outcome' WHERE job_id = job(3003);
UPDATE export_jobs SET expected_file_sha256 = sha256(int4send(12)) WHERE id = job(2);
ANALYZE;
