-- Keeps track of withdrawn rows.
--
-- A row that drops out of its query before it is sent was canceled, erased or put on hold in the source database. It is
-- not owed, and it is not written off either: if the query returns it again, it is sent without a person's decision,
-- however old it is by then. The exception is a row marked `needs_decision`, which was already late or may have been
-- sent since. If that comes back beyond the lookback, a person decides.
--
-- Withdrawing a row moves it from `owed_rows` to `withdrawn_rows`. A caller that changes these rows must hold the lock
-- on their ledger.

CREATE FUNCTION withdraw_rows(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- This comes first because it reads `owed_rows`. It lets withdrawn_since reach back to the late rows too.
    PERFORM extend_lookback_for(keys);
    WITH ended AS (DELETE FROM owed_rows WHERE key = ANY (keys) RETURNING *),
    remembered AS (
        INSERT INTO withdrawn_rows (key, batch_id, owed_by, needs_decision)
        -- A row that only balances have found was never owed by a delivery, so it keeps no `owed_by`.
        SELECT key, batch_id, CASE WHEN balanced_by IS NULL THEN owed_by END, why = 'late' FROM ended
        ON CONFLICT (key) DO UPDATE
        SET batch_id = excluded.batch_id, owed_by = excluded.owed_by, needs_decision = excluded.needs_decision
    )
    UPDATE row_batches SET withdrawn_at = clock_timestamp() WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM ended));
END $$;
COMMENT ON FUNCTION withdraw_rows IS 'Turns these owed rows into withdrawn rows.';

CREATE FUNCTION withdraw_unseen_rows(batch row_batches) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- The limit keeps this statement short. The next build or balance withdraws further rows.
    PERFORM withdraw_rows(array_agg(key))
    FROM (
        SELECT key
        FROM owed_rows
        WHERE batch_id = ANY (ARRAY(
            SELECT id
            FROM row_batches AS origin
            WHERE ledger_id = batch.ledger_id AND has_owed_rows AND kind = 'balance' AND finds_rows_of(batch, origin)
              -- The build of a period may have been unable to read back to missed rows that a person has made due.
              AND (batch.period IS NULL OR origin.since > origin.horizon)
        ))
          -- Only earlier balances have found the row, and no batch has taken it. A late row counts as gone only if this
          -- batch has read at least as far back as the balance that found it.
          AND balanced_by < batch.id
          AND seen_by < batch.id
          AND carried_by IS NULL
          AND (why = 'due' OR (why = 'late' AND batch.horizon <= (SELECT horizon FROM row_batches WHERE id = batch_id)))
        LIMIT 250000
    ) AS unseen
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION withdraw_unseen_rows IS
    'Withdraws the owed rows that only balances have found, and that `batch` should have found again but did not. '
    '`batch` must be a build or a balance that has read its query''s whole result.';

CREATE FUNCTION end_withdrawals(of_ledger integer, keys uuid[]) RETURNS uuid[]
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    found_keys uuid[];
    origins bigint[];
BEGIN
    IF NOT EXISTS (SELECT FROM row_batches WHERE ledger_id = of_ledger AND withdrawn_at IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    WITH ended AS (DELETE FROM withdrawn_rows WHERE key = ANY (keys) RETURNING *)
    SELECT array_agg(key) FILTER (WHERE NOT needs_decision), array_agg(DISTINCT batch_id)
    INTO found_keys, origins
    FROM ended;
    UPDATE row_batches AS origin
    SET withdrawn_at = NULL
    WHERE id = ANY (origins) AND (SELECT true FROM withdrawn_rows WHERE batch_id = origin.id LIMIT 1) IS NULL;
    RETURN found_keys;
END $$;
COMMENT ON FUNCTION end_withdrawals IS
    'Ends the withdrawal of these rows, because a query has returned them again. Returns the keys of those that were '
    'withdrawn and need no decision, or null if there are none. The caller must take all of them into a batch, or '
    'record them as owed.';

-- Most withdrawn rows never come back. Without the limit of one year, each search for them would eventually read the
-- source's whole history.
CREATE FUNCTION withdrawn_since(of_ledger integer, scope bytea) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT min(since)
        FROM row_batches
        WHERE ledger_id = of_ledger
          AND scope_digest = scope
          AND withdrawn_at > statement_timestamp() - interval '1 year'
    );
END $$;
COMMENT ON FUNCTION withdrawn_since IS
    'Returns the :delivered_until with which the query would find the rows that were withdrawn in the last year, or '
    'null if there are none.';
