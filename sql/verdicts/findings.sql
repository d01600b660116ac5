-- What the stored answers say about a job's file and each of its rows. Answers are ordered by `listed_at`.
--
-- A row is mentioned if the answer's text contains its key although the reader reported nothing about it. It is stored
-- as received, with the code 'mentioned without a result' (see sql/answers/mentions.sql).

CREATE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);
COMMENT ON FUNCTION severity IS
    'Ranks the results of answers, so that a higher one overrides a lower one. A null result ranks lowest, as 0.';
GRANT EXECUTE ON FUNCTION severity TO PUBLIC;

CREATE FUNCTION parts_of_job(job uuid)
RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one, LATERAL (SELECT * FROM public.answers WHERE id = one.answer_id OFFSET 0) AS answer
    WHERE one.job_id = job AND answer.outcome = 'read';
END;
COMMENT ON FUNCTION parts_of_job IS
    'Returns the parts that count for a job: those that are matched to it, in answers that were read to their end.';
GRANT EXECUTE ON FUNCTION parts_of_job TO PUBLIC;

CREATE FUNCTION was_accepted_by_hand(job uuid) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM public.answer_parts WHERE job_id = job AND grouped_by = 'person' AND file_result = 'accepted'
    );
END;
COMMENT ON FUNCTION was_accepted_by_hand IS
    'True if a person has recorded that the partner accepts a job''s file. Unlike an acceptance in a later answer, '
    'this also decides the rows that an answer mentions without a result, whose refusal the reader may have missed.';
GRANT EXECUTE ON FUNCTION was_accepted_by_hand TO PUBLIC;

CREATE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
COMMENT ON FUNCTION findings_about IS
    'Returns all findings about one row. OFFSET 0 keeps the planner from scanning a whole part for each row, as it '
    'would before the table has statistics.';
GRANT EXECUTE ON FUNCTION findings_about TO PUBLIC;

CREATE FUNCTION row_verdicts(job uuid)
RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE
BEGIN ATOMIC
    -- Take one finding for each row: its latest refusal, or else the latest that reports it as received.
    WITH not_accepted AS (
        SELECT DISTINCT ON (reported.row_digest) reported.row_digest, reported.is_group, reported.result,
               reported.part_id, reported.number, matched.listed_at,
               min(matched.listed_at) FILTER (
                   WHERE reported.result = 'refused'
               ) OVER (PARTITION BY reported.row_digest) AS refused_at,
               bool_or(reported.code = 'mentioned without a result')
                   OVER (PARTITION BY reported.row_digest) AS is_mentioned
        FROM public.parts_of_job(job) AS matched,
             LATERAL (
                 SELECT * FROM public.answer_rows AS one
                 WHERE one.part_id = (matched.part).id AND one.result <> 'accepted' OFFSET 0
             ) AS reported
        ORDER BY reported.row_digest, reported.result = 'refused' DESC, matched.listed_at DESC, reported.number
    ),
    with_acceptance AS (
        SELECT not_accepted.*,
               (
                   SELECT max(matched.listed_at)
                   FROM public.findings_about(not_accepted.row_digest) AS reported
                   JOIN public.parts_of_job(job) AS matched ON reported.part_id = (matched.part).id
                   WHERE reported.result = 'accepted'
               ) AS accepted_at
        FROM not_accepted
    )
    SELECT with_acceptance.row_digest, with_acceptance.is_group, with_acceptance.result,
           coalesce(with_acceptance.accepted_at >= with_acceptance.refused_at, false),
           with_acceptance.part_id, with_acceptance.number
    FROM with_acceptance
    -- A row that was only received is decided once an answer accepts it, or a later answer accepts the whole file. If
    -- it was only mentioned (see sql/answers/mentions.sql), the acceptance of the whole file must come from a person.
    WHERE with_acceptance.result = 'refused'
       OR (
           with_acceptance.accepted_at IS NULL
           AND NOT CASE
               WHEN with_acceptance.is_mentioned THEN (SELECT public.was_accepted_by_hand(job))
               ELSE EXISTS (
                   SELECT FROM public.parts_of_job(job) AS later
                   WHERE later.listed_at > with_acceptance.listed_at AND (later.part).file_result = 'accepted'
               )
           END
       );
