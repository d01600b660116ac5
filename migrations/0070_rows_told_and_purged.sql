-- What people are told about the record of rows, and how a purge shortens that record.

ALTER TABLE row_batches ADD COLUMN returned_at timestamptz;
COMMENT ON COLUMN row_batches.returned_at IS 'When it last gave up positions. Every batch that begins later can take their rows.';
