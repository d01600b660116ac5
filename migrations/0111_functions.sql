-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

DROP FUNCTION jobs_with_rows(uuid[]);
DROP FUNCTION withdraw_releases(export_jobs);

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
    WHERE destination_id = given.destination_id AND sha256 = content.sha256 AND (name = given.name OR stated_of IS NOT NULL) AND rereads IS NULL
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

CREATE OR REPLACE FUNCTION commit_replies(of_job uuid) RETURNS TABLE (unread_since timestamptz, result text, is_understood boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT CASE WHEN read_at IS NULL THEN listed_at END, (SELECT said.result FROM job_answers AS said WHERE job_id = sent.id),
           NOT needs_person OR (outcome IS DISTINCT FROM 'unreadable' AND NOT EXISTS (
               SELECT FROM answer_parts WHERE answer_id = reply.id AND why_untied <> 'skipped'))
    FROM (SELECT of_job UNION ALL SELECT id FROM export_jobs WHERE piece_of = of_job UNION ALL SELECT id FROM export_jobs WHERE member_of = of_job) AS sent (id),
         LATERAL (SELECT * FROM answers WHERE about_job = sent.id AND starts_with(name, 'commit/') AND rereads IS NULL OFFSET 0) AS reply;
END $$;
COMMENT ON FUNCTION commit_replies IS 'What has become of the API''s replies to the commits of a job, its pieces and its members.';
REVOKE ALL ON FUNCTION commit_replies FROM PUBLIC;
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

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
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason, is_warning, row_key)
    SELECT part.id, new_number, false, key, result, code, words, reason, is_warning, CASE WHEN result = 'refused' THEN '{}'::text[] END FROM finding
    ON CONFLICT (part_id, number) DO UPDATE SET is_group = false, row_digest = excluded.row_digest, row_key = excluded.row_key;
    UPDATE answer_parts SET (named_rows, refusals) = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
COMMENT ON FUNCTION resolve_labels IS 'Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be repeated.';
REVOKE ALL ON FUNCTION resolve_labels FROM PUBLIC;

CREATE OR REPLACE FUNCTION was_numbered_differently(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_carried_by(job));
BEGIN
    RETURN (SELECT (array_agg(numbering ORDER BY chosen_at DESC) FILTER (WHERE chosen_at <= built))[1] <> min(numbering) FILTER (WHERE in_force_since IS NOT NULL)
            FROM destination_versions, coalesce(description ->> 'settings.row_numbers', description ->> 'partner.toml.options.row_numbers') AS numbering
            WHERE destination_id = job.destination_id) IS TRUE
       AND EXISTS (SELECT FROM answer_parts AS part JOIN answer_rows ON part_id = part.id WHERE job_id = job.id AND row_key IS NOT NULL);
END $$;
COMMENT ON FUNCTION was_numbered_differently IS 'True if the partner has refused rows of a job by their numbers, and the setting row_numbers was changed after its file was built.';
REVOKE ALL ON FUNCTION was_numbered_differently FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivery_quoted_by(destination uuid, words text[], digests uuid[]) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT delivery_key FROM export_jobs WHERE destination_id = destination AND id = coalesce(
        (SELECT job_id FROM quotes WHERE destination_id = destination AND quote = ANY (words) ORDER BY authorized_at DESC LIMIT 1),
        (SELECT jobs[cardinality(jobs)] FROM jobs_with_rows(digests, 'infinity') LIMIT 1)));
END $$;
COMMENT ON FUNCTION delivery_quoted_by IS 'The key of a delivery that one of these words names, or that had one of these rows.';
REVOKE ALL ON FUNCTION delivery_quoted_by FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_quoted_by TO waybill_worker;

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
    UPDATE answer_folders SET overdue_noted_until = NULL WHERE destination_id = NEW.id AND overdue_noted_until IS NOT NULL;
    -- A longer period takes back the silence that has counted too early.
    UPDATE answer_readers SET silent_for = silent_for * tstzmultirange(tstzrange(NULL, clock_timestamp() - make_interval(secs => (one ->> 'period_seconds')::float8)))
    FROM answer_readers_in(NEW.rules) AS one WHERE destination_id = NEW.id AND key = reader_key(one);
    -- Unreadable answers that nobody has dismissed are read again after any change. Waybill itself dismisses only halves.
    UPDATE answers SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE new_keys <> '{}' AND destination_id = NEW.id AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND ((outcome = 'other_kind' AND cardinality(new_keys) > 1) OR (has_added AND outcome = 'unreadable' AND dismissed_by <> 'Waybill'))
      AND id NOT IN (SELECT stands_for FROM answers WHERE destination_id = NEW.id AND outcome = 'read' AND stands_for IS NOT NULL)
      AND EXISTS (SELECT FROM uploads WHERE uploads.id = upload_id AND removed_at IS NULL);
    PERFORM queue_rereading(id) FROM answers
    WHERE destination_id = NEW.id AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}' AND new_keys <> '{}';
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_readers IS 'Notes when a reader was added, and has the kept answers read again after a change.';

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
                         AND (enabled OR is_retired(own.id) OR disabled_by_recovery(own.id) IS NOT NULL) AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           -- The reply to a commit is read at once.
           OR EXISTS (SELECT FROM answers WHERE destination_id = own.id AND read_at IS NULL AND reading IS NULL AND about_job IS NOT NULL AND rereads IS NULL)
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

CREATE OR REPLACE FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE answers SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable';
    IF FOUND THEN
        PERFORM forget_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
COMMENT ON FUNCTION begin_reading IS 'Begins to read an answer, and ends any other reading of it. One that has been read to its end is read again only through queue_rereading.';
REVOKE ALL ON FUNCTION begin_reading FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_reading TO waybill_worker;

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
    unquoted := ARRAY(SELECT digest FROM unnest(findings) WHERE 'rows' = ANY (kinds) AND quote IS NULL AND subject = 'row' AND fitting_jobs IS NULL);
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM (SELECT * FROM jobs_with_rows(unquoted, answer.listed_at) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest::text, '{}') END AS jobs,
               fitting_jobs, tied_by, why_untied,
               -- A person decides on each doubtful return by itself.
               CASE WHEN fitting_jobs = '{}' THEN why_untied ELSE coalesce(tied_by || ' of ' || fitting_jobs[1], why_untied || ' ' || number) END AS label,
               array_agg(number) AS numbers
        FROM unnest(findings) GROUP BY 1, 2, 3, 4, 5, 6, 7 ORDER BY min(number)
    LOOP
        found_part := CASE WHEN named.label IS NOT NULL THEN part_as_matched(of_answer, named.label, named.fitting_jobs, named.tied_by, named.why_untied)
                           ELSE part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[]) END;
        FOREACH place IN ARRAY named.numbers LOOP
            part_of[place] := found_part;
        END LOOP;
    END LOOP;
    WITH finding AS MATERIALIZED (SELECT *, part_of[number] AS part_id FROM unnest(findings)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason, is_warning)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason, is_warning FROM finding WHERE subject IN ('row', 'line', 'group')),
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
COMMENT ON FUNCTION store_findings IS 'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
REVOKE ALL ON FUNCTION store_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION store_findings TO waybill_worker;

