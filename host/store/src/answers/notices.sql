-- store::answer_notices
-- Lists the notices of the answer $1, or only those of its part $2. A part holds what the answer says about one delivery.
-- $3 and $4 are the page's offset and size. If $5 is true, the list also has what unmatched parts do not accept, and, as
-- part 0, the differences that a second reading has found. `AnswerNotice` in notices.rs describes the fields.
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
           'about', CASE WHEN reported.is_group THEN 'group' WHEN NOT reported.is_group OR change ->> 'kind' = 'row' THEN 'row' ELSE 'file' END,
           'key', coalesce(reported.words, page.words), 'result', coalesce(reported.result, file_result), 'code', coalesce(notice.code, reported.code, ''),
           'reason', coalesce(notice.reason, reported.reason), 'why_untied', why_untied, 'change', change,
           'changed_at', found_at) AS "notice!: Json<AnswerNotice>"
FROM page
LEFT JOIN LATERAL (SELECT * FROM answer_notices WHERE part_id = page.part_id AND number = page.number LIMIT 1) AS notice ON true
LEFT JOIN LATERAL (SELECT * FROM answer_rows WHERE part_id = page.part_id AND number = page.number LIMIT 1) AS reported ON true
ORDER BY page.part, found_at DESC, page.number
