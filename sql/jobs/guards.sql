-- Constraints and triggers that protect jobs and their events, whichever statement changes them.
--
-- Each part of a host connects with its own database role. Each role may make only certain status changes, and record
-- only certain events. A job's "terms" are the fields that a person can edit: destination, scope and not_before.

CREATE FUNCTION job_is_consistent(job export_jobs) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    -- Each branch describes a violation, and gives the name of the rule.
    broken text := CASE
        WHEN job.status <> ALL ('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,Completed,OutcomeUnknown}')
            THEN 'status'
        WHEN job.failure_reason <> ALL (
            '{BuildFailed,AttemptsExhausted,NotDelivered,FinalNameOccupied,OriginalDelivered}'
        ) THEN 'failure_code'
        WHEN (job.status = 'Failed') <> (job.failure_reason IS NOT NULL) THEN 'failure'
        WHEN (job.status = 'Rejected') <> (job.rejection IS NOT NULL) THEN 'rejection'
        WHEN (job.replaces_job_id IS NULL) <> (job.replacement_reason IS NULL) THEN 'replacement'
        WHEN job.overwrite_agreement_ref IS NOT NULL AND job.replaces_job_id IS NULL THEN 'overwrite'
        WHEN job.cannot_upload_statement IS NOT NULL
            AND (job.replaces_job_id IS NULL OR job.cannot_upload_statement = '')
        THEN 'cannot_upload'
        WHEN job.version < 1 OR job.attempt_count < 0 OR job.sweep_count < 0 OR job.row_count < 0 THEN 'counts'
        WHEN job.completed_by_pieces THEN CASE
            WHEN job.status <> 'Completed'
                OR num_nonnulls(job.attempt_id, job.lease_expires_at, job.delivery_authorized_at) > 0
            THEN 'pieces'
        END
        -- A job has a lease exactly while an attempt works on it. A job that has ended keeps the attempt's id for the
        -- audit.
        WHEN (job.status IN ('Running', 'Delivering')) <> (job.lease_expires_at IS NOT NULL) THEN 'lease'
        WHEN CASE
            WHEN job.status IN ('Queued', 'Canceled', 'Rejected')
                THEN job.attempt_id IS NOT NULL OR job.claimed_by IS NOT NULL
            ELSE NOT job.delivery_forgotten
                AND (job.attempt_id IS NULL OR job.claimed_by IS NULL OR job.attempt_count < 1)
        END THEN 'attempt'
        WHEN (job.status = 'Canceled') <> (job.cancellation_request_id IS NOT NULL) THEN 'canceled'
        WHEN job.status = 'Stopped' AND job.stop_request_id IS NULL THEN 'stopped'
        WHEN job.stop_request_id IS NOT NULL AND job.status IN ('Queued', 'Canceled', 'Rejected', 'Delivering')
            THEN 'stop_queued'
        -- Cutoff 2 (the authorization to send) records these four columns together, and every later status needs them.
        WHEN num_nonnulls(
            job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at
        ) NOT IN (0, 4)
        THEN 'expected'
        WHEN job.expected_file_bytes < 0 OR octet_length(job.expected_file_sha256) <> 32 OR job.expected_file_name = ''
            THEN 'expected_values'
        WHEN CASE
            WHEN job.status IN ('Delivering', 'Completed', 'OutcomeUnknown')
                THEN NOT job.delivery_forgotten AND job.delivery_authorized_at IS NULL
            ELSE job.status <> 'Failed' AND job.delivery_authorized_at IS NOT NULL
        END THEN 'authorized'
        WHEN job.publish_intended_at IS NOT NULL AND job.delivery_authorized_at IS NULL THEN 'intended'
    END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE check_violation
            USING CONSTRAINT = 'ck_export_jobs_' || broken,
                  MESSAGE = format('job %s violates ck_export_jobs_%s', job.id, broken);
    END IF;
    RETURN true;
END $$;
COMMENT ON FUNCTION job_is_consistent IS
    'Checks the rules that every row of export_jobs must satisfy. Returns true, or raises check_violation with the '
    'name of the broken rule.';
GRANT EXECUTE ON FUNCTION job_is_consistent TO PUBLIC;

