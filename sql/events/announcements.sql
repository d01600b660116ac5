-- Writes and reads the event log.
--
-- To announce something is to insert a row into `events`. That happens in the transaction of the change that it
-- reports, so the two commit together. The same transaction puts the event into the outbox for each subscribed channel.
-- A channel is a webhook, mail or chat.

CREATE FUNCTION announce(event_type text, tenant uuid, destination uuid, job uuid, event_detail jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (event_type, tenant, destination, job, event_detail) RETURNING id INTO event;
    -- A channel without a tenant gets the events of all tenants.
    PERFORM add_to_channel(event, kind || ':' || name)
    FROM webhooks
    WHERE event_type = ANY (types) AND coalesce(tenant_id, tenant) = tenant;
END $$;
COMMENT ON FUNCTION announce IS
    'Writes an event, and an outbox row for each channel that subscribes to its type and tenant.';

CREATE FUNCTION announce_attention() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce(
        'destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why)
    );
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_attention IS 'Announces that a destination waits for a person.';

CREATE TRIGGER announce_update AFTER UPDATE OF attention_since ON destinations
FOR EACH ROW WHEN (OLD.attention_since IS NULL AND NEW.attention_since IS NOT NULL)
EXECUTE FUNCTION announce_attention();

CREATE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (
               -- A job gets `expected_file_name` only at cutoff 2. For a piece, the name of its kept file is used until
               -- then, because only the name tells people which piece it is, such as which purchase order.
               SELECT coalesce(
                   job.expected_file_name,
                   (
                       SELECT kept.name
                       FROM kept_files AS kept, deliveries AS delivery
                       WHERE kept.job_id = job.id
                         AND (delivery.tenant_id, delivery.delivery_key) = (job.tenant_id, job.delivery_key)
                         AND delivery.piece_value IS NOT NULL
                   )
               )
               FROM export_jobs AS job
               WHERE job.id = event.job_id
           )) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS
    'The events as the API and the channels show them. The names of the destination and the file are those at the time '
    'of reading.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE FUNCTION add_to_channel(event bigint, of_channel text) RETURNS uuid
LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO outbox (message_id, kind, event_id, created_at) VALUES (message, 'Webhook', event, clock_timestamp());
    INSERT INTO outbox_claims (message_id, channel, ready_at) VALUES (message, of_channel, clock_timestamp());
    RETURN message;
END $$;
COMMENT ON FUNCTION add_to_channel IS
    'Puts an event into the outbox for one channel, and returns the id of the entry. A channel is named webhook:NAME '
    'or, for mail and chat, notify:NAME.';

CREATE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    -- A statement asks this of every file. In plain SQL, a call from another function would be planned each time.
    RETURN (
        SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted'
        ORDER BY id + 0 DESC LIMIT 1
    );
END $$;
COMMENT ON FUNCTION latest_contradiction IS
    'Returns the message of the latest event that contradicted a job''s outcome, or null if there is none.';
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
