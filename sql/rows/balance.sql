-- A balance compares a ledger with what the source has now, to find rows that were missed. It records them as owed, and
-- puts none into a file. host/rows/src/balance.rs calls begin_balance, balance_rows for each chunk of the query's
-- result, and finish_balance. Rows are passed as digests of their keys (`keys`) and of their values (`digests`).
--
-- A balance reads further back than a build, to its horizon. A purge deletes old entries from the ledger, so rows from
-- before it would look unsent. A row that a balance finds is due if the next run will find it too. Otherwise it is late
-- or unsure, and waits for a person's decision.
--
-- A withdrawn row that comes back is due at once, unless it may belong to such a row, as in a set or a piece
-- (`are_related`). It is then recorded as late too, and the host calls send_rows_that_came_back once it has seen the
-- others.

CREATE FUNCTION begin_balance(
    of_ledger integer, query_run jsonb, check_back interval, periods_start timestamptz, periods_end timestamptz
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ledger ledgers;
    this_batch row_batches;
    scope bytea;
BEGIN
    SELECT * INTO ledger FROM ledgers WHERE id = of_ledger FOR NO KEY UPDATE;
    scope := sha256(ledger.secret || convert_to(query_run ->> 'scope', 'UTF8'));
    IF installation_in_recovery_mode() OR why_rows_wait(ledger.destination_id) IS NOT NULL
       OR ((query_run -> 'covers')::boolean AND may_read_purged_rows(ledger, scope)) THEN
        RETURN NULL;
    ELSIF stop_if_bound_is_lost(ledger, scope, query_run) THEN
        RETURN NULL;
    END IF;
    -- The horizon lies as far back as the caller asks, or as owed rows require. It stops short of purged rows, and is
    -- never later than the usual watermark.
    INSERT INTO row_batches (ledger_id, kind, send, is_open, scope_digest, lower_bound, period_end, since, horizon)
    SELECT of_ledger, 'balance', ledger.send, false, scope, query_run ->> 'lower_bound',
           coalesce(periods_end, (query_run ->> 'period_end')::timestamptz), coalesce(periods_end, usual),
           coalesce(periods_start, least(usual, greatest(wanted, earliest_safe_watermark(ledger), 'epoch')))
    FROM watermark(of_ledger, scope) AS usual,
         least(clock_timestamp() - check_back, delivered_until(of_ledger, scope)) AS wanted
    RETURNING * INTO this_batch;
    RETURN jsonb_build_object('batch', this_batch.id, 'delivered_until', this_batch.since,
                              'horizon', this_batch.horizon,
                              'stops_at_purge',
                              coalesce(earliest_safe_watermark(ledger) > clock_timestamp() - check_back, false));
END $$;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one ledger. query_run says how the query will be run, as for begin_rows. check_back is how '
    'far back to check. For a query with :period_start, periods_start is the horizon, and periods_end takes the place '
    'of the watermark. Returns the `batch`, the usual watermark (as `delivered_until`), the `horizon`, and whether a '
    'purge has limited the horizon (`stops_at_purge`). Returns null in recovery mode, while a ledger needs a person''s '
    'decision, or if the query could read purged rows.';
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE FUNCTION delivered_periods(of_ledger integer, of_scope text, check_back interval) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    ledger ledgers := (SELECT one FROM ledgers AS one WHERE id = of_ledger);
    scope bytea := sha256(ledger.secret || convert_to(of_scope, 'UTF8'));
    back_to timestamptz := least(statement_timestamp() - check_back, start_of_owed_periods(of_ledger, scope));
BEGIN
    RETURN jsonb_build_object(
        'now', statement_timestamp(), 'back_to', back_to, 'complete_since', earliest_safe_watermark(ledger),
        'periods', ARRAY(
            SELECT jsonb_build_object('period', period, 'began_at', began_at)
            FROM row_batches AS batch
            WHERE ledger_id = of_ledger
              AND scope_digest = scope
              AND period IS NOT NULL
              AND coalesce(period_end, began_at) >= back_to
              -- Most jobs have simply completed, which is much quicker to test.
              AND CASE
                  WHEN (SELECT status = 'Completed' FROM export_jobs WHERE id = batch.job_id) THEN true
                  WHEN batch_has_arrived(batch) THEN true
                  -- Later files take the rows of one that was too small or has failed, unless a person gives it up.
                  WHEN is_whole THEN EXISTS (SELECT FROM small_exports WHERE job_id = batch.job_id AND skip) OR (
                      SELECT bool_and(closed_at IS NOT NULL AND given_up_by IS NULL)
                      FROM export_jobs AS job
                      JOIN problems USING (tenant_id, delivery_key)
                      WHERE job.id = batch.job_id AND job.status = 'Failed'
                  )
              END
        )
    );
END $$;
COMMENT ON FUNCTION delivered_periods IS
    'Returns the `periods` of one scope whose rows have arrived, or that had none. A balance checks those that '
    'have ended between `back_to` and `now`, unless they began before `complete_since`, which a purge sets.';
GRANT EXECUTE ON FUNCTION delivered_periods TO waybill_worker;

CREATE FUNCTION mark_unbalanced(of_ledger integer, query_digest text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE ledgers SET unbalanced_query = query_digest WHERE id = of_ledger
$$;
COMMENT ON FUNCTION mark_unbalanced IS
    'Records that a wider period changes the rows of this version of a ledger''s query, so that it is not balanced.';
GRANT EXECUTE ON FUNCTION mark_unbalanced TO waybill_worker;

CREATE FUNCTION begin_search(of_batch bigint) RETURNS TABLE (batch bigint, back_to timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    INSERT INTO row_batches (ledger_id, kind, send, is_open, scope_digest, period_end, since, horizon, began_at)
    SELECT ledger_id, kind, send, is_open, scope_digest, period_end, since, sought.earliest, began_at
    FROM row_batches AS this_batch,
         LATERAL (
             SELECT least(
                 min(horizon), withdrawn_since(this_batch.ledger_id, this_batch.scope_digest),
                 delivered_until(this_batch.ledger_id, this_batch.scope_digest)
             ) AS earliest
             FROM row_batches AS origin
             WHERE ledger_id = this_batch.ledger_id
               AND scope_digest = this_batch.scope_digest
               AND has_owed_rows
               AND (SELECT true FROM owed_rows WHERE batch_id = origin.id AND needs_person AND why = 'late' LIMIT 1)
         ) AS sought
    WHERE id = of_batch AND sought.earliest < horizon
    RETURNING id, horizon
$$;
COMMENT ON FUNCTION begin_search IS
    'Continues a balance beyond its horizon if owed or withdrawn rows lie further back, and returns a new batch and '
    'the watermark for that search. The search ignores all other rows, so it can safely go back past a purge.';
GRANT EXECUTE ON FUNCTION begin_search TO waybill_worker;

CREATE FUNCTION sought_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT key FROM owed_rows WHERE key = ANY (keys) UNION ALL SELECT key FROM withdrawn_rows WHERE key = ANY (keys)
    )
$$;
COMMENT ON FUNCTION sought_rows IS
    'Returns those of these keys whose rows are owed or withdrawn, which are the rows that a search considers.';
GRANT EXECUTE ON FUNCTION sought_rows TO waybill_worker;

CREATE FUNCTION balance_rows(
    of_batch bigint, in_lookback boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
    creations text[], are_related boolean, OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb,
    OUT reused_places integer[], OUT come_back uuid[]
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    -- The reason with which newly found rows are recorded as owed.
    reason text := CASE
        WHEN in_lookback THEN 'due'
        WHEN this_batch.horizon < (SELECT checked_since FROM ledgers WHERE id = this_batch.ledger_id) THEN 'unsure'
        ELSE 'late'
    END;
    -- Only the rows that this leaves over need the comparison below.
    rest record := count_unchanged_rows(keys, digests, amounts, currencies, creations);
    owed uuid[];
    owed_digests bigint[];
    owed_amounts numeric[];
    owed_currencies text[];
    changed_keys uuid[];
    change_hashes bigint[];
    unpriced uuid[];
BEGIN
    -- `classified` has each row's status in the ledger (`standing`), and `priced` adds its present amount and the one
    -- that was sent. `edited` keeps the rows whose amount has changed or whose key was reused. `created_by` is the time
    -- by which the recorded row had been created, so a source row that was created later has reused the key.
    WITH classified AS MATERIALIZED (
        SELECT nth, place, standing, digest <> digests[place] AS differs,
               CASE WHEN digest <> digests[place] AND this_batch.send = 'once' THEN created_by END AS created_by,
               -- The amount that was sent is looked up only if the row's values have changed. Otherwise it equals the
               -- amount in the source.
               job IS NOT NULL
                   AND standing <> 'owed'
                   AND digest IS DISTINCT FROM digests[place]
                   AND cardinality(amounts) > 0 AS needs_ledger,
               -- A row is new if no file has it or, under send = "changes", if its values have changed. A file that was
               -- built since the balance began does not show a change, because it may have a newer version than the
               -- balance sees.
               standing IS NULL
                   OR coalesce(
                       this_batch.send = 'changes'
                           AND digest <> digests[place]
                           AND built_at < this_batch.began_at
                           AND (
                               standing = 'delivered'
                               -- A payment that the bank has returned does not become due again by a change.
                               OR NOT was_returned(
                                   keys[place],
                                   (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current)
                               )
                           ),
                       false
                   ) AS is_new
        FROM status_of_rows(ARRAY(SELECT keys[one] FROM unnest(rest.places) AS one)) AS status (nth),
             LATERAL (SELECT rest.places[nth] AS place) AS in_chunk
    ),
    priced AS MATERIALIZED (
        SELECT place, standing, differs, needs_ledger, is_new, amount, currency,
               CASE
                   WHEN standing IN ('delivered', 'written_off') AND created > created_by COLLATE "C" THEN created
               END AS reused_at,
               CASE
                   WHEN needs_ledger THEN (
                       SELECT (
                           SELECT sent
                           FROM row_amounts AS sent
                           WHERE batch_id = entry.batch_id AND position = entry.position
                       )
                       FROM row_entries AS entry
                       WHERE key = keys[place]
                         AND is_current
                         -- The amounts of a skip were never sent.
                         AND (SELECT kind <> 'skip' FROM row_batches WHERE id = entry.batch_id)
                   )
               END AS sent
        -- Turning the statuses into arrays pairs them with the other arrays by position, without a join.
        FROM (
            SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings,
                   array_agg(differs) AS differences, array_agg(needs_ledger) AS needs, array_agg(is_new) AS new_flags,
                   array_agg(created_by) AS creation_limits
            FROM (SELECT * FROM classified ORDER BY nth) AS sorted
        ) AS listed,
             unnest(
                 standings, differences, needs, new_flags, creation_limits, rest.amounts, rest.currencies,
                 rest.creations, rest.places
             ) AS one (standing, differs, needs_ledger, is_new, created_by, amount, currency, created, place)
    ),
    edited AS MATERIALIZED (
        SELECT *
        FROM priced,
             LATERAL (
                 SELECT (sent).amount IS NOT NULL
                     -- A currency is empty while the query names none, and naming one changes no amount.
                     AND ((sent).amount IS DISTINCT FROM amount OR nullif((sent).currency, '') <> nullif(currency, ''))
                     AS has_other_amount
             ) AS compared
        WHERE standing <> 'on_its_way' AND (has_other_amount OR reused_at IS NOT NULL)
    )
    -- `unsent` has the rows to record as owed. `suspect` has the changed rows that need attention, each with a hash of
    -- its change. `unpriced` gets the rows whose sent amount is not stored.
    SELECT unsent.*, suspect.*, ARRAY(SELECT place FROM edited WHERE reused_at IS NOT NULL),
           ARRAY(SELECT keys[place] FROM priced WHERE needs_ledger AND (sent).amount IS NULL),
           ARRAY(
               SELECT place
               FROM classified
               WHERE is_new
                  OR CASE
                      WHEN standing <> 'delivered'
                          THEN EXISTS (SELECT FROM findings_about(keys[place]) WHERE result = 'refused')
                  END
           ),
           (
               SELECT rest.tallies || coalesce(jsonb_agg(tally), '[]')
               FROM (
                   SELECT standing,
                          CASE
                              WHEN needs_ledger AND standing <> 'owed' THEN (sent).currency
                              ELSE currency
                          END AS currency,
                          count(*) AS rows,
                          sum(
                              CASE WHEN needs_ledger AND standing <> 'owed' THEN (sent).amount ELSE amount END
                          )::text AS sum,
                          count(*) FILTER (
                              WHERE differs AND this_batch.send = 'once' AND standing IN ('delivered', 'written_off')
                          ) AS with_other_values
                   FROM priced
                   GROUP BY 1, 2
               ) AS tally
           ),
           (
               SELECT coalesce(jsonb_object_agg(place, ARRAY[(sent).amount::text, (sent).currency]), '{}')
               FROM edited
               WHERE has_other_amount AND reused_at IS NULL
           )
    INTO owed, owed_digests, owed_amounts, owed_currencies, changed_keys, change_hashes,
        reused_places, unpriced, found_places,
        tallies, changed_amounts
    FROM (
        SELECT array_agg(keys[place]), array_agg(digests[place]), array_agg(amount), array_agg(currency)
        FROM priced
        WHERE is_new
    ) AS unsent, (
        SELECT array_agg(keys[place]),
               array_agg(hashtextextended(
                   concat(reused_at, CASE WHEN has_other_amount THEN concat(trim_scale(amount), currency) END), 0
               ))
        FROM edited
        WHERE reused_at IS NOT NULL OR (this_batch.send = 'once' AND standing = 'delivered')
    ) AS suspect;
    PERFORM note_changed_rows(this_batch.ledger_id, keys, unpriced, changed_keys, change_hashes);
    IF owed IS NULL THEN
        RETURN;
    END IF;
    -- The ledger is locked only now, so that builds do not wait for the comparison above.
    PERFORM FROM ledgers WHERE id = this_batch.ledger_id FOR NO KEY UPDATE;
    -- Note that these owed rows are still in the source. A due row that was missing becomes late if it has come back
    -- beyond the lookback.
    UPDATE owed_rows
    SET seen_by = of_batch, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN in_lookback THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    -- `balanced_by` stays null once a build could have taken the row, because only rows that no build has found are
    -- withdrawn automatically.
    INSERT INTO owed_rows AS owed_row (key, batch_id, owed_by, digest, why, seen_by, balanced_by, amount, currency)
    SELECT DISTINCT ON (key) key, of_batch, (SELECT id_range_of(this_batch)), digest, reason, of_batch, of_batch,
           amount,
           CASE WHEN amount IS NOT NULL THEN currency END
    FROM unnest(owed, owed_digests, owed_amounts, owed_currencies) AS one (key, digest, amount, currency)
    ON CONFLICT (key) DO UPDATE
    SET balanced_by = CASE WHEN owed_row.balanced_by IS NOT NULL THEN greatest(owed_row.balanced_by, of_batch) END,
        amount = excluded.amount, currency = excluded.currency
    WHERE owed_row.balanced_by < of_batch OR owed_row.amount IS NULL AND excluded.amount IS NOT NULL;
    UPDATE row_batches
    SET has_owed_rows = true
    WHERE id = of_batch AND NOT has_owed_rows AND (SELECT true FROM owed_rows WHERE batch_id = of_batch LIMIT 1);
    -- A withdrawn row that has come back is sent however old it is, unless it was marked as needing a decision.
    come_back := end_withdrawals(this_batch.ledger_id, owed);
    PERFORM make_due(come_back) WHERE come_back IS NOT NULL AND NOT are_related;
    -- A build may have taken some of these rows since the comparison. They are owed only until its file arrives.
    PERFORM link_owed_rows(this_batch.ledger_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS
    'Compares a chunk of source rows with the ledger, and records those that no file has as owed. in_lookback says '
    'that the next regular run would also return the chunk. `creations` are the rows'' creation times in the source. '
    '`tallies` has an object for each status (`standing`) and `currency`, with the number of `rows`, their `sum`, and '
    'how many have changed since they were sent or written off (`with_other_values`). The other results name rows by '
    'their place in the chunk, from 1: found_places are the rows that no file has and the refused ones, '
    'changed_amounts has the sent amount and currency of rows whose amount differs now, and reused_places are new rows '
    'that reuse the key of an old one. come_back has the keys of withdrawn rows that need no decision.';
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE FUNCTION send_rows_that_came_back(keys uuid[], since_batch bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    destination uuid := (
        SELECT destination_id
        FROM ledgers
        WHERE id = (SELECT ledger_id FROM row_batches WHERE id = (SELECT batch_id FROM owed_rows WHERE key = keys[1]))
    );
BEGIN
    PERFORM FROM ledgers WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF since_batch IS NOT NULL AND EXISTS (
        SELECT key
        FROM ledgers AS ledger, LATERAL (SELECT * FROM owed_rows_in(ledger.id) OFFSET 0) AS missed
        WHERE destination_id = destination AND why IN ('late', 'unsure') AND seen_by >= since_batch
        EXCEPT
        SELECT unnest(keys)
    ) THEN
        RETURN;
    END IF;
    PERFORM make_due(keys);
    PERFORM note_rows_made_due(id) FROM ledgers WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION send_rows_that_came_back IS
    'Makes these rows of one destination due, which were withdrawn and are recorded as late. If since_batch is given, '
    'and that batch or a later one has found any other missed row, they stay late and are decided together with it.';
GRANT EXECUTE ON FUNCTION send_rows_that_came_back TO waybill_worker;

CREATE FUNCTION report_old_rows(
    of_batch bigint, keys uuid[], digests bigint[], are_related boolean, reports_purged boolean,
    OUT unsent uuid[], OUT come_back uuid[]
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    report row_batches;
    reason text;
    reported uuid[];
    reported_digests bigint[];
    may_be_incomplete boolean;
BEGIN
    -- A repeat takes exactly the rows of the earlier file, however old they are.
    IF this_batch.repeats IS NOT NULL THEN
        unsent := '{}';
        RETURN;
    END IF;
    -- A wider period may include periods that were given up.
    SELECT CASE WHEN this_batch.since < checked_since THEN 'unsure' ELSE 'late' END,
           this_batch.period IS NOT NULL OR coalesce(this_batch.since < earliest_safe_watermark(ledger), false)
    INTO reason, may_be_incomplete
    FROM ledgers AS ledger
    WHERE id = this_batch.ledger_id
    FOR NO KEY UPDATE;
    IF may_be_incomplete AND reports_purged THEN
        reason := 'unsure';
        may_be_incomplete := false;
    END IF;
    -- must_wait is true for a late row, and for a withdrawn one that needs a decision. Such a row keeps waiting, even
    -- if its values have changed. It is false for other owed or withdrawn rows, which the build may take, and null for
    -- rows that are neither. If the ledger may be incomplete that far back, as after a purge, those last rows may have
    -- been sent, so they are left out of the file without being recorded as owed.
    --
    -- Related rows that became due during this build wait for the next, because it may have passed some of them over.
    SELECT coalesce(array_agg(key), '{}'), array_agg(key) FILTER (WHERE must_wait OR NOT may_be_incomplete),
           array_agg(digests[place]) FILTER (WHERE must_wait OR NOT may_be_incomplete),
           array_agg(key) FILTER (WHERE NOT withdrawn.needs_decision)
    INTO unsent, reported, reported_digests, come_back
    FROM classify_offered_rows(this_batch, keys, digests) AS one,
         LATERAL (SELECT (SELECT needs_decision FROM withdrawn_rows WHERE key = one.key) OFFSET 0) AS withdrawn,
         coalesce(
             (SELECT why = 'late' OR (are_related AND seen_by >= of_batch) FROM owed_rows WHERE key = one.key),
             withdrawn.needs_decision OR (are_related AND NOT withdrawn.needs_decision)
         ) AS must_wait
    WHERE verdict IN ('take', 'defer') AND must_wait IS NOT FALSE;
    IF reported IS NULL THEN
        RETURN;
    END IF;
    -- The rows get a balance's batch of their own, so that the build's delivery does not owe them.
    INSERT INTO row_batches (
        ledger_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_owed_rows
    )
    VALUES (
        this_batch.ledger_id, 'balance', this_batch.send, false, this_batch.scope_digest,
        this_batch.period_end, this_batch.since, this_batch.since,
        clock_timestamp(), true
    )
    RETURNING * INTO report;
    INSERT INTO owed_rows (key, batch_id, owed_by, digest, why, seen_by, balanced_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT id_range_of(report)), digest, reason, report.id, report.id
    FROM unnest(reported, reported_digests) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
END $$;
COMMENT ON FUNCTION report_old_rows IS
    'Checks rows that a build has read beyond its usual lookback, because it went back for owed rows. Returns the '
    '`unsent` ones that the build must not take, and records them as late or unsure, as a balance would. come_back has '
    'those of them that were withdrawn and need no decision. With reports_purged, it also records rows that may have '
    'been sent and purged.';
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE FUNCTION store_row_keys(of_batch bigint, key_values jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    UPDATE owed_rows SET words = ARRAY(SELECT jsonb_array_elements_text(key_values -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(key_values)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(key_values -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(key_values)::uuid)) AND result = 'refused'
      AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> key_values -> row_digest::text);
END $$;
COMMENT ON FUNCTION store_row_keys IS
    'Stores the values of row keys in plain text, so that people can list the rows. `key_values` maps the digest of '
    'each key to its values. They are stored for owed rows, and for refused rows that the partner names by a label.';
GRANT EXECUTE ON FUNCTION store_row_keys TO waybill_worker;

CREATE FUNCTION finish_balance(of_batch bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches;
BEGIN
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = of_batch AND kind = 'balance'
    RETURNING * INTO this_batch;
    PERFORM withdraw_unseen_rows(this_batch);
    RETURN (
        SELECT count(*)
        FROM withdrawn_rows
        WHERE batch_id = ANY (ARRAY(
            SELECT id
            FROM row_batches
            WHERE ledger_id = this_batch.ledger_id AND scope_digest = this_batch.scope_digest
              AND withdrawn_at IS NOT NULL
        ))
    );
END $$;
COMMENT ON FUNCTION finish_balance IS
    'Ends a balance that has read all its rows, and withdraws the owed rows that only balances had found and that it '
    'did not find again. Returns how many rows of its ledger and scope are withdrawn in total.';
GRANT EXECUTE ON FUNCTION finish_balance TO waybill_worker;
