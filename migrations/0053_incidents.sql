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
COMMENT ON FUNCTION lock_incidents IS 'Lets one host at a time change incidents, until its transaction ends.';
REVOKE ALL ON FUNCTION lock_incidents FROM PUBLIC;

CREATE FUNCTION announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own open_problems;
    joined bigint;
BEGIN
    PERFORM lock_incidents();
    PERFORM FROM problems WHERE id = problem FOR UPDATE;
    SELECT * INTO own FROM open_problems
    WHERE id = problem AND state = seen_state AND job_id IS NOT DISTINCT FROM seen_job AND NOT is_announced;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT id INTO joined FROM incidents AS incident
    WHERE tenant_id = own.tenant_id AND cause = of_cause
      AND (announced IS NULL
           -- What was announced covers only the destinations that it had, and not a cause that returns after files got through.
           OR (EXISTS (SELECT FROM problems
                       WHERE incidents @> ARRAY[incident.id] AND destination_id = own.destination_id AND closed_at IS NULL)
               AND (grown_at > clock_timestamp() - interval '1 hour'
                    OR NOT EXISTS (SELECT FROM export_jobs
                                   WHERE destination_id = own.destination_id AND created_at > incident.grown_at AND status = 'Completed'))))
    ORDER BY id DESC LIMIT 1;
    IF FOUND THEN
        UPDATE incidents SET grown_at = clock_timestamp() WHERE id = joined;
    ELSE
        INSERT INTO incidents (tenant_id, cause, state, why) VALUES (own.tenant_id, of_cause, seen_state, reason) RETURNING id INTO joined;
    END IF;
    UPDATE problems SET state = seen_state, job_id = seen_job, why = reason, destination_id = own.destination_id,
                        incidents = array_remove(incidents, joined) || joined
    WHERE id = problem;
    PERFORM announce('problem.opened', own.tenant_id, own.destination_id, seen_job,
                     jsonb_build_object('delivery_key', own.delivery_key, 'problem', problem, 'state', seen_state, 'why', reason));
    RETURN true;
END $$;
COMMENT ON FUNCTION announce_problem IS 'Announces a problem, if it is still as the watcher saw it, and adds it to the incident of its cause.';
REVOKE ALL ON FUNCTION announce_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_problem TO waybill_recovery;

CREATE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    one record;
    joined bigint;
BEGIN
    PERFORM lock_incidents();
    DELETE FROM findings AS known
    WHERE NOT EXISTS (SELECT FROM jsonb_to_recordset(all_found) AS now ("check" text, subject text)
                      WHERE now."check" = known.check_name AND now.subject = known.subject);
    FOR one IN SELECT * FROM jsonb_to_recordset(all_found) AS now ("check" text, subject text, finding text, advice text) LOOP
        UPDATE findings SET finding = one.finding WHERE check_name = one."check" AND subject = one.subject;
        CONTINUE WHEN FOUND;
        -- An incident whose findings are all gone does not lend its age to a new one.
        SELECT id INTO joined FROM incidents
        WHERE tenant_id IS NULL AND cause = one."check" AND announced IS NULL AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why) VALUES (one."check", one.advice) RETURNING id INTO joined;
        END IF;
        INSERT INTO findings VALUES (one."check", one.subject, one.finding, one.advice, joined);
    END LOOP;
END $$;
COMMENT ON FUNCTION record_findings IS 'Makes these the findings on record. Each new one joins an incident of its check that is not announced yet.';
REVOKE ALL ON FUNCTION record_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_findings TO waybill_recovery;

CREATE FUNCTION incident_files(incident bigint, has_ended boolean) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
               'count', count(*), 'destinations', count(DISTINCT problem.destination_id),
               -- At the end, the files that never arrived come first.
               'files', (array_agg(jsonb_build_object(
                   'destination', problem.destination_id, 'destination_name', destinations.name, 'job', job.id,
                   'delivery_key', problem.delivery_key, 'file', job.expected_file_name, 'outcome', problem.closed_as)
                   ORDER BY problem.closed_as = 'delivered', problem.opened_at))[:10])
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
COMMENT ON FUNCTION incident_files IS 'Counts the problems of an incident for its event, and names the first ten.';
REVOKE ALL ON FUNCTION incident_files FROM PUBLIC;

