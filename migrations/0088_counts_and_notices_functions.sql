-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION issuers_of(token api_tokens) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN coalesce(token.issuers, ARRAY[token.created_by]);
COMMENT ON FUNCTION issuers_of IS 'Everyone who may have seen this token, or one with which it was obtained, when it was issued.';

CREATE OR REPLACE FUNCTION delivery_quoted_by(destination uuid, words text[], digests uuid[]) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT delivery_key FROM export_jobs WHERE destination_id = destination AND id = coalesce(
        (SELECT job_id FROM quotes WHERE destination_id = destination AND quote = ANY (words) ORDER BY authorized_at DESC LIMIT 1),
        (SELECT jobs[cardinality(jobs)] FROM jobs_with_rows(digests) LIMIT 1)));
END $$;
COMMENT ON FUNCTION delivery_quoted_by IS 'The key of a delivery that one of these words names, or that had one of these rows.';
REVOKE ALL ON FUNCTION delivery_quoted_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_quoted_by TO waybill_worker;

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
           -- A round takes a session, so jobs get a turn before it goes on.
           OR (due_at > tried_at AND due_at < clock_timestamp() - CASE
                  WHEN EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued') THEN interval '30 seconds' ELSE interval '0' END)
           OR tried_at < clock_timestamp() - make_interval(secs => greatest((rules #>> '{answers,every_seconds}')::float8, CASE WHEN EXISTS (
                  SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                    AND authorized_at > statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8))
              THEN 0 ELSE 3600 END)))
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
        -- A server's clock may be in another zone, and some servers give all files one early date.
        WHERE id = destination
          AND (first_job IS NULL OR file.modified BETWEEN extract(epoch FROM date '2010-01-01') AND extract(epoch FROM first_job - interval '1 day'))
        ON CONFLICT DO NOTHING;
    END IF;
    RETURN first_job;
END $$;
COMMENT ON FUNCTION pass_over_old_answers IS 'At the first listing of a folder, records the files that cannot be about a delivery of ours, so that they are never fetched. Returns when the first job that left was created.';
REVOKE ALL ON FUNCTION pass_over_old_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_over_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION add_findings(of_answer uuid, token uuid, findings jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    carried jsonb;
    parts jsonb := '{}'::jsonb;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by'));
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM jobs_with_rows(ARRAY(SELECT (one ->> 'digest')::uuid FROM jsonb_array_elements(findings) AS one
                              WHERE 'rows' = ANY (kinds) AND one ->> 'quote' IS NULL AND one ->> 'subject' = 'row'));
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest, '{}') END AS jobs,
               array_agg(number) AS numbers
        FROM jsonb_to_recordset(findings) AS one (number integer, quote text, quoted_as text, subject text, digest text)
        GROUP BY 1, 2, 3 ORDER BY min(number)
    LOOP
        parts := parts || jsonb_build_object(
            part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[])
                || ' ' || named.numbers[1], named.numbers);
    END LOOP;
    WITH finding AS MATERIALIZED (
        SELECT one.*, split_part(part.key, ' ', 1)::bigint AS part_id
        FROM jsonb_each(parts) AS part, jsonb_array_elements_text(part.value) AS member
        CROSS JOIN LATERAL jsonb_to_record(findings -> (member::integer - (findings #>> '{0,number}')::integer))
            AS one (number integer, subject text, digest uuid, words text[], result text, code text, reason text, counted bigint)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason FROM finding WHERE subject IN ('row', 'group')),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason FROM finding WHERE subject = 'file' ORDER BY part_id, severity(result) DESC, number),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject IN ('row', 'group')) AS named_rows,
               count(*) FILTER (WHERE subject IN ('row', 'group') AND result = 'refused') AS refusals,
               max(counted) FILTER (WHERE subject = 'total') AS total, sum(counted) FILTER (WHERE result = 'accepted') AS accepted,
               sum(counted) FILTER (WHERE subject = 'count' AND result = 'received') AS pending, sum(counted) FILTER (WHERE result = 'refused') AS refused
        FROM finding GROUP BY part_id)
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        counted_rows = greatest(counted_rows, total), counted_accepted = coalesce(counted_accepted + accepted, counted_accepted, accepted),
        counted_pending = coalesce(counted_pending + pending, counted_pending, pending),
        counted_refused = coalesce(counted_refused + refused, counted_refused, refused),
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed LEFT JOIN worst USING (part_id) WHERE part.id = summed.part_id;
    RETURN true;
