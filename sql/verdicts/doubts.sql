-- Reasons to doubt how an answer was read.
--
-- When a reader changes, stored answers are read again, and the second reading may understand them differently. And
-- when a partner names rows by labels, such as line numbers, the labels may point to the wrong rows.

CREATE FUNCTION answer_with_differences(of_job uuid) RETURNS uuid
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT answer_id
        FROM (SELECT DISTINCT answer_id FROM answer_differences WHERE job_id = of_job OFFSET 0) AS differing
        WHERE (SELECT needs_person FROM answers WHERE id = answer_id)
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION answer_with_differences IS
    'Returns an answer to this job that a changed reader has read differently, and that nobody has dismissed since.';
GRANT EXECUTE ON FUNCTION answer_with_differences TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION was_read_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM answer_differences WHERE job_id = of_job)
       AND NOT EXISTS (SELECT FROM export_jobs AS job JOIN destinations ON destinations.id = destination_id
                       WHERE job.id = of_job AND jsonb_typeof(contract -> 'acknowledgment') = 'object');
END $$;
COMMENT ON FUNCTION was_read_differently IS
    'True if a second reading has changed what an answer says about a job. The job''s history may then show results '
    'from the first reading, which callers should ignore. Always false if the contract has acknowledgments. The '
    'history records those in the same way as answers, and they must not be ignored.';
GRANT EXECUTE ON FUNCTION was_read_differently TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION was_misread(of_job uuid, contradiction jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN contradiction @> '{"is_refusal": true}' AND was_read_differently(of_job)
       AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND (result = 'refused' OR is_disputed));
END $$;
COMMENT ON FUNCTION was_misread IS
    'True if a job.contradicted event, whose detail is `contradiction`, is about a refusal that a second reading has '
    'taken back.';
GRANT EXECUTE ON FUNCTION was_misread TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION file_hash_prefix(job export_jobs) RETURNS bigint LANGUAGE sql IMMUTABLE
    RETURN ('x' || encode(substr((job).expected_file_sha256, 1, 8), 'hex'))::bit(64)::bigint;
COMMENT ON FUNCTION file_hash_prefix IS
    'Returns the value of `row_labels.file` for a job that has passed cutoff 2: the first eight bytes of its file''s '
    'SHA-256.';

CREATE FUNCTION has_unlabeled_rows(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    file_hash bigint := file_hash_prefix(job);
BEGIN
    RETURN EXISTS (
        SELECT FROM rows_in_file_of(job) AS in_file,
               LATERAL (SELECT in_file.positions * held FROM row_batches WHERE id = in_file.batch_id) AS sent (places),
               LATERAL (
                   SELECT count(DISTINCT position)
                   FROM row_labels
                   WHERE batch_id = in_file.batch_id AND file = file_hash AND position <@ sent.places
               ) AS labeled
        WHERE labeled.count > 0
          AND labeled.count < (
              SELECT count(*) FROM row_entries WHERE batch_id = in_file.batch_id AND position <@ sent.places
          )
    );
END $$;
COMMENT ON FUNCTION has_unlabeled_rows IS
    'True if a job''s file has labels for some rows of a query, but not for all. The builder may then have attached '
    'the missing labels to the wrong rows.';

CREATE FUNCTION doubt_about_labels(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_in_file_of(job));
    numbering record;
BEGIN
    -- The doubts apply only if the partner has named a refused row by a label.
    IF NOT EXISTS (
        SELECT FROM answer_parts AS part
        JOIN answer_rows ON part_id = part.id
        WHERE job_id = job.id AND row_key IS NOT NULL
    ) THEN
        RETURN NULL;
    END IF;
    -- Compare the setting `row_numbers`, which says how the file's rows are numbered, in two versions of the
    -- destination: the one with which the file was built, and the active one.
    SELECT (array_agg(setting ORDER BY chosen_at DESC) FILTER (WHERE chosen_at <= built))[1] AS of_file,
           min(setting) FILTER (WHERE active_since IS NOT NULL) AS active
    INTO numbering
    FROM destination_versions,
         coalesce(description ->> 'settings.row_numbers', description ->> 'partner.toml.options.row_numbers') AS setting
    WHERE destination_id = job.destination_id;
    RETURN CASE
        WHEN numbering.of_file <> numbering.active THEN 'NumberedDifferently'
        -- Missing labels are normal with `row_numbers`, where the numbering deliberately stops at a multiline value.
        WHEN numbering.of_file IS NULL AND has_unlabeled_rows(job) THEN 'PartlyLabeled'
    END;
END $$;
COMMENT ON FUNCTION doubt_about_labels IS
    'Returns why the labels by which the partner refused rows of a job may point to the wrong rows, or null if there '
    'is no doubt. NumberedDifferently: the setting row_numbers was changed after the file was built. PartlyLabeled: '
    'see has_unlabeled_rows.';
