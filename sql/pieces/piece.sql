-- A piece stands or fails by itself, so nothing here reads the other pieces of its run.

CREATE FUNCTION standing_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Failed' THEN
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (SELECT FROM export_jobs AS one WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                    AND (created_at > job.created_at OR EXISTS (
                         SELECT FROM cancellation_requests WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at OFFSET 0)))
          OR EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND job_id = job.id
                                            AND closed_as = 'dismissed' AND state = 'failed') THEN
        RETURN 'unsent';
    END IF;
    -- A purge removes the event, and passes over a piece that needs a person.
    RETURN CASE WHEN job.purged_at IS NOT NULL
                     OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'Finished'
                                                                    AND detail @? '$.**.was_unavailable')
                        AND job.failure_reason = 'NotDelivered' AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
                THEN 'postponed' ELSE 'failed' END;
END $$;
COMMENT ON FUNCTION standing_of_piece IS 'delivered, unknown, under_way, failed (it keeps its rows until a person decides), postponed (its rows go into a later piece, as when an API was busy) or unsent (given up, replaced or too late).';
REVOKE ALL ON FUNCTION standing_of_piece FROM PUBLIC;

CREATE FUNCTION is_left_to_its_run(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND standing_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
COMMENT ON FUNCTION is_left_to_its_run IS 'True of a failed piece that needs nobody, because its run will send its rows again.';
REVOKE ALL ON FUNCTION is_left_to_its_run FROM PUBLIC;

CREATE FUNCTION is_of_piece(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
COMMENT ON FUNCTION is_of_piece IS 'True of the batch of a piece. It keeps its entries when its rows return, because they lead to its debts.';
REVOKE ALL ON FUNCTION is_of_piece FROM PUBLIC;

CREATE FUNCTION is_queued_piece(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = named), false);
END $$;
COMMENT ON FUNCTION is_queued_piece IS 'No row of such a job''s batch has arrived or returned. It only saves time, where thousands of pieces wait.';
REVOKE ALL ON FUNCTION is_queued_piece FROM PUBLIC;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION debts_of_piece(batch row_batches) RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person, coalesce(carrier.is_open, false)
    FROM (SELECT (debt).carried_by, array_agg(debt) AS debts
          FROM (SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt FROM row_entries AS entry WHERE batch_id = batch.id OFFSET 0) AS found
          WHERE (debt).owed_by @> batch.id GROUP BY 1) AS owed
    LEFT JOIN LATERAL (SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id AND isempty(returning_rows(other)) AS is_open
                       FROM row_batches AS other WHERE id = owed.carried_by OFFSET 0) AS carrier ON true
    CROSS JOIN LATERAL (SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
COMMENT ON FUNCTION debts_of_piece IS 'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts too.';
REVOKE ALL ON FUNCTION debts_of_piece FROM PUBLIC;

CREATE FUNCTION end_piece(piece export_jobs, was text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The next build would find the same, but every report until then would have to ask about each piece.
    UPDATE row_batches SET is_open = false
    WHERE (was, piece.status) = ('Delivering', 'Completed')
      AND id = (SELECT id FROM row_batches WHERE job_id = piece.id AND held = '{[0,)}' FOR NO KEY UPDATE SKIP LOCKED);
    -- A cancellation wakes the run once, however many pieces it ends.
    PERFORM wake_set(piece.piece_of)
    WHERE piece.status NOT IN ('Queued', 'Canceled') AND NOT has_queued_piece(piece.piece_of);
END $$;
COMMENT ON FUNCTION end_piece IS 'Closes the batch of a delivered piece, and wakes the run after its last piece.';
REVOKE ALL ON FUNCTION end_piece FROM PUBLIC;

CREATE FUNCTION has_queued_piece(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs WHERE piece_of = run AND status = 'Queued');
END $$;
COMMENT ON FUNCTION has_queued_piece IS 'True if a piece of the run is in the queue. Its plan stops at the first one.';
REVOKE ALL ON FUNCTION has_queued_piece FROM PUBLIC;
