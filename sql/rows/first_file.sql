-- Guards the first file of a destination. A new ledger is empty, so that file has every row of the query, including
-- those that another tool or installation has sent. Jobs wait for a person in two cases:
-- - earlier_files: the partner's server has data files that this installation did not send.
-- - first_file: a scheduled job has found rows, and nothing has confirmed the ledger (`confirmed_at`). Such a build
--   only counts its rows, so the ledger stays empty. An empty build confirms the ledger, and so does a person's job,
--   skip, write-off or answer.

CREATE FUNCTION has_new_ledger(destination uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM ledgers AS ledger
        WHERE destination_id = destination
          -- A person has answered a question about the ledger, confirmed it, or marked rows as already sent.
          AND (last_answer IS NOT NULL OR checked_since > '-infinity' OR EXISTS (
              SELECT FROM row_batches WHERE ledger_id = ledger.id AND kind = 'skip' AND built_at IS NOT NULL
          ))
    ) AND (
        SELECT true
        FROM export_jobs
        WHERE destination_id = destination AND (status = 'Completed' OR publish_intended_at IS NOT NULL)
        ORDER BY created_at LIMIT 1
    ) IS NULL;
END $$;
COMMENT ON FUNCTION has_new_ledger IS
    'True if a destination has never sent a file, and nobody has skipped rows for it or confirmed its ledger.';
GRANT EXECUTE ON FUNCTION has_new_ledger TO waybill_worker;

CREATE FUNCTION note_earlier_files(destination uuid, folder text, folded_names text[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM ledgers WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    -- Other destinations of the bundle may deliver to the same folder, so a name that any job of this installation has
    -- used does not count, even if a purge has left only its digest.
    UPDATE ledgers
    SET lacks_earlier_files = true
    WHERE destination_id = destination
      AND retired_at IS NULL
      AND has_new_ledger(destination)
      AND EXISTS (
          SELECT FROM unnest(folded_names) AS name
          WHERE (SELECT true FROM final_names WHERE folded_name IN (name, name_digest(folder, name)) LIMIT 1) IS NULL
      );
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION note_earlier_files IS
    'Takes the names of data files that were found in a folder on the partner''s server, with their letter case '
    'folded. If the destination''s ledger is new and this installation did not send one of those files, makes its jobs '
    'wait for a person and returns true.';
GRANT EXECUTE ON FUNCTION note_earlier_files TO waybill_worker;

CREATE FUNCTION was_started_by_schedule(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs
        WHERE id = coalesce(job.replaces_job_id, job.id) AND occurrence IS NOT NULL AND created_by LIKE 'schedule %'
    );
END $$;
COMMENT ON FUNCTION was_started_by_schedule IS
    'True if a schedule has created this job, or the one that it replaces. It is false if a person has run the '
    'schedule.';

CREATE FUNCTION note_first_rows(of_batch bigint, found_rows bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE ledgers
    SET question = 'first_file', question_about = found_rows
    WHERE id = (SELECT ledger_id FROM row_batches WHERE id = of_batch) AND confirmed_at IS NULL AND question IS NULL
$$;
COMMENT ON FUNCTION note_first_rows IS
    'Makes jobs wait because the query of this batch has returned rows, unless its ledger was confirmed meanwhile. '
    'found_rows is their number, or null if the build did not read them all.';
GRANT EXECUTE ON FUNCTION note_first_rows TO waybill_worker;

CREATE FUNCTION confirm_new_ledger(of_ledger integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ledger ledgers;
BEGIN
    SELECT * INTO ledger FROM ledgers WHERE id = of_ledger AND confirmed_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE ledgers
    SET confirmed_at = clock_timestamp(), question = nullif(question, 'first_file')
    WHERE id = of_ledger;
    -- The limit keeps the transaction short. Further jobs go on at their next regular wake-up.
    PERFORM wake_job(id)
    FROM (
        SELECT id
        FROM export_jobs
        WHERE destination_id = ledger.destination_id AND status = 'Queued' AND ledger.question = 'first_file'
        ORDER BY created_at LIMIT 1000
    ) AS waiting;
END $$;
COMMENT ON FUNCTION confirm_new_ledger IS
    'Lets scheduled jobs send the rows that a ledger lacks, and wakes those that have waited for that.';

CREATE FUNCTION confirm_ledgers_by_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    unconfirmed integer;
BEGIN
    FOR unconfirmed IN
        SELECT id
        FROM ledgers
        WHERE destination_id = NEW.destination_id AND retired_at IS NULL AND confirmed_at IS NULL
        ORDER BY id
    LOOP
        -- A job with an uploaded file does not show that its creator wants the query's rows to be sent.
        PERFORM confirm_new_ledger(unconfirmed)
        FROM deliveries
        WHERE (tenant_id, delivery_key, original_job_id) = (NEW.tenant_id, NEW.delivery_key, NEW.id)
          AND upload_id IS NULL
          AND coalesce(NEW.member_of, NEW.piece_of, NEW.resends) IS NULL
          AND NOT was_started_by_schedule(NEW);
    END LOOP;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION confirm_ledgers_by_job IS
    'Confirms a destination''s new ledgers when a person or a client creates a job for it. This cannot be left to that '
    'job''s build, because the job may have to follow a scheduled one that waits.';

CREATE TRIGGER confirm_ledgers_by_job AFTER INSERT ON export_jobs
FOR EACH ROW
EXECUTE FUNCTION confirm_ledgers_by_job();
