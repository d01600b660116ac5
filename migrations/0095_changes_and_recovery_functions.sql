-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- During a hold, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id FROM destinations WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id) ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL) INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations ON destinations.id = own.id AND rules #>> '{answers,digest}' = own.digest
                         AND (enabled OR is_retired(own.id)) AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           -- A round takes a session, so jobs get a turn before it goes on, however short `every_seconds` is.
           OR CASE WHEN due_at > tried_at AND due_at < clock_timestamp()
              THEN due_at < clock_timestamp() - interval '30 seconds'
                   OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              ELSE tried_at < clock_timestamp() - make_interval(secs => greatest((rules #>> '{answers,every_seconds}')::float8, CASE WHEN EXISTS (
                  SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                    AND authorized_at > statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8))
                  THEN 0 ELSE 3600 END)) END)
    ORDER BY tried_at NULLS FIRST LIMIT 1 FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp() WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS 'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is due once an hour.';
REVOKE ALL ON FUNCTION claim_answer_folder FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

REVOKE EXECUTE ON FUNCTION was_lost_since(timestamp with time zone) FROM PUBLIC;
CREATE OR REPLACE FUNCTION was_lost_since(moment timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN public.installation_is_held()
        OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND NOT (standing AND fences_intact) AND recorded_at > moment
                     AND NOT EXISTS (SELECT FROM public.recovered_losses WHERE loss_id = id AND NOT is_in_doubt));
