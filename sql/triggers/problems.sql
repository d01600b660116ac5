-- Opens a problem when an event shows that a delivery needs attention.
--
-- A delivery has at most one open row in `problems`. The members of a set share the problem of their set, whose key
-- `main_delivery_key` returns. sql/attention/ announces and closes problems.

CREATE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- A cancellation is not a problem, unless it is an approver's refusal of the file, which leaves the delivery owed.
    IF NEW.type = 'job.ended' AND NEW.detail ->> 'status' = 'Canceled' AND NOT is_refused(this_job) THEN
        RETURN NULL;
    END IF;
    -- A delivery that was given up ('dismissed') or has arrived gets no new problem merely because its deadline passes,
    -- or because the remaining files of its set are rejected ('set_incomplete').
    IF (NEW.type = 'job.deadline_missed' OR this_job.rejection ->> 'code' = 'set_incomplete')
       AND state_of_file(file_facts(NEW.tenant_id, main_delivery_key(this_job))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- If a problem is already open, the update locks it and sets `raised_at`. That keeps `close_problems` from closing
    -- it because of the state that the delivery had before this event. A contradiction also clears the announced
    -- state, so that the problem is announced again with its new cause.
    INSERT INTO problems (tenant_id, destination_id, delivery_key)
    VALUES (NEW.tenant_id, NEW.destination_id, main_delivery_key(this_job))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
    SET raised_at = excluded.raised_at, is_about_rows = false,
        state = CASE WHEN NEW.type <> 'job.contradicted' THEN problems.state END;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE TRIGGER open_problem AFTER INSERT ON events FOR EACH ROW
WHEN (NEW.type IN ('job.outcome_unknown', 'job.contradicted', 'job.deadline_missed')
      OR (NEW.type = 'job.ended' AND NEW.detail ->> 'status' IN ('Failed', 'Rejected', 'Canceled')))
EXECUTE FUNCTION open_problem();

CREATE FUNCTION after_dismissal() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM wake_name_waits(NEW.destination_id, NULL, NULL);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION after_dismissal IS 'Wakes the jobs that waited for the file name of a delivery that was given up.';

CREATE TRIGGER follow_dismissal AFTER UPDATE OF closed_as ON problems FOR EACH ROW
WHEN (NEW.closed_as = 'dismissed') EXECUTE FUNCTION after_dismissal();
