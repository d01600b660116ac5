-- A row that may have arrived is sent again only after a person decides so. This file records and cancels such
-- decisions. Rows are identified by the digests of their keys (`keys`).
--
-- The tables and result codes call the decision a release. After it, the row has no current entry, so it does not count
-- as sent, and the next build takes it.

CREATE FUNCTION mark_rows_to_send_again(of_ledger integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    decision_batch bigint;
    holders bigint[];
    marked_rows integer;
    holder_positions int4multirange[];
BEGIN
    PERFORM FROM ledgers WHERE id = of_ledger FOR NO KEY UPDATE;
    INSERT INTO row_batches (ledger_id, kind, decided_by, reason, send, built_at, is_open, tracks_owed_rows)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true
    FROM ledgers
    WHERE id = of_ledger
    RETURNING id
    INTO decision_batch;
    -- A row that has arrived may still be listed as owed from before. Remove that, because the row is owed anew from
    -- this decision. `payer` is the batch that has delivered the row.
    DELETE FROM owed_rows AS owed_row USING batches_delivering_owed_rows(of_ledger)
    WHERE key = ANY (keys) AND carried_by + 0 = payer AND owed_row.position <@ arrived;
    DELETE FROM changed_rows WHERE key = ANY (keys);
    PERFORM audit_sending_of_owed_rows(of_ledger, keys, person, why) WHERE NOT installation_in_recovery_mode();
    PERFORM make_due(keys);
    -- Under send = "all", the ledger filters nothing and tracks no owed rows, so only an earlier watermark makes the
    -- query return the rows again.
    PERFORM CASE
        WHEN filters_sent_rows(of_ledger) THEN owe_again(batch, latest.owed, latest.digests)
        ELSE rewind_watermark(batch)
    END
    FROM (
        SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
        FROM unnest(keys) AS one,
             LATERAL (SELECT * FROM active_entries_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder
        GROUP BY batch_id
    ) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    -- Mark every entry by which one of the rows counts as sent. Current and earlier entries are read separately,
    -- because each kind has its own partial index.
    WITH marked AS (
        UPDATE row_entries AS entry
        SET released_by = decision_batch, is_current = false
        WHERE ctid = ANY (ARRAY(
            SELECT found.ctid
            FROM unnest(keys) AS one,
                 LATERAL (
                     SELECT ctid
                     FROM row_entries
                     WHERE key = one AND is_current
                     UNION ALL
                     SELECT ctid
                     FROM row_entries
                     WHERE key = one AND NOT is_current
                     OFFSET 0
                 ) AS found
        ))
          AND released_by IS NULL
          AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id, position
    )
    SELECT array_agg(batch_id), array_agg(positions), (SELECT count(DISTINCT key) FROM marked)
    INTO holders, holder_positions, marked_rows
    FROM (
        SELECT batch_id, range_agg(int4range(position, position + 1)) AS positions FROM marked GROUP BY batch_id
    ) AS holder;
    -- Add the decision to the audit log, from which hosts copy it to their journals. In recovery mode, the decision is
    -- being restored from a journal, which already has it.
    PERFORM audit_row_decision(holder, positions, person, why, NULL, (SELECT job_id FROM row_batches WHERE id = holder))
    FROM unnest(holders, holder_positions) AS one (holder, positions)
    WHERE NOT installation_in_recovery_mode();
    -- `was_passed` makes the guard at cutoff 2 check the rows of these batches, so that a waiting file which has one of
    -- them is not sent as well.
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A running build may already have filtered these rows out as sent. Advancing `seen_by` keeps it from marking them
    -- as missing from the query when it ends.
    UPDATE owed_rows SET seen_by = decision_batch, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = marked_rows WHERE id = decision_batch;
    RETURN marked_rows;
END $$;
COMMENT ON FUNCTION mark_rows_to_send_again IS
    'Records a person''s decision to send these rows of a ledger again, and returns how many of them had counted as '
    'already sent. Rows that were late, unsure or on hold become due.';
GRANT EXECUTE ON FUNCTION mark_rows_to_send_again TO waybill_api;

CREATE FUNCTION send_refused_rows_again(
    tenant uuid, of_job uuid, person text, why text, selected uuid[] DEFAULT NULL, OUT outcome text,
    OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    answer_summary job_answers;
    label_doubt text;
BEGIN
    -- These locks keep builds from taking a row, and answers from changing its result, between selecting the rows and
    -- marking them. The advisory lock is the one under which a job's answers are summed up (sql/answers/verdicts.sql).
    -- The seed 71 only sets it apart from other locks on the same id.
    PERFORM FROM ledgers WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO answer_summary FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record
    FROM refused_rows_in_ledger(job.id)
    WHERE selected IS NULL OR row_digest IN (SELECT unnest(selected));
    label_doubt := doubt_about_labels(job);
    outcome := CASE
        WHEN answer_with_differences(job.id) IS NOT NULL THEN 'ReadDifferently'
        WHEN answer_summary.result = 'refused' THEN 'WhollyRefused'
        WHEN answer_summary.is_disputed THEN 'Disputed'
        WHEN EXISTS (SELECT FROM refused_rows_in_ledger(job.id) WHERE NOT filters_sent_rows(ledger_id)) THEN 'SendsAll'
        WHEN released = 0 THEN 'NothingToRelease'
        WHEN job.status <> 'Completed' THEN 'NotCompleted'
        WHEN label_doubt IS NOT NULL THEN label_doubt
        -- In the time that a restore has lost, the rows may already have been marked and sent again.
        WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss'
        ELSE 'Released'
    END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM mark_rows_to_send_again(ledger_id, keys, person, why)
        FROM (
            SELECT ledger_id, array_agg(row_digest) AS keys
            FROM refused_rows_in_ledger(job.id)
            WHERE is_current AND NOT is_disputed AND (selected IS NULL OR row_digest IN (SELECT unnest(selected)))
            GROUP BY ledger_id
        ) AS one;
    END IF;
END $$;
COMMENT ON FUNCTION send_refused_rows_again IS
    'Marks the rows that the partner has refused in a job''s file, or the selected ones among them, to be sent again. '
    'If person is null, it only counts them. `released` counts the marked rows, released_before those that were '
    'already marked or sent again, `disputed` those on which the answers disagree, and not_on_record those that the '
    'ledger does not have in this file. The outcome is Released, or says why nothing was marked: ReadDifferently (a '
    'second reading of an answer awaits review), WhollyRefused (the file was refused as a whole), Disputed (the '
    'partner has both refused the whole file and accepted some of it), SendsAll (the query has send = "all"), '
    'NothingToRelease, NotCompleted (the job is not recorded as delivered), a code of doubt_about_labels (the labels '
    'may point to the wrong rows), or BeforeLoss (a restore may have lost later deliveries).';
GRANT EXECUTE ON FUNCTION send_refused_rows_again TO waybill_api;

CREATE FUNCTION rows_marked_to_send_again(job export_jobs) RETURNS TABLE (key uuid, decided_at timestamptz)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT entry.key, (SELECT built_at FROM row_batches WHERE id = entry.released_by)
    FROM rows_in_file_of(job) AS in_file,
         -- Every such decision sets `was_passed`, so the entries of most files need not be read.
         LATERAL (
             SELECT id FROM row_batches WHERE id = in_file.batch_id AND was_passed AND send <> 'all' OFFSET 0
         ) AS batch,
         LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
    WHERE entry.released_by IS NOT NULL AND entry.position <@ in_file.positions;
END $$;
COMMENT ON FUNCTION rows_marked_to_send_again IS
    'Returns the rows of a job''s file that a person has decided to send again, whether or not they were sent since.';

CREATE FUNCTION is_replaced_by_later_files(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    files export_jobs[] := job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one);
BEGIN
    RETURN (SELECT bool_and(status = 'Completed') FROM unnest(files))
       AND EXISTS (SELECT FROM unnest(files) AS file, rows_marked_to_send_again(file))
       AND NOT EXISTS (
           SELECT FROM unnest(files) AS file, rows_in_file_of(file) AS in_file,
                  LATERAL (SELECT * FROM row_entries WHERE batch_id = in_file.batch_id OFFSET 0) AS entry
           WHERE entry.is_current AND entry.position <@ in_file.positions
       );
END $$;
COMMENT ON FUNCTION is_replaced_by_later_files IS
    'True if a job''s file or set was delivered, and a person has decided to send its rows again, so that none counts '
    'as sent by it any more.';

CREATE FUNCTION is_given_up_as_lost(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    -- Statements ask this of every file, so the first test rules most of them out cheaply.
    IF NOT EXISTS (
        SELECT FROM rows_in_file_of(job) WHERE (SELECT was_passed FROM row_batches WHERE id = batch_id)
    ) AND set_of(job) IS NULL THEN
        RETURN false;
    END IF;
    RETURN is_replaced_by_later_files(job) AND NOT EXISTS (
        SELECT FROM unnest(job || ARRAY(SELECT one.job FROM jobs_of_set(set_of(job)) AS one)) AS file
        WHERE partner_has_refused(file)
           OR (SELECT result FROM job_answers WHERE job_id = file.id) = 'partly_accepted'
    );
END $$;
COMMENT ON FUNCTION is_given_up_as_lost IS
    'True if later files replace a job''s file or set although the partner has refused nothing of it, as after `job '
    'resend --build-anew`. No answer to it is awaited, and a statement counts its rows with those later files.';

CREATE FUNCTION cancel_sending_again(job export_jobs, keys uuid[]) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    restored uuid[];
    have_moved_on boolean;
BEGIN
    WITH unmarked AS (
        UPDATE row_entries
        SET released_by = NULL
        WHERE ctid = ANY (ARRAY(
            SELECT entry.ctid
            FROM unnest(keys) AS one, rows_in_file_of(job) AS in_file,
                 LATERAL (SELECT ctid, * FROM row_entries WHERE key = one AND NOT is_current OFFSET 0) AS entry
            WHERE entry.batch_id = in_file.batch_id
              AND entry.position <@ in_file.positions
              AND entry.released_by IS NOT NULL
        ))
        RETURNING key, batch_id, digest
    )
    SELECT array_agg(key),
           -- Under "changes", a file with other values of the row is no repetition.
           bool_or(EXISTS (
               SELECT FROM entries_of_row(unmarked.key) AS other,
                      LATERAL (SELECT * FROM row_batches WHERE id = other.batch_id OFFSET 0) AS batch
               WHERE other.batch_id + 0 > unmarked.batch_id
                 AND other.position <@ (status_of_batch(batch)).held
                 AND (batch.send = 'once' OR other.digest = unmarked.digest)
           ))
    INTO restored, have_moved_on
    FROM unmarked;
    IF restored IS NULL THEN
        RETURN false;
    END IF;
    -- `revived_at` stops a waiting file that has one of the rows. A delivered one then shows that they arrived twice.
    UPDATE row_batches SET revived_at = clock_timestamp()
    WHERE id = ANY (ARRAY(SELECT batch_id FROM rows_in_file_of(job)));
    PERFORM choose_current_entries(restored);
    PERFORM link_owed_rows(batch.ledger_id, restored)
    FROM rows_in_file_of(job)
    JOIN row_batches AS batch ON batch.id = batch_id;
    RETURN have_moved_on;
END $$;
COMMENT ON FUNCTION cancel_sending_again IS
    'Cancels the decisions to send these rows of a job''s file again, after it has turned out that the partner '
    'accepted them or did not refuse them. Returns true if a later file or a write-off has one of the rows.';

CREATE FUNCTION send_unconfirmed_rows_again(of_job uuid, person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    PERFORM FROM ledgers WHERE destination_id = this_job.destination_id ORDER BY id FOR NO KEY UPDATE;
    RETURN (
        SELECT coalesce(sum(mark_rows_to_send_again(ledger_id, keys, person, why)), 0)
        FROM (
            SELECT (SELECT ledger_id FROM row_batches WHERE id = batch_id), array_agg(key) AS keys
            FROM (SELECT * FROM unconfirmed_entries(this_job) LIMIT 16384) AS entry
            GROUP BY batch_id
        ) AS chosen
        WHERE NOT set_can_be_completed(set_of(this_job))
    );
END $$;
COMMENT ON FUNCTION send_unconfirmed_rows_again IS
    'For a set that was given up before it was complete, marks up to 16,384 rows of the files that did arrive to be '
    'sent again. The partner may not have imported those files, because it waits for the set''s last file. of_job is a '
    'job of the set. Nothing is marked while the set can still be completed. Call it until it returns 0.';
GRANT EXECUTE ON FUNCTION send_unconfirmed_rows_again TO waybill_api;
