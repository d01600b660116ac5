-- A balance compares the record with what the source has now. It finds owed rows, and takes none.

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION standing_of_rows(keys uuid[])
RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.*
        FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (
            SELECT own.batch_id, own.position, own.digest
            FROM row_entries AS own
            WHERE own.key = one.key AND is_current
            LIMIT 1
        ) AS entry ON true
    ),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               coalesce(carrier.positions, '{[0,)}') AS positions, answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted'
                   AND NOT answers.accepts_the_rest
                   AND (
                       answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0
                   ) AS has_unnamed_refusals,
               CASE
                   WHEN answers.result IN ('partly_accepted', 'refused')
                       THEN refusals_are_written_off((carrier.job).id)
               END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN is_unconfirmed_member(carrier.job) THEN 'in_doubt'
                   WHEN EXISTS (
                       SELECT FROM events
                       WHERE job_id = (carrier.job).id
                         AND type = 'job.contradicted'
                         AND detail ->> 'status' = 'Completed'
                         AND NOT was_misread(job_id, detail)
                   ) THEN 'in_doubt'
                   ELSE 'delivered'
               END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (
            SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))
    ),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*,
               positions - coalesce(
                   range_agg(positions) OVER (
                       PARTITION BY id
                       ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing),
                                created_at ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
                   ),
                   '{}'
               ) AS own_positions
        FROM file
    )
    SELECT found.place,
           CASE
               WHEN has_refusals
                   AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                   AND (verdict_of_row(part.job, found.key)).result = 'refused'
               THEN CASE
                   WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                   WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off'
                   ELSE 'refused'
               END
               WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
               WHEN part.standing = 'delivered'
                   AND has_unnamed_refusals
                   AND NOT EXISTS (
                       SELECT FROM findings_about(found.key) AS said
                       JOIN answer_parts AS tied ON tied.id = said.part_id
                       WHERE said.result = 'accepted' AND tied.job_id = part.job
                       OFFSET 0
                   ) THEN 'in_doubt'
               WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed')
           END,
           found.digest, part.built_at, part.job
    FROM found
    LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS
    'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the '
    'row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_is_held() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND reaches_behind_purge(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz,
           watermark(of_record, scope), least(next, greatest(clock_timestamp() - reach, clear_of_purge(known)))
    FROM delivered_until(of_record, scope) AS next
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one query with one scope. Null while the record waits for a person.';
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE FUNCTION balance_rows(
    named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
    OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE
        WHEN is_ordinary THEN 'due'
        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure'
        ELSE 'late'
    END;
    owed_places integer[];
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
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
                               OR NOT has_come_back(
                                   keys[place],
                                   (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current)
                               )
                           ),
                       false
                   ) AS is_new
        FROM standing_of_rows(keys)
    ),
    priced AS MATERIALIZED (
        SELECT one.*,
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
                   array_agg(differs) AS differences, array_agg(needs_ledger) AS needs
            FROM (SELECT * FROM judged ORDER BY place) AS sorted
        ) AS listed,
             unnest(standings, differences, needs, amounts, currencies) WITH ORDINALITY AS one (
                 standing, differs, needs_ledger, amount, currency, place
             )
    )
    SELECT ARRAY(SELECT place FROM judged WHERE is_new),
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
               FROM priced
               WHERE standing <> 'on_its_way'
                 AND (sent).amount IS NOT NULL
                 AND ((sent).amount, (sent).currency) IS DISTINCT FROM (amount, currency)
           )
    INTO owed_places, found_places, tallies, changed_amounts;
    IF owed_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(owed_places) AS place;
    UPDATE row_debts
    SET seen_by = named, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS
    'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run '
    'would return them. found_places are the owed and the refused rows.';
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE FUNCTION report_old_rows(named bigint, keys uuid[], digests bigint[]) RETURNS uuid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    report row_batches;
    reason text;
    unsent uuid[];
    versions bigint[];
BEGIN
    SELECT CASE WHEN own.since < checked_since THEN 'unsure' ELSE 'late' END
    INTO reason
    FROM row_records
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    SELECT array_agg(key), array_agg(digests[place])
    INTO unsent, versions
    FROM verdicts_on_offer(own, keys, digests) AS one
    WHERE verdict IN ('take', 'defer') AND coalesce((SELECT why = 'late' FROM row_debts WHERE key = one.key), true);
    IF unsent IS NULL THEN
        RETURN '{}';
    END IF;
    INSERT INTO row_batches (
        record_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_debts
    )
    VALUES (
        own.record_id, 'balance', own.send, false, own.scope_digest, own.period_end, own.since, own.since,
        clock_timestamp(), true
    )
    RETURNING * INTO report;
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT span_of(report)), digest, reason, report.id
    FROM unnest(unsent, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
    RETURN unsent;
END $$;
COMMENT ON FUNCTION report_old_rows IS
    'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and '
    'records them as a balance would.';
REVOKE ALL ON FUNCTION report_old_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE FUNCTION name_rows(named bigint, names jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(names -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND result = 'refused' AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> names -> row_digest::text);
END $$;
COMMENT ON FUNCTION name_rows IS
    'Stores the keys that a balance has found: of owed rows, and of refused rows that the partner names by a label.';
REVOKE ALL ON FUNCTION name_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION name_rows TO waybill_worker;

CREATE FUNCTION finish_balance(named bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = named AND kind = 'balance'
$$;
COMMENT ON FUNCTION finish_balance IS 'Ends a balance that has read all its rows.';
REVOKE ALL ON FUNCTION finish_balance FROM PUBLIC;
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
          AND NOT installation_is_held()
        ORDER BY due_at LIMIT 1
        FOR UPDATE OF last SKIP LOCKED
    )
    RETURNING destination_id
    INTO claimed;
    RETURN claimed;
END $$;
COMMENT ON FUNCTION claim_balance IS
    'Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.';
REVOKE ALL ON FUNCTION claim_balance FROM PUBLIC;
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
REVOKE ALL ON FUNCTION record_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

CREATE FUNCTION record_changed_rows(destination uuid, has_any boolean, amounts bigint, is_by_person boolean)
RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_balances
    SET changed_amounts = amounts,
        keys_doubted_at = CASE
            WHEN has_any AND (keys_doubted_at IS NULL OR amounts > changed_amounts) THEN clock_timestamp()
            WHEN has_any OR NOT is_by_person THEN keys_doubted_at
        END
    WHERE destination_id = destination
$$;
COMMENT ON FUNCTION record_changed_rows IS 'Keeps whether a balance has found delivered rows with other values.';
REVOKE ALL ON FUNCTION record_changed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_changed_rows TO waybill_worker;
