-- Protects against a reader that misses a refusal.
--
-- Many answers list only the refused rows, and all others are accepted by default. A refusal that the reader overlooks
-- would then become an acceptance. So the host searches the answer's text for words that the reader has not reported.
-- If such a word is the key or label of a row, that row is "mentioned": it stays undecided, and the answer needs
-- attention.
--
-- Two of the reader's settings accept rows by default: `accepts_unnamed_rows` at once, and `accepts_by_silence` after
-- the reader's period (see silence.sql).

CREATE FUNCTION jobs_accepted_by_default(of_answer uuid) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    reader_rules jsonb := (SELECT rules FROM answers WHERE id = of_answer);
BEGIN
    RETURN ARRAY(
        SELECT job_id
        FROM answer_parts AS part,
             LATERAL (SELECT count(DISTINCT row_digest) FROM answer_rows WHERE part_id = part.id) AS reported
        WHERE answer_id = of_answer AND job_id IS NOT NULL
        GROUP BY job_id
        HAVING NOT bool_or(file_result IS NOT DISTINCT FROM 'refused')
           AND bool_or(
               reader_rules ? 'accepts_by_silence'
               OR coalesce(
                   file_result IN ('accepted', 'partly_accepted'), (reader_rules ->> 'accepts_unnamed_rows')::boolean
               )
           )
           -- No row is accepted by default if the partner names or counts the result of every row.
           AND (
               greatest(sum(reported.count), sum(counted_accepted + refusals))
                   >= (SELECT row_count FROM export_jobs WHERE id = job_id)
           ) IS NOT TRUE
    );
END $$;
COMMENT ON FUNCTION jobs_accepted_by_default IS
    'Returns the jobs for which an answer accepts some rows without naming them, either at once or by later silence.';
GRANT EXECUTE ON FUNCTION jobs_accepted_by_default TO waybill_worker;

CREATE FUNCTION rows_with_identifiers(answer answers, keys uuid[], labels uuid[])
RETURNS TABLE (number bigint, job uuid, batch bigint, row_digest uuid)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    accepted_by_default uuid[] := jobs_accepted_by_default(answer.id);
    matched uuid[] := ARRAY(SELECT job_id FROM answer_parts WHERE answer_id = answer.id AND job_id IS NOT NULL);
    -- Silence also accepts the files about which the reader has reported nothing at all.
    silent_since timestamptz := CASE
        WHEN answer.rules ? 'accepts_by_silence'
            THEN answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8)
    END;
