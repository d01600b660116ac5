-- Reads the facts about a delivery as JSON. codes.sql lists these facts, and derives the delivery's state from them.
--
-- A delivery key can have several jobs: the original and its replacements. In a set, each file but the last is sent by
-- a member, which is a job with a key of its own (`member_of`). The set's own job sends the last file.
--
-- To dismiss a problem is to give its delivery up.
--
-- A contradiction is an event 'job.contradicted', whose detail has the status that it contradicts. "Refused" means by
-- the partner, except in `is_refused`, which means by an approver.

CREATE FUNCTION contradicted_job(tenant uuid, of_key text, keys text[]) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
    is_set boolean := cardinality(keys) > 1;
    contradicted uuid;
BEGIN
    SELECT one.id
    INTO contradicted
    FROM jobs_with_keys(tenant, keys) AS one
    JOIN events ON events.job_id = one.id
    WHERE events.type = 'job.contradicted'
      -- A contradiction ends when a person corrects the job's status, or when the answer is read again by a changed
      -- reader and turns out to be no refusal (`was_misread`).
      AND events.detail ->> 'status' = one.status
      AND NOT was_misread(one.id, events.detail)
      AND NOT EXISTS (
          SELECT FROM problems AS dismissed
          WHERE dismissed.tenant_id = tenant
            AND dismissed.delivery_key = of_key
            AND dismissed.closed_as = 'dismissed'
            AND dismissed.state = 'contradicted'
            AND dismissed.raised_at >= events.recorded_at
      )
    -- In a set, a refused file whose rows are all being sent again must not hide a refusal in another file. So it sorts
    -- last here, and the check below ignores it while single rows of the set are still refused.
    ORDER BY is_set AND is_wholly_sent_again(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND is_set
       AND is_wholly_sent_again(contradicted)
       AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
    THEN
        RETURN NULL;
    END IF;
    RETURN contradicted;
END $$;
COMMENT ON FUNCTION contradicted_job IS
    'Returns the job of a delivery whose recorded outcome is contradicted by evidence that no person has dismissed, or '
    'null. `keys` has the delivery''s key and those of the members of its set.';

CREATE FUNCTION is_delivery_in_doubt(of_job uuid) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM events
        WHERE job_id = of_job
          AND type = 'job.contradicted'
          AND detail ->> 'status' = 'Completed'
          AND NOT was_misread(job_id, detail)
          AND (
              detail -> 'is_refusal' = 'false'
              AND (SELECT result FROM job_answers WHERE job_id = of_job) IN ('accepted', 'partly_accepted')
          ) IS NOT TRUE
    );
END $$;
COMMENT ON FUNCTION is_delivery_in_doubt IS
    'True if evidence contradicts that the partner has a job''s delivered file, even if a person has given it up. Only '
    'a refusal counts against the partner''s acceptance. The states of the file and of its rows, and its line in a '
    'statement, all follow this function.';

CREATE FUNCTION leading_job(delivery deliveries, is_set boolean) RETURNS export_jobs LANGUAGE plpgsql STABLE AS $$
DECLARE
    main_job export_jobs;
    first_missing export_jobs;
BEGIN
    SELECT * INTO main_job FROM export_jobs
    WHERE tenant_id = delivery.tenant_id AND delivery_key = delivery.delivery_key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    IF is_set AND main_job.status NOT IN ('Canceled', 'Stopped') AND NOT main_job.delivery_forgotten THEN
        first_missing := (
            SELECT file.job
            FROM jobs_of_set(delivery.original_job_id) AS file
            WHERE (file.job).status <> 'Completed'
            -- As in FileSet::missing, an unknown outcome comes before the failure of an earlier file.
            ORDER BY (file.job).status <> 'OutcomeUnknown', place LIMIT 1
        );
        -- The file represents the set if it is being sent, has failed or is in doubt. While the set's own job is queued
        -- or complete, it also does so if it is running or has been retried.
        IF first_missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (
               main_job.status IN ('Queued', 'Completed')
               AND (first_missing.status = 'Running' OR first_missing.replaces_job_id IS NOT NULL)
           )
        THEN
            RETURN first_missing;
        END IF;
    END IF;
    RETURN main_job;
