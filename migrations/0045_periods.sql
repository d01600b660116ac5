-- Periods without gaps or overlaps, and scheduled jobs that keep their query.
--
-- The periods of a schedule form a chain: each begins where the one before it ended. The chain outlives the schedule's
-- name, its times and its removal.

ALTER TABLE schedules
    ADD COLUMN chain uuid NOT NULL DEFAULT gen_random_uuid() UNIQUE,
    ADD COLUMN began_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    ADD COLUMN earliest_start timestamptz,
    ADD COLUMN first_start timestamptz,
    ADD COLUMN returned_at timestamptz;
UPDATE schedules SET began_at = since, first_start = CASE WHEN last_occurrence IS NOT NULL THEN '-infinity'::timestamptz END;
COMMENT ON COLUMN schedules.first_start IS 'Where the chain''s first period started. It is null before the first run, and -infinity if that run is not on record.';
COMMENT ON COLUMN schedules.returned_at IS 'When the chain last came back from removed_schedules. A rename does not count.';
COMMENT ON TABLE schedules IS 'How far each schedule in force has come.';
COMMENT ON COLUMN schedules.chain IS 'Identifies its chain of periods, whatever the schedule is called.';
COMMENT ON COLUMN schedules.began_at IS 'When the chain was begun. Its first period starts at the last scheduled time before this.';
COMMENT ON COLUMN schedules.earliest_start IS 'The first period starts no earlier, because a person closed a former chain at this time.';
COMMENT ON COLUMN schedules.problem IS 'Set while the chain has a row in open_periods that nobody has closed.';
REVOKE UPDATE (problem) ON schedules FROM waybill_api;

CREATE TABLE removed_schedules (
    chain           uuid PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    name            text NOT NULL,
    definition      jsonb NOT NULL,
    since           timestamptz NOT NULL,
    last_occurrence timestamptz,
    began_at        timestamptz NOT NULL,
    earliest_start  timestamptz,
    first_start     timestamptz,
    known_system    bigint NOT NULL,
    known_timeline  bigint NOT NULL,
    removed_at      timestamptz NOT NULL DEFAULT transaction_timestamp(),
    closed          boolean NOT NULL DEFAULT false
);
CREATE INDEX ix_removed_schedules_destination ON removed_schedules (destination_id);
COMMENT ON TABLE removed_schedules IS 'The positions of schedules that are no longer in force, for the schedule that continues them.';
COMMENT ON COLUMN removed_schedules.chain IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.destination_id IS 'The destination.';
COMMENT ON COLUMN removed_schedules.name IS 'The name that it had last.';
COMMENT ON COLUMN removed_schedules.definition IS 'The definition that it had last.';
COMMENT ON COLUMN removed_schedules.since IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.last_occurrence IS 'Where its last period ended.';
COMMENT ON COLUMN removed_schedules.began_at IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.earliest_start IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.first_start IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.known_system IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.known_timeline IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.removed_at IS 'When it was removed.';
COMMENT ON COLUMN removed_schedules.closed IS 'A person has stated that the time after its last period needs no file.';

CREATE TABLE open_periods (
    id             bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id uuid NOT NULL REFERENCES destinations (id),
    chain          uuid NOT NULL,
    period_start   timestamptz NOT NULL,
    period_end     timestamptz NOT NULL,
    scope          jsonb NOT NULL,
    query_digest   text,
    why            text NOT NULL,
    closed_at      timestamptz,
    closed_by      text,
    job_id         uuid REFERENCES export_jobs (id),
    CONSTRAINT ck_open_periods_closed CHECK ((closed_at IS NULL) = (closed_by IS NULL) AND (job_id IS NULL OR closed_at IS NOT NULL))
);
CREATE INDEX ix_open_periods_chain ON open_periods (chain, period_start) WHERE closed_at IS NULL;
COMMENT ON TABLE open_periods IS 'Periods whose run got no job, and what a person decided about them.';
COMMENT ON COLUMN open_periods.id IS 'Order of insertion.';
COMMENT ON COLUMN open_periods.destination_id IS 'The destination.';
COMMENT ON COLUMN open_periods.chain IS 'The chain in schedules or removed_schedules.';
COMMENT ON COLUMN open_periods.period_start IS 'The first instant of the period.';
COMMENT ON COLUMN open_periods.period_end IS 'The scheduled time of the run, where the next period begins.';
COMMENT ON COLUMN open_periods.scope IS 'The schedule''s own parameters at that time.';
COMMENT ON COLUMN open_periods.query_digest IS 'The queries that were in force at that time; see scheduled_jobs.';
COMMENT ON COLUMN open_periods.why IS 'Why the run got no job.';
COMMENT ON COLUMN open_periods.closed_at IS 'When a person sent or skipped it; null while it is open.';
COMMENT ON COLUMN open_periods.closed_by IS 'That person. The audit has the reason.';
COMMENT ON COLUMN open_periods.job_id IS 'The job that the person created for it; null if it was skipped.';

