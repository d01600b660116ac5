-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION reference_of(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT reference FROM public.file_references
            WHERE destination_id = job.destination_id
              AND sha256 = coalesce(job.expected_file_sha256,
                                    (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = job.id)));
END $$;
COMMENT ON FUNCTION reference_of IS 'The word that the builder has reported for a job''s file, such as a message id. A kept file has it before it leaves.';

CREATE OR REPLACE FUNCTION claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- During a hold, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id FROM destinations WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id) ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL) INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations ON destinations.id = own.id AND rules #>> '{answers,digest}' = own.digest AND enabled AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           -- A round takes a session, so jobs get a turn before it goes on, however short `every_seconds` is.
           OR CASE WHEN due_at > tried_at AND due_at < clock_timestamp()
              THEN due_at < clock_timestamp() - interval '30 seconds'
                   OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              ELSE tried_at < clock_timestamp() - make_interval(secs => greatest((rules #>> '{answers,every_seconds}')::float8, CASE WHEN EXISTS (
                  SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                    AND authorized_at > statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8))
                  THEN 0 ELSE 3600 END)) END)
    ORDER BY tried_at NULLS FIRST LIMIT 1 FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp() WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS 'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is due once an hour.';
REVOKE ALL ON FUNCTION claim_answer_folder FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

CREATE OR REPLACE FUNCTION pass_over_old_answers(destination uuid, names text[], sizes bigint[], times bigint[]) RETURNS timestamptz
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    first_job timestamptz := (SELECT created_at FROM export_jobs WHERE destination_id = destination AND delivery_authorized_at IS NOT NULL ORDER BY created_at LIMIT 1);
BEGIN
    IF EXISTS (SELECT FROM answer_folders WHERE destination_id = destination AND listed_at IS NULL) AND NOT was_lost_since('-infinity') THEN
        INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome,
                             dismissed_by, dismissed_because, dismissed_at)
        SELECT gen_random_uuid(), tenant_id, id, file.name, file.bytes, file.modified, clock_timestamp(), clock_timestamp(), 'other_kind',
               'Waybill', 'It was there before our first file.', clock_timestamp()
        FROM destinations, unnest(names, sizes, times) AS file (name, bytes, modified)
        -- A server's clock may be wrong, and some servers give all files one early date. So only a backlog is judged by it.
        WHERE id = destination
          AND (first_job IS NULL
               OR (cardinality(names) > 100
                   AND file.modified BETWEEN extract(epoch FROM date '2010-01-01') AND extract(epoch FROM first_job - interval '1 day')))
        ON CONFLICT DO NOTHING;
    END IF;
    RETURN first_job;
