-- The value that a piece's rows share is content. It is also in the name of its file.

CREATE FUNCTION without_value(words text, value text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE
    -- Masking the 2 in a date too would show which value it was.
    WHEN value ~ '^[0-9]{1,3}$' AND value = ANY (regexp_split_to_array(words, '[^0-9]+'))
        THEN regexp_replace(words, '(?<![0-9])' || value || '(?![0-9])', '***', 'g')
    ELSE replace(words, value, '***')
END;
COMMENT ON FUNCTION without_value IS 'A name with three stars in the place of a piece''s value.';
GRANT EXECUTE ON FUNCTION without_value TO PUBLIC;

CREATE FUNCTION piece_masks(ids uuid[], except_tenants uuid[]) RETURNS TABLE (clear text, masked text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    piece record;
BEGIN
    FOR piece IN
        SELECT job, piece_value AS value
        FROM export_jobs AS job,
             LATERAL (
                 SELECT piece_value FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                 OFFSET 0
             ) AS delivery
        WHERE id = ANY (ids || ARRAY(SELECT job_id FROM answer_parts WHERE answer_id = ANY (ids)))
          AND coalesce(piece_of, resends, replaces_job_id) IS NOT NULL
          AND tenant_id <> ALL (except_tenants)
          AND piece_value IS NOT NULL
    LOOP
        RETURN QUERY
        SELECT DISTINCT form, without_value(form, piece.value)
        FROM (
            VALUES (piece.value), ((piece.job).expected_file_name), (reference_of(piece.job))
            UNION ALL
            SELECT name FROM kept_files WHERE job_id = (piece.job).id
            UNION ALL
            SELECT (SELECT name FROM answers WHERE id = answer_id) FROM answer_parts WHERE job_id = (piece.job).id
        ) AS known (name),
             regexp_replace(name, '^.*/', '') AS base,
             unnest(ARRAY[name, base, regexp_replace(base, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')]) AS form
        -- The key names the job in commands, and has a short value in it only by chance.
        WHERE strpos(form, piece.value) > 0 AND form <> (piece.job).delivery_key;
    END LOOP;
END $$;
COMMENT ON FUNCTION piece_masks IS
    'The values of the pieces that these ids of jobs or answers stand for, and the names that contain them, each with '
    'its masked form.';
GRANT EXECUTE ON FUNCTION piece_masks TO waybill_api, waybill_dispatcher, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
