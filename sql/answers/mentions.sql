-- A reader may miss a refusal. So a row that an answer mentions, and that its reader has not reported, is not accepted
-- together with the rows that the answer leaves out.

CREATE FUNCTION jobs_accepted_by_default(of_answer uuid) RETURNS uuid[]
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
GRANT EXECUTE ON FUNCTION jobs_accepted_by_default TO waybill_worker;

CREATE FUNCTION rows_with_identifiers(answer answers, keys uuid[], labels uuid[])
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
COMMENT ON FUNCTION rows_with_identifiers IS
    'For each word, by its place from 1, the rows that have it as their key or label, in the files that an answer '
    'would accept by default.';

CREATE FUNCTION rows_with_findings(of_answer uuid, job export_jobs) RETURNS SETOF uuid LANGUAGE plpgsql STABLE AS $$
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

CREATE FUNCTION leave_undecided(answer answers, of_job uuid, keys uuid[], quoted text[]) RETURNS bigint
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

CREATE FUNCTION note_mentions(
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
COMMENT ON FUNCTION note_mentions IS
    'Leaves the rows undecided that some unreported words of an answer name for certain, and counts them. The words '
    'come from the first searched_bytes of its text.';
GRANT EXECUTE ON FUNCTION note_mentions TO waybill_worker;
