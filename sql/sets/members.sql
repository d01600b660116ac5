-- A set is a delivery of several files, which are sent in a fixed order. It is canceled as a whole or not at all.
--
-- The job that builds the set (the set's own job) sends the last file. Each earlier file is sent by a member, a job
-- with its own delivery key whose `member_of` refers to the set's original job. That job's id also identifies the set,
-- and is what the parameter of_set means.
--
-- A file's place is its number in the sending order, from 1.

CREATE FUNCTION is_discarded(member export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS rebuild
        WHERE rebuild.tenant_id = member.tenant_id
          AND rebuild.delivery_key = public.main_delivery_key(member)
          AND rebuild.builds_anew
          AND rebuild.created_at > member.created_at
    );
END $$;
COMMENT ON FUNCTION is_discarded IS
    'True for a canceled member whose set was not approved, and has since been built again with new members.';
GRANT EXECUTE ON FUNCTION is_discarded TO PUBLIC;

CREATE FUNCTION members_of(of_set uuid) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.export_jobs AS member
    WHERE member_of = of_set
      AND replaces_job_id IS NULL
      -- Only a canceled member can be discarded, and CASE avoids the call for all others.
      AND CASE WHEN status = 'Canceled' THEN NOT public.is_discarded(member) ELSE true END
$$;
COMMENT ON FUNCTION members_of IS 'The original job of each file of a set, apart from the last file.';
GRANT EXECUTE ON FUNCTION members_of TO PUBLIC;

CREATE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.member_of IS NOT NULL AND job.status <> 'Canceled' THEN
        RETURN job.member_of;
    ELSIF job.member_of IS NULL AND job.piece_of IS NOT NULL THEN
        -- A piece has no members, which saves a lookup for each of the many pieces of a run.
        RETURN NULL;
    END IF;
    RETURN (SELECT member_of FROM public.members_of(coalesce(job.member_of, job.replaces_job_id, job.id)) LIMIT 1);
END $$;
COMMENT ON FUNCTION set_of IS
    'The original job of the set to which this job belongs, as a member or as the set''s own job. Null outside a set.';
GRANT EXECUTE ON FUNCTION set_of TO PUBLIC;

-- Sorting is off, because a plan that was cached while the tenant had few jobs could read all of them through another
-- index, and sort them.
CREATE FUNCTION jobs_with_keys(tenant uuid, keys text[]) RETURNS SETOF export_jobs
LANGUAGE plpgsql STABLE ROWS 10 SET enable_sort = off AS $$
BEGIN
    RETURN QUERY
    SELECT job.*
    -- The subquery hides the number of keys. PostgreSQL would otherwise plan each call again.
    FROM unnest((SELECT keys)) AS key,
         LATERAL (
             -- The equality is written as a range with ORDER BY, so that only the index on keys can avoid a sort.
             SELECT * FROM public.export_jobs WHERE tenant_id = tenant AND delivery_key BETWEEN key AND key
             ORDER BY delivery_key
         ) AS job;
END $$;
COMMENT ON FUNCTION jobs_with_keys IS
    'Returns all jobs that have one of these delivery keys, which must be distinct. It looks up each key separately, '
    'because with ANY, a plan that was cached while the tenant had few jobs would read all of them.';
GRANT EXECUTE ON FUNCTION jobs_with_keys TO PUBLIC;

CREATE FUNCTION main_delivery_key(job export_jobs) RETURNS text LANGUAGE sql STABLE
RETURN coalesce((SELECT delivery_key FROM export_jobs WHERE id = (job).member_of), (job).delivery_key);
COMMENT ON FUNCTION main_delivery_key IS
    'Returns the delivery key under which people see a job: the key of its set for a member, and otherwise its own.';
GRANT EXECUTE ON FUNCTION main_delivery_key TO PUBLIC;

CREATE FUNCTION jobs_of_set(of_set uuid) RETURNS TABLE (place integer, job export_jobs) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT
        (
            row_number() OVER (
                ORDER BY (
                    SELECT position_in_set
                    FROM public.deliveries
                    WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
                ) NULLS LAST
            )
        )::integer,
        (
            SELECT one
            FROM public.export_jobs AS one
            WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
            ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1
        )
    FROM (
        SELECT tenant_id, delivery_key
        FROM public.members_of(of_set)
        UNION ALL
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE id = of_set
    ) AS original
    ORDER BY 1;
END $$;
COMMENT ON FUNCTION jobs_of_set IS
    'Returns a row for each file of a set, in sending order, with the job that determines the file''s status: a '
    'Completed job, else one with an unknown outcome, else the newest. For a job outside a set, it returns one row.';
GRANT EXECUTE ON FUNCTION jobs_of_set TO PUBLIC;

CREATE FUNCTION add_member(set_job export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid
LANGUAGE plpgsql AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- Keys that people choose cannot contain a slash, so this key is free. A set that is built again continues the
    -- numbering after its discarded members.
    key text := set_job.delivery_key || '/'
        || (SELECT count(*) + 1 FROM export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL);
BEGIN
    -- A member inherits the set's `not_after`, unless a person has retried the set. File names and acknowledgments show
    -- the set's key.
    INSERT INTO deliveries (
        tenant_id, delivery_key, original_job_id, not_after, partner_key, position_in_set, resend_reason
    )
    SELECT tenant_id, key, member,
           CASE WHEN set_job.replaces_job_id IS NULL OR set_job.standing_order_id IS NOT NULL THEN not_after END,
           coalesce(partner_key, delivery_key), place, resend_reason
    FROM deliveries
    WHERE tenant_id = set_job.tenant_id AND delivery_key = set_job.delivery_key;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
        known_system, known_timeline, trace_parent, member_of, resends, built_by
    )
    SELECT member, set_job.tenant_id, 'Queued', 1, set_job.destination_id, set_job.scope, set_job.priority, key,
           set_job.created_by, clock_timestamp(), system, timeline, set_job.trace_parent, of_set, resent,
           set_job.built_by
    FROM database_history();
    PERFORM wake_job(member);
    RETURN member;
END $$;
COMMENT ON FUNCTION add_member IS
    'Creates and wakes the job that sends the file at this place in a set, and returns its id. set_job is the set''s '
    'own job. If the set is a resend, resent is the original job of the file that is sent again.';

CREATE FUNCTION set_has_begun(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS member
        WHERE member_of = of_set
          AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten)
          AND (public.arrival_of(member)).arrival <> 'never'
    );