CREATE FUNCTION announce_incidents(quiet interval, longest interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    told jsonb;
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id = ended.id)
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        told := incident.announced || jsonb_build_object('outcomes', coalesce(
            (SELECT jsonb_object_agg(closed_as, count)
             FROM (SELECT closed_as, count(*) FROM problems WHERE incidents @> ARRAY[incident.id] GROUP BY closed_as) AS counted),
            (SELECT jsonb_build_object('acknowledged', count(*)) FROM acknowledged_findings
             WHERE check_name = incident.cause AND until > clock_timestamp() AND incident.announced -> 'subjects' ? subject
             HAVING count(*) > 0),
            '{}'));
        IF incident.tenant_id IS NOT NULL THEN
            told := told || incident_files(incident.id, true);
        END IF;
        PERFORM announce('incident.closed', coalesce(incident.tenant_id, nobody), coalesce((told #>> '{files,0,destination}')::uuid, nobody),
                         (told #>> '{files,0,job}')::uuid, jsonb_build_object('why', incident.why, 'incident', told));
    END LOOP;
    FOR incident IN
        SELECT * FROM incidents
        WHERE announced IS NULL
          AND (opened_at <= clock_timestamp() - longest OR (tenant_id IS NOT NULL AND grown_at <= clock_timestamp() - quiet))
          -- After a restore, a file that is recorded as failed may have been delivered since.
          AND (tenant_id IS NULL OR NOT installation_is_held())
        ORDER BY id
    LOOP
        IF incident.tenant_id IS NULL THEN
            SELECT jsonb_build_object('check', incident.cause, 'count', count(*), 'findings', (array_agg(finding ORDER BY finding))[:10],
                                      'subjects', array_agg(subject))
            INTO told FROM findings WHERE incident_id = incident.id;
        ELSE
            told := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- Its last problem was dismissed just now.
        CONTINUE WHEN told ->> 'count' = '0';
        told := told || jsonb_build_object('id', incident.id);
        PERFORM announce('incident.opened', coalesce(incident.tenant_id, nobody), coalesce((told #>> '{files,0,destination}')::uuid, nobody),
                         (told #>> '{files,0,job}')::uuid, jsonb_build_object('why', incident.why, 'incident', told));
        UPDATE incidents SET announced = told, event_id = currval(pg_get_serial_sequence('events', 'id')) WHERE id = incident.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION announce_incidents IS 'Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that are older than the longest time. An event about the installation has the nil id as its tenant and destination.';
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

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
COMMENT ON FUNCTION add_to_channel IS 'Puts an event into the outbox for one channel, and returns the id of the entry.';
REVOKE ALL ON FUNCTION add_to_channel FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, destination, job, about) RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant;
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
COMMENT ON FUNCTION tell_open_incidents IS 'Tells a new channel of the incidents that are open. Further failures from their causes make no message, so it would never hear of them.';
CREATE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW
WHEN (NEW.kind = 'notify' AND NEW.types <> '{}') EXECUTE FUNCTION tell_open_incidents();

CREATE FUNCTION send_test_message(of_channel text) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    event bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM webhooks WHERE kind = 'notify' AND name = of_channel AND types <> '{}') THEN
        RETURN NULL;
    END IF;
    INSERT INTO events (type, tenant_id, destination_id, detail) VALUES ('notify.test', nobody, nobody, '{}') RETURNING id INTO event;
    RETURN add_to_channel(event, 'notify:' || of_channel);
END $$;
COMMENT ON FUNCTION send_test_message IS 'Puts a test message for a channel of mail or chat into the outbox. It returns null if there is no such channel.';
REVOKE ALL ON FUNCTION send_test_message FROM PUBLIC;
GRANT EXECUTE ON FUNCTION send_test_message TO waybill_api;

CREATE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (SELECT expected_file_name FROM export_jobs WHERE id = event.job_id)) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS 'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $_$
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
END $_$;
