-- store::standings
-- Returns the status of the partner's answers for each of the jobs $1, with one row for each file if the job is a set.
-- `job_answers` has the combined verdict of all answers to a job. `Standing` in summaries.rs describes the fields.
-- Several of the functions are STRICT, so a CASE that passes null skips them for the jobs that do not need them.
WITH asked AS MATERIALIZED (
    SELECT job.id, coalesce(job.replaces_job_id, job.id) AS original, (rules #>> '{answers,period_seconds}')::bigint AS period_seconds,
           -- The partner's silence counts as acceptance of a set only if all its files have arrived.
           CASE WHEN rules @? '$.answers.**.accepts_by_silence' THEN NOT EXISTS (
               SELECT FROM jobs_of_set(coalesce(job.replaces_job_id, job.id)) AS file WHERE (file.job).status <> 'Completed') END AS knows_silence
    FROM export_jobs AS job JOIN destinations ON destinations.id = job.destination_id
    LEFT JOIN answer_folders AS folder ON folder.destination_id = job.destination_id
    WHERE job.id = ANY ($1) AND (rules ? 'answers' OR folder.destination_id IS NOT NULL
                                 OR (SELECT true FROM answers WHERE destination_id = job.destination_id ORDER BY listed_at DESC LIMIT 1)))
SELECT jsonb_build_object('asked', asked.id, 'job', job.id, 'standing', jsonb_strip_nulls(jsonb_build_object(
           'result', verdict.result, 'rows', job.row_count, 'accepted_rows', verdict.accepted_rows, 'refused_rows', verdict.refused_rows,
           'refused_groups', verdict.refused_groups, 'released_rows', refused.released, 'written_off_rows', refused.written_off,
           'undecided_rows', refused.releasable,
           'returned_rows', count_returned_rows(CASE WHEN verdict.refused_rows > 0 THEN job.id END),
           'has_rows_to_release', refused.releasable > 0 AND NOT verdict.is_disputed AND NOT lost.since,
           'may_have_left_again', refused.releasable > 0 AND lost.since, 'was_accepted', verdict.was_accepted,
           'has_rows_to_list', verdict.result IN ('partly_accepted', 'refused') OR verdict.pending_rows > 0,
           'counts_disagree', verdict.counts_disagree, 'shows_no_acceptance', verdict.shows_no_acceptance,
           'is_disputed', verdict.is_disputed OR refused.disputed > 0,
           'needs_person', CASE WHEN verdict.result = 'partly_accepted' THEN has_open_refusals(job.id) END,
           'answer', (SELECT name FROM answers WHERE id = verdict.answer_id), 'answered_at', verdict.answered_at, 'added_by', answers_added_by(verdict.job_id),
           'awaited_until', awaited.until, 'period_seconds', coalesce(extract(epoch FROM awaited.period)::bigint, asked.period_seconds),
           'silence', silence, 'notices', notices.total, 'answer_with_notices', notices.open_answer,
           'was_read_differently', was_read_differently(job.id), 'has_unplaced_doubts', verdict.has_unplaced_doubts,
           'unmatched_parts', unmatched.parts, 'possible_returns', unmatched.possible_returns, 'unmatched_answer', unmatched.first_answer,
           'unreported_rows', unmatched.unreported_rows, 'has_doubtful_labels', refused.has_doubtful_labels,
           'is_numbered_differently', is_numbered_differently(CASE WHEN refused.has_doubtful_labels THEN job.id END),
           'unknown_rows', (SELECT count(*) FROM unknown_refused_rows(verdict.job_id)),
           'answer_with_differences', answer_with_differences(job.id), 'is_overdue', awaited.until < statement_timestamp()))) AS "file!: Json<FileStanding>"
FROM asked
CROSS JOIN LATERAL (SELECT asked.id
                    UNION ALL
                    SELECT (file.job).id FROM jobs_of_set(asked.original) AS file
                    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = asked.original)
                      AND coalesce((file.job).replaces_job_id, (file.job).id) <> asked.original) AS file (id)
JOIN export_jobs AS job ON job.id = file.id
LEFT JOIN job_answers AS verdict ON verdict.job_id = job.id
LEFT JOIN LATERAL count_refused_rows(CASE WHEN verdict.result = 'partly_accepted' AND verdict.refused_rows > 0 THEN job.id END) AS refused ON true
LEFT JOIN LATERAL (SELECT was_lost_since(job.publish_intended_at) WHERE refused.releasable > 0) AS lost (since) ON true
LEFT JOIN LATERAL notices_about(verdict.job_id) AS notices ON true
LEFT JOIN LATERAL count_unmatched(job.id) AS unmatched ON true
LEFT JOIN LATERAL silence_about(CASE WHEN asked.knows_silence THEN job.id END) AS silence ON true
LEFT JOIN LATERAL (SELECT sent_at + period AS until, period FROM answer_waits(job.destination_id, job.id)
                   WHERE lacks_answer AND job.status IN ('Completed', 'OutcomeUnknown') AND job.purged_at IS NULL
                     -- An API is asked only for the result of a delivered job.
                     AND (job.status = 'Completed' OR NOT EXISTS (
                         SELECT FROM export_attempt_events WHERE job_id = job.id AND detail @> '{"api": {"awaits_result": true}}' OFFSET 0))
                   ORDER BY period LIMIT 1) AS awaited ON true
WHERE verdict.job_id IS NOT NULL OR awaited.until IS NOT NULL OR silence IS NOT NULL OR unmatched.parts > 0 OR was_read_differently(job.id)
