-- Approval of files before they are sent. A file that needs approval is sent only with the bytes that were approved.
--
-- The built file waits as a kept file. It can need approval for two reasons:
-- - The destination has `approval = true`. This takes a second person, who has not created or edited the job.
-- - The file is suspicious, because it is small, repeats another delivery, or was built under a bundle whose signer has
--   been revoked (`waits_because`). Its author may approve it.
--
-- A delivery's authors are the people who have created or edited one of its jobs. A set is approved as a whole, through
-- the job that built it and sends its last file. Its other files are sent by member jobs (see sql/sets/members.sql).

CREATE FUNCTION kept_file_rules_of(this_job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT rules -> 'keeping' FROM public.destinations WHERE id = this_job.destination_id), '{}')
        || coalesce(
            (
                SELECT carried_rules
                FROM public.deliveries
                WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key
            ),
            '{}'
        );
END $$;
COMMENT ON FUNCTION kept_file_rules_of IS
    'Returns the rules of a job''s destination for keeping and approving files. If the job was moved from a '
    'destination that requires approval, that requirement (carried_rules) is included. In the result, approval says '
    'that a second person must approve each file, and independent_approver that this person must not use a token that '
    'an author has issued.';
GRANT EXECUTE ON FUNCTION kept_file_rules_of TO PUBLIC;

CREATE FUNCTION needs_second_person(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.needs_second_person
        OR EXISTS (
            SELECT FROM public.export_jobs AS job
            WHERE job.id = kept.job_id AND public.kept_file_rules_of(job) @> '{"approval": true}'
        );
END $$;
COMMENT ON FUNCTION needs_second_person IS
    'True if the file must be approved by someone other than its authors, because the destination required approval '
    'when the file was built, or requires it at present.';
GRANT EXECUTE ON FUNCTION needs_second_person TO PUBLIC;

CREATE FUNCTION authors_of(this_job export_jobs) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        WITH job AS (
            SELECT id, created_by FROM export_jobs
            WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key
        )
        SELECT created_by
        FROM job
        UNION
        SELECT actor
        FROM job
        JOIN audit ON audit.tenant_id = this_job.tenant_id AND audit.target = job.id::text AND audit.action = 'edit'
    );
END $$;
COMMENT ON FUNCTION authors_of IS
    'Returns everyone who has created or edited a job of this delivery. None of them counts as a second person.';

CREATE FUNCTION checksum_to_approve(this_job export_jobs) RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF this_job.member_of IS NOT NULL OR public.set_of(this_job) IS NULL THEN
        RETURN (
            SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id
            WHERE job_id = this_job.id
        );
    END IF;
    RETURN (
        SELECT sha256(
            convert_to(string_agg(encode(sha256, 'hex') || '  ' || kept_files.name || E'\n', '' ORDER BY place), 'UTF8')
        )
        FROM public.jobs_of_set(public.set_of(this_job))
        JOIN public.kept_files ON job_id = (job).id
        JOIN public.uploads ON uploads.id = upload_id
    );
END $$;
COMMENT ON FUNCTION checksum_to_approve IS
    'Returns the checksum that an approver confirms, which is the SHA-256 of the job''s kept file. For the job that '
    'built a set, it is the SHA-256 of what sha256sum prints for the set''s files in order.';
GRANT EXECUTE ON FUNCTION checksum_to_approve TO PUBLIC;

CREATE FUNCTION awaits_approval(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.is_fixed AND CASE WHEN public.needs_second_person(kept) THEN NOT kept.approved_by_second_person
                                  ELSE kept.waits_because IS NOT NULL AND kept.approved_by IS NULL END;
END $$;
COMMENT ON FUNCTION awaits_approval IS 'True if a kept file needs an approval that it does not have yet.';
GRANT EXECUTE ON FUNCTION awaits_approval TO PUBLIC;

CREATE FUNCTION approve_with_token(of_job uuid, person text, is_identified boolean, checksum bytea, token uuid)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs;
    kept kept_files;
    needs_second boolean;
    issuing_author text;
BEGIN
    -- An edit, which discards the file, takes this lock too.
    SELECT * INTO this_job FROM export_jobs WHERE id = of_job FOR NO KEY UPDATE;
    SELECT * INTO kept FROM kept_files WHERE job_id = of_job;
    -- A member cannot be approved apart from its set. Only its replacement can, because that may need a new approval.
    IF NOT FOUND OR this_job.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept)
       OR job_in_recovery_mode(this_job) OR (this_job.member_of IS NOT NULL AND this_job.replaces_job_id IS NULL) THEN
        RETURN 'NotWaiting';
    END IF;
    needs_second := needs_second_person(kept);
    -- Find an author of the job who issued the approver's token, and so could have used it. If the caller does not say
    -- which token was used, every token with the approver's name is considered.
    SELECT author
    INTO issuing_author
    FROM api_tokens AS used, unnest(issuers_of(used)) AS issuer, unnest(authors_of(this_job)) AS author
    WHERE needs_second AND coalesce(used.id = token, used.name = person) AND is_same_person(issuer, author)
    LIMIT 1;
    IF needs_second AND NOT is_identified THEN
        RETURN 'NotIdentified';
    ELSIF needs_second AND EXISTS (
        SELECT FROM unnest(authors_of(this_job)) AS author WHERE is_same_person(person, author)
    ) THEN
        RETURN 'SamePerson';
    ELSIF issuing_author IS NOT NULL AND kept_file_rules_of(this_job) @> '{"independent_approver": true}' THEN
        RETURN 'TokenFromAuthor';
    ELSIF needs_second AND checksum IS NULL THEN
        RETURN 'ChecksumMissing';
    ELSIF checksum <> checksum_to_approve(this_job) THEN
        RETURN 'OtherChecksum';
    END IF;
    -- The approval covers the job's own file and the waiting files of its set.
    UPDATE kept_files
    SET approved_by = person, approved_at = clock_timestamp(), approved_by_second_person = needs_second,
        token_issued_by = issuing_author
    WHERE job_id = ANY (
        this_job.id || ARRAY(
            SELECT id
            FROM export_jobs
            WHERE member_of = coalesce(this_job.replaces_job_id, this_job.id)
              AND replaces_job_id IS NULL
              AND status IN ('Queued', 'Running')
        )
    );
    PERFORM wake_set(coalesce(set_of(this_job), this_job.replaces_job_id, this_job.id));
    -- If an earlier job of the delivery has an unknown outcome, wake_set looks at that job and misses the replacement.
    PERFORM wake_job(this_job.id) WHERE this_job.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
