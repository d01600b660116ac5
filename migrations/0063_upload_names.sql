-- The name that an uploaded file had at its sender, which people search for.

ALTER TABLE uploads ADD COLUMN name text, ADD COLUMN folded_name text, ADD COLUMN named_at timestamptz;
COMMENT ON COLUMN uploads.name IS 'The name that an uploaded file had at its sender, without folders.';
COMMENT ON COLUMN uploads.folded_name IS 'That name without differences of case.';
COMMENT ON COLUMN uploads.named_at IS 'Just before its job was created. A search for a name that is used often reads only the newest.';
CREATE INDEX ix_uploads_name ON uploads (folded_name, named_at) WHERE folded_name IS NOT NULL;
GRANT UPDATE (name, folded_name, named_at) ON uploads TO waybill_api;
