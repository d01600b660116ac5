-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION set_has_begun(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS member
                   WHERE member_of = of_set
                     AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten) AND (public.arrival_of(member)).arrival <> 'never');
END $$;
COMMENT ON FUNCTION set_has_begun IS 'True if a member of the set has reached the partner, or may have.';

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'rows', job.row_count,
            'upload', public.describe_upload(key.upload_id),
            'keeping', destination.rules -> 'keeping',
            'keyed', CASE WHEN destination.rules ? 'rows' THEN public.row_conditions(job, destination.rules -> 'rows') END,
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE OR REPLACE FUNCTION claim_obstacles(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_is_held(job),
        'rate', (SELECT to_jsonb(one) FROM exhausted_rates(job.destination_id) AS one ORDER BY has_room_at DESC LIMIT 1),
        'sessions', exhausted_sessions(job.destination_id, NULL),
        'own_query_is_served', (
            SELECT EXISTS (SELECT FROM served_versions AS served JOIN destination_versions AS version USING (destination_id, digest)
                           WHERE destination_id = job.destination_id AND version.query_digest = bound.query_digest AND is_still_served(served))
            FROM scheduled_jobs AS bound WHERE job_id = job.id AND awaits_query_approval(bound)),
        'has_only_other_bundles', (
            SELECT coalesce(bool_and(in_force_since IS NULL), false)
            FROM served_versions AS served JOIN destination_versions USING (destination_id, digest)
            WHERE destination_id = job.destination_id AND is_still_served(served)));
END $$;
COMMENT ON FUNCTION claim_obstacles IS 'What would keep any host from claiming a queued job that policy allows. It takes no lock, so it serves only to tell people.';
REVOKE ALL ON FUNCTION claim_obstacles FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_obstacles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION exhausted_rates(destination uuid) RETURNS TABLE (rate jsonb, has_room_at timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT bound.rate, oldest.recorded_at + period
    FROM public.destination_limits AS bound, make_interval(secs => (bound.rate ->> 'seconds')::float8) AS period,
         LATERAL (SELECT recorded_at FROM public.export_attempt_events AS claimed
                  WHERE claimed.kind = 'Claimed' AND claimed.detail ->> 'destination_id' = ANY (bound.members::text[])
                    AND claimed.recorded_at > (SELECT clock_timestamp()) - period
                  ORDER BY recorded_at DESC OFFSET (bound.rate ->> 'jobs')::bigint - 1 LIMIT 1) AS oldest
    WHERE bound.destination_id = destination;
END $$;
COMMENT ON FUNCTION exhausted_rates IS 'The rates of a destination and of its endpoint that leave no room for a claim now.';

CREATE OR REPLACE FUNCTION exhausted_sessions(destination uuid, who uuid) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(bound.sessions) FROM destination_limits AS bound
            WHERE bound.destination_id = destination
              AND bound.sessions <= (SELECT count(*) FROM session_slots AS slot
                                     WHERE slot.destination_id = ANY (bound.members) AND slot.expires_at >= clock_timestamp()
                                       AND slot.turn < ALL (SELECT turn FROM session_slots WHERE holder = who)));
END $$;
COMMENT ON FUNCTION exhausted_sessions IS 'The limit of sessions that those before this holder have used up, or null if there is room.';
REVOKE ALL ON FUNCTION exhausted_sessions FROM PUBLIC;

CREATE OR REPLACE FUNCTION admit_claim(destination uuid, attempt uuid, seconds float8) RETURNS boolean LANGUAGE plpgsql AS $$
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
COMMENT ON FUNCTION admit_claim IS 'True if rates and sessions leave room for a claim. Claims at a limited endpoint take turns until they commit.';

