-- The progress of a run, which is a job that is divided into pieces. The run's own job sends no file. It waits in the
-- queue for its pieces, and becomes Completed only when the partner has all of them.
--
-- status_of_piece (sql/sets/pieces.sql) explains the statuses of a piece. A piece is 'postponed' if it did not arrive
-- for a temporary reason, such as a busy API. Its rows are owed again, and the run builds again to put them into new
-- pieces. A piece is 'unsent' if it has ended without being sent, because it was given up, replaced or too late.
--
-- A run is identified by its original job. Each piece has its own batch in the ledger.

CREATE FUNCTION undelivered_pieces(run uuid) RETURNS TABLE (original uuid, standing text, ended_at timestamptz)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT id, 'under_way', NULL::timestamptz
    FROM export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Delivering') AND replaces_job_id IS NULL
    UNION ALL
    SELECT first_job.id,
           CASE
               WHEN (shown).status <> 'Failed' THEN status_of_piece(shown)
               WHEN outcome_of_rows(shown) = 'in_doubt' THEN 'unknown'
               WHEN pending_automatic_retry(shown) IS NOT NULL THEN 'under_way'
               ELSE status_of_piece(shown)
           END,
           -- The time of the piece's latest event, because it may be settled as not delivered long after its attempt.
           -- DeliveryEvidence only records what was seen, and decides nothing.
           (
               SELECT coalesce(max(recorded_at), first_job.created_at)
               FROM export_attempt_events
               WHERE job_id = (shown).id AND kind <> 'DeliveryEvidence'
           )
    FROM export_jobs AS first_job,
         LATERAL (
             -- The job that determines the piece's status, among the original and its replacements.
             SELECT shown
             FROM export_jobs AS shown
             WHERE tenant_id = first_job.tenant_id AND delivery_key = first_job.delivery_key
             ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1
         ) AS latest
    WHERE first_job.piece_of = run
      AND first_job.status IN ('Failed', 'OutcomeUnknown', 'Canceled', 'Stopped', 'Rejected')
      AND first_job.replaces_job_id IS NULL
      AND (shown).status <> 'Completed';
END $$;
COMMENT ON FUNCTION undelivered_pieces IS
    'Returns the pieces of a run that have not arrived, each with its original job, its status (in the column '
    'standing) and the time at which it ended. The statuses are those of status_of_piece, but a failed piece counts as '
    'unknown if its rows may have arrived, and as under_way if an automatic retry is pending.';

CREATE FUNCTION next_step_of_run(this_job export_jobs, delivery deliveries, missing bigint) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
    run uuid := delivery.original_job_id;
    may_build boolean := NOT EXISTS (
        SELECT FROM cancellation_requests WHERE tenant_id = this_job.tenant_id AND job_id = this_job.id
    );
    -- Whether the destination's present rules still divide a query into pieces.
    still_divides boolean := (
        SELECT rules @? '$.rows.queries.*.in_pieces' FROM destinations WHERE id = this_job.destination_id
    );
    rest record;
