-- Decides which rows count as sent, and stops a file whose rows must not be sent.
--
-- A row counts as sent, and is left out of later files, for as long as a file that contains it may arrive or may have
-- arrived. A review (sql/rows/review.sql) recomputes a batch's `held` and `is_open` from its jobs, and stores them.
--
-- The code 'returned' means here that rows did not arrive and are owed again. It is not about a bank's returns.

CREATE FUNCTION jobs_with_batch(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file
    JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    -- A job without a fixed kept file sends everything that its latest attempt has taken.
    SELECT one, '{[0,)}'
    FROM public.export_jobs AS one
    WHERE id = batch.job_id
      AND attempt_id = batch.attempt_id
      AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;
COMMENT ON FUNCTION jobs_with_batch IS
    'Returns the jobs whose files contain rows of a batch, each with the positions of those rows. These are the job '
    'that built the batch, the members of its set, and their replacements and resends.';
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
    'Returns the rows in a job''s file, as positions in batches. They are those of its kept file if that is fixed, and '
    'otherwise those that its latest attempt has taken.';
GRANT EXECUTE ON FUNCTION rows_in_file_of TO PUBLIC;

CREATE FUNCTION outcome_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build its file again, and then find at the partner the file that it had sent in
        -- the lost time. The job is then closed as delivered. The file that arrived has other rows than the new build,
        -- so the rows of the new build do not count as sent.
        --
        -- That case shows as a job that never passed cutoff 2, and whose batch began after a loss was accepted, either
        -- for this job or for all jobs.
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
        -- The replacement of a job with an unknown outcome has the same rows, so they have arrived if it has.
        RETURN CASE
            WHEN EXISTS (SELECT FROM jobs_with_keys(job.tenant_id, ARRAY[job.delivery_key]) WHERE status = 'Completed')
                THEN 'arrived'
            ELSE 'in_doubt'
        END;
    -- A job that was canceled, stopped or rejected has sent nothing. If a job has failed and another job of its key has
    -- completed, only the file of that one counts.
    ELSIF job.status <> 'Failed' OR EXISTS (
        SELECT FROM jobs_with_keys(job.tenant_id, ARRAY[job.delivery_key]) WHERE status = 'Completed'
    ) THEN
        RETURN 'returned';
    END IF;
    -- The job is recorded as failed, but its file may have been seen on the partner's server since. A later check
    -- reports that as a contradiction, and a replacement by failing as 'OriginalDelivered'. The rows may then have
    -- arrived, even if a person has given the delivery up.
    IF (
        EXISTS (
            SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed'
        )
        OR (
            may_have_arrived(job)
            AND EXISTS (
                SELECT FROM jobs_with_keys(job.tenant_id, ARRAY[job.delivery_key])
                WHERE failure_reason = 'OriginalDelivered'
            )
        )
    ) THEN
        RETURN 'in_doubt';
    END IF;
    -- A failed piece keeps its rows until a person decides.
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE status_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that were built for it. So a failed file keeps its rows until the set
    -- has ended or is given up.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
COMMENT ON FUNCTION outcome_of_rows IS
    'Returns what became of the rows in a job''s file: arrived, in_doubt (they may have arrived), pending (they can '
    'still be sent in this file) or returned (they did not arrive in this file, and will not).';
GRANT EXECUTE ON FUNCTION outcome_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION status_of_batch(batch row_batches, OUT held int4multirange, OUT is_open boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    arrived int4multirange;
    unsettled int4multirange;
BEGIN
    -- Other kinds of batch have no jobs. One that is not finished by `expires_at` is undone, and keeps no rows.
    IF batch.kind <> 'file' THEN
        is_open := batch.built_at IS NULL AND batch.expires_at > statement_timestamp();
        held := CASE WHEN is_open OR batch.built_at IS NOT NULL THEN batch.held ELSE '{}' END;
        RETURN;
    END IF;
    -- The intersection with `batch.held` keeps a file that is still to be sent from taking back rows that are already
    -- owed again.
    SELECT coalesce(range_agg(positions) FILTER (WHERE outcome = 'arrived'), '{}'),
           coalesce(range_agg(positions) FILTER (WHERE outcome = 'in_doubt'), '{}')
               + coalesce(range_agg(positions) FILTER (WHERE outcome = 'pending'), '{}') * batch.held
    INTO arrived, unsettled
    FROM (SELECT positions, public.outcome_of_rows(job) AS outcome FROM public.jobs_with_batch(batch) OFFSET 0) AS file;
    held := arrived + unsettled;
    is_open := NOT isempty(unsettled - arrived);
    -- A partner may import a set only when its last file arrives. The batch stays open until then, which makes newer
    -- versions of all its rows wait. Otherwise the older versions could be imported last.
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
    'Computes a batch''s `held` (the positions that have arrived or still may) and `is_open` (some are not settled) '
    'from the present state of its jobs. The stored columns are only as recent as the batch''s last review.';
GRANT EXECUTE ON FUNCTION status_of_batch TO PUBLIC;

CREATE FUNCTION entries_of_row(of_key uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM row_entries WHERE key = of_key AND is_current
    UNION ALL
    SELECT * FROM row_entries WHERE key = of_key AND NOT is_current;
END;
COMMENT ON FUNCTION entries_of_row IS
    'Returns all ledger entries of one row, given the digest of its key. Current and earlier entries are read '
    'separately, because each kind has its own partial index.';
GRANT EXECUTE ON FUNCTION entries_of_row TO PUBLIC;

CREATE FUNCTION active_entries_of_row(of_key uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM entries_of_row(of_key) AS entry
    WHERE released_by IS NULL AND entry.position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id);
END;
COMMENT ON FUNCTION active_entries_of_row IS
    'Returns the entries because of which a row counts as sent. It leaves out those that did not arrive, and those '
    'that a person has decided to send again.';
GRANT EXECUTE ON FUNCTION active_entries_of_row TO PUBLIC;

CREATE FUNCTION is_accepted_since_resend(resend export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- The job that a person has created. A resend of a set is decided as a whole.
    requested export_jobs;
BEGIN
    IF resend.resends IS NULL OR (set_of(resend) IS NOT NULL AND set_has_begun(set_of(resend))) THEN
        RETURN false;
    END IF;
    SELECT * INTO requested FROM export_jobs WHERE id = coalesce(resend.member_of, resend.replaces_job_id, resend.id);
    RETURN EXISTS (
        SELECT FROM jobs_of_set(requested.resends) AS first_copy,
               LATERAL (SELECT * FROM job_answers WHERE job_id = (first_copy.job).id LIMIT 1) AS verdict
        WHERE (
              set_of(resend) IS NOT NULL OR coalesce((first_copy.job).replaces_job_id, verdict.job_id) = resend.resends
          )
          AND result IN ('accepted', 'partly_accepted')
          AND NOT shows_no_acceptance
          AND raised_at > requested.created_at
    );
END $$;
COMMENT ON FUNCTION is_accepted_since_resend IS
    'True of a resend that has not begun, if the partner has accepted the first copy since a person requested it.';

CREATE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF set_is_superseded(job) THEN
        RETURN 'overtaken';
    ELSIF is_accepted_since_resend(job) THEN
        RETURN 'accepted';
    END IF;
    -- Any one obstacle is enough, so max merely picks one. A file for which a ledger has no batch may only be sent as a
    -- resend, and not under 'changes', where nothing would show whether its values are outdated.
    RETURN (
        SELECT max(
            CASE
                WHEN in_file.batch_id IS NOT NULL
                    THEN obstacle_of_rows(in_file.batch_id, in_file.positions, job.resends IS NOT NULL)
                WHEN job.resends IS NULL OR ledger.send = 'changes' THEN 'unrecorded'
            END
        )
        FROM ledgers AS ledger
        LEFT JOIN rows_in_file_of(job) AS in_file
            ON ledger.id = (SELECT ledger_id FROM row_batches WHERE id = in_file.batch_id)
        WHERE ledger.destination_id = job.destination_id AND ledger.retired_at IS NULL AND ledger.send <> 'all'
    );
END $$;
COMMENT ON FUNCTION obstacle_of_rows_in IS
    'Returns why the destination''s active ledgers forbid sending the file that a job has built or kept, or null if '
    'they allow it. The code is overtaken if completing the job''s set could duplicate a row (set_is_superseded), '
    'unrecorded if a ledger has no batch for the file, or one of the codes of obstacle_of_rows. Even without a ledger, '
    'it is accepted if the partner has accepted the first copy of a resend (is_accepted_since_resend).';
GRANT EXECUTE ON FUNCTION obstacle_of_rows_in TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION obstacle_of_rows(of_batch bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = of_batch);
    send_rule text := (SELECT send FROM ledgers WHERE id = batch.ledger_id);
BEGIN
    IF send_rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN send_rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS entry, entries_of_row(entry.key) AS other
            WHERE entry.batch_id = of_batch AND NOT entry.is_current AND entry.position <@ positions
              -- Without `+ 0`, a plan whose statistics do not include the later batches yet might read all of them for
              -- each row.
              AND other.batch_id + 0 > of_batch AND other.digest IS DISTINCT FROM entry.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS entry
        WHERE batch_id = of_batch AND NOT is_current AND position <@ positions
          AND (
              released_by IS NOT NULL
              OR EXISTS (SELECT FROM active_entries_of_row(entry.key) WHERE batch_id + 0 > of_batch)
          )
    ) THEN
        RETURN 'decided';
    -- This batch may have taken rows that were owed again, and whose first file has turned up since. The cheap test for
    -- any such file comes first, so that the rows are rarely compared.
    ELSIF EXISTS (
        SELECT FROM row_batches WHERE ledger_id = batch.ledger_id AND revived_at > batch.began_at AND id <> of_batch
    ) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS entry, active_entries_of_row(entry.key) AS other
            WHERE entry.batch_id = of_batch AND entry.position <@ positions AND other.batch_id <> of_batch
              AND (send_rule = 'once' OR other.digest = entry.digest OR other.batch_id > of_batch)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION obstacle_of_rows IS
    'Returns why the rows at these positions of batch `of_batch` must not be sent, or null if they may. unrecorded: '
    'the batch is unfinished, or was built without filtering out sent rows. returned: some of the rows are owed again. '
    'outdated: a resend would repeat an older version of a row. decided: a later batch, such as a write-off, has taken '
    'a row, or a person has marked it to be sent again. arrived: a row has turned out to have arrived in another file, '
    'or may have.';
GRANT EXECUTE ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
        OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND error IS NOT NULL);
    -- A ledger or an approval is valid for only one receiver.
    needs_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    -- These are the versions of the destination that a worker serves without some of the required protection.
    unprotected text[] := ARRAY(SELECT version_digest FROM protection_gaps(job.destination_id) WHERE missing <> '{}');
    active destination_versions;
BEGIN
    IF NOT (has_notes OR needs_one_receiver OR unprotected <> '{}' OR job.resends IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO active
    FROM destination_versions
    WHERE destination_id = job.destination_id AND active_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', active.query_digest,
        'has_source_notes', has_notes,
        'unprotected_versions', unprotected,
        'missing_protection', CASE WHEN unprotected = '{}' THEN '{}' ELSE missing_protection(job.destination_id) END,
        -- These versions deliver to another account or folder than the active version does.
        'misdirected_versions', ARRAY(
            SELECT digest
            FROM destination_versions
            WHERE needs_one_receiver AND destination_id = job.destination_id AND receiver <> active.receiver
        ),
        'waits', CASE WHEN needs_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE
            WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                THEN obstacle_of_rows_in(job)
        END
    );
END $$;
COMMENT ON FUNCTION row_conditions IS
    'Returns the part of job_conditions that concerns the ledger, the source and the protection of files (encryption, '
    'signing and approval), or null if none of that applies. `rules` are the rules of the job''s destination. In the '
    'result, `queries` has the ledger rules of each query, and `query_digest` identifies the active version''s '
    'queries. `missing_protection` is what even the best-equipped worker lacks. `waits` is a code of why_rows_wait, '
    'and `obstacle` one of obstacle_of_rows_in.';
GRANT EXECUTE ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION guard_rows(this_job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    obstacle text;
BEGIN
    -- This lock prevents a race with a review, which makes rows owed again. Either the review waits and then sees that
    -- this job is being sent, or it has committed before the next statement checks the rows.
    PERFORM FROM ledgers WHERE destination_id = this_job.destination_id AND retired_at IS NULL
    ORDER BY id FOR SHARE;
    IF FOUND OR this_job.resends IS NOT NULL THEN
        obstacle := coalesce(why_rows_wait(this_job.destination_id), obstacle_of_rows_in(this_job));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', this_job.id, obstacle USING ERRCODE = 'WB010';
    END IF;
END $$;
COMMENT ON FUNCTION guard_rows IS
    'Raises an error at cutoff 2 if the ledger has not assigned a file''s rows to that file, has taken them back '
    'since, or is waiting for a person''s decision.';

CREATE FUNCTION filters_sent_rows(of_ledger integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.ledgers WHERE id = of_ledger);
COMMENT ON FUNCTION filters_sent_rows IS
    'True if a ledger keeps rows that were already sent out of later files. Under send = "all" every file has all rows '
    'of the query, so marking a row to be sent again would change nothing.';
GRANT EXECUTE ON FUNCTION filters_sent_rows TO PUBLIC;

CREATE FUNCTION batch_of_sent_row(of_key uuid) RETURNS row_batches
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT batch
        FROM row_batches AS batch
        WHERE id = (SELECT batch_id FROM row_entries WHERE key = of_key AND is_current)
    );
END $$;
COMMENT ON FUNCTION batch_of_sent_row IS
    'Returns the batch, a file or a skip, because of which the row with this key counts as sent. Null if there is '
    'none.';
