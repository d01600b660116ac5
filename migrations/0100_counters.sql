-- Beside its serial number, a delivery gets a number within its day, and the count of the rows before it.

ALTER TABLE turns ADD COLUMN counted_on date, ADD COLUMN day_serial bigint, ADD COLUMN rows_before bigint;
COMMENT ON COLUMN turns.counted_on IS 'The date that {date} shows for the delivery. Null without a serial number.';
COMMENT ON COLUMN turns.day_serial IS 'The number of its first data file among the destination''s data files of that date, from 1.';
COMMENT ON COLUMN turns.rows_before IS 'The rows in the destination''s earlier numbered deliveries.';
CREATE INDEX ix_turns_of_date ON turns (destination_id, counted_on, position) WHERE counted_on IS NOT NULL;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (100, 83);
