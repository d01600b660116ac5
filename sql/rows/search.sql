-- Lets people find a row by its key, or by a column that its query lists under `find_by`.

CREATE FUNCTION note_search_terms(of_batch bigint, columns text[], terms uuid[], keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
BEGIN
    -- `searchable_since` is rewritten only if the set of columns has changed, so that most calls do not lock the
    -- ledger.
    UPDATE ledgers
    SET searchable_since = (
        SELECT jsonb_object_agg(name, coalesce(searchable_since -> name, to_jsonb(this_batch.began_at)))
        FROM unnest(columns) AS name
    )
    WHERE id = this_batch.ledger_id AND (searchable_since ?& columns AND searchable_since - columns = '{}') IS NOT TRUE;
    -- A build and a balance may insert the same terms concurrently. Both insert in sorted order, so they cannot
    -- deadlock.
    INSERT INTO row_search_terms (term, key)
    SELECT * FROM unnest(terms, keys) ORDER BY 1, 2
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION note_search_terms IS
    'Stores search terms, each with the digest of its row''s key, and records since when each of these find_by columns '
    'is searchable.';
GRANT EXECUTE ON FUNCTION note_search_terms TO waybill_api, waybill_worker;

CREATE FUNCTION rows_with_terms(terms uuid[], max_rows integer) RETURNS TABLE (term uuid, key uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT wanted, found.key
    FROM unnest(terms) AS wanted, LATERAL (SELECT key FROM row_search_terms WHERE term = wanted LIMIT max_rows) AS found
$$;
COMMENT ON FUNCTION rows_with_terms IS 'Returns the key digests of up to max_rows rows for each of these search terms.';
GRANT EXECUTE ON FUNCTION rows_with_terms TO waybill_api, waybill_worker;

CREATE FUNCTION batches_with_row(key_digest uuid) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM (
        SELECT batch_id FROM entries_of_row(key_digest)
        UNION
        SELECT batch_id FROM owed_rows WHERE key = batches_with_row.key_digest
        UNION
        SELECT batch_id FROM withdrawn_rows WHERE key = key_digest
    ) AS found, LATERAL (SELECT * FROM row_batches WHERE id = found.batch_id OFFSET 0) AS batch;
END $$;
COMMENT ON FUNCTION batches_with_row IS
    'Returns the batches that have taken the row with this key digest, or that found it and left it owed or withdrawn.';
GRANT EXECUTE ON FUNCTION batches_with_row TO waybill_api, waybill_worker;
