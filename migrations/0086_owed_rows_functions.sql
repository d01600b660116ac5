-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION caller_is_0_3_0() RETURNS boolean LANGUAGE sql STABLE
    RETURN current_setting('waybill.release', true) IS NULL
           AND session_user ~ '^waybill_(api|corrector|dispatcher|reader|reconciler|recovery|worker)$';
COMMENT ON FUNCTION caller_is_0_3_0 IS 'True for a session of Waybill 0.3.0 or earlier. Later releases say which they are.';

CREATE OR REPLACE FUNCTION note_sources(destination uuid, notes jsonb) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
COMMENT ON FUNCTION note_sources IS 'Replaces the notes about a destination''s sources.';
REVOKE ALL ON FUNCTION note_sources FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_sources TO waybill_worker;

CREATE OR REPLACE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO destination_versions (destination_id, digest, revision, query_digest, parameters, description,
                                      required_parameters, typed_parameters)
    SELECT destination_id, digest, revision, query_digest, parameters, description, required_parameters, typed_parameters
    FROM jsonb_populate_record(NULL::destination_versions, version) ON CONFLICT DO NOTHING;
    UPDATE destination_versions SET receiver = version ->> 'receiver'
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest' AND receiver IS NULL;
    SELECT * FROM destination_versions
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest';
END;
COMMENT ON FUNCTION add_version IS 'Records a version unless it is known, and returns its row.';
REVOKE ALL ON FUNCTION add_version FROM PUBLIC;