END $$;
COMMENT ON FUNCTION pass_over_old_answers IS 'At the first listing of a folder, records the files that cannot be about a delivery of ours, so that they are never fetched. Returns when the first job that left was created.';
REVOKE ALL ON FUNCTION pass_over_old_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_over_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION judge_answers(of_job uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    earlier public.job_answers;
    now public.job_answers;
    whole record;
    named record;
    pending_groups bigint;
    counted record;
    unnamed_pending bigint;
    counts_more boolean;
    is_unexplained boolean;
    has_grown boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO earlier FROM public.job_answers WHERE job_id = of_job;
    SELECT min(listed_at) FILTER (WHERE (part).file_result = 'refused') AS refused_at,
           max(listed_at) FILTER (WHERE (part).file_result = 'accepted') AS accepted_at,
           coalesce(bool_or((part).named_rows > (part).refusals
                            AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'accepted')), false) AS accepts_rows,
           coalesce(bool_or((part).file_result = 'partly_accepted'), false) AS is_partly,
           -- "Partly" is also said while some rows are not decided. A later acceptance of the file ends that.
           max(CASE WHEN (part).counted_pending > 0 OR EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')
                    THEN listed_at ELSE 'infinity' END) FILTER (WHERE (part).file_result = 'partly_accepted') AS partly_until,
           coalesce(bool_or((part).file_result IN ('accepted', 'partly_accepted')
                            OR (accepts_unnamed_rows AND (part).file_result IS NULL)), false) AS accepts_the_rest,
           coalesce(bool_or(accepts_unnamed_rows AND (part).file_result IS NULL
                            AND NOT EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')), false) AS accepts_unnamed_rows,
           array_agg((part).id) AS parts, (array_agg(answer_id ORDER BY listed_at DESC))[1] AS answer_id, max(listed_at) AS answered_at
    INTO whole FROM public.parts_of_job(of_job);
    SELECT count(*) FILTER (WHERE result = 'refused' AND NOT is_group), count(*) FILTER (WHERE result = 'received' AND NOT is_group),
           count(*) FILTER (WHERE result = 'refused' AND is_group), count(*) FILTER (WHERE result = 'received' AND is_group),
           count(*) FILTER (WHERE is_disputed AND NOT is_group)
    INTO now.refused_rows, now.pending_rows, now.refused_groups, pending_groups, now.disputed_rows FROM public.row_verdicts(of_job);
    named := public.count_named_rows(job, whole.parts, (SELECT rules ->> 'query' FROM public.answers WHERE id = whole.answer_id));

    counted := public.counts_of_partner(of_job);
    counted.refused := greatest(counted.refused, now.refused_rows);
    unnamed_pending := greatest(least(counted.pending, job.row_count - counted.refused - greatest(counted.accepted, named.accepted)) - now.pending_rows, 0);
    now.pending_rows := now.pending_rows + unnamed_pending;
    counts_more := (counted.total > job.row_count AND (whole.accepts_the_rest OR whole.accepts_rows OR counted.accepted > 0)) IS TRUE;
    now.counts_disagree := whole.refused_at IS NULL AND (
        counts_more OR (counted.refused > now.refused_rows AND now.refused_groups = 0)
        OR (whole.accepts_the_rest AND named.own < job.row_count
            AND least(counted.total, counted.accepted + counted.refused + now.pending_rows) < job.row_count) IS TRUE);
    -- A bank may accept a file at first sight and refuse it later. But a refusal after the rows were decided may be about a
    -- copy of the file, and that of a replacement about its original.
    now.was_accepted := whole.accepted_at IS NOT NULL;
    now.is_disputed := whole.refused_at IS NOT NULL
                       AND (whole.is_partly OR whole.accepts_rows OR whole.accepts_unnamed_rows
                            OR (now.was_accepted AND (whole.accepted_at >= whole.refused_at OR job.replaces_job_id IS NOT NULL)))
                       -- An answer that counts more accepted rows than its refusals leave has accepted one of those too.
                       OR EXISTS (SELECT FROM public.parts_of_job(of_job),
                                       LATERAL (SELECT count(DISTINCT row_digest) AS refusals FROM public.answer_rows
                                                WHERE part_id = (part).id AND result = 'refused' AND NOT is_group) AS own
                                  WHERE own.refusals > 0 AND (part).counted_accepted > 0
                                    AND (part).counted_accepted + own.refusals > greatest(job.row_count, (part).counted_rows));
    -- "Partly" without a named row leaves open which rows are meant. So do a group that is not accepted, and a refused stranger.
    is_unexplained := whole.is_partly AND now.refused_rows + now.pending_rows = 0 AND (whole.accepted_at > whole.partly_until) IS NOT TRUE
                      AND (named.accepted = 0 OR named.accepted < job.row_count) IS TRUE;
    now.accepts_the_rest := (whole.accepts_the_rest OR counted.accepted = job.row_count) IS TRUE AND whole.refused_at IS NULL
                            AND now.refused_groups + pending_groups + unnamed_pending + named.refused_strangers = 0
                            AND NOT is_unexplained AND NOT now.counts_disagree AND NOT now.is_disputed;
    now.result := CASE
        WHEN now.is_disputed THEN 'partly_accepted'
        WHEN whole.refused_at IS NOT NULL THEN 'refused'
        WHEN named.refused > 0 AND named.refused = job.row_count AND named.accepted + now.disputed_rows = 0 AND NOT whole.is_partly THEN 'refused'
        WHEN counted.refused > now.refused_rows AND counted.refused = job.row_count AND coalesce(counted.total, job.row_count) = job.row_count
             AND coalesce(counted.accepted, 0) = 0 AND NOT whole.accepts_rows AND NOT whole.is_partly THEN 'refused'
        WHEN now.refused_rows + now.refused_groups > 0 OR now.counts_disagree OR (whole.is_partly AND NOT now.accepts_the_rest AND unnamed_pending = 0) THEN 'partly_accepted'
        WHEN now.pending_rows = 0 AND (now.accepts_the_rest OR (named.accepted > 0 AND named.accepted >= job.row_count)) THEN 'accepted'
        ELSE 'received' END;
    now.accepted_rows := CASE
        WHEN now.result = 'refused' THEN 0
        WHEN now.is_disputed OR counts_more THEN NULL
        WHEN now.accepts_the_rest AND job.row_count IS NOT NULL THEN greatest(job.row_count - now.refused_rows - now.pending_rows, 0)
        WHEN counted.accepted IS NOT NULL THEN greatest(least(greatest(counted.accepted, named.accepted), job.row_count - counted.refused), 0)
        WHEN now.accepts_the_rest OR (named.accepted = 0 AND (now.refused_groups > 0 OR whole.is_partly OR now.counts_disagree)) THEN NULL
        ELSE greatest(least(named.accepted, job.row_count - named.refused), 0) END;

    now.counts_disagree := now.counts_disagree AND now.result <> 'refused';
    now.shows_no_acceptance := now.result = 'partly_accepted' AND counted.refused + now.refused_groups > 0 AND coalesce(now.accepted_rows, 0) = 0
                               AND NOT (now.is_disputed OR now.accepts_the_rest OR whole.is_partly OR whole.accepts_rows);
    has_grown := earlier.result IS DISTINCT FROM now.result OR now.refused_rows + now.refused_groups > earlier.refused_rows + earlier.refused_groups
                 OR now.is_disputed > earlier.is_disputed OR now.disputed_rows > earlier.disputed_rows OR now.counts_disagree > earlier.counts_disagree;
    IF NOT has_grown AND (earlier.accepted_rows, earlier.pending_rows, earlier.accepts_the_rest, earlier.counts_disagree, earlier.shows_no_acceptance)
       IS NOT DISTINCT FROM (now.accepted_rows, now.pending_rows, now.accepts_the_rest, now.counts_disagree, now.shows_no_acceptance) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        PERFORM public.withdraw_releases(job);
    END IF;
    DELETE FROM public.job_answers WHERE job_id = of_job;
    INSERT INTO public.job_answers
    VALUES (of_job, now.result, job.row_count, now.accepted_rows, now.refused_rows, now.pending_rows, now.refused_groups, now.accepts_the_rest,
            now.is_disputed, now.disputed_rows, now.was_accepted, whole.answer_id, whole.answered_at, CASE WHEN has_grown THEN clock_timestamp() ELSE earlier.raised_at END,
            earlier.result IS DISTINCT FROM now.result OR earlier.needs_look, now.counts_disagree, now.shows_no_acceptance);
    IF has_grown AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO public.problems (tenant_id, destination_id, delivery_key) VALUES (job.tenant_id, job.destination_id, public.owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL
        DO UPDATE SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL AND earlier.result IS DISTINCT FROM now.result AND (job.status = 'Completed') = (now.result = 'refused') THEN
        PERFORM public.announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END);
    END IF;
    PERFORM public.announce('job.answered', job.tenant_id, job.destination_id, job.id, jsonb_build_object(
        'delivery_key', job.delivery_key, 'answer', whole.answer_id, 'result', now.result, 'rows', job.row_count,
        'accepted_rows', now.accepted_rows, 'refused_rows', now.refused_rows,
        'summary', CASE WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0 THEN
                       to_char(now.accepted_rows, 'FM999,999,999,999') || ' of ' || to_char(job.row_count, 'FM999,999,999,999') || ' accepted' END));
END $$;
COMMENT ON FUNCTION judge_answers IS 'Adds up what the answers say of a job, and announces a change.';
REVOKE ALL ON FUNCTION judge_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) RETURNS text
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

CREATE OR REPLACE FUNCTION kept_until(upload uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
            FROM public.kept_files AS kept CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
            WHERE upload IN (kept.upload_id, kept.clear_upload_id, kept.rows_upload_id)
              AND (job.status = 'Completed' OR job.publish_intended_at IS NOT NULL
                   OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)));
