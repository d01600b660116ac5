-- Imports the hosts' journals into the database after a restore. In recovery mode, each host copies the lines that the
-- database has lost into `journal_lines`, where they count as evidence of what was sent. recovery.sql restores the
-- deliveries from there.
--
-- `journals` lists the known journals. Its `handed_in_under` and `handed_in_up_to` say in which database history, and
-- up to which point, each was imported. In `journal_lines`, `part` is the kind of line, `fenced_at` is the time of a
-- publish fence, and `is_returned` means that the line has been restored.

CREATE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
COMMENT ON FUNCTION last_acceptance IS
    'Returns when a person last accepted a loss for all jobs, or -infinity. A recovery ignores whatever was lost '
    'before this time.';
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
    'Records that a journal exists and its host is running. its_place is the machine and data directory, and its_end '
    'is a text that changes with every new line. If the journal must be imported, returns the present database_history '
    'as text, for finish_journal_import, and otherwise null. Outside recovery mode, it also removes old imported lines '
    'and calls resume_answered_ledgers.';
GRANT EXECUTE ON FUNCTION register_journal TO waybill_corrector, waybill_worker;

CREATE FUNCTION lost_attempts(jobs uuid[], attempts uuid[], fences timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt
        FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request is not lost if the audit has its entry. In place of an attempt, its line has a `request_line_id`,
          -- whose first eight bytes are the id of that entry.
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
    'Takes the job, attempt and time of some journal lines, as parallel arrays. Returns the attempts whose lines must '
    'be imported: publishes whose fence or outcome is missing from the backup, and requests that are missing from it.';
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
COMMENT ON FUNCTION import_journal_lines IS
    'Stores lines of a journal, each a JSON text, in journal_lines. A witness line goes to check_witnessed_fence '
    'instead. Does nothing outside recovery mode.';
GRANT EXECUTE ON FUNCTION import_journal_lines TO waybill_corrector, waybill_worker;

CREATE FUNCTION finish_journal_import(journal uuid, history text, its_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
COMMENT ON FUNCTION finish_journal_import IS
    'Records that a journal was imported up to its_end, in the history that register_journal returned. gap means that '
    'the journal lacks a part that may be newer than the backup.';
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
           -- The serial number is stored with the first job of a delivery, which may be one of the relatives. A piece
           -- has its own number, because its run has none.
           coalesce(
               jsonb_path_query_first(content, '$.relatives[*].turn.serial') #>> '{}', content #>> '{own,turn,serial}'
           )::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A person enters last numbers and confirms ledgers after accepting the loss, and these lines are still needed
    -- then. So only acceptances in another history limit the result, and not `last_acceptance`.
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
    'Returns the publishes that the latest restore has lost, according to the imported journals. What people enter '
    'after a restore is checked against them. is_returned means that the delivery has been restored, and lacks_rows '
    'that its ledger is still incomplete.';
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE FUNCTION answers_about_lost_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
COMMENT ON FUNCTION answers_about_lost_files IS
    'Returns the names of the answers that were read since the latest restore, match no delivery and still need '
    'attention. Each may be about a file that was lost in the restore.';

CREATE FUNCTION unrecorded_deliveries(destination uuid) RETURNS jsonb[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT shown_as
        FROM row_records AS ledger,
             LATERAL (
                 SELECT EXISTS (
                     SELECT FROM row_batches
                     WHERE record_id = ledger.id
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
                       WHERE record_id = ledger.id AND built_at IS NOT NULL
                   )
                 UNION ALL
                 SELECT jsonb_build_object('file_of_answer', name)
                 FROM answers_about_lost_files(destination) AS name
                 WHERE NOT has_skipped
                 UNION ALL
                 SELECT to_jsonb(key)
                 FROM journaled_deliveries() AS one
                 WHERE NOT has_skipped
                   AND one.destination = ledger.destination_id
                   AND has_arrived
                   AND (lacks_rows OR NOT is_returned)
             ) AS delivery (shown_as)
        WHERE destination_id = destination
          AND retired_at IS NULL
          AND send = 'once'
          AND why_ledger_waits(ledger) = 'restored'
        ORDER BY shown_as LIMIT 10
    )
$$;
COMMENT ON FUNCTION unrecorded_deliveries IS
    'Returns up to ten deliveries that arrived after the backup, according to a person, an answer or a journal, and '
    'whose rows are missing from a ledger that waits after the restore. A ledger in which a person has skipped rows '
    'since the acceptance is left out. The result keeps a person from confirming an incomplete ledger by accident.';
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;
