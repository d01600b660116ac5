ALTER TABLE row_batches ADD COLUMN lower_bound text;
COMMENT ON COLUMN row_batches.lower_bound IS 'This says what kept a build''s query from reading old rows: watermark, period or none. A skip has none if it records that a person lets the query read purged rows. It is null for other batches, and for builds before 0.7.0.';