CREATE OR REPLACE FUNCTION put_version_in_force(own_host text, own_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own destination_versions := add_version(version);
    former destination_versions;
    -- The files changed under this host, or since the last process that read its directory.
    is_edit boolean := occasion = 'edit' OR (occasion = 'start' AND EXISTS (
        SELECT FROM served_versions WHERE destination_id = own.destination_id AND directory = own_directory AND digest <> own.digest));
BEGIN
    removed := '{}';
    IF own.in_force_since IS NOT NULL THEN
        PERFORM follow_receiver(own, own);
        RETURN;
    END IF;
    UPDATE destination_versions SET in_force_since = NULL
    WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL RETURNING * INTO former;
    -- An older version that only fills in for absent hosts stays older, so that they take over again when they return.
    UPDATE destination_versions
    SET in_force_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = own.destination_id AND digest = own.digest;
    PERFORM follow_receiver(own, former);

    -- The row in destinations keeps the highest revision, so its trigger does not see the schedules of a lower one.
    PERFORM follow_schedules(own.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not come back merely because that version's hosts are away. Other
    -- schedules may have exported its rows since, so it waits for a person, as it does after a restore.
    UPDATE schedules SET known_system = 0
    WHERE destination_id = own.destination_id AND returned_at = transaction_timestamp()
      AND (SELECT chosen_at FROM destination_versions WHERE destination_id = own.destination_id AND digest = own.digest) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = own.destination_id AND removed_at = transaction_timestamp() ORDER BY name);

    -- Jobs and open periods from before the upgrade belong to the revision that the database had then.
    IF own.revision = (SELECT revision FROM destinations WHERE id = own.destination_id) THEN
        UPDATE scheduled_jobs SET query_digest = own.query_digest
        WHERE destination_id = own.destination_id AND query_digest IS NULL AND coalesce(revision_at_upgrade = own.revision, true);
        UPDATE open_periods SET query_digest = own.query_digest WHERE destination_id = own.destination_id AND query_digest IS NULL;
    END IF;

    IF former.digest IS NULL THEN
        PERFORM audit_version(own_host, own.destination_id, 'destination.register', describe_changes('{}', (
            SELECT jsonb_object_agg(key, value) FROM jsonb_each(own.description)
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision')));
    ELSE
        changes := coalesce(describe_changes(former.description, own.description), 'the files were rearranged');
        PERFORM audit_version(own_host, own.destination_id, 'destination.change', changes);
    END IF;
END $$;
COMMENT ON FUNCTION put_version_in_force IS 'Makes a version the one in force, and writes what changed to the audit. It returns that text and the schedules that were removed.';
REVOKE ALL ON FUNCTION put_version_in_force FROM PUBLIC;
GRANT EXECUTE ON FUNCTION put_version_in_force TO waybill_worker;

CREATE OR REPLACE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR ((file_state(own.tenant_id, owed_key(own))).state NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled');
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS 'True while the delivery or the set of a kept file is under way, or needs a person.';
REVOKE ALL ON FUNCTION kept_file_is_needed FROM PUBLIC;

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
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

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
    SELECT notes.kind, id, 'its last build', note, notes.kind <> 'source_in_doubt' FROM source_notes AS notes JOIN destinations ON id = destination_id WHERE enabled;
END $$;
COMMENT ON FUNCTION row_findings IS 'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    file record := file_state(tenant, key);
BEGIN
    state := state_with_rows(tenant, key, file.state, file.job);
    job := file.job;
    is_late := file.is_late AND state = file.state;
    IF state <> file.state AND caller_is_0_3_0() THEN
        -- With these states, such a host neither announces the problem nor closes it.
        state := CASE state WHEN 'rows_settled' THEN 'dismissed' ELSE 'waiting' END;
    END IF;
END $$;
COMMENT ON FUNCTION delivery_state IS 'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE OR REPLACE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM settle_record(id)
    FROM (SELECT id FROM row_records WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts)) ORDER BY id FOR NO KEY UPDATE SKIP LOCKED) AS known;
    FOR ended IN SELECT * FROM open_problems WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled') LIMIT 1000 LOOP
        SELECT * INTO problem FROM problems WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION close_problems IS 'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
REVOKE ALL ON FUNCTION close_problems FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE OR REPLACE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS 'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

CREATE OR REPLACE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION latest_contradiction IS 'The sentence with which evidence against a job''s outcome was last announced.';
REVOKE ALL ON FUNCTION latest_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_api, waybill_recovery;

CREATE OR REPLACE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        -- An empty replacement does not make up for a file that had rows.
        state := CASE WHEN is_dismissed THEN 'dismissed'
                      WHEN latest.id IS NOT NULL AND latest.closed_as IS DISTINCT FROM 'nothing_to_send' AND EXISTS (
                          SELECT FROM export_jobs AS one LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                          WHERE one.tenant_id = tenant AND one.delivery_key = key AND coalesce(one.row_count, kept.row_count) > 0)
                      THEN 'rejected' ELSE 'nothing_to_send' END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION file_state IS 'How the file of a delivery stands, whatever has become of its rows since.';
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION files_due(tenant uuid, wanted uuid[], since timestamptz, before timestamptz) RETURNS TABLE(destination uuid, due_at timestamptz, state text, key text, job uuid, problem uuid, period bigint)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- One of these two branches runs, each by an index of its own.
    WITH created AS (
        SELECT * FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = tenant AND created_at >= since AND created_at < before
        UNION ALL
        SELECT own.* FROM unnest(wanted) AS chosen (id), LATERAL (
            SELECT * FROM public.export_jobs WHERE destination_id = chosen.id AND created_at >= since AND created_at < before OFFSET 0) AS own
        WHERE own.tenant_id = tenant),
    original AS (
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL AND one.not_before IS NULL AND one.replaces_job_id IS NULL AND one.member_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = tenant AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL) AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (one.occurrence IS NOT NULL
               OR (SELECT deadline FROM public.deliveries WHERE tenant_id = tenant AND delivery_key = one.delivery_key) IS NULL)
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, delivery.deadline
        FROM public.deliveries AS delivery JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = tenant AND delivery.deadline >= since AND delivery.deadline < before AND one.occurrence IS NULL),
    -- Nothing has gone wrong with most deliveries, and then the state of their one job is that of the delivery.
    judged AS MATERIALIZED (
        SELECT original.*,
               CASE WHEN NOT EXISTS (SELECT FROM public.problems WHERE tenant_id = tenant AND delivery_key = original.delivery_key)
                         AND original.id NOT IN (SELECT job_id FROM public.row_batches WHERE has_debts AND job_id IS NOT NULL)
                         AND (original.status <> 'Canceled' OR (SELECT true FROM public.row_batches WHERE job_id = original.id LIMIT 1) IS NULL)
                    THEN CASE original.status WHEN 'Completed' THEN 'delivered' WHEN 'Queued' THEN 'waiting' WHEN 'Canceled' THEN 'canceled' END
               END AS plain_state
        FROM original WHERE wanted IS NULL OR original.destination_id = ANY (wanted))
    SELECT destination_id, due, plain_state, delivery_key, id, NULL::uuid, NULL::bigint FROM judged WHERE plain_state IS NOT NULL
    UNION ALL
    SELECT destination_id, due, now.state, delivery_key, now.job, NULL, NULL
    FROM (SELECT * FROM judged WHERE plain_state IS NULL) AS other, public.delivery_state(tenant, delivery_key) AS now
    UNION ALL
    SELECT missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'), NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = tenant AND missing.delivery_key IS NULL AND missing.due_at >= since AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    SELECT run.destination_id, run.period_end, CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = tenant AND run.job_id IS NULL AND run.period_end >= since AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;
COMMENT ON FUNCTION files_due IS 'The deliveries, missing expected files and runs without a job that were due in this time, at all destinations of a tenant or at the wanted ones. A scheduled delivery is due at its run, another at its deadline, and one without a deadline when it may start.';

REVOKE EXECUTE ON FUNCTION why_rows_wait(uuid) FROM PUBLIC;
CREATE OR REPLACE FUNCTION why_rows_wait(destination uuid) RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    why text := (SELECT wait FROM row_records AS known, wait_of_record(known) AS wait
                 WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
                 ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
BEGIN
    -- Such a host knows only two reasons. It would also ignore the newer keys of a query, and deliver to a former address.
    IF caller_is_0_3_0() AND why IS DISTINCT FROM 'restored' AND (
           why IS NOT NULL OR EXISTS (SELECT FROM destinations, jsonb_each(rules #> '{rows,queries}') AS rule
                                      WHERE id = destination AND rule.value - 'row_key' - 'send' <> '{}')
           OR (SELECT count(DISTINCT receiver) > 1 FROM destination_versions WHERE destination_id = destination)) THEN
        RETURN 'earlier_files';
    END IF;
    RETURN why;
END $$;
COMMENT ON FUNCTION why_rows_wait IS 'What a person must say about a destination''s records before any of its jobs starts.';
REVOKE ALL ON FUNCTION why_rows_wait FROM PUBLIC;
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION note_bad_rows(named bigint, bad jsonb, leaves_out boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    one record;
    entry row_entries;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND counts_debts;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    FOR one IN SELECT * FROM jsonb_to_recordset(bad) AS listed (key uuid, words text[], cause text) LOOP
        SELECT * INTO STRICT entry FROM entries_of_row(one.key) WHERE batch_id = named;
        PERFORM add_debts(own, ARRAY[entry.key], ARRAY[entry.digest], 'bad');
        UPDATE row_debts SET why = 'bad', words = one.words, cause = one.cause, carried_by = NULL, position = NULL,
                             owed_by = CASE WHEN leaves_out THEN owed_by ELSE owed_by + span_of(own) END
        WHERE key = one.key;
        -- A bad row is the problem of a file, also if a balance has found it first.
        WITH moved AS (
            UPDATE row_debts AS debt SET owed_by = owed_by + span_of(own), batch_id = (
                SELECT min(id) FROM row_batches WHERE record_id = own.record_id AND id > debt.batch_id AND kind = 'file' AND (id = named OR owed_by @> id))
            WHERE key = one.key AND batch_id < named AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id) RETURNING batch_id)
        UPDATE row_batches SET has_debts = true WHERE id = (TABLE moved);
        CONTINUE WHEN NOT leaves_out;
        DELETE FROM row_entries WHERE key = one.key AND is_current AND batch_id + 0 = named;
        DELETE FROM row_amounts WHERE batch_id = named AND position = entry.position;
        PERFORM choose_current(ARRAY[one.key]);
    END LOOP;
    UPDATE row_batches SET rows_taken = rows_taken - jsonb_array_length(bad), rows_left = rows_left + jsonb_array_length(bad)
    WHERE id = named AND leaves_out;
    RETURN true;
END $$;
COMMENT ON FUNCTION note_bad_rows IS 'Records the rows on which the builder fails. With leaves_out, the batch goes on without them. False if the batch takes no more.';
REVOKE ALL ON FUNCTION note_bad_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_bad_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION note_dropped_rows(named bigint, dropped integer) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET rows_dropped = dropped, has_debts = true WHERE id = named AND counts_debts AND built_at IS NULL
$$;
COMMENT ON FUNCTION note_dropped_rows IS 'Records that the builder has reported fewer rows than it got. The file leaves, and then needs a person.';
REVOKE ALL ON FUNCTION note_dropped_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_dropped_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[]) RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.* FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (SELECT own.batch_id, own.position, own.digest FROM row_entries AS own WHERE own.key = one.key AND is_current LIMIT 1) AS entry ON true),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at, coalesce(carrier.positions, '{[0,)}') AS positions,
               answers.refused_rows > 0 AS has_refusals, CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed')
                       THEN 'in_doubt'
                   ELSE 'delivered' END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*, positions - coalesce(range_agg(positions) OVER (
                   PARTITION BY id ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing), created_at
                   ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), '{}') AS own_positions
        FROM file)
    SELECT found.place,
           CASE WHEN has_refusals AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                     AND (verdict_of_row(part.job, found.key)).result = 'refused' THEN 'refused'
                WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed') END,
           found.digest, part.built_at, part.job
    FROM found LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS 'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_is_held() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND reaches_behind_purge(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz, next,
           least(next, greatest(clock_timestamp() - reach, clear_of_purge(known)))
    FROM delivered_until(of_record, scope) AS next RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS 'Begins the balance of one query with one scope. Null while the record waits for a person.';
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION balance_rows(named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
                             OUT tallies jsonb, OUT found_places integer[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE WHEN is_ordinary THEN 'due'
                        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure' ELSE 'late' END;
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL OR coalesce(own.send = 'changes' AND digest <> digests[place] AND built_at < own.began_at, false) AS is_new
        FROM standing_of_rows(keys))
    SELECT ARRAY(SELECT place FROM judged WHERE is_new), (
        SELECT jsonb_agg(tally) FROM (
            SELECT standing, currency, count(*) AS rows, sum(amount)::text AS sum, count(*) FILTER (WHERE differs AND own.send = 'once') AS with_other_values
            FROM (SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings, array_agg(differs) AS differences
                  FROM (SELECT * FROM judged ORDER BY place) AS sorted) AS listed,
                 unnest(standings, differences, amounts, currencies) AS one (standing, differs, amount, currency)
            GROUP BY standing, currency) AS tally)
    INTO found_places, tallies;
    IF found_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(found_places) AS place;
    UPDATE row_debts SET seen_by = named, is_missing = false, why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS 'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run would return them.';
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION name_debts(named bigint, names jsonb) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
END $$;
COMMENT ON FUNCTION name_debts IS 'Stores the keys of owed rows that a balance has found.';
REVOKE ALL ON FUNCTION name_debts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION name_debts TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_balance(named bigint) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = named AND kind = 'balance'
$$;
COMMENT ON FUNCTION finish_balance IS 'Ends a balance that has read all its rows.';
REVOKE ALL ON FUNCTION finish_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION claim_balance(served uuid[], query_digests text[]) RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    claimed uuid;
BEGIN
    -- The first balance follows the first file by a day, and a host that dies in one delays the next by an hour.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM row_records AS known, LATERAL (SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1) AS first
    WHERE destination_id = ANY (served) GROUP BY destination_id ON CONFLICT DO NOTHING;
    UPDATE row_balances SET due_at = clock_timestamp() + interval '1 hour', query_digest = query_digests[array_position(served, destination_id)]
    WHERE destination_id = (
        SELECT last.destination_id FROM unnest(served, query_digests) AS own (id, digest)
        JOIN row_balances AS last ON last.destination_id = own.id JOIN destinations USING (id)
        JOIN destination_versions AS version ON version.destination_id = own.id AND in_force_since IS NOT NULL AND version.query_digest = own.digest
        WHERE enabled AND (due_at <= clock_timestamp() OR last.query_digest <> own.digest) AND why_rows_wait(own.id) IS NULL AND NOT installation_is_held()
        ORDER BY due_at LIMIT 1 FOR UPDATE OF last SKIP LOCKED)
    RETURNING destination_id INTO claimed;
    RETURN claimed;
END $$;
COMMENT ON FUNCTION claim_balance IS 'Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.';
REVOKE ALL ON FUNCTION claim_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION record_balance(destination uuid, queries text, said text, failed boolean, batches bigint[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Whatever the record had forgotten within this reach is an unsure debt now.
    UPDATE row_records AS known SET checked_since = reached.horizon
    FROM (SELECT record_id, max(horizon) AS horizon FROM row_batches WHERE id = ANY (batches) AND built_at IS NOT NULL GROUP BY record_id) AS reached
    WHERE known.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last VALUES (destination, clock_timestamp() + interval '1 day', queries, clock_timestamp(), said, failed)
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at, sentence = said, has_failed = failed;
END $$;
COMMENT ON FUNCTION record_balance IS 'Keeps the result of a destination''s balance.';
REVOKE ALL ON FUNCTION record_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION span_of(batch row_batches) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN int8multirange(int8range((SELECT coalesce(max(id), 0) FROM row_batches WHERE record_id = batch.record_id AND id < batch.id), batch.id, '(]'));
END $$;
COMMENT ON FUNCTION span_of IS 'The ids that stand for a batch in owed_by. Those of consecutive batches touch, so a long outage makes one range.';
REVOKE ALL ON FUNCTION span_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION add_debts(batch row_batches, keys uuid[], digests bigint[], reason text, surplus boolean DEFAULT false) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, span, digest, reason, batch.id, surplus FROM unnest(keys, digests) AS one (key, digest) ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND NOT has_debts AND FOUND;
END $$;
COMMENT ON FUNCTION add_debts IS 'Records that a batch has found these rows, unless they are owed already.';
REVOKE ALL ON FUNCTION add_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    UPDATE row_debts SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id), why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_debts(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
COMMENT ON FUNCTION owe_again IS 'Records that a batch owes rows that it had taken, because they did not arrive or were released.';
REVOKE ALL ON FUNCTION owe_again FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_debts(of_record integer, keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    rule text := (SELECT send FROM row_records WHERE id = of_record);
BEGIN
    UPDATE row_debts AS debt SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position FROM row_entries AS entry
        WHERE entry.key = debt.key AND is_current AND (rule = 'once' OR entry.digest = debt.digest OR entry.batch_id > debt.seen_by))
    WHERE key = ANY (keys) AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = debt.key AND is_current));
END $$;
COMMENT ON FUNCTION follow_debts IS 'Ties each of these debts to the batch that has its row now, in the owed version or a newer one.';
REVOKE ALL ON FUNCTION follow_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION see_debts(own row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- This form finds each debt by its index, whatever the planner believes of the table's size.
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
    SELECT DISTINCT ON (one.key) one.key, own.id, '{}', one.digest, 'due', own.id, entry.batch_id, entry.position
    FROM unnest(keys, digests) AS one (key, digest)
    CROSS JOIN LATERAL (SELECT FROM row_debts WHERE key = one.key AND batch_id <> own.id LIMIT 1) AS owed
    LEFT JOIN LATERAL (SELECT batch_id, position FROM row_entries
                       WHERE key = one.key AND is_current AND (own.send = 'once' OR digest = one.digest OR batch_id = own.id) LIMIT 1) AS entry ON true
    ON CONFLICT (key) DO UPDATE
    SET seen_by = own.id, is_missing = false, digest = excluded.digest, carried_by = excluded.carried_by, position = excluded.position,
        why = CASE WHEN own.kind = 'skip' OR is_withheld(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
COMMENT ON FUNCTION see_debts IS 'Notes that a batch was offered these rows. The offered version takes over a debt.';
REVOKE ALL ON FUNCTION see_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_withheld(debt row_debts, offered bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (debt).why = 'unsure' OR ((debt).why IN ('held', 'late') AND (debt).digest = offered);
COMMENT ON FUNCTION is_withheld IS 'True if no build may take an owed row. A held or late row is free once its values have changed.';
REVOKE ALL ON FUNCTION is_withheld FROM PUBLIC;

CREATE OR REPLACE FUNCTION arrived_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (SELECT coalesce(range_agg(positions), '{}') FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived');
END $$;
COMMENT ON FUNCTION arrived_rows IS 'The positions of a batch that have arrived, or that a person has written off.';
REVOKE ALL ON FUNCTION arrived_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION paying_batches(of_record integer) RETURNS TABLE (payer bigint, arrived int4multirange) LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM row_debts WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (SELECT arrived_rows(batch) FROM row_batches AS batch WHERE id = payer AND record_id = of_record);
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION paying_batches IS 'The batches in which owed rows have arrived. Those debts are over, also before settle_record has removed them.';
REVOKE ALL ON FUNCTION paying_batches FROM PUBLIC;

CREATE OR REPLACE FUNCTION debts_in(of_record integer) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.* FROM public.row_batches AS origin JOIN public.row_debts AS debt ON debt.batch_id = origin.id
    WHERE origin.record_id = of_record AND origin.has_debts
      AND NOT coalesce(debt.position <@ ((SELECT jsonb_object_agg(payer, arrived) FROM public.paying_batches(of_record)) ->> carried_by::text)::int4multirange, false)
$$;
COMMENT ON FUNCTION debts_in IS 'The debts of a record whose rows have not arrived.';
REVOKE ALL ON FUNCTION debts_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION returning_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.counts_debts OR batch.rows_taken = 0 OR NOT (batch.is_open OR batch.held <> batch.applied) THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (standing_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
COMMENT ON FUNCTION returning_rows IS 'The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can send the kept file.';
REVOKE ALL ON FUNCTION returning_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION raise_debts(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key)
    SELECT job.tenant_id, job.destination_id, job.delivery_key
    FROM row_batches AS origin JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record AND has_debts AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
      AND NOT EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL)
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION raise_debts IS 'Opens a problem for each file whose owed rows do not leave by themselves.';
REVOKE ALL ON FUNCTION raise_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_record(of_record integer) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches;
    paying record;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE record_id = of_record AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        RETURN true;
    END LOOP;
    IF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND has_debts) THEN
        RETURN false;
    END IF;
    FOR paying IN SELECT * FROM paying_batches(of_record) LOOP
        DELETE FROM row_debts WHERE ctid = ANY (ARRAY(SELECT ctid FROM row_debts WHERE carried_by = paying.payer AND position <@ paying.arrived LIMIT 65536));
        IF FOUND THEN
            RETURN true;
        END IF;
    END LOOP;
    UPDATE row_batches AS origin SET has_debts = false
    WHERE record_id = of_record AND has_debts AND rows_dropped = 0 AND (SELECT true FROM row_debts WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM raise_debts(of_record);
    RETURN false;
END $$;
COMMENT ON FUNCTION settle_record IS 'Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must repeat the call.';
REVOKE ALL ON FUNCTION settle_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION batches_of_delivery(tenant uuid, key text) RETURNS SETOF row_batches LANGUAGE plpgsql STABLE ROWS 2 AS $$
BEGIN
    RETURN QUERY SELECT batch.* FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
                 WHERE job.tenant_id = tenant AND job.delivery_key = key AND batch.send <> 'all';
END $$;
COMMENT ON FUNCTION batches_of_delivery IS 'The batches of all attempts and jobs of a delivery key, under once or changes.';
REVOKE ALL ON FUNCTION batches_of_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_owed_by(batch row_batches) RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           coalesce(carried_by = ANY (ARRAY(SELECT id FROM public.row_batches AS other WHERE record_id = batch.record_id AND is_open AND id <> batch.id
                                              AND isempty(public.returning_rows(other)))), false),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.debts_in(batch.record_id)
    WHERE batch_id <= batch.id AND upper(owed_by) > batch.id AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
    UNION ALL
    SELECT key, 'due', false, false, false FROM public.row_entries
    WHERE batch_id = batch.id AND is_current AND position <@ (SELECT public.returning_rows(batch))
      AND (SELECT retired_at IS NULL AND NOT isempty(public.returning_rows(batch)) FROM public.row_records WHERE id = batch.record_id)
$$;
COMMENT ON FUNCTION rows_owed_by IS 'The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come twice.';
REVOKE ALL ON FUNCTION rows_owed_by FROM PUBLIC;

CREATE OR REPLACE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL AND (
        batch.kind = 'skip'
        OR EXISTS (SELECT FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived') AND NOT (standing_of_batch(batch)).is_open
        OR batch.rows_taken = 0 AND EXISTS (SELECT FROM export_jobs WHERE id = batch.job_id AND rejection ->> 'code' = 'nothing_to_send'));
END $$;
COMMENT ON FUNCTION batch_has_arrived IS 'True of a batch that was delivered or skipped, or that had nothing to send.';
REVOKE ALL ON FUNCTION batch_has_arrived FROM PUBLIC;
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE OR REPLACE FUNCTION is_made_up_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.counts_debts AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id) AND (
        batch.built_at IS NOT NULL
        -- Nobody knows which rows a build would have found after it broke off, unless a later one has asked for the same time.
        OR EXISTS (SELECT FROM row_batches AS later
                   WHERE record_id = batch.record_id AND scope_digest = batch.scope_digest AND id > batch.id AND since <= batch.since
                     AND covers_until >= least(batch.began_at, batch.period_end) AND batch_has_arrived(later))
           AND NOT EXISTS (SELECT FROM row_records AS known JOIN destination_versions USING (destination_id)
                           WHERE known.id = batch.record_id AND in_force_since IS NOT NULL AND 'period_start' = ANY (parameters)));
END $$;
COMMENT ON FUNCTION is_made_up_for IS 'True if the record knows every row that a batch should have taken.';
REVOKE ALL ON FUNCTION is_made_up_for FROM PUBLIC;

CREATE OR REPLACE FUNCTION was_released_whole(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted');
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (SELECT coalesce(NOT bool_or(is_current) AND bool_and((SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)), false)
            FROM export_jobs AS job, rows_carried_by(job) AS carried, row_batches AS batch,
                 LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0) AS entry
            WHERE job.id = of_job AND job.status = 'Completed' AND batch.id = carried.batch_id AND batch.send <> 'all'
              AND EXISTS (SELECT FROM rows_carried_by(job) AS own JOIN row_batches AS one ON one.id = own.batch_id WHERE one.was_passed));
END $$;
COMMENT ON FUNCTION was_released_whole IS 'True if a person has released all rows of a delivered file since the partner last spoke against it.';
REVOKE ALL ON FUNCTION was_released_whole FROM PUBLIC;

CREATE OR REPLACE FUNCTION state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    batch row_batches;
    has_failed boolean := of_file IN ('failed', 'rejected');
    owes boolean := false;
BEGIN
    IF NOT (has_failed OR of_file IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            OR (of_file = 'contradicted' AND was_released_whole(shown))) THEN
        RETURN of_file;
    END IF;
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person)) THEN
            RETURN 'rows_owed';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN CASE WHEN has_failed THEN of_file ELSE 'rows_to_follow' END;
    ELSIF of_file = 'contradicted' THEN
        RETURN 'rows_settled';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN of_file;
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE WHEN (SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL) FROM batches_of_delivery(tenant, of_key) AS one)
                     AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE tenant_id = tenant AND delivery_key = of_key
                                       AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id)))
                THEN 'rows_settled' ELSE of_file END;
