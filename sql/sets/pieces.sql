-- The status of pieces, and how they end or are canceled. A piece is one of the deliveries into which a job, the run,
-- has divided its rows. Each piece has its own batch of rows in the ledger (`row_batches`). sql/pieces/ creates the
-- pieces and completes the run.
--
-- wake_set and jobs_of_set (members.sql) also work for a run, which they treat as a set with a single job.

CREATE FUNCTION status_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Failed' THEN
        -- The rejection rows_moved_on means that the ledger's rows have changed since the build, so that the file must
        -- not be sent as it is.
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (
        SELECT FROM export_jobs AS one
        WHERE tenant_id = job.tenant_id
          AND delivery_key = job.delivery_key
          AND (
              created_at > job.created_at
              OR EXISTS (
                  SELECT FROM cancellation_requests
                  WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at
                  OFFSET 0
              )
          )
    )
       OR EXISTS (
           SELECT FROM problems
           WHERE tenant_id = job.tenant_id
             AND delivery_key = job.delivery_key
             AND job_id = job.id
             AND closed_as = 'dismissed'
             AND state = 'failed'
       )
    THEN
        -- The failed job has a replacement, or a person has canceled it or given it up (closed its problem as
        -- 'dismissed').
        RETURN 'unsent';
    END IF;
    -- A piece is postponed if it failed only because the partner's API was unavailable, which the worker marks with
    -- was_unavailable. A purge removes the event that shows this, but it skips pieces that need attention, so a purged
    -- piece must have been postponed.
    RETURN CASE
        WHEN job.purged_at IS NOT NULL
            OR EXISTS (
                SELECT FROM export_attempt_events
                WHERE job_id = job.id
                  AND attempt_id = job.attempt_id
                  AND kind = 'Finished'
                  AND detail @? '$.**.was_unavailable'
            )
                AND job.failure_reason = 'NotDelivered'
                AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
        THEN 'postponed'
        ELSE 'failed'
    END;
END $$;
COMMENT ON FUNCTION status_of_piece IS
    'Returns the status of a piece''s job: delivered, unknown (it may have arrived), under_way (queued or in '
    'progress), failed (it keeps its rows until a person decides), postponed (its rows go into a later piece, as when '
    'an API was busy) or unsent (given up, replaced or too late).';

CREATE FUNCTION is_retried_by_its_run(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND status_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
COMMENT ON FUNCTION is_retried_by_its_run IS
    'True for a postponed piece that needs no attention, because its run is still active and will send its rows again.';

CREATE FUNCTION run_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.resends IS NULL THEN
        RETURN job.piece_of;
    END IF;
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = job.resends);
END $$;
COMMENT ON FUNCTION run_of IS 'The run of a piece, or of the resend of a piece. Null for any other job.';
GRANT EXECUTE ON FUNCTION run_of TO PUBLIC;

CREATE FUNCTION is_batch_of_piece(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
COMMENT ON FUNCTION is_batch_of_piece IS
    'True if the batch belongs to a piece. Such a batch keeps its ledger entries when its rows are owed again, because '
    'its owed rows are found through them.';

CREATE FUNCTION is_queued_piece(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = of_job), false
    );
END $$;
COMMENT ON FUNCTION is_queued_piece IS
    'True if the job is a queued piece. No row of its batch can have arrived or be owed again, so callers can skip it. '
    'This is only an optimization for runs with thousands of waiting pieces.';

CREATE FUNCTION end_piece(piece export_jobs, former_status text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Close the batch at once if all its rows have arrived. The next build would do that too, but until then every
    -- report would have to examine each piece. So a batch that is locked can be skipped.
    UPDATE row_batches SET is_open = false
    WHERE (former_status, piece.status) = ('Delivering', 'Completed')
      AND id = (SELECT id FROM row_batches WHERE job_id = piece.id AND held = '{[0,)}' FOR NO KEY UPDATE SKIP LOCKED);
    -- A cancellation wakes the run once, however many pieces it ends.
    PERFORM wake_set(piece.piece_of)
    WHERE piece.status NOT IN ('Queued', 'Canceled') AND NOT has_queued_piece(piece.piece_of);
END $$;
COMMENT ON FUNCTION end_piece IS
    'Closes the batch of a delivered piece, which marks its outcome as settled, and wakes the run when no piece is '
    'left in the queue.';

CREATE FUNCTION has_queued_piece(run uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs WHERE piece_of = run AND status = 'Queued');
END $$;
COMMENT ON FUNCTION has_queued_piece IS
    'True if a piece of the run is queued. The planner settings force an index scan, which stops at the first match.';

CREATE FUNCTION pieces_have_begun(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS piece
        WHERE piece_of = run
          AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten)
          AND (public.arrival_of(piece)).arrival <> 'never'
    );
END $$;
COMMENT ON FUNCTION pieces_have_begun IS 'True if a piece of the run has reached the partner, or may have.';
GRANT EXECUTE ON FUNCTION pieces_have_begun TO PUBLIC;

CREATE FUNCTION cancel_pieces(of_job uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    this_job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    run uuid := coalesce(this_job.replaces_job_id, of_job);
BEGIN
    -- If the job being canceled is itself a piece, its run must decide what to do next.
    PERFORM public.wake_set(this_job.piece_of) WHERE this_job.piece_of IS NOT NULL;
    IF NOT EXISTS (SELECT FROM public.export_jobs WHERE piece_of = run) THEN
        RETURN 'Done';
    END IF;
    -- A piece that is about to be authorized to send (cutoff 2) either waits for these locks, or has committed, in
    -- which case the next statement sees it.
    PERFORM FROM public.export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Failed')
    ORDER BY id
    FOR NO KEY UPDATE;
    IF EXISTS (
        SELECT FROM public.export_jobs AS one
        WHERE piece_of = run AND status IN ('Queued', 'Running') AND public.job_in_recovery_mode(one)
    ) THEN
        RETURN 'HistoryUnknown';
    END IF;
    -- A failed piece that may have arrived is not canceled. It remains an open problem, because reporting it as
    -- canceled would suggest that nothing was sent.
    PERFORM public.cancel_single_job(one, person, why) FROM public.export_jobs AS one
    WHERE piece_of = run AND stop_request_id IS NULL
      AND (status IN ('Queued', 'Running') OR (status = 'Failed' AND (public.arrival_of(one)).arrival = 'never'));
    PERFORM public.wake_set(run);
    RETURN CASE WHEN public.pieces_have_begun(run) THEN 'TooLate' ELSE 'Done' END;
END $$;
COMMENT ON FUNCTION cancel_pieces IS
    'Cancels the pieces of the run of_job that have not been sent. Returns Done, TooLate if other pieces were sent or '
    'may have been, or HistoryUnknown without canceling any if one is in recovery mode. The caller must hold the row '
    'lock of of_job.';
GRANT EXECUTE ON FUNCTION cancel_pieces TO PUBLIC;
