-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION hand_in_answer(given answers, OUT outcome text, OUT answer uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT * INTO outcome, answer FROM insert_added_answer(given, NULL);
    PERFORM request_answers(tenant_id, destination_id) FROM answers WHERE id = answer;
END $$;
COMMENT ON FUNCTION hand_in_answer IS 'Adds a file, and has a host read it.';
REVOKE ALL ON FUNCTION hand_in_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION hand_in_answer TO waybill_corrector;

CREATE OR REPLACE FUNCTION answered_query(of_job uuid) RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT known.query FROM export_jobs AS job JOIN destinations ON destinations.id = job.destination_id, rows_carried_by(job)
            JOIN row_batches AS batch ON batch.id = batch_id JOIN row_records AS known ON known.id = batch.record_id
            WHERE job.id = of_job AND known.retired_at IS NULL ORDER BY known.query = rules #>> '{answers,query}' DESC, known.id LIMIT 1);
END $$;
COMMENT ON FUNCTION answered_query IS 'The query by whose row_key a person names the rows of a job''s file. Of several, it is the one that the partner quotes.';
REVOKE ALL ON FUNCTION answered_query FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answered_query TO waybill_corrector;

CREATE OR REPLACE FUNCTION record_answer(given answers, of_job uuid, said text, their_reason text, refused jsonb, OUT outcome text, OUT answer uuid, OUT stranger uuid)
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
        stranger := (SELECT digest FROM jsonb_to_recordset(refused) AS named (digest uuid)
                     EXCEPT
                     SELECT entry.key FROM rows_carried_by(job) AS one
                     JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions LIMIT 1);
    END IF;
    IF stranger IS NOT NULL THEN
        outcome := 'NotInFile';
        RETURN;
    END IF;
    SELECT * INTO outcome, answer FROM insert_added_answer(given, job.delivery_key);
    IF outcome <> 'Added' THEN
        RETURN;
    END IF;
    INSERT INTO answer_parts (answer_id, number, grouped_by, job_id, tied_by, decided_by, decided_because, file_result, file_code, file_reason, named_rows, refusals)
    VALUES (answer, 1, 'person', of_job, 'person', given.added_by, given.added_because, said, CASE WHEN said IS NOT NULL THEN word END,
            CASE WHEN refused = '[]' THEN their_reason END, jsonb_array_length(refused), jsonb_array_length(refused))
    RETURNING id INTO part;
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part, row_number() OVER (), false, digest, 'refused', word, words, their_reason FROM jsonb_to_recordset(refused) AS named (digest uuid, words text[]);
    UPDATE answers SET read_at = clock_timestamp(), outcome = 'read',
                       rules = jsonb_build_object('query', answered_query(of_job), 'accepts_unnamed_rows', false, 'keep_seconds', 90 * 86400)
                           || (SELECT CASE WHEN said IS NULL AND own.rules @? '$.answers.**.reads_returns' THEN jsonb '{"reads_returns": true}' ELSE '{}' END
                               FROM destinations AS own WHERE own.id = job.destination_id)
    WHERE id = answer;
    PERFORM settle_answer(answer);
    -- Otherwise only a host that fetches answers does this.
    PERFORM request_answer_looks();
END $$;
COMMENT ON FUNCTION record_answer IS 'Adds a person''s statement of the file''s result and its refused rows, and lets it count. The destination needs no reader.';
REVOKE ALL ON FUNCTION record_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_answer TO waybill_corrector;

CREATE OR REPLACE FUNCTION insert_added_answer(given answers, stated_of text, OUT result text, OUT answer uuid) LANGUAGE plpgsql AS $$
DECLARE
    content public.uploads := (SELECT one FROM public.uploads AS one WHERE id = given.upload_id);
    original public.answers;
    added public.answers;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(given.destination_id::text, 101));
    SELECT * INTO original FROM public.answers WHERE id = given.stands_for AND destination_id = given.destination_id;
    given.stands_for := coalesce(original.stands_for, original.id);
    -- A file's name can quote its delivery, while a statement has its job in its content.
    SELECT * INTO added FROM public.answers
    WHERE destination_id = given.destination_id AND sha256 = content.sha256 AND (name = given.name OR stated_of IS NOT NULL)
      AND (outcome = 'read' OR (dismissed_at IS NULL AND outcome IS DISTINCT FROM 'other_kind' AND coalesce(given.stands_for IN (id, coalesce(stands_for, id)), true)))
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
        INSERT INTO public.answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256,
                                    added_by, added_because, stands_for, about_job)
        SELECT gen_random_uuid(), tenant_id, id, given.name, content.bytes, extract(epoch FROM clock_timestamp()) * 1e6,
               coalesce(original.listed_at, clock_timestamp()), content.id, content.bytes, content.sha256,
               given.added_by, given.added_because, given.stands_for, original.about_job
        FROM public.destinations WHERE id = given.destination_id RETURNING * INTO added;
        -- The hosts copy this entry to their journals. No host could fetch this answer again after a restore, whatever it says.
        INSERT INTO public.audit (tenant_id, actor, action, target, detail)
        VALUES (added.tenant_id, added.added_by, 'add_answer', added.id::text, jsonb_strip_nulls(to_jsonb(added) || jsonb_build_object('about', stated_of)));
        SELECT 'Added', added.id INTO result, answer;
    END IF;
END $$;
COMMENT ON FUNCTION insert_added_answer IS 'Records an answer that a person adds, unless the destination has it already. stated_of is the delivery key of a statement.';
REVOKE ALL ON FUNCTION insert_added_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unknown_age(answer answers) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer.added_by IS NOT NULL AND NOT EXISTS (SELECT FROM public.answers WHERE id = answer.stands_for AND added_by IS NULL);
END $$;
COMMENT ON FUNCTION has_unknown_age IS 'True if no host has seen the answer arrive. It may have lain in a mailbox while later files left.';
REVOKE ALL ON FUNCTION has_unknown_age FROM PUBLIC;

CREATE OR REPLACE FUNCTION dismiss_replaced_answers(added answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- A host may be trying to read one of them again.
    UPDATE public.answers SET needs_person = false, dismissed_by = added.added_by, dismissed_at = clock_timestamp(),
                              dismissed_because = format('The answer %s stands for it.', added.id)
    WHERE destination_id = added.destination_id AND needs_person AND outcome IS DISTINCT FROM 'read' AND added.stands_for IN (id, stands_for);
END $$;
COMMENT ON FUNCTION dismiss_replaced_answers IS 'Dismisses the unreadable answer that this one stands for, and the copies that did not mend it.';
REVOKE ALL ON FUNCTION dismiss_replaced_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION replace_unreadable_answer() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM dismiss_replaced_answers(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION replace_unreadable_answer IS 'An unreadable answer needs a person until what stands for it has been read.';

CREATE OR REPLACE FUNCTION answers_added_by(of_job uuid) RETURNS text LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT string_agg(DISTINCT (SELECT added_by FROM answers WHERE id = answer_id), ' and ') FROM parts_of_job(of_job));
END $$;
COMMENT ON FUNCTION answers_added_by IS 'The people on whose word some of a job''s answers rest.';
REVOKE ALL ON FUNCTION answers_added_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answers_added_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION keep_reply_fields(of_job uuid, attempt uuid, kept jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs;
    place text;
BEGIN
    SELECT * INTO STRICT job FROM export_jobs WHERE id = of_job AND attempt_id = attempt;
    place := concat(job.destination_id, (SELECT concat(' ', detail ->> 'endpoint', detail ->> 'directory') FROM export_attempt_events
                                         WHERE job_id = of_job AND attempt_id = attempt AND kind = 'DeliveryAuthorized'));
    INSERT INTO awaited_results (job_id, destination_id) SELECT of_job, job.destination_id WHERE kept @> '{"awaits_result": true}' ON CONFLICT DO NOTHING;
    BEGIN
        INSERT INTO reply_fields SELECT of_job, key, value, CASE WHEN kept -> 'ids' ? key THEN place END FROM jsonb_each_text(kept -> 'fields')
        ON CONFLICT (job_id, name) DO UPDATE SET value = excluded.value;
    EXCEPTION WHEN unique_violation THEN
        RETURN coalesce((SELECT format('the %s %s already belongs to the job %s', other.name, other.value, other.job_id)
                         FROM jsonb_each_text(kept -> 'fields') AS own
                         JOIN reply_fields AS other ON (other.value, other.name, other.id_at) = (own.value, own.key, place)
                         WHERE other.job_id <> of_job LIMIT 1), 'its id already belongs to another job');
    END;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION keep_reply_fields IS 'Records the fields of a reply. If an id among them is another job''s, it records none and says so.';
REVOKE ALL ON FUNCTION keep_reply_fields FROM PUBLIC;
GRANT EXECUTE ON FUNCTION keep_reply_fields TO waybill_worker;

CREATE OR REPLACE FUNCTION result_name(job export_jobs, route text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN route || '/' || replace(job.delivery_key, '/', '-') || '-' || right(job.id::text, 12);
END $$;
COMMENT ON FUNCTION result_name IS 'The name of the answer that a route gives about a job. Its first part chooses the reader.';
REVOKE ALL ON FUNCTION result_name FROM PUBLIC;

CREATE OR REPLACE FUNCTION await_unread_results(destination uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT DISTINCT about_job, destination FROM answers
    WHERE destination_id = destination AND needs_person AND outcome = 'unreadable' AND about_job IS NOT NULL
    ON CONFLICT (job_id) DO UPDATE SET since = excluded.since;
    UPDATE awaited_results SET next_at = '-infinity' WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION await_unread_results IS 'For a round that a person has asked for: makes every result due that is missing or unreadable.';
REVOKE ALL ON FUNCTION await_unread_results FROM PUBLIC;
GRANT EXECUTE ON FUNCTION await_unread_results TO waybill_worker;

CREATE OR REPLACE FUNCTION next_awaited_result(destination uuid, routes text[], pause interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (SELECT tried_at FROM answer_folders WHERE destination_id = destination);
    awaited awaited_results;
    job export_jobs;
    missing text[];
BEGIN
    FOR awaited IN SELECT * FROM awaited_results WHERE destination_id = destination AND next_at < round_began ORDER BY next_at LOOP
        SELECT * INTO job FROM export_jobs WHERE id = awaited.job_id;
        missing := ARRAY(
            SELECT route FROM unnest(routes) AS route
            WHERE NOT EXISTS (SELECT FROM answers WHERE about_job = job.id AND starts_with(name, route || '/')
                                AND (route = 'commit' OR (needs_person AND outcome = 'unreadable' AND listed_at < awaited.since) IS NOT TRUE) OFFSET 0));
        -- A person may yet correct a failed job whose commit was sent.
        IF missing = '{}' OR job.status = 'Failed' AND (job.publish_intended_at IS NULL OR job.purged_at IS NOT NULL) THEN
            DELETE FROM awaited_results WHERE job_id = job.id;
            CONTINUE;
        END IF;
        -- This comes before the request, so that a job at which the API fails does not stand before the others again.
        UPDATE awaited_results SET next_at = round_began + greatest(pause, least((round_began - since) / 10, '1 hour')) WHERE job_id = job.id;
        -- An import that was never committed has no refused rows either.
        IF job.status = 'Completed' THEN
            RETURN jsonb_build_object(
                'job', job.id, 'routes', missing, 'waited_seconds', greatest(extract(epoch FROM round_began - awaited.since), 0)::bigint,
                'server', (SELECT detail ->> 'endpoint' FROM export_attempt_events
                           WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'DeliveryAuthorized'),
                'values', jsonb_strip_nulls(jsonb_build_object('name', job.expected_file_name, 'key', (
                              SELECT coalesce(partner_key, delivery_key) FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)))
                          || (SELECT coalesce(jsonb_object_agg(name, value), '{}') FROM reply_fields WHERE job_id = job.id AND id_at IS NOT NULL));
        END IF;
    END LOOP;
    UPDATE answer_folders SET listed_at = clock_timestamp() WHERE destination_id = destination;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION next_awaited_result IS 'The next delivered job that this round asks about, with the routes that have not answered. The pause grows to a tenth of the wait, and at most to an hour.';
REVOKE ALL ON FUNCTION next_awaited_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION next_awaited_result TO waybill_worker;

CREATE OR REPLACE FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    answer answers;
BEGIN
    INSERT INTO answers AS known (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, about_job)
    VALUES (gen_random_uuid(), job.tenant_id, job.destination_id, result_name(job, route), -1, -1, clock_timestamp(), of_job)
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE SET listed_at = excluded.listed_at, about_job = of_job
    WHERE known.outcome = 'unreadable' RETURNING * INTO answer;
    IF NOT FOUND THEN
        RETURN;
    ELSIF upload IS NOT NULL THEN
        UPDATE answers SET (upload_id, bytes, sha256) = (SELECT id, bytes, sha256 FROM uploads WHERE id = upload), page_bytes = pages,
                           reading = NULL, read_at = NULL, outcome = NULL, dismissed_by = NULL, dismissed_because = NULL, dismissed_at = NULL
        WHERE id = answer.id;
    ELSIF answer.upload_id IS NULL THEN
        UPDATE answers SET read_at = clock_timestamp(), outcome = 'unreadable', problem = why_missing WHERE id = answer.id;
        PERFORM settle_answer(answer.id);
        PERFORM announce('answer.needs_person', tenant_id, destination_id, NULL, jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome))
        FROM answers WHERE id = answer.id AND needs_person AND NOT answer.needs_person;
    END IF;
END $$;
COMMENT ON FUNCTION add_result IS 'Stores what a route has answered about a job, or lets a person know why there is no answer. Only an unreadable answer is ever replaced.';
REVOKE ALL ON FUNCTION add_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_result TO waybill_worker;

CREATE OR REPLACE FUNCTION part_for_own_job(answer answers, word text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    is_own boolean := word IS NULL OR word IN (SELECT value FROM public.reply_fields WHERE job_id = answer.about_job
                                               UNION ALL SELECT quote FROM public.quotes WHERE job_id = answer.about_job);
    label text := CASE WHEN is_own THEN 'request' ELSE 'word ' || word END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, job_id, tied_by, why_untied)
        VALUES (answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label, word,
                CASE WHEN is_own THEN answer.about_job END, CASE WHEN is_own THEN 'request' END, CASE WHEN NOT is_own THEN 'fits_none' END)
        RETURNING id INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_for_own_job IS 'Finds or creates a part of an API''s answer. It is about the job that was asked for, unless it quotes something else.';
REVOKE ALL ON FUNCTION part_for_own_job FROM PUBLIC;

CREATE OR REPLACE VIEW unread_results AS
SELECT answer.id AS answer_id, about_job AS job_id, coalesce((SELECT piece_of FROM export_jobs WHERE id = job.replaces_job_id), job.piece_of) AS run_id
FROM answers AS answer, LATERAL (SELECT id, replaces_job_id, piece_of FROM export_jobs WHERE id = about_job AND status = 'Completed' OFFSET 0) AS job
WHERE needs_person AND outcome = 'unreadable' AND about_job IS NOT NULL
  AND NOT EXISTS (SELECT FROM answer_parts WHERE job_id = job.id AND tied_by = 'person' AND file_result IS NOT NULL OFFSET 0);
COMMENT ON VIEW unread_results IS 'The delivered jobs whose import may have failed: the API''s result is missing or unreadable, and no person has said what it is.';
GRANT SELECT ON unread_results TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION labeled_file(job export_jobs) RETURNS bigint LANGUAGE sql IMMUTABLE
    RETURN ('x' || encode(substr((job).expected_file_sha256, 1, 8), 'hex'))::bit(64)::bigint;
COMMENT ON FUNCTION labeled_file IS 'How row_labels names the file of a job that has passed cutoff 2.';
REVOKE ALL ON FUNCTION labeled_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION places_of_label(wanted uuid) RETURNS SETOF row_labels LANGUAGE sql STABLE AS $$
    SELECT * FROM public.row_labels WHERE label = wanted ORDER BY batch_id + 0 DESC OFFSET 0
$$;
COMMENT ON FUNCTION places_of_label IS 'Where a label was given, the latest first.';
REVOKE ALL ON FUNCTION places_of_label FROM PUBLIC;

CREATE OR REPLACE FUNCTION jobs_with_labels(digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[]) LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file FROM (SELECT DISTINCT unnest(digests) AS wanted) AS asked,
             LATERAL (SELECT DISTINCT batch_id, file FROM places_of_label(wanted) ORDER BY batch_id DESC, file DESC LIMIT 1000) AS one),
    -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (SELECT batch_id, file, wanted, NULL::uuid AS job FROM place
              UNION ALL
              SELECT batch.id, labeled_file(one.job), NULL, (one.job).id
              FROM row_batches AS batch, carriers_of(batch) AS one WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))) AS half
        GROUP BY batch_id, file)
    SELECT label, array_agg(sender ORDER BY sender) FROM sent, unnest(labels) AS label, unnest(senders) AS sender GROUP BY label;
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
                 LATERAL (SELECT array_agg(position) AS positions FROM row_labels WHERE label = row_digest AND file = own_file AND batch_id + 0 = batch
                          HAVING min(member) = max(member)) AS given),
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (SELECT position, row_digest, NULL::uuid AS key FROM place
                  UNION ALL
                  SELECT position, NULL, key FROM (SELECT DISTINCT position >> 14 AS chunk FROM place) AS near,
                       LATERAL (SELECT position, key FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk OFFSET 0) AS entry
                  WHERE position BETWEEN (SELECT min(position) FROM place) AND (SELECT max(position) FROM place)) AS half
            GROUP BY position)
        SELECT label, array_agg(key ORDER BY key) FROM paired, unnest(labels) AS label WHERE key IS NOT NULL GROUP BY label;
    END LOOP;
