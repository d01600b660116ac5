-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION set_has_begun(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS member
                   WHERE member_of = of_set
                     AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten) AND (public.arrival_of(member)).arrival <> 'never');
END $$;

CREATE OR REPLACE FUNCTION arrival_of(job export_jobs, OUT arrival text, OUT reason text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    reason := CASE WHEN job.publish_intended_at IS NOT NULL THEN 'fence'
                   -- Without its events, nothing shows that a job's file did not arrive.
                   WHEN job.purged_at IS NOT NULL THEN 'purged' END;
    IF reason IS NULL THEN
        reason := CASE
            WHEN EXISTS (SELECT FROM public.export_attempt_events AS event
                         WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                           AND (event.detail @> '{"conclusion": "temporary_taken"}'
                                OR event.detail @> '{"proof": {"code": "temporary_taken"}}')) THEN 'temporary_taken'
            WHEN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true) THEN 'history_lost'
            WHEN job.status = 'Completed' THEN 'stated'
            WHEN job.status IN ('Delivering', 'OutcomeUnknown') THEN 'unsettled'
            WHEN job.failure_reason = 'OriginalDelivered' THEN 'found'
            WHEN EXISTS (SELECT FROM public.export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says') THEN 'answered' END;
    END IF;
    arrival := CASE WHEN job.status = 'Completed' THEN 'certainly' WHEN reason IS NOT NULL THEN 'possibly' ELSE 'never' END;
END $$;

CREATE OR REPLACE FUNCTION arrival_of_delivery(tenant uuid, key text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT CASE WHEN bool_or(arrival = 'certainly') THEN 'certainly' WHEN bool_or(arrival = 'possibly') THEN 'possibly' ELSE 'never' END
            FROM public.export_jobs AS job, public.arrival_of(job) WHERE job.tenant_id = tenant AND job.delivery_key = key);
END $$;

CREATE OR REPLACE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((public.arrival_of(job)).reason IN ('fence', 'purged', 'temporary_taken', 'history_lost'), false);
END $$;

CREATE OR REPLACE FUNCTION is_unsent(failed export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
       AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
       AND NOT EXISTS (SELECT FROM public.turns
                       WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
       AND NOT public.set_has_ended(public.set_of(failed))
       -- A later resend has taken its place.
       AND NOT EXISTS (SELECT FROM public.export_jobs AS later WHERE resends = failed.resends AND public.follows_resend(later, failed))
       AND NOT EXISTS (SELECT FROM public.export_jobs
                       WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at)
       AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;

DROP TRIGGER IF EXISTS note_returned_rows ON row_batches;
DROP FUNCTION IF EXISTS note_returned_rows();

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (84, 83);
