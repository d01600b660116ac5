-- Built files that are kept, their approval, resends, and sets of files.
--
-- The content of a kept file is an upload. A set is a job that has built several files. It sends the last one itself, and each
-- earlier one is an ordinary job, a member. The set's own job is therefore Completed only when the partner has all files.

ALTER TABLE export_jobs
    ADD COLUMN member_of uuid REFERENCES export_jobs (id),
    ADD COLUMN resends uuid REFERENCES export_jobs (id),
    ADD COLUMN builds_anew boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN export_jobs.member_of IS 'The original job of the set of which this job sends one file. No login can write it.';
COMMENT ON COLUMN export_jobs.resends IS 'The original job of the delivery whose file this job sends once more. No login can write it.';
COMMENT ON COLUMN export_jobs.builds_anew IS 'On a replacement: its creator asked for a new build in place of the kept file.';
CREATE INDEX ix_export_jobs_members ON export_jobs (member_of) WHERE member_of IS NOT NULL;
CREATE INDEX ix_export_jobs_resends ON export_jobs (resends) WHERE resends IS NOT NULL;
GRANT INSERT (builds_anew) ON export_jobs TO waybill_api;

ALTER TABLE deliveries
    ADD COLUMN partner_key text,
    ADD COLUMN position_in_set integer,
    ADD COLUMN resend_reason text,
    DROP CONSTRAINT ck_deliveries_key,
    ADD CONSTRAINT ck_deliveries_key CHECK (delivery_key <> '' AND octet_length(coalesce(partner_key, delivery_key)) <= 200) NOT VALID;
COMMENT ON COLUMN deliveries.partner_key IS 'For a member or a resend: the key that the partner knows, which stands in names and acknowledgments.';
COMMENT ON COLUMN deliveries.position_in_set IS 'For a member: its place in the order in which the files of its set leave, from 1.';
COMMENT ON COLUMN deliveries.resend_reason IS 'For a resend: why, in the words of its creator.';

CREATE TABLE kept_files (
    job_id uuid PRIMARY KEY REFERENCES export_jobs (id),
    upload_id uuid NOT NULL REFERENCES uploads (id),
    clear_upload_id uuid REFERENCES uploads (id),
    name text NOT NULL,
    member text,
    part integer,
    row_count bigint,
    serial bigint,
    is_encrypted boolean NOT NULL,
    is_fixed boolean NOT NULL,
    keep interval NOT NULL,
    built_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    waits_because text,
    needs_second_person boolean NOT NULL,
    approved_by text,
    approved_at timestamptz,
    approved_by_second_person boolean NOT NULL DEFAULT false,
    CONSTRAINT ck_kept_files_fixed CHECK (is_fixed OR (waits_because IS NULL AND NOT needs_second_person)),
    CONSTRAINT ck_kept_files_approved CHECK ((approved_by IS NULL) = (approved_at IS NULL) AND (approved_by IS NOT NULL OR NOT approved_by_second_person))
);
COMMENT ON TABLE kept_files IS 'The file that a job has built or sends again. The row outlives the content.';
COMMENT ON COLUMN kept_files.job_id IS 'The job.';
COMMENT ON COLUMN kept_files.upload_id IS 'The bytes as they leave. Replacements and resends share them.';
COMMENT ON COLUMN kept_files.clear_upload_id IS 'The content before the host encrypted it, only under keep_clear_text.';
COMMENT ON COLUMN kept_files.name IS 'The final name.';
COMMENT ON COLUMN kept_files.member IS 'In a set: the name of the file as partner.toml writes it.';
COMMENT ON COLUMN kept_files.part IS 'In a set: the number of this part of a member that is split, from 1.';
COMMENT ON COLUMN kept_files.row_count IS 'The rows that the builder counted. Null for a finished file and for a list of files.';
COMMENT ON COLUMN kept_files.serial IS 'The serial number with which it was built.';
COMMENT ON COLUMN kept_files.is_encrypted IS 'The bytes that leave are encrypted.';
COMMENT ON COLUMN kept_files.is_fixed IS 'The job sends exactly this file. Otherwise each of its attempts builds a new one.';
COMMENT ON COLUMN kept_files.keep IS 'How long the file is kept after it was sent.';
COMMENT ON COLUMN kept_files.built_at IS 'When it was built.';
COMMENT ON COLUMN kept_files.waits_because IS 'Why a person must approve it: it is small, or has the content of another delivery.';
COMMENT ON COLUMN kept_files.needs_second_person IS 'It was built under approval = true.';
COMMENT ON COLUMN kept_files.approved_by IS 'Who approved it. The audit has the reason.';
COMMENT ON COLUMN kept_files.approved_at IS 'When it was approved.';
COMMENT ON COLUMN kept_files.approved_by_second_person IS 'That person was signed in or had a token, and has neither created nor edited the job.';
CREATE INDEX ix_kept_files_upload ON kept_files (upload_id);
CREATE INDEX ix_kept_files_clear_upload ON kept_files (clear_upload_id) WHERE clear_upload_id IS NOT NULL;