END $$;
COMMENT ON FUNCTION labeled_rows IS 'The rows that each label of a part stands for in a job''s file. A label that two files of an archive have stands for none.';
REVOKE ALL ON FUNCTION labeled_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION labels_fit_another_file(job export_jobs, part bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL AND EXISTS (
        SELECT FROM (SELECT one FROM export_jobs AS one
                     WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND publish_intended_at IS NOT NULL OFFSET 0) AS sent,
                    labeled_rows(one, part)
        GROUP BY digest HAVING count(DISTINCT keys) > 1);
END $$;
COMMENT ON FUNCTION labels_fit_another_file IS 'True if a replacement was built anew, and a label of this part stood for other rows in an earlier file that the partner may have seen.';
REVOKE ALL ON FUNCTION labels_fit_another_file FROM PUBLIC;

CREATE OR REPLACE FUNCTION resolve_labels(part answer_parts) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (SELECT FROM rows_carried_by(job) AS carried WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1)) THEN
        RETURN;
    END IF;
    -- A notice about the whole file has a number too.
    last_number := greatest((SELECT max(number) FROM answer_rows WHERE part_id = part.id), (SELECT max(number) FROM answer_notices WHERE part_id = part.id));
    WITH label AS (
        SELECT array_agg(said ORDER BY (said).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (SELECT digest, keys, NULL::answer_rows AS said FROM labeled_rows(job, part.id)
              UNION ALL
              SELECT row_digest, NULL, said FROM answer_rows AS said WHERE part_id = part.id) AS half
        GROUP BY digest HAVING count(keys) > 0),
    -- A finding keeps its number for the first of its rows. Of several with the same label and result, one is repeated for the others.
    finding AS MATERIALIZED (
        SELECT said.*, key, CASE WHEN place = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label, LATERAL (SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)) AS said,
             unnest(CASE nth WHEN 1 THEN keys ELSE keys[1:1] END) WITH ORDINALITY AS one (key, place)),
    noticed AS (
        INSERT INTO answer_notices (part_id, number, code, reason)
        SELECT part.id, new_number, notice.code, notice.reason
        FROM finding, LATERAL (SELECT * FROM answer_notices WHERE part_id = part.id AND number = finding.number LIMIT 1) AS notice
        WHERE new_number <> finding.number)
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part.id, new_number, false, key, result, code, words, reason FROM finding
    ON CONFLICT (part_id, number) DO UPDATE SET is_group = false, row_digest = excluded.row_digest;
    UPDATE answer_parts SET (named_rows, refusals) = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
COMMENT ON FUNCTION resolve_labels IS 'Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be repeated.';
REVOKE ALL ON FUNCTION resolve_labels FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_with_label(wanted uuid) RETURNS uuid[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(SELECT DISTINCT key FROM (SELECT * FROM places_of_label(wanted) LIMIT 100) AS place, LATERAL (
        SELECT key FROM row_entries WHERE batch_id = place.batch_id AND position >> 14 = place.position >> 14 AND position = place.position LIMIT 1) AS entry)
$$;
COMMENT ON FUNCTION rows_with_label IS 'The latest hundred rows that were given a label.';
REVOKE ALL ON FUNCTION rows_with_label FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_with_label TO waybill_api;

CREATE OR REPLACE FUNCTION notices_in_words(of_answer uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT CASE count(*) WHEN 1 THEN 'a notice' ELSE to_char(count(*), 'FM999,999,999') || ' notices' END
               || ' (' || left(string_agg(DISTINCT left(notice.code, 40), ', '), 100) || ')'
               || CASE count(DISTINCT key) WHEN 0 THEN '' WHEN 1 THEN ' about the delivery ' || min(key)
                                           ELSE ' about ' || count(DISTINCT key) || ' deliveries' END
        FROM public.answer_parts AS part,
             LATERAL (SELECT code FROM public.answer_notices WHERE part_id = part.id OFFSET 0) AS notice,
             LATERAL (SELECT (SELECT delivery_key FROM public.export_jobs WHERE id = part.job_id) OFFSET 0) AS delivery (key)
        WHERE part.answer_id = of_answer);
END $$;
COMMENT ON FUNCTION notices_in_words IS 'What everybody may know of an answer''s notices. It is null if there are none.';
REVOKE ALL ON FUNCTION notices_in_words FROM PUBLIC;

CREATE OR REPLACE FUNCTION notices_about(of_job uuid, OUT total bigint, OUT open_answer uuid)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT sum(own.count), (array_agg(answer_id ORDER BY listed_at) FILTER (WHERE (SELECT needs_person FROM answers WHERE id = answer_id)))[1]
    INTO total, open_answer
    FROM parts_of_job(of_job), LATERAL (SELECT count(*) FROM answer_notices WHERE part_id = (part).id) AS own WHERE own.count > 0;
END $$;
COMMENT ON FUNCTION notices_about IS 'Counts the notices about a job''s file and its rows, and names the first answer with one that nobody has dismissed.';
REVOKE ALL ON FUNCTION notices_about FROM PUBLIC;
GRANT EXECUTE ON FUNCTION notices_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION answer_readers_in(rules jsonb) RETURNS SETOF jsonb LANGUAGE sql IMMUTABLE ROWS 2 BEGIN ATOMIC
    SELECT jsonb_array_elements(jsonb_build_array((rules -> 'answers') - 'others') || coalesce(rules #> '{answers,others}', '[]'))
    WHERE rules ? 'answers';
END;
COMMENT ON FUNCTION answer_readers_in IS 'The rules of each reader in a destination''s rules, in their order.';

CREATE OR REPLACE FUNCTION reader_key(reader jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (reader ->> 'reader') || ' ' || (reader ->> 'name') || coalesce(' ' || (reader ->> 'twin'), '');
COMMENT ON FUNCTION reader_key IS 'Tells a destination''s readers apart, whatever their order and their settings. It is null for what a person has stated.';

CREATE OR REPLACE FUNCTION readers_in_force(destination uuid)
RETURNS TABLE (keys text[], period interval, every interval, is_silent boolean, is_alone boolean, must_decide boolean,
               added_at timestamptz, began_at timestamptz, silent_for tstzmultirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT public.reader_key(reader) || known.former_keys, make_interval(secs => (reader ->> 'period_seconds')::float8),
           make_interval(secs => (reader ->> 'every_seconds')::float8), reader ? 'accepts_by_silence', count(*) OVER () = 1,
           row_number() OVER (ORDER BY reader ? 'accepts_by_silence', reader -> 'period_seconds' DESC, place DESC) = 1, known.added_at,
           coalesce(known.added_at, (SELECT folder.began_at FROM public.answer_folders AS folder WHERE destination_id = destination), statement_timestamp()),
           coalesce(known.silent_for, '{}')
    FROM public.answer_readers_in((SELECT rules FROM public.destinations WHERE id = destination)) WITH ORDINALITY AS own (reader, place)
    LEFT JOIN public.answer_readers AS known ON known.destination_id = destination AND known.key = public.reader_key(reader);
END $$;
COMMENT ON FUNCTION readers_in_force IS 'A destination''s readers, each with its present key first. Of those that expect an answer, the one with the longest period must bring a decision, and a receipt is enough for the others.';

CREATE OR REPLACE FUNCTION follow_readers() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
        former := (SELECT one FROM unnest(gone) AS one
                   WHERE one -> 'reader' = arrived -> 'reader' OR one -> 'name' = arrived -> 'name' OR cardinality(new_keys) = 1
                   ORDER BY one -> 'reader' = arrived -> 'reader' DESC LIMIT 1);
        gone := array_remove(gone, former);
        has_added := has_added OR former IS NULL;
        -- Its silence counts anew, because it may have looked at the wrong files.
        INSERT INTO answer_readers (destination_id, key, former_keys, added_at)
        SELECT NEW.id, reader_key(arrived), array_remove(reader_key(former) || known.former_keys, NULL),
               CASE WHEN former IS NULL THEN clock_timestamp() ELSE known.added_at END
        FROM (SELECT) AS always LEFT JOIN answer_readers AS known ON known.destination_id = NEW.id AND known.key = reader_key(former)
        ON CONFLICT DO NOTHING;
    END LOOP;
    DELETE FROM answer_readers WHERE destination_id = NEW.id AND key <> ALL (new_keys);
    -- A longer period takes back the silence that has counted too early.
    UPDATE answer_readers SET silent_for = silent_for * tstzmultirange(tstzrange(NULL, clock_timestamp() - make_interval(secs => (one ->> 'period_seconds')::float8)))
    FROM answer_readers_in(NEW.rules) AS one WHERE destination_id = NEW.id AND key = reader_key(one);
    -- Unreadable answers that nobody has dismissed are read again after any change. Waybill itself dismisses only halves.
    UPDATE answers SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE new_keys <> '{}' AND destination_id = NEW.id AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND ((outcome = 'other_kind' AND cardinality(new_keys) > 1) OR (has_added AND outcome = 'unreadable' AND dismissed_by <> 'Waybill')
           -- Wrong settings may have found nothing in a file with returns.
           OR (outcome = 'read' AND NOT EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id OFFSET 0)))
      AND id NOT IN (SELECT stands_for FROM answers WHERE destination_id = NEW.id AND outcome = 'read' AND stands_for IS NOT NULL)
      AND EXISTS (SELECT FROM uploads WHERE uploads.id = upload_id AND removed_at IS NULL);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_readers IS 'Notes when a reader was added, and lets the readers try the kept files that none has read so far.';

CREATE OR REPLACE FUNCTION answer_waits(destination uuid, of_job uuid, ends_after timestamptz DEFAULT NULL, ends_before timestamptz DEFAULT 'infinity')
RETURNS TABLE (job uuid, sent_at timestamptz, period interval, began_at timestamptz, is_silent boolean, silent_for tstzmultirange, lacks_answer boolean)
LANGUAGE plpgsql STABLE ROWS 2 SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT sent.id, sent.at, reader.period, reader.began_at, reader.is_silent, reader.silent_for, CASE
               WHEN said.result = 'refused' OR sent.at < reader.added_at THEN false
               WHEN reader.is_silent THEN reader.must_decide AND (said.pending_rows > 0) IS TRUE
               WHEN reader.must_decide AND (said.result <> 'received' AND said.pending_rows = 0) IS NOT TRUE THEN true
               ELSE NOT reader.is_alone AND NOT EXISTS (
                   SELECT FROM answer_parts AS part
                   WHERE part.job_id = sent.id
                     AND (SELECT outcome = 'read' AND coalesce(reader_key(rules) = ANY (reader.keys), true) FROM answers WHERE id = part.answer_id)
                     AND (NOT reader.must_decide OR file_result IS DISTINCT FROM 'received' OR named_rows > 0 OR counted_accepted > 0) OFFSET 0) END
    FROM readers_in_force(destination) AS reader
    CROSS JOIN LATERAL (SELECT id, delivery_authorized_at FROM export_jobs WHERE id = of_job
                        UNION ALL
                        SELECT job_id, authorized_at FROM quotes
                        WHERE of_job IS NULL AND destination_id = destination AND kind = 'key'
                          AND authorized_at BETWEEN ends_after - reader.period AND ends_before - reader.period OFFSET 0) AS sent (id, at)
    LEFT JOIN LATERAL (SELECT result, pending_rows FROM job_answers WHERE job_id = sent.id LIMIT 1) AS said ON true
    -- Nothing is awaited for a file whose period had ended before its destination got the reader.
    WHERE sent.at + reader.period > reader.began_at;
END $$;
COMMENT ON FUNCTION answer_waits IS 'Whether each reader still lacks an answer: to one job, or without that to each file whose period ends between these times.';
REVOKE ALL ON FUNCTION answer_waits FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- During a hold, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id FROM destinations WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id) ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL) INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations ON destinations.id = own.id AND rules #>> '{answers,digest}' = own.digest
                         AND (enabled OR is_retired(own.id)) AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           -- A round takes a session, so jobs get a turn before it goes on, however short `every_seconds` is.
           OR CASE WHEN due_at > tried_at AND due_at < clock_timestamp()
              THEN due_at < clock_timestamp() - interval '30 seconds'
                   OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              ELSE EXISTS (
                  SELECT FROM readers_in_force(own.id) AS reader
                  WHERE tried_at < clock_timestamp() - reader.every AND (tried_at < clock_timestamp() - interval '1 hour' OR EXISTS (
                      SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                        -- Silence needs a listing after the period, which begins only with the publish.
                        AND authorized_at > least(statement_timestamp() - period,
                                                  CASE WHEN is_silent THEN coalesce(upper(silent_for), reader.began_at - period) - interval '10 minutes' END)))) END)
    ORDER BY tried_at NULLS FIRST LIMIT 1 FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp() WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS 'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is due once an hour.';
REVOKE ALL ON FUNCTION claim_answer_folder FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

CREATE OR REPLACE FUNCTION pass_over_old_answers(destination uuid, names text[], sizes bigint[], times bigint[]) RETURNS timestamptz
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    first_job timestamptz := (SELECT created_at FROM export_jobs WHERE destination_id = destination AND delivery_authorized_at IS NOT NULL ORDER BY created_at LIMIT 1);
BEGIN
    IF EXISTS (SELECT FROM answer_folders WHERE destination_id = destination
                 AND (listed_at IS NULL OR listed_at < (SELECT max(added_at) FROM answer_readers WHERE destination_id = destination)))
       AND NOT was_lost_since('-infinity') THEN
        INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome,
                             dismissed_by, dismissed_because, dismissed_at)
        SELECT gen_random_uuid(), tenant_id, id, file.name, file.bytes, file.modified, clock_timestamp(), clock_timestamp(), 'other_kind',
               'Waybill', 'It was there before our first file.', clock_timestamp()
        FROM destinations, unnest(names, sizes, times) AS file (name, bytes, modified)
        -- A server's clock may be wrong, and some servers give all files one early date. So only a backlog is judged by it.
        WHERE id = destination
          AND (first_job IS NULL
               OR (cardinality(names) > 100
                   AND file.modified BETWEEN extract(epoch FROM date '2010-01-01') AND extract(epoch FROM first_job - interval '1 day')))
        ON CONFLICT DO NOTHING;
    END IF;
    RETURN first_job;
END $$;
COMMENT ON FUNCTION pass_over_old_answers IS 'At a reader''s first listing, records the files that cannot be about a delivery of ours, so that they are never fetched. Returns when the first job that left was created.';
REVOKE ALL ON FUNCTION pass_over_old_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pass_over_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION add_findings(of_answer uuid, token uuid, findings jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    carried jsonb;
    parts jsonb := '{}'::jsonb;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    unquoted := ARRAY(SELECT (one ->> 'digest')::uuid FROM jsonb_array_elements(findings) AS one
                      WHERE 'rows' = ANY (kinds) AND one ->> 'quote' IS NULL AND one ->> 'subject' = 'row');
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM (SELECT * FROM jobs_with_rows(unquoted) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest, '{}') END AS jobs,
               array_agg(number) AS numbers
        FROM jsonb_to_recordset(findings) AS one (number integer, quote text, quoted_as text, subject text, digest text)
        GROUP BY 1, 2, 3 ORDER BY min(number)
    LOOP
        parts := parts || jsonb_build_object(
            part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[])
                || ' ' || named.numbers[1], named.numbers);
    END LOOP;
    WITH finding AS MATERIALIZED (
        SELECT one.*, split_part(part.key, ' ', 1)::bigint AS part_id
        FROM jsonb_each(parts) AS part, jsonb_array_elements_text(part.value) AS member
        CROSS JOIN LATERAL jsonb_to_record(findings -> (member::integer - (findings #>> '{0,number}')::integer))
            AS one (number integer, subject text, digest uuid, words text[], result text, code text, reason text, counted bigint, is_notice boolean)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason FROM finding WHERE subject IN ('row', 'line', 'group')),
    noticed AS (INSERT INTO answer_notices (part_id, number, code, reason) SELECT part_id, number, code, reason FROM finding WHERE is_notice),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason FROM finding WHERE subject = 'file' ORDER BY part_id, severity(result) DESC, number),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject IN ('row', 'line', 'group')) AS named_rows,
               count(*) FILTER (WHERE subject IN ('row', 'line', 'group') AND result = 'refused') AS refusals,
               max(counted) FILTER (WHERE subject = 'total') AS total, sum(counted) FILTER (WHERE result = 'accepted') AS accepted,
               sum(counted) FILTER (WHERE subject = 'count' AND result = 'received') AS pending, sum(counted) FILTER (WHERE result = 'refused') AS refused
        FROM finding GROUP BY part_id)
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        counted_rows = greatest(counted_rows, total), counted_accepted = coalesce(counted_accepted + accepted, counted_accepted, accepted),
        counted_pending = coalesce(counted_pending + pending, counted_pending, pending),
        counted_refused = coalesce(counted_refused + refused, counted_refused, refused),
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed LEFT JOIN worst USING (part_id) WHERE part.id = summed.part_id;
    RETURN true;
END $$;
COMMENT ON FUNCTION add_findings IS 'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
REVOKE ALL ON FUNCTION add_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION end_report(of_answer uuid, token uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE answer_parts SET grouped_by = 'ended ' || number
    WHERE answer_id = (SELECT id FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE)
      AND grouped_by <> 'ended ' || number
$$;
COMMENT ON FUNCTION end_report IS 'Lets the next report of an archive have parts of its own. In one part, counts would add up, and a refusal would hide an acceptance.';
REVOKE ALL ON FUNCTION end_report FROM PUBLIC;
GRANT EXECUTE ON FUNCTION end_report TO waybill_worker;

CREATE OR REPLACE FUNCTION answer_is_needed(upload uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answers AS answer JOIN destinations ON destinations.id = destination_id
        WHERE upload_id = upload
          AND (needs_person OR read_at IS NULL
               OR listed_at + make_interval(secs => coalesce(
                   (SELECT own ->> 'keep_seconds' FROM answer_readers_in(destinations.rules) AS own
                    ORDER BY (outcome = 'read' AND reader_key(own) = reader_key(answer.rules)) IS TRUE DESC, own -> 'keep_seconds' DESC LIMIT 1),
                   answer.rules ->> 'keep_seconds')::float8) > clock_timestamp()
               OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))));
