-- Deals with people's requests and decisions that were lost in a restore. Workers copy the relevant entries of the
-- audit log to their journals. A recovery revokes tokens again, and lists the other requests without repeating
-- them. If one was meant to keep something from being sent, such as a cancellation, the destination is disabled so that
-- a person can repeat it first.
--
-- Some audit actions need explaining. `row.release` asks to send rows again, `row.skip` records rows as sent without
-- sending them, and `row.decide` is a decision on owed rows. `destination.state_serial` sets the last serial number.
-- `job.reconcile` settles an unknown outcome, and `job.correct` changes a known one. Five actions are not requests:
-- `write_off_rows` and `resend_rows` have the rows that a request affected (see write_offs.sql), `refusing_answer`
-- and `add_answer` describe a partner's answer (see `flag_lost_answers`), and `dispute_outcome` is a check's finding.

CREATE FUNCTION request_line_id(entry bigint, recorded timestamptz) RETURNS uuid LANGUAGE sql IMMUTABLE
    RETURN encode(int8send(entry) || timestamptz_send(recorded), 'hex')::uuid;
COMMENT ON FUNCTION request_line_id IS
    'Returns the id that an audit entry has in every journal. It includes the time, because the entry''s own id can be '
    'used again after a restore.';
GRANT EXECUTE ON FUNCTION request_line_id TO PUBLIC;

CREATE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id),
           coalesce(
               jsonb_agg(
                   jsonb_build_object(
                       'job', coalesce(job.id, line),
                       'attempt', line,
                       'part', 'request',
                       'at', recorded_at,
                       'content', jsonb_build_object(
                           'entry', entry,
                           'destination', destination.id,
                           'key', job.delivery_key,
                           'is_piece', action = 'job.give_up' AND (
                               SELECT bool_or(piece_of IS NOT NULL)
                               FROM export_jobs
                               WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                           ),
                           'write_off', CASE
                               WHEN action IN ('write_off_rows', 'resend_rows') THEN journal_write_off(entry.detail)
                           END,
                           -- If a person ended or edited a scheduled job, the job is copied too, without its position
                           -- in the delivery order (`turn`) and its files. See `restore_ended_runs`.
                           'run', CASE
                               WHEN job.occurrence IS NOT NULL
                                   AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                               THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name'
                           END
                       )
                   )
                   ORDER BY entry.id
               ) FILTER (
                   -- A request (an entry with an `origin`) is copied only if it may have taken effect. A new job is not
                   -- copied once it has been published, because the publish has a line of its own, or if it has turned
                   -- out to have nothing to send.
                   WHERE action IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows', 'dispute_outcome')
                      OR origin IS NOT NULL
                          AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore')
                          AND CASE
                              WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now')
                                  THEN job.id IS NOT NULL
                                      AND job.publish_intended_at IS NULL
                                      AND job.rejection ->> 'code' IS DISTINCT FROM 'nothing_to_send'
                              WHEN action = 'job.cancel'
                                  THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
                              WHEN action = 'job.edit' THEN job.version > 1
                              WHEN action IN ('row.skip', 'row.decide')
                                  THEN outcome IS NULL
                                      OR EXISTS (
                                          SELECT FROM ledgers AS ledger
                                          JOIN row_batches ON ledger_id = ledger.id
                                          WHERE destination_id = destination.id
                                            AND kind = 'skip'
                                            AND built_at > recorded_at
                                      )
                              WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
                              WHEN action = 'destination.enable' THEN destination.enabled
                              -- The first four outcomes are the successes of these actions. `Held` means that the
                              -- counter still waits after a restore. With `NotKnown` or no outcome, the request may
                              -- have succeeded.
                              WHEN action IN ('destination.state_serial', 'job.give_up', 'row.release')
                                  THEN coalesce(
                                      outcome IN ('Counting', 'Held', 'GivenUp', 'Released', 'NotKnown'), true
                                  )
                              ELSE action IN (
                                  'job.cancel_many', 'job.dismiss', 'job.correct', 'job.reconcile',
                                  'schedule.skip_period', 'token.revoke'
                              )
                          END
               ),
               '[]'
           )
    -- Write-offs carry their rows, at about 38 bytes each, so the number of rows is limited to keep one result within
    -- ten megabytes.
    FROM (
        SELECT (one).*
        FROM (
            SELECT one, sum(upper(positions) - lower(positions)) OVER (ORDER BY id) AS rows
            FROM audit AS one,
                 CAST(
                     CASE
                         WHEN action IN ('write_off_rows', 'resend_rows') THEN detail ->> 'positions'
                     END AS int4multirange
                 ) AS positions
            WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal)
            ORDER BY id LIMIT 5000
        ) AS next
        WHERE coalesce(rows, 0) <= 250000
    ) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    -- An entry's `target` may be the id of a job, or the id or name of a destination.
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid)
        AS target_id
    LEFT JOIN destinations AS target_destination
        ON target_destination.id = coalesce(
            target_id, (SELECT id FROM destinations WHERE (tenant_id, name) = (entry.tenant_id, target))
        )
    -- The entries of these two actions do not name the job that they created, so it is found by its creator and time.
    LEFT JOIN export_jobs AS job
        ON job.id = CASE
            WHEN action IN ('job.resend', 'destination.run_now') THEN (
                SELECT id
                FROM export_jobs
                WHERE destination_id = coalesce(
                    target_destination.id, (SELECT destination_id FROM export_jobs WHERE id = target_id)
                )
                  AND created_at >= recorded_at
                  AND created_by = actor
                ORDER BY created_at LIMIT 1
            )
            ELSE target_id
        END
    LEFT JOIN destinations AS destination ON destination.id = coalesce(target_destination.id, job.destination_id)
    -- An entry is copied only after a second. By then, the entries with lower ids have committed, and most requests
    -- have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
