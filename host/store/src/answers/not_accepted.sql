-- store::rows_not_accepted
-- Lists what the partner's answers refuse or leave undecided in the files of the jobs $1: rows, groups of rows and whole
-- files. $2 and $3 are the page's offset and size. Each refused row comes with its status in the ledger, where
-- `is_current` means that it still counts as sent. `RowVerdict` in read.rs describes the fields.
WITH verdict AS MATERIALIZED (
    SELECT job, one.part_id, one.number, one.is_disputed, one.row_digest FROM unnest($1::uuid[]) AS job, row_verdicts(job) AS one
    UNION ALL
    -- A result for the whole file is listed only if it has a reason. Otherwise the list of answers already shows it.
    SELECT job, (matched.part).id, NULL, false, NULL FROM unnest($1::uuid[]) AS job, parts_of_job(job) AS matched
    WHERE (matched.part).file_result IN ('partly_accepted', 'refused') AND (matched.part).file_reason IS NOT NULL
    ORDER BY 2, 3 NULLS FIRST OFFSET $2 LIMIT $3),
file AS MATERIALIZED (SELECT job, refusals_are_written_off(job) AS is_given_up FROM unnest($1::uuid[]) AS job),
in_ledger AS MATERIALIZED (
    SELECT job, one.row_digest, one.is_current, one.is_current AND filters_sent_rows(one.record_id) AS counts_as_sent, one.is_disputed,
           NOT one.is_current AND filters_sent_rows(one.record_id) AS is_retried
    FROM unnest($1::uuid[]) AS job, refused_rows_in_ledger(job) AS one),
unknown_row AS MATERIALIZED (SELECT job, row_digest FROM unnest($1::uuid[]) AS job, unknown_refused_rows(job) AS row_digest)
SELECT jsonb_build_object(
           'job', verdict.job, 'about', CASE reported.is_group WHEN true THEN 'group' WHEN false THEN 'row' ELSE 'file' END, 'key', reported.words,
           'row_key', reported.row_key, 'result', coalesce(reported.result, part.file_result), 'code', coalesce(reported.code, part.file_code),
           'reason', CASE WHEN verdict.number IS NULL THEN part.file_reason ELSE reported.reason END,
           'is_disputed', verdict.is_disputed, 'is_released', in_ledger.is_current IS FALSE, 'is_unknown', unknown_row.job IS NOT NULL,
           'answer', part.answer_id, 'answer_name', (SELECT name FROM answers WHERE id = part.answer_id),
           'reader', (SELECT reader FROM answers WHERE id = part.answer_id),
           'id', CASE WHEN sent.query IS NOT NULL THEN verdict.row_digest END, 'amount', sent.amount, 'currency', sent.currency,
           'is_retried', in_ledger.is_retried IS TRUE AND sent.is_skipped IS NOT TRUE,
           'is_written_off', coalesce(reported.result = 'refused' AND NOT reported.is_group AND (in_ledger.job IS NULL OR sent.is_skipped OR (in_ledger.counts_as_sent AND is_given_up)), false),
           'awaits_decision', coalesce(in_ledger.counts_as_sent AND NOT in_ledger.is_disputed AND NOT is_given_up, false)) AS "row!: Json<RowVerdict>"
FROM verdict CROSS JOIN LATERAL (SELECT * FROM answer_parts WHERE id = verdict.part_id OFFSET 0) AS part
LEFT JOIN LATERAL (SELECT * FROM answer_rows WHERE part_id = verdict.part_id AND number = verdict.number OFFSET 0) AS reported ON true
JOIN file ON file.job = verdict.job
CROSS JOIN LATERAL row_in_file(verdict.job, verdict.row_digest) AS sent
LEFT JOIN in_ledger ON in_ledger.job = verdict.job AND in_ledger.row_digest = verdict.row_digest
LEFT JOIN unknown_row ON unknown_row.job = verdict.job AND unknown_row.row_digest = verdict.row_digest
ORDER BY verdict.part_id, verdict.number NULLS FIRST
