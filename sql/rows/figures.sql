-- Adds up the refused and returned rows of files, for a job's page, the inbox and the statement.

CREATE FUNCTION may_have_refusals(of_job uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- An acknowledgment that refuses a file is recorded as a contradiction, and has no row in job_answers.
    RETURN EXISTS (SELECT FROM job_answers WHERE job_id = of_job AND result IN ('partly_accepted', 'refused'))
        OR latest_contradiction(of_job) IS NOT NULL;
END $$;
COMMENT ON FUNCTION may_have_refusals IS
    'False if the partner has certainly refused nothing of a job''s file. It costs much less than refusals_of_job.';

CREATE FUNCTION count_returned_rows(of_job uuid) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM parts_with_returns(of_job)) THEN
        RETURN 0;
    END IF;
    RETURN (
        SELECT count(*)
        FROM row_verdicts(of_job)
        WHERE result = 'refused' AND NOT is_group AND part_id IN (SELECT parts_with_returns(of_job))
    );
END $$;
COMMENT ON FUNCTION count_returned_rows IS
    'Counts those of a job''s refused rows that the bank has returned, whether or not a ledger has them.';
GRANT EXECUTE ON FUNCTION count_returned_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION sum_refusals(of_jobs uuid[], unsent uuid[] DEFAULT '{}') RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN (
        WITH listed AS MATERIALIZED (
            SELECT job, key, is_return, decision, amount, currency, query
            FROM unnest(of_jobs) AS job, refusals_of_job(job)
        ),
        listed_by_job AS MATERIALIZED (
            SELECT job, count(key) AS total, count(*) FILTER (WHERE is_return) AS returned
            FROM (SELECT job, key, is_return FROM listed UNION ALL SELECT unnest(of_jobs), NULL, false) AS one
            GROUP BY job
        ),
        -- The answers also count rows that no ledger has, because the query has no row_key or they were purged.
        unlisted AS MATERIALIZED (
            SELECT count_returned_rows(job) - returned AS returned,
                   CASE
                       WHEN result = 'refused' AND total = 0 THEN (SELECT row_count FROM export_jobs WHERE id = job)
                       WHEN result = 'partly_accepted' AND NOT is_disputed THEN refused_rows - total
                   END AS total
            FROM listed_by_job, LATERAL (SELECT * FROM job_answers WHERE job_id = job OFFSET 0) AS verdict
        ),
        term AS (
            SELECT figure, query, currency, 1 AS rows, amount
            FROM (
                -- A row that is in several files of a set counts once.
                SELECT DISTINCT ON (key) * FROM listed ORDER BY key, decision = 'open' DESC, is_return DESC
            ) AS one, unnest(ARRAY[CASE WHEN is_return THEN 'returned' ELSE 'refused' END, decision]) AS figure
            WHERE figure IN ('refused', 'returned', 'written_off', 'open')
            UNION ALL
            SELECT figure, NULL, NULL, rows, NULL
            FROM unlisted, LATERAL (VALUES ('refused', total - returned), ('returned', returned)) AS one (figure, rows)
            WHERE rows > 0
            UNION ALL
            SELECT figure, ledger.query, priced.currency, 1, priced.amount
            FROM unnest(unsent) AS one
            CROSS JOIN LATERAL (SELECT batch_id FROM owed_rows WHERE key = one AND needs_person LIMIT 1) AS owed_row
            CROSS JOIN LATERAL (
                SELECT query
                FROM ledgers
                WHERE id = (SELECT ledger_id FROM row_batches WHERE id = owed_row.batch_id)
                OFFSET 0
            ) AS ledger
            LEFT JOIN LATERAL amounts_of_owed_rows(ARRAY[one]) AS priced ON true
            CROSS JOIN unnest('{open,unsent}'::text[]) AS figure
        )
        SELECT coalesce(jsonb_agg(summed ORDER BY figure, query, currency), '[]')
        FROM (
            SELECT figure, query, coalesce(currency, '') AS currency, sum(rows) AS rows, sum(amount)::text AS amount
            FROM term
            GROUP BY 1, 2, 3
        ) AS summed
    );
END $$;
COMMENT ON FUNCTION sum_refusals IS
    'Returns the number and the amount of the rows in these jobs'' files that were refused or returned, and of those '
    'among them that are written off or still open. The `unsent` rows count as open if they need a person. RefusalSum '
    'in host/store/src/rows/figures.rs describes the fields.';

CREATE FUNCTION sum_refusals_of_delivery(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    files uuid[] := ARRAY(SELECT files_of_delivery(of_job));
BEGIN
    RETURN sum_refusals(
        ARRAY(SELECT job FROM unnest(files) AS job WHERE may_have_refusals(job)),
        ARRAY(SELECT keys_of_owed_rows(NULL, files))
    );
END $$;
COMMENT ON FUNCTION sum_refusals_of_delivery IS
    'Returns sum_refusals for a job''s file, or for all files of its set, and for the rows that its delivery owes.';
GRANT EXECUTE ON FUNCTION sum_refusals_of_delivery TO waybill_api, waybill_corrector, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;