END $$;
COMMENT ON FUNCTION set_has_begun IS 'True if a member of the set has reached the partner, or may have.';
GRANT EXECUTE ON FUNCTION set_has_begun TO PUBLIC;

CREATE FUNCTION set_has_ended(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.jobs_of_set(of_set)
                   WHERE (job).status IN ('Canceled', 'Rejected', 'Stopped') OR (job).stop_request_id IS NOT NULL);
END $$;
COMMENT ON FUNCTION set_has_ended IS
    'True if a file of the set was canceled, rejected or stopped, or is being stopped, so that the set cannot be '
    'completed.';
GRANT EXECUTE ON FUNCTION set_has_ended TO PUBLIC;

CREATE FUNCTION set_given_up_by(of_set uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    set_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_set);
BEGIN
    RETURN (
        SELECT person
        FROM (
            SELECT requested_by, recorded_at
            FROM export_jobs AS one
            JOIN cancellation_requests AS request ON request.tenant_id = one.tenant_id AND request.job_id = one.id
            WHERE one.tenant_id = set_job.tenant_id AND one.delivery_key = set_job.delivery_key
            UNION ALL
            -- Giving up a delivery closes its problem as 'dismissed'.
            SELECT given_up_by, closed_at
            FROM problems
            WHERE tenant_id = set_job.tenant_id
              AND delivery_key = set_job.delivery_key
              AND closed_as = 'dismissed'
              AND state = 'failed'
        ) AS decision (person, at)
        -- If a person has retried a file of the set since, that later decision overrides this one.
        WHERE NOT EXISTS (
            SELECT FROM jobs_of_set(of_set)
            WHERE (job).replaces_job_id IS NOT NULL
              AND (job).standing_order_id IS NULL
              AND (job).created_at > decision.at
        )
        ORDER BY at DESC LIMIT 1
    );
END $$;
COMMENT ON FUNCTION set_given_up_by IS
    'Returns the person who has canceled a set or given it up after a failure, or null. Such a set ends as soon as one '
    'of its files has failed.';
GRANT EXECUTE ON FUNCTION set_given_up_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION set_can_be_completed(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_or((job).status <> 'Completed' AND (job).member_of IS NULL)
            AND NOT public.set_has_ended(of_set)
            AND (NOT bool_or((job).status = 'Failed') OR public.set_given_up_by(of_set) IS NULL)
        FROM public.jobs_of_set(of_set)
    );
END $$;
COMMENT ON FUNCTION set_can_be_completed IS 'True while the last file of a set has not arrived, and still may.';
GRANT EXECUTE ON FUNCTION set_can_be_completed TO PUBLIC;

