CREATE TABLE withdrawn_rows (
    key uuid PRIMARY KEY,
    batch_id bigint NOT NULL,
    owed_by int8multirange,
    needs_decision boolean NOT NULL
);
CREATE INDEX ix_withdrawn_rows_owed ON withdrawn_rows (upper(owed_by)) WHERE owed_by IS NOT NULL;
CREATE INDEX ix_withdrawn_rows_batch ON withdrawn_rows (batch_id);
COMMENT ON TABLE withdrawn_rows IS
    'Rows that were due and left their query before they were sent. They are not owed, but are sent if they return.';
COMMENT ON COLUMN withdrawn_rows.key IS 'The digest of the row''s key.';
COMMENT ON COLUMN withdrawn_rows.batch_id IS 'The batch that found the row first.';
COMMENT ON COLUMN withdrawn_rows.owed_by IS 'The batches that owed the row. Null if only balances had seen it.';
COMMENT ON COLUMN withdrawn_rows.needs_decision IS
    'If it returns beyond the lookback, a person decides, because it was late already or may have been sent since.';

CREATE TABLE changed_rows (
    key uuid PRIMARY KEY,
    record_id integer NOT NULL,
    digest bigint NOT NULL,
    found_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ix_changed_rows_record ON changed_rows (record_id, found_at);
COMMENT ON TABLE changed_rows IS
    'Rows that will not be sent again, although a balance has found another amount or a later creation time.';
COMMENT ON COLUMN changed_rows.key IS 'The digest of the row''s key.';
COMMENT ON COLUMN changed_rows.record_id IS 'The ledger.';
COMMENT ON COLUMN changed_rows.digest IS 'A hash of the new amount or time, by which a further change is noticed.';
COMMENT ON COLUMN changed_rows.found_at IS 'When a balance first found that amount or time.';

CREATE TABLE reread_rows (
    key uuid PRIMARY KEY,
    read_at timestamptz NOT NULL
);
COMMENT ON TABLE reread_rows IS 'Under keep_rows: the sent rows that the query has returned again. A purge keeps their keys.';
COMMENT ON COLUMN reread_rows.key IS 'The digest of the row''s key.';
COMMENT ON COLUMN reread_rows.read_at IS 'When a build read the row. It is renewed only after a quarter of keep_rows.';

ALTER TABLE row_batches
    ADD COLUMN withdrawn_at timestamptz, ADD COLUMN latest_creation text COLLATE "C", ADD COLUMN reads_since timestamptz;
CREATE INDEX ix_row_batches_withdrawn ON row_batches (record_id, withdrawn_at) WHERE withdrawn_at IS NOT NULL;
COMMENT ON COLUMN row_batches.withdrawn_at IS 'When a row that it had found was last withdrawn. Null if none is withdrawn now.';
COMMENT ON COLUMN row_batches.latest_creation IS
    'The latest creation time among its rows, as the source wrote it, if the query names such a column.';
COMMENT ON COLUMN row_batches.reads_since IS
    'Under keep_rows: each sent row that this build has read was taken, or recorded in reread_rows, at or after this time.';

ALTER TABLE row_debts ADD COLUMN balanced_by bigint;
COMMENT ON COLUMN row_debts.balanced_by IS 'The latest balance that found the row. Null once a build could have taken it.';
UPDATE row_debts SET balanced_by = seen_by
WHERE upper(owed_by) = batch_id + 1
  AND (SELECT bool_and(kind = 'balance') FROM row_batches WHERE id IN (batch_id, seen_by));

ALTER TABLE row_records ADD COLUMN last_answer boolean;
COMMENT ON COLUMN row_records.last_answer IS 'True if the last question about the destination''s ledgers was answered with yes.';

-- The next balance records each changed amount in changed_rows. Other changes no longer need a person.
UPDATE row_balances SET due_at = least(due_at, clock_timestamp()) WHERE keys_doubted_at IS NOT NULL;
COMMENT ON COLUMN row_balances.keys_doubted_at IS 'When a balance of 0.5.0 found changed rows. It is no longer used.';
COMMENT ON COLUMN row_balances.changed_amounts IS 'How many of them had another amount. It is no longer used.';

-- A host recognizes a snooze of 0.5.0 by the wording of its finding, which has lost this sentence.
UPDATE acknowledged_findings AS snooze
SET subject = latest.wording
FROM (
    SELECT DISTINCT ON (wording) subject, wording
    FROM acknowledged_findings, split_part(subject, ' If you snooze this finding', 1) AS wording
    WHERE check_name = 'balance_failed'
    ORDER BY wording, subject = wording DESC, until DESC
) AS latest
WHERE snooze.check_name = 'balance_failed' AND snooze.subject = latest.subject;

-- Their results change, so they cannot be replaced.
DROP FUNCTION IF EXISTS finish_balance, rows_to_purge, standing_of_rows;
