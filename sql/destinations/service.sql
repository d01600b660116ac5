-- Whether a destination is still in service: it can be retired, no longer served by a host, or disabled by the recovery
-- after a database restore.

CREATE FUNCTION is_retired(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.retirements WHERE destination_id = destination);
END $$;
COMMENT ON FUNCTION is_retired IS 'True from a destination''s retirement until it is enabled again.';
GRANT EXECUTE ON FUNCTION is_retired TO PUBLIC;

CREATE FUNCTION guard_retired() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF public.is_retired(NEW.destination_id) THEN
        RAISE EXCEPTION 'the destination is retired, and takes no new jobs' USING ERRCODE = 'WB020';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_retired IS
    'Refuses to queue a job for a retired destination. The jobs that an existing job creates for the files of its set, '
    'or for its pieces, are exempt.';

-- Members of a set and pieces are exempt, but their retries are not.
CREATE TRIGGER guard_retired_insert BEFORE INSERT ON export_jobs
FOR EACH ROW WHEN (
    NEW.status = 'Queued' AND (coalesce(NEW.member_of, NEW.piece_of) IS NULL OR NEW.replaces_job_id IS NOT NULL)
)
EXECUTE FUNCTION guard_retired();

CREATE TRIGGER guard_retired_move BEFORE UPDATE OF destination_id ON export_jobs FOR EACH ROW
    WHEN (NEW.destination_id <> OLD.destination_id) EXECUTE FUNCTION guard_retired();

CREATE FUNCTION is_still_served(served served_versions) RETURNS boolean LANGUAGE sql STABLE
    RETURN coalesce((SELECT stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds'
                     FROM hosts WHERE id = served.host_id),
                    served.recorded_at > statement_timestamp() - interval '30 seconds');
COMMENT ON FUNCTION is_still_served IS
    'True if the host that serves this version has not stopped, and was seen in the last 30 seconds. A host that is '
    'not yet in the table hosts counts from the time when it recorded the version.';
GRANT EXECUTE ON FUNCTION is_still_served TO PUBLIC;

CREATE FUNCTION disabled_by_recovery(destination uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    -- The recovery disables a destination if the restore has lost a person's decision about it, and marks that entry of
    -- the audit log with the key needs_person.
    SELECT CASE WHEN detail ? 'needs_person' THEN detail ->> 'reason' END
    FROM audit
    WHERE target = destination::text AND action IN ('disable_destination', 'retire_destination')
    ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION disabled_by_recovery IS
    'Returns the reason why the recovery after a restore disabled a destination. Null if it did not, or if a person '
    'has disabled or retired the destination since.';
GRANT EXECUTE ON FUNCTION disabled_by_recovery TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