END $$;
COMMENT ON FUNCTION answer_is_needed IS 'True if this is the content of an answer that is within its time, or that a person has still to act on.';
REVOKE ALL ON FUNCTION answer_is_needed FROM PUBLIC;

CREATE OR REPLACE FUNCTION erase_answer_words() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    parts bigint[] := ARRAY(SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id);
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows SET words = NULL, reason = NULL WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_words IS 'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';

CREATE OR REPLACE FUNCTION returning_parts(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
COMMENT ON FUNCTION returning_parts IS 'The parts of answers that return rows of a job.';
REVOKE ALL ON FUNCTION returning_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_returns(answer answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = answer.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE answer_parts SET returned_at = clock_timestamp() WHERE answer_id = answer.id AND job_id IS NOT NULL AND refusals > 0 AND returned_at IS NULL;
    UPDATE row_batches SET has_returns = true
    WHERE NOT has_returns AND id = ANY (ARRAY(
        SELECT batch_id FROM answer_parts AS part, rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE answer_id = answer.id AND returned_at IS NOT NULL));
END $$;
COMMENT ON FUNCTION note_returns IS 'Marks the parts of an answer that return rows, and the batches of those, so that builds look for returns only there.';
REVOKE ALL ON FUNCTION note_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_come_back(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said, LATERAL (SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1) AS part,
                    rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch);
END $$;
COMMENT ON FUNCTION has_come_back IS 'True if the partner has returned a row as it left with this batch. A change of its values does not make such a row due.';
REVOKE ALL ON FUNCTION has_come_back FROM PUBLIC;

CREATE OR REPLACE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := (
        SELECT max(problem.raised_at) FROM export_jobs AS job, LATERAL (
            SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused');
BEGIN
    RETURN (SELECT array_agg(id) FILTER (WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up)
            FROM answer_parts WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
            HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up));
END $$;
COMMENT ON FUNCTION written_off_parts IS 'The parts whose refusals a person has given up, if the job has a return or a later refusal. A decision about that is not about these.';
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_refused_in(parts bigint[], digest uuid) RETURNS boolean LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
COMMENT ON FUNCTION is_refused_in IS 'True if one of these parts refuses a row.';
REVOKE ALL ON FUNCTION is_refused_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION has_unreleased_returns IS 'True if no person has released or written off a returned row, even if a newer version of it had left before the return came.';
REVOKE ALL ON FUNCTION has_unreleased_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
                          FROM row_records AS known JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
                          WHERE known.id = batch.record_id AND reader ? 'reads_returns');
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns) AND EXISTS (
        SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id)));
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS 'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that did.';
REVOKE ALL ON FUNCTION is_needed_for_returns FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_silence(destination uuid, round uuid, digest text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (SELECT tried_at FROM answer_folders WHERE destination_id = destination AND token = round);
    -- A refusal of an earlier file may have been lost, and be gone from the partner's folder.
    last_loss timestamptz := (SELECT max(recorded_at) FROM accepted_losses WHERE job_id IS NULL AND was_lost_since(recorded_at - interval '1 microsecond'));
BEGIN
    INSERT INTO answer_readers AS known (destination_id, key, silent_for)
    SELECT destination, keys[1], tstzmultirange(tstzrange(since, round_began - period))
    FROM readers_in_force(destination), greatest(began_at - period, last_loss) AS since
    WHERE is_silent AND since < round_began - period AND NOT installation_is_held()
      AND EXISTS (SELECT FROM destinations WHERE id = destination AND rules #>> '{answers,digest}' = digest)
      AND NOT EXISTS (SELECT FROM answers
                      WHERE destination_id = destination AND (needs_person OR read_at IS NULL)
                        AND (outcome IS DISTINCT FROM 'read' OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND job_id IS NULL OFFSET 0)))
    ON CONFLICT (destination_id, key) DO UPDATE SET silent_for = known.silent_for + excluded.silent_for;
END $$;
COMMENT ON FUNCTION note_silence IS 'After a round that has fetched everything, lets silence count for the periods that had ended when it began, unless an answer is unread, unreadable or untied.';
REVOKE ALL ON FUNCTION note_silence FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_silence TO waybill_worker;

CREATE OR REPLACE FUNCTION silence_about(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    left_at timestamptz := greatest(job.delivery_authorized_at, job.publish_intended_at);
    waits record;
BEGIN
    SELECT left_at + max(period) FILTER (WHERE is_silent) AS until, bool_and(left_at <@ silent_for) FILTER (WHERE is_silent) AS counts,
           bool_or(lacks_answer) AS lacks_answer
    INTO waits FROM answer_waits(job.destination_id, of_job);
    IF waits.until IS NULL OR waits.lacks_answer OR job.status <> 'Completed'
       OR EXISTS (SELECT FROM job_answers
                  WHERE job_id = of_job AND (result = 'refused' OR is_disputed OR counts_disagree OR has_unplaced_doubts OR refused_groups + pending_rows > 0
                                             OR (result = 'partly_accepted' AND refused_rows = 0)))
       OR EXISTS (SELECT FROM events WHERE job_id = of_job AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed') THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object('until', waits.until, 'state', CASE
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(left_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
COMMENT ON FUNCTION silence_about IS 'How silence stands for the rows of a delivered file that no answer names. It is null unless it is agreed, and while anything else leaves those rows in doubt.';
REVOKE ALL ON FUNCTION silence_about FROM PUBLIC;
GRANT EXECUTE ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION best_fits(answer answers, jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    period_began timestamptz := answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8);
BEGIN
    RETURN ARRAY(
        WITH sent AS (SELECT * FROM public.export_jobs WHERE id = ANY (jobs) AND publish_intended_at < answer.listed_at),
        ranked AS (
            SELECT id, publish_intended_at, rank() OVER (ORDER BY
                       status = 'Failed' AND EXISTS (SELECT FROM sent AS later
                                                     WHERE later.delivery_key = sent.delivery_key AND later.created_at > sent.created_at),
                       -- The answer to the last job before the period may only be late.
                       publish_intended_at < period_began AND EXISTS (SELECT FROM sent WHERE publish_intended_at >= period_began)
                           AND (publish_intended_at < (SELECT max(publish_intended_at) FROM sent WHERE publish_intended_at < period_began)
                                OR EXISTS (SELECT FROM public.job_answers WHERE job_id = sent.id AND result <> 'received'))) AS place
            FROM sent)
        SELECT id FROM ranked WHERE place = 1 OR public.has_unknown_age(answer) ORDER BY publish_intended_at DESC LIMIT 10);
END $$;
COMMENT ON FUNCTION best_fits IS 'Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, and a job within the period before an older one, unless the latest of those still awaits its answer.';
REVOKE ALL ON FUNCTION best_fits FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_about(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
                         AND EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}');
    copies uuid[] := ARRAY(SELECT id FROM public.answers
                           WHERE answer.about_job IS NULL AND destination_id = answer.destination_id AND sha256 = answer.sha256 AND id <> answer.id AND outcome = 'read'
                             -- The word may stand in the answer's name.
                             AND EXISTS (SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote));
    named record;
BEGIN
    -- A partner who writes an old answer again has not refused the next job, and has not shown that its file arrived.
    IF (part.refusals > 0 OR public.severity(part.file_result) > public.severity('accepted') OR job.status <> 'Completed') AND copies <> '{}'
       AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id) THEN
        RETURN 'repeated';
    ELSIF part.tied_by = 'rows' AND part.refusals > 0 AND EXISTS (
        SELECT FROM public.answer_rows AS said
        WHERE said.part_id = part.id AND said.result <> 'accepted' AND said.result = 'refused'
          AND (SELECT bool_and(earlier.job_id <> job.id) FROM public.findings_about(said.row_digest) AS before JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
               WHERE before.result = 'refused' AND earlier.answer_id <> answer.id)) THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Nothing comes back from a file that has failed.
    ELSIF part.named_rows > 0 AND part.tied_by <> 'request' AND NOT answer.rules ? 'reads_returns' AND public.labels_fit_another_file(job, part.id) THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL) THEN
        named := public.count_named_rows(job, ARRAY[part.id], answer.rules ->> 'query');
        RETURN CASE WHEN named.own = 0 AND named.strangers > 0 AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part.id)) THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about IS 'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the file had none of its rows.';
REVOKE ALL ON FUNCTION doubt_about FROM PUBLIC;

CREATE OR REPLACE FUNCTION part_for(answer answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint LANGUAGE plpgsql AS $$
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
    matches := ARRAY(SELECT one FROM unnest(kinds) AS wanted, LATERAL (
                         SELECT quotes AS one FROM public.quotes
                         WHERE destination_id = answer.destination_id AND kind = wanted AND authorized_at < answer.listed_at
                           AND quote = CASE wanted WHEN 'serial' THEN serial ELSE word END
                         ORDER BY authorized_at DESC LIMIT 100) AS latest);
    IF is_by_label THEN
        -- A label may stand for other rows in each file, so a recent file does not go before an old one.
        answer.rules := answer.rules || '{"period_seconds": 0}';
    END IF;
    fits := public.best_fits(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, fitting_jobs, job_id, tied_by, why_untied)
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label, word, fits,
           CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE WHEN cardinality(fits) = 1 THEN coalesce((SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]), CASE WHEN is_by_label THEN 'labels' ELSE 'rows' END) END,
           CASE WHEN label = 'nothing' THEN 'names_nothing' WHEN cardinality(fits) = 0 THEN 'fits_none'
                WHEN cardinality(fits) > 1 THEN 'fits_several' END
    RETURNING id INTO part;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_for IS 'Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one job fits.';
REVOKE ALL ON FUNCTION part_for FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.answers SET notices = words FROM public.notices_in_words(of_answer) AS words WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
                       AND (outcome = 'unreadable' OR notices IS NOT NULL OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL))
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text, jsonb_build_object(
               'id', id, 'tenant_id', tenant_id, 'destination_id', destination_id, 'name', name, 'listed_bytes', listed_bytes,
               'listed_modified', listed_modified, 'listed_at', listed_at, 'about', refused.keys)
    FROM public.answers, LATERAL (
        SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys FROM public.answer_parts JOIN public.export_jobs AS job ON job.id = job_id
        WHERE answer_id = of_answer AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_labels(part) FROM public.answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    UPDATE public.answer_parts SET refused_at = clock_timestamp() WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    PERFORM public.judge_answers(job_id)
    FROM (SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id) AS tied;
END $$;
COMMENT ON FUNCTION settle_answer IS 'Lets an answer count for the jobs that it is tied to, and notes whether it needs a person.';
REVOKE ALL ON FUNCTION settle_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unread_results WHERE answer_id = of_answer) THEN
        RETURN 'ResultUnknown';
    END IF;
    UPDATE answers SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
    WHERE tenant_id = tenant AND id = of_answer AND needs_person;
    RETURN CASE WHEN FOUND THEN 'Dismissed' WHEN EXISTS (SELECT FROM answers WHERE tenant_id = tenant AND id = of_answer) THEN 'NothingToDismiss'
                ELSE 'NoSuchAnswer' END;
END $$;
COMMENT ON FUNCTION dismiss_answer IS 'A person decides that an answer needs nothing more. Its parts that are tied keep counting.';
REVOKE ALL ON FUNCTION dismiss_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_answer TO waybill_api;

CREATE OR REPLACE FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH dismissed AS (
        UPDATE answers AS earlier SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
        FROM answers AS named
        WHERE named.tenant_id = tenant AND named.id = of_answer AND earlier.destination_id = named.destination_id AND earlier.needs_person
          AND earlier.id NOT IN (SELECT answer_id FROM unread_results) AND of_answer NOT IN (SELECT answer_id FROM unread_results)
          AND earlier.listed_at < named.listed_at AND earlier.listed_modified <= named.listed_modified
        RETURNING 1)
    SELECT count(*) FROM dismissed
$$;
COMMENT ON FUNCTION dismiss_earlier_answers IS 'Dismisses the answers of a destination that were both written and fetched before this one, and counts them.';
REVOKE ALL ON FUNCTION dismiss_earlier_answers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;