END $$;
COMMENT ON FUNCTION leading_job IS
    'Returns the job that shows how far a delivery has come: a completed one, or else one with an unknown outcome, or '
    'else the newest. For a set that was not canceled, it is the job of the first file that has not arrived, if that '
    'file is under way, has failed or has an unknown outcome.';

CREATE FUNCTION progress_facts(delivery deliveries, lead_job export_jobs, last_problem problems) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF lead_job.status = 'Completed' THEN
        RETURN '{"progress": "delivered"}';
    ELSIF lead_job.status = 'OutcomeUnknown' THEN
        RETURN '{"progress": "unknown"}';
    ELSIF lead_job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN jsonb_build_object(
            'progress', 'under_way',
            'is_queued', lead_job.status = 'Queued',
            'is_manual_retry', lead_job.replaces_job_id IS NOT NULL AND lead_job.standing_order_id IS NULL
                AND last_problem.id IS NOT NULL AND last_problem.closed_at IS NULL
        );
    ELSIF lead_job.rejection ->> 'code' = 'nothing_to_send' THEN
        RETURN jsonb_build_object(
            'progress', 'empty',
            'replaces_file_with_rows', last_problem.id IS NOT NULL
                AND last_problem.closed_as IS DISTINCT FROM 'nothing_to_send'
                AND EXISTS (
                    SELECT FROM export_jobs AS one
                    LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                    WHERE one.tenant_id = delivery.tenant_id
                      AND one.delivery_key = delivery.delivery_key
                      AND coalesce(one.row_count, kept.row_count) > 0
                )
        );
    END IF;
    RETURN jsonb_build_object(
        'progress', 'unsent',
        'ending', CASE
            WHEN lead_job.status = 'Rejected' AND lead_job.rejection ->> 'code' = 'pieces_incomplete'
                THEN 'pieces_missing'
            WHEN lead_job.status = 'Rejected' THEN 'rejected'
            WHEN is_refused(lead_job) THEN 'refused_by_approver'
            WHEN lead_job.status IN ('Canceled', 'Stopped') THEN 'canceled'
            WHEN pending_automatic_retry(lead_job) IS NOT NULL THEN 'awaits_automatic_retry'
            ELSE 'failed'
        END,
        'is_run', delivery.last_piece IS NOT NULL,
        'is_owed', is_owed(delivery),
        'set_has_begun', set_has_begun(delivery.original_job_id),
        -- The job is a resend that never reached the publish fence, and a later resend has delivered the same file.
        'is_superseded', lead_job.resends IS NOT NULL
            AND lead_job.publish_intended_at IS NULL
            AND EXISTS (
                SELECT FROM export_jobs AS later,
                       LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                WHERE later.resends = (original.one).resends
                  AND later.status = 'Completed'
                  AND supersedes_resend(later, original.one)
            )
    );
END $$;
COMMENT ON FUNCTION progress_facts IS
    'Returns the facts about how far a delivery has come. `lead_job` is its leading job, and `last_problem` is its '
    'latest problem, if it has one.';

