-- Teaches the existing rules about kept files, resends and sets. People see a set as one delivery, under the key of its own job.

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
REVOKE ALL ON FUNCTION was_canceled FROM PUBLIC;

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
REVOKE ALL ON FUNCTION standing_order_outlook FROM PUBLIC;

-- The file of a resend is as old as that of the first delivery.
CREATE OR REPLACE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT greatest(created_at, not_before) FROM public.export_jobs WHERE id = coalesce(job.resends, job.replaces_job_id, job.id));
END $$;

CREATE FUNCTION owed_key(job export_jobs) RETURNS text LANGUAGE sql STABLE
RETURN coalesce((SELECT delivery_key FROM export_jobs WHERE id = (job).member_of), (job).delivery_key);
