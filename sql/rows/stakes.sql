-- Finds the rows that a person's decision about a file or ledger would affect, and writes off refused rows.
-- host/rules/src/verbs/ plans commands such as retry and give up from the counts and sums.
--
-- Under send = "all", every file has all rows of its query, so there is nothing to decide about single rows.
-- filters_sent_rows is false for such a ledger. A job's delivery is found by main_delivery_key, which is its delivery
-- key or, for a member of a set, that of the set.

CREATE FUNCTION refused_entries(of_job uuid, is_refused_whole boolean) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    carried record;
BEGIN
    IF NOT is_refused_whole THEN
        RETURN QUERY
        SELECT entry.*
        FROM refused_rows_in_ledger(of_job) AS refused,
             LATERAL (SELECT * FROM row_entries WHERE key = row_digest AND is_current LIMIT 1) AS entry
        WHERE refused.is_current AND NOT is_disputed AND filters_sent_rows(ledger_id);
        RETURN;
    END IF;
    FOR carried IN
        SELECT batch.id, may_repeat_found_file(batch) AS may_repeat,
               one.positions - positions_accepted_elsewhere(this_job, batch, one.positions) AS positions
        FROM rows_in_file_of(this_job) AS one
        JOIN row_batches AS batch ON batch.id = one.batch_id
        JOIN ledgers AS ledger ON ledger.id = ledger_id
        WHERE ledger.retired_at IS NULL AND ledger.send <> 'all'
    LOOP
        RETURN QUERY
        SELECT *
        FROM row_entries
        WHERE batch_id = carried.id
          AND position <@ carried.positions
          AND is_current
          AND CASE WHEN carried.may_repeat THEN NOT is_in_earlier_file(key, batch_id) ELSE true END
          -- Leave out rows that an earlier answer refused singly, and that a person has written off.
          AND is_refused_in((SELECT written_off_parts(of_job)), key) IS NOT TRUE;
    END LOOP;
END $$;
COMMENT ON FUNCTION refused_entries IS
    'Returns the ledger entries of the rows that the partner has refused in a job''s file, and that still count as '
    'sent. is_refused_whole says that the partner has refused the whole file, and not single rows.';
GRANT EXECUTE ON FUNCTION refused_entries TO waybill_api;