END $$;
COMMENT ON FUNCTION add_findings IS 'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
REVOKE ALL ON FUNCTION add_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION retire_incomplete_answer(incomplete uuid, whole uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT dismiss_answer(earlier.tenant_id, earlier.id, 'Waybill', 'The partner was still writing it, and the whole file has been read since.')
    FROM answers AS earlier JOIN answers AS later USING (destination_id, name)
    WHERE earlier.id = incomplete AND earlier.outcome = 'unreadable' AND later.id = whole AND later.outcome <> 'unreadable'
$$;
COMMENT ON FUNCTION retire_incomplete_answer IS 'Dismisses an unreadable answer that the caller has found to be the beginning of a later one.';
REVOKE ALL ON FUNCTION retire_incomplete_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_incomplete_answer TO waybill_worker;

CREATE OR REPLACE FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH dismissed AS (
        UPDATE answers AS earlier SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
        FROM answers AS named
        WHERE named.tenant_id = tenant AND named.id = of_answer AND earlier.destination_id = named.destination_id AND earlier.needs_person
          AND earlier.listed_at < named.listed_at AND earlier.listed_modified <= named.listed_modified
        RETURNING 1)
    SELECT count(*) FROM dismissed
$$;
COMMENT ON FUNCTION dismiss_earlier_answers IS 'Dismisses the answers of a destination that were both written and fetched before this one, and counts them.';
REVOKE ALL ON FUNCTION dismiss_earlier_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;

CREATE OR REPLACE VIEW answer_troubles AS
SELECT 'answer_needs_person' AS kind, destination_id, NULL::uuid AS job_id, name AS subject, id AS answer_id FROM answers WHERE needs_person
UNION ALL
SELECT 'answers_not_fetched', destination_id, NULL, problem, NULL
FROM answer_folders JOIN destinations ON destinations.id = destination_id WHERE problem IS NOT NULL AND rules ? 'answers'
UNION ALL
SELECT 'answer_overdue', destinations.id, sent.job_id, (SELECT delivery_key FROM export_jobs WHERE id = sent.job_id), NULL
FROM destinations JOIN answer_folders AS folder ON folder.destination_id = destinations.id,
     LATERAL (SELECT statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8)) AS period (began),
     LATERAL (SELECT job_id FROM quotes
              WHERE destination_id = destinations.id AND kind = 'key' AND authorized_at BETWEEN greatest(period.began - interval '7 days', folder.began_at) AND period.began
                AND NOT EXISTS (SELECT FROM job_answers WHERE job_answers.job_id = quotes.job_id
                                  AND result <> 'received' AND (result = 'refused' OR pending_rows = 0))
                AND (SELECT status FROM export_jobs WHERE id = quotes.job_id) = 'Completed' OFFSET 0) AS sent
WHERE rules ? 'answers';
COMMENT ON VIEW answer_troubles IS 'Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which the partner has not decided within the period.';
GRANT SELECT ON answer_troubles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, tied.listed_at DESC LIMIT 1;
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

CREATE OR REPLACE FUNCTION counts_of_partner(job uuid, OUT total bigint, OUT accepted bigint, OUT pending bigint, OUT refused bigint) LANGUAGE plpgsql STABLE AS $$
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
    now.counts_disagree := whole.refused_at IS NULL AND (
        (counted.refused > now.refused_rows AND now.refused_groups = 0)
        OR (whole.accepts_the_rest AND named.own < job.row_count
            AND least(counted.total, counted.accepted + counted.refused + now.pending_rows) < job.row_count) IS TRUE);
    -- A bank may accept a file at first sight and refuse it later. But a refusal after the rows were decided may be about a
    -- copy of the file, and that of a replacement about its original.
    now.was_accepted := whole.accepted_at IS NOT NULL;
    now.is_disputed := whole.refused_at IS NOT NULL
                       AND (whole.is_partly OR whole.accepts_rows OR whole.accepts_unnamed_rows
                            OR (now.was_accepted AND (whole.accepted_at >= whole.refused_at OR job.replaces_job_id IS NOT NULL)));
    -- "Partly" without a named row leaves open which rows are meant. So do a group that is not accepted, and a refused stranger.
    is_unexplained := whole.is_partly AND now.refused_rows + now.pending_rows = 0 AND (whole.accepted_at > whole.partly_until) IS NOT TRUE
                      AND (named.accepted = 0 OR named.accepted < job.row_count) IS TRUE;
    now.accepts_the_rest := (whole.accepts_the_rest OR counted.accepted = job.row_count) IS TRUE AND whole.refused_at IS NULL
                            AND now.refused_groups + pending_groups + unnamed_pending + named.refused_strangers = 0
                            AND NOT is_unexplained AND NOT now.counts_disagree;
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
        WHEN now.is_disputed THEN NULL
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

