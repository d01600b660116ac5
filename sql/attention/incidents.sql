-- Groups problems and findings into incidents, so that one cause makes one message to each channel, and another when it
-- ends.
--
-- A problem is a delivery that needs attention, and a finding is a result of one of the doctor's checks. The watcher is
-- the task that records both. There are three kinds of incident:
-- - An incident with a tenant groups that tenant's problems with the same cause.
-- - An incident whose tenant is null groups the findings of one check.
-- - A joint incident has the nil UUID as its tenant. It combines the incidents of several tenants with the same cause,
--   which are its parts.
--
-- To announce an incident is to write its event, and queue that for the subscribed channels.

CREATE FUNCTION lock_incidents() RETURNS void
LANGUAGE sql AS $$
    SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('waybill incidents', 0))
$$;
COMMENT ON FUNCTION lock_incidents IS
    'Takes the lock that lets only one host at a time change incidents. It is held until the transaction ends.';

CREATE FUNCTION incident_files(incident bigint, has_ended boolean) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'count', count(*),
        'destinations', count(DISTINCT problem.destination_id),
        -- When the incident has ended, the files that never arrived are listed first.
        'files', (array_agg(
            jsonb_build_object(
                'tenant', problem.tenant_id,
                -- The tenant is named only if the installation has several.
                'tenant_name', CASE
                    WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM public.destinations)
                        THEN coalesce(destinations.tenant_name, problem.tenant_id::text)
                END,
                'destination', problem.destination_id,
                'destination_name', destinations.name,
                'job', job.id,
                'delivery_key', problem.delivery_key,
                'file', job.expected_file_name,
                'outcome', problem.closed_as,
                'time_zone', destinations.rules -> 'time_zone',
                -- This is when the delivery was first requested, so it comes from the set's job or the original.
                'created_at', (
                    SELECT created_at
                    FROM public.export_jobs
                    WHERE id = coalesce(job.member_of, job.replaces_job_id, job.id)
                )
            )
            ORDER BY problem.closed_as = 'delivered', problem.opened_at
        ))[:10]
    )
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
COMMENT ON FUNCTION incident_files IS
    'Counts the problems of an incident for its event, and describes the first ten. Closed problems are included only '
    'if `has_ended` is true.';

CREATE FUNCTION incident_approvals(incident bigint) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT one, row_number() OVER (ORDER BY one.created_at) AS place
            FROM export_jobs AS one
            WHERE id IN (
                -- The identity of a finding about a job ends with the id of that job.
                SELECT substring(subject FROM '/([0-9a-f-]{36})$')::uuid
                FROM findings
                WHERE incident_id = incident
            )
              AND id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export'))
        )
        SELECT jsonb_build_object(
            'count', count(*),
            'destinations', count(DISTINCT (one).destination_id),
            'approvals', ARRAY(
                SELECT jsonb_build_object(
                    'tenant', tenant_id,
                    'tenant_name', CASE
                        WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM destinations)
                            THEN coalesce(tenant_name, tenant_id::text)
                    END,
                    'destination', id,
                    'destination_name', name,
                    'time_zone', rules -> 'time_zone',
                    'job', (one).id,
                    'delivery_key', (one).delivery_key,
                    'created_at', (
                        SELECT created_at
                        FROM export_jobs AS original
                        WHERE original.id = coalesce((one).replaces_job_id, (one).id)
                    ),
                    'rows', totals -> 'rows',
                    'sums', totals -> 'sums',
                    -- Set if the file is unusually small, or has the same content as another delivery.
                    'waits_because', coalesce(
                        (SELECT waits_because FROM kept_files WHERE job_id = (one).id),
                        (SELECT why FROM small_exports WHERE job_id = (one).id AND approved_by IS NULL)
                    )
                )
                FROM (SELECT * FROM waiting WHERE place <= 10) AS first
                JOIN destinations ON id = (one).destination_id, totals_of_job(one) AS totals
                ORDER BY place
            )
        )
        FROM waiting
    );
END $$;
COMMENT ON FUNCTION incident_approvals IS
    'Counts the jobs of an incident that still await an approval, and describes the first ten.';

CREATE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL, destinations)::findings
        FROM jsonb_to_recordset(all_found) AS one (
            "check" text, subject text, finding text, advice text, destinations uuid[]
        )
    );
    shrunk_incidents bigint[];
    added record;
    joined_incident bigint;
