-- Recovery mode ends without questions only if every journal was read, and nothing shows that one is missing.

CREATE FUNCTION end_of_backup() RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations))
    FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after a restore that nobody had noticed yet.
      AND publish_intended_at < (
          SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance()
      )
$$;
COMMENT ON FUNCTION end_of_backup IS
    'The time of the last publish that the restored database knows by itself. The backup is no older.';

CREATE FUNCTION journals_since(backup timestamptz)
RETURNS TABLE (place text, state text, seen_at timestamptz, publishes bigint)
LANGUAGE sql STABLE AS $$
    SELECT place,
           CASE
               WHEN handed_in_under = here::text THEN CASE WHEN has_gap THEN 'has_gap' ELSE 'read' END
               WHEN seen_at > backup - interval '1 minute' THEN 'missing'
               ELSE 'stopped_before'
           END,
           seen_at,
           (SELECT count(*) FROM journal_lines WHERE journal_id = journals.id AND fenced_at > last_acceptance())
    FROM journals, database_history() AS here
    WHERE handed_in_under = here::text
       OR seen_at > backup - interval '30 days'
           -- A journal that was missing at an earlier restore, and ever since, was accepted as lost.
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
      AND coalesce(stopped_at, seen_at + interval '1 minute') > backup
$$;
COMMENT ON FUNCTION journals_since IS
    'The hosts that may have published since the backup, and the status of their journals.';

CREATE FUNCTION unjournaled_publishes() RETURNS SETOF jsonb LANGUAGE sql STABLE AS $$
    SELECT DISTINCT called
    FROM (
        SELECT attempt_id, fenced_at,
               coalesce(
                   (SELECT to_jsonb(delivery_key) FROM export_jobs WHERE id = job_id), jsonb_build_object('job', job_id)
               ),
               NULL::uuid, NULL
        FROM forgotten_fences
        UNION ALL
        SELECT (earlier ->> 'attempt')::uuid, (earlier ->> 'at')::timestamptz,
               jsonb_build_object('key_and_host', ARRAY[earlier ->> 'key', coalesce(earlier ->> 'by', '')]),
               (content #>> '{own,job,tenant_id}')::uuid, earlier ->> 'key'
        FROM journal_lines, jsonb_extract_path(content, 'earlier') AS earlier
        WHERE part = 'publish'
    ) AS known (attempt, fenced, called, tenant, key)
    WHERE fenced > last_acceptance()
      AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (
          SELECT FROM export_jobs
          WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL
      )
$$;
COMMENT ON FUNCTION unjournaled_publishes IS
    'The publishes that a witness or another entry shows, and that neither the backup nor a journal has.';

-- The tables grow during this call, so a plan must not rest on their being small.
CREATE FUNCTION restore_deliveries() RETURNS jsonb LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- No other session sees the triggers turned off. The constraints stay in force.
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
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(
                    line.attempt_id, jsonb_build_object('violated_constraint', SQLERRM)
                );
        END;
    END LOOP;
    PERFORM restore_ended_runs(), restore_refusing_answers();
    -- The last turn must be that of the last publish, in whichever order the journals came.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        PERFORM restore_rest_of_set(original) WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = original);
        UPDATE turns SET position = DEFAULT WHERE original_job_id = original AND NOT EXISTS (
            SELECT FROM export_jobs AS job WHERE id = original AND publish_intended_at IS NOT NULL
              AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id));
    END LOOP;
    SET CONSTRAINTS ALL IMMEDIATE;
    ALTER TABLE export_jobs ENABLE TRIGGER USER;
    ALTER TABLE export_attempt_events ENABLE TRIGGER USER;
    ALTER TABLE final_names ENABLE TRIGGER USER;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN obstacles;
END $$;
COMMENT ON FUNCTION restore_deliveries IS
    'Restores the publishes and write-offs that were handed in, and returns the obstacle for each attempt that cannot '
    'be restored.';

CREATE FUNCTION resume_restored_ledgers(of_destinations uuid[]) RETURNS void LANGUAGE sql AS $$
    UPDATE row_records
    SET known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
COMMENT ON FUNCTION resume_restored_ledgers IS 'Ends the wait of the ledgers that are completely restored.';

