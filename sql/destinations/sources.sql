-- A source is the database that a destination's query reads. This file stores the warnings that builds have about their
-- sources, and handles a source credential that several destinations share.
--
-- Destinations that are stopped by the same credential are resumed together (see logins.sql).

CREATE FUNCTION note_sources(destination uuid, notes jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
COMMENT ON FUNCTION note_sources IS
    'Replaces the warnings about a destination''s sources. notes maps the name of a check of `waybill doctor` to the '
    'text of its warning.';
GRANT EXECUTE ON FUNCTION note_sources TO waybill_worker;

CREATE FUNCTION queries_sharing_source(of_destination uuid, of_query text)
RETURNS TABLE (destination uuid, query text, address text)
LANGUAGE sql STABLE AS $$
    WITH all_queries AS MATERIALIZED (
        -- A query's source is in one of the settings queries.NAME.url, url_file and url_env. path_parts[1] is the
        -- query's name, and path_parts[2] says which of the three it is. A relative path is resolved within its bundle,
        -- so the partner's name is then part of the address.
        SELECT destination_id, path_parts[1] AS query,
               concat_ws(
                   ' ', path_parts[2], value, CASE WHEN path_parts[2] = 'url_file' AND value !~ '^"?/' THEN partner END
               ) AS address
        FROM destination_versions
        JOIN destinations ON id = destination_id, jsonb_each_text(description),
            regexp_match(
                CASE WHEN key LIKE 'queries.%.url%' THEN key END, '^queries\.(.+)\.(url|url_file|url_env)$'
            ) AS path_parts
        WHERE active_since IS NOT NULL AND path_parts IS NOT NULL
    )
    SELECT *
    FROM all_queries
    WHERE address = (SELECT address FROM all_queries WHERE destination_id = of_destination AND query = of_query)
$$;
COMMENT ON FUNCTION queries_sharing_source IS
    'Returns the queries of all active versions that have the same url_file or url_env as this query, including '
    'itself. A literal url never matches another destination''s, because it is stored as a digest that differs for '
    'each destination. address is a text that identifies the source, and contains no credential.';

CREATE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH sharing AS MATERIALIZED (
        -- Take one query of each destination, preferring one with the name of the refused query.
        SELECT DISTINCT ON (destination) destination, query, address
        FROM queries_sharing_source(of_destination, of_query)
        WHERE version = (
            SELECT digest FROM destination_versions WHERE destination_id = of_destination AND active_since IS NOT NULL
        )
        ORDER BY destination, query <> of_query, query
    ),
    stopped AS (
        UPDATE destinations
        SET attention_since = clock_timestamp(),
            -- Each destination's message names its own query, because the refused query may be another tenant's.
            attention_why = replace(
                why, to_json(of_query)::text, (SELECT to_json(query)::text FROM sharing WHERE destination = id)
            )
        -- The rows are locked in the order of their ids, so that two concurrent calls cannot deadlock.
        WHERE id = ANY (ARRAY(
            SELECT id
            FROM destinations
            WHERE id IN (SELECT destination FROM sharing) AND enabled AND attention_since IS NULL
            ORDER BY id
            FOR NO KEY UPDATE
        ))
        RETURNING id
    )
    INSERT INTO logins (destination_id, cause)
    SELECT id, 'source ' || address
    FROM stopped
    JOIN sharing ON destination = id
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_refused_source IS
    'After a source database has refused a login, marks all destinations that share the source as needing attention, '
    'so that none of them tries the credential again. Does nothing unless version is the digest of the active version. '
    'why is the error message.';
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE FUNCTION note_unusable_source(of_destination uuid, of_query text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO logins (destination_id, cause)
    SELECT destination, 'source ' || address
    FROM queries_sharing_source(of_destination, of_query)
    WHERE destination = of_destination AND query = of_query
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_unusable_source IS
    'Records that a destination is stopped by a source address that cannot be used, so that all destinations stopped '
    'by it are resumed together. It does not stop the others, because trying such an address cannot lock an account.';
GRANT EXECUTE ON FUNCTION note_unusable_source TO waybill_worker;
