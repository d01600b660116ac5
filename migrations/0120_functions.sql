-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

DROP FUNCTION announce_contradiction(uuid,text,boolean);
DROP FUNCTION balance_rows(bigint,boolean,uuid[],bigint[],numeric[],text[]);
DROP FUNCTION cancel_part(export_jobs,text,text);
DROP FUNCTION decide_rows_of(uuid,text,boolean,text,text);
DROP FUNCTION purge_rows(bigint,integer,boolean);
DROP FUNCTION retirement_concerns();
DROP FUNCTION rows_at_stake(uuid,boolean,boolean);
DROP FUNCTION take_rows(bigint,integer,uuid[],bigint[]);

CREATE OR REPLACE FUNCTION use_token(digest bytea)
RETURNS TABLE (id uuid, name text, grants jsonb, valid boolean, proves_name boolean, provider text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    token api_tokens;
BEGIN
    SELECT * INTO token FROM api_tokens WHERE sha256 = digest AND kind <> 'link';
    IF NOT FOUND THEN
        RETURN;
    END IF;
    id := token.id;
    name := token.name;
    grants := token.grants;
    proves_name := token.proves_name;
    provider := token.provider;
    valid := token.revoked_at IS NULL AND coalesce(token.expires_at > clock_timestamp(), true);
    IF valid AND coalesce(token.last_used_at < clock_timestamp() - interval '1 minute', true) THEN
        UPDATE api_tokens SET last_used_at = clock_timestamp() WHERE sha256 = digest;
    END IF;
    RETURN NEXT;
END $$;
REVOKE ALL ON FUNCTION use_token FROM PUBLIC;
COMMENT ON FUNCTION use_token IS
    'Says whose token this is, and notes its use once a minute. Hosts without the API need it to guard their metrics.';
GRANT EXECUTE ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION add_answer_file(given answers, OUT outcome text, OUT answer uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT * INTO outcome, answer FROM insert_added_answer(given, NULL);
    PERFORM request_answers(tenant_id, destination_id) FROM answers WHERE id = answer;
END $$;
REVOKE ALL ON FUNCTION add_answer_file FROM PUBLIC;
COMMENT ON FUNCTION add_answer_file IS 'Adds a file, and has a host read it.';
GRANT EXECUTE ON FUNCTION add_answer_file TO waybill_corrector;

CREATE OR REPLACE FUNCTION answered_query(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT known.query
        FROM export_jobs AS job
        JOIN destinations ON destinations.id = job.destination_id, rows_in_file_of(job)
        JOIN row_batches AS batch ON batch.id = batch_id
        JOIN row_records AS known ON known.id = batch.record_id
        WHERE job.id = of_job AND known.retired_at IS NULL
        ORDER BY known.query = rules #>> '{answers,query}' DESC, known.id LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION answered_query FROM PUBLIC;
COMMENT ON FUNCTION answered_query IS
    'The query by whose row_key a person names the rows of a job''s file. Of several, it is the one that the partner '
    'quotes.';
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
            FROM rows_in_file_of(job) AS one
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
    PERFORM refresh_answer_status(answer);
END $$;
REVOKE ALL ON FUNCTION record_answer FROM PUBLIC;
COMMENT ON FUNCTION record_answer IS
    'Adds a person''s statement of the file''s result and its refused rows, and lets it count. The destination needs '
    'no reader.';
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
    IF public.installation_in_recovery_mode() THEN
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
REVOKE ALL ON FUNCTION insert_added_answer FROM PUBLIC;
COMMENT ON FUNCTION insert_added_answer IS
    'Records an answer that a person adds, unless the destination has it already. stated_of is the delivery key of a '
    'statement.';

REVOKE EXECUTE ON FUNCTION replace_unreadable_answer() FROM PUBLIC;
CREATE OR REPLACE FUNCTION replace_unreadable_answer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM dismiss_replaced_answers(NEW);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION replace_unreadable_answer FROM PUBLIC;
COMMENT ON FUNCTION replace_unreadable_answer IS
    'An unreadable answer needs a person until what stands for it has been read.';

CREATE OR REPLACE FUNCTION answer_for_result(of_job uuid, route text) RETURNS answers LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION answer_for_result FROM PUBLIC;
COMMENT ON FUNCTION answer_for_result IS
    'The answer that is to hold what a route says about a job: a new one, or an unreadable one. It is null if the '
    'route has answered already, because no other answer is ever replaced.';

CREATE OR REPLACE FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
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
REVOKE ALL ON FUNCTION add_result FROM PUBLIC;
COMMENT ON FUNCTION add_result IS
    'Stores what a route has answered about a job, or lets a person know why there is no answer.';
GRANT EXECUTE ON FUNCTION add_result TO waybill_worker;

CREATE OR REPLACE FUNCTION add_failed_import(of_job uuid, why text) RETURNS void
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
REVOKE ALL ON FUNCTION add_failed_import FROM PUBLIC;
COMMENT ON FUNCTION add_failed_import IS
    'Asks a person which rows the partner has kept of an import that the status route reports as failed, unless that '
    'was asked or answered before.';
GRANT EXECUTE ON FUNCTION add_failed_import TO waybill_reconciler, waybill_recovery;

CREATE OR REPLACE FUNCTION add_refused_result(of_job uuid, route text, with_rules jsonb, words text) RETURNS void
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
REVOKE ALL ON FUNCTION add_refused_result FROM PUBLIC;
COMMENT ON FUNCTION add_refused_result IS
    'Records that the import of a job has failed and that the partner has kept nothing, as a refusal of its file.';
GRANT EXECUTE ON FUNCTION add_refused_result TO waybill_worker;

CREATE OR REPLACE FUNCTION reason_of_refused_result(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT (SELECT file_reason FROM answer_parts WHERE answer_id = answers.id AND file_result = 'refused' LIMIT 1)
        FROM answers
        WHERE about_job = of_job AND outcome = 'read' AND reader IS NULL
        LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION reason_of_refused_result FROM PUBLIC;
COMMENT ON FUNCTION reason_of_refused_result IS
    'The partner''s words that add_refused_result has stored. What a reader finds may quote a row, and is left out.';
GRANT EXECUTE ON FUNCTION reason_of_refused_result TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE VIEW unread_results AS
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

CREATE OR REPLACE FUNCTION commit_replies(of_job uuid) RETURNS TABLE (unread_since timestamptz, result text, is_understood boolean)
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
REVOKE ALL ON FUNCTION commit_replies FROM PUBLIC;
COMMENT ON FUNCTION commit_replies IS
    'What has become of the API''s replies to the commits of a job, its pieces and its members.';
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION index_job_identifiers(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION index_job_identifiers FROM PUBLIC;
COMMENT ON FUNCTION index_job_identifiers IS 'Writes the quotes of a job that has passed cutoff 2.';

CREATE OR REPLACE FUNCTION serial_was_reused(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM quotes WHERE job_id = of_job AND kind = 'serial')
        AND EXISTS (
            SELECT FROM turns
            WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = of_job)
              AND serial IS NULL
        );
END $$;
REVOKE ALL ON FUNCTION serial_was_reused FROM PUBLIC;
COMMENT ON FUNCTION serial_was_reused IS
    'True if a person has given the serial number of this refused file to a later one, which answers then mean.';
GRANT EXECUTE ON FUNCTION serial_was_reused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION index_earlier_identifiers(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM public.index_job_identifiers(job)
    FROM (
        SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000
    ) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION index_earlier_identifiers FROM PUBLIC;
COMMENT ON FUNCTION index_earlier_identifiers IS
    'Writes the quotes of a destination''s latest thousand jobs, whose answers may still come.';

CREATE OR REPLACE FUNCTION index_identifiers_at_cutoff(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM index_job_identifiers(changed) FROM destinations WHERE id = changed.destination_id
        AND is_answered(destinations);
END $$;
REVOKE ALL ON FUNCTION index_identifiers_at_cutoff FROM PUBLIC;
COMMENT ON FUNCTION index_identifiers_at_cutoff IS 'Writes a job''s quotes at cutoff 2.';

CREATE OR REPLACE FUNCTION index_identifiers_for_new_reader() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_answered(NEW) AND NOT is_answered(OLD) THEN
        PERFORM index_earlier_identifiers(NEW.id);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION index_identifiers_for_new_reader FROM PUBLIC;
COMMENT ON FUNCTION index_identifiers_for_new_reader IS
    'Lets answers name the jobs from before the destination had any.';

CREATE OR REPLACE FUNCTION delivery_with_identifier(destination uuid, words text[], digests uuid[]) RETURNS text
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
REVOKE ALL ON FUNCTION delivery_with_identifier FROM PUBLIC;
COMMENT ON FUNCTION delivery_with_identifier IS
    'The key of a delivery that one of these words names, or that had one of these rows.';
GRANT EXECUTE ON FUNCTION delivery_with_identifier TO waybill_worker;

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
            FROM row_batches AS batch, jobs_with_batch(batch) AS one
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
        ) AS half
        GROUP BY batch_id, file
    )
    SELECT label, array_agg(sender ORDER BY sender)
    FROM sent, unnest(labels) AS label, unnest(senders) AS sender
    GROUP BY label;
END $$;
REVOKE ALL ON FUNCTION jobs_with_labels FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_labels IS 'The jobs whose files had each of these labels.';

CREATE OR REPLACE FUNCTION labeled_rows(job export_jobs, part bigint) RETURNS TABLE (digest uuid, keys uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
    batch bigint;
BEGIN
    FOR batch IN SELECT carried.batch_id FROM rows_in_file_of(job) AS carried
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
REVOKE ALL ON FUNCTION labeled_rows FROM PUBLIC;
COMMENT ON FUNCTION labeled_rows IS
    'The rows that each label of a part stands for in a job''s file. A label that two files of an archive have stands '
    'for none.';

CREATE OR REPLACE FUNCTION resolve_labels(part answer_parts) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (
        SELECT FROM rows_in_file_of(job) AS carried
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
REVOKE ALL ON FUNCTION resolve_labels FROM PUBLIC;
COMMENT ON FUNCTION resolve_labels IS
    'Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be '
    'repeated.';

CREATE OR REPLACE FUNCTION best_matching_jobs(answer answers, jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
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
                                public.serial_was_reused(sent.id),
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
REVOKE ALL ON FUNCTION best_matching_jobs FROM PUBLIC;
COMMENT ON FUNCTION best_matching_jobs IS
    'Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, '
    'and a job within the period before an older one, unless the latest of those still awaits its answer.';

CREATE OR REPLACE FUNCTION jobs_with_rows(digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (
        SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one
    ),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS one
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
REVOKE ALL ON FUNCTION jobs_with_rows FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_rows IS
    'The jobs that had sent each of these rows by this time. Once a row was refused and has left again, only the '
    'later job counts.';

CREATE OR REPLACE FUNCTION doubt_about_match(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION doubt_about_match FROM PUBLIC;
COMMENT ON FUNCTION doubt_about_match IS
    'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: '
    'its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the '
    'file had none of its rows.';

CREATE OR REPLACE FUNCTION find_or_match_part(answer answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint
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
    fits := public.best_matching_jobs(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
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
REVOKE ALL ON FUNCTION find_or_match_part FROM PUBLIC;
COMMENT ON FUNCTION find_or_match_part IS
    'Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one '
    'job fits.';

CREATE OR REPLACE FUNCTION refresh_answer_status(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers
    SET notices = words
    FROM public.summarize_notices(of_answer) AS words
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
REVOKE ALL ON FUNCTION refresh_answer_status FROM PUBLIC;
COMMENT ON FUNCTION refresh_answer_status IS
    'Asks for a new verdict on the jobs that an answer is matched to, and notes whether it needs a person.';

CREATE OR REPLACE FUNCTION match_answer_by_hand(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text,
    reason text)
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
    ELSIF (SELECT why_untied IN ('unclear', 'skipped', 'mentioned') FROM answer_parts WHERE id = untied[1])
          OR (answer.rules ? 'reads_returns' AND names_only_other_rows(job, untied[1], answer.rules ->> 'query')) THEN
        RETURN 'NotInFile';
    END IF;
    UPDATE answer_parts
    SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason
    WHERE id = untied[1];
    PERFORM refresh_answer_status(of_answer);
    RETURN 'Tied';
END $$;
REVOKE ALL ON FUNCTION match_answer_by_hand FROM PUBLIC;
COMMENT ON FUNCTION match_answer_by_hand IS
    'A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A '
    'tie is never undone.';
GRANT EXECUTE ON FUNCTION match_answer_by_hand TO waybill_api;

CREATE OR REPLACE FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unread_results WHERE answer_id = of_answer) THEN
        RETURN 'ResultUnknown';
    ELSIF (SELECT has_undecided_mentions(id) FROM answers WHERE tenant_id = tenant AND id = of_answer) THEN
        RETURN 'RowsUndecided';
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
REVOKE ALL ON FUNCTION dismiss_answer FROM PUBLIC;
COMMENT ON FUNCTION dismiss_answer IS
    'A person decides that an answer needs nothing more. Its parts that are tied keep counting.';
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
          AND NOT has_undecided_mentions(earlier.id)
          AND NOT (SELECT has_undecided_mentions(of_answer))
          AND earlier.listed_at < named.listed_at
          AND earlier.listed_modified <= named.listed_modified
        RETURNING 1
    )
    SELECT count(*)
    FROM dismissed
$$;
REVOKE ALL ON FUNCTION dismiss_earlier_answers FROM PUBLIC;
COMMENT ON FUNCTION dismiss_earlier_answers IS
    'Dismisses the answers of a destination that were both written and fetched before this one, and counts them.';
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;

CREATE OR REPLACE FUNCTION jobs_accepted_by_default(of_answer uuid) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    terms jsonb := (SELECT rules FROM answers WHERE id = of_answer);
BEGIN
    RETURN ARRAY(
        SELECT job_id
        FROM answer_parts AS part,
             LATERAL (SELECT count(DISTINCT row_digest) FROM answer_rows WHERE part_id = part.id) AS named
        WHERE answer_id = of_answer AND job_id IS NOT NULL
        GROUP BY job_id
        HAVING NOT bool_or(file_result IS NOT DISTINCT FROM 'refused')
           AND bool_or(
               terms ? 'accepts_by_silence'
               OR coalesce(file_result IN ('accepted', 'partly_accepted'), (terms ->> 'accepts_unnamed_rows')::boolean)
           )
           -- Nothing is left to a default if the partner names or counts the result of every row.
           AND (
               greatest(sum(named.count), sum(counted_accepted + refusals))
                   >= (SELECT row_count FROM export_jobs WHERE id = job_id)
           ) IS NOT TRUE
    );
END $$;
REVOKE ALL ON FUNCTION jobs_accepted_by_default FROM PUBLIC;
COMMENT ON FUNCTION jobs_accepted_by_default IS
    'The jobs of which an answer accepts some rows without naming them, at once or by later silence.';
GRANT EXECUTE ON FUNCTION jobs_accepted_by_default TO waybill_worker;

CREATE OR REPLACE FUNCTION rows_with_identifiers(answer answers, keys uuid[], labels uuid[])
RETURNS TABLE (number bigint, job uuid, batch bigint, row_digest uuid)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    defaulted uuid[] := jobs_accepted_by_default(answer.id);
    matched uuid[] := ARRAY(SELECT job_id FROM answer_parts WHERE answer_id = answer.id AND job_id IS NOT NULL);
    -- Silence also accepts the files about which the reader has reported nothing at all.
    silent_since timestamptz := CASE
        WHEN answer.rules ? 'accepts_by_silence'
            THEN answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8)
    END;
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT asked.number, found.*
        FROM unnest(keys, labels) WITH ORDINALITY AS asked (key, label, number),
             LATERAL (
                 SELECT batch_id, position, NULL::bigint AS file, one.key
                 FROM entries_of_row(asked.key) AS one
                 UNION ALL
                 SELECT batch_id, position, file, NULL
                 FROM places_of_label(asked.label)
             ) AS found
    ),
    carrier AS MATERIALIZED (
        SELECT carrying.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions,
               (one.job).publish_intended_at AS sent_at
        FROM row_batches AS carrying, jobs_with_batch(carrying) AS one
        WHERE carrying.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
          AND (
              (one.job).id = ANY (defaulted)
              OR (
                  (one.job).id <> ALL (matched)
                  AND (one.job).publish_intended_at BETWEEN silent_since AND answer.listed_at
                  AND may_have_arrived(one.job)
              )
          )
    ),
    sent AS MATERIALIZED (
        SELECT place.number, carrier.id, carrier.sent_at, place.batch_id, place.position, place.key
        FROM place
        JOIN carrier
            ON carrier.batch_id = place.batch_id
                AND place.position <@ carrier.positions
                AND coalesce(place.file = carrier.file, true)
    ),
    -- A label leads only to a position. The ledger is indexed by chunks of positions, so each chunk is read once.
    keyed AS (
        SELECT half.number, id, sent_at, batch_id,
               first_value(key) OVER (PARTITION BY batch_id, position ORDER BY key NULLS LAST) AS key
        FROM (
            TABLE sent
            UNION ALL
            SELECT NULL, NULL, NULL, entry.*
            FROM (SELECT DISTINCT batch_id, position >> 14 AS chunk FROM sent WHERE key IS NULL) AS near,
                 LATERAL (
                     SELECT batch_id, position, key
                     FROM row_entries
                     WHERE batch_id = near.batch_id AND position >> 14 = chunk
                     OFFSET 0
                 ) AS entry
        ) AS half
    )
    SELECT DISTINCT ON (keyed.number, key) keyed.number, id, batch_id, key
    FROM keyed
    WHERE id IS NOT NULL AND key IS NOT NULL
    ORDER BY keyed.number, key, id = ANY (defaulted) DESC, sent_at DESC;
END $$;
REVOKE ALL ON FUNCTION rows_with_identifiers FROM PUBLIC;
COMMENT ON FUNCTION rows_with_identifiers IS
    'For each word, by its place from 1, the rows that have it as their key or label, in the files that an answer '
    'would accept by default.';

CREATE OR REPLACE FUNCTION rows_with_findings(of_answer uuid, job export_jobs) RETURNS SETOF uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT DISTINCT said.row_digest
    FROM answer_parts AS part,
         LATERAL (
             SELECT row_digest FROM answer_rows WHERE part_id = part.id
             UNION ALL
             SELECT unnest(keys) FROM labeled_rows(job, part.id)
         ) AS said
    WHERE answer_id = of_answer AND job_id = job.id;
END $$;
REVOKE ALL ON FUNCTION rows_with_findings FROM PUBLIC;
COMMENT ON FUNCTION rows_with_findings IS
    'The digests that an answer''s findings about a job name, together with the keys of the rows behind its labels.';

CREATE OR REPLACE FUNCTION leave_undecided(answer answers, of_job uuid, keys uuid[], quoted text[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    -- A later answer may repeat a row that an earlier one has decided.
    earlier bigint[] := ARRAY(SELECT (part).id FROM parts_of_job(of_job) WHERE listed_at < answer.listed_at);
    parts bigint[];
    last_number integer;
BEGIN
    SELECT array_agg(key ORDER BY length(word), word), array_agg(word ORDER BY length(word), word)
    INTO keys, quoted
    FROM unnest(keys, quoted) AS one (key, word)
    WHERE NOT EXISTS (SELECT FROM findings_about(key) WHERE result <> 'received' AND part_id = ANY (earlier) OFFSET 0);
    IF keys IS NULL THEN
        RETURN 0;
    END IF;
    -- The part that is matched to the job keeps the rows undecided. The unmatched one makes the answer need a person.
    parts := ARRAY(SELECT id FROM answer_parts WHERE answer_id = answer.id AND job_id = of_job ORDER BY number LIMIT 1);
    parts := parts || part_as_matched(answer.id, 'mentioned ' || of_job, ARRAY[of_job], NULL, 'mentioned');
    last_number := greatest(
        0,
        (SELECT max(number) FROM answer_rows WHERE part_id = parts[1]),
        (SELECT max(number) FROM answer_notices WHERE part_id = parts[1])
    );
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words)
    SELECT part, last_number + place, false, key, 'received', 'mentioned without a result', ARRAY[word]
    FROM unnest(parts) AS part, unnest(keys, quoted) WITH ORDINALITY AS one (key, word, place);
    UPDATE answer_parts SET named_rows = named_rows + cardinality(keys) WHERE id = ANY (parts);
    RETURN cardinality(keys);
END $$;
REVOKE ALL ON FUNCTION leave_undecided FROM PUBLIC;
COMMENT ON FUNCTION leave_undecided IS
    'Records that an answer mentions these rows of a job without a result. Returns how many were not decided before.';

CREATE OR REPLACE FUNCTION note_mentions(
    of_answer uuid, token uuid, words text[], keys uuid[], labels uuid[], are_certain boolean[], searched_bytes bigint,
    all_bytes bigint
) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    answer answers;
    file record;
    job export_jobs;
    unreported record;
    undecided bigint := 0;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    FOR file IN
        SELECT behind.job, array_agg(DISTINCT batch) AS batches, array_agg(row_digest) AS digests,
               array_agg(CASE WHEN is_certain THEN word END) AS certain_words
        FROM rows_with_identifiers(answer, keys, labels) AS behind
        -- PostgreSQL has no nested loop for a full join, which would read one list again for each item of the other.
        FULL JOIN unnest(words, are_certain) WITH ORDINALITY AS one (word, is_certain, number) USING (number)
        GROUP BY behind.job
        HAVING bool_or(is_certain AND behind.job IS NOT NULL)
        ORDER BY behind.job
    LOOP
        SELECT * INTO job FROM export_jobs WHERE id = file.job;
        -- Grouping compares the three lists in one pass, whatever the planner knows of their sizes.
        SELECT count(*) AS in_file, count(*) FILTER (WHERE is_mentioned) AS mentioned,
               array_agg(digest) FILTER (WHERE word IS NOT NULL) AS digests,
               array_agg(word) FILTER (WHERE word IS NOT NULL) AS certain_words
        INTO unreported
        FROM (
            SELECT digest, bool_or(list = 'text') AS is_mentioned, min(word) AS word
            FROM (
                SELECT 'text' AS list, * FROM unnest(file.digests, file.certain_words) AS one (digest, word)
                UNION ALL
                SELECT 'findings', rows_with_findings(of_answer, job), NULL
                UNION ALL
                SELECT 'file', entry.key, NULL
                FROM rows_in_file_of(job) AS one
                JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                WHERE one.batch_id = ANY (file.batches)
            ) AS listed
            GROUP BY digest
            HAVING NOT bool_or(list = 'findings')
        ) AS without_finding;
        -- If the answer has all other rows and the reader has reported no acceptance, it skips those on purpose.
        -- The search may miss a few keys that the format escapes, and a part of the text gives only an estimate.
        CONTINUE WHEN unreported.mentioned::numeric * all_bytes
                >= CASE WHEN searched_bytes < all_bytes THEN 0.8 ELSE 0.98 END * unreported.in_file * searched_bytes
            AND NOT EXISTS (
                SELECT FROM answer_parts AS part,
                       LATERAL (
                           SELECT FROM answer_rows
                           WHERE part_id = part.id AND result = 'accepted' AND is_warning IS NOT TRUE
                           LIMIT 1
                       ) AS said
                WHERE answer_id = of_answer AND job_id = job.id
            );
        undecided := undecided + leave_undecided(answer, job.id, unreported.digests, unreported.certain_words);
    END LOOP;
    RETURN undecided;
END $$;
REVOKE ALL ON FUNCTION note_mentions FROM PUBLIC;
COMMENT ON FUNCTION note_mentions IS
    'Leaves the rows undecided that some unreported words of an answer name for certain, and counts them. The words '
    'come from the first searched_bytes of its text.';
GRANT EXECUTE ON FUNCTION note_mentions TO waybill_worker;

CREATE OR REPLACE FUNCTION summarize_notices(of_answer uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION summarize_notices FROM PUBLIC;
COMMENT ON FUNCTION summarize_notices IS
    'What everybody may know of an answer''s notices. It is null if there are none.';

CREATE OR REPLACE FUNCTION sync_readers() RETURNS trigger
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
REVOKE ALL ON FUNCTION sync_readers FROM PUBLIC;
COMMENT ON FUNCTION sync_readers IS
    'Notes when a reader was added, and has the kept answers read again after a change.';

CREATE OR REPLACE FUNCTION claim_answer_folder(
    served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- In recovery mode, the database may lack the job that an answer is about.
    IF installation_in_recovery_mode() THEN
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
REVOKE ALL ON FUNCTION claim_answer_folder FROM PUBLIC;
COMMENT ON FUNCTION claim_answer_folder IS
    'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is '
    'due once an hour.';
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

CREATE OR REPLACE FUNCTION skip_old_answers(destination uuid, names text[], sizes bigint[], times bigint[])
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
REVOKE ALL ON FUNCTION skip_old_answers FROM PUBLIC;
COMMENT ON FUNCTION skip_old_answers IS
    'At a reader''s first listing, records the files that cannot be about a delivery of ours, so that they are never '
    'fetched. Returns when the first job that was sent was created.';
GRANT EXECUTE ON FUNCTION skip_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A round can outlast a restore, and the job that the answer is about may not be recovered yet.
    IF installation_in_recovery_mode() THEN
        RETURN false;
    END IF;
    UPDATE answers
    SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL,
        text_upload_id = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable';
    IF FOUND THEN
        PERFORM discard_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
REVOKE ALL ON FUNCTION begin_reading FROM PUBLIC;
COMMENT ON FUNCTION begin_reading IS
    'Begins to read an answer, and ends any other reading of it. One that has been read to its end is read again only '
    'through queue_rereading.';
GRANT EXECUTE ON FUNCTION begin_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION discard_findings(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM public.answer_rows
    WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
REVOKE ALL ON FUNCTION discard_findings FROM PUBLIC;
COMMENT ON FUNCTION discard_findings IS 'Removes the findings of a reading that did not come to its end.';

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
            ELSE find_or_match_part(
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
REVOKE ALL ON FUNCTION store_findings FROM PUBLIC;
COMMENT ON FUNCTION store_findings IS
    'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';
GRANT EXECUTE ON FUNCTION store_findings TO waybill_worker;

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
        PERFORM discard_findings(of_answer);
    END IF;
    WITH doubted AS MATERIALIZED (
        SELECT id, doubt_about_match(answer, part) AS doubt
        FROM answer_parts AS part
        WHERE answer_id = of_answer AND job_id IS NOT NULL
    )
    UPDATE answer_parts
    SET job_id = NULL, tied_by = NULL, why_untied = doubt
    FROM doubted
    WHERE answer_parts.id = doubted.id AND doubt IS NOT NULL;
    IF answer.rereads IS NULL THEN
        PERFORM refresh_answer_status(of_answer);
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
REVOKE ALL ON FUNCTION finish_reading FROM PUBLIC;
COMMENT ON FUNCTION finish_reading IS 'Ends a reading, so that its findings count. False if another reading has begun.';
GRANT EXECUTE ON FUNCTION finish_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION discard_rereading(of_answer uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM answers WHERE id = of_answer AND rereads IS NOT NULL FOR UPDATE;
    IF FOUND THEN
        PERFORM discard_findings(of_answer);
        DELETE FROM answers WHERE id = of_answer;
    END IF;
END $$;
REVOKE ALL ON FUNCTION discard_rereading FROM PUBLIC;
COMMENT ON FUNCTION discard_rereading IS 'Removes the row of a second reading, with the findings that it still has.';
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
    WHERE answer_id = of_answer AND (why_untied IN ('unclear', 'skipped', 'mentioned')) IS NOT TRUE;
END $$;
REVOKE ALL ON FUNCTION identifiers_in FROM PUBLIC;
COMMENT ON FUNCTION identifiers_in IS
    'Digests by which the parts of two readings can be compared: of the delivery that each quotes, or else of its '
    'rows.';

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
                               THEN (SELECT max(batch_id) FROM active_entries_of_row(digest))
                                   > (SELECT max(batch_id) FROM export_jobs AS one, rows_in_file_of(one) WHERE id = job)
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
                FROM rows_in_file_of(changed.job)
                JOIN row_entries USING (batch_id)
                WHERE position <@ positions
            );
        END IF;
        PERFORM cancel_sending_again(changed.job, array_agg(key), array_agg(clock_timestamp()))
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
REVOKE ALL ON FUNCTION record_differences FROM PUBLIC;
COMMENT ON FUNCTION record_differences IS
    'Stores the differences of a second reading, and takes back the releases of rows that it no longer refuses. True '
    'if there are any.';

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
          AND coalesce(refused_at, (SELECT read_at FROM answers
          WHERE id = answer_id)) <= refusals_written_off_at(job_id)
    );
    -- Refusals that are only read again raise no problem. They keep their time, so that a write-off still covers them.
    -- record_differences has reset the count of each job that has a new refusal.
    UPDATE answer_parts AS part
    SET refused_at = (
        SELECT max(coalesce(earlier.refused_at, (SELECT read_at FROM answers WHERE id = second.rereads)))
        FROM answer_parts AS earlier
        WHERE earlier.job_id = part.job_id
          AND earlier.answer_id = second.rereads
          AND earlier.id <> ALL (written_off)
          AND earlier.refusals > 0
    )
    WHERE part.answer_id = second.id
      AND part.refusals > 0
      AND (SELECT known.refusals FROM job_answers AS known WHERE known.job_id = part.job_id) > 0;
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
REVOKE ALL ON FUNCTION replace_parts FROM PUBLIC;
COMMENT ON FUNCTION replace_parts IS 'Gives an answer the parts of its second reading.';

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
                     SELECT FROM rows_in_file_of(job) AS carried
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
    PERFORM discard_rereading(second.id), refresh_answer_status(first.id);
    RETURN differs;
END $$;
REVOKE ALL ON FUNCTION replace_reading FROM PUBLIC;
COMMENT ON FUNCTION replace_reading IS
    'Ends a second reading. If the reader has failed, the first one keeps counting. True if a person has new '
    'differences to see.';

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
        FROM row_batches AS batch, jobs_with_batch(batch) AS one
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
REVOKE ALL ON FUNCTION payments_named FROM PUBLIC;
COMMENT ON FUNCTION payments_named IS
    'For each record of an answer, what was sent before it under its digest or its key. Rows of one file that share a '
    'label are one payment.';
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
          FROM answer_parts AS part, rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
          WHERE answer_id = answer.id AND returned_at IS NOT NULL
      ));
END $$;
REVOKE ALL ON FUNCTION note_returns FROM PUBLIC;
COMMENT ON FUNCTION note_returns IS
    'Marks the parts of an answer that return rows, and the batches of those, so that builds look for returns only '
    'there.';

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
      AND NOT installation_in_recovery_mode()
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
REVOKE ALL ON FUNCTION note_silence FROM PUBLIC;
COMMENT ON FUNCTION note_silence IS
    'After a round that has fetched everything, lets silence count for the periods that had ended when it began, '
    'unless an answer is unread, unreadable or untied.';
GRANT EXECUTE ON FUNCTION note_silence TO waybill_worker;

CREATE OR REPLACE FUNCTION count_undecided_mentions(mentions answer_parts) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = mentions.fitting_jobs[1]);
    parts bigint[] := ARRAY(SELECT (part).id FROM parts_of_job(job.id));
BEGIN
    IF may_have_arrived(job) IS NOT TRUE
       OR was_accepted_by_hand(job.id)
       OR EXISTS (SELECT FROM parts_of_job(job.id) WHERE (part).file_result = 'refused')
    THEN
        RETURN 0;
    END IF;
    RETURN (
        SELECT count(*)
        FROM answer_rows AS mention
        WHERE part_id = mentions.id
          AND NOT EXISTS (
              SELECT FROM findings_about(mention.row_digest) AS said
              WHERE said.result <> 'received' AND said.part_id = ANY (parts)
              OFFSET 0
          )
    );
END $$;
REVOKE ALL ON FUNCTION count_undecided_mentions FROM PUBLIC;
COMMENT ON FUNCTION count_undecided_mentions IS
    'Of the rows that an answer mentions without a result, those that no other answer and no person has decided.';

CREATE OR REPLACE FUNCTION has_undecided_mentions(of_answer uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answer_parts AS part
        WHERE answer_id = of_answer AND CASE WHEN why_untied = 'mentioned' THEN count_undecided_mentions(part) > 0 END
    );
END $$;
REVOKE ALL ON FUNCTION has_undecided_mentions FROM PUBLIC;
COMMENT ON FUNCTION has_undecided_mentions IS
    'True if dismissing an answer would hide a row that the partner may have refused.';

CREATE OR REPLACE FUNCTION unmatched_parts(of_job uuid)
RETURNS TABLE (part answer_parts, answer_name text, listed_at timestamptz, lists_returns boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT fitting.one, answer.name, answer.listed_at, answer.rules ? 'reads_returns'
    FROM answers AS answer,
         LATERAL (
             SELECT one
             FROM answer_parts AS one
             WHERE answer_id = answer.id
               AND job_id IS NULL
               AND CASE
                   WHEN of_job <> ALL (fitting_jobs) THEN false
                   WHEN why_untied = 'mentioned' THEN count_undecided_mentions(one) > 0
                   ELSE true
               END
             OFFSET 0
         ) AS fitting
    WHERE answer.destination_id = (SELECT destination_id FROM export_jobs WHERE id = of_job)
      AND answer.listed_at > (SELECT delivery_authorized_at FROM export_jobs WHERE id = of_job)
      AND answer.needs_person
      AND answer.outcome = 'read';
END $$;
REVOKE ALL ON FUNCTION unmatched_parts FROM PUBLIC;
COMMENT ON FUNCTION unmatched_parts IS
    'The parts that fit a job but are matched to none, in answers that nobody has dismissed.';
GRANT EXECUTE ON FUNCTION unmatched_parts TO waybill_api;

CREATE OR REPLACE FUNCTION count_unmatched(
    of_job uuid, OUT parts bigint, OUT possible_returns bigint, OUT unreported_rows bigint, OUT first_answer uuid
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT count(*), count(*) FILTER (WHERE lists_returns AND (part).refusals > 0),
           coalesce(sum(count_undecided_mentions(part)) FILTER (WHERE (part).why_untied = 'mentioned'), 0),
           (array_agg((part).answer_id ORDER BY (part).why_untied = 'mentioned' DESC, lists_returns DESC, listed_at))[1]
    INTO parts, possible_returns, unreported_rows, first_answer
    FROM unmatched_parts(of_job);
END $$;
REVOKE ALL ON FUNCTION count_unmatched FROM PUBLIC;
COMMENT ON FUNCTION count_unmatched IS
    'Counts the unmatched parts that fit a job, for the database roles that may not read the parts themselves.';
GRANT EXECUTE ON FUNCTION count_unmatched TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION unmatched_records(of_job uuid) RETURNS TABLE (digest uuid, seen_at timestamptz, described jsonb)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN QUERY
    SELECT said.key, fitting.listed_at,
           jsonb_build_object(
               'answer', (fitting.part).answer_id,
               'answer_name', fitting.answer_name,
               'seen_at', fitting.listed_at,
               'is_possible_return', fitting.lists_returns AND said.result = 'refused',
               'code', said.code,
               'quoted', said.words,
               'reason', said.reason
           )
    FROM unmatched_parts(of_job) AS fitting,
         LATERAL (
             SELECT unnest(coalesce(label.keys, ARRAY[row_digest])) AS key, result, code, words, reason
             FROM answer_rows
             LEFT JOIN labeled_rows(job, (fitting.part).id) AS label ON label.digest = row_digest
             WHERE part_id = (fitting.part).id AND result <> 'accepted'
             UNION ALL
             SELECT NULL, (fitting.part).file_result, (fitting.part).file_code,
                    array_remove(ARRAY[(fitting.part).quote], NULL), (fitting.part).file_reason
             WHERE (fitting.part).file_result = 'refused'
         ) AS said;
END $$;
REVOKE ALL ON FUNCTION unmatched_records FROM PUBLIC;
COMMENT ON FUNCTION unmatched_records IS
    'What the unmatched parts that fit a job do not accept, by the digest of each row''s key. A refusal of the whole '
    'file has no digest.';
GRANT EXECUTE ON FUNCTION unmatched_records TO waybill_api;

CREATE OR REPLACE FUNCTION unknown_refused_rows(of_job uuid) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF (SELECT has_unplaced_doubts FROM job_answers WHERE job_id = of_job) IS NOT TRUE THEN
        RETURN;
    END IF;
    -- Only a ledger can show that the file did not have a row.
    IF EXISTS (
        SELECT FROM export_jobs AS job, rows_in_file_of(job) AS carried
        WHERE job.id = of_job AND (SELECT true FROM row_entries WHERE batch_id = carried.batch_id LIMIT 1)
    ) THEN
        RETURN QUERY SELECT row_digest FROM refused_rows_in_ledger(of_job) WHERE record_id IS NULL;
    END IF;
END $$;
REVOKE ALL ON FUNCTION unknown_refused_rows FROM PUBLIC;
COMMENT ON FUNCTION unknown_refused_rows IS
    'The digests of the identifiers that a job''s answers refuse, although its file had no such row.';
GRANT EXECUTE ON FUNCTION unknown_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION tally_named_rows(job export_jobs, parts bigint[], of_query text)
RETURNS TABLE (kind text, first_refusal bigint, last_acceptance bigint, last_receipt bigint, count bigint)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' SET jit = off AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id
        FROM public.rows_in_file_of(job)
        JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query
          AND known.retired_at IS NULL
          AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id)
    );
    ignores_mentions boolean := public.was_accepted_by_hand(job.id);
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
            -- A mention counts as the latest word on its row, so that no later acceptance of the file passes over it.
            SELECT row_digest, is_group, result,
                   CASE WHEN is_mention THEN cardinality(parts) ELSE part.place END - 1 AS place
            FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                 LATERAL (
                     SELECT row_digest, is_group, result, code = 'mentioned without a result' AS is_mention
                     FROM public.answer_rows
                     WHERE part_id = part.id
                     OFFSET 0
                 ) AS said
            WHERE NOT (is_mention AND ignores_mentions)
            UNION ALL
            SELECT entry.key, NULL, NULL, NULL
            FROM public.rows_in_file_of(job) AS one
            JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
            WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))
        ) AS every_row
        GROUP BY row_digest
    ) AS named
    WHERE num_nonnulls(refused, accepted, received) > 0
    GROUP BY 1, 2, 3, 4;
END $$;
REVOKE ALL ON FUNCTION tally_named_rows FROM PUBLIC;
COMMENT ON FUNCTION tally_named_rows IS
    'Counts the rows and groups that these parts name, by the positions of the parts that refuse, accept and receive '
    'them. Only a ledger can show that the job''s file did not have a row.';

CREATE OR REPLACE FUNCTION count_refused_rows(
    of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint, OUT has_doubtful_labels boolean,
    OUT written_off bigint
)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    WITH undecided_or_retried AS (
        SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND filters_sent_rows(record_id)) AS waiting,
               count(*) FILTER (WHERE NOT is_current AND filters_sent_rows(record_id)) AS retried,
               count(*) FILTER (WHERE is_disputed) AS contradicted, count(*) AS total
        FROM refused_rows_in_ledger(of_job)
        WHERE is_current IS NOT FALSE OR (delivery_of_sent_row(row_digest)).kind IS DISTINCT FROM 'skip'
    ),
    refused AS (
        SELECT count(*) AS total, count(*) FILTER (WHERE is_disputed) AS contradicted
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group
    )
    -- A row that the partner accepts after its skip is disputed too, because it may have been settled another way.
    SELECT waiting, retried,
           one.contradicted + CASE WHEN refused.contradicted = 0 THEN 0 ELSE (
               SELECT count(*) FROM row_verdicts(of_job) WHERE is_disputed
                   AND (delivery_of_sent_row(row_digest)).kind = 'skip'
           ) END,
           refused.total - one.total
    INTO releasable, released, disputed, written_off FROM undecided_or_retried AS one, refused;
    IF releasable > 0 AND refusals_are_written_off(of_job) THEN
        written_off := written_off + releasable;
    END IF;
    has_doubtful_labels := releasable > 0
        AND (SELECT doubt_about_labels(job) FROM export_jobs AS job WHERE id = of_job) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION count_refused_rows FROM PUBLIC;
COMMENT ON FUNCTION count_refused_rows IS
    'How the refused rows of a job stand, for the logins that may not read the rows themselves.';
GRANT EXECUTE ON FUNCTION count_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_numbered_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT doubt_about_labels(job) = 'NumberedDifferently' FROM export_jobs AS job WHERE id = of_job);
END $$;
REVOKE ALL ON FUNCTION is_numbered_differently FROM PUBLIC;
COMMENT ON FUNCTION is_numbered_differently IS
    'True if the labels of a job''s refused rows are in doubt because the setting row_numbers was changed.';
GRANT EXECUTE ON FUNCTION is_numbered_differently TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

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
                         -- The partner has not called a row pending that the host has only found in its text.
                         count(*) FILTER (WHERE result = 'received' AND code <> 'mentioned without a result') > 0
                             AS names_pending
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
REVOKE ALL ON FUNCTION facts_for_verdicts FROM PUBLIC;
COMMENT ON FUNCTION facts_for_verdicts IS
    'What the answers say of each job that awaits a verdict. Its locks keep that true until the transaction ends.';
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
        PERFORM cancel_sending_again(job, array_agg(row_digest), array_agg((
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
    PERFORM request_checks_after_answer() WHERE answers_added_by(of_job) IS NOT NULL;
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
REVOKE ALL ON FUNCTION record_verdict FROM PUBLIC;
COMMENT ON FUNCTION record_verdict IS 'Stores and announces the host''s verdict, but only for a job that awaits one.';
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION request_checks_after_answer() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at FROM job_answers JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering' LIMIT 1000 FOR UPDATE OF job_answers SKIP LOCKED),
    requested AS (
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A look that is under way may have read the standing before it changed.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id)
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION request_checks_after_answer FROM PUBLIC;
COMMENT ON FUNCTION request_checks_after_answer IS
    'Makes a look due for each job whose result has changed, so that the reconciler weighs it.';
GRANT EXECUTE ON FUNCTION request_checks_after_answer TO waybill_worker;

REVOKE EXECUTE ON FUNCTION guard_partly_accepted() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_partly_accepted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_partly_accepted FROM PUBLIC;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the replacement of a partly accepted file.';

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
       OR (NOT installation_in_recovery_mode() AND EXISTS (SELECT FROM destinations WHERE updated_at > former.named_at))
    THEN
        RETURN;
    END IF;
    original := coalesce(former.name, 'production');
    IF installation_in_recovery_mode() AND original <> wanted THEN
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
REVOKE ALL ON FUNCTION set_environment FROM PUBLIC;
COMMENT ON FUNCTION set_environment IS
    'Names the database''s environment, unless it is in use for another. It returns the one that it has then, and how '
    'many destinations of a copy it disabled.';

CREATE OR REPLACE FUNCTION acquire_login_lock(destination uuid, who uuid, presented bytea, seconds float8,
                                OUT admitted boolean, OUT refused jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal stands while its destination needs attention. Whoever was refused needs a few seconds to record that.
    SELECT login.refusal
    INTO refused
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
REVOKE ALL ON FUNCTION acquire_login_lock FROM PUBLIC;
COMMENT ON FUNCTION acquire_login_lock IS
    'Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead.';
GRANT EXECUTE ON FUNCTION acquire_login_lock TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION release_login_lock(destination uuid, who uuid, presented bytea, refused jsonb, is_unreadable boolean)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- With this lock, nobody sees the turn free without also seeing the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = refused,
        cause = CASE
            WHEN refused IS NULL AND NOT is_unreadable THEN cause
            ELSE (SELECT lower(endpoint) FROM destinations WHERE id = destination) || encode(presented, 'hex')
        END,
        credentials = CASE WHEN refused IS NOT NULL THEN presented END,
        refused_at = CASE WHEN refused IS NOT NULL THEN clock_timestamp() END
    WHERE destination_id = destination AND holder = who;
END $$;
REVOKE ALL ON FUNCTION release_login_lock FROM PUBLIC;
COMMENT ON FUNCTION release_login_lock IS
    'Gives the turn back, and records it if the server refused the login or the credential could not be read.';
GRANT EXECUTE ON FUNCTION release_login_lock TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION clear_refused_login() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The refusal is over for all who share the login, or it would stop this destination again. The others may belong
    -- to another tenant, so they still wait to be resumed.
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL
    WHERE OLD.attention_since IS NOT NULL
      AND refusal IS NOT NULL
      AND cause = (SELECT cause FROM logins WHERE destination_id = NEW.id);
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL, cause = NULL
    WHERE destination_id = NEW.id AND (refusal IS NOT NULL OR cause IS NOT NULL);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION clear_refused_login FROM PUBLIC;
COMMENT ON FUNCTION clear_refused_login IS
    'Allows a new login when a person resumes the destination, or when another of our sessions turns out to have '
    'caused the refusal.';

CREATE OR REPLACE FUNCTION destinations_with_same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
REVOKE ALL ON FUNCTION destinations_with_same_refusal FROM PUBLIC;
COMMENT ON FUNCTION destinations_with_same_refusal IS
    'The destinations that wait for the same refused or unreadable credential as this one, which is among them.';
GRANT EXECUTE ON FUNCTION destinations_with_same_refusal TO waybill_api;

CREATE OR REPLACE FUNCTION query_errors() RETURNS SETOF query_checks LANGUAGE sql STABLE AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE fault IS NOT NULL AND in_force_since IS NOT NULL
$$;
REVOKE ALL ON FUNCTION query_errors FROM PUBLIC;
COMMENT ON FUNCTION query_errors IS 'The failed checks of versions that are in force.';
GRANT EXECUTE ON FUNCTION query_errors TO PUBLIC;

CREATE OR REPLACE FUNCTION destinations_among(tenants uuid[], wanted uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (wanted) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenants IS NULL
$$;
REVOKE ALL ON FUNCTION destinations_among FROM PUBLIC;
COMMENT ON FUNCTION destinations_among IS 'The wanted destinations of these tenants. A null array stands for all.';
GRANT EXECUTE ON FUNCTION destinations_among TO PUBLIC;

REVOKE EXECUTE ON FUNCTION guard_retired() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_retired() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF public.is_retired(NEW.destination_id) THEN
        RAISE EXCEPTION 'the destination is retired, and takes no new jobs' USING ERRCODE = 'WB020';
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_retired FROM PUBLIC;
COMMENT ON FUNCTION guard_retired IS
    'Refuses to queue a job for a retired destination. The files of a set that is being built are no new jobs.';

CREATE OR REPLACE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH reader AS MATERIALIZED (
        SELECT DISTINCT ON (destination) destination, query, address
        FROM readers_of_source(of_destination, of_query)
        WHERE version = (
            SELECT digest FROM destination_versions WHERE destination_id = of_destination AND in_force_since IS NOT NULL
        )
        ORDER BY destination, query <> of_query, query
    ),
    stopped AS (
        UPDATE destinations
        SET attention_since = clock_timestamp(),
            -- Each gets the name of its own query, because the refused one may be another tenant's.
            attention_why = replace(
                why, to_json(of_query)::text, (SELECT to_json(query)::text FROM reader WHERE destination = id)
            )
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
REVOKE ALL ON FUNCTION note_refused_source FROM PUBLIC;
COMMENT ON FUNCTION note_refused_source IS
    'Stops all destinations that share a source whose login was refused, so that none tries it again.';
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE OR REPLACE FUNCTION note_unusable_source(of_destination uuid, of_query text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO logins (destination_id, cause)
    SELECT destination, 'source ' || address
    FROM readers_of_source(of_destination, of_query)
    WHERE destination = of_destination AND query = of_query
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
REVOKE ALL ON FUNCTION note_unusable_source FROM PUBLIC;
COMMENT ON FUNCTION note_unusable_source IS
    'Records that a destination waits for an address that cannot be used, so that all who do are resumed together. '
    'Trying it locks no account, so the other destinations are not stopped.';
GRANT EXECUTE ON FUNCTION note_unusable_source TO waybill_worker;

REVOKE EXECUTE ON FUNCTION announce_attention() FROM PUBLIC;
CREATE OR REPLACE FUNCTION announce_attention() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce(
        'destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why)
    );
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION announce_attention FROM PUBLIC;
COMMENT ON FUNCTION announce_attention IS 'Announces that a destination waits for a person.';

CREATE OR REPLACE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (
               -- A job gets its file's name only when it may be sent, but only that name says which order a piece is.
               SELECT coalesce(
                   job.expected_file_name,
                   (
                       SELECT kept.name
                       FROM kept_files AS kept, deliveries AS delivery
                       WHERE kept.job_id = job.id
                         AND (delivery.tenant_id, delivery.delivery_key) = (job.tenant_id, job.delivery_key)
                         AND delivery.piece_value IS NOT NULL
                   )
               )
               FROM export_jobs AS job
               WHERE job.id = event.job_id
           )) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS
    'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE OR REPLACE FUNCTION kept_file_rules_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION kept_file_rules_of FROM PUBLIC;
COMMENT ON FUNCTION kept_file_rules_of IS
    'The rules of a job''s destination for keeping and approving files, and any need for an approval that the job has '
    'brought along.';
GRANT EXECUTE ON FUNCTION kept_file_rules_of TO PUBLIC;

CREATE OR REPLACE FUNCTION needs_second_person(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.needs_second_person
        OR EXISTS (
            SELECT FROM public.export_jobs AS job
            WHERE job.id = kept.job_id AND public.kept_file_rules_of(job) @> '{"approval": true}'
        );
END $$;
REVOKE ALL ON FUNCTION needs_second_person FROM PUBLIC;
COMMENT ON FUNCTION needs_second_person IS
    'True if the destination asked for approvals when the file was built, or does so now.';
GRANT EXECUTE ON FUNCTION needs_second_person TO PUBLIC;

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
    IF NOT FOUND OR own.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept) OR job_in_recovery_mode(own)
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
    ELSIF issuing_author IS NOT NULL AND kept_file_rules_of(own) @> '{"independent_approver": true}' THEN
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
REVOKE ALL ON FUNCTION approve_with_token FROM PUBLIC;
COMMENT ON FUNCTION approve_with_token IS
    'Approves a kept file, or all files of a set. Any other result than Approved has changed nothing.';
GRANT EXECUTE ON FUNCTION approve_with_token TO waybill_api;

CREATE OR REPLACE FUNCTION guard_kept_file(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = changed.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false) AND kept_file_rules_of(changed) @> '{"approval": true}' THEN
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
REVOKE ALL ON FUNCTION guard_kept_file FROM PUBLIC;
COMMENT ON FUNCTION guard_kept_file IS
    'Refuses cutoff 2 for a file that is not the approved one, or that would follow a missing file of its set.';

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
    IF NOT FOUND OR job_in_recovery_mode(own) THEN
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
    second_person := second_person OR kept_file_rules_of(own) @> '{"approval": true}';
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
REVOKE ALL ON FUNCTION keep_files FROM PUBLIC;
COMMENT ON FUNCTION keep_files IS
    'Ties stored files to the job that built them, and creates a member for each but the last. After Waits, the job '
    'returns to the queue.';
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
      AND NOT public.set_is_superseded(one)
      AND NOT public.must_be_rebuilt(tenant, key)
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
REVOKE ALL ON FUNCTION file_for_replacement FROM PUBLIC;
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';
GRANT EXECUTE ON FUNCTION file_for_replacement TO PUBLIC;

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
               kept_file_rules_of(former) @> '{"approval": true}'
               OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)
           )
        THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object(
                'approval', true,
                'independent_approver', kept_file_rules_of(former) -> 'independent_approver'
            ))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
REVOKE ALL ON FUNCTION discard_kept_file FROM PUBLIC;
COMMENT ON FUNCTION discard_kept_file IS
    'Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an '
    'approval follows the job to another destination.';

CREATE OR REPLACE FUNCTION is_refused(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN job.status = 'Canceled'
        AND EXISTS (
            SELECT FROM cancellation_requests
            WHERE tenant_id = job.tenant_id AND id = job.cancellation_request_id AND is_refusal
        );
END $$;
REVOKE ALL ON FUNCTION is_refused FROM PUBLIC;
COMMENT ON FUNCTION is_refused IS 'True if the job has ended because an approver refused its file.';

CREATE OR REPLACE FUNCTION refuse_file(named uuid, person text, why text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- An approval takes this lock too, so only one of the two decisions is recorded.
    SELECT * INTO own FROM public.export_jobs WHERE id = named FOR NO KEY UPDATE;
    IF own.status <> 'Queued'
       OR public.job_in_recovery_mode(own)
       OR NOT EXISTS (SELECT FROM public.kept_files AS kept WHERE job_id = named AND public.awaits_approval(kept))
    THEN
        RETURN false;
    ELSIF public.cancel_members(named, person, why) = 'HistoryUnknown' THEN
        RETURN false;
    END IF;
    PERFORM public.cancel_part(own, person, why, true);
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION refuse_file FROM PUBLIC;
COMMENT ON FUNCTION refuse_file IS
    'Refuses a kept file, or all files of a set. It returns false, and changes nothing, unless they await an approval.';
GRANT EXECUTE ON FUNCTION refuse_file TO PUBLIC;

CREATE OR REPLACE FUNCTION separate_retry_of(job export_jobs) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.jobs_with_keys(
        job.tenant_id, ARRAY[job.delivery_key || '-retry', reverse(replace(job.id::text, '-', ''))]
    ) AS retry
    WHERE retry.replaces_job_id IS NULL AND retry.created_at > job.created_at AND NOT public.is_refused(job)
    LIMIT 1
$$;
REVOKE ALL ON FUNCTION separate_retry_of FROM PUBLIC;
COMMENT ON FUNCTION separate_retry_of IS
    'Version 0.5.0 rebuilt an unapproved file as a new delivery, under one of these two keys. Building it once more '
    'would send its data twice.';

CREATE OR REPLACE FUNCTION ended_unapproved(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.status = 'Canceled'
        AND num_nonnulls(job.member_of, job.piece_of, job.resends) = 0
        AND (
            SELECT upload_id IS NULL FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
        )
        AND (
            is_refused(job)
            OR EXISTS (SELECT FROM kept_files AS kept WHERE job_id = job.id AND awaits_approval(kept))
        );
END $$;
REVOKE ALL ON FUNCTION ended_unapproved FROM PUBLIC;
COMMENT ON FUNCTION ended_unapproved IS
    'True if a job was refused or canceled while it awaited an approval, and its file came from queries.';

CREATE OR REPLACE FUNCTION can_be_rebuilt(original export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ended_unapproved(original) AND NOT EXISTS (SELECT FROM separate_retry_of(original));
END $$;
REVOKE ALL ON FUNCTION can_be_rebuilt FROM PUBLIC;
COMMENT ON FUNCTION can_be_rebuilt IS 'True of a canceled original that a person may replace nevertheless.';
GRANT EXECUTE ON FUNCTION can_be_rebuilt TO waybill_api, waybill_corrector;

CREATE OR REPLACE FUNCTION must_be_rebuilt(tenant uuid, key text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    latest export_jobs := (SELECT one FROM jobs_with_keys(tenant, ARRAY[key]) AS one ORDER BY created_at DESC LIMIT 1);
BEGIN
    RETURN can_be_rebuilt(latest)
        AND NOT set_has_begun(coalesce(latest.replaces_job_id, latest.id))
        AND (is_refused(latest) OR arrival_of_delivery(tenant, key) = 'never');
END $$;
REVOKE ALL ON FUNCTION must_be_rebuilt FROM PUBLIC;
COMMENT ON FUNCTION must_be_rebuilt IS
    'True if the next job of a delivery must build new files, because the last ones were not approved.';
GRANT EXECUTE ON FUNCTION must_be_rebuilt TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION describe_refusal(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object('job', job.id, 'by', requested_by, 'reason', reason)
        FROM cancellation_requests
        WHERE tenant_id = job.tenant_id AND id = job.cancellation_request_id AND is_refusal
    );
END $$;
REVOKE ALL ON FUNCTION describe_refusal FROM PUBLIC;
COMMENT ON FUNCTION describe_refusal IS 'Who has refused a job''s file, and why. Null if nobody has.';
GRANT EXECUTE ON FUNCTION describe_refusal TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION describe_unapproved_file(own export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    canceled export_jobs[] := ARRAY(
        SELECT one FROM jobs_with_keys(own.tenant_id, ARRAY[own.delivery_key]) AS one WHERE status = 'Canceled'
    );
BEGIN
    IF cardinality(canceled) = 0 THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object(
        'refusal', (
            SELECT describe_refusal(job)
            FROM unnest(canceled) AS job
            WHERE is_refused(job)
            ORDER BY created_at DESC LIMIT 1
        ),
        'original_can_be_rebuilt', EXISTS (
            SELECT FROM unnest(canceled) AS job WHERE replaces_job_id IS NULL AND can_be_rebuilt(job)
        ),
        'must_be_rebuilt', must_be_rebuilt(own.tenant_id, own.delivery_key),
        'separate_retry', (
            SELECT retry.id FROM unnest(canceled) AS job, separate_retry_of(job) AS retry WHERE ended_unapproved(job)
            LIMIT 1
        )
    );
END $$;
REVOKE ALL ON FUNCTION describe_unapproved_file FROM PUBLIC;
COMMENT ON FUNCTION describe_unapproved_file IS
    'What a file of this job''s delivery that was not approved adds to the job''s conditions.';
GRANT EXECUTE ON FUNCTION describe_unapproved_file TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION compare_with_refused_files(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    own_batches bigint[] := ARRAY(SELECT id FROM row_batches WHERE job_id = named AND attempt_id = own.attempt_id);
    keys text[] := ARRAY(
        SELECT own.delivery_key
        UNION
        SELECT delivery_key
        FROM problems
        WHERE tenant_id = own.tenant_id
          AND destination_id = own.destination_id
          AND closed_at IS NULL
          AND delivery_key IS NOT NULL
    );
BEGIN
    RETURN to_jsonb(ARRAY(
        SELECT describe_refusal(refused) || jsonb_build_object(
            'other_delivery', nullif(refused.delivery_key, own.delivery_key),
            'has_same_content', (
                SELECT digest = (SELECT digest FROM content_digests WHERE job_id = named)
                FROM content_digests
                WHERE job_id = refused.id
            ),
            'rows', (
                SELECT jsonb_build_object(
                    'refused', count(*),
                    'repeated', count(again.key),
                    'unchanged', count(*) FILTER (WHERE again.digest = entry.digest)
                )
                FROM row_batches AS batch
                CROSS JOIN LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
                LEFT JOIN LATERAL (
                    SELECT * FROM row_entries WHERE key = entry.key AND is_current LIMIT 1
                ) AS again ON again.batch_id = ANY (own_batches)
                WHERE batch.job_id = refused.id AND batch.send <> 'all'
                HAVING count(*) > 0
            )
        )
        FROM (
            SELECT DISTINCT ON (delivery_key) job
            FROM jobs_with_keys(own.tenant_id, keys) AS job
            WHERE is_refused(job)
            ORDER BY delivery_key, created_at DESC
        ) AS latest, unnest(ARRAY[latest.job]) AS refused
        ORDER BY refused.delivery_key <> own.delivery_key, refused.created_at DESC LIMIT 5
    ));
END $$;
REVOKE ALL ON FUNCTION compare_with_refused_files FROM PUBLIC;
COMMENT ON FUNCTION compare_with_refused_files IS
    'Compares what a running job has built with the last refused file of its delivery, and with the refused files of '
    'its destination that still need attention.';
GRANT EXECUTE ON FUNCTION compare_with_refused_files TO waybill_worker;

REVOKE EXECUTE ON FUNCTION guard_upload() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_upload() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM uploads WHERE id = NEW.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the uploaded file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_upload FROM PUBLIC;
COMMENT ON FUNCTION guard_upload IS 'No job is accepted without its content.';

CREATE OR REPLACE FUNCTION installation_in_recovery_mode() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT (here.system, here.timeline) <> (origin.system, origin.timeline)
               AND NOT EXISTS (SELECT FROM public.accepted_losses AS accepted
                               WHERE accepted.job_id IS NULL AND accepted.system = here.system
                                 AND (accepted.timeline = here.timeline OR accepted.standing))
            FROM public.database_history() AS here, public.database_origin AS origin);
END $$;
REVOKE ALL ON FUNCTION installation_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION installation_in_recovery_mode IS
    'True from a restore or failover until a person accepts it for all jobs. New jobs wait too, because their keys '
    'may have been used and forgotten.';
GRANT EXECUTE ON FUNCTION installation_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION check_witnessed_fence(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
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
    INSERT INTO public.forgotten_fences VALUES (attempt, job, check_witnessed_fence.fenced_at) ON CONFLICT DO NOTHING;
    IF public.installation_in_recovery_mode() THEN
        RETURN FOUND;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (
        format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at),
        session_user
    );
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION check_witnessed_fence FROM PUBLIC;
COMMENT ON FUNCTION check_witnessed_fence IS
    'Takes a publish fence that a host saw committed. If the database has forgotten it, records that, and a restore '
    'unless all jobs are held already. Answers true if that is new.';
GRANT EXECUTE ON FUNCTION check_witnessed_fence TO waybill_api, waybill_corrector, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION was_lost_since(moment timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN public.installation_in_recovery_mode()
        OR EXISTS (
            SELECT FROM public.accepted_losses
            WHERE job_id IS NULL
              AND NOT (standing AND fences_intact)
              AND recorded_at > moment
              AND NOT EXISTS (SELECT FROM public.recovered_losses WHERE loss_id = id AND NOT is_in_doubt)
        );
END $$;
REVOKE ALL ON FUNCTION was_lost_since FROM PUBLIC;
COMMENT ON FUNCTION was_lost_since IS 'True if a restore or a failover may have lost publishes from after this moment.';
GRANT EXECUTE ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION job_in_recovery_mode(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
REVOKE ALL ON FUNCTION job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION job_in_recovery_mode IS
    'True from a restore or failover until a person releases the job. Its key may have been delivered in the time '
    'that was lost.';
GRANT EXECUTE ON FUNCTION job_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION automatic_retry_in_recovery_mode(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
REVOKE ALL ON FUNCTION automatic_retry_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION automatic_retry_in_recovery_mode IS
    'True if the destination''s standing order is from before a restore or failover. It replaces nothing until a '
    'person gives it again.';
GRANT EXECUTE ON FUNCTION automatic_retry_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION guard_job_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The corrector's login writes only what a named person has learned from the partner.
    IF public.job_in_recovery_mode(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION guard_job_in_recovery_mode IS
    'Skips every change of a held job, except that it is recorded as delivered or settled by a named person. The '
    'writer sees a statement that met no row.';

CREATE OR REPLACE FUNCTION guard_retry_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.automatic_retry_in_recovery_mode(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
REVOKE ALL ON FUNCTION guard_retry_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION guard_retry_in_recovery_mode IS 'Skips the replacement that a held standing order would create.';

CREATE OR REPLACE FUNCTION defer_deadline_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs AS job
        WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_in_recovery_mode(job)
    ) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION defer_deadline_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION defer_deadline_in_recovery_mode IS
    'Leaves the deadline of a held delivery to be judged after its release: the file may have arrived in time.';

CREATE OR REPLACE FUNCTION close_job_in_recovery_mode(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_in_recovery_mode(closed))
           -- A replacement that the database has forgotten delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_in_recovery_mode(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION close_job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION close_job_in_recovery_mode IS
    'A change of state outside allowed_transitions, possible only for a job that a restore affected.';
GRANT EXECUTE ON FUNCTION close_job_in_recovery_mode TO waybill_corrector;

REVOKE EXECUTE ON FUNCTION guard_export_jobs_insert() FROM PUBLIC;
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
REVOKE ALL ON FUNCTION guard_export_jobs_insert FROM PUBLIC;
COMMENT ON FUNCTION guard_export_jobs_insert IS 'Refuses a new job that the login may not create.';

REVOKE EXECUTE ON FUNCTION guard_export_jobs_update() FROM PUBLIC;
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
REVOKE ALL ON FUNCTION guard_export_jobs_update FROM PUBLIC;
COMMENT ON FUNCTION guard_export_jobs_update IS
    'Refuses edges that the login may not take, and changes of what never changes.';

REVOKE EXECUTE ON FUNCTION guard_export_attempt_events() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_export_attempt_events() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.allowed_event_kinds AS allowed
                   WHERE allowed.role = current_user AND allowed.kind = NEW.kind) THEN
        RAISE EXCEPTION '% may not record %', current_user, NEW.kind USING ERRCODE = 'WB005';
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_export_attempt_events FROM PUBLIC;
COMMENT ON FUNCTION guard_export_attempt_events IS 'Refuses event kinds that the login may not record.';

REVOKE EXECUTE ON FUNCTION guard_purged() FROM PUBLIC;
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
REVOKE ALL ON FUNCTION guard_purged FROM PUBLIC;
COMMENT ON FUNCTION guard_purged IS
    'Refuses to change or replace a purged job: its scope, and the evidence for a decision, are gone.';

CREATE OR REPLACE FUNCTION detect_session_limit(
    destination uuid, asking uuid, worker text, login_seconds float8, idle_seconds float8
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    was_open boolean;
    may_be_open boolean;
BEGIN
    SELECT bool_or(job.delivery_authorized_at IS NOT NULL
                   AND (job.lease_expires_at > clock_timestamp()
                        -- A worker uses its own idle session of a destination again; any other one is in the way.
                        OR finished.recorded_at > clock_timestamp() - make_interval(secs =>
                            CASE WHEN job.claimed_by = worker AND job.destination_id = destination THEN login_seconds
                                 ELSE login_seconds + idle_seconds END))),
           bool_or(job.status = 'Running' AND job.id IS DISTINCT FROM asking)
    INTO was_open, may_be_open
    FROM destinations AS own
    JOIN destinations AS member ON lower(member.endpoint) = lower(own.endpoint)
    CROSS JOIN LATERAL (SELECT job_id FROM export_attempt_events
                        WHERE kind = 'Claimed' AND detail ->> 'destination_id' = member.id::text
                        ORDER BY recorded_at DESC LIMIT 1000) AS claimed
    JOIN export_jobs AS job ON job.id = claimed.job_id
    LEFT JOIN export_attempt_events AS finished
           ON finished.job_id = job.id AND finished.attempt_id = job.attempt_id AND finished.kind = 'Finished'
    WHERE own.id = destination;
    IF was_open THEN
        UPDATE destinations SET one_session_until = clock_timestamp() + interval '1 day' WHERE id = destination;
        RETURN true;
    END IF;
    RETURN CASE WHEN may_be_open THEN NULL ELSE false END;
END $$;
REVOKE ALL ON FUNCTION detect_session_limit FROM PUBLIC;
COMMENT ON FUNCTION detect_session_limit IS
    'After a refused login: true if that account had just let another of our attempts in, which limits it to one '
    'session. Null: others are still trying.';
GRANT EXECUTE ON FUNCTION detect_session_limit TO waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION unconfirmed_positions(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(range_agg(positions) FILTER (WHERE is_unconfirmed), '{}')
            - coalesce(range_agg(positions) FILTER (WHERE NOT is_unconfirmed), '{}')
        FROM jobs_with_batch(batch), is_unconfirmed_member(job) AS is_unconfirmed
        WHERE (job).status = 'Completed' OR outcome_of_rows(job) = 'in_doubt'
    );
END $$;
REVOKE ALL ON FUNCTION unconfirmed_positions FROM PUBLIC;
COMMENT ON FUNCTION unconfirmed_positions IS
    'The rows of a batch that have reached the partner only in unconfirmed files of an incomplete set.';

CREATE OR REPLACE FUNCTION unconfirmed_entries(own export_jobs) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    of_set uuid := set_of(own);
BEGIN
    -- A purge removes acknowledgments, so the partner may have accepted a purged file.
    IF of_set IS NULL OR EXISTS (SELECT FROM jobs_of_set(of_set) WHERE (job).purged_at IS NOT NULL) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT entry.*
    FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS batch, unconfirmed_positions(batch) AS positions,
         LATERAL (
             SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ positions AND is_current OFFSET 0
         ) AS entry
    WHERE NOT isempty(positions) AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
REVOKE ALL ON FUNCTION unconfirmed_entries FROM PUBLIC;
COMMENT ON FUNCTION unconfirmed_entries IS 'The unconfirmed rows of a job''s set that have no newer version.';

CREATE OR REPLACE FUNCTION set_is_superseded(own export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    was_given_up boolean;
BEGIN
    IF set_of(own) IS NULL THEN
        RETURN false;
    END IF;
    was_given_up := EXISTS (
        SELECT FROM problems
        WHERE tenant_id = own.tenant_id
          AND delivery_key = owed_key(own)
          AND closed_as = 'dismissed'
          AND state IN ('failed', 'rejected')
    );
    RETURN EXISTS (
        SELECT FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS batch,
               LATERAL (SELECT unconfirmed_positions(batch) WHERE batch.was_passed) AS unconfirmed (positions),
               LATERAL (
                   SELECT *
                   FROM row_entries
                   WHERE batch_id = batch.id AND NOT is_current AND position <@ positions
                   OFFSET 0
               ) AS entry
        WHERE (entry.released_by IS NOT NULL AND was_given_up)
           OR (batch.send <> 'all' AND (delivery_of_sent_row(entry.key)).kind = 'file')
    );
END $$;
REVOKE ALL ON FUNCTION set_is_superseded FROM PUBLIC;
COMMENT ON FUNCTION set_is_superseded IS
    'True if completing a job''s set could make the partner import a row that a later file has too, or that is to '
    'be sent again because the set was given up.';
GRANT EXECUTE ON FUNCTION set_is_superseded TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION id_range_of(batch row_batches) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN int8multirange(int8range(
        (SELECT coalesce(max(id), 0) FROM row_batches WHERE record_id = batch.record_id AND id < batch.id), batch.id,
        '(]'
    ));
END $$;
REVOKE ALL ON FUNCTION id_range_of FROM PUBLIC;
COMMENT ON FUNCTION id_range_of IS
    'The ids that stand for a batch in owed_by. Those of consecutive batches touch, so a long outage makes one range.';

CREATE OR REPLACE FUNCTION covers_batch(own row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (own).scope_digest = (other).scope_digest AND coalesce((own).period_end >= (other).period_end, true)
           AND coalesce((own).source_time >= (other).source_time, true)
$$;
REVOKE ALL ON FUNCTION covers_batch FROM PUBLIC;
COMMENT ON FUNCTION covers_batch IS
    'False if a batch may lack rows of another just because of its scope, its period or the lag of its source.';

CREATE OR REPLACE FUNCTION add_owed_rows(batch row_batches, keys uuid[], digests bigint[], reason text,
    surplus boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    span int8multirange := id_range_of(batch);
BEGIN
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, span, digest, reason, batch.id, surplus
    FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND NOT has_debts AND FOUND;
END $$;
REVOKE ALL ON FUNCTION add_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION add_owed_rows IS 'Records that a batch has found these rows, unless they are owed already.';

CREATE OR REPLACE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    span int8multirange := id_range_of(batch);
BEGIN
    UPDATE row_debts
    SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id), balanced_by = NULL,
        why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_owed_rows(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
REVOKE ALL ON FUNCTION owe_again FROM PUBLIC;
COMMENT ON FUNCTION owe_again IS
    'Records that a batch owes rows that it had taken, because they did not arrive or were released.';

CREATE OR REPLACE FUNCTION link_owed_rows(of_record integer, keys uuid[]) RETURNS void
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
REVOKE ALL ON FUNCTION link_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION link_owed_rows IS
    'Ties each of these debts to the batch that has its row now, in the owed version or a newer one.';

CREATE OR REPLACE FUNCTION mark_owed_rows_seen(own row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql AS $$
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
        balanced_by = CASE WHEN own.kind = 'skip' OR owed_row_is_blocked(debt, excluded.digest)
            THEN debt.balanced_by END,
        why = CASE WHEN own.kind = 'skip' OR owed_row_is_blocked(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
REVOKE ALL ON FUNCTION mark_owed_rows_seen FROM PUBLIC;
COMMENT ON FUNCTION mark_owed_rows_seen IS
    'Notes that a batch was offered these rows. The offered version takes over a debt.';

CREATE OR REPLACE FUNCTION owed_row_is_blocked(debt row_debts, offered bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (debt).why = 'unsure' OR ((debt).why IN ('held', 'late') AND (debt).digest = offered);
REVOKE ALL ON FUNCTION owed_row_is_blocked FROM PUBLIC;
COMMENT ON FUNCTION owed_row_is_blocked IS
    'True if no build may take an owed row. A held or late row is free once its values have changed.';

CREATE OR REPLACE FUNCTION arrived_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (SELECT coalesce(range_agg(positions), '{}') FROM jobs_with_batch(batch)
    WHERE outcome_of_rows(job) = 'arrived');
END $$;
REVOKE ALL ON FUNCTION arrived_rows FROM PUBLIC;
COMMENT ON FUNCTION arrived_rows IS 'The positions of a batch that have arrived, or that a person has written off.';

CREATE OR REPLACE FUNCTION batches_delivering_owed_rows(of_record integer) RETURNS TABLE (payer bigint, arrived int4multirange)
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
REVOKE ALL ON FUNCTION batches_delivering_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION batches_delivering_owed_rows IS
    'The batches in which owed rows have arrived. Those debts are over, also before update_owed_rows has removed them.';

CREATE OR REPLACE FUNCTION owed_rows_in(of_record integer) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.row_batches AS origin
    JOIN public.row_debts AS debt ON debt.batch_id = origin.id
    WHERE origin.record_id = of_record
      AND origin.has_debts
      AND NOT coalesce(
          debt.position <@ (
              (SELECT jsonb_object_agg(payer, arrived)
              FROM public.batches_delivering_owed_rows(of_record)) ->> carried_by::text
          )::int4multirange,
          false
      )
$$;
REVOKE ALL ON FUNCTION owed_rows_in FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_in IS 'The debts of a record whose rows have not arrived.';

CREATE OR REPLACE FUNCTION rows_to_owe_again(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT batch.counts_debts
       OR batch.rows_taken = 0
       OR NOT (batch.is_open OR batch.held <> batch.applied)
       OR is_queued_piece(batch.job_id)
    THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (status_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
REVOKE ALL ON FUNCTION rows_to_owe_again FROM PUBLIC;
COMMENT ON FUNCTION rows_to_owe_again IS
    'The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can '
    'send the kept file.';

CREATE OR REPLACE FUNCTION report_stuck_owed_rows(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION report_stuck_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION report_stuck_owed_rows IS
    'Opens a problem for each file whose owed rows do not leave by themselves.';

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
                     AND isempty(public.rows_to_owe_again(other))
               ),
               false
           ),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.owed_rows_in(batch.record_id)
    WHERE (SELECT NOT public.is_batch_of_piece(batch))
      AND batch_id <= batch.id
      AND upper(owed_by) > batch.id
      AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
    UNION ALL
    SELECT *, false
    FROM public.owed_rows_of_piece(batch)
    WHERE (SELECT public.is_batch_of_piece(batch))
    UNION ALL
    SELECT key, 'due', false, false, false
    FROM public.row_entries
    WHERE batch_id = batch.id
      AND is_current
      AND position <@ (SELECT public.rows_to_owe_again(batch))
      AND (
          SELECT retired_at IS NULL AND NOT isempty(public.rows_to_owe_again(batch))
          FROM public.row_records
          WHERE id = batch.record_id
      )
$$;
REVOKE ALL ON FUNCTION rows_owed_by FROM PUBLIC;
COMMENT ON FUNCTION rows_owed_by IS
    'The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come '
    'twice.';

CREATE OR REPLACE FUNCTION batch_has_arrived(batch row_batches) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL
        AND (
            batch.kind = 'skip'
            OR EXISTS (SELECT FROM jobs_with_batch(batch) WHERE outcome_of_rows(job) = 'arrived')
                AND NOT (status_of_batch(batch)).is_open
            OR batch.rows_taken = 0
                AND EXISTS (
                    SELECT FROM export_jobs
                    JOIN deliveries USING (tenant_id, delivery_key)
                    WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)
                )
        );
END $$;
REVOKE ALL ON FUNCTION batch_has_arrived FROM PUBLIC;
COMMENT ON FUNCTION batch_has_arrived IS
    'True of a batch that was delivered or skipped, that had nothing to send, or whose rows have all gone to pieces.';
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE OR REPLACE FUNCTION is_accounted_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION is_accounted_for FROM PUBLIC;
COMMENT ON FUNCTION is_accounted_for IS 'True if the record knows every row that a batch should have taken.';

CREATE OR REPLACE FUNCTION owed_rows_of_piece(batch row_batches)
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
        SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id
            AND isempty(rows_to_owe_again(other)) AS is_open
        FROM row_batches AS other
        WHERE id = owed.carried_by
        OFFSET 0
    ) AS carrier ON true
    CROSS JOIN LATERAL (
        SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0
    ) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
REVOKE ALL ON FUNCTION owed_rows_of_piece FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_of_piece IS
    'The debts of a piece''s batch. It looks them up by their keys, because thousands of other batches may have debts '
    'too.';

CREATE OR REPLACE FUNCTION jobs_with_batch(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange)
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
REVOKE ALL ON FUNCTION jobs_with_batch FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_batch IS
    'The jobs whose files have rows of a batch: the one that built it, the members of its set, replacements and '
    'resends.';
GRANT EXECUTE ON FUNCTION jobs_with_batch TO PUBLIC;

CREATE OR REPLACE FUNCTION rows_in_file_of(job export_jobs) RETURNS TABLE (batch_id bigint, positions int4multirange)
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
REVOKE ALL ON FUNCTION rows_in_file_of FROM PUBLIC;
COMMENT ON FUNCTION rows_in_file_of IS
    'The rows in a job''s file: those of its kept file, or those that its last attempt has taken.';
GRANT EXECUTE ON FUNCTION rows_in_file_of TO PUBLIC;

CREATE OR REPLACE FUNCTION outcome_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time.
        -- That file has other rows.
        RETURN CASE
            WHEN job.delivery_forgotten
                AND job.delivery_authorized_at IS NULL
                AND EXISTS (
                    SELECT FROM rows_in_file_of(job)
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
        RETURN CASE status_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
REVOKE ALL ON FUNCTION outcome_of_rows FROM PUBLIC;
COMMENT ON FUNCTION outcome_of_rows IS
    'What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.';
GRANT EXECUTE ON FUNCTION outcome_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION status_of_batch(batch row_batches, OUT held int4multirange, OUT is_open boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    arrived int4multirange;
    unsettled int4multirange;
BEGIN
    IF batch.kind <> 'file' THEN
        is_open := batch.built_at IS NULL AND batch.expires_at > statement_timestamp();
        held := CASE WHEN is_open OR batch.built_at IS NOT NULL THEN batch.held ELSE '{}' END;
        RETURN;
    END IF;
    -- A file that has not left gets no returned row back.
    SELECT coalesce(range_agg(positions) FILTER (WHERE fate = 'arrived'), '{}'),
           coalesce(range_agg(positions) FILTER (WHERE fate = 'in_doubt'), '{}')
               + coalesce(range_agg(positions) FILTER (WHERE fate = 'pending'), '{}') * batch.held
    INTO arrived, unsettled
    FROM (SELECT positions, public.outcome_of_rows(job) AS fate FROM public.jobs_with_batch(batch) OFFSET 0) AS carrier;
    held := arrived + unsettled;
    is_open := NOT isempty(unsettled - arrived);
    -- A partner may import a set when its last file arrives. Until then, newer versions of all its rows must wait.
    IF batch.send = 'changes' AND NOT is_open AND NOT isempty(arrived) THEN
        is_open := coalesce(
            (
                SELECT public.set_can_be_completed(of_set)
                FROM public.export_jobs AS job, public.set_of(job) AS of_set
                WHERE job.id = batch.job_id AND of_set IS NOT NULL
            ),
            false
        );
    END IF;
END $$;
REVOKE ALL ON FUNCTION status_of_batch FROM PUBLIC;
COMMENT ON FUNCTION status_of_batch IS
    'The values of held and is_open that follow from the present state of the jobs.';
GRANT EXECUTE ON FUNCTION status_of_batch TO PUBLIC;

CREATE OR REPLACE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF set_is_superseded(job) THEN
        RETURN 'overtaken';
    END IF;
    RETURN (
        SELECT max(
            CASE
                WHEN carried.batch_id IS NOT NULL
                    THEN obstacle_of_rows(carried.batch_id, carried.positions, job.resends IS NOT NULL)
                WHEN job.resends IS NULL OR record.send = 'changes' THEN 'unrecorded'
            END
        )
        FROM row_records AS record
        LEFT JOIN rows_in_file_of(job) AS carried
            ON record.id = (SELECT record_id FROM row_batches WHERE id = carried.batch_id)
        WHERE record.destination_id = job.destination_id AND record.retired_at IS NULL AND record.send <> 'all'
    );
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows_in FROM PUBLIC;
COMMENT ON FUNCTION obstacle_of_rows_in IS
    'Why the file that a job has built or kept must not leave, by the records in force.';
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
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM active_entries_of_row(own.key)
          WHERE batch_id + 0 > named))) THEN
        RETURN 'decided';
    ELSIF EXISTS (
        SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named
    ) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, active_entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;
COMMENT ON FUNCTION obstacle_of_rows IS
    'Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or '
    'arrived (in another file).';
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION filters_sent_rows(of_record integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.row_records WHERE id = of_record);
REVOKE ALL ON FUNCTION filters_sent_rows FROM PUBLIC;
COMMENT ON FUNCTION filters_sent_rows IS
    'False if every file has all rows of the query, so that a release would change nothing.';
GRANT EXECUTE ON FUNCTION filters_sent_rows TO PUBLIC;

CREATE OR REPLACE FUNCTION delivery_of_sent_row(of_key uuid) RETURNS row_batches
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT batch
        FROM row_batches AS batch
        WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current)
    );
END $$;
REVOKE ALL ON FUNCTION delivery_of_sent_row FROM PUBLIC;
COMMENT ON FUNCTION delivery_of_sent_row IS 'The file or skip because of which a row counts as sent.';

CREATE OR REPLACE FUNCTION why_rows_wait(destination uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM row_records AS known, why_ledger_waits(known) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION why_rows_wait FROM PUBLIC;
COMMENT ON FUNCTION why_rows_wait IS
    'What a person must say about a destination''s records before any of its jobs starts.';
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION why_ledger_waits(known row_records) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, known.known_system, known.known_timeline, true) THEN 'restored'
                WHEN known.receiver <> receiver_in_force(known.destination_id) THEN 'other_receiver'
                WHEN known.question IS NOT NULL THEN known.question
                WHEN known.lacks_earlier_files THEN 'earlier_files' END;
END $$;
REVOKE ALL ON FUNCTION why_ledger_waits FROM PUBLIC;
COMMENT ON FUNCTION why_ledger_waits IS 'Why a record may no longer say which rows the partner has.';

CREATE OR REPLACE FUNCTION watermark(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, status_of_batch(batch) AS now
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
REVOKE ALL ON FUNCTION watermark FROM PUBLIC;
COMMENT ON FUNCTION watermark IS
    'The time up to which builds have found the rows of this scope; 1970 if there is none.';
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
    withdrawn timestamptz := withdrawn_since(of_record, scope);
BEGIN
    SELECT min(since)
    INTO owed_since
    FROM row_batches AS origin
    WHERE record_id = of_record
      AND has_debts
      AND scope_digest = scope
      AND EXISTS (
          SELECT FROM owed_rows_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
      );
    -- Where no daily balance looks for withdrawn rows, each build does.
    IF withdrawn IS NOT NULL THEN
        SELECT least(owed_since, CASE WHEN NOT rules -> 'rows' ? 'balance_seconds' THEN withdrawn END)
        INTO owed_since
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record);
    END IF;
    RETURN least(watermark(of_record, scope), owed_since);
END $$;
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION rewind_watermark(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION rewind_watermark FROM PUBLIC;
COMMENT ON FUNCTION rewind_watermark IS
    'Sets :delivered_until back to before a batch that did not arrive, and whose rows do not become debts.';

CREATE OR REPLACE FUNCTION extend_lookback_for(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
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
END $$;
REVOKE ALL ON FUNCTION extend_lookback_for FROM PUBLIC;
COMMENT ON FUNCTION extend_lookback_for IS 'Lets a query look for these late rows as far back as the balance did.';

CREATE OR REPLACE FUNCTION keep_rows(of_record integer) RETURNS interval LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record)
    );
END $$;
REVOKE ALL ON FUNCTION keep_rows FROM PUBLIC;
COMMENT ON FUNCTION keep_rows IS 'How long a ledger keeps its rows. Null if it keeps them forever.';

CREATE OR REPLACE FUNCTION earliest_safe_watermark(known row_records) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (known).purged_until + (statement_timestamp() - (known).purged_until) / 2;
REVOKE ALL ON FUNCTION earliest_safe_watermark FROM PUBLIC;
COMMENT ON FUNCTION earliest_safe_watermark IS
    'With an earlier :delivered_until, a row that the ledger lacks may have been purged. It lies half of the way to '
    'the forgotten rows, because the query subtracts a margin.';

CREATE OR REPLACE FUNCTION may_read_purged_rows(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL
        AND known.send <> 'all'
        AND scope <> ALL (known.scopes_past_purge)
        AND watermark(known.id, scope) = 'epoch';
END $$;
REVOKE ALL ON FUNCTION may_read_purged_rows FROM PUBLIC;
COMMENT ON FUNCTION may_read_purged_rows IS
    'True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.';

CREATE OR REPLACE FUNCTION withdraw_rows(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM extend_lookback_for(keys);
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING *),
    remembered AS (
        INSERT INTO withdrawn_rows (key, batch_id, owed_by, needs_decision)
        SELECT key, batch_id, CASE WHEN balanced_by IS NULL THEN owed_by END, why = 'late' FROM ended
        ON CONFLICT (key) DO UPDATE
        SET batch_id = excluded.batch_id, owed_by = excluded.owed_by, needs_decision = excluded.needs_decision
    )
    UPDATE row_batches SET withdrawn_at = clock_timestamp() WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM ended));
END $$;
REVOKE ALL ON FUNCTION withdraw_rows FROM PUBLIC;
COMMENT ON FUNCTION withdraw_rows IS 'Makes these owed rows withdrawn.';

CREATE OR REPLACE FUNCTION withdraw_unseen_rows(own row_batches) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- The limit keeps this statement short. The next build or balance withdraws further rows.
    PERFORM withdraw_rows(array_agg(key))
    FROM (
        SELECT key
        FROM row_debts
        WHERE batch_id = ANY (ARRAY(
            SELECT id
            FROM row_batches AS origin
            WHERE record_id = own.record_id AND has_debts AND kind = 'balance' AND covers_batch(own, origin)
        ))
          AND balanced_by < own.id
          AND seen_by < own.id
          AND carried_by IS NULL
          AND (why = 'due' OR (why = 'late' AND own.horizon <= (SELECT horizon FROM row_batches WHERE id = batch_id)))
        LIMIT 250000
    ) AS unseen
    HAVING count(*) > 0;
END $$;
REVOKE ALL ON FUNCTION withdraw_unseen_rows FROM PUBLIC;
COMMENT ON FUNCTION withdraw_unseen_rows IS
    'Withdraws the rows that only balances have seen, and that this complete build or balance has not found again.';

CREATE OR REPLACE FUNCTION end_withdrawals(of_record integer, keys uuid[]) RETURNS uuid[]
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    found_keys uuid[];
    origins bigint[];
BEGIN
    IF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND withdrawn_at IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    WITH ended AS (DELETE FROM withdrawn_rows WHERE key = ANY (keys) RETURNING *)
    SELECT array_agg(key) FILTER (WHERE NOT needs_decision), array_agg(DISTINCT batch_id)
    INTO found_keys, origins
    FROM ended;
    UPDATE row_batches AS origin
    SET withdrawn_at = NULL
    WHERE id = ANY (origins) AND (SELECT true FROM withdrawn_rows WHERE batch_id = origin.id LIMIT 1) IS NULL;
    RETURN found_keys;
END $$;
REVOKE ALL ON FUNCTION end_withdrawals FROM PUBLIC;
COMMENT ON FUNCTION end_withdrawals IS
    'Returns those of these rows that were withdrawn and need no decision, or null. The caller must take all of them, '
    'or record them as owed.';

CREATE OR REPLACE FUNCTION withdrawn_since(of_record integer, scope bytea) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT min(since)
        FROM row_batches
        WHERE record_id = of_record
          AND scope_digest = scope
          AND withdrawn_at > statement_timestamp() - interval '1 year'
    );
END $$;
REVOKE ALL ON FUNCTION withdrawn_since FROM PUBLIC;
COMMENT ON FUNCTION withdrawn_since IS
    'The watermark with which the query would find the rows that were withdrawn in the last year.';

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
        FROM public.members_of(original)
    ) AS file,
         LATERAL (
             SELECT max(
                 coalesce(job.row_count, (SELECT kept.row_count FROM public.kept_files AS kept WHERE job_id = job.id))
             ) AS most
             FROM public.export_jobs AS job
             WHERE (job.tenant_id, job.delivery_key) = (file.tenant_id, file.delivery_key)
         ) AS sent;
END $$;
REVOKE ALL ON FUNCTION size_of_turn FROM PUBLIC;
COMMENT ON FUNCTION size_of_turn IS 'The data files and the rows of a delivery, which may be a set.';
GRANT EXECUTE ON FUNCTION size_of_turn TO PUBLIC;

CREATE OR REPLACE FUNCTION serial_needs_confirmation(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION serial_needs_confirmation FROM PUBLIC;
COMMENT ON FUNCTION serial_needs_confirmation IS 'True after a restore, until a person has stated the last number.';
GRANT EXECUTE ON FUNCTION serial_needs_confirmation TO PUBLIC;

CREATE OR REPLACE FUNCTION number_was_refused(original uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_or(is_refused)
            AND bool_and(
                status NOT IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                AND (is_refused OR (arrival_of(one)).arrival = 'never')
            )
        FROM jobs_of_set(original) AS file,
             jobs_with_keys((file.job).tenant_id, ARRAY[(file.job).delivery_key]) AS one,
             partner_has_refused(one) AS is_refused
    );
END $$;
REVOKE ALL ON FUNCTION number_was_refused FROM PUBLIC;
COMMENT ON FUNCTION number_was_refused IS
    'True if a delivery has ended, and the partner has refused each of its files that they may have received.';

CREATE OR REPLACE FUNCTION confirm_last_serial(
    destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean
) RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    today date;
    days date[];
    stated_round integer;
    was_restored boolean;
    above uuid[];
    refused uuid[];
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
    -- Some partners do not count a file that they have refused, and expect its number again.
    -- The limit keeps a mistyped number from examining the destination's whole history.
    refused := ARRAY(
        SELECT original_job_id
        FROM (
            SELECT original_job_id FROM turns AS turn WHERE original_job_id = ANY (above) ORDER BY turn.serial DESC
            LIMIT 1000
        ) AS highest
        WHERE number_was_refused(original_job_id)
    );
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above)) AND one.job <> ALL (refused) AND (one.is_fixed OR NOT one.is_open)
    ORDER BY one.serial DESC LIMIT 1;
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
    -- These deliveries can no longer be retried under their keys, because other files get their numbers and names.
    UPDATE turns
    SET serial = NULL, released_by = coalesce(released_by, 'the person who freed its serial number')
    WHERE original_job_id = ANY (refused);
    DELETE FROM final_names AS held
    USING unnest(refused) AS original, jobs_of_set(original) AS file
    WHERE NOT held.reused AND (held.tenant_id, held.delivery_key) = ((file.job).tenant_id, (file.job).delivery_key);
    -- What appears under those names from now on is about the later files. A refusal must have been announced first.
    UPDATE looks SET ended_at = clock_timestamp(), owner = NULL, token = NULL, expires_at = NULL
    FROM unnest(refused) AS original, jobs_of_set(original) AS file,
         jobs_with_keys((file.job).tenant_id, ARRAY[(file.job).delivery_key]) AS one
    WHERE job_id = one.id
      AND ended_at IS NULL
      AND (
          one.status <> 'Completed' OR EXISTS (SELECT FROM events WHERE job_id = one.id AND type = 'job.contradicted')
      );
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
REVOKE ALL ON FUNCTION confirm_last_serial FROM PUBLIC;
COMMENT ON FUNCTION confirm_last_serial IS
    'Records a person''s word on the last number that was used, in the period of a day if the counter has `reset`. It '
    'returns the deliveries that are in the way, or else those that lose their numbers.';
GRANT EXECUTE ON FUNCTION confirm_last_serial TO waybill_api;

CREATE OR REPLACE FUNCTION sync_counter_reset() RETURNS trigger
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
REVOKE ALL ON FUNCTION sync_counter_reset FROM PUBLIC;
COMMENT ON FUNCTION sync_counter_reset IS
    'Carries a counter over when it gains or loses `reset`, so that its next number follows its last.';

CREATE OR REPLACE FUNCTION admit_in_order(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_needs_confirmation(job.destination_id));
END $$;
REVOKE ALL ON FUNCTION admit_in_order FROM PUBLIC;
COMMENT ON FUNCTION admit_in_order IS
    'True if it is this job''s turn. Claims of its destination wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_in_order TO PUBLIC;

CREATE OR REPLACE FUNCTION keep_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    turn turns;
    original uuid := coalesce(changed.replaces_job_id, changed.id);
    has_left_the_line boolean := changed.status IN ('Canceled', 'Stopped')
        OR changed.destination_id <> former.destination_id;
BEGIN
    -- It has sent nothing there. If it is built again after a refusal, it takes a new turn.
    -- A set of which a part has left keeps its turn until a person releases it.
    IF changed.status = 'Rejected' AND NOT has_left_the_line THEN
        has_left_the_line := NOT set_has_begun(original)
            AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = original AND status = 'Running');
    END IF;
    -- A delivery that has failed keeps its turn, whatever becomes of its retry.
    IF has_left_the_line AND changed.replaces_job_id IS NOT NULL THEN
        has_left_the_line := NOT EXISTS (
            SELECT FROM jobs_with_keys(changed.tenant_id, ARRAY[changed.delivery_key])
            WHERE status NOT IN ('Canceled', 'Rejected', 'Stopped')
        );
    END IF;
    IF has_left_the_line THEN
        DELETE FROM turns WHERE original_job_id = original RETURNING * INTO turn;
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
REVOKE ALL ON FUNCTION keep_order FROM PUBLIC;
COMMENT ON FUNCTION keep_order IS 'A claim takes a turn and a number; an end wakes the next job.';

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
    PERFORM wake_set(oldest.original)
    FROM (
        SELECT coalesce(replaces_job_id, id) AS original
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at, id LIMIT 1
    ) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.original);
END $$;
REVOKE ALL ON FUNCTION wake_next FROM PUBLIC;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';

CREATE OR REPLACE FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = job)
    FOR UPDATE;
    released := EXISTS (
        SELECT FROM export_jobs AS holder
        WHERE id = turn_holder(turn.destination_id)
          AND coalesce(replaces_job_id, id) = turn.original_job_id
          AND status NOT IN ('Queued', 'Running', 'Delivering')
          AND NOT job_in_recovery_mode(holder)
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
REVOKE ALL ON FUNCTION release_turn FROM PUBLIC;
COMMENT ON FUNCTION release_turn IS 'Lets later jobs pass a key that has ended without being delivered.';
GRANT EXECUTE ON FUNCTION release_turn TO waybill_api;

CREATE OR REPLACE FUNCTION partner_has_refused(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answers job_answers := (SELECT one FROM job_answers AS one WHERE job_id = job.id);
BEGIN
    IF answers.result IN ('accepted', 'partly_accepted', 'refused') THEN
        RETURN answers.result = 'refused' AND NOT answers.is_disputed;
    END IF;
    RETURN coalesce(
        (
            SELECT bool_and(acknowledgment ->> 'says' = 'refused')
            FROM export_attempt_events, jsonb_path_query(detail, '$.acknowledgments[*]') AS acknowledgment
            WHERE job_id = job.id AND acknowledgment ->> 'says' <> 'received'
        ),
        false
    );
END $$;
REVOKE ALL ON FUNCTION partner_has_refused FROM PUBLIC;
COMMENT ON FUNCTION partner_has_refused IS
    'True if the partner has refused the whole file of a job, and has said nothing else that speaks against that.';
GRANT EXECUTE ON FUNCTION partner_has_refused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION set_destination_of_check() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.destination_id := (SELECT destination_id FROM public.export_jobs WHERE id = NEW.job_id);
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION set_destination_of_check FROM PUBLIC;
COMMENT ON FUNCTION set_destination_of_check IS 'Copies the job''s destination into a new look.';

CREATE OR REPLACE FUNCTION name_is_reusable(held final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   JOIN destinations AS destination ON destination.id = holder.destination_id
                   WHERE holder.id = held.job_id AND destination.contract @> '{"names_reused": true}');
REVOKE ALL ON FUNCTION name_is_reusable FROM PUBLIC;
COMMENT ON FUNCTION name_is_reusable IS
    'True if the contract of its holder lets another key use this name afterwards.';
GRANT EXECUTE ON FUNCTION name_is_reusable TO PUBLIC;

REVOKE EXECUTE ON FUNCTION guard_final_names() FROM PUBLIC;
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
                  (NEW.reused AND public.name_is_reusable(held))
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
REVOKE ALL ON FUNCTION guard_final_names FROM PUBLIC;
COMMENT ON FUNCTION guard_final_names IS
    'Hands a final name to another delivery key only where both contracts say that names are reused, and every job of '
    'its holder is settled.';

REVOKE EXECUTE ON FUNCTION record_final_name_use() FROM PUBLIC;
CREATE OR REPLACE FUNCTION record_final_name_use() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.final_name_uses (job_id, endpoint, directory, folded_name, sha256)
    SELECT id, NEW.endpoint, NEW.directory, NEW.folded_name, expected_file_sha256
    FROM public.export_jobs
    WHERE id = NEW.job_id
    ON CONFLICT (job_id) DO NOTHING;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION record_final_name_use FROM PUBLIC;
COMMENT ON FUNCTION record_final_name_use IS
    'Keeps a final name''s earlier users, which the update of its holder overwrites.';

CREATE OR REPLACE FUNCTION report_missed_deadlines() RETURNS SETOF uuid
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
REVOKE ALL ON FUNCTION report_missed_deadlines FROM PUBLIC;
COMMENT ON FUNCTION report_missed_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
GRANT EXECUTE ON FUNCTION report_missed_deadlines TO waybill_recovery;

CREATE OR REPLACE FUNCTION sync_expected_files(destination uuid, wanted jsonb) RETURNS void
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
REVOKE ALL ON FUNCTION sync_expected_files FROM PUBLIC;
COMMENT ON FUNCTION sync_expected_files IS
    'Records what the version in force expects. Changed times apply from now on.';
GRANT EXECUTE ON FUNCTION sync_expected_files TO waybill_worker;

REVOKE EXECUTE ON FUNCTION expected_delivery(uuid,timestamp with time zone,timestamp with time zone,timestamp with time zone) FROM waybill_api;
REVOKE EXECUTE ON FUNCTION expected_delivery(uuid,timestamp with time zone,timestamp with time zone,timestamp with time zone) FROM waybill_reader;
REVOKE EXECUTE ON FUNCTION expected_delivery(uuid,timestamp with time zone,timestamp with time zone,timestamp with time zone) FROM waybill_recovery;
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
REVOKE ALL ON FUNCTION expected_delivery FROM PUBLIC;
COMMENT ON FUNCTION expected_delivery IS
    'The key of the delivery that counts as an expected file: the first that starts in this time, or has the due time '
    'as its deadline, and was not canceled.';
GRANT EXECUTE ON FUNCTION expected_delivery TO PUBLIC;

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
      AND coalesce(due_at <= clock_timestamp(), true) AND NOT installation_in_recovery_mode()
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
REVOKE ALL ON FUNCTION advance_expected_file FROM PUBLIC;
COMMENT ON FUNCTION advance_expected_file IS
    'Moves on to the next expected file, once for all hosts. If the file that was due has no job, that opens a '
    'problem, except at a disabled destination.';
GRANT EXECUTE ON FUNCTION advance_expected_file TO waybill_recovery;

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
                    FROM snoozes_in_force
                    WHERE check_name = incident.cause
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
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_in_recovery_mode()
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
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
COMMENT ON FUNCTION announce_incidents IS
    'Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that '
    'are older than the longest time. An event about the installation has the nil id as its tenant and destination.';
GRANT EXECUTE ON FUNCTION announce_incidents TO waybill_recovery;

CREATE OR REPLACE FUNCTION announce_open_incidents() RETURNS trigger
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
REVOKE ALL ON FUNCTION announce_open_incidents FROM PUBLIC;
COMMENT ON FUNCTION announce_open_incidents IS
    'Tells a new channel of the incidents that are open. Further failures from their causes make no message, so it '
    'would never hear of them.';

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
      AND NOT installation_in_recovery_mode()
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
REVOKE ALL ON FUNCTION mark_overdue_answers FROM PUBLIC;
COMMENT ON FUNCTION mark_overdue_answers IS
    'Brings the marks of one destination forward by up to a week. It returns false if all are less than a day old.';
GRANT EXECUTE ON FUNCTION mark_overdue_answers TO waybill_recovery;

CREATE OR REPLACE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM update_owed_rows(id)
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
REVOKE ALL ON FUNCTION close_problems FROM PUBLIC;
COMMENT ON FUNCTION close_problems IS
    'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE OR REPLACE FUNCTION rows_changed_at(destination uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max((SELECT max(found_at) FROM changed_rows WHERE record_id = ledger.id))
        FROM row_records AS ledger
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once'
    );
END $$;
REVOKE ALL ON FUNCTION rows_changed_at FROM PUBLIC;
COMMENT ON FUNCTION rows_changed_at IS 'When a balance last found a change that needs a person. Null if there is none.';
GRANT EXECUTE ON FUNCTION rows_changed_at TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION store_snoozes_by_identity(snoozed jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH worded AS (
        DELETE FROM acknowledged_findings
        USING jsonb_to_recordset(snoozed) AS finding ("check" text, wording text, identity text)
        WHERE check_name = finding."check" AND subject = finding.wording
        RETURNING check_name, identity, until, acknowledged_by, reason, acknowledged_at
    )
    INSERT INTO acknowledged_findings (check_name, subject, until, acknowledged_by, reason, acknowledged_at)
    TABLE worded
    ON CONFLICT DO NOTHING
$$;
REVOKE ALL ON FUNCTION store_snoozes_by_identity FROM PUBLIC;
COMMENT ON FUNCTION store_snoozes_by_identity IS
    'Converts the snoozes that releases up to 0.5.0 stored under the wording of a finding. A migration cannot do that, '
    'because only a host knows the wording.';
GRANT EXECUTE ON FUNCTION store_snoozes_by_identity TO waybill_recovery;

CREATE OR REPLACE FUNCTION time_of_sending(job export_jobs) RETURNS timestamptz LANGUAGE sql IMMUTABLE
    RETURN coalesce((job).publish_intended_at, (job).delivery_authorized_at, (job).created_at);
REVOKE ALL ON FUNCTION time_of_sending FROM PUBLIC;
COMMENT ON FUNCTION time_of_sending IS
    'When a job''s file left. If a restore has forgotten that, it is when the job was created.';
GRANT EXECUTE ON FUNCTION time_of_sending TO PUBLIC;

CREATE OR REPLACE FUNCTION totals_of(senders export_jobs[]) RETURNS TABLE (totals jsonb) LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(counted) || jsonb_build_object(
        'job', coalesce((last).member_of, (last).id),
        'delivery_key', owed_key(last),
        'at', time_of_sending(last),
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
            SELECT FROM unnest(known) AS sender, rows_in_file_of(sender),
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
REVOKE ALL ON FUNCTION totals_of FROM PUBLIC;
COMMENT ON FUNCTION totals_of IS
    'The names, rows, sums and approvers of some files of one delivery, which are given in their order. Sums of which '
    'a purge may have removed a part are left out.';

CREATE OR REPLACE FUNCTION files_sent_between(destination uuid, since timestamptz, before timestamptz)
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
             SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_sending(other)))[1] AS first,
                    count(*) AS senders
             FROM export_jobs AS other
             WHERE other.tenant_id = one.tenant_id
               AND other.delivery_key = one.delivery_key
               AND (
                   other.status IN ('Completed', 'OutcomeUnknown', 'Delivering')
                   OR (other.status = 'Failed' AND outcome_of_rows(other) = 'in_doubt')
               )
         ) AS key
    WHERE one.destination_id = destination
      AND one.created_at < before
      AND one.completed_by_pieces IS NULL
      AND time_of_sending(one) >= since
      AND time_of_sending(one) < before
      AND key.first = one.id;
END $$;
REVOKE ALL ON FUNCTION files_sent_between FROM PUBLIC;
COMMENT ON FUNCTION files_sent_between IS 'The files that have reached a destination in this time, or may have.';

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
              AND time_of_sending(one) >= since
              AND time_of_sending(one) < before
            LIMIT most + 1
        ) AS first
    ) > most
    THEN
        RETURN NULL;
    END IF;
    RETURN (
        WITH gathered AS MATERIALIZED (
            SELECT arrival, max(time_of_sending(job)) AS at, count(*) AS files,
                   array_agg(job ORDER BY time_of_sending(job)) AS senders,
                   jsonb_build_object(
                       'arrival', arrival,
                       'may_be_twice', bool_or(may_be_twice),
                       'files_in_set', max((SELECT nullif(count(*), 0) + 1 FROM members_of((SELECT set_of(job))))),
                       'is_disputed', bool_or(
                           CASE
                               WHEN (SELECT is_disputed OR disputed_rows > 0 FROM job_answers WHERE job_id = (job).id)
                                   THEN true
                               WHEN latest_contradiction((job).id) IS NULL THEN false
                               ELSE state_of_file(file_facts((job).tenant_id, owed_key(job))) = 'contradicted'
                           END
                       )
                   ) || coalesce(line_of_run(run, count(*)), '{}') AS about
            FROM files_sent_between(destination, since, before),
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
REVOKE ALL ON FUNCTION statement_of FROM PUBLIC;
COMMENT ON FUNCTION statement_of IS
    'The deliveries of a destination in this time, with their totals. Null if it has delivered more than the most '
    'that are asked for.';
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
        WHEN own.id IS NULL OR job_in_recovery_mode(own) THEN 'NotOwner'
        WHEN own.stop_request_id IS NOT NULL THEN 'StopRecorded'
        WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = named)
            THEN 'Canceled'
        WHEN kept_file_rules_of(own) @> '{"approval": true}' THEN 'NeedsApproval'
    END;
END $$;
REVOKE ALL ON FUNCTION obstacle_to_pieces FROM PUBLIC;
COMMENT ON FUNCTION obstacle_to_pieces IS 'Locks the job of a run, and says why this attempt must create no piece.';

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
          AND NOT serial_needs_confirmation(destination_id);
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
            period_end, source_time, rows_read, rows_taken, rows_dropped, has_debts, latest_creation
        )
        VALUES (
            whole.record_id, 'file', piece.job, attempt, whole.send, whole.began_at, whole.built_at, whole.scope_digest,
            whole.since, true, whole.period_end, whole.source_time, piece."end" - piece.start, piece.taken,
            piece.dropped, piece.dropped > 0, whole.latest_creation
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
REVOKE ALL ON FUNCTION add_pieces FROM PUBLIC;
COMMENT ON FUNCTION add_pieces IS
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its number and its rows.';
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
               WHEN (shown).status <> 'Failed' THEN status_of_piece(shown)
               WHEN outcome_of_rows(shown) = 'in_doubt' THEN 'unknown'
               WHEN pending_automatic_retry(shown) IS NOT NULL THEN 'under_way'
               ELSE status_of_piece(shown)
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
REVOKE ALL ON FUNCTION undelivered_pieces FROM PUBLIC;
COMMENT ON FUNCTION undelivered_pieces IS
    'The pieces of a run that have not arrived, with the standing of each and the time at which it ended.';

CREATE OR REPLACE FUNCTION pieces_needing_attention(run export_jobs, most integer)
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
REVOKE ALL ON FUNCTION pieces_needing_attention FROM PUBLIC;
COMMENT ON FUNCTION pieces_needing_attention IS 'The first pieces of a run that need a person.';
GRANT EXECUTE ON FUNCTION pieces_needing_attention TO waybill_api, waybill_corrector, waybill_reader;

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
        'problems', ARRAY(SELECT to_jsonb(one) FROM pieces_needing_attention(own, 5) AS one),
        'next', CASE
            WHEN own.status <> 'Queued' THEN NULL
            WHEN rest.under_way > 0 THEN 'wait'
            ELSE next_step_of_run(own, delivery, delivery.planned_pieces - created.pieces)
        END
    );
END $$;
REVOKE ALL ON FUNCTION describe_pieces FROM PUBLIC;
COMMENT ON FUNCTION describe_pieces IS
    'How far the pieces of a run have come, and what the run does next. Null for any other job.';
GRANT EXECUTE ON FUNCTION describe_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION complete_run(named uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    UPDATE export_jobs SET status = 'Completed', completed_by_pieces = true
    WHERE id = named AND (SELECT NOT job_in_recovery_mode(own) AND describe_pieces(own) ->> 'next' = 'complete');
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION complete_run FROM PUBLIC;
COMMENT ON FUNCTION complete_run IS
    'Moves a run from Queued to Completed if all its pieces have arrived. No login may take that edge by itself.';
GRANT EXECUTE ON FUNCTION complete_run TO waybill_worker;

CREATE OR REPLACE FUNCTION was_canceled(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS other
        JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
        WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND is_refusal IS NOT TRUE
    )
        OR (job.member_of IS NOT NULL AND set_given_up_by(job.member_of) IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION was_canceled FROM PUBLIC;
COMMENT ON FUNCTION was_canceled IS
    'True if a cancellation is recorded for any job of this job''s key, whatever the answer to it was.';
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION automatic_retry_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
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
    ELSIF installation_in_recovery_mode() THEN
        verdict := 'held';
    ELSIF automatic_retry_in_recovery_mode(failed.destination_id) THEN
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
REVOKE ALL ON FUNCTION automatic_retry_outlook FROM PUBLIC;
COMMENT ON FUNCTION automatic_retry_outlook IS
    'What the standing order in force does about a failed job that is the latest of its key. The verdict due means '
    'that the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other '
    'verdict names why it never will. No row: there is no order, or no such job.';
GRANT EXECUTE ON FUNCTION automatic_retry_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION pending_automatic_retry(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT standing_order
        FROM public.automatic_retry_outlook(job)
        WHERE verdict IN ('due', 'held', 'waits_for_newer')
    );
END $$;
REVOKE ALL ON FUNCTION pending_automatic_retry FROM PUBLIC;
COMMENT ON FUNCTION pending_automatic_retry IS
    'The standing order that will replace this job or may still do so, and otherwise null.';
GRANT EXECUTE ON FUNCTION pending_automatic_retry TO PUBLIC;

CREATE OR REPLACE FUNCTION create_automatic_retries(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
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
        CROSS JOIN automatic_retry_outlook(failed) AS outlook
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
            CROSS JOIN automatic_retry_outlook(failed) AS outlook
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
REVOKE ALL ON FUNCTION create_automatic_retries FROM PUBLIC;
COMMENT ON FUNCTION create_automatic_retries IS
    'Creates the replacements that standing orders ask for. A host''s logins can create no other job.';
GRANT EXECUTE ON FUNCTION create_automatic_retries TO waybill_recovery;

CREATE OR REPLACE FUNCTION replacement_is_superseded(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION replacement_is_superseded FROM PUBLIC;
COMMENT ON FUNCTION replacement_is_superseded IS
    'True if this replacement must not be published, because a newer file may have arrived under its name. Policy '
    'asks before the claim, and the publish fence asks again while the job holds the name.';
GRANT EXECUTE ON FUNCTION replacement_is_superseded TO PUBLIC;

REVOKE EXECUTE ON FUNCTION guard_replacement() FROM PUBLIC;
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
    IF must_be_rebuilt(NEW.tenant_id, NEW.delivery_key) THEN
        -- This also discards the members of a set that was not approved.
        NEW.builds_anew := true;
        of_set := NULL;
    END IF;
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
REVOKE ALL ON FUNCTION guard_replacement FROM PUBLIC;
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
       OR pending_automatic_retry(other) IS NOT NULL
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
REVOKE ALL ON FUNCTION create_resend FROM PUBLIC;
COMMENT ON FUNCTION create_resend IS
    'Creates a new delivery of a delivered job''s kept file, or of all files of its set. Any other outcome than '
    'Created names the job that is in the way.';
GRANT EXECUTE ON FUNCTION create_resend TO waybill_api;

CREATE OR REPLACE FUNCTION retirement_concerns(destination uuid) RETURNS TABLE (subject text, why text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp STABLE ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT concern.subject, concern.why
    FROM destinations AS retired,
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
    WHERE retired.id = destination AND applies;
END $$;
REVOKE ALL ON FUNCTION retirement_concerns FROM PUBLIC;
COMMENT ON FUNCTION retirement_concerns IS
    'What a retired destination still owes, and what would otherwise wait in silence.';
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION concerns_at(chosen uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT * FROM public.open_concerns AS concern WHERE concern.destination_id = ANY (chosen);
END $$;
REVOKE ALL ON FUNCTION concerns_at FROM PUBLIC;
COMMENT ON FUNCTION concerns_at IS 'The open concerns of a few destinations, found by index.';
GRANT EXECUTE ON FUNCTION concerns_at TO PUBLIC;

CREATE OR REPLACE FUNCTION concerns_among(tenants uuid[], wanted uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan ROWS 10 AS $$
DECLARE
    chosen uuid[];
BEGIN
    IF tenants IS NOT NULL OR wanted IS NOT NULL THEN
        chosen := ARRAY(SELECT id FROM public.destinations_among(tenants, wanted));
        -- For half of the destinations or more, it is cheaper to read all of them.
        IF (SELECT true FROM public.destinations OFFSET 2 * cardinality(chosen) LIMIT 1) THEN
            RETURN QUERY SELECT * FROM public.concerns_at(chosen);
            RETURN;
        END IF;
    END IF;
    RETURN QUERY
    WITH concern AS MATERIALIZED (TABLE public.open_concerns)
    SELECT * FROM concern WHERE coalesce(concern.destination_id = ANY (chosen), true);
END $$;
REVOKE ALL ON FUNCTION concerns_among FROM PUBLIC;
COMMENT ON FUNCTION concerns_among IS 'The open concerns of these destinations. A null array stands for all.';
GRANT EXECUTE ON FUNCTION concerns_among TO PUBLIC;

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
        'held', installation_in_recovery_mode(),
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
REVOKE ALL ON FUNCTION installation_health FROM PUBLIC;
COMMENT ON FUNCTION installation_health IS
    'Counts of what is under way or stuck. It reads nothing that has ended well.';
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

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
              AND CASE WHEN due.seen_by IS NULL AND isempty(rows_to_owe_again(batch)) THEN false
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
REVOKE ALL ON FUNCTION rows_awaiting_file FROM PUBLIC;
COMMENT ON FUNCTION rows_awaiting_file IS
    'For each query and scope with owed rows that the next file should take: since when they wait.';

CREATE OR REPLACE FUNCTION destinations_with_conditions(tenants uuid[], wanted uuid[]) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM destinations_among(tenants, wanted)
        WHERE NOT enabled
           OR rules ?| '{rows,answers}'
           OR contract ->> 'small' = 'skip'
           OR id IN (SELECT destination_id FROM removed_schedules)
           OR id IN (SELECT destination_id FROM looks WHERE last_found ? 'not_understood')
           OR id::text IN (SELECT detail ->> 'owed_to' FROM audit WHERE outcome = 'LostInRestore')
    );
END $$;
REVOKE ALL ON FUNCTION destinations_with_conditions FROM PUBLIC;
COMMENT ON FUNCTION destinations_with_conditions IS
    'Those of these destinations at which a condition can be violated. The facts about the others need not be read.';
GRANT EXECUTE ON FUNCTION destinations_with_conditions
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION condition_facts(tenants uuid[], wanted uuid[]) RETURNS SETOF jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    can_balance boolean := NOT installation_in_recovery_mode()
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
                'rows_changed_at', rows_changed_at(one.id),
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
        'query_digest', (
            SELECT query_digest FROM destination_versions WHERE destination_id = one.id AND in_force_since IS NOT NULL
        ),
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
    FROM destinations_among(tenants, wanted) AS one
    ORDER BY name, id;
END $$;
REVOKE ALL ON FUNCTION condition_facts FROM PUBLIC;
COMMENT ON FUNCTION condition_facts IS 'The facts about each of these destinations. A null array stands for all.';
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
           (SELECT fault FROM query_errors() WHERE destination_id = one AND is_certain LIMIT 1)
    FROM unnest(wanted) AS one;
END $$;
REVOKE ALL ON FUNCTION obstacles_at FROM PUBLIC;
COMMENT ON FUNCTION obstacles_at IS 'What makes the jobs of these destinations wait, even if they are enabled.';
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
                'last_serial', CASE WHEN job.status = 'Completed' AND turn.serial IS NOT NULL
                    THEN (public.next_serial(destination.id, turn.day)).previous END,
                'released_by', turn.released_by,
                'order', CASE
                    WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                        'serial_held', public.serial_needs_confirmation(destination.id),
                        'holds_up', EXISTS (
                            SELECT FROM public.export_jobs
                            WHERE id = public.turn_holder(destination.id)
                              AND delivery_key = CASE job.status
                                  WHEN 'Failed' THEN public.owed_key(job)
                                  ELSE job.delivery_key
                              END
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
                        THEN jsonb_build_object('serial_held', public.serial_needs_confirmation(destination.id),
                            'holds_up', false)
                END
            ) || public.kept_file_conditions(job)
        ) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key
    );
END $$;
REVOKE ALL ON FUNCTION job_conditions FROM PUBLIC;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';
GRANT EXECUTE ON FUNCTION job_conditions TO PUBLIC;

CREATE OR REPLACE FUNCTION claim_obstacles(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_in_recovery_mode(job),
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
REVOKE ALL ON FUNCTION claim_obstacles FROM PUBLIC;
COMMENT ON FUNCTION claim_obstacles IS
    'What would keep any host from claiming a queued job that policy allows. It takes no lock, so it serves only to '
    'tell people.';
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
        'unapproved_file', CASE
            WHEN own.replaces_job_id IS NOT NULL OR own.status NOT IN ('Queued', 'Running', 'Completed')
                THEN public.describe_unapproved_file(own)
        END,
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
                    'place', coalesce(max(place) FILTER (WHERE (job).delivery_key = own.delivery_key), 0),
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
REVOKE ALL ON FUNCTION kept_file_conditions FROM PUBLIC;
COMMENT ON FUNCTION kept_file_conditions IS 'What a kept file, a resend and a set add to a job''s conditions.';
GRANT EXECUTE ON FUNCTION kept_file_conditions TO PUBLIC;

CREATE OR REPLACE FUNCTION journal_row_parts(named uuid) RETURNS TABLE (part text, batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', own.id, number), own.id, number
    FROM export_jobs AS job, rows_in_file_of(job) AS carried,
         LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own,
         generate_series(
             lower(carried.positions) >> 14, (least(upper(carried.positions), own.rows_read) - 1) >> 14
         ) AS number
    -- The rows of a resend are on record with the first delivery.
    WHERE job.id = named AND job.resends IS NULL AND own.rows_taken > 0;
END $$;
REVOKE ALL ON FUNCTION journal_row_parts FROM PUBLIC;
COMMENT ON FUNCTION journal_row_parts IS 'Divides the rows of a job''s file into parts of at most 16,384.';
GRANT EXECUTE ON FUNCTION journal_row_parts TO waybill_worker;

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    carried int4multirange := (
        SELECT positions FROM export_jobs AS job, rows_in_file_of(job) WHERE id = named AND batch_id = batch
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
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
COMMENT ON FUNCTION journal_rows IS 'One part of a file''s rows, as JSON. A label takes 32 bytes.';
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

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
        FROM rows_in_file_of(job) AS carried,
             LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own
    );
END $$;
REVOKE ALL ON FUNCTION journal_batches FROM PUBLIC;
COMMENT ON FUNCTION journal_batches IS 'The batches whose rows are in a job''s file.';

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
            SELECT delivery_key
            FROM export_jobs
            WHERE member_of = own.member_of
              AND (
                  SELECT position_in_set = 1
                  FROM deliveries
                  WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
              )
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
REVOKE ALL ON FUNCTION journal_entry FROM PUBLIC;
COMMENT ON FUNCTION journal_entry IS
    'What a host writes to its journal at the publish fence. fence is the detail of that event.';
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

CREATE OR REPLACE FUNCTION register_journal(journal uuid, its_place text, its_end text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to)
        SELECT journal, its_place, clock_timestamp(), coalesce(max(id), 0)
        FROM audit
        ON CONFLICT (id) DO UPDATE
        SET seen_at = excluded.seen_at;
    END IF;
    IF installation_in_recovery_mode() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, its_end));
    END IF;
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM resume_answered_ledgers();
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION register_journal FROM PUBLIC;
COMMENT ON FUNCTION register_journal IS
    'Notes that a journal exists. If the journal must be handed in, it returns the database_history for which that is '
    'done.';
GRANT EXECUTE ON FUNCTION register_journal TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION lost_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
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
REVOKE ALL ON FUNCTION lost_attempts FROM PUBLIC;
COMMENT ON FUNCTION lost_attempts IS
    'Those of these publishes of which the backup lacks the fence or the outcome, and those of these requests that it '
    'lacks.';
GRANT EXECUTE ON FUNCTION lost_attempts TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION import_journal_lines(journal uuid, lines text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    line record;
BEGIN
    FOR line IN
        SELECT one.*
        FROM unnest(lines) AS written,
             jsonb_to_record(written::jsonb) AS one (job uuid, attempt uuid, part text, at timestamptz, content jsonb)
        WHERE installation_in_recovery_mode()
    LOOP
        IF line.part = 'witness' THEN
            PERFORM check_witnessed_fence(line.job, line.attempt, line.at);
        ELSE
            INSERT INTO journal_lines (attempt_id, part, job_id, journal_id, fenced_at, content)
            VALUES (
                line.attempt, line.part, line.job, journal, CASE line.part WHEN 'publish' THEN line.at END, line.content
            )
            ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION import_journal_lines FROM PUBLIC;
COMMENT ON FUNCTION import_journal_lines IS 'Stores lines of a journal in recovery mode.';
GRANT EXECUTE ON FUNCTION import_journal_lines TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION finish_journal_import(journal uuid, history text, its_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
REVOKE ALL ON FUNCTION finish_journal_import FROM PUBLIC;
COMMENT ON FUNCTION finish_journal_import IS 'Records that a journal was read to its end.';
GRANT EXECUTE ON FUNCTION finish_journal_import TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION answers_about_lost_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
REVOKE ALL ON FUNCTION answers_about_lost_files FROM PUBLIC;
COMMENT ON FUNCTION answers_about_lost_files IS
    'The answers that were fetched since the latest restore, and fit no delivery.';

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
                       SELECT FROM rows_in_file_of(job)
                       JOIN row_batches ON id = batch_id
                       WHERE record_id = known.id AND built_at IS NOT NULL
                   )
                 UNION ALL
                 SELECT jsonb_build_object('file_of_answer', name)
                 FROM answers_about_lost_files(destination) AS name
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
          AND why_ledger_waits(known) = 'restored'
        ORDER BY called LIMIT 10
    )
$$;
REVOKE ALL ON FUNCTION unrecorded_deliveries FROM PUBLIC;
COMMENT ON FUNCTION unrecorded_deliveries IS
    'Some deliveries that a person, an answer or a journal shows to have arrived in the time that a restore has lost, '
    'and whose rows nobody has skipped since.';
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;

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
                 coalesce((delivery_of_sent_row(one.key)).began_at < noted.recorded_at, false) AS is_withheld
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
REVOKE ALL ON FUNCTION lost_requests FROM PUBLIC;
COMMENT ON FUNCTION lost_requests IS
    'The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, '
    'something could leave that should not.';

CREATE OR REPLACE FUNCTION restore_ended_runs() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM restore_job(run)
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
REVOKE ALL ON FUNCTION restore_ended_runs FROM PUBLIC;
COMMENT ON FUNCTION restore_ended_runs IS
    'Puts the scheduled jobs on record that a person has ended in the lost time. Their schedules would otherwise '
    'create them again.';

CREATE OR REPLACE FUNCTION restore_refusing_answers() RETURNS void LANGUAGE sql AS $$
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
REVOKE ALL ON FUNCTION restore_refusing_answers FROM PUBLIC;
COMMENT ON FUNCTION restore_refusing_answers IS
    'Lets each lost answer with bad news need a person, until it is fetched again. The partner may have removed it. '
    'So does each one that a person had added.';

CREATE OR REPLACE FUNCTION restore_requests(person text) RETURNS jsonb LANGUAGE sql AS $$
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
REVOKE ALL ON FUNCTION restore_requests FROM PUBLIC;
COMMENT ON FUNCTION restore_requests IS
    'Lists the lost requests, notes them in the audit, and disables the destinations at which one of them held '
    'something back.';

CREATE OR REPLACE FUNCTION restore_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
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
            PERFORM CASE line.part WHEN 'publish' THEN restore_delivery(line) ELSE restore_write_off(line) END;
        EXCEPTION
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(
                    line.attempt_id, jsonb_build_object('violated_constraint', SQLERRM)
                );
        END;
    END LOOP;
    PERFORM restore_ended_runs(), restore_refusing_answers();
    -- The last turn must be that of the last publish, in whichever order the journals came.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        PERFORM restore_rest_of_set(original) WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = original);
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
REVOKE ALL ON FUNCTION restore_deliveries FROM PUBLIC;
COMMENT ON FUNCTION restore_deliveries IS
    'Restores the publishes and write-offs that were handed in, and returns the obstacle for each attempt that cannot '
    'be restored.';

CREATE OR REPLACE FUNCTION resume_restored_ledgers(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE row_records
    SET known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
REVOKE ALL ON FUNCTION resume_restored_ledgers FROM PUBLIC;
COMMENT ON FUNCTION resume_restored_ledgers IS 'Ends the wait of the ledgers that are completely restored.';

CREATE OR REPLACE FUNCTION end_recovery_mode(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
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
    PERFORM resume_restored_ledgers(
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
REVOKE ALL ON FUNCTION end_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION end_recovery_mode IS
    'Accepts the loss, and resumes schedules, counters and ledgers. It returns the destinations whose answers are read '
    'first.';

CREATE OR REPLACE FUNCTION resume_answered_ledgers() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT loss_id, destination, EXISTS (SELECT FROM answers_about_lost_files(destination)) AS is_contradicted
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
        PERFORM resume_restored_ledgers(ARRAY[one.destination]) WHERE NOT one.is_contradicted;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION resume_answered_ledgers FROM PUBLIC;
COMMENT ON FUNCTION resume_answered_ledgers IS
    'After a recovery, resumes a ledger once the partner''s answers are read, unless one is about a file that no '
    'journal had.';

CREATE OR REPLACE FUNCTION restore_journaled() RETURNS bigint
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
        PERFORM restore_deliveries() WHERE installation_in_recovery_mode();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
REVOKE ALL ON FUNCTION restore_journaled FROM PUBLIC;
COMMENT ON FUNCTION restore_journaled IS
    'Restores the publishes that were handed in, and counts them. Their keys, numbers, runs and rows then bind a '
    'person''s statements.';
GRANT EXECUTE ON FUNCTION restore_journaled TO waybill_corrector;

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
    IF NOT installation_in_recovery_mode() THEN
        RETURN NULL;
    END IF;
    backup := end_of_backup();
    plan := jsonb_build_object(
        'known_until', backup,
        'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
        'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1)
    );
    obstacles := restore_deliveries();
    PERFORM restore_rows_to_send_again();
    plan := plan || restore_requests(person);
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
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_recovery_mode(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $$;
REVOKE ALL ON FUNCTION recover_from_journals FROM PUBLIC;
COMMENT ON FUNCTION recover_from_journals IS
    'Restores the forgotten deliveries, ends recovery mode if nothing speaks against that, and describes both. A '
    'caller who only wants the plan rolls back. listings has the files in the partners'' folders.';
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE OR REPLACE FUNCTION wake_jobs_after_recovery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION wake_jobs_after_recovery FROM PUBLIC;
COMMENT ON FUNCTION wake_jobs_after_recovery IS
    'Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the '
    'time that was lost.';

CREATE OR REPLACE FUNCTION restore_turn(turn turns) RETURNS void LANGUAGE plpgsql AS $$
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
    IF (
        other.publish_intended_at IS NOT NULL
        OR other.status = 'Completed'
        OR (other.status = 'Queued' AND set_of(other) IS NOT NULL)
    )
       -- After the partner has refused a file, a person can lower the counter, so that its number is used again.
       AND NOT EXISTS (
           SELECT FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
           WHERE part = 'request'
             AND entry.action = 'destination.state_serial'
             AND content ->> 'destination' = turn.destination_id::text
             AND entry.recorded_at > greatest(other.publish_intended_at, last_acceptance())
             AND other.publish_intended_at IS NOT NULL
       )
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
REVOKE ALL ON FUNCTION restore_turn FROM PUBLIC;
COMMENT ON FUNCTION restore_turn IS
    'Gives a delivery its turn and its serial number again, and moves the counter past that number.';

CREATE OR REPLACE FUNCTION restore_period(job export_jobs, bound scheduled_jobs, written jsonb) RETURNS uuid LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION restore_period FROM PUBLIC;
COMMENT ON FUNCTION restore_period IS
    'Moves a schedule past a returned job, leaves the time before that job open if no file covers it, and returns the '
    'chain.';

CREATE OR REPLACE FUNCTION restore_files(job export_jobs, written jsonb) RETURNS void LANGUAGE plpgsql AS $$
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
    PERFORM index_job_identifiers(job) FROM destinations WHERE id = job.destination_id AND is_answered(destinations);
END $$;
REVOKE ALL ON FUNCTION restore_files FROM PUBLIC;
COMMENT ON FUNCTION restore_files IS
    'Records again what a job''s file was called, how it was kept and approved, and how an answer can quote it.';

CREATE OR REPLACE FUNCTION restore_job(written jsonb) RETURNS void LANGUAGE plpgsql AS $$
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
    PERFORM restore_turn(jsonb_populate_record(NULL::turns, written -> 'turn')) WHERE written ->> 'turn' IS NOT NULL;
    PERFORM restore_files(job, written);
    IF bound.job_id IS NOT NULL THEN
        bound.chain := restore_period(job, bound, written -> 'schedule');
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
        PERFORM review_row_batch(batch_id, false) FROM rows_in_file_of(job);
    END IF;
END $$;
REVOKE ALL ON FUNCTION restore_job FROM PUBLIC;
COMMENT ON FUNCTION restore_job IS
    'Records what journal_job has written, unless the database knows more. A job that was being delivered gets an '
    'unknown outcome.';

CREATE OR REPLACE FUNCTION restore_delivery(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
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
    -- All members are created together, and are returned with the first one.
    IF (entry #>> '{own,delivery,position_in_set}')::integer > 1
       AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = own.member_of AND delivery_key = own.delivery_key)
    THEN
        RAISE EXCEPTION 'no journal has the first file of its set' USING ERRCODE = 'WB030';
    END IF;
    PERFORM restore_job(relative) FROM jsonb_array_elements(entry -> 'relatives') AS relative;
    PERFORM restore_job(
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
    UPDATE journal_lines SET is_returned = true, job_id = own.id, lacks_rows = NOT restore_rows(own, entry -> 'batches')
    WHERE attempt_id = line.attempt_id AND part = 'publish';
END $$;
REVOKE ALL ON FUNCTION restore_delivery FROM PUBLIC;
COMMENT ON FUNCTION restore_delivery IS
    'Puts one publish of a journal on record, with the outcome that its host concluded, if the journal has that.';

CREATE OR REPLACE FUNCTION restore_entries(own row_batches, content jsonb) RETURNS void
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
    PERFORM mark_rows_to_send_again(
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
    PERFORM end_withdrawals(own.record_id, keys);
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM mark_owed_rows_seen(own, keys, digests) WHERE FOUND;
END $$;
REVOKE ALL ON FUNCTION restore_entries FROM PUBLIC;
COMMENT ON FUNCTION restore_entries IS
    'Gives a batch one part of its rows again, whichever batch has them in the backup.';

CREATE OR REPLACE FUNCTION restore_ledger(destination uuid, written jsonb) RETURNS row_records LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION restore_ledger FROM PUBLIC;
COMMENT ON FUNCTION restore_ledger IS
    'Finds the ledger that a journal describes, and gives it the state that it had then. Null if there is none.';

CREATE OR REPLACE FUNCTION restore_batch(job export_jobs, written jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    taken row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(written -> 'parts'));
    known row_records := restore_ledger(job.destination_id, written -> 'record');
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
        PERFORM choose_current(keys), link_owed_rows(known.id, keys);
        -- Without covers_until, the next query reaches back to the backup.
        -- So it finds the rows of lost files that never left.
        UPDATE row_batches
        SET (
            covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_debts,
            source_time, is_whole, latest_creation
        ) = (
            NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left,
            taken.rows_dropped, has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole,
            taken.latest_creation
        )
        WHERE id = own.id
        RETURNING * INTO own;
        PERFORM add_owed_rows(own, array_agg((debt ->> 0)::uuid), array_agg((debt ->> 1)::bigint), why)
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
    PERFORM restore_entries(own, content) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts);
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
REVOKE ALL ON FUNCTION restore_batch FROM PUBLIC;
COMMENT ON FUNCTION restore_batch IS
    'Puts one of journal_batches on record. It returns the id of the record, unless that record still lacks something.';

CREATE OR REPLACE FUNCTION restore_rows(job export_jobs, batches jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    whole integer[] := ARRAY(SELECT restore_batch(job, written) FROM jsonb_array_elements(batches) AS written);
BEGIN
    RETURN job.resends IS NOT NULL
        OR ARRAY(
            SELECT id
            FROM row_records
            WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'
        ) <@ whole;
END $$;
REVOKE ALL ON FUNCTION restore_rows FROM PUBLIC;
COMMENT ON FUNCTION restore_rows IS
    'Puts the rows of a returned job on record. True if every record in force then has all that it had at the publish.';

CREATE OR REPLACE FUNCTION restore_rest_of_set(of_set uuid) RETURNS void LANGUAGE plpgsql AS $$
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
      AND kept.job_id = ANY (ARRAY(SELECT id FROM members_of(of_set)));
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
        PERFORM review_row_batch(batch_id, false) FROM rows_in_file_of(closed);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION restore_rest_of_set FROM PUBLIC;
COMMENT ON FUNCTION restore_rest_of_set IS
    'Gives all files of a set its returned approval, and records those before a returned file as delivered.';

CREATE OR REPLACE FUNCTION restore_write_off(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry audit := jsonb_populate_record(NULL::audit, line.content -> 'entry');
    written jsonb := line.content -> 'write_off';
    was row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    known row_records := restore_ledger(entry.target::uuid, written -> 'record');
    own row_batches;
BEGIN
    IF known.id IS NULL THEN
        RETURN;
    END IF;
    UPDATE journal_lines SET is_returned = true WHERE attempt_id = line.attempt_id;
    IF entry.action = 'resend_rows' THEN
        -- Only a person repeats the release of a delivered row, because the partner may have accepted it since.
        PERFORM mark_rows_to_send_again(known.id, array_agg(key), entry.actor, entry.detail ->> 'reason')
        FROM journaled_rows(written), delivery_of_sent_row(key) AS holder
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
    PERFORM restore_entries(own, written);
END $$;
REVOKE ALL ON FUNCTION restore_write_off FROM PUBLIC;
COMMENT ON FUNCTION restore_write_off IS
    'Records the rows of a lost write-off as skipped, or undoes that as a person did, unless its ledger no longer '
    'exists.';

CREATE OR REPLACE FUNCTION restore_rows_to_send_again() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    rest record;
BEGIN
    FOR rest IN
        WITH released AS (
            SELECT one.key, holder.record_id, entry.actor, reason.given, is_withheld,
                   bool_and(is_withheld) OVER (PARTITION BY entry.target, reason.given) AS can_be_repeated
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
                 jsonb_extract_path_text(entry.detail, 'reason') AS reason (given),
                 journaled_rows(content -> 'write_off') AS one, delivery_of_sent_row(one.key) AS holder,
                 coalesce(holder.began_at < entry.recorded_at, false) AS is_withheld
            WHERE part = 'request' AND entry.action = 'resend_rows' AND entry.recorded_at > last_acceptance())
        SELECT record_id, actor, given, array_agg(DISTINCT key) AS keys FROM released
        WHERE is_withheld AND NOT can_be_repeated AND filters_sent_rows(record_id) GROUP BY record_id, actor, given
    LOOP
        PERFORM mark_rows_to_send_again(rest.record_id, rest.keys, rest.actor, rest.given);
        -- The partner may have accepted these rows since, so they are not sent without a person.
        UPDATE row_debts SET why = 'unsure' WHERE key = ANY (rest.keys);
        PERFORM report_stuck_owed_rows(rest.record_id);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION restore_rows_to_send_again FROM PUBLIC;
COMMENT ON FUNCTION restore_rows_to_send_again IS
    'Makes the remaining rows of a partly sent release owed again. Repeating the request would send the others twice.';

CREATE OR REPLACE FUNCTION erase_answer_text() RETURNS trigger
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
REVOKE ALL ON FUNCTION erase_answer_text FROM PUBLIC;
COMMENT ON FUNCTION erase_answer_text IS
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
            state_of_file(file_facts(own.tenant_id, owed_key(own))) NOT IN (
                'delivered', 'nothing_to_send', 'canceled', 'dismissed'
            )
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled'
        );
END $$;
REVOKE ALL ON FUNCTION kept_file_is_needed FROM PUBLIC;
COMMENT ON FUNCTION kept_file_is_needed IS
    'True while the delivery or the set of a kept file is under way, or needs a person.';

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
    ELSIF installation_in_recovery_mode() THEN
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
REVOKE ALL ON FUNCTION remove_kept_files FROM PUBLIC;
COMMENT ON FUNCTION remove_kept_files IS
    'Gives up the kept files of a delivery before their time, with its uploaded file. The next sweep erases their '
    'content.';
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
          AND NOT (SELECT installation_in_recovery_mode())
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
REVOKE ALL ON FUNCTION retire_uploads FROM PUBLIC;
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;

CREATE OR REPLACE FUNCTION files_without_value(files jsonb, job uuid, piece_value text) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
    SELECT jsonb_agg(
        CASE
            WHEN entry ->> 'job' = job::text
                THEN entry || jsonb_build_object('file', public.without_value(entry ->> 'file', piece_value))
            ELSE entry
        END
        ORDER BY place
    )
    FROM jsonb_array_elements(files) WITH ORDINALITY AS listed (entry, place)
$$;
REVOKE ALL ON FUNCTION files_without_value FROM PUBLIC;
COMMENT ON FUNCTION files_without_value IS 'The files that an incident lists, with the value of one piece masked.';

CREATE OR REPLACE FUNCTION purge_piece_value(piece deliveries) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    value text := piece.piece_value;
    job export_jobs;
    as_listed jsonb;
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
        -- An incident keeps the names that its files had. Once the value is gone, nothing could mask them any more.
        as_listed := jsonb_build_array(jsonb_build_object('job', job.id));
        UPDATE events
        SET detail = jsonb_set(
            detail, '{incident,files}', files_without_value(detail #> '{incident,files}', job.id, value)
        )
        WHERE type IN ('incident.opened', 'incident.closed') AND detail #> '{incident,files}' @> as_listed;
        UPDATE incidents
        SET announced = jsonb_set(announced, '{files}', files_without_value(announced -> 'files', job.id, value))
        WHERE announced -> 'files' @> as_listed;
        DELETE FROM quotes WHERE job_id = job.id AND kind IN ('name', 'stem', 'reference') AND strpos(quote, value) > 0;
    END LOOP;
    UPDATE final_names SET directory = '', folded_name = name_digest(directory, folded_name)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE problems SET why = without_value(why, value)
    WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
    UPDATE deliveries SET piece_value = NULL WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key;
END $$;
REVOKE ALL ON FUNCTION purge_piece_value FROM PUBLIC;
COMMENT ON FUNCTION purge_piece_value IS 'Removes a piece''s value from the rows that outlast its history.';

CREATE OR REPLACE FUNCTION note_rereads(named bigint, keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    -- A recent time is left as it is, so that most builds write nothing.
    INSERT INTO reread_rows (key, read_at)
    SELECT DISTINCT one, own.began_at
    FROM unnest(keys) AS one
    WHERE coalesce(
        (SELECT read_at FROM reread_rows WHERE key = one),
        (SELECT began_at FROM row_batches WHERE id = (SELECT batch_id FROM row_entries WHERE key = one AND is_current))
    ) < own.reads_since
    ON CONFLICT (key) DO UPDATE SET read_at = excluded.read_at;
END $$;
REVOKE ALL ON FUNCTION note_rereads FROM PUBLIC;
COMMENT ON FUNCTION note_rereads IS 'Records that a build has read these rows within its usual lookback.';
GRANT EXECUTE ON FUNCTION note_rereads TO waybill_worker;

CREATE OR REPLACE FUNCTION keys_needed_since(of_record integer) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT coalesce(min(coalesce(reads_since, '-infinity')), '-infinity')
    FROM (
        SELECT DISTINCT ON (scope_digest) began_at, reads_since, max(began_at) OVER () AS latest
        FROM row_batches
        WHERE record_id = of_record AND is_whole
        ORDER BY scope_digest, id DESC
    ) AS last_build
    WHERE began_at >= latest - (SELECT keep_rows(of_record))
$$;
REVOKE ALL ON FUNCTION keys_needed_since FROM PUBLIC;
COMMENT ON FUNCTION keys_needed_since IS
    'A row that was last read before this time is no longer returned by the query, with any parameters in use.';

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := statement_timestamp() - keep_rows(batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_in_recovery_mode()
        AND NOT (status_of_batch(batch)).is_open
        -- The query reaches back for owed rows, and could no longer tell late rows from forgotten ones.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = batch.record_id
              AND has_debts
              AND since < before + (statement_timestamp() - before) / 2
              AND EXISTS (SELECT FROM owed_rows_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0)
        )
        AND isempty(rows_to_owe_again(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have left long after it was built.
        AND NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at >= before)
        -- Only the entries can show that a kept file has become too old to be sent again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';

CREATE OR REPLACE FUNCTION rows_to_purge(of_record integer) RETURNS TABLE (batch bigint, chunk integer, read_before timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    one row_batches;
    expired bigint[];
    cutoff timestamptz := least(statement_timestamp() - keep_rows(of_record), keys_needed_since(of_record));
BEGIN
    FOR one IN
        SELECT *
        FROM row_batches AS own
        WHERE record_id = of_record AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = own.id LIMIT 1))
        ORDER BY id
    LOOP
        -- If a newer entry of a row went before an older one, the older version would count as the last one sent.
        IF NOT may_purge_rows(one) THEN
            -- Statements take each batch before purged_until for purged, so that time must not pass this one.
            cutoff := least(cutoff, one.began_at);
            EXIT;
        END IF;
        expired := expired || one.id;
    END LOOP;
    RETURN QUERY
    SELECT id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = id)),
           CASE WHEN filters_sent_rows(of_record) THEN cutoff ELSE 'infinity' END
    FROM unnest(expired) AS id;
END $$;
REVOKE ALL ON FUNCTION rows_to_purge FROM PUBLIC;
COMMENT ON FUNCTION rows_to_purge IS
    'The entries that a purge examines, oldest first, in chunks of at most 16,384. It stops at the first batch that '
    'must stay. A key is removed only if it was last read before read_before.';

CREATE OR REPLACE FUNCTION purge_rows(
    named bigint, chunk integer, read_before timestamptz, is_dry_run boolean, OUT removed bigint, OUT kept bigint
)
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    entries tid[];
    keys uuid[];
    last_read timestamptz;
BEGIN
    IF NOT is_dry_run THEN
        PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
        IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
            RETURN;
        END IF;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    END IF;
    SELECT count(*) FILTER (WHERE NOT stays), count(*) FILTER (WHERE is_read),
           array_agg(entry.ctid) FILTER (WHERE NOT stays), array_agg(key) FILTER (WHERE is_current AND NOT stays),
           max(read_at) FILTER (WHERE NOT stays)
    INTO removed, kept, entries, keys, last_read
    FROM row_entries AS entry
    LEFT JOIN LATERAL (SELECT read_at FROM reread_rows WHERE key = entry.key AND is_current LIMIT 1) AS again ON true
    CROSS JOIN LATERAL (SELECT is_current AND greatest(read_at, own.began_at) >= read_before AS is_read) AS query
    -- Only its entries show that a refused row was retried or written off. Without them, its job would need a person.
    CROSS JOIN LATERAL (
        SELECT is_read OR EXISTS (SELECT FROM findings_about(entry.key) WHERE result = 'refused') AS stays OFFSET 0
    ) AS judged
    WHERE batch_id = named AND position >> 14 = chunk;
    IF is_dry_run THEN
        RETURN;
    END IF;
    DELETE FROM row_entries WHERE ctid = ANY (entries);
    DELETE FROM reread_rows WHERE key = ANY (keys);
    DELETE FROM row_search_terms WHERE key = ANY (keys);
    DELETE FROM row_labels WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    -- Builds that recorded nothing may have read these rows for longer, so a balance must not take them for unsent.
    UPDATE row_records
    SET purged_until = greatest(purged_until, own.began_at, last_read),
        checked_since = greatest(checked_since, (
            SELECT began_at
            FROM row_batches
            WHERE keys IS NOT NULL AND record_id = own.record_id AND id > named AND is_whole AND reads_since IS NULL
            ORDER BY id DESC LIMIT 1
        ))
    WHERE id = own.record_id;
END $$;
REVOKE ALL ON FUNCTION purge_rows FROM PUBLIC;
COMMENT ON FUNCTION purge_rows IS
    'Purges or counts one chunk that rows_to_purge has named. Amounts and labels go even where the key is kept. The '
    'counts are null if the batch must stay after all.';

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
            SELECT FROM jobs_with_batch(batch)
            WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id))
        );
END $$;
REVOKE ALL ON FUNCTION is_needed_for_returns FROM PUBLIC;
COMMENT ON FUNCTION is_needed_for_returns IS
    'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that '
    'did.';

CREATE OR REPLACE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_in_recovery_mode() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND may_read_purged_rows(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz,
           usual, least(usual, greatest(wanted, earliest_safe_watermark(known)))
    FROM watermark(of_record, scope) AS usual,
         least(clock_timestamp() - reach, delivered_until(of_record, scope)) AS wanted
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge',
                              coalesce(earliest_safe_watermark(known) > clock_timestamp() - reach, false));
END $$;
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one query with one scope. Null while the record waits for a person.';
GRANT EXECUTE ON FUNCTION begin_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION begin_search(named bigint) RETURNS TABLE (batch bigint, back_to timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon, began_at)
    SELECT record_id, kind, send, is_open, scope_digest, period_end, since, sought.earliest, began_at
    FROM row_batches AS own,
         LATERAL (
             SELECT least(
                 min(horizon), withdrawn_since(own.record_id, own.scope_digest),
                 delivered_until(own.record_id, own.scope_digest)
             ) AS earliest
             FROM row_batches AS origin
             WHERE record_id = own.record_id
               AND scope_digest = own.scope_digest
               AND has_debts
               AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person AND why = 'late' LIMIT 1)
         ) AS sought
    WHERE id = named AND sought.earliest < horizon
    RETURNING id, horizon
$$;
REVOKE ALL ON FUNCTION begin_search FROM PUBLIC;
COMMENT ON FUNCTION begin_search IS
    'Continues a balance beyond its horizon, if owed or withdrawn rows lie further back. The search considers no other '
    'rows, so it can also go past a purge.';
GRANT EXECUTE ON FUNCTION begin_search TO waybill_worker;

CREATE OR REPLACE FUNCTION sought_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT key FROM row_debts WHERE key = ANY (keys) UNION ALL SELECT key FROM withdrawn_rows WHERE key = ANY (keys)
    )
$$;
REVOKE ALL ON FUNCTION sought_rows FROM PUBLIC;
COMMENT ON FUNCTION sought_rows IS 'Those of these rows that are owed or withdrawn.';
GRANT EXECUTE ON FUNCTION sought_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION balance_rows(
    named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[],
    creations text[], OUT tallies jsonb, OUT found_places integer[], OUT changed_amounts jsonb,
    OUT reused_places integer[]
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET work_mem = '32MB' AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE
        WHEN is_ordinary THEN 'due'
        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure'
        ELSE 'late'
    END;
    owed uuid[];
    versions bigint[];
    owed_amounts numeric[];
    owed_currencies text[];
    changed uuid[];
    changes bigint[];
    unpriced uuid[];
    come_back uuid[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               CASE WHEN digest <> digests[place] AND own.send = 'once' THEN created_by END AS created_by,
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
                               OR NOT was_returned(
                                   keys[place],
                                   (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current)
                               )
                           ),
                       false
                   ) AS is_new
        FROM status_of_rows(keys)
    ),
    priced AS MATERIALIZED (
        SELECT place, standing, differs, needs_ledger, is_new, amount, currency,
               CASE
                   WHEN standing IN ('delivered', 'written_off') AND created > created_by COLLATE "C" THEN created
               END AS reused_at,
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
                   array_agg(differs) AS differences, array_agg(needs_ledger) AS needs, array_agg(is_new) AS news,
                   array_agg(created_by) AS limits
            FROM (SELECT * FROM judged ORDER BY place) AS sorted
        ) AS listed,
             unnest(standings, differences, needs, news, limits, amounts, currencies, creations)
                 WITH ORDINALITY AS one (
                     standing, differs, needs_ledger, is_new, created_by, amount, currency, created, place
                 )
    ),
    edited AS MATERIALIZED (
        SELECT *
        FROM priced,
             LATERAL (
                 SELECT (sent).amount IS NOT NULL
                     -- A currency is empty while the query names none, and naming one changes no amount.
                     AND ((sent).amount IS DISTINCT FROM amount OR nullif((sent).currency, '') <> nullif(currency, ''))
                     AS has_other_amount
             ) AS compared
        WHERE standing <> 'on_its_way' AND (has_other_amount OR reused_at IS NOT NULL)
    )
    SELECT unsent.*, suspect.*, ARRAY(SELECT place FROM edited WHERE reused_at IS NOT NULL),
           ARRAY(SELECT keys[place] FROM priced WHERE needs_ledger AND (sent).amount IS NULL),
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
               FROM edited
               WHERE has_other_amount AND reused_at IS NULL
           )
    INTO owed, versions, owed_amounts, owed_currencies, changed, changes, reused_places, unpriced, found_places,
        tallies, changed_amounts
    FROM (
        SELECT array_agg(keys[place]), array_agg(digests[place]), array_agg(amount), array_agg(currency)
        FROM priced
        WHERE is_new
    ) AS unsent, (
        SELECT array_agg(keys[place]),
               array_agg(hashtextextended(
                   concat(reused_at, CASE WHEN has_other_amount THEN concat(trim_scale(amount), currency) END), 0
               ))
        FROM edited
        WHERE reused_at IS NOT NULL OR (own.send = 'once' AND standing = 'delivered')
    ) AS suspect;
    PERFORM note_changed_rows(own.record_id, keys, unpriced, changed, changes);
    IF owed IS NULL THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    UPDATE row_debts
    SET seen_by = named, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, balanced_by, amount, currency)
    SELECT DISTINCT ON (key) key, named, (SELECT id_range_of(own)), digest, reason, named, named, amount,
           CASE WHEN amount IS NOT NULL THEN currency END
    FROM unnest(owed, versions, owed_amounts, owed_currencies) AS one (key, digest, amount, currency)
    ON CONFLICT (key) DO UPDATE
    SET balanced_by = CASE WHEN debt.balanced_by IS NOT NULL THEN greatest(debt.balanced_by, named) END,
        amount = excluded.amount, currency = excluded.currency
    WHERE debt.balanced_by < named OR debt.amount IS NULL AND excluded.amount IS NOT NULL;
    UPDATE row_batches
    SET has_debts = true
    WHERE id = named AND NOT has_debts AND (SELECT true FROM row_debts WHERE batch_id = named LIMIT 1);
    come_back := end_withdrawals(own.record_id, owed);
    PERFORM make_due(come_back) WHERE come_back IS NOT NULL;
    PERFORM link_owed_rows(own.record_id, owed);
END $$;
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
COMMENT ON FUNCTION balance_rows IS
    'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run '
    'would return them. found_places are the owed and the refused rows, and reused_places the new '
    'rows under old keys.';
GRANT EXECUTE ON FUNCTION balance_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION report_old_rows(named bigint, keys uuid[], digests bigint[]) RETURNS uuid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    report row_batches;
    reason text;
    unsent uuid[];
    reported uuid[];
    versions bigint[];
    is_past_purge boolean;
BEGIN
    SELECT CASE WHEN own.since < checked_since THEN 'unsure' ELSE 'late' END,
           coalesce(own.since < earliest_safe_watermark(known), false)
    INTO reason, is_past_purge
    FROM row_records AS known
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    -- Past a purge, a row that the ledger lacks has most likely been sent, so it is left out without a report.
    SELECT array_agg(key), array_agg(key) FILTER (WHERE must_wait OR NOT is_past_purge),
           array_agg(digests[place]) FILTER (WHERE must_wait OR NOT is_past_purge)
    INTO unsent, reported, versions
    FROM classify_offered_rows(own, keys, digests) AS one,
         coalesce(
             (SELECT why = 'late' FROM row_debts WHERE key = one.key),
             (SELECT needs_decision FROM withdrawn_rows WHERE key = one.key)
         ) AS must_wait
    WHERE verdict IN ('take', 'defer') AND must_wait IS NOT FALSE;
    IF reported IS NULL THEN
        RETURN coalesce(unsent, '{}');
    END IF;
    INSERT INTO row_batches (
        record_id, kind, send, is_open, scope_digest, period_end, since, horizon, built_at, has_debts
    )
    VALUES (
        own.record_id, 'balance', own.send, false, own.scope_digest, own.period_end, own.since, own.since,
        clock_timestamp(), true
    )
    RETURNING * INTO report;
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, balanced_by)
    SELECT DISTINCT ON (key) key, report.id, (SELECT id_range_of(report)), digest, reason, report.id, report.id
    FROM unnest(reported, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
    RETURN unsent;
END $$;
REVOKE ALL ON FUNCTION report_old_rows FROM PUBLIC;
COMMENT ON FUNCTION report_old_rows IS
    'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and '
    'records them as a balance would.';
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION store_row_keys(named bigint, names jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
    UPDATE answer_rows SET row_key = ARRAY(SELECT jsonb_array_elements_text(names -> row_digest::text))
    WHERE row_digest = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND result = 'refused' AND words IS NOT NULL
      AND coalesce(row_key = '{}', to_jsonb(words) <> names -> row_digest::text);
END $$;
REVOKE ALL ON FUNCTION store_row_keys FROM PUBLIC;
COMMENT ON FUNCTION store_row_keys IS
    'Stores the keys that a balance has found: of owed rows, and of refused rows that the partner names by a label.';
GRANT EXECUTE ON FUNCTION store_row_keys TO waybill_worker;

CREATE OR REPLACE FUNCTION finish_balance(named bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = named AND kind = 'balance' RETURNING * INTO own;
    PERFORM withdraw_unseen_rows(own);
    RETURN (
        SELECT count(*)
        FROM withdrawn_rows
        WHERE batch_id = ANY (ARRAY(
            SELECT id
            FROM row_batches
            WHERE record_id = own.record_id AND scope_digest = own.scope_digest AND withdrawn_at IS NOT NULL
        ))
    );
END $$;
REVOKE ALL ON FUNCTION finish_balance FROM PUBLIC;
COMMENT ON FUNCTION finish_balance IS 'Ends a balance that has read all its rows, and returns how many are withdrawn.';
GRANT EXECUTE ON FUNCTION finish_balance TO waybill_worker;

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
          AND NOT installation_in_recovery_mode()
        ORDER BY due_at LIMIT 1
        FOR UPDATE OF last SKIP LOCKED
    )
    RETURNING destination_id
    INTO claimed;
    RETURN claimed;
END $$;
REVOKE ALL ON FUNCTION claim_balance FROM PUBLIC;
COMMENT ON FUNCTION claim_balance IS
    'Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.';
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION note_latest_creation(named bigint, created text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET latest_creation = greatest(latest_creation, created) WHERE id = named
$$;
REVOKE ALL ON FUNCTION note_latest_creation FROM PUBLIC;
COMMENT ON FUNCTION note_latest_creation IS 'Records the latest creation time among some rows that a batch has taken.';
GRANT EXECUTE ON FUNCTION note_latest_creation TO waybill_worker;

CREATE OR REPLACE FUNCTION creation_limit(batch row_batches) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        batch.latest_creation,
        to_char((batch.built_at + interval '15 hours') AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US')
    )
$$;
REVOKE ALL ON FUNCTION creation_limit FROM PUBLIC;
COMMENT ON FUNCTION creation_limit IS 'A row that was created after this time cannot be one that the batch has taken.';

CREATE OR REPLACE FUNCTION note_changed_rows(of_record integer, compared uuid[], unpriced uuid[], keys uuid[], digests bigint[])
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF keys IS NULL AND (SELECT true FROM changed_rows WHERE record_id = of_record LIMIT 1) IS NULL THEN
        RETURN;
    END IF;
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    -- Once a purge has removed the amount that was sent, nothing shows that its change was undone.
    DELETE FROM changed_rows
    WHERE key = ANY (ARRAY(
        SELECT key FROM changed_rows WHERE key = ANY (compared) EXCEPT SELECT unnest(keys || unpriced)
    ));
    INSERT INTO changed_rows AS earlier (key, record_id, digest)
    SELECT DISTINCT ON (key) key, of_record, digest FROM unnest(keys, digests) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest, found_at = excluded.found_at
    WHERE earlier.digest <> excluded.digest;
END $$;
REVOKE ALL ON FUNCTION note_changed_rows FROM PUBLIC;
COMMENT ON FUNCTION note_changed_rows IS
    'Records which of the rows that a balance has compared need a person. A change that is already known keeps its '
    'time, so that a snooze still covers it.';

CREATE OR REPLACE FUNCTION decide_rows_of(
    named uuid, decision text, only_stuck boolean, person text, words_of_person text, selected uuid[] DEFAULT NULL
)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    batch row_batches;
    keys uuid[];
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(own.tenant_id, owed_key(own)) ORDER BY record_id, id LOOP
        PERFORM FROM row_records WHERE id = batch.record_id FOR NO KEY UPDATE;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = batch.record_id AND is_open;
        IF update_owed_rows(batch.record_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(SELECT key FROM owed_rows_in(batch.record_id)
                      WHERE owed_by @> batch.id AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
                        AND (selected IS NULL OR key IN (SELECT unnest(selected)))
                        AND CASE decision WHEN 'owed' THEN why = 'held' WHEN 'held' THEN why <> 'held'
                                                                  ELSE needs_person OR NOT only_stuck END LIMIT 16384);
        IF keys = '{}' THEN
            UPDATE row_batches SET rows_dropped = 0 WHERE id = batch.id AND decision = 'written_off'
                                                     AND selected IS NULL;
            CONTINUE;
        ELSIF decision = 'written_off' THEN
            PERFORM write_off(batch.record_id, keys, person, words_of_person);
        ELSE
            UPDATE row_debts SET why = CASE decision WHEN 'held' THEN 'held' ELSE 'due' END WHERE key = ANY (keys);
        END IF;
        RETURN cardinality(keys);
    END LOOP;
    RETURN 0;
END $$;
REVOKE ALL ON FUNCTION decide_rows_of FROM PUBLIC;
COMMENT ON FUNCTION decide_rows_of IS
    'Makes the rows that a delivery owes owed, held or written_off. With only_stuck, it writes off only those that '
    'need a person. A selection limits it to those rows.';
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM extend_lookback_for(keys);
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
REVOKE ALL ON FUNCTION make_due FROM PUBLIC;
COMMENT ON FUNCTION make_due IS
    'Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.';

CREATE OR REPLACE FUNCTION withdraw_missing_rows(named uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM withdraw_rows(array_agg(key))
    FROM (
        SELECT key
        FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS batch, rows_owed_by(batch)
        WHERE why = 'missing' AND needs_person
        LIMIT 16384
    ) AS missing
    HAVING count(*) > 0;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION withdraw_missing_rows FROM PUBLIC;
COMMENT ON FUNCTION withdraw_missing_rows IS
    'Withdraws some rows that a delivery owes and its query no longer returns. True if the call must be repeated.';
GRANT EXECUTE ON FUNCTION withdraw_missing_rows TO waybill_api;

CREATE OR REPLACE FUNCTION owed_rows_among(keys uuid[], is_due boolean) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT key
        FROM row_debts
        WHERE key = ANY (keys)
          AND CASE
              WHEN is_due THEN why NOT IN ('late', 'unsure')
              ELSE needs_person AND why IN ('late', 'unsure', 'held')
          END
        UNION ALL
        SELECT key FROM withdrawn_rows WHERE is_due AND key = ANY (keys) AND NOT needs_decision
    )
$$;
REVOKE ALL ON FUNCTION owed_rows_among FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_among IS
    'Those of these rows that a build may reach back for, or else those that wait for a person to send them.';
GRANT EXECUTE ON FUNCTION owed_rows_among TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION successor_of_batch(batch row_batches) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_batch_of_piece(batch) THEN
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
             public.status_of_batch(later) AS now
        WHERE (later).kind = 'file'
          AND (later).repeats IS NULL
          AND NOT is_batch_of_piece(later)
          AND (later).scope_digest = batch.scope_digest
          AND (later).began_at >= batch.returned_at
          AND (later).rows_deferred = 0
          AND NOT now.is_open
          AND NOT isempty(now.held)
          AND int4range(0, (later).rows_read) <@ now.held
        LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION successor_of_batch FROM PUBLIC;
COMMENT ON FUNCTION successor_of_batch IS
    'A job that asked the same query with the same scope after this batch had returned its rows, and delivered all '
    'that were due.';

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    fate text := outcome_of_rows(own);
BEGIN
    -- The job of a set speaks for all its files.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', CASE WHEN is_unconfirmed_member(own) THEN 'in_doubt' ELSE fate END,
        'owed', owed_rows_of(own),
        'has_unconfirmed_rows', CASE
            WHEN of_set IS NULL THEN false
            WHEN own.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped')
                OR (own.status = 'Completed' AND own.member_of IS NULL AND partner_has_refused(own))
                THEN EXISTS (SELECT FROM unconfirmed_entries(own))
            ELSE false
        END,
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
            FROM rows_in_file_of(own) AS carried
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
REVOKE ALL ON FUNCTION describe_rows_of FROM PUBLIC;
COMMENT ON FUNCTION describe_rows_of IS
    'What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.';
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
        FROM public.rows_in_file_of(sender) AS own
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
            FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS carrier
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
REVOKE ALL ON FUNCTION rows_that_arrived_twice FROM PUBLIC;
COMMENT ON FUNCTION rows_that_arrived_twice IS
    'The rows of a delivered file that a delivered file of another delivery has too, with their numbers in both '
    'files, from 1.';

CREATE OR REPLACE FUNCTION has_new_ledger(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM row_records AS ledger
        WHERE destination_id = destination
          -- Confirming a ledger sets checked_since.
          AND (last_answer IS NOT NULL OR checked_since > '-infinity' OR EXISTS (
              SELECT FROM row_batches WHERE record_id = ledger.id AND kind = 'skip' AND built_at IS NOT NULL
          ))
    ) AND (
        SELECT true
        FROM export_jobs
        WHERE destination_id = destination AND (status = 'Completed' OR publish_intended_at IS NOT NULL)
        ORDER BY created_at LIMIT 1
    ) IS NULL;
END $$;
REVOKE ALL ON FUNCTION has_new_ledger FROM PUBLIC;
COMMENT ON FUNCTION has_new_ledger IS
    'True if a destination has never sent a file, and nobody has skipped rows for it or vouched for its ledger.';
GRANT EXECUTE ON FUNCTION has_new_ledger TO waybill_worker;

CREATE OR REPLACE FUNCTION note_earlier_files(destination uuid, folder text, folded_names text[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    -- Other destinations of the bundle may deliver to the same folder.
    UPDATE row_records
    SET lacks_earlier_files = true
    WHERE destination_id = destination
      AND retired_at IS NULL
      AND has_new_ledger(destination)
      AND EXISTS (
          SELECT FROM unnest(folded_names) AS name
          WHERE (SELECT true FROM final_names WHERE folded_name IN (name, name_digest(folder, name)) LIMIT 1) IS NULL
      );
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION note_earlier_files FROM PUBLIC;
COMMENT ON FUNCTION note_earlier_files IS
    'Makes the jobs of a new ledger wait for a person, unless this installation has sent all of these files itself.';
GRANT EXECUTE ON FUNCTION note_earlier_files TO waybill_worker;

CREATE OR REPLACE FUNCTION note_invalid_rows(named bigint, bad jsonb, leaves_out boolean) RETURNS boolean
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
        PERFORM add_owed_rows(own, ARRAY[entry.key], ARRAY[entry.digest], 'bad');
        UPDATE row_debts SET why = 'bad', words = one.words, cause = one.cause, carried_by = NULL, position = NULL,
                             owed_by = CASE WHEN leaves_out THEN owed_by ELSE owed_by + id_range_of(own) END
        WHERE key = one.key;
        -- A bad row is the problem of a file, also if a balance has found it first.
        WITH moved AS (
            UPDATE row_debts AS debt
            SET owed_by = owed_by + id_range_of(own),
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
REVOKE ALL ON FUNCTION note_invalid_rows FROM PUBLIC;
COMMENT ON FUNCTION note_invalid_rows IS
    'Records the rows on which the builder fails. With leaves_out, the batch goes on without them. False if the batch '
    'takes no more.';
GRANT EXECUTE ON FUNCTION note_invalid_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION sync_ledgers() RETURNS trigger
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
    -- The times of one column say nothing about those of another.
    UPDATE row_batches
    SET latest_creation = NULL
    WHERE latest_creation IS NOT NULL
      AND record_id IN (
          SELECT id
          FROM row_records
          WHERE destination_id = NEW.id
            AND queries #> ARRAY[query, 'created']
                IS DISTINCT FROM OLD.rules #> ARRAY['rows', 'queries', query, 'created']
      );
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
               OR former_write_offs(NEW.id) > 0,
           CASE WHEN may_have_lost_rules(NEW.id) THEN 0 ELSE system END, timeline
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
REVOKE ALL ON FUNCTION sync_ledgers FROM PUBLIC;
COMMENT ON FUNCTION sync_ledgers IS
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
        FROM status_of_rows(ARRAY(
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
REVOKE ALL ON FUNCTION written_off_rows FROM PUBLIC;
COMMENT ON FUNCTION written_off_rows IS
    'How many rows of a ledger people have skipped or written off, including refused ones.';

CREATE OR REPLACE FUNCTION former_write_offs(destination uuid) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT coalesce(sum(written_off_rows(id)), 0)
    FROM row_records
    WHERE destination_id = destination
      AND retired_at IS NOT NULL
      AND coalesce(receiver = receiver_in_force(destination), true)
$$;
REVOKE ALL ON FUNCTION former_write_offs FROM PUBLIC;
COMMENT ON FUNCTION former_write_offs IS 'The same for the former ledgers of a destination''s receiver.';

CREATE OR REPLACE FUNCTION require_ledger_confirmation(of_record integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET lacks_earlier_files = true WHERE id = of_record
$$;
REVOKE ALL ON FUNCTION require_ledger_confirmation FROM PUBLIC;
COMMENT ON FUNCTION require_ledger_confirmation IS 'Makes jobs wait until a person has confirmed the ledger.';
GRANT EXECUTE ON FUNCTION require_ledger_confirmation TO waybill_worker;

CREATE OR REPLACE FUNCTION confirm_ledgers(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_in_recovery_mode() THEN
        RETURN false;
    END IF;
    -- A withdrawn row may have come back and been sent in the time that the ledger lacks.
    UPDATE withdrawn_rows
    SET needs_decision = true
    WHERE batch_id = ANY (ARRAY(
        SELECT origin.id
        FROM (SELECT * FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE) AS known
        JOIN row_batches AS origin ON record_id = known.id AND withdrawn_at IS NOT NULL
        WHERE why_rows_wait(destination) IN ('restored', 'earlier_files')
    ));
    UPDATE row_records AS known
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        checked_since = CASE
            WHEN why_ledger_waits(known) IN ('restored', 'earlier_files') THEN 'infinity'
            ELSE checked_since
        END,
        restored_after = CASE
            WHEN why_ledger_waits(known) = 'restored' THEN (SELECT max(id) FROM row_batches)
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
REVOKE ALL ON FUNCTION confirm_ledgers FROM PUBLIC;
COMMENT ON FUNCTION confirm_ledgers IS
    'Records a person''s word that the records of a destination lack no row that has left. False during a hold.';
GRANT EXECUTE ON FUNCTION confirm_ledgers TO waybill_api;

CREATE OR REPLACE FUNCTION missed_rows(of_record integer, sends boolean) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.owed_rows_in(of_record) AS debt,
         LATERAL (
             SELECT (SELECT public.is_retired(destination_id) FROM public.row_records WHERE id = of_record),
                    (SELECT job_id IS NULL FROM public.row_batches WHERE id = debt.batch_id)
         ) AS facts (has_no_next_file, has_no_job)
    WHERE (needs_person OR (has_no_next_file AND carried_by IS NULL))
      AND (
          why = 'late'
          OR (has_no_job AND is_missing AND why = 'due')
          OR (NOT sends AND has_no_job AND (is_missing OR why = 'unsure' OR has_no_next_file))
          OR (NOT sends AND has_no_next_file AND is_surplus)
      )
$$;
REVOKE ALL ON FUNCTION missed_rows FROM PUBLIC;
COMMENT ON FUNCTION missed_rows IS 'The rows that a decision after a balance would send, or else write off.';

CREATE OR REPLACE FUNCTION count_missed_rows(destination uuid, sends boolean)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT CASE WHEN sends AND is_missing THEN 'absent' ELSE 'present' END, ledger.query, currency, count(*),
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0))
    FROM row_records AS ledger, LATERAL (SELECT * FROM missed_rows(ledger.id, sends) OFFSET 0) AS missed
    WHERE destination_id = destination AND retired_at IS NULL
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
REVOKE ALL ON FUNCTION count_missed_rows FROM PUBLIC;
COMMENT ON FUNCTION count_missed_rows IS
    'Counts and sums those rows for a plan. Absent rows can be sent only if the query returns them again.';
GRANT EXECUTE ON FUNCTION count_missed_rows TO waybill_api;

CREATE OR REPLACE FUNCTION decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    keys uuid[];
    absent uuid[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    SELECT array_agg(key), array_agg(key) FILTER (WHERE is_missing)
    INTO keys, absent
    FROM (SELECT * FROM missed_rows(of_record, sends) LIMIT 16384) AS chosen;
    IF keys IS NULL THEN
        RETURN 0;
    ELSIF sends THEN
        PERFORM make_due(keys), withdraw_rows(absent);
    ELSE
        PERFORM write_off(of_record, keys, person, words_of_person);
    END IF;
    RETURN cardinality(keys);
END $$;
REVOKE ALL ON FUNCTION decide_balanced_rows FROM PUBLIC;
COMMENT ON FUNCTION decide_balanced_rows IS 'Sends or writes off some of those rows. It is called until it returns 0.';
GRANT EXECUTE ON FUNCTION decide_balanced_rows TO waybill_api;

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
                  SELECT FROM jobs_with_batch(batch)
                  WHERE (job).status IN ('Running', 'Delivering') OR outcome_of_rows(job) IN ('arrived', 'in_doubt')
              )
          )
    );
END $$;
REVOKE ALL ON FUNCTION has_sent_rows FROM PUBLIC;
COMMENT ON FUNCTION has_sent_rows IS
    'False while a ledger has no row that was sent or is being sent, so that no change can make it wrong.';

CREATE OR REPLACE FUNCTION ledger_to_resume(known row_records) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE why_ledger_waits(known)
        WHEN 'other_receiver' THEN former_ledger(known, NULL)
        WHEN 'other_source' THEN former_ledger(known, known.question_about)
    END;
END $$;
REVOKE ALL ON FUNCTION ledger_to_resume FROM PUBLIC;
COMMENT ON FUNCTION ledger_to_resume IS
    'The former ledger that continues after either answer, because the change goes back to its receiver or source.';

CREATE OR REPLACE FUNCTION sync_receiver(own destination_versions, former destination_versions) RETURNS void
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
          OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_ledger(known, NULL) IS NULL)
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
REVOKE ALL ON FUNCTION sync_receiver FROM PUBLIC;
COMMENT ON FUNCTION sync_receiver IS
    'Gives new ledgers the receiver in force, withdraws approvals for another one, and notices a destination that '
    'takes the place of another.';

CREATE OR REPLACE FUNCTION question_about_source(known row_records, source text, spelling text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN CASE
        WHEN known.sources = '{}' OR known.send = 'all' THEN NULL
        WHEN source = ANY (known.sources)
            THEN CASE WHEN known.key_type <> spelling AND has_sent_rows(known.id) THEN 'other_key_type' END
        WHEN has_sent_rows(known.id) OR former_ledger(known, source) IS NOT NULL THEN 'other_source'
    END;
END $$;
REVOKE ALL ON FUNCTION question_about_source FROM PUBLIC;
COMMENT ON FUNCTION question_about_source IS
    'What a person must answer before a ledger takes rows from this source, with keys of this spelling.';
GRANT EXECUTE ON FUNCTION question_about_source TO waybill_worker;

CREATE OR REPLACE FUNCTION check_source_of_batch(named bigint, source text, spelling text, complete_until timestamptz,
    is_behind boolean)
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
REVOKE ALL ON FUNCTION check_source_of_batch FROM PUBLIC;
COMMENT ON FUNCTION check_source_of_batch IS
    'Checks where the rows of a batch come from, before it is offered any. Behind: the source may have older versions '
    'than an earlier file.';
GRANT EXECUTE ON FUNCTION check_source_of_batch TO waybill_worker;

CREATE OR REPLACE FUNCTION start_new_ledger(known row_records, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former integer := ledger_to_resume(known);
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
REVOKE ALL ON FUNCTION start_new_ledger FROM PUBLIC;
COMMENT ON FUNCTION start_new_ledger IS
    'Retires a ledger because it is about another receiver, other rows or other keys. Its rows can still be found.';

CREATE OR REPLACE FUNCTION take_over_ledger(known row_records) RETURNS void LANGUAGE plpgsql AS $$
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
REVOKE ALL ON FUNCTION take_over_ledger FROM PUBLIC;
COMMENT ON FUNCTION take_over_ledger IS
    'Gives a new destination the ledger of the one whose place it takes. If their keys differ, a person must skip the '
    'rows that were sent.';

CREATE OR REPLACE FUNCTION answer_ledger_question(destination uuid, asked text, is_yes boolean, person text, why text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    known row_records;
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_in_recovery_mode() OR why_rows_wait(destination) IS DISTINCT FROM asked THEN
        RETURN false;
    END IF;
    FOR known IN
        SELECT *
        FROM row_records AS one
        WHERE destination_id = destination AND retired_at IS NULL AND why_ledger_waits(one) = asked
    LOOP
        UPDATE row_records SET question = NULL WHERE id = known.id AND question = asked;
        IF asked = 'takeover' THEN
            PERFORM take_over_ledger(known) WHERE is_yes;
        ELSIF asked = 'purged' AND is_yes THEN
            INSERT INTO row_batches (
                record_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until
            )
            SELECT known.id, 'skip', person, why, known.send, clock_timestamp(), false,
                   decode(known.question_about, 'hex'),
                   greatest(max(watermark(known.id, scope_digest)), known.purged_until)
            FROM (
                SELECT DISTINCT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL
            ) AS earlier;
        ELSIF asked = 'purged' THEN
            UPDATE row_records
            SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex')
            WHERE id = known.id;
        ELSIF is_yes AND ledger_to_resume(known) IS NULL THEN
            UPDATE row_records
            SET receiver = receiver_in_force(destination),
                sources = CASE asked WHEN 'other_source' THEN sources || question_about ELSE sources END,
                key_type = CASE asked WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = known.id;
        ELSE
            PERFORM start_new_ledger(known, asked);
        END IF;
    END LOOP;
    UPDATE row_records SET last_answer = is_yes WHERE destination_id = destination;
    PERFORM wake_job(id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at LIMIT 1000
    ) AS waiting;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION answer_ledger_question FROM PUBLIC;
COMMENT ON FUNCTION answer_ledger_question IS
    'Records a person''s answer. Yes always means that what was sent before still counts. False if that question is '
    'not the open one.';
GRANT EXECUTE ON FUNCTION answer_ledger_question TO waybill_api;

CREATE OR REPLACE FUNCTION last_ledger_decision(destination uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT bool_or(last_answer)
    FROM row_records
    WHERE destination_id = destination AND retired_at IS NULL AND why_rows_wait(destination) IS NULL
$$;
REVOKE ALL ON FUNCTION last_ledger_decision FROM PUBLIC;
COMMENT ON FUNCTION last_ledger_decision IS
    'The last answer about a destination''s ledgers. Null while its jobs wait again.';
GRANT EXECUTE ON FUNCTION last_ledger_decision TO waybill_api;

CREATE OR REPLACE FUNCTION describe_ledger_question(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE why_ledger_waits(known)
        WHEN 'other_receiver' THEN jsonb_build_object('was', receiver, 'now', receiver_in_force(destination))
        WHEN 'other_source' THEN jsonb_build_object('was', sources[cardinality(sources)], 'now', question_about)
        WHEN 'other_key_type' THEN jsonb_build_object('was', key_type, 'now', question_about)
        WHEN 'earlier_files' THEN jsonb_build_object(
            'write_offs', nullif(former_write_offs(destination), 0), 'is_new', has_new_ledger(destination)
        )
        WHEN 'takeover'
            THEN (
                SELECT jsonb_build_object('other_destination', name) FROM destinations WHERE id::text = question_about
            )
    END || jsonb_build_object(
        'wait', why_ledger_waits(known), 'query', query, 'was_used_before', ledger_to_resume(known) IS NOT NULL
    )
    FROM row_records AS known
    WHERE destination_id = destination AND retired_at IS NULL AND why_ledger_waits(known) = why_rows_wait(destination)
    LIMIT 1
$$;
REVOKE ALL ON FUNCTION describe_ledger_question FROM PUBLIC;
COMMENT ON FUNCTION describe_ledger_question IS 'The facts behind the open question of a destination.';
GRANT EXECUTE ON FUNCTION describe_ledger_question TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION ledgers_with_same_question(destination uuid)
RETURNS TABLE (other uuid, ledger integer, question text, about text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT its.destination_id, its.id, own.question, own.question_about
    FROM row_records AS own, row_records AS its
    WHERE own.destination_id = destination
      AND own.retired_at IS NULL
      AND its.retired_at IS NULL
      AND its.destination_id <> own.destination_id
      AND own.question = why_rows_wait(own.destination_id)
      -- One table can keep its keys in a new database while another starts again at 1.
      AND (its.query, its.row_key) = (own.query, own.row_key)
      AND (
          SELECT count(DISTINCT query_digest) = 1 AND count(*) = 2
          FROM destination_versions
          WHERE destination_id IN (own.destination_id, its.destination_id) AND in_force_since IS NOT NULL
      )
      AND former_ledger(own, own.question_about) IS NULL
      AND former_ledger(its, own.question_about) IS NULL
      AND CASE own.question
          WHEN 'other_source'
              THEN its.sources && own.sources
                  AND own.question_about <> ALL (its.sources)
                  AND own.sources[1] <> 'renamed_query'
          WHEN 'other_key_type'
              THEN its.key_type = own.key_type
                  AND (its.question, its.question_about) = (own.question, own.question_about)
      END
      AND its.send <> 'all'
      AND coalesce(why_rows_wait(its.destination_id) = own.question, true)
      AND NOT EXISTS (
          SELECT FROM row_records AS asking
          WHERE destination_id = its.destination_id
            AND question IS NOT NULL
            AND NOT EXISTS (
                SELECT FROM row_records AS alike
                WHERE alike.destination_id = own.destination_id
                  AND (alike.query, alike.question, alike.question_about)
                      = (asking.query, asking.question, asking.question_about)
            )
      )
$$;
REVOKE ALL ON FUNCTION ledgers_with_same_question FROM PUBLIC;
COMMENT ON FUNCTION ledgers_with_same_question IS
    'The ledgers of other destinations that ask this one''s question about the same query and source, or will with '
    'their next build.';
GRANT EXECUTE ON FUNCTION ledgers_with_same_question TO waybill_api;

CREATE OR REPLACE FUNCTION share_ledger_question(destination uuid, with_other uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET question = same.question, question_about = about
    FROM ledgers_with_same_question(destination) AS same
    WHERE id = ledger AND destination_id = with_other
$$;
REVOKE ALL ON FUNCTION share_ledger_question FROM PUBLIC;
COMMENT ON FUNCTION share_ledger_question IS
    'Lets one of those destinations ask the question now, so that it can be answered.';
GRANT EXECUTE ON FUNCTION share_ledger_question TO waybill_api;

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
        'withdrawn', (
            SELECT count(DISTINCT key)
            FROM unnest(batches) AS batch,
                 LATERAL (
                     SELECT * FROM withdrawn_rows WHERE upper(owed_by) > batch.id AND owed_by @> batch.id OFFSET 0
                 ) AS gone
            WHERE batch.record_id = (SELECT record_id FROM row_batches WHERE id = gone.batch_id)
        ),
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
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';

CREATE OR REPLACE FUNCTION amounts_between(batch bigint, first integer, until integer)
RETURNS TABLE (currency text, decimals integer, rows integer, amount numeric) LANGUAGE sql STABLE AS $$
    SELECT currency, decimals, rows, amount
    FROM row_sums
    WHERE batch_id = batch AND chunk >= (first + 1023) >> 10 AND chunk < until >> 10
    UNION ALL
    SELECT currency, scale(amount), 1, amount
    FROM row_amounts
    WHERE batch_id = batch AND position >= first AND position < least(until, (first + 1023) & ~1023)
    UNION ALL
    SELECT currency, scale(amount), 1, amount
    FROM row_amounts
    WHERE batch_id = batch AND position >= greatest(until & ~1023, (first + 1023) & ~1023) AND position < until
    OFFSET 0
$$;
REVOKE ALL ON FUNCTION amounts_between FROM PUBLIC;
COMMENT ON FUNCTION amounts_between IS
    'Terms that add up to the amounts at a range of positions: the stored sums of the whole chunks in it, and the '
    'single amounts before and after them.';

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS TABLE (sums jsonb) LANGUAGE sql STABLE AS $$
    -- The rows of each file in each batch, with the verdict on those that no answer names.
    WITH file AS MATERIALIZED (
        SELECT batch.id AS batch_id, batch.query, bounds.*, tied.parts, said.*,
               answers.pending_rows > 0 AS has_pending_rows,
               -- Reading all rows in their order is then cheaper than looking up each one that is named.
               coalesce(said.unnamed IS NULL AND answers.accepted_rows * 4 > answers.total_rows, false) AS names_many
        FROM unnest(senders) AS sender
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = sender.id OFFSET 0) AS answers ON true
        CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS tied
        CROSS JOIN LATERAL (
            SELECT is_clear AND answers.result <> 'refused' AS is_judged_by_row,
                   CASE
                       WHEN NOT is_clear THEN NULL
                       WHEN answers.result = 'refused' THEN 'refused'
                       WHEN NOT answers.accepts_the_rest THEN NULL
                       WHEN answers.refused_rows = 0 THEN 'accepted'
                       WHEN NOT EXISTS (SELECT FROM refused_rows_in_ledger(sender.id) WHERE record_id IS NULL)
                           THEN 'accepted'
                   END AS unnamed
            FROM coalesce(NOT answers.is_disputed AND answers.disputed_rows = 0, false) AS is_clear
            OFFSET 0
        ) AS said
        CROSS JOIN rows_in_file_of(sender) AS carried
        CROSS JOIN LATERAL (
            SELECT id, built_at, rows_read, (SELECT query FROM row_records WHERE id = record_id)
            FROM row_batches
            WHERE id = carried.batch_id
            OFFSET 0
        ) AS batch
        CROSS JOIN LATERAL (
            SELECT lower(carried.positions) AS first, coalesce(upper(carried.positions), batch.rows_read) AS until
        ) AS bounds
        WHERE batch.built_at IS NOT NULL AND bounds.first < bounds.until
    ),
    -- The rows whose verdict may differ from that of their file's unnamed rows.
    named AS (
        SELECT file.batch_id, file.query, own.position, own.currency, own.amount,
               -- This is verdict_of_row, without reading the job's answers again for each row.
               max(coalesce(
                   (
                       SELECT nullif(result, CASE WHEN NOT has_pending_rows THEN 'received' END)
                       FROM findings_about(own.key)
                       WHERE part_id + 0 = ANY (parts) AND NOT is_group
                       ORDER BY severity(result) DESC LIMIT 1
                   ),
                   unnamed
               )) AS verdict,
               count(*) FILTER (WHERE unnamed = 'accepted') AS accepting_files
        FROM file
        CROSS JOIN LATERAL (
            SELECT *
            FROM row_amounts
            WHERE names_many AND batch_id = file.batch_id AND position >= first AND position < until
            UNION ALL
            SELECT found.*
            FROM (
                SELECT DISTINCT row_digest
                FROM unnest(parts) AS tied (id), LATERAL (
                    SELECT row_digest FROM answer_rows WHERE part_id = tied.id AND result <> 'accepted'
                    UNION ALL
                    SELECT row_digest FROM answer_rows WHERE unnamed IS NULL AND part_id = tied.id
                    OFFSET 0
                ) AS said
                WHERE NOT names_many
            ) AS finding
            CROSS JOIN LATERAL (
                SELECT position FROM row_entries
                WHERE key = row_digest AND is_current AND batch_id + 0 = file.batch_id
                UNION ALL
                SELECT position FROM row_entries
                WHERE key = row_digest AND NOT is_current AND batch_id + 0 = file.batch_id
                OFFSET 0
            ) AS entry
            CROSS JOIN LATERAL (
                SELECT * FROM row_amounts WHERE batch_id = file.batch_id AND position = entry.position OFFSET 0
            ) AS found
            WHERE entry.position >= first AND entry.position < until
            OFFSET 0
        ) AS own
        WHERE is_judged_by_row
        GROUP BY file.batch_id, file.query, own.position, own.currency, own.amount
    ),
    -- Several files of a set can have the same row. It counts once, with the worst of their verdicts. So this walks
    -- through each batch, and counts the files that include each position at which a file begins or ends, or a row is
    -- named.
    point AS MATERIALIZED (
        SELECT batch_id, query, position, currency, amount, verdict, step = 0 AS is_named,
               lead(position) OVER (PARTITION BY batch_id, step = 0 ORDER BY position) AS until,
               sum(step) OVER walk > 0 AS is_sent,
               CASE
                   WHEN sum(step) FILTER (WHERE unnamed = 'refused') OVER walk > 0 THEN 'refused'
                   WHEN sum(step) FILTER (WHERE unnamed = 'accepted') OVER walk > 0 THEN 'accepted'
               END AS unnamed,
               sum(step) FILTER (WHERE unnamed = 'accepted') OVER walk > accepting_files AS is_accepted_unnamed
        FROM (
            SELECT batch_id, query, position, currency, amount, verdict, accepting_files, 0 AS step, NULL AS unnamed
            FROM named
            UNION ALL
            SELECT batch_id, query, edge.position, NULL, NULL, NULL, NULL, edge.step, unnamed
            FROM file, LATERAL (VALUES (first, 1), (until, -1)) AS edge (position, step)
        ) AS marked
        WINDOW walk AS (PARTITION BY batch_id ORDER BY position)
    ),
    -- All rows are first counted as unnamed. Each named one is then moved to its own verdict.
    term AS (
        SELECT query, unnamed AS verdict, stored.*
        FROM point, amounts_between(batch_id, position, until) AS stored
        WHERE NOT is_named AND is_sent AND position < until
        UNION ALL
        SELECT query, moved.verdict, currency, scale(amount), moved.rows, moved.rows * amount
        FROM point, LATERAL (
            VALUES (unnamed, -1),
                   (greatest(verdict, CASE WHEN unnamed = 'refused' OR is_accepted_unnamed THEN unnamed END), 1)
        ) AS moved (verdict, rows)
        WHERE is_named
    )
    SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]')
    FROM (
        SELECT query, currency, sum(rows) AS rows, sum(amount)::text AS sent,
               (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted,
               (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
        FROM (
            SELECT query, currency, verdict, sum(rows) AS rows, sum(amount) AS amount
            FROM term
            GROUP BY query, currency, verdict, decimals
            HAVING sum(rows) > 0
        ) AS judged
        GROUP BY query, currency
    ) AS total
$$;
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;
COMMENT ON FUNCTION sums_of IS
    'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless '
    'their answers about a file disagree.';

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
                            WHERE record_id = known.id AND is_open AND isempty(public.rows_to_owe_again(one))
                        ) THEN 'on_its_way'
                        WHEN is_missing THEN 'missing'
                        ELSE why
                    END,
                    words, CASE why WHEN 'bad' THEN cause END
             FROM public.owed_rows_in(known.id)
             UNION ALL
             SELECT one.id, 'due', NULL, NULL
             FROM public.row_batches AS one, public.rows_to_owe_again(one) AS positions,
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
REVOKE ALL ON FUNCTION owed_at FROM PUBLIC;
COMMENT ON FUNCTION owed_at IS 'The rows that a destination owes, each with the batch that found it.';

CREATE OR REPLACE FUNCTION describe_ledger_of(destination uuid) RETURNS jsonb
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
REVOKE ALL ON FUNCTION describe_ledger_of FROM PUBLIC;
COMMENT ON FUNCTION describe_ledger_of IS
    'What a destination owes, how far it has delivered, and what its last balance found.';
GRANT EXECUTE ON FUNCTION describe_ledger_of TO waybill_api, waybill_reader, waybill_worker;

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
    FROM status_of_rows(keys)
    LEFT JOIN LATERAL (SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1) AS debt ON true
$$;
REVOKE ALL ON FUNCTION look_up_rows FROM PUBLIC;
COMMENT ON FUNCTION look_up_rows IS 'The status of each of these rows, in their order.';
GRANT EXECUTE ON FUNCTION look_up_rows TO waybill_api;

CREATE OR REPLACE FUNCTION row_findings() RETURNS TABLE (kind text, destination uuid, subject text, why text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp ROWS 10 AS $$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled
        FROM destinations
        WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all')
    )
    SELECT DISTINCT 'rows_to_follow', keyed.id, query, NULL::text
    FROM keyed
    JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
    JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
    WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1)
    UNION ALL
    SELECT 'deletions_unsent', keyed.id, query, NULL
    FROM keyed JOIN row_records ON destination_id = keyed.id AND retired_at IS NULL
    WHERE enabled AND send = 'changes'
    UNION ALL
    SELECT 'no_balance', id, 'ledger', NULL
    FROM keyed
    WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT 'query_unchecked', id, 'next_file', fault
    FROM query_errors()
    JOIN destinations ON id = destination_id
    WHERE enabled AND NOT is_certain
    UNION ALL
    SELECT notes.kind, id, 'last_build', note
    FROM source_notes AS notes
    JOIN destinations ON id = destination_id
    WHERE notes.kind = 'source_in_doubt' AND NOT is_retired(id);
END $$;
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
COMMENT ON FUNCTION row_findings IS
    'What the doctor says about rows and sources, apart from what needs a person, which is in open_concerns.';
GRANT EXECUTE ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION unknown_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT one
        FROM unnest(keys) AS one
        WHERE (SELECT true FROM row_entries WHERE key = one AND is_current) IS NULL
          AND (SELECT true FROM row_debts WHERE key = one) IS NULL
          AND (SELECT true FROM withdrawn_rows WHERE key = one) IS NULL
    )
$$;
REVOKE ALL ON FUNCTION unknown_rows FROM PUBLIC;
COMMENT ON FUNCTION unknown_rows IS 'Those of these rows that are neither in the ledger, nor owed or withdrawn.';
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION reopen_refusals(batch row_batches) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    refused export_jobs;
BEGIN
    FOR refused IN
        SELECT (job).*
        FROM jobs_with_batch(batch)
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
REVOKE ALL ON FUNCTION reopen_refusals FROM PUBLIC;
COMMENT ON FUNCTION reopen_refusals IS
    'Opens the problem of a refusal again, once the newer version that had taken the place of a refused row has not '
    'arrived.';

CREATE OR REPLACE FUNCTION choose_current(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    revived bigint[];
BEGIN
    UPDATE row_entries AS entry
    SET is_current = false
    WHERE key = ANY (keys)
      AND is_current
      AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM active_entries_of_row(entry.key));
    WITH chosen AS (
        UPDATE row_entries
        SET is_current = true
        WHERE ctid = ANY (ARRAY(
            SELECT (
                SELECT ctid
                FROM row_entries
                WHERE key = one AND NOT is_current AND batch_id + 0 = (SELECT max(batch_id)
                FROM active_entries_of_row(one))
            )
            FROM unnest(keys) AS one
        ))
        RETURNING batch_id
    )
    SELECT array_agg(DISTINCT batch_id)
    INTO revived
    FROM chosen;
    PERFORM reopen_refusals(batch) FROM row_batches AS batch WHERE id = ANY (revived);
END $$;
REVOKE ALL ON FUNCTION choose_current FROM PUBLIC;
COMMENT ON FUNCTION choose_current IS
    'Makes the latest entry of each row that is neither returned nor released its current one.';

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
    -- The rows of a file that an approver has refused are compared with those of the next one.
    IF NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at IS NOT NULL)
       AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE id = batch.job_id AND is_refused(job))
       AND NOT is_batch_of_piece(batch)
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
    PERFORM link_owed_rows(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
REVOKE ALL ON FUNCTION apply_row_batch FROM PUBLIC;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';

CREATE OR REPLACE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := status_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM rewind_watermark(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open,
        covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;
COMMENT ON FUNCTION review_row_batch IS
    'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send '
    'from the kept file.';

CREATE OR REPLACE FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false)
        FROM export_jobs AS job, rows_in_file_of(job)
        WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
REVOKE ALL ON FUNCTION reopen_rows FROM PUBLIC;
COMMENT ON FUNCTION reopen_rows IS
    'Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived '
    'count again at once.';

CREATE OR REPLACE FUNCTION update_owed_rows(of_record integer) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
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
    FOR paying IN SELECT * FROM batches_delivering_owed_rows(of_record) LOOP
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
    PERFORM report_stuck_owed_rows(of_record);
    RETURN false;
END $$;
REVOKE ALL ON FUNCTION update_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION update_owed_rows IS
    'Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must '
    'repeat the call.';

CREATE OR REPLACE FUNCTION note_search_terms(of_batch bigint, columns text[], terms uuid[], keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
BEGIN
    UPDATE row_records
    SET searchable_since = (
        SELECT jsonb_object_agg(name, coalesce(searchable_since -> name, to_jsonb(own.began_at)))
        FROM unnest(columns) AS name
    )
    WHERE id = own.record_id AND (searchable_since ?& columns AND searchable_since - columns = '{}') IS NOT TRUE;
    -- A build and a balance may insert the same terms at once. In the same order, they cannot deadlock.
    INSERT INTO row_search_terms (term, key)
    SELECT * FROM unnest(terms, keys) ORDER BY 1, 2
    ON CONFLICT DO NOTHING;
END $$;
REVOKE ALL ON FUNCTION note_search_terms FROM PUBLIC;
COMMENT ON FUNCTION note_search_terms IS
    'Records the values by which rows can be found, and since when each of these columns is recorded.';
GRANT EXECUTE ON FUNCTION note_search_terms TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION rows_with_terms(terms uuid[]) RETURNS TABLE (term uuid, key uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT wanted, found.key
    FROM unnest(terms) AS wanted, LATERAL (SELECT key FROM row_search_terms WHERE term = wanted LIMIT 100) AS found
$$;
REVOKE ALL ON FUNCTION rows_with_terms FROM PUBLIC;
COMMENT ON FUNCTION rows_with_terms IS 'Up to a hundred rows for each of these search terms.';
GRANT EXECUTE ON FUNCTION rows_with_terms TO waybill_api;

CREATE OR REPLACE FUNCTION batches_with_row(digest uuid) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM (
        SELECT batch_id FROM entries_of_row(digest)
        UNION
        SELECT batch_id FROM row_debts WHERE key = batches_with_row.digest
        UNION
        SELECT batch_id FROM withdrawn_rows WHERE key = digest
    ) AS found, LATERAL (SELECT * FROM row_batches WHERE id = found.batch_id OFFSET 0) AS batch;
END $$;
REVOKE ALL ON FUNCTION batches_with_row FROM PUBLIC;
COMMENT ON FUNCTION batches_with_row IS 'The batches that have taken a row, or that found it and left it unsent.';
GRANT EXECUTE ON FUNCTION batches_with_row TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION mark_rows_to_send_again(of_record integer, keys uuid[], person text, why text) RETURNS integer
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
    DELETE FROM row_debts AS debt USING batches_delivering_owed_rows(of_record)
    WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    DELETE FROM changed_rows WHERE key = ANY (keys);
    PERFORM make_due(keys);
    PERFORM CASE
        WHEN filters_sent_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests)
        ELSE rewind_watermark(batch)
    END
    FROM (
        SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
        FROM unnest(keys) AS one, LATERAL (SELECT *
        FROM active_entries_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder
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
    WHERE NOT installation_in_recovery_mode();
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
REVOKE ALL ON FUNCTION mark_rows_to_send_again FROM PUBLIC;
COMMENT ON FUNCTION mark_rows_to_send_again IS
    'Lets rows be sent again, by a person''s decision, and returns how many counted as already sent.';
GRANT EXECUTE ON FUNCTION mark_rows_to_send_again TO waybill_api;

CREATE OR REPLACE FUNCTION send_refused_rows_again(
    tenant uuid, of_job uuid, person text, why text, selected uuid[] DEFAULT NULL, OUT outcome text,
    OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    standing job_answers;
    label_doubt text;
BEGIN
    -- No build takes a row, and no answer changes one, between the choice of the rows and their release.
    PERFORM FROM row_records WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO standing FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record FROM refused_rows_in_ledger(job.id)
    WHERE selected IS NULL OR row_digest IN (SELECT unnest(selected));
    label_doubt := doubt_about_labels(job);
    outcome := CASE
        WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
        WHEN standing.result = 'refused' THEN 'WhollyRefused'
        WHEN standing.is_disputed THEN 'Disputed'
        WHEN EXISTS (SELECT FROM refused_rows_in_ledger(job.id) WHERE NOT filters_sent_rows(record_id)) THEN 'SendsAll'
        WHEN released = 0 THEN 'NothingToRelease'
        WHEN job.status <> 'Completed' THEN 'NotCompleted'
        WHEN label_doubt IS NOT NULL THEN label_doubt
        -- The rows may have been released, and have left again, in the lost time.
        WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss'
        ELSE 'Released'
    END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM mark_rows_to_send_again(record_id, digests, person, why)
        FROM (
            SELECT record_id, array_agg(row_digest) AS digests
            FROM refused_rows_in_ledger(job.id)
            WHERE is_current AND NOT is_disputed AND (selected IS NULL OR row_digest IN (SELECT unnest(selected)))
            GROUP BY record_id
        ) AS one;
    END IF;
END $$;
REVOKE ALL ON FUNCTION send_refused_rows_again FROM PUBLIC;
COMMENT ON FUNCTION send_refused_rows_again IS
    'Marks the refused rows of this job, or the selected ones, for resending. If person is null, it only counts them.';
GRANT EXECUTE ON FUNCTION send_refused_rows_again TO waybill_api;

CREATE OR REPLACE FUNCTION cancel_sending_again(job export_jobs, keys uuid[], accepted_times timestamptz[]) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.row_entries AS entry
    SET released_by = NULL, is_current = true
    WHERE ctid = ANY (ARRAY(
        SELECT found.ctid
        FROM unnest(keys, accepted_times) AS one (key, accepted_at), public.rows_in_file_of(job) AS carried,
             LATERAL (SELECT ctid, * FROM public.row_entries WHERE key = one.key AND NOT is_current OFFSET 0) AS found
        WHERE found.batch_id = carried.batch_id
          AND found.position <@ carried.positions
          AND (SELECT built_at FROM public.row_batches WHERE id = found.released_by) < accepted_at
    ))
      AND NOT EXISTS (
          SELECT FROM public.entries_of_row(entry.key) AS other
          WHERE other.is_current OR other.batch_id > entry.batch_id
      );
    PERFORM link_owed_rows(batch.record_id, keys)
    FROM public.rows_in_file_of(job)
    JOIN public.row_batches AS batch ON batch.id = batch_id
    WHERE FOUND;
END $$;
REVOKE ALL ON FUNCTION cancel_sending_again FROM PUBLIC;
COMMENT ON FUNCTION cancel_sending_again IS
    'Takes back the releases of these rows from before each of these times, unless a build has taken the row.';

CREATE OR REPLACE FUNCTION send_unconfirmed_rows_again(named uuid, person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    RETURN (
        SELECT coalesce(sum(mark_rows_to_send_again(record_id, keys, person, why)), 0)
        FROM (
            SELECT (SELECT record_id FROM row_batches WHERE id = batch_id), array_agg(key) AS keys
            FROM (SELECT * FROM unconfirmed_entries(own) LIMIT 16384) AS entry
            GROUP BY batch_id
        ) AS chosen
        WHERE NOT set_can_be_completed(set_of(own))
    );
END $$;
REVOKE ALL ON FUNCTION send_unconfirmed_rows_again FROM PUBLIC;
COMMENT ON FUNCTION send_unconfirmed_rows_again IS
    'Marks some unconfirmed rows of a set that was given up for resending. It is called until it returns 0.';
GRANT EXECUTE ON FUNCTION send_unconfirmed_rows_again TO waybill_api;

CREATE OR REPLACE FUNCTION row_in_file(
    of_job uuid, wanted uuid, OUT query text, OUT amount text, OUT currency text, OUT is_skipped boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    SELECT (
               SELECT known.query
               FROM row_records AS known
               WHERE id = (SELECT record_id FROM row_batches WHERE id = entry.batch_id)
           ),
           sent.amount, sent.currency, CASE WHEN NOT entry.is_current
               THEN (delivery_of_sent_row(wanted)).kind = 'skip' END
    INTO query, amount, currency, is_skipped
    FROM (SELECT * FROM entries_of_row(wanted) OFFSET 0) AS entry
    JOIN rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = of_job)) AS carried
        ON carried.batch_id = entry.batch_id AND entry.position <@ carried.positions
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
    ) AS sent ON true
    LIMIT 1;
END $$;
REVOKE ALL ON FUNCTION row_in_file FROM PUBLIC;
COMMENT ON FUNCTION row_in_file IS
    'The query of a row, and the amount that it had in a job''s file. All are null if the file did not have the row.';
GRANT EXECUTE ON FUNCTION row_in_file TO waybill_api;

CREATE OR REPLACE FUNCTION invalid_rows_of(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_object('id', owed.key, 'query', query, 'key', words, 'cause', cause)
                ORDER BY length(words::text), words
            ),
            '[]'
        )
        FROM (
            SELECT DISTINCT one.key, (SELECT query FROM row_records WHERE id = batch.record_id)
            FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS batch, rows_owed_by(batch) AS one
            WHERE one.why = 'bad' AND one.needs_person
        ) AS owed, LATERAL (SELECT words, cause FROM row_debts WHERE key = owed.key LIMIT 1) AS debt
    );
END $$;
REVOKE ALL ON FUNCTION invalid_rows_of FROM PUBLIC;
COMMENT ON FUNCTION invalid_rows_of IS 'The rows that a job''s delivery owes because its builder fails on them.';
GRANT EXECUTE ON FUNCTION invalid_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION describe_row(wanted uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN jsonb_build_object(
        'record', (SELECT record_id FROM batches_with_row(wanted) LIMIT 1),
        'is_withdrawn', (SELECT true FROM withdrawn_rows WHERE key = wanted) IS NOT NULL,
        'owed', (
            SELECT jsonb_build_object(
                'why', CASE WHEN is_missing THEN 'missing' ELSE why END,
                'cause', CASE why WHEN 'bad' THEN cause END,
                'job', job_id,
                'found_at', began_at
            )
            FROM row_debts AS debt, LATERAL (SELECT * FROM row_batches WHERE id = debt.batch_id OFFSET 0) AS origin
            WHERE key = wanted AND carried_by IS NULL
        ),
        'findings', ARRAY(
            SELECT jsonb_build_object(
                'at', answer.listed_at,
                'job', part.job_id,
                'answer', answer.id,
                'answer_name', answer.name,
                'reader', answer.reader,
                'result', said.result,
                'code', said.code,
                'reason', said.reason,
                'is_return', part.returned_at IS NOT NULL
            )
            FROM findings_about(wanted) AS said,
                 LATERAL (SELECT * FROM answer_parts WHERE id = said.part_id OFFSET 0) AS part,
                 LATERAL (SELECT * FROM answers WHERE id = part.answer_id OFFSET 0) AS answer
            WHERE NOT said.is_group AND part.job_id IS NOT NULL AND answer.outcome = 'read'
            ORDER BY answer.listed_at, said.number LIMIT 200
        )
    );
END $$;
REVOKE ALL ON FUNCTION describe_row FROM PUBLIC;
COMMENT ON FUNCTION describe_row IS
    'The ledger that knows a row, why the row is owed if it is, and what each answer of the partner says about it.';
GRANT EXECUTE ON FUNCTION describe_row TO waybill_api;

CREATE OR REPLACE FUNCTION refused_entries(of_job uuid, is_whole boolean) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    carried record;
BEGIN
    IF NOT is_whole THEN
        RETURN QUERY
        SELECT entry.* FROM refused_rows_in_ledger(of_job) AS refused,
             LATERAL (SELECT * FROM row_entries WHERE key = row_digest AND is_current LIMIT 1) AS entry
        WHERE refused.is_current AND NOT is_disputed AND filters_sent_rows(record_id);
        RETURN;
    END IF;
    FOR carried IN
        -- A set's summary counts as having all rows that it has read.
        -- The partner may have accepted those in the files that hold them.
        SELECT batch.id,
               one.positions - (
                   SELECT coalesce(range_agg(other.positions), '{}')
                   FROM jobs_with_batch(batch) AS other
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
        FROM rows_in_file_of(own) AS one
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
REVOKE ALL ON FUNCTION refused_entries FROM PUBLIC;
COMMENT ON FUNCTION refused_entries IS
    'The refused rows of one file that still count as sent. is_whole says that the partner has refused the file, and '
    'not single rows.';
GRANT EXECUTE ON FUNCTION refused_entries TO waybill_api;

CREATE OR REPLACE FUNCTION has_decided_rows(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN partner_has_refused(own) AND EXISTS (
        SELECT FROM rows_in_file_of(own) AS carried,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = carried.batch_id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE NOT is_current
          AND filters_sent_rows((SELECT record_id FROM row_batches WHERE id = carried.batch_id))
          AND (released_by IS NOT NULL OR (delivery_of_sent_row(key)).kind = 'skip')
    );
END $$;
REVOKE ALL ON FUNCTION has_decided_rows FROM PUBLIC;
COMMENT ON FUNCTION has_decided_rows IS
    'True if the partner has refused a job''s file, and a person has retried or skipped one of its rows.';
GRANT EXECUTE ON FUNCTION has_decided_rows TO waybill_api;

CREATE OR REPLACE FUNCTION write_off_refused_rows(of_job uuid, is_whole boolean, selected uuid[], person text, why text)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    refused record;
    skip bigint;
    written_off bigint := 0;
BEGIN
    -- No person retries a row, and no answer changes one, between the choice of the rows and their write-off.
    PERFORM FROM row_records
    WHERE destination_id = (SELECT destination_id FROM export_jobs WHERE id = of_job)
    ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    FOR refused IN
        SELECT batch_id, array_agg(key) AS keys, array_agg(digest) AS digests, count(*)::integer
        FROM refused_entries(of_job, is_whole)
        WHERE (key IN (SELECT unnest(selected))) IS TRUE
        GROUP BY batch_id
    LOOP
        INSERT INTO row_batches (
            record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest
        )
        SELECT record_id, 'skip', person, why, send, clock_timestamp(), false, refused.count, refused.count, since,
               scope_digest
        FROM row_batches
        WHERE id = refused.batch_id
        RETURNING id
        INTO skip;
        UPDATE row_entries SET is_current = false WHERE key = ANY (refused.keys) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = refused.batch_id;
        INSERT INTO row_entries (key, digest, batch_id, position)
        SELECT key, digest, skip, place - 1
        FROM unnest(refused.keys, refused.digests) WITH ORDINALITY AS one (key, digest, place);
        PERFORM note_write_off(skip, int4multirange(int4range(0, refused.count)), person, why);
        written_off := written_off + refused.count;
    END LOOP;
    RETURN written_off;
END $$;
REVOKE ALL ON FUNCTION write_off_refused_rows FROM PUBLIC;
COMMENT ON FUNCTION write_off_refused_rows IS
    'Writes off those of the selected rows whose refusal in a job''s file still needs a decision, and counts them.';
GRANT EXECUTE ON FUNCTION write_off_refused_rows TO waybill_api;

CREATE OR REPLACE FUNCTION rows_at_stake(of_job uuid, is_refused_whole boolean, with_unsent boolean, selected uuid[])
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint, ids uuid[])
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
                 FROM (SELECT (status_of_batch(batch)).held - arrived_rows(batch) AS waiting OFFSET 0) AS file,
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
        SELECT 'unconfirmed', (SELECT record_id FROM row_batches WHERE id = entry.batch_id), entry.key, amount,
               sent.currency
        FROM unconfirmed_entries(own) AS entry
        LEFT JOIN LATERAL (
            SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
        ) AS sent ON true
        WHERE with_unsent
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
           sum(amount)::text, bit_xor(uuid_hash_extended(key, 0)), array_agg(key) FILTER (WHERE selected IS NOT NULL)
    FROM found
    WHERE selected IS NULL OR key IN (SELECT unnest(selected))
    GROUP BY found.kind, record_id, found.currency
    ORDER BY 1, 2, 3;
END $$;
REVOKE ALL ON FUNCTION rows_at_stake FROM PUBLIC;
COMMENT ON FUNCTION rows_at_stake IS
    'Counts and sums the rows of a file that are refused and not written off, and those of its delivery that are due, '
    'held, stuck, carried by a later file, or unconfirmed in an incomplete set. With a selection, it considers only '
    'those rows, and lists them.';
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION rows_in_ledgers(destination uuid)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT one.kind, known.query, currency, sum(count)::bigint, sum(total)::text, 0::bigint
    FROM row_records AS known,
         LATERAL (
             SELECT 'written_off' AS kind, NULL AS currency,
                    written_off_rows(known.id) + (SELECT count(*) FROM owed_rows_in(known.id)
                    WHERE why = 'held') AS count,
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
                          WHERE position <@ (SELECT (status_of_batch(batch)).held)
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
          AND why_ledger_waits(own) = nullif(why_rows_wait(destination), 'purged')
          AND ledger_to_resume(own) IS NULL
    )
      AND count > 0
    GROUP BY 1, 2, 3
    ORDER BY 1, 2, 3
$$;
REVOKE ALL ON FUNCTION rows_in_ledgers FROM PUBLIC;
COMMENT ON FUNCTION rows_in_ledgers IS
    'Counts and sums the rows that a destination would forget if its open question were answered with no.';
GRANT EXECUTE ON FUNCTION rows_in_ledgers TO waybill_api;

CREATE OR REPLACE FUNCTION status_of_rows(keys uuid[])
RETURNS TABLE (place bigint, standing text, digest bigint, built_at timestamptz, job uuid, created_by text)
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
               creation_limit(batch) AS created_by,
               coalesce(carrier.positions, '{[0,)}') AS positions, answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted'
                   AND NOT answers.accepts_the_rest
                   AND (
                       answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0
                   ) AS has_unnamed_refusals,
               CASE
                   WHEN answers.result IN ('partly_accepted', 'refused')
                       THEN refusals_are_written_off((carrier.job).id)
               END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN is_unconfirmed_member(carrier.job) THEN 'in_doubt'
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
            SELECT one.*, outcome_of_rows(one.job) AS fate FROM jobs_with_batch(batch) AS one OFFSET 0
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
           found.digest, part.built_at, part.job, part.created_by COLLATE "default"
    FROM found
    LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
REVOKE ALL ON FUNCTION status_of_rows FROM PUBLIC;
COMMENT ON FUNCTION status_of_rows IS
    'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the '
    'row.';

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
    ELSIF installation_in_recovery_mode() OR (named IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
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
              SELECT FROM rows_in_file_of(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id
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
        IF update_owed_rows(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL
           AND (asked #> ARRAY[known.query, 'covers'])::boolean
           AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND may_read_purged_rows(known, scope)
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
            covers_until, counts_debts, period_end, max_rows, reads_since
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
               END,
               CASE WHEN named IS NOT NULL AND known.send <> 'all' THEN clock_timestamp() - keep_rows(known.id) / 4 END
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
                    WHERE batch.counts_debts
                      AND batch.repeats IS NULL
                      AND (
                          EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND has_debts)
                          OR withdrawn_since(known.id, scope) IS NOT NULL
                      )
                ),
                'notes_rereads', batch.reads_since IS NOT NULL,
                'bad_rows', (SELECT count(*) FROM owed_rows_in(known.id) AS debt
                             WHERE needs_person AND debt.why = 'bad'),
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
REVOKE ALL ON FUNCTION begin_rows FROM PUBLIC;
COMMENT ON FUNCTION begin_rows IS
    'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a '
    'person''s skip. After Again, the caller repeats the call.';
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION classify_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(now))
        FROM public.row_batches AS batch, public.status_of_batch(batch) AS now
        WHERE record_id = of_record AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            WHEN (SELECT owed_row_is_blocked(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
            WHEN latest.batch_id IS NULL THEN 'new'
            WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
            WHEN rule <> 'once'
                AND latest.digest IS DISTINCT FROM one.digest
                AND NOT (
                    rule = 'changes'
                    AND latest.batch_id IN (SELECT id FROM row_batches WHERE record_id = of_record AND has_returns)
                    AND was_returned(one.key, latest.batch_id)
                ) THEN 'changed'
            ELSE 'sent'
        END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (
            SELECT batch_id, digest
            FROM public.active_entries_of_row(one.key) AS entry
            WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
            ORDER BY batch_id DESC LIMIT 1
        ) AS latest ON true
        ORDER BY place
    );
END $$;
REVOKE ALL ON FUNCTION classify_rows FROM PUBLIC;
COMMENT ON FUNCTION classify_rows IS
    'How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).';
GRANT EXECUTE ON FUNCTION classify_rows TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION classify_offered_rows(own row_batches, keys uuid[], digests bigint[])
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
               AND public.was_returned(one.key, entry.batch_id)
               THEN NULL
               WHEN (SELECT public.owed_row_is_blocked(debt, one.digest) FROM public.row_debts AS debt
               WHERE debt.key = one.key)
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
REVOKE ALL ON FUNCTION classify_offered_rows FROM PUBLIC;
COMMENT ON FUNCTION classify_offered_rows IS
    'Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.';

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
          AND covers_batch(own, other)
    );
END $$;
REVOKE ALL ON FUNCTION files_within FROM PUBLIC;
COMMENT ON FUNCTION files_within IS 'The unsettled batches whose rows the query of this one should return too.';

CREATE OR REPLACE FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[], too_old uuid[] DEFAULT '{}')
RETURNS integer[]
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
    takes_all_new := own.repeats IS NULL AND own.max_rows IS NULL AND too_old = '{}'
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
            FROM classify_offered_rows(own, keys, digests)
            WHERE verdict IS NOT NULL AND (verdict = 'hold' OR key NOT IN (SELECT unnest(too_old)))
        ) AS judged;
        PERFORM add_owed_rows(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true)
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
    PERFORM mark_owed_rows_seen(own, keys, digests) WHERE is_in_debt;
    PERFORM end_withdrawals(own.record_id, keys) WHERE own.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the '
    'batch takes no more. It leaves out too_old, the result of report_old_rows.';
GRANT EXECUTE ON FUNCTION take_rows TO waybill_worker;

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
        PERFORM withdraw_unseen_rows(own);
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts
        SET is_missing = true
        WHERE ctid = ANY (ARRAY(
            SELECT ctid
            FROM row_debts
            WHERE batch_id = ANY (ARRAY(
                SELECT id
                FROM row_batches AS origin
                WHERE record_id = own.record_id AND has_debts AND covers_batch(own, origin)
            ))
              AND seen_by < named
              AND carried_by IS NULL
              AND NOT is_missing
              AND why NOT IN ('late', 'unsure')
            LIMIT 250000
        ));
    END IF;
    PERFORM report_stuck_owed_rows(own.record_id);
    PERFORM note_write_off(named, int4multirange(int4range(0, read)), own.decided_by, own.reason)
    WHERE own.kind = 'skip';
    RETURN own.id IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION finish_rows FROM PUBLIC;
COMMENT ON FUNCTION finish_rows IS
    'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or '
    'some were lost.';
GRANT EXECUTE ON FUNCTION finish_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION skip_run(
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
REVOKE ALL ON FUNCTION skip_run FROM PUBLIC;
COMMENT ON FUNCTION skip_run IS
    'Makes a run no longer due, for hosts of every release. False if the schedule has moved, or the caller''s version '
    'is not in force.';
GRANT EXECUTE ON FUNCTION skip_run TO waybill_recovery;

CREATE OR REPLACE FUNCTION clear_clashes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION clear_clashes FROM PUBLIC;
COMMENT ON FUNCTION clear_clashes IS
    'Another version may name its files differently, so the runs that are still to come are judged again.';

CREATE OR REPLACE FUNCTION mark_open_periods_uncertain() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    doubt text := '; a person may have sent it in the time that a restore has lost, so ask the partner';
BEGIN
    UPDATE open_periods SET why = replace(why, doubt, '') || doubt WHERE chain = NEW.chain AND closed_at IS NULL;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION mark_open_periods_uncertain FROM PUBLIC;
COMMENT ON FUNCTION mark_open_periods_uncertain IS
    'When a schedule is resumed after a restore, adds to its open periods that they may have been sent.';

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
        IF installation_in_recovery_mode()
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
REVOKE ALL ON FUNCTION close_period FROM PUBLIC;
COMMENT ON FUNCTION close_period IS
    'Records a person''s decision about an open period: it gets this job, or none if the job is null.';
GRANT EXECUTE ON FUNCTION close_period TO waybill_api;

REVOKE EXECUTE ON FUNCTION bind_replacement_to_queries() FROM PUBLIC;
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
REVOKE ALL ON FUNCTION bind_replacement_to_queries FROM PUBLIC;
COMMENT ON FUNCTION bind_replacement_to_queries IS
    'Gives the replacement of a scheduled job its queries. A standing order repeats those of the job before it.';

CREATE OR REPLACE FUNCTION sync_schedules(destination uuid, definitions jsonb) RETURNS void LANGUAGE plpgsql AS $$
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
               CASE WHEN may_have_lost_rules(destination) THEN 0 ELSE system END, timeline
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
REVOKE ALL ON FUNCTION sync_schedules FROM PUBLIC;
COMMENT ON FUNCTION sync_schedules IS
    'Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits. A '
    'retired destination gets them when it is resumed.';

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
    IF installation_in_recovery_mode()
        OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true) THEN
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
REVOKE ALL ON FUNCTION run_schedule_now FROM PUBLIC;
COMMENT ON FUNCTION run_schedule_now IS
    'Ends a schedule''s current period early and creates its job, so that the next run starts where this one ends.';
GRANT EXECUTE ON FUNCTION run_schedule_now TO waybill_api;

CREATE OR REPLACE FUNCTION is_discarded(member export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.export_jobs AS rebuild
        WHERE rebuild.tenant_id = member.tenant_id
          AND rebuild.delivery_key = public.owed_key(member)
          AND rebuild.builds_anew
          AND rebuild.created_at > member.created_at
    );
END $$;
REVOKE ALL ON FUNCTION is_discarded FROM PUBLIC;
COMMENT ON FUNCTION is_discarded IS
    'True of a canceled member whose set was not approved, and has since been built again with new members.';
GRANT EXECUTE ON FUNCTION is_discarded TO PUBLIC;

CREATE OR REPLACE FUNCTION members_of(of_set uuid) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.export_jobs AS member
    WHERE member_of = of_set
      AND replaces_job_id IS NULL
      AND CASE WHEN status = 'Canceled' THEN NOT public.is_discarded(member) ELSE true END
$$;
REVOKE ALL ON FUNCTION members_of FROM PUBLIC;
COMMENT ON FUNCTION members_of IS 'The original job of each file of a set, apart from the last file.';
GRANT EXECUTE ON FUNCTION members_of TO PUBLIC;

CREATE OR REPLACE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.member_of IS NOT NULL AND job.status <> 'Canceled' THEN
        RETURN job.member_of;
    END IF;
    RETURN (SELECT member_of FROM public.members_of(coalesce(job.member_of, job.replaces_job_id, job.id)) LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION set_of FROM PUBLIC;
COMMENT ON FUNCTION set_of IS
    'The original job of the set to which this job belongs, as a member or as the set''s own job. Null outside a set.';
GRANT EXECUTE ON FUNCTION set_of TO PUBLIC;

CREATE OR REPLACE FUNCTION jobs_with_keys(tenant uuid, keys text[]) RETURNS SETOF export_jobs
LANGUAGE plpgsql STABLE ROWS 10 SET enable_sort = off AS $$
BEGIN
    RETURN QUERY
    SELECT job.*
    -- The subquery hides the number of keys. PostgreSQL would otherwise plan each call again.
    FROM unnest((SELECT keys)) AS key,
         LATERAL (
             -- As a range, so that only the index on keys has the order.
             SELECT * FROM public.export_jobs WHERE tenant_id = tenant AND delivery_key BETWEEN key AND key
             ORDER BY delivery_key
         ) AS job;
END $$;
REVOKE ALL ON FUNCTION jobs_with_keys FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_keys IS
    'Looks up each of some distinct keys by itself. With ANY, a plan that was made while the tenant had few jobs would '
    'read them all.';
GRANT EXECUTE ON FUNCTION jobs_with_keys TO PUBLIC;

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
        FROM public.members_of(of_set)
        UNION ALL
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE id = of_set
    ) AS original
    ORDER BY 1;
END $$;
REVOKE ALL ON FUNCTION jobs_of_set FROM PUBLIC;
COMMENT ON FUNCTION jobs_of_set IS 'For each file of a set, in order, the job that says how that file stands.';
GRANT EXECUTE ON FUNCTION jobs_of_set TO PUBLIC;

CREATE OR REPLACE FUNCTION add_member(own export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- No key that a person gives has a slash. A set that is built again continues the numbers of its discarded members.
    key text := own.delivery_key || '/'
        || (SELECT count(*) + 1 FROM export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL);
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
REVOKE ALL ON FUNCTION add_member FROM PUBLIC;
COMMENT ON FUNCTION add_member IS 'Creates the job that sends one file of a set.';

CREATE OR REPLACE FUNCTION set_can_be_completed(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_or((job).status <> 'Completed' AND (job).member_of IS NULL)
            AND NOT public.set_has_ended(of_set)
            AND (NOT bool_or((job).status = 'Failed') OR public.set_given_up_by(of_set) IS NULL)
        FROM public.jobs_of_set(of_set)
    );
END $$;
REVOKE ALL ON FUNCTION set_can_be_completed FROM PUBLIC;
COMMENT ON FUNCTION set_can_be_completed IS 'True while the last file of a set has not arrived, and still may.';
GRANT EXECUTE ON FUNCTION set_can_be_completed TO PUBLIC;

CREATE OR REPLACE FUNCTION is_unconfirmed_member(sender export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF sender.member_of IS NULL OR sender.status <> 'Completed' THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
            SELECT FROM jobs_with_keys(sender.tenant_id, ARRAY[owed_key(sender)]) AS last
            WHERE status = 'Completed'
              -- To refuse a manifest, which has no rows of its own, can be to refuse the whole set.
              AND (
                  NOT partner_has_refused(last)
                  OR EXISTS (
                      SELECT FROM kept_files JOIN row_files USING (upload_id)
                      WHERE job_id = last.id AND NOT isempty(positions)
                  )
              )
        )
        AND NOT EXISTS (
            SELECT FROM job_answers WHERE job_id = sender.id AND result IN ('accepted', 'partly_accepted', 'refused')
        )
        AND NOT EXISTS (
            SELECT FROM export_attempt_events
            WHERE job_id = sender.id
              AND detail @? '$.acknowledgments[*] ? (@.says == "accepted" || @.says == "refused")'
        );
END $$;
REVOKE ALL ON FUNCTION is_unconfirmed_member FROM PUBLIC;
COMMENT ON FUNCTION is_unconfirmed_member IS
    'True if a file has arrived that the partner has neither accepted nor refused, and the last file of its set is '
    'missing or is a refused manifest. A partner who waits for the last file has then processed none of its rows.';
GRANT EXECUTE ON FUNCTION is_unconfirmed_member TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION cancel_part(job export_jobs, person text, why text, as_refusal boolean DEFAULT NULL) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    request uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.cancellation_requests (
        tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
        found_delivery_authorized_at, is_refusal
    )
    VALUES (
        job.tenant_id, request, job.id, person, why,
        CASE job.status
            WHEN 'Queued' THEN 'CanceledWhileQueued'
            WHEN 'Running' THEN 'StopRequested'
            ELSE 'AlreadyEnded'
        END,
        job.status, job.attempt_id, job.attempt_count, job.delivery_authorized_at, as_refusal
    );
    IF job.status = 'Queued' THEN
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = job.id;
    ELSIF job.status = 'Running' THEN
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = job.id;
    END IF;
END $$;
REVOKE ALL ON FUNCTION cancel_part FROM PUBLIC;
COMMENT ON FUNCTION cancel_part IS
    'Cancels a member with its set, a piece with its run, or a refused file. The caller holds the job''s lock.';
GRANT EXECUTE ON FUNCTION cancel_part TO PUBLIC;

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
    ELSIF EXISTS (SELECT FROM public.export_jobs AS one WHERE member_of = of_set
        AND public.job_in_recovery_mode(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    PERFORM public.cancel_part(member, person, why) FROM public.export_jobs AS member
    WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL;
    RETURN 'Done';
END $$;
REVOKE ALL ON FUNCTION cancel_members FROM PUBLIC;
COMMENT ON FUNCTION cancel_members IS
    'Cancels all members of a set, or none. The caller holds the lock of the set''s own job.';
GRANT EXECUTE ON FUNCTION cancel_members TO PUBLIC;

CREATE OR REPLACE FUNCTION status_of_piece(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION status_of_piece FROM PUBLIC;
COMMENT ON FUNCTION status_of_piece IS
    'delivered, unknown, under_way, failed (it keeps its rows until a person decides), postponed (its rows go into a '
    'later piece, as when an API was busy) or unsent (given up, replaced or too late).';

CREATE OR REPLACE FUNCTION is_left_to_its_run(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND status_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
REVOKE ALL ON FUNCTION is_left_to_its_run FROM PUBLIC;
COMMENT ON FUNCTION is_left_to_its_run IS
    'True of a failed piece that needs nobody, because its run will send its rows again.';

CREATE OR REPLACE FUNCTION is_batch_of_piece(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION is_batch_of_piece FROM PUBLIC;
COMMENT ON FUNCTION is_batch_of_piece IS
    'True of the batch of a piece. It keeps its entries when its rows return, because they lead to its debts.';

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
        WHERE piece_of = run AND status IN ('Queued', 'Running') AND public.job_in_recovery_mode(one)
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
REVOKE ALL ON FUNCTION cancel_pieces FROM PUBLIC;
COMMENT ON FUNCTION cancel_pieces IS
    'Cancels those pieces of a run that have not left. TooLate says that others have, or may have. The caller holds '
    'the lock of the named job.';
GRANT EXECUTE ON FUNCTION cancel_pieces TO PUBLIC;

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
        PERFORM sync_schedules(destination, '[]');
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
REVOKE ALL ON FUNCTION retire_destination FROM PUBLIC;
COMMENT ON FUNCTION retire_destination IS
    'Retires a destination, and records and returns what is still owed. Its schedules keep their positions.';
GRANT EXECUTE ON FUNCTION retire_destination TO waybill_api;

REVOKE EXECUTE ON FUNCTION end_retirement() FROM PUBLIC;
CREATE OR REPLACE FUNCTION end_retirement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended retirements;
BEGIN
    DELETE FROM retirements WHERE destination_id = NEW.id RETURNING * INTO ended;
    IF FOUND THEN
        UPDATE removed_schedules SET closed = false WHERE chain = ANY (ended.chains);
        PERFORM sync_schedules(NEW.id, ended.schedules);
        PERFORM sync_expected_files(NEW.id, ended.expected);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION end_retirement FROM PUBLIC;
COMMENT ON FUNCTION end_retirement IS
    'Gives a destination that is enabled again its schedules and expected files back. Each schedule goes on where its '
    'last period ended.';

CREATE OR REPLACE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO destination_versions (
        destination_id, digest, revision, query_digest, parameters, description, required_parameters, typed_parameters
    )
    SELECT destination_id, digest, revision, query_digest, parameters, description, required_parameters,
           typed_parameters
    FROM jsonb_populate_record(NULL::destination_versions, version)
    ON CONFLICT DO NOTHING;
    UPDATE destination_versions SET receiver = version ->> 'receiver'
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest' AND receiver IS NULL;
    SELECT * FROM destination_versions
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest';
END;
REVOKE ALL ON FUNCTION add_version FROM PUBLIC;
COMMENT ON FUNCTION add_version IS 'Records a version unless it is known, and returns its row.';

CREATE OR REPLACE FUNCTION describe_signers(version jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT 'signed by ' || string_agg(name, ', ')
            FROM jsonb_array_elements_text(nullif(version -> 'signed_by', 'null')) AS name);
REVOKE ALL ON FUNCTION describe_signers FROM PUBLIC;
COMMENT ON FUNCTION describe_signers IS 'Names the signers of a version as a host presents it. Null if it has none.';
GRANT EXECUTE ON FUNCTION describe_signers TO PUBLIC;

CREATE OR REPLACE FUNCTION activate_version(own_host text, own_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    presented CONSTANT destination_versions := jsonb_populate_record(NULL::destination_versions, version);
    signers CONSTANT text := describe_signers(version);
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
    -- Only a version that takes effect is recorded as signed, so that one which never does cannot lock the others out.
    UPDATE destination_versions
    SET signed_by = presented.signed_by, signed_at = presented.signed_at, signed_list = presented.signed_list
    WHERE destination_id = own.destination_id AND digest = own.digest
      AND presented.signed_at >= coalesce(signed_at, '-infinity');
    IF own.in_force_since IS NOT NULL THEN
        PERFORM sync_receiver(own, own);
        IF presented.signed_by <> coalesce(own.signed_by, '{}') THEN
            PERFORM audit_version(own_host, own.destination_id, 'destination.change', 'the same settings, ' || signers);
        END IF;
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
    -- An unsigned copy of a version must not show the signers of an earlier, signed one. Their time stays, so that
    -- older signed copies are still refused.
    UPDATE destination_versions SET signed_by = NULL
    WHERE destination_id = own.destination_id AND digest = own.digest AND signers IS NULL AND signed_by IS NOT NULL;
    PERFORM sync_receiver(own, former);

    -- The row in destinations keeps the highest revision, so its trigger does not see the schedules of a lower one.
    PERFORM sync_schedules(own.destination_id, version -> 'schedules');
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
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision'
        )) || coalesce('; ' || signers, ''));
    ELSE
        changes := coalesce(describe_changes(former.description, own.description), 'the files were rearranged');
        PERFORM audit_version(own_host, own.destination_id, 'destination.change', concat_ws('; ', changes, signers));
    END IF;
END $$;
REVOKE ALL ON FUNCTION activate_version FROM PUBLIC;
COMMENT ON FUNCTION activate_version IS
    'Makes a version the one in force, and writes what changed to the audit. It returns that text and the schedules '
    'that were removed.';
GRANT EXECUTE ON FUNCTION activate_version TO waybill_worker;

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
        PERFORM audit_version(
            own_host, own.destination_id, 'destination.serve_other_version',
            concat_ws('; ', describe_changes(description, own.description), describe_signers(version))
        )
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
REVOKE ALL ON FUNCTION record_served_version FROM PUBLIC;
COMMENT ON FUNCTION record_served_version IS
    'Records which version a host serves, and forgets hosts that have ended. False if the destination is not '
    'registered.';
GRANT EXECUTE ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION sync_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The backup may be older than the rule, so a counter that appears in recovery mode is not known either.
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, CASE WHEN may_have_lost_rules(NEW.id) THEN 0 ELSE system END, timeline FROM database_history()
    WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;
    PERFORM sync_schedules(NEW.id, NEW.rules -> 'schedules');
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION sync_rules FROM PUBLIC;
COMMENT ON FUNCTION sync_rules IS 'Keeps a row for each schedule and counter that a destination''s rules have.';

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
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN pending_automatic_retry(job) END)));
END $$;
REVOKE ALL ON FUNCTION announce_state FROM PUBLIC;
COMMENT ON FUNCTION announce_state IS 'Writes the event for the state that a job has.';

CREATE OR REPLACE FUNCTION announce_contradiction(
    job uuid, why text, is_refusal boolean, is_news boolean DEFAULT true, judged_status text DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id, about)
    FROM export_jobs,
         jsonb_build_object(
             'status', status, 'delivery_key', delivery_key, 'why', why, 'is_refusal', is_refusal
         ) AS about
    WHERE id = job
      -- A person may have corrected the outcome during the check. A refusal that speaks against Completed would then be
      -- recorded against Failed, and would leave the rows unconfirmed with no way to settle them.
      AND status = coalesce(judged_status, status)
      AND NOT was_misread(job, about)
      AND (
          is_news
          OR NOT EXISTS (
              SELECT FROM events WHERE job_id = job AND type = 'job.contradicted' AND detail @> (about - 'delivery_key')
          )
      );
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION announce_contradiction FROM PUBLIC;
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;

CREATE OR REPLACE FUNCTION state_of_file(facts jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    progress text := facts ->> 'progress';
    ending text := facts ->> 'ending';
    is_given_up boolean := facts -> 'is_given_up';
    is_late boolean := facts -> 'is_late';
    is_owed boolean := facts -> 'is_owed';
    set_has_begun boolean := facts -> 'set_has_begun';
BEGIN
    RETURN CASE
        WHEN facts ->> 'objection' = 'to_rows' THEN 'rows_refused'
        WHEN facts ->> 'objection' IS NOT NULL THEN 'contradicted'
        WHEN progress = 'unknown' THEN 'unknown'
        WHEN progress = 'under_way' THEN CASE
            WHEN facts @> '{"is_manual_retry": true}' THEN 'replacing'
            WHEN is_late AND NOT is_given_up THEN 'overdue'
            WHEN facts @> '{"is_queued": true}' THEN 'waiting'
            ELSE 'sending'
        END
        WHEN is_given_up THEN 'dismissed'
        WHEN progress = 'delivered' THEN 'delivered'
        WHEN facts @> '{"replaces_file_with_rows": true}' THEN 'rejected'
        WHEN progress = 'empty' THEN 'nothing_to_send'
        WHEN facts @> '{"is_run": true}'
            AND ending NOT IN ('canceled', 'refused_by_approver')
            AND (ending = 'pieces_missing' OR NOT is_owed) THEN 'dismissed'
        WHEN NOT set_has_begun
            AND (
                facts @> '{"is_superseded": true}'
                OR (ending <> 'refused_by_approver' AND (ending = 'canceled' OR NOT is_owed))
            ) THEN 'canceled'
        WHEN ending IN ('rejected', 'pieces_missing', 'refused_by_approver') THEN 'rejected'
        WHEN ending = 'awaits_automatic_retry' THEN CASE WHEN is_late THEN 'overdue' ELSE 'waiting' END
        ELSE 'failed'
    END;
END $$;
REVOKE ALL ON FUNCTION state_of_file FROM PUBLIC;
COMMENT ON FUNCTION state_of_file IS 'The state of a file or set, whatever has become of its rows since.';
GRANT EXECUTE ON FUNCTION state_of_file TO PUBLIC;

CREATE OR REPLACE FUNCTION state_of_delivery(facts jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    of_file text := public.state_of_file(facts);
    of_rows text := coalesce(facts ->> 'rows', 'none_owed');
BEGIN
    RETURN CASE
        WHEN of_file IN ('failed', 'rejected') THEN CASE
            WHEN of_rows = 'made_up_for' THEN 'rows_settled'
            WHEN of_file = 'failed' AND facts @> '{"run_sends_rows": true}' THEN 'rows_to_follow'
            ELSE of_file
        END
        WHEN of_file NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND facts ->> 'objection' IS DISTINCT FROM 'to_released_file' THEN of_file
        WHEN of_rows = 'need_person' THEN 'rows_owed'
        WHEN of_rows = 'owed' THEN 'rows_to_follow'
        WHEN of_file = 'contradicted' THEN 'rows_settled'
        WHEN of_file IN ('canceled', 'dismissed') AND facts @> '{"pieces_owe_rows": true}' THEN 'rows_to_follow'
        ELSE of_file
    END;
END $$;
REVOKE ALL ON FUNCTION state_of_delivery FROM PUBLIC;
COMMENT ON FUNCTION state_of_delivery IS 'The state of a delivery, which also considers the rows that it owes.';
GRANT EXECUTE ON FUNCTION state_of_delivery TO PUBLIC;

CREATE OR REPLACE FUNCTION state_needs_person(state text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN state IN (
    'contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing'
);
REVOKE ALL ON FUNCTION state_needs_person FROM PUBLIC;
COMMENT ON FUNCTION state_needs_person IS 'True if a delivery in this state needs attention.';
GRANT EXECUTE ON FUNCTION state_needs_person TO PUBLIC;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := delivery_facts(tenant, key);
BEGIN
    state := state_of_delivery(facts);
    job := facts ->> 'job';
    is_late := facts @> '{"is_late": true}' AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;
COMMENT ON FUNCTION delivery_state IS
    'How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the '
    'messages all take their answer from here. is_late: it is still owed, and has missed its deadline.';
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
        LEFT JOIN cancellation_requests AS request
            ON request.tenant_id = job.tenant_id AND request.job_id = job.id AND request.is_refusal IS NOT TRUE
        WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key
    );
END $$;
REVOKE ALL ON FUNCTION is_owed FROM PUBLIC;
COMMENT ON FUNCTION is_owed IS
    'False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.';
GRANT EXECUTE ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION disputed_job(tenant uuid, key text, keys text[]) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
    is_set boolean := cardinality(keys) > 1;
    disputed uuid;
BEGIN
    SELECT one.id
    INTO disputed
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
    -- A refused file of a set whose rows are sent again must not hide a refusal in another file.
    ORDER BY is_set AND is_wholly_sent_again(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND is_set
       AND is_wholly_sent_again(disputed)
       AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
    THEN
        RETURN NULL;
    END IF;
    RETURN disputed;
END $$;
REVOKE ALL ON FUNCTION disputed_job FROM PUBLIC;
COMMENT ON FUNCTION disputed_job IS
    'The job of a delivery whose recorded outcome is contradicted by evidence that no person has dismissed.';

CREATE OR REPLACE FUNCTION leading_job(delivery deliveries, is_set boolean) RETURNS export_jobs LANGUAGE plpgsql STABLE AS $$
DECLARE
    own export_jobs;
    missing export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE tenant_id = delivery.tenant_id AND delivery_key = delivery.delivery_key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    IF is_set AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (
            SELECT file.job
            FROM jobs_of_set(delivery.original_job_id) AS file
            WHERE (file.job).status <> 'Completed'
            -- As in FileSet::missing, an unknown outcome comes before the failure of an earlier file.
            ORDER BY (file.job).status <> 'OutcomeUnknown', place LIMIT 1
        );
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (
               own.status IN ('Queued', 'Completed')
               AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)
           )
        THEN
            RETURN missing;
        END IF;
    END IF;
    RETURN own;
END $$;
REVOKE ALL ON FUNCTION leading_job FROM PUBLIC;
COMMENT ON FUNCTION leading_job IS
    'The job that shows how far a delivery has come. For a set, that is its first file that has not arrived, unless '
    'the set has ended without that file having failed.';

CREATE OR REPLACE FUNCTION progress_facts(delivery deliveries, own export_jobs, latest problems) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF own.status = 'Completed' THEN
        RETURN '{"progress": "delivered"}';
    ELSIF own.status = 'OutcomeUnknown' THEN
        RETURN '{"progress": "unknown"}';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN jsonb_build_object(
            'progress', 'under_way',
            'is_queued', own.status = 'Queued',
            'is_manual_retry', own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                AND latest.id IS NOT NULL AND latest.closed_at IS NULL
        );
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        RETURN jsonb_build_object(
            'progress', 'empty',
            'replaces_file_with_rows', latest.id IS NOT NULL
                AND latest.closed_as IS DISTINCT FROM 'nothing_to_send'
                AND EXISTS (
                    SELECT FROM export_jobs AS one
                    LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                    WHERE one.tenant_id = delivery.tenant_id
                      AND one.delivery_key = delivery.delivery_key
                      AND coalesce(one.row_count, kept.row_count) > 0
                )
        );
    END IF;
    RETURN jsonb_build_object(
        'progress', 'unsent',
        'ending', CASE
            WHEN own.status = 'Rejected' AND own.rejection ->> 'code' = 'pieces_incomplete' THEN 'pieces_missing'
            WHEN own.status = 'Rejected' THEN 'rejected'
            WHEN is_refused(own) THEN 'refused_by_approver'
            WHEN own.status IN ('Canceled', 'Stopped') THEN 'canceled'
            WHEN pending_automatic_retry(own) IS NOT NULL THEN 'awaits_automatic_retry'
            ELSE 'failed'
        END,
        'is_run', delivery.last_piece IS NOT NULL,
        'is_owed', is_owed(delivery),
        'set_has_begun', set_has_begun(delivery.original_job_id),
        'is_superseded', own.resends IS NOT NULL
            AND own.publish_intended_at IS NULL
            AND EXISTS (
                SELECT FROM export_jobs AS later,
                       LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                WHERE later.resends = (original.one).resends
                  AND later.status = 'Completed'
                  AND follows_resend(later, original.one)
            )
    );
END $$;
REVOKE ALL ON FUNCTION progress_facts FROM PUBLIC;
COMMENT ON FUNCTION progress_facts IS 'How far the leading job of a delivery has come, given its latest problem.';

CREATE OR REPLACE FUNCTION file_facts(tenant uuid, key text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    latest problems;
    keys text[];
    own export_jobs;
    disputed uuid;
    refused uuid;
    is_given_up boolean;
    is_abandoned_set boolean := false;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    keys := key || ARRAY(SELECT delivery_key FROM members_of(delivery.original_job_id));
    disputed := disputed_job(tenant, key, keys);
    own := leading_job(delivery, cardinality(keys) > 1);
    -- A refused file whose rows are sent again needs nobody, and must not hide another file at which its set is stuck.
    IF disputed <> own.id AND cardinality(keys) > 1 AND own.status IN ('OutcomeUnknown', 'Failed') THEN
        IF is_wholly_sent_again(disputed)
           AND (own.status = 'OutcomeUnknown' OR set_given_up_by(delivery.original_job_id) IS NULL)
        THEN
            disputed := NULL;
        END IF;
    END IF;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_given_up := coalesce(
        latest.closed_as = 'dismissed' AND latest.job_id = own.id
            AND (own.status <> 'Completed' OR latest.state = 'contradicted'),
        false
    );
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
    END IF;
    IF disputed IS NULL AND (own.status = 'Completed' OR is_abandoned_set) THEN
        SELECT one.id
        INTO refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS standing
        WHERE has_open_refusals(standing.job_id)
        ORDER BY standing.raised_at DESC LIMIT 1;
    END IF;
    RETURN progress_facts(delivery, own, latest) || jsonb_build_object(
        'job', coalesce(disputed, refused, own.id),
        'objection', CASE WHEN disputed IS NOT NULL THEN 'to_outcome' WHEN refused IS NOT NULL THEN 'to_rows' END,
        'is_given_up', is_given_up OR is_abandoned_set,
        'is_late', coalesce(delivery.deadline_missed, false)
    );
END $$;
REVOKE ALL ON FUNCTION file_facts FROM PUBLIC;
COMMENT ON FUNCTION file_facts IS
    'The facts about the file or set of a delivery key, without those about the rows that it owes.';

CREATE OR REPLACE FUNCTION row_facts(tenant uuid, of_key text, has_failed boolean) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    owes boolean := false;
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person))
        THEN
            RETURN 'need_person';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN 'owed';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN 'none_owed';
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE
        WHEN (
            SELECT bool_and(is_accounted_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (outcome_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id))
        ) THEN 'made_up_for'
        ELSE 'none_owed'
    END;
END $$;
REVOKE ALL ON FUNCTION row_facts FROM PUBLIC;
COMMENT ON FUNCTION row_facts IS 'What has become of the rows of a delivery that has ended.';

CREATE OR REPLACE FUNCTION delivery_facts(tenant uuid, key text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := file_facts(tenant, key);
    shown uuid := facts ->> 'job';
    of_file text := state_of_file(facts);
BEGIN
    -- The rows are costly to read, so each fact is read only where it can change the state.
    IF of_file = 'contradicted' THEN
        IF NOT is_wholly_sent_again(shown) THEN
            RETURN facts;
        END IF;
        facts := facts || '{"objection": "to_released_file"}';
    ELSIF of_file NOT IN ('failed', 'rejected', 'delivered', 'nothing_to_send', 'canceled', 'dismissed') THEN
        RETURN facts;
    END IF;
    facts := facts || jsonb_build_object('rows', row_facts(tenant, key, of_file IN ('failed', 'rejected')));
    IF of_file = 'failed' THEN
        RETURN facts || jsonb_build_object('run_sends_rows', coalesce(is_left_to_its_run(shown), false));
    ELSIF of_file IN ('dismissed', 'canceled') THEN
        RETURN facts || jsonb_build_object(
            'pieces_owe_rows', EXISTS (
                SELECT FROM deliveries
                WHERE tenant_id = tenant
                  AND delivery_key = key
                  AND CASE WHEN last_piece IS NOT NULL THEN pieces_owe_rows(original_job_id) END
            )
        );
    END IF;
    RETURN facts;
END $$;
REVOKE ALL ON FUNCTION delivery_facts FROM PUBLIC;
COMMENT ON FUNCTION delivery_facts IS 'All facts from which the state of a delivery follows.';
GRANT EXECUTE ON FUNCTION delivery_facts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION contradicted_failures(tenant uuid, key text) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM export_jobs AS job
        WHERE tenant_id = tenant
          AND delivery_key = key
          AND status = 'Failed'
          AND (
              SELECT true FROM events
              WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed'
              LIMIT 1
          )
    );
END $$;
REVOKE ALL ON FUNCTION contradicted_failures FROM PUBLIC;
COMMENT ON FUNCTION contradicted_failures IS
    'The failed jobs of a key whose files have turned out to be at the partner, even if that was dismissed.';
GRANT EXECUTE ON FUNCTION contradicted_failures TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION later_delivery_like(own export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(own.replaces_job_id, own.id));
BEGIN
    RETURN (
        SELECT delivery_key
        FROM (
            SELECT *
            FROM export_jobs
            WHERE destination_id = own.destination_id AND created_at > original.created_at
            ORDER BY created_at LIMIT 1000
        ) AS later
        WHERE status = 'Completed'
          AND scope = original.scope
          AND delivery_key <> own.delivery_key
          AND num_nonnulls(occurrence, member_of, piece_of, resends, own.member_of, own.piece_of, own.resends) = 0
          AND (
              SELECT upload_id IS NULL FROM deliveries
              WHERE tenant_id = later.tenant_id AND delivery_key = later.delivery_key
          )
        ORDER BY created_at LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION later_delivery_like FROM PUBLIC;
COMMENT ON FUNCTION later_delivery_like IS
    'The key of a delivered job that someone has created after this one, for the same destination and parameters. '
    'That is how a script sends the data again. Only the next thousand jobs are searched.';
GRANT EXECUTE ON FUNCTION later_delivery_like TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

REVOKE EXECUTE ON FUNCTION update_row_sums() FROM PUBLIC;
CREATE OR REPLACE FUNCTION update_row_sums() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    direction integer := TG_ARGV[0]::integer;
    emptied tid[];
BEGIN
    WITH updated AS (
        INSERT INTO row_sums AS stored (batch_id, chunk, currency, decimals, rows, amount)
        SELECT batch_id, position >> 10, currency, scale(amount), direction * count(*), direction * sum(amount)
        FROM changed_amounts
        GROUP BY 1, 2, 3, 4
        ON CONFLICT (batch_id, chunk, currency, decimals) DO UPDATE
        SET rows = stored.rows + excluded.rows, amount = stored.amount + excluded.amount
        RETURNING ctid, rows
    )
    SELECT array_agg(ctid) INTO emptied FROM updated WHERE rows = 0;
    IF emptied IS NOT NULL THEN
        DELETE FROM row_sums WHERE ctid = ANY (emptied);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION update_row_sums FROM PUBLIC;
COMMENT ON FUNCTION update_row_sums IS
    'Adds the amounts that a statement has changed to row_sums, or subtracts them if the trigger''s argument is -1.';

REVOKE EXECUTE ON FUNCTION announce_job() FROM PUBLIC;
CREATE OR REPLACE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION announce_job FROM PUBLIC;
COMMENT ON FUNCTION announce_job IS 'Announces a new job.';

REVOKE EXECUTE ON FUNCTION announce_replacement() FROM PUBLIC;
CREATE OR REPLACE FUNCTION announce_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_wait_for_approval(NEW.id);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION announce_replacement FROM PUBLIC;
COMMENT ON FUNCTION announce_replacement IS 'Announces a replacement whose kept file must be approved again.';

CREATE OR REPLACE FUNCTION review_rows_after_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION review_rows_after_contradiction FROM PUBLIC;
COMMENT ON FUNCTION review_rows_after_contradiction IS
    'Reviews the rows of a delivery against whose outcome evidence speaks.';

REVOKE EXECUTE ON FUNCTION guard_delivery() FROM PUBLIC;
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
REVOKE ALL ON FUNCTION guard_delivery FROM PUBLIC;
COMMENT ON FUNCTION guard_delivery IS
    'Refuses cutoff 2 for a file that must not leave, and skips a change by which the partner would get accepted rows '
    'again.';

CREATE OR REPLACE FUNCTION after_job_change() RETURNS trigger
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
        PERFORM index_identifiers_at_cutoff(NEW);
    ELSIF has_new_status
       AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered')
    THEN
        PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.delivery_key);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION after_job_change FROM PUBLIC;
COMMENT ON FUNCTION after_job_change IS 'Does what follows from a job''s new status, or from an edit.';

REVOKE EXECUTE ON FUNCTION open_problem() FROM PUBLIC;
CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    IF NEW.type = 'job.ended' AND NEW.detail ->> 'status' = 'Canceled' AND NOT is_refused(own) THEN
        RETURN NULL;
    END IF;
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND state_of_file(file_facts(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key)
    VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
    SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION open_problem FROM PUBLIC;
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE OR REPLACE FUNCTION has_unlabeled_rows(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
BEGIN
    RETURN EXISTS (
        SELECT FROM rows_in_file_of(job) AS carried,
               LATERAL (SELECT carried.positions * held FROM row_batches WHERE id = carried.batch_id) AS sent (places),
               LATERAL (
                   SELECT count(DISTINCT position)
                   FROM row_labels
                   WHERE batch_id = carried.batch_id AND file = own_file AND position <@ sent.places
               ) AS labeled
        WHERE labeled.count > 0
          AND labeled.count < (
              SELECT count(*) FROM row_entries WHERE batch_id = carried.batch_id AND position <@ sent.places
          )
    );
END $$;
REVOKE ALL ON FUNCTION has_unlabeled_rows FROM PUBLIC;
COMMENT ON FUNCTION has_unlabeled_rows IS
    'True if some rows of a query have labels in a job''s file, and others have none. The builder may then have given '
    'the labels of those to other rows.';

CREATE OR REPLACE FUNCTION doubt_about_labels(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_in_file_of(job));
    numbering record;
BEGIN
    IF NOT EXISTS (
        SELECT FROM answer_parts AS part
        JOIN answer_rows ON part_id = part.id
        WHERE job_id = job.id AND row_key IS NOT NULL
    ) THEN
        RETURN NULL;
    END IF;
    SELECT (array_agg(setting ORDER BY chosen_at DESC) FILTER (WHERE chosen_at <= built))[1] AS of_file,
           min(setting) FILTER (WHERE in_force_since IS NOT NULL) AS in_force
    INTO numbering
    FROM destination_versions,
         coalesce(description ->> 'settings.row_numbers', description ->> 'partner.toml.options.row_numbers') AS setting
    WHERE destination_id = job.destination_id;
    RETURN CASE
        WHEN numbering.of_file <> numbering.in_force THEN 'NumberedDifferently'
        -- With row_numbers, the numbers end on purpose at a value that has several lines.
        WHEN numbering.of_file IS NULL AND has_unlabeled_rows(job) THEN 'PartlyLabeled'
    END;
END $$;
REVOKE ALL ON FUNCTION doubt_about_labels FROM PUBLIC;
COMMENT ON FUNCTION doubt_about_labels IS
    'Why the labels by which the partner has refused rows of a job may point to other rows. NumberedDifferently: the '
    'setting row_numbers was changed after the file was built. PartlyLabeled: see has_unlabeled_rows.';

CREATE OR REPLACE FUNCTION was_accepted_by_hand(job uuid) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM public.answer_parts WHERE job_id = job AND grouped_by = 'person' AND file_result = 'accepted'
    );
END;
REVOKE ALL ON FUNCTION was_accepted_by_hand FROM PUBLIC;
COMMENT ON FUNCTION was_accepted_by_hand IS
    'True if a person has recorded that the partner accepts a job''s file. Unlike a later answer, that also decides '
    'the rows of which a reader may have missed a refusal.';
GRANT EXECUTE ON FUNCTION was_accepted_by_hand TO PUBLIC;

CREATE OR REPLACE FUNCTION parts_with_returns(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
REVOKE ALL ON FUNCTION parts_with_returns FROM PUBLIC;
COMMENT ON FUNCTION parts_with_returns IS 'The parts of answers that return rows of a job.';

CREATE OR REPLACE FUNCTION was_returned(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said,
               LATERAL (
                   SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1
               ) AS part,
               rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch
    );
END $$;
REVOKE ALL ON FUNCTION was_returned FROM PUBLIC;
COMMENT ON FUNCTION was_returned IS
    'True if the partner has returned a row as it left with this batch. A change of its values does not make such a '
    'row due.';

CREATE OR REPLACE FUNCTION refusals_written_off_at(of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION refusals_written_off_at FROM PUBLIC;
COMMENT ON FUNCTION refusals_written_off_at IS
    'A person has written off the rows of a job that were refused by this time.';

CREATE OR REPLACE FUNCTION refusals_are_written_off(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS answers
        JOIN export_jobs AS job ON job.id = answers.job_id,
            LATERAL (
                SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0
            ) AS problem
        WHERE answers.job_id = of_job
          AND problem.closed_as = 'dismissed'
          AND problem.raised_at >= answers.raised_at
          AND CASE answers.result
              WHEN 'partly_accepted' THEN problem.state = 'rows_refused'
              WHEN 'refused' THEN problem.state = 'contradicted' AND job.status = 'Completed' AND EXISTS (
                  SELECT FROM events
                  WHERE job_id = of_job
                    AND type = 'job.contradicted'
                    AND detail ->> 'status' = 'Completed'
                    AND recorded_at <= problem.raised_at
              )
          END
    );
END $$;
REVOKE ALL ON FUNCTION refusals_are_written_off FROM PUBLIC;
COMMENT ON FUNCTION refusals_are_written_off IS
    'True if a person has written off everything that the partner''s answers have refused of a job''s file.';
GRANT EXECUTE ON FUNCTION refusals_are_written_off TO waybill_api;

CREATE OR REPLACE FUNCTION written_off_parts(of_job uuid) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    given_up timestamptz := refusals_written_off_at(of_job);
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
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;
COMMENT ON FUNCTION written_off_parts IS
    'The parts whose refusals a person has given up, if the job has a return, a later refusal or a second reading. A '
    'decision about that is not about these.';

CREATE OR REPLACE FUNCTION has_undecided_returns(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM parts_with_returns(job.id) AS part,
               LATERAL (
                   SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0
               ) AS said,
               LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL
          AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_in_file_of(job)))
          AND (entry.is_current OR (delivery_of_sent_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE
    );
END $$;
REVOKE ALL ON FUNCTION has_undecided_returns FROM PUBLIC;
COMMENT ON FUNCTION has_undecided_returns IS
    'True if no person has released or written off a returned row, even if a newer version of it had left before the '
    'return came.';

CREATE OR REPLACE FUNCTION refused_rows_in_ledger(of_job uuid)
RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(
                   SELECT (other.job).id
                   FROM jobs_with_batch(batch) AS other
                   WHERE (other.job).id <> of_job AND other.positions && one.positions
               ) AS others
        FROM export_jobs AS job, rows_in_file_of(job) AS one, row_batches AS batch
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
              THEN entry.released_by IS NOT NULL OR (delivery_of_sent_row(verdict.row_digest)).kind IS DISTINCT
              FROM 'skip'
          ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE
      END;
END $$;
REVOKE ALL ON FUNCTION refused_rows_in_ledger FROM PUBLIC;
COMMENT ON FUNCTION refused_rows_in_ledger IS
    'The refused rows of a job, without returns that are written off. A row has no record if the job''s file has no '
    'such key, and is not current once it was released or has left again.';
GRANT EXECUTE ON FUNCTION refused_rows_in_ledger TO waybill_api;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing
        JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job
          AND standing.result = 'partly_accepted'
          AND NOT refusals_are_written_off(standing.job_id)
          AND (
              standing.is_disputed
              OR standing.disputed_rows > 0
              -- Any row may be among those that the partner has not named.
              OR (
                  (standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                  AND (
                      SELECT bool_or(is_current OR NOT filters_sent_rows(batch.record_id))
                      FROM rows_in_file_of(job) AS one
                      JOIN row_batches AS batch ON batch.id = one.batch_id
                      JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                  ) IS NOT FALSE
              )
              OR has_undecided_returns(job)
              OR EXISTS (SELECT FROM refused_rows_in_ledger(of_job) WHERE coalesce(is_current, true))
          )
    );
END $$;
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;
COMMENT ON FUNCTION has_open_refusals IS
    'True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused '
    'row was released or has left again.';
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_wholly_sent_again(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (
        SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
    );
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (
        SELECT coalesce(
            NOT bool_or(is_current AND is_refused_in((SELECT written_off_parts(of_job)), entry.key) IS NOT TRUE)
                AND coalesce(
                    bool_and(
                        (SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)
                    ),
                    bool_and(batch.send = 'changes')
                        AND (SELECT partner_has_refused(own) FROM export_jobs AS own WHERE id = of_job)
                ),
            false
        )
        FROM export_jobs AS job, rows_in_file_of(job) AS carried, row_batches AS batch,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE job.id = of_job
          AND job.status = 'Completed'
          AND batch.id = carried.batch_id
          AND batch.send <> 'all'
          AND EXISTS (
              SELECT FROM rows_in_file_of(job) AS own
              JOIN row_batches AS one ON one.id = own.batch_id
              WHERE one.was_passed
          )
    );
END $$;
REVOKE ALL ON FUNCTION is_wholly_sent_again FROM PUBLIC;
COMMENT ON FUNCTION is_wholly_sent_again IS
    'True if a person has released all rows of a delivered file since the partner last spoke against it, or if '
    'the partner has refused it and each row has a newer version.';

COMMENT ON TRIGGER quote_earlier_jobs ON destinations IS NULL;
CREATE OR REPLACE TRIGGER quote_earlier_jobs AFTER UPDATE OF rules, contract ON destinations
FOR EACH ROW
EXECUTE FUNCTION index_identifiers_for_new_reader();

COMMENT ON TRIGGER follow_readers ON destinations IS NULL;
CREATE OR REPLACE TRIGGER follow_readers AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (OLD.rules -> 'answers' IS DISTINCT FROM NEW.rules -> 'answers') EXECUTE FUNCTION sync_readers();

CREATE OR REPLACE VIEW answer_concerns AS
SELECT 'answer_needs_person' AS kind, destination_id, NULL::uuid AS job_id, name AS subject, id AS answer_id
FROM answers
WHERE needs_person
UNION ALL
SELECT 'answers_not_fetched', destination_id, NULL, problem, NULL
FROM answer_folders
JOIN destinations ON destinations.id = destination_id
WHERE problem IS NOT NULL AND rules ? 'answers'
UNION ALL
SELECT 'answer_overdue', awaiting.id, job_id, (SELECT delivery_key FROM export_jobs WHERE id = job_id), NULL
FROM destinations AS awaiting, LATERAL (
    SELECT DISTINCT job AS job_id
    FROM answer_waits(awaiting.id, NULL, statement_timestamp() - interval '7 days', statement_timestamp())
    WHERE lacks_answer AND sent_at >= began_at
    OFFSET 0
) AS overdue
WHERE rules ? 'answers' AND (SELECT status FROM export_jobs WHERE id = job_id) = 'Completed';
COMMENT ON VIEW answer_concerns IS
    'Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which '
    'the partner has not decided within a reader''s period.';
GRANT SELECT ON answer_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

COMMENT ON TRIGGER forget_refused_login ON destinations IS NULL;
CREATE OR REPLACE TRIGGER forget_refused_login AFTER UPDATE OF attention_since, one_session_until ON destinations
FOR EACH ROW WHEN (NEW.attention_since IS NULL) EXECUTE FUNCTION clear_refused_login();

CREATE OR REPLACE FUNCTION may_have_lost_rules(destination uuid) RETURNS boolean
LANGUAGE sql STABLE
RETURN installation_in_recovery_mode()
    OR (
        EXISTS (SELECT FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL)
        AND EXISTS (
            SELECT FROM (SELECT * FROM accepted_losses WHERE job_id IS NULL ORDER BY id DESC LIMIT 1) AS accepted
            WHERE NOT (accepted.standing AND accepted.fences_intact)
              AND NOT EXISTS (
                  SELECT FROM served_versions AS served
                  LEFT JOIN hosts AS process ON process.id = served.host_id
                  WHERE served.destination_id = destination
                    AND (
                        served.recorded_at > accepted.recorded_at
                        OR process.stopped_at > accepted.recorded_at
                        OR (
                            process.stopped_at IS NULL
                            AND process.seen_at > accepted.recorded_at - interval '30 seconds'
                        )
                    )
              )
        )
    );
REVOKE ALL ON FUNCTION may_have_lost_rules FROM PUBLIC;
COMMENT ON FUNCTION may_have_lost_rules IS
    'True during a hold, and after it until a host has served the destination. A schedule or counter that appears '
    'then may have run in the time that was lost.';

COMMENT ON TRIGGER hold_update ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER hold_update BEFORE UPDATE OF status, version, stop_request_id, publish_intended_at ON export_jobs
FOR EACH ROW WHEN (NEW.status <> 'Completed' AND NEW.purged_at IS NULL)
EXECUTE FUNCTION guard_job_in_recovery_mode();

COMMENT ON TRIGGER hold_insert ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER hold_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.standing_order_id IS NOT NULL) EXECUTE FUNCTION guard_retry_in_recovery_mode();

COMMENT ON TRIGGER hold_update ON deliveries IS NULL;
CREATE OR REPLACE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW
    WHEN (NEW.deadline_missed) EXECUTE FUNCTION defer_deadline_in_recovery_mode();

CREATE OR REPLACE FUNCTION active_entries_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM entries_of_row(row_digest) AS entry
    WHERE released_by IS NULL AND entry.position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id);
END;
REVOKE ALL ON FUNCTION active_entries_of_row FROM PUBLIC;
COMMENT ON FUNCTION active_entries_of_row IS 'The entries of one row that are neither returned nor released.';
GRANT EXECUTE ON FUNCTION active_entries_of_row TO PUBLIC;

CREATE OR REPLACE FUNCTION former_ledger(known row_records, source text) RETURNS integer LANGUAGE sql STABLE
    RETURN (SELECT max(id) FROM row_records
            WHERE destination_id = (known).destination_id AND former_query = (known).query AND row_key = (known).row_key
              AND receiver = receiver_in_force(destination_id) AND (source IS NULL OR source = ANY (sources)));
REVOKE ALL ON FUNCTION former_ledger FROM PUBLIC;
COMMENT ON FUNCTION former_ledger IS
    'The ledger that a query had when it last delivered to the present receiver, from this source if one is named.';

COMMENT ON TRIGGER follow_counting ON destinations IS NULL;
CREATE OR REPLACE TRIGGER follow_counting AFTER INSERT OR UPDATE OF rules ON destinations
FOR EACH ROW
EXECUTE FUNCTION sync_counter_reset();

CREATE OR REPLACE VIEW waiting_for_people AS
SELECT 'small_export'::text AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small
JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
SELECT 'order_blocked', ordered.id, job.id, job.delivery_key
FROM destinations AS ordered,
     turn_holder(ordered.id) AS holder,
     LATERAL (SELECT id, delivery_key, status FROM export_jobs WHERE id = holder OFFSET 0) AS job
WHERE ordered.rules ? 'in_order'
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
SELECT 'serial_held', destination_id, NULL, 'serial numbers'
FROM serial_numbers
WHERE serial_needs_confirmation(destination_id)
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name
FROM schedules, database_history() AS here
WHERE problem IS NOT NULL
   OR CASE
       WHEN known_system <> here.system OR known_timeline <> here.timeline
           THEN NOT history_is_known(NULL, known_system, known_timeline, true)
   END
UNION ALL
SELECT 'approval', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job
JOIN kept_files AS kept ON kept.job_id = job.id
WHERE job.status = 'Queued' AND (job.member_of IS NULL OR job.replaces_job_id IS NOT NULL) AND awaits_approval(kept);
COMMENT ON VIEW waiting_for_people IS 'What does not go on until a person acts.';
GRANT SELECT ON waiting_for_people TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
              -- It is also over if it has sent that publish, and the partner has refused the file afterwards, or their
              -- API has finished the request with a reply that a person has since settled as a refusal.
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND event.detail @> '{"evidence": "publish"}'
                    AND (
                        partner_has_refused(job)
                        OR (job.status = 'Failed' AND event.detail ->> 'why' ~ ' got 20[014] ')
                    )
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
REVOKE ALL ON FUNCTION open_attempts FROM PUBLIC;
COMMENT ON FUNCTION open_attempts IS
    'Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the '
    'publish fence (or may have, in a database that lost commits) and neither a refusal nor the removal of their '
    'temporary file is confirmed.';
GRANT EXECUTE ON FUNCTION open_attempts TO PUBLIC;

COMMENT ON TRIGGER place ON looks IS NULL;
CREATE OR REPLACE TRIGGER place BEFORE INSERT ON looks FOR EACH ROW EXECUTE FUNCTION set_destination_of_check();

CREATE OR REPLACE VIEW awaited_confirmations AS
SELECT 'standing_order_held'::text AS kind, id AS destination_id, NULL::uuid AS job_id,
       'automatic retry'::text AS subject
FROM destinations
WHERE id IN (SELECT destination_id FROM standing_orders) AND automatic_retry_in_recovery_mode(id)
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
      AND NOT installation_in_recovery_mode()
      AND EXISTS (
          SELECT FROM recovered_losses
          JOIN accepted_losses ON id = loss_id
          WHERE destination_id = ANY (awaits_answers) AND recorded_at > statement_timestamp() - interval '1 hour'
      )
  );
COMMENT ON VIEW awaited_confirmations IS
    'Automatic retries that must be ordered again after a restore, files that block a destination until they are '
    'adopted or removed, and ledgers that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_confirmations TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

COMMENT ON TRIGGER tell_open_incidents ON webhooks IS NULL;
CREATE OR REPLACE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW
WHEN (NEW.kind = 'notify' AND NEW.types <> '{}') EXECUTE FUNCTION announce_open_incidents();

CREATE OR REPLACE VIEW snoozes_in_force AS
SELECT check_name, subject, until, acknowledged_by, reason
FROM acknowledged_findings AS snooze
-- The identity of a finding about a destination begins with that destination's id.
LEFT JOIN destinations AS destination ON destination.id::text = left(subject, 36)
WHERE until > statement_timestamp()
  AND NOT CASE
      WHEN check_name = 'needs_attention' AND attention_since > acknowledged_at THEN true
      WHEN check_name IN (
          'needs_attention', 'disabled_owes', 'retired_owes', 'order_blocked', 'serial_held', 'rows_held',
          'rows_question', 'unknown_file', 'name_taken', 'unserved', 'oldest_queued', 'swept_often', 'query_changed'
      ) THEN EXISTS (
          SELECT FROM export_jobs
          WHERE destination_id = destination.id
            AND status = 'Queued'
            AND greatest(created_at, not_before) > acknowledged_at
            AND greatest(created_at, not_before) <= statement_timestamp()
                - CASE WHEN check_name = 'oldest_queued' THEN interval '1 hour' ELSE interval '0' END
      )
      -- These block no job, but each new one has rows that the finding affects.
      WHEN check_name IN ('query_fails', 'source_behind', 'rows_limited', 'answers_not_fetched') THEN EXISTS (
          SELECT FROM export_jobs WHERE destination_id = destination.id AND created_at > acknowledged_at
      )
      WHEN check_name = 'unknown_outcomes' THEN EXISTS (
          SELECT FROM export_jobs
          WHERE destination_id = destination.id
            AND status = 'OutcomeUnknown'
            AND greatest(created_at, publish_intended_at) > acknowledged_at
      )
      WHEN check_name IN ('rows_without_job', 'rows_backlog') THEN EXISTS (
          SELECT FROM row_records AS ledger
          JOIN row_batches AS batch ON record_id = ledger.id
          WHERE ledger.destination_id = destination.id
            AND retired_at IS NULL
            AND (has_debts OR is_open OR held <> applied)
            AND greatest(batch.began_at, batch.returned_at) > acknowledged_at
      )
      WHEN check_name = 'balance_failed' AND subject = destination.id || '/changed_rows'
          THEN coalesce(rows_changed_at(destination.id) > acknowledged_at, false)
      ELSE false
  END;
COMMENT ON VIEW snoozes_in_force IS
    'The snoozes that have not run out, without those whose findings have since affected another job or other rows.';
GRANT SELECT ON snoozes_in_force TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

COMMENT ON TRIGGER wake_released ON accepted_losses IS NULL;
DROP TRIGGER IF EXISTS wake_released ON accepted_losses;
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION wake_jobs_after_recovery();

COMMENT ON TRIGGER erase_answer_words ON uploads IS NULL;
CREATE OR REPLACE TRIGGER erase_answer_words AFTER UPDATE OF removed_at ON uploads FOR EACH ROW
    WHEN (OLD.removed_at IS NULL AND NEW.removed_at IS NOT NULL) EXECUTE FUNCTION erase_answer_text();

COMMENT ON TRIGGER begin_row_rules ON destinations IS NULL;
CREATE OR REPLACE TRIGGER begin_row_rules AFTER INSERT ON destinations
FOR EACH ROW WHEN (NEW.rules ? 'rows')
EXECUTE FUNCTION sync_ledgers();

COMMENT ON TRIGGER follow_row_rules ON destinations IS NULL;
CREATE OR REPLACE TRIGGER follow_row_rules AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (NEW.rules -> 'rows' IS DISTINCT FROM OLD.rules -> 'rows') EXECUTE FUNCTION sync_ledgers();

COMMENT ON TRIGGER forget_clashes ON destination_versions IS NULL;
CREATE OR REPLACE TRIGGER forget_clashes AFTER UPDATE OF in_force_since ON destination_versions FOR EACH ROW
    WHEN (OLD.in_force_since IS NULL AND NEW.in_force_since IS NOT NULL) EXECUTE FUNCTION clear_clashes();

COMMENT ON TRIGGER doubt_open_periods ON schedules IS NULL;
CREATE OR REPLACE TRIGGER doubt_open_periods AFTER UPDATE OF known_system, known_timeline ON schedules
FOR EACH ROW WHEN (
    (NEW.known_system, NEW.known_timeline) <> (OLD.known_system, OLD.known_timeline)
    AND OLD.known_system <> 0
    AND NEW.known_system <> 0
)
EXECUTE FUNCTION mark_open_periods_uncertain();

COMMENT ON TRIGGER follow_rules ON destinations IS NULL;
CREATE OR REPLACE TRIGGER follow_rules AFTER INSERT OR UPDATE OF rules ON destinations
FOR EACH ROW
EXECUTE FUNCTION sync_rules();

CREATE OR REPLACE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id,
       problem.delivery_key, job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at,
       problem.raised_at, coalesce(now.state, 'missing') AS state, coalesce(now.is_late, false) AS is_late,
       state_needs_person(coalesce(now.state, 'missing')) AS needs_person,
       coalesce(
           problem.state = coalesce(now.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false
       ) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS now
LEFT JOIN export_jobs AS job ON job.id = now.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS
    'The open problems, with the present state of each. One that does not need a person is about to be closed, or '
    'awaits a standing order.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

COMMENT ON TRIGGER review_contradicted ON events IS NULL;
CREATE OR REPLACE TRIGGER review_contradicted AFTER INSERT ON events
FOR EACH ROW WHEN (NEW.type = 'job.contradicted')
EXECUTE FUNCTION review_rows_after_contradiction();

COMMENT ON TRIGGER follow_job ON export_jobs IS NULL;
CREATE OR REPLACE TRIGGER follow_job AFTER UPDATE OF status, version, destination_id ON export_jobs
FOR EACH ROW
EXECUTE FUNCTION after_job_change();

COMMENT ON TRIGGER open_problem ON events IS NULL;
CREATE OR REPLACE TRIGGER open_problem AFTER INSERT ON events FOR EACH ROW
WHEN (NEW.type IN ('job.outcome_unknown', 'job.contradicted', 'job.deadline_missed')
      OR (NEW.type = 'job.ended' AND NEW.detail ->> 'status' IN ('Failed', 'Rejected', 'Canceled')))
EXECUTE FUNCTION open_problem();

CREATE OR REPLACE FUNCTION row_verdicts(job uuid)
RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE
BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number,
               tied.listed_at,
               min(tied.listed_at) FILTER (
                   WHERE said.result = 'refused'
               ) OVER (PARTITION BY said.row_digest) AS refused_at,
               bool_or(said.code = 'mentioned without a result') OVER (PARTITION BY said.row_digest) AS is_mentioned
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
           AND NOT CASE
               WHEN weighed.is_mentioned THEN (SELECT public.was_accepted_by_hand(job))
               ELSE EXISTS (
                   SELECT FROM public.parts_of_job(job) AS later
                   WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'
               )
           END
       );
END;
REVOKE ALL ON FUNCTION row_verdicts FROM PUBLIC;
COMMENT ON FUNCTION row_verdicts IS
    'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal '
    'always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';
GRANT EXECUTE ON FUNCTION row_verdicts TO PUBLIC;

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       CASE kind
           WHEN 'small_export' THEN (
               SELECT CASE size WHEN 0 THEN 'empty' ELSE 'small' END FROM small_exports WHERE job_id = concern.job_id
           )
       END AS why,
       NULL::uuid AS answer_id
FROM (TABLE waiting_for_people UNION ALL TABLE awaited_confirmations UNION ALL TABLE unclear_answers) AS concern
-- What an automatic retry is about to replace needs no person.
WHERE (
    kind <> 'order_blocked'
    OR NOT EXISTS (
        SELECT FROM export_jobs AS job, automatic_retry_outlook(job) AS outlook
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
SELECT 'retired_owes', destination_id, NULL, concern.subject, concern.why, NULL
FROM retirements, retirement_concerns(destination_id) AS concern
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
                   THEN coalesce('notices_and_unmatched_part:' || notices, 'unmatched_part:')
               WHEN notices IS NOT NULL THEN 'notices:' || notices
               WHEN EXISTS (SELECT FROM answer_differences AS found WHERE found.answer_id = answers.id)
                   THEN 'differences:'
           END
           FROM answers
           WHERE id = answer_id
       ),
       answer_id
FROM answer_concerns
WHERE kind <> 'answers_not_fetched' OR NOT is_retired(destination_id) OR (awaited_answers(destination_id)).files > 0
UNION ALL
SELECT 'rows_question', destination_id, NULL, 'ledger', NULL, NULL
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all') AS keyed,
     why_rows_wait(destination_id) AS why
WHERE why NOT IN ('restored', 'earlier_files') AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
SELECT 'rows_missed', destination_id, NULL, query, NULL, NULL
FROM row_records AS known
WHERE retired_at IS NULL
  AND (
      SELECT true
      FROM row_batches AS origin
      WHERE record_id = known.id
        AND has_debts
        AND job_id IS NULL
        AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1)
      LIMIT 1
  )
UNION ALL
SELECT 'query_fails', destination_id, NULL, 'next_file', fault, NULL
FROM query_errors()
WHERE is_certain AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
SELECT kind, destination_id, NULL, 'last_build', note, NULL
FROM source_notes
WHERE kind <> 'source_in_doubt' AND NOT is_retired(destination_id);
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

DROP VIEW answer_troubles,
    awaited_statements;
DROP FUNCTION add_debts(row_batches,uuid[],bigint[],text,boolean),
    add_earlier_quotes(uuid),
    add_quotes(export_jobs),
    answer_question(uuid,text,boolean,text,text),
    answers_about_forgotten_files(uuid),
    awaits_standing_order(export_jobs),
    begin_record_anew(row_records,text),
    best_fits(answers,uuid[]),
    blame_other_session(uuid,uuid,text,double precision,double precision),
    carriers_of(row_batches),
    carry_out_standing_orders(integer),
    clear_of_purge(row_records),
    close_held_job(uuid,uuid),
    confirm_answered_records(),
    confirm_rows(uuid),
    debts_in(integer),
    debts_of_piece(row_batches),
    delivery_quoted_by(uuid,text[],uuid[]),
    describe_record_of(uuid),
    doubt_about(answers,answer_parts),
    doubt_ledger(integer),
    doubt_open_periods(),
    end_hold_by_journals(text,text),
    end_login_turn(uuid,uuid,bytea,jsonb),
    erase_answer_words(),
    fate_of_rows(export_jobs),
    file_state(uuid,text),
    files_that_left(uuid,timestamp with time zone,timestamp with time zone),
    finish_handover(uuid,text,text,boolean),
    follow_contradiction(),
    follow_counting(),
    follow_debts(integer,uuid[]),
    follow_expected_files(uuid,jsonb),
    follow_job(),
    follow_readers(),
    follow_receiver(destination_versions,destination_versions),
    follow_row_rules(),
    follow_rules(),
    follow_schedules(uuid,jsonb),
    forget_clashes(),
    forget_findings(uuid),
    forget_refused_login(),
    forgotten_attempts(uuid[],uuid[],timestamp with time zone[]),
    forgotten_write_offs(uuid),
    former_record(row_records,text),
    hand_in_answer(answers),
    hand_in_lines(uuid,text[]),
    has_come_back(uuid,bigint),
    has_unreleased_returns(export_jobs),
    hold_deadline(),
    hold_job(),
    hold_standing_order(),
    holder_of_row(uuid),
    holders_of_row(uuid),
    installation_is_held(),
    is_made_up_for(row_batches),
    is_of_piece(row_batches),
    is_overtaken(export_jobs),
    is_withheld(row_debts,bigint),
    job_is_held(export_jobs),
    judge_deadlines(),
    judge_rows(integer,uuid[],bigint[]),
    keeping_rules_of(export_jobs),
    leave_out_run(uuid,text,timestamp with time zone,timestamp with time zone,timestamp with time zone,text,text),
    may_have_forgotten_rules(uuid),
    name_is_handed_on(final_names),
    name_rows(bigint,jsonb),
    note_bad_rows(bigint,jsonb,boolean),
    notices_in_words(uuid),
    open_rows(bigint,text,text,timestamp with time zone,boolean),
    owed_among(uuid[],boolean),
    part_for(answers,text,text[],uuid[]),
    pass_over_old_answers(uuid,text[],bigint[],bigint[]),
    paying_batches(integer),
    place_look(),
    present_journal(uuid,text,text),
    present_witness(uuid,uuid,timestamp with time zone),
    put_version_in_force(text,text,text,jsonb),
    query_faults(),
    quote_earlier_jobs(),
    quote_job(export_jobs),
    raise_debts(integer),
    raise_refusals(row_batches),
    reach_back_to(row_batches),
    reaches_behind_purge(row_records,bytea),
    record_changed_rows(uuid,boolean,bigint,boolean),
    record_returned_to(row_records),
    refusals_given_up_at(uuid),
    refused_rows_on_record(uuid),
    release_refused_rows(uuid,uuid,text,text),
    release_rows(integer,uuid[],text,text),
    request_answer_looks(),
    return_batch(export_jobs,jsonb),
    return_deliveries(),
    return_delivery(journal_lines),
    return_ended_runs(),
    return_entries(row_batches,jsonb),
    return_files(export_jobs,jsonb),
    return_job(jsonb),
    return_journaled(),
    return_ledger(uuid,jsonb),
    return_period(export_jobs,scheduled_jobs,jsonb),
    return_refusing_answers(),
    return_requests(text),
    return_rest_of_set(uuid),
    return_rows(export_jobs,jsonb),
    return_turn(turns),
    return_unfinished_releases(),
    return_write_off(journal_lines),
    returning_parts(uuid),
    returning_rows(row_batches),
    rows_carried_by(export_jobs),
    same_question(uuid),
    same_refusal(uuid),
    see_debts(row_batches,uuid[],bigint[]),
    sees_all_of(row_batches,row_batches),
    serial_is_held(uuid),
    settle_answer(uuid),
    settle_record(integer),
    share_question(uuid,uuid),
    span_of(row_batches),
    standing_of_batch(row_batches),
    standing_of_piece(export_jobs),
    standing_order_is_held(uuid),
    standing_order_outlook(export_jobs),
    state_last_serial(uuid,bigint,uuid[],uuid[],date,boolean),
    state_with_rows(uuid,text,text,uuid),
    take_over_record(row_records),
    tell_open_incidents(),
    tie_answer(uuid,uuid,integer,uuid,text,text),
    time_of_leaving(export_jobs),
    troubled_pieces(export_jobs,integer),
    trust_records(uuid[]),
    verdicts_on_offer(row_batches,uuid[],bigint[]),
    wait_of_record(row_records),
    wake_released(),
    was_numbered_differently(export_jobs),
    was_released_whole(uuid),
    what_has_changed(uuid),
    withdraw_releases(export_jobs,uuid[],timestamp with time zone[]),
    withholds_rows(integer);
