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

GRANT SELECT ON events, event_stream, webhooks TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT INSERT (name, types, tenant_id), UPDATE (types, tenant_id) ON webhooks TO waybill_dispatcher;