END $$;
COMMENT ON FUNCTION state_with_rows IS 'How a delivery stands, given how its file stands and which of its rows are owed.';
REVOKE ALL ON FUNCTION state_with_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION write_off(of_record integer, keys uuid[], person text, words_of_person text) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    skip bigint;
BEGIN
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest)
    SELECT of_record, 'skip', person, words_of_person, send, clock_timestamp(), false, cardinality(keys), cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches WHERE id IN (SELECT batch_id FROM row_debts WHERE key = ANY (keys)) ORDER BY least(since, horizon) LIMIT 1
    RETURNING id INTO skip;
    -- A waiting file that has one of these rows must not leave any more.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, skip, row_number() OVER () - 1 FROM ended;
END $$;
COMMENT ON FUNCTION write_off IS 'Ends these debts with a skip, so that their rows go into no file.';
REVOKE ALL ON FUNCTION write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION hold_rows_of(named uuid, holds boolean) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE row_batches SET holds_returned = holds WHERE id = ANY (ARRAY(SELECT id FROM batches_of_delivery(own.tenant_id, owed_key(own))));
END $$;
COMMENT ON FUNCTION hold_rows_of IS 'Says whether the rows of a delivery are held when they return. No build can then take them between its end and a person''s decision.';
REVOKE ALL ON FUNCTION hold_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION hold_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION decide_rows_of(named uuid, decision text, only_stuck boolean, person text, words_of_person text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    batch row_batches;
    keys uuid[];
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(own.tenant_id, owed_key(own)) ORDER BY record_id, id LOOP
        PERFORM FROM row_records WHERE id = batch.record_id FOR NO KEY UPDATE;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = batch.record_id AND is_open;
        IF settle_record(batch.record_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(SELECT key FROM debts_in(batch.record_id)
                      WHERE owed_by @> batch.id AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
                        AND CASE decision WHEN 'owed' THEN why = 'held' WHEN 'held' THEN why <> 'held'
                                                                  ELSE needs_person OR NOT only_stuck END LIMIT 16384);
        IF keys = '{}' THEN
            UPDATE row_batches SET rows_dropped = 0 WHERE id = batch.id AND decision = 'written_off';
            CONTINUE;
        ELSIF decision = 'written_off' THEN
            PERFORM write_off(batch.record_id, keys, person, words_of_person);
        ELSE
            UPDATE row_debts SET why = CASE decision WHEN 'held' THEN 'held' ELSE 'due' END WHERE key = ANY (keys);
        END IF;
        RETURN cardinality(keys);
    END LOOP;
    RETURN 0;
END $$;
COMMENT ON FUNCTION decide_rows_of IS 'Makes the rows that a delivery owes owed, held or written_off. With only_stuck, it writes off only those that need a person.';
REVOKE ALL ON FUNCTION decide_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_batches AS origin SET since = least(origin.since, found.horizon)
    FROM (SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon
          FROM (SELECT DISTINCT batch_id, seen_by FROM row_debts WHERE key = ANY (keys) AND why IN ('late', 'unsure')) AS debt GROUP BY batch_id) AS found
    WHERE origin.id = found.batch_id;
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
COMMENT ON FUNCTION make_due IS 'Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.';
REVOKE ALL ON FUNCTION make_due FROM PUBLIC;

CREATE OR REPLACE FUNCTION decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    keys uuid[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    keys := ARRAY(SELECT key FROM debts_in(of_record) AS debt
                  WHERE needs_person AND (why = 'late' OR (NOT sends AND (is_missing OR why = 'unsure')
                                                           AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id))) LIMIT 16384);
    IF sends THEN
        PERFORM make_due(keys);
    ELSE
        PERFORM write_off(of_record, keys, person, words_of_person);
    END IF;
    RETURN cardinality(keys);
END $$;
COMMENT ON FUNCTION decide_balanced_rows IS 'Sends or writes off the rows that balances have found and that no run would take.';
REVOKE ALL ON FUNCTION decide_balanced_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION decide_balanced_rows TO waybill_api;

CREATE OR REPLACE FUNCTION withheld_debts(keys uuid[]) RETURNS uuid[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(SELECT key FROM row_debts WHERE key = ANY (keys) AND needs_person AND why IN ('late', 'unsure', 'held'))
$$;
COMMENT ON FUNCTION withheld_debts IS 'Those of these rows that are owed, and that a release would let into the next file.';
REVOKE ALL ON FUNCTION withheld_debts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION withheld_debts TO waybill_api;

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    fate text := fate_of_rows(own);
BEGIN
    -- The job of a set speaks for all its files.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', fate,
        'owed', owed_rows_of(own),
        'is_before_loss', was_lost_since(own.created_at),
        'has_purged_rows', EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL),
        'sums', sums_of(senders),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', known.query, 'send', batch.send, 'taken', rows_taken, 'deferred', rows_deferred,
                'withheld', rows_read - rows_taken - rows_deferred - rows_left, 'left_owed', rows_left,
                'withholds_taken', known.retired_at IS NULL AND (
                    SELECT true FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions AND is_current LIMIT 1) IS NOT NULL,
                'gone', CASE fate WHEN 'pending' THEN rows_gone ELSE 0 END, 'delivered_until', since, 'is_complete', built_at IS NOT NULL,
                'followed_by', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key) FROM export_jobs
                                WHERE id = (SELECT successor_of_batch(batch) WHERE fate = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch)))))
            FROM rows_carried_by(own) AS carried JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS known ON known.id = batch.record_id ORDER BY known.query),
        'depends_on_period', EXISTS (SELECT FROM destination_versions
                                     WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL AND 'period_start' = ANY (parameters)))
        || (SELECT jsonb_build_object('arrived_twice', coalesce(sum(count), 0),
                                      'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]'))
            FROM (SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                         jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row) FILTER (WHERE rank <= 100) AS rows,
                         row_number() OVER (ORDER BY file, other_job, query) AS place
                  FROM (SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                        FROM generate_subscripts(senders, 1) AS at, rows_that_arrived_twice(senders[at]) AS twice) AS ranked
                  GROUP BY query, file, other_job, other_delivery_key, other_file) AS shared);
