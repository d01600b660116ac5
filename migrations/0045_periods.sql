-- Periods without gaps or overlaps, and scheduled jobs that keep their query.
--
-- The periods of a schedule form a chain: each begins where the one before it ended. The chain outlives the schedule's
-- name, its times and its removal.

ALTER TABLE schedules
    ADD COLUMN chain uuid NOT NULL DEFAULT gen_random_uuid() UNIQUE,
    ADD COLUMN began_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    ADD COLUMN earliest_start timestamptz,
    ADD COLUMN first_start timestamptz,
    ADD COLUMN returned_at timestamptz;
UPDATE schedules SET began_at = since, first_start = CASE WHEN last_occurrence IS NOT NULL THEN '-infinity'::timestamptz END;
COMMENT ON COLUMN schedules.first_start IS 'Where the chain''s first period started. It is null before the first run, and -infinity if that run is not on record.';
COMMENT ON COLUMN schedules.returned_at IS 'When the chain last came back from removed_schedules. A rename does not count.';
COMMENT ON TABLE schedules IS 'How far each schedule in force has come.';
COMMENT ON COLUMN schedules.chain IS 'Identifies its chain of periods, whatever the schedule is called.';
COMMENT ON COLUMN schedules.began_at IS 'When the chain was begun. Its first period starts at the last scheduled time before this.';
COMMENT ON COLUMN schedules.earliest_start IS 'The first period starts no earlier, because a person closed a former chain at this time.';
COMMENT ON COLUMN schedules.problem IS 'Set while the chain has a row in open_periods that nobody has closed.';
REVOKE UPDATE (problem) ON schedules FROM waybill_api;

CREATE TABLE removed_schedules (
    chain           uuid PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    name            text NOT NULL,
    definition      jsonb NOT NULL,
    since           timestamptz NOT NULL,
    last_occurrence timestamptz,
    began_at        timestamptz NOT NULL,
    earliest_start  timestamptz,
    first_start     timestamptz,
    known_system    bigint NOT NULL,
    known_timeline  bigint NOT NULL,
    removed_at      timestamptz NOT NULL DEFAULT transaction_timestamp(),
    closed          boolean NOT NULL DEFAULT false
);
CREATE INDEX ix_removed_schedules_destination ON removed_schedules (destination_id);
COMMENT ON TABLE removed_schedules IS 'The positions of schedules that are no longer in force, for the schedule that continues them.';
COMMENT ON COLUMN removed_schedules.chain IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.destination_id IS 'The destination.';
COMMENT ON COLUMN removed_schedules.name IS 'The name that it had last.';
COMMENT ON COLUMN removed_schedules.definition IS 'The definition that it had last.';
COMMENT ON COLUMN removed_schedules.since IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.last_occurrence IS 'Where its last period ended.';
COMMENT ON COLUMN removed_schedules.began_at IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.earliest_start IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.first_start IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.known_system IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.known_timeline IS 'As in schedules.';
COMMENT ON COLUMN removed_schedules.removed_at IS 'When it was removed.';
COMMENT ON COLUMN removed_schedules.closed IS 'A person has stated that the time after its last period needs no file.';