CREATE OR REPLACE FUNCTION take_session_slot(destination uuid, who uuid, seconds float8, waits boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    admitted boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM destination_limits WHERE destination_id = destination AND sessions IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    DELETE FROM session_slots WHERE destination_id = destination AND expires_at < clock_timestamp();
    admitted := (SELECT exhausted_sessions(destination, who)) IS NULL;
    IF admitted OR waits THEN
        INSERT INTO session_slots (holder, destination_id, expires_at)
        VALUES (who, destination, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (holder) DO UPDATE SET expires_at = excluded.expires_at;
    END IF;
    RETURN admitted;
END $$;
COMMENT ON FUNCTION take_session_slot IS 'Takes or renews a slot. Null: sessions are not limited. False: it is not this holder''s turn; one that waits keeps its place.';
REVOKE ALL ON FUNCTION take_session_slot FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_session_slot TO waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION add_wakeup(job uuid, of_priority integer, ready timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.outbox (message_id, kind, job_id, created_at) VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO public.outbox_claims (message_id, priority, ready_at) VALUES (message, of_priority, ready);
END $$;
COMMENT ON FUNCTION add_wakeup IS 'Adds a wake-up for a job to the outbox, with the rights of its caller. Nothing else writes one.';

CREATE OR REPLACE FUNCTION wake_job(job uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM add_wakeup(id, priority, clock_timestamp()) FROM export_jobs WHERE id = job;
END $$;
COMMENT ON FUNCTION wake_job IS 'Wakes a job now, with its priority.';
REVOKE ALL ON FUNCTION wake_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION give_back_serial(turn turns) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
BEGIN
    IF turn.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(turn.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = turn.original_job_id
                       -- Whoever wrote a file under this name, the partner has seen its number.
                       AND ((arrival_of(job)).arrival <> 'never' OR job.failure_reason = 'FinalNameOccupied')) THEN
        -- A period remembers its numbers by their turns, and this turn may be gone.
        INSERT INTO spent_serials AS spent
        SELECT turn.destination_id, turn.day, turn.round, turn.serial, false
        WHERE days IS NOT NULL AND NOT EXISTS (SELECT FROM turns WHERE original_job_id = turn.original_job_id)
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through
        WHERE (spent.round, spent.through) < (excluded.round, excluded.through);
        RETURN false;
    ELSIF EXISTS (SELECT FROM highest_serial(turn.destination_id, days) WHERE (in_round, number) > (turn.round, turn.serial))
          OR EXISTS (SELECT FROM spent_serials
                     WHERE destination_id = turn.destination_id AND day = ANY (days) AND (round, through) = (turn.round, turn.serial)) THEN
        RETURN false;
    END IF;
    UPDATE serial_numbers SET last = last - 1
    WHERE destination_id = turn.destination_id AND (round, last) = (turn.round, turn.serial) AND coalesce(spent_through < last, true);
    RETURN FOUND OR days IS NOT NULL;
END $$;
COMMENT ON FUNCTION give_back_serial IS 'Lets the next job have a turn''s number, unless a file with it may have arrived.';
REVOKE ALL ON FUNCTION give_back_serial FROM PUBLIC;

CREATE OR REPLACE FUNCTION wake_next(destination uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(id) FROM export_jobs
    WHERE status = 'Queued' AND id IN (turn_holder(destination), (
        SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at, id LIMIT 1));
    -- The job of a set sends its file last.
    PERFORM wake_set(oldest.id)
    FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at, id LIMIT 1) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.id);
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';
REVOKE ALL ON FUNCTION wake_next FROM PUBLIC;

CREATE OR REPLACE FUNCTION arrival_of(job export_jobs, OUT arrival text, OUT reason text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    reason := CASE WHEN job.publish_intended_at IS NOT NULL THEN 'fence'
                   -- Without its events, nothing shows that a job's file did not arrive.
                   WHEN job.purged_at IS NOT NULL THEN 'purged' END;
    IF reason IS NULL THEN
        reason := CASE
            WHEN EXISTS (SELECT FROM public.export_attempt_events AS event
                         WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                           AND (event.detail @> '{"conclusion": "temporary_taken"}'
                                OR event.detail @> '{"proof": {"code": "temporary_taken"}}')) THEN 'temporary_taken'
            WHEN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true) THEN 'history_lost'
            WHEN job.status = 'Completed' THEN 'stated'
            WHEN job.status IN ('Delivering', 'OutcomeUnknown') THEN 'unsettled'
            WHEN job.failure_reason = 'OriginalDelivered' THEN 'found'
            WHEN EXISTS (SELECT FROM public.export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says') THEN 'answered' END;
    END IF;
    arrival := CASE WHEN job.status = 'Completed' THEN 'certainly' WHEN reason IS NOT NULL THEN 'possibly' ELSE 'never' END;
END $$;
COMMENT ON FUNCTION arrival_of IS 'Whether a job shows that its delivery has never, possibly or certainly arrived, and the first reason for that.';

CREATE OR REPLACE FUNCTION arrival_of_delivery(tenant uuid, key text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT CASE WHEN bool_or(arrival = 'certainly') THEN 'certainly' WHEN bool_or(arrival = 'possibly') THEN 'possibly' ELSE 'never' END
            FROM public.export_jobs AS job, public.arrival_of(job) WHERE job.tenant_id = tenant AND job.delivery_key = key);
END $$;
COMMENT ON FUNCTION arrival_of_delivery IS 'The strongest answer of arrival_of among the jobs of a delivery key.';

CREATE OR REPLACE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((public.arrival_of(job)).reason IN ('fence', 'purged', 'temporary_taken', 'history_lost'), false);
END $$;
COMMENT ON FUNCTION may_have_arrived IS 'True if this very job may have published. Files and answers are weighed against these jobs, and no others.';

CREATE OR REPLACE FUNCTION is_unsent(failed export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
       AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
       AND NOT EXISTS (SELECT FROM public.turns
                       WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
       AND NOT public.set_has_ended(public.set_of(failed))
       -- A later resend has taken its place.
       AND NOT EXISTS (SELECT FROM public.export_jobs AS later WHERE resends = failed.resends AND public.follows_resend(later, failed))
       AND NOT EXISTS (SELECT FROM public.export_jobs
                       WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at)
       AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;
COMMENT ON FUNCTION is_unsent IS 'True if this is the latest job of its key and has failed, no file of the key may have arrived, and the partner has said nothing about it.';

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
BEGIN
    RETURN jsonb_build_object(
        'held', installation_is_held(),
        'unsafe_settings', ARRAY(SELECT name FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
                                 WHERE NOT current_setting(name)::boolean),
        'expiring_tokens', ARRAY(SELECT name FROM api_tokens
                                 WHERE kind = 'token' AND revoked_at IS NULL AND last_used_at IS NOT NULL
                                   AND expires_at BETWEEN moment AND moment + interval '14 days'),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                       'id', id, 'name', name, 'tenant', coalesce(tenant_name, tenant_id::text), 'enabled', enabled,
                       'attention_why', attention_why, 'paused', pause_failures > 0,
                       'has_windows', rules @? '$.window[0]')
            FROM destinations, LATERAL (
                SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                       count(*) FILTER (WHERE status = 'Running') AS running,
                       count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                       count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                       count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                       (array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE status = 'Queued'))[1] AS oldest_queued_job,
                       greatest(0, extract(epoch FROM moment - min(greatest(created_at, not_before))
                                                               FILTER (WHERE status = 'Queued')))::integer AS oldest_queued_seconds
                FROM export_jobs
                WHERE destination_id = destinations.id AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) AS jobs
            ORDER BY name),
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                       'name', known.name,
                       'dead', (SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL),
                       'reclaimed', (SELECT count(*) FROM outbox_claims
                                     WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'))
            FROM (SELECT 'broker' AS name UNION ALL SELECT kind || ':' || name FROM webhooks WHERE types <> '{}') AS known, LATERAL (
                SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                       count(*) FILTER (WHERE failures > 0) AS retrying,
                       count(*) FILTER (WHERE expires_at < moment) AS expired,
                       greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds,
                       -- A receiver that keeps asking to wait causes no failure, and its entries are never ready for long.
                       greatest(0, extract(epoch FROM moment - min(
                           CASE WHEN channel <> 'broker' THEN (SELECT created_at FROM outbox WHERE message_id = outbox_claims.message_id) END
                       )))::integer AS oldest_unsent_seconds
                FROM outbox_claims WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL) AS live));
END $$;
COMMENT ON FUNCTION installation_health IS 'Counts of what is under way or stuck. It reads nothing that has ended well.';
REVOKE ALL ON FUNCTION installation_health FROM PUBLIC;
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION guard_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.replaces_job_id);
    of_set uuid := set_of(original);
    kept kept_files;
BEGIN
    NEW.member_of := original.member_of;
    NEW.resends := original.resends;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    IF (SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE) IS NOT NULL
       OR (SELECT removed_at FROM uploads
           WHERE id = coalesce(kept.upload_id, (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key))
           FOR SHARE) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set)) THEN
        RETURN NULL;
    END IF;
    -- An approval covers one arrival.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, false, NULL INTO kept.approved_by, kept.approved_at, kept.approved_by_second_person, kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS 'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the kept file, if there is one.';

