-- Problems with one cause, and findings of one check, are gathered into an incident. Mail and chat tell of incidents.

CREATE TABLE incidents (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    tenant_id uuid,
    cause text NOT NULL,
    state text,
    why text NOT NULL,
    opened_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    grown_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    announced jsonb,
    event_id bigint
);
COMMENT ON TABLE incidents IS 'The incidents that have not ended. One event tells of each, and another of its end.';
COMMENT ON COLUMN incidents.id IS 'Order of insertion.';
COMMENT ON COLUMN incidents.tenant_id IS 'The tenant of its problems. It is null for findings of the doctor.';
COMMENT ON COLUMN incidents.cause IS 'What its members have in common: a cause without its names and numbers, or the name of a check.';
COMMENT ON COLUMN incidents.state IS 'The state of its first problem.';
COMMENT ON COLUMN incidents.why IS 'The cause of its first problem, or the advice of its check.';
COMMENT ON COLUMN incidents.opened_at IS 'When it got its first member.';
COMMENT ON COLUMN incidents.grown_at IS 'When it got its latest member.';
COMMENT ON COLUMN incidents.announced IS 'What was announced. It is null while more members are awaited.';
COMMENT ON COLUMN incidents.event_id IS 'The event that announced it, which a purge may have removed.';

CREATE TABLE findings (
    check_name text NOT NULL,
    subject text NOT NULL,
    finding text NOT NULL,
    advice text NOT NULL,
    incident_id bigint NOT NULL REFERENCES incidents,
    PRIMARY KEY (check_name, subject)
);
COMMENT ON TABLE findings IS 'What the doctor''s serious checks found when the watcher last ran them, apart from problems and from what is acknowledged.';
COMMENT ON COLUMN findings.check_name IS 'The check.';
COMMENT ON COLUMN findings.subject IS 'The finding without the figures that change while it lasts.';
COMMENT ON COLUMN findings.finding IS 'The finding in whole.';
COMMENT ON COLUMN findings.advice IS 'What to do about it.';
COMMENT ON COLUMN findings.incident_id IS 'The incident that tells of it.';
GRANT SELECT ON findings TO waybill_api, waybill_reader;

CREATE TABLE acknowledged_findings (
    check_name text NOT NULL,
    subject text NOT NULL,
    until timestamptz NOT NULL,
    acknowledged_by text NOT NULL,
    reason text NOT NULL,
    PRIMARY KEY (check_name, subject)
);
COMMENT ON TABLE acknowledged_findings IS 'Findings that a person knows of. For a time they raise no alert and send no message.';
COMMENT ON COLUMN acknowledged_findings.check_name IS 'The check.';
COMMENT ON COLUMN acknowledged_findings.subject IS 'As in findings.';
COMMENT ON COLUMN acknowledged_findings.until IS 'When the finding counts again.';
COMMENT ON COLUMN acknowledged_findings.acknowledged_by IS 'The person.';
COMMENT ON COLUMN acknowledged_findings.reason IS 'That person''s reason.';
GRANT SELECT ON acknowledged_findings TO waybill_api, waybill_worker, waybill_recovery, waybill_reader;
GRANT INSERT (check_name, subject, until, acknowledged_by, reason), UPDATE (until, acknowledged_by, reason) ON acknowledged_findings TO waybill_api;

CREATE FUNCTION lock_incidents() RETURNS void
LANGUAGE sql AS $$
    SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('waybill incidents', 0))
$$;

-- Mail and chat are channels of the outbox, as webhooks are.
ALTER TABLE webhooks ADD COLUMN kind text NOT NULL DEFAULT 'webhook' CONSTRAINT ck_webhooks_kind CHECK (kind IN ('webhook', 'notify'));
COMMENT ON COLUMN webhooks.kind IS 'webhook, or notify for mail and chat. With a colon and the name, it is the channel of the outbox.';
GRANT INSERT (kind), UPDATE (kind) ON webhooks TO waybill_dispatcher;
COMMENT ON COLUMN outbox_claims.channel IS 'broker, or webhook: or notify: and a name. Each has a drain of its own, so that none waits for another.';

CREATE FUNCTION add_to_channel(event bigint, of_channel text) RETURNS uuid
LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO outbox (message_id, kind, event_id, created_at) VALUES (message, 'Webhook', event, clock_timestamp());
    INSERT INTO outbox_claims (message_id, channel, ready_at) VALUES (message, of_channel, clock_timestamp());
    RETURN message;
END $$;

CREATE FUNCTION tell_open_incidents() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF TG_OP = 'INSERT' OR OLD.types = '{}' OR OLD.kind <> 'notify' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (SELECT id FROM events WHERE id IN (SELECT event_id FROM incidents) ORDER BY id) AS announcement;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION tell_open_incidents FROM PUBLIC;
CREATE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW
WHEN (NEW.kind = 'notify' AND NEW.types <> '{}') EXECUTE FUNCTION tell_open_incidents();

CREATE VIEW event_data AS SELECT;
