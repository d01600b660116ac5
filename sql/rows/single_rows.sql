-- The details of single rows, for the page of one row and for the table of a file's refused and invalid rows. A row is
-- identified by the digest of its key.

CREATE FUNCTION row_in_file(of_job uuid, key_digest uuid, OUT query text, OUT amount text, OUT currency text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    SELECT (
               SELECT ledger.query
               FROM ledgers AS ledger
               WHERE id = (SELECT ledger_id FROM row_batches WHERE id = entry.batch_id)
           ),
           sent.amount, sent.currency
    INTO query, amount, currency
    FROM (SELECT * FROM entries_of_row(key_digest) OFFSET 0) AS entry
    JOIN rows_in_file_of((SELECT job FROM export_jobs AS job WHERE id = of_job)) AS carried
        ON carried.batch_id = entry.batch_id AND entry.position <@ carried.positions
    LEFT JOIN LATERAL (
        SELECT * FROM row_amounts WHERE batch_id = entry.batch_id AND position = entry.position LIMIT 1
    ) AS sent ON true
    LIMIT 1;
END $$;
COMMENT ON FUNCTION row_in_file IS
    'Returns the query of a row, and the amount and currency that it had in a job''s file. All are null if the '
    'file did not have the row.';
GRANT EXECUTE ON FUNCTION row_in_file TO waybill_api;

CREATE FUNCTION invalid_rows_of(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
BEGIN
    RETURN (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_object('id', owed.key, 'query', query, 'key', words, 'cause', cause)
                ORDER BY length(words::text), words
            ),
            '[]'
        )
        FROM (
            SELECT DISTINCT one.key, (SELECT query FROM ledgers WHERE id = batch.ledger_id)
            -- main_delivery_key is the job's delivery key or, for a member of a set, that of the set.
            FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS batch,
                 rows_owed_by(batch) AS one
            WHERE one.why = 'bad' AND one.needs_person
        ) AS owed, LATERAL (SELECT words, cause FROM owed_rows WHERE key = owed.key LIMIT 1) AS owed_row
    );
END $$;
COMMENT ON FUNCTION invalid_rows_of IS
    'Lists the invalid rows that a job''s delivery owes, each with its key and the error that the builder gave for it.';
GRANT EXECUTE ON FUNCTION invalid_rows_of TO waybill_api;

CREATE FUNCTION describe_row(key_digest uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN jsonb_build_object(
        'ledger', (SELECT ledger_id FROM batches_with_row(key_digest) LIMIT 1),
        'is_withdrawn', (SELECT true FROM withdrawn_rows WHERE key = key_digest) IS NOT NULL,
        'owed', (
            SELECT jsonb_build_object(
                'why', CASE WHEN is_missing THEN 'missing' ELSE why END,
                'cause', CASE why WHEN 'bad' THEN cause END,
                'job', job_id,
                'found_at', began_at
            )
            FROM owed_rows AS owed_row,
                 LATERAL (SELECT * FROM row_batches WHERE id = owed_row.batch_id OFFSET 0) AS origin
            WHERE key = key_digest AND carried_by IS NULL
        ),
        'findings', ARRAY(
            SELECT jsonb_build_object(
                'at', answer.listed_at,
                'job', part.job_id,
                'answer', answer.id,
                'answer_name', answer.name,
                'reader', answer.reader,
                'result', finding.result,
                'code', finding.code,
                'reason', finding.reason,
                'is_return', part.returned_at IS NOT NULL
            )
            FROM findings_about(key_digest) AS finding,
                 LATERAL (SELECT * FROM answer_parts WHERE id = finding.part_id OFFSET 0) AS part,
                 LATERAL (SELECT * FROM answers WHERE id = part.answer_id OFFSET 0) AS answer
            WHERE NOT finding.is_group AND part.job_id IS NOT NULL AND answer.outcome = 'read'
            ORDER BY answer.listed_at, finding.number LIMIT 200
        )
    );
END $$;
COMMENT ON FUNCTION describe_row IS
    'Returns the id of the ledger that has a row, whether the row is withdrawn, why it is owed if it is, '
    'and the first 200 findings about it in the partner''s answers.';
GRANT EXECUTE ON FUNCTION describe_row TO waybill_api;
