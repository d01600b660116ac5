-- Restores one lost delivery from its journal entry, with its original file name, serial number and period. The entry
-- point is `restore_delivery`. journal_entries.sql composes the JSON that these functions get, and explains its keys.
--
-- They run only within `restore_deliveries`, which disables the triggers on jobs. An error with SQLSTATE WB030 says why
-- a delivery cannot be restored, and appears in the recovery plan.

CREATE FUNCTION restore_order_position(own_position order_positions) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (
        SELECT serial_period(rules, own_position.day) FROM destinations WHERE id = own_position.destination_id
    );
    other export_jobs;
BEGIN
    -- Another delivery may have this serial number in the backup, and have given it up afterwards. That is a conflict
    -- if the other delivery may have been sent, or is a queued set. Otherwise it loses the number here too.
    SELECT job.* INTO other
    FROM order_positions
    JOIN export_jobs AS job ON id = original_job_id
    WHERE order_positions.destination_id = own_position.destination_id
      AND (round, serial) = (own_position.round, own_position.serial)
      AND id <> own_position.original_job_id
      AND (day IS NULL AND own_position.day IS NULL OR day = ANY (days || own_position.day));
    IF (
        other.publish_intended_at IS NOT NULL
        OR other.status = 'Completed'
        OR (other.status = 'Queued' AND set_of(other) IS NOT NULL)
    )
       -- After the partner has refused a file, a person can lower the counter (`destination.state_serial`), so that its
       -- number is used again. It is no conflict if a journal has such a request.
       AND NOT EXISTS (
           SELECT FROM journal_lines, jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
           WHERE part = 'request'
             AND entry.action = 'destination.state_serial'
             AND content ->> 'destination' = own_position.destination_id::text
             AND entry.recorded_at > greatest(other.publish_intended_at, last_acceptance())
             AND other.publish_intended_at IS NOT NULL
       )
    THEN
        RAISE EXCEPTION 'the delivery % has the same serial number', other.delivery_key USING ERRCODE = 'WB030';
    ELSIF other.status IN ('Queued', 'Running') THEN
        -- The other job is built again, with a new number.
        DELETE FROM order_positions WHERE original_job_id = other.id;
        DELETE FROM kept_files WHERE job_id = other.id;
    ELSE
        UPDATE order_positions
        SET serial = NULL, released_by = coalesce(released_by, 'a person before the restore')
        WHERE original_job_id = other.id;
    END IF;
    INSERT INTO order_positions (original_job_id, destination_id, serial, round, day)
    VALUES (
        own_position.original_job_id, own_position.destination_id, own_position.serial, own_position.round,
        own_position.day
    )
    ON CONFLICT (original_job_id) DO UPDATE
    SET destination_id = excluded.destination_id, serial = excluded.serial, round = excluded.round, day = excluded.day;
    UPDATE order_positions
    SET (counted_on, day_serial, rows_before)
        = (own_position.counted_on, own_position.day_serial, own_position.rows_before)
    WHERE original_job_id = own_position.original_job_id;
    -- Only a counter that is reset can move back.
    UPDATE serial_numbers
    SET last = own_position.serial, round = greatest(round, own_position.round),
        spent_through = CASE WHEN round = own_position.round THEN spent_through END
    WHERE destination_id = own_position.destination_id
      AND own_position.serial IS NOT NULL
      AND (own_position.day IS NOT NULL OR (round, coalesce(last, -1)) < (own_position.round, own_position.serial));
    -- Pieces are sent in any order, but the next delivery's `day_serial` and `rows_before` are computed from the last
    -- position. So the delivery with the counter's last number is moved to the end.
    UPDATE order_positions SET position = DEFAULT
    FROM serial_numbers AS counter
    WHERE counter.destination_id = own_position.destination_id
      AND (order_positions.destination_id, order_positions.round, serial)
          = (counter.destination_id, counter.round, last)
      AND day IS NULL
      AND (SELECT piece_of FROM export_jobs WHERE id = own_position.original_job_id) IS NOT NULL;
END $$;
COMMENT ON FUNCTION restore_order_position IS
    'Restores a delivery''s position in the delivery order and its serial number, and advances the counter to that '
    'number.';

CREATE FUNCTION restore_period(job export_jobs, scheduled scheduled_jobs, schedule_json jsonb) RETURNS uuid
LANGUAGE plpgsql AS $$
DECLARE
    -- The period ends at the time of the job's run.
    period tstzrange := tstzrange(least((job.scope ->> 'period_start')::timestamptz, job.occurrence), job.occurrence);
    first_period_start timestamptz := (schedule_json ->> 'first_start')::timestamptz;
    schedule_row record;
    covered_until timestamptz;