CREATE TABLE content_digests (
    job_id uuid PRIMARY KEY REFERENCES export_jobs (id),
    destination_id uuid NOT NULL,
    digest bytea NOT NULL,
    noted_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE content_digests IS 'What the builder of each job was given, where same_content is set.';
COMMENT ON COLUMN content_digests.job_id IS 'The job.';
COMMENT ON COLUMN content_digests.destination_id IS 'Its destination.';
COMMENT ON COLUMN content_digests.digest IS 'A digest of the rows and of the uploaded file.';
COMMENT ON COLUMN content_digests.noted_at IS 'When the job first had this content.';
CREATE INDEX ix_content_digests_digest ON content_digests (destination_id, digest);

GRANT SELECT ON kept_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT INSERT (id, in_bucket, review_at), UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_worker;
GRANT INSERT (upload_id, number, content) ON upload_chunks TO waybill_worker;
GRANT SELECT ON upload_chunks TO waybill_api;
COMMENT ON TABLE upload_chunks IS 'The content of uploads and kept files. Only workers and the API can read it.';

-- A cancellation of a set whose first file has left is too late, although the set's own job has not been authorized yet.
ALTER TABLE cancellation_requests DROP CONSTRAINT ck_cancellation_requests_outcome,
    ADD CONSTRAINT ck_cancellation_requests_outcome CHECK (CASE outcome
        WHEN 'CanceledWhileQueued' THEN found_status = 'Queued'
        WHEN 'StopRequested' THEN found_status = 'Running'
        WHEN 'StopAlreadyRequested' THEN found_status = 'Running'
        WHEN 'AlreadyCanceled' THEN found_status = 'Canceled'
        WHEN 'AlreadyEnded' THEN found_status IN ('Rejected', 'Stopped', 'Failed')
        WHEN 'TooLate' THEN found_status IN ('Queued', 'Running', 'Delivering', 'Completed', 'OutcomeUnknown')
        ELSE false END) NOT VALID;

DROP TRIGGER guard_insert ON export_jobs;
CREATE TRIGGER guard_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NULL AND NEW.occurrence IS NULL AND NEW.member_of IS NULL AND NEW.resends IS NULL)
    EXECUTE FUNCTION guard_export_jobs_insert();

CREATE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(job.member_of, (SELECT member_of FROM public.export_jobs WHERE member_of = coalesce(job.replaces_job_id, job.id) LIMIT 1));
END $$;
COMMENT ON FUNCTION set_of IS 'The original job of the set to which this job belongs, as a member or as the set''s own job. Null outside a set.';

CREATE FUNCTION jobs_of_set(of_set uuid) RETURNS TABLE (place integer, job export_jobs) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (row_number() OVER (ORDER BY (SELECT position_in_set FROM public.deliveries
                                         WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) NULLS LAST))::integer,
           (SELECT one FROM public.export_jobs AS one WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
            ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1)
    FROM (SELECT tenant_id, delivery_key FROM public.export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL
          UNION ALL
          SELECT tenant_id, delivery_key FROM public.export_jobs WHERE id = of_set) AS original
    ORDER BY 1;
END $$;
COMMENT ON FUNCTION jobs_of_set IS 'For each file of a set, in order, the job that says how that file stands.';

CREATE FUNCTION set_has_begun(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS member
                   WHERE member_of = of_set
                     AND (status IN ('Delivering', 'Completed', 'OutcomeUnknown')
                          OR (delivery_authorized_at IS NOT NULL AND public.may_have_arrived(member))));
END $$;
COMMENT ON FUNCTION set_has_begun IS 'True if a member of the set has reached the partner, or may have.';

CREATE FUNCTION set_has_ended(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.jobs_of_set(of_set)
                   WHERE (job).status IN ('Canceled', 'Rejected', 'Stopped') OR (job).stop_request_id IS NOT NULL);
END $$;
COMMENT ON FUNCTION set_has_ended IS 'True if a file of the set will never leave, so that the set cannot be completed.';

