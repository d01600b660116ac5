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
