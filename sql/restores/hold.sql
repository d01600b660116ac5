-- After a restore, nothing is sent or concluded from what the database may have forgotten, until a person accepts the loss.

CREATE FUNCTION job_is_held(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
COMMENT ON FUNCTION job_is_held IS 'True from a restore or failover until a person releases the job. Its key may have been delivered in the time that was lost.';

CREATE FUNCTION standing_order_is_held(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
COMMENT ON FUNCTION standing_order_is_held IS 'True if the destination''s standing order is from before a restore or failover. It replaces nothing until a person gives it again.';

CREATE FUNCTION hold_job() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The corrector's login writes only what a named person has learned from the partner.
    IF public.job_is_held(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION hold_job IS 'Skips every change of a held job, except that it is recorded as delivered or settled by a named person. The writer sees a statement that met no row.';

-- A purge is not skipped here, because its statement would still delete the job's events. It asks about the hold itself.
CREATE TRIGGER hold_update BEFORE UPDATE OF status, version, stop_request_id, publish_intended_at ON export_jobs FOR EACH ROW
    WHEN (NEW.status <> 'Completed' AND NEW.purged_at IS NULL) EXECUTE FUNCTION hold_job();

CREATE FUNCTION hold_standing_order() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.standing_order_is_held(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
COMMENT ON FUNCTION hold_standing_order IS 'Skips the replacement that a held standing order would create.';

CREATE TRIGGER hold_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NOT NULL) EXECUTE FUNCTION hold_standing_order();

CREATE FUNCTION hold_deadline() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs AS job
               WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_is_held(job)) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION hold_deadline IS 'Leaves the deadline of a held delivery to be judged after its release: the file may have arrived in time.';

CREATE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW
    WHEN (NEW.deadline_missed) EXECUTE FUNCTION hold_deadline();

CREATE FUNCTION close_held_job(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_is_held(closed))
           -- A replacement that the database has forgotten delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_is_held(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_held_job IS 'A change of state outside allowed_transitions, possible only for a job that a restore affected.';
REVOKE ALL ON FUNCTION close_held_job FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_held_job TO waybill_corrector;

CREATE FUNCTION wake_released() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION wake_released IS 'Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the time that was lost.';

-- Deferred, so that a dry run, which is rolled back, does none of this work.
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION wake_released();

CREATE VIEW awaited_statements AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id, 'standing order'::text AS subject
FROM destinations WHERE id IN (SELECT destination_id FROM standing_orders) AND standing_order_is_held(id)
UNION ALL
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken
UNION ALL
SELECT 'rows_held', destination_id, NULL,
       CASE why WHEN 'restored' THEN 'rows that left after the backup' ELSE 'rows that were sent or written off earlier' END
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL) AS keyed, why_rows_wait(destination_id) AS why
WHERE why IN ('restored', 'earlier_files') AND (why = 'restored' OR (SELECT enabled FROM destinations WHERE id = destination_id))
  -- After a recovery, the hosts end this wait by themselves, once they have read the partner's answers.
  AND NOT (why = 'restored' AND NOT installation_is_held() AND EXISTS (
      SELECT FROM recovered_losses JOIN accepted_losses ON id = loss_id
      WHERE destination_id = ANY (awaits_answers) AND recorded_at > statement_timestamp() - interval '1 hour'));
COMMENT ON VIEW awaited_statements IS 'Standing orders that must be given again after a restore, files that block a destination until they are adopted or removed, and records of rows that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_statements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
