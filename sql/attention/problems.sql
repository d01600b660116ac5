-- Closes and dismisses problems.
--
-- A problem stays open until the delivery is no longer owed, or a person dismisses it, which means to give the delivery
-- up. sql/triggers/problems.sql opens problems, and incidents.sql announces them, by writing an event.
--
-- The view `open_problems` adds each delivery's present state, which sql/states/codes.sql explains. The files of a set
-- share one problem, under the set's delivery key, which `main_delivery_key` returns.

CREATE FUNCTION announce_closed_problem(closed problems) RETURNS void
LANGUAGE sql AS $$
    SELECT public.announce(
        'problem.closed', closed.tenant_id, closed.destination_id, closed.job_id,
        jsonb_build_object('delivery_key', closed.delivery_key, 'problem', closed.id, 'state', closed.closed_as)
    )
    WHERE closed.why IS NOT NULL
$$;
COMMENT ON FUNCTION announce_closed_problem IS 'Announces the end of a problem, if its beginning was announced.';

CREATE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    -- A delivery's state depends on its owed rows, so first update the ledgers that may have any
    -- (`has_owed_rows`).
    PERFORM update_owed_rows(id)
    FROM (
        SELECT id
        FROM ledgers
        WHERE id = ANY (ARRAY(SELECT ledger_id FROM row_batches WHERE has_owed_rows))
        ORDER BY id
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS ledger;
    -- If the file itself was dismissed earlier, this open problem was about its owed rows, and those are settled.
    FOR ended IN
        SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
        FROM open_problems
        WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed')
        LIMIT 1000
    LOOP
        -- If `raised_at` has changed, something new has gone wrong since the state was read, and the problem stays
        -- open.
        SELECT * INTO problem
        FROM problems
        WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL
        FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION close_problems IS
    'Closes up to 1,000 problems whose delivery is no longer owed. A problem that was never announced is deleted '
    'instead.';
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE FUNCTION dismiss_problem(
    tenant uuid, problem_or_job uuid, person text, reason text,
    OUT outcome text, OUT found_state text, OUT found_job uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    of_key text := (
        SELECT main_delivery_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = problem_or_job
    );
    of_set uuid;
    problem problems;
    needs_attention boolean;
BEGIN
    SELECT * INTO problem
    FROM problems
    WHERE tenant_id = tenant AND closed_at IS NULL AND (id = problem_or_job OR delivery_key = of_key)
    FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_attention
    FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_attention, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF problem_or_job NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The problem is about another job than the given one, so the person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSIF problem_or_job = of_set
       AND (SELECT status FROM export_jobs WHERE id = found_job) = 'Completed'
       AND EXISTS (SELECT FROM ledgers WHERE destination_id = problem.destination_id)
       AND NOT EXISTS (
           SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = of_key AND status = 'Completed'
       )
    THEN
        -- The person has named an incomplete set, but the problem is about one of its delivered files. Ending the set
        -- must not write off the rows that the partner refused in that file.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems
        SET closed_at = clock_timestamp(), closed_as = 'dismissed', given_up_by = person, given_up_because = reason,
            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id
        RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (
            tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text,
            jsonb_build_object('reason', reason)
        );
        PERFORM announce_closed_problem(problem);
        -- If the job is a member of a set, the set's queued jobs must notice the decision.
        PERFORM wake_set(of_set);
        -- A contradiction of one job hides what has gone wrong with another job of the delivery. If that still needs
        -- attention, it gets a new problem.
        IF (
            SELECT state FROM delivery_state(tenant, problem.delivery_key)
        ) IN ('unknown', 'failed', 'rejected', 'overdue', 'rows_refused')
        THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
            -- A file that was refused and then accepted has both problems, but the person has decided on one dispute.
            IF found_state = 'contradicted'
               AND (SELECT is_disputed AND refusals = 0 FROM job_answers WHERE job_id = found_job)
               AND (
                   SELECT state = 'rows_refused' AND job_id = found_job
                   FROM open_problems WHERE tenant_id = tenant AND delivery_key = problem.delivery_key
               )
            THEN
                outcome := (dismiss_problem(tenant, found_job, person, reason)).outcome;
            END IF;
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS
    'Records a person''s decision that nobody needs to act on a problem. It changes no job. `problem_or_job` is the id '
    'of the problem or of its job. The outcome is Dismissed, or AnotherIsOpen if the dismissal has uncovered another '
    'problem of the delivery. The other outcomes change nothing: NothingToDismiss, OutcomeUnknown (the job must be '
    'settled), RowsOwed (its owed rows need a decision) and AnotherJob (the problem is about `found_job` instead).';
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;
