-- An approver sees the rows of a file.

ALTER TABLE kept_files ADD rows_upload_id uuid REFERENCES uploads;
COMMENT ON COLUMN kept_files.rows_upload_id IS 'For an approver: the first rows from which the file, or its whole set, was built.';
CREATE INDEX ix_kept_files_rows_upload ON kept_files (rows_upload_id) WHERE rows_upload_id IS NOT NULL;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (89, 83);
