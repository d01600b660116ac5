-- Divides a file between the destinations that read its folder (see shared_folders.sql).
--
-- Each part stays only in the copy that it fits best. What fits several destinations is contested, and counts for none
-- until a person matches it. Rows are contested one by one, because a report may refuse some rows of each destination.

CREATE FUNCTION strength_of_match(answer answers, part answer_parts) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE
        WHEN part.job_id IS NULL AND part.fitting_jobs = '{}'
            THEN CASE WHEN part.functional_group = answer.rules ->> 'functional_group' THEN 1 ELSE 0 END
        WHEN part.why_untied = 'other_amount' THEN 2
        -- Counters of two destinations meet sooner or later. But a late refusal is possible, so it is never outranked.
        WHEN part.refusals = 0
            AND coalesce(part.counted_refused, 0) = 0
            AND severity(part.file_result) <= severity('accepted')
            AND (
                SELECT bool_and(
                    (SELECT publish_intended_at FROM export_jobs WHERE id = job)
                        < answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8)
                    AND EXISTS (SELECT FROM job_answers WHERE job_id = job AND result <> 'received')
                )
                FROM unnest(part.fitting_jobs) AS job
            )
            THEN 2
        ELSE 3
    END;
END $$;
COMMENT ON FUNCTION strength_of_match IS
    'Says how well a part fits its own destination. If it fits no job, that is 1 for the destination''s functional '
    'group, and otherwise 0. It is 2 for a return with another amount, or if the part only accepts a file that was '
    'decided before the reader''s period. Any other fit is 3.';

