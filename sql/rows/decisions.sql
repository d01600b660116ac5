-- Carries out a person's decision about the rows that a delivery owes: send them in the next file, put them on hold,
-- write them off, or withdraw them. The functions that handle many rows do one short step, and the host calls them
-- until nothing is left. Rows are identified by the digests of their keys (`keys`). A job's delivery is found by
-- main_delivery_key, which is its delivery key or, for a member of a set, that of the set.
--
-- A write-off is stored as a skip: a batch without a file, whose rows count as already sent. It keeps their amounts.

CREATE FUNCTION write_off(of_ledger integer, keys uuid[], person text, stated_reason text, of_job uuid) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    skip bigint;
BEGIN
    -- The skip keeps the earliest :delivered_until with which one of the rows was found: `since` for a build, and
    -- `horizon` for a balance. If a person later sends the rows after all, the query reads back that far.
    INSERT INTO row_batches (
        ledger_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest
    )
    SELECT of_ledger, 'skip', person, stated_reason, send, clock_timestamp(), false, cardinality(keys),
           cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches
    WHERE id IN (SELECT batch_id FROM owed_rows WHERE key = ANY (keys))
    ORDER BY least(since, horizon) LIMIT 1
    RETURNING id
    INTO skip;
    -- A waiting file that has one of these rows must not be sent. `was_passed` makes the guard at cutoff 2 look for
    -- such rows.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT skip, max(place) - 1, key, max(amount), max(currency)
    -- Grouping a union joins the rows with their amounts in one pass.
    FROM (
        SELECT key, place, NULL AS amount, NULL AS currency FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        UNION ALL
        SELECT key, NULL, amount, currency FROM amounts_of_owed_rows(keys)
    ) AS half
    GROUP BY key
    HAVING count(amount) > 0;
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT one.key, digest, skip, place - 1
    FROM unnest(keys) WITH ORDINALITY AS one (key, place),
         LATERAL (SELECT digest FROM owed_rows WHERE key = one.key LIMIT 1) AS owed_row;
    DELETE FROM owed_rows WHERE key = ANY (keys);
    PERFORM confirm_new_ledger(of_ledger);
    PERFORM audit_row_decision(
        skip, int4multirange(int4range(0, cardinality(keys))), person, stated_reason,
        CASE WHEN of_job IS NULL THEN 'missed' ELSE 'owed' END, of_job
    );
END $$;
COMMENT ON FUNCTION write_off IS
    'Writes off these owed rows of a ledger. They move to a new skip, so that no later file takes them. `of_job` is '
    'the job that is given up, or null for missed rows.';

CREATE FUNCTION hold_rows_of(of_job uuid, puts_on_hold boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    PERFORM FROM ledgers WHERE destination_id = this_job.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE row_batches
    SET holds_returned = puts_on_hold
    WHERE id = ANY (ARRAY(SELECT id FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job))));
END $$;
COMMENT ON FUNCTION hold_rows_of IS
    'Sets whether the rows of the delivery of the job `of_job` go on hold if they become owed again. The host sets '
    'this before it ends the delivery, so that no build can take the rows before the person''s decision about them is '
    'applied.';
GRANT EXECUTE ON FUNCTION hold_rows_of TO waybill_api;

CREATE FUNCTION decide_rows_of(
    of_job uuid, decision text, only_stuck boolean, person text, stated_reason text, selected uuid[] DEFAULT NULL
)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    batch row_batches;
    keys uuid[];
