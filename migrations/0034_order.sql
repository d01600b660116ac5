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
