-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

DROP FUNCTION jobs_with_rows(uuid[]);
DROP FUNCTION withdraw_releases(export_jobs);

CREATE OR REPLACE FUNCTION answered_query(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT known.query
        FROM export_jobs AS job
        JOIN destinations ON destinations.id = job.destination_id, rows_carried_by(job)
        JOIN row_batches AS batch ON batch.id = batch_id
        JOIN row_records AS known ON known.id = batch.record_id
        WHERE job.id = of_job AND known.retired_at IS NULL
        ORDER BY known.query = rules #>> '{answers,query}' DESC, known.id LIMIT 1
    );
END $$;
COMMENT ON FUNCTION answered_query IS
    'The query by whose row_key a person names the rows of a job''s file. Of several, it is the one that the partner '
    'quotes.';
REVOKE ALL ON FUNCTION answered_query FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answered_query TO waybill_corrector;

CREATE OR REPLACE FUNCTION record_answer(
    given answers, of_job uuid, said text, their_reason text, refused jsonb, OUT outcome text, OUT answer uuid,
    OUT stranger uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job AND destination_id = given.destination_id);
    written_by timestamptz := coalesce((SELECT listed_at FROM answers WHERE id = given.stands_for), clock_timestamp());
    word text := 'as recorded by ' || given.added_by;
    part bigint;
BEGIN
    IF NOT coalesce(job.delivery_authorized_at < written_by AND may_have_arrived(job), false) THEN
        outcome := 'NotSentBefore';
        RETURN;
    ELSIF refused <> '[]' THEN
        -- An answer is final, so a mistyped key must not get in.
        stranger := (
            SELECT digest
            FROM jsonb_to_recordset(refused) AS named (digest uuid)
            EXCEPT
            SELECT entry.key
            FROM rows_carried_by(job) AS one
            JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
            LIMIT 1
        );
    END IF;
    IF stranger IS NOT NULL THEN
        outcome := 'NotInFile';
        RETURN;
    END IF;
    SELECT * INTO outcome, answer FROM insert_added_answer(given, job.delivery_key);
    IF outcome <> 'Added' THEN
        RETURN;
    END IF;
    INSERT INTO answer_parts (
        answer_id, number, grouped_by, job_id, tied_by, decided_by, decided_because, file_result, file_code,
        file_reason, named_rows, refusals
    )
    VALUES (
        answer, 1, 'person', of_job, 'person', given.added_by, given.added_because, said,
        CASE WHEN said IS NOT NULL THEN word END, CASE WHEN refused = '[]' THEN their_reason END,
        jsonb_array_length(refused), jsonb_array_length(refused)
    )
    RETURNING id
    INTO part;
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part, row_number() OVER (), false, digest, 'refused', word, words, their_reason
    FROM jsonb_to_recordset(refused) AS named (digest uuid, words text[]);
    UPDATE answers
    SET read_at = clock_timestamp(), outcome = 'read',
        rules = jsonb_build_object(
            'query', answered_query(of_job),
            'accepts_unnamed_rows', false,
            'keep_seconds', 90 * 86400
        ) || (
            SELECT CASE
                WHEN said IS NULL AND own.rules @? '$.answers.**.reads_returns' THEN jsonb '{"reads_returns": true}'
                ELSE '{}'
            END
            FROM destinations AS own
            WHERE own.id = job.destination_id
        )
    WHERE id = answer;
    PERFORM settle_answer(answer);
END $$;
COMMENT ON FUNCTION record_answer IS
    'Adds a person''s statement of the file''s result and its refused rows, and lets it count. The destination needs '
    'no reader.';
REVOKE ALL ON FUNCTION record_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_answer TO waybill_corrector;

CREATE OR REPLACE FUNCTION insert_added_answer(given answers, stated_of text, OUT result text, OUT answer uuid)
LANGUAGE plpgsql AS $$
DECLARE
    content public.uploads := (SELECT one FROM public.uploads AS one WHERE id = given.upload_id);
    original public.answers;
    added public.answers;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(given.destination_id::text, 101));
    SELECT * INTO original FROM public.answers WHERE id = given.stands_for AND destination_id = given.destination_id;
    given.stands_for := coalesce(original.stands_for, original.id);
    -- A file's name can quote its delivery, while a statement has its job in its content.
    SELECT * INTO added
    FROM public.answers
    WHERE destination_id = given.destination_id
      AND sha256 = content.sha256
      AND (name = given.name OR stated_of IS NOT NULL)
      AND rereads IS NULL
      AND (
          outcome = 'read'
          OR (
              dismissed_at IS NULL
              AND outcome IS DISTINCT FROM 'other_kind'
              AND coalesce(given.stands_for IN (id, coalesce(stands_for, id)), true)
          )
      )
    ORDER BY listed_at DESC LIMIT 1;
    IF public.installation_is_held() THEN
        result := 'Held';
    ELSIF original.outcome = 'read' THEN
        result := 'AlreadyRead';
    ELSIF added.id IS NOT NULL THEN
        SELECT 'AlreadyAdded', added.id INTO result, answer;
        given.id := added.id;
        PERFORM public.dismiss_replaced_answers(given) WHERE added.outcome = 'read';
    ELSE
        INSERT INTO public.answers (
            id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256,
            added_by, added_because, stands_for, about_job
        )
        SELECT gen_random_uuid(), tenant_id, id, given.name, content.bytes, extract(epoch FROM clock_timestamp()) * 1e6,
               coalesce(original.listed_at, clock_timestamp()), content.id, content.bytes, content.sha256,
               given.added_by, given.added_because, given.stands_for, original.about_job
        FROM public.destinations
        WHERE id = given.destination_id
        RETURNING * INTO added;
        -- The hosts copy this entry to their journals.
        -- No host could fetch this answer again after a restore, whatever it says.
        INSERT INTO public.audit (tenant_id, actor, action, target, detail)
        VALUES (
            added.tenant_id, added.added_by, 'add_answer', added.id::text,
            jsonb_strip_nulls(to_jsonb(added) || jsonb_build_object('about', stated_of))
        );
        SELECT 'Added', added.id INTO result, answer;
    END IF;
END $$;
COMMENT ON FUNCTION insert_added_answer IS
    'Records an answer that a person adds, unless the destination has it already. stated_of is the delivery key of a '
    'statement.';
REVOKE ALL ON FUNCTION insert_added_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unknown_age(answer answers) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer.added_by IS NOT NULL
        AND NOT EXISTS (SELECT FROM public.answers WHERE id = answer.stands_for AND added_by IS NULL);
END $$;
COMMENT ON FUNCTION has_unknown_age IS
    'True if no host has seen the answer arrive. It may have lain in a mailbox while later files left.';
REVOKE ALL ON FUNCTION has_unknown_age FROM PUBLIC;

CREATE OR REPLACE FUNCTION dismiss_replaced_answers(added answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- A host may be trying to read one of them again.
    UPDATE public.answers
    SET needs_person = false, dismissed_by = added.added_by, dismissed_at = clock_timestamp(),
        dismissed_because = format('The answer %s replaces it.', added.id)
    WHERE destination_id = added.destination_id
      AND needs_person
      AND outcome IS DISTINCT FROM 'read'
      AND added.stands_for IN (id, stands_for);
END $$;
COMMENT ON FUNCTION dismiss_replaced_answers IS
    'Dismisses the unreadable answer that this one stands for, and the copies that did not fix it.';
REVOKE ALL ON FUNCTION dismiss_replaced_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION answers_added_by(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT string_agg(DISTINCT (SELECT added_by FROM answers WHERE id = answer_id), ' and ')
        FROM parts_of_job(of_job)
    );
END $$;
COMMENT ON FUNCTION answers_added_by IS 'The people on whose word some of a job''s answers rest.';
REVOKE ALL ON FUNCTION answers_added_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answers_added_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION keep_reply_fields(of_job uuid, attempt uuid, kept jsonb) RETURNS text[]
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
REVOKE ALL ON FUNCTION keep_reply_fields FROM PUBLIC;
GRANT EXECUTE ON FUNCTION keep_reply_fields TO waybill_worker;

CREATE OR REPLACE FUNCTION next_awaited_result(destination uuid, routes text[], pause interval) RETURNS jsonb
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
REVOKE ALL ON FUNCTION next_awaited_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION next_awaited_result TO waybill_worker;

CREATE OR REPLACE FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    answer answers;
BEGIN
    INSERT INTO answers AS known (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, about_job
    )
    VALUES (
        gen_random_uuid(), job.tenant_id, job.destination_id, result_name(job, route), -1, -1, clock_timestamp(), of_job
    )
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE
    SET listed_at = excluded.listed_at, about_job = of_job
    WHERE known.outcome = 'unreadable'
    RETURNING * INTO answer;
    IF NOT FOUND THEN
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
        PERFORM settle_answer(answer.id);
        PERFORM announce(
            'answer.needs_person', tenant_id, destination_id, NULL,
            jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome)
        )
        FROM answers
        WHERE id = answer.id AND needs_person AND NOT answer.needs_person;
    END IF;
END $$;
COMMENT ON FUNCTION add_result IS
    'Stores what a route has answered about a job, or lets a person know why there is no answer. Only an unreadable '
    'answer is ever replaced.';
REVOKE ALL ON FUNCTION add_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_result TO waybill_worker;

CREATE OR REPLACE FUNCTION part_for_own_job(answer answers, word text) RETURNS bigint LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION part_for_own_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION commit_replies(of_job uuid) RETURNS TABLE (unread_since timestamptz, result text, is_understood boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT CASE WHEN read_at IS NULL THEN listed_at END,
           (SELECT said.result FROM job_answers AS said WHERE job_id = sent.id),
           NOT needs_person
               OR (
                   outcome IS DISTINCT FROM 'unreadable'
                   AND NOT EXISTS (SELECT FROM answer_parts WHERE answer_id = reply.id AND why_untied <> 'skipped')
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
REVOKE ALL ON FUNCTION commit_replies FROM PUBLIC;
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION jobs_with_labels(digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file
        FROM (SELECT DISTINCT unnest(digests) AS wanted) AS asked,
             LATERAL (
                 SELECT DISTINCT batch_id, file
                 FROM places_of_label(wanted)
                 ORDER BY batch_id DESC, file DESC LIMIT 1000
             ) AS one
    ),
    -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (
            SELECT batch_id, file, wanted, NULL::uuid AS job
            FROM place
            UNION ALL
            SELECT batch.id, labeled_file(one.job), NULL, (one.job).id
            FROM row_batches AS batch, carriers_of(batch) AS one
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
        ) AS half
        GROUP BY batch_id, file
    )
    SELECT label, array_agg(sender ORDER BY sender)
    FROM sent, unnest(labels) AS label, unnest(senders) AS sender
    GROUP BY label;
END $$;
COMMENT ON FUNCTION jobs_with_labels IS 'The jobs whose files had each of these labels.';
REVOKE ALL ON FUNCTION jobs_with_labels FROM PUBLIC;

CREATE OR REPLACE FUNCTION labeled_rows(job export_jobs, part bigint) RETURNS TABLE (digest uuid, keys uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
    batch bigint;
BEGIN
    FOR batch IN SELECT carried.batch_id FROM rows_carried_by(job) AS carried
                 WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1) LOOP
        RETURN QUERY
        WITH place AS MATERIALIZED (
            SELECT row_digest, unnest(given.positions) AS position
            FROM (SELECT DISTINCT row_digest FROM answer_rows WHERE part_id = part) AS said,
                 -- Only the primary key serves this form, so no plan reads the whole batch for each label.
                 LATERAL (
                     SELECT array_agg(position) AS positions
                     FROM row_labels
                     WHERE label = row_digest AND file = own_file AND batch_id + 0 = batch
                     HAVING min(member) = max(member)
                 ) AS given
        ),
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (
                SELECT position, row_digest, NULL::uuid AS key
                FROM place
                UNION ALL
                SELECT position, NULL, key
                FROM (SELECT DISTINCT position >> 14 AS chunk FROM place) AS near,
                     LATERAL (
                         SELECT position, key
                         FROM row_entries
                         WHERE batch_id = batch AND position >> 14 = chunk
                         OFFSET 0
                     ) AS entry
                WHERE position BETWEEN (SELECT min(position) FROM place) AND (SELECT max(position) FROM place)
            ) AS half
            GROUP BY position
        )
        SELECT label, array_agg(key ORDER BY key)
        FROM paired, unnest(labels) AS label
        WHERE key IS NOT NULL
        GROUP BY label;
    END LOOP;
END $$;
COMMENT ON FUNCTION labeled_rows IS
    'The rows that each label of a part stands for in a job''s file. A label that two files of an archive have stands '
    'for none.';
REVOKE ALL ON FUNCTION labeled_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION labels_fit_another_file(job export_jobs, part bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT
                FROM (
                    SELECT one
                    FROM export_jobs AS one
                    WHERE tenant_id = job.tenant_id
                      AND delivery_key = job.delivery_key
                      AND publish_intended_at IS NOT NULL
                    OFFSET 0
                ) AS sent,
                     labeled_rows(one, part)
            GROUP BY digest
            HAVING count(DISTINCT keys) > 1
        );
END $$;
COMMENT ON FUNCTION labels_fit_another_file IS
    'True if a replacement was built anew, and a label of this part stood for other rows in an earlier file that the '
    'partner may have seen.';
REVOKE ALL ON FUNCTION labels_fit_another_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION resolve_labels(part answer_parts) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (
        SELECT FROM rows_carried_by(job) AS carried
        WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1)
    ) THEN
        RETURN;
    END IF;
    -- A notice about the whole file has a number too.
    last_number := greatest(
        (SELECT max(number) FROM answer_rows WHERE part_id = part.id),
        (SELECT max(number) FROM answer_notices WHERE part_id = part.id)
    );
    WITH label AS (
        SELECT array_agg(said ORDER BY (said).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (
            SELECT digest, keys, NULL::answer_rows AS said
            FROM labeled_rows(job, part.id)
            UNION ALL
            SELECT row_digest, NULL, said
            FROM answer_rows AS said
            WHERE part_id = part.id
        ) AS half
        GROUP BY digest
        HAVING count(keys) > 0
    ),
    -- A finding keeps its number for the first of its rows.
    -- Of several with the same label and result, one is repeated for the others.
    finding AS MATERIALIZED (
        SELECT said.*, key, CASE WHEN place = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label,
             LATERAL (
                 SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)
             ) AS said,
             unnest(CASE nth WHEN 1 THEN keys ELSE keys[1:1] END) WITH ORDINALITY AS one (key, place)
    ),
    noticed AS (
        INSERT INTO answer_notices (part_id, number, code, reason)
        SELECT part.id, new_number, notice.code, notice.reason
        FROM finding,
             LATERAL (
                 SELECT * FROM answer_notices WHERE part_id = part.id AND number = finding.number LIMIT 1
             ) AS notice
        WHERE new_number <> finding.number
    )
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason, is_warning, row_key)
    SELECT part.id, new_number, false, key, result, code, words, reason, is_warning,
           CASE WHEN result = 'refused' THEN '{}'::text[] END
    FROM finding
    ON CONFLICT (part_id, number) DO UPDATE
    SET is_group = false, row_digest = excluded.row_digest, row_key = excluded.row_key;
    UPDATE answer_parts
    SET (named_rows, refusals)
        = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
COMMENT ON FUNCTION resolve_labels IS
    'Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be '
    'repeated.';
REVOKE ALL ON FUNCTION resolve_labels FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_with_label(wanted uuid) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT key
        FROM (SELECT * FROM places_of_label(wanted) LIMIT 100) AS place,
             LATERAL (
                 SELECT key
                 FROM row_entries
                 WHERE batch_id = place.batch_id AND position >> 14 = place.position >> 14 AND position = place.position
                 LIMIT 1
             ) AS entry
    )
$$;
COMMENT ON FUNCTION rows_with_label IS 'The latest hundred rows that were given a label.';
REVOKE ALL ON FUNCTION rows_with_label FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_with_label TO waybill_api;

CREATE OR REPLACE FUNCTION notices_in_words(of_answer uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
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
COMMENT ON FUNCTION notices_in_words IS
    'What everybody may know of an answer''s notices. It is null if there are none.';
REVOKE ALL ON FUNCTION notices_in_words FROM PUBLIC;

CREATE OR REPLACE FUNCTION notices_about(of_job uuid, OUT total bigint, OUT open_answer uuid)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT sum(own.count),
           (
               array_agg(answer_id ORDER BY listed_at)
                   FILTER (WHERE (SELECT needs_person FROM answers WHERE id = answer_id))
           )[1]
    INTO total, open_answer
    FROM parts_of_job(of_job), LATERAL (SELECT count(*) FROM answer_notices WHERE part_id = (part).id) AS own
    WHERE own.count > 0;
END $$;
COMMENT ON FUNCTION notices_about IS
    'Counts the notices about a job''s file and its rows, and names the first answer with one that nobody has '
    'dismissed.';
REVOKE ALL ON FUNCTION notices_about FROM PUBLIC;
GRANT EXECUTE ON FUNCTION notices_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION reference_of(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT reference
        FROM public.file_references
        WHERE destination_id = job.destination_id
          AND sha256 = coalesce(
              job.expected_file_sha256,
              (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = job.id)
          )
    );
END $$;
COMMENT ON FUNCTION reference_of IS
    'The word that the builder has reported for a job''s file, such as a message id. A kept file has it before it '
    'leaves.';

CREATE OR REPLACE FUNCTION add_quotes(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    file_name text := regexp_replace(job.expected_file_name, '^.*/', '');
BEGIN
    INSERT INTO public.quotes (job_id, kind, quote, destination_id, authorized_at)
    SELECT job.id, kind, quote, job.destination_id, job.delivery_authorized_at
    FROM (
        VALUES (
            'key',
            (
                SELECT coalesce(partner_key, delivery_key)
                FROM public.deliveries
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
            )
        ),
               ('name', job.expected_file_name), ('name', file_name),
               ('stem', regexp_replace(file_name, '\.[^.]*$', '')),
               -- An encrypted or compressed file has several extensions.
               ('stem', regexp_replace(file_name, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')),
               (
                   'serial',
                   coalesce(
                       (SELECT serial FROM public.kept_files WHERE job_id = job.id),
                       (
                           SELECT serial
                           FROM public.turns
                           WHERE original_job_id = coalesce(job.member_of, job.replaces_job_id, job.id)
                       )
                   )::text
               ),
               (
                   'reference',
                   (
                       SELECT reference
                       FROM public.file_references
                       WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256
                   )
               )
    ) AS word (kind, quote)
    WHERE quote <> ''
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION add_quotes IS 'Writes the quotes of a job that has passed cutoff 2.';
REVOKE ALL ON FUNCTION add_quotes FROM PUBLIC;

CREATE OR REPLACE FUNCTION add_earlier_quotes(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM public.add_quotes(job)
    FROM (
        SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000
    ) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION add_earlier_quotes IS
    'Writes the quotes of a destination''s latest thousand jobs, whose answers may still come.';
REVOKE ALL ON FUNCTION add_earlier_quotes FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivery_quoted_by(destination uuid, words text[], digests uuid[]) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT delivery_key
        FROM export_jobs
        WHERE destination_id = destination
          AND id = coalesce(
              (
                  SELECT job_id
                  FROM quotes
                  WHERE destination_id = destination AND quote = ANY (words)
                  ORDER BY authorized_at DESC LIMIT 1
              ),
              (SELECT jobs[cardinality(jobs)] FROM jobs_with_rows(digests, 'infinity') LIMIT 1)
          )
    );
END $$;
COMMENT ON FUNCTION delivery_quoted_by IS
    'The key of a delivery that one of these words names, or that had one of these rows.';
REVOKE ALL ON FUNCTION delivery_quoted_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_quoted_by TO waybill_worker;

CREATE OR REPLACE FUNCTION readers_in_force(destination uuid)
RETURNS TABLE (keys text[], period interval, every interval, is_silent boolean, is_alone boolean, must_decide boolean,
               added_at timestamptz, began_at timestamptz, silent_for tstzmultirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT public.reader_key(reader) || known.former_keys, make_interval(secs => (reader ->> 'period_seconds')::float8),
           make_interval(secs => (reader ->> 'every_seconds')::float8), reader ? 'accepts_by_silence',
           count(*) OVER () = 1,
           row_number() OVER (ORDER BY reader ? 'accepts_by_silence', reader -> 'period_seconds' DESC, place DESC) = 1,
           known.added_at,
           coalesce(
               known.added_at,
               (SELECT folder.began_at FROM public.answer_folders AS folder WHERE destination_id = destination),
               statement_timestamp()
           ),
           coalesce(known.silent_for, '{}')
    FROM public.answer_readers_in(
        (SELECT rules FROM public.destinations WHERE id = destination)
    ) WITH ORDINALITY AS own (reader, place)
    LEFT JOIN public.answer_readers AS known
        ON known.destination_id = destination AND known.key = public.reader_key(reader);
END $$;
COMMENT ON FUNCTION readers_in_force IS
    'A destination''s readers, each with its present key first. Of those that expect an answer, the one with the '
    'longest period must bring a decision, and a receipt is enough for the others.';

CREATE OR REPLACE FUNCTION follow_readers() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    old_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(OLD.rules) AS one);
    new_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(NEW.rules) AS one);
    gone jsonb[] := ARRAY(SELECT one FROM answer_readers_in(OLD.rules) AS one WHERE reader_key(one) <> ALL (new_keys));
    has_added boolean := false;
    arrived jsonb;
    former jsonb;
BEGIN
    FOR arrived IN
        SELECT one FROM answer_readers_in(NEW.rules) AS one WHERE old_keys <> '{}' AND reader_key(one) <> ALL (old_keys)
        ORDER BY EXISTS (SELECT FROM unnest(gone) AS other WHERE other -> 'reader' = one -> 'reader') DESC
    LOOP
        -- A reader whose pattern or component is corrected stays the same reader.
        former := (
            SELECT one
            FROM unnest(gone) AS one
            WHERE one -> 'reader' = arrived -> 'reader'
               OR one -> 'name' = arrived -> 'name'
               OR cardinality(new_keys) = 1
            ORDER BY one -> 'reader' = arrived -> 'reader' DESC LIMIT 1
        );
        gone := array_remove(gone, former);
        has_added := has_added OR former IS NULL;
        -- Its silence counts anew, because it may have looked at the wrong files.
        INSERT INTO answer_readers (destination_id, key, former_keys, added_at)
        SELECT NEW.id, reader_key(arrived), array_remove(reader_key(former) || known.former_keys, NULL),
               CASE WHEN former IS NULL THEN clock_timestamp() ELSE known.added_at END
        FROM (SELECT) AS always
        LEFT JOIN answer_readers AS known ON known.destination_id = NEW.id AND known.key = reader_key(former)
        ON CONFLICT DO NOTHING;
    END LOOP;
    DELETE FROM answer_readers WHERE destination_id = NEW.id AND key <> ALL (new_keys);
    UPDATE answer_folders
    SET overdue_noted_until = NULL
    WHERE destination_id = NEW.id AND overdue_noted_until IS NOT NULL;
    -- A longer period takes back the silence that has counted too early.
    UPDATE answer_readers
    SET silent_for = silent_for * tstzmultirange(
        tstzrange(NULL, clock_timestamp() - make_interval(secs => (one ->> 'period_seconds')::float8))
    )
    FROM answer_readers_in(NEW.rules) AS one
    WHERE destination_id = NEW.id AND key = reader_key(one);
    -- Unreadable answers that nobody has dismissed are read again after any change.
    -- Waybill itself dismisses only halves.
    UPDATE answers
    SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE new_keys <> '{}'
      AND destination_id = NEW.id
      AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND (
          (outcome = 'other_kind' AND cardinality(new_keys) > 1)
          OR (has_added AND outcome = 'unreadable' AND dismissed_by <> 'Waybill')
      )
      AND id NOT IN (
          SELECT stands_for FROM answers WHERE destination_id = NEW.id AND outcome = 'read' AND stands_for IS NOT NULL
      )
      AND EXISTS (SELECT FROM uploads WHERE uploads.id = upload_id AND removed_at IS NULL);
    PERFORM queue_rereading(id)
    FROM answers
    WHERE destination_id = NEW.id
      AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND new_keys <> '{}';
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_readers IS
    'Notes when a reader was added, and has the kept answers read again after a change.';

CREATE OR REPLACE FUNCTION answer_waits(
    destination uuid, of_job uuid, ends_after timestamptz DEFAULT NULL, ends_before timestamptz DEFAULT 'infinity'
) RETURNS TABLE (
    job uuid, sent_at timestamptz, period interval, began_at timestamptz, is_silent boolean, silent_for tstzmultirange,
    lacks_answer boolean
)
LANGUAGE plpgsql STABLE ROWS 2 SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT sent.id, sent.at, reader.period, reader.began_at, reader.is_silent, reader.silent_for,
           CASE
               WHEN said.result = 'refused' OR sent.at < reader.added_at THEN false
               WHEN reader.is_silent THEN reader.must_decide AND (said.pending_rows > 0) IS TRUE
               WHEN reader.must_decide AND (said.result <> 'received' AND said.pending_rows = 0) IS NOT TRUE THEN true
               ELSE NOT reader.is_alone
                   AND NOT EXISTS (
                       SELECT FROM answer_parts AS part
                       WHERE part.job_id = sent.id
                         AND (
                             SELECT outcome = 'read' AND coalesce(reader_key(rules) = ANY (reader.keys), true)
                             FROM answers
                             WHERE id = part.answer_id
                         )
                         AND (
                             NOT reader.must_decide
                             OR file_result IS DISTINCT FROM 'received'
                             OR named_rows > 0
                             OR counted_accepted > 0
                         )
                       OFFSET 0
                   )
           END
    FROM readers_in_force(destination) AS reader
    CROSS JOIN LATERAL (
        SELECT id, delivery_authorized_at
        FROM export_jobs
        WHERE id = of_job
        UNION ALL
        SELECT job_id, authorized_at
        FROM quotes
        WHERE of_job IS NULL
          AND destination_id = destination
          AND kind = 'key'
          AND authorized_at BETWEEN ends_after - reader.period AND ends_before - reader.period
        OFFSET 0
    ) AS sent (id, at)
    LEFT JOIN LATERAL (SELECT result, pending_rows FROM job_answers WHERE job_id = sent.id LIMIT 1) AS said ON true
    -- Nothing is awaited for a file whose period had ended before its destination got the reader.
    WHERE sent.at + reader.period > reader.began_at;
END $$;
COMMENT ON FUNCTION answer_waits IS
    'Whether each reader still lacks an answer: to one job, or without that to each file whose period ends between '
    'these times.';
REVOKE ALL ON FUNCTION answer_waits FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION claim_answer_folder(
    served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- In recovery mode, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id
    FROM destinations
    WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id)
    ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL)
    INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations
        ON destinations.id = own.id
            AND rules #>> '{answers,digest}' = own.digest
            AND (enabled OR is_retired(own.id) OR disabled_by_recovery(own.id) IS NOT NULL)
            AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (
          tried_at IS NULL
          OR requested_at > tried_at
          OR destinations.updated_at > tried_at
          -- The reply to a commit is read at once.
          OR EXISTS (
              SELECT FROM answers
              WHERE destination_id = own.id
                AND read_at IS NULL
                AND reading IS NULL
                AND about_job IS NOT NULL
                AND rereads IS NULL
          )
          -- A round takes a session, so jobs get a turn before it goes on, however short `every_seconds` is.
          OR CASE
              WHEN due_at > tried_at AND due_at < clock_timestamp()
                  THEN due_at < clock_timestamp() - interval '30 seconds'
                      OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              ELSE EXISTS (
                  SELECT FROM readers_in_force(own.id) AS reader
                  WHERE tried_at < clock_timestamp() - reader.every
                    AND (
                        tried_at < clock_timestamp() - interval '1 hour'
                        OR EXISTS (
                            SELECT FROM quotes
                            WHERE destination_id = own.id
                              AND kind = 'key'
                              -- Silence needs a listing after the period, which begins only with the publish.
                              AND authorized_at > least(
                                  statement_timestamp() - period,
                                  CASE
                                      WHEN is_silent
                                          THEN coalesce(
                                              upper(silent_for), reader.began_at - period
                                          ) - interval '10 minutes'
                                  END
                              )
                        )
                    )
              )
          END
      )
    ORDER BY tried_at NULLS FIRST LIMIT 1
    FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders
    SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp()
    WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS
    'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is '
    'due once an hour.';
REVOKE ALL ON FUNCTION claim_answer_folder FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

CREATE OR REPLACE FUNCTION pass_over_old_answers(destination uuid, names text[], sizes bigint[], times bigint[])
RETURNS timestamptz
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    first_job timestamptz := (
        SELECT created_at
        FROM export_jobs
        WHERE destination_id = destination AND delivery_authorized_at IS NOT NULL
        ORDER BY created_at LIMIT 1
    );
BEGIN
    IF EXISTS (
        SELECT FROM answer_folders
        WHERE destination_id = destination
          AND (
              listed_at IS NULL
              OR listed_at < (SELECT max(added_at) FROM answer_readers WHERE destination_id = destination)
          )
    )
    AND NOT was_lost_since('-infinity')
    THEN
        INSERT INTO answers (
            id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome,
            dismissed_by, dismissed_because, dismissed_at
        )
        SELECT gen_random_uuid(), tenant_id, id, file.name, file.bytes, file.modified, clock_timestamp(),
               clock_timestamp(), 'other_kind', 'Waybill', 'It was there before our first file.', clock_timestamp()
        FROM destinations, unnest(names, sizes, times) AS file (name, bytes, modified)
        -- A server's clock may be wrong, and some servers give all files one early date.
        -- So only a backlog is judged by it.
        WHERE id = destination
          AND (
              first_job IS NULL
              OR (
                  cardinality(names) > 100
                  AND file.modified BETWEEN extract(epoch FROM date '2010-01-01')
                      AND extract(epoch FROM first_job - interval '1 day')
              )
          )
        ON CONFLICT DO NOTHING;
    END IF;
    RETURN first_job;
END $$;
COMMENT ON FUNCTION pass_over_old_answers IS
    'At a reader''s first listing, records the files that cannot be about a delivery of ours, so that they are never '
    'fetched. Returns when the first job that was sent was created.';
REVOKE ALL ON FUNCTION pass_over_old_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_over_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A round can outlast a restore, and the job that the answer is about may not be recovered yet.
    IF installation_is_held() THEN
        RETURN false;
    END IF;
    UPDATE answers
    SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL,
        text_upload_id = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable';
    IF FOUND THEN
        PERFORM forget_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
COMMENT ON FUNCTION begin_reading IS
    'Begins to read an answer, and ends any other reading of it. One that has been read to its end is read again only '
    'through queue_rereading.';
REVOKE ALL ON FUNCTION begin_reading FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION forget_findings(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM public.answer_rows
    WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
COMMENT ON FUNCTION forget_findings IS 'Removes the findings of a reading that did not come to its end.';
REVOKE ALL ON FUNCTION forget_findings FROM PUBLIC;

CREATE OR REPLACE FUNCTION store_findings(of_answer uuid, token uuid, findings finding[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    carried jsonb;
    part_of bigint[] := array_fill(0::bigint, ARRAY[cardinality(findings)], ARRAY[coalesce(findings[1].number, 1)]);
    found_part bigint;
    place integer;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    unquoted := ARRAY(
        SELECT digest
        FROM unnest(findings)
        WHERE 'rows' = ANY (kinds) AND quote IS NULL AND subject = 'row' AND fitting_jobs IS NULL
    );
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM (SELECT * FROM jobs_with_rows(unquoted, answer.listed_at) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    FOR named IN
        SELECT quote, quoted_as,
               CASE
                   WHEN quote IS NULL
                       AND subject = 'row'
                       AND 'rows' = ANY (kinds)
                       AND answer.rules ->> 'query' IS NOT NULL
                   THEN coalesce(carried ->> digest::text, '{}')
               END AS jobs,
               fitting_jobs, tied_by, why_untied,
               -- A person decides on each doubtful return by itself.
               CASE
                   WHEN fitting_jobs = '{}' THEN why_untied
                   ELSE coalesce(tied_by || ' of ' || fitting_jobs[1], why_untied || ' ' || number)
               END AS label,
               array_agg(number) AS numbers
        FROM unnest(findings)
        GROUP BY 1, 2, 3, 4, 5, 6, 7
        ORDER BY min(number)
    LOOP
        found_part := CASE
            WHEN named.label IS NOT NULL
                THEN part_as_matched(of_answer, named.label, named.fitting_jobs, named.tied_by, named.why_untied)
            ELSE part_for(
                answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END,
                named.jobs::uuid[]
            )
        END;
        FOREACH place IN ARRAY named.numbers LOOP
            part_of[place] := found_part;
        END LOOP;
    END LOOP;
    WITH finding AS MATERIALIZED (SELECT *, part_of[number] AS part_id FROM unnest(findings)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason, is_warning)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason, is_warning
        FROM finding
        WHERE subject IN ('row', 'line', 'group')
    ),
    noticed AS (
        INSERT INTO answer_notices (part_id, number, code, reason)
        SELECT part_id, number, code, reason
        FROM finding
        WHERE is_notice
    ),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason
        FROM finding
        WHERE subject = 'file'
        ORDER BY part_id, severity(result) DESC, number
    ),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject IN ('row', 'line', 'group')) AS named_rows,
               count(*) FILTER (WHERE subject IN ('row', 'line', 'group') AND result = 'refused') AS refusals,
               max(counted) FILTER (WHERE subject = 'total') AS total,
               sum(counted) FILTER (WHERE result = 'accepted') AS accepted,
               sum(counted) FILTER (WHERE subject = 'count' AND result = 'received') AS pending,
               sum(counted) FILTER (WHERE result = 'refused') AS refused
        FROM finding
        GROUP BY part_id
    )
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        counted_rows = greatest(counted_rows, total),
        counted_accepted = coalesce(counted_accepted + accepted, counted_accepted, accepted),
        counted_pending = coalesce(counted_pending + pending, counted_pending, pending),
        counted_refused = coalesce(counted_refused + refused, counted_refused, refused),
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed
    LEFT JOIN worst USING (part_id)
    WHERE part.id = summed.part_id;
    RETURN true;
END $$;
COMMENT ON FUNCTION store_findings IS
    'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
REVOKE ALL ON FUNCTION store_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION store_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION end_report(of_answer uuid, token uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE answer_parts
    SET grouped_by = 'ended ' || number
    WHERE answer_id = (
        SELECT id FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE
    )
      AND grouped_by NOT IN ('ended ' || number, 'unclear')
$$;
COMMENT ON FUNCTION end_report IS
    'Lets the next report of an archive have parts of its own. In one part, counts would add up, and a refusal would '
    'hide an acceptance.';
REVOKE ALL ON FUNCTION end_report FROM PUBLIC;
GRANT EXECUTE ON FUNCTION end_report TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_reading(
    of_answer uuid, token uuid, ended_as text, why text, digest bytea, signer text, decrypted boolean
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    needed_person boolean := (
        SELECT needs_person AND problem IS NOT DISTINCT FROM why FROM answers WHERE id = of_answer
    );
BEGIN
    UPDATE answers
    SET read_at = clock_timestamp(), outcome = ended_as, problem = why, reader_digest = digest, signed_by = signer,
        was_encrypted = decrypted
    WHERE id = of_answer AND reading = token AND read_at IS NULL
    RETURNING * INTO answer;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF ended_as <> 'read' THEN
        PERFORM forget_findings(of_answer);
    END IF;
    WITH doubted AS MATERIALIZED (
        SELECT id, doubt_about(answer, part) AS doubt
        FROM answer_parts AS part
        WHERE answer_id = of_answer AND job_id IS NOT NULL
    )
    UPDATE answer_parts
    SET job_id = NULL, tied_by = NULL, why_untied = doubt
    FROM doubted
    WHERE answer_parts.id = doubted.id AND doubt IS NOT NULL;
    IF answer.rereads IS NULL THEN
        PERFORM settle_answer(of_answer);
    ELSE
        of_answer := answer.rereads;
        needed_person := NOT replace_reading(answer);
    END IF;
    -- The reader may have been changed during this reading.
    PERFORM queue_rereading(of_answer)
    FROM destinations
    WHERE id = answer.destination_id AND rules #>> '{answers,digest}' <> answer.rules ->> 'digest';
    UPDATE answers
    SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE id = of_answer AND outcome = 'other_kind' AND FOUND;
    PERFORM announce(
        'answer.needs_person', tenant_id, destination_id, NULL,
        jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome)
    )
    FROM answers
    WHERE id = of_answer AND needs_person AND NOT needed_person;
    RETURN true;
END $$;
COMMENT ON FUNCTION finish_reading IS 'Ends a reading, so that its findings count. False if another reading has begun.';
REVOKE ALL ON FUNCTION finish_reading FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION retire_incomplete_answer(incomplete uuid, whole uuid, reason text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT dismiss_answer(earlier.tenant_id, earlier.id, 'Waybill', reason)
    FROM answers AS earlier
    JOIN answers AS later USING (destination_id, name)
    WHERE earlier.id = incomplete
      AND earlier.outcome = 'unreadable'
      AND later.id = whole
      AND later.outcome <> 'unreadable'
$$;
COMMENT ON FUNCTION retire_incomplete_answer IS
    'Dismisses an unreadable answer that the caller has found to be the beginning of a later one.';
REVOKE ALL ON FUNCTION retire_incomplete_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_incomplete_answer TO waybill_worker;

CREATE OR REPLACE FUNCTION queue_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, sha256, about_job, page_bytes,
        added_by, rereads
    )
    SELECT gen_random_uuid(), tenant_id, destination_id, name, -2, hashtextextended(id::text, 0), listed_at, sha256,
           about_job, page_bytes, added_by, id
    FROM answers
    WHERE id = of_answer
      AND outcome = 'read'
      AND reader IS NOT NULL
      AND EXISTS (SELECT FROM uploads WHERE id = upload_id AND removed_at IS NULL)
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION queue_rereading IS
    'Adds the row that holds a second reading of an answer, if a reader has read it and its content is kept.';
REVOKE ALL ON FUNCTION queue_rereading FROM PUBLIC;

CREATE OR REPLACE FUNCTION discard_rereading(of_answer uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM answers WHERE id = of_answer AND rereads IS NOT NULL FOR UPDATE;
    IF FOUND THEN
        PERFORM forget_findings(of_answer);
        DELETE FROM answers WHERE id = of_answer;
    END IF;
END $$;
COMMENT ON FUNCTION discard_rereading IS 'Removes the row of a second reading, with the findings that it still has.';
REVOKE ALL ON FUNCTION discard_rereading FROM PUBLIC;
GRANT EXECUTE ON FUNCTION discard_rereading TO waybill_worker;

CREATE OR REPLACE FUNCTION identifiers_in(of_answer uuid) RETURNS TABLE (part answer_parts, identifier uuid)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one, left(encode(sha256(convert_to(named.words, 'UTF8')), 'hex'), 32)::uuid
    FROM answer_parts AS one,
         LATERAL (
             SELECT concat('quote ', quote)
             WHERE quote IS NOT NULL OR named_rows = 0 OR grouped_by IN ('nothing', 'request')
             UNION
             SELECT coalesce(words::text, row_digest::text)
             FROM answer_rows
             WHERE part_id = one.id AND quote IS NULL AND grouped_by NOT IN ('nothing', 'request')
         ) AS named (words)
    WHERE answer_id = of_answer AND (why_untied IN ('unclear', 'skipped')) IS NOT TRUE;
END $$;
COMMENT ON FUNCTION identifiers_in IS
    'Digests by which the parts of two readings can be compared: of the delivery that each quotes, or else of its '
    'rows.';
REVOKE ALL ON FUNCTION identifiers_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION inherit_matches(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    choices CONSTANT text[] := '{fits_several,repeated,after_loss}';
BEGIN
    WITH shared AS (
        SELECT DISTINCT array_agg((part).id) FILTER (WHERE reading = second.id) AS new_parts,
               array_agg((part).id) FILTER (WHERE reading <> second.id) AS old_parts
        FROM unnest(ARRAY[second.id, second.rereads]) AS reading, identifiers_in(reading)
        GROUP BY identifier
    ),
    counterpart AS (
        SELECT new_part, min(old_part) AS old_part
        FROM shared, unnest(new_parts) AS new_part, unnest(old_parts) AS old_part
        GROUP BY new_part
        HAVING count(DISTINCT (SELECT concat(job_id) FROM answer_parts WHERE id = old_part)) = 1
    )
    UPDATE answer_parts AS part
    SET (job_id, tied_by, why_untied, fitting_jobs, decided_by, decided_because) = (
        earlier.job_id, earlier.tied_by, earlier.why_untied, earlier.fitting_jobs, earlier.decided_by,
        earlier.decided_because
    )
    FROM counterpart
    JOIN answer_parts AS earlier ON earlier.id = old_part
    WHERE part.id = new_part
      AND coalesce(earlier.why_untied = ANY (choices), part.why_untied = ANY (choices), part.quote IS NOT NULL);

    INSERT INTO manual_matches
    SELECT second.rereads, identifier, (array_agg((part).job_id))[1], min((part).decided_by),
           min((part).decided_because)
    FROM identifiers_in(second.rereads)
    GROUP BY identifier
    HAVING bool_or((part).tied_by = 'person') AND count(DISTINCT concat((part).job_id)) = 1
    ON CONFLICT DO NOTHING;
    UPDATE answer_parts
    SET (job_id, tied_by, why_untied, decided_by, decided_because) = (job, 'person', NULL, person, reason)
    FROM (
        SELECT (part).id AS matched, (array_agg(job_id))[1] AS job, min(decided_by) AS person,
               min(decided_because) AS reason
        FROM identifiers_in(second.id) AS named
        LEFT JOIN LATERAL (
            SELECT * FROM manual_matches WHERE answer_id = second.rereads AND identifier = named.identifier LIMIT 1
        ) AS decided ON true
        GROUP BY 1
        HAVING count(job_id) = count(*) AND count(DISTINCT job_id) = 1
    ) AS manual
    WHERE id = matched;
END $$;
COMMENT ON FUNCTION inherit_matches IS
    'Where both readings name the same thing, a person''s match stands. So does the earlier choice among jobs, which '
    'depended on what was known then.';
REVOKE ALL ON FUNCTION inherit_matches FROM PUBLIC;

CREATE OR REPLACE FUNCTION differences_of(second answers) RETURNS TABLE (job uuid, digest uuid, named_as text[], change jsonb)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' AS $$
DECLARE
    results CONSTANT jsonb := '["received", "accepted", "partly_accepted", "refused"]';
BEGIN
    RETURN QUERY
    WITH part AS (
        SELECT one.*, answer_id = second.id AS is_new,
               (rules ->> 'accepts_unnamed_rows')::boolean AS accepts_unnamed_rows,
               bool_or(grouped_by = 'unclear') OVER (PARTITION BY answer_id) AS is_incomplete
        FROM answer_parts AS one
        JOIN answers ON answers.id = answer_id
        WHERE answer_id IN (second.id, second.rereads) AND grouped_by NOT LIKE 'written off %'
    ),
    of_file AS (
        SELECT job_id, is_new,
               jsonb_build_object(
                   'result', results -> (nullif(max(severity(file_result)), 0) - 1),
                   'is_incomplete', bool_or(is_incomplete),
                   'accepts_unnamed_rows', bool_or(accepts_unnamed_rows AND file_result IS NULL),
                   'accepted_rows', sum(
                       (SELECT count(*) FROM answer_rows WHERE part_id = part.id AND result = 'accepted')
                   ),
                   'counts', jsonb_build_object(
                       'total', max(counted_rows),
                       'accepted', sum(counted_accepted),
                       'pending', sum(counted_pending),
                       'refused', sum(counted_refused)
                   )
               ) AS says
        FROM part
        WHERE job_id IS NOT NULL OR named_rows = 0
        GROUP BY job_id, is_new
    ),
    compared AS (
        SELECT job_id, NULL::uuid AS row_digest, NULL::text[] AS words, 'file' AS kind,
               (array_agg(says) FILTER (WHERE NOT is_new))[1] AS earlier,
               (array_agg(says) FILTER (WHERE is_new))[1] AS later
        FROM of_file
        GROUP BY job_id
        UNION ALL
        SELECT job_id, row_digest, coalesce(max(nullif(row_key, '{}')), max(words)), 'row',
               results -> (max(severity(result)) FILTER (WHERE NOT is_new) - 1),
               results -> (max(severity(result)) FILTER (WHERE is_new) - 1)
        FROM part,
             LATERAL (
                 SELECT row_digest, words, row_key, result FROM answer_rows WHERE part_id = part.id OFFSET 0
             ) AS said
        GROUP BY job_id, row_digest
        HAVING bool_or(result <> 'accepted')
    )
    SELECT job_id, row_digest, words, jsonb_build_object('kind', kind, 'earlier', earlier, 'later', later)
    FROM compared
    WHERE earlier IS DISTINCT FROM later AND (job_id IS NOT NULL OR later IS NOT NULL)
    ORDER BY job_id, words NULLS FIRST;
END $$;
COMMENT ON FUNCTION differences_of IS
    'Compares a second reading with the first, for each job and for each row that one of them does not accept.';
REVOKE ALL ON FUNCTION differences_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION record_differences(second answers) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    changed record;
    counting_parts bigint[];
BEGIN
    FOR changed IN
        WITH difference AS MATERIALIZED (SELECT * FROM differences_of(second)),
        recorded AS (
            INSERT INTO answer_differences (answer_id, job_id, words, change)
            SELECT second.rereads, job, named_as,
                   change || jsonb_build_object(
                       'was_taken_again', CASE
                           WHEN change ->> 'earlier' = 'refused'
                               THEN (SELECT max(batch_id) FROM holders_of_row(digest))
                                   > (SELECT max(batch_id) FROM export_jobs AS one, rows_carried_by(one) WHERE id = job)
                       END IS TRUE
                   )
            FROM difference
        )
        SELECT (SELECT one FROM export_jobs AS one WHERE id = job) AS job,
               bool_or(change ->> 'later' = 'refused') AS has_new_refusals,
               array_agg(digest) FILTER (WHERE change ->> 'earlier' = 'refused') AS retracted
        FROM difference
        GROUP BY difference.job
        ORDER BY difference.job
    LOOP
        CONTINUE WHEN (changed.job).id IS NULL;
        INSERT INTO pending_verdicts VALUES ((changed.job).id) ON CONFLICT DO NOTHING;
        counting_parts := ARRAY(SELECT (part).id FROM parts_of_job((changed.job).id) WHERE answer_id <> second.rereads);
        IF (SELECT result FROM job_answers WHERE job_id = (changed.job).id) = 'refused' THEN
            changed.retracted := ARRAY(
                SELECT key
                FROM rows_carried_by(changed.job)
                JOIN row_entries USING (batch_id)
                WHERE position <@ positions
            );
        END IF;
        PERFORM withdraw_releases(changed.job, array_agg(key), array_agg(clock_timestamp()))
        FROM unnest(changed.retracted) AS key
        WHERE NOT is_refused_in(counting_parts, key)
          AND (
              SELECT bool_or(file_result = 'refused') OR max(counted_refused) = (changed.job).row_count
              FROM answer_parts
              WHERE id = ANY (counting_parts)
          ) IS NOT TRUE;
        -- The next verdict must raise these refusals, even if as many others are gone.
        UPDATE job_answers SET refusals = 0 WHERE job_id = (changed.job).id AND changed.has_new_refusals;
    END LOOP;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION record_differences IS
    'Stores the differences of a second reading, and takes back the releases of rows that it no longer refuses. True '
    'if there are any.';
REVOKE ALL ON FUNCTION record_differences FROM PUBLIC;

CREATE OR REPLACE FUNCTION replace_parts(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    old_parts bigint[] := ARRAY(SELECT id FROM answer_parts WHERE answer_id = second.rereads);
    written_off bigint[];
    last_number integer;
BEGIN
    -- A write-off covers the parts from before it.
    -- Their refusals stay, so that no later reading makes those rows due again.
    written_off := ARRAY(
        SELECT id
        FROM answer_parts
        WHERE id = ANY (old_parts)
          AND refusals > 0
          AND coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= refusals_given_up_at(job_id)
    );
    UPDATE answer_rows AS said SET row_key = (SELECT max(row_key) FROM findings_about(said.row_digest))
    WHERE part_id = ANY (ARRAY(SELECT id FROM answer_parts WHERE answer_id = second.id)) AND row_key = '{}';
    DELETE FROM answer_notices WHERE part_id = ANY (old_parts);
    DELETE FROM answer_rows
    WHERE part_id = ANY (old_parts) AND NOT (part_id = ANY (written_off) AND result = 'refused');
    DELETE FROM answer_parts AS part
    WHERE id = ANY (old_parts) AND NOT EXISTS (SELECT FROM answer_rows WHERE part_id = part.id OFFSET 0);
    UPDATE answer_parts AS part
    SET grouped_by = 'written off ' || id, file_result = 'received', file_code = NULL, file_reason = NULL,
        counted_rows = NULL, counted_accepted = NULL, counted_pending = NULL, counted_refused = NULL,
        (named_rows, refusals) = (SELECT count(*), count(*) FROM answer_rows WHERE part_id = part.id)
    WHERE id = ANY (written_off);
    last_number := (SELECT coalesce(max(number), 0) FROM answer_parts WHERE answer_id = second.rereads);
    UPDATE answer_parts SET answer_id = second.rereads, number = number + last_number WHERE answer_id = second.id;
    UPDATE answers
    SET rules = second.rules, reader = second.reader, reader_digest = second.reader_digest, notices = NULL,
        text_upload_id = second.text_upload_id
    WHERE id = second.rereads;
END $$;
COMMENT ON FUNCTION replace_parts IS 'Gives an answer the parts of its second reading.';
REVOKE ALL ON FUNCTION replace_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION replace_reading(second answers) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    first answers;
    differs boolean := false;
BEGIN
    SELECT * INTO first FROM answers WHERE id = second.rereads FOR NO KEY UPDATE;
    PERFORM FROM row_records WHERE destination_id = first.destination_id ORDER BY id FOR NO KEY UPDATE;
    IF NOT EXISTS (SELECT FROM uploads WHERE id = first.upload_id AND removed_at IS NULL)
       OR (
           second.rules ->> 'query' IS NOT NULL
           AND EXISTS (
               SELECT FROM answer_parts
               JOIN export_jobs AS job ON job.id = job_id
               WHERE answer_id = first.id
                 AND job.row_count > 0
                 AND NOT EXISTS (
                     SELECT FROM rows_carried_by(job) AS carried
                     JOIN row_batches AS batch ON batch.id = batch_id
                     JOIN row_records AS known ON known.id = record_id
                     WHERE retired_at IS NULL AND EXISTS (SELECT FROM row_entries WHERE batch_id = batch.id OFFSET 0)
                 )
           )
       )
    THEN
        -- The ledger no longer has the rows that the first reading has matched, so that one stands.
        NULL;
    ELSIF second.outcome = 'read' THEN
        PERFORM resolve_rows(second.id), inherit_matches(second), resolve_rows(second.id);
        differs := record_differences(second);
        PERFORM replace_parts(second);
    ELSIF NOT EXISTS (SELECT FROM answer_differences WHERE answer_id = first.id AND change ->> 'kind' = 'unreadable')
    THEN
        INSERT INTO answer_differences (answer_id, job_id, change)
        SELECT DISTINCT first.id, job_id, jsonb_build_object('kind', 'unreadable', 'problem', second.problem)
        FROM (SELECT) AS always LEFT JOIN answer_parts ON answer_id = first.id AND job_id IS NOT NULL;
        differs := true;
    END IF;
    DELETE FROM answer_differences
    WHERE answer_id = first.id AND second.outcome = 'read' AND change ->> 'kind' = 'unreadable';
    UPDATE answers
    SET dismissed_by = NULL, dismissed_because = NULL, dismissed_at = NULL
    WHERE id = first.id AND differs;
    PERFORM discard_rereading(second.id), settle_answer(first.id);
    RETURN differs;
END $$;
COMMENT ON FUNCTION replace_reading IS
    'Ends a second reading. If the reader has failed, the first one keeps counting. True if a person has new '
    'differences to see.';
REVOKE ALL ON FUNCTION replace_reading FROM PUBLIC;

CREATE OR REPLACE FUNCTION payments_named(of_answer uuid, digests uuid[], keys uuid[], quoted text[]) RETURNS TABLE (
    number bigint, job uuid, is_exact boolean, is_quoted boolean, was_refused boolean, amount text, currency text
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    seen_at timestamptz := (SELECT listed_at FROM answers WHERE id = of_answer);
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT asked.number, asked.quote, found.*
        FROM unnest(digests, keys, quoted) WITH ORDINALITY AS asked (digest, key, quote, number),
             LATERAL (
                 SELECT true AS is_exact, batch_id, position, NULL::bigint AS file, one.key
                 FROM entries_of_row(asked.digest) AS one
                 UNION
                 SELECT true, batch_id, position, file, NULL
                 FROM places_of_label(asked.digest)
                 UNION
                 SELECT false, batch_id, position, NULL, one.key
                 FROM entries_of_row(asked.key) AS one
             ) AS found
    ),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions
        FROM row_batches AS batch, carriers_of(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place)) AND (one.job).publish_intended_at < seen_at
    )
    SELECT place.number - 1, carrier.id, place.is_exact,
           bool_or(EXISTS (SELECT FROM quotes WHERE job_id = carrier.id AND quote = place.quote OFFSET 0)),
           bool_or(
               EXISTS (
                   SELECT FROM findings_about(place.key) AS said,
                          LATERAL (SELECT * FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part
                   WHERE said.result = 'refused'
                     AND part.job_id = carrier.id
                     AND (SELECT listed_at FROM answers WHERE id = part.answer_id) < seen_at
               )
           ),
           sum(sent.amount)::text, nullif(min(sent.currency), '')
    FROM place
    JOIN carrier
        ON carrier.batch_id = place.batch_id
            AND place.position <@ carrier.positions
            AND coalesce(place.file = carrier.file, true)
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = place.batch_id AND position = place.position LIMIT 1
    ) AS sent ON true
    GROUP BY 1, 2, 3
    ORDER BY 1, 2 DESC;
END $$;
COMMENT ON FUNCTION payments_named IS
    'For each record of an answer, what was sent before it under its digest or its key. Rows of one file that share a '
    'label are one payment.';
REVOKE ALL ON FUNCTION payments_named FROM PUBLIC;
GRANT EXECUTE ON FUNCTION payments_named TO waybill_worker;

CREATE OR REPLACE FUNCTION note_returns(answer answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = answer.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE answer_parts
    SET returned_at = clock_timestamp()
    WHERE answer_id = answer.id AND job_id IS NOT NULL AND refusals > 0 AND returned_at IS NULL;
    UPDATE row_batches
    SET has_returns = true
    WHERE NOT has_returns
      AND id = ANY (ARRAY(
          SELECT batch_id
          FROM answer_parts AS part, rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
          WHERE answer_id = answer.id AND returned_at IS NOT NULL
      ));
END $$;
COMMENT ON FUNCTION note_returns IS
    'Marks the parts of an answer that return rows, and the batches of those, so that builds look for returns only '
    'there.';
REVOKE ALL ON FUNCTION note_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_silence(destination uuid, round uuid, digest text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (
        SELECT tried_at FROM answer_folders WHERE destination_id = destination AND token = round
    );
    -- A refusal of an earlier file may have been lost, and be gone from the partner's folder.
    last_loss timestamptz := (
        SELECT max(recorded_at)
        FROM accepted_losses
        WHERE job_id IS NULL AND was_lost_since(recorded_at - interval '1 microsecond')
    );
BEGIN
    -- A longer period that commits meanwhile could not take back what this round adds.
    PERFORM FROM destinations WHERE id = destination FOR SHARE;
    INSERT INTO answer_readers AS known (destination_id, key, silent_for)
    SELECT destination, keys[1], tstzmultirange(tstzrange(since, round_began - period))
    FROM readers_in_force(destination), greatest(began_at - period, last_loss) AS since
    WHERE is_silent
      AND since < round_began - period
      AND NOT installation_is_held()
      AND EXISTS (SELECT FROM destinations WHERE id = destination AND rules #>> '{answers,digest}' = digest)
      AND NOT EXISTS (
          SELECT FROM answers
          WHERE destination_id = destination
            AND (needs_person OR read_at IS NULL)
            AND (
                outcome IS DISTINCT FROM 'read'
                OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND job_id IS NULL OFFSET 0)
            )
      )
    ON CONFLICT (destination_id, key) DO UPDATE
    SET silent_for = known.silent_for + excluded.silent_for;
END $$;
COMMENT ON FUNCTION note_silence IS
    'After a round that has fetched everything, lets silence count for the periods that had ended when it began, '
    'unless an answer is unread, unreadable or untied.';
REVOKE ALL ON FUNCTION note_silence FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_silence TO waybill_worker;

CREATE OR REPLACE FUNCTION silence_about(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    left_at timestamptz := greatest(job.delivery_authorized_at, job.publish_intended_at);
    waits record;
BEGIN
    SELECT left_at + max(period) FILTER (WHERE is_silent) AS until,
           bool_and(left_at <@ silent_for) FILTER (WHERE is_silent) AS counts, bool_or(lacks_answer) AS lacks_answer
    INTO waits
    FROM answer_waits(job.destination_id, of_job);
    IF waits.until IS NULL
       OR waits.lacks_answer
       OR job.status <> 'Completed'
       OR EXISTS (
           SELECT FROM job_answers
           WHERE job_id = of_job
             AND (
                 result = 'refused'
                 OR is_disputed
                 OR counts_disagree
                 OR has_unplaced_doubts
                 OR refused_groups + pending_rows > 0
                 OR (result = 'partly_accepted' AND refused_rows = 0)
             )
       )
       OR EXISTS (
           SELECT FROM events
           WHERE job_id = of_job
             AND type = 'job.contradicted'
             AND detail ->> 'status' = 'Completed'
             AND NOT was_misread(job_id, detail)
       )
    THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object('until', waits.until, 'state', CASE
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(left_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
COMMENT ON FUNCTION silence_about IS
    'How silence stands for the rows of a delivered file that no answer names. It is null unless it is agreed, and '
    'while anything else leaves those rows in doubt.';
REVOKE ALL ON FUNCTION silence_about FROM PUBLIC;
GRANT EXECUTE ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION best_fits(answer answers, jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    period_began timestamptz := answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8);
BEGIN
    RETURN ARRAY(
        WITH sent AS (
            SELECT * FROM public.export_jobs WHERE id = ANY (jobs) AND publish_intended_at < answer.listed_at
        ),
        ranked AS (
            SELECT id, publish_intended_at,
                   rank() OVER (
                       ORDER BY status = 'Failed'
                           AND EXISTS (
                               SELECT FROM sent AS later
                               WHERE later.delivery_key = sent.delivery_key AND later.created_at > sent.created_at
                           ),
                                -- The answer to the last job before the period may only be late.
                                publish_intended_at < period_began
                                    AND EXISTS (SELECT FROM sent WHERE publish_intended_at >= period_began)
                                    AND (
                                        publish_intended_at < (
                                            SELECT max(publish_intended_at)
                                            FROM sent
                                            WHERE publish_intended_at < period_began
                                        )
                                        OR EXISTS (
                                            SELECT FROM public.job_answers
                                            WHERE job_id = sent.id AND result <> 'received'
                                        )
                                    )
                   ) AS place
            FROM sent
        )
        SELECT id
        FROM ranked
        WHERE place = 1 OR public.has_unknown_age(answer)
        ORDER BY publish_intended_at DESC LIMIT 10
    );
END $$;
COMMENT ON FUNCTION best_fits IS
    'Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, '
    'and a job within the period before an older one, unless the latest of those still awaits its answer.';
REVOKE ALL ON FUNCTION best_fits FROM PUBLIC;

CREATE OR REPLACE FUNCTION jobs_with_rows(digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (
        SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one
    ),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.carriers_of(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry)) AND (one.job).publish_intended_at < seen_at
    ),
    carried AS (
        SELECT DISTINCT entry.key, carrier.job,
               EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS said
                   JOIN public.answer_parts AS part ON part.id = said.part_id
                   WHERE said.result = 'refused' AND part.job_id = carrier.job
               ) AS was_refused
        FROM entry
        JOIN carrier ON carrier.batch_id = entry.batch_id AND entry.position <@ carrier.positions
    )
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job))
    FROM carried
    GROUP BY key;
END $$;
COMMENT ON FUNCTION jobs_with_rows IS
    'The jobs that had sent each of these rows by this time. Once a row was refused and has left again, only the '
    'later job counts.';
REVOKE ALL ON FUNCTION jobs_with_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION names_only_other_rows(job export_jobs, part bigint, of_query text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_and(kind = 'unknown_row')
        FROM public.tally_named_rows(job, ARRAY[part], of_query)
        WHERE kind <> 'group'
    ) IS TRUE
    AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part));
END $$;
COMMENT ON FUNCTION names_only_other_rows IS
    'True if the ledger shows that the job''s file had none of the rows that a part names.';
REVOKE ALL ON FUNCTION names_only_other_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_about(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
        AND EXISTS (
            SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}'
        );
    copies uuid[] := ARRAY(
        SELECT id
        FROM public.answers
        WHERE answer.about_job IS NULL
          AND destination_id = answer.destination_id
          AND sha256 = answer.sha256
          AND outcome = 'read'
          AND id <> answer.id
          AND id IS DISTINCT FROM answer.rereads
          -- The word may stand in the answer's name.
          AND EXISTS (
              SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote
          )
    );
BEGIN
    -- A partner who writes an old answer again has not refused the next job, and has not shown that its file arrived.
    IF (
        part.refusals > 0
        OR public.severity(part.file_result) > public.severity('accepted')
        OR job.status <> 'Completed'
    )
    AND copies <> '{}'
    AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id)
    THEN
        RETURN 'repeated';
    ELSIF part.tied_by = 'rows'
       AND part.refusals > 0
       AND EXISTS (
           SELECT FROM public.answer_rows AS said
           WHERE said.part_id = part.id
             AND said.result <> 'accepted'
             AND said.result = 'refused'
             AND (
                 SELECT bool_and(earlier.job_id <> job.id)
                 FROM public.findings_about(said.row_digest) AS before
                 JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
                 WHERE before.result = 'refused' AND earlier.answer_id <> answer.id
             )
       )
    THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Nothing comes back from a file that has failed.
    ELSIF part.named_rows > 0
       AND part.tied_by <> 'request'
       AND NOT answer.rules ? 'reads_returns'
       AND public.labels_fit_another_file(job, part.id)
    THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a record of rows can show a stranger.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        RETURN CASE WHEN public.names_only_other_rows(job, part.id, answer.rules ->> 'query') THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about IS
    'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: '
    'its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the '
    'file had none of its rows.';
REVOKE ALL ON FUNCTION doubt_about FROM PUBLIC;

CREATE OR REPLACE FUNCTION part_for(answer answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    label text := coalesce('word ' || word, 'rows ' || jobs_with_rows::text, 'nothing');
    serial text := CASE WHEN word ~ '^[0-9]+$' THEN regexp_replace(word, '^0+(?=.)', '') END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
    matches public.quotes[];
    fits uuid[];
    is_by_label boolean := jobs_with_rows IS NOT NULL AND answer.rules ? 'quotes_labels';
BEGIN
    IF answer.about_job IS NOT NULL THEN
        RETURN public.part_for_own_job(answer, word);
    ELSIF part IS NOT NULL THEN
        RETURN part;
    END IF;
    -- A reused name fits every delivery that the destination has ever made.
    matches := ARRAY(
        SELECT one
        FROM unnest(kinds) AS wanted,
             LATERAL (
                 SELECT quotes AS one
                 FROM public.quotes
                 WHERE destination_id = answer.destination_id
                   AND kind = wanted
                   AND authorized_at < answer.listed_at
                   AND quote = CASE wanted WHEN 'serial' THEN serial ELSE word END
                 ORDER BY authorized_at DESC LIMIT 100
             ) AS latest
    );
    IF is_by_label THEN
        -- A label may stand for other rows in each file, so a recent file does not go before an old one.
        answer.rules := answer.rules || '{"period_seconds": 0}';
    END IF;
    fits := public.best_fits(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, fitting_jobs, job_id, tied_by, why_untied)
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label,
           word, fits, CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE
               WHEN cardinality(fits) = 1 THEN coalesce(
                   (SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]),
                   CASE WHEN is_by_label THEN 'labels' ELSE 'rows' END
               )
           END,
           CASE
               WHEN label = 'nothing' THEN 'names_nothing'
               WHEN cardinality(fits) = 0 THEN 'fits_none'
               WHEN cardinality(fits) > 1 THEN 'fits_several'
           END
    RETURNING id
    INTO part;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_for IS
    'Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one '
    'job fits.';
REVOKE ALL ON FUNCTION part_for FROM PUBLIC;

CREATE OR REPLACE FUNCTION part_as_matched(of_answer uuid, label text, jobs uuid[], matched_by text, why_unmatched text)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = of_answer AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, fitting_jobs, job_id, tied_by, why_untied)
        VALUES (
            of_answer, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = of_answer),
            label, jobs[:10], CASE WHEN matched_by IS NOT NULL THEN jobs[1] END, matched_by, why_unmatched
        )
        RETURNING id
        INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_as_matched IS
    'Finds or creates the part for records that the host has matched itself, or has left to a person.';
REVOKE ALL ON FUNCTION part_as_matched FROM PUBLIC;

CREATE OR REPLACE FUNCTION resolve_rows(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM public.resolve_labels(part)
    FROM public.answer_parts AS part
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    UPDATE public.answer_rows
    SET result = 'received'
    WHERE ctid = ANY (ARRAY(
        SELECT other.ctid
        FROM public.answer_parts AS part,
             LATERAL (
                 SELECT DISTINCT row_digest
                 FROM public.answer_rows
                 WHERE part_id = part.id AND result <> 'accepted' AND result = 'refused'
             ) AS refusal,
             LATERAL (
                 SELECT ctid, part_id, is_warning FROM public.answer_rows WHERE row_digest = refusal.row_digest OFFSET 0
             ) AS other
        WHERE answer_id = of_answer AND refusals < named_rows AND other.part_id = part.id AND other.is_warning
    ));
END $$;
COMMENT ON FUNCTION resolve_rows IS
    'Finds the rows behind the labels of an answer. A warning about a row that the same part refuses then no longer '
    'accepts it.';
REVOKE ALL ON FUNCTION resolve_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers
    SET notices = words
    FROM public.notices_in_words(of_answer) AS words
    WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
        AND (
            outcome = 'unreadable'
            OR notices IS NOT NULL
            OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL)
            OR EXISTS (SELECT FROM public.answer_differences WHERE answer_id = of_answer)
        )
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text,
           jsonb_build_object(
               'id', id,
               'tenant_id', tenant_id,
               'destination_id', destination_id,
               'name', name,
               'listed_bytes', listed_bytes,
               'listed_modified', listed_modified,
               'listed_at', listed_at,
               'about', refused.keys
           )
    FROM public.answers,
         LATERAL (
             SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys
             FROM public.answer_parts
             JOIN public.export_jobs AS job ON job.id = job_id
             WHERE answer_id = of_answer
               AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))
         ) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_rows(of_answer);
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (
          SELECT FROM public.answer_parts AS part
          JOIN public.job_answers USING (job_id)
          WHERE part.answer_id = of_answer AND refused_rows > 0
      )
    ORDER BY id
    FOR NO KEY UPDATE;
    UPDATE public.answer_parts
    SET refused_at = clock_timestamp()
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    INSERT INTO public.pending_verdicts
    SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id
    ON CONFLICT (job_id) DO UPDATE SET job_id = excluded.job_id;
END $$;
COMMENT ON FUNCTION settle_answer IS
    'Asks for a new verdict on the jobs that an answer is matched to, and notes whether it needs a person.';
REVOKE ALL ON FUNCTION settle_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION tie_answer(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    untied bigint[];
BEGIN
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    untied := ARRAY(
        SELECT id
        FROM answer_parts
        WHERE answer_id = answer.id AND job_id IS NULL AND coalesce(number = part_number, true)
    );
    IF answer.id IS NULL THEN
        RETURN 'NoSuchAnswer';
    ELSIF job.id IS NULL THEN
        RETURN 'NoSuchJob';
    ELSIF answer.outcome IS DISTINCT FROM 'read' THEN
        RETURN 'NotRead';
    ELSIF cardinality(untied) = 0 THEN
        RETURN 'NothingToTie';
    ELSIF cardinality(untied) > 1 THEN
        RETURN 'SeveralParts';
    ELSIF job.destination_id <> answer.destination_id THEN
        RETURN 'OtherDestination';
    ELSIF NOT coalesce(job.delivery_authorized_at < answer.listed_at AND may_have_arrived(job), false) THEN
        RETURN 'NotSentBefore';
    ELSIF (SELECT why_untied IN ('unclear', 'skipped') FROM answer_parts WHERE id = untied[1])
          OR (answer.rules ? 'reads_returns' AND names_only_other_rows(job, untied[1], answer.rules ->> 'query')) THEN
        RETURN 'NotInFile';
    END IF;
    UPDATE answer_parts
    SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason
    WHERE id = untied[1];
    PERFORM settle_answer(of_answer);
    RETURN 'Tied';
END $$;
COMMENT ON FUNCTION tie_answer IS
    'A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A '
    'tie is never undone.';
REVOKE ALL ON FUNCTION tie_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION tie_answer TO waybill_api;

CREATE OR REPLACE FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unread_results WHERE answer_id = of_answer) THEN
        RETURN 'ResultUnknown';
    END IF;
    UPDATE answers
    SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
    WHERE tenant_id = tenant AND id = of_answer AND needs_person;
    RETURN CASE
        WHEN FOUND THEN 'Dismissed'
        WHEN EXISTS (SELECT FROM answers WHERE tenant_id = tenant AND id = of_answer) THEN 'NothingToDismiss'
        ELSE 'NoSuchAnswer'
    END;
END $$;
COMMENT ON FUNCTION dismiss_answer IS
    'A person decides that an answer needs nothing more. Its parts that are tied keep counting.';
REVOKE ALL ON FUNCTION dismiss_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_answer TO waybill_api;

CREATE OR REPLACE FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH dismissed AS (
        UPDATE answers AS earlier
        SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
        FROM answers AS named
        WHERE named.tenant_id = tenant
          AND named.id = of_answer
          AND earlier.destination_id = named.destination_id
          AND earlier.needs_person
          AND earlier.id NOT IN (SELECT answer_id FROM unread_results)
          AND of_answer NOT IN (SELECT answer_id FROM unread_results)
          AND earlier.listed_at < named.listed_at
          AND earlier.listed_modified <= named.listed_modified
        RETURNING 1
    )
    SELECT count(*)
    FROM dismissed
$$;
COMMENT ON FUNCTION dismiss_earlier_answers IS
    'Dismisses the answers of a destination that were both written and fetched before this one, and counts them.';
REVOKE ALL ON FUNCTION dismiss_earlier_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;

CREATE OR REPLACE FUNCTION tally_named_rows(job export_jobs, parts bigint[], of_query text)
RETURNS TABLE (kind text, first_refusal bigint, last_acceptance bigint, last_receipt bigint, count bigint)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' SET jit = off AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id
        FROM public.rows_carried_by(job)
        JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query
          AND known.retired_at IS NULL
          AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id)
    );
BEGIN
    RETURN QUERY
    SELECT named.*, count(*)
    FROM (
        SELECT
            CASE
                WHEN bool_or(is_group) THEN 'group'
                WHEN batches = '{}' OR bool_or(place IS NULL) THEN 'row'
                ELSE 'unknown_row'
            END,
            min(place) FILTER (WHERE result = 'refused') AS refused,
            max(place) FILTER (WHERE result = 'accepted') AS accepted,
            max(place) FILTER (WHERE result = 'received') AS received
        FROM (
            SELECT said.*, part.place - 1 AS place
            FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                 LATERAL (
                     SELECT row_digest, is_group, result FROM public.answer_rows WHERE part_id = part.id OFFSET 0
                 ) AS said
            UNION ALL
            SELECT entry.key, NULL, NULL, NULL
            FROM public.rows_carried_by(job) AS one
            JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
            WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))
        ) AS every_row
        GROUP BY row_digest
    ) AS named
    WHERE num_nonnulls(refused, accepted, received) > 0
    GROUP BY 1, 2, 3, 4;
END $$;
COMMENT ON FUNCTION tally_named_rows IS
    'Counts the rows and groups that these parts name, by the positions of the parts that refuse, accept and receive '
    'them. Only a ledger can show that the job''s file did not have a row.';
REVOKE ALL ON FUNCTION tally_named_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION facts_for_verdicts() RETURNS TABLE (job uuid, earlier jsonb, facts jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    sent export_jobs;
BEGIN
    FOR job IN SELECT job_id FROM pending_verdicts ORDER BY job_id FOR UPDATE SKIP LOCKED LOOP
        PERFORM pg_advisory_xact_lock(hashtextextended(job::text, 71));
        SELECT * INTO sent FROM export_jobs WHERE id = job;
        earlier := (
            SELECT to_jsonb(one) || jsonb_build_object('refusals', coalesce(refusals, refused_rows + refused_groups))
            FROM job_answers AS one
            WHERE job_id = job
        );
        WITH report AS (
            SELECT (part).id, dense_rank() OVER (ORDER BY listed_at) AS seen_at, (part).file_result,
                   coalesce(accepts_unnamed_rows, false) AS accepts_unnamed_rows, rules ->> 'query' AS query,
                   rules ? 'reads_returns' AS lists_returns, named.*,
                   EXISTS (
                       SELECT FROM answer_parts WHERE answer_id = tied.answer_id AND grouped_by = 'unclear'
                   ) AS is_incomplete,
                   jsonb_build_object(
                       'total', (part).counted_rows,
                       'accepted', (part).counted_accepted,
                       'pending', (part).counted_pending,
                       'refused', (part).counted_refused
                   ) AS counts
            FROM parts_of_job(job) AS tied,
                 LATERAL (SELECT rules FROM answers WHERE id = tied.answer_id OFFSET 0) AS answer,
                 LATERAL (
                     SELECT
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND NOT is_group) AS refused_rows,
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND is_group) AS refused_groups,
                         count(*) FILTER (WHERE result = 'received') > 0 AS names_pending
                     FROM answer_rows
                     WHERE part_id = (part).id AND result <> 'accepted'
                 ) AS named
        )
        SELECT jsonb_build_object(
            'rows', sent.row_count,
            'is_replacement', sent.replaces_job_id IS NOT NULL,
            'reports', coalesce(reports, '[]'),
            'named', ARRAY(SELECT to_jsonb(one) FROM tally_named_rows(sent, parts, query) AS one)
        )
        INTO facts
        FROM (
            SELECT jsonb_agg(report ORDER BY seen_at, id) AS reports, array_agg(id ORDER BY seen_at, id) AS parts,
                   (array_agg(query ORDER BY seen_at DESC))[1] AS query
            FROM report
        ) AS sorted;
        RETURN NEXT;
    END LOOP;
END $$;
COMMENT ON FUNCTION facts_for_verdicts IS
    'What the answers say of each job that awaits a verdict. Its locks keep that true until the transaction ends.';
REVOKE ALL ON FUNCTION facts_for_verdicts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION facts_for_verdicts TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION record_verdict(of_job uuid, verdict jsonb, change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    earlier job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    now job_answers := jsonb_populate_record(earlier, verdict);
BEGIN
    DELETE FROM pending_verdicts WHERE job_id = of_job;
    IF NOT FOUND OR (change = 'none' AND EXISTS (SELECT FROM parts_of_job(of_job))) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        -- A person who releases a row after its acceptance knows of it.
        PERFORM withdraw_releases(job, array_agg(row_digest), array_agg((
                    SELECT max((SELECT read_at FROM answers WHERE id = part.answer_id))
                    FROM findings_about(one.row_digest) AS said JOIN answer_parts AS part ON part.id = said.part_id
                    WHERE said.result = 'accepted' AND part.job_id = of_job)))
        FROM row_verdicts(of_job) AS one WHERE is_disputed;
    END IF;
    DELETE FROM job_answers WHERE job_id = of_job;
    SELECT of_job, job.row_count, answer_id, listed_at INTO now.job_id, now.total_rows, now.answer_id, now.answered_at
    FROM parts_of_job(of_job) ORDER BY listed_at DESC LIMIT 1;
    -- A second reading may have taken away the job's only answer.
    IF NOT FOUND THEN
        RETURN;
    END IF;
    now.raised_at := CASE change WHEN 'raised' THEN clock_timestamp() ELSE earlier.raised_at END;
    now.needs_look := earlier.result IS DISTINCT FROM now.result OR earlier.needs_look;
    INSERT INTO job_answers SELECT (now).*;
    IF change = 'raised' AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO problems (tenant_id, destination_id, delivery_key)
        VALUES (job.tenant_id, job.destination_id, owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- Otherwise only a host that fetches answers does this, and a person can record one where there is no reader.
    PERFORM request_answer_looks() WHERE answers_added_by(of_job) IS NOT NULL;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL
       AND earlier.result IS DISTINCT FROM now.result
       AND (job.status = 'Completed') = (now.result = 'refused')
    THEN
        PERFORM announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END, now.result = 'refused');
    END IF;
    PERFORM announce(
        'job.answered', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object(
            'delivery_key', job.delivery_key,
            'answer', now.answer_id,
            'result', now.result,
            'rows', job.row_count,
            'accepted_rows', now.accepted_rows,
            'refused_rows', now.refused_rows,
            'summary', CASE
                WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0
                    THEN to_char(now.accepted_rows, 'FM999,999,999,999') || ' of '
                        || to_char(job.row_count, 'FM999,999,999,999') || ' accepted'
            END
        )
    );
END $$;
COMMENT ON FUNCTION record_verdict IS 'Stores and announces the host''s verdict, but only for a job that awaits one.';
REVOKE ALL ON FUNCTION record_verdict FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION is_partly_accepted(changed export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS job
        JOIN job_answers ON job_id = job.id
        WHERE job.tenant_id = changed.tenant_id
          AND job.delivery_key = changed.delivery_key
          AND result = 'partly_accepted'
          -- A replacement that has sent nothing may fail.
          AND (job.id = changed.id OR changed.status <> 'Failed')
    );
END $$;
COMMENT ON FUNCTION is_partly_accepted IS
    'True if the partner would get its accepted rows again by a replacement, its publish fence, or the outcome '
    'Failed, which returns all rows.';
REVOKE ALL ON FUNCTION is_partly_accepted FROM PUBLIC;

CREATE OR REPLACE FUNCTION set_environment(wanted text, OUT environment text, OUT disabled integer)
LANGUAGE plpgsql SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    former database_environment;
    original text;
BEGIN
    -- Hosts hold this lock while they write destinations.
    PERFORM pg_advisory_xact_lock(hashtextextended('destinations', 0));
    SELECT * INTO former FROM database_environment;
    environment := former.name;
    disabled := 0;
    IF former.name = wanted
       OR (NOT installation_is_held() AND EXISTS (SELECT FROM destinations WHERE updated_at > former.named_at))
    THEN
        RETURN;
    END IF;
    original := coalesce(former.name, 'production');
    IF installation_is_held() AND original <> wanted THEN
        -- Their names become free for this environment's destinations, although they may have open jobs.
        WITH changed AS (
            UPDATE destinations
            SET enabled = false, name = format('%s (%s)', replace(name, format(' (%s)', id), ''), id)
            RETURNING id, tenant_id
        )
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        SELECT tenant_id, session_user, 'disable_destination', id::text,
               jsonb_build_object('reason', format('it came with a copy of the %s database', original))
        FROM changed;
        GET DIAGNOSTICS disabled = ROW_COUNT;
    END IF;
    INSERT INTO database_environment (name) VALUES (wanted)
    ON CONFLICT (only_row) DO UPDATE SET name = excluded.name, named_at = excluded.named_at;
    INSERT INTO audit (actor, action, target, detail, origin, outcome)
    VALUES (
        session_user, 'database.environment', wanted,
        jsonb_build_object('reason', 'it was ' || coalesce(former.name, 'not named')),
        format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done'
    );
    environment := wanted;
END $$;
COMMENT ON FUNCTION set_environment IS
    'Names the database''s environment, unless it is in use for another. It returns the one that it has then, and how '
    'many destinations of a copy it disabled.';
REVOKE ALL ON FUNCTION set_environment FROM PUBLIC;

CREATE OR REPLACE FUNCTION take_login_turn(destination uuid, who uuid, presented bytea, seconds float8,
                                OUT admitted boolean, OUT refused jsonb, OUT refused_for text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal stands while its destination needs attention. Whoever was refused needs a few seconds to record that.
    SELECT login.refusal,
           CASE WHEN member.id <> destination AND member.attention_since IS NOT NULL THEN member.id::text END
    INTO refused, refused_for
    FROM destinations AS member
    JOIN logins AS login ON login.destination_id = member.id
    WHERE lower(member.endpoint) = account
      AND login.refusal IS NOT NULL
      AND (member.id = destination OR login.credentials = presented)
      AND (member.attention_since IS NOT NULL OR login.refused_at > clock_timestamp() - interval '15 seconds')
    ORDER BY member.id = destination DESC LIMIT 1;
    admitted := refused IS NULL AND NOT EXISTS (
        SELECT FROM destinations AS member
        JOIN logins AS login ON login.destination_id = member.id
        WHERE lower(member.endpoint) = account AND login.holder <> who AND login.expires_at > clock_timestamp());
    IF admitted THEN
        INSERT INTO logins (destination_id, holder, expires_at)
        VALUES (destination, who, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (destination_id) DO UPDATE SET holder = who, expires_at = excluded.expires_at;
    ELSIF refused IS NOT NULL THEN
        INSERT INTO logins (destination_id, cause) VALUES (destination, account || encode(presented, 'hex'))
        ON CONFLICT (destination_id) DO UPDATE SET cause = coalesce(logins.cause, excluded.cause);
    END IF;
END $$;
COMMENT ON FUNCTION take_login_turn IS
    'Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead, '
    'and with the other destination that must be resumed first, if there is one.';
REVOKE ALL ON FUNCTION take_login_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_login_turn TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION end_login_turn(destination uuid, who uuid, presented bytea, refused jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- With this lock, nobody sees the turn free without also seeing the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = refused,
        cause = CASE
            WHEN refused IS NULL THEN cause
            ELSE (SELECT lower(endpoint) FROM destinations WHERE id = destination) || encode(presented, 'hex')
        END,
        credentials = CASE WHEN refused IS NOT NULL THEN presented END,
        refused_at = CASE WHEN refused IS NOT NULL THEN clock_timestamp() END
    WHERE destination_id = destination AND holder = who;
END $$;
COMMENT ON FUNCTION end_login_turn IS 'Gives the turn back, and records the refusal if the server refused the login.';
REVOKE ALL ON FUNCTION end_login_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION end_login_turn TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION forget_refused_login() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL, cause = NULL
    WHERE destination_id = NEW.id AND (refusal IS NOT NULL OR cause IS NOT NULL);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION forget_refused_login IS
    'Allows a new login when a person resumes the destination, or when another of our sessions turns out to have '
    'caused the refusal.';
REVOKE ALL ON FUNCTION forget_refused_login FROM PUBLIC;

CREATE OR REPLACE FUNCTION same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
COMMENT ON FUNCTION same_refusal IS
    'The destinations that wait for the same refused login as this one, which is among them.';
REVOKE ALL ON FUNCTION same_refusal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_refusal TO waybill_api;

CREATE OR REPLACE FUNCTION protection_of(description jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
    RETURN array_remove(ARRAY[
        CASE WHEN description
            ?| '{partner.toml.options.recipients,settings.recipients,zip_password_file,zip_password_env}'
            THEN 'encryption' END,
        CASE WHEN description ?| '{signing_key_file,signing_key_env}' THEN 'signing' END,
        CASE WHEN description ->> 'rules.approval' = 'true' THEN 'approval' END
    ], NULL);
COMMENT ON FUNCTION protection_of IS 'Which of encryption, signing and approval a version has, by its description.';

CREATE OR REPLACE FUNCTION protection_gaps(destination uuid) RETURNS TABLE (version_digest text, missing text[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH in_force AS (
        SELECT description, chosen_at, own.revision, own.rules
        FROM public.destination_versions JOIN public.destinations AS own ON own.id = destination_id
        WHERE destination_id = destination AND in_force_since IS NOT NULL
    ), at_workers AS (
        SELECT digest, revision, chosen_at, public.protection_of(description) AS protection,
               public.is_still_served(served) AS is_running
        FROM public.served_versions AS served
        JOIN public.destination_versions USING (destination_id, digest)
        LEFT JOIN public.hosts ON hosts.id = served.host_id
        WHERE destination_id = destination AND stopped_at IS NULL AND coalesce('worker' = ANY (roles), true)
    ), asked (kind) AS (
        SELECT unnest(array_remove(public.protection_of(description), 'approval')) FROM in_force
        UNION
        -- No host can have a file approved on its own, so a replaced version that asked for it would stop them all.
        SELECT kind FROM in_force, at_workers AS other, unnest(protection) AS kind
        WHERE is_running
          AND (kind <> 'approval'
               OR (other.chosen_at IS NULL AND other.revision NOT BETWEEN 1 AND in_force.revision - 1))
        UNION
        SELECT jsonb_array_elements_text(report -> 'refused_protection' -> destination::text)
        FROM public.hosts
        WHERE stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds' AND 'worker' = ANY (roles)
    )
    SELECT own.digest, ARRAY(
        SELECT kind FROM asked
        WHERE NOT CASE
            -- The database enforces approvals for every host.
            WHEN kind = 'approval' THEN rules @> '{"keeping": {"approval": true}}'
            -- A description does not show the members, so each host compares them with those in force itself.
            WHEN kind LIKE 'encryption of %' THEN 'encryption' = ANY (own.protection)
                OR coalesce(rules #> '{protection,encrypted_members}' ? substring(kind FROM ' of (.*)'), false)
            ELSE kind = ANY (own.protection)
        END
        ORDER BY kind
    )
    FROM in_force, at_workers AS own;
END $$;
COMMENT ON FUNCTION protection_gaps IS
    'For the version of each worker that has not stopped, the protection that is asked for and that it lacks.';

CREATE OR REPLACE FUNCTION missing_protection(destination uuid) RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce((
        SELECT missing
        FROM protection_gaps(destination) JOIN served_versions AS served ON digest = version_digest
        WHERE destination_id = destination AND is_still_served(served)
        ORDER BY cardinality(missing), missing LIMIT 1
    ), '{}')
$$;
COMMENT ON FUNCTION missing_protection IS 'The protection that jobs wait for, because no running worker provides it.';
REVOKE ALL ON FUNCTION missing_protection FROM PUBLIC;
GRANT EXECUTE ON FUNCTION missing_protection TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION note_query_check(destination uuid, checked text, why text, certain boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO query_checks AS known
    SELECT destination_id, digest, why, certain
    FROM destination_versions
    WHERE destination_id = destination AND digest = checked AND in_force_since IS NOT NULL
    ON CONFLICT (destination_id) DO UPDATE
    SET digest = excluded.digest, fault = excluded.fault, is_certain = excluded.is_certain
    -- A success stays, so that hosts which disagree do not take turns. An outage does not hide a known fault.
    WHERE known.digest <> excluded.digest
       OR (known.fault IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
COMMENT ON FUNCTION note_query_check IS
    'Records what the databases have said about the queries of a version, if that is in force.';
REVOKE ALL ON FUNCTION note_query_check FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_query_check TO waybill_worker;

CREATE OR REPLACE FUNCTION disabled_by_recovery(destination uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE WHEN detail ? 'needs_person' THEN detail ->> 'reason' END
    FROM audit
    WHERE target = destination::text AND action IN ('disable_destination', 'retire_destination')
    ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION disabled_by_recovery IS
    'Why a recovery has disabled a destination, until a person disables or retires it too.';
REVOKE ALL ON FUNCTION disabled_by_recovery FROM PUBLIC;
GRANT EXECUTE ON FUNCTION disabled_by_recovery TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION readers_of_source(of_destination uuid, of_query text)
RETURNS TABLE (destination uuid, query text, address text)
LANGUAGE sql STABLE AS $$
    WITH reader AS MATERIALIZED (
        -- A relative path begins in its bundle.
        SELECT destination_id, part[1] AS query,
               concat_ws(
                   ' ', part[2], value, CASE WHEN part[2] = 'url_file' AND value !~ '^"?/' THEN partner END
               ) AS address
        FROM destination_versions
        JOIN destinations ON id = destination_id, jsonb_each_text(description),
            regexp_match(
                CASE WHEN key LIKE 'queries.%.url%' THEN key END, '^queries\.(.+)\.(url|url_file|url_env)$'
            ) AS part
        WHERE in_force_since IS NOT NULL AND part IS NOT NULL
    )
    SELECT *
    FROM reader
    WHERE address = (SELECT address FROM reader WHERE destination_id = of_destination AND query = of_query)
$$;
COMMENT ON FUNCTION readers_of_source IS
    'The queries that have the same url_file or url_env as this one, which is among them. A url is stored as a digest '
    'that no two destinations share.';
REVOKE ALL ON FUNCTION readers_of_source FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH reader AS MATERIALIZED (
        SELECT DISTINCT destination, address
        FROM readers_of_source(of_destination, of_query)
        WHERE version = (
            SELECT digest FROM destination_versions WHERE destination_id = of_destination AND in_force_since IS NOT NULL
        )
    ),
    stopped AS (
        UPDATE destinations
        SET attention_since = clock_timestamp(), attention_why = why
        WHERE id = ANY (ARRAY(
            SELECT id
            FROM destinations
            WHERE id IN (SELECT destination FROM reader) AND enabled AND attention_since IS NULL
            ORDER BY id
            FOR NO KEY UPDATE
        ))
        RETURNING id
    )
    INSERT INTO logins (destination_id, cause)
    SELECT id, 'source ' || address
    FROM stopped
    JOIN reader ON destination = id
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_refused_source IS
    'Stops all destinations that share a source whose login was refused, so that none tries it again.';
REVOKE ALL ON FUNCTION note_refused_source FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE OR REPLACE FUNCTION announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, destination, job, about) RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name)
    FROM webhooks
    WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant;
END $$;
COMMENT ON FUNCTION announce IS 'Writes an event, and an outbox row for each webhook that gets it.';
REVOKE ALL ON FUNCTION announce FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_attention() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce(
        'destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why)
    );
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_attention IS 'Announces that a destination waits for a person.';

CREATE OR REPLACE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (SELECT expected_file_name FROM export_jobs WHERE id = event.job_id)) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS
    'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE OR REPLACE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION latest_contradiction IS
    'The sentence with which evidence against a job''s outcome was last announced.';
REVOKE ALL ON FUNCTION latest_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_api, waybill_corrector, waybill_reader, waybill_recovery;

CREATE OR REPLACE FUNCTION keeping_rules_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT rules -> 'keeping' FROM public.destinations WHERE id = own.destination_id), '{}')
        || coalesce(
            (
                SELECT carried_rules
                FROM public.deliveries
                WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
            ),
            '{}'
        );
END $$;
COMMENT ON FUNCTION keeping_rules_of IS
    'The rules of a job''s destination for keeping and approving files, and any need for an approval that the job has '
    'brought along.';

CREATE OR REPLACE FUNCTION needs_second_person(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.needs_second_person
        OR EXISTS (
            SELECT FROM public.export_jobs AS job
            WHERE job.id = kept.job_id AND public.keeping_rules_of(job) @> '{"approval": true}'
        );
END $$;
COMMENT ON FUNCTION needs_second_person IS
    'True if the destination asked for approvals when the file was built, or does so now.';

CREATE OR REPLACE FUNCTION authors_of(own export_jobs) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        WITH job AS (
            SELECT id, created_by FROM export_jobs WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
        )
        SELECT created_by
        FROM job
        UNION
        SELECT actor
        FROM job
        JOIN audit ON audit.tenant_id = own.tenant_id AND audit.target = job.id::text AND audit.action = 'edit'
    );
END $$;
COMMENT ON FUNCTION authors_of IS
    'Everyone who has created or edited a job of this delivery, and so is no second person.';
REVOKE ALL ON FUNCTION authors_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION checksum_to_approve(own export_jobs) RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF own.member_of IS NOT NULL OR public.set_of(own) IS NULL THEN
        RETURN (
            SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = own.id
        );
    END IF;
    RETURN (
        SELECT sha256(
            convert_to(string_agg(encode(sha256, 'hex') || '  ' || kept_files.name || E'\n', '' ORDER BY place), 'UTF8')
        )
        FROM public.jobs_of_set(public.set_of(own))
        JOIN public.kept_files ON job_id = (job).id
        JOIN public.uploads ON uploads.id = upload_id
    );
END $$;
COMMENT ON FUNCTION checksum_to_approve IS
    'The SHA-256 of a job''s kept file. For a set, it is the SHA-256 of what sha256sum prints for its files in order.';

CREATE OR REPLACE FUNCTION approve_with_token(named uuid, person text, is_identified boolean, checksum bytea, token uuid)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    kept kept_files;
    is_second boolean;
    issuing_author text;
BEGIN
    -- An edit, which discards the file, takes this lock too.
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    SELECT * INTO kept FROM kept_files WHERE job_id = named;
    IF NOT FOUND OR own.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept) OR job_is_held(own)
       OR (own.member_of IS NOT NULL AND own.replaces_job_id IS NULL) THEN
        RETURN 'NotWaiting';
    END IF;
    is_second := needs_second_person(kept);
    -- Where the token is not known, every token with that name counts.
    SELECT author
    INTO issuing_author
    FROM api_tokens AS used, unnest(issuers_of(used)) AS issuer, unnest(authors_of(own)) AS author
    WHERE is_second AND coalesce(used.id = token, used.name = person) AND is_same_person(issuer, author)
    LIMIT 1;
    IF is_second AND NOT is_identified THEN
        RETURN 'NotIdentified';
    ELSIF is_second AND EXISTS (SELECT FROM unnest(authors_of(own)) AS author WHERE is_same_person(person, author)) THEN
        RETURN 'SamePerson';
    ELSIF issuing_author IS NOT NULL AND keeping_rules_of(own) @> '{"independent_approver": true}' THEN
        RETURN 'TokenFromAuthor';
    ELSIF is_second AND checksum IS NULL THEN
        RETURN 'ChecksumMissing';
    ELSIF checksum <> checksum_to_approve(own) THEN
        RETURN 'OtherChecksum';
    END IF;
    UPDATE kept_files
    SET approved_by = person, approved_at = clock_timestamp(), approved_by_second_person = is_second,
        token_issued_by = issuing_author
    WHERE job_id = ANY (
        own.id || ARRAY(
            SELECT id
            FROM export_jobs
            WHERE member_of = coalesce(own.replaces_job_id, own.id)
              AND replaces_job_id IS NULL
              AND status IN ('Queued', 'Running')
        )
    );
    PERFORM wake_set(coalesce(set_of(own), own.replaces_job_id, own.id));
    -- Beside an unknown outcome, a replacement is not the job that says how its delivery stands.
    PERFORM wake_job(own.id) WHERE own.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
COMMENT ON FUNCTION approve_with_token IS
    'Approves a kept file, or all files of a set. Any other result than Approved has changed nothing.';
REVOKE ALL ON FUNCTION approve_with_token FROM PUBLIC;
GRANT EXECUTE ON FUNCTION approve_with_token TO waybill_api;

CREATE OR REPLACE FUNCTION guard_kept_file(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = changed.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false) AND keeping_rules_of(changed) @> '{"approval": true}' THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    ELSIF kept.job_id IS NULL THEN
        RETURN;
    END IF;
    IF (kept.name, (SELECT sha256 FROM uploads WHERE id = kept.upload_id))
        <> (changed.expected_file_name, changed.expected_file_sha256)
    THEN
        IF kept.is_fixed THEN
            RAISE EXCEPTION 'job % must send its kept file, and no other', changed.id USING ERRCODE = 'WB009';
        END IF;
        -- An earlier attempt kept a file that is not the one that leaves.
        DELETE FROM kept_files WHERE job_id = changed.id;
    ELSIF awaits_approval(kept) THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    END IF;
    of_set := set_of(changed);
    IF of_set IS NOT NULL AND (set_has_ended(of_set) OR changed.delivery_key <> (
        SELECT (job).delivery_key FROM jobs_of_set(of_set)
        WHERE (job).status <> 'Completed' OR (job).delivery_key = changed.delivery_key ORDER BY place LIMIT 1)) THEN
        RAISE EXCEPTION 'the file of job % must not leave before the earlier files of its set', changed.id
            USING ERRCODE = 'WB009';
    END IF;
END $$;
COMMENT ON FUNCTION guard_kept_file IS
    'Refuses cutoff 2 for a file that is not the approved one, or that would follow a missing file of its set.';
REVOKE ALL ON FUNCTION guard_kept_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_wait_for_approval(named uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        'job.awaits_approval', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object('status', 'Queued', 'delivery_key', job.delivery_key)
    )
    FROM export_jobs AS job
    JOIN kept_files AS kept ON kept.job_id = job.id
    WHERE job.id = named AND awaits_approval(kept);
END $$;
COMMENT ON FUNCTION announce_wait_for_approval IS 'Announces a job if its file needs an approval.';
REVOKE ALL ON FUNCTION announce_wait_for_approval FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_content(named uuid, attempt uuid, content bytea) RETURNS TABLE (earlier_job uuid, earlier_key text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running'
    );
BEGIN
    IF own.id IS NULL THEN
        RETURN;
    END IF;
    -- Of two jobs that have the same content at the same moment, the second sees the first.
    PERFORM pg_advisory_xact_lock(hashtextextended(content::text, 3));
    INSERT INTO content_digests AS noted (job_id, destination_id, digest)
    VALUES (own.id, own.destination_id, content)
    ON CONFLICT (job_id) DO UPDATE
    SET digest = excluded.digest, noted_at = excluded.noted_at
    WHERE noted.digest <> excluded.digest;
    RETURN QUERY
    SELECT job.id, job.delivery_key
    FROM content_digests AS other CROSS JOIN LATERAL (SELECT * FROM export_jobs WHERE id = other.job_id OFFSET 0) AS job
    WHERE other.destination_id = own.destination_id AND other.digest = content AND job.delivery_key <> own.delivery_key
      AND other.noted_at < (SELECT noted_at FROM content_digests WHERE job_id = own.id)
      AND (job.status NOT IN ('Canceled', 'Rejected', 'Stopped') OR set_has_begun(set_of(job)))
    ORDER BY other.noted_at DESC LIMIT 1;
END $$;
COMMENT ON FUNCTION note_content IS
    'Records what a job''s builder was given, and returns the latest earlier delivery with the same content that has '
    'left or still can.';
REVOKE ALL ON FUNCTION note_content FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_content TO waybill_worker;

CREATE OR REPLACE FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    stored uuid[] := ARRAY(SELECT DISTINCT id FROM jsonb_populate_recordset(NULL::kept_files, files),
                                                   unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id]) AS id
                           WHERE id IS NOT NULL);
    total integer := jsonb_array_length(files);
    fixed boolean;
    file kept_files;
BEGIN
    -- A cancellation takes this lock too, so it either finds the members or prevents them.
    SELECT * INTO own
    FROM export_jobs
    WHERE id = named AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    IF NOT FOUND OR job_is_held(own) THEN
        RETURN 'NotOwner';
    ELSIF own.stop_request_id IS NOT NULL THEN
        RETURN 'StopRecorded';
    ELSIF EXISTS (SELECT FROM kept_files WHERE job_id = named AND is_fixed) THEN
        -- This call is repeated, because the answer to the first one was lost.
        RETURN 'Waits';
    ELSIF cardinality(stored) <> (
        SELECT count(*)
        FROM (
            SELECT FROM uploads WHERE id = ANY (stored) AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE
        ) AS whole
    ) THEN
        RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    second_person := second_person OR keeping_rules_of(own) @> '{"approval": true}';
    fixed := second_person OR why IS NOT NULL OR total > 1;
    DELETE FROM kept_files WHERE job_id = named;
    FOR place IN 1..total LOOP
        file := jsonb_populate_record(NULL::kept_files, files -> (place - 1));
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
            waits_because, needs_second_person, rows_upload_id
        )
        VALUES (
            CASE
                WHEN place = total THEN named
                ELSE add_member(own, coalesce(own.replaces_job_id, named), place, NULL)
            END,
            file.upload_id, file.clear_upload_id, file.name, file.member, file.part, file.row_count,
            (SELECT serial FROM turns WHERE original_job_id = coalesce(own.replaces_job_id, named)), file.is_encrypted,
            fixed, keep_for, why, second_person, file.rows_upload_id
        );
    END LOOP;
    PERFORM announce_wait_for_approval(named);
    RETURN CASE WHEN fixed THEN 'Waits' ELSE 'Leaves' END;
END $$;
COMMENT ON FUNCTION keep_files IS
    'Ties stored files to the job that built them, and creates a member for each but the last. After Waits, the job '
    'returns to the queue.';
REVOKE ALL ON FUNCTION keep_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION keep_files TO waybill_worker;

CREATE OR REPLACE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (
        SELECT one
        FROM public.export_jobs AS one
        WHERE tenant_id = tenant AND delivery_key = key
        ORDER BY created_at DESC LIMIT 1
    ) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (
          SELECT FROM public.row_files
          WHERE upload_id = kept.upload_id
            AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL
      )
      -- A run that is called canceled has sent nothing, and never will.
      AND (
          (one).piece_of IS NULL
          OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped'))
      )
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND (
          (one).failure_reason IS DISTINCT FROM 'BuildFailed'
          OR (one).resends IS NOT NULL
          OR public.set_of(one) IS NOT NULL
      );
END $$;
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';

CREATE OR REPLACE FUNCTION discard_kept_file(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF coalesce(former.resends, former.piece_of, set_of(former)) IS NOT NULL
       OR (
           SELECT last_piece FROM deliveries WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key
       ) IS NOT NULL
    THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', former.id
            USING ERRCODE = 'WB004';
    ELSIF (changed.scope, changed.destination_id) <> (former.scope, former.destination_id) THEN
        IF former.destination_id <> changed.destination_id
           AND (
               keeping_rules_of(former) @> '{"approval": true}'
               OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)
           )
        THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object(
                'approval', true,
                'independent_approver', keeping_rules_of(former) -> 'independent_approver'
            ))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
COMMENT ON FUNCTION discard_kept_file IS
    'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an '
    'approval follows the job to another destination.';
REVOKE ALL ON FUNCTION discard_kept_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION kept_until(upload uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
        FROM public.kept_files AS kept
        CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
        WHERE upload IN (kept.upload_id, kept.clear_upload_id, kept.rows_upload_id)
          AND (
              job.status = 'Completed'
              OR job.publish_intended_at IS NOT NULL
              OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)
          )
    );
END $$;
COMMENT ON FUNCTION kept_until IS
    'When keep_files lets stored content go, counted from its last sending. Null if it has not been sent.';

CREATE OR REPLACE FUNCTION describe_kept_file(named uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT to_jsonb(kept) || jsonb_build_object(
            'rows', row_count,
            'content', public.describe_upload(upload_id),
            'clear_text', public.describe_upload(clear_upload_id),
            'row_tables', public.describe_upload(rows_upload_id),
            'kept_until', public.kept_until(upload_id),
            'needs_second_person', public.needs_second_person(kept),
            'awaits_approval', public.awaits_approval(kept)
        )
        FROM public.kept_files AS kept
        WHERE job_id = named
    );
END $$;
COMMENT ON FUNCTION describe_kept_file IS 'A job''s kept file, with its approval.';

CREATE OR REPLACE FUNCTION follows_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends
        AND later.delivery_key <> earlier.delivery_key
        AND later.created_at > earlier.created_at
        -- The last file of a set does not stand for all of them.
        AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;
COMMENT ON FUNCTION follows_resend IS 'True if a later resend has taken the place of an earlier one.';

CREATE OR REPLACE FUNCTION describe_upload(upload uuid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
        FROM public.uploads AS one
        WHERE id = upload
    );
END $$;
COMMENT ON FUNCTION describe_upload IS 'What a host needs in order to read stored content.';

CREATE OR REPLACE FUNCTION hold_deadline() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs AS job
        WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_is_held(job)
    ) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION hold_deadline IS
    'Leaves the deadline of a held delivery to be judged after its release: the file may have arrived in time.';

CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- The usual case. Otherwise the installation is free only by an acceptance, which the last statement finds.
        IF as_proof OR job IS NULL
           OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    IF job IS NULL THEN
        -- Only failovers that lose nothing are covered: no restore, and no loss that was accepted before the standing
        -- acceptance.
        RETURN here.system = known_system AND EXISTS (
            SELECT FROM public.accepted_losses AS accepted
            WHERE accepted.standing AND accepted.fences_intact AND accepted.system = here.system
              AND NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                              WHERE lost.id < accepted.id AND lost.job_id IS NULL AND lost.system = here.system
                                AND NOT (lost.standing AND lost.fences_intact) AND lost.timeline > known_timeline));
    END IF;
    RETURN EXISTS (
        SELECT FROM public.accepted_losses AS accepted
        WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
          AND accepted.system = here.system
          AND (accepted.timeline = here.timeline OR accepted.standing)
          AND (
              NOT as_proof
              OR (
                  accepted.fences_intact
                  AND (
                      accepted.job_id IS NOT NULL
                      -- Lost since the job was written last: on a later timeline, or in another system.
                      OR NOT EXISTS (
                          SELECT FROM public.accepted_losses AS lost
                          WHERE NOT lost.fences_intact
                            AND (lost.job_id IS NULL OR lost.job_id = job)
                            AND (lost.system <> known_system OR lost.timeline > known_timeline)
                      )
                  )
              )
          )
    );
END $$;
COMMENT ON FUNCTION history_is_known IS
    'True if a row was written in this database''s own history, or a person has accepted the loss. For a job, '
    'as_proof asks for an acceptance that says that no publish fence was lost. Without a job, the row is a schedule, '
    'a counter or a standing order, which only a standing acceptance of lossless failovers covers.';

CREATE OR REPLACE FUNCTION present_witness(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL
    )
       -- A person has spoken of the loss since.
       OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND recorded_at > fenced_at)
    THEN
        RETURN false;
    END IF;
    INSERT INTO public.forgotten_fences VALUES (attempt, job, present_witness.fenced_at) ON CONFLICT DO NOTHING;
    IF public.installation_is_held() THEN
        RETURN FOUND;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (
        format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at),
        session_user
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION present_witness IS
    'Takes a publish fence that a host saw committed. If the database has forgotten it, records that, and a restore '
    'unless all jobs are held already. Answers true if that is new.';
REVOKE ALL ON FUNCTION present_witness FROM PUBLIC;
GRANT EXECUTE ON FUNCTION present_witness TO waybill_api, waybill_corrector, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION was_lost_since(moment timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN public.installation_is_held()
        OR EXISTS (
            SELECT FROM public.accepted_losses
            WHERE job_id IS NULL
              AND NOT (standing AND fences_intact)
              AND recorded_at > moment
              AND NOT EXISTS (SELECT FROM public.recovered_losses WHERE loss_id = id AND NOT is_in_doubt)
        );
END $$;
COMMENT ON FUNCTION was_lost_since IS 'True if a restore or a failover may have lost publishes from after this moment.';
REVOKE ALL ON FUNCTION was_lost_since FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION job_is_consistent(job export_jobs) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    broken text := CASE
        WHEN job.status <> ALL ('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,Completed,OutcomeUnknown}')
            THEN 'status'
        WHEN job.failure_reason <> ALL (
            '{BuildFailed,AttemptsExhausted,NotDelivered,FinalNameOccupied,OriginalDelivered}'
        ) THEN 'failure_code'
        WHEN (job.status = 'Failed') <> (job.failure_reason IS NOT NULL) THEN 'failure'
        WHEN (job.status = 'Rejected') <> (job.rejection IS NOT NULL) THEN 'rejection'
        WHEN (job.replaces_job_id IS NULL) <> (job.replacement_reason IS NULL) THEN 'replacement'
        WHEN job.overwrite_agreement_ref IS NOT NULL AND job.replaces_job_id IS NULL THEN 'overwrite'
        WHEN job.cannot_upload_statement IS NOT NULL
            AND (job.replaces_job_id IS NULL OR job.cannot_upload_statement = '')
        THEN 'cannot_upload'
        WHEN job.version < 1 OR job.attempt_count < 0 OR job.sweep_count < 0 OR job.row_count < 0 THEN 'counts'
        WHEN job.completed_by_pieces THEN CASE
            WHEN job.status <> 'Completed'
                OR num_nonnulls(job.attempt_id, job.lease_expires_at, job.delivery_authorized_at) > 0
            THEN 'pieces'
        END
        -- An attempt owns the row exactly while it works; a terminal state keeps its id for audit.
        WHEN (job.status IN ('Running', 'Delivering')) <> (job.lease_expires_at IS NOT NULL) THEN 'lease'
        WHEN CASE
            WHEN job.status IN ('Queued', 'Canceled', 'Rejected')
                THEN job.attempt_id IS NOT NULL OR job.claimed_by IS NOT NULL
            ELSE NOT job.delivery_forgotten
                AND (job.attempt_id IS NULL OR job.claimed_by IS NULL OR job.attempt_count < 1)
        END THEN 'attempt'
        WHEN (job.status = 'Canceled') <> (job.cancellation_request_id IS NOT NULL) THEN 'canceled'
        WHEN job.status = 'Stopped' AND job.stop_request_id IS NULL THEN 'stopped'
        WHEN job.stop_request_id IS NOT NULL AND job.status IN ('Queued', 'Canceled', 'Rejected', 'Delivering')
            THEN 'stop_queued'
        -- Cutoff 2 records all expected facts at once; nothing past it exists without them.
        WHEN num_nonnulls(
            job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at
        ) NOT IN (0, 4)
        THEN 'expected'
        WHEN job.expected_file_bytes < 0 OR octet_length(job.expected_file_sha256) <> 32 OR job.expected_file_name = ''
            THEN 'expected_values'
        WHEN CASE
            WHEN job.status IN ('Delivering', 'Completed', 'OutcomeUnknown')
                THEN NOT job.delivery_forgotten AND job.delivery_authorized_at IS NULL
            ELSE job.status <> 'Failed' AND job.delivery_authorized_at IS NOT NULL
        END THEN 'authorized'
        WHEN job.publish_intended_at IS NOT NULL AND job.delivery_authorized_at IS NULL THEN 'intended'
    END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE check_violation
            USING CONSTRAINT = 'ck_export_jobs_' || broken,
                  MESSAGE = format('job %s violates ck_export_jobs_%s', job.id, broken);
    END IF;
    RETURN true;
END $$;
COMMENT ON FUNCTION job_is_consistent IS
    'What holds for every row of export_jobs. Raises check_violation with the name of the broken rule.';

CREATE OR REPLACE FUNCTION event_is_consistent(kind text, version integer, worker_id text, observed_by text, detail jsonb)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE
        WHEN kind = 'Claimed' THEN num_nulls(version, worker_id, detail) = 0
        WHEN kind IN ('DeliveryEvidence', 'ResolvedByRecovery', 'Reconciled', 'Corrected')
            THEN num_nulls(observed_by, detail) = 0
        WHEN kind IN ('PublishIntended', 'Finished') THEN detail IS NOT NULL
        WHEN kind IN ('StoppedByRecovery', 'RequeuedByRecovery') THEN observed_by IS NOT NULL
        ELSE kind IN ('DeliveryAuthorized', 'Stopped', 'Failed', 'ReleasedByWorker', 'AttemptsExhausted')
    END;
END $$;
COMMENT ON FUNCTION event_is_consistent IS 'The kinds of export_attempt_events, and what each must record.';

CREATE OR REPLACE FUNCTION guard_export_jobs_insert() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (
        SELECT FROM public.allowed_transitions AS allowed
        WHERE allowed.role = current_user AND allowed.from_status IS NULL AND allowed.to_status = NEW.status
    ) THEN
        RAISE EXCEPTION '% may not create a job as %', current_user, NEW.status USING ERRCODE = 'WB001';
    END IF;
    IF NEW.version <> 1 OR NEW.attempt_count <> 0 OR NEW.sweep_count <> 0 THEN
        RAISE EXCEPTION 'a new job has version 1, no attempt and no sweep' USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_export_jobs_insert IS 'Refuses a new job that the login may not create.';

CREATE OR REPLACE FUNCTION guard_export_jobs_update() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (
        SELECT FROM public.allowed_transitions AS allowed
        WHERE allowed.role = current_user AND allowed.from_status = OLD.status AND allowed.to_status = NEW.status
    ) THEN
        RAISE EXCEPTION '% may not move a job from % to %', current_user, OLD.status, NEW.status
            USING ERRCODE = 'WB001';
    END IF;

    IF (
        NEW.id, NEW.tenant_id, NEW.delivery_key, NEW.replaces_job_id, NEW.created_by, NEW.created_at,
        NEW.replacement_reason, NEW.overwrite_agreement_ref
    ) IS DISTINCT FROM (
        OLD.id, OLD.tenant_id, OLD.delivery_key, OLD.replaces_job_id, OLD.created_by, OLD.created_at,
        OLD.replacement_reason, OLD.overwrite_agreement_ref
    ) THEN
        RAISE EXCEPTION 'the identity of job % never changes', OLD.id USING ERRCODE = 'WB002';
    END IF;

    -- Terms change only while queued, and then the version rises by one.
    IF (NEW.destination_id, NEW.scope, NEW.not_before) IS DISTINCT FROM (OLD.destination_id, OLD.scope, OLD.not_before)
       AND NEW.version <> OLD.version + 1 THEN
        RAISE EXCEPTION 'the terms of job % change only together with their version', OLD.id USING ERRCODE = 'WB004';
    END IF;
    IF NEW.version <> OLD.version
       AND (NEW.version <> OLD.version + 1 OR OLD.status <> 'Queued' OR NEW.status <> 'Queued')
    THEN
        RAISE EXCEPTION 'the version of job % rises by one, and only while it is queued', OLD.id
            USING ERRCODE = 'WB004';
    END IF;
    IF OLD.replaces_job_id IS NOT NULL AND NEW.destination_id <> OLD.destination_id THEN
        RAISE EXCEPTION 'replacement % keeps the destination of its original', OLD.id USING ERRCODE = 'WB004';
    END IF;

    -- An attempt begins with a claim, and its id leaves the row only with a requeue.
    IF NEW.attempt_id IS DISTINCT FROM OLD.attempt_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running')
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Queued') THEN
        RAISE EXCEPTION 'the attempt of job % changes only with a claim or a requeue', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF NEW.attempt_count <> OLD.attempt_count + (OLD.status = 'Queued' AND NEW.status = 'Running')::integer THEN
        RAISE EXCEPTION 'a claim, and nothing else, raises the attempt count of job %', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF (NEW.known_system, NEW.known_timeline) IS DISTINCT FROM (OLD.known_system, OLD.known_timeline)
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running') THEN
        RAISE EXCEPTION 'only a claim records the database of job % anew', OLD.id USING ERRCODE = 'WB003';
    END IF;

    -- The first stop request stands.
    IF NEW.stop_request_id IS DISTINCT FROM OLD.stop_request_id
       AND NOT (
           OLD.stop_request_id IS NULL
           AND OLD.status = 'Running'
           AND NEW.status = 'Running'
           AND current_user = 'waybill_api'
       )
    THEN
        RAISE EXCEPTION 'the stop request of job % is set once, by a cancellation that found it running', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    IF NEW.cancellation_request_id IS DISTINCT FROM OLD.cancellation_request_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Canceled') THEN
        RAISE EXCEPTION 'the cancellation request of job % is set with Queued to Canceled', OLD.id
            USING ERRCODE = 'WB003';
    END IF;

    IF (NEW.expected_file_name, NEW.expected_file_bytes, NEW.expected_file_sha256, NEW.delivery_authorized_at)
       IS DISTINCT FROM
       (OLD.expected_file_name, OLD.expected_file_bytes, OLD.expected_file_sha256, OLD.delivery_authorized_at)
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Delivering') THEN
        RAISE EXCEPTION 'the expected file of job % is recorded with Running to Delivering only', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    IF NEW.publish_intended_at IS DISTINCT FROM OLD.publish_intended_at
       AND NOT (OLD.publish_intended_at IS NULL AND OLD.status = 'Delivering' AND NEW.status = 'Delivering'
                AND current_user = 'waybill_worker') THEN
        RAISE EXCEPTION 'the publish fence of job % is set once, by the worker that is delivering it', OLD.id
            USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_export_jobs_update IS
    'Refuses edges that the login may not take, and changes of what never changes.';

CREATE OR REPLACE FUNCTION guard_purged() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The purge itself goes on to mask a piece's value.
    IF NEW.expected_file_name <> OLD.expected_file_name
       AND NEW.expected_file_name LIKE '%***%'
       AND to_jsonb(NEW) - 'expected_file_name' = to_jsonb(OLD) - 'expected_file_name'
    THEN
        RETURN NEW;
    END IF;
    -- A person's replacement has locked its original, so it and a purge take turns.
    IF TG_OP = 'UPDATE' OR (SELECT purged_at FROM export_jobs WHERE id = NEW.replaces_job_id) IS NOT NULL THEN
        RAISE EXCEPTION 'the history of this delivery was purged' USING ERRCODE = 'WB007';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_purged IS
    'Refuses to change or replace a purged job: its scope, and the evidence for a decision, are gone.';

CREATE OR REPLACE FUNCTION exhausted_sessions(destination uuid, who uuid) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT min(bound.sessions)
        FROM destination_limits AS bound
        WHERE bound.destination_id = destination
          AND bound.sessions <= (
              SELECT count(*)
              FROM session_slots AS slot
              WHERE slot.destination_id = ANY (bound.members)
                AND slot.expires_at >= clock_timestamp()
                AND slot.turn < ALL (SELECT turn FROM session_slots WHERE holder = who)
          )
    );
END $$;
COMMENT ON FUNCTION exhausted_sessions IS
    'The limit of sessions that those before this holder have used up, or null if there is room.';
REVOKE ALL ON FUNCTION exhausted_sessions FROM PUBLIC;

CREATE OR REPLACE FUNCTION pass_session_slot(destination uuid, who uuid, successor uuid, seconds float8) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- If a crash loses this commit, the slot only expires later. A claim that relies on it commits durably afterwards.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    -- The claims of other destinations do not queue, so nobody would see them waiting.
    IF EXISTS (
        SELECT FROM destination_limits AS bound
        WHERE bound.destination_id = destination
          AND bound.sessions IS NOT NULL
          AND (
              cardinality(bound.members) > 1
              OR bound.sessions < (
                  SELECT count(*)
                  FROM session_slots
                  WHERE destination_id = destination AND expires_at >= clock_timestamp()
              )
          )
    ) THEN
        RETURN false;
    END IF;
    -- The server may allow an account only one session without any rule saying so.
    -- Its other destinations would then be refused.
    IF EXISTS (
        SELECT FROM destinations AS own
        JOIN destinations AS other ON lower(other.endpoint) = lower(own.endpoint)
        WHERE own.id = destination AND other.id <> destination
    )
    AND NOT EXISTS (
        SELECT FROM export_jobs
        WHERE destination_id = destination
          AND status = 'Queued'
          AND attempt_count = 0
          AND coalesce(not_before <= clock_timestamp(), true)
    ) THEN
        RETURN false;
    END IF;
    UPDATE session_slots SET holder = successor, expires_at = clock_timestamp() + make_interval(secs => seconds)
    WHERE holder = who AND expires_at >= clock_timestamp();
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION pass_session_slot IS
    'Keeps a slot for an idle session, or gives it to the next attempt of the same host. False if the slot has '
    'expired, or if anybody else may need it.';
REVOKE ALL ON FUNCTION pass_session_slot FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_session_slot TO waybill_worker;

CREATE OR REPLACE FUNCTION pause_as_asked(destination uuid, wait interval) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE destinations
    SET asked_wait_until = greatest(asked_wait_until, statement_timestamp() + wait),
        paused_until = greatest(asked_wait_until, statement_timestamp() + wait),
        pause_failures = greatest(pause_failures, 1), paused_at = statement_timestamp(), probe_job_id = NULL,
        probe_until = NULL,
        one_session_until = greatest(one_session_until, statement_timestamp() + wait + interval '10 minutes')
    WHERE id = destination
$$;
COMMENT ON FUNCTION pause_as_asked IS
    'Pauses a destination whose server has asked us to wait. Afterwards its jobs go one by one for a while, so that '
    'the server can turn away only one of them.';
REVOKE ALL ON FUNCTION pause_as_asked FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pause_as_asked TO waybill_worker;

CREATE OR REPLACE FUNCTION add_wakeup(job uuid, of_priority integer, ready timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.outbox (message_id, kind, job_id, created_at)
    VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO public.outbox_claims (message_id, priority, ready_at) VALUES (message, of_priority, ready);
END $$;
COMMENT ON FUNCTION add_wakeup IS
    'Adds a wake-up for a job to the outbox, with the rights of its caller. Nothing else writes one.';

CREATE OR REPLACE FUNCTION carriers_of(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file
    JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    SELECT one, '{[0,)}'
    FROM public.export_jobs AS one
    WHERE id = batch.job_id
      AND attempt_id = batch.attempt_id
      AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;
COMMENT ON FUNCTION carriers_of IS
    'The jobs whose files have rows of a batch: the one that built it, the members of its set, replacements and '
    'resends.';

CREATE OR REPLACE FUNCTION rows_carried_by(job export_jobs) RETURNS TABLE (batch_id bigint, positions int4multirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
DECLARE
    upload uuid := (SELECT upload_id FROM public.kept_files WHERE job_id = job.id AND is_fixed);
BEGIN
    IF upload IS NULL THEN
        RETURN QUERY
        SELECT id, '{[0,)}'::int4multirange
        FROM public.row_batches
        WHERE job_id = job.id AND attempt_id = job.attempt_id;
    ELSE
        RETURN QUERY SELECT file.batch_id, file.positions FROM public.row_files AS file WHERE upload_id = upload;
    END IF;
END $$;
COMMENT ON FUNCTION rows_carried_by IS
    'The rows in a job''s file: those of its kept file, or those that its last attempt has taken.';

CREATE OR REPLACE FUNCTION fate_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time.
        -- That file has other rows.
        RETURN CASE
            WHEN job.delivery_forgotten
                AND job.delivery_authorized_at IS NULL
                AND EXISTS (
                    SELECT FROM rows_carried_by(job)
                    JOIN row_batches AS batch ON batch.id = batch_id, accepted_losses AS accepted
                    WHERE coalesce(accepted.job_id, job.id) = job.id
                      AND accepted.recorded_at BETWEEN job.created_at AND batch.began_at
                ) THEN 'returned'
            ELSE 'arrived'
        END;
    ELSIF job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN 'pending';
    ELSIF job.status = 'OutcomeUnknown' THEN
        -- The replacement of such a job has carried the same rows.
        RETURN CASE
            WHEN EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed'
            ) THEN 'arrived'
            ELSE 'in_doubt'
        END;
    ELSIF job.status <> 'Failed' OR EXISTS (
        SELECT FROM export_jobs
        WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed'
    ) THEN
        RETURN 'returned';
    END IF;
    -- A later look, or a replacement, has seen the file of a job that is recorded as failed.
    -- A dismissal does not settle that.
    IF (
        EXISTS (
            SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed'
        )
        OR (
            may_have_arrived(job)
            AND EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = job.tenant_id
                  AND delivery_key = job.delivery_key
                  AND failure_reason = 'OriginalDelivered'
            )
        )
    ) THEN
        RETURN 'in_doubt';
    END IF;
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE standing_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
COMMENT ON FUNCTION fate_of_rows IS
    'What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.';
REVOKE ALL ON FUNCTION fate_of_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION fate_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max(
            CASE
                WHEN carried.batch_id IS NOT NULL
                    THEN obstacle_of_rows(carried.batch_id, carried.positions, job.resends IS NOT NULL)
                WHEN job.resends IS NULL OR record.send = 'changes' THEN 'unrecorded'
            END
        )
        FROM row_records AS record
        LEFT JOIN rows_carried_by(job) AS carried
            ON record.id = (SELECT record_id FROM row_batches WHERE id = carried.batch_id)
        WHERE record.destination_id = job.destination_id AND record.retired_at IS NULL AND record.send <> 'all'
    );
END $$;
COMMENT ON FUNCTION obstacle_of_rows_in IS
    'Why the file that a job has built or kept must not leave, by the records in force.';
REVOKE ALL ON FUNCTION obstacle_of_rows_in FROM PUBLIC;
GRANT EXECUTE ON FUNCTION obstacle_of_rows_in TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    rule text := (SELECT send FROM row_records WHERE id = batch.record_id);
BEGIN
    IF rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS own, entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND NOT own.is_current AND own.position <@ positions
              -- Without `+ 0`, a plan may read all later batches for each row, if the statistics do not know them yet.
              AND other.batch_id + 0 > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM holders_of_row(own.key) WHERE batch_id + 0 > named))) THEN
        RETURN 'decided';
    ELSIF EXISTS (
        SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named
    ) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, holders_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION obstacle_of_rows IS
    'Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or '
    'arrived (in another file).';
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
        OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND fault IS NOT NULL);
    has_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    unprotected text[] := ARRAY(SELECT version_digest FROM protection_gaps(job.destination_id) WHERE missing <> '{}');
    in_force destination_versions;
BEGIN
    IF NOT (has_notes OR has_one_receiver OR unprotected <> '{}') THEN
        RETURN NULL;
    END IF;
    SELECT * INTO in_force
    FROM destination_versions
    WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', in_force.query_digest,
        'has_source_notes', has_notes,
        'unprotected_versions', unprotected,
        'missing_protection', CASE WHEN unprotected = '{}' THEN '{}' ELSE missing_protection(job.destination_id) END,
        'misdirected_versions', ARRAY(
            SELECT digest
            FROM destination_versions
            WHERE has_one_receiver AND destination_id = job.destination_id AND receiver <> in_force.receiver
        ),
        'waits', CASE WHEN has_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE
            WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                THEN obstacle_of_rows_in(job)
        END
    );
END $$;
COMMENT ON FUNCTION row_conditions IS 'What the record of rows, and what it rests on, add to a job''s conditions.';
REVOKE ALL ON FUNCTION row_conditions FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION holder_of_row(of_key uuid) RETURNS row_batches LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT batch
        FROM row_batches AS batch
        WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current)
    );
END $$;
COMMENT ON FUNCTION holder_of_row IS 'The file or skip because of which a row counts as sent.';
REVOKE ALL ON FUNCTION holder_of_row FROM PUBLIC;

CREATE OR REPLACE FUNCTION span_of(batch row_batches) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN int8multirange(int8range(
        (SELECT coalesce(max(id), 0) FROM row_batches WHERE record_id = batch.record_id AND id < batch.id), batch.id,
        '(]'
    ));
END $$;
COMMENT ON FUNCTION span_of IS
    'The ids that stand for a batch in owed_by. Those of consecutive batches touch, so a long outage makes one range.';
REVOKE ALL ON FUNCTION span_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION add_debts(batch row_batches, keys uuid[], digests bigint[], reason text, surplus boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, span, digest, reason, batch.id, surplus
    FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND NOT has_debts AND FOUND;
END $$;
COMMENT ON FUNCTION add_debts IS 'Records that a batch has found these rows, unless they are owed already.';
REVOKE ALL ON FUNCTION add_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    UPDATE row_debts
    SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id),
        why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_debts(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
COMMENT ON FUNCTION owe_again IS
    'Records that a batch owes rows that it had taken, because they did not arrive or were released.';
REVOKE ALL ON FUNCTION owe_again FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_debts(of_record integer, keys uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    rule text := (SELECT send FROM row_records WHERE id = of_record);
BEGIN
    UPDATE row_debts AS debt
    SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position
        FROM row_entries AS entry
        WHERE entry.key = debt.key
          AND is_current
          AND (rule = 'once' OR entry.digest = debt.digest OR entry.batch_id > debt.seen_by)
    )
    WHERE key = ANY (keys)
      AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = debt.key AND is_current));
END $$;
COMMENT ON FUNCTION follow_debts IS
    'Ties each of these debts to the batch that has its row now, in the owed version or a newer one.';
REVOKE ALL ON FUNCTION follow_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION see_debts(own row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- This form finds each debt by its index, whatever the planner believes of the table's size.
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
    SELECT DISTINCT ON (one.key) one.key, own.id, '{}', one.digest, 'due', own.id, entry.batch_id, entry.position
    FROM unnest(keys, digests) AS one (key, digest)
    CROSS JOIN LATERAL (SELECT FROM row_debts WHERE key = one.key AND batch_id <> own.id LIMIT 1) AS owed
    LEFT JOIN LATERAL (
        SELECT batch_id, position
        FROM row_entries
        WHERE key = one.key AND is_current AND (own.send = 'once' OR digest = one.digest OR batch_id = own.id)
        LIMIT 1
    ) AS entry ON true
    ON CONFLICT (key) DO UPDATE
    SET seen_by = own.id, is_missing = false, digest = excluded.digest, carried_by = excluded.carried_by,
        position = excluded.position,
        why = CASE WHEN own.kind = 'skip' OR is_withheld(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
COMMENT ON FUNCTION see_debts IS 'Notes that a batch was offered these rows. The offered version takes over a debt.';
REVOKE ALL ON FUNCTION see_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION paying_batches(of_record integer) RETURNS TABLE (payer bigint, arrived int4multirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM row_debts WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (
            SELECT arrived_rows(batch)
            FROM row_batches AS batch
            WHERE id = payer AND record_id = of_record AND NOT is_queued_piece(job_id)
        );
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION paying_batches IS
    'The batches in which owed rows have arrived. Those debts are over, also before settle_record has removed them.';
REVOKE ALL ON FUNCTION paying_batches FROM PUBLIC;

CREATE OR REPLACE FUNCTION debts_in(of_record integer) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.row_batches AS origin
    JOIN public.row_debts AS debt ON debt.batch_id = origin.id
    WHERE origin.record_id = of_record
      AND origin.has_debts
      AND NOT coalesce(
          debt.position <@ (
              (SELECT jsonb_object_agg(payer, arrived) FROM public.paying_batches(of_record)) ->> carried_by::text
          )::int4multirange,
          false
      )
$$;
COMMENT ON FUNCTION debts_in IS 'The debts of a record whose rows have not arrived.';
REVOKE ALL ON FUNCTION debts_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION returning_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.counts_debts
       OR batch.rows_taken = 0
       OR NOT (batch.is_open OR batch.held <> batch.applied)
       OR is_queued_piece(batch.job_id)
    THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (standing_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
COMMENT ON FUNCTION returning_rows IS
    'The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can '
    'send the kept file.';
REVOKE ALL ON FUNCTION returning_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION raise_debts(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin
    JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record
      AND has_debts
      AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
      AND NOT EXISTS (
          SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL
      )
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION raise_debts IS 'Opens a problem for each file whose owed rows do not leave by themselves.';
REVOKE ALL ON FUNCTION raise_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION batches_of_delivery(tenant uuid, key text) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
    WHERE job.tenant_id = tenant AND job.delivery_key = key AND batch.send <> 'all';
END $$;
COMMENT ON FUNCTION batches_of_delivery IS
    'The batches of all attempts and jobs of a delivery key, under once or changes.';
REVOKE ALL ON FUNCTION batches_of_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_owed_by(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           coalesce(
               carried_by <@ (
                   SELECT range_agg(int8range(id, id + 1))
                   FROM public.row_batches AS other
                   WHERE record_id = batch.record_id
                     AND is_open
                     AND id <> batch.id
                     AND isempty(public.returning_rows(other))
               ),
               false
           ),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.debts_in(batch.record_id)
    WHERE (SELECT NOT public.is_of_piece(batch))
      AND batch_id <= batch.id
      AND upper(owed_by) > batch.id
      AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
    UNION ALL
    SELECT *, false
    FROM public.debts_of_piece(batch)
    WHERE (SELECT public.is_of_piece(batch))
    UNION ALL
    SELECT key, 'due', false, false, false
    FROM public.row_entries
    WHERE batch_id = batch.id
      AND is_current
      AND position <@ (SELECT public.returning_rows(batch))
      AND (
          SELECT retired_at IS NULL AND NOT isempty(public.returning_rows(batch))
          FROM public.row_records
          WHERE id = batch.record_id
      )
$$;
COMMENT ON FUNCTION rows_owed_by IS
    'The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come '
    'twice.';
REVOKE ALL ON FUNCTION rows_owed_by FROM PUBLIC;

CREATE OR REPLACE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL
        AND (
            batch.kind = 'skip'
            OR EXISTS (SELECT FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived')
                AND NOT (standing_of_batch(batch)).is_open
            OR batch.rows_taken = 0
                AND EXISTS (
                    SELECT FROM export_jobs
                    JOIN deliveries USING (tenant_id, delivery_key)
                    WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)
                )
        );
END $$;
COMMENT ON FUNCTION batch_has_arrived IS
    'True of a batch that was delivered or skipped, that had nothing to send, or whose rows have all gone to pieces.';
REVOKE ALL ON FUNCTION batch_has_arrived FROM PUBLIC;
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE OR REPLACE FUNCTION is_made_up_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.counts_debts
        AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id)
        AND (
            batch.built_at IS NOT NULL
            -- Nobody knows which rows a build would have found after it broke off, unless a later one has asked for the
            -- same time.
            OR EXISTS (
                SELECT FROM row_batches AS later
                WHERE record_id = batch.record_id
                  AND scope_digest = batch.scope_digest
                  AND id > batch.id
                  AND since <= batch.since
                  AND covers_until >= least(batch.began_at, batch.period_end)
                  AND batch_has_arrived(later)
            )
                AND NOT EXISTS (
                    SELECT FROM row_records AS known
                    JOIN destination_versions USING (destination_id)
                    WHERE known.id = batch.record_id
                      AND in_force_since IS NOT NULL
                      AND 'period_start' = ANY (parameters)
                )
        );
END $$;
COMMENT ON FUNCTION is_made_up_for IS 'True if the record knows every row that a batch should have taken.';
REVOKE ALL ON FUNCTION is_made_up_for FROM PUBLIC;

CREATE OR REPLACE FUNCTION debts_of_piece(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person,
           coalesce(carrier.is_open, false)
    FROM (
        SELECT (debt).carried_by, array_agg(debt) AS debts
        FROM (
            SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt
            FROM row_entries AS entry
            WHERE batch_id = batch.id
            OFFSET 0
        ) AS found
        WHERE (debt).owed_by @> batch.id
        GROUP BY 1
    ) AS owed
    LEFT JOIN LATERAL (
        SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id AND isempty(returning_rows(other)) AS is_open
        FROM row_batches AS other
        WHERE id = owed.carried_by
        OFFSET 0
    ) AS carrier ON true
    CROSS JOIN LATERAL (
        SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0
    ) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
COMMENT ON FUNCTION debts_of_piece IS
    'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts '
    'too.';
REVOKE ALL ON FUNCTION debts_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION pieces_owe_rows(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS piece,
               LATERAL (
                   SELECT batch
                   FROM row_batches AS batch
                   WHERE job_id = piece.id AND (piece.status <> 'Completed' OR was_passed OR has_debts)
                   OFFSET 0
               ) AS own
        WHERE piece_of = run AND EXISTS (SELECT FROM rows_owed_by(batch) OFFSET 0)
    );
END $$;
COMMENT ON FUNCTION pieces_owe_rows IS
    'True if rows that a piece of the run had must still go into another file, or arrive in it.';
REVOKE ALL ON FUNCTION pieces_owe_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION why_rows_wait(destination uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM row_records AS known, wait_of_record(known) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
END $$;
COMMENT ON FUNCTION why_rows_wait IS
    'What a person must say about a destination''s records before any of its jobs starts.';
REVOKE ALL ON FUNCTION why_rows_wait FROM PUBLIC;
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION receiver_in_force(destination uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT receiver FROM public.destination_versions
        WHERE destination_id = destination AND in_force_since IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION receiver_in_force IS 'The account and folder to which a destination delivers now.';
REVOKE ALL ON FUNCTION receiver_in_force FROM PUBLIC;

CREATE OR REPLACE FUNCTION watermark(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, standing_of_batch(batch) AS now
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (now.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ now.held);
    SELECT (batch).covers_until
    INTO latest
    FROM (
        SELECT batch
        FROM row_batches AS batch
        WHERE record_id = of_record
          AND scope_digest = scope
          AND covers_until < first_unsettled
          AND (built_at < first_unsettled OR since IS NULL)
        ORDER BY covers_until DESC OFFSET 0
    ) AS earlier
    WHERE batch_has_arrived(batch)
    LIMIT 1;
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION watermark IS
    'The time up to which builds have found the rows of this scope; 1970 if there is none.';
REVOKE ALL ON FUNCTION watermark FROM PUBLIC;
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
BEGIN
    SELECT min(since)
    INTO owed_since
    FROM row_batches AS origin
    WHERE record_id = of_record
      AND has_debts
      AND scope_digest = scope
      AND EXISTS (
          SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
      );
    RETURN least(
        watermark(of_record, scope),
        (
            SELECT greatest(owed_since, clear_of_purge(known))
            FROM row_records AS known
            WHERE id = of_record AND owed_since IS NOT NULL
        )
    );
END $$;
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION reaches_behind_purge(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL
        AND known.send <> 'all'
        AND scope <> ALL (known.scopes_past_purge)
        AND delivered_until(known.id, scope) = 'epoch';
END $$;
COMMENT ON FUNCTION reaches_behind_purge IS
    'True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.';
REVOKE ALL ON FUNCTION reaches_behind_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION size_of_turn(original uuid, OUT files bigint, OUT row_total bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT greatest(count(most), 1), coalesce(sum(most), 0)
    INTO files, row_total
    FROM (
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE id = original
        UNION ALL
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE member_of = original AND replaces_job_id IS NULL
    ) AS file,
         LATERAL (
             SELECT max(
                 coalesce(job.row_count, (SELECT kept.row_count FROM public.kept_files AS kept WHERE job_id = job.id))
             ) AS most
             FROM public.export_jobs AS job
             WHERE (job.tenant_id, job.delivery_key) = (file.tenant_id, file.delivery_key)
         ) AS sent;
END $$;
COMMENT ON FUNCTION size_of_turn IS 'The data files and the rows of a delivery, which may be a set.';

CREATE OR REPLACE FUNCTION next_counts(
    destination uuid, moment timestamptz, number bigint, OUT of_date date, OUT first_file bigint,
    OUT earlier_rows bigint
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    zone text := (SELECT coalesce(rules ->> 'time_zone', 'UTC') FROM destinations WHERE id = destination);
    previous turns := (
        SELECT one
        FROM turns AS one
        WHERE destination_id = destination AND serial IS NOT NULL
        ORDER BY position DESC LIMIT 1
    );
    size record := size_of_turn(previous.original_job_id);
    lacking bigint := greatest(number - coalesce(previous.serial, 0) - 1, 0);
BEGIN
    BEGIN
        of_date := (moment AT TIME ZONE zone)::date;
    EXCEPTION WHEN invalid_parameter_value THEN
        -- PostgreSQL may not know a new zone, and a destination that has only serial numbers must go on.
        zone := 'UTC';
        of_date := (moment AT TIME ZONE zone)::date;
    END;
    earlier_rows := coalesce(previous.rows_before, 0) + size.row_total;
    first_file := coalesce(
        (
            SELECT day_serial + (size_of_turn(original_job_id)).files
            FROM (
                SELECT *
                FROM turns
                WHERE destination_id = destination AND counted_on = of_date AND serial IS NOT NULL
                ORDER BY position DESC LIMIT 1
            ) AS latest
        ),
        1
    );
    -- Nothing tells the size of the files that no journal had, so both counts leave room for them.
    IF was_lost_since(coalesce(
        (SELECT coalesce(delivery_authorized_at, created_at) FROM export_jobs WHERE id = previous.original_job_id),
        '-infinity'
    ))
    THEN
        earlier_rows := earlier_rows + (least(lacking, 100) + 1) * greatest(10 * size.row_total, 10000);
        first_file := first_file + CASE
            WHEN was_lost_since(of_date::timestamp AT TIME ZONE zone) THEN least(lacking, 10) * size.files
            ELSE 0
        END;
    END IF;
END $$;
COMMENT ON FUNCTION next_counts IS 'The counts for a job of this moment that is about to get this serial number.';
REVOKE ALL ON FUNCTION next_counts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION next_counts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION serial_is_held(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.serial_numbers
        JOIN public.destinations ON id = destination_id
        WHERE id = destination
          AND rules ? 'serial'
          AND (
              NOT public.history_is_known(NULL, known_system, known_timeline, true)
              OR public.serial_day_in_doubt(destination) IS NOT NULL
          )
    );
END $$;
COMMENT ON FUNCTION serial_is_held IS 'True after a restore, until a person has stated the last number.';

CREATE OR REPLACE FUNCTION serial_day_in_doubt(destination uuid) RETURNS date LANGUAGE plpgsql STABLE AS $$
DECLARE
    doubted date := (SELECT doubted_until FROM public.serial_numbers WHERE destination_id = destination);
BEGIN
    IF doubted IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT min(needed)
        FROM public.destinations,
             unnest(
                 ARRAY[
                     public.time_in_names(public.turn_holder(destination)),
                     public.time_in_names(
                         (
                             SELECT id
                             FROM public.export_jobs
                             WHERE destination_id = destination AND status = 'Queued'
                             ORDER BY created_at, id LIMIT 1
                         )
                     ),
                     clock_timestamp()
                 ]
             ) AS moment,
             public.serial_day(rules, moment) AS needed, public.serial_period(rules, needed) AS days
        WHERE id = destination
          AND days[1] <= doubted
          AND NOT EXISTS (
              SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days) AND is_confirmed
          )
    );
END $$;
COMMENT ON FUNCTION serial_day_in_doubt IS
    'Today, or the date of the next job, if a restore may have lost numbers of its period and nobody has stated the '
    'last.';

CREATE OR REPLACE FUNCTION numbered_deliveries(destination uuid)
RETURNS TABLE(job uuid, delivery_key text, serial bigint, is_open boolean, is_fixed boolean, in_doubt boolean)
LANGUAGE sql STABLE AS $$
    SELECT original.id, original.delivery_key, turn.serial,
           turn.released_by IS NULL AND original.purged_at IS NULL AND NOT key.delivered, key.delivered OR key.named,
           original.piece_of IS NULL
               AND NOT public.history_is_known(NULL, original.known_system, original.known_timeline, true)
    FROM public.turns AS turn
    JOIN public.export_jobs AS original ON original.id = turn.original_job_id
    CROSS JOIN LATERAL (
        SELECT bool_or(status = 'Completed') AS delivered,
               bool_or(
                   status = 'Running'
                   OR expected_file_name IS NOT NULL
                   OR EXISTS (SELECT FROM public.kept_files WHERE job_id = id)
               ) AS named
        FROM public.export_jobs
        WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
    ) AS key
    WHERE turn.destination_id = destination AND turn.serial IS NOT NULL
$$;
COMMENT ON FUNCTION numbered_deliveries IS
    'The deliveries that have a serial number, each by its original job. is_open: it may still be sent. is_fixed: it '
    'cannot get another number, because a file with this one is being built or was cleared for delivery. in_doubt: it '
    'got the number before a restore, so another file may have had it since.';

CREATE OR REPLACE FUNCTION state_last_serial(
    destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean
) RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    today date;
    days date[];
    stated_round integer;
    was_restored boolean;
    above uuid[];
BEGIN
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    SELECT serial_day(rules, clock_timestamp()),
           serial_period(rules, coalesce(of_day, serial_day(rules, clock_timestamp()))), round + started_again::integer,
           NOT history_is_known(NULL, known_system, known_timeline, true)
    INTO today, days, stated_round, was_restored
    FROM serial_numbers
    JOIN destinations ON id = destination_id
    WHERE id = destination;
    stated_round := coalesce((SELECT in_round FROM highest_serial(destination, days)), stated_round);
    above := ARRAY(
        SELECT original_job_id
        FROM turns AS turn
        WHERE destination_id = destination
          AND round = stated_round
          AND turn.serial > stated
          AND (days IS NULL OR day = ANY (days))
    );
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above)) AND (one.is_fixed OR NOT one.is_open) ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed
    FROM numbered_deliveries(destination) AS one JOIN turns ON original_job_id = one.job
    WHERE one.job <> ALL (above) AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed
               ELSE one.in_doubt AND one.job <> ALL (keep) AND (days IS NULL OR day = ANY (days)) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- These deliveries take a new number with their next claim.
    RETURN QUERY
    UPDATE turns SET serial = NULL FROM numbered_deliveries(destination) AS one
    WHERE original_job_id = one.job AND one.is_open AND one.job = ANY (above || renumber)
    RETURNING NULL::text, one.job, one.delivery_key, one.serial, one.is_fixed;
    IF days IS NOT NULL THEN
        UPDATE spent_serials SET is_confirmed = false WHERE destination_id = destination AND was_restored;
        DELETE FROM spent_serials WHERE destination_id = destination AND day = ANY (days);
        INSERT INTO spent_serials VALUES (destination, coalesce(of_day, today), stated_round, stated, true);
    END IF;
    UPDATE serial_numbers
    SET last = stated, spent_through = CASE WHEN days IS NULL THEN stated END, round = greatest(round, stated_round),
        doubted_until = CASE WHEN was_restored THEN today ELSE doubted_until END, known_system = here.system,
        known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = destination;
    PERFORM wake_next(destination);
END $$;
COMMENT ON FUNCTION state_last_serial IS
    'Records a person''s word on the last number that was used, in the period of a day if the counter has `reset`. It '
    'returns the deliveries that are in the way, or else those that lose their numbers.';
REVOKE ALL ON FUNCTION state_last_serial FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_last_serial TO waybill_api;

CREATE OR REPLACE FUNCTION highest_serial(destination uuid, days date[], OUT in_round integer, OUT number bigint)
LANGUAGE sql STABLE AS $$
    SELECT highest.round, highest.serial
    FROM unnest(days) AS one (day),
         LATERAL (
             SELECT round, serial
             FROM public.turns
             WHERE destination_id = destination AND day = one.day AND serial IS NOT NULL
             ORDER BY round DESC, serial DESC LIMIT 1
         ) AS highest
    UNION ALL
    SELECT round, through
    FROM public.spent_serials
    WHERE destination_id = destination AND day = ANY (days)
    ORDER BY 1 DESC, 2 DESC LIMIT 1
$$;
COMMENT ON FUNCTION highest_serial IS 'The last number that a period has used, or nulls.';

CREATE OR REPLACE FUNCTION next_serial(destination uuid, of_day date, OUT in_round integer, OUT number bigint, OUT previous bigint)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    counter record;
    days date[];
BEGIN
    SELECT round, last, rules, (rules #>> '{serial,first}')::bigint AS first,
           public.serial_limit(rules, manifest) AS most
    INTO counter
    FROM public.serial_numbers
    JOIN public.destinations ON id = destination_id
    WHERE id = destination;
    IF of_day IS NULL THEN
        in_round := counter.round;
        previous := counter.last;
    ELSE
        days := public.serial_period(counter.rules, of_day);
        SELECT coalesce(highest.in_round, counter.round), highest.number INTO in_round, previous
        FROM public.highest_serial(destination, days) AS highest;
    END IF;
    number := greatest(previous + 1, counter.first);
    IF counter.most IS NULL OR NOT counter.rules ? 'counting' THEN
        RETURN;
    END IF;
    IF number > counter.most THEN
        in_round := in_round + 1;
        number := counter.first;
        IF EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)) THEN
            number := NULL;
        END IF;
    END IF;
    -- A period never repeats a number. So it goes round only if it began high, which happens when `reset` is new.
    IF EXISTS (
        SELECT FROM public.turns
        WHERE destination_id = destination AND day = ANY (days) AND round = in_round - 1 AND serial = number
    ) THEN
        number := NULL;
    END IF;
END $$;
COMMENT ON FUNCTION next_serial IS
    'The number for the next job of a day, which is null if its period has none left. of_day is what serial_day '
    'returns.';

CREATE OR REPLACE FUNCTION give_back_serial(turn turns) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
BEGIN
    IF turn.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(turn.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = turn.original_job_id
                       -- Whoever wrote a file under this name, the partner has seen its number.
                       AND ((arrival_of(job)).arrival <> 'never' OR job.failure_reason = 'FinalNameOccupied')) THEN
        -- A period remembers its numbers by their turns, and this turn may be gone.
        INSERT INTO spent_serials AS spent
        SELECT turn.destination_id, turn.day, turn.round, turn.serial, false
        WHERE days IS NOT NULL AND NOT EXISTS (SELECT FROM turns WHERE original_job_id = turn.original_job_id)
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through
        WHERE (spent.round, spent.through) < (excluded.round, excluded.through);
        RETURN false;
    ELSIF EXISTS (
        SELECT FROM highest_serial(turn.destination_id, days) WHERE (in_round, number) > (turn.round, turn.serial)
    )
       OR EXISTS (
           SELECT FROM spent_serials
           WHERE destination_id = turn.destination_id
             AND day = ANY (days)
             AND (round, through) = (turn.round, turn.serial)
       )
    THEN
        RETURN false;
    END IF;
    UPDATE serial_numbers
    SET last = last - 1
    WHERE destination_id = turn.destination_id
      AND (round, last) = (turn.round, turn.serial)
      AND coalesce(spent_through < last, true);
    RETURN FOUND OR days IS NOT NULL;
END $$;
COMMENT ON FUNCTION give_back_serial IS
    'Lets the next job have a turn''s number, unless a file with it may have arrived.';
REVOKE ALL ON FUNCTION give_back_serial FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_counting() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- The names of earlier files show their dates in the time zone that the destination had then.
    before jsonb := OLD.rules || jsonb_build_object('counting', NEW.rules -> 'counting');
    -- This also refuses a time zone that PostgreSQL does not know, before a claim depends on it.
    today date := serial_day(NEW.rules, clock_timestamp());
BEGIN
    IF TG_OP = 'INSERT' OR (today IS NULL) = (OLD.rules #> '{counting,reset}' IS NULL) THEN
        RETURN NULL;
    END IF;
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(NEW.id::text, 2));
    IF today IS NOT NULL THEN
        -- The periods that have begun go on from the numbers that they have. No period is longer than a year.
        UPDATE turns SET day = serial_day(before, coalesce(job.occurrence, job.created_at)) FROM export_jobs AS job
        WHERE job.id = original_job_id AND turns.destination_id = NEW.id AND day IS NULL AND serial IS NOT NULL
          AND job.created_at > clock_timestamp() - interval '400 days';
        INSERT INTO spent_serials
        SELECT NEW.id, today, round, last, false
        FROM serial_numbers
        WHERE destination_id = NEW.id AND last = spent_through
        ON CONFLICT (destination_id, day) DO UPDATE
        SET round = excluded.round, through = excluded.through;
        UPDATE serial_numbers SET spent_through = NULL WHERE destination_id = NEW.id;
    ELSE
        -- The counter goes on from the latest period.
        -- Earlier periods have had the numbers that follow, so a new round begins.
        UPDATE serial_numbers
        SET round = round + 1,
            last = (
                SELECT number
                FROM highest_serial(
                    NEW.id,
                    serial_period(
                        OLD.rules,
                        greatest(
                            (
                                SELECT max(day)
                                FROM turns
                                WHERE destination_id = NEW.id AND day IS NOT NULL AND serial IS NOT NULL
                            ),
                            (SELECT max(day) FROM spent_serials WHERE destination_id = NEW.id)
                        )
                    )
                )
            )
        WHERE destination_id = NEW.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_counting IS
    'Carries a counter over when it gains or loses `reset`, so that its next number follows its last.';

CREATE OR REPLACE FUNCTION turn_holder(destination uuid) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT (array_agg(job.id ORDER BY job.created_at DESC))[1]
        FROM (SELECT * FROM public.turns WHERE destination_id = destination ORDER BY position DESC LIMIT 1) AS turn
        JOIN public.export_jobs AS original ON original.id = turn.original_job_id
        JOIN public.export_jobs AS job USING (tenant_id, delivery_key)
        WHERE turn.released_by IS NULL
          AND original.piece_of IS NULL
          AND EXISTS (SELECT FROM public.destinations WHERE id = destination AND rules ? 'in_order')
        HAVING NOT bool_or(job.status = 'Completed')
    );
END $$;
COMMENT ON FUNCTION turn_holder IS
    'The newest job of the key whose turn it is, unless that key is delivered or released.';

CREATE OR REPLACE FUNCTION job_ahead(job export_jobs) RETURNS uuid
LANGUAGE plpgsql STABLE AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member has the place of its set. One file that is sent again has no place of its own.
    IF job.member_of IS NOT NULL THEN
        SELECT * INTO job FROM public.export_jobs WHERE id = job.member_of;
    END IF;
    IF EXISTS (SELECT FROM public.turns WHERE original_job_id = coalesce(job.replaces_job_id, job.id))
       OR (job.resends IS NOT NULL AND (public.set_of(job) IS NULL OR public.set_has_begun(public.set_of(job)))) THEN
        RETURN working;
    END IF;
    RETURN coalesce(
        (
            SELECT id
            FROM public.export_jobs
            WHERE destination_id = job.destination_id
              AND status = 'Queued'
              AND (created_at, id) < (job.created_at, job.id)
            ORDER BY created_at DESC, id DESC LIMIT 1
        ),
        working, public.turn_holder(job.destination_id)
    );
END $$;
COMMENT ON FUNCTION job_ahead IS 'The job that a queued one waits for, where order is kept.';

CREATE OR REPLACE FUNCTION take_turn(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    turn turns := (SELECT one FROM turns AS one WHERE original_job_id = original);
    of_day date;
    taken record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO turns (original_job_id, destination_id)
        SELECT original, destination.id
        WHERE turn.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF turn.serial IS NOT NULL THEN
        -- A key keeps its number, unless a change of the rules has made that number unusable before any file had it.
        UPDATE turns
        SET serial = NULL
        WHERE original_job_id = original
          AND destination.rules ? 'counting'
          AND (
              serial > serial_limit(destination.rules, destination.manifest)
              OR (of_day IS NOT NULL AND day IS DISTINCT FROM of_day)
          )
          AND NOT EXISTS (
              SELECT FROM export_jobs
              WHERE tenant_id = job.tenant_id
                AND delivery_key = job.delivery_key
                AND (expected_file_name IS NOT NULL OR EXISTS (SELECT FROM kept_files WHERE job_id = id))
          );
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    SELECT * INTO taken FROM next_serial(destination.id, of_day);
    UPDATE serial_numbers
    SET last = taken.number, round = greatest(round, taken.in_round),
        spent_through = CASE WHEN round = taken.in_round THEN spent_through END
    WHERE destination_id = destination.id AND taken.number IS NOT NULL;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day, counted_on, day_serial, rows_before)
    SELECT original, destination.id, taken.number, taken.in_round, of_day, counts.*
    FROM next_counts(destination.id, time_in_names(original), taken.number) AS counts
    ON CONFLICT (original_job_id) DO UPDATE
    SET serial = excluded.serial, round = excluded.round, day = excluded.day, counted_on = excluded.counted_on,
        day_serial = excluded.day_serial, rows_before = excluded.rows_before;
END $$;
COMMENT ON FUNCTION take_turn IS 'Gives the key of a claimed job its turn and its number, unless it has them.';
REVOKE ALL ON FUNCTION take_turn FROM PUBLIC;

CREATE OR REPLACE FUNCTION keep_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    turn turns;
    has_left_the_line boolean := changed.status IN ('Canceled', 'Stopped')
        OR changed.destination_id <> former.destination_id;
BEGIN
    -- It sent nothing there, and cannot be replaced.
    -- A set of which a part has left keeps its turn until a person releases it.
    IF changed.status = 'Rejected' AND NOT has_left_the_line THEN
        has_left_the_line := NOT set_has_begun(changed.id)
            AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = changed.id AND status = 'Running');
    END IF;
    IF has_left_the_line THEN
        DELETE FROM turns WHERE original_job_id = changed.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM take_turn(changed);
    END IF;
END $$;
COMMENT ON FUNCTION keep_order IS 'A claim takes a turn and a number; an end wakes the next job.';
REVOKE ALL ON FUNCTION keep_order FROM PUBLIC;

CREATE OR REPLACE FUNCTION wake_next(destination uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(id)
    FROM export_jobs
    WHERE status = 'Queued'
      AND id IN (
          turn_holder(destination),
          (
              SELECT id
              FROM export_jobs
              WHERE destination_id = destination AND status = 'Queued'
              ORDER BY created_at, id LIMIT 1
          )
      );
    -- The job of a set sends its file last.
    PERFORM wake_set(oldest.id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at, id LIMIT 1
    ) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.id);
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';
REVOKE ALL ON FUNCTION wake_next FROM PUBLIC;

CREATE OR REPLACE FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = job) FOR UPDATE;
    released := EXISTS (
        SELECT FROM export_jobs AS holder
        WHERE id = turn_holder(turn.destination_id)
          AND coalesce(replaces_job_id, id) = turn.original_job_id
          AND status NOT IN ('Queued', 'Running', 'Delivering')
          AND NOT job_is_held(holder)
    );
    number := turn.serial;
    given_back := CASE WHEN released THEN give_back_serial(turn) ELSE false END;
    IF released THEN
        UPDATE turns
        SET released_by = who, serial = CASE WHEN NOT given_back THEN serial END
        WHERE original_job_id = turn.original_job_id;
        -- The next job's name has the same number in it.
        DELETE FROM final_names
        WHERE given_back
          AND NOT reused
          AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(turn.destination_id);
    END IF;
END $$;
COMMENT ON FUNCTION release_turn IS 'Lets later jobs pass a key that has ended without being delivered.';
REVOKE ALL ON FUNCTION release_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_turn TO waybill_api;

CREATE OR REPLACE FUNCTION arrival_of(job export_jobs, OUT arrival text, OUT reason text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    reason := CASE WHEN job.publish_intended_at IS NOT NULL THEN 'fence'
                   -- Without its events, nothing shows that a job's file did not arrive.
                   WHEN job.purged_at IS NOT NULL THEN 'purged' END;
    IF reason IS NULL THEN
        reason := CASE
            WHEN EXISTS (
                SELECT FROM public.export_attempt_events AS event
                WHERE event.job_id = job.id
                  AND event.attempt_id = job.attempt_id
                  AND (
                      event.detail @> '{"conclusion": "temporary_taken"}'
                      OR event.detail @> '{"proof": {"code": "temporary_taken"}}'
                  )
            ) THEN 'temporary_taken'
            WHEN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true) THEN 'history_lost'
            WHEN job.status = 'Completed' THEN 'stated'
            WHEN job.status IN ('Delivering', 'OutcomeUnknown') THEN 'unsettled'
            WHEN job.failure_reason = 'OriginalDelivered' THEN 'found'
            WHEN EXISTS (
                SELECT FROM public.export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says'
            ) THEN 'answered'
        END;
    END IF;
    arrival := CASE
        WHEN job.status = 'Completed' THEN 'certainly'
        WHEN reason IS NOT NULL THEN 'possibly'
        ELSE 'never'
    END;
END $$;
COMMENT ON FUNCTION arrival_of IS
    'Whether a job shows that its delivery has never, possibly or certainly arrived, and the first reason for that.';

CREATE OR REPLACE FUNCTION arrival_of_delivery(tenant uuid, key text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(arrival = 'certainly') THEN 'certainly'
            WHEN bool_or(arrival = 'possibly') THEN 'possibly'
            ELSE 'never'
        END
        FROM public.export_jobs AS job, public.arrival_of(job)
        WHERE job.tenant_id = tenant AND job.delivery_key = key
    );
END $$;
COMMENT ON FUNCTION arrival_of_delivery IS 'The strongest answer of arrival_of among the jobs of a delivery key.';

CREATE OR REPLACE VIEW unclear_answers AS
SELECT DISTINCT ON (look.destination_id, subject) 'unclear_answer' AS kind, look.destination_id, look.job_id, subject
FROM looks AS look, jsonb_array_elements_text(look.last_found -> 'not_understood') AS subject
WHERE look.last_found ? 'not_understood'
  AND (look.ended_at IS NULL OR look.ended_at > statement_timestamp() - interval '7 days')
ORDER BY look.destination_id, subject, look.job_id DESC;
COMMENT ON VIEW unclear_answers IS
    'Files that fit the pattern of the partner''s answers and count for no delivery, each once, with the newest job '
    'whose latest look saw it. A week after the last look, condition_facts reports it instead.';
GRANT SELECT ON unclear_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION job_ahead_for_name(job export_jobs, final_name text) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A destination that keeps the order has a line already.
    -- And those who wait for a name wait for the key that holds it.
    IF EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND rules ? 'in_order')
       OR EXISTS (SELECT FROM public.final_names WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)
    THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT job_id
        FROM public.name_waits
        WHERE destination_id = job.destination_id
          AND name = final_name
          AND (due_at, job_id) < (public.first_due(job), job.id)
        ORDER BY due_at, job_id LIMIT 1
    );
END $$;
COMMENT ON FUNCTION job_ahead_for_name IS 'The oldest job that waits for this name, if it is older than the given job.';

CREATE OR REPLACE FUNCTION wait_for_name(job uuid, attempt uuid, final_name text, seen jsonb, delay double precision) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO name_waits (job_id, destination_id, name, due_at, attempt_count, file, next_check_at)
    SELECT id, destination_id, final_name, first_due(own), attempt_count, seen,
           clock_timestamp() + make_interval(secs => delay)
    FROM export_jobs AS own
    WHERE id = job AND attempt_id = attempt AND status = 'Running'
    FOR SHARE
    ON CONFLICT (job_id) DO UPDATE
    SET name = excluded.name, attempt_count = excluded.attempt_count, file = excluded.file, checks = 1,
        checked_at = excluded.checked_at, next_check_at = excluded.next_check_at
$$;
COMMENT ON FUNCTION wait_for_name IS 'Puts a job into the line for a name, while this attempt owns it.';
REVOKE ALL ON FUNCTION wait_for_name FROM PUBLIC;
GRANT EXECUTE ON FUNCTION wait_for_name TO waybill_worker;

CREATE OR REPLACE FUNCTION prolong_name_wait(job uuid, delay double precision) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE name_waits
    SET checks = checks + 1, checked_at = clock_timestamp(),
        next_check_at = clock_timestamp() + make_interval(secs => delay)
    WHERE job_id = job
$$;
COMMENT ON FUNCTION prolong_name_wait IS 'Records that the file is still there, and when to ask again.';
REVOKE ALL ON FUNCTION prolong_name_wait FROM PUBLIC;
GRANT EXECUTE ON FUNCTION prolong_name_wait TO waybill_worker;

CREATE OR REPLACE FUNCTION end_name_wait(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended name_waits;
BEGIN
    DELETE FROM name_waits WHERE job_id = changed.id RETURNING * INTO ended;
    IF FOUND THEN
        PERFORM wake_job(job_id)
        FROM (
            SELECT job_id
            FROM name_waits
            WHERE destination_id = ended.destination_id AND name = ended.name
            ORDER BY due_at, job_id LIMIT 1
        ) AS oldest;
    END IF;
END $$;
COMMENT ON FUNCTION end_name_wait IS
    'Takes a job out of the line for its name, and wakes the next. An edit may give the job another name.';
REVOKE ALL ON FUNCTION end_name_wait FROM PUBLIC;

CREATE OR REPLACE FUNCTION name_wait_conditions(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    wait public.name_waits;
    waiter public.export_jobs;
BEGIN
    IF job.status <> 'Queued' OR NOT EXISTS (SELECT FROM public.name_waits WHERE destination_id = job.destination_id)
    THEN
        RETURN '{}';
    END IF;
    SELECT * INTO wait
    FROM public.name_waits
    WHERE job_id = ANY (job.id || ARRAY(SELECT id FROM public.export_jobs WHERE member_of = job.id));
    SELECT * INTO waiter FROM public.export_jobs WHERE id = wait.job_id;
    IF waiter.status IS DISTINCT FROM 'Queued' THEN
        RETURN '{}';
    END IF;
    RETURN jsonb_build_object('name_wait', jsonb_build_object(
        'name', wait.name, 'checks', wait.checks, 'checked_at', wait.checked_at, 'next_check_at', wait.next_check_at,
        'file', CASE WHEN wait.attempt_count = waiter.attempt_count THEN wait.file END,
        'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                  FROM public.export_jobs WHERE id = (SELECT public.job_ahead_for_name(waiter, wait.name)))));
END $$;
COMMENT ON FUNCTION name_wait_conditions IS
    'What the wait for a name adds to a queued job''s conditions. The job of a set waits with its members.';

CREATE OR REPLACE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT greatest(created_at, not_before)
        FROM public.export_jobs
        WHERE id = coalesce(job.resends, job.replaces_job_id, job.id)
    );
END $$;
COMMENT ON FUNCTION first_due IS
    'When the original of this job''s key could start. Of two deliveries, the one with the later time is the newer.';

CREATE OR REPLACE FUNCTION name_digest(directory text, folded_name text) RETURNS text LANGUAGE sql STABLE
    RETURN '/' || encode(sha256(convert_to(directory || '/' || folded_name, 'UTF8')), 'hex');
COMMENT ON FUNCTION name_digest IS
    'What stands for the name of a purged piece, beside an empty directory. No real name has a slash in its last part.';

CREATE OR REPLACE FUNCTION guard_final_names() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.folded_name = public.name_digest(OLD.directory, OLD.folded_name) THEN
        RETURN NEW;
    END IF;
    -- Overlapping name spaces have a row each, so no row's lock puts their writers in order.
    PERFORM pg_advisory_xact_lock(hashtext(NEW.directory), hashtext(NEW.folded_name));
    IF EXISTS (
        SELECT FROM public.final_names AS held
        WHERE (held.directory, held.folded_name) IN (
                  (NEW.directory, NEW.folded_name), ('', public.name_digest(NEW.directory, NEW.folded_name))
              )
          AND public.name_spaces_overlap(held.endpoint, NEW.endpoint)
          AND (held.tenant_id, held.delivery_key) <> (NEW.tenant_id, NEW.delivery_key)
          AND (
              public.name_is_busy(held)
              OR NOT (
                  (NEW.reused AND public.name_is_handed_on(held))
                  -- A resend takes the name of the delivery that it repeats.
                  OR (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = NEW.job_id)
                      = (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = held.job_id)
              )
          )
    ) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_final_names IS
    'Hands a final name to another delivery key only where both contracts say that names are reused, and every job of '
    'its holder is settled.';

CREATE OR REPLACE FUNCTION record_final_name_use() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.final_name_uses (job_id, endpoint, directory, folded_name, sha256)
    SELECT id, NEW.endpoint, NEW.directory, NEW.folded_name, expected_file_sha256
    FROM public.export_jobs
    WHERE id = NEW.job_id
    ON CONFLICT (job_id) DO NOTHING;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION record_final_name_use IS
    'Keeps a final name''s earlier users, which the update of its holder overwrites.';

CREATE OR REPLACE FUNCTION blocking_file(job export_jobs)
    RETURNS TABLE (name text, bytes bigint, sha256 bytea, seen_at timestamptz, adopted_by text, overtaken boolean)
    LANGUAGE sql STABLE AS $$
    SELECT seen.*,
           (
               SELECT adopted.adopted_by
               FROM public.adopted_files AS adopted
               WHERE adopted.destination_id = job.destination_id
                 AND adopted.recorded_at > seen.seen_at
                 AND (adopted.name, adopted.bytes, adopted.sha256)
                     IS NOT DISTINCT FROM (seen.name, seen.bytes, seen.sha256)
               ORDER BY adopted.id LIMIT 1
           ),
           EXISTS (
               SELECT FROM public.export_jobs AS later
               WHERE later.destination_id = job.destination_id
                 AND later.created_at > job.created_at
                 AND later.status = 'Completed'
                 AND later.expected_file_name = seen.name
                 AND later.delivery_authorized_at > seen.seen_at
           )
    FROM (
        SELECT detail #>> '{look,at}' AS name, (detail #>> '{look,bytes}')::bigint AS bytes,
               decode(detail #>> '{look,sha256}', 'hex') AS sha256, recorded_at AS seen_at
        FROM public.export_attempt_events
        WHERE job.failure_reason = 'FinalNameOccupied'
          AND job_id = job.id
          AND attempt_id = job.attempt_id
          AND detail #>> '{look,kind}' IN ('file', 'unknown')
          AND detail #>> '{look,bytes}' IS NOT NULL
        ORDER BY id LIMIT 1
    ) AS seen
    WHERE EXISTS (
        SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}'
    )
$$;
COMMENT ON FUNCTION blocking_file IS
    'The file under a reused name that made a job fail as FinalNameOccupied, and who has adopted it since. overtaken: '
    'a later job has been delivered under that name.';

CREATE OR REPLACE FUNCTION judge_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    due record;
    is_missed boolean;
BEGIN
    FOR due IN
        SELECT tenant_id, delivery_key, original_job_id
        FROM deliveries
        WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
        LIMIT 500
        FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key)
            OR EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = key.tenant_id
                  AND delivery_key = key.delivery_key
                  AND publish_intended_at > key.deadline
            )
            OR (
                key.last_piece IS NOT NULL
                AND (
                    SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = key.original_job_id
                ) > key.deadline
            ) IS TRUE
        WHERE tenant_id = due.tenant_id AND delivery_key = due.delivery_key
        RETURNING deadline_missed
        INTO is_missed;
        -- A trigger leaves out the deliveries that are held after a restore.
        CONTINUE WHEN NOT FOUND OR NOT is_missed;
        PERFORM announce(
            'job.deadline_missed', tenant_id, destination_id, id,
            jsonb_build_object('status', status, 'delivery_key', delivery_key)
        )
        FROM export_jobs
        WHERE id = due.original_job_id;
        RETURN NEXT due.original_job_id;
    END LOOP;
END $$;
COMMENT ON FUNCTION judge_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
REVOKE ALL ON FUNCTION judge_deadlines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_deadlines TO waybill_recovery;

CREATE OR REPLACE FUNCTION follow_expected_files(destination uuid, wanted jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE retirements SET expected = wanted WHERE destination_id = destination;
    IF FOUND OR wanted IS NULL THEN
        DELETE FROM expected_files WHERE destination_id = destination;
        RETURN;
    END IF;
    INSERT INTO expected_files AS known (destination_id, definition)
    VALUES (destination, wanted)
    ON CONFLICT (destination_id) DO UPDATE
    SET definition = wanted, since = excluded.since, due_at = NULL, counts_from = NULL
    WHERE known.definition <> wanted;
END $$;
COMMENT ON FUNCTION follow_expected_files IS
    'Records what the version in force expects. Changed times apply from now on.';
REVOKE ALL ON FUNCTION follow_expected_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION follow_expected_files TO waybill_worker;

CREATE OR REPLACE FUNCTION expected_delivery(destination uuid, later_than timestamptz, until timestamptz, due timestamptz)
RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT delivery_key
    FROM (
        SELECT *
        FROM public.export_jobs
        WHERE destination_id = destination
          AND created_at > later_than
          AND created_at <= until
          AND occurrence IS NULL
          AND not_before IS NULL
        UNION ALL
        SELECT *
        FROM public.export_jobs
        WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination)
          AND destination_id = destination
          AND (occurrence IS NOT NULL OR not_before IS NOT NULL)
          AND coalesce(occurrence, greatest(created_at, not_before)) > later_than
          AND coalesce(occurrence, greatest(created_at, not_before)) <= until
        UNION ALL
        SELECT one.*
        FROM public.deliveries
        JOIN public.export_jobs AS one ON one.id = original_job_id
        WHERE deliveries.tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination)
          AND deadline = due
          AND destination_id = destination
    ) AS job
    WHERE replaces_job_id IS NULL
      AND member_of IS NULL
      AND piece_of IS NULL
      AND resends IS NULL
      AND status NOT IN ('Canceled', 'Stopped')
      -- A job that was due before this time began is an earlier file.
      AND NOT EXISTS (
          SELECT FROM public.deliveries
          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than
      )
    ORDER BY created_at LIMIT 1
$$;
COMMENT ON FUNCTION expected_delivery IS
    'The key of the delivery that counts as an expected file: the first that starts in this time, or has the due time '
    'as its deadline, and was not canceled.';
GRANT EXECUTE ON FUNCTION expected_delivery TO waybill_api, waybill_reader, waybill_recovery;

CREATE OR REPLACE FUNCTION match_expected_files() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    missing record;
BEGIN
    -- One host at a time, because each locks several deliveries.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('waybill expected files', 0)) THEN
        RETURN;
    END IF;
    PERFORM give_deadline(destination_id, key, due_at)
    FROM expected_files, expected_delivery(destination_id, counts_from, due_at, due_at) AS key
    WHERE key IS NOT NULL;
    FOR missing IN
        SELECT problems.*, key
        FROM problems, expected_delivery(destination_id, counts_from, counts_until, due_at) AS key
        WHERE delivery_key IS NULL AND closed_at IS NULL AND key IS NOT NULL
        FOR UPDATE OF problems SKIP LOCKED
    LOOP
        PERFORM give_deadline(missing.destination_id, missing.key, missing.due_at);
        -- The problem goes on as that of the late delivery, so that it ends only when the file has arrived.
        DELETE FROM problems WHERE id = missing.id;
        INSERT INTO problems AS known (
            id, tenant_id, destination_id, delivery_key, due_at, opened_at, state, why, incidents
        )
        VALUES (
            missing.id, missing.tenant_id, missing.destination_id, missing.key, missing.due_at, missing.opened_at,
            missing.state, missing.why, missing.incidents
        )
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET incidents = known.incidents || excluded.incidents, why = coalesce(known.why, excluded.why);
    END LOOP;
END $$;
COMMENT ON FUNCTION match_expected_files IS
    'Ties each expected file that is coming or missing to the job that has been created for it.';
REVOKE ALL ON FUNCTION match_expected_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION match_expected_files TO waybill_recovery;

CREATE OR REPLACE FUNCTION advance_expected_file(
    destination uuid, seen_definition jsonb, seen_due timestamptz, next_due timestamptz, next_from timestamptz
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    passed expected_files;
    key text;
BEGIN
    SELECT * INTO passed FROM expected_files
    WHERE destination_id = destination AND definition = seen_definition AND due_at IS NOT DISTINCT FROM seen_due
      AND coalesce(due_at <= clock_timestamp(), true) AND NOT installation_is_held()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE expected_files
    SET since = coalesce(due_at, since), due_at = next_due, counts_from = next_from
    WHERE destination_id = destination;
    IF passed.due_at IS NULL THEN
        RETURN;
    END IF;
    key := expected_delivery(destination, passed.counts_from, next_from, passed.due_at);
    IF key IS NOT NULL THEN
        PERFORM give_deadline(destination, key, passed.due_at);
    ELSE
        INSERT INTO problems (tenant_id, destination_id, due_at, counts_from, counts_until)
        SELECT tenant_id, id, passed.due_at, passed.counts_from, next_from
        FROM destinations
        WHERE id = destination AND enabled;
    END IF;
END $$;
COMMENT ON FUNCTION advance_expected_file IS
    'Moves on to the next expected file, once for all hosts. If the file that was due has no job, that opens a '
    'problem, except at a disabled destination.';
REVOKE ALL ON FUNCTION advance_expected_file FROM PUBLIC;
GRANT EXECUTE ON FUNCTION advance_expected_file TO waybill_recovery;

CREATE OR REPLACE FUNCTION incident_files(incident bigint, has_ended boolean) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'count', count(*),
        'destinations', count(DISTINCT problem.destination_id),
        -- At the end, the files that never arrived come first.
        'files', (array_agg(
            jsonb_build_object(
                'tenant', problem.tenant_id,
                'tenant_name', CASE
                    WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM public.destinations)
                        THEN coalesce(destinations.tenant_name, problem.tenant_id::text)
                END,
                'destination', problem.destination_id,
                'destination_name', destinations.name,
                'job', job.id,
                'delivery_key', problem.delivery_key,
                'file', job.expected_file_name,
                'outcome', problem.closed_as,
                'time_zone', destinations.rules -> 'time_zone',
                'created_at', (
                    SELECT created_at
                    FROM public.export_jobs
                    WHERE id = coalesce(job.member_of, job.replaces_job_id, job.id)
                )
            )
            ORDER BY problem.closed_as = 'delivered', problem.opened_at
        ))[:10]
    )
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
COMMENT ON FUNCTION incident_files IS 'Counts the problems of an incident for its event, and names the first ten.';
REVOKE ALL ON FUNCTION incident_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION incident_approvals(incident bigint) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT one, row_number() OVER (ORDER BY one.created_at) AS place
            FROM export_jobs AS one
            WHERE id IN (
                SELECT substring(finding FROM '\(job ([0-9a-f-]{36})\)$')::uuid
                FROM findings
                WHERE incident_id = incident
            )
              AND id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export'))
        )
        SELECT jsonb_build_object(
            'count', count(*),
            'destinations', count(DISTINCT (one).destination_id),
            'approvals', ARRAY(
                SELECT jsonb_build_object(
                    'tenant', tenant_id,
                    'tenant_name', CASE
                        WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM destinations)
                            THEN coalesce(tenant_name, tenant_id::text)
                    END,
                    'destination', id,
                    'destination_name', name,
                    'time_zone', rules -> 'time_zone',
                    'job', (one).id,
                    'delivery_key', (one).delivery_key,
                    'created_at', (
                        SELECT created_at
                        FROM export_jobs AS original
                        WHERE original.id = coalesce((one).replaces_job_id, (one).id)
                    ),
                    'rows', totals -> 'rows',
                    'sums', totals -> 'sums',
                    'waits_because', coalesce(
                        (SELECT waits_because FROM kept_files WHERE job_id = (one).id),
                        (SELECT why FROM small_exports WHERE job_id = (one).id AND approved_by IS NULL)
                    )
                )
                FROM (SELECT * FROM waiting WHERE place <= 10) AS first
                JOIN destinations ON id = (one).destination_id, totals_of_job(one) AS totals
                ORDER BY place
            )
        )
        FROM waiting
    );
END $$;
COMMENT ON FUNCTION incident_approvals IS
    'Counts the jobs of an incident that still await an approval, and describes the first ten.';
REVOKE ALL ON FUNCTION incident_approvals FROM PUBLIC;

CREATE OR REPLACE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL, destinations)::findings
        FROM jsonb_to_recordset(all_found) AS one (
            "check" text, subject text, finding text, advice text, destinations uuid[]
        )
    );
    shrunk bigint[];
    added record;
    joined bigint;
BEGIN
    PERFORM lock_incidents();
    WITH gone AS (
        DELETE FROM findings
        WHERE (check_name, subject) IN (
            SELECT check_name, subject FROM findings EXCEPT SELECT check_name, subject FROM unnest(present)
        )
        RETURNING incident_id
    )
    SELECT array_agg(DISTINCT incident_id)
    INTO shrunk
    FROM gone;
    UPDATE findings AS known SET finding = changed.finding, destinations = changed.destinations
    FROM (SELECT check_name, subject, finding, destinations FROM unnest(present)
          EXCEPT SELECT check_name, subject, finding, destinations FROM findings) AS changed
    WHERE (known.check_name, known.subject) = (changed.check_name, changed.subject);
    FOR added IN
        SELECT check_name, jsonb_agg(subject) AS subjects
        FROM (
            SELECT check_name, subject FROM unnest(present) EXCEPT SELECT check_name, subject FROM findings
        ) AS unknown
        GROUP BY check_name
    LOOP
        -- An incident whose findings are all gone does not lend its age to a new one.
        SELECT id
        INTO joined
        FROM incidents
        WHERE tenant_id IS NULL
          AND cause = added.check_name
          AND announced IS NULL
          AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why)
            SELECT check_name, advice
            FROM unnest(present)
            WHERE check_name = added.check_name
            LIMIT 1
            RETURNING id
            INTO joined;
        END IF;
        INSERT INTO findings
        SELECT check_name, subject, finding, advice, joined, destinations
        FROM unnest(present)
        WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- "Ends tomorrow" that turns into "has ended" is no reason for an all-clear.
        UPDATE incidents
        SET successor_id = joined,
            announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk) OR successor_id = ANY (shrunk)) AND cause = added.check_name AND announced IS NOT NULL;
    END LOOP;
END $$;
COMMENT ON FUNCTION record_findings IS
    'Makes these the findings on record. Each new one joins an incident of its check that is not announced yet.';
REVOKE ALL ON FUNCTION record_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_findings TO waybill_recovery;

CREATE OR REPLACE FUNCTION announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own open_problems;
    joined bigint;
    joint bigint;
BEGIN
    PERFORM lock_incidents();
    PERFORM FROM problems WHERE id = problem FOR UPDATE;
    SELECT * INTO own FROM open_problems
    WHERE id = problem AND state = seen_state AND job_id IS NOT DISTINCT FROM seen_job AND NOT is_announced;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT id, joint_id
    INTO joined, joint
    FROM incidents AS incident
    WHERE tenant_id = own.tenant_id
      AND cause = of_cause
      AND (
          announced IS NULL
          -- What was announced covers only the destinations that it had, and not a cause that returns after files got
          -- through.
          OR (
              EXISTS (
                  SELECT FROM problems
                  WHERE incidents @> ARRAY[incident.id] AND destination_id = own.destination_id AND closed_at IS NULL
              )
              AND (
                  grown_at > clock_timestamp() - interval '1 hour'
                  OR NOT EXISTS (
                      SELECT FROM export_jobs
                      WHERE destination_id = own.destination_id
                        AND created_at > incident.grown_at
                        AND status = 'Completed'
                  )
              )
          )
      )
    ORDER BY id DESC LIMIT 1;
    IF FOUND THEN
        UPDATE incidents SET grown_at = clock_timestamp() WHERE id = joined;
    ELSE
        INSERT INTO incidents (tenant_id, cause, state, why)
        VALUES (own.tenant_id, of_cause, seen_state, reason)
        RETURNING id
        INTO joined;
    END IF;
    UPDATE problems
    SET state = seen_state, job_id = seen_job, why = reason, destination_id = own.destination_id,
        incidents = array_remove(array_remove(incidents, joined), joint) || array_remove(ARRAY[joint, joined], NULL)
    WHERE id = problem;
    PERFORM announce(
        'problem.opened', own.tenant_id, own.destination_id, seen_job,
        jsonb_build_object('delivery_key', own.delivery_key, 'problem', problem, 'state', seen_state, 'why', reason)
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION announce_problem IS
    'Announces a problem, if it is still as the watcher saw it, and adds it to the incident of its cause.';
REVOKE ALL ON FUNCTION announce_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_problem TO waybill_recovery;

CREATE OR REPLACE FUNCTION message_type(event_type text, incident jsonb) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE
        -- A request for an approval is no fault, so it needs no all-clear.
        WHEN incident ? 'approvals' THEN CASE event_type WHEN 'incident.opened' THEN 'approval.requested' END
        ELSE event_type
    END
$$;
COMMENT ON FUNCTION message_type IS
    'The type to which a channel of mail or chat must subscribe to get this event. It is null if none gets it.';
REVOKE ALL ON FUNCTION message_type FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_incident(what text, incident incidents, told jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    tenant uuid := coalesce(incident.tenant_id, nobody);
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, coalesce((told #>> '{files,0,destination}')::uuid, nobody), (told #>> '{files,0,job}')::uuid,
            jsonb_build_object('why', incident.why, 'incident', told - 'subjects'))
    RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks
    WHERE coalesce(tenant_id, tenant) = tenant
      AND CASE kind
          WHEN 'notify' THEN message_type(what, told) = ANY (types) AND incident.joint_id IS NULL
          ELSE what = ANY (types) AND incident.tenant_id IS DISTINCT FROM nobody
      END;
    RETURN event;
END $$;
COMMENT ON FUNCTION announce_incident IS
    'Writes the event of an incident. Mail and chat get a joint incident in place of its parts, and webhooks get only '
    'the parts.';
REVOKE ALL ON FUNCTION announce_incident FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_incidents(quiet interval, longest interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    told jsonb;
    due text[];
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id IN (ended.id, ended.successor_id))
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        told := incident.announced || jsonb_build_object(
            'outcomes', coalesce(
                (
                    SELECT jsonb_object_agg(closed_as, count)
                    FROM (
                        SELECT closed_as, count(*)
                        FROM problems
                        WHERE incidents @> ARRAY[incident.id]
                        GROUP BY closed_as
                    ) AS counted
                ),
                (
                    SELECT jsonb_build_object('acknowledged', count(*))
                    FROM acknowledged_findings
                    WHERE check_name = incident.cause
                      AND until > clock_timestamp()
                      AND subject IN (SELECT jsonb_array_elements_text(incident.announced -> 'subjects'))
                    HAVING count(*) > 0
                ),
                '{}'
            )
        );
        IF incident.tenant_id IS NOT NULL THEN
            told := told || incident_files(incident.id, true);
        END IF;
        PERFORM announce_incident('incident.closed', incident, told);
    END LOOP;
    due := ARRAY(
        SELECT cause
        FROM incidents
        -- After a restore, a file that is recorded as failed may have been delivered since.
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_is_held()
        GROUP BY cause
        HAVING min(opened_at) <= clock_timestamp() - longest OR max(grown_at) <= clock_timestamp() - quiet
    );
    WITH joint AS (
        INSERT INTO incidents (tenant_id, cause, state, why)
        SELECT nobody, cause, min(state), min(why) FROM incidents
        WHERE announced IS NULL AND tenant_id <> nobody AND cause = ANY (due) GROUP BY cause HAVING count(*) > 1
        RETURNING id, cause),
    part AS (
        UPDATE incidents SET joint_id = joint.id FROM joint
        WHERE announced IS NULL AND tenant_id <> nobody AND incidents.cause = joint.cause
        RETURNING incidents.id, joint_id)
    UPDATE problems SET incidents = ARRAY(SELECT joint_id FROM part WHERE part.id = ANY (incidents)) || incidents
    WHERE incidents && ARRAY(SELECT id FROM part) AND EXISTS (SELECT FROM part);
    FOR incident IN
        SELECT *
        FROM incidents
        WHERE announced IS NULL
          AND CASE WHEN tenant_id IS NULL THEN opened_at <= clock_timestamp() - longest ELSE cause = ANY (due) END
        ORDER BY id
    LOOP
        IF incident.tenant_id IS NULL THEN
            SELECT jsonb_build_object(
                'check', incident.cause,
                'count', count(*),
                'findings', (array_agg(finding ORDER BY finding))[:10],
                'subjects', array_agg(subject)
            )
            INTO told
            FROM findings
            WHERE incident_id = incident.id;
            IF incident.cause IN ('approval', 'small_export') THEN
                told := told || incident_approvals(incident.id);
            END IF;
        ELSE
            told := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- Its last problem was dismissed just now, or its last file approved.
        CONTINUE WHEN told ->> 'count' = '0';
        told := told || jsonb_build_object('id', incident.id);
        UPDATE incidents
        SET announced = told, event_id = announce_incident('incident.opened', incident, told)
        WHERE id = incident.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION announce_incidents IS
    'Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that '
    'are older than the longest time. An event about the installation has the nil id as its tenant and destination.';
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

CREATE OR REPLACE FUNCTION tell_open_incidents() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    added text[] := ARRAY(SELECT unnest(NEW.types) EXCEPT SELECT unnest(OLD.types) WHERE OLD.kind = 'notify');
BEGIN
    IF added <> '{}' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (
            SELECT id
            FROM events
            WHERE id IN (SELECT event_id FROM incidents WHERE joint_id IS NULL)
              AND message_type(type, detail -> 'incident') = ANY (added)
            ORDER BY id
        ) AS announcement;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION tell_open_incidents IS
    'Tells a new channel of the incidents that are open. Further failures from their causes make no message, so it '
    'would never hear of them.';

CREATE OR REPLACE FUNCTION send_test_message(of_channel text) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    event bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM webhooks WHERE kind = 'notify' AND name = of_channel AND types <> '{}') THEN
        RETURN NULL;
    END IF;
    INSERT INTO events (type, tenant_id, destination_id, detail)
    VALUES ('notify.test', nobody, nobody, '{}')
    RETURNING id
    INTO event;
    RETURN add_to_channel(event, 'notify:' || of_channel);
END $$;
COMMENT ON FUNCTION send_test_message IS
    'Puts a test message for a channel of mail or chat into the outbox. It returns null if there is no such channel.';
REVOKE ALL ON FUNCTION send_test_message FROM PUBLIC;
GRANT EXECUTE ON FUNCTION send_test_message TO waybill_api;

CREATE OR REPLACE FUNCTION answer_due_at(destination uuid, of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(sent_at + period) FROM answer_waits(destination, of_job)
            WHERE lacks_answer AND sent_at >= began_at);
END $$;
COMMENT ON FUNCTION answer_due_at IS
    'When the first answer that a job still lacks is due. It is null if it lacks none.';
REVOKE ALL ON FUNCTION answer_due_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION mark_overdue_answers() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
    since timestamptz;
    until timestamptz;
BEGIN
    SELECT destination_id, coalesce(overdue_noted_until, began_at)
    INTO destination, since
    FROM answer_folders
    WHERE coalesce(overdue_noted_until, began_at) < statement_timestamp() - interval '1 day'
      AND NOT installation_is_held()
    ORDER BY 2 LIMIT 1
    FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    until := least(since + interval '7 days', statement_timestamp());
    UPDATE quotes SET is_overdue = NULL WHERE kind = 'key' AND job_id = ANY (ARRAY(
        SELECT job_id FROM (SELECT job_id FROM quotes WHERE destination_id = destination AND is_overdue
                            AND until = statement_timestamp() ORDER BY authorized_at DESC LIMIT 5000) AS marked
        WHERE answer_due_at(destination, job_id) IS NULL));
    UPDATE quotes SET is_overdue = true WHERE kind = 'key' AND job_id = ANY (ARRAY(
        SELECT job FROM answer_waits(destination, NULL, since, until) WHERE lacks_answer AND sent_at >= began_at));
    UPDATE answer_folders SET overdue_noted_until = until WHERE destination_id = destination;
    RETURN true;
END $$;
COMMENT ON FUNCTION mark_overdue_answers IS
    'Brings the marks of one destination forward by up to a week. It returns false if all are less than a day old.';
REVOKE ALL ON FUNCTION mark_overdue_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION mark_overdue_answers TO waybill_recovery;

CREATE OR REPLACE FUNCTION long_unanswered_files(destination uuid) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    week_ago timestamptz := statement_timestamp() - interval '7 days';
    -- Whoever retires a destination accepts the answers that were already more than a week overdue.
    due_times tstzrange := tstzrange((
        SELECT max(recorded_at) - interval '7 days' FROM audit
        WHERE is_retired(destination) AND target = destination::text AND action = 'retire_destination'
          AND recorded_at < statement_timestamp()), week_ago);
BEGIN
    RETURN ARRAY(
        SELECT delivery_key
        FROM (SELECT job_id FROM quotes WHERE destination_id = destination AND is_overdue AND authorized_at < week_ago
              ORDER BY authorized_at DESC OFFSET 0) AS marked,
             LATERAL (SELECT delivery_key FROM export_jobs
                      WHERE id = job_id AND status = 'Completed' AND answer_due_at(destination, job_id) <@ due_times
                      LIMIT 1) AS job
        LIMIT 4);
END $$;
COMMENT ON FUNCTION long_unanswered_files IS
    'The keys of the four newest files whose answer is more than a week overdue.';
REVOKE ALL ON FUNCTION long_unanswered_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION announce_closed_problem(closed problems) RETURNS void
LANGUAGE sql AS $$
    SELECT public.announce(
        'problem.closed', closed.tenant_id, closed.destination_id, closed.job_id,
        jsonb_build_object('delivery_key', closed.delivery_key, 'problem', closed.id, 'state', closed.closed_as)
    )
    WHERE closed.why IS NOT NULL
$$;
COMMENT ON FUNCTION announce_closed_problem IS 'Announces the end of a problem, if its beginning was announced.';
REVOKE ALL ON FUNCTION announce_closed_problem FROM PUBLIC;

CREATE OR REPLACE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM settle_record(id)
    FROM (
        SELECT id
        FROM row_records
        WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts))
        ORDER BY id
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS known;
    -- An open problem of a dismissed file was about its rows.
    FOR ended IN
        SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
        FROM open_problems
        WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed')
        LIMIT 1000
    LOOP
        SELECT * INTO problem
        FROM problems
        WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL
        FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION close_problems IS
    'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
REVOKE ALL ON FUNCTION close_problems FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE OR REPLACE FUNCTION dismiss_problem(
    tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem
    FROM problems
    WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key)
    FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSIF named = of_set
       AND (SELECT status FROM export_jobs WHERE id = found_job) = 'Completed'
       AND EXISTS (SELECT FROM row_records WHERE destination_id = problem.destination_id)
       AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key AND status = 'Completed')
    THEN
        -- Ending an incomplete set must not write off the rows that were refused in one of its files.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems
        SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id
        RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (
            tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text,
            jsonb_build_object('reason', reason)
        );
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (
            SELECT state FROM delivery_state(tenant, problem.delivery_key)
        ) IN ('unknown', 'failed', 'rejected', 'overdue', 'rows_refused')
        THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS
    'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its '
    'job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

CREATE OR REPLACE FUNCTION totals_of(senders export_jobs[]) RETURNS TABLE (totals jsonb) LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(counted) || jsonb_build_object(
        'job', coalesce((last).member_of, (last).id),
        'delivery_key', owed_key(last),
        'at', time_of_leaving(last),
        'sums', CASE WHEN is_purged THEN '[]' ELSE (SELECT sums FROM sums_of(known)) END,
        'has_purged_sums', is_purged,
        'is_forgotten', cardinality(known) < cardinality(senders)
    )
    FROM (
        SELECT senders[cardinality(senders)] AS last,
               -- Such a job's row need not describe the file that has arrived.
               ARRAY(SELECT sender FROM unnest(senders) AS sender WHERE NOT delivery_forgotten) AS known
        OFFSET 0
    ) AS given
    CROSS JOIN LATERAL (
        SELECT EXISTS (SELECT FROM row_records WHERE purged_until IS NOT NULL) AND EXISTS (
            SELECT FROM unnest(known) AS sender, rows_carried_by(sender),
                   LATERAL (SELECT record_id, began_at FROM row_batches WHERE id = batch_id OFFSET 0) AS batch
            WHERE began_at <= (SELECT purged_until FROM row_records WHERE id = record_id)
        ) AS is_purged
        OFFSET 0
    ) AS purge
    CROSS JOIN LATERAL (
        SELECT coalesce(jsonb_agg(name ORDER BY place) FILTER (WHERE name IS NOT NULL), '[]') AS files,
               coalesce(jsonb_agg(DISTINCT reference) FILTER (WHERE reference IS NOT NULL), '[]') AS references,
               coalesce(jsonb_agg(DISTINCT approver) FILTER (WHERE approver IS NOT NULL), '[]') AS approved_by,
               sum(rows) AS rows,
               sum(accepted_rows) FILTER (WHERE result <> 'refused') AS accepted_rows,
               sum(CASE WHEN result = 'refused' THEN rows WHEN result <> 'received' THEN refused END) AS refused_rows,
               coalesce(bool_or(result = 'refused'), false) AS is_refused
        FROM (
            SELECT place, coalesce((job).expected_file_name, kept.name) AS name, reference_of(job) AS reference,
                   coalesce((job).row_count, kept.row_count) AS rows, said.result, said.accepted_rows,
                   CASE WHEN NOT said.is_disputed THEN said.refused_rows END AS refused,
                   coalesce(
                       kept.approved_by, (SELECT approved_by FROM small_exports WHERE job_id = (job).id)
                   ) AS approver
            FROM (SELECT unnest(known) AS job, generate_series(1, cardinality(known)) AS place) AS sender
            LEFT JOIN LATERAL (SELECT * FROM kept_files WHERE job_id = (job).id LIMIT 1) AS kept ON true
            LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (job).id LIMIT 1) AS said ON true
            OFFSET 0
        ) AS file
    ) AS counted
$$;
COMMENT ON FUNCTION totals_of IS
    'The names, rows, sums and approvers of some files of one delivery, which are given in their order. Sums of which '
    'a purge may have removed a part are left out.';
REVOKE ALL ON FUNCTION totals_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION totals_of_job(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    senders export_jobs[] := ARRAY(
        SELECT job FROM jobs_of_set(coalesce(own.replaces_job_id, own.id))
        WHERE own.member_of IS NULL AND (job).member_of IS NOT NULL ORDER BY place
    ) || own;
BEGIN
    RETURN (SELECT totals FROM totals_of(senders));
END $$;
COMMENT ON FUNCTION totals_of_job IS 'The totals of a job''s file, or of its whole set if it is the set''s own job.';
REVOKE ALL ON FUNCTION totals_of_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION compare_with_last(named uuid, most integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN jsonb_build_object(
        'own', totals_of_job(own),
        'earlier', ARRAY(
            SELECT totals_of_job(one)
            FROM (
                SELECT one
                FROM export_jobs AS one
                WHERE destination_id = own.destination_id
                  AND status = 'Completed'
                  AND member_of IS NULL
                  AND resends IS NULL
                  AND NOT delivery_forgotten
                  AND completed_by_pieces IS NULL
                  AND delivery_key <> own.delivery_key
                  -- One file of a set cannot be compared with whole sets.
                  AND own.member_of IS NULL
                ORDER BY created_at DESC, id DESC LIMIT most
            ) AS last
        )
    );
END $$;
COMMENT ON FUNCTION compare_with_last IS
    'The totals of a job''s file or set, and those of the latest deliveries of its destination.';
REVOKE ALL ON FUNCTION compare_with_last FROM PUBLIC;
GRANT EXECUTE ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION files_that_left(destination uuid, since timestamptz, before timestamptz)
RETURNS TABLE (job export_jobs, arrival text, may_be_twice boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one,
           CASE
               WHEN one.status <> 'Completed' THEN 'unknown'
               WHEN one.resends IS NULL THEN 'delivered'
               ELSE 'resent'
           END,
           key.senders > 1
    FROM export_jobs AS one,
         LATERAL (
             -- An original and its replacements are one file, which stands as the first of them that has arrived.
             SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_leaving(other)))[1] AS first,
                    count(*) AS senders
             FROM export_jobs AS other
             WHERE other.tenant_id = one.tenant_id
               AND other.delivery_key = one.delivery_key
               AND (
                   other.status IN ('Completed', 'OutcomeUnknown', 'Delivering')
                   OR (other.status = 'Failed' AND fate_of_rows(other) = 'in_doubt')
               )
         ) AS key
    WHERE one.destination_id = destination
      AND one.created_at < before
      AND one.completed_by_pieces IS NULL
      AND time_of_leaving(one) >= since
      AND time_of_leaving(one) < before
      AND key.first = one.id;
END $$;
COMMENT ON FUNCTION files_that_left IS 'The files that have reached a destination in this time, or may have.';
REVOKE ALL ON FUNCTION files_that_left FROM PUBLIC;

CREATE OR REPLACE FUNCTION line_of_run(run uuid, pieces bigint) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'job', id, 'delivery_key', delivery_key, 'files', '[]'::jsonb, 'references', '[]'::jsonb, 'pieces', pieces,
            'files_in_set', describe_pieces(one) -> 'total'
        )
        FROM export_jobs AS one
        WHERE id = run
    );
END $$;
COMMENT ON FUNCTION line_of_run IS 'What a statement says of a run in the place of its pieces'' names.';
REVOKE ALL ON FUNCTION line_of_run FROM PUBLIC;

CREATE OR REPLACE FUNCTION statement_of(destination uuid, since timestamptz, before timestamptz, most integer, by_run boolean)
RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET work_mem = '32MB' AS $$
BEGIN
    IF (
        SELECT count(*)
        FROM (
            SELECT FROM export_jobs AS one
            WHERE destination_id = destination
              AND status = 'Completed'
              AND member_of IS NULL
              AND completed_by_pieces IS NULL
              AND created_at < before
              AND time_of_leaving(one) >= since
              AND time_of_leaving(one) < before
            LIMIT most + 1
        ) AS first
    ) > most
    THEN
        RETURN NULL;
    END IF;
    RETURN (
        WITH gathered AS MATERIALIZED (
            SELECT arrival, max(time_of_leaving(job)) AS at, count(*) AS files,
                   array_agg(job ORDER BY time_of_leaving(job)) AS senders,
                   jsonb_build_object(
                       'arrival', arrival,
                       'may_be_twice', bool_or(may_be_twice),
                       'files_in_set', max(
                           (
                               SELECT nullif(count(*), 0) + 1
                               FROM export_jobs
                               WHERE member_of = (SELECT set_of(job)) AND replaces_job_id IS NULL
                           )
                       ),
                       'is_disputed', bool_or(
                           CASE
                               WHEN (SELECT is_disputed OR disputed_rows > 0 FROM job_answers WHERE job_id = (job).id)
                                   THEN true
                               WHEN latest_contradiction((job).id) IS NULL THEN false
                               ELSE (file_state((job).tenant_id, owed_key(job))).state = 'contradicted'
                           END
                       )
                   ) || coalesce(line_of_run(run, count(*)), '{}') AS about
            FROM files_that_left(destination, since, before),
                 LATERAL (SELECT CASE WHEN by_run THEN run_of(job) END AS run) AS piece
            GROUP BY run, CASE WHEN run IS NULL THEN owed_key(job) END, arrival
        ),
        line AS MATERIALIZED (SELECT arrival, at, files, totals || about AS told FROM gathered, totals_of(senders)),
        summed AS (
            SELECT arrival, query, currency, sum(rows) AS rows, sum(sent)::text AS sent,
                   sum(accepted)::text AS accepted, sum(refused)::text AS refused
            FROM line,
                 jsonb_to_recordset(told -> 'sums') AS one (
                     query text, currency text, rows bigint, sent numeric, accepted numeric, refused numeric
                 )
            GROUP BY arrival, query, currency
        )
        SELECT jsonb_build_object(
            'may_lack_files', was_lost_since(since),
            'deliveries', ARRAY(SELECT told FROM line ORDER BY at, told ->> 'delivery_key'),
            'totals', ARRAY(
                SELECT jsonb_build_object(
                    'arrival', arrival,
                    'files', sum(files),
                    'rows', sum((told ->> 'rows')::bigint),
                    'accepted_rows', sum((told ->> 'accepted_rows')::bigint),
                    'refused_rows', sum((told ->> 'refused_rows')::bigint),
                    'sums', ARRAY(
                        SELECT to_jsonb(summed) - 'arrival'
                        FROM summed
                        WHERE summed.arrival = line.arrival
                        ORDER BY query, currency
                    )
                )
                FROM line
                GROUP BY arrival
                ORDER BY arrival
            )
        )
    );
END $$;
COMMENT ON FUNCTION statement_of IS
    'The deliveries of a destination in this time, with their totals. Null if it has delivered more than the most '
    'that are asked for.';
REVOKE ALL ON FUNCTION statement_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION statement_of TO waybill_api, waybill_reader;

CREATE OR REPLACE FUNCTION obstacle_to_pieces(named uuid, attempt uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- A cancellation takes this lock too, so it either finds a piece or prevents it.
    SELECT * INTO own
    FROM export_jobs
    WHERE id = named AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    RETURN CASE
        WHEN own.id IS NULL OR job_is_held(own) THEN 'NotOwner'
        WHEN own.stop_request_id IS NOT NULL THEN 'StopRecorded'
        WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = named)
            THEN 'Canceled'
        WHEN keeping_rules_of(own) @> '{"approval": true}' THEN 'NeedsApproval'
    END;
END $$;
COMMENT ON FUNCTION obstacle_to_pieces IS 'Locks the job of a run, and says why this attempt must create no piece.';
REVOKE ALL ON FUNCTION obstacle_to_pieces FROM PUBLIC;

CREATE OR REPLACE FUNCTION plan_pieces(named uuid, attempt uuid, keys text[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    ELSIF EXISTS (
        SELECT FROM unnest(keys) AS key
        WHERE (SELECT true FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = key)
    ) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE deliveries
    SET last_piece = coalesce(last_piece, 0) + cardinality(keys),
        planned_pieces = (
            SELECT count(*) FROM export_jobs WHERE piece_of = original_job_id AND replaces_job_id IS NULL
        ) + cardinality(keys),
        pieces_built_at = (SELECT max(began_at) FROM row_batches WHERE job_id = named AND attempt_id = attempt)
    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    -- A piece that has given its rows back can never leave, and the piece that has them now may need its name.
    DELETE FROM final_names
    WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT held.ctid
            FROM final_name_uses AS used
            JOIN final_names AS held USING (endpoint, directory, folded_name, job_id)
            WHERE job_id = failed.id
        )
        FROM export_jobs AS failed
        WHERE destination_id = own.destination_id
          AND status = 'Failed'
          AND piece_of IS NOT NULL
          AND (
              SELECT bool_and(isempty(held)) FROM row_batches WHERE job_id = coalesce(failed.replaces_job_id, failed.id)
          )
    ));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION plan_pieces IS
    'Records that a build has made the pieces with these keys, before any of them is created.';
REVOKE ALL ON FUNCTION plan_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION plan_pieces TO waybill_worker;

CREATE OR REPLACE FUNCTION divide_batch(whole bigint, parts bigint[], starts integer[], until integer) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
BEGIN
    WITH moved AS (
        UPDATE row_entries
        SET batch_id = parts[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE batch_id = whole
          AND position >> 14 BETWEEN starts[1] >> 14 AND until >> 14
          AND position >= starts[1]
          AND position < until
        RETURNING key
    )
    SELECT coalesce(array_agg(key), '{}')
    INTO keys
    FROM moved;
    UPDATE row_amounts
    SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    UPDATE row_labels
    SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    IF EXISTS (SELECT FROM row_debts WHERE carried_by = whole) THEN
        UPDATE row_debts
        SET carried_by = parts[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE key = ANY (keys) AND carried_by + 0 = whole;
    END IF;
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = whole;
END $$;
COMMENT ON FUNCTION divide_batch IS
    'Moves consecutive rows of a batch to other batches, each of which begins at one of these positions.';
REVOKE ALL ON FUNCTION divide_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION add_pieces(named uuid, attempt uuid, pieces jsonb, keep_for interval) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    latest timestamptz := (
        SELECT not_after
        FROM deliveries
        WHERE tenant_id = own.tenant_id
          AND delivery_key = own.delivery_key
          AND (own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL)
    );
    positions int4range := int4range((pieces #>> '{0,start}')::integer, (pieces #>> '{-1,end}')::integer);
    here record := database_history();
    whole row_batches;
    piece record;
    part bigint;
    parts bigint[];
    starts integer[];
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    END IF;
    PERFORM FROM row_records
    WHERE destination_id = own.destination_id AND retired_at IS NULL
    ORDER BY id
    FOR NO KEY UPDATE;
    SELECT * INTO STRICT whole FROM row_batches WHERE job_id = named AND attempt_id = attempt;
    IF obstacle_of_rows(whole.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    IF pieces #>> '{0,serial}' IS NOT NULL THEN
        -- A person who states the last number takes this lock too.
        PERFORM pg_advisory_xact_lock(hashtextextended(own.destination_id::text, 2));
        -- These numbers are never given back, so a piece that a backup has still owns its number after a restore.
        UPDATE serial_numbers
        SET last = (pieces #>> '{-1,serial}')::bigint, spent_through = (pieces #>> '{-1,serial}')::bigint
        WHERE destination_id = own.destination_id
          AND (next_serial(destination_id, NULL)).number = (pieces #>> '{0,serial}')::bigint
          AND NOT serial_is_held(destination_id);
        IF NOT FOUND THEN
            RETURN 'CounterMovedOn';
        END IF;
    END IF;
    FOR piece IN
        SELECT gen_random_uuid() AS job, * FROM jsonb_to_recordset(pieces) AS one (
            key text, value text, serial bigint, start integer, "end" integer, taken integer, dropped integer,
            upload_id uuid, clear_upload_id uuid, name text, row_count bigint, is_encrypted boolean)
    LOOP
        PERFORM FROM uploads WHERE id = piece.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
        END IF;
        INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, piece_value)
        VALUES (own.tenant_id, piece.key, piece.job, latest, piece.value);
        INSERT INTO export_jobs (
            id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, created_at,
            woken_at, known_system, known_timeline, trace_parent, piece_of, built_by
        )
        VALUES (
            piece.job, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, piece.key,
            own.created_by, clock_timestamp(), clock_timestamp(), here.system, here.timeline, own.trace_parent,
            coalesce(own.replaces_job_id, named), own.built_by
        );
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, row_count, is_encrypted, is_fixed, keep, needs_second_person,
            serial
        )
        VALUES (
            piece.job, piece.upload_id, piece.clear_upload_id, piece.name, piece.row_count, piece.is_encrypted, true,
            keep_for, false, piece.serial
        );
        INSERT INTO turns (original_job_id, destination_id, serial, round, counted_on, day_serial, rows_before)
        SELECT piece.job, destination_id, piece.serial, round, counts.*
        FROM serial_numbers, next_counts(destination_id, time_in_names(named), piece.serial) AS counts
        WHERE destination_id = own.destination_id AND piece.serial IS NOT NULL;
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, send, began_at, built_at, scope_digest, since, counts_debts,
            period_end, source_time, rows_read, rows_taken, rows_dropped, has_debts
        )
        VALUES (
            whole.record_id, 'file', piece.job, attempt, whole.send, whole.began_at, whole.built_at, whole.scope_digest,
            whole.since, true, whole.period_end, whole.source_time, piece."end" - piece.start, piece.taken,
            piece.dropped, piece.dropped > 0
        )
        RETURNING id
        INTO part;
        INSERT INTO row_files (upload_id, batch_id, positions) VALUES (piece.upload_id, part, '{[0,)}');
        PERFORM add_wakeup(piece.job, own.priority, clock_timestamp());
        parts := parts || part;
        starts := starts || piece.start;
    END LOOP;
    PERFORM divide_batch(whole.id, parts, starts, upper(positions));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION add_pieces IS
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its number and its rows.';
REVOKE ALL ON FUNCTION add_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_pieces TO waybill_worker;

CREATE OR REPLACE FUNCTION undelivered_pieces(run uuid) RETURNS TABLE (original uuid, standing text, ended_at timestamptz)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT id, 'under_way', NULL::timestamptz
    FROM export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Delivering') AND replaces_job_id IS NULL
    UNION ALL
    SELECT first.id,
           CASE
               WHEN (shown).status <> 'Failed' THEN standing_of_piece(shown)
               WHEN fate_of_rows(shown) = 'in_doubt' THEN 'unknown'
               WHEN awaits_standing_order(shown) IS NOT NULL THEN 'under_way'
               ELSE standing_of_piece(shown)
           END,
           -- Evidence may show only later that a piece has not arrived.
           (
               SELECT coalesce(max(recorded_at), first.created_at)
               FROM export_attempt_events
               WHERE job_id = (shown).id AND kind <> 'DeliveryEvidence'
           )
    FROM export_jobs AS first,
         LATERAL (
             SELECT shown
             FROM export_jobs AS shown
             WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
             ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1
         ) AS latest
    WHERE first.piece_of = run
      AND first.status IN ('Failed', 'OutcomeUnknown', 'Canceled', 'Stopped', 'Rejected')
      AND first.replaces_job_id IS NULL
      AND (shown).status <> 'Completed';
END $$;
COMMENT ON FUNCTION undelivered_pieces IS
    'The pieces of a run that have not arrived, with the standing of each and the time at which it ended.';
REVOKE ALL ON FUNCTION undelivered_pieces FROM PUBLIC;

CREATE OR REPLACE FUNCTION next_step_of_run(own export_jobs, delivery deliveries, missing bigint) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
    run uuid := delivery.original_job_id;
    may_build boolean := NOT EXISTS (
        SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = own.id
    );
    has_pieces boolean := (
        SELECT rules @? '$.rows.queries.*.in_pieces' FROM destinations WHERE id = own.destination_id
    );
    rest record;
BEGIN
    SELECT bool_or(standing IN ('failed', 'unknown')) AS is_open, bool_or(is_carried) AS is_carried,
           bool_or(is_due AND ended_at > delivery.pieces_built_at) AS is_due,
           bool_or(
               standing = 'unsent'
               OR rows > 0
               OR (
                   standing = 'postponed'
                   AND EXISTS (
                       SELECT FROM row_batches AS batch,
                              LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
                       WHERE job_id = original
                         AND (
                             SELECT kind
                             FROM row_batches
                             WHERE id = (SELECT batch_id FROM row_entries WHERE key = entry.key AND is_current)
                         ) IS DISTINCT FROM 'file'
                       OFFSET 0
                   )
               )
           ) AS lacks_rows
    INTO rest
    FROM undelivered_pieces(run),
         LATERAL (
             SELECT count(*) AS rows, bool_or(is_carried) AS is_carried,
                    bool_or(NOT is_carried AND NOT needs_person) AS is_due
             FROM row_batches AS batch, rows_owed_by(batch)
             WHERE standing = 'postponed' AND job_id = original
         ) AS owed;
    -- Ten builds in a row without a delivery show that the API is more than busy.
    IF may_build
       AND (
           missing > 0
           OR (
               rest.is_due
               AND has_pieces
               AND 10 > (
                   SELECT count(*)
                   FROM row_batches
                   WHERE job_id = own.id
                     AND built_at > (
                         SELECT coalesce(max(publish_intended_at), '-infinity')
                         FROM export_jobs
                         WHERE piece_of = run AND status = 'Completed'
                     )
               )
           )
       )
    THEN
        RETURN 'build';
    ELSIF rest.is_open
       OR (
           may_build
           AND (
               rest.is_carried
               OR EXISTS (
                   -- Another run may have taken the rows of an interrupted build.
                   SELECT FROM batches_of_delivery(own.tenant_id, own.delivery_key) AS batch, rows_owed_by(batch)
                   WHERE is_carried AND NOT is_surplus
               )
           )
       )
    THEN
        RETURN 'wait';
    END IF;
    RETURN CASE WHEN missing > 0 OR rest.lacks_rows THEN 'end' ELSE 'complete' END;
END $$;
COMMENT ON FUNCTION next_step_of_run IS
    'What a queued run does once none of its pieces is under way: build, wait, complete, or end without being '
    'complete.';
REVOKE ALL ON FUNCTION next_step_of_run FROM PUBLIC;

CREATE OR REPLACE FUNCTION troubled_pieces(run export_jobs, most integer)
RETURNS TABLE (job uuid, delivery_key text, name text, state text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 5 AS $$
DECLARE
    problem uuid;
BEGIN
    FOR problem IN
        SELECT id
        FROM problems AS one
        WHERE tenant_id = run.tenant_id
          AND closed_at IS NULL
          AND destination_id = run.destination_id
          AND (
              SELECT piece_of
              FROM export_jobs AS piece
              WHERE tenant_id = one.tenant_id AND piece.delivery_key = one.delivery_key
              LIMIT 1
          ) = coalesce(run.replaces_job_id, run.id)
        ORDER BY opened_at
    LOOP
        RETURN QUERY
        SELECT one.job_id, one.delivery_key, (SELECT kept.name FROM kept_files AS kept WHERE job_id = one.job_id),
               one.state
        FROM open_problems AS one
        WHERE id = problem AND needs_person;
        most := most - FOUND::integer;
        EXIT WHEN most = 0;
    END LOOP;
END $$;
COMMENT ON FUNCTION troubled_pieces IS 'The first pieces of a run that need a person.';
REVOKE ALL ON FUNCTION troubled_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION troubled_pieces TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION describe_pieces(own export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    delivery deliveries := (
        SELECT one FROM deliveries AS one WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
    );
    run uuid := delivery.original_job_id;
    created record;
    rest record;
BEGIN
    IF delivery.last_piece IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT count(*) FILTER (WHERE replaces_job_id IS NULL) AS pieces,
           coalesce(sum(row_count) FILTER (WHERE status = 'Completed'), 0) AS rows
    INTO created
    FROM export_jobs
    WHERE piece_of = run;
    SELECT count(*) AS pieces, count(*) FILTER (WHERE standing = 'under_way') AS under_way,
           count(*) FILTER (WHERE standing = 'failed') AS failed,
           count(*) FILTER (WHERE standing = 'unknown') AS unknown,
           count(*) FILTER (WHERE standing = 'unsent') AS unsent,
           -- Later pieces have taken the place of these.
           count(*) FILTER (
               WHERE standing = 'postponed' AND (own.status = 'Completed' OR ended_at < delivery.pieces_built_at)
           ) AS followed
    INTO rest
    FROM undelivered_pieces(run);
    RETURN (to_jsonb(rest) - 'pieces' - 'followed') || jsonb_build_object(
        'total', greatest(delivery.planned_pieces, created.pieces) - rest.followed,
        'delivered', created.pieces - rest.pieces,
        'delivered_rows', created.rows,
        'last_number', delivery.last_piece,
        'has_begun', pieces_have_begun(run),
        'problems', ARRAY(SELECT to_jsonb(one) FROM troubled_pieces(own, 5) AS one),
        'next', CASE
            WHEN own.status <> 'Queued' THEN NULL
            WHEN rest.under_way > 0 THEN 'wait'
            ELSE next_step_of_run(own, delivery, delivery.planned_pieces - created.pieces)
        END
    );
END $$;
COMMENT ON FUNCTION describe_pieces IS
    'How far the pieces of a run have come, and what the run does next. Null for any other job.';
REVOKE ALL ON FUNCTION describe_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION state_with_pieces(tenant uuid, key text, OUT state text, OUT job uuid)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    run uuid := (
        SELECT original_job_id
        FROM deliveries
        WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL
    );
    pieces jsonb;
BEGIN
    SELECT own.state, own.job INTO state, job FROM delivery_state(tenant, key) AS own;
    IF state = 'delivered'
       AND EXISTS (
           SELECT FROM unread_results
           WHERE job_id = job
           UNION ALL
           SELECT FROM unread_results
           WHERE run IS NOT NULL AND run_id = run
       )
    THEN
        state := 'contradicted';
    END IF;
    IF run IS NULL THEN
        RETURN;
    END IF;
    pieces := (SELECT describe_pieces(one) FROM export_jobs AS one WHERE id = job);
    state := CASE
        WHEN pieces -> 'problems' <> '[]' THEN pieces #>> '{problems,0,state}'
        WHEN state NOT IN ('delivered', 'rows_settled') THEN state
        WHEN pieces -> 'under_way' <> '0' THEN 'waiting'
        WHEN pieces_owe_rows(run) THEN 'rows_to_follow'
        WHEN pieces -> 'unsent' <> '0'
            OR EXISTS (
                SELECT FROM export_jobs AS piece
                WHERE piece_of = run
                  AND (
                      SELECT true
                      FROM problems AS one
                      WHERE tenant_id = tenant
                        AND delivery_key = piece.delivery_key
                        AND closed_as = 'dismissed'
                        AND one.state = 'contradicted'
                      LIMIT 1
                  )
            ) THEN 'dismissed'
        ELSE state
    END;
END $$;
COMMENT ON FUNCTION state_with_pieces IS
    'The state of a delivery on a line that also stands for its pieces. Their problems are their own, so '
    'delivery_state leaves them out.';
REVOKE ALL ON FUNCTION state_with_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_with_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION without_value(words text, value text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE
    -- Masking the 2 in a date too would show which value it was.
    WHEN value ~ '^[0-9]{1,3}$' AND value = ANY (regexp_split_to_array(words, '[^0-9]+'))
        THEN regexp_replace(words, '(?<![0-9])' || value || '(?![0-9])', '***', 'g')
    ELSE replace(words, value, '***')
END;
COMMENT ON FUNCTION without_value IS 'A name with three stars in the place of a piece''s value.';

CREATE OR REPLACE FUNCTION piece_masks(ids uuid[], except_tenants uuid[]) RETURNS TABLE (clear text, masked text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    piece record;
BEGIN
    FOR piece IN
        SELECT job, piece_value AS value
        FROM export_jobs AS job,
             LATERAL (
                 SELECT piece_value FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                 OFFSET 0
             ) AS delivery
        WHERE id = ANY (ids || ARRAY(SELECT job_id FROM answer_parts WHERE answer_id = ANY (ids)))
          AND coalesce(piece_of, resends, replaces_job_id) IS NOT NULL
          AND tenant_id <> ALL (except_tenants)
          AND piece_value IS NOT NULL
    LOOP
        RETURN QUERY
        SELECT DISTINCT form, without_value(form, piece.value)
        FROM (
            VALUES (piece.value), ((piece.job).expected_file_name), (reference_of(piece.job))
            UNION ALL
            SELECT name FROM kept_files WHERE job_id = (piece.job).id
            UNION ALL
            SELECT (SELECT name FROM answers WHERE id = answer_id) FROM answer_parts WHERE job_id = (piece.job).id
        ) AS known (name),
             regexp_replace(name, '^.*/', '') AS base,
             unnest(ARRAY[name, base, regexp_replace(base, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')]) AS form
        -- The key names the job in commands, and has a short value in it only by chance.
        WHERE strpos(form, piece.value) > 0 AND form <> (piece.job).delivery_key;
    END LOOP;
END $$;
COMMENT ON FUNCTION piece_masks IS
    'The values of the pieces that these ids of jobs or answers stand for, and the names that contain them, each with '
    'its masked form.';
REVOKE ALL ON FUNCTION piece_masks FROM PUBLIC;
GRANT EXECUTE ON FUNCTION piece_masks TO waybill_api, waybill_dispatcher, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION newer_delivery(own export_jobs) RETURNS TABLE (newer_job uuid, arrived boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    due timestamptz := public.first_due(own);
    place public.final_name_uses;
    -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
    has_one_name boolean := EXISTS (
        SELECT FROM public.destinations
        WHERE id = own.destination_id
          AND contract @> '{"names_reused": true}'
          AND manifest #>> '{names,final}' !~ '[{*?]'
    );
BEGIN
    SELECT used.* INTO place
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- A file that may have arrived counts for more than one that is still on its way. A queued job does not count: it
    -- waits for the name, and so comes after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = place.folded_name AND used.directory = place.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, place.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        IF newer_job IS NULL AND has_one_name THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = own.destination_id AND job.created_at > due AND public.first_due(job) > due
              AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                       ELSE job.status IN ('Running', 'Delivering', 'OutcomeUnknown') END
            ORDER BY job.created_at DESC LIMIT 1;
        END IF;
        IF newer_job IS NOT NULL THEN
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION newer_delivery IS
    'The latest job of a newer delivery under the same file name as this job''s, if its file may have arrived or is '
    'on its way.';

CREATE OR REPLACE FUNCTION is_overtaken(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN replacement.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT FROM public.newer_delivery(replacement) AS newer
            JOIN public.export_jobs AS job ON job.id = newer.newer_job
            WHERE newer.arrived
              AND (
                  replacement.standing_order_id IS NOT NULL
                  -- A person may put an older file back, but has not decided that about a file that left after the
                  -- decision.
                  OR (
                      job.publish_intended_at > replacement.created_at
                      AND EXISTS (
                          SELECT FROM public.destinations
                          WHERE id = replacement.destination_id AND contract ->> 'overwrites_last' IS NOT NULL
                      )
                  )
              )
        );
END $$;
COMMENT ON FUNCTION is_overtaken IS
    'True if this replacement must not be published, because a newer file may have arrived under its name. Policy '
    'asks before the claim, and the publish fence asks again while the job holds the name.';

CREATE OR REPLACE FUNCTION guard_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.replaces_job_id);
    of_set uuid := set_of(original);
    kept kept_files;
BEGIN
    NEW.member_of := original.member_of;
    NEW.piece_of := original.piece_of;
    NEW.resends := original.resends;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    IF (
        SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE
    ) IS NOT NULL
       OR (
           SELECT removed_at
           FROM uploads
           WHERE id = coalesce(
               kept.upload_id,
               (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key)
           )
           FOR SHARE
       ) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends, NEW.piece_of) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set))
    THEN
        RETURN NULL;
    END IF;
    -- An approval covers one arrival.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL
        INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person,
             kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        NEW.built_by := (SELECT built_by FROM export_jobs WHERE id = kept.job_id);
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS
    'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the '
    'kept file, if there is one.';

CREATE OR REPLACE FUNCTION create_resend(
    new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text,
    OUT about uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = named)
    );
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    sent export_jobs[];
    created export_jobs;
    key text;
BEGIN
    -- One resend at a time for a delivery and its members.
    PERFORM pg_advisory_xact_lock(hashtextextended(coalesce(first.member_of, first.id)::text, 4));
    sent := ARRAY(
        SELECT job
        FROM jobs_of_set(original.id)
        WHERE whole_set OR (job).delivery_key = original.delivery_key
        ORDER BY place
    );
    -- A resend that failed is sent again from the first delivery.
    sent := ARRAY(
        SELECT (
            SELECT job FROM jobs_of_set(coalesce(one.resends, one.replaces_job_id, one.id)) ORDER BY place DESC LIMIT 1
        )
        FROM unnest(sent) AS one
    );
    SELECT 'NotDelivered', id
    INTO outcome, about
    FROM unnest(sent) AS one
    WHERE status <> 'Completed'
      AND NOT coalesce((SELECT delivery_forgotten FROM export_jobs WHERE id = one.member_of), false)
    LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    PERFORM FROM uploads
    WHERE id IN (SELECT upload_id FROM kept_files JOIN unnest(sent) AS one ON one.id = job_id)
    FOR SHARE;
    SELECT 'NotKept', one.id
    INTO outcome, about
    FROM unnest(sent) AS one
    WHERE NOT EXISTS (
        SELECT FROM kept_files
        JOIN uploads ON uploads.id = upload_id
        -- After a restore, a person may have closed a job whose last build was not the one that left.
        WHERE job_id = one.id AND removed_at IS NULL AND (is_fixed OR sha256 = one.expected_file_sha256)
    )
    LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'Outdated', one.id INTO outcome, about
    FROM unnest(sent) AS one JOIN kept_files AS kept ON kept.job_id = one.id JOIN row_files USING (upload_id)
    WHERE obstacle_of_rows(batch_id, positions, true) = 'outdated' LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'ResendOpen', other.id
    INTO outcome, about
    FROM unnest(sent) AS one
    JOIN export_jobs AS other ON other.resends = coalesce(one.replaces_job_id, one.id)
    WHERE other.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
       OR awaits_standing_order(other) IS NOT NULL
    ORDER BY other.member_of NULLS FIRST LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    key := first.delivery_key || '/resend-'
        || (SELECT count(*) + 1 FROM export_jobs WHERE resends = first.id AND replaces_job_id IS NULL);
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, partner_key, resend_reason, piece_value)
    SELECT tenant_id, key, new_job, coalesce(partner_key, delivery_key), reason, piece_value
    FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
        known_system, known_timeline, resends, built_by
    )
    SELECT new_job, first.tenant_id, 'Queued', 1, first.destination_id, first.scope, first.priority, key, person,
           clock_timestamp(), system, timeline, first.id, sent[1].built_by
    FROM database_history()
    RETURNING * INTO created;
    PERFORM wake_job(new_job);
    FOR place IN 1..cardinality(sent) LOOP
        INSERT INTO kept_files (
            job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
            built_at, needs_second_person, rows_upload_id
        )
        SELECT
            CASE
                WHEN place = cardinality(sent) THEN new_job
                ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id))
            END,
            upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END,
            member, part, row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person,
            -- The last file of a set has the rows of all files, which say nothing about that file alone.
            CASE WHEN cardinality(sent) > 1 OR set_of(sent[place]) IS NULL THEN rows_upload_id END
        FROM kept_files AS kept
        WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
COMMENT ON FUNCTION create_resend IS
    'Creates a new delivery of a delivered job''s kept file, or of all files of its set. Any other outcome than '
    'Created names the job that is in the way.';
REVOKE ALL ON FUNCTION create_resend FROM PUBLIC;
GRANT EXECUTE ON FUNCTION create_resend TO waybill_api;

CREATE OR REPLACE FUNCTION was_canceled(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS other
        JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
        WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key
    )
        OR (job.member_of IS NOT NULL AND set_given_up_by(job.member_of) IS NOT NULL);
END $$;
COMMENT ON FUNCTION was_canceled IS
    'True if a cancellation is recorded for any job of this job''s key, whatever the answer to it was.';
REVOKE ALL ON FUNCTION was_canceled FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION standing_order_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0
       OR is_retired(failed.destination_id)
       OR EXISTS (
           SELECT FROM export_jobs
           WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
       )
    THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies
    -- between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (
              given.id = in_force.id
              OR NOT EXISTS (
                  SELECT FROM standing_orders AS later
                  WHERE later.destination_id = given.destination_id
                    AND later.id >= given.id
                    AND (
                        (later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                        OR later.times <= (
                            SELECT count(standing_order_id)
                            FROM export_jobs
                            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key
                        )
                    )
              )
          )
    ) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (
        SELECT FROM deliveries
        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()
    ) THEN
        verdict := 'too_late';
    ELSIF EXISTS (
        SELECT FROM deliveries AS key
        JOIN uploads ON uploads.id = key.upload_id
        WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL
    )
       OR EXISTS (
           SELECT FROM turns
           WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL
       )
       OR (
           coalesce(failed.resends, failed.piece_of, set_of(failed)) IS NOT NULL
           AND (
               NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key))
               OR set_has_ended(set_of(failed))
           )
       )
    THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered')
    THEN
        verdict := 'may_have_arrived';
    ELSIF installation_is_held() THEN
        verdict := 'held';
    ELSIF standing_order_is_held(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce(
            (SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due'
        );
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION standing_order_outlook IS
    'What the standing order in force does about a failed job that is the latest of its key. The verdict due means '
    'that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other '
    'verdict names why it never will. No row: there is no order, or no such job.';
REVOKE ALL ON FUNCTION standing_order_outlook FROM PUBLIC;
GRANT EXECUTE ON FUNCTION standing_order_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION awaits_standing_order(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT standing_order
        FROM public.standing_order_outlook(job)
        WHERE verdict IN ('due', 'held', 'waits_for_newer')
    );
END $$;
COMMENT ON FUNCTION awaits_standing_order IS
    'The standing order that will replace this job or may still do so, and otherwise null.';

CREATE OR REPLACE FUNCTION carry_out_standing_orders(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (
            SELECT DISTINCT ON (destination_id) destination_id, times
            FROM standing_orders
            ORDER BY destination_id, id DESC
        ) AS in_force
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN standing_order_outlook(failed) AS outlook
        WHERE in_force.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- A cancellation locks its job's row. If it has that lock now, this sweep leaves the key alone. Otherwise it
        -- has committed, and the next statement sees it; or it waits for this sweep, and then finds the replacement.
        CONTINUE WHEN (
            SELECT count(*)
            FROM (
                SELECT FROM export_jobs
                WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
                FOR SHARE SKIP LOCKED
            ) AS locked
        ) < (
            SELECT count(*)
            FROM export_jobs
            WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
        );
        RETURN QUERY
        WITH created AS (
            INSERT INTO export_jobs (
                id, tenant_id, status, version, destination_id, scope, priority, delivery_key, replaces_job_id,
                created_by, replacement_reason, standing_order_id, woken_at, known_system, known_timeline
            )
            SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope,
                   failed.priority, failed.delivery_key, coalesce(failed.replaces_job_id, failed.id),
                   in_force.ordered_by, format('automatic retry %s: %s', in_force.id, in_force.reason), in_force.id,
                   clock_timestamp(), here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN standing_order_outlook(failed) AS outlook
            JOIN standing_orders AS in_force ON in_force.id = outlook.standing_order
            CROSS JOIN database_history() AS here
            WHERE failed.id = candidate.id AND outlook.verdict = 'due'
            ON CONFLICT DO NOTHING
            RETURNING id, replaces_job_id, standing_order_id, priority, woken_at
        )
        SELECT id, replaces_job_id, standing_order_id
        FROM created, add_wakeup(id, priority, woken_at);
    END LOOP;
END $$;
COMMENT ON FUNCTION carry_out_standing_orders IS
    'Creates the replacements that standing orders ask for. A host''s logins can create no other job.';
REVOKE ALL ON FUNCTION carry_out_standing_orders FROM PUBLIC;
GRANT EXECUTE ON FUNCTION carry_out_standing_orders TO waybill_recovery;

CREATE OR REPLACE FUNCTION is_unsent(failed export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN failed.status = 'Failed'
        AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
        AND NOT EXISTS (
            SELECT FROM public.turns
            WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL
        )
        AND NOT public.set_has_ended(public.set_of(failed))
        -- A later resend has taken its place.
        AND NOT EXISTS (
            SELECT FROM public.export_jobs AS later
            WHERE resends = failed.resends AND public.follows_resend(later, failed)
        )
        AND NOT EXISTS (
            SELECT FROM public.export_jobs
            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
        )
        AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;
COMMENT ON FUNCTION is_unsent IS
    'True if this is the latest job of its key and has failed, no file of the key may have arrived, and the partner '
    'has said nothing about it.';

CREATE OR REPLACE FUNCTION awaited_answers(destination uuid, OUT files bigint, OUT until timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT count(DISTINCT job_id), max(ends_at)
    INTO files, until
    FROM (
        SELECT job AS job_id, sent_at + period AS ends_at
        FROM public.answer_waits(destination, NULL, statement_timestamp())
        WHERE lacks_answer OR is_silent
        UNION ALL
        SELECT job_id, looks.until
        FROM public.looks
        WHERE ended_at IS NULL
          AND destination_id = destination
          AND purpose = 'acknowledgment'
          AND looks.until > statement_timestamp()
    ) AS awaited
    WHERE (SELECT status FROM public.export_jobs WHERE id = job_id) = 'Completed';
END $$;
COMMENT ON FUNCTION awaited_answers IS
    'How many delivered files the partner may still answer within the agreed time, and when the last of those times '
    'ends.';

CREATE OR REPLACE FUNCTION retirement_concerns() RETURNS TABLE (destination uuid, subject text, why text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE ROWS 10 AS $$
BEGIN
    RETURN QUERY
    SELECT id, concern.subject, concern.why
    FROM retirements
    JOIN destinations AS retired ON id = destination_id,
        LATERAL (
            VALUES (
                'queued_jobs', NULL,
                EXISTS (SELECT FROM export_jobs WHERE destination_id = retired.id AND status = 'Queued')
            ),
                   ('owed_rows', NULL, EXISTS (SELECT FROM owed_at(retired.id))),
                   (
                       'open_periods', NULL,
                       EXISTS (SELECT FROM open_periods WHERE destination_id = retired.id AND closed_at IS NULL)
                   ),
                   (
                       'awaited_answers', attention_why,
                       (
                           attention_since IS NOT NULL
                           OR NOT EXISTS (
                               SELECT FROM served_versions AS served
                               WHERE destination_id = retired.id AND is_still_served(served)
                           )
                       )
                       AND (awaited_answers(retired.id)).files > 0
                   )
        ) AS concern (subject, why, applies)
    WHERE applies;
END $$;
COMMENT ON FUNCTION retirement_concerns IS
    'What retired destinations still owe, and what would otherwise wait in silence.';
REVOKE ALL ON FUNCTION retirement_concerns FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION row_findings() RETURNS TABLE (kind text, destination uuid, subject text, why text, is_concern boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled
        FROM destinations
        WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all')
    )
    SELECT 'rows_question', id, 'ledger', NULL::text, true
    FROM keyed
    WHERE enabled AND why_rows_wait(id) NOT IN ('restored', 'earlier_files')
    UNION ALL
    SELECT 'rows_missed', destination_id, query, NULL, true
    FROM row_records AS known
    WHERE retired_at IS NULL
      AND EXISTS (
          SELECT FROM row_batches AS origin
          WHERE record_id = known.id
            AND has_debts
            AND job_id IS NULL
            AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1)
      )
    UNION ALL
    SELECT DISTINCT 'rows_to_follow', keyed.id, query, NULL::text, false
    FROM keyed
    JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
    JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
    WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1)
    UNION ALL
    SELECT 'deletions_unsent', keyed.id, query, NULL, false
    FROM keyed JOIN row_records ON destination_id = keyed.id AND retired_at IS NULL
    WHERE enabled AND send = 'changes'
    UNION ALL
    SELECT 'no_balance', id, 'ledger', NULL, false
    FROM keyed
    WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'next_file', fault, is_certain
    FROM query_faults()
    JOIN destinations ON id = destination_id
    WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'last_build', note, notes.kind <> 'source_in_doubt'
    FROM source_notes AS notes
    JOIN destinations ON id = destination_id
    WHERE NOT is_retired(id);
END $$;
COMMENT ON FUNCTION row_findings IS
    'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    -- A job that awaits an approval is not due yet.
    -- Neither are the other files of its set, nor the jobs behind it in the order.
    unapproved uuid[] := ARRAY(
        SELECT coalesce(member_of, replaces_job_id, id)
        FROM export_jobs
        WHERE id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export'))
    );
    behind_approval uuid[] := ARRAY(
        SELECT destination_id
        FROM export_jobs
        WHERE id = ANY (ARRAY(SELECT turn_holder(id) FROM destinations WHERE rules ? 'in_order' AND unapproved <> '{}'))
          AND coalesce(member_of, replaces_job_id, id) = ANY (unapproved)
    );
BEGIN
    RETURN jsonb_build_object(
        'held', installation_is_held(),
        'unsafe_settings', ARRAY(
            SELECT name
            FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
            WHERE NOT current_setting(name)::boolean
        ),
        -- An administrator may have made only the reader's login read-only.
        'is_read_only', EXISTS (
            SELECT FROM pg_settings
            WHERE name = 'default_transaction_read_only'
              AND setting = 'on'
              AND source NOT IN ('user', 'database user', 'client', 'session')
        ),
        'expiring_tokens', ARRAY(
            SELECT jsonb_build_object(
                'id', id, 'name', name, 'expires_at', expires_at, 'has_expired', expires_at < moment
            )
            FROM api_tokens AS token
            WHERE kind = 'token'
              AND revoked_at IS NULL
              AND last_used_at IS NOT NULL
              AND expires_at < moment + interval '14 days'
              AND NOT EXISTS (
                  SELECT FROM api_tokens AS successor
                  WHERE successor.kind = 'token'
                    AND successor.name = token.name
                    AND jsonb_path_query_array(successor.grants, '$[*].tenant')
                        @> jsonb_path_query_array(token.grants, '$[*].tenant')
                    AND successor.expires_at > token.expires_at
                    AND successor.last_used_at > token.last_used_at
              )
        ),
        'refused_recipients', ARRAY(
            SELECT jsonb_build_object('address', key, 'channel', name, 'reply', value)
            FROM webhooks, jsonb_each_text(refused_recipients)
            WHERE types <> '{}'
        ),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                'id', id,
                'name', name,
                'tenant', coalesce(tenant_name, tenant_id::text),
                'enabled', enabled,
                'attention_why', attention_why,
                'paused', pause_failures > 0,
                'has_windows', rules @? '$.window[0]'
            )
            FROM destinations,
                 LATERAL (
                     SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                            count(*) FILTER (WHERE status = 'Running') AS running,
                            count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                            count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                            count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                            (
                                array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE is_due)
                            )[1] AS oldest_queued_job,
                            greatest(
                                0,
                                extract(epoch FROM moment - min(greatest(created_at, not_before)) FILTER (WHERE is_due))
                            )::integer AS oldest_queued_seconds
                     FROM export_jobs,
                          LATERAL (
                              SELECT status = 'Queued'
                              AND destination_id <> ALL (behind_approval)
                              AND coalesce(
                                  member_of, replaces_job_id, export_jobs.id
                              ) NOT IN (SELECT unnest(unapproved)) AS is_due
                          ) AS now
                     WHERE destination_id = destinations.id
                       AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                 ) AS jobs
            ORDER BY name
        ),
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                'name', known.name,
                'dead', (
                    SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL
                ),
                'reclaimed', (
                    SELECT count(*)
                    FROM outbox_claims
                    WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'
                )
            )
            FROM (
                SELECT 'broker' AS name UNION ALL SELECT kind || ':' || name FROM webhooks WHERE types <> '{}'
            ) AS known,
                 LATERAL (
                     SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                            count(*) FILTER (WHERE failures > 0) AS retrying,
                            count(*) FILTER (WHERE expires_at < moment) AS expired,
                            greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds,
                            -- A receiver that keeps asking to wait causes no failure, and its entries are never ready
                            -- for long.
                            greatest(
                                0,
                                extract(
                                    epoch
                                    FROM moment - min(
                                        CASE
                                            WHEN channel <> 'broker' THEN (
                                                SELECT created_at
                                                FROM outbox
                                                WHERE message_id = outbox_claims.message_id
                                            )
                                        END
                                    )
                                )
                            )::integer AS oldest_unsent_seconds
                     FROM outbox_claims
                     WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL
                 ) AS live
        )
    );
END $$;
COMMENT ON FUNCTION installation_health IS
    'Counts of what is under way or stuck. It reads nothing that has ended well.';
REVOKE ALL ON FUNCTION installation_health FROM PUBLIC;
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION files_due(tenants uuid[], wanted uuid[], since timestamptz, before timestamptz)
RETURNS TABLE (
    tenant uuid, destination uuid, due_at timestamptz, state text, key text, job uuid, problem uuid, period bigint
)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- One of these two branches runs, each by an index of its own.
    WITH created AS (
        SELECT *
        FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = ANY (tenants) AND created_at >= since AND created_at < before
        UNION ALL
        SELECT own.*
        FROM unnest(wanted) AS chosen (id),
             LATERAL (
                 SELECT *
                 FROM public.export_jobs
                 WHERE destination_id = chosen.id AND created_at >= since AND created_at < before
                 OFFSET 0
             ) AS own
        WHERE own.tenant_id = ANY (tenants)
    ),
    original AS (
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL
          AND one.not_before IS NULL
          AND one.replaces_job_id IS NULL
          AND one.member_of IS NULL
          AND one.piece_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = ANY (tenants)
          AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL)
          AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (
              one.occurrence IS NOT NULL
              OR (
                  SELECT deadline FROM public.deliveries
                  WHERE tenant_id = one.tenant_id AND delivery_key = one.delivery_key
              ) IS NULL
          )
        UNION ALL
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               delivery.deadline
        FROM public.deliveries AS delivery
        JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = ANY (tenants)
          AND delivery.deadline >= since
          AND delivery.deadline < before
          AND one.occurrence IS NULL
    ),
    -- Nothing has gone wrong with most deliveries, and then the state of their one job is that of the delivery.
    judged AS MATERIALIZED (
        SELECT original.*,
               CASE
                   WHEN NOT EXISTS (
                       SELECT FROM public.problems
                       WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
                   )
                   AND original.completed_by_pieces IS NULL
                   AND original.id NOT IN (SELECT job_id FROM public.unread_results)
                   AND (
                       original.status <> 'Queued'
                       OR (SELECT true FROM public.export_jobs WHERE piece_of = original.id LIMIT 1) IS NULL
                   )
                   AND original.id NOT IN (SELECT job_id FROM public.row_batches WHERE has_debts AND job_id IS NOT NULL)
                   AND (
                       original.status <> 'Canceled'
                       OR (SELECT true FROM public.row_batches WHERE job_id = original.id LIMIT 1) IS NULL
                   )
                   THEN CASE original.status
                       WHEN 'Completed' THEN 'delivered'
                       WHEN 'Queued' THEN 'waiting'
                       WHEN 'Canceled' THEN 'canceled'
                   END
               END AS plain_state
        FROM original
        WHERE wanted IS NULL OR original.destination_id = ANY (wanted)
    )
    SELECT tenant_id, destination_id, due, plain_state, delivery_key, id, NULL::uuid, NULL::bigint
    FROM judged
    WHERE plain_state IS NOT NULL
    UNION ALL
    SELECT tenant_id, destination_id, due, now.state, delivery_key, now.job, NULL, NULL
    FROM (SELECT * FROM judged WHERE plain_state IS NULL) AS other,
         public.state_with_pieces(tenant_id, delivery_key) AS now
    UNION ALL
    SELECT missing.tenant_id, missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'),
           NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = ANY (tenants)
      AND missing.delivery_key IS NULL
      AND missing.due_at >= since
      AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    SELECT destinations.tenant_id, run.destination_id, run.period_end,
           CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run
    JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = ANY (tenants)
      AND run.job_id IS NULL
      AND run.period_end >= since
      AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;
COMMENT ON FUNCTION files_due IS
    'The deliveries, missing expected files and runs without a job that were due in this time, at all destinations of '
    'the tenants or at the wanted ones. A scheduled delivery is due at its run, another at its deadline, and one '
    'without a deadline when it may start.';

CREATE OR REPLACE FUNCTION rows_awaiting_file(destination uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT known.id AS ledger, query, batch.scope_digest, batch.kind = 'balance' AS is_found_by_balance,
                   min(batch.id) AS first_batch,
                   min(greatest(batch.began_at, batch.returned_at, seen.began_at, seen.returned_at,
                                (SELECT max(recorded_at) FROM cancellation_requests
                                 WHERE tenant_id = job.tenant_id AND job_id = job.id))) AS since
            FROM row_records AS known
            JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open OR held <> applied)
            LEFT JOIN export_jobs AS job ON job.id = batch.job_id
            -- A larger backlog is judged by whether it shrinks.
            CROSS JOIN LATERAL (
                SELECT min(seen_by) AS seen_by
                FROM (SELECT seen_by FROM row_debts
                      WHERE batch_id = batch.id AND NOT needs_person AND carried_by IS NULL LIMIT 1000) AS some_rows
            ) AS due
            LEFT JOIN row_batches AS seen ON seen.id = due.seen_by
            WHERE known.destination_id = destination AND retired_at IS NULL AND known.send <> 'all'
              AND CASE WHEN due.seen_by IS NULL AND isempty(returning_rows(batch)) THEN false
                       -- A file that has failed needs a person itself.
                       WHEN job.status IN ('Failed', 'Rejected')
                           THEN (delivery_state(job.tenant_id, job.delivery_key)).state NOT IN ('failed', 'rejected')
                       ELSE true END
            GROUP BY known.id, batch.scope_digest, is_found_by_balance)
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'query', query, 'since', since, 'is_found_by_balance', is_found_by_balance, 'scope', selected.scope,
            'skipped_since', (
                SELECT began_at FROM row_batches AS file
                WHERE record_id = ledger AND scope_digest = waiting.scope_digest AND rows_taken > 0
                  -- The last skipped export still carries the rows that earlier ones owe.
                  AND id >= least(first_batch, (SELECT min(id) FROM row_batches WHERE record_id = ledger AND has_debts))
                  AND id > coalesce(latest.batch, 0)
                  AND CASE WHEN (SELECT skip FROM small_exports WHERE job_id = file.job_id)
                           THEN EXISTS (SELECT FROM rows_owed_by(file) WHERE NOT needs_person) END
                ORDER BY id LIMIT 1),
            'has_job', EXISTS (
                SELECT FROM export_jobs AS job
                WHERE destination_id = destination AND status IN ('Queued', 'Running')
                  AND coalesce(not_before <= statement_timestamp(), true)
                  AND NOT EXISTS (SELECT FROM jsonb_each_text(selected.scope) WHERE value <> job.scope ->> key)),
            'backlogs', coalesce(latest.backlogs, '{}'))), '[]')
        FROM waiting, LATERAL (
            SELECT array_agg(job_id ORDER BY id DESC) AS jobs, max(id) FILTER (WHERE rows_taken > 0) AS batch,
                   array_agg(CASE WHEN rows_taken >= max_rows THEN rows_left ELSE 0 END ORDER BY id DESC) AS backlogs
            FROM (SELECT * FROM row_batches AS file
                  WHERE record_id = ledger AND scope_digest = waiting.scope_digest AND kind = 'file'
                    AND batch_has_arrived(file) ORDER BY id DESC LIMIT 2) AS files
        ) AS latest, LATERAL (
            SELECT coalesce(jsonb_object_agg(key, job.scope ->> key), '{}') AS scope
            FROM export_jobs AS job, destination_versions AS version, unnest(parameters) AS key
            WHERE job.id = latest.jobs[1] AND version.destination_id = destination AND in_force_since IS NOT NULL
              AND key NOT IN ('period_start', 'period_end', 'delivered_until') AND job.scope ->> key IS NOT NULL
        ) AS selected);
END $$;
COMMENT ON FUNCTION rows_awaiting_file IS
    'For each query and scope with owed rows that the next file should take: since when they wait.';
REVOKE ALL ON FUNCTION rows_awaiting_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION condition_facts(tenants uuid[], wanted uuid[]) RETURNS SETOF jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    has_several_tenants boolean := (
        SELECT count(DISTINCT coalesce(tenant_name, tenant_id::text)) > 1 FROM destinations
    );
    can_balance boolean := NOT installation_is_held()
        AND EXISTS (
            SELECT FROM hosts
            WHERE 'worker' = ANY (roles)
              AND stopped_at IS NULL
              AND seen_at > statement_timestamp() - interval '30 seconds'
        );
BEGIN
    RETURN QUERY
    SELECT jsonb_build_object(
        'id', id,
        'name', name,
        'tenant', tenant_id,
        'now', statement_timestamp(),
        'tenant_name', CASE WHEN has_several_tenants THEN coalesce(tenant_name, tenant_id::text) END,
        'is_enabled', enabled,
        'is_retired', NOT enabled AND is_retired(id),
        'job_due_since', (
            SELECT min(greatest(coalesce(occurrence, created_at), not_before))
            FROM export_jobs
            WHERE NOT enabled AND destination_id = one.id AND status = 'Queued'
        ),
        'expected', (SELECT definition FROM expected_files WHERE destination_id = one.id),
        'owed', CASE WHEN rules ? 'rows' THEN rows_awaiting_file(id) ELSE '[]' END,
        'skipped_since', CASE
            WHEN contract ->> 'small' = 'skip' AND NOT EXISTS (
                SELECT FROM row_records WHERE destination_id = one.id AND retired_at IS NULL AND send <> 'all'
            ) THEN (
                SELECT min(greatest(created_at, not_before))
                FROM export_jobs AS job
                WHERE destination_id = one.id
                  AND status = 'Rejected'
                  AND (SELECT skip AND size > 0 FROM small_exports WHERE job_id = job.id)
                  AND created_at > (
                      SELECT coalesce(max(created_at), '-infinity')
                      FROM export_jobs WHERE destination_id = one.id AND status = 'Completed'
                  )
            )
        END,
        'balance', (
            SELECT jsonb_build_object(
                'why_incomplete', why_incomplete,
                'keys_doubted_at', keys_doubted_at,
                'can_start', can_balance AND why_rows_wait(one.id) IS NULL,
                'awaited_since', coalesce(
                    ended_at,
                    greatest(
                        first.began_at,
                        (SELECT max(in_force_since) FROM destination_versions WHERE destination_id = one.id)
                    )
                )
            )
            FROM row_records AS known
            CROSS JOIN LATERAL (
                SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1
            ) AS first
            LEFT JOIN row_balances USING (destination_id)
            WHERE destination_id = one.id
              AND retired_at IS NULL
              AND send <> 'all'
              AND rules -> 'rows' ? 'balance_seconds'
            ORDER BY first.began_at LIMIT 1
        ),
        'settings_since', (SELECT max(in_force_since) FROM destination_versions WHERE destination_id = one.id),
        'lost_jobs', ARRAY(
            SELECT target
            FROM audit AS lost
            WHERE outcome = 'LostInRestore'
              AND detail ->> 'owed_to' = one.id::text
              AND (SELECT true FROM deliveries WHERE tenant_id = one.tenant_id AND delivery_key = target) IS NULL
              -- Where a ledger alone selects the rows, any later file has taken those of the lost job.
              AND NOT EXISTS (
                  SELECT FROM row_records AS known, LATERAL (
                      SELECT began_at FROM row_batches
                      WHERE record_id = known.id AND kind = 'file' ORDER BY id DESC LIMIT 1
                  ) AS latest
                  WHERE destination_id = one.id AND send <> 'all' AND latest.began_at > lost.recorded_at
                    AND EXISTS (
                        SELECT FROM destination_versions
                        WHERE destination_id = one.id AND in_force_since IS NOT NULL
                          AND parameters <@ '{tenant,delivered_until}'
                    )
              )
            ORDER BY recorded_at DESC LIMIT 4
        ),
        'unclear_answers', ARRAY(
            SELECT subject
            FROM looks, jsonb_array_elements_text(last_found -> 'not_understood') AS subject
            WHERE destination_id = one.id AND last_found ? 'not_understood'
            GROUP BY subject
            HAVING max(coalesce(ended_at, 'infinity')) <= statement_timestamp() - interval '7 days'
            ORDER BY max(ended_at) DESC, subject LIMIT 4
        ),
        'unanswered', CASE WHEN rules ? 'answers' THEN long_unanswered_files(id) ELSE '{}' END
    )
    FROM destinations AS one
    WHERE coalesce(tenant_id = ANY (tenants), true) AND coalesce(id = ANY (wanted), true)
    ORDER BY name, id;
END $$;
COMMENT ON FUNCTION condition_facts IS 'The facts about each of these destinations. A null array stands for all.';
REVOKE ALL ON FUNCTION condition_facts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION condition_facts
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION obstacles_at(wanted uuid[])
RETURNS TABLE (destination uuid, ledger_waits boolean, protection text[], query_fault text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- Protection can be missing only where a host serves a version that is not in force, or has refused one.
    disputed uuid[] := ARRAY(
        SELECT destination_id
        FROM served_versions JOIN destination_versions USING (destination_id, digest)
        WHERE destination_id = ANY (wanted) AND in_force_since IS NULL
        UNION
        SELECT jsonb_object_keys(report -> 'refused_protection')::uuid FROM hosts WHERE stopped_at IS NULL
    );
BEGIN
    RETURN QUERY
    SELECT one,
           EXISTS (SELECT FROM row_records WHERE destination_id = one) AND why_rows_wait(one) IS NOT NULL,
           CASE WHEN one = ANY (disputed) THEN missing_protection(one) ELSE '{}' END,
           (SELECT fault FROM query_faults() WHERE destination_id = one AND is_certain LIMIT 1)
    FROM unnest(wanted) AS one;
END $$;
COMMENT ON FUNCTION obstacles_at IS 'What makes the jobs of these destinations wait, even if they are enabled.';
REVOKE ALL ON FUNCTION obstacles_at FROM PUBLIC;
GRANT EXECUTE ON FUNCTION obstacles_at TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(
            jsonb_build_object(
                'now', clock_timestamp(),
                'not_after', CASE
                    WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after
                END,
                'deadline', key.deadline,
                'deadline_missed', key.deadline_missed,
                'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
                'rows', job.row_count,
                'piece_of', job.piece_of,
                'pieces', CASE WHEN key.last_piece IS NOT NULL THEN public.describe_pieces(job) END,
                'upload', public.describe_upload(key.upload_id),
                'keeping', coalesce(
                    (destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping',
                    key.carried_rules
                ),
                'keyed', public.row_conditions(job, destination.rules),
                'small', (
                    SELECT to_jsonb(small)
                    FROM public.small_exports AS small
                    WHERE job_id = job.id AND version = job.version
                ),
                'serial', turn.serial,
                'released_by', turn.released_by,
                'order', CASE
                    WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                        'serial_held', public.serial_is_held(destination.id),
                        'holds_up', EXISTS (
                            SELECT FROM public.export_jobs
                            WHERE id = public.turn_holder(destination.id)
                              AND delivery_key = job.delivery_key
                              AND status NOT IN ('Queued', 'Running', 'Delivering')
                        ),
                        'ahead', (
                            SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                            -- Outside a subquery, the planner would call the function, also where no order is kept.
                            FROM public.export_jobs
                            WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job))
                        )
                    )
                    -- Pieces have numbers without an order.
                    WHEN destination.rules ? 'serial'
                        THEN jsonb_build_object('serial_held', public.serial_is_held(destination.id), 'holds_up', false)
                END
            ) || public.kept_file_conditions(job)
        ) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key
    );
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE OR REPLACE FUNCTION claim_obstacles(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_is_held(job),
        'rate', (
            SELECT to_jsonb(one) FROM exhausted_rates(job.destination_id) AS one ORDER BY has_room_at DESC LIMIT 1
        ),
        'sessions', exhausted_sessions(job.destination_id, NULL),
        'own_query_is_served', (
            SELECT EXISTS (
                SELECT FROM served_versions AS served
                JOIN destination_versions AS version USING (destination_id, digest)
                WHERE destination_id = job.destination_id
                  AND version.query_digest = bound.query_digest
                  AND is_still_served(served)
            )
            FROM scheduled_jobs AS bound
            WHERE job_id = job.id AND awaits_query_approval(bound)
        ),
        'has_only_other_bundles', (
            SELECT coalesce(bool_and(in_force_since IS NULL), false)
            FROM served_versions AS served
            JOIN destination_versions USING (destination_id, digest)
            WHERE destination_id = job.destination_id AND is_still_served(served)
        )
    );
END $$;
COMMENT ON FUNCTION claim_obstacles IS
    'What would keep any host from claiming a queued job that policy allows. It takes no lock, so it serves only to '
    'tell people.';
REVOKE ALL ON FUNCTION claim_obstacles FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_obstacles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION kept_file_conditions(own export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    kept jsonb := public.describe_kept_file(own.id);
    of_set uuid;
BEGIN
    IF kept IS NULL AND own.replaces_job_id IS NULL AND own.status IN ('Queued', 'Running') THEN
        RETURN '{}';
    END IF;
    of_set := public.set_of(own);
    RETURN jsonb_build_object(
        'kept', kept,
        'reference', public.reference_of(own),
        'checksum_to_approve', encode(public.checksum_to_approve(own), 'hex'),
        'replacement_has_file', own.status NOT IN ('Queued', 'Running')
            AND EXISTS (SELECT FROM public.file_for_replacement(own.tenant_id, own.delivery_key)),
        'resends', (
            SELECT jsonb_build_object(
                'job', id,
                'delivery_key', delivery_key,
                'reason', (
                    SELECT resend_reason
                    FROM public.deliveries
                    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
                )
            )
            FROM public.export_jobs
            WHERE id = own.resends
        ),
        'resent_by', ARRAY(
            SELECT jsonb_build_object(
                'job', (job).id,
                'delivery_key', (job).delivery_key,
                'status', (job).status,
                'by', resend.created_by
            )
            FROM public.export_jobs AS resend,
                 LATERAL (SELECT job FROM public.jobs_of_set(resend.id) ORDER BY place DESC LIMIT 1) AS now
            WHERE resend.resends = coalesce(own.resends, own.replaces_job_id, own.id)
              AND resend.replaces_job_id IS NULL
              AND (own.resends IS NULL OR public.follows_resend(resend, own))
            ORDER BY resend.created_at
        ),
        'set', CASE
            WHEN of_set IS NOT NULL THEN (
                SELECT jsonb_build_object(
                    'job', of_set,
                    'place', max(place) FILTER (WHERE (job).delivery_key = own.delivery_key),
                    'has_begun', public.set_has_begun(of_set),
                    'given_up_by', public.set_given_up_by(of_set),
                    'is_retired', public.is_retired(own.destination_id),
                    'files', jsonb_agg(
                        jsonb_build_object(
                            'job', (job).id,
                            'delivery_key', (job).delivery_key,
                            'status', (job).status,
                            'failure_reason', (job).failure_reason,
                            'is_forgotten', (job).delivery_forgotten,
                            'reference', public.reference_of(job),
                            'kept', public.describe_kept_file((job).id)
                        )
                        ORDER BY place
                    )
                )
                FROM public.jobs_of_set(of_set)
            )
        END
    );
END $$;
COMMENT ON FUNCTION kept_file_conditions IS 'What a kept file, a resend and a set add to a job''s conditions.';

CREATE OR REPLACE FUNCTION journal_row_parts(named uuid) RETURNS TABLE (part text, batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', own.id, number), own.id, number
    FROM export_jobs AS job, rows_carried_by(job) AS carried,
         LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own,
         generate_series(
             lower(carried.positions) >> 14, (least(upper(carried.positions), own.rows_read) - 1) >> 14
         ) AS number
    -- The rows of a resend are on record with the first delivery.
    WHERE job.id = named AND job.resends IS NULL AND own.rows_taken > 0;
END $$;
COMMENT ON FUNCTION journal_row_parts IS 'Divides the rows of a job''s file into parts of at most 16,384.';
REVOKE ALL ON FUNCTION journal_row_parts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_row_parts TO waybill_worker;

CREATE OR REPLACE FUNCTION packed_rows(batch bigint, chunk integer, positions int4multirange) RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT replace(
            encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'),
            E'\n', ''
        )
        FROM row_entries
        WHERE batch_id = batch AND position >> 14 = chunk AND position <@ positions
    );
END $$;
COMMENT ON FUNCTION packed_rows IS
    'Some entries of a batch, in Base64. A row takes 28 bytes: the digests of its key and its values, and its '
    'position.';
REVOKE ALL ON FUNCTION packed_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    carried int4multirange := (
        SELECT positions FROM export_jobs AS job, rows_carried_by(job) WHERE id = named AND batch_id = batch
    );
BEGIN
    RETURN format(
        '{"rows":"%s","amounts":[%s]%s}', packed_rows(batch, chunk, carried),
        (
            SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',')
            FROM row_amounts
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried
        ),
        (
            SELECT ',"labels":"' || replace(
                encode(
                    string_agg(uuid_send(label) || int8send(file) || int4send(position) || int4send(member), ''),
                    'base64'
                ),
                E'\n', ''
            ) || '"'
            FROM row_labels
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried
        )
    );
END $$;
COMMENT ON FUNCTION journal_rows IS 'One part of a file''s rows, as JSON. A label takes 32 bytes.';
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION journaled_rows(content jsonb) RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    packed bytea := decode(content ->> 'rows', 'base64');
BEGIN
    RETURN QUERY
    SELECT encode(substr(packed, start, 16), 'hex')::uuid,
           ('x' || encode(substr(packed, start + 16, 8), 'hex'))::bit(64)::bigint,
           ('x' || encode(substr(packed, start + 24, 4), 'hex'))::bit(32)::integer
    FROM generate_series(1, length(packed), 28) AS start;
END $$;
COMMENT ON FUNCTION journaled_rows IS 'Reads what journal_rows has written.';
REVOKE ALL ON FUNCTION journaled_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_job(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    kept kept_files;
    written jsonb;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key;
    SELECT * INTO kept FROM kept_files WHERE job_id = job.id;
    written := jsonb_build_object(
        'job', job,
        'delivery', delivery,
        'events', ARRAY(
            SELECT one
            FROM export_attempt_events AS one
            WHERE job_id = job.id AND attempt_id = job.attempt_id
            ORDER BY id
        ),
        'requests', ARRAY(
            SELECT one
            FROM idempotency_keys AS one
            WHERE answer ->> 'job' = job.id::text
              AND operation IN ('create', 'job.resend', 'action.resend', 'destination.run_now')
        ),
        'name', (SELECT one FROM final_name_uses AS one WHERE job_id = job.id),
        'turn', (SELECT one FROM turns AS one WHERE original_job_id = job.id),
        'content', (SELECT one FROM content_digests AS one WHERE job_id = job.id),
        'reference', (
            SELECT reference
            FROM file_references
            WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256
        )
    );
    IF job.status <> 'Delivering' THEN
        written := written || jsonb_build_object(
            'cancellations', ARRAY(
                SELECT one FROM cancellation_requests AS one WHERE tenant_id = job.tenant_id AND job_id = job.id
            )
        );
    END IF;
    IF job.occurrence IS NOT NULL OR job.replaces_job_id IS NOT NULL THEN
        written := written || coalesce(
            (
                SELECT jsonb_build_object(
                    'scheduled', bound,
                    'schedule', (
                        SELECT jsonb_build_object(
                            'name', name,
                            'scope', definition -> 'scope',
                            'first_start', first_start,
                            'definition', sha256(convert_to(definition::text, 'UTF8'))
                        )
                        FROM schedules
                        WHERE chain = bound.chain
                    )
                )
                FROM scheduled_jobs AS bound
                WHERE job_id = job.id
            ),
            '{}'
        );
    END IF;
    IF coalesce(kept.upload_id, delivery.upload_id) IS NOT NULL THEN
        written := written || jsonb_build_object(
            'kept', kept,
            'sizes', (SELECT sizes FROM member_sizes WHERE job_id = job.id),
            'uploads', ARRAY(
                SELECT one
                FROM uploads AS one
                WHERE id = ANY (ARRAY[delivery.upload_id, kept.upload_id, kept.clear_upload_id, kept.rows_upload_id])
            )
        );
    END IF;
    RETURN written;
END $$;
COMMENT ON FUNCTION journal_job IS
    'A job with the rows of other tables that belong to it, but without the content of its file.';
REVOKE ALL ON FUNCTION journal_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_batches(job export_jobs) RETURNS jsonb[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT jsonb_build_object(
            'batch', own,
            'record', (SELECT one FROM row_records AS one WHERE id = own.record_id),
            'last_skip', (SELECT max(built_at) FROM row_batches WHERE record_id = own.record_id AND kind = 'skip'),
            'parts', ARRAY(SELECT part FROM journal_row_parts(job.id) WHERE batch = own.id),
            'files', ARRAY(SELECT one FROM row_files AS one WHERE batch_id = own.id),
            -- A query with a period would not find these rows again.
            -- Some of them are enough to keep the delivery from being green.
            'debts', ARRAY(
                SELECT jsonb_build_array(key, digest, why)
                FROM row_debts
                WHERE own.has_debts AND batch_id = own.id
                LIMIT 16384
            )
        )
        FROM rows_carried_by(job) AS carried,
             LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own
    );
END $$;
COMMENT ON FUNCTION journal_batches IS 'The batches whose rows are in a job''s file.';
REVOKE ALL ON FUNCTION journal_batches FROM PUBLIC;

CREATE OR REPLACE FUNCTION earlier_delivery(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'attempt', attempt_id,
            'at', publish_intended_at,
            'key', delivery_key,
            'by', claimed_by
        )
        FROM (
            SELECT *
            FROM export_jobs
            WHERE destination_id = own.destination_id AND created_at < own.created_at
            ORDER BY created_at DESC LIMIT 10
        ) AS recent
        WHERE status = 'Completed' AND publish_intended_at IS NOT NULL
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION earlier_delivery IS
    'A recent delivery to the same destination. If a restore forgets it and no journal has it, then a journal is '
    'missing.';
REVOKE ALL ON FUNCTION earlier_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_entry(named uuid, fence jsonb) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    own export_jobs;
    keys text[];
    relatives jsonb[] := '{}';
    batches jsonb[] := '{}';
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named;
    IF coalesce(own.replaces_job_id, own.member_of, own.piece_of) IS NOT NULL THEN
        keys := ARRAY(
            SELECT delivery_key FROM export_jobs WHERE id IN (named, own.member_of, own.piece_of)
            UNION
            -- The first file of a set says which others must follow.
            SELECT delivery_key FROM export_jobs WHERE member_of = own.member_of AND own.delivery_key LIKE '%/1'
        );
        relatives := ARRAY(
            SELECT journal_job(job)
            FROM jobs_with_keys(own.tenant_id, keys) AS job
            WHERE id <> named
            ORDER BY coalesce(member_of, piece_of) NULLS FIRST, created_at
        );
    END IF;
    IF own.resends IS NULL AND EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id) THEN
        batches := journal_batches(own);
    END IF;
    RETURN jsonb_build_object(
        'own', journal_job(own), 'fence', fence, 'relatives', relatives, 'batches', batches,
        'earlier', earlier_delivery(own))::text;
END $$;
COMMENT ON FUNCTION journal_entry IS
    'What a host writes to its journal at the publish fence. fence is the detail of that event.';
REVOKE ALL ON FUNCTION journal_entry FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

CREATE OR REPLACE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
COMMENT ON FUNCTION last_acceptance IS 'A person has accepted whatever was lost before this time.';

CREATE OR REPLACE FUNCTION present_journal(journal uuid, its_place text, its_end text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to)
        SELECT journal, its_place, clock_timestamp(), coalesce(max(id), 0)
        FROM audit
        ON CONFLICT (id) DO UPDATE
        SET seen_at = excluded.seen_at;
    END IF;
    IF installation_is_held() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, its_end));
    END IF;
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM confirm_answered_records();
    RETURN NULL;
END $$;
COMMENT ON FUNCTION present_journal IS
    'Notes that a journal exists. If the journal must be handed in, it returns the database_history for which that is '
    'done.';
REVOKE ALL ON FUNCTION present_journal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION present_journal TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION forgotten_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt
        FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request_line_id begins with the id of its entry.
          AND NOT EXISTS (
              SELECT FROM audit
              WHERE id = ('x' || encode(uuid_send(attempt), 'hex'))::bit(64)::bigint AND recorded_at = fenced
              OFFSET 0
          )
          AND (
              EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt)
              OR (
                  SELECT attempt_id = attempt AND publish_intended_at IS NOT NULL AND status <> 'Delivering'
                  FROM export_jobs
                  WHERE id = job
              ) IS NOT TRUE
          )
    )
$$;
COMMENT ON FUNCTION forgotten_attempts IS
    'Those of these publishes of which the backup lacks the fence or the outcome, and those of these requests that it '
    'lacks.';
REVOKE ALL ON FUNCTION forgotten_attempts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION forgotten_attempts TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION hand_in_lines(journal uuid, lines text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    line record;
BEGIN
    FOR line IN
        SELECT one.*
        FROM unnest(lines) AS written,
             jsonb_to_record(written::jsonb) AS one (job uuid, attempt uuid, part text, at timestamptz, content jsonb)
        WHERE installation_is_held()
    LOOP
        IF line.part = 'witness' THEN
            PERFORM present_witness(line.job, line.attempt, line.at);
        ELSE
            INSERT INTO journal_lines (attempt_id, part, job_id, journal_id, fenced_at, content)
            VALUES (
                line.attempt, line.part, line.job, journal, CASE line.part WHEN 'publish' THEN line.at END, line.content
            )
            ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION hand_in_lines IS 'Stores lines of a journal in recovery mode.';
REVOKE ALL ON FUNCTION hand_in_lines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION hand_in_lines TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION journaled_deliveries() RETURNS TABLE (
    attempt uuid, tenant uuid, destination uuid, key text, file text, has_arrived boolean, is_returned boolean,
    lacks_rows boolean, serial bigint
)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT line.attempt_id, (first #>> '{job,tenant_id}')::uuid, (first #>> '{job,destination_id}')::uuid,
           content #>> '{own,job,delivery_key}', content #>> '{own,job,expected_file_name}',
           EXISTS (
               SELECT FROM journal_lines
               WHERE attempt_id = line.attempt_id AND part = 'outcome' AND content ->> 'status' = 'Completed'
           ),
           line.is_returned, line.lacks_rows,
           -- The number is with the first job of a delivery. The run of a piece has none.
           coalesce(
               jsonb_path_query_first(content, '$.relatives[*].turn.serial') #>> '{}', content #>> '{own,turn,serial}'
           )::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A statement that follows an acceptance is still about the time before it.
    WHERE part = 'publish'
      AND fenced_at > coalesce(
          (
              SELECT recorded_at
              FROM accepted_losses, database_history() AS here
              WHERE job_id IS NULL
                AND (accepted_losses.system, accepted_losses.timeline) <> (here.system, here.timeline)
              ORDER BY id DESC LIMIT 1
          ),
          '-infinity'
      )
    ORDER BY fenced_at
$$;
COMMENT ON FUNCTION journaled_deliveries IS
    'What the journals say was published in the time that the latest restore has lost. People''s statements are '
    'compared with it.';
REVOKE ALL ON FUNCTION journaled_deliveries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE OR REPLACE FUNCTION unrecorded_deliveries(destination uuid) RETURNS jsonb[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT called
        FROM row_records AS known,
             LATERAL (
                 SELECT EXISTS (
                     SELECT FROM row_batches
                     WHERE record_id = known.id
                       AND kind = 'skip'
                       AND built_at > (SELECT max(recorded_at) FROM accepted_losses)
                 )
             ) AS since (has_skipped),
             LATERAL (
                 SELECT to_jsonb(delivery_key)
                 FROM export_jobs AS job
                 WHERE NOT has_skipped
                   AND destination_id = destination
                   AND status = 'Completed'
                   AND delivery_forgotten
                   AND job.created_at > coalesce(
                       (SELECT began_at FROM row_batches WHERE id = restored_after), '-infinity'
                   )
                   AND NOT EXISTS (
                       SELECT FROM rows_carried_by(job)
                       JOIN row_batches ON id = batch_id
                       WHERE record_id = known.id AND built_at IS NOT NULL
                   )
                 UNION ALL
                 SELECT jsonb_build_object('file_of_answer', name)
                 FROM answers_about_forgotten_files(destination) AS name
                 WHERE NOT has_skipped
                 UNION ALL
                 SELECT to_jsonb(key)
                 FROM journaled_deliveries() AS one
                 WHERE NOT has_skipped
                   AND one.destination = known.destination_id
                   AND has_arrived
                   AND (lacks_rows OR NOT is_returned)
             ) AS delivery (called)
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND send = 'once'
          AND wait_of_record(known) = 'restored'
        ORDER BY called LIMIT 10
    )
$$;
COMMENT ON FUNCTION unrecorded_deliveries IS
    'Some deliveries that a person, an answer or a journal shows to have arrived in the time that a restore has lost, '
    'and whose rows nobody has skipped since.';
REVOKE ALL ON FUNCTION unrecorded_deliveries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;

CREATE OR REPLACE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id),
           coalesce(
               jsonb_agg(
                   jsonb_build_object(
                       'job', coalesce(job.id, line),
                       'attempt', line,
                       'part', 'request',
                       'at', recorded_at,
                       'content', jsonb_build_object(
                           'entry', entry,
                           'destination', destination.id,
                           'key', job.delivery_key,
                           'is_piece', action = 'job.give_up' AND (
                               SELECT bool_or(piece_of IS NOT NULL)
                               FROM export_jobs
                               WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                           ),
                           'write_off', CASE
                               WHEN action IN ('write_off_rows', 'resend_rows') THEN journal_write_off(entry.detail)
                           END,
                           'run', CASE
                               WHEN job.occurrence IS NOT NULL
                                   AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                               THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name'
                           END
                       )
                   )
                   ORDER BY entry.id
               ) FILTER (
                   WHERE action IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows')
                      OR origin IS NOT NULL
                          AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore')
                          AND CASE
                              WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now')
                                  THEN job.id IS NOT NULL AND job.publish_intended_at IS NULL
                              WHEN action = 'job.cancel'
                                  THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
                              WHEN action = 'job.edit' THEN job.version > 1
                              WHEN action IN ('row.skip', 'row.decide')
                                  THEN outcome IS NULL
                                      OR EXISTS (
                                          SELECT FROM row_records AS known
                                          JOIN row_batches ON record_id = known.id
                                          WHERE destination_id = destination.id
                                            AND kind = 'skip'
                                            AND built_at > recorded_at
                                      )
                              WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
                              WHEN action = 'destination.enable' THEN destination.enabled
                              WHEN action IN ('destination.state_serial', 'job.give_up', 'row.release')
                                  THEN coalesce(
                                      outcome IN ('Counting', 'Held', 'GivenUp', 'Released', 'NotKnown'), true
                                  )
                              ELSE action IN (
                                  'job.cancel_many', 'job.dismiss', 'job.correct', 'job.reconcile',
                                  'schedule.skip_period', 'token.revoke'
                              )
                          END
               ),
               '[]'
           )
    -- A call takes at most ten megabytes of rows.
    FROM (
        SELECT (one).*
        FROM (
            SELECT one, sum(upper(positions) - lower(positions)) OVER (ORDER BY id) AS rows
            FROM audit AS one,
                 CAST(
                     CASE
                         WHEN action IN ('write_off_rows', 'resend_rows') THEN detail ->> 'positions'
                     END AS int4multirange
                 ) AS positions
            WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal)
            ORDER BY id LIMIT 5000
        ) AS next
        WHERE coalesce(rows, 0) <= 250000
    ) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid) AS subject
    LEFT JOIN destinations AS named
        ON named.id = coalesce(
            subject, (SELECT id FROM destinations WHERE (tenant_id, name) = (entry.tenant_id, target))
        )
    -- These two entries do not name the job that they have created.
    LEFT JOIN export_jobs AS job
        ON job.id = CASE
            WHEN action IN ('job.resend', 'destination.run_now') THEN (
                SELECT id
                FROM export_jobs
                WHERE destination_id = coalesce(named.id, (SELECT destination_id FROM export_jobs WHERE id = subject))
                  AND created_at >= recorded_at
                  AND created_by = actor
                ORDER BY created_at LIMIT 1
            )
            ELSE subject
        END
    LEFT JOIN destinations AS destination ON destination.id = coalesce(named.id, job.destination_id)
    -- By then the entries before it have committed, and most requests have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
COMMENT ON FUNCTION journal_requests IS
    'The next lines that a journal takes from the audit, and the last entry that was considered.';
REVOKE ALL ON FUNCTION journal_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE OR REPLACE FUNCTION lost_requests()
RETURNS TABLE (line uuid, entry audit, destination uuid, key text, holds_back boolean, is_returned boolean)
LANGUAGE sql STABLE AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination,
               content ->> 'key' AS key, job.status, content ->> 'run' IS NOT NULL AS is_scheduled,
               content -> 'is_piece' = 'true' AS is_piece
        FROM journal_lines AS line
        CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request'
          AND action NOT IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows')
          AND recorded_at > last_acceptance()
    )
    SELECT attempt_id, entry, destination, key,
           action IN (
               'job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire',
               'destination.state_serial'
           )
               OR (
                   action = 'job.cancel_many'
                   OR action = 'job.give_up' AND coalesce(status IN ('Queued', 'Running'), is_scheduled)
               ) IS TRUE
               OR (
                   action IN ('job.give_up', 'job.correct')
                   AND EXISTS (SELECT FROM row_records WHERE destination_id = destination AND send <> 'all')
               ),
           is_returned
    FROM lost AS own
    WHERE CASE
        WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now')
            THEN NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
                AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN coalesce(status IN ('Queued', 'Running'), is_scheduled)
        -- The rows of a piece that the restore has lost are owed anyway.
        WHEN action = 'job.give_up' AND is_piece AND (entry).detail #>> '{stated,rows}' = 'owed'
            THEN EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
        -- Its rows are written off again, and no job of it can still be sent.
        WHEN action IN ('row.skip', 'row.decide', 'job.give_up')
            AND NOT coalesce(status IN ('Queued', 'Running'), is_scheduled)
        THEN (
            SELECT bool_and(is_returned)
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS noted
            WHERE part = 'request'
              AND noted.action = 'write_off_rows'
              AND noted.target = destination::text
              AND noted.actor = (entry).actor
              AND noted.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes'
              AND noted.detail -> 'reason' = (entry).detail -> 'reason'
              AND coalesce((entry).detail #>> '{stated,rows}', 'written_off') = 'written_off'
        ) IS NOT TRUE
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- If a later file has taken released rows, to release them again would send them twice.
        -- The journals of 0.4.0 lack these rows.
        WHEN action = 'row.release' THEN (
            SELECT CASE
                WHEN EXISTS (
                    SELECT FROM row_records AS known
                    JOIN row_batches ON record_id = known.id
                    WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at
                ) THEN bool_and(is_withheld) IS TRUE
                ELSE bool_or(is_withheld) IS NOT FALSE
            END
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS noted,
                 journaled_rows(content -> 'write_off') AS one,
                 coalesce((holder_of_row(one.key)).began_at < noted.recorded_at, false) AS is_withheld
            WHERE part = 'request'
              AND noted.action = 'resend_rows'
              AND noted.target = destination::text
              AND noted.detail -> 'reason' = (entry).detail -> 'reason'
              AND noted.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes'
        )
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN (
            action = 'destination.retire'
            OR is_returned
            OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination)
        )
        AND NOT EXISTS (
            SELECT FROM lost
            WHERE destination = own.destination
              AND (entry).recorded_at > (own.entry).recorded_at
              AND action IN ('destination.pause', 'destination.enable')
        )
        WHEN action = 'destination.state_serial' THEN NOT EXISTS (
            SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at
        )
        ELSE true
    END
    ORDER BY (entry).recorded_at
$$;
COMMENT ON FUNCTION lost_requests IS
    'The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, '
    'something could leave that should not.';
REVOKE ALL ON FUNCTION lost_requests FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_ended_runs() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM return_job(run)
    FROM (
        SELECT DISTINCT ON (job.occurrence, job.id) run
        FROM journal_lines, jsonb_extract_path(content, 'run') AS run,
             jsonb_populate_record(NULL::export_jobs, run -> 'job') AS job
        WHERE part = 'request'
          AND job.created_at > last_acceptance()
          AND job.status IN ('Canceled', 'Stopped', 'Failed', 'Rejected')
          AND job.publish_intended_at IS NULL
          AND job.destination_id IN (SELECT id FROM destinations)
          AND NOT EXISTS (SELECT FROM deliveries WHERE (tenant_id, delivery_key) = (job.tenant_id, job.delivery_key))
        ORDER BY job.occurrence, job.id
    ) AS ended;
END $$;
COMMENT ON FUNCTION return_ended_runs IS
    'Puts the scheduled jobs on record that a person has ended in the lost time. Their schedules would otherwise '
    'create them again.';
REVOKE ALL ON FUNCTION return_ended_runs FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_refusing_answers() RETURNS void LANGUAGE sql AS $$
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, added_by, added_because,
        stands_for, read_at, outcome, needs_person, problem
    )
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, added_by,
           added_because, stands_for, clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer%s; add it again', ' to ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost
    JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'add_answer'
    ON CONFLICT DO NOTHING;
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, needs_person,
        problem
    )
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at,
           clock_timestamp(), 'unreadable', true,
           format(
               'a restore has lost this answer, which may have refused rows or a file%s; unless it is fetched again, '
               'ask the partner to send it once more',
               ' of ' || (content #>> '{entry,detail,about}')
           )
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost
    JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'refusing_answer'
    ON CONFLICT DO NOTHING
$$;
COMMENT ON FUNCTION return_refusing_answers IS
    'Lets each lost answer with bad news need a person, until it is fetched again. The partner may have removed it. '
    'So does each one that a person had added.';
REVOKE ALL ON FUNCTION return_refusing_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_requests(person text) RETURNS jsonb LANGUAGE sql AS $$
    WITH lost AS (SELECT * FROM lost_requests()),
    noted AS (UPDATE journal_lines SET is_returned = true WHERE attempt_id IN (SELECT line FROM lost)),
    disabled AS (
        UPDATE destinations AS one
        SET enabled = false
        WHERE enabled
          AND EXISTS (
              SELECT FROM lost
              WHERE holds_back
                AND NOT is_returned
                AND CASE (entry).action
                    WHEN 'job.cancel_many'
                        THEN coalesce(destination = one.id, (entry).tenant_id = one.tenant_id)
                            AND EXISTS (
                                SELECT FROM export_jobs
                                WHERE destination_id = one.id AND status IN ('Queued', 'Running')
                                UNION ALL
                                SELECT FROM schedules
                                WHERE destination_id = one.id
                            )
                    ELSE destination = one.id
                END
          )
        RETURNING id, tenant_id, name
    ),
    recorded AS (
        INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
        SELECT (entry).tenant_id, (entry).actor, (entry).action,
               CASE
                   WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN key
                   ELSE (entry).target
               END,
               CASE
                   WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend')
                       AND NOT EXISTS (
                           SELECT FROM lost
                           WHERE (entry).action = 'job.give_up' AND (destination, key) = (own.destination, own.key)
                       )
                       THEN coalesce((entry).detail, '{}') || jsonb_build_object('owed_to', destination)
                   ELSE (entry).detail
               END,
               (entry).recorded_at, (entry).origin, 'LostInRestore'
        FROM lost AS own
        WHERE NOT is_returned
        UNION ALL
        SELECT tenant_id, person, 'disable_destination', id::text,
               '{"reason": "a restore has lost a decision about it; the audit has that with the outcome '
               'LostInRestore", "needs_person": true}',
               clock_timestamp(), NULL, NULL
        FROM disabled
    )
    SELECT jsonb_build_object(
        'disabled', ARRAY(SELECT name FROM disabled ORDER BY name),
        'lost_requests', ARRAY(
            SELECT jsonb_build_object(
                'at', (entry).recorded_at,
                'by', (entry).actor,
                'action', (entry).action,
                'outcome', (entry).outcome,
                'reason', (entry).detail -> 'reason',
                'about', coalesce(
                    nullif(concat_ws(' at ', key, (SELECT name FROM destinations WHERE id = destination)), ''),
                    (entry).target
                )
            )
            FROM lost
        )
    )
$$;
COMMENT ON FUNCTION return_requests IS
    'Lists the lost requests, notes them in the audit, and disables the destinations at which one of them held '
    'something back.';
REVOKE ALL ON FUNCTION return_requests FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_of_backup() RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations))
    FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after a restore that nobody had noticed yet.
      AND publish_intended_at < (
          SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance()
      )
$$;
COMMENT ON FUNCTION end_of_backup IS
    'The time of the last publish that the restored database knows by itself. The backup is no older.';
REVOKE ALL ON FUNCTION end_of_backup FROM PUBLIC;

CREATE OR REPLACE FUNCTION journals_since(backup timestamptz)
RETURNS TABLE (place text, state text, seen_at timestamptz, publishes bigint)
LANGUAGE sql STABLE AS $$
    SELECT place,
           CASE
               WHEN handed_in_under = here::text THEN CASE WHEN has_gap THEN 'has_gap' ELSE 'read' END
               WHEN seen_at > backup - interval '1 minute' THEN 'missing'
               ELSE 'stopped_before'
           END,
           seen_at,
           (SELECT count(*) FROM journal_lines WHERE journal_id = journals.id AND fenced_at > last_acceptance())
    FROM journals, database_history() AS here
    WHERE handed_in_under = here::text
       OR seen_at > backup - interval '30 days'
           -- A journal that was missing at an earlier restore, and ever since, was accepted as lost.
           AND NOT EXISTS (
               SELECT FROM accepted_losses AS accepted
               WHERE job_id IS NULL
                 AND NOT fences_intact
                 AND recorded_at > seen_at
                 AND handed_in_under IS DISTINCT FROM (accepted.system, accepted.timeline)::text
           )
    UNION ALL
    SELECT id, 'keeps_none', seen_at, 0
    FROM hosts
    WHERE version ~ '^0\.[0-3]\.'
      AND 'worker' = ANY (roles)
      AND coalesce(stopped_at, seen_at + interval '1 minute') > backup
$$;
COMMENT ON FUNCTION journals_since IS
    'The hosts that may have published since the backup, and the status of their journals.';
REVOKE ALL ON FUNCTION journals_since FROM PUBLIC;

CREATE OR REPLACE FUNCTION unjournaled_publishes() RETURNS SETOF jsonb LANGUAGE sql STABLE AS $$
    SELECT DISTINCT called
    FROM (
        SELECT attempt_id, fenced_at,
               coalesce(
                   (SELECT to_jsonb(delivery_key) FROM export_jobs WHERE id = job_id), jsonb_build_object('job', job_id)
               ),
               NULL::uuid, NULL
        FROM forgotten_fences
        UNION ALL
        SELECT (earlier ->> 'attempt')::uuid, (earlier ->> 'at')::timestamptz,
               jsonb_build_object('key_and_host', ARRAY[earlier ->> 'key', coalesce(earlier ->> 'by', '')]),
               (content #>> '{own,job,tenant_id}')::uuid, earlier ->> 'key'
        FROM journal_lines, jsonb_extract_path(content, 'earlier') AS earlier
        WHERE part = 'publish'
    ) AS known (attempt, fenced, called, tenant, key)
    WHERE fenced > last_acceptance()
      AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (
          SELECT FROM export_jobs
          WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL
      )
$$;
COMMENT ON FUNCTION unjournaled_publishes IS
    'The publishes that a witness or another entry shows, and that neither the backup nor a journal has.';
REVOKE ALL ON FUNCTION unjournaled_publishes FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- No other session sees the triggers turned off. The constraints stay in force.
    ALTER TABLE export_jobs DISABLE TRIGGER USER;
    ALTER TABLE export_attempt_events DISABLE TRIGGER USER;
    ALTER TABLE final_names DISABLE TRIGGER USER;
    FOR line IN
        SELECT one.*
        FROM journal_lines AS one,
             coalesce(
                 fenced_at,
                 CASE
                     WHEN content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows')
                         THEN (content #>> '{entry,recorded_at}')::timestamptz
                 END
             ) AS at
        WHERE part IN ('publish', 'request') AND NOT is_returned AND at > last_acceptance()
        ORDER BY at
    LOOP
        BEGIN
            PERFORM CASE line.part WHEN 'publish' THEN return_delivery(line) ELSE return_write_off(line) END;
        EXCEPTION
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(
                    line.attempt_id, jsonb_build_object('violated_constraint', SQLERRM)
                );
        END;
    END LOOP;
    PERFORM return_ended_runs(), return_refusing_answers();
    -- The last turn must be that of the last publish, in whichever order the journals came.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        PERFORM return_rest_of_set(original) WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = original);
        UPDATE turns SET position = DEFAULT WHERE original_job_id = original AND NOT EXISTS (
            SELECT FROM export_jobs AS job WHERE id = original AND publish_intended_at IS NOT NULL
              AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id));
    END LOOP;
    SET CONSTRAINTS ALL IMMEDIATE;
    ALTER TABLE export_jobs ENABLE TRIGGER USER;
    ALTER TABLE export_attempt_events ENABLE TRIGGER USER;
    ALTER TABLE final_names ENABLE TRIGGER USER;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN obstacles;
END $$;
COMMENT ON FUNCTION return_deliveries IS
    'Restores the publishes and write-offs that were handed in, and returns the obstacle for each attempt that cannot '
    'be restored.';
REVOKE ALL ON FUNCTION return_deliveries FROM PUBLIC;

CREATE OR REPLACE FUNCTION trust_records(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE row_records
    SET known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
COMMENT ON FUNCTION trust_records IS 'Ends the wait of the ledgers that are completely restored.';
REVOKE ALL ON FUNCTION trust_records FROM PUBLIC;

CREATE OR REPLACE FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (standing AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
COMMENT ON FUNCTION waited_before_restore IS
    'True of a schedule, counter or ledger that still lacked its statement about an earlier restore when the backup '
    'was made.';
REVOKE ALL ON FUNCTION waited_before_restore FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_hold_by_journals(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    here record := database_history();
    published uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- What is newer than the backup may have begun with a person's statement, of which only a later publish tells.
    doubted uuid[] := ARRAY(
        SELECT (content #>> '{own,job,destination_id}')::uuid
        FROM journal_lines
        WHERE lacks_rows AND fenced_at > last_acceptance()
        UNION
        SELECT destination_id
        FROM row_records
        WHERE retired_at IS NULL
          AND send <> 'all'
          AND (
              waited_before_restore(known_system, known_timeline)
              OR (known_system = 0 AND destination_id <> ALL (published))
          )
    );
    answered uuid[] := ARRAY(
        SELECT id FROM destinations WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (doubted)
    );
    chains uuid[] := ARRAY(
        SELECT chain
        FROM schedules
        WHERE NOT waited_before_restore(known_system, known_timeline)
          AND (known_system <> 0 OR last_occurrence IS NOT NULL)
    );
BEGIN
    -- By way of 0, the open periods are not put in doubt.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM trust_records(
        ARRAY(SELECT DISTINCT destination_id FROM row_records WHERE destination_id <> ALL (doubted || answered))
    );
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, answered, doubted <> '{}' FROM accepted;
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN answered;
END $$;
COMMENT ON FUNCTION end_hold_by_journals IS
    'Accepts the loss, and resumes schedules, counters and ledgers. It returns the destinations whose answers are read '
    'first.';
REVOKE ALL ON FUNCTION end_hold_by_journals FROM PUBLIC;

CREATE OR REPLACE FUNCTION confirm_answered_records() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT loss_id, destination, EXISTS (SELECT FROM answers_about_forgotten_files(destination)) AS is_contradicted
        FROM recovered_losses
        JOIN accepted_losses AS accepted ON id = loss_id
        JOIN database_history() USING (system, timeline), unnest(awaits_answers) AS destination
        JOIN answer_folders AS folder ON destination_id = destination
        WHERE listed_at > accepted.recorded_at
          AND token IS NULL
          AND problem IS NULL
          AND coalesce(due_at < tried_at, true)
          AND NOT EXISTS (SELECT FROM answers WHERE destination_id = destination AND read_at IS NULL)
        FOR UPDATE OF recovered_losses SKIP LOCKED
    LOOP
        UPDATE recovered_losses
        SET awaits_answers = array_remove(awaits_answers, one.destination),
            is_in_doubt = is_in_doubt OR one.is_contradicted
        WHERE loss_id = one.loss_id;
        PERFORM trust_records(ARRAY[one.destination]) WHERE NOT one.is_contradicted;
    END LOOP;
END $$;
COMMENT ON FUNCTION confirm_answered_records IS
    'After a recovery, resumes a ledger once the partner''s answers are read, unless one is about a file that no '
    'journal had.';
REVOKE ALL ON FUNCTION confirm_answered_records FROM PUBLIC;

CREATE OR REPLACE FUNCTION lock_for_recovery() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- To wait for one of these locks while holding another could end in a deadlock.
    LOOP
        BEGIN
            LOCK TABLE export_jobs, deliveries, export_attempt_events, final_names, journal_lines,
                row_records IN EXCLUSIVE MODE NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION lock_for_recovery IS 'Keeps all other writers away from jobs and rows until the transaction ends.';
REVOKE ALL ON FUNCTION lock_for_recovery FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_journaled() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    waiting bigint := (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned);
BEGIN
    IF waiting > 0
       OR EXISTS (
           SELECT FROM journal_lines
           WHERE part = 'request'
             AND content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows')
             AND NOT is_returned
       )
    THEN
        PERFORM lock_for_recovery();
        PERFORM return_deliveries() WHERE installation_is_held();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
COMMENT ON FUNCTION return_journaled IS
    'Restores the publishes that were handed in, and counts them. Their keys, numbers, runs and rows then bind a '
    'person''s statements.';
REVOKE ALL ON FUNCTION return_journaled FROM PUBLIC;
GRANT EXECUTE ON FUNCTION return_journaled TO waybill_corrector;

CREATE OR REPLACE FUNCTION recover_from_journals(
    listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    accepted timestamptz := last_acceptance();
    backup timestamptz;
    obstacles jsonb;
    were_open uuid[] := ARRAY(SELECT id FROM export_jobs WHERE status IN ('Queued', 'Running', 'Delivering'));
    plan jsonb;
BEGIN
    PERFORM lock_for_recovery();
    IF NOT installation_is_held() THEN
        RETURN NULL;
    END IF;
    backup := end_of_backup();
    plan := jsonb_build_object(
        'known_until', backup,
        'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
        'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1)
    );
    obstacles := return_deliveries();
    PERFORM return_unfinished_releases();
    plan := plan || return_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- A server's clock may be wrong, so its files are also compared with the last one that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed
        LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name)
                AND publish_intended_at BETWEEN accepted AND backup
    ),
    ours AS NOT MATERIALIZED (SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled)
    SELECT plan || jsonb_build_object(
        'deliveries', ARRAY(
            SELECT jsonb_build_object(
                'job', line.job_id,
                'tenant', tenant,
                'destination_name', coalesce((SELECT name FROM destinations WHERE id = destination), destination::text),
                'delivery_key', key,
                'file', file,
                'serial', serial,
                'rows', content #> '{own,job,row_count}',
                'published_at', fenced_at,
                'status', (SELECT status FROM export_jobs WHERE id = line.job_id AND line.is_returned),
                'obstacle', obstacles -> attempt::text,
                'is_in_folder', (destination, file) IN (SELECT destination, name FROM listed)
            )
            FROM journaled
            JOIN journal_lines AS line ON attempt_id = attempt AND part = 'publish'
            ORDER BY ordinality
        ),
        'unknown_files', ARRAY(
            SELECT format('%s at %s', name, (SELECT name FROM destinations WHERE id = destination))
            FROM dated AS listed
            WHERE (modified >= floor(extract(epoch FROM backup)) OR modified > last_known)
              AND NOT EXISTS (SELECT FROM ours WHERE name = listed.name)
              -- A trigger or an acknowledgment often adds an ending to the file's name.
              AND NOT EXISTS (SELECT FROM ours WHERE name = regexp_replace(listed.name, '\.[^.]*$', ''))
            ORDER BY 1
        ),
        'ended_jobs', ARRAY(
            SELECT id
            FROM export_jobs
            WHERE id = ANY (were_open) AND status NOT IN ('Queued', 'Running', 'Delivering')
            ORDER BY id
        ),
        'written_off_rows', (
            SELECT count(*)
            FROM journal_lines, journaled_rows(content -> 'write_off')
            WHERE part = 'request' AND is_returned AND content #>> '{entry,action}' = 'write_off_rows'
        ),
        'open_periods', (SELECT count(*) FROM open_periods WHERE closed_at IS NULL)
    )
    INTO plan;
    IF has_all_hosts
       AND obstacles = '{}'
       AND plan -> 'unjournaled' = '[]'
       AND (ignores_files OR plan -> 'unknown_files' = '[]')
       AND plan @? '$.hosts[*] ? (@.state == "read")'
       AND NOT plan @? '$.hosts[*] ? (@.state != "read" && @.state != "stopped_before")'
    THEN
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_hold_by_journals(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $$;
COMMENT ON FUNCTION recover_from_journals IS
    'Restores the forgotten deliveries, ends recovery mode if nothing speaks against that, and describes both. A '
    'caller who only wants the plan rolls back. listings has the files in the partners'' folders.';
REVOKE ALL ON FUNCTION recover_from_journals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE OR REPLACE FUNCTION return_turn(turn turns) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
    other export_jobs;
BEGIN
    -- This other delivery gave its number back in the lost time.
    SELECT job.* INTO other
    FROM turns
    JOIN export_jobs AS job ON id = original_job_id
    WHERE turns.destination_id = turn.destination_id
      AND (round, serial) = (turn.round, turn.serial)
      AND id <> turn.original_job_id
      AND (day IS NULL AND turn.day IS NULL OR day = ANY (days || turn.day));
    IF other.publish_intended_at IS NOT NULL
       OR other.status = 'Completed'
       OR (other.status = 'Queued' AND set_of(other) IS NOT NULL)
    THEN
        RAISE EXCEPTION 'the delivery % has the same serial number', other.delivery_key USING ERRCODE = 'WB030';
    ELSIF other.status IN ('Queued', 'Running') THEN
        DELETE FROM turns WHERE original_job_id = other.id;
        DELETE FROM kept_files WHERE job_id = other.id;
    ELSE
        UPDATE turns
        SET serial = NULL, released_by = coalesce(released_by, 'a person before the restore')
        WHERE original_job_id = other.id;
    END IF;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day)
    VALUES (turn.original_job_id, turn.destination_id, turn.serial, turn.round, turn.day)
    ON CONFLICT (original_job_id) DO UPDATE
    SET destination_id = excluded.destination_id, serial = excluded.serial, round = excluded.round, day = excluded.day;
    UPDATE turns
    SET (counted_on, day_serial, rows_before) = (turn.counted_on, turn.day_serial, turn.rows_before)
    WHERE original_job_id = turn.original_job_id;
    UPDATE serial_numbers
    SET last = turn.serial, round = greatest(round, turn.round),
        spent_through = CASE WHEN round = turn.round THEN spent_through END
    WHERE destination_id = turn.destination_id
      AND turn.serial IS NOT NULL
      AND (turn.day IS NOT NULL OR (round, coalesce(last, -1)) < (turn.round, turn.serial));
    -- Pieces are sent in any order, and the next counts follow from the latest turn.
    UPDATE turns SET position = DEFAULT
    FROM serial_numbers AS counter
    WHERE counter.destination_id = turn.destination_id
      AND (turns.destination_id, turns.round, serial) = (counter.destination_id, counter.round, last)
      AND day IS NULL
      AND (SELECT piece_of FROM export_jobs WHERE id = turn.original_job_id) IS NOT NULL;
END $$;
COMMENT ON FUNCTION return_turn IS
    'Gives a delivery its turn and its serial number again, and moves the counter past that number.';
REVOKE ALL ON FUNCTION return_turn FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_period(job export_jobs, bound scheduled_jobs, written jsonb) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    period tstzrange := tstzrange(least((job.scope ->> 'period_start')::timestamptz, job.occurrence), job.occurrence);
    first timestamptz := (written ->> 'first_start')::timestamptz;
    found_one record;
    reached timestamptz;
BEGIN
    -- A schedule that is newer than the backup has got another chain since.
    SELECT * INTO found_one
    FROM (
        SELECT chain, name, definition, last_occurrence
        FROM schedules
        WHERE destination_id = job.destination_id
        UNION ALL
        SELECT chain, name, definition, last_occurrence
        FROM removed_schedules
        WHERE destination_id = job.destination_id
    ) AS one
    WHERE chain = bound.chain
       OR name = written ->> 'name'
       OR (last_occurrence IS NULL AND definition -> 'scope' = written -> 'scope')
    ORDER BY chain = bound.chain DESC, name = written ->> 'name' DESC LIMIT 1;
    IF NOT FOUND OR job.occurrence IS NULL THEN
        RETURN found_one.chain;
    END IF;
    WITH covered AS (
        DELETE FROM open_periods
        WHERE chain = found_one.chain AND closed_at IS NULL AND tstzrange(period_start, period_end) && period
        RETURNING *
    )
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT destination_id, chain, lower(rest), upper(rest), scope, query_digest, why
    FROM covered, unnest(tstzmultirange(tstzrange(period_start, period_end)) - tstzmultirange(period)) AS rest;
    reached := coalesce(found_one.last_occurrence, nullif(first, '-infinity'));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT job.destination_id, found_one.chain, reached, lower(period), coalesce(found_one.definition -> 'scope', '{}'),
           bound.query_digest, 'a restore has lost its job, and the journals have no file of it'
    FROM destination_versions
    WHERE destination_id = job.destination_id
      AND in_force_since IS NOT NULL
      AND reached < lower(period)
      -- Otherwise the later file has made up for the runs before it.
      AND (
          'period_start' = ANY (parameters)
          OR NOT EXISTS (
              SELECT FROM row_records WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'
          )
      );
    UPDATE schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence),
        first_start = coalesce(first_start, first, '-infinity'),
        since = CASE
            WHEN sha256(convert_to(definition::text, 'UTF8')) = (written ->> 'definition')::bytea
                THEN least(since, job.occurrence)
            ELSE since
        END
    WHERE chain = found_one.chain;
    UPDATE removed_schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence)
    WHERE chain = found_one.chain AND NOT closed;
    PERFORM flag_open_periods(job.destination_id);
    RETURN found_one.chain;
END $$;
COMMENT ON FUNCTION return_period IS
    'Moves a schedule past a returned job, leaves the time before that job open if no file covers it, and returns the '
    'chain.';
REVOKE ALL ON FUNCTION return_period FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_files(job export_jobs, written jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    used final_name_uses := jsonb_populate_record(NULL::final_name_uses, nullif(written -> 'name', 'null'));
BEGIN
    -- A restore does not set a bucket back. Other content is gone.
    INSERT INTO uploads (id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at)
    SELECT id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, clock_timestamp(),
           coalesce(removed_at, CASE WHEN NOT in_bucket THEN clock_timestamp() END)
    FROM jsonb_populate_recordset(NULL::uploads, written -> 'uploads')
    -- The backup may have been made while the file was being stored.
    ON CONFLICT (id) DO UPDATE
    SET (chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at) = (
        excluded.chunks, excluded.bytes, excluded.sha256, excluded.name, excluded.folded_name, excluded.named_at,
        excluded.review_at, coalesce(uploads.removed_at, excluded.removed_at)
    )
    WHERE uploads.bytes IS NULL;
    UPDATE deliveries SET upload_id = (written #>> '{delivery,upload_id}')::uuid
    WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND upload_id IS NULL;
    DELETE FROM kept_files WHERE job_id = job.id;
    INSERT INTO kept_files
    SELECT *
    FROM jsonb_populate_record(NULL::kept_files, nullif(written -> 'kept', 'null'))
    WHERE job_id IS NOT NULL;
    DELETE FROM content_digests WHERE job_id = job.id;
    INSERT INTO content_digests
    SELECT *
    FROM jsonb_populate_record(NULL::content_digests, nullif(written -> 'content', 'null'))
    WHERE job_id IS NOT NULL;
    INSERT INTO member_sizes
    SELECT job.id, written -> 'sizes'
    WHERE written ->> 'sizes' IS NOT NULL
    ON CONFLICT DO NOTHING;
    IF used.job_id IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO final_name_uses SELECT used.* ON CONFLICT DO NOTHING;
    INSERT INTO final_names AS held (
        endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since
    )
    SELECT used.endpoint, used.directory, used.folded_name, job.tenant_id, job.delivery_key, job.id,
           contract @> '{"names_reused": true}', used.used_at
    FROM destinations
    WHERE id = job.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET (tenant_id, delivery_key, job_id, reused, held_since)
        = (job.tenant_id, job.delivery_key, job.id, excluded.reused, used.used_at)
    WHERE held.held_since < used.used_at;
    INSERT INTO file_references SELECT job.destination_id, job.expected_file_sha256, written ->> 'reference'
    WHERE written ->> 'reference' IS NOT NULL ON CONFLICT DO NOTHING;
    PERFORM add_quotes(job) FROM destinations WHERE id = job.destination_id AND is_answered(destinations);
END $$;
COMMENT ON FUNCTION return_files IS
    'Records again what a job''s file was called, how it was kept and approved, and how an answer can quote it.';
REVOKE ALL ON FUNCTION return_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_job(written jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job export_jobs := jsonb_populate_record(NULL::export_jobs, written -> 'job');
    known export_jobs := (SELECT one FROM export_jobs AS one WHERE id = job.id);
    bound scheduled_jobs := jsonb_populate_record(NULL::scheduled_jobs, written -> 'scheduled');
BEGIN
    IF job.publish_intended_at IS NULL AND (known.publish_intended_at IS NOT NULL OR known.delivery_forgotten) THEN
        RETURN;
    ELSIF known.delivery_forgotten THEN
        -- A person has learned from the partner that the file is there.
        SELECT 'Completed', NULL INTO job.status, job.failure_reason;
    ELSIF job.status IN ('Delivering', 'OutcomeUnknown')
       AND known.status IN ('Completed', 'Failed')
       AND known.attempt_id = job.attempt_id
    THEN
        SELECT known.status, known.failure_reason INTO job.status, job.failure_reason;
    ELSIF job.status = 'Delivering' THEN
        job.status := 'OutcomeUnknown';
    ELSIF job.status = 'Running' THEN
        SELECT 'Queued', NULL, NULL, NULL INTO job.status, job.attempt_id, job.claimed_by, job.stop_request_id;
    END IF;
    SELECT system, timeline, NULL
    INTO job.known_system, job.known_timeline, job.lease_expires_at
    FROM database_history();
    job.standing_order_id := (
        SELECT id FROM standing_orders WHERE id = job.standing_order_id AND recorded_at < job.created_at
    );
    INSERT INTO deliveries
    SELECT *
    FROM jsonb_populate_record(NULL::deliveries, (written -> 'delivery') - 'upload_id' - 'deadline_missed')
    ON CONFLICT DO NOTHING;
    -- A run has more pieces in its plan than the journals return, and so builds the others again.
    UPDATE deliveries AS run
    SET (last_piece, planned_pieces, pieces_built_at) = (was.last_piece, was.planned_pieces, was.pieces_built_at)
    FROM jsonb_populate_record(NULL::deliveries, written -> 'delivery') AS was
    WHERE run.tenant_id = job.tenant_id
      AND run.delivery_key = job.delivery_key
      AND was.last_piece > coalesce(run.last_piece, 0);
    INSERT INTO export_jobs
    SELECT job.*
    ON CONFLICT (id) DO UPDATE
    SET (status, version, destination_id, scope, not_before, attempt_id, attempt_count, claimed_by, lease_expires_at,
         stop_request_id, cancellation_request_id, expected_file_name, expected_file_bytes, expected_file_sha256,
         delivery_authorized_at, publish_intended_at, failure_reason, rejection, known_system, known_timeline,
         delivery_forgotten, row_count, created_at, created_by, occurrence, completed_by_pieces, built_by)
    = (
        job.status, job.version, job.destination_id, job.scope, job.not_before, job.attempt_id, job.attempt_count,
        job.claimed_by, NULL, job.stop_request_id, job.cancellation_request_id, job.expected_file_name,
        job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at, job.publish_intended_at,
        job.failure_reason, job.rejection, job.known_system, job.known_timeline, job.delivery_forgotten, job.row_count,
        job.created_at, job.created_by, job.occurrence, job.completed_by_pieces, job.built_by
    );
    INSERT INTO cancellation_requests
    SELECT *
    FROM jsonb_populate_recordset(NULL::cancellation_requests, written -> 'cancellations')
    ON CONFLICT DO NOTHING;
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at)
    SELECT job.id, job.attempt_id, kind, version, worker_id, observed_by, detail, recorded_at
    FROM jsonb_populate_recordset(NULL::export_attempt_events, written -> 'events') AS event
    WHERE job.attempt_id IS NOT NULL
      AND NOT EXISTS (
          SELECT FROM export_attempt_events
          WHERE job_id = job.id AND kind = event.kind AND recorded_at = event.recorded_at
      )
    ON CONFLICT DO NOTHING;
    INSERT INTO idempotency_keys
    SELECT *
    FROM jsonb_populate_recordset(NULL::idempotency_keys, written -> 'requests')
    ON CONFLICT DO NOTHING;
    PERFORM keep_reply_fields(job.id, job.attempt_id, detail -> 'api') FROM export_attempt_events
    WHERE job_id = job.id AND attempt_id = job.attempt_id AND detail ? 'api';
    DELETE FROM name_waits WHERE job_id = job.id;
    PERFORM return_turn(jsonb_populate_record(NULL::turns, written -> 'turn')) WHERE written ->> 'turn' IS NOT NULL;
    PERFORM return_files(job, written);
    IF bound.job_id IS NOT NULL THEN
        bound.chain := return_period(job, bound, written -> 'schedule');
        INSERT INTO scheduled_jobs SELECT bound.* ON CONFLICT DO NOTHING;
    END IF;
    IF job.status = 'OutcomeUnknown' THEN
        INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail)
        SELECT job.id, job.attempt_id, 'ResolvedByRecovery', 'database recover',
               '{"outcome": "OutcomeUnknown", "from_journal": true}'
        WHERE written #>> '{job,status}' = 'Delivering'
        ON CONFLICT DO NOTHING;
        INSERT INTO looks (job_id, attempt_id, purpose, next_at)
        VALUES (job.id, job.attempt_id, 'outcome', clock_timestamp())
        ON CONFLICT DO NOTHING;
    END IF;
    IF job.status IS DISTINCT FROM known.status THEN
        PERFORM announce_state(job);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(job);
    END IF;
END $$;
COMMENT ON FUNCTION return_job IS
    'Records what journal_job has written, unless the database knows more. A job that was being delivered gets an '
    'unknown outcome.';
REVOKE ALL ON FUNCTION return_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_delivery(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry jsonb := line.content;
    outcome jsonb := (SELECT content FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome');
    first export_jobs := jsonb_populate_record(
        NULL::export_jobs, coalesce(entry #> '{relatives,0,job}', entry #> '{own,job}')
    );
    repeated export_jobs;
    own export_jobs;
BEGIN
    IF NOT EXISTS (SELECT FROM destinations WHERE id = first.destination_id) THEN
        RAISE EXCEPTION 'its destination is newer than the backup; start a host that serves it' USING ERRCODE = 'WB030';
    END IF;
    -- A program may have repeated its request during the hold.
    -- The delivery then returns under the id that the program has now.
    SELECT * INTO repeated
    FROM export_jobs
    WHERE tenant_id = first.tenant_id
      AND delivery_key = first.delivery_key
      AND replaces_job_id IS NULL
      AND id <> first.id;
    IF FOUND THEN
        IF (repeated.destination_id, repeated.scope) <> (first.destination_id, first.scope) AND first.version = 1
           OR (repeated.attempt_count > 0 AND repeated.created_at <> first.created_at)
           OR EXISTS (
               SELECT FROM deliveries
               JOIN uploads ON id = upload_id
               WHERE tenant_id = first.tenant_id
                 AND delivery_key = first.delivery_key
                 AND NOT coalesce(entry #> '{own,uploads}', '[]') @> jsonb_build_array(
                     jsonb_build_object('sha256', sha256)
                 )
           )
        THEN
            RAISE EXCEPTION 'another job has got its key since the restore' USING ERRCODE = 'WB030';
        END IF;
        entry := replace(entry::text, first.id::text, repeated.id::text)::jsonb;
    END IF;
    SELECT job.* INTO repeated
    FROM jsonb_populate_recordset(
        NULL::idempotency_keys, coalesce(entry #> '{relatives,0,requests}', entry #> '{own,requests}')
    ) AS lost
    JOIN idempotency_keys AS again USING (tenant_id, key)
    JOIN export_jobs AS job ON job.id = (again.answer ->> 'job')::uuid
    WHERE job.delivery_key <> first.delivery_key AND job.status = 'Queued';
    IF FOUND THEN
        RAISE EXCEPTION 'its request was repeated since the restore; settle the job % as delivered, and repeat this',
            repeated.id
            USING ERRCODE = 'WB030';
    END IF;
    own := jsonb_populate_record(NULL::export_jobs, (entry #> '{own,job}') || coalesce(outcome, '{}'));
    own.publish_intended_at := line.fenced_at;
    IF own.member_of IS NOT NULL
       AND own.delivery_key NOT LIKE '%/1'
       AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = own.member_of)
    THEN
        RAISE EXCEPTION 'no journal has the first file of its set' USING ERRCODE = 'WB030';
    END IF;
    PERFORM return_job(relative) FROM jsonb_array_elements(entry -> 'relatives') AS relative;
    PERFORM return_job(
        (entry -> 'own') || jsonb_build_object(
            'job', own,
            'events', (entry #> '{own,events}') || jsonb_build_object(
                'kind', 'PublishIntended',
                'worker_id', own.claimed_by,
                'detail', entry -> 'fence',
                'recorded_at', line.fenced_at
            ) || coalesce(outcome -> 'events', '[]')
        )
    );
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT own.id, own.attempt_id, 'acknowledgment', clock_timestamp(), (outcome ->> 'looks_until')::timestamptz
    WHERE outcome ->> 'looks_until' IS NOT NULL ON CONFLICT DO NOTHING;
    UPDATE journal_lines SET is_returned = true, job_id = own.id, lacks_rows = NOT return_rows(own, entry -> 'batches')
    WHERE attempt_id = line.attempt_id AND part = 'publish';
END $$;
COMMENT ON FUNCTION return_delivery IS
    'Puts one publish of a journal on record, with the outcome that its host concluded, if the journal has that.';
REVOKE ALL ON FUNCTION return_delivery FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_entries(own row_batches, content jsonb) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
    newest_batch bigint := (SELECT max(id) FROM row_batches);
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place)
    INTO keys, digests, places
    FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- A delivered row is sent again only by a person's decision, or under `changes` if its values differ.
    PERFORM release_rows(
        own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows were sent again.'
    )
    FROM (
        SELECT array_agg(key) AS held_keys, array_agg(position) AS positions, batch_id,
               -- One file of a set may have arrived while another is not settled.
               (
                   SELECT arrived_rows(earlier)
                   FROM row_batches AS earlier
                   WHERE id = batch_id
                     AND began_at < own.began_at
                     AND id NOT IN (
                         SELECT same.id
                         FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same
                         WHERE job.id = own.job_id
                     )
               ) AS arrived
        FROM unnest(keys, digests) AS one (key, digest),
             LATERAL (
                 SELECT batch_id, position
                 FROM row_entries
                 WHERE key = one.key
                   AND is_current
                   AND (own.send = 'once' OR (own.send = 'changes' AND digest = one.digest))
                 LIMIT 1
             ) AS entry
        WHERE own.kind <> 'skip'
        GROUP BY batch_id
    ) AS holder, unnest(held_keys, positions) AS held (key, place)
    WHERE place <@ arrived
       -- The restore may also have lost the proof that the earlier file arrived.
       OR (batch_id, key) IN (
           SELECT earlier.id, resent.key
           FROM journal_lines AS line, jsonb_populate_record(NULL::audit, line.content -> 'entry') AS noted,
                jsonb_populate_record(NULL::row_batches, line.content #> '{write_off,batch}') AS was,
                row_batches AS earlier, journaled_rows(line.content -> 'write_off') AS resent
           WHERE line.part = 'request'
             AND noted.action = 'resend_rows'
             AND noted.recorded_at BETWEEN last_acceptance() AND own.built_at
             AND (earlier.job_id, earlier.began_at, earlier.record_id) = (was.job_id, was.began_at, own.record_id)
       )
    GROUP BY batch_id;
    -- That decision came before this file. With the time of the recovery, the second copy would look like an accident.
    UPDATE row_batches SET built_at = own.began_at
    WHERE id > newest_batch AND kind = 'release' AND record_id + 0 = own.record_id;
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT key, digest, own.id, place
    FROM unnest(keys, digests, places) AS one (key, digest, place);
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT own.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (
        SELECT place, key, NULL AS amount, NULL AS currency
        FROM unnest(places, keys) AS one (place, key)
        WHERE content -> 'amounts' <> '[]'
        UNION ALL
        SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2
        FROM jsonb_array_elements(content -> 'amounts') AS one
    ) AS half
    GROUP BY place
    HAVING count(*) = 2
    ON CONFLICT DO NOTHING;
    INSERT INTO row_labels (batch_id, label, file, position, member)
    SELECT own.id, left(hex, 32)::uuid, ('x' || substr(hex, 33, 16))::bit(64)::bigint,
           ('x' || substr(hex, 49, 8))::bit(32)::integer, ('x' || right(hex, 8))::bit(32)::integer
    FROM generate_series(1, length(labels), 32) AS start, encode(substr(labels, start, 32), 'hex') AS hex
    ON CONFLICT DO NOTHING;
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION return_entries IS
    'Gives a batch one part of its rows again, whichever batch has them in the backup.';
REVOKE ALL ON FUNCTION return_entries FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_ledger(destination uuid, written jsonb) RETURNS row_records LANGUAGE plpgsql AS $$
DECLARE
    was row_records := jsonb_populate_record(NULL::row_records, written);
    known row_records;
BEGIN
    -- A ledger that is newer than the backup was made again, with another secret.
    SELECT * INTO known
    FROM row_records AS one
    WHERE destination_id = destination
      AND (
          secret = was.secret
          OR (
              (query, row_key) = (was.query, was.row_key)
              AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = one.id)
          )
      )
    ORDER BY secret = was.secret DESC LIMIT 1;
    UPDATE row_records
    SET (secret, receiver, sources, key_type, checked_since, scopes_past_purge, lacks_earlier_files, question) = (
        was.secret, was.receiver, was.sources, was.key_type,
        greatest(was.checked_since, CASE WHEN secret = was.secret THEN checked_since END), was.scopes_past_purge,
        was.lacks_earlier_files, CASE WHEN question = 'takeover' THEN question END
    )
    WHERE id = known.id;
    RETURN known;
END $$;
COMMENT ON FUNCTION return_ledger IS
    'Finds the ledger that a journal describes, and gives it the state that it had then. Null if there is none.';
REVOKE ALL ON FUNCTION return_ledger FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_batch(job export_jobs, written jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    taken row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(written -> 'parts'));
    known row_records := return_ledger(job.destination_id, written -> 'record');
    own row_batches;
    keys uuid[];
BEGIN
    IF known.id IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT * INTO own
    FROM row_batches
    WHERE job_id = taken.job_id
      AND attempt_id = taken.attempt_id
      AND record_id = known.id
      AND began_at = taken.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, counts_debts, period_end, max_rows
        )
        VALUES (
            known.id, 'file', taken.job_id, taken.attempt_id, taken.send, taken.began_at, taken.scope_digest,
            taken.since, taken.counts_debts, taken.period_end, taken.max_rows
        )
        RETURNING * INTO own;
    END IF;
    IF own.built_at IS NULL THEN
        -- The backup may have caught the build halfway.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = own.id RETURNING key)
        SELECT array_agg(key)
        INTO keys
        FROM begun;
        DELETE FROM row_amounts WHERE batch_id = own.id;
        PERFORM choose_current(keys), follow_debts(known.id, keys);
        -- Without covers_until, the next query reaches back to the backup.
        -- So it finds the rows of lost files that never left.
        UPDATE row_batches
        SET (
            covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_debts,
            source_time, is_whole
        ) = (
            NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left,
            taken.rows_dropped, has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole
        )
        WHERE id = own.id
        RETURNING * INTO own;
        PERFORM add_debts(own, array_agg((debt ->> 0)::uuid), array_agg((debt ->> 1)::bigint), why)
        FROM jsonb_array_elements(written -> 'debts') AS debt,
             -- A build fails if it has only bad rows, unless it knows them to be bad.
             CAST(CASE debt ->> 2 WHEN 'bad' THEN 'bad' ELSE 'due' END AS text) AS why
        GROUP BY why;
    END IF;
    INSERT INTO row_files
    SELECT upload_id, own.id, positions
    FROM jsonb_populate_recordset(NULL::row_files, written -> 'files')
    WHERE EXISTS (SELECT FROM uploads WHERE id = upload_id)
    ON CONFLICT DO NOTHING;
    PERFORM return_entries(own, content) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts);
    RETURN CASE
        WHEN cardinality(parts) = (
            SELECT count(*) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts)
        )
        -- The journals may lack a write-off, and those of 0.4.0 have none.
        AND (
            written ->> 'last_skip' IS NULL
            OR EXISTS (
                SELECT FROM row_batches
                WHERE record_id = known.id AND kind = 'skip' AND built_at >= (written ->> 'last_skip')::timestamptz
            )
        )
        -- If a journal comes late, an older version of a row has just taken the place of a newer one.
        AND NOT (
            own.send = 'changes'
            AND EXISTS (
                SELECT FROM row_batches
                WHERE record_id = known.id
                  AND coalesce(built_at, 'infinity') > job.publish_intended_at
                  AND began_at > job.publish_intended_at
                  AND kind = 'file'
            )
        ) THEN known.id
    END;
END $$;
COMMENT ON FUNCTION return_batch IS
    'Puts one of journal_batches on record. It returns the id of the record, unless that record still lacks something.';
REVOKE ALL ON FUNCTION return_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_rows(job export_jobs, batches jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    whole integer[] := ARRAY(SELECT return_batch(job, written) FROM jsonb_array_elements(batches) AS written);
BEGIN
    RETURN job.resends IS NOT NULL
        OR ARRAY(
            SELECT id
            FROM row_records
            WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'
        ) <@ whole;
END $$;
COMMENT ON FUNCTION return_rows IS
    'Puts the rows of a returned job on record. True if every record in force then has all that it had at the publish.';
REVOKE ALL ON FUNCTION return_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_rest_of_set(of_set uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    closed export_jobs;
BEGIN
    -- One approval covers all files.
    UPDATE kept_files AS kept
    SET (approved_by, approved_at, approved_by_second_person, token_issued_by)
        = (whole.approved_by, whole.approved_at, whole.approved_by_second_person, whole.token_issued_by)
    FROM (
        SELECT one.*
        FROM export_jobs AS member
        JOIN kept_files AS one ON job_id = id
        WHERE (member_of = of_set OR id = of_set) AND replaces_job_id IS NULL AND approved_by IS NOT NULL
        ORDER BY approved_at LIMIT 1
    ) AS whole
    WHERE kept.approved_by IS NULL
      AND kept.job_id = ANY (ARRAY(SELECT id FROM export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL));
    -- A file leaves only after all files before it are delivered.
    FOR closed IN
        WITH file AS (SELECT * FROM jobs_of_set(of_set))
        UPDATE export_jobs
        SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
        WHERE status IN ('Queued', 'Running', 'Delivering', 'Failed')
          AND id = ANY (ARRAY(
              SELECT (job).id
              FROM file
              WHERE place < (
                  SELECT max(place)
                  FROM file
                  JOIN journal_lines ON attempt_id = (job).attempt_id
                  WHERE is_returned AND fenced_at > last_acceptance()
              )
          ))
        RETURNING *
    LOOP
        PERFORM announce_state(closed);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(closed);
    END LOOP;
END $$;
COMMENT ON FUNCTION return_rest_of_set IS
    'Gives all files of a set its returned approval, and records those before a returned file as delivered.';
REVOKE ALL ON FUNCTION return_rest_of_set FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_write_off(noted jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'batch', batch,
        'record', known,
        'rows', coalesce(packed_rows(batch.id, lower(positions) >> 14, positions), '')
    )
    FROM row_batches AS batch
    JOIN row_records AS known ON known.id = record_id, CAST(noted ->> 'positions' AS int4multirange) AS positions
    WHERE batch.id = (noted ->> 'batch')::bigint
$$;
COMMENT ON FUNCTION journal_write_off IS 'What a journal keeps of an entry that note_write_off has made.';
REVOKE ALL ON FUNCTION journal_write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION write_offs_await_journal(OUT is_awaited boolean, OUT has_worker boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT
        EXISTS (SELECT FROM audit WHERE id > (SELECT max(audit_copied_to) FROM journals) AND action = 'write_off_rows'),
        EXISTS (
            SELECT FROM hosts
            WHERE 'worker' = ANY (roles)
              AND stopped_at IS NULL
              AND seen_at > statement_timestamp() - interval '1 minute'
        )
$$;
COMMENT ON FUNCTION write_offs_await_journal IS
    'Whether a write-off is in no journal yet, and whether a host is running that will copy it.';
REVOKE ALL ON FUNCTION write_offs_await_journal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION write_offs_await_journal TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION return_write_off(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry audit := jsonb_populate_record(NULL::audit, line.content -> 'entry');
    written jsonb := line.content -> 'write_off';
    was row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    known row_records := return_ledger(entry.target::uuid, written -> 'record');
    own row_batches;
BEGIN
    IF known.id IS NULL THEN
        RETURN;
    END IF;
    UPDATE journal_lines SET is_returned = true WHERE attempt_id = line.attempt_id;
    IF entry.action = 'resend_rows' THEN
        -- Only a person repeats the release of a delivered row, because the partner may have accepted it since.
        PERFORM release_rows(known.id, array_agg(key), entry.actor, entry.detail ->> 'reason')
        FROM journaled_rows(written), holder_of_row(key) AS holder
        WHERE holder.kind = 'skip' AND holder.began_at < entry.recorded_at
        HAVING count(*) > 0;
        RETURN;
    END IF;
    INSERT INTO row_batches (
        record_id, kind, decided_by, reason, send, began_at, built_at, is_open, rows_read, rows_taken, since,
        scope_digest
    )
    SELECT known.id, 'skip', entry.actor, entry.detail ->> 'reason', was.send, entry.recorded_at, entry.recorded_at,
           false, was.rows_read, count(*), was.since, was.scope_digest
    FROM journaled_rows(written)
    RETURNING * INTO own;
    PERFORM return_entries(own, written);
END $$;
COMMENT ON FUNCTION return_write_off IS
    'Records the rows of a lost write-off as skipped, or undoes that as a person did, unless its ledger no longer '
    'exists.';
REVOKE ALL ON FUNCTION return_write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_unfinished_releases() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    rest record;
BEGIN
    FOR rest IN
        WITH released AS (
            SELECT one.key, holder.record_id, entry.actor, reason.given, is_withheld,
                   bool_and(is_withheld) OVER (PARTITION BY entry.target, reason.given) AS can_be_repeated
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
                 jsonb_extract_path_text(entry.detail, 'reason') AS reason (given),
                 journaled_rows(content -> 'write_off') AS one, holder_of_row(one.key) AS holder,
                 coalesce(holder.began_at < entry.recorded_at, false) AS is_withheld
            WHERE part = 'request' AND entry.action = 'resend_rows' AND entry.recorded_at > last_acceptance())
        SELECT record_id, actor, given, array_agg(DISTINCT key) AS keys FROM released
        WHERE is_withheld AND NOT can_be_repeated AND withholds_rows(record_id) GROUP BY record_id, actor, given
    LOOP
        PERFORM release_rows(rest.record_id, rest.keys, rest.actor, rest.given);
        -- The partner may have accepted these rows since, so they are not sent without a person.
        UPDATE row_debts SET why = 'unsure' WHERE key = ANY (rest.keys);
        PERFORM raise_debts(rest.record_id);
    END LOOP;
END $$;
COMMENT ON FUNCTION return_unfinished_releases IS
    'Makes the remaining rows of a partly sent release owed again. Repeating the request would send the others twice.';
REVOKE ALL ON FUNCTION return_unfinished_releases FROM PUBLIC;

CREATE OR REPLACE FUNCTION answer_is_needed(upload uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answers AS answer
        JOIN destinations ON destinations.id = destination_id
        WHERE upload IN (upload_id, text_upload_id)
          AND (
              needs_person
              OR read_at IS NULL
              OR listed_at + make_interval(
                  secs => coalesce(
                      (
                          SELECT own ->> 'keep_seconds'
                          FROM answer_readers_in(destinations.rules) AS own
                          ORDER BY (outcome = 'read' AND reader_key(own) = reader_key(answer.rules)) IS TRUE DESC,
                                   own -> 'keep_seconds' DESC LIMIT 1
                      ),
                      answer.rules ->> 'keep_seconds'
                  )::float8
              ) > clock_timestamp()
              OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))
          )
    );
END $$;
COMMENT ON FUNCTION answer_is_needed IS
    'True if this is the content or the text of an answer that is within its time, or that still needs a person.';
REVOKE ALL ON FUNCTION answer_is_needed FROM PUBLIC;

CREATE OR REPLACE FUNCTION erase_answer_words() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    parts bigint[] := ARRAY(
        SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id
    );
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows
    SET words = NULL, reason = NULL, row_key = NULL
    WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    DELETE FROM manual_matches WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    UPDATE answer_differences SET words = NULL WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_words IS
    'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';

CREATE OR REPLACE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR (
            (file_state(own.tenant_id, owed_key(own))).state NOT IN (
                'delivered', 'nothing_to_send', 'canceled', 'dismissed'
            )
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled'
        );
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS
    'True while the delivery or the set of a kept file is under way, or needs a person.';
REVOKE ALL ON FUNCTION kept_file_is_needed FROM PUBLIC;

CREATE OR REPLACE FUNCTION remove_kept_files(named uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = named)
    );
    -- A resend shares the files of the first delivery, and only that one knows the uploaded file.
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    jobs uuid[] := ARRAY(
        SELECT id
        FROM export_jobs
        WHERE member_of = original.id
        UNION
        SELECT id
        FROM export_jobs
        WHERE tenant_id = original.tenant_id AND delivery_key IN (original.delivery_key, first.delivery_key)
    );
    stored uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    stored := ARRAY(
        SELECT id
        FROM uploads
        WHERE removed_at IS NULL
          AND id IN (
              SELECT unnest(
                  ARRAY[
                      upload_id, clear_upload_id, rows_upload_id,
                      (
                          SELECT upload_id
                          FROM deliveries
                          WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
                      )
                  ]
              )
              FROM kept_files
              WHERE job_id = ANY (jobs)
          )
        ORDER BY id
        FOR UPDATE
    );
    IF cardinality(stored) = 0 THEN
        RETURN 'NotKept';
    ELSIF installation_is_held() THEN
        RETURN 'Held';
    ELSIF EXISTS (
        SELECT FROM kept_files AS kept
        WHERE (upload_id = ANY (stored) OR job_id = ANY (jobs)) AND kept_file_is_needed(kept)
    ) THEN
        RETURN 'StillNeeded';
    END IF;
    UPDATE uploads SET removed_at = clock_timestamp(), review_at = clock_timestamp() WHERE id = ANY (stored);
    RETURN 'Removed';
END $$;
COMMENT ON FUNCTION remove_kept_files IS
    'Gives up the kept files of a delivery before their time, with its uploaded file. The next sweep erases their '
    'content.';
REVOKE ALL ON FUNCTION remove_kept_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION remove_kept_files TO waybill_api;

CREATE OR REPLACE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(
        SELECT id
        FROM uploads
        WHERE review_at <= statement_timestamp()
          AND (with_bucket OR NOT in_bucket)
          AND NOT (SELECT installation_is_held())
        ORDER BY review_at LIMIT 1000
        FOR UPDATE SKIP LOCKED
    );
    UPDATE uploads
    SET review_at = coalesce(CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep, '1 hour')),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (
        SELECT upload,
               least(
                   CASE WHEN upload_is_needed(upload, keep) THEN clock_timestamp() + least(keep, '1 hour') END,
                   (SELECT until FROM kept_until(upload) AS until WHERE until > clock_timestamp()),
                   -- Most deliveries settle soon, so a young file is reviewed often.
                   (
                       SELECT clock_timestamp() + least(clock_timestamp() - max(built_at), '1 hour')
                       FROM kept_files AS kept
                       WHERE upload IN (upload_id, clear_upload_id, rows_upload_id) AND kept_file_is_needed(kept)
                       HAVING count(*) > 0
                   )
               ) AS at
        FROM unnest(due) AS upload
    ) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
REVOKE ALL ON FUNCTION retire_uploads FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;

CREATE OR REPLACE FUNCTION purge_piece_value(piece deliveries) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    value text := piece.piece_value;
    job export_jobs;
BEGIN
    FOR job IN SELECT * FROM export_jobs WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key LOOP
        UPDATE file_references SET reference = without_value(reference, value)
        WHERE destination_id = job.destination_id
          AND sha256 = (SELECT sha256 FROM kept_files JOIN uploads ON id = upload_id WHERE job_id = job.id);
        UPDATE export_jobs SET expected_file_name = without_value(expected_file_name, value)
        WHERE id = job.id AND expected_file_name <> without_value(expected_file_name, value);
        UPDATE kept_files SET name = without_value(name, value) WHERE job_id = job.id;
        UPDATE final_name_uses SET directory = '', folded_name = name_digest(directory, folded_name)
        WHERE job_id = job.id;
        UPDATE events SET detail = detail || jsonb_build_object('why', without_value(detail ->> 'why', value))
        WHERE job_id = job.id AND type = 'job.contradicted';
        DELETE FROM quotes WHERE job_id = job.id AND kind IN ('name', 'stem', 'reference') AND strpos(quote, value) > 0;
    END LOOP;
    UPDATE final_names SET directory = '', folded_name = name_digest(directory, folded_name)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE problems SET why = without_value(why, value)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE deliveries SET piece_value = NULL WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
END $$;
COMMENT ON FUNCTION purge_piece_value IS 'Removes a piece''s value from the rows that outlast its history.';
REVOKE ALL ON FUNCTION purge_piece_value FROM PUBLIC;

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := (
        SELECT statement_timestamp() - make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM row_records AS known
        JOIN destinations ON destinations.id = destination_id
        WHERE known.id = batch.record_id
    );
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_is_held()
        AND NOT (standing_of_batch(batch)).is_open
        -- The query reaches back for owed rows, and would meet the forgotten ones.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = batch.record_id
              AND has_debts
              AND since < before + (statement_timestamp() - before) / 2
              AND EXISTS (SELECT FROM debts_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0)
        )
        AND isempty(returning_rows(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have left long after it was built.
        AND NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= before)
        -- Only the entries can show that a kept file has become too old to be sent again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_to_purge(of_record integer) RETURNS TABLE (batch bigint, chunk integer)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    one row_batches;
BEGIN
    FOR one IN
        SELECT *
        FROM row_batches AS own
        WHERE record_id = of_record AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = own.id LIMIT 1))
        ORDER BY id
    LOOP
        -- If a newer entry of a row went before an older one, the older version would count as the last one sent.
        EXIT WHEN NOT may_purge_rows(one);
        RETURN QUERY
        SELECT one.id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = one.id));
    END LOOP;
END $$;
COMMENT ON FUNCTION rows_to_purge IS
    'The entries that a purge removes, oldest first, in chunks of at most 16,384. It stops at the first batch that '
    'must stay.';
REVOKE ALL ON FUNCTION rows_to_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (
        SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
        FROM row_records AS known
        JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
        WHERE known.id = batch.record_id AND reader ? 'reads_returns'
    );
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns)
        AND EXISTS (
            SELECT FROM carriers_of(batch)
            WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id))
        );
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS
    'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that '
    'did.';
REVOKE ALL ON FUNCTION is_needed_for_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_bad_rows(named bigint, bad jsonb, leaves_out boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    one record;
    entry row_entries;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND counts_debts;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    FOR one IN SELECT * FROM jsonb_to_recordset(bad) AS listed (key uuid, words text[], cause text) LOOP
        SELECT * INTO STRICT entry FROM entries_of_row(one.key) WHERE batch_id = named;
        PERFORM add_debts(own, ARRAY[entry.key], ARRAY[entry.digest], 'bad');
        UPDATE row_debts SET why = 'bad', words = one.words, cause = one.cause, carried_by = NULL, position = NULL,
                             owed_by = CASE WHEN leaves_out THEN owed_by ELSE owed_by + span_of(own) END
        WHERE key = one.key;
        -- A bad row is the problem of a file, also if a balance has found it first.
        WITH moved AS (
            UPDATE row_debts AS debt
            SET owed_by = owed_by + span_of(own),
                batch_id = (
                    SELECT min(id)
                    FROM row_batches
                    WHERE record_id = own.record_id
                      AND id > debt.batch_id
                      AND kind = 'file'
                      AND (id = named OR owed_by @> id)
                )
            WHERE key = one.key
              AND batch_id < named
              AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id)
            RETURNING batch_id
        )
        UPDATE row_batches
        SET has_debts = true
        WHERE id = (TABLE moved);
        CONTINUE WHEN NOT leaves_out;
        DELETE FROM row_entries WHERE key = one.key AND is_current AND batch_id + 0 = named;
        DELETE FROM row_amounts WHERE batch_id = named AND position = entry.position;
        PERFORM choose_current(ARRAY[one.key]);
    END LOOP;
    UPDATE row_batches
    SET rows_taken = rows_taken - jsonb_array_length(bad), rows_left = rows_left + jsonb_array_length(bad)
    WHERE id = named AND leaves_out;
    RETURN true;
END $$;
COMMENT ON FUNCTION note_bad_rows IS
    'Records the rows on which the builder fails. With leaves_out, the batch goes on without them. False if the batch '
    'takes no more.';
REVOKE ALL ON FUNCTION note_bad_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_bad_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION note_dropped_rows(named bigint, dropped integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches
    SET rows_dropped = dropped, has_debts = true
    WHERE id = named AND counts_debts AND built_at IS NULL
$$;
COMMENT ON FUNCTION note_dropped_rows IS
    'Records that the builder has reported fewer rows than it got. The file is sent, and then needs attention.';
REVOKE ALL ON FUNCTION note_dropped_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_dropped_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[])
RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.*
        FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (
            SELECT own.batch_id, own.position, own.digest
            FROM row_entries AS own
            WHERE own.key = one.key AND is_current
            LIMIT 1
        ) AS entry ON true
    ),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               coalesce(carrier.positions, '{[0,)}') AS positions, answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted'
                   AND NOT answers.accepts_the_rest
                   AND (
                       answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0
                   ) AS has_unnamed_refusals,
               CASE
                   WHEN answers.result IN ('partly_accepted', 'refused') THEN EXISTS (
                       SELECT FROM problems
                       WHERE tenant_id = (carrier.job).tenant_id
                         AND delivery_key = owed_key(carrier.job)
                         AND closed_as = 'dismissed'
                         AND state IN ('rows_refused', 'contradicted')
                         AND problems.raised_at >= answers.raised_at
                   )
               END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (
                       SELECT FROM events
                       WHERE job_id = (carrier.job).id
                         AND type = 'job.contradicted'
                         AND detail ->> 'status' = 'Completed'
                         AND NOT was_misread(job_id, detail)
                   ) THEN 'in_doubt'
                   ELSE 'delivered'
               END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (
            SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))
    ),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*,
               positions - coalesce(
                   range_agg(positions) OVER (
                       PARTITION BY id
                       ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing),
                                created_at ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
                   ),
                   '{}'
               ) AS own_positions
        FROM file
    )
    SELECT found.place,
           CASE
               WHEN has_refusals
                   AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                   AND (verdict_of_row(part.job, found.key)).result = 'refused'
               THEN CASE
                   WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                   WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off'
                   ELSE 'refused'
               END
               WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
               WHEN part.standing = 'delivered'
                   AND has_unnamed_refusals
                   AND NOT EXISTS (
                       SELECT FROM findings_about(found.key) AS said
                       JOIN answer_parts AS tied ON tied.id = said.part_id
                       WHERE said.result = 'accepted' AND tied.job_id = part.job
                       OFFSET 0
                   ) THEN 'in_doubt'
               WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed')
           END,
           found.digest, part.built_at, part.job
    FROM found
    LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS
    'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the '
    'row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_is_held() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND reaches_behind_purge(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz,
           watermark(of_record, scope), least(next, greatest(clock_timestamp() - reach, clear_of_purge(known)))
    FROM delivered_until(of_record, scope) AS next
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one query with one scope. Null while the record waits for a person.';
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION balance_rows(
    named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
    OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE
        WHEN is_ordinary THEN 'due'
        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure'
        ELSE 'late'
    END;
    owed_places integer[];
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               -- A row whose values are unchanged has the amount with which it was sent.
               job IS NOT NULL
                   AND standing <> 'owed'
                   AND digest IS DISTINCT FROM digests[place]
                   AND cardinality(amounts) > 0 AS needs_ledger,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL
                   OR coalesce(
                       own.send = 'changes'
                           AND digest <> digests[place]
                           AND built_at < own.began_at
                           AND (
                               standing = 'delivered'
                               OR NOT has_come_back(
                                   keys[place],
                                   (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current)
                               )
                           ),
                       false
                   ) AS is_new
        FROM standing_of_rows(keys)
    ),
    priced AS MATERIALIZED (
        SELECT one.*,
               CASE
                   WHEN needs_ledger THEN (
                       SELECT (
                           SELECT sent
                           FROM row_amounts AS sent
                           WHERE batch_id = entry.batch_id AND position = entry.position
                       )
                       FROM row_entries AS entry
                       WHERE key = keys[place] AND is_current
                   )
               END AS sent
        FROM (
            SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings,
                   array_agg(differs) AS differences, array_agg(needs_ledger) AS needs
            FROM (SELECT * FROM judged ORDER BY place) AS sorted
        ) AS listed,
             unnest(standings, differences, needs, amounts, currencies) WITH ORDINALITY AS one (
                 standing, differs, needs_ledger, amount, currency, place
             )
    )
    SELECT ARRAY(SELECT place FROM judged WHERE is_new),
           ARRAY(
               SELECT place
               FROM judged
               WHERE is_new
                  OR CASE
                      WHEN standing <> 'delivered'
                          THEN EXISTS (SELECT FROM findings_about(keys[place]) WHERE result = 'refused')
                  END
           ),
           (
               SELECT jsonb_agg(tally)
               FROM (
                   SELECT standing,
                          CASE
                              WHEN needs_ledger AND standing <> 'owed' THEN (sent).currency
                              ELSE currency
                          END AS currency,
                          count(*) AS rows,
                          sum(
                              CASE WHEN needs_ledger AND standing <> 'owed' THEN (sent).amount ELSE amount END
                          )::text AS sum,
                          count(*) FILTER (
                              WHERE differs AND own.send = 'once' AND standing IN ('delivered', 'written_off')
                          ) AS with_other_values
                   FROM priced
                   GROUP BY 1, 2
               ) AS tally
           ),
           (
               SELECT coalesce(jsonb_object_agg(place, ARRAY[(sent).amount::text, (sent).currency]), '{}')
               FROM priced
               WHERE standing <> 'on_its_way'
                 AND (sent).amount IS NOT NULL
                 AND ((sent).amount, (sent).currency) IS DISTINCT FROM (amount, currency)
           )
    INTO owed_places, found_places, tallies, changed_amounts;
    IF owed_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(owed_places) AS place;
    UPDATE row_debts
    SET seen_by = named, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS
    'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run '
    'would return them. found_places are the owed and the refused rows.';
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION report_old_rows(named bigint, keys uuid[], digests bigint[]) RETURNS uuid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    report row_batches;
    reason text;
    unsent uuid[];
    versions bigint[];
BEGIN
    SELECT CASE WHEN own.since < checked_since THEN 'unsure' ELSE 'late' END
    INTO reason
    FROM row_records
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    SELECT array_agg(key), array_agg(digests[place])
    INTO unsent, versions
    FROM verdicts_on_offer(own, keys, digests) AS one
    WHERE verdict IN ('take', 'defer') AND coalesce((SELECT why = 'late' FROM row_debts WHERE key = one.key), true);
    IF unsent IS NULL THEN
        RETURN '{}';
    END IF;
    INSERT INTO row_batches (
        record_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_debts
    )
    VALUES (
        own.record_id, 'balance', own.send, false, own.scope_digest, own.period_end, own.since, own.since,
        clock_timestamp(), true
    )
    RETURNING * INTO report;
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT span_of(report)), digest, reason, report.id
    FROM unnest(unsent, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
    RETURN unsent;
END $$;
COMMENT ON FUNCTION report_old_rows IS
    'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and '
    'records them as a balance would.';
REVOKE ALL ON FUNCTION report_old_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION name_rows(named bigint, names jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(names -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND result = 'refused' AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> names -> row_digest::text);
END $$;
COMMENT ON FUNCTION name_rows IS
    'Stores the keys that a balance has found: of owed rows, and of refused rows that the partner names by a label.';
REVOKE ALL ON FUNCTION name_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION name_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION claim_balance(served uuid[], query_digests text[]) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    claimed uuid;
BEGIN
    -- The first balance follows the first file by a day, and a host that dies in one delays the next by an hour.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM row_records AS known,
         LATERAL (SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1) AS first
    WHERE destination_id = ANY (served)
    GROUP BY destination_id
    ON CONFLICT DO NOTHING;
    UPDATE row_balances
    SET due_at = clock_timestamp() + interval '1 hour',
        query_digest = query_digests[array_position(served, destination_id)]
    WHERE destination_id = (
        SELECT last.destination_id
        FROM unnest(served, query_digests) AS own (id, digest)
        JOIN row_balances AS last ON last.destination_id = own.id
        JOIN destinations USING (id)
        JOIN destination_versions AS version
            ON version.destination_id = own.id AND in_force_since IS NOT NULL AND version.query_digest = own.digest
        WHERE enabled
          AND (due_at <= clock_timestamp() OR last.query_digest <> own.digest)
          AND why_rows_wait(own.id) IS NULL
          AND NOT installation_is_held()
        ORDER BY due_at LIMIT 1
        FOR UPDATE OF last SKIP LOCKED
    )
    RETURNING destination_id
    INTO claimed;
    RETURN claimed;
END $$;
COMMENT ON FUNCTION claim_balance IS
    'Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.';
REVOKE ALL ON FUNCTION claim_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION record_balance(
    destination uuid, queries text, said text, failed boolean, batches bigint[], not_run text, counted jsonb
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Whatever the record had forgotten within this reach is an unsure debt now.
    UPDATE row_records AS known
    SET checked_since = reached.horizon
    FROM (
        SELECT record_id, max(horizon) AS horizon
        FROM row_batches
        WHERE id = ANY (batches) AND built_at IS NOT NULL
        GROUP BY record_id
    ) AS reached
    WHERE known.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last (
        destination_id, due_at, query_digest, ended_at, sentence, has_failed, why_incomplete, figures
    )
    VALUES (
        destination, clock_timestamp() + interval '1 day', queries, clock_timestamp(), said, failed, not_run, counted
    )
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at,
        sentence = said, has_failed = failed, why_incomplete = not_run, figures = counted;
END $$;
COMMENT ON FUNCTION record_balance IS 'Keeps the result of a destination''s balance.';
REVOKE ALL ON FUNCTION record_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION record_changed_rows(destination uuid, has_any boolean, amounts bigint, is_by_person boolean)
RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_balances
    SET changed_amounts = amounts,
        keys_doubted_at = CASE
            WHEN has_any AND (keys_doubted_at IS NULL OR amounts > changed_amounts) THEN clock_timestamp()
            WHEN has_any OR NOT is_by_person THEN keys_doubted_at
        END
    WHERE destination_id = destination
$$;
COMMENT ON FUNCTION record_changed_rows IS 'Keeps whether a balance has found delivered rows with other values.';
REVOKE ALL ON FUNCTION record_changed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_changed_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION note_write_off(
    named bigint, positions int4multirange, person text, why text, is_undone boolean DEFAULT false
) RETURNS void
LANGUAGE sql AS $$
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, person, CASE WHEN is_undone THEN 'resend_rows' ELSE 'write_off_rows' END, destination_id::text,
           jsonb_build_object(
               'reason', why,
               'batch', named,
               'positions', positions * int4multirange(int4range(chunk << 14, (chunk + 1) << 14))
           )
    FROM row_records AS known
    JOIN destinations ON destinations.id = destination_id,
        generate_series(coalesce(lower(positions), 0) >> 14, coalesce(upper(positions) - 1, 0) >> 14) AS chunk
    WHERE known.id = (SELECT record_id FROM row_batches WHERE id = named)
$$;
COMMENT ON FUNCTION note_write_off IS
    'Records a write-off or skip, or the release that may undo one, in the audit, in parts of at most 16,384 rows. '
    'From there, hosts copy it to their journals.';
REVOKE ALL ON FUNCTION note_write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION write_off(of_record integer, keys uuid[], person text, words_of_person text) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    skip bigint;
BEGIN
    INSERT INTO row_batches (
        record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest
    )
    SELECT of_record, 'skip', person, words_of_person, send, clock_timestamp(), false, cardinality(keys),
           cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches
    WHERE id IN (SELECT batch_id FROM row_debts WHERE key = ANY (keys))
    ORDER BY least(since, horizon) LIMIT 1
    RETURNING id
    INTO skip;
    -- A waiting file that has one of these rows must not leave any more.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT key, digest, skip, row_number() OVER () - 1
    FROM ended;
    PERFORM note_write_off(skip, int4multirange(int4range(0, cardinality(keys))), person, words_of_person);
END $$;
COMMENT ON FUNCTION write_off IS 'Ends these debts with a skip, so that their rows go into no file.';
REVOKE ALL ON FUNCTION write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION hold_rows_of(named uuid, holds boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE row_batches
    SET holds_returned = holds
    WHERE id = ANY (ARRAY(SELECT id FROM batches_of_delivery(own.tenant_id, owed_key(own))));
END $$;
COMMENT ON FUNCTION hold_rows_of IS
    'Says whether the rows of a delivery are held when they return. No build can then take them between its end and a '
    'person''s decision.';
REVOKE ALL ON FUNCTION hold_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION hold_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_batches AS origin
    SET since = least(origin.since, found.horizon)
    FROM (
        SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon
        FROM (
            SELECT DISTINCT batch_id, seen_by FROM row_debts WHERE key = ANY (keys) AND why IN ('late', 'unsure')
        ) AS debt
        GROUP BY batch_id
    ) AS found
    WHERE origin.id = found.batch_id;
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
COMMENT ON FUNCTION make_due IS
    'Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.';
REVOKE ALL ON FUNCTION make_due FROM PUBLIC;

CREATE OR REPLACE FUNCTION decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_no_next_file boolean := (SELECT is_retired(destination_id) FROM row_records WHERE id = of_record);
    keys uuid[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    keys := ARRAY(
        SELECT key
        FROM debts_in(of_record) AS debt
        WHERE (needs_person OR (has_no_next_file AND carried_by IS NULL))
          AND (
              why = 'late'
              OR (
                  NOT sends
                  AND (is_missing OR why = 'unsure' OR has_no_next_file)
                  AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id)
              )
              OR (NOT sends AND has_no_next_file AND is_surplus)
          )
        LIMIT 16384
    );
    IF sends THEN
        PERFORM make_due(keys);
    ELSE
        PERFORM write_off(of_record, keys, person, words_of_person);
    END IF;
    RETURN cardinality(keys);
END $$;
COMMENT ON FUNCTION decide_balanced_rows IS
    'Sends or writes off the rows that balances have found and that no run would take.';
REVOKE ALL ON FUNCTION decide_balanced_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION decide_balanced_rows TO waybill_api;

CREATE OR REPLACE FUNCTION owed_among(keys uuid[], is_due boolean) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT key
        FROM row_debts
        WHERE key = ANY (keys)
          AND CASE
              WHEN is_due THEN why NOT IN ('late', 'unsure')
              ELSE needs_person AND why IN ('late', 'unsure', 'held')
          END
    )
$$;
COMMENT ON FUNCTION owed_among IS
    'Those of these rows that a build may reach back for, or else those that wait for a person to send them.';
REVOKE ALL ON FUNCTION owed_among FROM PUBLIC;
GRANT EXECUTE ON FUNCTION owed_among TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION successor_of_batch(batch row_batches) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_of_piece(batch) THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT (later).job_id
        FROM (
            SELECT later
            FROM public.row_batches AS later
            WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.returned_at
            ORDER BY coalesce(built_at, 'infinity') LIMIT 1000
        ) AS next,
             public.standing_of_batch(later) AS now
        WHERE (later).kind = 'file'
          AND (later).repeats IS NULL
          AND NOT is_of_piece(later)
          AND (later).scope_digest = batch.scope_digest
          AND (later).began_at >= batch.returned_at
          AND (later).rows_deferred = 0
          AND NOT now.is_open
          AND NOT isempty(now.held)
          AND int4range(0, (later).rows_read) <@ now.held
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION successor_of_batch IS
    'A job that asked the same query with the same scope after this batch had returned its rows, and delivered all '
    'that were due.';
REVOKE ALL ON FUNCTION successor_of_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    fate text := fate_of_rows(own);
BEGIN
    -- The job of a set speaks for all its files.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', fate,
        'owed', owed_rows_of(own),
        'is_before_loss', was_lost_since(own.created_at),
        'has_purged_rows', EXISTS (
            SELECT FROM row_records
            WHERE destination_id = own.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL
        ),
        'sums', (SELECT sums FROM sums_of(senders)),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', known.query,
                'send', batch.send,
                'taken', rows_taken,
                'deferred', rows_deferred,
                'withheld', CASE
                    WHEN own.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left
                    ELSE 0
                END,
                'left_owed', rows_left,
                'withholds_taken', known.retired_at IS NULL
                    AND (
                        SELECT true
                        FROM row_entries
                        WHERE batch_id = batch.id AND position <@ carried.positions AND is_current
                        LIMIT 1
                    ) IS NOT NULL,
                'gone', CASE fate WHEN 'pending' THEN rows_gone ELSE 0 END,
                'delivered_until', since,
                'is_complete', built_at IS NOT NULL,
                'followed_by', (
                    SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key)
                    FROM export_jobs
                    WHERE id = (
                        SELECT successor_of_batch(batch)
                        WHERE fate = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch))
                    )
                )
            )
            FROM rows_carried_by(own) AS carried
            JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS known ON known.id = batch.record_id
            ORDER BY known.query
        ),
        'depends_on_period', EXISTS (
            SELECT FROM destination_versions
            WHERE destination_id = own.destination_id
              AND in_force_since IS NOT NULL
              AND 'period_start' = ANY (parameters)
        )
    ) || (
        SELECT jsonb_build_object(
            'arrived_twice', coalesce(sum(count), 0),
            'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]')
        )
        FROM (
            SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                   jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row)
                       FILTER (WHERE rank <= 100) AS rows,
                   row_number() OVER (ORDER BY file, other_job, query) AS place
            FROM (
                SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                FROM generate_subscripts(senders, 1) AS at, rows_that_arrived_twice(senders[at]) AS twice
            ) AS ranked
            GROUP BY query, file, other_job, other_delivery_key, other_file
        ) AS shared
    );
END $$;
COMMENT ON FUNCTION describe_rows_of IS
    'What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.';
REVOKE ALL ON FUNCTION describe_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION rows_that_arrived_twice(sender export_jobs) RETURNS TABLE (
    query text, file text, own_row bigint, other_job uuid, other_delivery_key text, other_file text, other_row bigint
)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    carried record;
BEGIN
    -- The constraint lets a row into a second file only while the first has returned it. So one of the two was revived.
    FOR carried IN
        SELECT batch.id, batch.send, own.positions, known.query
        FROM public.rows_carried_by(sender) AS own
        JOIN public.row_batches AS batch ON batch.id = own.batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE sender.status = 'Completed'
          AND batch.send <> 'all'
          AND EXISTS (SELECT FROM public.row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at)
    LOOP
        RETURN QUERY
        WITH own AS MATERIALIZED (
            SELECT *, row_number() OVER (ORDER BY position) AS number
            FROM public.row_entries
            WHERE batch_id = carried.id AND position <@ carried.positions
        ),
        pair AS MATERIALIZED (
            SELECT own.number, other.batch_id, other.position, own.digest = other.digest AS is_same
            FROM own,
                 LATERAL (
                     SELECT *
                     FROM public.row_entries
                     WHERE key = own.key AND NOT is_current
                     UNION ALL
                     SELECT *
                     FROM public.row_entries
                     WHERE key = own.key AND is_current AND NOT own.is_current
                 ) AS other
            WHERE other.batch_id <> carried.id AND own.released_by IS NULL AND other.released_by IS NULL
        ),
        -- A resend has the same rows as the file that it repeats.
        arrived AS MATERIALIZED (
            SELECT DISTINCT ON (batch.id, carrier.positions) batch.id AS batch_id, batch.send, carrier.positions,
                   (carrier.job).id AS job_id, public.owed_key(carrier.job) AS delivery_key,
                   (carrier.job).expected_file_name
            FROM public.row_batches AS batch, public.carriers_of(batch) AS carrier
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM pair))
              AND batch.send <> 'all'
              AND (carrier.job).status = 'Completed'
              AND public.owed_key(carrier.job) <> public.owed_key(sender)
            ORDER BY batch.id, carrier.positions, (carrier.job).created_at
        )
        SELECT carried.query, sender.expected_file_name, max(place.own_number), arrived.job_id, arrived.delivery_key,
               arrived.expected_file_name, max(place.other_number)
        FROM arrived,
             LATERAL (
                 -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
                 SELECT position, NULL::bigint AS own_number, row_number() OVER (ORDER BY position) AS other_number
                 FROM public.row_entries
                 WHERE batch_id = arrived.batch_id AND position <@ arrived.positions
                 UNION ALL
                 SELECT position, number, NULL
                 FROM pair
                 WHERE batch_id = arrived.batch_id AND (is_same OR (carried.send = 'once' AND arrived.send = 'once'))
             ) AS place
        GROUP BY arrived.job_id, arrived.delivery_key, arrived.expected_file_name, place.position
        HAVING count(*) = 2;
    END LOOP;
END $$;
COMMENT ON FUNCTION rows_that_arrived_twice IS
    'The rows of a delivered file that a delivered file of another delivery has too, with their numbers in both '
    'files, from 1.';
REVOKE ALL ON FUNCTION rows_that_arrived_twice FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_sent_rows(of_record integer) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM row_batches AS batch
        WHERE record_id = of_record
          AND rows_taken > 0
          AND NOT isempty(held)
          AND (
              kind = 'skip'
              OR EXISTS (
                  SELECT FROM carriers_of(batch)
                  WHERE (job).status IN ('Running', 'Delivering') OR fate_of_rows(job) IN ('arrived', 'in_doubt')
              )
          )
    );
END $$;
COMMENT ON FUNCTION has_sent_rows IS
    'False while a ledger has no row that was sent or is being sent, so that no change can make it wrong.';
REVOKE ALL ON FUNCTION has_sent_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION record_returned_to(known row_records) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE wait_of_record(known)
        WHEN 'other_receiver' THEN former_record(known, NULL)
        WHEN 'other_source' THEN former_record(known, known.question_about)
    END;
END $$;
COMMENT ON FUNCTION record_returned_to IS
    'The former ledger that continues after either answer, because the change goes back to its receiver or source.';
REVOKE ALL ON FUNCTION record_returned_to FROM PUBLIC;

CREATE OR REPLACE FUNCTION follow_receiver(own destination_versions, former destination_versions) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS known
    SET receiver = own.receiver
    WHERE destination_id = own.destination_id
      AND retired_at IS NULL
      AND (
          receiver IS NULL
          OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_record(known, NULL) IS NULL)
      );
    -- A ledger from an earlier release learns its source from the next build, unless the query's address is edited
    -- before that.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- A query with a new name and new SQL may return other rows under the same keys. The next build asks.
    UPDATE row_records
    SET sources = '{renamed_query}'
    WHERE destination_id = own.destination_id
      AND retired_at IS NULL
      AND NOT former.description ? format('queries.%s.sql', query)
      AND (
          SELECT bool_and(value <> own.description -> format('queries.%s.sql', query))
          FROM jsonb_each(former.description)
          WHERE key LIKE 'queries.%.sql' AND NOT own.description ? key
      );
    -- The edit may have undone what a build had noticed. Otherwise the next build asks again.
    UPDATE row_records
    SET question = NULL
    WHERE destination_id = own.destination_id AND question <> 'takeover' AND own.digest <> former.digest;
    IF own.receiver <> former.receiver THEN
        UPDATE kept_files
        SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE approved_by IS NOT NULL
          AND job_id IN (
              SELECT id
              FROM export_jobs
              WHERE destination_id = own.destination_id AND status IN ('Queued', 'Running', 'Failed')
          );
    END IF;
    IF former.digest IS NULL OR own.receiver <> former.receiver THEN
        SELECT other.id
        INTO earlier
        FROM destinations AS new
        JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS its ON its.destination_id = other.id AND its.in_force_since IS NOT NULL
        WHERE new.id = own.destination_id
          AND new.rules ? 'rows'
          AND (other.name = new.name OR its.receiver = own.receiver)
          -- Two destinations may well send different rows to one folder.
          AND (
              NOT other.enabled
              OR its.query_digest = own.query_digest
              OR NOT EXISTS (
                  SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)
              )
          )
          AND EXISTS (
              SELECT FROM row_records
              WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id)
          )
        ORDER BY other.name = new.name DESC, its.query_digest = own.query_digest DESC, other.enabled,
                 other.updated_at DESC LIMIT 1;
        UPDATE row_records
        SET question = 'takeover', question_about = earlier
        WHERE destination_id = own.destination_id
          AND retired_at IS NULL
          AND earlier IS NOT NULL
          AND NOT has_sent_rows(id);
    END IF;
END $$;
COMMENT ON FUNCTION follow_receiver IS
    'Gives new ledgers the receiver in force, withdraws approvals for another one, and notices a destination that '
    'takes the place of another.';
REVOKE ALL ON FUNCTION follow_receiver FROM PUBLIC;

CREATE OR REPLACE FUNCTION question_about_source(known row_records, source text, spelling text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN CASE
        WHEN known.sources = '{}' OR known.send = 'all' THEN NULL
        WHEN source = ANY (known.sources)
            THEN CASE WHEN known.key_type <> spelling AND has_sent_rows(known.id) THEN 'other_key_type' END
        WHEN has_sent_rows(known.id) OR former_record(known, source) IS NOT NULL THEN 'other_source'
    END;
END $$;
COMMENT ON FUNCTION question_about_source IS
    'What a person must answer before a ledger takes rows from this source, with keys of this spelling.';
REVOKE ALL ON FUNCTION question_about_source FROM PUBLIC;
GRANT EXECUTE ON FUNCTION question_about_source TO waybill_worker;

CREATE OR REPLACE FUNCTION open_rows(named bigint, source text, spelling text, complete_until timestamptz, is_behind boolean)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    known row_records;
    asked text;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    IF known.key_type IS DISTINCT FROM spelling OR NOT source = ANY (known.sources) THEN
        asked := question_about_source(known, source, spelling);
        IF asked IS NULL THEN
            UPDATE row_records SET sources = ARRAY[source], key_type = spelling WHERE id = known.id;
        ELSE
            UPDATE row_records
            SET question = asked, question_about = CASE WHEN source = ANY (sources) THEN spelling ELSE source END
            WHERE id = known.id;
            RETURN 'Waits';
        END IF;
    END IF;
    IF is_behind
       AND own.send = 'changes'
       AND complete_until < (
           SELECT coalesce(source_time, began_at)
           FROM row_batches
           WHERE record_id = known.id AND rows_taken > 0 AND kind = 'file'
           ORDER BY id DESC LIMIT 1
       )
    THEN
        RETURN 'Behind';
    END IF;
    UPDATE row_batches
    SET source_time = complete_until,
        covers_until = CASE WHEN covers_until > complete_until THEN complete_until ELSE covers_until END
    WHERE id = named;
    RETURN 'Open';
END $$;
COMMENT ON FUNCTION open_rows IS
    'Checks where the rows of a batch come from, before it is offered any. Behind: the source may have older versions '
    'than an earlier file.';
REVOKE ALL ON FUNCTION open_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION open_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION begin_record_anew(known row_records, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former integer := record_returned_to(known);
    -- The same answer may have been given, and rows sent after it, in the time that a restore has lost.
    may_have_sent boolean := known.restored_after IS NOT NULL
        AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND id > known.restored_after AND is_whole);
BEGIN
    UPDATE row_records
    SET retired_at = clock_timestamp(), former_query = query, query = format('%s (former record %s)', query, id),
        question = NULL
    WHERE id = known.id;
    UPDATE row_records
    SET retired_at = NULL, query = former_query, former_query = NULL, send = known.send
    WHERE id = former;
    INSERT INTO row_records (
        destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline, receiver, sources
    )
    SELECT known.destination_id, known.query, known.row_key, known.send, why = 'other_key_type' OR may_have_sent,
           known.known_system, known.known_timeline, receiver_in_force(known.destination_id),
           CASE why WHEN 'other_source' THEN ARRAY[known.question_about] ELSE '{}' END
    WHERE NOT FOUND;
END $$;
COMMENT ON FUNCTION begin_record_anew IS
    'Retires a ledger because it is about another receiver, other rows or other keys. Its rows can still be found.';
REVOKE ALL ON FUNCTION begin_record_anew FROM PUBLIC;

CREATE OR REPLACE FUNCTION take_over_record(known row_records) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier row_records := (
        SELECT one
        FROM row_records AS one
        WHERE destination_id = known.question_about::uuid
          AND query = known.query
          AND row_key = known.row_key
          AND retired_at IS NULL
    );
BEGIN
    UPDATE row_records SET question = NULL, lacks_earlier_files = true WHERE id = known.id;
    IF earlier.id IS NOT NULL THEN
        -- The two change places, so the earlier destination waits for a person if it is ever used again.
        UPDATE row_records SET query = '' WHERE id = known.id;
        UPDATE row_records
        SET destination_id = known.destination_id, send = known.send, receiver = known.receiver
        WHERE id = earlier.id;
        UPDATE row_records
        SET destination_id = earlier.destination_id, send = earlier.send, receiver = earlier.receiver,
            query = earlier.query
        WHERE id = known.id;
    END IF;
END $$;
COMMENT ON FUNCTION take_over_record IS
    'Gives a new destination the ledger of the one whose place it takes. If their keys differ, a person must skip the '
    'rows that were sent.';
REVOKE ALL ON FUNCTION take_over_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION answer_question(destination uuid, asked text, is_yes boolean, person text, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_is_held() OR why_rows_wait(destination) IS DISTINCT FROM asked THEN
        RETURN false;
    END IF;
    FOR known IN
        SELECT *
        FROM row_records AS one
        WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(one) = asked
    LOOP
        UPDATE row_records SET question = NULL WHERE id = known.id AND question = asked;
        IF asked = 'takeover' THEN
            PERFORM take_over_record(known) WHERE is_yes;
        ELSIF asked = 'purged' AND is_yes THEN
            INSERT INTO row_batches (
                record_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until
            )
            SELECT known.id, 'skip', person, why, known.send, clock_timestamp(), false,
                   decode(known.question_about, 'hex'),
                   greatest(max(delivered_until(known.id, scope_digest)), known.purged_until)
            FROM (
                SELECT DISTINCT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL
            ) AS earlier;
        ELSIF asked = 'purged' THEN
            UPDATE row_records
            SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex')
            WHERE id = known.id;
        ELSIF is_yes AND record_returned_to(known) IS NULL THEN
            UPDATE row_records
            SET receiver = receiver_in_force(destination),
                sources = CASE asked WHEN 'other_source' THEN sources || question_about ELSE sources END,
                key_type = CASE asked WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = known.id;
        ELSE
            PERFORM begin_record_anew(known, asked);
        END IF;
    END LOOP;
    PERFORM wake_job(id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at LIMIT 1000
    ) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION answer_question IS
    'Records a person''s answer. Yes always means that what was sent before still counts. False if that question is '
    'not the open one.';
REVOKE ALL ON FUNCTION answer_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_question TO waybill_api;

CREATE OR REPLACE FUNCTION what_has_changed(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE wait_of_record(known)
        WHEN 'other_receiver' THEN jsonb_build_object('was', receiver, 'now', receiver_in_force(destination))
        WHEN 'other_source' THEN jsonb_build_object('was', sources[cardinality(sources)], 'now', question_about)
        WHEN 'other_key_type' THEN jsonb_build_object('was', key_type, 'now', question_about)
        WHEN 'earlier_files' THEN jsonb_build_object('write_offs', nullif(forgotten_write_offs(destination), 0))
        WHEN 'takeover'
            THEN (
                SELECT jsonb_build_object('other_destination', name) FROM destinations WHERE id::text = question_about
            )
    END || jsonb_build_object(
        'wait', wait_of_record(known), 'query', query, 'was_used_before', record_returned_to(known) IS NOT NULL
    )
    FROM row_records AS known
    WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(known) = why_rows_wait(destination)
    LIMIT 1
$$;
COMMENT ON FUNCTION what_has_changed IS 'The facts behind the open question of a destination.';
REVOKE ALL ON FUNCTION what_has_changed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION what_has_changed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION same_question(destination uuid) RETURNS TABLE (other uuid, ledger integer, question text, about text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT its.destination_id, its.id, own.question, own.question_about
    FROM row_records AS own,
         LATERAL (
             SELECT one.*
             FROM readers_of_source(destination, own.query) AS reader
             JOIN row_records AS one ON (destination_id, one.query) = (reader.destination, reader.query)
             UNION
             SELECT *
             FROM row_records
             WHERE question = 'other_source' AND question_about = own.question_about
         ) AS its
    WHERE own.destination_id = destination
      AND own.retired_at IS NULL
      AND its.retired_at IS NULL
      AND its.destination_id <> own.destination_id
      AND own.question = why_rows_wait(own.destination_id)
      AND former_record(own, own.question_about) IS NULL
      AND former_record(its, own.question_about) IS NULL
      AND CASE own.question
          WHEN 'other_source'
              THEN its.sources && own.sources
                  AND own.question_about <> ALL (its.sources)
                  AND own.sources[1] <> 'renamed_query'
          WHEN 'other_key_type'
              THEN (its.row_key, its.key_type) = (own.row_key, own.key_type)
                  AND (its.question, its.question_about) = (own.question, own.question_about)
      END
      AND its.send <> 'all'
      AND coalesce(why_rows_wait(its.destination_id) = own.question, true)
      AND NOT EXISTS (
          SELECT FROM row_records
          WHERE destination_id = its.destination_id AND question IS NOT NULL AND question_about <> own.question_about
      )
$$;
COMMENT ON FUNCTION same_question IS
    'The ledgers of other destinations that ask this one''s question about the same source, or will with their next '
    'build.';
REVOKE ALL ON FUNCTION same_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_question TO waybill_api;

CREATE OR REPLACE FUNCTION share_question(destination uuid, with_other uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET question = same.question, question_about = about FROM same_question(destination) AS same
    WHERE id = ledger AND destination_id = with_other
$$;
COMMENT ON FUNCTION share_question IS
    'Lets one of those destinations ask the question now, so that it can be answered.';
REVOKE ALL ON FUNCTION share_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION share_question TO waybill_api;

CREATE OR REPLACE FUNCTION follow_row_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    queries jsonb := coalesce(NEW.rules #> '{rows,queries}', '{}');
    renamed record;
BEGIN
    -- If one query with a certain key has gone and one has appeared, it was renamed.
    FOR renamed IN
        SELECT min(known.query) AS former, min(rule.key) AS name, known.row_key
        FROM row_records AS known
        JOIN jsonb_each(queries) AS rule ON rule.value -> 'row_key' = to_jsonb(known.row_key)
        WHERE destination_id = NEW.id
          AND retired_at IS NULL
          AND NOT queries ? known.query
          AND NOT EXISTS (
              SELECT FROM row_records WHERE destination_id = NEW.id AND query = rule.key AND row_key = known.row_key
          )
        GROUP BY known.row_key
        HAVING count(*) = 1
    LOOP
        UPDATE row_records
        SET query = renamed.name
        WHERE destination_id = NEW.id AND query = renamed.former AND row_key = renamed.row_key;
        UPDATE row_records
        SET former_query = renamed.name
        WHERE destination_id = NEW.id AND former_query = renamed.former;
        UPDATE answers
        SET rules = rules || jsonb_build_object('query', renamed.name)
        WHERE destination_id = NEW.id AND rules ->> 'query' = renamed.former;
    END LOOP;
    UPDATE row_records
    SET retired_at = clock_timestamp()
    WHERE destination_id = NEW.id
      AND retired_at IS NULL
      AND queries #> ARRAY[query, 'row_key'] IS DISTINCT FROM to_jsonb(row_key);
    -- A running job may pass cutoff 2 before this commits.
    -- The backup may be older than a rule that appears during a hold.
    INSERT INTO row_records AS known (
        destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline
    )
    SELECT NEW.id, rule.key, ARRAY(SELECT jsonb_array_elements_text(rule.value -> 'row_key')), rule.value ->> 'send',
           EXISTS (
               SELECT FROM export_jobs
               WHERE destination_id = NEW.id AND status IN ('Running', 'Delivering', 'Completed', 'OutcomeUnknown')
           )
               OR forgotten_write_offs(NEW.id) > 0,
           CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline
    FROM jsonb_each(queries) AS rule, database_history()
    ON CONFLICT (destination_id, query, row_key) DO UPDATE
    SET send = excluded.send, retired_at = NULL,
        lacks_earlier_files = known.lacks_earlier_files
            OR (
                known.retired_at IS NOT NULL
                AND EXISTS (
                    SELECT FROM export_jobs
                    WHERE destination_id = NEW.id AND (status = 'Running' OR delivery_authorized_at > known.retired_at)
                    UNION ALL
                    SELECT FROM row_records AS other
                    JOIN row_batches ON record_id = other.id
                    WHERE other.destination_id = NEW.id AND kind = 'skip' AND built_at > known.retired_at
                )
            );
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_row_rules IS
    'Gives each query with a row_key its record, and retires the records of the others.';

CREATE OR REPLACE FUNCTION written_off_rows(of_record integer) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT (
        SELECT coalesce(
            sum(
                CASE
                    WHEN was_passed THEN (SELECT count(*) FROM row_entries WHERE batch_id = id AND is_current)
                    ELSE rows_taken
                END
            ),
            0
        )
        FROM row_batches
        WHERE record_id = of_record AND kind = 'skip' AND built_at IS NOT NULL
    ) + (
        SELECT count(*)
        FROM standing_of_rows(ARRAY(
            SELECT DISTINCT entry.key
            FROM problems, batches_of_delivery(tenant_id, delivery_key) AS batch,
                 LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id AND is_current OFFSET 0) AS entry
            WHERE closed_as = 'dismissed'
              AND state IN ('rows_refused', 'contradicted')
              AND batch.record_id = of_record
              AND destination_id = (SELECT destination_id FROM row_records WHERE id = of_record)
        ))
        WHERE standing = 'written_off'
    )
$$;
COMMENT ON FUNCTION written_off_rows IS
    'How many rows of a ledger people have skipped or written off, including refused ones.';
REVOKE ALL ON FUNCTION written_off_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION forgotten_write_offs(destination uuid) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT coalesce(sum(written_off_rows(id)), 0)
    FROM row_records
    WHERE destination_id = destination
      AND retired_at IS NOT NULL
      AND coalesce(receiver = receiver_in_force(destination), true)
$$;
COMMENT ON FUNCTION forgotten_write_offs IS 'The same for the former ledgers of a destination''s receiver.';
REVOKE ALL ON FUNCTION forgotten_write_offs FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_ledger(of_record integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET lacks_earlier_files = true WHERE id = of_record
$$;
COMMENT ON FUNCTION doubt_ledger IS 'Makes jobs wait until a person has confirmed the ledger.';
REVOKE ALL ON FUNCTION doubt_ledger FROM PUBLIC;
GRANT EXECUTE ON FUNCTION doubt_ledger TO waybill_worker;

CREATE OR REPLACE FUNCTION confirm_rows(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_is_held() THEN
        RETURN false;
    END IF;
    UPDATE row_records AS known
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        checked_since = CASE
            WHEN wait_of_record(known) IN ('restored', 'earlier_files') THEN 'infinity'
            ELSE checked_since
        END,
        restored_after = CASE
            WHEN wait_of_record(known) = 'restored' THEN (SELECT max(id) FROM row_batches)
            ELSE restored_after
        END
    FROM database_history() AS here
    WHERE destination_id = destination AND retired_at IS NULL;
    PERFORM wake_job(id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at LIMIT 1000
    ) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION confirm_rows IS
    'Records a person''s word that the records of a destination lack no row that has left. False during a hold.';
REVOKE ALL ON FUNCTION confirm_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION confirm_rows TO waybill_api;

CREATE OR REPLACE FUNCTION release_rows(of_record integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    release bigint;
    holders bigint[];
    released integer;
    places int4multirange[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, counts_debts)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true
    FROM row_records
    WHERE id = of_record
    RETURNING id
    INTO release;
    -- A debt whose row has arrived is over. The release begins a new one.
    DELETE FROM row_debts AS debt USING paying_batches(of_record)
    WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    PERFORM make_due(keys);
    PERFORM CASE
        WHEN withholds_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests)
        ELSE reach_back_to(batch)
    END
    FROM (
        SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
        FROM unnest(keys) AS one, LATERAL (SELECT * FROM holders_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder
        GROUP BY batch_id
    ) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry
        SET released_by = release, is_current = false
        WHERE ctid = ANY (ARRAY(
            SELECT found.ctid
            FROM unnest(keys) AS one,
                 LATERAL (
                     SELECT ctid
                     FROM row_entries
                     WHERE key = one AND is_current
                     UNION ALL
                     SELECT ctid
                     FROM row_entries
                     WHERE key = one AND NOT is_current
                     OFFSET 0
                 ) AS found
        ))
          AND released_by IS NULL
          AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id, position
    )
    SELECT array_agg(batch_id), array_agg(positions), (SELECT count(DISTINCT key) FROM freed)
    INTO holders, places, released
    FROM (
        SELECT batch_id, range_agg(int4range(position, position + 1)) AS positions FROM freed GROUP BY batch_id
    ) AS holder;
    -- A recovery only repeats what the journals have already.
    PERFORM note_write_off(holder, positions, person, why, true)
    FROM unnest(holders, places) AS one (holder, positions)
    WHERE NOT installation_is_held();
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
COMMENT ON FUNCTION release_rows IS
    'Lets rows be sent again, by a person''s decision, and returns how many counted as already sent.';
REVOKE ALL ON FUNCTION release_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_rows TO waybill_api;

CREATE OR REPLACE FUNCTION release_refused_rows(
    tenant uuid, of_job uuid, person text, why text, OUT outcome text, OUT released bigint, OUT released_before bigint,
    OUT disputed bigint, OUT not_on_record bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    standing job_answers;
BEGIN
    -- No build takes a row, and no answer changes one, between the choice of the rows and their release.
    PERFORM FROM row_records WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO standing FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record FROM refused_rows_on_record(job.id);
    outcome := CASE
        WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
        WHEN standing.result = 'refused' THEN 'WhollyRefused'
        WHEN standing.is_disputed THEN 'Disputed'
        WHEN EXISTS (SELECT FROM refused_rows_on_record(job.id) WHERE NOT withholds_rows(record_id)) THEN 'SendsAll'
        WHEN released = 0 THEN 'NothingToRelease'
        WHEN job.status <> 'Completed' THEN 'NotCompleted'
        WHEN was_numbered_differently(job) THEN 'NumberedDifferently'
        -- The rows may have been released, and have left again, in the lost time.
        WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss'
        ELSE 'Released'
    END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM release_rows(record_id, digests, person, why)
        FROM (
            SELECT record_id, array_agg(row_digest) AS digests
            FROM refused_rows_on_record(job.id)
            WHERE is_current AND NOT is_disputed
            GROUP BY record_id
        ) AS one;
    END IF;
END $$;
COMMENT ON FUNCTION release_refused_rows IS
    'Marks the refused rows of this job for resending. If person is null, it only counts them.';
REVOKE ALL ON FUNCTION release_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_refused_rows TO waybill_api;

CREATE OR REPLACE FUNCTION withdraw_releases(job export_jobs, keys uuid[], accepted_times timestamptz[]) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.row_entries AS entry
    SET released_by = NULL, is_current = true
    WHERE ctid = ANY (ARRAY(
        SELECT found.ctid
        FROM unnest(keys, accepted_times) AS one (key, accepted_at), public.rows_carried_by(job) AS carried,
             LATERAL (SELECT ctid, * FROM public.row_entries WHERE key = one.key AND NOT is_current OFFSET 0) AS found
        WHERE found.batch_id = carried.batch_id
          AND found.position <@ carried.positions
          AND (SELECT built_at FROM public.row_batches WHERE id = found.released_by) < accepted_at
    ))
      AND NOT EXISTS (
          SELECT FROM public.entries_of_row(entry.key) AS other
          WHERE other.is_current OR other.batch_id > entry.batch_id
      );
    PERFORM follow_debts(batch.record_id, keys)
    FROM public.rows_carried_by(job)
    JOIN public.row_batches AS batch ON batch.id = batch_id
    WHERE FOUND;
END $$;
COMMENT ON FUNCTION withdraw_releases IS
    'Takes back the releases of these rows from before each of these times, unless a build has taken the row.';
REVOKE ALL ON FUNCTION withdraw_releases FROM PUBLIC;

CREATE OR REPLACE FUNCTION owed_rows_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
    -- What an earlier build owes may now wait in this job's own file or set, which is not a later file.
    own_batches bigint[] := ARRAY(
        SELECT batch.id
        FROM unnest(batches) AS batch
        WHERE (SELECT created_at FROM export_jobs WHERE id = batch.job_id) <= own.created_at
    );
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(own.tenant_id, owed_key(own))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'has_counted', EXISTS (
            SELECT FROM unnest(batches) AS batch
            JOIN row_records AS known ON known.id = batch.record_id
            WHERE counts_debts AND rows_taken > 0 AND retired_at IS NULL
        ),
        'is_known', (SELECT coalesce(bool_or(built_at IS NOT NULL), false) FROM unnest(batches))
    ) || (
        SELECT jsonb_build_object(
            'counts', coalesce(jsonb_object_agg(why, count), '{}'),
            'surplus', coalesce(sum(surplus), 0)
        )
        FROM (
            SELECT why, count(*), count(*) FILTER (WHERE is_surplus) AS surplus
            FROM (
                SELECT
                    coalesce(
                        min(why) FILTER (WHERE needs_person),
                        CASE WHEN bool_and(is_carried) THEN 'on_its_way' ELSE 'due' END
                    ) AS why,
                    bool_and(is_surplus) AS is_surplus
                FROM unnest(batches) AS batch, rows_owed_by(batch) AS debt
                WHERE needs_person
                   OR NOT is_carried
                   OR (
                       SELECT batch_id = ANY (own_batches) FROM row_entries WHERE key = debt.key AND is_current
                   ) IS NOT TRUE
                GROUP BY key
            ) AS owed
            GROUP BY why
        ) AS counted
    );
END $$;
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS TABLE (sums jsonb) LANGUAGE sql STABLE AS $$
    SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]')
    FROM (
        SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
               (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted,
               (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
        FROM (
            SELECT DISTINCT ON (own.batch_id, own.position) batch.query, own.currency, own.amount,
                   CASE
                       WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                       WHEN answers.result = 'refused' THEN 'refused'
                       -- This is verdict_of_row, without reading the job's answers again for each row.
                       ELSE coalesce(
                           (
                               SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0)
                               FROM (
                                   SELECT result
                                   FROM findings_about(own.key)
                                   WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                   ORDER BY severity(result) DESC LIMIT 1
                               ) AS named
                           ),
                           CASE WHEN answers.accepts_the_rest AND tied.knows_refused_rows THEN 'accepted' END
                       )
                   END AS verdict
            FROM unnest(senders) AS sender
            CROSS JOIN rows_carried_by(sender) AS carried
            CROSS JOIN LATERAL (
                SELECT array_agg((part).id) AS parts,
                       CASE
                           WHEN (SELECT refused_rows > 0 FROM job_answers WHERE job_id = sender.id)
                               THEN NOT EXISTS (
                                   SELECT FROM refused_rows_on_record(sender.id) WHERE record_id IS NULL
                               )
                           ELSE true
                       END AS knows_refused_rows
                FROM parts_of_job(sender.id)
            ) AS tied
            CROSS JOIN LATERAL (
                SELECT id, built_at, rows_read, (SELECT query FROM row_records WHERE id = record_id)
                FROM row_batches
                WHERE id = carried.batch_id
                OFFSET 0
            ) AS batch
            CROSS JOIN LATERAL (
                SELECT *
                FROM row_amounts
                WHERE batch_id = batch.id
                  AND position >= lower(carried.positions)
                  AND position < coalesce(upper(carried.positions), batch.rows_read)
                OFFSET 0
            ) AS own
            LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
            WHERE batch.built_at IS NOT NULL
            ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST
        ) AS judged
        GROUP BY query, currency
    ) AS total
$$;
COMMENT ON FUNCTION sums_of IS
    'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless '
    'their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION owed_at(destination uuid) RETURNS TABLE (query text, batch bigint, why text, words text[], cause text)
LANGUAGE sql STABLE AS $$
    SELECT known.query, owed.*
    FROM public.row_records AS known,
         LATERAL (
             SELECT batch_id,
                    CASE
                        WHEN carried_by IN (
                            SELECT id
                            FROM public.row_batches AS one
                            WHERE record_id = known.id AND is_open AND isempty(public.returning_rows(one))
                        ) THEN 'on_its_way'
                        WHEN is_missing THEN 'missing'
                        ELSE why
                    END,
                    words, CASE why WHEN 'bad' THEN cause END
             FROM public.debts_in(known.id)
             UNION ALL
             SELECT one.id, 'due', NULL, NULL
             FROM public.row_batches AS one, public.returning_rows(one) AS positions,
                  LATERAL (
                      SELECT FROM public.row_entries AS entry
                      WHERE NOT isempty(positions)
                        AND batch_id = one.id
                        AND is_current
                        AND position <@ positions
                        AND (SELECT true FROM public.row_debts WHERE key = entry.key) IS NULL
                      OFFSET 0
                  ) AS returned
             WHERE record_id = known.id AND (is_open OR held <> applied)
         ) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
COMMENT ON FUNCTION owed_at IS 'The rows that a destination owes, each with the batch that found it.';
REVOKE ALL ON FUNCTION owed_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION list_owed_rows(destination uuid, most integer) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce(
        jsonb_agg(jsonb_build_object(
            'query', query,
            'why', why,
            'key', words,
            'cause', cause,
            'rows', count,
            'delivery_key', (
                SELECT delivery_key
                FROM row_batches
                JOIN export_jobs ON export_jobs.id = job_id
                WHERE row_batches.id = batch
            )
        )),
        '[]'
    )
    FROM (
        SELECT query, batch, why, words, cause, count(*)
        FROM owed_at(destination)
        GROUP BY query, batch, why, words, cause
        ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT most
    ) AS listed
$$;
COMMENT ON FUNCTION list_owed_rows IS
    'The first owed rows of a destination, beginning with those that need a person. Rows whose keys are not stored '
    'are counted by file.';
REVOKE ALL ON FUNCTION list_owed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION list_owed_rows TO waybill_api;

CREATE OR REPLACE FUNCTION describe_record_of(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_build_object(
        'owed', (
            SELECT coalesce(jsonb_object_agg(why, count), '{}')
            FROM (SELECT why, count(*) FROM owed_at(destination) GROUP BY why) AS counted
        ),
        'delivered_until', (
            SELECT coalesce(jsonb_object_agg(query, delivered_until(known.id, scope_digest)), '{}')
            FROM row_records AS known,
                 LATERAL (
                     SELECT scope_digest
                     FROM row_batches
                     WHERE record_id = known.id AND covers_until IS NOT NULL
                     ORDER BY id DESC LIMIT 1
                 ) AS last
            WHERE destination_id = destination AND retired_at IS NULL
        ),
        'balanced_at', (SELECT ended_at FROM row_balances WHERE destination_id = destination),
        'balance_figures', coalesce((SELECT figures FROM row_balances WHERE destination_id = destination), '[]'),
        'balance', (SELECT sentence FROM row_balances WHERE destination_id = destination)
    )
$$;
COMMENT ON FUNCTION describe_record_of IS
    'What a destination owes, how far it has delivered, and what its last balance found.';
REVOKE ALL ON FUNCTION describe_record_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_record_of TO waybill_api, waybill_reader, waybill_worker;

CREATE OR REPLACE FUNCTION look_up_rows(keys uuid[]) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_agg(
        jsonb_build_object(
            'standing', CASE
                WHEN debt.why = 'unsure' THEN 'in_doubt'
                WHEN debt.why IS NOT NULL THEN 'owed'
                ELSE coalesce(standing, 'not_on_record')
            END,
            'job', job,
            'delivery_key', (SELECT owed_key(one) FROM export_jobs AS one WHERE id = job),
            'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)
        )
        ORDER BY place
    )
    FROM standing_of_rows(keys)
    LEFT JOIN LATERAL (SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1) AS debt ON true
$$;
COMMENT ON FUNCTION look_up_rows IS 'The status of each of these rows, in their order.';
REVOKE ALL ON FUNCTION look_up_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION look_up_rows TO waybill_api;

CREATE OR REPLACE FUNCTION unknown_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT one
        FROM unnest(keys) AS one
        WHERE (SELECT true FROM row_entries WHERE key = one AND is_current) IS NULL
          AND (SELECT true FROM row_debts WHERE key = one) IS NULL
    )
$$;
COMMENT ON FUNCTION unknown_rows IS 'Those of these rows that are neither in the ledger nor owed.';
REVOKE ALL ON FUNCTION unknown_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION raise_refusals(batch row_batches) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    refused export_jobs;
BEGIN
    FOR refused IN
        SELECT (job).*
        FROM carriers_of(batch)
        WHERE (SELECT result FROM job_answers WHERE job_id = (job).id) IN ('partly_accepted', 'refused')
    LOOP
        -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
        CONTINUE WHEN EXISTS (
            SELECT FROM problems
            WHERE tenant_id = refused.tenant_id AND delivery_key = owed_key(refused) AND closed_at IS NULL
        );
        INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
        SELECT refused.tenant_id, refused.destination_id, owed_key(refused), true
        FROM delivery_state(refused.tenant_id, owed_key(refused))
        WHERE state IN ('rows_refused', 'contradicted')
        ON CONFLICT DO NOTHING;
    END LOOP;
END $$;
COMMENT ON FUNCTION raise_refusals IS
    'Opens the problem of a refusal again, once the newer version that had taken the place of a refused row has not '
    'arrived.';
REVOKE ALL ON FUNCTION raise_refusals FROM PUBLIC;

CREATE OR REPLACE FUNCTION choose_current(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    revived bigint[];
BEGIN
    UPDATE row_entries AS entry
    SET is_current = false
    WHERE key = ANY (keys)
      AND is_current
      AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM holders_of_row(entry.key));
    WITH chosen AS (
        UPDATE row_entries
        SET is_current = true
        WHERE ctid = ANY (ARRAY(
            SELECT (
                SELECT ctid
                FROM row_entries
                WHERE key = one AND NOT is_current AND batch_id + 0 = (SELECT max(batch_id) FROM holders_of_row(one))
            )
            FROM unnest(keys) AS one
        ))
        RETURNING batch_id
    )
    SELECT array_agg(DISTINCT batch_id)
    INTO revived
    FROM chosen;
    PERFORM raise_refusals(batch) FROM row_batches AS batch WHERE id = ANY (revived);
END $$;
COMMENT ON FUNCTION choose_current IS
    'Makes the latest entry of each row that is neither returned nor released its current one.';
REVOKE ALL ON FUNCTION choose_current FROM PUBLIC;

CREATE OR REPLACE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stale int4multirange := (
        (batch.held - batch.applied) + (batch.applied - batch.held)
    ) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(
        SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part
    );
    PERFORM owe_again(batch, array_agg(key), array_agg(digest))
    FROM row_entries
    WHERE batch.counts_debts
      AND batch_id = batch.id
      AND position >> 14 = chunk
      AND position <@ (part - batch.held)
      AND released_by IS NULL;
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL)
       AND NOT is_of_piece(batch)
    THEN
        DELETE FROM row_entries
        WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
        DELETE FROM row_labels
        WHERE batch_id = batch.id
          AND position >= lower(part)
          AND position < upper(part)
          AND position <@ (part - batch.held);
        -- This form finds each debt by its index, and inserts none.
        WITH gone AS (
            DELETE FROM row_amounts
            WHERE batch_id = batch.id
              AND position >= lower(part)
              AND position < upper(part)
              AND position <@ (part - batch.held)
            RETURNING *
        )
        INSERT INTO row_debts (key, batch_id, owed_by, why, seen_by, amount, currency)
        SELECT DISTINCT ON (key) key, batch.id, '{}', 'due', batch.id, amount, currency
        FROM gone
        WHERE (SELECT true FROM row_debts WHERE key = gone.key)
        ON CONFLICT (key) DO UPDATE
        SET amount = excluded.amount, currency = excluded.currency;
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open,
        covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS
    'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send '
    'from the kept file.';
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false)
        FROM export_jobs AS job, rows_carried_by(job)
        WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
COMMENT ON FUNCTION reopen_rows IS
    'Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived '
    'count again at once.';
REVOKE ALL ON FUNCTION reopen_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_record(of_record integer) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    paying record;
    handled bigint := 0;
    removed bigint;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE record_id = of_record AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        -- One step takes many small batches. Each costs about as much as 64 rows.
        handled := handled + batch.rows_taken + 64;
        EXIT WHEN handled >= 16384;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    ELSIF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND has_debts) THEN
        RETURN false;
    END IF;
    FOR paying IN SELECT * FROM paying_batches(of_record) LOOP
        DELETE FROM row_debts
        WHERE ctid = ANY (
            ARRAY(SELECT ctid FROM row_debts WHERE carried_by = paying.payer AND position <@ paying.arrived LIMIT 65536)
        );
        GET DIAGNOSTICS removed = ROW_COUNT;
        handled := handled + removed;
        EXIT WHEN handled >= 65536;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    END IF;
    UPDATE row_batches AS origin
    SET has_debts = false
    WHERE record_id = of_record
      AND has_debts
      AND rows_dropped = 0
      AND (SELECT true FROM row_debts WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM raise_debts(of_record);
    RETURN false;
END $$;
COMMENT ON FUNCTION settle_record IS
    'Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must '
    'repeat the call.';
REVOKE ALL ON FUNCTION settle_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION refused_entries(of_job uuid, is_whole boolean) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    carried record;
BEGIN
    IF NOT is_whole THEN
        RETURN QUERY
        SELECT entry.* FROM refused_rows_on_record(of_job) AS refused,
             LATERAL (SELECT * FROM row_entries WHERE key = row_digest AND is_current LIMIT 1) AS entry
        WHERE refused.is_current AND NOT is_disputed AND withholds_rows(record_id);
        RETURN;
    END IF;
    FOR carried IN
        -- A set's summary counts as having all rows that it has read.
        -- The partner may have accepted those in the files that hold them.
        SELECT batch.id,
               one.positions - (
                   SELECT coalesce(range_agg(other.positions), '{}')
                   FROM carriers_of(batch) AS other
                   WHERE (other.job).delivery_key <> own.delivery_key
                     AND other.positions <@ one.positions
                     AND coalesce(
                         (
                             SELECT result IN ('accepted', 'partly_accepted')
                             FROM job_answers
                             WHERE job_id = (other.job).id
                         ),
                         EXISTS (
                             SELECT FROM export_attempt_events
                             WHERE job_id = (other.job).id AND detail @? '$.acknowledgments[*] ? (@.says == "accepted")'
                         )
                     )
               ) AS positions
        FROM rows_carried_by(own) AS one
        JOIN row_batches AS batch ON batch.id = one.batch_id
        JOIN row_records AS known ON known.id = record_id
        WHERE known.retired_at IS NULL AND known.send <> 'all'
    LOOP
        RETURN QUERY
        SELECT *
        FROM row_entries
        WHERE batch_id = carried.id
          AND position <@ carried.positions
          AND is_current
          AND is_refused_in((SELECT written_off_parts(of_job)), key) IS NOT TRUE;
    END LOOP;
END $$;
COMMENT ON FUNCTION refused_entries IS
    'The refused rows of one file that still count as sent. is_whole says that the partner has refused the file, and '
    'not single rows.';
REVOKE ALL ON FUNCTION refused_entries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_entries TO waybill_api;

CREATE OR REPLACE FUNCTION note_refusals_written_off(of_job uuid, is_whole boolean, person text, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM note_write_off(batch_id, range_agg(int4range(position, position + 1)), person, why)
    FROM refused_entries(of_job, is_whole)
    GROUP BY batch_id;
END $$;
COMMENT ON FUNCTION note_refusals_written_off IS
    'Lets the write-off of refused rows outlive a restore, which forgets the dismissal of their problem.';
REVOKE ALL ON FUNCTION note_refusals_written_off FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_refusals_written_off TO waybill_api;

CREATE OR REPLACE FUNCTION rows_at_stake(of_job uuid, is_refused_whole boolean, with_unsent boolean)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET work_mem = '32MB' AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    batches row_batches[] := ARRAY(
        SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one WHERE with_unsent
    );
BEGIN
    RETURN QUERY
    WITH unsent AS MATERIALIZED (
        SELECT batch.record_id, one.*
        FROM unnest(batches) AS batch,
             LATERAL (
                 SELECT key,
                        CASE
                            WHEN is_carried THEN 'carried'
                            WHEN NOT needs_person THEN 'due'
                            WHEN why = 'held' THEN 'held'
                            ELSE 'stuck'
                        END AS kind
                 FROM rows_owed_by(batch)
                 WHERE NOT is_surplus
                 UNION ALL
                 SELECT key, 'due'
                 FROM (SELECT (standing_of_batch(batch)).held - arrived_rows(batch) AS waiting OFFSET 0) AS file,
                      LATERAL (
                          SELECT key
                          FROM row_entries
                          WHERE batch.built_at IS NOT NULL
                            AND NOT isempty(waiting)
                            AND batch_id = batch.id
                            AND position <@ waiting
                            AND is_current
                          OFFSET 0
                      ) AS entry
             ) AS one
    ),
    found AS (
        -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
        SELECT joined.kind, record_id, key, coalesce(joined.amount, debt.amount) AS amount,
               coalesce(joined.currency, debt.currency) AS currency
        FROM (
            SELECT key, max(half.kind) AS kind, max(record_id) AS record_id, max(amount) AS amount,
                   max(half.currency) AS currency
            FROM (
                SELECT key, unsent.kind, record_id, NULL AS amount, NULL AS currency
                FROM unsent
                UNION ALL
                SELECT key, NULL, NULL, amount, sent.currency
                FROM row_amounts AS sent
                WHERE batch_id = ANY (
                    ARRAY(SELECT max(id) FROM unnest(batches) WHERE rows_taken > 0 GROUP BY record_id)
                )
                  AND EXISTS (TABLE unsent)
            ) AS half
            GROUP BY key
        ) AS joined
        LEFT JOIN LATERAL (
            SELECT amount, one.currency
            FROM row_debts AS one
            WHERE joined.amount IS NULL AND one.key = joined.key
            LIMIT 1
        ) AS debt ON true
        WHERE joined.kind IS NOT NULL
        UNION ALL
        SELECT 'refused', (SELECT record_id FROM row_batches WHERE id = entry.batch_id), entry.key, amount,
               sent.currency
        FROM refused_entries(of_job, is_refused_whole) AS entry
        LEFT JOIN LATERAL (
            SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
        ) AS sent ON true
        WHERE NOT (
            is_refused_whole
            AND EXISTS (
                SELECT FROM problems
                WHERE tenant_id = own.tenant_id
                  AND delivery_key = owed_key(own)
                  AND closed_as = 'dismissed'
                  AND state = 'contradicted'
                  AND raised_at >= (
                      SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
                  )
            )
        )
    )
    SELECT found.kind, (SELECT known.query FROM row_records AS known WHERE id = record_id), found.currency, count(*),
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0))
    FROM found
    GROUP BY found.kind, record_id, found.currency
    ORDER BY 1, 2, 3;
END $$;
COMMENT ON FUNCTION rows_at_stake IS
    'Counts and sums the rows of a file that are refused and not written off, and those of its delivery that are due, '
    'held, stuck, or carried by a later file.';
REVOKE ALL ON FUNCTION rows_at_stake FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION rows_in_ledgers(destination uuid)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT one.kind, known.query, currency, sum(count)::bigint, sum(total)::text, 0::bigint
    FROM row_records AS known,
         LATERAL (
             SELECT 'written_off' AS kind, NULL AS currency,
                    written_off_rows(known.id) + (SELECT count(*) FROM debts_in(known.id) WHERE why = 'held') AS count,
                    NULL::numeric AS total
             UNION ALL
             SELECT 'sent', counted.*
             FROM row_batches AS batch,
                  LATERAL (
                      SELECT currency, count(*), sum(amount)
                      FROM (
                          SELECT max(currency) AS currency, max(amount) AS amount
                          FROM (
                              SELECT position, is_current, NULL AS currency, NULL AS amount
                              FROM row_entries
                              WHERE batch_id = batch.id
                              UNION ALL
                              SELECT position, false, currency, amount
                              FROM row_amounts
                              WHERE batch_id = batch.id
                          ) AS half
                          WHERE position <@ (SELECT (standing_of_batch(batch)).held)
                          GROUP BY position
                          HAVING bool_or(is_current)
                      ) AS entry
                      GROUP BY currency
                  ) AS counted
             -- Reading the rows of a large ledger would take too long, so those are only counted.
             WHERE record_id = known.id
               AND batch.kind = 'file'
               AND (SELECT sum(rows_taken) FROM row_batches WHERE record_id = known.id) <= 2000000
             UNION ALL
             SELECT 'sent', NULL, sum(rows_taken) FILTER (WHERE kind = 'file'), NULL
             FROM row_batches
             WHERE record_id = known.id
             HAVING sum(rows_taken) > 2000000
         ) AS one
    WHERE known.id IN (
        SELECT CASE
            WHEN question = 'takeover' THEN (
                SELECT max(id)
                FROM row_records
                WHERE destination_id::text = own.question_about AND query = own.query AND retired_at IS NULL
            )
            ELSE id
        END
        FROM row_records AS own
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND wait_of_record(own) = nullif(why_rows_wait(destination), 'purged')
          AND record_returned_to(own) IS NULL
    )
      AND count > 0
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION rows_in_ledgers IS
    'Counts and sums the rows that a destination would forget if its open question were answered with no.';
REVOKE ALL ON FUNCTION rows_in_ledgers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_in_ledgers TO waybill_api;

CREATE OR REPLACE FUNCTION begin_rows(
    destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running'
    );
    known row_records;
    batch row_batches;
    earlier row_batches[];
    scope bytea;
    begun jsonb := '{}';
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    IF own_rules IS DISTINCT FROM (SELECT rules #> '{rows,queries}' FROM destinations WHERE id = destination) THEN
        RETURN '"OtherRules"';
    ELSIF named IS NOT NULL AND own.id IS NULL THEN
        RETURN '"NotOwner"';
    ELSIF installation_is_held() OR (named IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
        RETURN '"Waits"';
    ELSIF EXISTS (
        SELECT FROM export_jobs AS job, row_records AS kept
        WHERE job.tenant_id = own.tenant_id
          AND job.delivery_key = own.delivery_key
          AND job.status = 'OutcomeUnknown'
          AND kept.destination_id = destination
          AND kept.retired_at IS NULL
          AND kept.send <> 'all'
          AND NOT EXISTS (
              SELECT FROM rows_carried_by(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id
          )
    ) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR known IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = known.id AND is_open;
        IF settle_record(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL
           AND (asked #> ARRAY[known.query, 'covers'])::boolean
           AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND reaches_behind_purge(known, scope)
        THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = known.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches
        SET rows_seen = 0
        WHERE record_id = known.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR known IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        earlier := ARRAY(
            SELECT one
            FROM export_jobs AS job
            JOIN row_batches AS one ON one.job_id = job.id
            WHERE job.tenant_id = own.tenant_id
              AND job.delivery_key = own.delivery_key
              AND known.send <> 'all'
              AND one.record_id = known.id
              AND NOT isempty(one.held)
        );
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since,
            covers_until, counts_debts, period_end, max_rows
        )
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(
                   min(one.since), delivered_until(known.id, scope),
                   (asked #>> ARRAY[known.query, 'since'])::timestamptz
               ),
               CASE
                   WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                       THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz)
               END,
               named IS NOT NULL AND known.send <> 'all', (asked #>> ARRAY[known.query, 'period_end'])::timestamptz,
               CASE
                   WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[known.query, 'max_rows'])::integer
               END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(
            known.query, jsonb_build_object(
                'record', known.id,
                'batch', batch.id,
                'secret', encode(known.secret, 'hex'),
                'delivered_until', batch.since,
                'watermark', (
                    SELECT watermark(known.id, scope)
                    FROM row_batches
                    WHERE record_id = known.id AND has_debts AND batch.counts_debts AND batch.repeats IS NULL
                    LIMIT 1
                ),
                'bad_rows', (SELECT count(*) FROM debts_in(known.id) AS debt WHERE needs_person AND debt.why = 'bad'),
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS
    'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a '
    'person''s skip. After Again, the caller repeats the call.';
REVOKE ALL ON FUNCTION begin_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION judge_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(now))
        FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
        WHERE record_id = of_record AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            WHEN (SELECT is_withheld(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
            WHEN latest.batch_id IS NULL THEN 'new'
            WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
            WHEN rule <> 'once'
                AND latest.digest IS DISTINCT FROM one.digest
                AND NOT (
                    rule = 'changes'
                    AND latest.batch_id IN (SELECT id FROM row_batches WHERE record_id = of_record AND has_returns)
                    AND has_come_back(one.key, latest.batch_id)
                ) THEN 'changed'
            ELSE 'sent'
        END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (
            SELECT batch_id, digest
            FROM public.holders_of_row(one.key) AS entry
            WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
            ORDER BY batch_id DESC LIMIT 1
        ) AS latest ON true
        ORDER BY place
    );
END $$;
COMMENT ON FUNCTION judge_rows IS
    'How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).';
REVOKE ALL ON FUNCTION judge_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION verdicts_on_offer(own row_batches, keys uuid[], digests bigint[])
RETURNS TABLE (place integer, key uuid, holder bigint, verdict text)
LANGUAGE sql STABLE AS $$
    SELECT place, one.key, entry.batch_id,
           CASE
               WHEN own.repeats IS NOT NULL THEN CASE
                   WHEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest)
                       THEN 'take'
               END
               WHEN entry.batch_id = own.id THEN NULL
               WHEN own.kind = 'skip' THEN CASE
                   WHEN entry.batch_id IS NULL
                       OR (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                       OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id)
                   THEN 'take'
               END
               WHEN own.send = 'all' THEN 'take'
               WHEN entry.batch_id IS NOT NULL AND (own.send = 'once' OR entry.digest = one.digest) THEN NULL
               WHEN entry.batch_id IN (
                   SELECT id FROM public.row_batches WHERE record_id = own.record_id AND has_returns
               )
               AND public.has_come_back(one.key, entry.batch_id)
               THEN NULL
               WHEN (SELECT public.is_withheld(debt, one.digest) FROM public.row_debts AS debt WHERE debt.key = one.key)
                   THEN 'hold'
               -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly
               -- newer.
               WHEN entry.batch_id IS NULL
                   OR (SELECT NOT is_open AND built_at < own.began_at FROM public.row_batches WHERE id = entry.batch_id)
               THEN 'take'
               ELSE 'defer'
           END
    FROM public.rows_to_offer(
        keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END
    ) AS one
    LEFT JOIN LATERAL (
        SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1
    ) AS entry ON true
    OFFSET 0
$$;
COMMENT ON FUNCTION verdicts_on_offer IS
    'Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.';
REVOKE ALL ON FUNCTION verdicts_on_offer FROM PUBLIC;

CREATE OR REPLACE FUNCTION files_within(own row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM row_batches AS other
        WHERE record_id = own.record_id
          AND is_open
          AND kind = 'file'
          AND built_at < own.began_at
          AND rows_taken > 0
          AND sees_all_of(own, other)
    );
END $$;
COMMENT ON FUNCTION files_within IS 'The unsettled batches whose rows the query of this one should return too.';
REVOKE ALL ON FUNCTION files_within FROM PUBLIC;

CREATE OR REPLACE FUNCTION sees_all_of(own row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (own).scope_digest = (other).scope_digest AND coalesce((own).period_end >= (other).period_end, true)
           AND coalesce((own).source_time >= (other).source_time, true)
$$;
COMMENT ON FUNCTION sees_all_of IS
    'False if a batch may lack rows of another just because of its scope, its period or the lag of its source.';
REVOKE ALL ON FUNCTION sees_all_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    waiting bigint[] := files_within(own);
    restored bigint := (SELECT restored_after FROM row_records WHERE id = own.record_id AND send = 'changes');
BEGIN
    IF waiting <> '{}' THEN
        UPDATE row_batches
        SET rows_seen = rows_seen + seen.count
        FROM (
            SELECT batch_id, count(*) FROM row_entries WHERE key = ANY (keys) AND is_current GROUP BY batch_id
        ) AS seen
        WHERE id = seen.batch_id AND id = ANY (waiting);
    END IF;
    -- The first builds after a restore get the rows that may have changed in the lost time.
    -- Nobody knows which version the partner has.
    IF restored IS NOT NULL
       AND NOT EXISTS (
           SELECT FROM row_batches
           WHERE record_id = own.record_id
             AND id > restored
             AND is_whole
             AND scope_digest = own.scope_digest
             AND NOT was_lost_since(least(period_end, source_time, began_at))
       )
    THEN
        UPDATE row_entries
        SET digest = NULL
        WHERE key = ANY (keys) AND is_current AND batch_id + 0 <= restored AND digest IS NOT NULL;
    END IF;
END $$;
COMMENT ON FUNCTION compare_with_earlier_files IS
    'Counts the rows of waiting files that the source still has, and forgets versions that a restore has put in doubt.';
REVOKE ALL ON FUNCTION compare_with_earlier_files FROM PUBLIC;

CREATE OR REPLACE FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[]) RETURNS integer[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    offered integer[];
    passed uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
    owed integer[];
    is_in_debt boolean;
    takes_all_new boolean;
BEGIN
    -- finish_rows commits durably, and notices if a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    is_in_debt := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    takes_all_new := own.repeats IS NULL AND own.max_rows IS NULL
                     AND NOT (is_in_debt AND EXISTS (
                         SELECT FROM row_batches AS origin WHERE record_id = own.record_id AND has_debts
                           AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person
                                                             AND why IN ('held', 'late', 'unsure') LIMIT 1)));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- Many rows that all seem new are first tried as a whole, which takes a third less time.
    IF takes_all_new AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1
            FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
            taken := ARRAY(SELECT generate_series(first, first + cardinality(keys) - 1));
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    IF taken IS NULL AND own.kind = 'file' AND own.send = 'once' AND takes_all_new THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM rows_to_offer(keys, digests, own.send)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- Some rows may be taken from the batch that has them. Those entries make room first.
        SELECT array_agg(place) FILTER (WHERE fits), array_agg(key) FILTER (WHERE fits AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL),
               count(*) FILTER (WHERE verdict = 'defer'), array_agg(place) FILTER (WHERE NOT fits)
        INTO offered, passed, holders, deferred, owed
        FROM (
            SELECT *,
                   verdict = 'take'
                       AND coalesce(
                           own.rows_taken + count(*) FILTER (
                               WHERE verdict = 'take'
                           ) OVER (ORDER BY place) <= own.max_rows,
                           true
                       ) AS fits
            FROM verdicts_on_offer(own, keys, digests)
            WHERE verdict IS NOT NULL
        ) AS judged;
        PERFORM add_debts(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true)
        FROM unnest(owed) AS place
        HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (passed) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, named, first + place - 1
            FROM unnest(
                ARRAY(SELECT keys[place] FROM unnest(offered) AS place),
                ARRAY(SELECT digests[place] FROM unnest(offered) AS place), offered
            ) AS one (key, digest, place)
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position)
        INTO taken
        FROM entry;
    END IF;
    PERFORM see_debts(own, keys, digests) WHERE is_in_debt;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the '
    'batch takes no more.';
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION rows_to_offer(keys uuid[], digests bigint[], send text)
RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT one.key, one.digest, one.place::integer
    FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
    WHERE send = 'all'
       OR (
           (one.key, CASE send WHEN 'once' THEN 0 ELSE one.digest END) IN (
               SELECT entry.key, CASE send WHEN 'once' THEN 0 ELSE entry.digest END
               FROM (
                   SELECT batch_id, chunk FROM sample_of_rows(keys) GROUP BY batch_id, chunk HAVING count(*) >= 8
               ) AS near,
                    LATERAL (
                        SELECT *
                        FROM row_entries AS held
                        WHERE batch_id = near.batch_id AND position >> 14 = near.chunk AND is_current
                        OFFSET 0
                    ) AS entry
               WHERE send = 'once' OR entry.digest IS NOT NULL
           )
       ) IS NOT TRUE;
END $$;
COMMENT ON FUNCTION rows_to_offer IS
    'The offered rows, without many of those that send withholds. It only saves time: take_rows judges the rest.';
REVOKE ALL ON FUNCTION rows_to_offer FROM PUBLIC;

CREATE OR REPLACE FUNCTION finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()),
        covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = named AND rows_read = read AND NOT isempty(held)
    RETURNING * INTO own;
    IF own.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen) WHERE id = ANY (files_within(own));
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts
        SET is_missing = true
        WHERE ctid = ANY (ARRAY(
            SELECT ctid
            FROM row_debts
            WHERE batch_id = ANY (ARRAY(
                SELECT id
                FROM row_batches AS origin
                WHERE record_id = own.record_id AND has_debts AND sees_all_of(own, origin)
            ))
              AND seen_by < named
              AND carried_by IS NULL
              AND NOT is_missing
              AND why NOT IN ('late', 'unsure')
            LIMIT 250000
        ));
    END IF;
    PERFORM raise_debts(own.record_id);
    PERFORM note_write_off(named, int4multirange(int4range(0, read)), own.decided_by, own.reason)
    WHERE own.kind = 'skip';
    RETURN own.id IS NOT NULL;
END $$;
COMMENT ON FUNCTION finish_rows IS
    'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or '
    'some were lost.';
REVOKE ALL ON FUNCTION finish_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION leave_out_run(
    of_chain uuid, own_version text, seen_since timestamptz, previous timestamptz, run timestamptz, why text,
    repeated text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE schedules
    SET since = run, left_out = why, repeated_clash = coalesce(repeated_clash, repeated)
    WHERE chain = of_chain
      AND since = seen_since
      AND last_occurrence = previous
      AND EXISTS (
          SELECT FROM destination_versions
          WHERE destination_id = schedules.destination_id AND in_force_since IS NOT NULL AND digest = own_version
      );
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION leave_out_run IS
    'Makes a run no longer due, for hosts of every release. False if the schedule has moved, or the caller''s version '
    'is not in force.';
REVOKE ALL ON FUNCTION leave_out_run FROM PUBLIC;
GRANT EXECUTE ON FUNCTION leave_out_run TO waybill_recovery;

CREATE OR REPLACE FUNCTION flag_open_periods(destination uuid) RETURNS void LANGUAGE sql
BEGIN ATOMIC
    UPDATE schedules
    SET problem = CASE WHEN problem IS NULL THEN 'open_period' END
    WHERE destination_id = destination
      AND (problem IS NOT NULL)
          <> EXISTS (SELECT FROM open_periods WHERE chain = schedules.chain AND closed_at IS NULL);
END;
COMMENT ON FUNCTION flag_open_periods IS
    'Sets or clears schedules.problem, by which a schedule appears among the things that wait for a person.';
REVOKE ALL ON FUNCTION flag_open_periods FROM PUBLIC;

CREATE OR REPLACE FUNCTION close_period(period bigint, person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    left_open open_periods;
BEGIN
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM open_periods WHERE id = period) FOR KEY SHARE;
    SELECT * INTO left_open FROM open_periods WHERE id = period AND closed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'NotOpen';
    END IF;
    IF job IS NOT NULL THEN
        -- The period may have been sent in the time that a restore has lost.
        IF installation_is_held()
           OR EXISTS (
               SELECT FROM schedules
               WHERE chain = left_open.chain AND NOT history_is_known(NULL, known_system, known_timeline, true)
           )
        THEN
            RETURN 'Held';
        END IF;
        IF NOT create_period_job(left_open.destination_id, left_open.chain,
                                 coalesce(corrected_queries(left_open.chain), left_open.query_digest),
                                 left_open.period_end, person, job, key, parameters, NULL, NULL) THEN
            RETURN 'KeyTaken';
        END IF;
    END IF;
    UPDATE open_periods SET closed_at = clock_timestamp(), closed_by = person, job_id = job WHERE id = period;
    PERFORM flag_open_periods(left_open.destination_id);
    RETURN 'Closed';
END $$;
COMMENT ON FUNCTION close_period IS
    'Records a person''s decision about an open period: it gets this job, or none if the job is null.';
REVOKE ALL ON FUNCTION close_period FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_period TO waybill_api;

CREATE OR REPLACE FUNCTION bind_replacement_to_queries() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    SELECT NEW.id, earlier.destination_id, earlier.chain, earlier.scope_keys,
           coalesce(
               CASE WHEN NEW.standing_order_id IS NULL THEN corrected_queries(earlier.chain) END, earlier.query_digest
           )
    FROM export_jobs AS job
    JOIN scheduled_jobs AS earlier ON earlier.job_id = job.id
    WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key
    ORDER BY job.created_at DESC LIMIT 1;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION bind_replacement_to_queries IS
    'Gives the replacement of a scheduled job its queries. A standing order repeats those of the job before it.';

CREATE OR REPLACE FUNCTION follow_schedules(destination uuid, definitions jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted record;
    former removed_schedules;
    -- This identifies the schedules that the current transaction has removed or restored. It is not used as a time.
    this_transaction CONSTANT timestamptz := transaction_timestamp();
BEGIN
    UPDATE retirements SET schedules = definitions WHERE destination_id = destination;
    IF FOUND THEN
        RETURN;
    END IF;
    -- A schedule that has lost its name or its scope counts as removed, until another one continues it below.
    WITH gone AS (
        DELETE FROM schedules AS known
        WHERE destination_id = destination
          AND NOT EXISTS (
              SELECT FROM jsonb_array_elements(definitions) AS one
              WHERE one ->> 'name' = known.name AND one -> 'scope' IS NOT DISTINCT FROM known.definition -> 'scope'
          )
        RETURNING *
    )
    INSERT INTO removed_schedules (
        chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system,
        known_timeline, first_start
    )
    SELECT chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system,
           known_timeline, first_start
    FROM gone;

    FOR wanted IN
        WITH listed AS (
            SELECT one, one ->> 'name' AS name, known.chain IS NULL AS is_new,
                   known.last_occurrence IS NULL OR NOT has_same_times(known.definition, one) AS may_absorb
            FROM jsonb_array_elements(definitions) AS one
            LEFT JOIN schedules AS known ON known.destination_id = destination AND known.name = one ->> 'name'
        ),
        -- The scope says which data a chain is about, so it counts before the name. A schedule that stays absorbs a
        -- chain only if it has not run yet, or if its times change in the same edit, as when two are joined into one.
        heirs AS (
            SELECT DISTINCT ON (removed.chain) removed.chain, listed.name, same_scope
            FROM removed_schedules AS removed, listed,
                 LATERAL (
                     SELECT one -> 'scope' IS NOT DISTINCT FROM removed.definition -> 'scope' AS same_scope
                 ) AS compared
            WHERE removed.destination_id = destination
              AND CASE
                  WHEN is_new THEN same_scope OR listed.name = removed.name
                  ELSE same_scope AND may_absorb AND removed.removed_at = this_transaction
              END
            ORDER BY removed.chain, same_scope DESC, listed.name = removed.name DESC,
                     has_same_times(removed.definition, one) DESC, is_new DESC, listed.name
        )
        SELECT one, name, is_new,
               coalesce(
                   (SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name AND same_scope),
                   (SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name)
               ) AS continues
        FROM listed
    LOOP
        -- The backup may be older than the schedule, so what appears during a hold is not known either.
        INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
        SELECT destination, wanted.name, wanted.one,
               CASE WHEN may_have_forgotten_rules(destination) THEN 0 ELSE system END, timeline
        FROM database_history()
        ON CONFLICT (destination_id, name) DO UPDATE
        SET definition = excluded.definition,
            since = CASE
                WHEN has_same_times(known.definition, excluded.definition) THEN known.since
                ELSE excluded.since
            END;

        -- The chain that has come farthest is the last in this loop, and gives a new schedule its identity.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- Two chains that become one need not have touched. The time between them is in no file.
            INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
            SELECT destination, former.chain, gap.period_start, gap.period_end, coalesce(wanted.one -> 'scope', '{}'),
                   (
                       SELECT query_digest
                       FROM destination_versions
                       WHERE destination_id = destination AND in_force_since IS NOT NULL
                   ),
                   format(
                       'it lies between the periods of the schedule %s and those of a schedule that was joined with it',
                       former.name
                   )
            FROM schedules AS heir,
                 LATERAL (
                     VALUES (former.last_occurrence, heir.first_start), (heir.last_occurrence, former.first_start)
                 ) AS gap (period_start, period_end)
            WHERE heir.destination_id = destination AND heir.name = wanted.name AND gap.period_start < gap.period_end;
            UPDATE schedules AS heir
            SET first_start = least(heir.first_start, former.first_start),
                returned_at = CASE
                    WHEN former.removed_at <> this_transaction THEN this_transaction
                    ELSE heir.returned_at
                END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE heir.chain END,
                last_occurrence = greatest(heir.last_occurrence, former.last_occurrence),
                earliest_start = greatest(heir.earliest_start, former.earliest_start),
                began_at = CASE WHEN former.closed THEN heir.began_at ELSE least(heir.began_at, former.began_at) END,
                -- A schedule that is only renamed still makes up for each run that is due.
                since = CASE
                    WHEN former.removed_at = this_transaction AND has_same_times(former.definition, wanted.one)
                        THEN former.since
                    ELSE heir.since
                END
            WHERE destination_id = destination AND name = wanted.name;
            -- A position that a restore has put in doubt stays in doubt.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods
            SET chain = heir.chain
            FROM schedules AS heir
            WHERE open_periods.chain = ANY (wanted.continues)
              AND heir.destination_id = destination
              AND heir.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION follow_schedules IS
    'Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits. A '
    'retired destination gets them when it is resumed.';
REVOKE ALL ON FUNCTION follow_schedules FROM PUBLIC;

CREATE OR REPLACE FUNCTION create_period_job(
    destination uuid, of_chain uuid, queries text, due timestamptz, creator text,
    job uuid, key text, parameters jsonb, expected_by timestamptz, latest timestamptz) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    tenant uuid := (SELECT tenant_id FROM destinations WHERE id = destination);
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, deadline, not_after)
    VALUES (tenant, key, job, expected_by, latest) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, delivery_key, created_by, occurrence, woken_at,
        known_system, known_timeline
    )
    SELECT job, tenant, 'Queued', 1, destination, parameters, key, creator, due, clock_timestamp(), system, timeline
    FROM database_history();
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    VALUES (job, destination, of_chain, ARRAY(SELECT jsonb_object_keys(parameters)), queries);
    PERFORM wake_job(job);
    RETURN true;
END $$;
COMMENT ON FUNCTION create_period_job IS 'Creates the job of a period. False if its delivery key is taken.';
REVOKE ALL ON FUNCTION create_period_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION create_occurrence(
    destination uuid, own_definition jsonb, own_queries text, previous timestamptz, due timestamptz,
    job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamptz, latest timestamptz,
    OUT moved_on boolean, OUT left_open text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    schedule schedules;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    SELECT tenant_id INTO tenant FROM destinations WHERE id = destination FOR KEY SHARE;
    -- Of all hosts that found it due, and whose bundle has this schedule and the queries in force, one moves it on.
    UPDATE schedules
    SET last_occurrence = due,
        first_start = coalesce(
            first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity'
        )
    WHERE destination_id = destination
      AND name = own_definition ->> 'name'
      AND definition = own_definition
      AND last_occurrence IS NOT DISTINCT FROM previous
      AND due > greatest(since, last_occurrence)
      AND due <= clock_timestamp()
      AND EXISTS (
          SELECT FROM destination_versions
          WHERE destination_id = destination AND in_force_since IS NOT NULL AND query_digest = own_queries
      )
      AND history_is_known(NULL, known_system, known_timeline, true)
    RETURNING * INTO schedule;
    moved_on := FOUND;
    IF NOT moved_on THEN
        RETURN;
    END IF;
    IF unusable_key IS NULL THEN
        IF create_period_job(destination, schedule.chain, own_queries, due, 'schedule ' || schedule.name,
                             job, key, parameters, expected_by, latest) THEN
            RETURN;
        END IF;
    END IF;
    -- The job that has the key may have carried these rows, so only a person can say whether they are still to be sent.
    left_open := coalesce(unusable_key, format('the delivery key %s was taken', key));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    VALUES (destination, schedule.chain, (parameters ->> 'period_start')::timestamptz, due,
            own_definition -> 'scope', own_queries, left_open);
    PERFORM flag_open_periods(destination);
    PERFORM announce('schedule.period_open', tenant, destination, NULL, jsonb_build_object(
        'why', format('The schedule %s made no job for the period from %s to %s, because %s.',
                      schedule.name, parameters ->> 'period_start', parameters ->> 'period_end', left_open)));
END $$;
COMMENT ON FUNCTION create_occurrence IS
    'Moves a schedule on by one run, which gets either its job or a row in open_periods.';
REVOKE ALL ON FUNCTION create_occurrence FROM PUBLIC;
GRANT EXECUTE ON FUNCTION create_occurrence TO waybill_recovery;

CREATE OR REPLACE FUNCTION run_schedule_now(
    of_chain uuid, known_definition jsonb, previous timestamptz, period_end timestamptz,
    person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    schedule schedules;
    queries text;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM schedules WHERE chain = of_chain) FOR KEY SHARE;
    -- The scheduler moves the same row under the same condition, so only one of the two gets the period.
    SELECT * INTO schedule FROM schedules
    WHERE chain = of_chain AND definition = known_definition AND last_occurrence IS NOT DISTINCT FROM previous
      AND coalesce(period_end > last_occurrence, true) AND period_end <= clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'Moved';
    END IF;
    -- The period may have been sent in the time that a restore has lost.
    IF installation_is_held() OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true) THEN
        RETURN 'Held';
    END IF;
    SELECT query_digest INTO queries FROM destination_versions
    WHERE destination_id = schedule.destination_id AND in_force_since IS NOT NULL;
    IF NOT create_period_job(
        schedule.destination_id, of_chain, queries, period_end, person, job, key, parameters, NULL, NULL
    ) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE schedules
    SET last_occurrence = period_end,
        first_start = coalesce(
            first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity'
        )
    WHERE chain = of_chain;
    RETURN 'Created';
END $$;
COMMENT ON FUNCTION run_schedule_now IS
    'Ends a schedule''s current period early and creates its job, so that the next run starts where this one ends.';
REVOKE ALL ON FUNCTION run_schedule_now FROM PUBLIC;
GRANT EXECUTE ON FUNCTION run_schedule_now TO waybill_api;

CREATE OR REPLACE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        job.member_of,
        (SELECT member_of FROM public.export_jobs WHERE member_of = coalesce(job.replaces_job_id, job.id) LIMIT 1)
    );
END $$;
COMMENT ON FUNCTION set_of IS
    'The original job of the set to which this job belongs, as a member or as the set''s own job. Null outside a set.';

CREATE OR REPLACE FUNCTION jobs_with_keys(tenant uuid, keys text[]) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT job.*
    -- The subquery hides the number of keys. PostgreSQL would otherwise plan each call again.
    FROM unnest((SELECT keys)) AS key,
         LATERAL (
             -- As a range, so that only the index on keys has the order.
             SELECT * FROM public.export_jobs WHERE tenant_id = tenant AND delivery_key BETWEEN key AND key
             ORDER BY delivery_key
         ) AS job
$$;
COMMENT ON FUNCTION jobs_with_keys IS
    'Looks up each of some distinct keys by itself. With ANY, a plan that was made while the tenant had few jobs would '
    'read them all.';

CREATE OR REPLACE FUNCTION jobs_of_set(of_set uuid) RETURNS TABLE (place integer, job export_jobs) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT
        (
            row_number() OVER (
                ORDER BY (
                    SELECT position_in_set
                    FROM public.deliveries
                    WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
                ) NULLS LAST
            )
        )::integer,
        (
            SELECT one
            FROM public.export_jobs AS one
            WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
            ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1
        )
    FROM (
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE member_of = of_set AND replaces_job_id IS NULL
        UNION ALL
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE id = of_set
    ) AS original
    ORDER BY 1;
END $$;
COMMENT ON FUNCTION jobs_of_set IS 'For each file of a set, in order, the job that says how that file stands.';

CREATE OR REPLACE FUNCTION add_member(own export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- No key that a person gives has a slash.
    key text := own.delivery_key || '/' || place;
BEGIN
    INSERT INTO deliveries (
        tenant_id, delivery_key, original_job_id, not_after, partner_key, position_in_set, resend_reason
    )
    SELECT tenant_id, key, member,
           CASE WHEN own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL THEN not_after END,
           coalesce(partner_key, delivery_key), place, resend_reason
    FROM deliveries
    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    INSERT INTO export_jobs (
        id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
        known_system, known_timeline, trace_parent, member_of, resends, built_by
    )
    SELECT member, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, key, own.created_by,
           clock_timestamp(), system, timeline, own.trace_parent, of_set, resent, own.built_by
    FROM database_history();
    PERFORM wake_job(member);
    RETURN member;
END $$;
COMMENT ON FUNCTION add_member IS 'Creates the job that sends one file of a set.';
REVOKE ALL ON FUNCTION add_member FROM PUBLIC;

CREATE OR REPLACE FUNCTION set_has_begun(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS member
        WHERE member_of = of_set
          AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten)
          AND (public.arrival_of(member)).arrival <> 'never'
    );
END $$;
COMMENT ON FUNCTION set_has_begun IS 'True if a member of the set has reached the partner, or may have.';

CREATE OR REPLACE FUNCTION set_given_up_by(of_set uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_set);
BEGIN
    RETURN (
        SELECT person
        FROM (
            SELECT requested_by, recorded_at
            FROM export_jobs AS one
            JOIN cancellation_requests AS request ON request.tenant_id = one.tenant_id AND request.job_id = one.id
            WHERE one.tenant_id = own.tenant_id AND one.delivery_key = own.delivery_key
            UNION ALL
            SELECT dismissed_by, closed_at
            FROM problems
            WHERE tenant_id = own.tenant_id
              AND delivery_key = own.delivery_key
              AND closed_as = 'dismissed'
              AND state = 'failed'
        ) AS said (person, at)
        -- A person's replacement afterwards is the later word.
        WHERE NOT EXISTS (
            SELECT FROM jobs_of_set(of_set)
            WHERE (job).replaces_job_id IS NOT NULL AND (job).standing_order_id IS NULL AND (job).created_at > said.at
        )
        ORDER BY at DESC LIMIT 1
    );
END $$;
COMMENT ON FUNCTION set_given_up_by IS
    'The person who has canceled or dismissed a set. It then ends as soon as one of its files has failed.';
REVOKE ALL ON FUNCTION set_given_up_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION set_given_up_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION cancel_part(job export_jobs, person text, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    request uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.cancellation_requests (
        tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
        found_delivery_authorized_at
    )
    VALUES (
        job.tenant_id, request, job.id, person, why,
        CASE job.status
            WHEN 'Queued' THEN 'CanceledWhileQueued'
            WHEN 'Running' THEN 'StopRequested'
            ELSE 'AlreadyEnded'
        END,
        job.status, job.attempt_id, job.attempt_count, job.delivery_authorized_at
    );
    IF job.status = 'Queued' THEN
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = job.id;
    ELSIF job.status = 'Running' THEN
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = job.id;
    END IF;
END $$;
COMMENT ON FUNCTION cancel_part IS
    'Cancels a member with its set, or a piece with its run. The caller holds the job''s lock.';

CREATE OR REPLACE FUNCTION wake_set(of_set uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM wake_job(id)
    FROM (SELECT (job).id FROM jobs_of_set(of_set) WHERE (job).status = 'Queued' ORDER BY place LIMIT 1) AS next;
END $$;
COMMENT ON FUNCTION wake_set IS 'Wakes the first queued job of a set. When that job ends, it wakes the next.';
REVOKE ALL ON FUNCTION wake_set FROM PUBLIC;
GRANT EXECUTE ON FUNCTION wake_set TO waybill_api;

CREATE OR REPLACE FUNCTION advance_set(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := set_of(changed);
BEGIN
    IF changed.piece_of IS NOT NULL THEN
        PERFORM end_piece(changed, former.status);
    END IF;
    -- A job that returns to the queue has its own wake-up, with its own delay.
    -- The set's job returns once it has built the files.
    IF of_set IS NOT NULL AND (changed.status <> 'Queued' OR (changed.member_of IS NULL AND NOT set_has_begun(of_set)))
    THEN
        PERFORM wake_set(of_set);
    END IF;
END $$;
COMMENT ON FUNCTION advance_set IS 'Lets a set or a run go on when one of its jobs ends.';
REVOKE ALL ON FUNCTION advance_set FROM PUBLIC;

CREATE OR REPLACE FUNCTION standing_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Failed' THEN
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (
        SELECT FROM export_jobs AS one
        WHERE tenant_id = job.tenant_id
          AND delivery_key = job.delivery_key
          AND (
              created_at > job.created_at
              OR EXISTS (
                  SELECT FROM cancellation_requests
                  WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at
                  OFFSET 0
              )
          )
    )
       OR EXISTS (
           SELECT FROM problems
           WHERE tenant_id = job.tenant_id
             AND delivery_key = job.delivery_key
             AND job_id = job.id
             AND closed_as = 'dismissed'
             AND state = 'failed'
       )
    THEN
        RETURN 'unsent';
    END IF;
    -- A purge removes the event, and passes over a piece that needs a person.
    RETURN CASE
        WHEN job.purged_at IS NOT NULL
            OR EXISTS (
                SELECT FROM export_attempt_events
                WHERE job_id = job.id
                  AND attempt_id = job.attempt_id
                  AND kind = 'Finished'
                  AND detail @? '$.**.was_unavailable'
            )
                AND job.failure_reason = 'NotDelivered'
                AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
        THEN 'postponed'
        ELSE 'failed'
    END;
END $$;
COMMENT ON FUNCTION standing_of_piece IS
    'delivered, unknown, under_way, failed (it keeps its rows until a person decides), postponed (its rows go into a '
    'later piece, as when an API was busy) or unsent (given up, replaced or too late).';
REVOKE ALL ON FUNCTION standing_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION run_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.resends IS NULL THEN
        RETURN job.piece_of;
    END IF;
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = job.resends);
END $$;
COMMENT ON FUNCTION run_of IS 'The run of a piece, or of the resend of a piece. Null for any other job.';

CREATE OR REPLACE FUNCTION is_queued_piece(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = named), false
    );
END $$;
COMMENT ON FUNCTION is_queued_piece IS
    'No row of such a job''s batch has arrived or returned. It only saves time, where thousands of pieces wait.';
REVOKE ALL ON FUNCTION is_queued_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION pieces_have_begun(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS piece
        WHERE piece_of = run
          AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten)
          AND (public.arrival_of(piece)).arrival <> 'never'
    );
END $$;
COMMENT ON FUNCTION pieces_have_begun IS 'True if a piece of the run has reached the partner, or may have.';

CREATE OR REPLACE FUNCTION cancel_pieces(named uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = named);
    run uuid := coalesce(own.replaces_job_id, named);
BEGIN
    PERFORM public.wake_set(own.piece_of) WHERE own.piece_of IS NOT NULL;
    IF NOT EXISTS (SELECT FROM public.export_jobs WHERE piece_of = run) THEN
        RETURN 'Done';
    END IF;
    -- Cutoff 2 of a piece waits for these locks, or the next statement sees it.
    PERFORM FROM public.export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Failed')
    ORDER BY id
    FOR NO KEY UPDATE;
    IF EXISTS (
        SELECT FROM public.export_jobs AS one
        WHERE piece_of = run AND status IN ('Queued', 'Running') AND public.job_is_held(one)
    ) THEN
        RETURN 'HistoryUnknown';
    END IF;
    -- A piece that has failed after its publish stays a problem, so that it is never called canceled.
    PERFORM public.cancel_part(one, person, why) FROM public.export_jobs AS one
    WHERE piece_of = run AND stop_request_id IS NULL
      AND (status IN ('Queued', 'Running') OR (status = 'Failed' AND (public.arrival_of(one)).arrival = 'never'));
    PERFORM public.wake_set(run);
    RETURN CASE WHEN public.pieces_have_begun(run) THEN 'TooLate' ELSE 'Done' END;
END $$;
COMMENT ON FUNCTION cancel_pieces IS
    'Cancels those pieces of a run that have not left. TooLate says that others have, or may have. The caller holds '
    'the lock of the named job.';

CREATE OR REPLACE FUNCTION still_owed(destination uuid) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'open_jobs', (
                SELECT count(*)
                FROM export_jobs
                WHERE destination_id = destination AND status IN ('Queued', 'Running', 'Delivering')
            ),
            'unknown_outcomes', (
                SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status = 'OutcomeUnknown'
            ),
            'problems', (
                SELECT count(*)
                FROM open_problems
                WHERE destination_id = destination AND needs_person AND state <> 'unknown'
            ),
            'rows', (SELECT count(*) FROM owed_at(destination)),
            'open_periods', (
                SELECT count(*) FROM open_periods WHERE destination_id = destination AND closed_at IS NULL
            ),
            'awaited_answers', files,
            'answers_until', until,
            'last_runs', ARRAY(
                SELECT jsonb_build_object('schedule', name, 'at', last_occurrence)
                FROM (
                    SELECT name, last_occurrence
                    FROM schedules
                    WHERE destination_id = destination
                    UNION ALL
                    SELECT name, last_occurrence
                    FROM removed_schedules
                    WHERE destination_id = destination
                      AND (
                          NOT closed
                          OR chain IN (SELECT unnest(chains) FROM retirements WHERE destination_id = destination)
                      )
                ) AS known
                ORDER BY name
            )
        )
        FROM awaited_answers(destination)
    );
END $$;
COMMENT ON FUNCTION still_owed IS 'What is unfinished between us and a destination''s partner.';
REVOKE ALL ON FUNCTION still_owed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION still_owed TO waybill_api;

CREATE OR REPLACE FUNCTION retire_destination(destination uuid, person text, reason text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    definitions jsonb;
    owed jsonb;
BEGIN
    -- The scheduler and the registrar lock this row too.
    -- A job that another request creates at this very moment waits, and is a concern.
    SELECT tenant_id INTO STRICT tenant FROM destinations WHERE id = destination FOR UPDATE;
    IF NOT is_retired(destination) THEN
        UPDATE destinations SET enabled = false WHERE id = destination;
        definitions := (SELECT jsonb_agg(definition) FROM schedules WHERE destination_id = destination);
        PERFORM follow_schedules(destination, '[]');
        WITH ended AS (
            UPDATE removed_schedules SET closed = true WHERE destination_id = destination AND NOT closed RETURNING chain
        ),
        unexpected AS (DELETE FROM expected_files WHERE destination_id = destination RETURNING definition)
        INSERT INTO retirements (destination_id, chains, schedules, expected)
        VALUES (destination, ARRAY(TABLE ended), definitions, (TABLE unexpected));
    END IF;
    owed := still_owed(destination);
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    VALUES (
        tenant, person, 'retire_destination', destination::text, jsonb_build_object('reason', reason, 'owed', owed)
    );
    RETURN owed;
END $$;
COMMENT ON FUNCTION retire_destination IS
    'Retires a destination, and records and returns what is still owed. Its schedules keep their positions.';
REVOKE ALL ON FUNCTION retire_destination FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_destination TO waybill_api;

CREATE OR REPLACE FUNCTION revision_of(revision integer, digest text) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN revision = 0 THEN split_part(digest, '-', 1) ELSE revision::text END;
COMMENT ON FUNCTION revision_of IS
    'Identifies the partner.toml of a version, by its number or else by the digest of its contents.';

CREATE OR REPLACE FUNCTION may_take_effect(
    own_host text, own_directory text, occasion text, destination uuid, own_revision integer, own_digest text
) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    in_force public.destination_versions;
    -- This host's version, if it is stored.
    known public.destination_versions;
    own CONSTANT text := public.revision_of(own_revision, own_digest);
    -- The revisions that this host's directory was last seen with.
    seen text[];
BEGIN
    SELECT * INTO in_force
    FROM public.destination_versions
    WHERE destination_id = destination AND in_force_since IS NOT NULL;
    IF NOT FOUND OR in_force.digest = own_digest OR own_revision > nullif(in_force.revision, 0) THEN
        RETURN true;
    END IF;
    SELECT * INTO known FROM public.destination_versions WHERE destination_id = destination AND digest = own_digest;
    -- Where an edit has added protection, only an edit brings back a version without it. Where hosts are replaced
    -- instead, starting them with the earlier files is the way to go back.
    IF occasion <> 'edit' AND in_force.was_edited AND known.chosen_at < in_force.chosen_at
       AND NOT public.protection_of(known.description) @> public.protection_of(in_force.description)
       AND NOT EXISTS (
           SELECT FROM public.served_versions
           WHERE destination_id = destination AND directory = own_directory AND digest = in_force.digest
       )
    THEN
        RETURN false;
    END IF;
    -- Without two numbers, only the history tells which partner.toml is newer.
    IF 0 IN (own_revision, in_force.revision) AND own <> public.revision_of(in_force.revision, in_force.digest) THEN
        seen := ARRAY(
            SELECT public.revision_of(revision, digest)
            FROM public.served_versions JOIN public.destination_versions USING (destination_id, digest)
            WHERE destination_id = destination AND directory = own_directory
              AND (occasion <> 'edit' OR host_id = own_host)
        );
        -- An edit of destinations.toml alone does not make the partner.toml beside it newer.
        IF occasion = 'edit' AND own <> ALL (seen) THEN
            RETURN true;
        END IF;
        -- A revision that was replaced returns only in a directory that had the one in force.
        IF public.revision_of(in_force.revision, in_force.digest) <> ALL (seen) AND EXISTS (
            SELECT FROM public.destination_versions
            WHERE destination_id = destination AND chosen_at IS NOT NULL AND public.revision_of(revision, digest) = own
        ) THEN
            RETURN false;
        END IF;
    ELSIF own_revision = in_force.revision
       AND (
           occasion = 'edit'
           OR in_force.chosen_at < (
               SELECT chosen_at
               FROM public.destination_versions
               WHERE destination_id = destination AND digest = own_digest AND was_edited
           )
       )
    THEN
        RETURN true;
    END IF;
    -- This version may be an outdated one, so it takes effect only if it takes nothing away from another host.
    -- An earlier version without a row_key would send every row again, so it does not return just because it is the
    -- last one served.
    IF occasion <> 'edit'
       AND EXISTS (SELECT FROM jsonb_object_keys(in_force.description) AS key WHERE key LIKE 'queries.%.row_key')
       AND EXISTS (
           SELECT FROM public.destination_versions
           WHERE destination_id = destination
             AND digest = own_digest
             AND NOT EXISTS (SELECT FROM jsonb_object_keys(description) AS key WHERE key LIKE 'queries.%.row_key')
       )
    THEN
        RETURN false;
    END IF;
    -- A new version that adds protection does not wait for the other hosts. A restore may have lost it.
    IF known.chosen_at IS NULL AND own_revision NOT BETWEEN 1 AND in_force.revision - 1
       AND public.protection_of(known.description) @> public.protection_of(in_force.description)
       AND public.protection_of(known.description) <> public.protection_of(in_force.description)
    THEN
        RETURN true;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM public.served_versions AS other
        LEFT JOIN public.hosts AS process ON process.id = other.host_id
        WHERE other.destination_id = destination
          AND other.digest = in_force.digest
          AND other.host_id <> own_host
          AND CASE occasion
              -- A process that read the same directory was killed, or is about to see the same edit.
              WHEN 'start' THEN public.is_still_served(other) AND other.directory <> own_directory
              WHEN 'edit' THEN public.is_still_served(other)
              -- A host that has just stopped may be restarting.
              -- After an outage, a silent one has had no time to report.
              ELSE public.is_still_served(other)
                  OR process.stopped_at > statement_timestamp() - interval '30 seconds'
                  OR (occasion = 'reconnected' AND process.stopped_at IS NULL)
          END
    );
END $$;
COMMENT ON FUNCTION may_take_effect IS
    'Decides whether a host''s version of a destination replaces the one in force. The occasion is start, edit, '
    'comparison or reconnected.';

CREATE OR REPLACE FUNCTION put_version_in_force(own_host text, own_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own destination_versions := add_version(version);
    former destination_versions;
    -- The files changed under this host, or since the last process that read its directory.
    is_edit boolean := occasion = 'edit'
        OR (
            occasion = 'start'
            AND EXISTS (
                SELECT FROM served_versions
                WHERE destination_id = own.destination_id AND directory = own_directory AND digest <> own.digest
            )
        );
    -- This identifies the schedules that the current transaction has removed or restored. It is not used as a time.
    this_transaction CONSTANT timestamptz := transaction_timestamp();
BEGIN
    removed := '{}';
    IF own.in_force_since IS NOT NULL THEN
        PERFORM follow_receiver(own, own);
        RETURN;
    END IF;
    UPDATE destination_versions SET in_force_since = NULL
    WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL RETURNING * INTO former;
    -- A bundle that is numbered again may use an earlier number for other contents.
    IF own.revision > 0
       AND EXISTS (SELECT FROM destination_versions WHERE destination_id = own.destination_id AND revision = 0)
    THEN
        UPDATE destination_versions
        SET (query_digest, parameters, description, required_parameters, typed_parameters, receiver) = (
            SELECT query_digest, parameters, description, required_parameters, typed_parameters, receiver
            FROM jsonb_populate_record(NULL::destination_versions, version)
        )
        WHERE destination_id = own.destination_id AND digest = own.digest RETURNING * INTO own;
    END IF;
    -- An older version that only fills in for absent hosts stays older, so that they take over again when they return.
    UPDATE destination_versions
    SET in_force_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = own.destination_id AND digest = own.digest;
    PERFORM follow_receiver(own, former);

    -- The row in destinations keeps the highest revision, so its trigger does not see the schedules of a lower one.
    PERFORM follow_schedules(own.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not come back merely because that version's hosts are away.
    -- Other schedules may have exported its rows since, so it waits for a person, as it does after a restore.
    UPDATE schedules
    SET known_system = 0
    WHERE destination_id = own.destination_id
      AND returned_at = this_transaction
      AND (
          SELECT chosen_at FROM destination_versions WHERE destination_id = own.destination_id AND digest = own.digest
      ) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = own.destination_id AND removed_at = this_transaction ORDER BY name);

    -- Jobs and open periods from before the upgrade belong to the revision that the database had then.
    IF own.revision = (SELECT revision FROM destinations WHERE id = own.destination_id) THEN
        UPDATE scheduled_jobs
        SET query_digest = own.query_digest
        WHERE destination_id = own.destination_id
          AND query_digest IS NULL
          AND coalesce(revision_at_upgrade = own.revision, true);
        UPDATE open_periods
        SET query_digest = own.query_digest
        WHERE destination_id = own.destination_id AND query_digest IS NULL;
    END IF;

    IF former.digest IS NULL THEN
        PERFORM audit_version(own_host, own.destination_id, 'destination.register', describe_changes('{}', (
            SELECT jsonb_object_agg(key, value) FROM jsonb_each(own.description)
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision')));
    ELSE
        changes := coalesce(describe_changes(former.description, own.description), 'the files were rearranged');
        PERFORM audit_version(own_host, own.destination_id, 'destination.change', changes);
    END IF;
END $$;
COMMENT ON FUNCTION put_version_in_force IS
    'Makes a version the one in force, and writes what changed to the audit. It returns that text and the schedules '
    'that were removed.';
REVOKE ALL ON FUNCTION put_version_in_force FROM PUBLIC;
GRANT EXECUTE ON FUNCTION put_version_in_force TO waybill_worker;

CREATE OR REPLACE FUNCTION record_served_version(own_host text, own_directory text, version jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own destination_versions;
BEGIN
    -- A host without a worker cannot register a destination, and may see it first.
    IF NOT EXISTS (SELECT FROM destinations WHERE id = (version ->> 'destination_id')::uuid) THEN
        RETURN false;
    END IF;
    own := add_version(version);
    INSERT INTO served_versions AS served (destination_id, host_id, digest, directory)
    VALUES (own.destination_id, own_host, own.digest, own_directory)
    ON CONFLICT (destination_id, host_id) DO UPDATE
    SET digest = excluded.digest, directory = excluded.directory, recorded_at = excluded.recorded_at
    WHERE served.digest <> excluded.digest;
    -- A worker delivers with what it serves, even if that is not in force.
    IF FOUND AND own.in_force_since IS NULL AND session_user = 'waybill_worker' THEN
        PERFORM audit_version(own_host, own.destination_id, 'destination.serve_other_version',
                              describe_changes(description, own.description))
        FROM destination_versions WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL;
    END IF;
    DELETE FROM served_versions
    WHERE (destination_id, host_id) IN (
        SELECT destination_id, host_id
        FROM served_versions AS ended
        WHERE destination_id = own.destination_id
          AND host_id <> own_host
          AND NOT is_still_served(ended)
          AND (
              directory = own_directory
              OR coalesce((SELECT seen_at FROM hosts WHERE id = host_id), recorded_at)
                  < clock_timestamp() - interval '1 day'
          )
        FOR UPDATE SKIP LOCKED
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION record_served_version IS
    'Records which version a host serves, and forgets hosts that have ended. False if the destination is not '
    'registered.';
REVOKE ALL ON FUNCTION record_served_version FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION withdraw_served_versions(own_host text, withdrawn uuid[], reason text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
BEGIN
    FOR destination IN
        DELETE FROM served_versions
        WHERE host_id = own_host AND destination_id = ANY (withdrawn)
        RETURNING destination_id
    LOOP
        PERFORM audit_version(own_host, destination, 'destination.withdraw', reason);
    END LOOP;
END $$;
COMMENT ON FUNCTION withdraw_served_versions IS 'Records that a running host no longer serves these destinations.';
REVOKE ALL ON FUNCTION withdraw_served_versions FROM PUBLIC;
GRANT EXECUTE ON FUNCTION withdraw_served_versions TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION follow_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The backup may be older than the rule, so a counter that appears in recovery mode is not known either.
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline FROM database_history()
    WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;
    PERFORM follow_schedules(NEW.id, NEW.rules -> 'schedules');
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_rules IS 'Keeps a row for each schedule and counter that a destination''s rules have.';

CREATE OR REPLACE FUNCTION announce_contradiction(job uuid, why text, is_refusal boolean DEFAULT false) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id, about)
    FROM export_jobs,
         jsonb_build_object(
             'status', status, 'delivery_key', delivery_key, 'why', why, 'is_refusal', is_refusal
         ) AS about
    WHERE id = job AND NOT was_misread(job, about);
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
REVOKE ALL ON FUNCTION announce_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;

CREATE OR REPLACE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    is_abandoned_set boolean := false;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(
        SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL
    );
    SELECT one.id
    INTO job
    FROM jobs_with_keys(tenant, keys) AS one
    JOIN events ON events.job_id = one.id
    WHERE events.type = 'job.contradicted'
      AND events.detail ->> 'status' = one.status
      AND NOT was_misread(one.id, events.detail)
      AND NOT EXISTS (
          SELECT FROM problems AS dismissed
          WHERE dismissed.tenant_id = tenant
            AND dismissed.delivery_key = key
            AND dismissed.closed_as = 'dismissed'
            AND dismissed.state = 'contradicted'
            AND dismissed.raised_at >= events.recorded_at
      )
    -- A refused file of a set whose rows are sent again must not hide a refusal of another file.
    ORDER BY cardinality(keys) > 1 AND was_released_whole(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND NOT (
           cardinality(keys) > 1
           AND was_released_whole(job)
           AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
       )
    THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (
            SELECT file.job
            FROM jobs_of_set(delivery.original_job_id) AS file
            WHERE (file.job).status <> 'Completed'
            ORDER BY place LIMIT 1
        );
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (
               own.status IN ('Queued', 'Completed')
               AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)
           )
        THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    -- Giving up an incomplete set decides nothing about the rows that were refused in its delivered files.
    IF cardinality(keys) > 1 AND own.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped') THEN
        is_abandoned_set := EXISTS (
            SELECT FROM problems AS ended
            WHERE ended.tenant_id = tenant
              AND ended.delivery_key = key
              AND ended.job_id = own.id
              AND ended.closed_as = 'dismissed'
              AND ended.state IN ('failed', 'rejected')
        )
        AND EXISTS (
            SELECT FROM jobs_with_keys(tenant, keys) AS one
            JOIN job_answers AS standing ON standing.job_id = one.id
            WHERE standing.result = 'partly_accepted'
        );
        is_dismissed := is_dismissed OR is_abandoned_set;
    END IF;
    IF own.status = 'Completed' OR is_abandoned_set THEN
        SELECT one.id
        INTO refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS standing
        WHERE has_open_refusals(standing.job_id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
    END IF;
    IF own.status = 'Completed' THEN
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        -- An empty replacement does not make up for a file that had rows.
        state := CASE
            WHEN is_dismissed THEN 'dismissed'
            WHEN latest.id IS NOT NULL
                AND latest.closed_as IS DISTINCT FROM 'nothing_to_send'
                AND EXISTS (
                    SELECT FROM export_jobs AS one
                    LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                    WHERE one.tenant_id = tenant
                      AND one.delivery_key = key
                      AND coalesce(one.row_count, kept.row_count) > 0
                ) THEN 'rejected'
            ELSE 'nothing_to_send'
        END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF delivery.last_piece IS NOT NULL AND own.status IN ('Failed', 'Rejected')
          AND (own.rejection ->> 'code' = 'pieces_incomplete' OR NOT is_owed(delivery)) THEN
        -- Each missing piece was given up, or is a problem of its own.
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery))
       AND NOT set_has_begun(delivery.original_job_id)
    THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL
       AND own.publish_intended_at IS NULL
       AND NOT set_has_begun(delivery.original_job_id)
       AND EXISTS (
           SELECT FROM export_jobs AS later,
                  LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
           WHERE later.resends = (original.one).resends
             AND later.status = 'Completed'
             AND follows_resend(later, original.one)
       )
    THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false)
        AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION file_state IS 'How the file of a delivery stands, whatever has become of its rows since.';
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    file record := file_state(tenant, key);
BEGIN
    state := state_with_rows(tenant, key, file.state, file.job);
    job := file.job;
    IF (state = 'failed' AND is_left_to_its_run(job))
       OR (
           state IN ('dismissed', 'canceled')
           AND (
               SELECT pieces_owe_rows(original_job_id)
               FROM deliveries
               WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL
           )
       )
    THEN
        state := 'rows_to_follow';
    END IF;
    is_late := file.is_late AND state = file.state;
END $$;
COMMENT ON FUNCTION delivery_state IS
    'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the '
    'messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_owed(key deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
            -- A person's last word counts: a cancellation, or a job that was created after it.
            ELSE coalesce(
                max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true
            )
        END
        FROM export_jobs AS job
        LEFT JOIN cancellation_requests AS request ON request.tenant_id = job.tenant_id AND request.job_id = job.id
        WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key
    );
END $$;
COMMENT ON FUNCTION is_owed IS
    'False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.';
REVOKE ALL ON FUNCTION is_owed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    has_failed boolean := of_file IN ('failed', 'rejected');
    owes boolean := false;
BEGIN
    IF NOT (has_failed OR of_file IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            OR (of_file = 'contradicted' AND was_released_whole(shown))) THEN
        RETURN of_file;
    END IF;
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person))
        THEN
            RETURN 'rows_owed';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN CASE WHEN has_failed THEN of_file ELSE 'rows_to_follow' END;
    ELSIF of_file = 'contradicted' THEN
        RETURN 'rows_settled';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN of_file;
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE
        WHEN (
            SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id))
        ) THEN 'rows_settled'
        ELSE of_file
    END;
END $$;
COMMENT ON FUNCTION state_with_rows IS
    'How a delivery stands, given how its file stands and which of its rows are owed.';
REVOKE ALL ON FUNCTION state_with_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION guard_delivery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM guard_kept_file(NEW);
        PERFORM guard_rows(NEW);
    END IF;
    IF (NEW.status = 'Failed' AND OLD.status IN ('Completed', 'OutcomeUnknown'))
       OR (NEW.replaces_job_id IS NOT NULL AND OLD.publish_intended_at IS NULL AND NEW.publish_intended_at IS NOT NULL)
    THEN
        IF is_partly_accepted(NEW) THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_delivery IS
    'Refuses cutoff 2 for a file that must not leave, and skips a change by which the partner would get accepted rows '
    'again.';

CREATE OR REPLACE FUNCTION follow_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_new_status boolean := NEW.status <> OLD.status;
    is_edited boolean := NEW.version <> OLD.version;
    is_in_attempt boolean := NEW.status IN ('Running', 'Delivering');
BEGIN
    IF has_new_status THEN
        IF NOT is_in_attempt THEN
            PERFORM advance_set(OLD, NEW);
        END IF;
        PERFORM announce_state(NEW);
        -- Recording that a file has arrived does not take back the partner's refusal of it.
        IF NEW.status = 'Completed' AND OLD.status IN ('OutcomeUnknown', 'Failed') THEN
            PERFORM announce_contradiction(job_id, 'The partner refused this file.', true)
            FROM job_answers WHERE job_id = NEW.id AND result = 'refused';
        END IF;
    END IF;
    IF is_edited AND NEW.purged_at IS NULL THEN
        PERFORM discard_kept_file(OLD, NEW);
    END IF;
    IF is_edited OR (has_new_status AND NOT is_in_attempt AND NEW.status <> 'Queued') THEN
        PERFORM end_name_wait(NEW);
    END IF;
    IF (has_new_status AND NEW.status NOT IN ('Queued', 'Delivering')) OR NEW.destination_id <> OLD.destination_id THEN
        PERFORM keep_order(OLD, NEW);
    END IF;
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM quote_job(NEW);
    ELSIF has_new_status
       AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered')
    THEN
        PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.delivery_key);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_job IS 'Does what follows from a job''s new status, or from an edit.';

CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key)
    VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
    SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE OR REPLACE FUNCTION answer_with_differences(of_job uuid) RETURNS uuid
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT answer_id
        FROM (SELECT DISTINCT answer_id FROM answer_differences WHERE job_id = of_job OFFSET 0) AS differing
        WHERE (SELECT needs_person FROM answers WHERE id = answer_id)
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION answer_with_differences IS
    'An answer to this job that a changed reader has read differently, and that nobody has dismissed since.';
REVOKE ALL ON FUNCTION answer_with_differences FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_with_differences TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_read_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM answer_differences WHERE job_id = of_job)
       AND NOT EXISTS (SELECT FROM export_jobs AS job JOIN destinations ON destinations.id = destination_id
                       WHERE job.id = of_job AND jsonb_typeof(contract -> 'acknowledgment') = 'object');
END $$;
COMMENT ON FUNCTION was_read_differently IS
    'True if the answers in a job''s history may be from a reading that was replaced. Where the contract has '
    'acknowledgments, they may be those instead.';
REVOKE ALL ON FUNCTION was_read_differently FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_read_differently TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_misread(of_job uuid, contradiction jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN contradiction @> '{"is_refusal": true}' AND was_read_differently(of_job)
       AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND (result = 'refused' OR is_disputed));
END $$;
COMMENT ON FUNCTION was_misread IS
    'True if this detail of a job.contradicted event is about a refusal that a second reading has taken back.';
REVOKE ALL ON FUNCTION was_misread FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_misread TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_numbered_differently(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_carried_by(job));
BEGIN
    RETURN (
        SELECT (
            array_agg(numbering ORDER BY chosen_at DESC) FILTER (WHERE chosen_at <= built)
        )[1] <> min(numbering) FILTER (WHERE in_force_since IS NOT NULL)
        FROM destination_versions,
             coalesce(
                 description ->> 'settings.row_numbers', description ->> 'partner.toml.options.row_numbers'
             ) AS numbering
        WHERE destination_id = job.destination_id
    ) IS TRUE
    AND EXISTS (
        SELECT FROM answer_parts AS part
        JOIN answer_rows ON part_id = part.id
        WHERE job_id = job.id AND row_key IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION was_numbered_differently IS
    'True if the partner has refused rows of a job by their numbers, and the setting row_numbers was changed after '
    'its file was built.';
REVOKE ALL ON FUNCTION was_numbered_differently FROM PUBLIC;

CREATE OR REPLACE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
COMMENT ON FUNCTION findings_about IS
    'All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before '
    'the table has statistics.';

CREATE OR REPLACE FUNCTION verdict_of_row(
    of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason,
           min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at
    INTO named
    FROM findings_about(digest) AS said,
         LATERAL (SELECT job_id, answer_id FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part,
         LATERAL (SELECT outcome, listed_at FROM answers WHERE id = part.answer_id OFFSET 0) AS tied
    WHERE NOT said.is_group AND part.job_id = of_job AND tied.outcome = 'read'
    ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(
        standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false
    );
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
COMMENT ON FUNCTION verdict_of_row IS
    'What the partner has said of one row of a job''s file. The result is null if it has not answered.';
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE OR REPLACE FUNCTION has_come_back(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said,
               LATERAL (
                   SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1
               ) AS part,
               rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch
    );
END $$;
COMMENT ON FUNCTION has_come_back IS
    'True if the partner has returned a row as it left with this batch. A change of its values does not make such a '
    'row due.';
REVOKE ALL ON FUNCTION has_come_back FROM PUBLIC;

CREATE OR REPLACE FUNCTION refusals_given_up_at(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT max(problem.raised_at)
        FROM export_jobs AS job,
             LATERAL (
                 SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0
             ) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused'
    );
END $$;
COMMENT ON FUNCTION refusals_given_up_at IS
    'A person has written off the rows of a job that were refused by this time.';
REVOKE ALL ON FUNCTION refusals_given_up_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := refusals_given_up_at(of_job);
BEGIN
    RETURN (
        SELECT array_agg(id) FILTER (
            WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up
        )
        FROM answer_parts
        WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
        HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up OR grouped_by LIKE 'written off %')
            OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused')
            OR latest_contradiction(of_job) IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION written_off_parts IS
    'The parts whose refusals a person has given up, if the job has a return, a later refusal or a second reading. A '
    'decision about that is not about these.';
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
               LATERAL (
                   SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0
               ) AS said,
               LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL
          AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND (entry.is_current OR (holder_of_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE
    );
END $$;
COMMENT ON FUNCTION has_unreleased_returns IS
    'True if no person has released or written off a returned row, even if a newer version of it had left before the '
    'return came.';
REVOKE ALL ON FUNCTION has_unreleased_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION refused_rows_on_record(of_job uuid)
RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(
                   SELECT (other.job).id
                   FROM carriers_of(batch) AS other
                   WHERE (other.job).id <> of_job AND other.positions && one.positions
               ) AS others
        FROM export_jobs AS job, rows_carried_by(job) AS one, row_batches AS batch
        WHERE job.id = of_job AND batch.id = one.batch_id
    )
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed
               OR EXISTS (
                   SELECT FROM unnest(entry.others) AS other
                   WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'
               ),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (
        SELECT carried.record_id, carried.others, one.is_current, one.released_by
        FROM entries_of_row(verdict.row_digest) AS one
        JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
        LIMIT 1
    ) AS entry ON true
    WHERE verdict.result = 'refused'
      AND NOT verdict.is_group
      AND CASE
          WHEN entry.is_current IS FALSE
              THEN entry.released_by IS NOT NULL OR (holder_of_row(verdict.row_digest)).kind IS DISTINCT FROM 'skip'
          ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE
      END;
END $$;
COMMENT ON FUNCTION refused_rows_on_record IS
    'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no '
    'such key, and is not current once it was released or has left again.';
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_rows_on_record TO waybill_api;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing
        JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job
          AND standing.result = 'partly_accepted'
          AND NOT EXISTS (
              SELECT FROM problems
              WHERE tenant_id = job.tenant_id
                AND delivery_key = owed_key(job)
                AND closed_as = 'dismissed'
                AND state = 'rows_refused'
                AND problems.raised_at >= standing.raised_at
          )
          AND (
              standing.is_disputed
              OR standing.disputed_rows > 0
              -- Any row may be among those that the partner has not named.
              OR (
                  (standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                  AND (
                      SELECT bool_or(is_current OR NOT withholds_rows(batch.record_id))
                      FROM rows_carried_by(job) AS one
                      JOIN row_batches AS batch ON batch.id = one.batch_id
                      JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                  ) IS NOT FALSE
              )
              OR has_unreleased_returns(job)
              OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))
          )
    );
END $$;
COMMENT ON FUNCTION has_open_refusals IS
    'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused '
    'row was released or has left again.';
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_released_whole(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (
        SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
    );
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (
        SELECT coalesce(
            NOT bool_or(is_current AND is_refused_in((SELECT written_off_parts(of_job)), entry.key) IS NOT TRUE)
                AND bool_and(
                    (SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)
                ),
            false
        )
        FROM export_jobs AS job, rows_carried_by(job) AS carried, row_batches AS batch,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE job.id = of_job
          AND job.status = 'Completed'
          AND batch.id = carried.batch_id
          AND batch.send <> 'all'
          AND EXISTS (
              SELECT FROM rows_carried_by(job) AS own
              JOIN row_batches AS one ON one.id = own.batch_id
              WHERE one.was_passed
          )
    );
END $$;
COMMENT ON FUNCTION was_released_whole IS
    'True if a person has released all rows of a delivered file since the partner last spoke against it.';
REVOKE ALL ON FUNCTION was_released_whole FROM PUBLIC;

CREATE OR REPLACE FUNCTION open_attempts(tenant uuid, key text)
    RETURNS TABLE (job_id uuid, attempt_id uuid, status text, publish_intended_at timestamptz) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT job.id, job.attempt_id, job.status, job.publish_intended_at
    FROM export_jobs AS job
    WHERE job.tenant_id = tenant
      AND job.delivery_key = key
      AND (
          job.status IN ('Queued', 'Running', 'Delivering')
          OR (
              job.attempt_id IS NOT NULL
              AND (
                  job.publish_intended_at IS NOT NULL
                  OR NOT history_is_known(job.id, job.known_system, job.known_timeline, true)
              )
              -- An attempt publishes at most once, so it is over if the partner has refused that publish.
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND job.status = 'Failed'
                    AND event.kind = 'Finished'
                    AND event.detail @> '{"proof": {"code": "refused_and_unchanged"}}'
              )
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND event.kind = 'DeliveryEvidence'
                    AND (
                        event.detail @> '{"temporary_removed": true}'
                        OR event.detail @> '{"evidence": "removal_answered", "answer": "acknowledged"}'
                    )
              )
          )
      );
END;
COMMENT ON FUNCTION open_attempts IS
    'Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the '
    'publish fence (or may have, in a database that lost commits) and neither a refusal nor the removal of their '
    'temporary file is confirmed.';

CREATE OR REPLACE FUNCTION former_record(known row_records, source text) RETURNS integer LANGUAGE sql STABLE
    RETURN (SELECT max(id) FROM row_records
            WHERE destination_id = (known).destination_id AND former_query = (known).query AND row_key = (known).row_key
              AND receiver = receiver_in_force(destination_id) AND (source IS NULL OR source = ANY (sources)));
COMMENT ON FUNCTION former_record IS
    'The ledger that a query had when it last delivered to the present receiver, from this source if one is named.';
REVOKE ALL ON FUNCTION former_record FROM PUBLIC;

CREATE OR REPLACE VIEW awaited_statements AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id,
       'automatic retry'::text AS subject
FROM destinations
WHERE id IN (SELECT destination_id FROM standing_orders) AND standing_order_is_held(id)
UNION ALL
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job
    ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken
UNION ALL
SELECT 'rows_held', destination_id, NULL, why
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL) AS keyed,
     why_rows_wait(destination_id) AS why
WHERE why IN ('restored', 'earlier_files')
  AND (why = 'restored' OR (SELECT enabled FROM destinations WHERE id = destination_id))
  -- After a recovery, the hosts end this wait by themselves, once they have read the partner's answers.
  AND NOT (
      why = 'restored'
      AND NOT installation_is_held()
      AND EXISTS (
          SELECT FROM recovered_losses
          JOIN accepted_losses ON id = loss_id
          WHERE destination_id = ANY (awaits_answers) AND recorded_at > statement_timestamp() - interval '1 hour'
      )
  );
COMMENT ON VIEW awaited_statements IS
    'Automatic retries that must be ordered again after a restore, files that block a destination until they are '
    'adopted or removed, and ledgers that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_statements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION row_verdicts(job uuid)
RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE
BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number,
               tied.listed_at,
               min(tied.listed_at) FILTER (
                   WHERE said.result = 'refused'
               ) OVER (PARTITION BY said.row_digest) AS refused_at
        FROM public.parts_of_job(job) AS tied
        JOIN public.answer_rows AS said ON said.part_id = (tied.part).id AND said.result <> 'accepted'
        ORDER BY said.row_digest, said.result = 'refused' DESC, tied.listed_at DESC, said.number
    ),
    weighed AS (
        SELECT doubted.*,
               (
                   SELECT max(tied.listed_at)
                   FROM public.findings_about(doubted.row_digest) AS said
                   JOIN public.parts_of_job(job) AS tied ON said.part_id = (tied.part).id
                   WHERE said.result = 'accepted'
               ) AS accepted_at
        FROM doubted
    )
    SELECT weighed.row_digest, weighed.is_group, weighed.result,
           coalesce(weighed.accepted_at >= weighed.refused_at, false), weighed.part_id, weighed.number
    FROM weighed
    -- A row that was only received is decided by its acceptance, or by a later one of the whole file.
    WHERE weighed.result = 'refused'
       OR (
           weighed.accepted_at IS NULL
           AND NOT EXISTS (
               SELECT FROM public.parts_of_job(job) AS later
               WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'
           )
       );
END;
COMMENT ON FUNCTION row_verdicts IS
    'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal '
    'always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject, NULL::text AS why, NULL::uuid AS answer_id
FROM (TABLE waiting_for_people UNION ALL TABLE awaited_statements UNION ALL TABLE unclear_answers) AS concern
-- What an automatic retry is about to replace needs no person.
WHERE (
    kind <> 'order_blocked'
    OR NOT EXISTS (
        SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook
        WHERE job.id = job_id AND outlook.verdict = 'due'
    )
)
  -- These only hold up later jobs, and a retired destination gets none.
  AND NOT (
      kind IN ('order_blocked', 'serial_held', 'standing_order_held', 'rows_held', 'unknown_file')
      AND is_retired(destination_id)
  )
UNION ALL
SELECT 'unknown_outcomes', destination_id, id, delivery_key, NULL, NULL
FROM export_jobs
WHERE status = 'OutcomeUnknown'
UNION ALL
SELECT 'needs_attention', id, NULL, name, attention_why, NULL
FROM destinations
WHERE enabled AND attention_since IS NOT NULL
UNION ALL
SELECT 'needs_attention', id, NULL, name, why, NULL
FROM destinations, LATERAL (SELECT disabled_by_recovery(id) WHERE NOT enabled) AS recovery (why)
WHERE NOT enabled AND why IS NOT NULL
UNION ALL
SELECT 'retired_owes', destination, NULL, subject, why, NULL
FROM retirement_concerns()
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name, repeated_clash, NULL
FROM schedules
WHERE repeated_clash IS NOT NULL
UNION ALL
SELECT kind, destination_id, job_id, subject, why, NULL
FROM long_name_waits
UNION ALL
SELECT kind, destination_id, job_id, subject,
       (
           SELECT CASE
               WHEN problem IS NOT NULL THEN problem
               WHEN EXISTS (SELECT FROM answer_parts AS part WHERE part.answer_id = answers.id AND part.job_id IS NULL)
                   THEN 'notices_and_unmatched_part:' || notices
               ELSE 'notices:' || notices
           END
           FROM answers
           WHERE id = answer_id
       ),
       answer_id
FROM answer_troubles
WHERE kind <> 'answers_not_fetched' OR NOT is_retired(destination_id) OR (awaited_answers(destination_id)).files > 0
UNION ALL
SELECT kind, destination, NULL, subject, why, NULL
FROM row_findings()
WHERE is_concern;
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

DROP VIEW concerns;
DROP FUNCTION add_findings(uuid,uuid,jsonb);
DROP FUNCTION approve_kept_file(uuid,text,boolean,bytea);
DROP FUNCTION caller_is_0_3_0();
DROP FUNCTION count_named_rows(export_jobs,bigint[],text);
DROP FUNCTION counts_of_partner(uuid);
DROP FUNCTION judge_answers(uuid);
DROP FUNCTION knows_any_row(uuid[]);
DROP FUNCTION name_debts(bigint,jsonb);
DROP FUNCTION senders_of(export_jobs);
DROP FUNCTION withheld_debts(uuid[]);
