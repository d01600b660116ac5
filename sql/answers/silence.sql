-- Acceptance by silence. Some partners write an answer only when something is wrong, so rows that they have not refused
-- within the agreed period count as accepted.
--
-- Silence counts only if Waybill would have seen a refusal, which note_silence records after a round (one poll of a
-- destination for answers). Silence is not an answer: it does not prove that a file arrived, and a later refusal still
-- counts.

CREATE FUNCTION note_silence(destination uuid, round_token uuid, rules_digest text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    round_began timestamptz := (
        SELECT tried_at FROM answer_folders WHERE destination_id = destination AND token = round_token
    );
    -- Silence does not count for files sent before the last restore or failover that lost data. Their refusal may have
    -- been lost with it, and may be gone from the partner's folder. Asking about the microsecond before an accepted
    -- loss makes was_lost_since consider that loss itself.
    last_loss timestamptz := (
        SELECT max(recorded_at)
        FROM accepted_losses
        WHERE job_id IS NULL AND was_lost_since(recorded_at - interval '1 microsecond')
    );
BEGIN
    -- Block changes of the rules. If a longer period committed meanwhile, sync_readers could not take back the range
    -- that this round adds.
    PERFORM FROM destinations WHERE id = destination FOR SHARE;
    -- `keys[1]` is the reader's current key. The range begins one period before the reader did (`began_at`), because
    -- the period of a file sent since then had not ended when polling began.
    INSERT INTO answer_readers AS known (destination_id, key, silent_for)
    SELECT destination, keys[1], tstzmultirange(tstzrange(since, round_began - period))
    FROM active_readers(destination), greatest(began_at - period, last_loss) AS since
    WHERE is_silent
      AND since < round_began - period
      AND NOT installation_in_recovery_mode()
      AND EXISTS (SELECT FROM destinations WHERE id = destination AND rules #>> '{answers,digest}' = rules_digest)
      AND NOT EXISTS (
          SELECT FROM answers
          WHERE destination_id = destination
            AND (needs_person OR read_at IS NULL)
            AND (
                outcome IS DISTINCT FROM 'read'
                OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND job_id IS NULL OFFSET 0)
            )
      )
    ON CONFLICT (destination_id, key) DO UPDATE
    SET silent_for = known.silent_for + excluded.silent_for;
END $$;
COMMENT ON FUNCTION note_silence IS
    'Called after a round that has fetched every answer. Lets silence count for the files whose period had ended when '
    'the round began, unless an answer is unread, unreadable or unmatched. `round_token` is the round''s token, and '
    '`rules_digest` identifies the answer rules that it used.';
GRANT EXECUTE ON FUNCTION note_silence TO waybill_worker;

CREATE FUNCTION silence_about(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    file_sent_at timestamptz := greatest(job.delivery_authorized_at, job.publish_intended_at);
    waits record;
BEGIN
    SELECT file_sent_at + max(period) FILTER (WHERE is_silent) AS until,
           bool_and(file_sent_at <@ silent_for) FILTER (WHERE is_silent) AS counts,
           bool_or(lacks_answer) AS lacks_answer
    INTO waits
    FROM answer_waits(job.destination_id, of_job);
    -- Silence accepts nothing if the partner may have refused rows that it has not named. That is so if it has both
    -- refused and accepted the file, if its counts do not fit, if it refuses a key that the file did not have or leaves
    -- a group undecided, or if it has refused a group of rows, left rows pending, or accepted only some rows without
    -- saying which.
    IF waits.until IS NULL
       OR waits.lacks_answer
       OR job.status <> 'Completed'
       OR EXISTS (
           SELECT FROM job_answers
           WHERE job_id = of_job
             AND (
                 result = 'refused'
                 OR is_disputed
                 OR counts_disagree
                 OR has_unplaced_doubts
                 OR refused_groups + pending_rows > 0
                 OR (result = 'partly_accepted' AND refused_rows = 0)
             )
       )
       OR EXISTS (
           SELECT FROM events
           WHERE job_id = of_job
             AND type = 'job.contradicted'
             AND detail ->> 'status' = 'Completed'
             AND NOT was_misread(job_id, detail)
       )
    THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object('until', waits.until, 'state', CASE
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(file_sent_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
COMMENT ON FUNCTION silence_about IS
    'Returns the status of acceptance by silence for the rows of a delivered file that no answer names: the end of the '
    'period (`until`), and a `state`. That is accepted, open (the period has not ended), unconfirmed (it has ended, '
    'but note_silence has not covered it yet), or lost (a restore or failover may have lost a refusal). Null if '
    'silence is not agreed, or if anything else leaves those rows in doubt.';
GRANT EXECUTE ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