CREATE OR REPLACE FUNCTION keeping_rules_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT rules -> 'keeping' FROM public.destinations WHERE id = own.destination_id), '{}')
        || coalesce((SELECT carried_rules FROM public.deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key), '{}');
END $$;
COMMENT ON FUNCTION keeping_rules_of IS 'The rules of a job''s destination for keeping and approving files, and any need for an approval that the job has brought along.';

CREATE OR REPLACE FUNCTION needs_second_person(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.needs_second_person OR EXISTS (
        SELECT FROM public.export_jobs AS job WHERE job.id = kept.job_id AND public.keeping_rules_of(job) @> '{"approval": true}');
END $$;
COMMENT ON FUNCTION needs_second_person IS 'True if the destination asked for approvals when the file was built, or does so now.';

CREATE OR REPLACE FUNCTION approve_with_token(named uuid, person text, is_identified boolean, checksum bytea, token uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    kept kept_files;
    is_second boolean;
    issuing_author text;
BEGIN
    -- An edit, which discards the file, takes this lock too.
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    SELECT * INTO kept FROM kept_files WHERE job_id = named;
    IF NOT FOUND OR own.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept) OR job_is_held(own)
       OR (own.member_of IS NOT NULL AND own.replaces_job_id IS NULL) THEN
        RETURN 'NotWaiting';
    END IF;
    is_second := needs_second_person(kept);
    -- Where the token is not known, every token with that name counts.
    SELECT author INTO issuing_author FROM api_tokens AS used, unnest(issuers_of(used)) AS issuer, unnest(authors_of(own)) AS author
    WHERE is_second AND coalesce(used.id = token, used.name = person) AND is_same_person(issuer, author) LIMIT 1;
    IF is_second AND NOT is_identified THEN
        RETURN 'NotIdentified';
    ELSIF is_second AND EXISTS (SELECT FROM unnest(authors_of(own)) AS author WHERE is_same_person(person, author)) THEN
        RETURN 'SamePerson';
    ELSIF issuing_author IS NOT NULL AND keeping_rules_of(own) @> '{"independent_approver": true}' THEN
        RETURN 'TokenFromAuthor';
    ELSIF is_second AND checksum IS NULL THEN
        RETURN 'ChecksumMissing';
    ELSIF checksum <> checksum_to_approve(own) THEN
        RETURN 'OtherChecksum';
    END IF;
    UPDATE kept_files SET approved_by = person, approved_at = clock_timestamp(), approved_by_second_person = is_second, token_issued_by = issuing_author
    WHERE job_id = ANY (own.id || ARRAY(SELECT id FROM export_jobs WHERE member_of = coalesce(own.replaces_job_id, own.id)
                                                                     AND replaces_job_id IS NULL AND status IN ('Queued', 'Running')));
    PERFORM wake_set(coalesce(set_of(own), own.replaces_job_id, own.id));
    -- Beside an unknown outcome, a replacement is not the job that says how its delivery stands.
    PERFORM wake_job(own.id) WHERE own.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
COMMENT ON FUNCTION approve_with_token IS 'Lets a kept file leave, or all files of a set. Any other result than Approved has changed nothing.';
REVOKE ALL ON FUNCTION approve_with_token FROM PUBLIC;
GRANT EXECUTE ON FUNCTION approve_with_token TO waybill_api;

CREATE OR REPLACE FUNCTION approve_kept_file(named uuid, person text, is_identified boolean, checksum bytea) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN replace(approve_with_token(named, person, is_identified, checksum, NULL), 'TokenFromAuthor', 'SamePerson');
END $$;
COMMENT ON FUNCTION approve_kept_file IS 'The approval as hosts of 0.3.0 ask for it, which name no token.';
REVOKE ALL ON FUNCTION approve_kept_file FROM PUBLIC;
GRANT EXECUTE ON FUNCTION approve_kept_file TO waybill_api;

CREATE OR REPLACE FUNCTION guard_kept_file() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = NEW.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false) AND keeping_rules_of(NEW) @> '{"approval": true}' THEN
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

