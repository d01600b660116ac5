-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION returning_parts(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;

CREATE OR REPLACE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := (
        SELECT max(problem.raised_at) FROM export_jobs AS job, LATERAL (
            SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused');
BEGIN
    RETURN (SELECT array_agg(id) FILTER (WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up)
            FROM answer_parts WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
            HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up));
END $$;

CREATE OR REPLACE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- A run that is called canceled has sent nothing, and never will.
      AND ((one).piece_of IS NULL OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped')))
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;

CREATE OR REPLACE FUNCTION standing_order_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0 OR is_retired(failed.destination_id)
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
          OR (coalesce(failed.resends, failed.piece_of, set_of(failed)) IS NOT NULL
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
REVOKE ALL ON FUNCTION standing_order_outlook FROM PUBLIC;

CREATE OR REPLACE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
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
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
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
        state := CASE WHEN is_dismissed THEN 'dismissed'
                      WHEN latest.id IS NOT NULL AND latest.closed_as IS DISTINCT FROM 'nothing_to_send' AND EXISTS (
                          SELECT FROM export_jobs AS one LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                          WHERE one.tenant_id = tenant AND one.delivery_key = key AND coalesce(one.row_count, kept.row_count) > 0)
                      THEN 'rejected' ELSE 'nothing_to_send' END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF delivery.last_piece IS NOT NULL AND own.status IN ('Failed', 'Rejected')
          AND (own.rejection ->> 'code' = 'pieces_incomplete' OR NOT is_owed(delivery)) THEN
        -- Each missing piece was given up, or is a problem of its own.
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
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION standing_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Failed' THEN
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (SELECT FROM export_jobs AS one WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                    AND (created_at > job.created_at OR EXISTS (
                         SELECT FROM cancellation_requests WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at OFFSET 0)))
          OR EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND job_id = job.id
                                            AND closed_as = 'dismissed' AND state = 'failed') THEN
        RETURN 'unsent';
    END IF;
    -- A purge removes the event, and passes over a piece that needs a person.
    RETURN CASE WHEN job.purged_at IS NOT NULL
                     OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'Finished'
                                                                    AND detail @? '$.**.was_unavailable')
                        AND job.failure_reason = 'NotDelivered' AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
                THEN 'postponed' ELSE 'failed' END;
END $$;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0
               -- Any row may be among those that the partner has not named.
               OR ((standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                   AND (SELECT bool_or(is_current OR NOT withholds_rows(batch.record_id))
                        FROM rows_carried_by(job) AS one JOIN row_batches AS batch ON batch.id = one.batch_id
                        JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions) IS NOT FALSE)
               OR has_unreleased_returns(job)
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;

CREATE OR REPLACE FUNCTION fate_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time. That file has other rows.
        RETURN CASE WHEN job.delivery_forgotten AND job.delivery_authorized_at IS NULL AND EXISTS (
                        SELECT FROM rows_carried_by(job) JOIN row_batches AS batch ON batch.id = batch_id, accepted_losses AS accepted
                        WHERE coalesce(accepted.job_id, job.id) = job.id AND accepted.recorded_at BETWEEN job.created_at AND batch.began_at)
                    THEN 'returned' ELSE 'arrived' END;
    ELSIF job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN 'pending';
    ELSIF job.status = 'OutcomeUnknown' THEN
        -- The replacement of such a job has carried the same rows.
        RETURN CASE WHEN EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed')
                    THEN 'arrived' ELSE 'in_doubt' END;
    ELSIF job.status <> 'Failed' THEN
        RETURN 'returned';
    END IF;
    -- A later look, or a replacement, has seen the file of a job that is recorded as failed. A dismissal does not settle that.
    IF (EXISTS (SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed')
        OR (may_have_arrived(job) AND EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                                                                         AND failure_reason = 'OriginalDelivered')))
       AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed') THEN
        RETURN 'in_doubt';
    END IF;
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE standing_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
REVOKE ALL ON FUNCTION fate_of_rows FROM PUBLIC;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (102, 83);