END $$;
COMMENT ON FUNCTION describe_rows_of IS 'What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.';
REVOKE ALL ON FUNCTION describe_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := (SELECT statement_timestamp() - make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
                           FROM row_records AS known JOIN destinations ON destinations.id = destination_id WHERE known.id = batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false) AND NOT installation_is_held()
       AND NOT (standing_of_batch(batch)).is_open
       -- The query reaches back for owed rows, and would meet the forgotten ones.
       AND NOT EXISTS (SELECT FROM row_batches AS origin
                       WHERE record_id = batch.record_id AND has_debts AND since < before + (statement_timestamp() - before) / 2
                         AND EXISTS (SELECT FROM debts_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0))
       AND isempty(returning_rows(batch))
       -- A file may have left long after it was built.
       AND NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= before)
       -- Only the entries can show that a kept file has become too old to be sent again.
       AND NOT EXISTS (SELECT FROM row_files JOIN uploads ON uploads.id = upload_id WHERE batch_id = batch.id AND removed_at IS NULL);
END $$;
COMMENT ON FUNCTION may_purge_rows IS 'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION purge_rows(named bigint, chunk integer, is_dry_run boolean) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    removed bigint;
BEGIN
    IF is_dry_run THEN
        RETURN (SELECT count(*) FROM row_entries WHERE batch_id = named AND position >> 14 = chunk);
    END IF;
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
        RETURN NULL;
    END IF;
    PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    DELETE FROM row_entries WHERE batch_id = named AND position >> 14 = chunk;
    GET DIAGNOSTICS removed = ROW_COUNT;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    UPDATE row_records AS known SET purged_until = greatest(purged_until, batch.began_at)
    FROM row_batches AS batch WHERE batch.id = named AND known.id = batch.record_id;
    RETURN removed;
