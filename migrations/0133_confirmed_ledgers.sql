-- A schedule must not send a table's whole history merely because its ledger is new.

ALTER TABLE row_records ADD COLUMN confirmed_at timestamptz;
COMMENT ON COLUMN row_records.confirmed_at IS
    'When an empty build, or a person''s job or decision, first showed that the ledger may be used. While it is null, a '
    'scheduled job sends no rows.';
COMMENT ON COLUMN row_records.question IS
    'What a person must decide before jobs go on: other_source, other_key_type, purged, takeover or first_file.';
COMMENT ON COLUMN row_records.question_about IS
    'The new source, the new type, the digest of the new scope, the id of the earlier destination, or the number of '
    'rows that the first build has found.';

UPDATE row_records AS ledger
SET confirmed_at = clock_timestamp()
WHERE last_answer IS NOT NULL
   OR checked_since > '-infinity'
   OR EXISTS (SELECT FROM row_batches WHERE record_id = ledger.id AND kind = 'skip' AND built_at IS NOT NULL)
   OR EXISTS (SELECT FROM export_jobs WHERE destination_id = ledger.destination_id);