BEGIN
    -- Summarize the undelivered pieces, whose status is in the column `standing`:
    -- - is_open: a piece has failed or has an unknown outcome.
    -- - is_carried: another file is delivering rows of a postponed piece.
    -- - is_due: a piece was postponed after the last build, and has rows that a new build can take.
    -- - lacks_rows: some of the run's rows have not been sent. Either a piece is unsent, or a postponed piece has rows
    --   that are still owed, or that are in no file, for example because they were written off.
    SELECT bool_or(standing IN ('failed', 'unknown')) AS is_open, bool_or(is_carried) AS is_carried,
           bool_or(is_due AND ended_at > delivery.pieces_built_at) AS is_due,
           bool_or(
               standing = 'unsent'
               OR rows > 0
               OR (
                   standing = 'postponed'
                   AND EXISTS (
                       SELECT FROM row_batches AS batch,
                              LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
                       WHERE job_id = original
                         AND (
                             SELECT kind
                             FROM row_batches
                             WHERE id = (SELECT batch_id FROM row_entries WHERE key = entry.key AND is_current)
                         ) IS DISTINCT FROM 'file'
                       OFFSET 0
                   )
               )
           ) AS lacks_rows
    INTO rest
    FROM undelivered_pieces(run),
         LATERAL (
             SELECT count(*) AS rows, bool_or(is_carried) AS is_carried,
                    bool_or(NOT is_carried AND NOT needs_person) AS is_due
             FROM row_batches AS batch, rows_owed_by(batch)
             WHERE standing = 'postponed' AND job_id = original
         ) AS owed;
    -- Build again if planned pieces are missing, or postponed rows are due. For postponed rows, give up after ten
    -- builds without a delivery, because the partner's API is then more than temporarily busy.
    IF may_build
       AND (
           missing > 0
           OR (
               rest.is_due
               AND still_divides
               AND 10 > (
                   SELECT count(*)
                   FROM row_batches
                   WHERE job_id = this_job.id
                     AND built_at > (
                         SELECT coalesce(max(publish_intended_at), '-infinity')
                         FROM export_jobs
                         WHERE piece_of = run AND status = 'Completed'
                     )
               )
           )
       )
    THEN
        RETURN 'build';
    ELSIF rest.is_open
       OR (
           may_build
           AND (
               rest.is_carried
               OR EXISTS (
                   -- Another run may have taken the rows of an interrupted build. Rows that this run left for a later
                   -- file (`is_surplus`) do not count.
                   SELECT FROM batches_of_delivery(this_job.tenant_id, this_job.delivery_key) AS batch,
                          rows_owed_by(batch)
                   WHERE is_carried AND NOT is_surplus
               )
           )
       )
    THEN
        RETURN 'wait';
    END IF;
    RETURN CASE WHEN missing > 0 OR rest.lacks_rows THEN 'end' ELSE 'complete' END;
END $$;
COMMENT ON FUNCTION next_step_of_run IS
    'Returns what a queued run does once none of its pieces is under way: build (again, to create more pieces), wait '
    '(for a piece that has failed or has an unknown outcome, or for another file that has its rows), complete, or end '
    '(without being complete). A run with a cancellation request does not build. missing is the number of pieces that '
    'were planned but not created.';

