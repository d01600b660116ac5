-- Limits on the rate of jobs and on concurrent sessions, which apply to all hosts together. A limit is set for one
-- destination, or for an endpoint that several destinations share.
--
-- A session needs a slot. Its holder, such as an attempt, must renew the slot, and holders that wait are served in
-- order.
--
-- An advisory lock on the endpoint serializes the decisions. Its seed, the 1 in hashtextextended, separates it from
-- other kinds of advisory lock.

CREATE VIEW destination_limits AS
SELECT limited.id AS destination_id, ARRAY[limited.id] AS members, (limited.rules ->> 'sessions')::bigint AS sessions,
       limited.rules -> 'rate' AS rate
FROM destinations AS limited
WHERE limited.rules ?| '{sessions,rate}'
UNION ALL
SELECT limited.id, ARRAY(SELECT id FROM destinations WHERE lower(endpoint) = lower(limited.endpoint)),
       CASE
           WHEN limiting.one_session_until > statement_timestamp() THEN 1
           ELSE (limiting.rules ->> 'endpoint_sessions')::bigint
       END,
       limiting.rules -> 'endpoint_rate'
FROM destinations AS limited
JOIN destinations AS limiting ON lower(limiting.endpoint) = lower(limited.endpoint)
WHERE limiting.rules ?| '{endpoint_sessions,endpoint_rate}' OR limiting.one_session_until > statement_timestamp();
COMMENT ON VIEW destination_limits IS
    'Each limit that applies to a destination: its own, and those that any destination has set for its endpoint. '
    'members are the destinations that count against the limit. sessions is the most concurrent sessions, and rate is '
    '{"jobs": N, "seconds": S}, for at most N claims in S seconds. Either may be null.';
GRANT SELECT ON destination_limits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION exhausted_rates(destination uuid) RETURNS TABLE (rate jsonb, has_room_at timestamptz)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- A limit of N jobs is used up if the period has an Nth newest claim, and has room again when that claim drops out
    -- of the period. The subquery around clock_timestamp() reads the clock once, so that an index can use the time.
    SELECT limits.rate, oldest.recorded_at + period
    FROM public.destination_limits AS limits, make_interval(secs => (limits.rate ->> 'seconds')::float8) AS period,
         LATERAL (SELECT recorded_at FROM public.export_attempt_events AS claimed
                  WHERE claimed.kind = 'Claimed' AND claimed.detail ->> 'destination_id' = ANY (limits.members::text[])
                    AND claimed.recorded_at > (SELECT clock_timestamp()) - period
                  ORDER BY recorded_at DESC OFFSET (limits.rate ->> 'jobs')::bigint - 1 LIMIT 1) AS oldest
    WHERE limits.destination_id = destination;
END $$;
COMMENT ON FUNCTION exhausted_rates IS
    'Returns the rate limits of a destination and of its endpoint that allow no claim at present, each with the time '
    'at which it allows one again.';
GRANT EXECUTE ON FUNCTION exhausted_rates TO PUBLIC;

CREATE FUNCTION exhausted_sessions(destination uuid, of_holder uuid) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT min(limits.sessions)
        FROM destination_limits AS limits
        WHERE limits.destination_id = destination
          AND limits.sessions <= (
              SELECT count(*)
              FROM session_slots AS slot
              WHERE slot.destination_id = ANY (limits.members)
                AND slot.expires_at >= clock_timestamp()
                -- A holder that has no slot yet is behind all others.
                AND slot.turn < ALL (SELECT turn FROM session_slots WHERE holder = of_holder)
          )
    );
END $$;
COMMENT ON FUNCTION exhausted_sessions IS
    'Returns the lowest session limit that is used up by the slots ahead of of_holder, or null if the holder may open '
    'a session.';

CREATE FUNCTION admit_claim(destination uuid, attempt uuid, seconds float8) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.destination_limits WHERE destination_id = destination) THEN
        RETURN true;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM public.destinations WHERE id = destination;
    IF EXISTS (SELECT FROM public.exhausted_rates(destination)) THEN
        RETURN false;
    END IF;
    RETURN coalesce(public.take_session_slot(destination, attempt, seconds, false), true);
END $$;
COMMENT ON FUNCTION admit_claim IS
    'True if the rate and session limits allow a claim. If sessions are limited, it takes a slot for the attempt for '
    'this many seconds. Other claims at a limited endpoint wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_claim TO PUBLIC;

