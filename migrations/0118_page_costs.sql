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

INSERT INTO row_sums (batch_id, chunk, currency, decimals, rows, amount)
SELECT batch_id, position >> 10, currency, scale(amount), count(*), sum(amount) FROM row_amounts GROUP BY 1, 2, 3, 4;

CREATE INDEX ix_destinations_tenant_name ON destinations (lower(tenant_name));

-- The function's result changes, so it cannot be replaced. The view depends on it.
DROP VIEW IF EXISTS open_concerns;
DROP FUNCTION IF EXISTS row_findings;
