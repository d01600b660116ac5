-- A person decides about the rows that a delivery owes.
-- Each function does one short step, and is called until it returns 0.

CREATE FUNCTION note_write_off(
    named bigint, positions int4multirange, person text, why text, is_undone boolean DEFAULT false
) RETURNS void
LANGUAGE sql AS $$
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, person, CASE WHEN is_undone THEN 'resend_rows' ELSE 'write_off_rows' END, destination_id::text,
           jsonb_build_object(
               'reason', why,
               'batch', named,
               'positions', positions * int4multirange(int4range(chunk << 14, (chunk + 1) << 14))
           )
    FROM row_records AS known
    JOIN destinations ON destinations.id = destination_id,
        generate_series(coalesce(lower(positions), 0) >> 14, coalesce(upper(positions) - 1, 0) >> 14) AS chunk
    WHERE known.id = (SELECT record_id FROM row_batches WHERE id = named)
$$;
COMMENT ON FUNCTION note_write_off IS
    'Records a write-off or skip, or the release that may undo one, in the audit, in parts of at most 16,384 rows. '
    'From there, hosts copy it to their journals.';

CREATE FUNCTION write_off(of_record integer, keys uuid[], person text, words_of_person text) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    skip bigint;
BEGIN
    INSERT INTO row_batches (
        record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest
    )
    SELECT of_record, 'skip', person, words_of_person, send, clock_timestamp(), false, cardinality(keys),
           cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches
    WHERE id IN (SELECT batch_id FROM row_debts WHERE key = ANY (keys))
    ORDER BY least(since, horizon) LIMIT 1
    RETURNING id
    INTO skip;
    -- A waiting file that has one of these rows must not leave any more.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT key, digest, skip, row_number() OVER () - 1
    FROM ended;
    PERFORM note_write_off(skip, int4multirange(int4range(0, cardinality(keys))), person, words_of_person);
END $$;
COMMENT ON FUNCTION write_off IS 'Ends these debts with a skip, so that their rows go into no file.';

CREATE FUNCTION hold_rows_of(named uuid, holds boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE row_batches
    SET holds_returned = holds
    WHERE id = ANY (ARRAY(SELECT id FROM batches_of_delivery(own.tenant_id, owed_key(own))));
END $$;
COMMENT ON FUNCTION hold_rows_of IS
    'Says whether the rows of a delivery are held when they return. No build can then take them between its end and a '
    'person''s decision.';
GRANT EXECUTE ON FUNCTION hold_rows_of TO waybill_api;

CREATE FUNCTION decide_rows_of(
    named uuid, decision text, only_stuck boolean, person text, words_of_person text, selected uuid[] DEFAULT NULL
)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    batch row_batches;
    keys uuid[];
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(own.tenant_id, owed_key(own)) ORDER BY record_id, id LOOP
        PERFORM FROM row_records WHERE id = batch.record_id FOR NO KEY UPDATE;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = batch.record_id AND is_open;
        IF update_owed_rows(batch.record_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(SELECT key FROM owed_rows_in(batch.record_id)
                      WHERE owed_by @> batch.id AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
                        AND (selected IS NULL OR key IN (SELECT unnest(selected)))
                        AND CASE decision WHEN 'owed' THEN why = 'held' WHEN 'held' THEN why <> 'held'
                                                                  ELSE needs_person OR NOT only_stuck END LIMIT 16384);
        IF keys = '{}' THEN
            UPDATE row_batches SET rows_dropped = 0 WHERE id = batch.id AND decision = 'written_off'
                                                     AND selected IS NULL;
            CONTINUE;
        ELSIF decision = 'written_off' THEN
            PERFORM write_off(batch.record_id, keys, person, words_of_person);
        ELSE
            UPDATE row_debts SET why = CASE decision WHEN 'held' THEN 'held' ELSE 'due' END WHERE key = ANY (keys);
        END IF;
        RETURN cardinality(keys);
    END LOOP;
    RETURN 0;
END $$;
COMMENT ON FUNCTION decide_rows_of IS
    'Makes the rows that a delivery owes owed, held or written_off. With only_stuck, it writes off only those that '
    'need a person. A selection limits it to those rows.';
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM extend_lookback_for(keys);
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
COMMENT ON FUNCTION make_due IS
    'Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.';

CREATE FUNCTION withdraw_missing_rows(named uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM withdraw_rows(array_agg(key))
    FROM (
        SELECT key
        FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS batch, rows_owed_by(batch)
        WHERE why = 'missing' AND needs_person
        LIMIT 16384
    ) AS missing
    HAVING count(*) > 0;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION withdraw_missing_rows IS
    'Withdraws some rows that a delivery owes and its query no longer returns. True if the call must be repeated.';
GRANT EXECUTE ON FUNCTION withdraw_missing_rows TO waybill_api;

CREATE FUNCTION owed_rows_among(keys uuid[], is_due boolean) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT key
        FROM row_debts
        WHERE key = ANY (keys)
          AND CASE
              WHEN is_due THEN why NOT IN ('late', 'unsure')
              ELSE needs_person AND why IN ('late', 'unsure', 'held')
          END
        UNION ALL
        SELECT key FROM withdrawn_rows WHERE is_due AND key = ANY (keys) AND NOT needs_decision
    )
$$;
COMMENT ON FUNCTION owed_rows_among IS
    'Those of these rows that a build may reach back for, or else those that wait for a person to send them.';
GRANT EXECUTE ON FUNCTION owed_rows_among TO waybill_api, waybill_worker;
