-- An open period is a period of a schedule that got no job, for example because its delivery key was taken. It stays
-- open until a person sends or skips it.

CREATE FUNCTION flag_open_periods(destination uuid) RETURNS void LANGUAGE sql
BEGIN ATOMIC
    -- Only the schedules whose flag is wrong are selected, and their flag is toggled.
    UPDATE schedules
    SET problem = CASE WHEN problem IS NULL THEN 'open_period' END
    WHERE destination_id = destination
      AND (problem IS NOT NULL)
          <> EXISTS (SELECT FROM open_periods WHERE chain = schedules.chain AND closed_at IS NULL);
END;
COMMENT ON FUNCTION flag_open_periods IS
    'Sets schedules.problem for each of the destination''s schedules that has an open period, and clears it for the '
    'others. A schedule with a problem is listed as needing attention.';

CREATE FUNCTION mark_open_periods_uncertain() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    doubt text := '; a person may have sent it in the time that a restore has lost, so ask the partner';
BEGIN
    UPDATE open_periods SET why = replace(why, doubt, '') || doubt WHERE chain = NEW.chain AND closed_at IS NULL;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION mark_open_periods_uncertain IS
    'When a schedule is resumed after a restore, adds a warning to its open periods that they may already have been '
    'sent.';

-- The system 0 means that the schedule's position is unknown (see sync_schedules), and identifies no database.
CREATE TRIGGER doubt_open_periods AFTER UPDATE OF known_system, known_timeline ON schedules
FOR EACH ROW WHEN (
    (NEW.known_system, NEW.known_timeline) <> (OLD.known_system, OLD.known_timeline)
    AND OLD.known_system <> 0
    AND NEW.known_system <> 0
)
EXECUTE FUNCTION mark_open_periods_uncertain();

CREATE FUNCTION close_period(period bigint, person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    left_open open_periods;
BEGIN
    -- Lock the destination first, as a change of the destination does, to avoid a deadlock.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM open_periods WHERE id = period) FOR KEY SHARE;
    SELECT * INTO left_open FROM open_periods WHERE id = period AND closed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'NotOpen';
    END IF;
    IF job IS NOT NULL THEN
        -- After a restore, the database may have lost the job that already sent this period.
        IF installation_in_recovery_mode()
           OR EXISTS (
               SELECT FROM schedules
               WHERE chain = left_open.chain AND NOT history_is_known(NULL, known_system, known_timeline, true)
           )
        THEN
            RETURN 'Held';
        END IF;
        IF NOT create_period_job(left_open.destination_id, left_open.chain,
                                 coalesce(queries_for_earlier_period(left_open.chain), left_open.query_digest),
                                 left_open.period_end, person, job, key, parameters, NULL, NULL) THEN
            RETURN 'KeyTaken';
        END IF;
    END IF;
    UPDATE open_periods SET closed_at = clock_timestamp(), closed_by = person, job_id = job WHERE id = period;
    PERFORM flag_open_periods(left_open.destination_id);
    RETURN 'Closed';
END $$;
COMMENT ON FUNCTION close_period IS
    'Records a person''s decision about an open period. It creates the job with this id, key and parameters, or skips '
    'the period if job is null. Returns Closed, NotOpen (it is already closed, or does not exist), KeyTaken (the '
    'delivery key exists), or Held if the installation or the schedule is in recovery mode.';
GRANT EXECUTE ON FUNCTION close_period TO waybill_api;
