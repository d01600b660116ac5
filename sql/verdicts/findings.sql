-- What the stored answers say about a file and each of its rows.

CREATE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);
COMMENT ON FUNCTION severity IS
    'Orders the results of answers. A higher one overrides a lower one, and no result is the lowest.';
GRANT EXECUTE ON FUNCTION severity TO PUBLIC;

CREATE FUNCTION parts_of_job(job uuid)
RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one JOIN public.answers AS answer ON answer.id = one.answer_id
    WHERE one.job_id = job AND answer.outcome = 'read';
END;
COMMENT ON FUNCTION parts_of_job IS 'The parts that count for a job: those of answers that were read to their end.';
GRANT EXECUTE ON FUNCTION parts_of_job TO PUBLIC;

CREATE FUNCTION was_accepted_by_hand(job uuid) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM public.answer_parts WHERE job_id = job AND grouped_by = 'person' AND file_result = 'accepted'
    );
END;
COMMENT ON FUNCTION was_accepted_by_hand IS
    'True if a person has recorded that the partner accepts a job''s file. Unlike a later answer, that also decides '
    'the rows of which a reader may have missed a refusal.';
GRANT EXECUTE ON FUNCTION was_accepted_by_hand TO PUBLIC;

CREATE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
COMMENT ON FUNCTION findings_about IS
    'All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before '
    'the table has statistics.';
GRANT EXECUTE ON FUNCTION findings_about TO PUBLIC;

CREATE FUNCTION row_verdicts(job uuid)
RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE
BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number,
               tied.listed_at,
               min(tied.listed_at) FILTER (
                   WHERE said.result = 'refused'
               ) OVER (PARTITION BY said.row_digest) AS refused_at,
               bool_or(said.code = 'mentioned without a result') OVER (PARTITION BY said.row_digest) AS is_mentioned
        FROM public.parts_of_job(job) AS tied
        JOIN public.answer_rows AS said ON said.part_id = (tied.part).id AND said.result <> 'accepted'
        ORDER BY said.row_digest, said.result = 'refused' DESC, tied.listed_at DESC, said.number
    ),
    weighed AS (
        SELECT doubted.*,
               (
                   SELECT max(tied.listed_at)
                   FROM public.findings_about(doubted.row_digest) AS said
                   JOIN public.parts_of_job(job) AS tied ON said.part_id = (tied.part).id
                   WHERE said.result = 'accepted'
               ) AS accepted_at
        FROM doubted
    )
    SELECT weighed.row_digest, weighed.is_group, weighed.result,
           coalesce(weighed.accepted_at >= weighed.refused_at, false), weighed.part_id, weighed.number
    FROM weighed
    -- A row that was only received is decided by its acceptance, or by a later one of the whole file.
    WHERE weighed.result = 'refused'
       OR (
           weighed.accepted_at IS NULL
           AND NOT CASE
               WHEN weighed.is_mentioned THEN (SELECT public.was_accepted_by_hand(job))
               ELSE EXISTS (
                   SELECT FROM public.parts_of_job(job) AS later
                   WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'
               )
           END
       );
END;
COMMENT ON FUNCTION row_verdicts IS
    'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal '
    'always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';
GRANT EXECUTE ON FUNCTION row_verdicts TO PUBLIC;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION verdict_of_row(
    of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason,
           min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at
    INTO named
    FROM findings_about(digest) AS said,
         LATERAL (SELECT job_id, answer_id FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part,
         LATERAL (SELECT outcome, listed_at FROM answers WHERE id = part.answer_id OFFSET 0) AS tied
    WHERE NOT said.is_group AND part.job_id = of_job AND tied.outcome = 'read'
    ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(
        standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false
    );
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
COMMENT ON FUNCTION verdict_of_row IS
    'What the partner has said of one row of a job''s file. The result is null if it has not answered.';
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;