CREATE TABLE scheduled_jobs (
    job_id         uuid PRIMARY KEY REFERENCES export_jobs (id),
    destination_id uuid NOT NULL REFERENCES destinations (id),
    chain          uuid,
    scope_keys     text[] NOT NULL,
    query_digest   text,
    revision_at_upgrade integer
);
CREATE INDEX ix_scheduled_jobs_unknown_query ON scheduled_jobs (destination_id) WHERE query_digest IS NULL;
COMMENT ON TABLE scheduled_jobs IS 'The queries with which the job of a period, or its replacement, must be built.';
COMMENT ON COLUMN scheduled_jobs.job_id IS 'The job.';
COMMENT ON COLUMN scheduled_jobs.destination_id IS 'The schedule''s destination. The row does not bind a job that a person moved to another one.';
COMMENT ON COLUMN scheduled_jobs.chain IS 'The chain of its period; null if its schedule was removed before the upgrade.';
COMMENT ON COLUMN scheduled_jobs.scope_keys IS 'The parameters that the schedule gave the job. They stay allowed for it when the schedule changes or is removed.';
COMMENT ON COLUMN scheduled_jobs.query_digest IS 'As in destination_versions. After the upgrade it is null, and no host takes the job, until a host with revision_at_upgrade fills it in, or a person approves the queries.';
COMMENT ON COLUMN scheduled_jobs.revision_at_upgrade IS 'For a job that is older than this table, the revision that its destination had when the table was made.';

GRANT SELECT ON removed_schedules, open_periods, scheduled_jobs
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

INSERT INTO scheduled_jobs (job_id, destination_id, chain, revision_at_upgrade, scope_keys)
SELECT job.id, job.destination_id, schedule.chain, (SELECT revision FROM destinations WHERE id = job.destination_id),
       ARRAY['period_start', 'period_end'] || ARRAY(SELECT jsonb_object_keys(schedule.definition -> 'scope'))
FROM export_jobs AS original
JOIN export_jobs AS job USING (tenant_id, delivery_key)
LEFT JOIN schedules AS schedule ON schedule.destination_id = original.destination_id AND 'schedule ' || schedule.name = original.created_by
WHERE original.occurrence IS NOT NULL AND original.purged_at IS NULL;

-- A run that got no job just before the upgrade. Its period began with the last job, or at the run that a person stated
-- after that job, which alone leaves a whole second in `since`.
INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, why)
SELECT destination_id, chain,
       coalesce(greatest((SELECT max(occurrence) FROM export_jobs
                          WHERE destination_id = schedule.destination_id AND created_by = 'schedule ' || schedule.name),
                         CASE WHEN since = date_trunc('second', since) THEN since END),
                date_trunc('second', since)),
       last_occurrence, coalesce(definition -> 'scope', '{}'), replace(problem, 'its last run got no job, because ', '')
FROM schedules AS schedule WHERE problem IS NOT NULL;

CREATE FUNCTION doubt_open_periods() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    doubt text := '; a person may have sent it in the time that a restore has lost, so ask the partner';
BEGIN
    UPDATE open_periods SET why = replace(why, doubt, '') || doubt WHERE chain = NEW.chain AND closed_at IS NULL;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION doubt_open_periods FROM PUBLIC;
CREATE TRIGGER doubt_open_periods AFTER UPDATE OF known_system, known_timeline ON schedules FOR EACH ROW
    WHEN ((NEW.known_system, NEW.known_timeline) <> (OLD.known_system, OLD.known_timeline) AND OLD.known_system <> 0 AND NEW.known_system <> 0)
    EXECUTE FUNCTION doubt_open_periods();

DROP FUNCTION IF EXISTS create_occurrence;
