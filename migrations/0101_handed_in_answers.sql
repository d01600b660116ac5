-- A person can hand in an answer, or record what one says.

ALTER TABLE answers
    ADD COLUMN added_by text,
    ADD COLUMN added_because text,
    ADD COLUMN stands_for uuid;
COMMENT ON COLUMN answers.added_by IS 'The person who handed it in or recorded it. Its listed_modified is then the microsecond of that. It is null if a host fetched it.';
COMMENT ON COLUMN answers.added_because IS 'That person''s reason.';
COMMENT ON COLUMN answers.stands_for IS 'The unreadable answer whose place and time it takes.';

-- Such an answer can settle an outcome, so the corrector's login adds it. That stores its content, and digests the keys of rows.
GRANT INSERT (id, in_bucket, review_at), UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_corrector;
GRANT INSERT (upload_id, number, content, is_compressed), SELECT (upload_id) ON upload_chunks TO waybill_corrector;
GRANT SELECT (secret) ON row_records TO waybill_corrector;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (101, 83);