BEGIN
    PERFORM lock_incidents();
    WITH gone AS (
        DELETE FROM findings
        WHERE (check_name, subject) IN (
            SELECT check_name, subject FROM findings EXCEPT SELECT check_name, subject FROM unnest(present)
        )
        RETURNING incident_id
    )
    SELECT array_agg(DISTINCT incident_id)
    INTO shrunk_incidents
    FROM gone;
    UPDATE findings AS known SET finding = changed.finding, destinations = changed.destinations
    FROM (SELECT check_name, subject, finding, destinations FROM unnest(present)
          EXCEPT SELECT check_name, subject, finding, destinations FROM findings) AS changed
    WHERE (known.check_name, known.subject) = (changed.check_name, changed.subject);
    FOR added IN
        SELECT check_name, jsonb_agg(subject) AS subjects
        FROM (
            SELECT check_name, subject FROM unnest(present) EXCEPT SELECT check_name, subject FROM findings
        ) AS unknown
        GROUP BY check_name
    LOOP
        -- New findings join an unannounced incident of their check only if it still has findings. Otherwise they would
        -- inherit the age of an incident that is over, and be announced too early.
        SELECT id
        INTO joined_incident
        FROM incidents
        WHERE tenant_id IS NULL
          AND cause = added.check_name
          AND announced IS NULL
          AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why)
            SELECT check_name, advice
            FROM unnest(present)
            WHERE check_name = added.check_name
            LIMIT 1
            RETURNING id
            INTO joined_incident;
        END IF;
        INSERT INTO findings
        SELECT check_name, subject, finding, advice, joined_incident, destinations
        FROM unnest(present)
        WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- A finding that appears as another of the same check disappears may be the same issue in other words, as when
        -- "ends tomorrow" turns into "has ended". The earlier incident must not be announced as fixed then, so it stays
        -- open for as long as its successor does.
        UPDATE incidents
        SET successor_id = joined_incident,
            announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk_incidents) OR successor_id = ANY (shrunk_incidents))
          AND cause = added.check_name
          AND announced IS NOT NULL;
    END LOOP;
END $$;
COMMENT ON FUNCTION record_findings IS
    'Replaces the stored findings with `all_found`. Each new finding joins an incident of its check that has not been '
    'announced yet, or opens one. `all_found` is an array of objects with the keys check, subject, finding (the text), '
    'advice and destinations (the ids of those that it concerns).';
GRANT EXECUTE ON FUNCTION record_findings TO waybill_recovery;

CREATE FUNCTION was_dealt_with(problem problems) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A further refusal or contradiction clears the announced state (record_verdict, open_problem).
    IF problem.state IS NULL THEN
        RETURN EXISTS (SELECT FROM export_jobs AS job, rows_marked_to_send_again(job) WHERE id = problem.job_id);
    END IF;
    RETURN problem.state IN ('rows_refused', 'contradicted')
        AND (delivery_state(problem.tenant_id, problem.delivery_key)).state = 'rows_to_follow';
END $$;
COMMENT ON FUNCTION was_dealt_with IS
    'True if a person has retried the refused rows for which an open problem was announced. The problem stays open '
    'until they have arrived, but must not keep another refusal from being announced.';

CREATE FUNCTION announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_problem open_problems;
    joined_incident bigint;
    joint_incident bigint;