CREATE FUNCTION file_facts(tenant uuid, of_key text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    last_problem problems;
    keys text[];
    lead_job export_jobs;
    contradicted uuid;
    partly_refused uuid;
    is_given_up boolean;
    is_abandoned_set boolean := false;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = of_key;
    SELECT * INTO last_problem FROM problems WHERE tenant_id = tenant AND delivery_key = of_key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    keys := of_key || ARRAY(SELECT delivery_key FROM members_of(delivery.original_job_id));
    contradicted := contradicted_job(tenant, of_key, keys);
    lead_job := leading_job(delivery, cardinality(keys) > 1);
    -- A refused file whose rows are all being sent again needs no attention. It must not hide another file at which its
    -- set is stuck.
    IF contradicted <> lead_job.id AND cardinality(keys) > 1 AND lead_job.status IN ('OutcomeUnknown', 'Failed') THEN
        IF is_wholly_sent_again(contradicted)
           AND (lead_job.status = 'OutcomeUnknown' OR set_given_up_by(delivery.original_job_id) IS NULL)
        THEN
            contradicted := NULL;
        END IF;
    END IF;
    -- Only the latest problem needs to be read. If anything goes wrong with the file after a dismissal, that opens a
    -- new problem. Giving up a dispute does not make a file undelivered if the partner has accepted it.
    is_given_up := coalesce(
        last_problem.closed_as = 'dismissed' AND last_problem.job_id = lead_job.id
            AND (
                lead_job.status <> 'Completed'
                OR (last_problem.state = 'contradicted' AND is_delivery_in_doubt(lead_job.id))
            ),
        false
    );
    -- Giving up an incomplete set decides nothing about the rows that the partner refused in its delivered files, so
    -- those refusals must still be reported.
    IF cardinality(keys) > 1 AND lead_job.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped') THEN
        is_abandoned_set := EXISTS (
            SELECT FROM problems AS ended
            WHERE ended.tenant_id = tenant
              AND ended.delivery_key = of_key
              AND ended.job_id = lead_job.id
              AND ended.closed_as = 'dismissed'
              AND ended.state IN ('failed', 'rejected')
        )
        AND EXISTS (
            SELECT FROM jobs_with_keys(tenant, keys) AS one
            JOIN job_answers AS answered ON answered.job_id = one.id
            WHERE answered.result = 'partly_accepted'
        );
    END IF;
    -- Finds the file whose rows the partner has refused most recently, among those that still need a decision.
    IF contradicted IS NULL AND (lead_job.status = 'Completed' OR is_abandoned_set) THEN
        SELECT one.id
        INTO partly_refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS answered
        WHERE has_open_refusals(answered.job_id)
        ORDER BY answered.raised_at DESC LIMIT 1;
    END IF;
    RETURN progress_facts(delivery, lead_job, last_problem) || jsonb_build_object(
        'job', coalesce(contradicted, partly_refused, lead_job.id),
        'objection', CASE
            WHEN contradicted IS NOT NULL THEN 'to_outcome'
            WHEN partly_refused IS NOT NULL THEN 'to_rows'
        END,
        'is_given_up', is_given_up OR is_abandoned_set,
        'is_late', coalesce(delivery.deadline_missed, false)
    );
END $$;
COMMENT ON FUNCTION file_facts IS
    'Returns the facts about the file or set of a delivery key, without those about the rows that it owes.';

CREATE FUNCTION row_facts(tenant uuid, of_key text, has_failed boolean) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    batch row_batches;
    owes boolean := false;
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person))
        THEN
            RETURN 'need_person';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN 'owed';
    -- `batch.id` is null if the loop found no batch, so the ledger knows nothing about this delivery.
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN 'none_owed';
    END IF;
    -- The file has failed and owes no rows, but later files may still not make up for it. The partner may wait for the
    -- file itself: for its serial number, for the rest of its set, or for an empty file. The outcome 'returned' means
    -- that a job's rows did not arrive, and `job_blocking_order` is the job at the head of the delivery order.
    RETURN CASE
        WHEN (
            -- The ledger must know all rows of the file, and the file must not be an empty one. A build that broke off
            -- (`built_at` is null) may have had rows.
            SELECT bool_and(is_accounted_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (outcome_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = job_blocking_order(destination_id))
        ) THEN 'made_up_for'
        ELSE 'none_owed'
    END;
END $$;
COMMENT ON FUNCTION row_facts IS
    'Returns what has become of the rows of a delivery that has ended. need_person: some will not be sent until a '
    'person acts. owed: some are still to be delivered. made_up_for: the file failed, but each of its rows has arrived '
    'in another file or was written off. Otherwise it returns none_owed. `has_failed` says that the file failed or was '
    'rejected.';

CREATE FUNCTION delivery_facts(tenant uuid, of_key text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := file_facts(tenant, of_key);
    subject_job uuid := facts ->> 'job';
    file_state text := state_of_file(facts);
BEGIN
    -- The rows are costly to read, so each fact is read only where it can change the state.
    IF file_state = 'contradicted' THEN
        IF NOT is_wholly_sent_again(subject_job) THEN
            RETURN facts;
        END IF;
        -- A person has had all rows of the file sent again, so the state depends on those rows.
        facts := facts || '{"objection": "to_released_file"}';
    ELSIF file_state NOT IN ('failed', 'rejected', 'delivered', 'nothing_to_send', 'canceled', 'dismissed') THEN
        RETURN facts;
    END IF;
    facts := facts || jsonb_build_object('rows', row_facts(tenant, of_key, file_state IN ('failed', 'rejected')));
    IF file_state = 'failed' THEN
        RETURN facts || jsonb_build_object('run_sends_rows', coalesce(is_retried_by_its_run(subject_job), false));
    ELSIF file_state IN ('dismissed', 'canceled') THEN
        RETURN facts || jsonb_build_object(
            'pieces_owe_rows', EXISTS (
                SELECT FROM deliveries
                WHERE tenant_id = tenant
                  AND delivery_key = of_key
                  AND CASE WHEN last_piece IS NOT NULL THEN pieces_owe_rows(original_job_id) END
            )
        );
    END IF;
    RETURN facts;
END $$;
COMMENT ON FUNCTION delivery_facts IS
    'Returns all facts from which the state of a delivery is derived. `job` is the job that the state is about.';
GRANT EXECUTE ON FUNCTION delivery_facts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION contradicted_failures(tenant uuid, of_key text) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM export_jobs AS job
        WHERE tenant_id = tenant
          AND delivery_key = of_key
          AND status = 'Failed'
          AND (
              SELECT true FROM events
              WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed'
              LIMIT 1
          )
    );
END $$;
COMMENT ON FUNCTION contradicted_failures IS
    'Returns the failed jobs of a delivery key whose files have turned out to be at the partner, even if a person has '
    'dismissed that problem.';
GRANT EXECUTE ON FUNCTION contradicted_failures TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION later_delivery_like(this_job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = coalesce(this_job.replaces_job_id, this_job.id)
    );
BEGIN
    RETURN (
        SELECT delivery_key
        FROM (
            SELECT *
            FROM export_jobs
            WHERE destination_id = this_job.destination_id AND created_at > original.created_at
            ORDER BY created_at LIMIT 1000
        ) AS later
        WHERE status = 'Completed'
          AND scope = original.scope
          AND delivery_key <> this_job.delivery_key
          -- The later job must not come from a schedule (`occurrence`) or send an uploaded file (`upload_id`), and
          -- neither job may be a member, a piece or a resend. For those, equal parameters do not suggest equal data.
          AND num_nonnulls(
              occurrence, member_of, piece_of, resends, this_job.member_of, this_job.piece_of, this_job.resends
          ) = 0
          AND (
              SELECT upload_id IS NULL FROM deliveries
              WHERE tenant_id = later.tenant_id AND delivery_key = later.delivery_key
          )
        ORDER BY created_at LIMIT 1
    );
END $$;
COMMENT ON FUNCTION later_delivery_like IS
    'Returns the key of a delivered job that someone created after this one, for the same destination and parameters, '
    'or null. Such a job suggests that a script has already sent the data again under a new key. Only the next '
    'thousand jobs are searched.';
GRANT EXECUTE ON FUNCTION later_delivery_like TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
