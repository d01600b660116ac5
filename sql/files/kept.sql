-- Kept files are built files that Waybill stores, so that they can be approved, downloaded or sent again with the same
-- bytes.
--
-- A member is a job that sends one file of a set (see sql/sets/members.sql). A resend is a new delivery of a file that
-- was delivered before.

CREATE FUNCTION note_content(of_job uuid, attempt uuid, input_digest bytea)
RETURNS TABLE (earlier_job uuid, earlier_key text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = of_job AND attempt_id = attempt AND status = 'Running'
    );
BEGIN
    IF this_job.id IS NULL THEN
        RETURN;
    END IF;
    -- If two jobs record the same content at the same moment, this lock makes the second one see the first. The seed 3
    -- separates it from other kinds of advisory lock.
    PERFORM pg_advisory_xact_lock(hashtextextended(input_digest::text, 3));
    INSERT INTO content_digests AS noted (job_id, destination_id, digest)
    VALUES (this_job.id, this_job.destination_id, input_digest)
    ON CONFLICT (job_id) DO UPDATE
    SET digest = excluded.digest, noted_at = excluded.noted_at
    WHERE noted.digest <> excluded.digest;
    RETURN QUERY
    SELECT job.id, job.delivery_key
    FROM content_digests AS other CROSS JOIN LATERAL (SELECT * FROM export_jobs WHERE id = other.job_id OFFSET 0) AS job
    WHERE other.destination_id = this_job.destination_id AND other.digest = input_digest
      AND job.delivery_key <> this_job.delivery_key
      AND other.noted_at < (SELECT noted_at FROM content_digests WHERE job_id = this_job.id)
      AND (job.status NOT IN ('Canceled', 'Rejected', 'Stopped') OR set_has_begun(set_of(job)))
    ORDER BY other.noted_at DESC LIMIT 1;
END $$;
COMMENT ON FUNCTION note_content IS
    'Detects duplicate content. It records input_digest, the digest of the input of a job''s builder, and returns the '
    'latest earlier delivery to the destination that has the same digest and was sent or may still be sent. Returns no '
    'row if there is none, or if this attempt does not own the job.';
GRANT EXECUTE ON FUNCTION note_content TO waybill_worker;

CREATE FUNCTION keep_files(of_job uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs;
    stored uuid[] := ARRAY(SELECT DISTINCT id FROM jsonb_populate_recordset(NULL::kept_files, files),
                                                   unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id]) AS id
                           WHERE id IS NOT NULL);
    total integer := jsonb_array_length(files);
    fixed boolean;
    file kept_files;
BEGIN
    -- A cancellation takes this lock too. So it either sees the member jobs that are created below, or commits first
    -- and prevents their creation.
    SELECT * INTO this_job
    FROM export_jobs
    WHERE id = of_job AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    IF NOT FOUND OR job_in_recovery_mode(this_job) THEN
        RETURN 'NotOwner';
    ELSIF this_job.stop_request_id IS NOT NULL THEN
        RETURN 'StopRecorded';
    ELSIF EXISTS (SELECT FROM kept_files WHERE job_id = of_job AND is_fixed) THEN
        -- The worker is repeating its call, because the reply to the first one was lost.
        RETURN 'Waits';
    ELSIF cardinality(stored) <> (
        SELECT count(*)
        FROM (
            SELECT FROM uploads WHERE id = ANY (stored) AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE
        ) AS complete
    ) THEN
        RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    second_person := second_person OR kept_file_rules_of(this_job) @> '{"approval": true}';
    -- A file that waits for an approval, or belongs to a set, is sent by a later attempt, which must not build it
    -- again.
    fixed := second_person OR why IS NOT NULL OR total > 1;
    DELETE FROM kept_files WHERE job_id = of_job;
    FOR place IN 1..total LOOP
        file := jsonb_populate_record(NULL::kept_files, files -> (place - 1));
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
            waits_because, approval_causes, needs_second_person, rows_upload_id
        )
        VALUES (
            CASE
                WHEN place = total THEN of_job
                ELSE add_member(this_job, coalesce(this_job.replaces_job_id, of_job), place, NULL)
            END,
            file.upload_id, file.clear_upload_id, file.name, file.member, file.part, file.row_count,
            (SELECT serial FROM order_positions WHERE original_job_id = coalesce(this_job.replaces_job_id, of_job)),
            file.is_encrypted, fixed, keep_for, why, file.approval_causes, second_person, file.rows_upload_id
        );
    END LOOP;
    PERFORM announce_wait_for_approval(of_job);
    RETURN CASE WHEN fixed THEN 'Waits' ELSE 'Leaves' END;
END $$;
COMMENT ON FUNCTION keep_files IS
    'Records the stored files that an attempt has built. files is an array in sending order, whose keys are columns of '
    'kept_files. of_job gets the last file, and a member job is created for each of the others. keep_for is how long '
    'they are kept after sending, second_person says that the host''s version of the destination requires approval, '
    'and why is the reason why a suspicious file needs approval, or null. Returns Leaves if the attempt may go on to '
    'send the file, and Waits if the job must go back to the queue to wait for an approval or for its members. '
    'NotOwner (the attempt does not own the job, or the job is in recovery mode) and StopRecorded (a stop was '
    'requested) mean that nothing was recorded.';
