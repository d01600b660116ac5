-- store::create
-- $1 job, $2 tenant, $3 destination, $4 scope, $5 not_before, $6 priority, $7 delivery key, $8 creator, $9 and $10
-- idempotency key and request fingerprint, $11 lock timeout, $12 to $14 the request's origin, id and trace, $15
-- uploaded file, $16 deadline, $17 not_after, $18 the destination as the client named it.
WITH here AS (
    SELECT system, timeline, set_config('lock_timeout', $11, true) FROM database_history()),
keyed AS (
    INSERT INTO idempotency_keys (tenant_id, key, operation, fingerprint, started_by, answered_at, answer)
    SELECT $2, $9, 'create', $10, $8, clock_timestamp(),
           jsonb_build_object('job', $1::uuid, 'delivery_key', $7::text, 'destination', $3::uuid, 'destination_as_typed', $18::text)
    WHERE $9::text IS NOT NULL),
audited AS (
    INSERT INTO audit (tenant_id, actor, action, target, origin, request_id, outcome)
    SELECT $2, $8, 'job.create', $1::text, $12, $13, 'Done' WHERE $12::text IS NOT NULL),
minted AS (
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, upload_id, deadline, not_after) VALUES ($2, $7, $1, $15, $16, $17)),
created AS (
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, not_before, priority, delivery_key,
                             created_by, woken_at, known_system, known_timeline, trace_parent)
    SELECT $1, $2, 'Queued', 1, $3, $4, $5, $6, $7, $8, greatest(clock_timestamp(), $5), here.system, here.timeline, $14
    FROM here
    RETURNING id, priority, woken_at)
SELECT id AS "id!" FROM created, add_wakeup(id, priority, woken_at)
