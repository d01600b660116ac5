-- A kept file is stored once, and whatever is sent again has the same bytes.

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
REVOKE ALL ON FUNCTION note_content FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_content TO waybill_worker;

CREATE FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    stored uuid[] := ARRAY(SELECT DISTINCT id FROM jsonb_populate_recordset(NULL::kept_files, files),
                                                   unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id]) AS id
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
    second_person := second_person OR keeping_rules_of(own) @> '{"approval": true}';
    fixed := second_person OR why IS NOT NULL OR total > 1;
    DELETE FROM kept_files WHERE job_id = named;
    FOR place IN 1..total LOOP
        file := jsonb_populate_record(NULL::kept_files, files -> (place - 1));
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                waits_because, needs_second_person, rows_upload_id)
        VALUES (CASE WHEN place = total THEN named ELSE add_member(own, coalesce(own.replaces_job_id, named), place, NULL) END,
                file.upload_id, file.clear_upload_id, file.name, file.member, file.part, file.row_count,
                (SELECT serial FROM turns WHERE original_job_id = coalesce(own.replaces_job_id, named)),
                file.is_encrypted, fixed, keep_for, why, second_person, file.rows_upload_id);
    END LOOP;
    PERFORM announce_wait_for_approval(named);
    RETURN CASE WHEN fixed THEN 'Waits' ELSE 'Leaves' END;
END $$;
COMMENT ON FUNCTION keep_files IS 'Ties stored files to the job that built them, and creates a member for each but the last. After Waits, the job returns to the queue.';
REVOKE ALL ON FUNCTION keep_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION keep_files TO waybill_worker;

CREATE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- A run that is called canceled has sent nothing, and never will.
      AND ((one).piece_of IS NULL OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped')))
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';

CREATE FUNCTION discard_kept_file(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF coalesce(former.resends, former.piece_of, set_of(former)) IS NOT NULL
       OR (SELECT last_piece FROM deliveries WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', former.id USING ERRCODE = 'WB004';
    ELSIF (changed.scope, changed.destination_id) <> (former.scope, former.destination_id) THEN
        IF former.destination_id <> changed.destination_id
           AND (keeping_rules_of(former) @> '{"approval": true}' OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)) THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object('approval', true, 'independent_approver', keeping_rules_of(former) -> 'independent_approver'))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
COMMENT ON FUNCTION discard_kept_file IS 'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an approval follows the job to another destination.';
REVOKE ALL ON FUNCTION discard_kept_file FROM PUBLIC;

CREATE FUNCTION kept_until(upload uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
            FROM public.kept_files AS kept CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
            WHERE upload IN (kept.upload_id, kept.clear_upload_id, kept.rows_upload_id)
              AND (job.status = 'Completed' OR job.publish_intended_at IS NOT NULL
                   OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)));
END $$;
COMMENT ON FUNCTION kept_until IS 'When keep_files lets stored content go, counted from its last sending. Null if it has not been sent.';

CREATE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR ((file_state(own.tenant_id, owed_key(own))).state NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled');
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS 'True while the delivery or the set of a kept file is under way, or needs a person.';
REVOKE ALL ON FUNCTION kept_file_is_needed FROM PUBLIC;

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
                        SELECT unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id,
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
REVOKE ALL ON FUNCTION remove_kept_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION remove_kept_files TO waybill_api;

CREATE FUNCTION describe_kept_file(named uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT to_jsonb(kept) || jsonb_build_object(
                'rows', row_count, 'content', public.describe_upload(upload_id), 'clear_text', public.describe_upload(clear_upload_id),
                'row_tables', public.describe_upload(rows_upload_id),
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
        'reference', public.reference_of(own),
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
                    'is_forgotten', (job).delivery_forgotten, 'reference', public.reference_of(job),
                    'kept', public.describe_kept_file((job).id)) ORDER BY place))
            FROM public.jobs_of_set(of_set)) END);
END $$;
COMMENT ON FUNCTION kept_file_conditions IS 'What a kept file, a resend and a set add to a job''s conditions.';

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
    SELECT 'Outdated', one.id INTO outcome, about
    FROM unnest(sent) AS one JOIN kept_files AS kept ON kept.job_id = one.id JOIN row_files USING (upload_id)
    WHERE obstacle_of_rows(batch_id, positions, true) = 'outdated' LIMIT 1;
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
                                built_at, needs_second_person, rows_upload_id)
        SELECT CASE WHEN place = cardinality(sent) THEN new_job
                    ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id)) END,
               upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END, member, part,
               row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person,
               -- The last file of a set has the rows of all files, which say nothing about that file alone.
               CASE WHEN cardinality(sent) > 1 OR set_of(sent[place]) IS NULL THEN rows_upload_id END
        FROM kept_files AS kept WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
COMMENT ON FUNCTION create_resend IS 'Creates a new delivery of a delivered job''s kept file, or of all files of its set. Any other outcome than Created names the job that is in the way.';
REVOKE ALL ON FUNCTION create_resend FROM PUBLIC;
GRANT EXECUTE ON FUNCTION create_resend TO waybill_api;

CREATE FUNCTION follows_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends AND later.delivery_key <> earlier.delivery_key AND later.created_at > earlier.created_at
       -- The last file of a set does not stand for all of them.
       AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;
COMMENT ON FUNCTION follows_resend IS 'True if a later resend has taken the place of an earlier one.';
