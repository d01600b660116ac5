-- Rows are forgotten only under `keep_rows`, and only once their file is settled.

CREATE FUNCTION may_purge_rows(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    before timestamptz := (
        SELECT statement_timestamp() - make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
        FROM row_records AS known
        JOIN destinations ON destinations.id = destination_id
        WHERE known.id = batch.record_id
    );
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false)
        AND NOT installation_is_held()
        AND NOT (standing_of_batch(batch)).is_open
        -- The query reaches back for owed rows, and would meet the forgotten ones.
        AND NOT EXISTS (
            SELECT FROM row_batches AS origin
            WHERE record_id = batch.record_id
              AND has_debts
              AND since < before + (statement_timestamp() - before) / 2
              AND EXISTS (SELECT FROM debts_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0)
        )
        AND isempty(returning_rows(batch))
        AND NOT is_needed_for_returns(batch)
        -- A file may have left long after it was built.
        AND NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= before)
        -- Only the entries can show that a kept file has become too old to be sent again.
        AND NOT EXISTS (
            SELECT FROM row_files
            JOIN uploads ON uploads.id = upload_id
            WHERE batch_id = batch.id AND removed_at IS NULL
        );
END $$;
COMMENT ON FUNCTION may_purge_rows IS
    'True if a batch is settled and older than keep_rows, and no file with its rows is kept.';
REVOKE ALL ON FUNCTION may_purge_rows FROM PUBLIC;

-- A plan that was made for a few large batches would read the whole ledger again for each batch.
CREATE FUNCTION rows_to_purge(of_record integer) RETURNS TABLE (batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    one row_batches;
BEGIN
    FOR one IN
        SELECT *
        FROM row_batches AS own
        WHERE record_id = of_record AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = own.id LIMIT 1))
        ORDER BY id
    LOOP
        -- If a newer entry of a row went before an older one, the older version would count as the last one sent.
        EXIT WHEN NOT may_purge_rows(one);
        RETURN QUERY
        SELECT one.id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = one.id));
    END LOOP;
END $$;
COMMENT ON FUNCTION rows_to_purge IS
    'The entries that a purge removes, oldest first, in chunks of at most 16,384. It stops at the first batch that '
    'must stay.';
REVOKE ALL ON FUNCTION rows_to_purge FROM PUBLIC;

CREATE FUNCTION purge_rows(named bigint, chunk integer, is_dry_run boolean) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    removed bigint;
BEGIN
    IF is_dry_run THEN
        RETURN (SELECT count(*) FROM row_entries WHERE batch_id = named AND position >> 14 = chunk);
    END IF;
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
        RETURN NULL;
    END IF;
    PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    DELETE FROM row_entries WHERE batch_id = named AND position >> 14 = chunk;
    GET DIAGNOSTICS removed = ROW_COUNT;
    DELETE FROM row_labels WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    UPDATE row_records AS known SET purged_until = greatest(purged_until, batch.began_at)
    FROM row_batches AS batch WHERE batch.id = named AND known.id = batch.record_id;
    RETURN removed;
END $$;
COMMENT ON FUNCTION purge_rows IS
    'Removes or counts one chunk that rows_to_purge has named. Null if its batch must stay after all.';
REVOKE ALL ON FUNCTION purge_rows FROM PUBLIC;

CREATE FUNCTION is_needed_for_returns(batch row_batches) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (
        SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
        FROM row_records AS known
        JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
        WHERE known.id = batch.record_id AND reader ? 'reads_returns'
    );
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns)
        AND EXISTS (
            SELECT FROM carriers_of(batch)
            WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id))
        );
END $$;
COMMENT ON FUNCTION is_needed_for_returns IS
    'True for twice the time in which a row of this batch can come back, and while a person has to decide on one that '
    'did.';
REVOKE ALL ON FUNCTION is_needed_for_returns FROM PUBLIC;
