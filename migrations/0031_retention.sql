-- A job whose history was purged keeps its row, and nothing more can be decided about it.

ALTER TABLE export_jobs ADD COLUMN purged_at timestamptz;
COMMENT ON COLUMN export_jobs.purged_at IS 'When its scope and history were removed. Only the owner can set it.';
CREATE INDEX ix_export_jobs_unpurged ON export_jobs (created_at, id)
    WHERE purged_at IS NULL AND replaces_job_id IS NULL AND status IN ('Canceled', 'Rejected', 'Stopped', 'Failed', 'Completed');

CREATE OR REPLACE TRIGGER guard_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (NEW.delivery_forgotten = OLD.delivery_forgotten AND NEW.purged_at IS NULL)
    EXECUTE FUNCTION guard_export_jobs_update();

CREATE FUNCTION guard_purged() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A person's replacement has locked its original, so it and a purge take turns.
    IF TG_OP = 'UPDATE' OR (SELECT purged_at FROM export_jobs WHERE id = NEW.replaces_job_id) IS NOT NULL THEN
        RAISE EXCEPTION 'the history of this delivery was purged' USING ERRCODE = 'WB007';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_purged IS 'Refuses to change or replace a purged job: its scope, and the evidence for a decision, are gone.';
CREATE TRIGGER guard_purged_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (OLD.purged_at IS NOT NULL) EXECUTE FUNCTION guard_purged();
CREATE TRIGGER guard_purged_insert BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_purged();

-- Without its events, nothing shows that a job's file did not arrive.
CREATE OR REPLACE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.publish_intended_at IS NOT NULL
        OR job.purged_at IS NOT NULL
        OR EXISTS (SELECT FROM public.export_attempt_events AS event
                   WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                     AND (event.detail @> '{"conclusion": "temporary_taken"}'
                          OR event.detail @> '{"proof": {"code": "temporary_taken"}}'))
        OR NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true);
END $$;
