-- Earlier refusals keep a null here, so the upgrade reopens none of them.
ALTER TABLE cancellation_requests ADD COLUMN is_refusal boolean;
COMMENT ON COLUMN cancellation_requests.is_refusal IS
    'An approver has refused the job''s file. Unlike other cancellations, this leaves the delivery owed.';
GRANT INSERT (is_refusal) ON cancellation_requests TO waybill_api;

-- An existing snooze covers the jobs and rows that exist at the upgrade.
ALTER TABLE acknowledged_findings ADD COLUMN acknowledged_at timestamptz NOT NULL DEFAULT statement_timestamp();
COMMENT ON COLUMN acknowledged_findings.acknowledged_at IS 'When the person saw the finding.';
COMMENT ON COLUMN findings.subject IS
    'The identity of the finding. If it is about a destination, it begins with that destination''s id.';
GRANT INSERT (acknowledged_at), UPDATE (acknowledged_at) ON acknowledged_findings TO waybill_api;

-- Its result loses a column, so it cannot be replaced.
DROP FUNCTION IF EXISTS take_login_turn;