BEGIN
    -- A schedule that is newer than the backup got another chain when it was registered again, so it is also looked up
    -- by its name and by its scope.
    SELECT * INTO schedule_row
    FROM (
        SELECT chain, name, definition, last_occurrence
        FROM schedules
        WHERE destination_id = job.destination_id
        UNION ALL
        SELECT chain, name, definition, last_occurrence
        FROM removed_schedules
        WHERE destination_id = job.destination_id
    ) AS one
    WHERE chain = scheduled.chain
       OR name = schedule_json ->> 'name'
       OR (last_occurrence IS NULL AND definition -> 'scope' = schedule_json -> 'scope')
    ORDER BY chain = scheduled.chain DESC, name = schedule_json ->> 'name' DESC LIMIT 1;
    IF NOT FOUND OR job.occurrence IS NULL THEN
        RETURN schedule_row.chain;
    END IF;
    WITH covered AS (
        DELETE FROM open_periods
        WHERE chain = schedule_row.chain AND closed_at IS NULL AND tstzrange(period_start, period_end) && period
        RETURNING *
    )
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT destination_id, chain, lower(rest), upper(rest), scope, query_digest, why
    FROM covered, unnest(tstzmultirange(tstzrange(period_start, period_end)) - tstzmultirange(period)) AS rest;
    covered_until := coalesce(schedule_row.last_occurrence, nullif(first_period_start, '-infinity'));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT job.destination_id, schedule_row.chain, covered_until, lower(period),
           coalesce(schedule_row.definition -> 'scope', '{}'),
           scheduled.query_digest, 'a restore has lost its job, and the journals have no file of it'
    FROM destination_versions
    WHERE destination_id = job.destination_id
      AND active_since IS NOT NULL
      AND covered_until < lower(period)
      -- If the query has no period and a ledger tracks its rows, this file includes the rows of the runs before it, and
      -- no period is left open.
      AND (
          'period_start' = ANY (parameters)
          OR NOT EXISTS (
              SELECT FROM ledgers WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'
          )
      );
    UPDATE schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence),
        first_start = coalesce(first_start, first_period_start, '-infinity'),
        -- If the schedule has the definition that the journal's digest shows, it was already in effect at this run.
        since = CASE
            WHEN sha256(convert_to(definition::text, 'UTF8')) = (schedule_json ->> 'definition')::bytea
                THEN least(since, job.occurrence)
            ELSE since
        END
    WHERE chain = schedule_row.chain;
    UPDATE removed_schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence)
    WHERE chain = schedule_row.chain AND NOT closed;
    PERFORM flag_open_periods(job.destination_id);
    RETURN schedule_row.chain;
END $$;
COMMENT ON FUNCTION restore_period IS
    'Advances a schedule past a restored job, and removes the job''s period from the open periods. The time since the '
    'schedule''s last known run becomes an open period if no file covers it. Returns the schedule''s chain, or null if '
    'there is no such schedule.';

