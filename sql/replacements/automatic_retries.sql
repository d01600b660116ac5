-- A standing order replaces only a delivery that provably never left, and that nobody has canceled.

CREATE FUNCTION was_canceled(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS other
        JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
        WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND is_refusal IS NOT TRUE
    )
        OR (job.member_of IS NOT NULL AND set_given_up_by(job.member_of) IS NOT NULL);
END $$;
COMMENT ON FUNCTION was_canceled IS
    'True if a cancellation is recorded for any job of this job''s key, whatever the answer to it was.';
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION automatic_retry_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0
       OR is_retired(failed.destination_id)
       OR EXISTS (
           SELECT FROM export_jobs
           WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
       )
    THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies
    -- between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (
              given.id = in_force.id
              OR NOT EXISTS (
                  SELECT FROM standing_orders AS later
                  WHERE later.destination_id = given.destination_id
                    AND later.id >= given.id
                    AND (
                        (later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                        OR later.times <= (
                            SELECT count(standing_order_id)
                            FROM export_jobs
                            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key
                        )
                    )
              )
          )
    ) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (
        SELECT FROM deliveries
        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()
    ) THEN
        verdict := 'too_late';
    ELSIF EXISTS (
        SELECT FROM deliveries AS key
        JOIN uploads ON uploads.id = key.upload_id
        WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL
    )
       OR EXISTS (
           SELECT FROM turns
           WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL
       )
       OR (
           coalesce(failed.resends, failed.piece_of, set_of(failed)) IS NOT NULL
           AND (
               NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key))
               OR set_has_ended(set_of(failed))
           )
       )
    THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered')
    THEN
        verdict := 'may_have_arrived';
    ELSIF installation_in_recovery_mode() THEN
        verdict := 'held';
    ELSIF automatic_retry_in_recovery_mode(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce(
            (SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due'
        );
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION automatic_retry_outlook IS
    'What the standing order in force does about a failed job that is the latest of its key. The verdict due means '
    'that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other '
    'verdict names why it never will. No row: there is no order, or no such job.';
GRANT EXECUTE ON FUNCTION automatic_retry_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION pending_automatic_retry(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT standing_order
        FROM public.automatic_retry_outlook(job)
        WHERE verdict IN ('due', 'held', 'waits_for_newer')
    );
END $$;
COMMENT ON FUNCTION pending_automatic_retry IS
    'The standing order that will replace this job or may still do so, and otherwise null.';
GRANT EXECUTE ON FUNCTION pending_automatic_retry TO PUBLIC;

CREATE FUNCTION create_automatic_retries(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (
            SELECT DISTINCT ON (destination_id) destination_id, times
            FROM standing_orders
            ORDER BY destination_id, id DESC
        ) AS in_force
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN automatic_retry_outlook(failed) AS outlook
        WHERE in_force.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- A cancellation locks its job's row. If it has that lock now, this sweep leaves the key alone. Otherwise it
        -- has committed, and the next statement sees it; or it waits for this sweep, and then finds the replacement.
        CONTINUE WHEN (
            SELECT count(*)
            FROM (
                SELECT FROM export_jobs
                WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
                FOR SHARE SKIP LOCKED
            ) AS locked
        ) < (
            SELECT count(*)
            FROM export_jobs
            WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
        );
        RETURN QUERY
        WITH created AS (
            INSERT INTO export_jobs (
                id, tenant_id, status, version, destination_id, scope, priority, delivery_key, replaces_job_id,
                created_by, replacement_reason, standing_order_id, woken_at, known_system, known_timeline
            )
            SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope,
                   failed.priority, failed.delivery_key, coalesce(failed.replaces_job_id, failed.id),
                   in_force.ordered_by, format('automatic retry %s: %s', in_force.id, in_force.reason), in_force.id,
                   clock_timestamp(), here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN automatic_retry_outlook(failed) AS outlook
            JOIN standing_orders AS in_force ON in_force.id = outlook.standing_order
            CROSS JOIN database_history() AS here
            WHERE failed.id = candidate.id AND outlook.verdict = 'due'
            ON CONFLICT DO NOTHING
            RETURNING id, replaces_job_id, standing_order_id, priority, woken_at
        )
        SELECT id, replaces_job_id, standing_order_id
        FROM created, add_wakeup(id, priority, woken_at);
    END LOOP;
END $$;
COMMENT ON FUNCTION create_automatic_retries IS
    'Creates the replacements that standing orders ask for. A host''s logins can create no other job.';
GRANT EXECUTE ON FUNCTION create_automatic_retries TO waybill_recovery;

CREATE FUNCTION is_unsent(failed export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
        AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
        AND NOT EXISTS (
            SELECT FROM public.turns
            WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL
        )
        AND NOT public.set_has_ended(public.set_of(failed))
        -- A later resend has taken its place.
        AND NOT EXISTS (
            SELECT FROM public.export_jobs AS later
            WHERE resends = failed.resends AND public.follows_resend(later, failed)
        )
        AND NOT EXISTS (
            SELECT FROM public.export_jobs
            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
        )
        AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;
COMMENT ON FUNCTION is_unsent IS
    'True if this is the latest job of its key and has failed, no file of the key may have arrived, and the partner '
    'has said nothing about it.';
GRANT EXECUTE ON FUNCTION is_unsent TO PUBLIC;
