-- Calls the functions of other folders when a job changes: their checks before the change, and their reactions after
-- it.
--
-- There are two triggers that choose what to call, instead of one trigger for each function, because PostgreSQL parses
-- and plans the WHEN clause of every trigger again for each statement.
--
-- Cutoff 2 is the change from Running to Delivering.

CREATE FUNCTION guard_delivery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM guard_kept_file(NEW);
        PERFORM guard_rows(NEW);
    END IF;
    -- Recording a file as failed makes all its rows owed again, and publishing a replacement sends them all again.
    -- Neither may happen if the partner has accepted some of them.
    IF (NEW.status = 'Failed' AND OLD.status IN ('Completed', 'OutcomeUnknown'))
       OR (NEW.replaces_job_id IS NOT NULL AND OLD.publish_intended_at IS NULL AND NEW.publish_intended_at IS NOT NULL)
    THEN
        IF is_partly_accepted(NEW) THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_delivery IS
    'Raises an error at cutoff 2 for a file that must not be sent. It also skips, without an error, an update through '
    'which the partner would get accepted rows again.';

CREATE TRIGGER guard_delivery BEFORE UPDATE OF status, publish_intended_at ON export_jobs
FOR EACH ROW
EXECUTE FUNCTION guard_delivery();

CREATE FUNCTION after_job_change() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_new_status boolean := NEW.status <> OLD.status;
    is_edited boolean := NEW.version <> OLD.version;
    is_in_attempt boolean := NEW.status IN ('Running', 'Delivering');
BEGIN
    IF has_new_status THEN
        -- The next job of its set or run may be able to start.
        IF NOT is_in_attempt THEN
            PERFORM advance_set(OLD, NEW);
        END IF;
        PERFORM announce_state(NEW);
        -- Recording that a file has arrived does not take back the partner's refusal of it, so that refusal contradicts
        -- the new status. The last argument says that the evidence is a refusal.
        IF NEW.status = 'Completed' AND OLD.status IN ('OutcomeUnknown', 'Failed') THEN
            PERFORM announce_contradiction(job_id, 'The partner refused this file.', true)
            FROM job_answers WHERE job_id = NEW.id AND result = 'refused';
        END IF;
    END IF;
    -- A kept file is outdated if the edit changed the job's scope or destination. A purge, which erases the job's data,
    -- does not count as such an edit.
    IF is_edited AND NEW.purged_at IS NULL THEN
        PERFORM discard_kept_file(OLD, NEW);
    END IF;
    -- Jobs that need the same file name queue for it. A job leaves that queue when it ends, or when an edit may have
    -- changed its name.
    IF is_edited OR (has_new_status AND NOT is_in_attempt AND NEW.status <> 'Queued') THEN
        PERFORM end_name_wait(NEW);
    -- A first attempt may have shown that its job needs another name, and any attempt that it needs a person. Later
    -- jobs then need not wait for it.
    ELSIF has_new_status AND NEW.status = 'Queued' AND (NEW.attempt_count = 1 OR needs_person_to_start(NEW)) THEN
        PERFORM wake_name_waits(NEW.destination_id, NULL, NEW.id);
    END IF;
    -- A job takes its position in the delivery order when it is claimed. When it ends or moves to another destination,
    -- the next job may get its turn.
    IF (has_new_status AND NEW.status NOT IN ('Queued', 'Delivering')) OR NEW.destination_id <> OLD.destination_id THEN
        PERFORM maintain_order(OLD, NEW);
    END IF;
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM index_identifiers_at_cutoff(NEW);
    -- A recorded outcome has changed, or this replacement has found the original's file at the partner
    -- ('OriginalDelivered'). Either can change which rows count as sent.
    ELSIF has_new_status
       AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered')
    THEN
        PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.delivery_key);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION after_job_change IS
    'Reacts to a job''s new status or to an edit. It announces the status, wakes the jobs that wait for this one, '
    'discards an outdated kept file, indexes the identifiers that answers can quote, and updates the ledger after a '
    'correction.';

CREATE TRIGGER follow_job AFTER UPDATE OF status, version, destination_id ON export_jobs
FOR EACH ROW
EXECUTE FUNCTION after_job_change();
