-- A clash occurs when a scheduled run would produce the same file name as the schedule's previous file. The run is then
-- skipped. `last_occurrence` does not advance, so the next run also covers the skipped run's period.

CREATE FUNCTION skip_run(
    of_chain uuid, host_version text, seen_since timestamptz, previous timestamptz, run timestamptz, why text,
    repeated text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE schedules
    SET since = run, left_out = why, repeated_clash = coalesce(repeated_clash, repeated)
    WHERE chain = of_chain
      AND since = seen_since
      AND last_occurrence IS NOT DISTINCT FROM previous
      AND EXISTS (
          SELECT FROM destination_versions
          WHERE destination_id = schedules.destination_id AND active_since IS NOT NULL AND digest = host_version
      );
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION skip_run IS
    'Skips the run at the time "run" of the schedule of_chain by moving schedules.since to it, which hosts of every '
    'release respect. why is stored in left_out, and repeated, which may be null, in repeated_clash. seen_since and '
    'previous are the since and last_occurrence that the caller has read. Returns false if they have changed, or if '
    'host_version is not the digest of the active version.';
GRANT EXECUTE ON FUNCTION skip_run TO waybill_recovery;

CREATE FUNCTION clear_clashes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;
COMMENT ON FUNCTION clear_clashes IS
    'Clears the recorded clashes when another version of the destination becomes active. That version may name its '
    'files differently, so the runs that are still to come are checked again.';

CREATE TRIGGER forget_clashes AFTER UPDATE OF active_since ON destination_versions FOR EACH ROW
    WHEN (OLD.active_since IS NULL AND NEW.active_since IS NOT NULL) EXECUTE FUNCTION clear_clashes();
