-- Verdicts. A job's verdict (`job_answers`) is the combined result of all answers to its file.
--
-- A change to the answers adds the job to `pending_verdicts`. In the same transaction, the host reads
-- facts_for_verdicts, decides in Rust (host/rules/src/answers/verdict/), and calls record_verdict. This file also has
-- the guard that keeps a partly accepted file from being replaced.
--
-- A mention is a row that the answer's text contains although the reader reported nothing about it (see mentions.sql).
-- A refusal is disputed if the partner has also accepted the row or file.

CREATE FUNCTION tally_named_rows(job export_jobs, parts bigint[], of_query text)
RETURNS TABLE (kind text, first_refusal bigint, last_acceptance bigint, last_receipt bigint, count bigint)
LANGUAGE plpgsql STABLE SET work_mem = '32MB' SET jit = off AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id
        FROM public.rows_in_file_of(job)
        JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.ledgers AS ledger ON ledger.id = batch.ledger_id
        WHERE ledger.query = of_query
          AND ledger.retired_at IS NULL
          AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id)
    );
    ignores_mentions boolean := public.was_accepted_by_hand(job.id);
BEGIN
    RETURN QUERY
    SELECT history.*, count(*)
    FROM (
        SELECT
            CASE
                WHEN bool_or(is_group) THEN 'group'
                -- `place` is an index in `parts`. Without a ledger, every row is assumed to be in the file.
                WHEN batches = '{}' OR bool_or(place IS NULL) THEN 'row'
                ELSE 'unknown_row'
            END,
            min(place) FILTER (WHERE result = 'refused') AS refused,
            max(place) FILTER (WHERE result = 'accepted') AS accepted,
            max(place) FILTER (WHERE result = 'received') AS received
        FROM (
            -- A mention is placed in the last part, so that no later acceptance of the whole file decides its row.
            SELECT row_digest, is_group, result,
                   CASE WHEN is_mention THEN cardinality(parts) ELSE part.place END - 1 AS place
            FROM unnest(parts) WITH ORDINALITY AS part (id, place),
                 LATERAL (
                     SELECT row_digest, is_group, result, code = 'mentioned without a result' AS is_mention
                     FROM public.answer_rows
                     WHERE part_id = part.id
                     OFFSET 0
                 ) AS reported
            WHERE NOT (is_mention AND ignores_mentions)
            UNION ALL
            -- The rows of the file itself. A null place marks a digest as one that the file had.
            SELECT entry.key, NULL, NULL, NULL
            FROM public.rows_in_file_of(job) AS one
            JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
            WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))
        ) AS every_row
        GROUP BY row_digest
    ) AS history
    WHERE num_nonnulls(refused, accepted, received) > 0
    GROUP BY 1, 2, 3, 4;
END $$;
COMMENT ON FUNCTION tally_named_rows IS
    'Counts the rows and groups that `parts` name. They are grouped by kind, and by the index in `parts` (from 0) of '
    'the first part that refuses them, the last that accepts them, and the last that reports them as received '
    '(`last_receipt`). The kind is group, row, or unknown_row for a row that the job''s file did not have, which only '
    'the ledger of `of_query` can show.';

CREATE FUNCTION count_refused_rows(
    of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint, OUT has_doubtful_labels boolean,
    OUT written_off bigint
)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    -- `is_current` means that the row still counts as sent by this file. A row that was written off singly counts as
    -- sent by a batch of the kind 'skip'. Under send = "all" (not filters_sent_rows), no row is sent again singly.
    WITH undecided_or_retried AS (
        SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND filters_sent_rows(ledger_id)) AS waiting,
               count(*) FILTER (WHERE NOT is_current AND filters_sent_rows(ledger_id)) AS retried,
               count(*) FILTER (WHERE is_disputed) AS contradicted, count(*) AS total
        FROM refused_rows_in_ledger(of_job)
        WHERE is_current IS NOT FALSE OR (batch_of_sent_row(row_digest)).kind IS DISTINCT FROM 'skip'
    ),
    refused AS (
        SELECT count(*) AS total, count(*) FILTER (WHERE is_disputed) AS contradicted
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group
    )
    -- A row that the partner accepts after it was written off (a batch of the kind 'skip') is disputed too, because it
    -- may have been settled another way in the meantime.
    SELECT waiting, retried,
           one.contradicted + CASE WHEN refused.contradicted = 0 THEN 0 ELSE (
               SELECT count(*)
               FROM row_verdicts(of_job)
               WHERE is_disputed AND (batch_of_sent_row(row_digest)).kind = 'skip'
           ) END,
           refused.total - one.total
    INTO releasable, released, disputed, written_off
    FROM undecided_or_retried AS one, refused;
    -- A row that was sent again, and was written off only after a later file, counts as sent again here.
    IF written_off > 0 THEN
        SELECT written_off - greatest(count(*) - released, 0), greatest(count(*), released) INTO written_off, released
        FROM refusals_of_job(of_job)
        WHERE decision = 'retried' AND is_filtered AND number IS NOT NULL;
    END IF;
    IF releasable > 0 AND refusals_are_written_off(of_job) THEN
        written_off := written_off + releasable;
    END IF;
    has_doubtful_labels := releasable > 0
        AND (SELECT doubt_about_labels(job) FROM export_jobs AS job WHERE id = of_job) IS NOT NULL;
