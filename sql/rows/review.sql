-- Brings the ledger up to date with the outcomes of files. The rows of a file that did not arrive become owed again and
-- go into a later file. The rows of a file that has arrived, or may have, do not.
--
-- review_row_batch recomputes a batch's `held` and `is_open` from its jobs. apply_row_batch then updates its entries in
-- short steps, one chunk of 16,384 positions (`position >> 14`) at a time.

CREATE FUNCTION reopen_refusals(batch row_batches) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    refused export_jobs;
BEGIN
    FOR refused IN
        SELECT (job).*
        FROM jobs_with_batch(batch)
        WHERE (SELECT result FROM job_answers WHERE job_id = (job).id) IN ('partly_accepted', 'refused')
    LOOP
        -- ON CONFLICT alone would wait for a transaction that is changing the open problem. That transaction may be
        -- waiting for the ledger's lock, which would be a deadlock.
        CONTINUE WHEN EXISTS (
            SELECT FROM problems
            WHERE tenant_id = refused.tenant_id AND delivery_key = main_delivery_key(refused) AND closed_at IS NULL
        );
        -- main_delivery_key is the job's delivery key or, for a member of a set, that of the set.
        INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
        SELECT refused.tenant_id, refused.destination_id, main_delivery_key(refused), true
        FROM delivery_state(refused.tenant_id, main_delivery_key(refused))
        WHERE state IN ('rows_refused', 'contradicted')
        ON CONFLICT DO NOTHING;
    END LOOP;
END $$;
COMMENT ON FUNCTION reopen_refusals IS
    'Reopens the problems of the files of a batch that the partner has refused wholly or partly. A newer version of a '
    'refused row closes such a problem, so it must open again if that version does not arrive.';

-- These statements avoid joins, so that the planner cannot choose to compare every key with every entry.
CREATE FUNCTION choose_current_entries(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    revived bigint[];
BEGIN
    UPDATE row_entries AS entry
    SET is_current = false
    WHERE key = ANY (keys)
      AND is_current
      AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM active_entries_of_row(entry.key));
    WITH chosen AS (
        UPDATE row_entries
        SET is_current = true
        WHERE ctid = ANY (ARRAY(
            SELECT (
                SELECT ctid
                FROM row_entries
                WHERE key = one
                  AND NOT is_current
                  AND batch_id + 0 = (SELECT max(batch_id) FROM active_entries_of_row(one))
            )
            FROM unnest(keys) AS one
        ))
        RETURNING batch_id
    )
    SELECT array_agg(DISTINCT batch_id)
    INTO revived
    FROM chosen;
    PERFORM reopen_refusals(batch) FROM row_batches AS batch WHERE id = ANY (revived);
END $$;
COMMENT ON FUNCTION choose_current_entries IS
    'Makes the latest active entry of each of these rows its current one. An entry is active if its row has arrived or '
    'still may, and no person has marked it to be sent again.';