CREATE FUNCTION event_is_consistent(kind text, version integer, worker_id text, observed_by text, detail jsonb)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE
        WHEN kind = 'Claimed' THEN num_nulls(version, worker_id, detail) = 0
        WHEN kind IN ('DeliveryEvidence', 'ResolvedByRecovery', 'Reconciled', 'Corrected')
            THEN num_nulls(observed_by, detail) = 0
        WHEN kind IN ('PublishIntended', 'Finished') THEN detail IS NOT NULL
        WHEN kind IN ('StoppedByRecovery', 'RequeuedByRecovery') THEN observed_by IS NOT NULL
        ELSE kind IN ('DeliveryAuthorized', 'Stopped', 'Failed', 'ReleasedByWorker', 'AttemptsExhausted')
    END;
END $$;
COMMENT ON FUNCTION event_is_consistent IS
    'True if kind is a known kind of export_attempt_events, and the event has the fields that this kind requires.';
GRANT EXECUTE ON FUNCTION event_is_consistent TO PUBLIC;

-- Waybill's own errors have the SQLSTATE class WB:
-- - WB001: the role may not make this status transition.
-- - WB002: the job's identity would change.
-- - WB003: a field that describes the attempt is written at the wrong step.
-- - WB004: the job's terms may not change in this way.
-- - WB005: the role may not record this kind of event.
-- - WB006: the final name belongs to another delivery.
-- - WB007: the delivery's history was purged.
-- Higher numbers are raised in other folders, each with a message that explains it.
CREATE FUNCTION guard_export_jobs_insert() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (
        SELECT FROM public.allowed_transitions AS allowed
        WHERE allowed.role = current_user AND allowed.from_status IS NULL AND allowed.to_status = NEW.status
    ) THEN
        RAISE EXCEPTION '% may not create a job as %', current_user, NEW.status USING ERRCODE = 'WB001';
    END IF;
    IF NEW.version <> 1 OR NEW.attempt_count <> 0 OR NEW.sweep_count <> 0 THEN
        RAISE EXCEPTION 'a new job has version 1, no attempt and no sweep' USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_export_jobs_insert IS
    'Refuses a new job that the current database role may not create, or whose version and counters do not have their '
    'initial values.';

-- Automatic retries (`standing_order_id`), scheduled jobs (`occurrence`), members of a set, resends and pieces are
-- exempt. They are created by functions that run as the schema's owner, who is not in `allowed_transitions`.
CREATE TRIGGER guard_insert BEFORE INSERT ON export_jobs
FOR EACH ROW WHEN (
    NEW.standing_order_id IS NULL
    AND NEW.occurrence IS NULL
    AND NEW.member_of IS NULL
    AND NEW.resends IS NULL
    AND NEW.piece_of IS NULL
)
EXECUTE FUNCTION guard_export_jobs_insert();

