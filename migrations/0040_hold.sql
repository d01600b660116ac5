-- The hold after a restore as one rule: whatever the database knew before the restore is held until a person has spoken
-- about it. A job is released by an acceptance. A schedule, a counter and a standing order each need their own statement.

-- Schedules and counters that an earlier acceptance has released stay released.
UPDATE schedules SET known_system = here.system, known_timeline = here.timeline
FROM database_history() AS here WHERE history_is_known(NULL, known_system, known_timeline, true);
UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
FROM database_history() AS here WHERE history_is_known(NULL, known_system, known_timeline, true);

CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- The usual case. Otherwise the installation is free only by an acceptance, which the last statement finds.
        IF as_proof OR job IS NULL
           OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    IF job IS NULL THEN
        -- Only failovers that lose nothing are covered: no restore, and no loss that was accepted before the standing acceptance.
        RETURN here.system = known_system AND EXISTS (
            SELECT FROM public.accepted_losses AS accepted
            WHERE accepted.standing AND accepted.fences_intact AND accepted.system = here.system
              AND NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                              WHERE lost.id < accepted.id AND lost.job_id IS NULL AND lost.system = here.system
                                AND NOT (lost.standing AND lost.fences_intact) AND lost.timeline > known_timeline));
    END IF;
    RETURN EXISTS (SELECT FROM public.accepted_losses AS accepted
                   WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
                     AND accepted.system = here.system
                     AND (accepted.timeline = here.timeline OR accepted.standing)
                     AND (NOT as_proof
                          OR (accepted.fences_intact
                              AND (accepted.job_id IS NOT NULL
                                   -- Lost since the job was written last: on a later timeline, or in another system.
                                   OR NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                                                  WHERE NOT lost.fences_intact
                                                    AND (lost.job_id IS NULL OR lost.job_id = job)
                                                    AND (lost.system <> known_system OR lost.timeline > known_timeline))))));
END $$;

-- Jobs.

CREATE FUNCTION job_is_held(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;

CREATE FUNCTION hold_deadline() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs AS job
               WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_is_held(job)) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW
    WHEN (NEW.deadline_missed) EXECUTE FUNCTION hold_deadline();

-- Standing orders. The statement that releases one is to give it again, and the new order covers only later failures.

ALTER TABLE standing_orders
    ADD COLUMN known_system bigint NOT NULL DEFAULT (database_history()).system,
    ADD COLUMN known_timeline bigint NOT NULL DEFAULT (database_history()).timeline;
COMMENT ON COLUMN standing_orders.known_system IS 'The database in which the order was given. In another, the order may have been carried out or withdrawn already.';
COMMENT ON COLUMN standing_orders.known_timeline IS 'The timeline of that database.';
UPDATE standing_orders SET known_system = 0 WHERE installation_is_held();

CREATE FUNCTION standing_order_is_held(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
REVOKE ALL ON FUNCTION standing_order_is_held FROM PUBLIC;

DROP FUNCTION IF EXISTS state_last_serial;
