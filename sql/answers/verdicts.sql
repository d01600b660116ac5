-- The host judges the answers to a file from these facts, and a partly accepted file is never replaced.

CREATE FUNCTION tally_named_rows(job export_jobs, parts bigint[], of_query text)
RETURNS TABLE (kind text, first_refusal bigint, last_acceptance bigint, last_receipt bigint, count bigint)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' SET jit = off AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id
        FROM public.rows_in_file_of(job)
        JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query
          AND known.retired_at IS NULL
          AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id)
    );
    ignores_mentions boolean := public.was_accepted_by_hand(job.id);
BEGIN
    RETURN QUERY
    SELECT named.*, count(*)
    FROM (
        SELECT
            CASE
                WHEN bool_or(is_group) THEN 'group'
                WHEN batches = '{}' OR bool_or(place IS NULL) THEN 'row'
                ELSE 'unknown_row'
            END,
            min(place) FILTER (WHERE result = 'refused') AS refused,
            max(place) FILTER (WHERE result = 'accepted') AS accepted,
            max(place) FILTER (WHERE result = 'received') AS received
        FROM (
            -- A mention counts as the latest word on its row, so that no later acceptance of the file passes over it.
            SELECT row_digest, is_group, result,
                   CASE WHEN is_mention THEN cardinality(parts) ELSE part.place END - 1 AS place
            FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                 LATERAL (
                     SELECT row_digest, is_group, result, code = 'mentioned without a result' AS is_mention
                     FROM public.answer_rows
                     WHERE part_id = part.id
                     OFFSET 0
                 ) AS said
            WHERE NOT (is_mention AND ignores_mentions)
            UNION ALL
            SELECT entry.key, NULL, NULL, NULL
            FROM public.rows_in_file_of(job) AS one
            JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
            WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))
        ) AS every_row
        GROUP BY row_digest
    ) AS named
    WHERE num_nonnulls(refused, accepted, received) > 0
    GROUP BY 1, 2, 3, 4;
END $$;
COMMENT ON FUNCTION tally_named_rows IS
    'Counts the rows and groups that these parts name, by the positions of the parts that refuse, accept and receive '
    'them. Only a ledger can show that the job''s file did not have a row.';

-- A plan that was made while the tables were small would read all findings again for each refused row.
CREATE FUNCTION count_refused_rows(
    of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint, OUT has_doubtful_labels boolean,
    OUT written_off bigint
)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    WITH undecided_or_retried AS (
        SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND filters_sent_rows(record_id)) AS waiting,
               count(*) FILTER (WHERE NOT is_current AND filters_sent_rows(record_id)) AS retried,
               count(*) FILTER (WHERE is_disputed) AS contradicted, count(*) AS total
        FROM refused_rows_in_ledger(of_job)
        WHERE is_current IS NOT FALSE OR (delivery_of_sent_row(row_digest)).kind IS DISTINCT FROM 'skip'
    ),
    refused AS (
        SELECT count(*) AS total, count(*) FILTER (WHERE is_disputed) AS contradicted
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group
    )
    -- A row that the partner accepts after its skip is disputed too, because it may have been settled another way.
    SELECT waiting, retried,
           one.contradicted + CASE WHEN refused.contradicted = 0 THEN 0 ELSE (
               SELECT count(*) FROM row_verdicts(of_job) WHERE is_disputed
                   AND (delivery_of_sent_row(row_digest)).kind = 'skip'
           ) END,
           refused.total - one.total
    INTO releasable, released, disputed, written_off FROM undecided_or_retried AS one, refused;
    IF releasable > 0 AND refusals_are_written_off(of_job) THEN
        written_off := written_off + releasable;
    END IF;
    has_doubtful_labels := releasable > 0
        AND (SELECT doubt_about_labels(job) FROM export_jobs AS job WHERE id = of_job) IS NOT NULL;
END $$;
COMMENT ON FUNCTION count_refused_rows IS
    'How the refused rows of a job stand, for the logins that may not read the rows themselves.';
GRANT EXECUTE ON FUNCTION count_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION is_numbered_differently(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT doubt_about_labels(job) = 'NumberedDifferently' FROM export_jobs AS job WHERE id = of_job);
END $$;
COMMENT ON FUNCTION is_numbered_differently IS
    'True if the labels of a job''s refused rows are in doubt because the setting row_numbers was changed.';
GRANT EXECUTE ON FUNCTION is_numbered_differently TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

