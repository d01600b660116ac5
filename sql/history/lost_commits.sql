-- Detects that the database may have lost commits in a restore or failover, which starts recovery mode.
--
-- The database's "history" is a pair of a system identifier and a timeline. Jobs, schedules, counters, ledgers and
-- automatic retries store the history in which they are known to be correct, as `known_system` and `known_timeline`. In
-- any other history they wait for a person.
--
-- A "witness" is a host's latest publish fence, which the host keeps in a file. A database that lacks this fence has
-- lost commits, even if its history is unchanged.

-- Loading a dump gives `export_jobs` another object id, and declaring a restore adds a random `mark`. Both are mixed
-- into the system identifier. Every comparison of histories thus notices them, and an advance acceptance of failovers,
-- which applies to one system identifier, does not cover them.
CREATE FUNCTION database_history(OUT system bigint, OUT timeline bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- `#` is exclusive or, so the identifier is unchanged while the object id is the original one and no restore was
    -- declared. The timeline is the first eight hexadecimal digits of the current WAL file's name.
    SELECT control.system_identifier
               # (origin.jobs_oid # 'public.export_jobs'::regclass::oid::bigint)
               # coalesce((SELECT mark FROM public.restores ORDER BY id DESC LIMIT 1), 0),
           ('x' || lpad(substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), 16, '0'))::bit(64)::bigint
    INTO STRICT system, timeline
    FROM pg_control_system() AS control, public.database_origin AS origin;
END $$;
COMMENT ON FUNCTION database_history IS
    'Returns the system identifier and timeline of this database. They change when commits may have been lost.';
GRANT EXECUTE ON FUNCTION database_history TO PUBLIC;

CREATE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- This is the usual case. But if the database has left its original history, even a job that was written in the
        -- present history may change only after an acceptance, which the last statement looks for.
        IF as_proof OR job IS NULL
           OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    IF job IS NULL THEN
        -- Only an advance acceptance of lossless failovers covers a row that is not a job. It does not cover a restore,
        -- or an earlier failover that came after the row was written and was accepted with possible losses.
        RETURN here.system = known_system AND EXISTS (
            SELECT FROM public.accepted_losses AS accepted
            WHERE accepted.in_advance AND accepted.fences_intact AND accepted.system = here.system
              AND NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                              WHERE lost.id < accepted.id AND lost.job_id IS NULL AND lost.system = here.system
                                AND NOT (lost.in_advance AND lost.fences_intact) AND lost.timeline > known_timeline));
    END IF;
    -- A job needs an acceptance, for itself or for all jobs, that was made in this history or in advance.
    RETURN EXISTS (
        SELECT FROM public.accepted_losses AS accepted
        WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
          AND accepted.system = here.system
          AND (accepted.timeline = here.timeline OR accepted.in_advance)
          AND (
              NOT as_proof
              OR (
                  accepted.fences_intact
                  AND (
                      accepted.job_id IS NOT NULL
                      -- An acceptance for all jobs is no proof if fences may have been lost at any time since the job
                      -- was last written, that is, on a later timeline or in another system.
                      OR NOT EXISTS (
                          SELECT FROM public.accepted_losses AS lost
                          WHERE NOT lost.fences_intact
                            AND (lost.job_id IS NULL OR lost.job_id = job)
                            AND (lost.system <> known_system OR lost.timeline > known_timeline)
                      )
                  )
              )
          )
    );
END $$;
COMMENT ON FUNCTION history_is_known IS
    'True if a row with this known_system and known_timeline can be trusted, because it was written in the present '
    'history or a person has accepted the loss. For a job, as_proof asks whether a missing publish fence proves that '
    'nothing was published, which requires an acceptance with fences_intact. If job is null, the row is a schedule, '
    'counter, ledger or automatic retry, which only an advance acceptance of lossless failovers covers.';
GRANT EXECUTE ON FUNCTION history_is_known TO PUBLIC;

CREATE FUNCTION installation_in_recovery_mode() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT (here.system, here.timeline) <> (origin.system, origin.timeline)
               AND NOT EXISTS (SELECT FROM public.accepted_losses AS accepted
                               WHERE accepted.job_id IS NULL AND accepted.system = here.system
                                 AND (accepted.timeline = here.timeline OR accepted.in_advance))
            FROM public.database_history() AS here, public.database_origin AS origin);
END $$;
COMMENT ON FUNCTION installation_in_recovery_mode IS
    'True from a restore or failover until a person accepts it for all jobs. New jobs wait too, because their delivery '
    'keys may have been used by jobs that the database has lost.';
GRANT EXECUTE ON FUNCTION installation_in_recovery_mode TO PUBLIC;

CREATE FUNCTION present_witness(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL
    )
       -- A person has accepted the loss for all jobs since this fence was committed.
       OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND recorded_at > fenced_at)
    THEN
        RETURN false;
    END IF;
    INSERT INTO public.forgotten_fences VALUES (attempt, job, present_witness.fenced_at) ON CONFLICT DO NOTHING;
    IF public.installation_in_recovery_mode() THEN
        RETURN FOUND;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (
        format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at),
        session_user
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION present_witness IS
    'Checks that the database has a publish fence that a host saw committed. If the fence is missing, records it in '
    'forgotten_fences, the list of publishes that are known to be lost, and declares a restore unless the installation '
    'is already in recovery mode. Returns true if the loss was not known before.';
GRANT EXECUTE ON FUNCTION present_witness TO waybill_api, waybill_corrector, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE FUNCTION may_have_lost_rules(destination uuid) RETURNS boolean
LANGUAGE sql STABLE
RETURN installation_in_recovery_mode()
    OR (
        -- A destination without an active version is new, and has no rules to lose.
        EXISTS (SELECT FROM destination_versions WHERE destination_id = destination AND active_since IS NOT NULL)
        AND EXISTS (
            SELECT FROM (SELECT * FROM accepted_losses WHERE job_id IS NULL ORDER BY id DESC LIMIT 1) AS accepted
            WHERE NOT (accepted.in_advance AND accepted.fences_intact)
              -- No host has served the destination since that acceptance. As in `is_still_served`, a host counts as
              -- running for 30 seconds after it was last seen.
              AND NOT EXISTS (
                  SELECT FROM served_versions AS served
                  LEFT JOIN hosts AS process ON process.id = served.host_id
                  WHERE served.destination_id = destination
                    AND (
                        served.recorded_at > accepted.recorded_at
                        OR process.stopped_at > accepted.recorded_at
                        OR (
                            process.stopped_at IS NULL
                            AND process.seen_at > accepted.recorded_at - interval '30 seconds'
                        )
                    )
              )
        )
    );
COMMENT ON FUNCTION may_have_lost_rules IS
    'True if a restore may have lost changes to a destination''s rules, the settings that are stored in the database. '
    'That holds in recovery mode, and afterwards until a host has served the destination again. A schedule or counter '
    'that appears during this time looks new, but may already have been in use after the backup.';

CREATE FUNCTION was_lost_since(moment timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN public.installation_in_recovery_mode()
        OR EXISTS (
            SELECT FROM public.accepted_losses
            WHERE job_id IS NULL
              AND NOT (in_advance AND fences_intact)
              AND recorded_at > moment
              AND NOT EXISTS (SELECT FROM public.recovered_losses WHERE loss_id = id AND NOT is_in_doubt)
        );
END $$;
COMMENT ON FUNCTION was_lost_since IS
    'True if a restore or failover may have lost publishes that happened after this moment. A loss does not count if '
    'everything was restored from the journals, or if it was accepted in advance as a lossless failover.';
GRANT EXECUTE ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