END $$;
COMMENT ON FUNCTION purge_rows IS 'Removes or counts one chunk that rows_to_purge has named. Null if its batch must stay after all.';
REVOKE ALL ON FUNCTION purge_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION clear_of_purge(known row_records) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (known).purged_until + (statement_timestamp() - (known).purged_until) / 2;
COMMENT ON FUNCTION clear_of_purge IS 'How far back Waybill moves :delivered_until after a purge: half of the way to the forgotten rows, because the query subtracts a margin.';
REVOKE ALL ON FUNCTION clear_of_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION reaches_behind_purge(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL AND known.send <> 'all' AND scope <> ALL (known.scopes_past_purge) AND delivered_until(known.id, scope) = 'epoch';
END $$;
COMMENT ON FUNCTION reaches_behind_purge IS 'True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.';
REVOKE ALL ON FUNCTION reaches_behind_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION receiver_in_force(destination uuid) RETURNS text LANGUAGE sql STABLE
    RETURN (SELECT receiver FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL);
COMMENT ON FUNCTION receiver_in_force IS 'The account and folder to which a destination delivers now.';
REVOKE ALL ON FUNCTION receiver_in_force FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_sent_rows(of_record integer) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM row_batches AS batch WHERE record_id = of_record AND rows_taken > 0 AND NOT isempty(held) AND (
        kind = 'skip' OR EXISTS (SELECT FROM carriers_of(batch) WHERE (job).status IN ('Running', 'Delivering') OR fate_of_rows(job) IN ('arrived', 'in_doubt'))));
END $$;
COMMENT ON FUNCTION has_sent_rows IS 'False while a record has no row that has left or is leaving, so that no change can make it wrong.';
REVOKE ALL ON FUNCTION has_sent_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION record_returned_to(known row_records) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE wait_of_record(known) WHEN 'other_receiver' THEN former_record(known, NULL) WHEN 'other_source' THEN former_record(known, known.question_about) END;
END $$;
COMMENT ON FUNCTION record_returned_to IS 'The former record that goes on after either answer, because the change is a return to its receiver or source.';
REVOKE ALL ON FUNCTION record_returned_to FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_receiver(own destination_versions, former destination_versions) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS known SET receiver = own.receiver
    WHERE destination_id = own.destination_id AND retired_at IS NULL
      AND (receiver IS NULL OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_record(known, NULL) IS NULL));
    -- A record from an earlier release learns its source from the next build, unless the query's address is edited before that.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- The edit may have undone what a build had noticed. Otherwise the next build asks again.
    UPDATE row_records SET question = NULL WHERE destination_id = own.destination_id AND question <> 'takeover' AND own.digest <> former.digest;
    IF own.receiver <> former.receiver THEN
        UPDATE kept_files SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false
        WHERE approved_by IS NOT NULL
          AND job_id IN (SELECT id FROM export_jobs WHERE destination_id = own.destination_id AND status IN ('Queued', 'Running', 'Failed'));
    END IF;
    IF former.digest IS NULL OR own.receiver <> former.receiver THEN
        SELECT other.id INTO earlier
        FROM destinations AS new JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS its ON its.destination_id = other.id AND its.in_force_since IS NOT NULL
        WHERE new.id = own.destination_id AND new.rules ? 'rows' AND (other.name = new.name OR its.receiver = own.receiver)
          -- Two destinations may well send different rows to one folder.
          AND (NOT other.enabled OR its.query_digest = own.query_digest
               OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)))
          AND EXISTS (SELECT FROM row_records WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id))
        ORDER BY other.name = new.name DESC, its.query_digest = own.query_digest DESC, other.enabled, other.updated_at DESC LIMIT 1;
        UPDATE row_records SET question = 'takeover', question_about = earlier
        WHERE destination_id = own.destination_id AND retired_at IS NULL AND earlier IS NOT NULL AND NOT has_sent_rows(id);
    END IF;
END $$;
COMMENT ON FUNCTION follow_receiver IS 'Gives new records the receiver in force, withdraws approvals for another one, and notices a destination that takes the place of another.';
REVOKE ALL ON FUNCTION follow_receiver FROM PUBLIC;

CREATE OR REPLACE FUNCTION open_rows(named bigint, source text, spelling text, complete_until timestamptz, is_behind boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    known row_records;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    IF known.key_type IS DISTINCT FROM spelling OR NOT source = ANY (known.sources) THEN
        IF known.sources = '{}' OR known.send = 'all' OR (source = ANY (known.sources) AND known.key_type IS NULL)
           OR (NOT has_sent_rows(known.id) AND (source = ANY (known.sources) OR former_record(known, source) IS NULL)) THEN
            UPDATE row_records SET sources = ARRAY[source], key_type = spelling WHERE id = known.id;
        ELSE
            UPDATE row_records SET question = CASE WHEN source = ANY (sources) THEN 'other_key_type' ELSE 'other_source' END,
                                   question_about = CASE WHEN source = ANY (sources) THEN spelling ELSE source END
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

CREATE OR REPLACE FUNCTION begin_record_anew(known row_records, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former integer := record_returned_to(known);
    -- The same answer may have been given, and rows sent after it, in the time that a restore has lost.
    may_have_sent boolean := known.restored_after IS NOT NULL
        AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND id > known.restored_after AND is_whole);
BEGIN
    UPDATE row_records SET retired_at = clock_timestamp(), former_query = query, query = format('%s (former record %s)', query, id), question = NULL
    WHERE id = known.id;
    UPDATE row_records SET retired_at = NULL, query = former_query, former_query = NULL, send = known.send WHERE id = former;
    INSERT INTO row_records (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline, receiver, sources)
    SELECT known.destination_id, known.query, known.row_key, known.send,
           why = 'other_key_type' OR may_have_sent, known.known_system, known.known_timeline, receiver_in_force(known.destination_id),
           CASE why WHEN 'other_source' THEN ARRAY[known.question_about] ELSE '{}' END
    WHERE NOT FOUND;
END $$;
COMMENT ON FUNCTION begin_record_anew IS 'Sets a record aside because it is about another receiver, other rows or other keys. Its rows can still be found.';
REVOKE ALL ON FUNCTION begin_record_anew FROM PUBLIC;

CREATE OR REPLACE FUNCTION take_over_record(known row_records) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier row_records := (SELECT one FROM row_records AS one
                            WHERE destination_id = known.question_about::uuid AND query = known.query AND row_key = known.row_key AND retired_at IS NULL);
BEGIN
    UPDATE row_records SET question = NULL, lacks_earlier_files = true WHERE id = known.id;
    IF earlier.id IS NOT NULL THEN
        -- The two change places, so the earlier destination waits for a person if it is ever used again.
        UPDATE row_records SET query = '' WHERE id = known.id;
        UPDATE row_records SET destination_id = known.destination_id, send = known.send, receiver = known.receiver WHERE id = earlier.id;
        UPDATE row_records SET destination_id = earlier.destination_id, send = earlier.send, receiver = earlier.receiver, query = earlier.query
        WHERE id = known.id;
    END IF;
END $$;
COMMENT ON FUNCTION take_over_record IS 'Gives a new destination the record of the one whose place it takes. If their keys differ, a person must skip the rows that have left.';
REVOKE ALL ON FUNCTION take_over_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION answer_question(destination uuid, asked text, is_yes boolean, person text, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_is_held() OR why_rows_wait(destination) IS DISTINCT FROM asked THEN
        RETURN false;
    END IF;
    FOR known IN SELECT * FROM row_records AS one WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(one) = asked LOOP
        UPDATE row_records SET question = NULL WHERE id = known.id AND question = asked;
        IF asked = 'takeover' THEN
            PERFORM take_over_record(known) WHERE is_yes;
        ELSIF asked = 'purged' AND is_yes THEN
            INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until)
            SELECT known.id, 'skip', person, why, known.send, clock_timestamp(), false, decode(known.question_about, 'hex'),
                   greatest(max(delivered_until(known.id, scope_digest)), known.purged_until)
            FROM (SELECT DISTINCT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL) AS earlier;
        ELSIF asked = 'purged' THEN
            UPDATE row_records SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex') WHERE id = known.id;
        ELSIF is_yes AND record_returned_to(known) IS NULL THEN
            UPDATE row_records SET receiver = receiver_in_force(destination),
                                   sources = CASE asked WHEN 'other_source' THEN sources || question_about ELSE sources END,
                                   key_type = CASE asked WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = known.id;
        ELSE
            PERFORM begin_record_anew(known, asked);
        END IF;
    END LOOP;
    PERFORM wake_job(id) FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at LIMIT 1000) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION answer_question IS 'Records a person''s answer. Yes always means that what has left before still counts. False if that question is not the open one.';
REVOKE ALL ON FUNCTION answer_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_question TO waybill_api;

CREATE OR REPLACE FUNCTION what_has_changed(destination uuid) RETURNS text LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE wait_of_record(known)
        WHEN 'other_receiver' THEN format('The address was %s, and is now %s.', receiver, receiver_in_force(destination))
        WHEN 'other_source' THEN format('The query %s read %s, and now reads %s.', query, sources[cardinality(sources)], question_about)
        WHEN 'other_key_type' THEN format('The key of the query %s was %s, and is now %s.', query, key_type, question_about)
        WHEN 'takeover' THEN (SELECT format('The other destination is %s.', name) FROM destinations WHERE id::text = question_about) END
        || CASE WHEN record_returned_to(known) IS NOT NULL THEN ' That was in use before, so its own record goes on after either answer.'
                WHEN wait_of_record(known) IN ('other_receiver', 'other_source')
                     AND (EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND rows_taken > 0)
                          OR EXISTS (SELECT FROM debts_in(known.id) WHERE needs_person AND why = 'held'))
                THEN ' People have skipped, written off or held rows here. After no, those leave too, unless you first disable the destination, and skip them again after your answer.'
                ELSE '' END
    FROM row_records AS known WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(known) = why_rows_wait(destination) LIMIT 1
