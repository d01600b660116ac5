-- Rereading. When a reader or its settings change, the stored answers are read again. The new reading replaces the old
-- one, and a person reviews what differs (`answer_differences`).
--
-- The second reading is collected under a temporary row of `answers`. The parameter `second` is that row, so
-- `second.rereads` is the id of the original answer.

CREATE FUNCTION queue_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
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
COMMENT ON FUNCTION queue_rereading IS
    'Queues a second reading of an answer by adding its temporary row. Does nothing unless a reader has read the '
    'answer and its content is still kept.';

CREATE FUNCTION discard_rereading(of_answer uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM answers WHERE id = of_answer AND rereads IS NOT NULL FOR UPDATE;
    IF FOUND THEN
        PERFORM discard_findings(of_answer);
        DELETE FROM answers WHERE id = of_answer;
    END IF;
END $$;
COMMENT ON FUNCTION discard_rereading IS
    'Deletes the temporary row of a second reading, and any findings that it still has.';
GRANT EXECUTE ON FUNCTION discard_rereading TO waybill_worker;

CREATE FUNCTION identifiers_in(of_answer uuid) RETURNS TABLE (part answer_parts, identifier uuid)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one, left(encode(sha256(convert_to(subject.words, 'UTF8')), 'hex'), 32)::uuid
    FROM answer_parts AS one,
         LATERAL (
             SELECT concat('quote ', quote)
             WHERE quote IS NOT NULL OR named_rows = 0 OR grouped_by IN ('nothing', 'request')
             UNION
             SELECT coalesce(words::text, row_digest::text)
             FROM answer_rows
             WHERE part_id = one.id AND quote IS NULL AND grouped_by NOT IN ('nothing', 'request')
         ) AS subject (words)
    -- Parts that only list records which were not understood, skipped or not reported can never be matched.
    WHERE answer_id = of_answer AND (why_untied IN ('unclear', 'skipped', 'mentioned')) IS NOT TRUE;
END $$;
COMMENT ON FUNCTION identifiers_in IS
    'Returns digests of what each part of an answer refers to: the delivery that it quotes, or else each of its rows. '
    'Parts of two readings correspond if they share such a digest.';

CREATE FUNCTION inherit_matches(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- The reasons for leaving a part unmatched that depend on what was known at the time of the reading (see
    -- doubt_about_match).
    time_bound_reasons CONSTANT text[] := '{fits_several,repeated,after_loss}';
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
        -- concat turns null into an empty string, so that "no job" counts as a value too.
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
      -- What other destinations claim is decided anew.
      AND NOT (part.is_contested OR (earlier.is_contested AND earlier.job_id IS NULL))
      -- If the earlier part is unmatched, its reason decides, and otherwise that of the new part. If both are matched,
      -- the earlier match is kept where the partner quotes an identifier for the delivery.
      AND coalesce(
          earlier.why_untied = ANY (time_bound_reasons), part.why_untied = ANY (time_bound_reasons),
          part.quote IS NOT NULL
      );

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
        FROM identifiers_in(second.id) AS subject
        LEFT JOIN LATERAL (
            SELECT * FROM manual_matches WHERE answer_id = second.rereads AND identifier = subject.identifier LIMIT 1
        ) AS decided ON true
        GROUP BY 1
        HAVING count(job_id) = count(*) AND count(DISTINCT job_id) = 1
    ) AS manual
    WHERE id = matched;
END $$;
COMMENT ON FUNCTION inherit_matches IS
    'Carries matches over from the first reading to the second, where both refer to the same delivery or rows. This '
    'preserves a person''s matches, and also the earlier choice among several jobs, which depended on what was known '
    'then.';

CREATE FUNCTION differences_of(second answers) RETURNS TABLE (job uuid, digest uuid, named_as text[], change jsonb)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' AS $$
DECLARE
    -- In the order of severity, so that `results -> (severity - 1)` turns a severity back into its result.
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
COMMENT ON FUNCTION differences_of IS
    'Compares a second reading with the first. Returns one row for each job whose file has a different result or '
    'counts, and one for each row whose result differs and that either reading names without accepting it. `digest` '
    'and `named_as` identify the row, and `change` has the `kind` (file or row), and what the `earlier` and the '
    '`later` reading say. That is a result for a row, and an object with the result and the counts for a file.';

CREATE FUNCTION record_differences(second answers) RETURNS boolean LANGUAGE plpgsql AS $$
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
        PERFORM cancel_sending_again(changed.job, array_agg(retracted))
        FROM unnest(changed.retracted) AS retracted
        WHERE NOT is_refused_in(counting_parts, retracted)
          -- If another file has the row already, the difference says so (`was_taken_again`), and a person decides.
          AND NOT EXISTS (SELECT FROM active_entries_of_row(retracted))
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
COMMENT ON FUNCTION record_differences IS
    'Stores the differences between a second reading and the first, and requests new verdicts for the affected jobs. '
    'Rows that were marked to be sent again, but are not refused in the second reading, lose that mark. Returns true '
    'if there are differences.';

CREATE FUNCTION replace_parts(second answers) RETURNS void LANGUAGE plpgsql AS $$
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
              <= refusals_written_off_until(job_id)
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
    -- Reduce the written-off parts to their refused rows. The result 'received' decides nothing about the file.
    UPDATE answer_parts AS part
    SET grouped_by = 'written off ' || id, file_result = 'received', file_code = NULL, file_reason = NULL,
        counted_rows = NULL, counted_accepted = NULL, counted_pending = NULL, counted_refused = NULL,
        (named_rows, refusals) = (SELECT count(*), count(*) FROM answer_rows WHERE part_id = part.id)
    WHERE id = ANY (written_off);
    -- Move the new parts to the original answer, numbered after those that were kept.
    last_number := (SELECT coalesce(max(number), 0) FROM answer_parts WHERE answer_id = second.rereads);
    UPDATE answer_parts SET answer_id = second.rereads, number = number + last_number WHERE answer_id = second.id;
    UPDATE answers
    SET rules = second.rules, reader = second.reader, reader_digest = second.reader_digest, notices = NULL,
        text_upload_id = second.text_upload_id
    WHERE id = second.rereads;
END $$;
COMMENT ON FUNCTION replace_parts IS
    'Replaces the parts of an answer with those of its second reading, but keeps the refusals that were written off.';

CREATE FUNCTION replace_reading(second answers) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    first answers;
    differs boolean := false;
BEGIN
    SELECT * INTO first FROM answers WHERE id = second.rereads FOR NO KEY UPDATE;
    -- Lock the destination's ledgers, so that no build takes a row while its result changes.
    PERFORM FROM ledgers WHERE destination_id = first.destination_id ORDER BY id FOR NO KEY UPDATE;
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
                     JOIN ledgers AS ledger ON ledger.id = ledger_id
                     WHERE retired_at IS NULL AND EXISTS (SELECT FROM row_entries WHERE batch_id = batch.id OFFSET 0)
                 )
           )
       )
    THEN
        -- Keep the first reading: the answer's content is gone, or the ledger has lost the rows that it was matched
        -- with.
        NULL;
    ELSIF second.outcome = 'read' THEN
        -- Labels can be resolved only in matched parts, so resolve them again for the parts that inherit a match.
        PERFORM resolve_rows(second.id), inherit_matches(second), resolve_rows(second.id);
        PERFORM remove_placeholders(second.id)
        WHERE EXISTS (SELECT FROM answer_parts WHERE answer_id = second.id AND is_contested);
        differs := record_differences(second);
        PERFORM replace_parts(second);
    -- The changed reader could not read the answer. Report that once for each matched job, and once without a job if
    -- there is none.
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
COMMENT ON FUNCTION replace_reading IS
    'Ends a second reading, which normally replaces the first. If the changed reader could not read the answer, the '
    'first reading still counts, and the failure is stored as a difference. Returns true if there are new differences '
    'for a person to review.';
