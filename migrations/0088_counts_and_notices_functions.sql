-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION tell_open_incidents() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF TG_OP = 'INSERT' OR OLD.types = '{}' OR OLD.kind <> 'notify' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (SELECT id FROM events WHERE id IN (SELECT event_id FROM incidents WHERE joint_id IS NULL) ORDER BY id) AS announcement;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION tell_open_incidents FROM PUBLIC;

CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION open_problem FROM PUBLIC;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (88, 83);