$$;
COMMENT ON FUNCTION what_has_changed IS 'The facts behind the open question of a destination, in a sentence.';
REVOKE ALL ON FUNCTION what_has_changed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION what_has_changed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION wait_of_record(known row_records) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, known.known_system, known.known_timeline, true) THEN 'restored'
                WHEN known.receiver <> receiver_in_force(known.destination_id) THEN 'other_receiver'
                WHEN known.question IS NOT NULL THEN known.question
                WHEN known.lacks_earlier_files THEN 'earlier_files' END;
END $$;
COMMENT ON FUNCTION wait_of_record IS 'Why a record may no longer say which rows the partner has.';
REVOKE ALL ON FUNCTION wait_of_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION confirm_rows(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_is_held() THEN
        RETURN false;
    END IF;
    UPDATE row_records AS known
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        checked_since = CASE WHEN wait_of_record(known) IN ('restored', 'earlier_files') THEN 'infinity' ELSE checked_since END,
        restored_after = CASE WHEN wait_of_record(known) = 'restored' THEN (SELECT max(id) FROM row_batches) ELSE restored_after END
    FROM database_history() AS here WHERE destination_id = destination AND retired_at IS NULL;
    PERFORM wake_job(id) FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at LIMIT 1000) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION confirm_rows IS 'Records a person''s word that the records of a destination lack no row that has left. False during a hold.';
REVOKE ALL ON FUNCTION confirm_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION confirm_rows TO waybill_api;

CREATE OR REPLACE FUNCTION unrecorded_deliveries(destination uuid) RETURNS text[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT delivery_key FROM export_jobs AS job
        WHERE destination_id = destination AND status = 'Completed' AND delivery_forgotten AND EXISTS (
            SELECT FROM row_records AS known
            WHERE destination_id = destination AND retired_at IS NULL AND send = 'once' AND wait_of_record(known) = 'restored'
              AND job.created_at > coalesce((SELECT began_at FROM row_batches WHERE id = restored_after), '-infinity')
              AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches ON id = batch_id WHERE record_id = known.id AND built_at IS NOT NULL)
              AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND built_at > (SELECT max(recorded_at) FROM accepted_losses)))
        ORDER BY created_at LIMIT 10)
$$;
COMMENT ON FUNCTION unrecorded_deliveries IS 'Some deliveries that are known to have arrived in the time that a restore has lost, if nobody has skipped rows since.';
REVOKE ALL ON FUNCTION unrecorded_deliveries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;

CREATE OR REPLACE FUNCTION release_rows(of_record integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    release bigint;
    holders bigint[];
    released integer;
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, counts_debts)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true FROM row_records WHERE id = of_record RETURNING id INTO release;
    -- A debt whose row has arrived is over. The release begins a new one.
    DELETE FROM row_debts AS debt USING paying_batches(of_record) WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    PERFORM make_due(keys);
    PERFORM CASE WHEN withholds_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests) ELSE reach_back_to(batch) END
    FROM (SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
          FROM unnest(keys) AS one, LATERAL (SELECT * FROM holders_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder GROUP BY batch_id) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry SET released_by = release, is_current = false
        WHERE ctid = ANY (ARRAY(SELECT found.ctid FROM unnest(keys) AS one, LATERAL (
                  SELECT ctid FROM row_entries WHERE key = one AND is_current
                  UNION ALL SELECT ctid FROM row_entries WHERE key = one AND NOT is_current OFFSET 0) AS found))
          AND released_by IS NULL AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id)
    SELECT array_agg(DISTINCT batch_id), count(DISTINCT key) INTO holders, released FROM freed;
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
COMMENT ON FUNCTION release_rows IS 'Lets rows leave again, by a person''s decision, and returns how many had been withheld.';
REVOKE ALL ON FUNCTION release_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_rows TO waybill_api;

CREATE OR REPLACE FUNCTION withdraw_releases(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.row_entries AS entry SET released_by = NULL, is_current = true
    FROM public.row_verdicts(job.id) AS verdict, public.rows_carried_by(job) AS carried
    WHERE verdict.is_disputed AND entry.key = verdict.row_digest AND NOT entry.is_current
      AND entry.batch_id = carried.batch_id AND entry.position <@ carried.positions
      -- A person who releases a row after its acceptance knows of it.
      AND (SELECT built_at FROM public.row_batches WHERE id = entry.released_by)
          < (SELECT max(answer.read_at) FROM public.findings_about(entry.key) AS said JOIN public.answer_parts AS part ON part.id = said.part_id
             JOIN public.answers AS answer ON answer.id = part.answer_id WHERE said.result = 'accepted' AND part.job_id = job.id)
      AND NOT EXISTS (SELECT FROM public.entries_of_row(entry.key) AS other WHERE other.is_current OR other.batch_id > entry.batch_id);
    PERFORM follow_debts(batch.record_id, ARRAY(SELECT row_digest FROM public.row_verdicts(job.id) WHERE is_disputed))
    FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id WHERE FOUND;
END $$;
COMMENT ON FUNCTION withdraw_releases IS 'Withholds the refused rows again that the partner has accepted since their release, unless a build has taken them.';
REVOKE ALL ON FUNCTION withdraw_releases FROM PUBLIC;

CREATE OR REPLACE FUNCTION owed_rows_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(own.tenant_id, owed_key(own))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'has_counted', EXISTS (SELECT FROM unnest(batches) AS batch JOIN row_records AS known ON known.id = batch.record_id
                               WHERE counts_debts AND rows_taken > 0 AND retired_at IS NULL),
        'is_known', (SELECT coalesce(bool_or(built_at IS NOT NULL), false) FROM unnest(batches)))
        || (SELECT jsonb_build_object('counts', coalesce(jsonb_object_agg(why, count), '{}'), 'surplus', coalesce(sum(surplus), 0)) FROM (
            SELECT why, count(*), count(*) FILTER (WHERE is_surplus) AS surplus FROM (
                SELECT coalesce(min(why) FILTER (WHERE needs_person), CASE WHEN bool_and(is_carried) THEN 'on_its_way' ELSE 'due' END) AS why,
                       bool_and(is_surplus) AS is_surplus
                FROM unnest(batches) AS batch, rows_owed_by(batch) GROUP BY key) AS owed GROUP BY why) AS counted);
END $$;
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]') FROM (
            SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
                   (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted, (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
            FROM (SELECT DISTINCT ON (own.batch_id, own.position) known.query, own.currency, own.amount, CASE
                      WHEN answers.job_id IS NULL THEN NULL
                      WHEN answers.result = 'refused' OR answers.is_disputed THEN 'refused'
                      -- This is verdict_of_row, without reading the job's answers again for each row.
                      ELSE coalesce((SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0) FROM (
                                         SELECT result FROM findings_about(own.key) WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                         ORDER BY severity(result) DESC LIMIT 1) AS named),
                                    CASE WHEN answers.accepts_the_rest THEN 'accepted' END) END AS verdict
                  FROM unnest(senders) AS sender CROSS JOIN rows_carried_by(sender) AS carried
                  CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS tied
                  JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS known ON known.id = batch.record_id
                  CROSS JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = batch.id AND position >= lower(carried.positions)
                                        AND position < coalesce(upper(carried.positions), batch.rows_read) OFFSET 0) AS own
                  LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
                  WHERE batch.built_at IS NOT NULL ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST) AS judged
            GROUP BY query, currency) AS total);
END $$;
COMMENT ON FUNCTION sums_of IS 'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION owed_at(destination uuid) RETURNS TABLE (query text, batch bigint, why text, words text[], cause text) LANGUAGE sql STABLE AS $$
    SELECT known.query, owed.* FROM public.row_records AS known, LATERAL (
        SELECT batch_id, CASE WHEN carried_by IN (SELECT id FROM public.row_batches AS one WHERE record_id = known.id AND is_open AND isempty(public.returning_rows(one)))
                              THEN 'on_its_way' WHEN is_missing THEN 'missing' ELSE why END,
               words, CASE why WHEN 'bad' THEN cause END
        FROM public.debts_in(known.id)
        UNION ALL
        SELECT one.id, 'due', NULL, NULL FROM public.row_batches AS one, public.returning_rows(one) AS positions, LATERAL (
            SELECT FROM public.row_entries AS entry WHERE NOT isempty(positions) AND batch_id = one.id AND is_current AND position <@ positions
              AND (SELECT true FROM public.row_debts WHERE key = entry.key) IS NULL OFFSET 0) AS returned
        WHERE record_id = known.id AND (is_open OR held <> applied)) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