CREATE FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (standing AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
COMMENT ON FUNCTION waited_before_restore IS
    'True of a schedule, counter or ledger that still lacked its statement about an earlier restore when the backup '
    'was made.';

CREATE FUNCTION end_recovery_mode(person text, reason text) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    here record := database_history();
    published uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- What is newer than the backup may have begun with a person's statement, of which only a later publish tells.
    doubted uuid[] := ARRAY(
        SELECT (content #>> '{own,job,destination_id}')::uuid
        FROM journal_lines
        WHERE lacks_rows AND fenced_at > last_acceptance()
        UNION
        SELECT destination_id
        FROM row_records
        WHERE retired_at IS NULL
          AND send <> 'all'
          AND (
              waited_before_restore(known_system, known_timeline)
              OR (known_system = 0 AND destination_id <> ALL (published))
          )
    );
    answered uuid[] := ARRAY(
        SELECT id FROM destinations WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (doubted)
    );
    chains uuid[] := ARRAY(
        SELECT chain
        FROM schedules
        WHERE NOT waited_before_restore(known_system, known_timeline)
          AND (known_system <> 0 OR last_occurrence IS NOT NULL)
    );
BEGIN
    -- By way of 0, the open periods are not put in doubt.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM resume_restored_ledgers(
        ARRAY(SELECT DISTINCT destination_id FROM row_records WHERE destination_id <> ALL (doubted || answered))
    );
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, answered, doubted <> '{}' FROM accepted;
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN answered;
END $$;
COMMENT ON FUNCTION end_recovery_mode IS
    'Accepts the loss, and resumes schedules, counters and ledgers. It returns the destinations whose answers are read '
    'first.';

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
        WHERE listed_at > accepted.recorded_at
          AND token IS NULL
          AND problem IS NULL
          AND coalesce(due_at < tried_at, true)
          AND NOT EXISTS (SELECT FROM answers WHERE destination_id = destination AND read_at IS NULL)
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
    'After a recovery, resumes a ledger once the partner''s answers are read, unless one is about a file that no '
    'journal had.';

CREATE FUNCTION lock_for_recovery() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- To wait for one of these locks while holding another could end in a deadlock.
    LOOP
        BEGIN
            LOCK TABLE export_jobs, deliveries, export_attempt_events, final_names, journal_lines,
                row_records IN EXCLUSIVE MODE NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION lock_for_recovery IS 'Keeps all other writers away from jobs and rows until the transaction ends.';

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
    'Restores the publishes that were handed in, and counts them. Their keys, numbers, runs and rows then bind a '
    'person''s statements.';
GRANT EXECUTE ON FUNCTION restore_journaled TO waybill_corrector;

CREATE FUNCTION recover_from_journals(
    listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text
) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    accepted timestamptz := last_acceptance();
    backup timestamptz;
    obstacles jsonb;
    were_open uuid[] := ARRAY(SELECT id FROM export_jobs WHERE status IN ('Queued', 'Running', 'Delivering'));
    plan jsonb;
BEGIN
    PERFORM lock_for_recovery();
    IF NOT installation_in_recovery_mode() THEN
        RETURN NULL;
    END IF;
    backup := end_of_backup();
    plan := jsonb_build_object(
        'known_until', backup,
        'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
        'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1)
    );
    obstacles := restore_deliveries();
    PERFORM restore_rows_to_send_again();
    plan := plan || restore_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- A server's clock may be wrong, so its files are also compared with the last one that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed
        LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name)
                AND publish_intended_at BETWEEN accepted AND backup
    ),
    ours AS NOT MATERIALIZED (SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled)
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
            WHERE (modified >= floor(extract(epoch FROM backup)) OR modified > last_known)
              AND NOT EXISTS (SELECT FROM ours WHERE name = listed.name)
              -- A trigger or an acknowledgment often adds an ending to the file's name.
              AND NOT EXISTS (SELECT FROM ours WHERE name = regexp_replace(listed.name, '\.[^.]*$', ''))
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
    'Restores the forgotten deliveries, ends recovery mode if nothing speaks against that, and describes both. A '
    'caller who only wants the plan rolls back. listings has the files in the partners'' folders.';
GRANT EXECUTE ON FUNCTION recover_from_journals TO waybill_corrector;

CREATE FUNCTION wake_jobs_after_recovery() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION wake_jobs_after_recovery IS
    'Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the '
    'time that was lost.';

-- Deferred, so that a dry run, which is rolled back, does none of this work.
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION wake_jobs_after_recovery();
