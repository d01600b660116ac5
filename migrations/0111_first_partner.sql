-- Revisions are optional, and the value of a piece can be purged.

-- A channel of mail or chat subscribes to requests for approval separately. The existing channels keep getting them.
UPDATE webhooks SET types = array_append(types, 'approval.requested') WHERE kind = 'notify' AND types <> '{}';

-- The console draws the last balance, so it needs the figures as well as the sentence.
ALTER TABLE row_balances ADD COLUMN figures jsonb;
COMMENT ON COLUMN row_balances.figures IS 'The counts and sums of the sentence, for each query. It has no key of a row.';

-- The resend of a piece has that piece's value, so that it is masked and purged there too.
UPDATE deliveries AS copy SET piece_value = piece.piece_value
FROM export_jobs AS resend JOIN deliveries AS piece ON piece.original_job_id = resend.resends
WHERE resend.id = copy.original_job_id AND piece.piece_value IS NOT NULL;

-- These functions get other arguments or results.
DROP FUNCTION IF EXISTS files_due, statement_of, sums_of, totals_of;

-- A partner.toml may leave out its revision.
ALTER TABLE destinations
    DROP CONSTRAINT ck_destinations_revision,
    ADD CONSTRAINT ck_destinations_revision CHECK (revision >= 0);
COMMENT ON COLUMN destinations.revision IS
    'Revision of the manifest that is in force, or 0 if it has none. A lower revision does not replace a higher one.';
COMMENT ON COLUMN destination_versions.revision IS
    'The revision of partner.toml. If it has none, this is 0, and the digest begins with a digest of its contents.';

-- Giving up an incomplete set hid the rows that were refused in its delivered files. A problem that needs nobody closes by itself.
INSERT INTO problems (tenant_id, destination_id, delivery_key)
SELECT DISTINCT whole.tenant_id, whole.destination_id, whole.delivery_key
FROM job_answers AS answered
JOIN export_jobs AS member ON member.id = answered.job_id
JOIN export_jobs AS whole ON whole.id = member.member_of
WHERE answered.result = 'partly_accepted' AND whole.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped')
  AND whole.purged_at IS NULL
ON CONFLICT DO NOTHING;

-- These functions no longer compose messages, which changes their results or arguments.
DROP FUNCTION IF EXISTS keep_reply_fields, retire_incomplete_answer, unjournaled_publishes, unrecorded_deliveries, withdraw_served_versions;

-- Settling a refused file as delivered hid the refusal. Those of the last 30 days become problems, through the event's trigger.
-- The event has the time of the refusal, so that rows which were sent again since then need nobody.
INSERT INTO events (type, tenant_id, destination_id, job_id, detail, recorded_at)
SELECT 'job.contradicted', job.tenant_id, job.destination_id, job.id,
       jsonb_build_object(
           'status', job.status, 'delivery_key', job.delivery_key, 'why', 'The partner refused this file.',
           'is_refusal', true
       ),
       answered.raised_at
FROM job_answers AS answered
JOIN export_jobs AS job ON job.id = answered.job_id
WHERE answered.result = 'refused' AND job.status = 'Completed'
  AND answered.raised_at > statement_timestamp() - interval '30 days'
  AND NOT EXISTS (
      SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed'
  );

-- Jobs can be found by what has built their files.
ALTER TABLE export_jobs ADD COLUMN built_by text;
COMMENT ON COLUMN export_jobs.built_by IS
    'What has built its file, or last tried to: revision:3 builder:0123456789ab. Null if 0.4.0 or earlier built it.';
GRANT UPDATE (built_by) ON export_jobs TO waybill_worker;
CREATE INDEX ix_export_jobs_built_by ON export_jobs (destination_id, built_by, created_at DESC, id DESC)
    WHERE built_by IS NOT NULL;

-- A reader can convert an answer, such as a workbook, into a text that is kept with it.
ALTER TABLE answers ADD COLUMN text_upload_id uuid REFERENCES uploads;
COMMENT ON COLUMN answers.text_upload_id IS 'The text into which its reader has converted it, unless it was encrypted.';
CREATE INDEX ix_answers_text ON answers (text_upload_id) WHERE text_upload_id IS NOT NULL;
GRANT UPDATE (text_upload_id) ON answers TO waybill_worker;
