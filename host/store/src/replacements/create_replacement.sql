-- store::create_replacement
-- $1 new job, $2 tenant, $3 original, $4 person, $5 reason, $6 the partner's agreement to an overwrite, $7 the person's
-- confirmation that open attempts can no longer upload, $8 whether to build a new file.
WITH here AS (
    SELECT system, timeline FROM database_history()),
-- The check for open attempts cannot become outdated. A replaceable original has ended, so its attempts can only close.
-- Another active replacement counts as open here, and a unique index makes the insert below fail while it exists.
original AS (
    SELECT original.id, original.tenant_id, original.destination_id, original.scope, original.priority, original.delivery_key
    FROM export_jobs AS original
    WHERE original.tenant_id = $2
      AND original.id = $3
      AND original.replaces_job_id IS NULL
      AND (original.status = 'OutcomeUnknown'
           OR (original.status = 'Failed' AND original.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered'))
           -- This is allowed for a file of a set, because there is no other way to complete the set.
           OR (original.failure_reason = 'FinalNameOccupied' AND set_of(original) IS NOT NULL)
           OR can_be_rebuilt(original)
           OR EXISTS (SELECT FROM blocking_file(original) WHERE adopted_by IS NOT NULL))
      AND ($7::text IS NOT NULL OR NOT EXISTS (SELECT FROM open_attempts(original.tenant_id, original.delivery_key)))
    FOR UPDATE OF original),
created AS (
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, replaces_job_id,
                             created_by, replacement_reason, overwrite_agreement_ref, cannot_upload_statement, woken_at,
                             known_system, known_timeline, builds_anew)
    SELECT $1, original.tenant_id, 'Queued', 1, original.destination_id, original.scope, original.priority,
           original.delivery_key, original.id, $4, $5, $6, $7, clock_timestamp(), here.system, here.timeline, $8
    FROM original, here
    RETURNING id, priority, woken_at)
SELECT id AS "id!" FROM created, add_wakeup(id, priority, woken_at)
