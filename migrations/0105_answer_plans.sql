-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers SET notices = words FROM public.notices_in_words(of_answer) AS words WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
                       AND (outcome = 'unreadable' OR notices IS NOT NULL OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL))
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text, jsonb_build_object(
               'id', id, 'tenant_id', tenant_id, 'destination_id', destination_id, 'name', name, 'listed_bytes', listed_bytes,
               'listed_modified', listed_modified, 'listed_at', listed_at, 'about', refused.keys)
    FROM public.answers, LATERAL (
        SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys FROM public.answer_parts JOIN public.export_jobs AS job ON job.id = job_id
        WHERE answer_id = of_answer AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_labels(part) FROM public.answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    UPDATE public.answer_parts SET refused_at = clock_timestamp() WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    PERFORM public.judge_answers(job_id)
    FROM (SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id) AS tied;
END $$;
COMMENT ON FUNCTION settle_answer IS 'Lets an answer count for the jobs that it is tied to, and notes whether it needs a person.';
REVOKE ALL ON FUNCTION settle_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION judge_answers(of_job uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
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
        -- A refused file could be recorded as failed, and its rows would then leave by themselves.
        WHEN now.refused_rows > 0 AND EXISTS (SELECT FROM public.returning_parts(of_job)) THEN 'partly_accepted'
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
    now.has_unplaced_doubts := named.refused_strangers + pending_groups > 0;
    has_grown := earlier.result IS DISTINCT FROM now.result OR now.refused_rows + now.refused_groups > earlier.refused_rows + earlier.refused_groups
                 OR now.is_disputed > earlier.is_disputed OR now.disputed_rows > earlier.disputed_rows OR now.counts_disagree > earlier.counts_disagree;
    IF NOT has_grown AND now.has_unplaced_doubts = earlier.has_unplaced_doubts
       AND (earlier.accepted_rows, earlier.pending_rows, earlier.accepts_the_rest, earlier.counts_disagree, earlier.shows_no_acceptance)
       IS NOT DISTINCT FROM (now.accepted_rows, now.pending_rows, now.accepts_the_rest, now.counts_disagree, now.shows_no_acceptance) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        PERFORM public.withdraw_releases(job);
    END IF;
    DELETE FROM public.job_answers WHERE job_id = of_job;
    INSERT INTO public.job_answers
    VALUES (of_job, now.result, job.row_count, now.accepted_rows, now.refused_rows, now.pending_rows, now.refused_groups, now.accepts_the_rest,
            now.is_disputed, now.disputed_rows, now.was_accepted, whole.answer_id, whole.answered_at, CASE WHEN has_grown THEN clock_timestamp() ELSE earlier.raised_at END,
            earlier.result IS DISTINCT FROM now.result OR earlier.needs_look, now.counts_disagree, now.shows_no_acceptance, now.has_unplaced_doubts);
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

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (105, 83);