END $$;
COMMENT ON FUNCTION kept_until IS 'When keep_files lets stored content go, counted from its last sending. Null if it has not been sent.';

CREATE OR REPLACE FUNCTION remove_kept_files(named uuid) RETURNS text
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

CREATE OR REPLACE FUNCTION describe_kept_file(named uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT to_jsonb(kept) || jsonb_build_object(
                'rows', row_count, 'content', public.describe_upload(upload_id), 'clear_text', public.describe_upload(clear_upload_id),
                'row_tables', public.describe_upload(rows_upload_id),
                'kept_until', public.kept_until(upload_id), 'needs_second_person', public.needs_second_person(kept),
                'awaits_approval', public.awaits_approval(kept))
            FROM public.kept_files AS kept WHERE job_id = named);
END $$;
COMMENT ON FUNCTION describe_kept_file IS 'A job''s kept file, with its approval.';

CREATE OR REPLACE FUNCTION kept_file_conditions(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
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

CREATE OR REPLACE FUNCTION create_resend(new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text, OUT about uuid)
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

CREATE OR REPLACE FUNCTION time_of_leaving(job export_jobs) RETURNS timestamptz LANGUAGE sql IMMUTABLE
    RETURN coalesce((job).publish_intended_at, (job).delivery_authorized_at, (job).created_at);
COMMENT ON FUNCTION time_of_leaving IS 'When a job''s file left. If a restore has forgotten that, it is when the job was created.';

CREATE OR REPLACE FUNCTION totals_of(senders export_jobs[]) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    last export_jobs := senders[cardinality(senders)];
    -- Such a job's row need not describe the file that has arrived.
    known export_jobs[] := ARRAY(SELECT sender FROM unnest(senders) AS sender WHERE NOT delivery_forgotten);
    has_record boolean := EXISTS (SELECT FROM row_records WHERE destination_id = last.destination_id);
    is_purged boolean := has_record AND EXISTS (
        SELECT FROM unnest(known) AS sender, rows_carried_by(sender) AS carried
        JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS record ON record.id = batch.record_id
        WHERE batch.began_at <= record.purged_until);
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'job', coalesce(last.member_of, last.id), 'delivery_key', owed_key(last), 'at', time_of_leaving(last),
            'files', coalesce(jsonb_agg(name ORDER BY ordinality) FILTER (WHERE name IS NOT NULL), '[]'),
            'references', coalesce(jsonb_agg(DISTINCT reference) FILTER (WHERE reference IS NOT NULL), '[]'),
            'rows', sum(rows),
            'accepted_rows', sum(accepted_rows) FILTER (WHERE NOT is_refused),
            'refused_rows', sum(CASE WHEN is_refused THEN rows WHEN result <> 'received' THEN refused_rows END),
            'is_refused', coalesce(bool_or(is_refused), false),
            'sums', CASE WHEN has_record AND NOT is_purged THEN sums_of(known) ELSE '[]' END,
            'has_purged_sums', is_purged,
            'is_forgotten', cardinality(known) < cardinality(senders),
            'approved_by', coalesce(jsonb_agg(DISTINCT approver) FILTER (WHERE approver IS NOT NULL), '[]'))
        FROM (SELECT sender.ordinality, coalesce(sender.expected_file_name, kept.name) AS name, reference_of(known[sender.ordinality]) AS reference,
                     coalesce(sender.row_count, kept.row_count) AS rows, said.result, said.accepted_rows,
                     CASE WHEN NOT said.is_disputed THEN said.refused_rows END AS refused_rows, said.result = 'refused' AS is_refused,
                     coalesce(kept.approved_by, (SELECT approved_by FROM small_exports WHERE job_id = sender.id)) AS approver
              FROM unnest(known) WITH ORDINALITY AS sender
              LEFT JOIN kept_files AS kept ON kept.job_id = sender.id LEFT JOIN job_answers AS said ON said.job_id = sender.id) AS file);