END $$;
COMMENT ON FUNCTION count_refused_rows IS
    'Counts a job''s refused rows by status, for the database roles that may not read the rows themselves. '
    '`releasable`: the row still counts as sent, and is not disputed. `released`: it was marked to be sent again, or '
    'was sent again. `disputed`: the partner has also accepted it. `written_off`: a person has written it off. '
    '`has_doubtful_labels`: see doubt_about_labels.';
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

CREATE FUNCTION facts_for_verdicts() RETURNS TABLE (job uuid, earlier jsonb, facts jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    sent export_jobs;
BEGIN
    FOR job IN SELECT job_id FROM pending_verdicts ORDER BY job_id FOR UPDATE SKIP LOCKED LOOP
        -- The seed 71 selects the lock on a job's verdict. A person's decision to send its rows again takes the same
        -- lock.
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
                   rules ? 'reads_returns' AS lists_returns, row_counts.*,
                   -- The part 'unclear' has the records that the reader did not understand.
                   EXISTS (
                       SELECT FROM answer_parts WHERE answer_id = matched.answer_id AND grouped_by = 'unclear'
                   ) AS is_incomplete,
                   jsonb_build_object(
                       'total', (part).counted_rows,
                       'accepted', (part).counted_accepted,
                       'pending', (part).counted_pending,
                       'refused', (part).counted_refused
                   ) AS counts
            FROM parts_of_job(job) AS matched,
                 LATERAL (SELECT rules FROM answers WHERE id = matched.answer_id OFFSET 0) AS answer,
                 LATERAL (
                     SELECT
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND NOT is_group) AS refused_rows,
                         count(DISTINCT row_digest) FILTER (WHERE result = 'refused' AND is_group) AS refused_groups,
                         -- A mention is stored as 'received', but the partner has not reported it as pending.
                         count(*) FILTER (WHERE result = 'received' AND code <> 'mentioned without a result') > 0
                             AS names_pending
                     FROM answer_rows
                     WHERE part_id = (part).id AND result <> 'accepted'
                 ) AS row_counts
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
    'For each job in `pending_verdicts`, returns its current verdict (`earlier`) and what its answers say (`facts`). '
    '`facts` has the file''s number of `rows`, `is_replacement`, `reports` (what each part says, oldest first), and '
    '`named` (the result of tally_named_rows). AnswerFacts in host/rules describes the keys. It locks the jobs'' '
    'verdicts, so that the facts stay valid until the transaction ends.';
