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
    'Looks up a token or session by its digest, and records its use at most once a minute. `valid` is false if it has '
    'expired or was revoked, and `proves_name` is false if someone merely typed the name. Hosts without the API also '
    'need this function, to guard their metrics.';
GRANT EXECUTE ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION issuers_of(token api_tokens) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN coalesce(token.issuers, ARRAY[token.created_by]);
REVOKE ALL ON FUNCTION issuers_of FROM PUBLIC;
COMMENT ON FUNCTION issuers_of IS
    'Returns everyone who may have seen this token when it was issued: its issuer, and the issuers of any token with '
    'which it was obtained.';
GRANT EXECUTE ON FUNCTION issuers_of TO PUBLIC;

CREATE OR REPLACE FUNCTION finish_audit(entry bigint, result text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE audit SET outcome = result WHERE id = entry AND origin IS NOT NULL AND outcome IS NULL;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION finish_audit FROM PUBLIC;
COMMENT ON FUNCTION finish_audit IS
    'Adds the outcome to a request''s audit entry, and returns false if it already has one. No database role can '
    'change an entry in any other way.';
GRANT EXECUTE ON FUNCTION finish_audit TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION plain_name(spelt text, OUT person text, OUT domain text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF getdatabaseencoding() = 'UTF8' THEN
        spelt := normalize(spelt, NFKC);
    END IF;
    spelt := lower(coalesce(substring(spelt FROM '<([^<>]+@[^<>]+)>'), spelt));
    domain := nullif(trim(split_part(spelt, '@', 2)), '');
    person := regexp_replace(split_part(spelt, '@', 1), '^.*\\|(?<=.)\+.*$|[[:space:]._-]', '', 'g');
END $$;
REVOKE ALL ON FUNCTION plain_name FROM PUBLIC;
COMMENT ON FUNCTION plain_name IS
    'Normalizes a person''s name or mail address for comparison. `person` is the name in lower case, without spaces, '
    'dots, hyphens, underscores, a leading DOMAIN\ and a +tag. `domain` is the mail domain, if there is one.';
GRANT EXECUTE ON FUNCTION plain_name TO PUBLIC;

CREATE OR REPLACE FUNCTION add_answer_file(given answers, OUT outcome text, OUT answer uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT * INTO outcome, answer FROM insert_added_answer(given, NULL);
    PERFORM request_answers(tenant_id, destination_id) FROM answers WHERE id = answer;
END $$;
REVOKE ALL ON FUNCTION add_answer_file FROM PUBLIC;
COMMENT ON FUNCTION add_answer_file IS
    'Adds an uploaded answer, and requests that a host read it. For the outcomes, see insert_added_answer.';
GRANT EXECUTE ON FUNCTION add_answer_file TO waybill_corrector;

CREATE OR REPLACE FUNCTION answered_query(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT ledger.query
        FROM export_jobs AS job
        JOIN destinations ON destinations.id = job.destination_id, rows_in_file_of(job)
        JOIN row_batches AS batch ON batch.id = batch_id
        JOIN row_records AS ledger ON ledger.id = batch.record_id
        WHERE job.id = of_job AND ledger.retired_at IS NULL
        ORDER BY ledger.query = rules #>> '{answers,query}' DESC, ledger.id LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION answered_query FROM PUBLIC;
COMMENT ON FUNCTION answered_query IS
    'Returns the query whose row_key a person uses to name the rows of a job''s file. If the file has rows of several '
    'queries with a ledger, it prefers the one whose keys the partner quotes.';
GRANT EXECUTE ON FUNCTION answered_query TO waybill_corrector;

CREATE OR REPLACE FUNCTION record_answer(
    given answers, of_job uuid, said text, their_reason text, refused jsonb, OUT outcome text, OUT answer uuid,
    OUT stranger uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job AND destination_id = given.destination_id);
    written_by timestamptz := coalesce((SELECT listed_at FROM answers WHERE id = given.stands_for), clock_timestamp());
    recorded_code text := 'as recorded by ' || given.added_by;
    part bigint;
BEGIN
    IF NOT coalesce(job.delivery_authorized_at < written_by AND may_have_arrived(job), false) THEN
        outcome := 'NotSentBefore';
        RETURN;
    ELSIF refused <> '[]' THEN
        -- An added answer cannot be removed, so reject a mistyped key that is not in the file.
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
        CASE WHEN said IS NOT NULL THEN recorded_code END, CASE WHEN refused = '[]' THEN their_reason END,
        jsonb_array_length(refused), jsonb_array_length(refused)
    )
    RETURNING id
    INTO part;
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part, row_number() OVER (), false, digest, 'refused', recorded_code, words, their_reason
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
    'Records a person''s statement of the partner''s answer to a job, which counts at once and needs no reader. `said` '
    'is the result for the whole file, if any, and `refused` is a JSON array of the refused rows. The outcome is '
    'NotSentBefore if the file cannot have reached the partner before the answer, NotInFile if it lacks a refused row '
    '(`stranger` is that row''s digest), and otherwise that of insert_added_answer.';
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
    -- Look for a duplicate. An uploaded file must also have the same name, because its name may identify the delivery.
    -- A statement has its job in its content, so the checksum is enough.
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
        -- The hosts copy this audit entry to their journals. It is written whatever the answer says, because no host
        -- could fetch the answer again after a restore.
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
    'Inserts an answer that a person adds. `stated_of` is the delivery key for a statement, and null for an uploaded '
    'file. The result is Added, AlreadyAdded (the destination has this answer), AlreadyRead (the answer to be replaced '
    'is readable), or Held (Waybill is in recovery mode).';

CREATE OR REPLACE FUNCTION has_unknown_age(answer answers) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer.added_by IS NOT NULL
        AND NOT EXISTS (SELECT FROM public.answers WHERE id = answer.stands_for AND added_by IS NULL);
END $$;
REVOKE ALL ON FUNCTION has_unknown_age FROM PUBLIC;
COMMENT ON FUNCTION has_unknown_age IS
    'True if a person added the answer, and it does not replace one that a host saw arrive. It may have waited in a '
    'mailbox while later files were sent, so its time does not show which file it is about.';

CREATE OR REPLACE FUNCTION dismiss_replaced_answers(added answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The outcome may also be null, because a host may be trying to read one of them again.
    UPDATE public.answers
    SET needs_person = false, dismissed_by = added.added_by, dismissed_at = clock_timestamp(),
        dismissed_because = format('The answer %s replaces it.', added.id)
    WHERE destination_id = added.destination_id
      AND needs_person
      AND outcome IS DISTINCT FROM 'read'
      AND added.stands_for IN (id, stands_for);
END $$;
REVOKE ALL ON FUNCTION dismiss_replaced_answers FROM PUBLIC;
COMMENT ON FUNCTION dismiss_replaced_answers IS
    'Dismisses the unreadable answer that `added` replaces, and earlier replacements that could not be read either.';

REVOKE EXECUTE ON FUNCTION replace_unreadable_answer() FROM PUBLIC;
CREATE OR REPLACE FUNCTION replace_unreadable_answer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM dismiss_replaced_answers(NEW);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION replace_unreadable_answer FROM PUBLIC;
COMMENT ON FUNCTION replace_unreadable_answer IS
    'Dismisses an unreadable answer once its replacement has been read. Until then, it still needs attention.';

CREATE OR REPLACE FUNCTION answers_added_by(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT string_agg(DISTINCT (SELECT added_by FROM answers WHERE id = answer_id), ' and ')
        FROM parts_of_job(of_job)
    );
END $$;
REVOKE ALL ON FUNCTION answers_added_by FROM PUBLIC;
COMMENT ON FUNCTION answers_added_by IS
    'Returns the names of the people who added answers to a job by hand, or null if there are none.';
GRANT EXECUTE ON FUNCTION answers_added_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
    waybill_reconciler, waybill_recovery, waybill_worker;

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

CREATE OR REPLACE FUNCTION expects_answers(destination destinations) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN (destination).rules ? 'answers'
    OR coalesce(jsonb_typeof((destination).contract -> 'acknowledgment') = 'object', false);
REVOKE ALL ON FUNCTION expects_answers FROM PUBLIC;
COMMENT ON FUNCTION expects_answers IS 'True if the destination expects answers or acknowledgments from its partner.';
GRANT EXECUTE ON FUNCTION expects_answers TO PUBLIC;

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
REVOKE ALL ON FUNCTION reference_of FROM PUBLIC;
COMMENT ON FUNCTION reference_of IS
    'Returns the reference that the builder reported for a job''s file, such as a message id. For a kept file, it is '
    'known before the file is sent.';
GRANT EXECUTE ON FUNCTION reference_of TO PUBLIC;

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
                           -- `turns` has each job's position in the delivery order, and its serial number.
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
    ) AS candidate (kind, quote)
    WHERE quote <> ''
    ON CONFLICT DO NOTHING;
END $$;
REVOKE ALL ON FUNCTION index_job_identifiers FROM PUBLIC;
COMMENT ON FUNCTION index_job_identifiers IS
    'Stores the identifiers of a job that has passed cutoff 2 in `quotes`. It is safe to repeat.';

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
    'True if a person has freed the serial number of this refused file for a later file. An answer that quotes the '
    'number is then taken to mean the later file.';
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
    'Stores the identifiers of those of a destination''s latest 1,000 jobs that have passed cutoff 2, because answers '
    'to them may still arrive.';

CREATE OR REPLACE FUNCTION index_identifiers_at_cutoff(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM index_job_identifiers(changed)
    FROM destinations
    WHERE id = changed.destination_id AND expects_answers(destinations);
END $$;
REVOKE ALL ON FUNCTION index_identifiers_at_cutoff FROM PUBLIC;
COMMENT ON FUNCTION index_identifiers_at_cutoff IS
    'Stores a job''s identifiers at cutoff 2, if its destination expects answers or acknowledgments.';

CREATE OR REPLACE FUNCTION index_identifiers_for_new_reader() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF expects_answers(NEW) AND NOT expects_answers(OLD) THEN
        PERFORM index_earlier_identifiers(NEW.id);
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION index_identifiers_for_new_reader FROM PUBLIC;
COMMENT ON FUNCTION index_identifiers_for_new_reader IS
    'When a destination begins to expect answers or acknowledgments, stores the identifiers of its earlier jobs, so '
    'that answers can be matched to them too.';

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
    'Returns the key of a delivery that has one of the identifiers in `words`, or else of one whose file had a row '
    'with one of the key digests in `digests`. Null if there is none.';
GRANT EXECUTE ON FUNCTION delivery_with_identifier TO waybill_worker;

CREATE OR REPLACE FUNCTION uses_of_label(wanted uuid) RETURNS SETOF row_labels LANGUAGE sql STABLE AS $$
    SELECT * FROM public.row_labels WHERE label = wanted ORDER BY batch_id + 0 DESC OFFSET 0
$$;
REVOKE ALL ON FUNCTION uses_of_label FROM PUBLIC;
COMMENT ON FUNCTION uses_of_label IS 'Returns every use of a label (batch, file and position), latest batch first.';

CREATE OR REPLACE FUNCTION jobs_with_labels(digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file
        FROM (SELECT DISTINCT unnest(digests) AS wanted) AS asked,
             LATERAL (
                 SELECT DISTINCT batch_id, file
                 FROM uses_of_label(wanted)
                 ORDER BY batch_id DESC, file DESC LIMIT 1000
             ) AS one
    ),
    -- Join the labels to the jobs by batch and file. Grouping does that in one pass, whatever the planner estimates of
    -- the two lists' sizes.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (
            SELECT batch_id, file, wanted, NULL::uuid AS job
            FROM place
            UNION ALL
            SELECT batch.id, labeled_file(one.job), NULL, (one.job).id
            FROM row_batches AS batch, jobs_with_batch(batch) AS one
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
        ) AS combined
        GROUP BY batch_id, file
    )
    SELECT label, array_agg(sender ORDER BY sender)
    FROM sent, unnest(labels) AS label, unnest(senders) AS sender
    GROUP BY label;
END $$;
REVOKE ALL ON FUNCTION jobs_with_labels FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_labels IS
    'For each label digest, returns the jobs whose files had the label, among its latest 1,000 files.';

CREATE OR REPLACE FUNCTION labeled_rows(job export_jobs, part bigint) RETURNS TABLE (digest uuid, keys uuid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
    batch bigint;
BEGIN
    FOR batch IN
        SELECT in_file.batch_id
        FROM rows_in_file_of(job) AS in_file
        WHERE (SELECT true FROM row_labels WHERE batch_id = in_file.batch_id LIMIT 1)
    LOOP
        RETURN QUERY
        WITH place AS MATERIALIZED (
            SELECT row_digest, unnest(given.positions) AS position
            FROM (SELECT DISTINCT row_digest FROM answer_rows WHERE part_id = part) AS reported,
                 -- With `+ 0`, only the primary key can serve this lookup, so no plan scans the batch for each label.
                 LATERAL (
                     SELECT array_agg(position) AS positions
                     FROM row_labels
                     WHERE label = row_digest AND file = own_file AND batch_id + 0 = batch
                     HAVING min(member) = max(member)
                 ) AS given
        ),
        -- Pair each label with the key at its position. The ledger is indexed by chunks of 2^14 positions.
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (
                SELECT position, row_digest, NULL::uuid AS key
                FROM place
                UNION ALL
                SELECT position, NULL, key
                FROM (SELECT DISTINCT position >> 14 AS chunk FROM place) AS needed,
                     LATERAL (
                         SELECT position, key
                         FROM row_entries
                         WHERE batch_id = batch AND position >> 14 = chunk
                         OFFSET 0
                     ) AS entry
                WHERE position BETWEEN (SELECT min(position) FROM place) AND (SELECT max(position) FROM place)
            ) AS combined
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
    'For each label that a part names, returns the key digests of the rows with that label in a job''s file. A label '
    'that occurs in two files of an archive is ambiguous, and is left out.';

CREATE OR REPLACE FUNCTION labels_fit_another_file(job export_jobs, part bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT FROM (
                SELECT one
                FROM export_jobs AS one
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND publish_intended_at IS NOT NULL
                OFFSET 0
            ) AS sent,
                 labeled_rows(one, part)
            GROUP BY digest
            HAVING count(DISTINCT keys) > 1
        );
END $$;
REVOKE ALL ON FUNCTION labels_fit_another_file FROM PUBLIC;
COMMENT ON FUNCTION labels_fit_another_file IS
    'True if the job is a replacement whose file was rebuilt, and a label of this part meant other rows in an earlier '
    'file of the delivery that the partner may have seen.';

CREATE OR REPLACE FUNCTION resolve_labels(part answer_parts) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (
        SELECT FROM rows_in_file_of(job) AS in_file
        WHERE (SELECT true FROM row_labels WHERE batch_id = in_file.batch_id LIMIT 1)
    ) THEN
        RETURN;
    END IF;
    -- New findings are numbered after the existing ones, including notices about the whole file.
    last_number := greatest(
        (SELECT max(number) FROM answer_rows WHERE part_id = part.id),
        (SELECT max(number) FROM answer_notices WHERE part_id = part.id)
    );
    WITH label AS (
        SELECT array_agg(reported ORDER BY (reported).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (
            SELECT digest, keys, NULL::answer_rows AS reported
            FROM labeled_rows(job, part.id)
            UNION ALL
            SELECT row_digest, NULL, reported
            FROM answer_rows AS reported
            WHERE part_id = part.id
        ) AS combined
        GROUP BY digest
        HAVING count(keys) > 0
    ),
    -- A label can cover several rows. The finding keeps its number for the first row, and is copied under new numbers
    -- for the others. If several findings have the same label, result and code, only the first is copied.
    finding AS MATERIALIZED (
        SELECT reported.*, key,
               CASE WHEN place = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label,
             LATERAL (
                 SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)
             ) AS reported,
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
    -- An empty `row_key` marks a refused row whose key text is not known yet. A balance fills it in.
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
    'Turns the findings of a matched part that name labels into findings about the rows with those labels. It is safe '
    'to repeat.';

CREATE OR REPLACE FUNCTION rows_with_label(wanted uuid) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT key
        FROM (SELECT * FROM uses_of_label(wanted) LIMIT 100) AS place,
             LATERAL (
                 SELECT key
                 FROM row_entries
                 WHERE batch_id = place.batch_id AND position >> 14 = place.position >> 14 AND position = place.position
                 LIMIT 1
             ) AS entry
    )
$$;
REVOKE ALL ON FUNCTION rows_with_label FROM PUBLIC;
COMMENT ON FUNCTION rows_with_label IS
    'Returns the key digests of the rows that have a label, among its latest 100 uses.';
GRANT EXECUTE ON FUNCTION rows_with_label TO waybill_api;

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
                       -- Each of the three conditions ranks a job lower when it is true.
                       ORDER BY status = 'Failed'
                                    AND EXISTS (
                                        SELECT FROM sent AS later
                                        WHERE later.delivery_key = sent.delivery_key
                                          AND later.created_at > sent.created_at
                                    ),
                                public.serial_was_reused(sent.id),
                                -- A job from before the period ranks below one within it. The exception is the last job
                                -- before the period while it is undecided, whose answer may just be late.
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
    'Returns the best candidates for an answer among `jobs`, at most ten, latest first. Only jobs that passed the '
    'publish fence before the answer was seen qualify. A replacement is preferred to its failed original. A job within '
    'the reader''s period is preferred to older ones, except to the latest of those if it still awaits its answer. No '
    'job is preferred if the answer''s age is unknown.';

CREATE OR REPLACE FUNCTION jobs_with_rows(digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (
        SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one
    ),
    candidate AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry)) AND (one.job).publish_intended_at < seen_at
    ),
    sent AS (
        SELECT DISTINCT entry.key, candidate.job,
               EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS reported
                   JOIN public.answer_parts AS part ON part.id = reported.part_id
                   WHERE reported.result = 'refused' AND part.job_id = candidate.job
               ) AS was_refused
        FROM entry
        JOIN candidate ON candidate.batch_id = entry.batch_id AND entry.position <@ candidate.positions
    )
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job))
    FROM sent
    GROUP BY key;
END $$;
REVOKE ALL ON FUNCTION jobs_with_rows FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_rows IS
    'For each row key digest, returns the jobs that had sent the row before `seen_at`. If a row was refused and then '
    'sent again, the job in which it was refused is left out.';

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
          -- Identical content is a copy only if it quotes the same identifier, which may come from the answer's name.
          AND EXISTS (
              SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote
          )
    );
BEGIN
    -- If the partner writes an old answer again, its copy may fit a newer job. That neither refuses the newer job nor
    -- proves that its file arrived.
    IF (
        part.refusals > 0
        OR public.severity(part.file_result) > public.severity('accepted')
        OR job.status <> 'Completed'
    )
    AND copies <> '{}'
    AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id)
    THEN
        RETURN 'repeated';
    -- The part was matched only by its rows, and refuses a row that another answer refused for a different job.
    ELSIF part.tied_by = 'rows'
       AND part.refusals > 0
       AND EXISTS (
           SELECT FROM public.answer_rows AS reported
           WHERE reported.part_id = part.id
             AND reported.result <> 'accepted'
             AND reported.result = 'refused'
             AND (
                 SELECT bool_and(earlier.job_id <> job.id)
                 FROM public.findings_about(reported.row_digest) AS before
                 JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
                 WHERE before.result = 'refused' AND earlier.answer_id <> answer.id
             )
       )
    THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Returns are exempt from the next test, because no payment can be returned from a file that failed.
    ELSIF part.named_rows > 0
       AND part.tied_by <> 'request'
       AND NOT answer.rules ? 'reads_returns'
       AND public.labels_fit_another_file(job, part.id)
    THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a ledger can show that the file did not have a row.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        RETURN CASE WHEN public.names_only_other_rows(job, part.id, answer.rules ->> 'query') THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION doubt_about_match FROM PUBLIC;
COMMENT ON FUNCTION doubt_about_match IS
    'Returns why a part may not be about the one job that it fits, or null if there is no doubt. repeated: the same '
    'was already said of another job. after_loss: a job that was lost in a restore may fit too. fits_several: its '
    'labels also fit the file that this one replaces. other_rows: the file had none of its rows.';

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
    -- Take only the latest 100, because a reused name fits every delivery that the destination has ever made.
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
        -- A label may mean a different row in each file, so a recent file must not be preferred to an old one.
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
    'Returns the id of the part for findings that quote the identifier `word`, or whose rows were in the files of '
    '`jobs_with_rows`, and creates the part if necessary. `kinds` lists the kinds of identifier that `word` may be. A '
    'new part is matched if exactly one job fits.';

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
REVOKE ALL ON FUNCTION part_as_matched FROM PUBLIC;
COMMENT ON FUNCTION part_as_matched IS
    'Returns the id of the part with the grouping key `label`, and creates it if necessary. This is for findings that '
    'the caller has already matched to the first of `jobs` (`matched_by`), or has left to a person (`why_unmatched`).';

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
REVOKE ALL ON FUNCTION resolve_rows FROM PUBLIC;
COMMENT ON FUNCTION resolve_rows IS
    'Resolves the labels in an answer''s matched parts to rows. Then, where a part both refuses a row and accepts it '
    'with a warning, downgrades the warning to received, so that it does not dispute the refusal.';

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
    -- The hosts copy this audit entry to their journals, so that a restore cannot lose a refusal unnoticed.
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
    -- The new verdict may cancel the decision to send a refused row again, and no build may take the row meanwhile. So
    -- lock the ledgers (`row_records`). Marking rows to be sent again also takes this lock first.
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
    'Called after an answer was read or matched. Updates whether it needs attention, resolves its labels, marks its '
    'returns, and requests a new verdict for each job that it is matched to.';

CREATE OR REPLACE FUNCTION match_answer_by_hand(
    tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    unmatched bigint[];
BEGIN
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    unmatched := ARRAY(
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
    ELSIF cardinality(unmatched) = 0 THEN
        RETURN 'NothingToTie';
    ELSIF cardinality(unmatched) > 1 THEN
        RETURN 'SeveralParts';
    ELSIF job.destination_id <> answer.destination_id THEN
        RETURN 'OtherDestination';
    ELSIF NOT coalesce(job.delivery_authorized_at < answer.listed_at AND may_have_arrived(job), false) THEN
        RETURN 'NotSentBefore';
    ELSIF (SELECT why_untied IN ('unclear', 'skipped', 'mentioned') FROM answer_parts WHERE id = unmatched[1])
          OR (answer.rules ? 'reads_returns' AND names_only_other_rows(job, unmatched[1], answer.rules ->> 'query'))
    THEN
        RETURN 'NotInFile';
    END IF;
    UPDATE answer_parts
    SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason
    WHERE id = unmatched[1];
    PERFORM refresh_answer_status(of_answer);
    RETURN 'Tied';
END $$;
REVOKE ALL ON FUNCTION match_answer_by_hand FROM PUBLIC;
COMMENT ON FUNCTION match_answer_by_hand IS
    'Records a person''s decision that an unmatched part is about a job, which cannot be undone. If `part_number` is '
    'null, the answer must have exactly one unmatched part. Returns Tied on success, or else the obstacle. '
    'NotSentBefore: the job''s file cannot have reached the partner before the answer was seen. NotInFile: the part '
    'holds unclear, skipped or merely mentioned records, or returns of rows that the file did not have.';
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
    'Records a person''s decision that an answer needs no more attention. Its matched parts still count. Returns '
    'Dismissed, or else the obstacle. ResultUnknown and RowsUndecided mean that the person must first record the '
    'result of an API''s import, or of rows that the answer mentions without a result.';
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
    'Dismisses the answers of the same destination that were both written and fetched before this one, and returns '
    'their number. It skips those that dismiss_answer would refuse, and dismisses none if that applies to this one.';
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
           -- No row is accepted by default if the partner names or counts the result of every row.
           AND (
               greatest(sum(named.count), sum(counted_accepted + refusals))
                   >= (SELECT row_count FROM export_jobs WHERE id = job_id)
           ) IS NOT TRUE
    );
END $$;
REVOKE ALL ON FUNCTION jobs_accepted_by_default FROM PUBLIC;
COMMENT ON FUNCTION jobs_accepted_by_default IS
    'Returns the jobs for which an answer accepts some rows without naming them, either at once or by later silence.';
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
                 FROM uses_of_label(asked.label)
             ) AS found
    ),
    candidate AS MATERIALIZED (
        SELECT row_batch.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions,
               (one.job).publish_intended_at AS sent_at
        FROM row_batches AS row_batch, jobs_with_batch(row_batch) AS one
        WHERE row_batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))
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
        SELECT place.number, candidate.id, candidate.sent_at, place.batch_id, place.position, place.key
        FROM place
        JOIN candidate
            ON candidate.batch_id = place.batch_id
                AND place.position <@ candidate.positions
                AND coalesce(place.file = candidate.file, true)
    ),
    -- A label gives only the row's position, so its key must be looked up. The ledger is indexed by chunks of 2^14
    -- positions. Each chunk that is needed is read once, and the window function copies the key to the label's row.
    keyed AS (
        SELECT combined.number, id, sent_at, batch_id,
               first_value(key) OVER (PARTITION BY batch_id, position ORDER BY key NULLS LAST) AS key
        FROM (
            TABLE sent
            UNION ALL
            SELECT NULL, NULL, NULL, entry.*
            FROM (SELECT DISTINCT batch_id, position >> 14 AS chunk FROM sent WHERE key IS NULL) AS needed,
                 LATERAL (
                     SELECT batch_id, position, key
                     FROM row_entries
                     WHERE batch_id = needed.batch_id AND position >> 14 = chunk
                     OFFSET 0
                 ) AS entry
        ) AS combined
    )
    SELECT DISTINCT ON (keyed.number, key) keyed.number, id, batch_id, key
    FROM keyed
    WHERE id IS NOT NULL AND key IS NOT NULL
    ORDER BY keyed.number, key, id = ANY (defaulted) DESC, sent_at DESC;
END $$;
REVOKE ALL ON FUNCTION rows_with_identifiers FROM PUBLIC;
COMMENT ON FUNCTION rows_with_identifiers IS
    'Finds the rows that some words identify, in the files that an answer would accept by default. `keys` and `labels` '
    'have each word''s digest as a row key and as a label. `number` is the word''s index in those arrays, from 1.';

CREATE OR REPLACE FUNCTION rows_with_findings(of_answer uuid, job export_jobs) RETURNS SETOF uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT DISTINCT reported.row_digest
    FROM answer_parts AS part,
         LATERAL (
             SELECT row_digest FROM answer_rows WHERE part_id = part.id
             UNION ALL
             SELECT unnest(keys) FROM labeled_rows(job, part.id)
         ) AS reported
    WHERE answer_id = of_answer AND job_id = job.id;
END $$;
REVOKE ALL ON FUNCTION rows_with_findings FROM PUBLIC;
COMMENT ON FUNCTION rows_with_findings IS
    'Returns the digests of the rows that an answer''s findings name for a job. For a label, it also returns the key '
    'digests of the rows that have the label.';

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
    -- The rows go into two parts. The part that is matched to the job, if there is one, keeps them undecided. A second,
    -- unmatched part makes the answer need attention.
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
    'Records that an answer mentions rows of a job without a result. `keys` has their digests, and `quoted` the words '
    'that were found in the text. Skips rows that an earlier answer has decided, and returns the number of the others.';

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
        SELECT identified.job, array_agg(DISTINCT batch) AS batches, array_agg(row_digest) AS digests,
               array_agg(CASE WHEN is_certain THEN word END) AS certain_words
        FROM rows_with_identifiers(answer, keys, labels) AS identified
        -- A full join cannot be planned as a nested loop, which would scan one list again for each item of the other.
        FULL JOIN unnest(words, are_certain) WITH ORDINALITY AS one (word, is_certain, number) USING (number)
        GROUP BY identified.job
        HAVING bool_or(is_certain AND identified.job IS NOT NULL)
        ORDER BY identified.job
    LOOP
        SELECT * INTO job FROM export_jobs WHERE id = file.job;
        -- Compare three lists of rows: those in the text, those with findings, and those in the file. Grouping does
        -- that in one pass, whatever the planner estimates of their sizes.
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
        -- If the text mentions nearly all unreported rows and the reader has reported no acceptance, then the answer
        -- lists every row, and the reader skips the accepted ones on purpose. The threshold is 98%, because the search
        -- may miss keys that the format escapes. It is 80% if only part of the text was searched, which gives just an
        -- estimate.
        CONTINUE WHEN unreported.mentioned::numeric * all_bytes
                >= CASE WHEN searched_bytes < all_bytes THEN 0.8 ELSE 0.98 END * unreported.in_file * searched_bytes
            AND NOT EXISTS (
                SELECT FROM answer_parts AS part,
                       LATERAL (
                           SELECT FROM answer_rows
                           WHERE part_id = part.id AND result = 'accepted' AND is_warning IS NOT TRUE
                           LIMIT 1
                       ) AS acceptance
                WHERE answer_id = of_answer AND job_id = job.id
            );
        undecided := undecided + leave_undecided(answer, job.id, unreported.digests, unreported.certain_words);
    END LOOP;
    RETURN undecided;
END $$;
REVOKE ALL ON FUNCTION note_mentions FROM PUBLIC;
COMMENT ON FUNCTION note_mentions IS
    'Takes the words of an answer that its reader has not reported, leaves the rows that they identify undecided, and '
    'returns how many those are. `keys` and `labels` have the words'' digests. A word leaves a row undecided only if '
    '`are_certain` is true for it. The others only help to recognize an answer that lists every row. The words come '
    'from the first `searched_bytes` of a text of `all_bytes`.';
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
    'Summarizes an answer''s notices by their number, codes and deliveries, or returns null if it has none. The text '
    'has no row keys or reasons, so users who may not see content can read it.';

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
REVOKE ALL ON FUNCTION notices_about FROM PUBLIC;
COMMENT ON FUNCTION notices_about IS
    'Counts the notices about a job''s file and its rows. `open_answer` is the earliest answer that has such a notice '
    'and still needs attention.';
GRANT EXECUTE ON FUNCTION notices_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION answer_readers_in(rules jsonb) RETURNS SETOF jsonb LANGUAGE sql IMMUTABLE ROWS 2 BEGIN ATOMIC
    SELECT jsonb_array_elements(
        jsonb_build_array((rules -> 'answers') - 'others') || coalesce(rules #> '{answers,others}', '[]')
    )
    WHERE rules ? 'answers';
END;
REVOKE ALL ON FUNCTION answer_readers_in FROM PUBLIC;
COMMENT ON FUNCTION answer_readers_in IS 'Returns the rules of each reader in a destination''s rules, in order.';
GRANT EXECUTE ON FUNCTION answer_readers_in TO PUBLIC;

CREATE OR REPLACE FUNCTION reader_key(reader jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (reader ->> 'reader') || ' ' || (reader ->> 'name') || coalesce(' ' || (reader ->> 'twin'), '');
REVOKE ALL ON FUNCTION reader_key FROM PUBLIC;
COMMENT ON FUNCTION reader_key IS
    'Identifies a reader within its destination by its plugin and its file name pattern, regardless of its order and '
    'other settings. `twin` distinguishes readers that share both. Null for the rules of an answer that a person has '
    'recorded.';
GRANT EXECUTE ON FUNCTION reader_key TO PUBLIC;

CREATE OR REPLACE FUNCTION active_readers(destination uuid)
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
REVOKE ALL ON FUNCTION active_readers FROM PUBLIC;
COMMENT ON FUNCTION active_readers IS
    'Returns the readers of a destination''s active version. `keys` has the reader''s current key, followed by its '
    'former ones. `every` is its polling interval. `is_silent`: it treats silence as acceptance. `must_decide` is true '
    'for the one reader whose answer must accept or refuse the file: the one with the longest period, preferring those '
    'that expect an answer. For the others, "received" is enough.';
GRANT EXECUTE ON FUNCTION active_readers TO PUBLIC;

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
        -- A reader whose pattern or plugin was corrected gets a new key, but is still the same reader. Find its former
        -- self among the removed ones.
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
        -- `silent_for` is not carried over, because the reader may have been reading the wrong files.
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
    -- If a period became longer, silence stops counting for the files whose new period has not ended.
    UPDATE answer_readers
    SET silent_for = silent_for * tstzmultirange(
        tstzrange(NULL, clock_timestamp() - make_interval(secs => (one ->> 'period_seconds')::float8))
    )
    FROM answer_readers_in(NEW.rules) AS one
    WHERE destination_id = NEW.id AND key = reader_key(one);
    -- Give the changed readers the answers that no reader recognized, and give an added reader the unreadable ones that
    -- a person dismissed. Those that Waybill itself dismissed are only truncated copies. Unreadable answers that nobody
    -- has dismissed need no reset, because a round reads them again after any change.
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
    'Updates `answer_readers` after a change of a destination''s readers, noting when a reader was added, and has the '
    'stored answers read again.';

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
               -- No answer is expected to a refused file, or from a reader that was added after the file was sent.
               WHEN verdict.result = 'refused' OR sent.at < reader.added_at THEN false
               WHEN reader.is_silent THEN reader.must_decide AND (verdict.pending_rows > 0) IS TRUE
               WHEN reader.must_decide AND (verdict.result <> 'received' AND verdict.pending_rows = 0) IS NOT TRUE
                   THEN true
               -- With several readers, each needs an answer of its own, unless a person has recorded one.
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
    FROM active_readers(destination) AS reader
    CROSS JOIN LATERAL (
        SELECT id, delivery_authorized_at
        FROM export_jobs
        WHERE id = of_job
        UNION ALL
        SELECT job_id, authorized_at
        -- `quotes` has the identifiers of sent files, with exactly one of the kind 'key' for each.
        FROM quotes
        WHERE of_job IS NULL
          AND destination_id = destination
          AND kind = 'key'
          AND authorized_at BETWEEN ends_after - reader.period AND ends_before - reader.period
        OFFSET 0
    ) AS sent (id, at)
    LEFT JOIN LATERAL (SELECT result, pending_rows FROM job_answers WHERE job_id = sent.id LIMIT 1) AS verdict ON true
    -- Nothing is awaited for a file whose period had ended before its destination got the reader.
    WHERE sent.at + reader.period > reader.began_at;
END $$;
REVOKE ALL ON FUNCTION answer_waits FROM PUBLIC;
COMMENT ON FUNCTION answer_waits IS
    'Returns one row for each reader and sent file, which says whether the reader still lacks its answer to the file. '
    'It covers the job `of_job`, or, if that is null, each file whose period ends between `ends_after` and '
    '`ends_before`.';
GRANT EXECUTE ON FUNCTION answer_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
          -- An API's reply to a commit is already stored, and is read without delay.
          OR EXISTS (
              SELECT FROM answers
              WHERE destination_id = own.id
                AND read_at IS NULL
                AND reading IS NULL
                AND about_job IS NOT NULL
                AND rereads IS NULL
          )
          -- The last round left work for later (`due_at`). A round occupies a session on the partner's server, so
          -- queued jobs get up to 30 seconds to run first, however short `every_seconds` is.
          OR CASE
              WHEN due_at > tried_at AND due_at < clock_timestamp()
                  THEN due_at < clock_timestamp() - interval '30 seconds'
                      OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              -- Otherwise poll at each reader's interval while a recent file may be answered, or else hourly.
              ELSE EXISTS (
                  SELECT FROM active_readers(own.id) AS reader
                  WHERE tried_at < clock_timestamp() - reader.every
                    AND (
                        tried_at < clock_timestamp() - interval '1 hour'
                        OR EXISTS (
                            SELECT FROM quotes
                            WHERE destination_id = own.id
                              AND kind = 'key'
                              -- Silence counts only after a listing that follows the end of the period. That period
                              -- begins at the publish, a little after `authorized_at`, hence the margin.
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
    'Claims one destination at which a round is due, and returns it, or null if there is none. `served` lists the '
    'caller''s destinations, and `digests` the digest of its answer rules for each, which must be that of the active '
    'version. `was_requested` says that a person asked for the round. While no answer is expected, a round is due once '
    'an hour.';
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
        -- If nothing was sent yet, every file is old. Otherwise only modification times can tell, but a server's clock
        -- may be wrong, and some servers give all files the same early date. So the times are trusted only for a
        -- backlog of more than 100 files.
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
    'At a reader''s first listing, stores the files that predate our first delivery as dismissed answers, so that they '
    'are never fetched. The arrays describe the listed files. Returns the creation time of the destination''s first '
    'job that passed cutoff 2.';
GRANT EXECUTE ON FUNCTION skip_old_answers TO waybill_worker;

CREATE OR REPLACE FUNCTION request_answers(tenant uuid, destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO answer_folders (destination_id, requested_at)
    SELECT id, clock_timestamp() FROM destinations WHERE tenant_id = tenant AND id = destination AND rules ? 'answers'
    ON CONFLICT (destination_id) DO UPDATE SET requested_at = excluded.requested_at;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION request_answers FROM PUBLIC;
COMMENT ON FUNCTION request_answers IS
    'Requests a round at a destination. That round also reads unreadable answers again. Returns false if the '
    'destination has no reader.';
GRANT EXECUTE ON FUNCTION request_answers TO waybill_api;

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
    'Begins a reading under `token`, and discards any unfinished reading of the answer. Returns false in recovery '
    'mode, or if the answer was already read successfully. Such an answer is read again only through queue_rereading.';
GRANT EXECUTE ON FUNCTION begin_reading TO waybill_worker;

CREATE OR REPLACE FUNCTION discard_findings(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM public.answer_rows
    WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
REVOKE ALL ON FUNCTION discard_findings FROM PUBLIC;
COMMENT ON FUNCTION discard_findings IS
    'Deletes the parts of an answer and their findings about rows, for a reading that is not going to count.';

CREATE OR REPLACE FUNCTION store_findings(of_answer uuid, token uuid, findings finding[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    jobs_by_row jsonb;
    part_of bigint[] := array_fill(0::bigint, ARRAY[cardinality(findings)], ARRAY[coalesce(findings[1].number, 1)]);
    found_part bigint;
    place integer;
    grouped record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- The kinds of identifiers that the reader's rules allow for matching.
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    -- A finding that names a row but no delivery is matched through the jobs whose files had that row.
    unquoted := ARRAY(
        SELECT digest
        FROM unnest(findings)
        WHERE 'rows' = ANY (kinds) AND quote IS NULL AND subject = 'row' AND fitting_jobs IS NULL
    );
    SELECT jsonb_object_agg(digest, jobs::text) INTO jobs_by_row
    FROM (SELECT * FROM jobs_with_rows(unquoted, answer.listed_at) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    -- Find or create the part for each group of findings. `label` is set if the host has already matched them, or has
    -- left them to a person.
    FOR grouped IN
        SELECT quote, quoted_as,
               CASE
                   WHEN quote IS NULL
                       AND subject = 'row'
                       AND 'rows' = ANY (kinds)
                       AND answer.rules ->> 'query' IS NOT NULL
                   THEN coalesce(jobs_by_row ->> digest::text, '{}')
               END AS jobs,
               fitting_jobs, tied_by, why_untied,
               -- Each doubtful return gets its own part, so that a person can decide on it separately.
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
            WHEN grouped.label IS NOT NULL
                THEN part_as_matched(
                    of_answer, grouped.label, grouped.fitting_jobs, grouped.tied_by, grouped.why_untied
                )
            ELSE find_or_match_part(
                answer, grouped.quote, CASE WHEN grouped.quoted_as IS NULL THEN kinds ELSE ARRAY[grouped.quoted_as] END,
                grouped.jobs::uuid[]
            )
        END;
        FOREACH place IN ARRAY grouped.numbers LOOP
            part_of[place] := found_part;
        END LOOP;
    END LOOP;
    -- Store the findings, and add their counts and their worst result for the whole file to each part.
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
    'Stores a chunk of findings, whose numbers must be consecutive, in the parts of an answer, and matches new parts '
    'to jobs. Returns false if another reading has begun.';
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
REVOKE ALL ON FUNCTION end_report FROM PUBLIC;
COMMENT ON FUNCTION end_report IS
    'Closes the parts of one report (one file in an archive), so that the next report gets its own parts. If two '
    'reports shared a part, their counts would add up, and a refusal in one would hide an acceptance in the other.';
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
        PERFORM discard_findings(of_answer);
    END IF;
    -- Some doubts about a match show only once all findings are stored. A doubtful part is left to a person.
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
    -- If the reader was changed during this reading, the answer is read again with the new one.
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
COMMENT ON FUNCTION finish_reading IS
    'Ends a reading with the outcome `ended_as`: read, unreadable (`why` gives the reason), or other_kind (the file is '
    'not an answer). The findings count only if it is read. `digest` is the SHA-256 of the reader. Returns false if '
    'another reading has begun.';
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
REVOKE ALL ON FUNCTION retire_incomplete_answer FROM PUBLIC;
COMMENT ON FUNCTION retire_incomplete_answer IS
    'Dismisses the unreadable answer `incomplete`, which was fetched while the partner was still writing it. The '
    'caller has checked that its content is a prefix of the answer `whole`.';
GRANT EXECUTE ON FUNCTION retire_incomplete_answer TO waybill_worker;

CREATE OR REPLACE FUNCTION queue_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The size -2 and the hash of the id give the row a unique key of its own. An answer is thus queued only once.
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
REVOKE ALL ON FUNCTION queue_rereading FROM PUBLIC;
COMMENT ON FUNCTION queue_rereading IS
    'Queues a second reading of an answer by adding its temporary row. Does nothing unless a reader has read the '
    'answer and its content is still kept.';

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
COMMENT ON FUNCTION discard_rereading IS
    'Deletes the temporary row of a second reading, and any findings that it still has.';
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
    'Returns digests of what each part of an answer refers to: the delivery that it quotes, or else each of its rows. '
    'Parts of two readings correspond if they share such a digest.';

CREATE OR REPLACE FUNCTION inherit_matches(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- The reasons for leaving a part unmatched that depend on what was known at the time of the reading.
    choices CONSTANT text[] := '{fits_several,repeated,after_loss}';
BEGIN
    -- A new part can take over the earlier outcome if all its counterparts in the first reading agree on the job.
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

    -- Manual matches are stored by identifier, so that they survive a reading that lacks the identifier. A new part
    -- gets one if all its identifiers were matched to the same job.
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
REVOKE ALL ON FUNCTION inherit_matches FROM PUBLIC;
COMMENT ON FUNCTION inherit_matches IS
    'Carries matches over from the first reading to the second, where both refer to the same delivery or rows. This '
    'preserves a person''s matches, and also the earlier choice among several jobs, which depended on what was known '
    'then.';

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
             ) AS reported
        GROUP BY job_id, row_digest
        HAVING bool_or(result <> 'accepted')
    )
    SELECT job_id, row_digest, words, jsonb_build_object('kind', kind, 'earlier', earlier, 'later', later)
    FROM compared
    WHERE earlier IS DISTINCT FROM later AND (job_id IS NOT NULL OR later IS NOT NULL)
    ORDER BY job_id, words NULLS FIRST;
END $$;
REVOKE ALL ON FUNCTION differences_of FROM PUBLIC;
COMMENT ON FUNCTION differences_of IS
    'Compares a second reading with the first. Returns one row for each job whose file has a different result or '
    'counts, and one for each row whose result differs and that either reading names without accepting it. `digest` '
    'and `named_as` identify the row, and `change` has the earlier and the later result.';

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
        -- If the whole file counted as refused, the refusal of any of its rows may have been retracted.
        IF (SELECT result FROM job_answers WHERE job_id = (changed.job).id) = 'refused' THEN
            changed.retracted := ARRAY(
                SELECT key
                FROM rows_in_file_of(changed.job)
                JOIN row_entries USING (batch_id)
                WHERE position <@ positions
            );
        END IF;
        -- Do not send a row again if only the first reading refused it, and no other answer refuses it or the whole
        -- file.
        PERFORM cancel_sending_again(changed.job, array_agg(key), array_agg(clock_timestamp()))
        FROM unnest(changed.retracted) AS key
        WHERE NOT is_refused_in(counting_parts, key)
          AND (
              SELECT bool_or(file_result = 'refused') OR max(counted_refused) = (changed.job).row_count
              FROM answer_parts
              WHERE id = ANY (counting_parts)
          ) IS NOT TRUE;
        -- A verdict raises a problem when the count of refusals grows. Reset the count, so that new refusals are raised
        -- even if the same number of old ones are gone.
        UPDATE job_answers SET refusals = 0 WHERE job_id = (changed.job).id AND changed.has_new_refusals;
    END LOOP;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION record_differences FROM PUBLIC;
COMMENT ON FUNCTION record_differences IS
    'Stores the differences between a second reading and the first, and requests new verdicts for the affected jobs. '
    'Rows that were marked to be sent again, but are not refused in the second reading, lose that mark. Returns true '
    'if there are differences.';

CREATE OR REPLACE FUNCTION replace_parts(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    old_parts bigint[] := ARRAY(SELECT id FROM answer_parts WHERE answer_id = second.rereads);
    written_off bigint[];
    last_number integer;
BEGIN
    -- A write-off covers the refusals that existed when it was made. Those refusals are kept in parts of their own, so
    -- that no later reading makes the rows due again.
    written_off := ARRAY(
        SELECT id
        FROM answer_parts
        WHERE id = ANY (old_parts)
          AND refusals > 0
          AND coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id))
              <= refusals_written_off_at(job_id)
    );
    -- Refusals that the second reading merely repeats raise no new problem. They keep their original time, so that a
    -- write-off still covers them. Jobs with a new refusal are excluded, because record_differences has reset their
    -- count.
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
    -- Keep the row keys that were already found for refused labels.
    UPDATE answer_rows AS reported SET row_key = (SELECT max(row_key) FROM findings_about(reported.row_digest))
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
COMMENT ON FUNCTION replace_parts IS
    'Replaces the parts of an answer with those of its second reading, but keeps the refusals that were written off.';

CREATE OR REPLACE FUNCTION replace_reading(second answers) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    first answers;
    differs boolean := false;
BEGIN
    SELECT * INTO first FROM answers WHERE id = second.rereads FOR NO KEY UPDATE;
    -- Lock the destination's ledgers (`row_records`), so that no build takes a row while its result changes.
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
                     SELECT FROM rows_in_file_of(job) AS in_file
                     JOIN row_batches AS batch ON batch.id = batch_id
                     JOIN row_records AS ledger ON ledger.id = record_id
                     WHERE retired_at IS NULL AND EXISTS (SELECT FROM row_entries WHERE batch_id = batch.id OFFSET 0)
                 )
           )
       )
    THEN
        -- Keep the first reading: the answer's content is gone, or the ledger has lost the rows that it was matched
        -- with.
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
    'Ends a second reading, which normally replaces the first. If the changed reader could not read the answer, the '
    'first reading still counts, and the failure is stored as a difference. Returns true if there are new differences '
    'for a person to review.';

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
                 FROM uses_of_label(asked.digest)
                 UNION
                 SELECT false, batch_id, position, NULL, one.key
                 FROM entries_of_row(asked.key) AS one
             ) AS found
    ),
    candidate AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id, labeled_file(one.job) AS file, one.positions
        FROM row_batches AS batch, jobs_with_batch(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place)) AND (one.job).publish_intended_at < seen_at
    )
    SELECT place.number - 1, candidate.id, place.is_exact,
           bool_or(EXISTS (SELECT FROM quotes WHERE job_id = candidate.id AND quote = place.quote OFFSET 0)),
           bool_or(
               EXISTS (
                   SELECT FROM findings_about(place.key) AS reported,
                          LATERAL (SELECT * FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part
                   WHERE reported.result = 'refused'
                     AND part.job_id = candidate.id
                     AND (SELECT listed_at FROM answers WHERE id = part.answer_id) < seen_at
               )
           ),
           sum(sent.amount)::text, nullif(min(sent.currency), '')
    FROM place
    JOIN candidate
        ON candidate.batch_id = place.batch_id
            AND place.position <@ candidate.positions
            AND coalesce(place.file = candidate.file, true)
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = place.batch_id AND position = place.position LIMIT 1
    ) AS sent ON true
    GROUP BY 1, 2, 3
    ORDER BY 1, 2 DESC;
END $$;
REVOKE ALL ON FUNCTION payments_named FROM PUBLIC;
COMMENT ON FUNCTION payments_named IS
    'For each record of an answer, returns the payments with its identifiers that were sent before the answer was '
    'seen. The arrays have one element for each record: the digest of the key or label that names its row, the digest '
    'of a row key that it gives beside a label, and the file identifier that it quotes. `number` is the record''s '
    'index, from 0. `is_exact`: the payment was found by `digests`, not by `keys`. `is_quoted`: the record also names '
    'the payment''s file. `was_refused`: an earlier answer has refused or returned it. Rows of one file that share a '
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
    'Marks the matched parts of an answer that refuse rows as returns. Also sets `has_returns` on the batches of their '
    'files, so that builds need to search only those batches for returned rows.';

CREATE OR REPLACE FUNCTION note_silence(destination uuid, round uuid, digest text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (
        SELECT tried_at FROM answer_folders WHERE destination_id = destination AND token = round
    );
    -- Silence does not count for files sent before the last restore or failover that lost data. Their refusal may have
    -- been lost with it, and may be gone from the partner's folder.
    last_loss timestamptz := (
        SELECT max(recorded_at)
        FROM accepted_losses
        WHERE job_id IS NULL AND was_lost_since(recorded_at - interval '1 microsecond')
    );
BEGIN
    -- Block changes of the rules. If a longer period committed meanwhile, sync_readers could not take back the range
    -- that this round adds.
    PERFORM FROM destinations WHERE id = destination FOR SHARE;
    INSERT INTO answer_readers AS known (destination_id, key, silent_for)
    SELECT destination, keys[1], tstzmultirange(tstzrange(since, round_began - period))
    FROM active_readers(destination), greatest(began_at - period, last_loss) AS since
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
    'Called after a round that has fetched every answer. Lets silence count for the files whose period had ended when '
    'the round began, unless an answer is unread, unreadable or unmatched. `round` is the round''s token, and `digest` '
    'identifies the answer rules that it used.';
GRANT EXECUTE ON FUNCTION note_silence TO waybill_worker;

CREATE OR REPLACE FUNCTION silence_about(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    file_sent_at timestamptz := greatest(job.delivery_authorized_at, job.publish_intended_at);
    waits record;
BEGIN
    SELECT file_sent_at + max(period) FILTER (WHERE is_silent) AS until,
           bool_and(file_sent_at <@ silent_for) FILTER (WHERE is_silent) AS counts,
           bool_or(lacks_answer) AS lacks_answer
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
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(file_sent_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
REVOKE ALL ON FUNCTION silence_about FROM PUBLIC;
COMMENT ON FUNCTION silence_about IS
    'Returns the status of acceptance by silence for the rows of a delivered file that no answer names: the end of the '
    'period (`until`), and a `state`. That is accepted, open (the period has not ended), unconfirmed (it has ended, '
    'but note_silence has not covered it yet), or lost (a restore or failover may have lost a refusal). Null if '
    'silence is not agreed, or if anything else leaves those rows in doubt.';
GRANT EXECUTE ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
              SELECT FROM findings_about(mention.row_digest) AS reported
              WHERE reported.result <> 'received' AND reported.part_id = ANY (parts)
              OFFSET 0
          )
    );
END $$;
REVOKE ALL ON FUNCTION count_undecided_mentions FROM PUBLIC;
COMMENT ON FUNCTION count_undecided_mentions IS
    'Counts the rows in a part of mentions that neither another answer nor a person has decided.';

CREATE OR REPLACE FUNCTION has_undecided_mentions(of_answer uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answer_parts AS part
        WHERE answer_id = of_answer AND CASE WHEN why_untied = 'mentioned' THEN count_undecided_mentions(part) > 0 END
    );
END $$;
REVOKE ALL ON FUNCTION has_undecided_mentions FROM PUBLIC;
COMMENT ON FUNCTION has_undecided_mentions IS
    'True if an answer mentions a row that is still undecided. Dismissing the answer would then hide a row that the '
    'partner may have refused.';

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
    'Returns the unmatched parts that may be about a job, from answers that nobody has dismissed.';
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
    'Counts the unmatched parts that may be about a job, for the database roles that may not read the parts '
    'themselves. Also counts the possible returns among them and their undecided mentions, and names the answer to '
    'review first.';
GRANT EXECUTE ON FUNCTION count_unmatched TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION unmatched_records(of_job uuid) RETURNS TABLE (digest uuid, seen_at timestamptz, described jsonb)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN QUERY
    SELECT reported.key, fitting.listed_at,
           jsonb_build_object(
               'answer', (fitting.part).answer_id,
               'answer_name', fitting.answer_name,
               'seen_at', fitting.listed_at,
               'is_possible_return', fitting.lists_returns AND reported.result = 'refused',
               'code', reported.code,
               'quoted', reported.words,
               'reason', reported.reason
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
         ) AS reported;
END $$;
REVOKE ALL ON FUNCTION unmatched_records FROM PUBLIC;
COMMENT ON FUNCTION unmatched_records IS
    'Returns the findings, other than acceptances, of the unmatched parts that may be about a job, each with the '
    'digest of its row''s key. A refusal of the whole file has no digest.';
GRANT EXECUTE ON FUNCTION unmatched_records TO waybill_api;

CREATE OR REPLACE FUNCTION unknown_refused_rows(of_job uuid) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF (SELECT has_unplaced_doubts FROM job_answers WHERE job_id = of_job) IS NOT TRUE THEN
        RETURN;
    END IF;
    -- Only a ledger can show that the file did not have a row.
    IF EXISTS (
        SELECT FROM export_jobs AS job, rows_in_file_of(job) AS in_file
        WHERE job.id = of_job AND (SELECT true FROM row_entries WHERE batch_id = in_file.batch_id LIMIT 1)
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
        JOIN public.row_records AS ledger ON ledger.id = batch.record_id
        WHERE ledger.query = of_query
          AND ledger.retired_at IS NULL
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
            -- A mention is placed in the last part, so that no later acceptance of the whole file decides its row.
            SELECT row_digest, is_group, result,
                   CASE WHEN is_mention THEN cardinality(parts) ELSE part.place END - 1 AS place
            FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                 LATERAL (
                     SELECT row_digest, is_group, result, code = 'mentioned without a result' AS is_mention
                     FROM public.answer_rows
                     WHERE part_id = part.id
                     OFFSET 0
                 ) AS reported
            WHERE NOT (is_mention AND ignores_mentions)
            UNION ALL
            -- The rows of the file itself. A null place marks a digest as one that the file had.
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
    'Counts the rows and groups that `parts` name. They are grouped by kind, and by the index in `parts` (from 0) of '
    'the first part that refuses them, the last that accepts them, and the last that reports them as received. The '
    'kind is group, row, or unknown_row for a row that the job''s file did not have, which only the ledger of '
    '`of_query` can show.';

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
        WHERE is_current IS NOT FALSE OR (batch_of_sent_row(row_digest)).kind IS DISTINCT FROM 'skip'
    ),
    refused AS (
        SELECT count(*) AS total, count(*) FILTER (WHERE is_disputed) AS contradicted
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group
    )
    -- A row that the partner accepts after it was written off (a batch of the kind 'skip') is disputed too, because it
    -- may have been settled another way in the meantime.
    SELECT waiting, retried,
           one.contradicted + CASE WHEN refused.contradicted = 0 THEN 0 ELSE (
               SELECT count(*)
               FROM row_verdicts(of_job)
               WHERE is_disputed AND (batch_of_sent_row(row_digest)).kind = 'skip'
           ) END,
           refused.total - one.total
    INTO releasable, released, disputed, written_off
    FROM undecided_or_retried AS one, refused;
    IF releasable > 0 AND refusals_are_written_off(of_job) THEN
        written_off := written_off + releasable;
    END IF;
    has_doubtful_labels := releasable > 0
        AND (SELECT doubt_about_labels(job) FROM export_jobs AS job WHERE id = of_job) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION count_refused_rows FROM PUBLIC;
COMMENT ON FUNCTION count_refused_rows IS
    'Counts a job''s refused rows by status, for the database roles that may not read the rows themselves. '
    '`releasable`: the row still counts as sent, and is not disputed. `released`: it was marked to be sent again, or '
    'was sent again. `disputed`: the partner has also accepted it. `written_off`: a person has written it off. '
    '`has_doubtful_labels`: see doubt_about_labels.';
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
                       SELECT FROM answer_parts WHERE answer_id = matched.answer_id AND grouped_by = 'unclear'
                   ) AS is_incomplete,
                   jsonb_build_object(
                       'total', (part).counted_rows,
                       'accepted', (part).counted_accepted,
                       'pending', (part).counted_pending,
                       'refused', (part).counted_refused
                   ) AS counts
            FROM parts_of_job(job) AS matched,
                 LATERAL (SELECT rules FROM answers WHERE id = matched.answer_id OFFSET 0) AS answer,
                 LATERAL (
                     SELECT
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND NOT is_group) AS refused_rows,
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND is_group) AS refused_groups,
                         -- A mention is stored as 'received', but the partner has not reported it as pending.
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
    'For each job in `pending_verdicts`, returns its current verdict (`earlier`) and what its answers say (`facts`). '
    'It locks the jobs'' verdicts, so that the facts stay valid until the transaction ends.';
GRANT EXECUTE ON FUNCTION facts_for_verdicts TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION record_verdict(of_job uuid, verdict jsonb, change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    earlier job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    updated job_answers := jsonb_populate_record(earlier, verdict);
BEGIN
    DELETE FROM pending_verdicts WHERE job_id = of_job;
    IF NOT FOUND OR (change = 'none' AND EXISTS (SELECT FROM parts_of_job(of_job))) THEN
        RETURN;
    ELSIF updated.disputed_rows > earlier.disputed_rows THEN
        -- The partner has accepted rows that it had refused, so they must not be sent again. Only decisions from before
        -- the acceptance are canceled, because a person who decided later knew of it.
        PERFORM cancel_sending_again(
            job, array_agg(row_digest),
            array_agg((
                SELECT max((SELECT read_at FROM answers WHERE id = part.answer_id))
                FROM findings_about(one.row_digest) AS reported
                JOIN answer_parts AS part ON part.id = reported.part_id
                WHERE reported.result = 'accepted' AND part.job_id = of_job
            ))
        )
        FROM row_verdicts(of_job) AS one
        WHERE is_disputed;
    END IF;
    DELETE FROM job_answers WHERE job_id = of_job;
    SELECT of_job, job.row_count, answer_id, listed_at
    INTO updated.job_id, updated.total_rows, updated.answer_id, updated.answered_at
    FROM parts_of_job(of_job) ORDER BY listed_at DESC LIMIT 1;
    -- A second reading may have taken away the job's only answer.
    IF NOT FOUND THEN
        RETURN;
    END IF;
    updated.raised_at := CASE change WHEN 'raised' THEN clock_timestamp() ELSE earlier.raised_at END;
    updated.needs_look := earlier.result IS DISTINCT FROM updated.result OR earlier.needs_look;
    INSERT INTO job_answers SELECT (updated).*;
    IF change = 'raised' AND updated.result = 'partly_accepted' THEN
        -- Clearing the state of a problem that is already open makes it be announced again.
        INSERT INTO problems (tenant_id, destination_id, delivery_key)
        VALUES (job.tenant_id, job.destination_id, owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- Normally a host that fetches answers requests the checks. A person can record an answer for a destination without
    -- a reader, so it is done here for such answers.
    PERFORM request_checks_after_answer() WHERE answers_added_by(of_job) IS NOT NULL;
    -- A contradiction is normally announced by the check of the partner's server, but a purged job gets no checks.
    IF job.purged_at IS NOT NULL
       AND earlier.result IS DISTINCT FROM updated.result
       AND (job.status = 'Completed') = (updated.result = 'refused')
    THEN
        PERFORM announce_contradiction(job.id, CASE updated.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END, updated.result = 'refused');
    END IF;
    PERFORM announce(
        'job.answered', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object(
            'delivery_key', job.delivery_key,
            'answer', updated.answer_id,
            'result', updated.result,
            'rows', job.row_count,
            'accepted_rows', updated.accepted_rows,
            'refused_rows', updated.refused_rows,
            'summary', CASE
                WHEN updated.result = 'partly_accepted' OR updated.accepted_rows > 0
                    THEN to_char(updated.accepted_rows, 'FM999,999,999,999') || ' of '
                        || to_char(job.row_count, 'FM999,999,999,999') || ' accepted'
            END
        )
    );
END $$;
REVOKE ALL ON FUNCTION record_verdict FROM PUBLIC;
COMMENT ON FUNCTION record_verdict IS
    'Stores the host''s verdict on a job, and announces it. Does nothing unless the job is in `pending_verdicts`. '
    '`change` compares the verdict with the earlier one: none, updated, or raised (the result changed, or more is '
    'refused or disputed).';
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION request_checks_after_answer() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at
        FROM job_answers
        JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering'
        LIMIT 1000
        FOR UPDATE OF job_answers SKIP LOCKED
    ),
    requested AS (
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A check in progress may have read the verdict before it changed. Such a job keeps `needs_look`, and a later
        -- call requests its check.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id
    )
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION request_checks_after_answer FROM PUBLIC;
COMMENT ON FUNCTION request_checks_after_answer IS
    'Schedules a check of the partner''s server (a row of `looks`) for each job whose result has changed '
    '(`job_answers.needs_look`). In that check, the reconciler weighs the new result as evidence.';
GRANT EXECUTE ON FUNCTION request_checks_after_answer TO waybill_worker;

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
REVOKE ALL ON FUNCTION is_partly_accepted FROM PUBLIC;
COMMENT ON FUNCTION is_partly_accepted IS
    'True if the partner has partly accepted a file of this delivery, so that the job''s change must be skipped. The '
    'callers ask before creating a replacement, before its publish fence, and before correcting a job to Failed, which '
    'makes all its rows owed again. Each of those would send the accepted rows a second time.';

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
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the insertion of a job that would replace a partly accepted file.';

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
        -- The id is appended to each name, which frees the name for a destination of the new environment even if the
        -- copied destination still has open jobs.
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
    'Sets the database''s environment to wanted. It changes nothing if a destination was written since the environment '
    'was last set, unless the database is in recovery mode. Returns the environment that the database has afterwards, '
    'and the number of copied destinations that were disabled.';

CREATE OR REPLACE FUNCTION acquire_login_lock(destination uuid, who uuid, presented bytea, seconds float8,
                                OUT admitted boolean, OUT refused jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal applies for as long as its destination needs attention. It also applies for the first 15 seconds,
    -- because the host that was refused needs a moment to mark the destination.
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
    'Acquires or renews the login lock of the destination''s endpoint for the holder "who". presented is a digest that '
    'identifies the credential. If the server is known to have refused this destination or credential, the lock is not '
    'acquired, and the stored error is returned in refused.';
GRANT EXECUTE ON FUNCTION acquire_login_lock TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION release_login_lock(destination uuid, who uuid, presented bytea, refused jsonb, is_unreadable boolean)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The advisory lock ensures that a host which finds the login lock free also sees the refusal.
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
    'Releases the login lock. It records the error in refused if the server refused the login, and with is_unreadable '
    'that the credential could not be read.';
GRANT EXECUTE ON FUNCTION release_login_lock TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION clear_refused_login() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Clear the refusal for all destinations that share the credential, or their copy of it would stop this destination
    -- again. They may belong to another tenant, so each of them still has to be resumed.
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
    'Clears a recorded refusal, so that hosts try to log in again. It runs when a person resumes the destination, or '
    'when it turns out that the server refused the login only because we had another session open.';

CREATE OR REPLACE FUNCTION destinations_with_same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
REVOKE ALL ON FUNCTION destinations_with_same_refusal FROM PUBLIC;
COMMENT ON FUNCTION destinations_with_same_refusal IS
    'Returns the destinations that are stopped by the same refused or unreadable credential as this one, including '
    'this one. is_at_source is true if the credential is for a source database, and not for the partner''s server.';
GRANT EXECUTE ON FUNCTION destinations_with_same_refusal TO waybill_api;

CREATE OR REPLACE FUNCTION protection_of(description jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
    RETURN array_remove(ARRAY[
        CASE WHEN description
            ?| '{partner.toml.options.recipients,settings.recipients,zip_password_file,zip_password_env}'
            THEN 'encryption' END,
        CASE WHEN description ?| '{signing_key_file,signing_key_env}' THEN 'signing' END,
        CASE WHEN description ->> 'rules.approval' = 'true' THEN 'approval' END
    ], NULL);
REVOKE ALL ON FUNCTION protection_of FROM PUBLIC;
COMMENT ON FUNCTION protection_of IS
    'Returns which of encryption, signing and approval a version of a destination has. description holds its settings '
    'as flat keys, as in destination_versions.';
GRANT EXECUTE ON FUNCTION protection_of TO PUBLIC;

CREATE OR REPLACE FUNCTION protection_gaps(destination uuid) RETURNS TABLE (version_digest text, missing text[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH active AS (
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
    ), required (kind) AS (
        SELECT unnest(array_remove(public.protection_of(description), 'approval')) FROM active
        UNION
        -- Protection that a running worker's version has. Approval is a special case: only the active version can turn
        -- it on, so an outdated version that asked for it would stop every host. It therefore counts only for a version
        -- that was never active and does not have a lower revision.
        SELECT kind FROM active, at_workers AS other, unnest(protection) AS kind
        WHERE is_running
          AND (kind <> 'approval'
               OR (other.chosen_at IS NULL AND other.revision NOT BETWEEN 1 AND active.revision - 1))
        UNION
        -- Protection that a running worker has found in bundle files that it refused to load.
        SELECT jsonb_array_elements_text(report -> 'refused_protection' -> destination::text)
        FROM public.hosts
        WHERE stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds' AND 'worker' = ANY (roles)
    )
    SELECT own.digest, ARRAY(
        SELECT kind FROM required
        WHERE NOT CASE
            -- The database enforces approvals for every host.
            WHEN kind = 'approval' THEN rules @> '{"keeping": {"approval": true}}'
            -- This kind names one file of a set. A description does not list those files, so each host compares its own
            -- with those of the active version.
            WHEN kind LIKE 'encryption of %' THEN 'encryption' = ANY (own.protection)
                OR coalesce(rules #> '{protection,encrypted_members}' ? substring(kind FROM ' of (.*)'), false)
            ELSE kind = ANY (own.protection)
        END
        ORDER BY kind
    )
    FROM active, at_workers AS own;
END $$;
REVOKE ALL ON FUNCTION protection_gaps FROM PUBLIC;
COMMENT ON FUNCTION protection_gaps IS
    'Returns a row for each worker that serves the destination and has not stopped: the digest of its version, and the '
    'required kinds of protection that this version lacks.';
GRANT EXECUTE ON FUNCTION protection_gaps TO PUBLIC;

CREATE OR REPLACE FUNCTION missing_protection(destination uuid) RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce((
        SELECT missing
        FROM protection_gaps(destination) JOIN served_versions AS served ON digest = version_digest
        WHERE destination_id = destination AND is_still_served(served)
        ORDER BY cardinality(missing), missing LIMIT 1
    ), '{}')
$$;
REVOKE ALL ON FUNCTION missing_protection FROM PUBLIC;
COMMENT ON FUNCTION missing_protection IS
    'Returns the protection that the destination''s jobs wait for, which is what the best-equipped running worker '
    'still lacks. It is empty if a running worker lacks nothing, or if none is running.';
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
    -- A success is never overwritten for the same version, so the result does not flip between hosts that disagree. Nor
    -- does a failure to reach the database overwrite a definite error.
    WHERE known.digest <> excluded.digest
       OR (known.fault IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
REVOKE ALL ON FUNCTION note_query_check FROM PUBLIC;
COMMENT ON FUNCTION note_query_check IS
    'Records the result of checking the queries of the version with the digest "checked", if that is the active '
    'version. why is the error, or null on success. certain is false if the database could not be asked.';
GRANT EXECUTE ON FUNCTION note_query_check TO waybill_worker;

CREATE OR REPLACE FUNCTION query_errors() RETURNS SETOF query_checks LANGUAGE sql STABLE AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE fault IS NOT NULL AND in_force_since IS NOT NULL
$$;
REVOKE ALL ON FUNCTION query_errors FROM PUBLIC;
COMMENT ON FUNCTION query_errors IS 'Returns the failed query checks of all active versions.';
GRANT EXECUTE ON FUNCTION query_errors TO PUBLIC;

CREATE OR REPLACE FUNCTION destinations_among(tenants uuid[], wanted uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (wanted) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenants IS NULL
$$;
REVOKE ALL ON FUNCTION destinations_among FROM PUBLIC;
COMMENT ON FUNCTION destinations_among IS
    'Returns the destinations whose id is in wanted and whose tenant is in tenants. A null array does not filter.';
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
    'Refuses to queue a job for a retired destination. The jobs that an existing job creates for the files of its set, '
    'or for its pieces, are exempt.';

CREATE OR REPLACE FUNCTION is_still_served(served served_versions) RETURNS boolean LANGUAGE sql STABLE
    RETURN coalesce((SELECT stopped_at IS NULL AND seen_at > statement_timestamp() - interval '30 seconds'
                     FROM hosts WHERE id = served.host_id),
                    served.recorded_at > statement_timestamp() - interval '30 seconds');
REVOKE ALL ON FUNCTION is_still_served FROM PUBLIC;
COMMENT ON FUNCTION is_still_served IS
    'True if the host that serves this version has not stopped, and was seen in the last 30 seconds. A host that is '
    'not yet in the table hosts counts from the time when it recorded the version.';
GRANT EXECUTE ON FUNCTION is_still_served TO PUBLIC;

CREATE OR REPLACE FUNCTION disabled_by_recovery(destination uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE WHEN detail ? 'needs_person' THEN detail ->> 'reason' END
    FROM audit
    WHERE target = destination::text AND action IN ('disable_destination', 'retire_destination')
    ORDER BY id DESC LIMIT 1
$$;
REVOKE ALL ON FUNCTION disabled_by_recovery FROM PUBLIC;
COMMENT ON FUNCTION disabled_by_recovery IS
    'Returns the reason why the recovery after a restore disabled a destination. Null if it did not, or if a person '
    'has disabled or retired the destination since.';
GRANT EXECUTE ON FUNCTION disabled_by_recovery TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION note_sources(destination uuid, notes jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
REVOKE ALL ON FUNCTION note_sources FROM PUBLIC;
COMMENT ON FUNCTION note_sources IS
    'Replaces the warnings about a destination''s sources. notes maps the name of a doctor''s check to its text.';
GRANT EXECUTE ON FUNCTION note_sources TO waybill_worker;

CREATE OR REPLACE FUNCTION queries_sharing_source(of_destination uuid, of_query text)
RETURNS TABLE (destination uuid, query text, address text)
LANGUAGE sql STABLE AS $$
    WITH reader AS MATERIALIZED (
        -- A relative path is resolved within its bundle, so the partner's name is part of the address.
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
REVOKE ALL ON FUNCTION queries_sharing_source FROM PUBLIC;
COMMENT ON FUNCTION queries_sharing_source IS
    'Returns the queries of all active versions that have the same url_file or url_env as this query, including '
    'itself. A literal url never matches another destination''s, because it is stored as a digest that differs for '
    'each destination.';

CREATE OR REPLACE FUNCTION note_refused_source(of_destination uuid, of_query text, version text, why text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH reader AS MATERIALIZED (
        SELECT DISTINCT ON (destination) destination, query, address
        FROM queries_sharing_source(of_destination, of_query)
        WHERE version = (
            SELECT digest FROM destination_versions WHERE destination_id = of_destination AND in_force_since IS NOT NULL
        )
        ORDER BY destination, query <> of_query, query
    ),
    stopped AS (
        UPDATE destinations
        SET attention_since = clock_timestamp(),
            -- Each destination's message names its own query, because the refused query may be another tenant's.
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
    'After a source database has refused a login, marks all destinations that share the source as needing attention, '
    'so that none of them tries the credential again. Does nothing unless version is the digest of the active version. '
    'why is the error message.';
GRANT EXECUTE ON FUNCTION note_refused_source TO waybill_worker;

CREATE OR REPLACE FUNCTION note_unusable_source(of_destination uuid, of_query text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO logins (destination_id, cause)
    SELECT destination, 'source ' || address
    FROM queries_sharing_source(of_destination, of_query)
    WHERE destination = of_destination AND query = of_query
    ON CONFLICT (destination_id) DO UPDATE
    SET cause = excluded.cause
$$;
REVOKE ALL ON FUNCTION note_unusable_source FROM PUBLIC;
COMMENT ON FUNCTION note_unusable_source IS
    'Records that a destination is stopped by a source address that cannot be used, so that all destinations stopped '
    'by it are resumed together. It does not stop the others, because trying such an address cannot lock an account.';
GRANT EXECUTE ON FUNCTION note_unusable_source TO waybill_worker;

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
REVOKE ALL ON FUNCTION announce FROM PUBLIC;
COMMENT ON FUNCTION announce IS
    'Writes an event of type `what` with the detail `about`, and an outbox row for each channel that subscribes to it.';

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
               -- A job gets `expected_file_name` only at cutoff 2. For a piece, the name of its kept file is used until
               -- then, because only the name tells a reader which piece it is, such as which purchase order.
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
    'The events as their readers get them. The names of the destination and the file are those at the time of reading.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

CREATE OR REPLACE FUNCTION latest_contradiction(job uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
REVOKE ALL ON FUNCTION latest_contradiction FROM PUBLIC;
COMMENT ON FUNCTION latest_contradiction IS
    'Returns the message of the latest event that contradicted a job''s outcome, or null if there is none.';
GRANT EXECUTE ON FUNCTION latest_contradiction TO waybill_api, waybill_corrector, waybill_reader, waybill_recovery;

CREATE OR REPLACE FUNCTION number_events(most integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    last bigint;
    numbered bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM events WHERE position IS NULL) THEN
        RETURN (SELECT last_position FROM event_stream);
    END IF;
    -- This lock lets only one host at a time assign positions, so that they become visible in ascending order.
    SELECT last_position INTO last FROM event_stream FOR UPDATE;
    UPDATE events SET position = last + next.number
    FROM (SELECT id, row_number() OVER (ORDER BY id) AS number
          FROM (SELECT id FROM events WHERE position IS NULL ORDER BY position, id LIMIT most) AS page) AS next
    WHERE events.id = next.id;
    GET DIAGNOSTICS numbered = ROW_COUNT;
    UPDATE event_stream SET last_position = last + numbered;
    RETURN last + numbered;
END $$;
REVOKE ALL ON FUNCTION number_events FROM PUBLIC;
COMMENT ON FUNCTION number_events IS
    'Gives positions to committed events, up to `most` of them, and returns the highest position so far.';

CREATE OR REPLACE FUNCTION advance_events(most integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    here record := database_history();
    last bigint := number_events(most);
BEGIN
    -- After a failover, positions may be assigned a second time. `event_timelines` records up to which position the
    -- cursors of each PostgreSQL timeline are valid. The check keeps a poll that finds nothing new from writing.
    IF NOT EXISTS (SELECT FROM event_timelines
                   WHERE system = here.system AND timeline = here.timeline AND last_position >= last) THEN
        INSERT INTO event_timelines AS known (system, timeline, last_position) VALUES (here.system, here.timeline, last)
        ON CONFLICT (system, timeline) DO UPDATE SET last_position = greatest(known.last_position, last);
    END IF;
    RETURN last;
END $$;
REVOKE ALL ON FUNCTION advance_events FROM PUBLIC;
COMMENT ON FUNCTION advance_events IS
    'Gives positions to committed events, up to `most` of them. It records the highest position for the present '
    'timeline, and returns it.';
GRANT EXECUTE ON FUNCTION advance_events TO waybill_api;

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
    'Returns the rules of a job''s destination for keeping and approving files. If the job was moved from a '
    'destination that requires approval, that requirement (carried_rules) is included.';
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
    'True if the file must be approved by someone other than its authors, because the destination required approval '
    'when the file was built, or requires it at present.';
GRANT EXECUTE ON FUNCTION needs_second_person TO PUBLIC;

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
REVOKE ALL ON FUNCTION authors_of FROM PUBLIC;
COMMENT ON FUNCTION authors_of IS
    'Returns everyone who has created or edited a job of this delivery. None of them counts as a second person.';

CREATE OR REPLACE FUNCTION awaits_approval(kept kept_files) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN kept.is_fixed AND CASE WHEN public.needs_second_person(kept) THEN NOT kept.approved_by_second_person
                                  ELSE kept.waits_because IS NOT NULL AND kept.approved_by IS NULL END;
END $$;
REVOKE ALL ON FUNCTION awaits_approval FROM PUBLIC;
COMMENT ON FUNCTION awaits_approval IS 'True if a kept file needs an approval that it does not have yet.';
GRANT EXECUTE ON FUNCTION awaits_approval TO PUBLIC;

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
    -- Find an author of the job who issued the approver's token, and so could have used it. If the caller does not say
    -- which token was used, every token with the approver's name is considered.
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
    -- The approval covers the job's own file and the waiting files of its set.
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
    -- If an earlier job of the delivery has an unknown outcome, wake_set looks at that job and misses the replacement.
    PERFORM wake_job(own.id) WHERE own.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
REVOKE ALL ON FUNCTION approve_with_token FROM PUBLIC;
COMMENT ON FUNCTION approve_with_token IS
    'Approves the kept file of the job "named", or all files of its set. is_identified says that the person is signed '
    'in or used a token, and checksum is the SHA-256 of what they reviewed. Returns Approved, or else changes nothing '
    'and returns NotWaiting (no file awaits approval), NotIdentified, SamePerson (the approver is an author), '
    'TokenFromAuthor (an author issued the token, which independent_approver forbids), ChecksumMissing or '
    'OtherChecksum.';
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
        -- The kept file is from an earlier attempt, and this attempt sends a different one.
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
    'Refuses cutoff 2 (the authorization to send) if the file lacks a required approval or is not the file that the '
    'job must send. For a set, it also refuses if the set cannot be completed, or an earlier file is not delivered '
    'yet.';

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
REVOKE ALL ON FUNCTION announce_wait_for_approval FROM PUBLIC;
COMMENT ON FUNCTION announce_wait_for_approval IS
    'Emits the event job.awaits_approval if the job''s file needs an approval.';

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
    -- If two jobs record the same content at the same moment, this lock makes the second one see the first.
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
REVOKE ALL ON FUNCTION note_content FROM PUBLIC;
COMMENT ON FUNCTION note_content IS
    'Detects duplicate content. It records the digest of the input of a job''s builder, and returns the latest earlier '
    'delivery to the destination that has the same digest and was sent or may still be sent.';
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
    -- A cancellation takes this lock too. So it either sees the member jobs that are created below, or commits first
    -- and prevents their creation.
    SELECT * INTO own
    FROM export_jobs
    WHERE id = named AND attempt_id = attempt AND status = 'Running'
    FOR NO KEY UPDATE;
    IF NOT FOUND OR job_in_recovery_mode(own) THEN
        RETURN 'NotOwner';
    ELSIF own.stop_request_id IS NOT NULL THEN
        RETURN 'StopRecorded';
    ELSIF EXISTS (SELECT FROM kept_files WHERE job_id = named AND is_fixed) THEN
        -- The worker is repeating its call, because the reply to the first one was lost.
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
    'Records the stored files that an attempt has built. The job "named" gets the last file, and a member job is '
    'created for each of the others. why is the reason why a suspicious file needs approval, or null. Returns Leaves '
    'if the attempt may go on to send the file, and Waits if the job must go back to the queue to wait for an approval '
    'or for its members. NotOwner and StopRecorded (a stop was requested) mean that nothing was recorded.';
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
      -- A replacement gets the original job's scope. If the latest job was edited to another scope, its file does not
      -- fit.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- The file cannot be reused if its rows must not be sent, for example because another file has them.
      AND NOT EXISTS (
          SELECT FROM public.row_files
          WHERE upload_id = kept.upload_id
            AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL
      )
      AND NOT public.set_is_superseded(one)
      AND NOT public.must_be_rebuilt(tenant, key)
      -- A run that is reported as canceled has sent nothing, and retrying one of its pieces must not change that.
      AND (
          (one).piece_of IS NULL
          OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped'))
      )
      -- After a failed build, the file or its name may be the cause, so it is built again. A set or a resend cannot be
      -- built again, and keeps its file.
      AND (
          (one).failure_reason IS DISTINCT FROM 'BuildFailed'
          OR (one).resends IS NOT NULL
          OR public.set_of(one) IS NOT NULL
      );
END $$;
REVOKE ALL ON FUNCTION file_for_replacement FROM PUBLIC;
COMMENT ON FUNCTION file_for_replacement IS
    'Returns the kept file that a replacement of this delivery would send. No row if there is none, or if it cannot be '
    'reused.';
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
    'Called when a job is edited. If the scope or destination has changed, it discards the kept file and its approval. '
    'A job that moves to another destination still needs approval if it did before. Raises an error for a resend, set, '
    'run or piece, whose files are already built.';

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
REVOKE ALL ON FUNCTION kept_until FROM PUBLIC;
COMMENT ON FUNCTION kept_until IS
    'Returns when stored content may be removed under the keep_files setting, counted from the last time that it was '
    'sent. Null if it has not been sent.';
GRANT EXECUTE ON FUNCTION kept_until TO PUBLIC;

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
REVOKE ALL ON FUNCTION describe_kept_file FROM PUBLIC;
COMMENT ON FUNCTION describe_kept_file IS
    'Returns a job''s kept file as JSON, with its stored content and its approval status.';
GRANT EXECUTE ON FUNCTION describe_kept_file TO PUBLIC;

CREATE OR REPLACE FUNCTION supersedes_resend(later export_jobs, earlier export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN later.resends = earlier.resends
        AND later.delivery_key <> earlier.delivery_key
        AND later.created_at > earlier.created_at
        -- Resending only the last file of a set does not supersede a resend of the whole set.
        AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION supersedes_resend FROM PUBLIC;
COMMENT ON FUNCTION supersedes_resend IS
    'True if both jobs resend the same delivery, and the later one supersedes the earlier.';
GRANT EXECUTE ON FUNCTION supersedes_resend TO PUBLIC;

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
    'Returns the job, if any, that retried this canceled job as a separate delivery. Version 0.5.0 rebuilt an '
    'unapproved file that way, under one of the two keys above. If such a job exists, another rebuild would send the '
    'data twice.';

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
    'True if a job was refused or canceled while it awaited approval, and its file was built from queries. False for '
    'an uploaded file, a member of a set, a piece or a resend.';

CREATE OR REPLACE FUNCTION can_be_rebuilt(original export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ended_unapproved(original) AND NOT EXISTS (SELECT FROM separate_retry_of(original));
END $$;
REVOKE ALL ON FUNCTION can_be_rebuilt FROM PUBLIC;
COMMENT ON FUNCTION can_be_rebuilt IS
    'True if a person may retry this job although it is canceled, because its file was never approved and no separate '
    'retry exists.';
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
COMMENT ON FUNCTION describe_refusal IS 'Returns as JSON who refused a job''s file, and why. Null if nobody did.';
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
    'Returns the part of a job''s conditions that concerns unapproved files of its delivery: the latest refusal, and '
    'whether the file can or must be rebuilt. Null if the delivery has no canceled job.';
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
    'its destination that still need attention. Returns a JSON array of up to five refusals. Each says whether the '
    'content is the same, and how many of the refused rows the new file repeats, in all and without a change.';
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
COMMENT ON FUNCTION guard_upload IS
    'Refuses a new delivery whose uploaded file is incomplete or was removed. The row lock keeps the file from being '
    'removed until the delivery commits.';

CREATE OR REPLACE FUNCTION describe_upload(upload uuid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
        FROM public.uploads AS one
        WHERE id = upload
    );
END $$;
REVOKE ALL ON FUNCTION describe_upload FROM PUBLIC;
COMMENT ON FUNCTION describe_upload IS 'Returns as JSON what a host needs in order to read stored content.';
GRANT EXECUTE ON FUNCTION describe_upload TO PUBLIC;

CREATE OR REPLACE FUNCTION database_history(OUT system bigint, OUT timeline bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT control.system_identifier
               # (origin.jobs_oid # 'public.export_jobs'::regclass::oid::bigint)
               # coalesce((SELECT mark FROM public.restores ORDER BY id DESC LIMIT 1), 0),
           ('x' || lpad(substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), 16, '0'))::bit(64)::bigint
    INTO STRICT system, timeline
    FROM pg_control_system() AS control, public.database_origin AS origin;
END $$;
REVOKE ALL ON FUNCTION database_history FROM PUBLIC;
COMMENT ON FUNCTION database_history IS
    'Returns the system identifier and timeline of this database. They change when commits may have been lost.';
GRANT EXECUTE ON FUNCTION database_history TO PUBLIC;

CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean)
    RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- This is the usual case. But if the database has left its original history, even a job that was written in the
        -- present history may change only after an acceptance, which the last statement looks for.
        IF as_proof OR job IS NULL
           OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    IF job IS NULL THEN
        -- Only an advance acceptance of lossless failovers covers a row that is not a job. It does not cover a restore,
        -- or an earlier failover that came after the row was written and was accepted with possible losses.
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
                      -- An acceptance for all jobs is no proof if fences may have been lost at any time since the job
                      -- was last written, that is, on a later timeline or in another system.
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
REVOKE ALL ON FUNCTION history_is_known FROM PUBLIC;
COMMENT ON FUNCTION history_is_known IS
    'True if a row with this known_system and known_timeline can be trusted, because it was written in the present '
    'history or a person has accepted the loss. For a job, as_proof asks whether a missing publish fence proves that '
    'nothing was published, which requires an acceptance with fences_intact. If job is null, the row is a schedule, '
    'counter, ledger or automatic retry, which only an advance acceptance of lossless failovers covers.';
GRANT EXECUTE ON FUNCTION history_is_known TO PUBLIC;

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
    'True from a restore or failover until a person accepts it for all jobs. New jobs wait too, because their delivery '
    'keys may have been used by jobs that the database has lost.';
GRANT EXECUTE ON FUNCTION installation_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION check_witnessed_fence(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (
        SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL
    )
       -- A person has accepted the loss for all jobs since this fence was committed.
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
    'Checks that the database has a publish fence that a host saw committed. If the fence is missing, records it in '
    'forgotten_fences, and declares a restore unless the installation is already in recovery mode. Returns true if the '
    'loss was not known before.';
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
COMMENT ON FUNCTION was_lost_since IS
    'True if a restore or failover may have lost publishes that happened after this moment. A loss does not count if '
    'everything was restored from the journals, or if it was accepted in advance as a lossless failover.';
GRANT EXECUTE ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION job_in_recovery_mode(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;
REVOKE ALL ON FUNCTION job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION job_in_recovery_mode IS
    'True from a restore or failover until a person accepts the loss for this job or for all jobs. Until then, the '
    'job''s delivery key may have been delivered without the database knowing it.';
GRANT EXECUTE ON FUNCTION job_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION automatic_retry_in_recovery_mode(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;
REVOKE ALL ON FUNCTION automatic_retry_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION automatic_retry_in_recovery_mode IS
    'True if the destination''s automatic retry was turned on before a restore or failover. It creates no replacements '
    'until a person turns it on again.';
GRANT EXECUTE ON FUNCTION automatic_retry_in_recovery_mode TO PUBLIC;

CREATE OR REPLACE FUNCTION guard_job_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The database role `waybill_corrector` is exempt, because it writes only what a named person has learned from the
    -- partner.
    IF public.job_in_recovery_mode(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION guard_job_in_recovery_mode IS
    'Skips every change to a job in recovery mode, unless the job is recorded as delivered or is settled by a named '
    'person. To the writer, it looks as if the statement matched no row.';

CREATE OR REPLACE FUNCTION guard_retry_in_recovery_mode() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN public.automatic_retry_in_recovery_mode(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;
REVOKE ALL ON FUNCTION guard_retry_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION guard_retry_in_recovery_mode IS
    'Skips the insertion of a replacement by an automatic retry that is in recovery mode.';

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
    'Keeps a delivery from being marked as late while one of its jobs is in recovery mode, because the file may have '
    'arrived in time. The deadline is checked again afterwards.';

CREATE OR REPLACE FUNCTION close_job_in_recovery_mode(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_in_recovery_mode(closed))
           -- The job failed, but a replacement that was lost in the restore may have delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_in_recovery_mode(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- The job ran again after the loss was accepted, and found its final name occupied. The file with that name
           -- may be its own, sent after the backup.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION close_job_in_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION close_job_in_recovery_mode IS
    'Records a job as delivered when a person has learned that the partner has its file, and marks it with '
    'delivery_forgotten. This transition is not in allowed_transitions, and is possible only for a job that a restore '
    'has affected. Returns false if the job does not qualify.';
GRANT EXECUTE ON FUNCTION close_job_in_recovery_mode TO waybill_corrector;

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
        -- A job has a lease exactly while an attempt works on it. A job that has ended keeps the attempt's id for the
        -- audit.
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
        -- Cutoff 2 (the authorization to send) records these four columns together, and every later status needs them.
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
REVOKE ALL ON FUNCTION job_is_consistent FROM PUBLIC;
COMMENT ON FUNCTION job_is_consistent IS
    'Checks the rules that every row of export_jobs must satisfy. Returns true, or raises check_violation with the '
    'name of the broken rule.';
GRANT EXECUTE ON FUNCTION job_is_consistent TO PUBLIC;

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
REVOKE ALL ON FUNCTION event_is_consistent FROM PUBLIC;
COMMENT ON FUNCTION event_is_consistent IS
    'True if kind is a known kind of export_attempt_events, and the event has the fields that this kind requires.';
GRANT EXECUTE ON FUNCTION event_is_consistent TO PUBLIC;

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
COMMENT ON FUNCTION guard_export_jobs_insert IS
    'Refuses a new job that the current database role may not create, or whose version and counters do not have their '
    'initial values.';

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

    -- Only a claim sets the attempt's id, and only a requeue clears it.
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

    -- A stop request is set once, and a later one does not replace it.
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
    'Refuses a status transition that the current database role may not make, and any change to a column outside the '
    'step that is allowed to write it.';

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
COMMENT ON FUNCTION guard_export_attempt_events IS 'Refuses event kinds that the current database role may not record.';

REVOKE EXECUTE ON FUNCTION guard_purged() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_purged() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- After marking a job as purged, the purge still has to mask a piece's value in the file name.
    IF NEW.expected_file_name <> OLD.expected_file_name
       AND NEW.expected_file_name LIKE '%***%'
       AND to_jsonb(NEW) - 'expected_file_name' = to_jsonb(OLD) - 'expected_file_name'
    THEN
        RETURN NEW;
    END IF;
    -- A person's retry has locked the original job, so it cannot run at the same time as a purge of that job.
    IF TG_OP = 'UPDATE' OR (SELECT purged_at FROM export_jobs WHERE id = NEW.replaces_job_id) IS NOT NULL THEN
        RAISE EXCEPTION 'the history of this delivery was purged' USING ERRCODE = 'WB007';
    END IF;
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION guard_purged FROM PUBLIC;
COMMENT ON FUNCTION guard_purged IS
    'Refuses to change or replace a purged job, because its scope and the evidence needed for a decision are gone.';

CREATE OR REPLACE VIEW destination_limits AS
SELECT own.id AS destination_id, ARRAY[own.id] AS members, (own.rules ->> 'sessions')::bigint AS sessions,
       own.rules -> 'rate' AS rate
FROM destinations AS own
WHERE own.rules ?| '{sessions,rate}'
UNION ALL
SELECT own.id, ARRAY(SELECT id FROM destinations WHERE lower(endpoint) = lower(own.endpoint)),
       CASE
           WHEN limiting.one_session_until > statement_timestamp() THEN 1
           ELSE (limiting.rules ->> 'endpoint_sessions')::bigint
       END,
       limiting.rules -> 'endpoint_rate'
FROM destinations AS own
JOIN destinations AS limiting ON lower(limiting.endpoint) = lower(own.endpoint)
WHERE limiting.rules ?| '{endpoint_sessions,endpoint_rate}' OR limiting.one_session_until > statement_timestamp();
COMMENT ON VIEW destination_limits IS
    'Each limit that applies to a destination, with the destinations that count against it.';
GRANT SELECT ON destination_limits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION exhausted_rates(destination uuid) RETURNS TABLE (rate jsonb, has_room_at timestamptz)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT bound.rate, oldest.recorded_at + period
    FROM public.destination_limits AS bound, make_interval(secs => (bound.rate ->> 'seconds')::float8) AS period,
         LATERAL (SELECT recorded_at FROM public.export_attempt_events AS claimed
                  WHERE claimed.kind = 'Claimed' AND claimed.detail ->> 'destination_id' = ANY (bound.members::text[])
                    AND claimed.recorded_at > (SELECT clock_timestamp()) - period
                  ORDER BY recorded_at DESC OFFSET (bound.rate ->> 'jobs')::bigint - 1 LIMIT 1) AS oldest
    WHERE bound.destination_id = destination;
END $$;
REVOKE ALL ON FUNCTION exhausted_rates FROM PUBLIC;
COMMENT ON FUNCTION exhausted_rates IS
    'Returns the rate limits of a destination and of its endpoint that allow no claim at present, each with the time '
    'at which it allows one again.';
GRANT EXECUTE ON FUNCTION exhausted_rates TO PUBLIC;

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
REVOKE ALL ON FUNCTION exhausted_sessions FROM PUBLIC;
COMMENT ON FUNCTION exhausted_sessions IS
    'Returns the lowest session limit that is used up by the slots ahead of the holder "who", or null if the holder '
    'may open a session.';

CREATE OR REPLACE FUNCTION admit_claim(destination uuid, attempt uuid, seconds float8) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.destination_limits WHERE destination_id = destination) THEN
        RETURN true;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM public.destinations WHERE id = destination;
    IF EXISTS (SELECT FROM public.exhausted_rates(destination)) THEN
        RETURN false;
    END IF;
    RETURN coalesce(public.take_session_slot(destination, attempt, seconds, false), true);
END $$;
REVOKE ALL ON FUNCTION admit_claim FROM PUBLIC;
COMMENT ON FUNCTION admit_claim IS
    'True if the rate and session limits allow a claim. If sessions are limited, it takes a slot for the attempt for '
    'this many seconds. Other claims at a limited endpoint wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_claim TO PUBLIC;

CREATE OR REPLACE FUNCTION take_session_slot(destination uuid, who uuid, seconds float8, waits boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    admitted boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM destination_limits WHERE destination_id = destination AND sessions IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    DELETE FROM session_slots WHERE destination_id = destination AND expires_at < clock_timestamp();
    admitted := (SELECT exhausted_sessions(destination, who)) IS NULL;
    IF admitted OR waits THEN
        INSERT INTO session_slots (holder, destination_id, expires_at)
        VALUES (who, destination, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (holder) DO UPDATE SET expires_at = excluded.expires_at;
    END IF;
    RETURN admitted;
END $$;
REVOKE ALL ON FUNCTION take_session_slot FROM PUBLIC;
COMMENT ON FUNCTION take_session_slot IS
    'Takes or renews a session slot for the holder "who". Returns true if the holder may open a session, false if the '
    'limit is reached, and null if sessions are not limited. With waits, a holder that gets false keeps its place in '
    'the queue.';
GRANT EXECUTE ON FUNCTION take_session_slot TO waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION pass_session_slot(destination uuid, who uuid, successor uuid, seconds float8) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- This commit need not be durable. If a crash loses it, the slot merely stays with its previous holder until it
    -- expires. A claim that relies on the change commits durably afterwards, which flushes this commit too.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    -- Give up the slot if others are queued for one. Also give it up if the limit is shared with other destinations,
    -- because their claims do not queue, so there is no way to see that they are waiting.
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
    -- The server may allow only one session for an account even though no rule says so. An idle session would then lock
    -- out the account's other destinations, so it is kept only if a new job is ready to use it.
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
REVOKE ALL ON FUNCTION pass_session_slot FROM PUBLIC;
COMMENT ON FUNCTION pass_session_slot IS
    'Transfers the slot of the holder "who" to successor, which is the next attempt of the same host, or the same '
    'holder if it keeps an idle session open. Returns false if the slot has expired, or if anybody else may need it.';
GRANT EXECUTE ON FUNCTION pass_session_slot TO waybill_worker;

CREATE OR REPLACE FUNCTION detect_session_limit(
    destination uuid, asking uuid, worker text, login_seconds float8, idle_seconds float8
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    was_open boolean;
    may_be_open boolean;
BEGIN
    -- An attempt that has passed cutoff 2 has certainly logged in. Its session counts as open if it is still running,
    -- or finished so recently that the session overlapped with the refused login.
    SELECT bool_or(job.delivery_authorized_at IS NOT NULL
                   AND (job.lease_expires_at > clock_timestamp()
                        -- A worker reuses its own idle session with a destination, so that one cannot have caused the
                        -- refusal. Any other session may have stayed open for idle_seconds.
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
    'Called after a refused login, to find out whether the server allows only one session. Returns true if another of '
    'our attempts had a session with the same account at that time, and then limits the endpoint to one session for a '
    'day. Returns null if other attempts are still running, so that it is too early to tell. asking is the job that '
    'was refused, login_seconds the time since its login began, and idle_seconds how long workers keep an unused '
    'session.';
GRANT EXECUTE ON FUNCTION detect_session_limit TO waybill_reconciler, waybill_recovery, waybill_worker;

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
REVOKE ALL ON FUNCTION pause_as_asked FROM PUBLIC;
COMMENT ON FUNCTION pause_as_asked IS
    'Pauses a destination whose server has asked us to wait (Retry-After). For ten minutes after the pause, its jobs '
    'are sent one at a time, so that the server can turn away at most one of them.';
GRANT EXECUTE ON FUNCTION pause_as_asked TO waybill_worker;

CREATE OR REPLACE FUNCTION add_wakeup(job uuid, of_priority integer, ready timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.outbox (message_id, kind, job_id, created_at)
    VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO public.outbox_claims (message_id, priority, ready_at) VALUES (message, of_priority, ready);
END $$;
REVOKE ALL ON FUNCTION add_wakeup FROM PUBLIC;
COMMENT ON FUNCTION add_wakeup IS
    'Adds a wake-up for a job to the outbox, to be published no earlier than ready. It runs with the privileges of its '
    'caller. All wake-ups are written through this function.';
GRANT EXECUTE ON FUNCTION add_wakeup TO PUBLIC;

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
    'Returns the positions of those rows of a batch that have reached the partner only in unconfirmed files of an '
    'incomplete set.';

CREATE OR REPLACE FUNCTION unconfirmed_entries(own export_jobs) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    of_set uuid := set_of(own);
BEGIN
    -- A purge removes acknowledgments, so the partner may have accepted a purged file. The rows of a set with a purged
    -- job therefore do not count as unconfirmed.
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
COMMENT ON FUNCTION unconfirmed_entries IS
    'Returns the ledger entries of the unconfirmed rows in a job''s set, except for rows that have a newer version.';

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
        -- `released_by` is set if a person has decided to send the row again.
        WHERE (entry.released_by IS NOT NULL AND was_given_up)
           OR (batch.send <> 'all' AND (batch_of_sent_row(entry.key)).kind = 'file')
    );
END $$;
REVOKE ALL ON FUNCTION set_is_superseded FROM PUBLIC;
COMMENT ON FUNCTION set_is_superseded IS
    'True if completing a job''s set could make the partner import a row twice. That is so if a later file also has '
    'one of its unconfirmed rows, or if the set was given up and such a row is to be sent again.';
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
    'Returns the range of ids that represents a batch in row_debts.owed_by. It begins just after the ledger''s '
    'previous batch, so the ranges of consecutive batches merge. A row that stays owed through a long outage then '
    'needs only one range.';

CREATE OR REPLACE FUNCTION covers_batch(own row_batches, other row_batches) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (own).scope_digest = (other).scope_digest AND coalesce((own).period_end >= (other).period_end, true)
           AND coalesce((own).source_time >= (other).source_time, true)
$$;
REVOKE ALL ON FUNCTION covers_batch FROM PUBLIC;
COMMENT ON FUNCTION covers_batch IS
    'True if the query of batch `own` can be expected to return the rows that batch `other` found. False if it may '
    'lack them merely because it has another scope, its period ends earlier, or its source database lagged behind.';

CREATE OR REPLACE FUNCTION add_owed_rows(
    batch row_batches, keys uuid[], digests bigint[], reason text, surplus boolean DEFAULT false
)
RETURNS void LANGUAGE plpgsql AS $$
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
COMMENT ON FUNCTION add_owed_rows IS
    'Records rows that a batch has found as owed, unless they are owed already. `reason` is the value for '
    'row_debts.why. `surplus` means that the batch left the rows for a later file, so a decision about its own file '
    'does not cover them.';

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
    'Makes rows that a batch had taken owed again, because they did not arrive or a person has decided to send them '
    'again.';

CREATE OR REPLACE FUNCTION link_owed_rows(of_record integer, keys uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    send_rule text := (SELECT send FROM row_records WHERE id = of_record);
BEGIN
    UPDATE row_debts AS owed_row
    SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position
        FROM row_entries AS entry
        WHERE entry.key = owed_row.key
          AND is_current
          AND (send_rule = 'once' OR entry.digest = owed_row.digest OR entry.batch_id > owed_row.seen_by)
    )
    WHERE key = ANY (keys)
      AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = owed_row.key AND is_current));
END $$;
REVOKE ALL ON FUNCTION link_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION link_owed_rows IS
    'Points each of these owed rows to the batch that currently has it, in the owed version or a newer one. If no '
    'batch has it, the link is cleared.';

CREATE OR REPLACE FUNCTION mark_owed_rows_seen(own row_batches, keys uuid[], digests bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- This statement only updates existing rows. It is written as an upsert because ON CONFLICT always finds a row by
    -- its index, whatever the planner estimates for the table's size.
    INSERT INTO row_debts AS owed_row (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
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
        balanced_by = CASE
            WHEN own.kind = 'skip' OR owed_row_is_blocked(owed_row, excluded.digest) THEN owed_row.balanced_by
        END,
        why = CASE
            WHEN own.kind = 'skip' OR owed_row_is_blocked(owed_row, excluded.digest) THEN owed_row.why
            ELSE 'due'
        END;
END $$;
REVOKE ALL ON FUNCTION mark_owed_rows_seen FROM PUBLIC;
COMMENT ON FUNCTION mark_owed_rows_seen IS
    'Records that a batch''s query has returned these rows. For each one that another batch had found and that is '
    'still owed, the returned version becomes the owed one. The row becomes due, unless it is blocked or the batch is '
    'a skip.';

CREATE OR REPLACE FUNCTION owed_row_is_blocked(debt row_debts, offered bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (debt).why = 'unsure' OR ((debt).why IN ('held', 'late') AND (debt).digest = offered);
REVOKE ALL ON FUNCTION owed_row_is_blocked FROM PUBLIC;
COMMENT ON FUNCTION owed_row_is_blocked IS
    'True if no build may take an owed row, where `offered` is the digest of the values that the query has returned. A '
    'row that may have been sent already is always blocked. One that is on hold or late is blocked until its values '
    'change.';

CREATE OR REPLACE FUNCTION arrived_rows(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (
        SELECT coalesce(range_agg(positions), '{}') FROM jobs_with_batch(batch) WHERE outcome_of_rows(job) = 'arrived'
    );
END $$;
REVOKE ALL ON FUNCTION arrived_rows FROM PUBLIC;
COMMENT ON FUNCTION arrived_rows IS
    'Returns the positions of those rows of a batch that have arrived. For a finished skip, these are the rows that a '
    'person has written off.';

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
    'Returns each batch of a ledger that has taken owed rows and has arrived at least in part: its id as `payer`, and '
    'the positions that have arrived. The rows at those positions are not owed, even before update_owed_rows has '
    'deleted them from row_debts.';

CREATE OR REPLACE FUNCTION owed_rows_in(of_record integer) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT owed_row.*
    FROM public.row_batches AS origin
    JOIN public.row_debts AS owed_row ON owed_row.batch_id = origin.id
    WHERE origin.record_id = of_record
      AND origin.has_debts
      -- The subquery runs once, and maps each batch's id to its positions that have arrived.
      AND NOT coalesce(
          owed_row.position <@ (
              (SELECT jsonb_object_agg(payer, arrived) FROM public.batches_delivering_owed_rows(of_record))
                  ->> carried_by::text
          )::int4multirange,
          false
      )
$$;
REVOKE ALL ON FUNCTION owed_rows_in FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_in IS
    'Returns the owed rows of a ledger, without those in row_debts that have arrived meanwhile.';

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
    'Returns the positions of those rows of a batch that did not arrive, and that the ledger does not yet list as owed '
    'again. The next build records them as owed. Until then, a replacement can send the kept file.';

CREATE OR REPLACE FUNCTION report_stuck_owed_rows(of_record integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin
    JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record
      AND has_debts
      AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- This check prevents a deadlock. ON CONFLICT alone would wait for a transaction that is changing the open
      -- problem, and that transaction may be waiting for our lock on the ledger.
      AND NOT EXISTS (
          SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL
      )
    ON CONFLICT DO NOTHING;
END $$;
REVOKE ALL ON FUNCTION report_stuck_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION report_stuck_owed_rows IS
    'Opens a problem for each delivery of a ledger with owed rows that will not be sent until a person acts, or whose '
    'builder reported fewer rows than it received.';

CREATE OR REPLACE FUNCTION batches_of_delivery(tenant uuid, key text) RETURNS SETOF row_batches
LANGUAGE plpgsql STABLE ROWS 2 AS $$
BEGIN
    RETURN QUERY
    SELECT batch.*
    FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
    WHERE job.tenant_id = tenant AND job.delivery_key = key AND batch.send <> 'all';
END $$;
REVOKE ALL ON FUNCTION batches_of_delivery FROM PUBLIC;
COMMENT ON FUNCTION batches_of_delivery IS
    'Returns the batches of all jobs and attempts of a delivery key, except those that were taken under send = "all".';

CREATE OR REPLACE FUNCTION rows_owed_by(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
LANGUAGE sql STABLE AS $$
    -- The three branches find the stored owed rows of an ordinary batch, those of a piece's batch, and the rows that
    -- did not arrive but are not yet stored as owed.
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
      -- The watermark of a new ledger starts at 1970, so that ledger finds the owed rows of a retired one again. A
      -- retired ledger therefore owes only the rows that are missing from the query.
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
    'Returns the rows that a batch has found, and that are neither delivered nor in its own waiting file. The same key '
    'may be returned twice. `why` is row_debts.why, or missing. `is_carried` means that the row is in another batch '
    'that may still arrive, and `is_surplus` that this batch left it for a later file.';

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
    'True if a batch is complete and was delivered, was a skip, had nothing to send, or has passed all its rows on to '
    'pieces.';
GRANT EXECUTE ON FUNCTION batch_has_arrived TO waybill_worker;

CREATE OR REPLACE FUNCTION is_accounted_for(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN batch.counts_debts
        AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id)
        AND (
            batch.built_at IS NOT NULL
            -- If a build broke off, it is unknown which rows it would have found. They are accounted for only if a
            -- later batch has queried the same span of time and has arrived. That does not apply to a query that uses
            -- :period_start, which hides older rows.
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
                    SELECT FROM row_records AS ledger
                    JOIN destination_versions USING (destination_id)
                    WHERE ledger.id = batch.record_id
                      AND in_force_since IS NOT NULL
                      AND 'period_start' = ANY (parameters)
                )
        );
END $$;
REVOKE ALL ON FUNCTION is_accounted_for FROM PUBLIC;
COMMENT ON FUNCTION is_accounted_for IS
    'True if the ledger knows every row that a batch should have taken, so that none is lost if its file is never '
    'sent.';

CREATE OR REPLACE FUNCTION owed_rows_of_piece(batch row_batches)
RETURNS TABLE (key uuid, why text, needs_person boolean, is_carried boolean)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off AS $$
BEGIN
    -- `returned_at` is set once some of the batch's rows turned out not to have arrived. `was_passed` means that a
    -- later batch has taken one of its rows, or marked one to be sent again.
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person,
           coalesce(carrying_batch.is_open, false)
    FROM (
        SELECT (owed_row).carried_by, array_agg(owed_row) AS owed_rows
        FROM (
            SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS owed_row
            FROM row_entries AS entry
            WHERE batch_id = batch.id
            OFFSET 0
        ) AS found
        WHERE (owed_row).owed_by @> batch.id
        GROUP BY 1
    ) AS owed
    LEFT JOIN LATERAL (
        SELECT arrived_rows(other) AS arrived,
               is_open AND id <> batch.id AND isempty(rows_to_owe_again(other)) AS is_open
        FROM row_batches AS other
        WHERE id = owed.carried_by
        OFFSET 0
    ) AS carrying_batch ON true
    CROSS JOIN LATERAL (
        SELECT * FROM unnest(owed.owed_rows) WHERE NOT coalesce(position <@ carrying_batch.arrived, false) OFFSET 0
    ) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
REVOKE ALL ON FUNCTION owed_rows_of_piece FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_of_piece IS
    'Returns the owed rows of a piece''s batch, for rows_owed_by. It looks them up by their keys, because the batches '
    'of thousands of other pieces may have owed rows too.';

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
REVOKE ALL ON FUNCTION pieces_owe_rows FROM PUBLIC;
COMMENT ON FUNCTION pieces_owe_rows IS
    'True if a piece of the run owes rows: they must still go into another file, or that file has yet to arrive.';

CREATE OR REPLACE FUNCTION jobs_with_batch(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file
    JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    -- A job without a fixed kept file sends everything that its latest attempt has taken.
    SELECT one, '{[0,)}'
    FROM public.export_jobs AS one
    WHERE id = batch.job_id
      AND attempt_id = batch.attempt_id
      AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;
REVOKE ALL ON FUNCTION jobs_with_batch FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_batch IS
    'Returns the jobs whose files contain rows of a batch, each with the positions of those rows. These are the job '
    'that built the batch, the members of its set, and their replacements and resends.';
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
    'Returns the rows in a job''s file, as positions in batches. They are those of its kept file if that is fixed, and '
    'otherwise those that its latest attempt has taken.';
GRANT EXECUTE ON FUNCTION rows_in_file_of TO PUBLIC;

CREATE OR REPLACE FUNCTION outcome_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build its file again, and then find at the partner the file that it had sent in
        -- the lost time. A person closes it as delivered (`delivery_forgotten`). The file that arrived has other rows
        -- than the new build, so the rows of the new build do not count as sent.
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
        -- The replacement of a job with an unknown outcome has the same rows, so they have arrived if it has.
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
    -- The job is recorded as failed, but a later check of the partner's server, or a replacement, may have seen its
    -- file there. The rows are then unconfirmed, even if a person has dismissed the problem.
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
    -- A failed piece keeps its rows until a person decides.
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE status_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that were built for it. So a failed file keeps its rows until the set
    -- has ended or is given up.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
REVOKE ALL ON FUNCTION outcome_of_rows FROM PUBLIC;
COMMENT ON FUNCTION outcome_of_rows IS
    'Returns what became of the rows in a job''s file: arrived, in_doubt (they may have arrived), pending (they can '
    'still be sent in this file) or returned (they did not arrive in this file, and will not).';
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
    -- The intersection with `batch.held` keeps a file that is still to be sent from taking back rows that are already
    -- owed again.
    SELECT coalesce(range_agg(positions) FILTER (WHERE outcome = 'arrived'), '{}'),
           coalesce(range_agg(positions) FILTER (WHERE outcome = 'in_doubt'), '{}')
               + coalesce(range_agg(positions) FILTER (WHERE outcome = 'pending'), '{}') * batch.held
    INTO arrived, unsettled
    FROM (SELECT positions, public.outcome_of_rows(job) AS outcome FROM public.jobs_with_batch(batch) OFFSET 0) AS file;
    held := arrived + unsettled;
    is_open := NOT isempty(unsettled - arrived);
    -- A partner may import a set only when its last file arrives. The batch stays open until then, which makes newer
    -- versions of all its rows wait. Otherwise the older versions could be imported last.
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
    'Computes a batch''s `held` (the positions that have arrived or still may) and `is_open` (some are not settled) '
    'from the present state of its jobs. The stored columns are only as recent as the batch''s last review.';
GRANT EXECUTE ON FUNCTION status_of_batch TO PUBLIC;

CREATE OR REPLACE FUNCTION entries_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM row_entries WHERE key = row_digest AND is_current
    UNION ALL
    SELECT * FROM row_entries WHERE key = row_digest AND NOT is_current;
END;
REVOKE ALL ON FUNCTION entries_of_row FROM PUBLIC;
COMMENT ON FUNCTION entries_of_row IS
    'Returns all ledger entries of one row, given the digest of its key. Current and earlier entries are read '
    'separately, because each kind has its own partial index.';
GRANT EXECUTE ON FUNCTION entries_of_row TO PUBLIC;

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
                WHEN job.resends IS NULL OR ledger.send = 'changes' THEN 'unrecorded'
            END
        )
        FROM row_records AS ledger
        LEFT JOIN rows_in_file_of(job) AS carried
            ON ledger.id = (SELECT record_id FROM row_batches WHERE id = carried.batch_id)
        WHERE ledger.destination_id = job.destination_id AND ledger.retired_at IS NULL AND ledger.send <> 'all'
    );
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows_in FROM PUBLIC;
COMMENT ON FUNCTION obstacle_of_rows_in IS
    'Returns why the destination''s active ledgers forbid sending the file that a job has built or kept, or null if '
    'they allow it. The code is overtaken if the job''s set is superseded, unrecorded if a ledger has no batch for the '
    'file, or one of the codes of obstacle_of_rows.';
GRANT EXECUTE ON FUNCTION obstacle_of_rows_in TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    send_rule text := (SELECT send FROM row_records WHERE id = batch.record_id);
BEGIN
    IF send_rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN send_rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS own, entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND NOT own.is_current AND own.position <@ positions
              -- `+ 0` keeps the planner from using an index on batch_id. If its statistics do not include the later
              -- batches yet, it might otherwise read all of them for each row.
              AND other.batch_id + 0 > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (
              released_by IS NOT NULL
              OR EXISTS (SELECT FROM active_entries_of_row(own.key) WHERE batch_id + 0 > named)
          )
    ) THEN
        RETURN 'decided';
    ELSIF EXISTS (
        SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named
    ) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, active_entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (send_rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;
COMMENT ON FUNCTION obstacle_of_rows IS
    'Returns why the rows at these positions of batch `named` must not be sent, or null if they may. unrecorded: the '
    'batch is unfinished, or was built without filtering out sent rows. returned: some of the rows are owed again. '
    'outdated: a resend would repeat an older version of a row. decided: a person has since skipped a row, or marked '
    'it to be sent again. arrived: a row has turned out to have arrived in another file, or may have.';
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
        OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND fault IS NOT NULL);
    has_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    unprotected text[] := ARRAY(SELECT version_digest FROM protection_gaps(job.destination_id) WHERE missing <> '{}');
    active destination_versions;
BEGIN
    IF NOT (has_notes OR has_one_receiver OR unprotected <> '{}') THEN
        RETURN NULL;
    END IF;
    SELECT * INTO active
    FROM destination_versions
    WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', active.query_digest,
        'has_source_notes', has_notes,
        'unprotected_versions', unprotected,
        'missing_protection', CASE WHEN unprotected = '{}' THEN '{}' ELSE missing_protection(job.destination_id) END,
        -- These versions deliver to another account or folder than the active version does.
        'misdirected_versions', ARRAY(
            SELECT digest
            FROM destination_versions
            WHERE has_one_receiver AND destination_id = job.destination_id AND receiver <> active.receiver
        ),
        'waits', CASE WHEN has_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE
            WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                THEN obstacle_of_rows_in(job)
        END
    );
END $$;
REVOKE ALL ON FUNCTION row_conditions FROM PUBLIC;
COMMENT ON FUNCTION row_conditions IS
    'Returns the part of job_conditions that concerns the ledger, the source and the protection of files (encryption, '
    'signing and approval), or null if none of that applies. `rules` are the rules of the job''s destination.';
GRANT EXECUTE ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION guard_rows(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    obstacle text;
BEGIN
    -- This lock prevents a race with a review, which makes rows owed again. Either the review waits and then sees that
    -- this job is being sent, or it has committed before the next statement checks the rows.
    PERFORM FROM row_records WHERE destination_id = changed.destination_id AND retired_at IS NULL ORDER BY id FOR SHARE;
    IF FOUND THEN
        obstacle := coalesce(why_rows_wait(changed.destination_id), obstacle_of_rows_in(changed));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', changed.id, obstacle USING ERRCODE = 'WB010';
    END IF;
END $$;
REVOKE ALL ON FUNCTION guard_rows FROM PUBLIC;
COMMENT ON FUNCTION guard_rows IS
    'Raises an error at cutoff 2 if the ledger has not assigned a file''s rows to that file, has taken them back '
    'since, or is waiting for a person''s decision.';

CREATE OR REPLACE FUNCTION filters_sent_rows(of_record integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.row_records WHERE id = of_record);
REVOKE ALL ON FUNCTION filters_sent_rows FROM PUBLIC;
COMMENT ON FUNCTION filters_sent_rows IS
    'True if a ledger keeps rows that were already sent out of later files. Under send = "all" every file has all rows '
    'of the query, so marking a row to be sent again would change nothing.';
GRANT EXECUTE ON FUNCTION filters_sent_rows TO PUBLIC;

CREATE OR REPLACE FUNCTION batch_of_sent_row(of_key uuid) RETURNS row_batches
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT batch
        FROM row_batches AS batch
        WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current)
    );
END $$;
REVOKE ALL ON FUNCTION batch_of_sent_row FROM PUBLIC;
COMMENT ON FUNCTION batch_of_sent_row IS
    'Returns the batch, a file or a skip, because of which the row with this key counts as sent. Null if there is '
    'none.';

CREATE OR REPLACE FUNCTION why_rows_wait(destination uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT wait FROM row_records AS known, why_ledger_waits(known) AS wait
            WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
            ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION why_rows_wait FROM PUBLIC;
COMMENT ON FUNCTION why_rows_wait IS
    'Returns what a person must confirm about a destination''s ledgers before any of its jobs may start, as a code of '
    'why_ledger_waits, or null. If there are several codes, restored comes first and earlier_files last.';
GRANT EXECUTE ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION why_ledger_waits(known row_records) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, known.known_system, known.known_timeline, true) THEN 'restored'
                WHEN known.receiver <> active_receiver(known.destination_id) THEN 'other_receiver'
                WHEN known.question IS NOT NULL THEN known.question
                WHEN known.lacks_earlier_files THEN 'earlier_files' END;
END $$;
REVOKE ALL ON FUNCTION why_ledger_waits FROM PUBLIC;
COMMENT ON FUNCTION why_ledger_waits IS
    'Returns why a ledger may be wrong about which rows the partner has, or null if it can be trusted. restored: the '
    'database was restored or has failed over. other_receiver: the destination delivers to another account or folder. '
    'earlier_files: the ledger may lack rows that were sent or written off. Any other code is the open question in '
    'row_records.question.';

CREATE OR REPLACE FUNCTION active_receiver(destination uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT receiver FROM public.destination_versions
        WHERE destination_id = destination AND in_force_since IS NOT NULL
    );
END $$;
REVOKE ALL ON FUNCTION active_receiver FROM PUBLIC;
COMMENT ON FUNCTION active_receiver IS
    'Returns the account and folder to which a destination''s active version delivers.';

CREATE OR REPLACE FUNCTION watermark(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The watermark must not pass a batch that is unsettled, or whose undelivered rows are not yet stored as owed. Each
    -- batch's status is computed here, because only a review updates the stored one. A preview thus gets the same
    -- answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, status_of_batch(batch) AS present
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (present.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ present.held);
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
    'Returns the time up to which builds have found the rows of this scope, or 1970 if there is no such time yet.';
GRANT EXECUTE ON FUNCTION watermark TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    owed_since timestamptz;
    withdrawn timestamptz := withdrawn_since(of_record, scope);
BEGIN
    -- Late rows, and rows that may have been sent already, wait for a decision and do not keep the watermark back.
    SELECT min(since)
    INTO owed_since
    FROM row_batches AS origin
    WHERE record_id = of_record
      AND has_debts
      AND scope_digest = scope
      AND EXISTS (
          SELECT FROM owed_rows_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
      );
    -- A withdrawn row must be found if it comes back. If the destination has no daily balance to do that, each build
    -- reads back far enough.
    IF withdrawn IS NOT NULL THEN
        SELECT least(owed_since, CASE WHEN NOT rules -> 'rows' ? 'balance_seconds' THEN withdrawn END)
        INTO owed_since
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record);
    END IF;
    RETURN least(watermark(of_record, scope), owed_since);
END $$;
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
COMMENT ON FUNCTION delivered_until IS
    'Returns the value for a query''s :delivered_until. That is the watermark, or an earlier time if the query must '
    'read further back to find owed or withdrawn rows.';
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION rewind_watermark(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION rewind_watermark FROM PUBLIC;
COMMENT ON FUNCTION rewind_watermark IS
    'Moves the watermark back to before a batch, so that the query returns its rows again. It is for a batch whose '
    'rows did not arrive or are to be sent again, but are not tracked as owed rows, as under send = "all".';

CREATE OR REPLACE FUNCTION extend_lookback_for(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE row_batches AS origin
    SET since = least(origin.since, found.horizon)
    FROM (
        SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon
        FROM (
            SELECT DISTINCT batch_id, seen_by FROM row_debts WHERE key = ANY (keys) AND why IN ('late', 'unsure')
        ) AS late_row
        GROUP BY batch_id
    ) AS found
    WHERE origin.id = found.batch_id;
END $$;
REVOKE ALL ON FUNCTION extend_lookback_for FROM PUBLIC;
COMMENT ON FUNCTION extend_lookback_for IS
    'Moves the `since` of the batches that found these late rows back to where the balance began to read (`horizon`). '
    'Once the rows are due, an ordinary query then reads far enough back to return them.';

CREATE OR REPLACE FUNCTION keep_rows(of_record integer) RETURNS interval LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record)
    );
END $$;
REVOKE ALL ON FUNCTION keep_rows FROM PUBLIC;
COMMENT ON FUNCTION keep_rows IS 'Returns how long a ledger keeps its rows, or null if it keeps them forever.';

CREATE OR REPLACE FUNCTION earliest_safe_watermark(known row_records) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (known).purged_until + (statement_timestamp() - (known).purged_until) / 2;
REVOKE ALL ON FUNCTION earliest_safe_watermark FROM PUBLIC;
COMMENT ON FUNCTION earliest_safe_watermark IS
    'Returns the earliest :delivered_until with which a row that the ledger lacks can be taken as unsent. With an '
    'earlier one, the query may return rows that were sent and then purged from the ledger. The result lies halfway '
    'between the purged time and now, because the query subtracts its own lookback. Null if nothing was purged.';

CREATE OR REPLACE FUNCTION may_read_purged_rows(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL
        AND known.send <> 'all'
        AND scope <> ALL (known.scopes_past_purge)
        AND watermark(known.id, scope) = 'epoch';
END $$;
REVOKE ALL ON FUNCTION may_read_purged_rows FROM PUBLIC;
COMMENT ON FUNCTION may_read_purged_rows IS
    'True if the watermark of a new scope would start at 1970 although the ledger was purged, and no person has '
    'allowed that. The query could then return purged rows, which would be sent a second time.';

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
COMMENT ON FUNCTION withdraw_rows IS 'Turns these owed rows into withdrawn rows.';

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
          -- `balanced_by` is the latest balance that found the row. It is null once a build could have taken the row.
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
    'Withdraws the owed rows that only balances have found, and that batch `own` should have found again but did not. '
    '`own` must be a build or a balance that has read its query''s whole result.';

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
    'Ends the withdrawal of these rows, because a query has returned them again. Returns the keys of those that were '
    'withdrawn and need no decision, or null if there are none. The caller must take all of them into a batch, or '
    'record them as owed.';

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
    'Returns the watermark with which the query would find the rows that were withdrawn in the last year, or null if '
    'there are none.';

CREATE OR REPLACE FUNCTION size_of_delivery(original uuid, OUT files bigint, OUT row_total bigint) LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION size_of_delivery FROM PUBLIC;
COMMENT ON FUNCTION size_of_delivery IS
    'Returns the number of data files and of rows in the delivery of this original job, which may be a set.';
GRANT EXECUTE ON FUNCTION size_of_delivery TO PUBLIC;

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
    size record := size_of_delivery(previous.original_job_id);
    skipped_serials bigint := greatest(number - coalesce(previous.serial, 0) - 1, 0);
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
            SELECT day_serial + (size_of_delivery(original_job_id)).files
            FROM (
                SELECT *
                FROM turns
                WHERE destination_id = destination AND counted_on = of_date AND serial IS NOT NULL
                ORDER BY position DESC LIMIT 1
            ) AS latest
        ),
        1
    );
    -- A restore may have lost deliveries that no journal has, and their sizes are unknown. Both counts jump ahead by a
    -- generous estimate, so that they do not repeat a value that the partner has seen.
    IF was_lost_since(coalesce(
        (SELECT coalesce(delivery_authorized_at, created_at) FROM export_jobs WHERE id = previous.original_job_id),
        '-infinity'
    ))
    THEN
        earlier_rows := earlier_rows + (least(skipped_serials, 100) + 1) * greatest(10 * size.row_total, 10000);
        first_file := first_file + CASE
            WHEN was_lost_since(of_date::timestamp AT TIME ZONE zone) THEN least(skipped_serials, 10) * size.files
            ELSE 0
        END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION next_counts FROM PUBLIC;
COMMENT ON FUNCTION next_counts IS
    'Returns the counts for a job that is about to get the serial number "number", and whose file names show the time '
    '"moment": its date, the number of its first file on that date, and the total of rows in earlier deliveries.';
GRANT EXECUTE ON FUNCTION next_counts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION serial_needs_confirmation IS
    'True after a restore, until a person has confirmed the destination''s last serial number.';
GRANT EXECUTE ON FUNCTION serial_needs_confirmation TO PUBLIC;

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
                     public.time_in_names(public.job_blocking_order(destination)),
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
REVOKE ALL ON FUNCTION serial_day_in_doubt FROM PUBLIC;
COMMENT ON FUNCTION serial_day_in_doubt IS
    'For a counter with `reset`, returns the earliest date whose period still needs a confirmation after a restore. It '
    'considers today and the dates of the jobs that are next. Null if none needs one.';
GRANT EXECUTE ON FUNCTION serial_day_in_doubt TO PUBLIC;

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
    'True if the delivery of this original job has ended, and the partner has refused each of its files that may have '
    'arrived.';

CREATE OR REPLACE FUNCTION confirm_last_serial(
    destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean
) RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    today date;
    days date[];
    stated_round integer;
    was_restored boolean;
    above_stated uuid[];
    refused uuid[];
BEGIN
    -- Claims take this lock too, so no job gets a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    SELECT serial_day(rules, clock_timestamp()),
           serial_period(rules, coalesce(of_day, serial_day(rules, clock_timestamp()))), round + started_again::integer,
           NOT history_is_known(NULL, known_system, known_timeline, true)
    INTO today, days, stated_round, was_restored
    FROM serial_numbers
    JOIN destinations ON id = destination_id
    WHERE id = destination;
    stated_round := coalesce((SELECT in_round FROM highest_serial(destination, days)), stated_round);
    above_stated := ARRAY(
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
            SELECT original_job_id FROM turns AS turn WHERE original_job_id = ANY (above_stated)
            ORDER BY turn.serial DESC LIMIT 1000
        ) AS highest
        WHERE number_was_refused(original_job_id)
    );
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above_stated)) AND one.job <> ALL (refused)
      AND (one.is_fixed OR NOT one.is_open)
    ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed
    FROM numbered_deliveries(destination) AS one JOIN turns ON original_job_id = one.job
    WHERE one.job <> ALL (above_stated) AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed
               ELSE one.in_doubt AND one.job <> ALL (keep) AND (days IS NULL OR day = ANY (days)) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- Free the numbers and names of the refused deliveries. Other files will get them, so these deliveries cannot be
    -- retried under their keys. Setting `released_by` prevents that.
    UPDATE turns
    SET serial = NULL, released_by = coalesce(released_by, 'the person who freed its serial number')
    WHERE original_job_id = ANY (refused);
    DELETE FROM final_names AS held
    USING unnest(refused) AS original, jobs_of_set(original) AS file
    WHERE NOT held.reused AND (held.tenant_id, held.delivery_key) = ((file.job).tenant_id, (file.job).delivery_key);
    -- End their checks of the partner's server (`looks`), because whatever appears under those names from here on
    -- concerns the later files. The check of a Completed job goes on until its refusal has been announced.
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
    WHERE original_job_id = one.job AND one.is_open AND one.job = ANY (above_stated || renumber)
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
    'Records a person''s confirmation that "stated" is the last serial number used. With `reset`, it applies to the '
    'period of of_day, or of today. started_again says that the counter has wrapped around since the backup. keep and '
    'renumber are the person''s decisions about open deliveries whose number is in doubt. If any returned row has an '
    'obstacle, nothing was changed: too_low means that a delivery has a higher number that it cannot give up, and '
    'undecided that a delivery needs a decision or cannot be renumbered. Otherwise the rows are the deliveries that '
    'will get a new number.';
GRANT EXECUTE ON FUNCTION confirm_last_serial TO waybill_api;

CREATE OR REPLACE FUNCTION time_in_names(job uuid) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN (
    SELECT coalesce(original.occurrence, original.created_at)
    FROM export_jobs AS own
    JOIN export_jobs AS original ON original.id = coalesce(own.replaces_job_id, own.id)
    WHERE own.id = job
);
REVOKE ALL ON FUNCTION time_in_names FROM PUBLIC;
COMMENT ON FUNCTION time_in_names IS
    'Returns the time that {date} and {time} show in a job''s file names: the scheduled time of the original job, or '
    'else its creation time. The claim passes the same time to plugins.';
GRANT EXECUTE ON FUNCTION time_in_names TO PUBLIC;

CREATE OR REPLACE FUNCTION serial_day(rules jsonb, moment timestamptz) RETURNS date
LANGUAGE sql STABLE
RETURN CASE
    WHEN rules -> 'counting' ? 'reset' THEN (moment AT TIME ZONE coalesce(rules ->> 'time_zone', 'UTC'))::date
END;
REVOKE ALL ON FUNCTION serial_day FROM PUBLIC;
COMMENT ON FUNCTION serial_day IS
    'Returns the date of a moment in the destination''s time zone. Null unless its counter has `reset`.';
GRANT EXECUTE ON FUNCTION serial_day TO PUBLIC;

CREATE OR REPLACE FUNCTION serial_period(rules jsonb, day date) RETURNS date[] LANGUAGE sql STABLE
RETURN (SELECT array_agg(one::date ORDER BY one)
        FROM (VALUES ('daily', 'day'), ('monthly', 'month'), ('yearly', 'year')) AS period (reset, unit),
             date_trunc(unit, day::timestamp) AS start,
             generate_series(start, start + ('1 ' || unit)::interval - interval '1 day', interval '1 day') AS one
        WHERE reset = rules #>> '{counting,reset}');
REVOKE ALL ON FUNCTION serial_period FROM PUBLIC;
COMMENT ON FUNCTION serial_period IS
    'Returns all days of the period (day, month or year) that contains this day. Null unless the counter has `reset`.';
GRANT EXECUTE ON FUNCTION serial_period TO PUBLIC;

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
REVOKE ALL ON FUNCTION highest_serial FROM PUBLIC;
COMMENT ON FUNCTION highest_serial IS
    'Returns the highest number used in the period that has these days, and its round. Both are null if the period has '
    'used none.';
GRANT EXECUTE ON FUNCTION highest_serial TO PUBLIC;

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
    -- A period never repeats a number. The counter can therefore wrap around only in a period that began above the
    -- first number, which happens when `reset` was added during that period.
    IF EXISTS (
        SELECT FROM public.turns
        WHERE destination_id = destination AND day = ANY (days) AND round = in_round - 1 AND serial = number
    ) THEN
        number := NULL;
    END IF;
END $$;
REVOKE ALL ON FUNCTION next_serial FROM PUBLIC;
COMMENT ON FUNCTION next_serial IS
    'Returns the next serial number with its round, and the previous number. It does not advance the counter. number '
    'is null if the period has no numbers left. of_day is the result of serial_day for the job.';
GRANT EXECUTE ON FUNCTION next_serial TO PUBLIC;

CREATE OR REPLACE FUNCTION free_serial(turn turns) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
BEGIN
    IF turn.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(turn.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = turn.original_job_id
                       -- If a file with this name was already on the server, the partner has seen the number, whoever
                       -- wrote that file.
                       AND ((arrival_of(job)).arrival <> 'never' OR job.failure_reason = 'FinalNameOccupied')) THEN
        -- The number stays used. A period's used numbers are normally read from `turns`, so if the caller has deleted
        -- that row, the number is recorded in `spent_serials`.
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
REVOKE ALL ON FUNCTION free_serial FROM PUBLIC;
COMMENT ON FUNCTION free_serial IS
    'Frees a delivery''s serial number for the next job, and returns whether it did. Only the latest number can be '
    'freed, and only if no file with it may have arrived and it is not recorded as spent.';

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
    -- Claims take this lock too, so no job gets a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(NEW.id::text, 2));
    IF today IS NOT NULL THEN
        -- `reset` was added. Give recent deliveries their dates, so that periods which have begun continue from the
        -- numbers that they have used. No period is longer than a year, so 400 days are enough.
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
        -- `reset` was removed. The counter continues from the highest number of the latest period. Earlier periods may
        -- have used the numbers that follow, so a new round begins.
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
    'Converts a destination''s counter when `reset` is added or removed, so that the next number follows the last one.';

CREATE OR REPLACE FUNCTION job_blocking_order(destination uuid) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION job_blocking_order FROM PUBLIC;
COMMENT ON FUNCTION job_blocking_order IS
    'Returns the newest job of the delivery that blocks the destination''s order. Null if the delivery with the '
    'highest position is delivered, or a person has let later ones pass it.';
GRANT EXECUTE ON FUNCTION job_blocking_order TO PUBLIC;

CREATE OR REPLACE FUNCTION job_ahead(job export_jobs) RETURNS uuid
LANGUAGE plpgsql STABLE AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member of a set uses the position of its set. A resend of a single file has no position. A job that already has
    -- a position, or needs none, waits only for a job that is in progress.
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
        working, public.job_blocking_order(job.destination_id)
    );
END $$;
REVOKE ALL ON FUNCTION job_ahead FROM PUBLIC;
COMMENT ON FUNCTION job_ahead IS
    'Returns the job that a queued job must wait for at a destination that keeps the order, or null if it is next.';
GRANT EXECUTE ON FUNCTION job_ahead TO PUBLIC;

CREATE OR REPLACE FUNCTION admit_in_order(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_needs_confirmation(job.destination_id));
END $$;
REVOKE ALL ON FUNCTION admit_in_order FROM PUBLIC;
COMMENT ON FUNCTION admit_in_order IS
    'True if this job is next in the delivery order, and the serial number needs no confirmation after a restore. '
    'Other claims at its destination wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_in_order TO PUBLIC;

CREATE OR REPLACE FUNCTION assign_order_position(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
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
        -- A delivery keeps its number across attempts and retries. It gets a new one only if a change of the rules has
        -- made the number unusable, and no file with that number was kept or authorized.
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
REVOKE ALL ON FUNCTION assign_order_position FROM PUBLIC;
COMMENT ON FUNCTION assign_order_position IS
    'Gives the delivery of a claimed job its position in the delivery order and its serial number, unless it already '
    'has them.';

CREATE OR REPLACE FUNCTION keep_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    turn turns;
    original uuid := coalesce(changed.replaces_job_id, changed.id);
    gives_up_position boolean := changed.status IN ('Canceled', 'Stopped')
        OR changed.destination_id <> former.destination_id;
BEGIN
    -- A job that was canceled, stopped, rejected or moved has sent nothing to this destination, and gives up its
    -- position. If it is rebuilt after an approver's refusal, it gets a new one. The exception is a set of which a file
    -- was sent or is in progress: it keeps its position until a person lets later deliveries pass.
    IF changed.status = 'Rejected' AND NOT gives_up_position THEN
        gives_up_position := NOT set_has_begun(original)
            AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = original AND status = 'Running');
    END IF;
    -- A delivery that has failed keeps its position, even if its retry is canceled or rejected.
    IF gives_up_position AND changed.replaces_job_id IS NOT NULL THEN
        gives_up_position := NOT EXISTS (
            SELECT FROM jobs_with_keys(changed.tenant_id, ARRAY[changed.delivery_key])
            WHERE status NOT IN ('Canceled', 'Rejected', 'Stopped')
        );
    END IF;
    IF gives_up_position THEN
        DELETE FROM turns WHERE original_job_id = original RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM free_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM assign_order_position(changed);
    END IF;
END $$;
REVOKE ALL ON FUNCTION keep_order FROM PUBLIC;
COMMENT ON FUNCTION keep_order IS
    'Maintains the delivery order when a job changes. A claimed job gets a position and a serial number, and a job '
    'that is canceled, stopped, rejected or moved gives them up. When a job ends, the next one is woken.';

CREATE OR REPLACE FUNCTION wake_next(destination uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(id)
    FROM export_jobs
    WHERE status = 'Queued'
      AND id IN (
          job_blocking_order(destination),
          (
              SELECT id
              FROM export_jobs
              WHERE destination_id = destination AND status = 'Queued'
              ORDER BY created_at, id LIMIT 1
          )
      );
    -- If the oldest job belongs to a set, it sends its own file last, so the next file of the set must be woken too.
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
COMMENT ON FUNCTION wake_next IS 'Wakes the queued jobs that may be next in a destination''s delivery order.';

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
        WHERE id = job_blocking_order(turn.destination_id)
          AND coalesce(replaces_job_id, id) = turn.original_job_id
          AND status NOT IN ('Queued', 'Running', 'Delivering')
          AND NOT job_in_recovery_mode(holder)
    );
    number := turn.serial;
    given_back := CASE WHEN released THEN free_serial(turn) ELSE false END;
    IF released THEN
        UPDATE turns
        SET released_by = who, serial = CASE WHEN NOT given_back THEN serial END
        WHERE original_job_id = turn.original_job_id;
        -- The next job gets the same number, and so may need the same file name.
        DELETE FROM final_names
        WHERE given_back
          AND NOT reused
          AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(turn.destination_id);
    END IF;
END $$;
REVOKE ALL ON FUNCTION release_turn FROM PUBLIC;
COMMENT ON FUNCTION release_turn IS
    'Lets later deliveries pass one that has ended without being delivered. That delivery cannot be retried '
    'afterwards. released is false if it is not the one that blocks the order, is still in progress or is in recovery '
    'mode. number is its serial number, and given_back says whether the next job gets that number.';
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
REVOKE ALL ON FUNCTION arrival_of FROM PUBLIC;
COMMENT ON FUNCTION arrival_of IS
    'Returns whether this job shows that its delivery has arrived (never, possibly or certainly), and the first reason '
    'that applies: fence (it passed the publish fence), purged (its events are gone), temporary_taken (the partner '
    'took the temporary file), history_lost (a restore may have lost its fence), stated (it is Completed without a '
    'fence), unsettled (its outcome is still open), found (it found that an earlier job had delivered) or answered '
    '(the partner sent an acknowledgment).';
GRANT EXECUTE ON FUNCTION arrival_of TO PUBLIC;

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
REVOKE ALL ON FUNCTION arrival_of_delivery FROM PUBLIC;
COMMENT ON FUNCTION arrival_of_delivery IS
    'Returns the strongest result of arrival_of among the jobs of a delivery: certainly, possibly or never.';
GRANT EXECUTE ON FUNCTION arrival_of_delivery TO PUBLIC;

CREATE OR REPLACE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((public.arrival_of(job)).reason IN ('fence', 'purged', 'temporary_taken', 'history_lost'), false);
END $$;
REVOKE ALL ON FUNCTION may_have_arrived FROM PUBLIC;
COMMENT ON FUNCTION may_have_arrived IS
    'True if this job itself may have published a file, as opposed to having learned about another job''s file. Only '
    'such jobs are considered when a file or an answer at the partner is attributed to a job.';
GRANT EXECUTE ON FUNCTION may_have_arrived TO PUBLIC;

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
    'True if the partner has refused the whole file of a job, in an answer or an acknowledgment, and nothing else from '
    'the partner contradicts that.';
GRANT EXECUTE ON FUNCTION partner_has_refused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION spent_attempts(job uuid, attempt_count integer) RETURNS integer LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT attempt_count - count(*)::integer
    FROM export_attempt_events AS event
    WHERE event.job_id = job AND event.kind = 'ReleasedByWorker' AND event.detail @> '{"uncounted": true}';
END;
REVOKE ALL ON FUNCTION spent_attempts FROM PUBLIC;
COMMENT ON FUNCTION spent_attempts IS
    'Returns how many of a job''s attempts count against max_attempts. Attempts that a host gave up for a reason of '
    'its own are marked as uncounted, and are left out.';
GRANT EXECUTE ON FUNCTION spent_attempts TO PUBLIC;

CREATE OR REPLACE FUNCTION evidence_is_unambiguous(job export_jobs, evidence_kind text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE evidence_kind
        WHEN 'attempt' THEN true
        WHEN 'content' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND other.expected_file_sha256 = job.expected_file_sha256 AND public.may_have_arrived(other))
        WHEN 'listing' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND public.may_have_arrived(other))
        ELSE false END;
END $$;
REVOKE ALL ON FUNCTION evidence_is_unambiguous FROM PUBLIC;
COMMENT ON FUNCTION evidence_is_unambiguous IS
    'True if evidence of this kind cannot be about another job of the same delivery. The kind attempt names the '
    'attempt, and is always unambiguous. The kind content is a checksum, which is ambiguous if another job may have '
    'arrived with the same content. The kind listing is ambiguous if any other job may have arrived.';
GRANT EXECUTE ON FUNCTION evidence_is_unambiguous TO PUBLIC;

CREATE OR REPLACE FUNCTION set_destination_of_check() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.destination_id := (SELECT destination_id FROM public.export_jobs WHERE id = NEW.job_id);
    RETURN NEW;
END $$;
REVOKE ALL ON FUNCTION set_destination_of_check FROM PUBLIC;
COMMENT ON FUNCTION set_destination_of_check IS 'Copies the job''s destination into a new row of looks.';

CREATE OR REPLACE VIEW unclear_answers AS
SELECT DISTINCT ON (look.destination_id, subject) 'unclear_answer' AS kind, look.destination_id, look.job_id, subject
FROM looks AS look, jsonb_array_elements_text(look.last_found -> 'not_understood') AS subject
WHERE look.last_found ? 'not_understood'
  AND (look.ended_at IS NULL OR look.ended_at > statement_timestamp() - interval '7 days')
ORDER BY look.destination_id, subject, look.job_id DESC;
COMMENT ON VIEW unclear_answers IS
    'Files that match the name pattern of the partner''s answers, but could not be attributed to a delivery. Each is '
    'listed once, with the newest job whose latest check saw it. A week after the checks have ended, condition_facts '
    'reports it instead.';
GRANT SELECT ON unclear_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION job_ahead_for_name(job export_jobs, final_name text) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A destination that keeps the order already sends its jobs one after the other. And a delivery that holds a name
    -- must not wait for the jobs in this queue, because they are waiting for it.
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
REVOKE ALL ON FUNCTION job_ahead_for_name FROM PUBLIC;
COMMENT ON FUNCTION job_ahead_for_name IS 'The oldest job that waits for this name, if it is older than the given job.';
GRANT EXECUTE ON FUNCTION job_ahead_for_name TO PUBLIC;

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
REVOKE ALL ON FUNCTION wait_for_name FROM PUBLIC;
COMMENT ON FUNCTION wait_for_name IS
    'Puts a job into the queue for a name, provided that this attempt still owns the job. seen describes the file that '
    'occupies the name, and delay is the number of seconds until the server is checked again.';
GRANT EXECUTE ON FUNCTION wait_for_name TO waybill_worker;

CREATE OR REPLACE FUNCTION prolong_name_wait(job uuid, delay double precision) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE name_waits
    SET checks = checks + 1, checked_at = clock_timestamp(),
        next_check_at = clock_timestamp() + make_interval(secs => delay)
    WHERE job_id = job
$$;
REVOKE ALL ON FUNCTION prolong_name_wait FROM PUBLIC;
COMMENT ON FUNCTION prolong_name_wait IS
    'Records that the previous file is still on the server, and schedules the next check in delay seconds.';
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
REVOKE ALL ON FUNCTION end_name_wait FROM PUBLIC;
COMMENT ON FUNCTION end_name_wait IS
    'Removes a job from the queue for its name, and wakes the next one. It is called when the job ends, and when it is '
    'edited, because an edit may change its file name.';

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
REVOKE ALL ON FUNCTION name_wait_conditions FROM PUBLIC;
COMMENT ON FUNCTION name_wait_conditions IS
    'Returns the part of a queued job''s conditions that describes its wait for a name, or an empty object. The job of '
    'a set also reports a wait of one of its members.';
GRANT EXECUTE ON FUNCTION name_wait_conditions TO PUBLIC;

CREATE OR REPLACE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT greatest(created_at, not_before)
        FROM public.export_jobs
        WHERE id = coalesce(job.resends, job.replaces_job_id, job.id)
    );
END $$;
REVOKE ALL ON FUNCTION first_due FROM PUBLIC;
COMMENT ON FUNCTION first_due IS
    'Returns when the original job of this delivery was first allowed to start. Of two deliveries, the one with the '
    'later time counts as the newer.';
GRANT EXECUTE ON FUNCTION first_due TO PUBLIC;

CREATE OR REPLACE FUNCTION name_spaces_overlap(one text, other text) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN one = other OR one = split_part(other, '@', -1) OR other = split_part(one, '@', -1);
REVOKE ALL ON FUNCTION name_spaces_overlap FROM PUBLIC;
COMMENT ON FUNCTION name_spaces_overlap IS
    'True if the same path at these two endpoints may be the same file. An endpoint is user@server, or the server '
    'alone if all its accounts see the same files.';
GRANT EXECUTE ON FUNCTION name_spaces_overlap TO PUBLIC;

CREATE OR REPLACE FUNCTION name_digest(directory text, folded_name text) RETURNS text LANGUAGE sql STABLE
    RETURN '/' || encode(sha256(convert_to(directory || '/' || folded_name, 'UTF8')), 'hex');
REVOKE ALL ON FUNCTION name_digest FROM PUBLIC;
COMMENT ON FUNCTION name_digest IS
    'Returns the digest that replaces the file name of a purged piece in final_names, where it is stored with an empty '
    'directory. It begins with a slash, so it cannot equal the last part of a real name.';
GRANT EXECUTE ON FUNCTION name_digest TO PUBLIC;

CREATE OR REPLACE FUNCTION name_is_busy(held final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   WHERE holder.tenant_id = held.tenant_id AND holder.delivery_key = held.delivery_key
                     AND holder.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown'));
REVOKE ALL ON FUNCTION name_is_busy FROM PUBLIC;
COMMENT ON FUNCTION name_is_busy IS
    'True while the delivery that holds this name has a job that is queued, in progress or has an unknown outcome.';
GRANT EXECUTE ON FUNCTION name_is_busy TO PUBLIC;

CREATE OR REPLACE FUNCTION name_is_reusable(held final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   JOIN destinations AS destination ON destination.id = holder.destination_id
                   WHERE holder.id = held.job_id AND destination.contract @> '{"names_reused": true}');
REVOKE ALL ON FUNCTION name_is_reusable FROM PUBLIC;
COMMENT ON FUNCTION name_is_reusable IS
    'True if the contract of the delivery that holds this name lets another delivery use the name afterwards.';
GRANT EXECUTE ON FUNCTION name_is_reusable TO PUBLIC;

REVOKE EXECUTE ON FUNCTION guard_final_names() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_final_names() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    -- A purge replaces a name with its digest, which does not change who holds it.
    IF NEW.folded_name = public.name_digest(OLD.directory, OLD.folded_name) THEN
        RETURN NEW;
    END IF;
    -- The same file can have a row under each of two overlapping endpoints, so a row lock would not serialize writers.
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
    'Refuses to reserve a name that another delivery holds. The name passes on only if every job of its holder is '
    'settled, and either both contracts say that names are reused, or the new job is a resend of the same delivery.';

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
    'Copies each reservation of a name into final_name_uses, because final_names keeps only the latest.';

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
REVOKE ALL ON FUNCTION blocking_file FROM PUBLIC;
COMMENT ON FUNCTION blocking_file IS
    'Returns the file that occupied a reused name and made this job fail as FinalNameOccupied. adopted_by is the '
    'person who has since declared that Waybill may replace that file. overtaken is true if a later job has been '
    'delivered under that name.';
GRANT EXECUTE ON FUNCTION blocking_file TO PUBLIC;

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
        -- The deadline is missed if the delivery is still owed, or if its file or one of its pieces was published late.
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
        -- In recovery mode a trigger skips this update, because the file may have arrived in the lost time.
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
COMMENT ON FUNCTION report_missed_deadlines IS
    'Checks up to 500 deadlines that have passed, announces each missed one once, and returns the original jobs of '
    'those deliveries.';
GRANT EXECUTE ON FUNCTION report_missed_deadlines TO waybill_recovery;

CREATE OR REPLACE FUNCTION sync_expected_files(destination uuid, wanted jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A retired destination expects no files. Its definition is kept with the retirement instead.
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
    'Stores which files a destination''s active version expects, or that it expects none if `wanted` is null. Changed '
    'times apply only from now on.';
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
      -- A job whose deadline had passed before this span of time began belongs to an earlier expected file.
      AND NOT EXISTS (
          SELECT FROM public.deliveries
          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than
      )
    ORDER BY created_at LIMIT 1
$$;
REVOKE ALL ON FUNCTION expected_delivery FROM PUBLIC;
COMMENT ON FUNCTION expected_delivery IS
    'Returns the key of the delivery that counts as an expected file, or null. It is the first delivery that was not '
    'canceled, and that either starts after `later_than` and no later than `until`, or has `due` as its deadline.';
GRANT EXECUTE ON FUNCTION expected_delivery TO PUBLIC;

CREATE OR REPLACE FUNCTION give_deadline(destination uuid, key text, due timestamptz) RETURNS void
LANGUAGE sql AS $$
    UPDATE public.deliveries SET deadline = due
    WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND delivery_key = key
      AND deadline_missed IS NULL AND coalesce(deadline > due, true)
$$;
REVOKE ALL ON FUNCTION give_deadline FROM PUBLIC;
COMMENT ON FUNCTION give_deadline IS
    'Makes the due time of an expected file the deadline of its delivery, unless that has an earlier deadline or its '
    'deadline was already checked.';

CREATE OR REPLACE FUNCTION match_expected_files() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    missing record;
BEGIN
    -- Only one host at a time does this. Each would lock several deliveries, so two could deadlock.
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
        -- The missing file has a job now. Its problem continues as the problem of that late delivery, so that it is
        -- closed only when the file has arrived. If the delivery already has an open problem, the two are merged.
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
REVOKE ALL ON FUNCTION match_expected_files FROM PUBLIC;
COMMENT ON FUNCTION match_expected_files IS
    'Matches each upcoming or missing expected file with the job that has been created for it, and gives that delivery '
    'its deadline.';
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
    'Moves a destination on to its next expected file. If the file that was due has no job, it opens a problem, unless '
    'the destination is disabled. It does nothing unless the definition and the due time are still those that the '
    'caller has read (`seen_definition`, `seen_due`), so only one host makes each step.';
GRANT EXECUTE ON FUNCTION advance_expected_file TO waybill_recovery;

CREATE OR REPLACE FUNCTION lock_incidents() RETURNS void
LANGUAGE sql AS $$
    SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('waybill incidents', 0))
$$;
REVOKE ALL ON FUNCTION lock_incidents FROM PUBLIC;
COMMENT ON FUNCTION lock_incidents IS
    'Takes the lock that lets only one host at a time change incidents. It is held until the transaction ends.';

CREATE OR REPLACE FUNCTION incident_files(incident bigint, has_ended boolean) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'count', count(*),
        'destinations', count(DISTINCT problem.destination_id),
        -- When the incident has ended, the files that never arrived are listed first.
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
REVOKE ALL ON FUNCTION incident_files FROM PUBLIC;
COMMENT ON FUNCTION incident_files IS
    'Counts the problems of an incident for its event, and describes the first ten. Closed problems are included only '
    'if `has_ended` is true.';

CREATE OR REPLACE FUNCTION incident_approvals(incident bigint) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT one, row_number() OVER (ORDER BY one.created_at) AS place
            FROM export_jobs AS one
            WHERE id IN (
                -- A finding has no column for its job, so the id is taken from the end of its text.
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
REVOKE ALL ON FUNCTION incident_approvals FROM PUBLIC;
COMMENT ON FUNCTION incident_approvals IS
    'Counts the jobs of an incident that still await an approval, and describes the first ten.';

CREATE OR REPLACE FUNCTION record_findings(all_found jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL, destinations)::findings
        FROM jsonb_to_recordset(all_found) AS one (
            "check" text, subject text, finding text, advice text, destinations uuid[]
        )
    );
    shrunk_incidents bigint[];
    added record;
    joined_incident bigint;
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
    INTO shrunk_incidents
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
        -- New findings join an unannounced incident of their check only if it still has findings. Otherwise they would
        -- inherit the age of an incident that is over, and be announced too early.
        SELECT id
        INTO joined_incident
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
            INTO joined_incident;
        END IF;
        INSERT INTO findings
        SELECT check_name, subject, finding, advice, joined_incident, destinations
        FROM unnest(present)
        WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- A finding that appears as another of the same check disappears may be the same issue in other words, as when
        -- "ends tomorrow" turns into "has ended". The earlier incident must not be announced as fixed then, so it stays
        -- open for as long as its successor does.
        UPDATE incidents
        SET successor_id = joined_incident,
            announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk_incidents) OR successor_id = ANY (shrunk_incidents))
          AND cause = added.check_name
          AND announced IS NOT NULL;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION record_findings FROM PUBLIC;
COMMENT ON FUNCTION record_findings IS
    'Replaces the stored findings with `all_found`. Each new finding joins an incident of its check that has not been '
    'announced yet, or opens one.';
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
          -- Joining an announced incident sends no new message. So the problem joins one only if that already has an
          -- open problem at this destination, and the cause has not come back after a recovery. It counts as having
          -- come back if the incident has not grown for an hour, and a job created since then was delivered.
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
REVOKE ALL ON FUNCTION announce_problem FROM PUBLIC;
COMMENT ON FUNCTION announce_problem IS
    'Announces a problem, and adds it to the incident of its cause. Returns false, and does nothing, if it is already '
    'announced or its state or job differs from what the watcher saw. `reason` is the sentence for people, and '
    '`of_cause` is the cause without names and numbers, by which problems are grouped.';
GRANT EXECUTE ON FUNCTION announce_problem TO waybill_recovery;

CREATE OR REPLACE FUNCTION message_type(event_type text, incident jsonb) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE
        -- A request for an approval is not a failure, so no message is sent when it ends.
        WHEN incident ? 'approvals' THEN CASE event_type WHEN 'incident.opened' THEN 'approval.requested' END
        ELSE event_type
    END
$$;
REVOKE ALL ON FUNCTION message_type FROM PUBLIC;
COMMENT ON FUNCTION message_type IS
    'Returns the type to which a mail or chat channel must subscribe to get this event of an incident, or null if no '
    'such channel gets it.';

CREATE OR REPLACE FUNCTION announce_incident(what text, incident incidents, told jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    tenant uuid := coalesce(incident.tenant_id, nil_id);
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, coalesce((told #>> '{files,0,destination}')::uuid, nil_id), (told #>> '{files,0,job}')::uuid,
            jsonb_build_object('why', incident.why, 'incident', told - 'subjects'))
    RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks
    WHERE coalesce(tenant_id, tenant) = tenant
      AND CASE kind
          WHEN 'notify' THEN message_type(what, told) = ANY (types) AND incident.joint_id IS NULL
          ELSE what = ANY (types) AND incident.tenant_id IS DISTINCT FROM nil_id
      END;
    RETURN event;
END $$;
REVOKE ALL ON FUNCTION announce_incident FROM PUBLIC;
COMMENT ON FUNCTION announce_incident IS
    'Writes an event of type `what` for an incident, with the summary `told`, queues it for the subscribed channels, '
    'and returns its id. Mail and chat get a joint incident instead of its parts, and webhooks get only the parts.';

CREATE OR REPLACE FUNCTION announce_incidents(quiet interval, longest interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    summary jsonb;
    due text[];
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    -- First, close the incidents that have no open problems or findings left.
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id IN (ended.id, ended.successor_id))
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        summary := incident.announced || jsonb_build_object(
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
                    FROM active_snoozes
                    WHERE check_name = incident.cause
                      AND subject IN (SELECT jsonb_array_elements_text(incident.announced -> 'subjects'))
                    HAVING count(*) > 0
                ),
                '{}'
            )
        );
        IF incident.tenant_id IS NOT NULL THEN
            summary := summary || incident_files(incident.id, true);
        END IF;
        PERFORM announce_incident('incident.closed', incident, summary);
    END LOOP;
    due := ARRAY(
        SELECT cause
        FROM incidents
        -- Nothing is announced in recovery mode, because a file that is recorded as failed may have been delivered in
        -- the lost time.
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_in_recovery_mode()
        GROUP BY cause
        HAVING min(opened_at) <= clock_timestamp() - longest OR max(grown_at) <= clock_timestamp() - quiet
    );
    -- If several tenants have an incident with a cause that is due, combine them into a joint incident.
    WITH joint AS (
        INSERT INTO incidents (tenant_id, cause, state, why)
        SELECT nil_id, cause, min(state), min(why) FROM incidents
        WHERE announced IS NULL AND tenant_id <> nil_id AND cause = ANY (due) GROUP BY cause HAVING count(*) > 1
        RETURNING id, cause),
    part AS (
        UPDATE incidents SET joint_id = joint.id FROM joint
        WHERE announced IS NULL AND tenant_id <> nil_id AND incidents.cause = joint.cause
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
            INTO summary
            FROM findings
            WHERE incident_id = incident.id;
            IF incident.cause IN ('approval', 'small_export') THEN
                summary := summary || incident_approvals(incident.id);
            END IF;
        ELSE
            summary := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- The incident is empty if its last problem was dismissed, or its last file approved, just now.
        CONTINUE WHEN summary ->> 'count' = '0';
        summary := summary || jsonb_build_object('id', incident.id);
        UPDATE incidents
        SET announced = summary, event_id = announce_incident('incident.opened', incident, summary)
        WHERE id = incident.id;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION announce_incidents FROM PUBLIC;
COMMENT ON FUNCTION announce_incidents IS
    'Announces the end of each incident that is over, and the beginning of each one that is due. An incident is due '
    'once it is older than `longest`, or if it is about problems and has gained none for the time `quiet`. An event '
    'about the installation has the nil UUID as its tenant and destination.';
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
    'Sends the announcements of open incidents to a mail or chat channel that has just subscribed to them. Further '
    'failures with the same cause make no new message, so the channel would otherwise never hear of them.';

CREATE OR REPLACE FUNCTION send_test_message(of_channel text) RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    nil_id constant uuid := '00000000-0000-0000-0000-000000000000';
    event bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM webhooks WHERE kind = 'notify' AND name = of_channel AND types <> '{}') THEN
        RETURN NULL;
    END IF;
    INSERT INTO events (type, tenant_id, destination_id, detail)
    VALUES ('notify.test', nil_id, nil_id, '{}')
    RETURNING id
    INTO event;
    RETURN add_to_channel(event, 'notify:' || of_channel);
END $$;
REVOKE ALL ON FUNCTION send_test_message FROM PUBLIC;
COMMENT ON FUNCTION send_test_message IS
    'Puts a test message for a mail or chat channel into the outbox, and returns its id. Returns null if there is no '
    'such channel.';
GRANT EXECUTE ON FUNCTION send_test_message TO waybill_api;

CREATE OR REPLACE FUNCTION answer_due_at(destination uuid, of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(sent_at + period) FROM answer_waits(destination, of_job)
            WHERE lacks_answer AND sent_at >= began_at);
END $$;
REVOKE ALL ON FUNCTION answer_due_at FROM PUBLIC;
COMMENT ON FUNCTION answer_due_at IS
    'Returns when the first answer that a job still lacks is due, or null if it lacks none.';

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
    -- Once the marks have caught up with the present, clear those of jobs that have been answered since.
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
    'Marks the overdue answers of the destination whose marks are oldest, covering up to one more week. Returns false '
    'if the marks of all destinations are less than a day old, and in recovery mode.';
GRANT EXECUTE ON FUNCTION mark_overdue_answers TO waybill_recovery;

CREATE OR REPLACE FUNCTION long_unanswered_files(destination uuid) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    week_ago timestamptz := statement_timestamp() - interval '7 days';
    -- A person who retires a destination accepts that the answers which were already more than a week overdue will not
    -- come, so those are not reported.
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
REVOKE ALL ON FUNCTION long_unanswered_files FROM PUBLIC;
COMMENT ON FUNCTION long_unanswered_files IS
    'Returns the delivery keys of a destination''s four newest files whose answer is more than a week overdue.';

CREATE OR REPLACE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    -- A delivery's state depends on its owed rows, so first update the ledgers (`row_records`) that have any.
    PERFORM update_owed_rows(id)
    FROM (
        SELECT id
        FROM row_records
        WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts))
        ORDER BY id
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS known;
    -- If the file itself was dismissed earlier, this open problem was about its owed rows, and those are settled.
    FOR ended IN
        SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
        FROM open_problems
        WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed')
        LIMIT 1000
    LOOP
        -- If `raised_at` has changed, something new has gone wrong since the state was read, and the problem stays
        -- open.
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
    'Closes up to 1,000 problems whose delivery is no longer owed. A problem that was never announced is deleted '
    'instead.';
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
        -- The problem is about another job than the named one, so the person may not know what has happened since.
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
        -- A contradiction of one job hides what has gone wrong with another job of the delivery. If that still needs
        -- attention, it gets a new problem.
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
REVOKE ALL ON FUNCTION dismiss_problem FROM PUBLIC;
COMMENT ON FUNCTION dismiss_problem IS
    'Records a person''s decision that nobody needs to act on a problem. It changes no job. `named` is the id of the '
    'problem or of its job. The outcome is Dismissed, or AnotherIsOpen if the dismissal has uncovered another problem '
    'of the delivery. The other outcomes change nothing: NothingToDismiss, OutcomeUnknown (the job must be settled), '
    'RowsOwed (its owed rows need a decision) and AnotherJob (the problem is about `found_job` instead).';
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;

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
COMMENT ON FUNCTION rows_changed_at IS
    'Returns when a balance last found a changed row that needs attention at a destination, or null if there is none.';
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
    'Converts snoozes that releases up to 0.5.0 stored under the text of a finding, so that they are stored under its '
    'identity. A migration cannot do that, because only a host knows the text.';
GRANT EXECUTE ON FUNCTION store_snoozes_by_identity TO waybill_recovery;

CREATE OR REPLACE FUNCTION time_of_sending(job export_jobs) RETURNS timestamptz LANGUAGE sql IMMUTABLE
    RETURN coalesce((job).publish_intended_at, (job).delivery_authorized_at, (job).created_at);
REVOKE ALL ON FUNCTION time_of_sending FROM PUBLIC;
COMMENT ON FUNCTION time_of_sending IS
    'Returns when a job''s file was sent. If it was not sent, or that time was lost in a restore, it returns when the '
    'job was created.';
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
               -- If a job's delivery was lost in a restore, its row may describe another file than the one that
               -- arrived.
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
                   coalesce((job).row_count, kept.row_count) AS rows, answer.result, answer.accepted_rows,
                   CASE WHEN NOT answer.is_disputed THEN answer.refused_rows END AS refused,
                   coalesce(
                       kept.approved_by, (SELECT approved_by FROM small_exports WHERE job_id = (job).id)
                   ) AS approver
            FROM (SELECT unnest(known) AS job, generate_series(1, cardinality(known)) AS place) AS sender
            LEFT JOIN LATERAL (SELECT * FROM kept_files WHERE job_id = (job).id LIMIT 1) AS kept ON true
            LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (job).id LIMIT 1) AS answer ON true
            OFFSET 0
        ) AS file
    ) AS counted
$$;
REVOKE ALL ON FUNCTION totals_of FROM PUBLIC;
COMMENT ON FUNCTION totals_of IS
    'Returns the names, row counts, sums and approvers of some files of one delivery. `senders` are the jobs of those '
    'files, in order. The sums are left out if a purge may have removed some of the amounts.';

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
REVOKE ALL ON FUNCTION totals_of_job FROM PUBLIC;
COMMENT ON FUNCTION totals_of_job IS
    'Returns the totals of a job''s file, or of its whole set if it is the set''s own job and not a member.';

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
REVOKE ALL ON FUNCTION compare_with_last FROM PUBLIC;
COMMENT ON FUNCTION compare_with_last IS
    'Returns the totals of the file or set of job `named`, and those of the latest deliveries to its destination, up '
    'to `most` of them.';
GRANT EXECUTE ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
             -- An original and its replacements count as one file. It is represented by the first of them that has
             -- arrived, or else by the first that may have.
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
COMMENT ON FUNCTION files_sent_between IS
    'Returns the files that were sent to a destination in this span of time, and have arrived or may have. `arrival` '
    'is delivered, resent or unknown. `may_be_twice` means that more than one job of the delivery key may have reached '
    'the partner.';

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
REVOKE ALL ON FUNCTION line_of_run FROM PUBLIC;
COMMENT ON FUNCTION line_of_run IS
    'Returns the fields that describe a run in a statement, where one line replaces the lines and file names of its '
    'pieces.';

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
        line AS MATERIALIZED (SELECT arrival, at, files, totals || about AS entry FROM gathered, totals_of(senders)),
        summed AS (
            SELECT arrival, query, currency, sum(rows) AS rows, sum(sent)::text AS sent,
                   sum(accepted)::text AS accepted, sum(refused)::text AS refused
            FROM line,
                 jsonb_to_recordset(entry -> 'sums') AS one (
                     query text, currency text, rows bigint, sent numeric, accepted numeric, refused numeric
                 )
            GROUP BY arrival, query, currency
        )
        SELECT jsonb_build_object(
            'may_lack_files', was_lost_since(since),
            'deliveries', ARRAY(SELECT entry FROM line ORDER BY at, entry ->> 'delivery_key'),
            'totals', ARRAY(
                SELECT jsonb_build_object(
                    'arrival', arrival,
                    'files', sum(files),
                    'rows', sum((entry ->> 'rows')::bigint),
                    'accepted_rows', sum((entry ->> 'accepted_rows')::bigint),
                    'refused_rows', sum((entry ->> 'refused_rows')::bigint),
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
    'Returns the deliveries to a destination in this span of time, with their totals, or null if more than `most` were '
    'delivered. With `by_run`, the pieces of each run are added up in one line.';
GRANT EXECUTE ON FUNCTION statement_of TO waybill_api, waybill_reader;

CREATE OR REPLACE FUNCTION obstacle_to_pieces(named uuid, attempt uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- A cancellation takes this lock too. So it either sees a new piece, or commits first and prevents its creation.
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
COMMENT ON FUNCTION obstacle_to_pieces IS
    'Locks the job of a run, and returns why this attempt must not create pieces: NotOwner, StopRecorded, Canceled or '
    'NeedsApproval (the destination requires approval). Null if it may.';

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
    -- Free the file names of failed pieces whose rows are all owed again (`row_batches.held` is empty). Such a piece
    -- can never be sent, and the new piece that has its rows may need the same name.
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
REVOKE ALL ON FUNCTION plan_pieces FROM PUBLIC;
COMMENT ON FUNCTION plan_pieces IS
    'Records that a build has produced pieces with these delivery keys, before any of them is created. Returns Done, '
    'KeyTaken if one of the keys exists, or the result of obstacle_to_pieces.';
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
    -- `row_debts` has the owed rows, and `carried_by` is the batch that is delivering each of them.
    IF EXISTS (SELECT FROM row_debts WHERE carried_by = whole) THEN
        UPDATE row_debts
        SET carried_by = parts[width_bucket(position, starts)],
            position = position - starts[width_bucket(position, starts)]
        WHERE key = ANY (keys) AND carried_by + 0 = whole;
    END IF;
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = whole;
END $$;
REVOKE ALL ON FUNCTION divide_batch FROM PUBLIC;
COMMENT ON FUNCTION divide_batch IS
    'Moves consecutive rows of the batch "whole" to the batches in parts. parts[i] gets the rows from position '
    'starts[i] up to the next start, and the last part those up to until. Positions in each part begin at 0.';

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
    -- Lock the destination's ledgers (`row_records`), so that the rows cannot change between the check and the move.
    PERFORM FROM row_records
    WHERE destination_id = own.destination_id AND retired_at IS NULL
    ORDER BY id
    FOR NO KEY UPDATE;
    SELECT * INTO STRICT whole FROM row_batches WHERE job_id = named AND attempt_id = attempt;
    IF obstacle_of_rows(whole.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    IF pieces #>> '{0,serial}' IS NOT NULL THEN
        -- confirm_last_serial takes this lock too.
        PERFORM pg_advisory_xact_lock(hashtextextended(own.destination_id::text, 2));
        -- Setting `spent_through` means that these numbers are never freed for reuse. So a piece that is in a backup
        -- still owns its number after a restore.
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
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its serial number and its rows. '
    'Returns Done, or creates nothing and returns the result of obstacle_to_pieces, RowsMovedOn (the rows must not be '
    'sent any more) or CounterMovedOn (the serial numbers in the files are not the next ones, or the counter needs '
    'confirmation).';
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
    'Returns the pieces of a run that have not arrived, each with its original job, its status (in the column '
    'standing) and the time at which it ended. The statuses are those of status_of_piece, but a failed piece counts as '
    'unknown if its rows may have arrived, and as under_way if an automatic retry is pending.';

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
    -- Summarize the undelivered pieces:
    -- - is_open: a piece has failed or has an unknown outcome.
    -- - is_carried: another file is delivering rows of a postponed piece.
    -- - is_due: a piece was postponed after the last build, and has rows that a new build can take.
    -- - lacks_rows: some of the run's rows have not been sent.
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
    -- Build again if planned pieces are missing, or postponed rows are due. For postponed rows, give up after ten
    -- builds without a delivery, because the partner's API is then more than temporarily busy.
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
REVOKE ALL ON FUNCTION next_step_of_run FROM PUBLIC;
COMMENT ON FUNCTION next_step_of_run IS
    'Returns what a queued run does once none of its pieces is under way: build, wait, complete, or end (without being '
    'complete). missing is the number of pieces that were planned but not created.';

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
COMMENT ON FUNCTION pieces_needing_attention IS
    'Returns up to "most" pieces of a run that need attention, in the order in which their problems were opened.';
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
           -- Postponed pieces whose rows have gone into later pieces. They are left out of the total.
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
    'Returns as JSON the progress of a run''s pieces, and what the run does next. Null for a job that is not a run.';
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
REVOKE ALL ON FUNCTION state_with_pieces FROM PUBLIC;
COMMENT ON FUNCTION state_with_pieces IS
    'Returns the state that a list shows for a delivery, and the job that it comes from. For a run, the state includes '
    'that of its pieces, which delivery_state leaves out because each piece has its own problems. A delivered file is '
    'shown as contradicted if its import at the partner''s API may have failed (unread_results).';
GRANT EXECUTE ON FUNCTION state_with_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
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
    'Moves a run from Queued to Completed if all its pieces have arrived, and returns whether it did. No database role '
    'may make that transition directly.';
GRANT EXECUTE ON FUNCTION complete_run TO waybill_worker;

CREATE OR REPLACE FUNCTION without_value(words text, value text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE
    -- A short number is masked only where it stands alone. If the value is 2, masking the 2 in a date as well would
    -- reveal the value.
    WHEN value ~ '^[0-9]{1,3}$' AND value = ANY (regexp_split_to_array(words, '[^0-9]+'))
        THEN regexp_replace(words, '(?<![0-9])' || value || '(?![0-9])', '***', 'g')
    ELSE replace(words, value, '***')
END;
REVOKE ALL ON FUNCTION without_value FROM PUBLIC;
COMMENT ON FUNCTION without_value IS
    'Returns the text in words with each occurrence of a piece''s value replaced by ***.';
GRANT EXECUTE ON FUNCTION without_value TO PUBLIC;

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
        -- The delivery key is never masked. People need it in commands, and it contains a short value only by chance.
        WHERE strpos(form, piece.value) > 0 AND form <> (piece.job).delivery_key;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION piece_masks FROM PUBLIC;
COMMENT ON FUNCTION piece_masks IS
    'Returns the texts to mask for the pieces that these job or answer ids refer to: each piece''s value and the names '
    'that contain it, each with its masked form. Pieces of except_tenants are left out.';
GRANT EXECUTE ON FUNCTION piece_masks TO waybill_api, waybill_dispatcher, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
    'True if a person has asked to cancel any job of this delivery, even if the request came too late, or has given up '
    'the set that the job is a member of. An approver''s refusal does not count.';
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION automatic_retry_outlook(failed export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    active standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO active FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(active.times, 0) = 0
       OR is_retired(failed.destination_id)
       OR EXISTS (
           SELECT FROM export_jobs
           WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
       )
    THEN
        RETURN;
    END IF;
    standing_order := active.id;
    -- A setting covers only jobs that fail after it was made. A failure under an earlier setting stays covered when the
    -- setting changes, unless a restore lies in between, or one of the settings since then allowed no further retry of
    -- this delivery.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (
              given.id = active.id
              OR NOT EXISTS (
                  SELECT FROM standing_orders AS later
                  WHERE later.destination_id = given.destination_id
                    AND later.id >= given.id
                    AND (
                        (later.known_system, later.known_timeline) <> (active.known_system, active.known_timeline)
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
    ELSIF active.times <= (SELECT count(standing_order_id) FROM export_jobs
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
    'Returns whether a failed job will be retried automatically, and the id of the active setting. The verdict due '
    'means that the next sweep retries it. With held (recovery mode) and waits_for_newer (a newer file with the same '
    'name is being sent), it may be retried later. The other verdicts say why it will not be: failed_before (it failed '
    'before retries were turned on), canceled, build_failed, used_up, too_late (not_after has passed), '
    'not_replaceable, may_have_arrived, not_renewed (the setting is from before a restore) and overtaken (a newer file '
    'has superseded it). No row if automatic retries are off, the destination is retired, or the job is purged, not '
    'Failed or not the latest of its delivery.';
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
    'Returns the id of the automatic retry setting that will retry this job, or may still do so. Otherwise null.';
GRANT EXECUTE ON FUNCTION pending_automatic_retry TO PUBLIC;

CREATE OR REPLACE FUNCTION create_automatic_retries(most integer) RETURNS TABLE (job uuid, replaces uuid, standing_order bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- Only one host sweeps at a time, so that its count of retries includes those that other hosts have created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (
            SELECT DISTINCT ON (destination_id) destination_id, times
            FROM standing_orders
            ORDER BY destination_id, id DESC
        ) AS active
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN automatic_retry_outlook(failed) AS outlook
        WHERE active.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- Avoid a race with a cancellation, which locks its job's row. If a job of the delivery is locked, skip the
        -- delivery in this sweep. Otherwise a cancellation has either committed, and the next statement sees it, or it
        -- waits for this sweep and then finds the replacement.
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
                   active.ordered_by, format('automatic retry %s: %s', active.id, active.reason), active.id,
                   clock_timestamp(), here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN automatic_retry_outlook(failed) AS outlook
            JOIN standing_orders AS active ON active.id = outlook.standing_order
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
    'Creates a replacement for up to "most" failed jobs whose automatic retry is due, and returns them. The database '
    'roles of a host cannot insert such jobs directly.';
GRANT EXECUTE ON FUNCTION create_automatic_retries TO waybill_recovery;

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
        -- A resend that a later resend has superseded does not count.
        AND NOT EXISTS (
            SELECT FROM public.export_jobs AS later
            WHERE resends = failed.resends AND public.supersedes_resend(later, failed)
        )
        AND NOT EXISTS (
            SELECT FROM public.export_jobs
            WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at
        )
        AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;
REVOKE ALL ON FUNCTION is_unsent FROM PUBLIC;
COMMENT ON FUNCTION is_unsent IS
    'True if this job has failed and is the latest of its delivery, no file of the delivery may have arrived, and the '
    'partner has not acknowledged one. False if the delivery was given up in the delivery order, its set has ended, or '
    'a later resend has superseded it.';
GRANT EXECUTE ON FUNCTION is_unsent TO PUBLIC;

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

    -- Look first for a newer file that may have arrived, and then for one that is being sent. A queued job does not
    -- count, because it waits for the name and so is sent after the older file.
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
REVOKE ALL ON FUNCTION newer_delivery FROM PUBLIC;
COMMENT ON FUNCTION newer_delivery IS
    'Returns the latest job of a newer delivery that uses the same file name as this job. arrived is true if its file '
    'may have arrived, and false if it is being sent. No row if there is none.';
GRANT EXECUTE ON FUNCTION newer_delivery TO PUBLIC;

CREATE OR REPLACE FUNCTION replacement_is_superseded(replacement export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN replacement.replaces_job_id IS NOT NULL
        AND EXISTS (
            SELECT FROM public.newer_delivery(replacement) AS newer
            JOIN public.export_jobs AS job ON job.id = newer.newer_job
            WHERE newer.arrived
              AND (
                  replacement.standing_order_id IS NOT NULL
                  -- A person may decide to overwrite a newer file with an older one. That decision does not cover a
                  -- file that was published after the person created the replacement.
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
    'checks this before the claim, and the publish fence checks it again while the job holds the name.';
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
    -- `turns.released_by` is set if a person has let later deliveries pass this one in the delivery order.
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
    -- An approval allows the file to arrive once. If it may have arrived already, the copy does not inherit the
    -- approval.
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
    'Silently skips the insert of a replacement if later deliveries were allowed to pass its delivery, if the file '
    'that it must send is not available, or if its set has ended. Otherwise it gives the replacement the kept file of '
    'the previous job, if that can be reused.';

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
    -- If the named job is itself a resend, which may have failed, take the files from the first delivery.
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
        -- Compare the checksum, because after a restore a person may have closed a job as delivered whose kept file is
        -- not the one that was sent.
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
            -- `rows_upload_id` has the rows that an approver sees. The last file of a set has those of the whole set,
            -- which would be misleading if that file is resent alone.
            CASE WHEN cardinality(sent) > 1 OR set_of(sent[place]) IS NULL THEN rows_upload_id END
        FROM kept_files AS kept
        WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
REVOKE ALL ON FUNCTION create_resend FROM PUBLIC;
COMMENT ON FUNCTION create_resend IS
    'Creates the job new_job, which sends the kept file of the delivered job "named" again, or with whole_set all '
    'files of its set. other_name renames a single file. The outcome is Created, NotDelivered, NotKept (the content is '
    'not stored), Outdated (its rows are out of date) or ResendOpen (another resend is not finished). about is the new '
    'job, or the job that prevents the resend.';
GRANT EXECUTE ON FUNCTION create_resend TO waybill_api;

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
REVOKE ALL ON FUNCTION awaited_answers FROM PUBLIC;
COMMENT ON FUNCTION awaited_answers IS
    'Returns how many delivered files still await an answer or acknowledgment within the agreed time, and when the '
    'last of those times ends.';
GRANT EXECUTE ON FUNCTION awaited_answers TO PUBLIC;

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
                   ('owed_rows', NULL, EXISTS (SELECT FROM owed_rows_at(retired.id))),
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
    'Lists the unfinished work of a retired destination, which would otherwise wait unnoticed. subject is queued_jobs, '
    'owed_rows, open_periods or awaited_answers. Answers are listed only if the destination needs attention, for the '
    'reason in why, or no host serves it.';
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION concerns_at(chosen uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT * FROM public.open_concerns AS concern WHERE concern.destination_id = ANY (chosen);
END $$;
REVOKE ALL ON FUNCTION concerns_at FROM PUBLIC;
COMMENT ON FUNCTION concerns_at IS 'Returns the open concerns of a few destinations, which it finds by index.';
GRANT EXECUTE ON FUNCTION concerns_at TO PUBLIC;

CREATE OR REPLACE FUNCTION concerns_among(tenants uuid[], wanted uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan ROWS 10 AS $$
DECLARE
    chosen uuid[];
BEGIN
    IF tenants IS NOT NULL OR wanted IS NOT NULL THEN
        chosen := ARRAY(SELECT id FROM public.destinations_among(tenants, wanted));
        -- This tests whether fewer than half of all destinations are chosen. For half or more, it is cheaper to read
        -- all concerns and filter them.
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
COMMENT ON FUNCTION concerns_among IS
    'Returns the open concerns of the `wanted` destinations of these tenants. A null array means all.';
GRANT EXECUTE ON FUNCTION concerns_among TO PUBLIC;

CREATE OR REPLACE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    -- A job that awaits an approval is not due yet, so it does not count as the oldest queued job. Neither do the other
    -- files of its set, nor the jobs behind it in the delivery order.
    unapproved uuid[] := ARRAY(
        SELECT coalesce(member_of, replaces_job_id, id)
        FROM export_jobs
        WHERE id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export'))
    );
    behind_approval uuid[] := ARRAY(
        SELECT destination_id
        FROM export_jobs
        WHERE id = ANY (ARRAY(
            SELECT job_blocking_order(id) FROM destinations WHERE rules ? 'in_order' AND unapproved <> '{}'
        ))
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
        -- This reports only a setting of the whole server or database. An administrator may have made just the reader's
        -- database role read-only, which does no harm.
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
                                  AND coalesce(member_of, replaces_job_id, export_jobs.id)
                                      NOT IN (SELECT unnest(unapproved)) AS is_due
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
                            -- A receiver that keeps asking us to wait causes no failure, and its entries are never
                            -- ready for long. Only the age of the oldest unsent entry shows that it is stuck.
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
    'Returns counts of the jobs and outbox entries that are under way or stuck, with warnings about database settings, '
    'expiring tokens and refused mail recipients. The key `held` is true in recovery mode. It reads no jobs or entries '
    'that have ended successfully.';
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION owed_key(job export_jobs) RETURNS text LANGUAGE sql STABLE
RETURN coalesce((SELECT delivery_key FROM export_jobs WHERE id = (job).member_of), (job).delivery_key);
REVOKE ALL ON FUNCTION owed_key FROM PUBLIC;
COMMENT ON FUNCTION owed_key IS
    'Returns the delivery key under which people see a job: the key of its set for a member, and otherwise its own.';
GRANT EXECUTE ON FUNCTION owed_key TO PUBLIC;

CREATE OR REPLACE FUNCTION files_due(tenants uuid[], wanted uuid[], since timestamptz, before timestamptz)
RETURNS TABLE (
    tenant uuid, destination uuid, due_at timestamptz, state text, key text, job uuid, problem uuid, period bigint
)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- Only one of these two branches runs, depending on whether `wanted` is null. Each uses its own index.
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
    -- The original job of each delivery, with its due time. The branches find the jobs that are due when they are
    -- created, those that are due at a scheduled run or a requested start, and those that are due at a deadline.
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
    -- This is a shortcut. Most deliveries have one job and no problem, so their state follows from that job's status.
    -- `plain_state` is null for the others, whose state is computed in full below. `has_debts` marks a batch that may
    -- have owed rows.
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
    -- Expected files for which no job was created.
    SELECT missing.tenant_id, missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'),
           NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = ANY (tenants)
      AND missing.delivery_key IS NULL
      AND missing.due_at >= since
      AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    -- Scheduled runs that got no job.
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
REVOKE ALL ON FUNCTION files_due FROM PUBLIC;
COMMENT ON FUNCTION files_due IS
    'Returns the deliveries, missing expected files and scheduled runs without a job that were due from `since` until '
    'just before `before`. It covers the `wanted` destinations of the tenants, or all of them if that is null. A '
    'scheduled delivery is due at its run, any other at its deadline, and one without a deadline when it may start. '
    '`problem` is set for a missing expected file, and `period` (an id of open_periods) for a run without a job.';
GRANT EXECUTE ON FUNCTION files_due TO PUBLIC;

CREATE OR REPLACE FUNCTION rows_awaiting_file(destination uuid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT row_ledger.id AS ledger, query, batch.scope_digest, batch.kind = 'balance' AS is_found_by_balance,
                   min(batch.id) AS first_batch,
                   min(greatest(batch.began_at, batch.returned_at, seen.began_at, seen.returned_at,
                                (SELECT max(recorded_at) FROM cancellation_requests
                                 WHERE tenant_id = job.tenant_id AND job_id = job.id))) AS since
            FROM row_records AS row_ledger
            JOIN row_batches AS batch ON record_id = row_ledger.id AND (has_debts OR is_open OR held <> applied)
            LEFT JOIN export_jobs AS job ON job.id = batch.job_id
            -- At most 1,000 owed rows of a batch are read. A larger backlog is judged by whether it shrinks, which
            -- `backlogs` shows.
            CROSS JOIN LATERAL (
                SELECT min(seen_by) AS seen_by
                FROM (SELECT seen_by FROM row_debts
                      WHERE batch_id = batch.id AND NOT needs_person AND carried_by IS NULL LIMIT 1000) AS some_rows
            ) AS due
            LEFT JOIN row_batches AS seen ON seen.id = due.seen_by
            WHERE row_ledger.destination_id = destination AND retired_at IS NULL AND row_ledger.send <> 'all'
              AND CASE WHEN due.seen_by IS NULL AND isempty(rows_to_owe_again(batch)) THEN false
                       -- A failed file is reported as a problem of its own, so its rows are left out here.
                       WHEN job.status IN ('Failed', 'Rejected')
                           THEN (delivery_state(job.tenant_id, job.delivery_key)).state NOT IN ('failed', 'rejected')
                       ELSE true END
            GROUP BY row_ledger.id, batch.scope_digest, is_found_by_balance)
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'query', query, 'since', since, 'is_found_by_balance', is_found_by_balance, 'scope', selected.scope,
            'skipped_since', (
                SELECT began_at FROM row_batches AS file
                WHERE record_id = ledger AND scope_digest = waiting.scope_digest AND rows_taken > 0
                  -- The search starts at the ledger's first batch with owed rows, because the last skipped export still
                  -- carries the rows that earlier ones owe.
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
    'Returns one JSON object for each query and scope with owed rows that the next file should take. It says since '
    'when they have waited, since when small exports with those rows have been skipped, and whether a job that can '
    'take them is queued or running. `backlogs` has the number of rows that max_rows left over in each of the last two '
    'delivered files, newest first.';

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
    'Returns those of these destinations at which a condition can be violated, so that the caller need not read the '
    'facts about the others. A null array means all.';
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
        -- The keys of jobs that were lost in a restore, and have not been created again.
        'lost_jobs', ARRAY(
            SELECT target
            FROM audit AS lost
            WHERE outcome = 'LostInRestore'
              AND detail ->> 'owed_to' = one.id::text
              AND (SELECT true FROM deliveries WHERE tenant_id = one.tenant_id AND delivery_key = target) IS NULL
              -- If the query has no parameters but the tenant and the watermark, the ledger alone selects the rows. Any
              -- later file has then taken the rows of the lost job.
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
        -- Files that look like answers but were not understood, once the last check was over a week ago. Until then,
        -- the view `unclear_answers` reports them.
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
COMMENT ON FUNCTION condition_facts IS
    'Returns the facts about each of the `wanted` destinations of these tenants. A null array means all.';
GRANT EXECUTE ON FUNCTION condition_facts
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION obstacles_at(wanted uuid[])
RETURNS TABLE (destination uuid, ledger_waits boolean, protection text[], query_fault text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- Protection (encryption, signing or approval) can be missing only where a host serves a version other than the
    -- active one, or has refused a version. The other destinations need not be checked.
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
COMMENT ON FUNCTION obstacles_at IS
    'Returns what makes the jobs of these destinations wait even if they are enabled: a ledger that needs a person''s '
    'decision, the kinds of protection that are missing, and an error in a query (`query_fault`).';
GRANT EXECUTE ON FUNCTION obstacles_at TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(
            jsonb_build_object(
                'now', clock_timestamp(),
                -- The latest time for sending does not apply to a replacement that a person has created.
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
                -- The rules for kept files and approvals. Those of a destination from which the job was moved
                -- (`carried_rules`) still apply.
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
                        -- True if this delivery has ended undelivered at the head of the order, and blocks the later
                        -- ones.
                        'holds_up', EXISTS (
                            SELECT FROM public.export_jobs
                            WHERE id = public.job_blocking_order(destination.id)
                              AND delivery_key = CASE job.status
                                  WHEN 'Failed' THEN public.owed_key(job)
                                  ELSE job.delivery_key
                              END
                              AND status NOT IN ('Queued', 'Running', 'Delivering')
                        ),
                        'ahead', (
                            SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                            FROM public.export_jobs
                            -- The call is in a subquery because the planner would otherwise evaluate it while planning,
                            -- even for a destination without a delivery order.
                            WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job))
                        )
                    )
                    -- Pieces can have serial numbers without a delivery order.
                    WHEN destination.rules ? 'serial' THEN jsonb_build_object(
                        'serial_held', public.serial_needs_confirmation(destination.id),
                        'holds_up', false
                    )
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
COMMENT ON FUNCTION job_conditions IS
    'Returns the facts that policy needs about a job beyond its row in export_jobs: its deadline, position in the '
    'delivery order, serial number, ledger, kept file, set, pieces and any wait for a file name.';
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
    'Returns what would keep every host from claiming a queued job that policy allows: recovery mode (`is_held`), a '
    'rate or session limit, or the lack of a host with the right bundle. It takes no lock, so the result serves only '
    'to explain a wait to people.';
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
              AND (own.resends IS NULL OR public.supersedes_resend(resend, own))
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
                            -- A person closed this job as delivered after a restore.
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
COMMENT ON FUNCTION kept_file_conditions IS
    'Returns the part of job_conditions that describes a job''s kept file, its resends and its set.';
GRANT EXECUTE ON FUNCTION kept_file_conditions TO PUBLIC;

CREATE OR REPLACE FUNCTION journal_row_parts(named uuid) RETURNS TABLE (part text, batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', own.id, number), own.id, number
    FROM export_jobs AS job, rows_in_file_of(job) AS in_file,
         LATERAL (SELECT * FROM row_batches WHERE id = in_file.batch_id OFFSET 0) AS own,
         generate_series(
             lower(in_file.positions) >> 14, (least(upper(in_file.positions), own.rows_read) - 1) >> 14
         ) AS number
    -- A resend has no rows of its own, because the ledger has them under the first delivery.
    WHERE job.id = named AND job.resends IS NULL AND own.rows_taken > 0;
END $$;
REVOKE ALL ON FUNCTION journal_row_parts FROM PUBLIC;
COMMENT ON FUNCTION journal_row_parts IS
    'Divides the rows in the file of the job "named" into parts of at most 16,384. Returns the name that each part has '
    'in the journal, with its batch and chunk number.';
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
REVOKE ALL ON FUNCTION packed_rows FROM PUBLIC;
COMMENT ON FUNCTION packed_rows IS
    'Returns, in Base64, the entries of a batch that are in this chunk and at these positions. A row takes 28 bytes: '
    'the digest of its key, the digest of its values, and its position.';

CREATE OR REPLACE FUNCTION journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_file int4multirange := (
        SELECT positions FROM export_jobs AS job, rows_in_file_of(job) WHERE id = named AND batch_id = batch
    );
BEGIN
    RETURN format(
        '{"rows":"%s","amounts":[%s]%s}', packed_rows(batch, chunk, in_file),
        (
            SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',')
            FROM row_amounts
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ in_file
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
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ in_file
        )
    );
END $$;
REVOKE ALL ON FUNCTION journal_rows FROM PUBLIC;
COMMENT ON FUNCTION journal_rows IS
    'Returns one part from journal_row_parts as JSON, with its packed rows, amounts and labels. A label takes 32 '
    'bytes.';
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
REVOKE ALL ON FUNCTION journaled_rows FROM PUBLIC;
COMMENT ON FUNCTION journaled_rows IS
    'Unpacks the rows that journal_rows or journal_write_off has written. place is a row''s position in its batch.';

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
        -- `turns` has the delivery's position in the delivery order, and its serial number.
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
REVOKE ALL ON FUNCTION journal_job FROM PUBLIC;
COMMENT ON FUNCTION journal_job IS
    'Returns a job as JSON, with the rows of other tables that belong to it, but without the content of its file. '
    'restore_job reads it.';

CREATE OR REPLACE FUNCTION journal_batches(job export_jobs) RETURNS jsonb[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT jsonb_build_object(
            'batch', own,
            'record', (SELECT one FROM row_records AS one WHERE id = own.record_id),
            'last_skip', (SELECT max(built_at) FROM row_batches WHERE record_id = own.record_id AND kind = 'skip'),
            'parts', ARRAY(SELECT part FROM journal_row_parts(job.id) WHERE batch = own.id),
            'files', ARRAY(SELECT one FROM row_files AS one WHERE batch_id = own.id),
            -- These are the rows that the batch left owed, which a query for a later period would not find again. The
            -- list can be limited, because some of them are enough to keep the delivery from looking complete.
            'debts', ARRAY(
                SELECT jsonb_build_array(key, digest, why)
                FROM row_debts
                WHERE own.has_debts AND batch_id = own.id
                LIMIT 16384
            )
        )
        FROM rows_in_file_of(job) AS in_file,
             LATERAL (SELECT * FROM row_batches WHERE id = in_file.batch_id OFFSET 0) AS own
    );
END $$;
REVOKE ALL ON FUNCTION journal_batches FROM PUBLIC;
COMMENT ON FUNCTION journal_batches IS
    'Returns, as JSON, each batch that has rows in a job''s file, with its ledger and the names of its parts. '
    'restore_batch reads them.';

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
REVOKE ALL ON FUNCTION earlier_delivery FROM PUBLIC;
COMMENT ON FUNCTION earlier_delivery IS
    'Identifies a recent earlier delivery to the same destination, which is stored in the job''s journal entry. If a '
    'restore loses that delivery and no journal has it, the recovery knows that a journal is missing.';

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
    -- The entry also copies the related jobs: the others with this delivery key, and those of its set or run.
    IF coalesce(own.replaces_job_id, own.member_of, own.piece_of) IS NOT NULL THEN
        keys := ARRAY(
            SELECT delivery_key FROM export_jobs WHERE id IN (named, own.member_of, own.piece_of)
            UNION
            -- The entry for the first file of a set includes all members, so that a recovery knows which files must
            -- follow.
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
    'Returns the entry that a worker writes to its journal at the publish fence of the job "named". fence is the '
    'detail of the PublishIntended event.';
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

CREATE OR REPLACE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
REVOKE ALL ON FUNCTION last_acceptance FROM PUBLIC;
COMMENT ON FUNCTION last_acceptance IS
    'Returns when a person last accepted a loss for all jobs, or -infinity. A recovery ignores whatever was lost '
    'before this time.';
GRANT EXECUTE ON FUNCTION last_acceptance TO PUBLIC;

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
    'Records that a journal exists and its host is running. its_place is the machine and data directory, and its_end '
    'is a text that changes with every new line. If the journal must be imported, returns the present database_history '
    'as text, for finish_journal_import, and otherwise null. Outside recovery mode, it also removes old imported lines '
    'and calls resume_answered_ledgers.';
GRANT EXECUTE ON FUNCTION register_journal TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION lost_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt
        FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request is not lost if the audit has its entry. In place of an attempt, its line has a `request_line_id`,
          -- whose first eight bytes are the id of that entry.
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
    'Takes the job, attempt and time of some journal lines, as parallel arrays. Returns the attempts whose lines must '
    'be imported: publishes whose fence or outcome is missing from the backup, and requests that are missing from it.';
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
COMMENT ON FUNCTION import_journal_lines IS
    'Stores lines of a journal, each a JSON text, in journal_lines. A witness line goes to check_witnessed_fence '
    'instead. Does nothing outside recovery mode.';
GRANT EXECUTE ON FUNCTION import_journal_lines TO waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION finish_journal_import(journal uuid, history text, its_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
REVOKE ALL ON FUNCTION finish_journal_import FROM PUBLIC;
COMMENT ON FUNCTION finish_journal_import IS
    'Records that a journal was imported up to its_end, in the history that register_journal returned. gap means that '
    'the journal lacks a part that may be newer than the backup.';
GRANT EXECUTE ON FUNCTION finish_journal_import TO waybill_corrector, waybill_worker;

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
           -- The serial number is stored with the first job of a delivery, which may be one of the relatives. A piece
           -- has its own number, because its run has none.
           coalesce(
               jsonb_path_query_first(content, '$.relatives[*].turn.serial') #>> '{}', content #>> '{own,turn,serial}'
           )::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A person enters last numbers and confirms ledgers after accepting the loss, and these lines are still needed
    -- then. So only acceptances in another history limit the result, and not `last_acceptance`.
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
REVOKE ALL ON FUNCTION journaled_deliveries FROM PUBLIC;
COMMENT ON FUNCTION journaled_deliveries IS
    'Returns the publishes that the latest restore has lost, according to the imported journals. What people enter '
    'after a restore is checked against them. is_returned means that the delivery has been restored, and lacks_rows '
    'that its ledger is still incomplete.';
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE OR REPLACE FUNCTION answers_about_lost_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
REVOKE ALL ON FUNCTION answers_about_lost_files FROM PUBLIC;
COMMENT ON FUNCTION answers_about_lost_files IS
    'Returns the names of the answers that were read since the latest restore, match no delivery and still need '
    'attention. Each may be about a file that was lost in the restore.';

CREATE OR REPLACE FUNCTION unrecorded_deliveries(destination uuid) RETURNS jsonb[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT shown_as
        FROM row_records AS ledger,
             LATERAL (
                 SELECT EXISTS (
                     SELECT FROM row_batches
                     WHERE record_id = ledger.id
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
                       WHERE record_id = ledger.id AND built_at IS NOT NULL
                   )
                 UNION ALL
                 SELECT jsonb_build_object('file_of_answer', name)
                 FROM answers_about_lost_files(destination) AS name
                 WHERE NOT has_skipped
                 UNION ALL
                 SELECT to_jsonb(key)
                 FROM journaled_deliveries() AS one
                 WHERE NOT has_skipped
                   AND one.destination = ledger.destination_id
                   AND has_arrived
                   AND (lacks_rows OR NOT is_returned)
             ) AS delivery (shown_as)
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND send = 'once'
          AND why_ledger_waits(ledger) = 'restored'
        ORDER BY shown_as LIMIT 10
    )
$$;
REVOKE ALL ON FUNCTION unrecorded_deliveries FROM PUBLIC;
COMMENT ON FUNCTION unrecorded_deliveries IS
    'Returns up to ten deliveries that arrived after the backup, according to a person, an answer or a journal, and '
    'whose rows are missing from a ledger that waits after the restore. A ledger in which a person has skipped rows '
    'since the acceptance is left out. The result keeps a person from confirming an incomplete ledger by accident.';
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;

CREATE OR REPLACE FUNCTION request_line_id(entry bigint, recorded timestamptz) RETURNS uuid LANGUAGE sql IMMUTABLE
    RETURN encode(int8send(entry) || timestamptz_send(recorded), 'hex')::uuid;
REVOKE ALL ON FUNCTION request_line_id FROM PUBLIC;
COMMENT ON FUNCTION request_line_id IS
    'Returns the id that an audit entry has in every journal. It includes the time, because the entry''s own id can be '
    'used again after a restore.';
GRANT EXECUTE ON FUNCTION request_line_id TO PUBLIC;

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
                                          SELECT FROM row_records AS ledger
                                          JOIN row_batches ON record_id = ledger.id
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
    -- Write-offs carry their rows, so the number of rows is limited to keep one result within ten megabytes.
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
    -- The entries of these two actions do not name the job that they created, so it is found by its creator and time.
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
    -- An entry is copied only after a second. By then, the entries with lower ids have committed, and most requests
    -- have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
REVOKE ALL ON FUNCTION journal_requests FROM PUBLIC;
COMMENT ON FUNCTION journal_requests IS
    'Returns the next audit entries that a journal must store, as journal lines. last_id is the last entry that was '
    'considered, which the caller passes to note_copied_requests.';
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE OR REPLACE FUNCTION note_copied_requests(journal uuid, last_id bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET audit_copied_to = least(last_id, (SELECT max(id) FROM audit)) WHERE id = journal
$$;
REVOKE ALL ON FUNCTION note_copied_requests FROM PUBLIC;
COMMENT ON FUNCTION note_copied_requests IS
    'Records that a journal has stored the lines from journal_requests, up to the audit entry last_id.';
GRANT EXECUTE ON FUNCTION note_copied_requests TO waybill_worker;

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
        -- The request need not be repeated if its write-off was restored, and none of its jobs can still be sent.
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
        -- `still_sent` means that a row has not been sent again since the request. If a later file has taken some of
        -- the rows, repeating the request would send those twice, so it is listed only if all are `still_sent`. The
        -- journals of 0.4.0 lack these rows, and the request is then listed only if there is no later file.
        WHEN action = 'row.release' THEN (
            SELECT CASE
                WHEN EXISTS (
                    SELECT FROM row_records AS ledger
                    JOIN row_batches ON record_id = ledger.id
                    WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at
                ) THEN bool_and(still_sent) IS TRUE
                ELSE bool_or(still_sent) IS NOT FALSE
            END
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS noted,
                 journaled_rows(content -> 'write_off') AS one,
                 coalesce((batch_of_sent_row(one.key)).began_at < noted.recorded_at, false) AS still_sent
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
    'Returns the lost requests that still matter after the deliveries have been restored. holds_back means that '
    'without the request, something could be sent that should not be. is_returned means that an earlier run of the '
    'recovery has already recorded it.';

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
    'Restores the scheduled jobs that were created after the backup, and that a person ended before they were sent. '
    'Their schedules would otherwise create them again.';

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
    'Records each lost answer that refused something, or that a person had added, as an unreadable answer that needs '
    'attention until it is fetched or added again. The partner may have removed the answer, and its refusals would '
    'otherwise go unnoticed.';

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
    'Records the lost requests in the audit log with the outcome LostInRestore, and disables each destination at which '
    'one of them kept something from being sent. Returns the requests and the disabled destinations, for the recovery '
    'plan.';

CREATE OR REPLACE FUNCTION end_of_backup() RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations))
    FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after the restore, before anybody noticed it. Such a publish says nothing about the
      -- backup, so only those before the first lost publish count.
      AND publish_intended_at < (
          SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance()
      )
$$;
REVOKE ALL ON FUNCTION end_of_backup FROM PUBLIC;
COMMENT ON FUNCTION end_of_backup IS
    'Returns the time of the last publish that the restored database knows without the journals, or that of the last '
    'acceptance or the installation if it is later. The backup was made no earlier than this.';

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
           -- Leave out a journal that was missing at an earlier restore and has not been seen since, because a person
           -- has already accepted its loss.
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
REVOKE ALL ON FUNCTION journals_since FROM PUBLIC;
COMMENT ON FUNCTION journals_since IS
    'Lists the hosts that may have published since the backup, with the number of lost publishes in each journal. '
    'state is read (imported), has_gap (imported but incomplete), missing (not imported), stopped_before (not '
    'imported, but last seen before the backup) or keeps_none (a worker of 0.3 or earlier, which has no journal).';

CREATE OR REPLACE FUNCTION unjournaled_publishes() RETURNS SETOF jsonb LANGUAGE sql STABLE AS $$
    SELECT DISTINCT shown_as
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
    ) AS known (attempt, fenced, shown_as, tenant, key)
    WHERE fenced > last_acceptance()
      AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (
          SELECT FROM export_jobs
          WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL
      )
$$;
REVOKE ALL ON FUNCTION unjournaled_publishes FROM PUBLIC;
COMMENT ON FUNCTION unjournaled_publishes IS
    'Returns the publishes that neither the backup nor an imported journal has, although a host''s witness or another '
    'journal entry shows that they happened. Each is evidence that a journal is missing.';

CREATE OR REPLACE FUNCTION restore_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- The triggers are enabled again before the commit, so no other session sees them disabled. Constraints still
    -- apply.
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
    -- `turns` has the delivery order. Its last position must belong to the last publish, in whichever order the
    -- journals were imported, so each restored delivery is moved to the end, oldest first.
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
    'Restores the imported publishes and write-offs in the order in which they happened. Returns a JSON object with '
    'the reason for each attempt that could not be restored.';

CREATE OR REPLACE FUNCTION resume_restored_ledgers(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE row_records
    SET known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
REVOKE ALL ON FUNCTION resume_restored_ledgers FROM PUBLIC;
COMMENT ON FUNCTION resume_restored_ledgers IS
    'Marks the ledgers of these destinations as complete in the present history, and wakes their queued jobs.';

CREATE OR REPLACE FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (standing AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
REVOKE ALL ON FUNCTION waited_before_restore FROM PUBLIC;
COMMENT ON FUNCTION waited_before_restore IS
    'True if a schedule, counter or ledger with this history was still waiting for a person''s confirmation after an '
    'earlier restore when the backup was made. The journals of the latest restore cannot replace that confirmation.';

CREATE OR REPLACE FUNCTION end_recovery_mode(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    here record := database_history();
    published uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- These destinations have a ledger that a person must confirm. A `known_system` of 0 marks a ledger, schedule or
    -- counter that is newer than the backup. A person may have given it a starting point, which the journals show only
    -- through a later publish, so it is resumed only if there was one.
    incomplete uuid[] := ARRAY(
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
    -- The ledgers of these destinations are resumed later, by `resume_answered_ledgers`.
    answered uuid[] := ARRAY(
        SELECT id
        FROM destinations
        WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (incomplete)
    );
    chains uuid[] := ARRAY(
        SELECT chain
        FROM schedules
        WHERE NOT waited_before_restore(known_system, known_timeline)
          AND (known_system <> 0 OR last_occurrence IS NOT NULL)
    );
BEGIN
    -- A direct change of the history would fire `mark_open_periods_uncertain`. Going through 0 avoids that, because the
    -- journals have shown which periods were sent.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM resume_restored_ledgers(
        ARRAY(SELECT DISTINCT destination_id FROM row_records WHERE destination_id <> ALL (incomplete || answered))
    );
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, answered, incomplete <> '{}' FROM accepted;
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN answered;
END $$;
REVOKE ALL ON FUNCTION end_recovery_mode FROM PUBLIC;
COMMENT ON FUNCTION end_recovery_mode IS
    'Accepts the loss for all jobs, with no publish fence lost, and resumes the schedules, counters and ledgers that '
    'the journals have brought up to date. Returns the destinations whose ledgers wait until the partner''s answers '
    'are read.';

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
    'After a recovery, resumes a destination''s ledgers once the partner''s answers have been fetched and read. If an '
    'answer matches no delivery, it may be about a file that no journal had, and the ledgers keep waiting for a '
    'person.';

CREATE OR REPLACE FUNCTION lock_for_recovery() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Waiting for one of these locks while holding another could cause a deadlock, so each try takes all or none.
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
REVOKE ALL ON FUNCTION lock_for_recovery FROM PUBLIC;
COMMENT ON FUNCTION lock_for_recovery IS 'Blocks all other writes to jobs and ledgers until the transaction ends.';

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
    'Restores what the imported journals have, without ending recovery mode, and returns the number of publishes '
    'restored. waybill database accept calls it, so that what a person enters afterwards cannot contradict the '
    'delivery keys, serial numbers, runs and rows in the journals.';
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
    -- The clock of the partner's server may be wrong. A file therefore also counts as new if it was modified after the
    -- last file in that folder that the backup knows.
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
              -- A trigger file or an acknowledgment is often named by adding an extension to the data file's name.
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
    'Restores the lost deliveries, ends recovery mode if nothing suggests a missing journal, and returns a report of '
    'both. A caller who wants only the plan rolls back. listings has the files in the partners'' folders. '
    'has_all_hosts is false if the person knows of a missing journal, and ignores_files means that the unknown files '
    'in listings are not ours. Returns null outside recovery mode.';
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE OR REPLACE FUNCTION wake_jobs_after_recovery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    -- `looks` has the planned checks of the partner's server. Those for unknown outcomes become due at once.
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION wake_jobs_after_recovery FROM PUBLIC;
COMMENT ON FUNCTION wake_jobs_after_recovery IS
    'Wakes the queued jobs that an acceptance lets continue. A broker outside the database is not restored with it, '
    'and may have used up their wake-ups after the backup.';

CREATE OR REPLACE FUNCTION restore_turn(turn turns) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
    other export_jobs;
BEGIN
    -- Another delivery may have this serial number in the backup, and have given it up afterwards. That is a conflict
    -- if the other delivery may have been sent, or is a queued set. Otherwise it loses the number here too.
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
    -- Pieces are sent in any order, but the next delivery's `day_serial` and `rows_before` are computed from the last
    -- position. So the delivery with the counter's last number is moved to the end.
    UPDATE turns SET position = DEFAULT
    FROM serial_numbers AS counter
    WHERE counter.destination_id = turn.destination_id
      AND (turns.destination_id, turns.round, serial) = (counter.destination_id, counter.round, last)
      AND day IS NULL
      AND (SELECT piece_of FROM export_jobs WHERE id = turn.original_job_id) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION restore_turn FROM PUBLIC;
COMMENT ON FUNCTION restore_turn IS
    'Restores a delivery''s position in the delivery order and its serial number, and advances the counter to that '
    'number.';

CREATE OR REPLACE FUNCTION restore_period(job export_jobs, bound scheduled_jobs, written jsonb) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    period tstzrange := tstzrange(least((job.scope ->> 'period_start')::timestamptz, job.occurrence), job.occurrence);
    first timestamptz := (written ->> 'first_start')::timestamptz;
    found_one record;
    reached timestamptz;
BEGIN
    -- A chain identifies a schedule's sequence of periods. A schedule that is newer than the backup got another chain
    -- when it was registered again, so it is also looked up by its name and by its scope.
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
      -- If the query has no period and a ledger tracks its rows, this file includes the rows of the runs before it, and
      -- no period is left open.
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
    'Advances a schedule past a restored job, and removes the job''s period from the open periods. The time since the '
    'schedule''s last known run becomes an open period if no file covers it. Returns the schedule''s chain, or null if '
    'there is no such schedule.';

CREATE OR REPLACE FUNCTION restore_files(job export_jobs, written jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    used final_name_uses := jsonb_populate_record(NULL::final_name_uses, nullif(written -> 'name', 'null'));
BEGIN
    -- Content in a bucket survives a restore. Content that was stored in the database is lost, so its upload is
    -- restored as removed.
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
    INSERT INTO final_names AS taken (
        endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since
    )
    SELECT used.endpoint, used.directory, used.folded_name, job.tenant_id, job.delivery_key, job.id,
           contract @> '{"names_reused": true}', used.used_at
    FROM destinations
    WHERE id = job.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET (tenant_id, delivery_key, job_id, reused, held_since)
        = (job.tenant_id, job.delivery_key, job.id, excluded.reused, used.used_at)
    WHERE taken.held_since < used.used_at;
    INSERT INTO file_references SELECT job.destination_id, job.expected_file_sha256, written ->> 'reference'
    WHERE written ->> 'reference' IS NOT NULL ON CONFLICT DO NOTHING;
    PERFORM index_job_identifiers(job)
    FROM destinations WHERE id = job.destination_id AND expects_answers(destinations);
END $$;
REVOKE ALL ON FUNCTION restore_files FROM PUBLIC;
COMMENT ON FUNCTION restore_files IS
    'Restores what is known about a job''s file: its final name, its kept files and their approval, and the '
    'identifiers that an answer can quote.';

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
    -- The run's plan is restored too. It may have more pieces than the journals restore, and the run then builds the
    -- missing ones again.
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
    'Restores a job from the JSON of journal_job, keeping any outcome that the database already knows. A job that was '
    'being delivered gets an unknown outcome, and one that was running is queued again.';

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
    -- A client may have repeated its request in recovery mode, and so created another job with this delivery key. If
    -- that job is for the same delivery, the delivery is restored under its id, which is the one that the client has.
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
    -- A repeated request may also have created a job with another delivery key, which would send the file again.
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
    -- All members of a set are created together, and are restored from the entry of its first file.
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
    'Restores one publish from its journal line, with the related jobs and the ledger''s rows. The job gets the '
    'outcome that its host recorded, if the journal has one.';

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
    -- A delivered row is sent again only by a person's decision, or under `changes` if its values differ. So if this
    -- file repeats rows that had already arrived, a person must have asked for that, and the decision is recorded
    -- again.
    PERFORM mark_rows_to_send_again(
        own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows were sent again.'
    )
    FROM (
        SELECT array_agg(key) AS sent_keys, array_agg(position) AS positions, batch_id,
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
    ) AS sent_in, unnest(sent_keys, positions) AS sent (key, place)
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
    -- That decision was made before this file was built, so it is backdated. With the time of the recovery, the second
    -- copy of the rows would look like an accidental duplicate.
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
    'Adds one part of a journal''s rows to the batch "own", with their amounts and labels. The new entries become the '
    'current ones, even if another batch has these rows in the backup.';

CREATE OR REPLACE FUNCTION restore_ledger(destination uuid, written jsonb) RETURNS row_records LANGUAGE plpgsql AS $$
DECLARE
    was row_records := jsonb_populate_record(NULL::row_records, written);
    ledger row_records;
BEGIN
    -- `secret` is the key with which a ledger computes its digests. A ledger that is newer than the backup was created
    -- again with another secret. It is found by its query and row key, provided that it is still empty.
    SELECT * INTO ledger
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
    WHERE id = ledger.id;
    RETURN ledger;
END $$;
REVOKE ALL ON FUNCTION restore_ledger FROM PUBLIC;
COMMENT ON FUNCTION restore_ledger IS
    'Finds the ledger that a journal entry describes, and gives it the secret and state that it had then. Returns its '
    'row as it was before this update, or null if there is no such ledger.';

CREATE OR REPLACE FUNCTION restore_batch(job export_jobs, written jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    taken row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(written -> 'parts'));
    ledger row_records := restore_ledger(job.destination_id, written -> 'record');
    own row_batches;
    keys uuid[];
BEGIN
    IF ledger.id IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT * INTO own
    FROM row_batches
    WHERE job_id = taken.job_id
      AND attempt_id = taken.attempt_id
      AND record_id = ledger.id
      AND began_at = taken.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, counts_debts, period_end, max_rows
        )
        VALUES (
            ledger.id, 'file', taken.job_id, taken.attempt_id, taken.send, taken.began_at, taken.scope_digest,
            taken.since, taken.counts_debts, taken.period_end, taken.max_rows
        )
        RETURNING * INTO own;
    END IF;
    IF own.built_at IS NULL THEN
        -- The backup may have been made in the middle of the build, so any rows that the batch already has are removed.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = own.id RETURNING key)
        SELECT array_agg(key)
        INTO keys
        FROM begun;
        DELETE FROM row_amounts WHERE batch_id = own.id;
        PERFORM choose_current(keys), link_owed_rows(ledger.id, keys);
        -- `covers_until` stays null, so the watermark remains where it was in the backup. The next query then also
        -- finds the rows of lost files that were never sent.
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
        PERFORM add_owed_rows(own, array_agg((owed ->> 0)::uuid), array_agg((owed ->> 1)::bigint), why)
        FROM jsonb_array_elements(written -> 'debts') AS owed,
             -- A build fails if all of its rows are invalid, unless they are already known to be invalid. So the code
             -- `bad`, which means invalid, is kept, and all other owed rows become `due`.
             CAST(CASE owed ->> 2 WHEN 'bad' THEN 'bad' ELSE 'due' END AS text) AS why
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
        -- The ledger must also have the last skip or write-off that it had at the publish. The journals may lack one,
        -- and those of 0.4.0 have none.
        AND (
            written ->> 'last_skip' IS NULL
            OR EXISTS (
                SELECT FROM row_batches
                WHERE record_id = ledger.id AND kind = 'skip' AND built_at >= (written ->> 'last_skip')::timestamptz
            )
        )
        -- If this journal was imported after a later file was recorded, an older version of a row may just have
        -- replaced a newer one.
        AND NOT (
            own.send = 'changes'
            AND EXISTS (
                SELECT FROM row_batches
                WHERE record_id = ledger.id
                  AND coalesce(built_at, 'infinity') > job.publish_intended_at
                  AND began_at > job.publish_intended_at
                  AND kind = 'file'
            )
        ) THEN ledger.id
    END;
END $$;
REVOKE ALL ON FUNCTION restore_batch FROM PUBLIC;
COMMENT ON FUNCTION restore_batch IS
    'Restores one batch from journal_batches, with its rows. Returns the id of its ledger, or null if that ledger does '
    'not exist or may still be incomplete.';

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
    'Restores the rows of a restored job. Returns true if every active ledger of the destination then has everything '
    'that it had at the publish.';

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
    -- A file of a set is sent only after all files before it are delivered, so a restored publish proves that they
    -- were.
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
    'Copies a restored approval to all files of a set, and records the files that come before a restored file as '
    'delivered.';

CREATE OR REPLACE FUNCTION journal_write_off(noted jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object(
        'batch', batch,
        'record', ledger,
        'rows', coalesce(packed_rows(batch.id, lower(positions) >> 14, positions), '')
    )
    FROM row_batches AS batch
    JOIN row_records AS ledger ON ledger.id = record_id, CAST(noted ->> 'positions' AS int4multirange) AS positions
    WHERE batch.id = (noted ->> 'batch')::bigint
$$;
REVOKE ALL ON FUNCTION journal_write_off FROM PUBLIC;
COMMENT ON FUNCTION journal_write_off IS
    'Returns what a journal stores for an audit entry of note_write_off: the batch, its ledger and the packed rows. '
    'noted is the detail of that entry.';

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
REVOKE ALL ON FUNCTION write_offs_await_journal FROM PUBLIC;
COMMENT ON FUNCTION write_offs_await_journal IS
    'Returns whether any write-off has not been copied to a journal yet, and whether a worker is running that will '
    'copy it.';
GRANT EXECUTE ON FUNCTION write_offs_await_journal TO waybill_api, waybill_worker;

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
        -- This is repeated only for rows that were skipped or written off. A row that was delivered is sent again only
        -- if a person repeats the request, because the partner may have accepted it since.
        PERFORM mark_rows_to_send_again(known.id, array_agg(key), entry.actor, entry.detail ->> 'reason')
        FROM journaled_rows(written), batch_of_sent_row(key) AS sent_in
        WHERE sent_in.kind = 'skip' AND sent_in.began_at < entry.recorded_at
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
    'Restores one lost decision about rows from a journal line. It records the rows of a write-off as skipped, and '
    'undoes an earlier skip for rows that a person asked to send again. Does nothing if the ledger no longer exists.';

CREATE OR REPLACE FUNCTION restore_rows_to_send_again() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    rest record;
BEGIN
    FOR rest IN
        -- `still_sent` means that the row counts as sent because of a batch from before the request, so no restored
        -- file has sent it again. If that holds for all rows of a request, a person can safely repeat it.
        WITH requested AS (
            SELECT one.key, sent_in.record_id, entry.actor, reason.given, still_sent,
                   bool_and(still_sent) OVER (PARTITION BY entry.target, reason.given) AS can_be_repeated
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
                 jsonb_extract_path_text(entry.detail, 'reason') AS reason (given),
                 journaled_rows(content -> 'write_off') AS one, batch_of_sent_row(one.key) AS sent_in,
                 coalesce(sent_in.began_at < entry.recorded_at, false) AS still_sent
            WHERE part = 'request' AND entry.action = 'resend_rows' AND entry.recorded_at > last_acceptance())
        SELECT record_id, actor, given, array_agg(DISTINCT key) AS keys FROM requested
        WHERE still_sent AND NOT can_be_repeated AND filters_sent_rows(record_id) GROUP BY record_id, actor, given
    LOOP
        PERFORM mark_rows_to_send_again(rest.record_id, rest.keys, rest.actor, rest.given);
        -- The partner may have accepted these rows since, so they wait for a person's decision.
        UPDATE row_debts SET why = 'unsure' WHERE key = ANY (rest.keys);
        PERFORM report_stuck_owed_rows(rest.record_id);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION restore_rows_to_send_again FROM PUBLIC;
COMMENT ON FUNCTION restore_rows_to_send_again IS
    'Handles lost requests to send rows again of which only some rows have been sent, by making the remaining rows '
    'owed again. Repeating such a request would send the other rows twice.';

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
                          -- Use the present setting of the reader that read the answer, or else the longest of any
                          -- reader. Without readers, use the setting stored with the answer.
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
REVOKE ALL ON FUNCTION answer_is_needed FROM PUBLIC;
COMMENT ON FUNCTION answer_is_needed IS
    'True if this upload is the content or the text of an answer that must be kept, because it is unread, needs '
    'attention, is within its retention time, or is about a job with unresolved refusals.';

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
    'When an answer''s content is removed, also removes the row identifiers and reasons that were copied from it. The '
    'results, such as accepted or refused, are kept.';

CREATE OR REPLACE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner's server is still being checked, so the partner may yet refuse the file.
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
    'True while the delivery or set that a kept file belongs to is in progress, or needs attention.';

CREATE OR REPLACE FUNCTION remove_kept_files(named uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = named)
    );
    -- A resend shares the files of the first delivery, and only the first delivery refers to the uploaded file.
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
    -- The locks are taken in a separate statement, so that the next statement's snapshot includes every job that was
    -- created before they were granted.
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
    'Retires the kept files and the uploaded file of the delivery of the job "named", before their retention time '
    'ends. The next sweep erases their content. Returns Removed, NotKept if there are no such files, Held in recovery '
    'mode, or StillNeeded.';
GRANT EXECUTE ON FUNCTION remove_kept_files TO waybill_api;

CREATE OR REPLACE FUNCTION upload_is_needed(upload uuid, keep interval) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer_is_needed(upload) OR coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct the outcome to not delivered, and the replacement would need the file.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
            ELSE bool_or(job.id = key.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE key.upload_id = upload), false);
END $$;
REVOKE ALL ON FUNCTION upload_is_needed FROM PUBLIC;
COMMENT ON FUNCTION upload_is_needed IS
    'True while an answer needs this upload, or the job that was created with it or a replacement may still need it. '
    'keep is how long an uploaded file is kept after its delivery.';

CREATE OR REPLACE FUNCTION erase_upload(upload uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE uploads SET review_at = NULL WHERE id = upload AND removed_at IS NOT NULL;
    IF FOUND THEN
        DELETE FROM upload_chunks WHERE upload_id = upload;
    END IF;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION erase_upload FROM PUBLIC;
COMMENT ON FUNCTION erase_upload IS
    'Deletes the content that a retired upload has in the database, and ends its reviews. Returns false if the upload '
    'is not retired.';
GRANT EXECUTE ON FUNCTION erase_upload TO waybill_recovery;

CREATE OR REPLACE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    due uuid[];
BEGIN
    -- The locks are taken in a separate statement, so that the next statement's snapshot includes every job that was
    -- created before they were granted.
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
COMMENT ON FUNCTION retire_uploads IS
    'Examines up to 1,000 uploads that are due for review, and retires those that nothing can need any more. Returns '
    'the retired ones, whose content the caller erases. with_bucket includes uploads in a bucket. Does nothing in '
    'recovery mode.';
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
COMMENT ON FUNCTION files_without_value IS
    'Returns an incident''s list of files, with the piece''s value masked in the name of this job''s file.';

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
        -- An incident stores the names of its files. They must be masked here, because that is impossible once the
        -- value is gone.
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
COMMENT ON FUNCTION purge_piece_value IS
    'Masks or removes a piece''s value in all rows that remain after its history is purged.';

CREATE OR REPLACE FUNCTION note_rereads(named bigint, keys uuid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    -- A time that is recent enough is not updated, so that most builds write nothing.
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
COMMENT ON FUNCTION note_rereads IS
    'Records that the build of the batch "named" has read these already sent rows again, within its usual lookback.';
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
    'Returns the time from which a purge must keep keys. A row that was last read before it is no longer returned by '
    'the query, in any scope that is in use.';

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := statement_timestamp() - keep_rows(batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_in_recovery_mode()
        AND NOT (status_of_batch(batch)).is_open
        -- An owed row keeps the watermark as early as it was for the batch that found the row. If the query then reads
        -- purged rows, it cannot tell them from rows that were committed late.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = batch.record_id
              AND has_debts
              AND since < before + (statement_timestamp() - before) / 2
              AND EXISTS (SELECT FROM owed_rows_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0)
        )
        AND isempty(rows_to_owe_again(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have been sent long after it was built.
        AND NOT EXISTS (SELECT FROM jobs_with_batch(batch) WHERE (job).delivery_authorized_at >= before)
        -- The entries are needed while a file is kept, because only they can show that it is too outdated to send
        -- again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch may be purged: it is settled and older than keep_rows, and no owed row, possible return or kept '
    'file depends on it.';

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
        -- Batches are purged strictly in order. If a row's newer entry were removed before an older one, the older
        -- version would count as the last one sent.
        IF NOT may_purge_rows(one) THEN
            -- Statements of what was sent treat every batch before `purged_until` as purged, so that time must not
            -- advance past this batch.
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
    'Lists the chunks of at most 16,384 entries that a purge of this ledger examines, oldest first. The list ends '
    'before the first batch that must be kept. A key is removed only if it was last read before read_before.';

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
    -- A refused row keeps its entries, because only they show that it was sent again or written off. Without them, its
    -- job would need attention again.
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
    -- A build without `reads_since` may have read the purged rows later than is recorded. `checked_since` advances to
    -- the last such build, so that a balance does not mistake those rows for unsent ones.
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
    'Purges one chunk from rows_to_purge, or only counts it in a dry run. named is the batch, and kept counts the keys '
    'that stay because the query may still return them. Amounts and labels are removed even where the key is kept. '
    'Both counts are null if the batch may not be purged after all.';

CREATE OR REPLACE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- The period is doubled because, after a purge, the watermark can be rewound only halfway to the purged rows
    -- (`earliest_safe_watermark`). A returned row must still be within that range to be sent again.
    since timestamptz := (
        SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
        FROM row_records AS ledger
        JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
        WHERE ledger.id = batch.record_id AND reader ? 'reads_returns'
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
    'True if a batch must be kept because of a bank''s returns. That holds for twice the period in which one of its '
    'rows can be returned, and while a person still has to decide on a row that was returned.';

CREATE OR REPLACE FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ledger row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO ledger FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(ledger.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_in_recovery_mode() OR why_rows_wait(ledger.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND may_read_purged_rows(ledger, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', ledger.send, false, scope, (asked ->> 'period_end')::timestamptz,
           usual, least(usual, greatest(wanted, earliest_safe_watermark(ledger)))
    FROM watermark(of_record, scope) AS usual,
         least(clock_timestamp() - reach, delivered_until(of_record, scope)) AS wanted
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge',
                              coalesce(earliest_safe_watermark(ledger) > clock_timestamp() - reach, false));
END $$;
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one ledger for the scope in `asked`. `reach` is how far back to check. Returns the batch, '
    'the usual watermark, the horizon, and whether a purge has limited the horizon. Returns null in recovery mode, '
    'while a ledger needs a person''s decision, or if a new scope could read purged rows.';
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
    'Continues a balance beyond its horizon if owed or withdrawn rows lie further back, and returns a new batch and '
    'the watermark for that search. The search ignores all other rows, so it can safely go back past a purge.';
GRANT EXECUTE ON FUNCTION begin_search TO waybill_worker;

CREATE OR REPLACE FUNCTION sought_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT key FROM row_debts WHERE key = ANY (keys) UNION ALL SELECT key FROM withdrawn_rows WHERE key = ANY (keys)
    )
$$;
REVOKE ALL ON FUNCTION sought_rows FROM PUBLIC;
COMMENT ON FUNCTION sought_rows IS
    'Returns those of these keys whose rows are owed or withdrawn, which are the rows that a search considers.';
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
    -- `classified` has each row's status in the ledger, and `priced` adds its present amount and the one that was sent.
    -- `edited` keeps the rows whose amount has changed or whose key was reused.
    WITH classified AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               CASE WHEN digest <> digests[place] AND own.send = 'once' THEN created_by END AS created_by,
               -- The amount that was sent is looked up only if the row's values have changed. Otherwise it equals the
               -- amount in the source.
               job IS NOT NULL
                   AND standing <> 'owed'
                   AND digest IS DISTINCT FROM digests[place]
                   AND cardinality(amounts) > 0 AS needs_ledger,
               -- A row is new if no file has it or, under send = "changes", if its values have changed. A file that was
               -- built since the balance began does not show a change, because it may have a newer version than the
               -- balance sees.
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
            FROM (SELECT * FROM classified ORDER BY place) AS sorted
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
               FROM classified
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
    -- The ledger is locked only now, so that builds do not wait for the comparison above.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    UPDATE row_debts
    SET seen_by = named, is_missing = false,
        why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    INSERT INTO row_debts AS owed_row (key, batch_id, owed_by, digest, why, seen_by, balanced_by, amount, currency)
    SELECT DISTINCT ON (key) key, named, (SELECT id_range_of(own)), digest, reason, named, named, amount,
           CASE WHEN amount IS NOT NULL THEN currency END
    FROM unnest(owed, versions, owed_amounts, owed_currencies) AS one (key, digest, amount, currency)
    ON CONFLICT (key) DO UPDATE
    SET balanced_by = CASE WHEN owed_row.balanced_by IS NOT NULL THEN greatest(owed_row.balanced_by, named) END,
        amount = excluded.amount, currency = excluded.currency
    WHERE owed_row.balanced_by < named OR owed_row.amount IS NULL AND excluded.amount IS NOT NULL;
    UPDATE row_batches
    SET has_debts = true
    WHERE id = named AND NOT has_debts AND (SELECT true FROM row_debts WHERE batch_id = named LIMIT 1);
    come_back := end_withdrawals(own.record_id, owed);
    PERFORM make_due(come_back) WHERE come_back IS NOT NULL;
    PERFORM link_owed_rows(own.record_id, owed);
END $$;
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
COMMENT ON FUNCTION balance_rows IS
    'Compares a chunk of source rows with the ledger, and records those that no file has as owed. is_ordinary says '
    'that the next regular run would also return the chunk. `tallies` has counts and sums by status and currency. The '
    'other results name rows by their place in the chunk, from 1: found_places are the newly owed and the refused '
    'rows, changed_amounts has the sent amount and currency of rows whose amount differs now, and reused_places are '
    'new rows that reuse the key of an old one.';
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
           coalesce(own.since < earliest_safe_watermark(ledger), false)
    INTO reason, is_past_purge
    FROM row_records AS ledger
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- must_wait is true for a row that already waits for a person's decision. It keeps waiting, even if its values have
    -- changed. It is false for other owed or withdrawn rows, which the build may take, and null for the rest. If the
    -- query has read back past a purge, those have most likely been sent and purged, so they are left out of the file
    -- without being reported.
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
    'Checks rows that a build has read beyond its usual lookback, because it went back for owed rows. Returns the '
    'unsent ones that the build must not take, and records them as late or unsure, as a balance would.';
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
    'Stores the values of row keys in plain text, so that people can list the rows. `names` maps the digest of each '
    'key to its values. They are stored for owed rows, and for refused rows that the partner names by a label.';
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
    -- A destination's first balance is due a day after its first batch. A claim moves the due time an hour ahead, so if
    -- the host dies during the balance, the next one begins an hour later.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM row_records AS ledger,
         LATERAL (SELECT began_at FROM row_batches WHERE record_id = ledger.id ORDER BY id LIMIT 1) AS first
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
    'Claims and returns one of the served destinations whose daily balance is due, or whose queries have changed since '
    'its last balance. query_digests identify the host''s queries for each, which must be those of the active version. '
    'Returns null if there is none.';
GRANT EXECUTE ON FUNCTION claim_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION record_balance(
    destination uuid, queries text, said text, failed boolean, batches bigint[], not_run text, counted jsonb
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The ledger may have lost rows in a restore or a change of its key. Back to this horizon, the balance has recorded
    -- all of those as unsure, so any further row that turns up in that range is merely late.
    UPDATE row_records AS ledger
    SET checked_since = reached.horizon
    FROM (
        SELECT record_id, max(horizon) AS horizon
        FROM row_batches
        WHERE id = ANY (batches) AND built_at IS NOT NULL
        GROUP BY record_id
    ) AS reached
    WHERE ledger.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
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
REVOKE ALL ON FUNCTION record_balance FROM PUBLIC;
COMMENT ON FUNCTION record_balance IS
    'Stores the result of a destination''s balance and, unless it failed, makes the next one due in a day. `queries` '
    'is the digest of the queries, `said` the summary for people, not_run why the balance is incomplete, and `counted` '
    'its figures.';
GRANT EXECUTE ON FUNCTION record_balance TO waybill_worker;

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
    -- Remove the changes that were undone. A row whose sent amount was purged stays listed, because nothing can show
    -- that its amount is the same again.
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
    'Updates changed_rows for the rows that a balance has compared. `keys` are those whose change needs attention, and '
    '`digests` identify each change. `unpriced` are those whose sent amount is not stored. A change that is already '
    'known keeps its time, so that a snooze still covers it.';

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
REVOKE ALL ON FUNCTION note_write_off FROM PUBLIC;
COMMENT ON FUNCTION note_write_off IS
    'Adds a write-off or skip of these positions of the batch `named` to the audit, in entries of at most 16,384 rows. '
    'With is_undone, it adds a decision to send them again, which may undo a write-off. Hosts copy these entries to '
    'their journals, so that the decision survives a restore.';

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
    -- A waiting file that has one of these rows must not be sent. `was_passed` makes the guard at cutoff 2 look for
    -- such rows.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position)
    SELECT key, digest, skip, row_number() OVER () - 1
    FROM ended;
    PERFORM note_write_off(skip, int4multirange(int4range(0, cardinality(keys))), person, words_of_person);
END $$;
REVOKE ALL ON FUNCTION write_off FROM PUBLIC;
COMMENT ON FUNCTION write_off IS
    'Writes off these owed rows of a ledger. They move to a new skip, so that no later file takes them.';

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
REVOKE ALL ON FUNCTION hold_rows_of FROM PUBLIC;
COMMENT ON FUNCTION hold_rows_of IS
    'Sets whether the rows of the delivery of the job `named` go on hold if they become owed again. The host sets this '
    'before it ends the delivery, so that no build can take the rows before the person''s decision about them is '
    'applied.';
GRANT EXECUTE ON FUNCTION hold_rows_of TO waybill_api;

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
        keys := ARRAY(
            SELECT key
            FROM owed_rows_in(batch.record_id)
            WHERE owed_by @> batch.id
              AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
              AND (selected IS NULL OR key IN (SELECT unnest(selected)))
              AND CASE decision
                  WHEN 'owed' THEN why = 'held'
                  WHEN 'held' THEN why <> 'held'
                  ELSE needs_person OR NOT only_stuck
              END
            LIMIT 16384
        );
        IF keys = '{}' THEN
            UPDATE row_batches
            SET rows_dropped = 0
            WHERE id = batch.id AND decision = 'written_off' AND selected IS NULL;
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
    'Applies a decision to up to 16,384 rows that the delivery of the job `named` owes. The decision is owed (take '
    'them off hold), held (put them on hold) or written_off. With only_stuck, it writes off only rows that need a '
    'person. If `selected` is not null, it considers only those keys. Call it until it returns 0.';
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM extend_lookback_for(keys);
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
REVOKE ALL ON FUNCTION make_due FROM PUBLIC;
COMMENT ON FUNCTION make_due IS
    'Makes these rows due for the next file if they are late, unsure or on hold. For late and unsure rows, the query '
    'of that file reads as far back as the balance that found them.';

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
    'Withdraws up to 16,384 rows that the delivery of the job `named` owes, and that its query no longer returns. '
    'Returns true if the caller must call it again.';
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
    'With is_due, returns those of these rows that a build may take even beyond its usual lookback: owed rows that are '
    'neither late nor unsure, and withdrawn rows that need no decision. Otherwise it returns those that wait for a '
    'person to send them, because they are late, unsure or on hold.';
GRANT EXECUTE ON FUNCTION owed_rows_among TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION sample_of_rows(keys uuid[]) RETURNS TABLE (batch_id bigint, chunk integer) LANGUAGE sql STABLE AS $$
    SELECT entry.batch_id, entry.position >> 14
    FROM generate_series(128, cardinality(keys), 128) AS place,
         LATERAL (SELECT * FROM row_entries WHERE key = keys[place] AND is_current LIMIT 1) AS entry
$$;
REVOKE ALL ON FUNCTION sample_of_rows FROM PUBLIC;
COMMENT ON FUNCTION sample_of_rows IS
    'Looks up every 128th of these keys. For each that has a current entry, returns its batch and its chunk of 16,384 '
    'positions.';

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
             public.status_of_batch(later) AS batch_status
        WHERE (later).kind = 'file'
          AND (later).repeats IS NULL
          AND NOT is_batch_of_piece(later)
          AND (later).scope_digest = batch.scope_digest
          AND (later).began_at >= batch.returned_at
          AND (later).rows_deferred = 0
          AND NOT batch_status.is_open
          AND NOT isempty(batch_status.held)
          AND int4range(0, (later).rows_read) <@ batch_status.held
        LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION successor_of_batch FROM PUBLIC;
COMMENT ON FUNCTION successor_of_batch IS
    'For a batch whose file did not arrive, returns a later job that made up for it: one that ran the same query with '
    'the same scope after the rows became owed again, and delivered all rows that were due. Null if there is none.';

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    rows_outcome text := outcome_of_rows(own);
BEGIN
    -- The description of a set's own job covers all files of the set.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', CASE WHEN is_unconfirmed_member(own) THEN 'in_doubt' ELSE rows_outcome END,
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
                'query', ledger.query,
                'send', batch.send,
                'taken', rows_taken,
                'deferred', rows_deferred,
                'withheld', CASE
                    WHEN own.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left
                    ELSE 0
                END,
                'left_owed', rows_left,
                'withholds_taken', ledger.retired_at IS NULL
                    AND (
                        SELECT true
                        FROM row_entries
                        WHERE batch_id = batch.id AND position <@ carried.positions AND is_current
                        LIMIT 1
                    ) IS NOT NULL,
                'gone', CASE rows_outcome WHEN 'pending' THEN rows_gone ELSE 0 END,
                'delivered_until', since,
                'is_complete', built_at IS NOT NULL,
                'followed_by', (
                    SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key)
                    FROM export_jobs
                    WHERE id = (
                        SELECT successor_of_batch(batch)
                        WHERE rows_outcome = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch))
                    )
                )
            )
            FROM rows_in_file_of(own) AS carried
            JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS ledger ON ledger.id = batch.record_id
            ORDER BY ledger.query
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
    'Describes the rows of the job `named`: how many it took, what has become of them, and which arrived twice. In the '
    'result, `fate` is the outcome of the rows, where `returned` means owed again, and `withheld` counts the rows that '
    'were left out as already sent. RowsOfJob in host/store/src/rows/of_job.rs describes all fields.';
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION rows_that_arrived_twice(sender export_jobs) RETURNS TABLE (
    query text, file text, own_row bigint, other_job uuid, other_delivery_key text, other_file text, other_row bigint
)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    carried record;
BEGIN
    -- The unique index lets a row into a second file only while the first counts as not delivered. So a row can have
    -- arrived twice only if such a file later turned out to have arrived, which sets `revived_at`.
    FOR carried IN
        SELECT batch.id, batch.send, own.positions, ledger.query
        FROM public.rows_in_file_of(sender) AS own
        JOIN public.row_batches AS batch ON batch.id = own.batch_id
        JOIN public.row_records AS ledger ON ledger.id = batch.record_id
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
        -- A resend has the same rows as the file that it repeats, so only the earliest job with those rows is listed.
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
                 -- This joins the two lists by grouping their union. That takes one pass, even if the planner misjudges
                 -- their sizes.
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
    'Returns the rows of a delivered file that are also in a delivered file of another delivery, with their row '
    'numbers in both files, counted from 1.';

CREATE OR REPLACE FUNCTION has_new_ledger(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM row_records AS ledger
        WHERE destination_id = destination
          -- `last_answer` shows that a person has answered a question about the ledger, and `checked_since` that one
          -- has confirmed it.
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
    'True if a destination has never sent a file, and nobody has skipped rows for it or confirmed its ledger.';
GRANT EXECUTE ON FUNCTION has_new_ledger TO waybill_worker;

CREATE OR REPLACE FUNCTION note_earlier_files(destination uuid, folder text, folded_names text[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    -- Other destinations of the bundle may deliver to the same folder, so a name that any job of this installation has
    -- used does not count.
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
    'Takes the names of data files that were found in a folder on the partner''s server. If the destination''s ledger '
    'is new and this installation did not send one of those files, makes its jobs wait for a person and returns true.';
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
        -- Problems are reported for a delivery, and a balance has none. So if a balance found the invalid row first,
        -- the row moves to the first later file that owes it.
        WITH moved AS (
            UPDATE row_debts AS owed_row
            SET owed_by = owed_by + id_range_of(own),
                batch_id = (
                    SELECT min(id)
                    FROM row_batches
                    WHERE record_id = own.record_id
                      AND id > owed_row.batch_id
                      AND kind = 'file'
                      AND (id = named OR owed_by @> id)
                )
            WHERE key = one.key
              AND batch_id < named
              AND (SELECT job_id IS NULL FROM row_batches WHERE id = owed_row.batch_id)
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
    'Records the rows on which the builder fails as owed and invalid. `bad` lists the digest (key), key values (words) '
    'and error (cause) of each. With leaves_out, they are removed from the batch, so that the file can be built '
    'without them. Returns false if the batch has ended or does not track owed rows.';
GRANT EXECUTE ON FUNCTION note_invalid_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION note_dropped_rows(named bigint, dropped integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches
    SET rows_dropped = dropped, has_debts = true
    WHERE id = named AND counts_debts AND built_at IS NULL
$$;
REVOKE ALL ON FUNCTION note_dropped_rows FROM PUBLIC;
COMMENT ON FUNCTION note_dropped_rows IS
    'Records how many fewer rows the builder has reported than it received. The file is still sent, and then needs '
    'attention.';
GRANT EXECUTE ON FUNCTION note_dropped_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION sync_ledgers() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    queries jsonb := coalesce(NEW.rules #> '{rows,queries}', '{}');
    renamed record;
BEGIN
    -- If exactly one query has disappeared and one with the same row key has appeared, the query was renamed, and keeps
    -- its ledger.
    FOR renamed IN
        SELECT min(ledger.query) AS former, min(rule.key) AS name, ledger.row_key
        FROM row_records AS ledger
        JOIN jsonb_each(queries) AS rule ON rule.value -> 'row_key' = to_jsonb(ledger.row_key)
        WHERE destination_id = NEW.id
          AND retired_at IS NULL
          AND NOT queries ? ledger.query
          AND NOT EXISTS (
              SELECT FROM row_records WHERE destination_id = NEW.id AND query = rule.key AND row_key = ledger.row_key
          )
        GROUP BY ledger.row_key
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
    -- If `created` names a different column now, the stored creation times cannot be compared with its values.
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
    -- A new ledger needs confirmation if files were sent or rows written off without it. A running job counts too,
    -- because it may be authorized to send (cutoff 2) before this commits.
    --
    -- A row key that appears during recovery mode may have been in use after the backup was made. Its ledger gets
    -- `known_system` 0, so that it waits like a restored one.
    INSERT INTO row_records AS ledger (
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
        lacks_earlier_files = ledger.lacks_earlier_files
            OR (
                ledger.retired_at IS NOT NULL
                AND EXISTS (
                    SELECT FROM export_jobs
                    WHERE destination_id = NEW.id AND (status = 'Running' OR delivery_authorized_at > ledger.retired_at)
                    UNION ALL
                    SELECT FROM row_records AS other
                    JOIN row_batches ON record_id = other.id
                    WHERE other.destination_id = NEW.id AND kind = 'skip' AND built_at > ledger.retired_at
                )
            );
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION sync_ledgers FROM PUBLIC;
COMMENT ON FUNCTION sync_ledgers IS
    'Gives each query of a destination that has a row_key a ledger, and retires the destination''s other ledgers.';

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
      AND coalesce(receiver = active_receiver(destination), true)
$$;
REVOKE ALL ON FUNCTION former_write_offs FROM PUBLIC;
COMMENT ON FUNCTION former_write_offs IS
    'How many rows people have skipped or written off in the retired ledgers that a destination had for its present '
    'receiver.';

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
    -- A withdrawn row may have come back and been sent in the time that is missing from the ledger, so it must not be
    -- sent without a decision.
    UPDATE withdrawn_rows
    SET needs_decision = true
    WHERE batch_id = ANY (ARRAY(
        SELECT origin.id
        FROM (SELECT * FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE) AS ledger
        JOIN row_batches AS origin ON record_id = ledger.id AND withdrawn_at IS NOT NULL
        WHERE why_rows_wait(destination) IN ('restored', 'earlier_files')
    ));
    UPDATE row_records AS ledger
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        checked_since = CASE
            WHEN why_ledger_waits(ledger) IN ('restored', 'earlier_files') THEN 'infinity'
            ELSE checked_since
        END,
        restored_after = CASE
            WHEN why_ledger_waits(ledger) = 'restored' THEN (SELECT max(id) FROM row_batches)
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
    'Records a person''s confirmation that a destination''s ledgers have every row that was sent, and wakes its queued '
    'jobs. In recovery mode, it does nothing and returns false.';
GRANT EXECUTE ON FUNCTION confirm_ledgers TO waybill_api;

CREATE OR REPLACE FUNCTION missed_rows(of_record integer, sends boolean) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT owed_row.*
    FROM public.owed_rows_in(of_record) AS owed_row,
         LATERAL (
             SELECT (SELECT public.is_retired(destination_id) FROM public.row_records WHERE id = of_record),
                    (SELECT job_id IS NULL FROM public.row_batches WHERE id = owed_row.batch_id)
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
COMMENT ON FUNCTION missed_rows IS
    'Returns the owed rows of a ledger that a decision to send missed rows covers or, if `sends` is false, those that '
    'a write-off covers. A write-off also covers unsure rows, and rows that wait for the next file of a retired '
    'destination.';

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
    'Counts and sums the missed_rows of a destination by query and currency, to show a person what a decision covers. '
    'The kind is present, or absent for rows that can be sent only if the query returns them again. `digest` is a hash '
    'of the keys.';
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
COMMENT ON FUNCTION decide_balanced_rows IS
    'Makes up to 16,384 of the missed_rows of a ledger due or, if `sends` is false, writes them off. Rows to be sent '
    'that the query no longer returns are withdrawn. Call it until it returns 0.';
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
    'True if a ledger has a row that was skipped, was or may have been sent, or is being sent. Until then, no change '
    'of settings can make the ledger wrong.';

CREATE OR REPLACE FUNCTION ledger_to_resume(known row_records) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE why_ledger_waits(known)
        WHEN 'other_receiver' THEN former_ledger(known, NULL)
        WHEN 'other_source' THEN former_ledger(known, known.question_about)
    END;
END $$;
REVOKE ALL ON FUNCTION ledger_to_resume FROM PUBLIC;
COMMENT ON FUNCTION ledger_to_resume IS
    'If the open question is about going back to an earlier receiver or source, returns the ledger that was in use '
    'then. That ledger is resumed whether the answer is yes or no.';

CREATE OR REPLACE FUNCTION sync_receiver(own destination_versions, former destination_versions) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS ledger
    SET receiver = own.receiver
    WHERE destination_id = own.destination_id
      AND retired_at IS NULL
      AND (
          receiver IS NULL
          OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_ledger(ledger, NULL) IS NULL)
      );
    -- A ledger from an earlier release has no recorded source, and adopts that of the next build. If the query's
    -- address is edited before that build, this placeholder makes the build ask whether the source is the same.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- A query with both a new name and new SQL may return other rows under the same keys. This placeholder matches no
    -- source, so the next build asks.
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
    -- The edit may have undone the change that raised the question. If it has not, the next build asks again.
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
          -- Two destinations may send different rows to one folder. So this is a takeover only if the other one is
          -- disabled, has the same queries, or is not served by any host.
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
    'Updates a destination''s ledgers when the version `own` becomes active in place of `former`. Ledgers that have '
    'sent nothing adopt the new receiver. If the receiver has changed, it withdraws the approvals of unsent files. If '
    'the destination seems to replace another one, it raises the question takeover.';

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
    'Returns the question that a person must answer before a ledger takes rows from this source with this type of key: '
    'other_source, other_key_type, or null if there is none.';
GRANT EXECUTE ON FUNCTION question_about_source TO waybill_worker;

CREATE OR REPLACE FUNCTION check_source_of_batch(
    named bigint, source text, spelling text, complete_until timestamptz, is_behind boolean
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    ledger row_records;
    asked text;
BEGIN
    SELECT * INTO ledger FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    IF ledger.key_type IS DISTINCT FROM spelling OR NOT source = ANY (ledger.sources) THEN
        asked := question_about_source(ledger, source, spelling);
        IF asked IS NULL THEN
            UPDATE row_records SET sources = ARRAY[source], key_type = spelling WHERE id = ledger.id;
        ELSE
            UPDATE row_records
            SET question = asked, question_about = CASE WHEN source = ANY (sources) THEN spelling ELSE source END
            WHERE id = ledger.id;
            RETURN 'Waits';
        END IF;
    END IF;
    IF is_behind
       AND own.send = 'changes'
       AND complete_until < (
           SELECT coalesce(source_time, began_at)
           FROM row_batches
           WHERE record_id = ledger.id AND rows_taken > 0 AND kind = 'file'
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
    'Checks the source and key type of the batch `named` before any row is offered to it. The source has all changes '
    'up to complete_until, and is_behind says that it is a replica that may lag. Returns Open if the batch can go on, '
    'Waits if a person must answer a question first, or Behind if the source may have older versions of rows than an '
    'earlier file had.';
GRANT EXECUTE ON FUNCTION check_source_of_batch TO waybill_worker;

CREATE OR REPLACE FUNCTION start_new_ledger(known row_records, why text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former integer := ledger_to_resume(known);
    -- In the time that a restore has lost, a person may have given the same answer, and rows may have been sent after
    -- it. The new ledger would lack those rows, so it needs confirmation.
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
           known.known_system, known.known_timeline, active_receiver(known.destination_id),
           CASE why WHEN 'other_source' THEN ARRAY[known.question_about] ELSE '{}' END
    WHERE NOT FOUND;
END $$;
REVOKE ALL ON FUNCTION start_new_ledger FROM PUBLIC;
COMMENT ON FUNCTION start_new_ledger IS
    'Retires a ledger because the receiver, the source or the keys have changed, and replaces it with ledger_to_resume '
    'or else with an empty one. `why` is the question that was answered. People can still find the rows of the retired '
    'ledger.';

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
        -- The two destinations swap ledgers. The earlier one gets the empty, unconfirmed ledger, so its jobs wait for a
        -- person if it is ever used again. The empty query name avoids a unique violation during the swap.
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
    'Gives a new destination the ledger of the destination that it replaces. If that has no ledger with the same query '
    'name and row key, jobs wait until a person has skipped the rows that were sent and confirmed the ledger.';

CREATE OR REPLACE FUNCTION answer_ledger_question(destination uuid, asked text, is_yes boolean, person text, why text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ledger row_records;
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_in_recovery_mode() OR why_rows_wait(destination) IS DISTINCT FROM asked THEN
        RETURN false;
    END IF;
    FOR ledger IN
        SELECT *
        FROM row_records AS one
        WHERE destination_id = destination AND retired_at IS NULL AND why_ledger_waits(one) = asked
    LOOP
        UPDATE row_records SET question = NULL WHERE id = ledger.id AND question = asked;
        IF asked = 'takeover' THEN
            PERFORM take_over_ledger(ledger) WHERE is_yes;
        ELSIF asked = 'purged' AND is_yes THEN
            -- The partner has the old rows. An empty skip moves the watermark of the new scope past the purged ones.
            INSERT INTO row_batches (
                record_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until
            )
            SELECT ledger.id, 'skip', person, why, ledger.send, clock_timestamp(), false,
                   decode(ledger.question_about, 'hex'),
                   greatest(max(watermark(ledger.id, scope_digest)), ledger.purged_until)
            FROM (
                SELECT DISTINCT scope_digest FROM row_batches WHERE record_id = ledger.id AND covers_until IS NOT NULL
            ) AS earlier;
        ELSIF asked = 'purged' THEN
            UPDATE row_records
            SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex')
            WHERE id = ledger.id;
        ELSIF is_yes AND ledger_to_resume(ledger) IS NULL THEN
            UPDATE row_records
            SET receiver = active_receiver(destination),
                sources = CASE asked WHEN 'other_source' THEN sources || question_about ELSE sources END,
                key_type = CASE asked WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = ledger.id;
        ELSE
            PERFORM start_new_ledger(ledger, asked);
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
    'Applies a person''s answer to the question `asked`, and wakes the destination''s queued jobs. Yes always means '
    'that rows which were sent before still count as sent. Returns false in recovery mode, or if that question is not '
    'the open one.';
GRANT EXECUTE ON FUNCTION answer_ledger_question TO waybill_api;

CREATE OR REPLACE FUNCTION last_ledger_decision(destination uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT bool_or(last_answer)
    FROM row_records
    WHERE destination_id = destination AND retired_at IS NULL AND why_rows_wait(destination) IS NULL
$$;
REVOKE ALL ON FUNCTION last_ledger_decision FROM PUBLIC;
COMMENT ON FUNCTION last_ledger_decision IS
    'True if a person answered the last question about a destination''s ledgers with yes, and false if with no. Null '
    'if there was none, or while its jobs wait again.';
GRANT EXECUTE ON FUNCTION last_ledger_decision TO waybill_api;

CREATE OR REPLACE FUNCTION describe_ledger_question(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE why_ledger_waits(ledger)
        WHEN 'other_receiver' THEN jsonb_build_object('was', receiver, 'now', active_receiver(destination))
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
        'wait', why_ledger_waits(ledger), 'query', query, 'was_used_before', ledger_to_resume(ledger) IS NOT NULL
    )
    FROM row_records AS ledger
    WHERE destination_id = destination
      AND retired_at IS NULL
      AND why_ledger_waits(ledger) = why_rows_wait(destination)
    LIMIT 1
$$;
REVOKE ALL ON FUNCTION describe_ledger_question FROM PUBLIC;
COMMENT ON FUNCTION describe_ledger_question IS
    'Returns the facts behind the open question about a destination''s ledgers, such as the former and the new '
    'receiver. Null if there is no question.';
GRANT EXECUTE ON FUNCTION describe_ledger_question TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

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
      -- The answer holds only for the same query and key. In a new database, one table can keep its keys while another
      -- starts again at 1.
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
    'Returns the ledgers of other destinations that have the same open question as this destination, about the same '
    'query and source, or that will have it at their next build.';
GRANT EXECUTE ON FUNCTION ledgers_with_same_question TO waybill_api;

CREATE OR REPLACE FUNCTION share_ledger_question(destination uuid, with_other uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_records SET question = same.question, question_about = about
    FROM ledgers_with_same_question(destination) AS same
    WHERE id = ledger AND destination_id = with_other
$$;
REVOKE ALL ON FUNCTION share_ledger_question FROM PUBLIC;
COMMENT ON FUNCTION share_ledger_question IS
    'Raises a destination''s open question at the destination with_other too, if ledgers_with_same_question lists it. '
    'A person can then answer it there without waiting for a build.';
GRANT EXECUTE ON FUNCTION share_ledger_question TO waybill_api;

CREATE OR REPLACE FUNCTION owed_rows_of(own export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
    -- A row that an earlier build owes may be waiting in this job's own file or set. It must not be reported as being
    -- in a later file.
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
            JOIN row_records AS ledger ON ledger.id = batch.record_id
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
                FROM unnest(batches) AS batch, rows_owed_by(batch) AS owed_row
                WHERE needs_person
                   OR NOT is_carried
                   OR (
                       SELECT batch_id = ANY (own_batches) FROM row_entries WHERE key = owed_row.key AND is_current
                   ) IS NOT TRUE
                GROUP BY key
            ) AS owed
            GROUP BY why
        ) AS counted
    );
END $$;
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_of IS
    'Counts the rows that a job''s delivery owes, by reason, and those that its builder dropped or that were '
    'withdrawn. OwedByDelivery in host/store/src/rows/of_job.rs describes the fields.';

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
    'Returns partial sums that add up to the amounts of a batch from the position `first` up to, but excluding, '
    '`until`. They are the stored sums of the whole chunks of 1,024 rows in that range, and the single amounts before '
    'and after those.';

CREATE OR REPLACE FUNCTION sums_of(senders export_jobs[]) RETURNS TABLE (sums jsonb) LANGUAGE sql STABLE AS $$
    -- The range of positions that each file has in each batch. `unnamed` is the verdict on rows that no answer names.
    WITH file AS MATERIALIZED (
        SELECT batch.id AS batch_id, batch.query, bounds.*, job_parts.parts, said.*,
               answers.pending_rows > 0 AS has_pending_rows,
               -- If the answers name many rows, reading all rows in order is cheaper than looking up each named one.
               coalesce(said.unnamed IS NULL AND answers.accepted_rows * 4 > answers.total_rows, false) AS names_many
        FROM unnest(senders) AS sender
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = sender.id OFFSET 0) AS answers ON true
        CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS job_parts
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
                FROM unnest(parts) AS job_parts (id), LATERAL (
                    SELECT row_digest FROM answer_rows WHERE part_id = job_parts.id AND result <> 'accepted'
                    UNION ALL
                    SELECT row_digest FROM answer_rows WHERE unnamed IS NULL AND part_id = job_parts.id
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
    -- Several files of a set can have the same row, which must count once, with the worst of their verdicts. So this
    -- sweeps over the positions of each batch. `step` is 1 where a file begins, -1 where it ends, and 0 at a named row,
    -- and its running sum is the number of files that include the position.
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
    'Returns the exact sums of the amounts in these jobs'' files, by query and currency: sent, accepted and refused. A '
    'file about which the partner''s answers disagree counts only as sent.';

CREATE OR REPLACE FUNCTION owed_rows_at(destination uuid)
RETURNS TABLE (query text, batch bigint, why text, words text[], cause text)
LANGUAGE sql STABLE AS $$
    SELECT ledger.query, owed.*
    FROM public.row_records AS ledger,
         LATERAL (
             SELECT batch_id,
                    CASE
                        WHEN carried_by IN (
                            SELECT id
                            FROM public.row_batches AS one
                            WHERE record_id = ledger.id AND is_open AND isempty(public.rows_to_owe_again(one))
                        ) THEN 'on_its_way'
                        WHEN is_missing THEN 'missing'
                        ELSE why
                    END,
                    words, CASE why WHEN 'bad' THEN cause END
             FROM public.owed_rows_in(ledger.id)
             UNION ALL
             -- The rows of files that did not arrive are owed even before the next build adds them to `row_debts`.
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
                  ) AS owed_again
             WHERE record_id = ledger.id AND (is_open OR held <> applied)
         ) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
REVOKE ALL ON FUNCTION owed_rows_at FROM PUBLIC;
COMMENT ON FUNCTION owed_rows_at IS
    'Returns the rows that a destination owes, each with the batch that found it. `words` has the values of the key if '
    'they are stored, and `cause` the builder''s error for an invalid row.';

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
        FROM owed_rows_at(destination)
        GROUP BY query, batch, why, words, cause
        ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT most
    ) AS listed
$$;
REVOKE ALL ON FUNCTION list_owed_rows FROM PUBLIC;
COMMENT ON FUNCTION list_owed_rows IS
    'Lists the owed rows of a destination in up to `most` items, beginning with those that need a person. Rows whose '
    'keys are not stored are counted by file.';
GRANT EXECUTE ON FUNCTION list_owed_rows TO waybill_api;

CREATE OR REPLACE FUNCTION describe_ledger_of(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_build_object(
        'owed', (
            SELECT coalesce(jsonb_object_agg(why, count), '{}')
            FROM (SELECT why, count(*) FROM owed_rows_at(destination) GROUP BY why) AS counted
        ),
        'delivered_until', (
            SELECT coalesce(jsonb_object_agg(query, delivered_until(ledger.id, scope_digest)), '{}')
            FROM row_records AS ledger,
                 LATERAL (
                     SELECT scope_digest
                     FROM row_batches
                     WHERE record_id = ledger.id AND covers_until IS NOT NULL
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
    'Returns the number of rows that a destination owes for each reason, the watermark of each query, and the result '
    'of the last balance.';
GRANT EXECUTE ON FUNCTION describe_ledger_of TO waybill_api, waybill_reader, waybill_worker;

CREATE OR REPLACE FUNCTION look_up_rows(keys uuid[]) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT jsonb_agg(
        jsonb_build_object(
            'standing', CASE
                WHEN owed_row.why = 'unsure' THEN 'in_doubt'
                WHEN owed_row.why IS NOT NULL THEN 'owed'
                ELSE coalesce(standing, 'not_on_record')
            END,
            'job', job,
            'delivery_key', (SELECT owed_key(one) FROM export_jobs AS one WHERE id = job),
            'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)
        )
        ORDER BY place
    )
    FROM status_of_rows(keys)
    LEFT JOIN LATERAL (
        SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1
    ) AS owed_row ON true
$$;
REVOKE ALL ON FUNCTION look_up_rows FROM PUBLIC;
COMMENT ON FUNCTION look_up_rows IS
    'Returns the status (standing), job and partner''s verdict of each of these rows, in the order of keys. The status '
    'is not_on_record if a row is neither in the ledger nor owed.';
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
    JOIN row_records AS ledger ON destination_id = keyed.id AND retired_at IS NULL
    JOIN row_batches AS batch ON record_id = ledger.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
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
    'Returns the doctor''s notes about rows and sources. Findings that need a person are in open_concerns instead. The '
    'kinds are rows_to_follow (owed rows wait for the next file), deletions_unsent (send = "changes" does not report '
    'deleted rows), no_balance (no daily balance is set), query_unchecked (a query has an error that is not certain) '
    'and source_in_doubt (a build has left a note about its source).';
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
COMMENT ON FUNCTION unknown_rows IS
    'Returns those of these keys that have no current entry in a ledger, and are neither owed nor withdrawn.';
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
        -- ON CONFLICT alone would wait for a transaction that is changing the open problem. That transaction may be
        -- waiting for the ledger's lock, which would be a deadlock.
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
    'Reopens the problems of the files of a batch that the partner has refused wholly or partly. A newer version of a '
    'refused row closes such a problem, so it must open again if that version does not arrive.';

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
                WHERE key = one
                  AND NOT is_current
                  AND batch_id + 0 = (SELECT max(batch_id) FROM active_entries_of_row(one))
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
    'Makes the latest active entry of each of these rows its current one. An entry is active if its row has arrived or '
    'still may, and no person has marked it to be sent again.';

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
    -- Only a file that has passed cutoff 2, the authorization to send, can later turn out to have arrived, so the
    -- entries of other files can be deleted. Those of a file that an approver has refused stay, to be compared with the
    -- rows of the next file. Those of a piece stay too, because its owed rows are looked up through them.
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
        -- Move the amounts to the owed rows. This is an update written as an upsert, so that each owed row is found
        -- through the index. It never inserts a row.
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
COMMENT ON FUNCTION apply_row_batch IS
    'Applies a change of a batch''s held positions to at most 16,384 of its rows. Rows that did not arrive become owed '
    'again, and the current entry of each row is chosen anew.';

CREATE OR REPLACE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    batch_status record := status_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        batch_status.held := batch_status.held + batch.held;
        batch_status.is_open := true;
    END IF;
    -- If the batch does not track owed rows, only an earlier watermark makes the query find its undelivered rows again.
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - batch_status.held) * read) THEN
        PERFORM rewind_watermark(batch);
    END IF;
    UPDATE row_batches
    SET held = batch_status.held, is_open = batch_status.is_open,
        covers_until = CASE WHEN built_at IS NOT NULL OR batch_status.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(batch_status.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ batch_status.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((batch_status.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (batch_status.held, batch_status.is_open);
END $$;
REVOKE ALL ON FUNCTION review_row_batch FROM PUBLIC;
COMMENT ON FUNCTION review_row_batch IS
    'Stores the status of the batch `named`, as it follows from the state of its jobs. If may_return is false, the '
    'batch stays open and gives up no rows, so that a replacement can still send them from the kept file.';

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
    'Reviews the batches of a delivery whose recorded outcome was corrected or is disputed. Rows that may have arrived '
    'count as sent again immediately, without waiting for the next build.';

CREATE OR REPLACE FUNCTION update_owed_rows(of_record integer) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    delivered record;
    handled bigint := 0;
    removed bigint;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE record_id = of_record AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        -- One call can handle many small batches. The overhead of each batch is about the cost of 64 rows.
        handled := handled + batch.rows_taken + 64;
        EXIT WHEN handled >= 16384;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    ELSIF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND has_debts) THEN
        RETURN false;
    END IF;
    FOR delivered IN SELECT * FROM batches_delivering_owed_rows(of_record) LOOP
        DELETE FROM row_debts
        WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM row_debts WHERE carried_by = delivered.payer AND position <@ delivered.arrived LIMIT 65536
        ));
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
    'Does one short step of updating a ledger''s owed rows: it adds rows whose file did not arrive, or removes rows '
    'that have been delivered. Returns true if the caller must call it again.';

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
    -- A build and a balance may insert the same terms concurrently. Both insert in sorted order, so they cannot
    -- deadlock.
    INSERT INTO row_search_terms (term, key)
    SELECT * FROM unnest(terms, keys) ORDER BY 1, 2
    ON CONFLICT DO NOTHING;
END $$;
REVOKE ALL ON FUNCTION note_search_terms FROM PUBLIC;
COMMENT ON FUNCTION note_search_terms IS
    'Stores search terms, each with the digest of its row''s key, and records since when each of these find_by columns '
    'is searchable.';
GRANT EXECUTE ON FUNCTION note_search_terms TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION rows_with_terms(terms uuid[]) RETURNS TABLE (term uuid, key uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT wanted, found.key
    FROM unnest(terms) AS wanted, LATERAL (SELECT key FROM row_search_terms WHERE term = wanted LIMIT 100) AS found
$$;
REVOKE ALL ON FUNCTION rows_with_terms FROM PUBLIC;
COMMENT ON FUNCTION rows_with_terms IS 'Returns the key digests of up to 100 rows for each of these search terms.';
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
COMMENT ON FUNCTION batches_with_row IS
    'Returns the batches that have taken the row with this key digest, or that found it and left it owed or withdrawn.';
GRANT EXECUTE ON FUNCTION batches_with_row TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION mark_rows_to_send_again(of_record integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    decision_batch bigint;
    holders bigint[];
    marked_rows integer;
    places int4multirange[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, counts_debts)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true
    FROM row_records
    WHERE id = of_record
    RETURNING id
    INTO decision_batch;
    -- A row that has arrived may still be listed as owed from before. Remove that, because the row is owed anew from
    -- this decision.
    DELETE FROM row_debts AS owed_row USING batches_delivering_owed_rows(of_record)
    WHERE key = ANY (keys) AND carried_by + 0 = payer AND owed_row.position <@ arrived;
    DELETE FROM changed_rows WHERE key = ANY (keys);
    PERFORM make_due(keys);
    PERFORM CASE
        WHEN filters_sent_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests)
        ELSE rewind_watermark(batch)
    END
    FROM (
        SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
        FROM unnest(keys) AS one,
             LATERAL (SELECT * FROM active_entries_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder
        GROUP BY batch_id
    ) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry
        SET released_by = decision_batch, is_current = false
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
    INTO holders, places, marked_rows
    FROM (
        SELECT batch_id, range_agg(int4range(position, position + 1)) AS positions FROM freed GROUP BY batch_id
    ) AS holder;
    -- The audit entry takes the decision to the journals. In recovery mode, the decision is being restored from a
    -- journal, which already has it.
    PERFORM note_write_off(holder, positions, person, why, true)
    FROM unnest(holders, places) AS one (holder, positions)
    WHERE NOT installation_in_recovery_mode();
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A running build may already have filtered these rows out as sent. Advancing `seen_by` keeps it from marking them
    -- as missing from the query when it ends.
    UPDATE row_debts SET seen_by = decision_batch, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = marked_rows WHERE id = decision_batch;
    RETURN marked_rows;
END $$;
REVOKE ALL ON FUNCTION mark_rows_to_send_again FROM PUBLIC;
COMMENT ON FUNCTION mark_rows_to_send_again IS
    'Records a person''s decision to send these rows of a ledger again, and returns how many of them had counted as '
    'already sent. Rows that were late, unsure or on hold become due.';
GRANT EXECUTE ON FUNCTION mark_rows_to_send_again TO waybill_api;

CREATE OR REPLACE FUNCTION send_refused_rows_again(
    tenant uuid, of_job uuid, person text, why text, selected uuid[] DEFAULT NULL, OUT outcome text,
    OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    answer_summary job_answers;
    label_doubt text;
BEGIN
    -- These locks keep builds from taking a row, and answers from changing its result, between selecting the rows and
    -- marking them.
    PERFORM FROM row_records WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO answer_summary FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record
    FROM refused_rows_in_ledger(job.id)
    WHERE selected IS NULL OR row_digest IN (SELECT unnest(selected));
    label_doubt := doubt_about_labels(job);
    outcome := CASE
        WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
        WHEN answer_summary.result = 'refused' THEN 'WhollyRefused'
        WHEN answer_summary.is_disputed THEN 'Disputed'
        WHEN EXISTS (SELECT FROM refused_rows_in_ledger(job.id) WHERE NOT filters_sent_rows(record_id)) THEN 'SendsAll'
        WHEN released = 0 THEN 'NothingToRelease'
        WHEN job.status <> 'Completed' THEN 'NotCompleted'
        WHEN label_doubt IS NOT NULL THEN label_doubt
        -- In the time that a restore has lost, the rows may already have been marked and sent again.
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
    'Marks the rows that the partner has refused in a job''s file, or the selected ones among them, to be sent again. '
    'If person is null, it only counts them. `released` counts the marked rows, released_before those that were '
    'already marked or sent again, `disputed` those on which the answers disagree, and not_on_record those that the '
    'ledger does not have in this file. The outcome is Released, or says why nothing was marked: ReadDifferently (a '
    'second reading of an answer awaits review), WhollyRefused (the file was refused as a whole), Disputed, SendsAll '
    '(the query has send = "all"), NothingToRelease, NotCompleted, a code of doubt_about_labels, or BeforeLoss (a '
    'restore may have lost later deliveries).';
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
    'Cancels the decisions to send these rows of a job''s file again, after it has turned out that the partner '
    'accepted them or did not refuse them. A decision is canceled only if it was made before the row''s time in '
    'accepted_times, and no build has taken the row since.';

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
    'For a set that was given up, marks up to 16,384 rows of its delivered but unconfirmed files to be sent again. '
    '`named` is a job of the set. Call it until it returns 0.';
GRANT EXECUTE ON FUNCTION send_unconfirmed_rows_again TO waybill_api;

CREATE OR REPLACE FUNCTION row_in_file(
    of_job uuid, wanted uuid, OUT query text, OUT amount text, OUT currency text, OUT is_skipped boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    SELECT (
               SELECT ledger.query
               FROM row_records AS ledger
               WHERE id = (SELECT record_id FROM row_batches WHERE id = entry.batch_id)
           ),
           sent.amount, sent.currency,
           CASE WHEN NOT entry.is_current THEN (batch_of_sent_row(wanted)).kind = 'skip' END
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
    'Returns the query of a row, and the amount and currency that it had in a job''s file. is_skipped is true if a '
    'person has skipped the row or written it off since. All are null if the file did not have the row.';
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
        ) AS owed, LATERAL (SELECT words, cause FROM row_debts WHERE key = owed.key LIMIT 1) AS owed_row
    );
END $$;
REVOKE ALL ON FUNCTION invalid_rows_of FROM PUBLIC;
COMMENT ON FUNCTION invalid_rows_of IS
    'Lists the invalid rows that a job''s delivery owes, each with its key and the error that the builder gave for it.';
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
            FROM row_debts AS owed_row,
                 LATERAL (SELECT * FROM row_batches WHERE id = owed_row.batch_id OFFSET 0) AS origin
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
    'Returns the id of the ledger that has a row (as `record`), whether the row is withdrawn, why it is owed if it is, '
    'and the first 200 findings about it in the partner''s answers.';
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
        SELECT entry.*
        FROM refused_rows_in_ledger(of_job) AS refused,
             LATERAL (SELECT * FROM row_entries WHERE key = row_digest AND is_current LIMIT 1) AS entry
        WHERE refused.is_current AND NOT is_disputed AND filters_sent_rows(record_id);
        RETURN;
    END IF;
    FOR carried IN
        -- The summary file of a set counts as having all rows that its builder has read. The partner may have accepted
        -- those rows in the set's other files, so the positions of accepted files are subtracted.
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
        JOIN row_records AS ledger ON ledger.id = record_id
        WHERE ledger.retired_at IS NULL AND ledger.send <> 'all'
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
    'Returns the ledger entries of the rows that the partner has refused in a job''s file, and that still count as '
    'sent. is_whole says that the partner has refused the whole file, and not single rows.';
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
          AND (released_by IS NOT NULL OR (batch_of_sent_row(key)).kind = 'skip')
    );
END $$;
REVOKE ALL ON FUNCTION has_decided_rows FROM PUBLIC;
COMMENT ON FUNCTION has_decided_rows IS
    'True if the partner has refused a job''s file, and a person has retried or skipped one of its rows.';
GRANT EXECUTE ON FUNCTION has_decided_rows TO waybill_api;

CREATE OR REPLACE FUNCTION note_refusals_written_off(of_job uuid, is_whole boolean, person text, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM note_write_off(batch_id, range_agg(int4range(position, position + 1)), person, why)
    FROM refused_entries(of_job, is_whole)
    GROUP BY batch_id;
END $$;
REVOKE ALL ON FUNCTION note_refusals_written_off FROM PUBLIC;
COMMENT ON FUNCTION note_refusals_written_off IS
    'Adds the write-off of a job''s refused rows to the audit, from which hosts copy it to their journals. Otherwise '
    'it would be recorded only as the dismissal of their problem, which a restore can lose.';
GRANT EXECUTE ON FUNCTION note_refusals_written_off TO waybill_api;

CREATE OR REPLACE FUNCTION write_off_refused_rows(of_job uuid, is_whole boolean, selected uuid[], person text, why text)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    refused record;
    skip bigint;
    written_off bigint := 0;
BEGIN
    -- These locks keep other people from retrying a row, and answers from changing its result, between selecting the
    -- rows and writing them off.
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
        -- This joins the rows with their amounts by grouping a union. That takes one pass, even if the planner
        -- misjudges the sizes of the two lists.
        SELECT joined.kind, record_id, key, coalesce(joined.amount, owed_row.amount) AS amount,
               coalesce(joined.currency, owed_row.currency) AS currency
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
        ) AS owed_row ON true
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
    'Counts and sums the rows that a decision about a job''s file affects, by kind, query and currency. The kind '
    'refused has the refused rows that are not written off. with_unsent adds rows of the job''s delivery: due, held '
    '(on hold), stuck (need a person for another reason), carried (in a later file) and unconfirmed (in the delivered '
    'files of an incomplete set). `digest` is a hash of the keys. If `selected` is not null, only those rows count, '
    'and `ids` lists them.';
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION rows_in_ledgers(destination uuid)
RETURNS TABLE (kind text, query text, currency text, count bigint, total text, digest bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
    SELECT one.kind, ledger.query, currency, sum(count)::bigint, sum(total)::text, 0::bigint
    FROM row_records AS ledger,
         LATERAL (
             SELECT 'written_off' AS kind, NULL AS currency,
                    written_off_rows(ledger.id)
                        + (SELECT count(*) FROM owed_rows_in(ledger.id) WHERE why = 'held') AS count,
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
             -- Reading every row of a large ledger would take too long. The next branch counts those from their
             -- batches, without amounts.
             WHERE record_id = ledger.id
               AND batch.kind = 'file'
               AND (SELECT sum(rows_taken) FROM row_batches WHERE record_id = ledger.id) <= 2000000
             UNION ALL
             SELECT 'sent', NULL, sum(rows_taken) FILTER (WHERE kind = 'file'), NULL
             FROM row_batches
             WHERE record_id = ledger.id
             HAVING sum(rows_taken) > 2000000
         ) AS one
    WHERE ledger.id IN (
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
    'Counts and sums the rows that could be sent after all if a person answered no to the open question about a '
    'destination''s ledgers (see questions.sql). The kind is sent, or written_off, which includes skipped rows and '
    'rows on hold.';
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
    -- One row for each job whose file has rows of these batches, with the status that applies to the file as a whole.
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at,
               creation_limit(batch) AS created_by,
               coalesce(carrier.positions, '{[0,)}') AS positions, answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- The partner has refused rows without saying which, so any row that no answer names may be one of them.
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
                   WHEN rows_outcome = 'pending' THEN 'on_its_way'
                   WHEN rows_outcome = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN rows_outcome IS DISTINCT FROM 'arrived' THEN 'owed'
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
            SELECT one.*, outcome_of_rows(one.job) AS rows_outcome FROM jobs_with_batch(batch) AS one OFFSET 0
        ) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))
    ),
    -- If several files have the same row, the one that got furthest decides its status. `own_positions` are the
    -- positions that a file decides.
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
                       JOIN answer_parts AS answer_part ON answer_part.id = said.part_id
                       WHERE said.result = 'accepted' AND answer_part.job_id = part.job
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
    'Returns the status of the latest recorded version of each row, and the job whose file has it. `place` is the '
    'index in keys. `standing` is delivered, on_its_way, in_doubt, refused, owed or written_off, or null if the row '
    'has no current entry. `digest` is that of the recorded values, and created_by is the creation_limit of the row''s '
    'batch.';

CREATE OR REPLACE FUNCTION begin_rows(
    destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running'
    );
    ledger row_records;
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
    FOR ledger IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        -- Rows of earlier files that did not arrive become owed again first, so that this build can take them.
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = ledger.id AND is_open;
        IF update_owed_rows(ledger.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(ledger.secret || convert_to(asked #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL
           AND (asked #> ARRAY[ledger.query, 'covers'])::boolean
           AND asked #>> ARRAY[ledger.query, 'since'] IS NULL
           AND may_read_purged_rows(ledger, scope)
        THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = ledger.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches
        SET rows_seen = 0
        WHERE record_id = ledger.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR ledger IN
        SELECT *
        FROM row_records
        WHERE destination_id = destination AND retired_at IS NULL AND asked ? query
        ORDER BY id
    LOOP
        -- If an earlier file of the same delivery may have arrived, the new batch must repeat exactly its rows.
        earlier := ARRAY(
            SELECT one
            FROM export_jobs AS job
            JOIN row_batches AS one ON one.job_id = job.id
            WHERE job.tenant_id = own.tenant_id
              AND job.delivery_key = own.delivery_key
              AND ledger.send <> 'all'
              AND one.record_id = ledger.id
              AND NOT isempty(one.held)
        );
        scope := sha256(ledger.secret || convert_to(asked #>> ARRAY[ledger.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (
            record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since,
            covers_until, counts_debts, period_end, max_rows, reads_since
        )
        SELECT ledger.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why,
               ledger.send, array_agg(one.id), clock_timestamp() + within, scope,
               least(
                   min(one.since), delivered_until(ledger.id, scope),
                   (asked #>> ARRAY[ledger.query, 'since'])::timestamptz
               ),
               CASE
                   WHEN count(*) = 0 AND (asked #> ARRAY[ledger.query, 'covers'])::boolean
                       THEN least(clock_timestamp(), (asked #>> ARRAY[ledger.query, 'period_end'])::timestamptz)
               END,
               named IS NOT NULL AND ledger.send <> 'all', (asked #>> ARRAY[ledger.query, 'period_end'])::timestamptz,
               CASE
                   WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[ledger.query, 'max_rows'])::integer
               END,
               CASE
                   WHEN named IS NOT NULL AND ledger.send <> 'all' THEN clock_timestamp() - keep_rows(ledger.id) / 4
               END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(
            ledger.query, jsonb_build_object(
                'record', ledger.id,
                'batch', batch.id,
                'secret', encode(ledger.secret, 'hex'),
                'delivered_until', batch.since,
                'watermark', (
                    SELECT watermark(ledger.id, scope)
                    WHERE batch.counts_debts
                      AND batch.repeats IS NULL
                      AND (
                          EXISTS (SELECT FROM row_batches WHERE record_id = ledger.id AND has_debts)
                          OR withdrawn_since(ledger.id, scope) IS NOT NULL
                      )
                ),
                'notes_rereads', batch.reads_since IS NOT NULL,
                'bad_rows', (
                    SELECT count(*) FROM owed_rows_in(ledger.id) AS owed_row WHERE needs_person AND owed_row.why = 'bad'
                ),
                'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))
            )
        );
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
REVOKE ALL ON FUNCTION begin_rows FROM PUBLIC;
COMMENT ON FUNCTION begin_rows IS
    'Makes the rows of files that did not arrive owed again, and begins a batch for each query in `asked`. A build '
    'passes its job (`named`) and attempt. A skip passes `person`, `why`, and the time `within` which it must finish. '
    'own_rules are the row rules of the caller''s bundle. The result is Begun, with the batch of each query, or one of '
    'these codes. Again: call it again. OtherRules: the active version has other row rules. NotOwner: the attempt does '
    'not own the job. Waits: recovery mode is on, or a ledger needs a person''s decision. Unrepeatable: the job '
    'replaces a file that may have arrived, and the ledger does not have that file''s rows.';
GRANT EXECUTE ON FUNCTION begin_rows TO waybill_worker;

CREATE OR REPLACE FUNCTION classify_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (
        SELECT jsonb_object_agg(id, to_jsonb(batch_status))
        FROM public.row_batches AS batch, public.status_of_batch(batch) AS batch_status
        WHERE record_id = of_record AND batch.is_open
    );
BEGIN
    RETURN ARRAY(
        SELECT CASE
            WHEN (SELECT owed_row_is_blocked(owed_row, one.digest) FROM row_debts AS owed_row WHERE key = one.key)
                THEN 'held'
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
    'Returns the status of each row in a ledger, without writing: new, changed, sent, held (owed, but blocked until a '
    'person decides) or open (in a file whose outcome is not settled).';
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
               WHEN (
                   SELECT public.owed_row_is_blocked(owed_row, one.digest)
                   FROM public.row_debts AS owed_row
                   WHERE owed_row.key = one.key
               ) THEN 'hold'
               -- A new version of a row is sent only after the older one has arrived, and only if it comes from a
               -- snapshot that is certainly newer. Otherwise the partner could end up with the older values.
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
    'Decides what the batch `own` does with each offered row. The verdict is take, defer (a changed row must wait for '
    'the file with its older version), hold (an owed row is blocked until a person decides), or null if the row is not '
    'due. `place` counts from 1, and `holder` is the batch that has the row''s current entry.';

CREATE OR REPLACE FUNCTION unsettled_batches_covered_by(own row_batches) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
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
REVOKE ALL ON FUNCTION unsettled_batches_covered_by FROM PUBLIC;
COMMENT ON FUNCTION unsettled_batches_covered_by IS
    'Returns the batches of earlier files that are not settled, and whose rows the query of the batch `own` should '
    'also return.';

CREATE OR REPLACE FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    waiting bigint[] := unsettled_batches_covered_by(own);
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
    -- The first builds after a restore read the rows that may have changed in the time that was lost. Nobody knows
    -- which version of them the partner has. Clearing the stored digest makes them count as changed.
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
REVOKE ALL ON FUNCTION compare_with_earlier_files FROM PUBLIC;
COMMENT ON FUNCTION compare_with_earlier_files IS
    'For each earlier file that is not settled, counts how many of its rows are among the offered keys, and so are '
    'still in the source. Under send = "changes", it also clears the digests of values that a restore has made '
    'uncertain.';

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
    has_owed_rows boolean;
    takes_all_new boolean;
BEGIN
    -- This commit need not wait for the disk. finish_rows commits durably, and notices from the number of rows read if
    -- a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    has_owed_rows := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    -- The two fast paths below take every row that is not in the ledger, so they are valid only if no limit or decision
    -- could exclude such a row.
    takes_all_new := own.repeats IS NULL
        AND own.max_rows IS NULL
        AND too_old = '{}'
        AND NOT (has_owed_rows AND EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = own.record_id
              AND has_debts
              AND (
                  SELECT true
                  FROM row_debts
                  WHERE batch_id = origin.id AND needs_person AND why IN ('held', 'late', 'unsure')
                  LIMIT 1
              )
        ));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- If a sample suggests that all rows of a large chunk are new, try a plain insert first. It takes a third less
    -- time.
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
            ON CONFLICT DO NOTHING
            RETURNING position
        )
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- A row may already have a current entry in another batch, for example with older values. That entry must stop
        -- being current before the new one is inserted. `was_passed` marks the batches to which this happened.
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
        ) AS classified;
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
    PERFORM mark_owed_rows_seen(own, keys, digests) WHERE has_owed_rows;
    PERFORM end_withdrawals(own.record_id, keys) WHERE own.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to the batch `named`, and returns the positions of those that it takes. `first` '
    'is the number of rows offered before. The rows in too_old, which is the result of report_old_rows, are left out. '
    'Returns null if the batch has ended, or has not read exactly `first` rows.';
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
REVOKE ALL ON FUNCTION rows_to_offer FROM PUBLIC;
COMMENT ON FUNCTION rows_to_offer IS
    'Returns the offered rows, without many of those that count as already sent under the rule `send`. This is only an '
    'optimization: take_rows still checks every row that remains.';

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
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen)
        WHERE id = ANY (unsettled_batches_covered_by(own));
        PERFORM withdraw_unseen_rows(own);
        -- The batch has read its whole query, so an owed row that it was not offered is missing from the source. The
        -- limit keeps this statement short, and the next build marks further rows.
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
    'Ends the batch `named`, which the caller has offered `read` rows. is_whole says that these were all rows of its '
    'query. Returns false if the batch has given up its rows meanwhile, or a crash has lost some of them.';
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
    'Skips the run at the time "run" by moving schedules.since to it, which hosts of every release respect. why is the '
    'explanation, and repeated is set if the schedule''s own times give several runs the same name. Returns false if '
    'the schedule has changed since the caller read seen_since and previous, or if own_version is not the active '
    'version.';
GRANT EXECUTE ON FUNCTION skip_run TO waybill_recovery;

CREATE OR REPLACE FUNCTION clear_clashes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION clear_clashes FROM PUBLIC;
COMMENT ON FUNCTION clear_clashes IS
    'Clears the recorded clashes when another version of the destination becomes active. That version may name its '
    'files differently, so the runs that are still to come are checked again.';

CREATE OR REPLACE FUNCTION flag_open_periods(destination uuid) RETURNS void LANGUAGE sql
BEGIN ATOMIC
    UPDATE schedules
    SET problem = CASE WHEN problem IS NULL THEN 'open_period' END
    WHERE destination_id = destination
      AND (problem IS NOT NULL)
          <> EXISTS (SELECT FROM open_periods WHERE chain = schedules.chain AND closed_at IS NULL);
END;
REVOKE ALL ON FUNCTION flag_open_periods FROM PUBLIC;
COMMENT ON FUNCTION flag_open_periods IS
    'Sets schedules.problem for each of the destination''s schedules that has an open period, and clears it for the '
    'others. A schedule with a problem is listed as needing attention.';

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
    'When a schedule is resumed after a restore, adds a warning to its open periods that they may already have been '
    'sent.';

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
        -- After a restore, the database may have lost the job that already sent this period.
        IF installation_in_recovery_mode()
           OR EXISTS (
               SELECT FROM schedules
               WHERE chain = left_open.chain AND NOT history_is_known(NULL, known_system, known_timeline, true)
           )
        THEN
            RETURN 'Held';
        END IF;
        IF NOT create_period_job(left_open.destination_id, left_open.chain,
                                 coalesce(queries_for_earlier_period(left_open.chain), left_open.query_digest),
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
    'Records a person''s decision about an open period. It creates the job with this id, key and parameters, or skips '
    'the period if job is null. Returns Closed, NotOpen, KeyTaken, or Held if the installation or the schedule is in '
    'recovery mode.';
GRANT EXECUTE ON FUNCTION close_period TO waybill_api;

CREATE OR REPLACE FUNCTION awaits_query_approval(bound scheduled_jobs) RETURNS boolean
LANGUAGE sql STABLE
RETURN EXISTS (
    SELECT FROM export_jobs WHERE id = (bound).job_id AND destination_id = (bound).destination_id AND status = 'Queued'
)
AND EXISTS (
    SELECT FROM destination_versions
    WHERE destination_id = (bound).destination_id
      AND in_force_since IS NOT NULL
      AND query_digest IS DISTINCT FROM (bound).query_digest
)
-- A job that sends a kept file runs no query.
AND NOT EXISTS (SELECT FROM kept_files WHERE job_id = (bound).job_id AND is_fixed);
REVOKE ALL ON FUNCTION awaits_query_approval FROM PUBLIC;
COMMENT ON FUNCTION awaits_query_approval IS
    'True if a scheduled job is queued, and was created for other queries than those of the active version.';
GRANT EXECUTE ON FUNCTION awaits_query_approval TO PUBLIC;

CREATE OR REPLACE FUNCTION queries_for_earlier_period(of_chain uuid) RETURNS text
LANGUAGE sql STABLE
RETURN (
    SELECT active.query_digest
    FROM schedules AS schedule
    JOIN destinations AS destination ON destination.id = schedule.destination_id
    JOIN destination_versions AS active
        ON active.destination_id = destination.id AND active.in_force_since IS NOT NULL
    WHERE schedule.chain = of_chain AND active.revision = destination.revision
);
REVOKE ALL ON FUNCTION queries_for_earlier_period FROM PUBLIC;
COMMENT ON FUNCTION queries_for_earlier_period IS
    'Returns the query digest for a job that a person creates for an earlier period of a schedule, which is that of '
    'the active version. Null if the schedule was removed or the revision was rolled back. The caller then uses the '
    'period''s original queries.';
GRANT EXECUTE ON FUNCTION queries_for_earlier_period TO PUBLIC;

CREATE OR REPLACE FUNCTION approve_queries(jobs uuid[]) RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job uuid;
BEGIN
    FOR job IN
        UPDATE scheduled_jobs AS bound SET query_digest = active.query_digest
        FROM destination_versions AS active
        WHERE bound.job_id = ANY (jobs) AND awaits_query_approval(bound)
          AND active.destination_id = bound.destination_id AND active.in_force_since IS NOT NULL
        RETURNING bound.job_id
    LOOP
        PERFORM wake_job(job);
        RETURN NEXT job;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION approve_queries FROM PUBLIC;
COMMENT ON FUNCTION approve_queries IS
    'Binds those of these jobs that await a query approval to the queries of the active version, wakes them and '
    'returns their ids.';
GRANT EXECUTE ON FUNCTION approve_queries TO waybill_api;

REVOKE EXECUTE ON FUNCTION bind_replacement_to_queries() FROM PUBLIC;
CREATE OR REPLACE FUNCTION bind_replacement_to_queries() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    SELECT NEW.id, earlier.destination_id, earlier.chain, earlier.scope_keys,
           coalesce(
               CASE WHEN NEW.standing_order_id IS NULL THEN queries_for_earlier_period(earlier.chain) END,
               earlier.query_digest
           )
    FROM export_jobs AS job
    JOIN scheduled_jobs AS earlier ON earlier.job_id = job.id
    WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key
    ORDER BY job.created_at DESC LIMIT 1;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION bind_replacement_to_queries FROM PUBLIC;
COMMENT ON FUNCTION bind_replacement_to_queries IS
    'Binds the replacement of a scheduled job to its queries. A person''s retry gets those of '
    'queries_for_earlier_period, if any. An automatic retry keeps those of the previous job.';

CREATE OR REPLACE FUNCTION has_same_times(before jsonb, after jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN coalesce(
    before -> 'cron' = after -> 'cron'
        AND before -> 'time_zone' = after -> 'time_zone'
        AND coalesce(before ->> 'on_day_off', 'skip') = coalesce(after ->> 'on_day_off', 'skip')
        AND (
            after ->> 'on_day_off' IN ('before', 'after')
            OR (
                after -> 'days_off' @> (before -> 'days_off')
                AND (
                    after ->> 'on_day_off' = 'run'
                    OR coalesce(after #> '{calendar,days_off}', '[]') @> coalesce(before #> '{calendar,days_off}', '[]')
                )
            )
        ),
    false
);
REVOKE ALL ON FUNCTION has_same_times FROM PUBLIC;
COMMENT ON FUNCTION has_same_times IS
    'True if the definition "after" of a schedule has no run that the definition "before" lacks. A run that is only '
    'moved by a change of the days off counts as the same run, so it is caught up if its new time has passed.';
GRANT EXECUTE ON FUNCTION has_same_times TO PUBLIC;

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
    -- A schedule whose name or scope has changed is first treated as removed. The loop below may then let a new
    -- definition continue its chain.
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
        -- Choose the schedule that continues each removed chain. The scope determines which data a chain covers, so a
        -- matching scope takes priority over a matching name. An existing schedule takes over a chain only if it has
        -- not run yet, or if its times change in the same edit, as when two schedules are merged.
        successors AS (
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
                   (SELECT array_agg(chain) FROM successors WHERE successors.name = listed.name AND same_scope),
                   (SELECT array_agg(chain) FROM successors WHERE successors.name = listed.name)
               ) AS continues
        FROM listed
    LOOP
        -- A schedule that seems new in recovery mode may only be newer than the backup, and may have run already. The
        -- system 0 marks its position as unknown.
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

        -- The chain with the latest run comes last in this loop, so a new schedule ends up with that chain's id.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- There may be a gap between two chains that are merged. No file covers that time, so it becomes an open
            -- period.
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
            FROM schedules AS successor,
                 LATERAL (
                     VALUES (former.last_occurrence, successor.first_start),
                            (successor.last_occurrence, former.first_start)
                 ) AS gap (period_start, period_end)
            WHERE successor.destination_id = destination
              AND successor.name = wanted.name
              AND gap.period_start < gap.period_end;
            UPDATE schedules AS successor
            SET first_start = least(successor.first_start, former.first_start),
                returned_at = CASE
                    WHEN former.removed_at <> this_transaction THEN this_transaction
                    ELSE successor.returned_at
                END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE successor.chain END,
                last_occurrence = greatest(successor.last_occurrence, former.last_occurrence),
                earliest_start = greatest(successor.earliest_start, former.earliest_start),
                began_at = CASE
                    WHEN former.closed THEN successor.began_at
                    ELSE least(successor.began_at, former.began_at)
                END,
                -- A schedule that is only renamed still catches up on every run that is due.
                since = CASE
                    WHEN former.removed_at = this_transaction AND has_same_times(former.definition, wanted.one)
                        THEN former.since
                    ELSE successor.since
                END
            WHERE destination_id = destination AND name = wanted.name;
            -- If the former schedule was not yet resumed after a restore, its successor must wait for that too.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods
            SET chain = successor.chain
            FROM schedules AS successor
            WHERE open_periods.chain = ANY (wanted.continues)
              AND successor.destination_id = destination
              AND successor.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION sync_schedules FROM PUBLIC;
COMMENT ON FUNCTION sync_schedules IS
    'Replaces a destination''s schedules with these definitions. Each schedule continues its own chain of periods, or '
    'that of a removed schedule with the same scope or name. For a retired destination, the definitions are only '
    'stored, and take effect when it is resumed.';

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
REVOKE ALL ON FUNCTION create_period_job FROM PUBLIC;
COMMENT ON FUNCTION create_period_job IS
    'Creates and wakes the job for one period of a schedule. due is the end of the period, queries the query digest, '
    'expected_by the deadline, and latest the time after which it must not be sent. Returns false if the delivery key '
    'is taken.';

CREATE OR REPLACE FUNCTION create_occurrence(
    destination uuid, own_definition jsonb, own_queries text, previous timestamptz, due timestamptz,
    job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamptz, latest timestamptz,
    OUT moved_on boolean, OUT left_open text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    schedule schedules;
BEGIN
    -- Lock the destination before the schedule, as a change of the destination does, to avoid a deadlock.
    SELECT tenant_id INTO tenant FROM destinations WHERE id = destination FOR KEY SHARE;
    -- Several hosts may find the run due, but this update succeeds for only one. That host must have the active
    -- definition of the schedule, and the active queries.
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
    -- The run gets no job. Another job with the same key may already have sent these rows, so only a person can decide
    -- whether the period still has to be sent.
    left_open := coalesce(unusable_key, format('the delivery key %s was taken', key));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    VALUES (destination, schedule.chain, (parameters ->> 'period_start')::timestamptz, due,
            own_definition -> 'scope', own_queries, left_open);
    PERFORM flag_open_periods(destination);
    PERFORM announce('schedule.period_open', tenant, destination, NULL, jsonb_build_object(
        'why', format('The schedule %s made no job for the period from %s to %s, because %s.',
                      schedule.name, parameters ->> 'period_start', parameters ->> 'period_end', left_open)));
END $$;
REVOKE ALL ON FUNCTION create_occurrence FROM PUBLIC;
COMMENT ON FUNCTION create_occurrence IS
    'Advances a schedule from the run at "previous" to the run at "due", and creates that run''s job. If the key is '
    'taken, or unusable_key gives a reason why there is no valid key, it records an open period instead and returns '
    'the reason in left_open. moved_on is false if nothing was done, for example because another host was first.';
GRANT EXECUTE ON FUNCTION create_occurrence TO waybill_recovery;

CREATE OR REPLACE FUNCTION run_schedule_now(
    of_chain uuid, known_definition jsonb, previous timestamptz, period_end timestamptz,
    person text, job uuid, key text, parameters jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    schedule schedules;
    queries text;
BEGIN
    -- Lock the destination before the schedule, as a change of the destination does, to avoid a deadlock.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM schedules WHERE chain = of_chain) FOR KEY SHARE;
    -- The scheduler advances the same row under the same condition, so only one of the two gets the period.
    SELECT * INTO schedule FROM schedules
    WHERE chain = of_chain AND definition = known_definition AND last_occurrence IS NOT DISTINCT FROM previous
      AND coalesce(period_end > last_occurrence, true) AND period_end <= clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'Moved';
    END IF;
    -- After a restore, the database may have lost the job that already sent this period.
    IF installation_in_recovery_mode()
       OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true)
    THEN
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
    'Ends a schedule''s current period early, at period_end, and creates its job. The next period starts there. '
    'Returns Created, KeyTaken, Moved if the schedule has changed or run since the caller read it, or Held in recovery '
    'mode.';
GRANT EXECUTE ON FUNCTION run_schedule_now TO waybill_api;

CREATE OR REPLACE FUNCTION close_removed_schedule(of_chain uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE removed_schedules SET closed = true, last_occurrence = NULL, first_start = NULL,
                                 earliest_start = date_trunc('second', clock_timestamp())
    WHERE chain = of_chain AND NOT closed;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION close_removed_schedule FROM PUBLIC;
COMMENT ON FUNCTION close_removed_schedule IS
    'Records a person''s decision that the time since the last period of a removed schedule needs no file. Returns '
    'false if there is no such schedule, or it is already closed.';
GRANT EXECUTE ON FUNCTION close_removed_schedule TO waybill_api;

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
    'True for a canceled member whose set was not approved, and has since been built again with new members.';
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
             -- The equality is written as a range with ORDER BY, so that only the index on keys can avoid a sort.
             SELECT * FROM public.export_jobs WHERE tenant_id = tenant AND delivery_key BETWEEN key AND key
             ORDER BY delivery_key
         ) AS job;
END $$;
REVOKE ALL ON FUNCTION jobs_with_keys FROM PUBLIC;
COMMENT ON FUNCTION jobs_with_keys IS
    'Returns all jobs that have one of these delivery keys, which must be distinct. It looks up each key separately, '
    'because with ANY, a plan that was cached while the tenant had few jobs would read all of them.';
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
COMMENT ON FUNCTION jobs_of_set IS
    'Returns a row for each file of a set, in sending order, with the job that determines the file''s status: a '
    'Completed job, else one with an unknown outcome, else the newest. For a job outside a set, it returns one row.';
GRANT EXECUTE ON FUNCTION jobs_of_set TO PUBLIC;

CREATE OR REPLACE FUNCTION add_member(own export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- Keys that people choose cannot contain a slash, so this key is free. A set that is built again continues the
    -- numbering after its discarded members.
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
COMMENT ON FUNCTION add_member IS
    'Creates and wakes the job that sends the file at this place in a set, and returns its id. own is the set''s own '
    'job. If the set is a resend, resent is the original job of the file that is sent again.';

CREATE OR REPLACE FUNCTION set_has_ended(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.jobs_of_set(of_set)
                   WHERE (job).status IN ('Canceled', 'Rejected', 'Stopped') OR (job).stop_request_id IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION set_has_ended FROM PUBLIC;
COMMENT ON FUNCTION set_has_ended IS
    'True if a file of the set was canceled, rejected or stopped, or is being stopped, so that the set cannot be '
    'completed.';
GRANT EXECUTE ON FUNCTION set_has_ended TO PUBLIC;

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
        ) AS decision (person, at)
        -- If a person has retried a file of the set since, that later decision overrides this one.
        WHERE NOT EXISTS (
            SELECT FROM jobs_of_set(of_set)
            WHERE (job).replaces_job_id IS NOT NULL
              AND (job).standing_order_id IS NULL
              AND (job).created_at > decision.at
        )
        ORDER BY at DESC LIMIT 1
    );
END $$;
REVOKE ALL ON FUNCTION set_given_up_by FROM PUBLIC;
COMMENT ON FUNCTION set_given_up_by IS
    'Returns the person who has canceled a set or dismissed its failure, or null. Such a set ends as soon as one of '
    'its files has failed.';
GRANT EXECUTE ON FUNCTION set_given_up_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
              -- If the last file has no rows of its own, it is a manifest (a list of the set's files). By refusing it,
              -- the partner may have refused the whole set.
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
    'Records a cancellation request for one job, and cancels the job if it is queued, or asks it to stop if it is '
    'running. It is used for the members of a set, the pieces of a run, and with as_refusal for a file that an '
    'approver refused. The caller must hold the job''s row lock.';
GRANT EXECUTE ON FUNCTION cancel_part TO PUBLIC;

CREATE OR REPLACE FUNCTION cancel_members(named uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := (SELECT public.set_of(one) FROM public.export_jobs AS one WHERE id = named AND member_of IS NULL);
BEGIN
    IF of_set IS NULL THEN
        RETURN public.cancel_pieces(named, person, why);
    END IF;
    -- A member that is about to be authorized to send (cutoff 2) either waits for these locks, or has committed, in
    -- which case the next statement sees it.
    PERFORM FROM public.export_jobs WHERE member_of = of_set ORDER BY id FOR NO KEY UPDATE;
    IF public.set_has_begun(of_set) THEN
        PERFORM public.wake_set(of_set);
        RETURN 'TooLate';
    ELSIF EXISTS (
        SELECT FROM public.export_jobs AS one WHERE member_of = of_set AND public.job_in_recovery_mode(one)
    ) THEN
        RETURN 'HistoryUnknown';
    END IF;
    PERFORM public.cancel_part(member, person, why) FROM public.export_jobs AS member
    WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL;
    RETURN 'Done';
END $$;
REVOKE ALL ON FUNCTION cancel_members FROM PUBLIC;
COMMENT ON FUNCTION cancel_members IS
    'Cancels all members of the set of the job "named", or none. Returns Done, TooLate if a member may have arrived, '
    'or HistoryUnknown if one is in recovery mode. For any job but a set''s own, it calls cancel_pieces. The caller '
    'must hold the row lock of the named job.';
GRANT EXECUTE ON FUNCTION cancel_members TO PUBLIC;

CREATE OR REPLACE FUNCTION advance_set(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    of_set uuid := set_of(changed);
BEGIN
    IF changed.piece_of IS NOT NULL THEN
        PERFORM end_piece(changed, former.status);
    END IF;
    -- A job that goes back to the queue has its own wake-up and delay, so the set is not woken. The exception is the
    -- set's own job, which goes back after building the files, when the first member can start.
    IF of_set IS NOT NULL AND (changed.status <> 'Queued' OR (changed.member_of IS NULL AND NOT set_has_begun(of_set)))
    THEN
        PERFORM wake_set(of_set);
    END IF;
END $$;
REVOKE ALL ON FUNCTION advance_set FROM PUBLIC;
COMMENT ON FUNCTION advance_set IS 'Wakes the next job of a set or a run when one of its jobs ends.';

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
    -- A piece is postponed if it failed only because the partner was unavailable. A purge removes the event that shows
    -- this, but it skips pieces that need attention, so a purged piece must have been postponed.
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
    'Returns the status of a piece''s job: delivered, unknown, under_way, failed (it keeps its rows until a person '
    'decides), postponed (its rows go into a later piece, as when an API was busy) or unsent (given up, replaced or '
    'too late).';

CREATE OR REPLACE FUNCTION is_retried_by_its_run(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND status_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
REVOKE ALL ON FUNCTION is_retried_by_its_run FROM PUBLIC;
COMMENT ON FUNCTION is_retried_by_its_run IS
    'True for a postponed piece that needs no attention, because its run is still active and will send its rows again.';

CREATE OR REPLACE FUNCTION is_batch_of_piece(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION is_batch_of_piece FROM PUBLIC;
COMMENT ON FUNCTION is_batch_of_piece IS
    'True if the batch belongs to a piece. Such a batch keeps its ledger entries when its rows are owed again, because '
    'its owed rows are found through them.';

CREATE OR REPLACE FUNCTION is_queued_piece(named uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = named), false
    );
END $$;
REVOKE ALL ON FUNCTION is_queued_piece FROM PUBLIC;
COMMENT ON FUNCTION is_queued_piece IS
    'True if the job is a queued piece. No row of its batch can have arrived or be owed again, so callers can skip it. '
    'This is only an optimization for runs with thousands of waiting pieces.';

CREATE OR REPLACE FUNCTION end_piece(piece export_jobs, was text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Close the batch at once if all its rows have arrived (`held` covers every position). The next build would do that
    -- too, but until then every report would have to examine each piece.
    UPDATE row_batches SET is_open = false
    WHERE (was, piece.status) = ('Delivering', 'Completed')
      AND id = (SELECT id FROM row_batches WHERE job_id = piece.id AND held = '{[0,)}' FOR NO KEY UPDATE SKIP LOCKED);
    -- A cancellation wakes the run once, however many pieces it ends.
    PERFORM wake_set(piece.piece_of)
    WHERE piece.status NOT IN ('Queued', 'Canceled') AND NOT has_queued_piece(piece.piece_of);
END $$;
REVOKE ALL ON FUNCTION end_piece FROM PUBLIC;
COMMENT ON FUNCTION end_piece IS
    'Closes the batch of a delivered piece, and wakes the run when no piece is left in the queue. was is the piece''s '
    'previous status.';

CREATE OR REPLACE FUNCTION has_queued_piece(run uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs WHERE piece_of = run AND status = 'Queued');
END $$;
REVOKE ALL ON FUNCTION has_queued_piece FROM PUBLIC;
COMMENT ON FUNCTION has_queued_piece IS
    'True if a piece of the run is queued. The planner settings force an index scan, which stops at the first match.';

CREATE OR REPLACE FUNCTION cancel_pieces(named uuid, person text, why text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = named);
    run uuid := coalesce(own.replaces_job_id, named);
BEGIN
    PERFORM public.wake_set(own.piece_of) WHERE own.piece_of IS NOT NULL;
    IF NOT EXISTS (SELECT FROM public.export_jobs WHERE piece_of = run) THEN
        RETURN 'Done';
    END IF;
    -- A piece that is about to be authorized to send (cutoff 2) either waits for these locks, or has committed, in
    -- which case the next statement sees it.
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
    -- A failed piece that may have arrived is not canceled. It remains an open problem, because reporting it as
    -- canceled would suggest that nothing was sent.
    PERFORM public.cancel_part(one, person, why) FROM public.export_jobs AS one
    WHERE piece_of = run AND stop_request_id IS NULL
      AND (status IN ('Queued', 'Running') OR (status = 'Failed' AND (public.arrival_of(one)).arrival = 'never'));
    PERFORM public.wake_set(run);
    RETURN CASE WHEN public.pieces_have_begun(run) THEN 'TooLate' ELSE 'Done' END;
END $$;
REVOKE ALL ON FUNCTION cancel_pieces FROM PUBLIC;
COMMENT ON FUNCTION cancel_pieces IS
    'Cancels the pieces of the run "named" that have not been sent. Returns Done, TooLate if other pieces were sent or '
    'may have been, or HistoryUnknown without canceling any if one is in recovery mode. The caller must hold the row '
    'lock of the named job.';
GRANT EXECUTE ON FUNCTION cancel_pieces TO PUBLIC;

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
            'rows', (SELECT count(*) FROM owed_rows_at(destination)),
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
REVOKE ALL ON FUNCTION still_owed FROM PUBLIC;
COMMENT ON FUNCTION still_owed IS
    'Returns, as JSON, what is unfinished at a destination: open jobs, unknown outcomes, problems, owed rows, open '
    'periods and awaited answers. It also gives the last run of each schedule.';
GRANT EXECUTE ON FUNCTION still_owed TO waybill_api;

CREATE OR REPLACE FUNCTION retire_destination(destination uuid, person text, reason text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    tenant uuid;
    definitions jsonb;
    owed jsonb;
BEGIN
    -- The scheduler and the registrar lock this row too. Another request can still create a job at this very moment.
    -- That job stays queued, and `retirement_concerns` reports it.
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
    'Retires a destination, and returns still_owed, which it also writes to the audit log. Each schedule remembers its '
    'last run.';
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
    'Restores the schedules and expected files of a retired destination that is enabled again. Each schedule continues '
    'where its last period ended.';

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

CREATE OR REPLACE FUNCTION describe_changes(before jsonb, after jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT string_agg(CASE WHEN earlier.value IS NULL THEN format('%s added: %s', key, later.value)
                                   WHEN later.value IS NULL THEN format('%s removed (it was %s)', key, earlier.value)
                                   ELSE format('%s changed from %s to %s', key, earlier.value, later.value) END,
                              '; ' ORDER BY key)
            FROM jsonb_each_text(before) AS earlier FULL JOIN jsonb_each_text(after) AS later USING (key)
            WHERE earlier.value IS DISTINCT FROM later.value);
REVOKE ALL ON FUNCTION describe_changes FROM PUBLIC;
COMMENT ON FUNCTION describe_changes IS
    'Returns a text that lists the settings that differ between the descriptions of two versions, or null if none '
    'does.';
GRANT EXECUTE ON FUNCTION describe_changes TO PUBLIC;

CREATE OR REPLACE FUNCTION audit_version(own_host text, destination uuid, what text, reason text) RETURNS void LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO audit (tenant_id, actor, action, target, detail, origin, outcome)
    SELECT tenant_id, 'host ' || own_host, what, id::text, jsonb_build_object('reason', reason),
           format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done'
    FROM destinations WHERE id = destination;
END;
REVOKE ALL ON FUNCTION audit_version FROM PUBLIC;
COMMENT ON FUNCTION audit_version IS
    'Writes an audit entry about a change in a host''s partners directory. what is the action.';

CREATE OR REPLACE FUNCTION describe_signers(version jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT 'signed by ' || string_agg(name, ', ')
            FROM jsonb_array_elements_text(nullif(version -> 'signed_by', 'null')) AS name);
REVOKE ALL ON FUNCTION describe_signers FROM PUBLIC;
COMMENT ON FUNCTION describe_signers IS
    'Returns "signed by" and the signers of a version that a host presents, or null if it has none.';
GRANT EXECUTE ON FUNCTION describe_signers TO PUBLIC;

CREATE OR REPLACE FUNCTION may_take_effect(
    own_host text, own_directory text, occasion text, destination uuid, own_revision integer, own_digest text
) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    active public.destination_versions;
    -- This host's version, if it is stored.
    known public.destination_versions;
    own CONSTANT text := public.revision_of(own_revision, own_digest);
    -- The revisions that this host's directory was last seen with.
    seen text[];
BEGIN
    SELECT * INTO active
    FROM public.destination_versions
    WHERE destination_id = destination AND in_force_since IS NOT NULL;
    IF NOT FOUND OR active.digest = own_digest OR own_revision > nullif(active.revision, 0) THEN
        RETURN true;
    END IF;
    SELECT * INTO known FROM public.destination_versions WHERE destination_id = destination AND digest = own_digest;
    -- If an edit added protection, only another edit can bring back an earlier version without it. This does not apply
    -- if the change came with replaced hosts, because there, starting hosts with the earlier files is how one rolls
    -- back.
    IF occasion <> 'edit' AND active.was_edited AND known.chosen_at < active.chosen_at
       AND NOT public.protection_of(known.description) @> public.protection_of(active.description)
       AND NOT EXISTS (
           SELECT FROM public.served_versions
           WHERE destination_id = destination AND directory = own_directory AND digest = active.digest
       )
    THEN
        RETURN false;
    END IF;
    -- Unless both versions have a revision number, only the order in which they were seen tells which partner.toml is
    -- newer.
    IF 0 IN (own_revision, active.revision) AND own <> public.revision_of(active.revision, active.digest) THEN
        seen := ARRAY(
            SELECT public.revision_of(revision, digest)
            FROM public.served_versions JOIN public.destination_versions USING (destination_id, digest)
            WHERE destination_id = destination AND directory = own_directory
              AND (occasion <> 'edit' OR host_id = own_host)
        );
        -- An edit takes effect at once if it changed partner.toml. Editing destinations.toml alone does not make the
        -- partner.toml beside it newer.
        IF occasion = 'edit' AND own <> ALL (seen) THEN
            RETURN true;
        END IF;
        -- A superseded revision becomes active again only from a directory that had the active revision, which shows
        -- that somebody reverted it there.
        IF public.revision_of(active.revision, active.digest) <> ALL (seen) AND EXISTS (
            SELECT FROM public.destination_versions
            WHERE destination_id = destination AND chosen_at IS NOT NULL AND public.revision_of(revision, digest) = own
        ) THEN
            RETURN false;
        END IF;
    ELSIF own_revision = active.revision
       AND (
           occasion = 'edit'
           OR active.chosen_at < (
               SELECT chosen_at
               FROM public.destination_versions
               WHERE destination_id = destination AND digest = own_digest AND was_edited
           )
       )
    THEN
        RETURN true;
    END IF;
    -- From here on, this version may be outdated, so it normally becomes active only if no other host serves the active
    -- one. Even then, a version without a `row_key` does not replace one that has it, except by an edit, because it
    -- would send every row again.
    IF occasion <> 'edit'
       AND EXISTS (SELECT FROM jsonb_object_keys(active.description) AS key WHERE key LIKE 'queries.%.row_key')
       AND EXISTS (
           SELECT FROM public.destination_versions
           WHERE destination_id = destination
             AND digest = own_digest
             AND NOT EXISTS (SELECT FROM jsonb_object_keys(description) AS key WHERE key LIKE 'queries.%.row_key')
       )
    THEN
        RETURN false;
    END IF;
    -- A version that was never active and adds protection does not wait for the other hosts. It may be a change that
    -- was lost in a restore.
    IF known.chosen_at IS NULL AND own_revision NOT BETWEEN 1 AND active.revision - 1
       AND public.protection_of(known.description) @> public.protection_of(active.description)
       AND public.protection_of(known.description) <> public.protection_of(active.description)
    THEN
        RETURN true;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM public.served_versions AS other
        LEFT JOIN public.hosts AS process ON process.id = other.host_id
        WHERE other.destination_id = destination
          AND other.digest = active.digest
          AND other.host_id <> own_host
          AND CASE occasion
              -- A process that read the same directory was killed, or is about to see the same edit.
              WHEN 'start' THEN public.is_still_served(other) AND other.directory <> own_directory
              WHEN 'edit' THEN public.is_still_served(other)
              -- A host that has just stopped may be restarting, so it still counts. After a database outage, so does a
              -- host that has not stopped, because it has had no time to report.
              ELSE public.is_still_served(other)
                  OR process.stopped_at > statement_timestamp() - interval '30 seconds'
                  OR (occasion = 'reconnected' AND process.stopped_at IS NULL)
          END
    );
END $$;
REVOKE ALL ON FUNCTION may_take_effect FROM PUBLIC;
COMMENT ON FUNCTION may_take_effect IS
    'True if a host''s version of a destination should become the active one. occasion is start (the host begins to '
    'serve the destination), edit (its files changed while it ran), comparison (a periodic check) or reconnected (such '
    'a check soon after connecting to the database, when other hosts may not have reported yet).';
GRANT EXECUTE ON FUNCTION may_take_effect TO PUBLIC;

CREATE OR REPLACE FUNCTION activate_version(own_host text, own_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    presented CONSTANT destination_versions := jsonb_populate_record(NULL::destination_versions, version);
    signers CONSTANT text := describe_signers(version);
    own destination_versions := add_version(version);
    former destination_versions;
    -- True if the files changed while this host ran, or since the last process read its directory.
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
    -- Signatures are recorded only for a version that becomes active. Hosts refuse bundles that were signed earlier, so
    -- a version that never became active could otherwise lock out the others.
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
    -- A bundle that had no revision number for a while may reuse an earlier number for different contents, so the
    -- stored details of the version are replaced.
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
    -- An older version that is active only because other hosts are down keeps its `chosen_at`. It thus still counts as
    -- older, and their version becomes active again when they come back.
    UPDATE destination_versions
    SET in_force_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = own.destination_id AND digest = own.digest;
    -- An unsigned copy of a version must not show the signers of an earlier, signed copy. `signed_at` is kept, so that
    -- older signed copies are still refused.
    UPDATE destination_versions SET signed_by = NULL
    WHERE destination_id = own.destination_id AND digest = own.digest AND signers IS NULL AND signed_by IS NOT NULL;
    PERFORM sync_receiver(own, former);

    -- `destinations` keeps the rules of the highest revision, so its trigger `follow_rules` does not see the schedules
    -- of a lower one.
    PERFORM sync_schedules(own.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not run again merely because that version's hosts are down.
    -- Other schedules may have exported its rows since. Setting `known_system` to 0 makes it wait for a person, as
    -- after a restore. `returned_at` is when the schedule came back from `removed_schedules`.
    UPDATE schedules
    SET known_system = 0
    WHERE destination_id = own.destination_id
      AND returned_at = this_transaction
      AND (
          SELECT chosen_at FROM destination_versions WHERE destination_id = own.destination_id AND digest = own.digest
      ) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = own.destination_id AND removed_at = this_transaction ORDER BY name);

    -- Jobs and open periods from before the upgrade that added `query_digest` have none. They belong to the revision
    -- that the database had at that upgrade.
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
    'Makes a version the active one, and writes what changed to the audit log. Returns that text, and the names of the '
    'schedules that were removed. changes is null for a destination''s first version, and for one that was already '
    'active.';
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
    -- A worker delivers with its own version even if that is not the active one, so the difference goes into the audit
    -- log.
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
    'Records which version a host serves. It also removes the rows of hosts that have ended, if they read the same '
    'directory or were last seen over a day ago. Returns false if the destination is not registered.';
GRANT EXECUTE ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION sync_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The backup may be older than the `serial` rule, so a counter that appears after a restore may already have been
    -- used. A `known_system` of 0 makes it wait until its last number is known.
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
COMMENT ON FUNCTION sync_rules IS
    'Applies a change of a destination''s rules: creates its serial number counter, updates its schedules, and wakes '
    'the next job if in_order was turned off.';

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
            -- This is the id of the automatic retry that will replace the failed job, or may still do so.
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN pending_automatic_retry(job) END)));
END $$;
REVOKE ALL ON FUNCTION announce_state FROM PUBLIC;
COMMENT ON FUNCTION announce_state IS 'Writes the event for a job''s present status.';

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
      -- A person may have corrected the outcome while the partner's server was being checked. A refusal that
      -- contradicts Completed would then be recorded against Failed, and would leave the rows unconfirmed with no way
      -- to settle them.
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
COMMENT ON FUNCTION announce_contradiction IS
    'Writes the event job.contradicted, and returns whether it did. `is_refusal` says that the evidence is a refusal '
    'by the partner. Nothing is written if a second reading of the answer has taken that refusal back, if the job''s '
    'status differs from `judged_status`, or if `is_news` is false and the same contradiction was announced before.';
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
COMMENT ON FUNCTION state_of_file IS
    'Returns the state of a file or set alone, regardless of what has become of its rows since.';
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
COMMENT ON FUNCTION state_of_delivery IS
    'Returns the state of a delivery. It is that of its file or set, adjusted for the rows that it owes.';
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
    'Returns the state of a delivery as a whole, and the job that this state is about. The console, the doctor, the '
    'metrics and the notifications all take their answer from here. `is_late` means that the delivery is still owed '
    'and has missed its deadline.';
GRANT EXECUTE ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_owed(key deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
            -- The latest decision by a person counts: either a cancellation, or a job that was created after it. A job
            -- that an automatic retry has created (`standing_order_id`) is not such a decision, and neither is an
            -- approver's refusal of the file.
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
    'True while a delivery is still to be made. It is false once the delivery has arrived, had nothing to send, or has '
    'ended after a person canceled one of its jobs.';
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
    -- In a set, a refused file whose rows are all being sent again must not hide a refusal in another file. So it sorts
    -- last here, and the check below ignores it while single rows of the set are still refused.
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
    'Returns the job of a delivery whose recorded outcome is contradicted by evidence that no person has dismissed, or '
    'null. `keys` has the delivery''s key and those of the members of its set.';

CREATE OR REPLACE FUNCTION leading_job(delivery deliveries, is_set boolean) RETURNS export_jobs LANGUAGE plpgsql STABLE AS $$
DECLARE
    own export_jobs;
    missing export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE tenant_id = delivery.tenant_id AND delivery_key = delivery.delivery_key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- `delivery_forgotten` marks a job that a person closed as delivered after a restore.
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
    'Returns the job that shows how far a delivery has come: a completed one, or else one with an unknown outcome, or '
    'else the newest. For a set it is the job of the first file that has not arrived, unless the set has ended without '
    'that file having failed.';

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
            -- `standing_order_id` is set if an automatic retry has created the replacement.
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
                  AND supersedes_resend(later, original.one)
            )
    );
END $$;
REVOKE ALL ON FUNCTION progress_facts FROM PUBLIC;
COMMENT ON FUNCTION progress_facts IS
    'Returns the facts about how far a delivery has come. `own` is its leading job, and `latest` is its latest '
    'problem, if it has one.';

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
    -- A refused file whose rows are all being sent again needs no attention. It must not hide another file at which its
    -- set is stuck.
    IF disputed <> own.id AND cardinality(keys) > 1 AND own.status IN ('OutcomeUnknown', 'Failed') THEN
        IF is_wholly_sent_again(disputed)
           AND (own.status = 'OutcomeUnknown' OR set_given_up_by(delivery.original_job_id) IS NULL)
        THEN
            disputed := NULL;
        END IF;
    END IF;
    -- Only the latest problem needs to be read. If anything goes wrong with the file after a dismissal, that opens a
    -- new problem.
    is_given_up := coalesce(
        latest.closed_as = 'dismissed' AND latest.job_id = own.id
            AND (own.status <> 'Completed' OR latest.state = 'contradicted'),
        false
    );
    -- Giving up an incomplete set decides nothing about the rows that the partner refused in its delivered files, so
    -- those refusals must still be reported.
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
            JOIN job_answers AS answered ON answered.job_id = one.id
            WHERE answered.result = 'partly_accepted'
        );
    END IF;
    IF disputed IS NULL AND (own.status = 'Completed' OR is_abandoned_set) THEN
        SELECT one.id
        INTO refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS answered
        WHERE has_open_refusals(answered.job_id)
        ORDER BY answered.raised_at DESC LIMIT 1;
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
    'Returns the facts about the file or set of a delivery key, without those about the rows that it owes.';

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
    -- The file has failed and owes no rows, but later files may still not make up for it. The partner may wait for the
    -- file itself: for its serial number, for the rest of its set, or for an empty file. The outcome 'returned' means
    -- that a job's rows did not arrive, and `job_blocking_order` is the job at the head of the delivery order.
    RETURN CASE
        WHEN (
            SELECT bool_and(is_accounted_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (outcome_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = job_blocking_order(destination_id))
        ) THEN 'made_up_for'
        ELSE 'none_owed'
    END;
END $$;
REVOKE ALL ON FUNCTION row_facts FROM PUBLIC;
COMMENT ON FUNCTION row_facts IS
    'Returns what has become of the rows of a delivery that has ended. need_person: some will not be sent until a '
    'person acts. owed: some are still to be delivered. made_up_for: the file failed, but each of its rows has arrived '
    'in another file or was written off. Otherwise it returns none_owed. `has_failed` says that the file failed or was '
    'rejected.';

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
        -- A person has had all rows of the file sent again, so the state depends on those rows.
        facts := facts || '{"objection": "to_released_file"}';
    ELSIF of_file NOT IN ('failed', 'rejected', 'delivered', 'nothing_to_send', 'canceled', 'dismissed') THEN
        RETURN facts;
    END IF;
    facts := facts || jsonb_build_object('rows', row_facts(tenant, key, of_file IN ('failed', 'rejected')));
    IF of_file = 'failed' THEN
        RETURN facts || jsonb_build_object('run_sends_rows', coalesce(is_retried_by_its_run(shown), false));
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
COMMENT ON FUNCTION delivery_facts IS 'Returns all facts from which the state of a delivery is derived.';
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
    'Returns the failed jobs of a delivery key whose files have turned out to be at the partner, even if a person has '
    'dismissed that problem.';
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
    'Returns the key of a delivered job that someone created after this one, for the same destination and parameters, '
    'or null. Such a job suggests that a script has already sent the data again under a new key. Only the next '
    'thousand jobs are searched.';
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
    'Reviews the rows of the delivery that a job.contradicted event is about.';

REVOKE EXECUTE ON FUNCTION guard_delivery() FROM PUBLIC;
CREATE OR REPLACE FUNCTION guard_delivery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM guard_kept_file(NEW);
        PERFORM guard_rows(NEW);
    END IF;
    -- Recording a file as failed makes all its rows owed again, and publishing a replacement sends them all again.
    -- Neither may happen if the partner has accepted some of them.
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
    'Raises an error at cutoff 2 for a file that must not be sent. It also skips, without an error, an update through '
    'which the partner would get accepted rows again.';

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
COMMENT ON FUNCTION after_job_change IS
    'Reacts to a job''s new status or to an edit. It announces the status, wakes the jobs that wait for this one, '
    'discards an outdated kept file, indexes the identifiers that answers can quote, and reviews the rows after a '
    'correction.';

REVOKE EXECUTE ON FUNCTION open_problem() FROM PUBLIC;
CREATE OR REPLACE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- A cancellation is not a problem, unless it is an approver's refusal of the file, which leaves the delivery owed.
    IF NEW.type = 'job.ended' AND NEW.detail ->> 'status' = 'Canceled' AND NOT is_refused(own) THEN
        RETURN NULL;
    END IF;
    -- A delivery that was dismissed or has arrived gets no new problem merely because its deadline passes, or because
    -- the remaining files of its set are rejected.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND state_of_file(file_facts(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- If a problem is already open, the update locks it and sets `raised_at`. That keeps `close_problems` from closing
    -- it because of the state that the delivery had before this event.
    INSERT INTO problems (tenant_id, destination_id, delivery_key)
    VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
    SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION open_problem FROM PUBLIC;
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
REVOKE ALL ON FUNCTION answer_with_differences FROM PUBLIC;
COMMENT ON FUNCTION answer_with_differences IS
    'Returns an answer to this job that a changed reader has read differently, and that nobody has dismissed since.';
GRANT EXECUTE ON FUNCTION answer_with_differences TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_read_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM answer_differences WHERE job_id = of_job)
       AND NOT EXISTS (SELECT FROM export_jobs AS job JOIN destinations ON destinations.id = destination_id
                       WHERE job.id = of_job AND jsonb_typeof(contract -> 'acknowledgment') = 'object');
END $$;
REVOKE ALL ON FUNCTION was_read_differently FROM PUBLIC;
COMMENT ON FUNCTION was_read_differently IS
    'True if the answers in a job''s history may come from a reading that has been replaced. Always false if the '
    'contract has acknowledgments, because those entries of the history may then be acknowledgments instead.';
GRANT EXECUTE ON FUNCTION was_read_differently TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION was_misread(of_job uuid, contradiction jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN contradiction @> '{"is_refusal": true}' AND was_read_differently(of_job)
       AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND (result = 'refused' OR is_disputed));
END $$;
REVOKE ALL ON FUNCTION was_misread FROM PUBLIC;
COMMENT ON FUNCTION was_misread IS
    'True if a job.contradicted event, whose detail is `contradiction`, is about a refusal that a second reading has '
    'taken back.';
GRANT EXECUTE ON FUNCTION was_misread TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION labeled_file(job export_jobs) RETURNS bigint LANGUAGE sql IMMUTABLE
    RETURN ('x' || encode(substr((job).expected_file_sha256, 1, 8), 'hex'))::bit(64)::bigint;
REVOKE ALL ON FUNCTION labeled_file FROM PUBLIC;
COMMENT ON FUNCTION labeled_file IS
    'Returns the value of `row_labels.file` for a job that has passed cutoff 2: the first eight bytes of its file''s '
    'SHA-256.';

CREATE OR REPLACE FUNCTION has_unlabeled_rows(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
BEGIN
    -- `row_batches.held` has the positions of the batch's rows that have arrived or still may.
    RETURN EXISTS (
        SELECT FROM rows_in_file_of(job) AS in_file,
               LATERAL (SELECT in_file.positions * held FROM row_batches WHERE id = in_file.batch_id) AS sent (places),
               LATERAL (
                   SELECT count(DISTINCT position)
                   FROM row_labels
                   WHERE batch_id = in_file.batch_id AND file = own_file AND position <@ sent.places
               ) AS labeled
        WHERE labeled.count > 0
          AND labeled.count < (
              SELECT count(*) FROM row_entries WHERE batch_id = in_file.batch_id AND position <@ sent.places
          )
    );
END $$;
REVOKE ALL ON FUNCTION has_unlabeled_rows FROM PUBLIC;
COMMENT ON FUNCTION has_unlabeled_rows IS
    'True if a job''s file has labels for some rows of a query, but not for all. The builder may then have attached '
    'the missing labels to the wrong rows.';

CREATE OR REPLACE FUNCTION doubt_about_labels(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_in_file_of(job));
    numbering record;
BEGIN
    -- `row_key` is set only for a refused row that the partner named by a label.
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
        -- Missing labels are normal with `row_numbers`, where the numbering deliberately stops at a multiline value.
        WHEN numbering.of_file IS NULL AND has_unlabeled_rows(job) THEN 'PartlyLabeled'
    END;
END $$;
REVOKE ALL ON FUNCTION doubt_about_labels FROM PUBLIC;
COMMENT ON FUNCTION doubt_about_labels IS
    'Returns why the labels by which the partner refused rows of a job may point to the wrong rows, or null if there '
    'is no doubt. NumberedDifferently: the setting row_numbers was changed after the file was built. PartlyLabeled: '
    'see has_unlabeled_rows.';

CREATE OR REPLACE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);
REVOKE ALL ON FUNCTION severity FROM PUBLIC;
COMMENT ON FUNCTION severity IS
    'Ranks the results of answers, so that a higher one overrides a lower one. A null result ranks lowest, as 0.';
GRANT EXECUTE ON FUNCTION severity TO PUBLIC;

CREATE OR REPLACE FUNCTION parts_of_job(job uuid)
RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one JOIN public.answers AS answer ON answer.id = one.answer_id
    WHERE one.job_id = job AND answer.outcome = 'read';
END;
REVOKE ALL ON FUNCTION parts_of_job FROM PUBLIC;
COMMENT ON FUNCTION parts_of_job IS
    'Returns the parts that count for a job: those that are matched to it, in answers that were read to their end.';
GRANT EXECUTE ON FUNCTION parts_of_job TO PUBLIC;

CREATE OR REPLACE FUNCTION was_accepted_by_hand(job uuid) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM public.answer_parts WHERE job_id = job AND grouped_by = 'person' AND file_result = 'accepted'
    );
END;
REVOKE ALL ON FUNCTION was_accepted_by_hand FROM PUBLIC;
COMMENT ON FUNCTION was_accepted_by_hand IS
    'True if a person has recorded that the partner accepts a job''s file. Unlike an acceptance in a later answer, '
    'this also decides the rows that an answer mentions without a result, whose refusal the reader may have missed.';
GRANT EXECUTE ON FUNCTION was_accepted_by_hand TO PUBLIC;

CREATE OR REPLACE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;
REVOKE ALL ON FUNCTION findings_about FROM PUBLIC;
COMMENT ON FUNCTION findings_about IS
    'Returns all findings about one row. OFFSET 0 keeps the planner from scanning a whole part for each row, as it '
    'would before the table has statistics.';
GRANT EXECUTE ON FUNCTION findings_about TO PUBLIC;

CREATE OR REPLACE FUNCTION verdict_of_row(
    of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    of_file job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT reported.result, reported.code, reported.reason,
           min(its_answer.listed_at) FILTER (WHERE reported.result = 'refused') OVER () AS refused_at,
           max(its_answer.listed_at) FILTER (WHERE reported.result = 'accepted') OVER () AS accepted_at
    INTO named
    FROM findings_about(digest) AS reported,
         LATERAL (SELECT job_id, answer_id FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part,
         LATERAL (SELECT outcome, listed_at FROM answers WHERE id = part.answer_id OFFSET 0) AS its_answer
    WHERE NOT reported.is_group AND part.job_id = of_job AND its_answer.outcome = 'read'
    ORDER BY severity(reported.result) DESC, reported.result = 'accepted' AND reported.reason IS NULL,
             its_answer.listed_at DESC
    LIMIT 1;
    is_disputed := coalesce(
        of_file.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false
    );
    IF named.result IS DISTINCT FROM 'refused' AND (of_file.result = 'refused' OR of_file.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND of_file.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF of_file.job_id IS NOT NULL THEN
        result := CASE WHEN of_file.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;
COMMENT ON FUNCTION verdict_of_row IS
    'Returns the partner''s result for one row of a job''s file. It comes from a finding about the row, or else from '
    'the verdict on the whole file. A refusal of the whole file overrides an acceptance of the row. The result is null '
    'if the partner has not answered.';
GRANT EXECUTE ON FUNCTION verdict_of_row TO waybill_api;

CREATE OR REPLACE FUNCTION parts_with_returns(job uuid) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
REVOKE ALL ON FUNCTION parts_with_returns FROM PUBLIC;
COMMENT ON FUNCTION parts_with_returns IS 'Returns the ids of the parts that report returned payments of a job.';

CREATE OR REPLACE FUNCTION was_returned(digest uuid, batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS reported,
               LATERAL (
                   SELECT job_id FROM answer_parts WHERE id = reported.part_id AND returned_at IS NOT NULL LIMIT 1
               ) AS part,
               rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE reported.result = 'refused' AND batch_id = batch
    );
END $$;
REVOKE ALL ON FUNCTION was_returned FROM PUBLIC;
COMMENT ON FUNCTION was_returned IS
    'True if the bank has returned a row that was sent with this batch. Such a row does not become due again when its '
    'values change.';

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
    'Returns the time up to which a person has written off a job''s refused rows, or null if there was no such '
    'write-off.';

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
    written_off_until timestamptz := refusals_written_off_at(of_job);
BEGIN
    RETURN (
        SELECT array_agg(id) FILTER (
            WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= written_off_until
        )
        FROM answer_parts
        WHERE written_off_until IS NOT NULL AND job_id = of_job AND refusals > 0
        HAVING bool_or(returned_at IS NOT NULL OR refused_at > written_off_until OR grouped_by LIKE 'written off %')
            OR EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result = 'refused')
            OR latest_contradiction(of_job) IS NOT NULL
    );
END $$;
REVOKE ALL ON FUNCTION written_off_parts FROM PUBLIC;
COMMENT ON FUNCTION written_off_parts IS
    'Returns the parts of a job whose refusals a person has written off, so that a later decision leaves those rows '
    'alone. Null unless there may be something else to decide: a return, a later refusal, a second reading, a refusal '
    'of the whole file, or a contradiction.';

CREATE OR REPLACE FUNCTION has_undecided_returns(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM parts_with_returns(job.id) AS part,
               LATERAL (
                   SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0
               ) AS reported,
               LATERAL (SELECT * FROM entries_of_row(reported.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL
          AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_in_file_of(job)))
          AND (entry.is_current OR (batch_of_sent_row(entry.key)).kind IS DISTINCT FROM 'skip')
          AND is_refused_in((SELECT written_off_parts(job.id)), reported.row_digest) IS NOT TRUE
    );
END $$;
REVOKE ALL ON FUNCTION has_undecided_returns FROM PUBLIC;
COMMENT ON FUNCTION has_undecided_returns IS
    'True if a job has a returned row that no person has marked to be sent again or written off. The row needs that '
    'decision even if a newer version of it was sent before the return arrived.';

CREATE OR REPLACE FUNCTION refused_rows_in_ledger(of_job uuid)
RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH in_file AS MATERIALIZED (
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
           -- A row is also disputed if the partner accepted it in another file with the same rows. A partner may refuse
           -- the rows of a resend only because it already has them.
           verdict.is_disputed
               OR EXISTS (
                   SELECT FROM unnest(entry.others) AS other
                   WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'
               ),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (
        SELECT in_file.record_id, in_file.others, one.is_current, one.released_by
        FROM entries_of_row(verdict.row_digest) AS one
        JOIN in_file ON in_file.id = one.batch_id AND one.position <@ in_file.positions
        LIMIT 1
    ) AS entry ON true
    WHERE verdict.result = 'refused'
      AND NOT verdict.is_group
      AND CASE
          WHEN entry.is_current IS FALSE
              THEN entry.released_by IS NOT NULL
                  OR (batch_of_sent_row(verdict.row_digest)).kind IS DISTINCT FROM 'skip'
          ELSE is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE
      END;
END $$;
REVOKE ALL ON FUNCTION refused_rows_in_ledger FROM PUBLIC;
COMMENT ON FUNCTION refused_rows_in_ledger IS
    'Returns the refused rows of a job with their status in the ledger. It leaves out rows that were written off '
    'singly or in written_off_parts. `record_id` is null if the job''s file had no such key. `is_current` is false '
    'once the row was marked to be sent again, or was sent again.';
GRANT EXECUTE ON FUNCTION refused_rows_in_ledger TO waybill_api;

CREATE OR REPLACE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS verdict
        JOIN export_jobs AS job ON job.id = verdict.job_id
        WHERE verdict.job_id = of_job
          AND verdict.result = 'partly_accepted'
          AND NOT refusals_are_written_off(verdict.job_id)
          AND (
              verdict.is_disputed
              OR verdict.disputed_rows > 0
              -- If the partner has refused rows without naming them, any row may be meant. The refusal then stays open
              -- while any row of the file still counts as sent.
              OR (
                  (verdict.refused_groups > 0 OR verdict.refused_rows = 0 OR verdict.counts_disagree)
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
    'True if a partly accepted job still needs a decision. That ends when a person dismisses its problem, or when '
    'nothing is disputed and each refused row was marked to be sent again or was sent again.';
GRANT EXECUTE ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_wholly_sent_again(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    disputed_at timestamptz := (
        SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted'
    );
BEGIN
    -- No row may still count as sent by this file, unless it is written off. If a person marked rows to be sent again,
    -- that must have happened after the last contradiction, in a batch that tracks owed rows (`counts_debts`). An entry
    -- that is neither current nor marked is superseded by a newer version of its row. `was_passed` says that a later
    -- batch has taken or marked one of the batch's rows.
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
        FROM export_jobs AS job, rows_in_file_of(job) AS in_file, row_batches AS batch,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ in_file.positions OFFSET 0
             ) AS entry
        WHERE job.id = of_job
          AND job.status = 'Completed'
          AND batch.id = in_file.batch_id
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
    'True if a person has marked all rows of a delivered file to be sent again since the partner last contradicted the '
    'delivery, or if the partner has refused the file and each of its rows has a newer version.';

CREATE OR REPLACE FUNCTION is_same_person(one text, other text) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT first.person = second.person AND coalesce(first.domain = second.domain, true)
        FROM plain_name(one) AS first, plain_name(other) AS second);
REVOKE ALL ON FUNCTION is_same_person FROM PUBLIC;
COMMENT ON FUNCTION is_same_person IS
    'True if two names are spellings of the same one, such as Ada.Byron and ada_byron@example.com.';
GRANT EXECUTE ON FUNCTION is_same_person TO PUBLIC;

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
    'What needs attention about answers: single answers that need a person, destinations whose answers cannot be '
    'fetched, and delivered files on which the partner has not decided within a reader''s period. Such an overdue file '
    'is listed for a week.';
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
    'True if a restore may have lost changes to a destination''s rules. That holds in recovery mode, and afterwards '
    'until a host has served the destination again. A schedule or counter that appears during this time looks new, but '
    'may already have been in use after the backup.';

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
COMMENT ON FUNCTION active_entries_of_row IS
    'Returns the entries because of which a row counts as sent. It leaves out those that did not arrive, and those '
    'that a person has decided to send again.';
GRANT EXECUTE ON FUNCTION active_entries_of_row TO PUBLIC;

CREATE OR REPLACE FUNCTION former_ledger(known row_records, source text) RETURNS integer LANGUAGE sql STABLE
    RETURN (SELECT max(id) FROM row_records
            WHERE destination_id = (known).destination_id AND former_query = (known).query AND row_key = (known).row_key
              AND receiver = active_receiver(destination_id) AND (source IS NULL OR source = ANY (sources)));
REVOKE ALL ON FUNCTION former_ledger FROM PUBLIC;
COMMENT ON FUNCTION former_ledger IS
    'Returns the retired ledger that the query of this ledger had when it last delivered to the present receiver. If '
    'source is not null, that ledger must also have read from that source.';

CREATE OR REPLACE VIEW counters_running_out AS
SELECT id AS destination_id, most, remaining
FROM destinations
JOIN serial_numbers ON destination_id = id, serial_limit(rules, manifest) AS most,
    next_serial(id, serial_day(rules, clock_timestamp())) AS next, greatest(most - next.number + 1, 0) AS remaining,
    ceil((most - (rules #>> '{serial,first}')::bigint + 1) / 10.0) AS tenth
WHERE enabled
  AND rules ? 'serial'
  AND most IS NOT NULL
  AND CASE
      WHEN rules -> 'counting' ? 'reset' THEN remaining <= tenth
      WHEN rules ? 'counting' THEN false
      ELSE remaining <= greatest(least(tenth, 100), 0)
          -- The last 30 days have used as many numbers as are left.
          OR time_in_names(
              (
                  SELECT original_job_id
                  FROM turns
                  WHERE destination_id = destinations.id
                    AND day IS NULL
                    AND round = next.in_round
                    AND serial = next.number - remaining
              )
          ) > clock_timestamp() - interval '30 days'
  END;
COMMENT ON VIEW counters_running_out IS
    'Counters that have few numbers left, overall or in the current period. most is the highest allowed number. A '
    'counter that wraps around and has no `reset` is never listed.';
GRANT SELECT ON counters_running_out TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

COMMENT ON TRIGGER follow_counting ON destinations IS NULL;
CREATE OR REPLACE TRIGGER follow_counting AFTER INSERT OR UPDATE OF rules ON destinations
FOR EACH ROW
EXECUTE FUNCTION sync_counter_reset();

CREATE OR REPLACE VIEW waiting_for_people AS
-- An export that is empty or unusually small waits for an approval.
SELECT 'small_export'::text AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small
JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
-- The job at the head of the delivery order (`job_blocking_order`) has ended undelivered, and blocks the later ones.
SELECT 'order_blocked', ordered.id, job.id, job.delivery_key
FROM destinations AS ordered,
     job_blocking_order(ordered.id) AS holder,
     LATERAL (SELECT id, delivery_key, status FROM export_jobs WHERE id = holder OFFSET 0) AS job
WHERE ordered.rules ? 'in_order'
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
-- After a restore, a person must confirm the last serial number that was used.
SELECT 'serial_held', destination_id, NULL, 'serial numbers'
FROM serial_numbers
WHERE serial_needs_confirmation(destination_id)
UNION ALL
-- A schedule has recorded a problem, or a person must confirm its last run after a restore.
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
COMMENT ON VIEW waiting_for_people IS
    'The jobs, serial number counters and schedules that cannot continue until a person acts. `kind` says why, and '
    '`subject` is a delivery key or the name of what waits.';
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
              -- It is also over if it sent the publish and the partner then refused the file. The same goes for an API
              -- that completed the request (200, 201 or 204), if a person has since settled that reply as a refusal.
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
-- A file that Waybill did not send occupies a reused name. `overtaken` means that a later job has been delivered under
-- that name since.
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
  -- After a recovery from journals, the hosts end this wait by themselves once they have read the partner's answers. So
  -- it is not reported during the first hour.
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
    'Automatic retries that must be set up again after a restore, files that block a destination until they are '
    'adopted or removed, and ledgers that a person must confirm. Its columns are those of the view waiting_for_people.';
GRANT SELECT ON awaited_confirmations TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

COMMENT ON TRIGGER tell_open_incidents ON webhooks IS NULL;
CREATE OR REPLACE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW
WHEN (NEW.kind = 'notify' AND NEW.types <> '{}') EXECUTE FUNCTION announce_open_incidents();

CREATE OR REPLACE VIEW active_snoozes AS
SELECT check_name, subject, until, acknowledged_by, reason
FROM acknowledged_findings AS snooze
-- The identity of a finding about a destination begins with that destination's id.
LEFT JOIN destinations AS destination ON destination.id::text = left(subject, 36)
WHERE until > statement_timestamp()
  AND NOT CASE
      WHEN check_name = 'needs_attention' AND attention_since > acknowledged_at THEN true
      -- These findings block jobs, so the snooze ends when another job becomes due and has to wait.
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
      -- These findings block no job, but they affect the rows of every new one.
      WHEN check_name IN ('query_fails', 'source_behind', 'rows_limited', 'answers_not_fetched') THEN EXISTS (
          SELECT FROM export_jobs WHERE destination_id = destination.id AND created_at > acknowledged_at
      )
      WHEN check_name = 'unknown_outcomes' THEN EXISTS (
          SELECT FROM export_jobs
          WHERE destination_id = destination.id
            AND status = 'OutcomeUnknown'
            AND greatest(created_at, publish_intended_at) > acknowledged_at
      )
      -- The snooze ends when a batch that is unsettled or has owed rows began after it, or when rows of such a batch
      -- became owed again (`returned_at`).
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
COMMENT ON VIEW active_snoozes IS
    'The active snoozes: those that have not expired, and whose findings have not affected another job or other rows '
    'since.';
GRANT SELECT ON active_snoozes TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE OR REPLACE VIEW long_name_waits AS
SELECT 'name_taken' AS kind, job.destination_id, job.id AS job_id, owed_key(job) AS subject, file ->> 'why' AS why
FROM name_waits AS wait
JOIN export_jobs AS job ON job.id = wait.job_id
JOIN destinations ON destinations.id = job.destination_id
WHERE job.status = 'Queued'
  AND enabled
  AND file IS NOT NULL
  AND wait.attempt_count = job.attempt_count
  AND since < clock_timestamp() - interval '1 hour'
  AND job_ahead_for_name(job, wait.name) IS NULL;
COMMENT ON VIEW long_name_waits IS
    'The jobs that have waited for over an hour for the partner to collect our previous file, which has the name that '
    'they need. Where several jobs wait for one name, only the first is listed.';
GRANT SELECT ON long_name_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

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
       problem.raised_at, coalesce(present.state, 'missing') AS state, coalesce(present.is_late, false) AS is_late,
       state_needs_person(coalesce(present.state, 'missing')) AS needs_person,
       coalesce(
           problem.state = coalesce(present.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false
       ) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS present
LEFT JOIN export_jobs AS job ON job.id = present.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS
    'The open problems, each with the present state of its delivery. One that does not need a person is about to be '
    'closed, or waits for an automatic retry or a later file. `is_announced` means that it was announced with this '
    'state and job.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE OR REPLACE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination
      AND failed.status = 'Failed'
      AND is_unsent(failed)
      AND (delivery_state(failed.tenant_id, owed_key(failed))).state NOT IN (
          'dismissed', 'rows_settled', 'rows_to_follow', 'rows_owed'
      );
END;
REVOKE ALL ON FUNCTION unsent_deliveries FROM PUBLIC;
COMMENT ON FUNCTION unsent_deliveries IS
    'Returns the deliveries of a destination whose latest job failed, of which no file can have arrived, and about '
    'which the partner has said nothing. It leaves out those that were dismissed, and those for which only their rows '
    'still matter.';
GRANT EXECUTE ON FUNCTION unsent_deliveries TO PUBLIC;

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
    WITH not_accepted AS (
        SELECT DISTINCT ON (reported.row_digest) reported.row_digest, reported.is_group, reported.result,
               reported.part_id, reported.number, matched.listed_at,
               min(matched.listed_at) FILTER (
                   WHERE reported.result = 'refused'
               ) OVER (PARTITION BY reported.row_digest) AS refused_at,
               bool_or(reported.code = 'mentioned without a result')
                   OVER (PARTITION BY reported.row_digest) AS is_mentioned
        FROM public.parts_of_job(job) AS matched
        JOIN public.answer_rows AS reported ON reported.part_id = (matched.part).id AND reported.result <> 'accepted'
        ORDER BY reported.row_digest, reported.result = 'refused' DESC, matched.listed_at DESC, reported.number
    ),
    with_acceptance AS (
        SELECT not_accepted.*,
               (
                   SELECT max(matched.listed_at)
                   FROM public.findings_about(not_accepted.row_digest) AS reported
                   JOIN public.parts_of_job(job) AS matched ON reported.part_id = (matched.part).id
                   WHERE reported.result = 'accepted'
               ) AS accepted_at
        FROM not_accepted
    )
    SELECT with_acceptance.row_digest, with_acceptance.is_group, with_acceptance.result,
           coalesce(with_acceptance.accepted_at >= with_acceptance.refused_at, false),
           with_acceptance.part_id, with_acceptance.number
    FROM with_acceptance
    -- A row that was only received is decided once an answer accepts it, or a later answer accepts the whole file. If
    -- it was only mentioned (see sql/answers/mentions.sql), the acceptance of the whole file must come from a person.
    WHERE with_acceptance.result = 'refused'
       OR (
           with_acceptance.accepted_at IS NULL
           AND NOT CASE
               WHEN with_acceptance.is_mentioned THEN (SELECT public.was_accepted_by_hand(job))
               ELSE EXISTS (
                   SELECT FROM public.parts_of_job(job) AS later
                   WHERE later.listed_at > with_acceptance.listed_at AND (later.part).file_result = 'accepted'
               )
           END
       );
END;
REVOKE ALL ON FUNCTION row_verdicts FROM PUBLIC;
COMMENT ON FUNCTION row_verdicts IS
    'Returns the rows and groups of a job that are refused or still undecided, each with the finding that says so '
    '(`part_id`, `number`). A refusal always counts. It is disputed if the row was also accepted, either in the answer '
    'that first refused it or in a later one.';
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
-- A failed job that blocks the delivery order needs no person if an automatic retry is about to replace it.
WHERE (
    kind <> 'order_blocked'
    OR NOT EXISTS (
        SELECT FROM export_jobs AS job, automatic_retry_outlook(job) AS outlook
        WHERE job.id = job_id AND outlook.verdict = 'due'
    )
)
  -- These kinds only block later jobs, and a retired destination gets no more jobs.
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
-- A ledger has an open question, such as whether a new source has the same rows. `awaited_confirmations` lists the two
-- reasons that are left out here.
SELECT 'rows_question', destination_id, NULL, 'ledger', NULL, NULL
FROM (SELECT DISTINCT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all') AS keyed,
     why_rows_wait(destination_id) AS why
WHERE why NOT IN ('restored', 'earlier_files') AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
-- A batch without a job, such as a balance, has found owed rows (`row_debts`) that need a decision.
SELECT 'rows_missed', destination_id, NULL, query, NULL, NULL
FROM row_records AS ledger
WHERE retired_at IS NULL
  AND (
      SELECT true
      FROM row_batches AS origin
      WHERE record_id = ledger.id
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
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single deliveries.';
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
    corrected_queries(uuid),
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
    files_within(row_batches),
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
    follows_resend(export_jobs,export_jobs),
    forget_clashes(),
    forget_findings(uuid),
    forget_refused_login(),
    forgotten_attempts(uuid[],uuid[],timestamp with time zone[]),
    forgotten_write_offs(uuid),
    former_record(row_records,text),
    give_back_serial(turns),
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
    is_answered(destinations),
    is_left_to_its_run(uuid),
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
    owed_at(uuid),
    part_for(answers,text,text[],uuid[]),
    pass_over_old_answers(uuid,text[],bigint[],bigint[]),
    paying_batches(integer),
    place_look(),
    places_of_label(uuid),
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
    readers_in_force(uuid),
    readers_of_source(uuid,text),
    receiver_in_force(uuid),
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
    size_of_turn(uuid),
    span_of(row_batches),
    standing_of_batch(row_batches),
    standing_of_piece(export_jobs),
    standing_order_is_held(uuid),
    standing_order_outlook(export_jobs),
    state_last_serial(uuid,bigint,uuid[],uuid[],date,boolean),
    state_with_rows(uuid,text,text,uuid),
    take_over_record(row_records),
    take_turn(export_jobs),
    tell_open_incidents(),
    tie_answer(uuid,uuid,integer,uuid,text,text),
    time_of_leaving(export_jobs),
    troubled_pieces(export_jobs,integer),
    trust_records(uuid[]),
    turn_holder(uuid),
    verdicts_on_offer(row_batches,uuid[],bigint[]),
    wait_of_record(row_records),
    wake_released(),
    was_numbered_differently(export_jobs),
    was_released_whole(uuid),
    what_has_changed(uuid),
    withdraw_releases(export_jobs,uuid[],timestamp with time zone[]),
    withholds_rows(integer);