CREATE TABLE open_periods (
    id             bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id uuid NOT NULL REFERENCES destinations (id),
    chain          uuid NOT NULL,
    period_start   timestamptz NOT NULL,
    period_end     timestamptz NOT NULL,
    scope          jsonb NOT NULL,
    query_digest   text,
    why            text NOT NULL,
    closed_at      timestamptz,
    closed_by      text,
    job_id         uuid REFERENCES export_jobs (id),
    CONSTRAINT ck_open_periods_closed CHECK ((closed_at IS NULL) = (closed_by IS NULL) AND (job_id IS NULL OR closed_at IS NOT NULL))
);
CREATE INDEX ix_open_periods_chain ON open_periods (chain, period_start) WHERE closed_at IS NULL;
COMMENT ON TABLE open_periods IS 'Periods whose run got no job, and what a person decided about them.';
COMMENT ON COLUMN open_periods.id IS 'Order of insertion.';
COMMENT ON COLUMN open_periods.destination_id IS 'The destination.';
COMMENT ON COLUMN open_periods.chain IS 'The chain in schedules or removed_schedules.';
COMMENT ON COLUMN open_periods.period_start IS 'The first instant of the period.';
COMMENT ON COLUMN open_periods.period_end IS 'The scheduled time of the run, where the next period begins.';
COMMENT ON COLUMN open_periods.scope IS 'The schedule''s own parameters at that time.';
COMMENT ON COLUMN open_periods.query_digest IS 'The queries that were in force at that time; see scheduled_jobs.';
COMMENT ON COLUMN open_periods.why IS 'Why the run got no job.';
COMMENT ON COLUMN open_periods.closed_at IS 'When a person sent or skipped it; null while it is open.';
COMMENT ON COLUMN open_periods.closed_by IS 'That person. The audit has the reason.';
COMMENT ON COLUMN open_periods.job_id IS 'The job that the person created for it; null if it was skipped.';

CREATE TABLE scheduled_jobs (
    job_id         uuid PRIMARY KEY REFERENCES export_jobs (id),
    destination_id uuid NOT NULL REFERENCES destinations (id),
    chain          uuid,
    scope_keys     text[] NOT NULL,
    query_digest   text,
    revision_at_upgrade integer
);
CREATE INDEX ix_scheduled_jobs_unknown_query ON scheduled_jobs (destination_id) WHERE query_digest IS NULL;
COMMENT ON TABLE scheduled_jobs IS 'The queries with which the job of a period, or its replacement, must be built.';
COMMENT ON COLUMN scheduled_jobs.job_id IS 'The job.';
COMMENT ON COLUMN scheduled_jobs.destination_id IS 'The schedule''s destination. The row does not bind a job that a person moved to another one.';
COMMENT ON COLUMN scheduled_jobs.chain IS 'The chain of its period; null if its schedule was removed before the upgrade.';
COMMENT ON COLUMN scheduled_jobs.scope_keys IS 'The parameters that the schedule gave the job. They stay allowed for it when the schedule changes or is removed.';
COMMENT ON COLUMN scheduled_jobs.query_digest IS 'As in destination_versions. After the upgrade it is null, and no host takes the job, until a host with revision_at_upgrade fills it in, or a person approves the queries.';
COMMENT ON COLUMN scheduled_jobs.revision_at_upgrade IS 'For a job that is older than this table, the revision that its destination had when the table was made.';

GRANT SELECT ON removed_schedules, open_periods, scheduled_jobs
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

INSERT INTO scheduled_jobs (job_id, destination_id, chain, revision_at_upgrade, scope_keys)
SELECT job.id, job.destination_id, schedule.chain, (SELECT revision FROM destinations WHERE id = job.destination_id),
       ARRAY['period_start', 'period_end'] || ARRAY(SELECT jsonb_object_keys(schedule.definition -> 'scope'))
FROM export_jobs AS original
JOIN export_jobs AS job USING (tenant_id, delivery_key)
LEFT JOIN schedules AS schedule ON schedule.destination_id = original.destination_id AND 'schedule ' || schedule.name = original.created_by
WHERE original.occurrence IS NOT NULL AND original.purged_at IS NULL;

-- A run that got no job just before the upgrade. Its period began with the last job, or at the run that a person stated
-- after that job, which alone leaves a whole second in `since`.
INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, why)
SELECT destination_id, chain,
       coalesce(greatest((SELECT max(occurrence) FROM export_jobs
                          WHERE destination_id = schedule.destination_id AND created_by = 'schedule ' || schedule.name),
                         CASE WHEN since = date_trunc('second', since) THEN since END),
                date_trunc('second', since)),
       last_occurrence, coalesce(definition -> 'scope', '{}'), replace(problem, 'its last run got no job, because ', '')