CREATE OR REPLACE FUNCTION carry_out_standing_orders(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (SELECT DISTINCT ON (destination_id) destination_id, times FROM standing_orders ORDER BY destination_id, id DESC) AS in_force
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN standing_order_outlook(failed) AS outlook
        WHERE in_force.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- A cancellation locks its job's row. If it has that lock now, this sweep leaves the key alone. Otherwise it has
        -- committed, and the next statement sees it; or it waits for this sweep, and then finds the replacement.
        CONTINUE WHEN (SELECT count(*) FROM (SELECT FROM export_jobs
                                             WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
                                             FOR SHARE SKIP LOCKED) AS locked)
                    < (SELECT count(*) FROM export_jobs WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key);
        RETURN QUERY
        WITH created AS (
            INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key,
                                     replaces_job_id, created_by, replacement_reason, standing_order_id, woken_at,
                                     known_system, known_timeline)
            SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope, failed.priority,
                   failed.delivery_key, coalesce(failed.replaces_job_id, failed.id), in_force.ordered_by,
                   format('standing order %s: %s', in_force.id, in_force.reason), in_force.id, clock_timestamp(),
                   here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN standing_order_outlook(failed) AS outlook
            JOIN standing_orders AS in_force ON in_force.id = outlook.standing_order
            CROSS JOIN database_history() AS here
            WHERE failed.id = candidate.id AND outlook.verdict = 'due'
            ON CONFLICT DO NOTHING
            RETURNING id, replaces_job_id, standing_order_id, priority, woken_at)
        SELECT id, replaces_job_id, standing_order_id FROM created, add_wakeup(id, priority, woken_at);
    END LOOP;
