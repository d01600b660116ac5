-- Jobs one at a time and in order, and serial numbers.

DROP INDEX ix_export_jobs_live;
CREATE INDEX ix_export_jobs_live ON export_jobs (destination_id, status, created_at, id)
    WHERE status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown');

CREATE TABLE serial_numbers (
    destination_id uuid PRIMARY KEY REFERENCES destinations (id),
    last           bigint,
    spent_through  bigint,
    known_system   bigint NOT NULL,
    known_timeline bigint NOT NULL
);
COMMENT ON TABLE serial_numbers IS 'A destination''s counter.';
COMMENT ON COLUMN serial_numbers.destination_id IS 'The destination.';
COMMENT ON COLUMN serial_numbers.last IS 'The number that was given last.';
COMMENT ON COLUMN serial_numbers.spent_through IS 'A person stated this one as the last; none up to it is given again.';
COMMENT ON COLUMN serial_numbers.known_system IS 'The database in which last is known to be true.';
COMMENT ON COLUMN serial_numbers.known_timeline IS 'Its timeline.';

CREATE TABLE turns (
    original_job_id uuid PRIMARY KEY REFERENCES export_jobs (id),
    position        bigint GENERATED ALWAYS AS IDENTITY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    serial          bigint,
    released_by     text,
    CONSTRAINT uq_turns_serial UNIQUE (destination_id, serial)
);
CREATE INDEX ix_turns_latest ON turns (destination_id, position);
COMMENT ON TABLE turns IS 'A delivery key''s place in its destination''s order, taken by its first claim.';
COMMENT ON COLUMN turns.original_job_id IS 'Stands for the key.';
COMMENT ON COLUMN turns.position IS 'Only a destination''s latest turn can hold others up.';
COMMENT ON COLUMN turns.destination_id IS 'The destination.';
COMMENT ON COLUMN turns.serial IS 'Null without serial numbers, and once it was given back.';
COMMENT ON COLUMN turns.released_by IS 'Who let later jobs pass, and so barred a replacement. The audit has the reason.';
GRANT SELECT ON serial_numbers, turns TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION turn_holder(destination uuid) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT (array_agg(job.id ORDER BY job.created_at DESC))[1]
            FROM (SELECT * FROM public.turns WHERE destination_id = destination ORDER BY position DESC LIMIT 1) AS turn
            JOIN public.export_jobs AS original ON original.id = turn.original_job_id
            JOIN public.export_jobs AS job USING (tenant_id, delivery_key)
            WHERE turn.released_by IS NULL AND EXISTS (SELECT FROM public.destinations WHERE id = destination AND rules ? 'in_order')
            HAVING NOT bool_or(job.status = 'Completed'));
END $$;
COMMENT ON FUNCTION turn_holder IS 'The newest job of the key whose turn it is, unless that key is delivered or released.';