END $$;
COMMENT ON FUNCTION totals_of IS 'The names, rows, sums and approvers of some files of one delivery, which are given in their order. Sums of which a purge may have removed a part are left out.';
REVOKE ALL ON FUNCTION totals_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION senders_of(own export_jobs) RETURNS export_jobs[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(SELECT job FROM jobs_of_set(coalesce(own.replaces_job_id, own.id))
                 WHERE own.member_of IS NULL AND (job).member_of IS NOT NULL ORDER BY place) || own;
END $$;
COMMENT ON FUNCTION senders_of IS 'A job, after the members of its set if it is the set''s own job.';
REVOKE ALL ON FUNCTION senders_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION compare_with_last(named uuid, most integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN jsonb_build_object('own', totals_of(senders_of(own)), 'earlier', ARRAY(
        SELECT totals_of(senders_of(one))
        FROM (SELECT one FROM export_jobs AS one
              WHERE destination_id = own.destination_id AND status = 'Completed' AND member_of IS NULL AND resends IS NULL
                AND NOT delivery_forgotten AND delivery_key <> own.delivery_key
                -- One file of a set cannot be compared with whole sets.
                AND own.member_of IS NULL
              ORDER BY created_at DESC, id DESC LIMIT most) AS last));
END $$;
COMMENT ON FUNCTION compare_with_last IS 'The totals of a job''s file or set, and those of the latest deliveries of its destination.';
REVOKE ALL ON FUNCTION compare_with_last FROM PUBLIC;
GRANT EXECUTE ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION files_that_left(destination uuid, since timestamptz, before timestamptz)
RETURNS TABLE (job export_jobs, arrival text, may_be_twice boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one, CASE WHEN one.status <> 'Completed' THEN 'unknown' WHEN one.resends IS NULL THEN 'delivered' ELSE 'resent' END, key.senders > 1
    FROM export_jobs AS one, LATERAL (
        -- An original and its replacements are one file, which stands as the first of them that has arrived.
        SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_leaving(other)))[1] AS first, count(*) AS senders
        FROM export_jobs AS other
        WHERE other.tenant_id = one.tenant_id AND other.delivery_key = one.delivery_key
          AND (other.status IN ('Completed', 'OutcomeUnknown', 'Delivering') OR (other.status = 'Failed' AND fate_of_rows(other) = 'in_doubt'))) AS key
    WHERE one.destination_id = destination AND one.created_at < before
      AND time_of_leaving(one) >= since AND time_of_leaving(one) < before AND key.first = one.id;
END $$;
COMMENT ON FUNCTION files_that_left IS 'The files that have reached a destination in this time, or may have.';
REVOKE ALL ON FUNCTION files_that_left FROM PUBLIC;

CREATE OR REPLACE FUNCTION statement_of(destination uuid, since timestamptz, before timestamptz, most integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
BEGIN
    IF (SELECT count(*) FROM (SELECT FROM export_jobs AS one
                              WHERE destination_id = destination AND status = 'Completed' AND member_of IS NULL AND created_at < before
                                AND time_of_leaving(one) >= since AND time_of_leaving(one) < before LIMIT most + 1) AS first) > most THEN
        RETURN NULL;
    END IF;
    RETURN (
        WITH line AS MATERIALIZED (
            SELECT arrival, max(time_of_leaving(job)) AS at, count(*) AS files,
                   totals_of(array_agg(job ORDER BY time_of_leaving(job))) || jsonb_build_object(
                       'arrival', arrival, 'may_be_twice', bool_or(may_be_twice),
                       'files_in_set', max((SELECT nullif(count(*), 0) + 1 FROM export_jobs WHERE member_of = (SELECT set_of(job)) AND replaces_job_id IS NULL)),
                       'is_disputed', bool_or(CASE WHEN (SELECT is_disputed OR disputed_rows > 0 FROM job_answers WHERE job_id = (job).id) THEN true
                                                   WHEN latest_contradiction((job).id) IS NULL THEN false
                                                   ELSE (file_state((job).tenant_id, owed_key(job))).state = 'contradicted' END)) AS told
            FROM files_that_left(destination, since, before) GROUP BY owed_key(job), arrival),
        summed AS (
            SELECT arrival, query, currency, sum(rows) AS rows, sum(sent)::text AS sent, sum(accepted)::text AS accepted, sum(refused)::text AS refused
            FROM line, jsonb_to_recordset(told -> 'sums') AS one (query text, currency text, rows bigint, sent numeric, accepted numeric, refused numeric)
            GROUP BY arrival, query, currency)
        SELECT jsonb_build_object(
            'may_lack_files', was_lost_since(since),
            'deliveries', ARRAY(SELECT told FROM line ORDER BY at, told ->> 'delivery_key'),
            'totals', ARRAY(
                SELECT jsonb_build_object(
                    'arrival', arrival, 'files', sum(files), 'rows', sum((told ->> 'rows')::bigint),
                    'accepted_rows', sum((told ->> 'accepted_rows')::bigint), 'refused_rows', sum((told ->> 'refused_rows')::bigint),
                    'sums', ARRAY(SELECT to_jsonb(summed) - 'arrival' FROM summed WHERE summed.arrival = line.arrival ORDER BY query, currency))
                FROM line GROUP BY arrival ORDER BY arrival)));
END $$;
COMMENT ON FUNCTION statement_of IS 'The deliveries of a destination in this time, with their totals. Null if it has delivered more than the most that are asked for.';
REVOKE ALL ON FUNCTION statement_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION statement_of TO waybill_api, waybill_reader;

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
               WHERE upload IN (upload_id, clear_upload_id, rows_upload_id) AND kept_file_is_needed(kept) HAVING count(*) > 0)) AS at
          FROM unnest(due) AS upload) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