GRANT EXECUTE ON FUNCTION facts_for_verdicts TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION record_verdict(of_job uuid, verdict jsonb, change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    earlier job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    updated job_answers := jsonb_populate_record(earlier, verdict);
    is_found boolean;
BEGIN
    DELETE FROM pending_verdicts WHERE job_id = of_job;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- The file was thought lost, and the partner's first decision about it refuses something.
    is_found := CASE
        WHEN coalesce(earlier.result, 'received') = 'received' AND coalesce(earlier.refused_rows, 0) = 0
            AND (updated.result IN ('refused', 'partly_accepted') OR updated.refused_rows > 0)
        THEN is_given_up_as_lost(job)
    END;
    -- A second acceptance may change nothing in the verdict, and still come after a decision.
    PERFORM heed_late_acceptance(
        job, updated,
        change = 'raised' AND updated.result = 'partly_accepted' AND (updated.is_disputed OR updated.disputed_rows > 0)
    );
    PERFORM cancel_pending_resend(job, 'infinity') WHERE is_found;
    -- An unchanged verdict needs no write, unless the job has lost all its answers and the verdict must be deleted.
    IF change = 'none' AND EXISTS (SELECT FROM parts_of_job(of_job)) THEN
        RETURN;
    END IF;
    DELETE FROM job_answers WHERE job_id = of_job;
    SELECT of_job, job.row_count, answer_id, listed_at
    INTO updated.job_id, updated.total_rows, updated.answer_id, updated.answered_at
    FROM parts_of_job(of_job) ORDER BY listed_at DESC LIMIT 1;
    -- A second reading may have taken away the job's only answer.
    IF NOT FOUND THEN
        RETURN;
    END IF;
    updated.raised_at := CASE change WHEN 'raised' THEN clock_timestamp() ELSE earlier.raised_at END;
    updated.needs_look := earlier.result IS DISTINCT FROM updated.result OR earlier.needs_look;
    INSERT INTO job_answers SELECT (updated).*;
    IF change = 'raised' AND updated.result = 'partly_accepted' THEN
        -- Clearing the state of a problem that is already open makes it be announced again.
        INSERT INTO problems (tenant_id, destination_id, delivery_key)
        VALUES (job.tenant_id, job.destination_id, main_delivery_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- Normally a host that fetches answers requests the checks. A person can record an answer for a destination without
    -- a reader, so it is done here for such answers.
    PERFORM request_checks_after_answer() WHERE answers_added_by(of_job) IS NOT NULL;
    -- A contradiction is normally announced by the check of the partner's server, but a purged job gets no checks.
    IF job.purged_at IS NOT NULL
       AND earlier.result IS DISTINCT FROM updated.result
       AND (job.status = 'Completed') = (updated.result = 'refused')
    THEN
        PERFORM announce_contradiction(job.id, CASE updated.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END, updated.result = 'refused');
    -- A person's statement counts at once, because a destination that is disabled or unreachable gets no checks.
    ELSIF job.status = 'Completed' AND updated.result = 'refused' AND earlier.result IS DISTINCT FROM 'refused'
       AND answers_added_by(of_job) IS NOT NULL
    THEN
        PERFORM announce_contradiction(job.id, 'The partner refused this file.', true);
    END IF;
    PERFORM announce(
        'job.answered', job.tenant_id, job.destination_id, job.id,
        jsonb_build_object(
            'delivery_key', job.delivery_key,
            'answer', updated.answer_id,
            'result', updated.result,
            'rows', job.row_count,
            'accepted_rows', updated.accepted_rows,
            'refused_rows', updated.refused_rows,
            'summary', CASE
                WHEN updated.result = 'partly_accepted' OR updated.accepted_rows > 0
                    THEN to_char(updated.accepted_rows, 'FM999,999,999,999') || ' of '
                        || to_char(job.row_count, 'FM999,999,999,999') || ' accepted'
            END
        )
    );
END $$;
COMMENT ON FUNCTION record_verdict IS
    'Stores the host''s verdict on a job, and announces it. Does nothing unless the job is in `pending_verdicts`. The '
    'keys of `verdict` are columns of `job_answers`. `change` compares the verdict with the earlier one: none, '
    'updated, or raised (the result changed, or more is refused or disputed).';
GRANT EXECUTE ON FUNCTION record_verdict TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION request_checks_after_answer() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at
        FROM job_answers
        JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering'
        LIMIT 1000
        FOR UPDATE OF job_answers SKIP LOCKED
    ),
    requested AS (
        -- An attempt has one row in `looks`. If its checks have ended, they are reopened for one more. Otherwise the
        -- next one is only brought forward.
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A check in progress may have read the verdict before it changed. Such a job keeps `needs_look`, and a later
        -- call requests its check.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id
    )
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
COMMENT ON FUNCTION request_checks_after_answer IS
    'Schedules a check of the partner''s server (a row of `looks`) for each job whose result has changed '
    '(`job_answers.needs_look`). In that check, the reconciler weighs the new result as evidence. A call handles up to '
    '1,000 jobs, and leaves those that are still Delivering for later.';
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
    'True if the partner has partly accepted a file of this delivery, so that the insertion or update of the job''s '
    'row, whose new values are `changed`, must be skipped. The callers ask before creating a replacement, before its '
    'publish fence, and before correcting a job to Failed, which makes all its rows owed again. Each of those would '
    'send the accepted rows a second time.';

CREATE FUNCTION guard_partly_accepted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_partly_accepted IS 'Skips the insertion of a job that would replace a partly accepted file.';

CREATE TRIGGER guard_partly_accepted_insert BEFORE INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION guard_partly_accepted();
