-- An overdue answer needs a person until it has come. For its first week the view answer_concerns finds it by its time.
-- Older ones are found by a mark, so that the status does not read a destination's whole history.

CREATE FUNCTION answer_due_at(destination uuid, of_job uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT min(sent_at + period) FROM answer_waits(destination, of_job)
            WHERE lacks_answer AND sent_at >= began_at);
END $$;
COMMENT ON FUNCTION answer_due_at IS
    'When the first answer that a job still lacks is due. It is null if it lacks none.';

CREATE FUNCTION mark_overdue_answers() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
    since timestamptz;
    until timestamptz;
BEGIN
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
    'Brings the marks of one destination forward by up to a week. It returns false if all are less than a day old.';
GRANT EXECUTE ON FUNCTION mark_overdue_answers TO waybill_recovery;

CREATE FUNCTION long_unanswered_files(destination uuid) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    week_ago timestamptz := statement_timestamp() - interval '7 days';
    -- Whoever retires a destination accepts the answers that were already more than a week overdue.
    due_times tstzrange := tstzrange((
        SELECT max(recorded_at) - interval '7 days' FROM audit
        WHERE is_retired(destination) AND target = destination::text AND action = 'retire_destination'
          AND recorded_at < statement_timestamp()), week_ago);
BEGIN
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
    'The keys of the four newest files whose answer is more than a week overdue.';
