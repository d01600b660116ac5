-- Answer folders that several destinations read. A folder belongs to the partner's account, so a file in it may be
-- about any of them.
--
-- Each destination gets a copy of the file, which is a row of `answers`, and reads it with its own reader and keys.
-- No copy counts until all are read. Each part then stays only in the copy that it fits, and a part that fits several
-- destinations is left to a person. A copy only ever refers to the jobs of its own destination.
--
-- A destination's root, in its readers' rules, is its account and directory. It ends with a slash, so that root and
-- name together identify a file.

CREATE FUNCTION lock_answer_file(destination uuid, file_name text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- The seed 126 only sets this lock apart from other advisory locks.
    PERFORM pg_advisory_xact_lock(hashtextextended(concat(rules #>> '{answers,root}', file_name), 126))
    FROM destinations
    WHERE id = destination;
END $$;
COMMENT ON FUNCTION lock_answer_file IS
    'Lets one transaction at a time work on the copies of a file. It is taken before any of their rows is locked.';

CREATE FUNCTION neighbors_of(destination uuid) RETURNS TABLE (neighbor uuid, neighbor_rules jsonb, is_reading boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own_root text := (SELECT rules #>> '{answers,root}' FROM destinations WHERE id = destination);
BEGIN
    RETURN QUERY
    SELECT other.id, other.rules,
           EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served))
               OR (
                   NOT is_retired(other.id)
                   AND EXISTS (
                       SELECT FROM active_readers(other.id), quotes
                       WHERE destination_id = other.id
                         AND kind = 'key'
                         AND authorized_at > statement_timestamp() - period
                   )
               )
    FROM destinations AS other, jsonb_extract_path_text(other.rules, 'answers', 'root') AS root
    WHERE own_root IS NOT NULL AND other.id <> destination AND (root ^@ own_root OR own_root ^@ root);
END $$;
COMMENT ON FUNCTION neighbors_of IS
    'Returns the other destinations whose answers may be in the same folders, with their rules. `is_reading` is true '
    'if a host serves the destination, or if it still expects answers. The others get no copies, and are not awaited.';
GRANT EXECUTE ON FUNCTION neighbors_of TO waybill_worker;

CREATE FUNCTION other_copies(of_answer uuid) RETURNS TABLE (copy answers, is_awaited boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    own answers := (
        SELECT one FROM answers AS one WHERE id = (SELECT coalesce(rereads, id) FROM answers WHERE id = of_answer)
    );
    own_path text := (SELECT (rules #>> '{answers,root}') || own.name FROM destinations WHERE id = own.destination_id);
BEGIN
    RETURN QUERY
    SELECT found.one, is_reading AND (found.one).read_at IS NULL AND (found.one).pending_end IS NULL
    FROM neighbors_of(own.destination_id), jsonb_extract_path_text(neighbor_rules, 'answers', 'root') AS root,
         LATERAL (
             SELECT one
             FROM answers AS one
             WHERE (destination_id, name, listed_bytes, listed_modified)
                 = (neighbor, substr(own_path, length(root) + 1), own.listed_bytes, own.listed_modified)
               AND sha256 = own.sha256
             OFFSET 0
         ) AS found
    WHERE own_path ^@ root;
END $$;
COMMENT ON FUNCTION other_copies IS
    'Returns the other destinations'' copies of an answer''s file. `is_awaited` is true for one that is yet to be '
    'read.';
GRANT EXECUTE ON FUNCTION other_copies TO waybill_worker;

CREATE FUNCTION strength_of_match(answer answers, part answer_parts) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE
        WHEN part.job_id IS NULL AND part.fitting_jobs = '{}' THEN 0
        WHEN part.why_untied = 'other_amount' THEN 1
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
            THEN 1
        ELSE 2
    END;
END $$;
COMMENT ON FUNCTION strength_of_match IS
    'Says how well a part fits its own destination: 0 if it fits no job, 1 if it is a return with another amount or '
    'only accepts a file that was decided before the reader''s period, and otherwise 2.';

CREATE FUNCTION identifiers_of_part(part answer_parts, with_rows boolean)
RETURNS TABLE (finding integer, identifier text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT NULL::integer, 'delivery ' || regexp_replace((part).quote, '^0+(?=[0-9]+$)', '')
    WHERE (part).quote IS NOT NULL
    UNION ALL
    -- A reader restores the hyphens of a UUID only if its own ledger has that key.
    SELECT number, 'row ' || replace(array_to_string(words, ' '), '-', '')
    FROM public.answer_rows
    WHERE with_rows AND part_id = (part).id AND words IS NOT NULL;
END;
COMMENT ON FUNCTION identifiers_of_part IS
    'Returns what a part names, in a form that is the same in every copy of its file: its delivery, and with '
    '`with_rows` each row with the number of its finding.';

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
                   strength, is_counted, finding,
                   jsonb_agg(
                       jsonb_build_object(
                           'answer_id', (one).answer_id, 'quote', (one).quote, 'tied_by', (one).tied_by,
                           'functional_group', (one).functional_group, 'tenant_id', tenant_id, 'reader', reader,
                           'strength', strength
                       )
                   ) FILTER (WHERE strength > 0) OVER (PARTITION BY identifier) AS rivals
            FROM part, identifiers_of_part(one, EXISTS (SELECT FROM part AS other WHERE (other.one).quote IS NULL))
        ),
        contested AS (
            SELECT named.id, finding, named.strength, best.strength AS best
            FROM named, LATERAL (
                -- A person's match decides for the other destinations of the same tenant.
                SELECT max(
                    CASE WHEN rival.tied_by = 'person' AND rival.tenant_id = named.tenant_id THEN 3
                         ELSE rival.strength END
                ) AS strength
                FROM jsonb_to_recordset(rivals) AS rival (
                    answer_id uuid, quote text, tied_by text, functional_group text, tenant_id uuid, reader text,
                    strength integer
                )
                WHERE rival.answer_id <> named.answer_id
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
               array_agg(finding) FILTER (WHERE best > strength AND finding IS NOT NULL) AS rows_of_others
        FROM contested
        WHERE best >= strength
        GROUP BY id
    LOOP
        IF compared.is_others OR compared.rows_of_others IS NOT NULL THEN
            PERFORM remove_findings(compared.id, CASE WHEN NOT compared.is_others THEN compared.rows_of_others END);
        END IF;
        UPDATE answer_parts
        SET job_id = NULL, tied_by = NULL, why_untied = 'fits_several'
        WHERE id = compared.id AND job_id IS NOT NULL AND compared.fits_several;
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
    -- A destination could not read the file, although its reader is of the same kind, and it has sent a file with the
    -- identifier that a part names.
    UPDATE answer_parts AS part
    SET job_id = NULL, tied_by = NULL, why_untied = 'fits_several'
    FROM answers AS failed
    WHERE part.answer_id = ANY (undecided)
      AND failed.id = ANY (copies)
      AND coalesce(failed.pending_end ->> 'outcome', failed.outcome) IN ('unreadable', 'unrecognized')
      AND failed.reader = (SELECT reader FROM answers WHERE id = part.answer_id)
      AND EXISTS (
          SELECT FROM quotes AS own
          JOIN quotes AS other USING (kind, quote)
          WHERE own.job_id = part.job_id
            AND kind = part.tied_by
            AND other.destination_id = failed.destination_id
            AND other.authorized_at < failed.listed_at
      );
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

CREATE FUNCTION update_visibility(copies uuid[]) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    concerned uuid[] := ARRAY(
        SELECT DISTINCT tenant_id
        FROM answers
        WHERE id = ANY (copies) AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id OFFSET 0)
    );
BEGIN
    UPDATE answers
    SET is_hidden = NOT is_hidden
    WHERE id = ANY (copies)
      AND outcome IS NOT NULL
      AND is_hidden <> (concerned <> '{}' AND tenant_id <> ALL (concerned) AND outcome <> 'unreadable');
END $$;
COMMENT ON FUNCTION update_visibility IS
    'Hides the copies of a file from each tenant that has none of its parts, if another tenant has some. An unreadable '
    'copy is always shown, because it needs attention.';

CREATE FUNCTION same_part_at(destination uuid, of_part bigint) RETURNS answer_parts LANGUAGE plpgsql STABLE AS $$
DECLARE
    own answer_parts := (SELECT one FROM answer_parts AS one WHERE id = of_part);
BEGIN
    RETURN (
        SELECT other
        FROM other_copies(own.answer_id)
        JOIN answer_parts AS other ON other.answer_id = (copy).id
        WHERE (copy).destination_id = destination
          AND other.job_id IS NULL
          AND (other.functional_group = own.functional_group) IS NOT FALSE
          AND EXISTS (
              SELECT identifier FROM identifiers_of_part(own, own.quote IS NULL OR other.quote IS NULL)
              INTERSECT
              SELECT identifier FROM identifiers_of_part(other, own.quote IS NULL OR other.quote IS NULL)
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
        PERFORM refresh_answer_status(other) FROM unnest(others) AS other;
    END IF;
END $$;
COMMENT ON FUNCTION apply_match_to_copies IS
    'After a person has matched a part, removes it from the other copies of the same tenant. Another tenant decides '
    'for itself.';