FROM schedules AS schedule WHERE problem IS NOT NULL;

CREATE FUNCTION flag_open_periods(destination uuid) RETURNS void LANGUAGE sql
BEGIN ATOMIC
    UPDATE schedules
    SET problem = CASE WHEN problem IS NULL THEN 'a run got no job, and its period is open' END
    WHERE destination_id = destination
      AND (problem IS NOT NULL) <> EXISTS (SELECT FROM open_periods WHERE chain = schedules.chain AND closed_at IS NULL);
END;
COMMENT ON FUNCTION flag_open_periods IS 'Sets or clears schedules.problem, by which a schedule appears among the things that wait for a person.';
REVOKE EXECUTE ON FUNCTION flag_open_periods FROM PUBLIC;

CREATE FUNCTION has_same_times(before jsonb, after jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN coalesce((before -> 'cron', before -> 'time_zone') = (after -> 'cron', after -> 'time_zone')
                    AND after -> 'days_off' @> (before -> 'days_off'), false);
COMMENT ON FUNCTION has_same_times IS 'True if the second definition of a schedule has no run that the first one lacks.';

CREATE FUNCTION may_have_forgotten_rules(destination uuid) RETURNS boolean LANGUAGE sql STABLE
    RETURN installation_is_held()
        OR (EXISTS (SELECT FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL)
            AND EXISTS (
                SELECT FROM (SELECT * FROM accepted_losses WHERE job_id IS NULL ORDER BY id DESC LIMIT 1) AS accepted
                WHERE NOT (accepted.standing AND accepted.fences_intact)
                  AND NOT EXISTS (SELECT FROM served_versions AS served LEFT JOIN hosts AS process ON process.id = served.host_id
                                  WHERE served.destination_id = destination
                                    AND (served.recorded_at > accepted.recorded_at OR process.stopped_at > accepted.recorded_at
                                         OR (process.stopped_at IS NULL
                                             AND process.seen_at > accepted.recorded_at - interval '30 seconds')))));
COMMENT ON FUNCTION may_have_forgotten_rules IS 'True during a hold, and after it until a host has served the destination. A schedule or counter that appears then may have run in the time that was lost.';
REVOKE EXECUTE ON FUNCTION may_have_forgotten_rules FROM PUBLIC;

CREATE FUNCTION doubt_open_periods() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    doubt text := '; a person may have sent it in the time that a restore has lost, so ask the partner';
BEGIN
    UPDATE open_periods SET why = replace(why, doubt, '') || doubt WHERE chain = NEW.chain AND closed_at IS NULL;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_open_periods IS 'When a schedule is resumed after a restore, adds to its open periods that they may have been sent.';
CREATE TRIGGER doubt_open_periods AFTER UPDATE OF known_system, known_timeline ON schedules FOR EACH ROW
    WHEN ((NEW.known_system, NEW.known_timeline) <> (OLD.known_system, OLD.known_timeline) AND OLD.known_system <> 0 AND NEW.known_system <> 0)
    EXECUTE FUNCTION doubt_open_periods();

CREATE FUNCTION follow_schedules(destination uuid, definitions jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted record;
    former removed_schedules;
BEGIN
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
COMMENT ON FUNCTION follow_schedules IS 'Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits.';
REVOKE EXECUTE ON FUNCTION follow_schedules FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The backup may be older than the rule, so a counter that appears during a hold is not known either.
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline FROM database_history()
    WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;
    PERFORM follow_schedules(NEW.id, NEW.rules -> 'schedules');
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;

CREATE FUNCTION wake_job(job uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO outbox (message_id, kind, job_id, created_at) VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO outbox_claims (message_id, ready_at) VALUES (message, clock_timestamp());
END $$;
COMMENT ON FUNCTION wake_job IS 'Adds a wake-up for a job to the outbox.';
REVOKE EXECUTE ON FUNCTION wake_job FROM PUBLIC;

CREATE FUNCTION create_period_job(
    destination uuid, of_chain uuid, queries text, due timestamptz, creator text,
    job uuid, key text, parameters jsonb, expected_by timestamptz, latest timestamptz) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    tenant uuid := (SELECT tenant_id FROM destinations WHERE id = destination);
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, deadline, not_after)
    VALUES (tenant, key, job, expected_by, latest) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, delivery_key, created_by, occurrence,
                             woken_at, known_system, known_timeline)
    SELECT job, tenant, 'Queued', 1, destination, parameters, key, creator, due, clock_timestamp(), system, timeline
    FROM database_history();
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    VALUES (job, destination, of_chain, ARRAY(SELECT jsonb_object_keys(parameters)), queries);
    PERFORM wake_job(job);
    RETURN true;
END $$;
COMMENT ON FUNCTION create_period_job IS 'Creates the job of a period. False if its delivery key is taken.';
REVOKE EXECUTE ON FUNCTION create_period_job FROM PUBLIC;

DROP FUNCTION create_occurrence;
CREATE FUNCTION create_occurrence(
    destination uuid, own_definition jsonb, own_queries text, previous timestamptz, due timestamptz,
    job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamptz, latest timestamptz,
    OUT moved_on boolean, OUT left_open text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    schedule schedules;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    SELECT tenant_id INTO tenant FROM destinations WHERE id = destination FOR KEY SHARE;
    -- Of all hosts that found it due, and whose bundle has this schedule and the queries in force, one moves it on.
    UPDATE schedules
    SET last_occurrence = due,
        first_start = coalesce(first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity')
    WHERE destination_id = destination AND name = own_definition ->> 'name' AND definition = own_definition
      AND last_occurrence IS NOT DISTINCT FROM previous AND due > greatest(since, last_occurrence) AND due <= clock_timestamp()
      AND EXISTS (SELECT FROM destination_versions
                  WHERE destination_id = destination AND in_force_since IS NOT NULL AND query_digest = own_queries)
      AND history_is_known(NULL, known_system, known_timeline, true)
    RETURNING * INTO schedule;
    moved_on := FOUND;
    IF NOT moved_on THEN
        RETURN;
    END IF;
    IF unusable_key IS NULL THEN
        IF create_period_job(destination, schedule.chain, own_queries, due, 'schedule ' || schedule.name,
                             job, key, parameters, expected_by, latest) THEN
            RETURN;
        END IF;
    END IF;
    -- The job that has the key may have carried these rows, so only a person can say whether they are still to be sent.
    left_open := coalesce(unusable_key, format('the delivery key %s was taken', key));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    VALUES (destination, schedule.chain, (parameters ->> 'period_start')::timestamptz, due,
            own_definition -> 'scope', own_queries, left_open);
    PERFORM flag_open_periods(destination);
    PERFORM announce('schedule.period_open', tenant, destination, NULL, jsonb_build_object(
        'why', format('The schedule %s made no job for the period from %s to %s, because %s.',
                      schedule.name, parameters ->> 'period_start', parameters ->> 'period_end', left_open)));
END $$;
COMMENT ON FUNCTION create_occurrence IS 'Moves a schedule on by one run, which gets either its job or a row in open_periods.';
REVOKE EXECUTE ON FUNCTION create_occurrence FROM PUBLIC;
GRANT EXECUTE ON FUNCTION create_occurrence TO waybill_recovery;

CREATE FUNCTION corrected_queries(of_chain uuid) RETURNS text LANGUAGE sql STABLE
    RETURN (SELECT in_force.query_digest
            FROM schedules AS schedule
            JOIN destinations AS destination ON destination.id = schedule.destination_id
            JOIN destination_versions AS in_force ON in_force.destination_id = destination.id AND in_force.in_force_since IS NOT NULL
            WHERE schedule.chain = of_chain AND in_force.revision = destination.revision);
COMMENT ON FUNCTION corrected_queries IS 'The queries for a job that a person creates for an earlier period: those in force, or null if the schedule was removed or the revision rolled back.';

CREATE FUNCTION bind_replacement_to_queries() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    SELECT NEW.id, earlier.destination_id, earlier.chain, earlier.scope_keys,
           coalesce(CASE WHEN NEW.standing_order_id IS NULL THEN corrected_queries(earlier.chain) END, earlier.query_digest)
    FROM export_jobs AS job JOIN scheduled_jobs AS earlier ON earlier.job_id = job.id
    WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key
    ORDER BY job.created_at DESC LIMIT 1;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION bind_replacement_to_queries IS 'Gives the replacement of a scheduled job its queries. A standing order repeats those of the job before it.';
CREATE TRIGGER bind_replacement_to_queries AFTER INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION bind_replacement_to_queries();

CREATE FUNCTION awaits_query_approval(bound scheduled_jobs) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs WHERE id = bound.job_id AND destination_id = bound.destination_id AND status = 'Queued')
       AND EXISTS (SELECT FROM destination_versions
                   WHERE destination_id = bound.destination_id AND in_force_since IS NOT NULL
                     AND query_digest IS DISTINCT FROM bound.query_digest);
COMMENT ON FUNCTION awaits_query_approval IS 'True if a scheduled job is queued, and was created for other queries than those in force.';

CREATE FUNCTION approve_queries(jobs uuid[]) RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job uuid;
BEGIN
    FOR job IN
        UPDATE scheduled_jobs AS bound SET query_digest = in_force.query_digest
        FROM destination_versions AS in_force
        WHERE bound.job_id = ANY (jobs) AND awaits_query_approval(bound)
          AND in_force.destination_id = bound.destination_id AND in_force.in_force_since IS NOT NULL
        RETURNING bound.job_id
    LOOP
        PERFORM wake_job(job);
        RETURN NEXT job;
    END LOOP;
END $$;
COMMENT ON FUNCTION approve_queries IS 'Lets those of these jobs that wait for it run with the queries in force, and returns them.';
REVOKE EXECUTE ON FUNCTION approve_queries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION approve_queries TO waybill_api;

CREATE FUNCTION close_period(period bigint, person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    left_open open_periods;
BEGIN
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM open_periods WHERE id = period) FOR KEY SHARE;
    SELECT * INTO left_open FROM open_periods WHERE id = period AND closed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'NotOpen';
    END IF;
    IF job IS NOT NULL THEN
        -- The period may have been sent in the time that a restore has lost.
        IF installation_is_held() OR EXISTS (
                SELECT FROM schedules WHERE chain = left_open.chain AND NOT history_is_known(NULL, known_system, known_timeline, true)) THEN
            RETURN 'Held';
        END IF;
        IF NOT create_period_job(left_open.destination_id, left_open.chain,
                                 coalesce(corrected_queries(left_open.chain), left_open.query_digest),
                                 left_open.period_end, person, job, key, parameters, NULL, NULL) THEN
            RETURN 'KeyTaken';
        END IF;
    END IF;
    UPDATE open_periods SET closed_at = clock_timestamp(), closed_by = person, job_id = job WHERE id = period;
    PERFORM flag_open_periods(left_open.destination_id);
    RETURN 'Closed';
END $$;
COMMENT ON FUNCTION close_period IS 'Records a person''s decision about an open period: it gets this job, or none if the job is null.';
REVOKE EXECUTE ON FUNCTION close_period FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_period TO waybill_api;

CREATE FUNCTION close_removed_schedule(of_chain uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE removed_schedules SET closed = true, last_occurrence = NULL, first_start = NULL,
                                 earliest_start = date_trunc('second', clock_timestamp())
    WHERE chain = of_chain AND NOT closed;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_removed_schedule IS 'Records that the time since the last period of a removed schedule needs no file.';
REVOKE EXECUTE ON FUNCTION close_removed_schedule FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_removed_schedule TO waybill_api;
