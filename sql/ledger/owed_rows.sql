-- A row that a build or a balance has found is owed until it has arrived, in whichever file, or a person writes it off.
-- A row that leaves its query can also be withdrawn (withdrawn.sql).
-- Whoever changes a debt holds the lock of its record.

CREATE FUNCTION id_range_of(batch row_batches) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN int8multirange(int8range(
        (SELECT coalesce(max(id), 0) FROM row_batches WHERE record_id = batch.record_id AND id < batch.id), batch.id,
        '(]'
    ));
END $$;
COMMENT ON FUNCTION id_range_of IS
    'The ids that stand for a batch in owed_by. Those of consecutive batches touch, so a long outage makes one range.';

CREATE FUNCTION covers_batch(own row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (own).scope_digest = (other).scope_digest AND coalesce((own).period_end >= (other).period_end, true)
           AND coalesce((own).source_time >= (other).source_time, true)
$$;
COMMENT ON FUNCTION covers_batch IS
    'False if a batch may lack rows of another just because of its scope, its period or the lag of its source.';

CREATE FUNCTION add_owed_rows(batch row_batches, keys uuid[], digests bigint[], reason text,
    surplus boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    span int8multirange := id_range_of(batch);
BEGIN
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, span, digest, reason, batch.id, surplus
    FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND NOT has_debts AND FOUND;
END $$;
COMMENT ON FUNCTION add_owed_rows IS 'Records that a batch has found these rows, unless they are owed already.';

CREATE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    span int8multirange := id_range_of(batch);
BEGIN
    UPDATE row_debts
    SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id), balanced_by = NULL,
        why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_owed_rows(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
COMMENT ON FUNCTION owe_again IS
    'Records that a batch owes rows that it had taken, because they did not arrive or were released.';

CREATE FUNCTION link_owed_rows(of_record integer, keys uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    rule text := (SELECT send FROM row_records WHERE id = of_record);
BEGIN
    UPDATE row_debts AS debt
    SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position
        FROM row_entries AS entry
        WHERE entry.key = debt.key
          AND is_current
          AND (rule = 'once' OR entry.digest = debt.digest OR entry.batch_id > debt.seen_by)
    )
    WHERE key = ANY (keys)
      AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = debt.key AND is_current));
END $$;
COMMENT ON FUNCTION link_owed_rows IS
    'Ties each of these debts to the batch that has its row now, in the owed version or a newer one.';

