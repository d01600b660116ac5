-- Masks the value by which a run was divided into pieces, such as an order number (`deliveries.piece_value`). The value
-- comes from the tenant's rows, so only people who may see content may see it. It is also part of the piece's file
-- name, so names must be masked too.

CREATE FUNCTION mask_piece_value(clear_text text, value text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE
    -- If a short number stands alone somewhere in the text, it is masked only there. If the value is 2, masking the 2
    -- in a date as well would reveal the value. Otherwise it is part of a longer number, such as the padded 0002, and
    -- every occurrence is masked.
    WHEN value ~ '^[0-9]{1,3}$' AND value = ANY (regexp_split_to_array(clear_text, '[^0-9]+'))
        THEN regexp_replace(clear_text, '(?<![0-9])' || value || '(?![0-9])', '***', 'g')
    ELSE replace(clear_text, value, '***')
END;
COMMENT ON FUNCTION mask_piece_value IS
    'Returns clear_text with a piece''s value replaced by ***. A number of up to three digits that stands alone '
    'somewhere in the text is replaced only where it does.';
GRANT EXECUTE ON FUNCTION mask_piece_value TO PUBLIC;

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
        -- Besides a piece, its resend or replacement can have a value.
        WHERE id = ANY (ids || ARRAY(SELECT job_id FROM answer_parts WHERE answer_id = ANY (ids)))
          AND coalesce(piece_of, resends, replaces_job_id) IS NOT NULL
          AND tenant_id <> ALL (except_tenants)
          AND piece_value IS NOT NULL
    LOOP
        -- The value can appear in the file's name, in its reference, and in the name of an answer about it. A name is
        -- masked in three forms: in full, without its folders, and also without extensions such as .csv.gz.
        RETURN QUERY
        SELECT DISTINCT form, mask_piece_value(form, piece.value)
        FROM (
            VALUES (piece.value), ((piece.job).expected_file_name), (reference_of(piece.job))
            UNION ALL
            SELECT name FROM kept_files WHERE job_id = (piece.job).id
            UNION ALL
            SELECT (SELECT name FROM answers WHERE id = answer_id) FROM answer_parts WHERE job_id = (piece.job).id
        ) AS known (name),
             regexp_replace(name, '^.*/', '') AS base,
             unnest(ARRAY[name, base, regexp_replace(base, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')]) AS form
        -- The delivery key is never masked. People need it in commands, and it contains a short value only by chance.
        WHERE strpos(form, piece.value) > 0 AND form <> (piece.job).delivery_key;
    END LOOP;
END $$;
COMMENT ON FUNCTION piece_masks IS
    'Returns the texts to mask for the pieces that these job or answer ids refer to: each piece''s value and the names '
    'that contain it, each with its masked form. Pieces of except_tenants are left out.';
GRANT EXECUTE ON FUNCTION piece_masks TO waybill_api, waybill_dispatcher, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
