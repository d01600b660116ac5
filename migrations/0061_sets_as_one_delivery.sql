-- Teaches the existing rules about kept files, resends and sets. People see a set as one delivery, under the key of its own job.

CREATE OR REPLACE FUNCTION job_conditions(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'rows', job.row_count,
            'upload', public.describe_upload(key.upload_id),
            'keeping', destination.rules -> 'keeping',
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END)
            || public.kept_file_conditions(job))
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;

CREATE OR REPLACE FUNCTION job_ahead(job public.export_jobs) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member has the place of its set. One file that is sent again has no place of its own.
    IF job.member_of IS NOT NULL THEN
        SELECT * INTO job FROM public.export_jobs WHERE id = job.member_of;
    END IF;
    IF EXISTS (SELECT FROM public.turns WHERE original_job_id = coalesce(job.replaces_job_id, job.id))
       OR (job.resends IS NOT NULL AND (public.set_of(job) IS NULL OR public.set_has_begun(public.set_of(job)))) THEN
        RETURN working;
    END IF;
    RETURN coalesce((SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status = 'Queued' AND (created_at, id) < (job.created_at, job.id)
                     ORDER BY created_at DESC, id DESC LIMIT 1),
                    working, public.turn_holder(job.destination_id));
END $$;

CREATE OR REPLACE FUNCTION wake_next(destination uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH queued AS NOT MATERIALIZED (SELECT * FROM export_jobs WHERE destination_id = destination AND status = 'Queued'),
    message AS (
        SELECT gen_random_uuid() AS message_id, id, priority FROM queued
        WHERE id IN ((SELECT id FROM queued ORDER BY created_at, id LIMIT 1), turn_holder(destination))),
    wake AS (
        INSERT INTO outbox (message_id, kind, job_id, created_at) SELECT message_id, 'ExportReady', id, clock_timestamp() FROM message)
    INSERT INTO outbox_claims (message_id, priority, ready_at) SELECT message_id, priority, clock_timestamp() FROM message;
    -- The job of a set sends its file last.
    PERFORM wake_set(oldest.id)
    FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at, id LIMIT 1) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.id);
END $$;

CREATE OR REPLACE FUNCTION keep_order() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    ruled jsonb := (SELECT rules FROM destinations WHERE id = OLD.destination_id AND rules ? 'in_order');
    turn turns;