CREATE OR REPLACE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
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
COMMENT ON FUNCTION verdict_of_row IS 'What the partner has said of one row of a job''s file. The result is null if it has not answered.';
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE OR REPLACE FUNCTION judge_answers(of_job uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    earlier public.job_answers;
    now public.job_answers;
    whole record;
    named record;
    pending_groups bigint;
    counted record;
    unnamed_pending bigint;
    counts_more boolean;
    is_unexplained boolean;
    has_grown boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO earlier FROM public.job_answers WHERE job_id = of_job;
    SELECT min(listed_at) FILTER (WHERE (part).file_result = 'refused') AS refused_at,
           max(listed_at) FILTER (WHERE (part).file_result = 'accepted') AS accepted_at,
           coalesce(bool_or((part).named_rows > (part).refusals
                            AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'accepted')), false) AS accepts_rows,
           coalesce(bool_or((part).file_result = 'partly_accepted'), false) AS is_partly,
           -- "Partly" is also said while some rows are not decided. A later acceptance of the file ends that.
           max(CASE WHEN (part).counted_pending > 0 OR EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')
                    THEN listed_at ELSE 'infinity' END) FILTER (WHERE (part).file_result = 'partly_accepted') AS partly_until,
           coalesce(bool_or((part).file_result IN ('accepted', 'partly_accepted')
                            OR (accepts_unnamed_rows AND (part).file_result IS NULL)), false) AS accepts_the_rest,
           coalesce(bool_or(accepts_unnamed_rows AND (part).file_result IS NULL
                            AND NOT EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')), false) AS accepts_unnamed_rows,
           array_agg((part).id) AS parts, (array_agg(answer_id ORDER BY listed_at DESC))[1] AS answer_id, max(listed_at) AS answered_at
    INTO whole FROM public.parts_of_job(of_job);
    SELECT count(*) FILTER (WHERE result = 'refused' AND NOT is_group), count(*) FILTER (WHERE result = 'received' AND NOT is_group),
           count(*) FILTER (WHERE result = 'refused' AND is_group), count(*) FILTER (WHERE result = 'received' AND is_group),
           count(*) FILTER (WHERE is_disputed AND NOT is_group)
    INTO now.refused_rows, now.pending_rows, now.refused_groups, pending_groups, now.disputed_rows FROM public.row_verdicts(of_job);
    named := public.count_named_rows(job, whole.parts, (SELECT rules ->> 'query' FROM public.answers WHERE id = whole.answer_id));

    counted := public.counts_of_partner(of_job);
    counted.refused := greatest(counted.refused, now.refused_rows);
    unnamed_pending := greatest(least(counted.pending, job.row_count - counted.refused - greatest(counted.accepted, named.accepted)) - now.pending_rows, 0);
    now.pending_rows := now.pending_rows + unnamed_pending;
    counts_more := (counted.total > job.row_count AND (whole.accepts_the_rest OR whole.accepts_rows OR counted.accepted > 0)) IS TRUE;
    now.counts_disagree := whole.refused_at IS NULL AND (
        counts_more OR (counted.refused > now.refused_rows AND now.refused_groups = 0)
        OR (whole.accepts_the_rest AND named.own < job.row_count
            AND least(counted.total, counted.accepted + counted.refused + now.pending_rows) < job.row_count) IS TRUE);
    -- A bank may accept a file at first sight and refuse it later. But a refusal after the rows were decided may be about a
    -- copy of the file, and that of a replacement about its original.
    now.was_accepted := whole.accepted_at IS NOT NULL;
    now.is_disputed := whole.refused_at IS NOT NULL
                       AND (whole.is_partly OR whole.accepts_rows OR whole.accepts_unnamed_rows
                            OR (now.was_accepted AND (whole.accepted_at >= whole.refused_at OR job.replaces_job_id IS NOT NULL)))
                       -- An answer that counts more accepted rows than its refusals leave has accepted one of those too.
                       OR EXISTS (SELECT FROM public.parts_of_job(of_job),
                                       LATERAL (SELECT count(DISTINCT row_digest) AS refusals FROM public.answer_rows
                                                WHERE part_id = (part).id AND result = 'refused' AND NOT is_group) AS own
                                  WHERE own.refusals > 0 AND (part).counted_accepted > 0
                                    AND (part).counted_accepted + own.refusals > greatest(job.row_count, (part).counted_rows));
    -- "Partly" without a named row leaves open which rows are meant. So do a group that is not accepted, and a refused stranger.
    is_unexplained := whole.is_partly AND now.refused_rows + now.pending_rows = 0 AND (whole.accepted_at > whole.partly_until) IS NOT TRUE
                      AND (named.accepted = 0 OR named.accepted < job.row_count) IS TRUE;
    now.accepts_the_rest := (whole.accepts_the_rest OR counted.accepted = job.row_count) IS TRUE AND whole.refused_at IS NULL
                            AND now.refused_groups + pending_groups + unnamed_pending + named.refused_strangers = 0
                            AND NOT is_unexplained AND NOT now.counts_disagree AND NOT now.is_disputed;
    now.result := CASE
        WHEN now.is_disputed THEN 'partly_accepted'
        WHEN whole.refused_at IS NOT NULL THEN 'refused'
        -- A refused file could be recorded as failed, and its rows would then leave by themselves.
        WHEN now.refused_rows > 0 AND EXISTS (SELECT FROM public.returning_parts(of_job)) THEN 'partly_accepted'
        WHEN named.refused > 0 AND named.refused = job.row_count AND named.accepted + now.disputed_rows = 0 AND NOT whole.is_partly THEN 'refused'
        WHEN counted.refused > now.refused_rows AND counted.refused = job.row_count AND coalesce(counted.total, job.row_count) = job.row_count
             AND coalesce(counted.accepted, 0) = 0 AND NOT whole.accepts_rows AND NOT whole.is_partly THEN 'refused'
        WHEN now.refused_rows + now.refused_groups > 0 OR now.counts_disagree OR (whole.is_partly AND NOT now.accepts_the_rest AND unnamed_pending = 0) THEN 'partly_accepted'
        WHEN now.pending_rows = 0 AND (now.accepts_the_rest OR (named.accepted > 0 AND named.accepted >= job.row_count)) THEN 'accepted'
        ELSE 'received' END;
    now.accepted_rows := CASE
        WHEN now.result = 'refused' THEN 0
        WHEN now.is_disputed OR counts_more THEN NULL
        WHEN now.accepts_the_rest AND job.row_count IS NOT NULL THEN greatest(job.row_count - now.refused_rows - now.pending_rows, 0)
        WHEN counted.accepted IS NOT NULL THEN greatest(least(greatest(counted.accepted, named.accepted), job.row_count - counted.refused), 0)
        WHEN now.accepts_the_rest OR (named.accepted = 0 AND (now.refused_groups > 0 OR whole.is_partly OR now.counts_disagree)) THEN NULL
        ELSE greatest(least(named.accepted, job.row_count - named.refused), 0) END;

    now.counts_disagree := now.counts_disagree AND now.result <> 'refused';
    now.shows_no_acceptance := now.result = 'partly_accepted' AND counted.refused + now.refused_groups > 0 AND coalesce(now.accepted_rows, 0) = 0
                               AND NOT (now.is_disputed OR now.accepts_the_rest OR whole.is_partly OR whole.accepts_rows);
    now.has_unplaced_doubts := named.refused_strangers + pending_groups > 0;
    has_grown := earlier.result IS DISTINCT FROM now.result OR now.refused_rows + now.refused_groups > earlier.refused_rows + earlier.refused_groups
                 OR now.is_disputed > earlier.is_disputed OR now.disputed_rows > earlier.disputed_rows OR now.counts_disagree > earlier.counts_disagree;
    IF NOT has_grown AND now.has_unplaced_doubts = earlier.has_unplaced_doubts
       AND (earlier.accepted_rows, earlier.pending_rows, earlier.accepts_the_rest, earlier.counts_disagree, earlier.shows_no_acceptance)
       IS NOT DISTINCT FROM (now.accepted_rows, now.pending_rows, now.accepts_the_rest, now.counts_disagree, now.shows_no_acceptance) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        PERFORM public.withdraw_releases(job);
    END IF;
    DELETE FROM public.job_answers WHERE job_id = of_job;
    INSERT INTO public.job_answers
    VALUES (of_job, now.result, job.row_count, now.accepted_rows, now.refused_rows, now.pending_rows, now.refused_groups, now.accepts_the_rest,
            now.is_disputed, now.disputed_rows, now.was_accepted, whole.answer_id, whole.answered_at, CASE WHEN has_grown THEN clock_timestamp() ELSE earlier.raised_at END,
            earlier.result IS DISTINCT FROM now.result OR earlier.needs_look, now.counts_disagree, now.shows_no_acceptance, now.has_unplaced_doubts);
    IF has_grown AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO public.problems (tenant_id, destination_id, delivery_key) VALUES (job.tenant_id, job.destination_id, public.owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL
        DO UPDATE SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL AND earlier.result IS DISTINCT FROM now.result AND (job.status = 'Completed') = (now.result = 'refused') THEN
        PERFORM public.announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END);
    END IF;
    PERFORM public.announce('job.answered', job.tenant_id, job.destination_id, job.id, jsonb_build_object(
        'delivery_key', job.delivery_key, 'answer', whole.answer_id, 'result', now.result, 'rows', job.row_count,
        'accepted_rows', now.accepted_rows, 'refused_rows', now.refused_rows,
        'summary', CASE WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0 THEN
                       to_char(now.accepted_rows, 'FM999,999,999,999') || ' of ' || to_char(job.row_count, 'FM999,999,999,999') || ' accepted' END));
END $$;
COMMENT ON FUNCTION judge_answers IS 'Adds up what the answers say of a job, and announces a change.';
REVOKE ALL ON FUNCTION judge_answers FROM PUBLIC;

CREATE OR REPLACE FUNCTION awaited_answers(destination uuid, OUT files bigint, OUT until timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT count(DISTINCT job_id), max(ends_at) INTO files, until
    FROM (SELECT job AS job_id, sent_at + period AS ends_at FROM public.answer_waits(destination, NULL, statement_timestamp()) WHERE lacks_answer OR is_silent
          UNION ALL
          SELECT job_id, looks.until FROM public.looks
          WHERE ended_at IS NULL AND destination_id = destination AND purpose = 'acknowledgment' AND looks.until > statement_timestamp()) AS awaited
    WHERE (SELECT status FROM public.export_jobs WHERE id = job_id) = 'Completed';
END $$;
COMMENT ON FUNCTION awaited_answers IS 'How many delivered files the partner may still answer within the agreed time, and when the last of those times ends.';

CREATE OR REPLACE FUNCTION announce_state(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        CASE WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(job.status)
             WHEN job.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        job.tenant_id, job.destination_id, job.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', job.status, 'failure_reason', job.failure_reason, 'delivery_key', job.delivery_key,
            'member_of', job.member_of, 'piece_of', job.piece_of, 'resends', job.resends,
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN awaits_standing_order(job) END)));
END $$;
COMMENT ON FUNCTION announce_state IS 'Writes the event for the state that a job has.';
REVOKE ALL ON FUNCTION announce_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF kept_files
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- A run that is called canceled has sent nothing, and never will.
      AND ((one).piece_of IS NULL OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped')))
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';

CREATE OR REPLACE FUNCTION discard_kept_file() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF coalesce(OLD.resends, OLD.piece_of, set_of(OLD)) IS NOT NULL
       OR (SELECT last_piece FROM deliveries WHERE tenant_id = OLD.tenant_id AND delivery_key = OLD.delivery_key) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', OLD.id USING ERRCODE = 'WB004';
    ELSIF (NEW.scope, NEW.destination_id) <> (OLD.scope, OLD.destination_id) THEN
        IF OLD.destination_id <> NEW.destination_id
           AND (keeping_rules_of(OLD) @> '{"approval": true}' OR (SELECT needs_second_person FROM kept_files WHERE job_id = OLD.id)) THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object('approval', true, 'independent_approver', keeping_rules_of(OLD) -> 'independent_approver'))
            WHERE tenant_id = OLD.tenant_id AND delivery_key = OLD.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = OLD.id;
        DELETE FROM content_digests WHERE job_id = OLD.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION discard_kept_file IS 'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an approval follows the job to another destination.';

CREATE OR REPLACE FUNCTION cancel_part(job export_jobs, person text, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    request uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.cancellation_requests (tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id,
                                              found_attempt_count, found_delivery_authorized_at)
    VALUES (job.tenant_id, request, job.id, person, why,
            CASE job.status WHEN 'Queued' THEN 'CanceledWhileQueued' WHEN 'Running' THEN 'StopRequested' ELSE 'AlreadyEnded' END,
            job.status, job.attempt_id, job.attempt_count, job.delivery_authorized_at);
    IF job.status = 'Queued' THEN
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = job.id;
    ELSIF job.status = 'Running' THEN
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = job.id;
    END IF;
END $$;
COMMENT ON FUNCTION cancel_part IS 'Cancels a member with its set, or a piece with its run. The caller holds the job''s lock.';

CREATE OR REPLACE FUNCTION cancel_members(named uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := (SELECT public.set_of(one) FROM public.export_jobs AS one WHERE id = named AND member_of IS NULL);
BEGIN
    IF of_set IS NULL THEN
        RETURN public.cancel_pieces(named, person, why);
    END IF;
    -- Cutoff 2 of a member waits for these locks, or the next statement sees it.
    PERFORM FROM public.export_jobs WHERE member_of = of_set ORDER BY id FOR NO KEY UPDATE;
    IF public.set_has_begun(of_set) THEN
        PERFORM public.wake_set(of_set);
        RETURN 'TooLate';
    ELSIF EXISTS (SELECT FROM public.export_jobs AS one WHERE member_of = of_set AND public.job_is_held(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    PERFORM public.cancel_part(member, person, why) FROM public.export_jobs AS member
    WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL;
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION cancel_members IS 'Cancels all members of a set, or none. The caller holds the lock of the set''s own job.';

CREATE OR REPLACE FUNCTION advance_set() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    of_set uuid := set_of(NEW);
BEGIN
    IF NEW.piece_of IS NOT NULL THEN
        PERFORM end_piece(NEW, OLD.status);
    END IF;
    -- A job that returns to the queue has its own wake-up, with its own delay. The set's job returns once it has built the files.
    IF of_set IS NOT NULL AND (NEW.status <> 'Queued' OR (NEW.member_of IS NULL AND NOT set_has_begun(of_set))) THEN
        PERFORM wake_set(of_set);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION advance_set IS 'Lets a set or a run go on when one of its jobs ends.';

CREATE OR REPLACE FUNCTION compare_with_last(named uuid, most integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN jsonb_build_object('own', totals_of(senders_of(own)), 'earlier', ARRAY(
        SELECT totals_of(senders_of(one))
        FROM (SELECT one FROM export_jobs AS one
              WHERE destination_id = own.destination_id AND status = 'Completed' AND member_of IS NULL AND resends IS NULL
                AND NOT delivery_forgotten AND completed_by_pieces IS NULL AND delivery_key <> own.delivery_key
                -- One file of a set cannot be compared with whole sets.
                AND own.member_of IS NULL
              ORDER BY created_at DESC, id DESC LIMIT most) AS last));
END $$;
COMMENT ON FUNCTION compare_with_last IS 'The totals of a job''s file or set, and those of the latest deliveries of its destination.';
REVOKE ALL ON FUNCTION compare_with_last FROM PUBLIC;
GRANT EXECUTE ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION files_that_left(destination uuid, since timestamptz, before timestamptz)
RETURNS TABLE (job export_jobs, arrival text, may_be_twice boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one, CASE WHEN one.status <> 'Completed' THEN 'unknown' WHEN one.resends IS NULL THEN 'delivered' ELSE 'resent' END, key.senders > 1
    FROM export_jobs AS one, LATERAL (
        -- An original and its replacements are one file, which stands as the first of them that has arrived.
        SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_leaving(other)))[1] AS first, count(*) AS senders
        FROM export_jobs AS other
        WHERE other.tenant_id = one.tenant_id AND other.delivery_key = one.delivery_key
          AND (other.status IN ('Completed', 'OutcomeUnknown', 'Delivering') OR (other.status = 'Failed' AND fate_of_rows(other) = 'in_doubt'))) AS key
    WHERE one.destination_id = destination AND one.created_at < before AND one.completed_by_pieces IS NULL
      AND time_of_leaving(one) >= since AND time_of_leaving(one) < before AND key.first = one.id;
END $$;
COMMENT ON FUNCTION files_that_left IS 'The files that have reached a destination in this time, or may have.';
REVOKE ALL ON FUNCTION files_that_left FROM PUBLIC;

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
            'rows', job.row_count,
            'piece_of', job.piece_of,
            'pieces', CASE WHEN key.last_piece IS NOT NULL THEN public.describe_pieces(job) END,
            'upload', public.describe_upload(key.upload_id),
            'keeping', coalesce((destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping', key.carried_rules),
            'keyed', public.row_conditions(job, destination.rules),
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          -- Outside a subquery, the planner would call the function, also where no order is kept.
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job)))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE OR REPLACE FUNCTION job_is_consistent(job export_jobs) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    broken text := CASE
        WHEN job.status <> ALL ('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,Completed,OutcomeUnknown}') THEN 'status'
        WHEN job.failure_reason <> ALL ('{BuildFailed,AttemptsExhausted,NotDelivered,FinalNameOccupied,OriginalDelivered}') THEN 'failure_code'
        WHEN (job.status = 'Failed') <> (job.failure_reason IS NOT NULL) THEN 'failure'
        WHEN (job.status = 'Rejected') <> (job.rejection IS NOT NULL) THEN 'rejection'
        WHEN (job.replaces_job_id IS NULL) <> (job.replacement_reason IS NULL) THEN 'replacement'
        WHEN job.overwrite_agreement_ref IS NOT NULL AND job.replaces_job_id IS NULL THEN 'overwrite'
        WHEN job.cannot_upload_statement IS NOT NULL AND (job.replaces_job_id IS NULL OR job.cannot_upload_statement = '') THEN 'cannot_upload'
        WHEN job.version < 1 OR job.attempt_count < 0 OR job.sweep_count < 0 OR job.row_count < 0 THEN 'counts'
        WHEN job.completed_by_pieces THEN
            CASE WHEN job.status <> 'Completed' OR num_nonnulls(job.attempt_id, job.lease_expires_at, job.delivery_authorized_at) > 0 THEN 'pieces' END
        -- An attempt owns the row exactly while it works; a terminal state keeps its id for audit.
        WHEN (job.status IN ('Running', 'Delivering')) <> (job.lease_expires_at IS NOT NULL) THEN 'lease'
        WHEN CASE WHEN job.status IN ('Queued', 'Canceled', 'Rejected') THEN job.attempt_id IS NOT NULL OR job.claimed_by IS NOT NULL
                  ELSE NOT job.delivery_forgotten AND (job.attempt_id IS NULL OR job.claimed_by IS NULL OR job.attempt_count < 1) END THEN 'attempt'
        WHEN (job.status = 'Canceled') <> (job.cancellation_request_id IS NOT NULL) THEN 'canceled'
        WHEN job.status = 'Stopped' AND job.stop_request_id IS NULL THEN 'stopped'
        WHEN job.stop_request_id IS NOT NULL AND job.status IN ('Queued', 'Canceled', 'Rejected', 'Delivering') THEN 'stop_queued'
        -- Cutoff 2 records all expected facts at once; nothing past it exists without them.
        WHEN num_nonnulls(job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at)
             NOT IN (0, 4) THEN 'expected'
        WHEN job.expected_file_bytes < 0 OR octet_length(job.expected_file_sha256) <> 32 OR job.expected_file_name = '' THEN 'expected_values'
        WHEN CASE WHEN job.status IN ('Delivering', 'Completed', 'OutcomeUnknown') THEN NOT job.delivery_forgotten AND job.delivery_authorized_at IS NULL
                  ELSE job.status <> 'Failed' AND job.delivery_authorized_at IS NOT NULL END THEN 'authorized'
        WHEN job.publish_intended_at IS NOT NULL AND job.delivery_authorized_at IS NULL THEN 'intended' END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE check_violation USING CONSTRAINT = 'ck_export_jobs_' || broken, MESSAGE = format('job %s violates ck_export_jobs_%s', job.id, broken);
    END IF;
    RETURN true;
END $$;
COMMENT ON FUNCTION job_is_consistent IS 'What holds for every row of export_jobs. Raises check_violation with the name of the broken rule.';

CREATE OR REPLACE FUNCTION size_of_turn(original uuid, OUT files bigint, OUT row_total bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT greatest(count(most), 1), coalesce(sum(most), 0) INTO files, row_total
    FROM (SELECT tenant_id, delivery_key FROM public.export_jobs WHERE id = original
          UNION ALL
          SELECT tenant_id, delivery_key FROM public.export_jobs WHERE member_of = original AND replaces_job_id IS NULL) AS file,
         LATERAL (SELECT max(coalesce(job.row_count, (SELECT kept.row_count FROM public.kept_files AS kept WHERE job_id = job.id))) AS most
                  FROM public.export_jobs AS job WHERE (job.tenant_id, job.delivery_key) = (file.tenant_id, file.delivery_key)) AS sent;
END $$;
COMMENT ON FUNCTION size_of_turn IS 'The data files and the rows of a delivery, which may be a set.';

CREATE OR REPLACE FUNCTION next_counts(destination uuid, moment timestamptz, number bigint, OUT of_date date, OUT first_file bigint, OUT earlier_rows bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    zone text := (SELECT coalesce(rules ->> 'time_zone', 'UTC') FROM destinations WHERE id = destination);
    previous turns := (SELECT one FROM turns AS one WHERE destination_id = destination AND serial IS NOT NULL ORDER BY position DESC LIMIT 1);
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
    first_file := coalesce((SELECT day_serial + (size_of_turn(original_job_id)).files
                            FROM (SELECT * FROM turns WHERE destination_id = destination AND counted_on = of_date AND serial IS NOT NULL
                                  ORDER BY position DESC LIMIT 1) AS latest), 1);
    -- Nothing tells the size of the files that no journal had, so both counts leave room for them.
    IF was_lost_since(coalesce((SELECT coalesce(delivery_authorized_at, created_at) FROM export_jobs WHERE id = previous.original_job_id), '-infinity')) THEN
        earlier_rows := earlier_rows + (least(lacking, 100) + 1) * greatest(10 * size.row_total, 10000);
        first_file := first_file + CASE WHEN was_lost_since(of_date::timestamp AT TIME ZONE zone) THEN least(lacking, 10) * size.files ELSE 0 END;
    END IF;
END $$;
COMMENT ON FUNCTION next_counts IS 'The counts for a job of this moment that is about to get this serial number.';
REVOKE ALL ON FUNCTION next_counts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION next_counts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION take_turn(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    turn turns := (SELECT one FROM turns AS one WHERE original_job_id = original);
    of_day date;
    taken record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO turns (original_job_id, destination_id) SELECT original, destination.id WHERE turn.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF turn.serial IS NOT NULL THEN
        -- A key keeps its number, unless a change of the rules has made that number unusable before any file had it.
        UPDATE turns SET serial = NULL
        WHERE original_job_id = original AND destination.rules ? 'counting'
          AND (serial > serial_limit(destination.rules, destination.manifest) OR (of_day IS NOT NULL AND day IS DISTINCT FROM of_day))
          AND NOT EXISTS (SELECT FROM export_jobs
                          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                            AND (expected_file_name IS NOT NULL OR EXISTS (SELECT FROM kept_files WHERE job_id = id)));
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    SELECT * INTO taken FROM next_serial(destination.id, of_day);
    UPDATE serial_numbers
    SET last = taken.number, round = greatest(round, taken.in_round), spent_through = CASE WHEN round = taken.in_round THEN spent_through END
    WHERE destination_id = destination.id AND taken.number IS NOT NULL;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day, counted_on, day_serial, rows_before)
    SELECT original, destination.id, taken.number, taken.in_round, of_day, counts.* FROM next_counts(destination.id, time_in_names(original), taken.number) AS counts
    ON CONFLICT (original_job_id) DO UPDATE SET serial = excluded.serial, round = excluded.round, day = excluded.day,
        counted_on = excluded.counted_on, day_serial = excluded.day_serial, rows_before = excluded.rows_before;
END $$;
COMMENT ON FUNCTION take_turn IS 'Gives the key of a claimed job its turn and its number, unless it has them.';
REVOKE ALL ON FUNCTION take_turn FROM PUBLIC;

CREATE OR REPLACE FUNCTION row_findings() RETURNS TABLE (kind text, destination uuid, subject text, why text, is_concern boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled FROM destinations WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all'))
    SELECT 'rows_question', id, 'the record of rows', what_has_changed(id), true FROM keyed
    WHERE enabled AND why_rows_wait(id) NOT IN ('restored', 'earlier_files')
    UNION ALL
    SELECT 'rows_missed', destination_id, format('what a balance or release found in the query "%s"', query), NULL, true FROM row_records AS known
    WHERE retired_at IS NULL AND EXISTS (
        SELECT FROM row_batches AS origin WHERE record_id = known.id AND has_debts AND job_id IS NULL
          AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1))
    UNION ALL
    -- Rows that wait for the next file need a person if no such file comes.
    SELECT CASE WHEN is_stale THEN 'rows_without_job' ELSE 'rows_to_follow' END, waiting.id, format('owed rows of the query "%s"', query), NULL, is_stale
    FROM (SELECT keyed.id, query, bool_or(NOT EXISTS (
                     SELECT FROM row_batches AS later
                     WHERE record_id = known.id AND coalesce(built_at, 'infinity') BETWEEN statement_timestamp() - CASE
                               WHEN rules @? '$.schedules[0]' THEN interval '35 days' ELSE interval '7 days' END AND statement_timestamp()
                       AND (later.id = batch.id OR later.kind = 'release' OR (later.kind = 'file' AND scope_digest = batch.scope_digest)))
                     AND batch.began_at < statement_timestamp() - interval '7 days') AS is_stale
          FROM keyed JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
          JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
          WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1) GROUP BY keyed.id, query) AS waiting
    UNION ALL
    SELECT 'balance_failed', id, 'the balance', sentence, true FROM keyed JOIN row_balances ON destination_id = id
    WHERE enabled AND has_failed AND rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT 'no_balance', id, 'its rows are not balanced', NULL, false FROM keyed WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'its next file', fault, is_certain
    FROM query_faults() JOIN destinations ON id = destination_id WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'its last build', note, notes.kind <> 'source_in_doubt' FROM source_notes AS notes JOIN destinations ON id = destination_id WHERE enabled;
END $$;
COMMENT ON FUNCTION row_findings IS 'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION standing_order_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0 OR is_retired(failed.destination_id)
       OR EXISTS (SELECT FROM export_jobs
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at) THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (given.id = in_force.id
               OR NOT EXISTS (SELECT FROM standing_orders AS later
                              WHERE later.destination_id = given.destination_id AND later.id >= given.id
                                AND ((later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                                     OR later.times <= (SELECT count(standing_order_id) FROM export_jobs
                                                        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key))))) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (SELECT FROM deliveries
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()) THEN
        verdict := 'too_late';
    ELSIF EXISTS (SELECT FROM deliveries AS key JOIN uploads ON uploads.id = key.upload_id
                  WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL)
          OR EXISTS (SELECT FROM turns
                     WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
          OR (coalesce(failed.resends, failed.piece_of, set_of(failed)) IS NOT NULL
              AND (NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key)) OR set_has_ended(set_of(failed)))) THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered') THEN
        verdict := 'may_have_arrived';
    ELSIF installation_is_held() THEN
        verdict := 'held';
    ELSIF standing_order_is_held(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce((SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due');
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION standing_order_outlook IS 'What the standing order in force does about a failed job that is the latest of its key. The verdict due means that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other verdict names why it never will. No row: there is no order, or no such job.';
REVOKE ALL ON FUNCTION standing_order_outlook FROM PUBLIC;
GRANT EXECUTE ON FUNCTION standing_order_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION judge_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job record;
BEGIN
    FOR job IN
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key) OR EXISTS (
            SELECT FROM export_jobs WHERE tenant_id = key.tenant_id AND delivery_key = key.delivery_key AND publish_intended_at > key.deadline)
            OR (key.last_piece IS NOT NULL AND (SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = key.original_job_id) > key.deadline) IS TRUE
        FROM export_jobs AS original
        WHERE original.id = key.original_job_id AND (key.tenant_id, key.delivery_key) IN (
            SELECT tenant_id, delivery_key FROM deliveries WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
            LIMIT 500 FOR NO KEY UPDATE SKIP LOCKED)
        RETURNING original.*, key.deadline_missed
    LOOP
        CONTINUE WHEN NOT job.deadline_missed;
        PERFORM announce('job.deadline_missed', job.tenant_id, job.destination_id, job.id,
                         jsonb_build_object('status', job.status, 'delivery_key', job.delivery_key));
        RETURN NEXT job.id;
    END LOOP;
END $$;
COMMENT ON FUNCTION judge_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
REVOKE ALL ON FUNCTION judge_deadlines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_deadlines TO waybill_recovery;

CREATE OR REPLACE FUNCTION expected_delivery(destination uuid, later_than timestamptz, until timestamptz, due timestamptz) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT delivery_key
    FROM (SELECT * FROM public.export_jobs
          WHERE destination_id = destination AND created_at > later_than AND created_at <= until AND occurrence IS NULL AND not_before IS NULL
          UNION ALL
          SELECT * FROM public.export_jobs
          WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND destination_id = destination
            AND (occurrence IS NOT NULL OR not_before IS NOT NULL)
            AND coalesce(occurrence, greatest(created_at, not_before)) > later_than
            AND coalesce(occurrence, greatest(created_at, not_before)) <= until
          UNION ALL
          SELECT one.* FROM public.deliveries JOIN public.export_jobs AS one ON one.id = original_job_id
          WHERE deliveries.tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND deadline = due
            AND destination_id = destination) AS job
    WHERE replaces_job_id IS NULL AND member_of IS NULL AND piece_of IS NULL AND resends IS NULL AND status NOT IN ('Canceled', 'Stopped')
      -- A job that was due before this time began is an earlier file.
      AND NOT EXISTS (SELECT FROM public.deliveries
                      WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than)
    ORDER BY created_at LIMIT 1
$$;
COMMENT ON FUNCTION expected_delivery IS 'The key of the delivery that counts as an expected file: the first that starts in this time, or has the due time as its deadline, and was not canceled.';
GRANT EXECUTE ON FUNCTION expected_delivery TO waybill_api, waybill_reader, waybill_recovery;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    file record := file_state(tenant, key);
BEGIN
    state := state_with_rows(tenant, key, file.state, file.job);
    job := file.job;
    IF (state = 'failed' AND is_left_to_its_run(job))
       OR (state IN ('dismissed', 'canceled') AND (SELECT pieces_owe_rows(original_job_id) FROM deliveries
                                                   WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL)) THEN
        state := 'rows_to_follow';
    END IF;
    is_late := file.is_late AND state = file.state;
    IF state <> file.state AND caller_is_0_3_0() THEN
        -- With these states, such a host neither announces the problem nor closes it.
        state := CASE state WHEN 'rows_settled' THEN 'dismissed' ELSE 'waiting' END;
    END IF;
END $$;
COMMENT ON FUNCTION delivery_state IS 'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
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
        state := CASE WHEN is_dismissed THEN 'dismissed'
                      WHEN latest.id IS NOT NULL AND latest.closed_as IS DISTINCT FROM 'nothing_to_send' AND EXISTS (
                          SELECT FROM export_jobs AS one LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                          WHERE one.tenant_id = tenant AND one.delivery_key = key AND coalesce(one.row_count, kept.row_count) > 0)
                      THEN 'rejected' ELSE 'nothing_to_send' END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF delivery.last_piece IS NOT NULL AND own.status IN ('Failed', 'Rejected')
          AND (own.rejection ->> 'code' = 'pieces_incomplete' OR NOT is_owed(delivery)) THEN
        -- Each missing piece was given up, or is a problem of its own.
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
COMMENT ON FUNCTION file_state IS 'How the file of a delivery stands, whatever has become of its rows since.';
REVOKE ALL ON FUNCTION file_state FROM PUBLIC;

CREATE OR REPLACE FUNCTION files_due(tenant uuid, wanted uuid[], since timestamptz, before timestamptz) RETURNS TABLE(destination uuid, due_at timestamptz, state text, key text, job uuid, problem uuid, period bigint)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- One of these two branches runs, each by an index of its own.
    WITH created AS (
        SELECT * FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = tenant AND created_at >= since AND created_at < before
        UNION ALL
        SELECT own.* FROM unnest(wanted) AS chosen (id), LATERAL (
            SELECT * FROM public.export_jobs WHERE destination_id = chosen.id AND created_at >= since AND created_at < before OFFSET 0) AS own
        WHERE own.tenant_id = tenant),
    original AS (
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL AND one.not_before IS NULL AND one.replaces_job_id IS NULL AND one.member_of IS NULL AND one.piece_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = tenant AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL) AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (one.occurrence IS NOT NULL
               OR (SELECT deadline FROM public.deliveries WHERE tenant_id = tenant AND delivery_key = one.delivery_key) IS NULL)
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, delivery.deadline
        FROM public.deliveries AS delivery JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = tenant AND delivery.deadline >= since AND delivery.deadline < before AND one.occurrence IS NULL),
    -- Nothing has gone wrong with most deliveries, and then the state of their one job is that of the delivery.
    judged AS MATERIALIZED (
        SELECT original.*,
               CASE WHEN NOT EXISTS (SELECT FROM public.problems WHERE tenant_id = tenant AND delivery_key = original.delivery_key)
                         AND original.completed_by_pieces IS NULL AND original.id NOT IN (SELECT job_id FROM public.unread_results)
                         AND (original.status <> 'Queued' OR (SELECT true FROM public.export_jobs WHERE piece_of = original.id LIMIT 1) IS NULL)
                         AND original.id NOT IN (SELECT job_id FROM public.row_batches WHERE has_debts AND job_id IS NOT NULL)
                         AND (original.status <> 'Canceled' OR (SELECT true FROM public.row_batches WHERE job_id = original.id LIMIT 1) IS NULL)
                    THEN CASE original.status WHEN 'Completed' THEN 'delivered' WHEN 'Queued' THEN 'waiting' WHEN 'Canceled' THEN 'canceled' END
               END AS plain_state
        FROM original WHERE wanted IS NULL OR original.destination_id = ANY (wanted))
    SELECT destination_id, due, plain_state, delivery_key, id, NULL::uuid, NULL::bigint FROM judged WHERE plain_state IS NOT NULL
    UNION ALL
    SELECT destination_id, due, now.state, delivery_key, now.job, NULL, NULL
    FROM (SELECT * FROM judged WHERE plain_state IS NULL) AS other, public.state_with_pieces(tenant, delivery_key) AS now
    UNION ALL
    SELECT missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'), NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = tenant AND missing.delivery_key IS NULL AND missing.due_at >= since AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    SELECT run.destination_id, run.period_end, CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = tenant AND run.job_id IS NULL AND run.period_end >= since AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;
COMMENT ON FUNCTION files_due IS 'The deliveries, missing expected files and runs without a job that were due in this time, at all destinations of a tenant or at the wanted ones. A scheduled delivery is due at its run, another at its deadline, and one without a deadline when it may start.';

CREATE OR REPLACE FUNCTION obstacle_to_pieces(named uuid, attempt uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- A cancellation takes this lock too, so it either finds a piece or prevents it.
    SELECT * INTO own FROM export_jobs WHERE id = named AND attempt_id = attempt AND status = 'Running' FOR NO KEY UPDATE;
    RETURN CASE WHEN own.id IS NULL OR job_is_held(own) THEN 'NotOwner'
                WHEN own.stop_request_id IS NOT NULL THEN 'StopRecorded'
                WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = named) THEN 'Canceled'
                WHEN keeping_rules_of(own) @> '{"approval": true}' THEN 'NeedsApproval' END;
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
    ELSIF EXISTS (SELECT FROM unnest(keys) AS key WHERE (SELECT true FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = key)) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE deliveries
    SET last_piece = coalesce(last_piece, 0) + cardinality(keys),
        planned_pieces = (SELECT count(*) FROM export_jobs WHERE piece_of = original_job_id AND replaces_job_id IS NULL) + cardinality(keys),
        pieces_built_at = (SELECT max(began_at) FROM row_batches WHERE job_id = named AND attempt_id = attempt)
    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    -- A piece that has given its rows back can never leave, and the piece that has them now may need its name.
    DELETE FROM final_names WHERE ctid = ANY (ARRAY(
        SELECT (SELECT held.ctid FROM final_name_uses AS used JOIN final_names AS held USING (endpoint, directory, folded_name, job_id) WHERE job_id = failed.id)
        FROM export_jobs AS failed
        WHERE destination_id = own.destination_id AND status = 'Failed' AND piece_of IS NOT NULL
          AND (SELECT bool_and(isempty(held)) FROM row_batches WHERE job_id = coalesce(failed.replaces_job_id, failed.id))));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION plan_pieces IS 'Records that a build has made the pieces with these keys, before any of them is created.';
REVOKE ALL ON FUNCTION plan_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION plan_pieces TO waybill_worker;

CREATE OR REPLACE FUNCTION divide_batch(whole bigint, parts bigint[], starts integer[], until integer) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
BEGIN
    WITH moved AS (
        UPDATE row_entries SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
        WHERE batch_id = whole AND position >> 14 BETWEEN starts[1] >> 14 AND until >> 14 AND position >= starts[1] AND position < until
        RETURNING key)
    SELECT coalesce(array_agg(key), '{}') INTO keys FROM moved;
    UPDATE row_amounts SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    UPDATE row_labels SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    IF EXISTS (SELECT FROM row_debts WHERE carried_by = whole) THEN
        UPDATE row_debts SET carried_by = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
        WHERE key = ANY (keys) AND carried_by + 0 = whole;
    END IF;
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = whole;
END $$;
COMMENT ON FUNCTION divide_batch IS 'Moves consecutive rows of a batch to other batches, each of which begins at one of these positions.';
REVOKE ALL ON FUNCTION divide_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION add_pieces(named uuid, attempt uuid, pieces jsonb, keep_for interval) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    latest timestamptz := (SELECT not_after FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
                                                              AND (own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL));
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
    PERFORM FROM row_records WHERE destination_id = own.destination_id AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    SELECT * INTO STRICT whole FROM row_batches WHERE job_id = named AND attempt_id = attempt;
    IF obstacle_of_rows(whole.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    FOR piece IN
        SELECT gen_random_uuid() AS job, * FROM jsonb_to_recordset(pieces) AS one (
            key text, value text, start integer, "end" integer, taken integer, dropped integer,
            upload_id uuid, clear_upload_id uuid, name text, row_count bigint, is_encrypted boolean)
    LOOP
        PERFORM FROM uploads WHERE id = piece.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
        END IF;
        INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, piece_value)
        VALUES (own.tenant_id, piece.key, piece.job, latest, piece.value);
        INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, created_at, woken_at,
                                 known_system, known_timeline, trace_parent, piece_of)
        VALUES (piece.job, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, piece.key, own.created_by, clock_timestamp(),
                clock_timestamp(), here.system, here.timeline, own.trace_parent, coalesce(own.replaces_job_id, named));
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, row_count, is_encrypted, is_fixed, keep, needs_second_person)
        VALUES (piece.job, piece.upload_id, piece.clear_upload_id, piece.name, piece.row_count, piece.is_encrypted, true, keep_for, false);
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, send, began_at, built_at, scope_digest, since, counts_debts, period_end,
                                 source_time, rows_read, rows_taken, rows_dropped, has_debts)
        VALUES (whole.record_id, 'file', piece.job, attempt, whole.send, whole.began_at, whole.built_at, whole.scope_digest, whole.since, true,
                whole.period_end, whole.source_time, piece."end" - piece.start, piece.taken, piece.dropped, piece.dropped > 0)
        RETURNING id INTO part;
        INSERT INTO row_files (upload_id, batch_id, positions) VALUES (piece.upload_id, part, '{[0,)}');
        PERFORM add_wakeup(piece.job, own.priority, clock_timestamp());
        parts := parts || part;
        starts := starts || piece.start;
    END LOOP;
    PERFORM divide_batch(whole.id, parts, starts, upper(positions));
    RETURN 'Done';
END $$;
COMMENT ON FUNCTION add_pieces IS 'Creates the jobs of some consecutive pieces, and gives each its stored file and its rows.';
REVOKE ALL ON FUNCTION add_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_pieces TO waybill_worker;

CREATE OR REPLACE FUNCTION standing_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Failed' THEN
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (SELECT FROM export_jobs AS one WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                    AND (created_at > job.created_at OR EXISTS (
                         SELECT FROM cancellation_requests WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at OFFSET 0)))
          OR EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND job_id = job.id
                                            AND closed_as = 'dismissed' AND state = 'failed') THEN
        RETURN 'unsent';
    END IF;
    -- A purge removes the event, and passes over a piece that needs a person.
    RETURN CASE WHEN job.purged_at IS NOT NULL
                     OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'Finished'
                                                                    AND detail @? '$.**.was_unavailable')
                        AND job.failure_reason = 'NotDelivered' AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
                THEN 'postponed' ELSE 'failed' END;
