-- Rows change after they were sent, as when an order is shipped. Under send = "once", only two changes suggest that the
-- partner lacks something: another amount, and a creation time which shows that a new row has reused the key.

CREATE FUNCTION note_latest_creation(named bigint, created text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET latest_creation = greatest(latest_creation, created) WHERE id = named
$$;
COMMENT ON FUNCTION note_latest_creation IS 'Records the latest creation time among some rows that a batch has taken.';
GRANT EXECUTE ON FUNCTION note_latest_creation TO waybill_worker;

-- A batch's own times have the clock and the time zone of the source. Where none was recorded, the time of its build
-- stands in, with a margin because the column may hold the local time of any zone.
CREATE FUNCTION creation_limit(batch row_batches) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        batch.latest_creation,
        to_char((batch.built_at + interval '15 hours') AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US')
    )
$$;
COMMENT ON FUNCTION creation_limit IS 'A row that was created after this time cannot be one that the batch has taken.';

CREATE FUNCTION note_changed_rows(of_record integer, compared uuid[], unpriced uuid[], keys uuid[], digests bigint[])
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF keys IS NULL AND (SELECT true FROM changed_rows WHERE record_id = of_record LIMIT 1) IS NULL THEN
        RETURN;
    END IF;
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    -- Once a purge has removed the amount that was sent, nothing shows that its change was undone.
    DELETE FROM changed_rows
    WHERE key = ANY (ARRAY(
        SELECT key FROM changed_rows WHERE key = ANY (compared) EXCEPT SELECT unnest(keys || unpriced)
    ));
    INSERT INTO changed_rows AS earlier (key, record_id, digest)
    SELECT DISTINCT ON (key) key, of_record, digest FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest, found_at = excluded.found_at
    WHERE earlier.digest <> excluded.digest;
END $$;
COMMENT ON FUNCTION note_changed_rows IS
    'Records which of the rows that a balance has compared need a person. A change that is already known keeps its '
    'time, so that a snooze still covers it.';

CREATE FUNCTION rows_changed_at(destination uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max((SELECT max(found_at) FROM changed_rows WHERE record_id = ledger.id))
        FROM row_records AS ledger
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once'
    );
END $$;
COMMENT ON FUNCTION rows_changed_at IS 'When a balance last found a change that needs a person. Null if there is none.';
GRANT EXECUTE ON FUNCTION rows_changed_at TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;