CREATE FUNCTION mark_owed_rows_seen(own row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- This form finds each debt by its index, whatever the planner believes of the table's size.
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
    SELECT DISTINCT ON (one.key) one.key, own.id, '{}', one.digest, 'due', own.id, entry.batch_id, entry.position
    FROM unnest(keys, digests) AS one (key, digest)
    CROSS JOIN LATERAL (SELECT FROM row_debts WHERE key = one.key AND batch_id <> own.id LIMIT 1) AS owed
    LEFT JOIN LATERAL (
        SELECT batch_id, position
        FROM row_entries
        WHERE key = one.key AND is_current AND (own.send = 'once' OR digest = one.digest OR batch_id = own.id)
        LIMIT 1
    ) AS entry ON true
    ON CONFLICT (key) DO UPDATE
    SET seen_by = own.id, is_missing = false, digest = excluded.digest, carried_by = excluded.carried_by,
        position = excluded.position,
        balanced_by = CASE WHEN own.kind = 'skip' OR owed_row_is_blocked(debt, excluded.digest)
            THEN debt.balanced_by END,
        why = CASE WHEN own.kind = 'skip' OR owed_row_is_blocked(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
COMMENT ON FUNCTION mark_owed_rows_seen IS
    'Notes that a batch was offered these rows. The offered version takes over a debt.';

CREATE FUNCTION owed_row_is_blocked(debt row_debts, offered bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (debt).why = 'unsure' OR ((debt).why IN ('held', 'late') AND (debt).digest = offered);
COMMENT ON FUNCTION owed_row_is_blocked IS
    'True if no build may take an owed row. A held or late row is free once its values have changed.';

CREATE FUNCTION arrived_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (SELECT coalesce(range_agg(positions), '{}') FROM jobs_with_batch(batch)
    WHERE outcome_of_rows(job) = 'arrived');
END $$;
COMMENT ON FUNCTION arrived_rows IS 'The positions of a batch that have arrived, or that a person has written off.';

CREATE FUNCTION batches_delivering_owed_rows(of_record integer) RETURNS TABLE (payer bigint, arrived int4multirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM row_debts WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (
            SELECT arrived_rows(batch)
            FROM row_batches AS batch
            WHERE id = payer AND record_id = of_record AND NOT is_queued_piece(job_id)
        );
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION batches_delivering_owed_rows IS
    'The batches in which owed rows have arrived. Those debts are over, also before update_owed_rows has removed them.';

CREATE FUNCTION owed_rows_in(of_record integer) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.row_batches AS origin
    JOIN public.row_debts AS debt ON debt.batch_id = origin.id
    WHERE origin.record_id = of_record
      AND origin.has_debts
      AND NOT coalesce(
          debt.position <@ (
              (SELECT jsonb_object_agg(payer, arrived)
              FROM public.batches_delivering_owed_rows(of_record)) ->> carried_by::text
          )::int4multirange,
          false
      )
$$;
COMMENT ON FUNCTION owed_rows_in IS 'The debts of a record whose rows have not arrived.';

CREATE FUNCTION rows_to_owe_again(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.counts_debts
       OR batch.rows_taken = 0
       OR NOT (batch.is_open OR batch.held <> batch.applied)
       OR is_queued_piece(batch.job_id)
    THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (status_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
COMMENT ON FUNCTION rows_to_owe_again IS
    'The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can '
    'send the kept file.';

CREATE FUNCTION report_stuck_owed_rows(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin
    JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record
      AND has_debts
      AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
      AND NOT EXISTS (
          SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL
      )
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION report_stuck_owed_rows IS
    'Opens a problem for each file whose owed rows do not leave by themselves.';

CREATE FUNCTION batches_of_delivery(tenant uuid, key text) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
    WHERE job.tenant_id = tenant AND job.delivery_key = key AND batch.send <> 'all';
END $$;
COMMENT ON FUNCTION batches_of_delivery IS
    'The batches of all attempts and jobs of a delivery key, under once or changes.';

CREATE FUNCTION rows_owed_by(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           coalesce(
               carried_by <@ (
                   SELECT range_agg(int8range(id, id + 1))
                   FROM public.row_batches AS other
                   WHERE record_id = batch.record_id
                     AND is_open
                     AND id <> batch.id
                     AND isempty(public.rows_to_owe_again(other))
               ),
               false
           ),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.owed_rows_in(batch.record_id)
    WHERE (SELECT NOT public.is_batch_of_piece(batch))
      AND batch_id <= batch.id
      AND upper(owed_by) > batch.id
      AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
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
      AND (
          SELECT retired_at IS NULL AND NOT isempty(public.rows_to_owe_again(batch))
          FROM public.row_records
          WHERE id = batch.record_id
      )
$$;
COMMENT ON FUNCTION rows_owed_by IS
    'The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come '
    'twice.';

CREATE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL
        AND (
            batch.kind = 'skip'
            OR EXISTS (SELECT FROM jobs_with_batch(batch) WHERE outcome_of_rows(job) = 'arrived')
                AND NOT (status_of_batch(batch)).is_open
            OR batch.rows_taken = 0
                AND EXISTS (
                    SELECT FROM export_jobs
                    JOIN deliveries USING (tenant_id, delivery_key)
                    WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)
                )
        );
END $$;
COMMENT ON FUNCTION batch_has_arrived IS
    'True of a batch that was delivered or skipped, that had nothing to send, or whose rows have all gone to pieces.';
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE FUNCTION is_accounted_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.counts_debts
        AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id)
        AND (
            batch.built_at IS NOT NULL
            -- Nobody knows which rows a build would have found after it broke off, unless a later one has asked for the
            -- same time.
            OR EXISTS (
                SELECT FROM row_batches AS later
                WHERE record_id = batch.record_id
                  AND scope_digest = batch.scope_digest
                  AND id > batch.id
                  AND since <= batch.since
                  AND covers_until >= least(batch.began_at, batch.period_end)
                  AND batch_has_arrived(later)
            )
                AND NOT EXISTS (
                    SELECT FROM row_records AS known
                    JOIN destination_versions USING (destination_id)
                    WHERE known.id = batch.record_id
                      AND in_force_since IS NOT NULL
                      AND 'period_start' = ANY (parameters)
                )
        );
END $$;
COMMENT ON FUNCTION is_accounted_for IS 'True if the record knows every row that a batch should have taken.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION owed_rows_of_piece(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person,
           coalesce(carrier.is_open, false)
    FROM (
        SELECT (debt).carried_by, array_agg(debt) AS debts
        FROM (
            SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt
            FROM row_entries AS entry
            WHERE batch_id = batch.id
            OFFSET 0
        ) AS found
        WHERE (debt).owed_by @> batch.id
        GROUP BY 1
    ) AS owed
    LEFT JOIN LATERAL (
        SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id
            AND isempty(rows_to_owe_again(other)) AS is_open
        FROM row_batches AS other
        WHERE id = owed.carried_by
        OFFSET 0
    ) AS carrier ON true
    CROSS JOIN LATERAL (
        SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0
    ) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
COMMENT ON FUNCTION owed_rows_of_piece IS
    'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts '
    'too.';

CREATE FUNCTION pieces_owe_rows(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS piece,
               LATERAL (
                   SELECT batch
                   FROM row_batches AS batch
                   WHERE job_id = piece.id AND (piece.status <> 'Completed' OR was_passed OR has_debts)
                   OFFSET 0
               ) AS own
        WHERE piece_of = run AND EXISTS (SELECT FROM rows_owed_by(batch) OFFSET 0)
    );
END $$;
COMMENT ON FUNCTION pieces_owe_rows IS
    'True if rows that a piece of the run had must still go into another file, or arrive in it.';
