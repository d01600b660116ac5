-- store::answer_notices
WITH part AS (
    SELECT * FROM answer_parts WHERE answer_id = (SELECT id FROM answers WHERE id = $1 AND outcome = 'read') AND coalesce(number = $2::bigint, true)),
page AS (
    SELECT part.number AS part, part.id AS part_id, listed.number::bigint, job_id, why_untied, file_result, NULL::text[] AS words, NULL::jsonb AS change,
           NULL::timestamptz AS found_at
    FROM part, LATERAL (SELECT number FROM answer_notices WHERE part_id = part.id
                        UNION
                        SELECT number FROM answer_rows WHERE $5 AND job_id IS NULL AND part_id = part.id AND result <> 'accepted') AS listed
    UNION ALL
    SELECT 0, NULL, id, job_id, NULL, 'received', words, change, found_at FROM answer_differences WHERE $5 AND answer_id = $1 AND $2 IS NULL
    ORDER BY 1, found_at DESC, 3 OFFSET $3 LIMIT $4)
SELECT jsonb_build_object(
           'part', page.part, 'job', job_id, 'delivery_key', (SELECT delivery_key FROM export_jobs WHERE id = page.job_id),
           'about', CASE WHEN said.is_group THEN 'group' WHEN NOT said.is_group OR change ->> 'kind' = 'row' THEN 'row' ELSE 'file' END,
           'key', coalesce(said.words, page.words), 'result', coalesce(said.result, file_result), 'code', coalesce(notice.code, said.code, ''),
           'reason', coalesce(notice.reason, said.reason), 'why_untied', why_untied, 'change', change,
           'changed_at', found_at) AS "notice!: Json<AnswerNotice>"
FROM page
LEFT JOIN LATERAL (SELECT * FROM answer_notices WHERE part_id = page.part_id AND number = page.number LIMIT 1) AS notice ON true
LEFT JOIN LATERAL (SELECT * FROM answer_rows WHERE part_id = page.part_id AND number = page.number LIMIT 1) AS said ON true
ORDER BY page.part, found_at DESC, page.number