CREATE OR REPLACE FUNCTION end_report(of_answer uuid, token uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE answer_parts SET grouped_by = 'ended ' || number
    WHERE answer_id = (SELECT id FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE)
      AND grouped_by NOT IN ('ended ' || number, 'unclear')
$$;
COMMENT ON FUNCTION end_report IS 'Lets the next report of an archive have parts of its own. In one part, counts would add up, and a refusal would hide an acceptance.';
REVOKE ALL ON FUNCTION end_report FROM PUBLIC;
GRANT EXECUTE ON FUNCTION end_report TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_reading(of_answer uuid, token uuid, ended_as text, why text, digest bytea, signer text, decrypted boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    needed_person boolean := (SELECT needs_person AND problem IS NOT DISTINCT FROM why FROM answers WHERE id = of_answer);
BEGIN
    UPDATE answers SET read_at = clock_timestamp(), outcome = ended_as, problem = why, reader_digest = digest, signed_by = signer, was_encrypted = decrypted
    WHERE id = of_answer AND reading = token AND read_at IS NULL RETURNING * INTO answer;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF ended_as <> 'read' THEN
        PERFORM forget_findings(of_answer);
    END IF;
    WITH doubted AS MATERIALIZED (SELECT id, doubt_about(answer, part) AS doubt FROM answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL)
    UPDATE answer_parts SET job_id = NULL, tied_by = NULL, why_untied = doubt FROM doubted WHERE answer_parts.id = doubted.id AND doubt IS NOT NULL;
    IF answer.rereads IS NULL THEN
        PERFORM settle_answer(of_answer);
    ELSE
        of_answer := answer.rereads;
        needed_person := NOT replace_reading(answer);
    END IF;
    -- The reader may have been changed during this reading.
    PERFORM queue_rereading(of_answer) FROM destinations WHERE id = answer.destination_id AND rules #>> '{answers,digest}' <> answer.rules ->> 'digest';
    UPDATE answers SET read_at = NULL, outcome = NULL, reading = NULL WHERE id = of_answer AND outcome = 'other_kind' AND FOUND;
    PERFORM announce('answer.needs_person', tenant_id, destination_id, NULL, jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome))
    FROM answers WHERE id = of_answer AND needs_person AND NOT needed_person;
    RETURN true;
END $$;
COMMENT ON FUNCTION finish_reading IS 'Ends a reading, so that its findings count. False if another reading has begun.';
REVOKE ALL ON FUNCTION finish_reading FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION erase_answer_words() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    parts bigint[] := ARRAY(SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id);
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows SET words = NULL, reason = NULL, row_key = NULL WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    DELETE FROM manual_matches WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    UPDATE answer_differences SET words = NULL WHERE answer_id = (SELECT id FROM answers WHERE upload_id = NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION erase_answer_words IS 'Removes the rows'' keys and the reasons together with an answer''s content. The results stay.';

CREATE OR REPLACE FUNCTION queue_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, sha256, about_job, page_bytes, added_by, rereads)
    SELECT gen_random_uuid(), tenant_id, destination_id, name, -2, hashtextextended(id::text, 0), listed_at, sha256, about_job, page_bytes, added_by, id
    FROM answers WHERE id = of_answer AND outcome = 'read' AND reader IS NOT NULL AND EXISTS (SELECT FROM uploads WHERE id = upload_id AND removed_at IS NULL)
    ON CONFLICT DO NOTHING;
END $$;
COMMENT ON FUNCTION queue_rereading IS 'Adds the row that holds a second reading of an answer, if a reader has read it and its content is kept.';
REVOKE ALL ON FUNCTION queue_rereading FROM PUBLIC;

CREATE OR REPLACE FUNCTION discard_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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

CREATE OR REPLACE FUNCTION identifiers_in(of_answer uuid) RETURNS TABLE (part answer_parts, identifier uuid) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one, left(encode(sha256(convert_to(named.words, 'UTF8')), 'hex'), 32)::uuid FROM answer_parts AS one, LATERAL (
        SELECT concat('quote ', quote) WHERE quote IS NOT NULL OR named_rows = 0 OR grouped_by IN ('nothing', 'request')
        UNION
        SELECT coalesce(words::text, row_digest::text) FROM answer_rows
        WHERE part_id = one.id AND quote IS NULL AND grouped_by NOT IN ('nothing', 'request')) AS named (words)
    WHERE answer_id = of_answer AND (why_untied IN ('unclear', 'skipped')) IS NOT TRUE;
END $$;
COMMENT ON FUNCTION identifiers_in IS 'Digests by which the parts of two readings can be compared: of the delivery that each quotes, or else of its rows.';
REVOKE ALL ON FUNCTION identifiers_in FROM PUBLIC;

CREATE OR REPLACE FUNCTION inherit_matches(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    choices CONSTANT text[] := '{fits_several,repeated,after_loss}';
BEGIN
    WITH shared AS (
        SELECT DISTINCT array_agg((part).id) FILTER (WHERE reading = second.id) AS new_parts, array_agg((part).id) FILTER (WHERE reading <> second.id) AS old_parts
        FROM unnest(ARRAY[second.id, second.rereads]) AS reading, identifiers_in(reading) GROUP BY identifier),
    counterpart AS (
        SELECT new_part, min(old_part) AS old_part FROM shared, unnest(new_parts) AS new_part, unnest(old_parts) AS old_part
        GROUP BY new_part HAVING count(DISTINCT (SELECT concat(job_id) FROM answer_parts WHERE id = old_part)) = 1)
    UPDATE answer_parts AS part
    SET (job_id, tied_by, why_untied, fitting_jobs, decided_by, decided_because)
        = (earlier.job_id, earlier.tied_by, earlier.why_untied, earlier.fitting_jobs, earlier.decided_by, earlier.decided_because)
    FROM counterpart JOIN answer_parts AS earlier ON earlier.id = old_part
    WHERE part.id = new_part AND coalesce(earlier.why_untied = ANY (choices), part.why_untied = ANY (choices), part.quote IS NOT NULL);

    INSERT INTO manual_matches
    SELECT second.rereads, identifier, (array_agg((part).job_id))[1], min((part).decided_by), min((part).decided_because) FROM identifiers_in(second.rereads)
    GROUP BY identifier HAVING bool_or((part).tied_by = 'person') AND count(DISTINCT concat((part).job_id)) = 1
    ON CONFLICT DO NOTHING;
    UPDATE answer_parts SET (job_id, tied_by, why_untied, decided_by, decided_because) = (job, 'person', NULL, person, reason)
    FROM (SELECT (part).id AS matched, (array_agg(job_id))[1] AS job, min(decided_by) AS person, min(decided_because) AS reason
          FROM identifiers_in(second.id) AS named
          LEFT JOIN LATERAL (SELECT * FROM manual_matches WHERE answer_id = second.rereads AND identifier = named.identifier LIMIT 1) AS decided ON true
          GROUP BY 1 HAVING count(job_id) = count(*) AND count(DISTINCT job_id) = 1) AS manual
    WHERE id = matched;
END $$;
COMMENT ON FUNCTION inherit_matches IS 'Where both readings name the same thing, a person''s match stands. So does the earlier choice among jobs, which depended on what was known then.';
REVOKE ALL ON FUNCTION inherit_matches FROM PUBLIC;

CREATE OR REPLACE FUNCTION differences_of(second answers) RETURNS TABLE (job uuid, digest uuid, named_as text[], change jsonb)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' AS $$
DECLARE
    results CONSTANT jsonb := '["received", "accepted", "partly_accepted", "refused"]';
BEGIN
    RETURN QUERY
    WITH part AS (
        SELECT one.*, answer_id = second.id AS is_new, (rules ->> 'accepts_unnamed_rows')::boolean AS accepts_unnamed_rows,
               bool_or(grouped_by = 'unclear') OVER (PARTITION BY answer_id) AS is_incomplete
        FROM answer_parts AS one JOIN answers ON answers.id = answer_id
        WHERE answer_id IN (second.id, second.rereads) AND grouped_by NOT LIKE 'written off %'),
    of_file AS (
        SELECT job_id, is_new, jsonb_build_object(
                   'result', results -> (nullif(max(severity(file_result)), 0) - 1), 'is_incomplete', bool_or(is_incomplete),
                   'accepts_unnamed_rows', bool_or(accepts_unnamed_rows AND file_result IS NULL),
                   'accepted_rows', sum((SELECT count(*) FROM answer_rows WHERE part_id = part.id AND result = 'accepted')),
                   'counts', jsonb_build_object('total', max(counted_rows), 'accepted', sum(counted_accepted), 'pending', sum(counted_pending),
                                                'refused', sum(counted_refused))) AS says
        FROM part WHERE job_id IS NOT NULL OR named_rows = 0 GROUP BY job_id, is_new),
    compared AS (
        SELECT job_id, NULL::uuid AS row_digest, NULL::text[] AS words, 'file' AS kind,
               (array_agg(says) FILTER (WHERE NOT is_new))[1] AS earlier, (array_agg(says) FILTER (WHERE is_new))[1] AS later
        FROM of_file GROUP BY job_id
        UNION ALL
        SELECT job_id, row_digest, coalesce(max(nullif(row_key, '{}')), max(words)), 'row',
               results -> (max(severity(result)) FILTER (WHERE NOT is_new) - 1),
               results -> (max(severity(result)) FILTER (WHERE is_new) - 1)
        FROM part, LATERAL (SELECT row_digest, words, row_key, result FROM answer_rows WHERE part_id = part.id OFFSET 0) AS said
        GROUP BY job_id, row_digest HAVING bool_or(result <> 'accepted'))
    SELECT job_id, row_digest, words, jsonb_build_object('kind', kind, 'earlier', earlier, 'later', later)
    FROM compared WHERE earlier IS DISTINCT FROM later AND (job_id IS NOT NULL OR later IS NOT NULL) ORDER BY job_id, words NULLS FIRST;
END $$;
COMMENT ON FUNCTION differences_of IS 'Compares a second reading with the first, for each job and for each row that one of them does not accept.';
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
            SELECT second.rereads, job, named_as, change || jsonb_build_object('was_taken_again', CASE WHEN change ->> 'earlier' = 'refused' THEN
                       (SELECT max(batch_id) FROM holders_of_row(digest)) > (SELECT max(batch_id) FROM export_jobs AS one, rows_carried_by(one) WHERE id = job) END IS TRUE)
            FROM difference)
        SELECT (SELECT one FROM export_jobs AS one WHERE id = job) AS job, bool_or(change ->> 'later' = 'refused') AS has_new_refusals,
               array_agg(digest) FILTER (WHERE change ->> 'earlier' = 'refused') AS retracted
        FROM difference GROUP BY difference.job ORDER BY difference.job
    LOOP
        CONTINUE WHEN (changed.job).id IS NULL;
        INSERT INTO pending_verdicts VALUES ((changed.job).id) ON CONFLICT DO NOTHING;
        counting_parts := ARRAY(SELECT (part).id FROM parts_of_job((changed.job).id) WHERE answer_id <> second.rereads);
        IF (SELECT result FROM job_answers WHERE job_id = (changed.job).id) = 'refused' THEN
            changed.retracted := ARRAY(SELECT key FROM rows_carried_by(changed.job) JOIN row_entries USING (batch_id) WHERE position <@ positions);
        END IF;
        PERFORM withdraw_releases(changed.job, array_agg(key), array_agg(clock_timestamp())) FROM unnest(changed.retracted) AS key
        WHERE NOT is_refused_in(counting_parts, key)
          AND (SELECT bool_or(file_result = 'refused') OR max(counted_refused) = (changed.job).row_count
               FROM answer_parts WHERE id = ANY (counting_parts)) IS NOT TRUE;
        -- The next verdict must raise these refusals, even if as many others are gone.
        UPDATE job_answers SET refusals = 0 WHERE job_id = (changed.job).id AND changed.has_new_refusals;
    END LOOP;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION record_differences IS 'Stores the differences of a second reading, and takes back the releases of rows that it no longer refuses. True if there are any.';
REVOKE ALL ON FUNCTION record_differences FROM PUBLIC;

CREATE OR REPLACE FUNCTION replace_parts(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    old_parts bigint[] := ARRAY(SELECT id FROM answer_parts WHERE answer_id = second.rereads);
    written_off bigint[];
    last_number integer;
BEGIN
    -- A write-off covers the parts from before it. Their refusals stay, so that no later reading makes those rows due again.
    written_off := ARRAY(SELECT id FROM answer_parts WHERE id = ANY (old_parts) AND refusals > 0
                           AND coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= refusals_given_up_at(job_id));
    UPDATE answer_rows AS said SET row_key = (SELECT max(row_key) FROM findings_about(said.row_digest))
    WHERE part_id = ANY (ARRAY(SELECT id FROM answer_parts WHERE answer_id = second.id)) AND row_key = '{}';
    DELETE FROM answer_notices WHERE part_id = ANY (old_parts);
    DELETE FROM answer_rows WHERE part_id = ANY (old_parts) AND NOT (part_id = ANY (written_off) AND result = 'refused');
    DELETE FROM answer_parts AS part WHERE id = ANY (old_parts) AND NOT EXISTS (SELECT FROM answer_rows WHERE part_id = part.id OFFSET 0);
    UPDATE answer_parts AS part
    SET grouped_by = 'written off ' || id, file_result = 'received', file_code = NULL, file_reason = NULL, counted_rows = NULL, counted_accepted = NULL,
        counted_pending = NULL, counted_refused = NULL, (named_rows, refusals) = (SELECT count(*), count(*) FROM answer_rows WHERE part_id = part.id)
    WHERE id = ANY (written_off);
    last_number := (SELECT coalesce(max(number), 0) FROM answer_parts WHERE answer_id = second.rereads);
    UPDATE answer_parts SET answer_id = second.rereads, number = number + last_number WHERE answer_id = second.id;
    UPDATE answers SET rules = second.rules, reader = second.reader, reader_digest = second.reader_digest, notices = NULL WHERE id = second.rereads;
END $$;
COMMENT ON FUNCTION replace_parts IS 'Gives an answer the parts of its second reading.';
REVOKE ALL ON FUNCTION replace_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION replace_reading(second answers) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    first answers;
    differs boolean := false;
BEGIN
    SELECT * INTO first FROM answers WHERE id = second.rereads FOR NO KEY UPDATE;
    PERFORM FROM row_records WHERE destination_id = first.destination_id ORDER BY id FOR NO KEY UPDATE;
    IF NOT EXISTS (SELECT FROM uploads WHERE id = first.upload_id AND removed_at IS NULL) OR (second.rules ->> 'query' IS NOT NULL AND EXISTS (
        SELECT FROM answer_parts JOIN export_jobs AS job ON job.id = job_id
        WHERE answer_id = first.id AND job.row_count > 0 AND NOT EXISTS (
            SELECT FROM rows_carried_by(job) AS carried JOIN row_batches AS batch ON batch.id = batch_id JOIN row_records AS known ON known.id = record_id
            WHERE retired_at IS NULL AND EXISTS (SELECT FROM row_entries WHERE batch_id = batch.id OFFSET 0)))) THEN
        -- The ledger no longer has the rows that the first reading has matched, so that one stands.
        NULL;
    ELSIF second.outcome = 'read' THEN
        PERFORM resolve_rows(second.id), inherit_matches(second), resolve_rows(second.id);
        differs := record_differences(second);
        PERFORM replace_parts(second);
    ELSIF NOT EXISTS (SELECT FROM answer_differences WHERE answer_id = first.id AND change ->> 'kind' = 'unreadable') THEN
        INSERT INTO answer_differences (answer_id, job_id, change)
        SELECT DISTINCT first.id, job_id, jsonb_build_object('kind', 'unreadable', 'problem', second.problem)
        FROM (SELECT) AS always LEFT JOIN answer_parts ON answer_id = first.id AND job_id IS NOT NULL;
        differs := true;
    END IF;
    DELETE FROM answer_differences WHERE answer_id = first.id AND second.outcome = 'read' AND change ->> 'kind' = 'unreadable';
    UPDATE answers SET dismissed_by = NULL, dismissed_because = NULL, dismissed_at = NULL WHERE id = first.id AND differs;
    PERFORM discard_rereading(second.id), settle_answer(first.id);
    RETURN differs;
END $$;
COMMENT ON FUNCTION replace_reading IS 'Ends a second reading. If the reader has failed, the first one keeps counting. True if a person has new differences to see.';
REVOKE ALL ON FUNCTION replace_reading FROM PUBLIC;

CREATE OR REPLACE FUNCTION answer_with_differences(of_job uuid) RETURNS uuid LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT answer_id FROM (SELECT DISTINCT answer_id FROM answer_differences WHERE job_id = of_job OFFSET 0) AS differing
            WHERE (SELECT needs_person FROM answers WHERE id = answer_id) LIMIT 1);
END $$;
COMMENT ON FUNCTION answer_with_differences IS 'An answer to this job that a changed reader has read differently, and that nobody has dismissed since.';
REVOKE ALL ON FUNCTION answer_with_differences FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_with_differences TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_read_differently(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM answer_differences WHERE job_id = of_job)
       AND NOT EXISTS (SELECT FROM export_jobs AS job JOIN destinations ON destinations.id = destination_id
                       WHERE job.id = of_job AND jsonb_typeof(contract -> 'acknowledgment') = 'object');
END $$;
COMMENT ON FUNCTION was_read_differently IS 'True if the answers in a job''s history may be from a reading that was replaced. Where the contract has acknowledgments, they may be those instead.';
REVOKE ALL ON FUNCTION was_read_differently FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_read_differently TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_misread(of_job uuid, contradiction text) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN starts_with(contradiction, 'The partner refused') IS TRUE AND was_read_differently(of_job)
       AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND (result = 'refused' OR is_disputed));
END $$;
COMMENT ON FUNCTION was_misread IS 'True of a recorded refusal of a file that a second reading has taken back.';
REVOKE ALL ON FUNCTION was_misread FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_misread TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION payments_named(of_answer uuid, digests uuid[], keys uuid[], quoted text[])
RETURNS TABLE (number bigint, job uuid, is_exact boolean, is_quoted boolean, was_refused boolean, amount text, currency text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    seen_at timestamptz := (SELECT listed_at FROM answers WHERE id = of_answer);
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT asked.number, asked.quote, found.* FROM unnest(digests, keys, quoted) WITH ORDINALITY AS asked (digest, key, quote, number), LATERAL (
            SELECT true AS is_exact, batch_id, position, NULL::bigint AS file, one.key FROM entries_of_row(asked.digest) AS one
            UNION SELECT true, batch_id, position, file, NULL FROM places_of_label(asked.digest)
            UNION SELECT false, batch_id, position, NULL, one.key FROM entries_of_row(asked.key) AS one) AS found),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions FROM row_batches AS batch, carriers_of(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place)) AND (one.job).publish_intended_at < seen_at)
    SELECT place.number - 1, carrier.id, place.is_exact, bool_or(EXISTS (SELECT FROM quotes WHERE job_id = carrier.id AND quote = place.quote OFFSET 0)),
           bool_or(EXISTS (SELECT FROM findings_about(place.key) AS said, LATERAL (SELECT * FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part
                           WHERE said.result = 'refused' AND part.job_id = carrier.id AND (SELECT listed_at FROM answers WHERE id = part.answer_id) < seen_at)),
           sum(sent.amount)::text, nullif(min(sent.currency), '')
    FROM place JOIN carrier ON carrier.batch_id = place.batch_id AND place.position <@ carrier.positions AND coalesce(place.file = carrier.file, true)
    LEFT JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = place.batch_id AND position = place.position LIMIT 1) AS sent ON true
    GROUP BY 1, 2, 3 ORDER BY 1, 2 DESC;
END $$;
COMMENT ON FUNCTION payments_named IS 'For each record of an answer, what was sent before it under its digest or its key. Rows of one file that share a label are one payment.';
REVOKE ALL ON FUNCTION payments_named FROM PUBLIC;
GRANT EXECUTE ON FUNCTION payments_named TO waybill_worker;

CREATE OR REPLACE FUNCTION refusals_given_up_at(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(problem.raised_at) FROM export_jobs AS job, LATERAL (
                SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0) AS problem
            WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused');
END $$;
COMMENT ON FUNCTION refusals_given_up_at IS 'A person has written off the rows of a job that were refused by this time.';
REVOKE ALL ON FUNCTION refusals_given_up_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := refusals_given_up_at(of_job);
BEGIN
    RETURN (SELECT array_agg(id) FILTER (WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up)
            FROM answer_parts WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
            HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up OR grouped_by LIKE 'written off %')
                   OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused') OR latest_contradiction(of_job) IS NOT NULL);
END $$;
COMMENT ON FUNCTION written_off_parts IS 'The parts whose refusals a person has given up, if the job has a return, a later refusal or a second reading. A decision about that is not about these.';
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_unreleased_returns(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND (entry.is_current OR (holder_of_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;
COMMENT ON FUNCTION has_unreleased_returns IS 'True if no person has released or written off a returned row, even if a newer version of it had left before the return came.';
REVOKE ALL ON FUNCTION has_unreleased_returns FROM PUBLIC;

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
       OR EXISTS (SELECT FROM events WHERE job_id = of_job AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed'
                    AND NOT was_misread(job_id, detail ->> 'why')) THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object('until', waits.until, 'state', CASE
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(left_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
COMMENT ON FUNCTION silence_about IS 'How silence stands for the rows of a delivered file that no answer names. It is null unless it is agreed, and while anything else leaves those rows in doubt.';
REVOKE ALL ON FUNCTION silence_about FROM PUBLIC;
GRANT EXECUTE ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION jobs_with_rows(digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[]) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.carriers_of(batch) AS one WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry))
          AND (one.job).publish_intended_at < seen_at),
    carried AS (
        SELECT DISTINCT entry.key, carrier.job, EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS said JOIN public.answer_parts AS part ON part.id = said.part_id
                   WHERE said.result = 'refused' AND part.job_id = carrier.job) AS was_refused
        FROM entry JOIN carrier ON carrier.batch_id = entry.batch_id AND entry.position <@ carrier.positions)
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job)) FROM carried GROUP BY key;
END $$;
COMMENT ON FUNCTION jobs_with_rows IS 'The jobs that had sent each of these rows by this time. Once a row was refused and has left again, only the later job counts.';
REVOKE ALL ON FUNCTION jobs_with_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION names_only_other_rows(job export_jobs, part bigint, of_query text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT bool_and(kind = 'unknown_row') FROM public.tally_named_rows(job, ARRAY[part], of_query) WHERE kind <> 'group') IS TRUE
           AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part));
