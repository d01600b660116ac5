-- Picks people's decisions from the audit log, and finds the rows and amounts that a decision about a file covers.
--
-- A decision about a file is the entry of the request that has taken effect. For a verb such as retry, that is the
-- entry of its step. A decision about rows has entries of its own (sql/rows/audit.sql), which stand for its request.

CREATE FUNCTION kind_of_giving_up(entry audit) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = entry.target::uuid);
BEGIN
    IF describe_refusal(job) @> jsonb_build_object('by', entry.actor, 'reason', entry.detail ->> 'reason') THEN
        RETURN 'refusal';
    ELSIF entry.detail #>> '{stated,rows}' IN ('written_off', 'written-off')
        AND EXISTS (SELECT FROM ledgers WHERE destination_id = job.destination_id AND send <> 'all')
    THEN
        RETURN NULL;
    END IF;
    RETURN 'give_up';
END $$;
COMMENT ON FUNCTION kind_of_giving_up IS
    'Says whether a successful request to give a job up was an approver''s refusal or a give_up. Returns null for a '
    'write-off, because its rows have entries of their own.';
GRANT EXECUTE ON FUNCTION kind_of_giving_up TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

-- This has no settings, so that the planner merges it into the caller's statement.
CREATE FUNCTION audited_decisions()
RETURNS TABLE (id bigint, recorded_at timestamptz, tenant_id uuid, actor text, target text, job text, kind text)
LANGUAGE sql STABLE AS $$
    SELECT id, recorded_at, tenant_id, actor, target, detail ->> 'job' AS job,
           CASE
               WHEN detail #> '{figures,rows}' = '0' AND origin IS NULL THEN NULL
               WHEN action IN ('write_off_rows', 'restored_write_off') THEN 'write_off'
               WHEN action IN ('resend_rows', 'restored_resend', 'send_owed_rows') THEN 'rows_to_send'
               WHEN (action, outcome) = ('job.approve', 'Approved') THEN 'approval'
               WHEN (action, outcome) = ('job.give_up', 'GivenUp') THEN public.kind_of_giving_up(entry)
               WHEN (action, outcome) = ('action.give_up', 'Dismissed') THEN 'give_up'
               WHEN action = 'job.cancel' AND outcome IN ('Canceled', 'StopRequested') THEN 'cancellation'
               WHEN (action, outcome) = ('job.replace', 'Created') THEN 'retry'
               WHEN (action, outcome) = ('job.resend', 'Created') THEN 'resend'
               WHEN (action, outcome) IN (('job.reconcile', 'Reconciled'), ('job.correct', 'Corrected'))
                   THEN 'settlement'
               WHEN (action, outcome) IN (
                   ('job.release', 'Released'), ('job.adopt', 'Adopted'), ('job.remove_file', 'Removed'),
                   ('answer.record', 'Added'), ('answer.tie', 'Tied'), ('answer.dismiss', 'Dismissed'),
                   ('row.confirm', 'Confirmed'), ('destination.pause', 'Disabled'), ('destination.enable', 'Enabled'),
                   ('destination.retire', 'Retired'), ('destination.state_serial', 'Counting'),
                   ('destination.state_serial', 'Held'), ('schedule.send_period', 'Created'),
                   ('schedule.skip_period', 'Skipped'), ('schedule.approve_query', 'Approved')
               ) THEN 'other'
           END AS kind
    FROM public.audit AS entry
    -- This is the condition of the index ix_audit_decisions.
    WHERE action IN (
        'write_off_rows', 'restored_write_off', 'resend_rows', 'restored_resend', 'send_owed_rows',
        'job.approve', 'job.give_up', 'action.give_up', 'job.cancel', 'job.replace', 'job.resend', 'job.reconcile',
        'job.correct', 'job.release', 'job.adopt', 'job.remove_file', 'answer.record', 'answer.tie', 'answer.dismiss',
        'row.confirm', 'destination.pause', 'destination.enable', 'destination.retire', 'destination.state_serial',
        'schedule.send_period', 'schedule.skip_period', 'schedule.approve_query'
    )
$$;
COMMENT ON FUNCTION audited_decisions IS
    'Returns the audit entries that may be decisions. `kind` is null if the entry has had no effect, or if another '
    'entry stands for it. `job` is set for a decision about the rows of one job, whose target is the destination.';
GRANT EXECUTE ON FUNCTION audited_decisions TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

CREATE FUNCTION figures_of_request(tenant uuid, action text, target text) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    job export_jobs;
    figures jsonb;
BEGIN
    IF action NOT IN (
        'job.approve', 'job.give_up', 'job.cancel', 'job.replace', 'job.resend', 'job.reconcile', 'job.correct'
    ) OR target !~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN NULL;
    END IF;
    SELECT * INTO job FROM export_jobs WHERE id = target::uuid AND tenant_id = tenant;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF action IN ('job.give_up', 'job.replace') THEN
        SELECT jsonb_build_object('rows', sum(count), 'sums', coalesce(
            jsonb_agg(jsonb_build_object('query', query, 'currency', currency, 'rows', count, 'amount', total))
                FILTER (WHERE total IS NOT NULL),
            '[]'
        ))
        INTO figures
        FROM (
            SELECT query, currency, sum(count) AS count, sum(total::numeric)::text AS total
            FROM rows_at_stake(job.id, NULL, true, NULL)
            WHERE kind IN ('due', 'held', 'stuck')
            GROUP BY query, currency
            ORDER BY query, currency
        ) AS owed
        HAVING count(*) > 0;
        -- Giving up a delivered file does not concern the rows that have arrived.
        IF FOUND OR job.status = 'Completed' THEN
            RETURN figures;
        END IF;
    END IF;
    RETURN (
        SELECT jsonb_build_object('rows', totals -> 'rows', 'sums', ARRAY(
            SELECT jsonb_build_object(
                'query', one -> 'query', 'currency', one -> 'currency', 'rows', one -> 'rows', 'amount', one -> 'sent'
            )
            FROM jsonb_array_elements(totals -> 'sums') AS one
        ))
        FROM totals_of_job(job) AS totals
        WHERE totals ->> 'rows' IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION figures_of_request IS
    'Returns the `figures` for the audit entry of a decision about a file, before it takes effect: the number of rows '
    'and their sums. For a retry or a give-up they cover the owed rows, if the ledger has any. Returns null for other '
    'requests, and if no file was built.';
GRANT EXECUTE ON FUNCTION figures_of_request TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

CREATE FUNCTION figures_to_record(tenant uuid, action text, target text) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    figures jsonb := figures_of_request(tenant, action, target);
BEGIN
    IF figures IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN figures - ARRAY(SELECT 'sums' FROM export_jobs AS job WHERE id = target::uuid AND run_of(job) IS NOT NULL);
END $$;
COMMENT ON FUNCTION figures_to_record IS
    'Returns figures_of_request, but without `sums` for a piece, whose amount must not outlast a purge.';
GRANT EXECUTE ON FUNCTION figures_to_record TO waybill_api, waybill_corrector, waybill_worker;
