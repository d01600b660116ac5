-- Enforces recovery mode. After a restore or failover, the database may lack deliveries that did happen, so nothing is
-- sent and no failure is concluded until a person accepts the loss. lost_commits.sql detects the loss.
--
-- The triggers, whose names begin with `hold_`, skip a write instead of raising an error. Other statements thus need no
-- condition of their own for recovery mode.

CREATE FUNCTION job_in_recovery_mode(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- as_proof is false, because any acceptance of the loss ends recovery mode, even one that may have lost fences.
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
COMMENT ON FUNCTION job_in_recovery_mode IS
    'True from a restore or failover until a person accepts the loss for this job or for all jobs. Until then, the '
    'job''s delivery key may have been delivered without the database knowing it.';
GRANT EXECUTE ON FUNCTION job_in_recovery_mode TO PUBLIC;

CREATE FUNCTION automatic_retry_in_recovery_mode(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM automatic_retries WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
COMMENT ON FUNCTION automatic_retry_in_recovery_mode IS
    'True if the destination''s automatic retry was turned on before a restore or failover. It creates no replacements '
    'until a person turns it on again.';
GRANT EXECUTE ON FUNCTION automatic_retry_in_recovery_mode TO PUBLIC;

CREATE FUNCTION guard_job_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The database role `waybill_corrector` is exempt, because it writes only what a named person has learned from the
    -- partner.
    IF public.job_in_recovery_mode(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_job_in_recovery_mode IS
    'Skips a change to the status, version, stop request or publish fence of a job in recovery mode, unless the job is '
    'recorded as delivered or is settled by a named person. To the writer, it looks as if the statement matched no '
    'row.';

-- The trigger does not skip a purge, because the purge's statement would still delete the job's events. That statement
-- checks for recovery mode itself.
CREATE TRIGGER hold_update BEFORE UPDATE OF status, version, stop_request_id, publish_intended_at ON export_jobs
FOR EACH ROW WHEN (NEW.status <> 'Completed' AND NEW.purged_at IS NULL)
EXECUTE FUNCTION guard_job_in_recovery_mode();

CREATE FUNCTION guard_retry_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.automatic_retry_in_recovery_mode(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
COMMENT ON FUNCTION guard_retry_in_recovery_mode IS
    'Skips the insertion of a replacement by an automatic retry that is in recovery mode.';

CREATE TRIGGER hold_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NOT NULL) EXECUTE FUNCTION guard_retry_in_recovery_mode();

CREATE FUNCTION defer_deadline_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs AS job
        WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_in_recovery_mode(job)
    ) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION defer_deadline_in_recovery_mode IS
    'Keeps a delivery from being marked as late while one of its jobs is in recovery mode, because the file may have '
    'arrived in time. The deadline is checked again afterwards.';

CREATE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW
    WHEN (NEW.deadline_missed) EXECUTE FUNCTION defer_deadline_in_recovery_mode();

CREATE FUNCTION close_job_in_recovery_mode(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS this_job
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_in_recovery_mode(this_job))
           -- The job failed, but a replacement that was lost in the restore may have delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_in_recovery_mode(this_job)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = this_job.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- The job ran again after the loss was accepted, and found its final name occupied. The file with that name
           -- may be its own, sent after the backup.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_job_in_recovery_mode IS
    'Records a job as delivered when a person has learned that the partner has its file, and marks it with '
    'delivery_forgotten, which says that the database lacks its publish. This transition is not in '
    'allowed_transitions, and is possible only for a job that a restore has affected. Returns false if the job does '
    'not qualify.';
GRANT EXECUTE ON FUNCTION close_job_in_recovery_mode TO waybill_corrector;