END $$;
COMMENT ON FUNCTION names_only_other_rows IS 'True if the ledger shows that the job''s file had none of the rows that a part names.';
REVOKE ALL ON FUNCTION names_only_other_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_about(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
                         AND EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}');
    copies uuid[] := ARRAY(SELECT id FROM public.answers
                           WHERE answer.about_job IS NULL AND destination_id = answer.destination_id AND sha256 = answer.sha256 AND outcome = 'read'
                             AND id <> answer.id AND id IS DISTINCT FROM answer.rereads
                             -- The word may stand in the answer's name.
                             AND EXISTS (SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote));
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
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a record of rows can show a stranger.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        RETURN CASE WHEN public.names_only_other_rows(job, part.id, answer.rules ->> 'query') THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about IS 'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the file had none of its rows.';
REVOKE ALL ON FUNCTION doubt_about FROM PUBLIC;

CREATE OR REPLACE FUNCTION part_as_matched(of_answer uuid, label text, jobs uuid[], matched_by text, why_unmatched text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = of_answer AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, fitting_jobs, job_id, tied_by, why_untied)
        VALUES (of_answer, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = of_answer), label, jobs[:10],
                CASE WHEN matched_by IS NOT NULL THEN jobs[1] END, matched_by, why_unmatched)
        RETURNING id INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_as_matched IS 'Finds or creates the part for records that the host has matched itself, or has left to a person.';
REVOKE ALL ON FUNCTION part_as_matched FROM PUBLIC;

CREATE OR REPLACE FUNCTION resolve_rows(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM public.resolve_labels(part) FROM public.answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    UPDATE public.answer_rows SET result = 'received'
    WHERE ctid = ANY (ARRAY(
        SELECT other.ctid FROM public.answer_parts AS part,
             LATERAL (SELECT DISTINCT row_digest FROM public.answer_rows WHERE part_id = part.id AND result <> 'accepted' AND result = 'refused') AS refusal,
             LATERAL (SELECT ctid, part_id, is_warning FROM public.answer_rows WHERE row_digest = refusal.row_digest OFFSET 0) AS other
        WHERE answer_id = of_answer AND refusals < named_rows AND other.part_id = part.id AND other.is_warning));
END $$;
COMMENT ON FUNCTION resolve_rows IS 'Finds the rows behind the labels of an answer. A warning about a row that the same part refuses then no longer accepts it.';
REVOKE ALL ON FUNCTION resolve_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers SET notices = words FROM public.notices_in_words(of_answer) AS words WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
                       AND (outcome = 'unreadable' OR notices IS NOT NULL OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL)
                            OR EXISTS (SELECT FROM public.answer_differences WHERE answer_id = of_answer))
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
    PERFORM public.resolve_rows(of_answer);
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    UPDATE public.answer_parts SET refused_at = clock_timestamp() WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    INSERT INTO public.pending_verdicts
    SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id
    ON CONFLICT (job_id) DO UPDATE SET job_id = excluded.job_id;
END $$;
COMMENT ON FUNCTION settle_answer IS 'Asks for a new verdict on the jobs that an answer is matched to, and notes whether it needs a person.';
REVOKE ALL ON FUNCTION settle_answer FROM PUBLIC;

CREATE OR REPLACE FUNCTION tie_answer(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    untied bigint[];
BEGIN
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    untied := ARRAY(SELECT id FROM answer_parts WHERE answer_id = answer.id AND job_id IS NULL AND coalesce(number = part_number, true));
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
    UPDATE answer_parts SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason WHERE id = untied[1];
    PERFORM settle_answer(of_answer);
    RETURN 'Tied';
END $$;
COMMENT ON FUNCTION tie_answer IS 'A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A tie is never undone.';
REVOKE ALL ON FUNCTION tie_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION tie_answer TO waybill_api;

CREATE OR REPLACE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
COMMENT ON FUNCTION findings_about IS 'All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before the table has statistics.';

CREATE OR REPLACE FUNCTION tally_named_rows(job export_jobs, parts bigint[], of_query text)
RETURNS TABLE (kind text, first_refusal bigint, last_acceptance bigint, last_receipt bigint, count bigint)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' SET jit = off AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query AND known.retired_at IS NULL AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id));
BEGIN
    RETURN QUERY
    SELECT named.*, count(*)
    FROM (SELECT CASE WHEN bool_or(is_group) THEN 'group' WHEN batches = '{}' OR bool_or(place IS NULL) THEN 'row' ELSE 'unknown_row' END,
                 min(place) FILTER (WHERE result = 'refused') AS refused, max(place) FILTER (WHERE result = 'accepted') AS accepted,
                 max(place) FILTER (WHERE result = 'received') AS received
          FROM (SELECT said.*, part.place - 1 AS place FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                     LATERAL (SELECT row_digest, is_group, result FROM public.answer_rows WHERE part_id = part.id OFFSET 0) AS said
                UNION ALL
                SELECT entry.key, NULL, NULL, NULL FROM public.rows_carried_by(job) AS one
                JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))) AS every_row
          GROUP BY row_digest) AS named
    WHERE num_nonnulls(refused, accepted, received) > 0 GROUP BY 1, 2, 3, 4;
END $$;
COMMENT ON FUNCTION tally_named_rows IS 'Counts the rows and groups that these parts name, by the positions of the parts that refuse, accept and receive them. Only a ledger can show that the job''s file did not have a row.';
REVOKE ALL ON FUNCTION tally_named_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION facts_for_verdicts() RETURNS TABLE (job uuid, earlier jsonb, facts jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    sent export_jobs;
BEGIN
    FOR job IN SELECT job_id FROM pending_verdicts ORDER BY job_id FOR UPDATE SKIP LOCKED LOOP
        PERFORM pg_advisory_xact_lock(hashtextextended(job::text, 71));
        SELECT * INTO sent FROM export_jobs WHERE id = job;
        earlier := (SELECT to_jsonb(one) || jsonb_build_object('refusals', coalesce(refusals, refused_rows + refused_groups))
                    FROM job_answers AS one WHERE job_id = job);
        WITH report AS (
            SELECT (part).id, dense_rank() OVER (ORDER BY listed_at) AS seen_at, (part).file_result, coalesce(accepts_unnamed_rows, false) AS accepts_unnamed_rows,
                   rules ->> 'query' AS query, rules ? 'reads_returns' AS lists_returns, named.*,
                   EXISTS (SELECT FROM answer_parts WHERE answer_id = tied.answer_id AND grouped_by = 'unclear') AS is_incomplete,
                   jsonb_build_object('total', (part).counted_rows, 'accepted', (part).counted_accepted, 'pending', (part).counted_pending,
                                      'refused', (part).counted_refused) AS counts
            FROM parts_of_job(job) AS tied, LATERAL (SELECT rules FROM answers WHERE id = tied.answer_id OFFSET 0) AS answer, LATERAL (
                SELECT count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND NOT is_group) AS refused_rows,
                       count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND is_group) AS refused_groups,
                       count(*) FILTER (WHERE result = 'received') > 0 AS names_pending
                FROM answer_rows WHERE part_id = (part).id AND result <> 'accepted') AS named)
        SELECT jsonb_build_object('rows', sent.row_count, 'is_replacement', sent.replaces_job_id IS NOT NULL, 'reports', coalesce(reports, '[]'),
                                  'named', ARRAY(SELECT to_jsonb(one) FROM tally_named_rows(sent, parts, query) AS one))
        INTO facts
        FROM (SELECT jsonb_agg(report ORDER BY seen_at, id) AS reports, array_agg(id ORDER BY seen_at, id) AS parts,
                     (array_agg(query ORDER BY seen_at DESC))[1] AS query FROM report) AS sorted;
        RETURN NEXT;
    END LOOP;
END $$;
COMMENT ON FUNCTION facts_for_verdicts IS 'What the answers say of each job that awaits a verdict. Its locks keep that true until the transaction ends.';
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
        INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (job.tenant_id, job.destination_id, owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL
        DO UPDATE SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- Otherwise only a host that fetches answers does this, and a person can record one where there is no reader.
    PERFORM request_answer_looks() WHERE answers_added_by(of_job) IS NOT NULL;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL AND earlier.result IS DISTINCT FROM now.result AND (job.status = 'Completed') = (now.result = 'refused') THEN
        PERFORM announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END);
    END IF;
    PERFORM announce('job.answered', job.tenant_id, job.destination_id, job.id, jsonb_build_object(
        'delivery_key', job.delivery_key, 'answer', now.answer_id, 'result', now.result, 'rows', job.row_count,
        'accepted_rows', now.accepted_rows, 'refused_rows', now.refused_rows,
        'summary', CASE WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0 THEN
                       to_char(now.accepted_rows, 'FM999,999,999,999') || ' of ' || to_char(job.row_count, 'FM999,999,999,999') || ' accepted' END));
END $$;
COMMENT ON FUNCTION record_verdict IS 'Stores and announces the host''s verdict, but only for a job that awaits one.';
REVOKE ALL ON FUNCTION record_verdict FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION take_login_turn(destination uuid, who uuid, presented bytea, seconds float8,
                                OUT admitted boolean, OUT refused jsonb, OUT refused_for text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal stands while its destination needs attention. Whoever was refused needs a few seconds to record that.
    SELECT login.refusal, CASE WHEN member.id <> destination AND member.attention_since IS NOT NULL THEN member.id::text END
    INTO refused, refused_for
    FROM destinations AS member
    JOIN logins AS login ON login.destination_id = member.id
    WHERE lower(member.endpoint) = account AND login.refusal IS NOT NULL
      AND (member.id = destination OR login.credentials = presented)
      AND (member.attention_since IS NOT NULL OR login.refused_at > clock_timestamp() - interval '15 seconds')
    ORDER BY member.id = destination DESC
    LIMIT 1;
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
COMMENT ON FUNCTION take_login_turn IS 'Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead, and with the other destination that must be resumed first, if there is one.';
REVOKE ALL ON FUNCTION take_login_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_login_turn TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION end_login_turn(destination uuid, who uuid, presented bytea, refused jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- With this lock, nobody sees the turn free without also seeing the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = refused,
        cause = CASE WHEN refused IS NULL THEN cause ELSE (SELECT lower(endpoint) FROM destinations WHERE id = destination) || encode(presented, 'hex') END,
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
COMMENT ON FUNCTION forget_refused_login IS 'Allows a new login when a person resumes the destination, or when another of our sessions turns out to have caused the refusal.';
REVOKE ALL ON FUNCTION forget_refused_login FROM PUBLIC;

CREATE OR REPLACE FUNCTION same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean) LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
COMMENT ON FUNCTION same_refusal IS 'The destinations that wait for the same refused login as this one, which is among them.';
REVOKE ALL ON FUNCTION same_refusal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_refusal TO waybill_api;

CREATE OR REPLACE FUNCTION readers_of_source(of_destination uuid, of_query text) RETURNS TABLE (destination uuid, query text, address text) LANGUAGE sql STABLE AS $$
    WITH reader AS MATERIALIZED (
        -- A relative path begins in its bundle.
        SELECT destination_id, part[1] AS query, concat_ws(' ', part[2], value, CASE WHEN part[2] = 'url_file' AND value !~ '^"?/' THEN partner END) AS address
        FROM destination_versions JOIN destinations ON id = destination_id, jsonb_each_text(description),
             regexp_match(CASE WHEN key LIKE 'queries.%.url%' THEN key END, '^queries\.(.+)\.(url|url_file|url_env)$') AS part
        WHERE in_force_since IS NOT NULL AND part IS NOT NULL)
    SELECT * FROM reader WHERE address = (SELECT address FROM reader WHERE destination_id = of_destination AND query = of_query)
$$;
COMMENT ON FUNCTION readers_of_source IS 'The queries that have the same url_file or url_env as this one, which is among them. A url is stored as a digest that no two destinations share.';
REVOKE ALL ON FUNCTION readers_of_source FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH reader AS MATERIALIZED (
        SELECT DISTINCT destination, address FROM readers_of_source(of_destination, of_query)
        WHERE version = (SELECT digest FROM destination_versions WHERE destination_id = of_destination AND in_force_since IS NOT NULL)),
    stopped AS (
        UPDATE destinations SET attention_since = clock_timestamp(), attention_why = why
        WHERE id = ANY (ARRAY(SELECT id FROM destinations WHERE id IN (SELECT destination FROM reader) AND enabled AND attention_since IS NULL
                              ORDER BY id FOR NO KEY UPDATE))
        RETURNING id)
    INSERT INTO logins (destination_id, cause) SELECT id, 'source ' || address FROM stopped JOIN reader ON destination = id
    ON CONFLICT (destination_id) DO UPDATE SET cause = excluded.cause
$$;
COMMENT ON FUNCTION note_refused_source IS 'Stops all destinations that share a source whose login was refused, so that none tries it again.';
REVOKE ALL ON FUNCTION note_refused_source FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE OR REPLACE FUNCTION put_version_in_force(own_host text, own_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own destination_versions := add_version(version);
    former destination_versions;
    -- The files changed under this host, or since the last process that read its directory.
    is_edit boolean := occasion = 'edit' OR (occasion = 'start' AND EXISTS (
        SELECT FROM served_versions WHERE destination_id = own.destination_id AND directory = own_directory AND digest <> own.digest));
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
    -- An older version that only fills in for absent hosts stays older, so that they take over again when they return.
    UPDATE destination_versions
    SET in_force_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = own.destination_id AND digest = own.digest;
    PERFORM follow_receiver(own, former);

    -- The row in destinations keeps the highest revision, so its trigger does not see the schedules of a lower one.
    PERFORM follow_schedules(own.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not come back merely because that version's hosts are away. Other
    -- schedules may have exported its rows since, so it waits for a person, as it does after a restore.
    UPDATE schedules SET known_system = 0
    WHERE destination_id = own.destination_id AND returned_at = this_transaction
      AND (SELECT chosen_at FROM destination_versions WHERE destination_id = own.destination_id AND digest = own.digest) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = own.destination_id AND removed_at = this_transaction ORDER BY name);

    -- Jobs and open periods from before the upgrade belong to the revision that the database had then.
    IF own.revision = (SELECT revision FROM destinations WHERE id = own.destination_id) THEN
        UPDATE scheduled_jobs SET query_digest = own.query_digest
        WHERE destination_id = own.destination_id AND query_digest IS NULL AND coalesce(revision_at_upgrade = own.revision, true);
        UPDATE open_periods SET query_digest = own.query_digest WHERE destination_id = own.destination_id AND query_digest IS NULL;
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
COMMENT ON FUNCTION put_version_in_force IS 'Makes a version the one in force, and writes what changed to the audit. It returns that text and the schedules that were removed.';
REVOKE ALL ON FUNCTION put_version_in_force FROM PUBLIC;
GRANT EXECUTE ON FUNCTION put_version_in_force TO waybill_worker;

CREATE OR REPLACE FUNCTION announce_contradiction(job uuid, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id,
                     jsonb_build_object('status', status, 'delivery_key', delivery_key, 'why', why))
    FROM export_jobs WHERE id = job AND NOT was_misread(job, why);
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
REVOKE ALL ON FUNCTION announce_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;

CREATE OR REPLACE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (SELECT expected_file_name FROM export_jobs WHERE id = event.job_id)) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS 'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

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
    SELECT DISTINCT 'rows_to_follow', keyed.id, format('owed rows of the query "%s"', query), NULL::text, false
    FROM keyed JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
    JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
    WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1)
    UNION ALL
    SELECT 'no_balance', id, 'its rows are not balanced', NULL, false FROM keyed WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'its next file', fault, is_certain
    FROM query_faults() JOIN destinations ON id = destination_id WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'its last build', note, notes.kind <> 'source_in_doubt'
    FROM source_notes AS notes JOIN destinations ON id = destination_id WHERE NOT is_retired(id);
