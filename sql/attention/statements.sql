-- Adds up the rows and amounts of deliveries, for a destination's statement and for comparing a file with earlier ones.
--
-- A statement, as in a bank statement, lists what was sent to a destination in a span of time, such as a month. It
-- counts each delivery key once, and keeps resends (files that were repeated on purpose) and unknown outcomes apart
-- from what was delivered.
--
-- A set is sent by its own job and its members (`member_of`), and `main_delivery_key` returns the set's delivery key
-- for all of them. A run that has `completed_by_pieces` sent no file itself, so only its pieces count.

CREATE FUNCTION time_of_sending(job export_jobs) RETURNS timestamptz LANGUAGE sql IMMUTABLE
    RETURN coalesce((job).publish_intended_at, (job).delivery_authorized_at, (job).created_at);
COMMENT ON FUNCTION time_of_sending IS
    'Returns when a job''s file was sent, which is the time of its publish fence. Without one, as when it was lost in '
    'a restore, it returns the time of cutoff 2, or else when the job was created.';
GRANT EXECUTE ON FUNCTION time_of_sending TO PUBLIC;

-- PostgreSQL inlines this function into its caller, so one plan serves all lines of a statement. The caller must turn
-- sequential scans off.
CREATE FUNCTION totals_of(senders export_jobs[]) RETURNS TABLE (totals jsonb) LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(counted) || jsonb_build_object(
        'job', coalesce((last_job).member_of, (last_job).id),
        'delivery_key', main_delivery_key(last_job),
        'at', time_of_sending(last_job),
        'sums', CASE WHEN is_purged THEN '[]' ELSE (SELECT sums FROM sums_of(known_jobs)) END,
        'has_purged_sums', is_purged,
        'is_forgotten', cardinality(known_jobs) < cardinality(senders)
    )
    FROM (
        SELECT senders[cardinality(senders)] AS last_job,
               -- If a job's delivery was lost in a restore, its row may describe another file than the one that
               -- arrived.
               ARRAY(SELECT sender FROM unnest(senders) AS sender WHERE NOT delivery_forgotten) AS known_jobs
        OFFSET 0
    ) AS given
    CROSS JOIN LATERAL (
        SELECT EXISTS (SELECT FROM ledgers WHERE purged_until IS NOT NULL) AND EXISTS (
            SELECT FROM unnest(known_jobs) AS sender, rows_in_file_of(sender),
                   LATERAL (SELECT ledger_id, began_at FROM row_batches WHERE id = batch_id OFFSET 0) AS batch
            WHERE began_at <= (SELECT purged_until FROM ledgers WHERE id = ledger_id)
        ) AS is_purged
        OFFSET 0
    ) AS purge
    CROSS JOIN LATERAL (
        SELECT coalesce(jsonb_agg(name ORDER BY place) FILTER (WHERE name IS NOT NULL), '[]') AS files,
               coalesce(jsonb_agg(DISTINCT reference) FILTER (WHERE reference IS NOT NULL), '[]') AS references,
               coalesce(jsonb_agg(DISTINCT approver) FILTER (WHERE approver IS NOT NULL), '[]') AS approved_by,
               sum(rows) AS rows,
               sum(accepted_rows) FILTER (WHERE result <> 'refused') AS accepted_rows,
               sum(CASE WHEN result = 'refused' THEN rows WHEN result <> 'received' THEN refused END) AS refused_rows,
               coalesce(bool_or(result = 'refused'), false) AS is_refused
        FROM (
            SELECT place, coalesce((job).expected_file_name, kept.name) AS name, reference_of(job) AS reference,
                   coalesce((job).row_count, kept.row_count) AS rows, answer.result, answer.accepted_rows,
                   CASE WHEN NOT answer.is_disputed THEN answer.refused_rows END AS refused,
                   coalesce(
                       kept.approved_by, (SELECT approved_by FROM small_exports WHERE job_id = (job).id)
                   ) AS approver
            FROM (SELECT unnest(known_jobs) AS job, generate_series(1, cardinality(known_jobs)) AS place) AS sender
            LEFT JOIN LATERAL (SELECT * FROM kept_files WHERE job_id = (job).id LIMIT 1) AS kept ON true
            LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (job).id LIMIT 1) AS answer ON true
            OFFSET 0
        ) AS file
    ) AS counted
$$;
COMMENT ON FUNCTION totals_of IS
    'Returns the names, row counts, sums and approvers of some files of one delivery. `senders` are the jobs of those '
    'files, in order. The sums are left out if a purge may have removed some of the amounts. `has_purged_sums` is then '
    'true. `is_forgotten` means that a file is not counted because its delivery was lost in a restore, and '
    '`is_refused` that the partner has refused a whole file. `at` is when the last file was sent.';

