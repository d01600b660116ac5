-- A person can run a schedule ahead of its time. That run takes its place in the chain of periods like any other.

CREATE FUNCTION run_schedule_now(
    of_chain uuid, known_definition jsonb, previous timestamptz, period_end timestamptz,
    person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    schedule schedules;
    queries text;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM schedules WHERE chain = of_chain) FOR KEY SHARE;
    -- The scheduler moves the same row under the same condition, so only one of the two gets the period.
    SELECT * INTO schedule FROM schedules
    WHERE chain = of_chain AND definition = known_definition AND last_occurrence IS NOT DISTINCT FROM previous
      AND coalesce(period_end > last_occurrence, true) AND period_end <= clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'Moved';
    END IF;
    -- The period may have been sent in the time that a restore has lost.
    IF installation_is_held() OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true) THEN
        RETURN 'Held';
    END IF;
    SELECT query_digest INTO queries FROM destination_versions
    WHERE destination_id = schedule.destination_id AND in_force_since IS NOT NULL;
    IF NOT create_period_job(schedule.destination_id, of_chain, queries, period_end, person, job, key, parameters, NULL, NULL) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE schedules
    SET last_occurrence = period_end,
        first_start = coalesce(first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity')
    WHERE chain = of_chain;
    RETURN 'Created';
END $$;
COMMENT ON FUNCTION run_schedule_now IS 'Ends a schedule''s current period early and creates its job, so that the next run starts where this one ends.';
REVOKE EXECUTE ON FUNCTION run_schedule_now FROM PUBLIC;
GRANT EXECUTE ON FUNCTION run_schedule_now TO waybill_api;
