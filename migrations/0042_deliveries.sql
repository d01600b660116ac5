-- A delivery is a key with all its jobs. One function says what a standing order does about it, and everything else asks
-- that function: the sweep, the events, the purge, and all that is shown to people.

CREATE FUNCTION was_canceled(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS other
                   JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
                   WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION was_canceled IS 'True if a cancellation is recorded for any job of this job''s key, whatever the answer to it was.';

CREATE FUNCTION is_unsent(failed export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
       AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
       AND NOT EXISTS (SELECT FROM public.turns
                       WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
       AND NOT EXISTS (
           SELECT FROM public.export_jobs AS job
           WHERE job.tenant_id = failed.tenant_id AND job.delivery_key = failed.delivery_key
             AND (job.created_at > failed.created_at
                  OR job.status IN ('Completed', 'OutcomeUnknown')
                  OR public.may_have_arrived(job)
                  OR EXISTS (SELECT FROM public.export_attempt_events AS event
                             WHERE event.job_id = job.id AND event.detail @? '$.acknowledgments[*].says')));
END $$;
COMMENT ON FUNCTION is_unsent IS 'True if this is the latest job of its key and has failed, no file of the key may have arrived, and the partner has said nothing about it.';

CREATE OR REPLACE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination AND failed.status = 'Failed' AND is_unsent(failed);
END;

CREATE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT greatest(created_at, not_before) FROM public.export_jobs WHERE id = coalesce(job.replaces_job_id, job.id));
END $$;
COMMENT ON FUNCTION first_due IS 'When the original of this job''s key could start. Of two deliveries, the one with the later time is the newer.';

CREATE FUNCTION newer_delivery(own export_jobs) RETURNS TABLE (newer_job uuid, arrived boolean) LANGUAGE plpgsql STABLE AS $$
DECLARE
    due timestamptz := public.first_due(own);
    place public.final_name_uses;
    -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
    has_one_name boolean := EXISTS (
        SELECT FROM public.destinations
        WHERE id = own.destination_id AND contract @> '{"names_reused": true}' AND manifest #>> '{names,final}' !~ '[{*?]');
BEGIN
    SELECT used.* INTO place
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- A file that may have arrived counts for more than one that is still on its way. A queued job does not count: it
    -- waits for the name, and so comes after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = place.folded_name AND used.directory = place.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, place.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        IF newer_job IS NULL AND has_one_name THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = own.destination_id AND job.created_at > due AND public.first_due(job) > due
              AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                       ELSE job.status IN ('Running', 'Delivering', 'OutcomeUnknown') END
            ORDER BY job.created_at DESC LIMIT 1;
        END IF;
        IF newer_job IS NOT NULL THEN
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION newer_delivery IS 'The latest job of a newer delivery under the same file name as this job''s, if its file may have arrived or is on its way.';

CREATE FUNCTION is_overtaken(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN replacement.replaces_job_id IS NOT NULL AND EXISTS (
        SELECT FROM public.newer_delivery(replacement) AS newer JOIN public.export_jobs AS job ON job.id = newer.newer_job
        WHERE newer.arrived
          AND (replacement.standing_order_id IS NOT NULL
               -- A person may put an older file back, but has not decided that about a file that left after the decision.
               OR (job.publish_intended_at > replacement.created_at
                   AND EXISTS (SELECT FROM public.destinations
                               WHERE id = replacement.destination_id AND contract ->> 'overwrites_last' IS NOT NULL))));
END $$;
COMMENT ON FUNCTION is_overtaken IS 'True if this replacement must not be published, because a newer file may have arrived under its name. Policy asks before the claim, and the publish fence asks again while the job holds the name.';

CREATE FUNCTION standing_order_outlook(failed export_jobs) RETURNS TABLE (standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
                     WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL) THEN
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
COMMENT ON FUNCTION standing_order_outlook IS 'What the standing order in force does about a failed job that is the latest of its key. The verdict due means that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other verdict names why it never will. No row: there is no order, or no such job.';

CREATE FUNCTION awaits_standing_order(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT standing_order FROM public.standing_order_outlook(job) WHERE verdict IN ('due', 'held', 'waits_for_newer'));
END $$;
COMMENT ON FUNCTION awaits_standing_order IS 'The standing order that will replace this job or may still do so, and otherwise null.';

CREATE OR REPLACE FUNCTION carry_out_standing_orders(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (SELECT DISTINCT ON (destination_id) destination_id, times FROM standing_orders ORDER BY destination_id, id DESC) AS in_force
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN standing_order_outlook(failed) AS outlook
        WHERE in_force.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- A cancellation locks its job's row. If it has that lock now, this sweep leaves the key alone. Otherwise it has
        -- committed, and the next statement sees it; or it waits for this sweep, and then finds the replacement.
        CONTINUE WHEN (SELECT count(*) FROM (SELECT FROM export_jobs
                                             WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
                                             FOR SHARE SKIP LOCKED) AS locked)
                    < (SELECT count(*) FROM export_jobs WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key);
        RETURN QUERY
        WITH created AS (
            INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key,
                                     replaces_job_id, created_by, replacement_reason, standing_order_id, woken_at,
                                     known_system, known_timeline)
            SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope, failed.priority,
                   failed.delivery_key, coalesce(failed.replaces_job_id, failed.id), in_force.ordered_by,
                   format('standing order %s: %s', in_force.id, in_force.reason), in_force.id, clock_timestamp(),
                   here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN standing_order_outlook(failed) AS outlook
            JOIN standing_orders AS in_force ON in_force.id = outlook.standing_order
            CROSS JOIN database_history() AS here
            WHERE failed.id = candidate.id AND outlook.verdict = 'due'
            ON CONFLICT DO NOTHING
            RETURNING id, replaces_job_id, standing_order_id, priority, woken_at, gen_random_uuid() AS message_id),
        wake AS (
            INSERT INTO outbox (message_id, kind, job_id, created_at)
            SELECT message_id, 'ExportReady', id, clock_timestamp() FROM created),
        ready AS (
            INSERT INTO outbox_claims (message_id, priority, ready_at) SELECT message_id, priority, woken_at FROM created)
        SELECT id, replaces_job_id, standing_order_id FROM created;
    END LOOP;
END $$;

-- A program that hears of a failure must also hear that the delivery goes on, or it would send the data a second time.
CREATE OR REPLACE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce(
        CASE WHEN NEW.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(NEW.status)
             WHEN NEW.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        NEW.tenant_id, NEW.destination_id, NEW.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', NEW.status, 'failure_reason', NEW.failure_reason, 'delivery_key', NEW.delivery_key,
            'awaits_standing_order', CASE WHEN NEW.status = 'Failed' THEN awaits_standing_order(NEW) END)));
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION is_owed(key deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE
                WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
                WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
                -- A person's last word counts: a cancellation, or a job that was created after it.
                ELSE coalesce(max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true) END
            FROM export_jobs AS job
            LEFT JOIN cancellation_requests AS request ON request.tenant_id = job.tenant_id AND request.job_id = job.id
            WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key);
END $$;
COMMENT ON FUNCTION is_owed IS 'False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.';

REVOKE EXECUTE ON FUNCTION was_canceled, standing_order_outlook, is_owed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_canceled, standing_order_outlook, is_owed
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