COMMENT ON FUNCTION journal_requests IS
    'Returns the next audit entries that a journal must store, as journal lines. last_id is the last entry that was '
    'considered, which the caller passes to note_copied_requests. A line''s content has the audit entry, its '
    'destination and delivery key, and is_piece, which says whether a delivery that was given up is a piece. It may '
    'also have the affected rows (write_off) or a scheduled job (run).';
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE FUNCTION note_copied_requests(journal uuid, last_id bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET audit_copied_to = least(last_id, (SELECT max(id) FROM audit)) WHERE id = journal
$$;
COMMENT ON FUNCTION note_copied_requests IS
    'Records that a journal has stored the lines from journal_requests, up to the audit entry last_id.';
GRANT EXECUTE ON FUNCTION note_copied_requests TO waybill_worker;

CREATE FUNCTION lost_requests()
RETURNS TABLE (line uuid, entry audit, destination uuid, key text, holds_back boolean, is_returned boolean)
LANGUAGE sql STABLE AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination,
               content ->> 'key' AS key, job.status, content ->> 'run' IS NOT NULL AS is_scheduled,
               content -> 'is_piece' = 'true' AS is_piece
        FROM journal_lines AS line
        CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request'
          AND action NOT IN ('refusing_answer', 'add_answer', 'write_off_rows', 'resend_rows', 'dispute_outcome')
          AND recorded_at > last_acceptance()
    )
    -- Here and below, `coalesce(status IN ('Queued', 'Running'), is_scheduled)` means that the job can still be sent:
    -- it is queued or running, or the database lacks it and its schedule would create it again.
    SELECT attempt_id, entry, destination, key,
           action IN (
               'job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire',
               'destination.state_serial'
           )
               OR (
                   action = 'job.cancel_many'
                   OR action = 'job.give_up' AND coalesce(status IN ('Queued', 'Running'), is_scheduled)
               ) IS TRUE
               OR (
                   -- With a ledger, these decisions also determine whether the job's rows go into a later file.
                   action IN ('job.give_up', 'job.correct')
                   AND EXISTS (SELECT FROM ledgers WHERE destination_id = destination AND send <> 'all')
               ),
           is_returned
    FROM lost AS this_request
    WHERE CASE
        -- A lost job matters unless its delivery key exists again, or a person had canceled it.
        WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now')
            THEN NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
                AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN coalesce(status IN ('Queued', 'Running'), is_scheduled)
        -- `stated.rows` is what the person chose for the rows: `owed` or `written_off`. The rows of a piece that the
        -- restore has lost are owed anyway.
        WHEN action = 'job.give_up' AND is_piece AND (entry).detail #>> '{stated,rows}' = 'owed'
            THEN EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
        -- The request need not be repeated if its write-off was restored, and none of its jobs can still be sent. No id
        -- links the two audit entries, so they are matched by destination, person and reason, within 30 minutes.
        WHEN action IN ('row.skip', 'row.decide', 'job.give_up')
            AND NOT coalesce(status IN ('Queued', 'Running'), is_scheduled)
        THEN (
            SELECT bool_and(is_returned)
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS rows_entry
            WHERE part = 'request'
              AND rows_entry.action = 'write_off_rows'
              AND rows_entry.target = destination::text
              AND rows_entry.actor = (entry).actor
              AND rows_entry.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes'
              AND rows_entry.detail -> 'reason' = (entry).detail -> 'reason'
              AND coalesce((entry).detail #>> '{stated,rows}', 'written_off') = 'written_off'
        ) IS NOT TRUE
        -- `restore_revocations` repeats these.
        WHEN action = 'token.revoke' THEN false
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- `still_sent` means that a row has not been sent again since the request. If a later file has taken some of
        -- the rows, repeating the request would send those twice, so it is listed only if all are `still_sent`. The
        -- journals of 0.4.0 lack these rows, and the request is then listed only if there is no later file.
        WHEN action = 'row.release' THEN (
            SELECT CASE
                WHEN EXISTS (
                    SELECT FROM ledgers AS ledger
                    JOIN row_batches ON ledger_id = ledger.id
                    WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at
                ) THEN bool_and(still_sent) IS TRUE
                ELSE bool_or(still_sent) IS NOT FALSE
            END
            FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS rows_entry,
                 journaled_rows(content -> 'write_off') AS one,
                 coalesce((batch_of_sent_row(one.key)).began_at < rows_entry.recorded_at, false) AS still_sent
            WHERE part = 'request'
              AND rows_entry.action = 'resend_rows'
              AND rows_entry.target = destination::text
              AND rows_entry.detail -> 'reason' = (entry).detail -> 'reason'
              AND rows_entry.recorded_at BETWEEN (entry).recorded_at AND (entry).recorded_at + interval '30 minutes'
        )
        -- These count only if no later request paused or enabled the destination. A pause or an enabling is also left
        -- out if the destination is in that state anyway, unless an earlier run of the recovery has listed it.
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN (
            action = 'destination.retire'
            OR is_returned
            OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination)
        )
        AND NOT EXISTS (
            SELECT FROM lost
            WHERE destination = this_request.destination
              AND (entry).recorded_at > (this_request.entry).recorded_at
              AND action IN ('destination.pause', 'destination.enable')
        )
        -- A later publish has brought the counter up to date.
        WHEN action = 'destination.state_serial' THEN NOT EXISTS (
            SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at
        )
        ELSE true
    END
    ORDER BY (entry).recorded_at
