-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION reach_back_to(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (86, 83);
