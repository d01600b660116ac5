-- Reads the facts about a delivery as JSON. codes.sql derives the delivery's state from them.
--
-- `FileFacts` in host/rules/src/status/file_facts.rs describes each fact. A delivery key can have several jobs: the
-- original and its replacements. In a set, each file but the last is sent by a member, which is a job with a key of its
-- own. A row of `problems` tracks a delivery that needs attention, and is closed as 'dismissed' when a person gives the
-- delivery up.

CREATE FUNCTION disputed_job(tenant uuid, key text, keys text[]) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
    is_set boolean := cardinality(keys) > 1;
    disputed uuid;
BEGIN
    SELECT one.id
    INTO disputed
    FROM jobs_with_keys(tenant, keys) AS one
    JOIN events ON events.job_id = one.id
    WHERE events.type = 'job.contradicted'
      AND events.detail ->> 'status' = one.status
      AND NOT was_misread(one.id, events.detail)
      AND NOT EXISTS (
          SELECT FROM problems AS dismissed
          WHERE dismissed.tenant_id = tenant
            AND dismissed.delivery_key = key
            AND dismissed.closed_as = 'dismissed'
            AND dismissed.state = 'contradicted'
            AND dismissed.raised_at >= events.recorded_at
      )
    -- In a set, a refused file whose rows are all being sent again must not hide a refusal in another file. So it sorts
    -- last here, and the check below ignores it while single rows of the set are still refused.
    ORDER BY is_set AND is_wholly_sent_again(one.id), events.id DESC LIMIT 1;
    IF FOUND
       AND is_set
       AND is_wholly_sent_again(disputed)
       AND EXISTS (SELECT FROM jobs_with_keys(tenant, keys) WHERE has_open_refusals(id))
    THEN
        RETURN NULL;
    END IF;
    RETURN disputed;
END $$;
COMMENT ON FUNCTION disputed_job IS
    'Returns the job of a delivery whose recorded outcome is contradicted by evidence that no person has dismissed, or '
    'null. `keys` has the delivery''s key and those of the members of its set.';

CREATE FUNCTION leading_job(delivery deliveries, is_set boolean) RETURNS export_jobs LANGUAGE plpgsql STABLE AS $$
DECLARE
    own export_jobs;
    missing export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE tenant_id = delivery.tenant_id AND delivery_key = delivery.delivery_key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- `delivery_forgotten` marks a job that a person closed as delivered after a restore.
    IF is_set AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (
            SELECT file.job
            FROM jobs_of_set(delivery.original_job_id) AS file
            WHERE (file.job).status <> 'Completed'
            -- As in FileSet::missing, an unknown outcome comes before the failure of an earlier file.
            ORDER BY (file.job).status <> 'OutcomeUnknown', place LIMIT 1
        );
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (
               own.status IN ('Queued', 'Completed')
               AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)
           )
        THEN
            RETURN missing;
        END IF;
    END IF;
    RETURN own;
END $$;
COMMENT ON FUNCTION leading_job IS
    'Returns the job that shows how far a delivery has come: a completed one, or else one with an unknown outcome, or '
    'else the newest. For a set it is the job of the first file that has not arrived, unless the set has ended without '
    'that file having failed.';