END $$;
COMMENT ON FUNCTION row_findings IS 'What the doctor says about rows and sources, apart from the problems of single files.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION rows_awaiting_file(destination uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT known.id AS ledger, query, batch.scope_digest, batch.kind = 'balance' AS is_found_by_balance,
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
            'has_job', EXISTS (
                SELECT FROM export_jobs AS job
                WHERE destination_id = destination AND status IN ('Queued', 'Running')
                  AND coalesce(not_before <= statement_timestamp(), true)
                  AND NOT EXISTS (SELECT FROM jsonb_each_text(selected.scope) WHERE value <> job.scope ->> key)),
            'backlogs', coalesce(latest.backlogs, '{}'))), '[]')
        FROM waiting, LATERAL (
            SELECT array_agg(job_id ORDER BY id DESC) AS jobs,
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
    has_several_tenants boolean := (SELECT count(DISTINCT coalesce(tenant_name, tenant_id::text)) > 1 FROM destinations);
    can_balance boolean := NOT installation_is_held() AND EXISTS (
        SELECT FROM hosts
        WHERE 'worker' = ANY (roles) AND stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds');
BEGIN
    RETURN QUERY
    SELECT jsonb_build_object(
        'id', id, 'name', name, 'tenant', tenant_id, 'now', statement_timestamp(),
        'tenant_name', CASE WHEN has_several_tenants THEN coalesce(tenant_name, tenant_id::text) END,
        'is_enabled', enabled, 'is_retired', NOT enabled AND is_retired(id),
        'job_due_since', (SELECT min(greatest(created_at, not_before)) FROM export_jobs
                          WHERE NOT enabled AND destination_id = one.id AND status = 'Queued'),
        'expected', (SELECT definition FROM expected_files WHERE destination_id = one.id),
        'owed', CASE WHEN rules ? 'rows' THEN rows_awaiting_file(id) ELSE '[]' END,
        'balance', (
            SELECT jsonb_build_object(
                'why_incomplete', why_incomplete, 'can_start', can_balance AND why_rows_wait(one.id) IS NULL,
                'awaited_since', coalesce(ended_at, greatest(first.began_at, (
                    SELECT max(in_force_since) FROM destination_versions WHERE destination_id = one.id))))
            FROM row_records AS known
            CROSS JOIN LATERAL (SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1) AS first
            LEFT JOIN row_balances USING (destination_id)
            WHERE destination_id = one.id AND retired_at IS NULL AND send <> 'all' AND rules -> 'rows' ? 'balance_seconds'
            ORDER BY first.began_at LIMIT 1),
        'unanswered', CASE WHEN rules ? 'answers' THEN long_unanswered_files(id) ELSE '{}' END)
    FROM destinations AS one WHERE coalesce(tenant_id = ANY (tenants), true) AND coalesce(id = ANY (wanted), true)
    ORDER BY name, id;
END $$;
COMMENT ON FUNCTION condition_facts IS 'The facts about each of these destinations. A null array stands for all.';
REVOKE ALL ON FUNCTION condition_facts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION condition_facts
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL, destinations)::findings
        FROM jsonb_to_recordset(all_found) AS one ("check" text, subject text, finding text, advice text, destinations uuid[]));
    shrunk bigint[];
    added record;
    joined bigint;
BEGIN
    PERFORM lock_incidents();
    WITH gone AS (
        DELETE FROM findings
        WHERE (check_name, subject) IN (SELECT check_name, subject FROM findings EXCEPT SELECT check_name, subject FROM unnest(present))
        RETURNING incident_id)
    SELECT array_agg(DISTINCT incident_id) INTO shrunk FROM gone;
    UPDATE findings AS known SET finding = changed.finding, destinations = changed.destinations
    FROM (SELECT check_name, subject, finding, destinations FROM unnest(present)
          EXCEPT SELECT check_name, subject, finding, destinations FROM findings) AS changed
    WHERE (known.check_name, known.subject) = (changed.check_name, changed.subject);
    FOR added IN
        SELECT check_name, jsonb_agg(subject) AS subjects
        FROM (SELECT check_name, subject FROM unnest(present) EXCEPT SELECT check_name, subject FROM findings) AS unknown
        GROUP BY check_name
    LOOP
        -- An incident whose findings are all gone does not lend its age to a new one.
        SELECT id INTO joined FROM incidents
        WHERE tenant_id IS NULL AND cause = added.check_name AND announced IS NULL AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why) SELECT check_name, advice FROM unnest(present) WHERE check_name = added.check_name LIMIT 1
            RETURNING id INTO joined;
        END IF;
        INSERT INTO findings SELECT check_name, subject, finding, advice, joined, destinations FROM unnest(present) WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- "Ends tomorrow" that turns into "has ended" is no reason for an all-clear.
        UPDATE incidents SET successor_id = joined, announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk) OR successor_id = ANY (shrunk)) AND cause = added.check_name AND announced IS NOT NULL;
    END LOOP;
END $$;
COMMENT ON FUNCTION record_findings IS 'Makes these the findings on record. Each new one joins an incident of its check that is not announced yet.';
REVOKE ALL ON FUNCTION record_findings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_findings TO waybill_recovery;

CREATE OR REPLACE FUNCTION answer_due_at(destination uuid, of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(sent_at + period) FROM answer_waits(destination, of_job)
            WHERE lacks_answer AND sent_at >= began_at);
END $$;
COMMENT ON FUNCTION answer_due_at IS 'When the first answer that a job still lacks is due. It is null if it lacks none.';
REVOKE ALL ON FUNCTION answer_due_at FROM PUBLIC;

CREATE OR REPLACE FUNCTION mark_overdue_answers() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
    since timestamptz;
    until timestamptz;
BEGIN
    SELECT destination_id, coalesce(overdue_noted_until, began_at) INTO destination, since FROM answer_folders
    WHERE coalesce(overdue_noted_until, began_at) < statement_timestamp() - interval '1 day' AND NOT installation_is_held()
    ORDER BY 2 LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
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
COMMENT ON FUNCTION long_unanswered_files IS 'The keys of the four newest files whose answer is more than a week overdue.';
REVOKE ALL ON FUNCTION long_unanswered_files FROM PUBLIC;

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
END $$;
COMMENT ON FUNCTION delivery_state IS 'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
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
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue', 'rows_refused') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS 'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its job. It changes no job.';
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

CREATE OR REPLACE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
COMMENT ON FUNCTION latest_contradiction IS 'The sentence with which evidence against a job''s outcome was last announced.';
REVOKE ALL ON FUNCTION latest_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_api, waybill_corrector, waybill_reader, waybill_recovery;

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
      AND NOT was_misread(one.id, events.detail ->> 'why')
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    -- A refused file of a set whose rows are sent again must not hide a refusal of another file.
    ORDER BY cardinality(keys) > 1 AND was_released_whole(one.id), events.id DESC LIMIT 1;
    IF FOUND AND NOT (cardinality(keys) > 1 AND was_released_whole(job)
                      AND EXISTS (SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = ANY (keys) AND has_open_refusals(id))) THEN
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

CREATE OR REPLACE FUNCTION troubled_pieces(run export_jobs, most integer) RETURNS TABLE (job uuid, delivery_key text, name text, state text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 5 AS $$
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
GRANT EXECUTE ON FUNCTION troubled_pieces TO waybill_api, waybill_corrector, waybill_reader;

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
        WHEN pieces_owe_rows(run) THEN 'rows_to_follow'
        WHEN pieces -> 'unsent' <> '0' OR EXISTS (
            SELECT FROM export_jobs AS piece WHERE piece_of = run AND (
                SELECT true FROM problems AS one WHERE tenant_id = tenant AND delivery_key = piece.delivery_key
                                                   AND closed_as = 'dismissed' AND one.state = 'contradicted' LIMIT 1)) THEN 'dismissed'
        ELSE state END;
END $$;
COMMENT ON FUNCTION state_with_pieces IS 'The state of a delivery on a line that also stands for its pieces. Their problems are their own, so delivery_state leaves them out.';
REVOKE ALL ON FUNCTION state_with_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_with_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION why_rows_wait(destination uuid) RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM row_records AS known, wait_of_record(known) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
END $$;
COMMENT ON FUNCTION why_rows_wait IS 'What a person must say about a destination''s records before any of its jobs starts.';
REVOKE ALL ON FUNCTION why_rows_wait FROM PUBLIC;
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION packed_rows(batch bigint, chunk integer, positions int4multirange) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT replace(encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'), E'\n', '')
            FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk AND position <@ positions);
END $$;
COMMENT ON FUNCTION packed_rows IS 'Some entries of a batch, in Base64. A row takes 28 bytes: the digests of its key and its values, and its position.';
REVOKE ALL ON FUNCTION packed_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    carried int4multirange := (SELECT positions FROM export_jobs AS job, rows_carried_by(job) WHERE id = named AND batch_id = batch);
BEGIN
    RETURN format('{"rows":"%s","amounts":[%s]%s}',
        packed_rows(batch, chunk, carried),
        (SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',') FROM row_amounts
         WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried),
        (SELECT ',"labels":"' || replace(encode(string_agg(uuid_send(label) || int8send(file) || int4send(position) || int4send(member), ''), 'base64'), E'\n', '') || '"'
         FROM row_labels WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried));
END $$;
COMMENT ON FUNCTION journal_rows IS 'One part of a file''s rows, as JSON. A label takes 32 bytes.';
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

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
        'events', ARRAY(SELECT one FROM export_attempt_events AS one WHERE job_id = job.id AND attempt_id = job.attempt_id ORDER BY id),
        'requests', ARRAY(SELECT one FROM idempotency_keys AS one
                          WHERE answer ->> 'job' = job.id::text AND operation IN ('create', 'job.resend', 'action.resend', 'destination.run_now')),
        'name', (SELECT one FROM final_name_uses AS one WHERE job_id = job.id),
        'turn', (SELECT one FROM turns AS one WHERE original_job_id = job.id),
        'content', (SELECT one FROM content_digests AS one WHERE job_id = job.id),
        'reference', (SELECT reference FROM file_references WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256));
    IF job.status <> 'Delivering' THEN
        written := written || jsonb_build_object(
            'cancellations', ARRAY(SELECT one FROM cancellation_requests AS one WHERE tenant_id = job.tenant_id AND job_id = job.id));
    END IF;
    IF job.occurrence IS NOT NULL OR job.replaces_job_id IS NOT NULL THEN
        written := written || coalesce((
            SELECT jsonb_build_object('scheduled', bound, 'schedule', (
                       SELECT jsonb_build_object('name', name, 'scope', definition -> 'scope', 'first_start', first_start,
                                                 'definition', sha256(convert_to(definition::text, 'UTF8')))
                       FROM schedules WHERE chain = bound.chain))
            FROM scheduled_jobs AS bound WHERE job_id = job.id), '{}');
    END IF;
    IF coalesce(kept.upload_id, delivery.upload_id) IS NOT NULL THEN
        written := written || jsonb_build_object(
            'kept', kept,
            'sizes', (SELECT sizes FROM member_sizes WHERE job_id = job.id),
            'uploads', ARRAY(SELECT one FROM uploads AS one
                             WHERE id = ANY (ARRAY[delivery.upload_id, kept.upload_id, kept.clear_upload_id, kept.rows_upload_id])));
    END IF;
    RETURN written;
