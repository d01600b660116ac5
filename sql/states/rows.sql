-- What the rows of a delivery mean for its state.

-- A plan that was made while the tables were small would read one of them again for each batch.
CREATE FUNCTION state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) RETURNS text
LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
DECLARE
    batch row_batches;
    has_failed boolean := of_file IN ('failed', 'rejected');
    owes boolean := false;
BEGIN
    IF NOT (has_failed OR of_file IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            OR (of_file = 'contradicted' AND was_released_whole(shown))) THEN
        RETURN of_file;
    END IF;
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person))
        THEN
            RETURN 'rows_owed';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN CASE WHEN has_failed THEN of_file ELSE 'rows_to_follow' END;
    ELSIF of_file = 'contradicted' THEN
        RETURN 'rows_settled';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN of_file;
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE
        WHEN (
            SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL)
            FROM batches_of_delivery(tenant, of_key) AS one
        )
        AND NOT EXISTS (
            SELECT FROM export_jobs AS job
            WHERE tenant_id = tenant
              AND delivery_key = of_key
              AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id))
        ) THEN 'rows_settled'
        ELSE of_file
    END;
END $$;
COMMENT ON FUNCTION state_with_rows IS
    'How a delivery stands, given how its file stands and which of its rows are owed.';
REVOKE ALL ON FUNCTION state_with_rows FROM PUBLIC;
