-- store::rows_not_accepted
WITH verdict AS MATERIALIZED (
    SELECT job, one.part_id, one.number, one.is_disputed, one.row_digest FROM unnest($1::uuid[]) AS job, row_verdicts(job) AS one
    UNION ALL
    -- A word for the whole file that has no reason is in the list of the answers already.
    SELECT job, (tied.part).id, NULL, false, NULL FROM unnest($1::uuid[]) AS job, parts_of_job(job) AS tied
    WHERE (tied.part).file_result IN ('partly_accepted', 'refused') AND (tied.part).file_reason IS NOT NULL
    ORDER BY 2, 3 NULLS FIRST OFFSET $2 LIMIT $3),
file AS MATERIALIZED (SELECT job, refusals_are_written_off(job) AS is_given_up FROM unnest($1::uuid[]) AS job),
recorded AS MATERIALIZED (
    SELECT job, one.row_digest, one.is_current, one.is_current AND filters_sent_rows(one.record_id) AS counts_as_sent, one.is_disputed,
           NOT one.is_current AND filters_sent_rows(one.record_id) AS is_retried
    FROM unnest($1::uuid[]) AS job, refused_rows_in_ledger(job) AS one),
stranger AS MATERIALIZED (SELECT job, row_digest FROM unnest($1::uuid[]) AS job, unknown_refused_rows(job) AS row_digest)
SELECT jsonb_build_object(
           'job', verdict.job, 'about', CASE said.is_group WHEN true THEN 'group' WHEN false THEN 'row' ELSE 'file' END, 'key', said.words,
           'row_key', said.row_key, 'result', coalesce(said.result, part.file_result), 'code', coalesce(said.code, part.file_code),
           'reason', CASE WHEN verdict.number IS NULL THEN part.file_reason ELSE said.reason END,
           'is_disputed', verdict.is_disputed, 'is_released', recorded.is_current IS FALSE, 'is_unknown', stranger.job IS NOT NULL,
           'answer', part.answer_id, 'answer_name', (SELECT name FROM answers WHERE id = part.answer_id),
           'reader', (SELECT reader FROM answers WHERE id = part.answer_id),
           'id', CASE WHEN sent.query IS NOT NULL THEN verdict.row_digest END, 'amount', sent.amount, 'currency', sent.currency,
           'is_retried', recorded.is_retried IS TRUE AND sent.is_skipped IS NOT TRUE,
           'is_written_off', coalesce(said.result = 'refused' AND NOT said.is_group AND (recorded.job IS NULL OR sent.is_skipped OR (recorded.counts_as_sent AND is_given_up)), false),
           'awaits_decision', coalesce(recorded.counts_as_sent AND NOT recorded.is_disputed AND NOT is_given_up, false)) AS "row!: Json<RowVerdict>"
FROM verdict JOIN answer_parts AS part ON part.id = verdict.part_id
LEFT JOIN answer_rows AS said ON said.part_id = verdict.part_id AND said.number = verdict.number
JOIN file ON file.job = verdict.job
CROSS JOIN LATERAL row_in_file(verdict.job, verdict.row_digest) AS sent
LEFT JOIN recorded ON recorded.job = verdict.job AND recorded.row_digest = verdict.row_digest
LEFT JOIN stranger ON stranger.job = verdict.job AND stranger.row_digest = verdict.row_digest
ORDER BY verdict.part_id, verdict.number NULLS FIRST