END $$;
COMMENT ON FUNCTION journal_job IS 'A job with the rows of other tables that belong to it, but without the content of its file.';
REVOKE ALL ON FUNCTION journal_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id), coalesce(jsonb_agg(jsonb_build_object(
               'job', coalesce(job.id, line), 'attempt', line, 'part', 'request', 'at', recorded_at,
               'content', jsonb_build_object('entry', entry, 'destination', destination.id, 'key', job.delivery_key,
                                             'write_off', CASE WHEN action IN ('write_off_rows', 'resend_rows') THEN journal_write_off(entry.detail) END,
                                             'run', CASE WHEN job.occurrence IS NOT NULL AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                                                         THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name' END)) ORDER BY entry.id)
           FILTER (WHERE action IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows') OR origin IS NOT NULL AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore') AND CASE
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
    -- A call takes at most ten megabytes of rows.
    FROM (SELECT (one).* FROM (SELECT one, sum(upper(positions) - lower(positions)) OVER (ORDER BY id) AS rows
                               FROM audit AS one, CAST(CASE WHEN action IN ('write_off_rows', 'resend_rows') THEN detail ->> 'positions' END AS int4multirange) AS positions
                               WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal) ORDER BY id LIMIT 5000) AS next
          WHERE coalesce(rows, 0) <= 250000) AS entry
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
        WHERE part = 'request' AND action NOT IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows') AND recorded_at > last_acceptance())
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
        -- Its rows are written off again, and no job of it can still be sent.
        WHEN action IN ('row.skip', 'row.decide', 'job.give_up') AND NOT coalesce(status IN ('Queued', 'Running'), is_scheduled) THEN (
            SELECT bool_and(is_returned) FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS noted
            WHERE part = 'request' AND noted.action = 'write_off_rows' AND noted.target = destination::text AND noted.actor = (entry).actor
              AND noted.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes'
              AND noted.detail -> 'reason' = (entry).detail -> 'reason'
              AND coalesce((entry).detail #>> '{stated,rows}', 'written_off') = 'written_off') IS NOT TRUE
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- If a later file has taken released rows, to release them again would send them twice. The journals of 0.4.0 lack these rows.
        WHEN action = 'row.release' THEN (
            SELECT CASE WHEN EXISTS (SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
                                     WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at)
                        THEN bool_and(is_withheld) IS TRUE ELSE bool_or(is_withheld) IS NOT FALSE END
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS noted, journaled_rows(content -> 'write_off') AS one,
                 coalesce((holder_of_row(one.key)).began_at < noted.recorded_at, false) AS is_withheld
            WHERE part = 'request' AND noted.action = 'resend_rows' AND noted.target = destination::text AND noted.detail -> 'reason' = (entry).detail -> 'reason'
              AND noted.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes')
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
        SELECT one.* FROM journal_lines AS one,
             coalesce(fenced_at, CASE WHEN content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows') THEN (content #>> '{entry,recorded_at}')::timestamptz END) AS at
        WHERE part IN ('publish', 'request') AND NOT is_returned AND at > last_acceptance() ORDER BY at
    LOOP
        BEGIN
            PERFORM CASE line.part WHEN 'publish' THEN return_delivery(line) ELSE return_write_off(line) END;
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
COMMENT ON FUNCTION return_deliveries IS 'Puts the publishes and write-offs that were handed in on record, and says for each attempt that stays out why it does.';
REVOKE ALL ON FUNCTION return_deliveries FROM PUBLIC;

CREATE OR REPLACE FUNCTION return_journaled() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    waiting bigint := (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned);
BEGIN
    IF waiting > 0 OR EXISTS (SELECT FROM journal_lines WHERE part = 'request' AND content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows') AND NOT is_returned) THEN
        PERFORM lock_for_recovery();
        PERFORM return_deliveries() WHERE installation_is_held();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
COMMENT ON FUNCTION return_journaled IS 'Puts the publishes that were handed in on record, and counts them. Their keys, numbers, runs and rows then bind a person''s statements.';
REVOKE ALL ON FUNCTION return_journaled FROM PUBLIC;
GRANT EXECUTE ON FUNCTION return_journaled TO waybill_corrector;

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
    PERFORM return_unfinished_releases();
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
        'written_off_rows', (SELECT count(*) FROM journal_lines, journaled_rows(content -> 'write_off')
                             WHERE part = 'request' AND is_returned AND content #>> '{entry,action}' = 'write_off_rows'),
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

CREATE OR REPLACE FUNCTION return_entries(own row_batches, content jsonb) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place) INTO keys, digests, places FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- A row leaves after it has arrived only if a person has released it, or under `changes` if its values differ.
    PERFORM release_rows(own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows have left again.')
    FROM unnest(keys, digests) AS one (key, digest),
         LATERAL (SELECT batch_id FROM row_entries WHERE key = one.key AND is_current
                                                     AND (own.send = 'once' OR (own.send = 'changes' AND digest = one.digest)) LIMIT 1) AS entry
    WHERE own.kind <> 'skip'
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

CREATE OR REPLACE FUNCTION return_ledger(destination uuid, written jsonb) RETURNS row_records LANGUAGE plpgsql AS $$
DECLARE
    was row_records := jsonb_populate_record(NULL::row_records, written);
    known row_records;
BEGIN
    -- A ledger that is newer than the backup was made again, with another secret.
    SELECT * INTO known FROM row_records AS one
    WHERE destination_id = destination
      AND (secret = was.secret OR ((query, row_key) = (was.query, was.row_key) AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = one.id)))
    ORDER BY secret = was.secret DESC LIMIT 1;
    UPDATE row_records
    SET (secret, receiver, sources, key_type, checked_since, scopes_past_purge, lacks_earlier_files, question)
      = (was.secret, was.receiver, was.sources, was.key_type, greatest(was.checked_since, CASE WHEN secret = was.secret THEN checked_since END),
         was.scopes_past_purge, was.lacks_earlier_files, CASE WHEN question = 'takeover' THEN question END)
    WHERE id = known.id;
    RETURN known;
END $$;
COMMENT ON FUNCTION return_ledger IS 'Finds the ledger that a journal describes, and gives it the state that it had then. Null if there is none.';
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
    SELECT * INTO own FROM row_batches WHERE job_id = taken.job_id AND attempt_id = taken.attempt_id AND record_id = known.id AND began_at = taken.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, counts_debts, period_end, max_rows)
        VALUES (known.id, 'file', taken.job_id, taken.attempt_id, taken.send, taken.began_at, taken.scope_digest, taken.since, taken.counts_debts,
                taken.period_end, taken.max_rows)
        RETURNING * INTO own;
    END IF;
    IF own.built_at IS NULL THEN
        -- The backup may have caught the build halfway.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = own.id RETURNING key) SELECT array_agg(key) INTO keys FROM begun;
        DELETE FROM row_amounts WHERE batch_id = own.id;
        PERFORM choose_current(keys), follow_debts(known.id, keys);
        -- Without covers_until, the next query reaches back to the backup. So it finds the rows of lost files that never left.
        UPDATE row_batches
        SET (covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_debts, source_time, is_whole)
          = (NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left, taken.rows_dropped,
             has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole)
        WHERE id = own.id RETURNING * INTO own;
        PERFORM add_debts(own, array_agg((debt ->> 0)::uuid), array_agg((debt ->> 1)::bigint), 'due') FROM jsonb_array_elements(written -> 'debts') AS debt;
    END IF;
    INSERT INTO row_files SELECT upload_id, own.id, positions FROM jsonb_populate_recordset(NULL::row_files, written -> 'files')
    WHERE EXISTS (SELECT FROM uploads WHERE id = upload_id) ON CONFLICT DO NOTHING;
    PERFORM return_entries(own, content) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts);
    RETURN CASE WHEN cardinality(parts) = (SELECT count(*) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts))
                 -- The journals may lack a write-off, and those of 0.4.0 have none.
                 AND (written ->> 'last_skip' IS NULL OR EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND built_at >= (written ->> 'last_skip')::timestamptz))
                 -- If a journal comes late, an older version of a row has just taken the place of a newer one.
                 AND NOT (own.send = 'changes' AND EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND coalesce(built_at, 'infinity') > job.publish_intended_at
                                                AND began_at > job.publish_intended_at AND kind = 'file'))
                THEN known.id END;
END $$;
COMMENT ON FUNCTION return_batch IS 'Puts one of journal_batches on record. It returns the id of the record, unless that record still lacks something.';
REVOKE ALL ON FUNCTION return_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION journal_write_off(noted jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object('batch', batch, 'record', known, 'rows', coalesce(packed_rows(batch.id, lower(positions) >> 14, positions), ''))
    FROM row_batches AS batch JOIN row_records AS known ON known.id = record_id, CAST(noted ->> 'positions' AS int4multirange) AS positions
    WHERE batch.id = (noted ->> 'batch')::bigint
$$;
COMMENT ON FUNCTION journal_write_off IS 'What a journal keeps of an entry that note_write_off has made.';
REVOKE ALL ON FUNCTION journal_write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION write_offs_await_journal(OUT is_awaited boolean, OUT has_worker boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT EXISTS (SELECT FROM audit WHERE id > (SELECT max(audit_copied_to) FROM journals) AND action = 'write_off_rows'),
           EXISTS (SELECT FROM hosts WHERE 'worker' = ANY (roles) AND stopped_at IS NULL AND seen_at > statement_timestamp() - interval '1 minute')
$$;
COMMENT ON FUNCTION write_offs_await_journal IS 'Whether a write-off is in no journal yet, and whether a host is running that will copy it.';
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
        FROM journaled_rows(written), holder_of_row(key) AS holder WHERE holder.kind = 'skip' AND holder.began_at < entry.recorded_at HAVING count(*) > 0;
        RETURN;
    END IF;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, began_at, built_at, is_open, rows_read, rows_taken, since, scope_digest)
    SELECT known.id, 'skip', entry.actor, entry.detail ->> 'reason', was.send, entry.recorded_at, entry.recorded_at, false,
           was.rows_read, count(*), was.since, was.scope_digest
    FROM journaled_rows(written) RETURNING * INTO own;
    PERFORM return_entries(own, written);
END $$;
COMMENT ON FUNCTION return_write_off IS 'Records the rows of a lost write-off as skipped, or undoes that as a person did, unless its ledger no longer exists.';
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

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[]) RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid)
LANGUAGE plpgsql STABLE SET enable_hashjoin = on SET work_mem = '32MB' SET enable_seqscan = off AS $$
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
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed'
                                  AND NOT was_misread(job_id, detail ->> 'why'))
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
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz, watermark(of_record, scope),
           least(next, greatest(clock_timestamp() - reach, clear_of_purge(known)))
    FROM delivered_until(of_record, scope) AS next RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS 'Begins the balance of one query with one scope. Null while the record waits for a person.';
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION balance_rows(named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
                             OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE WHEN is_ordinary THEN 'due'
                        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure' ELSE 'late' END;
    owed_places integer[];
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               -- A row whose values are unchanged has the amount with which it was sent.
               job IS NOT NULL AND standing <> 'owed' AND digest IS DISTINCT FROM digests[place] AND cardinality(amounts) > 0 AS needs_ledger,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL OR coalesce(own.send = 'changes' AND digest <> digests[place] AND built_at < own.began_at
                                            AND (standing = 'delivered' OR NOT has_come_back(
                                                keys[place], (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current))), false) AS is_new
        FROM standing_of_rows(keys)),
    priced AS MATERIALIZED (
        SELECT one.*, CASE WHEN needs_ledger THEN (
                   SELECT (SELECT sent FROM row_amounts AS sent WHERE batch_id = entry.batch_id AND position = entry.position)
                   FROM row_entries AS entry WHERE key = keys[place] AND is_current) END AS sent
        FROM (SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings, array_agg(differs) AS differences, array_agg(needs_ledger) AS needs
              FROM (SELECT * FROM judged ORDER BY place) AS sorted) AS listed,
             unnest(standings, differences, needs, amounts, currencies) WITH ORDINALITY AS one (standing, differs, needs_ledger, amount, currency, place))
    SELECT ARRAY(SELECT place FROM judged WHERE is_new),
           ARRAY(SELECT place FROM judged
                 WHERE is_new OR CASE WHEN standing <> 'delivered' THEN EXISTS (SELECT FROM findings_about(keys[place]) WHERE result = 'refused') END), (
        SELECT jsonb_agg(tally) FROM (
            SELECT standing, CASE WHEN needs_ledger AND standing <> 'owed' THEN (sent).currency ELSE currency END AS currency, count(*) AS rows,
                   sum(CASE WHEN needs_ledger AND standing <> 'owed' THEN (sent).amount ELSE amount END)::text AS sum,
                   count(*) FILTER (WHERE differs AND own.send = 'once' AND standing IN ('delivered', 'written_off')) AS with_other_values
            FROM priced GROUP BY 1, 2) AS tally), (
        SELECT coalesce(jsonb_object_agg(place, ARRAY[(sent).amount::text, (sent).currency]), '{}') FROM priced
        WHERE standing <> 'on_its_way' AND (sent).amount IS NOT NULL AND ((sent).amount, (sent).currency) IS DISTINCT FROM (amount, currency))
    INTO owed_places, found_places, tallies, changed_amounts;
    IF owed_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(owed_places) AS place;
    UPDATE row_debts SET seen_by = named, is_missing = false, why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS 'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run would return them. found_places are the owed and the refused rows.';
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
    SELECT CASE WHEN own.since < checked_since THEN 'unsure' ELSE 'late' END INTO reason FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    SELECT array_agg(key), array_agg(digests[place]) INTO unsent, versions FROM verdicts_on_offer(own, keys, digests) AS one
    WHERE verdict IN ('take', 'defer') AND coalesce((SELECT why = 'late' FROM row_debts WHERE key = one.key), true);
    IF unsent IS NULL THEN
        RETURN '{}';
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_debts)
    VALUES (own.record_id, 'balance', own.send, false, own.scope_digest, own.period_end, own.since, own.since, clock_timestamp(), true)
    RETURNING * INTO report;
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT span_of(report)), digest, reason, report.id FROM unnest(unsent, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE SET digest = excluded.digest;
    RETURN unsent;
END $$;
COMMENT ON FUNCTION report_old_rows IS 'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and records them as a balance would.';
REVOKE ALL ON FUNCTION report_old_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION name_rows(named bigint, names jsonb) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(names -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND result = 'refused' AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> names -> row_digest::text);
END $$;
COMMENT ON FUNCTION name_rows IS 'Stores the keys that a balance has found: of owed rows, and of refused rows that the partner names by a label.';
REVOKE ALL ON FUNCTION name_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION name_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION record_balance(destination uuid, queries text, said text, failed boolean, batches bigint[], not_run text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Whatever the record had forgotten within this reach is an unsure debt now.
    UPDATE row_records AS known SET checked_since = reached.horizon
    FROM (SELECT record_id, max(horizon) AS horizon FROM row_batches WHERE id = ANY (batches) AND built_at IS NOT NULL GROUP BY record_id) AS reached
    WHERE known.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last VALUES (destination, clock_timestamp() + interval '1 day', queries, clock_timestamp(), said, failed, not_run)
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at, sentence = said, has_failed = failed,
        why_incomplete = not_run;
END $$;
COMMENT ON FUNCTION record_balance IS 'Keeps the result of a destination''s balance.';
REVOKE ALL ON FUNCTION record_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION was_released_whole(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted');
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (SELECT coalesce(NOT bool_or(is_current AND is_refused_in((SELECT written_off_parts(of_job)), entry.key) IS NOT TRUE)
                            AND bool_and((SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)), false)
            FROM export_jobs AS job, rows_carried_by(job) AS carried, row_batches AS batch,
                 LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0) AS entry
            WHERE job.id = of_job AND job.status = 'Completed' AND batch.id = carried.batch_id AND batch.send <> 'all'
              AND EXISTS (SELECT FROM rows_carried_by(job) AS own JOIN row_batches AS one ON one.id = own.batch_id WHERE one.was_passed));
END $$;
COMMENT ON FUNCTION was_released_whole IS 'True if a person has released all rows of a delivered file since the partner last spoke against it.';
REVOKE ALL ON FUNCTION was_released_whole FROM PUBLIC;

CREATE OR REPLACE FUNCTION note_write_off(named bigint, positions int4multirange, person text, why text, is_undone boolean DEFAULT false) RETURNS void LANGUAGE sql AS $$
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, person, CASE WHEN is_undone THEN 'resend_rows' ELSE 'write_off_rows' END, destination_id::text,
           jsonb_build_object('reason', why, 'batch', named, 'positions', positions * int4multirange(int4range(chunk << 14, (chunk + 1) << 14)))
    FROM row_records AS known JOIN destinations ON destinations.id = destination_id,
         generate_series(coalesce(lower(positions), 0) >> 14, coalesce(upper(positions) - 1, 0) >> 14) AS chunk
    WHERE known.id = (SELECT record_id FROM row_batches WHERE id = named)
$$;
COMMENT ON FUNCTION note_write_off IS 'Records a write-off or skip, or the release that may undo one, in the audit, in parts of at most 16,384 rows. From there, hosts copy it to their journals.';
REVOKE ALL ON FUNCTION note_write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION write_off(of_record integer, keys uuid[], person text, words_of_person text) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    skip bigint;
BEGIN
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest)
    SELECT of_record, 'skip', person, words_of_person, send, clock_timestamp(), false, cardinality(keys), cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches WHERE id IN (SELECT batch_id FROM row_debts WHERE key = ANY (keys)) ORDER BY least(since, horizon) LIMIT 1
    RETURNING id INTO skip;
    -- A waiting file that has one of these rows must not leave any more.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, skip, row_number() OVER () - 1 FROM ended;
    PERFORM note_write_off(skip, int4multirange(int4range(0, cardinality(keys))), person, words_of_person);
END $$;
COMMENT ON FUNCTION write_off IS 'Ends these debts with a skip, so that their rows go into no file.';
REVOKE ALL ON FUNCTION write_off FROM PUBLIC;

CREATE OR REPLACE FUNCTION owed_among(keys uuid[], is_due boolean) RETURNS uuid[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(SELECT key FROM row_debts WHERE key = ANY (keys)
                   AND CASE WHEN is_due THEN why NOT IN ('late', 'unsure') ELSE needs_person AND why IN ('late', 'unsure', 'held') END)
$$;
COMMENT ON FUNCTION owed_among IS 'Those of these rows that a build may reach back for, or else those that wait for a person to send them.';
REVOKE ALL ON FUNCTION owed_among FROM PUBLIC;
GRANT EXECUTE ON FUNCTION owed_among TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION follow_receiver(own destination_versions, former destination_versions) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS known SET receiver = own.receiver
    WHERE destination_id = own.destination_id AND retired_at IS NULL
      AND (receiver IS NULL OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_record(known, NULL) IS NULL));
    -- A record from an earlier release learns its source from the next build, unless the query's address is edited before that.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- A query with a new name and new SQL may return other rows under the same keys. The next build asks.
    UPDATE row_records SET sources = '{its rows under another name and with other SQL}'
    WHERE destination_id = own.destination_id AND retired_at IS NULL AND NOT former.description ? format('queries.%s.sql', query)
      AND (SELECT bool_and(value <> own.description -> format('queries.%s.sql', query)) FROM jsonb_each(former.description)
           WHERE key LIKE 'queries.%.sql' AND NOT own.description ? key);
    -- The edit may have undone what a build had noticed. Otherwise the next build asks again.
    UPDATE row_records SET question = NULL WHERE destination_id = own.destination_id AND question <> 'takeover' AND own.digest <> former.digest;
    IF own.receiver <> former.receiver THEN
        UPDATE kept_files SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE approved_by IS NOT NULL
          AND job_id IN (SELECT id FROM export_jobs WHERE destination_id = own.destination_id AND status IN ('Queued', 'Running', 'Failed'));
    END IF;
    IF former.digest IS NULL OR own.receiver <> former.receiver THEN
        SELECT other.id INTO earlier
        FROM destinations AS new JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS its ON its.destination_id = other.id AND its.in_force_since IS NOT NULL
        WHERE new.id = own.destination_id AND new.rules ? 'rows' AND (other.name = new.name OR its.receiver = own.receiver)
          -- Two destinations may well send different rows to one folder.
          AND (NOT other.enabled OR its.query_digest = own.query_digest
               OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)))
          AND EXISTS (SELECT FROM row_records WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id))
        ORDER BY other.name = new.name DESC, its.query_digest = own.query_digest DESC, other.enabled, other.updated_at DESC LIMIT 1;
        UPDATE row_records SET question = 'takeover', question_about = earlier
        WHERE destination_id = own.destination_id AND retired_at IS NULL AND earlier IS NOT NULL AND NOT has_sent_rows(id);
    END IF;
