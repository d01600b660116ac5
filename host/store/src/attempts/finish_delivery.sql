-- store::finish_delivery
-- $1 job, $2 attempt, $3 new status, $4 failure reason, $5 the event's detail, $6 seconds until the first later check
-- of the partner's server (`looks`), $7 acknowledgment period in seconds, $8 the attempt's last evidence. If the
-- attempt passed the publish fence, the result is what the host writes to its journal.
WITH finished AS (
    UPDATE export_jobs
    SET status = $3, failure_reason = $4, lease_expires_at = NULL
    WHERE id = $1 AND attempt_id = $2 AND status = (SELECT 'Delivering')
      AND ($3 <> 'Completed' OR publish_intended_at IS NOT NULL)
    RETURNING id, attempt_id, claimed_by, publish_intended_at),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, worker_id, observed_by, detail, recorded_at)
    SELECT id, attempt_id, 'DeliveryEvidence', NULL, claimed_by, $8::jsonb, clock_timestamp() FROM finished WHERE $8 IS NOT NULL
    UNION ALL
    SELECT id, attempt_id, 'Finished', claimed_by, NULL, $5::jsonb, clock_timestamp() FROM finished
    RETURNING *),
look AS (
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT id, attempt_id, CASE $3 WHEN 'OutcomeUnknown' THEN 'outcome' ELSE 'acknowledgment' END,
           clock_timestamp() + make_interval(secs => $6), clock_timestamp() + make_interval(secs => $7)
    FROM finished
    WHERE $3 = 'OutcomeUnknown' OR $7 IS NOT NULL
    ON CONFLICT (job_id, attempt_id) DO NOTHING)
SELECT CASE WHEN publish_intended_at IS NOT NULL THEN jsonb_build_object(
           'status', $3::text, 'failure_reason', $4::text, 'looks_until', clock_timestamp() + make_interval(secs => $7),
           'events', ARRAY(SELECT to_jsonb(later) FROM export_attempt_events AS later WHERE job_id = $1 AND recorded_at > publish_intended_at ORDER BY id)
                     || ARRAY(SELECT to_jsonb(event) FROM event))::text END AS for_journal
FROM finished
