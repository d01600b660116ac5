-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

DROP FUNCTION announce_contradiction(uuid,text,boolean);
DROP FUNCTION balance_rows(bigint,boolean,uuid[],bigint[],numeric[],text[]);
DROP FUNCTION cancel_part(export_jobs,text,text);
DROP FUNCTION decide_rows_of(uuid,text,boolean,text,text);
DROP FUNCTION end_login_turn(uuid,uuid,bytea,jsonb);
DROP FUNCTION purge_rows(bigint,integer,boolean);
DROP FUNCTION release_refused_rows(uuid,uuid,text,text);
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
COMMENT ON FUNCTION use_token IS
    'Says whose token this is, and notes its use once a minute. Hosts without the API need it to guard their metrics.';
REVOKE ALL ON FUNCTION use_token FROM PUBLIC;
GRANT EXECUTE ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION answer_for_result IS
    'The answer that is to hold what a route says about a job: a new one, or an unreadable one. It is null if the '
    'route has answered already, because no other answer is ever replaced.';
REVOKE ALL ON FUNCTION answer_for_result FROM PUBLIC;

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
    'Stores what a route has answered about a job, or lets a person know why there is no answer.';
REVOKE ALL ON FUNCTION add_result FROM PUBLIC;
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
COMMENT ON FUNCTION add_failed_import IS
    'Asks a person which rows the partner has kept of an import that the status route reports as failed, unless that '
    'was asked or answered before.';
REVOKE ALL ON FUNCTION add_failed_import FROM PUBLIC;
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
    PERFORM settle_answer(answer.id);
END $$;
COMMENT ON FUNCTION add_refused_result IS
    'Records that the import of a job has failed and that the partner has kept nothing, as a refusal of its file.';
REVOKE ALL ON FUNCTION add_refused_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_refused_result TO waybill_worker;

CREATE OR REPLACE FUNCTION words_of_refused_result(of_job uuid) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT (SELECT file_reason FROM answer_parts WHERE answer_id = answers.id AND file_result = 'refused' LIMIT 1)
        FROM answers
        WHERE about_job = of_job AND outcome = 'read' AND reader IS NULL
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION words_of_refused_result IS
    'The partner''s words that add_refused_result has stored. What a reader finds may quote a row, and is left out.';
REVOKE ALL ON FUNCTION words_of_refused_result FROM PUBLIC;
GRANT EXECUTE ON FUNCTION words_of_refused_result TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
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
COMMENT ON FUNCTION commit_replies IS
    'What has become of the API''s replies to the commits of a job, its pieces and its members.';
REVOKE ALL ON FUNCTION commit_replies FROM PUBLIC;
GRANT EXECUTE ON FUNCTION commit_replies TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION jobs_accepted_by_default IS
    'The jobs of which an answer accepts some rows without naming them, at once or by later silence.';
REVOKE ALL ON FUNCTION jobs_accepted_by_default FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobs_accepted_by_default TO waybill_worker;

CREATE OR REPLACE FUNCTION rows_behind_words(answer answers, keys uuid[], labels uuid[])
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
        FROM row_batches AS carrying, carriers_of(carrying) AS one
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
COMMENT ON FUNCTION rows_behind_words IS
    'For each word, by its place from 1, the rows that have it as their key or label, in the files that an answer '
    'would accept by default.';
REVOKE ALL ON FUNCTION rows_behind_words FROM PUBLIC;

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
COMMENT ON FUNCTION rows_with_findings IS
    'The digests that an answer''s findings about a job name, together with the keys of the rows behind its labels.';
REVOKE ALL ON FUNCTION rows_with_findings FROM PUBLIC;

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
COMMENT ON FUNCTION leave_undecided IS
    'Records that an answer mentions these rows of a job without a result. Returns how many were not decided before.';
REVOKE ALL ON FUNCTION leave_undecided FROM PUBLIC;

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
        FROM rows_behind_words(answer, keys, labels) AS behind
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
                FROM rows_carried_by(job) AS one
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
COMMENT ON FUNCTION note_mentions IS
    'Leaves the rows undecided that some unreported words of an answer name for certain, and counts them. The words '
    'come from the first searched_bytes of its text.';
REVOKE ALL ON FUNCTION note_mentions FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_mentions TO waybill_worker;

CREATE OR REPLACE FUNCTION number_was_freed(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM quotes WHERE job_id = of_job AND kind = 'serial')
        AND EXISTS (
            SELECT FROM turns
            WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = of_job)
              AND serial IS NULL
        );
END $$;
COMMENT ON FUNCTION number_was_freed IS
    'True if a person has given the serial number of this refused file to a later one, which answers then mean.';
REVOKE ALL ON FUNCTION number_was_freed FROM PUBLIC;
GRANT EXECUTE ON FUNCTION number_was_freed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION identifiers_in IS
    'Digests by which the parts of two readings can be compared: of the delivery that each quotes, or else of its '
    'rows.';
REVOKE ALL ON FUNCTION identifiers_in FROM PUBLIC;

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
COMMENT ON FUNCTION replace_parts IS 'Gives an answer the parts of its second reading.';
REVOKE ALL ON FUNCTION replace_parts FROM PUBLIC;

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
                                public.number_was_freed(sent.id),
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
    ELSIF (SELECT why_untied IN ('unclear', 'skipped', 'mentioned') FROM answer_parts WHERE id = untied[1])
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
          AND NOT has_undecided_mentions(earlier.id)
          AND NOT (SELECT has_undecided_mentions(of_answer))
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
COMMENT ON FUNCTION count_undecided_mentions IS
    'Of the rows that an answer mentions without a result, those that no other answer and no person has decided.';
REVOKE ALL ON FUNCTION count_undecided_mentions FROM PUBLIC;

CREATE OR REPLACE FUNCTION has_undecided_mentions(of_answer uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answer_parts AS part
        WHERE answer_id = of_answer AND CASE WHEN why_untied = 'mentioned' THEN count_undecided_mentions(part) > 0 END
    );
END $$;
COMMENT ON FUNCTION has_undecided_mentions IS
    'True if dismissing an answer would hide a row that the partner may have refused.';
REVOKE ALL ON FUNCTION has_undecided_mentions FROM PUBLIC;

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
COMMENT ON FUNCTION unmatched_parts IS
    'The parts that fit a job but are matched to none, in answers that nobody has dismissed.';
REVOKE ALL ON FUNCTION unmatched_parts FROM PUBLIC;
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
COMMENT ON FUNCTION count_unmatched IS
    'Counts the unmatched parts that fit a job, for the database roles that may not read the parts themselves.';
REVOKE ALL ON FUNCTION count_unmatched FROM PUBLIC;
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
COMMENT ON FUNCTION unmatched_records IS
    'What the unmatched parts that fit a job do not accept, by the digest of each row''s key. A refusal of the whole '
    'file has no digest.';
REVOKE ALL ON FUNCTION unmatched_records FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unmatched_records TO waybill_api;

CREATE OR REPLACE FUNCTION unknown_refused_rows(of_job uuid) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF (SELECT has_unplaced_doubts FROM job_answers WHERE job_id = of_job) IS NOT TRUE THEN
        RETURN;
    END IF;
    -- Only a ledger can show that the file did not have a row.
    IF EXISTS (
        SELECT FROM export_jobs AS job, rows_carried_by(job) AS carried
        WHERE job.id = of_job AND (SELECT true FROM row_entries WHERE batch_id = carried.batch_id LIMIT 1)
    ) THEN
        RETURN QUERY SELECT row_digest FROM refused_rows_on_record(of_job) WHERE record_id IS NULL;
    END IF;
