-- A run whose name the schedule's own last file has is left out.
-- The chain does not move, so the next run has its period.

CREATE FUNCTION skip_run(
    of_chain uuid, own_version text, seen_since timestamptz, previous timestamptz, run timestamptz, why text,
    repeated text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE schedules
    SET since = run, left_out = why, repeated_clash = coalesce(repeated_clash, repeated)
    WHERE chain = of_chain
      AND since = seen_since
      AND last_occurrence = previous
      AND EXISTS (
          SELECT FROM destination_versions
          WHERE destination_id = schedules.destination_id AND in_force_since IS NOT NULL AND digest = own_version
      );
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION skip_run IS
    'Makes a run no longer due, for hosts of every release. False if the schedule has moved, or the caller''s version '
    'is not in force.';
GRANT EXECUTE ON FUNCTION skip_run TO waybill_recovery;

CREATE FUNCTION clear_clashes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;
COMMENT ON FUNCTION clear_clashes IS
    'Another version may name its files differently, so the runs that are still to come are judged again.';

CREATE TRIGGER forget_clashes AFTER UPDATE OF in_force_since ON destination_versions FOR EACH ROW
    WHEN (OLD.in_force_since IS NULL AND NEW.in_force_since IS NOT NULL) EXECUTE FUNCTION clear_clashes();
