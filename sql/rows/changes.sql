-- Tracks rows that have changed in the source after they were sent. Most such changes are harmless, as when an order is
-- shipped. Under send = "once", which sends each key only once, two of them suggest that the partner lacks something: a
-- different amount, and a creation time which shows that a new row has reused the key.
--
-- A balance stores those two kinds in `changed_rows`. Rows are identified by the digests of their keys. Creation times
-- are text in ISO format, so they can be compared as text.

CREATE FUNCTION note_latest_creation(of_batch bigint, creation_time text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET latest_creation = greatest(latest_creation, creation_time) WHERE id = of_batch
$$;
COMMENT ON FUNCTION note_latest_creation IS 'Records the latest creation time among some rows that a batch has taken.';
GRANT EXECUTE ON FUNCTION note_latest_creation TO waybill_worker;

-- If a batch has no `latest_creation`, the time of its build is used instead. That needs a margin, because the source's
-- column may have the local time of any zone, which can be up to 14 hours ahead of UTC.
CREATE FUNCTION creation_limit(batch row_batches) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        batch.latest_creation,
        to_char((batch.built_at + interval '15 hours') AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US')
    )
$$;
COMMENT ON FUNCTION creation_limit IS 'A row that was created after this time cannot be one that the batch has taken.';

CREATE FUNCTION note_changed_rows(
    of_ledger integer, compared uuid[], unpriced uuid[], changed_keys uuid[], change_hashes bigint[]
)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- Usually there is nothing to add or remove, and the ledger need not be locked.
    IF changed_keys IS NULL AND (SELECT true FROM changed_rows WHERE ledger_id = of_ledger LIMIT 1) IS NULL THEN
        RETURN;
    END IF;
    PERFORM FROM ledgers WHERE id = of_ledger FOR NO KEY UPDATE;
    -- Remove the changes that were undone. A row whose sent amount was purged stays listed, because nothing can show
    -- that its amount is the same again.
    DELETE FROM changed_rows
    WHERE key = ANY (ARRAY(
        SELECT key FROM changed_rows WHERE key = ANY (compared) EXCEPT SELECT unnest(changed_keys || unpriced)
    ));
    INSERT INTO changed_rows AS earlier (key, ledger_id, digest)
    SELECT DISTINCT ON (key) key, of_ledger, digest FROM unnest(changed_keys, change_hashes) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest, found_at = excluded.found_at
    WHERE earlier.digest <> excluded.digest;
END $$;
COMMENT ON FUNCTION note_changed_rows IS
    'Updates changed_rows for the rows that a balance has compared. `changed_keys` are those whose change needs '
    'attention, and `change_hashes` identify each change. `unpriced` are those whose sent amount is not stored. A '
    'change that is already known keeps its time, so that it does not end a person''s snooze of the warning.';

CREATE FUNCTION rows_changed_at(destination uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max((SELECT max(found_at) FROM changed_rows WHERE ledger_id = ledger.id))
        FROM ledgers AS ledger
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once'
    );
END $$;
COMMENT ON FUNCTION rows_changed_at IS
    'Returns when a balance last found a changed row that needs attention at a destination, or null if there is none.';
GRANT EXECUTE ON FUNCTION rows_changed_at TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;
