-- Imports the hosts' journals into the database after a restore. In recovery mode, each host copies the lines that the
-- database has lost into `journal_lines`, where they count as evidence of what was sent. recovery.sql restores the
-- deliveries from there.
--
-- journal_entries.sql has the keys of a `publish` line, and lost_requests.sql deals with `request` lines. A journal
-- also has `witness` lines, which name a publish fence that the host saw committed, without a copy of the job. Such a
-- line can show that a publish was lost, but cannot restore it.
--
-- A "history" is the database's system identifier and timeline, which change with a restore or failover. An
-- "acceptance" of the loss ends recovery mode if it is for all jobs.

CREATE FUNCTION last_acceptance() RETURNS timestamptz LANGUAGE sql STABLE
    RETURN (SELECT coalesce(max(recorded_at), '-infinity') FROM accepted_losses WHERE job_id IS NULL);
COMMENT ON FUNCTION last_acceptance IS
    'Returns when a loss was last accepted for all jobs, by a person or by a recovery from journals, or -infinity. A '
    'recovery ignores whatever was lost before this time.';
GRANT EXECUTE ON FUNCTION last_acceptance TO PUBLIC;

CREATE FUNCTION register_journal(journal uuid, journal_location text, journal_end text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Hosts call this repeatedly, so the row is written at most every ten seconds. A new journal copies only the audit
    -- entries that are made from now on.
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to)
        SELECT journal, journal_location, clock_timestamp(), coalesce(max(id), 0)
        FROM audit
        ON CONFLICT (id) DO UPDATE
        SET seen_at = excluded.seen_at;
    END IF;
    IF installation_in_recovery_mode() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, journal_end));
    END IF;
    -- Imported lines are kept for 30 days, because what people enter after a restore is checked against them.
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM resume_answered_ledgers();
    RETURN NULL;
END $$;
COMMENT ON FUNCTION register_journal IS
    'Records that a journal exists and its host is running. journal_location is the machine and data directory, and '
    'journal_end is a text that changes with every new line. If the journal must be imported, returns the present '
    'database_history as text, for finish_journal_import, and otherwise null. Outside recovery mode, it also removes '
    'old imported lines and calls resume_answered_ledgers.';
GRANT EXECUTE ON FUNCTION register_journal TO waybill_corrector, waybill_worker;

CREATE FUNCTION lost_attempts(jobs uuid[], attempts uuid[], line_times timestamptz[]) RETURNS uuid[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT attempt
        FROM unnest(jobs, attempts, line_times) AS one (job, attempt, line_time)
        WHERE line_time > (SELECT last_acceptance())
          -- A `request` line is not lost if the audit log still has its entry. In place of an attempt, such a line has
          -- a `request_line_id`, whose first eight bytes are the id of that entry.
          AND NOT EXISTS (
              SELECT FROM audit
              WHERE id = ('x' || encode(uuid_send(attempt), 'hex'))::bit(64)::bigint AND recorded_at = line_time
              OFFSET 0
          )
          -- A publish is imported if the database lacks its fence or its outcome. Once one line of an attempt has been
          -- imported, its other lines are imported too.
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
            PERFORM present_witness(line.job, line.attempt, line.at);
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
    'Stores lines of a journal, each a JSON text, in journal_lines. A witness line is not stored: '
    'present_witness records its publish fence as lost if the database lacks it. Does nothing outside recovery '
    'mode.';
GRANT EXECUTE ON FUNCTION import_journal_lines TO waybill_corrector, waybill_worker;

CREATE FUNCTION finish_journal_import(journal uuid, history text, journal_end text, gap boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = journal_end, has_gap = gap WHERE id = journal
$$;
COMMENT ON FUNCTION finish_journal_import IS
    'Records that a journal was imported up to journal_end, in the history that register_journal returned. gap means '
    'that the journal lacks lines that may be newer than the backup.';
GRANT EXECUTE ON FUNCTION finish_journal_import TO waybill_corrector, waybill_worker;

CREATE FUNCTION journaled_deliveries() RETURNS TABLE (
    attempt uuid, tenant uuid, destination uuid, key text, file text, has_arrived boolean, is_returned boolean,
    lacks_rows boolean, serial bigint
)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT line.attempt_id, (first_job #>> '{job,tenant_id}')::uuid, (first_job #>> '{job,destination_id}')::uuid,
           content #>> '{own,job,delivery_key}', content #>> '{own,job,expected_file_name}',
           EXISTS (
               SELECT FROM journal_lines
               WHERE attempt_id = line.attempt_id AND part = 'outcome' AND content ->> 'status' = 'Completed'
           ),
           line.is_returned, line.lacks_rows,
           -- `turn.serial` is the file's serial number. It is stored with the first job of a delivery, which may be
           -- among the `relatives`: the other jobs with this delivery key, and those of its set or run. A piece has its
           -- own number, because the job that was divided into pieces has none.
           coalesce(
               jsonb_path_query_first(content, '$.relatives[*].turn.serial') #>> '{}', content #>> '{own,turn,serial}'
           )::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first_job
    -- After accepting the loss, a person enters each destination's last serial number and confirms its ledgers, and
    -- these lines are still needed to check that. So only an acceptance in another history, which belongs to an earlier
    -- restore, limits the result, and not `last_acceptance`.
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
    'after a restore is checked against them. key is the delivery key, file the final name, and has_arrived means that '
    'the journal has the outcome Completed. is_returned means that the delivery has been restored, and lacks_rows that '
    'its ledger is still incomplete.';
GRANT EXECUTE ON FUNCTION journaled_deliveries TO waybill_corrector;

CREATE FUNCTION answers_about_lost_files(destination uuid) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
COMMENT ON FUNCTION answers_about_lost_files IS
    'Returns the names of the answers that were read since last_acceptance, match no delivery and still need '
    'attention. Each may be about a file that was lost in the restore. Answers are not fetched in recovery mode, so it '
    'is meant for use after the loss has been accepted.';

CREATE FUNCTION unrecorded_deliveries(destination uuid) RETURNS jsonb[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT ARRAY(
        SELECT DISTINCT shown_as
        FROM ledgers AS ledger,
             LATERAL (
                 SELECT EXISTS (
                     SELECT FROM row_batches
                     WHERE ledger_id = ledger.id
                       AND kind = 'skip'
                       AND built_at > (SELECT max(recorded_at) FROM accepted_losses)
                 )
             ) AS after_acceptance (has_skipped),
             LATERAL (
                 -- Jobs from before the ledger was confirmed after an earlier restore have been dealt with.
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
                       WHERE ledger_id = ledger.id AND built_at IS NOT NULL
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
    'whose rows are missing from a ledger that waits after the restore. Each is a delivery key, or {"file_of_answer": '
    'name} if only an answer shows it. Only ledgers with send = "once" count, and not one in which a person has '
    'skipped rows since the acceptance. The result keeps a person from confirming an incomplete ledger by accident.';
GRANT EXECUTE ON FUNCTION unrecorded_deliveries TO waybill_api;
