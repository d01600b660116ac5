-- Which rows the partner has refused or returned, and which of those still need a decision.

CREATE FUNCTION parts_with_returns(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
COMMENT ON FUNCTION parts_with_returns IS 'The parts of answers that return rows of a job.';

CREATE FUNCTION was_returned(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said,
               LATERAL (
                   SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1
               ) AS part,
               rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch
    );
END $$;
COMMENT ON FUNCTION was_returned IS
    'True if the partner has returned a row as it left with this batch. A change of its values does not make such a '
    'row due.';

CREATE FUNCTION refusals_written_off_at(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT max(problem.raised_at)
        FROM export_jobs AS job,
             LATERAL (
                 SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0
             ) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused'
    );
END $$;
COMMENT ON FUNCTION refusals_written_off_at IS
    'A person has written off the rows of a job that were refused by this time.';

-- The files of a set share one problem. Its dismissal decides only about the refusals that it listed at that time, and
-- a refused file is not listed until it is recorded as delivered. Otherwise rows that no plan has named would show as
-- written off, and someone could pay them by hand before a retry sends them too.
CREATE FUNCTION refusals_are_written_off(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS answers
        JOIN export_jobs AS job ON job.id = answers.job_id,
            LATERAL (
                SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0
            ) AS problem
        WHERE answers.job_id = of_job
          AND problem.closed_as = 'dismissed'
          AND problem.raised_at >= answers.raised_at
          AND CASE answers.result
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
    given_up timestamptz := refusals_written_off_at(of_job);
BEGIN
    RETURN (
        SELECT array_agg(id) FILTER (
            WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up
        )
        FROM answer_parts
        WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
        HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up OR grouped_by LIKE 'written off %')
            OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused')
            OR latest_contradiction(of_job) IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION written_off_parts IS
    'The parts whose refusals a person has given up, if the job has a return, a later refusal or a second reading. A '
    'decision about that is not about these.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION is_refused_in(parts bigint[], digest uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
COMMENT ON FUNCTION is_refused_in IS 'True if one of these parts refuses a row.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION has_undecided_returns(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM parts_with_returns(job.id) AS part,
               LATERAL (
                   SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0
               ) AS said,
               LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL
          AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_in_file_of(job)))
          AND (entry.is_current OR (delivery_of_sent_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE
    );
END $$;
COMMENT ON FUNCTION has_undecided_returns IS
    'True if no person has released or written off a returned row, even if a newer version of it had left before the '
    'return came.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION refused_rows_in_ledger(of_job uuid)
RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(
                   SELECT (other.job).id
                   FROM jobs_with_batch(batch) AS other
                   WHERE (other.job).id <> of_job AND other.positions && one.positions
               ) AS others
        FROM export_jobs AS job, rows_in_file_of(job) AS one, row_batches AS batch
        WHERE job.id = of_job AND batch.id = one.batch_id
    )
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed
               OR EXISTS (
                   SELECT FROM unnest(entry.others) AS other
                   WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'
               ),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (
        SELECT carried.record_id, carried.others, one.is_current, one.released_by
        FROM entries_of_row(verdict.row_digest) AS one
        JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
        LIMIT 1
    ) AS entry ON true
    WHERE verdict.result = 'refused'
      AND NOT verdict.is_group
      AND CASE
          WHEN entry.is_current IS FALSE
              THEN entry.released_by IS NOT NULL OR (delivery_of_sent_row(verdict.row_digest)).kind IS DISTINCT
              FROM 'skip'
          ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE
      END;
END $$;
COMMENT ON FUNCTION refused_rows_in_ledger IS
    'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no '
    'such key, and is not current once it was released or has left again.';
GRANT EXECUTE ON FUNCTION refused_rows_in_ledger TO waybill_api;

CREATE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing
        JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job
          AND standing.result = 'partly_accepted'
          AND NOT refusals_are_written_off(standing.job_id)
          AND (
              standing.is_disputed
              OR standing.disputed_rows > 0
              -- Any row may be among those that the partner has not named.
              OR (
                  (standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                  AND (
                      SELECT bool_or(is_current OR NOT filters_sent_rows(batch.record_id))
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
    'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused '
    'row was released or has left again.';
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION is_wholly_sent_again(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (
        SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
    );
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (
        SELECT coalesce(
            NOT bool_or(is_current AND is_refused_in((SELECT written_off_parts(of_job)), entry.key) IS NOT TRUE)
                AND coalesce(
                    bool_and(
                        (SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)
                    ),
                    bool_and(batch.send = 'changes')
                        AND (SELECT partner_has_refused(own) FROM export_jobs AS own WHERE id = of_job)
                ),
            false
        )
        FROM export_jobs AS job, rows_in_file_of(job) AS carried, row_batches AS batch,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE job.id = of_job
          AND job.status = 'Completed'
          AND batch.id = carried.batch_id
          AND batch.send <> 'all'
          AND EXISTS (
              SELECT FROM rows_in_file_of(job) AS own
              JOIN row_batches AS one ON one.id = own.batch_id
              WHERE one.was_passed
          )
    );
END $$;
COMMENT ON FUNCTION is_wholly_sent_again IS
    'True if a person has released all rows of a delivered file since the partner last spoke against it, or if '
    'the partner has refused it and each row has a newer version.';
