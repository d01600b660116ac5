-- A changed reader reads the kept answers again. The new reading replaces the old one, and a person sees what differs.

CREATE FUNCTION queue_rereading(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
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
    'Adds the row that holds a second reading of an answer, if a reader has read it and its content is kept.';

CREATE FUNCTION discard_rereading(of_answer uuid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM answers WHERE id = of_answer AND rereads IS NOT NULL FOR UPDATE;
    IF FOUND THEN
        PERFORM discard_findings(of_answer);
        DELETE FROM answers WHERE id = of_answer;
    END IF;
END $$;
COMMENT ON FUNCTION discard_rereading IS 'Removes the row of a second reading, with the findings that it still has.';
GRANT EXECUTE ON FUNCTION discard_rereading TO waybill_worker;

CREATE FUNCTION identifiers_in(of_answer uuid) RETURNS TABLE (part answer_parts, identifier uuid)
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

CREATE FUNCTION inherit_matches(second answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    choices CONSTANT text[] := '{fits_several,repeated,after_loss}';
BEGIN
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
COMMENT ON FUNCTION inherit_matches IS
    'Where both readings name the same thing, a person''s match stands. So does the earlier choice among jobs, which '
    'depended on what was known then.';

CREATE FUNCTION differences_of(second answers) RETURNS TABLE (job uuid, digest uuid, named_as text[], change jsonb)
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
             ) AS said
        GROUP BY job_id, row_digest
        HAVING bool_or(result <> 'accepted')
    )
    SELECT job_id, row_digest, words, jsonb_build_object('kind', kind, 'earlier', earlier, 'later', later)
    FROM compared
    WHERE earlier IS DISTINCT FROM later AND (job_id IS NOT NULL OR later IS NOT NULL)
    ORDER BY job_id, words NULLS FIRST;
END $$;
COMMENT ON FUNCTION differences_of IS
    'Compares a second reading with the first, for each job and for each row that one of them does not accept.';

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
COMMENT ON FUNCTION record_differences IS
    'Stores the differences of a second reading, and takes back the releases of rows that it no longer refuses. True '
    'if there are any.';

CREATE FUNCTION replace_parts(second answers) RETURNS void LANGUAGE plpgsql AS $$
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
COMMENT ON FUNCTION replace_parts IS 'Gives an answer the parts of its second reading.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION replace_reading(second answers) RETURNS boolean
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
COMMENT ON FUNCTION replace_reading IS
    'Ends a second reading. If the reader has failed, the first one keeps counting. True if a person has new '
    'differences to see.';
