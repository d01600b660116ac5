-- Finds the unconfirmed rows of an incomplete set.
--
-- A set is a delivery of several files, and a partner may import it only when the last file has arrived. So the rows in
-- the delivered files of an incomplete set are unconfirmed: the partner may or may not have processed them. They go
-- into no other file unless a person asks for that. The set can then no longer be completed, because the partner could
-- import those rows twice.
--
-- `set_of` returns the id of a job's set, and `main_delivery_key` the set's delivery key.

CREATE FUNCTION unconfirmed_positions(batch row_batches) RETURNS int4multirange LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(range_agg(positions) FILTER (WHERE is_unconfirmed), '{}')
            - coalesce(range_agg(positions) FILTER (WHERE NOT is_unconfirmed), '{}')
        FROM jobs_with_batch(batch), is_unconfirmed_member(job) AS is_unconfirmed
        -- Only files that have arrived, or may have ('in_doubt'), count. A row that is also in a confirmed one of them
        -- is not unconfirmed, hence the subtraction.
        WHERE (job).status = 'Completed' OR outcome_of_rows(job) = 'in_doubt'
    );
END $$;
COMMENT ON FUNCTION unconfirmed_positions IS
    'Returns the positions of those rows of a batch that have reached the partner only in unconfirmed files of an '
    'incomplete set.';

CREATE FUNCTION unconfirmed_entries(this_job export_jobs) RETURNS SETOF row_entries
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    of_set uuid := set_of(this_job);
BEGIN
    -- A purge removes acknowledgments, so the partner may have accepted a purged file. The rows of a set with a purged
    -- job therefore do not count as unconfirmed.
    IF of_set IS NULL OR EXISTS (SELECT FROM jobs_of_set(of_set) WHERE (job).purged_at IS NOT NULL) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT entry.*
    FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS batch,
         unconfirmed_positions(batch) AS positions,
         LATERAL (
             SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ positions AND is_current OFFSET 0
         ) AS entry
    WHERE NOT isempty(positions) AND (SELECT retired_at IS NULL FROM ledgers WHERE id = batch.ledger_id);
END $$;
COMMENT ON FUNCTION unconfirmed_entries IS
    'Returns the ledger entries of the unconfirmed rows in a job''s set, except for rows that have a newer version.';

CREATE FUNCTION set_is_superseded(this_job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off AS $$
DECLARE
    was_given_up boolean;
BEGIN
    IF set_of(this_job) IS NULL THEN
        RETURN false;
    END IF;
    -- Giving a set up closes its problem as 'dismissed'.
    was_given_up := EXISTS (
        SELECT FROM problems
        WHERE tenant_id = this_job.tenant_id
          AND delivery_key = main_delivery_key(this_job)
          AND closed_as = 'dismissed'
          AND state IN ('failed', 'rejected')
    );
    -- A batch can have entries that matter here only if `was_passed` is set.
    RETURN EXISTS (
        SELECT FROM batches_of_delivery(this_job.tenant_id, main_delivery_key(this_job)) AS batch,
               LATERAL (SELECT unconfirmed_positions(batch) WHERE batch.was_passed) AS unconfirmed (positions),
               LATERAL (
                   SELECT *
                   FROM row_entries
                   WHERE batch_id = batch.id AND NOT is_current AND position <@ positions
                   OFFSET 0
               ) AS entry
        -- The second alternative finds a row that a later file has taken. It does not apply under send = "all", where
        -- every file repeats all rows.
        WHERE (entry.released_by IS NOT NULL AND was_given_up)
           OR (batch.send <> 'all' AND (batch_of_sent_row(entry.key)).kind = 'file')
    );
END $$;
COMMENT ON FUNCTION set_is_superseded IS
    'True if completing a job''s set could make the partner import a row twice. That is so if a later file also has '
    'one of its unconfirmed rows, or if the set was given up and such a row is to be sent again.';
GRANT EXECUTE ON FUNCTION set_is_superseded TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
