-- store::rows_not_accepted
-- Lists what the partner's answers refuse or leave undecided in the files of the jobs $1: rows, groups of rows and whole
-- files. $2 and $3 are the page's offset and size. $4 adds each row of a file that was refused as a whole.
-- `RowVerdict` in read.rs describes the fields.
WITH refusal AS MATERIALIZED (SELECT job, one.* FROM unnest($1::uuid[]) AS job, refusals_of_job(job) AS one),
verdict AS MATERIALIZED (
    SELECT job, part_id, number, is_disputed, key AS row_digest, decision, is_current, is_filtered, can_decide, amount::text, currency, query
    FROM refusal WHERE number IS NOT NULL OR $4
    UNION ALL
    -- These are undecided rows, groups, and refused rows that no ledger has in this file.
    SELECT job, one.part_id, one.number, one.is_disputed, one.row_digest, NULL, NULL, NULL, false, sent.amount, sent.currency, sent.query
    FROM unnest($1::uuid[]) AS job, row_verdicts(job) AS one, row_in_file(job, one.row_digest) AS sent
    WHERE (one.part_id, one.number) NOT IN (SELECT part_id, number FROM refusal WHERE number IS NOT NULL)
    UNION ALL
    -- A result for the whole file is listed only if it has a reason. Otherwise the list of answers already shows it.
    SELECT job, (matched.part).id, NULL, false, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL
    FROM unnest($1::uuid[]) AS job, parts_of_job(job) AS matched
    WHERE (matched.part).file_result IN ('partly_accepted', 'refused') AND (matched.part).file_reason IS NOT NULL
    ORDER BY 2, 3 NULLS FIRST, 5 NULLS FIRST OFFSET $2 LIMIT $3),
unknown_row AS MATERIALIZED (SELECT job, row_digest FROM unnest($1::uuid[]) AS job, unknown_refused_rows(job) AS row_digest)
SELECT jsonb_build_object(
           'job', verdict.job, 'about', CASE WHEN reported.is_group THEN 'group' WHEN verdict.row_digest IS NULL THEN 'file' ELSE 'row' END,
           'key', reported.words, 'row_key', reported.row_key, 'result', coalesce(reported.result, part.file_result, 'refused'),
           'code', coalesce(reported.code, part.file_code, ''),
           'reason', CASE WHEN verdict.number IS NULL THEN part.file_reason ELSE reported.reason END,
           'is_disputed', verdict.is_disputed, 'is_released', verdict.is_current IS FALSE AND verdict.decision = 'retried',
           'is_unknown', ((verdict.job, verdict.row_digest) IN (SELECT * FROM unknown_row)) IS TRUE,
           'answer', coalesce(part.answer_id, '00000000-0000-0000-0000-000000000000'), 'answer_name', coalesce(answer.name, ''),
           'reader', answer.reader, 'id', CASE WHEN verdict.query IS NOT NULL THEN verdict.row_digest END, 'query', verdict.query,
           'amount', verdict.amount, 'currency', verdict.currency, 'is_return', part.returned_at IS NOT NULL, 'seen_at', answer.listed_at,
           'decision', decided.decision, 'is_retried', (decided.decision = 'retried' AND verdict.is_filtered) IS TRUE,
           'is_written_off', decided.decision IS NOT DISTINCT FROM 'written_off',
           'write_off', write_off.facts, 'awaits_decision', verdict.can_decide) AS "row!: Json<RowVerdict>"
FROM verdict
LEFT JOIN LATERAL (SELECT * FROM answer_parts WHERE id = verdict.part_id OFFSET 0) AS part ON true
LEFT JOIN LATERAL (SELECT * FROM answers WHERE id = part.answer_id OFFSET 0) AS answer ON true
LEFT JOIN LATERAL (SELECT * FROM answer_rows WHERE part_id = verdict.part_id AND number = verdict.number OFFSET 0) AS reported ON true
-- A refusal that no ledger knows is open until a person gives up the delivery.
LEFT JOIN LATERAL (
    SELECT describe_write_off(verdict.row_digest, verdict.job, answer.listed_at) AS facts
    WHERE verdict.decision = 'written_off' OR (verdict.decision IS NULL AND reported.result = 'refused')
    OFFSET 0) AS write_off ON true
CROSS JOIN LATERAL (
    SELECT coalesce(verdict.decision, CASE WHEN write_off.facts IS NOT NULL THEN 'written_off' WHEN reported.result = 'refused' THEN 'open' END)
) AS decided (decision)
ORDER BY verdict.part_id, verdict.number NULLS FIRST, verdict.row_digest NULLS FIRST