END $$;
COMMENT ON FUNCTION was_lost_since IS 'True if a restore or a failover may have lost publishes from after this moment.';
REVOKE ALL ON FUNCTION was_lost_since FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL AND (outcome = 'unreadable' OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL))
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text, jsonb_build_object(
               'id', id, 'tenant_id', tenant_id, 'destination_id', destination_id, 'name', name, 'listed_bytes', listed_bytes,
               'listed_modified', listed_modified, 'listed_at', listed_at, 'about', refused.keys)
    FROM public.answers, LATERAL (
        SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys FROM public.answer_parts JOIN public.export_jobs AS job ON job.id = job_id
        WHERE answer_id = of_answer AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    PERFORM public.judge_answers(job_id)
    FROM (SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id) AS tied;
END $$;
COMMENT ON FUNCTION settle_answer IS 'Lets an answer count for the jobs that it is tied to, and notes whether it needs a person.';
REVOKE ALL ON FUNCTION settle_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION set_environment(wanted text, OUT environment text, OUT disabled integer)
LANGUAGE plpgsql SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    former database_environment;
    original text;
BEGIN
    -- Hosts hold this lock while they write destinations.
    PERFORM pg_advisory_xact_lock(hashtextextended('destinations', 0));
    SELECT * INTO former FROM database_environment;
    environment := former.name;
    disabled := 0;
    IF former.name = wanted OR (NOT installation_is_held() AND EXISTS (SELECT FROM destinations WHERE updated_at > former.named_at)) THEN
        RETURN;
    END IF;
    original := coalesce(former.name, 'production');
    IF installation_is_held() AND original <> wanted THEN
        -- Their names become free for this environment's destinations, although they may have open jobs.
        WITH changed AS (
            UPDATE destinations SET enabled = false, name = format('%s (%s)', replace(name, format(' (%s)', id), ''), id)
            RETURNING id, tenant_id)
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        SELECT tenant_id, session_user, 'disable_destination', id::text,
               jsonb_build_object('reason', format('it came with a copy of the %s database', original))
        FROM changed;
        GET DIAGNOSTICS disabled = ROW_COUNT;
    END IF;
    INSERT INTO database_environment (name) VALUES (wanted)
    ON CONFLICT (only_row) DO UPDATE SET name = excluded.name, named_at = excluded.named_at;
    INSERT INTO audit (actor, action, target, detail, origin, outcome)
    VALUES (session_user, 'database.environment', wanted, jsonb_build_object('reason', 'it was ' || coalesce(former.name, 'not named')),
            format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done');
    environment := wanted;
END $$;
COMMENT ON FUNCTION set_environment IS 'Names the database''s environment, unless it is in use for another. It returns the one that it has then, and how many destinations of a copy it disabled.';
REVOKE ALL ON FUNCTION set_environment FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_query_check(destination uuid, checked text, why text, certain boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO query_checks AS known
    SELECT destination_id, digest, why, certain FROM destination_versions
    WHERE destination_id = destination AND digest = checked AND in_force_since IS NOT NULL
    ON CONFLICT (destination_id) DO UPDATE SET digest = excluded.digest, fault = excluded.fault, is_certain = excluded.is_certain
    -- A success stays, so that hosts which disagree do not take turns. An outage does not hide a known fault.
    WHERE known.digest <> excluded.digest OR (known.fault IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
COMMENT ON FUNCTION note_query_check IS 'Records what the databases have said about the queries of a version, if that is in force.';
REVOKE ALL ON FUNCTION note_query_check FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_query_check TO waybill_worker;

CREATE OR REPLACE FUNCTION query_faults() RETURNS SETOF query_checks LANGUAGE sql STABLE AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE fault IS NOT NULL AND in_force_since IS NOT NULL
$$;
COMMENT ON FUNCTION query_faults IS 'The failed checks of versions that are in force.';

CREATE OR REPLACE FUNCTION is_retired(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.retirements WHERE destination_id = destination);
END $$;
COMMENT ON FUNCTION is_retired IS 'True from a destination''s retirement until it is enabled again.';

CREATE OR REPLACE FUNCTION awaited_answers(destination uuid, OUT files bigint, OUT until timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT count(DISTINCT job_id), max(ends_at) INTO files, until
    FROM (SELECT sent.job_id, sent.authorized_at + period AS ends_at
          FROM public.destinations, make_interval(secs => (rules #>> '{answers,period_seconds}')::float8) AS period, public.quotes AS sent
          WHERE destinations.id = destination AND sent.destination_id = destination AND sent.kind = 'key'
            AND sent.authorized_at > statement_timestamp() - period
            AND NOT EXISTS (SELECT FROM public.job_answers
                            WHERE job_id = sent.job_id AND result <> 'received' AND (result = 'refused' OR pending_rows = 0))
          UNION ALL
          SELECT job_id, looks.until FROM public.looks
          WHERE ended_at IS NULL AND destination_id = destination AND purpose = 'acknowledgment' AND looks.until > statement_timestamp()) AS awaited
    WHERE (SELECT status FROM public.export_jobs WHERE id = job_id) = 'Completed';
END $$;
COMMENT ON FUNCTION awaited_answers IS 'How many delivered files the partner may still answer within the agreed time, and when the last of those times ends.';

CREATE OR REPLACE FUNCTION still_owed(destination uuid) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'open_jobs', (SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status IN ('Queued', 'Running', 'Delivering')),
            'unknown_outcomes', (SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status = 'OutcomeUnknown'),
            'problems', (SELECT count(*) FROM open_problems WHERE destination_id = destination AND needs_person AND state <> 'unknown'),
            'rows', (SELECT count(*) FROM owed_at(destination)),
            'open_periods', (SELECT count(*) FROM open_periods WHERE destination_id = destination AND closed_at IS NULL),
            'awaited_answers', files, 'answers_until', until,
            'last_runs', ARRAY(
                SELECT jsonb_build_object('schedule', name, 'at', last_occurrence)
                FROM (SELECT name, last_occurrence FROM schedules WHERE destination_id = destination
                      UNION ALL
                      SELECT name, last_occurrence FROM removed_schedules
                      WHERE destination_id = destination
                        AND (NOT closed OR chain IN (SELECT unnest(chains) FROM retirements WHERE destination_id = destination))) AS known
                ORDER BY name))
        FROM awaited_answers(destination));
END $$;
COMMENT ON FUNCTION still_owed IS 'What is unfinished between us and a destination''s partner.';
REVOKE ALL ON FUNCTION still_owed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION still_owed TO waybill_api;

CREATE OR REPLACE FUNCTION retire_destination(destination uuid, person text, reason text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    definitions jsonb;
    owed jsonb;
BEGIN
    -- The scheduler and the registrar lock this row too. A job that another request creates at this very moment waits, and is a concern.
    SELECT tenant_id INTO STRICT tenant FROM destinations WHERE id = destination FOR UPDATE;
    IF NOT is_retired(destination) THEN
        UPDATE destinations SET enabled = false WHERE id = destination;
        definitions := (SELECT jsonb_agg(definition) FROM schedules WHERE destination_id = destination);
        PERFORM follow_schedules(destination, '[]');
        WITH ended AS (UPDATE removed_schedules SET closed = true WHERE destination_id = destination AND NOT closed RETURNING chain),
             unexpected AS (DELETE FROM expected_files WHERE destination_id = destination RETURNING definition)
        INSERT INTO retirements (destination_id, chains, schedules, expected) VALUES (destination, ARRAY(TABLE ended), definitions, (TABLE unexpected));
    END IF;
    owed := still_owed(destination);
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    VALUES (tenant, person, 'retire_destination', destination::text, jsonb_build_object('reason', reason, 'owed', owed));
    RETURN owed;
END $$;
COMMENT ON FUNCTION retire_destination IS 'Retires a destination, and records and returns what is still owed. Its schedules keep their positions.';
REVOKE ALL ON FUNCTION retire_destination FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_destination TO waybill_api;

CREATE OR REPLACE FUNCTION end_retirement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended retirements;
BEGIN
    DELETE FROM retirements WHERE destination_id = NEW.id RETURNING * INTO ended;
    IF FOUND THEN
        UPDATE removed_schedules SET closed = false WHERE chain = ANY (ended.chains);
        PERFORM follow_schedules(NEW.id, ended.schedules);
        PERFORM follow_expected_files(NEW.id, ended.expected);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION end_retirement IS 'Gives a destination that is enabled again its schedules and expected files back. Each schedule goes on where its last period ended.';

CREATE OR REPLACE FUNCTION guard_retired() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF public.is_retired(NEW.destination_id) THEN
        RAISE EXCEPTION 'the destination is retired, and takes no new jobs' USING ERRCODE = 'WB020';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_retired IS 'Refuses to queue a job for a retired destination. The files of a set that is being built are no new jobs.';

CREATE OR REPLACE FUNCTION retirement_concerns() RETURNS TABLE (destination uuid, subject text, why text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE ROWS 10 AS $$
BEGIN
    RETURN QUERY
    SELECT id, concern.subject, concern.why
    FROM retirements JOIN destinations AS retired ON id = destination_id, LATERAL (VALUES
        ('queued jobs', 'they wait until they are given up, or the partner is resumed',
         EXISTS (SELECT FROM export_jobs WHERE destination_id = retired.id AND status = 'Queued')),
        ('owed rows', 'no next file will take them', EXISTS (SELECT FROM owed_at(retired.id))),
        ('open periods', 'their runs got no job', EXISTS (SELECT FROM open_periods WHERE destination_id = retired.id AND closed_at IS NULL)),
        ('awaited answers', 'a refusal would go unseen, because ' || coalesce(attention_why, 'no running host has the bundle'),
         (attention_since IS NOT NULL OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = retired.id AND is_still_served(served)))
         AND (awaited_answers(retired.id)).files > 0)) AS concern (subject, why, applies)
    WHERE applies;
END $$;
COMMENT ON FUNCTION retirement_concerns IS 'What retired destinations still owe, and what would otherwise wait in silence.';
REVOKE ALL ON FUNCTION retirement_concerns FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION announce_state(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        CASE WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(job.status)
             WHEN job.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        job.tenant_id, job.destination_id, job.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', job.status, 'failure_reason', job.failure_reason, 'delivery_key', job.delivery_key,
            'member_of', job.member_of, 'resends', job.resends,
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN awaits_standing_order(job) END)));
END $$;
COMMENT ON FUNCTION announce_state IS 'Writes the event for the state that a job has.';
REVOKE ALL ON FUNCTION announce_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_job IS 'Announces the new state of a job.';

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
            'rows', job.row_count,
            'upload', public.describe_upload(key.upload_id),
            'keeping', coalesce((destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping', key.carried_rules),
            'keyed', public.row_conditions(job, destination.rules),
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          -- Outside a subquery, the planner would call the function, also where no order is kept.
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job)))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE OR REPLACE FUNCTION disabled_by_recovery(destination uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE WHEN detail ? 'needs_person' THEN detail ->> 'reason' END FROM audit
    WHERE target = destination::text AND action IN ('disable_destination', 'retire_destination') ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION disabled_by_recovery IS 'Why a recovery has disabled a destination, until a person disables or retires it too.';
REVOKE ALL ON FUNCTION disabled_by_recovery FROM PUBLIC;
GRANT EXECUTE ON FUNCTION disabled_by_recovery TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION row_findings() RETURNS TABLE (kind text, destination uuid, subject text, why text, is_concern boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled FROM destinations WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all'))
    SELECT 'rows_question', id, 'the record of rows', what_has_changed(id), true FROM keyed
    WHERE enabled AND why_rows_wait(id) NOT IN ('restored', 'earlier_files')
    UNION ALL
    SELECT 'rows_missed', destination_id, format('what a balance or release found in the query "%s"', query), NULL, true FROM row_records AS known
    WHERE retired_at IS NULL AND EXISTS (
        SELECT FROM row_batches AS origin WHERE record_id = known.id AND has_debts AND job_id IS NULL
          AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1))
    UNION ALL
    -- Rows that wait for the next file need a person if no such file comes.
    SELECT CASE WHEN is_stale THEN 'rows_without_job' ELSE 'rows_to_follow' END, waiting.id, format('owed rows of the query "%s"', query), NULL, is_stale
    FROM (SELECT keyed.id, query, bool_or(NOT EXISTS (
                     SELECT FROM row_batches AS later
                     WHERE record_id = known.id AND coalesce(built_at, 'infinity') BETWEEN statement_timestamp() - CASE
                               WHEN rules @? '$.schedules[0]' THEN interval '35 days' ELSE interval '7 days' END AND statement_timestamp()
                       AND (later.id = batch.id OR later.kind = 'release' OR (later.kind = 'file' AND scope_digest = batch.scope_digest)))
                     AND batch.began_at < statement_timestamp() - interval '7 days') AS is_stale
          FROM keyed JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
          JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open)
          WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1) GROUP BY keyed.id, query) AS waiting
    UNION ALL
    SELECT 'balance_failed', id, 'the balance', sentence, true FROM keyed JOIN row_balances ON destination_id = id
    WHERE enabled AND has_failed AND rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT 'no_balance', id, 'its rows are not balanced', NULL, false FROM keyed WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'its next file', fault, is_certain
    FROM query_faults() JOIN destinations ON id = destination_id WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'its last build', note, notes.kind <> 'source_in_doubt' FROM source_notes AS notes JOIN destinations ON id = destination_id WHERE enabled;
END $$;
COMMENT ON FUNCTION row_findings IS 'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION standing_order_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0 OR is_retired(failed.destination_id)
       OR EXISTS (SELECT FROM export_jobs
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at) THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (given.id = in_force.id
               OR NOT EXISTS (SELECT FROM standing_orders AS later
                              WHERE later.destination_id = given.destination_id AND later.id >= given.id
                                AND ((later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                                     OR later.times <= (SELECT count(standing_order_id) FROM export_jobs
                                                        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key))))) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (SELECT FROM deliveries
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()) THEN
        verdict := 'too_late';
    ELSIF EXISTS (SELECT FROM deliveries AS key JOIN uploads ON uploads.id = key.upload_id
                  WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL)
          OR EXISTS (SELECT FROM turns
                     WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
          OR (coalesce(failed.resends, set_of(failed)) IS NOT NULL
              AND (NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key)) OR set_has_ended(set_of(failed)))) THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered') THEN
        verdict := 'may_have_arrived';
    ELSIF installation_is_held() THEN
        verdict := 'held';
    ELSIF standing_order_is_held(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce((SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due');
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION standing_order_outlook IS 'What the standing order in force does about a failed job that is the latest of its key. The verdict due means that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other verdict names why it never will. No row: there is no order, or no such job.';
REVOKE ALL ON FUNCTION standing_order_outlook FROM PUBLIC;
GRANT EXECUTE ON FUNCTION standing_order_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION follow_expected_files(destination uuid, wanted jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE retirements SET expected = wanted WHERE destination_id = destination;
    IF FOUND OR wanted IS NULL THEN
        DELETE FROM expected_files WHERE destination_id = destination;
        RETURN;
    END IF;
    INSERT INTO expected_files AS known (destination_id, definition) VALUES (destination, wanted)
    ON CONFLICT (destination_id) DO UPDATE SET definition = wanted, since = excluded.since, due_at = NULL, counts_from = NULL
    WHERE known.definition <> wanted;
END $$;
COMMENT ON FUNCTION follow_expected_files IS 'Records what the version in force expects. Changed times apply from now on.';
REVOKE ALL ON FUNCTION follow_expected_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION follow_expected_files TO waybill_worker;

CREATE OR REPLACE FUNCTION journal_row_parts(named uuid) RETURNS TABLE (part text, batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', own.id, number), own.id, number
    FROM export_jobs AS job, rows_carried_by(job) AS carried, LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own,
         generate_series(lower(carried.positions) >> 14, (least(upper(carried.positions), own.rows_read) - 1) >> 14) AS number
    -- The rows of a resend are on record with the first delivery.
    WHERE job.id = named AND job.resends IS NULL AND own.rows_taken > 0;
END $$;
COMMENT ON FUNCTION journal_row_parts IS 'Divides the rows of a job''s file into parts of at most 16,384.';
REVOKE ALL ON FUNCTION journal_row_parts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_row_parts TO waybill_worker;

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    carried int4multirange := (SELECT positions FROM export_jobs AS job, rows_carried_by(job) WHERE id = named AND batch_id = batch);
BEGIN
    RETURN format('{"rows":"%s","amounts":[%s]}',
        (SELECT replace(encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'), E'\n', '')
         FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk AND position <@ carried),
        (SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',') FROM row_amounts
         WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried));
END $$;
COMMENT ON FUNCTION journal_rows IS 'One part of a file''s rows, as JSON. A row takes 28 bytes: the digests of its key and its values, and its position.';
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION journaled_rows(content jsonb) RETURNS TABLE (key uuid, digest bigint, place integer) LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    packed bytea := decode(content ->> 'rows', 'base64');
BEGIN
    RETURN QUERY
    SELECT encode(substr(packed, start, 16), 'hex')::uuid, ('x' || encode(substr(packed, start + 16, 8), 'hex'))::bit(64)::bigint,
           ('x' || encode(substr(packed, start + 24, 4), 'hex'))::bit(32)::integer
    FROM generate_series(1, length(packed), 28) AS start;
END $$;
COMMENT ON FUNCTION journaled_rows IS 'Reads what journal_rows has written.';
REVOKE ALL ON FUNCTION journaled_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_job(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    kept kept_files;
    written jsonb;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key;
    SELECT * INTO kept FROM kept_files WHERE job_id = job.id;
    written := jsonb_build_object(
        'job', job,
        'delivery', delivery,
        'events', ARRAY(SELECT one FROM export_attempt_events AS one WHERE job_id = job.id AND attempt_id = job.attempt_id ORDER BY id),
        'requests', ARRAY(SELECT one FROM idempotency_keys AS one
                          WHERE answer ->> 'job' = job.id::text AND operation IN ('create', 'job.resend', 'destination.run_now')),
        'name', (SELECT one FROM final_name_uses AS one WHERE job_id = job.id),
        'turn', (SELECT one FROM turns AS one WHERE original_job_id = job.id),
        'content', (SELECT one FROM content_digests AS one WHERE job_id = job.id),
        'reference', (SELECT reference FROM file_references WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256));
    IF job.status <> 'Delivering' THEN
        written := written || jsonb_build_object(
            'cancellations', ARRAY(SELECT one FROM cancellation_requests AS one WHERE tenant_id = job.tenant_id AND job_id = job.id));
    END IF;
    IF job.occurrence IS NOT NULL OR job.replaces_job_id IS NOT NULL THEN
        written := written || coalesce((
            SELECT jsonb_build_object('scheduled', bound, 'schedule', (
                       SELECT jsonb_build_object('name', name, 'scope', definition -> 'scope', 'first_start', first_start,
                                                 'definition', sha256(convert_to(definition::text, 'UTF8')))
                       FROM schedules WHERE chain = bound.chain))
            FROM scheduled_jobs AS bound WHERE job_id = job.id), '{}');
    END IF;
    IF coalesce(kept.upload_id, delivery.upload_id) IS NOT NULL THEN
        written := written || jsonb_build_object(
            'kept', kept,
            'sizes', (SELECT sizes FROM member_sizes WHERE job_id = job.id),
            'uploads', ARRAY(SELECT one FROM uploads AS one
                             WHERE id = ANY (ARRAY[delivery.upload_id, kept.upload_id, kept.clear_upload_id, kept.rows_upload_id])));
    END IF;
    RETURN written;
END $$;
COMMENT ON FUNCTION journal_job IS 'A job with the rows of other tables that belong to it, but without the content of its file.';
REVOKE ALL ON FUNCTION journal_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_batches(job export_jobs) RETURNS jsonb[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT jsonb_build_object(
            'batch', own,
            'record', (SELECT one FROM row_records AS one WHERE id = own.record_id),
            'last_skip', (SELECT max(built_at) FROM row_batches WHERE record_id = own.record_id AND kind = 'skip'),
            'parts', ARRAY(SELECT part FROM journal_row_parts(job.id) WHERE batch = own.id),
            'files', ARRAY(SELECT one FROM row_files AS one WHERE batch_id = own.id),
            -- A query with a period would not find these rows again. Some of them are enough to keep the delivery from being green.
            'debts', ARRAY(SELECT jsonb_build_array(key, digest) FROM row_debts WHERE own.has_debts AND batch_id = own.id LIMIT 16384))
        FROM rows_carried_by(job) AS carried, LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own);
END $$;
COMMENT ON FUNCTION journal_batches IS 'The batches whose rows are in a job''s file.';
REVOKE ALL ON FUNCTION journal_batches FROM PUBLIC;

CREATE OR REPLACE FUNCTION earlier_delivery(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
    RETURN (SELECT jsonb_build_object('attempt', attempt_id, 'at', publish_intended_at, 'key', delivery_key, 'by', claimed_by)
            FROM (SELECT * FROM export_jobs WHERE destination_id = own.destination_id AND created_at < own.created_at
                  ORDER BY created_at DESC LIMIT 10) AS recent
            WHERE status = 'Completed' AND publish_intended_at IS NOT NULL LIMIT 1);
END $$;
COMMENT ON FUNCTION earlier_delivery IS 'A recent delivery to the same destination. If a restore forgets it and no journal has it, then a journal is missing.';
REVOKE ALL ON FUNCTION earlier_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_entry(named uuid, fence jsonb) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    relatives jsonb[] := '{}';
    batches jsonb[] := '{}';
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named;
    IF own.replaces_job_id IS NOT NULL OR own.member_of IS NOT NULL THEN
        relatives := ARRAY(
            SELECT journal_job(job) FROM export_jobs AS job
            WHERE tenant_id = own.tenant_id AND id <> named AND delivery_key = ANY (ARRAY[own.delivery_key, owed_key(own)] || ARRAY(
                -- The first file of a set says which others must follow.
                SELECT delivery_key FROM export_jobs WHERE member_of = own.member_of AND own.delivery_key LIKE '%/1'))
            ORDER BY member_of NULLS FIRST, created_at);
    END IF;
    IF own.resends IS NULL AND EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id) THEN
        batches := journal_batches(own);
    END IF;
    RETURN jsonb_build_object(
        'own', journal_job(own), 'fence', fence, 'relatives', relatives, 'batches', batches,
        'earlier', earlier_delivery(own))::text;
END $$;
COMMENT ON FUNCTION journal_entry IS 'What a host writes to its journal at the publish fence. fence is the detail of that event.';
REVOKE ALL ON FUNCTION journal_entry FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

CREATE OR REPLACE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
COMMENT ON FUNCTION last_acceptance IS 'A person has spoken of whatever was lost before this time.';

CREATE OR REPLACE FUNCTION present_journal(journal uuid, its_place text, its_end text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to) SELECT journal, its_place, clock_timestamp(), coalesce(max(id), 0) FROM audit
        ON CONFLICT (id) DO UPDATE SET seen_at = excluded.seen_at;
    END IF;
    IF installation_is_held() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, its_end));
    END IF;
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM confirm_answered_records();
    RETURN NULL;
END $$;
COMMENT ON FUNCTION present_journal IS 'Notes that a journal exists. If the journal must be handed in, it returns the database_history for which that is done.';
REVOKE ALL ON FUNCTION present_journal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION present_journal TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION forgotten_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request_line_id begins with the id of its entry.
          AND NOT EXISTS (SELECT FROM audit WHERE id = ('x' || encode(uuid_send(attempt), 'hex'))::bit(64)::bigint AND recorded_at = fenced OFFSET 0)
          AND (EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt)
               OR (SELECT attempt_id = attempt AND publish_intended_at IS NOT NULL AND status <> 'Delivering' FROM export_jobs WHERE id = job) IS NOT TRUE))
$$;
COMMENT ON FUNCTION forgotten_attempts IS 'Those of these publishes of which the backup lacks the fence or the outcome, and those of these requests that it lacks.';
REVOKE ALL ON FUNCTION forgotten_attempts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION forgotten_attempts TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION hand_in_lines(journal uuid, lines text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    line record;
BEGIN
    FOR line IN
        SELECT one.* FROM unnest(lines) AS written, jsonb_to_record(written::jsonb) AS one (job uuid, attempt uuid, part text, at timestamptz, content jsonb)
        WHERE installation_is_held()
    LOOP
        IF line.part = 'witness' THEN
            PERFORM present_witness(line.job, line.attempt, line.at);
        ELSE
            INSERT INTO journal_lines (attempt_id, part, job_id, journal_id, fenced_at, content)
            VALUES (line.attempt, line.part, line.job, journal, CASE line.part WHEN 'publish' THEN line.at END, line.content) ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION hand_in_lines IS 'Stores lines of a journal during a hold.';
REVOKE ALL ON FUNCTION hand_in_lines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION hand_in_lines TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION finish_handover(journal uuid, history text, its_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
COMMENT ON FUNCTION finish_handover IS 'Records that a journal was read to its end.';
REVOKE ALL ON FUNCTION finish_handover FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_handover TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION journaled_deliveries()
RETURNS TABLE (attempt uuid, tenant uuid, destination uuid, key text, file text, has_arrived boolean, is_returned boolean,
               lacks_rows boolean, serial bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT line.attempt_id, (first #>> '{job,tenant_id}')::uuid, (first #>> '{job,destination_id}')::uuid,
           content #>> '{own,job,delivery_key}', content #>> '{own,job,expected_file_name}',
           EXISTS (SELECT FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome' AND content ->> 'status' = 'Completed'),
           line.is_returned, line.lacks_rows, (first #>> '{turn,serial}')::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A statement that follows an acceptance is still about the time before it.
    WHERE part = 'publish' AND fenced_at > coalesce((
        SELECT recorded_at FROM accepted_losses, database_history() AS here
        WHERE job_id IS NULL AND (accepted_losses.system, accepted_losses.timeline) <> (here.system, here.timeline) ORDER BY id DESC LIMIT 1), '-infinity')
    ORDER BY fenced_at
$$;
COMMENT ON FUNCTION journaled_deliveries IS 'What the journals say was published in the time that the latest restore has lost. People''s statements are compared with it.';
REVOKE ALL ON FUNCTION journaled_deliveries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE OR REPLACE FUNCTION answers_about_forgotten_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
COMMENT ON FUNCTION answers_about_forgotten_files IS 'The answers that were fetched since the latest restore, and fit no delivery.';
REVOKE ALL ON FUNCTION answers_about_forgotten_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION request_line_id(entry bigint, recorded timestamptz) RETURNS uuid LANGUAGE sql IMMUTABLE
    RETURN encode(int8send(entry) || timestamptz_send(recorded), 'hex')::uuid;
COMMENT ON FUNCTION request_line_id IS 'Names an entry of the audit in every journal. Its id alone is given out again after a restore.';

CREATE OR REPLACE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id), coalesce(jsonb_agg(jsonb_build_object(
               'job', coalesce(job.id, line), 'attempt', line, 'part', 'request', 'at', recorded_at,
               'content', jsonb_build_object('entry', entry, 'destination', destination.id, 'key', job.delivery_key,
                                             'run', CASE WHEN job.occurrence IS NOT NULL AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                                                         THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name' END)) ORDER BY entry.id)
           FILTER (WHERE action = 'refusing_answer' OR origin IS NOT NULL AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore') AND CASE
               WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN job.id IS NOT NULL AND job.publish_intended_at IS NULL
               WHEN action = 'job.cancel' THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
               WHEN action = 'job.edit' THEN job.version > 1
               WHEN action IN ('row.skip', 'row.decide') THEN outcome IS NULL OR EXISTS (
                   SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
                   WHERE destination_id = destination.id AND kind = 'skip' AND built_at > recorded_at)
               WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
               WHEN action = 'destination.enable' THEN destination.enabled
               WHEN action IN ('destination.state_serial', 'job.give_up', 'row.release') THEN coalesce(outcome IN ('Counting', 'Held', 'GivenUp', 'Released', 'NotKnown'), true)
               ELSE action IN ('job.cancel_many', 'job.dismiss', 'job.correct', 'job.reconcile', 'schedule.skip_period', 'token.revoke') END), '[]')
    FROM (SELECT * FROM audit WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal) ORDER BY id LIMIT 5000) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid) AS subject
    LEFT JOIN destinations AS named ON named.id = coalesce(subject, (SELECT id FROM destinations WHERE (tenant_id, name) = (entry.tenant_id, target)))
    -- These two entries do not name the job that they have created.
    LEFT JOIN export_jobs AS job ON job.id = CASE WHEN action IN ('job.resend', 'destination.run_now') THEN (
        SELECT id FROM export_jobs WHERE destination_id = coalesce(named.id, (SELECT destination_id FROM export_jobs WHERE id = subject))
                                     AND created_at >= recorded_at AND created_by = actor ORDER BY created_at LIMIT 1) ELSE subject END
    LEFT JOIN destinations AS destination ON destination.id = coalesce(named.id, job.destination_id)
    -- By then the entries before it have committed, and most requests have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
COMMENT ON FUNCTION journal_requests IS 'The next lines that a journal takes from the audit, and the last entry that was considered.';
REVOKE ALL ON FUNCTION journal_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE OR REPLACE FUNCTION note_copied_requests(journal uuid, last_id bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET audit_copied_to = least(last_id, (SELECT max(id) FROM audit)) WHERE id = journal
$$;
COMMENT ON FUNCTION note_copied_requests IS 'Records that a journal has what journal_requests gave it.';
REVOKE ALL ON FUNCTION note_copied_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_copied_requests TO waybill_worker;

CREATE OR REPLACE FUNCTION lost_requests() RETURNS TABLE (line uuid, entry audit, destination uuid, key text, holds_back boolean, is_returned boolean)
LANGUAGE sql STABLE AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination, content ->> 'key' AS key, job.status,
               content ->> 'run' IS NOT NULL AS is_scheduled
        FROM journal_lines AS line CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request' AND action <> 'refusing_answer' AND recorded_at > last_acceptance())
    SELECT attempt_id, entry, destination, key,
           action IN ('job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire', 'destination.state_serial')
           OR (action = 'job.cancel_many' OR action = 'job.give_up' AND coalesce(status IN ('Queued', 'Running'), is_scheduled)) IS TRUE
           OR (action IN ('job.give_up', 'job.correct') AND EXISTS (SELECT FROM row_records WHERE destination_id = destination AND send <> 'all')),
           is_returned
    FROM lost AS own
    WHERE CASE
        WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN
            NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
            AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN coalesce(status IN ('Queued', 'Running'), is_scheduled)
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- A later file has taken the released rows. To release them again would send them twice.
        WHEN action = 'row.release' THEN NOT EXISTS (
            SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
            WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at)
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN
            (action = 'destination.retire' OR is_returned OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination))
            AND NOT EXISTS (SELECT FROM lost WHERE destination = own.destination AND (entry).recorded_at > (own.entry).recorded_at
                                               AND action IN ('destination.pause', 'destination.enable'))
        WHEN action = 'destination.state_serial' THEN
            NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at)
        ELSE true END
    ORDER BY (entry).recorded_at
$$;
COMMENT ON FUNCTION lost_requests IS 'The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, something could leave that should not.';
REVOKE ALL ON FUNCTION lost_requests FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_ended_runs() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM return_job(run)
    FROM (SELECT DISTINCT ON (job.occurrence, job.id) run
          FROM journal_lines, jsonb_extract_path(content, 'run') AS run, jsonb_populate_record(NULL::export_jobs, run -> 'job') AS job
          WHERE part = 'request' AND job.created_at > last_acceptance() AND job.status IN ('Canceled', 'Stopped', 'Failed', 'Rejected')
            AND job.publish_intended_at IS NULL AND job.destination_id IN (SELECT id FROM destinations)
            AND NOT EXISTS (SELECT FROM deliveries WHERE (tenant_id, delivery_key) = (job.tenant_id, job.delivery_key))
          ORDER BY job.occurrence, job.id) AS ended;
END $$;
COMMENT ON FUNCTION return_ended_runs IS 'Puts the scheduled jobs on record that a person has ended in the lost time. Their schedules would otherwise create them again.';
REVOKE ALL ON FUNCTION return_ended_runs FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_refusing_answers() RETURNS void LANGUAGE sql AS $$
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, needs_person, problem)
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer, which may have refused rows or a file%s; unless it is fetched again, ask the partner to send it once more',
                  ' of ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'refusing_answer' ON CONFLICT DO NOTHING
$$;
COMMENT ON FUNCTION return_refusing_answers IS 'Lets each lost answer with bad news need a person, until it is fetched again. The partner may have removed it.';
REVOKE ALL ON FUNCTION return_refusing_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_requests(person text) RETURNS jsonb LANGUAGE sql AS $$
    WITH lost AS (SELECT * FROM lost_requests()),
    noted AS (UPDATE journal_lines SET is_returned = true WHERE attempt_id IN (SELECT line FROM lost)),
    disabled AS (
        UPDATE destinations AS one SET enabled = false
        WHERE enabled AND EXISTS (
            SELECT FROM lost WHERE holds_back AND NOT is_returned AND CASE (entry).action
                WHEN 'job.cancel_many' THEN coalesce(destination = one.id, (entry).tenant_id = one.tenant_id)
                    AND EXISTS (SELECT FROM export_jobs WHERE destination_id = one.id AND status IN ('Queued', 'Running')
                                UNION ALL SELECT FROM schedules WHERE destination_id = one.id)
                ELSE destination = one.id END)
        RETURNING id, tenant_id, name),
    recorded AS (
        INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
        SELECT (entry).tenant_id, (entry).actor, (entry).action,
               CASE WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN key ELSE (entry).target END,
               (entry).detail, (entry).recorded_at, (entry).origin, 'LostInRestore'
        FROM lost WHERE NOT is_returned
        UNION ALL
        SELECT tenant_id, person, 'disable_destination', id::text,
               '{"reason": "a restore has lost a decision about it; the audit has that with the outcome LostInRestore", "needs_person": true}', clock_timestamp(), NULL, NULL
        FROM disabled)
    SELECT jsonb_build_object(
        'disabled', ARRAY(SELECT name FROM disabled ORDER BY name),
        'lost_requests', ARRAY(SELECT jsonb_build_object(
            'at', (entry).recorded_at, 'by', (entry).actor, 'action', (entry).action, 'outcome', (entry).outcome, 'reason', (entry).detail -> 'reason',
            'about', coalesce(nullif(concat_ws(' at ', key, (SELECT name FROM destinations WHERE id = destination)), ''), (entry).target)) FROM lost))
$$;
COMMENT ON FUNCTION return_requests IS 'Lists the lost requests, notes them in the audit, and disables the destinations at which one of them held something back.';
REVOKE ALL ON FUNCTION return_requests FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_of_backup() RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations)) FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after a restore that nobody had noticed yet.
      AND publish_intended_at < (SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance())
$$;
COMMENT ON FUNCTION end_of_backup IS 'The time of the last publish that the restored database knows by itself. The backup is no older.';
REVOKE ALL ON FUNCTION end_of_backup FROM PUBLIC;

CREATE OR REPLACE FUNCTION journals_since(backup timestamptz) RETURNS TABLE (place text, state text, seen_at timestamptz, publishes bigint) LANGUAGE sql STABLE AS $$
    SELECT place,
           CASE WHEN handed_in_under = here::text THEN CASE WHEN has_gap THEN 'has_gap' ELSE 'read' END
                WHEN seen_at > backup - interval '1 minute' THEN 'missing' ELSE 'stopped_before' END,
           seen_at, (SELECT count(*) FROM journal_lines WHERE journal_id = journals.id AND fenced_at > last_acceptance())
    FROM journals, database_history() AS here
    WHERE handed_in_under = here::text OR seen_at > backup - interval '30 days'
      -- A journal that was missing at an earlier restore, and ever since, has been spoken of.
      AND NOT EXISTS (SELECT FROM accepted_losses AS accepted
                      WHERE job_id IS NULL AND NOT fences_intact AND recorded_at > seen_at
                        AND handed_in_under IS DISTINCT FROM (accepted.system, accepted.timeline)::text)
    UNION ALL
    SELECT id, 'keeps_none', seen_at, 0 FROM hosts
    WHERE version ~ '^0\.[0-3]\.' AND 'worker' = ANY (roles) AND coalesce(stopped_at, seen_at + interval '1 minute') > backup
$$;
COMMENT ON FUNCTION journals_since IS 'The hosts that may have published since the backup, and how their journals stand.';
REVOKE ALL ON FUNCTION journals_since FROM PUBLIC;

CREATE OR REPLACE FUNCTION unjournaled_publishes() RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT DISTINCT called
    FROM (SELECT attempt_id, fenced_at, coalesce((SELECT delivery_key FROM export_jobs WHERE id = job_id), 'the job ' || job_id), NULL::uuid, NULL FROM forgotten_fences
          UNION ALL
          SELECT (earlier ->> 'attempt')::uuid, (earlier ->> 'at')::timestamptz, format('%s (by the host %s)', earlier ->> 'key', earlier ->> 'by'),
                 (content #>> '{own,job,tenant_id}')::uuid, earlier ->> 'key'
          FROM journal_lines, jsonb_extract_path(content, 'earlier') AS earlier WHERE part = 'publish') AS known (attempt, fenced, called, tenant, key)
    WHERE fenced > last_acceptance() AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL)
$$;
COMMENT ON FUNCTION unjournaled_publishes IS 'The publishes that a witness or another entry shows, and that neither the backup nor a journal has.';
REVOKE ALL ON FUNCTION unjournaled_publishes FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- No other session sees the triggers turned off. The constraints stay in force.
    ALTER TABLE export_jobs DISABLE TRIGGER USER;
    ALTER TABLE export_attempt_events DISABLE TRIGGER USER;
    ALTER TABLE final_names DISABLE TRIGGER USER;
    FOR line IN SELECT * FROM journal_lines WHERE part = 'publish' AND NOT is_returned AND fenced_at > last_acceptance() ORDER BY fenced_at LOOP
        BEGIN
            PERFORM return_delivery(line);
        EXCEPTION
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, format('it does not fit the other jobs of its delivery (%s)', SQLERRM));
        END;
    END LOOP;
    PERFORM return_ended_runs(), return_refusing_answers();
    -- The last turn must be that of the last publish, in whichever order the journals came.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        UPDATE turns SET position = DEFAULT WHERE original_job_id = original AND NOT EXISTS (
            SELECT FROM export_jobs AS job WHERE id = original AND publish_intended_at IS NOT NULL
              AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id));
    END LOOP;
    SET CONSTRAINTS ALL IMMEDIATE;
    ALTER TABLE export_jobs ENABLE TRIGGER USER;
    ALTER TABLE export_attempt_events ENABLE TRIGGER USER;
    ALTER TABLE final_names ENABLE TRIGGER USER;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN obstacles;
END $$;
COMMENT ON FUNCTION return_deliveries IS 'Puts the publishes that were handed in on record, and says for each attempt that stays out why it does.';
REVOKE ALL ON FUNCTION return_deliveries FROM PUBLIC;

CREATE OR REPLACE FUNCTION trust_records(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE row_records SET known_system = here.system, known_timeline = here.timeline FROM database_history() AS here WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
COMMENT ON FUNCTION trust_records IS 'Ends the wait of records of rows that have got everything back.';
REVOKE ALL ON FUNCTION trust_records FROM PUBLIC;

CREATE OR REPLACE FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (standing AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
COMMENT ON FUNCTION waited_before_restore IS 'True of a schedule, counter or record that still lacked its statement about an earlier restore when the backup was made.';
REVOKE ALL ON FUNCTION waited_before_restore FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_hold_by_journals(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    here record := database_history();
    published uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- What is newer than the backup may have begun with a person's statement, of which only a later publish tells.
    doubted uuid[] := ARRAY(
        SELECT (content #>> '{own,job,destination_id}')::uuid FROM journal_lines WHERE lacks_rows AND fenced_at > last_acceptance()
        UNION
        SELECT destination_id FROM row_records
        WHERE retired_at IS NULL AND send <> 'all'
          AND (waited_before_restore(known_system, known_timeline) OR (known_system = 0 AND destination_id <> ALL (published))));
    answered uuid[] := ARRAY(SELECT id FROM destinations WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (doubted));
    chains uuid[] := ARRAY(SELECT chain FROM schedules
                           WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last_occurrence IS NOT NULL));
BEGIN
    -- By way of 0, the open periods are not put in doubt.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM trust_records(ARRAY(SELECT DISTINCT destination_id FROM row_records WHERE destination_id <> ALL (doubted || answered)));
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, answered, doubted <> '{}' FROM accepted;
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN answered;
END $$;
COMMENT ON FUNCTION end_hold_by_journals IS 'Accepts the loss, and lets schedules, counters and records of rows go on. It returns the destinations whose answers are read first.';
REVOKE ALL ON FUNCTION end_hold_by_journals FROM PUBLIC;

CREATE OR REPLACE FUNCTION confirm_answered_records() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT loss_id, destination, EXISTS (SELECT FROM answers_about_forgotten_files(destination)) AS is_contradicted
        FROM recovered_losses JOIN accepted_losses AS accepted ON id = loss_id JOIN database_history() USING (system, timeline),
             unnest(awaits_answers) AS destination JOIN answer_folders AS folder ON destination_id = destination
        WHERE listed_at > accepted.recorded_at AND token IS NULL AND problem IS NULL AND coalesce(due_at < tried_at, true)
          AND NOT EXISTS (SELECT FROM answers WHERE destination_id = destination AND read_at IS NULL)
        FOR UPDATE OF recovered_losses SKIP LOCKED
    LOOP
        UPDATE recovered_losses SET awaits_answers = array_remove(awaits_answers, one.destination), is_in_doubt = is_in_doubt OR one.is_contradicted
        WHERE loss_id = one.loss_id;
        PERFORM trust_records(ARRAY[one.destination]) WHERE NOT one.is_contradicted;
    END LOOP;
END $$;
COMMENT ON FUNCTION confirm_answered_records IS 'After a recovery, lets a record of rows go on once the partner''s answers are read, unless one is about a file that no journal had.';
REVOKE ALL ON FUNCTION confirm_answered_records FROM PUBLIC;

CREATE OR REPLACE FUNCTION lock_for_recovery() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- To wait for one of these locks while holding another could end in a deadlock.
    LOOP
        BEGIN
            LOCK TABLE export_jobs, deliveries, export_attempt_events, final_names, journal_lines, row_records IN EXCLUSIVE MODE NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION lock_for_recovery IS 'Keeps all other writers away from jobs and rows until the transaction ends.';
REVOKE ALL ON FUNCTION lock_for_recovery FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_journaled() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    waiting bigint := (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned);
BEGIN
    IF waiting > 0 THEN
        PERFORM lock_for_recovery();
        PERFORM return_deliveries() WHERE installation_is_held();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
COMMENT ON FUNCTION return_journaled IS 'Puts the publishes that were handed in on record, and counts them. Their keys, numbers, runs and rows then bind a person''s statements.';
REVOKE ALL ON FUNCTION return_journaled FROM PUBLIC;
GRANT EXECUTE ON FUNCTION return_journaled TO waybill_corrector;

CREATE OR REPLACE FUNCTION recover_from_journals(listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    accepted timestamptz := last_acceptance();
    backup timestamptz;
    obstacles jsonb;
    plan jsonb;
BEGIN
    PERFORM lock_for_recovery();
    IF NOT installation_is_held() THEN
        RETURN NULL;
    END IF;
    backup := end_of_backup();
    plan := jsonb_build_object('known_until', backup, 'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
                               'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1));
    obstacles := return_deliveries();
    plan := plan || return_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- A server's clock may be wrong, so its files are also compared with the last one that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name) AND publish_intended_at BETWEEN accepted AND backup),
    ours AS NOT MATERIALIZED (SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled)
    SELECT plan || jsonb_build_object(
        'deliveries', ARRAY(
            SELECT jsonb_build_object(
                'job', line.job_id, 'tenant', tenant, 'destination_name', coalesce((SELECT name FROM destinations WHERE id = destination), destination::text),
                'delivery_key', key, 'file', file, 'serial', serial, 'rows', content #> '{own,job,row_count}', 'published_at', fenced_at,
                'status', (SELECT status FROM export_jobs WHERE id = line.job_id AND line.is_returned), 'obstacle', obstacles ->> attempt::text,
                'is_in_folder', (destination, file) IN (SELECT destination, name FROM listed))
            FROM journaled JOIN journal_lines AS line ON attempt_id = attempt AND part = 'publish' ORDER BY ordinality),
        'unknown_files', ARRAY(
            SELECT format('%s at %s', name, (SELECT name FROM destinations WHERE id = destination)) FROM dated AS listed
            WHERE (modified >= floor(extract(epoch FROM backup)) OR modified > last_known) AND NOT EXISTS (SELECT FROM ours WHERE name = listed.name)
              -- A trigger or an acknowledgment often adds an ending to the file's name.
              AND NOT EXISTS (SELECT FROM ours WHERE name = regexp_replace(listed.name, '\.[^.]*$', '')) ORDER BY 1),
        'open_periods', (SELECT count(*) FROM open_periods WHERE closed_at IS NULL))
    INTO plan;
    IF has_all_hosts AND obstacles = '{}' AND plan -> 'unjournaled' = '[]' AND (ignores_files OR plan -> 'unknown_files' = '[]')
       AND plan @? '$.hosts[*] ? (@.state == "read")' AND NOT plan @? '$.hosts[*] ? (@.state != "read" && @.state != "stopped_before")' THEN
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_hold_by_journals(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $$;
COMMENT ON FUNCTION recover_from_journals IS 'Puts the forgotten deliveries on record, ends the hold if nothing speaks against that, and describes both. A caller who only wants the plan rolls back. listings has the files in the partners'' folders.';
REVOKE ALL ON FUNCTION recover_from_journals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE OR REPLACE FUNCTION return_turn(turn turns) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
    other export_jobs;
BEGIN
    -- This other delivery gave its number back in the lost time.
    SELECT job.* INTO other FROM turns JOIN export_jobs AS job ON id = original_job_id
    WHERE turns.destination_id = turn.destination_id AND (round, serial) = (turn.round, turn.serial) AND id <> turn.original_job_id
      AND (day IS NULL AND turn.day IS NULL OR day = ANY (days || turn.day));
    IF other.publish_intended_at IS NOT NULL OR other.status = 'Completed' OR (other.status = 'Queued' AND set_of(other) IS NOT NULL) THEN
        RAISE EXCEPTION 'the delivery % has the same serial number', other.delivery_key USING ERRCODE = 'WB030';
    ELSIF other.status IN ('Queued', 'Running') THEN
        DELETE FROM turns WHERE original_job_id = other.id;
        DELETE FROM kept_files WHERE job_id = other.id;
    ELSE
        UPDATE turns SET serial = NULL, released_by = coalesce(released_by, 'a person before the restore') WHERE original_job_id = other.id;
    END IF;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day) VALUES (turn.original_job_id, turn.destination_id, turn.serial, turn.round, turn.day)
    ON CONFLICT (original_job_id) DO UPDATE SET destination_id = excluded.destination_id, serial = excluded.serial, round = excluded.round, day = excluded.day;
    UPDATE serial_numbers
    SET last = turn.serial, round = greatest(round, turn.round), spent_through = CASE WHEN round = turn.round THEN spent_through END
    WHERE destination_id = turn.destination_id AND turn.serial IS NOT NULL
      AND (turn.day IS NOT NULL OR (round, coalesce(last, -1)) < (turn.round, turn.serial));
END $$;
COMMENT ON FUNCTION return_turn IS 'Gives a delivery its turn and its serial number again, and moves the counter past that number.';
REVOKE ALL ON FUNCTION return_turn FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_period(job export_jobs, bound scheduled_jobs, written jsonb) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    period tstzrange := tstzrange(least((job.scope ->> 'period_start')::timestamptz, job.occurrence), job.occurrence);
    first timestamptz := (written ->> 'first_start')::timestamptz;
    found_one record;
    reached timestamptz;
BEGIN
    -- A schedule that is newer than the backup has got another chain since.
    SELECT * INTO found_one
    FROM (SELECT chain, name, definition, last_occurrence FROM schedules WHERE destination_id = job.destination_id
          UNION ALL
          SELECT chain, name, definition, last_occurrence FROM removed_schedules WHERE destination_id = job.destination_id) AS one
    WHERE chain = bound.chain OR name = written ->> 'name'
       OR (last_occurrence IS NULL AND definition -> 'scope' = written -> 'scope')
    ORDER BY chain = bound.chain DESC, name = written ->> 'name' DESC LIMIT 1;
    IF NOT FOUND OR job.occurrence IS NULL THEN
        RETURN found_one.chain;
    END IF;
    WITH covered AS (
        DELETE FROM open_periods WHERE chain = found_one.chain AND closed_at IS NULL AND tstzrange(period_start, period_end) && period RETURNING *)
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT destination_id, chain, lower(rest), upper(rest), scope, query_digest, why
    FROM covered, unnest(tstzmultirange(tstzrange(period_start, period_end)) - tstzmultirange(period)) AS rest;
    reached := coalesce(found_one.last_occurrence, nullif(first, '-infinity'));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT job.destination_id, found_one.chain, reached, lower(period), coalesce(found_one.definition -> 'scope', '{}'), bound.query_digest,
           'a restore has lost its job, and the journals have no file of it'
    FROM destination_versions
    WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL AND reached < lower(period)
      -- Otherwise the later file has made up for the runs before it.
      AND ('period_start' = ANY (parameters)
           OR NOT EXISTS (SELECT FROM row_records WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'));
    UPDATE schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence), first_start = coalesce(first_start, first, '-infinity'),
        since = CASE WHEN sha256(convert_to(definition::text, 'UTF8')) = (written ->> 'definition')::bytea THEN least(since, job.occurrence) ELSE since END
    WHERE chain = found_one.chain;
    UPDATE removed_schedules SET last_occurrence = greatest(last_occurrence, job.occurrence) WHERE chain = found_one.chain AND NOT closed;
    PERFORM flag_open_periods(job.destination_id);
    RETURN found_one.chain;
END $$;
COMMENT ON FUNCTION return_period IS 'Moves a schedule past a returned job, leaves the time before that job open if no file covers it, and returns the chain.';
REVOKE ALL ON FUNCTION return_period FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_files(job export_jobs, written jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    used final_name_uses := jsonb_populate_record(NULL::final_name_uses, nullif(written -> 'name', 'null'));
BEGIN
    -- A restore does not set a bucket back. Other content is gone.
    INSERT INTO uploads (id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at)
    SELECT id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, clock_timestamp(),
           coalesce(removed_at, CASE WHEN NOT in_bucket THEN clock_timestamp() END)
    FROM jsonb_populate_recordset(NULL::uploads, written -> 'uploads') ON CONFLICT DO NOTHING;
    UPDATE deliveries SET upload_id = (written #>> '{delivery,upload_id}')::uuid
    WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND upload_id IS NULL;
    DELETE FROM kept_files WHERE job_id = job.id;
    INSERT INTO kept_files SELECT * FROM jsonb_populate_record(NULL::kept_files, nullif(written -> 'kept', 'null')) WHERE job_id IS NOT NULL;
    DELETE FROM content_digests WHERE job_id = job.id;
    INSERT INTO content_digests SELECT * FROM jsonb_populate_record(NULL::content_digests, nullif(written -> 'content', 'null')) WHERE job_id IS NOT NULL;
    INSERT INTO member_sizes SELECT job.id, written -> 'sizes' WHERE written ->> 'sizes' IS NOT NULL ON CONFLICT DO NOTHING;
    IF used.job_id IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO final_name_uses SELECT used.* ON CONFLICT DO NOTHING;
    INSERT INTO final_names AS held (endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since)
    SELECT used.endpoint, used.directory, used.folded_name, job.tenant_id, job.delivery_key, job.id, contract @> '{"names_reused": true}', used.used_at
    FROM destinations WHERE id = job.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET (tenant_id, delivery_key, job_id, reused, held_since) = (job.tenant_id, job.delivery_key, job.id, excluded.reused, used.used_at)
    WHERE held.held_since < used.used_at;
    INSERT INTO file_references SELECT job.destination_id, job.expected_file_sha256, written ->> 'reference'
    WHERE written ->> 'reference' IS NOT NULL ON CONFLICT DO NOTHING;
    PERFORM add_quotes(job) FROM destinations WHERE id = job.destination_id AND is_answered(destinations);
END $$;
COMMENT ON FUNCTION return_files IS 'Records again what a job''s file was called, how it was kept and approved, and how an answer can quote it.';
REVOKE ALL ON FUNCTION return_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_job(written jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job export_jobs := jsonb_populate_record(NULL::export_jobs, written -> 'job');
    known export_jobs := (SELECT one FROM export_jobs AS one WHERE id = job.id);
    bound scheduled_jobs := jsonb_populate_record(NULL::scheduled_jobs, written -> 'scheduled');
BEGIN
    IF job.publish_intended_at IS NULL AND (known.publish_intended_at IS NOT NULL OR known.delivery_forgotten) THEN
        RETURN;
    ELSIF known.delivery_forgotten THEN
        -- A person has learned from the partner that the file is there.
        SELECT 'Completed', NULL INTO job.status, job.failure_reason;
    ELSIF job.status IN ('Delivering', 'OutcomeUnknown') AND known.status IN ('Completed', 'Failed') AND known.attempt_id = job.attempt_id THEN
        SELECT known.status, known.failure_reason INTO job.status, job.failure_reason;
    ELSIF job.status = 'Delivering' THEN
        job.status := 'OutcomeUnknown';
    ELSIF job.status = 'Running' THEN
        SELECT 'Queued', NULL, NULL, NULL INTO job.status, job.attempt_id, job.claimed_by, job.stop_request_id;
    END IF;
    SELECT system, timeline, NULL INTO job.known_system, job.known_timeline, job.lease_expires_at FROM database_history();
    job.standing_order_id := (SELECT id FROM standing_orders WHERE id = job.standing_order_id AND recorded_at < job.created_at);
    INSERT INTO deliveries SELECT * FROM jsonb_populate_record(NULL::deliveries, (written -> 'delivery') - 'upload_id' - 'deadline_missed') ON CONFLICT DO NOTHING;
    INSERT INTO export_jobs SELECT job.* ON CONFLICT (id) DO UPDATE
    SET (status, version, destination_id, scope, not_before, attempt_id, attempt_count, claimed_by, lease_expires_at, stop_request_id,
         cancellation_request_id, expected_file_name, expected_file_bytes, expected_file_sha256, delivery_authorized_at, publish_intended_at,
         failure_reason, rejection, known_system, known_timeline, delivery_forgotten, row_count, created_at, created_by, occurrence)
      = (job.status, job.version, job.destination_id, job.scope, job.not_before, job.attempt_id, job.attempt_count, job.claimed_by, NULL, job.stop_request_id,
         job.cancellation_request_id, job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at, job.publish_intended_at,
         job.failure_reason, job.rejection, job.known_system, job.known_timeline, job.delivery_forgotten, job.row_count, job.created_at, job.created_by, job.occurrence);
    INSERT INTO cancellation_requests SELECT * FROM jsonb_populate_recordset(NULL::cancellation_requests, written -> 'cancellations') ON CONFLICT DO NOTHING;
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at)
    SELECT job.id, job.attempt_id, kind, version, worker_id, observed_by, detail, recorded_at
    FROM jsonb_populate_recordset(NULL::export_attempt_events, written -> 'events') AS event
    WHERE job.attempt_id IS NOT NULL
      AND NOT EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND kind = event.kind AND recorded_at = event.recorded_at)
    ON CONFLICT DO NOTHING;
    INSERT INTO idempotency_keys SELECT * FROM jsonb_populate_recordset(NULL::idempotency_keys, written -> 'requests') ON CONFLICT DO NOTHING;
    DELETE FROM name_waits WHERE job_id = job.id;
    PERFORM return_turn(jsonb_populate_record(NULL::turns, written -> 'turn')) WHERE written ->> 'turn' IS NOT NULL;
    PERFORM return_files(job, written);
    IF bound.job_id IS NOT NULL THEN
        bound.chain := return_period(job, bound, written -> 'schedule');
        INSERT INTO scheduled_jobs SELECT bound.* ON CONFLICT DO NOTHING;
    END IF;
    IF job.status = 'OutcomeUnknown' THEN
        INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail)
        SELECT job.id, job.attempt_id, 'ResolvedByRecovery', 'database recover', '{"outcome": "OutcomeUnknown", "from_journal": true}'
        WHERE written #>> '{job,status}' = 'Delivering' ON CONFLICT DO NOTHING;
        INSERT INTO looks (job_id, attempt_id, purpose, next_at) VALUES (job.id, job.attempt_id, 'outcome', clock_timestamp()) ON CONFLICT DO NOTHING;
    END IF;
    IF job.status IS DISTINCT FROM known.status THEN
        PERFORM announce_state(job);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(job);
    END IF;
END $$;
COMMENT ON FUNCTION return_job IS 'Records what journal_job has written, unless the database knows more. A job that was being delivered gets an unknown outcome.';
REVOKE ALL ON FUNCTION return_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_delivery(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry jsonb := line.content;
    outcome jsonb := (SELECT content FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome');
    first export_jobs := jsonb_populate_record(NULL::export_jobs, coalesce(entry #> '{relatives,0,job}', entry #> '{own,job}'));
    repeated export_jobs;
    own export_jobs;
BEGIN
    IF NOT EXISTS (SELECT FROM destinations WHERE id = first.destination_id) THEN
        RAISE EXCEPTION 'its destination is newer than the backup; start a host that serves it' USING ERRCODE = 'WB030';
    END IF;
    -- A program may have repeated its request during the hold. The delivery then returns under the id that the program has now.
    SELECT * INTO repeated FROM export_jobs
    WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key AND replaces_job_id IS NULL AND id <> first.id;
    IF FOUND THEN
        IF (repeated.destination_id, repeated.scope) <> (first.destination_id, first.scope) AND first.version = 1
           OR (repeated.attempt_count > 0 AND repeated.created_at <> first.created_at)
           OR EXISTS (SELECT FROM deliveries JOIN uploads ON id = upload_id
                      WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
                        AND NOT coalesce(entry #> '{own,uploads}', '[]') @> jsonb_build_array(jsonb_build_object('sha256', sha256))) THEN
            RAISE EXCEPTION 'another job has got its key since the restore' USING ERRCODE = 'WB030';
        END IF;
        entry := replace(entry::text, first.id::text, repeated.id::text)::jsonb;
    END IF;
    SELECT job.* INTO repeated
    FROM jsonb_populate_recordset(NULL::idempotency_keys, coalesce(entry #> '{relatives,0,requests}', entry #> '{own,requests}')) AS lost
    JOIN idempotency_keys AS again USING (tenant_id, key) JOIN export_jobs AS job ON job.id = (again.answer ->> 'job')::uuid
    WHERE job.delivery_key <> first.delivery_key AND job.status = 'Queued';
    IF FOUND THEN
        RAISE EXCEPTION 'its request was repeated since the restore; settle the job % as delivered, and repeat this', repeated.id USING ERRCODE = 'WB030';
    END IF;
    own := jsonb_populate_record(NULL::export_jobs, (entry #> '{own,job}') || coalesce(outcome, '{}'));
    own.publish_intended_at := line.fenced_at;
    IF own.member_of IS NOT NULL AND own.delivery_key NOT LIKE '%/1' AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = own.member_of) THEN
        RAISE EXCEPTION 'no journal has the first file of its set' USING ERRCODE = 'WB030';
    END IF;
    PERFORM return_job(relative) FROM jsonb_array_elements(entry -> 'relatives') AS relative;
    PERFORM return_job((entry -> 'own') || jsonb_build_object('job', own, 'events',
        (entry #> '{own,events}')
        || jsonb_build_object('kind', 'PublishIntended', 'worker_id', own.claimed_by, 'detail', entry -> 'fence', 'recorded_at', line.fenced_at)
        || coalesce(outcome -> 'events', '[]')));
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT own.id, own.attempt_id, 'acknowledgment', clock_timestamp(), (outcome ->> 'looks_until')::timestamptz
    WHERE outcome ->> 'looks_until' IS NOT NULL ON CONFLICT DO NOTHING;
    UPDATE journal_lines SET is_returned = true, job_id = own.id, lacks_rows = NOT return_rows(own, entry -> 'batches')
    WHERE attempt_id = line.attempt_id AND part = 'publish';
END $$;
COMMENT ON FUNCTION return_delivery IS 'Puts one publish of a journal on record, with the outcome that its host concluded, if the journal has that.';
REVOKE ALL ON FUNCTION return_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_entries(own row_batches, content jsonb) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place) INTO keys, digests, places FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- Under `once`, a row leaves after it has arrived only if a person has released it.
    PERFORM release_rows(own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows have left again.')
    FROM row_entries WHERE own.send = 'once' AND key = ANY (keys) AND is_current
    GROUP BY batch_id HAVING (SELECT batch_has_arrived(earlier) AND began_at < own.began_at
                                     AND id NOT IN (SELECT same.id FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same WHERE job.id = own.job_id)
                              FROM row_batches AS earlier WHERE id = batch_id);
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, own.id, place FROM unnest(keys, digests, places) AS one (key, digest, place);
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT own.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (SELECT place, key, NULL AS amount, NULL AS currency FROM unnest(places, keys) AS one (place, key) WHERE content -> 'amounts' <> '[]'
          UNION ALL
          SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2 FROM jsonb_array_elements(content -> 'amounts') AS one) AS half
    GROUP BY place HAVING count(*) = 2 ON CONFLICT DO NOTHING;
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION return_entries IS 'Gives a batch one part of its rows again, whichever batch has them in the backup.';
REVOKE ALL ON FUNCTION return_entries FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_batch(job export_jobs, written jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    was row_records := jsonb_populate_record(NULL::row_records, written -> 'record');
    taken row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(written -> 'parts'));
    known row_records;
    own row_batches;
    keys uuid[];
BEGIN
    -- A record that is newer than the backup was made again, with another secret.
    SELECT * INTO known FROM row_records AS one
    WHERE destination_id = job.destination_id
      AND (secret = was.secret OR ((query, row_key) = (was.query, was.row_key) AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = one.id)))
    ORDER BY secret = was.secret DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    UPDATE row_records
    SET (secret, receiver, sources, key_type, checked_since, scopes_past_purge, lacks_earlier_files, question)
      = (was.secret, was.receiver, was.sources, was.key_type, greatest(was.checked_since, CASE WHEN secret = was.secret THEN checked_since END),
         was.scopes_past_purge, was.lacks_earlier_files, CASE WHEN question = 'takeover' THEN question END)
    WHERE id = known.id;
    SELECT * INTO own FROM row_batches WHERE job_id = taken.job_id AND attempt_id = taken.attempt_id AND record_id = known.id AND began_at = taken.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, counts_debts, period_end, max_rows)
        VALUES (known.id, 'file', taken.job_id, taken.attempt_id, taken.send, taken.began_at, taken.scope_digest, taken.since, taken.counts_debts,
                taken.period_end, taken.max_rows)
        RETURNING * INTO own;
    END IF;
    IF own.built_at IS NULL THEN
        -- The backup may have caught the build halfway.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = own.id RETURNING key) SELECT array_agg(key) INTO keys FROM begun;
        DELETE FROM row_amounts WHERE batch_id = own.id;
        PERFORM choose_current(keys), follow_debts(known.id, keys);
        -- Without covers_until, the next query reaches back to the backup. So it finds the rows of lost files that never left.
        UPDATE row_batches
        SET (covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_debts, source_time, is_whole)
          = (NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left, taken.rows_dropped,
             has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole)
        WHERE id = own.id RETURNING * INTO own;
        PERFORM add_debts(own, array_agg((debt ->> 0)::uuid), array_agg((debt ->> 1)::bigint), 'due') FROM jsonb_array_elements(written -> 'debts') AS debt;
    END IF;
    INSERT INTO row_files SELECT upload_id, own.id, positions FROM jsonb_populate_recordset(NULL::row_files, written -> 'files')
    WHERE EXISTS (SELECT FROM uploads WHERE id = upload_id) ON CONFLICT DO NOTHING;
    PERFORM return_entries(own, content) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts);
    RETURN CASE WHEN cardinality(parts) = (SELECT count(*) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts))
                 -- No journal has the rows that a person has skipped or written off.
                 AND (written ->> 'last_skip' IS NULL OR EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND built_at >= (written ->> 'last_skip')::timestamptz))
                 -- If a journal comes late, an older version of a row has just taken the place of a newer one.
                 AND NOT (own.send = 'changes' AND EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND coalesce(built_at, 'infinity') > job.publish_intended_at
                                                AND began_at > job.publish_intended_at AND kind = 'file'))
                THEN known.id END;
END $$;
COMMENT ON FUNCTION return_batch IS 'Puts one of journal_batches on record. It returns the id of the record, unless that record still lacks something.';
REVOKE ALL ON FUNCTION return_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_rows(job export_jobs, batches jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    whole integer[] := ARRAY(SELECT return_batch(job, written) FROM jsonb_array_elements(batches) AS written);
BEGIN
    RETURN job.resends IS NOT NULL OR ARRAY(SELECT id FROM row_records WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all') <@ whole;
END $$;
COMMENT ON FUNCTION return_rows IS 'Puts the rows of a returned job on record. True if every record in force then has all that it had at the publish.';
REVOKE ALL ON FUNCTION return_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION question_about_source(known row_records, source text, spelling text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN CASE WHEN known.sources = '{}' OR known.send = 'all' THEN NULL
                WHEN source = ANY (known.sources) THEN CASE WHEN known.key_type <> spelling AND has_sent_rows(known.id) THEN 'other_key_type' END
                WHEN has_sent_rows(known.id) OR former_record(known, source) IS NOT NULL THEN 'other_source' END;
END $$;
COMMENT ON FUNCTION question_about_source IS 'What a person must answer before a record takes rows from this source, with keys of this spelling.';
REVOKE ALL ON FUNCTION question_about_source FROM PUBLIC;
GRANT EXECUTE ON FUNCTION question_about_source TO waybill_worker;

CREATE OR REPLACE FUNCTION open_rows(named bigint, source text, spelling text, complete_until timestamptz, is_behind boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    known row_records;
    asked text;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    IF known.key_type IS DISTINCT FROM spelling OR NOT source = ANY (known.sources) THEN
        asked := question_about_source(known, source, spelling);
        IF asked IS NULL THEN
            UPDATE row_records SET sources = ARRAY[source], key_type = spelling WHERE id = known.id;
        ELSE
            UPDATE row_records SET question = asked, question_about = CASE WHEN source = ANY (sources) THEN spelling ELSE source END
            WHERE id = known.id;
            RETURN 'Waits';
        END IF;
    END IF;
    IF is_behind AND own.send = 'changes' AND complete_until < (
           SELECT coalesce(source_time, began_at) FROM row_batches WHERE record_id = known.id AND rows_taken > 0 AND kind = 'file' ORDER BY id DESC LIMIT 1) THEN
        RETURN 'Behind';
    END IF;
    UPDATE row_batches SET source_time = complete_until, covers_until = CASE WHEN covers_until > complete_until THEN complete_until ELSE covers_until END
    WHERE id = named;
    RETURN 'Open';
END $$;
COMMENT ON FUNCTION open_rows IS 'Checks where the rows of a batch come from, before it is offered any. Behind: the source may have older versions than an earlier file.';
REVOKE ALL ON FUNCTION open_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION open_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION unrecorded_deliveries(destination uuid) RETURNS text[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT called
        FROM row_records AS known,
             LATERAL (SELECT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip'
                                       AND built_at > (SELECT max(recorded_at) FROM accepted_losses))) AS since (has_skipped),
             LATERAL (SELECT delivery_key FROM export_jobs AS job
                      WHERE NOT has_skipped AND destination_id = destination AND status = 'Completed' AND delivery_forgotten
                        AND job.created_at > coalesce((SELECT began_at FROM row_batches WHERE id = restored_after), '-infinity')
                        AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches ON id = batch_id WHERE record_id = known.id AND built_at IS NOT NULL)
                      UNION ALL
                      SELECT format('the file that the answer %s is about', name) FROM answers_about_forgotten_files(destination) AS name WHERE NOT has_skipped
                      UNION ALL
                      SELECT key FROM journaled_deliveries() AS one
                      WHERE NOT has_skipped AND one.destination = known.destination_id AND has_arrived AND (lacks_rows OR NOT is_returned)) AS delivery (called)
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once' AND wait_of_record(known) = 'restored'
        ORDER BY called LIMIT 10)
$$;
COMMENT ON FUNCTION unrecorded_deliveries IS 'Some deliveries that a person, an answer or a journal shows to have arrived in the time that a restore has lost, and whose rows nobody has skipped since.';
REVOKE ALL ON FUNCTION unrecorded_deliveries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;

CREATE OR REPLACE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
                         OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND fault IS NOT NULL);
    has_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    in_force destination_versions;
BEGIN
    IF NOT (has_notes OR has_one_receiver) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO in_force FROM destination_versions WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', in_force.query_digest,
        'has_source_notes', has_notes,
        'misdirected_versions', ARRAY(SELECT digest FROM destination_versions
                                      WHERE has_one_receiver AND destination_id = job.destination_id AND receiver <> in_force.receiver),
        'waits', CASE WHEN has_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                         THEN obstacle_of_rows_in(job) END);
END $$;
COMMENT ON FUNCTION row_conditions IS 'What the record of rows, and what it rests on, add to a job''s conditions.';
REVOKE ALL ON FUNCTION row_conditions FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION leave_out_run(of_chain uuid, own_version text, seen_since timestamptz, previous timestamptz, run timestamptz, why text, repeated text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE schedules SET since = run, left_out = why, repeated_clash = coalesce(repeated_clash, repeated)
    WHERE chain = of_chain AND since = seen_since AND last_occurrence = previous
      AND EXISTS (SELECT FROM destination_versions
                  WHERE destination_id = schedules.destination_id AND in_force_since IS NOT NULL AND digest = own_version);
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION leave_out_run IS 'Makes a run no longer due, for hosts of every release. False if the schedule has moved, or the caller''s version is not in force.';
REVOKE ALL ON FUNCTION leave_out_run FROM PUBLIC;
GRANT EXECUTE ON FUNCTION leave_out_run TO waybill_recovery;

CREATE OR REPLACE FUNCTION forget_clashes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;
COMMENT ON FUNCTION forget_clashes IS 'Another version may name its files differently, so the runs that are still to come are judged again.';

CREATE OR REPLACE FUNCTION follow_schedules(destination uuid, definitions jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted record;
    former removed_schedules;
BEGIN
    UPDATE retirements SET schedules = definitions WHERE destination_id = destination;
    IF FOUND THEN
        RETURN;
    END IF;
    -- A schedule that has lost its name or its scope counts as removed, until another one continues it below.
    WITH gone AS (
        DELETE FROM schedules AS known
        WHERE destination_id = destination
          AND NOT EXISTS (SELECT FROM jsonb_array_elements(definitions) AS one
                          WHERE one ->> 'name' = known.name AND one -> 'scope' IS NOT DISTINCT FROM known.definition -> 'scope')
        RETURNING *)
    INSERT INTO removed_schedules (chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start,
                                   known_system, known_timeline, first_start)
    SELECT chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system, known_timeline,
           first_start
    FROM gone;

    FOR wanted IN
        WITH listed AS (
            SELECT one, one ->> 'name' AS name, known.chain IS NULL AS is_new,
                   known.last_occurrence IS NULL OR NOT has_same_times(known.definition, one) AS may_absorb
            FROM jsonb_array_elements(definitions) AS one
            LEFT JOIN schedules AS known ON known.destination_id = destination AND known.name = one ->> 'name'),
        -- The scope says which data a chain is about, so it counts before the name. A schedule that stays absorbs a
        -- chain only if it has not run yet, or if its times change in the same edit, as when two are joined into one.
        heirs AS (
            SELECT DISTINCT ON (removed.chain) removed.chain, listed.name, same_scope
            FROM removed_schedules AS removed, listed,
                 LATERAL (SELECT one -> 'scope' IS NOT DISTINCT FROM removed.definition -> 'scope' AS same_scope) AS compared
            WHERE removed.destination_id = destination
              AND CASE WHEN is_new THEN same_scope OR listed.name = removed.name
                       ELSE same_scope AND may_absorb AND removed.removed_at = transaction_timestamp() END
            ORDER BY removed.chain, same_scope DESC, listed.name = removed.name DESC,
                     has_same_times(removed.definition, one) DESC, is_new DESC, listed.name)
        SELECT one, name, is_new,
               coalesce((SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name AND same_scope),
                        (SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name)) AS continues
        FROM listed
    LOOP
        -- The backup may be older than the schedule, so what appears during a hold is not known either.
        INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
        SELECT destination, wanted.name, wanted.one, CASE WHEN may_have_forgotten_rules(destination) THEN 0 ELSE system END, timeline
        FROM database_history()
        ON CONFLICT (destination_id, name) DO UPDATE
        SET definition = excluded.definition,
            since = CASE WHEN has_same_times(known.definition, excluded.definition) THEN known.since ELSE excluded.since END;

        -- The chain that has come farthest is the last in this loop, and gives a new schedule its identity.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- Two chains that become one need not have touched. The time between them is in no file.
            INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
            SELECT destination, former.chain, gap.period_start, gap.period_end, coalesce(wanted.one -> 'scope', '{}'),
                   (SELECT query_digest FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL),
                   format('it lies between the periods of the schedule %s and those of a schedule that was joined with it', former.name)
            FROM schedules AS heir,
                 LATERAL (VALUES (former.last_occurrence, heir.first_start), (heir.last_occurrence, former.first_start))
                     AS gap (period_start, period_end)
            WHERE heir.destination_id = destination AND heir.name = wanted.name AND gap.period_start < gap.period_end;
            UPDATE schedules AS heir
            SET first_start = least(heir.first_start, former.first_start),
                returned_at = CASE WHEN former.removed_at < transaction_timestamp() THEN transaction_timestamp() ELSE heir.returned_at END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE heir.chain END,
                last_occurrence = greatest(heir.last_occurrence, former.last_occurrence),
                earliest_start = greatest(heir.earliest_start, former.earliest_start),
                began_at = CASE WHEN former.closed THEN heir.began_at ELSE least(heir.began_at, former.began_at) END,
                -- A schedule that is only renamed still makes up for each run that is due.
                since = CASE WHEN former.removed_at = transaction_timestamp() AND has_same_times(former.definition, wanted.one)
                             THEN former.since ELSE heir.since END
            WHERE destination_id = destination AND name = wanted.name;
            -- A position that a restore has put in doubt stays in doubt.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods SET chain = heir.chain FROM schedules AS heir
            WHERE open_periods.chain = ANY (wanted.continues) AND heir.destination_id = destination AND heir.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION follow_schedules IS 'Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits. A retired destination gets them when it is resumed.';
REVOKE ALL ON FUNCTION follow_schedules FROM PUBLIC;

CREATE OR REPLACE TRIGGER end_retirement AFTER UPDATE OF enabled ON destinations FOR EACH ROW
    WHEN (NEW.enabled AND NOT OLD.enabled) EXECUTE FUNCTION end_retirement();

CREATE OR REPLACE TRIGGER guard_retired_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.status = 'Queued' AND (NEW.member_of IS NULL OR NEW.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION guard_retired();

CREATE OR REPLACE TRIGGER guard_retired_move BEFORE UPDATE OF destination_id ON export_jobs FOR EACH ROW
    WHEN (NEW.destination_id <> OLD.destination_id) EXECUTE FUNCTION guard_retired();

CREATE OR REPLACE TRIGGER forget_clashes AFTER UPDATE OF in_force_since ON destination_versions FOR EACH ROW
    WHEN (OLD.in_force_since IS NULL AND NEW.in_force_since IS NOT NULL) EXECUTE FUNCTION forget_clashes();

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       (SELECT attention_why FROM destinations WHERE id = destination_id AND kind = 'needs_attention') AS why, NULL::uuid AS answer_id
FROM (TABLE concerns UNION ALL TABLE awaited_statements UNION ALL TABLE unclear_answers) AS concern
-- What a standing order is about to replace needs no person.
WHERE (kind <> 'order_blocked'
       OR NOT EXISTS (SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook WHERE job.id = job_id AND outlook.verdict = 'due'))
  -- These only hold up later jobs, and a retired destination gets none.
  AND NOT (kind IN ('order_blocked', 'serial_held', 'standing_order_held', 'rows_held', 'unknown_file') AND is_retired(destination_id))
UNION ALL
SELECT 'needs_attention', id, NULL, name, why, NULL
FROM destinations, LATERAL (SELECT disabled_by_recovery(id) WHERE NOT enabled) AS recovery (why) WHERE NOT enabled AND why IS NOT NULL
UNION ALL
SELECT 'retired_owes', destination, NULL, subject, why, NULL FROM retirement_concerns()
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name, repeated_clash, NULL FROM schedules WHERE repeated_clash IS NOT NULL
UNION ALL
SELECT kind, destination_id, job_id, subject, why, NULL FROM long_name_waits
UNION ALL
SELECT kind, destination_id, job_id, subject, (SELECT problem FROM answers WHERE id = answer_id), answer_id FROM answer_troubles
WHERE kind <> 'answers_not_fetched' OR NOT is_retired(destination_id) OR (awaited_answers(destination_id)).files > 0
UNION ALL
SELECT kind, destination, NULL, subject, why, NULL FROM row_findings() WHERE is_concern;
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (95, 83);