-- A plan that was made while the tables were small would read one of them again for each row.
CREATE FUNCTION facts_for_verdicts() RETURNS TABLE (job uuid, earlier jsonb, facts jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    sent export_jobs;
BEGIN
    FOR job IN SELECT job_id FROM pending_verdicts ORDER BY job_id FOR UPDATE SKIP LOCKED LOOP
        PERFORM pg_advisory_xact_lock(hashtextextended(job::text, 71));
        SELECT * INTO sent FROM export_jobs WHERE id = job;
        earlier := (
            SELECT to_jsonb(one) || jsonb_build_object('refusals', coalesce(refusals, refused_rows + refused_groups))
            FROM job_answers AS one
            WHERE job_id = job
        );
        WITH report AS (
            SELECT (part).id, dense_rank() OVER (ORDER BY listed_at) AS seen_at, (part).file_result,
                   coalesce(accepts_unnamed_rows, false) AS accepts_unnamed_rows, rules ->> 'query' AS query,
                   rules ? 'reads_returns' AS lists_returns, named.*,
                   EXISTS (
                       SELECT FROM answer_parts WHERE answer_id = tied.answer_id AND grouped_by = 'unclear'
                   ) AS is_incomplete,
                   jsonb_build_object(
                       'total', (part).counted_rows,
                       'accepted', (part).counted_accepted,
                       'pending', (part).counted_pending,
                       'refused', (part).counted_refused
                   ) AS counts
            FROM parts_of_job(job) AS tied,
                 LATERAL (SELECT rules FROM answers WHERE id = tied.answer_id OFFSET 0) AS answer,
                 LATERAL (
                     SELECT
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND NOT is_group) AS refused_rows,
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND is_group) AS refused_groups,
                         -- The partner has not called a row pending that the host has only found in its text.
                         count(*) FILTER (WHERE result = 'received' AND code <> 'mentioned without a result') > 0
                             AS names_pending
                     FROM answer_rows
                     WHERE part_id = (part).id AND result <> 'accepted'
                 ) AS named
        )
        SELECT jsonb_build_object(
            'rows', sent.row_count,
            'is_replacement', sent.replaces_job_id IS NOT NULL,
            'reports', coalesce(reports, '[]'),
            'named', ARRAY(SELECT to_jsonb(one) FROM tally_named_rows(sent, parts, query) AS one)
        )
        INTO facts
        FROM (
            SELECT jsonb_agg(report ORDER BY seen_at, id) AS reports, array_agg(id ORDER BY seen_at, id) AS parts,
                   (array_agg(query ORDER BY seen_at DESC))[1] AS query
            FROM report
        ) AS sorted;
        RETURN NEXT;
    END LOOP;
END $$;
COMMENT ON FUNCTION facts_for_verdicts IS
    'What the answers say of each job that awaits a verdict. Its locks keep that true until the transaction ends.';
GRANT EXECUTE ON FUNCTION facts_for_verdicts TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION record_verdict(of_job uuid, verdict jsonb, change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    earlier job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    now job_answers := jsonb_populate_record(earlier, verdict);
BEGIN
    DELETE FROM pending_verdicts WHERE job_id = of_job;
    IF NOT FOUND OR (change = 'none' AND EXISTS (SELECT FROM parts_of_job(of_job))) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        -- A person who releases a row after its acceptance knows of it.
        PERFORM cancel_sending_again(job, array_agg(row_digest), array_agg((
                    SELECT max((SELECT read_at FROM answers WHERE id = part.answer_id))
                    FROM findings_about(one.row_digest) AS said JOIN answer_parts AS part ON part.id = said.part_id
                    WHERE said.result = 'accepted' AND part.job_id = of_job)))
        FROM row_verdicts(of_job) AS one WHERE is_disputed;
    END IF;
    DELETE FROM job_answers WHERE job_id = of_job;
    SELECT of_job, job.row_count, answer_id, listed_at INTO now.job_id, now.total_rows, now.answer_id, now.answered_at
    FROM parts_of_job(of_job) ORDER BY listed_at DESC LIMIT 1;
    -- A second reading may have taken away the job's only answer.
    IF NOT FOUND THEN
        RETURN;
    END IF;
    now.raised_at := CASE change WHEN 'raised' THEN clock_timestamp() ELSE earlier.raised_at END;
    now.needs_look := earlier.result IS DISTINCT FROM now.result OR earlier.needs_look;
    INSERT INTO job_answers SELECT (now).*;
    IF change = 'raised' AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO problems (tenant_id, destination_id, delivery_key)
        VALUES (job.tenant_id, job.destination_id, owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- Otherwise only a host that fetches answers does this, and a person can record one where there is no reader.
    PERFORM request_checks_after_answer() WHERE answers_added_by(of_job) IS NOT NULL;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL
       AND earlier.result IS DISTINCT FROM now.result
       AND (job.status = 'Completed') = (now.result = 'refused')
    THEN
        PERFORM announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END, now.result = 'refused');
    END IF;
    PERFORM announce(
        'job.answered', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object(
            'delivery_key', job.delivery_key,
            'answer', now.answer_id,
            'result', now.result,
            'rows', job.row_count,
            'accepted_rows', now.accepted_rows,
            'refused_rows', now.refused_rows,
            'summary', CASE
                WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0
                    THEN to_char(now.accepted_rows, 'FM999,999,999,999') || ' of '
                        || to_char(job.row_count, 'FM999,999,999,999') || ' accepted'
            END
        )
    );
END $$;
COMMENT ON FUNCTION record_verdict IS 'Stores and announces the host''s verdict, but only for a job that awaits one.';
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION request_checks_after_answer() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at FROM job_answers JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering' LIMIT 1000 FOR UPDATE OF job_answers SKIP LOCKED),
    requested AS (
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A look that is under way may have read the standing before it changed.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id)
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
COMMENT ON FUNCTION request_checks_after_answer IS
    'Makes a look due for each job whose result has changed, so that the reconciler weighs it.';
GRANT EXECUTE ON FUNCTION request_checks_after_answer TO waybill_worker;

CREATE FUNCTION is_partly_accepted(changed export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS job
        JOIN job_answers ON job_id = job.id
        WHERE job.tenant_id = changed.tenant_id
          AND job.delivery_key = changed.delivery_key
          AND result = 'partly_accepted'
          -- A replacement that has sent nothing may fail.
          AND (job.id = changed.id OR changed.status <> 'Failed')
    );
END $$;
COMMENT ON FUNCTION is_partly_accepted IS
    'True if the partner would get its accepted rows again by a replacement, its publish fence, or the outcome '
    'Failed, which returns all rows.';

CREATE FUNCTION guard_partly_accepted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the replacement of a partly accepted file.';

CREATE TRIGGER guard_partly_accepted_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_partly_accepted();
