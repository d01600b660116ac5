-- A balance compares the record with what the source has now. It finds owed rows, and takes none.

CREATE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_in_recovery_mode() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND may_read_purged_rows(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz,
           usual, least(usual, greatest(wanted, earliest_safe_watermark(known)))
    FROM watermark(of_record, scope) AS usual,
         least(clock_timestamp() - reach, delivered_until(of_record, scope)) AS wanted
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge',
                              coalesce(earliest_safe_watermark(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one query with one scope. Null while the record waits for a person.';
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE FUNCTION begin_search(named bigint) RETURNS TABLE (batch bigint, back_to timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon, began_at)
    SELECT record_id, kind, send, is_open, scope_digest, period_end, since, sought.earliest, began_at
    FROM row_batches AS own,
         LATERAL (
             SELECT least(
                 min(horizon), withdrawn_since(own.record_id, own.scope_digest),
                 delivered_until(own.record_id, own.scope_digest)
             ) AS earliest
             FROM row_batches AS origin
             WHERE record_id = own.record_id
               AND scope_digest = own.scope_digest
               AND has_debts
               AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person AND why = 'late' LIMIT 1)
         ) AS sought
    WHERE id = named AND sought.earliest < horizon
    RETURNING id, horizon
$$;
COMMENT ON FUNCTION begin_search IS
    'Continues a balance beyond its horizon, if owed or withdrawn rows lie further back. The search considers no other '
    'rows, so it can also go past a purge.';
GRANT EXECUTE ON FUNCTION begin_search TO waybill_worker;

CREATE FUNCTION sought_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT key FROM row_debts WHERE key = ANY (keys) UNION ALL SELECT key FROM withdrawn_rows WHERE key = ANY (keys)
    )
$$;
COMMENT ON FUNCTION sought_rows IS 'Those of these rows that are owed or withdrawn.';
GRANT EXECUTE ON FUNCTION sought_rows TO waybill_worker;

CREATE FUNCTION balance_rows(
    named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
    creations text[], OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb,
    OUT reused_places integer[]
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE
        WHEN is_ordinary THEN 'due'
        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure'
        ELSE 'late'
    END;
    owed uuid[];
    versions bigint[];
    owed_amounts numeric[];
    owed_currencies text[];
    changed uuid[];
    changes bigint[];
    unpriced uuid[];
    come_back uuid[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               CASE WHEN digest <> digests[place] AND own.send = 'once' THEN created_by END AS created_by,
               -- A row whose values are unchanged has the amount with which it was sent.
               job IS NOT NULL
                   AND standing <> 'owed'
                   AND digest IS DISTINCT FROM digests[place]
                   AND cardinality(amounts) > 0 AS needs_ledger,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL
                   OR coalesce(
                       own.send = 'changes'
                           AND digest <> digests[place]
                           AND built_at < own.began_at
                           AND (
                               standing = 'delivered'
                               OR NOT was_returned(
                                   keys[place],
                                   (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current)
                               )
                           ),
                       false
                   ) AS is_new
        FROM status_of_rows(keys)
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
                       WHERE key = keys[place] AND is_current
                   )
               END AS sent
        FROM (
            SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings,
                   array_agg(differs) AS differences, array_agg(needs_ledger) AS needs, array_agg(is_new) AS news,
                   array_agg(created_by) AS limits
            FROM (SELECT * FROM judged ORDER BY place) AS sorted
        ) AS listed,
             unnest(standings, differences, needs, news, limits, amounts, currencies, creations)
                 WITH ORDINALITY AS one (
                     standing, differs, needs_ledger, is_new, created_by, amount, currency, created, place
                 )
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
    SELECT unsent.*, suspect.*, ARRAY(SELECT place FROM edited WHERE reused_at IS NOT NULL),
           ARRAY(SELECT keys[place] FROM priced WHERE needs_ledger AND (sent).amount IS NULL),
           ARRAY(
               SELECT place
               FROM judged
               WHERE is_new
                  OR CASE
                      WHEN standing <> 'delivered'
                          THEN EXISTS (SELECT FROM findings_about(keys[place]) WHERE result = 'refused')
                  END
           ),
           (
               SELECT jsonb_agg(tally)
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
                              WHERE differs AND own.send = 'once' AND standing IN ('delivered', 'written_off')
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
    INTO owed, versions, owed_amounts, owed_currencies, changed, changes, reused_places, unpriced, found_places,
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
        WHERE reused_at IS NOT NULL OR (own.send = 'once' AND standing = 'delivered')
    ) AS suspect;
    PERFORM note_changed_rows(own.record_id, keys, unpriced, changed, changes);
    IF owed IS NULL THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    UPDATE row_debts
    SET seen_by = named, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, balanced_by, amount, currency)
    SELECT DISTINCT ON (key) key, named, (SELECT id_range_of(own)), digest, reason, named, named, amount,
           CASE WHEN amount IS NOT NULL THEN currency END
    FROM unnest(owed, versions, owed_amounts, owed_currencies) AS one (key, digest, amount, currency)
    ON CONFLICT (key) DO UPDATE
    SET balanced_by = CASE WHEN debt.balanced_by IS NOT NULL THEN greatest(debt.balanced_by, named) END,
        amount = excluded.amount, currency = excluded.currency
    WHERE debt.balanced_by < named OR debt.amount IS NULL AND excluded.amount IS NOT NULL;
    UPDATE row_batches
    SET has_debts = true
    WHERE id = named AND NOT has_debts AND (SELECT true FROM row_debts WHERE batch_id = named LIMIT 1);
    come_back := end_withdrawals(own.record_id, owed);
    PERFORM make_due(come_back) WHERE come_back IS NOT NULL;
    PERFORM link_owed_rows(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS
    'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run '
    'would return them. found_places are the owed and the refused rows, and reused_places the new '
    'rows under old keys.';
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE FUNCTION report_old_rows(named bigint, keys uuid[], digests bigint[]) RETURNS uuid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    report row_batches;
    reason text;
    unsent uuid[];
    reported uuid[];
    versions bigint[];
    is_past_purge boolean;
BEGIN
    SELECT CASE WHEN own.since < checked_since THEN 'unsure' ELSE 'late' END,
           coalesce(own.since < earliest_safe_watermark(known), false)
    INTO reason, is_past_purge
    FROM row_records AS known
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    -- Past a purge, a row that the ledger lacks has most likely been sent, so it is left out without a report.
    SELECT array_agg(key), array_agg(key) FILTER (WHERE must_wait OR NOT is_past_purge),
           array_agg(digests[place]) FILTER (WHERE must_wait OR NOT is_past_purge)
    INTO unsent, reported, versions
    FROM classify_offered_rows(own, keys, digests) AS one,
         coalesce(
             (SELECT why = 'late' FROM row_debts WHERE key = one.key),
             (SELECT needs_decision FROM withdrawn_rows WHERE key = one.key)
         ) AS must_wait
    WHERE verdict IN ('take', 'defer') AND must_wait IS NOT FALSE;
    IF reported IS NULL THEN
        RETURN coalesce(unsent, '{}');
    END IF;
    INSERT INTO row_batches (
        record_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_debts
    )
    VALUES (
        own.record_id, 'balance', own.send, false, own.scope_digest, own.period_end, own.since, own.since,
        clock_timestamp(), true
    )
    RETURNING * INTO report;
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, balanced_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT id_range_of(report)), digest, reason, report.id, report.id
    FROM unnest(reported, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
    RETURN unsent;
END $$;
COMMENT ON FUNCTION report_old_rows IS
    'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and '
    'records them as a balance would.';
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE FUNCTION store_row_keys(named bigint, names jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(names -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND result = 'refused' AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> names -> row_digest::text);
END $$;
COMMENT ON FUNCTION store_row_keys IS
    'Stores the keys that a balance has found: of owed rows, and of refused rows that the partner names by a label.';
GRANT EXECUTE ON FUNCTION store_row_keys TO waybill_worker;

CREATE FUNCTION finish_balance(named bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = named AND kind = 'balance' RETURNING * INTO own;
    PERFORM withdraw_unseen_rows(own);
    RETURN (
        SELECT count(*)
        FROM withdrawn_rows
        WHERE batch_id = ANY (ARRAY(
            SELECT id
            FROM row_batches
            WHERE record_id = own.record_id AND scope_digest = own.scope_digest AND withdrawn_at IS NOT NULL
        ))
    );
END $$;
COMMENT ON FUNCTION finish_balance IS 'Ends a balance that has read all its rows, and returns how many are withdrawn.';
GRANT EXECUTE ON FUNCTION finish_balance TO waybill_worker;

CREATE FUNCTION claim_balance(served uuid[], query_digests text[]) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    claimed uuid;
BEGIN
    -- The first balance follows the first file by a day, and a host that dies in one delays the next by an hour.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM row_records AS known,
         LATERAL (SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1) AS first
    WHERE destination_id = ANY (served)
    GROUP BY destination_id
    ON CONFLICT DO NOTHING;
    UPDATE row_balances
    SET due_at = clock_timestamp() + interval '1 hour',
        query_digest = query_digests[array_position(served, destination_id)]
    WHERE destination_id = (
        SELECT last.destination_id
        FROM unnest(served, query_digests) AS own (id, digest)
        JOIN row_balances AS last ON last.destination_id = own.id
        JOIN destinations USING (id)
        JOIN destination_versions AS version
            ON version.destination_id = own.id AND in_force_since IS NOT NULL AND version.query_digest = own.digest
        WHERE enabled
          AND (due_at <= clock_timestamp() OR last.query_digest <> own.digest)
          AND why_rows_wait(own.id) IS NULL
          AND NOT installation_in_recovery_mode()
        ORDER BY due_at LIMIT 1
        FOR UPDATE OF last SKIP LOCKED
    )
    RETURNING destination_id
    INTO claimed;
    RETURN claimed;
END $$;
COMMENT ON FUNCTION claim_balance IS
    'Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.';
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE FUNCTION record_balance(
    destination uuid, queries text, said text, failed boolean, batches bigint[], not_run text, counted jsonb
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Whatever the record had forgotten within this reach is an unsure debt now.
    UPDATE row_records AS known
    SET checked_since = reached.horizon
    FROM (
        SELECT record_id, max(horizon) AS horizon
        FROM row_batches
        WHERE id = ANY (batches) AND built_at IS NOT NULL
        GROUP BY record_id
    ) AS reached
    WHERE known.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last (
        destination_id, due_at, query_digest, ended_at, sentence, has_failed, why_incomplete, figures
    )
    VALUES (
        destination, clock_timestamp() + interval '1 day', queries, clock_timestamp(), said, failed, not_run, counted
    )
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at,
        sentence = said, has_failed = failed, why_incomplete = not_run, figures = counted;
END $$;
COMMENT ON FUNCTION record_balance IS 'Keeps the result of a destination''s balance.';
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;
