-- Reserves rows in the ledger while a file is built, so that no row gets into two files. A build calls begin_rows, then
-- take_rows for each chunk of the query's result, and then finish_rows. A skip, by which a person marks rows as already
-- sent without a file, makes the same calls.
--
-- `row_records` has one ledger for each query, and `record_id` and `of_record` are ids of ledgers. A batch
-- (`row_batches`) is the rows of one query in one build or skip. The build offers rows to the batch, as digests of
-- their keys and values, and the batch takes those that are due by adding them to `row_entries`. Only one entry of a
-- key can be current. That unique index decides between concurrent builds.
--
-- A batch's `held` has the positions of its rows that have arrived or still may, and `is_open` means that its outcome
-- is not settled. `row_debts` has the owed rows that are not in the file of the build that found them, and
-- `counts_debts` and `has_debts` say whether a batch tracks and has such rows.

CREATE FUNCTION begin_rows(
    destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running'
    );
    ledger row_records;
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
    FOR ledger IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        -- Rows of earlier files that did not arrive become owed again first, so that this build can take them.
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = ledger.id AND is_open;
        IF update_owed_rows(ledger.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(ledger.secret || convert_to(asked #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL
           AND (asked #> ARRAY[ledger.query, 'covers'])::boolean
           AND asked #>> ARRAY[ledger.query, 'since'] IS NULL
           AND may_read_purged_rows(ledger, scope)
        THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = ledger.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches
        SET rows_seen = 0
        WHERE record_id = ledger.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR ledger IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        -- If an earlier file of the same delivery may have arrived, the new batch must repeat exactly its rows.
        earlier := ARRAY(
            SELECT one
            FROM export_jobs AS job
            JOIN row_batches AS one ON one.job_id = job.id
            WHERE job.tenant_id = own.tenant_id
              AND job.delivery_key = own.delivery_key
              AND ledger.send <> 'all'
              AND one.record_id = ledger.id
              AND NOT isempty(one.held)
        );
        scope := sha256(ledger.secret || convert_to(asked #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since,
            covers_until, counts_debts, period_end, max_rows, reads_since
        )
        SELECT ledger.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why,
               ledger.send, array_agg(one.id), clock_timestamp() + within, scope,
               least(
                   min(one.since), delivered_until(ledger.id, scope),
                   (asked #>> ARRAY[ledger.query, 'since'])::timestamptz
               ),
               CASE
                   WHEN count(*) = 0 AND (asked #> ARRAY[ledger.query, 'covers'])::boolean
                       THEN least(clock_timestamp(), (asked #>> ARRAY[ledger.query, 'period_end'])::timestamptz)
               END,
               named IS NOT NULL AND ledger.send <> 'all', (asked #>> ARRAY[ledger.query, 'period_end'])::timestamptz,
               CASE
                   WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[ledger.query, 'max_rows'])::integer
               END,
               CASE
                   WHEN named IS NOT NULL AND ledger.send <> 'all' THEN clock_timestamp() - keep_rows(ledger.id) / 4
               END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(
            ledger.query, jsonb_build_object(
                'record', ledger.id,
                'batch', batch.id,
                'secret', encode(ledger.secret, 'hex'),
                'delivered_until', batch.since,
                'watermark', (
                    SELECT watermark(ledger.id, scope)
                    WHERE batch.counts_debts
                      AND batch.repeats IS NULL
                      AND (
                          EXISTS (SELECT FROM row_batches WHERE record_id = ledger.id AND has_debts)
                          OR withdrawn_since(ledger.id, scope) IS NOT NULL
                      )
                ),
                'notes_rereads', batch.reads_since IS NOT NULL,
                'bad_rows', (
                    SELECT count(*) FROM owed_rows_in(ledger.id) AS owed_row WHERE needs_person AND owed_row.why = 'bad'
                ),
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS
    'Makes the rows of files that did not arrive owed again, and begins a batch for each query in `asked`. A build '
    'passes its job (`named`) and attempt. A skip passes `person`, `why`, and the time `within` which it must finish. '
    'own_rules are the row rules of the caller''s bundle. The result is Begun, with the batch of each query, or one of '
    'these codes. Again: call it again. OtherRules: the active version has other row rules. NotOwner: the attempt does '
    'not own the job. Waits: recovery mode is on, or a ledger needs a person''s decision. Unrepeatable: the job '
    'replaces a file that may have arrived, and the ledger does not have that file''s rows.';
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE FUNCTION classify_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(batch_status))
        FROM public.row_batches AS batch, public.status_of_batch(batch) AS batch_status
        WHERE record_id = of_record AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            WHEN (SELECT owed_row_is_blocked(owed_row, one.digest) FROM row_debts AS owed_row WHERE key = one.key)
                THEN 'held'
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
    'Returns the status of each row in a ledger, without writing: new, changed, sent, held (owed, but blocked until a '
    'person decides) or open (in a file whose outcome is not settled).';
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
               WHEN (
                   SELECT public.owed_row_is_blocked(owed_row, one.digest)
                   FROM public.row_debts AS owed_row
                   WHERE owed_row.key = one.key
               ) THEN 'hold'
               -- A new version of a row is sent only after the older one has arrived, and only if it comes from a
               -- snapshot that is certainly newer. Otherwise the partner could end up with the older values.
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
    'Decides what the batch `own` does with each offered row. The verdict is take, defer (a changed row must wait for '
    'the file with its older version), hold (an owed row is blocked until a person decides), or null if the row is not '
    'due. `place` counts from 1, and `holder` is the batch that has the row''s current entry.';

CREATE FUNCTION unsettled_batches_covered_by(own row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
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
COMMENT ON FUNCTION unsettled_batches_covered_by IS
    'Returns the batches of earlier files that are not settled, and whose rows the query of the batch `own` should '
    'also return.';

CREATE FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    waiting bigint[] := unsettled_batches_covered_by(own);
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
    -- The first builds after a restore read the rows that may have changed in the time that was lost. Nobody knows
    -- which version of them the partner has. Clearing the stored digest makes them count as changed.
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
    'For each earlier file that is not settled, counts how many of its rows are among the offered keys, and so are '
    'still in the source. Under send = "changes", it also clears the digests of values that a restore has made '
    'uncertain.';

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
    has_owed_rows boolean;
    takes_all_new boolean;
BEGIN
    -- This commit need not wait for the disk. finish_rows commits durably, and notices from the number of rows read if
    -- a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    has_owed_rows := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    -- The two fast paths below take every row that is not in the ledger, so they are valid only if no limit or decision
    -- could exclude such a row.
    takes_all_new := own.repeats IS NULL
        AND own.max_rows IS NULL
        AND too_old = '{}'
        AND NOT (has_owed_rows AND EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = own.record_id
              AND has_debts
              AND (
                  SELECT true
                  FROM row_debts
                  WHERE batch_id = origin.id AND needs_person AND why IN ('held', 'late', 'unsure')
                  LIMIT 1
              )
        ));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- If a sample suggests that all rows of a large chunk are new, try a plain insert first. It takes a third less
    -- time.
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
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- A row may already have a current entry in another batch, for example with older values. That entry must stop
        -- being current before the new one is inserted. `was_passed` marks the batches to which this happened.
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
        ) AS classified;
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
    PERFORM mark_owed_rows_seen(own, keys, digests) WHERE has_owed_rows;
    PERFORM end_withdrawals(own.record_id, keys) WHERE own.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to the batch `named`, and returns the positions of those that it takes. `first` '
    'is the number of rows offered before. The rows in too_old, which is the result of report_old_rows, are left out. '
    'Returns null if the batch has ended, or has not read exactly `first` rows.';
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

-- A query usually returns already sent rows in the order in which they were sent. Reading a batch's entries in that
-- order is several times faster than looking up each key, so this samples the keys to find the chunks of entries that
-- are worth reading. The generic plan makes PostgreSQL compare with a hash table, however many rows there are.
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
    'Returns the offered rows, without many of those that count as already sent under the rule `send`. This is only an '
    'optimization: take_rows still checks every row that remains.';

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
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen)
        WHERE id = ANY (unsettled_batches_covered_by(own));
        PERFORM withdraw_unseen_rows(own);
        -- The batch has read its whole query, so an owed row that it was not offered is missing from the source. The
        -- limit keeps this statement short, and the next build marks further rows.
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
    'Ends the batch `named`, which the caller has offered `read` rows. is_whole says that these were all rows of its '
    'query. Returns false if the batch has given up its rows meanwhile, or a crash has lost some of them.';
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
