-- Finds most of the already sent rows in a large chunk at once, so that take_rows (taking.sql) checks only the others
-- one by one.

CREATE FUNCTION version_of_row(key uuid, digest bigint, send text) RETURNS bytea LANGUAGE sql IMMUTABLE
    RETURN CASE send WHEN 'once' THEN uuid_send(key) ELSE uuid_send(key) || int8send(digest) END;
COMMENT ON FUNCTION version_of_row IS
    'Returns what must be equal for a row to count as already sent under the rule `send`: its key, and under changes '
    'also its values. It is null if those values are unknown.';

CREATE FUNCTION rows_to_offer(keys uuid[], digests bigint[], send text)
RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    known bytea[];
BEGIN
    IF send = 'all' OR cardinality(keys) < 1024 THEN
        RETURN QUERY SELECT unnest(keys), unnest(digests), generate_series(1, cardinality(keys));
        RETURN;
    END IF;
    -- A query usually returns sent rows in the order in which they were sent, and reading their entries in that order
    -- is several times faster than looking them up. But if the sample suggests that over half of the rows are known,
    -- and that an average chunk of entries has too few of them, one sorted lookup of all keys is faster.
    IF (
        SELECT count(*) > cardinality(keys) / 256 AND count(*) < 8 * count(DISTINCT (batch_id, chunk))
        FROM sample_of_rows(keys)
    ) THEN
        known := ARRAY(
            SELECT version_of_row(entry.key, entry.digest, send)
            FROM row_entries AS entry
            WHERE entry.key = ANY (keys) AND is_current
        );
    ELSE
        known := ARRAY(
            SELECT version_of_row(entry.key, entry.digest, send)
            FROM chunks_with_rows(keys) AS near,
                 LATERAL (
                     SELECT *
                     FROM row_entries
                     WHERE batch_id = near.batch_id AND position >> 14 = near.chunk AND is_current
                     OFFSET 0
                 ) AS entry
        );
    END IF;
    -- EXECUTE makes `known` a constant, which PostgreSQL searches with a hash table that is faster than a join's. The
    -- test is not in a WHERE clause, where the planner would estimate it for each element.
    RETURN QUERY EXECUTE $query$
        SELECT $1[place], $2[place], place
        FROM unnest(array_positions(
            ARRAY(
                SELECT (version_of_row(key, digest, $3) = ANY ($4)) IS TRUE
                FROM (SELECT unnest($1) AS key, unnest($2) AS digest OFFSET 0) AS offered
            ),
            false
        )) AS place
    $query$ USING keys, digests, send, known;
END $$;
COMMENT ON FUNCTION rows_to_offer IS
    'Returns the offered rows, without many of those that count as already sent under the rule `send`. This is only an '
    'optimization: take_rows still checks every row that remains.';