CREATE FUNCTION set_given_up_by(of_set uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_set);
BEGIN
    RETURN (SELECT person FROM (
                SELECT requested_by, recorded_at
                FROM export_jobs AS one JOIN cancellation_requests AS request ON request.tenant_id = one.tenant_id AND request.job_id = one.id
                WHERE one.tenant_id = own.tenant_id AND one.delivery_key = own.delivery_key
                UNION ALL
                SELECT dismissed_by, closed_at FROM problems
                WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key AND closed_as = 'dismissed' AND state = 'failed'
            ) AS said (person, at)
            -- A person's replacement afterwards is the later word.
            WHERE NOT EXISTS (SELECT FROM jobs_of_set(of_set)
                              WHERE (job).replaces_job_id IS NOT NULL AND (job).standing_order_id IS NULL AND (job).created_at > said.at)
            ORDER BY at DESC LIMIT 1);
END $$;
COMMENT ON FUNCTION set_given_up_by IS 'The person who has canceled or dismissed a set. It then ends as soon as one of its files has failed.';

CREATE FUNCTION wake_set(of_set uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM wake_job(id) FROM (SELECT (job).id FROM jobs_of_set(of_set) WHERE (job).status = 'Queued' ORDER BY place LIMIT 1) AS next;
END $$;
COMMENT ON FUNCTION wake_set IS 'Wakes the first queued job of a set. When that job ends, it wakes the next.';

CREATE FUNCTION advance_set() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    of_set uuid := set_of(NEW);
BEGIN
    -- A job that returns to the queue has its own wake-up, with its own delay. The set's job returns once it has built the files.
    IF of_set IS NOT NULL AND (NEW.status <> 'Queued' OR (NEW.member_of IS NULL AND NOT set_has_begun(of_set))) THEN
        PERFORM wake_set(of_set);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION advance_set IS 'Lets a set go on when one of its jobs ends.';
CREATE TRIGGER advance_set AFTER UPDATE OF status ON export_jobs FOR EACH ROW
    WHEN (NEW.status <> OLD.status AND NEW.status NOT IN ('Running', 'Delivering')) EXECUTE FUNCTION advance_set();

CREATE FUNCTION cancel_members(named uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := (SELECT public.set_of(one) FROM public.export_jobs AS one WHERE id = named AND member_of IS NULL);
    member public.export_jobs;
    request uuid;
BEGIN
    IF of_set IS NULL THEN
        RETURN 'Done';
    END IF;
    -- Cutoff 2 of a member waits for these locks, or the next statement sees it.
    PERFORM FROM public.export_jobs WHERE member_of = of_set ORDER BY id FOR NO KEY UPDATE;
    IF public.set_has_begun(of_set) THEN
        PERFORM public.wake_set(of_set);
        RETURN 'TooLate';
    ELSIF EXISTS (SELECT FROM public.export_jobs AS one WHERE member_of = of_set AND public.job_is_held(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    FOR member IN SELECT * FROM public.export_jobs WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL LOOP
        request := gen_random_uuid();
        INSERT INTO public.cancellation_requests (tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count)
        VALUES (member.tenant_id, request, member.id, person, why,
                CASE member.status WHEN 'Queued' THEN 'CanceledWhileQueued' ELSE 'StopRequested' END,
                member.status, member.attempt_id, member.attempt_count);
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = member.id AND status = 'Queued';
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = member.id AND status = 'Running';
    END LOOP;
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION cancel_members IS 'Cancels all members of a set, or none. The caller holds the lock of the set''s own job.';

CREATE FUNCTION needs_second_person(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.needs_second_person OR EXISTS (
        SELECT FROM public.export_jobs AS job JOIN public.destinations ON destinations.id = job.destination_id
        WHERE job.id = kept.job_id AND rules @> '{"keeping": {"approval": true}}');
END $$;
COMMENT ON FUNCTION needs_second_person IS 'True if the destination asked for approvals when the file was built, or does so now.';

CREATE FUNCTION awaits_approval(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.is_fixed AND CASE WHEN public.needs_second_person(kept) THEN NOT kept.approved_by_second_person
                                  ELSE kept.waits_because IS NOT NULL AND kept.approved_by IS NULL END;
END $$;
COMMENT ON FUNCTION awaits_approval IS 'True if a kept file must not leave before a person has approved it.';

CREATE FUNCTION checksum_to_approve(own export_jobs) RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF own.member_of IS NOT NULL OR public.set_of(own) IS NULL THEN
        RETURN (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = own.id);
    END IF;
    RETURN (SELECT sha256(convert_to(string_agg(encode(sha256, 'hex') || '  ' || kept_files.name || E'\n', '' ORDER BY place), 'UTF8'))
            FROM public.jobs_of_set(public.set_of(own)) JOIN public.kept_files ON job_id = (job).id JOIN public.uploads ON uploads.id = upload_id);
END $$;
COMMENT ON FUNCTION checksum_to_approve IS 'The SHA-256 of a job''s kept file. For a set, it is the SHA-256 of what sha256sum prints for its files in order.';

CREATE FUNCTION authors_of(own export_jobs) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        WITH job AS (SELECT id, created_by FROM export_jobs WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key)
        SELECT created_by FROM job
        UNION
        SELECT actor FROM job JOIN audit ON audit.tenant_id = own.tenant_id AND audit.target = job.id::text AND audit.action = 'edit');
END $$;
COMMENT ON FUNCTION authors_of IS 'Everyone who has created or edited a job of this delivery, and so is no second person.';

CREATE FUNCTION approve_kept_file(named uuid, person text, is_identified boolean, checksum bytea) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    kept kept_files;
    is_second boolean;
BEGIN
    -- An edit, which discards the file, takes this lock too.
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    SELECT * INTO kept FROM kept_files WHERE job_id = named;
    IF NOT FOUND OR own.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept) OR job_is_held(own)
       OR (own.member_of IS NOT NULL AND own.replaces_job_id IS NULL) THEN
        RETURN 'NotWaiting';
    END IF;
    is_second := needs_second_person(kept);
    IF is_second AND NOT is_identified THEN
        RETURN 'NotIdentified';
    ELSIF is_second AND EXISTS (SELECT FROM unnest(authors_of(own)) AS author WHERE is_same_person(person, author)) THEN
        RETURN 'SamePerson';
    ELSIF is_second AND checksum IS NULL THEN
        RETURN 'ChecksumMissing';
    ELSIF checksum <> checksum_to_approve(own) THEN
        RETURN 'OtherChecksum';
    END IF;
    UPDATE kept_files SET approved_by = person, approved_at = clock_timestamp(), approved_by_second_person = is_second
    WHERE job_id = ANY (own.id || ARRAY(SELECT id FROM export_jobs WHERE member_of = coalesce(own.replaces_job_id, own.id)
                                                                     AND replaces_job_id IS NULL AND status IN ('Queued', 'Running')));
    PERFORM wake_set(coalesce(set_of(own), own.replaces_job_id, own.id));
    -- Beside an unknown outcome, a replacement is not the job that says how its delivery stands.
    PERFORM wake_job(own.id) WHERE own.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
COMMENT ON FUNCTION approve_kept_file IS 'Lets a kept file leave, or all files of a set. Any other result than Approved has changed nothing.';

CREATE FUNCTION announce_wait_for_approval(named uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce('job.awaits_approval', job.tenant_id, job.destination_id, job.id,
                     jsonb_build_object('status', 'Queued', 'delivery_key', job.delivery_key))
    FROM export_jobs AS job JOIN kept_files AS kept ON kept.job_id = job.id WHERE job.id = named AND awaits_approval(kept);
END $$;
COMMENT ON FUNCTION announce_wait_for_approval IS 'Announces a job if its file needs an approval.';

CREATE FUNCTION note_content(named uuid, attempt uuid, content bytea) RETURNS TABLE (earlier_job uuid, earlier_key text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running');
BEGIN
    IF own.id IS NULL THEN
        RETURN;
    END IF;
    -- Of two jobs that have the same content at the same moment, the second sees the first.
    PERFORM pg_advisory_xact_lock(hashtextextended(content::text, 3));
    INSERT INTO content_digests AS noted (job_id, destination_id, digest) VALUES (own.id, own.destination_id, content)
    ON CONFLICT (job_id) DO UPDATE SET digest = excluded.digest, noted_at = excluded.noted_at WHERE noted.digest <> excluded.digest;
    RETURN QUERY
    SELECT job.id, job.delivery_key
    FROM content_digests AS other CROSS JOIN LATERAL (SELECT * FROM export_jobs WHERE id = other.job_id OFFSET 0) AS job
    WHERE other.destination_id = own.destination_id AND other.digest = content AND job.delivery_key <> own.delivery_key
      AND other.noted_at < (SELECT noted_at FROM content_digests WHERE job_id = own.id)
      AND (job.status NOT IN ('Canceled', 'Rejected', 'Stopped') OR set_has_begun(set_of(job)))
    ORDER BY other.noted_at DESC LIMIT 1;
END $$;
COMMENT ON FUNCTION note_content IS 'Records what a job''s builder was given, and returns the latest earlier delivery with the same content that has left or still can.';

CREATE FUNCTION add_member(own export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- No key that a person gives has a slash.
    key text := own.delivery_key || '/' || place;
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, partner_key, position_in_set, resend_reason)
    SELECT tenant_id, key, member, CASE WHEN own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL THEN not_after END,
           coalesce(partner_key, delivery_key), place, resend_reason
    FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
                             known_system, known_timeline, trace_parent, member_of, resends)
    SELECT member, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, key, own.created_by, clock_timestamp(),
           system, timeline, own.trace_parent, of_set, resent
    FROM database_history();
    PERFORM wake_job(member);
    RETURN member;
END $$;
COMMENT ON FUNCTION add_member IS 'Creates the job that sends one file of a set.';

CREATE FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    stored uuid[] := ARRAY(SELECT DISTINCT id FROM jsonb_populate_recordset(NULL::kept_files, files), unnest(ARRAY[upload_id, clear_upload_id]) AS id
                           WHERE id IS NOT NULL);
    total integer := jsonb_array_length(files);
    fixed boolean;
    file kept_files;
BEGIN
    -- A cancellation takes this lock too, so it either finds the members or prevents them.
    SELECT * INTO own FROM export_jobs WHERE id = named AND attempt_id = attempt AND status = 'Running' FOR NO KEY UPDATE;
    IF NOT FOUND OR job_is_held(own) THEN
        RETURN 'NotOwner';
    ELSIF own.stop_request_id IS NOT NULL THEN
        RETURN 'StopRecorded';
    ELSIF EXISTS (SELECT FROM kept_files WHERE job_id = named AND is_fixed) THEN
        -- This call is repeated, because the answer to the first one was lost.
        RETURN 'Waits';
    ELSIF cardinality(stored) <> (SELECT count(*) FROM (SELECT FROM uploads WHERE id = ANY (stored) AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE) AS whole) THEN
        RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    second_person := second_person OR EXISTS (SELECT FROM destinations WHERE id = own.destination_id AND rules @> '{"keeping": {"approval": true}}');
    fixed := second_person OR why IS NOT NULL OR total > 1;
    DELETE FROM kept_files WHERE job_id = named;
    FOR place IN 1..total LOOP
        file := jsonb_populate_record(NULL::kept_files, files -> (place - 1));
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                waits_because, needs_second_person)
        VALUES (CASE WHEN place = total THEN named ELSE add_member(own, coalesce(own.replaces_job_id, named), place, NULL) END,
                file.upload_id, file.clear_upload_id, file.name, file.member, file.part, file.row_count,
                (SELECT serial FROM turns WHERE original_job_id = coalesce(own.replaces_job_id, named)),
                file.is_encrypted, fixed, keep_for, why, second_person);
    END LOOP;
    PERFORM announce_wait_for_approval(named);
    RETURN CASE WHEN fixed THEN 'Waits' ELSE 'Leaves' END;
END $$;
COMMENT ON FUNCTION keep_files IS 'Ties stored files to the job that built them, and creates a member for each but the last. After Waits, the job returns to the queue.';

CREATE FUNCTION guard_kept_file() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = NEW.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false)
       AND EXISTS (SELECT FROM destinations WHERE id = NEW.destination_id AND rules @> '{"keeping": {"approval": true}}') THEN
        RAISE EXCEPTION 'the file of job % is not approved', NEW.id USING ERRCODE = 'WB009';
    ELSIF kept.job_id IS NULL THEN
        RETURN NEW;
    END IF;
    IF (kept.name, (SELECT sha256 FROM uploads WHERE id = kept.upload_id)) <> (NEW.expected_file_name, NEW.expected_file_sha256) THEN
        IF kept.is_fixed THEN
            RAISE EXCEPTION 'job % must send its kept file, and no other', NEW.id USING ERRCODE = 'WB009';
        END IF;
        -- An earlier attempt kept a file that is not the one that leaves.
        DELETE FROM kept_files WHERE job_id = NEW.id;
    ELSIF awaits_approval(kept) THEN
        RAISE EXCEPTION 'the file of job % is not approved', NEW.id USING ERRCODE = 'WB009';
    END IF;
    of_set := set_of(NEW);
    IF of_set IS NOT NULL AND (set_has_ended(of_set) OR NEW.delivery_key <> (
        SELECT (job).delivery_key FROM jobs_of_set(of_set)
        WHERE (job).status <> 'Completed' OR (job).delivery_key = NEW.delivery_key ORDER BY place LIMIT 1)) THEN
        RAISE EXCEPTION 'the file of job % must not leave before the earlier files of its set', NEW.id USING ERRCODE = 'WB009';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_kept_file IS 'Refuses cutoff 2 for a file that is not the approved one, or that would follow a missing file of its set.';
CREATE TRIGGER guard_kept_file BEFORE UPDATE OF status ON export_jobs FOR EACH ROW
    WHEN (OLD.status = 'Running' AND NEW.status = 'Delivering') EXECUTE FUNCTION guard_kept_file();

CREATE FUNCTION discard_kept_file() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.resends IS NOT NULL OR set_of(OLD) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', OLD.id USING ERRCODE = 'WB004';
    ELSIF (NEW.scope, NEW.destination_id) <> (OLD.scope, OLD.destination_id) THEN
        DELETE FROM kept_files WHERE job_id = OLD.id;
        DELETE FROM content_digests WHERE job_id = OLD.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION discard_kept_file IS 'Discards the kept file, and its approval, when an edit changes what the file was built from.';
CREATE TRIGGER discard_kept_file AFTER UPDATE OF version ON export_jobs FOR EACH ROW
    WHEN (NEW.version <> OLD.version AND NEW.purged_at IS NULL) EXECUTE FUNCTION discard_kept_file();

CREATE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';

CREATE OR REPLACE FUNCTION guard_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.replaces_job_id);
    of_set uuid := set_of(original);
    kept kept_files;
BEGIN
    NEW.member_of := original.member_of;
    NEW.resends := original.resends;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    IF (SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE) IS NOT NULL
       OR (SELECT removed_at FROM uploads
           WHERE id = coalesce(kept.upload_id, (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key))
           FOR SHARE) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set)) THEN
        RETURN NULL;
    END IF;
    -- An approval covers one arrival.
    IF EXISTS (SELECT FROM export_jobs AS one WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key
                                                AND (status = 'OutcomeUnknown' OR may_have_arrived(one))) THEN
        SELECT NULL, NULL, false, NULL INTO kept.approved_by, kept.approved_at, kept.approved_by_second_person, kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS 'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the kept file, if there is one.';
