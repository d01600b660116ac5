-- Files that come with their jobs.

CREATE TABLE uploads (
    id         uuid PRIMARY KEY,
    in_bucket  boolean NOT NULL,
    chunks     integer NOT NULL DEFAULT 0,
    bytes      bigint,
    sha256     bytea,
    review_at  timestamptz,
    removed_at timestamptz
);
CREATE INDEX ix_uploads_review ON uploads (review_at) WHERE review_at IS NOT NULL;
COMMENT ON TABLE uploads IS 'A file that is or was kept for a delivery key. The row outlives the content.';
COMMENT ON COLUMN uploads.id IS 'Also the folder of its chunks in a bucket.';
COMMENT ON COLUMN uploads.in_bucket IS 'Its chunks are in the configured bucket, and not in upload_chunks.';
COMMENT ON COLUMN uploads.chunks IS 'How many may exist. It is raised before a chunk is written.';
COMMENT ON COLUMN uploads.bytes IS 'Set once all chunks are durable.';
COMMENT ON COLUMN uploads.sha256 IS 'Of the whole file; set with bytes.';
COMMENT ON COLUMN uploads.review_at IS 'When to ask again whether it is needed. Null once its content is gone.';
COMMENT ON COLUMN uploads.removed_at IS 'Since when no job may rely on it.';

CREATE TABLE upload_chunks (
    upload_id uuid NOT NULL REFERENCES uploads (id),
    number    integer NOT NULL,
    content   bytea NOT NULL,
    PRIMARY KEY (upload_id, number)
);
ALTER TABLE upload_chunks ALTER COLUMN content SET STORAGE EXTERNAL;
COMMENT ON TABLE upload_chunks IS 'The content of uploads. Only workers can read it.';
COMMENT ON COLUMN upload_chunks.upload_id IS 'The upload.';
COMMENT ON COLUMN upload_chunks.number IS 'From 0.';
COMMENT ON COLUMN upload_chunks.content IS 'At most 4 MiB.';

ALTER TABLE deliveries ADD COLUMN upload_id uuid REFERENCES uploads (id);
CREATE UNIQUE INDEX uq_deliveries_upload ON deliveries (upload_id) WHERE upload_id IS NOT NULL;
COMMENT ON COLUMN deliveries.upload_id IS 'The file that the original and its replacements deliver.';

GRANT SELECT ON uploads TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (id, in_bucket, review_at), UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_api;
GRANT INSERT (upload_id, number, content) ON upload_chunks TO waybill_api;
GRANT SELECT ON upload_chunks TO waybill_worker;
GRANT INSERT (upload_id) ON deliveries TO waybill_api;