REVOKE ALL ON FUNCTION retire_uploads FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    -- A job that awaits an approval is not due yet. Neither are the other files of its set, nor the jobs behind it in the order.
    unapproved uuid[] := ARRAY(SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs
                               WHERE id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')));
    behind_approval uuid[] := ARRAY(SELECT destination_id FROM export_jobs
                                    WHERE id = ANY (ARRAY(SELECT turn_holder(id) FROM destinations WHERE rules ? 'in_order' AND unapproved <> '{}'))
                                      AND coalesce(member_of, replaces_job_id, id) = ANY (unapproved));
BEGIN
    RETURN jsonb_build_object(
        'held', installation_is_held(),
        'unsafe_settings', ARRAY(SELECT name FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
                                 WHERE NOT current_setting(name)::boolean),
        -- An administrator may have made only the reader's login read-only.
        'is_read_only', EXISTS (SELECT FROM pg_settings WHERE name = 'default_transaction_read_only' AND setting = 'on'
                                                          AND source NOT IN ('user', 'database user', 'client', 'session')),
        'expiring_tokens', ARRAY(
            SELECT format('%s (%s) %s at %sZ', name, left(id::text, 8), CASE WHEN expires_at < moment THEN 'ended' ELSE 'ends' END,
                          to_char(expires_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'))
            FROM api_tokens AS token
            WHERE kind = 'token' AND revoked_at IS NULL AND last_used_at IS NOT NULL AND expires_at < moment + interval '14 days'
              AND NOT EXISTS (SELECT FROM api_tokens AS successor
                              WHERE successor.kind = 'token' AND successor.name = token.name
                                AND jsonb_path_query_array(successor.grants, '$[*].tenant') @> jsonb_path_query_array(token.grants, '$[*].tenant')
                                AND successor.expires_at > token.expires_at AND successor.last_used_at > token.last_used_at)),
        'refused_recipients', ARRAY(SELECT format('%s of the channel %s: %s', key, name, replace(value, ': ', ', '))
                                    FROM webhooks, jsonb_each_text(refused_recipients) WHERE types <> '{}'),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                       'id', id, 'name', name, 'tenant', coalesce(tenant_name, tenant_id::text), 'enabled', enabled,
                       'attention_why', attention_why, 'paused', pause_failures > 0,
                       'has_windows', rules @? '$.window[0]')
            FROM destinations, LATERAL (
                SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                       count(*) FILTER (WHERE status = 'Running') AS running,
                       count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                       count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                       count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                       (array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE is_due))[1] AS oldest_queued_job,
                       greatest(0, extract(epoch FROM moment - min(greatest(created_at, not_before)) FILTER (WHERE is_due)))::integer AS oldest_queued_seconds
                FROM export_jobs, LATERAL (
                    SELECT status = 'Queued' AND destination_id <> ALL (behind_approval)
                           AND coalesce(member_of, replaces_job_id, export_jobs.id) NOT IN (SELECT unnest(unapproved)) AS is_due) AS now
                WHERE destination_id = destinations.id AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) AS jobs
            ORDER BY name),
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                       'name', known.name,
                       'dead', (SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL),
                       'reclaimed', (SELECT count(*) FROM outbox_claims
                                     WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'))
            FROM (SELECT 'broker' AS name UNION ALL SELECT kind || ':' || name FROM webhooks WHERE types <> '{}') AS known, LATERAL (
                SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                       count(*) FILTER (WHERE failures > 0) AS retrying,
                       count(*) FILTER (WHERE expires_at < moment) AS expired,
                       greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds,
                       -- A receiver that keeps asking to wait causes no failure, and its entries are never ready for long.
                       greatest(0, extract(epoch FROM moment - min(
                           CASE WHEN channel <> 'broker' THEN (SELECT created_at FROM outbox WHERE message_id = outbox_claims.message_id) END
                       )))::integer AS oldest_unsent_seconds
                FROM outbox_claims WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL) AS live));
