-- Gives each delivery key one state, although it may have several jobs, such as an original and its replacements.
--
-- The list of a day's deliveries, the problems and the notifications all read this state, so they cannot disagree.
-- facts.sql reads the facts, and codes.sql has the rule.

CREATE FUNCTION delivery_state(tenant uuid, of_key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := delivery_facts(tenant, of_key);
BEGIN
    state := state_of_delivery(facts);
    job := facts ->> 'job';
    is_late := facts @> '{"is_late": true}' AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION delivery_state IS
    'Returns the state of a delivery as a whole, and the job that this state is about. The console, the doctor, the '
    'metrics and the notifications all use this function. `is_late` means that the delivery is still owed and has '
    'missed its deadline.';
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION is_owed(delivery deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
            -- The latest decision by a person counts: either a cancellation, or a job that was created after it. A job
            -- that an automatic retry has created (`standing_order_id`) is not such a decision, and neither is an
            -- approver's refusal of the file.
            ELSE coalesce(
                max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true
            )
        END
        FROM export_jobs AS job
        LEFT JOIN cancellation_requests AS request
            ON request.tenant_id = job.tenant_id AND request.job_id = job.id AND request.is_refusal IS NOT TRUE
        WHERE job.tenant_id = delivery.tenant_id AND job.delivery_key = delivery.delivery_key
    );
END $$;
COMMENT ON FUNCTION is_owed IS
    'True while a delivery is still to be made. It is false once the delivery has arrived, had nothing to send, or has '
    'ended after a person canceled one of its jobs.';
GRANT EXECUTE ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