BEGIN
    RETURN QUERY
    WITH occurrence AS MATERIALIZED (
        SELECT wanted.number, found.*
        FROM unnest(keys, labels) WITH ORDINALITY AS wanted (key, label, number),
             LATERAL (
                 SELECT batch_id, position, NULL::bigint AS file, one.key
                 FROM entries_of_row(wanted.key) AS one
                 UNION ALL
                 SELECT batch_id, position, file, NULL
                 FROM uses_of_label(wanted.label)
             ) AS found
    ),
    candidate AS MATERIALIZED (
        SELECT row_batch.id AS batch_id, (one.job).id, file_hash_prefix(one.job) AS file, one.positions,
               (one.job).publish_intended_at AS sent_at
        FROM row_batches AS row_batch, jobs_with_batch(row_batch) AS one
        WHERE row_batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM occurrence))
          AND (
              (one.job).id = ANY (accepted_by_default)
              OR (
                  (one.job).id <> ALL (matched)
                  AND (one.job).publish_intended_at BETWEEN silent_since AND answer.listed_at
                  AND may_have_arrived(one.job)
              )
          )
    ),
    sent AS MATERIALIZED (
        SELECT occurrence.number, candidate.id, candidate.sent_at, occurrence.batch_id, occurrence.position,
               occurrence.key
        FROM occurrence
        JOIN candidate
            ON candidate.batch_id = occurrence.batch_id
                AND occurrence.position <@ candidate.positions
                AND coalesce(occurrence.file = candidate.file, true)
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
    -- If a row was in several files, prefer one that the answer is matched to, and then the latest.
    SELECT DISTINCT ON (keyed.number, key) keyed.number, id, batch_id, key
    FROM keyed
    WHERE id IS NOT NULL AND key IS NOT NULL
    ORDER BY keyed.number, key, id = ANY (accepted_by_default) DESC, sent_at DESC;
END $$;
COMMENT ON FUNCTION rows_with_identifiers IS
    'Finds the rows that some words identify, in the files that an answer would accept by default. `keys` and `labels` '
    'have each word''s digest as a row key and as a label. `number` is the word''s index in those arrays, from 1.';

CREATE FUNCTION rows_with_findings(of_answer uuid, job export_jobs) RETURNS SETOF uuid LANGUAGE plpgsql STABLE AS $$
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
COMMENT ON FUNCTION rows_with_findings IS
    'Returns the digests of the rows that an answer''s findings name for a job. For a label, it also returns the key '
    'digests of the rows that have the label.';

CREATE FUNCTION leave_undecided(answer answers, of_job uuid, keys uuid[], found_words text[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    -- A later answer may repeat a row that an earlier one has decided.
    earlier bigint[] := ARRAY(SELECT (part).id FROM parts_of_job(of_job) WHERE listed_at < answer.listed_at);
    parts bigint[];
    last_number integer;
BEGIN
    SELECT array_agg(key ORDER BY length(word), word), array_agg(word ORDER BY length(word), word)
    INTO keys, found_words
    FROM unnest(keys, found_words) AS one (key, word)
    WHERE NOT EXISTS (SELECT FROM findings_about(key) WHERE result <> 'received' AND part_id = ANY (earlier) OFFSET 0);
    IF keys IS NULL THEN
        RETURN 0;
    END IF;
    -- The rows go into two parts. The part that is matched to the job, if there is one, keeps them undecided. A second,
    -- unmatched part makes the answer need attention.
    parts := ARRAY(SELECT id FROM answer_parts WHERE answer_id = answer.id AND job_id = of_job ORDER BY number LIMIT 1);
    parts := parts || find_or_add_part(answer.id, 'mentioned ' || of_job, ARRAY[of_job], NULL, 'mentioned');
    last_number := greatest(
        0,
        (SELECT max(number) FROM answer_rows WHERE part_id = parts[1]),
        (SELECT max(number) FROM answer_notices WHERE part_id = parts[1])
    );
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words)
    SELECT part, last_number + ordinal, false, key, 'received', 'mentioned without a result', ARRAY[word]
    FROM unnest(parts) AS part, unnest(keys, found_words) WITH ORDINALITY AS one (key, word, ordinal);
    UPDATE answer_parts SET named_rows = named_rows + cardinality(keys) WHERE id = ANY (parts);
    RETURN cardinality(keys);
END $$;
COMMENT ON FUNCTION leave_undecided IS
    'Records that an answer mentions rows of a job without a result. `keys` has their digests, and `found_words` the '
    'words that were found in the text. Skips rows that an earlier answer has decided, and returns the number of the '
    'others.';

CREATE FUNCTION note_mentions(
    of_answer uuid, token uuid, words text[], keys uuid[], labels uuid[], are_certain boolean[], searched_bytes bigint,
    all_bytes bigint
) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    answer answers;
    in_text record;
    job export_jobs;
    unreported record;
    undecided bigint := 0;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    FOR in_text IN
        SELECT identified.job, array_agg(DISTINCT batch) AS batches, array_agg(row_digest) AS digests,
               array_agg(CASE WHEN is_certain THEN word END) AS certain_words
        FROM rows_with_identifiers(answer, keys, labels) AS identified
        -- A full join cannot be planned as a nested loop, which would scan one list again for each item of the other.
        FULL JOIN unnest(words, are_certain) WITH ORDINALITY AS one (word, is_certain, number) USING (number)
        GROUP BY identified.job
        HAVING bool_or(is_certain AND identified.job IS NOT NULL)
        ORDER BY identified.job
    LOOP
        SELECT * INTO job FROM export_jobs WHERE id = in_text.job;
        -- Compare three lists of rows by grouping them: those in the text, those with findings, and those in the file.
        SELECT count(*) AS in_file, count(*) FILTER (WHERE is_mentioned) AS mentioned,
               array_agg(digest) FILTER (WHERE word IS NOT NULL) AS digests,
               array_agg(word) FILTER (WHERE word IS NOT NULL) AS certain_words
        INTO unreported
        FROM (
            SELECT digest, bool_or(list = 'text') AS is_mentioned, min(word) AS word
            FROM (
                SELECT 'text' AS list, * FROM unnest(in_text.digests, in_text.certain_words) AS one (digest, word)
                UNION ALL
                SELECT 'findings', rows_with_findings(of_answer, job), NULL
                UNION ALL
                SELECT 'file', entry.key, NULL
                FROM rows_in_file_of(job) AS one
                JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                WHERE one.batch_id = ANY (in_text.batches)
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
COMMENT ON FUNCTION note_mentions IS
    'Takes the words of an answer that its reader has not reported, leaves the rows that they identify undecided, and '
    'returns how many those are. `keys` and `labels` have the words'' digests. A word leaves a row undecided only if '
    '`are_certain` is true for it. The others only help to recognize an answer that lists every row. The words come '
    'from the first `searched_bytes` of a text of `all_bytes`. It does nothing unless `token` is that of the reading '
    'in progress (see reading.sql).';
GRANT EXECUTE ON FUNCTION note_mentions TO waybill_worker;
