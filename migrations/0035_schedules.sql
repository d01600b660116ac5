-- Schedules, deadlines, and the time after which a file must not leave.

CREATE TABLE schedules (
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    name            text NOT NULL,
    definition      jsonb NOT NULL,
    since           timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_occurrence timestamptz,
    problem         text,
    known_system    bigint NOT NULL,
    known_timeline  bigint NOT NULL,
    PRIMARY KEY (destination_id, name)
);
COMMENT ON TABLE schedules IS 'How far each schedule of a destination has come.';
COMMENT ON COLUMN schedules.destination_id IS 'The destination.';
COMMENT ON COLUMN schedules.name IS 'As in destinations.toml.';
COMMENT ON COLUMN schedules.definition IS 'As in the destination''s rules.';
COMMENT ON COLUMN schedules.since IS 'When its times were last changed. Nothing before it is due.';
COMMENT ON COLUMN schedules.last_occurrence IS 'The last one that was dealt with, where the next period begins.';
COMMENT ON COLUMN schedules.problem IS 'Why that one got no job.';
COMMENT ON COLUMN schedules.known_system IS 'The database in which last_occurrence is known to be true.';
COMMENT ON COLUMN schedules.known_timeline IS 'Its timeline.';
GRANT SELECT ON schedules TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT UPDATE (since, last_occurrence, problem, known_system, known_timeline) ON schedules TO waybill_api;

ALTER TABLE deliveries
    ADD COLUMN not_after timestamptz,
    ADD COLUMN deadline timestamptz,
    ADD COLUMN deadline_missed boolean;
CREATE INDEX ix_deliveries_deadline ON deliveries (deadline) WHERE deadline IS NOT NULL AND deadline_missed IS NULL;
CREATE INDEX ix_deliveries_missed ON deliveries (deadline) WHERE deadline_missed;
COMMENT ON COLUMN deliveries.not_after IS 'No publish is cleared after it, except that of a replacement made by a person.';
COMMENT ON COLUMN deliveries.deadline IS 'When the file should be there.';
COMMENT ON COLUMN deliveries.deadline_missed IS 'Set once the deadline has passed.';
GRANT INSERT (not_after, deadline) ON deliveries TO waybill_api;

ALTER TABLE export_jobs ADD COLUMN occurrence timestamptz;
COMMENT ON COLUMN export_jobs.occurrence IS 'When it was due by its schedule. No login can set it.';
CREATE OR REPLACE TRIGGER guard_insert BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.standing_order_id IS NULL AND NEW.occurrence IS NULL) EXECUTE FUNCTION guard_export_jobs_insert();

CREATE FUNCTION follow_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- The backup may be older than the rule, so what appears during a hold is not known either.
    here record := (SELECT h FROM (SELECT CASE WHEN installation_is_held() THEN 0 ELSE system END AS system, timeline FROM database_history()) AS h);
BEGIN
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, here.system, here.timeline WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;

    DELETE FROM schedules
    WHERE destination_id = NEW.id AND name NOT IN (SELECT one ->> 'name' FROM jsonb_array_elements(NEW.rules -> 'schedules') AS one);
    INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
    SELECT NEW.id, one ->> 'name', one, here.system, here.timeline FROM jsonb_array_elements(NEW.rules -> 'schedules') AS one
    ON CONFLICT (destination_id, name) DO UPDATE
    SET definition = excluded.definition,
        since = CASE WHEN (known.definition -> 'cron', known.definition -> 'time_zone') = (excluded.definition -> 'cron', excluded.definition -> 'time_zone')
                          AND excluded.definition -> 'days_off' @> (known.definition -> 'days_off')
                     THEN known.since ELSE excluded.since END;
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_rules IS 'Keeps a row for each schedule and counter that a destination''s rules have.';
CREATE TRIGGER follow_rules AFTER INSERT OR UPDATE OF rules ON destinations FOR EACH ROW EXECUTE FUNCTION follow_rules();

CREATE FUNCTION create_occurrence(
    destination uuid, schedule text, previous timestamptz, due timestamptz,
    job uuid, key text, parameters jsonb, expected_by timestamptz, latest timestamptz) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid := (SELECT tenant_id FROM destinations WHERE id = destination);
    message uuid := gen_random_uuid();
BEGIN
    -- Of all hosts that found it due, one moves the schedule on.
    UPDATE schedules SET last_occurrence = due, problem = NULL
    WHERE destination_id = destination AND name = schedule AND last_occurrence IS NOT DISTINCT FROM previous
      AND due > greatest(since, last_occurrence) AND due <= clock_timestamp()
      AND history_is_known(NULL, known_system, known_timeline, true);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, deadline, not_after)
    VALUES (tenant, key, job, expected_by, latest) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        UPDATE schedules SET problem = format('its last run got no job, because the delivery key %s was taken', key)
        WHERE destination_id = destination AND name = schedule;
        RETURN false;
    END IF;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, delivery_key, created_by, occurrence,
                             woken_at, known_system, known_timeline)
    SELECT job, tenant, 'Queued', 1, destination, parameters, key, 'schedule ' || schedule, due, clock_timestamp(), system, timeline
    FROM database_history();
    INSERT INTO outbox (message_id, kind, job_id, created_at) VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO outbox_claims (message_id, ready_at) VALUES (message, clock_timestamp());
    RETURN true;
END $$;
COMMENT ON FUNCTION create_occurrence IS 'Creates the one job of an occurrence.';
REVOKE EXECUTE ON FUNCTION create_occurrence FROM PUBLIC;
GRANT EXECUTE ON FUNCTION create_occurrence TO waybill_recovery;

CREATE FUNCTION is_owed(key deliveries) RETURNS boolean LANGUAGE sql STABLE
    RETURN NOT EXISTS (SELECT FROM export_jobs AS job
                       WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key
                         AND (job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send'
                              OR (job.id = key.original_job_id AND job.status IN ('Canceled', 'Stopped'))));
COMMENT ON FUNCTION is_owed IS 'False once a key is delivered, was called off by a person, or had nothing to send.';

CREATE FUNCTION judge_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job record;
BEGIN
    FOR job IN
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key) OR EXISTS (
            SELECT FROM export_jobs WHERE tenant_id = key.tenant_id AND delivery_key = key.delivery_key AND publish_intended_at > key.deadline)
        FROM export_jobs AS original
        WHERE original.id = key.original_job_id AND (key.tenant_id, key.delivery_key) IN (
            SELECT tenant_id, delivery_key FROM deliveries WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
            LIMIT 500 FOR NO KEY UPDATE SKIP LOCKED)
        RETURNING original.*, key.deadline_missed
    LOOP
        CONTINUE WHEN NOT job.deadline_missed;
        PERFORM announce('job.deadline_missed', job.tenant_id, job.destination_id, job.id,
                         jsonb_build_object('status', job.status, 'delivery_key', job.delivery_key));
        RETURN NEXT job.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION judge_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
REVOKE EXECUTE ON FUNCTION judge_deadlines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_deadlines TO waybill_recovery;