CREATE FUNCTION restore_files(job export_jobs, job_json jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    name_use final_name_uses := jsonb_populate_record(NULL::final_name_uses, nullif(job_json -> 'name', 'null'));
BEGIN
    -- Content in a bucket survives a restore. Content that was stored in the database is lost, so its upload is
    -- restored as removed.
    INSERT INTO uploads (id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at)
    SELECT id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, clock_timestamp(),
           coalesce(removed_at, CASE WHEN NOT in_bucket THEN clock_timestamp() END)
    FROM jsonb_populate_recordset(NULL::uploads, job_json -> 'uploads')
    -- The backup may have been made while the file was being stored.
    ON CONFLICT (id) DO UPDATE
    SET (chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at) = (
        excluded.chunks, excluded.bytes, excluded.sha256, excluded.name, excluded.folded_name, excluded.named_at,
        excluded.review_at, coalesce(uploads.removed_at, excluded.removed_at)
    )
    WHERE uploads.bytes IS NULL;
    UPDATE deliveries SET upload_id = (job_json #>> '{delivery,upload_id}')::uuid
    WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND upload_id IS NULL;
    DELETE FROM kept_files WHERE job_id = job.id;
    INSERT INTO kept_files
    SELECT *
    FROM jsonb_populate_record(NULL::kept_files, nullif(job_json -> 'kept', 'null'))
    WHERE job_id IS NOT NULL;
    DELETE FROM content_digests WHERE job_id = job.id;
    INSERT INTO content_digests
    SELECT *
    FROM jsonb_populate_record(NULL::content_digests, nullif(job_json -> 'content', 'null'))
    WHERE job_id IS NOT NULL;
    INSERT INTO member_sizes
    SELECT job.id, job_json -> 'sizes'
    WHERE job_json ->> 'sizes' IS NOT NULL
    ON CONFLICT DO NOTHING;
    IF name_use.job_id IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO final_name_uses SELECT name_use.* ON CONFLICT DO NOTHING;
    -- The later use of a name gets the reservation.
    INSERT INTO final_names AS reserved (
        endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since
    )
    SELECT name_use.endpoint, name_use.directory, name_use.folded_name, job.tenant_id, job.delivery_key, job.id,
           contract @> '{"names_reused": true}', name_use.used_at
    FROM destinations
    WHERE id = job.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET (tenant_id, delivery_key, job_id, reused, held_since)
        = (job.tenant_id, job.delivery_key, job.id, excluded.reused, name_use.used_at)
    WHERE reserved.held_since < name_use.used_at;
    INSERT INTO file_references SELECT job.destination_id, job.expected_file_sha256, job_json ->> 'reference'
    WHERE job_json ->> 'reference' IS NOT NULL ON CONFLICT DO NOTHING;
    PERFORM index_job_identifiers(job)
    FROM destinations WHERE id = job.destination_id AND expects_answers(destinations);
END $$;
COMMENT ON FUNCTION restore_files IS
    'Restores what is known about a job''s file: its final name, its kept files and their approval, and the '
    'identifiers that an answer can quote.';

CREATE FUNCTION restore_job(job_json jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job export_jobs := jsonb_populate_record(NULL::export_jobs, job_json -> 'job');
    existing export_jobs := (SELECT one FROM export_jobs AS one WHERE id = job.id);
    scheduled scheduled_jobs := jsonb_populate_record(NULL::scheduled_jobs, job_json -> 'scheduled');
BEGIN
    IF job.publish_intended_at IS NULL
       AND (existing.publish_intended_at IS NOT NULL OR existing.delivery_forgotten)
    THEN
        -- The journal's copy, made for a related job, is older than what the database knows.
        RETURN;
    ELSIF existing.delivery_forgotten THEN
        -- A person has learned from the partner that the file is there.
        SELECT 'Completed', NULL INTO job.status, job.failure_reason;
    ELSIF job.status IN ('Delivering', 'OutcomeUnknown')
       AND existing.status IN ('Completed', 'Failed')
       AND existing.attempt_id = job.attempt_id
    THEN
        -- The backup or an earlier line already has the outcome of this attempt.
        SELECT existing.status, existing.failure_reason INTO job.status, job.failure_reason;
    ELSIF job.status = 'Delivering' THEN
        job.status := 'OutcomeUnknown';
    ELSIF job.status = 'Running' THEN
        SELECT 'Queued', NULL, NULL, NULL INTO job.status, job.attempt_id, job.claimed_by, job.stop_request_id;
    END IF;
    -- The job is marked as correct in the database's present history (sql/history/lost_commits.sql), and has no lease.
    SELECT system, timeline, NULL
    INTO job.known_system, job.known_timeline, job.lease_expires_at
    FROM database_history();
    -- The setting for automatic retry that created this job may be lost, and its id used again since.
    job.standing_order_id := (
        SELECT id FROM automatic_retries WHERE id = job.standing_order_id AND recorded_at < job.created_at
    );
    -- `restore_files` sets `upload_id` once the upload exists.
    INSERT INTO deliveries
    SELECT *
    FROM jsonb_populate_record(NULL::deliveries, (job_json -> 'delivery') - 'upload_id' - 'deadline_missed')
    ON CONFLICT DO NOTHING;
    -- The run's plan is restored too. It may have more pieces than the journals restore, and the run then builds the
    -- missing ones again.
    UPDATE deliveries AS run
    SET (last_piece, planned_pieces, pieces_built_at)
        = (journaled.last_piece, journaled.planned_pieces, journaled.pieces_built_at)
    FROM jsonb_populate_record(NULL::deliveries, job_json -> 'delivery') AS journaled
    WHERE run.tenant_id = job.tenant_id
      AND run.delivery_key = job.delivery_key
      AND journaled.last_piece > coalesce(run.last_piece, 0);
    INSERT INTO export_jobs
    SELECT job.*
    ON CONFLICT (id) DO UPDATE
    SET (status, version, destination_id, scope, not_before, attempt_id, attempt_count, claimed_by, lease_expires_at,
         stop_request_id, cancellation_request_id, expected_file_name, expected_file_bytes, expected_file_sha256,
         delivery_authorized_at, publish_intended_at, failure_reason, rejection, known_system, known_timeline,
         delivery_forgotten, row_count, created_at, created_by, occurrence, completed_by_pieces, built_by)
    = (
        job.status, job.version, job.destination_id, job.scope, job.not_before, job.attempt_id, job.attempt_count,
        job.claimed_by, NULL, job.stop_request_id, job.cancellation_request_id, job.expected_file_name,
        job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at, job.publish_intended_at,
        job.failure_reason, job.rejection, job.known_system, job.known_timeline, job.delivery_forgotten, job.row_count,
        job.created_at, job.created_by, job.occurrence, job.completed_by_pieces, job.built_by
    );
    INSERT INTO cancellation_requests
    SELECT *
    FROM jsonb_populate_recordset(NULL::cancellation_requests, job_json -> 'cancellations')
    ON CONFLICT DO NOTHING;
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at)
    SELECT job.id, job.attempt_id, kind, version, worker_id, observed_by, detail, recorded_at
    FROM jsonb_populate_recordset(NULL::export_attempt_events, job_json -> 'events') AS event
    WHERE job.attempt_id IS NOT NULL
      AND NOT EXISTS (
          SELECT FROM export_attempt_events
          WHERE job_id = job.id AND kind = event.kind AND recorded_at = event.recorded_at
      )
    ON CONFLICT DO NOTHING;
    INSERT INTO idempotency_keys
    SELECT *
    FROM jsonb_populate_recordset(NULL::idempotency_keys, job_json -> 'requests')
    ON CONFLICT DO NOTHING;
    -- A partner's API may have replied with ids, by which its answers name this delivery.
    PERFORM keep_reply_fields(job.id, job.attempt_id, detail -> 'api') FROM export_attempt_events
    WHERE job_id = job.id AND attempt_id = job.attempt_id AND detail ? 'api';
    -- In the backup, the job may still be waiting for its final name to become free.
    DELETE FROM name_waits WHERE job_id = job.id;
    PERFORM restore_order_position(jsonb_populate_record(NULL::order_positions, job_json -> 'turn'))
    WHERE job_json ->> 'turn' IS NOT NULL;
    PERFORM restore_files(job, job_json);
    IF scheduled.job_id IS NOT NULL THEN
        scheduled.chain := restore_period(job, scheduled, job_json -> 'schedule');
        INSERT INTO scheduled_jobs SELECT scheduled.* ON CONFLICT DO NOTHING;
    END IF;
    IF job.status = 'OutcomeUnknown' THEN
        INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail)
        SELECT job.id, job.attempt_id, 'ResolvedByRecovery', 'database recover',
               '{"outcome": "OutcomeUnknown", "from_journal": true}'
        WHERE job_json #>> '{job,status}' = 'Delivering'
        ON CONFLICT DO NOTHING;
        INSERT INTO looks (job_id, attempt_id, purpose, next_at)
        VALUES (job.id, job.attempt_id, 'outcome', clock_timestamp())
        ON CONFLICT DO NOTHING;
    END IF;
    IF job.status IS DISTINCT FROM existing.status THEN
        -- The triggers are disabled, so the event is written and the ledger updated here.
        PERFORM announce_state(job);
        -- The argument false (may_owe_again) keeps the batch open, so that none of its rows becomes owed again yet.
        PERFORM review_row_batch(batch_id, false) FROM rows_in_file_of(job);
    END IF;
END $$;
COMMENT ON FUNCTION restore_job IS
    'Restores a job from the JSON of journal_job, keeping any outcome that the database already knows. A job that was '
    'being delivered gets an unknown outcome, and one that was running is queued again.';

CREATE FUNCTION restore_delivery(line journal_lines) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry jsonb := line.content;
    outcome jsonb := (SELECT content FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome');
    -- The job that a request or schedule created: the set, run or original of the published job, or else that job
    -- itself.
    first_job export_jobs := jsonb_populate_record(
        NULL::export_jobs, coalesce(entry #> '{relatives,0,job}', entry #> '{own,job}')
    );
    repeated export_jobs;
    published export_jobs;
BEGIN
    IF NOT EXISTS (SELECT FROM destinations WHERE id = first_job.destination_id) THEN
        RAISE EXCEPTION 'its destination is newer than the backup; start a host that serves it' USING ERRCODE = 'WB030';
    END IF;
    -- A client may have repeated its request in recovery mode, and so created another job with this delivery key. If
    -- that job is for the same delivery, the delivery is restored under its id, which is the one that the client has.
    SELECT * INTO repeated
    FROM export_jobs
    WHERE tenant_id = first_job.tenant_id
      AND delivery_key = first_job.delivery_key
      AND replaces_job_id IS NULL
      AND id <> first_job.id;
    IF FOUND THEN
        -- It is not the same delivery if its destination or scope differs although the lost job was never edited
        -- (version 1), or if it has another uploaded file. Nor can it be taken over once it has run. An equal
        -- `created_at` shows that its attempts came from an earlier line of this delivery.
        IF (repeated.destination_id, repeated.scope) <> (first_job.destination_id, first_job.scope)
               AND first_job.version = 1
           OR (repeated.attempt_count > 0 AND repeated.created_at <> first_job.created_at)
           OR EXISTS (
               SELECT FROM deliveries
               JOIN uploads ON id = upload_id
               WHERE tenant_id = first_job.tenant_id
                 AND delivery_key = first_job.delivery_key
                 AND NOT coalesce(entry #> '{own,uploads}', '[]') @> jsonb_build_array(
                     jsonb_build_object('sha256', sha256)
                 )
           )
        THEN
            RAISE EXCEPTION 'another job has got its key since the restore' USING ERRCODE = 'WB030';
        END IF;
        entry := replace(entry::text, first_job.id::text, repeated.id::text)::jsonb;
    END IF;
    -- A repeated request may also have created a job with another delivery key, which would send the file again. It is
    -- found by the request's idempotency key.
    SELECT job.* INTO repeated
    FROM jsonb_populate_recordset(
        NULL::idempotency_keys, coalesce(entry #> '{relatives,0,requests}', entry #> '{own,requests}')
    ) AS lost
    JOIN idempotency_keys AS again USING (tenant_id, key)
    JOIN export_jobs AS job ON job.id = (again.answer ->> 'job')::uuid
    WHERE job.delivery_key <> first_job.delivery_key AND job.status = 'Queued';
    IF FOUND THEN
        RAISE EXCEPTION 'its request was repeated since the restore; settle the job % as delivered, and repeat this',
            repeated.id
            USING ERRCODE = 'WB030';
    END IF;
    published := jsonb_populate_record(NULL::export_jobs, (entry #> '{own,job}') || coalesce(outcome, '{}'));
    published.publish_intended_at := line.fenced_at;
    -- All members of a set are created together, and are restored from the entry of its first file.
    IF (entry #>> '{own,delivery,position_in_set}')::integer > 1
       AND NOT EXISTS (
           SELECT FROM export_jobs WHERE member_of = published.member_of AND delivery_key = published.delivery_key
       )
    THEN
        RAISE EXCEPTION 'no journal has the first file of its set' USING ERRCODE = 'WB030';
    END IF;
    PERFORM restore_job(relative) FROM jsonb_array_elements(entry -> 'relatives') AS relative;
    PERFORM restore_job(
        (entry -> 'own') || jsonb_build_object(
            'job', published,
            'events', (entry #> '{own,events}') || jsonb_build_object(
                'kind', 'PublishIntended',
                'worker_id', published.claimed_by,
                'detail', entry -> 'fence',
                'recorded_at', line.fenced_at
            ) || coalesce(outcome -> 'events', '[]')
        )
    );
    -- `looks_until` is the time until which the host was going to check for the partner's acknowledgment.
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT published.id, published.attempt_id, 'acknowledgment', clock_timestamp(),
           (outcome ->> 'looks_until')::timestamptz
    WHERE outcome ->> 'looks_until' IS NOT NULL ON CONFLICT DO NOTHING;
    UPDATE journal_lines
    SET is_returned = true, job_id = published.id, lacks_rows = NOT restore_rows(published, entry -> 'batches')
    WHERE attempt_id = line.attempt_id AND part = 'publish';
END $$;
COMMENT ON FUNCTION restore_delivery IS
    'Restores one publish from its journal line, with the related jobs and the ledger''s rows. The job gets the '
    'outcome that its host recorded, if the journal has one.';
