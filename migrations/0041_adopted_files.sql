-- A named person can adopt a file that we do not know under a reused name. It then counts as the file that we delivered
-- there last, which the contract's `overwrites_last` lets the next delivery replace.

CREATE TABLE adopted_files (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    name            text NOT NULL,
    folded_name     text NOT NULL,
    bytes           bigint NOT NULL,
    sha256          bytea CHECK (octet_length(sha256) = 32),
    seen_at         timestamptz NOT NULL,
    reason          text NOT NULL CHECK (reason <> ''),
    adopted_by      text NOT NULL CHECK (adopted_by <> ''),
    recorded_at     timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ix_adopted_files_destination ON adopted_files (destination_id, folded_name);
COMMENT ON TABLE adopted_files IS 'Files at partners that a person has declared to be ours to replace. Append-only.';
COMMENT ON COLUMN adopted_files.id IS 'Order of insertion.';
COMMENT ON COLUMN adopted_files.destination_id IS 'The destination whose jobs may replace the file.';
COMMENT ON COLUMN adopted_files.name IS 'The final name, relative to the destination''s directory.';
COMMENT ON COLUMN adopted_files.folded_name IS 'As in final_names.';
COMMENT ON COLUMN adopted_files.bytes IS 'The size that a host saw.';
COMMENT ON COLUMN adopted_files.sha256 IS 'The digest that a host read. Null if it could not read the file.';
COMMENT ON COLUMN adopted_files.seen_at IS 'When the host saw the file. A later delivery under the name ends the adoption.';
COMMENT ON COLUMN adopted_files.reason IS 'Why, in the person''s words.';
COMMENT ON COLUMN adopted_files.adopted_by IS 'The person.';
COMMENT ON COLUMN adopted_files.recorded_at IS 'When the file was adopted.';
GRANT SELECT ON adopted_files TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (destination_id, name, folded_name, bytes, sha256, seen_at, reason, adopted_by) ON adopted_files TO waybill_api;

CREATE VIEW awaited_statements AS SELECT;
