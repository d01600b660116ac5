-- Showing a job no longer reads all its rows, and a request about one tenant no longer reads all destinations.

CREATE TABLE row_sums (
    batch_id bigint NOT NULL,
    chunk integer NOT NULL,
    currency text NOT NULL,
    decimals integer NOT NULL,
    rows integer NOT NULL,
    amount numeric NOT NULL,
    PRIMARY KEY (batch_id, chunk, currency, decimals)
);
COMMENT ON TABLE row_sums IS 'The sums of row_amounts, which triggers keep current.';
COMMENT ON COLUMN row_sums.batch_id IS 'The batch.';
COMMENT ON COLUMN row_sums.chunk IS 'The position of the rows divided by 1,024.';
COMMENT ON COLUMN row_sums.currency IS 'Their currency.';
COMMENT ON COLUMN row_sums.decimals IS
    'The decimal places of their amounts. A total has as many as the most precise amount that is still part of it.';
COMMENT ON COLUMN row_sums.rows IS 'How many amounts there are.';
COMMENT ON COLUMN row_sums.amount IS 'Their sum.';

-- These are copied from sql/triggers/amounts.sql. They must exist when the sums below are committed, or else the amounts
-- that an overlooked host of the previous release stores before the generated migration would be missing.
CREATE FUNCTION update_row_sums() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    direction integer := TG_ARGV[0]::integer;
    emptied tid[];
BEGIN
    WITH updated AS (
        INSERT INTO row_sums AS stored (batch_id, chunk, currency, decimals, rows, amount)
        SELECT batch_id, position >> 10, currency, scale(amount), direction * count(*), direction * sum(amount)
        FROM changed_amounts
        GROUP BY 1, 2, 3, 4
        ON CONFLICT (batch_id, chunk, currency, decimals) DO UPDATE
        SET rows = stored.rows + excluded.rows, amount = stored.amount + excluded.amount
        RETURNING ctid, rows
    )
    SELECT array_agg(ctid) INTO emptied FROM updated WHERE rows = 0;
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

INSERT INTO row_sums (batch_id, chunk, currency, decimals, rows, amount)
SELECT batch_id, position >> 10, currency, scale(amount), count(*), sum(amount) FROM row_amounts GROUP BY 1, 2, 3, 4;

CREATE INDEX ix_destinations_tenant_name ON destinations (lower(tenant_name));

-- The function's result changes, so it cannot be replaced. The view depends on it.
DROP VIEW open_concerns;
DROP FUNCTION row_findings;