-- The row of a replacement's file is written before the row of its job.
ALTER TABLE kept_files ALTER CONSTRAINT kept_files_job_id_fkey DEFERRABLE INITIALLY DEFERRED;

CREATE FUNCTION announce_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_wait_for_approval(NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_replacement IS 'Announces a replacement whose kept file must be approved again.';
CREATE TRIGGER announce_replacement AFTER INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION announce_replacement();

CREATE FUNCTION create_resend(new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text, OUT about uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = named));
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    sent export_jobs[];
    created export_jobs;
    key text;
BEGIN
    -- One resend at a time for a delivery and its members.
    PERFORM pg_advisory_xact_lock(hashtextextended(coalesce(first.member_of, first.id)::text, 4));
    sent := ARRAY(SELECT job FROM jobs_of_set(original.id) WHERE whole_set OR (job).delivery_key = original.delivery_key ORDER BY place);
    -- A resend that failed is sent again from the first delivery.
    sent := ARRAY(SELECT (SELECT job FROM jobs_of_set(coalesce(one.resends, one.replaces_job_id, one.id)) ORDER BY place DESC LIMIT 1)
                  FROM unnest(sent) AS one);
    SELECT 'NotDelivered', id INTO outcome, about FROM unnest(sent) AS one
    WHERE status <> 'Completed' AND NOT coalesce((SELECT delivery_forgotten FROM export_jobs WHERE id = one.member_of), false) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    PERFORM FROM uploads WHERE id IN (SELECT upload_id FROM kept_files JOIN unnest(sent) AS one ON one.id = job_id) FOR SHARE;
    SELECT 'NotKept', one.id INTO outcome, about FROM unnest(sent) AS one
    WHERE NOT EXISTS (SELECT FROM kept_files JOIN uploads ON uploads.id = upload_id
                      -- After a restore, a person may have closed a job whose last build was not the one that left.
                      WHERE job_id = one.id AND removed_at IS NULL AND (is_fixed OR sha256 = one.expected_file_sha256)) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'ResendOpen', other.id INTO outcome, about
    FROM unnest(sent) AS one JOIN export_jobs AS other ON other.resends = coalesce(one.replaces_job_id, one.id)
    WHERE other.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') OR awaits_standing_order(other) IS NOT NULL
    ORDER BY other.member_of NULLS FIRST LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    key := first.delivery_key || '/resend-' || (SELECT count(*) + 1 FROM export_jobs WHERE resends = first.id AND replaces_job_id IS NULL);
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, partner_key, resend_reason)
    SELECT tenant_id, key, new_job, coalesce(partner_key, delivery_key), reason
    FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
                             known_system, known_timeline, resends)
    SELECT new_job, first.tenant_id, 'Queued', 1, first.destination_id, first.scope, first.priority, key, person, clock_timestamp(),
           system, timeline, first.id
    FROM database_history() RETURNING * INTO created;
    PERFORM wake_job(new_job);
    FOR place IN 1..cardinality(sent) LOOP
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                built_at, needs_second_person)
        SELECT CASE WHEN place = cardinality(sent) THEN new_job
                    ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id)) END,
               upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END, member, part,
               row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person
        FROM kept_files AS kept WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
