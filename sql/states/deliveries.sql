-- Each delivery key has one state, which the day, the problems and the messages all read.

CREATE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    is_abandoned_set boolean := false;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM members_of(delivery.original_job_id));
    SELECT one.id
    INTO job
    FROM jobs_with_keys(tenant, keys) AS one
    JOIN events ON events.job_id = one.id
    WHERE events.type = 'job.contradicted'
      AND events.detail ->> 'status' = one.status
      AND NOT was_misread(one.id, events.detail)
      AND NOT EXISTS (
          SELECT FROM problems AS dismissed
          WHERE dismissed.tenant_id = tenant
            AND dismissed.delivery_key = key
            AND dismissed.closed_as = 'dismissed'
            AND dismissed.state = 'contradicted'
            AND dismissed.raised_at >= events.recorded_at
      )
    -- A refused file of a set whose rows are sent again must not hide a refusal of another file.
    ORDER BY cardinality(keys) > 1 AND was_released_whole(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND NOT (
           cardinality(keys) > 1
           AND was_released_whole(job)
           AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
       )
    THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (
            SELECT file.job
            FROM jobs_of_set(delivery.original_job_id) AS file
            WHERE (file.job).status <> 'Completed'
            ORDER BY place LIMIT 1
        );
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (
               own.status IN ('Queued', 'Completed')
               AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)
           )
        THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    -- Giving up an incomplete set decides nothing about the rows that were refused in its delivered files.
    IF cardinality(keys) > 1 AND own.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped') THEN
        is_abandoned_set := EXISTS (
            SELECT FROM problems AS ended
            WHERE ended.tenant_id = tenant
              AND ended.delivery_key = key
              AND ended.job_id = own.id
              AND ended.closed_as = 'dismissed'
              AND ended.state IN ('failed', 'rejected')
        )
        AND EXISTS (
            SELECT FROM jobs_with_keys(tenant, keys) AS one
            JOIN job_answers AS standing ON standing.job_id = one.id
            WHERE standing.result = 'partly_accepted'
        );
        is_dismissed := is_dismissed OR is_abandoned_set;
    END IF;
    IF own.status = 'Completed' OR is_abandoned_set THEN
        SELECT one.id
        INTO refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS standing
        WHERE has_open_refusals(standing.job_id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
    END IF;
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
        -- An empty replacement does not make up for a file that had rows.
        state := CASE
            WHEN is_dismissed THEN 'dismissed'
            WHEN latest.id IS NOT NULL
                AND latest.closed_as IS DISTINCT FROM 'nothing_to_send'
                AND EXISTS (
                    SELECT FROM export_jobs AS one
                    LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                    WHERE one.tenant_id = tenant
                      AND one.delivery_key = key
                      AND coalesce(one.row_count, kept.row_count) > 0
                ) THEN 'rejected'
            ELSE 'nothing_to_send'
        END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF delivery.last_piece IS NOT NULL AND own.status IN ('Failed', 'Rejected')
          AND (own.rejection ->> 'code' = 'pieces_incomplete' OR NOT is_owed(delivery)) THEN
        -- Each missing piece was given up, or is a problem of its own.
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery))
       AND NOT is_refused(own)
       AND NOT set_has_begun(delivery.original_job_id)
    THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL
       AND own.publish_intended_at IS NULL
       AND NOT set_has_begun(delivery.original_job_id)
       AND EXISTS (
           SELECT FROM export_jobs AS later,
                  LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
           WHERE later.resends = (original.one).resends
             AND later.status = 'Completed'
             AND follows_resend(later, original.one)
       )
    THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' OR is_refused(own) THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false)
        AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION file_state IS 'How the file of a delivery stands, whatever has become of its rows since.';
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

CREATE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    file record := file_state(tenant, key);
BEGIN
    state := state_with_rows(tenant, key, file.state, file.job);
    job := file.job;
    IF (state = 'failed' AND is_left_to_its_run(job))
       OR (
           state IN ('dismissed', 'canceled')
           AND (
               SELECT pieces_owe_rows(original_job_id)
               FROM deliveries
               WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL
           )
       )
    THEN
        state := 'rows_to_follow';
    END IF;
    is_late := file.is_late AND state = file.state;
END $$;
COMMENT ON FUNCTION delivery_state IS
    'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the '
    'messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION is_owed(key deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
            -- A person's last word counts: a cancellation, or a job that was created after it.
            ELSE coalesce(
                max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true
            )
        END
        FROM export_jobs AS job
        LEFT JOIN cancellation_requests AS request
            ON request.tenant_id = job.tenant_id AND request.job_id = job.id AND request.is_refusal IS NOT TRUE
        WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key
    );
END $$;
COMMENT ON FUNCTION is_owed IS
    'False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.';
REVOKE ALL ON FUNCTION is_owed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