COMMENT ON FUNCTION approve_with_token IS
    'Approves the kept file of of_job, or all files of its set. is_identified says that the person is signed in or '
    'used a token, token is the id of that token if it is known, and checksum is the checksum_to_approve of what they '
    'reviewed. Returns Approved, or else changes nothing and returns NotWaiting (no file awaits approval), '
    'NotIdentified (a second person must be identified), SamePerson (the approver is an author), TokenFromAuthor (an '
    'author issued the token, which independent_approver forbids), ChecksumMissing (a second person must give one) or '
    'OtherChecksum (it does not match).';
GRANT EXECUTE ON FUNCTION approve_with_token TO waybill_api;

CREATE FUNCTION guard_kept_file(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = changed.id);
    of_set uuid;
BEGIN
    -- Only a fixed file can have an approval. A job may have none because it built its file before approval was
    -- required.
    IF NOT coalesce(kept.is_fixed, false) AND kept_file_rules_of(changed) @> '{"approval": true}' THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    ELSIF kept.job_id IS NULL THEN
        RETURN;
    END IF;
    IF (kept.name, (SELECT sha256 FROM uploads WHERE id = kept.upload_id))
        <> (changed.expected_file_name, changed.expected_file_sha256)
    THEN
        IF kept.is_fixed THEN
            RAISE EXCEPTION 'job % must send its kept file, and no other', changed.id USING ERRCODE = 'WB009';
        END IF;
        -- The kept file is from an earlier attempt, and this attempt sends a different one.
        DELETE FROM kept_files WHERE job_id = changed.id;
    ELSIF awaits_approval(kept) THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    END IF;
    of_set := set_of(changed);
    -- The job must be the one for the first file of its set that is not delivered yet.
    IF of_set IS NOT NULL AND (set_has_ended(of_set) OR changed.delivery_key <> (
        SELECT (job).delivery_key FROM jobs_of_set(of_set)
        WHERE (job).status <> 'Completed' OR (job).delivery_key = changed.delivery_key ORDER BY place LIMIT 1)) THEN
        RAISE EXCEPTION 'the file of job % must not leave before the earlier files of its set', changed.id
            USING ERRCODE = 'WB009';
    END IF;
END $$;
COMMENT ON FUNCTION guard_kept_file IS
    'Refuses cutoff 2 (the authorization to send) if the file lacks a required approval or is not the file that the '
    'job must send. For a set, it also refuses if the set cannot be completed, or an earlier file is not delivered '
    'yet. changed is the job''s row with the name and checksum of the file that it is about to send.';

CREATE FUNCTION announce_wait_for_approval(of_job uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        'job.awaits_approval', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object('status', 'Queued', 'delivery_key', job.delivery_key)
    )
    FROM export_jobs AS job
    JOIN kept_files AS kept ON kept.job_id = job.id
    WHERE job.id = of_job AND awaits_approval(kept);
END $$;
COMMENT ON FUNCTION announce_wait_for_approval IS
    'Emits the event job.awaits_approval if the job''s file needs an approval.';

CREATE FUNCTION require_new_approval(of_job uuid, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job AND status = 'Queued');
    of_set uuid := set_of(this_job);
    unsent uuid[];
    marked uuid[];
BEGIN
    -- A partner that has a part of a set needs the rest.
    IF this_job.id IS NULL OR job_in_recovery_mode(this_job) OR set_has_begun(of_set) THEN
        RETURN false;
    END IF;
    unsent := ARRAY(
        SELECT (job).id FROM jobs_of_set(of_set) WHERE (job).status IN ('Queued', 'Running')
    ) || this_job.id;
    WITH changed AS (
        UPDATE kept_files
        SET waits_because = concat_ws(
                ' ', why, 'The earlier approval by ' || approved_by || ' no longer counts.',
                -- The new reason says more than the warning of `sql/settings/versions.sql`.
                nullif(regexp_replace(waits_because, ' ?The file was built under earlier settings.*right[.]', ''), '')
            ),
            approval_causes = array_append(approval_causes, 'untrusted_bundle'),
            approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE job_id = ANY (unsent) AND is_fixed AND ('untrusted_bundle' = ANY (approval_causes)) IS NOT TRUE
        RETURNING job_id
    )
    SELECT array_agg(job_id) INTO marked FROM changed;
    PERFORM announce_wait_for_approval(id)
    FROM export_jobs
    WHERE id = ANY (marked) AND (member_of IS NULL OR replaces_job_id IS NOT NULL);
    RETURN true;
END $$;
COMMENT ON FUNCTION require_new_approval IS
    'Makes the kept file of a queued job wait for an approval, together with the other files of its set, and withdraws '
    'any earlier approval. why is the sentence that the approver reads; a file that has it already stays as it is. '
    'Returns false and changes nothing if the job is not queued, is in recovery mode, or belongs to a set that has '
    'begun.';
GRANT EXECUTE ON FUNCTION require_new_approval TO waybill_worker;
