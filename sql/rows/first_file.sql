-- Guards the first file of a destination. A bundle that is copied to a new installation gets an empty ledger there, and
-- would send every row again. So if the partner's server has data files that this installation did not send, jobs wait
-- until a person has confirmed the ledger.

CREATE FUNCTION has_new_ledger(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM row_records AS ledger
        WHERE destination_id = destination
          -- A person has answered a question about the ledger, confirmed it, or marked rows as already sent.
          AND (last_answer IS NOT NULL OR checked_since > '-infinity' OR EXISTS (
              SELECT FROM row_batches WHERE record_id = ledger.id AND kind = 'skip' AND built_at IS NOT NULL
          ))
    ) AND (
        SELECT true
        FROM export_jobs
        WHERE destination_id = destination AND (status = 'Completed' OR publish_intended_at IS NOT NULL)
        ORDER BY created_at LIMIT 1
    ) IS NULL;
END $$;
COMMENT ON FUNCTION has_new_ledger IS
    'True if a destination has never sent a file, and nobody has skipped rows for it or confirmed its ledger.';
GRANT EXECUTE ON FUNCTION has_new_ledger TO waybill_worker;

CREATE FUNCTION note_earlier_files(destination uuid, folder text, folded_names text[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    -- Other destinations of the bundle may deliver to the same folder, so a name that any job of this installation has
    -- used does not count, even if a purge has left only its digest.
    UPDATE row_records
    SET lacks_earlier_files = true
    WHERE destination_id = destination
      AND retired_at IS NULL
      AND has_new_ledger(destination)
      AND EXISTS (
          SELECT FROM unnest(folded_names) AS name
          WHERE (SELECT true FROM final_names WHERE folded_name IN (name, name_digest(folder, name)) LIMIT 1) IS NULL
      );
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION note_earlier_files IS
    'Takes the names of data files that were found in a folder on the partner''s server, with their letter case '
    'folded. If the destination''s ledger is new and this installation did not send one of those files, makes its jobs '
    'wait for a person and returns true.';
GRANT EXECUTE ON FUNCTION note_earlier_files TO waybill_worker;
