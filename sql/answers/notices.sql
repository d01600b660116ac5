-- Summaries of notices. A notice is a remark in an answer that refuses nothing, such as a changed account number. It
-- changes no result, but its answer needs attention until a person dismisses it.

CREATE FUNCTION summarize_notices(of_answer uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        -- For example: "2 notices (C01, C02) about the delivery pay-7". The codes are the partner's text, so each is
        -- cut to 40 characters and their list to 100.
        SELECT CASE count(*) WHEN 1 THEN 'a notice' ELSE to_char(count(*), 'FM999,999,999') || ' notices' END || ' ('
            || left(string_agg(DISTINCT left(notice.code, 40), ', '), 100) || ')'
            || CASE count(DISTINCT key)
                WHEN 0 THEN ''
                WHEN 1 THEN ' about the delivery ' || min(key)
                ELSE ' about ' || count(DISTINCT key) || ' deliveries'
            END
        FROM public.answer_parts AS part,
             LATERAL (SELECT code FROM public.answer_notices WHERE part_id = part.id OFFSET 0) AS notice,
             LATERAL (
                 SELECT (SELECT delivery_key FROM public.export_jobs WHERE id = part.job_id) OFFSET 0
             ) AS delivery (key)
        WHERE part.answer_id = of_answer
    );
END $$;
COMMENT ON FUNCTION summarize_notices IS
    'Summarizes an answer''s notices by their number, codes and deliveries, or returns null if it has none. The text '
    'has no row keys or reasons, so users who may not see content can read it.';

CREATE FUNCTION notices_about(of_job uuid, OUT total bigint, OUT open_answer uuid)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT sum(of_part.count),
           (
               array_agg(answer_id ORDER BY listed_at)
                   FILTER (WHERE (SELECT needs_person FROM answers WHERE id = answer_id))
           )[1]
    INTO total, open_answer
    FROM parts_of_job(of_job), LATERAL (SELECT count(*) FROM answer_notices WHERE part_id = (part).id) AS of_part
    WHERE of_part.count > 0;
END $$;
COMMENT ON FUNCTION notices_about IS
    'Counts the notices about a job''s file and its rows. `open_answer` is the earliest answer that has such a notice '
    'and still needs attention.';
GRANT EXECUTE ON FUNCTION notices_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION notice_about_row(of_job uuid, digest uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN coalesce(
        (
            SELECT jsonb_build_object('has_notice', true, 'code', notice.code, 'reason', notice.reason)
            FROM findings_about(digest) AS reported
            JOIN parts_of_job(of_job) AS matched ON (matched.part).id = reported.part_id,
                 LATERAL (
                     SELECT * FROM answer_notices WHERE part_id = reported.part_id AND number = reported.number OFFSET 0
                 ) AS notice
            ORDER BY matched.listed_at DESC LIMIT 1
        ),
        '{}'
    );
END $$;
COMMENT ON FUNCTION notice_about_row IS
    'Returns the code and reason of the latest notice about one row of a job''s file, or an empty object if there is '
    'none. digest is that of the row''s key.';
GRANT EXECUTE ON FUNCTION notice_about_row TO PUBLIC;
