-- Reasons to doubt how an answer was read.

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
    'An answer to this job that a changed reader has read differently, and that nobody has dismissed since.';
REVOKE ALL ON FUNCTION answer_with_differences FROM PUBLIC;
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
    'True if the answers in a job''s history may be from a reading that was replaced. Where the contract has '
    'acknowledgments, they may be those instead.';
REVOKE ALL ON FUNCTION was_read_differently FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_read_differently TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION was_misread(of_job uuid, contradiction jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN contradiction @> '{"is_refusal": true}' AND was_read_differently(of_job)
       AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND (result = 'refused' OR is_disputed));
END $$;
COMMENT ON FUNCTION was_misread IS
    'True if this detail of a job.contradicted event is about a refusal that a second reading has taken back.';
REVOKE ALL ON FUNCTION was_misread FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_misread TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION was_numbered_differently(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_carried_by(job));
BEGIN
    RETURN (
        SELECT (
            array_agg(numbering ORDER BY chosen_at DESC) FILTER (WHERE chosen_at <= built)
        )[1] <> min(numbering) FILTER (WHERE in_force_since IS NOT NULL)
        FROM destination_versions,
             coalesce(
                 description ->> 'settings.row_numbers', description ->> 'partner.toml.options.row_numbers'
             ) AS numbering
        WHERE destination_id = job.destination_id
    ) IS TRUE
    AND EXISTS (
        SELECT FROM answer_parts AS part
        JOIN answer_rows ON part_id = part.id
        WHERE job_id = job.id AND row_key IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION was_numbered_differently IS
    'True if the partner has refused rows of a job by their numbers, and the setting row_numbers was changed after '
    'its file was built.';
REVOKE ALL ON FUNCTION was_numbered_differently FROM PUBLIC;
