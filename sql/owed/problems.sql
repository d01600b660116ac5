-- A file that needs a person stays a problem until it is settled or dismissed.

CREATE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id, problem.delivery_key,
       job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at, problem.raised_at,
       coalesce(now.state, 'missing') AS state, coalesce(now.is_late, false) AS is_late,
       coalesce(now.state, 'missing') IN ('contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing') AS needs_person,
       coalesce(problem.state = coalesce(now.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS now
LEFT JOIN export_jobs AS job ON job.id = now.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS 'The open problems, with the present state of each. One that does not need a person is about to be closed, or awaits a standing order.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE TRIGGER open_problem AFTER INSERT ON events FOR EACH ROW
WHEN (NEW.type IN ('job.outcome_unknown', 'job.contradicted', 'job.deadline_missed')
      OR (NEW.type = 'job.ended' AND NEW.detail ->> 'status' IN ('Failed', 'Rejected')))
EXECUTE FUNCTION open_problem();

CREATE FUNCTION announce_closed_problem(closed problems) RETURNS void
LANGUAGE sql AS $$
    SELECT public.announce('problem.closed', closed.tenant_id, closed.destination_id, closed.job_id,
                           jsonb_build_object('delivery_key', closed.delivery_key, 'problem', closed.id, 'state', closed.closed_as))
    WHERE closed.why IS NOT NULL
$$;
COMMENT ON FUNCTION announce_closed_problem IS 'Announces the end of a problem, if its beginning was announced.';
REVOKE ALL ON FUNCTION announce_closed_problem FROM PUBLIC;

CREATE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM settle_record(id)
    FROM (SELECT id FROM row_records WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts)) ORDER BY id FOR NO KEY UPDATE SKIP LOCKED) AS known;
    -- An open problem of a dismissed file was about its rows.
    FOR ended IN SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
                 FROM open_problems WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed') LIMIT 1000 LOOP
        SELECT * INTO problem FROM problems WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL FOR UPDATE SKIP LOCKED;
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
COMMENT ON FUNCTION close_problems IS 'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
REVOKE ALL ON FUNCTION close_problems FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue', 'rows_refused') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS 'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;
