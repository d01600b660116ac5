-- Whether the queries of a destination's active version can run, as checked against their source databases.
--
-- A query that cannot run is reported from the moment its version becomes active until one check succeeds. The report
-- does not stop any job.

CREATE FUNCTION note_query_check(destination uuid, checked_digest text, error_text text, certain boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO query_checks AS known
    SELECT destination_id, digest, error_text, certain
    FROM destination_versions
    WHERE destination_id = destination AND digest = checked_digest AND active_since IS NOT NULL
    ON CONFLICT (destination_id) DO UPDATE
    SET digest = excluded.digest, error = excluded.error, is_certain = excluded.is_certain
    -- A success is never overwritten for the same version, so the result does not flip between hosts that disagree. Nor
    -- does a failure to reach the database overwrite a definite error.
    WHERE known.digest <> excluded.digest
       OR (known.error IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
COMMENT ON FUNCTION note_query_check IS
    'Records the result of checking the queries of the version with checked_digest, if that is the active version. '
    'error_text is the error, or null on success. certain is false if the source database could not be asked.';
GRANT EXECUTE ON FUNCTION note_query_check TO waybill_worker;

CREATE FUNCTION query_errors() RETURNS SETOF query_checks LANGUAGE sql STABLE AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE error IS NOT NULL AND active_since IS NOT NULL
$$;
COMMENT ON FUNCTION query_errors IS 'Returns the failed query checks of all active versions.';
GRANT EXECUTE ON FUNCTION query_errors TO PUBLIC;
