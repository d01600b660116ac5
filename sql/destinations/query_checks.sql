-- A query that cannot run is reported from the moment its version is in force, until it could run once.
-- It stops no job.

CREATE FUNCTION note_query_check(destination uuid, checked text, why text, certain boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO query_checks AS known
    SELECT destination_id, digest, why, certain
    FROM destination_versions
    WHERE destination_id = destination AND digest = checked AND in_force_since IS NOT NULL
    ON CONFLICT (destination_id) DO UPDATE
    SET digest = excluded.digest, fault = excluded.fault, is_certain = excluded.is_certain
    -- A success stays, so that hosts which disagree do not take turns. An outage does not hide a known fault.
    WHERE known.digest <> excluded.digest
       OR (known.fault IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
COMMENT ON FUNCTION note_query_check IS
    'Records what the databases have said about the queries of a version, if that is in force.';
GRANT EXECUTE ON FUNCTION note_query_check TO waybill_worker;

CREATE FUNCTION query_errors() RETURNS SETOF query_checks LANGUAGE sql STABLE AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE fault IS NOT NULL AND in_force_since IS NOT NULL
$$;
COMMENT ON FUNCTION query_errors IS 'The failed checks of versions that are in force.';
GRANT EXECUTE ON FUNCTION query_errors TO PUBLIC;
