-- The host compresses stored content before it sends it. That is less work for PostgreSQL than compressing it there.
ALTER TABLE upload_chunks
    ADD COLUMN is_compressed boolean NOT NULL DEFAULT false,
    ALTER COLUMN content SET COMPRESSION default,
    ALTER COLUMN content SET STORAGE EXTERNAL;
COMMENT ON COLUMN upload_chunks.is_compressed IS 'The content is one Zstandard frame.';
GRANT INSERT (is_compressed) ON upload_chunks TO waybill_api, waybill_worker;