END $$;
COMMENT ON FUNCTION unknown_refused_rows IS
    'The digests of the identifiers that a job''s answers refuse, although its file had no such row.';
REVOKE ALL ON FUNCTION unknown_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unknown_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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

CREATE OR REPLACE FUNCTION count_refused_rows(
    of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint, OUT has_doubtful_labels boolean,
    OUT written_off bigint
)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    WITH undecided_or_retried AS (
        SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND withholds_rows(record_id)) AS waiting,
               count(*) FILTER (WHERE NOT is_current AND withholds_rows(record_id)) AS retried,
               count(*) FILTER (WHERE is_disputed) AS contradicted, count(*) AS total
        FROM refused_rows_on_record(of_job)
        WHERE is_current IS NOT FALSE OR (holder_of_row(row_digest)).kind IS DISTINCT FROM 'skip'
    ),
    refused AS (
        SELECT count(*) AS total, count(*) FILTER (WHERE is_disputed) AS contradicted
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group
    )
    -- A row that the partner accepts after its skip is disputed too, because it may have been settled another way.
    SELECT waiting, retried,
           one.contradicted + CASE WHEN refused.contradicted = 0 THEN 0 ELSE (
               SELECT count(*) FROM row_verdicts(of_job) WHERE is_disputed AND (holder_of_row(row_digest)).kind = 'skip'
           ) END,
           refused.total - one.total
    INTO releasable, released, disputed, written_off FROM undecided_or_retried AS one, refused;
    IF releasable > 0 AND refusals_are_written_off(of_job) THEN
        written_off := written_off + releasable;
    END IF;
    has_doubtful_labels := releasable > 0
        AND (SELECT doubt_about_labels(job) FROM export_jobs AS job WHERE id = of_job) IS NOT NULL;
END $$;
COMMENT ON FUNCTION count_refused_rows IS
    'How the refused rows of a job stand, for the logins that may not read the rows themselves.';
REVOKE ALL ON FUNCTION count_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION count_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION is_numbered_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT doubt_about_labels(job) = 'NumberedDifferently' FROM export_jobs AS job WHERE id = of_job);
END $$;
COMMENT ON FUNCTION is_numbered_differently IS
    'True if the labels of a job''s refused rows are in doubt because the setting row_numbers was changed.';
REVOKE ALL ON FUNCTION is_numbered_differently FROM PUBLIC;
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
COMMENT ON FUNCTION facts_for_verdicts IS
    'What the answers say of each job that awaits a verdict. Its locks keep that true until the transaction ends.';
REVOKE ALL ON FUNCTION facts_for_verdicts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION facts_for_verdicts TO waybill_api, waybill_corrector, waybill_worker;

