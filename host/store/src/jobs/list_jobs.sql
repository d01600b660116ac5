-- store::list_jobs
-- One branch runs, each by an index of its own: a key, states that are rare, or the newest jobs.
WITH matching AS NOT MATERIALIZED (
    SELECT id, created_at, status, delivery_key
    FROM export_jobs
    WHERE tenant_id = $1
      AND (cardinality($2::text[]) = 0 OR status = ANY($2))
      AND ($3::uuid IS NULL OR destination_id = $3)
      AND ($5::text IS NULL OR created_by = $5)
      AND (created_at, id) < (coalesce($6::timestamptz, 'infinity'), coalesce($7::uuid, $1))),
page AS (
    SELECT id FROM matching WHERE delivery_key = $4
    UNION ALL
    SELECT first.id
    FROM unnest($2) AS wanted (status)
    CROSS JOIN LATERAL (
        SELECT id FROM matching WHERE status = wanted.status AND status <> 'Completed'
        ORDER BY created_at DESC, id DESC LIMIT $8) AS first
    WHERE $4 IS NULL AND 'Completed' <> ALL($2)
    UNION ALL
    (SELECT id FROM matching WHERE $4 IS NULL AND (cardinality($2) = 0 OR 'Completed' = ANY($2))
     ORDER BY created_at DESC, id DESC LIMIT $8))
SELECT id, tenant_id, status, version, destination_id, scope, not_before, attempt_id, attempt_count, lease_expires_at,
       stop_request_id, expected_file_name, expected_file_bytes, expected_file_sha256, delivery_authorized_at,
       publish_intended_at, failure_reason, rejection, delivery_key, replaces_job_id, created_by, created_at,
       replacement_reason, overwrite_agreement_ref, sweep_count
FROM export_jobs
WHERE id = ANY (ARRAY(TABLE page))
ORDER BY created_at DESC, id DESC
LIMIT $8