END $$;
COMMENT ON FUNCTION standing_of_piece IS 'delivered, unknown, under_way, failed (it keeps its rows until a person decides), postponed (its rows go into a later piece, as when an API was busy) or unsent (given up, replaced or too late).';
REVOKE ALL ON FUNCTION standing_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_left_to_its_run(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND standing_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
COMMENT ON FUNCTION is_left_to_its_run IS 'True of a failed piece that needs nobody, because its run will send its rows again.';
REVOKE ALL ON FUNCTION is_left_to_its_run FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_of_piece(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
COMMENT ON FUNCTION is_of_piece IS 'True of the batch of a piece. It keeps its entries when its rows return, because they lead to its debts.';
REVOKE ALL ON FUNCTION is_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION is_queued_piece(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = named), false);
END $$;
COMMENT ON FUNCTION is_queued_piece IS 'No row of such a job''s batch has arrived or returned. It only saves time, where thousands of pieces wait.';
REVOKE ALL ON FUNCTION is_queued_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION debts_of_piece(batch row_batches) RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person, coalesce(carrier.is_open, false)
    FROM (SELECT (debt).carried_by, array_agg(debt) AS debts
          FROM (SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt FROM row_entries AS entry WHERE batch_id = batch.id OFFSET 0) AS found
          WHERE (debt).owed_by @> batch.id GROUP BY 1) AS owed
    LEFT JOIN LATERAL (SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id AND isempty(returning_rows(other)) AS is_open
                       FROM row_batches AS other WHERE id = owed.carried_by OFFSET 0) AS carrier ON true
    CROSS JOIN LATERAL (SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
COMMENT ON FUNCTION debts_of_piece IS 'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts too.';
REVOKE ALL ON FUNCTION debts_of_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION end_piece(piece export_jobs, was text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The next build would find the same, but every report until then would have to ask about each piece.
    UPDATE row_batches SET is_open = false
    WHERE (was, piece.status) = ('Delivering', 'Completed')
      AND id = (SELECT id FROM row_batches WHERE job_id = piece.id AND held = '{[0,)}' FOR NO KEY UPDATE SKIP LOCKED);
    -- A cancellation wakes the run once, however many pieces it ends.
    PERFORM wake_set(piece.piece_of)
    WHERE piece.status NOT IN ('Queued', 'Canceled') AND NOT has_queued_piece(piece.piece_of);
END $$;
COMMENT ON FUNCTION end_piece IS 'Closes the batch of a delivered piece, and wakes the run after its last piece.';
REVOKE ALL ON FUNCTION end_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_queued_piece(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs WHERE piece_of = run AND status = 'Queued');
END $$;
COMMENT ON FUNCTION has_queued_piece IS 'True if a piece of the run is in the queue. Its plan stops at the first one.';
REVOKE ALL ON FUNCTION has_queued_piece FROM PUBLIC;

CREATE OR REPLACE FUNCTION undelivered_pieces(run uuid) RETURNS TABLE (original uuid, standing text, ended_at timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT id, 'under_way', NULL::timestamptz FROM export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Delivering') AND replaces_job_id IS NULL
    UNION ALL
    SELECT first.id, CASE WHEN (shown).status <> 'Failed' THEN standing_of_piece(shown)
                          WHEN fate_of_rows(shown) = 'in_doubt' THEN 'unknown'
                          WHEN awaits_standing_order(shown) IS NOT NULL THEN 'under_way' ELSE standing_of_piece(shown) END,
           -- Evidence may show only later that a piece has not arrived.
           (SELECT coalesce(max(recorded_at), first.created_at) FROM export_attempt_events WHERE job_id = (shown).id AND kind <> 'DeliveryEvidence')
    FROM export_jobs AS first, LATERAL (
        SELECT shown FROM export_jobs AS shown WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
        ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1) AS latest
    WHERE first.piece_of = run AND first.status IN ('Failed', 'OutcomeUnknown', 'Canceled', 'Stopped', 'Rejected') AND first.replaces_job_id IS NULL
      AND (shown).status <> 'Completed';
END $$;
COMMENT ON FUNCTION undelivered_pieces IS 'The pieces of a run that have not arrived, with the standing of each and the time at which it ended.';
REVOKE ALL ON FUNCTION undelivered_pieces FROM PUBLIC;

CREATE OR REPLACE FUNCTION pieces_have_begun(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS piece
                   WHERE piece_of = run AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten) AND (public.arrival_of(piece)).arrival <> 'never');
END $$;
COMMENT ON FUNCTION pieces_have_begun IS 'True if a piece of the run has reached the partner, or may have.';

CREATE OR REPLACE FUNCTION pieces_owe_rows(run uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS piece, LATERAL (
            SELECT batch FROM row_batches AS batch WHERE job_id = piece.id AND (piece.status <> 'Completed' OR was_passed OR has_debts) OFFSET 0) AS own
        WHERE piece_of = run AND EXISTS (SELECT FROM rows_owed_by(batch) OFFSET 0));
END $$;
COMMENT ON FUNCTION pieces_owe_rows IS 'True if rows that a piece of the run had must still go into another file, or arrive in it.';
REVOKE ALL ON FUNCTION pieces_owe_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION next_step_of_run(own export_jobs, delivery deliveries, missing bigint) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    run uuid := delivery.original_job_id;
    may_build boolean := NOT EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = own.id);
    has_pieces boolean := (SELECT rules @? '$.rows.queries.*.in_pieces' FROM destinations WHERE id = own.destination_id);
    rest record;
BEGIN
    SELECT bool_or(standing IN ('failed', 'unknown')) AS is_open, bool_or(is_carried) AS is_carried,
           bool_or(is_due AND ended_at > delivery.pieces_built_at) AS is_due,
           bool_or(standing = 'unsent' OR rows > 0 OR (standing = 'postponed' AND EXISTS (
               SELECT FROM row_batches AS batch, LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
               WHERE job_id = original AND (SELECT kind FROM row_batches WHERE id = (SELECT batch_id FROM row_entries WHERE key = entry.key AND is_current))
                                           IS DISTINCT FROM 'file' OFFSET 0))) AS lacks_rows
    INTO rest
    FROM undelivered_pieces(run), LATERAL (
        SELECT count(*) AS rows, bool_or(is_carried) AS is_carried, bool_or(NOT is_carried AND NOT needs_person) AS is_due
        FROM row_batches AS batch, rows_owed_by(batch) WHERE standing = 'postponed' AND job_id = original) AS owed;
    -- Ten builds in a row without a delivery show that the API is more than busy.
    IF may_build AND (missing > 0 OR (rest.is_due AND has_pieces AND 10 > (
           SELECT count(*) FROM row_batches WHERE job_id = own.id AND built_at > (
               SELECT coalesce(max(publish_intended_at), '-infinity') FROM export_jobs WHERE piece_of = run AND status = 'Completed')))) THEN
        RETURN 'build';
    ELSIF rest.is_open OR (may_build AND (rest.is_carried OR EXISTS (
              -- Another run may have taken the rows of an interrupted build.
              SELECT FROM batches_of_delivery(own.tenant_id, own.delivery_key) AS batch, rows_owed_by(batch) WHERE is_carried AND NOT is_surplus))) THEN
        RETURN 'wait';
    END IF;
    RETURN CASE WHEN missing > 0 OR rest.lacks_rows THEN 'end' ELSE 'complete' END;
END $$;
COMMENT ON FUNCTION next_step_of_run IS 'What a queued run does once none of its pieces is under way: build, wait, complete, or end without being complete.';
REVOKE ALL ON FUNCTION next_step_of_run FROM PUBLIC;

CREATE OR REPLACE FUNCTION troubled_pieces(run export_jobs, most integer) RETURNS TABLE (job uuid, delivery_key text, name text, state text)
LANGUAGE plpgsql STABLE ROWS 5 AS $$
DECLARE
    problem uuid;
BEGIN
    FOR problem IN
        SELECT id FROM problems AS one WHERE tenant_id = run.tenant_id AND closed_at IS NULL AND destination_id = run.destination_id
          AND (SELECT piece_of FROM export_jobs AS piece WHERE tenant_id = one.tenant_id AND piece.delivery_key = one.delivery_key LIMIT 1)
              = coalesce(run.replaces_job_id, run.id)
        ORDER BY opened_at
    LOOP
        RETURN QUERY SELECT one.job_id, one.delivery_key, (SELECT kept.name FROM kept_files AS kept WHERE job_id = one.job_id), one.state
                     FROM open_problems AS one WHERE id = problem AND needs_person;
        most := most - FOUND::integer;
        EXIT WHEN most = 0;
    END LOOP;
END $$;
COMMENT ON FUNCTION troubled_pieces IS 'The first pieces of a run that need a person.';
REVOKE ALL ON FUNCTION troubled_pieces FROM PUBLIC;

CREATE OR REPLACE FUNCTION describe_pieces(own export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off SET enable_seqscan = off AS $$
DECLARE
    delivery deliveries := (SELECT one FROM deliveries AS one WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key);
    run uuid := delivery.original_job_id;
    created record;
    rest record;
BEGIN
    IF delivery.last_piece IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT count(*) FILTER (WHERE replaces_job_id IS NULL) AS pieces, coalesce(sum(row_count) FILTER (WHERE status = 'Completed'), 0) AS rows
    INTO created FROM export_jobs WHERE piece_of = run;
    SELECT count(*) AS pieces, count(*) FILTER (WHERE standing = 'under_way') AS under_way, count(*) FILTER (WHERE standing = 'failed') AS failed,
           count(*) FILTER (WHERE standing = 'unknown') AS unknown, count(*) FILTER (WHERE standing = 'unsent') AS unsent,
           -- Later pieces have taken the place of these.
           count(*) FILTER (WHERE standing = 'postponed' AND (own.status = 'Completed' OR ended_at < delivery.pieces_built_at)) AS followed
    INTO rest FROM undelivered_pieces(run);
    RETURN (to_jsonb(rest) - 'pieces' - 'followed') || jsonb_build_object(
        'total', greatest(delivery.planned_pieces, created.pieces) - rest.followed, 'delivered', created.pieces - rest.pieces,
        'delivered_rows', created.rows, 'last_number', delivery.last_piece, 'has_begun', pieces_have_begun(run),
        'problems', ARRAY(SELECT to_jsonb(one) FROM troubled_pieces(own, 5) AS one),
        'next', CASE WHEN own.status <> 'Queued' THEN NULL WHEN rest.under_way > 0 THEN 'wait'
                     ELSE next_step_of_run(own, delivery, delivery.planned_pieces - created.pieces) END);
END $$;
COMMENT ON FUNCTION describe_pieces IS 'How far the pieces of a run have come, and what the run does next. Null for any other job.';
REVOKE ALL ON FUNCTION describe_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION state_with_pieces(tenant uuid, key text, OUT state text, OUT job uuid)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    run uuid := (SELECT original_job_id FROM deliveries WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL);
    pieces jsonb;
BEGIN
    SELECT own.state, own.job INTO state, job FROM delivery_state(tenant, key) AS own;
    IF state = 'delivered' AND EXISTS (SELECT FROM unread_results WHERE job_id = job UNION ALL SELECT FROM unread_results WHERE run IS NOT NULL AND run_id = run) THEN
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
        WHEN pieces_owe_rows(run) THEN CASE WHEN caller_is_0_3_0() THEN 'waiting' ELSE 'rows_to_follow' END
        WHEN pieces -> 'unsent' <> '0' OR EXISTS (
            SELECT FROM export_jobs AS piece WHERE piece_of = run AND (
                SELECT true FROM problems AS one WHERE tenant_id = tenant AND delivery_key = piece.delivery_key
                                                   AND closed_as = 'dismissed' AND one.state = 'contradicted' LIMIT 1)) THEN 'dismissed'
        ELSE state END;
END $$;
COMMENT ON FUNCTION state_with_pieces IS 'The state of a delivery on a line that also stands for its pieces. Their problems are their own, so delivery_state leaves them out.';
REVOKE ALL ON FUNCTION state_with_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_with_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION complete_run(named uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    UPDATE export_jobs SET status = 'Completed', completed_by_pieces = true
    WHERE id = named AND (SELECT NOT job_is_held(own) AND describe_pieces(own) ->> 'next' = 'complete');
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION complete_run IS 'Moves a run from Queued to Completed if all its pieces have arrived. No login may take that edge by itself.';
REVOKE ALL ON FUNCTION complete_run FROM PUBLIC;
GRANT EXECUTE ON FUNCTION complete_run TO waybill_worker;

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
    PERFORM FROM public.export_jobs WHERE piece_of = run AND status IN ('Queued', 'Running', 'Failed') ORDER BY id FOR NO KEY UPDATE;
    IF EXISTS (SELECT FROM public.export_jobs AS one WHERE piece_of = run AND status IN ('Queued', 'Running') AND public.job_is_held(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    -- A piece that has failed after its publish stays a problem, so that it is never called canceled.
    PERFORM public.cancel_part(one, person, why) FROM public.export_jobs AS one
    WHERE piece_of = run AND stop_request_id IS NULL
      AND (status IN ('Queued', 'Running') OR (status = 'Failed' AND (public.arrival_of(one)).arrival = 'never'));
    PERFORM public.wake_set(run);
    RETURN CASE WHEN public.pieces_have_begun(run) THEN 'TooLate' ELSE 'Done' END;
END $$;
COMMENT ON FUNCTION cancel_pieces IS 'Cancels those pieces of a run that have not left. TooLate says that others have, or may have. The caller holds the lock of the named job.';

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
    IF (SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE) IS NOT NULL
       OR (SELECT removed_at FROM uploads
           WHERE id = coalesce(kept.upload_id, (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key))
           FOR SHARE) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends, NEW.piece_of) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set)) THEN
        RETURN NULL;
    END IF;
    -- An approval covers one arrival.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person, kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_replacement IS 'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the kept file, if there is one.';

CREATE OR REPLACE FUNCTION close_held_job(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_is_held(closed))
           -- A replacement that the database has forgotten delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_is_held(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION close_held_job IS 'A change of state outside allowed_transitions, possible only for a job that a restore affected.';
REVOKE ALL ON FUNCTION close_held_job FROM PUBLIC;
GRANT EXECUTE ON FUNCTION close_held_job TO waybill_corrector;

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    carried int4multirange := (SELECT positions FROM export_jobs AS job, rows_carried_by(job) WHERE id = named AND batch_id = batch);
BEGIN
    RETURN format('{"rows":"%s","amounts":[%s]%s}',
        (SELECT replace(encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'), E'\n', '')
         FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk AND position <@ carried),
        (SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',') FROM row_amounts
         WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried),
        (SELECT ',"labels":"' || replace(encode(string_agg(uuid_send(label) || int8send(file) || int4send(position) || int4send(member), ''), 'base64'), E'\n', '') || '"'
         FROM row_labels WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried));
END $$;
COMMENT ON FUNCTION journal_rows IS 'One part of a file''s rows, as JSON. A row takes 28 bytes: the digests of its key and its values, and its position. A label takes 32.';
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION journal_entry(named uuid, fence jsonb) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
    relatives jsonb[] := '{}';
    batches jsonb[] := '{}';
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named;
    IF coalesce(own.replaces_job_id, own.member_of, own.piece_of) IS NOT NULL THEN
        relatives := ARRAY(
            SELECT journal_job(job) FROM export_jobs AS job
            WHERE tenant_id = own.tenant_id AND id <> named AND delivery_key = ANY (ARRAY[own.delivery_key, owed_key(own)] || ARRAY(
                SELECT delivery_key FROM export_jobs WHERE id = own.piece_of
                UNION ALL
                -- The first file of a set says which others must follow.
                SELECT delivery_key FROM export_jobs WHERE member_of = own.member_of AND own.delivery_key LIKE '%/1'))
            ORDER BY coalesce(member_of, piece_of) NULLS FIRST, created_at);
    END IF;
    IF own.resends IS NULL AND EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id) THEN
        batches := journal_batches(own);
    END IF;
    RETURN jsonb_build_object(
        'own', journal_job(own), 'fence', fence, 'relatives', relatives, 'batches', batches,
        'earlier', earlier_delivery(own))::text;
END $$;
COMMENT ON FUNCTION journal_entry IS 'What a host writes to its journal at the publish fence. fence is the detail of that event.';
REVOKE ALL ON FUNCTION journal_entry FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

CREATE OR REPLACE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id), coalesce(jsonb_agg(jsonb_build_object(
               'job', coalesce(job.id, line), 'attempt', line, 'part', 'request', 'at', recorded_at,
               'content', jsonb_build_object('entry', entry, 'destination', destination.id, 'key', job.delivery_key,
                                             'run', CASE WHEN job.occurrence IS NOT NULL AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                                                         THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name' END)) ORDER BY entry.id)
           FILTER (WHERE action IN ('refusing_answer', 'add_answer') OR origin IS NOT NULL AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore') AND CASE
               WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN job.id IS NOT NULL AND job.publish_intended_at IS NULL
               WHEN action = 'job.cancel' THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
               WHEN action = 'job.edit' THEN job.version > 1
               WHEN action IN ('row.skip', 'row.decide') THEN outcome IS NULL OR EXISTS (
                   SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
                   WHERE destination_id = destination.id AND kind = 'skip' AND built_at > recorded_at)
               WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
               WHEN action = 'destination.enable' THEN destination.enabled
               WHEN action IN ('destination.state_serial', 'job.give_up', 'row.release') THEN coalesce(outcome IN ('Counting', 'Held', 'GivenUp', 'Released', 'NotKnown'), true)
               ELSE action IN ('job.cancel_many', 'job.dismiss', 'job.correct', 'job.reconcile', 'schedule.skip_period', 'token.revoke') END), '[]')
    FROM (SELECT * FROM audit WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal) ORDER BY id LIMIT 5000) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid) AS subject
    LEFT JOIN destinations AS named ON named.id = coalesce(subject, (SELECT id FROM destinations WHERE (tenant_id, name) = (entry.tenant_id, target)))
    -- These two entries do not name the job that they have created.
    LEFT JOIN export_jobs AS job ON job.id = CASE WHEN action IN ('job.resend', 'destination.run_now') THEN (
        SELECT id FROM export_jobs WHERE destination_id = coalesce(named.id, (SELECT destination_id FROM export_jobs WHERE id = subject))
                                     AND created_at >= recorded_at AND created_by = actor ORDER BY created_at LIMIT 1) ELSE subject END
    LEFT JOIN destinations AS destination ON destination.id = coalesce(named.id, job.destination_id)
    -- By then the entries before it have committed, and most requests have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
COMMENT ON FUNCTION journal_requests IS 'The next lines that a journal takes from the audit, and the last entry that was considered.';
REVOKE ALL ON FUNCTION journal_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE OR REPLACE FUNCTION lost_requests() RETURNS TABLE (line uuid, entry audit, destination uuid, key text, holds_back boolean, is_returned boolean)
LANGUAGE sql STABLE AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination, content ->> 'key' AS key, job.status,
               content ->> 'run' IS NOT NULL AS is_scheduled
        FROM journal_lines AS line CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request' AND action NOT IN ('refusing_answer', 'add_answer') AND recorded_at > last_acceptance())
    SELECT attempt_id, entry, destination, key,
           action IN ('job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire', 'destination.state_serial')
           OR (action = 'job.cancel_many' OR action = 'job.give_up' AND coalesce(status IN ('Queued', 'Running'), is_scheduled)) IS TRUE
           OR (action IN ('job.give_up', 'job.correct') AND EXISTS (SELECT FROM row_records WHERE destination_id = destination AND send <> 'all')),
           is_returned
    FROM lost AS own
    WHERE CASE
        WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN
            NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
            AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN coalesce(status IN ('Queued', 'Running'), is_scheduled)
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- A later file has taken the released rows. To release them again would send them twice.
        WHEN action = 'row.release' THEN NOT EXISTS (
            SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
            WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at)
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN
            (action = 'destination.retire' OR is_returned OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination))
            AND NOT EXISTS (SELECT FROM lost WHERE destination = own.destination AND (entry).recorded_at > (own.entry).recorded_at
                                               AND action IN ('destination.pause', 'destination.enable'))
        WHEN action = 'destination.state_serial' THEN
            NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at)
        ELSE true END
    ORDER BY (entry).recorded_at
$$;
COMMENT ON FUNCTION lost_requests IS 'The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, something could leave that should not.';
REVOKE ALL ON FUNCTION lost_requests FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_refusing_answers() RETURNS void LANGUAGE sql AS $$
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, added_by, added_because, stands_for,
                         read_at, outcome, needs_person, problem)
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, added_by, added_because, stands_for,
           clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer%s; add it again', ' to ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'add_answer' ON CONFLICT DO NOTHING;
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, needs_person, problem)
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer, which may have refused rows or a file%s; unless it is fetched again, ask the partner to send it once more',
                  ' of ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'refusing_answer' ON CONFLICT DO NOTHING
