-- Computes the watermark, which tells a query how far back it must read to find every row that is still to be sent.
--
-- Each ledger has one watermark for each scope. `watermark` returns the time up to which builds have found the rows,
-- and `delivered_until` moves that back for owed rows. The query gets the result as its parameter :delivered_until.

CREATE FUNCTION watermark(of_ledger integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The watermark must not pass a batch that is unsettled, or whose undelivered rows are not yet stored as owed. Each
    -- batch's status is computed here, because the stored one is updated only when the ledger is reviewed. A preview,
    -- which writes nothing, thus gets the same result as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, status_of_batch(batch) AS present
    WHERE ledger_id = of_ledger AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (present.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ present.held);
    SELECT (batch).covers_until
    INTO latest
    FROM (
        SELECT batch
        FROM row_batches AS batch
        WHERE ledger_id = of_ledger
          AND scope_digest = scope
          AND covers_until < first_unsettled
          -- A batch that was still reading when the unsettled one began may have left rows to it. A batch without
          -- `since` has run no query, so that does not apply.
          AND (built_at < first_unsettled OR since IS NULL)
        -- `OFFSET 0` keeps the costly test below outside this subquery, so that it runs on the newest batches first and
        -- stops at the first one that has arrived.
        ORDER BY covers_until DESC OFFSET 0
    ) AS earlier
    WHERE batch_has_arrived(batch)
    LIMIT 1;
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION watermark IS
    'Returns the time up to which builds have found the rows of this scope, or 1970 if there is no such time yet.';
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE FUNCTION delivered_until(of_ledger integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
    withdrawn timestamptz := withdrawn_since(of_ledger, scope);
BEGIN
    -- Late rows, and rows that may have been sent already, wait for a decision and do not keep the watermark back.
    SELECT min(since)
    INTO owed_since
    FROM row_batches AS origin
    WHERE ledger_id = of_ledger
      AND has_owed_rows
      AND scope_digest = scope
      AND EXISTS (
          SELECT FROM owed_rows_in(of_ledger) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
      );
    -- A withdrawn row must be found if it comes back. If no daily balance does that, each build reads back far enough.
    IF withdrawn IS NOT NULL
       AND NOT is_balanced_daily((SELECT destination_id FROM ledgers WHERE id = of_ledger))
    THEN
        owed_since := least(owed_since, withdrawn);
    END IF;
    RETURN least(watermark(of_ledger, scope), owed_since);
END $$;
COMMENT ON FUNCTION delivered_until IS
    'Returns the value for a query''s :delivered_until. That is the watermark, or an earlier time if the query must '
    'read further back to find owed or withdrawn rows.';
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE FUNCTION start_of_owed_periods(of_ledger integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    -- If `since` is 1970, the start of the batch's period is not known. Its owed rows wait for a retry or a decision.
    RETURN (
        SELECT min(since)
        FROM row_batches AS origin
        WHERE ledger_id = of_ledger
          AND has_owed_rows
          AND scope_digest = scope
          AND since > 'epoch'
          AND EXISTS (
              SELECT FROM owed_rows_in(of_ledger) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
          )
    );
END $$;
COMMENT ON FUNCTION start_of_owed_periods IS
    'Returns the :period_start with which a query finds the owed rows that need no decision, or null if there are '
    'none.';
GRANT EXECUTE ON FUNCTION start_of_owed_periods TO waybill_api, waybill_worker;

CREATE FUNCTION is_balanced_daily(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(
            (rules #>> '{rows,balance_seconds}')::bigint > 0,
            rules @? '$.rows.queries.*.created' OR EXISTS (
                SELECT FROM ledgers AS ledger
                WHERE destination_id = destination
                  AND retired_at IS NULL
                  AND send <> 'all'
                  -- Before the first build, a skip may already have advanced the watermark.
                  AND coalesce(
                      last_lower_bound(ledger.id, NULL) <> 'none',
                      EXISTS (SELECT FROM row_batches WHERE ledger_id = ledger.id AND covers_until IS NOT NULL)
                  )
            ),
            false
        )
        FROM destinations
        WHERE id = destination
    );
END $$;
COMMENT ON FUNCTION is_balanced_daily IS
    'True if hosts balance a destination every day. Its rule `balance` decides. Without that, they do if a query has a '
    'lower bound that can hide a row, or names a creation time that can show a reused key.';

CREATE FUNCTION rewind_watermark(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE ledger_id = batch.ledger_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
COMMENT ON FUNCTION rewind_watermark IS
    'Moves the watermark back to before a batch, so that the query returns its rows again. It is for a batch whose '
    'rows did not arrive or are to be sent again, but are not tracked as owed rows, as under send = "all".';

CREATE FUNCTION extend_lookback_for(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_batches AS origin
    -- Where the lower bound is a period, 1970 does not mean that the batch has read that far back.
    SET since = least(CASE WHEN is_of_periods THEN nullif(origin.since, 'epoch') ELSE origin.since END, balance.horizon)
    FROM (
        SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon,
               bool_or((SELECT lower_bound = 'period' FROM row_batches WHERE id = seen_by)) AS is_of_periods
        FROM (
            SELECT DISTINCT batch_id, seen_by FROM owed_rows WHERE key = ANY (keys) AND why IN ('late', 'unsure')
        ) AS late_row
        GROUP BY batch_id
    ) AS balance
    WHERE origin.id = balance.batch_id AND balance.horizon IS NOT NULL;
END $$;
COMMENT ON FUNCTION extend_lookback_for IS
    'Moves the `since` of the batches that found these late rows back to where the balance began to read (`horizon`). '
    'Once the rows are due, an ordinary query then reads far enough back to return them.';

CREATE FUNCTION keep_rows(of_ledger integer) RETURNS interval LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM destinations
        WHERE id = (SELECT destination_id FROM ledgers WHERE id = of_ledger)
    );
END $$;
COMMENT ON FUNCTION keep_rows IS
    'Returns how long a ledger keeps its entries before a purge may delete them, or null if it keeps them forever.';

CREATE FUNCTION earliest_safe_watermark(ledger ledgers) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (ledger).purged_until + (statement_timestamp() - (ledger).purged_until) / 2;
COMMENT ON FUNCTION earliest_safe_watermark IS
    'Returns the earliest :delivered_until with which a row that the ledger lacks can be taken as unsent. With an '
    'earlier one, the query may return rows that were sent and then purged from the ledger. The result lies halfway '
    'between the purged time and now, because the query subtracts its own lookback. Null if nothing was purged.';

CREATE FUNCTION may_read_purged_rows(ledger ledgers, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ledger.purged_until IS NOT NULL
        AND ledger.send <> 'all'
        AND scope <> ALL (ledger.scopes_past_purge)
        AND watermark(ledger.id, scope) = 'epoch';
END $$;
COMMENT ON FUNCTION may_read_purged_rows IS
    'True if the watermark of a new scope would start at 1970 although the ledger was purged, and no person has '
    'allowed that. The query could then return purged rows, which would be sent a second time.';

CREATE FUNCTION last_lower_bound(of_ledger integer, scope bytea) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT coalesce(
            lower_bound,
            -- Before 0.7.0, a watermark shows only in that the batch has advanced it, or was kept from doing so.
            CASE WHEN covers_until IS NOT NULL OR (rows_deferred > 0 AND since > 'epoch') THEN 'watermark' END,
            'none'
        )
        FROM row_batches
        WHERE ledger_id = of_ledger
          AND (is_whole OR (kind = 'skip' AND lower_bound IS NOT NULL))
          AND (scope IS NULL OR scope_digest = scope)
        ORDER BY id DESC LIMIT 1
    );
END $$;
COMMENT ON FUNCTION last_lower_bound IS
    'Returns row_batches.lower_bound of the last complete build of a scope or, if `scope` is null, of the ledger. Null '
    'if there was no such build.';

CREATE FUNCTION stop_if_bound_is_lost(ledger ledgers, scope bytea, query_run jsonb) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    IF ledger.purged_until IS NULL OR ledger.send = 'all' OR query_run ->> 'lower_bound' IS DISTINCT FROM 'none' THEN
        RETURN false;
    END IF;
    UPDATE ledgers
    SET question = 'purged', question_about = 'unbounded ' || encode(scope, 'hex')
    WHERE id = ledger.id AND coalesce(last_lower_bound(id, scope), last_lower_bound(id, NULL)) <> 'none';
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION stop_if_bound_is_lost IS
    'Raises the question `purged`, and returns true, if a query no longer has its watermark or :period_start although '
    'the ledger was purged. A purge keeps only the keys that builds still read, so the query could return rows that '
    'were sent and purged. begin_rows describes query_run.';
