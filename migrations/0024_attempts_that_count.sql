-- Which attempts count: as a possible delivery, and against a job's limit.

CREATE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.publish_intended_at IS NOT NULL
        OR EXISTS (SELECT FROM public.export_attempt_events AS event
                   WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                     AND (event.detail @> '{"conclusion": "temporary_taken"}'
                          OR event.detail @> '{"proof": {"code": "temporary_taken"}}'))
        OR NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true);
END $$;
COMMENT ON FUNCTION may_have_arrived(export_jobs) IS 'True if the partner may have this job''s file: it passed the publish fence, somebody took its temporary file, or a restore hides its history. Files and answers are weighed against these attempts, and no others.';

CREATE FUNCTION spent_attempts(job uuid, attempt_count integer) RETURNS integer LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT attempt_count - count(*)::integer
    FROM export_attempt_events AS event
    WHERE event.job_id = job AND event.kind = 'ReleasedByWorker' AND event.detail @> '{"uncounted": true}';
END;
COMMENT ON FUNCTION spent_attempts(uuid, integer) IS 'The claims of a job that count against max_attempts: all but those that a host gave back for a reason of its own.';

-- A login that the partner refuses holds the destination, whoever met it.
GRANT UPDATE (attention_since, attention_why) ON destinations TO waybill_recovery, waybill_reconciler;

-- A replacement that found an earlier replacement's file keeps further ones away, but not that one's correction.
DROP INDEX uq_export_jobs_one_replacement;
CREATE UNIQUE INDEX uq_export_jobs_one_replacement ON export_jobs (tenant_id, replaces_job_id)
    WHERE replaces_job_id IS NOT NULL AND status NOT IN ('Canceled', 'Rejected', 'Stopped', 'Failed');
CREATE UNIQUE INDEX uq_export_jobs_none_after_found ON export_jobs (tenant_id, replaces_job_id)
    WHERE replaces_job_id IS NOT NULL
      AND (status NOT IN ('Canceled', 'Rejected', 'Stopped', 'Failed', 'Completed') OR failure_reason = 'OriginalDelivered');
