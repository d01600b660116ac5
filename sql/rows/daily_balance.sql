-- Decides when a host balances a destination, and stores the result.
--
-- A full balance reads as far back as the ledger is complete. It runs daily, or weekly if the rule `balance` sets a
-- shorter lookback or if it cannot finish. On the other days, the balance has that shorter lookback.

CREATE FUNCTION claim_balance(served uuid[], query_digests text[])
RETURNS TABLE (destination uuid, is_full boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A destination's first balance is due a day after its first batch. A claim moves the due time an hour ahead, so if
    -- the host dies during the balance, the next one begins an hour later.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM ledgers AS ledger,
         LATERAL (SELECT began_at FROM row_batches WHERE ledger_id = ledger.id ORDER BY id LIMIT 1) AS first
    WHERE destination_id = ANY (served)
    GROUP BY destination_id
    ON CONFLICT DO NOTHING;
    RETURN QUERY
    UPDATE row_balances
    SET due_at = clock_timestamp() + interval '1 hour',
        query_digest = query_digests[array_position(served, destination_id)]
    WHERE destination_id = (
        SELECT last.destination_id
        FROM unnest(served, query_digests) AS host (id, digest)
        JOIN row_balances AS last ON last.destination_id = host.id
        JOIN destinations USING (id)
        JOIN destination_versions AS version
            ON version.destination_id = host.id AND active_since IS NOT NULL AND version.query_digest = host.digest
        WHERE enabled
          AND CASE
              WHEN due_at <= clock_timestamp() OR last.query_digest <> host.digest THEN is_balanced_daily(host.id)
          END
          AND why_rows_wait(host.id) IS NULL
          AND NOT installation_in_recovery_mode()
        ORDER BY due_at LIMIT 1
        FOR UPDATE OF last SKIP LOCKED
    )
    RETURNING destination_id,
        coalesce(full_due_at <= clock_timestamp(), true) OR (
            why_not_full IS NULL
            AND (SELECT NOT rules -> 'rows' ? 'balance_seconds' FROM destinations WHERE id = destination_id)
        );
END $$;
COMMENT ON FUNCTION claim_balance IS
    'Claims and returns one of the served destinations whose daily balance is due, or whose queries have changed since '
    'its last balance. query_digests identify the host''s queries for each, which must be those of the active version. '
    'is_full says that it must be a full balance.';
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE FUNCTION record_balance(
    destination uuid, queries_digest text, summary text, failed boolean, batches bigint[], incomplete_reason text,
    new_figures jsonb
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The ledger may have lost rows in a restore or a change of its key. Back to this horizon, the balance has recorded
    -- all of those as unsure, so any further row that turns up in that range is merely late.
    UPDATE ledgers AS ledger
    SET checked_since = reached.horizon
    FROM (
        SELECT ledger_id, max(horizon) AS horizon
        FROM row_batches
        WHERE id = ANY (batches) AND built_at IS NOT NULL
        GROUP BY ledger_id
    ) AS reached
    WHERE ledger.id = reached.ledger_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last (
        destination_id, due_at, query_digest, ended_at, sentence, has_failed, why_incomplete, figures
    )
    VALUES (
        destination, clock_timestamp() + interval '1 day', queries_digest, clock_timestamp(), summary, failed,
        incomplete_reason, new_figures
    )
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at,
        sentence = summary, has_failed = failed, why_incomplete = incomplete_reason, figures = new_figures;
END $$;
COMMENT ON FUNCTION record_balance IS
    'Stores the result of a destination''s balance and, unless it failed, makes the next one due in a day. '
    'queries_digest identifies the queries, and `batches` are those of the balance. `summary` is the text for people, '
    'incomplete_reason says why not all queries ran to their end, and new_figures has the counts and sums of each '
    'query.';
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

CREATE FUNCTION record_full_balance(destination uuid, failure text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- One failure may be an accident, so it is reported only if the next day's balance fails too.
    UPDATE row_balances
    SET full_due_at = least(full_due_at, clock_timestamp())
    WHERE destination_id = destination
      AND failure IS NOT NULL
      AND why_not_full IS NULL
      AND coalesce(full_due_at > clock_timestamp() - interval '20 hours', true);
    UPDATE row_balances
    SET full_due_at = clock_timestamp() + interval '6 days 20 hours', why_not_full = failure
    WHERE destination_id = destination AND NOT FOUND;
END $$;
COMMENT ON FUNCTION record_full_balance IS
    'Records that a full balance has finished, or with `failure` why it could not although a shorter one did. The next '
    'one is due with the daily balance in a week, or after a first failure with that of the next day.';
GRANT EXECUTE ON FUNCTION record_full_balance TO waybill_worker;
