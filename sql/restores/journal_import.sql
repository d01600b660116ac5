-- In recovery mode, each host hands in the lines of its journal that the database has forgotten.
-- They count as evidence from then on.

CREATE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
COMMENT ON FUNCTION last_acceptance IS 'A person has accepted whatever was lost before this time.';
GRANT EXECUTE ON FUNCTION last_acceptance TO PUBLIC;

CREATE FUNCTION register_journal(journal uuid, its_place text, its_end text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to)
        SELECT journal, its_place, clock_timestamp(), coalesce(max(id), 0)
        FROM audit
        ON CONFLICT (id) DO UPDATE
        SET seen_at = excluded.seen_at;
    END IF;
    IF installation_in_recovery_mode() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, its_end));
    END IF;
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM resume_answered_ledgers();
    RETURN NULL;
END $$;
COMMENT ON FUNCTION register_journal IS
    'Notes that a journal exists. If the journal must be handed in, it returns the database_history for which that is '
    'done.';
GRANT EXECUTE ON FUNCTION register_journal TO waybill_corrector, waybill_worker;

CREATE FUNCTION lost_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt
        FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request_line_id begins with the id of its entry.
          AND NOT EXISTS (
              SELECT FROM audit
              WHERE id = ('x' || encode(uuid_send(attempt), 'hex'))::bit(64)::bigint AND recorded_at = fenced
              OFFSET 0
          )
          AND (
              EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt)
              OR (
                  SELECT attempt_id = attempt AND publish_intended_at IS NOT NULL AND status <> 'Delivering'
                  FROM export_jobs
                  WHERE id = job
              ) IS NOT TRUE
          )
    )
$$;
COMMENT ON FUNCTION lost_attempts IS
    'Those of these publishes of which the backup lacks the fence or the outcome, and those of these requests that it '
    'lacks.';
GRANT EXECUTE ON FUNCTION lost_attempts TO waybill_corrector, waybill_worker;

CREATE FUNCTION import_journal_lines(journal uuid, lines text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    line record;
BEGIN
    FOR line IN
        SELECT one.*
        FROM unnest(lines) AS written,
             jsonb_to_record(written::jsonb) AS one (job uuid, attempt uuid, part text, at timestamptz, content jsonb)
        WHERE installation_in_recovery_mode()
    LOOP
        IF line.part = 'witness' THEN
            PERFORM check_witnessed_fence(line.job, line.attempt, line.at);
        ELSE
            INSERT INTO journal_lines (attempt_id, part, job_id, journal_id, fenced_at, content)
            VALUES (
                line.attempt, line.part, line.job, journal, CASE line.part WHEN 'publish' THEN line.at END, line.content
            )
            ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION import_journal_lines IS 'Stores lines of a journal in recovery mode.';
GRANT EXECUTE ON FUNCTION import_journal_lines TO waybill_corrector, waybill_worker;

CREATE FUNCTION finish_journal_import(journal uuid, history text, its_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
COMMENT ON FUNCTION finish_journal_import IS 'Records that a journal was read to its end.';
GRANT EXECUTE ON FUNCTION finish_journal_import TO waybill_corrector, waybill_worker;

CREATE FUNCTION journaled_deliveries() RETURNS TABLE (
    attempt uuid, tenant uuid, destination uuid, key text, file text, has_arrived boolean, is_returned boolean,
    lacks_rows boolean, serial bigint
)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT line.attempt_id, (first #>> '{job,tenant_id}')::uuid, (first #>> '{job,destination_id}')::uuid,
           content #>> '{own,job,delivery_key}', content #>> '{own,job,expected_file_name}',
           EXISTS (
               SELECT FROM journal_lines
               WHERE attempt_id = line.attempt_id AND part = 'outcome' AND content ->> 'status' = 'Completed'
           ),
           line.is_returned, line.lacks_rows,
           -- The number is with the first job of a delivery. The run of a piece has none.
           coalesce(
               jsonb_path_query_first(content, '$.relatives[*].turn.serial') #>> '{}', content #>> '{own,turn,serial}'
           )::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A statement that follows an acceptance is still about the time before it.
    WHERE part = 'publish'
      AND fenced_at > coalesce(
          (
              SELECT recorded_at
              FROM accepted_losses, database_history() AS here
              WHERE job_id IS NULL
                AND (accepted_losses.system, accepted_losses.timeline) <> (here.system, here.timeline)
              ORDER BY id DESC LIMIT 1
          ),
          '-infinity'
      )
    ORDER BY fenced_at
$$;
COMMENT ON FUNCTION journaled_deliveries IS
    'What the journals say was published in the time that the latest restore has lost. People''s statements are '
    'compared with it.';
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE FUNCTION answers_about_lost_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
COMMENT ON FUNCTION answers_about_lost_files IS
    'The answers that were fetched since the latest restore, and fit no delivery.';

CREATE FUNCTION unrecorded_deliveries(destination uuid) RETURNS jsonb[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT called
        FROM row_records AS known,
             LATERAL (
                 SELECT EXISTS (
                     SELECT FROM row_batches
                     WHERE record_id = known.id
                       AND kind = 'skip'
                       AND built_at > (SELECT max(recorded_at) FROM accepted_losses)
                 )
             ) AS since (has_skipped),
             LATERAL (
                 SELECT to_jsonb(delivery_key)
                 FROM export_jobs AS job
                 WHERE NOT has_skipped
                   AND destination_id = destination
                   AND status = 'Completed'
                   AND delivery_forgotten
                   AND job.created_at > coalesce(
                       (SELECT began_at FROM row_batches WHERE id = restored_after), '-infinity'
                   )
                   AND NOT EXISTS (
                       SELECT FROM rows_in_file_of(job)
                       JOIN row_batches ON id = batch_id
                       WHERE record_id = known.id AND built_at IS NOT NULL
                   )
                 UNION ALL
                 SELECT jsonb_build_object('file_of_answer', name)
                 FROM answers_about_lost_files(destination) AS name
                 WHERE NOT has_skipped
                 UNION ALL
                 SELECT to_jsonb(key)
                 FROM journaled_deliveries() AS one
                 WHERE NOT has_skipped
                   AND one.destination = known.destination_id
                   AND has_arrived
                   AND (lacks_rows OR NOT is_returned)
             ) AS delivery (called)
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND send = 'once'
          AND why_ledger_waits(known) = 'restored'
        ORDER BY called LIMIT 10
    )
$$;
COMMENT ON FUNCTION unrecorded_deliveries IS
    'Some deliveries that a person, an answer or a journal shows to have arrived in the time that a restore has lost, '
    'and whose rows nobody has skipped since.';
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;