CREATE OR REPLACE FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) RETURNS text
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
    second_person := second_person OR keeping_rules_of(own) @> '{"approval": true}';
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
REVOKE ALL ON FUNCTION keep_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION keep_files TO waybill_worker;

CREATE OR REPLACE FUNCTION discard_kept_file() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.resends IS NOT NULL OR set_of(OLD) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', OLD.id USING ERRCODE = 'WB004';
    ELSIF (NEW.scope, NEW.destination_id) <> (OLD.scope, OLD.destination_id) THEN
        IF OLD.destination_id <> NEW.destination_id
           AND (keeping_rules_of(OLD) @> '{"approval": true}' OR (SELECT needs_second_person FROM kept_files WHERE job_id = OLD.id)) THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object('approval', true, 'independent_approver', keeping_rules_of(OLD) -> 'independent_approver'))
            WHERE tenant_id = OLD.tenant_id AND delivery_key = OLD.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = OLD.id;
        DELETE FROM content_digests WHERE job_id = OLD.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION discard_kept_file IS 'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an approval follows the job to another destination.';

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
            'rows', job.row_count,
            'upload', public.describe_upload(key.upload_id),
            'keeping', coalesce((destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping', key.carried_rules),
            'keyed', public.row_conditions(job, destination.rules),
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE OR REPLACE FUNCTION pause_as_asked(destination uuid, wait interval) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE destinations
    SET asked_wait_until = greatest(asked_wait_until, statement_timestamp() + wait), paused_until = greatest(asked_wait_until, statement_timestamp() + wait),
        pause_failures = greatest(pause_failures, 1), paused_at = statement_timestamp(), probe_job_id = NULL, probe_until = NULL,
        one_session_until = greatest(one_session_until, statement_timestamp() + wait + interval '10 minutes')
    WHERE id = destination
$$;
COMMENT ON FUNCTION pause_as_asked IS 'Pauses a destination whose server has asked us to wait. Afterwards its jobs go one by one for a while, so that the server can turn away only one of them.';
REVOKE ALL ON FUNCTION pause_as_asked FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pause_as_asked TO waybill_worker;

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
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
                       (array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE status = 'Queued'))[1] AS oldest_queued_job,
                       greatest(0, extract(epoch FROM moment - min(greatest(created_at, not_before))
                                                               FILTER (WHERE status = 'Queued')))::integer AS oldest_queued_seconds
                FROM export_jobs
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
                   'delivery_key', problem.delivery_key, 'file', job.expected_file_name, 'outcome', problem.closed_as)
                   ORDER BY problem.closed_as = 'delivered', problem.opened_at))[:10])
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
COMMENT ON FUNCTION incident_files IS 'Counts the problems of an incident for its event, and names the first ten.';
REVOKE ALL ON FUNCTION incident_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL)::findings
        FROM jsonb_to_recordset(all_found) AS one ("check" text, subject text, finding text, advice text));
    shrunk bigint[];
    added record;
    joined bigint;
