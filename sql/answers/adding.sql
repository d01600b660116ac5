-- Answers that a person adds by hand (`waybill answer add`). The person either uploads a file for a reader to read, or
-- records a statement of what the partner said. Such an answer counts like a fetched one.
--
-- An added answer can replace an unreadable one, and then takes its time (`listed_at`). The parameter `given` is a
-- partly filled row of `answers` with the person's input. A row is identified by the digest of its key.

CREATE FUNCTION add_answer_file(given answers, OUT outcome text, OUT answer uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    SELECT * INTO outcome, answer FROM insert_added_answer(given, NULL);
    PERFORM request_answers(tenant_id, destination_id) FROM answers WHERE id = answer;
END $$;
COMMENT ON FUNCTION add_answer_file IS
    'Adds an uploaded answer, and requests that a host read it. For the outcomes, see insert_added_answer.';
GRANT EXECUTE ON FUNCTION add_answer_file TO waybill_corrector;

CREATE FUNCTION answered_query(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT ledger.query
        FROM export_jobs AS job
        JOIN destinations ON destinations.id = job.destination_id, rows_in_file_of(job)
        JOIN row_batches AS batch ON batch.id = batch_id
        JOIN ledgers AS ledger ON ledger.id = batch.ledger_id
        WHERE job.id = of_job AND ledger.retired_at IS NULL
        ORDER BY ledger.query = rules #>> '{answers,query}' DESC, ledger.id LIMIT 1
    );
END $$;
COMMENT ON FUNCTION answered_query IS
    'Returns the query whose row_key a person uses to name the rows of a job''s file. If the file has rows of several '
    'queries with a ledger, it prefers the one whose keys the partner quotes.';
GRANT EXECUTE ON FUNCTION answered_query TO waybill_corrector;

CREATE FUNCTION record_answer(
    given answers, of_job uuid, result_for_file text, their_reason text, refused jsonb, OUT outcome text,
    OUT answer uuid, OUT stranger uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job AND destination_id = given.destination_id);
    written_before timestamptz := coalesce(
        (SELECT listed_at FROM answers WHERE id = given.stands_for), clock_timestamp()
    );
    recorded_code text := 'as recorded by ' || given.added_by;
    part bigint;
BEGIN
    IF NOT coalesce(job.delivery_authorized_at < written_before AND may_have_arrived(job), false) THEN
        outcome := 'NotSentBefore';
        RETURN;
    ELSIF refused <> '[]' THEN
        -- An added answer cannot be removed, so reject a mistyped key that is not in the file.
        stranger := (
            SELECT digest
            FROM jsonb_to_recordset(refused) AS refused_row (digest uuid)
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
    -- The statement has a single part, which the person has matched to the job (`tied_by`).
    INSERT INTO answer_parts (
        answer_id, number, grouped_by, job_id, tied_by, decided_by, decided_because, file_result, file_code,
        file_reason, named_rows, refusals
    )
    VALUES (
        answer, 1, 'person', of_job, 'person', given.added_by, given.added_because, result_for_file,
        CASE WHEN result_for_file IS NOT NULL THEN recorded_code END,
        CASE WHEN refused = '[]' THEN their_reason END,
        jsonb_array_length(refused), jsonb_array_length(refused)
    )
    RETURNING id
    INTO part;
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part, row_number() OVER (), false, digest, 'refused', recorded_code, words, their_reason
    FROM jsonb_to_recordset(refused) AS refused_row (digest uuid, words text[]);
    -- No reader supplies rules for a statement, so they are set here. Its content is kept for 90 days, which is the
    -- default for readers. If it refuses rows without a result for the whole file, and the destination has a reader of
    -- returns, those rows count as returned payments.
    UPDATE answers
    SET read_at = clock_timestamp(), outcome = 'read',
        rules = jsonb_build_object(
            'query', answered_query(of_job),
            'accepts_unnamed_rows', false,
            'keep_seconds', 90 * 86400
        ) || (
            SELECT CASE
                WHEN result_for_file IS NULL AND destination.rules @? '$.answers.**.reads_returns'
                    THEN jsonb '{"reads_returns": true}'
                ELSE '{}'
            END
            FROM destinations AS destination
            WHERE destination.id = job.destination_id
        )
    WHERE id = answer;
    PERFORM refresh_answer_status(answer);
END $$;
COMMENT ON FUNCTION record_answer IS
    'Records a person''s statement of the partner''s answer to a job, which counts at once and needs no reader. '
    '`result_for_file` is the result for the whole file, if any, and `their_reason` is the partner''s reason. '
    '`refused` is a JSON array of the refused rows, each with the `digest` of its key and the key''s values as text '
    '(`words`). The outcome is NotSentBefore if the file cannot have reached the partner before the answer, NotInFile '
    'if it lacks a refused row (`stranger` is that row''s digest), and otherwise that of insert_added_answer.';
GRANT EXECUTE ON FUNCTION record_answer TO waybill_corrector;

CREATE FUNCTION insert_added_answer(given answers, of_delivery_key text, OUT result text, OUT answer uuid)
LANGUAGE plpgsql AS $$
DECLARE
    content public.uploads := (SELECT one FROM public.uploads AS one WHERE id = given.upload_id);
    original public.answers;
    added public.answers;
BEGIN
    -- Add one answer at a time to a destination, so that two requests cannot both miss the duplicate. The seed 101 only
    -- sets this lock apart from other advisory locks.
    PERFORM pg_advisory_xact_lock(hashtextextended(given.destination_id::text, 101));
    SELECT * INTO original FROM public.answers WHERE id = given.stands_for AND destination_id = given.destination_id;
    -- If the answer to be replaced was itself added in place of another, refer to that first one.
    given.stands_for := coalesce(original.stands_for, original.id);
    -- Look for a duplicate. An uploaded file must also have the same name, because its name may identify the delivery.
    -- A statement has its job in its content, so the checksum is enough. A copy that was not read successfully is a
    -- duplicate only if it is neither dismissed nor of another kind. When an answer is being replaced, the copy must
    -- also be that answer or an earlier replacement of it. Rows with `rereads` are temporary (see rereading.sql).
    SELECT * INTO added
    FROM public.answers
    WHERE destination_id = given.destination_id
      AND sha256 = content.sha256
      AND (name = given.name OR of_delivery_key IS NOT NULL)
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
        -- A destination's answers are unique by name, size and `listed_modified`. An added answer has no time from a
        -- listing, so it gets the current microsecond.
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
            jsonb_strip_nulls(to_jsonb(added) || jsonb_build_object('about', of_delivery_key))
        );
        SELECT 'Added', added.id INTO result, answer;
    END IF;
END $$;
COMMENT ON FUNCTION insert_added_answer IS
    'Inserts an answer that a person adds. `of_delivery_key` is the delivery key for a statement, and null for an '
    'uploaded file. The result is Added, AlreadyAdded (the destination has this answer), AlreadyRead (the answer to be '
    'replaced is readable), or Held (Waybill is in recovery mode).';

CREATE FUNCTION has_unknown_age(answer answers) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer.added_by IS NOT NULL
        AND NOT EXISTS (SELECT FROM public.answers WHERE id = answer.stands_for AND added_by IS NULL);
END $$;
COMMENT ON FUNCTION has_unknown_age IS
    'True if a person added the answer, and it does not replace one that a host saw arrive. It may have waited in a '
    'mailbox while later files were sent, so its time does not show which file it is about.';

CREATE FUNCTION dismiss_replaced_answers(added answers) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Their `outcome` may also be null, because a host may be trying to read one of them again.
    UPDATE public.answers
    SET needs_person = false, dismissed_by = added.added_by, dismissed_at = clock_timestamp(),
        dismissed_because = format('The answer %s replaces it.', added.id)
    WHERE destination_id = added.destination_id
      AND needs_person
      AND outcome IS DISTINCT FROM 'read'
      AND added.stands_for IN (id, stands_for);
END $$;
COMMENT ON FUNCTION dismiss_replaced_answers IS
    'Dismisses the unreadable answer that `added` replaces, and earlier replacements that could not be read either.';

CREATE FUNCTION replace_unreadable_answer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM dismiss_replaced_answers(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION replace_unreadable_answer IS
    'Dismisses an unreadable answer once its replacement has been read. Until then, it still needs attention.';

CREATE TRIGGER replace_unreadable_answer AFTER UPDATE OF outcome ON answers FOR EACH ROW
    WHEN (NEW.stands_for IS NOT NULL AND NEW.outcome = 'read') EXECUTE FUNCTION replace_unreadable_answer();

CREATE FUNCTION answers_added_by(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT string_agg(DISTINCT (SELECT added_by FROM answers WHERE id = answer_id), ' and ')
        FROM parts_of_job(of_job)
    );
END $$;
COMMENT ON FUNCTION answers_added_by IS
    'Returns the names of the people who added answers to a job by hand, or null if there are none.';
GRANT EXECUTE ON FUNCTION answers_added_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