$$;
COMMENT ON FUNCTION return_refusing_answers IS 'Lets each lost answer with bad news need a person, until it is fetched again. The partner may have removed it. So does each one that a person had added.';
REVOKE ALL ON FUNCTION return_refusing_answers FROM PUBLIC;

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
    FOR line IN SELECT * FROM journal_lines WHERE part = 'publish' AND NOT is_returned AND fenced_at > last_acceptance() ORDER BY fenced_at LOOP
        BEGIN
            PERFORM return_delivery(line);
        EXCEPTION
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, format('it does not fit the other jobs of its delivery (%s)', SQLERRM));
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
COMMENT ON FUNCTION return_deliveries IS 'Puts the publishes that were handed in on record, and says for each attempt that stays out why it does.';
REVOKE ALL ON FUNCTION return_deliveries FROM PUBLIC;

CREATE OR REPLACE FUNCTION recover_from_journals(listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text) RETURNS jsonb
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
    plan := jsonb_build_object('known_until', backup, 'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
                               'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1));
    obstacles := return_deliveries();
    plan := plan || return_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- A server's clock may be wrong, so its files are also compared with the last one that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name) AND publish_intended_at BETWEEN accepted AND backup),
    ours AS NOT MATERIALIZED (SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled)
    SELECT plan || jsonb_build_object(
        'deliveries', ARRAY(
            SELECT jsonb_build_object(
                'job', line.job_id, 'tenant', tenant, 'destination_name', coalesce((SELECT name FROM destinations WHERE id = destination), destination::text),
                'delivery_key', key, 'file', file, 'serial', serial, 'rows', content #> '{own,job,row_count}', 'published_at', fenced_at,
                'status', (SELECT status FROM export_jobs WHERE id = line.job_id AND line.is_returned), 'obstacle', obstacles ->> attempt::text,
                'is_in_folder', (destination, file) IN (SELECT destination, name FROM listed))
            FROM journaled JOIN journal_lines AS line ON attempt_id = attempt AND part = 'publish' ORDER BY ordinality),
        'unknown_files', ARRAY(
            SELECT format('%s at %s', name, (SELECT name FROM destinations WHERE id = destination)) FROM dated AS listed
            WHERE (modified >= floor(extract(epoch FROM backup)) OR modified > last_known) AND NOT EXISTS (SELECT FROM ours WHERE name = listed.name)
              -- A trigger or an acknowledgment often adds an ending to the file's name.
              AND NOT EXISTS (SELECT FROM ours WHERE name = regexp_replace(listed.name, '\.[^.]*$', '')) ORDER BY 1),
        'ended_jobs', ARRAY(SELECT id FROM export_jobs WHERE id = ANY (were_open) AND status NOT IN ('Queued', 'Running', 'Delivering') ORDER BY id),
        'open_periods', (SELECT count(*) FROM open_periods WHERE closed_at IS NULL))
    INTO plan;
    IF has_all_hosts AND obstacles = '{}' AND plan -> 'unjournaled' = '[]' AND (ignores_files OR plan -> 'unknown_files' = '[]')
       AND plan @? '$.hosts[*] ? (@.state == "read")' AND NOT plan @? '$.hosts[*] ? (@.state != "read" && @.state != "stopped_before")' THEN
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_hold_by_journals(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $$;
COMMENT ON FUNCTION recover_from_journals IS 'Puts the forgotten deliveries on record, ends the hold if nothing speaks against that, and describes both. A caller who only wants the plan rolls back. listings has the files in the partners'' folders.';
REVOKE ALL ON FUNCTION recover_from_journals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE OR REPLACE FUNCTION return_turn(turn turns) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
    other export_jobs;
BEGIN
    -- This other delivery gave its number back in the lost time.
    SELECT job.* INTO other FROM turns JOIN export_jobs AS job ON id = original_job_id
    WHERE turns.destination_id = turn.destination_id AND (round, serial) = (turn.round, turn.serial) AND id <> turn.original_job_id
      AND (day IS NULL AND turn.day IS NULL OR day = ANY (days || turn.day));
    IF other.publish_intended_at IS NOT NULL OR other.status = 'Completed' OR (other.status = 'Queued' AND set_of(other) IS NOT NULL) THEN
        RAISE EXCEPTION 'the delivery % has the same serial number', other.delivery_key USING ERRCODE = 'WB030';
    ELSIF other.status IN ('Queued', 'Running') THEN
        DELETE FROM turns WHERE original_job_id = other.id;
        DELETE FROM kept_files WHERE job_id = other.id;
    ELSE
        UPDATE turns SET serial = NULL, released_by = coalesce(released_by, 'a person before the restore') WHERE original_job_id = other.id;
    END IF;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day) VALUES (turn.original_job_id, turn.destination_id, turn.serial, turn.round, turn.day)
    ON CONFLICT (original_job_id) DO UPDATE SET destination_id = excluded.destination_id, serial = excluded.serial, round = excluded.round, day = excluded.day;
    UPDATE turns SET (counted_on, day_serial, rows_before) = (turn.counted_on, turn.day_serial, turn.rows_before) WHERE original_job_id = turn.original_job_id;
    UPDATE serial_numbers
    SET last = turn.serial, round = greatest(round, turn.round), spent_through = CASE WHEN round = turn.round THEN spent_through END
    WHERE destination_id = turn.destination_id AND turn.serial IS NOT NULL
      AND (turn.day IS NOT NULL OR (round, coalesce(last, -1)) < (turn.round, turn.serial));
END $$;
COMMENT ON FUNCTION return_turn IS 'Gives a delivery its turn and its serial number again, and moves the counter past that number.';
REVOKE ALL ON FUNCTION return_turn FROM PUBLIC;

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
    ELSIF job.status IN ('Delivering', 'OutcomeUnknown') AND known.status IN ('Completed', 'Failed') AND known.attempt_id = job.attempt_id THEN
        SELECT known.status, known.failure_reason INTO job.status, job.failure_reason;
    ELSIF job.status = 'Delivering' THEN
        job.status := 'OutcomeUnknown';
    ELSIF job.status = 'Running' THEN
        SELECT 'Queued', NULL, NULL, NULL INTO job.status, job.attempt_id, job.claimed_by, job.stop_request_id;
    END IF;
    SELECT system, timeline, NULL INTO job.known_system, job.known_timeline, job.lease_expires_at FROM database_history();
    job.standing_order_id := (SELECT id FROM standing_orders WHERE id = job.standing_order_id AND recorded_at < job.created_at);
    INSERT INTO deliveries SELECT * FROM jsonb_populate_record(NULL::deliveries, (written -> 'delivery') - 'upload_id' - 'deadline_missed') ON CONFLICT DO NOTHING;
    -- A run has more pieces in its plan than the journals return, and so builds the others again.
    UPDATE deliveries AS run SET (last_piece, planned_pieces, pieces_built_at) = (was.last_piece, was.planned_pieces, was.pieces_built_at)
    FROM jsonb_populate_record(NULL::deliveries, written -> 'delivery') AS was
    WHERE run.tenant_id = job.tenant_id AND run.delivery_key = job.delivery_key AND was.last_piece > coalesce(run.last_piece, 0);
    INSERT INTO export_jobs SELECT job.* ON CONFLICT (id) DO UPDATE
    SET (status, version, destination_id, scope, not_before, attempt_id, attempt_count, claimed_by, lease_expires_at, stop_request_id,
         cancellation_request_id, expected_file_name, expected_file_bytes, expected_file_sha256, delivery_authorized_at, publish_intended_at,
         failure_reason, rejection, known_system, known_timeline, delivery_forgotten, row_count, created_at, created_by, occurrence,
         completed_by_pieces)
      = (job.status, job.version, job.destination_id, job.scope, job.not_before, job.attempt_id, job.attempt_count, job.claimed_by, NULL, job.stop_request_id,
         job.cancellation_request_id, job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at, job.publish_intended_at,
         job.failure_reason, job.rejection, job.known_system, job.known_timeline, job.delivery_forgotten, job.row_count, job.created_at, job.created_by, job.occurrence,
         job.completed_by_pieces);
    INSERT INTO cancellation_requests SELECT * FROM jsonb_populate_recordset(NULL::cancellation_requests, written -> 'cancellations') ON CONFLICT DO NOTHING;
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at)
    SELECT job.id, job.attempt_id, kind, version, worker_id, observed_by, detail, recorded_at
    FROM jsonb_populate_recordset(NULL::export_attempt_events, written -> 'events') AS event
    WHERE job.attempt_id IS NOT NULL
      AND NOT EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND kind = event.kind AND recorded_at = event.recorded_at)
    ON CONFLICT DO NOTHING;
    INSERT INTO idempotency_keys SELECT * FROM jsonb_populate_recordset(NULL::idempotency_keys, written -> 'requests') ON CONFLICT DO NOTHING;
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
        SELECT job.id, job.attempt_id, 'ResolvedByRecovery', 'database recover', '{"outcome": "OutcomeUnknown", "from_journal": true}'
        WHERE written #>> '{job,status}' = 'Delivering' ON CONFLICT DO NOTHING;
        INSERT INTO looks (job_id, attempt_id, purpose, next_at) VALUES (job.id, job.attempt_id, 'outcome', clock_timestamp()) ON CONFLICT DO NOTHING;
    END IF;
    IF job.status IS DISTINCT FROM known.status THEN
        PERFORM announce_state(job);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(job);
    END IF;