BEGIN
    -- Such a host finds less, and would end what a newer one has just recorded.
    IF caller_is_0_3_0() AND EXISTS (
        SELECT FROM hosts WHERE 'upkeep' = ANY (roles) AND version !~ '^0\.[123]\.' AND stopped_at IS NULL
                            AND seen_at > clock_timestamp() - interval '30 seconds') THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    WITH gone AS (
        DELETE FROM findings
        WHERE (check_name, subject) IN (SELECT check_name, subject FROM findings EXCEPT SELECT check_name, subject FROM unnest(present))
        RETURNING incident_id)
    SELECT array_agg(DISTINCT incident_id) INTO shrunk FROM gone;
    UPDATE findings AS known SET finding = changed.finding
    FROM (SELECT check_name, subject, finding FROM unnest(present) EXCEPT SELECT check_name, subject, finding FROM findings) AS changed
    WHERE (known.check_name, known.subject) = (changed.check_name, changed.subject);
    FOR added IN
        SELECT check_name, jsonb_agg(subject) AS subjects
        FROM (SELECT check_name, subject FROM unnest(present) EXCEPT SELECT check_name, subject FROM findings) AS unknown
        GROUP BY check_name
    LOOP
        -- An incident whose findings are all gone does not lend its age to a new one.
        SELECT id INTO joined FROM incidents
        WHERE tenant_id IS NULL AND cause = added.check_name AND announced IS NULL AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why) SELECT check_name, advice FROM unnest(present) WHERE check_name = added.check_name LIMIT 1
            RETURNING id INTO joined;
        END IF;
        INSERT INTO findings SELECT check_name, subject, finding, advice, joined FROM unnest(present) WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- "Ends tomorrow" that turns into "has ended" is no reason for an all-clear.
        UPDATE incidents SET successor_id = joined, announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk) OR successor_id = ANY (shrunk)) AND cause = added.check_name AND announced IS NOT NULL;
    END LOOP;
END $$;
COMMENT ON FUNCTION record_findings IS 'Makes these the findings on record. Each new one joins an incident of its check that is not announced yet.';
REVOKE ALL ON FUNCTION record_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_findings TO waybill_recovery;

CREATE OR REPLACE FUNCTION announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own open_problems;
    joined bigint;
    joint bigint;
BEGIN
    PERFORM lock_incidents();
    PERFORM FROM problems WHERE id = problem FOR UPDATE;
    SELECT * INTO own FROM open_problems
    WHERE id = problem AND state = seen_state AND job_id IS NOT DISTINCT FROM seen_job AND NOT is_announced;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT id, joint_id INTO joined, joint FROM incidents AS incident
    WHERE tenant_id = own.tenant_id AND cause = of_cause
      AND (announced IS NULL
           -- What was announced covers only the destinations that it had, and not a cause that returns after files got through.
           OR (EXISTS (SELECT FROM problems
                       WHERE incidents @> ARRAY[incident.id] AND destination_id = own.destination_id AND closed_at IS NULL)
               AND (grown_at > clock_timestamp() - interval '1 hour'
                    OR NOT EXISTS (SELECT FROM export_jobs
                                   WHERE destination_id = own.destination_id AND created_at > incident.grown_at AND status = 'Completed'))))
    ORDER BY id DESC LIMIT 1;
    IF FOUND THEN
        UPDATE incidents SET grown_at = clock_timestamp() WHERE id = joined;
    ELSE
        INSERT INTO incidents (tenant_id, cause, state, why) VALUES (own.tenant_id, of_cause, seen_state, reason) RETURNING id INTO joined;
    END IF;
    UPDATE problems SET state = seen_state, job_id = seen_job, why = reason, destination_id = own.destination_id,
                        incidents = array_remove(array_remove(incidents, joined), joint) || array_remove(ARRAY[joint, joined], NULL)
    WHERE id = problem;
    PERFORM announce('problem.opened', own.tenant_id, own.destination_id, seen_job,
                     jsonb_build_object('delivery_key', own.delivery_key, 'problem', problem, 'state', seen_state, 'why', reason));
    RETURN true;
END $$;
COMMENT ON FUNCTION announce_problem IS 'Announces a problem, if it is still as the watcher saw it, and adds it to the incident of its cause.';
REVOKE ALL ON FUNCTION announce_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_problem TO waybill_recovery;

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
      AND CASE kind WHEN 'notify' THEN incident.joint_id IS NULL ELSE incident.tenant_id IS DISTINCT FROM nobody END;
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
        ELSE
            told := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- Its last problem was dismissed just now.
        CONTINUE WHEN told ->> 'count' = '0';
        told := told || jsonb_build_object('id', incident.id);
        UPDATE incidents SET announced = told, event_id = announce_incident('incident.opened', incident, told) WHERE id = incident.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION announce_incidents IS 'Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that are older than the longest time. An event about the installation has the nil id as its tenant and destination.';
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

