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
COMMENT ON FUNCTION history_is_known(uuid, bigint, bigint, boolean) IS 'True if a row was written in this database''s own history, or a person has accepted the loss. For a job, as_proof asks for an acceptance that says that no publish fence was lost. Without a job, the row is a schedule, a counter or a standing order, which only a standing acceptance of lossless failovers covers.';

-- Jobs.

CREATE FUNCTION job_is_held(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
COMMENT ON FUNCTION job_is_held IS 'True from a restore or failover until a person releases the job. Its key may have been delivered in the time that was lost.';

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

CREATE OR REPLACE FUNCTION close_held_job(tenant uuid, job uuid) RETURNS boolean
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

CREATE FUNCTION wake_released() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH message AS (
        SELECT gen_random_uuid() AS message_id, id, priority, greatest(clock_timestamp(), not_before) AS ready_at
        FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id)),
    wake AS (
        INSERT INTO outbox (message_id, kind, job_id, created_at) SELECT message_id, 'ExportReady', id, clock_timestamp() FROM message)
    INSERT INTO outbox_claims (message_id, priority, ready_at) SELECT message_id, priority, ready_at FROM message;
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION wake_released IS 'Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the time that was lost.';
-- Deferred, so that a dry run, which is rolled back, does none of this work.
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION wake_released();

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
COMMENT ON FUNCTION standing_order_is_held IS 'True if the destination''s standing order is from before a restore or failover. It replaces nothing until a person gives it again.';

CREATE FUNCTION hold_standing_order() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.standing_order_is_held(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
COMMENT ON FUNCTION hold_standing_order IS 'Skips the replacement that a held standing order would create.';
CREATE TRIGGER hold_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NOT NULL) EXECUTE FUNCTION hold_standing_order();

-- Turns and serial numbers.

CREATE OR REPLACE FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = job) FOR UPDATE;
    released := EXISTS (SELECT FROM export_jobs AS holder
                        WHERE id = turn_holder(turn.destination_id) AND coalesce(replaces_job_id, id) = turn.original_job_id
                          AND status NOT IN ('Queued', 'Running', 'Delivering') AND NOT job_is_held(holder));
    number := turn.serial;
    given_back := CASE WHEN released THEN give_back_serial(turn) ELSE false END;
    IF released THEN
        UPDATE turns SET released_by = who, serial = CASE WHEN NOT given_back THEN serial END WHERE original_job_id = turn.original_job_id;
        -- The next job's name has the same number in it.
        DELETE FROM final_names
        WHERE given_back AND NOT reused AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(turn.destination_id);
    END IF;
END $$;

CREATE FUNCTION numbered_deliveries(destination uuid)
    RETURNS TABLE (job uuid, delivery_key text, serial bigint, is_open boolean, is_fixed boolean, in_doubt boolean)
    LANGUAGE sql STABLE AS $$
    SELECT original.id, original.delivery_key, turn.serial,
           turn.released_by IS NULL AND original.purged_at IS NULL AND NOT key.delivered,
           key.delivered OR key.named,
           NOT public.history_is_known(NULL, original.known_system, original.known_timeline, true)
    FROM public.turns AS turn
    JOIN public.export_jobs AS original ON original.id = turn.original_job_id
    CROSS JOIN LATERAL (
        SELECT bool_or(status = 'Completed') AS delivered, bool_or(status = 'Running' OR expected_file_name IS NOT NULL) AS named
        FROM public.export_jobs WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) AS key
    WHERE turn.destination_id = destination AND turn.serial IS NOT NULL
$$;
COMMENT ON FUNCTION numbered_deliveries IS 'The deliveries that have a serial number, each by its original job. is_open: it may still be sent. is_fixed: it cannot get another number, because a file with this one is being built or was cleared for delivery. in_doubt: it got the number before a restore, so another file may have had it since.';

DROP FUNCTION state_last_serial;
CREATE FUNCTION state_last_serial(destination uuid, number bigint, keep uuid[], renumber uuid[])
    RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.serial > number AND (one.is_fixed OR NOT one.is_open) ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.serial <= number AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed ELSE one.in_doubt AND one.job <> ALL (keep) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- These deliveries take a new number with their next claim.
    RETURN QUERY
    UPDATE turns SET serial = NULL FROM numbered_deliveries(destination) AS one
    WHERE original_job_id = one.job AND one.is_open AND (one.serial > number OR one.job = ANY (renumber))
    RETURNING NULL::text, one.job, one.delivery_key, one.serial, one.is_fixed;
    UPDATE serial_numbers SET last = number, spent_through = number, known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here WHERE destination_id = destination;
    PERFORM wake_next(destination);
END $$;
COMMENT ON FUNCTION state_last_serial IS 'Records a person''s statement of the last number that was used, and returns the deliveries that lose their number by it. If it returns rows with an obstacle instead, nothing was written: too_low names a file with a higher number, and undecided each open delivery that must first be listed in keep or renumber.';
REVOKE EXECUTE ON FUNCTION state_last_serial FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_last_serial TO waybill_api;