BEGIN
    FOR batch IN
        SELECT * FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) ORDER BY ledger_id, id
    LOOP
        PERFORM FROM ledgers WHERE id = batch.ledger_id FOR NO KEY UPDATE;
        -- The argument true (may_owe_again) lets a batch close, and makes its rows owed again if they did not arrive.
        PERFORM review_row_batch(id, true) FROM row_batches WHERE ledger_id = batch.ledger_id AND is_open;
        -- The owed rows must be up to date first. Returning 1 makes the caller call again.
        IF update_owed_rows(batch.ledger_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(
            SELECT key
            FROM owed_rows_in(batch.ledger_id)
            WHERE owed_by @> batch.id
              -- A decision about this delivery covers a surplus row only if it needs a person.
              AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
              AND (selected IS NULL OR key IN (SELECT unnest(selected)))
              AND CASE decision
                  WHEN 'owed' THEN why = 'held'
                  WHEN 'held' THEN why <> 'held'
                  ELSE needs_person OR NOT only_stuck
              END
            LIMIT 16384
        );
        IF keys = '{}' THEN
            -- Writing off everything also ends the warning about rows that the builder silently dropped.
            UPDATE row_batches
            SET rows_dropped = 0
            WHERE id = batch.id AND decision = 'written_off' AND selected IS NULL;
            CONTINUE;
        ELSIF decision = 'written_off' THEN
            PERFORM write_off(batch.ledger_id, keys, person, stated_reason, of_job);
        ELSE
            UPDATE owed_rows SET why = CASE decision WHEN 'held' THEN 'held' ELSE 'due' END WHERE key = ANY (keys);
            PERFORM note_rows_made_due(batch.ledger_id) WHERE decision = 'owed';
        END IF;
        RETURN cardinality(keys);
    END LOOP;
    RETURN 0;
END $$;
COMMENT ON FUNCTION decide_rows_of IS
    'Applies a decision to up to 16,384 rows that the delivery of the job `of_job` owes. The decision is owed (take '
    'them off hold), held (put them on hold) or written_off. With only_stuck, it writes off only rows that need a '
    'person. If `selected` is not null, it considers only those keys. Call it until it returns 0.';
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    origin bigint;
BEGIN
    PERFORM extend_lookback_for(keys);
    -- Advancing `seen_by` keeps a build that is already running from marking the row as missing.
    WITH made_due AS (
        UPDATE owed_rows SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
        WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held')
        RETURNING batch_id
    )
    SELECT min(batch_id) INTO origin FROM made_due;
    PERFORM note_rows_made_due(ledger_id) FROM row_batches WHERE id = origin;
END $$;
COMMENT ON FUNCTION make_due IS
    'Makes these rows of one ledger due for the next file if they are late, unsure or on hold. For late and unsure '
    'rows, the query of that file reads as far back as the balance that found them.';

CREATE FUNCTION withdraw_missing_rows(of_job uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    PERFORM FROM ledgers WHERE destination_id = this_job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM withdraw_rows(array_agg(key))
    FROM (
        SELECT key
        FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS batch, rows_owed_by(batch)
        WHERE why = 'missing' AND needs_person
        LIMIT 16384
    ) AS missing
    HAVING count(*) > 0;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION withdraw_missing_rows IS
    'Withdraws up to 16,384 rows that the delivery of the job `of_job` owes, and that its query no longer returns. '
    'Returns true if the caller must call it again.';
GRANT EXECUTE ON FUNCTION withdraw_missing_rows TO waybill_api;

CREATE FUNCTION owed_rows_among(keys uuid[], wants_due boolean) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT key
        FROM owed_rows
        WHERE key = ANY (keys)
          AND CASE
              WHEN wants_due THEN why NOT IN ('late', 'unsure')
              ELSE needs_person AND why IN ('late', 'unsure', 'held')
          END
        UNION ALL
        SELECT key FROM withdrawn_rows WHERE wants_due AND key = ANY (keys) AND NOT needs_decision
    )
$$;
COMMENT ON FUNCTION owed_rows_among IS
    'With wants_due, returns those of these rows that a build may take even beyond its usual lookback: owed rows that '
    'are neither late nor unsure, and withdrawn rows that need no decision. Otherwise it returns those that wait for a '
    'person to send them, because they are late, unsure or on hold.';
GRANT EXECUTE ON FUNCTION owed_rows_among TO waybill_api, waybill_worker;
