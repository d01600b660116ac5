-- No host sends a file with less encryption, signing or approval than is in force, or than a running host asks for.

CREATE FUNCTION protection_of(description jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
    RETURN array_remove(ARRAY[
        CASE WHEN description
            ?| '{partner.toml.options.recipients,settings.recipients,zip_password_file,zip_password_env}'
            THEN 'encryption' END,
        CASE WHEN description ?| '{signing_key_file,signing_key_env}' THEN 'signing' END,
        CASE WHEN description ->> 'rules.approval' = 'true' THEN 'approval' END
    ], NULL);
COMMENT ON FUNCTION protection_of IS 'Which of encryption, signing and approval a version has, by its description.';
GRANT EXECUTE ON FUNCTION protection_of TO PUBLIC;

CREATE FUNCTION protection_gaps(destination uuid) RETURNS TABLE (version_digest text, missing text[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH in_force AS (
        SELECT description, chosen_at, own.revision, own.rules
        FROM public.destination_versions JOIN public.destinations AS own ON own.id = destination_id
        WHERE destination_id = destination AND in_force_since IS NOT NULL
    ), at_workers AS (
        SELECT digest, revision, chosen_at, public.protection_of(description) AS protection,
               public.is_still_served(served) AS is_running
        FROM public.served_versions AS served
        JOIN public.destination_versions USING (destination_id, digest)
        LEFT JOIN public.hosts ON hosts.id = served.host_id
        WHERE destination_id = destination AND stopped_at IS NULL AND coalesce('worker' = ANY (roles), true)
    ), asked (kind) AS (
        SELECT unnest(array_remove(public.protection_of(description), 'approval')) FROM in_force
        UNION
        -- No host can have a file approved on its own, so a replaced version that asked for it would stop them all.
        SELECT kind FROM in_force, at_workers AS other, unnest(protection) AS kind
        WHERE is_running
          AND (kind <> 'approval'
               OR (other.chosen_at IS NULL AND other.revision NOT BETWEEN 1 AND in_force.revision - 1))
        UNION
        SELECT jsonb_array_elements_text(report -> 'refused_protection' -> destination::text)
        FROM public.hosts
        WHERE stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds' AND 'worker' = ANY (roles)
    )
    SELECT own.digest, ARRAY(
        SELECT kind FROM asked
        WHERE NOT CASE
            -- The database enforces approvals for every host.
            WHEN kind = 'approval' THEN rules @> '{"keeping": {"approval": true}}'
            -- A description does not show the members, so each host compares them with those in force itself.
            WHEN kind LIKE 'encryption of %' THEN 'encryption' = ANY (own.protection)
                OR coalesce(rules #> '{protection,encrypted_members}' ? substring(kind FROM ' of (.*)'), false)
            ELSE kind = ANY (own.protection)
        END
        ORDER BY kind
    )
    FROM in_force, at_workers AS own;
END $$;
COMMENT ON FUNCTION protection_gaps IS
    'For the version of each worker that has not stopped, the protection that is asked for and that it lacks.';
GRANT EXECUTE ON FUNCTION protection_gaps TO PUBLIC;

CREATE FUNCTION missing_protection(destination uuid) RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce((
        SELECT missing
        FROM protection_gaps(destination) JOIN served_versions AS served ON digest = version_digest
        WHERE destination_id = destination AND is_still_served(served)
        ORDER BY cardinality(missing), missing LIMIT 1
    ), '{}')
$$;
COMMENT ON FUNCTION missing_protection IS 'The protection that jobs wait for, because no running worker provides it.';
GRANT EXECUTE ON FUNCTION missing_protection TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
