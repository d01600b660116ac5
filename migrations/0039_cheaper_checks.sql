-- The same rules at less cost. PostgreSQL parses and plans a CHECK's expression, and a function in SQL, again for every
-- statement, but a function in PL/pgSQL once for a session.

CREATE FUNCTION job_is_consistent(job export_jobs) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    broken text := CASE
        WHEN job.status <> ALL ('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,Completed,OutcomeUnknown}') THEN 'status'
        WHEN job.failure_reason <> ALL ('{BuildFailed,AttemptsExhausted,NotDelivered,FinalNameOccupied,OriginalDelivered}') THEN 'failure_code'
        WHEN (job.status = 'Failed') <> (job.failure_reason IS NOT NULL) THEN 'failure'
        WHEN (job.status = 'Rejected') <> (job.rejection IS NOT NULL) THEN 'rejection'
        WHEN (job.replaces_job_id IS NULL) <> (job.replacement_reason IS NULL) THEN 'replacement'
        WHEN job.overwrite_agreement_ref IS NOT NULL AND job.replaces_job_id IS NULL THEN 'overwrite'
        WHEN job.cannot_upload_statement IS NOT NULL AND (job.replaces_job_id IS NULL OR job.cannot_upload_statement = '') THEN 'cannot_upload'
        WHEN job.version < 1 OR job.attempt_count < 0 OR job.sweep_count < 0 OR job.row_count < 0 THEN 'counts'
        -- An attempt owns the row exactly while it works; a terminal state keeps its id for audit.
        WHEN (job.status IN ('Running', 'Delivering')) <> (job.lease_expires_at IS NOT NULL) THEN 'lease'
        WHEN CASE WHEN job.status IN ('Queued', 'Canceled', 'Rejected') THEN job.attempt_id IS NOT NULL OR job.claimed_by IS NOT NULL
                  ELSE NOT job.delivery_forgotten AND (job.attempt_id IS NULL OR job.claimed_by IS NULL OR job.attempt_count < 1) END THEN 'attempt'
        WHEN (job.status = 'Canceled') <> (job.cancellation_request_id IS NOT NULL) THEN 'canceled'
        WHEN job.status = 'Stopped' AND job.stop_request_id IS NULL THEN 'stopped'
        WHEN job.stop_request_id IS NOT NULL AND job.status IN ('Queued', 'Canceled', 'Rejected', 'Delivering') THEN 'stop_queued'
        -- Cutoff 2 records all expected facts at once; nothing past it exists without them.
        WHEN num_nonnulls(job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at)
             NOT IN (0, 4) THEN 'expected'
        WHEN job.expected_file_bytes < 0 OR octet_length(job.expected_file_sha256) <> 32 OR job.expected_file_name = '' THEN 'expected_values'
        WHEN CASE WHEN job.status IN ('Delivering', 'Completed', 'OutcomeUnknown') THEN NOT job.delivery_forgotten AND job.delivery_authorized_at IS NULL
                  ELSE job.status <> 'Failed' AND job.delivery_authorized_at IS NOT NULL END THEN 'authorized'
        WHEN job.publish_intended_at IS NOT NULL AND job.delivery_authorized_at IS NULL THEN 'intended' END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE check_violation USING CONSTRAINT = 'ck_export_jobs_' || broken, MESSAGE = format('job %s violates ck_export_jobs_%s', job.id, broken);
    END IF;
    RETURN true;
END $$;

-- NOT VALID spares a scan under the lock: the rows have passed the same rules.
ALTER TABLE export_jobs
    ADD CONSTRAINT ck_export_jobs CHECK (job_is_consistent(export_jobs)) NOT VALID,
    DROP CONSTRAINT ck_export_jobs_status, DROP CONSTRAINT ck_export_jobs_failure_code, DROP CONSTRAINT ck_export_jobs_failure,
    DROP CONSTRAINT ck_export_jobs_rejection, DROP CONSTRAINT ck_export_jobs_replacement, DROP CONSTRAINT ck_export_jobs_overwrite,
    DROP CONSTRAINT ck_export_jobs_cannot_upload, DROP CONSTRAINT ck_export_jobs_counts, DROP CONSTRAINT export_jobs_row_count_check,
    DROP CONSTRAINT ck_export_jobs_lease, DROP CONSTRAINT ck_export_jobs_attempt, DROP CONSTRAINT ck_export_jobs_canceled,
    DROP CONSTRAINT ck_export_jobs_stopped, DROP CONSTRAINT ck_export_jobs_stop_queued, DROP CONSTRAINT ck_export_jobs_expected,
    DROP CONSTRAINT ck_export_jobs_expected_values, DROP CONSTRAINT ck_export_jobs_authorized, DROP CONSTRAINT ck_export_jobs_intended;

CREATE FUNCTION event_is_consistent(kind text, version integer, worker_id text, observed_by text, detail jsonb) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE
        WHEN kind = 'Claimed' THEN num_nulls(version, worker_id, detail) = 0
        WHEN kind IN ('DeliveryEvidence', 'ResolvedByRecovery', 'Reconciled', 'Corrected') THEN num_nulls(observed_by, detail) = 0
        WHEN kind IN ('PublishIntended', 'Finished') THEN detail IS NOT NULL
        WHEN kind IN ('StoppedByRecovery', 'RequeuedByRecovery') THEN observed_by IS NOT NULL
        ELSE kind IN ('DeliveryAuthorized', 'Stopped', 'Failed', 'ReleasedByWorker', 'AttemptsExhausted') END;
END $$;

ALTER TABLE export_attempt_events
    ADD CONSTRAINT ck_export_attempt_events CHECK (event_is_consistent(kind, version, worker_id, observed_by, detail)) NOT VALID,
    DROP CONSTRAINT ck_export_attempt_events_kind, DROP CONSTRAINT ck_export_attempt_events_claimed,
    DROP CONSTRAINT ck_export_attempt_events_observed, DROP CONSTRAINT ck_export_attempt_events_proof;

CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- The usual case. Otherwise the installation is free only by an acceptance, which the next statement finds.
        IF as_proof OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    RETURN EXISTS (SELECT FROM public.accepted_losses AS accepted
                   WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
                     AND accepted.system = here.system
                     AND (accepted.timeline = here.timeline OR accepted.standing)
                     AND (NOT as_proof
                          OR (accepted.fences_intact
                              AND (accepted.job_id IS NOT NULL
                                   -- Lost since the job was written last: on a later timeline, or in another system.
                                   OR NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                                                  WHERE NOT lost.fences_intact
                                                    AND (lost.job_id IS NULL OR lost.job_id = job)
                                                    AND (lost.system <> known_system OR lost.timeline > known_timeline))))));
END $$;