CREATE OR REPLACE FUNCTION take_login_turn(destination uuid, who uuid, presented bytea, seconds float8,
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
COMMENT ON FUNCTION take_login_turn IS
    'Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead.';
REVOKE ALL ON FUNCTION take_login_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION take_login_turn TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION end_login_turn(destination uuid, who uuid, presented bytea, refused jsonb, is_unreadable boolean)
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
COMMENT ON FUNCTION end_login_turn IS
    'Gives the turn back, and records it if the server refused the login or the credential could not be read.';
REVOKE ALL ON FUNCTION end_login_turn FROM PUBLIC;
GRANT EXECUTE ON FUNCTION end_login_turn TO waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION forget_refused_login() RETURNS trigger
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
    'The destinations that wait for the same refused or unreadable credential as this one, which is among them.';
REVOKE ALL ON FUNCTION same_refusal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_refusal TO waybill_api;

CREATE OR REPLACE FUNCTION destinations_among(tenants uuid[], wanted uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (wanted) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenants IS NULL
$$;
COMMENT ON FUNCTION destinations_among IS 'The wanted destinations of these tenants. A null array stands for all.';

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
COMMENT ON FUNCTION note_refused_source IS
    'Stops all destinations that share a source whose login was refused, so that none tries it again.';
REVOKE ALL ON FUNCTION note_refused_source FROM PUBLIC;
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
COMMENT ON FUNCTION note_unusable_source IS
    'Records that a destination waits for an address that cannot be used, so that all who do are resumed together. '
    'Trying it locks no account, so the other destinations are not stopped.';
REVOKE ALL ON FUNCTION note_unusable_source FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_unusable_source TO waybill_worker;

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
      AND NOT public.set_is_overtaken(one)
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
COMMENT ON FUNCTION file_for_replacement IS 'The kept file that a replacement of this delivery would send.';

CREATE OR REPLACE FUNCTION is_refused(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN job.status = 'Canceled'
        AND EXISTS (
            SELECT FROM cancellation_requests
            WHERE tenant_id = job.tenant_id AND id = job.cancellation_request_id AND is_refusal
        );
END $$;
COMMENT ON FUNCTION is_refused IS 'True if the job has ended because an approver refused its file.';
REVOKE ALL ON FUNCTION is_refused FROM PUBLIC;

CREATE OR REPLACE FUNCTION refuse_file(named uuid, person text, why text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    own export_jobs;
BEGIN
    -- An approval takes this lock too, so only one of the two decisions is recorded.
    SELECT * INTO own FROM public.export_jobs WHERE id = named FOR NO KEY UPDATE;
    IF own.status <> 'Queued'
       OR public.job_is_held(own)
       OR NOT EXISTS (SELECT FROM public.kept_files AS kept WHERE job_id = named AND public.awaits_approval(kept))
    THEN
        RETURN false;
    ELSIF public.cancel_members(named, person, why) = 'HistoryUnknown' THEN
        RETURN false;
    END IF;
    PERFORM public.cancel_part(own, person, why, true);
    RETURN true;
END $$;
COMMENT ON FUNCTION refuse_file IS
    'Refuses a kept file, or all files of a set. It returns false, and changes nothing, unless they await an approval.';

CREATE OR REPLACE FUNCTION separate_retry_of(job export_jobs) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.jobs_with_keys(
        job.tenant_id, ARRAY[job.delivery_key || '-retry', reverse(replace(job.id::text, '-', ''))]
    ) AS retry
    WHERE retry.replaces_job_id IS NULL AND retry.created_at > job.created_at AND NOT public.is_refused(job)
    LIMIT 1
$$;
COMMENT ON FUNCTION separate_retry_of IS
    'Version 0.5.0 rebuilt an unapproved file as a new delivery, under one of these two keys. Building it once more '
    'would send its data twice.';
REVOKE ALL ON FUNCTION separate_retry_of FROM PUBLIC;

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
COMMENT ON FUNCTION ended_unapproved IS
    'True if a job was refused or canceled while it awaited an approval, and its file came from queries.';
REVOKE ALL ON FUNCTION ended_unapproved FROM PUBLIC;

CREATE OR REPLACE FUNCTION can_be_rebuilt(original export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ended_unapproved(original) AND NOT EXISTS (SELECT FROM separate_retry_of(original));
END $$;
COMMENT ON FUNCTION can_be_rebuilt IS 'True of a canceled original that a person may replace nevertheless.';
REVOKE ALL ON FUNCTION can_be_rebuilt FROM PUBLIC;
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
COMMENT ON FUNCTION must_be_rebuilt IS
    'True if the next job of a delivery must build new files, because the last ones were not approved.';
REVOKE ALL ON FUNCTION must_be_rebuilt FROM PUBLIC;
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
COMMENT ON FUNCTION describe_refusal IS 'Who has refused a job''s file, and why. Null if nobody has.';
REVOKE ALL ON FUNCTION describe_refusal FROM PUBLIC;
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
COMMENT ON FUNCTION describe_unapproved_file IS
    'What a file of this job''s delivery that was not approved adds to the job''s conditions.';
REVOKE ALL ON FUNCTION describe_unapproved_file FROM PUBLIC;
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
COMMENT ON FUNCTION compare_with_refused_files IS
    'Compares what a running job has built with the last refused file of its delivery, and with the refused files of '
    'its destination that still need attention.';
REVOKE ALL ON FUNCTION compare_with_refused_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION compare_with_refused_files TO waybill_worker;

CREATE OR REPLACE FUNCTION standing_of_batch(batch row_batches, OUT held int4multirange, OUT is_open boolean)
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
    FROM (SELECT positions, public.fate_of_rows(job) AS fate FROM public.carriers_of(batch) OFFSET 0) AS carrier;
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
COMMENT ON FUNCTION standing_of_batch IS
    'The values of held and is_open that follow from the present state of the jobs.';

CREATE OR REPLACE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF set_is_overtaken(job) THEN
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

CREATE OR REPLACE FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    UPDATE row_debts
    SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id), balanced_by = NULL,
        why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_debts(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
COMMENT ON FUNCTION owe_again IS
    'Records that a batch owes rows that it had taken, because they did not arrive or were released.';
REVOKE ALL ON FUNCTION owe_again FROM PUBLIC;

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
        balanced_by = CASE WHEN own.kind = 'skip' OR is_withheld(debt, excluded.digest) THEN debt.balanced_by END,
        why = CASE WHEN own.kind = 'skip' OR is_withheld(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
COMMENT ON FUNCTION see_debts IS 'Notes that a batch was offered these rows. The offered version takes over a debt.';
REVOKE ALL ON FUNCTION see_debts FROM PUBLIC;

CREATE OR REPLACE FUNCTION unconfirmed_positions(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(range_agg(positions) FILTER (WHERE is_unconfirmed), '{}')
            - coalesce(range_agg(positions) FILTER (WHERE NOT is_unconfirmed), '{}')
        FROM carriers_of(batch), is_unconfirmed_member(job) AS is_unconfirmed
        WHERE (job).status = 'Completed' OR fate_of_rows(job) = 'in_doubt'
    );
END $$;
COMMENT ON FUNCTION unconfirmed_positions IS
    'The rows of a batch that have reached the partner only in unconfirmed files of an incomplete set.';
REVOKE ALL ON FUNCTION unconfirmed_positions FROM PUBLIC;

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
COMMENT ON FUNCTION unconfirmed_entries IS 'The unconfirmed rows of a job''s set that have no newer version.';
REVOKE ALL ON FUNCTION unconfirmed_entries FROM PUBLIC;

CREATE OR REPLACE FUNCTION set_is_overtaken(own export_jobs) RETURNS boolean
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
           OR (batch.send <> 'all' AND (holder_of_row(entry.key)).kind = 'file')
    );
END $$;
COMMENT ON FUNCTION set_is_overtaken IS
    'True if completing a job''s set could make the partner import a row that a later file has too, or that is to '
    'be sent again because the set was given up.';
REVOKE ALL ON FUNCTION set_is_overtaken FROM PUBLIC;
GRANT EXECUTE ON FUNCTION set_is_overtaken TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
          SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0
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
COMMENT ON FUNCTION delivered_until IS 'The watermark, or an earlier time if the query must reach back for owed rows.';
REVOKE ALL ON FUNCTION delivered_until FROM PUBLIC;
GRANT EXECUTE ON FUNCTION delivered_until TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION reach_back_for(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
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
COMMENT ON FUNCTION reach_back_for IS 'Lets a query look for these late rows as far back as the balance did.';
REVOKE ALL ON FUNCTION reach_back_for FROM PUBLIC;

CREATE OR REPLACE FUNCTION keep_rows(of_record integer) RETURNS interval LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM destinations
        WHERE id = (SELECT destination_id FROM row_records WHERE id = of_record)
    );
END $$;
COMMENT ON FUNCTION keep_rows IS 'How long a ledger keeps its rows. Null if it keeps them forever.';
REVOKE ALL ON FUNCTION keep_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION clear_of_purge(known row_records) RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (known).purged_until + (statement_timestamp() - (known).purged_until) / 2;
COMMENT ON FUNCTION clear_of_purge IS
    'With an earlier :delivered_until, a row that the ledger lacks may have been purged. It lies half of the way to '
    'the forgotten rows, because the query subtracts a margin.';
REVOKE ALL ON FUNCTION clear_of_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION reaches_behind_purge(known row_records, scope bytea) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL
        AND known.send <> 'all'
        AND scope <> ALL (known.scopes_past_purge)
        AND watermark(known.id, scope) = 'epoch';
END $$;
COMMENT ON FUNCTION reaches_behind_purge IS
    'True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.';
REVOKE ALL ON FUNCTION reaches_behind_purge FROM PUBLIC;

CREATE OR REPLACE FUNCTION withdraw_rows(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM reach_back_for(keys);
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING *),
    remembered AS (
        INSERT INTO withdrawn_rows (key, batch_id, owed_by, needs_decision)
        SELECT key, batch_id, CASE WHEN balanced_by IS NULL THEN owed_by END, why = 'late' FROM ended
        ON CONFLICT (key) DO UPDATE
        SET batch_id = excluded.batch_id, owed_by = excluded.owed_by, needs_decision = excluded.needs_decision
    )
    UPDATE row_batches SET withdrawn_at = clock_timestamp() WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM ended));
END $$;
COMMENT ON FUNCTION withdraw_rows IS 'Makes these owed rows withdrawn.';
REVOKE ALL ON FUNCTION withdraw_rows FROM PUBLIC;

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
            WHERE record_id = own.record_id AND has_debts AND kind = 'balance' AND sees_all_of(own, origin)
        ))
          AND balanced_by < own.id
          AND seen_by < own.id
          AND carried_by IS NULL
          AND (why = 'due' OR (why = 'late' AND own.horizon <= (SELECT horizon FROM row_batches WHERE id = batch_id)))
        LIMIT 250000
    ) AS unseen
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION withdraw_unseen_rows IS
    'Withdraws the rows that only balances have seen, and that this complete build or balance has not found again.';
REVOKE ALL ON FUNCTION withdraw_unseen_rows FROM PUBLIC;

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
COMMENT ON FUNCTION end_withdrawals IS
    'Returns those of these rows that were withdrawn and need no decision, or null. The caller must take all of them, '
    'or record them as owed.';
REVOKE ALL ON FUNCTION end_withdrawals FROM PUBLIC;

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
COMMENT ON FUNCTION withdrawn_since IS
    'The watermark with which the query would find the rows that were withdrawn in the last year.';
