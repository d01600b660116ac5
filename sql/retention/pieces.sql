-- A piece's value is purged with its history. A digest keeps the name of its file taken.

CREATE FUNCTION purge_piece_value(piece deliveries) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    value text := piece.piece_value;
    job export_jobs;
BEGIN
    FOR job IN SELECT * FROM export_jobs WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key LOOP
        UPDATE file_references SET reference = without_value(reference, value)
        WHERE destination_id = job.destination_id
          AND sha256 = (SELECT sha256 FROM kept_files JOIN uploads ON id = upload_id WHERE job_id = job.id);
        UPDATE export_jobs SET expected_file_name = without_value(expected_file_name, value)
        WHERE id = job.id AND expected_file_name <> without_value(expected_file_name, value);
        UPDATE kept_files SET name = without_value(name, value) WHERE job_id = job.id;
        UPDATE final_name_uses SET directory = '', folded_name = name_digest(directory, folded_name)
        WHERE job_id = job.id;
        UPDATE events SET detail = detail || jsonb_build_object('why', without_value(detail ->> 'why', value))
        WHERE job_id = job.id AND type = 'job.contradicted';
        DELETE FROM quotes WHERE job_id = job.id AND kind IN ('name', 'stem', 'reference') AND strpos(quote, value) > 0;
    END LOOP;
    UPDATE final_names SET directory = '', folded_name = name_digest(directory, folded_name)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE problems SET why = without_value(why, value)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE deliveries SET piece_value = NULL WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
END $$;
COMMENT ON FUNCTION purge_piece_value IS 'Removes a piece''s value from the rows that outlast its history.';
REVOKE ALL ON FUNCTION purge_piece_value FROM PUBLIC;
