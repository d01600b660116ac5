-- Automatic retries. A person can decide in advance that a destination's failed deliveries are retried a number of
-- times. A delivery is retried automatically only if it provably was not sent, and nobody has canceled it.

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
    'True if a person has asked to cancel any job of this delivery, even if the request came too late, or has given up '
    'the set that the job is a member of. An approver''s refusal does not count.';
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION automatic_retry_outlook(failed export_jobs) RETURNS TABLE(setting bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    active automatic_retries;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO active FROM automatic_retries WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(active.times, 0) = 0
       OR is_retired(failed.destination_id)
       OR EXISTS (
           SELECT FROM export_jobs
           WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
       )
    THEN
        RETURN;
    END IF;
    setting := active.id;
    -- A setting covers only jobs that fail after it was made, which is shown by a later event of the job other than a
    -- mere observation (DeliveryEvidence). A failure under an earlier setting stays covered when the setting changes,
    -- unless a restore lies in between, or one of the settings since then allowed no further retry of this delivery.
    IF NOT EXISTS (
        SELECT FROM automatic_retries AS earlier
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > earlier.recorded_at
        WHERE earlier.destination_id = failed.destination_id
          AND (
              earlier.id = active.id
              OR NOT EXISTS (
                  SELECT FROM automatic_retries AS later
                  WHERE later.destination_id = earlier.destination_id
                    AND later.id >= earlier.id
                    AND (
                        (later.known_system, later.known_timeline) <> (active.known_system, active.known_timeline)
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
    ELSIF active.times <= (SELECT count(standing_order_id) FROM export_jobs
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
           SELECT FROM order_positions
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
        -- The uploaded file was removed, or later deliveries have passed this one. Or the job is a resend, a piece or
        -- part of a set, which cannot be built again, and its kept file cannot be reused or its set has ended.
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered')
    THEN
        verdict := 'may_have_arrived';
    ELSIF installation_in_recovery_mode() THEN
        verdict := 'held';
    ELSIF automatic_retry_in_recovery_mode(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        -- Unlike the check of the publish fence above, this one covers all jobs of the delivery.
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce(
            (SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due'
        );
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION automatic_retry_outlook IS
    'Returns whether a failed job will be retried automatically, and the id of the active setting. The verdict due '
    'means that the next periodic call of create_automatic_retries retries it. With held (recovery mode) and '
    'waits_for_newer (a newer file with the same name is being sent), it may be retried later. The other verdicts say '
    'why it will not be: failed_before (it failed before retries were turned on), canceled, build_failed, used_up (it '
    'has had all its retries), too_late (not_after has passed), not_replaceable (its file or its position in the order '
    'is gone), may_have_arrived, not_renewed (the setting is from before a restore) and overtaken (a newer file has '
    'superseded it). No row if automatic retries are off, the destination is retired, or the job is purged, not Failed '
    'or not the latest of its delivery.';
GRANT EXECUTE ON FUNCTION automatic_retry_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION pending_automatic_retry(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT setting
        FROM public.automatic_retry_outlook(job)
        WHERE verdict IN ('due', 'held', 'waits_for_newer')
    );
END $$;
COMMENT ON FUNCTION pending_automatic_retry IS
    'Returns the id of the automatic retry setting that will retry this job, or may still do so. Otherwise null.';
GRANT EXECUTE ON FUNCTION pending_automatic_retry TO PUBLIC;

CREATE FUNCTION create_automatic_retries(max_count integer)
RETURNS TABLE (job uuid, replaces uuid, setting bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- Only one host runs this sweep at a time, so that its count of retries includes those that other hosts have
    -- created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (
            SELECT DISTINCT ON (destination_id) destination_id, times
            FROM automatic_retries
            ORDER BY destination_id, id DESC
        ) AS active
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN automatic_retry_outlook(failed) AS outlook
        WHERE active.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT max_count
    LOOP
        -- Avoid a race with a cancellation, which locks its job's row. If a job of the delivery is locked, skip the
        -- delivery in this sweep. Otherwise a cancellation has either committed, and the next statement sees it, or it
        -- waits for this sweep and then finds the replacement.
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
                   active.ordered_by, format('automatic retry %s: %s', active.id, active.reason), active.id,
                   clock_timestamp(), here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN automatic_retry_outlook(failed) AS outlook
            JOIN automatic_retries AS active ON active.id = outlook.setting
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
    'Creates a replacement for up to max_count failed jobs whose automatic retry is due, and returns each new job with '
    'the original job and the id of the setting. The database roles of a host cannot insert such jobs directly.';
GRANT EXECUTE ON FUNCTION create_automatic_retries TO waybill_recovery;

CREATE FUNCTION is_unsent(failed export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
        AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
        AND NOT EXISTS (
            SELECT FROM public.order_positions
            WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL
        )
        AND NOT public.set_has_ended(public.set_of(failed))
        -- A resend that a later resend has superseded does not count.
        AND NOT EXISTS (
            SELECT FROM public.export_jobs AS later
            WHERE resends = failed.resends AND public.supersedes_resend(later, failed)
        )
        AND NOT EXISTS (
            SELECT FROM public.export_jobs
            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
        )
        AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;
COMMENT ON FUNCTION is_unsent IS
    'True if this job has failed and is the latest of its delivery, no file of the delivery may have arrived, and the '
    'partner has not acknowledged one. False if the delivery was given up in the delivery order, its set has ended, or '
    'a later resend has superseded it.';
GRANT EXECUTE ON FUNCTION is_unsent TO PUBLIC;