CREATE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- The positions in which `held` and `applied` differ. One call handles the first chunk that has any.
    stale int4multirange := (
        (batch.held - batch.applied) + (batch.applied - batch.held)
    ) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    stale_part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(
        SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ stale_part
    );
    PERFORM owe_again(batch, array_agg(key), array_agg(digest))
    FROM row_entries
    WHERE batch.tracks_owed_rows
      AND batch_id = batch.id
      AND position >> 14 = chunk
      AND position <@ (stale_part - batch.held)
      AND released_by IS NULL;
    -- Only a file that has passed cutoff 2, the authorization to send, can later turn out to have arrived, so the
    -- entries of other files can be deleted. Those of a file that an approver has refused stay, to be compared with the
    -- rows of the next file. Those of a piece stay too, because its owed rows are looked up through them.
    IF NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at IS NOT NULL)
       AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE id = batch.job_id AND is_refused(job))
       AND NOT is_batch_of_piece(batch)
    THEN
        DELETE FROM row_entries
        WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (stale_part - batch.held);
        DELETE FROM row_labels
        WHERE batch_id = batch.id
          AND position >= lower(stale_part)
          AND position < upper(stale_part)
          AND position <@ (stale_part - batch.held);
        -- Move the amounts to the owed rows. This is an update written as an upsert, so that each owed row is found
        -- through the index. It never inserts a row.
        WITH gone AS (
            DELETE FROM row_amounts
            WHERE batch_id = batch.id
              AND position >= lower(stale_part)
              AND position < upper(stale_part)
              AND position <@ (stale_part - batch.held)
            RETURNING *
        )
        INSERT INTO owed_rows (key, batch_id, owed_by, why, seen_by, amount, currency)
        SELECT DISTINCT ON (key) key, batch.id, '{}', 'due', batch.id, amount, currency
        FROM gone
        WHERE (SELECT true FROM owed_rows WHERE key = gone.key)
        ON CONFLICT (key) DO UPDATE
        SET amount = excluded.amount, currency = excluded.currency;
    END IF;
    PERFORM choose_current_entries(keys);
    PERFORM link_owed_rows(batch.ledger_id, keys);
    UPDATE row_batches SET applied = (applied - stale_part) + (held * stale_part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS
    'Applies a change of a batch''s held positions to at most 16,384 of its rows. Rows that did not arrive become owed '
    'again, and the current entry of each row is chosen anew.';

CREATE FUNCTION review_row_batch(of_batch bigint, may_owe_again boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    batch_status record := status_of_batch(batch);
    read_positions int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_owe_again THEN
        batch_status.held := batch_status.held + batch.held;
        batch_status.is_open := true;
    END IF;
    -- If the batch does not track owed rows, only an earlier watermark makes the query find its undelivered rows again.
    IF NOT batch.tracks_owed_rows AND batch.rows_taken > 0
       AND NOT isempty((batch.held - batch_status.held) * read_positions)
    THEN
        PERFORM rewind_watermark(batch);
    END IF;
    UPDATE row_batches
    SET held = batch_status.held, is_open = batch_status.is_open,
        -- A build that ended before it had read all rows must not move the watermark.
        covers_until = CASE WHEN built_at IS NOT NULL OR batch_status.is_open THEN covers_until END,
        -- Rows that the builder dropped need no attention if the whole file is owed again.
        rows_dropped = CASE WHEN isempty(batch_status.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ batch_status.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE
            WHEN isempty((batch_status.held - held) * read_positions) THEN revived_at ELSE clock_timestamp()
        END
    WHERE id = of_batch AND (held, is_open) <> (batch_status.held, batch_status.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS
    'Stores the status of a batch, as it follows from the state of its jobs. If may_owe_again is false, the batch '
    'stays open and none of its rows becomes owed again, so that a replacement can still send them from the kept file.';

CREATE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM ledgers WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        -- The argument false (may_owe_again) keeps the batch open, so that none of its rows becomes owed again yet.
        PERFORM review_row_batch(batch_id, false)
        FROM export_jobs AS job, rows_in_file_of(job)
        WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
COMMENT ON FUNCTION reopen_rows IS
    'Reviews the batches of the delivery with the key of_key, after its recorded outcome was corrected or '
    'contradicted. Rows that may have arrived count as already sent at once, without waiting for the next build.';

CREATE FUNCTION update_owed_rows(of_ledger integer) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    delivered record;
    handled bigint := 0;
    removed bigint;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE ledger_id = of_ledger AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        -- One call can handle many small batches. The overhead of each batch is about the cost of 64 rows.
        handled := handled + batch.rows_taken + 64;
        EXIT WHEN handled >= 16384;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    ELSIF NOT EXISTS (SELECT FROM row_batches WHERE ledger_id = of_ledger AND has_owed_rows) THEN
        RETURN false;
    END IF;
    -- Delete the owed rows that a later file has delivered. `payer` is the id of that file's batch, to which
    -- `carried_by` points. The limits in this function keep each call, and so the lock on the ledger, short.
    FOR delivered IN SELECT * FROM batches_delivering_owed_rows(of_ledger) LOOP
        DELETE FROM owed_rows
        WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM owed_rows WHERE carried_by = delivered.payer AND position <@ delivered.arrived LIMIT 65536
        ));
        GET DIAGNOSTICS removed = ROW_COUNT;
        handled := handled + removed;
        EXIT WHEN handled >= 65536;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    END IF;
    -- A batch keeps `has_owed_rows` while it has rows that its builder dropped, because those still need attention.
    UPDATE row_batches AS origin
    SET has_owed_rows = false
    WHERE ledger_id = of_ledger
      AND has_owed_rows
      AND rows_dropped = 0
      AND (SELECT true FROM owed_rows WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM report_stuck_owed_rows(of_ledger);
    RETURN false;
END $$;
COMMENT ON FUNCTION update_owed_rows IS
    'Does one short step of updating a ledger''s owed rows: it adds rows whose file did not arrive, or removes rows '
    'that have been delivered. Returns true if the caller must call it again.';
