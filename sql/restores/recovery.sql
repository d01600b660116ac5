-- Carries out `waybill database recover`, whose entry point is `recover_from_journals`. It restores the lost deliveries
-- from the imported journals, and ends recovery mode only if every journal was read and nothing suggests that one is
-- missing. Otherwise a person must find out what the partners received.
--
-- A "history" is the database's system identifier and timeline, which change with a restore or failover. A schedule,
-- serial number counter or ledger waits for a person while its `known_system` and `known_timeline` are those of another
-- history. sql/history/lost_commits.sql has the details.

CREATE FUNCTION end_of_backup() RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations))
    FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after the restore, before anybody noticed it. Such a publish says nothing about the
      -- backup, so only those before the first lost publish count.
      AND publish_intended_at < (
          SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance()
      )
$$;
COMMENT ON FUNCTION end_of_backup IS
    'Returns the time of the last publish that the restored database knows without the journals, or that of the last '
    'acceptance or the installation if it is later. The backup was made no earlier than this.';

CREATE FUNCTION journals_since(backup_time timestamptz)
RETURNS TABLE (place text, state text, seen_at timestamptz, publishes bigint)
LANGUAGE sql STABLE AS $$
    SELECT place,
           CASE
               WHEN handed_in_under = here::text THEN CASE WHEN has_gap THEN 'has_gap' ELSE 'read' END
               -- `seen_at` is updated only periodically, so the host may have run a little longer.
               WHEN seen_at > backup_time - interval '1 minute' THEN 'missing'
               ELSE 'stopped_before'
           END,
           seen_at,
           (SELECT count(*) FROM journal_lines WHERE journal_id = journals.id AND fenced_at > last_acceptance())
    FROM journals, database_history() AS here
    WHERE handed_in_under = here::text
       -- A journal that was last seen over 30 days before the backup is not listed.
       OR seen_at > backup_time - interval '30 days'
           -- Leave out a journal that was missing at an earlier restore and has not been seen since, because a person
           -- has already accepted its loss.
           AND NOT EXISTS (
               SELECT FROM accepted_losses AS accepted
               WHERE job_id IS NULL
                 AND NOT fences_intact
                 AND recorded_at > seen_at
                 AND handed_in_under IS DISTINCT FROM (accepted.system, accepted.timeline)::text
           )
    UNION ALL
    SELECT id, 'keeps_none', seen_at, 0
    FROM hosts
    WHERE version ~ '^0\.[0-3]\.'
      AND 'worker' = ANY (roles)
      AND coalesce(stopped_at, seen_at + interval '1 minute') > backup_time
$$;
COMMENT ON FUNCTION journals_since IS
    'Lists the hosts that may have published since the backup, with the number of lost publishes in each journal. '
    'state is read (imported), has_gap (imported but incomplete), missing (not imported), stopped_before (not '
    'imported, but last seen before the backup) or keeps_none (a worker of 0.3 or earlier, which has no journal).';

