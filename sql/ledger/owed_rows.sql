-- Records which rows are owed, and finds out when they have arrived.
--
-- A row that a build or a balance has found is owed until it has arrived in any file, or a person writes it off. A row
-- that drops out of its query can also be withdrawn (withdrawn.sql).
--
-- The parameters `keys` and `digests` are parallel arrays, with the digests of row keys and of the rows' values.
--
-- A caller that changes an owed row must hold the lock on its ledger's row in `ledgers`.

CREATE FUNCTION id_range_of(batch row_batches) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN int8multirange(int8range(
        (SELECT coalesce(max(id), 0) FROM row_batches WHERE ledger_id = batch.ledger_id AND id < batch.id), batch.id,
        '(]'
    ));
END $$;
COMMENT ON FUNCTION id_range_of IS
    'Returns the range of ids that represents a batch in owed_rows.owed_by. It begins just after the ledger''s '
    'previous batch, so the ranges of consecutive batches merge. A row that stays owed through a long outage then '
    'needs only one range.';

CREATE FUNCTION finds_rows_of(batch row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (batch).scope_digest = (other).scope_digest AND coalesce((batch).period_end >= (other).period_end, true)
           AND coalesce((batch).source_time >= (other).source_time, true)
$$;
COMMENT ON FUNCTION finds_rows_of IS
    'True if the query of `batch` can be expected to return the rows that `other` found. False if it may lack them '
    'merely because it has another scope, its period ends earlier, or its source database lagged behind.';

CREATE FUNCTION add_owed_rows(
    batch row_batches, keys uuid[], digests bigint[], reason text, surplus boolean DEFAULT false
)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    id_range int8multirange := id_range_of(batch);
BEGIN
    INSERT INTO owed_rows (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, id_range, digest, reason, batch.id, surplus
    FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_owed_rows = true WHERE id = batch.id AND NOT has_owed_rows AND FOUND;
END $$;
COMMENT ON FUNCTION add_owed_rows IS
    'Records rows that a batch has found as owed, unless they are owed already. `reason` is the value for '
    'owed_rows.why. `surplus` means that the batch left the rows for a later file, so a decision about its own file '
    'does not cover them.';

CREATE FUNCTION note_rows_made_due(of_ledger integer) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- The index on this expression finds the unfinished batches.
    UPDATE row_batches
    SET may_lack_due_rows = true
    WHERE ledger_id = of_ledger
      AND coalesce(built_at, 'infinity') = 'infinity'
      AND is_open
      AND may_lack_due_rows IS NULL;
END $$;
COMMENT ON FUNCTION note_rows_made_due IS
    'Tells the running builds of a ledger that rows have become due, which they may already have passed over. Such a '
    'build marks no row as missing from its query (finish_rows), and creates no pieces (plan_pieces).';

CREATE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    id_range int8multirange := id_range_of(batch);
BEGIN
    -- A row that is still stored as owed gains this batch as one more that owes it. add_owed_rows inserts the others.
    UPDATE owed_rows
    SET owed_by = owed_by + id_range, batch_id = least(batch_id, batch.id), balanced_by = NULL,
        why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_owed_rows = true WHERE id = batch.id AND FOUND;
    PERFORM add_owed_rows(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
    PERFORM note_rows_made_due(batch.ledger_id);
END $$;
COMMENT ON FUNCTION owe_again IS
    'Makes rows that a batch had taken owed again, because they did not arrive or a person has decided to send them '
    'again.';

CREATE FUNCTION link_owed_rows(of_ledger integer, keys uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    send_rule text := (SELECT send FROM ledgers WHERE id = of_ledger);
BEGIN
    UPDATE owed_rows AS owed_row
    SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position
        FROM row_entries AS entry
        WHERE entry.key = owed_row.key
          AND is_current
          -- Under 'once', any version of the row counts. Otherwise the entry must have the owed values, or come from a
          -- batch that read the row later.
          AND (send_rule = 'once' OR entry.digest = owed_row.digest OR entry.batch_id > owed_row.seen_by)
    )
    -- A row with neither a link nor a current entry would not change, so it is not written.
    WHERE key = ANY (keys)
      AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = owed_row.key AND is_current));
END $$;
COMMENT ON FUNCTION link_owed_rows IS
    'Points each of these owed rows to the batch that currently has it, in the owed version or a newer one. If no '
    'batch has it, the link is cleared.';

CREATE FUNCTION mark_owed_rows_seen(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    -- This statement only updates existing rows, although it is written as an upsert.
    INSERT INTO owed_rows AS owed_row (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
    SELECT DISTINCT ON (one.key) one.key, batch.id, '{}', one.digest, 'due', batch.id, entry.batch_id, entry.position
    FROM unnest(keys, digests) AS one (key, digest)
    CROSS JOIN LATERAL (SELECT FROM owed_rows WHERE key = one.key AND batch_id <> batch.id LIMIT 1) AS owed
    LEFT JOIN LATERAL (
        SELECT batch_id, position
        FROM row_entries
        WHERE key = one.key AND is_current AND (batch.send = 'once' OR digest = one.digest OR batch_id = batch.id)
        LIMIT 1
    ) AS entry ON true
    ON CONFLICT (key) DO UPDATE
    SET seen_by = batch.id, is_missing = false, digest = excluded.digest, carried_by = excluded.carried_by,
        position = excluded.position,
        balanced_by = CASE
            WHEN batch.kind = 'skip' OR owed_row_is_blocked(owed_row, excluded.digest) THEN owed_row.balanced_by
        END,
        why = CASE
            WHEN batch.kind = 'skip' OR owed_row_is_blocked(owed_row, excluded.digest) THEN owed_row.why
            ELSE 'due'
        END;
END $$;
COMMENT ON FUNCTION mark_owed_rows_seen IS
    'Records that a batch''s query has selected these rows. For each one that another batch had found and that is '
    'still owed, the selected version becomes the owed one. The row becomes due, unless it is blocked or the batch is '
    'a skip.';

CREATE FUNCTION has_related_ledger(of_batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT count(*) > 1
        FROM ledgers
        WHERE retired_at IS NULL
          AND send <> 'all'
          AND destination_id = (
              SELECT destination_id FROM ledgers WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch)
          )
    );
END $$;
COMMENT ON FUNCTION has_related_ledger IS
    'True if a batch''s destination filters several queries, such as invoices and their lines.';

CREATE FUNCTION owed_row_is_blocked(owed_row owed_rows, offered_digest bigint) RETURNS boolean LANGUAGE sql STABLE
    RETURN CASE
        WHEN (owed_row).why NOT IN ('held', 'late') THEN (owed_row).why = 'unsure'
        WHEN (owed_row).digest = offered_digest THEN true
        ELSE (owed_row).why = 'held' AND has_related_ledger((owed_row).batch_id)
    END;
COMMENT ON FUNCTION owed_row_is_blocked IS
    'True if no build may take an owed row, where `offered_digest` is the digest of the values that the query has '
    'returned. A row that may have been sent already is always blocked. One that is on hold or late is blocked until '
    'its values change. With several queries, a change does not end a hold, because the corrected row would be sent '
    'without the rows that it belongs to.';

CREATE FUNCTION arrived_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (
        SELECT coalesce(range_agg(positions), '{}') FROM jobs_with_batch(batch) WHERE outcome_of_rows(job) = 'arrived'
    );
END $$;
COMMENT ON FUNCTION arrived_rows IS
    'Returns the positions of those rows of a batch that have arrived. For a finished skip, these are the rows that a '
    'person has written off.';

CREATE FUNCTION batches_delivering_owed_rows(of_ledger integer) RETURNS TABLE (payer bigint, arrived int4multirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    -- The loop steps through the distinct values of `carried_by` with one index lookup each, instead of reading all
    -- owed rows. A queued piece is left out only to save time, since none of its rows can have arrived.
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM owed_rows WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (
            SELECT arrived_rows(batch)
            FROM row_batches AS batch
            WHERE id = payer AND ledger_id = of_ledger AND NOT is_queued_piece(job_id)
        );
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION batches_delivering_owed_rows IS
    'Returns each batch of a ledger that has taken owed rows and has arrived at least in part: its id as `payer`, and '
    'the positions that have arrived. The rows at those positions are not owed, even before update_owed_rows has '
    'deleted them from owed_rows.';

CREATE FUNCTION owed_rows_in(of_ledger integer) RETURNS SETOF owed_rows LANGUAGE sql STABLE AS $$
    SELECT owed_row.*
    FROM public.row_batches AS origin
    JOIN public.owed_rows AS owed_row ON owed_row.batch_id = origin.id
    WHERE origin.ledger_id = of_ledger
      AND origin.has_owed_rows
      -- The subquery runs once, and maps each batch's id to its positions that have arrived.
      AND NOT coalesce(
          owed_row.position <@ (
              (SELECT jsonb_object_agg(payer, arrived) FROM public.batches_delivering_owed_rows(of_ledger))
                  ->> carried_by::text
          )::int4multirange,
          false
      )
$$;
COMMENT ON FUNCTION owed_rows_in IS
    'Returns the owed rows of a ledger, without those in owed_rows that have arrived meanwhile.';

CREATE FUNCTION rows_to_owe_again(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.tracks_owed_rows
       OR batch.rows_taken = 0
       OR NOT (batch.is_open OR batch.held <> batch.applied)
       OR is_queued_piece(batch.job_id)
    THEN
        RETURN '{}';
    END IF;
    -- These are the positions that the ledger still counts as sent, less those that can still arrive. The ranges may
    -- have no upper end, so the intersection (`*`) cuts them to the rows that the batch has read.
    RETURN (batch.applied - (status_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
COMMENT ON FUNCTION rows_to_owe_again IS
    'Returns the positions of those rows of a batch that did not arrive, and that the ledger does not yet list as owed '
    'again. The next build records them as owed. Until then, a replacement can send the kept file.';

CREATE FUNCTION may_repeat_found_file(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.send = 'once'
       AND EXISTS (SELECT FROM row_batches WHERE ledger_id = batch.ledger_id AND revived_at > batch.began_at);
END $$;
COMMENT ON FUNCTION may_repeat_found_file IS
    'True if a file of the same ledger has turned out to have arrived since this batch began. Otherwise '
    'is_in_earlier_file is false for all its rows, and need not be called.';

CREATE FUNCTION is_held_by_found_file(key_digest uuid, batch row_batches) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.active_entries_of_row(key_digest) WHERE batch_id + 0 < batch.id);
END $$;
COMMENT ON FUNCTION is_held_by_found_file IS
    'True if a row of this batch also counts as sent by an earlier one, whose file has turned up since. The row is '
    'then not owed, even if this batch does not arrive. Test may_repeat_found_file first.';

CREATE FUNCTION report_stuck_owed_rows(of_ledger integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The problem reports nothing new about the file, so it must not undo an earlier decision to give the file up.
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin
    JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE ledger_id = of_ledger
      AND has_owed_rows
      AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- This check prevents a deadlock. ON CONFLICT alone would wait for a transaction that is changing the open
      -- problem, and that transaction may be waiting for our lock on the ledger.
      AND NOT EXISTS (
          SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL
      )
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION report_stuck_owed_rows IS
    'Opens a problem for each delivery of a ledger with owed rows that will not be sent until a person acts, or whose '
    'builder reported fewer rows than it received.';

CREATE FUNCTION batches_of_delivery(tenant uuid, of_key text) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
    WHERE job.tenant_id = tenant AND job.delivery_key = of_key AND batch.send <> 'all';
END $$;
COMMENT ON FUNCTION batches_of_delivery IS
    'Returns the batches of all jobs and attempts of a delivery key, except those that were taken under send = "all".';

CREATE FUNCTION rows_owed_by(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    -- The three branches find the stored owed rows of an ordinary batch, those of a piece's batch, and the rows that
    -- did not arrive but are not yet stored as owed.
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           -- This is `is_carried`: another batch has the row, is not settled, and has no rows that failed to arrive.
           coalesce(
               carried_by <@ (
                   SELECT range_agg(int8range(id, id + 1))
                   FROM public.row_batches AS other
                   WHERE ledger_id = batch.ledger_id
                     AND is_open
                     AND id <> batch.id
                     AND isempty(public.rows_to_owe_again(other))
               ),
               false
           ),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.owed_rows_in(batch.ledger_id)
    -- As a subquery, this test runs once and can skip the whole branch. `owed_by @> batch.id` implies the two
    -- comparisons before it, which are there because an index can use them.
    WHERE (SELECT NOT public.is_batch_of_piece(batch))
      AND batch_id <= batch.id
      AND upper(owed_by) > batch.id
      AND owed_by @> batch.id
      -- The watermark of a new ledger starts at 1970, so that ledger finds the owed rows of a retired one again. A
      -- retired ledger therefore owes only the rows that are missing from the query.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.ledgers WHERE id = batch.ledger_id))
    UNION ALL
    SELECT *, false
    FROM public.owed_rows_of_piece(batch)
    WHERE (SELECT public.is_batch_of_piece(batch))
    UNION ALL
    SELECT key, 'due', false, false, false
    FROM public.row_entries
    WHERE batch_id = batch.id
      AND is_current
      AND position <@ (SELECT public.rows_to_owe_again(batch))
      AND NOT ((SELECT public.may_repeat_found_file(batch)) AND public.is_held_by_found_file(key, batch))
      AND (
          SELECT retired_at IS NULL AND NOT isempty(public.rows_to_owe_again(batch))
          FROM public.ledgers
          WHERE id = batch.ledger_id
      )
$$;
COMMENT ON FUNCTION rows_owed_by IS
    'Returns the rows that a batch has found, and that are neither delivered nor in its own waiting file. The same key '
    'may be returned twice. `why` is owed_rows.why, or missing. `is_carried` means that the row is in another batch '
    'that may still arrive, and `is_surplus` that this batch left it for a later file.';

CREATE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL
        AND (
            batch.kind = 'skip'
            OR EXISTS (SELECT FROM jobs_with_batch(batch) WHERE outcome_of_rows(job) = 'arrived')
                AND NOT (status_of_batch(batch)).is_open
            -- A batch without rows needs no file if its job had nothing to send, or is a run (`last_piece` is set),
            -- whose pieces have batches of their own.
            OR batch.rows_taken = 0
                AND EXISTS (
                    SELECT FROM export_jobs
                    JOIN deliveries USING (tenant_id, delivery_key)
                    WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)
                )
        );
END $$;
COMMENT ON FUNCTION batch_has_arrived IS
    'True if a batch is complete and was delivered, was a skip, had nothing to send, or has passed all its rows on to '
    'pieces.';
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE FUNCTION is_accounted_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.tracks_owed_rows
        AND (SELECT retired_at IS NULL FROM ledgers WHERE id = batch.ledger_id)
        AND (
            batch.built_at IS NOT NULL
            -- If a build broke off, it is unknown which rows it would have found. They are accounted for only if a
            -- later batch has queried the same span of time (from `since` to `covers_until`) and has arrived. That does
            -- not apply if the query of the active version uses :period_start, which hides older rows.
            OR EXISTS (
                SELECT FROM row_batches AS later
                WHERE ledger_id = batch.ledger_id
                  AND scope_digest = batch.scope_digest
                  AND id > batch.id
                  AND since <= batch.since
                  AND covers_until >= least(batch.began_at, batch.period_end)
                  AND batch_has_arrived(later)
            )
                AND NOT EXISTS (
                    SELECT FROM ledgers AS ledger
                    JOIN destination_versions USING (destination_id)
                    WHERE ledger.id = batch.ledger_id
                      AND active_since IS NOT NULL
                      AND 'period_start' = ANY (parameters)
                )
        );
END $$;
COMMENT ON FUNCTION is_accounted_for IS
    'True if the ledger knows every row that a batch should have taken, so that none is lost if its file is never '
    'sent.';

CREATE FUNCTION owed_rows_of_piece(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_owed_rows THEN
        RETURN;
    END IF;
    -- The owed rows are grouped by the batch that has taken them since, so that its status is computed only once. Those
    -- that have arrived in that batch are then left out.
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person,
           coalesce(carrying_batch.is_open, false)
    FROM (
        SELECT (owed_row).carried_by, array_agg(owed_row) AS owed_rows
        FROM (
            SELECT (SELECT stored FROM owed_rows AS stored WHERE stored.key = entry.key) AS owed_row
            FROM row_entries AS entry
            WHERE batch_id = batch.id
            OFFSET 0
        ) AS found
        WHERE (owed_row).owed_by @> batch.id
        GROUP BY 1
    ) AS owed
    LEFT JOIN LATERAL (
        SELECT arrived_rows(other) AS arrived,
               is_open AND id <> batch.id AND isempty(rows_to_owe_again(other)) AS is_open
        FROM row_batches AS other
        WHERE id = owed.carried_by
        OFFSET 0
    ) AS carrying_batch ON true
    CROSS JOIN LATERAL (
        SELECT * FROM unnest(owed.owed_rows) WHERE NOT coalesce(position <@ carrying_batch.arrived, false) OFFSET 0
    ) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM ledgers WHERE id = batch.ledger_id);
END $$;
COMMENT ON FUNCTION owed_rows_of_piece IS
    'Returns the owed rows of a piece''s batch, for rows_owed_by. It looks them up by their keys, because the batches '
    'of thousands of other pieces may have owed rows too.';

CREATE FUNCTION pieces_owe_rows(of_run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS piece,
               LATERAL (
                   SELECT batch
                   FROM row_batches AS batch
                   -- A delivered piece can owe rows only if its batch has one of these two marks.
                   WHERE job_id = piece.id AND (piece.status <> 'Completed' OR was_passed OR has_owed_rows)
                   OFFSET 0
               ) AS piece_batch
        WHERE piece_of = of_run AND EXISTS (SELECT FROM rows_owed_by(batch) OFFSET 0)
    );
END $$;
COMMENT ON FUNCTION pieces_owe_rows IS
    'True if a piece of the run owes rows: they must still go into another file, or that file has yet to arrive.';
