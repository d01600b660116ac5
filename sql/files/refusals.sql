-- Files that an approver has refused. (Refusals by the partner are in sql/verdicts/.)
--
-- A refusal is stored as a cancellation request with `is_refusal`. It cancels the job, but the delivery is still owed.
-- A retry then builds the file again under the same delivery key.

CREATE FUNCTION is_refused(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN job.status = 'Canceled'
        AND EXISTS (
            SELECT FROM cancellation_requests
            WHERE tenant_id = job.tenant_id AND id = job.cancellation_request_id AND is_refusal
        );
END $$;
COMMENT ON FUNCTION is_refused IS 'True if the job has ended because an approver refused its file.';

CREATE FUNCTION refuse_file(of_job uuid, person text, why text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    this_job export_jobs;
BEGIN
    -- An approval takes this lock too, so only one of the two decisions is recorded.
    SELECT * INTO this_job FROM public.export_jobs WHERE id = of_job FOR NO KEY UPDATE;
    IF this_job.status <> 'Queued'
       OR public.job_in_recovery_mode(this_job)
       OR NOT EXISTS (SELECT FROM public.kept_files AS kept WHERE job_id = of_job AND public.awaits_approval(kept))
    THEN
        RETURN false;
    -- This cancels the other files of a set. HistoryUnknown means that one of them is in recovery mode.
    ELSIF public.cancel_members(of_job, person, why) = 'HistoryUnknown' THEN
        RETURN false;
    END IF;
    -- The argument true (as_refusal) records the cancellation as an approver's refusal.
    PERFORM public.cancel_single_job(this_job, person, why, true);
    RETURN true;
END $$;
COMMENT ON FUNCTION refuse_file IS
    'Refuses the kept file of a queued job, or all files of its set. It returns false, and changes nothing, unless '
    'they await an approval and are not in recovery mode.';
GRANT EXECUTE ON FUNCTION refuse_file TO PUBLIC;

CREATE FUNCTION separate_retry_of(job export_jobs) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.jobs_with_keys(
        job.tenant_id, ARRAY[job.delivery_key || '-retry', reverse(replace(job.id::text, '-', ''))]
    ) AS retry
    WHERE retry.replaces_job_id IS NULL AND retry.created_at > job.created_at AND NOT public.is_refused(job)
    LIMIT 1
$$;
COMMENT ON FUNCTION separate_retry_of IS
    'Returns the job, if any, that retried this canceled job as a separate delivery. Version 0.5.0 rebuilt an '
    'unapproved file that way, with "-retry" appended to the key, or with the reversed digits of the job''s id as the '
    'key. If such a job exists, another rebuild would send the data twice.';

CREATE FUNCTION ended_unapproved(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.status = 'Canceled'
        AND num_nonnulls(job.member_of, job.piece_of, job.resends) = 0
        AND (
            SELECT upload_id IS NULL FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
        )
        AND (
            is_refused(job)
            OR EXISTS (SELECT FROM kept_files AS kept WHERE job_id = job.id AND awaits_approval(kept))
        );
END $$;
COMMENT ON FUNCTION ended_unapproved IS
    'True if a job was refused or canceled while it awaited approval, and its file was built from queries. False for '
    'an uploaded file, a member of a set, a piece or a resend.';

CREATE FUNCTION can_be_rebuilt(original export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ended_unapproved(original) AND NOT EXISTS (SELECT FROM separate_retry_of(original));
END $$;
COMMENT ON FUNCTION can_be_rebuilt IS
    'True if a person may retry this job although it is canceled, because its file was never approved and no separate '
    'retry exists.';
GRANT EXECUTE ON FUNCTION can_be_rebuilt TO waybill_api, waybill_corrector;

CREATE FUNCTION must_be_rebuilt(tenant uuid, key text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    latest export_jobs := (SELECT one FROM jobs_with_keys(tenant, ARRAY[key]) AS one ORDER BY created_at DESC LIMIT 1);
BEGIN
    RETURN can_be_rebuilt(latest)
        AND NOT set_has_begun(coalesce(latest.replaces_job_id, latest.id))
        AND (is_refused(latest) OR arrival_of_delivery(tenant, key) = 'never');
END $$;
COMMENT ON FUNCTION must_be_rebuilt IS
    'True if the next job of a delivery must build new files, because the last ones were not approved. False if a '
    'member of its set may have arrived. If the job was canceled and not refused, it is also false if any earlier job '
    'of the delivery may have arrived.';
GRANT EXECUTE ON FUNCTION must_be_rebuilt TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION describe_refusal(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object('job', job.id, 'by', requested_by, 'reason', reason)
        FROM cancellation_requests
        WHERE tenant_id = job.tenant_id AND id = job.cancellation_request_id AND is_refusal
    );
END $$;
COMMENT ON FUNCTION describe_refusal IS 'Returns as JSON who refused a job''s file, and why. Null if nobody did.';
GRANT EXECUTE ON FUNCTION describe_refusal TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION describe_unapproved_file(this_job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    canceled export_jobs[] := ARRAY(
        SELECT one FROM jobs_with_keys(this_job.tenant_id, ARRAY[this_job.delivery_key]) AS one
        WHERE status = 'Canceled'
    );
BEGIN
    IF cardinality(canceled) = 0 THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object(
        'refusal', (
            SELECT describe_refusal(job)
            FROM unnest(canceled) AS job
            WHERE is_refused(job)
            ORDER BY created_at DESC LIMIT 1
        ),
        'original_can_be_rebuilt', EXISTS (
            SELECT FROM unnest(canceled) AS job WHERE replaces_job_id IS NULL AND can_be_rebuilt(job)
        ),
        'must_be_rebuilt', must_be_rebuilt(this_job.tenant_id, this_job.delivery_key),
        'separate_retry', (
            SELECT retry.id FROM unnest(canceled) AS job, separate_retry_of(job) AS retry WHERE ended_unapproved(job)
            LIMIT 1
        )
    );
END $$;
COMMENT ON FUNCTION describe_unapproved_file IS
    'Returns as JSON what policy and explanations need to know about a delivery''s unapproved files: the latest '
    'refusal, whether the file can or must be rebuilt, and the id of its separate retry (see separate_retry_of). Null '
    'if the delivery has no canceled job.';
GRANT EXECUTE ON FUNCTION describe_unapproved_file TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION refused_jobs_before(of_job uuid) RETURNS TABLE (job export_jobs, place bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    -- The job's own delivery, and those of its destination that have an open problem.
    keys text[] := ARRAY(
        SELECT this_job.delivery_key
        UNION
        SELECT delivery_key
        FROM problems
        WHERE tenant_id = this_job.tenant_id
          AND destination_id = this_job.destination_id
          AND closed_at IS NULL
          AND delivery_key IS NOT NULL
    );
BEGIN
    RETURN QUERY
    SELECT latest.one,
           row_number() OVER (
               ORDER BY (latest.one).delivery_key <> this_job.delivery_key, (latest.one).created_at DESC
           )
    FROM (
        -- Once a corrected file is approved, any problem that its delivery has later is not about the refusal.
        SELECT DISTINCT ON (delivery_key) one
        FROM jobs_with_keys(this_job.tenant_id, keys) AS one
        WHERE is_refused(one)
           OR delivery_key <> this_job.delivery_key
               AND EXISTS (SELECT FROM kept_files WHERE job_id = one.id AND approved_by IS NOT NULL)
        ORDER BY delivery_key, created_at DESC
    ) AS latest
    WHERE is_refused(latest.one)
    ORDER BY 2 LIMIT 5;
END $$;
COMMENT ON FUNCTION refused_jobs_before IS
    'Returns up to five jobs whose refused files an approver of this job should know of, in the order of `place`: the '
    'last refused one of its own delivery, and then those of its destination that still need attention, newest first.';
GRANT EXECUTE ON FUNCTION refused_jobs_before TO waybill_api;

CREATE FUNCTION compare_with_refused_files(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    own_batches bigint[] := ARRAY(
        SELECT id FROM row_batches WHERE job_id = of_job AND attempt_id = this_job.attempt_id
    );
BEGIN
    RETURN to_jsonb(ARRAY(
        SELECT describe_refusal(refused) || jsonb_build_object(
            'other_delivery', nullif(refused.delivery_key, this_job.delivery_key),
            'has_same_content', (
                SELECT digest = (SELECT digest FROM content_digests WHERE job_id = of_job)
                FROM content_digests
                WHERE job_id = refused.id
            ),
            -- A refused row is repeated if its current entry is in a batch of the new file. A query with send = "all"
            -- sends the same rows every time, so it is left out.
            'rows', (
                SELECT jsonb_build_object(
                    'refused', count(*),
                    'repeated', count(again.key),
                    'unchanged', count(*) FILTER (WHERE again.digest = entry.digest)
                )
                FROM row_batches AS batch
                CROSS JOIN LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
                LEFT JOIN LATERAL (
                    SELECT * FROM row_entries WHERE key = entry.key AND is_current LIMIT 1
                ) AS again ON again.batch_id = ANY (own_batches)
                WHERE batch.job_id = refused.id AND batch.send <> 'all'
                HAVING count(*) > 0
            )
        )
        FROM refused_jobs_before(of_job) AS earlier, unnest(ARRAY[earlier.job]) AS refused
        ORDER BY earlier.place
    ));
END $$;
COMMENT ON FUNCTION compare_with_refused_files IS
    'Compares what a running job has built with the files of refused_jobs_before. Returns a JSON array in their order. '
    'Each element has the keys of describe_refusal, other_delivery (the refused delivery''s key, or null if it is the '
    'job''s own), has_same_content and rows. rows counts the rows of the refused file (refused), those of them that '
    'the new file has too (repeated), and those that it has with the same values (unchanged).';
GRANT EXECUTE ON FUNCTION compare_with_refused_files TO waybill_worker;