CREATE FUNCTION unjournaled_publishes() RETURNS SETOF jsonb LANGUAGE sql STABLE AS $$
    SELECT DISTINCT shown_as
    FROM (
        -- Each host also keeps its latest publish fence in a file, its "witness". `forgotten_fences` has those that the
        -- database turned out to lack.
        SELECT attempt_id, fenced_at,
               coalesce(
                   (SELECT to_jsonb(delivery_key) FROM export_jobs WHERE id = job_id), jsonb_build_object('job', job_id)
               ),
               NULL::uuid, NULL
        FROM forgotten_fences
        UNION ALL
        -- Each journal entry names an earlier delivery to its destination (`earlier_delivery`).
        SELECT (earlier ->> 'attempt')::uuid, (earlier ->> 'at')::timestamptz,
               jsonb_build_object('key_and_host', ARRAY[earlier ->> 'key', coalesce(earlier ->> 'by', '')]),
               (content #>> '{own,job,tenant_id}')::uuid, earlier ->> 'key'
        FROM journal_lines, jsonb_extract_path(content, 'earlier') AS earlier
        WHERE part = 'publish'
    ) AS known (attempt, fenced, shown_as, tenant, key)
    WHERE fenced > last_acceptance()
      AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (
          SELECT FROM export_jobs
          WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL
      )
$$;
COMMENT ON FUNCTION unjournaled_publishes IS
    'Returns the publishes that neither the backup nor an imported journal has, although a host''s witness or another '
    'journal entry shows that they happened. Each is evidence that a journal is missing. It is shown as a delivery '
    'key, as {"job": id} if the job is lost too, or as {"key_and_host": [key, worker]}.';

-- Sequential scans are turned off because the tables grow during this call, so a query plan that suits them while they
-- are small would become slow.
CREATE FUNCTION restore_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- The triggers are enabled again before the commit, so no other session sees them disabled. Constraints still
    -- apply.
    ALTER TABLE export_jobs DISABLE TRIGGER USER;
    ALTER TABLE export_attempt_events DISABLE TRIGGER USER;
    ALTER TABLE final_names DISABLE TRIGGER USER;
    FOR line IN
        SELECT one.*
        FROM journal_lines AS one,
             coalesce(
                 fenced_at,
                 CASE
                     WHEN content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows')
                         THEN (content #>> '{entry,recorded_at}')::timestamptz
                 END
             ) AS at
        WHERE part IN ('publish', 'request') AND NOT is_returned AND at > last_acceptance()
        ORDER BY at
    LOOP
        BEGIN
            PERFORM CASE line.part WHEN 'publish' THEN restore_delivery(line) ELSE restore_write_off(line) END;
        EXCEPTION
            -- restoring.sql raises this code for a delivery that cannot be restored. Only this line is rolled back.
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(
                    line.attempt_id, jsonb_build_object('violated_constraint', SQLERRM)
                );
        END;
    END LOOP;
    PERFORM restore_ended_runs(), flag_lost_answers(), restore_disputes(), restore_revocations();
    -- The last position in the delivery order must belong to the last publish, in whichever order the journals were
    -- imported, so each restored delivery is moved to the end, oldest first. `DEFAULT` is the next position. A delivery
    -- stays in place if its first job has a publish that did not come from a journal.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        PERFORM restore_rest_of_set(original) WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = original);
        UPDATE order_positions SET position = DEFAULT WHERE original_job_id = original AND NOT EXISTS (
            SELECT FROM export_jobs AS job WHERE id = original AND publish_intended_at IS NOT NULL
              AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id));
    END LOOP;
    -- PostgreSQL refuses to alter a table that has deferred checks pending, so they are run first.
    SET CONSTRAINTS ALL IMMEDIATE;
    ALTER TABLE export_jobs ENABLE TRIGGER USER;
    ALTER TABLE export_attempt_events ENABLE TRIGGER USER;
    ALTER TABLE final_names ENABLE TRIGGER USER;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN obstacles;
END $$;
COMMENT ON FUNCTION restore_deliveries IS
    'Restores the imported publishes and write-offs in the order in which they happened. Returns a JSON object with '
    'the reason for each attempt that could not be restored.';