-- These functions are volatile, so each statement after the advisory lock sees what its previous holder committed.
CREATE FUNCTION take_session_slot(destination uuid, of_holder uuid, seconds float8, joins_queue boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    admitted boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM destination_limits WHERE destination_id = destination AND sessions IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    DELETE FROM session_slots WHERE destination_id = destination AND expires_at < clock_timestamp();
    admitted := (SELECT exhausted_sessions(destination, of_holder)) IS NULL;
    IF admitted OR joins_queue THEN
        INSERT INTO session_slots (holder, destination_id, expires_at)
        VALUES (of_holder, destination, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (holder) DO UPDATE SET expires_at = excluded.expires_at;
    END IF;
    RETURN admitted;
END $$;
COMMENT ON FUNCTION take_session_slot IS
    'Takes or renews a session slot for of_holder, for this many seconds. Returns true if the holder may open a '
    'session, false if the limit is reached, and null if sessions are not limited. With joins_queue, a holder that '
    'gets false keeps its place in the queue.';
GRANT EXECUTE ON FUNCTION take_session_slot TO waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION pass_session_slot(destination uuid, of_holder uuid, successor uuid, seconds float8) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- This commit need not be durable. If a crash loses it, the slot merely stays with its previous holder until it
    -- expires. A claim that relies on the change commits durably afterwards, which flushes this commit too.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    -- Give up the slot if others are queued for one. Also give it up if the limit is shared with other destinations,
    -- because their claims do not queue, so there is no way to see that they are waiting.
    IF EXISTS (
        SELECT FROM destination_limits AS limits
        WHERE limits.destination_id = destination
          AND limits.sessions IS NOT NULL
          AND (
              cardinality(limits.members) > 1
              OR limits.sessions < (
                  SELECT count(*)
                  FROM session_slots
                  WHERE destination_id = destination AND expires_at >= clock_timestamp()
              )
          )
    ) THEN
        RETURN false;
    END IF;
    -- The server may allow only one session for an account even though no rule says so. An idle session would then lock
    -- out the account's other destinations, so it is kept only if a new job is ready to use it.
    IF EXISTS (
        SELECT FROM destinations AS limited
        JOIN destinations AS other ON lower(other.endpoint) = lower(limited.endpoint)
        WHERE limited.id = destination AND other.id <> destination
    )
    AND NOT EXISTS (
        SELECT FROM export_jobs
        WHERE destination_id = destination
          AND status = 'Queued'
          AND attempt_count = 0
          AND coalesce(not_before <= clock_timestamp(), true)
    ) THEN
        RETURN false;
    END IF;
    UPDATE session_slots SET holder = successor, expires_at = clock_timestamp() + make_interval(secs => seconds)
    WHERE holder = of_holder AND expires_at >= clock_timestamp();
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION pass_session_slot IS
    'Transfers the slot of of_holder to successor, which is the next attempt of the same host, or the same holder if '
    'it keeps an idle session open. Returns false if the slot has expired, or if anybody else may need it.';
GRANT EXECUTE ON FUNCTION pass_session_slot TO waybill_worker;

CREATE FUNCTION detect_session_limit(
    destination uuid, refused_job uuid, worker text, login_seconds float8, idle_seconds float8
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    was_open boolean;
    may_be_open boolean;
BEGIN
    -- Examine the jobs of the latest 1000 claims at each destination of the endpoint, which bounds the work. An attempt
    -- that has passed cutoff 2 has certainly logged in. Its session counts as open if it is still running, or finished
    -- so recently that the session overlapped with the refused login.
    SELECT bool_or(job.delivery_authorized_at IS NOT NULL
                   AND (job.lease_expires_at > clock_timestamp()
                        -- A worker reuses its own idle session with a destination, so that one cannot have caused the
                        -- refusal. Any other session may have stayed open for idle_seconds.
                        OR finished.recorded_at > clock_timestamp() - make_interval(secs =>
                            CASE WHEN job.claimed_by = worker AND job.destination_id = destination THEN login_seconds
                                 ELSE login_seconds + idle_seconds END))),
           bool_or(job.status = 'Running' AND job.id IS DISTINCT FROM refused_job)
    INTO was_open, may_be_open
    FROM destinations AS limited
    JOIN destinations AS sibling ON lower(sibling.endpoint) = lower(limited.endpoint)
    CROSS JOIN LATERAL (SELECT job_id FROM export_attempt_events
                        WHERE kind = 'Claimed' AND detail ->> 'destination_id' = sibling.id::text
                        ORDER BY recorded_at DESC LIMIT 1000) AS claimed
    JOIN export_jobs AS job ON job.id = claimed.job_id
    LEFT JOIN export_attempt_events AS finished
           ON finished.job_id = job.id AND finished.attempt_id = job.attempt_id AND finished.kind = 'Finished'
    WHERE limited.id = destination;
    IF was_open THEN
        UPDATE destinations SET one_session_until = clock_timestamp() + interval '1 day' WHERE id = destination;
        RETURN true;
    END IF;
    RETURN CASE WHEN may_be_open THEN NULL ELSE false END;
END $$;
COMMENT ON FUNCTION detect_session_limit IS
    'Called after a refused login, to find out whether the server allows only one session. Returns true if another of '
    'our attempts had a session with the same account at that time, and then limits the endpoint to one session for a '
    'day. Returns null if other attempts are still running, so that it is too early to tell, and otherwise false. '
    'refused_job is the job whose login was refused, worker the worker that tried it, login_seconds the time since its '
    'login began, and idle_seconds how long workers keep an unused session.';
GRANT EXECUTE ON FUNCTION detect_session_limit TO waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION pause_as_asked(destination uuid, wait interval) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    -- This uses the same pause as for an unreachable destination. `probe_job_id` is cleared so that no job tests the
    -- server during the wait. `asked_wait_until` keeps a shorter Retry-After from ending a longer one.
    UPDATE destinations
    SET asked_wait_until = greatest(asked_wait_until, statement_timestamp() + wait),
        unreachable_until = greatest(asked_wait_until, statement_timestamp() + wait),
        pause_failures = greatest(pause_failures, 1), unreachable_since = statement_timestamp(), probe_job_id = NULL,
        probe_until = NULL,
        one_session_until = greatest(one_session_until, statement_timestamp() + wait + interval '10 minutes')
    WHERE id = destination
$$;
COMMENT ON FUNCTION pause_as_asked IS
    'Pauses a destination whose server has asked us to wait (Retry-After). For ten minutes after the pause, its jobs '
    'are sent one at a time, so that the server can turn away at most one of them.';
GRANT EXECUTE ON FUNCTION pause_as_asked TO waybill_worker;
