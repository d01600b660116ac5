-- Tracks files for which the partner's answer is long overdue.
--
-- An overdue answer needs attention until it arrives. During the first week, the view `answer_concerns` finds it by its
-- due time. Older ones are marked (`quotes.is_overdue`), so that a status request need not read a destination's whole
-- history.
--
-- `answer_waits` returns a row for each sent file and reader. The answer is due a `period` after `sent_at`, and
-- `began_at` is when Waybill began to fetch answers for that reader. Files that were sent earlier are never marked.

CREATE FUNCTION answer_due_at(destination uuid, of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(sent_at + period) FROM answer_waits(destination, of_job)
            WHERE lacks_answer AND sent_at >= began_at);
END $$;
COMMENT ON FUNCTION answer_due_at IS
    'Returns when the first answer that a job still lacks is due, or null if it lacks none.';

CREATE FUNCTION mark_overdue_answers() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
    since timestamptz;
    until timestamptz;
BEGIN
    -- A day's delay does no harm, because the marks are needed only once an answer is a week overdue.
    SELECT destination_id, coalesce(overdue_noted_until, began_at)
    INTO destination, since
    FROM answer_folders
    WHERE coalesce(overdue_noted_until, began_at) < statement_timestamp() - interval '1 day'
      AND NOT installation_in_recovery_mode()
    ORDER BY 2 LIMIT 1
    FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    until := least(since + interval '7 days', statement_timestamp());
    -- Once the marks have caught up with the present, clear those of jobs that have been answered since. Only the
    -- newest 5,000 are checked, to keep the statement short.
    UPDATE quotes SET is_overdue = NULL WHERE kind = 'key' AND job_id = ANY (ARRAY(
        SELECT job_id FROM (SELECT job_id FROM quotes WHERE destination_id = destination AND is_overdue
                            AND until = statement_timestamp() ORDER BY authorized_at DESC LIMIT 5000) AS marked
        WHERE answer_due_at(destination, job_id) IS NULL));
    UPDATE quotes SET is_overdue = true WHERE kind = 'key' AND job_id = ANY (ARRAY(
        SELECT job FROM answer_waits(destination, NULL, since, until) WHERE lacks_answer AND sent_at >= began_at));
    UPDATE answer_folders SET overdue_noted_until = until WHERE destination_id = destination;
    RETURN true;
END $$;
COMMENT ON FUNCTION mark_overdue_answers IS
    'Marks the overdue answers of the destination whose marks are oldest, covering up to one more week. Returns false '
    'if the marks of all destinations are less than a day old, and in recovery mode.';
GRANT EXECUTE ON FUNCTION mark_overdue_answers TO waybill_recovery;

CREATE FUNCTION long_unanswered_files(destination uuid) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    week_ago timestamptz := statement_timestamp() - interval '7 days';
    -- A person who retires a destination accepts that the answers which were already more than a week overdue will not
    -- come, so those are not reported.
    due_times tstzrange := tstzrange((
        SELECT max(recorded_at) - interval '7 days' FROM audit
        WHERE is_retired(destination) AND target = destination::text AND action = 'retire_destination'
          AND recorded_at < statement_timestamp()), week_ago);
BEGIN
    -- A mark may be out of date, so each job is checked again. `OFFSET 0` keeps that check outside the sorted subquery,
    -- so that it stops after four files.
    RETURN ARRAY(
        SELECT delivery_key
        FROM (SELECT job_id FROM quotes WHERE destination_id = destination AND is_overdue AND authorized_at < week_ago
              ORDER BY authorized_at DESC OFFSET 0) AS marked,
             LATERAL (SELECT delivery_key FROM export_jobs
                      WHERE id = job_id AND status = 'Completed' AND answer_due_at(destination, job_id) <@ due_times
                      LIMIT 1) AS job
        LIMIT 4);
END $$;
COMMENT ON FUNCTION long_unanswered_files IS
    'Returns the delivery keys of a destination''s four newest files whose answer is more than a week overdue.';
