-- The readers of a destination, and the answers that each of them still expects. A destination can have several
-- readers, such as one for status reports and one for returns. Each expects its own answer to a file, within its own
-- period.
--
-- The readers' settings are in `destinations.rules`: the first under `answers`, and the rest under `answers.others`. An
-- answer stores the settings of its reader in `answers.rules`. A round is one poll of a destination for answers.

CREATE FUNCTION answer_readers_in(rules jsonb) RETURNS SETOF jsonb LANGUAGE sql IMMUTABLE ROWS 2 BEGIN ATOMIC
    SELECT jsonb_array_elements(
        jsonb_build_array((rules -> 'answers') - 'others') || coalesce(rules #> '{answers,others}', '[]')
    )
    WHERE rules ? 'answers';
END;
COMMENT ON FUNCTION answer_readers_in IS 'Returns the rules of each reader in a destination''s rules, in order.';
GRANT EXECUTE ON FUNCTION answer_readers_in TO PUBLIC;

CREATE FUNCTION reader_key(reader jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (reader ->> 'reader') || ' ' || (reader ->> 'name') || coalesce(' ' || (reader ->> 'twin'), '');
COMMENT ON FUNCTION reader_key IS
    'Identifies a reader within its destination by its plugin and its file name pattern, regardless of its order and '
    'other settings. `twin` distinguishes readers that share both. Null for the rules of an answer that a person has '
    'recorded.';
GRANT EXECUTE ON FUNCTION reader_key TO PUBLIC;

CREATE FUNCTION active_readers(destination uuid)
RETURNS TABLE (keys text[], period interval, every interval, is_silent boolean, is_alone boolean, must_decide boolean,
               added_at timestamptz, began_at timestamptz, silent_for tstzmultirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT public.reader_key(reader) || known.former_keys, make_interval(secs => (reader ->> 'period_seconds')::float8),
           make_interval(secs => (reader ->> 'every_seconds')::float8), reader ? 'accepts_by_silence',
           count(*) OVER () = 1,
           row_number() OVER (
               ORDER BY reader ? 'accepts_by_silence', reader -> 'period_seconds' DESC, ordinal DESC
           ) = 1,
           known.added_at,
           coalesce(
               known.added_at,
               (SELECT folder.began_at FROM public.answer_folders AS folder WHERE destination_id = destination),
               statement_timestamp()
           ),
           coalesce(known.silent_for, '{}')
    FROM public.answer_readers_in(
        (SELECT rules FROM public.destinations WHERE id = destination)
    ) WITH ORDINALITY AS configured (reader, ordinal)
    LEFT JOIN public.answer_readers AS known
        ON known.destination_id = destination AND known.key = public.reader_key(reader);
END $$;
COMMENT ON FUNCTION active_readers IS
    'Returns the readers of a destination''s active version. `keys` has the reader''s current key, followed by its '
    'former ones. `every` is its polling interval. `is_silent`: it treats silence as acceptance. `must_decide` is true '
    'for the one reader whose answer must accept or refuse the file: the one with the longest period, preferring those '
    'that expect an answer. For the others, "received" is enough. `is_alone`: it is the only reader. `added_at` is set '
    'if it was added beside existing readers, and `began_at` is that time, or else when polling began. `silent_for` '
    'has the sending times of the files for which silence counts as acceptance (see silence.sql).';
GRANT EXECUTE ON FUNCTION active_readers TO PUBLIC;

CREATE FUNCTION sync_readers() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    old_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(OLD.rules) AS one);
    new_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(NEW.rules) AS one);
    gone jsonb[] := ARRAY(SELECT one FROM answer_readers_in(OLD.rules) AS one WHERE reader_key(one) <> ALL (new_keys));
    has_added boolean := false;
    new_reader jsonb;
    former jsonb;
BEGIN
    -- Go through the readers with a new key. Those that have the plugin of a removed reader come first, so that no
    -- other is taken for its successor. A destination's first readers need no row.
    FOR new_reader IN
        SELECT one FROM answer_readers_in(NEW.rules) AS one WHERE old_keys <> '{}' AND reader_key(one) <> ALL (old_keys)
        ORDER BY EXISTS (SELECT FROM unnest(gone) AS other WHERE other -> 'reader' = one -> 'reader') DESC
    LOOP
        -- A reader whose pattern or plugin was corrected gets a new key, but is still the same reader. Find its former
        -- self among the removed ones.
        former := (
            SELECT one
            FROM unnest(gone) AS one
            WHERE one -> 'reader' = new_reader -> 'reader'
               OR one -> 'name' = new_reader -> 'name'
               OR cardinality(new_keys) = 1
            ORDER BY one -> 'reader' = new_reader -> 'reader' DESC LIMIT 1
        );
        gone := array_remove(gone, former);
        has_added := has_added OR former IS NULL;
        -- `silent_for` is not carried over, because the reader may have been reading the wrong files.
        INSERT INTO answer_readers (destination_id, key, former_keys, added_at)
        SELECT NEW.id, reader_key(new_reader), array_remove(reader_key(former) || known.former_keys, NULL),
               CASE WHEN former IS NULL THEN clock_timestamp() ELSE known.added_at END
        FROM (SELECT) AS always
        LEFT JOIN answer_readers AS known ON known.destination_id = NEW.id AND known.key = reader_key(former)
        ON CONFLICT DO NOTHING;
    END LOOP;
    DELETE FROM answer_readers WHERE destination_id = NEW.id AND key <> ALL (new_keys);
    -- Due times may have changed, so mark_overdue_answers must start again from the beginning.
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
          -- Without a digest, the reader had failed, and the file was taken for another destination's.
          (outcome = 'other_kind' AND (cardinality(new_keys) > 1 OR reader_digest IS NULL))
          OR (has_added AND outcome = 'unreadable' AND dismissed_by <> 'Waybill')
      )
      -- Leave out those that a person has replaced with a readable answer.
      AND id NOT IN (
          SELECT stands_for FROM answers WHERE destination_id = NEW.id AND outcome = 'read' AND stands_for IS NOT NULL
      )
      AND EXISTS (SELECT FROM uploads WHERE uploads.id = upload_id AND removed_at IS NULL);
    -- The change may have stopped the download of other programs' files.
    UPDATE answers
    SET vanished_when_read = false
    WHERE destination_id = NEW.id
      AND vanished_when_read
      AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}';
    PERFORM queue_rereading(id)
    FROM answers
    WHERE destination_id = NEW.id
      AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND new_keys <> '{}';
    RETURN NULL;
