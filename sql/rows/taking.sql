-- A build takes a row only if no other file holds it. A unique index decides between builds that race.

CREATE FUNCTION begin_rows(
    destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running'
    );
    known row_records;
    batch row_batches;
    earlier row_batches[];
    scope bytea;
    begun jsonb := '{}';
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    IF own_rules IS DISTINCT FROM (SELECT rules #> '{rows,queries}' FROM destinations WHERE id = destination) THEN
        RETURN '"OtherRules"';
    ELSIF named IS NOT NULL AND own.id IS NULL THEN
        RETURN '"NotOwner"';
    ELSIF installation_in_recovery_mode() OR (named IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
        RETURN '"Waits"';
    ELSIF EXISTS (
        SELECT FROM export_jobs AS job, row_records AS kept
        WHERE job.tenant_id = own.tenant_id
          AND job.delivery_key = own.delivery_key
          AND job.status = 'OutcomeUnknown'
          AND kept.destination_id = destination
          AND kept.retired_at IS NULL
          AND kept.send <> 'all'
          AND NOT EXISTS (
              SELECT FROM rows_in_file_of(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id
          )
    ) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR known IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = known.id AND is_open;
        IF update_owed_rows(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL
           AND (asked #> ARRAY[known.query, 'covers'])::boolean
           AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND may_read_purged_rows(known, scope)
        THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = known.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches
        SET rows_seen = 0
        WHERE record_id = known.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR known IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        earlier := ARRAY(
            SELECT one
            FROM export_jobs AS job
            JOIN row_batches AS one ON one.job_id = job.id
            WHERE job.tenant_id = own.tenant_id
              AND job.delivery_key = own.delivery_key
              AND known.send <> 'all'
              AND one.record_id = known.id
              AND NOT isempty(one.held)
        );
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since,
            covers_until, counts_debts, period_end, max_rows, reads_since
        )
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(
                   min(one.since), delivered_until(known.id, scope),
                   (asked #>> ARRAY[known.query, 'since'])::timestamptz
               ),
               CASE
                   WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                       THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz)
               END,
               named IS NOT NULL AND known.send <> 'all', (asked #>> ARRAY[known.query, 'period_end'])::timestamptz,
               CASE
                   WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[known.query, 'max_rows'])::integer
               END,
               CASE WHEN named IS NOT NULL AND known.send <> 'all' THEN clock_timestamp() - keep_rows(known.id) / 4 END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(
            known.query, jsonb_build_object(
                'record', known.id,
                'batch', batch.id,
                'secret', encode(known.secret, 'hex'),
                'delivered_until', batch.since,
                'watermark', (
                    SELECT watermark(known.id, scope)
                    WHERE batch.counts_debts
                      AND batch.repeats IS NULL
                      AND (
                          EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND has_debts)
                          OR withdrawn_since(known.id, scope) IS NOT NULL
                      )
                ),
                'notes_rereads', batch.reads_since IS NOT NULL,
                'bad_rows', (SELECT count(*) FROM owed_rows_in(known.id) AS debt
                             WHERE needs_person AND debt.why = 'bad'),
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS
    'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a '
    'person''s skip. After Again, the caller repeats the call.';
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE FUNCTION classify_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(now))
        FROM public.row_batches AS batch, public.status_of_batch(batch) AS now
        WHERE record_id = of_record AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            WHEN (SELECT owed_row_is_blocked(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
            WHEN latest.batch_id IS NULL THEN 'new'
            WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
            WHEN rule <> 'once'
                AND latest.digest IS DISTINCT FROM one.digest
                AND NOT (
                    rule = 'changes'
                    AND latest.batch_id IN (SELECT id FROM row_batches WHERE record_id = of_record AND has_returns)
                    AND was_returned(one.key, latest.batch_id)
                ) THEN 'changed'
            ELSE 'sent'
        END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (
            SELECT batch_id, digest
            FROM public.active_entries_of_row(one.key) AS entry
            WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
            ORDER BY batch_id DESC LIMIT 1
        ) AS latest ON true
        ORDER BY place
    );
END $$;
COMMENT ON FUNCTION classify_rows IS
    'How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).';
GRANT EXECUTE ON FUNCTION classify_rows TO waybill_api, waybill_worker;

CREATE FUNCTION classify_offered_rows(own row_batches, keys uuid[], digests bigint[])
RETURNS TABLE (place integer, key uuid, holder bigint, verdict text)
LANGUAGE sql STABLE AS $$
    SELECT place, one.key, entry.batch_id,
           CASE
               WHEN own.repeats IS NOT NULL THEN CASE
                   WHEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest)
                       THEN 'take'
               END
               WHEN entry.batch_id = own.id THEN NULL
               WHEN own.kind = 'skip' THEN CASE
                   WHEN entry.batch_id IS NULL
                       OR (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                       OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id)
                   THEN 'take'
               END
               WHEN own.send = 'all' THEN 'take'
               WHEN entry.batch_id IS NOT NULL AND (own.send = 'once' OR entry.digest = one.digest) THEN NULL
               WHEN entry.batch_id IN (
                   SELECT id FROM public.row_batches WHERE record_id = own.record_id AND has_returns
               )
               AND public.was_returned(one.key, entry.batch_id)
               THEN NULL
               WHEN (SELECT public.owed_row_is_blocked(debt, one.digest) FROM public.row_debts AS debt
               WHERE debt.key = one.key)
                   THEN 'hold'
               -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly
               -- newer.
               WHEN entry.batch_id IS NULL
                   OR (SELECT NOT is_open AND built_at < own.began_at FROM public.row_batches WHERE id = entry.batch_id)
               THEN 'take'
               ELSE 'defer'
           END
    FROM public.rows_to_offer(
        keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END
    ) AS one
    LEFT JOIN LATERAL (
        SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1
    ) AS entry ON true
    OFFSET 0
$$;
COMMENT ON FUNCTION classify_offered_rows IS
    'Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.';

CREATE FUNCTION files_within(own row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM row_batches AS other
        WHERE record_id = own.record_id
          AND is_open
          AND kind = 'file'
          AND built_at < own.began_at
          AND rows_taken > 0
          AND covers_batch(own, other)
    );
END $$;
COMMENT ON FUNCTION files_within IS 'The unsettled batches whose rows the query of this one should return too.';

CREATE FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    waiting bigint[] := files_within(own);
    restored bigint := (SELECT restored_after FROM row_records WHERE id = own.record_id AND send = 'changes');
BEGIN
    IF waiting <> '{}' THEN
        UPDATE row_batches
        SET rows_seen = rows_seen + seen.count
        FROM (
            SELECT batch_id, count(*) FROM row_entries WHERE key = ANY (keys) AND is_current GROUP BY batch_id
        ) AS seen
        WHERE id = seen.batch_id AND id = ANY (waiting);
    END IF;
    -- The first builds after a restore get the rows that may have changed in the lost time.
    -- Nobody knows which version the partner has.
    IF restored IS NOT NULL
       AND NOT EXISTS (
           SELECT FROM row_batches
           WHERE record_id = own.record_id
             AND id > restored
             AND is_whole
             AND scope_digest = own.scope_digest
             AND NOT was_lost_since(least(period_end, source_time, began_at))
       )
    THEN
        UPDATE row_entries
        SET digest = NULL
        WHERE key = ANY (keys) AND is_current AND batch_id + 0 <= restored AND digest IS NOT NULL;
    END IF;
END $$;
COMMENT ON FUNCTION compare_with_earlier_files IS
    'Counts the rows of waiting files that the source still has, and forgets versions that a restore has put in doubt.';

CREATE FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[], too_old uuid[] DEFAULT '{}')
RETURNS integer[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    offered integer[];
    passed uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
    owed integer[];
    is_in_debt boolean;
    takes_all_new boolean;
BEGIN
    -- finish_rows commits durably, and notices if a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    is_in_debt := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    takes_all_new := own.repeats IS NULL AND own.max_rows IS NULL AND too_old = '{}'
                     AND NOT (is_in_debt AND EXISTS (
                         SELECT FROM row_batches AS origin WHERE record_id = own.record_id AND has_debts
                           AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person
                                                             AND why IN ('held', 'late', 'unsure') LIMIT 1)));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- Many rows that all seem new are first tried as a whole, which takes a third less time.
    IF takes_all_new AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1
            FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
            taken := ARRAY(SELECT generate_series(first, first + cardinality(keys) - 1));
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    IF taken IS NULL AND own.kind = 'file' AND own.send = 'once' AND takes_all_new THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM rows_to_offer(keys, digests, own.send)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- Some rows may be taken from the batch that has them. Those entries make room first.
        SELECT array_agg(place) FILTER (WHERE fits), array_agg(key) FILTER (WHERE fits AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL),
               count(*) FILTER (WHERE verdict = 'defer'), array_agg(place) FILTER (WHERE NOT fits)
        INTO offered, passed, holders, deferred, owed
        FROM (
            SELECT *,
                   verdict = 'take'
                       AND coalesce(
                           own.rows_taken + count(*) FILTER (
                               WHERE verdict = 'take'
                           ) OVER (ORDER BY place) <= own.max_rows,
                           true
                       ) AS fits
            FROM classify_offered_rows(own, keys, digests)
            WHERE verdict IS NOT NULL AND (verdict = 'hold' OR key NOT IN (SELECT unnest(too_old)))
        ) AS judged;
        PERFORM add_owed_rows(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true)
        FROM unnest(owed) AS place
        HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (passed) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, named, first + place - 1
            FROM unnest(
                ARRAY(SELECT keys[place] FROM unnest(offered) AS place),
                ARRAY(SELECT digests[place] FROM unnest(offered) AS place), offered
            ) AS one (key, digest, place)
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position)
        INTO taken
        FROM entry;
    END IF;
    PERFORM mark_owed_rows_seen(own, keys, digests) WHERE is_in_debt;
    PERFORM end_withdrawals(own.record_id, keys) WHERE own.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the '
    'batch takes no more. It leaves out too_old, the result of report_old_rows.';
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

-- A query usually returns old rows in the order in which they left. Reading a batch's entries in that order is several
-- times faster than looking each key up. The fixed plan keeps the comparison a hash table, however many rows there are.
CREATE FUNCTION rows_to_offer(keys uuid[], digests bigint[], send text)
RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT one.key, one.digest, one.place::integer
    FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
    WHERE send = 'all'
       OR (
           (one.key, CASE send WHEN 'once' THEN 0 ELSE one.digest END) IN (
               SELECT entry.key, CASE send WHEN 'once' THEN 0 ELSE entry.digest END
               FROM (
                   SELECT batch_id, chunk FROM sample_of_rows(keys) GROUP BY batch_id, chunk HAVING count(*) >= 8
               ) AS near,
                    LATERAL (
                        SELECT *
                        FROM row_entries AS held
                        WHERE batch_id = near.batch_id AND position >> 14 = near.chunk AND is_current
                        OFFSET 0
                    ) AS entry
               WHERE send = 'once' OR entry.digest IS NOT NULL
           )
       ) IS NOT TRUE;
END $$;
COMMENT ON FUNCTION rows_to_offer IS
    'The offered rows, without many of those that send withholds. It only saves time: take_rows judges the rest.';

CREATE FUNCTION finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()),
        covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = named AND rows_read = read AND NOT isempty(held)
    RETURNING * INTO own;
    IF own.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen) WHERE id = ANY (files_within(own));
        PERFORM withdraw_unseen_rows(own);
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts
        SET is_missing = true
        WHERE ctid = ANY (ARRAY(
            SELECT ctid
            FROM row_debts
            WHERE batch_id = ANY (ARRAY(
                SELECT id
                FROM row_batches AS origin
                WHERE record_id = own.record_id AND has_debts AND covers_batch(own, origin)
            ))
              AND seen_by < named
              AND carried_by IS NULL
              AND NOT is_missing
              AND why NOT IN ('late', 'unsure')
            LIMIT 250000
        ));
    END IF;
    PERFORM report_stuck_owed_rows(own.record_id);
    PERFORM note_write_off(named, int4multirange(int4range(0, read)), own.decided_by, own.reason)
    WHERE own.kind = 'skip';
    RETURN own.id IS NOT NULL;
END $$;
COMMENT ON FUNCTION finish_rows IS
    'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or '
    'some were lost.';
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

CREATE FUNCTION abandon_skip(named bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches SET expires_at = '-infinity' WHERE id = named AND kind = 'skip' AND built_at IS NULL;
    PERFORM review_row_batch(named, true) WHERE FOUND;
END $$;
COMMENT ON FUNCTION abandon_skip IS 'Undoes a skip that has failed, without waiting until it expires.';
GRANT EXECUTE ON FUNCTION abandon_skip TO waybill_worker;