COMMENT ON FUNCTION owed_at IS 'The rows that a destination owes, each with the batch that found it.';
REVOKE ALL ON FUNCTION owed_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION list_owed_rows(destination uuid, most integer) RETURNS jsonb LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce(jsonb_agg(jsonb_build_object('query', query, 'why', why, 'key', words, 'cause', cause, 'rows', count, 'delivery_key', (
               SELECT delivery_key FROM row_batches JOIN export_jobs ON export_jobs.id = job_id WHERE row_batches.id = batch))), '[]')
    FROM (SELECT query, batch, why, words, cause, count(*) FROM owed_at(destination) GROUP BY query, batch, why, words, cause
          ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT most) AS listed
$$;
COMMENT ON FUNCTION list_owed_rows IS 'The first owed rows of a destination, beginning with those that need a person. Rows whose keys are not stored are counted by file.';
REVOKE ALL ON FUNCTION list_owed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION list_owed_rows TO waybill_api;

CREATE OR REPLACE FUNCTION describe_record_of(destination uuid) RETURNS jsonb LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_build_object(
        'owed', (SELECT coalesce(jsonb_object_agg(why, count), '{}') FROM (SELECT why, count(*) FROM owed_at(destination) GROUP BY why) AS counted),
        'delivered_until', (SELECT coalesce(jsonb_object_agg(query, delivered_until(known.id, scope_digest)), '{}')
                            FROM row_records AS known, LATERAL (SELECT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL
                                                                ORDER BY id DESC LIMIT 1) AS last
                            WHERE destination_id = destination AND retired_at IS NULL),
        'change', what_has_changed(destination),
        'balanced_at', (SELECT ended_at FROM row_balances WHERE destination_id = destination),
        'balance', (SELECT sentence FROM row_balances WHERE destination_id = destination))
$$;
COMMENT ON FUNCTION describe_record_of IS 'What a destination owes, how far it has delivered, and what its last balance found.';
REVOKE ALL ON FUNCTION describe_record_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_record_of TO waybill_api, waybill_reader, waybill_worker;

CREATE OR REPLACE FUNCTION look_up_rows(keys uuid[]) RETURNS jsonb LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_agg(jsonb_build_object(
               'standing', CASE WHEN debt.why = 'unsure' THEN 'in_doubt' WHEN debt.why IS NOT NULL THEN 'owed' ELSE coalesce(standing, 'not_on_record') END,
               'job', job, 'delivery_key', (SELECT owed_key(one) FROM export_jobs AS one WHERE id = job),
               'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)) ORDER BY place)
    FROM standing_of_rows(keys) LEFT JOIN LATERAL (SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1) AS debt ON true
$$;
COMMENT ON FUNCTION look_up_rows IS 'How each of these rows stands, in their order.';
REVOKE ALL ON FUNCTION look_up_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION look_up_rows TO waybill_api;

CREATE OR REPLACE FUNCTION knows_any_row(keys uuid[]) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT EXISTS (SELECT FROM row_entries WHERE key = ANY (keys) AND is_current) OR EXISTS (SELECT FROM row_debts WHERE key = ANY (keys))
$$;
COMMENT ON FUNCTION knows_any_row IS 'True if one of these rows is on record or owed.';
REVOKE ALL ON FUNCTION knows_any_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION knows_any_row TO waybill_api, waybill_worker;

REVOKE EXECUTE ON FUNCTION delivered_until(integer,bytea) FROM PUBLIC;
CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
    owed_since timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, standing_of_batch(batch) AS now
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (now.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ now.held);
    SELECT (batch).covers_until INTO latest
    FROM (SELECT batch FROM row_batches AS batch
          WHERE record_id = of_record AND scope_digest = scope AND covers_until < first_unsettled AND (built_at < first_unsettled OR since IS NULL)
          ORDER BY covers_until DESC OFFSET 0) AS earlier
    WHERE batch_has_arrived(batch) LIMIT 1;
    SELECT min(since) INTO owed_since FROM row_batches AS origin
    WHERE record_id = of_record AND has_debts AND scope_digest = scope
      AND EXISTS (SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0);
    RETURN least(coalesce(latest, 'epoch'),
                 (SELECT greatest(owed_since, clear_of_purge(known)) FROM row_records AS known WHERE id = of_record AND owed_since IS NOT NULL));
END $$;
COMMENT ON FUNCTION delivered_until IS 'The time up to which no row of this scope is owed; 1970 if there is none.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION reach_back_to(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
COMMENT ON FUNCTION reach_back_to IS 'Sets :delivered_until back to before a batch that did not arrive, and whose rows do not become debts.';
REVOKE ALL ON FUNCTION reach_back_to FROM PUBLIC;

CREATE OR REPLACE FUNCTION choose_current(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_entries AS entry SET is_current = false
    WHERE key = ANY (keys) AND is_current AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM holders_of_row(entry.key));
    UPDATE row_entries SET is_current = true WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM row_entries WHERE key = one AND NOT is_current AND batch_id + 0 = (SELECT max(batch_id) FROM holders_of_row(one)))
        FROM unnest(keys) AS one));
END $$;
COMMENT ON FUNCTION choose_current IS 'Makes the latest entry of each row that is neither returned nor released its current one.';
REVOKE ALL ON FUNCTION choose_current FROM PUBLIC;

CREATE OR REPLACE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stale int4multirange := ((batch.held - batch.applied) + (batch.applied - batch.held)) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part);
    PERFORM owe_again(batch, array_agg(key), array_agg(digest)) FROM row_entries
    WHERE batch.counts_debts AND batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held) AND released_by IS NULL;
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL) THEN
        DELETE FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
        DELETE FROM row_amounts WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;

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
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS 'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send from the kept file.';
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;

REVOKE EXECUTE ON FUNCTION row_conditions(export_jobs,jsonb) FROM PUBLIC;
CREATE OR REPLACE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id);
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

