-- Limits of sessions and rate that hold across hosts.

ALTER TABLE destinations ADD COLUMN one_session_until timestamptz;
COMMENT ON COLUMN destinations.one_session_until IS 'Its server refused a login while we had another session there. Until then, the endpoint gets one at a time.';
COMMENT ON COLUMN destinations.endpoint IS 'user@host:port, or the server alone where its accounts share their names. Destinations with the same endpoint share its limits.';
CREATE INDEX ix_destinations_endpoint ON destinations (lower(endpoint));

CREATE VIEW destination_limits AS
SELECT own.id AS destination_id,
       ARRAY[own.id] AS members,
       (own.rules ->> 'sessions')::bigint AS sessions,
       own.rules -> 'rate' AS rate
FROM destinations AS own
WHERE own.rules ?| '{sessions,rate}'
UNION ALL
SELECT own.id,
       ARRAY(SELECT id FROM destinations WHERE lower(endpoint) = lower(own.endpoint)),
       CASE WHEN ruling.one_session_until > statement_timestamp() THEN 1 ELSE (ruling.rules ->> 'endpoint_sessions')::bigint END,
       ruling.rules -> 'endpoint_rate'
FROM destinations AS own
JOIN destinations AS ruling ON lower(ruling.endpoint) = lower(own.endpoint)
WHERE ruling.rules ?| '{endpoint_sessions,endpoint_rate}' OR ruling.one_session_until > statement_timestamp();
COMMENT ON VIEW destination_limits IS 'Each limit that applies to a destination, with the destinations that count against it.';
GRANT SELECT ON destination_limits TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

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

-- These functions are volatile, so each statement after the lock sees what the lock's last holder committed.
CREATE FUNCTION take_session_slot(destination uuid, who uuid, seconds float8, waits boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    admitted boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM destination_limits WHERE destination_id = destination AND sessions IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    DELETE FROM session_slots WHERE destination_id = destination AND expires_at < clock_timestamp();
    admitted := NOT EXISTS (
        SELECT FROM destination_limits AS bound
        WHERE bound.destination_id = destination
          AND bound.sessions <= (SELECT count(*) FROM session_slots AS slot
                                 WHERE slot.destination_id = ANY (bound.members) AND slot.expires_at >= clock_timestamp()
                                   AND slot.turn < ALL (SELECT turn FROM session_slots WHERE holder = who)));
    IF admitted OR waits THEN
        INSERT INTO session_slots (holder, destination_id, expires_at)
        VALUES (who, destination, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (holder) DO UPDATE SET expires_at = excluded.expires_at;
    END IF;
    RETURN admitted;
END $$;
COMMENT ON FUNCTION take_session_slot IS 'Takes or renews a slot. Null: sessions are not limited. False: it is not this holder''s turn; one that waits keeps its place.';
REVOKE EXECUTE ON FUNCTION take_session_slot FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_session_slot TO waybill_worker, waybill_recovery, waybill_reconciler;

CREATE FUNCTION admit_claim(destination uuid, attempt uuid, seconds float8) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.destination_limits WHERE destination_id = destination) THEN
        RETURN true;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM public.destinations WHERE id = destination;
    IF EXISTS (
        SELECT FROM public.destination_limits AS bound
        WHERE bound.destination_id = destination
          AND (bound.rate ->> 'jobs')::bigint <= (
              SELECT count(*) FROM public.export_attempt_events AS claimed
              WHERE claimed.kind = 'Claimed'
                AND claimed.detail ->> 'destination_id' = ANY (bound.members::text[])
                AND claimed.recorded_at > (SELECT clock_timestamp()) - make_interval(secs => (bound.rate ->> 'seconds')::float8))) THEN
        RETURN false;
    END IF;
    RETURN coalesce(public.take_session_slot(destination, attempt, seconds, false), true);
END $$;
COMMENT ON FUNCTION admit_claim IS 'True if rates and sessions leave room for a claim. Claims at a limited endpoint take turns until they commit.';

CREATE FUNCTION blame_other_session(destination uuid, asking uuid, worker text, login_seconds float8, idle_seconds float8)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    was_open boolean;
    may_be_open boolean;
BEGIN
    SELECT bool_or(job.delivery_authorized_at IS NOT NULL
                   AND (job.lease_expires_at > clock_timestamp()
                        -- A worker uses its own idle session of a destination again; any other one is in the way.
                        OR finished.recorded_at > clock_timestamp() - make_interval(secs =>
                            CASE WHEN job.claimed_by = worker AND job.destination_id = destination THEN login_seconds
                                 ELSE login_seconds + idle_seconds END))),
           bool_or(job.status = 'Running' AND job.id IS DISTINCT FROM asking)
    INTO was_open, may_be_open
    FROM destinations AS own
    JOIN destinations AS member ON lower(member.endpoint) = lower(own.endpoint)
    CROSS JOIN LATERAL (SELECT job_id FROM export_attempt_events
                        WHERE kind = 'Claimed' AND detail ->> 'destination_id' = member.id::text
                        ORDER BY recorded_at DESC LIMIT 1000) AS claimed
    JOIN export_jobs AS job ON job.id = claimed.job_id
    LEFT JOIN export_attempt_events AS finished
           ON finished.job_id = job.id AND finished.attempt_id = job.attempt_id AND finished.kind = 'Finished'
    WHERE own.id = destination;
    IF was_open THEN
        UPDATE destinations SET one_session_until = clock_timestamp() + interval '1 day' WHERE id = destination;
        RETURN true;
    END IF;
    RETURN CASE WHEN may_be_open THEN NULL ELSE false END;
END $$;
COMMENT ON FUNCTION blame_other_session IS 'After a refused login: true if that account had just let another of our attempts in, which limits it to one session. Null: others are still trying.';
REVOKE EXECUTE ON FUNCTION blame_other_session FROM PUBLIC;
GRANT EXECUTE ON FUNCTION blame_other_session TO waybill_worker, waybill_recovery, waybill_reconciler;

-- A person who resumes a destination has fixed what the refusal was really about.
GRANT UPDATE (one_session_until) ON destinations TO waybill_api;

-- A worker that puts a job off says until when, so that the sweeper leaves it alone.
INSERT INTO allowed_transitions (role, from_status, to_status) VALUES ('waybill_worker', 'Queued', 'Queued');
GRANT SELECT ON wakeups TO waybill_recovery;