END $$;
COMMENT ON FUNCTION follow_receiver IS 'Gives new records the receiver in force, withdraws approvals for another one, and notices a destination that takes the place of another.';
REVOKE ALL ON FUNCTION follow_receiver FROM PUBLIC;

CREATE OR REPLACE FUNCTION what_has_changed(destination uuid) RETURNS text LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE wait_of_record(known)
        WHEN 'other_receiver' THEN format('The address was %s, and is now %s.', receiver, receiver_in_force(destination))
        WHEN 'other_source' THEN format('The query %s read %s, and now reads %s.', query, sources[cardinality(sources)], question_about)
        WHEN 'other_key_type' THEN format('The key of the query %s was %s, and is now %s.', query, key_type, question_about)
        WHEN 'earlier_files' THEN 'Rows that were skipped or written off under a former key must be skipped again. Their number is '
                                  || nullif(forgotten_write_offs(destination), 0) || '.'
        WHEN 'takeover' THEN (SELECT format('The other destination is %s.', name) FROM destinations WHERE id::text = question_about) END
        || CASE WHEN record_returned_to(known) IS NOT NULL THEN ' That was in use before, so its own record goes on after either answer.' ELSE '' END
    FROM row_records AS known WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(known) = why_rows_wait(destination) LIMIT 1
$$;
COMMENT ON FUNCTION what_has_changed IS 'The facts behind the open question of a destination, in a sentence.';
REVOKE ALL ON FUNCTION what_has_changed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION what_has_changed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION same_question(destination uuid) RETURNS TABLE (other uuid, ledger integer, question text, about text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT its.destination_id, its.id, own.question, own.question_about
    FROM row_records AS own, LATERAL (
        SELECT one.* FROM readers_of_source(destination, own.query) AS reader JOIN row_records AS one ON (destination_id, one.query) = (reader.destination, reader.query)
        UNION SELECT * FROM row_records WHERE question = 'other_source' AND question_about = own.question_about) AS its
    WHERE own.destination_id = destination AND own.retired_at IS NULL AND its.retired_at IS NULL AND its.destination_id <> own.destination_id
      AND own.question = why_rows_wait(own.destination_id) AND former_record(own, own.question_about) IS NULL AND former_record(its, own.question_about) IS NULL
      AND CASE own.question WHEN 'other_source' THEN its.sources && own.sources AND own.question_about <> ALL (its.sources) AND own.sources[1] LIKE 'the database %'
                            WHEN 'other_key_type' THEN (its.row_key, its.key_type) = (own.row_key, own.key_type)
                                                       AND (its.question, its.question_about) = (own.question, own.question_about) END
      AND its.send <> 'all' AND coalesce(why_rows_wait(its.destination_id) = own.question, true)
      AND NOT EXISTS (SELECT FROM row_records WHERE destination_id = its.destination_id AND question IS NOT NULL AND question_about <> own.question_about)
$$;
COMMENT ON FUNCTION same_question IS 'The ledgers of other destinations that ask this one''s question about the same source, or will with their next build.';
REVOKE ALL ON FUNCTION same_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_question TO waybill_api;

CREATE OR REPLACE FUNCTION share_question(destination uuid, with_other uuid) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET question = same.question, question_about = about FROM same_question(destination) AS same
    WHERE id = ledger AND destination_id = with_other
$$;
COMMENT ON FUNCTION share_question IS 'Lets one of those destinations ask the question now, so that it can be answered.';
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
        FROM row_records AS known JOIN jsonb_each(queries) AS rule ON rule.value -> 'row_key' = to_jsonb(known.row_key)
        WHERE destination_id = NEW.id AND retired_at IS NULL AND NOT queries ? known.query
          AND NOT EXISTS (SELECT FROM row_records WHERE destination_id = NEW.id AND query = rule.key AND row_key = known.row_key)
        GROUP BY known.row_key HAVING count(*) = 1
    LOOP
        UPDATE row_records SET query = renamed.name WHERE destination_id = NEW.id AND query = renamed.former AND row_key = renamed.row_key;
        UPDATE row_records SET former_query = renamed.name WHERE destination_id = NEW.id AND former_query = renamed.former;
        UPDATE answers SET rules = rules || jsonb_build_object('query', renamed.name) WHERE destination_id = NEW.id AND rules ->> 'query' = renamed.former;
    END LOOP;
    UPDATE row_records SET retired_at = clock_timestamp()
    WHERE destination_id = NEW.id AND retired_at IS NULL AND queries #> ARRAY[query, 'row_key'] IS DISTINCT FROM to_jsonb(row_key);
    -- A running job may pass cutoff 2 before this commits. The backup may be older than a rule that appears during a hold.
    INSERT INTO row_records AS known (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline)
    SELECT NEW.id, rule.key, ARRAY(SELECT jsonb_array_elements_text(rule.value -> 'row_key')), rule.value ->> 'send',
           EXISTS (SELECT FROM export_jobs WHERE destination_id = NEW.id AND status IN ('Running', 'Delivering', 'Completed', 'OutcomeUnknown'))
               OR forgotten_write_offs(NEW.id) > 0,
           CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline
    FROM jsonb_each(queries) AS rule, database_history()
    ON CONFLICT (destination_id, query, row_key) DO UPDATE
    SET send = excluded.send, retired_at = NULL,
        lacks_earlier_files = known.lacks_earlier_files OR (known.retired_at IS NOT NULL AND EXISTS (
            SELECT FROM export_jobs WHERE destination_id = NEW.id AND (status = 'Running' OR delivery_authorized_at > known.retired_at)
            UNION ALL
            SELECT FROM row_records AS other JOIN row_batches ON record_id = other.id
            WHERE other.destination_id = NEW.id AND kind = 'skip' AND built_at > known.retired_at));
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_row_rules IS 'Gives each query with a row_key its record, and retires the records of the others.';

CREATE OR REPLACE FUNCTION written_off_rows(of_record integer) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT (SELECT coalesce(sum(CASE WHEN was_passed THEN (SELECT count(*) FROM row_entries WHERE batch_id = id AND is_current) ELSE rows_taken END), 0)
            FROM row_batches WHERE record_id = of_record AND kind = 'skip' AND built_at IS NOT NULL)
         + (SELECT count(*) FROM standing_of_rows(ARRAY(
                SELECT DISTINCT entry.key FROM problems, batches_of_delivery(tenant_id, delivery_key) AS batch,
                     LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id AND is_current OFFSET 0) AS entry
                WHERE closed_as = 'dismissed' AND state IN ('rows_refused', 'contradicted') AND batch.record_id = of_record
                  AND destination_id = (SELECT destination_id FROM row_records WHERE id = of_record))) WHERE standing = 'written_off')
$$;
COMMENT ON FUNCTION written_off_rows IS 'How many rows of a ledger people have skipped or written off, including refused ones.';
REVOKE ALL ON FUNCTION written_off_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION forgotten_write_offs(destination uuid) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT coalesce(sum(written_off_rows(id)), 0) FROM row_records
    WHERE destination_id = destination AND retired_at IS NOT NULL AND coalesce(receiver = receiver_in_force(destination), true)
