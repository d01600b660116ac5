-- A file that is owed and was not delivered is a problem, which stays open until the file is delivered or a person dismisses it.

CREATE TABLE problems (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    tenant_id uuid NOT NULL,
    destination_id uuid NOT NULL,
    delivery_key text,
    due_at timestamptz,
    counts_from timestamptz,
    counts_until timestamptz,
    opened_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    raised_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    state text,
    job_id uuid,
    why text,
    incidents bigint[] NOT NULL DEFAULT '{}',
    closed_at timestamptz,
    closed_as text,
    dismissed_by text,
    dismissed_because text,
    CONSTRAINT ck_problems_subject CHECK (delivery_key IS NOT NULL OR num_nonnulls(due_at, counts_from, counts_until) = 3),
    CONSTRAINT ck_problems_closed CHECK ((closed_at IS NULL) = (closed_as IS NULL)),
    CONSTRAINT ck_problems_dismissed CHECK (
        num_nonnulls(dismissed_by, dismissed_because) = CASE WHEN closed_as = 'dismissed' THEN 2 ELSE 0 END)
);
COMMENT ON TABLE problems IS 'Deliveries with which something went wrong, and expected files that got no job. A row only says where to look: delivery_state says how the delivery stands now.';
COMMENT ON COLUMN problems.id IS 'The problem''s identity. A person dismisses a file that has no job by it.';
COMMENT ON COLUMN problems.tenant_id IS 'The tenant.';
COMMENT ON COLUMN problems.destination_id IS 'The destination when the problem was opened.';
COMMENT ON COLUMN problems.delivery_key IS 'The delivery. It is null while an expected file has no job.';
COMMENT ON COLUMN problems.due_at IS 'When an expected file was due.';
COMMENT ON COLUMN problems.counts_from IS 'A job that starts after this time counts as the expected file.';
COMMENT ON COLUMN problems.counts_until IS 'A job that starts after this time counts as the next expected file instead.';
COMMENT ON COLUMN problems.opened_at IS 'When something first went wrong.';
COMMENT ON COLUMN problems.raised_at IS 'When something last went wrong.';
COMMENT ON COLUMN problems.state IS 'The delivery''s state when the problem was last announced, or dismissed.';
COMMENT ON COLUMN problems.job_id IS 'The job that this state was about.';
COMMENT ON COLUMN problems.why IS 'The cause that was announced. It never holds a value of a row.';
COMMENT ON COLUMN problems.incidents IS 'The incidents that do not end before this problem does.';
COMMENT ON COLUMN problems.closed_at IS 'When it was closed; null while it is open.';
COMMENT ON COLUMN problems.closed_as IS 'delivered, nothing_to_send, canceled or dismissed.';
COMMENT ON COLUMN problems.dismissed_by IS 'The person who dismissed it.';
COMMENT ON COLUMN problems.dismissed_because IS 'That person''s reason.';
CREATE UNIQUE INDEX uq_problems_open ON problems (tenant_id, delivery_key) WHERE closed_at IS NULL;
CREATE INDEX ix_problems_key ON problems (tenant_id, delivery_key, opened_at);
CREATE INDEX ix_problems_missing ON problems (tenant_id, due_at) WHERE delivery_key IS NULL;
CREATE INDEX ix_problems_incidents ON problems USING gin (incidents);
GRANT SELECT ON problems TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    is_dismissed boolean;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = key AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    job := own.id;
    -- Whatever goes wrong after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        state := 'nothing_to_send';
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery) THEN
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION delivery_state IS 'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION latest_contradiction IS 'The sentence with which evidence against a job''s outcome was last announced.';
REVOKE ALL ON FUNCTION latest_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_recovery;

CREATE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id, problem.delivery_key,
       job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at, problem.raised_at,
       coalesce(now.state, 'missing') AS state, coalesce(now.is_late, false) AS is_late,
       coalesce(now.state, 'missing') IN ('contradicted', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing') AS needs_person,
       coalesce(problem.state = coalesce(now.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS now
LEFT JOIN export_jobs AS job ON job.id = now.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS 'The open problems, with the present state of each. One that does not need a person is about to be closed, or awaits a standing order.';
GRANT SELECT ON open_problems TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A deadline that passes does not bring back what a person has dismissed.
    IF NEW.type = 'job.deadline_missed'
       AND (SELECT state FROM delivery_state(NEW.tenant_id, NEW.detail ->> 'delivery_key')) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key')
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at;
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

CREATE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT delivery_key FROM export_jobs WHERE tenant_id = tenant AND id = named);
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF named NOT IN (problem.id, found_job) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS 'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

CREATE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    FOR ended IN SELECT * FROM open_problems WHERE state IN ('delivered', 'nothing_to_send', 'canceled') LIMIT 1000 LOOP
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

-- Missed deadlines and contradictions are now problems, so they stay until they are resolved or dismissed.
CREATE OR REPLACE VIEW waiting_for_people AS
SELECT 'small_export' AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
SELECT 'order_blocked', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job
WHERE job.id = ANY (ARRAY(SELECT turn_holder(id) FROM destinations WHERE rules ? 'in_order'))
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
SELECT 'serial_held', destination_id, NULL, 'serial numbers' FROM serial_numbers WHERE serial_is_held(destination_id)
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name
FROM schedules, database_history() AS here
WHERE problem IS NOT NULL
   -- The comparison spares the function's cost for each schedule in the usual case.
   OR CASE WHEN (known_system, known_timeline) <> (here.system, here.timeline)
           THEN NOT history_is_known(NULL, known_system, known_timeline, true) END;
COMMENT ON VIEW waiting_for_people IS 'What does not go on until a person acts.';

CREATE OR REPLACE VIEW concerns AS
SELECT * FROM waiting_for_people
UNION ALL
SELECT 'unknown_outcomes', destination_id, id, delivery_key FROM export_jobs WHERE status = 'OutcomeUnknown'
UNION ALL
SELECT 'needs_attention', id, NULL, name FROM destinations WHERE enabled AND attention_since IS NOT NULL;
COMMENT ON VIEW concerns IS 'What waits for people, with unknown outcomes and broken destinations.';

-- An upgrade opens what the console showed before, and the failures of the last week.
INSERT INTO problems (tenant_id, destination_id, delivery_key)
SELECT DISTINCT ON (job.tenant_id, job.delivery_key) job.tenant_id, job.destination_id, job.delivery_key
FROM export_jobs AS job
JOIN deliveries AS key USING (tenant_id, delivery_key)
WHERE job.purged_at IS NULL
  AND (job.status = 'OutcomeUnknown'
       OR (job.status IN ('Queued', 'Running', 'Delivering') AND key.deadline_missed)
       OR (job.status IN ('Failed', 'Rejected')
           AND greatest(job.created_at, job.woken_at, (SELECT max(recorded_at) FROM export_attempt_events
                                                       WHERE job_id = job.id AND kind <> 'DeliveryEvidence')) > now() - interval '7 days')
       OR job.id IN (SELECT job_id FROM events WHERE type = 'job.contradicted' AND recorded_at > now() - interval '30 days'));