END $$;
COMMENT ON FUNCTION sync_readers IS
    'Updates `answer_readers` after a change of a destination''s readers, noting when a reader was added, and has the '
    'stored answers read again.';

CREATE TRIGGER follow_readers AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (OLD.rules -> 'answers' IS DISTINCT FROM NEW.rules -> 'answers') EXECUTE FUNCTION sync_readers();

CREATE FUNCTION answer_waits(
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
               -- Nor to a file that the partner has lost. The first test spares most files the second.
               WHEN (verdict.result IS DISTINCT FROM 'accepted' OR NOT reader.is_alone)
                   AND NOT (reader.is_silent AND coalesce(verdict.pending_rows, 0) = 0)
                   AND (SELECT is_given_up_as_lost(one) FROM export_jobs AS one WHERE id = sent.id) THEN false
               -- A reader that accepts by silence expects an answer only for rows that were reported as pending.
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
        -- Each sent file has exactly one identifier of the kind 'key'.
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
COMMENT ON FUNCTION answer_waits IS
    'Returns one row for each reader and sent file, which says whether the reader still lacks its answer to the file. '
    'It covers the job `of_job`, or, if that is null, each file whose period ends between `ends_after` and '
    '`ends_before`. The other columns are the job, the time of its cutoff 2, and the reader''s values from '
    'active_readers.';
GRANT EXECUTE ON FUNCTION answer_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE VIEW answer_concerns AS
SELECT 'answer_needs_person' AS kind, destination_id, NULL::uuid AS job_id, name AS subject, id AS answer_id
FROM answers
WHERE needs_person
UNION ALL
SELECT 'answers_not_fetched', destination_id, NULL, problem, NULL
FROM answer_folders
JOIN destinations ON destinations.id = destination_id
WHERE problem IS NOT NULL AND rules ? 'answers'
UNION ALL
SELECT DISTINCT 'other_files_taken', destination_id, NULL::uuid, coalesce(substring(rules ->> 'name', '.*/'), './'),
       NULL::uuid
FROM answers
WHERE vanished_when_read AND outcome = 'other_kind' AND listed_at > statement_timestamp() - interval '7 days'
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
    'fetched, folders in which a download has removed a file that is no answer, and delivered files on which the '
    'partner has not decided within a reader''s period. The last two are listed for a week.';
GRANT SELECT ON answer_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