$$;
COMMENT ON FUNCTION forgotten_write_offs IS 'The same for the former ledgers of a destination''s receiver.';
REVOKE ALL ON FUNCTION forgotten_write_offs FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_ledger(of_record integer) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET lacks_earlier_files = true WHERE id = of_record
$$;
COMMENT ON FUNCTION doubt_ledger IS 'Makes jobs wait until a person has confirmed the ledger.';
REVOKE ALL ON FUNCTION doubt_ledger FROM PUBLIC;
GRANT EXECUTE ON FUNCTION doubt_ledger TO waybill_worker;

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
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true FROM row_records WHERE id = of_record RETURNING id INTO release;
    -- A debt whose row has arrived is over. The release begins a new one.
    DELETE FROM row_debts AS debt USING paying_batches(of_record) WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    PERFORM make_due(keys);
    PERFORM CASE WHEN withholds_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests) ELSE reach_back_to(batch) END
    FROM (SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
          FROM unnest(keys) AS one, LATERAL (SELECT * FROM holders_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder GROUP BY batch_id) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry SET released_by = release, is_current = false
        WHERE ctid = ANY (ARRAY(SELECT found.ctid FROM unnest(keys) AS one, LATERAL (
                  SELECT ctid FROM row_entries WHERE key = one AND is_current
                  UNION ALL SELECT ctid FROM row_entries WHERE key = one AND NOT is_current OFFSET 0) AS found))
          AND released_by IS NULL AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id, position)
    SELECT array_agg(batch_id), array_agg(positions), (SELECT count(DISTINCT key) FROM freed) INTO holders, places, released
    FROM (SELECT batch_id, range_agg(int4range(position, position + 1)) AS positions FROM freed GROUP BY batch_id) AS holder;
    -- A recovery only repeats what the journals have already.
    PERFORM note_write_off(holder, positions, person, why, true) FROM unnest(holders, places) AS one (holder, positions) WHERE NOT installation_is_held();
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
COMMENT ON FUNCTION release_rows IS 'Lets rows leave again, by a person''s decision, and returns how many had been withheld.';
REVOKE ALL ON FUNCTION release_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_rows TO waybill_api;

CREATE OR REPLACE FUNCTION refused_rows_on_record(of_job uuid) RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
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
    LEFT JOIN LATERAL (SELECT carried.record_id, carried.others, one.is_current, one.released_by
                       FROM entries_of_row(verdict.row_digest) AS one JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
                       LIMIT 1) AS entry ON true
    WHERE verdict.result = 'refused' AND NOT verdict.is_group
      AND CASE WHEN entry.is_current IS FALSE THEN entry.released_by IS NOT NULL OR (holder_of_row(verdict.row_digest)).kind IS DISTINCT FROM 'skip'
               ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE END;
END $$;
COMMENT ON FUNCTION refused_rows_on_record IS 'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no such key, and is not current once it was released or has left again.';
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_rows_on_record TO waybill_api;

CREATE OR REPLACE FUNCTION release_refused_rows(tenant uuid, of_job uuid, person text, why text,
                                     OUT outcome text, OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint)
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
    outcome := CASE WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
                    WHEN standing.result = 'refused' THEN 'WhollyRefused' WHEN standing.is_disputed THEN 'Disputed'
                    WHEN EXISTS (SELECT FROM refused_rows_on_record(job.id) WHERE NOT withholds_rows(record_id)) THEN 'SendsAll'
                    WHEN released = 0 THEN 'NothingToRelease' WHEN job.status <> 'Completed' THEN 'NotCompleted'
                    WHEN was_numbered_differently(job) THEN 'NumberedDifferently'
                    -- The rows may have been released, and have left again, in the lost time.
                    WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss' ELSE 'Released' END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM release_rows(record_id, digests, person, why)
        FROM (SELECT record_id, array_agg(row_digest) AS digests FROM refused_rows_on_record(job.id) WHERE is_current AND NOT is_disputed GROUP BY record_id) AS one;
    END IF;
END $$;
COMMENT ON FUNCTION release_refused_rows IS 'Lets exactly the rows leave again that the partner has refused of this job. Without a person, it only counts.';
REVOKE ALL ON FUNCTION release_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_refused_rows TO waybill_api;

CREATE OR REPLACE FUNCTION withdraw_releases(job export_jobs, keys uuid[], accepted_times timestamptz[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.row_entries AS entry SET released_by = NULL, is_current = true
    WHERE ctid = ANY (ARRAY(
              SELECT found.ctid FROM unnest(keys, accepted_times) AS one (key, accepted_at), public.rows_carried_by(job) AS carried,
                   LATERAL (SELECT ctid, * FROM public.row_entries WHERE key = one.key AND NOT is_current OFFSET 0) AS found
              WHERE found.batch_id = carried.batch_id AND found.position <@ carried.positions
                AND (SELECT built_at FROM public.row_batches WHERE id = found.released_by) < accepted_at))
      AND NOT EXISTS (SELECT FROM public.entries_of_row(entry.key) AS other WHERE other.is_current OR other.batch_id > entry.batch_id);
    PERFORM follow_debts(batch.record_id, keys) FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id WHERE FOUND;
END $$;
COMMENT ON FUNCTION withdraw_releases IS 'Takes back the releases of these rows from before each of these times, unless a build has taken the row.';
REVOKE ALL ON FUNCTION withdraw_releases FROM PUBLIC;

CREATE OR REPLACE FUNCTION holder_of_row(of_key uuid) RETURNS row_batches LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT batch FROM row_batches AS batch WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current));
END $$;
COMMENT ON FUNCTION holder_of_row IS 'The file or skip because of which a row counts as sent.';
REVOKE ALL ON FUNCTION holder_of_row FROM PUBLIC;

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]') FROM (
            SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
                   (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted, (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
            FROM (SELECT DISTINCT ON (own.batch_id, own.position) known.query, own.currency, own.amount, CASE
                      WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                      WHEN answers.result = 'refused' THEN 'refused'
                      -- This is verdict_of_row, without reading the job's answers again for each row.
                      ELSE coalesce((SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0) FROM (
                                         SELECT result FROM findings_about(own.key) WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                         ORDER BY severity(result) DESC LIMIT 1) AS named),
                                    CASE WHEN answers.accepts_the_rest AND tied.knows_refused_rows THEN 'accepted' END) END AS verdict
                  FROM unnest(senders) AS sender CROSS JOIN rows_carried_by(sender) AS carried
                  CROSS JOIN LATERAL (
                      SELECT array_agg((part).id) AS parts,
                             CASE WHEN (SELECT refused_rows > 0 FROM job_answers WHERE job_id = sender.id)
                                  THEN NOT EXISTS (SELECT FROM refused_rows_on_record(sender.id) WHERE record_id IS NULL) ELSE true END AS knows_refused_rows
                      FROM parts_of_job(sender.id)) AS tied
                  JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS known ON known.id = batch.record_id
                  CROSS JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = batch.id AND position >= lower(carried.positions)
                                        AND position < coalesce(upper(carried.positions), batch.rows_read) OFFSET 0) AS own
                  LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
                  WHERE batch.built_at IS NOT NULL ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST) AS judged
            GROUP BY query, currency) AS total);
END $$;
COMMENT ON FUNCTION sums_of IS 'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION unknown_rows(keys uuid[]) RETURNS uuid[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(SELECT one FROM unnest(keys) AS one
                 WHERE (SELECT true FROM row_entries WHERE key = one AND is_current) IS NULL AND (SELECT true FROM row_debts WHERE key = one) IS NULL)
$$;
COMMENT ON FUNCTION unknown_rows IS 'Those of these rows that are neither in the ledger nor owed.';
REVOKE ALL ON FUNCTION unknown_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;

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
    SELECT (batch).covers_until INTO latest
    FROM (SELECT batch FROM row_batches AS batch
          WHERE record_id = of_record AND scope_digest = scope AND covers_until < first_unsettled AND (built_at < first_unsettled OR since IS NULL)
          ORDER BY covers_until DESC OFFSET 0) AS earlier
    WHERE batch_has_arrived(batch) LIMIT 1;
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION watermark IS 'The time up to which builds have found the rows of this scope; 1970 if there is none.';
REVOKE ALL ON FUNCTION watermark FROM PUBLIC;
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
BEGIN
    SELECT min(since) INTO owed_since FROM row_batches AS origin
    WHERE record_id = of_record AND has_debts AND scope_digest = scope
      AND EXISTS (SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0);
    RETURN least(watermark(of_record, scope),
                 (SELECT greatest(owed_since, clear_of_purge(known)) FROM row_records AS known WHERE id = of_record AND owed_since IS NOT NULL));
END $$;
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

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
        -- This form finds each debt by its index, and inserts none.
        WITH gone AS (
            DELETE FROM row_amounts WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held)
            RETURNING *)
        INSERT INTO row_debts (key, batch_id, owed_by, why, seen_by, amount, currency)
        SELECT DISTINCT ON (key) key, batch.id, '{}', 'due', batch.id, amount, currency FROM gone WHERE (SELECT true FROM row_debts WHERE key = gone.key)
        ON CONFLICT (key) DO UPDATE SET amount = excluded.amount, currency = excluded.currency;
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;

CREATE OR REPLACE FUNCTION refused_entries(of_job uuid, is_whole boolean) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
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
        -- A set's summary counts as having all rows that it has read. The partner may have accepted those in the files that hold them.
        SELECT batch.id, one.positions - (
            SELECT coalesce(range_agg(other.positions), '{}') FROM carriers_of(batch) AS other
            WHERE (other.job).delivery_key <> own.delivery_key AND other.positions <@ one.positions
              AND coalesce((SELECT result IN ('accepted', 'partly_accepted') FROM job_answers WHERE job_id = (other.job).id), EXISTS (
                  SELECT FROM export_attempt_events WHERE job_id = (other.job).id AND detail @? '$.acknowledgments[*] ? (@.says == "accepted")'))) AS positions
        FROM rows_carried_by(own) AS one JOIN row_batches AS batch ON batch.id = one.batch_id JOIN row_records AS known ON known.id = record_id
        WHERE known.retired_at IS NULL AND known.send <> 'all'
    LOOP
        RETURN QUERY SELECT * FROM row_entries WHERE batch_id = carried.id AND position <@ carried.positions AND is_current
                       AND is_refused_in((SELECT written_off_parts(of_job)), key) IS NOT TRUE;
    END LOOP;
END $$;
COMMENT ON FUNCTION refused_entries IS 'The refused rows of one file that still count as sent. is_whole says that the partner has refused the file, and not single rows.';
REVOKE ALL ON FUNCTION refused_entries FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refused_entries TO waybill_api;

