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
