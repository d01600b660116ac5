-- Results of imports at a partner's API. They are stored as answers that are about one known job.
--
-- A route is a request, named in the manifest, that gives such a result. The route 'commit' stands for the API's reply
-- to the commit itself. The result is requested by ids, such as an import id, that Waybill has kept from the API's
-- replies during the delivery. An id belongs to only one job. A round is one poll of a destination for answers.
--
-- A delivered job stays in `awaited_results` until each route has an answer. A result that cannot be obtained is stored
-- as an unreadable answer, which needs attention. A part with `tied_by = 'person'` and a `file_result` means that a
-- person has supplied the result for the whole file.

CREATE FUNCTION keep_reply_fields(of_job uuid, attempt uuid, reply jsonb) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs;
    id_scope text;
BEGIN
    SELECT * INTO STRICT job FROM export_jobs WHERE id = of_job AND attempt_id = attempt;
    -- An id is unique only within a destination and the address to which the file was sent. A unique index on
    -- `reply_fields` enforces that through `id_at`.
    id_scope := concat(
        job.destination_id,
        (
            SELECT concat(' ', detail ->> 'endpoint', detail ->> 'directory')
            FROM export_attempt_events
            WHERE job_id = of_job AND attempt_id = attempt AND kind = 'DeliveryAuthorized'
        )
    );
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT of_job, job.destination_id
    WHERE reply @> '{"awaits_result": true}'
    ON CONFLICT DO NOTHING;
    BEGIN
        INSERT INTO reply_fields
        SELECT of_job, key, value, CASE WHEN reply -> 'ids' ? key THEN id_scope END
        FROM jsonb_each_text(reply -> 'fields')
        ON CONFLICT (job_id, name) DO UPDATE
        SET value = excluded.value;
    EXCEPTION WHEN unique_violation THEN
        RETURN coalesce(
            (
                SELECT ARRAY[other.name, other.value, other.job_id::text]
                FROM jsonb_each_text(reply -> 'fields') AS field
                JOIN reply_fields AS other
                    ON (other.value, other.name, other.id_at) = (field.value, field.key, id_scope)
                WHERE other.job_id <> of_job
                LIMIT 1
            ),
            '{}'
        );
    END;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION keep_reply_fields IS
    'Stores the fields of an API''s reply, and returns null. `reply` has `fields` (names and values), `ids` (the names '
    'of those that are ids), and `awaits_result` (a result must be fetched for the job). If one of the ids belongs to '
    'another job, it stores no field, and returns the field''s name, the id and that job, or an empty array if that '
    'job is gone.';
GRANT EXECUTE ON FUNCTION keep_reply_fields TO waybill_worker;

