-- A partner may accept rows after a person has decided to send them again: it has found a file that it had mislaid, or
-- has taken back a refusal. The decision is then canceled, so that the file is judged as if nobody had made it.
--
-- That needs nobody if the decision rested only on what the acceptance has disproved, and no other file has the rows.
-- In every other case the delivery also needs attention.
--
-- Two other answers cancel such a decision until a file has taken the rows: the first refusal in a file that was
-- thought lost, and an unmatched acceptance that may be about the file. Both need attention. So does a lost file that
-- reappears on the partner's server.

CREATE FUNCTION last_acceptance_of(of_job uuid) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT max(greatest(answer.read_at, (part).decided_at))
        FROM parts_of_job(of_job) AS matched,
             LATERAL (SELECT read_at FROM answers WHERE id = matched.answer_id OFFSET 0) AS answer
        WHERE coalesce((part).file_result IN ('accepted', 'partly_accepted'), accepts_unnamed_rows)
           OR (part).counted_accepted > 0
           OR (SELECT true FROM answer_rows WHERE part_id = (part).id AND result = 'accepted' LIMIT 1)
    );
END $$;
COMMENT ON FUNCTION last_acceptance_of IS
    'Returns when Waybill last learned that the partner accepts some or all of a job''s file, or null.';

CREATE FUNCTION rows_accepted_since_decision(job export_jobs, file_accepted_at timestamptz)
RETURNS TABLE (key uuid, is_refused_by_name boolean)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT marked.key, named.is_refused
    FROM rows_marked_to_send_again(job) AS marked,
         LATERAL (
             SELECT coalesce(bool_or(reported.result = 'refused'), false) AS is_refused,
                    max(greatest(answer.read_at, part.decided_at)) FILTER (WHERE reported.result = 'accepted')
                        AS accepted_at
             FROM findings_about(marked.key) AS reported,
                  LATERAL (SELECT * FROM answer_parts WHERE id = reported.part_id OFFSET 0) AS part,
                  LATERAL (SELECT read_at, outcome FROM answers WHERE id = part.answer_id OFFSET 0) AS answer
             WHERE part.job_id = job.id AND answer.outcome = 'read'
         ) AS named
    -- A person who decided later knew of the acceptance.
    WHERE marked.decided_at < CASE WHEN named.is_refused THEN named.accepted_at ELSE file_accepted_at END;
END $$;
COMMENT ON FUNCTION rows_accepted_since_decision IS
    'Returns the rows of a job''s file that the partner has accepted since a person decided to send them again. A row '
    'that was refused or returned by name needs an acceptance by name. For any other, file_accepted_at counts.';

CREATE FUNCTION may_withdraw_decision(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM unnest(job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one)) AS file,
               rows_marked_to_send_again(file)
    );
END $$;
COMMENT ON FUNCTION may_withdraw_decision IS
    'True if a person has decided to send rows of a job''s file or set again, which its acceptance could withdraw.';

CREATE FUNCTION report_accepted_copies(job export_jobs) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    first_id uuid := coalesce(job.resends, job.replaces_job_id, job.id);
    first_copy uuid;
    resend export_jobs;
BEGIN
    FOR resend IN SELECT * FROM export_jobs WHERE resends = first_id LOOP
        -- A replacement may have delivered the first copy.
        first_copy := (SELECT (one.job).id FROM jobs_of_set(first_id) AS one ORDER BY place DESC LIMIT 1);
        CONTINUE WHEN (last_acceptance_of(first_copy) > resend.created_at) IS NOT TRUE
            OR last_acceptance_of(resend.id) IS NULL;
        PERFORM announce_contradiction(
            first_copy,
            format(
                'The partner has accepted this file and also its copy %s, so it has arrived twice.', resend.delivery_key
            ),
            false, false, 'Completed'
        );
    END LOOP;
END $$;
COMMENT ON FUNCTION report_accepted_copies IS
    'Reports a contradiction if the partner has accepted both a kept file and its resend, unless the person who '
    'requested the resend knew of the first acceptance. `job` is either of the two.';

CREATE FUNCTION cancel_pending_resend(job export_jobs, decided_before timestamptz) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM cancel_sending_again(file, pending.keys)
    FROM unnest(job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one WHERE (one.job).id <> job.id)) AS file,
         LATERAL (
             SELECT array_agg(marked.key) AS keys
             FROM rows_marked_to_send_again(file) AS marked
             WHERE marked.decided_at < decided_before
               AND (SELECT true FROM row_entries WHERE key = marked.key AND is_current LIMIT 1) IS NULL
         ) AS pending
    WHERE pending.keys IS NOT NULL;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION cancel_pending_resend IS
    'Cancels the decisions to send again those rows of a job''s file or set that no later file has taken. Returns '
    'whether there were any.';

