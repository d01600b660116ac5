-- Fetching a partner's answers, and storing what a reader plugin finds in them.
--
-- - A round is one poll of a destination's answer folder or API. One host at a time runs it, under a lease in
--   `answer_folders`.
-- - A reading is one pass of a reader over a stored answer. It has a token, so a host that was superseded by a later
--   reading can write nothing. An answer counts only once it has been read to its end.
-- - A finding is one thing that the reader reports, such as "row 7 is refused". The findings that are about the same
--   delivery form a part, which is matched to at most one job.

CREATE FUNCTION claim_answer_folder(
    served uuid[], rules_digests text[], new_token uuid, lease interval, OUT destination uuid,
    OUT was_requested boolean, OUT only_reads boolean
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
    FROM unnest(served, rules_digests) AS offered (id, digest)
    JOIN destinations
        ON destinations.id = offered.id
            AND rules #>> '{answers,digest}' = offered.digest
            -- Files that were already sent are still answered after a retirement or a restore.
            AND (enabled OR is_retired(offered.id) OR disabled_by_recovery(offered.id) IS NOT NULL)
            AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = offered.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      -- A round is due if there was none yet, if a person has asked for one, or if the destination has changed.
      AND (
          tried_at IS NULL
          OR requested_at > tried_at
          OR destinations.updated_at > tried_at
          -- An API's reply to a commit is already stored, and is read without delay.
          OR EXISTS (
              SELECT FROM answers
              WHERE destination_id = offered.id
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
                      OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = offered.id AND status = 'Queued')
              -- Otherwise poll at each reader's interval while a recent file may be answered, or else hourly.
              ELSE EXISTS (
                  SELECT FROM active_readers(offered.id) AS reader
                  WHERE tried_at < clock_timestamp() - reader.every
                    AND (
                        tried_at < clock_timestamp() - interval '1 hour'
                        OR EXISTS (
                            SELECT FROM quotes
                            WHERE destination_id = offered.id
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
    only_reads := destination IS NULL;
    -- Another destination has stored a file for this one too, and waits until it is read. That needs no login, so it
    -- is done even if the destination is disabled or needs attention.
    IF only_reads THEN
        SELECT folder.destination_id, false INTO destination, was_requested
        FROM unnest(served, rules_digests) AS offered (id, digest)
        JOIN answer_folders AS folder ON folder.destination_id = offered.id
        WHERE coalesce(expires_at < clock_timestamp(), true)
          AND EXISTS (
              SELECT FROM answers
              WHERE destination_id = offered.id
                AND read_at IS NULL
                AND pending_end IS NULL
                AND rereads IS NULL
                AND EXISTS (SELECT FROM other_copies(id) WHERE (copy).pending_end IS NOT NULL)
              OFFSET 0
          )
          AND (SELECT rules #>> '{answers,digest}' FROM destinations WHERE id = offered.id) = offered.digest
        LIMIT 1
        FOR UPDATE OF folder SKIP LOCKED;
    END IF;
    UPDATE answer_folders
    SET token = new_token, expires_at = clock_timestamp() + lease,
        tried_at = CASE WHEN only_reads THEN tried_at ELSE clock_timestamp() END
    WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS
    'Claims one destination at which a round is due, and returns it, or null if there is none. `served` lists the '
    'caller''s destinations, and `rules_digests` the digest of its answer rules for each, which must be that of the '
    'active version. `was_requested` says that a person asked for the round. While no answer is expected, a round is '
    'due once an hour. `only_reads` says that the round only has to read stored files.';
GRANT EXECUTE ON FUNCTION claim_answer_folder TO waybill_worker;

CREATE FUNCTION skip_old_answers(destination uuid, names text[], sizes bigint[], times bigint[])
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
    -- Skip nothing if a restore or failover has lost data, because the first jobs may be among what was lost.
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
        -- backlog of more than 100 files, only from 2010 on, and with a margin of one day.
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
COMMENT ON FUNCTION skip_old_answers IS
    'At a reader''s first listing, stores the files that predate our first delivery as dismissed answers, so that they '
    'are never fetched. The arrays have the name, size and modification time (in Unix seconds) of each listed file. '
    'Returns the creation time of the destination''s first job that passed cutoff 2.';
GRANT EXECUTE ON FUNCTION skip_old_answers TO waybill_worker;

CREATE FUNCTION request_answers(tenant uuid, destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO answer_folders (destination_id, requested_at)
    SELECT id, clock_timestamp() FROM destinations WHERE tenant_id = tenant AND id = destination AND rules ? 'answers'
    ON CONFLICT (destination_id) DO UPDATE SET requested_at = excluded.requested_at;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION request_answers IS
    'Requests a round at a destination. That round also reads unreadable answers again. Returns false if the '
    'destination has no reader.';
GRANT EXECUTE ON FUNCTION request_answers TO waybill_api;

CREATE FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A round can outlast a restore, and the job that the answer is about may not be recovered yet.
    IF installation_in_recovery_mode() THEN
        RETURN false;
    END IF;
    UPDATE answers
    SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL,
        text_upload_id = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable' AND pending_end IS NULL;
    IF FOUND THEN
        PERFORM discard_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
COMMENT ON FUNCTION begin_reading IS
    'Begins a reading under `token` with the reader''s settings `with_rules`, and discards any unfinished reading of '
    'the answer. Returns false in recovery mode, or if the answer was already read successfully. Such an answer is '
    'read again only through queue_rereading.';
GRANT EXECUTE ON FUNCTION begin_reading TO waybill_worker;

CREATE FUNCTION discard_findings(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM public.answer_rows
    WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
COMMENT ON FUNCTION discard_findings IS
    'Deletes the parts of an answer and their findings about rows, for a reading that is not going to count.';

-- The fields of the type `finding`:
-- - `subject` is what it is about: the whole 'file', a 'row', a 'line' (a row named in a way that cannot identify its
--   file, such as a line number), a 'group' of rows that are named only together, a 'count' of the rows with one
--   result, or the 'total' of rows. The last two have their number in `counted`.
-- - `result` is received (not decided yet), accepted, partly_accepted or refused. `code` and `reason` are the partner's
--   own.
-- - `quote` is the partner's identifier for the delivery. `quoted_as` is its kind, if it comes from the answer's name.
--   `functional_group` is the kind of document that an X12 acknowledgment names beside it.
-- - `words` is the partner's identifier for the row or group, and `digest` is a hash of it.
-- - `fitting_jobs` is set, with `tied_by` or `why_untied`, if the host has already done the matching, as it does for
--   returns.
CREATE FUNCTION store_findings(of_answer uuid, token uuid, findings finding[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    jobs_by_row jsonb;
    -- The id of each finding's part, indexed by the finding's number.
    part_of bigint[] := array_fill(0::bigint, ARRAY[cardinality(findings)], ARRAY[coalesce(findings[1].number, 1)]);
    found_part bigint;
    finding_number integer;
    grouped record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- The kinds of identifiers that the reader's rules allow for matching.
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    -- A finding that names a row but no delivery is matched through the jobs whose files had that row. With
    -- `quotes_labels`, the partner names rows by their labels instead of their keys.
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
               fitting_jobs, tied_by, why_untied, functional_group,
               -- Each doubtful return gets its own part, so that a person can decide on it separately.
               CASE
                   WHEN fitting_jobs = '{}' THEN why_untied
                   ELSE coalesce(tied_by || ' of ' || fitting_jobs[1], why_untied || ' ' || number)
               END AS label,
               array_agg(number) AS numbers
        FROM unnest(findings)
        GROUP BY 1, 2, 3, 4, 5, 6, 7, 8
        ORDER BY min(number)
    LOOP
        found_part := CASE
            WHEN grouped.label IS NOT NULL
                THEN find_or_add_part(
                    of_answer, grouped.label, grouped.fitting_jobs, grouped.tied_by, grouped.why_untied
                )
            ELSE find_or_match_part(
                answer, grouped.quote, CASE WHEN grouped.quoted_as IS NULL THEN kinds ELSE ARRAY[grouped.quoted_as] END,
                grouped.jobs::uuid[], grouped.functional_group
            )
        END;
        FOREACH finding_number IN ARRAY grouped.numbers LOOP
            part_of[finding_number] := found_part;
        END LOOP;
    END LOOP;
    -- Store the findings, and add their counts and their worst result for the whole file to each part.
    WITH finding AS MATERIALIZED (SELECT *, part_of[number] AS part_id FROM unnest(findings)),
    added AS (
        INSERT INTO answer_rows (
            part_id, number, is_group, row_digest, result, code, words, reason, is_warning, fits_absent_rival
        )
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason, is_warning, fits_absent_rival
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
COMMENT ON FUNCTION store_findings IS
    'Stores a chunk of findings, whose numbers must be consecutive, in the parts of an answer, and matches new parts '
    'to jobs. Returns false if another reading has begun.';
GRANT EXECUTE ON FUNCTION store_findings TO waybill_worker;

CREATE FUNCTION end_report(of_answer uuid, token uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE answer_parts
    SET grouped_by = 'ended ' || number
    WHERE answer_id = (
        SELECT id FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE
    )
      -- Findings join the part that has their `grouped_by`, so changing it closes the part. The part 'unclear' has the
      -- records that the reader did not understand. It keeps that value, which marks the whole answer as incomplete.
      AND grouped_by NOT IN ('ended ' || number, 'unclear')
$$;
COMMENT ON FUNCTION end_report IS
    'Closes the parts of one report (one file in an archive), so that the next report gets its own parts. If two '
    'reports shared a part, their counts would add up, and a refusal in one would hide an acceptance in the other.';
GRANT EXECUTE ON FUNCTION end_report TO waybill_worker;

CREATE FUNCTION dismiss_incomplete_answer(incomplete uuid, whole uuid, reason text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT dismiss_answer(earlier.tenant_id, earlier.id, 'Waybill', reason)
    FROM answers AS earlier
    JOIN answers AS later USING (destination_id, name)
    WHERE earlier.id = incomplete
      AND earlier.outcome = 'unreadable'
      AND later.id = whole
      AND later.outcome <> 'unreadable'
$$;
COMMENT ON FUNCTION dismiss_incomplete_answer IS
    'Dismisses the unreadable answer `incomplete`, which was fetched while the partner was still writing it. The '
    'caller has checked that its content is a prefix of the answer `whole`.';
GRANT EXECUTE ON FUNCTION dismiss_incomplete_answer TO waybill_worker;
