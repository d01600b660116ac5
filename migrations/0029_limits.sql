-- Limits of sessions and rate that hold across hosts.

ALTER TABLE destinations ADD COLUMN one_session_until timestamptz;
COMMENT ON COLUMN destinations.one_session_until IS 'Its server refused a login while we had another session there. Until then, the endpoint gets one at a time.';
COMMENT ON COLUMN destinations.endpoint IS 'user@host:port, or the server alone where its accounts share their names. Destinations with the same endpoint share its limits.';
CREATE INDEX ix_destinations_endpoint ON destinations (lower(endpoint));

CREATE VIEW destination_limits AS SELECT;

CREATE TABLE session_slots (
    holder         uuid PRIMARY KEY,
    turn           bigint GENERATED ALWAYS AS IDENTITY,
    destination_id uuid NOT NULL,
    expires_at     timestamptz NOT NULL
);
COMMENT ON TABLE session_slots IS 'Who has, or waits for, a session with a server whose sessions are limited.';
COMMENT ON COLUMN session_slots.holder IS 'An attempt, a look or a check.';
COMMENT ON COLUMN session_slots.turn IS 'Lower ones come first.';
COMMENT ON COLUMN session_slots.destination_id IS 'Where the session goes.';
COMMENT ON COLUMN session_slots.expires_at IS 'Its holder renews it; the slot of one that died becomes free.';
GRANT SELECT, DELETE ON session_slots TO waybill_worker, waybill_recovery, waybill_reconciler;

-- A person who resumes a destination has fixed what the refusal was really about.
GRANT UPDATE (one_session_until) ON destinations TO waybill_api;

-- A worker that puts a job off says until when, so that the sweeper leaves it alone.
INSERT INTO allowed_transitions (role, from_status, to_status) VALUES ('waybill_worker', 'Queued', 'Queued');
GRANT SELECT ON wakeups TO waybill_recovery;
