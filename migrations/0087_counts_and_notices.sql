-- The partner's own counts, rounds that fetch only some answers, and what notices and approvals have to remember.

ALTER TABLE answer_parts ADD counted_rows bigint, ADD counted_accepted bigint, ADD counted_pending bigint, ADD counted_refused bigint;
COMMENT ON COLUMN answer_parts.counted_rows IS 'How many rows the partner found in the file, if the answer says so.';
COMMENT ON COLUMN answer_parts.counted_accepted IS 'How many rows the partner counts as accepted, if the answer says so.';
COMMENT ON COLUMN answer_parts.counted_pending IS 'How many rows the partner counts as not decided, if the answer says so.';
COMMENT ON COLUMN answer_parts.counted_refused IS 'How many rows the partner counts as refused, if the answer says so.';

ALTER TABLE job_answers ADD counts_disagree boolean NOT NULL DEFAULT false, ADD shows_no_acceptance boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN job_answers.counts_disagree IS 'The partner counts fewer rows than the file had, or more refusals than it names.';
COMMENT ON COLUMN job_answers.shows_no_acceptance IS 'The answers refuse a part of the file, and do not say that any of it was accepted.';

ALTER TABLE answer_folders ADD due_at timestamptz;
COMMENT ON COLUMN answer_folders.due_at IS 'When to fetch the files that the last round has left for later.';
GRANT UPDATE (due_at) ON answer_folders TO waybill_worker;

ALTER TABLE destinations ADD asked_wait_until timestamptz;
COMMENT ON COLUMN destinations.asked_wait_until IS 'Until when its server has asked us to wait, with Retry-After.';

CREATE TABLE member_sizes (job_id uuid PRIMARY KEY REFERENCES export_jobs ON DELETE CASCADE, sizes jsonb NOT NULL);
COMMENT ON TABLE member_sizes IS 'How many rows each member of a set had in a job''s latest build, also within an archive.';
COMMENT ON COLUMN member_sizes.job_id IS 'The job that built the set.';
COMMENT ON COLUMN member_sizes.sizes IS 'The rows by the member''s name, as partner.toml writes it.';
GRANT SELECT, INSERT (job_id, sizes), UPDATE (sizes) ON member_sizes TO waybill_worker;

ALTER TABLE incidents ADD joint_id bigint, ADD successor_id bigint;
COMMENT ON COLUMN incidents.joint_id IS 'The incident, with the nil id as its tenant, that tells mail and chat of this cause for several tenants.';
COMMENT ON COLUMN incidents.successor_id IS 'The incident whose findings appeared as its own vanished. They may be the same in other words, so it does not end before that one.';

ALTER TABLE webhooks ADD refused_recipients jsonb NOT NULL DEFAULT '{}';
COMMENT ON COLUMN webhooks.refused_recipients IS 'The recipients for whom the mail server refused the latest message, each with its reply.';
GRANT UPDATE (refused_recipients) ON webhooks TO waybill_dispatcher;

ALTER TABLE deliveries ADD carried_rules jsonb;
COMMENT ON COLUMN deliveries.carried_rules IS 'The rules for approvals of the destinations from which a job of this delivery was moved. They still apply.';

ALTER TABLE api_tokens ADD issuers text[];
COMMENT ON COLUMN api_tokens.issuers IS 'Who has issued this token, or a token with which it was obtained. Null if 0.3.0 or an earlier release issued it.';
GRANT INSERT (issuers) ON api_tokens TO waybill_api;

ALTER TABLE kept_files ADD token_issued_by text;
COMMENT ON COLUMN kept_files.token_issued_by IS 'The author of the job who had issued the token of the latest approval, if an author had.';

ALTER TABLE problems ADD is_about_rows boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN problems.is_about_rows IS 'Only owed rows have raised it, so it says nothing new about the file, and ends no dismissal.';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (87, 83);
