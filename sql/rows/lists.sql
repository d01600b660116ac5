-- Finds and describes the rows of the table that lists them. A row is identified by the digest of its key.

CREATE FUNCTION hides_row_values(destination uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT coalesce(
        (
            SELECT 'encryption' = ANY (protection_of(description))
                AND description ->> 'rules.keep_clear_text' IS DISTINCT FROM 'true'
            FROM destination_versions
            WHERE destination_id = destination
            ORDER BY active_since IS NULL, chosen_at DESC NULLS LAST
            LIMIT 1
        ),
        false
    )
$$;
COMMENT ON FUNCTION hides_row_values IS
    'True if a destination encrypts its files and keeps no clear text. Nobody can read such a file through Waybill, so '
    'the values of its rows are not shown either, except for those that identify a row which needs a person.';
GRANT EXECUTE ON FUNCTION hides_row_values TO waybill_api, waybill_worker;

CREATE FUNCTION files_of_delivery(of_job uuid) RETURNS SETOF uuid
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT of_job
    UNION
    SELECT (file.job).id
    FROM (
        SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = of_job
        UNION ALL
        SELECT id FROM export_jobs WHERE piece_of = of_job AND replaces_job_id IS NULL
    ) AS original (id), jobs_of_set(original.id) AS file
$$;
COMMENT ON FUNCTION files_of_delivery IS
    'Returns a job, and the jobs that decide the status of its file, of the other files of its set, or of its pieces.';
GRANT EXECUTE ON FUNCTION files_of_delivery TO waybill_api;

CREATE FUNCTION jobs_with_refusals(destinations uuid[], only_open boolean) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off AS $$
BEGIN
    -- A file with undecided refusals always has an open problem, which the files of a set share. This also finds a file
    -- that an acknowledgment has refused, which has no row in job_answers.
    RETURN QUERY
    SELECT (file.job).id
    FROM problems AS problem,
         LATERAL (
             SELECT original_job_id FROM deliveries
             WHERE tenant_id = problem.tenant_id AND delivery_key = problem.delivery_key OFFSET 0
         ) AS delivery,
         jobs_of_set(delivery.original_job_id) AS file
    WHERE problem.destination_id = ANY (destinations)
      AND (problem.closed_at IS NULL OR (NOT only_open AND problem.state = 'contradicted'))
      AND (file.job).status = 'Completed'
    UNION
    SELECT job_id
    FROM job_answers
    WHERE NOT only_open
      AND result IN ('partly_accepted', 'refused')
      AND (SELECT destination_id FROM export_jobs WHERE id = job_id) = ANY (destinations);
END $$;
COMMENT ON FUNCTION jobs_with_refusals IS
    'Returns the jobs of these destinations that may have refused or returned rows. With only_open, it leaves out jobs '
    'about which everything is decided.';
GRANT EXECUTE ON FUNCTION jobs_with_refusals TO waybill_api;

CREATE FUNCTION keys_of_owed_rows(destinations uuid[], of_jobs uuid[]) RETURNS SETOF uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
BEGIN
    IF of_jobs IS NULL THEN
        RETURN QUERY SELECT key FROM unnest(destinations) AS destination, owed_rows_at(destination);
    ELSE
        RETURN QUERY
        SELECT DISTINCT owed.key
        FROM (
            SELECT DISTINCT tenant_id, main_delivery_key(job) AS delivery_key
            FROM export_jobs AS job
            WHERE id = ANY (of_jobs)
        ) AS delivery, batches_of_delivery(tenant_id, delivery_key) AS batch, rows_owed_by(batch) AS owed;
    END IF;
END $$;
COMMENT ON FUNCTION keys_of_owed_rows IS
    'Returns the rows that the deliveries of these jobs owe or, if of_jobs is null, that these destinations owe.';
GRANT EXECUTE ON FUNCTION keys_of_owed_rows TO waybill_api;

CREATE FUNCTION keys_of_skipped_rows(destinations uuid[], max_rows integer) RETURNS SETOF uuid
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
    SELECT entry.key
    FROM ledgers AS ledger,
         LATERAL (
             SELECT id FROM row_batches WHERE ledger_id = ledger.id AND kind = 'skip' AND built_at IS NOT NULL OFFSET 0
         ) AS skip,
         LATERAL (SELECT key FROM row_entries WHERE batch_id = skip.id AND is_current OFFSET 0) AS entry
    WHERE ledger.destination_id = ANY (destinations)
    LIMIT max_rows
$$;
COMMENT ON FUNCTION keys_of_skipped_rows IS
    'Returns up to max_rows rows of these destinations that a person has skipped, or has written off singly.';
GRANT EXECUTE ON FUNCTION keys_of_skipped_rows TO waybill_api;

CREATE FUNCTION describe_write_off(key_digest uuid, of_job uuid, refused_at timestamptz) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    skip row_batches := (
        SELECT its.batch
        FROM entries_of_row(key_digest) AS entry,
             LATERAL (SELECT batch FROM row_batches AS batch WHERE id = entry.batch_id OFFSET 0) AS its
        WHERE (its.batch).kind = 'skip'
          AND entry.released_by IS NULL
          AND ((its.batch).built_at < refused_at) IS NOT TRUE
        ORDER BY CASE WHEN refused_at IS NULL THEN -entry.batch_id ELSE entry.batch_id END
        LIMIT 1
    );
BEGIN
    IF skip.kind = 'skip' THEN
        RETURN jsonb_build_object('at', skip.built_at, 'by', skip.decided_by, 'reason', skip.reason);
    END IF;
    RETURN (
        SELECT jsonb_build_object('at', closed_at, 'by', given_up_by, 'reason', given_up_because)
        FROM export_jobs AS job,
             LATERAL (
                 SELECT * FROM problems
                 WHERE tenant_id = job.tenant_id AND delivery_key = main_delivery_key(job) OFFSET 0
             ) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND (closed_at < refused_at) IS NOT TRUE
        ORDER BY closed_at
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION describe_write_off IS
    'Returns when, by whom and why a row was written off after the partner refused it: by a skip, or else by the first '
    'dismissal of the job''s problem. Without refused_at, the latest skip counts.';
GRANT EXECUTE ON FUNCTION describe_write_off TO waybill_api;

CREATE FUNCTION describe_listed_rows(keys uuid[]) RETURNS SETOF jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    SELECT jsonb_build_object(
        'id', keys[place],
        'destination', ledger.destination_id,
        'query', ledger.query,
        'standing', CASE
            WHEN owed_row.why = 'unsure' THEN 'in_doubt'
            WHEN owed_row.why IS NOT NULL THEN 'owed'
            ELSE coalesce(standing, 'not_on_record')
        END,
        'why', CASE WHEN owed_row.is_missing THEN 'missing' ELSE owed_row.why END,
        'key', owed_row.words,
        'cause', CASE owed_row.why WHEN 'bad' THEN owed_row.cause END,
        'job', coalesce(CASE WHEN owed_row.why IS NULL THEN status.job END, batch.job_id, (
            SELECT job_id FROM row_batches WHERE id = upper(owed_row.owed_by) - 1
        )),
        'found_at', batch.began_at,
        'position', sent.position,
        'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job),
        'was_refused', EXISTS (SELECT FROM findings_about(keys[place]) WHERE result = 'refused'),
        'amount', coalesce(owed.amount, sent.amount)::text,
        'currency', coalesce(owed.currency, sent.currency),
        'write_off', CASE WHEN standing = 'written_off' THEN describe_write_off(keys[place], job, NULL) END
    )
    FROM status_of_rows(keys) AS status
    LEFT JOIN LATERAL (
        SELECT * FROM owed_rows WHERE key = keys[place] AND carried_by IS NULL LIMIT 1
    ) AS owed_row ON true
    LEFT JOIN LATERAL amounts_of_owed_rows(ARRAY[owed_row.key]) AS owed ON true
    CROSS JOIN LATERAL (
        SELECT * FROM batches_with_row(keys[place])
        ORDER BY id = owed_row.batch_id DESC, kind = 'file' DESC, id DESC
        LIMIT 1
    ) AS batch
    CROSS JOIN LATERAL (SELECT * FROM ledgers WHERE id = batch.ledger_id OFFSET 0) AS ledger
    LEFT JOIN LATERAL (
        SELECT priced.*
        FROM entries_of_row(keys[place]) AS entry,
             LATERAL (
                 SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position OFFSET 0
             ) AS priced
        ORDER BY entry.batch_id + 0 DESC
        LIMIT 1
    ) AS sent ON true;
END $$;
COMMENT ON FUNCTION describe_listed_rows IS
    'Describes the latest version of those of these rows that a ledger knows. RowInLedger in '
    'host/store/src/rows/lists.rs describes the fields.';
GRANT EXECUTE ON FUNCTION describe_listed_rows TO waybill_api, waybill_worker;
