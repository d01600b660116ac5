-- Matches the parts of an answer to jobs, and lets a person match or dismiss what is left.
--
-- A part is matched automatically only if it can be about no other job. Otherwise its answer needs attention.

CREATE FUNCTION best_matching_jobs(answer answers, jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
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
                       -- Each of the three conditions ranks a job lower when it is true.
                       ORDER BY status = 'Failed'
                                    AND EXISTS (
                                        SELECT FROM sent AS later
                                        WHERE later.delivery_key = sent.delivery_key
                                          AND later.created_at > sent.created_at
                                    ),
                                public.serial_was_reused(sent.id),
                                -- A job from before the period ranks below one within it. The exception is the last job
                                -- before the period while it is undecided, whose answer may just be late.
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
                   ) AS preference
            FROM sent
        )
        SELECT id
        FROM ranked
        WHERE preference = 1 OR public.has_unknown_age(answer)
        ORDER BY publish_intended_at DESC LIMIT 10
    );
END $$;
COMMENT ON FUNCTION best_matching_jobs IS
    'Returns the best candidates for an answer among `jobs`, at most ten, latest first. Only jobs that passed the '
    'publish fence before the answer was seen qualify. A replacement is preferred to its failed original. A job within '
    'the reader''s period is preferred to older ones, except to the latest of those if it still awaits its answer. No '
    'job is preferred if the answer''s age is unknown.';

CREATE FUNCTION jobs_with_rows(key_digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (
        SELECT one.key, one.batch_id, one.position
        FROM unnest(key_digests) AS wanted, public.entries_of_row(wanted) AS one
    ),
    candidate AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry)) AND (one.job).publish_intended_at < seen_at
    ),
    sent AS (
        SELECT DISTINCT entry.key, candidate.job,
               EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS reported,
                          LATERAL (SELECT job_id FROM public.answer_parts WHERE id = reported.part_id OFFSET 0) AS part
                   WHERE reported.result = 'refused' AND part.job_id = candidate.job
               ) AS was_refused
        FROM entry
        JOIN candidate ON candidate.batch_id = entry.batch_id AND entry.position <@ candidate.positions
    )
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job))
    FROM sent
    GROUP BY key;
END $$;
COMMENT ON FUNCTION jobs_with_rows IS
    'For each row key digest, returns the jobs that had sent the row before `seen_at`. If a row was refused and then '
    'sent again, the job in which it was refused is left out.';

CREATE FUNCTION names_only_other_rows(job export_jobs, part bigint, of_query text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_and(kind = 'unknown_row')
        FROM public.tally_named_rows(job, ARRAY[part], of_query)
        WHERE kind <> 'group'
    ) IS TRUE
    AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part));
END $$;
COMMENT ON FUNCTION names_only_other_rows IS
    'True if the ledger shows that the job''s file had none of the rows that a part names.';

CREATE FUNCTION doubt_about_match(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_name_reused boolean := part.tied_by IN ('name', 'stem')
        AND EXISTS (
            SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}'
        );
    copies uuid[] := ARRAY(
        SELECT id
        FROM public.answers
        WHERE answer.about_job IS NULL
          AND destination_id = answer.destination_id
          AND sha256 = answer.sha256
          AND outcome = 'read'
          AND id <> answer.id
          AND id IS DISTINCT FROM answer.rereads
          -- Identical content is a copy only if it quotes the same identifier, which may come from the answer's name.
          AND EXISTS (
              SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote
          )
    );
