-- A row is withheld for as long as a file that carries it may arrive or may have arrived.

CREATE FUNCTION jobs_with_batch(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file
    JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    SELECT one, '{[0,)}'
    FROM public.export_jobs AS one
    WHERE id = batch.job_id
      AND attempt_id = batch.attempt_id
      AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;
COMMENT ON FUNCTION jobs_with_batch IS
    'The jobs whose files have rows of a batch: the one that built it, the members of its set, replacements and '
    'resends.';
GRANT EXECUTE ON FUNCTION jobs_with_batch TO PUBLIC;

CREATE FUNCTION rows_in_file_of(job export_jobs) RETURNS TABLE (batch_id bigint, positions int4multirange)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
DECLARE
    upload uuid := (SELECT upload_id FROM public.kept_files WHERE job_id = job.id AND is_fixed);
BEGIN
    IF upload IS NULL THEN
        RETURN QUERY
        SELECT id, '{[0,)}'::int4multirange
        FROM public.row_batches
        WHERE job_id = job.id AND attempt_id = job.attempt_id;
    ELSE
        RETURN QUERY SELECT file.batch_id, file.positions FROM public.row_files AS file WHERE upload_id = upload;
    END IF;
END $$;
COMMENT ON FUNCTION rows_in_file_of IS
    'The rows in a job''s file: those of its kept file, or those that its last attempt has taken.';
GRANT EXECUTE ON FUNCTION rows_in_file_of TO PUBLIC;

CREATE FUNCTION outcome_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time.
        -- That file has other rows.
        RETURN CASE
            WHEN job.delivery_forgotten
                AND job.delivery_authorized_at IS NULL
                AND EXISTS (
                    SELECT FROM rows_in_file_of(job)
                    JOIN row_batches AS batch ON batch.id = batch_id, accepted_losses AS accepted
                    WHERE coalesce(accepted.job_id, job.id) = job.id
                      AND accepted.recorded_at BETWEEN job.created_at AND batch.began_at
                ) THEN 'returned'
            ELSE 'arrived'
        END;
    ELSIF job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN 'pending';
    ELSIF job.status = 'OutcomeUnknown' THEN
        -- The replacement of such a job has carried the same rows.
        RETURN CASE
            WHEN EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed'
            ) THEN 'arrived'
            ELSE 'in_doubt'
        END;
    ELSIF job.status <> 'Failed' OR EXISTS (
        SELECT FROM export_jobs
        WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed'
    ) THEN
        RETURN 'returned';
    END IF;
    -- A later look, or a replacement, has seen the file of a job that is recorded as failed.
    -- A dismissal does not settle that.
    IF (
        EXISTS (
            SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed'
        )
        OR (
            may_have_arrived(job)
            AND EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = job.tenant_id
                  AND delivery_key = job.delivery_key
                  AND failure_reason = 'OriginalDelivered'
            )
        )
    ) THEN
        RETURN 'in_doubt';
    END IF;
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE status_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
COMMENT ON FUNCTION outcome_of_rows IS
    'What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.';
GRANT EXECUTE ON FUNCTION outcome_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION status_of_batch(batch row_batches, OUT held int4multirange, OUT is_open boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    arrived int4multirange;
    unsettled int4multirange;
BEGIN
    IF batch.kind <> 'file' THEN
        is_open := batch.built_at IS NULL AND batch.expires_at > statement_timestamp();
        held := CASE WHEN is_open OR batch.built_at IS NOT NULL THEN batch.held ELSE '{}' END;
        RETURN;
    END IF;
    -- A file that has not left gets no returned row back.
    SELECT coalesce(range_agg(positions) FILTER (WHERE fate = 'arrived'), '{}'),
           coalesce(range_agg(positions) FILTER (WHERE fate = 'in_doubt'), '{}')
               + coalesce(range_agg(positions) FILTER (WHERE fate = 'pending'), '{}') * batch.held
    INTO arrived, unsettled
    FROM (SELECT positions, public.outcome_of_rows(job) AS fate FROM public.jobs_with_batch(batch) OFFSET 0) AS carrier;
    held := arrived + unsettled;
    is_open := NOT isempty(unsettled - arrived);
    -- A partner may import a set when its last file arrives. Until then, newer versions of all its rows must wait.
    IF batch.send = 'changes' AND NOT is_open AND NOT isempty(arrived) THEN
        is_open := coalesce(
            (
                SELECT public.set_can_be_completed(of_set)
                FROM public.export_jobs AS job, public.set_of(job) AS of_set
                WHERE job.id = batch.job_id AND of_set IS NOT NULL
            ),
            false
        );
    END IF;
END $$;
COMMENT ON FUNCTION status_of_batch IS
    'The values of held and is_open that follow from the present state of the jobs.';
GRANT EXECUTE ON FUNCTION status_of_batch TO PUBLIC;

CREATE FUNCTION entries_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM row_entries WHERE key = row_digest AND is_current
    UNION ALL
    SELECT * FROM row_entries WHERE key = row_digest AND NOT is_current;
END;
COMMENT ON FUNCTION entries_of_row IS 'All entries of one row. Each of the two halves has its own index.';
GRANT EXECUTE ON FUNCTION entries_of_row TO PUBLIC;

CREATE FUNCTION active_entries_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM entries_of_row(row_digest) AS entry
    WHERE released_by IS NULL AND entry.position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id);