END $$;
COMMENT ON FUNCTION installation_health IS 'Counts of what is under way or stuck. It reads nothing that has ended well.';
REVOKE ALL ON FUNCTION installation_health FROM PUBLIC;
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION incident_files(incident bigint, has_ended boolean) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
               'count', count(*), 'destinations', count(DISTINCT problem.destination_id),
               -- At the end, the files that never arrived come first.
               'files', (array_agg(jsonb_build_object(
                   'tenant', problem.tenant_id,
                   'tenant_name', CASE WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM public.destinations)
                                       THEN coalesce(destinations.tenant_name, problem.tenant_id::text) END,
                   'destination', problem.destination_id, 'destination_name', destinations.name, 'job', job.id,
                   'delivery_key', problem.delivery_key, 'file', job.expected_file_name, 'outcome', problem.closed_as,
                   'time_zone', destinations.rules -> 'time_zone',
                   'created_at', (SELECT created_at FROM public.export_jobs WHERE id = coalesce(job.member_of, job.replaces_job_id, job.id)))
                   ORDER BY problem.closed_as = 'delivered', problem.opened_at))[:10])
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
COMMENT ON FUNCTION incident_files IS 'Counts the problems of an incident for its event, and names the first ten.';
REVOKE ALL ON FUNCTION incident_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION incident_approvals(incident bigint) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT one, row_number() OVER (ORDER BY one.created_at) AS place FROM export_jobs AS one
            WHERE id IN (SELECT substring(finding FROM '\(job ([0-9a-f-]{36})\)$')::uuid FROM findings WHERE incident_id = incident)
              AND id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')))
        SELECT jsonb_build_object('count', count(*), 'destinations', count(DISTINCT (one).destination_id), 'approvals', ARRAY(
            SELECT jsonb_build_object(
                'tenant', tenant_id,
                'tenant_name', CASE WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM destinations) THEN coalesce(tenant_name, tenant_id::text) END,
                'destination', id, 'destination_name', name, 'time_zone', rules -> 'time_zone', 'job', (one).id, 'delivery_key', (one).delivery_key,
                'created_at', (SELECT created_at FROM export_jobs AS original WHERE original.id = coalesce((one).replaces_job_id, (one).id)),
                'rows', totals -> 'rows', 'sums', totals -> 'sums',
                'waits_because', coalesce((SELECT waits_because FROM kept_files WHERE job_id = (one).id),
                                          (SELECT why FROM small_exports WHERE job_id = (one).id AND approved_by IS NULL)))
            FROM (SELECT * FROM waiting WHERE place <= 10) AS first JOIN destinations ON id = (one).destination_id, totals_of(senders_of(one)) AS totals
            ORDER BY place))
        FROM waiting);
