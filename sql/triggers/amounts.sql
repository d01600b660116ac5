-- Keeps `row_sums` up to date with every change of `row_amounts`, so that a file's total can be shown without reading
-- its rows.

CREATE FUNCTION update_row_sums() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    direction integer := TG_ARGV[0]::integer;
    emptied tid[];
BEGIN
    WITH updated AS (
        INSERT INTO row_sums AS stored (batch_id, chunk, currency, decimals, rows, amount)
        -- Shifting by 10 bits divides the position by 1,024.
        SELECT batch_id, position >> 10, currency, scale(amount), direction * count(*), direction * sum(amount)
        FROM changed_amounts
        GROUP BY 1, 2, 3, 4
        ON CONFLICT (batch_id, chunk, currency, decimals) DO UPDATE
        SET rows = stored.rows + excluded.rows, amount = stored.amount + excluded.amount
        RETURNING ctid, rows
    )
    SELECT array_agg(ctid) INTO emptied FROM updated WHERE rows = 0;
    -- A subtotal without rows is deleted. That needs a second statement, because one cannot change a row twice.
    IF emptied IS NOT NULL THEN
        DELETE FROM row_sums WHERE ctid = ANY (emptied);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION update_row_sums IS
    'Adds the amounts that a statement has changed to row_sums, or subtracts them if the trigger''s argument is -1.';

CREATE TRIGGER add_inserted AFTER INSERT ON row_amounts REFERENCING NEW TABLE AS changed_amounts
FOR EACH STATEMENT EXECUTE FUNCTION update_row_sums('1');

CREATE TRIGGER add_updated AFTER UPDATE ON row_amounts REFERENCING NEW TABLE AS changed_amounts
FOR EACH STATEMENT EXECUTE FUNCTION update_row_sums('1');

CREATE TRIGGER subtract_updated AFTER UPDATE ON row_amounts REFERENCING OLD TABLE AS changed_amounts
FOR EACH STATEMENT EXECUTE FUNCTION update_row_sums('-1');

CREATE TRIGGER subtract_deleted AFTER DELETE ON row_amounts REFERENCING OLD TABLE AS changed_amounts
FOR EACH STATEMENT EXECUTE FUNCTION update_row_sums('-1');