REVOKE ALL ON FUNCTION withdrawn_since FROM PUBLIC;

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
COMMENT ON FUNCTION size_of_turn IS 'The data files and the rows of a delivery, which may be a set.';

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
COMMENT ON FUNCTION number_was_refused IS
    'True if a delivery has ended, and the partner has refused each of its files that they may have received.';
REVOKE ALL ON FUNCTION number_was_refused FROM PUBLIC;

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
COMMENT ON FUNCTION state_last_serial IS
    'Records a person''s word on the last number that was used, in the period of a day if the counter has `reset`. It '
    'returns the deliveries that are in the way, or else those that lose their numbers.';
REVOKE ALL ON FUNCTION state_last_serial FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_last_serial TO waybill_api;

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
    PERFORM wake_set(oldest.original)
    FROM (
        SELECT coalesce(replaces_job_id, id) AS original
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at, id LIMIT 1
    ) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.original);
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';
REVOKE ALL ON FUNCTION wake_next FROM PUBLIC;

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
COMMENT ON FUNCTION partner_has_refused IS
    'True if the partner has refused the whole file of a job, and has said nothing else that speaks against that.';
REVOKE ALL ON FUNCTION partner_has_refused FROM PUBLIC;
GRANT EXECUTE ON FUNCTION partner_has_refused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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

CREATE OR REPLACE FUNCTION rows_changed_at(destination uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max((SELECT max(found_at) FROM changed_rows WHERE record_id = ledger.id))
        FROM row_records AS ledger
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once'
    );
END $$;
COMMENT ON FUNCTION rows_changed_at IS 'When a balance last found a change that needs a person. Null if there is none.';
REVOKE ALL ON FUNCTION rows_changed_at FROM PUBLIC;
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
COMMENT ON FUNCTION store_snoozes_by_identity IS
    'Converts the snoozes that releases up to 0.5.0 stored under the wording of a finding. A migration cannot do that, '
    'because only a host knows the wording.';
REVOKE ALL ON FUNCTION store_snoozes_by_identity FROM PUBLIC;
GRANT EXECUTE ON FUNCTION store_snoozes_by_identity TO waybill_recovery;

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
COMMENT ON FUNCTION add_pieces IS
    'Creates the jobs of some consecutive pieces, and gives each its stored file, its number and its rows.';
REVOKE ALL ON FUNCTION add_pieces FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_pieces TO waybill_worker;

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
COMMENT ON FUNCTION guard_replacement IS
    'Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the '
    'kept file, if there is one.';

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
COMMENT ON FUNCTION was_canceled IS
    'True if a cancellation is recorded for any job of this job''s key, whatever the answer to it was.';
REVOKE ALL ON FUNCTION was_canceled FROM PUBLIC;
GRANT EXECUTE ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION retirement_concerns IS
    'What a retired destination still owes, and what would otherwise wait in silence.';
REVOKE ALL ON FUNCTION retirement_concerns FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION concerns_at(chosen uuid[])
RETURNS TABLE (kind text, destination_id uuid, job_id uuid, subject text, why text, answer_id uuid)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT * FROM public.open_concerns AS concern WHERE concern.destination_id = ANY (chosen);
END $$;
COMMENT ON FUNCTION concerns_at IS 'The open concerns of a few destinations, found by index.';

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
COMMENT ON FUNCTION concerns_among IS 'The open concerns of these destinations. A null array stands for all.';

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
COMMENT ON FUNCTION destinations_with_conditions IS
    'Those of these destinations at which a condition can be violated. The facts about the others need not be read.';
REVOKE ALL ON FUNCTION destinations_with_conditions FROM PUBLIC;
GRANT EXECUTE ON FUNCTION destinations_with_conditions
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE OR REPLACE FUNCTION condition_facts(tenants uuid[], wanted uuid[]) RETURNS SETOF jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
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
COMMENT ON FUNCTION condition_facts IS 'The facts about each of these destinations. A null array stands for all.';
REVOKE ALL ON FUNCTION condition_facts FROM PUBLIC;
GRANT EXECUTE ON FUNCTION condition_facts
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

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
                        'serial_held', public.serial_is_held(destination.id),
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
COMMENT ON FUNCTION kept_file_conditions IS 'What a kept file, a resend and a set add to a job''s conditions.';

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
COMMENT ON FUNCTION journal_entry IS
    'What a host writes to its journal at the publish fence. fence is the detail of that event.';
REVOKE ALL ON FUNCTION journal_entry FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;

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
COMMENT ON FUNCTION return_turn IS
    'Gives a delivery its turn and its serial number again, and moves the counter past that number.';
REVOKE ALL ON FUNCTION return_turn FROM PUBLIC;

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
    -- All members are created together, and are returned with the first one.
    IF (entry #>> '{own,delivery,position_in_set}')::integer > 1
       AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = own.member_of AND delivery_key = own.delivery_key)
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
    PERFORM end_withdrawals(own.record_id, keys);
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
COMMENT ON FUNCTION return_entries IS
    'Gives a batch one part of its rows again, whichever batch has them in the backup.';
