-- Creates the pieces of a run. A run is a job whose query result is divided into several deliveries, its pieces. Each
-- piece is an ordinary delivery with its own kept file, and its own batch of rows in the ledger (`row_batches`).
--
-- After its build, a run first records how many pieces it has (plan_pieces), and then creates them a few at a time
-- (add_pieces). If it is interrupted, the rows of the missing pieces are due again at its next build.

-- Two builds at once would each take some of the due rows, so the lines of one order could end up in two pieces. A job
-- builds unless it has a fixed kept file, as every piece does. A build whose host has died counts until recovery has
-- requeued its job, because the rows that it took are not due before then.
CREATE FUNCTION waits_for_build(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = job.id AND is_fixed)
       AND (SELECT rules @? '$.rows.queries.*.in_pieces' FROM public.destinations WHERE id = job.destination_id)
       AND EXISTS (
           SELECT FROM public.export_jobs AS other
           WHERE destination_id = job.destination_id
             AND status = 'Running'
             AND (SELECT true FROM public.kept_files WHERE job_id = other.id AND is_fixed) IS NULL
       );
END $$;
COMMENT ON FUNCTION waits_for_build IS
    'True for a queued run that must wait because another run of its destination is building its pieces.';
GRANT EXECUTE ON FUNCTION waits_for_build TO PUBLIC;

-- This is volatile, so the statement after the advisory lock sees what the lock's previous holder committed.
CREATE FUNCTION admit_build(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- admit_claim takes the same lock.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1))
    FROM public.destinations
    WHERE id = job.destination_id;
    RETURN (SELECT NOT public.waits_for_build(job));
END $$;
COMMENT ON FUNCTION admit_build IS
    'True if a run may be claimed, because no other run of its destination is building. Other claims at its endpoint '
    'wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_build TO PUBLIC;

CREATE FUNCTION obstacle_to_pieces(of_job uuid, attempt uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    this_job export_jobs;
BEGIN
    -- A cancellation takes this lock too. So it either sees a new piece, or commits first and prevents its creation.
    SELECT * INTO this_job
    FROM export_jobs
    WHERE id = of_job AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    RETURN CASE
        WHEN this_job.id IS NULL OR job_in_recovery_mode(this_job) THEN 'NotOwner'
        WHEN this_job.stop_request_id IS NOT NULL THEN 'StopRecorded'
        WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = this_job.tenant_id AND job_id = of_job)
            THEN 'Canceled'
        WHEN kept_file_rules_of(this_job) @> '{"approval": true}' THEN 'NeedsApproval'
    END;
END $$;
COMMENT ON FUNCTION obstacle_to_pieces IS
    'Locks the job of a run, and returns why this attempt must not create pieces: NotOwner (the attempt does not own '
    'the job, or the job is in recovery mode), StopRecorded (a stop was requested), Canceled (the run was canceled '
    'after some pieces were sent) or NeedsApproval (the destination requires approval). Null if it may.';

CREATE FUNCTION plan_pieces(of_job uuid, attempt uuid, keys text[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(of_job, attempt);
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    -- The build may have taken only the later lines of an order that became due meanwhile.
    ELSIF EXISTS (SELECT FROM row_batches WHERE job_id = of_job AND attempt_id = attempt AND may_lack_due_rows) THEN
        RETURN 'RowsMovedOn';
    ELSIF EXISTS (
        SELECT FROM unnest(keys) AS key
        WHERE (SELECT true FROM deliveries WHERE tenant_id = this_job.tenant_id AND delivery_key = key)
    ) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE deliveries
    SET last_piece = coalesce(last_piece, 0) + cardinality(keys),
        planned_pieces = (
            SELECT count(*) FROM export_jobs WHERE piece_of = original_job_id AND replaces_job_id IS NULL
        ) + cardinality(keys),
        pieces_built_at = (SELECT max(began_at) FROM row_batches WHERE job_id = of_job AND attempt_id = attempt)
    WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key;
    -- Free the file names of failed pieces whose rows are all owed again (`row_batches.held` is empty). Such a piece
    -- can never be sent, and the new piece that has its rows may need the same name.
    DELETE FROM final_names
    WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT reserved.ctid
            FROM final_name_uses AS used
            JOIN final_names AS reserved USING (endpoint, directory, folded_name, job_id)
            WHERE job_id = failed.id
        )
        FROM export_jobs AS failed
        WHERE destination_id = this_job.destination_id
          AND status = 'Failed'
          AND piece_of IS NOT NULL
          AND (
              SELECT bool_and(isempty(held)) FROM row_batches WHERE job_id = coalesce(failed.replaces_job_id, failed.id)
          )
    ));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION plan_pieces IS
    'Records that a build has produced pieces with these delivery keys, before any of them is created. Returns Done, '
    'KeyTaken if one of the keys exists, RowsMovedOn if rows became due during the build, or the result of '
    'obstacle_to_pieces.';
