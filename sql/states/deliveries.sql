-- Each delivery key has one state, which the day, the problems and the messages all read.

CREATE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := delivery_facts(tenant, key);
BEGIN
    state := state_of_delivery(facts);
    job := facts ->> 'job';
    is_late := facts @> '{"is_late": true}' AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION delivery_state IS
    'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the '
    'messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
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
GRANT EXECUTE ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