BEGIN
    -- If the partner writes an old answer again, its copy may fit a newer job. That neither refuses the newer job nor
    -- proves that its file arrived.
    IF (
        part.refusals > 0
        OR public.severity(part.file_result) > public.severity('accepted')
        OR job.status <> 'Completed'
    )
    AND copies <> '{}'
    AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id)
    THEN
        RETURN 'repeated';
    -- The part was matched only by its rows, and refuses a row that another answer refused for a different job.
    ELSIF part.tied_by = 'rows'
       AND part.refusals > 0
       AND EXISTS (
           SELECT FROM public.answer_rows AS reported
           WHERE reported.part_id = part.id
             -- This redundant test, here and below, is the condition of the partial index on the findings.
             AND reported.result <> 'accepted'
             AND reported.result = 'refused'
             AND (
                 SELECT bool_and(earlier.job_id <> job.id)
                 FROM public.findings_about(reported.row_digest) AS before
                 JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
                 WHERE before.result = 'refused'
                   AND earlier.answer_id <> answer.id
                   AND NOT (
                       answer.rules ? 'reads_returns'
                       AND public.was_paid_by_later_file(earlier.job_id, reported.row_digest) IS TRUE
                   )
             )
       )
    THEN
        RETURN 'repeated';
    -- A reused name, a row or a label can also belong to a later job that the database has lost.
    ELSIF (is_name_reused OR part.tied_by IN ('rows', 'labels'))
       AND public.was_lost_since(job.publish_intended_at)
    THEN
        RETURN 'after_loss';
    -- Returns are exempt from the next test, because no payment can be returned from a file that failed.
    ELSIF part.named_rows > 0
       AND part.tied_by <> 'request'
       AND NOT answer.rules ? 'reads_returns'
       AND public.labels_fit_another_file(job, part.id)
    THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels')
          AND (is_name_reused OR part.file_result IS NULL)
          -- Only a ledger can show that the file did not have a row.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        RETURN CASE WHEN public.names_only_other_rows(job, part.id, answer.rules ->> 'query') THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about_match IS
    'Returns why a part may not be about the one job that it fits, or null if there is no doubt. repeated: the same '
    'was already said of another job. after_loss: a job that was lost in a restore may fit too. fits_several: its '
    'labels also fit the file that this one replaces. other_rows: the file had none of its rows.';

CREATE FUNCTION find_or_match_part(answer answers, identifier text, kinds text[], jobs_with_rows uuid[], of_group text)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    grouping_key text := coalesce('word ' || identifier, 'rows ' || jobs_with_rows::text, 'nothing')
        || coalesce(' in ' || of_group, '');
    -- Serial numbers are stored without leading zeros.
    serial text := CASE WHEN identifier ~ '^[0-9]+$' THEN regexp_replace(identifier, '^0+(?=.)', '') END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = grouping_key);
    matches public.quotes[];
    fits uuid[];
    is_by_label boolean := jobs_with_rows IS NOT NULL AND answer.rules ? 'quotes_labels';
BEGIN
    IF answer.about_job IS NOT NULL THEN
        RETURN public.find_or_add_api_part(answer, identifier);
    ELSIF part IS NOT NULL THEN
        RETURN part;
    END IF;
    -- Take only the latest 100, because a reused name fits every delivery that the destination has ever made.
    matches := ARRAY(
        SELECT one
        FROM unnest(kinds) AS wanted,
             LATERAL (
                 SELECT quotes AS one
                 FROM public.quotes
                 WHERE destination_id = answer.destination_id
                   AND kind = wanted
                   AND authorized_at < answer.listed_at
                   AND quote = CASE wanted WHEN 'serial' THEN serial ELSE identifier END
                 ORDER BY authorized_at DESC LIMIT 100
             ) AS latest
        WHERE (of_group = answer.rules ->> 'functional_group') IS NOT FALSE
    );
    IF is_by_label THEN
        -- A label may mean a different row in each file, so a recent file must not be preferred to an old one.
        answer.rules := answer.rules || '{"period_seconds": 0}';
    END IF;
    fits := public.best_matching_jobs(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (
        answer_id, number, grouped_by, quote, functional_group, fitting_jobs, job_id, tied_by, why_untied
    )
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id),
           grouping_key, identifier, of_group, fits, CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE
               WHEN cardinality(fits) = 1 THEN coalesce(
                   (SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]),
                   CASE WHEN is_by_label THEN 'labels' ELSE 'rows' END
               )
           END,
           CASE
               WHEN grouping_key = 'nothing' THEN 'names_nothing'
               WHEN cardinality(fits) = 0 THEN 'fits_none'
               WHEN cardinality(fits) > 1 THEN 'fits_several'
           END
    RETURNING id
    INTO part;
    RETURN part;
END $$;
COMMENT ON FUNCTION find_or_match_part IS
    'Returns the id of the part for findings that quote the identifier `identifier`, or whose rows were in the files '
    'of `jobs_with_rows`, and creates the part if necessary. `kinds` lists the kinds of identifier that `identifier` '
    'may be. A new part is matched if exactly one job fits. None fits if `of_group` is another functional group than '
    'the one that the destination sends.';

