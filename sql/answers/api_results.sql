-- An API's id belongs to one job.
-- A delivered job awaits its result until that is stored, or a person is told why it is not.

CREATE FUNCTION keep_reply_fields(of_job uuid, attempt uuid, kept jsonb) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs;
    place text;
BEGIN
    SELECT * INTO STRICT job FROM export_jobs WHERE id = of_job AND attempt_id = attempt;
    place := concat(
        job.destination_id,
        (
            SELECT concat(' ', detail ->> 'endpoint', detail ->> 'directory')
            FROM export_attempt_events
            WHERE job_id = of_job AND attempt_id = attempt AND kind = 'DeliveryAuthorized'
        )
    );
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT of_job, job.destination_id
    WHERE kept @> '{"awaits_result": true}'
    ON CONFLICT DO NOTHING;
    BEGIN
        INSERT INTO reply_fields
        SELECT of_job, key, value, CASE WHEN kept -> 'ids' ? key THEN place END
        FROM jsonb_each_text(kept -> 'fields')
        ON CONFLICT (job_id, name) DO UPDATE
        SET value = excluded.value;
    EXCEPTION WHEN unique_violation THEN
        RETURN coalesce(
            (
                SELECT ARRAY[other.name, other.value, other.job_id::text]
                FROM jsonb_each_text(kept -> 'fields') AS own
                JOIN reply_fields AS other ON (other.value, other.name, other.id_at) = (own.value, own.key, place)
                WHERE other.job_id <> of_job
                LIMIT 1
            ),
            '{}'
        );
    END;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION keep_reply_fields IS
    'Records the fields of a reply. If an id among them is another job''s, it records none, and returns the field, the '
    'id and that job, or an empty array if that job is gone.';
GRANT EXECUTE ON FUNCTION keep_reply_fields TO waybill_worker;