CREATE FUNCTION identifiers_of_part(part answer_parts, with_rows boolean)
RETURNS TABLE (finding integer, identifier text, code text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT NULL::integer, 'delivery ' || regexp_replace((part).quote, '^0+(?=[0-9]+$)', ''), NULL
    WHERE (part).quote IS NOT NULL
    UNION ALL
    -- A reader restores the hyphens of a UUID only if its own ledger has that key.
    SELECT number, 'row ' || replace(array_to_string(words, ' '), '-', ''), answer_rows.code
    FROM public.answer_rows
    WHERE with_rows AND part_id = (part).id AND words IS NOT NULL AND answer_rows.code <> 'fits another destination';
END;
COMMENT ON FUNCTION identifiers_of_part IS
    'Returns what a part names, in a form that is the same in every copy of its file: its delivery, and with '
    '`with_rows` each row with the number and the result code of its finding.';

CREATE FUNCTION remove_findings(of_part bigint, numbers integer[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF numbers IS NULL OR cardinality(numbers) = (SELECT named_rows FROM answer_parts WHERE id = of_part) THEN
        DELETE FROM answer_rows WHERE part_id = of_part;
        DELETE FROM answer_parts WHERE id = of_part;
        RETURN;
    END IF;
    FOR place IN 1..cardinality(numbers) LOOP
        DELETE FROM answer_rows WHERE part_id = of_part AND number = numbers[place];
        DELETE FROM answer_notices WHERE part_id = of_part AND number = numbers[place];
    END LOOP;
    UPDATE answer_parts
    SET (named_rows, refusals)
        = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = of_part)
    WHERE id = of_part;
END $$;
COMMENT ON FUNCTION remove_findings IS
    'Removes the findings with these numbers from a part, and the part itself if they are all that it has or if '
    '`numbers` is null.';

CREATE FUNCTION contest(of_part bigint, numbers integer[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    part answer_parts := (SELECT one FROM answer_parts AS one WHERE id = of_part);
    place integer;
    reported answer_rows;
    own_part bigint;
BEGIN
    IF part.job_id IS NULL THEN
        RETURN;
    ELSIF part.quote IS NOT NULL THEN
        UPDATE answer_parts
        SET job_id = NULL, tied_by = NULL, why_untied = 'fits_several', is_contested = true
        WHERE id = of_part;
        -- A mere receipt, such as X12's TA1, decides nothing, so nobody need find out whose it is.
        DELETE FROM answer_parts
        WHERE id = of_part
          AND (file_result, named_rows) = ('received', 0)
          AND num_nonnulls(counted_rows, counted_accepted, counted_refused) = 0
          AND NOT EXISTS (SELECT FROM answer_notices WHERE part_id = of_part);
        RETURN;
    END IF;
    FOREACH place IN ARRAY coalesce(numbers, ARRAY(SELECT number FROM answer_rows WHERE part_id = of_part)) LOOP
        UPDATE answer_rows AS kept
        SET result = 'received', code = 'fits another destination', reason = NULL
        FROM (SELECT * FROM answer_rows WHERE part_id = of_part AND number = place OFFSET 0) AS before
        WHERE kept.part_id = of_part AND kept.number = place AND before.code <> 'fits another destination'
        RETURNING before.* INTO reported;
        CONTINUE WHEN NOT FOUND;
        own_part := find_or_add_part(
            part.answer_id,
            concat('contested ', of_part, CASE WHEN reported.result <> 'accepted' THEN ' ' || place END),
            ARRAY[part.job_id], NULL, 'fits_several'
        );
        reported.part_id := own_part;
        INSERT INTO answer_rows SELECT reported.*;
        UPDATE answer_notices SET part_id = own_part WHERE part_id = of_part AND number = place;
    END LOOP;
    UPDATE answer_parts
    SET is_contested = id <> of_part,
        (named_rows, refusals) = (
            SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = answer_parts.id
        )
    WHERE answer_id = part.answer_id AND (id = of_part OR (grouped_by || ' ') ^@ concat('contested ', of_part, ' '));
    -- If every row is contested, nothing shows that the answer is about this job.
    PERFORM remove_findings(of_part, NULL)
    WHERE NOT EXISTS (SELECT FROM answer_rows WHERE part_id = of_part AND code <> 'fits another destination');
END $$;
COMMENT ON FUNCTION contest IS
    'Leaves a matched part to a person, because it may be about another destination. If it names no delivery, only the '
    'rows with these `numbers` (or all) are affected. Each gets a part of its own, except that acceptances share one. '
    'A placeholder with the code ''fits another destination'' keeps the row from being accepted as an unnamed one.';

CREATE FUNCTION remove_placeholders(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM remove_findings(part.id, ended.numbers)
    FROM answer_parts AS part,
         LATERAL (
             SELECT array_agg(number) AS numbers
             FROM (
                 SELECT number FROM answer_rows WHERE part_id = part.id AND code = 'fits another destination'
                 EXCEPT
                 SELECT open.number
                 FROM answer_parts AS other,
                      LATERAL (SELECT number FROM answer_rows WHERE part_id = other.id OFFSET 0) AS open
                 WHERE other.answer_id = of_answer
                   AND other.is_contested
                   AND other.job_id IS NULL
                   AND (SELECT rules @> '{"accepts_unnamed_rows": true}' FROM answers WHERE id = of_answer)
             ) AS unneeded
         ) AS ended
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND NOT is_contested AND ended.numbers IS NOT NULL;
END $$;
COMMENT ON FUNCTION remove_placeholders IS
    'Removes the placeholders of the rows that are no longer contested, and all if the reader accepts no unnamed row.';

CREATE FUNCTION contest_for_silent_rivals(answer answers, copies uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    -- An unrecognized file is in another format, unless the two readers are of one kind.
    failed uuid[] := ARRAY(
        SELECT destination_id
        FROM answers, coalesce(pending_end ->> 'outcome', outcome) AS ended_as
        WHERE id = ANY (copies)
          AND (ended_as = 'unreadable' OR (ended_as <> 'read' AND reader_digest IS NULL AND reader = answer.reader))
    );
    absent uuid[] := ARRAY(SELECT jsonb_array_elements_text(answer.pending_end -> 'absent')::uuid);
    part answer_parts;
BEGIN
    FOR part IN SELECT * FROM answer_parts WHERE answer_id = answer.id AND job_id IS NOT NULL LOOP
        PERFORM contest(part.id, NULL)
        WHERE EXISTS (
            SELECT FROM unnest(failed || absent) AS rival,
                   LATERAL (SELECT rules -> 'answers' AS reader FROM destinations WHERE id = rival OFFSET 0) AS its,
                   LATERAL (
                       SELECT authorized_at
                       FROM quotes
                       WHERE (destination_id, kind, quote)
                           = (rival, part.tied_by, regexp_replace(part.quote, '^0+(?=[0-9]+$)', ''))
                       UNION ALL
                       -- Whether a destination with a failed reader has sent these rows is unknown.
                       SELECT max(authorized_at)
                       FROM quotes
                       WHERE part.quote IS NULL
                         AND part.refusals > 0
                         AND rival = ANY (failed)
                         AND reader ->> 'query' IS NOT NULL
                         AND (destination_id, kind) = (rival, 'key')
                   ) AS sent
            WHERE (part.functional_group = reader ->> 'functional_group') IS NOT FALSE
              AND authorized_at < answer.listed_at
              AND (
                  part.refusals > 0
                  OR severity(part.file_result) > severity('accepted')
                  OR authorized_at > answer.listed_at - make_interval(secs => (reader ->> 'period_seconds')::float8)
              )
        );
        PERFORM contest(part.id, array_agg(number))
        FROM answer_rows
        WHERE absent <> '{}' AND part_id = part.id AND fits_absent_rival AND part.quote IS NULL
        HAVING count(*) > 0;
    END LOOP;
END $$;
COMMENT ON FUNCTION contest_for_silent_rivals IS
    'Contests the parts that may be about a destination which cannot say so itself. Either its reader has failed on '
    'its copy, or it is absent: no host serves it, or a person has added the answer only here.';

CREATE FUNCTION divide_parts(copies uuid[], undecided uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET work_mem = '32MB' AS $$
DECLARE
    compared record;
BEGIN
    FOR compared IN
        WITH part AS MATERIALIZED (
            SELECT own.one, tenant_id, reader, strength_of_match(answer, own.one) AS strength,
                   (answer).outcome IS NOT NULL AND (own.one).job_id IS NOT NULL AS is_counted
            FROM unnest(copies) AS wanted,
                 LATERAL (SELECT answer, tenant_id, reader FROM answers AS answer WHERE id = wanted OFFSET 0) AS copy,
                 LATERAL (
                     SELECT one
                     FROM answer_parts AS one
                     WHERE answer_id = wanted AND (why_untied IN ('unclear', 'mentioned')) IS NOT TRUE
                     OFFSET 0
                 ) AS own
        ),
        -- The rivals for an identifier are the parts that name it and fit a job.
        named AS (
            SELECT (one).id, (one).answer_id, (one).quote, (one).functional_group, (one).tied_by, tenant_id, reader,
                   strength, is_counted, finding, code,
                   jsonb_agg(
                       jsonb_build_object(
                           'answer_id', (one).answer_id, 'quote', (one).quote, 'tied_by', (one).tied_by,
                           'functional_group', (one).functional_group, 'tenant_id', tenant_id, 'reader', reader,
                           'strength', strength, 'code', code
                       )
                   ) FILTER (WHERE strength > 0) OVER (PARTITION BY identifier) AS rivals
            FROM part, identifiers_of_part(one, EXISTS (SELECT FROM part AS other WHERE (other.one).quote IS NULL))
        ),
        contested AS (
            SELECT named.id, finding, named.strength, best.strength AS best
            FROM named, LATERAL (
                -- A person's match decides for the other destinations of the same tenant.
                SELECT max(
                    CASE WHEN rival.tied_by = 'person' AND rival.tenant_id = named.tenant_id THEN 4
                         ELSE rival.strength END
                ) AS strength
                FROM jsonb_to_recordset(rivals) AS rival (
                    answer_id uuid, quote text, tied_by text, functional_group text, tenant_id uuid, reader text,
                    strength integer, code text
                )
                WHERE rival.answer_id <> named.answer_id
                  -- A report may have a line for each destination's row, and a person matches one line at a time.
                  AND (rival.tied_by = 'person' AND rival.code <> named.code) IS NOT TRUE
                  AND CASE
                      -- Rows matter only where a reader names no delivery.
                      WHEN finding IS NOT NULL THEN rival.quote IS NULL OR named.quote IS NULL
                      ELSE rival.reader <> named.reader
                          OR rival.functional_group IS NOT DISTINCT FROM named.functional_group
                  END
            ) AS best
            WHERE named.answer_id = ANY (undecided) AND NOT is_counted
        )
        SELECT id, bool_or(best > strength AND finding IS NULL) AS is_others, bool_or(best = strength) AS fits_several,
               array_agg(finding) FILTER (WHERE best > strength AND finding IS NOT NULL) AS rows_of_others,
               array_agg(finding) FILTER (WHERE best = strength) AS contested_rows
        FROM contested
        WHERE best >= strength
        GROUP BY id
    LOOP
        IF compared.is_others OR compared.rows_of_others IS NOT NULL THEN
            PERFORM remove_findings(compared.id, CASE WHEN NOT compared.is_others THEN compared.rows_of_others END);
        END IF;
        PERFORM contest(compared.id, compared.contested_rows) WHERE compared.fits_several;
    END LOOP;
END $$;
COMMENT ON FUNCTION divide_parts IS
    'Compares the parts of all `copies` of a file, and changes those of the `undecided` copies. What fits another '
    'destination better is removed, and a part that fits another just as well is left to a person. A match that '
    'already counts is never changed.';

CREATE FUNCTION divide_answer(copies uuid[], undecided uuid[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    takers uuid[];
BEGIN
    PERFORM divide_parts(copies, undecided);
    PERFORM contest_for_silent_rivals(answers, copies) FROM answers WHERE id = ANY (undecided);
    PERFORM remove_placeholders(one) FROM unnest(undecided) AS one;
    takers := ARRAY(SELECT DISTINCT answer_id FROM answer_parts WHERE answer_id = ANY (copies) AND job_id IS NOT NULL);
    -- What names nothing belongs to the destinations that the rest of the file is about.
    DELETE FROM answer_parts
    WHERE answer_id = ANY (undecided)
      AND why_untied = 'names_nothing'
      AND named_rows = 0
      AND takers <> '{}'
      AND answer_id <> ALL (takers);
    -- A file that one destination cannot read is not its concern if another has matched all of it. That does not hold
    -- for a reader of returns, which skips other people's entries.
    UPDATE answers
    SET pending_end = '{"outcome": "other_kind"}'
    WHERE id = ANY (undecided)
      AND pending_end ->> 'outcome' = 'unrecognized'
      AND EXISTS (
          SELECT FROM answers AS taker
          WHERE taker.id = ANY (takers)
            AND NOT taker.rules ? 'reads_returns'
            AND NOT EXISTS (SELECT FROM answer_parts WHERE answer_id = taker.id AND job_id IS NULL)
      );
END $$;
COMMENT ON FUNCTION divide_answer IS
    'Decides which destination each part of a file belongs to. `copies` are the copies that have been read, and '
    '`undecided` are those of them that do not count yet. The outcome unrecognized means that the reader has failed '
    'without any finding, and that the text has none of the destination''s identifiers.';

CREATE FUNCTION same_part_at(destination uuid, of_part bigint) RETURNS answer_parts
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
DECLARE
    own answer_parts := (SELECT one FROM answer_parts AS one WHERE id = of_part);
    named jsonb := (SELECT jsonb_object_agg(ARRAY[identifier, code]::text, true) FROM identifiers_of_part(own, true));
BEGIN
    RETURN (
        SELECT other
        FROM other_copies(own.answer_id)
        JOIN answer_parts AS other ON other.answer_id = (copy).id
        WHERE (copy).destination_id = destination
          AND other.job_id IS NULL
          AND (other.functional_group = own.functional_group) IS NOT FALSE
          AND EXISTS (
              SELECT FROM identifiers_of_part(other, own.quote IS NULL OR other.quote IS NULL)
              WHERE named ? ARRAY[identifier, code]::text
          )
        ORDER BY other.functional_group IS DISTINCT FROM own.functional_group, other.number LIMIT 1
    );
END $$;
COMMENT ON FUNCTION same_part_at IS
    'Returns the unmatched part that names the same delivery or rows in another destination''s copy of the file.';

CREATE FUNCTION apply_match_to_copies(answer answers) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    others uuid[] := ARRAY(
        SELECT (copy).id
        FROM other_copies(answer.id)
        WHERE (copy).tenant_id = answer.tenant_id AND (copy).outcome = 'read' AND (copy).needs_person
    );
BEGIN
    IF others <> '{}' THEN
        PERFORM divide_parts(answer.id || others, others);
        PERFORM remove_placeholders(other), refresh_answer_status(other) FROM unnest(others) AS other;
    END IF;
END $$;
COMMENT ON FUNCTION apply_match_to_copies IS
    'After a person has matched a part, removes it from the other copies of the same tenant. Another tenant decides '
    'for itself.';