CREATE FUNCTION find_or_add_part(of_answer uuid, grouping_key text, jobs uuid[], matched_by text, why_unmatched text)
RETURNS bigint
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    -- A test for equality could be planned with the index of numbers, which would read all of the answer's parts.
    part bigint := (
        SELECT id
        FROM (
            SELECT * FROM public.answer_parts
            WHERE (answer_id, grouped_by) >= (of_answer, grouping_key)
            ORDER BY answer_id, grouped_by LIMIT 1
        ) AS nearest
        WHERE (answer_id, grouped_by) = (of_answer, grouping_key)
    );
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, fitting_jobs, job_id, tied_by, why_untied)
        VALUES (
            of_answer, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = of_answer),
            grouping_key, jobs[:10], CASE WHEN matched_by IS NOT NULL THEN jobs[1] END, matched_by, why_unmatched
        )
        RETURNING id
        INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION find_or_add_part IS
    'Returns the id of the part with this `grouping_key`, and creates it if necessary. This is for findings that the '
    'caller has already matched to the first of `jobs` (`matched_by`), or has left to a person (`why_unmatched`). The '
    'part lists at most ten of the jobs as candidates.';

CREATE FUNCTION resolve_rows(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM public.resolve_labels(part)
    FROM public.answer_parts AS part
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    UPDATE public.answer_rows
    SET result = 'received'
    WHERE ctid = ANY (ARRAY(
        SELECT other.ctid
        FROM public.answer_parts AS part,
             LATERAL (
                 SELECT DISTINCT row_digest
                 FROM public.answer_rows
                 WHERE part_id = part.id AND result <> 'accepted' AND result = 'refused'
             ) AS refusal,
             LATERAL (
                 SELECT ctid, part_id, is_warning FROM public.answer_rows WHERE row_digest = refusal.row_digest OFFSET 0
             ) AS other
        WHERE answer_id = of_answer AND refusals < named_rows AND other.part_id = part.id AND other.is_warning
    ));
END $$;
COMMENT ON FUNCTION resolve_rows IS
    'Resolves the labels in an answer''s matched parts to rows. Then, where a part both refuses a row and accepts it '
    'with a warning, downgrades the warning to received, so that it does not dispute the refusal.';

CREATE FUNCTION refresh_answer_status(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers
    SET notices = summary
    FROM public.summarize_notices(of_answer) AS summary
    WHERE id = of_answer AND summary IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
        AND (
            outcome = 'unreadable'
            OR notices IS NOT NULL
            OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL)
            OR EXISTS (SELECT FROM public.answer_differences WHERE answer_id = of_answer)
        )
    WHERE id = of_answer;
    -- The hosts copy this audit entry to their journals, so that a restore cannot lose unnoticed a refusal, or an
    -- acceptance that withdraws a decision.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text,
           jsonb_build_object(
               'id', id,
               'tenant_id', tenant_id,
               'destination_id', destination_id,
               'name', name,
               'listed_bytes', listed_bytes,
               'listed_modified', listed_modified,
               'listed_at', listed_at,
               'about', refused.keys
           )
    FROM public.answers,
         LATERAL (
             SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys
             FROM public.answer_parts
             JOIN public.export_jobs AS job ON job.id = job_id
             WHERE answer_id = of_answer
               AND (
                   refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted')
                   OR public.may_withdraw_decision(job)
               )
         ) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_rows(of_answer);
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- The new verdict may cancel the decision to send a row again, and no build may take the row meanwhile. So lock the
    -- ledgers. Marking rows to be sent again also takes this lock first.
    PERFORM FROM public.ledgers
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (
          SELECT FROM public.answer_parts AS part
          JOIN public.export_jobs AS job ON job.id = part.job_id
          WHERE part.answer_id = of_answer
            AND (
                (SELECT refused_rows > 0 FROM public.job_answers WHERE job_id = job.id)
                OR public.may_withdraw_decision(job)
            )
      )
    ORDER BY id
    FOR NO KEY UPDATE;
    PERFORM public.heed_unmatched_acceptance(answers) FROM public.answers WHERE id = of_answer AND needs_person;
    UPDATE public.answer_parts
    SET refused_at = clock_timestamp()
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    -- The update changes nothing, but it locks a request that already exists, until this transaction ends.
    INSERT INTO public.pending_verdicts
    SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id
    ON CONFLICT (job_id) DO UPDATE SET job_id = excluded.job_id;
END $$;
COMMENT ON FUNCTION refresh_answer_status IS
    'Called after an answer was read or matched. Updates whether it needs attention, resolves its labels, marks its '
    'returns, and requests a new verdict for each job that it is matched to.';

CREATE FUNCTION match_answer_by_hand(
    tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    unmatched bigint[];
    same_part answer_parts;
BEGIN
    PERFORM lock_answer_file(destination_id, name) FROM answers WHERE tenant_id = tenant AND id = of_answer;
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    unmatched := ARRAY(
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
    ELSIF cardinality(unmatched) = 0 THEN
        RETURN 'NothingToTie';
    ELSIF cardinality(unmatched) > 1 THEN
        RETURN 'SeveralParts';
    ELSIF job.destination_id <> answer.destination_id THEN
        same_part := same_part_at(job.destination_id, unmatched[1]);
        RETURN CASE
            WHEN same_part.id IS NULL THEN 'OtherDestination'
            ELSE match_answer_by_hand(tenant, same_part.answer_id, same_part.number, to_job, person, reason)
        END;
    ELSIF NOT coalesce(job.delivery_authorized_at < answer.listed_at AND may_have_arrived(job), false) THEN
        RETURN 'NotSentBefore';
    ELSIF (SELECT why_untied IN ('unclear', 'skipped', 'mentioned') FROM answer_parts WHERE id = unmatched[1])
          OR (answer.rules ? 'reads_returns' AND names_only_other_rows(job, unmatched[1], answer.rules ->> 'query'))
    THEN
        RETURN 'NotInFile';
    ELSIF answer.rules ? 'reads_returns' AND (
        SELECT bool_and(was_paid_by_later_file(to_job, row_digest))
        FROM answer_rows
        WHERE part_id = unmatched[1] AND result = 'refused'
    ) THEN
        RETURN 'PaidByLaterFile';
    END IF;
    UPDATE answer_parts
    SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason,
        decided_at = clock_timestamp()
    WHERE id = unmatched[1];
    PERFORM remove_placeholders(of_answer) FROM answer_parts WHERE id = unmatched[1] AND is_contested;
    PERFORM refresh_answer_status(of_answer);
    PERFORM apply_match_to_copies(answer);
    RETURN 'Tied';
END $$;
COMMENT ON FUNCTION match_answer_by_hand IS
    'Records a person''s decision that an unmatched part is about a job, which cannot be undone. If `part_number` is '
    'null, the answer must have exactly one unmatched part. Returns Tied on success, or else the obstacle. '
    'NotSentBefore: the job''s file cannot have reached the partner before the answer was seen. NotInFile: the part '
    'holds unclear, skipped or merely mentioned records, or returns of rows that the file did not have. '
    'PaidByLaterFile: it returns rows that the partner refused in this file, and accepted in a later one. If the job '
    'goes to another destination that reads the same folder, the part is matched in that destination''s copy.';
GRANT EXECUTE ON FUNCTION match_answer_by_hand TO waybill_api;

CREATE FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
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
    'Records a person''s decision that an answer needs no more attention. Its matched parts still count. Returns '
    'Dismissed, or else the obstacle. ResultUnknown and RowsUndecided mean that the person must first record the '
    'result of an API''s import, or of rows that the answer mentions without a result.';
GRANT EXECUTE ON FUNCTION dismiss_answer TO waybill_api;

CREATE FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH dismissed AS (
        UPDATE answers AS earlier
        SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
        FROM answers AS chosen
        WHERE chosen.tenant_id = tenant
          AND chosen.id = of_answer
          AND earlier.destination_id = chosen.destination_id
          AND earlier.needs_person
          AND earlier.id NOT IN (SELECT answer_id FROM unread_results)
          AND of_answer NOT IN (SELECT answer_id FROM unread_results)
          AND NOT has_undecided_mentions(earlier.id)
          AND NOT (SELECT has_undecided_mentions(of_answer))
          AND earlier.listed_at < chosen.listed_at
          AND earlier.listed_modified <= chosen.listed_modified
        RETURNING 1
    )
    SELECT count(*)
    FROM dismissed
$$;
COMMENT ON FUNCTION dismiss_earlier_answers IS
    'Dismisses the answers of the same destination that were both written and fetched before this one, and returns '
    'their number. It skips those that dismiss_answer would refuse, and dismisses none if that applies to this one.';
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;
