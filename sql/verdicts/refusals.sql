-- Which rows the partner has refused or returned, and which of those still need a person's decision. A person either
-- has a refused row sent again, or writes it off.
--
-- A person writes off all open refusals of a delivery by dismissing its problem. The dismissed problem keeps the state
-- that the delivery had: 'rows_refused' for a partly accepted file, or 'contradicted' for a delivered file that the
-- partner then refused. It is stored under the job's delivery key, or that of its set (main_delivery_key). Writing off
-- a single row instead gives it an entry in a batch of the kind 'skip'.
--
-- A row is identified by the digest of its key. A refusal is disputed if the partner has also accepted the row or file.

CREATE FUNCTION parts_with_returns(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
COMMENT ON FUNCTION parts_with_returns IS 'Returns the ids of the parts that report returned payments of a job.';

CREATE FUNCTION was_returned(key_digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(key_digest) AS reported,
               LATERAL (
                   SELECT job_id FROM answer_parts WHERE id = reported.part_id AND returned_at IS NOT NULL LIMIT 1
               ) AS part,
               rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE reported.result = 'refused' AND batch_id = batch
    );
END $$;
COMMENT ON FUNCTION was_returned IS
    'True if the bank has returned a row that was sent with this batch. Such a row does not become due again when its '
    'values change.';

CREATE FUNCTION refusals_written_off_until(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        -- A dismissal covers what had gone wrong when the problem was last raised, so that time is the limit.
        SELECT max(problem.raised_at)
        FROM export_jobs AS job,
             LATERAL (
                 SELECT * FROM problems
                 WHERE tenant_id = job.tenant_id AND delivery_key = main_delivery_key(job) OFFSET 0
             ) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused'
    );
END $$;
COMMENT ON FUNCTION refusals_written_off_until IS
    'Returns the time up to which a person has written off a job''s refused rows, or null if there was no such '
    'write-off.';

-- The files of a set share one problem. Dismissing it writes off only the refusals that it listed at that time, and a
-- wholly refused file is not listed until it is recorded as delivered. Without these conditions, rows that the person
-- was never shown would appear as written off. Someone could then pay them by hand, and a retry would send them as
-- well.
CREATE FUNCTION refusals_are_written_off(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS verdict
        JOIN export_jobs AS job ON job.id = verdict.job_id,
            LATERAL (
                SELECT * FROM problems
                WHERE tenant_id = job.tenant_id AND delivery_key = main_delivery_key(job) OFFSET 0
            ) AS problem
        WHERE verdict.job_id = of_job
          AND problem.closed_as = 'dismissed'
          AND problem.raised_at >= verdict.raised_at
          AND CASE verdict.result
              WHEN 'partly_accepted' THEN problem.state = 'rows_refused'
              WHEN 'refused' THEN problem.state = 'contradicted' AND job.status = 'Completed' AND EXISTS (
                  SELECT FROM events
                  WHERE job_id = of_job
                    AND type = 'job.contradicted'
                    AND detail ->> 'status' = 'Completed'
                    AND recorded_at <= problem.raised_at
              )
          END
    );
END $$;
COMMENT ON FUNCTION refusals_are_written_off IS
    'True if a person has written off everything that the partner''s answers have refused of a job''s file.';
GRANT EXECUTE ON FUNCTION refusals_are_written_off TO waybill_api;

CREATE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    written_off_until timestamptz := refusals_written_off_until(of_job);
BEGIN
    RETURN (
        SELECT array_agg(id) FILTER (
            WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= written_off_until
        )
        FROM answer_parts
        WHERE written_off_until IS NOT NULL AND job_id = of_job AND refusals > 0
        -- A second reading of an answer keeps its written-off refusals in parts whose `grouped_by` begins with 'written
        -- off' (see replace_parts).
        HAVING bool_or(returned_at IS NOT NULL OR refused_at > written_off_until OR grouped_by LIKE 'written off %')
            OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused')
            OR latest_contradiction(of_job) IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION written_off_parts IS
    'Returns the parts of a job whose refusals a person has written off, so that a later decision leaves those rows '
    'alone. Null unless there may be something else to decide: a return, a later refusal, a second reading, a refusal '
    'of the whole file, or a contradiction.';

CREATE FUNCTION is_refused_in(parts bigint[], key_digest uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(key_digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
COMMENT ON FUNCTION is_refused_in IS 'True if one of these parts refuses a row.';

CREATE FUNCTION has_undecided_returns(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM parts_with_returns(job.id) AS part,
               LATERAL (
                   SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0
               ) AS reported,
               LATERAL (SELECT * FROM entries_of_row(reported.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL
          AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_in_file_of(job)))
          AND (entry.is_current OR (batch_of_sent_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), reported.row_digest) IS NOT TRUE
    );
END $$;
COMMENT ON FUNCTION has_undecided_returns IS
    'True if a job has a returned row that no person has marked to be sent again or written off. The row needs that '
    'decision even if a newer version of it was sent before the return arrived.';

CREATE FUNCTION is_in_earlier_file(key_digest uuid, of_batch bigint, is_accepted boolean DEFAULT false) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM active_entries_of_row(key_digest) AS entry,
               LATERAL (SELECT batch FROM row_batches AS batch WHERE id = entry.batch_id OFFSET 0) AS earlier,
               jobs_with_batch(earlier.batch) AS other
        WHERE entry.batch_id + 0 < of_batch
          AND entry.position <@ other.positions
          AND (other.job).status = 'Completed'
          AND NOT partner_has_refused(other.job)
          AND NOT EXISTS (
              SELECT FROM verdict_of_row((other.job).id, key_digest)
              WHERE CASE
                  WHEN is_accepted THEN result IS DISTINCT FROM 'accepted' OR is_disputed
                  ELSE result = 'refused' AND NOT is_disputed
              END
          )
    );
END $$;
COMMENT ON FUNCTION is_in_earlier_file IS
    'True if a row of this batch also counts as sent by an earlier file, in which the partner has not refused it. '
    'That happens when a file turns up after its rows were sent again. A refusal of the second copy then does not '
    'mean that the partner lacks the row. With is_accepted, the partner must have accepted the row there.';

CREATE FUNCTION refused_rows_in_ledger(of_job uuid)
RETURNS TABLE (row_digest uuid, ledger_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH in_file AS MATERIALIZED (
        SELECT batch.id, batch.ledger_id, one.positions, may_repeat_found_file(batch) AS may_repeat,
               ARRAY(
                   SELECT (other.job).id
                   FROM jobs_with_batch(batch) AS other
                   WHERE (other.job).id <> of_job AND other.positions && one.positions
               ) AS others
        FROM export_jobs AS job, rows_in_file_of(job) AS one, row_batches AS batch
        WHERE job.id = of_job AND batch.id = one.batch_id
    )
    SELECT verdict.row_digest, entry.ledger_id,
           -- A row is also disputed if the partner accepted it in another file with the same rows. A partner may refuse
           -- the rows of a resend only because it already has them.
           verdict.is_disputed
               OR EXISTS (
                   SELECT FROM unnest(entry.others) AS other
                   WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'
               )
               OR CASE WHEN may_repeat AND entry.is_current THEN is_in_earlier_file(verdict.row_digest, batch_id) END
                   IS TRUE,
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (
        SELECT in_file.ledger_id, in_file.others, in_file.may_repeat, one.batch_id, one.is_current, one.released_by
        FROM entries_of_row(verdict.row_digest) AS one
        JOIN in_file ON in_file.id = one.batch_id AND one.position <@ in_file.positions
        LIMIT 1
    ) AS entry ON true
    WHERE verdict.result = 'refused'
      AND NOT verdict.is_group
      -- Leave out written-off rows. An entry that is not current was written off singly if a 'skip' batch has taken its
      -- place and nobody had marked it to be sent again.
      AND CASE
          WHEN entry.is_current IS FALSE
              THEN entry.released_by IS NOT NULL
                  OR (batch_of_sent_row(verdict.row_digest)).kind IS DISTINCT FROM 'skip'
          ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE
      END;
END $$;
COMMENT ON FUNCTION refused_rows_in_ledger IS
    'Returns the refused rows of a job with their status in the ledger. It leaves out rows that were written off '
    'singly or in written_off_parts. `ledger_id` is null if the job''s file had no such key. `is_current` is false '
    'once the row was marked to be sent again, or was sent again.';
GRANT EXECUTE ON FUNCTION refused_rows_in_ledger TO waybill_api;

CREATE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS verdict
        JOIN export_jobs AS job ON job.id = verdict.job_id
        WHERE verdict.job_id = of_job
          AND verdict.result = 'partly_accepted'
          AND NOT refusals_are_written_off(verdict.job_id)
          AND (
              verdict.is_disputed
              OR verdict.disputed_rows > 0
              -- If the partner has refused rows without naming them, any row may be meant. That includes counts that do
              -- not fit. The refusal then stays open while any row of the file still counts as sent, and always under
              -- send = "all" (not filters_sent_rows).
              OR (
                  (verdict.refused_groups > 0 OR verdict.refused_rows = 0 OR verdict.counts_disagree)
                  AND (
                      SELECT bool_or(is_current OR NOT filters_sent_rows(batch.ledger_id))
                      FROM rows_in_file_of(job) AS one
                      JOIN row_batches AS batch ON batch.id = one.batch_id
                      JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                  ) IS NOT FALSE
              )
              OR has_undecided_returns(job)
              OR EXISTS (SELECT FROM refused_rows_in_ledger(of_job) WHERE coalesce(is_current, true))
          )
    );
END $$;
COMMENT ON FUNCTION has_open_refusals IS
    'True if a partly accepted job still needs a decision. That ends when a person dismisses its problem, or when '
    'nothing is disputed and each refused row was marked to be sent again or was sent again.';
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION is_wholly_sent_again(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    contradicted_at timestamptz := (
        SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
    );
BEGIN
    -- No row may still count as sent by this file, unless it is written off. If a person marked rows to be sent again,
    -- that must have happened after the last contradiction, in a batch that tracks owed rows (`tracks_owed_rows`). An
    -- entry that is neither current nor marked is superseded by a newer version of its row.
    RETURN (
        SELECT coalesce(
            NOT bool_or(is_current AND is_refused_in((SELECT written_off_parts(of_job)), entry.key) IS NOT TRUE)
                AND coalesce(
                    bool_and(
                        (
                            SELECT tracks_owed_rows AND built_at > contradicted_at
                            FROM row_batches
                            WHERE id = entry.released_by
                        )
                    ),
                    bool_and(batch.send = 'changes')
                        AND (SELECT partner_has_refused(own) FROM export_jobs AS own WHERE id = of_job)
                ),
            false
        )
        FROM export_jobs AS job, rows_in_file_of(job) AS in_file, row_batches AS batch,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ in_file.positions OFFSET 0
             ) AS entry
        WHERE job.id = of_job
          AND job.status = 'Completed'
          AND batch.id = in_file.batch_id
          -- Under send = "all", every file has all rows, so none is marked to be sent again. Only under "changes" can a
          -- row have a newer version.
          AND batch.send <> 'all'
          AND EXISTS (
              SELECT FROM rows_in_file_of(job) AS own
              JOIN row_batches AS one ON one.id = own.batch_id
              WHERE one.was_passed
          )
    );
END $$;
COMMENT ON FUNCTION is_wholly_sent_again IS
    'True if a person has marked all rows of a delivered file to be sent again since the partner last contradicted the '
    'delivery, or if the partner has refused the file and each of its rows has a newer version.';