CREATE FUNCTION totals_of_job(this_job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    senders export_jobs[] := ARRAY(
        SELECT job FROM jobs_of_set(coalesce(this_job.replaces_job_id, this_job.id))
        WHERE this_job.member_of IS NULL AND (job).member_of IS NOT NULL ORDER BY place
    ) || this_job;
BEGIN
    RETURN (SELECT totals FROM totals_of(senders));
END $$;
COMMENT ON FUNCTION totals_of_job IS
    'Returns the totals of a job''s file, or of its whole set if it is the set''s own job and not a member.';

CREATE FUNCTION compare_with_last(of_job uuid, max_count integer) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN jsonb_build_object(
        'own', totals_of_job(this_job),
        'earlier', ARRAY(
            SELECT totals_of_job(one)
            FROM (
                SELECT one
                FROM export_jobs AS one
                WHERE destination_id = this_job.destination_id
                  AND status = 'Completed'
                  AND member_of IS NULL
                  AND resends IS NULL
                  AND NOT delivery_forgotten
                  AND completed_by_pieces IS NULL
                  AND delivery_key <> this_job.delivery_key
                  -- One file of a set cannot be compared with whole sets.
                  AND this_job.member_of IS NULL
                ORDER BY created_at DESC, id DESC LIMIT max_count
            ) AS last
        )
    );
END $$;
COMMENT ON FUNCTION compare_with_last IS
    'Returns the totals of a job''s file or set as `own`. `earlier` has those of the latest other deliveries to its '
    'destination, up to `max_count` of them.';
GRANT EXECUTE ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION files_sent_between(destination uuid, since timestamptz, before timestamptz)
RETURNS TABLE (job export_jobs, arrival text, may_be_twice boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one,
           CASE
               WHEN one.status <> 'Completed' THEN 'unknown'
               WHEN one.resends IS NULL AND NOT is_given_up_as_lost(one) THEN 'delivered'
               ELSE 'resent'
           END,
           of_delivery.senders > 1
    FROM export_jobs AS one,
         LATERAL (
             -- An original and its replacements count as one file. It is represented by the first of them that has
             -- arrived, or else by the first that may have.
             SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_sending(other)))[1] AS first,
                    count(*) AS senders
             FROM export_jobs AS other
             WHERE other.tenant_id = one.tenant_id
               AND other.delivery_key = one.delivery_key
               AND (
                   other.status IN ('Completed', 'OutcomeUnknown', 'Delivering')
                   -- The job is recorded as failed, but its file may have been seen at the partner since.
                   OR (other.status = 'Failed' AND outcome_of_rows(other) = 'in_doubt')
               )
         ) AS of_delivery
    WHERE one.destination_id = destination
      AND one.created_at < before
      AND one.completed_by_pieces IS NULL
      AND time_of_sending(one) >= since
      AND time_of_sending(one) < before
      AND of_delivery.first = one.id;
END $$;
COMMENT ON FUNCTION files_sent_between IS
    'Returns the files that were sent to a destination in this span of time, and have arrived or may have. `arrival` '
    'is delivered, resent or unknown. A lost file whose rows are sent again is the one that counts as resent, because '
    'the later file may also have new rows. `may_be_twice` means that more than one job of the delivery key may have '
    'reached the partner.';

CREATE FUNCTION line_of_run(of_run uuid, pieces bigint) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'job', id, 'delivery_key', delivery_key, 'files', '[]'::jsonb, 'references', '[]'::jsonb, 'pieces', pieces,
            'files_in_set', describe_pieces(one) -> 'total'
        )
        FROM export_jobs AS one
        WHERE id = of_run
    );
END $$;
COMMENT ON FUNCTION line_of_run IS
    'Returns the fields that describe a run in a statement, where one line replaces the lines and file names of its '
    'pieces. `pieces` is the number of pieces in the line, and `files_in_set` in the result is how many the run has in '
    'all.';

CREATE FUNCTION jobs_delivered_between(destination uuid, since timestamptz, before timestamptz) RETURNS SETOF uuid
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT (job).id FROM files_sent_between(destination, since, before) WHERE arrival = 'delivered'
$$;
COMMENT ON FUNCTION jobs_delivered_between IS 'Returns the jobs whose files a statement counts as delivered.';
GRANT EXECUTE ON FUNCTION jobs_delivered_between TO waybill_api;