CREATE FUNCTION codes_in(partners_text text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT string_agg(found[1], ' ')
    FROM regexp_matches(
        partners_text,
        '([Dd][Uu][Pp][Ll][Ii][Cc][Aa][Tt]|\m(?:[A-Z]{1,2}\d\d|DUPL)\M'
        '|\mTED[^\w ]\w+|\m[AI]K5(?:[^\w ]\w*){2}|\m(?:TA1|AK9)(?:[^\w ]\w*){5})',
        'g'
    ) AS found
$$;
COMMENT ON FUNCTION codes_in IS
    'Reduces a partner''s reason, which may quote a row, to what has the form of a code of ISO 20022, ACH or X12, and '
    'to any mention of a duplicate.';

CREATE FUNCTION refusal_codes(of_job uuid, selected uuid[])
RETURNS TABLE (reader text, codes text, is_return boolean, rows bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT said.reader, codes_in(said.text), said.is_return, count(*)
    FROM refused_entries(of_job, false) AS entry,
         LATERAL (
             SELECT max((SELECT one.reader FROM answers AS one WHERE id = part.answer_id)) AS reader,
                    string_agg(concat_ws(' ', reported.code, reported.reason), ' ') AS text,
                    bool_or(part.returned_at IS NOT NULL) IS TRUE AS is_return
             FROM findings_about(entry.key) AS reported,
                  LATERAL (SELECT * FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part
             WHERE reported.result = 'refused' AND part.job_id = of_job
         ) AS said
    WHERE selected IS NULL OR entry.key IN (SELECT unnest(selected))
    GROUP BY 1, 2, 3
    UNION ALL
    SELECT DISTINCT (SELECT one.reader FROM answers AS one WHERE id = matched.answer_id), codes_in(said.text),
           false, NULL::bigint
    FROM parts_of_job(of_job) AS matched,
         LATERAL (
             SELECT concat_ws(' ', (part).file_code, (part).file_reason) WHERE (part).file_result = 'refused'
             UNION ALL
             SELECT concat_ws(' ', code, reason)
             FROM answer_rows
             WHERE part_id = (part).id AND result <> 'accepted' AND result = 'refused' AND is_group
             OFFSET 0
         ) AS said (text);
END $$;
COMMENT ON FUNCTION refusal_codes IS
    'Counts the refused rows of a job that await a decision, or the selected ones, by the codes in the partner''s '
    'reasons. `rows` is null for a refusal of the whole file or of a group. It is for roles that may not read reasons.';
GRANT EXECUTE ON FUNCTION refusal_codes TO waybill_api, waybill_corrector, waybill_reader;

CREATE FUNCTION has_decided_rows(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN partner_has_refused(this_job) AND EXISTS (
        SELECT FROM rows_in_file_of(this_job) AS carried,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = carried.batch_id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE NOT is_current
          AND filters_sent_rows((SELECT ledger_id FROM row_batches WHERE id = carried.batch_id))
          AND (released_by IS NOT NULL OR (batch_of_sent_row(key)).kind = 'skip')
    );
END $$;
COMMENT ON FUNCTION has_decided_rows IS
    'True if the partner has refused a job''s file, and a person has skipped one of its rows or marked one to be sent '
    'again.';
GRANT EXECUTE ON FUNCTION has_decided_rows TO waybill_api, waybill_corrector, waybill_reader;

CREATE FUNCTION note_refusals_written_off(of_job uuid, is_refused_whole boolean, person text, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM audit_row_decision(batch_id, range_agg(int4range(position, position + 1)), person, why, 'refused', of_job)
    FROM refused_entries(of_job, is_refused_whole)
    GROUP BY batch_id;
END $$;
COMMENT ON FUNCTION note_refusals_written_off IS
    'Adds the write-off of a job''s refused rows to the audit, from which hosts copy it to their journals. Otherwise '
    'it would be recorded only as the dismissal of their problem, which a restore can lose.';
GRANT EXECUTE ON FUNCTION note_refusals_written_off TO waybill_api;

-- Giving up a whole file closes its problem, which writes off all its refused rows. To write off only some of them,
-- this moves them to a skip instead.
CREATE FUNCTION write_off_refused_rows(of_job uuid, is_refused_whole boolean, selected uuid[], person text, why text)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    refused record;
    skip bigint;
    written_off bigint := 0;
BEGIN
    -- These locks keep other people from sending a row again, and answers from changing its result, between selecting
    -- the rows and writing them off. The advisory lock is the one under which a job's answers are summed up
    -- (sql/answers/verdicts.sql). The seed 71 only sets it apart from other locks on the same id.
    PERFORM FROM ledgers
    WHERE destination_id = (SELECT destination_id FROM export_jobs WHERE id = of_job)
    ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    FOR refused IN
        SELECT batch_id, array_agg(key) AS keys, array_agg(digest) AS digests, array_agg(position) AS positions,
               count(*)::integer
        FROM refused_entries(of_job, is_refused_whole)
        WHERE (key IN (SELECT unnest(selected))) IS TRUE
        GROUP BY batch_id
    LOOP
        INSERT INTO row_batches (
            ledger_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest
        )
        SELECT ledger_id, 'skip', person, why, send, clock_timestamp(), false, refused.count, refused.count, since,
               scope_digest
        FROM row_batches
        WHERE id = refused.batch_id
        RETURNING id
        INTO skip;
        UPDATE row_entries SET is_current = false WHERE key = ANY (refused.keys) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = refused.batch_id;
        INSERT INTO row_entries (key, digest, batch_id, position)
        SELECT key, digest, skip, place - 1
        FROM unnest(refused.keys, refused.digests) WITH ORDINALITY AS one (key, digest, place);
        INSERT INTO row_amounts (batch_id, position, key, amount, currency)
        SELECT skip, place - 1, key, amount, currency
        FROM unnest(refused.positions) WITH ORDINALITY AS one (in_file, place),
             LATERAL (
                 SELECT * FROM row_amounts WHERE batch_id = refused.batch_id AND position = in_file LIMIT 1
             ) AS sent;
        PERFORM audit_row_decision(skip, int4multirange(int4range(0, refused.count)), person, why, 'refused', of_job);
        written_off := written_off + refused.count;
    END LOOP;
    RETURN written_off;
END $$;
COMMENT ON FUNCTION write_off_refused_rows IS
    'Writes off those of the selected rows whose refusal in a job''s file still needs a decision, and counts them.';
GRANT EXECUTE ON FUNCTION write_off_refused_rows TO waybill_api;

CREATE FUNCTION rows_at_stake(of_job uuid, is_refused_whole boolean, with_unsent boolean, selected uuid[])
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint, ids uuid[])
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET work_mem = '32MB' AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    batches row_batches[] := ARRAY(
        SELECT one FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS one WHERE with_unsent
    );
BEGIN
    RETURN QUERY
    -- The rows that the delivery owes, and those in its file that still waits. Surplus rows, which its build left for a
    -- later file, are not affected by a decision about this one.
    WITH unsent AS MATERIALIZED (
        SELECT batch.ledger_id, one.*
        FROM unnest(batches) AS batch,
             LATERAL (
                 SELECT key,
                        CASE
                            WHEN is_carried THEN 'carried'
                            WHEN NOT needs_person THEN 'due'
                            WHEN why = 'held' THEN 'held'
                            ELSE 'stuck'
                        END AS kind
                 FROM rows_owed_by(batch)
                 WHERE NOT is_surplus
                 UNION ALL
                 SELECT key, 'due'
                 FROM (SELECT (status_of_batch(batch)).held - arrived_rows(batch) AS waiting OFFSET 0) AS file,
                      LATERAL (
                          SELECT key
                          FROM row_entries
                          WHERE batch.built_at IS NOT NULL
                            AND NOT isempty(waiting)
                            AND batch_id = batch.id
                            AND position <@ waiting
                            AND is_current
                          OFFSET 0
                      ) AS entry
             ) AS one
    ),
    found AS (
        -- This joins the rows with their amounts by grouping a union. An amount comes from the delivery's latest batch
        -- in each ledger, or else from the owed row.
        SELECT counted.kind, ledger_id, key, coalesce(joined.amount, owed_row.amount) AS amount,
               coalesce(joined.currency, owed_row.currency) AS currency
        FROM (
            SELECT key, max(half.kind) AS kind, max(ledger_id) AS ledger_id, max(amount) AS amount,
                   max(half.currency) AS currency, bool_or(is_marked) AS is_marked
            FROM (
                SELECT key, unsent.kind, ledger_id, NULL AS amount, NULL AS currency, false AS is_marked
                FROM unsent
                UNION ALL
                SELECT key, NULL, NULL, NULL::numeric, NULL, true
                FROM row_entries
                WHERE batch_id = ANY (ARRAY(SELECT id FROM unnest(batches) WHERE was_passed))
                  AND released_by IS NOT NULL
                  AND EXISTS (TABLE unsent)
                UNION ALL
                SELECT key, NULL, NULL, amount, sent.currency, false
                FROM row_amounts AS sent
                WHERE batch_id = ANY (
                    ARRAY(SELECT max(id) FROM unnest(batches) WHERE rows_taken > 0 GROUP BY ledger_id)
                )
                  AND EXISTS (TABLE unsent)
            ) AS half
            GROUP BY key
        ) AS joined
        LEFT JOIN LATERAL (
            SELECT amount, one.currency
            FROM owed_rows AS one
            WHERE joined.amount IS NULL AND one.key = joined.key
            LIMIT 1
        ) AS owed_row ON true
        CROSS JOIN LATERAL (
            VALUES (joined.kind), (CASE WHEN is_marked AND joined.kind IN ('due', 'carried') THEN 'retried' END)
        ) AS counted (kind)
        WHERE joined.kind IS NOT NULL AND counted.kind IS NOT NULL
        UNION ALL
        SELECT 'unconfirmed', (SELECT ledger_id FROM row_batches WHERE id = entry.batch_id), entry.key, amount,
               sent.currency
        FROM unconfirmed_entries(this_job) AS entry
        LEFT JOIN LATERAL (
            SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
        ) AS sent ON true
        WHERE with_unsent
        UNION ALL
        SELECT 'refused', (SELECT ledger_id FROM row_batches WHERE id = entry.batch_id), entry.key, amount,
               sent.currency
        FROM refused_entries(of_job, is_refused_whole) AS entry
        LEFT JOIN LATERAL (
            SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
        ) AS sent ON true
        -- The refusal of a whole delivered file is recorded as a contradiction. If a person has dismissed the problem
        -- that the latest one raised, its rows are already written off.
        WHERE NOT (
            is_refused_whole
            AND EXISTS (
                SELECT FROM problems
                WHERE tenant_id = this_job.tenant_id
                  AND delivery_key = main_delivery_key(this_job)
                  AND closed_as = 'dismissed'
                  AND state = 'contradicted'
                  AND raised_at >= (
                      SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
                  )
            )
        )
    )
    SELECT found.kind, (SELECT ledger.query FROM ledgers AS ledger WHERE id = ledger_id), found.currency, count(*),
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0)), array_agg(key) FILTER (WHERE selected IS NOT NULL)
    FROM found
    WHERE selected IS NULL OR key IN (SELECT unnest(selected))
    GROUP BY found.kind, ledger_id, found.currency
    ORDER BY 1, 2, 3;
END $$;
COMMENT ON FUNCTION rows_at_stake IS
    'Counts and sums the rows that a decision about a job''s file affects, by kind, query and currency. The kind '
    'refused has the refused rows that are not written off, and is_refused_whole says that the partner has refused the '
    'whole file. with_unsent adds rows of the job''s delivery: due, held (on hold), stuck (need a person for another '
    'reason), carried (in a later file) and unconfirmed (in the delivered files of an incomplete set). The kind '
    'retried repeats the due and carried rows that a person has marked to be sent again. `digest` is a hash of the '
    'keys. If `selected` is not null, only those rows count, and `ids` lists them.';
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE FUNCTION rows_in_ledgers(destination uuid)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT one.kind, ledger.query, currency, sum(count)::bigint, sum(total)::text, 0::bigint
    FROM ledgers AS ledger,
         LATERAL (
             SELECT 'written_off' AS kind, NULL AS currency,
                    written_off_rows(ledger.id)
                        + (SELECT count(*) FROM owed_rows_in(ledger.id) WHERE why = 'held') AS count,
                    NULL::numeric AS total
             UNION ALL
             SELECT 'sent', counted.*
             FROM row_batches AS batch,
                  LATERAL (
                      -- Grouping a union joins the batch's current entries with their amounts in one pass.
                      SELECT currency, count(*), sum(amount)
                      FROM (
                          SELECT max(currency) AS currency, max(amount) AS amount
                          FROM (
                              SELECT position, is_current, NULL AS currency, NULL AS amount
                              FROM row_entries
                              WHERE batch_id = batch.id
                              UNION ALL
                              SELECT position, false, currency, amount
                              FROM row_amounts
                              WHERE batch_id = batch.id
                          ) AS half
                          WHERE position <@ (SELECT (status_of_batch(batch)).held)
                          GROUP BY position
                          HAVING bool_or(is_current)
                      ) AS entry
                      GROUP BY currency
                  ) AS counted
             -- Reading every row of a large ledger would take too long. The next branch counts those from their
             -- batches, without amounts.
             WHERE ledger_id = ledger.id
               AND batch.kind = 'file'
               AND (SELECT sum(rows_taken) FROM row_batches WHERE ledger_id = ledger.id) <= 2000000
             UNION ALL
             SELECT 'sent', NULL, sum(rows_taken) FILTER (WHERE kind = 'file'), NULL
             FROM row_batches
             WHERE ledger_id = ledger.id
             HAVING sum(rows_taken) > 2000000
         ) AS one
    -- These are the ledgers that the open question is about. If it asks whether this destination replaces another
    -- (takeover), they are the other destination's. Nothing is counted for the question about purged rows, or if an
    -- earlier ledger is resumed whatever the person says.
    WHERE ledger.id IN (
        SELECT CASE
            WHEN question = 'takeover' THEN (
                SELECT max(id)
                FROM ledgers
                WHERE destination_id::text = asking.question_about AND query = asking.query AND retired_at IS NULL
            )
            ELSE id
        END
        FROM ledgers AS asking
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND why_ledger_waits(asking) = nullif(why_rows_wait(destination), 'purged')
          AND ledger_to_resume(asking) IS NULL
    )
      AND count > 0
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION rows_in_ledgers IS
    'Counts and sums the rows that could be sent after all if a person answered no to the open question about a '
    'destination''s ledgers (see questions.sql). The kind is sent, or written_off, which includes skipped rows and '
    'rows on hold. `digest` is always 0.';
GRANT EXECUTE ON FUNCTION rows_in_ledgers TO waybill_api;