CREATE FUNCTION result_name(job export_jobs, route text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN route || '/' || replace(job.delivery_key, '/', '-') || '-' || right(job.id::text, 12);
END $$;
COMMENT ON FUNCTION result_name IS
    'Returns the name of the answer that holds a route''s result for a job. The route comes first, like a folder, '
    'because it selects the reader. The end of the job''s id tells the jobs of one delivery apart.';

CREATE FUNCTION await_unread_results(destination uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT DISTINCT about_job, destination FROM answers
    WHERE destination_id = destination AND needs_person AND outcome = 'unreadable' AND about_job IS NOT NULL
    UNION
    SELECT about_job, destination FROM answers
    WHERE destination_id = destination AND (SELECT pending_rows > 0 FROM job_answers WHERE job_id = about_job)
    ON CONFLICT (job_id) DO UPDATE SET since = excluded.since;
    UPDATE awaited_results SET next_at = '-infinity' WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION await_unread_results IS
    'Makes every missing, unreadable or pending result of a destination due at once. Called for a round that a person '
    'has requested.';
GRANT EXECUTE ON FUNCTION await_unread_results TO waybill_worker;

CREATE FUNCTION next_awaited_result(destination uuid, routes text[], pause interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (SELECT tried_at FROM answer_folders WHERE destination_id = destination);
    awaited awaited_results;
    job export_jobs;
    missing text[];
BEGIN
    FOR awaited IN
        SELECT * FROM awaited_results WHERE destination_id = destination AND next_at < round_began ORDER BY next_at
    LOOP
        SELECT * INTO job FROM export_jobs WHERE id = awaited.job_id;
        -- Find the routes without an answer. An open unreadable answer from before this wait began is requested again,
        -- except for the reply to the commit, which cannot be repeated.
        missing := ARRAY(
            SELECT route
            FROM unnest(routes) AS route
            WHERE NOT EXISTS (
                SELECT FROM answers
                WHERE about_job = job.id
                  AND starts_with(name, route || '/')
                  AND (
                      route = 'commit'
                      OR (needs_person AND outcome = 'unreadable' AND listed_at < awaited.since) IS NOT TRUE
                  )
                OFFSET 0
            )
        );
        -- While rows are pending, the results are requested again, until the reader's period has ended.
        IF missing = '{}' THEN
            CONTINUE WHEN EXISTS (SELECT FROM answers WHERE about_job = job.id AND read_at IS NULL);
            missing := ARRAY(
                SELECT route
                FROM unnest(routes) AS route
                WHERE route <> 'commit'
                  AND (SELECT pending_rows > 0 FROM job_answers WHERE job_id = job.id)
                  AND round_began < awaited.since + (SELECT max(period) FROM active_readers(destination))
                  AND NOT EXISTS (SELECT FROM answers WHERE about_job = job.id AND outcome = 'unreadable')
            );
        END IF;
        -- Stop waiting if nothing is missing, or if the job has failed for good. A failed job that passed the publish
        -- fence keeps waiting until it is purged, because a person may yet correct it to Completed.
        IF missing = '{}' OR job.status = 'Failed' AND (job.publish_intended_at IS NULL OR job.purged_at IS NOT NULL)
        THEN
            DELETE FROM awaited_results WHERE job_id = job.id;
            CONTINUE;
        END IF;
        -- A commit that refuses every row may create no import, so that there is no id to ask about.
        IF NOT EXISTS (SELECT FROM reply_fields WHERE job_id = job.id AND id_at IS NOT NULL) THEN
            CONTINUE WHEN EXISTS (
                SELECT FROM answers WHERE about_job = job.id AND starts_with(name, 'commit/') AND read_at IS NULL
            );
            DELETE FROM awaited_results
            WHERE job_id = job.id AND EXISTS (SELECT FROM commit_replies(job.id) WHERE result = 'refused');
            CONTINUE WHEN FOUND;
        END IF;
        -- Postpone the job before its result is requested. Otherwise a job for which the API keeps failing would come
        -- before the others in every round.
        UPDATE awaited_results
        SET next_at = round_began + greatest(pause, least((round_began - since) / 10, '1 hour'))
        WHERE job_id = job.id;
        -- Ask only about delivered jobs. An import that was never committed has no refused rows either, so its result
        -- would look like an acceptance.
        IF job.status = 'Completed' THEN
            RETURN jsonb_build_object(
                'job', job.id,
                'routes', missing,
                'counts_accept_all', EXISTS (
                    SELECT FROM parts_of_job(job.id), job_answers
                    WHERE (part).counted_accepted = job.row_count
                      AND job_id = job.id
                      AND result = 'accepted'
                      AND NOT counts_disagree
                ),
                'waited_seconds', greatest(extract(epoch FROM round_began - awaited.since), 0)::bigint,
                'server', (
                    SELECT detail ->> 'endpoint'
                    FROM export_attempt_events
                    WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'DeliveryAuthorized'
                ),
                'values', jsonb_strip_nulls(jsonb_build_object(
                    'name', job.expected_file_name,
                    'key', (
                        SELECT coalesce(partner_key, delivery_key)
                        FROM deliveries
                        WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                    )
                )) || (
                    SELECT coalesce(jsonb_object_agg(name, value), '{}')
                    FROM reply_fields
                    WHERE job_id = job.id AND id_at IS NOT NULL
                )
            );
        END IF;
    END LOOP;
    -- Nothing more is due. For an API, that corresponds to a complete listing of the answer folder.
    UPDATE answer_folders SET listed_at = clock_timestamp() WHERE destination_id = destination;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION next_awaited_result IS
    'Returns the next delivered job whose result the current round should request, or null if none is due. The keys '
    'are `job`, `routes` (those of `routes` that lack an answer), `waited_seconds`, `server` (where the file was '
    'sent), and `values` (the file name, key and ids that fill the routes'' placeholders). The job is due again after '
    'a tenth of the time that it has waited, up to an hour, but never sooner than `pause`. `counts_accept_all` says '
    'that another result counts every row as accepted.';
GRANT EXECUTE ON FUNCTION next_awaited_result TO waybill_worker;

CREATE FUNCTION answer_for_result(of_job uuid, route text) RETURNS answers LANGUAGE plpgsql AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    answer public.answers;
BEGIN
    -- The size is -1 (unknown), because the answer comes from no listing. The modification time counts the route's
    -- results from -1, because there is a further one if rows were pending.
    INSERT INTO public.answers AS known (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, about_job
    )
    VALUES (
        gen_random_uuid(), job.tenant_id, job.destination_id, public.result_name(job, route), -1,
        (
            SELECT count(*) - 1
            FROM public.answers
            WHERE (destination_id, name, listed_bytes) = (job.destination_id, public.result_name(job, route), -1)
              AND outcome = 'read'
              AND route <> 'commit'
              AND (SELECT pending_rows > 0 FROM public.job_answers WHERE job_id = of_job)
        ),
        clock_timestamp(), of_job
    )
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE
    SET listed_at = excluded.listed_at, about_job = of_job
    WHERE known.outcome = 'unreadable'
    RETURNING * INTO answer;
    RETURN answer;
END $$;
COMMENT ON FUNCTION answer_for_result IS
    'Returns the answer in which to store a route''s result for a job: a new one, or the existing one if that is '
    'unreadable. Null if the route has any other answer and no row is pending, because that must not be overwritten.';

CREATE FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
BEGIN
    -- A result with pending rows is often the same as before.
    IF NOT EXISTS (
        SELECT FROM answers JOIN uploads USING (sha256)
        WHERE (about_job, outcome, uploads.id) = (of_job, 'read', upload) AND starts_with(answers.name, route || '/')
    ) THEN
        answer := answer_for_result(of_job, route);
    END IF;
    IF answer.id IS NULL THEN
        RETURN;
    ELSIF upload IS NOT NULL THEN
        UPDATE answers
        SET (upload_id, bytes, sha256) = (SELECT id, bytes, sha256 FROM uploads WHERE id = upload), page_bytes = pages,
            reading = NULL, read_at = NULL, outcome = NULL, dismissed_by = NULL, dismissed_because = NULL,
            dismissed_at = NULL
        WHERE id = answer.id;
    -- A failure to fetch the result again must not overwrite the error of content that was fetched earlier.
    ELSIF answer.upload_id IS NULL THEN
        UPDATE answers
        SET read_at = clock_timestamp(), outcome = 'unreadable', problem = why_missing
        WHERE id = answer.id;
        PERFORM refresh_answer_status(answer.id);
        PERFORM announce_answer(answer.id) WHERE NOT answer.needs_person;
    END IF;
END $$;
COMMENT ON FUNCTION add_result IS
    'Stores a route''s result for a job as an answer that is yet to be read. `upload` is its content, and `pages` has '
    'the length in bytes of each page in it. If `upload` is null, it stores an unreadable answer with the reason '
    '`why_missing` instead, and announces that it needs attention.';
GRANT EXECUTE ON FUNCTION add_result TO waybill_worker;

CREATE FUNCTION add_failed_import(of_job uuid, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Do not fetch the result. After a failed import, an empty list of errors would not mean that the rows were
    -- accepted.
    DELETE FROM awaited_results WHERE job_id = of_job;
    IF NOT EXISTS (SELECT FROM answers WHERE about_job = of_job AND outcome = 'unreadable')
       AND NOT EXISTS (
           SELECT FROM answer_parts WHERE job_id = of_job AND tied_by = 'person' AND file_result IS NOT NULL
       )
    THEN
        PERFORM add_result(of_job, 'failed-import', NULL, NULL, why);
    END IF;
END $$;
COMMENT ON FUNCTION add_failed_import IS
    'Called when the API''s status request reports that an import has failed. Adds an unreadable answer, so that a '
    'person finds out which rows the partner has kept. It adds none if the job already has an unreadable answer, or a '
    'person has supplied the result.';
GRANT EXECUTE ON FUNCTION add_failed_import TO waybill_reconciler, waybill_recovery;

CREATE FUNCTION add_result_for_file(of_job uuid, route text, with_rules jsonb, their_reason text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers := answer_for_result(of_job, route);
    part bigint;
BEGIN
    IF answer.id IS NULL THEN
        RETURN;
    END IF;
    -- Without a reader, the answer is never read again, so no change of settings can take the refusal back.
    UPDATE answers
    SET read_at = clock_timestamp(), outcome = 'read', problem = NULL, rules = with_rules, reader = NULL,
        reading = NULL, dismissed_by = NULL, dismissed_because = NULL, dismissed_at = NULL
    WHERE id = answer.id;
    part := find_or_add_api_part(answer, NULL);
    UPDATE answer_parts
    SET file_result = CASE WHEN their_reason IS NULL THEN 'accepted' ELSE 'refused' END,
        file_code = CASE WHEN their_reason IS NULL THEN 'no error report' ELSE 'import failed' END,
        file_reason = their_reason
    WHERE id = part;
    PERFORM refresh_answer_status(answer.id);
END $$;
COMMENT ON FUNCTION add_result_for_file IS
    'Records a result that has no content. With `their_reason`, the import has failed and the partner has kept '
    'nothing, which is a refusal of the file. Without it, the partner has counted every row as accepted and has no '
    'error report. `with_rules` has the settings of the route''s reader.';
GRANT EXECUTE ON FUNCTION add_result_for_file TO waybill_worker;

CREATE FUNCTION reason_of_refused_result(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT (SELECT file_reason FROM answer_parts WHERE answer_id = answers.id AND file_result = 'refused' LIMIT 1)
        FROM answers
        WHERE about_job = of_job AND outcome = 'read' AND reader IS NULL
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION reason_of_refused_result IS
    'Returns the partner''s reason that add_result_for_file has stored for a job, or null. Reasons that a reader has '
    'found are left out, because they may quote a row.';
GRANT EXECUTE ON FUNCTION reason_of_refused_result TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION find_or_add_api_part(answer answers, identifier text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    is_about_job boolean := identifier IS NULL
        OR identifier IN (
            SELECT value
            FROM public.reply_fields
            WHERE job_id = answer.about_job
            UNION ALL
            SELECT quote
            FROM public.quotes
            WHERE job_id = answer.about_job
        );
    grouping_key text := CASE WHEN is_about_job THEN 'request' ELSE 'word ' || identifier END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = grouping_key);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, job_id, tied_by, why_untied)
        VALUES (
            answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id),
            grouping_key, identifier, CASE WHEN is_about_job THEN answer.about_job END,
            CASE WHEN is_about_job THEN 'request' END,
            CASE WHEN NOT is_about_job THEN 'fits_none' END
        )
        RETURNING id
        INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION find_or_add_api_part IS
    'Returns the id of the part of an API''s answer for findings that quote `identifier`, and creates it if necessary. '
    'The part is matched to the job whose result was requested if `identifier` is null, or is one of that job''s reply '
    'fields or identifiers (`quotes`). Otherwise it is left to a person.';

CREATE VIEW unread_results AS
SELECT answer.id AS answer_id, about_job AS job_id,
       coalesce((SELECT piece_of FROM export_jobs WHERE id = job.replaces_job_id), job.piece_of) AS run_id,
       problem
FROM answers AS answer,
     LATERAL (
         SELECT id, replaces_job_id, piece_of FROM export_jobs WHERE id = about_job AND status = 'Completed' OFFSET 0
     ) AS job
WHERE needs_person
  AND outcome = 'unreadable'
  AND about_job IS NOT NULL
  AND NOT EXISTS (
      SELECT FROM answer_parts WHERE job_id = job.id AND tied_by = 'person' AND file_result IS NOT NULL OFFSET 0
  );
COMMENT ON VIEW unread_results IS
    'The delivered jobs whose import may have failed: the API''s result is missing or unreadable, or says that the '
    'import failed halfway, and no person has said what became of the rows. `run_id` is the run, if the job is a piece '
    'or replaces one.';
GRANT SELECT ON unread_results TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE FUNCTION commit_replies(of_job uuid) RETURNS TABLE (unread_since timestamptz, result text, is_understood boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT CASE WHEN read_at IS NULL THEN listed_at END,
           (SELECT verdict.result FROM job_answers AS verdict WHERE job_id = sent.id),
           NOT needs_person
               OR (
                   outcome IS DISTINCT FROM 'unreadable'
                   AND NOT EXISTS (
                       SELECT FROM answer_parts
                       WHERE answer_id = reply.id AND why_untied NOT IN ('skipped', 'mentioned')
                   )
               )
    FROM (
        SELECT of_job
        UNION ALL
        SELECT id
        FROM export_jobs
        WHERE piece_of = of_job
        UNION ALL
        SELECT id
        FROM export_jobs
        WHERE member_of = of_job
    ) AS sent (id),
         LATERAL (
             SELECT *
             FROM answers
             WHERE about_job = sent.id AND starts_with(name, 'commit/') AND rereads IS NULL
             OFFSET 0
         ) AS reply;
END $$;
COMMENT ON FUNCTION commit_replies IS
    'Returns a row for each stored reply to the commit of a job, of its pieces, or of the members of its set. '
    '`unread_since` is set while the reply has not been read. `result` is the combined result of all answers to that '
    'job. `is_understood` is false if the reply needs attention because it is unreadable or has an unmatched part. '
    'Parts that only list rows which the reader has skipped or not reported do not count for that.';
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