CREATE OR REPLACE FUNCTION note_refusals_written_off(of_job uuid, is_whole boolean, person text, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM note_write_off(batch_id, range_agg(int4range(position, position + 1)), person, why) FROM refused_entries(of_job, is_whole) GROUP BY batch_id;
END $$;
COMMENT ON FUNCTION note_refusals_written_off IS 'Lets the write-off of refused rows outlive a restore, which forgets the dismissal of their problem.';
REVOKE ALL ON FUNCTION note_refusals_written_off FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_refusals_written_off TO waybill_api;

CREATE OR REPLACE FUNCTION rows_at_stake(of_job uuid, is_refused_whole boolean, with_unsent boolean)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off SET work_mem = '32MB' AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one WHERE with_unsent);
BEGIN
    RETURN QUERY
    WITH unsent AS MATERIALIZED (
        SELECT batch.record_id, one.* FROM unnest(batches) AS batch, LATERAL (
            SELECT key, CASE WHEN is_carried THEN 'carried' WHEN NOT needs_person THEN 'due' WHEN why = 'held' THEN 'held' ELSE 'stuck' END AS kind
            FROM rows_owed_by(batch) WHERE NOT is_surplus
            UNION ALL
            SELECT key, 'due' FROM (SELECT (standing_of_batch(batch)).held - arrived_rows(batch) AS waiting OFFSET 0) AS file, LATERAL (
                SELECT key FROM row_entries WHERE batch.built_at IS NOT NULL AND NOT isempty(waiting)
                                              AND batch_id = batch.id AND position <@ waiting AND is_current OFFSET 0) AS entry) AS one),
    found AS (
        -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
        SELECT joined.kind, record_id, key, coalesce(joined.amount, debt.amount) AS amount, coalesce(joined.currency, debt.currency) AS currency
        FROM (SELECT key, max(half.kind) AS kind, max(record_id) AS record_id, max(amount) AS amount, max(half.currency) AS currency
              FROM (SELECT key, unsent.kind, record_id, NULL AS amount, NULL AS currency FROM unsent
                    UNION ALL
                    SELECT key, NULL, NULL, amount, sent.currency FROM row_amounts AS sent
                    WHERE batch_id = ANY (ARRAY(SELECT max(id) FROM unnest(batches) WHERE rows_taken > 0 GROUP BY record_id)) AND EXISTS (TABLE unsent)) AS half
              GROUP BY key) AS joined
        LEFT JOIN LATERAL (SELECT amount, one.currency FROM row_debts AS one WHERE joined.amount IS NULL AND one.key = joined.key LIMIT 1) AS debt ON true
        WHERE joined.kind IS NOT NULL
        UNION ALL
        SELECT 'refused', (SELECT record_id FROM row_batches WHERE id = entry.batch_id), entry.key, amount, sent.currency
        FROM refused_entries(of_job, is_refused_whole) AS entry
        LEFT JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1) AS sent ON true
        WHERE NOT (is_refused_whole AND EXISTS (
            SELECT FROM problems WHERE tenant_id = own.tenant_id AND delivery_key = owed_key(own) AND closed_as = 'dismissed' AND state = 'contradicted'
              AND raised_at >= (SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'))))
    SELECT found.kind, (SELECT known.query FROM row_records AS known WHERE id = record_id), found.currency, count(*), sum(amount)::text,
           bit_xor(uuid_hash_extended(key, 0))
    FROM found GROUP BY found.kind, record_id, found.currency ORDER BY 1, 2, 3;
END $$;
COMMENT ON FUNCTION rows_at_stake IS 'Counts and sums the rows of a file that are refused and not written off, and those of its delivery that are due, held, stuck, or carried by a later file.';
REVOKE ALL ON FUNCTION rows_at_stake FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION rows_in_ledgers(destination uuid) RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT one.kind, known.query, currency, sum(count)::bigint, sum(total)::text, 0::bigint FROM row_records AS known, LATERAL (
        SELECT 'written_off' AS kind, NULL AS currency, written_off_rows(known.id) + (SELECT count(*) FROM debts_in(known.id) WHERE why = 'held') AS count,
               NULL::numeric AS total
        UNION ALL
        SELECT 'sent', counted.* FROM row_batches AS batch, LATERAL (
            SELECT currency, count(*), sum(amount) FROM (
                SELECT max(currency) AS currency, max(amount) AS amount
                FROM (SELECT position, is_current, NULL AS currency, NULL AS amount FROM row_entries WHERE batch_id = batch.id
                      UNION ALL SELECT position, false, currency, amount FROM row_amounts WHERE batch_id = batch.id) AS half
                WHERE position <@ (SELECT (standing_of_batch(batch)).held) GROUP BY position HAVING bool_or(is_current)) AS entry
            GROUP BY currency) AS counted
        -- Reading the rows of a large ledger would take too long, so those are only counted.
        WHERE record_id = known.id AND batch.kind = 'file' AND (SELECT sum(rows_taken) FROM row_batches WHERE record_id = known.id) <= 2000000
        UNION ALL
        SELECT 'sent', NULL, sum(rows_taken) FILTER (WHERE kind = 'file'), NULL FROM row_batches WHERE record_id = known.id HAVING sum(rows_taken) > 2000000) AS one
    WHERE known.id IN (SELECT CASE WHEN question = 'takeover' THEN (SELECT max(id) FROM row_records WHERE destination_id::text = own.question_about
                                                                      AND query = own.query AND retired_at IS NULL) ELSE id END
                       FROM row_records AS own WHERE destination_id = destination AND retired_at IS NULL
                         AND wait_of_record(own) = nullif(why_rows_wait(destination), 'purged') AND record_returned_to(own) IS NULL)
      AND count > 0
    GROUP BY 1, 2, 3 ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION rows_in_ledgers IS 'Counts and sums the rows that a destination would forget if its open question were answered with no.';
REVOKE ALL ON FUNCTION rows_in_ledgers FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_in_ledgers TO waybill_api;

CREATE OR REPLACE FUNCTION begin_rows(destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval)
RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running');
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
    ELSIF EXISTS (SELECT FROM export_jobs AS job, row_records AS kept
                  WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND job.status = 'OutcomeUnknown'
                    AND kept.destination_id = destination AND kept.retired_at IS NULL AND kept.send <> 'all'
                    AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id)) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = known.id AND is_open;
        IF settle_record(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL AND (asked #> ARRAY[known.query, 'covers'])::boolean AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND reaches_behind_purge(known, scope) THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = known.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches SET rows_seen = 0 WHERE record_id = known.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        earlier := ARRAY(SELECT one FROM export_jobs AS job JOIN row_batches AS one ON one.job_id = job.id
                         WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND known.send <> 'all'
                           AND one.record_id = known.id AND NOT isempty(one.held));
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since, covers_until,
                                 counts_debts, period_end, max_rows)
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(min(one.since), delivered_until(known.id, scope), (asked #>> ARRAY[known.query, 'since'])::timestamptz),
               CASE WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                    THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz) END,
               named IS NOT NULL AND known.send <> 'all', (asked #>> ARRAY[known.query, 'period_end'])::timestamptz,
               CASE WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[known.query, 'max_rows'])::integer END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(known.query, jsonb_build_object(
            'record', known.id, 'batch', batch.id, 'secret', encode(known.secret, 'hex'), 'delivered_until', batch.since,
            'watermark', (SELECT watermark(known.id, scope) FROM row_batches
                          WHERE record_id = known.id AND has_debts AND batch.counts_debts AND batch.repeats IS NULL LIMIT 1),
            'bad_rows', (SELECT count(*) FROM debts_in(known.id) AS debt WHERE needs_person AND debt.why = 'bad'),
            'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))));
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS 'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a person''s skip. After Again, the caller repeats the call.';
REVOKE ALL ON FUNCTION begin_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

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
            SELECT key, digest, named, first + place - 1 FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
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
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL), count(*) FILTER (WHERE verdict = 'defer'),
               array_agg(place) FILTER (WHERE NOT fits)
        INTO offered, passed, holders, deferred, owed
        FROM (SELECT *, verdict = 'take' AND coalesce(own.rows_taken + count(*) FILTER (WHERE verdict = 'take') OVER (ORDER BY place) <= own.max_rows, true) AS fits
              FROM verdicts_on_offer(own, keys, digests) WHERE verdict IS NOT NULL) AS judged;
        PERFORM add_debts(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true) FROM unnest(owed) AS place HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (passed) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, named, first + place - 1
            FROM unnest(ARRAY(SELECT keys[place] FROM unnest(offered) AS place), ARRAY(SELECT digests[place] FROM unnest(offered) AS place), offered)
                AS one (key, digest, place)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    END IF;
    PERFORM see_debts(own, keys, digests) WHERE is_in_debt;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0), rows_deferred = rows_deferred + deferred,
        rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS 'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the batch takes no more.';
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()), covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = named AND rows_read = read AND NOT isempty(held) RETURNING * INTO own;
    IF own.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen) WHERE id = ANY (files_within(own));
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts SET is_missing = true WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM row_debts
            WHERE batch_id = ANY (ARRAY(SELECT id FROM row_batches AS origin WHERE record_id = own.record_id AND has_debts AND sees_all_of(own, origin)))
              AND seen_by < named AND carried_by IS NULL AND NOT is_missing AND why NOT IN ('late', 'unsure') LIMIT 250000));
    END IF;
    PERFORM raise_debts(own.record_id);
    PERFORM note_write_off(named, int4multirange(int4range(0, read)), own.decided_by, own.reason) WHERE own.kind = 'skip';
    RETURN own.id IS NOT NULL;
END $$;
COMMENT ON FUNCTION finish_rows IS 'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or some were lost.';
REVOKE ALL ON FUNCTION finish_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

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
          AND NOT EXISTS (SELECT FROM jsonb_array_elements(definitions) AS one
                          WHERE one ->> 'name' = known.name AND one -> 'scope' IS NOT DISTINCT FROM known.definition -> 'scope')
        RETURNING *)
    INSERT INTO removed_schedules (chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start,
                                   known_system, known_timeline, first_start)
    SELECT chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system, known_timeline,
           first_start
    FROM gone;

    FOR wanted IN
        WITH listed AS (
            SELECT one, one ->> 'name' AS name, known.chain IS NULL AS is_new,
                   known.last_occurrence IS NULL OR NOT has_same_times(known.definition, one) AS may_absorb
            FROM jsonb_array_elements(definitions) AS one
            LEFT JOIN schedules AS known ON known.destination_id = destination AND known.name = one ->> 'name'),
        -- The scope says which data a chain is about, so it counts before the name. A schedule that stays absorbs a
        -- chain only if it has not run yet, or if its times change in the same edit, as when two are joined into one.
        heirs AS (
            SELECT DISTINCT ON (removed.chain) removed.chain, listed.name, same_scope
            FROM removed_schedules AS removed, listed,
                 LATERAL (SELECT one -> 'scope' IS NOT DISTINCT FROM removed.definition -> 'scope' AS same_scope) AS compared
            WHERE removed.destination_id = destination
              AND CASE WHEN is_new THEN same_scope OR listed.name = removed.name
                       ELSE same_scope AND may_absorb AND removed.removed_at = this_transaction END
            ORDER BY removed.chain, same_scope DESC, listed.name = removed.name DESC,
                     has_same_times(removed.definition, one) DESC, is_new DESC, listed.name)
        SELECT one, name, is_new,
               coalesce((SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name AND same_scope),
                        (SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name)) AS continues
        FROM listed
    LOOP
        -- The backup may be older than the schedule, so what appears during a hold is not known either.
        INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
        SELECT destination, wanted.name, wanted.one, CASE WHEN may_have_forgotten_rules(destination) THEN 0 ELSE system END, timeline
        FROM database_history()
        ON CONFLICT (destination_id, name) DO UPDATE
        SET definition = excluded.definition,
            since = CASE WHEN has_same_times(known.definition, excluded.definition) THEN known.since ELSE excluded.since END;

        -- The chain that has come farthest is the last in this loop, and gives a new schedule its identity.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- Two chains that become one need not have touched. The time between them is in no file.
            INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
            SELECT destination, former.chain, gap.period_start, gap.period_end, coalesce(wanted.one -> 'scope', '{}'),
                   (SELECT query_digest FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL),
                   format('it lies between the periods of the schedule %s and those of a schedule that was joined with it', former.name)
            FROM schedules AS heir,
                 LATERAL (VALUES (former.last_occurrence, heir.first_start), (heir.last_occurrence, former.first_start))
                     AS gap (period_start, period_end)
            WHERE heir.destination_id = destination AND heir.name = wanted.name AND gap.period_start < gap.period_end;
            UPDATE schedules AS heir
            SET first_start = least(heir.first_start, former.first_start),
                returned_at = CASE WHEN former.removed_at <> this_transaction THEN this_transaction ELSE heir.returned_at END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE heir.chain END,
                last_occurrence = greatest(heir.last_occurrence, former.last_occurrence),
                earliest_start = greatest(heir.earliest_start, former.earliest_start),
                began_at = CASE WHEN former.closed THEN heir.began_at ELSE least(heir.began_at, former.began_at) END,
                -- A schedule that is only renamed still makes up for each run that is due.
                since = CASE WHEN former.removed_at = this_transaction AND has_same_times(former.definition, wanted.one)
                             THEN former.since ELSE heir.since END
            WHERE destination_id = destination AND name = wanted.name;
            -- A position that a restore has put in doubt stays in doubt.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods SET chain = heir.chain FROM schedules AS heir
            WHERE open_periods.chain = ANY (wanted.continues) AND heir.destination_id = destination AND heir.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION follow_schedules IS 'Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits. A retired destination gets them when it is resumed.';
REVOKE ALL ON FUNCTION follow_schedules FROM PUBLIC;

CREATE OR REPLACE FUNCTION row_verdicts(job uuid) RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number, tied.listed_at,
               min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER (PARTITION BY said.row_digest) AS refused_at
        FROM public.parts_of_job(job) AS tied JOIN public.answer_rows AS said ON said.part_id = (tied.part).id AND said.result <> 'accepted'
        ORDER BY said.row_digest, said.result = 'refused' DESC, tied.listed_at DESC, said.number),
    weighed AS (
        SELECT doubted.*, (SELECT max(tied.listed_at) FROM public.findings_about(doubted.row_digest) AS said
                           JOIN public.parts_of_job(job) AS tied ON said.part_id = (tied.part).id WHERE said.result = 'accepted') AS accepted_at
        FROM doubted)
    SELECT weighed.row_digest, weighed.is_group, weighed.result, coalesce(weighed.accepted_at >= weighed.refused_at, false), weighed.part_id, weighed.number
    FROM weighed
    -- A row that was only received is decided by its acceptance, or by a later one of the whole file.
    WHERE weighed.result = 'refused'
       OR (weighed.accepted_at IS NULL
           AND NOT EXISTS (SELECT FROM public.parts_of_job(job) AS later WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'));
END;
COMMENT ON FUNCTION row_verdicts IS 'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';

CREATE OR REPLACE FUNCTION open_attempts(tenant uuid, key text)
    RETURNS TABLE (job_id uuid, attempt_id uuid, status text, publish_intended_at timestamptz) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT job.id, job.attempt_id, job.status, job.publish_intended_at
    FROM export_jobs AS job
    WHERE job.tenant_id = tenant AND job.delivery_key = key
      AND (job.status IN ('Queued', 'Running', 'Delivering')
           OR (job.attempt_id IS NOT NULL
               AND (job.publish_intended_at IS NOT NULL
                    OR NOT history_is_known(job.id, job.known_system, job.known_timeline, true))
               -- An attempt publishes at most once, so it is over if the partner has refused that publish.
               AND NOT EXISTS (SELECT FROM export_attempt_events AS event
                               WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id AND job.status = 'Failed'
                                 AND event.kind = 'Finished' AND event.detail @> '{"proof": {"code": "refused_and_unchanged"}}')
               AND NOT EXISTS (SELECT FROM export_attempt_events AS event
                               WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                                 AND event.kind = 'DeliveryEvidence'
                                 AND (event.detail @> '{"temporary_removed": true}'
                                      OR event.detail @> '{"evidence": "removal_answered", "answer": "acknowledged"}'))));
END;
COMMENT ON FUNCTION open_attempts IS 'Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the publish fence (or may have, in a database that lost commits) and neither a refusal nor the removal of their temporary file is confirmed.';

CREATE OR REPLACE VIEW awaited_statements AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id, 'standing order'::text AS subject
FROM destinations WHERE id IN (SELECT destination_id FROM standing_orders) AND standing_order_is_held(id)
UNION ALL
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken
UNION ALL
SELECT 'rows_held', destination_id, NULL,
       CASE why WHEN 'restored' THEN 'rows that left after the backup' ELSE 'rows that were sent or written off earlier' END
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL) AS keyed, why_rows_wait(destination_id) AS why
WHERE why IN ('restored', 'earlier_files') AND (why = 'restored' OR (SELECT enabled FROM destinations WHERE id = destination_id))
  -- After a recovery, the hosts end this wait by themselves, once they have read the partner's answers.
  AND NOT (why = 'restored' AND NOT installation_is_held() AND EXISTS (
      SELECT FROM recovered_losses JOIN accepted_losses ON id = loss_id
      WHERE destination_id = ANY (awaits_answers) AND recorded_at > statement_timestamp() - interval '1 hour'));
COMMENT ON VIEW awaited_statements IS 'Standing orders that must be given again after a restore, files that block a destination until they are adopted or removed, and records of rows that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_statements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject, NULL::text AS why, NULL::uuid AS answer_id
FROM (TABLE waiting_for_people UNION ALL TABLE awaited_statements UNION ALL TABLE unclear_answers) AS concern
-- What a standing order is about to replace needs no person.
WHERE (kind <> 'order_blocked'
       OR NOT EXISTS (SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook WHERE job.id = job_id AND outlook.verdict = 'due'))
  -- These only hold up later jobs, and a retired destination gets none.
  AND NOT (kind IN ('order_blocked', 'serial_held', 'standing_order_held', 'rows_held', 'unknown_file') AND is_retired(destination_id))
UNION ALL
SELECT 'unknown_outcomes', destination_id, id, delivery_key, NULL, NULL FROM export_jobs WHERE status = 'OutcomeUnknown'
UNION ALL
SELECT 'needs_attention', id, NULL, name, attention_why, NULL FROM destinations WHERE enabled AND attention_since IS NOT NULL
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

DROP VIEW concerns;
DROP FUNCTION add_findings(uuid,uuid,jsonb);
DROP FUNCTION approve_kept_file(uuid,text,boolean,bytea);
DROP FUNCTION caller_is_0_3_0();
DROP FUNCTION count_named_rows(export_jobs,bigint[],text);
DROP FUNCTION counts_of_partner(uuid);
DROP FUNCTION judge_answers(uuid);
DROP FUNCTION knows_any_row(uuid[]);
DROP FUNCTION name_debts(bigint,jsonb);
DROP FUNCTION withheld_debts(uuid[]);
