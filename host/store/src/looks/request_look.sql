-- store::request_look
-- Makes a check of the partner's server (`looks`) due at once, also for the members of the job's set and the pieces of
-- its run. $1 tenant, $2 job, $3 attempt, $4 the person who asks.
WITH original AS (SELECT coalesce(replaces_job_id, id) AS id FROM export_jobs WHERE tenant_id = $1 AND id = $2),
ended AS (
    SELECT id, attempt_id
    FROM export_jobs
    WHERE tenant_id = $1
      AND (
          (id = $2 AND attempt_id = $3)
          OR ((member_of = (TABLE original) OR piece_of = (TABLE original)) AND purged_at IS NULL))
      AND status IN ('OutcomeUnknown', 'Completed', 'Failed')
      -- Without an authorization nothing was sent, so there is nothing to check.
      AND delivery_authorized_at IS NOT NULL),
requested AS (
    -- If the checks have ended or never began, exactly one more is made.
    INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
    SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended
    ON CONFLICT (job_id, attempt_id) DO UPDATE
    SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
        until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
        -- A check that is already due keeps its place in the queue.
        next_at = least(look.next_at, excluded.next_at),
        ended_at = NULL
    WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
    RETURNING job_id, attempt_id),
recorded AS (
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT $1, $4, 'request_look', job_id::text, jsonb_build_object('attempt', attempt_id) FROM requested)
SELECT job_id AS "job_id!" FROM requested