CREATE OR REPLACE FUNCTION tell_open_incidents() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF TG_OP = 'INSERT' OR OLD.types = '{}' OR OLD.kind <> 'notify' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (SELECT id FROM events WHERE id IN (SELECT event_id FROM incidents WHERE joint_id IS NULL) ORDER BY id) AS announcement;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION tell_open_incidents IS 'Tells a new channel of the incidents that are open. Further failures from their causes make no message, so it would never hear of them.';

CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE OR REPLACE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM settle_record(id)
    FROM (SELECT id FROM row_records WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts)) ORDER BY id FOR NO KEY UPDATE SKIP LOCKED) AS known;
    -- An open problem of a dismissed file was about its rows.
    FOR ended IN SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
                 FROM open_problems WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed') LIMIT 1000 LOOP
        SELECT * INTO problem FROM problems WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION close_problems IS 'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
REVOKE ALL ON FUNCTION close_problems FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE OR REPLACE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS 'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

CREATE OR REPLACE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        -- An empty replacement does not make up for a file that had rows.
        state := CASE WHEN is_dismissed THEN 'dismissed'
                      WHEN latest.id IS NOT NULL AND latest.closed_as IS DISTINCT FROM 'nothing_to_send' AND EXISTS (
                          SELECT FROM export_jobs AS one LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                          WHERE one.tenant_id = tenant AND one.delivery_key = key AND coalesce(one.row_count, kept.row_count) > 0)
                      THEN 'rejected' ELSE 'nothing_to_send' END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION file_state IS 'How the file of a delivery stands, whatever has become of its rows since.';
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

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
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person, kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS 'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the kept file, if there is one.';

CREATE OR REPLACE FUNCTION raise_debts(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record AND has_debts AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
      AND NOT EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL)
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION raise_debts IS 'Opens a problem for each file whose owed rows do not leave by themselves.';
REVOKE ALL ON FUNCTION raise_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_receiver(own destination_versions, former destination_versions) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS known SET receiver = own.receiver
    WHERE destination_id = own.destination_id AND retired_at IS NULL
      AND (receiver IS NULL OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_record(known, NULL) IS NULL));
    -- A record from an earlier release learns its source from the next build, unless the query's address is edited before that.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- The edit may have undone what a build had noticed. Otherwise the next build asks again.
    UPDATE row_records SET question = NULL WHERE destination_id = own.destination_id AND question <> 'takeover' AND own.digest <> former.digest;
    IF own.receiver <> former.receiver THEN
        UPDATE kept_files SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE approved_by IS NOT NULL
          AND job_id IN (SELECT id FROM export_jobs WHERE destination_id = own.destination_id AND status IN ('Queued', 'Running', 'Failed'));
    END IF;
    IF former.digest IS NULL OR own.receiver <> former.receiver THEN
        SELECT other.id INTO earlier
        FROM destinations AS new JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS its ON its.destination_id = other.id AND its.in_force_since IS NOT NULL
        WHERE new.id = own.destination_id AND new.rules ? 'rows' AND (other.name = new.name OR its.receiver = own.receiver)
          -- Two destinations may well send different rows to one folder.
          AND (NOT other.enabled OR its.query_digest = own.query_digest
               OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)))
          AND EXISTS (SELECT FROM row_records WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id))
        ORDER BY other.name = new.name DESC, its.query_digest = own.query_digest DESC, other.enabled, other.updated_at DESC LIMIT 1;
        UPDATE row_records SET question = 'takeover', question_about = earlier
        WHERE destination_id = own.destination_id AND retired_at IS NULL AND earlier IS NOT NULL AND NOT has_sent_rows(id);
    END IF;
END $$;
COMMENT ON FUNCTION follow_receiver IS 'Gives new records the receiver in force, withdraws approvals for another one, and notices a destination that takes the place of another.';
REVOKE ALL ON FUNCTION follow_receiver FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0
               -- Any row may be among those that the partner has not named.
               OR ((standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                   AND (SELECT bool_or(is_current OR NOT withholds_rows(batch.record_id))
                        FROM rows_carried_by(job) AS one JOIN row_batches AS batch ON batch.id = one.batch_id
                        JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions) IS NOT FALSE)
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
COMMENT ON FUNCTION has_open_refusals IS 'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused row was released or has left again.';
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (88, 83);
