-- What builds have noticed about their sources, and which destinations share one.

CREATE FUNCTION note_sources(destination uuid, notes jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
COMMENT ON FUNCTION note_sources IS 'Replaces the notes about a destination''s sources.';
GRANT EXECUTE ON FUNCTION note_sources TO waybill_worker;

CREATE FUNCTION readers_of_source(of_destination uuid, of_query text)
RETURNS TABLE (destination uuid, query text, address text)
LANGUAGE sql STABLE AS $$
    WITH reader AS MATERIALIZED (
        -- A relative path begins in its bundle.
        SELECT destination_id, part[1] AS query,
               concat_ws(
                   ' ', part[2], value, CASE WHEN part[2] = 'url_file' AND value !~ '^"?/' THEN partner END
               ) AS address
        FROM destination_versions
        JOIN destinations ON id = destination_id, jsonb_each_text(description),
            regexp_match(
                CASE WHEN key LIKE 'queries.%.url%' THEN key END, '^queries\.(.+)\.(url|url_file|url_env)$'
            ) AS part
        WHERE in_force_since IS NOT NULL AND part IS NOT NULL
    )
    SELECT *
    FROM reader
    WHERE address = (SELECT address FROM reader WHERE destination_id = of_destination AND query = of_query)
$$;
COMMENT ON FUNCTION readers_of_source IS
    'The queries that have the same url_file or url_env as this one, which is among them. A url is stored as a digest '
    'that no two destinations share.';

CREATE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH reader AS MATERIALIZED (
        SELECT DISTINCT ON (destination) destination, query, address
        FROM readers_of_source(of_destination, of_query)
        WHERE version = (
            SELECT digest FROM destination_versions WHERE destination_id = of_destination AND in_force_since IS NOT NULL
        )
        ORDER BY destination, query <> of_query, query
    ),
    stopped AS (
        UPDATE destinations
        SET attention_since = clock_timestamp(),
            -- Each gets the name of its own query, because the refused one may be another tenant's.
            attention_why = replace(
                why, to_json(of_query)::text, (SELECT to_json(query)::text FROM reader WHERE destination = id)
            )
        WHERE id = ANY (ARRAY(
            SELECT id
            FROM destinations
            WHERE id IN (SELECT destination FROM reader) AND enabled AND attention_since IS NULL
            ORDER BY id
            FOR NO KEY UPDATE
        ))
        RETURNING id
    )
    INSERT INTO logins (destination_id, cause)
    SELECT id, 'source ' || address
    FROM stopped
    JOIN reader ON destination = id
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_refused_source IS
    'Stops all destinations that share a source whose login was refused, so that none tries it again.';
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE FUNCTION note_unusable_source(of_destination uuid, of_query text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO logins (destination_id, cause)
    SELECT destination, 'source ' || address
    FROM readers_of_source(of_destination, of_query)
    WHERE destination = of_destination AND query = of_query
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_unusable_source IS
    'Records that a destination waits for an address that cannot be used, so that all who do are resumed together. '
    'Trying it locks no account, so the other destinations are not stopped.';
GRANT EXECUTE ON FUNCTION note_unusable_source TO waybill_worker;