CREATE FUNCTION result_name(job export_jobs, route text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN route || '/' || replace(job.delivery_key, '/', '-') || '-' || right(job.id::text, 12);
END $$;
COMMENT ON FUNCTION result_name IS
    'The name of the answer that a route gives about a job. Its first part chooses the reader.';

CREATE FUNCTION await_unread_results(destination uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT DISTINCT about_job, destination FROM answers
    WHERE destination_id = destination AND needs_person AND outcome = 'unreadable' AND about_job IS NOT NULL
    ON CONFLICT (job_id) DO UPDATE SET since = excluded.since;
    UPDATE awaited_results SET next_at = '-infinity' WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION await_unread_results IS
    'For a round that a person has asked for: makes every result due that is missing or unreadable.';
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
        -- A person may yet correct a failed job whose commit was sent.
        IF missing = '{}' OR job.status = 'Failed' AND (job.publish_intended_at IS NULL OR job.purged_at IS NOT NULL)
        THEN
            DELETE FROM awaited_results WHERE job_id = job.id;
            CONTINUE;
        END IF;
        -- This comes before the request, so that a job at which the API fails does not go before the others again.
        UPDATE awaited_results
        SET next_at = round_began + greatest(pause, least((round_began - since) / 10, '1 hour'))
        WHERE job_id = job.id;
        -- An import that was never committed has no refused rows either.
        IF job.status = 'Completed' THEN
            RETURN jsonb_build_object(
                'job', job.id,
                'routes', missing,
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
    UPDATE answer_folders SET listed_at = clock_timestamp() WHERE destination_id = destination;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION next_awaited_result IS
    'The next delivered job that this round asks about, with the routes that have not answered. The pause grows to a '
    'tenth of the wait, and at most to an hour.';
GRANT EXECUTE ON FUNCTION next_awaited_result TO waybill_worker;

CREATE FUNCTION answer_for_result(of_job uuid, route text) RETURNS answers LANGUAGE plpgsql AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    answer public.answers;
BEGIN
    INSERT INTO public.answers AS known (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, about_job
    )
    VALUES (
        gen_random_uuid(), job.tenant_id, job.destination_id, public.result_name(job, route), -1, -1, clock_timestamp(),
        of_job
    )
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE
    SET listed_at = excluded.listed_at, about_job = of_job
    WHERE known.outcome = 'unreadable'
    RETURNING * INTO answer;
    RETURN answer;
END $$;
COMMENT ON FUNCTION answer_for_result IS
    'The answer that is to hold what a route says about a job: a new one, or an unreadable one. It is null if the '
    'route has answered already, because no other answer is ever replaced.';

CREATE FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers := answer_for_result(of_job, route);
BEGIN
    IF answer.id IS NULL THEN
        RETURN;
    ELSIF upload IS NOT NULL THEN
        UPDATE answers
        SET (upload_id, bytes, sha256) = (SELECT id, bytes, sha256 FROM uploads WHERE id = upload), page_bytes = pages,
            reading = NULL, read_at = NULL, outcome = NULL, dismissed_by = NULL, dismissed_because = NULL,
            dismissed_at = NULL
        WHERE id = answer.id;
    ELSIF answer.upload_id IS NULL THEN
        UPDATE answers
        SET read_at = clock_timestamp(), outcome = 'unreadable', problem = why_missing
        WHERE id = answer.id;
        PERFORM refresh_answer_status(answer.id);
        PERFORM announce(
            'answer.needs_person', tenant_id, destination_id, NULL,
            jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome)
        )
        FROM answers
        WHERE id = answer.id AND needs_person AND NOT answer.needs_person;
    END IF;
END $$;
COMMENT ON FUNCTION add_result IS
    'Stores what a route has answered about a job, or lets a person know why there is no answer.';
GRANT EXECUTE ON FUNCTION add_result TO waybill_worker;

CREATE FUNCTION add_failed_import(of_job uuid, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- An empty list of errors would not mean that the rows were accepted.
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
    'Asks a person which rows the partner has kept of an import that the status route reports as failed, unless that '
    'was asked or answered before.';
GRANT EXECUTE ON FUNCTION add_failed_import TO waybill_reconciler, waybill_recovery;

CREATE FUNCTION add_refused_result(of_job uuid, route text, with_rules jsonb, words text) RETURNS void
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
    part := part_for_own_job(answer, NULL);
    UPDATE answer_parts SET file_result = 'refused', file_code = 'import failed', file_reason = words WHERE id = part;
    PERFORM refresh_answer_status(answer.id);
END $$;
COMMENT ON FUNCTION add_refused_result IS
    'Records that the import of a job has failed and that the partner has kept nothing, as a refusal of its file.';
GRANT EXECUTE ON FUNCTION add_refused_result TO waybill_worker;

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
    'The partner''s words that add_refused_result has stored. What a reader finds may quote a row, and is left out.';
GRANT EXECUTE ON FUNCTION reason_of_refused_result TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

CREATE FUNCTION part_for_own_job(answer answers, word text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    is_own boolean := word IS NULL
        OR word IN (
            SELECT value
            FROM public.reply_fields
            WHERE job_id = answer.about_job
            UNION ALL
            SELECT quote
            FROM public.quotes
            WHERE job_id = answer.about_job
        );
    label text := CASE WHEN is_own THEN 'request' ELSE 'word ' || word END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, job_id, tied_by, why_untied)
        VALUES (
            answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id),
            label, word, CASE WHEN is_own THEN answer.about_job END, CASE WHEN is_own THEN 'request' END,
            CASE WHEN NOT is_own THEN 'fits_none' END
        )
        RETURNING id
        INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_for_own_job IS
    'Finds or creates a part of an API''s answer. It is about the job that was asked for, unless it quotes something '
    'else.';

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
    'import failed halfway, and no person has said what became of the rows.';
GRANT SELECT ON unread_results TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE FUNCTION commit_replies(of_job uuid) RETURNS TABLE (unread_since timestamptz, result text, is_understood boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT CASE WHEN read_at IS NULL THEN listed_at END,
           (SELECT said.result FROM job_answers AS said WHERE job_id = sent.id),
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
    'What has become of the API''s replies to the commits of a job, its pieces and its members.';
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
