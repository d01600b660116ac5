-- A bundle that is copied to a new installation gets an empty ledger there, and would send every row again.

CREATE FUNCTION has_new_ledger(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM row_records AS ledger
        WHERE destination_id = destination
          -- Confirming a ledger sets checked_since.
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
    'True if a destination has never sent a file, and nobody has skipped rows for it or vouched for its ledger.';
GRANT EXECUTE ON FUNCTION has_new_ledger TO waybill_worker;

CREATE FUNCTION note_earlier_files(destination uuid, folder text, folded_names text[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    -- Other destinations of the bundle may deliver to the same folder.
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
    'Makes the jobs of a new ledger wait for a person, unless this installation has sent all of these files itself.';
GRANT EXECUTE ON FUNCTION note_earlier_files TO waybill_worker;
