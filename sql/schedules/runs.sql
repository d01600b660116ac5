-- Schedules and their runs. Each run creates exactly one job or one open period (see periods.sql), however many hosts
-- try to start it.
--
-- A run covers the period from the previous run (`last_occurrence`) to its own time, so a schedule's periods form a
-- chain without gaps. A schedule that is removed keeps its position in `removed_schedules`, so that a later schedule
-- can continue its chain. After a restore, a schedule stops until it is resumed.

CREATE FUNCTION adds_no_runs(before jsonb, after jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN coalesce(
    before -> 'cron' = after -> 'cron'
        AND before -> 'time_zone' = after -> 'time_zone'
        -- The rule skip has the runs of auto, without the monthly ones that auto moves.
        AND (
            coalesce(before ->> 'on_day_off', 'auto') = coalesce(after ->> 'on_day_off', 'auto')
            OR (coalesce(before ->> 'on_day_off', 'auto') = 'auto' AND after ->> 'on_day_off' = 'skip')
        )
        AND (
            -- With on_day_off = before or after, days off only move runs. Otherwise a day that stops being a day off
            -- adds a run, so all earlier days off must remain. The calendar's do not matter with on_day_off = run,
            -- which ignores them.
            after ->> 'on_day_off' IN ('before', 'after')
            OR (
                after -> 'days_off' @> (before -> 'days_off')
                AND (
                    after ->> 'on_day_off' = 'run'
                    OR coalesce(after #> '{calendar,days_off}', '[]') @> coalesce(before #> '{calendar,days_off}', '[]')
                )
            )
        ),
    false
);
COMMENT ON FUNCTION adds_no_runs IS
    'True if the definition "after" of a schedule has no run that the definition "before" lacks. A run that is only '
    'moved by a change of the days off counts as the same run, so it is caught up if its new time has passed.';
GRANT EXECUTE ON FUNCTION adds_no_runs TO PUBLIC;

CREATE FUNCTION sync_schedules(destination uuid, definitions jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted record;
    former removed_schedules;
    -- This identifies the schedules that the current transaction has removed or restored. It is not used as a time.
    this_transaction CONSTANT timestamptz := transaction_timestamp();
BEGIN
    UPDATE retirements SET schedules = definitions WHERE destination_id = destination;
    IF FOUND THEN
        RETURN;
    END IF;
    -- A schedule whose name or scope has changed is first treated as removed. The loop below may then let a new
    -- definition continue its chain.
    WITH gone AS (
        DELETE FROM schedules AS known
        WHERE destination_id = destination
          AND NOT EXISTS (
              SELECT FROM jsonb_array_elements(definitions) AS one
              WHERE one ->> 'name' = known.name AND one -> 'scope' IS NOT DISTINCT FROM known.definition -> 'scope'
          )
        RETURNING *
    )
    INSERT INTO removed_schedules (
        chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system,
        known_timeline, first_start, overlap
    )
    SELECT chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system,
           known_timeline, first_start, overlap
    FROM gone;

    FOR wanted IN
        -- `one` is a new definition. may_absorb says that its schedule may take over a removed chain, as explained
        -- below.
        WITH listed AS (
            SELECT one, one ->> 'name' AS name, known.chain IS NULL AS is_new,
                   known.last_occurrence IS NULL OR NOT adds_no_runs(known.definition, one) AS may_absorb,
                   -- If the queries use periods, this schedule has waited for any that began before this time.
                   CASE WHEN known.overlap IS NULL AND EXISTS (
                       SELECT FROM destination_versions
                       WHERE destination_id = destination AND active_since IS NOT NULL
                         AND parameters && '{period_start,period_end}'
                   ) THEN greatest(known.began_at, known.returned_at) END AS yields_before
            FROM jsonb_array_elements(definitions) AS one
            LEFT JOIN schedules AS known ON known.destination_id = destination AND known.name = one ->> 'name'
        ),
        -- Choose the schedule that continues each removed chain. The scope determines which data a chain covers, so a
        -- matching scope takes priority over a matching name. An existing schedule takes over a chain only if it has
        -- not run yet, if it has waited because that chain had the same rows, or if its times change in the same edit,
        -- as when two schedules are merged.
        successors AS (
            SELECT DISTINCT ON (removed.chain) removed.chain, listed.name, same_scope
            FROM removed_schedules AS removed, listed,
                 LATERAL (
                     SELECT one -> 'scope' IS NOT DISTINCT FROM removed.definition -> 'scope' AS same_scope
                 ) AS compared
            WHERE removed.destination_id = destination
              AND CASE
                  WHEN is_new THEN same_scope OR listed.name = removed.name
                  ELSE same_scope AND removed.removed_at = this_transaction
                      AND (may_absorb OR removed.began_at < yields_before)
              END
            ORDER BY removed.chain, same_scope DESC, listed.name = removed.name DESC,
                     adds_no_runs(removed.definition, one) DESC, is_new DESC, listed.name
        )
        SELECT one, name, is_new,
               coalesce(
                   (SELECT array_agg(chain) FROM successors WHERE successors.name = listed.name AND same_scope),
                   (SELECT array_agg(chain) FROM successors WHERE successors.name = listed.name)
               ) AS continues
        FROM listed
    LOOP
        -- A schedule that seems new in recovery mode may only be newer than the backup, and may have run already. The
        -- system 0 marks its position as unknown.
        INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
        SELECT destination, wanted.name, wanted.one,
               CASE WHEN may_have_lost_rules(destination) THEN 0 ELSE system END, timeline
        FROM database_history()
        ON CONFLICT (destination_id, name) DO UPDATE
        SET definition = excluded.definition,
            -- A definition with new times starts from now, the column's default, so that its past runs are not caught
            -- up.
            since = CASE
                WHEN adds_no_runs(known.definition, excluded.definition) THEN known.since
                ELSE excluded.since
            END;

        -- The chain with the latest run comes last in this loop, so a new schedule ends up with that chain's id.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- There may be a gap between two chains that are merged. No file covers that time, so it becomes an open
            -- period.
            INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
            SELECT destination, former.chain, gap.period_start, gap.period_end, coalesce(wanted.one -> 'scope', '{}'),
                   (
                       SELECT query_digest
                       FROM destination_versions
                       WHERE destination_id = destination AND active_since IS NOT NULL
                   ),
                   format(
                       'it lies between the periods of the schedule %s and those of a schedule that was joined with it',
                       former.name
                   )
            FROM schedules AS successor,
                 LATERAL (
                     VALUES (former.last_occurrence, successor.first_start),
                            (successor.last_occurrence, former.first_start)
                 ) AS gap (period_start, period_end)
            WHERE successor.destination_id = destination
              AND successor.name = wanted.name
              AND gap.period_start < gap.period_end;
            UPDATE schedules AS successor
            SET first_start = least(successor.first_start, former.first_start),
                returned_at = CASE
                    WHEN former.removed_at <> this_transaction THEN this_transaction
                    ELSE successor.returned_at
                END,
                -- A schedule that is only renamed needs no new confirmation.
                overlap = CASE
                    WHEN wanted.is_new AND former.removed_at = this_transaction
                        AND former.definition -> 'scope' = wanted.one -> 'scope' THEN former.overlap
                    ELSE successor.overlap
                END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE successor.chain END,
                last_occurrence = greatest(successor.last_occurrence, former.last_occurrence),
                earliest_start = greatest(successor.earliest_start, former.earliest_start),
                began_at = CASE
                    WHEN former.closed THEN successor.began_at
                    ELSE least(successor.began_at, former.began_at)
                END,
                -- A schedule that is only renamed still catches up on every run that is due.
                since = CASE
                    WHEN former.removed_at = this_transaction AND adds_no_runs(former.definition, wanted.one)
                        THEN former.since
                    ELSE successor.since
                END
            WHERE destination_id = destination AND name = wanted.name;
            -- If the former schedule was not yet resumed after a restore, its successor must wait for that too.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods
            SET chain = successor.chain
            FROM schedules AS successor
            WHERE open_periods.chain = ANY (wanted.continues)
              AND successor.destination_id = destination
              AND successor.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION sync_schedules IS
    'Replaces a destination''s schedules with these definitions. Each schedule continues its own chain of periods, or '
    'that of a removed schedule with the same scope or name. For a retired destination, the definitions are only '
    'stored, and take effect when it is resumed. definitions is an array of the schedules in the destination''s rules, '
    'each with its name, its scope and the settings for its times.';

CREATE FUNCTION create_period_job(
    destination uuid, of_chain uuid, queries_digest text, due timestamptz, creator text,
    job uuid, key text, parameters jsonb, expected_by timestamptz, send_until timestamptz) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    tenant uuid := (SELECT tenant_id FROM destinations WHERE id = destination);
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, deadline, not_after)
    VALUES (tenant, key, job, expected_by, send_until) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, delivery_key, created_by, occurrence, woken_at,
        known_system, known_timeline
    )
    SELECT job, tenant, 'Queued', 1, destination, parameters, key, creator, due, clock_timestamp(), system, timeline
    FROM database_history();
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    VALUES (job, destination, of_chain, ARRAY(SELECT jsonb_object_keys(parameters)), queries_digest);
    PERFORM wake_job(job);
    RETURN true;
END $$;
COMMENT ON FUNCTION create_period_job IS
    'Creates and wakes the job for one period of a schedule, with this id, delivery key and parameters (its scope). '
    'due is the end of the period, queries_digest identifies the queries that it must run, expected_by is the '
    'deadline, and send_until the time after which it must not be sent. Returns false if the delivery key is taken.';

CREATE FUNCTION create_occurrence(
    destination uuid, host_definition jsonb, host_queries text, previous timestamptz, due timestamptz,
    job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamptz, send_until timestamptz,
    OUT moved_on boolean, OUT left_open text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    schedule schedules;
BEGIN
    -- Lock the destination before the schedule, as a change of the destination does, to avoid a deadlock.
    SELECT tenant_id INTO tenant FROM destinations WHERE id = destination FOR KEY SHARE;
    -- Several hosts may find the run due, but this update succeeds for only one. That host must have the active
    -- definition of the schedule, and the active queries.
    UPDATE schedules
    SET last_occurrence = due,
        first_start = coalesce(
            first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity'
        )
    WHERE destination_id = destination
      AND name = host_definition ->> 'name'
      AND definition = host_definition
      AND last_occurrence IS NOT DISTINCT FROM previous
      AND due > greatest(since, last_occurrence)
      AND due <= clock_timestamp()
      AND EXISTS (
          SELECT FROM destination_versions
          WHERE destination_id = destination AND active_since IS NOT NULL AND query_digest = host_queries
      )
      AND history_is_known(NULL, known_system, known_timeline, true)
    RETURNING * INTO schedule;
    moved_on := FOUND;
    IF NOT moved_on THEN
        RETURN;
    END IF;
    IF unusable_key IS NULL THEN
        IF create_period_job(destination, schedule.chain, host_queries, due, 'schedule ' || schedule.name,
                             job, key, parameters, expected_by, send_until) THEN
            RETURN;
        END IF;
    END IF;
    -- The run gets no job. Another job with the same key may already have sent these rows, so only a person can decide
    -- whether the period still has to be sent.
    left_open := coalesce(unusable_key, format('the delivery key %s was taken', key));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    VALUES (destination, schedule.chain, (parameters ->> 'period_start')::timestamptz, due,
            host_definition -> 'scope', host_queries, left_open);
    PERFORM flag_open_periods(destination);
    PERFORM announce('schedule.period_open', tenant, destination, NULL, jsonb_build_object(
        'why', format('The schedule %s made no job for the period from %s to %s, because %s.',
                      schedule.name, parameters ->> 'period_start', parameters ->> 'period_end', left_open)));
END $$;
COMMENT ON FUNCTION create_occurrence IS
    'Advances a schedule from the run at "previous" to the run at "due", and creates that run''s job. If the key is '
    'taken, or unusable_key gives a reason why there is no valid key, it records an open period instead and returns '
    'the reason in left_open. moved_on is false if nothing was done, for example because another host was first. '
    'host_definition and host_queries are the schedule''s definition and the query digest that the calling host has. '
    'The other parameters are as in create_period_job, and parameters includes period_start and period_end.';
GRANT EXECUTE ON FUNCTION create_occurrence TO waybill_recovery;

CREATE FUNCTION run_schedule_now(
    of_chain uuid, known_definition jsonb, previous timestamptz, period_end timestamptz,
    person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    schedule schedules;
    queries text;
BEGIN
    -- Lock the destination before the schedule, as a change of the destination does, to avoid a deadlock.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM schedules WHERE chain = of_chain) FOR KEY SHARE;
    -- The scheduler advances the same row under the same condition, so only one of the two gets the period.
    SELECT * INTO schedule FROM schedules
    WHERE chain = of_chain AND definition = known_definition AND last_occurrence IS NOT DISTINCT FROM previous
      AND coalesce(period_end > last_occurrence, true) AND period_end <= clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'Moved';
    END IF;
    -- After a restore, the database may have lost the job that already sent this period.
    IF installation_in_recovery_mode()
       OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true)
    THEN
        RETURN 'Held';
    END IF;
    SELECT query_digest INTO queries FROM destination_versions
    WHERE destination_id = schedule.destination_id AND active_since IS NOT NULL;
    IF NOT create_period_job(
        schedule.destination_id, of_chain, queries, period_end, person, job, key, parameters, NULL, NULL
    ) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE schedules
    SET last_occurrence = period_end,
        first_start = coalesce(
            first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity'
        )
    WHERE chain = of_chain;
    RETURN 'Created';
END $$;
COMMENT ON FUNCTION run_schedule_now IS
    'Ends a schedule''s current period early, at period_end, and creates its job. The next period starts there. '
    'Returns Created, KeyTaken, Moved if the schedule has changed or run since the caller read it, or Held in recovery '
    'mode. known_definition and previous are the definition and the last_occurrence that the caller has read.';
GRANT EXECUTE ON FUNCTION run_schedule_now TO waybill_api;

CREATE FUNCTION close_removed_schedule(of_chain uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE removed_schedules SET closed = true, last_occurrence = NULL, first_start = NULL,
                                 earliest_start = date_trunc('second', clock_timestamp())
    WHERE chain = of_chain AND NOT closed;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_removed_schedule IS
    'Records a person''s decision that the time since the last period of a removed schedule needs no file. A schedule '
    'that continues its chain starts no earlier than now. Returns false if there is no such schedule, or it is already '
    'closed.';
GRANT EXECUTE ON FUNCTION close_removed_schedule TO waybill_api;

CREATE FUNCTION allow_schedule_overlap(of_chain uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE schedules SET overlap = 'allowed' WHERE chain = of_chain;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION allow_schedule_overlap IS
    'Records a person''s decision that a schedule may send the rows that an earlier one sends too. Returns false if '
    'there is no such schedule.';
GRANT EXECUTE ON FUNCTION allow_schedule_overlap TO waybill_api;
