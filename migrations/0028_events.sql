-- What other programs are told: a stream of events, and webhooks that the outbox carries.

CREATE TABLE events (
    id             bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    position       bigint,
    type           text NOT NULL,
    tenant_id      uuid NOT NULL,
    destination_id uuid NOT NULL,
    job_id         uuid,
    detail         jsonb NOT NULL,
    recorded_at    timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ix_events_position ON events (position, id);
CREATE INDEX ix_events_contradicted ON events (job_id) WHERE type = 'job.contradicted';
COMMENT ON TABLE events IS 'Changes of jobs and destinations, each committed with its change.';
COMMENT ON COLUMN events.id IS 'Order of insertion, which is not the order of commits.';
COMMENT ON COLUMN events.position IS 'Place in the stream. It is given after the commit, so no event ever appears behind a reader.';
COMMENT ON COLUMN events.type IS 'Such as job.ended.';
COMMENT ON COLUMN events.tenant_id IS 'Who may read it.';
COMMENT ON COLUMN events.destination_id IS 'The destination that it is about, or the job''s.';
COMMENT ON COLUMN events.job_id IS 'The job, if it is about one.';
COMMENT ON COLUMN events.detail IS 'The new state, or the reason. Never a scope or exported data.';
COMMENT ON COLUMN events.recorded_at IS 'When.';

CREATE TABLE event_stream (
    only_row       boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    last_position  bigint NOT NULL DEFAULT 0,
    purged_through bigint NOT NULL DEFAULT 0
);
INSERT INTO event_stream DEFAULT VALUES;
COMMENT ON TABLE event_stream IS 'Where the stream of events begins and ends.';
COMMENT ON COLUMN event_stream.only_row IS 'There is one row.';
COMMENT ON COLUMN event_stream.last_position IS 'The highest position given so far.';
COMMENT ON COLUMN event_stream.purged_through IS 'A reader that is behind this position has missed events.';

CREATE FUNCTION number_events(most integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    last bigint;
    numbered bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM events WHERE position IS NULL) THEN
        RETURN (SELECT last_position FROM event_stream);
    END IF;
    -- One host at a time, so that positions become visible in their order.
    SELECT last_position INTO last FROM event_stream FOR UPDATE;
    UPDATE events SET position = last + next.number
    FROM (SELECT id, row_number() OVER (ORDER BY id) AS number
          FROM (SELECT id FROM events WHERE position IS NULL ORDER BY position, id LIMIT most) AS page) AS next
    WHERE events.id = next.id;
    GET DIAGNOSTICS numbered = ROW_COUNT;
    UPDATE event_stream SET last_position = last + numbered;
    RETURN last + numbered;
END $$;
COMMENT ON FUNCTION number_events IS 'Gives committed events their positions, and answers with the highest.';
REVOKE EXECUTE ON FUNCTION number_events FROM PUBLIC;
GRANT EXECUTE ON FUNCTION number_events TO waybill_api;

CREATE TABLE webhooks (
    name      text PRIMARY KEY,
    types     text[] NOT NULL,
    tenant_id uuid
);
COMMENT ON TABLE webhooks IS 'Which events are kept for which receiver, also while no host runs. Addresses and secrets stay in the hosts'' configuration.';
COMMENT ON COLUMN webhooks.name IS 'As in the configuration.';
COMMENT ON COLUMN webhooks.types IS 'The types of events that it gets.';
COMMENT ON COLUMN webhooks.tenant_id IS 'Only this tenant''s; null: all.';

ALTER TABLE outbox
    ALTER COLUMN job_id DROP NOT NULL,
    ADD COLUMN event_id bigint REFERENCES events (id),
    DROP CONSTRAINT ck_outbox_kind,
    ADD CONSTRAINT ck_outbox_kind
        CHECK ((kind = 'ExportReady' AND job_id IS NOT NULL) OR (kind = 'Webhook' AND event_id IS NOT NULL));
CREATE INDEX ix_outbox_event ON outbox (event_id) WHERE event_id IS NOT NULL;
COMMENT ON TABLE outbox IS 'Wake-ups for the broker, and events for webhooks. Insert-only but for published_at.';
COMMENT ON COLUMN outbox.event_id IS 'The event that a webhook is told.';

ALTER TABLE outbox_claims ADD COLUMN channel text NOT NULL DEFAULT 'broker';
COMMENT ON COLUMN outbox_claims.channel IS 'broker, or webhook: and a name. Each has a drain of its own, so that none waits for another.';
COMMENT ON COLUMN outbox_claims.dead_lettered_at IS 'When the drain gave up; a person sends it again with waybill outbox replay.';
DROP INDEX ix_outbox_claims_live, ix_outbox_claims_due;
CREATE INDEX ix_outbox_claims_live ON outbox_claims (channel, priority DESC, ready_at, message_id)
    WHERE finished_at IS NULL AND dead_lettered_at IS NULL;
CREATE INDEX ix_outbox_claims_reclaimed ON outbox_claims (ready_at) WHERE claims - failures > 1;

CREATE FUNCTION announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    event bigint;
    receiver text;
    message uuid;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, destination, job, about) RETURNING id INTO event;
    FOR receiver IN SELECT name FROM webhooks WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant LOOP
        message := gen_random_uuid();
        INSERT INTO outbox (message_id, kind, event_id, created_at) VALUES (message, 'Webhook', event, clock_timestamp());
        INSERT INTO outbox_claims (message_id, channel, ready_at) VALUES (message, 'webhook:' || receiver, clock_timestamp());
    END LOOP;
END $$;
COMMENT ON FUNCTION announce IS 'Writes an event, and an outbox row for each webhook that gets it.';
REVOKE EXECUTE ON FUNCTION announce FROM PUBLIC;

CREATE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce(
        CASE WHEN NEW.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(NEW.status)
             WHEN NEW.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        NEW.tenant_id, NEW.destination_id, NEW.id,
        jsonb_strip_nulls(jsonb_build_object('status', NEW.status, 'failure_reason', NEW.failure_reason,
                                             'delivery_key', NEW.delivery_key)));
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_job IS 'Announces the new state of a job.';
CREATE TRIGGER announce_insert AFTER INSERT ON export_jobs FOR EACH ROW EXECUTE FUNCTION announce_job();
CREATE TRIGGER announce_update AFTER UPDATE OF status ON export_jobs
    FOR EACH ROW WHEN (NEW.status <> OLD.status) EXECUTE FUNCTION announce_job();

CREATE FUNCTION announce_attention() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why));
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_attention IS 'Announces that a destination waits for a person.';
CREATE TRIGGER announce_update AFTER UPDATE OF attention_since ON destinations
    FOR EACH ROW WHEN (OLD.attention_since IS NULL AND NEW.attention_since IS NOT NULL) EXECUTE FUNCTION announce_attention();

CREATE FUNCTION announce_contradiction(job uuid, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id,
                     jsonb_build_object('status', status, 'delivery_key', delivery_key, 'why', why))
    FROM export_jobs WHERE id = job;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
REVOKE EXECUTE ON FUNCTION announce_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;

GRANT SELECT ON events, event_stream, webhooks TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT INSERT (name, types, tenant_id), UPDATE (types, tenant_id) ON webhooks TO waybill_dispatcher;