CREATE FUNCTION pieces_needing_attention(run export_jobs, max_count integer)
RETURNS TABLE (job uuid, delivery_key text, name text, state text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 5 AS $$
DECLARE
    problem uuid;
BEGIN
    FOR problem IN
        SELECT id
        FROM problems AS one
        WHERE tenant_id = run.tenant_id
          AND closed_at IS NULL
          AND destination_id = run.destination_id
          AND (
              SELECT piece_of
              FROM export_jobs AS piece
              WHERE tenant_id = one.tenant_id AND piece.delivery_key = one.delivery_key
              LIMIT 1
          ) = coalesce(run.replaces_job_id, run.id)
        ORDER BY opened_at
    LOOP
        RETURN QUERY
        SELECT one.job_id, one.delivery_key, (SELECT kept.name FROM kept_files AS kept WHERE job_id = one.job_id),
               one.state
        FROM open_problems AS one
        WHERE id = problem AND needs_person;
        max_count := max_count - FOUND::integer;
        EXIT WHEN max_count = 0;
    END LOOP;
END $$;
COMMENT ON FUNCTION pieces_needing_attention IS
    'Returns up to max_count pieces of a run that need attention, in the order in which their problems were opened.';
GRANT EXECUTE ON FUNCTION pieces_needing_attention TO waybill_api, waybill_corrector, waybill_reader;

CREATE FUNCTION describe_pieces(this_job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    delivery deliveries := (
        SELECT one FROM deliveries AS one WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key
    );
    run uuid := delivery.original_job_id;
    created record;
    rest record;
BEGIN
    IF delivery.last_piece IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT count(*) FILTER (WHERE replaces_job_id IS NULL) AS pieces,
           coalesce(sum(row_count) FILTER (WHERE status = 'Completed'), 0) AS rows
    INTO created
    FROM export_jobs
    WHERE piece_of = run;
    SELECT count(*) AS pieces, count(*) FILTER (WHERE standing = 'under_way') AS under_way,
           count(*) FILTER (WHERE standing = 'failed') AS failed,
           count(*) FILTER (WHERE standing = 'unknown') AS unknown,
           count(*) FILTER (WHERE standing = 'unsent') AS unsent,
           -- Postponed pieces whose rows have gone into later pieces. They are left out of the total.
           count(*) FILTER (
               WHERE standing = 'postponed' AND (this_job.status = 'Completed' OR ended_at < delivery.pieces_built_at)
           ) AS followed
    INTO rest
    FROM undelivered_pieces(run);
    RETURN (to_jsonb(rest) - 'pieces' - 'followed') || jsonb_build_object(
        'total', greatest(delivery.planned_pieces, created.pieces) - rest.followed,
        'delivered', created.pieces - rest.pieces,
        'delivered_rows', created.rows,
        'last_number', delivery.last_piece,
        'has_begun', pieces_have_begun(run),
        'problems', ARRAY(SELECT to_jsonb(one) FROM pieces_needing_attention(this_job, 5) AS one),
        'next', CASE
            WHEN this_job.status <> 'Queued' THEN NULL
            WHEN rest.under_way > 0 THEN 'wait'
            ELSE next_step_of_run(this_job, delivery, delivery.planned_pieces - created.pieces)
        END
    );
END $$;
COMMENT ON FUNCTION describe_pieces IS
    'Returns as JSON the progress of a run''s pieces, and what the run does next. Null for a job that is not a run. '
    'total, delivered, under_way, failed, unknown and unsent count pieces, and delivered_rows counts rows. last_number '
    'is the highest number given to a piece, has_begun says that a piece may have arrived, and problems lists up to '
    'five pieces that need attention. next is the next step (see next_step_of_run), or null unless the run is queued.';
GRANT EXECUTE ON FUNCTION describe_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION list_facts(tenant uuid, key text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    run uuid := (
        SELECT original_job_id
        FROM deliveries
        WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL
    );
    delivery jsonb := delivery_facts(tenant, key);
    job uuid := delivery ->> 'job';
    -- The other facts are costly to read, and most of them matter only if the delivery itself looks finished.
    looks_finished boolean := state_of_delivery(delivery) IN ('delivered', 'rows_settled');
    has_unread_result boolean := false;
    described jsonb;
    pieces jsonb;
BEGIN
    IF looks_finished THEN
        has_unread_result := EXISTS (
            SELECT FROM unread_results
            WHERE job_id = job
            UNION ALL
            SELECT FROM unread_results
            WHERE run IS NOT NULL AND run_id = run
        );
    END IF;
    IF run IS NOT NULL THEN
        described := (SELECT describe_pieces(one) FROM export_jobs AS one WHERE id = job);
    END IF;
    IF described IS NOT NULL THEN
        pieces := jsonb_build_object(
            'problem', (
                SELECT piece ->> 'state'
                FROM jsonb_array_elements(described -> 'problems') AS piece
                ORDER BY array_position('{contradicted, failed, rejected, overdue, unknown}', piece ->> 'state')
                LIMIT 1
            ),
            'are_under_way', described -> 'under_way' <> '0',
            'owe_rows', looks_finished AND pieces_owe_rows(run),
            'has_given_up', looks_finished AND (
                described -> 'unsent' <> '0'
                OR EXISTS (
                    SELECT FROM export_jobs AS piece
                    WHERE piece_of = run
                      AND (
                          SELECT true
                          FROM problems AS one
                          WHERE tenant_id = tenant
                            AND delivery_key = piece.delivery_key
                            AND closed_as = 'dismissed'
                            AND one.state = 'contradicted'
                          LIMIT 1
                      )
                )
            )
        );
    END IF;
    RETURN jsonb_build_object('delivery', delivery, 'has_unread_result', has_unread_result, 'pieces', pieces);
END $$;
COMMENT ON FUNCTION list_facts IS
    'Returns the facts from which state_in_list derives a state. For a run they include those of its pieces, which '
    'delivery_facts leaves out because each piece has its own problems.';
GRANT EXECUTE ON FUNCTION list_facts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION complete_run(of_job uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs;
BEGIN
    SELECT * INTO this_job FROM export_jobs WHERE id = of_job FOR NO KEY UPDATE;
    UPDATE export_jobs SET status = 'Completed', completed_by_pieces = true
    WHERE id = of_job
      AND (SELECT NOT job_in_recovery_mode(this_job) AND describe_pieces(this_job) ->> 'next' = 'complete');
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION complete_run IS
    'Moves a run from Queued to Completed if all its pieces have arrived, and returns whether it did. No database role '
    'may make that transition directly.';
GRANT EXECUTE ON FUNCTION complete_run TO waybill_worker;
