-- store::purge_history
WITH settled AS (
    SELECT original.tenant_id, original.delivery_key
    FROM export_jobs AS original
    -- A rate limit counts the claims within its period, so history is kept for at least that long.
    CROSS JOIN LATERAL (
        SELECT clock_timestamp() - make_interval(secs => greatest($2, max((rate ->> 'seconds')::float8))) AS since
        FROM destination_limits WHERE destination_id = original.destination_id) AS recent
    WHERE original.id = ANY ($1) AND original.purged_at IS NULL AND NOT installation_in_recovery_mode()
      -- A purged delivery can no longer be explained or replaced.
      AND NOT EXISTS (SELECT FROM open_problems
                      WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key AND needs_person)
      AND (delivery_state(original.tenant_id, original.delivery_key)).state <> 'rows_to_follow'
      -- The next delivery under a reused file name needs the outcome of the last one.
      AND NOT EXISTS (SELECT FROM final_names AS held
                      WHERE held.tenant_id = original.tenant_id AND held.delivery_key = original.delivery_key AND held.reused)
      AND NOT EXISTS (
          SELECT FROM export_jobs AS job
          WHERE job.tenant_id = original.tenant_id AND job.delivery_key = original.delivery_key
            AND (job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                 -- A kept file has its own retention time, and can be sent again until it is removed.
                 OR EXISTS (SELECT FROM kept_files JOIN uploads ON uploads.id = upload_id WHERE job_id = job.id AND removed_at IS NULL)
                 -- Later jobs wait behind this one in the delivery order.
                 OR job.id = job_blocking_order(job.destination_id)
                 OR (job.status = 'Failed' AND pending_automatic_retry(job) IS NOT NULL)
                 -- A purged job counts as one that may have arrived, which would make this delivery's rows unconfirmed.
                 OR (job.failure_reason = 'OriginalDelivered' AND EXISTS (SELECT FROM ledgers WHERE destination_id = job.destination_id)
                     AND (SELECT state FROM delivery_state(job.tenant_id, main_delivery_key(job))) NOT IN ('dismissed', 'delivered'))
                 OR job.created_at > recent.since
                 OR (job.status = 'Rejected' AND job.woken_at > recent.since)
                 OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND recorded_at > recent.since)
                 OR EXISTS (SELECT FROM cancellation_requests
                            WHERE tenant_id = job.tenant_id AND job_id = job.id AND recorded_at > recent.since)
                 -- The partner's server is still being checked (`looks`).
                 OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)
                 OR EXISTS (SELECT FROM events
                            WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = job.status)))),
job AS (
    SELECT export_jobs.* FROM settled JOIN export_jobs USING (tenant_id, delivery_key)),
emptied AS (
    UPDATE export_jobs SET scope = '{}', version = version + 1, trace_parent = NULL, purged_at = clock_timestamp()
    WHERE id IN (SELECT id FROM job)),
event AS (
    DELETE FROM export_attempt_events WHERE job_id IN (SELECT id FROM job) RETURNING *),
look AS (
    DELETE FROM looks WHERE job_id IN (SELECT id FROM job) RETURNING *),
message AS (
    DELETE FROM outbox WHERE job_id IN (SELECT id FROM job) RETURNING *),
claim AS (
    DELETE FROM outbox_claims WHERE message_id IN (SELECT message_id FROM message) RETURNING *),
replay AS (
    DELETE FROM outbox_requeues WHERE message_id IN (SELECT message_id FROM message) RETURNING *),
recorded AS (
    INSERT INTO audit (tenant_id, actor, action, target, origin, outcome)
    SELECT tenant_id, session_user, 'retention.purge', count(*) || ' of its jobs', coalesce(host(inet_client_addr()), 'local socket'), 'Done'
    FROM job GROUP BY tenant_id)
SELECT jsonb_build_object(
           'job', to_jsonb(job),
           'events', ARRAY(SELECT to_jsonb(event) FROM event WHERE job_id = job.id ORDER BY id),
           'looks', ARRAY(SELECT to_jsonb(look) FROM look WHERE job_id = job.id),
           'outbox', ARRAY(SELECT to_jsonb(message) || to_jsonb(claim) FROM message JOIN claim USING (message_id) WHERE job_id = job.id),
           'replays', ARRAY(SELECT to_jsonb(replay) FROM message JOIN replay USING (message_id) WHERE job_id = job.id))::text AS "removed!"
FROM job