COMMENT ON FUNCTION create_resend IS 'Creates a new delivery of a delivered job''s kept file, or of all files of its set. Any other outcome than Created names the job that is in the way.';

CREATE FUNCTION follows_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends AND later.delivery_key <> earlier.delivery_key AND later.created_at > earlier.created_at
       -- The last file of a set does not stand for all of them.
       AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;
COMMENT ON FUNCTION follows_resend IS 'True if a later resend has taken the place of an earlier one.';

CREATE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR (SELECT state FROM delivery_state(own.tenant_id, coalesce((SELECT delivery_key FROM export_jobs WHERE id = own.member_of), own.delivery_key)))
           NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed');
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS 'True while the delivery or the set of a kept file is under way, or needs a person.';

CREATE FUNCTION kept_until(upload uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
            FROM public.kept_files AS kept CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
            WHERE upload IN (kept.upload_id, kept.clear_upload_id)
              AND (job.status = 'Completed' OR job.publish_intended_at IS NOT NULL
                   OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)));
END $$;
COMMENT ON FUNCTION kept_until IS 'When keep_files lets stored content go, counted from its last sending. Null if it has not been sent.';

CREATE FUNCTION remove_kept_files(named uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = named));
    -- A resend shares the files of the first delivery, and only that one knows the uploaded file.
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    jobs uuid[] := ARRAY(SELECT id FROM export_jobs WHERE member_of = original.id
                         UNION SELECT id FROM export_jobs WHERE tenant_id = original.tenant_id AND delivery_key IN (original.delivery_key, first.delivery_key));
    stored uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    stored := ARRAY(SELECT id FROM uploads WHERE removed_at IS NULL AND id IN (
                        SELECT unnest(ARRAY[upload_id, clear_upload_id,
                                            (SELECT upload_id FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key)])
                        FROM kept_files WHERE job_id = ANY (jobs))
                    ORDER BY id FOR UPDATE);
    IF cardinality(stored) = 0 THEN
        RETURN 'NotKept';
    ELSIF installation_is_held() THEN
        RETURN 'Held';
    ELSIF EXISTS (SELECT FROM kept_files AS kept WHERE (upload_id = ANY (stored) OR job_id = ANY (jobs)) AND kept_file_is_needed(kept)) THEN
        RETURN 'StillNeeded';
    END IF;
    UPDATE uploads SET removed_at = clock_timestamp(), review_at = clock_timestamp() WHERE id = ANY (stored);
    RETURN 'Removed';