GRANT EXECUTE ON FUNCTION keep_files TO waybill_worker;

CREATE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (
        SELECT one
        FROM public.export_jobs AS one
        WHERE tenant_id = tenant AND delivery_key = key
        ORDER BY created_at DESC LIMIT 1
    ) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement gets the original job's scope. If the latest job was edited to another scope, its file does not
      -- fit.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- The file cannot be reused if its rows must not be sent, for example because another file has them.
      AND NOT EXISTS (
          SELECT FROM public.row_files
          WHERE upload_id = kept.upload_id
            AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL
      )
      AND NOT public.set_is_superseded(one)
      AND NOT public.must_be_rebuilt(tenant, key)
      -- A run that is reported as canceled has sent nothing, and retrying one of its pieces must not change that.
      AND (
          (one).piece_of IS NULL
          OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped'))
      )
      -- After a failed build, the file or its name may be the cause, so it is built again. A set or a resend cannot be
      -- built again, and keeps its file.
      AND (
          (one).failure_reason IS DISTINCT FROM 'BuildFailed'
          OR (one).resends IS NOT NULL
          OR public.set_of(one) IS NOT NULL
      );
END $$;
COMMENT ON FUNCTION file_for_replacement IS
    'Returns the kept file that a replacement of this delivery would send. No row if there is none, or if it cannot be '
    'reused.';
GRANT EXECUTE ON FUNCTION file_for_replacement TO PUBLIC;

CREATE FUNCTION discard_kept_file(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The "terms" in the message are the fields that a person can edit.
    IF coalesce(former.resends, former.piece_of, set_of(former)) IS NOT NULL
       OR (
           SELECT last_piece FROM deliveries WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key
       ) IS NOT NULL
    THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', former.id
            USING ERRCODE = 'WB004';
    ELSIF (changed.scope, changed.destination_id) <> (former.scope, former.destination_id) THEN
        IF former.destination_id <> changed.destination_id
           AND (
               kept_file_rules_of(former) @> '{"approval": true}'
               OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)
           )
        THEN
            -- Store the requirement with the delivery, so that moving a job is not a way around its approval.
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object(
                'approval', true,
                'independent_approver', kept_file_rules_of(former) -> 'independent_approver'
            ))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
COMMENT ON FUNCTION discard_kept_file IS
    'Called when a job is edited, with its row before and after the edit. If the scope or destination has changed, it '
    'discards the kept file and its approval. A job that moves to another destination still needs approval if it did '
    'before. Raises an error for a resend, set, run or piece, whose files are already built.';

CREATE FUNCTION kept_until(upload uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
        FROM public.kept_files AS kept
        CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
        WHERE upload IN (kept.upload_id, kept.clear_upload_id, kept.rows_upload_id)
          AND (
              job.status = 'Completed'
              OR job.publish_intended_at IS NOT NULL
              -- A restore has lost the attempts of this member's set, and a person has closed the set as delivered.
              OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)
          )
    );
END $$;
COMMENT ON FUNCTION kept_until IS
    'Returns when stored content may be removed under the keep_files setting, counted from the last time that it was '
    'sent, or from its build if that time is not recorded. Null if it has not been sent.';
GRANT EXECUTE ON FUNCTION kept_until TO PUBLIC;

CREATE FUNCTION describe_kept_file(of_job uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT to_jsonb(kept) || jsonb_build_object(
            'rows', row_count,
            'approval_causes', coalesce(approval_causes, '{}'),
            'content', public.describe_upload(upload_id),
            'clear_text', public.describe_upload(clear_upload_id),
            'row_tables', public.describe_upload(rows_upload_id),
            'kept_until', public.kept_until(upload_id),
            'needs_second_person', public.needs_second_person(kept),
            'awaits_approval', public.awaits_approval(kept)
        )
        FROM public.kept_files AS kept
        WHERE job_id = of_job
    );
END $$;
COMMENT ON FUNCTION describe_kept_file IS
    'Returns a job''s row of kept_files as JSON, with its approval status. content, clear_text and row_tables describe '
    'the stored bytes that are sent, their clear text, and the rows that an approver sees.';
GRANT EXECUTE ON FUNCTION describe_kept_file TO PUBLIC;

CREATE FUNCTION supersedes_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends
        AND later.delivery_key <> earlier.delivery_key
        AND later.created_at > earlier.created_at
        -- Resending only the last file of a set does not supersede a resend of the whole set.
        AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;
COMMENT ON FUNCTION supersedes_resend IS
    'True if both jobs resend the same delivery, and the later one supersedes the earlier.';
GRANT EXECUTE ON FUNCTION supersedes_resend TO PUBLIC;
