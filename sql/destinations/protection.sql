-- A destination's protection is the encryption, signing and approval that it applies to its files.
--
-- Hosts can serve different versions of a destination, for example during a rollout. No host may send a file with less
-- protection than the active version has, or than another running host asks for.

CREATE FUNCTION protection_of(description jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
    RETURN array_remove(ARRAY[
        CASE WHEN description
            ?| '{partner.toml.options.recipients,settings.recipients,zip_password_file,zip_password_env}'
            THEN 'encryption' END,
        CASE WHEN description ?| '{signing_key_file,signing_key_env}' THEN 'signing' END,
        CASE WHEN description ->> 'rules.approval' = 'true' THEN 'approval' END
    ], NULL);
COMMENT ON FUNCTION protection_of IS
    'Returns which of encryption, signing and approval a version of a destination has. description is '
    'destination_versions.description, which maps the dotted path of each setting to its value as text. Encryption is '
    'either OpenPGP (recipients) or a ZIP password.';
GRANT EXECUTE ON FUNCTION protection_of TO PUBLIC;

CREATE FUNCTION protection_gaps(destination uuid) RETURNS TABLE (version_digest text, missing text[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- Policy asks this for every job. Usually all hosts serve the active version and have refused no other.
    IF NOT EXISTS (
        SELECT FROM public.served_versions AS served
        JOIN public.destination_versions USING (destination_id, digest)
        WHERE destination_id = destination
          AND active_since IS NULL
          AND (SELECT stopped_at FROM public.hosts WHERE id = served.host_id) IS NULL
    )
       AND NOT EXISTS (
           SELECT FROM public.hosts WHERE stopped_at IS NULL AND report -> 'refused_protection' ? destination::text
       )
    THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH active AS (
        SELECT description, chosen_at, target.revision, target.rules
        FROM public.destination_versions JOIN public.destinations AS target ON target.id = destination_id
        WHERE destination_id = destination AND active_since IS NOT NULL
    ), at_workers AS (
        SELECT digest, revision, chosen_at, public.protection_of(description) AS protection,
               public.is_still_served(served) AS is_running
        FROM public.served_versions AS served
        JOIN public.destination_versions USING (destination_id, digest)
        LEFT JOIN public.hosts ON hosts.id = served.host_id
        -- A host that is not yet in the table `hosts` is assumed to run workers.
        WHERE destination_id = destination AND stopped_at IS NULL AND coalesce('worker' = ANY (roles), true)
    ), required (kind) AS (
        -- The encryption and signing of the active version. Its approval is left out, because the database enforces
        -- that for every host.
        SELECT unnest(array_remove(public.protection_of(description), 'approval')) FROM active
        UNION
        -- Protection that a running worker's version has. Approval is a special case: only the active version can turn
        -- it on, so an outdated version that asked for it would stop every host. It therefore counts only for a version
        -- that was never active and does not have a lower revision.
        SELECT kind FROM active, at_workers AS other, unnest(protection) AS kind
        WHERE is_running
          AND (kind <> 'approval'
               OR (other.chosen_at IS NULL AND other.revision NOT BETWEEN 1 AND active.revision - 1))
        UNION
        -- Protection that a running worker has found in bundle files that it refused to load. As in is_still_served, a
        -- host counts as running for 30 seconds after it was last seen.
        SELECT jsonb_array_elements_text(report -> 'refused_protection' -> destination::text)
        FROM public.hosts
        WHERE stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds' AND 'worker' = ANY (roles)
    )
    SELECT worker.digest, ARRAY(
        SELECT kind FROM required
        WHERE NOT CASE
            -- The database enforces approvals for every host.
            WHEN kind = 'approval' THEN rules @> '{"keeping": {"approval": true}}'
            -- The kind 'encryption of NAME' is about one file of a set. A description does not list those files, so
            -- each host compares its own with those of the active version, which are in `encrypted_members`.
            WHEN kind LIKE 'encryption of %' THEN 'encryption' = ANY (worker.protection)
                OR coalesce(rules #> '{protection,encrypted_members}' ? substring(kind FROM ' of (.*)'), false)
            ELSE kind = ANY (worker.protection)
        END
        ORDER BY kind
    )
    FROM active, at_workers AS worker;
END $$;
COMMENT ON FUNCTION protection_gaps IS
    'Returns a row for each worker that serves the destination and has not stopped: the digest of its version, and the '
    'required kinds of protection that this version lacks. It may return no rows if no version lacks anything.';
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
COMMENT ON FUNCTION missing_protection IS
    'Returns the protection that the destination''s jobs wait for, which is what the best-equipped running worker '
    'still lacks. It is empty if a running worker lacks nothing, or if none is running.';
GRANT EXECUTE ON FUNCTION missing_protection TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
