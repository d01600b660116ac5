-- Writes the events about a job: one for each new status, and one for each contradiction.
--
-- A contradiction is evidence against a job's recorded outcome. For example, the partner refuses a file that is
-- recorded as delivered, or the file of a failed job is found on the partner's server.

CREATE FUNCTION announce_state(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        CASE WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(job.status)
             WHEN job.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        job.tenant_id, job.destination_id, job.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', job.status, 'failure_reason', job.failure_reason, 'delivery_key', job.delivery_key,
            'member_of', job.member_of, 'piece_of', job.piece_of, 'resends', job.resends,
            -- This is the id of the automatic retry that will replace the failed job, or may still do so.
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN pending_automatic_retry(job) END)));
END $$;
COMMENT ON FUNCTION announce_state IS 'Writes the event for a job''s present status.';

CREATE FUNCTION announce_contradiction(
    of_job uuid, why text, is_refusal boolean, may_repeat boolean DEFAULT true, checked_status text DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id, event_detail)
    FROM export_jobs,
         jsonb_build_object(
             'status', status, 'delivery_key', delivery_key, 'why', why, 'is_refusal', is_refusal
         ) AS event_detail
    WHERE id = of_job
      -- A person may have corrected the outcome while the partner's server was being checked. A refusal that
      -- contradicts Completed would then be recorded against Failed, and would leave the rows in doubt with no way to
      -- settle them.
      AND status = coalesce(checked_status, status)
      AND NOT was_misread(of_job, event_detail)
      -- A check finds the refusal again that was announced with its verdict. That must not reopen what a person has
      -- decided since.
      AND NOT (is_refusal AND EXISTS (
          SELECT FROM job_answers AS verdict
          JOIN events AS earlier ON earlier.job_id = of_job AND earlier.type = 'job.contradicted'
          WHERE verdict.job_id = of_job AND verdict.result = 'refused' AND earlier.recorded_at >= verdict.raised_at
            AND earlier.detail @> (event_detail - 'delivery_key' - 'why') AND checked_status IS NOT NULL
      ))
      AND (
          may_repeat
          OR NOT EXISTS (
              SELECT FROM events
              WHERE job_id = of_job AND type = 'job.contradicted' AND detail @> (event_detail - 'delivery_key')
          )
      );
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- The hosts copy this audit entry to their journals, so that a restore cannot lose what a check of the partner's
    -- server has found (see `restore_disputes`). Answers have entries of their own.
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'dispute_outcome', id::text, jsonb_build_object('status', status, 'reason', why)
    FROM export_jobs
    WHERE id = of_job AND checked_status IS NOT NULL AND NOT is_refusal;
    RETURN true;
END $$;
COMMENT ON FUNCTION announce_contradiction IS
    'Writes the event job.contradicted, and returns whether it did. `why` is the message for people, and `is_refusal` '
    'says that the evidence is a refusal by the partner. `checked_status` is the job''s status with which the caller '
    'compared the evidence. Nothing is written if the status has changed since, if a changed reader has read the '
    'answer again and found no such refusal, or if `may_repeat` is false and the same contradiction was announced '
    'before.';
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;
