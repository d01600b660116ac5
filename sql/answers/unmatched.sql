-- Reports on what answers say that could not be matched to a job or a row.
--
-- An unmatched part counts for no job until a person matches it, but it is shown on every job and row that it may be
-- about. A mention is a row that the answer's text contains although the reader reported nothing about it (see
-- mentions.sql).

CREATE FUNCTION count_undecided_mentions(mentions answer_parts) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = mentions.fitting_jobs[1]);
    parts bigint[] := ARRAY(SELECT (part).id FROM parts_of_job(job.id));
BEGIN
    IF may_have_arrived(job) IS NOT TRUE
       OR was_accepted_by_hand(job.id)
       OR EXISTS (SELECT FROM parts_of_job(job.id) WHERE (part).file_result = 'refused')
    THEN
        RETURN 0;
    END IF;
    RETURN (
        SELECT count(*)
        FROM answer_rows AS mention
        WHERE part_id = mentions.id
          AND NOT EXISTS (
              SELECT FROM findings_about(mention.row_digest) AS reported
              WHERE reported.result <> 'received' AND reported.part_id = ANY (parts)
              OFFSET 0
          )
    );
END $$;
COMMENT ON FUNCTION count_undecided_mentions IS
    'Counts the rows in a part of mentions that neither another answer nor a person has decided. The count is 0 if the '
    'job''s file cannot have arrived, if a person has recorded its acceptance, or if the partner has refused all of '
    'it.';

CREATE FUNCTION has_undecided_mentions(of_answer uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answer_parts AS part
        WHERE answer_id = of_answer AND CASE WHEN why_untied = 'mentioned' THEN count_undecided_mentions(part) > 0 END
    );
END $$;
COMMENT ON FUNCTION has_undecided_mentions IS
    'True if an answer mentions a row that is still undecided. Dismissing the answer would then hide a row that the '
    'partner may have refused.';

CREATE FUNCTION unmatched_parts(of_job uuid)
RETURNS TABLE (part answer_parts, answer_name text, listed_at timestamptz, lists_returns boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT fitting.one, answer.name, answer.listed_at, answer.rules ? 'reads_returns'
    FROM answers AS answer,
         LATERAL (
             SELECT one
             FROM answer_parts AS one
             WHERE answer_id = answer.id
               AND job_id IS NULL
               AND CASE
                   WHEN of_job <> ALL (fitting_jobs) THEN false
                   WHEN why_untied = 'mentioned' THEN count_undecided_mentions(one) > 0
                   ELSE true
               END
             OFFSET 0
         ) AS fitting
    WHERE answer.destination_id = (SELECT destination_id FROM export_jobs WHERE id = of_job)
      AND answer.listed_at > (SELECT delivery_authorized_at FROM export_jobs WHERE id = of_job)
      AND answer.needs_person
      AND answer.outcome = 'read';
END $$;
COMMENT ON FUNCTION unmatched_parts IS
    'Returns the unmatched parts that may be about a job, from answers that nobody has dismissed. A part of mentions '
    'is left out once its rows are decided. `lists_returns`: the answer''s refusals are returned payments.';
GRANT EXECUTE ON FUNCTION unmatched_parts TO waybill_api;

CREATE FUNCTION count_unmatched(
    of_job uuid, OUT parts bigint, OUT possible_returns bigint, OUT unreported_rows bigint, OUT first_answer uuid
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT count(*), count(*) FILTER (WHERE lists_returns AND (part).refusals > 0),
           coalesce(sum(count_undecided_mentions(part)) FILTER (WHERE (part).why_untied = 'mentioned'), 0),
           (array_agg((part).answer_id ORDER BY (part).why_untied = 'mentioned' DESC, lists_returns DESC, listed_at))[1]
    INTO parts, possible_returns, unreported_rows, first_answer
    FROM unmatched_parts(of_job);
END $$;
COMMENT ON FUNCTION count_unmatched IS
    'Counts the unmatched parts that may be about a job, for the database roles that may not read the parts '
    'themselves. Also counts the possible returns among them and their undecided mentions, and names the answer to '
    'review first.';
GRANT EXECUTE ON FUNCTION count_unmatched TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION unmatched_findings(of_job uuid) RETURNS TABLE (digest uuid, seen_at timestamptz, described jsonb)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN QUERY
    SELECT reported.key, fitting.listed_at,
           jsonb_build_object(
               'answer', (fitting.part).answer_id,
               'answer_name', fitting.answer_name,
               'seen_at', fitting.listed_at,
               'is_possible_return', fitting.lists_returns AND reported.result = 'refused',
               'code', reported.code,
               'quoted', reported.words,
               'reason', reported.reason
           )
    FROM unmatched_parts(of_job) AS fitting,
         LATERAL (
             SELECT unnest(coalesce(label.keys, ARRAY[row_digest])) AS key, result, code, words, reason
             FROM answer_rows
             LEFT JOIN labeled_rows(job, (fitting.part).id) AS label ON label.digest = row_digest
             WHERE part_id = (fitting.part).id AND result <> 'accepted'
             UNION ALL
             SELECT NULL, (fitting.part).file_result, (fitting.part).file_code,
                    array_remove(ARRAY[(fitting.part).quote], NULL), (fitting.part).file_reason
             WHERE (fitting.part).file_result = 'refused'
         ) AS reported;
END $$;
COMMENT ON FUNCTION unmatched_findings IS
    'Returns the findings, other than acceptances, of the unmatched parts that may be about a job, each with the '
    'digest of its row''s key. In `described`, `code` and `reason` are the partner''s, `quoted` is its identifier for '
    'the row or file, and `is_possible_return` marks a refusal in a list of returns. A refusal of the whole file has '
    'no digest.';
GRANT EXECUTE ON FUNCTION unmatched_findings TO waybill_api;

CREATE FUNCTION unknown_refused_rows(of_job uuid) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The job's verdict has this flag whenever such a refusal exists, so most jobs need no search.
    IF (SELECT has_unplaced_doubts FROM job_answers WHERE job_id = of_job) IS NOT TRUE THEN
        RETURN;
    END IF;
    -- Only a ledger can show that the file did not have a row.
    IF EXISTS (
        SELECT FROM export_jobs AS job, rows_in_file_of(job) AS in_file
        WHERE job.id = of_job AND (SELECT true FROM row_entries WHERE batch_id = in_file.batch_id LIMIT 1)
    ) THEN
        -- `ledger_id` is the ledger, and is null for a row that is not in the file.
        RETURN QUERY SELECT row_digest FROM refused_rows_in_ledger(of_job) WHERE ledger_id IS NULL;
    END IF;
END $$;
COMMENT ON FUNCTION unknown_refused_rows IS
    'Returns the digests of the identifiers that a job''s answers refuse, although its file had no such row.';
GRANT EXECUTE ON FUNCTION unknown_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
