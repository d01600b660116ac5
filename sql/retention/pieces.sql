-- Removes the value of a piece when its history is purged. The value, such as an order number, is what the query was
-- split by, and can appear in file names and messages, where `mask_piece_value` masks it. In `final_names` and
-- `final_name_uses`, which reserve names on the partner's server, the name is replaced by a digest, so that it still
-- cannot be used again.

CREATE FUNCTION files_without_value(files jsonb, job uuid, piece_value text) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
    SELECT jsonb_agg(
        CASE
            WHEN entry ->> 'job' = job::text
                THEN entry || jsonb_build_object('file', public.mask_piece_value(entry ->> 'file', piece_value))
            ELSE entry
        END
        ORDER BY place
    )
    FROM jsonb_array_elements(files) WITH ORDINALITY AS listed (entry, place)
$$;
COMMENT ON FUNCTION files_without_value IS
    'Returns an incident''s list of files, with the piece''s value masked in the name of this job''s file.';

CREATE FUNCTION purge_piece_value(piece deliveries) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    value text := piece.piece_value;
    job export_jobs;
    has_this_job jsonb;
BEGIN
    FOR job IN SELECT * FROM export_jobs WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key LOOP
        UPDATE file_references SET reference = mask_piece_value(reference, value)
        WHERE destination_id = job.destination_id
          AND sha256 = (SELECT sha256 FROM kept_files JOIN uploads ON id = upload_id WHERE job_id = job.id);
        UPDATE export_jobs SET expected_file_name = mask_piece_value(expected_file_name, value)
        WHERE id = job.id AND expected_file_name <> mask_piece_value(expected_file_name, value);
        UPDATE kept_files SET name = mask_piece_value(name, value) WHERE job_id = job.id;
        UPDATE final_name_uses SET directory = '', folded_name = name_digest(directory, folded_name)
        WHERE job_id = job.id;
        UPDATE events SET detail = detail || jsonb_build_object('why', mask_piece_value(detail ->> 'why', value))
        WHERE job_id = job.id AND type = 'job.contradicted';
        -- An incident stores the names of its files. They must be masked here, because that is impossible once the
        -- value is gone.
        has_this_job := jsonb_build_array(jsonb_build_object('job', job.id));
        UPDATE events
        SET detail = jsonb_set(
            detail, '{incident,files}', files_without_value(detail #> '{incident,files}', job.id, value)
        )
        WHERE type IN ('incident.opened', 'incident.closed') AND detail #> '{incident,files}' @> has_this_job;
        UPDATE incidents
        SET announced = jsonb_set(announced, '{files}', files_without_value(announced -> 'files', job.id, value))
        WHERE announced -> 'files' @> has_this_job;
        DELETE FROM quotes WHERE job_id = job.id AND kind IN ('name', 'stem', 'reference') AND strpos(quote, value) > 0;
    END LOOP;
    UPDATE final_names SET directory = '', folded_name = name_digest(directory, folded_name)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE problems SET why = mask_piece_value(why, value)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE deliveries SET piece_value = NULL WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
END $$;
COMMENT ON FUNCTION purge_piece_value IS
    'Masks or removes a piece''s value in all rows that remain after its history is purged.';
