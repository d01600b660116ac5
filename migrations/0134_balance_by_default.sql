ALTER TABLE row_batches ADD COLUMN period jsonb;
COMMENT ON COLUMN row_batches.period IS 'For a build whose lower bound is a period: an array of the job''s period_start and period_end, as the job spells them. A balance reads these periods again, also after a purge has erased the job''s parameters.';
UPDATE row_batches SET period = jsonb_build_array(job.scope ->> 'period_start', job.scope ->> 'period_end')
FROM export_jobs AS job
WHERE job.id = job_id AND lower_bound = 'period' AND job.scope ->> 'period_start' IS NOT NULL;

ALTER TABLE row_records ADD COLUMN unbalanced_query text;
COMMENT ON COLUMN row_records.unbalanced_query IS 'A balance has found that a wider period changes the rows of the queries with this digest, as with sums. They are not balanced.';

ALTER TABLE row_balances ADD COLUMN full_due_at timestamptz, ADD COLUMN why_not_full text;
COMMENT ON COLUMN row_balances.full_due_at IS 'When the next full balance is due, which reads as far back as the ledger is complete. Null means now.';
COMMENT ON COLUMN row_balances.why_not_full IS 'Why the full balance could not finish, if it has failed on two days while a shorter one succeeded.';
COMMENT ON COLUMN row_balances.due_at IS 'When a host runs the next balance, if the destination is balanced daily.';

COMMENT ON COLUMN row_batches.since IS 'The batch''s query got this time as :delivered_until. For a balance, it is the value that a build would get, and the query got horizon instead. It moves back when the batch''s late rows become due, so that builds find them. If the lower bound is a period, it is the :period_start with which the query finds the batch''s rows, or 1970 if that is not known.';
COMMENT ON COLUMN row_batches.horizon IS 'A balance passed this time to the query as :delivered_until or :period_start, to search further back for late rows.';
COMMENT ON COLUMN row_batches.lower_bound IS 'This says what kept the query of a build or balance from reading old rows: watermark, period or none. A skip has none if it records that a person lets the query read purged rows. It is null for other batches, for builds before 0.7.0 and for balances before 0.8.0.';
