-- Earlier refusals keep a null here, so the upgrade reopens none of them.
ALTER TABLE cancellation_requests ADD COLUMN is_refusal boolean;
COMMENT ON COLUMN cancellation_requests.is_refusal IS
    'An approver has refused the job''s file. Unlike other cancellations, this leaves the delivery owed.';
GRANT INSERT (is_refusal) ON cancellation_requests TO waybill_api;
