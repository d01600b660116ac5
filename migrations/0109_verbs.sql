-- A verb says which sum it would send, and destinations that wait for one refused login are resumed together.

ALTER TABLE row_debts ADD COLUMN amount numeric, ADD COLUMN currency text;
COMMENT ON COLUMN row_debts.amount IS 'The amount that the row had in a file that was never sent, whose own amounts are deleted.';
COMMENT ON COLUMN row_debts.currency IS 'The currency of that amount.';

ALTER TABLE logins ADD COLUMN cause text;
COMMENT ON COLUMN logins.cause IS 'Identifies the refused login, at the partner or at a source, for which the destination waits. It contains no credential.';

COMMENT ON COLUMN row_records.lacks_earlier_files IS 'The ledger may lack rows that were sent or written off, and no person has confirmed it since.';

-- The next migration creates it again, with a further result.
DROP FUNCTION IF EXISTS balance_rows;