END $$;
COMMENT ON FUNCTION return_job IS 'Records what journal_job has written, unless the database knows more. A job that was being delivered gets an unknown outcome.';
REVOKE ALL ON FUNCTION return_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_entries(own row_batches, content jsonb) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place) INTO keys, digests, places FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- Under `once`, a row leaves after it has arrived only if a person has released it.
    PERFORM release_rows(own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows have left again.')
    FROM row_entries WHERE own.send = 'once' AND key = ANY (keys) AND is_current
    GROUP BY batch_id HAVING (SELECT batch_has_arrived(earlier) AND began_at < own.began_at
                                     AND id NOT IN (SELECT same.id FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same WHERE job.id = own.job_id)
                              FROM row_batches AS earlier WHERE id = batch_id);
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, own.id, place FROM unnest(keys, digests, places) AS one (key, digest, place);
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT own.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (SELECT place, key, NULL AS amount, NULL AS currency FROM unnest(places, keys) AS one (place, key) WHERE content -> 'amounts' <> '[]'
          UNION ALL
          SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2 FROM jsonb_array_elements(content -> 'amounts') AS one) AS half
    GROUP BY place HAVING count(*) = 2 ON CONFLICT DO NOTHING;
    INSERT INTO row_labels (batch_id, label, file, position, member)
    SELECT own.id, left(hex, 32)::uuid, ('x' || substr(hex, 33, 16))::bit(64)::bigint, ('x' || substr(hex, 49, 8))::bit(32)::integer,
           ('x' || right(hex, 8))::bit(32)::integer
    FROM generate_series(1, length(labels), 32) AS start, encode(substr(labels, start, 32), 'hex') AS hex ON CONFLICT DO NOTHING;
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION return_entries IS 'Gives a batch one part of its rows again, whichever batch has them in the backup.';
REVOKE ALL ON FUNCTION return_entries FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_rest_of_set(of_set uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    closed export_jobs;
BEGIN
    -- One approval covers all files.
    UPDATE kept_files AS kept
    SET (approved_by, approved_at, approved_by_second_person, token_issued_by)
      = (whole.approved_by, whole.approved_at, whole.approved_by_second_person, whole.token_issued_by)
    FROM (SELECT one.* FROM export_jobs AS member JOIN kept_files AS one ON job_id = id
          WHERE (member_of = of_set OR id = of_set) AND replaces_job_id IS NULL AND approved_by IS NOT NULL ORDER BY approved_at LIMIT 1) AS whole
    WHERE kept.approved_by IS NULL AND kept.job_id = ANY (ARRAY(SELECT id FROM export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL));
    -- A file leaves only after all files before it are delivered.
    FOR closed IN
        WITH file AS (SELECT * FROM jobs_of_set(of_set))
        UPDATE export_jobs SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
        WHERE status IN ('Queued', 'Running', 'Delivering', 'Failed') AND id = ANY (ARRAY(
            SELECT (job).id FROM file
            WHERE place < (SELECT max(place) FROM file JOIN journal_lines ON attempt_id = (job).attempt_id WHERE is_returned AND fenced_at > last_acceptance())))
        RETURNING *
    LOOP
        PERFORM announce_state(closed);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(closed);
    END LOOP;
END $$;
COMMENT ON FUNCTION return_rest_of_set IS 'Gives all files of a set its returned approval, and records those before a returned file as delivered.';
REVOKE ALL ON FUNCTION return_rest_of_set FROM PUBLIC;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[]) RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.* FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (SELECT own.batch_id, own.position, own.digest FROM row_entries AS own WHERE own.key = one.key AND is_current LIMIT 1) AS entry ON true),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at, coalesce(carrier.positions, '{[0,)}') AS positions,
               answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted' AND NOT answers.accepts_the_rest
                   AND (answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0) AS has_unnamed_refusals,
               CASE WHEN answers.result IN ('partly_accepted', 'refused') THEN EXISTS (
                   SELECT FROM problems WHERE tenant_id = (carrier.job).tenant_id AND delivery_key = owed_key(carrier.job) AND closed_as = 'dismissed'
                                          AND state IN ('rows_refused', 'contradicted') AND problems.raised_at >= answers.raised_at) END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed')
                       THEN 'in_doubt'
                   ELSE 'delivered' END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*, positions - coalesce(range_agg(positions) OVER (
                   PARTITION BY id ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing), created_at
                   ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), '{}') AS own_positions
        FROM file)
    SELECT found.place,
           CASE WHEN has_refusals AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                     AND (verdict_of_row(part.job, found.key)).result = 'refused'
                    THEN CASE WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                              WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off' ELSE 'refused' END
                WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
                WHEN part.standing = 'delivered' AND has_unnamed_refusals
                     AND NOT EXISTS (SELECT FROM findings_about(found.key) AS said JOIN answer_parts AS tied ON tied.id = said.part_id
                                     WHERE said.result = 'accepted' AND tied.job_id = part.job OFFSET 0) THEN 'in_doubt'
                WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed') END,
           found.digest, part.built_at, part.job
    FROM found LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS 'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION balance_rows(named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
                             OUT tallies jsonb, OUT found_places integer[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE WHEN is_ordinary THEN 'due'
                        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure' ELSE 'late' END;
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL OR coalesce(own.send = 'changes' AND digest <> digests[place] AND built_at < own.began_at
                                            AND (standing = 'delivered' OR NOT has_come_back(
                                                keys[place], (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current))), false) AS is_new
        FROM standing_of_rows(keys))
    SELECT ARRAY(SELECT place FROM judged WHERE is_new), (
        SELECT jsonb_agg(tally) FROM (
            SELECT standing, currency, count(*) AS rows, sum(amount)::text AS sum, count(*) FILTER (WHERE differs AND own.send = 'once') AS with_other_values
            FROM (SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings, array_agg(differs) AS differences
                  FROM (SELECT * FROM judged ORDER BY place) AS sorted) AS listed,
                 unnest(standings, differences, amounts, currencies) AS one (standing, differs, amount, currency)
            GROUP BY standing, currency) AS tally)
    INTO found_places, tallies;
    IF found_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(found_places) AS place;
    UPDATE row_debts SET seen_by = named, is_missing = false, why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS 'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run would return them.';
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION paying_batches(of_record integer) RETURNS TABLE (payer bigint, arrived int4multirange) LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM row_debts WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (SELECT arrived_rows(batch) FROM row_batches AS batch WHERE id = payer AND record_id = of_record AND NOT is_queued_piece(job_id));
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION paying_batches IS 'The batches in which owed rows have arrived. Those debts are over, also before settle_record has removed them.';
REVOKE ALL ON FUNCTION paying_batches FROM PUBLIC;