GRANT EXECUTE ON FUNCTION plan_pieces TO waybill_worker;

CREATE FUNCTION divide_batch(run_batch bigint, piece_batches bigint[], starts integer[], until integer) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
BEGIN
    -- width_bucket returns the index of the last start that is not above the position, which selects the row's piece.
    WITH moved AS (
        UPDATE row_entries
        SET batch_id = piece_batches[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE batch_id = run_batch
          -- The index is on (batch_id, position >> 14), so this redundant condition lets it narrow the search.
          AND position >> 14 BETWEEN starts[1] >> 14 AND until >> 14
          AND position >= starts[1]
          AND position < until
        RETURNING key
    )
    SELECT coalesce(array_agg(key), '{}')
    INTO keys
    FROM moved;
    UPDATE row_amounts
    SET batch_id = piece_batches[width_bucket(position, starts)],
        position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = run_batch AND position >= starts[1] AND position < until;
    UPDATE row_labels
    SET batch_id = piece_batches[width_bucket(position, starts)],
        position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = run_batch AND position >= starts[1] AND position < until;
    IF EXISTS (SELECT FROM owed_rows WHERE carried_by = run_batch) THEN
        UPDATE owed_rows
        SET carried_by = piece_batches[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        -- Without `+ 0`, the index on `carried_by` would be used to read all owed rows of the run for each call.
        WHERE key = ANY (keys) AND carried_by + 0 = run_batch;
    END IF;
    -- The pieces' batches have their own counts of rows taken and dropped.
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = run_batch;
END $$;
COMMENT ON FUNCTION divide_batch IS
    'Moves consecutive rows of run_batch to piece_batches. piece_batches[i] gets the rows from position starts[i] up '
    'to the next start, and the last one those up to until, which is excluded. Positions in each new batch begin at 0.';

CREATE FUNCTION add_pieces(of_job uuid, attempt uuid, pieces jsonb, keep_for interval) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(of_job, attempt);
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    -- Pieces inherit the run's `not_after`, unless a person has retried the run.
    send_until timestamptz := (
        SELECT not_after
        FROM deliveries
        WHERE tenant_id = this_job.tenant_id
          AND delivery_key = this_job.delivery_key
          AND (this_job.replaces_job_id IS NULL OR this_job.standing_order_id IS NOT NULL)
    );
    positions int4range := int4range((pieces #>> '{0,start}')::integer, (pieces #>> '{-1,end}')::integer);
    here record := database_history();
    run_batch row_batches;
    piece record;
    piece_batch bigint;
    piece_batches bigint[];
    starts integer[];
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    END IF;
    -- Lock the destination's ledgers, so that the rows cannot change between the check and the move.
    PERFORM FROM ledgers
    WHERE destination_id = this_job.destination_id AND retired_at IS NULL
    ORDER BY id
    FOR NO KEY UPDATE;
    SELECT * INTO STRICT run_batch FROM row_batches WHERE job_id = of_job AND attempt_id = attempt;
    -- The argument false (is_resend) says that the pieces are not resends of an earlier file.
    IF obstacle_of_rows(run_batch.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    IF pieces #>> '{0,serial}' IS NOT NULL THEN
        -- confirm_last_serial takes this lock too.
        PERFORM pg_advisory_xact_lock(hashtextextended(this_job.destination_id::text, 2));
        -- Setting `spent_through` means that these numbers are never freed for reuse. So a piece that is in a backup
        -- still owns its number after a restore.
        UPDATE serial_numbers
        SET last = (pieces #>> '{-1,serial}')::bigint, spent_through = (pieces #>> '{-1,serial}')::bigint
        WHERE destination_id = this_job.destination_id
          AND (next_serial(destination_id, NULL)).number = (pieces #>> '{0,serial}')::bigint
          AND NOT serial_needs_confirmation(destination_id);
        IF NOT FOUND THEN
            RETURN 'CounterMovedOn';
        END IF;
    END IF;
    FOR piece IN
        SELECT gen_random_uuid() AS job, * FROM jsonb_to_recordset(pieces) AS one (
            key text, value text, serial bigint, start integer, "end" integer, taken integer, dropped integer,
            upload_id uuid, clear_upload_id uuid, name text, row_count bigint, is_encrypted boolean)
    LOOP
        PERFORM FROM uploads WHERE id = piece.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
        END IF;
        INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, piece_value)
        VALUES (this_job.tenant_id, piece.key, piece.job, send_until, piece.value);
        INSERT INTO export_jobs (
            id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, created_at,
            woken_at, known_system, known_timeline, trace_parent, piece_of, built_by
        )
        VALUES (
            piece.job, this_job.tenant_id, 'Queued', 1, this_job.destination_id, this_job.scope, this_job.priority,
            piece.key, this_job.created_by, clock_timestamp(), clock_timestamp(), here.system, here.timeline,
            this_job.trace_parent, coalesce(this_job.replaces_job_id, of_job), this_job.built_by
        );
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, row_count, is_encrypted, is_fixed, keep, needs_second_person,
            serial
        )
        VALUES (
            piece.job, piece.upload_id, piece.clear_upload_id, piece.name, piece.row_count, piece.is_encrypted, true,
            keep_for, false, piece.serial
        );
        INSERT INTO order_positions (
            original_job_id, destination_id, serial, round, counted_on, day_serial, rows_before
        )
        SELECT piece.job, destination_id, piece.serial, round, counts.*
        FROM serial_numbers, next_counts(destination_id, time_in_names(of_job), piece.serial) AS counts
        WHERE destination_id = this_job.destination_id AND piece.serial IS NOT NULL;
        -- The piece's batch copies the facts of the build. Its rows are owed again if the file does not arrive, and it
        -- needs attention if the builder has dropped some.
        INSERT INTO row_batches (
            ledger_id, kind, job_id, attempt_id, send, began_at, built_at, scope_digest, since, tracks_owed_rows,
            period_end, source_time, rows_read, rows_taken, rows_dropped, has_owed_rows, latest_creation
        )
        VALUES (
            run_batch.ledger_id, 'file', piece.job, attempt, run_batch.send, run_batch.began_at, run_batch.built_at,
            run_batch.scope_digest, run_batch.since, true, run_batch.period_end, run_batch.source_time,
            piece."end" - piece.start, piece.taken, piece.dropped, piece.dropped > 0, run_batch.latest_creation
        )
        RETURNING id
        INTO piece_batch;
        INSERT INTO row_files (upload_id, batch_id, positions) VALUES (piece.upload_id, piece_batch, '{[0,)}');
        PERFORM add_wakeup(piece.job, this_job.priority, clock_timestamp());
        piece_batches := piece_batches || piece_batch;
        starts := starts || piece.start;
    END LOOP;
    PERFORM divide_batch(run_batch.id, piece_batches, starts, upper(positions));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION add_pieces IS
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its serial number and its rows. '
    'Returns Done, or creates nothing and returns the result of obstacle_to_pieces, RowsMovedOn (the rows must not be '
    'sent any more) or CounterMovedOn (the serial numbers in the files are not the next ones, or the counter needs '
    'confirmation). Each element of pieces has the delivery key (key), the value that its rows share (value), its '
    'serial number or null (serial), its positions in the run''s batch (from start up to end, which is excluded), how '
    'many rows the builder received (taken) and how many fewer it reported (dropped). Its other keys are columns of '
    'kept_files. keep_for is how long the files are kept after sending.';
GRANT EXECUTE ON FUNCTION add_pieces TO waybill_worker;
