-- Counters that start again after their last number, or each day, month or year. The rule is `counting` in destinations.rules.
--
-- Without `reset`, serial_numbers says which number is next. With it, the turns of the job's own period say so, because jobs are not
-- always numbered in the order of their dates: a schedule makes up for yesterday's run after today's first file has left.

ALTER TABLE serial_numbers ADD round integer NOT NULL DEFAULT 1, ADD doubted_until date;
COMMENT ON COLUMN serial_numbers.round IS 'It grows whenever numbers may come again for another reason than a new period.';
COMMENT ON COLUMN serial_numbers.doubted_until IS 'The day of the first statement after the latest restore. Each period up to it needs its own.';

ALTER TABLE turns ADD round integer NOT NULL DEFAULT 1, ADD day date, DROP CONSTRAINT uq_turns_serial;
CREATE UNIQUE INDEX uq_turns_serial ON turns (destination_id, round, serial) WHERE day IS NULL;
CREATE UNIQUE INDEX uq_turns_serial_of_day ON turns (destination_id, day, round, serial) WHERE day IS NOT NULL;
COMMENT ON COLUMN turns.serial IS 'Null without serial numbers, once it was given back, and if its period had none left.';
COMMENT ON COLUMN turns.round IS 'The round of the counter to which the number belongs.';
COMMENT ON COLUMN turns.day IS 'The date that the file''s name shows, where the counter has `reset`.';

CREATE TABLE spent_serials (
    destination_id uuid NOT NULL REFERENCES destinations (id),
    day            date NOT NULL,
    round          integer NOT NULL,
    through        bigint NOT NULL,
    is_confirmed   boolean NOT NULL,
    PRIMARY KEY (destination_id, day)
);
COMMENT ON TABLE spent_serials IS 'Numbers of a period that are not given again, although no turn has them.';
COMMENT ON COLUMN spent_serials.destination_id IS 'The destination.';
COMMENT ON COLUMN spent_serials.day IS 'A day of the period.';
COMMENT ON COLUMN spent_serials.round IS 'As in turns.';
COMMENT ON COLUMN spent_serials.through IS 'The highest such number.';
COMMENT ON COLUMN spent_serials.is_confirmed IS 'A person has stated it since the latest restore.';
GRANT SELECT ON spent_serials TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

DROP FUNCTION IF EXISTS state_last_serial;

CREATE VIEW counters_running_out AS SELECT;
