-- Replacing what cannot have arrived: in bulk, or by a person's standing order.

CREATE INDEX ix_export_jobs_failed ON export_jobs (destination_id) WHERE status = 'Failed';

CREATE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination AND failed.status = 'Failed'
      AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
      AND NOT EXISTS (
          SELECT FROM export_jobs AS job
          WHERE job.tenant_id = failed.tenant_id AND job.delivery_key = failed.delivery_key
            AND (job.created_at > failed.created_at
                 OR job.status IN ('Completed', 'OutcomeUnknown')
                 OR may_have_arrived(job)
                 OR EXISTS (SELECT FROM export_attempt_events AS event
                            WHERE event.job_id = job.id AND event.detail @? '$.acknowledgments[*].says')));
END;
COMMENT ON FUNCTION unsent_deliveries(uuid) IS 'The keys of a destination whose latest job failed, of which nothing may have arrived, and of which the partner has said nothing.';

CREATE TABLE standing_orders (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    times           integer NOT NULL CHECK (times BETWEEN 0 AND 10),
    reason          text NOT NULL CHECK (reason <> ''),
    ordered_by      text NOT NULL CHECK (ordered_by <> ''),
    recorded_at     timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE standing_orders IS 'A person''s decision, made in advance, to replace unsent deliveries. Append-only: the newest of a destination is in force.';
COMMENT ON COLUMN standing_orders.id IS 'The number by which replacements name it.';
COMMENT ON COLUMN standing_orders.destination_id IS 'Whose jobs it is about.';
COMMENT ON COLUMN standing_orders.times IS 'Most replacements of one delivery by standing orders. 0 withdraws the order before.';
COMMENT ON COLUMN standing_orders.reason IS 'Why, in the person''s words.';
COMMENT ON COLUMN standing_orders.ordered_by IS 'The person, in whose name the replacements are created.';
COMMENT ON COLUMN standing_orders.recorded_at IS 'It covers jobs that fail after this.';
GRANT SELECT ON standing_orders TO waybill_api, waybill_corrector, waybill_reader;
GRANT INSERT (destination_id, times, reason, ordered_by) ON standing_orders TO waybill_api;

ALTER TABLE export_jobs ADD COLUMN standing_order_id bigint REFERENCES standing_orders (id);
COMMENT ON COLUMN export_jobs.standing_order_id IS 'The order that this replacement was created by. No login can write it; carry_out_standing_orders does.';
CREATE OR REPLACE TRIGGER guard_insert BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.standing_order_id IS NULL) EXECUTE FUNCTION guard_export_jobs_insert();

CREATE FUNCTION carry_out_standing_orders(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    RETURN QUERY
    WITH in_force AS (
        SELECT DISTINCT ON (destination_id) * FROM public.standing_orders ORDER BY destination_id, id DESC),
    created AS (
        INSERT INTO public.export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key,
                                        replaces_job_id, created_by, replacement_reason, standing_order_id, woken_at,
                                        known_system, known_timeline)
        SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope, failed.priority,
               failed.delivery_key, unsent.original, in_force.ordered_by,
               format('standing order %s: %s', in_force.id, in_force.reason), in_force.id, clock_timestamp(),
               here.system, here.timeline
        FROM public.database_history() AS here, in_force, public.unsent_deliveries(in_force.destination_id) AS unsent
        JOIN public.export_jobs AS failed ON failed.id = unsent.latest
        -- A build that failed would fail again.
        WHERE in_force.times > 0 AND unsent.failure_reason <> 'BuildFailed'
          AND EXISTS (SELECT FROM public.export_attempt_events AS event
                      WHERE event.job_id = failed.id AND event.kind <> 'DeliveryEvidence'
                        AND event.recorded_at > in_force.recorded_at)
          AND in_force.times > (SELECT count(earlier.standing_order_id) FROM public.export_jobs AS earlier
                                WHERE earlier.tenant_id = failed.tenant_id AND earlier.delivery_key = failed.delivery_key)
        LIMIT most
        ON CONFLICT DO NOTHING
        RETURNING id, replaces_job_id, standing_order_id, priority, woken_at, gen_random_uuid() AS message_id),
    wake AS (
        INSERT INTO public.outbox (message_id, kind, job_id, created_at)
        SELECT message_id, 'ExportReady', id, clock_timestamp() FROM created),
    ready AS (
        INSERT INTO public.outbox_claims (message_id, priority, ready_at) SELECT message_id, priority, woken_at FROM created)
    SELECT id, replaces_job_id, standing_order_id FROM created;
END $$;
COMMENT ON FUNCTION carry_out_standing_orders(integer) IS 'Creates the replacements that standing orders ask for. A host''s logins can create no other job.';
REVOKE EXECUTE ON FUNCTION carry_out_standing_orders(integer) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION carry_out_standing_orders(integer) TO waybill_recovery;