CREATE FUNCTION heed_unmatched_acceptance(answer answers) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    job export_jobs;
BEGIN
    FOR job IN
        SELECT *
        FROM export_jobs
        WHERE id = ANY (ARRAY(
            SELECT unnest(fitting_jobs)
            FROM answer_parts AS part
            WHERE answer_id = answer.id
              AND job_id IS NULL
              AND (
                  file_result IN ('accepted', 'partly_accepted') OR counted_accepted > 0
                  OR (SELECT true FROM answer_rows WHERE part_id = part.id AND result = 'accepted' LIMIT 1)
              )
        ))
    LOOP
        CONTINUE WHEN is_replaced_by_later_files(job) IS NOT TRUE;
        PERFORM FROM ledgers WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
        CONTINUE WHEN NOT cancel_pending_resend(job, answer.read_at);
        PERFORM announce_contradiction(
            job.id,
            'An acceptance that is not matched yet may be about this file. Its rows are not sent again unless a person '
            'repeats that decision.',
            false, true, 'Completed'
        );
    END LOOP;
END $$;
COMMENT ON FUNCTION heed_unmatched_acceptance IS
    'Keeps the rows of each file that an unmatched acceptance may be about from being sent again, and reports that as '
    'a contradiction.';

CREATE FUNCTION heed_reappeared_file(of_job uuid, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    PERFORM FROM ledgers WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    IF is_given_up_as_lost(job) IS NOT TRUE THEN
        RETURN false;
    END IF;
    -- A set is lost and found as a whole.
    PERFORM cancel_sending_again(file, ARRAY(SELECT key FROM rows_marked_to_send_again(file)))
    FROM unnest(job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one WHERE (one.job).id <> job.id)) AS file;
    RETURN announce_contradiction(job.id, why, false, true, 'Completed');
END $$;
COMMENT ON FUNCTION heed_reappeared_file IS
    'Called when a check finds a delivered file that was last found gone. If a person has decided to send its rows '
    'again, this cancels that decision, reports the contradiction `why` and returns true.';
GRANT EXECUTE ON FUNCTION heed_reappeared_file TO waybill_reconciler;

CREATE FUNCTION heed_late_acceptance(job export_jobs, verdict job_answers, is_reported boolean) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    accepted_at timestamptz;
    files export_jobs[];
    was_lost boolean;
    file export_jobs;
    keys uuid[];
    has_unnamed_rows boolean;
    has_other_grounds boolean := false;
    are_in_other_files boolean := false;
BEGIN
    IF verdict.result = 'refused'
       OR verdict.shows_no_acceptance
       OR (verdict.result = 'received' AND coalesce(verdict.accepted_rows, 0) = 0)
    THEN
        RETURN;
    END IF;
    PERFORM report_accepted_copies(job);
    IF NOT may_withdraw_decision(job) THEN
        RETURN;
    END IF;
    accepted_at := last_acceptance_of(job.id);
    files := job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one WHERE (one.job).id <> job.id);
    was_lost := is_replaced_by_later_files(job);
    FOREACH file IN ARRAY files LOOP
        -- A set is lost and found as a whole, but the partner refuses each of its files separately.
        CONTINUE WHEN file.id <> job.id AND (
            NOT was_lost
            OR EXISTS (SELECT FROM job_answers WHERE job_id = file.id AND result IN ('refused', 'partly_accepted'))
        );
        SELECT array_agg(key), bool_or(NOT is_refused_by_name)
        INTO keys, has_unnamed_rows
        FROM rows_accepted_since_decision(file, accepted_at);
        CONTINUE WHEN keys IS NULL;
        has_other_grounds := has_other_grounds OR (has_unnamed_rows AND NOT was_lost);
        are_in_other_files := cancel_sending_again(file, keys) OR are_in_other_files;
    END LOOP;
    IF (are_in_other_files OR has_other_grounds) AND NOT is_reported THEN
        PERFORM announce_contradiction(
            job.id,
            'The partner has accepted rows of this file after a person decided to send them again. ' || CASE
                WHEN are_in_other_files
                    THEN 'They are in another file too. Unless that is still waiting, they may have arrived twice.'
                ELSE 'They are not sent again unless a person repeats that decision.'
            END,
            false, true, 'Completed'
        );
    END IF;
END $$;
COMMENT ON FUNCTION heed_late_acceptance IS
    'Cancels the decisions to send rows again that a job''s new verdict has overtaken, and reports the cases that need '
    'a person as a contradiction. is_reported says that the verdict itself is about to raise such a problem.';