END $$;
COMMENT ON FUNCTION carry_out_standing_orders IS 'Creates the replacements that standing orders ask for. A host''s logins can create no other job.';
REVOKE ALL ON FUNCTION carry_out_standing_orders FROM PUBLIC;
GRANT EXECUTE ON FUNCTION carry_out_standing_orders TO waybill_recovery;

CREATE OR REPLACE FUNCTION wake_released() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION wake_released IS 'Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the time that was lost.';

CREATE OR REPLACE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS 'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send from the kept file.';
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       (SELECT attention_why FROM destinations WHERE id = destination_id AND kind = 'needs_attention') AS why, NULL::uuid AS answer_id
FROM (TABLE concerns UNION ALL TABLE awaited_statements UNION ALL TABLE unclear_answers) AS concern
-- What a standing order is about to replace needs no person.
WHERE kind <> 'order_blocked'
   OR NOT EXISTS (SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook WHERE job.id = job_id AND outlook.verdict = 'due')
UNION ALL
SELECT kind, destination_id, job_id, subject, why, NULL FROM long_name_waits
UNION ALL
SELECT kind, destination_id, job_id, subject, (SELECT problem FROM answers WHERE id = answer_id), answer_id FROM answer_troubles;
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

DROP TRIGGER note_returned_rows ON row_batches;
DROP FUNCTION note_returned_rows();

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (84, 83);