END;
COMMENT ON FUNCTION active_entries_of_row IS 'The entries of one row that are neither returned nor released.';
GRANT EXECUTE ON FUNCTION active_entries_of_row TO PUBLIC;

CREATE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF set_is_superseded(job) THEN
        RETURN 'overtaken';
    END IF;
    RETURN (
        SELECT max(
            CASE
                WHEN carried.batch_id IS NOT NULL
                    THEN obstacle_of_rows(carried.batch_id, carried.positions, job.resends IS NOT NULL)
                WHEN job.resends IS NULL OR record.send = 'changes' THEN 'unrecorded'
            END
        )
        FROM row_records AS record
        LEFT JOIN rows_in_file_of(job) AS carried
            ON record.id = (SELECT record_id FROM row_batches WHERE id = carried.batch_id)
        WHERE record.destination_id = job.destination_id AND record.retired_at IS NULL AND record.send <> 'all'
    );
END $$;
COMMENT ON FUNCTION obstacle_of_rows_in IS
    'Why the file that a job has built or kept must not leave, by the records in force.';
GRANT EXECUTE ON FUNCTION obstacle_of_rows_in TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    rule text := (SELECT send FROM row_records WHERE id = batch.record_id);
BEGIN
    IF rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS own, entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND NOT own.is_current AND own.position <@ positions
              -- Without `+ 0`, a plan may read all later batches for each row, if the statistics do not know them yet.
              AND other.batch_id + 0 > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM active_entries_of_row(own.key)
          WHERE batch_id + 0 > named))) THEN
        RETURN 'decided';
    ELSIF EXISTS (
        SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named
    ) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, active_entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION obstacle_of_rows IS
    'Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or '
    'arrived (in another file).';
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
        OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND fault IS NOT NULL);
    has_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    unprotected text[] := ARRAY(SELECT version_digest FROM protection_gaps(job.destination_id) WHERE missing <> '{}');
    in_force destination_versions;
BEGIN
    IF NOT (has_notes OR has_one_receiver OR unprotected <> '{}') THEN
        RETURN NULL;
    END IF;
    SELECT * INTO in_force
    FROM destination_versions
    WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', in_force.query_digest,
        'has_source_notes', has_notes,
        'unprotected_versions', unprotected,
        'missing_protection', CASE WHEN unprotected = '{}' THEN '{}' ELSE missing_protection(job.destination_id) END,
        'misdirected_versions', ARRAY(
            SELECT digest
            FROM destination_versions
            WHERE has_one_receiver AND destination_id = job.destination_id AND receiver <> in_force.receiver
        ),
        'waits', CASE WHEN has_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE
            WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                THEN obstacle_of_rows_in(job)
        END
    );
END $$;
COMMENT ON FUNCTION row_conditions IS 'What the record of rows, and what it rests on, add to a job''s conditions.';
GRANT EXECUTE ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION guard_rows(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    obstacle text;
BEGIN
    -- A review either sees this job as it leaves, or has committed before the next statement.
    PERFORM FROM row_records WHERE destination_id = changed.destination_id AND retired_at IS NULL ORDER BY id FOR SHARE;
    IF FOUND THEN
        obstacle := coalesce(why_rows_wait(changed.destination_id), obstacle_of_rows_in(changed));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', changed.id, obstacle USING ERRCODE = 'WB010';
    END IF;
END $$;
COMMENT ON FUNCTION guard_rows IS
    'Refuses cutoff 2 for a file whose rows the record has not given to it, or has taken from it since.';

CREATE FUNCTION filters_sent_rows(of_record integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.row_records WHERE id = of_record);
COMMENT ON FUNCTION filters_sent_rows IS
    'False if every file has all rows of the query, so that a release would change nothing.';
GRANT EXECUTE ON FUNCTION filters_sent_rows TO PUBLIC;

CREATE FUNCTION delivery_of_sent_row(of_key uuid) RETURNS row_batches
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT batch
        FROM row_batches AS batch
        WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current)
    );
END $$;
COMMENT ON FUNCTION delivery_of_sent_row IS 'The file or skip because of which a row counts as sent.';