REVOKE ALL ON FUNCTION return_entries FROM PUBLIC;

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
            source_time, is_whole, latest_creation
        ) = (
            NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left,
            taken.rows_dropped, has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole,
            taken.latest_creation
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
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(closed);
    END LOOP;
END $$;
COMMENT ON FUNCTION return_rest_of_set IS
    'Gives all files of a set its returned approval, and records those before a returned file as delivered.';
REVOKE ALL ON FUNCTION return_rest_of_set FROM PUBLIC;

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
COMMENT ON FUNCTION kept_file_is_needed IS
    'True while the delivery or the set of a kept file is under way, or needs a person.';
REVOKE ALL ON FUNCTION kept_file_is_needed FROM PUBLIC;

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
COMMENT ON FUNCTION files_without_value IS 'The files that an incident lists, with the value of one piece masked.';
REVOKE ALL ON FUNCTION files_without_value FROM PUBLIC;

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
COMMENT ON FUNCTION purge_piece_value IS 'Removes a piece''s value from the rows that outlast its history.';
REVOKE ALL ON FUNCTION purge_piece_value FROM PUBLIC;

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
COMMENT ON FUNCTION note_rereads IS 'Records that a build has read these rows within its usual lookback.';
REVOKE ALL ON FUNCTION note_rereads FROM PUBLIC;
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
COMMENT ON FUNCTION keys_needed_since IS
    'A row that was last read before this time is no longer returned by the query, with any parameters in use.';
REVOKE ALL ON FUNCTION keys_needed_since FROM PUBLIC;

CREATE OR REPLACE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := statement_timestamp() - keep_rows(batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_is_held()
        AND NOT (standing_of_batch(batch)).is_open
        -- The query reaches back for owed rows, and could no longer tell late rows from forgotten ones.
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
           CASE WHEN withholds_rows(of_record) THEN cutoff ELSE 'infinity' END
    FROM unnest(expired) AS id;
END $$;
COMMENT ON FUNCTION rows_to_purge IS
    'The entries that a purge examines, oldest first, in chunks of at most 16,384. It stops at the first batch that '
    'must stay. A key is removed only if it was last read before read_before.';
REVOKE ALL ON FUNCTION rows_to_purge FROM PUBLIC;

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
COMMENT ON FUNCTION purge_rows IS
    'Purges or counts one chunk that rows_to_purge has named. Amounts and labels go even where the key is kept. The '
    'counts are null if the batch must stay after all.';
REVOKE ALL ON FUNCTION purge_rows FROM PUBLIC;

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
           usual, least(usual, greatest(wanted, clear_of_purge(known)))
    FROM watermark(of_record, scope) AS usual,
         least(clock_timestamp() - reach, delivered_until(of_record, scope)) AS wanted
    RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
COMMENT ON FUNCTION begin_balance IS
    'Begins the balance of one query with one scope. Null while the record waits for a person.';
REVOKE ALL ON FUNCTION begin_balance FROM PUBLIC;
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
COMMENT ON FUNCTION begin_search IS
    'Continues a balance beyond its horizon, if owed or withdrawn rows lie further back. The search considers no other '
    'rows, so it can also go past a purge.';
REVOKE ALL ON FUNCTION begin_search FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_search TO waybill_worker;

CREATE OR REPLACE FUNCTION sought_rows(keys uuid[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(
        SELECT key FROM row_debts WHERE key = ANY (keys) UNION ALL SELECT key FROM withdrawn_rows WHERE key = ANY (keys)
    )
$$;
COMMENT ON FUNCTION sought_rows IS 'Those of these rows that are owed or withdrawn.';
REVOKE ALL ON FUNCTION sought_rows FROM PUBLIC;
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
    SELECT DISTINCT ON (key) key, named, (SELECT span_of(own)), digest, reason, named, named, amount,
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
    PERFORM follow_debts(own.record_id, owed);
END $$;
COMMENT ON FUNCTION balance_rows IS
    'Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run '
    'would return them. found_places are the owed and the refused rows, and reused_places the new '
    'rows under old keys.';
REVOKE ALL ON FUNCTION balance_rows FROM PUBLIC;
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
           coalesce(own.since < clear_of_purge(known), false)
    INTO reason, is_past_purge
    FROM row_records AS known
    WHERE id = own.record_id
    FOR NO KEY UPDATE;
    -- A row that was reported before keeps waiting, even if its values have changed.
    -- Past a purge, a row that the ledger lacks has most likely been sent, so it is left out without a report.
    SELECT array_agg(key), array_agg(key) FILTER (WHERE must_wait OR NOT is_past_purge),
           array_agg(digests[place]) FILTER (WHERE must_wait OR NOT is_past_purge)
    INTO unsent, reported, versions
    FROM verdicts_on_offer(own, keys, digests) AS one,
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
    SELECT DISTINCT ON (key) key, report.id, (SELECT span_of(report)), digest, reason, report.id, report.id
    FROM unnest(reported, versions) AS one (key, digest)
    ON CONFLICT (key) DO UPDATE
    SET digest = excluded.digest;
    RETURN unsent;
END $$;
COMMENT ON FUNCTION report_old_rows IS
    'Takes rows that a build has met beyond the usual lookback. It returns those that are neither sent nor owed, and '
    'records them as a balance would.';
REVOKE ALL ON FUNCTION report_old_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION report_old_rows TO waybill_worker;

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
COMMENT ON FUNCTION finish_balance IS 'Ends a balance that has read all its rows, and returns how many are withdrawn.';
REVOKE ALL ON FUNCTION finish_balance FROM PUBLIC;
GRANT EXECUTE ON FUNCTION finish_balance TO waybill_worker;

CREATE OR REPLACE FUNCTION note_latest_creation(named bigint, created text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE row_batches SET latest_creation = greatest(latest_creation, created) WHERE id = named
$$;
COMMENT ON FUNCTION note_latest_creation IS 'Records the latest creation time among some rows that a batch has taken.';
REVOKE ALL ON FUNCTION note_latest_creation FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_latest_creation TO waybill_worker;

CREATE OR REPLACE FUNCTION creation_limit(batch row_batches) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        batch.latest_creation,
        to_char((batch.built_at + interval '15 hours') AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US')
    )
$$;
COMMENT ON FUNCTION creation_limit IS 'A row that was created after this time cannot be one that the batch has taken.';
REVOKE ALL ON FUNCTION creation_limit FROM PUBLIC;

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
COMMENT ON FUNCTION note_changed_rows IS
    'Records which of the rows that a balance has compared need a person. A change that is already known keeps its '
    'time, so that a snooze still covers it.';
REVOKE ALL ON FUNCTION note_changed_rows FROM PUBLIC;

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
        IF settle_record(batch.record_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(SELECT key FROM debts_in(batch.record_id)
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
COMMENT ON FUNCTION decide_rows_of IS
    'Makes the rows that a delivery owes owed, held or written_off. With only_stuck, it writes off only those that '
    'need a person. A selection limits it to those rows.';
REVOKE ALL ON FUNCTION decide_rows_of FROM PUBLIC;
GRANT EXECUTE ON FUNCTION decide_rows_of TO waybill_api;

CREATE OR REPLACE FUNCTION make_due(keys uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM reach_back_for(keys);
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
COMMENT ON FUNCTION make_due IS
    'Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.';
REVOKE ALL ON FUNCTION make_due FROM PUBLIC;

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
COMMENT ON FUNCTION withdraw_missing_rows IS
    'Withdraws some rows that a delivery owes and its query no longer returns. True if the call must be repeated.';
REVOKE ALL ON FUNCTION withdraw_missing_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION withdraw_missing_rows TO waybill_api;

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
        UNION ALL
        SELECT key FROM withdrawn_rows WHERE is_due AND key = ANY (keys) AND NOT needs_decision
    )
$$;
COMMENT ON FUNCTION owed_among IS
    'Those of these rows that a build may reach back for, or else those that wait for a person to send them.';
REVOKE ALL ON FUNCTION owed_among FROM PUBLIC;
GRANT EXECUTE ON FUNCTION owed_among TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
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
COMMENT ON FUNCTION has_new_ledger IS
    'True if a destination has never sent a file, and nobody has skipped rows for it or vouched for its ledger.';
REVOKE ALL ON FUNCTION has_new_ledger FROM PUBLIC;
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
COMMENT ON FUNCTION note_earlier_files IS
    'Makes the jobs of a new ledger wait for a person, unless this installation has sent all of these files itself.';
REVOKE ALL ON FUNCTION note_earlier_files FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_earlier_files TO waybill_worker;

CREATE OR REPLACE FUNCTION missed_rows(of_record integer, sends boolean) RETURNS SETOF row_debts LANGUAGE sql STABLE AS $$
    SELECT debt.*
    FROM public.debts_in(of_record) AS debt,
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
COMMENT ON FUNCTION missed_rows IS 'The rows that a decision after a balance would send, or else write off.';
REVOKE ALL ON FUNCTION missed_rows FROM PUBLIC;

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
COMMENT ON FUNCTION count_missed_rows IS
    'Counts and sums those rows for a plan. Absent rows can be sent only if the query returns them again.';
REVOKE ALL ON FUNCTION count_missed_rows FROM PUBLIC;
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
COMMENT ON FUNCTION decide_balanced_rows IS 'Sends or writes off some of those rows. It is called until it returns 0.';
REVOKE ALL ON FUNCTION decide_balanced_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION decide_balanced_rows TO waybill_api;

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
                   greatest(max(watermark(known.id, scope_digest)), known.purged_until)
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
COMMENT ON FUNCTION answer_question IS
    'Records a person''s answer. Yes always means that what was sent before still counts. False if that question is '
    'not the open one.';
REVOKE ALL ON FUNCTION answer_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION answer_question TO waybill_api;

CREATE OR REPLACE FUNCTION recorded_answer(destination uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT bool_or(last_answer)
    FROM row_records
    WHERE destination_id = destination AND retired_at IS NULL AND why_rows_wait(destination) IS NULL
$$;
COMMENT ON FUNCTION recorded_answer IS
    'The last answer about a destination''s ledgers. Null while its jobs wait again.';
REVOKE ALL ON FUNCTION recorded_answer FROM PUBLIC;
GRANT EXECUTE ON FUNCTION recorded_answer TO waybill_api;

CREATE OR REPLACE FUNCTION what_has_changed(destination uuid) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT CASE wait_of_record(known)
        WHEN 'other_receiver' THEN jsonb_build_object('was', receiver, 'now', receiver_in_force(destination))
        WHEN 'other_source' THEN jsonb_build_object('was', sources[cardinality(sources)], 'now', question_about)
        WHEN 'other_key_type' THEN jsonb_build_object('was', key_type, 'now', question_about)
        WHEN 'earlier_files' THEN jsonb_build_object(
            'write_offs', nullif(forgotten_write_offs(destination), 0), 'is_new', has_new_ledger(destination)
        )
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
      AND former_record(own, own.question_about) IS NULL
      AND former_record(its, own.question_about) IS NULL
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
COMMENT ON FUNCTION same_question IS
    'The ledgers of other destinations that ask this one''s question about the same query and source, or will with '
    'their next build.';
REVOKE ALL ON FUNCTION same_question FROM PUBLIC;
GRANT EXECUTE ON FUNCTION same_question TO waybill_api;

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

CREATE OR REPLACE FUNCTION confirm_rows(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_is_held() THEN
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
    DELETE FROM changed_rows WHERE key = ANY (keys);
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
    INTO released, released_before, disputed, not_on_record FROM refused_rows_on_record(job.id)
    WHERE selected IS NULL OR row_digest IN (SELECT unnest(selected));
    label_doubt := doubt_about_labels(job);
    outcome := CASE
        WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
        WHEN standing.result = 'refused' THEN 'WhollyRefused'
        WHEN standing.is_disputed THEN 'Disputed'
        WHEN EXISTS (SELECT FROM refused_rows_on_record(job.id) WHERE NOT withholds_rows(record_id)) THEN 'SendsAll'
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
        PERFORM release_rows(record_id, digests, person, why)
        FROM (
            SELECT record_id, array_agg(row_digest) AS digests
            FROM refused_rows_on_record(job.id)
            WHERE is_current AND NOT is_disputed AND (selected IS NULL OR row_digest IN (SELECT unnest(selected)))
            GROUP BY record_id
        ) AS one;
    END IF;
END $$;
COMMENT ON FUNCTION release_refused_rows IS
    'Marks the refused rows of this job, or the selected ones, for resending. If person is null, it only counts them.';
REVOKE ALL ON FUNCTION release_refused_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_refused_rows TO waybill_api;

CREATE OR REPLACE FUNCTION release_unconfirmed_rows(named uuid, person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    RETURN (
        SELECT coalesce(sum(release_rows(record_id, keys, person, why)), 0)
        FROM (
            SELECT (SELECT record_id FROM row_batches WHERE id = batch_id), array_agg(key) AS keys
            FROM (SELECT * FROM unconfirmed_entries(own) LIMIT 16384) AS entry
            GROUP BY batch_id
        ) AS chosen
        WHERE NOT set_can_be_completed(set_of(own))
    );
END $$;
COMMENT ON FUNCTION release_unconfirmed_rows IS
    'Marks some unconfirmed rows of a set that was given up for resending. It is called until it returns 0.';
REVOKE ALL ON FUNCTION release_unconfirmed_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION release_unconfirmed_rows TO waybill_api;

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
COMMENT ON FUNCTION owed_rows_of IS 'How many rows a job''s delivery owes, by the reason.';
REVOKE ALL ON FUNCTION owed_rows_of FROM PUBLIC;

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
COMMENT ON FUNCTION amounts_between IS
    'Terms that add up to the amounts at a range of positions: the stored sums of the whole chunks in it, and the '
    'single amounts before and after them.';
REVOKE ALL ON FUNCTION amounts_between FROM PUBLIC;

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
                       WHEN NOT EXISTS (SELECT FROM refused_rows_on_record(sender.id) WHERE record_id IS NULL)
                           THEN 'accepted'
                   END AS unnamed
            FROM coalesce(NOT answers.is_disputed AND answers.disputed_rows = 0, false) AS is_clear
            OFFSET 0
        ) AS said
        CROSS JOIN rows_carried_by(sender) AS carried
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
COMMENT ON FUNCTION sums_of IS
    'The exact sums of the rows in these jobs'' files, and of those that the partner has accepted and refused, unless '
    'their answers about a file disagree.';
REVOKE ALL ON FUNCTION sums_of FROM PUBLIC;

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
    FROM query_faults()
    JOIN destinations ON id = destination_id
    WHERE enabled AND NOT is_certain
    UNION ALL
    SELECT notes.kind, id, 'last_build', note
    FROM source_notes AS notes
    JOIN destinations ON id = destination_id
    WHERE notes.kind = 'source_in_doubt' AND NOT is_retired(id);
END $$;
COMMENT ON FUNCTION row_findings IS
    'What the doctor says about rows and sources, apart from what needs a person, which is in open_concerns.';
REVOKE ALL ON FUNCTION row_findings FROM PUBLIC;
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
COMMENT ON FUNCTION unknown_rows IS 'Those of these rows that are neither in the ledger, nor owed or withdrawn.';
REVOKE ALL ON FUNCTION unknown_rows FROM PUBLIC;
GRANT EXECUTE ON FUNCTION unknown_rows TO waybill_api, waybill_worker;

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
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL)
       AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE id = batch.job_id AND is_refused(job))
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
COMMENT ON FUNCTION note_search_terms IS
    'Records the values by which rows can be found, and since when each of these columns is recorded.';
REVOKE ALL ON FUNCTION note_search_terms FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_search_terms TO waybill_api, waybill_worker;

CREATE OR REPLACE FUNCTION rows_with_terms(terms uuid[]) RETURNS TABLE (term uuid, key uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT wanted, found.key
    FROM unnest(terms) AS wanted, LATERAL (SELECT key FROM row_search_terms WHERE term = wanted LIMIT 100) AS found
$$;
COMMENT ON FUNCTION rows_with_terms IS 'Up to a hundred rows for each of these search terms.';
REVOKE ALL ON FUNCTION rows_with_terms FROM PUBLIC;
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
COMMENT ON FUNCTION batches_with_row IS 'The batches that have taken a row, or that found it and left it unsent.';
REVOKE ALL ON FUNCTION batches_with_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION batches_with_row TO waybill_api, waybill_worker;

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
           sent.amount, sent.currency, CASE WHEN NOT entry.is_current THEN (holder_of_row(wanted)).kind = 'skip' END
    INTO query, amount, currency, is_skipped
    FROM (SELECT * FROM entries_of_row(wanted) OFFSET 0) AS entry
    JOIN rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = of_job)) AS carried
        ON carried.batch_id = entry.batch_id AND entry.position <@ carried.positions
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
    ) AS sent ON true
    LIMIT 1;
END $$;
COMMENT ON FUNCTION row_in_file IS
    'The query of a row, and the amount that it had in a job''s file. All are null if the file did not have the row.';
REVOKE ALL ON FUNCTION row_in_file FROM PUBLIC;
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
COMMENT ON FUNCTION invalid_rows_of IS 'The rows that a job''s delivery owes because its builder fails on them.';
REVOKE ALL ON FUNCTION invalid_rows_of FROM PUBLIC;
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
COMMENT ON FUNCTION describe_row IS
    'The ledger that knows a row, why the row is owed if it is, and what each answer of the partner says about it.';
REVOKE ALL ON FUNCTION describe_row FROM PUBLIC;
GRANT EXECUTE ON FUNCTION describe_row TO waybill_api;

CREATE OR REPLACE FUNCTION has_decided_rows(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET enable_seqscan = off AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN partner_has_refused(own) AND EXISTS (
        SELECT FROM rows_carried_by(own) AS carried,
             LATERAL (
                 SELECT * FROM row_entries WHERE batch_id = carried.batch_id AND position <@ carried.positions OFFSET 0
             ) AS entry
        WHERE NOT is_current
          AND withholds_rows((SELECT record_id FROM row_batches WHERE id = carried.batch_id))
          AND (released_by IS NOT NULL OR (holder_of_row(key)).kind = 'skip')
    );
END $$;
COMMENT ON FUNCTION has_decided_rows IS
    'True if the partner has refused a job''s file, and a person has retried or skipped one of its rows.';
REVOKE ALL ON FUNCTION has_decided_rows FROM PUBLIC;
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
COMMENT ON FUNCTION write_off_refused_rows IS
    'Writes off those of the selected rows whose refusal in a job''s file still needs a decision, and counts them.';
REVOKE ALL ON FUNCTION write_off_refused_rows FROM PUBLIC;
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
COMMENT ON FUNCTION rows_at_stake IS
    'Counts and sums the rows of a file that are refused and not written off, and those of its delivery that are due, '
    'held, stuck, carried by a later file, or unconfirmed in an incomplete set. With a selection, it considers only '
    'those rows, and lists them.';
REVOKE ALL ON FUNCTION rows_at_stake FROM PUBLIC;
GRANT EXECUTE ON FUNCTION rows_at_stake TO waybill_api, waybill_corrector, waybill_reader;

CREATE OR REPLACE FUNCTION standing_of_rows(keys uuid[])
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
           found.digest, part.built_at, part.job, part.created_by COLLATE "default"
    FROM found
    LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
COMMENT ON FUNCTION standing_of_rows IS
    'How the latest recorded version of each row stands, and in which job. The standing is null if no file has the '
    'row.';
REVOKE ALL ON FUNCTION standing_of_rows FROM PUBLIC;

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
            FROM verdicts_on_offer(own, keys, digests)
            WHERE verdict IS NOT NULL AND (verdict = 'hold' OR key NOT IN (SELECT unnest(too_old)))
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
    PERFORM end_withdrawals(own.record_id, keys) WHERE own.repeats IS NULL;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0),
        rows_deferred = rows_deferred + deferred, rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS
    'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the '
    'batch takes no more. It leaves out too_old, the result of report_old_rows.';
REVOKE ALL ON FUNCTION take_rows FROM PUBLIC;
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
COMMENT ON FUNCTION is_discarded IS
    'True of a canceled member whose set was not approved, and has since been built again with new members.';

CREATE OR REPLACE FUNCTION members_of(of_set uuid) RETURNS SETOF export_jobs LANGUAGE sql STABLE AS $$
    SELECT *
    FROM public.export_jobs AS member
    WHERE member_of = of_set
      AND replaces_job_id IS NULL
      AND CASE WHEN status = 'Canceled' THEN NOT public.is_discarded(member) ELSE true END
$$;
COMMENT ON FUNCTION members_of IS 'The original job of each file of a set, apart from the last file.';

CREATE OR REPLACE FUNCTION set_of(job export_jobs) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.member_of IS NOT NULL AND job.status <> 'Canceled' THEN
        RETURN job.member_of;
    END IF;
    RETURN (SELECT member_of FROM public.members_of(coalesce(job.member_of, job.replaces_job_id, job.id)) LIMIT 1);
END $$;
COMMENT ON FUNCTION set_of IS
    'The original job of the set to which this job belongs, as a member or as the set''s own job. Null outside a set.';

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
        FROM public.members_of(of_set)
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
COMMENT ON FUNCTION add_member IS 'Creates the job that sends one file of a set.';
REVOKE ALL ON FUNCTION add_member FROM PUBLIC;

CREATE OR REPLACE FUNCTION set_can_be_completed(of_set uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_or((job).status <> 'Completed' AND (job).member_of IS NULL)
            AND NOT public.set_has_ended(of_set)
            AND (NOT bool_or((job).status = 'Failed') OR public.set_given_up_by(of_set) IS NULL)
        FROM public.jobs_of_set(of_set)
    );
END $$;
COMMENT ON FUNCTION set_can_be_completed IS 'True while the last file of a set has not arrived, and still may.';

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
COMMENT ON FUNCTION is_unconfirmed_member IS
    'True if a file has arrived that the partner has neither accepted nor refused, and the last file of its set is '
    'missing or is a refused manifest. A partner who waits for the last file has then processed none of its rows.';
REVOKE ALL ON FUNCTION is_unconfirmed_member FROM PUBLIC;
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
COMMENT ON FUNCTION cancel_part IS
    'Cancels a member with its set, a piece with its run, or a refused file. The caller holds the job''s lock.';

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
COMMENT ON FUNCTION add_version IS 'Records a version unless it is known, and returns its row.';
REVOKE ALL ON FUNCTION add_version FROM PUBLIC;

CREATE OR REPLACE FUNCTION describe_signers(version jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT 'signed by ' || string_agg(name, ', ')
            FROM jsonb_array_elements_text(nullif(version -> 'signed_by', 'null')) AS name);
COMMENT ON FUNCTION describe_signers IS 'Names the signers of a version as a host presents it. Null if it has none.';

CREATE OR REPLACE FUNCTION put_version_in_force(own_host text, own_directory text, occasion text, version jsonb,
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
        PERFORM follow_receiver(own, own);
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
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision'
        )) || coalesce('; ' || signers, ''));
    ELSE
        changes := coalesce(describe_changes(former.description, own.description), 'the files were rearranged');
        PERFORM audit_version(own_host, own.destination_id, 'destination.change', concat_ws('; ', changes, signers));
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
COMMENT ON FUNCTION record_served_version IS
    'Records which version a host serves, and forgets hosts that have ended. False if the destination is not '
    'registered.';
REVOKE ALL ON FUNCTION record_served_version FROM PUBLIC;
GRANT EXECUTE ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
REVOKE ALL ON FUNCTION announce_contradiction FROM PUBLIC;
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
COMMENT ON FUNCTION state_of_file IS 'The state of a file or set, whatever has become of its rows since.';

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
COMMENT ON FUNCTION state_of_delivery IS 'The state of a delivery, which also considers the rows that it owes.';

CREATE OR REPLACE FUNCTION state_needs_person(state text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN state IN (
    'contradicted', 'rows_refused', 'rows_owed', 'unknown', 'failed', 'rejected', 'replacing', 'overdue', 'missing'
);
COMMENT ON FUNCTION state_needs_person IS 'True if a delivery in this state needs attention.';

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := delivery_facts(tenant, key);
BEGIN
    state := state_of_delivery(facts);
    job := facts ->> 'job';
    is_late := facts @> '{"is_late": true}' AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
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
        LEFT JOIN cancellation_requests AS request
            ON request.tenant_id = job.tenant_id AND request.job_id = job.id AND request.is_refusal IS NOT TRUE
        WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key
    );
END $$;
COMMENT ON FUNCTION is_owed IS
    'False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.';
REVOKE ALL ON FUNCTION is_owed FROM PUBLIC;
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
    ORDER BY is_set AND was_released_whole(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND is_set
       AND was_released_whole(disputed)
       AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
    THEN
        RETURN NULL;
    END IF;
    RETURN disputed;
END $$;
COMMENT ON FUNCTION disputed_job IS
    'The job of a delivery whose recorded outcome is contradicted by evidence that no person has dismissed.';
REVOKE ALL ON FUNCTION disputed_job FROM PUBLIC;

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
COMMENT ON FUNCTION leading_job IS
    'The job that shows how far a delivery has come. For a set, that is its first file that has not arrived, unless '
    'the set has ended without that file having failed.';
REVOKE ALL ON FUNCTION leading_job FROM PUBLIC;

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
            WHEN awaits_standing_order(own) IS NOT NULL THEN 'awaits_automatic_retry'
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
COMMENT ON FUNCTION progress_facts IS 'How far the leading job of a delivery has come, given its latest problem.';
REVOKE ALL ON FUNCTION progress_facts FROM PUBLIC;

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
        IF was_released_whole(disputed)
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
COMMENT ON FUNCTION file_facts IS
    'The facts about the file or set of a delivery key, without those about the rows that it owes.';
REVOKE ALL ON FUNCTION file_facts FROM PUBLIC;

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
            SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id))
        ) THEN 'made_up_for'
        ELSE 'none_owed'
    END;
END $$;
COMMENT ON FUNCTION row_facts IS 'What has become of the rows of a delivery that has ended.';
REVOKE ALL ON FUNCTION row_facts FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivery_facts(tenant uuid, key text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := file_facts(tenant, key);
    shown uuid := facts ->> 'job';
    of_file text := state_of_file(facts);
BEGIN
    -- The rows are costly to read, so each fact is read only where it can change the state.
    IF of_file = 'contradicted' THEN
        IF NOT was_released_whole(shown) THEN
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
COMMENT ON FUNCTION delivery_facts IS 'All facts from which the state of a delivery follows.';
REVOKE ALL ON FUNCTION delivery_facts FROM PUBLIC;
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
COMMENT ON FUNCTION contradicted_failures IS
    'The failed jobs of a key whose files have turned out to be at the partner, even if that was dismissed.';
REVOKE ALL ON FUNCTION contradicted_failures FROM PUBLIC;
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
COMMENT ON FUNCTION later_delivery_like IS
    'The key of a delivered job that someone has created after this one, for the same destination and parameters. '
    'That is how a script sends the data again. Only the next thousand jobs are searched.';
REVOKE ALL ON FUNCTION later_delivery_like FROM PUBLIC;
GRANT EXECUTE ON FUNCTION later_delivery_like TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
COMMENT ON FUNCTION open_problem IS 'Opens a problem for the delivery that an event is about, unless one is open.';

CREATE OR REPLACE FUNCTION has_unlabeled_rows(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own_file bigint := labeled_file(job);
BEGIN
    RETURN EXISTS (
        SELECT FROM rows_carried_by(job) AS carried,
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
COMMENT ON FUNCTION has_unlabeled_rows IS
    'True if some rows of a query have labels in a job''s file, and others have none. The builder may then have given '
    'the labels of those to other rows.';
REVOKE ALL ON FUNCTION has_unlabeled_rows FROM PUBLIC;

CREATE OR REPLACE FUNCTION doubt_about_labels(job export_jobs) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    built timestamptz := (SELECT min((SELECT began_at FROM row_batches WHERE id = batch_id)) FROM rows_carried_by(job));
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
COMMENT ON FUNCTION doubt_about_labels IS
    'Why the labels by which the partner has refused rows of a job may point to other rows. NumberedDifferently: the '
    'setting row_numbers was changed after the file was built. PartlyLabeled: see has_unlabeled_rows.';
REVOKE ALL ON FUNCTION doubt_about_labels FROM PUBLIC;

CREATE OR REPLACE FUNCTION was_accepted_by_hand(job uuid) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM public.answer_parts WHERE job_id = job AND grouped_by = 'person' AND file_result = 'accepted'
    );
END;
COMMENT ON FUNCTION was_accepted_by_hand IS
    'True if a person has recorded that the partner accepts a job''s file. Unlike a later answer, that also decides '
    'the rows of which a reader may have missed a refusal.';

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
COMMENT ON FUNCTION refusals_are_written_off IS
    'True if a person has written off everything that the partner''s answers have refused of a job''s file.';
REVOKE ALL ON FUNCTION refusals_are_written_off FROM PUBLIC;
GRANT EXECUTE ON FUNCTION refusals_are_written_off TO waybill_api;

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
                AND coalesce(
                    bool_and(
                        (SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)
                    ),
                    bool_and(batch.send = 'changes')
                        AND (SELECT partner_has_refused(own) FROM export_jobs AS own WHERE id = of_job)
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
    'True if a person has released all rows of a delivered file since the partner last spoke against it, or if '
    'the partner has refused it and each row has a newer version.';
REVOKE ALL ON FUNCTION was_released_whole FROM PUBLIC;

CREATE OR REPLACE VIEW answer_troubles AS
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
COMMENT ON VIEW answer_troubles IS
    'Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which '
    'the partner has not decided within a reader''s period.';
GRANT SELECT ON answer_troubles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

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
WHERE serial_is_held(destination_id)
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
COMMENT ON FUNCTION open_attempts IS
    'Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the '
    'publish fence (or may have, in a database that lost commits) and neither a refusal nor the removal of their '
    'temporary file is confirmed.';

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
COMMENT ON FUNCTION row_verdicts IS
    'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal '
    'always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';

CREATE OR REPLACE VIEW open_concerns AS
SELECT kind, destination_id, job_id, subject,
       CASE kind
           WHEN 'small_export' THEN (
               SELECT CASE size WHEN 0 THEN 'empty' ELSE 'small' END FROM small_exports WHERE job_id = concern.job_id
           )
       END AS why,
       NULL::uuid AS answer_id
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
FROM answer_troubles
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
FROM query_faults()
WHERE is_certain AND (SELECT enabled FROM destinations WHERE id = destination_id)
UNION ALL
SELECT kind, destination_id, NULL, 'last_build', note, NULL
FROM source_notes
WHERE kind <> 'source_in_doubt' AND NOT is_retired(destination_id);
COMMENT ON VIEW open_concerns IS 'Everything that needs a person, apart from the problems of single files.';
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

DROP FUNCTION file_state(uuid,text);
DROP FUNCTION record_changed_rows(uuid,boolean,bigint,boolean);
DROP FUNCTION state_with_rows(uuid,text,text,uuid);
DROP FUNCTION was_numbered_differently(export_jobs);