CREATE FUNCTION resume_restored_ledgers(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE ledgers
    SET known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
COMMENT ON FUNCTION resume_restored_ledgers IS
    'Marks the ledgers of these destinations as complete in the present history, and wakes their queued jobs.';

CREATE FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    -- It was waiting if its history is older than that of the last acceptance, apart from an advance acceptance of
    -- lossless failovers. A `known_system` of 0 is a separate case, which `end_recovery_mode` explains.
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (in_advance AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
COMMENT ON FUNCTION waited_before_restore IS
    'True if a schedule, counter or ledger with this history was still waiting for a person''s confirmation after an '
    'earlier restore when the backup was made. The journals of the latest restore cannot replace that confirmation.';

CREATE FUNCTION end_recovery_mode(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    here record := database_history();
    with_lost_publishes uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- These destinations have a ledger that a person must confirm. A `known_system` of 0 marks a ledger, schedule or
    -- counter that is newer than the backup. A person may have given it a starting point, which the journals show only
    -- through a later publish, so it is resumed only if there was one.
    incomplete uuid[] := ARRAY(
        SELECT (content #>> '{own,job,destination_id}')::uuid
        FROM journal_lines
        WHERE lacks_rows AND fenced_at > last_acceptance()
        UNION
        SELECT destination_id
        FROM ledgers
        WHERE retired_at IS NULL
          AND send <> 'all'
          AND (
              waited_before_restore(known_system, known_timeline)
              OR (known_system = 0 AND destination_id <> ALL (with_lost_publishes))
          )
        UNION
        SELECT id FROM destinations WHERE NOT rules ? 'answers' AND awaits_lost_answer(id)
    );
    -- These destinations get answers from the partner, which may reveal a file that no journal has. Their ledgers are
    -- resumed later, by `resume_answered_ledgers`.
    awaiting_answers uuid[] := ARRAY(
        SELECT id
        FROM destinations
        WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (incomplete)
    );
    -- The schedules to resume.
    chains uuid[] := ARRAY(
        SELECT chain
        FROM schedules
        WHERE NOT waited_before_restore(known_system, known_timeline)
          AND (known_system <> 0 OR last_occurrence IS NOT NULL)
    );
BEGIN
    -- A direct change of the history would fire `mark_open_periods_uncertain`. Going through 0 avoids that, because the
    -- journals have shown which periods were sent.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM resume_restored_ledgers(
        ARRAY(
            SELECT DISTINCT destination_id FROM ledgers WHERE destination_id <> ALL (incomplete || awaiting_answers)
        )
    );
    -- Have all answers fetched again now, and drop any host's claim (`token`) on fetching them.
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    -- Only the newest recovery awaits answers.
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, awaiting_answers, incomplete <> '{}' FROM accepted;
    -- The lines of publishes whose rows are missing are kept, so that `unrecorded_deliveries` can report them.
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN awaiting_answers;
END $$;
COMMENT ON FUNCTION end_recovery_mode IS
    'Accepts the loss for all jobs, with no publish fence lost, and resumes the schedules, counters and ledgers that '
    'the journals have brought up to date. Returns the destinations whose ledgers wait until the partner''s answers '
    'are read.';

CREATE FUNCTION resume_answered_ledgers() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT loss_id, destination, EXISTS (SELECT FROM answers_about_lost_files(destination)) AS is_contradicted
        FROM recovered_losses
        JOIN accepted_losses AS accepted ON id = loss_id
        JOIN database_history() USING (system, timeline), unnest(awaits_answers) AS destination
        JOIN answer_folders AS folder ON destination_id = destination
        -- The folder was listed after the recovery, no host is fetching from it (`token`), the last fetch had no error
        -- and left no file for later (`due_at`), and every answer has been read.
        WHERE listed_at > accepted.recorded_at
          AND token IS NULL
          AND problem IS NULL
          AND coalesce(due_at < tried_at, true)
          AND NOT EXISTS (SELECT FROM answers WHERE destination_id = destination AND read_at IS NULL)
          AND NOT awaits_lost_answer(destination)
        FOR UPDATE OF recovered_losses SKIP LOCKED
    LOOP
        UPDATE recovered_losses
        SET awaits_answers = array_remove(awaits_answers, one.destination),
            is_in_doubt = is_in_doubt OR one.is_contradicted
        WHERE loss_id = one.loss_id;
        PERFORM resume_restored_ledgers(ARRAY[one.destination]) WHERE NOT one.is_contradicted;
    END LOOP;
END $$;
COMMENT ON FUNCTION resume_answered_ledgers IS
    'After a recovery, resumes a destination''s ledgers once the partner''s answers have been fetched and read. If an '
    'answer matches no delivery, it may be about a file that no journal had, and the ledgers keep waiting for a '
    'person.';

CREATE FUNCTION lock_for_recovery() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Waiting for one of these locks while holding another could cause a deadlock, so each try takes all or none.
    LOOP
        BEGIN
            LOCK TABLE export_jobs, deliveries, export_attempt_events, final_names, journal_lines,
                ledgers IN EXCLUSIVE MODE NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION lock_for_recovery IS 'Blocks all other writes to jobs and ledgers until the transaction ends.';

CREATE FUNCTION restore_journaled() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    waiting bigint := (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned);
BEGIN
    IF waiting > 0
       OR EXISTS (
           SELECT FROM journal_lines
           WHERE part = 'request'
             AND content #>> '{entry,action}' IN ('write_off_rows', 'resend_rows')
             AND NOT is_returned
       )
    THEN
        PERFORM lock_for_recovery();
        PERFORM restore_deliveries() WHERE installation_in_recovery_mode();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
COMMENT ON FUNCTION restore_journaled IS
    'Restores what the imported journals have, without ending recovery mode, and returns the number of publishes '
    'restored. waybill database accept calls it, so that what a person enters afterwards cannot contradict the '
    'delivery keys, serial numbers, runs and rows in the journals.';
GRANT EXECUTE ON FUNCTION restore_journaled TO waybill_corrector;

CREATE FUNCTION recover_from_journals(
    listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    accepted_until timestamptz := last_acceptance();
    backup_time timestamptz;
    obstacles jsonb;
    were_open uuid[] := ARRAY(SELECT id FROM export_jobs WHERE status IN ('Queued', 'Running', 'Delivering'));
    plan jsonb;
BEGIN
    PERFORM lock_for_recovery();
    IF NOT installation_in_recovery_mode() THEN
        RETURN NULL;
    END IF;
    backup_time := end_of_backup();
    plan := jsonb_build_object(
        'known_until', backup_time,
        'hosts', ARRAY(SELECT one FROM journals_since(backup_time) AS one ORDER BY place, state),
        'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1)
    );
    obstacles := restore_deliveries();
    PERFORM restore_rows_to_send_again();
    plan := plan || record_lost_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- The clock of the partner's server may be wrong. A file therefore also counts as new if it was modified after the
    -- last file in that folder that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed
        LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name)
                AND publish_intended_at BETWEEN accepted_until AND backup_time
    ),
    known_names AS NOT MATERIALIZED (
        SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled
    )
    SELECT plan || jsonb_build_object(
        'deliveries', ARRAY(
            SELECT jsonb_build_object(
                'job', line.job_id,
                'tenant', tenant,
                'destination_name', coalesce((SELECT name FROM destinations WHERE id = destination), destination::text),
                'delivery_key', key,
                'file', file,
                'serial', serial,
                'rows', content #> '{own,job,row_count}',
                'published_at', fenced_at,
                'status', (SELECT status FROM export_jobs WHERE id = line.job_id AND line.is_returned),
                'obstacle', obstacles -> attempt::text,
                'is_in_folder', (destination, file) IN (SELECT destination, name FROM listed)
            )
            FROM journaled
            JOIN journal_lines AS line ON attempt_id = attempt AND part = 'publish'
            ORDER BY ordinality
        ),
        'unknown_files', ARRAY(
            SELECT format('%s at %s', name, (SELECT name FROM destinations WHERE id = destination))
            FROM dated AS listed
            WHERE (modified >= floor(extract(epoch FROM backup_time)) OR modified > last_known)
              AND NOT EXISTS (SELECT FROM known_names WHERE name = listed.name)
              -- A trigger file or an acknowledgment is often named by adding an extension to the data file's name.
              AND NOT EXISTS (SELECT FROM known_names WHERE name = regexp_replace(listed.name, '\.[^.]*$', ''))
            ORDER BY 1
        ),
        'ended_jobs', ARRAY(
            SELECT id
            FROM export_jobs
            WHERE id = ANY (were_open) AND status NOT IN ('Queued', 'Running', 'Delivering')
            ORDER BY id
        ),
        'written_off_rows', (
            SELECT count(*)
            FROM journal_lines, journaled_rows(content -> 'write_off')
            WHERE part = 'request' AND is_returned AND content #>> '{entry,action}' = 'write_off_rows'
        ),
        'open_periods', (SELECT count(*) FROM open_periods WHERE closed_at IS NULL)
    )
    INTO plan;
    -- The last two conditions require that at least one journal was imported, and that no host that may have published
    -- since the backup has a missing or incomplete one.
    IF has_all_hosts
       AND obstacles = '{}'
       AND plan -> 'unjournaled' = '[]'
       AND (ignores_files OR plan -> 'unknown_files' = '[]')
       AND plan @? '$.hosts[*] ? (@.state == "read")'
       AND NOT plan @? '$.hosts[*] ? (@.state != "read" && @.state != "stopped_before")'
    THEN
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_recovery_mode(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $$;
COMMENT ON FUNCTION recover_from_journals IS
    'Restores the lost deliveries, ends recovery mode if nothing suggests a missing journal, and returns a report of '
    'both. A caller who wants only the plan rolls back. listings has the files in the partners'' folders, each as '
    'destination, name and modified (Unix time). has_all_hosts is false if the person knows of a missing journal, and '
    'ignores_files means that the unknown files in listings are not ours. In the report, obstacle says why a delivery '
    'could not be restored, unknown_files are new files that no job or journal explains, ended_jobs were unfinished '
    'before this call, and ends_hold says whether recovery mode has ended. Returns null outside recovery mode.';
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE FUNCTION wake_jobs_after_recovery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    -- The checks of the partner's server for unknown outcomes become due at once.
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION wake_jobs_after_recovery IS
    'Wakes the queued jobs that an acceptance lets continue. A broker outside the database is not restored with it, '
    'and may have used up their wake-ups after the backup.';

-- Deferred, so that a dry run, which is rolled back, does none of this work.
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION wake_jobs_after_recovery();
