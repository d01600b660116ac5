-- What follows from the partner's answers, and what people decide about them.

CREATE FUNCTION refused_rows_on_record(of_job uuid) RETURNS TABLE (row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(SELECT (other.job).id FROM carriers_of(batch) AS other WHERE (other.job).id <> of_job AND other.positions && one.positions) AS others
        FROM export_jobs AS job, rows_carried_by(job) AS one, row_batches AS batch WHERE job.id = of_job AND batch.id = one.batch_id)
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed OR EXISTS (SELECT FROM unnest(entry.others) AS other WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (SELECT carried.record_id, carried.others, one.is_current
                       FROM entries_of_row(verdict.row_digest) AS one JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
                       LIMIT 1) AS entry ON true
    WHERE verdict.result = 'refused' AND NOT verdict.is_group;
END $$;
REVOKE ALL ON FUNCTION refused_rows_on_record FROM PUBLIC;

CREATE FUNCTION withholds_rows(of_record integer) RETURNS boolean LANGUAGE sql STABLE
    RETURN (SELECT send <> 'all' FROM public.row_records WHERE id = of_record);

CREATE FUNCTION has_open_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0 OR standing.refused_groups > 0 OR standing.refused_rows = 0
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
REVOKE ALL ON FUNCTION has_open_refusals FROM PUBLIC;

CREATE OR REPLACE FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        state := 'nothing_to_send';
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
REVOKE ALL ON FUNCTION delivery_state FROM PUBLIC;

CREATE FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        SELECT 'refused', (part).file_code, (part).file_reason INTO result, code, reason
        FROM parts_of_job(of_job) ORDER BY severity((part).file_result) DESC, listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION verdict_of_row FROM PUBLIC;

CREATE VIEW answer_troubles AS SELECT;