CREATE FUNCTION statement_of(destination uuid, since timestamptz, before timestamptz, max_count integer, by_run boolean)
RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET work_mem = '32MB' AS $$
BEGIN
    IF (
        SELECT count(*)
        FROM (
            SELECT FROM export_jobs AS one
            WHERE destination_id = destination
              AND status = 'Completed'
              AND member_of IS NULL
              AND completed_by_pieces IS NULL
              AND created_at < before
              AND time_of_sending(one) >= since
              AND time_of_sending(one) < before
            LIMIT max_count + 1
        ) AS first
    ) > max_count
    THEN
        RETURN NULL;
    END IF;
    RETURN (
        -- `gathered` has one row for each delivery or run and each kind of arrival. `line` adds its totals, and
        -- `summed` and `refusal` add up all lines. Amounts become text so that JSON readers do not round them.
        WITH gathered AS MATERIALIZED (
            SELECT arrival, max(time_of_sending(job)) AS at, count(*) AS files,
                   array_agg(job ORDER BY time_of_sending(job)) AS senders,
                   jsonb_build_object(
                       'arrival', arrival,
                       'may_be_twice', bool_or(may_be_twice),
                       'refusals', coalesce(
                           sum_refusals(array_agg((job).id) FILTER (WHERE has_refusals OR is_contradicted)), '[]'
                       ),
                       -- The members and the set's own job, or null outside a set.
                       'files_in_set', max((SELECT nullif(count(*), 0) + 1 FROM members_of((SELECT set_of(job))))),
                       -- The partner's answers disagree, or a contradiction speaks against the outcome. The
                       -- second WHEN only avoids computing the state of the many files that were never contradicted.
                       'is_disputed', bool_or(
                           CASE
                               WHEN answer.is_disputed OR answer.disputed_rows > 0 THEN true
                               WHEN NOT is_contradicted THEN false
                               WHEN is_delivery_in_doubt((job).id) AND answer.result IS DISTINCT FROM 'refused'
                                   THEN true
                               ELSE state_of_file(file_facts((job).tenant_id, main_delivery_key(job))) = 'contradicted'
                           END
                       )
                   ) || coalesce(line_of_run(run, count(*)), '{}') AS details
            FROM files_sent_between(destination, since, before)
            LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (job).id LIMIT 1) AS answer ON true
            -- The last two columns are the conditions of may_have_refusals, without a call for each file.
            CROSS JOIN LATERAL (
                SELECT CASE WHEN by_run THEN run_of(job) END AS run,
                       answer.result IN ('partly_accepted', 'refused') AS has_refusals,
                       (
                           SELECT true FROM events WHERE job_id = (job).id AND type = 'job.contradicted' LIMIT 1
                       ) IS NOT NULL AS is_contradicted
                OFFSET 0
            ) AS file
            GROUP BY run, CASE WHEN run IS NULL THEN main_delivery_key(job) END, arrival
        ),
        line AS MATERIALIZED (SELECT arrival, at, files, totals || details AS entry FROM gathered, totals_of(senders)),
        summed AS (
            SELECT arrival, query, currency, sum(rows) AS rows, sum(sent)::text AS sent,
                   sum(accepted)::text AS accepted, sum(refused)::text AS refused
            FROM line,
                 jsonb_to_recordset(entry -> 'sums') AS one (
                     query text, currency text, rows bigint, sent numeric, accepted numeric, refused numeric
                 )
            GROUP BY arrival, query, currency
        ),
        refusal AS (
            SELECT arrival, figure, query, currency, sum(rows) AS rows, sum(amount)::text AS amount
            FROM line,
                 jsonb_to_recordset(entry -> 'refusals') AS one (
                     figure text, query text, currency text, rows bigint, amount numeric
                 )
            GROUP BY arrival, figure, query, currency
        )
        SELECT jsonb_build_object(
            'may_lack_files', was_lost_since(since),
            'deliveries', ARRAY(SELECT entry FROM line ORDER BY at, entry ->> 'delivery_key'),
            'totals', ARRAY(
                SELECT jsonb_build_object(
                    'arrival', arrival,
                    'files', sum(files),
                    'rows', sum((entry ->> 'rows')::bigint),
                    'accepted_rows', sum((entry ->> 'accepted_rows')::bigint),
                    'refused_rows', sum((entry ->> 'refused_rows')::bigint),
                    'sums', ARRAY(
                        SELECT to_jsonb(summed) - 'arrival'
                        FROM summed
                        WHERE summed.arrival = line.arrival
                        ORDER BY query, currency
                    ),
                    'refusals', ARRAY(
                        SELECT to_jsonb(refusal) - 'arrival'
                        FROM refusal
                        WHERE refusal.arrival = line.arrival
                        ORDER BY figure, query, currency
                    )
                )
                FROM line
                GROUP BY arrival
                ORDER BY arrival
            )
        )
    );
END $$;
COMMENT ON FUNCTION statement_of IS
    'Returns the deliveries to a destination in this span of time, with their totals, or null if more than `max_count` '
    'were delivered. With `by_run`, the pieces of each run are added up in one line. `totals` has one entry for each '
    '`arrival` of files_sent_between. `may_lack_files` means that a restore may have lost deliveries since the span '
    'began.';
GRANT EXECUTE ON FUNCTION statement_of TO waybill_api, waybill_reader;