END $$;
COMMENT ON FUNCTION remove_kept_files IS 'Gives up the kept files of a delivery before their time, with its uploaded file. The next sweep erases their content.';

CREATE FUNCTION upload_is_needed(upload uuid, keep interval) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct it, and replace it.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
            ELSE bool_or(job.id = key.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE key.upload_id = upload), false);
END $$;
COMMENT ON FUNCTION upload_is_needed IS 'True while the job that came with this file, or a replacement, may still need it.';

CREATE OR REPLACE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(SELECT id FROM uploads
                 WHERE review_at <= statement_timestamp() AND (with_bucket OR NOT in_bucket) AND NOT (SELECT installation_is_held())
                 ORDER BY review_at LIMIT 1000 FOR UPDATE SKIP LOCKED);
    UPDATE uploads
    SET review_at = coalesce(CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep, '1 hour')),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (SELECT upload, least(
              CASE WHEN upload_is_needed(upload, keep) THEN clock_timestamp() + least(keep, '1 hour') END,
              (SELECT until FROM kept_until(upload) AS until WHERE until > clock_timestamp()),
              -- Most deliveries settle soon, so a young file is reviewed often.
              (SELECT clock_timestamp() + least(clock_timestamp() - max(built_at), '1 hour') FROM kept_files AS kept
               WHERE upload IN (upload_id, clear_upload_id) AND kept_file_is_needed(kept) HAVING count(*) > 0)) AS at
          FROM unnest(due) AS upload) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;