END;
COMMENT ON FUNCTION row_verdicts IS
    'Returns the rows and groups of a job that are refused or still undecided, each with the finding that says so '
    '(`part_id`, `number`). A refusal always counts. It is disputed if the row was also accepted, either in the answer '
    'that first refused it or in a later one.';
GRANT EXECUTE ON FUNCTION row_verdicts TO PUBLIC;

CREATE FUNCTION verdict_of_row(
    of_job uuid, key_digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    of_file job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    of_row record;
BEGIN
    -- Take the most severe finding about the row. Among acceptances, prefer one that gives a reason, and then the
    -- latest.
    SELECT reported.result, reported.code, reported.reason,
           min(its_answer.listed_at) FILTER (WHERE reported.result = 'refused') OVER () AS refused_at,
           max(its_answer.listed_at) FILTER (WHERE reported.result = 'accepted') OVER () AS accepted_at
    INTO of_row
    FROM findings_about(key_digest) AS reported,
         LATERAL (SELECT job_id, answer_id FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part,
         LATERAL (SELECT outcome, listed_at FROM answers WHERE id = part.answer_id OFFSET 0) AS its_answer
    WHERE NOT reported.is_group AND part.job_id = of_job AND its_answer.outcome = 'read'
    ORDER BY severity(reported.result) DESC, reported.result = 'accepted' AND reported.reason IS NULL,
             its_answer.listed_at DESC
    LIMIT 1;
    is_disputed := coalesce(
        of_file.is_disputed OR (of_row.result = 'refused' AND of_row.accepted_at >= of_row.refused_at), false
    );
    -- A disputed file is one that the partner has both refused as a whole and accepted, at least in part.
    IF of_row.result IS DISTINCT FROM 'refused' AND (of_file.result = 'refused' OR of_file.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF of_row.result IN ('refused', 'accepted') OR (of_row.result = 'received' AND of_file.pending_rows > 0) THEN
        SELECT of_row.result, of_row.code, of_row.reason INTO result, code, reason;
    ELSIF of_file.job_id IS NOT NULL THEN
        result := CASE WHEN of_file.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
COMMENT ON FUNCTION verdict_of_row IS
    'Returns the partner''s result for one row of a job''s file. It comes from a finding about the row, or else from '
    'the verdict on the whole file. A refusal of the whole file overrides an acceptance of the row. The result is null '
    'if the partner has not answered.';
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE FUNCTION row_accepted_at(of_job uuid, key_digest uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        WITH said AS MATERIALIZED (
            SELECT listed_at,
                   (SELECT max(result) FROM findings_about(key_digest) WHERE part_id = (part).id) AS of_row,
                   coalesce((part).file_result IN ('accepted', 'partly_accepted'), accepts_unnamed_rows)
                       OR (part).counted_accepted = (SELECT row_count FROM export_jobs WHERE id = of_job)
                       AS accepts_the_rest
            FROM parts_of_job(of_job) AS matched
            WHERE NOT (SELECT rules ? 'reads_returns' FROM answers WHERE id = matched.answer_id)
        )
        SELECT min(listed_at)
        FROM said
        WHERE of_row = 'accepted'
           OR (
               of_row IS NULL
               AND accepts_the_rest
               AND listed_at > ALL (SELECT listed_at FROM said WHERE of_row IS NOT NULL AND of_row <> 'accepted')
           )
    );
END $$;
COMMENT ON FUNCTION row_accepted_at IS
    'Returns when Waybill saw the first answer that accepted a row of a job''s file, or null. An answer that does not '
    'name the row counts only if it came after all that refused it or left it pending. Returns are ignored, because '
    'they concern payments that were accepted.';
GRANT EXECUTE ON FUNCTION row_accepted_at TO waybill_api;