$$;
COMMENT ON FUNCTION lost_requests IS
    'Returns the lost requests that still matter after the deliveries have been restored. holds_back means that '
    'without the request, something could be sent that should not be. is_returned means that an earlier run of the '
    'recovery has already recorded it.';

CREATE FUNCTION restore_ended_runs() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM restore_job(run)
    FROM (
        SELECT DISTINCT ON (job.occurrence, job.id) run
        FROM journal_lines, jsonb_extract_path(content, 'run') AS run,
             jsonb_populate_record(NULL::export_jobs, run -> 'job') AS job
        WHERE part = 'request'
          AND job.created_at > last_acceptance()
          AND job.status IN ('Canceled', 'Stopped', 'Failed', 'Rejected')
          AND job.publish_intended_at IS NULL
          AND job.destination_id IN (SELECT id FROM destinations)
          AND NOT EXISTS (SELECT FROM deliveries WHERE (tenant_id, delivery_key) = (job.tenant_id, job.delivery_key))
        ORDER BY job.occurrence, job.id
    ) AS ended;
END $$;
COMMENT ON FUNCTION restore_ended_runs IS
    'Restores the scheduled jobs that were created after the backup, and that a person ended before they were sent. '
    'Their schedules would otherwise create them again.';

CREATE FUNCTION flag_lost_answers() RETURNS void LANGUAGE sql AS $$
    -- The audit entry's detail has columns of `answers`, and `about` says what the answer was about.
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, added_by, added_because,
        stands_for, read_at, outcome, needs_person, problem
    )
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, added_by,
           added_because, stands_for, clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer%s; add it again', ' to ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost
    JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'add_answer'
    ON CONFLICT DO NOTHING;
    INSERT INTO answers (
        id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, needs_person,
        problem
    )
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at,
           clock_timestamp(), 'unreadable', true,
           format(
               'a restore has lost this answer, which may have changed what is owed%s; unless it is fetched again, '
               'ask the partner to send it once more',
               ' by ' || (content #>> '{entry,detail,about}')
           )
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost
    JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'refusing_answer'
    ON CONFLICT DO NOTHING
$$;
COMMENT ON FUNCTION flag_lost_answers IS
    'Records each lost answer that refused something, withdrew a decision or was added by a person, as an unreadable '
    'answer that needs attention until it is fetched or added again. The partner may have removed the answer, and its '
    'loss would otherwise go unnoticed.';

CREATE FUNCTION restore_disputes() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    lost record;
BEGIN
    FOR lost IN
        SELECT job_id, detail, recorded_at
        FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        WHERE part = 'request' AND action = 'dispute_outcome' AND recorded_at > last_acceptance()
        ORDER BY recorded_at
    LOOP
        -- The evidence may have canceled a decision to send the rows again, which the backup still has.
        PERFORM cancel_pending_resend(job, lost.recorded_at)
        FROM export_jobs AS job
        WHERE id = lost.job_id AND is_given_up_as_lost(job);
        PERFORM announce_contradiction(
            lost.job_id, lost.detail ->> 'reason', is_refusal => false, may_repeat => false,
            checked_status => lost.detail ->> 'status'
        );
    END LOOP;
END $$;
COMMENT ON FUNCTION restore_disputes IS
    'Disputes again each outcome that a check of the partner''s server contradicted after the backup. The job would '
    'otherwise come back as delivered although its file is gone, and no later check may be due.';

CREATE FUNCTION restore_revocations() RETURNS void LANGUAGE sql AS $$
    WITH revoked AS (
        UPDATE api_tokens AS token
        SET revoked_at = entry.recorded_at
        FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry,
             -- The target is the token's id, or its beginning, as the person typed it.
             substring(replace(lower(entry.target), '-', '') FROM '[0-9a-f]{4,}') AS digits
        WHERE part = 'request'
          AND entry.action = 'token.revoke'
          AND coalesce(entry.outcome, 'NotKnown') IN ('Revoked', 'NotKnown')
          AND token.revoked_at IS NULL
          AND starts_with(replace(token.id::text, '-', ''), digits)
        RETURNING entry.*
    )
    INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
    SELECT tenant_id, actor, action, target, detail, recorded_at, origin, 'Revoked' FROM revoked
$$;
COMMENT ON FUNCTION restore_revocations IS
    'Revokes again each token or sign-in that a person revoked after the backup, and restores the audit entry.';

CREATE FUNCTION awaits_lost_answer(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM answers WHERE destination_id = destination AND needs_person AND outcome = 'unreadable')
       AND EXISTS (SELECT FROM owed_rows_at(destination) WHERE why IN ('due', 'on_its_way'));
END $$;
COMMENT ON FUNCTION awaits_lost_answer IS
    'True if a restored ledger would send rows again although an answer is missing, which may have accepted them.';

CREATE FUNCTION record_lost_requests(person text) RETURNS jsonb LANGUAGE sql AS $$
    WITH lost AS (SELECT * FROM lost_requests()),
    marked AS (UPDATE journal_lines SET is_returned = true WHERE attempt_id IN (SELECT line FROM lost)),
    disabled AS (
        UPDATE destinations AS one
        SET enabled = false
        WHERE enabled
          AND EXISTS (
              SELECT FROM lost
              WHERE holds_back
                AND NOT is_returned
                AND CASE (entry).action
                    -- A bulk cancellation without a destination may have affected any destination of the tenant. Only
                    -- those with jobs or schedules that could send are disabled.
                    WHEN 'job.cancel_many'
                        THEN coalesce(destination = one.id, (entry).tenant_id = one.tenant_id)
                            AND EXISTS (
                                SELECT FROM export_jobs
                                WHERE destination_id = one.id AND status IN ('Queued', 'Running')
                                UNION ALL
                                SELECT FROM schedules
                                WHERE destination_id = one.id
                            )
                    ELSE destination = one.id
                END
          )
        RETURNING id, tenant_id, name
    ),
    recorded AS (
        INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
        SELECT (entry).tenant_id, (entry).actor, (entry).action,
               CASE
                   WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN key
                   ELSE (entry).target
               END,
               CASE
                   -- `owed_to` makes the destination report the job as lost until its delivery key is used again
                   -- (sql/reports/destinations.sql). That is not wanted if a person had given the delivery up.
                   WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend')
                       AND NOT EXISTS (
                           SELECT FROM lost
                           WHERE (entry).action = 'job.give_up'
                             AND (destination, key) = (this_request.destination, this_request.key)
                       )
                       THEN coalesce((entry).detail, '{}') || jsonb_build_object('owed_to', destination)
                   ELSE (entry).detail
               END,
               (entry).recorded_at, (entry).origin, 'LostInRestore'
        FROM lost AS this_request
        WHERE NOT is_returned
        UNION ALL
        SELECT tenant_id, person, 'disable_destination', id::text,
               '{"reason": "a restore has lost a decision about it; the audit has that with the outcome '
               'LostInRestore", "needs_person": true}',
               clock_timestamp(), NULL, NULL
        FROM disabled
    )
    SELECT jsonb_build_object(
        'disabled', ARRAY(SELECT name FROM disabled ORDER BY name),
        'lost_requests', ARRAY(
            SELECT jsonb_build_object(
                'at', (entry).recorded_at,
                'by', (entry).actor,
                'action', (entry).action,
                'outcome', (entry).outcome,
                'reason', (entry).detail -> 'reason',
                'about', coalesce(
                    nullif(concat_ws(' at ', key, (SELECT name FROM destinations WHERE id = destination)), ''),
                    (entry).target
                )
            )
            FROM lost
        )
    )
$$;
COMMENT ON FUNCTION record_lost_requests IS
    'Records the lost requests in the audit log with the outcome LostInRestore, and disables each destination at which '
    'one of them kept something from being sent. Returns the requests and the disabled destinations, for the recovery '
    'plan.';