BEGIN
    -- It sent nothing there, and cannot be replaced. A set of which a part has left keeps its turn until a person releases it.
    IF NEW.status IN ('Canceled', 'Stopped') OR NEW.destination_id <> OLD.destination_id
       OR (NEW.status = 'Rejected' AND NOT set_has_begun(NEW.id)
           AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = NEW.id AND status = 'Running')) THEN
        DELETE FROM turns WHERE original_job_id = NEW.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF ruled IS NULL THEN
        RETURN NULL;
    ELSIF NEW.status <> 'Running' THEN
        PERFORM wake_next(OLD.destination_id);
    ELSIF NEW.member_of IS NULL AND NEW.resends IS NULL
      AND NOT EXISTS (SELECT FROM turns
                      WHERE original_job_id = coalesce(NEW.replaces_job_id, NEW.id) AND (serial IS NOT NULL OR NOT ruled ? 'serial')) THEN
        UPDATE serial_numbers SET last = greatest(last + 1, (ruled #>> '{serial,first}')::bigint)
        WHERE destination_id = NEW.destination_id AND ruled ? 'serial' RETURNING last INTO turn.serial;
        INSERT INTO turns (original_job_id, destination_id, serial)
        VALUES (coalesce(NEW.replaces_job_id, NEW.id), NEW.destination_id, turn.serial)
        ON CONFLICT (original_job_id) DO UPDATE SET serial = excluded.serial;
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION give_back_serial(turn public.turns) RETURNS boolean
    LANGUAGE plpgsql
    AS $_$
BEGIN
    UPDATE serial_numbers SET last = last - 1
    WHERE destination_id = turn.destination_id AND last = turn.serial AND coalesce(spent_through < last, true)
      AND NOT set_has_begun(turn.original_job_id)
      AND NOT EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                      WHERE original.id = turn.original_job_id
                        AND (may_have_arrived(job) OR job.status = 'OutcomeUnknown'
                             OR job.failure_reason IN ('FinalNameOccupied', 'OriginalDelivered')
                             OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says')));
    RETURN FOUND;
END $_$;

CREATE OR REPLACE FUNCTION numbered_deliveries(destination uuid) RETURNS TABLE(job uuid, delivery_key text, serial bigint, is_open boolean, is_fixed boolean, in_doubt boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT original.id, original.delivery_key, turn.serial,
           turn.released_by IS NULL AND original.purged_at IS NULL AND NOT key.delivered,
           key.delivered OR key.named,
           NOT public.history_is_known(NULL, original.known_system, original.known_timeline, true)
    FROM public.turns AS turn
    JOIN public.export_jobs AS original ON original.id = turn.original_job_id
    CROSS JOIN LATERAL (
        SELECT bool_or(status = 'Completed') AS delivered,
               bool_or(status = 'Running' OR expected_file_name IS NOT NULL OR EXISTS (SELECT FROM public.kept_files WHERE job_id = id)) AS named
        FROM public.export_jobs WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) AS key
    WHERE turn.destination_id = destination AND turn.serial IS NOT NULL
$$;

CREATE OR REPLACE FUNCTION guard_final_names() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- Overlapping name spaces have a row each, so no row's lock puts their writers in order.
    PERFORM pg_advisory_xact_lock(hashtext(NEW.directory), hashtext(NEW.folded_name));
    IF EXISTS (SELECT FROM public.final_names AS held
               WHERE held.folded_name = NEW.folded_name AND held.directory = NEW.directory
                 AND public.name_spaces_overlap(held.endpoint, NEW.endpoint)
                 AND (held.tenant_id, held.delivery_key) <> (NEW.tenant_id, NEW.delivery_key)
                 AND (public.name_is_busy(held)
                      OR NOT ((NEW.reused AND public.name_is_handed_on(held))
                              -- A resend takes the name of the delivery that it repeats.
                              OR (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = NEW.job_id)
                                 = (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = held.job_id)))) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;

CREATE OR REPLACE FUNCTION was_canceled(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS other
                   JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
                   WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key)
        OR (job.member_of IS NOT NULL AND set_given_up_by(job.member_of) IS NOT NULL);
END $$;

CREATE OR REPLACE FUNCTION standing_order_outlook(failed public.export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0
       OR EXISTS (SELECT FROM export_jobs
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at) THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (given.id = in_force.id
               OR NOT EXISTS (SELECT FROM standing_orders AS later
                              WHERE later.destination_id = given.destination_id AND later.id >= given.id
                                AND ((later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                                     OR later.times <= (SELECT count(standing_order_id) FROM export_jobs
                                                        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key))))) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (SELECT FROM deliveries
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()) THEN
        verdict := 'too_late';
    ELSIF EXISTS (SELECT FROM deliveries AS key JOIN uploads ON uploads.id = key.upload_id
                  WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL)
          OR EXISTS (SELECT FROM turns
                     WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
          OR (coalesce(failed.resends, set_of(failed)) IS NOT NULL
              AND (NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key)) OR set_has_ended(set_of(failed)))) THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered') THEN
        verdict := 'may_have_arrived';
    ELSIF installation_is_held() THEN
        verdict := 'held';
    ELSIF standing_order_is_held(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce((SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due');
    END IF;
    RETURN NEXT;
END $$;

CREATE OR REPLACE FUNCTION is_unsent(failed public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
    RETURN failed.status = 'Failed'
       AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
       AND NOT EXISTS (SELECT FROM public.turns
                       WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
       AND NOT public.set_has_ended(public.set_of(failed))
       -- A later resend has taken its place.
       AND NOT EXISTS (SELECT FROM public.export_jobs AS later WHERE resends = failed.resends AND public.follows_resend(later, failed))
       AND NOT EXISTS (
           SELECT FROM public.export_jobs AS job
           WHERE job.tenant_id = failed.tenant_id AND job.delivery_key = failed.delivery_key
             AND (job.created_at > failed.created_at
                  OR job.status IN ('Completed', 'OutcomeUnknown')
                  OR public.may_have_arrived(job)
                  OR EXISTS (SELECT FROM public.export_attempt_events AS event
                             WHERE event.job_id = job.id AND event.detail @? '$.acknowledgments[*].says')));
END $_$;

CREATE OR REPLACE FUNCTION announce_job() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM announce(
        CASE WHEN NEW.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(NEW.status)
             WHEN NEW.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        NEW.tenant_id, NEW.destination_id, NEW.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', NEW.status, 'failure_reason', NEW.failure_reason, 'delivery_key', NEW.delivery_key,
            'member_of', NEW.member_of, 'resends', NEW.resends,
            'awaits_standing_order', CASE WHEN NEW.status = 'Failed' THEN awaits_standing_order(NEW) END)));
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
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
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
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
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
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

-- The file of a resend is as old as that of the first delivery.
CREATE OR REPLACE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT greatest(created_at, not_before) FROM public.export_jobs WHERE id = coalesce(job.resends, job.replaces_job_id, job.id));
END $$;

CREATE FUNCTION owed_key(job export_jobs) RETURNS text LANGUAGE sql STABLE
RETURN coalesce((SELECT delivery_key FROM export_jobs WHERE id = (job).member_of), (job).delivery_key);
COMMENT ON FUNCTION owed_key IS 'The key under which people see the delivery of a job. For a member, it is the key of its set.';

CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM delivery_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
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
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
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
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION files_due(tenant uuid, wanted uuid[], since timestamp with time zone, before timestamp with time zone) RETURNS TABLE(destination uuid, due_at timestamp with time zone, state text, key text, job uuid, problem uuid, period bigint)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    -- One of these two branches runs, each by an index of its own.
    WITH created AS (
        SELECT * FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = tenant AND created_at >= since AND created_at < before
        UNION ALL
        SELECT own.* FROM unnest(wanted) AS chosen (id), LATERAL (
            SELECT * FROM public.export_jobs WHERE destination_id = chosen.id AND created_at >= since AND created_at < before OFFSET 0) AS own
        WHERE own.tenant_id = tenant),
    original AS (
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL AND one.not_before IS NULL AND one.replaces_job_id IS NULL AND one.member_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = tenant AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL) AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (one.occurrence IS NOT NULL
               OR (SELECT deadline FROM public.deliveries WHERE tenant_id = tenant AND delivery_key = one.delivery_key) IS NULL)
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, delivery.deadline
        FROM public.deliveries AS delivery JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = tenant AND delivery.deadline >= since AND delivery.deadline < before AND one.occurrence IS NULL),
    -- Nothing has gone wrong with most deliveries, and then the state of their one job is that of the delivery.
    judged AS MATERIALIZED (
        SELECT original.*,
               CASE WHEN NOT EXISTS (SELECT FROM public.problems WHERE tenant_id = tenant AND delivery_key = original.delivery_key)
                    THEN CASE original.status WHEN 'Completed' THEN 'delivered' WHEN 'Queued' THEN 'waiting' WHEN 'Canceled' THEN 'canceled' END
               END AS plain_state
        FROM original WHERE wanted IS NULL OR original.destination_id = ANY (wanted))
    SELECT destination_id, due, plain_state, delivery_key, id, NULL::uuid, NULL::bigint FROM judged WHERE plain_state IS NOT NULL
    UNION ALL
    SELECT destination_id, due, now.state, delivery_key, now.job, NULL, NULL
    FROM (SELECT * FROM judged WHERE plain_state IS NULL) AS other, public.delivery_state(tenant, delivery_key) AS now
    UNION ALL
    SELECT missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'), NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = tenant AND missing.delivery_key IS NULL AND missing.due_at >= since AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    SELECT run.destination_id, run.period_end, CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = tenant AND run.job_id IS NULL AND run.period_end >= since AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;

CREATE OR REPLACE FUNCTION expected_delivery(destination uuid, later_than timestamp with time zone, until timestamp with time zone, due timestamp with time zone) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT delivery_key
    FROM (SELECT * FROM public.export_jobs
          WHERE destination_id = destination AND created_at > later_than AND created_at <= until AND occurrence IS NULL AND not_before IS NULL
          UNION ALL
          SELECT * FROM public.export_jobs
          WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND destination_id = destination
            AND (occurrence IS NOT NULL OR not_before IS NOT NULL)
            AND coalesce(occurrence, greatest(created_at, not_before)) > later_than
            AND coalesce(occurrence, greatest(created_at, not_before)) <= until
          UNION ALL
          SELECT one.* FROM public.deliveries JOIN public.export_jobs AS one ON one.id = original_job_id
          WHERE deliveries.tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND deadline = due
            AND destination_id = destination) AS job
    WHERE replaces_job_id IS NULL AND member_of IS NULL AND resends IS NULL AND status NOT IN ('Canceled', 'Stopped')
      -- A job that was due before this time began is an earlier file.
      AND NOT EXISTS (SELECT FROM public.deliveries
                      WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than)
    ORDER BY created_at LIMIT 1
$$;

CREATE OR REPLACE FUNCTION awaits_query_approval(bound scheduled_jobs) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM export_jobs WHERE id = (bound).job_id AND destination_id = (bound).destination_id AND status = 'Queued')
   AND EXISTS (SELECT FROM destination_versions
               WHERE destination_id = (bound).destination_id AND in_force_since IS NOT NULL AND query_digest IS DISTINCT FROM (bound).query_digest)
   -- A job that sends a kept file runs no query.
   AND NOT EXISTS (SELECT FROM kept_files WHERE job_id = (bound).job_id AND is_fixed);

CREATE OR REPLACE VIEW waiting_for_people AS
 SELECT 'small_export'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    job.delivery_key AS subject
   FROM (small_exports small
     JOIN export_jobs job ON (((job.id = small.job_id) AND (job.version = small.version))))
  WHERE ((job.status = 'Queued'::text) AND (NOT small.skip) AND (small.approved_by IS NULL))
UNION ALL
 SELECT 'order_blocked'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    job.delivery_key AS subject
   FROM export_jobs job
  WHERE ((job.id = ANY (ARRAY( SELECT turn_holder(destinations.id) AS turn_holder
           FROM destinations
          WHERE (destinations.rules ? 'in_order'::text)))) AND (job.status <> ALL (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text])))
UNION ALL
 SELECT 'serial_held'::text AS kind,
    serial_numbers.destination_id,
    NULL::uuid AS job_id,
    'serial numbers'::text AS subject
   FROM serial_numbers
  WHERE serial_is_held(serial_numbers.destination_id)
UNION ALL
 SELECT 'schedule_stuck'::text AS kind,
    schedules.destination_id,
    NULL::uuid AS job_id,
    schedules.name AS subject
   FROM schedules,
    database_history() here(system, timeline)
  WHERE ((schedules.problem IS NOT NULL) OR
        CASE
            WHEN ((schedules.known_system <> here.system) OR (schedules.known_timeline <> here.timeline)) THEN (NOT history_is_known(NULL::uuid, schedules.known_system, schedules.known_timeline, true))
            ELSE NULL::boolean
        END)
UNION ALL
SELECT 'approval', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job JOIN kept_files AS kept ON kept.job_id = job.id
WHERE job.status = 'Queued' AND (job.member_of IS NULL OR job.replaces_job_id IS NOT NULL) AND awaits_approval(kept);
