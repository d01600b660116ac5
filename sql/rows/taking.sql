-- Reserves rows in the ledger while a file is built, so that no row gets into two files. A build calls begin_rows, then
-- take_rows for each chunk of the query's result, and then finish_rows. A skip, by which a person marks rows as already
-- sent without a file, makes the same calls.
--
-- The build offers rows to its batch, as digests of their keys (`keys`) and of their values (`digests`), and the batch
-- takes those that are due by adding them to `row_entries`. Only one entry of a key can be current. That unique index
-- decides between concurrent builds. A row's `place` is its index in one chunk, from 1.
--
-- An owed row that waits for a person is blocked, so that no build takes it (owed_row_is_blocked). The other unsent
-- rows of its piece wait with it.

CREATE FUNCTION begin_rows(
    destination uuid, caller_rules jsonb, query_runs jsonb, of_job uuid, attempt uuid, person text, why text,
    time_limit interval
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = of_job AND attempt_id = attempt AND status = 'Running'
    );
    ledger ledgers;
    batch row_batches;
    earlier row_batches[];
    scope bytea;
    begun jsonb := '{}';
BEGIN
    -- The lock on a ledger's row serializes changes to its batches and entries. Locking in the order of ids prevents
    -- deadlocks.
    PERFORM FROM ledgers WHERE destination_id = destination AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    IF caller_rules IS DISTINCT FROM (SELECT rules #> '{rows,queries}' FROM destinations WHERE id = destination) THEN
        RETURN '"OtherRules"';
    ELSIF of_job IS NOT NULL AND this_job.id IS NULL THEN
        RETURN '"NotOwner"';
    ELSIF installation_in_recovery_mode() OR (of_job IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
        RETURN '"Waits"';
    ELSIF EXISTS (
        SELECT FROM export_jobs AS job, ledgers AS active_ledger
        WHERE job.tenant_id = this_job.tenant_id
          AND job.delivery_key = this_job.delivery_key
          AND job.status = 'OutcomeUnknown'
          AND active_ledger.destination_id = destination
          AND active_ledger.retired_at IS NULL
          AND active_ledger.send <> 'all'
          AND NOT EXISTS (
              SELECT FROM rows_in_file_of(job)
              JOIN row_batches AS one ON one.id = batch_id
              WHERE ledger_id = active_ledger.id
          )
    ) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR ledger IN
        SELECT *
        FROM ledgers
        WHERE destination_id = destination AND retired_at IS NULL AND query_runs ? query
        ORDER BY id
    LOOP
        -- Rows of earlier files that did not arrive become owed again first, so that this build can take them. The
        -- argument true (may_owe_again) allows that. update_owed_rows returns true if it has more steps to do.
        PERFORM review_row_batch(id, true) FROM row_batches WHERE ledger_id = ledger.id AND is_open;
        IF update_owed_rows(ledger.id) THEN
            RETURN '"Again"';
        END IF;
        -- Each scope has its own watermark. The ledger stores only a keyed digest of the scope.
        scope := sha256(ledger.secret || convert_to(query_runs #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        -- The watermark of a new scope starts in 1970. If old entries were purged from the ledger, the query could then
        -- return rows that were sent long ago, and they would be sent twice. So the destination's jobs wait until a
        -- person has said whether the partner has those rows (see questions.sql).
        IF of_job IS NOT NULL
           AND (query_runs #> ARRAY[ledger.query, 'covers'])::boolean
           AND query_runs #>> ARRAY[ledger.query, 'since'] IS NULL
           AND may_read_purged_rows(ledger, scope)
        THEN
            UPDATE ledgers SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = ledger.id;
            RETURN '"Waits"';
        ELSIF of_job IS NOT NULL THEN
            IF stop_if_bound_is_lost(ledger, scope, query_runs -> ledger.query) THEN
                RETURN '"Waits"';
            END IF;
        END IF;
        -- Each build counts anew how many rows of the unsettled files are still in the source (see
        -- compare_with_earlier_files).
        UPDATE row_batches
        SET rows_seen = 0
        WHERE ledger_id = ledger.id AND is_open AND rows_seen > 0 AND of_job IS NOT NULL;
    END LOOP;
    FOR ledger IN
        SELECT *
        FROM ledgers
        WHERE destination_id = destination AND retired_at IS NULL AND query_runs ? query
        ORDER BY id
    LOOP
        -- If an earlier file of the same delivery may have arrived, the new batch must repeat exactly its rows.
        earlier := ARRAY(
            SELECT one
            FROM export_jobs AS job
            JOIN row_batches AS one ON one.job_id = job.id
            WHERE job.tenant_id = this_job.tenant_id
              AND job.delivery_key = this_job.delivery_key
              AND ledger.send <> 'all'
              AND one.ledger_id = ledger.id
              AND NOT isempty(one.held)
        );
        scope := sha256(ledger.secret || convert_to(query_runs #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (
            ledger_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since,
            covers_until, tracks_owed_rows, period_end, max_rows, reads_since, lower_bound, period
        )
        SELECT ledger.id, CASE WHEN of_job IS NULL THEN 'skip' ELSE 'file' END, of_job, attempt, person, why,
               ledger.send, array_agg(one.id), clock_timestamp() + time_limit, scope,
               -- since: early enough to find the owed rows, and the rows that must be repeated.
               CASE
                   WHEN query_runs #>> ARRAY[ledger.query, 'lower_bound'] IS DISTINCT FROM 'period' THEN least(
                       min(one.since), delivered_until(ledger.id, scope),
                       (query_runs #>> ARRAY[ledger.query, 'since'])::timestamptz
                   )
                   ELSE coalesce(
                       least(
                           min(nullif(one.since, 'epoch')), (query_runs #>> ARRAY[ledger.query, 'since'])::timestamptz,
                           CASE WHEN of_job IS NOT NULL THEN start_of_owed_periods(ledger.id, scope) END
                       ),
                       'epoch'
                   )
               END,
               -- covers_until: the watermark may move only if the query returns everything up to that time, or rows
               -- would be missed. `count(*) = 0` means that the batch repeats no earlier file.
               CASE
                   WHEN count(*) = 0 AND (query_runs #> ARRAY[ledger.query, 'covers'])::boolean
                       THEN least(clock_timestamp(), (query_runs #>> ARRAY[ledger.query, 'period_end'])::timestamptz)
               END,
               of_job IS NOT NULL AND ledger.send <> 'all',
               (query_runs #>> ARRAY[ledger.query, 'period_end'])::timestamptz,
               CASE
                   WHEN count(*) = 0 AND of_job IS NOT NULL
                       THEN (caller_rules #>> ARRAY[ledger.query, 'max_rows'])::integer
               END,
               -- reads_since: keep_rows is how long the ledger keeps entries, or null for forever. A purge must spare
               -- the keys that the query still returns, so builds record when they read a sent row again. They do that
               -- only if the recorded time is older than a quarter of keep_rows, so that most builds write nothing.
               CASE
                   WHEN of_job IS NOT NULL AND ledger.send <> 'all' THEN clock_timestamp() - keep_rows(ledger.id) / 4
               END,
               CASE WHEN of_job IS NOT NULL THEN query_runs #>> ARRAY[ledger.query, 'lower_bound'] END,
               CASE WHEN of_job IS NOT NULL THEN nullif(query_runs #> ARRAY[ledger.query, 'period'], 'null') END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(
            ledger.query, jsonb_build_object(
                'ledger', ledger.id,
                'batch', batch.id,
                'secret', encode(ledger.secret, 'hex'),
                'delivered_until', batch.since,
                -- `delivered_until` may lie before the watermark, to find owed or withdrawn rows. The host then needs
                -- the watermark too, to tell which rows are beyond the usual lookback.
                'watermark', (
                    SELECT watermark(ledger.id, scope)
                    WHERE batch.tracks_owed_rows
                      AND batch.repeats IS NULL
                      AND (
                          EXISTS (SELECT FROM row_batches WHERE ledger_id = ledger.id AND has_owed_rows)
                          OR withdrawn_since(ledger.id, scope) IS NOT NULL
                      )
                ),
                -- True if the host must call note_rereads for the already sent rows that it reads.
                'notes_rereads', batch.reads_since IS NOT NULL,
                -- True if the host must only count the rows, and call note_first_rows if there are any.
                'only_counts', ledger.confirmed_at IS NULL
                    AND ledger.send <> 'all'
                    AND was_started_by_schedule(this_job),
                -- How many owed rows earlier builds have found invalid.
                'bad_rows', (
                    SELECT count(*) FROM owed_rows_in(ledger.id) AS owed_row WHERE needs_person AND owed_row.why = 'bad'
                ),
                -- How many rows the earlier file has, if the batch repeats one.
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS
    'Makes the rows of files that did not arrive owed again, and begins a batch for each query in query_runs. That '
    'maps a query''s name to how it will be run: `scope` (its parameters apart from the period), `covers` (true if it '
    'returns everything that has become due since :delivered_until, so that it can advance the watermark), '
    '`period_end`, `lower_bound` and `period` (as in row_batches), and `since` (the job''s own lower bound). A '
    'build passes of_job and its attempt. A skip passes `person`, the reason `why`, and the time_limit within which it '
    'must finish. caller_rules are the row rules of the caller''s bundle. The result is Begun, with the batch of each '
    'query, or one of these codes. Again: call it again. OtherRules: the active version has other row rules. NotOwner: '
    'the attempt does not own the job. Waits: recovery mode is on, or a ledger needs a person''s decision. '
    'Unrepeatable: the job replaces a file that may have arrived, and the ledger does not have that file''s rows.';
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE FUNCTION classify_rows(of_ledger integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    send_rule text := (SELECT send FROM public.ledgers WHERE id = of_ledger);
    -- The present `held` and `is_open` of each open batch, by its id. The stored columns may be out of date.
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(batch_status))
        FROM public.row_batches AS batch, public.status_of_batch(batch) AS batch_status
        WHERE ledger_id = of_ledger AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            -- Here 'held' means blocked for any reason (see the header), and not only put on hold by a person.
            WHEN (SELECT owed_row_is_blocked(owed_row, one.digest) FROM owed_rows AS owed_row WHERE key = one.key)
                THEN 'held'
            WHEN latest.batch_id IS NULL THEN 'new'
            WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
            WHEN send_rule <> 'once'
                AND latest.digest IS DISTINCT FROM one.digest
                -- A payment that the bank has returned does not become due again merely because its values change.
                AND NOT (
                    send_rule = 'changes'
                    AND latest.batch_id IN (SELECT id FROM row_batches WHERE ledger_id = of_ledger AND has_returns)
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
    'Returns the status of each row in a ledger, without writing: new, changed, sent, held (owed, but blocked) or open '
    '(in a file whose outcome is not settled).';
GRANT EXECUTE ON FUNCTION classify_rows TO waybill_api, waybill_worker;

CREATE FUNCTION classify_offered_rows(this_batch row_batches, keys uuid[], digests bigint[])
RETURNS TABLE (place integer, key uuid, holder bigint, verdict text)
LANGUAGE sql STABLE AS $$
    SELECT place, one.key, entry.batch_id,
           CASE
               -- A repeat takes only rows of the earlier file. Under send = "changes", their values must be the same.
               WHEN this_batch.repeats IS NOT NULL THEN CASE
                   WHEN entry.batch_id = ANY (this_batch.repeats)
                       AND (this_batch.send = 'once' OR entry.digest = one.digest)
                       THEN 'take'
               END
               -- The query has returned this key before.
               WHEN entry.batch_id = this_batch.id THEN NULL
               -- A skip also takes a row from an unsettled file, so that it stays skipped if that file does not arrive.
               WHEN this_batch.kind = 'skip' THEN CASE
                   WHEN entry.batch_id IS NULL
                       OR (this_batch.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                       OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id)
                   THEN 'take'
               END
               WHEN this_batch.send = 'all' THEN 'take'
               -- The row is already sent.
               WHEN entry.batch_id IS NOT NULL AND (this_batch.send = 'once' OR entry.digest = one.digest) THEN NULL
               -- The row has changed, but is a payment that the bank has returned.
               WHEN entry.batch_id IN (
                   SELECT id FROM public.row_batches WHERE ledger_id = this_batch.ledger_id AND has_returns
               )
               AND public.was_returned(one.key, entry.batch_id)
               THEN NULL
               WHEN (
                   SELECT public.owed_row_is_blocked(owed_row, one.digest)
                   FROM public.owed_rows AS owed_row
                   WHERE owed_row.key = one.key
               ) THEN 'hold'
               -- A new version of a row is sent only after the older one has arrived, and only if it comes from a
               -- snapshot that is certainly newer. Otherwise the partner could end up with the older values.
               WHEN entry.batch_id IS NULL
                   OR (
                       SELECT NOT is_open AND built_at < this_batch.began_at
                       FROM public.row_batches
                       WHERE id = entry.batch_id
                   )
               THEN 'take'
               ELSE 'defer'
           END
    -- Skips and repeats can take rows that count as sent, so 'all' turns the filter off for them.
    FROM public.rows_to_offer(
        keys, digests,
        CASE WHEN this_batch.kind = 'file' AND this_batch.repeats IS NULL THEN this_batch.send ELSE 'all' END
    ) AS one
    LEFT JOIN LATERAL (
        SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1
    ) AS entry ON true
    -- `OFFSET 0` makes PostgreSQL compute each verdict once, however often the caller uses it.
    OFFSET 0
$$;
COMMENT ON FUNCTION classify_offered_rows IS
    'Decides what the batch `this_batch` does with each offered row. The verdict is take, defer (a changed row must '
    'wait for the file with its older version), hold (the row is owed, but blocked), or null if the row is not due. '
    '`place` counts from 1, and `holder` is the batch that has the row''s current entry.';

CREATE FUNCTION unsettled_batches_covered_by(this_batch row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM row_batches AS other
        WHERE ledger_id = this_batch.ledger_id
          AND is_open
          AND kind = 'file'
          AND built_at < this_batch.began_at
          AND rows_taken > 0
          AND finds_rows_of(this_batch, other)
    );
END $$;
COMMENT ON FUNCTION unsettled_batches_covered_by IS
    'Returns the batches of earlier files that are not settled, and whose rows the query of this_batch should also '
    'return. That requires the same scope, and a period and a state of the source that are no older (finds_rows_of).';

CREATE FUNCTION compare_with_earlier_files(this_batch row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    unsettled bigint[] := unsettled_batches_covered_by(this_batch);
    last_before_restore bigint := (
        SELECT restored_after FROM ledgers WHERE id = this_batch.ledger_id AND send = 'changes'
    );
BEGIN
    IF unsettled <> '{}' THEN
        UPDATE row_batches
        SET rows_seen = rows_seen + seen.count
        FROM (
            SELECT batch_id, count(*) FROM row_entries WHERE key = ANY (keys) AND is_current GROUP BY batch_id
        ) AS seen
        WHERE id = seen.batch_id AND id = ANY (unsettled);
    END IF;
    -- A restore may have lost the record of files that were sent after the backup. For a row that was last recorded
    -- before the restore, the partner may therefore have other values than the ledger says. Clearing the stored digest
    -- makes such a row count as changed when it is offered, so that its present values are sent.
    --
    -- The clearing stops once one batch of this scope, begun after the restore, has read its whole query as of a time
    -- after the loss. That batch was offered the rows that changed in the lost time. Its time is the earliest of its
    -- period's end, the source's time and its own start. was_lost_since is true if publishes after that time may be
    -- lost, as for a build that catches up on an old period.
    IF last_before_restore IS NOT NULL
       AND NOT EXISTS (
           SELECT FROM row_batches
           WHERE ledger_id = this_batch.ledger_id
             AND id > last_before_restore
             AND is_whole
             AND scope_digest = this_batch.scope_digest
             AND NOT was_lost_since(least(period_end, source_time, began_at))
       )
    THEN
        UPDATE row_entries
        SET digest = NULL
        WHERE key = ANY (keys) AND is_current AND batch_id + 0 <= last_before_restore AND digest IS NOT NULL;
    END IF;
END $$;
COMMENT ON FUNCTION compare_with_earlier_files IS
    'For each earlier file that is not settled, counts how many of its rows are among the offered keys, and so are '
    'still in the source. Under send = "changes", it also clears the digests of values that a restore has made '
    'uncertain.';

CREATE FUNCTION take_rows(
    of_batch bigint, first_position integer, keys uuid[], digests bigint[], beyond_lookback uuid[] DEFAULT '{}',
    pieces integer[] DEFAULT '{}'
)
RETURNS integer[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches;
    taken_places integer[];
    superseded_keys uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
    owed_places integer[];
    owes_rows boolean;
    takes_all_new boolean;
BEGIN
    -- This commit need not wait for the disk. finish_rows commits durably, and notices from the number of rows read if
    -- a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    SELECT * INTO this_batch
    FROM row_batches
    WHERE id = of_batch AND is_open AND built_at IS NULL AND rows_read = first_position;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    owes_rows := EXISTS (SELECT FROM row_batches WHERE ledger_id = this_batch.ledger_id AND has_owed_rows);
    -- The two fast paths below take every row that is not in the ledger, so they are valid only if no limit or decision
    -- could exclude such a row.
    takes_all_new := this_batch.repeats IS NULL
        AND this_batch.max_rows IS NULL
        AND beyond_lookback = '{}'
        AND NOT (owes_rows AND EXISTS (
            SELECT FROM row_batches AS origin
            WHERE ledger_id = this_batch.ledger_id
              AND has_owed_rows
              AND (
                  SELECT true
                  FROM owed_rows
                  WHERE batch_id = origin.id AND needs_person AND why IN ('held', 'late', 'unsure')
                  LIMIT 1
              )
        ));
    PERFORM compare_with_earlier_files(this_batch, keys)
    WHERE this_batch.tracks_owed_rows AND this_batch.repeats IS NULL;
    -- If a sample suggests that all rows of a large chunk are new, try a plain insert first. It takes a third less
    -- time. The sample has every 128th key, so 1,024 rows give it eight keys.
    IF takes_all_new AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            taken := ARRAY(SELECT generate_series(first_position, first_position + cardinality(keys) - 1));
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT unnest(keys), unnest(digests), of_batch, unnest(taken);
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    -- Under send = "once", a row is due exactly if it has no current entry, so the unique index alone can decide.
    IF taken IS NULL AND this_batch.kind = 'file' AND this_batch.send = 'once' AND takes_all_new THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, of_batch, first_position + place - 1 FROM rows_to_offer(keys, digests, this_batch.send)
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- This is the general path. A row `fits` if it is to be taken and lies within max_rows, and no row of its
        -- piece is blocked. The others are recorded as owed, for a later file.
        --
        -- A row may already have a current entry in another batch, for example with older values. That entry must stop
        -- being current before the new one is inserted.
        SELECT array_agg(place) FILTER (WHERE fits), array_agg(key) FILTER (WHERE fits AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL),
               count(*) FILTER (WHERE verdict = 'defer'), array_agg(place) FILTER (WHERE NOT fits)
        INTO taken_places, superseded_keys, holders, deferred, owed_places
        FROM (
            SELECT *,
                   verdict = 'take'
                       AND coalesce(
                           this_batch.rows_taken + count(*) FILTER (
                               WHERE verdict = 'take'
                           ) OVER (ORDER BY place) <= this_batch.max_rows,
                           true
                       )
                       AND CASE
                           WHEN pieces = '{}' THEN true
                           ELSE NOT bool_or(verdict = 'hold') OVER (PARTITION BY pieces[place])
                       END AS fits
            FROM classify_offered_rows(this_batch, keys, digests)
            WHERE verdict IS NOT NULL AND (verdict = 'hold' OR key NOT IN (SELECT unnest(beyond_lookback)))
        ) AS classified;
        -- The argument true (surplus) says that these rows are left for a later file, and are not part of this one.
        PERFORM add_owed_rows(this_batch, array_agg(keys[place]), array_agg(digests[place]), 'due', true)
        FROM unnest(owed_places) AS place
        HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (superseded_keys) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, of_batch, first_position + place - 1
            FROM unnest(
                ARRAY(SELECT keys[place] FROM unnest(taken_places) AS place),
                ARRAY(SELECT digests[place] FROM unnest(taken_places) AS place), taken_places
            ) AS one (key, digest, place)
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position)
        INTO taken
        FROM entry;
    END IF;
    PERFORM mark_owed_rows_seen(this_batch, keys, digests) WHERE owes_rows;
    PERFORM end_withdrawals(this_batch.ledger_id, keys) WHERE this_batch.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred,
        rows_left = rows_left + coalesce(cardinality(owed_places), 0) - deferred
    WHERE id = of_batch;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to a batch, and returns the positions of those that it takes. first_position is '
    'the position of the first of them, and so the number of rows offered before. The keys in beyond_lookback are left '
    'out. They are unsent rows that the query returned only because it read further back for owed rows (see '
    'report_old_rows). `pieces` is empty, or has a number for each row, which the rows of one piece share. Returns '
    'null if the batch has ended, or has not read exactly first_position rows.';
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

CREATE FUNCTION finish_rows(of_batch bigint, rows_offered integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_batch row_batches;
BEGIN
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    -- The watermark must not move past rows that the batch has not read, or has deferred.
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()),
        covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = of_batch AND rows_read = rows_offered AND NOT isempty(held)
    RETURNING * INTO this_batch;
    IF this_batch.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen)
        WHERE id = ANY (unsettled_batches_covered_by(this_batch));
        PERFORM withdraw_unseen_rows(this_batch);
    END IF;
    IF this_batch.is_whole AND this_batch.may_lack_due_rows IS NULL THEN
        -- The batch has read its whole query, so an owed row that it was not offered is missing from the source. Late
        -- and unsure rows are exempt, because a build does not read that far back. The limit keeps this statement
        -- short, and the next build marks further rows.
        UPDATE owed_rows
        SET is_missing = true
        WHERE ctid = ANY (ARRAY(
            SELECT ctid
            FROM owed_rows
            WHERE batch_id = ANY (ARRAY(
                SELECT id
                FROM row_batches AS origin
                WHERE ledger_id = this_batch.ledger_id AND has_owed_rows AND finds_rows_of(this_batch, origin)
            ))
              AND seen_by < of_batch
              AND carried_by IS NULL
              AND NOT is_missing
              AND why NOT IN ('late', 'unsure')
            LIMIT 250000
        ));
    END IF;
    PERFORM report_stuck_owed_rows(this_batch.ledger_id);
    PERFORM confirm_new_ledger(this_batch.ledger_id)
    WHERE this_batch.kind = 'skip' OR this_batch.is_whole OR this_batch.rows_taken > 0;
    -- A skip is a person's decision, so it goes into the audit log.
    PERFORM audit_row_decision(
        of_batch, int4multirange(int4range(0, rows_offered)), this_batch.decided_by, this_batch.reason, 'skipped', NULL
    )
    WHERE this_batch.kind = 'skip';
    RETURN this_batch.id IS NOT NULL;
END $$;
COMMENT ON FUNCTION finish_rows IS
    'Ends a batch to which the caller has offered rows_offered rows. is_whole says that these were all rows of its '
    'query. Returns false if the batch''s rows have become owed again meanwhile, or a crash has lost some of them.';
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

CREATE FUNCTION abandon_skip(of_batch bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) FOR NO KEY UPDATE;
    UPDATE row_batches SET expires_at = '-infinity' WHERE id = of_batch AND kind = 'skip' AND built_at IS NULL;
    -- The argument true (may_owe_again) lets the review close the batch.
    PERFORM review_row_batch(of_batch, true) WHERE FOUND;
END $$;
COMMENT ON FUNCTION abandon_skip IS 'Undoes a skip that has failed, without waiting until it expires.';
GRANT EXECUTE ON FUNCTION abandon_skip TO waybill_worker;