CREATE OR REPLACE FUNCTION begin_rows(destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval)
RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running');
    known row_records;
    batch row_batches;
    earlier row_batches[];
    scope bytea;
    begun jsonb := '{}';
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    IF own_rules IS DISTINCT FROM (SELECT rules #> '{rows,queries}' FROM destinations WHERE id = destination) THEN
        RETURN '"OtherRules"';
    ELSIF named IS NOT NULL AND own.id IS NULL THEN
        RETURN '"NotOwner"';
    ELSIF installation_is_held() OR (named IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
        RETURN '"Waits"';
    ELSIF EXISTS (SELECT FROM export_jobs AS job, row_records AS kept
                  WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND job.status = 'OutcomeUnknown'
                    AND kept.destination_id = destination AND kept.retired_at IS NULL AND kept.send <> 'all'
                    AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id)) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = known.id AND is_open;
        IF settle_record(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL AND (asked #> ARRAY[known.query, 'covers'])::boolean AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND reaches_behind_purge(known, scope) THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = known.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches SET rows_seen = 0 WHERE record_id = known.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        earlier := ARRAY(SELECT one FROM export_jobs AS job JOIN row_batches AS one ON one.job_id = job.id
                         WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND known.send <> 'all'
                           AND one.record_id = known.id AND NOT isempty(one.held));
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since, covers_until,
                                 counts_debts, period_end, max_rows)
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(min(one.since), delivered_until(known.id, scope), (asked #>> ARRAY[known.query, 'since'])::timestamptz),
               CASE WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                    THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz) END,
               named IS NOT NULL AND known.send <> 'all', (asked #>> ARRAY[known.query, 'period_end'])::timestamptz,
               CASE WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[known.query, 'max_rows'])::integer END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(known.query, jsonb_build_object(
            'record', known.id, 'batch', batch.id, 'secret', encode(known.secret, 'hex'), 'delivered_until', batch.since,
            'bad_rows', (SELECT count(*) FROM debts_in(known.id) AS debt WHERE needs_person AND debt.why = 'bad'),
            'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))));
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS 'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a person''s skip. After Again, the caller repeats the call.';
REVOKE ALL ON FUNCTION begin_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

REVOKE EXECUTE ON FUNCTION judge_rows(integer,uuid[],bigint[]) FROM PUBLIC;
CREATE OR REPLACE FUNCTION judge_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (SELECT jsonb_object_agg(id, to_jsonb(now)) FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
                        WHERE record_id = of_record AND batch.is_open);
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN (SELECT is_withheld(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
                    WHEN latest.batch_id IS NULL THEN 'new'
                    WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
                    WHEN rule <> 'once' AND latest.digest IS DISTINCT FROM one.digest THEN 'changed'
                    ELSE 'sent' END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.holders_of_row(one.key) AS entry
                           WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
                           ORDER BY batch_id DESC LIMIT 1) AS latest ON true
        ORDER BY place);
END $$;
COMMENT ON FUNCTION judge_rows IS 'How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).';
REVOKE ALL ON FUNCTION judge_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION verdicts_on_offer(own row_batches, keys uuid[], digests bigint[]) RETURNS TABLE (place integer, key uuid, holder bigint, verdict text)
LANGUAGE sql STABLE AS $$
    SELECT place, one.key, entry.batch_id, CASE
        WHEN own.repeats IS NOT NULL THEN
            CASE WHEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest) THEN 'take' END
        WHEN entry.batch_id = own.id THEN NULL
        WHEN own.kind = 'skip' THEN
            CASE WHEN entry.batch_id IS NULL OR (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                      OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id) THEN 'take' END
        WHEN own.send = 'all' THEN 'take'
        WHEN entry.batch_id IS NOT NULL AND (own.send = 'once' OR entry.digest = one.digest) THEN NULL
        WHEN (SELECT public.is_withheld(debt, one.digest) FROM public.row_debts AS debt WHERE debt.key = one.key) THEN 'hold'
        -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly newer.
        WHEN entry.batch_id IS NULL OR (SELECT NOT is_open AND built_at < own.began_at FROM public.row_batches WHERE id = entry.batch_id) THEN 'take'
        ELSE 'defer' END
    FROM public.rows_to_offer(keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END) AS one
    LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1) AS entry ON true
    OFFSET 0
$$;
COMMENT ON FUNCTION verdicts_on_offer IS 'Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.';
REVOKE ALL ON FUNCTION verdicts_on_offer FROM PUBLIC;

CREATE OR REPLACE FUNCTION files_within(own row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(SELECT id FROM row_batches AS other
                 WHERE record_id = own.record_id AND is_open AND kind = 'file' AND built_at < own.began_at AND rows_taken > 0 AND sees_all_of(own, other));
END $$;
COMMENT ON FUNCTION files_within IS 'The unsettled batches whose rows the query of this one should return too.';
REVOKE ALL ON FUNCTION files_within FROM PUBLIC;

CREATE OR REPLACE FUNCTION sees_all_of(own row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (own).scope_digest = (other).scope_digest AND coalesce((own).period_end >= (other).period_end, true)
           AND coalesce((own).source_time >= (other).source_time, true);
COMMENT ON FUNCTION sees_all_of IS 'False if a batch may lack rows of another just because of its scope, its period or the lag of its source.';
REVOKE ALL ON FUNCTION sees_all_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    waiting bigint[] := files_within(own);
    restored bigint := (SELECT restored_after FROM row_records WHERE id = own.record_id AND send = 'changes');
BEGIN
    IF waiting <> '{}' THEN
        UPDATE row_batches SET rows_seen = rows_seen + seen.count
        FROM (SELECT batch_id, count(*) FROM row_entries WHERE key = ANY (keys) AND is_current GROUP BY batch_id) AS seen
        WHERE id = seen.batch_id AND id = ANY (waiting);
    END IF;
    -- The first builds after a restore get the rows that may have changed in the lost time. Nobody knows which version the partner has.
    IF restored IS NOT NULL AND NOT EXISTS (
           SELECT FROM row_batches WHERE record_id = own.record_id AND id > restored AND is_whole AND scope_digest = own.scope_digest
             AND NOT was_lost_since(least(period_end, source_time, began_at))) THEN
        UPDATE row_entries SET digest = NULL WHERE key = ANY (keys) AND is_current AND batch_id + 0 <= restored AND digest IS NOT NULL;
    END IF;
END $$;
COMMENT ON FUNCTION compare_with_earlier_files IS 'Counts the rows of waiting files that the source still has, and forgets versions that a restore has put in doubt.';
REVOKE ALL ON FUNCTION compare_with_earlier_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[]) RETURNS integer[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    offered integer[];
    passed uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
    owed integer[];
    is_in_debt boolean;
    takes_all_new boolean;
BEGIN
    -- finish_rows commits durably, and notices if a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    is_in_debt := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    takes_all_new := own.repeats IS NULL AND own.max_rows IS NULL
                     AND NOT (is_in_debt AND EXISTS (SELECT FROM debts_in(own.record_id) WHERE needs_person AND why IN ('held', 'late', 'unsure')));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- Many rows that all seem new are first tried as a whole, which takes a third less time.
    IF takes_all_new AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
            taken := ARRAY(SELECT generate_series(first, first + cardinality(keys) - 1));
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    IF taken IS NULL AND own.kind = 'file' AND own.send = 'once' AND takes_all_new THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM rows_to_offer(keys, digests, own.send)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- Some rows may be taken from the batch that has them. Those entries make room first.
        SELECT array_agg(place) FILTER (WHERE fits), array_agg(key) FILTER (WHERE fits AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL), count(*) FILTER (WHERE verdict = 'defer'),
               array_agg(place) FILTER (WHERE NOT fits)
        INTO offered, passed, holders, deferred, owed
        FROM (SELECT *, verdict = 'take' AND coalesce(own.rows_taken + count(*) FILTER (WHERE verdict = 'take') OVER (ORDER BY place) <= own.max_rows, true) AS fits
              FROM verdicts_on_offer(own, keys, digests) WHERE verdict IS NOT NULL) AS judged;
        PERFORM add_debts(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true) FROM unnest(owed) AS place HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (passed) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, named, first + place - 1
            FROM unnest(ARRAY(SELECT keys[place] FROM unnest(offered) AS place), ARRAY(SELECT digests[place] FROM unnest(offered) AS place), offered)
                AS one (key, digest, place)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    END IF;
    PERFORM see_debts(own, keys, digests) WHERE is_in_debt;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0), rows_deferred = rows_deferred + deferred,
        rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS 'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the batch takes no more.';
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()), covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = named AND rows_read = read AND NOT isempty(held) RETURNING * INTO own;
    IF own.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen) WHERE id = ANY (files_within(own));
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts SET is_missing = true WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM row_debts
            WHERE batch_id = ANY (ARRAY(SELECT id FROM row_batches AS origin WHERE record_id = own.record_id AND has_debts AND sees_all_of(own, origin)))
              AND seen_by < named AND carried_by IS NULL AND NOT is_missing AND why NOT IN ('late', 'unsure') LIMIT 250000));
    END IF;
    PERFORM raise_debts(own.record_id);
    RETURN own.id IS NOT NULL;
END $$;
COMMENT ON FUNCTION finish_rows IS 'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or some were lost.';
REVOKE ALL ON FUNCTION finish_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

CREATE OR REPLACE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       CASE WHEN caller_is_0_3_0()
            THEN regexp_replace(replace(event.detail::text, '"state": "rows_owed"', '"state": "failed"'),
                                '"(state|outcome)": "rows_settled"', '"\1": "dismissed"', 'g')::jsonb
            ELSE event.detail END || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (SELECT expected_file_name FROM export_jobs WHERE id = event.job_id)) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS 'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE OR REPLACE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id, problem.delivery_key,
       job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at, problem.raised_at,
       coalesce(now.state, 'missing') AS state, coalesce(now.is_late, false) AS is_late,
       coalesce(now.state, 'missing') IN ('contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing') AS needs_person,
       coalesce(problem.state = coalesce(now.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS now
LEFT JOIN export_jobs AS job ON job.id = now.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS 'The open problems, with the present state of each. One that does not need a person is about to be closed, or awaits a standing order.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination AND failed.status = 'Failed' AND is_unsent(failed)
      AND (delivery_state(failed.tenant_id, owed_key(failed))).state NOT IN ('dismissed', 'rows_settled', 'rows_to_follow', 'rows_owed');
END;
COMMENT ON FUNCTION unsent_deliveries IS 'The keys of a destination whose latest job failed, of which nothing may have arrived, and of which the partner has said nothing. Dismissed ones are left out.';

CREATE OR REPLACE VIEW awaited_statements AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id, 'standing order'::text AS subject
FROM destinations WHERE id IN (SELECT destination_id FROM standing_orders) AND standing_order_is_held(id)
UNION ALL
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken
UNION ALL
SELECT 'rows_held', destination_id, NULL,
       CASE why WHEN 'restored' THEN 'rows that left after the backup' ELSE 'rows that left before the row_key' END
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL) AS keyed, why_rows_wait(destination_id) AS why
WHERE why IN ('restored', 'earlier_files') AND (why = 'restored' OR (SELECT enabled FROM destinations WHERE id = destination_id));
COMMENT ON VIEW awaited_statements IS 'Standing orders that must be given again after a restore, files that block a destination until they are adopted or removed, and records of rows that a person must confirm. Its columns are those of the view concerns.';
GRANT SELECT ON awaited_statements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION former_record(known row_records, source text) RETURNS integer LANGUAGE sql STABLE
    RETURN (SELECT max(id) FROM row_records
            WHERE destination_id = (known).destination_id AND former_query = (known).query AND row_key = (known).row_key
              AND receiver = receiver_in_force(destination_id) AND (source IS NULL OR source = ANY (sources)));
COMMENT ON FUNCTION former_record IS 'The record that a query had when it last delivered to the present receiver, from this source if one is named.';
REVOKE ALL ON FUNCTION former_record FROM PUBLIC;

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
SELECT kind, destination_id, job_id, subject, (SELECT problem FROM answers WHERE id = answer_id), answer_id FROM answer_troubles
UNION ALL
SELECT kind, destination, NULL, subject, why, NULL FROM row_findings() WHERE is_concern;
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (86, 83);