CREATE FUNCTION job_ahead(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    IF EXISTS (SELECT FROM public.turns WHERE original_job_id = coalesce(job.replaces_job_id, job.id)) THEN
        RETURN working;
    END IF;
    RETURN coalesce((SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status = 'Queued' AND (created_at, id) < (job.created_at, job.id)
                     ORDER BY created_at DESC, id DESC LIMIT 1),
                    working, public.turn_holder(job.destination_id));
END $$;
COMMENT ON FUNCTION job_ahead IS 'The job that a queued one waits for, where order is kept.';

CREATE FUNCTION serial_is_held(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.serial_numbers JOIN public.destinations ON id = destination_id
                   WHERE id = destination AND rules ? 'serial' AND NOT public.history_is_known(NULL, known_system, known_timeline, true));
END $$;
COMMENT ON FUNCTION serial_is_held IS 'True after a restore, until a person has stated the last number.';

-- Volatile, so that what follows the lock sees what its last holder committed.
CREATE FUNCTION admit_in_order(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_is_held(job.destination_id));
END $$;
COMMENT ON FUNCTION admit_in_order IS 'True if it is this job''s turn. Claims of its destination wait until the caller commits.';

CREATE FUNCTION wake_next(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH queued AS NOT MATERIALIZED (SELECT * FROM export_jobs WHERE destination_id = destination AND status = 'Queued'),
    message AS (
        SELECT gen_random_uuid() AS message_id, id, priority FROM queued
        WHERE id IN ((SELECT id FROM queued ORDER BY created_at, id LIMIT 1), turn_holder(destination))),
    wake AS (
        INSERT INTO outbox (message_id, kind, job_id, created_at) SELECT message_id, 'ExportReady', id, clock_timestamp() FROM message)
    INSERT INTO outbox_claims (message_id, priority, ready_at) SELECT message_id, priority, clock_timestamp() FROM message;
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';

CREATE FUNCTION give_back_serial(turn turns) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    UPDATE serial_numbers SET last = last - 1
    WHERE destination_id = turn.destination_id AND last = turn.serial AND coalesce(spent_through < last, true)
      AND NOT EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                      WHERE original.id = turn.original_job_id
                        AND (may_have_arrived(job) OR job.status = 'OutcomeUnknown'
                             OR job.failure_reason IN ('FinalNameOccupied', 'OriginalDelivered')
                             OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says')));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION give_back_serial IS 'Lets the next job have a turn''s number, unless a file with it may have arrived.';
REVOKE EXECUTE ON FUNCTION wake_next, give_back_serial FROM PUBLIC;

CREATE FUNCTION keep_order() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ruled jsonb := (SELECT rules FROM destinations WHERE id = OLD.destination_id AND rules ? 'in_order');
    turn turns;
BEGIN
    -- It sent nothing there, and cannot be replaced.
    IF NEW.status IN ('Canceled', 'Rejected', 'Stopped') OR NEW.destination_id <> OLD.destination_id THEN
        DELETE FROM turns WHERE original_job_id = NEW.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF ruled IS NULL THEN
        RETURN NULL;
    ELSIF NEW.status <> 'Running' THEN
        PERFORM wake_next(OLD.destination_id);
    ELSIF NOT EXISTS (SELECT FROM turns
                      WHERE original_job_id = coalesce(NEW.replaces_job_id, NEW.id) AND (serial IS NOT NULL OR NOT ruled ? 'serial')) THEN
        UPDATE serial_numbers SET last = greatest(last + 1, (ruled #>> '{serial,first}')::bigint)
        WHERE destination_id = NEW.destination_id AND ruled ? 'serial' RETURNING last INTO turn.serial;
        INSERT INTO turns (original_job_id, destination_id, serial)
        VALUES (coalesce(NEW.replaces_job_id, NEW.id), NEW.destination_id, turn.serial)
        ON CONFLICT (original_job_id) DO UPDATE SET serial = excluded.serial;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION keep_order IS 'A claim takes a turn and a number; an end wakes the next job.';
CREATE TRIGGER keep_order AFTER UPDATE OF status, destination_id ON export_jobs FOR EACH ROW
    WHEN ((NEW.status <> OLD.status AND NEW.status NOT IN ('Queued', 'Delivering')) OR NEW.destination_id <> OLD.destination_id)
    EXECUTE FUNCTION keep_order();

CREATE FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = job) FOR UPDATE;
    released := EXISTS (SELECT FROM export_jobs
                        WHERE id = turn_holder(turn.destination_id) AND coalesce(replaces_job_id, id) = turn.original_job_id
                          AND status NOT IN ('Queued', 'Running', 'Delivering'));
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
COMMENT ON FUNCTION release_turn IS 'Lets later jobs pass a key that has ended without being delivered.';
REVOKE EXECUTE ON FUNCTION release_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_turn TO waybill_api;

CREATE FUNCTION state_last_serial(destination uuid, number bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE serial_numbers SET last = number, spent_through = number, known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = destination AND coalesce(last <= number, true);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM wake_next(destination);
    RETURN true;
END $$;
COMMENT ON FUNCTION state_last_serial IS 'A person''s word on the last number that was used. It never lowers the counter.';
REVOKE EXECUTE ON FUNCTION state_last_serial FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_last_serial TO waybill_api;

CREATE FUNCTION guard_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF (SELECT released_by FROM turns WHERE original_job_id = NEW.replaces_job_id FOR SHARE) IS NULL
       AND (SELECT removed_at FROM uploads
            WHERE id = (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key)
            FOR SHARE) IS NULL THEN
        RETURN NEW;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION guard_replacement IS 'No replacement is created of a key that was released, or whose uploaded file is gone.';
CREATE TRIGGER guard_replacement BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_replacement();

CREATE OR REPLACE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination AND failed.status = 'Failed'
      AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
      AND NOT EXISTS (SELECT FROM turns WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
      AND NOT EXISTS (
          SELECT FROM export_jobs AS job
          WHERE job.tenant_id = failed.tenant_id AND job.delivery_key = failed.delivery_key
            AND (job.created_at > failed.created_at
                 OR job.status IN ('Completed', 'OutcomeUnknown')
                 OR may_have_arrived(job)
                 OR EXISTS (SELECT FROM export_attempt_events AS event
                            WHERE event.job_id = job.id AND event.detail @? '$.acknowledgments[*].says')));
END;