CREATE FUNCTION guard_export_jobs_update() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (
        SELECT FROM public.allowed_transitions AS allowed
        WHERE allowed.role = current_user AND allowed.from_status = OLD.status AND allowed.to_status = NEW.status
    ) THEN
        RAISE EXCEPTION '% may not move a job from % to %', current_user, OLD.status, NEW.status
            USING ERRCODE = 'WB001';
    END IF;

    IF (
        NEW.id, NEW.tenant_id, NEW.delivery_key, NEW.replaces_job_id, NEW.created_by, NEW.created_at,
        NEW.replacement_reason, NEW.overwrite_agreement_ref
    ) IS DISTINCT FROM (
        OLD.id, OLD.tenant_id, OLD.delivery_key, OLD.replaces_job_id, OLD.created_by, OLD.created_at,
        OLD.replacement_reason, OLD.overwrite_agreement_ref
    ) THEN
        RAISE EXCEPTION 'the identity of job % never changes', OLD.id USING ERRCODE = 'WB002';
    END IF;

    -- Terms change only while queued, and then the version rises by one.
    IF (NEW.destination_id, NEW.scope, NEW.not_before) IS DISTINCT FROM (OLD.destination_id, OLD.scope, OLD.not_before)
       AND NEW.version <> OLD.version + 1 THEN
        RAISE EXCEPTION 'the terms of job % change only together with their version', OLD.id USING ERRCODE = 'WB004';
    END IF;
    IF NEW.version <> OLD.version
       AND (NEW.version <> OLD.version + 1 OR OLD.status <> 'Queued' OR NEW.status <> 'Queued')
    THEN
        RAISE EXCEPTION 'the version of job % rises by one, and only while it is queued', OLD.id
            USING ERRCODE = 'WB004';
    END IF;
    IF OLD.replaces_job_id IS NOT NULL AND NEW.destination_id <> OLD.destination_id THEN
        RAISE EXCEPTION 'replacement % keeps the destination of its original', OLD.id USING ERRCODE = 'WB004';
    END IF;

    -- Only a claim sets the attempt's id, and only a requeue clears it.
    IF NEW.attempt_id IS DISTINCT FROM OLD.attempt_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running')
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Queued') THEN
        RAISE EXCEPTION 'the attempt of job % changes only with a claim or a requeue', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF NEW.attempt_count <> OLD.attempt_count + (OLD.status = 'Queued' AND NEW.status = 'Running')::integer THEN
        RAISE EXCEPTION 'a claim, and nothing else, raises the attempt count of job %', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF (NEW.known_system, NEW.known_timeline) IS DISTINCT FROM (OLD.known_system, OLD.known_timeline)
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running') THEN
        RAISE EXCEPTION 'only a claim records the database of job % anew', OLD.id USING ERRCODE = 'WB003';
    END IF;

    -- A stop request is set once, and a later one does not replace it.
    IF NEW.stop_request_id IS DISTINCT FROM OLD.stop_request_id
       AND NOT (
           OLD.stop_request_id IS NULL
           AND OLD.status = 'Running'
           AND NEW.status = 'Running'
           AND current_user = 'waybill_api'
       )
    THEN
        RAISE EXCEPTION 'the stop request of job % is set once, by a cancellation that found it running', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    IF NEW.cancellation_request_id IS DISTINCT FROM OLD.cancellation_request_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Canceled') THEN
        RAISE EXCEPTION 'the cancellation request of job % is set with Queued to Canceled', OLD.id
            USING ERRCODE = 'WB003';
    END IF;

    IF (NEW.expected_file_name, NEW.expected_file_bytes, NEW.expected_file_sha256, NEW.delivery_authorized_at)
       IS DISTINCT FROM
       (OLD.expected_file_name, OLD.expected_file_bytes, OLD.expected_file_sha256, OLD.delivery_authorized_at)
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Delivering') THEN
        RAISE EXCEPTION 'the expected file of job % is recorded with Running to Delivering only', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    IF NEW.publish_intended_at IS DISTINCT FROM OLD.publish_intended_at
       AND NOT (OLD.publish_intended_at IS NULL AND OLD.status = 'Delivering' AND NEW.status = 'Delivering'
                AND current_user = 'waybill_worker') THEN
        RAISE EXCEPTION 'the publish fence of job % is set once, by the worker that is delivering it', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_export_jobs_update IS
    'Refuses a status transition that the current database role may not make, and any change to a column outside the '
    'step that is allowed to write it.';

-- Three changes are exempt, because they are made with the privileges of the schema's owner: closing a job whose
-- attempt a restore has lost, purging a job, and completing a run.
CREATE TRIGGER guard_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (NEW.delivery_forgotten = OLD.delivery_forgotten AND NEW.purged_at IS NULL
                       AND (NEW.completed_by_pieces IS NULL OR OLD.completed_by_pieces IS NOT NULL))
    EXECUTE FUNCTION guard_export_jobs_update();

CREATE FUNCTION guard_export_attempt_events() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.allowed_event_kinds AS allowed
                   WHERE allowed.role = current_user AND allowed.kind = NEW.kind) THEN
        RAISE EXCEPTION '% may not record %', current_user, NEW.kind USING ERRCODE = 'WB005';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_export_attempt_events IS 'Refuses event kinds that the current database role may not record.';

CREATE TRIGGER guard_insert BEFORE INSERT ON export_attempt_events
FOR EACH ROW
EXECUTE FUNCTION guard_export_attempt_events();

CREATE FUNCTION guard_purged() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- After marking a job as purged, the purge still has to mask a piece's value in the file name, which it replaces
    -- with *** (see sql/pieces/values.sql).
    IF NEW.expected_file_name <> OLD.expected_file_name
       AND NEW.expected_file_name LIKE '%***%'
       AND to_jsonb(NEW) - 'expected_file_name' = to_jsonb(OLD) - 'expected_file_name'
    THEN
        RETURN NEW;
    END IF;
    -- A person's retry has locked the original job, so it cannot run at the same time as a purge of that job.
    IF TG_OP = 'UPDATE' OR (SELECT purged_at FROM export_jobs WHERE id = NEW.replaces_job_id) IS NOT NULL THEN
        RAISE EXCEPTION 'the history of this delivery was purged' USING ERRCODE = 'WB007';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_purged IS
    'Refuses to change or replace a purged job, because its scope and the evidence needed for a decision are gone.';

CREATE TRIGGER guard_purged_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (OLD.purged_at IS NOT NULL) EXECUTE FUNCTION guard_purged();

CREATE TRIGGER guard_purged_insert BEFORE INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_purged();