CREATE FUNCTION describe_upload(upload uuid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
            FROM public.uploads AS one WHERE id = upload);
END $$;
COMMENT ON FUNCTION describe_upload IS 'What a host needs in order to read stored content.';

CREATE FUNCTION describe_kept_file(named uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT to_jsonb(kept) || jsonb_build_object(
                'rows', row_count, 'content', public.describe_upload(upload_id), 'clear_text', public.describe_upload(clear_upload_id),
                'kept_until', public.kept_until(upload_id), 'needs_second_person', public.needs_second_person(kept),
                'awaits_approval', public.awaits_approval(kept))
            FROM public.kept_files AS kept WHERE job_id = named);
END $$;
COMMENT ON FUNCTION describe_kept_file IS 'A job''s kept file, with its approval.';

CREATE FUNCTION kept_file_conditions(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    kept jsonb := public.describe_kept_file(own.id);
    of_set uuid;
BEGIN
    IF kept IS NULL AND own.replaces_job_id IS NULL AND own.status IN ('Queued', 'Running') THEN
        RETURN '{}';
    END IF;
    of_set := public.set_of(own);
    RETURN jsonb_build_object(
        'kept', kept,
        'checksum_to_approve', encode(public.checksum_to_approve(own), 'hex'),
        'replacement_has_file', own.status NOT IN ('Queued', 'Running') AND EXISTS (SELECT FROM public.file_for_replacement(own.tenant_id, own.delivery_key)),
        'resends', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'reason',
                               (SELECT resend_reason FROM public.deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key))
                    FROM public.export_jobs WHERE id = own.resends),
        'resent_by', ARRAY(SELECT jsonb_build_object('job', (job).id, 'delivery_key', (job).delivery_key, 'status', (job).status, 'by', resend.created_by)
                           FROM public.export_jobs AS resend,
                                LATERAL (SELECT job FROM public.jobs_of_set(resend.id) ORDER BY place DESC LIMIT 1) AS now
                           WHERE resend.resends = coalesce(own.resends, own.replaces_job_id, own.id) AND resend.replaces_job_id IS NULL
                             AND (own.resends IS NULL OR public.follows_resend(resend, own))
                           ORDER BY resend.created_at),
        'set', CASE WHEN of_set IS NOT NULL THEN (
            SELECT jsonb_build_object(
                'job', of_set,
                'place', max(place) FILTER (WHERE (job).delivery_key = own.delivery_key),
                'has_begun', public.set_has_begun(of_set),
                'given_up_by', public.set_given_up_by(of_set),
                'files', jsonb_agg(jsonb_build_object(
                    'job', (job).id, 'delivery_key', (job).delivery_key, 'status', (job).status, 'failure_reason', (job).failure_reason,
                    'is_forgotten', (job).delivery_forgotten, 'kept', public.describe_kept_file((job).id)) ORDER BY place))
            FROM public.jobs_of_set(of_set)) END);
END $$;
COMMENT ON FUNCTION kept_file_conditions IS 'What a kept file, a resend and a set add to a job''s conditions.';

REVOKE ALL ON FUNCTION set_given_up_by, wake_set, authors_of, approve_kept_file, announce_wait_for_approval, note_content, add_member,
    keep_files, create_resend, kept_file_is_needed, remove_kept_files, upload_is_needed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION set_given_up_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT EXECUTE ON FUNCTION wake_set, approve_kept_file, create_resend, remove_kept_files TO waybill_api;
GRANT EXECUTE ON FUNCTION note_content, keep_files TO waybill_worker;

-- Most files are text. With LZ4 they take about half the room and half the log. The other method, pglz, is too slow for this.
DO $$
BEGIN
    ALTER TABLE upload_chunks ALTER COLUMN content SET COMPRESSION lz4, ALTER COLUMN content SET STORAGE EXTENDED;
EXCEPTION WHEN feature_not_supported THEN
    RAISE NOTICE 'this PostgreSQL was built without LZ4, so stored files are not compressed';
END $$;
