-- store::jobs_of_deliveries
-- Returns these jobs and all others that have one of their delivery keys, newest first.
SELECT id AS "id!", tenant_id, status, version, destination_id, scope, not_before, attempt_id, attempt_count, lease_expires_at,
       stop_request_id, expected_file_name, expected_file_bytes, expected_file_sha256, delivery_authorized_at,
       publish_intended_at, failure_reason, rejection, delivery_key, replaces_job_id, created_by, created_at,
       replacement_reason, overwrite_agreement_ref, sweep_count
FROM export_jobs
WHERE id = ANY (ARRAY(
    SELECT other.id
    FROM unnest((SELECT $1::uuid[])) AS asked (id),
         LATERAL (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = asked.id OFFSET 0) AS own,
         LATERAL (SELECT id FROM export_jobs WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key OFFSET 0) AS other))
ORDER BY created_at DESC, id DESC