END $$;
COMMENT ON FUNCTION incident_approvals IS 'Counts the jobs of an incident that still await an approval, and describes the first ten.';
REVOKE ALL ON FUNCTION incident_approvals FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_incident(what text, incident incidents, told jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    tenant uuid := coalesce(incident.tenant_id, nobody);
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, coalesce((told #>> '{files,0,destination}')::uuid, nobody), (told #>> '{files,0,job}')::uuid,
            jsonb_build_object('why', incident.why, 'incident', told - 'subjects'))
    RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks
    WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant
      AND CASE kind WHEN 'notify' THEN incident.joint_id IS NULL ELSE incident.tenant_id IS DISTINCT FROM nobody END
      -- A request for an approval is no fault, so it needs no all-clear.
      AND NOT (kind = 'notify' AND what = 'incident.closed' AND told ? 'approvals');
    RETURN event;
END $$;
COMMENT ON FUNCTION announce_incident IS 'Writes the event of an incident. Mail and chat get a joint incident in place of its parts, and webhooks get only the parts.';
REVOKE ALL ON FUNCTION announce_incident FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_incidents(quiet interval, longest interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    told jsonb;
    due text[];
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id IN (ended.id, ended.successor_id))
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        told := incident.announced || jsonb_build_object('outcomes', coalesce(
            (SELECT jsonb_object_agg(closed_as, count)
             FROM (SELECT closed_as, count(*) FROM problems WHERE incidents @> ARRAY[incident.id] GROUP BY closed_as) AS counted),
            (SELECT jsonb_build_object('acknowledged', count(*)) FROM acknowledged_findings
             WHERE check_name = incident.cause AND until > clock_timestamp()
               AND subject IN (SELECT jsonb_array_elements_text(incident.announced -> 'subjects'))
             HAVING count(*) > 0),
            '{}'));
        IF incident.tenant_id IS NOT NULL THEN
            told := told || incident_files(incident.id, true);
        END IF;
        PERFORM announce_incident('incident.closed', incident, told);
    END LOOP;
    due := ARRAY(
        SELECT cause FROM incidents
        -- After a restore, a file that is recorded as failed may have been delivered since.
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_is_held()
        GROUP BY cause HAVING min(opened_at) <= clock_timestamp() - longest OR max(grown_at) <= clock_timestamp() - quiet);
    WITH joint AS (
        INSERT INTO incidents (tenant_id, cause, state, why)
        SELECT nobody, cause, min(state), min(why) FROM incidents
        WHERE announced IS NULL AND tenant_id <> nobody AND cause = ANY (due) GROUP BY cause HAVING count(*) > 1
        RETURNING id, cause),
    part AS (
        UPDATE incidents SET joint_id = joint.id FROM joint
        WHERE announced IS NULL AND tenant_id <> nobody AND incidents.cause = joint.cause
        RETURNING incidents.id, joint_id)
    UPDATE problems SET incidents = ARRAY(SELECT joint_id FROM part WHERE part.id = ANY (incidents)) || incidents
    WHERE incidents && ARRAY(SELECT id FROM part) AND EXISTS (SELECT FROM part);
    FOR incident IN
        SELECT * FROM incidents
        WHERE announced IS NULL AND CASE WHEN tenant_id IS NULL THEN opened_at <= clock_timestamp() - longest ELSE cause = ANY (due) END
        ORDER BY id
    LOOP
        IF incident.tenant_id IS NULL THEN
            SELECT jsonb_build_object('check', incident.cause, 'count', count(*), 'findings', (array_agg(finding ORDER BY finding))[:10],
                                      'subjects', array_agg(subject))
            INTO told FROM findings WHERE incident_id = incident.id;
            IF incident.cause IN ('approval', 'small_export') THEN
                told := told || incident_approvals(incident.id);
            END IF;
        ELSE
            told := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- Its last problem was dismissed just now, or its last file approved.
        CONTINUE WHEN told ->> 'count' = '0';
        told := told || jsonb_build_object('id', incident.id);
        UPDATE incidents SET announced = told, event_id = announce_incident('incident.opened', incident, told) WHERE id = incident.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION announce_incidents IS 'Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that are older than the longest time. An event about the installation has the nil id as its tenant and destination.';
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[]) RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.* FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (SELECT own.batch_id, own.position, own.digest FROM row_entries AS own WHERE own.key = one.key AND is_current LIMIT 1) AS entry ON true),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at, coalesce(carrier.positions, '{[0,)}') AS positions,
               answers.refused_rows > 0 AS has_refusals,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted' AND NOT answers.accepts_the_rest
                   AND (answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0) AS has_unnamed_refusals,
               CASE WHEN answers.result IN ('partly_accepted', 'refused') THEN EXISTS (
                   SELECT FROM problems WHERE tenant_id = (carrier.job).tenant_id AND delivery_key = owed_key(carrier.job) AND closed_as = 'dismissed'
                                          AND state IN ('rows_refused', 'contradicted') AND problems.raised_at >= answers.raised_at) END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed')
                       THEN 'in_doubt'
                   ELSE 'delivered' END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*, positions - coalesce(range_agg(positions) OVER (
                   PARTITION BY id ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing), created_at
                   ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), '{}') AS own_positions
        FROM file)
    SELECT found.place,
           CASE WHEN has_refusals AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                     AND (verdict_of_row(part.job, found.key)).result = 'refused'
                    THEN CASE WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt' WHEN is_given_up THEN 'written_off' ELSE 'refused' END
                WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
                WHEN part.standing = 'delivered' AND has_unnamed_refusals
                     AND NOT EXISTS (SELECT FROM findings_about(found.key) AS said JOIN answer_parts AS tied ON tied.id = said.part_id
                                     WHERE said.result = 'accepted' AND tied.job_id = part.job OFFSET 0) THEN 'in_doubt'
                WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed') END,
           found.digest, part.built_at, part.job
    FROM found LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS 'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]') FROM (
            SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
                   (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted, (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
            FROM (SELECT DISTINCT ON (own.batch_id, own.position) known.query, own.currency, own.amount, CASE
                      WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                      WHEN answers.result = 'refused' THEN 'refused'
                      -- This is verdict_of_row, without reading the job's answers again for each row.
                      ELSE coalesce((SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0) FROM (
                                         SELECT result FROM findings_about(own.key) WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                         ORDER BY severity(result) DESC LIMIT 1) AS named),
                                    CASE WHEN answers.accepts_the_rest THEN 'accepted' END) END AS verdict
                  FROM unnest(senders) AS sender CROSS JOIN rows_carried_by(sender) AS carried
                  CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS tied
                  JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS known ON known.id = batch.record_id
                  CROSS JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = batch.id AND position >= lower(carried.positions)
                                        AND position < coalesce(upper(carried.positions), batch.rows_read) OFFSET 0) AS own
                  LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
                  WHERE batch.built_at IS NOT NULL ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST) AS judged
            GROUP BY query, currency) AS total);
END $$;
COMMENT ON FUNCTION sums_of IS 'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (90, 83);
