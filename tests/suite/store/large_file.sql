-- A batch of :rows rows, with amounts in two currencies and with up to two decimal places. Some rows have no amount.
-- Job 1 has sent all of them, and jobs 2 to 4 have sent ranges that overlap. Each job has an answer without findings.
SET session_replication_role = replica;
CREATE FUNCTION id(number bigint) RETURNS uuid IMMUTABLE RETURN lpad(to_hex(number), 32, '0')::uuid;

INSERT INTO export_jobs (id, tenant_id, destination_id, status, version, delivery_key, created_by, known_system, known_timeline,
                         attempt_id, attempt_count, claimed_by, expected_file_name, expected_file_bytes, expected_file_sha256,
                         delivery_authorized_at, publish_intended_at, woken_at)
SELECT id(n), tenant_id, destinations.id, 'Completed', 1, n, 'shop', system, timeline, id(n), 1, 'host', n, 1, sha256(int4send(n)), now(), now(), now()
FROM destinations, database_history(), generate_series(1, 4) AS n;
INSERT INTO ledgers (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline)
SELECT id, 'rows', '{id}', 'once', false, system, timeline FROM destinations, database_history();
INSERT INTO row_batches (ledger_id, kind, job_id, attempt_id, send, built_at, rows_read, rows_taken, is_open)
VALUES (1, 'file', id(1), id(1), 'once', now(), :rows, :rows, false);
INSERT INTO row_entries (key, digest, batch_id, position) SELECT id(n), 1, 1, n FROM generate_series(0, :rows - 1) AS n;
INSERT INTO kept_files (job_id, upload_id, name, is_encrypted, is_fixed, keep, needs_second_person)
SELECT id(n), id(n), n, false, true, '1 day', false FROM generate_series(2, 4) AS n;
INSERT INTO row_files (upload_id, batch_id, positions)
VALUES (id(2), 1, '{[5,2048)}'), (id(3), 1, '{[1024,3100)}'), (id(4), 1, '{[2040,2050)}');

INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome)
SELECT id, tenant_id, destination_id, id, 1, 1, now(), now(), 'read' FROM export_jobs;
INSERT INTO answer_parts (answer_id, number, grouped_by, job_id, tied_by) SELECT id, 1, 'key', id, 'key' FROM answers ORDER BY id;
INSERT INTO job_answers (job_id, result, total_rows, refused_rows, pending_rows, refused_groups, accepts_the_rest, is_disputed,
                         disputed_rows, was_accepted, answer_id, answered_at, raised_at, needs_look)
SELECT id, 'partly_accepted', :rows, 50, 0, 0, true, false, 0, false, id, now(), now(), false FROM answers;

RESET session_replication_role;
INSERT INTO row_amounts (batch_id, position, key, amount, currency)
SELECT 1, n, id(n), round(n / 7.0, n % 3), CASE WHEN n % 5 = 0 THEN 'USD' ELSE 'EUR' END
FROM generate_series(0, :rows - 1) AS n WHERE n % 11 <> 0;

-- What sums_of must return, worked out from every single row.
CREATE FUNCTION sums_row_by_row(senders export_jobs[]) RETURNS jsonb LANGUAGE sql SET enable_seqscan = off SET jit = off AS $$
    WITH sender AS MATERIALIZED (
        SELECT answers.*, carried.*, ARRAY(SELECT (part).id FROM parts_of_job(job.id)) AS parts,
               refused_rows = 0 OR NOT EXISTS (SELECT FROM refused_rows_in_ledger(job.id) WHERE ledger_id IS NULL) AS knows_rows
        FROM unnest(senders) AS job CROSS JOIN rows_in_file_of(job) AS carried LEFT JOIN job_answers AS answers ON job_id = job.id
    ),
    judged AS (
        SELECT currency, amount, max(CASE
            WHEN job_id IS NULL OR is_disputed THEN NULL
            WHEN result = 'refused' THEN 'refused'
            ELSE coalesce(
                (SELECT CASE WHEN said.result <> 'received' OR pending_rows > 0 THEN said.result END
                 FROM findings_about(key) AS said WHERE part_id = ANY (parts) AND NOT is_group ORDER BY severity(said.result) DESC LIMIT 1),
                CASE WHEN accepts_the_rest AND knows_rows THEN 'accepted' END) END) AS verdict
        FROM sender JOIN row_amounts USING (batch_id) WHERE position <@ positions GROUP BY position, currency, amount
    )
    SELECT coalesce(jsonb_agg(total ORDER BY currency), '[]')
    FROM (SELECT 'rows' AS query, currency, count(*) AS rows, sum(amount)::text AS sent,
                 (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted,
                 (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
          FROM judged GROUP BY currency) AS total
$$;
