-- More ways to notice that the database has forgotten commits, and a hold that covers the whole installation.

DO $$
BEGIN
    PERFORM database_history();
EXCEPTION WHEN OTHERS THEN
    RAISE EXCEPTION 'this server does not tell its identity and log position (%), by which Waybill notices a restore; every login must be able to call pg_control_system, pg_current_wal_lsn and pg_walfile_name (on Aurora, try wal_level = logical)', SQLERRM;
END $$;

CREATE TABLE database_origin (
    only_row  boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    system    bigint NOT NULL,
    timeline  bigint NOT NULL,
    jobs_oid  bigint NOT NULL
);
COMMENT ON TABLE database_origin IS 'The one history that needs no acceptance. In any other, the installation is held until a person accepts it.';
COMMENT ON COLUMN database_origin.only_row IS 'Keeps the table to one row.';
COMMENT ON COLUMN database_origin.system IS 'The system of the newest job when this table was made, or else of the database.';
COMMENT ON COLUMN database_origin.timeline IS 'Its timeline.';
COMMENT ON COLUMN database_origin.jobs_oid IS 'The object id that export_jobs had then. Loading a dump gives it another.';

INSERT INTO database_origin (system, timeline, jobs_oid)
SELECT coalesce(newest.known_system, here.system), coalesce(newest.known_timeline, here.timeline),
       'export_jobs'::regclass::oid::bigint
FROM database_history() AS here
LEFT JOIN (SELECT known_system, known_timeline FROM export_jobs ORDER BY created_at DESC LIMIT 1) AS newest ON true;

CREATE TABLE restores (
    id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    mark         bigint NOT NULL DEFAULT uuid_hash_extended(gen_random_uuid(), 0) & 9223372036854775807,
    statement    text NOT NULL,
    declared_by  text NOT NULL,
    recorded_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT ck_restores_words CHECK (statement <> '' AND declared_by <> '')
);
COMMENT ON TABLE restores IS 'Restores that the database could not notice itself: declared by a person, or shown by a host''s witness. Append-only.';
COMMENT ON COLUMN restores.id IS 'Their order.';
COMMENT ON COLUMN restores.mark IS 'Random, so that two restores of one backup begin different histories.';
COMMENT ON COLUMN restores.statement IS 'What happened, or what was found.';
COMMENT ON COLUMN restores.declared_by IS 'The person, or the login that brought the witness.';
COMMENT ON COLUMN restores.recorded_at IS 'When it was declared.';

GRANT SELECT ON database_origin, restores
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (statement, declared_by) ON restores TO waybill_corrector;

-- A loaded dump and a declared restore make another system of it, so all that compares histories notices them, and no
-- standing acceptance of failovers covers them.
CREATE OR REPLACE FUNCTION database_history(OUT system bigint, OUT timeline bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT control.system_identifier
               # (origin.jobs_oid # 'public.export_jobs'::regclass::oid::bigint)
               # coalesce((SELECT mark FROM public.restores ORDER BY id DESC LIMIT 1), 0),
           ('x' || lpad(substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), 16, '0'))::bit(64)::bigint
    INTO STRICT system, timeline
    FROM pg_control_system() AS control, public.database_origin AS origin;
END $$;

CREATE FUNCTION installation_is_held() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT (here.system, here.timeline) <> (origin.system, origin.timeline)
               AND NOT EXISTS (SELECT FROM public.accepted_losses AS accepted
                               WHERE accepted.job_id IS NULL AND accepted.system = here.system
                                 AND (accepted.timeline = here.timeline OR accepted.standing))
            FROM public.database_history() AS here, public.database_origin AS origin);
END $$;
COMMENT ON FUNCTION installation_is_held() IS 'True from a restore or failover until a person accepts it for all jobs. New jobs wait too, because their keys may have been used and forgotten.';

CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT (here.system = known_system AND here.timeline = known_timeline AND (as_proof OR NOT installation_is_held()))
        OR EXISTS (SELECT FROM accepted_losses AS accepted
                   WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
                     AND accepted.system = here.system
                     AND (accepted.timeline = here.timeline OR accepted.standing)
                     AND (NOT as_proof
                          OR (accepted.fences_intact
                              AND (accepted.job_id IS NOT NULL
                                   -- Lost since the job was written last: on a later timeline, or in another system.
                                   OR NOT EXISTS (SELECT FROM accepted_losses AS lost
                                                  WHERE NOT lost.fences_intact
                                                    AND (lost.job_id IS NULL OR lost.job_id = job)
                                                    AND (lost.system <> known_system OR lost.timeline > known_timeline))))))
    FROM database_history() AS here;
END;

CREATE FUNCTION present_witness(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL)
       -- A person has spoken of the loss since, or is about to.
       OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND recorded_at > fenced_at)
       OR public.installation_is_held() THEN
        RETURN false;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at), session_user);
    RETURN true;
END $$;
COMMENT ON FUNCTION present_witness(uuid, uuid, timestamptz) IS 'Takes a publish fence that a host saw committed. If the database has forgotten it, records a restore and answers true.';
REVOKE EXECUTE ON FUNCTION present_witness(uuid, uuid, timestamptz) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION present_witness(uuid, uuid, timestamptz)
    TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector;

-- A held job that the partner has. The attempt that delivered it is forgotten, so its row may show none.
ALTER TABLE export_jobs
    ADD COLUMN delivery_forgotten boolean NOT NULL DEFAULT false,
    DROP CONSTRAINT ck_export_jobs_attempt,
    ADD CONSTRAINT ck_export_jobs_attempt CHECK (
        CASE WHEN status IN ('Queued', 'Canceled', 'Rejected') THEN attempt_id IS NULL AND claimed_by IS NULL
             ELSE delivery_forgotten OR (attempt_id IS NOT NULL AND claimed_by IS NOT NULL AND attempt_count >= 1) END),
    DROP CONSTRAINT ck_export_jobs_authorized,
    ADD CONSTRAINT ck_export_jobs_authorized CHECK (
        CASE WHEN status IN ('Delivering', 'Completed', 'OutcomeUnknown')
                 THEN delivery_forgotten OR delivery_authorized_at IS NOT NULL
             WHEN status = 'Failed' THEN true
             ELSE delivery_authorized_at IS NULL END);
COMMENT ON COLUMN export_jobs.delivery_forgotten IS 'A person closed the job as delivered after a restore. No login can write it; close_held_job does.';

CREATE OR REPLACE TRIGGER guard_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (NEW.delivery_forgotten = OLD.delivery_forgotten) EXECUTE FUNCTION guard_export_jobs_update();

CREATE FUNCTION close_held_job(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL,
                                  failure_reason = NULL
    WHERE tenant_id = tenant AND id = job
      AND ((status IN ('Queued', 'Running', 'Delivering')
            AND NOT public.history_is_known(id, known_system, known_timeline, false))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_held_job(uuid, uuid) IS 'The one change of state outside allowed_transitions, possible only for a job that a restore affected.';
REVOKE EXECUTE ON FUNCTION close_held_job(uuid, uuid) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_held_job(uuid, uuid) TO waybill_corrector;
