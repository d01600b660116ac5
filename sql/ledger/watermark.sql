-- The watermark says how far back a query must read to find every row that is still owed.

-- A plan that was made while the tables were small would read one of them again for each batch.
CREATE FUNCTION watermark(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, status_of_batch(batch) AS now
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (now.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ now.held);
    SELECT (batch).covers_until
    INTO latest
    FROM (
        SELECT batch
        FROM row_batches AS batch
        WHERE record_id = of_record
          AND scope_digest = scope
          AND covers_until < first_unsettled
          AND (built_at < first_unsettled OR since IS NULL)
        ORDER BY covers_until DESC OFFSET 0
    ) AS earlier
    WHERE batch_has_arrived(batch)
    LIMIT 1;
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION watermark IS
    'The time up to which builds have found the rows of this scope; 1970 if there is none.';
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
    withdrawn timestamptz := withdrawn_since(of_record, scope);
BEGIN
    SELECT min(since)
    INTO owed_since
    FROM row_batches AS origin
    WHERE record_id = of_record
      AND has_debts
      AND scope_digest = scope
      AND EXISTS (
          SELECT FROM owed_rows_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
      );
    -- Where no daily balance looks for withdrawn rows, each build does.
    IF withdrawn IS NOT NULL THEN
        SELECT least(owed_since, CASE WHEN NOT rules -> 'rows' ? 'balance_seconds' THEN withdrawn END)
        INTO owed_since
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record);
    END IF;
    RETURN least(watermark(of_record, scope), owed_since);
END $$;
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE FUNCTION rewind_watermark(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
COMMENT ON FUNCTION rewind_watermark IS
    'Sets :delivered_until back to before a batch that did not arrive, and whose rows do not become debts.';

CREATE FUNCTION extend_lookback_for(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_batches AS origin
    SET since = least(origin.since, found.horizon)
    FROM (
        SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon
        FROM (
            SELECT DISTINCT batch_id, seen_by FROM row_debts WHERE key = ANY (keys) AND why IN ('late', 'unsure')
        ) AS debt
        GROUP BY batch_id
    ) AS found
    WHERE origin.id = found.batch_id;
END $$;
COMMENT ON FUNCTION extend_lookback_for IS 'Lets a query look for these late rows as far back as the balance did.';

CREATE FUNCTION keep_rows(of_record integer) RETURNS interval LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record)
    );
END $$;
COMMENT ON FUNCTION keep_rows IS 'How long a ledger keeps its rows. Null if it keeps them forever.';

CREATE FUNCTION earliest_safe_watermark(known row_records) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (known).purged_until + (statement_timestamp() - (known).purged_until) / 2;
COMMENT ON FUNCTION earliest_safe_watermark IS
    'With an earlier :delivered_until, a row that the ledger lacks may have been purged. It lies half of the way to '
    'the forgotten rows, because the query subtracts a margin.';

CREATE FUNCTION may_read_purged_rows(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL
        AND known.send <> 'all'
        AND scope <> ALL (known.scopes_past_purge)
        AND watermark(known.id, scope) = 'epoch';
END $$;
COMMENT ON FUNCTION may_read_purged_rows IS
    'True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.';
