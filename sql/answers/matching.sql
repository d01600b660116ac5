-- An answer is tied to a job only if it can be about no other. Otherwise it needs a person.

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
                       ORDER BY status = 'Failed'
                           AND EXISTS (
                               SELECT FROM sent AS later
                               WHERE later.delivery_key = sent.delivery_key AND later.created_at > sent.created_at
                           ),
                                public.serial_was_reused(sent.id),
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
COMMENT ON FUNCTION best_matching_jobs IS
    'Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, '
    'and a job within the period before an older one, unless the latest of those still awaits its answer.';

CREATE FUNCTION jobs_with_rows(digests uuid[], seen_at timestamptz) RETURNS TABLE (digest uuid, jobs uuid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (
        SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one
    ),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS one
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry)) AND (one.job).publish_intended_at < seen_at
    ),
    carried AS (
        SELECT DISTINCT entry.key, carrier.job,
               EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS said
                   JOIN public.answer_parts AS part ON part.id = said.part_id
                   WHERE said.result = 'refused' AND part.job_id = carrier.job
               ) AS was_refused
        FROM entry
        JOIN carrier ON carrier.batch_id = entry.batch_id AND entry.position <@ carrier.positions
    )
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job))
    FROM carried
    GROUP BY key;
END $$;
COMMENT ON FUNCTION jobs_with_rows IS
    'The jobs that had sent each of these rows by this time. Once a row was refused and has left again, only the '
    'later job counts.';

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
    is_shared boolean := part.tied_by IN ('name', 'stem')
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
          -- The word may stand in the answer's name.
          AND EXISTS (
              SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote
          )
    );
BEGIN
    -- A partner who writes an old answer again has not refused the next job, and has not shown that its file arrived.
    IF (
        part.refusals > 0
        OR public.severity(part.file_result) > public.severity('accepted')
        OR job.status <> 'Completed'
    )
    AND copies <> '{}'
    AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id)
    THEN
        RETURN 'repeated';
    ELSIF part.tied_by = 'rows'
       AND part.refusals > 0
       AND EXISTS (
           SELECT FROM public.answer_rows AS said
           WHERE said.part_id = part.id
             AND said.result <> 'accepted'
             AND said.result = 'refused'
             AND (
                 SELECT bool_and(earlier.job_id <> job.id)
                 FROM public.findings_about(said.row_digest) AS before
                 JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
                 WHERE before.result = 'refused' AND earlier.answer_id <> answer.id
             )
       )
    THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Nothing comes back from a file that has failed.
    ELSIF part.named_rows > 0
       AND part.tied_by <> 'request'
       AND NOT answer.rules ? 'reads_returns'
       AND public.labels_fit_another_file(job, part.id)
    THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a record of rows can show a stranger.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        RETURN CASE WHEN public.names_only_other_rows(job, part.id, answer.rules ->> 'query') THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about_match IS
    'Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: '
    'its labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the '
    'file had none of its rows.';

CREATE FUNCTION find_or_match_part(answer answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    label text := coalesce('word ' || word, 'rows ' || jobs_with_rows::text, 'nothing');
    serial text := CASE WHEN word ~ '^[0-9]+$' THEN regexp_replace(word, '^0+(?=.)', '') END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
    matches public.quotes[];
    fits uuid[];
    is_by_label boolean := jobs_with_rows IS NOT NULL AND answer.rules ? 'quotes_labels';
BEGIN
    IF answer.about_job IS NOT NULL THEN
        RETURN public.part_for_own_job(answer, word);
    ELSIF part IS NOT NULL THEN
        RETURN part;
    END IF;
    -- A reused name fits every delivery that the destination has ever made.
    matches := ARRAY(
        SELECT one
        FROM unnest(kinds) AS wanted,
             LATERAL (
                 SELECT quotes AS one
                 FROM public.quotes
                 WHERE destination_id = answer.destination_id
                   AND kind = wanted
                   AND authorized_at < answer.listed_at
                   AND quote = CASE wanted WHEN 'serial' THEN serial ELSE word END
                 ORDER BY authorized_at DESC LIMIT 100
             ) AS latest
    );
    IF is_by_label THEN
        -- A label may stand for other rows in each file, so a recent file does not go before an old one.
        answer.rules := answer.rules || '{"period_seconds": 0}';
    END IF;
    fits := public.best_matching_jobs(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, fitting_jobs, job_id, tied_by, why_untied)
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label,
           word, fits, CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE
               WHEN cardinality(fits) = 1 THEN coalesce(
                   (SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]),
                   CASE WHEN is_by_label THEN 'labels' ELSE 'rows' END
               )
           END,
           CASE
               WHEN label = 'nothing' THEN 'names_nothing'
               WHEN cardinality(fits) = 0 THEN 'fits_none'
               WHEN cardinality(fits) > 1 THEN 'fits_several'
           END
    RETURNING id
    INTO part;
    RETURN part;
END $$;
COMMENT ON FUNCTION find_or_match_part IS
    'Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one '
    'job fits.';

CREATE FUNCTION part_as_matched(of_answer uuid, label text, jobs uuid[], matched_by text, why_unmatched text)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = of_answer AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, fitting_jobs, job_id, tied_by, why_untied)
        VALUES (
            of_answer, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = of_answer),
            label, jobs[:10], CASE WHEN matched_by IS NOT NULL THEN jobs[1] END, matched_by, why_unmatched
        )
        RETURNING id
        INTO part;
    END IF;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_as_matched IS
    'Finds or creates the part for records that the host has matched itself, or has left to a person.';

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
    'Finds the rows behind the labels of an answer. A warning about a row that the same part refuses then no longer '
    'accepts it.';

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION refresh_answer_status(of_answer uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    UPDATE public.answers
    SET notices = words
    FROM public.summarize_notices(of_answer) AS words
    WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
        AND (
            outcome = 'unreadable'
            OR notices IS NOT NULL
            OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL)
            OR EXISTS (SELECT FROM public.answer_differences WHERE answer_id = of_answer)
        )
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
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
               AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))
         ) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_rows(of_answer);
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (
          SELECT FROM public.answer_parts AS part
          JOIN public.job_answers USING (job_id)
          WHERE part.answer_id = of_answer AND refused_rows > 0
      )
    ORDER BY id
    FOR NO KEY UPDATE;
    UPDATE public.answer_parts
    SET refused_at = clock_timestamp()
    WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    INSERT INTO public.pending_verdicts
    SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id
    ON CONFLICT (job_id) DO UPDATE SET job_id = excluded.job_id;
END $$;
COMMENT ON FUNCTION refresh_answer_status IS
    'Asks for a new verdict on the jobs that an answer is matched to, and notes whether it needs a person.';

CREATE FUNCTION match_answer_by_hand(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text,
    reason text)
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
    PERFORM refresh_answer_status(of_answer);
    RETURN 'Tied';
END $$;
COMMENT ON FUNCTION match_answer_by_hand IS
    'A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A '
    'tie is never undone.';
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
    'A person decides that an answer needs nothing more. Its parts that are tied keep counting.';
GRANT EXECUTE ON FUNCTION dismiss_answer TO waybill_api;

CREATE FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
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
GRANT EXECUTE ON FUNCTION dismiss_earlier_answers TO waybill_api;
