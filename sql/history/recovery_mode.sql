-- After a restore, nothing is sent or concluded from what may be forgotten, until a person accepts the loss.

CREATE FUNCTION job_in_recovery_mode(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
COMMENT ON FUNCTION job_in_recovery_mode IS
    'True from a restore or failover until a person releases the job. Its key may have been delivered in the time '
    'that was lost.';
GRANT EXECUTE ON FUNCTION job_in_recovery_mode TO PUBLIC;

CREATE FUNCTION automatic_retry_in_recovery_mode(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
COMMENT ON FUNCTION automatic_retry_in_recovery_mode IS
    'True if the destination''s standing order is from before a restore or failover. It replaces nothing until a '
    'person gives it again.';
GRANT EXECUTE ON FUNCTION automatic_retry_in_recovery_mode TO PUBLIC;

CREATE FUNCTION guard_job_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The corrector's login writes only what a named person has learned from the partner.
    IF public.job_in_recovery_mode(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_job_in_recovery_mode IS
    'Skips every change of a held job, except that it is recorded as delivered or settled by a named person. The '
    'writer sees a statement that met no row.';

-- A purge is not skipped here, because its statement would still delete the job's events.
-- It asks about the hold itself.
CREATE TRIGGER hold_update BEFORE UPDATE OF status, version, stop_request_id, publish_intended_at ON export_jobs
FOR EACH ROW WHEN (NEW.status <> 'Completed' AND NEW.purged_at IS NULL)
EXECUTE FUNCTION guard_job_in_recovery_mode();

CREATE FUNCTION guard_retry_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.automatic_retry_in_recovery_mode(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
COMMENT ON FUNCTION guard_retry_in_recovery_mode IS 'Skips the replacement that a held standing order would create.';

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
    'Leaves the deadline of a held delivery to be judged after its release: the file may have arrived in time.';

CREATE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW
    WHEN (NEW.deadline_missed) EXECUTE FUNCTION defer_deadline_in_recovery_mode();

CREATE FUNCTION close_job_in_recovery_mode(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_in_recovery_mode(closed))
           -- A replacement that the database has forgotten delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_in_recovery_mode(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_job_in_recovery_mode IS
    'A change of state outside allowed_transitions, possible only for a job that a restore affected.';
GRANT EXECUTE ON FUNCTION close_job_in_recovery_mode TO waybill_corrector;