BEGIN
    PERFORM lock_incidents();
    PERFORM FROM problems WHERE id = problem FOR UPDATE;
    SELECT * INTO this_problem FROM open_problems
    WHERE id = problem AND state = seen_state AND job_id IS NOT DISTINCT FROM seen_job AND NOT is_announced;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT id, joint_id
    INTO joined_incident, joint_incident
    FROM incidents AS incident
    WHERE tenant_id = this_problem.tenant_id
      -- An incident from before 0.8.0 has another key for its cause, and is recognized by its message.
      AND (cause = of_cause OR (state, why) = (seen_state, reason))
      AND (
          announced IS NULL
          -- Joining an announced incident sends no new message. So the problem joins one only if that already has an
          -- open problem at this destination, and the cause has not come back after a recovery. It counts as having
          -- come back if the incident has not grown for an hour, and a job created since then was delivered.
          OR (
              EXISTS (
                  SELECT FROM problems AS earlier
                  WHERE incidents @> ARRAY[incident.id]
                    AND destination_id = this_problem.destination_id AND closed_at IS NULL
                    AND NOT was_dealt_with(earlier)
              )
              AND (
                  grown_at > clock_timestamp() - interval '1 hour'
                  OR NOT EXISTS (
                      SELECT FROM export_jobs
                      WHERE destination_id = this_problem.destination_id
                        AND created_at > incident.grown_at
                        AND status = 'Completed'
                  )
              )
          )
      )
    ORDER BY id DESC LIMIT 1;
    IF FOUND THEN
        UPDATE incidents SET grown_at = clock_timestamp() WHERE id = joined_incident;
    ELSE
        INSERT INTO incidents (tenant_id, cause, state, why)
        VALUES (this_problem.tenant_id, of_cause, seen_state, reason)
        RETURNING id
        INTO joined_incident;
    END IF;
    -- The problem is added to its incident, and to that incident's joint one if there is any. They are removed from the
    -- array first, so that neither appears twice.
    UPDATE problems
    SET state = seen_state, job_id = seen_job, why = reason, destination_id = this_problem.destination_id,
        incidents = array_remove(array_remove(incidents, joined_incident), joint_incident)
            || array_remove(ARRAY[joint_incident, joined_incident], NULL)
    WHERE id = problem;
    PERFORM announce(
        'problem.opened', this_problem.tenant_id, this_problem.destination_id, seen_job,
        jsonb_build_object(
            'delivery_key', this_problem.delivery_key, 'problem', problem, 'state', seen_state, 'why', reason
        )
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION announce_problem IS
    'Announces a problem, and adds it to the incident of its cause. Returns false, and does nothing, if it is already '
    'announced or its state or job differs from what the watcher saw (`seen_state`, `seen_job`). `reason` is the '
    'sentence for people, and `of_cause` is the key of the cause, by which problems are grouped.';
GRANT EXECUTE ON FUNCTION announce_problem TO waybill_recovery;

CREATE FUNCTION message_type(event_type text, summary jsonb) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE
        -- A request for an approval is not a failure, so no message is sent when it ends.
        WHEN summary ? 'approvals' THEN CASE event_type WHEN 'incident.opened' THEN 'approval.requested' END
        ELSE event_type
    END
$$;
COMMENT ON FUNCTION message_type IS
    'Returns the type to which a mail or chat channel must subscribe to get this event of an incident, or null if no '
    'such channel gets it.';

CREATE FUNCTION announce_incident(event_type text, incident incidents, summary jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    tenant uuid := coalesce(incident.tenant_id, nil_id);
    event bigint;
BEGIN
    -- The event is filed under the incident's first file, if it has one. `subjects` is kept only for matching snoozes
    -- when the incident ends, and is not sent.
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (event_type, tenant, coalesce((summary #>> '{files,0,destination}')::uuid, nil_id),
            (summary #>> '{files,0,job}')::uuid,
            jsonb_build_object('why', incident.why, 'incident', summary - 'subjects'))
    RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks
    WHERE coalesce(tenant_id, tenant) = tenant
      AND CASE kind
          WHEN 'notify' THEN message_type(event_type, summary) = ANY (types) AND incident.joint_id IS NULL
          ELSE event_type = ANY (types) AND incident.tenant_id IS DISTINCT FROM nil_id
      END;
    RETURN event;
END $$;
COMMENT ON FUNCTION announce_incident IS
    'Writes an event for an incident, queues it for the subscribed channels, and returns its id. `summary` is built by '
    'announce_incidents. Mail and chat get a joint incident instead of its parts, and webhooks get only the parts.';

CREATE FUNCTION announce_incidents(quiet_period interval, max_delay interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    summary jsonb;
    due_causes text[];
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    -- First, close the incidents that have no open problems or findings left.
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id IN (ended.id, ended.successor_id))
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        -- `outcomes` counts how the problems were closed. For findings, it counts those that ended only because a
        -- person snoozed them ('acknowledged'), so that the message does not call them fixed.
        summary := incident.announced || jsonb_build_object(
            'outcomes', coalesce(
                (
                    SELECT jsonb_object_agg(closed_as, count)
                    FROM (
                        SELECT closed_as, count(*)
                        FROM problems
                        WHERE incidents @> ARRAY[incident.id]
                        GROUP BY closed_as
                    ) AS counted
                ),
                (
                    SELECT jsonb_build_object('acknowledged', count(*))
                    FROM active_snoozes
                    WHERE check_name = incident.cause
                      AND subject IN (SELECT jsonb_array_elements_text(incident.announced -> 'subjects'))
                    HAVING count(*) > 0
                ),
                '{}'
            )
        );
        IF incident.tenant_id IS NOT NULL THEN
            -- The argument true (has_ended) includes the closed problems.
            summary := summary || incident_files(incident.id, true);
        END IF;
        PERFORM announce_incident('incident.closed', incident, summary);
    END LOOP;
    due_causes := ARRAY(
        SELECT cause
        FROM incidents
        -- Nothing is announced in recovery mode, because a file that is recorded as failed may have been delivered in
        -- the lost time.
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_in_recovery_mode()
        GROUP BY cause
        HAVING min(opened_at) <= clock_timestamp() - max_delay OR max(grown_at) <= clock_timestamp() - quiet_period
    );
    -- If several tenants have an incident with a cause that is due, combine them into a joint incident.
    WITH joint AS (
        INSERT INTO incidents (tenant_id, cause, state, why)
        SELECT nil_id, cause, min(state), min(why) FROM incidents
        WHERE announced IS NULL AND tenant_id <> nil_id AND cause = ANY (due_causes) GROUP BY cause HAVING count(*) > 1
        RETURNING id, cause),
    part AS (
        UPDATE incidents SET joint_id = joint.id FROM joint
        WHERE announced IS NULL AND tenant_id <> nil_id AND incidents.cause = joint.cause
        RETURNING incidents.id, joint_id)
    UPDATE problems SET incidents = ARRAY(SELECT joint_id FROM part WHERE part.id = ANY (incidents)) || incidents
    WHERE incidents && ARRAY(SELECT id FROM part) AND EXISTS (SELECT FROM part);
    -- Last, announce the incidents that are due.
    FOR incident IN
        SELECT *
        FROM incidents
        WHERE announced IS NULL
          AND CASE WHEN tenant_id IS NULL THEN opened_at <= clock_timestamp() - max_delay
                   ELSE cause = ANY (due_causes) END
        ORDER BY id
    LOOP
        IF incident.tenant_id IS NULL THEN
            SELECT jsonb_build_object(
                'check', incident.cause,
                'count', count(*),
                'findings', (array_agg(finding ORDER BY finding))[:10],
                'subjects', array_agg(subject)
            )
            INTO summary
            FROM findings
            WHERE incident_id = incident.id;
            IF incident.cause IN ('approval', 'small_export') THEN
                summary := summary || incident_approvals(incident.id);
            END IF;
        ELSE
            -- The argument false (has_ended) leaves out the closed problems.
            summary := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- The incident is empty if its last problem was dismissed, or its last file approved, just now.
        CONTINUE WHEN summary ->> 'count' = '0';
        summary := summary || jsonb_build_object('id', incident.id);
        UPDATE incidents
        SET announced = summary, event_id = announce_incident('incident.opened', incident, summary)
        WHERE id = incident.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION announce_incidents IS
    'Announces the end of each incident that is over, and the beginning of each one that is due. An incident is due '
    'once it is older than `max_delay`, or if it is about problems and has gained none for `quiet_period`. An event '
    'about the installation has the nil UUID as its tenant and destination.';
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

CREATE FUNCTION announce_open_incidents() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- These are the event types to which the channel has just subscribed. For a new channel, OLD is null.
    added text[] := ARRAY(SELECT unnest(NEW.types) EXCEPT SELECT unnest(OLD.types) WHERE OLD.kind = 'notify');
BEGIN
    IF added <> '{}' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (
            SELECT id
            FROM events
            WHERE id IN (SELECT event_id FROM incidents WHERE joint_id IS NULL)
              AND message_type(type, detail -> 'incident') = ANY (added)
            ORDER BY id
        ) AS announcement;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_open_incidents IS
    'Sends the announcements of open incidents to a mail or chat channel that has just subscribed to them. Further '
    'failures with the same cause make no new message, so the channel would otherwise never hear of them.';

CREATE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW
WHEN (NEW.kind = 'notify' AND NEW.types <> '{}') EXECUTE FUNCTION announce_open_incidents();

CREATE FUNCTION send_test_message(of_channel text) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    event bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM webhooks WHERE kind = 'notify' AND name = of_channel AND types <> '{}') THEN
        RETURN NULL;
    END IF;
    INSERT INTO events (type, tenant_id, destination_id, detail)
    VALUES ('notify.test', nil_id, nil_id, '{}')
    RETURNING id
    INTO event;
    RETURN add_to_channel(event, 'notify:' || of_channel);
END $$;
COMMENT ON FUNCTION send_test_message IS
    'Puts a test message for a mail or chat channel into the outbox, and returns its id. Returns null if there is no '
    'such channel.';
GRANT EXECUTE ON FUNCTION send_test_message TO waybill_api;