CREATE FUNCTION is_unconfirmed_member(sender export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF sender.member_of IS NULL OR sender.status <> 'Completed' THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
            SELECT FROM jobs_with_keys(sender.tenant_id, ARRAY[main_delivery_key(sender)]) AS last
            WHERE status = 'Completed'
              -- If the last file has no rows of its own (in `row_files`), it is a list of the set's files. By refusing
              -- it, the partner may have refused the whole set.
              AND (
                  NOT partner_has_refused(last)
                  OR EXISTS (
                      SELECT FROM kept_files JOIN row_files USING (upload_id)
                      WHERE job_id = last.id AND NOT isempty(positions)
                  )
              )
        )
        AND NOT EXISTS (
            SELECT FROM job_answers WHERE job_id = sender.id AND result IN ('accepted', 'partly_accepted', 'refused')
        )
        AND NOT EXISTS (
            SELECT FROM export_attempt_events
            WHERE job_id = sender.id
              AND detail @? '$.acknowledgments[*] ? (@.says == "accepted" || @.says == "refused")'
        );
END $$;
COMMENT ON FUNCTION is_unconfirmed_member IS
    'True if a member''s file has arrived that the partner has neither accepted nor refused, and the last file of its '
    'set is missing or is a refused list of files. A partner who waits for the last file has then processed none of '
    'its rows.';
GRANT EXECUTE ON FUNCTION is_unconfirmed_member TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION cancel_single_job(job export_jobs, person text, why text, as_refusal boolean DEFAULT NULL) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    request uuid := gen_random_uuid();
BEGIN
    -- The `found_` columns record the state in which the request found the job.
    INSERT INTO public.cancellation_requests (
        tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
        found_delivery_authorized_at, is_refusal
    )
    VALUES (
        job.tenant_id, request, job.id, person, why,
        CASE job.status
            WHEN 'Queued' THEN 'CanceledWhileQueued'
            WHEN 'Running' THEN 'StopRequested'
            ELSE 'AlreadyEnded'
        END,
        job.status, job.attempt_id, job.attempt_count, job.delivery_authorized_at, as_refusal
    );
    IF job.status = 'Queued' THEN
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = job.id;
    ELSIF job.status = 'Running' THEN
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = job.id;
    END IF;
END $$;
COMMENT ON FUNCTION cancel_single_job IS
    'Records a cancellation request for one job, and cancels the job if it is queued, or asks it to stop if it is '
    'running. It is used for the members of a set, the pieces of a run, and with as_refusal for a file that an '
    'approver refused. The caller must hold the job''s row lock.';
GRANT EXECUTE ON FUNCTION cancel_single_job TO PUBLIC;

CREATE FUNCTION cancel_members(of_job uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := (SELECT public.set_of(one) FROM public.export_jobs AS one WHERE id = of_job AND member_of IS NULL);
BEGIN
    IF of_set IS NULL THEN
        RETURN public.cancel_pieces(of_job, person, why);
    END IF;
    -- A member that is about to be authorized to send (cutoff 2) either waits for these locks, or has committed, in
    -- which case the next statement sees it.
    PERFORM FROM public.export_jobs WHERE member_of = of_set ORDER BY id FOR NO KEY UPDATE;
    IF public.set_has_begun(of_set) THEN
        PERFORM public.wake_set(of_set);
        RETURN 'TooLate';
    ELSIF EXISTS (
        SELECT FROM public.export_jobs AS one WHERE member_of = of_set AND public.job_in_recovery_mode(one)
    ) THEN
        RETURN 'HistoryUnknown';
    END IF;
    PERFORM public.cancel_single_job(member, person, why) FROM public.export_jobs AS member
    WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL;
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION cancel_members IS
    'Cancels all members of the set of of_job, or none. Returns Done, TooLate if a member may have arrived, or '
    'HistoryUnknown if one is in recovery mode. For any job but a set''s own, it returns the result of cancel_pieces. '
    'The caller must hold the row lock of of_job.';
GRANT EXECUTE ON FUNCTION cancel_members TO PUBLIC;

CREATE FUNCTION wake_set(of_set uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM wake_job(id)
    FROM (SELECT (job).id FROM jobs_of_set(of_set) WHERE (job).status = 'Queued' ORDER BY place LIMIT 1) AS next;
END $$;
COMMENT ON FUNCTION wake_set IS
    'Wakes the first queued job of a set. When that job ends, it wakes the next. For a job outside a set, such as a '
    'run, it wakes the delivery''s job if that is queued.';
GRANT EXECUTE ON FUNCTION wake_set TO waybill_api;

CREATE FUNCTION advance_set(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := set_of(changed);
BEGIN
    IF changed.piece_of IS NOT NULL THEN
        PERFORM end_piece(changed, former.status);
    END IF;
    -- A job that goes back to the queue has its own wake-up and delay, so the set is not woken. The exception is the
    -- set's own job, which goes back after building the files, when the first member can start.
    IF of_set IS NOT NULL AND (changed.status <> 'Queued' OR (changed.member_of IS NULL AND NOT set_has_begun(of_set)))
    THEN
        PERFORM wake_set(of_set);
    END IF;
END $$;
COMMENT ON FUNCTION advance_set IS
    'Wakes the next job of a set or a run when one of its jobs ends. former and changed are that job''s row before and '
    'after the change.';
