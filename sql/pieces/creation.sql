-- Creates the pieces of a run. A run is a job whose query result is divided into several deliveries, its pieces. Each
-- piece is an ordinary delivery with its own kept file, and its own batch of rows in the ledger (`row_batches`).
--
-- After its build, a run first records how many pieces it has (plan_pieces), and then creates them a few at a time
-- (add_pieces). If it is interrupted, the rows of the missing pieces are due again at its next build.

CREATE FUNCTION obstacle_to_pieces(named uuid, attempt uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- A cancellation takes this lock too. So it either sees a new piece, or commits first and prevents its creation.
    SELECT * INTO own
    FROM export_jobs
    WHERE id = named AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    RETURN CASE
        WHEN own.id IS NULL OR job_in_recovery_mode(own) THEN 'NotOwner'
        WHEN own.stop_request_id IS NOT NULL THEN 'StopRecorded'
        WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = named)
            THEN 'Canceled'
        WHEN kept_file_rules_of(own) @> '{"approval": true}' THEN 'NeedsApproval'
    END;
END $$;
COMMENT ON FUNCTION obstacle_to_pieces IS
    'Locks the job of a run, and returns why this attempt must not create pieces: NotOwner, StopRecorded, Canceled or '
    'NeedsApproval (the destination requires approval). Null if it may.';

CREATE FUNCTION plan_pieces(named uuid, attempt uuid, keys text[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    ELSIF EXISTS (
        SELECT FROM unnest(keys) AS key
        WHERE (SELECT true FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = key)
    ) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE deliveries
    SET last_piece = coalesce(last_piece, 0) + cardinality(keys),
        planned_pieces = (
            SELECT count(*) FROM export_jobs WHERE piece_of = original_job_id AND replaces_job_id IS NULL
        ) + cardinality(keys),
        pieces_built_at = (SELECT max(began_at) FROM row_batches WHERE job_id = named AND attempt_id = attempt)
    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    -- Free the file names of failed pieces whose rows are all owed again (`row_batches.held` is empty). Such a piece
    -- can never be sent, and the new piece that has its rows may need the same name.
    DELETE FROM final_names
    WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT held.ctid
            FROM final_name_uses AS used
            JOIN final_names AS held USING (endpoint, directory, folded_name, job_id)
            WHERE job_id = failed.id
        )
        FROM export_jobs AS failed
        WHERE destination_id = own.destination_id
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
    'KeyTaken if one of the keys exists, or the result of obstacle_to_pieces.';
GRANT EXECUTE ON FUNCTION plan_pieces TO waybill_worker;

CREATE FUNCTION divide_batch(whole bigint, parts bigint[], starts integer[], until integer) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
BEGIN
    WITH moved AS (
        UPDATE row_entries
        SET batch_id = parts[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE batch_id = whole
          AND position >> 14 BETWEEN starts[1] >> 14 AND until >> 14
          AND position >= starts[1]
          AND position < until
        RETURNING key
    )
    SELECT coalesce(array_agg(key), '{}')
    INTO keys
    FROM moved;
    UPDATE row_amounts
    SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    UPDATE row_labels
    SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    -- `row_debts` has the owed rows, and `carried_by` is the batch that is delivering each of them.
    IF EXISTS (SELECT FROM row_debts WHERE carried_by = whole) THEN
        UPDATE row_debts
        SET carried_by = parts[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE key = ANY (keys) AND carried_by + 0 = whole;
    END IF;
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = whole;
END $$;
COMMENT ON FUNCTION divide_batch IS
    'Moves consecutive rows of the batch "whole" to the batches in parts. parts[i] gets the rows from position '
    'starts[i] up to the next start, and the last part those up to until. Positions in each part begin at 0.';

-- Sequential scans are off, because the tables grow while a run calls this, and a cached plan must not assume that they
-- are small.
CREATE FUNCTION add_pieces(named uuid, attempt uuid, pieces jsonb, keep_for interval) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    latest timestamptz := (
        SELECT not_after
        FROM deliveries
        WHERE tenant_id = own.tenant_id
          AND delivery_key = own.delivery_key
          AND (own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL)
    );
    positions int4range := int4range((pieces #>> '{0,start}')::integer, (pieces #>> '{-1,end}')::integer);
    here record := database_history();
    whole row_batches;
    piece record;
    part bigint;
    parts bigint[];
    starts integer[];
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    END IF;
    -- Lock the destination's ledgers (`row_records`), so that the rows cannot change between the check and the move.
    PERFORM FROM row_records
    WHERE destination_id = own.destination_id AND retired_at IS NULL
    ORDER BY id
    FOR NO KEY UPDATE;
    SELECT * INTO STRICT whole FROM row_batches WHERE job_id = named AND attempt_id = attempt;
    IF obstacle_of_rows(whole.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    IF pieces #>> '{0,serial}' IS NOT NULL THEN
        -- confirm_last_serial takes this lock too.
        PERFORM pg_advisory_xact_lock(hashtextextended(own.destination_id::text, 2));
        -- Setting `spent_through` means that these numbers are never freed for reuse. So a piece that is in a backup
        -- still owns its number after a restore.
        UPDATE serial_numbers
        SET last = (pieces #>> '{-1,serial}')::bigint, spent_through = (pieces #>> '{-1,serial}')::bigint
        WHERE destination_id = own.destination_id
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
        VALUES (own.tenant_id, piece.key, piece.job, latest, piece.value);
        INSERT INTO export_jobs (
            id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, created_at,
            woken_at, known_system, known_timeline, trace_parent, piece_of, built_by
        )
        VALUES (
            piece.job, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, piece.key,
            own.created_by, clock_timestamp(), clock_timestamp(), here.system, here.timeline, own.trace_parent,
            coalesce(own.replaces_job_id, named), own.built_by
        );
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, row_count, is_encrypted, is_fixed, keep, needs_second_person,
            serial
        )
        VALUES (
            piece.job, piece.upload_id, piece.clear_upload_id, piece.name, piece.row_count, piece.is_encrypted, true,
            keep_for, false, piece.serial
        );
        INSERT INTO turns (original_job_id, destination_id, serial, round, counted_on, day_serial, rows_before)
        SELECT piece.job, destination_id, piece.serial, round, counts.*
        FROM serial_numbers, next_counts(destination_id, time_in_names(named), piece.serial) AS counts
        WHERE destination_id = own.destination_id AND piece.serial IS NOT NULL;
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, send, began_at, built_at, scope_digest, since, counts_debts,
            period_end, source_time, rows_read, rows_taken, rows_dropped, has_debts, latest_creation
        )
        VALUES (
            whole.record_id, 'file', piece.job, attempt, whole.send, whole.began_at, whole.built_at, whole.scope_digest,
            whole.since, true, whole.period_end, whole.source_time, piece."end" - piece.start, piece.taken,
            piece.dropped, piece.dropped > 0, whole.latest_creation
        )
        RETURNING id
        INTO part;
        INSERT INTO row_files (upload_id, batch_id, positions) VALUES (piece.upload_id, part, '{[0,)}');
        PERFORM add_wakeup(piece.job, own.priority, clock_timestamp());
        parts := parts || part;
        starts := starts || piece.start;
    END LOOP;
    PERFORM divide_batch(whole.id, parts, starts, upper(positions));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION add_pieces IS
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its serial number and its rows. '
    'Returns Done, or creates nothing and returns the result of obstacle_to_pieces, RowsMovedOn (the rows must not be '
    'sent any more) or CounterMovedOn (the serial numbers in the files are not the next ones, or the counter needs '
    'confirmation).';
GRANT EXECUTE ON FUNCTION add_pieces TO waybill_worker;
