-- A finding reaches the tenant that it concerns, an overdue answer stays overdue, and a balance says what it could not run.

ALTER TABLE findings ADD COLUMN destinations uuid[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN findings.destinations IS 'The destinations that it concerns. It is empty for a finding about the installation.';

ALTER TABLE quotes ADD COLUMN is_overdue boolean;
COMMENT ON COLUMN quotes.is_overdue IS 'For the kind key: the job still lacked an answer after a period had ended. One may have come since.';
CREATE INDEX ix_quotes_overdue ON quotes (destination_id, authorized_at) WHERE is_overdue;

ALTER TABLE answer_folders ADD COLUMN overdue_noted_until timestamptz;
COMMENT ON COLUMN answer_folders.overdue_noted_until IS 'quotes.is_overdue is set for all periods that ended before this time.';

ALTER TABLE row_balances ADD COLUMN why_incomplete text;
COMMENT ON COLUMN row_balances.why_incomplete IS 'Why the last balance did not run all queries to their end.';
ALTER TABLE row_balances ADD COLUMN keys_doubted_at timestamptz, ADD COLUMN changed_amounts bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN row_balances.keys_doubted_at IS 'When a balance first found delivered rows with other values, or last found more changed amounts.';
COMMENT ON COLUMN row_balances.changed_amounts IS 'How many sent rows had another amount in the last balance that ran.';
UPDATE row_balances SET why_incomplete = sentence WHERE has_failed;

CREATE INDEX ix_audit_lost_jobs ON audit ((detail ->> 'owed_to')) WHERE outcome = 'LostInRestore';

-- The next migration creates it again, with a further argument.
DROP FUNCTION IF EXISTS record_balance;

-- Until now, only its sentence showed that a contradiction was a refusal.
UPDATE events SET detail = detail || jsonb_build_object('is_refusal', starts_with(detail ->> 'why', 'The partner refused') IS TRUE)
WHERE type = 'job.contradicted';
DROP FUNCTION IF EXISTS announce_contradiction;

-- It now returns facts instead of a sentence.
DROP FUNCTION IF EXISTS what_has_changed;