CREATE OR REPLACE FUNCTION returning_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.counts_debts OR batch.rows_taken = 0 OR NOT (batch.is_open OR batch.held <> batch.applied) OR is_queued_piece(batch.job_id) THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (standing_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
COMMENT ON FUNCTION returning_rows IS 'The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can send the kept file.';
REVOKE ALL ON FUNCTION returning_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_record(of_record integer) RETURNS boolean LANGUAGE plpgsql AS $$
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
        DELETE FROM row_debts WHERE ctid = ANY (ARRAY(SELECT ctid FROM row_debts WHERE carried_by = paying.payer AND position <@ paying.arrived LIMIT 65536));
        GET DIAGNOSTICS removed = ROW_COUNT;
        handled := handled + removed;
        EXIT WHEN handled >= 65536;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    END IF;
    UPDATE row_batches AS origin SET has_debts = false
    WHERE record_id = of_record AND has_debts AND rows_dropped = 0 AND (SELECT true FROM row_debts WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM raise_debts(of_record);
    RETURN false;
END $$;
COMMENT ON FUNCTION settle_record IS 'Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must repeat the call.';
REVOKE ALL ON FUNCTION settle_record FROM PUBLIC;

CREATE OR REPLACE FUNCTION rows_owed_by(batch row_batches) RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           coalesce(carried_by <@ (SELECT range_agg(int8range(id, id + 1)) FROM public.row_batches AS other
                                   WHERE record_id = batch.record_id AND is_open AND id <> batch.id AND isempty(public.returning_rows(other))), false),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.debts_in(batch.record_id)
    WHERE (SELECT NOT public.is_of_piece(batch)) AND batch_id <= batch.id AND upper(owed_by) > batch.id AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
    UNION ALL
    SELECT *, false FROM public.debts_of_piece(batch) WHERE (SELECT public.is_of_piece(batch))
    UNION ALL
    SELECT key, 'due', false, false, false FROM public.row_entries
    WHERE batch_id = batch.id AND is_current AND position <@ (SELECT public.returning_rows(batch))
      AND (SELECT retired_at IS NULL AND NOT isempty(public.returning_rows(batch)) FROM public.row_records WHERE id = batch.record_id)
$$;
COMMENT ON FUNCTION rows_owed_by IS 'The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come twice.';
REVOKE ALL ON FUNCTION rows_owed_by FROM PUBLIC;

CREATE OR REPLACE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL AND (
        batch.kind = 'skip'
        OR EXISTS (SELECT FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived') AND NOT (standing_of_batch(batch)).is_open
        OR batch.rows_taken = 0 AND EXISTS (SELECT FROM export_jobs JOIN deliveries USING (tenant_id, delivery_key)
                                            WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)));
END $$;
COMMENT ON FUNCTION batch_has_arrived IS 'True of a batch that was delivered or skipped, that had nothing to send, or whose rows have all gone to pieces.';
REVOKE ALL ON FUNCTION batch_has_arrived FROM PUBLIC;
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE OR REPLACE FUNCTION successor_of_batch(batch row_batches) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_of_piece(batch) THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT (later).job_id
            FROM (SELECT later FROM public.row_batches AS later
                  WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.returned_at
                  ORDER BY coalesce(built_at, 'infinity') LIMIT 1000) AS next, public.standing_of_batch(later) AS now
            WHERE (later).kind = 'file' AND (later).repeats IS NULL AND NOT is_of_piece(later) AND (later).scope_digest = batch.scope_digest
              AND (later).began_at >= batch.returned_at AND (later).rows_deferred = 0
              AND NOT now.is_open AND NOT isempty(now.held) AND int4range(0, (later).rows_read) <@ now.held
            LIMIT 1);
END $$;
COMMENT ON FUNCTION successor_of_batch IS 'A job that asked the same query with the same scope after this batch had returned its rows, and delivered all that were due.';
REVOKE ALL ON FUNCTION successor_of_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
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
        'has_purged_rows', EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL),
        'sums', sums_of(senders),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', known.query, 'send', batch.send, 'taken', rows_taken, 'deferred', rows_deferred,
                'withheld', CASE WHEN own.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left ELSE 0 END, 'left_owed', rows_left,
                'withholds_taken', known.retired_at IS NULL AND (
                    SELECT true FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions AND is_current LIMIT 1) IS NOT NULL,
                'gone', CASE fate WHEN 'pending' THEN rows_gone ELSE 0 END, 'delivered_until', since, 'is_complete', built_at IS NOT NULL,
                'followed_by', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key) FROM export_jobs
                                WHERE id = (SELECT successor_of_batch(batch) WHERE fate = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch)))))
            FROM rows_carried_by(own) AS carried JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS known ON known.id = batch.record_id ORDER BY known.query),
        'depends_on_period', EXISTS (SELECT FROM destination_versions
                                     WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL AND 'period_start' = ANY (parameters)))
        || (SELECT jsonb_build_object('arrived_twice', coalesce(sum(count), 0),
                                      'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]'))
            FROM (SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                         jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row) FILTER (WHERE rank <= 100) AS rows,
                         row_number() OVER (ORDER BY file, other_job, query) AS place
                  FROM (SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                        FROM generate_subscripts(senders, 1) AS at, rows_that_arrived_twice(senders[at]) AS twice) AS ranked
                  GROUP BY query, file, other_job, other_delivery_key, other_file) AS shared);
END $$;
COMMENT ON FUNCTION describe_rows_of IS 'What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.';
REVOKE ALL ON FUNCTION describe_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := (SELECT statement_timestamp() - make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
                           FROM row_records AS known JOIN destinations ON destinations.id = destination_id WHERE known.id = batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false) AND NOT installation_is_held()
       AND NOT (standing_of_batch(batch)).is_open
       -- The query reaches back for owed rows, and would meet the forgotten ones.
       AND NOT EXISTS (SELECT FROM row_batches AS origin
                       WHERE record_id = batch.record_id AND has_debts AND since < before + (statement_timestamp() - before) / 2
                         AND EXISTS (SELECT FROM debts_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0))
       AND isempty(returning_rows(batch))
       AND NOT is_needed_for_returns(batch)
       -- A file may have left long after it was built.
       AND NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= before)
       -- Only the entries can show that a kept file has become too old to be sent again.
       AND NOT EXISTS (SELECT FROM row_files JOIN uploads ON uploads.id = upload_id WHERE batch_id = batch.id AND removed_at IS NULL);
END $$;
COMMENT ON FUNCTION may_purge_rows IS 'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION purge_rows(named bigint, chunk integer, is_dry_run boolean) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    removed bigint;
BEGIN
    IF is_dry_run THEN
        RETURN (SELECT count(*) FROM row_entries WHERE batch_id = named AND position >> 14 = chunk);
    END IF;
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
        RETURN NULL;
    END IF;
    PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    DELETE FROM row_entries WHERE batch_id = named AND position >> 14 = chunk;
    GET DIAGNOSTICS removed = ROW_COUNT;
    DELETE FROM row_labels WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    UPDATE row_records AS known SET purged_until = greatest(purged_until, batch.began_at)
    FROM row_batches AS batch WHERE batch.id = named AND known.id = batch.record_id;
    RETURN removed;
END $$;
COMMENT ON FUNCTION purge_rows IS 'Removes or counts one chunk that rows_to_purge has named. Null if its batch must stay after all.';
REVOKE ALL ON FUNCTION purge_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION refused_rows_on_record(of_job uuid) RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(SELECT (other.job).id FROM carriers_of(batch) AS other WHERE (other.job).id <> of_job AND other.positions && one.positions) AS others
        FROM export_jobs AS job, rows_carried_by(job) AS one, row_batches AS batch WHERE job.id = of_job AND batch.id = one.batch_id)
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed OR EXISTS (SELECT FROM unnest(entry.others) AS other WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (SELECT carried.record_id, carried.others, one.is_current
                       FROM entries_of_row(verdict.row_digest) AS one JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
                       LIMIT 1) AS entry ON true
    WHERE verdict.result = 'refused' AND NOT verdict.is_group
      AND (entry.is_current IS FALSE OR is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION refused_rows_on_record IS 'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no such key, and is not current once it was released or has left again.';
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_rows_on_record TO waybill_api;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0
               -- Any row may be among those that the partner has not named.
               OR ((standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                   AND (SELECT bool_or(is_current OR NOT withholds_rows(batch.record_id))
                        FROM rows_carried_by(job) AS one JOIN row_batches AS batch ON batch.id = one.batch_id
                        JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions) IS NOT FALSE)
               OR has_unreleased_returns(job)
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
COMMENT ON FUNCTION has_open_refusals IS 'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused row was released or has left again.';
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stale int4multirange := ((batch.held - batch.applied) + (batch.applied - batch.held)) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part);
    PERFORM owe_again(batch, array_agg(key), array_agg(digest)) FROM row_entries
    WHERE batch.counts_debts AND batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held) AND released_by IS NULL;
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL) AND NOT is_of_piece(batch) THEN
        DELETE FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
        DELETE FROM row_labels WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
        DELETE FROM row_amounts WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION fate_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time. That file has other rows.
        RETURN CASE WHEN job.delivery_forgotten AND job.delivery_authorized_at IS NULL AND EXISTS (
                        SELECT FROM rows_carried_by(job) JOIN row_batches AS batch ON batch.id = batch_id, accepted_losses AS accepted
                        WHERE coalesce(accepted.job_id, job.id) = job.id AND accepted.recorded_at BETWEEN job.created_at AND batch.began_at)
                    THEN 'returned' ELSE 'arrived' END;
    ELSIF job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN 'pending';
    ELSIF job.status = 'OutcomeUnknown' THEN
        -- The replacement of such a job has carried the same rows.
        RETURN CASE WHEN EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed')
                    THEN 'arrived' ELSE 'in_doubt' END;
    ELSIF job.status <> 'Failed' THEN
        RETURN 'returned';
    END IF;
    -- A later look, or a replacement, has seen the file of a job that is recorded as failed. A dismissal does not settle that.
    IF (EXISTS (SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed')
        OR (may_have_arrived(job) AND EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                                                                         AND failure_reason = 'OriginalDelivered')))
       AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed') THEN
        RETURN 'in_doubt';
    END IF;
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE standing_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
COMMENT ON FUNCTION fate_of_rows IS 'What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.';
REVOKE ALL ON FUNCTION fate_of_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION fate_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION judge_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (SELECT jsonb_object_agg(id, to_jsonb(now)) FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
                        WHERE record_id = of_record AND batch.is_open);
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN (SELECT is_withheld(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
                    WHEN latest.batch_id IS NULL THEN 'new'
                    WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
                    WHEN rule <> 'once' AND latest.digest IS DISTINCT FROM one.digest
                         AND NOT (rule = 'changes' AND latest.batch_id IN (SELECT id FROM row_batches WHERE record_id = of_record AND has_returns)
                                  AND has_come_back(one.key, latest.batch_id)) THEN 'changed'
                    ELSE 'sent' END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.holders_of_row(one.key) AS entry
                           WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
                           ORDER BY batch_id DESC LIMIT 1) AS latest ON true
        ORDER BY place);
END $$;
COMMENT ON FUNCTION judge_rows IS 'How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).';
REVOKE ALL ON FUNCTION judge_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION verdicts_on_offer(own row_batches, keys uuid[], digests bigint[]) RETURNS TABLE (place integer, key uuid, holder bigint, verdict text)
LANGUAGE sql STABLE AS $$
    SELECT place, one.key, entry.batch_id, CASE
        WHEN own.repeats IS NOT NULL THEN
            CASE WHEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest) THEN 'take' END
        WHEN entry.batch_id = own.id THEN NULL
        WHEN own.kind = 'skip' THEN
            CASE WHEN entry.batch_id IS NULL OR (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                      OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id) THEN 'take' END
        WHEN own.send = 'all' THEN 'take'
        WHEN entry.batch_id IS NOT NULL AND (own.send = 'once' OR entry.digest = one.digest) THEN NULL
        WHEN entry.batch_id IN (SELECT id FROM public.row_batches WHERE record_id = own.record_id AND has_returns)
             AND public.has_come_back(one.key, entry.batch_id) THEN NULL
        WHEN (SELECT public.is_withheld(debt, one.digest) FROM public.row_debts AS debt WHERE debt.key = one.key) THEN 'hold'
        -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly newer.
        WHEN entry.batch_id IS NULL OR (SELECT NOT is_open AND built_at < own.began_at FROM public.row_batches WHERE id = entry.batch_id) THEN 'take'
        ELSE 'defer' END
    FROM public.rows_to_offer(keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END) AS one
    LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1) AS entry ON true
    OFFSET 0
$$;
COMMENT ON FUNCTION verdicts_on_offer IS 'Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.';
REVOKE ALL ON FUNCTION verdicts_on_offer FROM PUBLIC;

CREATE OR REPLACE TRIGGER replace_unreadable_answer AFTER UPDATE OF outcome ON answers FOR EACH ROW
    WHEN (NEW.stands_for IS NOT NULL AND NEW.outcome = 'read') EXECUTE FUNCTION replace_unreadable_answer();

CREATE OR REPLACE TRIGGER follow_readers AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (OLD.rules -> 'answers' IS DISTINCT FROM NEW.rules -> 'answers') EXECUTE FUNCTION follow_readers();

CREATE OR REPLACE VIEW answer_troubles AS
SELECT 'answer_needs_person' AS kind, destination_id, NULL::uuid AS job_id, name AS subject, id AS answer_id FROM answers WHERE needs_person
UNION ALL
SELECT 'answers_not_fetched', destination_id, NULL, problem, NULL
FROM answer_folders JOIN destinations ON destinations.id = destination_id WHERE problem IS NOT NULL AND rules ? 'answers'
UNION ALL
SELECT 'answer_overdue', destination_id, job_id, (SELECT delivery_key FROM export_jobs WHERE id = job_id), NULL
FROM (SELECT DISTINCT id AS destination_id, job AS job_id
      FROM destinations, answer_waits(id, NULL, statement_timestamp() - interval '7 days', statement_timestamp())
      WHERE rules ? 'answers' AND lacks_answer AND sent_at >= began_at OFFSET 0) AS overdue
WHERE (SELECT status FROM export_jobs WHERE id = job_id) = 'Completed';
COMMENT ON VIEW answer_troubles IS 'Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which the partner has not decided within a reader''s period.';
GRANT SELECT ON answer_troubles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

COMMENT ON TRIGGER guard_retired_insert ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER guard_retired_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.status = 'Queued' AND (coalesce(NEW.member_of, NEW.piece_of) IS NULL OR NEW.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION guard_retired();

COMMENT ON TRIGGER guard_insert ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER guard_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NULL AND NEW.occurrence IS NULL AND NEW.member_of IS NULL AND NEW.resends IS NULL AND NEW.piece_of IS NULL)
    EXECUTE FUNCTION guard_export_jobs_insert();

COMMENT ON TRIGGER guard_update ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER guard_update BEFORE UPDATE ON export_jobs
    FOR EACH ROW WHEN (NEW.delivery_forgotten = OLD.delivery_forgotten AND NEW.purged_at IS NULL
                       AND (NEW.completed_by_pieces IS NULL OR OLD.completed_by_pieces IS NOT NULL))
    EXECUTE FUNCTION guard_export_jobs_update();

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       (SELECT attention_why FROM destinations WHERE id = destination_id AND kind = 'needs_attention') AS why, NULL::uuid AS answer_id
FROM (TABLE concerns UNION ALL TABLE awaited_statements UNION ALL TABLE unclear_answers) AS concern
-- What a standing order is about to replace needs no person.
WHERE (kind <> 'order_blocked'
       OR NOT EXISTS (SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook WHERE job.id = job_id AND outlook.verdict = 'due'))
  -- These only hold up later jobs, and a retired destination gets none.
  AND NOT (kind IN ('order_blocked', 'serial_held', 'standing_order_held', 'rows_held', 'unknown_file') AND is_retired(destination_id))
UNION ALL
SELECT 'needs_attention', id, NULL, name, why, NULL
FROM destinations, LATERAL (SELECT disabled_by_recovery(id) WHERE NOT enabled) AS recovery (why) WHERE NOT enabled AND why IS NOT NULL
UNION ALL
SELECT 'retired_owes', destination, NULL, subject, why, NULL FROM retirement_concerns()
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name, repeated_clash, NULL FROM schedules WHERE repeated_clash IS NOT NULL
UNION ALL
SELECT kind, destination_id, job_id, subject, why, NULL FROM long_name_waits
UNION ALL
SELECT kind, destination_id, job_id, subject,
       (SELECT coalesce(problem, 'it has ' || notices || CASE WHEN EXISTS (SELECT FROM answer_parts AS part WHERE part.answer_id = answers.id AND part.job_id IS NULL)
                                                              THEN ', and a part that is tied to no job and may be a refusal' ELSE '' END)
        FROM answers WHERE id = answer_id), answer_id
FROM answer_troubles
WHERE kind <> 'answers_not_fetched' OR NOT is_retired(destination_id) OR (awaited_answers(destination_id)).files > 0
UNION ALL
SELECT kind, destination, NULL, subject, why, NULL FROM row_findings() WHERE is_concern;
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (102, 83);