CREATE FUNCTION progress_facts(delivery deliveries, own export_jobs, latest problems) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF own.status = 'Completed' THEN
        RETURN '{"progress": "delivered"}';
    ELSIF own.status = 'OutcomeUnknown' THEN
        RETURN '{"progress": "unknown"}';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN jsonb_build_object(
            'progress', 'under_way',
            'is_queued', own.status = 'Queued',
            -- `standing_order_id` is set if an automatic retry has created the replacement.
            'is_manual_retry', own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                AND latest.id IS NOT NULL AND latest.closed_at IS NULL
        );
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        RETURN jsonb_build_object(
            'progress', 'empty',
            'replaces_file_with_rows', latest.id IS NOT NULL
                AND latest.closed_as IS DISTINCT FROM 'nothing_to_send'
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
            WHEN own.status = 'Rejected' AND own.rejection ->> 'code' = 'pieces_incomplete' THEN 'pieces_missing'
            WHEN own.status = 'Rejected' THEN 'rejected'
            WHEN is_refused(own) THEN 'refused_by_approver'
            WHEN own.status IN ('Canceled', 'Stopped') THEN 'canceled'
            WHEN pending_automatic_retry(own) IS NOT NULL THEN 'awaits_automatic_retry'
            ELSE 'failed'
        END,
        'is_run', delivery.last_piece IS NOT NULL,
        'is_owed', is_owed(delivery),
        'set_has_begun', set_has_begun(delivery.original_job_id),
        'is_superseded', own.resends IS NOT NULL
            AND own.publish_intended_at IS NULL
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
    'Returns the facts about how far a delivery has come. `own` is its leading job, and `latest` is its latest '
    'problem, if it has one.';

CREATE FUNCTION file_facts(tenant uuid, key text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    latest problems;
    keys text[];
    own export_jobs;
    disputed uuid;
    refused uuid;
    is_given_up boolean;
    is_abandoned_set boolean := false;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    keys := key || ARRAY(SELECT delivery_key FROM members_of(delivery.original_job_id));
    disputed := disputed_job(tenant, key, keys);
    own := leading_job(delivery, cardinality(keys) > 1);
    -- A refused file whose rows are all being sent again needs no attention. It must not hide another file at which its
    -- set is stuck.
    IF disputed <> own.id AND cardinality(keys) > 1 AND own.status IN ('OutcomeUnknown', 'Failed') THEN
        IF is_wholly_sent_again(disputed)
           AND (own.status = 'OutcomeUnknown' OR set_given_up_by(delivery.original_job_id) IS NULL)
        THEN
            disputed := NULL;
        END IF;
    END IF;
    -- Only the latest problem needs to be read. If anything goes wrong with the file after a dismissal, that opens a
    -- new problem.
    is_given_up := coalesce(
        latest.closed_as = 'dismissed' AND latest.job_id = own.id
            AND (own.status <> 'Completed' OR latest.state = 'contradicted'),
        false
    );
    -- Giving up an incomplete set decides nothing about the rows that the partner refused in its delivered files, so
    -- those refusals must still be reported.
    IF cardinality(keys) > 1 AND own.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped') THEN
        is_abandoned_set := EXISTS (
            SELECT FROM problems AS ended
            WHERE ended.tenant_id = tenant
              AND ended.delivery_key = key
              AND ended.job_id = own.id
              AND ended.closed_as = 'dismissed'
              AND ended.state IN ('failed', 'rejected')
        )
        AND EXISTS (
            SELECT FROM jobs_with_keys(tenant, keys) AS one
            JOIN job_answers AS answered ON answered.job_id = one.id
            WHERE answered.result = 'partly_accepted'
        );
    END IF;
    IF disputed IS NULL AND (own.status = 'Completed' OR is_abandoned_set) THEN
        SELECT one.id
        INTO refused
        FROM jobs_with_keys(tenant, keys) AS one,
             LATERAL (
                 SELECT job_id, raised_at FROM job_answers WHERE job_id = one.id AND result = 'partly_accepted' OFFSET 0
             ) AS answered
        WHERE has_open_refusals(answered.job_id)
        ORDER BY answered.raised_at DESC LIMIT 1;
    END IF;
    RETURN progress_facts(delivery, own, latest) || jsonb_build_object(
        'job', coalesce(disputed, refused, own.id),
        'objection', CASE WHEN disputed IS NOT NULL THEN 'to_outcome' WHEN refused IS NOT NULL THEN 'to_rows' END,
        'is_given_up', is_given_up OR is_abandoned_set,
        'is_late', coalesce(delivery.deadline_missed, false)
    );
END $$;
COMMENT ON FUNCTION file_facts IS
    'Returns the facts about the file or set of a delivery key, without those about the rows that it owes.';

-- Sequential scans are off because PostgreSQL caches the plan. A plan that was made while the tables were small would
-- scan a whole table once for each batch.
CREATE FUNCTION row_facts(tenant uuid, of_key text, has_failed boolean) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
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
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN 'none_owed';
    END IF;
    -- The file has failed and owes no rows, but later files may still not make up for it. The partner may wait for the
    -- file itself: for its serial number, for the rest of its set, or for an empty file. The outcome 'returned' means
    -- that a job's rows did not arrive, and `job_blocking_order` is the job at the head of the delivery order.
    RETURN CASE
        WHEN (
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

CREATE FUNCTION delivery_facts(tenant uuid, key text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    facts jsonb := file_facts(tenant, key);
    shown uuid := facts ->> 'job';
    of_file text := state_of_file(facts);
BEGIN
    -- The rows are costly to read, so each fact is read only where it can change the state.
    IF of_file = 'contradicted' THEN
        IF NOT is_wholly_sent_again(shown) THEN
            RETURN facts;
        END IF;
        -- A person has had all rows of the file sent again, so the state depends on those rows.
        facts := facts || '{"objection": "to_released_file"}';
    ELSIF of_file NOT IN ('failed', 'rejected', 'delivered', 'nothing_to_send', 'canceled', 'dismissed') THEN
        RETURN facts;
    END IF;
    facts := facts || jsonb_build_object('rows', row_facts(tenant, key, of_file IN ('failed', 'rejected')));
    IF of_file = 'failed' THEN
        RETURN facts || jsonb_build_object('run_sends_rows', coalesce(is_retried_by_its_run(shown), false));
    ELSIF of_file IN ('dismissed', 'canceled') THEN
        RETURN facts || jsonb_build_object(
            'pieces_owe_rows', EXISTS (
                SELECT FROM deliveries
                WHERE tenant_id = tenant
                  AND delivery_key = key
                  AND CASE WHEN last_piece IS NOT NULL THEN pieces_owe_rows(original_job_id) END
            )
        );
    END IF;
    RETURN facts;
END $$;
COMMENT ON FUNCTION delivery_facts IS 'Returns all facts from which the state of a delivery is derived.';
GRANT EXECUTE ON FUNCTION delivery_facts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION contradicted_failures(tenant uuid, key text) RETURNS uuid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        SELECT id
        FROM export_jobs AS job
        WHERE tenant_id = tenant
          AND delivery_key = key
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

CREATE FUNCTION later_delivery_like(own export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(own.replaces_job_id, own.id));
BEGIN
    RETURN (
        SELECT delivery_key
        FROM (
            SELECT *
            FROM export_jobs
            WHERE destination_id = own.destination_id AND created_at > original.created_at
            ORDER BY created_at LIMIT 1000
        ) AS later
        WHERE status = 'Completed'
          AND scope = original.scope
          AND delivery_key <> own.delivery_key
          AND num_nonnulls(occurrence, member_of, piece_of, resends, own.member_of, own.piece_of, own.resends) = 0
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
