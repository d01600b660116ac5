-- Records the rows that a builder fails on or silently drops, so that people see them. An invalid row stays owed.
--
-- Both must be recorded before the build's batch is finished.

CREATE FUNCTION note_invalid_rows(of_batch bigint, invalid jsonb, leaves_out boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches;
    one record;
    entry row_entries;
BEGIN
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    SELECT * INTO this_batch FROM row_batches WHERE id = of_batch AND is_open AND built_at IS NULL AND tracks_owed_rows;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    FOR one IN SELECT * FROM jsonb_to_recordset(invalid) AS listed (key uuid, words text[], cause text) LOOP
        SELECT * INTO STRICT entry FROM entries_of_row(one.key) WHERE batch_id + 0 = of_batch;
        PERFORM add_owed_rows(this_batch, ARRAY[entry.key], ARRAY[entry.digest], 'bad');
        UPDATE owed_rows SET why = 'bad', words = one.words, cause = one.cause, carried_by = NULL, position = NULL,
                             owed_by = CASE WHEN leaves_out THEN owed_by ELSE owed_by + id_range_of(this_batch) END
        WHERE key = one.key;
        -- Problems are reported for a delivery, and a balance has none. So if a balance found the invalid row first,
        -- the row moves to the first later file that owes it.
        WITH moved AS (
            UPDATE owed_rows AS owed_row
            SET owed_by = owed_by + id_range_of(this_batch),
                batch_id = (
                    SELECT min(id)
                    FROM row_batches
                    WHERE ledger_id = this_batch.ledger_id
                      AND id > owed_row.batch_id
                      AND kind = 'file'
                      AND (id = of_batch OR owed_by @> id)
                )
            WHERE key = one.key
              AND batch_id < of_batch
              AND (SELECT job_id IS NULL FROM row_batches WHERE id = owed_row.batch_id)
            RETURNING batch_id
        )
        UPDATE row_batches
        SET has_owed_rows = true
        WHERE id = (TABLE moved);
        CONTINUE WHEN NOT leaves_out;
        -- Take the row out of the batch. An earlier version of it that was sent then becomes its current entry again.
        DELETE FROM row_entries WHERE key = one.key AND is_current AND batch_id + 0 = of_batch;
        DELETE FROM row_amounts WHERE batch_id = of_batch AND position = entry.position;
        PERFORM choose_current_entries(ARRAY[one.key]);
    END LOOP;
    UPDATE row_batches
    SET rows_taken = rows_taken - jsonb_array_length(invalid), rows_left = rows_left + jsonb_array_length(invalid)
    WHERE id = of_batch AND leaves_out;
    RETURN true;
END $$;
COMMENT ON FUNCTION note_invalid_rows IS
    'Records the rows on which the builder fails as owed and invalid. `invalid` lists the digest (key), key values '
    '(words) and error (cause) of each. With leaves_out, they are removed from the batch, so that the file can be '
    'built without them. Returns false if the batch has ended or does not track owed rows.';
GRANT EXECUTE ON FUNCTION note_invalid_rows TO waybill_worker;

CREATE FUNCTION note_dropped_rows(of_batch bigint, dropped integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches
    SET rows_dropped = dropped, has_owed_rows = true
    WHERE id = of_batch AND tracks_owed_rows AND built_at IS NULL
$$;
COMMENT ON FUNCTION note_dropped_rows IS
    'Records how many fewer rows the builder has reported than it received. The file is still sent, and then needs '
    'attention.';
GRANT EXECUTE ON FUNCTION note_dropped_rows TO waybill_worker;
