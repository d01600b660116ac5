-- What the partner said of a file and its rows is judged in one place, and a partly accepted file is never replaced.

CREATE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);
COMMENT ON FUNCTION severity IS 'Orders the results of answers. A higher one overrides a lower one, and no result is the lowest.';

CREATE FUNCTION parts_of_job(job uuid) RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one JOIN public.answers AS answer ON answer.id = one.answer_id
    WHERE one.job_id = job AND answer.outcome = 'read';
END;
COMMENT ON FUNCTION parts_of_job IS 'The parts that count for a job: those of answers that were read to their end.';

CREATE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
COMMENT ON FUNCTION findings_about IS 'All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before the table has statistics.';

CREATE FUNCTION row_verdicts(job uuid) RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number, tied.listed_at,
               min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER (PARTITION BY said.row_digest) AS refused_at
        FROM public.parts_of_job(job) AS tied JOIN public.answer_rows AS said ON said.part_id = (tied.part).id AND said.result <> 'accepted'
        ORDER BY said.row_digest, said.result = 'refused' DESC, tied.listed_at DESC, said.number),
    weighed AS (
        SELECT doubted.*, (SELECT max(tied.listed_at) FROM public.findings_about(doubted.row_digest) AS said
                           JOIN public.parts_of_job(job) AS tied ON said.part_id = (tied.part).id WHERE said.result = 'accepted') AS accepted_at
        FROM doubted)
    SELECT weighed.row_digest, weighed.is_group, weighed.result, coalesce(weighed.accepted_at >= weighed.refused_at, false), weighed.part_id, weighed.number
    FROM weighed
    -- A row that was only received is decided by its acceptance, or by a later one of the whole file.
    WHERE weighed.result = 'refused'
       OR (weighed.accepted_at IS NULL
           AND NOT EXISTS (SELECT FROM public.parts_of_job(job) AS later WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'));
END;
COMMENT ON FUNCTION row_verdicts IS 'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
COMMENT ON FUNCTION verdict_of_row IS 'What the partner has said of one row of a job''s file. The result is null if it has not answered.';
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE FUNCTION count_named_rows(job export_jobs, parts bigint[], of_query text,
                                 OUT accepted bigint, OUT refused bigint, OUT strangers bigint, OUT refused_strangers bigint, OUT own bigint)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query AND known.retired_at IS NULL AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id));
BEGIN
    SELECT count(*) FILTER (WHERE is_own AND worst = public.severity('accepted')), count(*) FILTER (WHERE is_own AND worst = public.severity('refused')),
           count(*) FILTER (WHERE NOT is_own), count(*) FILTER (WHERE NOT is_own AND worst = public.severity('refused')), count(*) FILTER (WHERE is_own)
    INTO accepted, refused, strangers, refused_strangers, own
    FROM (SELECT max(severity) AS worst, batches = '{}' OR bool_or(severity IS NULL) AS is_own
          FROM (SELECT row_digest, public.severity(result) FROM public.answer_rows WHERE part_id = ANY (parts) AND NOT is_group
                UNION ALL
                SELECT entry.key, NULL FROM public.rows_carried_by(job) AS one
                JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))) AS every_row
          GROUP BY row_digest) AS named
    WHERE worst IS NOT NULL;
END $$;
COMMENT ON FUNCTION count_named_rows IS 'Counts the rows that these parts name. A stranger is a key that the job''s file did not have, which only a record of rows can show.';
REVOKE ALL ON FUNCTION count_named_rows FROM PUBLIC;

CREATE FUNCTION count_refused_rows(of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND withholds_rows(record_id)),
           count(*) FILTER (WHERE NOT is_current AND withholds_rows(record_id)), count(*) FILTER (WHERE is_disputed)
    INTO releasable, released, disputed FROM refused_rows_on_record(of_job);
END $$;
COMMENT ON FUNCTION count_refused_rows IS 'How the refused rows of a job stand, for the logins that may not read the rows themselves.';
REVOKE ALL ON FUNCTION count_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION count_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE FUNCTION counts_of_partner(job uuid, OUT total bigint, OUT accepted bigint, OUT pending bigint, OUT refused bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT max((part).counted_rows), coalesce(max((part).counted_refused), 0) INTO total, refused FROM public.parts_of_job(job);
    SELECT (part).counted_accepted, (part).counted_pending INTO accepted, pending FROM public.parts_of_job(job)
    WHERE num_nonnulls((part).counted_accepted, (part).counted_pending) > 0 OR (part).file_result IN ('accepted', 'partly_accepted')
    -- A mere receipt may be listed after the decision.
    ORDER BY (part).counted_accepted IS NOT NULL OR (part).file_result IS DISTINCT FROM 'received' DESC, listed_at DESC LIMIT 1;
    pending := coalesce(pending, 0);
END $$;
COMMENT ON FUNCTION counts_of_partner IS 'The partner''s own counts of a job''s rows. A refusal always counts, and otherwise the latest decision does. The total and the accepted rows are null where the partner has not counted them.';
REVOKE ALL ON FUNCTION counts_of_partner FROM PUBLIC;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION judge_answers(of_job uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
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

CREATE FUNCTION request_answer_looks() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at FROM job_answers JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering' LIMIT 1000 FOR UPDATE OF job_answers SKIP LOCKED),
    requested AS (
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A look that is under way may have read the standing before it changed.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id)
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
COMMENT ON FUNCTION request_answer_looks IS 'Makes a look due for each job whose result has changed, so that the reconciler weighs it.';
REVOKE ALL ON FUNCTION request_answer_looks FROM PUBLIC;
GRANT EXECUTE ON FUNCTION request_answer_looks TO waybill_worker;

CREATE FUNCTION is_partly_accepted(changed export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS job JOIN job_answers ON job_id = job.id
                   WHERE job.tenant_id = changed.tenant_id AND job.delivery_key = changed.delivery_key AND result = 'partly_accepted'
                     -- A replacement that has sent nothing may fail.
                     AND (job.id = changed.id OR changed.status <> 'Failed'));
END $$;
COMMENT ON FUNCTION is_partly_accepted IS 'True if the partner would get its accepted rows again by a replacement, its publish fence, or the outcome Failed, which returns all rows.';
REVOKE ALL ON FUNCTION is_partly_accepted FROM PUBLIC;

CREATE FUNCTION guard_partly_accepted() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the replacement of a partly accepted file.';

CREATE TRIGGER guard_partly_accepted_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_partly_accepted();
