-- The schema that the files in migrations/ lead to: the tables, views, types and functions, each by name.
--
-- `make prepare` generates this file. To change the schema, edit sql/ or add a migration, and run that command.
-- The file is for reading. Only `waybill migrate` sets a database up, and it also inserts the rows of the `allowed_*` tables.

CREATE TABLE _sqlx_migrations (
    version bigint NOT NULL,
    description text NOT NULL,
    installed_on timestamp with time zone DEFAULT now() NOT NULL,
    success boolean NOT NULL,
    checksum bytea NOT NULL,
    execution_time bigint NOT NULL
);
ALTER TABLE _sqlx_migrations ADD CONSTRAINT _sqlx_migrations_pkey PRIMARY KEY (version);
GRANT SELECT ON _sqlx_migrations TO waybill_api, waybill_corrector, waybill_dispatcher, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

-- What a person said was lost after a failover or restore, so that jobs known from before may move again. Append-only;
-- written by waybill database accept.
CREATE TABLE accepted_losses (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The one job it is about; null: all.
    job_id uuid,
    -- System identifier of the database in which it was accepted.
    system bigint NOT NULL,
    -- Its timeline. A later failover needs a new acceptance.
    timeline bigint NOT NULL,
    -- The standby is synchronous: later timelines of the same system are accepted too.
    standing boolean DEFAULT false NOT NULL,
    -- No publish fence was lost, so that an absent fence proves again that nothing was published. Said of all jobs, it
    -- does not hold for those of which it was left open before.
    fences_intact boolean NOT NULL,
    -- What was lost, in the person's words.
    statement text NOT NULL,
    -- The person.
    accepted_by text NOT NULL,
    -- When.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT ck_accepted_losses_standing CHECK (((NOT standing) OR (job_id IS NULL))),
    CONSTRAINT ck_accepted_losses_words CHECK (((statement <> ''::text) AND (accepted_by <> ''::text)))
);
ALTER TABLE accepted_losses ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE accepted_losses ADD CONSTRAINT accepted_losses_pkey PRIMARY KEY (id);
CREATE CONSTRAINT TRIGGER wake_released AFTER INSERT ON accepted_losses DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wake_released();
ALTER TABLE accepted_losses ADD CONSTRAINT accepted_losses_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, system, timeline, standing, fences_intact, statement, accepted_by) ON accepted_losses TO
    waybill_corrector;
GRANT SELECT ON accepted_losses TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Findings that a person knows of. For a time they raise no alert and send no message.
CREATE TABLE acknowledged_findings (
    -- The check.
    check_name text NOT NULL,
    -- As in findings.
    subject text NOT NULL,
    -- When the finding counts again.
    until timestamp with time zone NOT NULL,
    -- The person.
    acknowledged_by text NOT NULL,
    -- That person's reason.
    reason text NOT NULL
);
ALTER TABLE acknowledged_findings ADD CONSTRAINT acknowledged_findings_pkey PRIMARY KEY (check_name, subject);
GRANT INSERT (check_name, subject, until, acknowledged_by, reason) ON acknowledged_findings TO waybill_api;
GRANT SELECT ON acknowledged_findings TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;
GRANT UPDATE (until, acknowledged_by, reason) ON acknowledged_findings TO waybill_api;

-- Files at partners that a person has declared to be ours to replace. Append-only.
CREATE TABLE adopted_files (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The destination whose jobs may replace the file.
    destination_id uuid NOT NULL,
    -- The final name, relative to the destination's directory.
    name text NOT NULL,
    -- As in final_names.
    folded_name text NOT NULL,
    -- The size that a host saw.
    bytes bigint NOT NULL,
    -- The digest that a host read. Null if it could not read the file.
    sha256 bytea,
    -- When the host saw the file. A later delivery under the name ends the adoption.
    seen_at timestamp with time zone NOT NULL,
    -- Why, in the person's words.
    reason text NOT NULL,
    -- The person.
    adopted_by text NOT NULL,
    -- When the file was adopted.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT adopted_files_adopted_by_check CHECK ((adopted_by <> ''::text)),
    CONSTRAINT adopted_files_reason_check CHECK ((reason <> ''::text)),
    CONSTRAINT adopted_files_sha256_check CHECK ((octet_length(sha256) = 32))
);
ALTER TABLE adopted_files ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE adopted_files ADD CONSTRAINT adopted_files_pkey PRIMARY KEY (id);
CREATE INDEX ix_adopted_files_destination ON adopted_files USING btree (destination_id, folded_name);
ALTER TABLE adopted_files ADD CONSTRAINT adopted_files_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT INSERT (destination_id, name, folded_name, bytes, sha256, seen_at, reason, adopted_by) ON adopted_files TO
    waybill_api;
GRANT SELECT ON adopted_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Which login may record which kind of event. A trigger refuses every other one.
CREATE TABLE allowed_event_kinds (
    -- The login.
    role text NOT NULL,
    -- The kind of export_attempt_events.
    kind text NOT NULL
);
ALTER TABLE allowed_event_kinds ADD CONSTRAINT pk_allowed_event_kinds PRIMARY KEY (role, kind);
GRANT SELECT ON allowed_event_kinds TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Which login may write a job of one status so that it has another, also the same. A trigger refuses every other write.
CREATE TABLE allowed_transitions (
    -- The login.
    role text NOT NULL,
    -- The status before; null: the job is created.
    from_status text,
    -- The status after.
    to_status text NOT NULL
);
ALTER TABLE allowed_transitions ADD CONSTRAINT uq_allowed_transitions UNIQUE NULLS NOT DISTINCT (role, from_status, to_status);
GRANT SELECT ON allowed_transitions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- When each destination's answers were fetched, and which host does so now.
CREATE TABLE answer_folders (
    -- The destination.
    destination_id uuid NOT NULL,
    -- Since when its answers are fetched.
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the last round began.
    tried_at timestamp with time zone,
    -- When the folder was last listed.
    listed_at timestamp with time zone,
    -- When a person last asked for a round.
    requested_at timestamp with time zone,
    -- Why the last round could not fetch everything.
    problem text,
    -- Since when no round could.
    problem_since timestamp with time zone,
    -- New for each round. It only saves work: two rounds at once record nothing twice.
    token uuid,
    -- When another host may begin a round.
    expires_at timestamp with time zone,
    -- When to fetch the files that the last round has left for later.
    due_at timestamp with time zone,
    CONSTRAINT ck_answer_folders_problem CHECK (((problem IS NULL) = (problem_since IS NULL)))
);
ALTER TABLE answer_folders ADD CONSTRAINT answer_folders_pkey PRIMARY KEY (destination_id);
ALTER TABLE answer_folders ADD CONSTRAINT answer_folders_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON answer_folders TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (listed_at, problem, problem_since, token, expires_at, due_at) ON answer_folders TO waybill_worker;

-- A finding that refuses nothing, and that a person must look at.
CREATE TABLE answer_notices (
    -- The part of the answer.
    part_id bigint NOT NULL,
    -- Its place in the answer. It is about the whole file unless answer_rows has the same place.
    number integer NOT NULL,
    -- The partner's word.
    code text NOT NULL,
    -- The partner's reason. It is removed with the answer's content.
    reason text
);
ALTER TABLE answer_notices ADD CONSTRAINT answer_notices_pkey PRIMARY KEY (part_id, number);
ALTER TABLE answer_notices ADD CONSTRAINT answer_notices_part_id_fkey FOREIGN KEY (part_id) REFERENCES answer_parts(id) ON DELETE CASCADE;
GRANT SELECT ON answer_notices TO waybill_api;

-- The findings of an answer that name the same delivery.
CREATE TABLE answer_parts (
    -- The part's identity.
    id bigint NOT NULL,
    -- The answer.
    answer_id uuid NOT NULL,
    -- Its place in the answer, from 1.
    number integer NOT NULL,
    -- What its findings have in common: a word, or the jobs that have their rows.
    grouped_by text NOT NULL,
    -- The word by which the partner names the delivery. It is null if only rows do.
    quote text,
    -- The job that it is tied to.
    job_id uuid,
    -- key, name, stem, serial, reference, rows, labels, request or person.
    tied_by text,
    -- fits_none, fits_several, names_nothing, or a doubt that doubt_about has found.
    why_untied text,
    -- The jobs that it fits.
    fitting_jobs uuid[] DEFAULT '{}'::uuid[] NOT NULL,
    -- The person who tied it.
    decided_by text,
    -- That person's reason.
    decided_because text,
    -- The worst result that it gives the whole file: received, accepted, partly_accepted or refused.
    file_result text,
    -- The partner's word for that result.
    file_code text,
    -- The partner's reason. It may be content, and is removed with the answer's content.
    file_reason text,
    -- How many of its findings are about rows or groups.
    named_rows integer DEFAULT 0 NOT NULL,
    -- How many of those are refusals.
    refusals integer DEFAULT 0 NOT NULL,
    -- How many rows the partner found in the file, if the answer says so.
    counted_rows bigint,
    -- How many rows the partner counts as accepted, if the answer says so.
    counted_accepted bigint,
    -- How many rows the partner counts as not decided, if the answer says so.
    counted_pending bigint,
    -- How many rows the partner counts as refused, if the answer says so.
    counted_refused bigint,
    -- Since when it refuses rows of its job. It is null if that began before 0.4.0.
    refused_at timestamp with time zone,
    -- Since when its refusals count for its job as returns. It is null for any other part.
    returned_at timestamp with time zone,
    CONSTRAINT ck_answer_parts_tied CHECK ((((job_id IS NULL) = (tied_by IS NULL)) AND ((job_id IS NULL) = (why_untied IS NOT NULL)))),
    CONSTRAINT ck_answer_parts_why CHECK ((why_untied = ANY (ARRAY['fits_none'::text, 'fits_several'::text, 'names_nothing'::text, 'repeated'::text, 'other_rows'::text, 'after_loss'::text])))
);
ALTER TABLE answer_parts ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_pkey PRIMARY KEY (id);
ALTER TABLE answer_parts ADD CONSTRAINT uq_answer_parts UNIQUE (answer_id, grouped_by);
ALTER TABLE answer_parts ADD CONSTRAINT uq_answer_parts_number UNIQUE (answer_id, number);
CREATE INDEX ix_answer_parts_job ON answer_parts USING btree (job_id) WHERE (job_id IS NOT NULL);
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON answer_parts TO waybill_api;

-- What is known of a reader beyond its rules. A reader without a row has the defaults.
CREATE TABLE answer_readers (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The reader's component and the pattern of its names, as reader_key joins them.
    key text NOT NULL,
    -- The keys that it had before its component or its pattern was changed.
    former_keys text[] DEFAULT '{}'::text[] NOT NULL,
    -- When it joined other readers. No answer of its kind is awaited for an earlier file.
    added_at timestamp with time zone,
    -- For a file that left at one of these times, every answer was fetched and understood after its period had ended.
    silent_for tstzmultirange DEFAULT '{}'::tstzmultirange NOT NULL
);
ALTER TABLE answer_readers ADD CONSTRAINT answer_readers_pkey PRIMARY KEY (destination_id, key);
ALTER TABLE answer_readers ADD CONSTRAINT answer_readers_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON answer_readers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- A finding about one row, or about a group of rows.
CREATE TABLE answer_rows (
    -- The part. No foreign key checks it, because an answer can have a million rows.
    part_id bigint NOT NULL,
    -- The finding's place in the answer.
    number integer NOT NULL,
    -- It is about several rows that the answer names only together.
    is_group boolean NOT NULL,
    -- The digest of the words. With a row_key, it is the key of row_entries.
    row_digest uuid NOT NULL,
    -- received, accepted or refused.
    result text NOT NULL,
    -- The partner's word for that result.
    code text NOT NULL,
    -- What names the row, unless it was accepted. It is content, and is removed with the answer's content.
    words text[],
    -- The partner's reason, which is content too.
    reason text,
    CONSTRAINT ck_answer_rows_result CHECK ((result = ANY (ARRAY['received'::text, 'accepted'::text, 'refused'::text])))
);
ALTER TABLE answer_rows ADD CONSTRAINT answer_rows_pkey PRIMARY KEY (part_id, number);
CREATE INDEX ix_answer_rows_digest ON answer_rows USING btree (row_digest);
CREATE INDEX ix_answer_rows_not_accepted ON answer_rows USING btree (part_id, number) WHERE (result <> 'accepted'::text);
GRANT SELECT ON answer_rows TO waybill_api;

-- A file from the partner. A file whose size or time has changed is another answer.
CREATE TABLE answers (
    -- The answer's identity.
    id uuid NOT NULL,
    -- The tenant.
    tenant_id uuid NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- Its name, relative to the destination's directory.
    name text NOT NULL,
    -- Its size in the listing, or -1 if the server tells none.
    listed_bytes bigint NOT NULL,
    -- Its time in the listing, by the partner's clock, or -1 if the server tells none.
    listed_modified bigint NOT NULL,
    -- When the host saw it. It cannot be about a job that passed the publish fence later.
    listed_at timestamp with time zone NOT NULL,
    -- Its content, as it was fetched. It is null if the file could not be fetched.
    upload_id uuid,
    -- The length of that content.
    bytes bigint,
    -- The digest of that content.
    sha256 bytea,
    -- New each time that it is read. Only the latest reading can add findings.
    reading uuid,
    -- The destination's rules for answers under which it was last read.
    rules jsonb,
    -- When that reading ended. Its findings count only from then on.
    read_at timestamp with time zone,
    -- read, unreadable, or other_kind for a message that is no answer.
    outcome text,
    -- Why it is unreadable.
    problem text,
    -- The name of the built-in reader, or of the component's file.
    reader text,
    -- The SHA-256 of the reader.
    reader_digest bytea,
    -- The key whose signature was verified.
    signed_by text,
    -- It was decrypted before it was read.
    was_encrypted boolean DEFAULT false NOT NULL,
    -- It is unreadable, has a part that is tied to no job, or has a notice, and nobody has dismissed it.
    needs_person boolean DEFAULT false NOT NULL,
    -- The person who decided that it needs nothing more.
    dismissed_by text,
    -- That person's reason.
    dismissed_because text,
    -- When.
    dismissed_at timestamp with time zone,
    -- The job about which an API has given this answer. It can be tied to no other by itself.
    about_job uuid,
    -- For an API's answer: the length of each page, which follow each other in the content.
    page_bytes bigint[],
    -- Its notices in a few words, without keys of rows or reasons. It is null if it has none.
    notices text,
    -- The person who handed it in or recorded it. Its listed_modified is then the microsecond of that. It is null if a
    -- host fetched it.
    added_by text,
    -- That person's reason.
    added_because text,
    -- The unreadable answer whose place and time it takes.
    stands_for uuid,
    CONSTRAINT ck_answers_dismissed CHECK ((num_nonnulls(dismissed_by, dismissed_because, dismissed_at) = ANY (ARRAY[0, 3]))),
    CONSTRAINT ck_answers_outcome CHECK ((outcome = ANY (ARRAY['read'::text, 'other_kind'::text, 'unreadable'::text]))),
    CONSTRAINT ck_answers_read CHECK (((read_at IS NULL) = (outcome IS NULL)))
);
ALTER TABLE answers ADD CONSTRAINT answers_pkey PRIMARY KEY (id);
ALTER TABLE answers ADD CONSTRAINT uq_answers_listed UNIQUE (destination_id, name, listed_bytes, listed_modified);
CREATE INDEX ix_answers_about_job ON answers USING btree (about_job) WHERE (about_job IS NOT NULL);
CREATE INDEX ix_answers_content ON answers USING btree (destination_id, sha256);
CREATE INDEX ix_answers_destination ON answers USING btree (destination_id, listed_at DESC, id DESC);
CREATE INDEX ix_answers_newest ON answers USING btree (tenant_id, listed_at DESC, id DESC);
CREATE INDEX ix_answers_open ON answers USING btree (destination_id, listed_at) WHERE (needs_person OR (read_at IS NULL));
CREATE UNIQUE INDEX uq_answers_upload ON answers USING btree (upload_id);
CREATE TRIGGER replace_unreadable_answer AFTER UPDATE OF outcome ON answers FOR EACH ROW WHEN (((new.stands_for IS NOT NULL) AND (new.outcome = 'read'::text))) EXECUTE FUNCTION replace_unreadable_answer();
ALTER TABLE answers ADD CONSTRAINT answers_about_job_fkey FOREIGN KEY (about_job) REFERENCES export_jobs(id);
ALTER TABLE answers ADD CONSTRAINT answers_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE answers ADD CONSTRAINT answers_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
GRANT INSERT (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256)
    ON answers TO waybill_worker;
GRANT SELECT ON answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (upload_id, bytes, sha256) ON answers TO waybill_worker;

-- Bearer tokens. Only their digests are stored.
CREATE TABLE api_tokens (
    -- The token's id, which may be shown.
    id uuid NOT NULL,
    -- What or who it is for; it appears as the actor.
    name text NOT NULL,
    -- SHA-256 of the token.
    sha256 bytea NOT NULL,
    -- Not used: a token may have several tenants, in grants.
    tenant_id uuid,
    -- Not used; see grants.
    roles text[] DEFAULT '{}'::text[] NOT NULL,
    -- Who made it.
    created_by text NOT NULL,
    -- When.
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When it ends by itself.
    expires_at timestamp with time zone,
    -- When it was ended by a person.
    revoked_at timestamp with time zone,
    -- About when it was used last.
    last_used_at timestamp with time zone,
    -- Its roles, each for one tenant or, where that is null, for all.
    grants jsonb DEFAULT '[]'::jsonb NOT NULL,
    -- token: made by an admin; session: made by a sign-in; link: can be exchanged for a session, once.
    kind text DEFAULT 'token'::text NOT NULL,
    -- False for a sign-in link whose name somebody merely typed, and for the session that it starts.
    proves_name boolean DEFAULT true NOT NULL,
    -- Who has issued this token, or a token with which it was obtained. Null if 0.3.0 or an earlier release issued it.
    issuers text[],
    CONSTRAINT api_tokens_kind_check CHECK ((kind = ANY (ARRAY['token'::text, 'session'::text, 'link'::text]))),
    CONSTRAINT ck_api_tokens_sha256 CHECK ((octet_length(sha256) = 32))
);
ALTER TABLE api_tokens ADD CONSTRAINT api_tokens_pkey PRIMARY KEY (id);
ALTER TABLE api_tokens ADD CONSTRAINT api_tokens_sha256_key UNIQUE (sha256);
GRANT INSERT (id, name, sha256, tenant_id, roles, created_by, expires_at, grants, kind, proves_name, issuers) ON
    api_tokens TO waybill_api;
GRANT SELECT ON api_tokens TO waybill_api;
GRANT UPDATE (revoked_at, last_used_at) ON api_tokens TO waybill_api;

-- What people and clients did that no other history tells. Append-only.
CREATE TABLE audit (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The tenant it concerns; null: the installation.
    tenant_id uuid,
    -- Who did it.
    actor text NOT NULL,
    -- What was done, in the API's verb.
    action text NOT NULL,
    -- What it was done to: an id.
    target text NOT NULL,
    -- What changed. Never personal data, never secrets.
    detail jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- When.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- From where the request came. Null in the rows that a transition writes about itself, beside the row of its
    -- request.
    origin text,
    -- Done, or the code of the answer. A request is recorded before its work, so null means that it is under way or was
    -- interrupted.
    outcome text,
    -- The id under which the log has the request.
    request_id text,
    CONSTRAINT ck_audit_words CHECK (((actor <> ''::text) AND (action <> ''::text) AND (target <> ''::text)))
);
ALTER TABLE audit ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE audit ADD CONSTRAINT audit_pkey PRIMARY KEY (id);
CREATE INDEX ix_audit_action ON audit USING btree (action, recorded_at, id) WHERE (origin IS NOT NULL);
CREATE INDEX ix_audit_actor ON audit USING btree ("left"(actor, 200), recorded_at, id) WHERE (origin IS NOT NULL);
CREATE INDEX ix_audit_target ON audit USING btree (target, id);
CREATE INDEX ix_audit_tenant ON audit USING btree (tenant_id, id);
CREATE INDEX ix_audit_time ON audit USING btree (recorded_at, id) WHERE (origin IS NOT NULL);
GRANT INSERT (tenant_id, actor, action, target, detail, origin, outcome, request_id) ON audit TO waybill_api,
    waybill_corrector, waybill_worker;
GRANT SELECT ON audit TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

-- The jobs whose result has still to be fetched from an API.
CREATE TABLE awaited_results (
    -- The job.
    job_id uuid NOT NULL,
    -- Its destination.
    destination_id uuid NOT NULL,
    -- When the wait began. An unreadable answer from before then is fetched again.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The first round that begins after this time asks for the result.
    next_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE awaited_results ADD CONSTRAINT awaited_results_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_awaited_results_due ON awaited_results USING btree (destination_id, next_at);
ALTER TABLE awaited_results ADD CONSTRAINT awaited_results_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE awaited_results ADD CONSTRAINT awaited_results_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);

-- Every cancellation that was asked for, with what was found under the row's lock and what came of it. Append-only.
CREATE TABLE cancellation_requests (
    -- The tenant; request ids are unique in it.
    tenant_id uuid NOT NULL,
    -- Minted by the client, once a click. A repeated click gets the recorded answer.
    id uuid NOT NULL,
    -- The job that was to be canceled.
    job_id uuid NOT NULL,
    -- Who asked.
    requested_by text NOT NULL,
    -- Why, in their words. A repeated click does not change it.
    reason text,
    -- What came of it: CanceledWhileQueued, StopRequested, StopAlreadyRequested, AlreadyCanceled, AlreadyEnded or
    -- TooLate.
    outcome text NOT NULL,
    -- The job's status under the lock, before this request changed anything.
    found_status text NOT NULL,
    -- The attempt that was found.
    found_attempt_id uuid,
    -- How often the job had been claimed.
    found_attempt_count integer NOT NULL,
    -- When cutoff 2 had been crossed, if it had.
    found_delivery_authorized_at timestamp with time zone,
    -- When the request was recorded.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE cancellation_requests ADD CONSTRAINT ck_cancellation_requests_outcome CHECK (
CASE outcome
    WHEN 'CanceledWhileQueued'::text THEN (found_status = 'Queued'::text)
    WHEN 'StopRequested'::text THEN (found_status = 'Running'::text)
    WHEN 'StopAlreadyRequested'::text THEN (found_status = 'Running'::text)
    WHEN 'AlreadyCanceled'::text THEN (found_status = 'Canceled'::text)
    WHEN 'AlreadyEnded'::text THEN (found_status = ANY (ARRAY['Rejected'::text, 'Stopped'::text, 'Failed'::text]))
    WHEN 'TooLate'::text THEN (found_status = ANY (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text, 'Completed'::text, 'OutcomeUnknown'::text]))
    ELSE false
END) NOT VALID;
ALTER TABLE cancellation_requests ADD CONSTRAINT pk_cancellation_requests PRIMARY KEY (tenant_id, id);
CREATE INDEX ix_cancellation_requests_job ON cancellation_requests USING btree (tenant_id, job_id, recorded_at);
ALTER TABLE cancellation_requests ADD CONSTRAINT fk_cancellation_requests_job FOREIGN KEY (tenant_id, job_id) REFERENCES export_jobs(tenant_id, id);
GRANT INSERT (tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
    found_delivery_authorized_at) ON cancellation_requests TO waybill_api;
GRANT SELECT ON cancellation_requests TO waybill_api, waybill_corrector, waybill_reader;

-- What the builder of each job was given, where same_content is set.
CREATE TABLE content_digests (
    -- The job.
    job_id uuid NOT NULL,
    -- Its destination.
    destination_id uuid NOT NULL,
    -- A digest of the rows and of the uploaded file.
    digest bytea NOT NULL,
    -- When the job first had this content.
    noted_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE content_digests ADD CONSTRAINT content_digests_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_content_digests_digest ON content_digests USING btree (destination_id, digest);
ALTER TABLE content_digests ADD CONSTRAINT content_digests_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);

-- The environment whose destinations this database takes. It is empty until somebody names one.
CREATE TABLE database_environment (
    -- Keeps the table to one row.
    only_row boolean DEFAULT true NOT NULL,
    -- What `waybill migrate --environment` was given.
    name text NOT NULL,
    -- When it got this name. A destination that was written later belongs to this environment.
    named_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT database_environment_name_check CHECK ((name = ANY (ARRAY['development'::text, 'test'::text, 'staging'::text, 'production'::text]))),
    CONSTRAINT database_environment_only_row_check CHECK (only_row)
);
ALTER TABLE database_environment ADD CONSTRAINT database_environment_pkey PRIMARY KEY (only_row);
GRANT SELECT ON database_environment TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The one history that needs no acceptance. In any other, the installation is held until a person accepts it.
CREATE TABLE database_origin (
    -- Keeps the table to one row.
    only_row boolean DEFAULT true NOT NULL,
    -- The system of the newest job when this table was made, or else of the database.
    system bigint NOT NULL,
    -- Its timeline.
    timeline bigint NOT NULL,
    -- The object id that export_jobs had then. Loading a dump gives it another.
    jobs_oid bigint NOT NULL,
    CONSTRAINT database_origin_only_row_check CHECK (only_row)
);
ALTER TABLE database_origin ADD CONSTRAINT database_origin_pkey PRIMARY KEY (only_row);
GRANT SELECT ON database_origin TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each delivery key once, with the job that minted it. Append-only.
CREATE TABLE deliveries (
    -- The tenant; keys are unique in it.
    tenant_id uuid NOT NULL,
    -- What the partner knows the delivery by.
    delivery_key text NOT NULL,
    -- The original job of the key. Replacements name it.
    original_job_id uuid NOT NULL,
    -- The file that the original and its replacements deliver.
    upload_id uuid,
    -- No publish is cleared after it, except that of a replacement made by a person.
    not_after timestamp with time zone,
    -- When the file should be there.
    deadline timestamp with time zone,
    -- Set once the deadline has passed.
    deadline_missed boolean,
    -- For a member or a resend: the key that the partner knows, which stands in names and acknowledgments.
    partner_key text,
    -- For a member: its place in the order in which the files of its set leave, from 1.
    position_in_set integer,
    -- For a resend: why, in the words of its creator.
    resend_reason text,
    -- The rules for approvals of the destinations from which a job of this delivery was moved. They still apply.
    carried_rules jsonb,
    -- For a run: the highest number that it has given to a piece. No number is used twice.
    last_piece integer,
    -- For a run: how many pieces it should have. After a crash or a restore it may have fewer, and then builds again.
    planned_pieces integer,
    -- For a run: when the last build began that has planned pieces.
    pieces_built_at timestamp with time zone,
    -- For a piece: the value that its rows share, which is also in its file's name.
    piece_value text
);
ALTER TABLE deliveries ADD CONSTRAINT ck_deliveries_key CHECK (((delivery_key <> ''::text) AND (octet_length(COALESCE(partner_key, delivery_key)) <= 200))) NOT VALID;
ALTER TABLE deliveries ADD CONSTRAINT pk_deliveries PRIMARY KEY (tenant_id, delivery_key);
ALTER TABLE deliveries ADD CONSTRAINT uq_deliveries_original UNIQUE (tenant_id, delivery_key, original_job_id);
CREATE INDEX ix_deliveries_deadline ON deliveries USING btree (deadline) WHERE ((deadline IS NOT NULL) AND (deadline_missed IS NULL));
CREATE INDEX ix_deliveries_due ON deliveries USING btree (tenant_id, deadline) WHERE (deadline IS NOT NULL);
CREATE INDEX ix_deliveries_missed ON deliveries USING btree (deadline) WHERE deadline_missed;
CREATE INDEX ix_deliveries_piece_value ON deliveries USING btree (piece_value) WHERE (piece_value IS NOT NULL);
CREATE INDEX ix_deliveries_with_deadline ON deliveries USING btree (original_job_id) WHERE (deadline IS NOT NULL);
CREATE UNIQUE INDEX uq_deliveries_upload ON deliveries USING btree (upload_id) WHERE (upload_id IS NOT NULL);
CREATE TRIGGER guard_upload BEFORE INSERT ON deliveries FOR EACH ROW WHEN ((new.upload_id IS NOT NULL)) EXECUTE FUNCTION guard_upload();
CREATE TRIGGER hold_update BEFORE UPDATE OF deadline_missed ON deliveries FOR EACH ROW WHEN (new.deadline_missed) EXECUTE FUNCTION hold_deadline();
ALTER TABLE deliveries ADD CONSTRAINT deliveries_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
ALTER TABLE deliveries ADD CONSTRAINT fk_deliveries_original FOREIGN KEY (tenant_id, original_job_id) REFERENCES export_jobs(tenant_id, id) DEFERRABLE INITIALLY DEFERRED;
GRANT INSERT (tenant_id, delivery_key, original_job_id, upload_id, not_after, deadline) ON deliveries TO waybill_api;
GRANT SELECT ON deliveries TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- What a partner's server was shown to do on scratch names. Asked for as a row, done by a worker; a publish uses only a
-- form proven here for the server that answers.
CREATE TABLE destination_checks (
    -- The check's own id.
    id uuid NOT NULL,
    -- The destination's tenant.
    tenant_id uuid NOT NULL,
    -- The destination that is checked.
    destination_id uuid NOT NULL,
    -- The person or host that asked for it.
    requested_by text NOT NULL,
    -- When it was asked for.
    requested_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The worker that is doing it.
    taken_by text,
    -- When another worker may take it over.
    taken_until timestamp with time zone,
    -- When its result was recorded; null: not done yet.
    finished_at timestamp with time zone,
    -- Banner and extensions that the server announced.
    server jsonb,
    -- Digest of banner and extensions. The proof holds only for a server with the same one.
    server_fingerprint text,
    -- What link and rename did on scratch names, with the server's reply codes.
    proof jsonb,
    -- Why nothing could be proven, in a sentence that says what to mend.
    problem text,
    -- What the server showed of a file that we wrote, and whether it could be listed and read back. Null: nothing was
    -- proven, or an attempt of an earlier version proved how it publishes and looked at nothing else.
    seen jsonb,
    -- Digest of what was checked: the same that stands among the destination's digests. Null: from before there was
    -- one; such a check is read by nobody.
    checked text,
    CONSTRAINT ck_destination_checks_looked CHECK (((checked IS NULL) OR (proof IS NULL) OR (seen IS NOT NULL))),
    CONSTRAINT ck_destination_checks_proof CHECK (((proof IS NULL) OR ((server IS NOT NULL) AND (server_fingerprint IS NOT NULL)))),
    CONSTRAINT ck_destination_checks_result CHECK ((((finished_at IS NULL) AND (proof IS NULL) AND (problem IS NULL)) OR ((finished_at IS NOT NULL) AND ((proof IS NULL) <> (problem IS NULL))))),
    CONSTRAINT ck_destination_checks_seen CHECK (((seen IS NULL) OR (proof IS NOT NULL))),
    CONSTRAINT ck_destination_checks_taken CHECK (((taken_by IS NULL) = (taken_until IS NULL)))
);
ALTER TABLE destination_checks ADD CONSTRAINT destination_checks_pkey PRIMARY KEY (id);
CREATE INDEX ix_destination_checks_latest ON destination_checks USING btree (destination_id, finished_at DESC) WHERE (finished_at IS NOT NULL);
CREATE INDEX ix_destination_checks_open ON destination_checks USING btree (requested_at) WHERE (finished_at IS NULL);
ALTER TABLE destination_checks ADD CONSTRAINT fk_destination_checks_destination FOREIGN KEY (tenant_id, destination_id) REFERENCES destinations(tenant_id, id);
GRANT INSERT (id, tenant_id, destination_id, requested_by) ON destination_checks TO waybill_api, waybill_worker;
GRANT SELECT ON destination_checks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
GRANT UPDATE (taken_by, taken_until, finished_at, server, server_fingerprint, proof, problem, seen, checked) ON
    destination_checks TO waybill_worker;

-- Every version of a destination that a host has served. At most one of a destination is in force.
CREATE TABLE destination_versions (
    -- The destination.
    destination_id uuid NOT NULL,
    -- SHA-256 of the revision and of the entry in destinations.toml, without comments and layout.
    digest text NOT NULL,
    -- The revision of partner.toml.
    revision integer NOT NULL,
    -- SHA-256 of the queries, and of the settings that choose among them.
    query_digest text NOT NULL,
    -- The names of the parameters that the queries use.
    parameters text[] NOT NULL,
    -- Each key of both files with its value as text. A value that might hold a secret is replaced by a digest.
    description jsonb NOT NULL,
    -- When it first came into force, or a person last edited a file into it. Null: it was never in force.
    chosen_at timestamp with time zone,
    -- A directory was seen to change into this version. Only then is it known to be newer than the versions that were
    -- chosen before it.
    was_edited boolean DEFAULT false NOT NULL,
    -- Null unless it is in force.
    in_force_since timestamp with time zone,
    -- The parameters that every job without a finished file needs. Null if the builder may supply parameters itself.
    required_parameters text[],
    -- The required parameters that cannot be empty, because the query casts them to a type such as date.
    typed_parameters text[] DEFAULT '{}'::text[] NOT NULL,
    -- The account and folder to which it delivers. Null if only hosts of 0.3.0 have served it.
    receiver text
);
ALTER TABLE destination_versions ADD CONSTRAINT destination_versions_pkey PRIMARY KEY (destination_id, digest);
CREATE UNIQUE INDEX uq_destination_versions_in_force ON destination_versions USING btree (destination_id) WHERE (in_force_since IS NOT NULL);
CREATE TRIGGER forget_clashes AFTER UPDATE OF in_force_since ON destination_versions FOR EACH ROW WHEN (((old.in_force_since IS NULL) AND (new.in_force_since IS NOT NULL))) EXECUTE FUNCTION forget_clashes();
ALTER TABLE destination_versions ADD CONSTRAINT destination_versions_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON destination_versions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- One place at one partner to deliver to, joined from the partner's bundle and the operator's destinations.toml. A job
-- is claimed only while its destination is here and enabled.
CREATE TABLE destinations (
    -- The destination's identity, from destinations.toml; it never changes.
    id uuid NOT NULL,
    -- The tenant whose data goes there. A job of another tenant cannot name this destination.
    tenant_id uuid NOT NULL,
    -- The operator's name for it, unique in the tenant.
    name text NOT NULL,
    -- The partner whose bundle serves it.
    partner text NOT NULL,
    -- Revision of the manifest that is in force. A higher revision replaces the row; a lower one does not.
    revision integer NOT NULL,
    -- The partner.toml of that revision, as JSON.
    manifest jsonb NOT NULL,
    -- The contract of that revision. Cutoff 2 reads here whether final names are reused.
    contract jsonb NOT NULL,
    -- What policy asks of jobs for this destination: rates, windows, scopes.
    rules jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- SHA-256 of components, manifest, settings and contract of that revision, and of what a check of its server
    -- depends on.
    digests jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- user@host:port, or the server alone where its accounts share their names. Destinations with the same endpoint
    -- share its limits.
    endpoint text NOT NULL,
    -- The operator's switch. Off: its jobs stay queued and none is claimed.
    enabled boolean DEFAULT true NOT NULL,
    -- Since when a person has to mend something, such as a refused key; null: nothing. Policy defers its jobs
    -- meanwhile.
    attention_since timestamp with time zone,
    -- What has to be mended, in a sentence without secrets.
    attention_why text,
    -- When a job may try the partner again. The pause goes on until one reaches it.
    paused_until timestamp with time zone,
    -- Failed connections in a row; the pause grows with it.
    pause_failures integer DEFAULT 0 NOT NULL,
    -- The one job that may try the partner while it is paused.
    probe_job_id uuid,
    -- When a host last joined this row from its files.
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the partner could not be reached last; null: it is not paused.
    paused_at timestamp with time zone,
    -- How long the probing job keeps its place even without a current attempt.
    probe_until timestamp with time zone,
    -- What people type in place of tenant_id, from destinations.toml. A name that two tenants have selects neither.
    tenant_name text,
    -- Its server refused a login while we had another session there. Until then, the endpoint gets one at a time.
    one_session_until timestamp with time zone,
    -- Until when its server has asked us to wait, with Retry-After.
    asked_wait_until timestamp with time zone,
    CONSTRAINT ck_destinations_attention CHECK (((attention_since IS NULL) = (attention_why IS NULL))),
    CONSTRAINT ck_destinations_pause CHECK ((pause_failures >= 0)),
    CONSTRAINT ck_destinations_paused CHECK ((num_nonnulls(paused_at, paused_until) =
CASE
    WHEN (pause_failures > 0) THEN 2
    ELSE 0
END)),
    CONSTRAINT ck_destinations_probe CHECK ((((probe_job_id IS NULL) = (probe_until IS NULL)) AND ((probe_job_id IS NULL) OR (pause_failures > 0)))),
    CONSTRAINT ck_destinations_revision CHECK ((revision >= 1))
);
ALTER TABLE destinations ADD CONSTRAINT destinations_pkey PRIMARY KEY (id);
ALTER TABLE destinations ADD CONSTRAINT uq_destinations_name UNIQUE (tenant_id, name) DEFERRABLE INITIALLY DEFERRED;
ALTER TABLE destinations ADD CONSTRAINT uq_destinations_tenant UNIQUE (tenant_id, id);
CREATE INDEX ix_destinations_endpoint ON destinations USING btree (lower(endpoint));
CREATE INDEX ix_destinations_limiting ON destinations USING btree (lower(endpoint)) WHERE ((rules ?| '{endpoint_sessions,endpoint_rate}'::text[]) OR (one_session_until IS NOT NULL));
CREATE TRIGGER announce_update AFTER UPDATE OF attention_since ON destinations FOR EACH ROW WHEN (((old.attention_since IS NULL) AND (new.attention_since IS NOT NULL))) EXECUTE FUNCTION announce_attention();
CREATE TRIGGER begin_row_rules AFTER INSERT ON destinations FOR EACH ROW WHEN ((new.rules ? 'rows'::text)) EXECUTE FUNCTION follow_row_rules();
CREATE TRIGGER end_retirement AFTER UPDATE OF enabled ON destinations FOR EACH ROW WHEN ((new.enabled AND (NOT old.enabled))) EXECUTE FUNCTION end_retirement();
CREATE TRIGGER follow_counting AFTER INSERT OR UPDATE OF rules ON destinations FOR EACH ROW EXECUTE FUNCTION follow_counting();
CREATE TRIGGER follow_readers AFTER UPDATE OF rules ON destinations FOR EACH ROW WHEN (((old.rules -> 'answers'::text) IS DISTINCT FROM (new.rules -> 'answers'::text))) EXECUTE FUNCTION follow_readers();
CREATE TRIGGER follow_row_rules AFTER UPDATE OF rules ON destinations FOR EACH ROW WHEN (((new.rules -> 'rows'::text) IS DISTINCT FROM (old.rules -> 'rows'::text))) EXECUTE FUNCTION follow_row_rules();
CREATE TRIGGER follow_rules AFTER INSERT OR UPDATE OF rules ON destinations FOR EACH ROW EXECUTE FUNCTION follow_rules();
CREATE TRIGGER forget_refused_login AFTER UPDATE OF attention_since, one_session_until ON destinations FOR EACH ROW WHEN ((new.attention_since IS NULL)) EXECUTE FUNCTION forget_refused_login();
CREATE TRIGGER quote_earlier_jobs AFTER UPDATE OF rules, contract ON destinations FOR EACH ROW EXECUTE FUNCTION quote_earlier_jobs();
GRANT INSERT (id, tenant_id, name, partner, revision, manifest, contract, rules, digests, endpoint, updated_at,
    tenant_name) ON destinations TO waybill_worker;
GRANT SELECT ON destinations TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (attention_since, attention_why) ON destinations TO waybill_reconciler, waybill_recovery;
GRANT UPDATE (enabled, attention_since, attention_why, paused_until, pause_failures, probe_job_id, paused_at,
    probe_until, one_session_until) ON destinations TO waybill_api;
GRANT UPDATE (name, revision, manifest, contract, rules, digests, endpoint, attention_since, attention_why,
    paused_until, pause_failures, probe_job_id, updated_at, paused_at, probe_until, tenant_name) ON destinations TO
    waybill_worker;

-- Where the stream of events begins and ends.
CREATE TABLE event_stream (
    -- There is one row.
    only_row boolean DEFAULT true NOT NULL,
    -- The highest position given so far.
    last_position bigint DEFAULT 0 NOT NULL,
    -- A reader that is behind this position has missed events.
    purged_through bigint DEFAULT 0 NOT NULL,
    CONSTRAINT event_stream_only_row_check CHECK (only_row)
);
ALTER TABLE event_stream ADD CONSTRAINT event_stream_pkey PRIMARY KEY (only_row);
GRANT SELECT ON event_stream TO waybill_api, waybill_dispatcher, waybill_reader;

-- How far the stream of events had come on each timeline. A row is written with the positions that it counts, so a
-- failover that loses positions loses their count too.
CREATE TABLE event_timelines (
    -- The system, as database_history names it.
    system bigint NOT NULL,
    -- A timeline of that system on which events were read.
    timeline bigint NOT NULL,
    -- A cursor of that timeline is valid up to this position. Higher ones may have been given again.
    last_position bigint NOT NULL
);
ALTER TABLE event_timelines ADD CONSTRAINT event_timelines_pkey PRIMARY KEY (system, timeline);
GRANT SELECT ON event_timelines TO waybill_api;

-- Place in the stream. It is given after the commit, so no event ever appears behind a reader.
CREATE TABLE events (
    -- Order of insertion, which is not the order of commits.
    id bigint NOT NULL,
    "position" bigint,
    -- Such as job.ended.
    type text NOT NULL,
    -- Who may read it.
    tenant_id uuid NOT NULL,
    -- The destination that it is about, or the job's.
    destination_id uuid NOT NULL,
    -- The job, if it is about one.
    job_id uuid,
    -- The new state, or the reason. Never a scope or exported data.
    detail jsonb NOT NULL,
    -- When.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE ONLY events ALTER COLUMN detail SET STATISTICS 0;
ALTER TABLE events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE events ADD CONSTRAINT events_pkey PRIMARY KEY (id);
CREATE INDEX ix_events_contradicted ON events USING btree (job_id) WHERE (type = 'job.contradicted'::text);
CREATE INDEX ix_events_position ON events USING btree ("position", id);
CREATE TRIGGER open_problem AFTER INSERT ON events FOR EACH ROW WHEN (((new.type = ANY (ARRAY['job.outcome_unknown'::text, 'job.contradicted'::text, 'job.deadline_missed'::text])) OR ((new.type = 'job.ended'::text) AND ((new.detail ->> 'status'::text) = ANY (ARRAY['Failed'::text, 'Rejected'::text]))))) EXECUTE FUNCTION open_problem();
CREATE TRIGGER review_contradicted AFTER INSERT ON events FOR EACH ROW WHEN ((new.type = 'job.contradicted'::text)) EXECUTE FUNCTION follow_contradiction();
GRANT SELECT ON events TO waybill_api, waybill_dispatcher, waybill_reader;

-- The next file that each destination expects.
CREATE TABLE expected_files (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The table [destination.expected] of the version in force.
    definition jsonb NOT NULL,
    -- No file is due at or before this time: it is the previous due time, or when the definition last changed.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the next file is due. It is null until the watcher has worked that out.
    due_at timestamp with time zone,
    -- A job that starts after this time counts as that file.
    counts_from timestamp with time zone,
    CONSTRAINT ck_expected_files_next CHECK (((due_at IS NULL) = (counts_from IS NULL)))
);
ALTER TABLE expected_files ADD CONSTRAINT expected_files_pkey PRIMARY KEY (destination_id);
ALTER TABLE expected_files ADD CONSTRAINT expected_files_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON expected_files TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

-- What happened to each attempt, with its proof. Append-only: no login may update or delete.
CREATE TABLE export_attempt_events (
    -- Order of insertion; not the order of commits.
    id bigint NOT NULL,
    -- The job.
    job_id uuid NOT NULL,
    -- The attempt that it is about.
    attempt_id uuid NOT NULL,
    -- What happened. Who may record which kind is in allowed_event_kinds.
    kind text NOT NULL,
    -- Version of the terms that the claim checked.
    version integer,
    -- The worker that did it.
    worker_id text,
    -- Who saw it: a worker, a recovery or reconciler run, or a named person.
    observed_by text,
    -- The proof or the evidence: digests, publish form, listings, reasons. Never personal data.
    detail jsonb,
    -- When it was recorded, by the database's clock.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE ONLY export_attempt_events ALTER COLUMN detail SET STATISTICS 0;
ALTER TABLE export_attempt_events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE export_attempt_events ADD CONSTRAINT ck_export_attempt_events CHECK (event_is_consistent(kind, version, worker_id, observed_by, detail)) NOT VALID;
ALTER TABLE export_attempt_events ADD CONSTRAINT export_attempt_events_pkey PRIMARY KEY (id);
CREATE INDEX ix_export_attempt_events_job ON export_attempt_events USING btree (job_id, id);
CREATE INDEX ix_export_attempt_events_started ON export_attempt_events USING btree (((detail ->> 'destination_id'::text)), recorded_at) WHERE (kind = 'Claimed'::text);
CREATE UNIQUE INDEX uq_attempt_claimed ON export_attempt_events USING btree (attempt_id) WHERE (kind = 'Claimed'::text);
CREATE UNIQUE INDEX uq_attempt_transition ON export_attempt_events USING btree (job_id, attempt_id, kind) WHERE (kind <> 'DeliveryEvidence'::text);
CREATE TRIGGER guard_insert BEFORE INSERT ON export_attempt_events FOR EACH ROW EXECUTE FUNCTION guard_export_attempt_events();
ALTER TABLE export_attempt_events ADD CONSTRAINT export_attempt_events_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at) ON export_attempt_events
    TO waybill_corrector, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON export_attempt_events TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- One export, one expected file, to be delivered once. The row carries the work; a message only wakes a worker.
CREATE TABLE export_jobs (
    -- The job's identity, unique everywhere.
    id uuid NOT NULL,
    -- The tenant whose export it is. It never changes.
    tenant_id uuid NOT NULL,
    -- Where the job stands. Who may move it from where to where is in allowed_transitions.
    status text NOT NULL,
    -- Version of the terms (destination, scope, not_before). Every edit raises it by one, and a claim asks for the
    -- version that policy evaluated.
    version integer NOT NULL,
    -- A term: where the file goes.
    destination_id uuid NOT NULL,
    -- A term: what is exported, as the builder understands it.
    scope jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- A term: the job is not claimed before this time of the database's clock.
    not_before timestamp with time zone,
    -- Higher is woken earlier.
    priority smallint DEFAULT 0 NOT NULL,
    -- The attempt that owns the job, or that owned it last when it ended; null while queued. Every later write of an
    -- attempt asks for it.
    attempt_id uuid,
    -- How often the job was claimed.
    attempt_count integer DEFAULT 0 NOT NULL,
    -- The worker that claimed the current or last attempt.
    claimed_by text,
    -- When recovery may take the attempt over. Expiry alone ends nothing.
    lease_expires_at timestamp with time zone,
    -- The first cancellation request that found the job running. Once it is here, cutoff 2 refuses.
    stop_request_id uuid,
    -- The cancellation request that ended the job while it was queued.
    cancellation_request_id uuid,
    -- Recorded at cutoff 2: the final name, relative to the destination's directory.
    expected_file_name text,
    -- Recorded at cutoff 2: the file's size in bytes.
    expected_file_bytes bigint,
    -- Recorded at cutoff 2: the file's SHA-256.
    expected_file_sha256 bytea,
    -- About when cutoff 2 was crossed. The order of commits decides, not this time.
    delivery_authorized_at timestamp with time zone,
    -- Set by the publish fence before the first request that could create the final name. Null on an attempt that lost
    -- the job: it did not write that name and never will.
    publish_intended_at timestamp with time zone,
    -- When the last wake-up for this job was written or becomes ready. The sweeper counts from here.
    woken_at timestamp with time zone NOT NULL,
    -- Why the job is Failed, as a code; null in every other state.
    failure_reason text,
    -- Why policy said no; null unless the job is Rejected.
    rejection jsonb,
    -- What the partner knows the delivery by. The final name is built from it; a replacement carries its original's.
    delivery_key text NOT NULL,
    -- On a replacement: the original. Never another replacement.
    replaces_job_id uuid,
    -- The person or client that created the job.
    created_by text NOT NULL,
    -- When the job was created.
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- On a replacement: why, in its creator's words.
    replacement_reason text,
    -- On a replacement: where the partner's agreement to an overwrite is recorded. Without it the replacement
    -- overwrites nothing.
    overwrite_agreement_ref text,
    -- How often the sweeper had to wake the job again. A count that keeps rising needs a look.
    sweep_count integer DEFAULT 0 NOT NULL,
    -- System identifier of the database in which the job was created or last claimed.
    known_system bigint NOT NULL,
    -- Timeline of that database. After a failover or restore it differs, and the job waits until a person says what was
    -- lost.
    known_timeline bigint NOT NULL,
    -- On a replacement: its creator's words that the earlier attempts of the key which were still open can no longer
    -- upload. Demanded by creation only if one was open. Nobody may change it.
    cannot_upload_statement text,
    -- A person closed the job as delivered after a restore. No login can write it; close_held_job does.
    delivery_forgotten boolean DEFAULT false NOT NULL,
    -- The order that this replacement was created by. No login can write it; carry_out_standing_orders does.
    standing_order_id bigint,
    -- The W3C trace context of the request that created the job; its attempts continue that trace.
    trace_parent text,
    -- When its scope and history were removed. Only the owner can set it.
    purged_at timestamp with time zone,
    -- When it was due by its schedule. No login can set it.
    occurrence timestamp with time zone,
    -- The rows in the authorized file, as its builder counted them.
    row_count bigint,
    -- The original job of the set of which this job sends one file. No login can write it.
    member_of uuid,
    -- The original job of the delivery whose file this job sends once more. No login can write it.
    resends uuid,
    -- On a replacement: its creator asked for a new build in place of the kept file.
    builds_anew boolean DEFAULT false NOT NULL,
    -- For a piece and its replacements: the original job of the run that has built it.
    piece_of uuid,
    -- True if the job is Completed without a file of its own, because its pieces have arrived. Otherwise null.
    completed_by_pieces boolean
);
ALTER TABLE export_jobs ADD CONSTRAINT ck_export_jobs CHECK (job_is_consistent(export_jobs.*)) NOT VALID;
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_pkey PRIMARY KEY (id);
ALTER TABLE export_jobs ADD CONSTRAINT uq_export_jobs_tenant UNIQUE (tenant_id, id);
CREATE INDEX ix_export_jobs_destination ON export_jobs USING btree (destination_id, created_at DESC, id DESC);
CREATE INDEX ix_export_jobs_failed ON export_jobs USING btree (destination_id) WHERE (status = 'Failed'::text);
CREATE INDEX ix_export_jobs_key ON export_jobs USING btree (tenant_id, delivery_key);
CREATE INDEX ix_export_jobs_lease ON export_jobs USING btree (lease_expires_at) WHERE (status = ANY (ARRAY['Running'::text, 'Delivering'::text]));
CREATE INDEX ix_export_jobs_live ON export_jobs USING btree (destination_id, status, created_at, id) WHERE (status = ANY (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text, 'OutcomeUnknown'::text]));
CREATE INDEX ix_export_jobs_members ON export_jobs USING btree (member_of) WHERE (member_of IS NOT NULL);
CREATE INDEX ix_export_jobs_newest ON export_jobs USING btree (tenant_id, created_at DESC, id DESC);
CREATE INDEX ix_export_jobs_pieces ON export_jobs USING btree (piece_of, status) WHERE (piece_of IS NOT NULL);
CREATE INDEX ix_export_jobs_planned ON export_jobs USING btree (tenant_id, COALESCE(occurrence, GREATEST(created_at, not_before))) WHERE ((occurrence IS NOT NULL) OR (not_before IS NOT NULL));
CREATE INDEX ix_export_jobs_resends ON export_jobs USING btree (resends) WHERE (resends IS NOT NULL);
CREATE INDEX ix_export_jobs_state ON export_jobs USING btree (tenant_id, status, created_at DESC, id DESC) WHERE (status <> 'Completed'::text);
CREATE INDEX ix_export_jobs_stop ON export_jobs USING btree (attempt_id) WHERE ((status = 'Running'::text) AND (stop_request_id IS NOT NULL));
CREATE INDEX ix_export_jobs_unknown ON export_jobs USING btree (id) WHERE (status = 'OutcomeUnknown'::text);
CREATE INDEX ix_export_jobs_unpurged ON export_jobs USING btree (created_at, id) WHERE ((purged_at IS NULL) AND (replaces_job_id IS NULL) AND (status = ANY (ARRAY['Canceled'::text, 'Rejected'::text, 'Stopped'::text, 'Failed'::text, 'Completed'::text])));
CREATE INDEX ix_export_jobs_woken ON export_jobs USING btree (woken_at) WHERE (status = 'Queued'::text);
CREATE UNIQUE INDEX uq_export_jobs_none_after_found ON export_jobs USING btree (tenant_id, replaces_job_id) WHERE ((replaces_job_id IS NOT NULL) AND ((status <> ALL (ARRAY['Canceled'::text, 'Rejected'::text, 'Stopped'::text, 'Failed'::text, 'Completed'::text])) OR (failure_reason = 'OriginalDelivered'::text)));
CREATE UNIQUE INDEX uq_export_jobs_one_replacement ON export_jobs USING btree (tenant_id, replaces_job_id) WHERE ((replaces_job_id IS NOT NULL) AND (status <> ALL (ARRAY['Canceled'::text, 'Rejected'::text, 'Stopped'::text, 'Failed'::text])));
CREATE UNIQUE INDEX uq_export_jobs_original_key ON export_jobs USING btree (tenant_id, delivery_key) WHERE (replaces_job_id IS NULL);
CREATE TRIGGER announce_insert AFTER INSERT ON export_jobs FOR EACH ROW EXECUTE FUNCTION announce_job();
CREATE TRIGGER announce_replacement AFTER INSERT ON export_jobs FOR EACH ROW WHEN ((new.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION announce_replacement();
CREATE TRIGGER bind_replacement_to_queries AFTER INSERT ON export_jobs FOR EACH ROW WHEN ((new.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION bind_replacement_to_queries();
CREATE TRIGGER follow_job AFTER UPDATE OF status, version, destination_id ON export_jobs FOR EACH ROW EXECUTE FUNCTION follow_job();
CREATE TRIGGER guard_delivery BEFORE UPDATE OF status, publish_intended_at ON export_jobs FOR EACH ROW EXECUTE FUNCTION guard_delivery();
CREATE TRIGGER guard_insert BEFORE INSERT ON export_jobs FOR EACH ROW WHEN (((new.standing_order_id IS NULL) AND (new.occurrence IS NULL) AND (new.member_of IS NULL) AND (new.resends IS NULL) AND (new.piece_of IS NULL))) EXECUTE FUNCTION guard_export_jobs_insert();
CREATE TRIGGER guard_partly_accepted_insert BEFORE INSERT ON export_jobs FOR EACH ROW WHEN ((new.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION guard_partly_accepted();
CREATE TRIGGER guard_purged_insert BEFORE INSERT ON export_jobs FOR EACH ROW WHEN ((new.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION guard_purged();
CREATE TRIGGER guard_purged_update BEFORE UPDATE ON export_jobs FOR EACH ROW WHEN ((old.purged_at IS NOT NULL)) EXECUTE FUNCTION guard_purged();
CREATE TRIGGER guard_replacement BEFORE INSERT ON export_jobs FOR EACH ROW WHEN ((new.replaces_job_id IS NOT NULL)) EXECUTE FUNCTION guard_replacement();
CREATE TRIGGER guard_retired_insert BEFORE INSERT ON export_jobs FOR EACH ROW WHEN (((new.status = 'Queued'::text) AND ((COALESCE(new.member_of, new.piece_of) IS NULL) OR (new.replaces_job_id IS NOT NULL)))) EXECUTE FUNCTION guard_retired();
CREATE TRIGGER guard_retired_move BEFORE UPDATE OF destination_id ON export_jobs FOR EACH ROW WHEN ((new.destination_id <> old.destination_id)) EXECUTE FUNCTION guard_retired();
CREATE TRIGGER guard_update BEFORE UPDATE ON export_jobs FOR EACH ROW WHEN (((new.delivery_forgotten = old.delivery_forgotten) AND (new.purged_at IS NULL) AND ((new.completed_by_pieces IS NULL) OR (old.completed_by_pieces IS NOT NULL)))) EXECUTE FUNCTION guard_export_jobs_update();
CREATE TRIGGER hold_insert BEFORE INSERT ON export_jobs FOR EACH ROW WHEN ((new.standing_order_id IS NOT NULL)) EXECUTE FUNCTION hold_standing_order();
CREATE TRIGGER hold_update BEFORE UPDATE OF status, version, stop_request_id, publish_intended_at ON export_jobs FOR EACH ROW WHEN (((new.status <> 'Completed'::text) AND (new.purged_at IS NULL))) EXECUTE FUNCTION hold_job();
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_member_of_fkey FOREIGN KEY (member_of) REFERENCES export_jobs(id);
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_resends_fkey FOREIGN KEY (resends) REFERENCES export_jobs(id);
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_standing_order_id_fkey FOREIGN KEY (standing_order_id) REFERENCES standing_orders(id);
ALTER TABLE export_jobs ADD CONSTRAINT fk_export_jobs_cancellation_request FOREIGN KEY (tenant_id, cancellation_request_id) REFERENCES cancellation_requests(tenant_id, id) DEFERRABLE INITIALLY DEFERRED;
ALTER TABLE export_jobs ADD CONSTRAINT fk_export_jobs_delivery FOREIGN KEY (tenant_id, delivery_key) REFERENCES deliveries(tenant_id, delivery_key);
ALTER TABLE export_jobs ADD CONSTRAINT fk_export_jobs_destination FOREIGN KEY (tenant_id, destination_id) REFERENCES destinations(tenant_id, id);
ALTER TABLE export_jobs ADD CONSTRAINT fk_export_jobs_replaces FOREIGN KEY (tenant_id, delivery_key, replaces_job_id) REFERENCES deliveries(tenant_id, delivery_key, original_job_id);
ALTER TABLE export_jobs ADD CONSTRAINT fk_export_jobs_stop_request FOREIGN KEY (tenant_id, stop_request_id) REFERENCES cancellation_requests(tenant_id, id) DEFERRABLE INITIALLY DEFERRED;
GRANT INSERT (id, tenant_id, status, version, destination_id, scope, not_before, priority, woken_at, delivery_key,
    replaces_job_id, created_by, replacement_reason, overwrite_agreement_ref, known_system, known_timeline,
    cannot_upload_statement, trace_parent, builds_anew) ON export_jobs TO waybill_api;
GRANT SELECT ON export_jobs TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT SELECT (id, tenant_id, status, destination_id, priority) ON export_jobs TO waybill_dispatcher;
GRANT UPDATE (status, attempt_id, attempt_count, claimed_by, lease_expires_at, expected_file_name, expected_file_bytes,
    expected_file_sha256, delivery_authorized_at, publish_intended_at, woken_at, failure_reason, rejection,
    known_system, known_timeline, row_count) ON export_jobs TO waybill_worker;
GRANT UPDATE (status, attempt_id, claimed_by, lease_expires_at, woken_at, failure_reason, sweep_count) ON export_jobs TO
    waybill_recovery;
GRANT UPDATE (status, failure_reason) ON export_jobs TO waybill_corrector, waybill_reconciler;
GRANT UPDATE (status, version, destination_id, scope, not_before, priority, stop_request_id, cancellation_request_id,
    woken_at) ON export_jobs TO waybill_api;

-- The word that a builder has reported for a file. Every job that sends those bytes has it.
CREATE TABLE file_references (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The digest of the file as it leaves.
    sha256 bytea NOT NULL,
    -- The word, such as a message id.
    reference text NOT NULL
);
ALTER TABLE file_references ADD CONSTRAINT file_references_pkey PRIMARY KEY (destination_id, sha256);
ALTER TABLE file_references ADD CONSTRAINT file_references_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT INSERT (destination_id, sha256, reference) ON file_references TO waybill_worker;
GRANT SELECT ON file_references TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Every job that was authorized under a final name; final_names has only the present holder. Append-only.
CREATE TABLE final_name_uses (
    -- The job. Cutoff 2 is crossed once a job.
    job_id uuid NOT NULL,
    -- As in final_names.
    endpoint text NOT NULL,
    -- As in final_names.
    directory text NOT NULL,
    -- As in final_names.
    folded_name text NOT NULL,
    -- When cutoff 2 gave the job the name.
    used_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The digest of the job's expected file.
    sha256 bytea
);
ALTER TABLE final_name_uses ADD CONSTRAINT final_name_uses_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_final_name_uses_content ON final_name_uses USING btree (sha256, folded_name, directory, used_at DESC);
CREATE INDEX ix_final_name_uses_latest ON final_name_uses USING btree (folded_name, directory, used_at DESC);
ALTER TABLE final_name_uses ADD CONSTRAINT final_name_uses_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, endpoint, directory, folded_name, sha256) ON final_name_uses TO waybill_worker;
GRANT SELECT ON final_name_uses TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Which delivery key holds which final name at a partner's server, across destinations and tenants. Written by cutoff
-- 2; held for good unless the contract says that names are reused.
CREATE TABLE final_names (
    -- Host and port of the partner's server, lower case.
    endpoint text NOT NULL,
    -- The directory as the server resolves it, joined with the name's own folders, letter case folded.
    directory text NOT NULL,
    -- The name's last part, letter case folded.
    folded_name text NOT NULL,
    -- The holder's tenant.
    tenant_id uuid NOT NULL,
    -- The holder's delivery key.
    delivery_key text NOT NULL,
    -- The job that was authorized last under this name.
    job_id uuid NOT NULL,
    -- True if the holder's contract said so at its cutoff 2. Handed on once both contracts say so and every job of the
    -- holder is settled.
    reused boolean DEFAULT false NOT NULL,
    -- Since when this key holds it.
    held_since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT ck_final_names_size CHECK (((octet_length(endpoint) <= 300) AND (octet_length(directory) <= 1024) AND (octet_length(folded_name) <= 800)))
);
ALTER TABLE final_names ADD CONSTRAINT pk_final_names PRIMARY KEY (endpoint, directory, folded_name);
CREATE INDEX ix_final_names_key ON final_names USING btree (tenant_id, delivery_key);
CREATE INDEX ix_final_names_name ON final_names USING btree (folded_name, directory);
CREATE TRIGGER guard_insert BEFORE INSERT ON final_names FOR EACH ROW EXECUTE FUNCTION guard_final_names();
CREATE TRIGGER guard_update BEFORE UPDATE ON final_names FOR EACH ROW EXECUTE FUNCTION guard_final_names();
CREATE TRIGGER record_use AFTER INSERT OR UPDATE ON final_names FOR EACH ROW EXECUTE FUNCTION record_final_name_use();
ALTER TABLE final_names ADD CONSTRAINT final_names_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
ALTER TABLE final_names ADD CONSTRAINT fk_final_names_delivery FOREIGN KEY (tenant_id, delivery_key) REFERENCES deliveries(tenant_id, delivery_key);
GRANT INSERT (endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since) ON final_names TO
    waybill_worker;
GRANT SELECT ON final_names TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (tenant_id, delivery_key, job_id, reused, held_since) ON final_names TO waybill_worker;

-- What the doctor's serious checks found when the watcher last ran them, apart from problems and from what is
-- acknowledged.
CREATE TABLE findings (
    -- The check.
    check_name text NOT NULL,
    -- The finding without the figures that change while it lasts.
    subject text NOT NULL,
    -- The finding in whole.
    finding text NOT NULL,
    -- What to do about it.
    advice text NOT NULL,
    -- The incident that tells of it.
    incident_id bigint NOT NULL
);
ALTER TABLE findings ADD CONSTRAINT findings_pkey PRIMARY KEY (check_name, subject);
ALTER TABLE findings ADD CONSTRAINT findings_incident_id_fkey FOREIGN KEY (incident_id) REFERENCES incidents(id);
GRANT SELECT ON findings TO waybill_api, waybill_reader;

-- Publish fences that a host saw committed, and that the database lacks. Each host knows only its latest one.
-- Append-only; written by present_witness.
CREATE TABLE forgotten_fences (
    -- The attempt that was cleared to publish.
    attempt_id uuid NOT NULL,
    -- Its job, which the database may have forgotten too.
    job_id uuid NOT NULL,
    -- When it was cleared. A later acceptance for all jobs covers it.
    fenced_at timestamp with time zone NOT NULL
);
ALTER TABLE forgotten_fences ADD CONSTRAINT forgotten_fences_pkey PRIMARY KEY (attempt_id);
GRANT SELECT ON forgotten_fences TO waybill_corrector;

-- Processes of the installation, with their last sign of life.
CREATE TABLE hosts (
    -- Unique to a process: host name, process id and start.
    id text NOT NULL,
    -- Version of the program.
    version text NOT NULL,
    -- What the process does: api, worker, upkeep.
    roles text[] NOT NULL,
    -- The ids of the destinations that it serves.
    serves jsonb DEFAULT '[]'::jsonb NOT NULL,
    -- When it started.
    started_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- Its last sign of life, also when there is nothing to do.
    seen_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When it stopped in good order.
    stopped_at timestamp with time zone,
    -- What only the host can know: its clock, disk, broker, outbox settings and certificates.
    report jsonb DEFAULT '{}'::jsonb NOT NULL
);
ALTER TABLE hosts ADD CONSTRAINT hosts_pkey PRIMARY KEY (id);
GRANT DELETE ON hosts TO waybill_api, waybill_recovery, waybill_worker;
GRANT INSERT (id, version, roles, serves) ON hosts TO waybill_dispatcher, waybill_reconciler;
GRANT INSERT (id, version, roles, serves, report) ON hosts TO waybill_api, waybill_recovery, waybill_worker;
GRANT SELECT ON hosts TO waybill_api, waybill_corrector, waybill_dispatcher, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
GRANT UPDATE (roles, serves, seen_at, stopped_at) ON hosts TO waybill_dispatcher, waybill_reconciler;
GRANT UPDATE (roles, serves, seen_at, stopped_at, report) ON hosts TO waybill_api, waybill_recovery, waybill_worker;

-- Requests by the key that their client gave them, so that a repeated request gets the first one's answer. Written
-- before the work.
CREATE TABLE idempotency_keys (
    -- The tenant; keys are unique in it.
    tenant_id uuid NOT NULL,
    -- The client's key.
    key text NOT NULL,
    -- What was asked for.
    operation text NOT NULL,
    -- SHA-256 of the request's content. The same key with other content is an error.
    fingerprint bytea NOT NULL,
    -- The principal that asked.
    started_by text NOT NULL,
    -- When work began.
    started_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the answer was recorded; null: still in flight, or its process died.
    answered_at timestamp with time zone,
    -- The answer that is given again.
    answer jsonb,
    CONSTRAINT ck_idempotency_keys_answer CHECK (((answered_at IS NULL) = (answer IS NULL))),
    CONSTRAINT ck_idempotency_keys_fingerprint CHECK ((octet_length(fingerprint) = 32))
);
ALTER TABLE idempotency_keys ADD CONSTRAINT pk_idempotency_keys PRIMARY KEY (tenant_id, key);
CREATE INDEX ix_idempotency_keys_job ON idempotency_keys USING btree (((answer ->> 'job'::text)));
CREATE INDEX ix_idempotency_keys_started ON idempotency_keys USING btree (started_at);
GRANT DELETE ON idempotency_keys TO waybill_api;
GRANT INSERT (tenant_id, key, operation, fingerprint, started_by, answered_at, answer) ON idempotency_keys TO
    waybill_api;
GRANT SELECT ON idempotency_keys TO waybill_api;
GRANT UPDATE (answered_at, answer) ON idempotency_keys TO waybill_api;

-- The incidents that have not ended. One event tells of each, and another of its end.
CREATE TABLE incidents (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The tenant of its problems. It is null for findings of the doctor.
    tenant_id uuid,
    -- What its members have in common: a cause without its names and numbers, or the name of a check.
    cause text NOT NULL,
    -- The state of its first problem.
    state text,
    -- The cause of its first problem, or the advice of its check.
    why text NOT NULL,
    -- When it got its first member.
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When it got its latest member.
    grown_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- What was announced. It is null while more members are awaited.
    announced jsonb,
    -- The event that announced it, which a purge may have removed.
    event_id bigint,
    -- The incident, with the nil id as its tenant, that tells mail and chat of this cause for several tenants.
    joint_id bigint,
    -- The incident whose findings appeared as its own vanished. They may be the same in other words, so it does not end
    -- before that one.
    successor_id bigint
);
ALTER TABLE incidents ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE incidents ADD CONSTRAINT incidents_pkey PRIMARY KEY (id);

-- A job's standing with the partner: the sum of all parts that are tied to it. judge_answers writes it.
CREATE TABLE job_answers (
    -- The job.
    job_id uuid NOT NULL,
    -- received, accepted, partly_accepted or refused.
    result text NOT NULL,
    -- The rows of the job's file, if a builder has counted them.
    total_rows bigint,
    -- How many were accepted. It is null if the answers do not show that.
    accepted_rows bigint,
    -- How many rows were named and refused.
    refused_rows bigint NOT NULL,
    -- How many rows were named as received, and are not decided yet.
    pending_rows bigint NOT NULL,
    -- How many groups were refused, whose rows the answers do not name.
    refused_groups bigint NOT NULL,
    -- The rows that no answer names count as accepted.
    accepts_the_rest boolean NOT NULL,
    -- The partner has refused the whole file, and has also accepted some or all of it.
    is_disputed boolean NOT NULL,
    -- How many of the refused rows the partner has accepted since.
    disputed_rows bigint NOT NULL,
    -- An answer has accepted the whole file, whatever others say.
    was_accepted boolean NOT NULL,
    -- The latest answer that changed this row.
    answer_id uuid NOT NULL,
    -- When that answer was seen.
    answered_at timestamp with time zone NOT NULL,
    -- When the result last changed, or more was refused or disputed.
    raised_at timestamp with time zone NOT NULL,
    -- No look has been requested since the result changed.
    needs_look boolean NOT NULL,
    -- The partner counts fewer rows than the file had, or more refusals than it names.
    counts_disagree boolean DEFAULT false NOT NULL,
    -- The answers refuse a part of the file, and do not say that any of it was accepted.
    shows_no_acceptance boolean DEFAULT false NOT NULL,
    -- The answers refuse a key that the file did not have, or leave a group undecided. Any row may be meant, so silence
    -- accepts none.
    has_unplaced_doubts boolean DEFAULT false NOT NULL,
    CONSTRAINT ck_job_answers_result CHECK ((result = ANY (ARRAY['received'::text, 'accepted'::text, 'partly_accepted'::text, 'refused'::text])))
);
ALTER TABLE job_answers ADD CONSTRAINT job_answers_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_job_answers_look ON job_answers USING btree (job_id) WHERE needs_look;
ALTER TABLE job_answers ADD CONSTRAINT job_answers_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE job_answers ADD CONSTRAINT job_answers_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON job_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- What the journals have about publishes that the database has forgotten. No login reads it, because it has the secrets
-- of records of rows.
CREATE TABLE journal_lines (
    -- The attempt that was cleared to publish. A request has an id of its own here.
    attempt_id uuid NOT NULL,
    -- publish, outcome, request, or a name that journal_row_parts has given.
    part text NOT NULL,
    -- Its job, which the database may have forgotten too.
    job_id uuid NOT NULL,
    -- The journal that has the line.
    journal_id uuid NOT NULL,
    -- For a publish: when it was cleared.
    fenced_at timestamp with time zone,
    -- What the database gave the host to write down.
    content jsonb NOT NULL,
    -- A line is removed 30 days later, unless a recovery has removed it.
    handed_in_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The delivery is on record again, or the request is in the audit.
    is_returned boolean DEFAULT false NOT NULL,
    -- For a returned publish: the record of rows is still not what it was then.
    lacks_rows boolean DEFAULT false NOT NULL
);
ALTER TABLE journal_lines ADD CONSTRAINT journal_lines_pkey PRIMARY KEY (attempt_id, part);

-- The journals of the hosts that deliver. After a restore, this list says which of them must be read.
CREATE TABLE journals (
    -- A data directory that was emptied has a journal with another id.
    id uuid NOT NULL,
    -- The machine and the data directory.
    place text NOT NULL,
    -- When its host last ran, to within ten seconds.
    seen_at timestamp with time zone NOT NULL,
    -- The database_history in which it was last read to its end.
    handed_in_under text,
    -- Where it ended then.
    handed_in_up_to text,
    -- It lacks a part that may be newer than the backup.
    has_gap boolean DEFAULT false NOT NULL,
    -- The last entry of the audit that was considered for it.
    audit_copied_to bigint NOT NULL
);
ALTER TABLE journals ADD CONSTRAINT journals_pkey PRIMARY KEY (id);

-- The file that a job has built or sends again. The row outlives the content.
CREATE TABLE kept_files (
    -- The job.
    job_id uuid NOT NULL,
    -- The bytes as they leave. Replacements and resends share them.
    upload_id uuid NOT NULL,
    -- The content before the host encrypted it, only under keep_clear_text.
    clear_upload_id uuid,
    -- The final name.
    name text NOT NULL,
    -- In a set: the name of the file as partner.toml writes it.
    member text,
    -- In a set: the number of this part of a member that is split, from 1.
    part integer,
    -- The rows that the builder counted. Null for a finished file and for a list of files.
    row_count bigint,
    -- The serial number with which it was built.
    serial bigint,
    -- The bytes that leave are encrypted.
    is_encrypted boolean NOT NULL,
    -- The job sends exactly this file. Otherwise each of its attempts builds a new one.
    is_fixed boolean NOT NULL,
    -- How long the file is kept after it was sent.
    keep interval NOT NULL,
    -- When it was built.
    built_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- Why a person must approve it: it is small, or has the content of another delivery.
    waits_because text,
    -- It was built under approval = true.
    needs_second_person boolean NOT NULL,
    -- Who approved it. The audit has the reason.
    approved_by text,
    -- When it was approved.
    approved_at timestamp with time zone,
    -- That person was signed in or had a token, and has neither created nor edited the job.
    approved_by_second_person boolean DEFAULT false NOT NULL,
    -- The author of the job who had issued the token of the latest approval, if an author had.
    token_issued_by text,
    -- For an approver: the first rows from which the file, or its whole set, was built.
    rows_upload_id uuid,
    CONSTRAINT ck_kept_files_approved CHECK ((((approved_by IS NULL) = (approved_at IS NULL)) AND ((approved_by IS NOT NULL) OR (NOT approved_by_second_person)))),
    CONSTRAINT ck_kept_files_fixed CHECK ((is_fixed OR ((waits_because IS NULL) AND (NOT needs_second_person))))
);
ALTER TABLE kept_files ADD CONSTRAINT kept_files_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_kept_files_clear_upload ON kept_files USING btree (clear_upload_id) WHERE (clear_upload_id IS NOT NULL);
CREATE INDEX ix_kept_files_rows_upload ON kept_files USING btree (rows_upload_id) WHERE (rows_upload_id IS NOT NULL);
CREATE INDEX ix_kept_files_upload ON kept_files USING btree (upload_id);
ALTER TABLE kept_files ADD CONSTRAINT kept_files_clear_upload_id_fkey FOREIGN KEY (clear_upload_id) REFERENCES uploads(id);
ALTER TABLE kept_files ADD CONSTRAINT kept_files_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id) DEFERRABLE INITIALLY DEFERRED;
ALTER TABLE kept_files ADD CONSTRAINT kept_files_rows_upload_id_fkey FOREIGN KEY (rows_upload_id) REFERENCES uploads(id);
ALTER TABLE kept_files ADD CONSTRAINT kept_files_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
GRANT SELECT ON kept_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The login that is under way for an SFTP destination, and its latest refusal. Only the functions below use this table.
CREATE TABLE logins (
    -- The destination. Destinations with the same endpoint take turns with each other.
    destination_id uuid NOT NULL,
    -- The login that has the turn. It is null while nobody logs in.
    holder uuid,
    -- The holder renews this time, so the turn of a host that died becomes free.
    expires_at timestamp with time zone,
    -- A digest of the user and of where the refused secret is kept. It says nothing about the secret itself.
    credentials bytea,
    -- The error of the latest login, if the server refused it.
    refusal jsonb,
    -- When the server refused that login.
    refused_at timestamp with time zone,
    CONSTRAINT ck_logins_refusal CHECK ((num_nonnulls(credentials, refusal, refused_at) = ANY (ARRAY[0, 3]))),
    CONSTRAINT ck_logins_turn CHECK (((holder IS NULL) = (expires_at IS NULL)))
);
ALTER TABLE logins ADD CONSTRAINT logins_pkey PRIMARY KEY (destination_id);
ALTER TABLE logins ADD CONSTRAINT fk_logins_destination FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- When to look at the partner again: for an unknown outcome, or for an acknowledgment that may still come. One
-- reconciler at a time works on an attempt.
CREATE TABLE looks (
    -- The job.
    job_id uuid NOT NULL,
    -- The attempt whose file is looked for.
    attempt_id uuid NOT NULL,
    -- outcome: until the outcome is settled. acknowledgment: until the contract's period ends.
    purpose text NOT NULL,
    -- When the next look is due; intervals grow.
    next_at timestamp with time zone NOT NULL,
    -- When looking for an acknowledgment ends.
    until timestamp with time zone,
    -- Looks so far.
    looks integer DEFAULT 0 NOT NULL,
    -- Who is looking, for people.
    owner text,
    -- New for each lease; its writes ask for it.
    token uuid,
    -- When another reconciler may take it over.
    expires_at timestamp with time zone,
    -- What the last look found; evidence is appended only when this changes.
    last_found jsonb,
    -- When looking ended; null: it goes on. A look that has ended may still be held by a replacement's worker that
    -- fences the attempt.
    ended_at timestamp with time zone,
    -- The job's destination, which no longer changes; a trigger copies it.
    destination_id uuid,
    CONSTRAINT ck_looks_count CHECK ((looks >= 0)),
    CONSTRAINT ck_looks_lease CHECK ((num_nonnulls(owner, token, expires_at) = ANY (ARRAY[0, 3]))),
    CONSTRAINT ck_looks_purpose CHECK ((purpose = ANY (ARRAY['outcome'::text, 'acknowledgment'::text])))
);
ALTER TABLE looks ADD CONSTRAINT pk_looks PRIMARY KEY (job_id, attempt_id);
CREATE INDEX ix_looks_next ON looks USING btree (destination_id, purpose, next_at) WHERE (ended_at IS NULL);
CREATE INDEX ix_looks_outcome ON looks USING btree (next_at) WHERE ((ended_at IS NULL) AND (purpose = 'outcome'::text));
CREATE INDEX ix_looks_unclear_answers ON looks USING btree (job_id) WHERE (last_found ? 'not_understood'::text);
CREATE TRIGGER place BEFORE INSERT ON looks FOR EACH ROW EXECUTE FUNCTION place_look();
ALTER TABLE looks ADD CONSTRAINT fk_looks_job FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, attempt_id, purpose, next_at, until) ON looks TO waybill_api, waybill_corrector,
    waybill_reconciler, waybill_recovery;
GRANT INSERT (job_id, attempt_id, purpose, next_at, until, owner, token, expires_at) ON looks TO waybill_worker;
GRANT SELECT ON looks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (owner, token, expires_at) ON looks TO waybill_worker;
GRANT UPDATE (purpose, next_at, until, ended_at) ON looks TO waybill_api, waybill_corrector;
GRANT UPDATE (purpose, next_at, until, looks, owner, token, expires_at, last_found, ended_at) ON looks TO
    waybill_reconciler;

-- How many rows each member of a set had in a job's latest build, also within an archive.
CREATE TABLE member_sizes (
    -- The job that built the set.
    job_id uuid NOT NULL,
    -- The rows by the member's name, as partner.toml writes it.
    sizes jsonb NOT NULL
);
ALTER TABLE member_sizes ADD CONSTRAINT member_sizes_pkey PRIMARY KEY (job_id);
ALTER TABLE member_sizes ADD CONSTRAINT member_sizes_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id) ON DELETE CASCADE;
GRANT INSERT (job_id, sizes) ON member_sizes TO waybill_worker;
GRANT SELECT ON member_sizes TO waybill_worker;
GRANT UPDATE (sizes) ON member_sizes TO waybill_worker;

-- The migrations that older programs may run on. A program runs on a newer schema only if each migration that it does
-- not know has a row here that admits it.
CREATE TABLE migration_compatibility (
    -- The number of the migration, which writes this row itself.
    version bigint NOT NULL,
    -- It admits programs that were built for this schema or a later one, as `waybill --version` names it.
    oldest_schema bigint NOT NULL,
    CONSTRAINT ck_migration_compatibility_older CHECK ((oldest_schema < version))
);
ALTER TABLE migration_compatibility ADD CONSTRAINT migration_compatibility_pkey PRIMARY KEY (version);
GRANT SELECT ON migration_compatibility TO waybill_api, waybill_corrector, waybill_dispatcher, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

-- A job's place in the line for a reused name. The row goes when the job ends or is edited.
CREATE TABLE name_waits (
    -- The job.
    job_id uuid NOT NULL,
    -- Its destination.
    destination_id uuid NOT NULL,
    -- The final name that it needs.
    name text NOT NULL,
    -- When its delivery was first due. The earliest leaves first.
    due_at timestamp with time zone NOT NULL,
    -- When it began to wait.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- That of the attempt that saw the file. A later claim makes what it saw void.
    attempt_count integer NOT NULL,
    -- The file that the partner has yet to take. Null if the job waits only for other jobs.
    file jsonb,
    -- How often that file was seen. The delay grows with it.
    checks integer DEFAULT 1 NOT NULL,
    -- When it was last seen.
    checked_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The partner's server is not asked again before this time.
    next_check_at timestamp with time zone NOT NULL
);
ALTER TABLE name_waits ADD CONSTRAINT name_waits_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_name_waits_line ON name_waits USING btree (destination_id, name, due_at, job_id);
ALTER TABLE name_waits ADD CONSTRAINT name_waits_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE name_waits ADD CONSTRAINT name_waits_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON name_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Periods whose run got no job, and what a person decided about them.
CREATE TABLE open_periods (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- The chain in schedules or removed_schedules.
    chain uuid NOT NULL,
    -- The first instant of the period.
    period_start timestamp with time zone NOT NULL,
    -- The scheduled time of the run, where the next period begins.
    period_end timestamp with time zone NOT NULL,
    -- The schedule's own parameters at that time.
    scope jsonb NOT NULL,
    -- The queries that were in force at that time; see scheduled_jobs.
    query_digest text,
    -- Why the run got no job.
    why text NOT NULL,
    -- When a person sent or skipped it; null while it is open.
    closed_at timestamp with time zone,
    -- That person. The audit has the reason.
    closed_by text,
    -- The job that the person created for it; null if it was skipped.
    job_id uuid,
    CONSTRAINT ck_open_periods_closed CHECK ((((closed_at IS NULL) = (closed_by IS NULL)) AND ((job_id IS NULL) OR (closed_at IS NOT NULL))))
);
ALTER TABLE open_periods ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE open_periods ADD CONSTRAINT open_periods_pkey PRIMARY KEY (id);
CREATE INDEX ix_open_periods_chain ON open_periods USING btree (chain, period_start) WHERE (closed_at IS NULL);
ALTER TABLE open_periods ADD CONSTRAINT open_periods_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE open_periods ADD CONSTRAINT open_periods_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON open_periods TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Wake-ups for the broker, and events for webhooks. Insert-only but for published_at.
CREATE TABLE outbox (
    -- The message's id at the broker: new for each row, reused only for this row's retry.
    message_id uuid NOT NULL,
    -- What the message says; ExportReady wakes a job.
    kind text NOT NULL,
    -- The job to look at.
    job_id uuid,
    -- When it was written.
    created_at timestamp with time zone NOT NULL,
    -- When the broker had acknowledged it.
    published_at timestamp with time zone,
    -- The event that a webhook is told.
    event_id bigint,
    CONSTRAINT ck_outbox_kind CHECK ((((kind = 'ExportReady'::text) AND (job_id IS NOT NULL)) OR ((kind = 'Webhook'::text) AND (event_id IS NOT NULL))))
);
ALTER TABLE outbox ADD CONSTRAINT outbox_pkey PRIMARY KEY (message_id);
CREATE INDEX ix_outbox_event ON outbox USING btree (event_id) WHERE (event_id IS NOT NULL);
CREATE INDEX ix_outbox_job ON outbox USING btree (job_id, created_at);
ALTER TABLE outbox ADD CONSTRAINT outbox_event_id_fkey FOREIGN KEY (event_id) REFERENCES events(id);
GRANT INSERT (message_id, kind, job_id, created_at) ON outbox TO waybill_api, waybill_recovery, waybill_worker;
GRANT SELECT ON outbox TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT UPDATE (published_at) ON outbox TO waybill_dispatcher;

-- Which dispatcher is publishing which outbox row, one row each, written with it. Completion updates; nothing is
-- deleted.
CREATE TABLE outbox_claims (
    -- The outbox row.
    message_id uuid NOT NULL,
    -- The job's priority when the wake-up was written; higher is published earlier.
    priority smallint DEFAULT 0 NOT NULL,
    -- Not published before this time: a schedule, a backoff, or a retry.
    ready_at timestamp with time zone NOT NULL,
    -- The dispatcher that holds the claim, for people. The token proves it.
    owner text,
    -- New for each claim; completing, failing and releasing ask for it.
    token uuid,
    -- When the claim was taken.
    claimed_at timestamp with time zone,
    -- When another dispatcher may take it over.
    expires_at timestamp with time zone,
    -- Claims so far. It rises even when a dispatcher dies, and bounds such loops.
    claims integer DEFAULT 0 NOT NULL,
    -- Publishes that the broker refused or did not answer.
    failures integer DEFAULT 0 NOT NULL,
    -- Stable code of the last failure.
    last_error_code text,
    -- When the drain gave up; a person sends it again with waybill outbox replay.
    dead_lettered_at timestamp with time zone,
    -- Which limit was reached.
    dead_reason_code text,
    -- Set in the statement that sets outbox.published_at.
    finished_at timestamp with time zone,
    -- broker, or webhook: or notify: and a name. Each has a drain of its own, so that none waits for another.
    channel text DEFAULT 'broker'::text NOT NULL,
    CONSTRAINT ck_outbox_claims_claim CHECK ((num_nonnulls(owner, token, claimed_at, expires_at) = ANY (ARRAY[0, 4]))),
    CONSTRAINT ck_outbox_claims_counts CHECK (((claims >= 0) AND (failures >= 0))),
    CONSTRAINT ck_outbox_claims_dead CHECK (((dead_lettered_at IS NULL) = (dead_reason_code IS NULL))),
    CONSTRAINT ck_outbox_claims_end CHECK ((num_nonnulls(dead_lettered_at, finished_at) <= 1)),
    CONSTRAINT ck_outbox_claims_released CHECK (((num_nonnulls(dead_lettered_at, finished_at) = 0) OR (token IS NULL)))
);
ALTER TABLE outbox_claims ADD CONSTRAINT outbox_claims_pkey PRIMARY KEY (message_id);
CREATE INDEX ix_outbox_claims_dead ON outbox_claims USING btree (dead_lettered_at) WHERE (dead_lettered_at IS NOT NULL);
CREATE INDEX ix_outbox_claims_live ON outbox_claims USING btree (channel, priority DESC, ready_at, message_id) WHERE ((finished_at IS NULL) AND (dead_lettered_at IS NULL));
CREATE INDEX ix_outbox_claims_reclaimed ON outbox_claims USING btree (ready_at) WHERE ((claims - failures) > 1);
ALTER TABLE outbox_claims ADD CONSTRAINT outbox_claims_message_id_fkey FOREIGN KEY (message_id) REFERENCES outbox(message_id);
GRANT INSERT (message_id, priority, ready_at) ON outbox_claims TO waybill_api, waybill_recovery, waybill_worker;
GRANT SELECT ON outbox_claims TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT UPDATE (ready_at, claims, failures, dead_lettered_at, dead_reason_code) ON outbox_claims TO waybill_api;
GRANT UPDATE (ready_at, owner, token, claimed_at, expires_at, claims, failures, last_error_code, dead_lettered_at,
    dead_reason_code, finished_at) ON outbox_claims TO waybill_dispatcher;

-- Dead letters that a person sent on again: who and why. Append-only.
CREATE TABLE outbox_requeues (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The outbox row.
    message_id uuid NOT NULL,
    -- The person.
    requeued_by text NOT NULL,
    -- Why, in their words.
    reason text NOT NULL,
    -- Claims, failures, last error and time of death as they were found.
    found jsonb NOT NULL,
    -- When.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT ck_outbox_requeues_words CHECK (((requeued_by <> ''::text) AND (reason <> ''::text)))
);
ALTER TABLE outbox_requeues ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE outbox_requeues ADD CONSTRAINT outbox_requeues_pkey PRIMARY KEY (id);
CREATE INDEX ix_outbox_requeues_message ON outbox_requeues USING btree (message_id);
ALTER TABLE outbox_requeues ADD CONSTRAINT outbox_requeues_message_id_fkey FOREIGN KEY (message_id) REFERENCES outbox(message_id);
GRANT INSERT (message_id, requeued_by, reason, found) ON outbox_requeues TO waybill_api;
GRANT SELECT ON outbox_requeues TO waybill_api, waybill_reader;

-- Deliveries with which something went wrong, and expected files that got no job. A row only says where to look:
-- delivery_state says how the delivery stands now.
CREATE TABLE problems (
    -- The problem's identity. A person dismisses a file that has no job by it.
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    -- The tenant.
    tenant_id uuid NOT NULL,
    -- The destination when the problem was opened.
    destination_id uuid NOT NULL,
    -- The delivery. It is null while an expected file has no job.
    delivery_key text,
    -- When an expected file was due.
    due_at timestamp with time zone,
    -- A job that starts after this time counts as the expected file.
    counts_from timestamp with time zone,
    -- A job that starts after this time counts as the next expected file instead.
    counts_until timestamp with time zone,
    -- When something first went wrong.
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When something last went wrong.
    raised_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The delivery's state when the problem was last announced, or dismissed.
    state text,
    -- The job that this state was about.
    job_id uuid,
    -- The cause that was announced. It never holds a value of a row.
    why text,
    -- The incidents that do not end before this problem does.
    incidents bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    -- When it was closed; null while it is open.
    closed_at timestamp with time zone,
    -- delivered, nothing_to_send, canceled or dismissed.
    closed_as text,
    -- The person who dismissed it.
    dismissed_by text,
    -- That person's reason.
    dismissed_because text,
    -- Only owed rows have raised it, so it says nothing new about the file, and ends no dismissal.
    is_about_rows boolean DEFAULT false NOT NULL,
    CONSTRAINT ck_problems_closed CHECK (((closed_at IS NULL) = (closed_as IS NULL))),
    CONSTRAINT ck_problems_dismissed CHECK ((num_nonnulls(dismissed_by, dismissed_because) =
CASE
    WHEN (closed_as = 'dismissed'::text) THEN 2
    ELSE 0
END)),
    CONSTRAINT ck_problems_subject CHECK (((delivery_key IS NOT NULL) OR (num_nonnulls(due_at, counts_from, counts_until) = 3)))
);
ALTER TABLE problems ADD CONSTRAINT problems_pkey PRIMARY KEY (id);
CREATE INDEX ix_problems_incidents ON problems USING gin (incidents);
CREATE INDEX ix_problems_key ON problems USING btree (tenant_id, delivery_key, opened_at);
CREATE INDEX ix_problems_missing ON problems USING btree (tenant_id, due_at) WHERE (delivery_key IS NULL);
CREATE UNIQUE INDEX uq_problems_open ON problems USING btree (tenant_id, delivery_key) WHERE (closed_at IS NULL);
GRANT SELECT ON problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Whether the queries of a destination can run, as their databases said after its latest change.
CREATE TABLE query_checks (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The version that was checked. The row counts only while that is in force.
    digest text NOT NULL,
    -- Why a query cannot run. Null once all of them could.
    fault text,
    -- False if the fault is only that a database could not be asked.
    is_certain boolean NOT NULL
);
ALTER TABLE query_checks ADD CONSTRAINT query_checks_pkey PRIMARY KEY (destination_id);
ALTER TABLE query_checks ADD CONSTRAINT query_checks_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON query_checks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The words by which a partner can name a job that has passed cutoff 2. Only destinations with answers or
-- acknowledgments have them.
CREATE TABLE quotes (
    -- The job.
    job_id uuid NOT NULL,
    -- key, name, stem, serial or reference.
    kind text NOT NULL,
    -- The word. A serial number has no leading zeros.
    quote text NOT NULL,
    -- The job's destination.
    destination_id uuid NOT NULL,
    -- When the job passed cutoff 2.
    authorized_at timestamp with time zone NOT NULL,
    CONSTRAINT ck_quotes_kind CHECK ((kind = ANY (ARRAY['key'::text, 'name'::text, 'stem'::text, 'serial'::text, 'reference'::text])))
);
ALTER TABLE quotes ADD CONSTRAINT quotes_pkey PRIMARY KEY (job_id, kind, quote);
CREATE INDEX ix_quotes_recent ON quotes USING btree (destination_id, authorized_at) WHERE (kind = 'key'::text);
CREATE INDEX ix_quotes_word ON quotes USING btree (destination_id, quote, authorized_at);
ALTER TABLE quotes ADD CONSTRAINT quotes_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON quotes TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The accepted losses whose publishes have all returned from the journals.
CREATE TABLE recovered_losses (
    -- The acceptance.
    loss_id bigint NOT NULL,
    -- The destinations whose records of rows go on once their answers are read, if each answer fits a delivery.
    awaits_answers uuid[] NOT NULL,
    -- Some record of rows has needed a person all the same.
    is_in_doubt boolean NOT NULL
);
ALTER TABLE recovered_losses ADD CONSTRAINT recovered_losses_pkey PRIMARY KEY (loss_id);
ALTER TABLE recovered_losses ADD CONSTRAINT recovered_losses_loss_id_fkey FOREIGN KEY (loss_id) REFERENCES accepted_losses(id);

-- The positions of schedules that are no longer in force, for the schedule that continues them.
CREATE TABLE removed_schedules (
    -- As in schedules.
    chain uuid NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- The name that it had last.
    name text NOT NULL,
    -- The definition that it had last.
    definition jsonb NOT NULL,
    -- As in schedules.
    since timestamp with time zone NOT NULL,
    -- Where its last period ended.
    last_occurrence timestamp with time zone,
    -- As in schedules.
    began_at timestamp with time zone NOT NULL,
    -- As in schedules.
    earliest_start timestamp with time zone,
    -- As in schedules.
    first_start timestamp with time zone,
    -- As in schedules.
    known_system bigint NOT NULL,
    -- As in schedules.
    known_timeline bigint NOT NULL,
    -- When it was removed.
    removed_at timestamp with time zone DEFAULT transaction_timestamp() NOT NULL,
    -- A person has stated that the time after its last period needs no file.
    closed boolean DEFAULT false NOT NULL
);
ALTER TABLE removed_schedules ADD CONSTRAINT removed_schedules_pkey PRIMARY KEY (chain);
CREATE INDEX ix_removed_schedules_destination ON removed_schedules USING btree (destination_id);
ALTER TABLE removed_schedules ADD CONSTRAINT removed_schedules_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON removed_schedules TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The values that an API has given for a job, such as its own id for the import.
CREATE TABLE reply_fields (
    -- The job.
    job_id uuid NOT NULL,
    -- The field's name in the manifest.
    name text NOT NULL,
    -- What the API has said.
    value text NOT NULL,
    -- If the host asks by this field: the destination and its address, at which no other job may have this value.
    id_at text
);
ALTER TABLE reply_fields ADD CONSTRAINT reply_fields_pkey PRIMARY KEY (job_id, name);
CREATE UNIQUE INDEX uq_reply_fields_id ON reply_fields USING btree (value, name, id_at);
ALTER TABLE reply_fields ADD CONSTRAINT reply_fields_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON reply_fields TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Restores that the database could not notice itself: declared by a person, or shown by a host's witness. Append-only.
CREATE TABLE restores (
    -- Their order.
    id bigint NOT NULL,
    -- Random, so that two restores of one backup begin different histories.
    mark bigint DEFAULT (uuid_hash_extended(gen_random_uuid(), (0)::bigint) & '9223372036854775807'::bigint) NOT NULL,
    -- What happened, or what was found.
    statement text NOT NULL,
    -- The person, or the login that brought the witness.
    declared_by text NOT NULL,
    -- When it was declared.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT ck_restores_words CHECK (((statement <> ''::text) AND (declared_by <> ''::text)))
);
ALTER TABLE restores ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE restores ADD CONSTRAINT restores_pkey PRIMARY KEY (id);
GRANT INSERT (statement, declared_by) ON restores TO waybill_corrector;
GRANT SELECT ON restores TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The disabled destinations that are retired, with what is needed to undo that. The audit says who retired each, when
-- and why.
CREATE TABLE retirements (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The chains in removed_schedules that the retirement has closed.
    chains uuid[] NOT NULL,
    -- The definitions of the schedules that the version in force has.
    schedules jsonb,
    -- The definition of the expected files that the version in force has.
    expected jsonb
);
ALTER TABLE retirements ADD CONSTRAINT retirements_pkey PRIMARY KEY (destination_id);
ALTER TABLE retirements ADD CONSTRAINT retirements_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON retirements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The row's position in it.
CREATE TABLE row_amounts (
    -- The batch.
    batch_id bigint NOT NULL,
    "position" integer NOT NULL,
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- The value of the column that the query names as its amount.
    amount numeric NOT NULL,
    -- Its currency. It is empty if the query names none.
    currency text NOT NULL
);
ALTER TABLE row_amounts ADD CONSTRAINT row_amounts_pkey PRIMARY KEY (batch_id, "position");
GRANT INSERT ON row_amounts TO waybill_worker;

-- The last balance of each destination.
CREATE TABLE row_balances (
    -- The destination.
    destination_id uuid NOT NULL,
    -- When a host runs the next balance, if the rules ask for one.
    due_at timestamp with time zone NOT NULL,
    -- The queries that were balanced last.
    query_digest text,
    -- When the last balance ended.
    ended_at timestamp with time zone,
    -- What it found. It has no key of a row.
    sentence text,
    -- It could not read the source to the end.
    has_failed boolean DEFAULT false NOT NULL
);
ALTER TABLE row_balances ADD CONSTRAINT row_balances_pkey PRIMARY KEY (destination_id);
ALTER TABLE row_balances ADD CONSTRAINT row_balances_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- The rows that one build has taken from one query, or that a person has skipped or released.
CREATE TABLE row_batches (
    -- A later batch of a record has a higher id, and newer versions of rows.
    id bigint NOT NULL,
    -- The record.
    record_id integer NOT NULL,
    -- file, skip, release or balance.
    kind text NOT NULL,
    -- The job that built the file.
    job_id uuid,
    -- The attempt in which it did so.
    attempt_id uuid,
    -- The person who skipped or released the rows.
    decided_by text,
    -- That person's reason.
    reason text,
    -- The rule under which the rows were taken.
    send text NOT NULL,
    -- For the replacement of a file that may have arrived: that file's batches. It takes their rows and no others.
    repeats bigint[],
    -- A moment before the query's snapshot.
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the last row was taken; null until then.
    built_at timestamp with time zone,
    -- A skip that is not finished by this time is undone.
    expires_at timestamp with time zone,
    -- A keyed digest of the query's parameters apart from the period. Each scope has its own :delivered_until.
    scope_digest bytea,
    -- The value of :delivered_until that the query got.
    since timestamp with time zone,
    -- The value that :delivered_until gets from this batch. It is null if rows up to that time may still be owed.
    covers_until timestamp with time zone,
    -- How many rows the query has returned.
    rows_read integer DEFAULT 0 NOT NULL,
    -- How many of them the batch has taken, or how many rows were released.
    rows_taken integer DEFAULT 0 NOT NULL,
    -- How many changed rows had to wait, because their older version is in an open batch.
    rows_deferred integer DEFAULT 0 NOT NULL,
    -- At the last review, it was not settled whether its rows have arrived.
    is_open boolean DEFAULT true NOT NULL,
    -- The positions of the rows that have arrived or still may. The other rows are returned, and go into the next file.
    held int4multirange DEFAULT '{[0,)}'::int4multirange NOT NULL,
    -- The value of held that row_entries.is_current reflects. No batch begins until the two are equal.
    applied int4multirange DEFAULT '{[0,)}'::int4multirange NOT NULL,
    -- When it last turned out that returned rows have arrived after all, or may have.
    revived_at timestamp with time zone,
    -- A later batch has taken or released one of its rows.
    was_passed boolean DEFAULT false NOT NULL,
    -- When it last gave up positions. Every batch that begins later can take their rows.
    returned_at timestamp with time zone,
    -- Its returned rows become debts. False under send = "all", and for what had ended before debts were stored.
    counts_debts boolean DEFAULT false NOT NULL,
    -- A debt may name it as its batch.
    has_debts boolean DEFAULT false NOT NULL,
    -- A person has said that its rows must not go into another file.
    holds_returned boolean DEFAULT false NOT NULL,
    -- It was offered every row that was due.
    is_whole boolean DEFAULT false NOT NULL,
    -- The value of :period_end, if the query uses it.
    period_end timestamp with time zone,
    -- The source had all changes up to this time.
    source_time timestamp with time zone,
    -- For a balance: how far it moved :delivered_until back.
    horizon timestamp with time zone,
    -- It takes at most this many rows.
    max_rows integer,
    -- The due rows that it left owed: those past max_rows, and bad or held ones.
    rows_left integer DEFAULT 0 NOT NULL,
    -- How many fewer rows the builder reported than it got. It is 0 again once a person has dealt with them.
    rows_dropped integer DEFAULT 0 NOT NULL,
    -- While its file waits: how many of its rows the latest build has been offered.
    rows_seen integer DEFAULT 0 NOT NULL,
    -- While its file waits: how many of its rows the latest whole build was not offered.
    rows_gone integer DEFAULT 0 NOT NULL,
    -- A reader of returns has found one of its rows.
    has_returns boolean DEFAULT false NOT NULL,
    CONSTRAINT ck_row_batches_kind CHECK (
CASE kind
    WHEN 'file'::text THEN ((num_nonnulls(job_id, attempt_id) = 2) AND (num_nonnulls(decided_by, reason) = 0))
    WHEN 'balance'::text THEN (num_nonnulls(job_id, attempt_id, decided_by, reason) = 0)
    ELSE ((kind = ANY (ARRAY['skip'::text, 'release'::text])) AND (num_nonnulls(job_id, attempt_id) = 0) AND (num_nonnulls(decided_by, reason) = 2))
END)
);
ALTER TABLE row_batches ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE row_batches ADD CONSTRAINT row_batches_pkey PRIMARY KEY (id);
CREATE INDEX ix_row_batches_built ON row_batches USING btree (record_id, COALESCE(built_at, 'infinity'::timestamp with time zone));
CREATE INDEX ix_row_batches_covers ON row_batches USING btree (record_id, scope_digest, covers_until) WHERE (covers_until IS NOT NULL);
CREATE INDEX ix_row_batches_debts ON row_batches USING btree (record_id) WHERE has_debts;
CREATE INDEX ix_row_batches_job ON row_batches USING btree (job_id) WHERE (job_id IS NOT NULL);
CREATE INDEX ix_row_batches_order ON row_batches USING btree (record_id, id);
CREATE INDEX ix_row_batches_returns ON row_batches USING btree (record_id) WHERE has_returns;
CREATE INDEX ix_row_batches_revived ON row_batches USING btree (record_id, revived_at) WHERE (revived_at IS NOT NULL);
CREATE INDEX ix_row_batches_skips ON row_batches USING btree (record_id, built_at) WHERE (kind = 'skip'::text);
CREATE INDEX ix_row_batches_unsettled ON row_batches USING btree (record_id) WHERE (is_open OR (held <> applied));
ALTER TABLE row_batches ADD CONSTRAINT row_batches_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
ALTER TABLE row_batches ADD CONSTRAINT row_batches_record_id_fkey FOREIGN KEY (record_id) REFERENCES row_records(id);
GRANT SELECT ON row_batches TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The row's position in that batch.
CREATE TABLE row_debts (
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- The batch that found the row first. The query reaches back as far as it did for that batch.
    batch_id bigint NOT NULL,
    -- The batches that owe the row. A range may also span batches of other records, which mean nothing here.
    owed_by int8multirange NOT NULL,
    -- The digest of the row's newest values.
    digest bigint,
    -- due: it goes into the next file. bad: the builder fails on it. held: a person holds it. late: only a balance
    -- finds it. unsure: it is late, and may have left.
    why text NOT NULL,
    -- The latest batch that was offered the row.
    seen_by bigint NOT NULL,
    -- Its batch left it for a later file, so a decision about the file of that batch is not about this row.
    is_surplus boolean DEFAULT false NOT NULL,
    -- A later build should have been offered the row, and was not.
    is_missing boolean DEFAULT false NOT NULL,
    -- The batch that has the row now. The debt ends when that has arrived.
    carried_by bigint,
    "position" integer,
    -- The row does not leave by itself.
    needs_person boolean GENERATED ALWAYS AS (((carried_by IS NULL) AND (is_missing OR (why <> 'due'::text)))) STORED NOT NULL,
    -- The values of the key, for a bad row and for one that a balance has found.
    words text[],
    -- For a bad row: the builder's message, which may quote values.
    cause text,
    CONSTRAINT ck_row_debts_why CHECK ((why = ANY (ARRAY['due'::text, 'bad'::text, 'held'::text, 'late'::text, 'unsure'::text])))
);
ALTER TABLE row_debts ADD CONSTRAINT row_debts_pkey PRIMARY KEY (key);
CREATE INDEX ix_row_debts_batch ON row_debts USING btree (batch_id, needs_person, upper(owed_by));
CREATE INDEX ix_row_debts_carrier ON row_debts USING btree (carried_by) WHERE (carried_by IS NOT NULL);

-- The row's place in the result of the query, from 0, counting the rows that were withheld.
CREATE TABLE row_entries (
    -- The digest of the row's key. Each record has its own secret, so no two records share one.
    key uuid NOT NULL,
    -- The digest of the row's values. It is null if a person has named the key of a row that the query did not return.
    digest bigint,
    -- The batch.
    batch_id bigint NOT NULL,
    "position" integer NOT NULL,
    -- This is the latest entry of its key that is neither returned nor released.
    is_current boolean DEFAULT true NOT NULL,
    -- The batch by which a person has let the row leave again.
    released_by bigint,
    CONSTRAINT ck_row_entries_released CHECK (((released_by IS NULL) OR (NOT is_current)))
);
CREATE INDEX ix_row_entries_batch ON row_entries USING btree (batch_id, (("position" >> 14)));
CREATE INDEX ix_row_entries_earlier ON row_entries USING btree (key, batch_id) WHERE (NOT is_current);
CREATE UNIQUE INDEX uq_row_entries_current ON row_entries USING btree (key) WHERE is_current;
GRANT SELECT ON row_entries TO waybill_api, waybill_worker;

-- Which rows are in a kept file. Every job that sends those bytes carries those rows.
CREATE TABLE row_files (
    -- The content of the kept file.
    upload_id uuid NOT NULL,
    -- A batch of the build that made it.
    batch_id bigint NOT NULL,
    -- The positions of the batch that are in this file. A file of a set may have some or none.
    positions int4multirange NOT NULL
);
ALTER TABLE row_files ADD CONSTRAINT row_files_pkey PRIMARY KEY (upload_id, batch_id);
CREATE INDEX ix_row_files_batch ON row_files USING btree (batch_id);
ALTER TABLE row_files ADD CONSTRAINT row_files_batch_id_fkey FOREIGN KEY (batch_id) REFERENCES row_batches(id);
ALTER TABLE row_files ADD CONSTRAINT row_files_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
GRANT INSERT (upload_id, batch_id, positions) ON row_files TO waybill_worker;
GRANT SELECT ON row_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The row's position in the batch.
CREATE TABLE row_labels (
    -- The batch.
    batch_id bigint NOT NULL,
    -- The first eight bytes of the SHA-256 of the file in which the row has this label.
    file bigint NOT NULL,
    -- The digest of the label, with the secret of the record.
    label uuid NOT NULL,
    "position" integer NOT NULL,
    -- Tells the files within an archive apart.
    member integer NOT NULL
);
ALTER TABLE row_labels ADD CONSTRAINT row_labels_pkey PRIMARY KEY (label, file, batch_id, "position", member);
CREATE INDEX ix_row_labels_row ON row_labels USING btree (batch_id, "position");
GRANT INSERT ON row_labels TO waybill_worker;

-- One record of rows for each query of a destination and each row_key that it has had.
CREATE TABLE row_records (
    -- The record's identity.
    id integer NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- The name of the query.
    query text NOT NULL,
    -- The columns that identify a row.
    row_key text[] NOT NULL,
    -- Which rows leave: once, changes or all.
    send text NOT NULL,
    -- The key of its digests. Only workers and the API can read it.
    secret bytea DEFAULT (uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())) NOT NULL,
    -- Since when the version in force lacks this query or row_key; null while it has them.
    retired_at timestamp with time zone,
    -- The destination has sent files whose rows were not recorded, and no person has confirmed the record since.
    lacks_earlier_files boolean NOT NULL,
    -- The database in which the record is known to be complete.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- The address at which its rows have arrived. Null until a host has reported one.
    receiver text,
    -- The databases that are known to hold its rows.
    sources text[] DEFAULT '{}'::text[] NOT NULL,
    -- The types of the key's columns, as far as they decide how a key is spelt.
    key_type text,
    -- What a person must answer before jobs go on: other_source, other_key_type, purged or takeover.
    question text,
    -- The new source, the new type, the digest of the new scope, or the id of the earlier destination.
    question_about text,
    -- For a record that a person's answer has set aside: the name of its query.
    former_query text,
    -- A purge has forgotten rows that were found up to this time.
    purged_until timestamp with time zone,
    -- The scopes that a person has allowed to begin in 1970 after a purge.
    scopes_past_purge bytea[] DEFAULT '{}'::bytea[] NOT NULL,
    -- A balance that reaches further back may meet rows that a restore or a new key has forgotten.
    checked_since timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    -- The last batch before the latest restore was confirmed.
    restored_after bigint,
    CONSTRAINT ck_row_records_send CHECK ((send = ANY (ARRAY['once'::text, 'changes'::text, 'all'::text])))
);
ALTER TABLE row_records ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE row_records ADD CONSTRAINT row_records_pkey PRIMARY KEY (id);
ALTER TABLE row_records ADD CONSTRAINT uq_row_records UNIQUE (destination_id, query, row_key);
ALTER TABLE row_records ADD CONSTRAINT row_records_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON row_records TO waybill_api, waybill_worker;
GRANT SELECT (id, destination_id, query, row_key, send, retired_at, lacks_earlier_files, known_system, known_timeline)
    ON row_records TO waybill_reader, waybill_reconciler, waybill_recovery;
GRANT SELECT (id, destination_id, query, row_key, send, secret, retired_at, lacks_earlier_files, known_system,
    known_timeline) ON row_records TO waybill_corrector;

-- The queries with which the job of a period, or its replacement, must be built.
CREATE TABLE scheduled_jobs (
    -- The job.
    job_id uuid NOT NULL,
    -- The schedule's destination. The row does not bind a job that a person moved to another one.
    destination_id uuid NOT NULL,
    -- The chain of its period; null if its schedule was removed before the upgrade.
    chain uuid,
    -- The parameters that the schedule gave the job. They stay allowed for it when the schedule changes or is removed.
    scope_keys text[] NOT NULL,
    -- As in destination_versions. After the upgrade it is null, and no host takes the job, until a host with
    -- revision_at_upgrade fills it in, or a person approves the queries.
    query_digest text,
    -- For a job that is older than this table, the revision that its destination had when the table was made.
    revision_at_upgrade integer
);
ALTER TABLE scheduled_jobs ADD CONSTRAINT scheduled_jobs_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_scheduled_jobs_unknown_query ON scheduled_jobs USING btree (destination_id) WHERE (query_digest IS NULL);
ALTER TABLE scheduled_jobs ADD CONSTRAINT scheduled_jobs_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE scheduled_jobs ADD CONSTRAINT scheduled_jobs_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON scheduled_jobs TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- How far each schedule in force has come.
CREATE TABLE schedules (
    -- The destination.
    destination_id uuid NOT NULL,
    -- As in destinations.toml.
    name text NOT NULL,
    -- As in the destination's rules.
    definition jsonb NOT NULL,
    -- When its times were last changed, or the time of a run that is left out. Nothing before it is due.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The last one that was dealt with, where the next period begins.
    last_occurrence timestamp with time zone,
    -- Set while the chain has a row in open_periods that nobody has closed.
    problem text,
    -- The database in which last_occurrence is known to be true.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- Identifies its chain of periods, whatever the schedule is called.
    chain uuid DEFAULT gen_random_uuid() NOT NULL,
    -- When the chain was begun. Its first period starts at the last scheduled time before this.
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The first period starts no earlier, because a person closed a former chain at this time.
    earliest_start timestamp with time zone,
    -- Where the chain's first period started. It is null before the first run, and -infinity if that run is not on
    -- record.
    first_start timestamp with time zone,
    -- When the chain last came back from removed_schedules. A rename does not count.
    returned_at timestamp with time zone,
    -- Says which run was last left out under the version in force, and why.
    left_out text,
    -- Set if the schedule's own times give several runs one name. It needs a person until another version is in force.
    repeated_clash text
);
ALTER TABLE schedules ADD CONSTRAINT schedules_chain_key UNIQUE (chain);
ALTER TABLE schedules ADD CONSTRAINT schedules_pkey PRIMARY KEY (destination_id, name);
CREATE TRIGGER doubt_open_periods AFTER UPDATE OF known_system, known_timeline ON schedules FOR EACH ROW WHEN ((((new.known_system <> old.known_system) OR (new.known_timeline <> old.known_timeline)) AND (old.known_system <> 0) AND (new.known_system <> 0))) EXECUTE FUNCTION doubt_open_periods();
ALTER TABLE schedules ADD CONSTRAINT schedules_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON schedules TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (since, last_occurrence, known_system, known_timeline) ON schedules TO waybill_api;

-- A destination's counter.
CREATE TABLE serial_numbers (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The number that was given last.
    last bigint,
    -- A person stated this one as the last; none up to it is given again.
    spent_through bigint,
    -- The database in which last is known to be true.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- It grows whenever numbers may come again for another reason than a new period.
    round integer DEFAULT 1 NOT NULL,
    -- The day of the first statement after the latest restore. Each period up to it needs its own.
    doubted_until date
);
ALTER TABLE serial_numbers ADD CONSTRAINT serial_numbers_pkey PRIMARY KEY (destination_id);
ALTER TABLE serial_numbers ADD CONSTRAINT serial_numbers_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON serial_numbers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The version of each destination that each host serves, or served when it stopped.
CREATE TABLE served_versions (
    -- The destination.
    destination_id uuid NOT NULL,
    -- As in hosts, where a host appears a moment later than here.
    host_id text NOT NULL,
    -- The version.
    digest text NOT NULL,
    -- Identifies the host's partners directory, so that a restarted host is known as the successor of the old process.
    directory text NOT NULL,
    -- Since when the host serves this version.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE served_versions ADD CONSTRAINT served_versions_pkey PRIMARY KEY (destination_id, host_id);
ALTER TABLE served_versions ADD CONSTRAINT served_versions_destination_id_digest_fkey FOREIGN KEY (destination_id, digest) REFERENCES destination_versions(destination_id, digest);
GRANT SELECT ON served_versions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Who has, or waits for, a session with a server whose sessions are limited.
CREATE TABLE session_slots (
    -- An attempt, a look or a check.
    holder uuid NOT NULL,
    -- Lower ones come first.
    turn bigint NOT NULL,
    -- Where the session goes.
    destination_id uuid NOT NULL,
    -- Its holder renews it; the slot of one that died becomes free.
    expires_at timestamp with time zone NOT NULL
);
ALTER TABLE session_slots ALTER COLUMN turn ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE session_slots ADD CONSTRAINT session_slots_pkey PRIMARY KEY (holder);
GRANT DELETE ON session_slots TO waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON session_slots TO waybill_reconciler, waybill_recovery, waybill_worker;

-- A job's latest export that the contract kept from leaving.
CREATE TABLE small_exports (
    -- The job.
    job_id uuid NOT NULL,
    -- Of the job's terms. An edit makes the row void.
    version integer NOT NULL,
    -- Rows, or bytes of a finished file. An approval covers no smaller export.
    size bigint NOT NULL,
    -- The job is to end without a file, and not to wait.
    skip boolean NOT NULL,
    -- For people.
    why text NOT NULL,
    -- Who let it leave. The audit has the reason.
    approved_by text
);
ALTER TABLE small_exports ADD CONSTRAINT small_exports_pkey PRIMARY KEY (job_id);
ALTER TABLE small_exports ADD CONSTRAINT small_exports_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, version, size, skip, why) ON small_exports TO waybill_worker;
GRANT SELECT ON small_exports TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (approved_by) ON small_exports TO waybill_api;
GRANT UPDATE (version, size, skip, why, approved_by) ON small_exports TO waybill_worker;

-- What the latest build of a destination noticed about its queries and their databases.
CREATE TABLE source_notes (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The name of the doctor's check.
    kind text NOT NULL,
    -- What the build noticed, in sentences.
    note text NOT NULL
);
ALTER TABLE source_notes ADD CONSTRAINT source_notes_pkey PRIMARY KEY (destination_id, kind);
ALTER TABLE source_notes ADD CONSTRAINT source_notes_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- Numbers of a period that are not given again, although no turn has them.
CREATE TABLE spent_serials (
    -- The destination.
    destination_id uuid NOT NULL,
    -- A day of the period.
    day date NOT NULL,
    -- As in turns.
    round integer NOT NULL,
    -- The highest such number.
    through bigint NOT NULL,
    -- A person has stated it since the latest restore.
    is_confirmed boolean NOT NULL
);
ALTER TABLE spent_serials ADD CONSTRAINT spent_serials_pkey PRIMARY KEY (destination_id, day);
ALTER TABLE spent_serials ADD CONSTRAINT spent_serials_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON spent_serials TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- A person's decision, made in advance, to replace unsent deliveries. Append-only: the newest of a destination is in
-- force.
CREATE TABLE standing_orders (
    -- The number by which replacements name it.
    id bigint NOT NULL,
    -- Whose jobs it is about.
    destination_id uuid NOT NULL,
    -- Most replacements of one delivery by standing orders. 0 withdraws the order before.
    times integer NOT NULL,
    -- Why, in the person's words.
    reason text NOT NULL,
    -- The person, in whose name the replacements are created.
    ordered_by text NOT NULL,
    -- It covers jobs that fail after this.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The database in which the order was given. In another, the order may have been carried out or withdrawn already.
    known_system bigint DEFAULT (database_history()).system NOT NULL,
    -- The timeline of that database.
    known_timeline bigint DEFAULT (database_history()).timeline NOT NULL,
    CONSTRAINT standing_orders_ordered_by_check CHECK ((ordered_by <> ''::text)),
    CONSTRAINT standing_orders_reason_check CHECK ((reason <> ''::text)),
    CONSTRAINT standing_orders_times_check CHECK (((times >= 0) AND (times <= 10)))
);
ALTER TABLE standing_orders ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE standing_orders ADD CONSTRAINT standing_orders_pkey PRIMARY KEY (id);
ALTER TABLE standing_orders ADD CONSTRAINT standing_orders_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT INSERT (destination_id, times, reason, ordered_by) ON standing_orders TO waybill_api;
GRANT SELECT ON standing_orders TO waybill_api, waybill_corrector, waybill_reader;

-- Only a destination's latest turn can hold others up.
CREATE TABLE turns (
    -- Stands for the key.
    original_job_id uuid NOT NULL,
    "position" bigint NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- Null without serial numbers, once it was given back, and if its period had none left.
    serial bigint,
    -- Who let later jobs pass, and so barred a replacement. The audit has the reason.
    released_by text,
    -- The round of the counter to which the number belongs.
    round integer DEFAULT 1 NOT NULL,
    -- The date that the file's name shows, where the counter has `reset`.
    day date,
    -- The date that {date} shows for the delivery. Null without a serial number.
    counted_on date,
    -- The number of its first data file among the destination's data files of that date, from 1.
    day_serial bigint,
    -- The rows in the destination's earlier numbered deliveries.
    rows_before bigint
);
ALTER TABLE turns ALTER COLUMN "position" ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE turns ADD CONSTRAINT turns_pkey PRIMARY KEY (original_job_id);
CREATE INDEX ix_turns_latest ON turns USING btree (destination_id, "position");
CREATE INDEX ix_turns_of_date ON turns USING btree (destination_id, counted_on, "position") WHERE (counted_on IS NOT NULL);
CREATE UNIQUE INDEX uq_turns_serial ON turns USING btree (destination_id, round, serial) WHERE (day IS NULL);
CREATE UNIQUE INDEX uq_turns_serial_of_day ON turns USING btree (destination_id, day, round, serial) WHERE (day IS NOT NULL);
ALTER TABLE turns ADD CONSTRAINT turns_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE turns ADD CONSTRAINT turns_original_job_id_fkey FOREIGN KEY (original_job_id) REFERENCES export_jobs(id);
GRANT SELECT ON turns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The content of uploads and kept files. Only workers and the API can read it.
CREATE TABLE upload_chunks (
    -- The upload.
    upload_id uuid NOT NULL,
    -- From 0.
    number integer NOT NULL,
    -- At most 4 MiB.
    content bytea NOT NULL,
    -- The content is one Zstandard frame.
    is_compressed boolean DEFAULT false NOT NULL
);
ALTER TABLE ONLY upload_chunks ALTER COLUMN content SET STORAGE EXTERNAL;
ALTER TABLE upload_chunks ADD CONSTRAINT upload_chunks_pkey PRIMARY KEY (upload_id, number);
ALTER TABLE upload_chunks ADD CONSTRAINT upload_chunks_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
GRANT INSERT (upload_id, number, content, is_compressed) ON upload_chunks TO waybill_api, waybill_corrector,
    waybill_worker;
GRANT SELECT ON upload_chunks TO waybill_api, waybill_worker;
GRANT SELECT (upload_id) ON upload_chunks TO waybill_corrector;

-- A file that is or was kept for a delivery key. The row outlives the content.
CREATE TABLE uploads (
    -- Also the folder of its chunks in a bucket.
    id uuid NOT NULL,
    -- Its chunks are in the configured bucket, and not in upload_chunks.
    in_bucket boolean NOT NULL,
    -- How many may exist. It is raised before a chunk is written.
    chunks integer DEFAULT 0 NOT NULL,
    -- Set once all chunks are durable.
    bytes bigint,
    -- Of the whole file; set with bytes.
    sha256 bytea,
    -- When to ask again whether it is needed. Null once its content is gone.
    review_at timestamp with time zone,
    -- Since when no job may rely on it.
    removed_at timestamp with time zone,
    -- The name that an uploaded file had at its sender, without folders.
    name text,
    -- That name without differences of case.
    folded_name text,
    -- Just before its job was created. A search for a name that is used often reads only the newest.
    named_at timestamp with time zone
);
ALTER TABLE uploads ADD CONSTRAINT uploads_pkey PRIMARY KEY (id);
CREATE INDEX ix_uploads_name ON uploads USING btree (folded_name, named_at) WHERE (folded_name IS NOT NULL);
CREATE INDEX ix_uploads_review ON uploads USING btree (review_at) WHERE (review_at IS NOT NULL);
CREATE TRIGGER erase_answer_words AFTER UPDATE OF removed_at ON uploads FOR EACH ROW WHEN (((old.removed_at IS NULL) AND (new.removed_at IS NOT NULL))) EXECUTE FUNCTION erase_answer_words();
GRANT INSERT (id, in_bucket, review_at) ON uploads TO waybill_api, waybill_corrector, waybill_worker;
GRANT SELECT ON uploads TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_corrector, waybill_worker;
GRANT UPDATE (chunks, bytes, sha256, review_at, name, folded_name, named_at) ON uploads TO waybill_api;

-- The queue of the PostgreSQL broker. A row is a hint; settling deletes it.
CREATE TABLE wakeups (
    -- The outbox row's id; a second publish of the same id changes nothing.
    message_id uuid NOT NULL,
    -- The job to look at.
    job_id uuid NOT NULL,
    -- The job's destination when it was published; a host receives only what it can serve.
    destination_id uuid NOT NULL,
    -- Higher is received earlier.
    priority smallint DEFAULT 0 NOT NULL,
    -- Not received before this time.
    ready_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The worker that received it, for people.
    taken_by text,
    -- New for each receipt; settling and handing back ask for it.
    taken_token uuid,
    -- When it is received again if it was not settled.
    taken_until timestamp with time zone,
    -- How often it was received.
    deliveries integer DEFAULT 0 NOT NULL,
    CONSTRAINT ck_wakeups_deliveries CHECK ((deliveries >= 0)),
    CONSTRAINT ck_wakeups_taken CHECK ((num_nonnulls(taken_by, taken_token, taken_until) = ANY (ARRAY[0, 3])))
);
ALTER TABLE wakeups ADD CONSTRAINT wakeups_pkey PRIMARY KEY (message_id);
CREATE INDEX ix_wakeups_job ON wakeups USING btree (job_id);
CREATE INDEX ix_wakeups_ready ON wakeups USING btree (destination_id, priority DESC, ready_at);
GRANT DELETE ON wakeups TO waybill_dispatcher, waybill_worker;
GRANT INSERT (message_id, job_id, destination_id, priority, ready_at) ON wakeups TO waybill_dispatcher;
GRANT SELECT ON wakeups TO waybill_dispatcher, waybill_reader, waybill_recovery, waybill_worker;
GRANT UPDATE (ready_at, taken_by, taken_token, taken_until, deliveries) ON wakeups TO waybill_worker;

-- Which events are kept for which receiver, also while no host runs. Addresses and secrets stay in the hosts'
-- configuration.
CREATE TABLE webhooks (
    -- As in the configuration.
    name text NOT NULL,
    -- The types of events that it gets.
    types text[] NOT NULL,
    -- Only this tenant's; null: all.
    tenant_id uuid,
    -- webhook, or notify for mail and chat. With a colon and the name, it is the channel of the outbox.
    kind text DEFAULT 'webhook'::text NOT NULL,
    -- The recipients for whom the mail server refused the latest message, each with its reply.
    refused_recipients jsonb DEFAULT '{}'::jsonb NOT NULL,
    CONSTRAINT ck_webhooks_kind CHECK ((kind = ANY (ARRAY['webhook'::text, 'notify'::text])))
);
ALTER TABLE webhooks ADD CONSTRAINT webhooks_pkey PRIMARY KEY (name);
CREATE TRIGGER tell_open_incidents AFTER INSERT OR UPDATE ON webhooks FOR EACH ROW WHEN (((new.kind = 'notify'::text) AND (new.types <> '{}'::text[]))) EXECUTE FUNCTION tell_open_incidents();
GRANT INSERT (name, types, tenant_id, kind) ON webhooks TO waybill_dispatcher;
GRANT SELECT ON webhooks TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT UPDATE (types, tenant_id, kind, refused_recipients) ON webhooks TO waybill_dispatcher;

-- Requests to the API that need a bundle or a partner's secrets, on their way to a worker and back. A row is deleted
-- when its answer is read.
CREATE UNLOGGED TABLE worker_requests (
    -- Chosen by the host that asks.
    id uuid NOT NULL,
    -- The operation, its input and its caller.
    request jsonb NOT NULL,
    -- The name or id of the destination; a worker that serves it comes first.
    subject text,
    -- When it was asked.
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- A worker has begun.
    taken boolean DEFAULT false NOT NULL,
    -- The worker's answer or refusal.
    answer jsonb
);
ALTER TABLE worker_requests ADD CONSTRAINT worker_requests_pkey PRIMARY KEY (id);
GRANT DELETE ON worker_requests TO waybill_api, waybill_worker;
GRANT INSERT (id, request, subject) ON worker_requests TO waybill_api;
GRANT SELECT ON worker_requests TO waybill_api, waybill_worker;
GRANT UPDATE (taken, answer) ON worker_requests TO waybill_worker;

-- Answers that need a person, folders whose answers cannot be fetched, and for a week the delivered files on which the
-- partner has not decided within a reader's period.
CREATE VIEW answer_troubles AS
 SELECT 'answer_needs_person'::text AS kind,
    answers.destination_id,
    NULL::uuid AS job_id,
    answers.name AS subject,
    answers.id AS answer_id
   FROM answers
  WHERE answers.needs_person
UNION ALL
 SELECT 'answers_not_fetched'::text AS kind,
    answer_folders.destination_id,
    NULL::uuid AS job_id,
    answer_folders.problem AS subject,
    NULL::uuid AS answer_id
   FROM (answer_folders
     JOIN destinations ON ((destinations.id = answer_folders.destination_id)))
  WHERE ((answer_folders.problem IS NOT NULL) AND (destinations.rules ? 'answers'::text))
UNION ALL
 SELECT 'answer_overdue'::text AS kind,
    overdue.destination_id,
    overdue.job_id,
    ( SELECT export_jobs.delivery_key
           FROM export_jobs
          WHERE (export_jobs.id = overdue.job_id)) AS subject,
    NULL::uuid AS answer_id
   FROM ( SELECT DISTINCT destinations.id AS destination_id,
            answer_waits.job AS job_id
           FROM destinations,
            LATERAL answer_waits(destinations.id, NULL::uuid, (statement_timestamp() - '7 days'::interval), statement_timestamp()) answer_waits(job, sent_at, period, began_at, is_silent, silent_for, lacks_answer)
          WHERE ((destinations.rules ? 'answers'::text) AND answer_waits.lacks_answer AND (answer_waits.sent_at >= answer_waits.began_at))
         OFFSET 0) overdue
  WHERE (( SELECT export_jobs.status
           FROM export_jobs
          WHERE (export_jobs.id = overdue.job_id)) = 'Completed'::text);
GRANT SELECT ON answer_troubles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Standing orders that must be given again after a restore, files that block a destination until they are adopted or
-- removed, and records of rows that a person must confirm. Its columns are those of the view concerns.
CREATE VIEW awaited_statements AS
 SELECT 'standing_order_held'::text AS kind,
    destinations.id AS destination_id,
    NULL::uuid AS job_id,
    'standing order'::text AS subject
   FROM destinations
  WHERE ((destinations.id IN ( SELECT standing_orders.destination_id
           FROM standing_orders)) AND standing_order_is_held(destinations.id))
UNION ALL
 SELECT 'unknown_file'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    file.name AS subject
   FROM ((destinations destination
     JOIN export_jobs job ON (((job.destination_id = destination.id) AND (job.status = 'Failed'::text) AND (job.failure_reason = 'FinalNameOccupied'::text))))
     CROSS JOIN LATERAL blocking_file(job.*) file(name, bytes, sha256, seen_at, adopted_by, overtaken))
  WHERE (((destination.contract ->> 'overwrites_last'::text) IS NOT NULL) AND (file.adopted_by IS NULL) AND (NOT file.overtaken))
UNION ALL
 SELECT 'rows_held'::text AS kind,
    keyed.destination_id,
    NULL::uuid AS job_id,
        CASE why.why
            WHEN 'restored'::text THEN 'rows that left after the backup'::text
            ELSE 'rows that left before the row_key'::text
        END AS subject
   FROM ( SELECT DISTINCT row_records.destination_id
           FROM row_records
          WHERE (row_records.retired_at IS NULL)) keyed,
    LATERAL why_rows_wait(keyed.destination_id) why(why)
  WHERE ((why.why = ANY (ARRAY['restored'::text, 'earlier_files'::text])) AND ((why.why = 'restored'::text) OR ( SELECT destinations.enabled
           FROM destinations
          WHERE (destinations.id = keyed.destination_id))));
GRANT SELECT ON awaited_statements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What waits for people, with unknown outcomes and broken destinations.
CREATE VIEW concerns AS
 SELECT waiting_for_people.kind,
    waiting_for_people.destination_id,
    waiting_for_people.job_id,
    waiting_for_people.subject
   FROM waiting_for_people
UNION ALL
 SELECT 'unknown_outcomes'::text AS kind,
    export_jobs.destination_id,
    export_jobs.id AS job_id,
    export_jobs.delivery_key AS subject
   FROM export_jobs
  WHERE (export_jobs.status = 'OutcomeUnknown'::text)
UNION ALL
 SELECT 'needs_attention'::text AS kind,
    destinations.id AS destination_id,
    NULL::uuid AS job_id,
    destinations.name AS subject
   FROM destinations
  WHERE (destinations.enabled AND (destinations.attention_since IS NOT NULL));
GRANT SELECT ON concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Counters with few numbers left, in all or in the present period.
CREATE VIEW counters_running_out AS
 SELECT destinations.id AS destination_id,
    most.most,
    remaining.remaining
   FROM (destinations
     JOIN serial_numbers ON ((serial_numbers.destination_id = destinations.id))),
    LATERAL serial_limit(destinations.rules, destinations.manifest) most(most),
    LATERAL next_serial(destinations.id, serial_day(destinations.rules, clock_timestamp())) next(in_round, number, previous),
    LATERAL GREATEST(((most.most - next.number) + 1), (0)::bigint) remaining(remaining),
    LATERAL ceil(((((most.most - ((destinations.rules #>> '{serial,first}'::text[]))::bigint) + 1))::numeric / 10.0)) tenth(tenth)
  WHERE (destinations.enabled AND (destinations.rules ? 'serial'::text) AND (most.most IS NOT NULL) AND
        CASE
            WHEN ((destinations.rules -> 'counting'::text) ? 'reset'::text) THEN ((remaining.remaining)::numeric <= tenth.tenth)
            WHEN (destinations.rules ? 'counting'::text) THEN false
            ELSE (((remaining.remaining)::numeric <= GREATEST(LEAST(tenth.tenth, (100)::numeric), (0)::numeric)) OR (time_in_names(( SELECT turns.original_job_id
               FROM turns
              WHERE ((turns.destination_id = destinations.id) AND (turns.day IS NULL) AND (turns.round = next.in_round) AND (turns.serial = (next.number - remaining.remaining))))) > (clock_timestamp() - '30 days'::interval)))
        END);
GRANT SELECT ON counters_running_out TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Each limit that applies to a destination, with the destinations that count against it.
CREATE VIEW destination_limits AS
 SELECT own.id AS destination_id,
    ARRAY[own.id] AS members,
    ((own.rules ->> 'sessions'::text))::bigint AS sessions,
    (own.rules -> 'rate'::text) AS rate
   FROM destinations own
  WHERE (own.rules ?| '{sessions,rate}'::text[])
UNION ALL
 SELECT own.id AS destination_id,
    ARRAY( SELECT destinations.id
           FROM destinations
          WHERE (lower(destinations.endpoint) = lower(own.endpoint))) AS members,
        CASE
            WHEN (ruling.one_session_until > statement_timestamp()) THEN (1)::bigint
            ELSE ((ruling.rules ->> 'endpoint_sessions'::text))::bigint
        END AS sessions,
    (ruling.rules -> 'endpoint_rate'::text) AS rate
   FROM (destinations own
     JOIN destinations ruling ON ((lower(ruling.endpoint) = lower(own.endpoint))))
  WHERE ((ruling.rules ?| '{endpoint_sessions,endpoint_rate}'::text[]) OR (ruling.one_session_until > statement_timestamp()));
GRANT SELECT ON destination_limits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The events as their readers get them, with the names that destination and file have now.
CREATE VIEW event_data AS
 SELECT event.id,
    event."position",
    event.tenant_id,
    event.type,
    event.recorded_at,
    (
        CASE
            WHEN caller_is_0_3_0() THEN (regexp_replace(replace((event.detail)::text, '"state": "rows_owed"'::text, '"state": "failed"'::text), '"(state|outcome)": "rows_settled"'::text, '"\1": "dismissed"'::text, 'g'::text))::jsonb
            ELSE event.detail
        END || jsonb_build_object('tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id, 'destination_name', ( SELECT destinations.name
           FROM destinations
          WHERE (destinations.id = event.destination_id)), 'file', ( SELECT export_jobs.expected_file_name
           FROM export_jobs
          WHERE (export_jobs.id = event.job_id)))) AS data
   FROM events event;
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;

-- The first job of each line, once it has waited an hour for the partner to take our previous file.
CREATE VIEW long_name_waits AS
 SELECT 'name_taken'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    owed_key(job.*) AS subject,
    (wait.file ->> 'why'::text) AS why
   FROM ((name_waits wait
     JOIN export_jobs job ON ((job.id = wait.job_id)))
     JOIN destinations ON ((destinations.id = job.destination_id)))
  WHERE ((job.status = 'Queued'::text) AND destinations.enabled AND (wait.file IS NOT NULL) AND (wait.attempt_count = job.attempt_count) AND (wait.since < (clock_timestamp() - '01:00:00'::interval)) AND (job_ahead_for_name(job.*, wait.name) IS NULL));
GRANT SELECT ON long_name_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Everything that needs a person, apart from the problems of single files.
CREATE VIEW open_concerns AS
 SELECT concern.kind,
    concern.destination_id,
    concern.job_id,
    concern.subject,
    ( SELECT destinations.attention_why
           FROM destinations
          WHERE ((destinations.id = concern.destination_id) AND (concern.kind = 'needs_attention'::text))) AS why,
    NULL::uuid AS answer_id
   FROM ( SELECT concerns.kind,
            concerns.destination_id,
            concerns.job_id,
            concerns.subject
           FROM concerns
        UNION ALL
         SELECT awaited_statements.kind,
            awaited_statements.destination_id,
            awaited_statements.job_id,
            awaited_statements.subject
           FROM awaited_statements
        UNION ALL
         SELECT unclear_answers.kind,
            unclear_answers.destination_id,
            unclear_answers.job_id,
            unclear_answers.subject
           FROM unclear_answers) concern
  WHERE (((concern.kind <> 'order_blocked'::text) OR (NOT (EXISTS ( SELECT
           FROM export_jobs job,
            LATERAL standing_order_outlook(job.*) outlook(standing_order, verdict)
          WHERE ((job.id = concern.job_id) AND (outlook.verdict = 'due'::text)))))) AND (NOT ((concern.kind = ANY (ARRAY['order_blocked'::text, 'serial_held'::text, 'standing_order_held'::text, 'rows_held'::text, 'unknown_file'::text])) AND is_retired(concern.destination_id))))
UNION ALL
 SELECT 'needs_attention'::text AS kind,
    destinations.id AS destination_id,
    NULL::uuid AS job_id,
    destinations.name AS subject,
    recovery.why,
    NULL::uuid AS answer_id
   FROM destinations,
    LATERAL ( SELECT disabled_by_recovery(destinations.id) AS disabled_by_recovery
          WHERE (NOT destinations.enabled)) recovery(why)
  WHERE ((NOT destinations.enabled) AND (recovery.why IS NOT NULL))
UNION ALL
 SELECT 'retired_owes'::text AS kind,
    retirement_concerns.destination AS destination_id,
    NULL::uuid AS job_id,
    retirement_concerns.subject,
    retirement_concerns.why,
    NULL::uuid AS answer_id
   FROM retirement_concerns() retirement_concerns(destination, subject, why)
UNION ALL
 SELECT 'schedule_stuck'::text AS kind,
    schedules.destination_id,
    NULL::uuid AS job_id,
    schedules.name AS subject,
    schedules.repeated_clash AS why,
    NULL::uuid AS answer_id
   FROM schedules
  WHERE (schedules.repeated_clash IS NOT NULL)
UNION ALL
 SELECT long_name_waits.kind,
    long_name_waits.destination_id,
    long_name_waits.job_id,
    long_name_waits.subject,
    long_name_waits.why,
    NULL::uuid AS answer_id
   FROM long_name_waits
UNION ALL
 SELECT answer_troubles.kind,
    answer_troubles.destination_id,
    answer_troubles.job_id,
    answer_troubles.subject,
    ( SELECT COALESCE(answers.problem, (('it has '::text || answers.notices) ||
                CASE
                    WHEN (EXISTS ( SELECT
                       FROM answer_parts part
                      WHERE ((part.answer_id = answers.id) AND (part.job_id IS NULL)))) THEN ', and a part that is tied to no job and may be a refusal'::text
                    ELSE ''::text
                END)) AS "coalesce"
           FROM answers
          WHERE (answers.id = answer_troubles.answer_id)) AS why,
    answer_troubles.answer_id
   FROM answer_troubles
  WHERE ((answer_troubles.kind <> 'answers_not_fetched'::text) OR (NOT is_retired(answer_troubles.destination_id)) OR ((awaited_answers(answer_troubles.destination_id)).files > 0))
UNION ALL
 SELECT row_findings.kind,
    row_findings.destination AS destination_id,
    NULL::uuid AS job_id,
    row_findings.subject,
    row_findings.why,
    NULL::uuid AS answer_id
   FROM row_findings() row_findings(kind, destination, subject, why, is_concern)
  WHERE row_findings.is_concern;
GRANT SELECT ON open_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The open problems, with the present state of each. One that does not need a person is about to be closed, or awaits a
-- standing order.
CREATE VIEW open_problems AS
 SELECT problem.id,
    problem.tenant_id,
    COALESCE(job.destination_id, problem.destination_id) AS destination_id,
    problem.delivery_key,
    job.id AS job_id,
    job.expected_file_name AS file,
    problem.due_at,
    problem.opened_at,
    problem.raised_at,
    COALESCE(now.state, 'missing'::text) AS state,
    COALESCE(now.is_late, false) AS is_late,
    (COALESCE(now.state, 'missing'::text) = ANY (ARRAY['contradicted'::text, 'rows_refused'::text, 'rows_owed'::text, 'unknown'::text, 'failed'::text, 'rejected'::text, 'replacing'::text, 'overdue'::text, 'missing'::text])) AS needs_person,
    COALESCE(((problem.state = COALESCE(now.state, 'missing'::text)) AND (NOT (problem.job_id IS DISTINCT FROM job.id))), false) AS is_announced
   FROM ((problems problem
     CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) now(state, job, is_late))
     LEFT JOIN export_jobs job ON ((job.id = now.job)))
  WHERE (problem.closed_at IS NULL);
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Files that fit the pattern of the partner's answers and count for no delivery, each once, with the newest job whose
-- latest look saw it. A file leaves the view when the looks no longer find it, or a week after the last look.
CREATE VIEW unclear_answers AS
 SELECT DISTINCT ON (look.destination_id, subject.value) 'unclear_answer'::text AS kind,
    look.destination_id,
    look.job_id,
    subject.value AS subject
   FROM looks look,
    LATERAL jsonb_array_elements_text((look.last_found -> 'not_understood'::text)) subject(value)
  WHERE ((look.last_found ? 'not_understood'::text) AND ((look.ended_at IS NULL) OR (look.ended_at > (statement_timestamp() - '7 days'::interval))))
  ORDER BY look.destination_id, subject.value, look.job_id DESC;
GRANT SELECT ON unclear_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The delivered jobs whose import may have failed: the API's result is missing or unreadable, and no person has said
-- what it is.
CREATE VIEW unread_results AS
 SELECT answer.id AS answer_id,
    answer.about_job AS job_id,
    COALESCE(( SELECT export_jobs.piece_of
           FROM export_jobs
          WHERE (export_jobs.id = job.replaces_job_id)), job.piece_of) AS run_id
   FROM answers answer,
    LATERAL ( SELECT export_jobs.id,
            export_jobs.replaces_job_id,
            export_jobs.piece_of
           FROM export_jobs
          WHERE ((export_jobs.id = answer.about_job) AND (export_jobs.status = 'Completed'::text))
         OFFSET 0) job
  WHERE (answer.needs_person AND (answer.outcome = 'unreadable'::text) AND (answer.about_job IS NOT NULL) AND (NOT (EXISTS ( SELECT
           FROM answer_parts
          WHERE ((answer_parts.job_id = job.id) AND (answer_parts.tied_by = 'person'::text) AND (answer_parts.file_result IS NOT NULL))
         OFFSET 0))));
GRANT SELECT ON unread_results TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- What does not go on until a person acts.
CREATE VIEW waiting_for_people AS
 SELECT 'small_export'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    job.delivery_key AS subject
   FROM (small_exports small
     JOIN export_jobs job ON (((job.id = small.job_id) AND (job.version = small.version))))
  WHERE ((job.status = 'Queued'::text) AND (NOT small.skip) AND (small.approved_by IS NULL))
UNION ALL
 SELECT 'order_blocked'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    job.delivery_key AS subject
   FROM export_jobs job
  WHERE ((job.id = ANY (ARRAY( SELECT turn_holder(destinations.id) AS turn_holder
           FROM destinations
          WHERE (destinations.rules ? 'in_order'::text)))) AND (job.status <> ALL (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text])))
UNION ALL
 SELECT 'serial_held'::text AS kind,
    serial_numbers.destination_id,
    NULL::uuid AS job_id,
    'serial numbers'::text AS subject
   FROM serial_numbers
  WHERE serial_is_held(serial_numbers.destination_id)
UNION ALL
 SELECT 'schedule_stuck'::text AS kind,
    schedules.destination_id,
    NULL::uuid AS job_id,
    schedules.name AS subject
   FROM schedules,
    database_history() here(system, timeline)
  WHERE ((schedules.problem IS NOT NULL) OR
        CASE
            WHEN ((schedules.known_system <> here.system) OR (schedules.known_timeline <> here.timeline)) THEN (NOT history_is_known(NULL::uuid, schedules.known_system, schedules.known_timeline, true))
            ELSE NULL::boolean
        END)
UNION ALL
 SELECT 'approval'::text AS kind,
    job.destination_id,
    job.id AS job_id,
    job.delivery_key AS subject
   FROM (export_jobs job
     JOIN kept_files kept ON ((kept.job_id = job.id)))
  WHERE ((job.status = 'Queued'::text) AND ((job.member_of IS NULL) OR (job.replaces_job_id IS NOT NULL)) AND awaits_approval(kept.*));
GRANT SELECT ON waiting_for_people TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- One statement of an answer, as a host reports it to store_findings.
CREATE TYPE finding AS (
	number integer,
	quote text,
	quoted_as text,
	subject text,
	digest uuid,
	words text[],
	counted bigint,
	result text,
	code text,
	reason text,
	is_notice boolean
);

CREATE FUNCTION public.abandon_skip(named bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches SET expires_at = '-infinity' WHERE id = named AND kind = 'skip' AND built_at IS NULL;
    PERFORM review_row_batch(named, true) WHERE FOUND;
END $$;
COMMENT ON FUNCTION abandon_skip(named bigint) IS 'Undoes a skip that has failed, without waiting until it expires.';


SET default_tablespace = '';

SET default_table_access_method = heap;
REVOKE ALL ON FUNCTION abandon_skip(named bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION abandon_skip TO waybill_worker;

-- Records that a batch has found these rows, unless they are owed already.
CREATE FUNCTION public.add_debts(batch public.row_batches, keys uuid[], digests bigint[], reason text, surplus boolean DEFAULT false) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    INSERT INTO row_debts (key, batch_id, owed_by, digest, why, seen_by, is_surplus)
    SELECT key, batch.id, span, digest, reason, batch.id, surplus FROM unnest(keys, digests) AS one (key, digest) ON CONFLICT DO NOTHING;
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND NOT has_debts AND FOUND;
END $$;
REVOKE ALL ON FUNCTION add_debts(batch row_batches, keys uuid[], digests bigint[], reason text, surplus boolean) FROM PUBLIC;

-- Writes the quotes of a destination's latest thousand jobs, whose answers may still come.
CREATE FUNCTION public.add_earlier_quotes(destination uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM public.add_quotes(job)
    FROM (SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION add_earlier_quotes(destination uuid) FROM PUBLIC;

-- Does store_findings for findings in JSON, as hosts of 0.3.0 send them.
CREATE FUNCTION public.add_findings(of_answer uuid, token uuid, findings jsonb) RETURNS boolean
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT store_findings(of_answer, token, ARRAY(SELECT one FROM jsonb_populate_recordset(NULL::finding, findings) AS one))
$$;
REVOKE ALL ON FUNCTION add_findings(of_answer uuid, token uuid, findings jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION add_findings TO waybill_worker;

-- Creates the job that sends one file of a set.
CREATE FUNCTION public.add_member(own public.export_jobs, of_set uuid, place integer, resent uuid) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
DECLARE
    member uuid := gen_random_uuid();
    -- No key that a person gives has a slash.
    key text := own.delivery_key || '/' || place;
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, partner_key, position_in_set, resend_reason)
    SELECT tenant_id, key, member, CASE WHEN own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL THEN not_after END,
           coalesce(partner_key, delivery_key), place, resend_reason
    FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
                             known_system, known_timeline, trace_parent, member_of, resends)
    SELECT member, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, key, own.created_by, clock_timestamp(),
           system, timeline, own.trace_parent, of_set, resent
    FROM database_history();
    PERFORM wake_job(member);
    RETURN member;
END $$;
REVOKE ALL ON FUNCTION add_member(own export_jobs, of_set uuid, place integer, resent uuid) FROM PUBLIC;

-- Creates the jobs of some consecutive pieces, and gives each its stored file and its rows.
CREATE FUNCTION public.add_pieces(named uuid, attempt uuid, pieces jsonb, keep_for interval) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    latest timestamptz := (SELECT not_after FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key
                                                              AND (own.replaces_job_id IS NULL OR own.standing_order_id IS NOT NULL));
    positions int4range := int4range((pieces #>> '{0,start}')::integer, (pieces #>> '{-1,end}')::integer);
    here record := database_history();
    whole row_batches;
    piece record;
    part bigint;
    parts bigint[];
    starts integer[];
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    END IF;
    PERFORM FROM row_records WHERE destination_id = own.destination_id AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    SELECT * INTO STRICT whole FROM row_batches WHERE job_id = named AND attempt_id = attempt;
    IF obstacle_of_rows(whole.id, int4multirange(positions), false) IS NOT NULL THEN
        RETURN 'RowsMovedOn';
    END IF;
    FOR piece IN
        SELECT gen_random_uuid() AS job, * FROM jsonb_to_recordset(pieces) AS one (
            key text, value text, start integer, "end" integer, taken integer, dropped integer,
            upload_id uuid, clear_upload_id uuid, name text, row_count bigint, is_encrypted boolean)
    LOOP
        PERFORM FROM uploads WHERE id = piece.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
        END IF;
        INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, not_after, piece_value)
        VALUES (own.tenant_id, piece.key, piece.job, latest, piece.value);
        INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, created_at, woken_at,
                                 known_system, known_timeline, trace_parent, piece_of)
        VALUES (piece.job, own.tenant_id, 'Queued', 1, own.destination_id, own.scope, own.priority, piece.key, own.created_by, clock_timestamp(),
                clock_timestamp(), here.system, here.timeline, own.trace_parent, coalesce(own.replaces_job_id, named));
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, row_count, is_encrypted, is_fixed, keep, needs_second_person)
        VALUES (piece.job, piece.upload_id, piece.clear_upload_id, piece.name, piece.row_count, piece.is_encrypted, true, keep_for, false);
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, send, began_at, built_at, scope_digest, since, counts_debts, period_end,
                                 source_time, rows_read, rows_taken, rows_dropped, has_debts)
        VALUES (whole.record_id, 'file', piece.job, attempt, whole.send, whole.began_at, whole.built_at, whole.scope_digest, whole.since, true,
                whole.period_end, whole.source_time, piece."end" - piece.start, piece.taken, piece.dropped, piece.dropped > 0)
        RETURNING id INTO part;
        INSERT INTO row_files (upload_id, batch_id, positions) VALUES (piece.upload_id, part, '{[0,)}');
        PERFORM add_wakeup(piece.job, own.priority, clock_timestamp());
        parts := parts || part;
        starts := starts || piece.start;
    END LOOP;
    PERFORM divide_batch(whole.id, parts, starts, upper(positions));
    RETURN 'Done';
END $$;
REVOKE ALL ON FUNCTION add_pieces(named uuid, attempt uuid, pieces jsonb, keep_for interval) FROM PUBLIC;
GRANT ALL ON FUNCTION add_pieces TO waybill_worker;

-- Writes the quotes of a job that has passed cutoff 2.
CREATE FUNCTION public.add_quotes(job public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $_$
DECLARE
    file_name text := regexp_replace(job.expected_file_name, '^.*/', '');
BEGIN
    INSERT INTO public.quotes (job_id, kind, quote, destination_id, authorized_at)
    SELECT job.id, kind, quote, job.destination_id, job.delivery_authorized_at
    FROM (VALUES
        ('key', (SELECT coalesce(partner_key, delivery_key) FROM public.deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)),
        ('name', job.expected_file_name),
        ('name', file_name),
        ('stem', regexp_replace(file_name, '\.[^.]*$', '')),
        -- An encrypted or compressed file has several extensions.
        ('stem', regexp_replace(file_name, '(\.[A-Za-z][A-Za-z0-9]{0,4})+$', '')),
        ('serial', coalesce((SELECT serial FROM public.kept_files WHERE job_id = job.id),
                            (SELECT serial FROM public.turns WHERE original_job_id = coalesce(job.member_of, job.replaces_job_id, job.id)))::text),
        ('reference', (SELECT reference FROM public.file_references WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256))
    ) AS word (kind, quote)
    WHERE quote <> ''
    ON CONFLICT DO NOTHING;
END $_$;
REVOKE ALL ON FUNCTION add_quotes(job export_jobs) FROM PUBLIC;

-- Stores what a route has answered about a job, or lets a person know why there is no answer. Only an unreadable answer
-- is ever replaced.
CREATE FUNCTION public.add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    answer answers;
BEGIN
    INSERT INTO answers AS known (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, about_job)
    VALUES (gen_random_uuid(), job.tenant_id, job.destination_id, result_name(job, route), -1, -1, clock_timestamp(), of_job)
    ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE SET listed_at = excluded.listed_at, about_job = of_job
    WHERE known.outcome = 'unreadable' RETURNING * INTO answer;
    IF NOT FOUND THEN
        RETURN;
    ELSIF upload IS NOT NULL THEN
        UPDATE answers SET (upload_id, bytes, sha256) = (SELECT id, bytes, sha256 FROM uploads WHERE id = upload), page_bytes = pages,
                           reading = NULL, read_at = NULL, outcome = NULL, dismissed_by = NULL, dismissed_because = NULL, dismissed_at = NULL
        WHERE id = answer.id;
    ELSIF answer.upload_id IS NULL THEN
        UPDATE answers SET read_at = clock_timestamp(), outcome = 'unreadable', problem = why_missing WHERE id = answer.id;
        PERFORM settle_answer(answer.id);
        PERFORM announce('answer.needs_person', tenant_id, destination_id, NULL, jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome))
        FROM answers WHERE id = answer.id AND needs_person AND NOT answer.needs_person;
    END IF;
END $$;
REVOKE ALL ON FUNCTION add_result(of_job uuid, route text, upload uuid, pages bigint[], why_missing text) FROM PUBLIC;
GRANT ALL ON FUNCTION add_result TO waybill_worker;

-- Puts an event into the outbox for one channel, and returns the id of the entry.
CREATE FUNCTION public.add_to_channel(event bigint, of_channel text) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO outbox (message_id, kind, event_id, created_at) VALUES (message, 'Webhook', event, clock_timestamp());
    INSERT INTO outbox_claims (message_id, channel, ready_at) VALUES (message, of_channel, clock_timestamp());
    RETURN message;
END $$;
REVOKE ALL ON FUNCTION add_to_channel(event bigint, of_channel text) FROM PUBLIC;

-- Records a version unless it is known, and returns its row.
CREATE FUNCTION public.add_version(version jsonb) RETURNS public.destination_versions
    LANGUAGE sql
    BEGIN ATOMIC
 INSERT INTO public.destination_versions (destination_id, digest, revision, query_digest, parameters, description, required_parameters, typed_parameters)  SELECT jsonb_populate_record.destination_id,
             jsonb_populate_record.digest,
             jsonb_populate_record.revision,
             jsonb_populate_record.query_digest,
             jsonb_populate_record.parameters,
             jsonb_populate_record.description,
             jsonb_populate_record.required_parameters,
             jsonb_populate_record.typed_parameters
            FROM jsonb_populate_record(NULL::public.destination_versions, add_version.version) jsonb_populate_record(destination_id, digest, revision, query_digest, parameters, description, chosen_at, was_edited, in_force_since, required_parameters, typed_parameters, receiver) ON CONFLICT DO NOTHING;
 UPDATE public.destination_versions SET receiver = (add_version.version ->> 'receiver'::text)
   WHERE ((destination_versions.destination_id = ((add_version.version ->> 'destination_id'::text))::uuid) AND (destination_versions.digest = (add_version.version ->> 'digest'::text)) AND (destination_versions.receiver IS NULL));
 SELECT destination_versions.destination_id,
     destination_versions.digest,
     destination_versions.revision,
     destination_versions.query_digest,
     destination_versions.parameters,
     destination_versions.description,
     destination_versions.chosen_at,
     destination_versions.was_edited,
     destination_versions.in_force_since,
     destination_versions.required_parameters,
     destination_versions.typed_parameters,
     destination_versions.receiver
    FROM public.destination_versions
   WHERE ((destination_versions.destination_id = ((add_version.version ->> 'destination_id'::text))::uuid) AND (destination_versions.digest = (add_version.version ->> 'digest'::text)));
END;
REVOKE ALL ON FUNCTION add_version(version jsonb) FROM PUBLIC;

-- Adds a wake-up for a job to the outbox, with the rights of its caller. Nothing else writes one.
CREATE FUNCTION public.add_wakeup(job uuid, of_priority integer, ready timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.outbox (message_id, kind, job_id, created_at) VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO public.outbox_claims (message_id, priority, ready_at) VALUES (message, of_priority, ready);
END $$;

-- True if rates and sessions leave room for a claim. Claims at a limited endpoint take turns until they commit.
CREATE FUNCTION public.admit_claim(destination uuid, attempt uuid, seconds double precision) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.destination_limits WHERE destination_id = destination) THEN
        RETURN true;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM public.destinations WHERE id = destination;
    IF EXISTS (SELECT FROM public.exhausted_rates(destination)) THEN
        RETURN false;
    END IF;
    RETURN coalesce(public.take_session_slot(destination, attempt, seconds, false), true);
END $$;

-- True if it is this job's turn. Claims of its destination wait until the caller commits.
CREATE FUNCTION public.admit_in_order(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_is_held(job.destination_id));
END $$;

-- Numbers the events that have committed, notes how far this timeline has come, and returns that position.
CREATE FUNCTION public.advance_events(most integer) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    here record := database_history();
    last bigint := number_events(most);
BEGIN
    -- A poll that finds nothing new writes nothing.
    IF NOT EXISTS (SELECT FROM event_timelines
                   WHERE system = here.system AND timeline = here.timeline AND last_position >= last) THEN
        INSERT INTO event_timelines AS known (system, timeline, last_position) VALUES (here.system, here.timeline, last)
        ON CONFLICT (system, timeline) DO UPDATE SET last_position = greatest(known.last_position, last);
    END IF;
    RETURN last;
END $$;
REVOKE ALL ON FUNCTION advance_events(most integer) FROM PUBLIC;
GRANT ALL ON FUNCTION advance_events TO waybill_api;

-- Moves on to the next expected file, once for all hosts. If the file that was due has no job, that opens a problem,
-- except at a disabled destination.
CREATE FUNCTION public.advance_expected_file(destination uuid, seen_definition jsonb, seen_due timestamp with time zone, next_due timestamp with time zone, next_from timestamp with time zone) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    passed expected_files;
    key text;
BEGIN
    SELECT * INTO passed FROM expected_files
    WHERE destination_id = destination AND definition = seen_definition AND due_at IS NOT DISTINCT FROM seen_due
      AND coalesce(due_at <= clock_timestamp(), true) AND NOT installation_is_held()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE expected_files SET since = coalesce(due_at, since), due_at = next_due, counts_from = next_from WHERE destination_id = destination;
    IF passed.due_at IS NULL THEN
        RETURN;
    END IF;
    key := expected_delivery(destination, passed.counts_from, next_from, passed.due_at);
    IF key IS NOT NULL THEN
        PERFORM give_deadline(destination, key, passed.due_at);
    ELSE
        INSERT INTO problems (tenant_id, destination_id, due_at, counts_from, counts_until)
        SELECT tenant_id, id, passed.due_at, passed.counts_from, next_from FROM destinations WHERE id = destination AND enabled;
    END IF;
END $$;
REVOKE ALL ON FUNCTION advance_expected_file(destination uuid, seen_definition jsonb, seen_due timestamp with time zone, next_due timestamp with time zone, next_from timestamp with time zone) FROM PUBLIC;
GRANT ALL ON FUNCTION advance_expected_file TO waybill_recovery;

-- Lets a set or a run go on when one of its jobs ends.
CREATE FUNCTION public.advance_set(former public.export_jobs, changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    of_set uuid := set_of(changed);
BEGIN
    IF changed.piece_of IS NOT NULL THEN
        PERFORM end_piece(changed, former.status);
    END IF;
    -- A job that returns to the queue has its own wake-up, with its own delay. The set's job returns once it has built the files.
    IF of_set IS NOT NULL AND (changed.status <> 'Queued' OR (changed.member_of IS NULL AND NOT set_has_begun(of_set))) THEN
        PERFORM wake_set(of_set);
    END IF;
END $$;
REVOKE ALL ON FUNCTION advance_set(former export_jobs, changed export_jobs) FROM PUBLIC;

-- Writes an event, and an outbox row for each webhook that gets it.
CREATE FUNCTION public.announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, destination, job, about) RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant;
END $$;
REVOKE ALL ON FUNCTION announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) FROM PUBLIC;

-- Announces that a destination waits for a person.
CREATE FUNCTION public.announce_attention() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM announce('destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why));
    RETURN NULL;
END $$;

-- Announces the end of a problem, if its beginning was announced.
CREATE FUNCTION public.announce_closed_problem(closed public.problems) RETURNS void
    LANGUAGE sql
    AS $$
    SELECT public.announce('problem.closed', closed.tenant_id, closed.destination_id, closed.job_id,
                           jsonb_build_object('delivery_key', closed.delivery_key, 'problem', closed.id, 'state', closed.closed_as))
    WHERE closed.why IS NOT NULL
$$;
REVOKE ALL ON FUNCTION announce_closed_problem(closed problems) FROM PUBLIC;

-- Announces that evidence speaks against a recorded outcome.
CREATE FUNCTION public.announce_contradiction(job uuid, why text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id,
                     jsonb_build_object('status', status, 'delivery_key', delivery_key, 'why', why))
    FROM export_jobs WHERE id = job;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION announce_contradiction(job uuid, why text) FROM PUBLIC;
GRANT ALL ON FUNCTION announce_contradiction TO waybill_reconciler;

-- Writes the event of an incident. Mail and chat get a joint incident in place of its parts, and webhooks get only the
-- parts.
CREATE FUNCTION public.announce_incident(what text, incident public.incidents, told jsonb) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    tenant uuid := coalesce(incident.tenant_id, nobody);
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, coalesce((told #>> '{files,0,destination}')::uuid, nobody), (told #>> '{files,0,job}')::uuid,
            jsonb_build_object('why', incident.why, 'incident', told - 'subjects'))
    RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks
    WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant
      AND CASE kind WHEN 'notify' THEN incident.joint_id IS NULL ELSE incident.tenant_id IS DISTINCT FROM nobody END
      -- A request for an approval is no fault, so it needs no all-clear.
      AND NOT (kind = 'notify' AND what = 'incident.closed' AND told ? 'approvals');
    RETURN event;
END $$;
REVOKE ALL ON FUNCTION announce_incident(what text, incident incidents, told jsonb) FROM PUBLIC;

-- Announces the incidents that have ended, those whose problems have not grown for the quiet time, and all that are
-- older than the longest time. An event about the installation has the nil id as its tenant and destination.
CREATE FUNCTION public.announce_incidents(quiet interval, longest interval) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    incident incidents;
    told jsonb;
    due text[];
BEGIN
    IF NOT EXISTS (SELECT FROM incidents) THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    FOR incident IN
        DELETE FROM incidents AS ended
        WHERE NOT EXISTS (SELECT FROM problems WHERE incidents @> ARRAY[ended.id] AND closed_at IS NULL)
          AND NOT EXISTS (SELECT FROM findings WHERE incident_id IN (ended.id, ended.successor_id))
        RETURNING *
    LOOP
        CONTINUE WHEN incident.announced IS NULL;
        told := incident.announced || jsonb_build_object('outcomes', coalesce(
            (SELECT jsonb_object_agg(closed_as, count)
             FROM (SELECT closed_as, count(*) FROM problems WHERE incidents @> ARRAY[incident.id] GROUP BY closed_as) AS counted),
            (SELECT jsonb_build_object('acknowledged', count(*)) FROM acknowledged_findings
             WHERE check_name = incident.cause AND until > clock_timestamp()
               AND subject IN (SELECT jsonb_array_elements_text(incident.announced -> 'subjects'))
             HAVING count(*) > 0),
            '{}'));
        IF incident.tenant_id IS NOT NULL THEN
            told := told || incident_files(incident.id, true);
        END IF;
        PERFORM announce_incident('incident.closed', incident, told);
    END LOOP;
    due := ARRAY(
        SELECT cause FROM incidents
        -- After a restore, a file that is recorded as failed may have been delivered since.
        WHERE announced IS NULL AND tenant_id IS NOT NULL AND NOT installation_is_held()
        GROUP BY cause HAVING min(opened_at) <= clock_timestamp() - longest OR max(grown_at) <= clock_timestamp() - quiet);
    WITH joint AS (
        INSERT INTO incidents (tenant_id, cause, state, why)
        SELECT nobody, cause, min(state), min(why) FROM incidents
        WHERE announced IS NULL AND tenant_id <> nobody AND cause = ANY (due) GROUP BY cause HAVING count(*) > 1
        RETURNING id, cause),
    part AS (
        UPDATE incidents SET joint_id = joint.id FROM joint
        WHERE announced IS NULL AND tenant_id <> nobody AND incidents.cause = joint.cause
        RETURNING incidents.id, joint_id)
    UPDATE problems SET incidents = ARRAY(SELECT joint_id FROM part WHERE part.id = ANY (incidents)) || incidents
    WHERE incidents && ARRAY(SELECT id FROM part) AND EXISTS (SELECT FROM part);
    FOR incident IN
        SELECT * FROM incidents
        WHERE announced IS NULL AND CASE WHEN tenant_id IS NULL THEN opened_at <= clock_timestamp() - longest ELSE cause = ANY (due) END
        ORDER BY id
    LOOP
        IF incident.tenant_id IS NULL THEN
            SELECT jsonb_build_object('check', incident.cause, 'count', count(*), 'findings', (array_agg(finding ORDER BY finding))[:10],
                                      'subjects', array_agg(subject))
            INTO told FROM findings WHERE incident_id = incident.id;
            IF incident.cause IN ('approval', 'small_export') THEN
                told := told || incident_approvals(incident.id);
            END IF;
        ELSE
            told := incident_files(incident.id, false) || jsonb_build_object('state', incident.state);
        END IF;
        -- Its last problem was dismissed just now, or its last file approved.
        CONTINUE WHEN told ->> 'count' = '0';
        told := told || jsonb_build_object('id', incident.id);
        UPDATE incidents SET announced = told, event_id = announce_incident('incident.opened', incident, told) WHERE id = incident.id;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION announce_incidents(quiet interval, longest interval) FROM PUBLIC;
GRANT ALL ON FUNCTION announce_incidents TO waybill_recovery;

-- Announces a new job.
CREATE FUNCTION public.announce_job() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;

-- Announces a problem, if it is still as the watcher saw it, and adds it to the incident of its cause.
CREATE FUNCTION public.announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own open_problems;
    joined bigint;
    joint bigint;
BEGIN
    PERFORM lock_incidents();
    PERFORM FROM problems WHERE id = problem FOR UPDATE;
    SELECT * INTO own FROM open_problems
    WHERE id = problem AND state = seen_state AND job_id IS NOT DISTINCT FROM seen_job AND NOT is_announced;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT id, joint_id INTO joined, joint FROM incidents AS incident
    WHERE tenant_id = own.tenant_id AND cause = of_cause
      AND (announced IS NULL
           -- What was announced covers only the destinations that it had, and not a cause that returns after files got through.
           OR (EXISTS (SELECT FROM problems
                       WHERE incidents @> ARRAY[incident.id] AND destination_id = own.destination_id AND closed_at IS NULL)
               AND (grown_at > clock_timestamp() - interval '1 hour'
                    OR NOT EXISTS (SELECT FROM export_jobs
                                   WHERE destination_id = own.destination_id AND created_at > incident.grown_at AND status = 'Completed'))))
    ORDER BY id DESC LIMIT 1;
    IF FOUND THEN
        UPDATE incidents SET grown_at = clock_timestamp() WHERE id = joined;
    ELSE
        INSERT INTO incidents (tenant_id, cause, state, why) VALUES (own.tenant_id, of_cause, seen_state, reason) RETURNING id INTO joined;
    END IF;
    UPDATE problems SET state = seen_state, job_id = seen_job, why = reason, destination_id = own.destination_id,
                        incidents = array_remove(array_remove(incidents, joined), joint) || array_remove(ARRAY[joint, joined], NULL)
    WHERE id = problem;
    PERFORM announce('problem.opened', own.tenant_id, own.destination_id, seen_job,
                     jsonb_build_object('delivery_key', own.delivery_key, 'problem', problem, 'state', seen_state, 'why', reason));
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION announce_problem(problem uuid, seen_state text, seen_job uuid, reason text, of_cause text) FROM PUBLIC;
GRANT ALL ON FUNCTION announce_problem TO waybill_recovery;

-- Announces a replacement whose kept file must be approved again.
CREATE FUNCTION public.announce_replacement() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM announce_wait_for_approval(NEW.id);
    RETURN NULL;
END $$;

-- Writes the event for the state that a job has.
CREATE FUNCTION public.announce_state(job public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM announce(
        CASE WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(job.status)
             WHEN job.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        job.tenant_id, job.destination_id, job.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', job.status, 'failure_reason', job.failure_reason, 'delivery_key', job.delivery_key,
            'member_of', job.member_of, 'piece_of', job.piece_of, 'resends', job.resends,
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN awaits_standing_order(job) END)));
END $$;
REVOKE ALL ON FUNCTION announce_state(job export_jobs) FROM PUBLIC;

-- Announces a job if its file needs an approval.
CREATE FUNCTION public.announce_wait_for_approval(named uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM announce('job.awaits_approval', job.tenant_id, job.destination_id, job.id,
                     jsonb_build_object('status', 'Queued', 'delivery_key', job.delivery_key))
    FROM export_jobs AS job JOIN kept_files AS kept ON kept.job_id = job.id WHERE job.id = named AND awaits_approval(kept);
END $$;
REVOKE ALL ON FUNCTION announce_wait_for_approval(named uuid) FROM PUBLIC;

-- True if this is the content of an answer that is within its time, or that a person has still to act on.
CREATE FUNCTION public.answer_is_needed(upload uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM answers AS answer JOIN destinations ON destinations.id = destination_id
        WHERE upload_id = upload
          AND (needs_person OR read_at IS NULL
               OR listed_at + make_interval(secs => coalesce(
                   (SELECT own ->> 'keep_seconds' FROM answer_readers_in(destinations.rules) AS own
                    ORDER BY (outcome = 'read' AND reader_key(own) = reader_key(answer.rules)) IS TRUE DESC, own -> 'keep_seconds' DESC LIMIT 1),
                   answer.rules ->> 'keep_seconds')::float8) > clock_timestamp()
               OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answer.id AND has_open_refusals(job_id))));
END $$;
REVOKE ALL ON FUNCTION answer_is_needed(upload uuid) FROM PUBLIC;

-- Records a person's answer. Yes always means that what has left before still counts. False if that question is not the
-- open one.
CREATE FUNCTION public.answer_question(destination uuid, asked text, is_yes boolean, person text, why text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    known row_records;
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF installation_is_held() OR why_rows_wait(destination) IS DISTINCT FROM asked THEN
        RETURN false;
    END IF;
    FOR known IN SELECT * FROM row_records AS one WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(one) = asked LOOP
        UPDATE row_records SET question = NULL WHERE id = known.id AND question = asked;
        IF asked = 'takeover' THEN
            PERFORM take_over_record(known) WHERE is_yes;
        ELSIF asked = 'purged' AND is_yes THEN
            INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, scope_digest, covers_until)
            SELECT known.id, 'skip', person, why, known.send, clock_timestamp(), false, decode(known.question_about, 'hex'),
                   greatest(max(delivered_until(known.id, scope_digest)), known.purged_until)
            FROM (SELECT DISTINCT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL) AS earlier;
        ELSIF asked = 'purged' THEN
            UPDATE row_records SET scopes_past_purge = scopes_past_purge || decode(question_about, 'hex') WHERE id = known.id;
        ELSIF is_yes AND record_returned_to(known) IS NULL THEN
            UPDATE row_records SET receiver = receiver_in_force(destination),
                                   sources = CASE asked WHEN 'other_source' THEN sources || question_about ELSE sources END,
                                   key_type = CASE asked WHEN 'other_key_type' THEN question_about ELSE key_type END
            WHERE id = known.id;
        ELSE
            PERFORM begin_record_anew(known, asked);
        END IF;
    END LOOP;
    PERFORM wake_job(id) FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at LIMIT 1000) AS waiting;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION answer_question(destination uuid, asked text, is_yes boolean, person text, why text) FROM PUBLIC;
GRANT ALL ON FUNCTION answer_question TO waybill_api;

-- The rules of each reader in a destination's rules, in their order.
CREATE FUNCTION public.answer_readers_in(rules jsonb) RETURNS SETOF jsonb
    LANGUAGE sql IMMUTABLE ROWS 2
    BEGIN ATOMIC
 SELECT jsonb_array_elements((jsonb_build_array(((rules -> 'answers'::text) - 'others'::text)) || COALESCE((rules #> '{answers,others}'::text[]), '[]'::jsonb))) AS jsonb_array_elements
   WHERE (rules ? 'answers'::text);
END;

-- Whether each reader still lacks an answer: to one job, or without that to each file whose period ends between these
-- times.
CREATE FUNCTION public.answer_waits(destination uuid, of_job uuid, ends_after timestamp with time zone DEFAULT NULL::timestamp with time zone, ends_before timestamp with time zone DEFAULT 'infinity'::timestamp with time zone) RETURNS TABLE(job uuid, sent_at timestamp with time zone, period interval, began_at timestamp with time zone, is_silent boolean, silent_for tstzmultirange, lacks_answer boolean)
    LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 2
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT sent.id, sent.at, reader.period, reader.began_at, reader.is_silent, reader.silent_for, CASE
               WHEN said.result = 'refused' OR sent.at < reader.added_at THEN false
               WHEN reader.is_silent THEN reader.must_decide AND (said.pending_rows > 0) IS TRUE
               WHEN reader.must_decide AND (said.result <> 'received' AND said.pending_rows = 0) IS NOT TRUE THEN true
               ELSE NOT reader.is_alone AND NOT EXISTS (
                   SELECT FROM answer_parts AS part
                   WHERE part.job_id = sent.id
                     AND (SELECT outcome = 'read' AND coalesce(reader_key(rules) = ANY (reader.keys), true) FROM answers WHERE id = part.answer_id)
                     AND (NOT reader.must_decide OR file_result IS DISTINCT FROM 'received' OR named_rows > 0 OR counted_accepted > 0) OFFSET 0) END
    FROM readers_in_force(destination) AS reader
    CROSS JOIN LATERAL (SELECT id, delivery_authorized_at FROM export_jobs WHERE id = of_job
                        UNION ALL
                        SELECT job_id, authorized_at FROM quotes
                        WHERE of_job IS NULL AND destination_id = destination AND kind = 'key'
                          AND authorized_at BETWEEN ends_after - reader.period AND ends_before - reader.period OFFSET 0) AS sent (id, at)
    LEFT JOIN LATERAL (SELECT result, pending_rows FROM job_answers WHERE job_id = sent.id LIMIT 1) AS said ON true
    -- Nothing is awaited for a file whose period had ended before its destination got the reader.
    WHERE sent.at + reader.period > reader.began_at;
END $$;
REVOKE ALL ON FUNCTION answer_waits(destination uuid, of_job uuid, ends_after timestamp with time zone, ends_before timestamp with time zone) FROM PUBLIC;
GRANT ALL ON FUNCTION answer_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The query by whose row_key a person names the rows of a job's file. Of several, it is the one that the partner
-- quotes.
CREATE FUNCTION public.answered_query(of_job uuid) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (SELECT known.query FROM export_jobs AS job JOIN destinations ON destinations.id = job.destination_id, rows_carried_by(job)
            JOIN row_batches AS batch ON batch.id = batch_id JOIN row_records AS known ON known.id = batch.record_id
            WHERE job.id = of_job AND known.retired_at IS NULL ORDER BY known.query = rules #>> '{answers,query}' DESC, known.id LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION answered_query(of_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION answered_query TO waybill_corrector;

-- The answers that were fetched since the latest restore, and fit no delivery.
CREATE FUNCTION public.answers_about_forgotten_files(destination uuid) RETURNS SETOF text
    LANGUAGE sql STABLE
    AS $$
    SELECT name FROM answers
    WHERE destination_id = destination AND needs_person AND read_at > last_acceptance()
      AND EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND why_untied = 'fits_none')
$$;
REVOKE ALL ON FUNCTION answers_about_forgotten_files(destination uuid) FROM PUBLIC;

-- The people on whose word some of a job's answers rest.
CREATE FUNCTION public.answers_added_by(of_job uuid) RETURNS text
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (SELECT string_agg(DISTINCT (SELECT added_by FROM answers WHERE id = answer_id), ' and ') FROM parts_of_job(of_job));
END $$;
REVOKE ALL ON FUNCTION answers_added_by(of_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION answers_added_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Brings is_current in line with held, for at most 16,384 rows of a batch.
CREATE FUNCTION public.apply_row_batch(batch public.row_batches) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    stale int4multirange := ((batch.held - batch.applied) + (batch.applied - batch.held)) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part);
    PERFORM owe_again(batch, array_agg(key), array_agg(digest)) FROM row_entries
    WHERE batch.counts_debts AND batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held) AND released_by IS NULL;
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL) AND NOT is_of_piece(batch) THEN
        DELETE FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
        DELETE FROM row_labels WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
        DELETE FROM row_amounts WHERE batch_id = batch.id AND position >= lower(part) AND position < upper(part) AND position <@ (part - batch.held);
    END IF;
    PERFORM choose_current(keys);
    PERFORM follow_debts(batch.record_id, keys);
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
REVOKE ALL ON FUNCTION apply_row_batch(batch row_batches) FROM PUBLIC;

-- The approval as hosts of 0.3.0 ask for it, which name no token.
CREATE FUNCTION public.approve_kept_file(named uuid, person text, is_identified boolean, checksum bytea) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN replace(approve_with_token(named, person, is_identified, checksum, NULL), 'TokenFromAuthor', 'SamePerson');
END $$;
REVOKE ALL ON FUNCTION approve_kept_file(named uuid, person text, is_identified boolean, checksum bytea) FROM PUBLIC;
GRANT ALL ON FUNCTION approve_kept_file TO waybill_api;

-- Lets those of these jobs that wait for it run with the queries in force, and returns them.
CREATE FUNCTION public.approve_queries(jobs uuid[]) RETURNS SETOF uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    job uuid;
BEGIN
    FOR job IN
        UPDATE scheduled_jobs AS bound SET query_digest = in_force.query_digest
        FROM destination_versions AS in_force
        WHERE bound.job_id = ANY (jobs) AND awaits_query_approval(bound)
          AND in_force.destination_id = bound.destination_id AND in_force.in_force_since IS NOT NULL
        RETURNING bound.job_id
    LOOP
        PERFORM wake_job(job);
        RETURN NEXT job;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION approve_queries(jobs uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION approve_queries TO waybill_api;

-- Lets a kept file leave, or all files of a set. Any other result than Approved has changed nothing.
CREATE FUNCTION public.approve_with_token(named uuid, person text, is_identified boolean, checksum bytea, token uuid) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs;
    kept kept_files;
    is_second boolean;
    issuing_author text;
BEGIN
    -- An edit, which discards the file, takes this lock too.
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    SELECT * INTO kept FROM kept_files WHERE job_id = named;
    IF NOT FOUND OR own.status NOT IN ('Queued', 'Running') OR NOT awaits_approval(kept) OR job_is_held(own)
       OR (own.member_of IS NOT NULL AND own.replaces_job_id IS NULL) THEN
        RETURN 'NotWaiting';
    END IF;
    is_second := needs_second_person(kept);
    -- Where the token is not known, every token with that name counts.
    SELECT author INTO issuing_author FROM api_tokens AS used, unnest(issuers_of(used)) AS issuer, unnest(authors_of(own)) AS author
    WHERE is_second AND coalesce(used.id = token, used.name = person) AND is_same_person(issuer, author) LIMIT 1;
    IF is_second AND NOT is_identified THEN
        RETURN 'NotIdentified';
    ELSIF is_second AND EXISTS (SELECT FROM unnest(authors_of(own)) AS author WHERE is_same_person(person, author)) THEN
        RETURN 'SamePerson';
    ELSIF issuing_author IS NOT NULL AND keeping_rules_of(own) @> '{"independent_approver": true}' THEN
        RETURN 'TokenFromAuthor';
    ELSIF is_second AND checksum IS NULL THEN
        RETURN 'ChecksumMissing';
    ELSIF checksum <> checksum_to_approve(own) THEN
        RETURN 'OtherChecksum';
    END IF;
    UPDATE kept_files SET approved_by = person, approved_at = clock_timestamp(), approved_by_second_person = is_second, token_issued_by = issuing_author
    WHERE job_id = ANY (own.id || ARRAY(SELECT id FROM export_jobs WHERE member_of = coalesce(own.replaces_job_id, own.id)
                                                                     AND replaces_job_id IS NULL AND status IN ('Queued', 'Running')));
    PERFORM wake_set(coalesce(set_of(own), own.replaces_job_id, own.id));
    -- Beside an unknown outcome, a replacement is not the job that says how its delivery stands.
    PERFORM wake_job(own.id) WHERE own.replaces_job_id IS NOT NULL;
    RETURN 'Approved';
END $$;
REVOKE ALL ON FUNCTION approve_with_token(named uuid, person text, is_identified boolean, checksum bytea, token uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION approve_with_token TO waybill_api;

-- Whether a job shows that its delivery has never, possibly or certainly arrived, and the first reason for that.
CREATE FUNCTION public.arrival_of(job public.export_jobs, OUT arrival text, OUT reason text) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
    reason := CASE WHEN job.publish_intended_at IS NOT NULL THEN 'fence'
                   -- Without its events, nothing shows that a job's file did not arrive.
                   WHEN job.purged_at IS NOT NULL THEN 'purged' END;
    IF reason IS NULL THEN
        reason := CASE
            WHEN EXISTS (SELECT FROM public.export_attempt_events AS event
                         WHERE event.job_id = job.id AND event.attempt_id = job.attempt_id
                           AND (event.detail @> '{"conclusion": "temporary_taken"}'
                                OR event.detail @> '{"proof": {"code": "temporary_taken"}}')) THEN 'temporary_taken'
            WHEN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true) THEN 'history_lost'
            WHEN job.status = 'Completed' THEN 'stated'
            WHEN job.status IN ('Delivering', 'OutcomeUnknown') THEN 'unsettled'
            WHEN job.failure_reason = 'OriginalDelivered' THEN 'found'
            WHEN EXISTS (SELECT FROM public.export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says') THEN 'answered' END;
    END IF;
    arrival := CASE WHEN job.status = 'Completed' THEN 'certainly' WHEN reason IS NOT NULL THEN 'possibly' ELSE 'never' END;
END $_$;

-- The strongest answer of arrival_of among the jobs of a delivery key.
CREATE FUNCTION public.arrival_of_delivery(tenant uuid, key text) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT CASE WHEN bool_or(arrival = 'certainly') THEN 'certainly' WHEN bool_or(arrival = 'possibly') THEN 'possibly' ELSE 'never' END
            FROM public.export_jobs AS job, public.arrival_of(job) WHERE job.tenant_id = tenant AND job.delivery_key = key);
END $$;

-- The positions of a batch that have arrived, or that a person has written off.
CREATE FUNCTION public.arrived_rows(batch public.row_batches) RETURNS int4multirange
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF batch.kind = 'skip' THEN
        RETURN CASE WHEN batch.built_at IS NULL THEN '{}' ELSE batch.held END;
    END IF;
    RETURN (SELECT coalesce(range_agg(positions), '{}') FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived');
END $$;
REVOKE ALL ON FUNCTION arrived_rows(batch row_batches) FROM PUBLIC;

-- Writes an entry of the audit about a change in a host's partners directory.
CREATE FUNCTION public.audit_version(own_host text, destination uuid, what text, reason text) RETURNS void
    LANGUAGE sql
    BEGIN ATOMIC
 INSERT INTO public.audit (tenant_id, actor, action, target, detail, origin, outcome)  SELECT destinations.tenant_id,
             ('host '::text || audit_version.own_host),
             audit_version.what AS what,
             (destinations.id)::text AS id,
             jsonb_build_object('reason', audit_version.reason) AS jsonb_build_object,
             format('%s, login %s'::text, COALESCE(host(inet_client_addr()), 'local socket'::text), SESSION_USER) AS format,
             'Done'
            FROM public.destinations
           WHERE (destinations.id = audit_version.destination);
END;
REVOKE ALL ON FUNCTION audit_version(own_host text, destination uuid, what text, reason text) FROM PUBLIC;

-- Everyone who has created or edited a job of this delivery, and so is no second person.
CREATE FUNCTION public.authors_of(own public.export_jobs) RETURNS text[]
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN ARRAY(
        WITH job AS (SELECT id, created_by FROM export_jobs WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key)
        SELECT created_by FROM job
        UNION
        SELECT actor FROM job JOIN audit ON audit.tenant_id = own.tenant_id AND audit.target = job.id::text AND audit.action = 'edit');
END $$;
REVOKE ALL ON FUNCTION authors_of(own export_jobs) FROM PUBLIC;

-- For a round that a person has asked for: makes every result due that is missing or unreadable.
CREATE FUNCTION public.await_unread_results(destination uuid) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    INSERT INTO awaited_results (job_id, destination_id)
    SELECT DISTINCT about_job, destination FROM answers
    WHERE destination_id = destination AND needs_person AND outcome = 'unreadable' AND about_job IS NOT NULL
    ON CONFLICT (job_id) DO UPDATE SET since = excluded.since;
    UPDATE awaited_results SET next_at = '-infinity' WHERE destination_id = destination;
END $$;
REVOKE ALL ON FUNCTION await_unread_results(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION await_unread_results TO waybill_worker;

-- How many delivered files the partner may still answer within the agreed time, and when the last of those times ends.
CREATE FUNCTION public.awaited_answers(destination uuid, OUT files bigint, OUT until timestamp with time zone) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    SELECT count(DISTINCT job_id), max(ends_at) INTO files, until
    FROM (SELECT job AS job_id, sent_at + period AS ends_at FROM public.answer_waits(destination, NULL, statement_timestamp()) WHERE lacks_answer OR is_silent
          UNION ALL
          SELECT job_id, looks.until FROM public.looks
          WHERE ended_at IS NULL AND destination_id = destination AND purpose = 'acknowledgment' AND looks.until > statement_timestamp()) AS awaited
    WHERE (SELECT status FROM public.export_jobs WHERE id = job_id) = 'Completed';
END $$;

-- True if a kept file must not leave before a person has approved it.
CREATE FUNCTION public.awaits_approval(kept public.kept_files) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN kept.is_fixed AND CASE WHEN public.needs_second_person(kept) THEN NOT kept.approved_by_second_person
                                  ELSE kept.waits_because IS NOT NULL AND kept.approved_by IS NULL END;
END $$;

-- True if a scheduled job is queued, and was created for other queries than those in force.
CREATE FUNCTION public.awaits_query_approval(bound public.scheduled_jobs) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN ((EXISTS (SELECT FROM public.export_jobs WHERE ((export_jobs.id = (awaits_query_approval.bound).job_id) AND (export_jobs.destination_id = (awaits_query_approval.bound).destination_id) AND (export_jobs.status = 'Queued'::text)))) AND (EXISTS (SELECT FROM public.destination_versions WHERE ((destination_versions.destination_id = (awaits_query_approval.bound).destination_id) AND (destination_versions.in_force_since IS NOT NULL) AND (destination_versions.query_digest IS DISTINCT FROM (awaits_query_approval.bound).query_digest)))) AND (NOT (EXISTS (SELECT FROM public.kept_files WHERE ((kept_files.job_id = (awaits_query_approval.bound).job_id) AND kept_files.is_fixed)))));

-- The standing order that will replace this job or may still do so, and otherwise null.
CREATE FUNCTION public.awaits_standing_order(job public.export_jobs) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT standing_order FROM public.standing_order_outlook(job) WHERE verdict IN ('due', 'held', 'waits_for_newer'));
END $$;

-- Counts rows by how they stand, and records those as owed that no file has. is_ordinary says that the next run would
-- return them.
CREATE FUNCTION public.balance_rows(named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[], OUT tallies jsonb, OUT found_places integer[]) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET work_mem TO '32MB'
    AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    reason text := CASE WHEN is_ordinary THEN 'due'
                        WHEN own.horizon < (SELECT checked_since FROM row_records WHERE id = own.record_id) THEN 'unsure' ELSE 'late' END;
    owed uuid[];
    versions bigint[];
BEGIN
    WITH judged AS MATERIALIZED (
        SELECT place, standing, digest <> digests[place] AS differs,
               -- A file that was built since the balance began may have a newer version than the balance sees.
               standing IS NULL OR coalesce(own.send = 'changes' AND digest <> digests[place] AND built_at < own.began_at
                                            AND (standing = 'delivered' OR NOT has_come_back(
                                                keys[place], (SELECT batch_id FROM row_entries WHERE key = keys[place] AND is_current))), false) AS is_new
        FROM standing_of_rows(keys))
    SELECT ARRAY(SELECT place FROM judged WHERE is_new), (
        SELECT jsonb_agg(tally) FROM (
            SELECT standing, currency, count(*) AS rows, sum(amount)::text AS sum, count(*) FILTER (WHERE differs AND own.send = 'once') AS with_other_values
            FROM (SELECT array_agg(CASE WHEN is_new THEN 'owed' ELSE standing END) AS standings, array_agg(differs) AS differences
                  FROM (SELECT * FROM judged ORDER BY place) AS sorted) AS listed,
                 unnest(standings, differences, amounts, currencies) AS one (standing, differs, amount, currency)
            GROUP BY standing, currency) AS tally)
    INTO found_places, tallies;
    IF found_places = '{}' THEN
        RETURN;
    END IF;
    -- Builds wait only for this part.
    PERFORM FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    SELECT array_agg(keys[place]), array_agg(digests[place]) INTO owed, versions FROM unnest(found_places) AS place;
    UPDATE row_debts SET seen_by = named, is_missing = false, why = CASE WHEN why <> 'due' THEN why WHEN is_ordinary THEN 'due' ELSE 'late' END
    WHERE key = ANY (owed) AND (why IN ('late', 'unsure') OR (why = 'due' AND is_missing));
    PERFORM add_debts(own, owed, versions, reason);
    PERFORM follow_debts(own.record_id, owed);
END $$;
REVOKE ALL ON FUNCTION balance_rows(named bigint, is_ordinary boolean, keys uuid[], digests bigint[], amounts numeric[], currencies text[], OUT tallies jsonb, OUT found_places integer[]) FROM PUBLIC;
GRANT ALL ON FUNCTION balance_rows TO waybill_worker;

-- True of a batch that was delivered or skipped, that had nothing to send, or whose rows have all gone to pieces.
CREATE FUNCTION public.batch_has_arrived(batch public.row_batches) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN batch.built_at IS NOT NULL AND (
        batch.kind = 'skip'
        OR EXISTS (SELECT FROM carriers_of(batch) WHERE fate_of_rows(job) = 'arrived') AND NOT (standing_of_batch(batch)).is_open
        OR batch.rows_taken = 0 AND EXISTS (SELECT FROM export_jobs JOIN deliveries USING (tenant_id, delivery_key)
                                            WHERE id = batch.job_id AND (rejection ->> 'code' = 'nothing_to_send' OR last_piece IS NOT NULL)));
END $$;
REVOKE ALL ON FUNCTION batch_has_arrived(batch row_batches) FROM PUBLIC;
GRANT ALL ON FUNCTION batch_has_arrived TO waybill_worker;

-- The batches of all attempts and jobs of a delivery key, under once or changes.
CREATE FUNCTION public.batches_of_delivery(tenant uuid, key text) RETURNS SETOF public.row_batches
    LANGUAGE plpgsql STABLE ROWS 2
    AS $$
BEGIN
    RETURN QUERY SELECT batch.* FROM export_jobs AS job, LATERAL (SELECT * FROM row_batches WHERE job_id = job.id OFFSET 0) AS batch
                 WHERE job.tenant_id = tenant AND job.delivery_key = key AND batch.send <> 'all';
END $$;
REVOKE ALL ON FUNCTION batches_of_delivery(tenant uuid, key text) FROM PUBLIC;

-- Begins the balance of one query with one scope. Null while the record waits for a person.
CREATE FUNCTION public.begin_balance(of_record integer, asked jsonb, reach interval) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    known row_records;
    own row_batches;
    scope bytea;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    scope := sha256(known.secret || convert_to(asked ->> 'scope', 'UTF8'));
    IF installation_is_held() OR why_rows_wait(known.destination_id) IS NOT NULL
       OR ((asked -> 'covers')::boolean AND reaches_behind_purge(known, scope)) THEN
        RETURN NULL;
    END IF;
    INSERT INTO row_batches (record_id, kind, send, is_open, scope_digest, period_end, since, horizon)
    SELECT of_record, 'balance', known.send, false, scope, (asked ->> 'period_end')::timestamptz, next,
           least(next, greatest(clock_timestamp() - reach, clear_of_purge(known)))
    FROM delivered_until(of_record, scope) AS next RETURNING * INTO own;
    RETURN jsonb_build_object('batch', own.id, 'delivered_until', own.since, 'horizon', own.horizon,
                              'stops_at_purge', coalesce(clear_of_purge(known) > clock_timestamp() - reach, false));
END $$;
REVOKE ALL ON FUNCTION begin_balance(of_record integer, asked jsonb, reach interval) FROM PUBLIC;
GRANT ALL ON FUNCTION begin_balance TO waybill_worker;

-- Begins to read an answer, and ends any other reading of it. What has been read to its end is never read again.
CREATE FUNCTION public.begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE answers SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable';
    IF FOUND THEN
        PERFORM forget_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
REVOKE ALL ON FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION begin_reading TO waybill_worker;

-- Sets a record aside because it is about another receiver, other rows or other keys. Its rows can still be found.
CREATE FUNCTION public.begin_record_anew(known public.row_records, why text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    former integer := record_returned_to(known);
    -- The same answer may have been given, and rows sent after it, in the time that a restore has lost.
    may_have_sent boolean := known.restored_after IS NOT NULL
        AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND id > known.restored_after AND is_whole);
BEGIN
    UPDATE row_records SET retired_at = clock_timestamp(), former_query = query, query = format('%s (former record %s)', query, id), question = NULL
    WHERE id = known.id;
    UPDATE row_records SET retired_at = NULL, query = former_query, former_query = NULL, send = known.send WHERE id = former;
    INSERT INTO row_records (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline, receiver, sources)
    SELECT known.destination_id, known.query, known.row_key, known.send,
           why = 'other_key_type' OR may_have_sent, known.known_system, known.known_timeline, receiver_in_force(known.destination_id),
           CASE why WHEN 'other_source' THEN ARRAY[known.question_about] ELSE '{}' END
    WHERE NOT FOUND;
END $$;
REVOKE ALL ON FUNCTION begin_record_anew(known row_records, why text) FROM PUBLIC;

-- Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a
-- person's skip. After Again, the caller repeats the call.
CREATE FUNCTION public.begin_rows(destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running');
    known row_records;
    batch row_batches;
    earlier row_batches[];
    scope bytea;
    begun jsonb := '{}';
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination AND retired_at IS NULL ORDER BY id FOR NO KEY UPDATE;
    IF own_rules IS DISTINCT FROM (SELECT rules #> '{rows,queries}' FROM destinations WHERE id = destination) THEN
        RETURN '"OtherRules"';
    ELSIF named IS NOT NULL AND own.id IS NULL THEN
        RETURN '"NotOwner"';
    ELSIF installation_is_held() OR (named IS NOT NULL AND why_rows_wait(destination) IS NOT NULL) THEN
        RETURN '"Waits"';
    ELSIF EXISTS (SELECT FROM export_jobs AS job, row_records AS kept
                  WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND job.status = 'OutcomeUnknown'
                    AND kept.destination_id = destination AND kept.retired_at IS NULL AND kept.send <> 'all'
                    AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches AS one ON one.id = batch_id WHERE record_id = kept.id)) THEN
        RETURN '"Unrepeatable"';
    END IF;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = known.id AND is_open;
        IF settle_record(known.id) THEN
            RETURN '"Again"';
        END IF;
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        IF named IS NOT NULL AND (asked #> ARRAY[known.query, 'covers'])::boolean AND asked #>> ARRAY[known.query, 'since'] IS NULL
           AND reaches_behind_purge(known, scope) THEN
            UPDATE row_records SET question = 'purged', question_about = encode(scope, 'hex') WHERE id = known.id;
            RETURN '"Waits"';
        END IF;
        UPDATE row_batches SET rows_seen = 0 WHERE record_id = known.id AND is_open AND rows_seen > 0 AND named IS NOT NULL;
    END LOOP;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        earlier := ARRAY(SELECT one FROM export_jobs AS job JOIN row_batches AS one ON one.job_id = job.id
                         WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND known.send <> 'all'
                           AND one.record_id = known.id AND NOT isempty(one.held));
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since, covers_until,
                                 counts_debts, period_end, max_rows)
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(min(one.since), delivered_until(known.id, scope), (asked #>> ARRAY[known.query, 'since'])::timestamptz),
               CASE WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                    THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz) END,
               named IS NOT NULL AND known.send <> 'all', (asked #>> ARRAY[known.query, 'period_end'])::timestamptz,
               CASE WHEN count(*) = 0 AND named IS NOT NULL THEN (own_rules #>> ARRAY[known.query, 'max_rows'])::integer END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(known.query, jsonb_build_object(
            'record', known.id, 'batch', batch.id, 'secret', encode(known.secret, 'hex'), 'delivered_until', batch.since,
            'bad_rows', (SELECT count(*) FROM debts_in(known.id) AS debt WHERE needs_person AND debt.why = 'bad'),
            'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))));
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
REVOKE ALL ON FUNCTION begin_rows(destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval) FROM PUBLIC;
GRANT ALL ON FUNCTION begin_rows TO waybill_worker;

-- Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, and a
-- job within the period before an older one, unless the latest of those still awaits its answer.
CREATE FUNCTION public.best_fits(answer public.answers, jobs uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    period_began timestamptz := answer.listed_at - make_interval(secs => (answer.rules ->> 'period_seconds')::float8);
BEGIN
    RETURN ARRAY(
        WITH sent AS (SELECT * FROM public.export_jobs WHERE id = ANY (jobs) AND publish_intended_at < answer.listed_at),
        ranked AS (
            SELECT id, publish_intended_at, rank() OVER (ORDER BY
                       status = 'Failed' AND EXISTS (SELECT FROM sent AS later
                                                     WHERE later.delivery_key = sent.delivery_key AND later.created_at > sent.created_at),
                       -- The answer to the last job before the period may only be late.
                       publish_intended_at < period_began AND EXISTS (SELECT FROM sent WHERE publish_intended_at >= period_began)
                           AND (publish_intended_at < (SELECT max(publish_intended_at) FROM sent WHERE publish_intended_at < period_began)
                                OR EXISTS (SELECT FROM public.job_answers WHERE job_id = sent.id AND result <> 'received'))) AS place
            FROM sent)
        SELECT id FROM ranked WHERE place = 1 OR public.has_unknown_age(answer) ORDER BY publish_intended_at DESC LIMIT 10);
END $$;
REVOKE ALL ON FUNCTION best_fits(answer answers, jobs uuid[]) FROM PUBLIC;

-- Gives the replacement of a scheduled job its queries. A standing order repeats those of the job before it.
CREATE FUNCTION public.bind_replacement_to_queries() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    SELECT NEW.id, earlier.destination_id, earlier.chain, earlier.scope_keys,
           coalesce(CASE WHEN NEW.standing_order_id IS NULL THEN corrected_queries(earlier.chain) END, earlier.query_digest)
    FROM export_jobs AS job JOIN scheduled_jobs AS earlier ON earlier.job_id = job.id
    WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key
    ORDER BY job.created_at DESC LIMIT 1;
    RETURN NULL;
END $$;

-- After a refused login: true if that account had just let another of our attempts in, which limits it to one session.
-- Null: others are still trying.
CREATE FUNCTION public.blame_other_session(destination uuid, asking uuid, worker text, login_seconds double precision, idle_seconds double precision) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    was_open boolean;
    may_be_open boolean;
BEGIN
    SELECT bool_or(job.delivery_authorized_at IS NOT NULL
                   AND (job.lease_expires_at > clock_timestamp()
                        -- A worker uses its own idle session of a destination again; any other one is in the way.
                        OR finished.recorded_at > clock_timestamp() - make_interval(secs =>
                            CASE WHEN job.claimed_by = worker AND job.destination_id = destination THEN login_seconds
                                 ELSE login_seconds + idle_seconds END))),
           bool_or(job.status = 'Running' AND job.id IS DISTINCT FROM asking)
    INTO was_open, may_be_open
    FROM destinations AS own
    JOIN destinations AS member ON lower(member.endpoint) = lower(own.endpoint)
    CROSS JOIN LATERAL (SELECT job_id FROM export_attempt_events
                        WHERE kind = 'Claimed' AND detail ->> 'destination_id' = member.id::text
                        ORDER BY recorded_at DESC LIMIT 1000) AS claimed
    JOIN export_jobs AS job ON job.id = claimed.job_id
    LEFT JOIN export_attempt_events AS finished
           ON finished.job_id = job.id AND finished.attempt_id = job.attempt_id AND finished.kind = 'Finished'
    WHERE own.id = destination;
    IF was_open THEN
        UPDATE destinations SET one_session_until = clock_timestamp() + interval '1 day' WHERE id = destination;
        RETURN true;
    END IF;
    RETURN CASE WHEN may_be_open THEN NULL ELSE false END;
END $$;
REVOKE ALL ON FUNCTION blame_other_session(destination uuid, asking uuid, worker text, login_seconds double precision, idle_seconds double precision) FROM PUBLIC;
GRANT ALL ON FUNCTION blame_other_session TO waybill_reconciler, waybill_recovery, waybill_worker;

-- The file under a reused name that made a job fail as FinalNameOccupied, and who has adopted it since. overtaken: a
-- later job has been delivered under that name.
CREATE FUNCTION public.blocking_file(job public.export_jobs) RETURNS TABLE(name text, bytes bigint, sha256 bytea, seen_at timestamp with time zone, adopted_by text, overtaken boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT seen.*,
           (SELECT adopted.adopted_by FROM public.adopted_files AS adopted
            WHERE adopted.destination_id = job.destination_id AND adopted.recorded_at > seen.seen_at
              AND (adopted.name, adopted.bytes, adopted.sha256) IS NOT DISTINCT FROM (seen.name, seen.bytes, seen.sha256)
            ORDER BY adopted.id LIMIT 1),
           EXISTS (SELECT FROM public.export_jobs AS later
                   WHERE later.destination_id = job.destination_id AND later.created_at > job.created_at
                     AND later.status = 'Completed' AND later.expected_file_name = seen.name
                     AND later.delivery_authorized_at > seen.seen_at)
    FROM (SELECT detail #>> '{look,at}' AS name, (detail #>> '{look,bytes}')::bigint AS bytes,
                 decode(detail #>> '{look,sha256}', 'hex') AS sha256, recorded_at AS seen_at
          FROM public.export_attempt_events
          WHERE job.failure_reason = 'FinalNameOccupied' AND job_id = job.id AND attempt_id = job.attempt_id
            AND detail #>> '{look,kind}' IN ('file', 'unknown') AND detail #>> '{look,bytes}' IS NOT NULL
          ORDER BY id LIMIT 1) AS seen
    WHERE EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}')
$$;

-- True for a session of Waybill 0.3.0 or earlier. Later releases say which they are.
CREATE FUNCTION public.caller_is_0_3_0() RETURNS boolean
    LANGUAGE sql STABLE
    RETURN ((current_setting('waybill.release'::text, true) IS NULL) AND (SESSION_USER ~ '^waybill_(api|corrector|dispatcher|reader|reconciler|recovery|worker)$'::text));

-- Cancels all members of a set, or none. The caller holds the lock of the set's own job.
CREATE FUNCTION public.cancel_members(named uuid, person text, why text) RETURNS text
    LANGUAGE plpgsql
    AS $$
DECLARE
    of_set uuid := (SELECT public.set_of(one) FROM public.export_jobs AS one WHERE id = named AND member_of IS NULL);
BEGIN
    IF of_set IS NULL THEN
        RETURN public.cancel_pieces(named, person, why);
    END IF;
    -- Cutoff 2 of a member waits for these locks, or the next statement sees it.
    PERFORM FROM public.export_jobs WHERE member_of = of_set ORDER BY id FOR NO KEY UPDATE;
    IF public.set_has_begun(of_set) THEN
        PERFORM public.wake_set(of_set);
        RETURN 'TooLate';
    ELSIF EXISTS (SELECT FROM public.export_jobs AS one WHERE member_of = of_set AND public.job_is_held(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    PERFORM public.cancel_part(member, person, why) FROM public.export_jobs AS member
    WHERE member_of = of_set AND status IN ('Queued', 'Running') AND stop_request_id IS NULL;
    RETURN 'Done';
END $$;

-- Cancels a member with its set, or a piece with its run. The caller holds the job's lock.
CREATE FUNCTION public.cancel_part(job public.export_jobs, person text, why text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    request uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.cancellation_requests (tenant_id, id, job_id, requested_by, reason, outcome, found_status, found_attempt_id,
                                              found_attempt_count, found_delivery_authorized_at)
    VALUES (job.tenant_id, request, job.id, person, why,
            CASE job.status WHEN 'Queued' THEN 'CanceledWhileQueued' WHEN 'Running' THEN 'StopRequested' ELSE 'AlreadyEnded' END,
            job.status, job.attempt_id, job.attempt_count, job.delivery_authorized_at);
    IF job.status = 'Queued' THEN
        UPDATE public.export_jobs SET status = 'Canceled', cancellation_request_id = request WHERE id = job.id;
    ELSIF job.status = 'Running' THEN
        UPDATE public.export_jobs SET stop_request_id = request WHERE id = job.id;
    END IF;
END $$;

-- Cancels those pieces of a run that have not left. TooLate says that others have, or may have. The caller holds the
-- lock of the named job.
CREATE FUNCTION public.cancel_pieces(named uuid, person text, why text) RETURNS text
    LANGUAGE plpgsql
    AS $$
DECLARE
    own public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = named);
    run uuid := coalesce(own.replaces_job_id, named);
BEGIN
    PERFORM public.wake_set(own.piece_of) WHERE own.piece_of IS NOT NULL;
    IF NOT EXISTS (SELECT FROM public.export_jobs WHERE piece_of = run) THEN
        RETURN 'Done';
    END IF;
    -- Cutoff 2 of a piece waits for these locks, or the next statement sees it.
    PERFORM FROM public.export_jobs WHERE piece_of = run AND status IN ('Queued', 'Running', 'Failed') ORDER BY id FOR NO KEY UPDATE;
    IF EXISTS (SELECT FROM public.export_jobs AS one WHERE piece_of = run AND status IN ('Queued', 'Running') AND public.job_is_held(one)) THEN
        RETURN 'HistoryUnknown';
    END IF;
    -- A piece that has failed after its publish stays a problem, so that it is never called canceled.
    PERFORM public.cancel_part(one, person, why) FROM public.export_jobs AS one
    WHERE piece_of = run AND stop_request_id IS NULL
      AND (status IN ('Queued', 'Running') OR (status = 'Failed' AND (public.arrival_of(one)).arrival = 'never'));
    PERFORM public.wake_set(run);
    RETURN CASE WHEN public.pieces_have_begun(run) THEN 'TooLate' ELSE 'Done' END;
END $$;

-- The jobs whose files have rows of a batch: the one that built it, the members of its set, replacements and resends.
CREATE FUNCTION public.carriers_of(batch public.row_batches) RETURNS TABLE(job public.export_jobs, positions int4multirange)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    SELECT one, '{[0,)}' FROM public.export_jobs AS one
    WHERE id = batch.job_id AND attempt_id = batch.attempt_id AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;

-- Creates the replacements that standing orders ask for. A host's logins can create no other job.
CREATE FUNCTION public.carry_out_standing_orders(most integer) RETURNS TABLE(job uuid, replaces uuid, standing_order bigint)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    candidate export_jobs;
BEGIN
    -- One host at a time, so that each counts what the others created.
    PERFORM pg_advisory_xact_lock(hashtextextended('standing orders', 0));
    FOR candidate IN
        SELECT failed.*
        FROM (SELECT DISTINCT ON (destination_id) destination_id, times FROM standing_orders ORDER BY destination_id, id DESC) AS in_force
        JOIN export_jobs AS failed USING (destination_id)
        CROSS JOIN standing_order_outlook(failed) AS outlook
        WHERE in_force.times > 0 AND failed.status = 'Failed' AND outlook.verdict = 'due'
        ORDER BY failed.created_at LIMIT most
    LOOP
        -- A cancellation locks its job's row. If it has that lock now, this sweep leaves the key alone. Otherwise it has
        -- committed, and the next statement sees it; or it waits for this sweep, and then finds the replacement.
        CONTINUE WHEN (SELECT count(*) FROM (SELECT FROM export_jobs
                                             WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key
                                             FOR SHARE SKIP LOCKED) AS locked)
                    < (SELECT count(*) FROM export_jobs WHERE tenant_id = candidate.tenant_id AND delivery_key = candidate.delivery_key);
        RETURN QUERY
        WITH created AS (
            INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key,
                                     replaces_job_id, created_by, replacement_reason, standing_order_id, woken_at,
                                     known_system, known_timeline)
            SELECT gen_random_uuid(), failed.tenant_id, 'Queued', 1, failed.destination_id, failed.scope, failed.priority,
                   failed.delivery_key, coalesce(failed.replaces_job_id, failed.id), in_force.ordered_by,
                   format('standing order %s: %s', in_force.id, in_force.reason), in_force.id, clock_timestamp(),
                   here.system, here.timeline
            FROM export_jobs AS failed
            CROSS JOIN standing_order_outlook(failed) AS outlook
            JOIN standing_orders AS in_force ON in_force.id = outlook.standing_order
            CROSS JOIN database_history() AS here
            WHERE failed.id = candidate.id AND outlook.verdict = 'due'
            ON CONFLICT DO NOTHING
            RETURNING id, replaces_job_id, standing_order_id, priority, woken_at)
        SELECT id, replaces_job_id, standing_order_id FROM created, add_wakeup(id, priority, woken_at);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION carry_out_standing_orders(most integer) FROM PUBLIC;
GRANT ALL ON FUNCTION carry_out_standing_orders TO waybill_recovery;

-- The SHA-256 of a job's kept file. For a set, it is the SHA-256 of what sha256sum prints for its files in order.
CREATE FUNCTION public.checksum_to_approve(own public.export_jobs) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF own.member_of IS NOT NULL OR public.set_of(own) IS NULL THEN
        RETURN (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = own.id);
    END IF;
    RETURN (SELECT sha256(convert_to(string_agg(encode(sha256, 'hex') || '  ' || kept_files.name || E'\n', '' ORDER BY place), 'UTF8'))
            FROM public.jobs_of_set(public.set_of(own)) JOIN public.kept_files ON job_id = (job).id JOIN public.uploads ON uploads.id = upload_id);
END $$;

-- Makes the latest entry of each row that is neither returned nor released its current one.
CREATE FUNCTION public.choose_current(keys uuid[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    revived bigint[];
BEGIN
    UPDATE row_entries AS entry SET is_current = false
    WHERE key = ANY (keys) AND is_current AND batch_id IS DISTINCT FROM (SELECT max(batch_id) FROM holders_of_row(entry.key));
    WITH chosen AS (
        UPDATE row_entries SET is_current = true WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM row_entries WHERE key = one AND NOT is_current AND batch_id + 0 = (SELECT max(batch_id) FROM holders_of_row(one)))
            FROM unnest(keys) AS one))
        RETURNING batch_id)
    SELECT array_agg(DISTINCT batch_id) INTO revived FROM chosen;
    PERFORM raise_refusals(batch) FROM row_batches AS batch WHERE id = ANY (revived);
END $$;
REVOKE ALL ON FUNCTION choose_current(keys uuid[]) FROM PUBLIC;

-- Begins a round at a destination whose rules in force are the caller's. While no answer is expected, a round is due
-- once an hour.
CREATE FUNCTION public.claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- During a hold, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id FROM destinations WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id) ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL) INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations ON destinations.id = own.id AND rules #>> '{answers,digest}' = own.digest
                         AND (enabled OR is_retired(own.id)) AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           -- A round takes a session, so jobs get a turn before it goes on, however short `every_seconds` is.
           OR CASE WHEN due_at > tried_at AND due_at < clock_timestamp()
              THEN due_at < clock_timestamp() - interval '30 seconds'
                   OR NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = own.id AND status = 'Queued')
              ELSE EXISTS (
                  SELECT FROM readers_in_force(own.id) AS reader
                  WHERE tried_at < clock_timestamp() - reader.every AND (tried_at < clock_timestamp() - interval '1 hour' OR EXISTS (
                      SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                        -- Silence needs a listing after the period, which begins only with the publish.
                        AND authorized_at > least(statement_timestamp() - period,
                                                  CASE WHEN is_silent THEN coalesce(upper(silent_for), reader.began_at - period) - interval '10 minutes' END)))) END)
    ORDER BY tried_at NULLS FIRST LIMIT 1 FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp() WHERE destination_id = destination;
END $$;
REVOKE ALL ON FUNCTION claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION claim_answer_folder TO waybill_worker;

-- Chooses one of these destinations whose daily balance is due, or whose queries have changed since the last.
CREATE FUNCTION public.claim_balance(served uuid[], query_digests text[]) RETURNS uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    claimed uuid;
BEGIN
    -- The first balance follows the first file by a day, and a host that dies in one delays the next by an hour.
    INSERT INTO row_balances (destination_id, due_at, query_digest)
    SELECT destination_id, min(began_at) + interval '1 day', query_digests[array_position(served, destination_id)]
    FROM row_records AS known, LATERAL (SELECT began_at FROM row_batches WHERE record_id = known.id ORDER BY id LIMIT 1) AS first
    WHERE destination_id = ANY (served) GROUP BY destination_id ON CONFLICT DO NOTHING;
    UPDATE row_balances SET due_at = clock_timestamp() + interval '1 hour', query_digest = query_digests[array_position(served, destination_id)]
    WHERE destination_id = (
        SELECT last.destination_id FROM unnest(served, query_digests) AS own (id, digest)
        JOIN row_balances AS last ON last.destination_id = own.id JOIN destinations USING (id)
        JOIN destination_versions AS version ON version.destination_id = own.id AND in_force_since IS NOT NULL AND version.query_digest = own.digest
        WHERE enabled AND (due_at <= clock_timestamp() OR last.query_digest <> own.digest) AND why_rows_wait(own.id) IS NULL AND NOT installation_is_held()
        ORDER BY due_at LIMIT 1 FOR UPDATE OF last SKIP LOCKED)
    RETURNING destination_id INTO claimed;
    RETURN claimed;
END $$;
REVOKE ALL ON FUNCTION claim_balance(served uuid[], query_digests text[]) FROM PUBLIC;
GRANT ALL ON FUNCTION claim_balance TO waybill_worker;

-- What would keep any host from claiming a queued job that policy allows. It takes no lock, so it serves only to tell
-- people.
CREATE FUNCTION public.claim_obstacles(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_is_held(job),
        'rate', (SELECT to_jsonb(one) FROM exhausted_rates(job.destination_id) AS one ORDER BY has_room_at DESC LIMIT 1),
        'sessions', exhausted_sessions(job.destination_id, NULL),
        'own_query_is_served', (
            SELECT EXISTS (SELECT FROM served_versions AS served JOIN destination_versions AS version USING (destination_id, digest)
                           WHERE destination_id = job.destination_id AND version.query_digest = bound.query_digest AND is_still_served(served))
            FROM scheduled_jobs AS bound WHERE job_id = job.id AND awaits_query_approval(bound)),
        'has_only_other_bundles', (
            SELECT coalesce(bool_and(in_force_since IS NULL), false)
            FROM served_versions AS served JOIN destination_versions USING (destination_id, digest)
            WHERE destination_id = job.destination_id AND is_still_served(served)));
END $$;
REVOKE ALL ON FUNCTION claim_obstacles(job export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION claim_obstacles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- How far back Waybill moves :delivered_until after a purge: half of the way to the forgotten rows, because the query
-- subtracts a margin.
CREATE FUNCTION public.clear_of_purge(known public.row_records) RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    RETURN ((known).purged_until + ((statement_timestamp() - (known).purged_until) / (2)::double precision));
REVOKE ALL ON FUNCTION clear_of_purge(known row_records) FROM PUBLIC;

-- A change of state outside allowed_transitions, possible only for a job that a restore affected.
CREATE FUNCTION public.close_held_job(tenant uuid, job uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    UPDATE public.export_jobs AS closed
    SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
    WHERE tenant_id = tenant AND id = job AND NOT delivery_forgotten
      AND ((status IN ('Queued', 'Running', 'Delivering') AND public.job_is_held(closed))
           -- A replacement that the database has forgotten delivered its key.
           OR (status = 'Failed' AND replaces_job_id IS NULL AND public.job_is_held(closed)
               AND NOT EXISTS (SELECT FROM public.export_jobs AS other
                               WHERE other.tenant_id = tenant AND other.delivery_key = closed.delivery_key
                                 AND other.status IN ('Queued', 'Running', 'Delivering', 'Completed')))
           -- It was released, and may have met its own file.
           OR (failure_reason = 'FinalNameOccupied' AND delivery_authorized_at IS NULL
               AND EXISTS (SELECT FROM public.accepted_losses AS accepted
                           WHERE coalesce(accepted.job_id, job) = job AND accepted.recorded_at > created_at)));
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION close_held_job(tenant uuid, job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION close_held_job TO waybill_corrector;

-- Records a person's decision about an open period: it gets this job, or none if the job is null.
CREATE FUNCTION public.close_period(period bigint, person text, job uuid, key text, parameters jsonb) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    left_open open_periods;
BEGIN
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM open_periods WHERE id = period) FOR KEY SHARE;
    SELECT * INTO left_open FROM open_periods WHERE id = period AND closed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'NotOpen';
    END IF;
    IF job IS NOT NULL THEN
        -- The period may have been sent in the time that a restore has lost.
        IF installation_is_held() OR EXISTS (
                SELECT FROM schedules WHERE chain = left_open.chain AND NOT history_is_known(NULL, known_system, known_timeline, true)) THEN
            RETURN 'Held';
        END IF;
        IF NOT create_period_job(left_open.destination_id, left_open.chain,
                                 coalesce(corrected_queries(left_open.chain), left_open.query_digest),
                                 left_open.period_end, person, job, key, parameters, NULL, NULL) THEN
            RETURN 'KeyTaken';
        END IF;
    END IF;
    UPDATE open_periods SET closed_at = clock_timestamp(), closed_by = person, job_id = job WHERE id = period;
    PERFORM flag_open_periods(left_open.destination_id);
    RETURN 'Closed';
END $$;
REVOKE ALL ON FUNCTION close_period(period bigint, person text, job uuid, key text, parameters jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION close_period TO waybill_api;

-- Closes the problems whose file is no longer owed. One that was never announced leaves no row.
CREATE FUNCTION public.close_problems() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM settle_record(id)
    FROM (SELECT id FROM row_records WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts)) ORDER BY id FOR NO KEY UPDATE SKIP LOCKED) AS known;
    -- An open problem of a dismissed file was about its rows.
    FOR ended IN SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
                 FROM open_problems WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed') LIMIT 1000 LOOP
        SELECT * INTO problem FROM problems WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION close_problems() FROM PUBLIC;
GRANT ALL ON FUNCTION close_problems TO waybill_recovery;

-- Records that the time since the last period of a removed schedule needs no file.
CREATE FUNCTION public.close_removed_schedule(of_chain uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE removed_schedules SET closed = true, last_occurrence = NULL, first_start = NULL,
                                 earliest_start = date_trunc('second', clock_timestamp())
    WHERE chain = of_chain AND NOT closed;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION close_removed_schedule(of_chain uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION close_removed_schedule TO waybill_api;

-- Counts the rows of waiting files that the source still has, and forgets versions that a restore has put in doubt.
CREATE FUNCTION public.compare_with_earlier_files(own public.row_batches, keys uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    waiting bigint[] := files_within(own);
    restored bigint := (SELECT restored_after FROM row_records WHERE id = own.record_id AND send = 'changes');
BEGIN
    IF waiting <> '{}' THEN
        UPDATE row_batches SET rows_seen = rows_seen + seen.count
        FROM (SELECT batch_id, count(*) FROM row_entries WHERE key = ANY (keys) AND is_current GROUP BY batch_id) AS seen
        WHERE id = seen.batch_id AND id = ANY (waiting);
    END IF;
    -- The first builds after a restore get the rows that may have changed in the lost time. Nobody knows which version the partner has.
    IF restored IS NOT NULL AND NOT EXISTS (
           SELECT FROM row_batches WHERE record_id = own.record_id AND id > restored AND is_whole AND scope_digest = own.scope_digest
             AND NOT was_lost_since(least(period_end, source_time, began_at))) THEN
        UPDATE row_entries SET digest = NULL WHERE key = ANY (keys) AND is_current AND batch_id + 0 <= restored AND digest IS NOT NULL;
    END IF;
END $$;
REVOKE ALL ON FUNCTION compare_with_earlier_files(own row_batches, keys uuid[]) FROM PUBLIC;

-- The totals of a job's file or set, and those of the latest deliveries of its destination.
CREATE FUNCTION public.compare_with_last(named uuid, most integer) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET jit TO 'off'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN jsonb_build_object('own', totals_of(senders_of(own)), 'earlier', ARRAY(
        SELECT totals_of(senders_of(one))
        FROM (SELECT one FROM export_jobs AS one
              WHERE destination_id = own.destination_id AND status = 'Completed' AND member_of IS NULL AND resends IS NULL
                AND NOT delivery_forgotten AND completed_by_pieces IS NULL AND delivery_key <> own.delivery_key
                -- One file of a set cannot be compared with whole sets.
                AND own.member_of IS NULL
              ORDER BY created_at DESC, id DESC LIMIT most) AS last));
END $$;
REVOKE ALL ON FUNCTION compare_with_last(named uuid, most integer) FROM PUBLIC;
GRANT ALL ON FUNCTION compare_with_last TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Moves a run from Queued to Completed if all its pieces have arrived. No login may take that edge by itself.
CREATE FUNCTION public.complete_run(named uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs;
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named FOR NO KEY UPDATE;
    UPDATE export_jobs SET status = 'Completed', completed_by_pieces = true
    WHERE id = named AND (SELECT NOT job_is_held(own) AND describe_pieces(own) ->> 'next' = 'complete');
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION complete_run(named uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION complete_run TO waybill_worker;

-- After a recovery, lets a record of rows go on once the partner's answers are read, unless one is about a file that no
-- journal had.
CREATE FUNCTION public.confirm_answered_records() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT loss_id, destination, EXISTS (SELECT FROM answers_about_forgotten_files(destination)) AS is_contradicted
        FROM recovered_losses JOIN accepted_losses AS accepted ON id = loss_id JOIN database_history() USING (system, timeline),
             unnest(awaits_answers) AS destination JOIN answer_folders AS folder ON destination_id = destination
        WHERE listed_at > accepted.recorded_at AND token IS NULL AND problem IS NULL AND coalesce(due_at < tried_at, true)
          AND NOT EXISTS (SELECT FROM answers WHERE destination_id = destination AND read_at IS NULL)
        FOR UPDATE OF recovered_losses SKIP LOCKED
    LOOP
        UPDATE recovered_losses SET awaits_answers = array_remove(awaits_answers, one.destination), is_in_doubt = is_in_doubt OR one.is_contradicted
        WHERE loss_id = one.loss_id;
        PERFORM trust_records(ARRAY[one.destination]) WHERE NOT one.is_contradicted;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION confirm_answered_records() FROM PUBLIC;

-- Records a person's word that the records of a destination lack no row that has left. False during a hold.
CREATE FUNCTION public.confirm_rows(destination uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF installation_is_held() THEN
        RETURN false;
    END IF;
    UPDATE row_records AS known
    SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline,
        checked_since = CASE WHEN wait_of_record(known) IN ('restored', 'earlier_files') THEN 'infinity' ELSE checked_since END,
        restored_after = CASE WHEN wait_of_record(known) = 'restored' THEN (SELECT max(id) FROM row_batches) ELSE restored_after END
    FROM database_history() AS here WHERE destination_id = destination AND retired_at IS NULL;
    PERFORM wake_job(id) FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at LIMIT 1000) AS waiting;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION confirm_rows(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION confirm_rows TO waybill_api;

-- The queries for a job that a person creates for an earlier period: those in force, or null if the schedule was
-- removed or the revision rolled back.
CREATE FUNCTION public.corrected_queries(of_chain uuid) RETURNS text
    LANGUAGE sql STABLE
    RETURN (SELECT in_force.query_digest FROM ((public.schedules schedule JOIN public.destinations destination ON ((destination.id = schedule.destination_id))) JOIN public.destination_versions in_force ON (((in_force.destination_id = destination.id) AND (in_force.in_force_since IS NOT NULL)))) WHERE ((schedule.chain = corrected_queries.of_chain) AND (in_force.revision = destination.revision)));

-- Counts the rows that these parts name. A stranger is a key that the job's file did not have, which only a record of
-- rows can show.
CREATE FUNCTION public.count_named_rows(job public.export_jobs, parts bigint[], of_query text, OUT accepted bigint, OUT refused bigint, OUT strangers bigint, OUT refused_strangers bigint, OUT own bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    batches bigint[] := ARRAY(
        SELECT batch.id FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE known.query = of_query AND known.retired_at IS NULL AND EXISTS (SELECT FROM public.row_entries WHERE batch_id = batch.id));
BEGIN
    SELECT count(*) FILTER (WHERE is_own AND worst = public.severity('accepted')), count(*) FILTER (WHERE is_own AND worst = public.severity('refused')),
           count(*) FILTER (WHERE NOT is_own), count(*) FILTER (WHERE NOT is_own AND worst = public.severity('refused')), count(*) FILTER (WHERE is_own)
    INTO accepted, refused, strangers, refused_strangers, own
    FROM (SELECT max(severity) AS worst, batches = '{}' OR bool_or(severity IS NULL) AS is_own
          FROM (SELECT row_digest, public.severity(result) FROM public.answer_rows WHERE part_id = ANY (parts) AND NOT is_group
                UNION ALL
                SELECT entry.key, NULL FROM public.rows_carried_by(job) AS one
                JOIN public.row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions
                WHERE one.batch_id = ANY (batches) AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = ANY (parts))) AS every_row
          GROUP BY row_digest) AS named
    WHERE worst IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION count_named_rows(job export_jobs, parts bigint[], of_query text, OUT accepted bigint, OUT refused bigint, OUT strangers bigint, OUT refused_strangers bigint, OUT own bigint) FROM PUBLIC;

-- How the refused rows of a job stand, for the logins that may not read the rows themselves.
CREATE FUNCTION public.count_refused_rows(of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed AND withholds_rows(record_id)),
           count(*) FILTER (WHERE NOT is_current AND withholds_rows(record_id)), count(*) FILTER (WHERE is_disputed)
    INTO releasable, released, disputed FROM refused_rows_on_record(of_job);
END $$;
REVOKE ALL ON FUNCTION count_refused_rows(of_job uuid, OUT releasable bigint, OUT released bigint, OUT disputed bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION count_refused_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The partner's own counts of a job's rows. A refusal always counts, and otherwise the latest decision does. The total
-- and the accepted rows are null where the partner has not counted them.
CREATE FUNCTION public.counts_of_partner(job uuid, OUT total bigint, OUT accepted bigint, OUT pending bigint, OUT refused bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    SELECT max((part).counted_rows), coalesce(max((part).counted_refused), 0) INTO total, refused FROM public.parts_of_job(job);
    SELECT (part).counted_accepted, (part).counted_pending INTO accepted, pending FROM public.parts_of_job(job)
    WHERE num_nonnulls((part).counted_accepted, (part).counted_pending) > 0 OR (part).file_result IN ('accepted', 'partly_accepted')
    -- A mere receipt may be listed after the decision.
    ORDER BY (part).counted_accepted IS NOT NULL OR (part).file_result IS DISTINCT FROM 'received' DESC, listed_at DESC LIMIT 1;
    pending := coalesce(pending, 0);
END $$;
REVOKE ALL ON FUNCTION counts_of_partner(job uuid, OUT total bigint, OUT accepted bigint, OUT pending bigint, OUT refused bigint) FROM PUBLIC;

-- Moves a schedule on by one run, which gets either its job or a row in open_periods.
CREATE FUNCTION public.create_occurrence(destination uuid, own_definition jsonb, own_queries text, previous timestamp with time zone, due timestamp with time zone, job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamp with time zone, latest timestamp with time zone, OUT moved_on boolean, OUT left_open text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    tenant uuid;
    schedule schedules;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    SELECT tenant_id INTO tenant FROM destinations WHERE id = destination FOR KEY SHARE;
    -- Of all hosts that found it due, and whose bundle has this schedule and the queries in force, one moves it on.
    UPDATE schedules
    SET last_occurrence = due,
        first_start = coalesce(first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity')
    WHERE destination_id = destination AND name = own_definition ->> 'name' AND definition = own_definition
      AND last_occurrence IS NOT DISTINCT FROM previous AND due > greatest(since, last_occurrence) AND due <= clock_timestamp()
      AND EXISTS (SELECT FROM destination_versions
                  WHERE destination_id = destination AND in_force_since IS NOT NULL AND query_digest = own_queries)
      AND history_is_known(NULL, known_system, known_timeline, true)
    RETURNING * INTO schedule;
    moved_on := FOUND;
    IF NOT moved_on THEN
        RETURN;
    END IF;
    IF unusable_key IS NULL THEN
        IF create_period_job(destination, schedule.chain, own_queries, due, 'schedule ' || schedule.name,
                             job, key, parameters, expected_by, latest) THEN
            RETURN;
        END IF;
    END IF;
    -- The job that has the key may have carried these rows, so only a person can say whether they are still to be sent.
    left_open := coalesce(unusable_key, format('the delivery key %s was taken', key));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    VALUES (destination, schedule.chain, (parameters ->> 'period_start')::timestamptz, due,
            own_definition -> 'scope', own_queries, left_open);
    PERFORM flag_open_periods(destination);
    PERFORM announce('schedule.period_open', tenant, destination, NULL, jsonb_build_object(
        'why', format('The schedule %s made no job for the period from %s to %s, because %s.',
                      schedule.name, parameters ->> 'period_start', parameters ->> 'period_end', left_open)));
END $$;
REVOKE ALL ON FUNCTION create_occurrence(destination uuid, own_definition jsonb, own_queries text, previous timestamp with time zone, due timestamp with time zone, job uuid, key text, unusable_key text, parameters jsonb, expected_by timestamp with time zone, latest timestamp with time zone, OUT moved_on boolean, OUT left_open text) FROM PUBLIC;
GRANT ALL ON FUNCTION create_occurrence TO waybill_recovery;

-- Creates the job of a period. False if its delivery key is taken.
CREATE FUNCTION public.create_period_job(destination uuid, of_chain uuid, queries text, due timestamp with time zone, creator text, job uuid, key text, parameters jsonb, expected_by timestamp with time zone, latest timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    tenant uuid := (SELECT tenant_id FROM destinations WHERE id = destination);
BEGIN
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, deadline, not_after)
    VALUES (tenant, key, job, expected_by, latest) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, delivery_key, created_by, occurrence,
                             woken_at, known_system, known_timeline)
    SELECT job, tenant, 'Queued', 1, destination, parameters, key, creator, due, clock_timestamp(), system, timeline
    FROM database_history();
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    VALUES (job, destination, of_chain, ARRAY(SELECT jsonb_object_keys(parameters)), queries);
    PERFORM wake_job(job);
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION create_period_job(destination uuid, of_chain uuid, queries text, due timestamp with time zone, creator text, job uuid, key text, parameters jsonb, expected_by timestamp with time zone, latest timestamp with time zone) FROM PUBLIC;

-- Creates a new delivery of a delivered job's kept file, or of all files of its set. Any other outcome than Created
-- names the job that is in the way.
CREATE FUNCTION public.create_resend(new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text, OUT about uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = named));
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    sent export_jobs[];
    created export_jobs;
    key text;
BEGIN
    -- One resend at a time for a delivery and its members.
    PERFORM pg_advisory_xact_lock(hashtextextended(coalesce(first.member_of, first.id)::text, 4));
    sent := ARRAY(SELECT job FROM jobs_of_set(original.id) WHERE whole_set OR (job).delivery_key = original.delivery_key ORDER BY place);
    -- A resend that failed is sent again from the first delivery.
    sent := ARRAY(SELECT (SELECT job FROM jobs_of_set(coalesce(one.resends, one.replaces_job_id, one.id)) ORDER BY place DESC LIMIT 1)
                  FROM unnest(sent) AS one);
    SELECT 'NotDelivered', id INTO outcome, about FROM unnest(sent) AS one
    WHERE status <> 'Completed' AND NOT coalesce((SELECT delivery_forgotten FROM export_jobs WHERE id = one.member_of), false) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    PERFORM FROM uploads WHERE id IN (SELECT upload_id FROM kept_files JOIN unnest(sent) AS one ON one.id = job_id) FOR SHARE;
    SELECT 'NotKept', one.id INTO outcome, about FROM unnest(sent) AS one
    WHERE NOT EXISTS (SELECT FROM kept_files JOIN uploads ON uploads.id = upload_id
                      -- After a restore, a person may have closed a job whose last build was not the one that left.
                      WHERE job_id = one.id AND removed_at IS NULL AND (is_fixed OR sha256 = one.expected_file_sha256)) LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'Outdated', one.id INTO outcome, about
    FROM unnest(sent) AS one JOIN kept_files AS kept ON kept.job_id = one.id JOIN row_files USING (upload_id)
    WHERE obstacle_of_rows(batch_id, positions, true) = 'outdated' LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT 'ResendOpen', other.id INTO outcome, about
    FROM unnest(sent) AS one JOIN export_jobs AS other ON other.resends = coalesce(one.replaces_job_id, one.id)
    WHERE other.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') OR awaits_standing_order(other) IS NOT NULL
    ORDER BY other.member_of NULLS FIRST LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    key := first.delivery_key || '/resend-' || (SELECT count(*) + 1 FROM export_jobs WHERE resends = first.id AND replaces_job_id IS NULL);
    INSERT INTO deliveries (tenant_id, delivery_key, original_job_id, partner_key, resend_reason)
    SELECT tenant_id, key, new_job, coalesce(partner_key, delivery_key), reason
    FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key;
    INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, scope, priority, delivery_key, created_by, woken_at,
                             known_system, known_timeline, resends)
    SELECT new_job, first.tenant_id, 'Queued', 1, first.destination_id, first.scope, first.priority, key, person, clock_timestamp(),
           system, timeline, first.id
    FROM database_history() RETURNING * INTO created;
    PERFORM wake_job(new_job);
    FOR place IN 1..cardinality(sent) LOOP
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                built_at, needs_second_person, rows_upload_id)
        SELECT CASE WHEN place = cardinality(sent) THEN new_job
                    ELSE add_member(created, new_job, place, coalesce(sent[place].replaces_job_id, sent[place].id)) END,
               upload_id, clear_upload_id, CASE WHEN cardinality(sent) = 1 THEN coalesce(other_name, name) ELSE name END, member, part,
               row_count, serial, is_encrypted, true, keep, built_at, kept.needs_second_person,
               -- The last file of a set has the rows of all files, which say nothing about that file alone.
               CASE WHEN cardinality(sent) > 1 OR set_of(sent[place]) IS NULL THEN rows_upload_id END
        FROM kept_files AS kept WHERE job_id = sent[place].id;
    END LOOP;
    PERFORM announce_wait_for_approval(new_job);
    SELECT 'Created', new_job INTO outcome, about;
END $$;
REVOKE ALL ON FUNCTION create_resend(new_job uuid, named uuid, person text, reason text, other_name text, whole_set boolean, OUT outcome text, OUT about uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION create_resend TO waybill_api;

-- System identifier and timeline of this database. They change when commits may have been lost.
CREATE FUNCTION public.database_history(OUT system bigint, OUT timeline bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    SELECT control.system_identifier
               # (origin.jobs_oid # 'public.export_jobs'::regclass::oid::bigint)
               # coalesce((SELECT mark FROM public.restores ORDER BY id DESC LIMIT 1), 0),
           ('x' || lpad(substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), 16, '0'))::bit(64)::bigint
    INTO STRICT system, timeline
    FROM pg_control_system() AS control, public.database_origin AS origin;
END $$;

-- The debts of a record whose rows have not arrived.
CREATE FUNCTION public.debts_in(of_record integer) RETURNS SETOF public.row_debts
    LANGUAGE sql STABLE
    AS $$
    SELECT debt.* FROM public.row_batches AS origin JOIN public.row_debts AS debt ON debt.batch_id = origin.id
    WHERE origin.record_id = of_record AND origin.has_debts
      AND NOT coalesce(debt.position <@ ((SELECT jsonb_object_agg(payer, arrived) FROM public.paying_batches(of_record)) ->> carried_by::text)::int4multirange, false)
$$;
REVOKE ALL ON FUNCTION debts_in(of_record integer) FROM PUBLIC;

-- The debts of a piece's batch. It looks them up by their keys, because thousands of other batches may have debts too.
CREATE FUNCTION public.debts_of_piece(batch public.row_batches) RETURNS TABLE(key uuid, why text, needs_person boolean, is_carried boolean)
    LANGUAGE plpgsql STABLE ROWS 10
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    IF batch.returned_at IS NULL AND NOT batch.was_passed AND NOT batch.has_debts THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT one.key, CASE WHEN one.is_missing THEN 'missing' ELSE one.why END, one.needs_person, coalesce(carrier.is_open, false)
    FROM (SELECT (debt).carried_by, array_agg(debt) AS debts
          FROM (SELECT (SELECT own FROM row_debts AS own WHERE own.key = entry.key) AS debt FROM row_entries AS entry WHERE batch_id = batch.id OFFSET 0) AS found
          WHERE (debt).owed_by @> batch.id GROUP BY 1) AS owed
    LEFT JOIN LATERAL (SELECT arrived_rows(other) AS arrived, is_open AND id <> batch.id AND isempty(returning_rows(other)) AS is_open
                       FROM row_batches AS other WHERE id = owed.carried_by OFFSET 0) AS carrier ON true
    CROSS JOIN LATERAL (SELECT * FROM unnest(owed.debts) WHERE NOT coalesce(position <@ carrier.arrived, false) OFFSET 0) AS one
    WHERE one.is_missing OR (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id);
END $$;
REVOKE ALL ON FUNCTION debts_of_piece(batch row_batches) FROM PUBLIC;

-- Sends or writes off the rows that balances have found and that no run would take.
CREATE FUNCTION public.decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    keys uuid[];
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    keys := ARRAY(SELECT key FROM debts_in(of_record) AS debt
                  WHERE needs_person AND (why = 'late' OR (NOT sends AND (is_missing OR why = 'unsure')
                                                           AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id))) LIMIT 16384);
    IF sends THEN
        PERFORM make_due(keys);
    ELSE
        PERFORM write_off(of_record, keys, person, words_of_person);
    END IF;
    RETURN cardinality(keys);
END $$;
REVOKE ALL ON FUNCTION decide_balanced_rows(of_record integer, sends boolean, person text, words_of_person text) FROM PUBLIC;
GRANT ALL ON FUNCTION decide_balanced_rows TO waybill_api;

-- Makes the rows that a delivery owes owed, held or written_off. With only_stuck, it writes off only those that need a
-- person.
CREATE FUNCTION public.decide_rows_of(named uuid, decision text, only_stuck boolean, person text, words_of_person text) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    batch row_batches;
    keys uuid[];
BEGIN
    FOR batch IN SELECT * FROM batches_of_delivery(own.tenant_id, owed_key(own)) ORDER BY record_id, id LOOP
        PERFORM FROM row_records WHERE id = batch.record_id FOR NO KEY UPDATE;
        PERFORM review_row_batch(id, true) FROM row_batches WHERE record_id = batch.record_id AND is_open;
        IF settle_record(batch.record_id) THEN
            RETURN 1;
        END IF;
        keys := ARRAY(SELECT key FROM debts_in(batch.record_id)
                      WHERE owed_by @> batch.id AND (needs_person OR NOT (is_surplus AND batch_id = batch.id))
                        AND CASE decision WHEN 'owed' THEN why = 'held' WHEN 'held' THEN why <> 'held'
                                                                  ELSE needs_person OR NOT only_stuck END LIMIT 16384);
        IF keys = '{}' THEN
            UPDATE row_batches SET rows_dropped = 0 WHERE id = batch.id AND decision = 'written_off';
            CONTINUE;
        ELSIF decision = 'written_off' THEN
            PERFORM write_off(batch.record_id, keys, person, words_of_person);
        ELSE
            UPDATE row_debts SET why = CASE decision WHEN 'held' THEN 'held' ELSE 'due' END WHERE key = ANY (keys);
        END IF;
        RETURN cardinality(keys);
    END LOOP;
    RETURN 0;
END $$;
REVOKE ALL ON FUNCTION decide_rows_of(named uuid, decision text, only_stuck boolean, person text, words_of_person text) FROM PUBLIC;
GRANT ALL ON FUNCTION decide_rows_of TO waybill_api;

-- The time up to which no row of this scope is owed; 1970 if there is none.
CREATE FUNCTION public.delivered_until(of_record integer, scope bytea) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
    owed_since timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM row_batches AS batch, standing_of_batch(batch) AS now
    WHERE record_id = of_record AND (batch.is_open OR batch.held <> applied) AND (rows_taken > 0 OR built_at IS NULL)
      AND (now.is_open OR NOT applied * int4multirange(int4range(0, rows_read)) <@ now.held);
    SELECT (batch).covers_until INTO latest
    FROM (SELECT batch FROM row_batches AS batch
          WHERE record_id = of_record AND scope_digest = scope AND covers_until < first_unsettled AND (built_at < first_unsettled OR since IS NULL)
          ORDER BY covers_until DESC OFFSET 0) AS earlier
    WHERE batch_has_arrived(batch) LIMIT 1;
    SELECT min(since) INTO owed_since FROM row_batches AS origin
    WHERE record_id = of_record AND has_debts AND scope_digest = scope
      AND EXISTS (SELECT FROM debts_in(of_record) WHERE batch_id = origin.id AND why NOT IN ('late', 'unsure') OFFSET 0);
    RETURN least(coalesce(latest, 'epoch'),
                 (SELECT greatest(owed_since, clear_of_purge(known)) FROM row_records AS known WHERE id = of_record AND owed_since IS NOT NULL));
END $$;
REVOKE ALL ON FUNCTION delivered_until(of_record integer, scope bytea) FROM PUBLIC;
GRANT ALL ON FUNCTION delivered_until TO waybill_api, waybill_worker;

-- The key of a delivery that one of these words names, or that had one of these rows.
CREATE FUNCTION public.delivery_quoted_by(destination uuid, words text[], digests uuid[]) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (SELECT delivery_key FROM export_jobs WHERE destination_id = destination AND id = coalesce(
        (SELECT job_id FROM quotes WHERE destination_id = destination AND quote = ANY (words) ORDER BY authorized_at DESC LIMIT 1),
        (SELECT jobs[cardinality(jobs)] FROM jobs_with_rows(digests) LIMIT 1)));
END $$;
REVOKE ALL ON FUNCTION delivery_quoted_by(destination uuid, words text[], digests uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION delivery_quoted_by TO waybill_worker;

-- How a delivery stands as a whole, and which of its jobs shows that. The console, the doctor, the metrics and the
-- messages all take their answer from here. is_late: it is still owed, and has missed its deadline.
CREATE FUNCTION public.delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    file record := file_state(tenant, key);
BEGIN
    state := state_with_rows(tenant, key, file.state, file.job);
    job := file.job;
    IF (state = 'failed' AND is_left_to_its_run(job))
       OR (state IN ('dismissed', 'canceled') AND (SELECT pieces_owe_rows(original_job_id) FROM deliveries
                                                   WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL)) THEN
        state := 'rows_to_follow';
    END IF;
    is_late := file.is_late AND state = file.state;
    IF state <> file.state AND caller_is_0_3_0() THEN
        -- With these states, such a host neither announces the problem nor closes it.
        state := CASE state WHEN 'rows_settled' THEN 'dismissed' ELSE 'waiting' END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION delivery_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION delivery_state TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Says in words how the descriptions of two versions differ.
CREATE FUNCTION public.describe_changes(before jsonb, after jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE
    RETURN (SELECT string_agg(CASE WHEN (earlier.value IS NULL) THEN format('%s added: %s'::text, key, later.value) WHEN (later.value IS NULL) THEN format('%s removed (it was %s)'::text, key, earlier.value) ELSE format('%s changed from %s to %s'::text, key, earlier.value, later.value) END, '; '::text ORDER BY key) AS string_agg FROM (jsonb_each_text(describe_changes.before) earlier(key, value) FULL JOIN jsonb_each_text(describe_changes.after) later(key, value) USING (key)) WHERE (earlier.value IS DISTINCT FROM later.value));

-- A job's kept file, with its approval.
CREATE FUNCTION public.describe_kept_file(named uuid) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT to_jsonb(kept) || jsonb_build_object(
                'rows', row_count, 'content', public.describe_upload(upload_id), 'clear_text', public.describe_upload(clear_upload_id),
                'row_tables', public.describe_upload(rows_upload_id),
                'kept_until', public.kept_until(upload_id), 'needs_second_person', public.needs_second_person(kept),
                'awaits_approval', public.awaits_approval(kept))
            FROM public.kept_files AS kept WHERE job_id = named);
END $$;

-- How far the pieces of a run have come, and what the run does next. Null for any other job.
CREATE FUNCTION public.describe_pieces(own public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    delivery deliveries := (SELECT one FROM deliveries AS one WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key);
    run uuid := delivery.original_job_id;
    created record;
    rest record;
BEGIN
    IF delivery.last_piece IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT count(*) FILTER (WHERE replaces_job_id IS NULL) AS pieces, coalesce(sum(row_count) FILTER (WHERE status = 'Completed'), 0) AS rows
    INTO created FROM export_jobs WHERE piece_of = run;
    SELECT count(*) AS pieces, count(*) FILTER (WHERE standing = 'under_way') AS under_way, count(*) FILTER (WHERE standing = 'failed') AS failed,
           count(*) FILTER (WHERE standing = 'unknown') AS unknown, count(*) FILTER (WHERE standing = 'unsent') AS unsent,
           -- Later pieces have taken the place of these.
           count(*) FILTER (WHERE standing = 'postponed' AND (own.status = 'Completed' OR ended_at < delivery.pieces_built_at)) AS followed
    INTO rest FROM undelivered_pieces(run);
    RETURN (to_jsonb(rest) - 'pieces' - 'followed') || jsonb_build_object(
        'total', greatest(delivery.planned_pieces, created.pieces) - rest.followed, 'delivered', created.pieces - rest.pieces,
        'delivered_rows', created.rows, 'last_number', delivery.last_piece, 'has_begun', pieces_have_begun(run),
        'problems', ARRAY(SELECT to_jsonb(one) FROM troubled_pieces(own, 5) AS one),
        'next', CASE WHEN own.status <> 'Queued' THEN NULL WHEN rest.under_way > 0 THEN 'wait'
                     ELSE next_step_of_run(own, delivery, delivery.planned_pieces - created.pieces) END);
END $$;
REVOKE ALL ON FUNCTION describe_pieces(own export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION describe_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What a destination owes, how far it has delivered, and what its last balance found.
CREATE FUNCTION public.describe_record_of(destination uuid) RETURNS jsonb
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT jsonb_build_object(
        'owed', (SELECT coalesce(jsonb_object_agg(why, count), '{}') FROM (SELECT why, count(*) FROM owed_at(destination) GROUP BY why) AS counted),
        'delivered_until', (SELECT coalesce(jsonb_object_agg(query, delivered_until(known.id, scope_digest)), '{}')
                            FROM row_records AS known, LATERAL (SELECT scope_digest FROM row_batches WHERE record_id = known.id AND covers_until IS NOT NULL
                                                                ORDER BY id DESC LIMIT 1) AS last
                            WHERE destination_id = destination AND retired_at IS NULL),
        'change', what_has_changed(destination),
        'balanced_at', (SELECT ended_at FROM row_balances WHERE destination_id = destination),
        'balance', (SELECT sentence FROM row_balances WHERE destination_id = destination))
$$;
REVOKE ALL ON FUNCTION describe_record_of(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION describe_record_of TO waybill_api, waybill_reader, waybill_worker;

-- What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.
CREATE FUNCTION public.describe_rows_of(named uuid) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET jit TO 'off'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    fate text := fate_of_rows(own);
BEGIN
    -- The job of a set speaks for all its files.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', fate,
        'owed', owed_rows_of(own),
        'is_before_loss', was_lost_since(own.created_at),
        'has_purged_rows', EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL),
        'sums', sums_of(senders),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', known.query, 'send', batch.send, 'taken', rows_taken, 'deferred', rows_deferred,
                'withheld', CASE WHEN own.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left ELSE 0 END, 'left_owed', rows_left,
                'withholds_taken', known.retired_at IS NULL AND (
                    SELECT true FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions AND is_current LIMIT 1) IS NOT NULL,
                'gone', CASE fate WHEN 'pending' THEN rows_gone ELSE 0 END, 'delivered_until', since, 'is_complete', built_at IS NOT NULL,
                'followed_by', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key) FROM export_jobs
                                WHERE id = (SELECT successor_of_batch(batch) WHERE fate = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch)))))
            FROM rows_carried_by(own) AS carried JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS known ON known.id = batch.record_id ORDER BY known.query),
        'depends_on_period', EXISTS (SELECT FROM destination_versions
                                     WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL AND 'period_start' = ANY (parameters)))
        || (SELECT jsonb_build_object('arrived_twice', coalesce(sum(count), 0),
                                      'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]'))
            FROM (SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                         jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row) FILTER (WHERE rank <= 100) AS rows,
                         row_number() OVER (ORDER BY file, other_job, query) AS place
                  FROM (SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                        FROM generate_subscripts(senders, 1) AS at, rows_that_arrived_twice(senders[at]) AS twice) AS ranked
                  GROUP BY query, file, other_job, other_delivery_key, other_file) AS shared);
END $$;
REVOKE ALL ON FUNCTION describe_rows_of(named uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What a host needs in order to read stored content.
CREATE FUNCTION public.describe_upload(upload uuid) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    AS $$
BEGIN
    RETURN (SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
            FROM public.uploads AS one WHERE id = upload);
END $$;

-- Why a recovery has disabled a destination, until a person disables or retires it too.
CREATE FUNCTION public.disabled_by_recovery(destination uuid) RETURNS text
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT CASE WHEN detail ? 'needs_person' THEN detail ->> 'reason' END FROM audit
    WHERE target = destination::text AND action IN ('disable_destination', 'retire_destination') ORDER BY id DESC LIMIT 1
$$;
REVOKE ALL ON FUNCTION disabled_by_recovery(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION disabled_by_recovery TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Discards the kept file, and its approval, when an edit changes what the file was built from. The need for an approval
-- follows the job to another destination.
CREATE FUNCTION public.discard_kept_file(former public.export_jobs, changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF coalesce(former.resends, former.piece_of, set_of(former)) IS NOT NULL
       OR (SELECT last_piece FROM deliveries WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key) IS NOT NULL THEN
        RAISE EXCEPTION 'job % sends a file that was built before, so its terms cannot change', former.id USING ERRCODE = 'WB004';
    ELSIF (changed.scope, changed.destination_id) <> (former.scope, former.destination_id) THEN
        IF former.destination_id <> changed.destination_id
           AND (keeping_rules_of(former) @> '{"approval": true}' OR (SELECT needs_second_person FROM kept_files WHERE job_id = former.id)) THEN
            UPDATE deliveries
            SET carried_rules = jsonb_strip_nulls(jsonb_build_object('approval', true, 'independent_approver', keeping_rules_of(former) -> 'independent_approver'))
            WHERE tenant_id = former.tenant_id AND delivery_key = former.delivery_key;
        END IF;
        DELETE FROM kept_files WHERE job_id = former.id;
        DELETE FROM content_digests WHERE job_id = former.id;
    END IF;
END $$;
REVOKE ALL ON FUNCTION discard_kept_file(former export_jobs, changed export_jobs) FROM PUBLIC;

-- A person decides that an answer needs nothing more. Its parts that are tied keep counting.
CREATE FUNCTION public.dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF EXISTS (SELECT FROM unread_results WHERE answer_id = of_answer) THEN
        RETURN 'ResultUnknown';
    END IF;
    UPDATE answers SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
    WHERE tenant_id = tenant AND id = of_answer AND needs_person;
    RETURN CASE WHEN FOUND THEN 'Dismissed' WHEN EXISTS (SELECT FROM answers WHERE tenant_id = tenant AND id = of_answer) THEN 'NothingToDismiss'
                ELSE 'NoSuchAnswer' END;
END $$;
REVOKE ALL ON FUNCTION dismiss_answer(tenant uuid, of_answer uuid, person text, reason text) FROM PUBLIC;
GRANT ALL ON FUNCTION dismiss_answer TO waybill_api;

-- Dismisses the answers of a destination that were both written and fetched before this one, and counts them.
CREATE FUNCTION public.dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    WITH dismissed AS (
        UPDATE answers AS earlier SET needs_person = false, dismissed_by = person, dismissed_because = reason, dismissed_at = clock_timestamp()
        FROM answers AS named
        WHERE named.tenant_id = tenant AND named.id = of_answer AND earlier.destination_id = named.destination_id AND earlier.needs_person
          AND earlier.id NOT IN (SELECT answer_id FROM unread_results) AND of_answer NOT IN (SELECT answer_id FROM unread_results)
          AND earlier.listed_at < named.listed_at AND earlier.listed_modified <= named.listed_modified
        RETURNING 1)
    SELECT count(*) FROM dismissed
$$;
REVOKE ALL ON FUNCTION dismiss_earlier_answers(tenant uuid, of_answer uuid, person text, reason text) FROM PUBLIC;
GRANT ALL ON FUNCTION dismiss_earlier_answers TO waybill_api;

-- Records a person's word that nobody needs to act on a problem, which is named by its own id or by that of its job. It
-- changes no job.
CREATE FUNCTION public.dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem FROM problems WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key) FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
                            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text, jsonb_build_object('reason', reason));
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (SELECT state FROM delivery_state(tenant, problem.delivery_key)) IN ('unknown', 'failed', 'rejected', 'overdue') THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
REVOKE ALL ON FUNCTION dismiss_problem(tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION dismiss_problem TO waybill_api;

-- Dismisses the unreadable answer that this one stands for, and the copies that did not mend it.
CREATE FUNCTION public.dismiss_replaced_answers(added public.answers) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- A host may be trying to read one of them again.
    UPDATE public.answers SET needs_person = false, dismissed_by = added.added_by, dismissed_at = clock_timestamp(),
                              dismissed_because = format('The answer %s stands for it.', added.id)
    WHERE destination_id = added.destination_id AND needs_person AND outcome IS DISTINCT FROM 'read' AND added.stands_for IN (id, stands_for);
END $$;
REVOKE ALL ON FUNCTION dismiss_replaced_answers(added answers) FROM PUBLIC;

-- Moves consecutive rows of a batch to other batches, each of which begins at one of these positions.
CREATE FUNCTION public.divide_batch(whole bigint, parts bigint[], starts integer[], until integer) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    keys uuid[];
BEGIN
    WITH moved AS (
        UPDATE row_entries SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
        WHERE batch_id = whole AND position >> 14 BETWEEN starts[1] >> 14 AND until >> 14 AND position >= starts[1] AND position < until
        RETURNING key)
    SELECT coalesce(array_agg(key), '{}') INTO keys FROM moved;
    UPDATE row_amounts SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    UPDATE row_labels SET batch_id = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
    WHERE batch_id = whole AND position >= starts[1] AND position < until;
    IF EXISTS (SELECT FROM row_debts WHERE carried_by = whole) THEN
        UPDATE row_debts SET carried_by = parts[width_bucket(position, starts)], position = position - starts[width_bucket(position, starts)]
        WHERE key = ANY (keys) AND carried_by + 0 = whole;
    END IF;
    UPDATE row_batches SET rows_taken = rows_taken - cardinality(keys), rows_dropped = 0 WHERE id = whole;
END $$;
REVOKE ALL ON FUNCTION divide_batch(whole bigint, parts bigint[], starts integer[], until integer) FROM PUBLIC;

-- Why a part may not be about the one job that it fits. repeated: the same was said of another job. fits_several: its
-- labels also fit the file that this one replaces. after_loss: a forgotten job may fit too. other_rows: the file had
-- none of its rows.
CREATE FUNCTION public.doubt_about(answer public.answers, part public.answer_parts) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
                         AND EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}');
    copies uuid[] := ARRAY(SELECT id FROM public.answers
                           WHERE answer.about_job IS NULL AND destination_id = answer.destination_id AND sha256 = answer.sha256 AND id <> answer.id AND outcome = 'read'
                             -- The word may stand in the answer's name.
                             AND EXISTS (SELECT FROM public.answer_parts WHERE answer_id = answers.id AND quote IS NOT DISTINCT FROM part.quote));
    named record;
BEGIN
    -- A partner who writes an old answer again has not refused the next job, and has not shown that its file arrived.
    IF (part.refusals > 0 OR public.severity(part.file_result) > public.severity('accepted') OR job.status <> 'Completed') AND copies <> '{}'
       AND NOT EXISTS (SELECT FROM public.answer_parts WHERE answer_id = ANY (copies) AND job_id = job.id) THEN
        RETURN 'repeated';
    ELSIF part.tied_by = 'rows' AND part.refusals > 0 AND EXISTS (
        SELECT FROM public.answer_rows AS said
        WHERE said.part_id = part.id AND said.result <> 'accepted' AND said.result = 'refused'
          AND (SELECT bool_and(earlier.job_id <> job.id) FROM public.findings_about(said.row_digest) AS before JOIN public.answer_parts AS earlier ON earlier.id = before.part_id
               WHERE before.result = 'refused' AND earlier.answer_id <> answer.id)) THEN
        RETURN 'repeated';
    ELSIF (is_shared OR part.tied_by IN ('rows', 'labels')) AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    -- Nothing comes back from a file that has failed.
    ELSIF part.named_rows > 0 AND part.tied_by <> 'request' AND NOT answer.rules ? 'reads_returns' AND public.labels_fit_another_file(job, part.id) THEN
        RETURN 'fits_several';
    ELSIF part.named_rows > 0 AND part.tied_by NOT IN ('rows', 'labels') AND (is_shared OR part.file_result IS NULL)
          -- Only a record of rows can show a stranger.
          AND answer.rules ->> 'query' IS NOT NULL THEN
        named := public.count_named_rows(job, ARRAY[part.id], answer.rules ->> 'query');
        RETURN CASE WHEN named.own = 0 AND named.strangers > 0 AND NOT EXISTS (SELECT FROM public.labeled_rows(job, part.id)) THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION doubt_about(answer answers, part answer_parts) FROM PUBLIC;

-- When a schedule is resumed after a restore, adds to its open periods that they may have been sent.
CREATE FUNCTION public.doubt_open_periods() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    doubt text := '; a person may have sent it in the time that a restore has lost, so ask the partner';
BEGIN
    UPDATE open_periods SET why = replace(why, doubt, '') || doubt WHERE chain = NEW.chain AND closed_at IS NULL;
    RETURN NULL;
END $$;

-- A recent delivery to the same destination. If a restore forgets it and no journal has it, then a journal is missing.
CREATE FUNCTION public.earlier_delivery(own public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET enable_sort TO 'off'
    AS $$
BEGIN
    RETURN (SELECT jsonb_build_object('attempt', attempt_id, 'at', publish_intended_at, 'key', delivery_key, 'by', claimed_by)
            FROM (SELECT * FROM export_jobs WHERE destination_id = own.destination_id AND created_at < own.created_at
                  ORDER BY created_at DESC LIMIT 10) AS recent
            WHERE status = 'Completed' AND publish_intended_at IS NOT NULL LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION earlier_delivery(own export_jobs) FROM PUBLIC;

-- Accepts the loss, and lets schedules, counters and records of rows go on. It returns the destinations whose answers
-- are read first.
CREATE FUNCTION public.end_hold_by_journals(person text, reason text) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    here record := database_history();
    published uuid[] := ARRAY(SELECT DISTINCT destination FROM journaled_deliveries());
    -- What is newer than the backup may have begun with a person's statement, of which only a later publish tells.
    doubted uuid[] := ARRAY(
        SELECT (content #>> '{own,job,destination_id}')::uuid FROM journal_lines WHERE lacks_rows AND fenced_at > last_acceptance()
        UNION
        SELECT destination_id FROM row_records
        WHERE retired_at IS NULL AND send <> 'all'
          AND (waited_before_restore(known_system, known_timeline) OR (known_system = 0 AND destination_id <> ALL (published))));
    answered uuid[] := ARRAY(SELECT id FROM destinations WHERE rules ? 'answers' AND why_rows_wait(id) = 'restored' AND id <> ALL (doubted));
    chains uuid[] := ARRAY(SELECT chain FROM schedules
                           WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last_occurrence IS NOT NULL));
BEGIN
    -- By way of 0, the open periods are not put in doubt.
    UPDATE schedules SET known_system = 0 WHERE chain = ANY (chains);
    UPDATE schedules SET known_system = here.system, known_timeline = here.timeline WHERE chain = ANY (chains);
    UPDATE removed_schedules SET known_system = here.system, known_timeline = here.timeline
    WHERE known_system <> 0 AND NOT waited_before_restore(known_system, known_timeline);
    UPDATE serial_numbers SET known_system = here.system, known_timeline = here.timeline
    WHERE NOT waited_before_restore(known_system, known_timeline) AND (known_system <> 0 OR last IS NOT NULL);
    PERFORM trust_records(ARRAY(SELECT DISTINCT destination_id FROM row_records WHERE destination_id <> ALL (doubted || answered)));
    UPDATE answer_folders SET requested_at = clock_timestamp(), token = NULL, expires_at = NULL;
    UPDATE recovered_losses SET awaits_answers = '{}';
    WITH accepted AS (
        INSERT INTO accepted_losses (system, timeline, fences_intact, statement, accepted_by, recorded_at)
        VALUES (here.system, here.timeline, true, reason, person, clock_timestamp()) RETURNING id)
    INSERT INTO recovered_losses SELECT id, answered, doubted <> '{}' FROM accepted;
    DELETE FROM journal_lines WHERE attempt_id NOT IN (SELECT attempt_id FROM journal_lines WHERE lacks_rows);
    RETURN answered;
END $$;
REVOKE ALL ON FUNCTION end_hold_by_journals(person text, reason text) FROM PUBLIC;

-- Gives the turn back, and records the refusal if the server refused the login.
CREATE FUNCTION public.end_login_turn(destination uuid, who uuid, presented bytea, refused jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- With this lock, nobody sees the turn free without also seeing the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = refused,
        credentials = CASE WHEN refused IS NOT NULL THEN presented END,
        refused_at = CASE WHEN refused IS NOT NULL THEN clock_timestamp() END
    WHERE destination_id = destination AND holder = who;
END $$;
REVOKE ALL ON FUNCTION end_login_turn(destination uuid, who uuid, presented bytea, refused jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION end_login_turn TO waybill_recovery, waybill_worker;

-- Takes a job out of the line for its name, and wakes the next. An edit may give the job another name.
CREATE FUNCTION public.end_name_wait(changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    ended name_waits;
BEGIN
    DELETE FROM name_waits WHERE job_id = changed.id RETURNING * INTO ended;
    IF FOUND THEN
        PERFORM wake_job(job_id)
        FROM (SELECT job_id FROM name_waits WHERE destination_id = ended.destination_id AND name = ended.name ORDER BY due_at, job_id LIMIT 1) AS oldest;
    END IF;
END $$;
REVOKE ALL ON FUNCTION end_name_wait(changed export_jobs) FROM PUBLIC;

-- The time of the last publish that the restored database knows by itself. The backup is no older.
CREATE FUNCTION public.end_of_backup() RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    AS $$
    SELECT greatest(max(publish_intended_at), last_acceptance(), (SELECT min(installed_on) FROM _sqlx_migrations)) FROM export_jobs AS job
    WHERE NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id)
      -- A host may have published after a restore that nobody had noticed yet.
      AND publish_intended_at < (SELECT coalesce(min(fenced_at), 'infinity') FROM journal_lines WHERE fenced_at > last_acceptance())
$$;
REVOKE ALL ON FUNCTION end_of_backup() FROM PUBLIC;

-- Closes the batch of a delivered piece, and wakes the run after its last piece.
CREATE FUNCTION public.end_piece(piece public.export_jobs, was text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- The next build would find the same, but every report until then would have to ask about each piece.
    UPDATE row_batches SET is_open = false
    WHERE (was, piece.status) = ('Delivering', 'Completed')
      AND id = (SELECT id FROM row_batches WHERE job_id = piece.id AND held = '{[0,)}' FOR NO KEY UPDATE SKIP LOCKED);
    -- A cancellation wakes the run once, however many pieces it ends.
    PERFORM wake_set(piece.piece_of)
    WHERE piece.status NOT IN ('Queued', 'Canceled') AND NOT has_queued_piece(piece.piece_of);
END $$;
REVOKE ALL ON FUNCTION end_piece(piece export_jobs, was text) FROM PUBLIC;

-- Lets the next report of an archive have parts of its own. In one part, counts would add up, and a refusal would hide
-- an acceptance.
CREATE FUNCTION public.end_report(of_answer uuid, token uuid) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE answer_parts SET grouped_by = 'ended ' || number
    WHERE answer_id = (SELECT id FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE)
      AND grouped_by <> 'ended ' || number
$$;
REVOKE ALL ON FUNCTION end_report(of_answer uuid, token uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION end_report TO waybill_worker;

-- Gives a destination that is enabled again its schedules and expected files back. Each schedule goes on where its last
-- period ended.
CREATE FUNCTION public.end_retirement() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    ended retirements;
BEGIN
    DELETE FROM retirements WHERE destination_id = NEW.id RETURNING * INTO ended;
    IF FOUND THEN
        UPDATE removed_schedules SET closed = false WHERE chain = ANY (ended.chains);
        PERFORM follow_schedules(NEW.id, ended.schedules);
        PERFORM follow_expected_files(NEW.id, ended.expected);
    END IF;
    RETURN NULL;
END $$;

-- All entries of one row. Each of the two halves has its own index.
CREATE FUNCTION public.entries_of_row(row_digest uuid) RETURNS SETOF public.row_entries
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT row_entries.key,
     row_entries.digest,
     row_entries.batch_id,
     row_entries."position",
     row_entries.is_current,
     row_entries.released_by
    FROM public.row_entries
   WHERE ((row_entries.key = entries_of_row.row_digest) AND row_entries.is_current)
 UNION ALL
  SELECT row_entries.key,
     row_entries.digest,
     row_entries.batch_id,
     row_entries."position",
     row_entries.is_current,
     row_entries.released_by
    FROM public.row_entries
   WHERE ((row_entries.key = entries_of_row.row_digest) AND (NOT row_entries.is_current));
END;

-- Removes the rows' keys and the reasons together with an answer's content. The results stay.
CREATE FUNCTION public.erase_answer_words() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    parts bigint[] := ARRAY(SELECT part.id FROM answers JOIN answer_parts AS part ON part.answer_id = answers.id WHERE upload_id = NEW.id);
BEGIN
    UPDATE answer_parts SET file_reason = NULL WHERE id = ANY (parts);
    UPDATE answer_rows SET words = NULL, reason = NULL WHERE part_id = ANY (parts) AND num_nonnulls(words, reason) > 0;
    UPDATE answer_notices SET reason = NULL WHERE part_id = ANY (parts);
    RETURN NULL;
END $$;

-- Removes the content of a retired upload.
CREATE FUNCTION public.erase_upload(upload uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE uploads SET review_at = NULL WHERE id = upload AND removed_at IS NOT NULL;
    IF FOUND THEN
        DELETE FROM upload_chunks WHERE upload_id = upload;
    END IF;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION erase_upload(upload uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION erase_upload TO waybill_recovery;

-- The kinds of export_attempt_events, and what each must record.
CREATE FUNCTION public.event_is_consistent(kind text, version integer, worker_id text, observed_by text, detail jsonb) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN CASE
        WHEN kind = 'Claimed' THEN num_nulls(version, worker_id, detail) = 0
        WHEN kind IN ('DeliveryEvidence', 'ResolvedByRecovery', 'Reconciled', 'Corrected') THEN num_nulls(observed_by, detail) = 0
        WHEN kind IN ('PublishIntended', 'Finished') THEN detail IS NOT NULL
        WHEN kind IN ('StoppedByRecovery', 'RequeuedByRecovery') THEN observed_by IS NOT NULL
        ELSE kind IN ('DeliveryAuthorized', 'Stopped', 'Failed', 'ReleasedByWorker', 'AttemptsExhausted') END;
END $$;

-- True if evidence of this kind cannot be about another job of the delivery key. Evidence that names the attempt
-- (attempt) never can. A checksum (content) can if another job may have arrived with the same content, and a listing
-- (listing) can if any other job may have arrived.
CREATE FUNCTION public.evidence_is_unambiguous(job public.export_jobs, evidence_kind text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN CASE evidence_kind
        WHEN 'attempt' THEN true
        WHEN 'content' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND other.expected_file_sha256 = job.expected_file_sha256 AND public.may_have_arrived(other))
        WHEN 'listing' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND public.may_have_arrived(other))
        ELSE false END;
END $$;

-- The rates of a destination and of its endpoint that leave no room for a claim now.
CREATE FUNCTION public.exhausted_rates(destination uuid) RETURNS TABLE(rate jsonb, has_room_at timestamp with time zone)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT bound.rate, oldest.recorded_at + period
    FROM public.destination_limits AS bound, make_interval(secs => (bound.rate ->> 'seconds')::float8) AS period,
         LATERAL (SELECT recorded_at FROM public.export_attempt_events AS claimed
                  WHERE claimed.kind = 'Claimed' AND claimed.detail ->> 'destination_id' = ANY (bound.members::text[])
                    AND claimed.recorded_at > (SELECT clock_timestamp()) - period
                  ORDER BY recorded_at DESC OFFSET (bound.rate ->> 'jobs')::bigint - 1 LIMIT 1) AS oldest
    WHERE bound.destination_id = destination;
END $$;

-- The limit of sessions that those before this holder have used up, or null if there is room.
CREATE FUNCTION public.exhausted_sessions(destination uuid, who uuid) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT min(bound.sessions) FROM destination_limits AS bound
            WHERE bound.destination_id = destination
              AND bound.sessions <= (SELECT count(*) FROM session_slots AS slot
                                     WHERE slot.destination_id = ANY (bound.members) AND slot.expires_at >= clock_timestamp()
                                       AND slot.turn < ALL (SELECT turn FROM session_slots WHERE holder = who)));
END $$;
REVOKE ALL ON FUNCTION exhausted_sessions(destination uuid, who uuid) FROM PUBLIC;

-- The key of the delivery that counts as an expected file: the first that starts in this time, or has the due time as
-- its deadline, and was not canceled.
CREATE FUNCTION public.expected_delivery(destination uuid, later_than timestamp with time zone, until timestamp with time zone, due timestamp with time zone) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT delivery_key
    FROM (SELECT * FROM public.export_jobs
          WHERE destination_id = destination AND created_at > later_than AND created_at <= until AND occurrence IS NULL AND not_before IS NULL
          UNION ALL
          SELECT * FROM public.export_jobs
          WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND destination_id = destination
            AND (occurrence IS NOT NULL OR not_before IS NOT NULL)
            AND coalesce(occurrence, greatest(created_at, not_before)) > later_than
            AND coalesce(occurrence, greatest(created_at, not_before)) <= until
          UNION ALL
          SELECT one.* FROM public.deliveries JOIN public.export_jobs AS one ON one.id = original_job_id
          WHERE deliveries.tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND deadline = due
            AND destination_id = destination) AS job
    WHERE replaces_job_id IS NULL AND member_of IS NULL AND piece_of IS NULL AND resends IS NULL AND status NOT IN ('Canceled', 'Stopped')
      -- A job that was due before this time began is an earlier file.
      AND NOT EXISTS (SELECT FROM public.deliveries
                      WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than)
    ORDER BY created_at LIMIT 1
$$;
GRANT ALL ON FUNCTION expected_delivery TO waybill_api, waybill_reader, waybill_recovery;

-- What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.
CREATE FUNCTION public.fate_of_rows(job public.export_jobs) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF job.status = 'Completed' THEN
        -- After a restore, a job may build again and meet the file that it had sent in the lost time. That file has other rows.
        RETURN CASE WHEN job.delivery_forgotten AND job.delivery_authorized_at IS NULL AND EXISTS (
                        SELECT FROM rows_carried_by(job) JOIN row_batches AS batch ON batch.id = batch_id, accepted_losses AS accepted
                        WHERE coalesce(accepted.job_id, job.id) = job.id AND accepted.recorded_at BETWEEN job.created_at AND batch.began_at)
                    THEN 'returned' ELSE 'arrived' END;
    ELSIF job.status IN ('Queued', 'Running', 'Delivering') THEN
        RETURN 'pending';
    ELSIF job.status = 'OutcomeUnknown' THEN
        -- The replacement of such a job has carried the same rows.
        RETURN CASE WHEN EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed')
                    THEN 'arrived' ELSE 'in_doubt' END;
    ELSIF job.status <> 'Failed' THEN
        RETURN 'returned';
    END IF;
    -- A later look, or a replacement, has seen the file of a job that is recorded as failed. A dismissal does not settle that.
    IF (EXISTS (SELECT FROM events WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = 'Failed')
        OR (may_have_arrived(job) AND EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                                                                         AND failure_reason = 'OriginalDelivered')))
       AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND status = 'Completed') THEN
        RETURN 'in_doubt';
    END IF;
    IF job.piece_of IS NOT NULL THEN
        RETURN CASE standing_of_piece(job) WHEN 'failed' THEN 'pending' ELSE 'returned' END;
    END IF;
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
REVOKE ALL ON FUNCTION fate_of_rows(job export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION fate_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The kept file that a replacement of this delivery would send.
CREATE FUNCTION public.file_for_replacement(tenant uuid, key text) RETURNS SETOF public.kept_files
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- A run that is called canceled has sent nothing, and never will.
      AND ((one).piece_of IS NULL OR NOT EXISTS (SELECT FROM public.jobs_of_set((one).piece_of) WHERE (job).status IN ('Canceled', 'Stopped')))
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;

-- How the file of a delivery stands, whatever has become of its rows since.
CREATE FUNCTION public.file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    delivery deliveries;
    latest problems;
    own export_jobs;
    missing export_jobs;
    keys text[];
    is_dismissed boolean;
    refused uuid;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = tenant AND delivery_key = key;
    SELECT * INTO latest FROM problems WHERE tenant_id = tenant AND delivery_key = key AND NOT is_about_rows
    ORDER BY closed_at DESC NULLS FIRST LIMIT 1;
    is_late := false;
    keys := key || ARRAY(SELECT delivery_key FROM export_jobs WHERE member_of = delivery.original_job_id AND replaces_job_id IS NULL);
    SELECT one.id INTO job
    FROM export_jobs AS one JOIN events ON events.job_id = one.id
    WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND events.type = 'job.contradicted' AND events.detail ->> 'status' = one.status
      AND NOT EXISTS (SELECT FROM problems AS dismissed
                      WHERE dismissed.tenant_id = tenant AND dismissed.delivery_key = key AND dismissed.closed_as = 'dismissed'
                        AND dismissed.state = 'contradicted' AND dismissed.raised_at >= events.recorded_at)
    ORDER BY events.id DESC LIMIT 1;
    IF FOUND THEN
        state := 'contradicted';
        RETURN;
    END IF;
    SELECT * INTO own FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key
    ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1;
    -- A set stands as its first file that has not arrived, unless the set has ended without that file having failed.
    IF cardinality(keys) > 1 AND own.status NOT IN ('Canceled', 'Stopped') AND NOT own.delivery_forgotten THEN
        missing := (SELECT file.job FROM jobs_of_set(delivery.original_job_id) AS file WHERE (file.job).status <> 'Completed' ORDER BY place LIMIT 1);
        IF missing.status IN ('Delivering', 'Failed', 'OutcomeUnknown')
           OR (own.status IN ('Queued', 'Completed') AND (missing.status = 'Running' OR missing.replaces_job_id IS NOT NULL)) THEN
            own := missing;
        END IF;
    END IF;
    job := own.id;
    -- Whatever goes wrong with the file after a dismissal opens a new problem, which is then the latest.
    is_dismissed := coalesce(latest.closed_as = 'dismissed' AND latest.job_id = own.id, false);
    IF own.status = 'Completed' THEN
        SELECT one.id INTO refused FROM export_jobs AS one JOIN job_answers AS standing ON standing.job_id = one.id
        WHERE one.tenant_id = tenant AND one.delivery_key = ANY (keys) AND standing.result = 'partly_accepted' AND has_open_refusals(one.id)
        ORDER BY standing.raised_at DESC LIMIT 1;
        IF FOUND THEN
            SELECT 'rows_refused', refused INTO state, job;
            RETURN;
        END IF;
        state := CASE WHEN is_dismissed AND latest.state = 'contradicted' THEN 'dismissed' ELSE 'delivered' END;
        RETURN;
    ELSIF own.status = 'OutcomeUnknown' THEN
        state := 'unknown';
    ELSIF own.status IN ('Queued', 'Running', 'Delivering') THEN
        state := CASE WHEN own.replaces_job_id IS NOT NULL AND own.standing_order_id IS NULL
                           AND latest.id IS NOT NULL AND latest.closed_at IS NULL THEN 'replacing'
                      WHEN delivery.deadline_missed AND NOT is_dismissed THEN 'overdue'
                      WHEN own.status = 'Queued' THEN 'waiting'
                      ELSE 'sending' END;
    ELSIF own.rejection ->> 'code' = 'nothing_to_send' THEN
        -- An empty replacement does not make up for a file that had rows.
        state := CASE WHEN is_dismissed THEN 'dismissed'
                      WHEN latest.id IS NOT NULL AND latest.closed_as IS DISTINCT FROM 'nothing_to_send' AND EXISTS (
                          SELECT FROM export_jobs AS one LEFT JOIN kept_files AS kept ON kept.job_id = one.id
                          WHERE one.tenant_id = tenant AND one.delivery_key = key AND coalesce(one.row_count, kept.row_count) > 0)
                      THEN 'rejected' ELSE 'nothing_to_send' END;
    ELSIF is_dismissed THEN
        state := 'dismissed';
    ELSIF delivery.last_piece IS NOT NULL AND own.status IN ('Failed', 'Rejected')
          AND (own.rejection ->> 'code' = 'pieces_incomplete' OR NOT is_owed(delivery)) THEN
        -- Each missing piece was given up, or is a problem of its own.
        state := 'dismissed';
    ELSIF (own.status IN ('Canceled', 'Stopped') OR NOT is_owed(delivery)) AND NOT set_has_begun(delivery.original_job_id) THEN
        state := 'canceled';
    ELSIF own.resends IS NOT NULL AND own.publish_intended_at IS NULL AND NOT set_has_begun(delivery.original_job_id)
          AND EXISTS (SELECT FROM export_jobs AS later,
                           LATERAL (SELECT one FROM export_jobs AS one WHERE id = delivery.original_job_id) AS original
                      WHERE later.resends = (original.one).resends AND later.status = 'Completed' AND follows_resend(later, original.one)) THEN
        -- A later resend has delivered the file, so this one is no longer owed.
        state := 'canceled';
    ELSIF own.status = 'Rejected' THEN
        state := 'rejected';
    ELSIF awaits_standing_order(own) IS NOT NULL THEN
        state := CASE WHEN delivery.deadline_missed THEN 'overdue' ELSE 'waiting' END;
    ELSE
        state := 'failed';
    END IF;
    is_late := coalesce(delivery.deadline_missed, false) AND state IN ('unknown', 'replacing', 'overdue', 'rejected', 'failed');
END $$;
REVOKE ALL ON FUNCTION file_state(tenant uuid, key text, OUT state text, OUT job uuid, OUT is_late boolean) FROM PUBLIC;

-- The deliveries, missing expected files and runs without a job that were due in this time, at all destinations of a
-- tenant or at the wanted ones. A scheduled delivery is due at its run, another at its deadline, and one without a
-- deadline when it may start.
CREATE FUNCTION public.files_due(tenant uuid, wanted uuid[], since timestamp with time zone, before timestamp with time zone) RETURNS TABLE(destination uuid, due_at timestamp with time zone, state text, key text, job uuid, problem uuid, period bigint)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    -- One of these two branches runs, each by an index of its own.
    WITH created AS (
        SELECT * FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = tenant AND created_at >= since AND created_at < before
        UNION ALL
        SELECT own.* FROM unnest(wanted) AS chosen (id), LATERAL (
            SELECT * FROM public.export_jobs WHERE destination_id = chosen.id AND created_at >= since AND created_at < before OFFSET 0) AS own
        WHERE own.tenant_id = tenant),
    original AS (
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL AND one.not_before IS NULL AND one.replaces_job_id IS NULL AND one.member_of IS NULL AND one.piece_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = tenant AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL) AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (one.occurrence IS NOT NULL
               OR (SELECT deadline FROM public.deliveries WHERE tenant_id = tenant AND delivery_key = one.delivery_key) IS NULL)
        UNION ALL
        SELECT one.id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces, delivery.deadline
        FROM public.deliveries AS delivery JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = tenant AND delivery.deadline >= since AND delivery.deadline < before AND one.occurrence IS NULL),
    -- Nothing has gone wrong with most deliveries, and then the state of their one job is that of the delivery.
    judged AS MATERIALIZED (
        SELECT original.*,
               CASE WHEN NOT EXISTS (SELECT FROM public.problems WHERE tenant_id = tenant AND delivery_key = original.delivery_key)
                         AND original.completed_by_pieces IS NULL AND original.id NOT IN (SELECT job_id FROM public.unread_results)
                         AND (original.status <> 'Queued' OR (SELECT true FROM public.export_jobs WHERE piece_of = original.id LIMIT 1) IS NULL)
                         AND original.id NOT IN (SELECT job_id FROM public.row_batches WHERE has_debts AND job_id IS NOT NULL)
                         AND (original.status <> 'Canceled' OR (SELECT true FROM public.row_batches WHERE job_id = original.id LIMIT 1) IS NULL)
                    THEN CASE original.status WHEN 'Completed' THEN 'delivered' WHEN 'Queued' THEN 'waiting' WHEN 'Canceled' THEN 'canceled' END
               END AS plain_state
        FROM original WHERE wanted IS NULL OR original.destination_id = ANY (wanted))
    SELECT destination_id, due, plain_state, delivery_key, id, NULL::uuid, NULL::bigint FROM judged WHERE plain_state IS NOT NULL
    UNION ALL
    SELECT destination_id, due, now.state, delivery_key, now.job, NULL, NULL
    FROM (SELECT * FROM judged WHERE plain_state IS NULL) AS other, public.state_with_pieces(tenant, delivery_key) AS now
    UNION ALL
    SELECT missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'), NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = tenant AND missing.delivery_key IS NULL AND missing.due_at >= since AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    SELECT run.destination_id, run.period_end, CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = tenant AND run.job_id IS NULL AND run.period_end >= since AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;

-- The files that have reached a destination in this time, or may have.
CREATE FUNCTION public.files_that_left(destination uuid, since timestamp with time zone, before timestamp with time zone) RETURNS TABLE(job public.export_jobs, arrival text, may_be_twice boolean)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT one, CASE WHEN one.status <> 'Completed' THEN 'unknown' WHEN one.resends IS NULL THEN 'delivered' ELSE 'resent' END, key.senders > 1
    FROM export_jobs AS one, LATERAL (
        -- An original and its replacements are one file, which stands as the first of them that has arrived.
        SELECT (array_agg(other.id ORDER BY other.status <> 'Completed', time_of_leaving(other)))[1] AS first, count(*) AS senders
        FROM export_jobs AS other
        WHERE other.tenant_id = one.tenant_id AND other.delivery_key = one.delivery_key
          AND (other.status IN ('Completed', 'OutcomeUnknown', 'Delivering') OR (other.status = 'Failed' AND fate_of_rows(other) = 'in_doubt'))) AS key
    WHERE one.destination_id = destination AND one.created_at < before AND one.completed_by_pieces IS NULL
      AND time_of_leaving(one) >= since AND time_of_leaving(one) < before AND key.first = one.id;
END $$;
REVOKE ALL ON FUNCTION files_that_left(destination uuid, since timestamp with time zone, before timestamp with time zone) FROM PUBLIC;

-- The unsettled batches whose rows the query of this one should return too.
CREATE FUNCTION public.files_within(own public.row_batches) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT id FROM row_batches AS other
                 WHERE record_id = own.record_id AND is_open AND kind = 'file' AND built_at < own.began_at AND rows_taken > 0 AND sees_all_of(own, other));
END $$;
REVOKE ALL ON FUNCTION files_within(own row_batches) FROM PUBLIC;

-- All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before the
-- table has statistics.
CREATE FUNCTION public.findings_about(digest uuid) RETURNS SETOF public.answer_rows
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT answer_rows.part_id,
     answer_rows.number,
     answer_rows.is_group,
     answer_rows.row_digest,
     answer_rows.result,
     answer_rows.code,
     answer_rows.words,
     answer_rows.reason
    FROM public.answer_rows
   WHERE (answer_rows.row_digest = findings_about.digest)
  OFFSET 0;
END;

-- Adds the outcome to a request's entry, once. No login can change an entry otherwise.
CREATE FUNCTION public.finish_audit(entry bigint, result text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE audit SET outcome = result WHERE id = entry AND origin IS NOT NULL AND outcome IS NULL;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION finish_audit(entry bigint, result text) FROM PUBLIC;
GRANT ALL ON FUNCTION finish_audit TO waybill_api, waybill_corrector, waybill_worker;

-- Ends a balance that has read all its rows.
CREATE FUNCTION public.finish_balance(named bigint) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE row_batches SET built_at = clock_timestamp() WHERE id = named AND kind = 'balance'
$$;
REVOKE ALL ON FUNCTION finish_balance(named bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION finish_balance TO waybill_worker;

-- Records that a journal was read to its end.
CREATE FUNCTION public.finish_handover(journal uuid, history text, its_end text, gap boolean) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE journals SET handed_in_under = history, handed_in_up_to = its_end, has_gap = gap WHERE id = journal
$$;
REVOKE ALL ON FUNCTION finish_handover(journal uuid, history text, its_end text, gap boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION finish_handover TO waybill_corrector, waybill_worker;

-- Ends a reading, so that its findings count. False if another reading has begun.
CREATE FUNCTION public.finish_reading(of_answer uuid, token uuid, ended_as text, why text, digest bytea, signer text, decrypted boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    answer answers;
    needed_person boolean := (SELECT needs_person AND problem IS NOT DISTINCT FROM why FROM answers WHERE id = of_answer);
BEGIN
    UPDATE answers SET read_at = clock_timestamp(), outcome = ended_as, problem = why, reader_digest = digest, signed_by = signer, was_encrypted = decrypted
    WHERE id = of_answer AND reading = token AND read_at IS NULL RETURNING * INTO answer;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF ended_as <> 'read' THEN
        PERFORM forget_findings(of_answer);
    END IF;
    WITH doubted AS MATERIALIZED (SELECT id, doubt_about(answer, part) AS doubt FROM answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL)
    UPDATE answer_parts SET job_id = NULL, tied_by = NULL, why_untied = doubt FROM doubted WHERE answer_parts.id = doubted.id AND doubt IS NOT NULL;
    PERFORM settle_answer(of_answer);
    PERFORM announce('answer.needs_person', tenant_id, destination_id, NULL, jsonb_build_object('answer', id, 'answer_name', name, 'outcome', outcome))
    FROM answers WHERE id = of_answer AND needs_person AND NOT needed_person;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION finish_reading(of_answer uuid, token uuid, ended_as text, why text, digest bytea, signer text, decrypted boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION finish_reading TO waybill_worker;

-- Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or some
-- were lost.
CREATE FUNCTION public.finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own row_batches;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()), covers_until = CASE WHEN finish_rows.is_whole AND rows_deferred = 0 THEN covers_until END,
        is_whole = finish_rows.is_whole AND kind = 'file' AND repeats IS NULL
    WHERE id = named AND rows_read = read AND NOT isempty(held) RETURNING * INTO own;
    IF own.is_whole THEN
        UPDATE row_batches SET rows_gone = greatest(0, rows_taken - rows_seen) WHERE id = ANY (files_within(own));
        -- The limit keeps this statement short. The next build marks further rows.
        UPDATE row_debts SET is_missing = true WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM row_debts
            WHERE batch_id = ANY (ARRAY(SELECT id FROM row_batches AS origin WHERE record_id = own.record_id AND has_debts AND sees_all_of(own, origin)))
              AND seen_by < named AND carried_by IS NULL AND NOT is_missing AND why NOT IN ('late', 'unsure') LIMIT 250000));
    END IF;
    PERFORM raise_debts(own.record_id);
    RETURN own.id IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION finish_rows(named bigint, read integer, is_whole boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION finish_rows TO waybill_worker;

-- When the original of this job's key could start. Of two deliveries, the one with the later time is the newer.
CREATE FUNCTION public.first_due(job public.export_jobs) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT greatest(created_at, not_before) FROM public.export_jobs WHERE id = coalesce(job.resends, job.replaces_job_id, job.id));
END $$;

-- Sets or clears schedules.problem, by which a schedule appears among the things that wait for a person.
CREATE FUNCTION public.flag_open_periods(destination uuid) RETURNS void
    LANGUAGE sql
    BEGIN ATOMIC
 UPDATE public.schedules SET problem =
         CASE
             WHEN (schedules.problem IS NULL) THEN 'a run got no job, and its period is open'::text
             ELSE NULL::text
         END
   WHERE ((schedules.destination_id = flag_open_periods.destination) AND ((schedules.problem IS NOT NULL) <> (EXISTS ( SELECT
            FROM public.open_periods
           WHERE ((open_periods.chain = schedules.chain) AND (open_periods.closed_at IS NULL))))));
END;
REVOKE ALL ON FUNCTION flag_open_periods(destination uuid) FROM PUBLIC;

-- Reviews the rows of a delivery against whose outcome evidence speaks.
CREATE FUNCTION public.follow_contradiction() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;

-- Carries a counter over when it gains or loses `reset`, so that its next number follows its last.
CREATE FUNCTION public.follow_counting() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    -- The names of earlier files show their dates in the time zone that the destination had then.
    before jsonb := OLD.rules || jsonb_build_object('counting', NEW.rules -> 'counting');
    -- This also refuses a time zone that PostgreSQL does not know, before a claim depends on it.
    today date := serial_day(NEW.rules, clock_timestamp());
BEGIN
    IF TG_OP = 'INSERT' OR (today IS NULL) = (OLD.rules #> '{counting,reset}' IS NULL) THEN
        RETURN NULL;
    END IF;
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(NEW.id::text, 2));
    IF today IS NOT NULL THEN
        -- The periods that have begun go on from the numbers that they have. No period is longer than a year.
        UPDATE turns SET day = serial_day(before, coalesce(job.occurrence, job.created_at)) FROM export_jobs AS job
        WHERE job.id = original_job_id AND turns.destination_id = NEW.id AND day IS NULL AND serial IS NOT NULL
          AND job.created_at > clock_timestamp() - interval '400 days';
        INSERT INTO spent_serials
        SELECT NEW.id, today, round, last, false FROM serial_numbers WHERE destination_id = NEW.id AND last = spent_through
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through;
        UPDATE serial_numbers SET spent_through = NULL WHERE destination_id = NEW.id;
    ELSE
        -- The counter goes on from the latest period. Earlier periods have had the numbers that follow, so a new round begins.
        UPDATE serial_numbers
        SET round = round + 1,
            last = (SELECT number FROM highest_serial(NEW.id, serial_period(OLD.rules, greatest(
                        (SELECT max(day) FROM turns WHERE destination_id = NEW.id AND day IS NOT NULL AND serial IS NOT NULL),
                        (SELECT max(day) FROM spent_serials WHERE destination_id = NEW.id)))))
        WHERE destination_id = NEW.id;
    END IF;
    RETURN NULL;
END $$;

-- Ties each of these debts to the batch that has its row now, in the owed version or a newer one.
CREATE FUNCTION public.follow_debts(of_record integer, keys uuid[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    rule text := (SELECT send FROM row_records WHERE id = of_record);
BEGIN
    UPDATE row_debts AS debt SET (carried_by, position) = (
        SELECT entry.batch_id, entry.position FROM row_entries AS entry
        WHERE entry.key = debt.key AND is_current AND (rule = 'once' OR entry.digest = debt.digest OR entry.batch_id > debt.seen_by))
    WHERE key = ANY (keys) AND (carried_by IS NOT NULL OR (SELECT true FROM row_entries WHERE key = debt.key AND is_current));
END $$;
REVOKE ALL ON FUNCTION follow_debts(of_record integer, keys uuid[]) FROM PUBLIC;

-- Records what the version in force expects. Changed times apply from now on.
CREATE FUNCTION public.follow_expected_files(destination uuid, wanted jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE retirements SET expected = wanted WHERE destination_id = destination;
    IF FOUND OR wanted IS NULL THEN
        DELETE FROM expected_files WHERE destination_id = destination;
        RETURN;
    END IF;
    INSERT INTO expected_files AS known (destination_id, definition) VALUES (destination, wanted)
    ON CONFLICT (destination_id) DO UPDATE SET definition = wanted, since = excluded.since, due_at = NULL, counts_from = NULL
    WHERE known.definition <> wanted;
END $$;
REVOKE ALL ON FUNCTION follow_expected_files(destination uuid, wanted jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION follow_expected_files TO waybill_worker;

-- Does what follows from a job's new status, or from an edit.
CREATE FUNCTION public.follow_job() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    has_new_status boolean := NEW.status <> OLD.status;
    is_edited boolean := NEW.version <> OLD.version;
    is_in_attempt boolean := NEW.status IN ('Running', 'Delivering');
BEGIN
    IF has_new_status THEN
        IF NOT is_in_attempt THEN
            PERFORM advance_set(OLD, NEW);
        END IF;
        PERFORM announce_state(NEW);
    END IF;
    IF is_edited AND NEW.purged_at IS NULL THEN
        PERFORM discard_kept_file(OLD, NEW);
    END IF;
    IF is_edited OR (has_new_status AND NOT is_in_attempt AND NEW.status <> 'Queued') THEN
        PERFORM end_name_wait(NEW);
    END IF;
    IF (has_new_status AND NEW.status NOT IN ('Queued', 'Delivering')) OR NEW.destination_id <> OLD.destination_id THEN
        PERFORM keep_order(OLD, NEW);
    END IF;
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM quote_job(NEW);
    ELSIF has_new_status AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered') THEN
        PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.delivery_key);
    END IF;
    RETURN NULL;
END $$;

-- Notes when a reader was added, and lets the readers try the kept files that none has read so far.
CREATE FUNCTION public.follow_readers() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    old_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(OLD.rules) AS one);
    new_keys text[] := ARRAY(SELECT reader_key(one) FROM answer_readers_in(NEW.rules) AS one);
    gone jsonb[] := ARRAY(SELECT one FROM answer_readers_in(OLD.rules) AS one WHERE reader_key(one) <> ALL (new_keys));
    has_added boolean := false;
    arrived jsonb;
    former jsonb;
BEGIN
    FOR arrived IN
        SELECT one FROM answer_readers_in(NEW.rules) AS one WHERE old_keys <> '{}' AND reader_key(one) <> ALL (old_keys)
        ORDER BY EXISTS (SELECT FROM unnest(gone) AS other WHERE other -> 'reader' = one -> 'reader') DESC
    LOOP
        -- A reader whose pattern or component is corrected stays the same reader.
        former := (SELECT one FROM unnest(gone) AS one
                   WHERE one -> 'reader' = arrived -> 'reader' OR one -> 'name' = arrived -> 'name' OR cardinality(new_keys) = 1
                   ORDER BY one -> 'reader' = arrived -> 'reader' DESC LIMIT 1);
        gone := array_remove(gone, former);
        has_added := has_added OR former IS NULL;
        -- Its silence counts anew, because it may have looked at the wrong files.
        INSERT INTO answer_readers (destination_id, key, former_keys, added_at)
        SELECT NEW.id, reader_key(arrived), array_remove(reader_key(former) || known.former_keys, NULL),
               CASE WHEN former IS NULL THEN clock_timestamp() ELSE known.added_at END
        FROM (SELECT) AS always LEFT JOIN answer_readers AS known ON known.destination_id = NEW.id AND known.key = reader_key(former)
        ON CONFLICT DO NOTHING;
    END LOOP;
    DELETE FROM answer_readers WHERE destination_id = NEW.id AND key <> ALL (new_keys);
    -- A longer period takes back the silence that has counted too early.
    UPDATE answer_readers SET silent_for = silent_for * tstzmultirange(tstzrange(NULL, clock_timestamp() - make_interval(secs => (one ->> 'period_seconds')::float8)))
    FROM answer_readers_in(NEW.rules) AS one WHERE destination_id = NEW.id AND key = reader_key(one);
    -- Unreadable answers that nobody has dismissed are read again after any change. Waybill itself dismisses only halves.
    UPDATE answers SET read_at = NULL, outcome = NULL, reading = NULL
    WHERE new_keys <> '{}' AND destination_id = NEW.id AND OLD.rules #> '{answers,digest}' IS DISTINCT FROM NEW.rules #> '{answers,digest}'
      AND ((outcome = 'other_kind' AND cardinality(new_keys) > 1) OR (has_added AND outcome = 'unreadable' AND dismissed_by <> 'Waybill')
           -- Wrong settings may have found nothing in a file with returns.
           OR (outcome = 'read' AND NOT EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id OFFSET 0)))
      AND id NOT IN (SELECT stands_for FROM answers WHERE destination_id = NEW.id AND outcome = 'read' AND stands_for IS NOT NULL)
      AND EXISTS (SELECT FROM uploads WHERE uploads.id = upload_id AND removed_at IS NULL);
    RETURN NULL;
END $$;

-- Gives new records the receiver in force, withdraws approvals for another one, and notices a destination that takes
-- the place of another.
CREATE FUNCTION public.follow_receiver(own public.destination_versions, former public.destination_versions) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    earlier uuid;
BEGIN
    UPDATE row_records AS known SET receiver = own.receiver
    WHERE destination_id = own.destination_id AND retired_at IS NULL
      AND (receiver IS NULL OR (receiver <> own.receiver AND NOT has_sent_rows(id) AND former_record(known, NULL) IS NULL));
    -- A record from an earlier release learns its source from the next build, unless the query's address is edited before that.
    UPDATE row_records SET sources = '{the database at its former address}'
    WHERE destination_id = own.destination_id AND sources = '{}' AND former.digest IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{url,url_file,url_env}'::text[]) AS name, format('queries.%s.%s', query, name) AS key
        WHERE own.description -> key IS DISTINCT FROM former.description -> key);
    -- The edit may have undone what a build had noticed. Otherwise the next build asks again.
    UPDATE row_records SET question = NULL WHERE destination_id = own.destination_id AND question <> 'takeover' AND own.digest <> former.digest;
    IF own.receiver <> former.receiver THEN
        UPDATE kept_files SET approved_by = NULL, approved_at = NULL, approved_by_second_person = false, token_issued_by = NULL
        WHERE approved_by IS NOT NULL
          AND job_id IN (SELECT id FROM export_jobs WHERE destination_id = own.destination_id AND status IN ('Queued', 'Running', 'Failed'));
    END IF;
    IF former.digest IS NULL OR own.receiver <> former.receiver THEN
        SELECT other.id INTO earlier
        FROM destinations AS new JOIN destinations AS other ON other.tenant_id = new.tenant_id AND other.id <> new.id
        JOIN destination_versions AS its ON its.destination_id = other.id AND its.in_force_since IS NOT NULL
        WHERE new.id = own.destination_id AND new.rules ? 'rows' AND (other.name = new.name OR its.receiver = own.receiver)
          -- Two destinations may well send different rows to one folder.
          AND (NOT other.enabled OR its.query_digest = own.query_digest
               OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = other.id AND is_still_served(served)))
          AND EXISTS (SELECT FROM row_records WHERE destination_id = other.id AND retired_at IS NULL AND send <> 'all' AND has_sent_rows(id))
        ORDER BY other.name = new.name DESC, its.query_digest = own.query_digest DESC, other.enabled, other.updated_at DESC LIMIT 1;
        UPDATE row_records SET question = 'takeover', question_about = earlier
        WHERE destination_id = own.destination_id AND retired_at IS NULL AND earlier IS NOT NULL AND NOT has_sent_rows(id);
    END IF;
END $$;
REVOKE ALL ON FUNCTION follow_receiver(own destination_versions, former destination_versions) FROM PUBLIC;

-- Gives each query with a row_key its record, and retires the records of the others.
CREATE FUNCTION public.follow_row_rules() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    queries jsonb := coalesce(NEW.rules #> '{rows,queries}', '{}');
BEGIN
    UPDATE row_records SET retired_at = clock_timestamp()
    WHERE destination_id = NEW.id AND retired_at IS NULL AND queries #> ARRAY[query, 'row_key'] IS DISTINCT FROM to_jsonb(row_key);
    -- A running job may pass cutoff 2 before this commits. The backup may be older than a rule that appears during a hold.
    INSERT INTO row_records AS known (destination_id, query, row_key, send, lacks_earlier_files, known_system, known_timeline)
    SELECT NEW.id, rule.key, ARRAY(SELECT jsonb_array_elements_text(rule.value -> 'row_key')), rule.value ->> 'send',
           EXISTS (SELECT FROM export_jobs WHERE destination_id = NEW.id AND status IN ('Running', 'Delivering', 'Completed', 'OutcomeUnknown')),
           CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline
    FROM jsonb_each(queries) AS rule, database_history()
    ON CONFLICT (destination_id, query, row_key) DO UPDATE
    SET send = excluded.send, retired_at = NULL,
        lacks_earlier_files = known.lacks_earlier_files OR (known.retired_at IS NOT NULL AND EXISTS (
            SELECT FROM export_jobs WHERE destination_id = NEW.id AND (status = 'Running' OR delivery_authorized_at > known.retired_at)));
    RETURN NULL;
END $$;

-- Keeps a row for each schedule and counter that a destination's rules have.
CREATE FUNCTION public.follow_rules() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- The backup may be older than the rule, so a counter that appears during a hold is not known either.
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, CASE WHEN may_have_forgotten_rules(NEW.id) THEN 0 ELSE system END, timeline FROM database_history()
    WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;
    PERFORM follow_schedules(NEW.id, NEW.rules -> 'schedules');
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;

-- Makes these the schedules of a destination. Each continues the chain of periods that it has or inherits. A retired
-- destination gets them when it is resumed.
CREATE FUNCTION public.follow_schedules(destination uuid, definitions jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    wanted record;
    former removed_schedules;
BEGIN
    UPDATE retirements SET schedules = definitions WHERE destination_id = destination;
    IF FOUND THEN
        RETURN;
    END IF;
    -- A schedule that has lost its name or its scope counts as removed, until another one continues it below.
    WITH gone AS (
        DELETE FROM schedules AS known
        WHERE destination_id = destination
          AND NOT EXISTS (SELECT FROM jsonb_array_elements(definitions) AS one
                          WHERE one ->> 'name' = known.name AND one -> 'scope' IS NOT DISTINCT FROM known.definition -> 'scope')
        RETURNING *)
    INSERT INTO removed_schedules (chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start,
                                   known_system, known_timeline, first_start)
    SELECT chain, destination_id, name, definition, since, last_occurrence, began_at, earliest_start, known_system, known_timeline,
           first_start
    FROM gone;

    FOR wanted IN
        WITH listed AS (
            SELECT one, one ->> 'name' AS name, known.chain IS NULL AS is_new,
                   known.last_occurrence IS NULL OR NOT has_same_times(known.definition, one) AS may_absorb
            FROM jsonb_array_elements(definitions) AS one
            LEFT JOIN schedules AS known ON known.destination_id = destination AND known.name = one ->> 'name'),
        -- The scope says which data a chain is about, so it counts before the name. A schedule that stays absorbs a
        -- chain only if it has not run yet, or if its times change in the same edit, as when two are joined into one.
        heirs AS (
            SELECT DISTINCT ON (removed.chain) removed.chain, listed.name, same_scope
            FROM removed_schedules AS removed, listed,
                 LATERAL (SELECT one -> 'scope' IS NOT DISTINCT FROM removed.definition -> 'scope' AS same_scope) AS compared
            WHERE removed.destination_id = destination
              AND CASE WHEN is_new THEN same_scope OR listed.name = removed.name
                       ELSE same_scope AND may_absorb AND removed.removed_at = transaction_timestamp() END
            ORDER BY removed.chain, same_scope DESC, listed.name = removed.name DESC,
                     has_same_times(removed.definition, one) DESC, is_new DESC, listed.name)
        SELECT one, name, is_new,
               coalesce((SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name AND same_scope),
                        (SELECT array_agg(chain) FROM heirs WHERE heirs.name = listed.name)) AS continues
        FROM listed
    LOOP
        -- The backup may be older than the schedule, so what appears during a hold is not known either.
        INSERT INTO schedules AS known (destination_id, name, definition, known_system, known_timeline)
        SELECT destination, wanted.name, wanted.one, CASE WHEN may_have_forgotten_rules(destination) THEN 0 ELSE system END, timeline
        FROM database_history()
        ON CONFLICT (destination_id, name) DO UPDATE
        SET definition = excluded.definition,
            since = CASE WHEN has_same_times(known.definition, excluded.definition) THEN known.since ELSE excluded.since END;

        -- The chain that has come farthest is the last in this loop, and gives a new schedule its identity.
        FOR former IN
            SELECT * FROM removed_schedules WHERE chain = ANY (wanted.continues) ORDER BY last_occurrence NULLS FIRST
        LOOP
            -- Two chains that become one need not have touched. The time between them is in no file.
            INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
            SELECT destination, former.chain, gap.period_start, gap.period_end, coalesce(wanted.one -> 'scope', '{}'),
                   (SELECT query_digest FROM destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL),
                   format('it lies between the periods of the schedule %s and those of a schedule that was joined with it', former.name)
            FROM schedules AS heir,
                 LATERAL (VALUES (former.last_occurrence, heir.first_start), (heir.last_occurrence, former.first_start))
                     AS gap (period_start, period_end)
            WHERE heir.destination_id = destination AND heir.name = wanted.name AND gap.period_start < gap.period_end;
            UPDATE schedules AS heir
            SET first_start = least(heir.first_start, former.first_start),
                returned_at = CASE WHEN former.removed_at < transaction_timestamp() THEN transaction_timestamp() ELSE heir.returned_at END,
                chain = CASE WHEN wanted.is_new THEN former.chain ELSE heir.chain END,
                last_occurrence = greatest(heir.last_occurrence, former.last_occurrence),
                earliest_start = greatest(heir.earliest_start, former.earliest_start),
                began_at = CASE WHEN former.closed THEN heir.began_at ELSE least(heir.began_at, former.began_at) END,
                -- A schedule that is only renamed still makes up for each run that is due.
                since = CASE WHEN former.removed_at = transaction_timestamp() AND has_same_times(former.definition, wanted.one)
                             THEN former.since ELSE heir.since END
            WHERE destination_id = destination AND name = wanted.name;
            -- A position that a restore has put in doubt stays in doubt.
            UPDATE schedules SET known_system = former.known_system, known_timeline = former.known_timeline
            WHERE destination_id = destination AND name = wanted.name AND NOT former.closed
              AND NOT history_is_known(NULL, former.known_system, former.known_timeline, true);
        END LOOP;
        IF wanted.continues IS NOT NULL THEN
            DELETE FROM removed_schedules WHERE chain = ANY (wanted.continues);
            UPDATE open_periods SET chain = heir.chain FROM schedules AS heir
            WHERE open_periods.chain = ANY (wanted.continues) AND heir.destination_id = destination AND heir.name = wanted.name;
            PERFORM flag_open_periods(destination);
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION follow_schedules(destination uuid, definitions jsonb) FROM PUBLIC;

-- True if a later resend has taken the place of an earlier one.
CREATE FUNCTION public.follows_resend(later public.export_jobs, earlier public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN later.resends = earlier.resends AND later.delivery_key <> earlier.delivery_key AND later.created_at > earlier.created_at
       -- The last file of a set does not stand for all of them.
       AND (public.set_of(later) IS NOT NULL OR public.set_of(earlier) IS NULL OR earlier.member_of IS NOT NULL);
END $$;

-- Another version may name its files differently, so the runs that are still to come are judged again.
CREATE FUNCTION public.forget_clashes() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE public.schedules SET since = least(since, clock_timestamp()), left_out = NULL, repeated_clash = NULL
    WHERE destination_id = NEW.destination_id AND (left_out IS NOT NULL OR since > clock_timestamp());
    RETURN NULL;
END $$;

-- Removes the findings of a reading that did not come to its end.
CREATE FUNCTION public.forget_findings(of_answer uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM public.answer_rows WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
REVOKE ALL ON FUNCTION forget_findings(of_answer uuid) FROM PUBLIC;

-- Allows a new login when a person resumes the destination, or when another of our sessions turns out to have caused
-- the refusal.
CREATE FUNCTION public.forget_refused_login() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL WHERE destination_id = NEW.id AND refusal IS NOT NULL;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION forget_refused_login() FROM PUBLIC;

-- Those of these publishes of which the backup lacks the fence or the outcome, and those of these requests that it
-- lacks.
CREATE FUNCTION public.forgotten_attempts(jobs uuid[], attempts uuid[], fences timestamp with time zone[]) RETURNS uuid[]
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT ARRAY(
        SELECT attempt FROM unnest(jobs, attempts, fences) AS one (job, attempt, fenced)
        WHERE fenced > (SELECT last_acceptance())
          -- A request_line_id begins with the id of its entry.
          AND NOT EXISTS (SELECT FROM audit WHERE id = ('x' || encode(uuid_send(attempt), 'hex'))::bit(64)::bigint AND recorded_at = fenced OFFSET 0)
          AND (EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt)
               OR (SELECT attempt_id = attempt AND publish_intended_at IS NOT NULL AND status <> 'Delivering' FROM export_jobs WHERE id = job) IS NOT TRUE))
$$;
REVOKE ALL ON FUNCTION forgotten_attempts(jobs uuid[], attempts uuid[], fences timestamp with time zone[]) FROM PUBLIC;
GRANT ALL ON FUNCTION forgotten_attempts TO waybill_corrector, waybill_worker;

-- The record that a query had when it last delivered to the present receiver, from this source if one is named.
CREATE FUNCTION public.former_record(known public.row_records, source text) RETURNS integer
    LANGUAGE sql STABLE
    RETURN (SELECT max(row_records.id) AS max FROM public.row_records WHERE ((row_records.destination_id = (former_record.known).destination_id) AND (row_records.former_query = (former_record.known).query) AND (row_records.row_key = (former_record.known).row_key) AND (row_records.receiver = public.receiver_in_force(row_records.destination_id)) AND ((former_record.source IS NULL) OR (former_record.source = ANY (row_records.sources)))));
REVOKE ALL ON FUNCTION former_record(known row_records, source text) FROM PUBLIC;

-- Lets the next job have a turn's number, unless a file with it may have arrived.
CREATE FUNCTION public.give_back_serial(turn public.turns) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
BEGIN
    IF turn.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(turn.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = turn.original_job_id
                       -- Whoever wrote a file under this name, the partner has seen its number.
                       AND ((arrival_of(job)).arrival <> 'never' OR job.failure_reason = 'FinalNameOccupied')) THEN
        -- A period remembers its numbers by their turns, and this turn may be gone.
        INSERT INTO spent_serials AS spent
        SELECT turn.destination_id, turn.day, turn.round, turn.serial, false
        WHERE days IS NOT NULL AND NOT EXISTS (SELECT FROM turns WHERE original_job_id = turn.original_job_id)
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through
        WHERE (spent.round, spent.through) < (excluded.round, excluded.through);
        RETURN false;
    ELSIF EXISTS (SELECT FROM highest_serial(turn.destination_id, days) WHERE (in_round, number) > (turn.round, turn.serial))
          OR EXISTS (SELECT FROM spent_serials
                     WHERE destination_id = turn.destination_id AND day = ANY (days) AND (round, through) = (turn.round, turn.serial)) THEN
        RETURN false;
    END IF;
    UPDATE serial_numbers SET last = last - 1
    WHERE destination_id = turn.destination_id AND (round, last) = (turn.round, turn.serial) AND coalesce(spent_through < last, true);
    RETURN FOUND OR days IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION give_back_serial(turn turns) FROM PUBLIC;

-- Makes the due time of an expected file the deadline of its delivery, unless that has an earlier one.
CREATE FUNCTION public.give_deadline(destination uuid, key text, due timestamp with time zone) RETURNS void
    LANGUAGE sql
    AS $$
    UPDATE public.deliveries SET deadline = due
    WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND delivery_key = key
      AND deadline_missed IS NULL AND coalesce(deadline > due, true)
$$;
REVOKE ALL ON FUNCTION give_deadline(destination uuid, key text, due timestamp with time zone) FROM PUBLIC;

-- Refuses cutoff 2 for a file that must not leave, and skips a change by which the partner would get accepted rows
-- again.
CREATE FUNCTION public.guard_delivery() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF OLD.status = 'Running' AND NEW.status = 'Delivering' THEN
        PERFORM guard_kept_file(NEW);
        PERFORM guard_rows(NEW);
    END IF;
    IF (NEW.status = 'Failed' AND OLD.status IN ('Completed', 'OutcomeUnknown'))
       OR (NEW.replaces_job_id IS NOT NULL AND OLD.publish_intended_at IS NULL AND NEW.publish_intended_at IS NOT NULL) THEN
        IF is_partly_accepted(NEW) THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN NEW;
END $$;

-- Refuses event kinds that the login may not record.
CREATE FUNCTION public.guard_export_attempt_events() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.allowed_event_kinds AS allowed
                   WHERE allowed.role = current_user AND allowed.kind = NEW.kind) THEN
        RAISE EXCEPTION '% may not record %', current_user, NEW.kind USING ERRCODE = 'WB005';
    END IF;
    RETURN NEW;
END $$;

-- Refuses a new job that the login may not create.
CREATE FUNCTION public.guard_export_jobs_insert() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.allowed_transitions AS allowed
                   WHERE allowed.role = current_user AND allowed.from_status IS NULL AND allowed.to_status = NEW.status) THEN
        RAISE EXCEPTION '% may not create a job as %', current_user, NEW.status USING ERRCODE = 'WB001';
    END IF;
    IF NEW.version <> 1 OR NEW.attempt_count <> 0 OR NEW.sweep_count <> 0 THEN
        RAISE EXCEPTION 'a new job has version 1, no attempt and no sweep' USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;

-- Refuses edges that the login may not take, and changes of what never changes.
CREATE FUNCTION public.guard_export_jobs_update() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM public.allowed_transitions AS allowed
                   WHERE allowed.role = current_user AND allowed.from_status = OLD.status AND allowed.to_status = NEW.status) THEN
        RAISE EXCEPTION '% may not move a job from % to %', current_user, OLD.status, NEW.status USING ERRCODE = 'WB001';
    END IF;

    IF (NEW.id, NEW.tenant_id, NEW.delivery_key, NEW.replaces_job_id, NEW.created_by, NEW.created_at, NEW.replacement_reason,
        NEW.overwrite_agreement_ref)
       IS DISTINCT FROM
       (OLD.id, OLD.tenant_id, OLD.delivery_key, OLD.replaces_job_id, OLD.created_by, OLD.created_at, OLD.replacement_reason,
        OLD.overwrite_agreement_ref) THEN
        RAISE EXCEPTION 'the identity of job % never changes', OLD.id USING ERRCODE = 'WB002';
    END IF;

    -- Terms change only while queued, and then the version rises by one.
    IF (NEW.destination_id, NEW.scope, NEW.not_before) IS DISTINCT FROM (OLD.destination_id, OLD.scope, OLD.not_before)
       AND NEW.version <> OLD.version + 1 THEN
        RAISE EXCEPTION 'the terms of job % change only together with their version', OLD.id USING ERRCODE = 'WB004';
    END IF;
    IF NEW.version <> OLD.version AND (NEW.version <> OLD.version + 1 OR OLD.status <> 'Queued' OR NEW.status <> 'Queued') THEN
        RAISE EXCEPTION 'the version of job % rises by one, and only while it is queued', OLD.id USING ERRCODE = 'WB004';
    END IF;
    IF OLD.replaces_job_id IS NOT NULL AND NEW.destination_id <> OLD.destination_id THEN
        RAISE EXCEPTION 'replacement % keeps the destination of its original', OLD.id USING ERRCODE = 'WB004';
    END IF;

    -- An attempt begins with a claim, and its id leaves the row only with a requeue.
    IF NEW.attempt_id IS DISTINCT FROM OLD.attempt_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running')
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Queued') THEN
        RAISE EXCEPTION 'the attempt of job % changes only with a claim or a requeue', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF NEW.attempt_count <> OLD.attempt_count + (OLD.status = 'Queued' AND NEW.status = 'Running')::integer THEN
        RAISE EXCEPTION 'a claim, and nothing else, raises the attempt count of job %', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF (NEW.known_system, NEW.known_timeline) IS DISTINCT FROM (OLD.known_system, OLD.known_timeline)
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Running') THEN
        RAISE EXCEPTION 'only a claim records the database of job % anew', OLD.id USING ERRCODE = 'WB003';
    END IF;

    -- The first stop request stands.
    IF NEW.stop_request_id IS DISTINCT FROM OLD.stop_request_id
       AND NOT (OLD.stop_request_id IS NULL AND OLD.status = 'Running' AND NEW.status = 'Running' AND current_user = 'waybill_api') THEN
        RAISE EXCEPTION 'the stop request of job % is set once, by a cancellation that found it running', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF NEW.cancellation_request_id IS DISTINCT FROM OLD.cancellation_request_id
       AND NOT (OLD.status = 'Queued' AND NEW.status = 'Canceled') THEN
        RAISE EXCEPTION 'the cancellation request of job % is set with Queued to Canceled', OLD.id USING ERRCODE = 'WB003';
    END IF;

    IF (NEW.expected_file_name, NEW.expected_file_bytes, NEW.expected_file_sha256, NEW.delivery_authorized_at)
       IS DISTINCT FROM
       (OLD.expected_file_name, OLD.expected_file_bytes, OLD.expected_file_sha256, OLD.delivery_authorized_at)
       AND NOT (OLD.status = 'Running' AND NEW.status = 'Delivering') THEN
        RAISE EXCEPTION 'the expected file of job % is recorded with Running to Delivering only', OLD.id USING ERRCODE = 'WB003';
    END IF;
    IF NEW.publish_intended_at IS DISTINCT FROM OLD.publish_intended_at
       AND NOT (OLD.publish_intended_at IS NULL AND OLD.status = 'Delivering' AND NEW.status = 'Delivering'
                AND current_user = 'waybill_worker') THEN
        RAISE EXCEPTION 'the publish fence of job % is set once, by the worker that is delivering it', OLD.id USING ERRCODE = 'WB003';
    END IF;
    RETURN NEW;
END $$;

-- Hands a final name to another delivery key only where both contracts say that names are reused, and every job of its
-- holder is settled.
CREATE FUNCTION public.guard_final_names() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- Overlapping name spaces have a row each, so no row's lock puts their writers in order.
    PERFORM pg_advisory_xact_lock(hashtext(NEW.directory), hashtext(NEW.folded_name));
    IF EXISTS (SELECT FROM public.final_names AS held
               WHERE held.folded_name = NEW.folded_name AND held.directory = NEW.directory
                 AND public.name_spaces_overlap(held.endpoint, NEW.endpoint)
                 AND (held.tenant_id, held.delivery_key) <> (NEW.tenant_id, NEW.delivery_key)
                 AND (public.name_is_busy(held)
                      OR NOT ((NEW.reused AND public.name_is_handed_on(held))
                              -- A resend takes the name of the delivery that it repeats.
                              OR (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = NEW.job_id)
                                 = (SELECT coalesce(resends, replaces_job_id, id) FROM public.export_jobs WHERE id = held.job_id)))) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;

-- Refuses cutoff 2 for a file that is not the approved one, or that would follow a missing file of its set.
CREATE FUNCTION public.guard_kept_file(changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    kept kept_files := (SELECT one FROM kept_files AS one WHERE job_id = changed.id);
    of_set uuid;
BEGIN
    IF NOT coalesce(kept.is_fixed, false) AND keeping_rules_of(changed) @> '{"approval": true}' THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    ELSIF kept.job_id IS NULL THEN
        RETURN;
    END IF;
    IF (kept.name, (SELECT sha256 FROM uploads WHERE id = kept.upload_id)) <> (changed.expected_file_name, changed.expected_file_sha256) THEN
        IF kept.is_fixed THEN
            RAISE EXCEPTION 'job % must send its kept file, and no other', changed.id USING ERRCODE = 'WB009';
        END IF;
        -- An earlier attempt kept a file that is not the one that leaves.
        DELETE FROM kept_files WHERE job_id = changed.id;
    ELSIF awaits_approval(kept) THEN
        RAISE EXCEPTION 'the file of job % is not approved', changed.id USING ERRCODE = 'WB009';
    END IF;
    of_set := set_of(changed);
    IF of_set IS NOT NULL AND (set_has_ended(of_set) OR changed.delivery_key <> (
        SELECT (job).delivery_key FROM jobs_of_set(of_set)
        WHERE (job).status <> 'Completed' OR (job).delivery_key = changed.delivery_key ORDER BY place LIMIT 1)) THEN
        RAISE EXCEPTION 'the file of job % must not leave before the earlier files of its set', changed.id USING ERRCODE = 'WB009';
    END IF;
END $$;
REVOKE ALL ON FUNCTION guard_kept_file(changed export_jobs) FROM PUBLIC;

-- Skips the replacement of a partly accepted file.
CREATE FUNCTION public.guard_partly_accepted() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF is_partly_accepted(NEW) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;

-- Refuses to change or replace a purged job: its scope, and the evidence for a decision, are gone.
CREATE FUNCTION public.guard_purged() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- A person's replacement has locked its original, so it and a purge take turns.
    IF TG_OP = 'UPDATE' OR (SELECT purged_at FROM export_jobs WHERE id = NEW.replaces_job_id) IS NOT NULL THEN
        RAISE EXCEPTION 'the history of this delivery was purged' USING ERRCODE = 'WB007';
    END IF;
    RETURN NEW;
END $$;

-- Skips a replacement whose turn was released, whose content is gone or whose set has ended. Any other gets the kept
-- file, if there is one.
CREATE FUNCTION public.guard_replacement() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.replaces_job_id);
    of_set uuid := set_of(original);
    kept kept_files;
BEGIN
    NEW.member_of := original.member_of;
    NEW.piece_of := original.piece_of;
    NEW.resends := original.resends;
    SELECT * INTO kept FROM file_for_replacement(NEW.tenant_id, NEW.delivery_key) WHERE NOT NEW.builds_anew;
    IF (SELECT released_by FROM turns WHERE original_job_id = coalesce(of_set, NEW.replaces_job_id) FOR SHARE) IS NOT NULL
       OR (SELECT removed_at FROM uploads
           WHERE id = coalesce(kept.upload_id, (SELECT upload_id FROM deliveries WHERE tenant_id = NEW.tenant_id AND delivery_key = NEW.delivery_key))
           FOR SHARE) IS NOT NULL
       OR (kept.job_id IS NULL AND coalesce(of_set, NEW.resends, NEW.piece_of) IS NOT NULL)
       OR (of_set IS NOT NULL AND set_has_ended(of_set)) THEN
        RETURN NULL;
    END IF;
    -- An approval covers one arrival.
    IF arrival_of_delivery(NEW.tenant_id, NEW.delivery_key) <> 'never' THEN
        SELECT NULL, NULL, NULL, false, NULL INTO kept.token_issued_by, kept.approved_by, kept.approved_at, kept.approved_by_second_person, kept.waits_because;
    END IF;
    IF kept.job_id IS NOT NULL THEN
        SELECT NEW.id, true INTO kept.job_id, kept.is_fixed;
        INSERT INTO kept_files SELECT kept.*;
    END IF;
    RETURN NEW;
END $$;

-- Refuses to queue a job for a retired destination. The files of a set that is being built are no new jobs.
CREATE FUNCTION public.guard_retired() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF public.is_retired(NEW.destination_id) THEN
        RAISE EXCEPTION 'the destination is retired, and takes no new jobs' USING ERRCODE = 'WB020';
    END IF;
    RETURN NEW;
END $$;

-- Refuses cutoff 2 for a file whose rows the record has not given to it, or has taken from it since.
CREATE FUNCTION public.guard_rows(changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    obstacle text;
BEGIN
    -- A review either sees this job as it leaves, or has committed before the next statement.
    PERFORM FROM row_records WHERE destination_id = changed.destination_id AND retired_at IS NULL ORDER BY id FOR SHARE;
    IF FOUND THEN
        obstacle := coalesce(why_rows_wait(changed.destination_id), obstacle_of_rows_in(changed));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', changed.id, obstacle USING ERRCODE = 'WB010';
    END IF;
END $$;
REVOKE ALL ON FUNCTION guard_rows(changed export_jobs) FROM PUBLIC;

-- No job is accepted without its content.
CREATE FUNCTION public.guard_upload() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM FROM uploads WHERE id = NEW.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the uploaded file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    RETURN NEW;
END $$;

-- Adds a file, and has a host read it.
CREATE FUNCTION public.hand_in_answer(given public.answers, OUT outcome text, OUT answer uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    SELECT * INTO outcome, answer FROM insert_added_answer(given, NULL);
    PERFORM request_answers(tenant_id, destination_id) FROM answers WHERE id = answer;
END $$;
REVOKE ALL ON FUNCTION hand_in_answer(given answers, OUT outcome text, OUT answer uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION hand_in_answer TO waybill_corrector;

-- Stores lines of a journal during a hold.
CREATE FUNCTION public.hand_in_lines(journal uuid, lines text[]) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    line record;
BEGIN
    FOR line IN
        SELECT one.* FROM unnest(lines) AS written, jsonb_to_record(written::jsonb) AS one (job uuid, attempt uuid, part text, at timestamptz, content jsonb)
        WHERE installation_is_held()
    LOOP
        IF line.part = 'witness' THEN
            PERFORM present_witness(line.job, line.attempt, line.at);
        ELSE
            INSERT INTO journal_lines (attempt_id, part, job_id, journal_id, fenced_at, content)
            VALUES (line.attempt, line.part, line.job, journal, CASE line.part WHEN 'publish' THEN line.at END, line.content) ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION hand_in_lines(journal uuid, lines text[]) FROM PUBLIC;
GRANT ALL ON FUNCTION hand_in_lines TO waybill_corrector, waybill_worker;

-- True if the partner has returned a row as it left with this batch. A change of its values does not make such a row
-- due.
CREATE FUNCTION public.has_come_back(digest uuid, batch bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM findings_about(digest) AS said, LATERAL (SELECT job_id FROM answer_parts WHERE id = said.part_id AND returned_at IS NOT NULL LIMIT 1) AS part,
                    rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE said.result = 'refused' AND batch_id = batch);
END $$;
REVOKE ALL ON FUNCTION has_come_back(digest uuid, batch bigint) FROM PUBLIC;

-- True of a partly accepted job until a person has dismissed the problem, or nothing is disputed and each refused row
-- was released or has left again.
CREATE FUNCTION public.has_open_refusals(of_job uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_answers AS standing JOIN export_jobs AS job ON job.id = standing.job_id
        WHERE standing.job_id = of_job AND standing.result = 'partly_accepted'
          AND NOT EXISTS (SELECT FROM problems
                          WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) AND closed_as = 'dismissed' AND state = 'rows_refused'
                            AND problems.raised_at >= standing.raised_at)
          AND (standing.is_disputed OR standing.disputed_rows > 0
               -- Any row may be among those that the partner has not named.
               OR ((standing.refused_groups > 0 OR standing.refused_rows = 0 OR standing.counts_disagree)
                   AND (SELECT bool_or(is_current OR NOT withholds_rows(batch.record_id))
                        FROM rows_carried_by(job) AS one JOIN row_batches AS batch ON batch.id = one.batch_id
                        JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions) IS NOT FALSE)
               OR has_unreleased_returns(job)
               OR EXISTS (SELECT FROM refused_rows_on_record(of_job) WHERE coalesce(is_current, true))));
END $$;
REVOKE ALL ON FUNCTION has_open_refusals(of_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION has_open_refusals TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- True if a piece of the run is in the queue. Its plan stops at the first one.
CREATE FUNCTION public.has_queued_piece(run uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs WHERE piece_of = run AND status = 'Queued');
END $$;
REVOKE ALL ON FUNCTION has_queued_piece(run uuid) FROM PUBLIC;

-- True if the second definition of a schedule has no run that the first one lacks. A run that other days off move
-- elsewhere is still the same run, so it is made up for if its new time has passed.
CREATE FUNCTION public.has_same_times(before jsonb, after jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE((((before -> 'cron'::text) = (after -> 'cron'::text)) AND ((before -> 'time_zone'::text) = (after -> 'time_zone'::text)) AND (COALESCE((before ->> 'on_day_off'::text), 'skip'::text) = COALESCE((after ->> 'on_day_off'::text), 'skip'::text)) AND (((after ->> 'on_day_off'::text) = ANY (ARRAY['before'::text, 'after'::text])) OR (((after -> 'days_off'::text) @> (before -> 'days_off'::text)) AND (((after ->> 'on_day_off'::text) = 'run'::text) OR (COALESCE((after #> '{calendar,days_off}'::text[]), '[]'::jsonb) @> COALESCE((before #> '{calendar,days_off}'::text[]), '[]'::jsonb)))))), false);

-- False while a record has no row that has left or is leaving, so that no change can make it wrong.
CREATE FUNCTION public.has_sent_rows(of_record integer) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM row_batches AS batch WHERE record_id = of_record AND rows_taken > 0 AND NOT isempty(held) AND (
        kind = 'skip' OR EXISTS (SELECT FROM carriers_of(batch) WHERE (job).status IN ('Running', 'Delivering') OR fate_of_rows(job) IN ('arrived', 'in_doubt'))));
END $$;
REVOKE ALL ON FUNCTION has_sent_rows(of_record integer) FROM PUBLIC;

-- True if no host has seen the answer arrive. It may have lain in a mailbox while later files left.
CREATE FUNCTION public.has_unknown_age(answer public.answers) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN answer.added_by IS NOT NULL AND NOT EXISTS (SELECT FROM public.answers WHERE id = answer.stands_for AND added_by IS NULL);
END $$;
REVOKE ALL ON FUNCTION has_unknown_age(answer answers) FROM PUBLIC;

-- True if no person has released or written off a returned row, even if a newer version of it had left before the
-- return came.
CREATE FUNCTION public.has_unreleased_returns(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM returning_parts(job.id) AS part,
                    LATERAL (SELECT row_digest FROM answer_rows WHERE part_id = part AND result = 'refused' OFFSET 0) AS said,
                    LATERAL (SELECT * FROM entries_of_row(said.row_digest) OFFSET 0) AS entry
        WHERE entry.released_by IS NULL AND entry.batch_id = ANY (ARRAY(SELECT batch_id FROM rows_carried_by(job)))
          AND is_refused_in((SELECT written_off_parts(job.id)), said.row_digest) IS NOT TRUE);
END $$;
REVOKE ALL ON FUNCTION has_unreleased_returns(job export_jobs) FROM PUBLIC;

-- The last number that a period has used, or nulls.
CREATE FUNCTION public.highest_serial(destination uuid, days date[], OUT in_round integer, OUT number bigint) RETURNS record
    LANGUAGE sql STABLE
    AS $$
    SELECT highest.round, highest.serial
    FROM unnest(days) AS one (day),
         LATERAL (SELECT round, serial FROM public.turns WHERE destination_id = destination AND day = one.day AND serial IS NOT NULL
                  ORDER BY round DESC, serial DESC LIMIT 1) AS highest
    UNION ALL
    SELECT round, through FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)
    ORDER BY 1 DESC, 2 DESC LIMIT 1
$$;

-- True if a row was written in this database's own history, or a person has accepted the loss. For a job, as_proof asks
-- for an acceptance that says that no publish fence was lost. Without a job, the row is a schedule, a counter or a
-- standing order, which only a standing acceptance of lossless failovers covers.
CREATE FUNCTION public.history_is_known(job uuid, known_system bigint, known_timeline bigint, as_proof boolean) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    here record := public.database_history();
BEGIN
    IF here.system = known_system AND here.timeline = known_timeline THEN
        -- The usual case. Otherwise the installation is free only by an acceptance, which the last statement finds.
        IF as_proof OR job IS NULL
           OR EXISTS (SELECT FROM public.database_origin WHERE system = here.system AND timeline = here.timeline) THEN
            RETURN true;
        END IF;
    END IF;
    IF job IS NULL THEN
        -- Only failovers that lose nothing are covered: no restore, and no loss that was accepted before the standing acceptance.
        RETURN here.system = known_system AND EXISTS (
            SELECT FROM public.accepted_losses AS accepted
            WHERE accepted.standing AND accepted.fences_intact AND accepted.system = here.system
              AND NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                              WHERE lost.id < accepted.id AND lost.job_id IS NULL AND lost.system = here.system
                                AND NOT (lost.standing AND lost.fences_intact) AND lost.timeline > known_timeline));
    END IF;
    RETURN EXISTS (SELECT FROM public.accepted_losses AS accepted
                   WHERE (accepted.job_id IS NULL OR accepted.job_id = job)
                     AND accepted.system = here.system
                     AND (accepted.timeline = here.timeline OR accepted.standing)
                     AND (NOT as_proof
                          OR (accepted.fences_intact
                              AND (accepted.job_id IS NOT NULL
                                   -- Lost since the job was written last: on a later timeline, or in another system.
                                   OR NOT EXISTS (SELECT FROM public.accepted_losses AS lost
                                                  WHERE NOT lost.fences_intact
                                                    AND (lost.job_id IS NULL OR lost.job_id = job)
                                                    AND (lost.system <> known_system OR lost.timeline > known_timeline))))));
END $$;

-- Leaves the deadline of a held delivery to be judged after its release: the file may have arrived in time.
CREATE FUNCTION public.hold_deadline() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs AS job
               WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key AND public.job_is_held(job)) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;

-- Skips every change of a held job, except that it is recorded as delivered or settled by a named person. The writer
-- sees a statement that met no row.
CREATE FUNCTION public.hold_job() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- The corrector's login writes only what a named person has learned from the partner.
    IF public.job_is_held(OLD) AND current_user <> 'waybill_corrector' THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;

-- Says whether the rows of a delivery are held when they return. No build can then take them between its end and a
-- person's decision.
CREATE FUNCTION public.hold_rows_of(named uuid, holds boolean) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    PERFORM FROM row_records WHERE destination_id = own.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE row_batches SET holds_returned = holds WHERE id = ANY (ARRAY(SELECT id FROM batches_of_delivery(own.tenant_id, owed_key(own))));
END $$;
REVOKE ALL ON FUNCTION hold_rows_of(named uuid, holds boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION hold_rows_of TO waybill_api;

-- Skips the replacement that a held standing order would create.
CREATE FUNCTION public.hold_standing_order() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN CASE WHEN public.standing_order_is_held(NEW.destination_id) THEN NULL ELSE NEW END;
END $$;

-- The entries of one row that are neither returned nor released.
CREATE FUNCTION public.holders_of_row(row_digest uuid) RETURNS SETOF public.row_entries
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT entry.key,
     entry.digest,
     entry.batch_id,
     entry."position",
     entry.is_current,
     entry.released_by
    FROM public.entries_of_row(holders_of_row.row_digest) entry(key, digest, batch_id, "position", is_current, released_by)
   WHERE ((entry.released_by IS NULL) AND (entry."position" <@ ( SELECT row_batches.held
            FROM public.row_batches
           WHERE (row_batches.id = entry.batch_id))));
END;

-- Counts the jobs of an incident that still await an approval, and describes the first ten.
CREATE FUNCTION public.incident_approvals(incident bigint) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
    RETURN (
        WITH waiting AS (
            SELECT one, row_number() OVER (ORDER BY one.created_at) AS place FROM export_jobs AS one
            WHERE id IN (SELECT substring(finding FROM '\(job ([0-9a-f-]{36})\)$')::uuid FROM findings WHERE incident_id = incident)
              AND id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')))
        SELECT jsonb_build_object('count', count(*), 'destinations', count(DISTINCT (one).destination_id), 'approvals', ARRAY(
            SELECT jsonb_build_object(
                'tenant', tenant_id,
                'tenant_name', CASE WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM destinations) THEN coalesce(tenant_name, tenant_id::text) END,
                'destination', id, 'destination_name', name, 'time_zone', rules -> 'time_zone', 'job', (one).id, 'delivery_key', (one).delivery_key,
                'created_at', (SELECT created_at FROM export_jobs AS original WHERE original.id = coalesce((one).replaces_job_id, (one).id)),
                'rows', totals -> 'rows', 'sums', totals -> 'sums',
                'waits_because', coalesce((SELECT waits_because FROM kept_files WHERE job_id = (one).id),
                                          (SELECT why FROM small_exports WHERE job_id = (one).id AND approved_by IS NULL)))
            FROM (SELECT * FROM waiting WHERE place <= 10) AS first JOIN destinations ON id = (one).destination_id, totals_of(senders_of(one)) AS totals
            ORDER BY place))
        FROM waiting);
END $_$;
REVOKE ALL ON FUNCTION incident_approvals(incident bigint) FROM PUBLIC;

-- Counts the problems of an incident for its event, and names the first ten.
CREATE FUNCTION public.incident_files(incident bigint, has_ended boolean) RETURNS jsonb
    LANGUAGE sql STABLE
    AS $$
    SELECT jsonb_build_object(
               'count', count(*), 'destinations', count(DISTINCT problem.destination_id),
               -- At the end, the files that never arrived come first.
               'files', (array_agg(jsonb_build_object(
                   'tenant', problem.tenant_id,
                   'tenant_name', CASE WHEN (SELECT count(DISTINCT tenant_id) > 1 FROM public.destinations)
                                       THEN coalesce(destinations.tenant_name, problem.tenant_id::text) END,
                   'destination', problem.destination_id, 'destination_name', destinations.name, 'job', job.id,
                   'delivery_key', problem.delivery_key, 'file', job.expected_file_name, 'outcome', problem.closed_as,
                   'time_zone', destinations.rules -> 'time_zone',
                   'created_at', (SELECT created_at FROM public.export_jobs WHERE id = coalesce(job.member_of, job.replaces_job_id, job.id)))
                   ORDER BY problem.closed_as = 'delivered', problem.opened_at))[:10])
    FROM public.problems AS problem
    JOIN public.destinations ON destinations.id = problem.destination_id
    LEFT JOIN public.export_jobs AS job ON job.id = problem.job_id
    WHERE problem.incidents @> ARRAY[incident] AND (has_ended OR problem.closed_at IS NULL)
$$;
REVOKE ALL ON FUNCTION incident_files(incident bigint, has_ended boolean) FROM PUBLIC;

-- Records an answer that a person adds, unless the destination has it already. stated_of is the delivery key of a
-- statement.
CREATE FUNCTION public.insert_added_answer(given public.answers, stated_of text, OUT result text, OUT answer uuid) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    content public.uploads := (SELECT one FROM public.uploads AS one WHERE id = given.upload_id);
    original public.answers;
    added public.answers;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(given.destination_id::text, 101));
    SELECT * INTO original FROM public.answers WHERE id = given.stands_for AND destination_id = given.destination_id;
    given.stands_for := coalesce(original.stands_for, original.id);
    -- A file's name can quote its delivery, while a statement has its job in its content.
    SELECT * INTO added FROM public.answers
    WHERE destination_id = given.destination_id AND sha256 = content.sha256 AND (name = given.name OR stated_of IS NOT NULL)
      AND (outcome = 'read' OR (dismissed_at IS NULL AND outcome IS DISTINCT FROM 'other_kind' AND coalesce(given.stands_for IN (id, coalesce(stands_for, id)), true)))
    ORDER BY listed_at DESC LIMIT 1;
    IF public.installation_is_held() THEN
        result := 'Held';
    ELSIF original.outcome = 'read' THEN
        result := 'AlreadyRead';
    ELSIF added.id IS NOT NULL THEN
        SELECT 'AlreadyAdded', added.id INTO result, answer;
        given.id := added.id;
        PERFORM public.dismiss_replaced_answers(given) WHERE added.outcome = 'read';
    ELSE
        INSERT INTO public.answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256,
                                    added_by, added_because, stands_for, about_job)
        SELECT gen_random_uuid(), tenant_id, id, given.name, content.bytes, extract(epoch FROM clock_timestamp()) * 1e6,
               coalesce(original.listed_at, clock_timestamp()), content.id, content.bytes, content.sha256,
               given.added_by, given.added_because, given.stands_for, original.about_job
        FROM public.destinations WHERE id = given.destination_id RETURNING * INTO added;
        -- The hosts copy this entry to their journals. No host could fetch this answer again after a restore, whatever it says.
        INSERT INTO public.audit (tenant_id, actor, action, target, detail)
        VALUES (added.tenant_id, added.added_by, 'add_answer', added.id::text, jsonb_strip_nulls(to_jsonb(added) || jsonb_build_object('about', stated_of)));
        SELECT 'Added', added.id INTO result, answer;
    END IF;
END $$;
REVOKE ALL ON FUNCTION insert_added_answer(given answers, stated_of text, OUT result text, OUT answer uuid) FROM PUBLIC;

-- Counts of what is under way or stuck. It reads nothing that has ended well.
CREATE FUNCTION public.installation_health() RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $_$
DECLARE
    moment timestamptz := clock_timestamp();
    -- A job that awaits an approval is not due yet. Neither are the other files of its set, nor the jobs behind it in the order.
    unapproved uuid[] := ARRAY(SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs
                               WHERE id IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')));
    behind_approval uuid[] := ARRAY(SELECT destination_id FROM export_jobs
                                    WHERE id = ANY (ARRAY(SELECT turn_holder(id) FROM destinations WHERE rules ? 'in_order' AND unapproved <> '{}'))
                                      AND coalesce(member_of, replaces_job_id, id) = ANY (unapproved));
BEGIN
    RETURN jsonb_build_object(
        'held', installation_is_held(),
        'unsafe_settings', ARRAY(SELECT name FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
                                 WHERE NOT current_setting(name)::boolean),
        -- An administrator may have made only the reader's login read-only.
        'is_read_only', EXISTS (SELECT FROM pg_settings WHERE name = 'default_transaction_read_only' AND setting = 'on'
                                                          AND source NOT IN ('user', 'database user', 'client', 'session')),
        'expiring_tokens', ARRAY(
            SELECT format('%s (%s) %s at %sZ', name, left(id::text, 8), CASE WHEN expires_at < moment THEN 'ended' ELSE 'ends' END,
                          to_char(expires_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'))
            FROM api_tokens AS token
            WHERE kind = 'token' AND revoked_at IS NULL AND last_used_at IS NOT NULL AND expires_at < moment + interval '14 days'
              AND NOT EXISTS (SELECT FROM api_tokens AS successor
                              WHERE successor.kind = 'token' AND successor.name = token.name
                                AND jsonb_path_query_array(successor.grants, '$[*].tenant') @> jsonb_path_query_array(token.grants, '$[*].tenant')
                                AND successor.expires_at > token.expires_at AND successor.last_used_at > token.last_used_at)),
        'refused_recipients', ARRAY(SELECT format('%s of the channel %s: %s', key, name, replace(value, ': ', ', '))
                                    FROM webhooks, jsonb_each_text(refused_recipients) WHERE types <> '{}'),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                       'id', id, 'name', name, 'tenant', coalesce(tenant_name, tenant_id::text), 'enabled', enabled,
                       'attention_why', attention_why, 'paused', pause_failures > 0,
                       'has_windows', rules @? '$.window[0]')
            FROM destinations, LATERAL (
                SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                       count(*) FILTER (WHERE status = 'Running') AS running,
                       count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                       count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                       count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                       (array_agg(id ORDER BY greatest(created_at, not_before)) FILTER (WHERE is_due))[1] AS oldest_queued_job,
                       greatest(0, extract(epoch FROM moment - min(greatest(created_at, not_before)) FILTER (WHERE is_due)))::integer AS oldest_queued_seconds
                FROM export_jobs, LATERAL (
                    SELECT status = 'Queued' AND destination_id <> ALL (behind_approval)
                           AND coalesce(member_of, replaces_job_id, export_jobs.id) NOT IN (SELECT unnest(unapproved)) AS is_due) AS now
                WHERE destination_id = destinations.id AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) AS jobs
            ORDER BY name),
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                       'name', known.name,
                       'dead', (SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL),
                       'reclaimed', (SELECT count(*) FROM outbox_claims
                                     WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'))
            FROM (SELECT 'broker' AS name UNION ALL SELECT kind || ':' || name FROM webhooks WHERE types <> '{}') AS known, LATERAL (
                SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                       count(*) FILTER (WHERE failures > 0) AS retrying,
                       count(*) FILTER (WHERE expires_at < moment) AS expired,
                       greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds,
                       -- A receiver that keeps asking to wait causes no failure, and its entries are never ready for long.
                       greatest(0, extract(epoch FROM moment - min(
                           CASE WHEN channel <> 'broker' THEN (SELECT created_at FROM outbox WHERE message_id = outbox_claims.message_id) END
                       )))::integer AS oldest_unsent_seconds
                FROM outbox_claims WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL) AS live));
END $_$;
REVOKE ALL ON FUNCTION installation_health() FROM PUBLIC;
GRANT ALL ON FUNCTION installation_health TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

-- True from a restore or failover until a person accepts it for all jobs. New jobs wait too, because their keys may
-- have been used and forgotten.
CREATE FUNCTION public.installation_is_held() RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT (here.system, here.timeline) <> (origin.system, origin.timeline)
               AND NOT EXISTS (SELECT FROM public.accepted_losses AS accepted
                               WHERE accepted.job_id IS NULL AND accepted.system = here.system
                                 AND (accepted.timeline = here.timeline OR accepted.standing))
            FROM public.database_history() AS here, public.database_origin AS origin);
END $$;

-- True if the destination has a reader of answers, or acknowledgments.
CREATE FUNCTION public.is_answered(destination public.destinations) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN (((destination).rules ? 'answers'::text) OR COALESCE((jsonb_typeof(((destination).contract -> 'acknowledgment'::text)) = 'object'::text), false));

-- True of a failed piece that needs nobody, because its run will send its rows again.
CREATE FUNCTION public.is_left_to_its_run(named uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    piece export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    RETURN piece.piece_of IS NOT NULL AND standing_of_piece(piece) = 'postponed'
       AND EXISTS (SELECT FROM jobs_of_set(piece.piece_of) WHERE (job).status IN ('Queued', 'Running'));
END $$;
REVOKE ALL ON FUNCTION is_left_to_its_run(named uuid) FROM PUBLIC;

-- True if the record knows every row that a batch should have taken.
CREATE FUNCTION public.is_made_up_for(batch public.row_batches) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN batch.counts_debts AND (SELECT retired_at IS NULL FROM row_records WHERE id = batch.record_id) AND (
        batch.built_at IS NOT NULL
        -- Nobody knows which rows a build would have found after it broke off, unless a later one has asked for the same time.
        OR EXISTS (SELECT FROM row_batches AS later
                   WHERE record_id = batch.record_id AND scope_digest = batch.scope_digest AND id > batch.id AND since <= batch.since
                     AND covers_until >= least(batch.began_at, batch.period_end) AND batch_has_arrived(later))
           AND NOT EXISTS (SELECT FROM row_records AS known JOIN destination_versions USING (destination_id)
                           WHERE known.id = batch.record_id AND in_force_since IS NOT NULL AND 'period_start' = ANY (parameters)));
END $$;
REVOKE ALL ON FUNCTION is_made_up_for(batch row_batches) FROM PUBLIC;

-- True for twice the time in which a row of this batch can come back, and while a person has to decide on one that did.
CREATE FUNCTION public.is_needed_for_returns(batch public.row_batches) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    -- After a purge, a query reaches only half of the way back for a released row.
    since timestamptz := (SELECT statement_timestamp() - 2 * make_interval(secs => max((reader ->> 'period_seconds')::float8))
                          FROM row_records AS known JOIN destinations ON destinations.id = destination_id, answer_readers_in(rules) AS reader
                          WHERE known.id = batch.record_id AND reader ? 'reads_returns');
BEGIN
    RETURN (since IS NOT NULL OR batch.has_returns) AND EXISTS (
        SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= since OR (batch.has_returns AND has_open_refusals((job).id)));
END $$;
REVOKE ALL ON FUNCTION is_needed_for_returns(batch row_batches) FROM PUBLIC;

-- True of the batch of a piece. It keeps its entries when its rows return, because they lead to its debts.
CREATE FUNCTION public.is_of_piece(batch public.row_batches) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT piece_of FROM public.export_jobs WHERE id = batch.job_id) IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION is_of_piece(batch row_batches) FROM PUBLIC;

-- True if this replacement must not be published, because a newer file may have arrived under its name. Policy asks
-- before the claim, and the publish fence asks again while the job holds the name.
CREATE FUNCTION public.is_overtaken(replacement public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN replacement.replaces_job_id IS NOT NULL AND EXISTS (
        SELECT FROM public.newer_delivery(replacement) AS newer JOIN public.export_jobs AS job ON job.id = newer.newer_job
        WHERE newer.arrived
          AND (replacement.standing_order_id IS NOT NULL
               -- A person may put an older file back, but has not decided that about a file that left after the decision.
               OR (job.publish_intended_at > replacement.created_at
                   AND EXISTS (SELECT FROM public.destinations
                               WHERE id = replacement.destination_id AND contract ->> 'overwrites_last' IS NOT NULL))));
END $$;

-- False once a key is delivered, had nothing to send, or has ended after a person canceled one of its jobs.
CREATE FUNCTION public.is_owed(key public.deliveries) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (SELECT CASE
                WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
                WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
                -- A person's last word counts: a cancellation, or a job that was created after it.
                ELSE coalesce(max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true) END
            FROM export_jobs AS job
            LEFT JOIN cancellation_requests AS request ON request.tenant_id = job.tenant_id AND request.job_id = job.id
            WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key);
END $$;
REVOKE ALL ON FUNCTION is_owed(key deliveries) FROM PUBLIC;
GRANT ALL ON FUNCTION is_owed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- True if the partner would get its accepted rows again by a replacement, its publish fence, or the outcome Failed,
-- which returns all rows.
CREATE FUNCTION public.is_partly_accepted(changed public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS job JOIN job_answers ON job_id = job.id
                   WHERE job.tenant_id = changed.tenant_id AND job.delivery_key = changed.delivery_key AND result = 'partly_accepted'
                     -- A replacement that has sent nothing may fail.
                     AND (job.id = changed.id OR changed.status <> 'Failed'));
END $$;
REVOKE ALL ON FUNCTION is_partly_accepted(changed export_jobs) FROM PUBLIC;

-- No row of such a job's batch has arrived or returned. It only saves time, where thousands of pieces wait.
CREATE FUNCTION public.is_queued_piece(named uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce((SELECT piece_of IS NOT NULL AND status = 'Queued' FROM public.export_jobs WHERE id = named), false);
END $$;
REVOKE ALL ON FUNCTION is_queued_piece(named uuid) FROM PUBLIC;

-- True if one of these parts refuses a row.
CREATE FUNCTION public.is_refused_in(parts bigint[], digest uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE STRICT
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM findings_about(digest) WHERE result = 'refused' AND part_id = ANY (parts));
END $$;
REVOKE ALL ON FUNCTION is_refused_in(parts bigint[], digest uuid) FROM PUBLIC;

-- True from a destination's retirement until it is enabled again.
CREATE FUNCTION public.is_retired(destination uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.retirements WHERE destination_id = destination);
END $$;

-- True of two spellings of one name, such as Ada.Byron and ada_byron@example.com.
CREATE FUNCTION public.is_same_person(one text, other text) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN (SELECT ((first.person = second.person) AND COALESCE((first.domain = second.domain), true)) FROM public.plain_name(is_same_person.one) first(person, domain), public.plain_name(is_same_person.other) second(person, domain));

-- True if the host has not stopped, and gave a sign of life in the last 30 seconds.
CREATE FUNCTION public.is_still_served(served public.served_versions) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN COALESCE((SELECT ((hosts.stopped_at IS NULL) AND (hosts.seen_at > (statement_timestamp() - '00:00:30'::interval))) FROM public.hosts WHERE (hosts.id = (is_still_served.served).host_id)), ((served).recorded_at > (statement_timestamp() - '00:00:30'::interval)));

-- True if this is the latest job of its key and has failed, no file of the key may have arrived, and the partner has
-- said nothing about it.
CREATE FUNCTION public.is_unsent(failed public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN failed.status = 'Failed'
       AND failed.failure_reason IN ('BuildFailed', 'AttemptsExhausted', 'NotDelivered')
       AND NOT EXISTS (SELECT FROM public.turns
                       WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
       AND NOT public.set_has_ended(public.set_of(failed))
       -- A later resend has taken its place.
       AND NOT EXISTS (SELECT FROM public.export_jobs AS later WHERE resends = failed.resends AND public.follows_resend(later, failed))
       AND NOT EXISTS (SELECT FROM public.export_jobs
                       WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at)
       AND public.arrival_of_delivery(failed.tenant_id, failed.delivery_key) = 'never';
END $$;

-- True if no build may take an owed row. A held or late row is free once its values have changed.
CREATE FUNCTION public.is_withheld(debt public.row_debts, offered bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN (((debt).why = 'unsure'::text) OR (((debt).why = ANY (ARRAY['held'::text, 'late'::text])) AND ((debt).digest = offered)));
REVOKE ALL ON FUNCTION is_withheld(debt row_debts, offered bigint) FROM PUBLIC;

-- Everyone who may have seen this token, or one with which it was obtained, when it was issued.
CREATE FUNCTION public.issuers_of(token public.api_tokens) RETURNS text[]
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE((token).issuers, ARRAY[(token).created_by]);

-- The job that a queued one waits for, where order is kept.
CREATE FUNCTION public.job_ahead(job public.export_jobs) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member has the place of its set. One file that is sent again has no place of its own.
    IF job.member_of IS NOT NULL THEN
        SELECT * INTO job FROM public.export_jobs WHERE id = job.member_of;
    END IF;
    IF EXISTS (SELECT FROM public.turns WHERE original_job_id = coalesce(job.replaces_job_id, job.id))
       OR (job.resends IS NOT NULL AND (public.set_of(job) IS NULL OR public.set_has_begun(public.set_of(job)))) THEN
        RETURN working;
    END IF;
    RETURN coalesce((SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status = 'Queued' AND (created_at, id) < (job.created_at, job.id)
                     ORDER BY created_at DESC, id DESC LIMIT 1),
                    working, public.turn_holder(job.destination_id));
END $$;

-- The oldest job that waits for this name, if it is older than the given job.
CREATE FUNCTION public.job_ahead_for_name(job public.export_jobs, final_name text) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    -- A destination that keeps the order has a line already. And those who wait for a name wait for the key that holds it.
    IF EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND rules ? 'in_order')
       OR EXISTS (SELECT FROM public.final_names WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key) THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT job_id FROM public.name_waits
            WHERE destination_id = job.destination_id AND name = final_name AND (due_at, job_id) < (public.first_due(job), job.id)
            ORDER BY due_at, job_id LIMIT 1);
END $$;

-- What applies to a job besides the terms in its row.
CREATE FUNCTION public.job_conditions(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
            'rows', job.row_count,
            'piece_of', job.piece_of,
            'pieces', CASE WHEN key.last_piece IS NOT NULL THEN public.describe_pieces(job) END,
            'upload', public.describe_upload(key.upload_id),
            'keeping', coalesce((destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping', key.carried_rules),
            'keyed', public.row_conditions(job, destination.rules),
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          -- Outside a subquery, the planner would call the function, also where no order is kept.
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job)))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;

-- What holds for every row of export_jobs. Raises check_violation with the name of the broken rule.
CREATE FUNCTION public.job_is_consistent(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    broken text := CASE
        WHEN job.status <> ALL ('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,Completed,OutcomeUnknown}') THEN 'status'
        WHEN job.failure_reason <> ALL ('{BuildFailed,AttemptsExhausted,NotDelivered,FinalNameOccupied,OriginalDelivered}') THEN 'failure_code'
        WHEN (job.status = 'Failed') <> (job.failure_reason IS NOT NULL) THEN 'failure'
        WHEN (job.status = 'Rejected') <> (job.rejection IS NOT NULL) THEN 'rejection'
        WHEN (job.replaces_job_id IS NULL) <> (job.replacement_reason IS NULL) THEN 'replacement'
        WHEN job.overwrite_agreement_ref IS NOT NULL AND job.replaces_job_id IS NULL THEN 'overwrite'
        WHEN job.cannot_upload_statement IS NOT NULL AND (job.replaces_job_id IS NULL OR job.cannot_upload_statement = '') THEN 'cannot_upload'
        WHEN job.version < 1 OR job.attempt_count < 0 OR job.sweep_count < 0 OR job.row_count < 0 THEN 'counts'
        WHEN job.completed_by_pieces THEN
            CASE WHEN job.status <> 'Completed' OR num_nonnulls(job.attempt_id, job.lease_expires_at, job.delivery_authorized_at) > 0 THEN 'pieces' END
        -- An attempt owns the row exactly while it works; a terminal state keeps its id for audit.
        WHEN (job.status IN ('Running', 'Delivering')) <> (job.lease_expires_at IS NOT NULL) THEN 'lease'
        WHEN CASE WHEN job.status IN ('Queued', 'Canceled', 'Rejected') THEN job.attempt_id IS NOT NULL OR job.claimed_by IS NOT NULL
                  ELSE NOT job.delivery_forgotten AND (job.attempt_id IS NULL OR job.claimed_by IS NULL OR job.attempt_count < 1) END THEN 'attempt'
        WHEN (job.status = 'Canceled') <> (job.cancellation_request_id IS NOT NULL) THEN 'canceled'
        WHEN job.status = 'Stopped' AND job.stop_request_id IS NULL THEN 'stopped'
        WHEN job.stop_request_id IS NOT NULL AND job.status IN ('Queued', 'Canceled', 'Rejected', 'Delivering') THEN 'stop_queued'
        -- Cutoff 2 records all expected facts at once; nothing past it exists without them.
        WHEN num_nonnulls(job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at)
             NOT IN (0, 4) THEN 'expected'
        WHEN job.expected_file_bytes < 0 OR octet_length(job.expected_file_sha256) <> 32 OR job.expected_file_name = '' THEN 'expected_values'
        WHEN CASE WHEN job.status IN ('Delivering', 'Completed', 'OutcomeUnknown') THEN NOT job.delivery_forgotten AND job.delivery_authorized_at IS NULL
                  ELSE job.status <> 'Failed' AND job.delivery_authorized_at IS NOT NULL END THEN 'authorized'
        WHEN job.publish_intended_at IS NOT NULL AND job.delivery_authorized_at IS NULL THEN 'intended' END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE check_violation USING CONSTRAINT = 'ck_export_jobs_' || broken, MESSAGE = format('job %s violates ck_export_jobs_%s', job.id, broken);
    END IF;
    RETURN true;
END $$;

-- True from a restore or failover until a person releases the job. Its key may have been delivered in the time that was
-- lost.
CREATE FUNCTION public.job_is_held(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, false);
END $$;

-- For each file of a set, in order, the job that says how that file stands.
CREATE FUNCTION public.jobs_of_set(of_set uuid) RETURNS TABLE(place integer, job public.export_jobs)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT (row_number() OVER (ORDER BY (SELECT position_in_set FROM public.deliveries
                                         WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) NULLS LAST))::integer,
           (SELECT one FROM public.export_jobs AS one WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
            ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1)
    FROM (SELECT tenant_id, delivery_key FROM public.export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL
          UNION ALL
          SELECT tenant_id, delivery_key FROM public.export_jobs WHERE id = of_set) AS original
    ORDER BY 1;
END $$;

-- The jobs whose files had each of these labels.
CREATE FUNCTION public.jobs_with_labels(digests uuid[]) RETURNS TABLE(digest uuid, jobs uuid[])
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    WITH place AS MATERIALIZED (
        SELECT wanted, one.batch_id, one.file FROM (SELECT DISTINCT unnest(digests) AS wanted) AS asked,
             LATERAL (SELECT DISTINCT batch_id, file FROM places_of_label(wanted) ORDER BY batch_id DESC, file DESC LIMIT 1000) AS one),
    -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
    sent AS (
        SELECT array_remove(array_agg(wanted), NULL) AS labels, array_remove(array_agg(job), NULL) AS senders
        FROM (SELECT batch_id, file, wanted, NULL::uuid AS job FROM place
              UNION ALL
              SELECT batch.id, labeled_file(one.job), NULL, (one.job).id
              FROM row_batches AS batch, carriers_of(batch) AS one WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM place))) AS half
        GROUP BY batch_id, file)
    SELECT label, array_agg(sender ORDER BY sender) FROM sent, unnest(labels) AS label, unnest(senders) AS sender GROUP BY label;
END $$;
REVOKE ALL ON FUNCTION jobs_with_labels(digests uuid[]) FROM PUBLIC;

-- The jobs whose files had each of these rows. Once a row was refused and has left again, only the later job counts.
CREATE FUNCTION public.jobs_with_rows(digests uuid[]) RETURNS TABLE(digest uuid, jobs uuid[])
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    WITH entry AS MATERIALIZED (SELECT one.key, one.batch_id, one.position FROM unnest(digests) AS wanted, public.entries_of_row(wanted) AS one),
    carrier AS MATERIALIZED (
        SELECT batch.id AS batch_id, (one.job).id AS job, one.positions
        FROM public.row_batches AS batch, public.carriers_of(batch) AS one WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM entry))),
    carried AS (
        SELECT DISTINCT entry.key, carrier.job, EXISTS (
                   SELECT FROM public.findings_about(entry.key) AS said JOIN public.answer_parts AS part ON part.id = said.part_id
                   WHERE said.result = 'refused' AND part.job_id = carrier.job) AS was_refused
        FROM entry JOIN carrier ON carrier.batch_id = entry.batch_id AND entry.position <@ carrier.positions)
    SELECT key, coalesce(array_agg(job ORDER BY job) FILTER (WHERE NOT was_refused), array_agg(job ORDER BY job)) FROM carried GROUP BY key;
END $$;
REVOKE ALL ON FUNCTION jobs_with_rows(digests uuid[]) FROM PUBLIC;

-- The batches whose rows are in a job's file.
CREATE FUNCTION public.journal_batches(job public.export_jobs) RETURNS jsonb[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT jsonb_build_object(
            'batch', own,
            'record', (SELECT one FROM row_records AS one WHERE id = own.record_id),
            'last_skip', (SELECT max(built_at) FROM row_batches WHERE record_id = own.record_id AND kind = 'skip'),
            'parts', ARRAY(SELECT part FROM journal_row_parts(job.id) WHERE batch = own.id),
            'files', ARRAY(SELECT one FROM row_files AS one WHERE batch_id = own.id),
            -- A query with a period would not find these rows again. Some of them are enough to keep the delivery from being green.
            'debts', ARRAY(SELECT jsonb_build_array(key, digest) FROM row_debts WHERE own.has_debts AND batch_id = own.id LIMIT 16384))
        FROM rows_carried_by(job) AS carried, LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own);
END $$;
REVOKE ALL ON FUNCTION journal_batches(job export_jobs) FROM PUBLIC;

-- What a host writes to its journal at the publish fence. fence is the detail of that event.
CREATE FUNCTION public.journal_entry(named uuid, fence jsonb) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs;
    relatives jsonb[] := '{}';
    batches jsonb[] := '{}';
BEGIN
    SELECT * INTO own FROM export_jobs WHERE id = named;
    IF coalesce(own.replaces_job_id, own.member_of, own.piece_of) IS NOT NULL THEN
        relatives := ARRAY(
            SELECT journal_job(job) FROM export_jobs AS job
            WHERE tenant_id = own.tenant_id AND id <> named AND delivery_key = ANY (ARRAY[own.delivery_key, owed_key(own)] || ARRAY(
                SELECT delivery_key FROM export_jobs WHERE id = own.piece_of
                UNION ALL
                -- The first file of a set says which others must follow.
                SELECT delivery_key FROM export_jobs WHERE member_of = own.member_of AND own.delivery_key LIKE '%/1'))
            ORDER BY coalesce(member_of, piece_of) NULLS FIRST, created_at);
    END IF;
    IF own.resends IS NULL AND EXISTS (SELECT FROM row_records WHERE destination_id = own.destination_id) THEN
        batches := journal_batches(own);
    END IF;
    RETURN jsonb_build_object(
        'own', journal_job(own), 'fence', fence, 'relatives', relatives, 'batches', batches,
        'earlier', earlier_delivery(own))::text;
END $$;
REVOKE ALL ON FUNCTION journal_entry(named uuid, fence jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION journal_entry TO waybill_worker;

-- A job with the rows of other tables that belong to it, but without the content of its file.
CREATE FUNCTION public.journal_job(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    delivery deliveries;
    kept kept_files;
    written jsonb;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key;
    SELECT * INTO kept FROM kept_files WHERE job_id = job.id;
    written := jsonb_build_object(
        'job', job,
        'delivery', delivery,
        'events', ARRAY(SELECT one FROM export_attempt_events AS one WHERE job_id = job.id AND attempt_id = job.attempt_id ORDER BY id),
        'requests', ARRAY(SELECT one FROM idempotency_keys AS one
                          WHERE answer ->> 'job' = job.id::text AND operation IN ('create', 'job.resend', 'destination.run_now')),
        'name', (SELECT one FROM final_name_uses AS one WHERE job_id = job.id),
        'turn', (SELECT one FROM turns AS one WHERE original_job_id = job.id),
        'content', (SELECT one FROM content_digests AS one WHERE job_id = job.id),
        'reference', (SELECT reference FROM file_references WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256));
    IF job.status <> 'Delivering' THEN
        written := written || jsonb_build_object(
            'cancellations', ARRAY(SELECT one FROM cancellation_requests AS one WHERE tenant_id = job.tenant_id AND job_id = job.id));
    END IF;
    IF job.occurrence IS NOT NULL OR job.replaces_job_id IS NOT NULL THEN
        written := written || coalesce((
            SELECT jsonb_build_object('scheduled', bound, 'schedule', (
                       SELECT jsonb_build_object('name', name, 'scope', definition -> 'scope', 'first_start', first_start,
                                                 'definition', sha256(convert_to(definition::text, 'UTF8')))
                       FROM schedules WHERE chain = bound.chain))
            FROM scheduled_jobs AS bound WHERE job_id = job.id), '{}');
    END IF;
    IF coalesce(kept.upload_id, delivery.upload_id) IS NOT NULL THEN
        written := written || jsonb_build_object(
            'kept', kept,
            'sizes', (SELECT sizes FROM member_sizes WHERE job_id = job.id),
            'uploads', ARRAY(SELECT one FROM uploads AS one
                             WHERE id = ANY (ARRAY[delivery.upload_id, kept.upload_id, kept.clear_upload_id, kept.rows_upload_id])));
    END IF;
    RETURN written;
END $$;
REVOKE ALL ON FUNCTION journal_job(job export_jobs) FROM PUBLIC;

-- The next lines that a journal takes from the audit, and the last entry that was considered.
CREATE FUNCTION public.journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb) RETURNS record
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $_$
    SELECT max(entry.id), coalesce(jsonb_agg(jsonb_build_object(
               'job', coalesce(job.id, line), 'attempt', line, 'part', 'request', 'at', recorded_at,
               'content', jsonb_build_object('entry', entry, 'destination', destination.id, 'key', job.delivery_key,
                                             'run', CASE WHEN job.occurrence IS NOT NULL AND action IN ('job.cancel', 'job.give_up', 'job.dismiss', 'job.edit')
                                                         THEN journal_job(job) - 'turn' - 'kept' - 'uploads' - 'name' END)) ORDER BY entry.id)
           FILTER (WHERE action IN ('refusing_answer', 'add_answer') OR origin IS NOT NULL AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore') AND CASE
               WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN job.id IS NOT NULL AND job.publish_intended_at IS NULL
               WHEN action = 'job.cancel' THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
               WHEN action = 'job.edit' THEN job.version > 1
               WHEN action IN ('row.skip', 'row.decide') THEN outcome IS NULL OR EXISTS (
                   SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
                   WHERE destination_id = destination.id AND kind = 'skip' AND built_at > recorded_at)
               WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
               WHEN action = 'destination.enable' THEN destination.enabled
               WHEN action IN ('destination.state_serial', 'job.give_up', 'row.release') THEN coalesce(outcome IN ('Counting', 'Held', 'GivenUp', 'Released', 'NotKnown'), true)
               ELSE action IN ('job.cancel_many', 'job.dismiss', 'job.correct', 'job.reconcile', 'schedule.skip_period', 'token.revoke') END), '[]')
    FROM (SELECT * FROM audit WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal) ORDER BY id LIMIT 5000) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid) AS subject
    LEFT JOIN destinations AS named ON named.id = coalesce(subject, (SELECT id FROM destinations WHERE (tenant_id, name) = (entry.tenant_id, target)))
    -- These two entries do not name the job that they have created.
    LEFT JOIN export_jobs AS job ON job.id = CASE WHEN action IN ('job.resend', 'destination.run_now') THEN (
        SELECT id FROM export_jobs WHERE destination_id = coalesce(named.id, (SELECT destination_id FROM export_jobs WHERE id = subject))
                                     AND created_at >= recorded_at AND created_by = actor ORDER BY created_at LIMIT 1) ELSE subject END
    LEFT JOIN destinations AS destination ON destination.id = coalesce(named.id, job.destination_id)
    -- By then the entries before it have committed, and most requests have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$_$;
REVOKE ALL ON FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION journal_requests TO waybill_worker;

-- Divides the rows of a job's file into parts of at most 16,384.
CREATE FUNCTION public.journal_row_parts(named uuid) RETURNS TABLE(part text, batch bigint, chunk integer)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', own.id, number), own.id, number
    FROM export_jobs AS job, rows_carried_by(job) AS carried, LATERAL (SELECT * FROM row_batches WHERE id = carried.batch_id OFFSET 0) AS own,
         generate_series(lower(carried.positions) >> 14, (least(upper(carried.positions), own.rows_read) - 1) >> 14) AS number
    -- The rows of a resend are on record with the first delivery.
    WHERE job.id = named AND job.resends IS NULL AND own.rows_taken > 0;
END $$;
REVOKE ALL ON FUNCTION journal_row_parts(named uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION journal_row_parts TO waybill_worker;

-- One part of a file's rows, as JSON. A row takes 28 bytes: the digests of its key and its values, and its position. A
-- label takes 32.
CREATE FUNCTION public.journal_rows(named uuid, batch bigint, chunk integer) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    carried int4multirange := (SELECT positions FROM export_jobs AS job, rows_carried_by(job) WHERE id = named AND batch_id = batch);
BEGIN
    RETURN format('{"rows":"%s","amounts":[%s]%s}',
        (SELECT replace(encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'), E'\n', '')
         FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk AND position <@ carried),
        (SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',') FROM row_amounts
         WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried),
        (SELECT ',"labels":"' || replace(encode(string_agg(uuid_send(label) || int8send(file) || int4send(position) || int4send(member), ''), 'base64'), E'\n', '') || '"'
         FROM row_labels WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ carried));
END $$;
REVOKE ALL ON FUNCTION journal_rows(named uuid, batch bigint, chunk integer) FROM PUBLIC;
GRANT ALL ON FUNCTION journal_rows TO waybill_worker;

-- What the journals say was published in the time that the latest restore has lost. People's statements are compared
-- with it.
CREATE FUNCTION public.journaled_deliveries() RETURNS TABLE(attempt uuid, tenant uuid, destination uuid, key text, file text, has_arrived boolean, is_returned boolean, lacks_rows boolean, serial bigint)
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT line.attempt_id, (first #>> '{job,tenant_id}')::uuid, (first #>> '{job,destination_id}')::uuid,
           content #>> '{own,job,delivery_key}', content #>> '{own,job,expected_file_name}',
           EXISTS (SELECT FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome' AND content ->> 'status' = 'Completed'),
           line.is_returned, line.lacks_rows, (first #>> '{turn,serial}')::bigint
    FROM journal_lines AS line, coalesce(content #> '{relatives,0}', content -> 'own') AS first
    -- A statement that follows an acceptance is still about the time before it.
    WHERE part = 'publish' AND fenced_at > coalesce((
        SELECT recorded_at FROM accepted_losses, database_history() AS here
        WHERE job_id IS NULL AND (accepted_losses.system, accepted_losses.timeline) <> (here.system, here.timeline) ORDER BY id DESC LIMIT 1), '-infinity')
    ORDER BY fenced_at
$$;
REVOKE ALL ON FUNCTION journaled_deliveries() FROM PUBLIC;
GRANT ALL ON FUNCTION journaled_deliveries TO waybill_corrector;

-- Reads what journal_rows has written.
CREATE FUNCTION public.journaled_rows(content jsonb) RETURNS TABLE(key uuid, digest bigint, place integer)
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    packed bytea := decode(content ->> 'rows', 'base64');
BEGIN
    RETURN QUERY
    SELECT encode(substr(packed, start, 16), 'hex')::uuid, ('x' || encode(substr(packed, start + 16, 8), 'hex'))::bit(64)::bigint,
           ('x' || encode(substr(packed, start + 24, 4), 'hex'))::bit(32)::integer
    FROM generate_series(1, length(packed), 28) AS start;
END $$;
REVOKE ALL ON FUNCTION journaled_rows(content jsonb) FROM PUBLIC;

-- The hosts that may have published since the backup, and how their journals stand.
CREATE FUNCTION public.journals_since(backup timestamp with time zone) RETURNS TABLE(place text, state text, seen_at timestamp with time zone, publishes bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT place,
           CASE WHEN handed_in_under = here::text THEN CASE WHEN has_gap THEN 'has_gap' ELSE 'read' END
                WHEN seen_at > backup - interval '1 minute' THEN 'missing' ELSE 'stopped_before' END,
           seen_at, (SELECT count(*) FROM journal_lines WHERE journal_id = journals.id AND fenced_at > last_acceptance())
    FROM journals, database_history() AS here
    WHERE handed_in_under = here::text OR seen_at > backup - interval '30 days'
      -- A journal that was missing at an earlier restore, and ever since, has been spoken of.
      AND NOT EXISTS (SELECT FROM accepted_losses AS accepted
                      WHERE job_id IS NULL AND NOT fences_intact AND recorded_at > seen_at
                        AND handed_in_under IS DISTINCT FROM (accepted.system, accepted.timeline)::text)
    UNION ALL
    SELECT id, 'keeps_none', seen_at, 0 FROM hosts
    WHERE version ~ '^0\.[0-3]\.' AND 'worker' = ANY (roles) AND coalesce(stopped_at, seen_at + interval '1 minute') > backup
$$;
REVOKE ALL ON FUNCTION journals_since(backup timestamp with time zone) FROM PUBLIC;

-- Adds up what the answers say of a job, and announces a change.
CREATE FUNCTION public.judge_answers(of_job uuid) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    earlier public.job_answers;
    now public.job_answers;
    whole record;
    named record;
    pending_groups bigint;
    counted record;
    unnamed_pending bigint;
    counts_more boolean;
    is_unexplained boolean;
    has_grown boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO earlier FROM public.job_answers WHERE job_id = of_job;
    SELECT min(listed_at) FILTER (WHERE (part).file_result = 'refused') AS refused_at,
           max(listed_at) FILTER (WHERE (part).file_result = 'accepted') AS accepted_at,
           coalesce(bool_or((part).named_rows > (part).refusals
                            AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'accepted')), false) AS accepts_rows,
           coalesce(bool_or((part).file_result = 'partly_accepted'), false) AS is_partly,
           -- "Partly" is also said while some rows are not decided. A later acceptance of the file ends that.
           max(CASE WHEN (part).counted_pending > 0 OR EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')
                    THEN listed_at ELSE 'infinity' END) FILTER (WHERE (part).file_result = 'partly_accepted') AS partly_until,
           coalesce(bool_or((part).file_result IN ('accepted', 'partly_accepted')
                            OR (accepts_unnamed_rows AND (part).file_result IS NULL)), false) AS accepts_the_rest,
           coalesce(bool_or(accepts_unnamed_rows AND (part).file_result IS NULL
                            AND NOT EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'received')), false) AS accepts_unnamed_rows,
           array_agg((part).id) AS parts, (array_agg(answer_id ORDER BY listed_at DESC))[1] AS answer_id, max(listed_at) AS answered_at
    INTO whole FROM public.parts_of_job(of_job);
    SELECT count(*) FILTER (WHERE result = 'refused' AND NOT is_group), count(*) FILTER (WHERE result = 'received' AND NOT is_group),
           count(*) FILTER (WHERE result = 'refused' AND is_group), count(*) FILTER (WHERE result = 'received' AND is_group),
           count(*) FILTER (WHERE is_disputed AND NOT is_group)
    INTO now.refused_rows, now.pending_rows, now.refused_groups, pending_groups, now.disputed_rows FROM public.row_verdicts(of_job);
    named := public.count_named_rows(job, whole.parts, (SELECT rules ->> 'query' FROM public.answers WHERE id = whole.answer_id));

    counted := public.counts_of_partner(of_job);
    counted.refused := greatest(counted.refused, now.refused_rows);
    unnamed_pending := greatest(least(counted.pending, job.row_count - counted.refused - greatest(counted.accepted, named.accepted)) - now.pending_rows, 0);
    now.pending_rows := now.pending_rows + unnamed_pending;
    counts_more := (counted.total > job.row_count AND (whole.accepts_the_rest OR whole.accepts_rows OR counted.accepted > 0)) IS TRUE;
    now.counts_disagree := whole.refused_at IS NULL AND (
        counts_more OR (counted.refused > now.refused_rows AND now.refused_groups = 0)
        OR (whole.accepts_the_rest AND named.own < job.row_count
            AND least(counted.total, counted.accepted + counted.refused + now.pending_rows) < job.row_count) IS TRUE);
    -- A bank may accept a file at first sight and refuse it later. But a refusal after the rows were decided may be about a
    -- copy of the file, and that of a replacement about its original.
    now.was_accepted := whole.accepted_at IS NOT NULL;
    now.is_disputed := whole.refused_at IS NOT NULL
                       AND (whole.is_partly OR whole.accepts_rows OR whole.accepts_unnamed_rows
                            OR (now.was_accepted AND (whole.accepted_at >= whole.refused_at OR job.replaces_job_id IS NOT NULL)))
                       -- An answer that counts more accepted rows than its refusals leave has accepted one of those too.
                       OR EXISTS (SELECT FROM public.parts_of_job(of_job),
                                       LATERAL (SELECT count(DISTINCT row_digest) AS refusals FROM public.answer_rows
                                                WHERE part_id = (part).id AND result = 'refused' AND NOT is_group) AS own
                                  WHERE own.refusals > 0 AND (part).counted_accepted > 0
                                    AND (part).counted_accepted + own.refusals > greatest(job.row_count, (part).counted_rows));
    -- "Partly" without a named row leaves open which rows are meant. So do a group that is not accepted, and a refused stranger.
    is_unexplained := whole.is_partly AND now.refused_rows + now.pending_rows = 0 AND (whole.accepted_at > whole.partly_until) IS NOT TRUE
                      AND (named.accepted = 0 OR named.accepted < job.row_count) IS TRUE;
    now.accepts_the_rest := (whole.accepts_the_rest OR counted.accepted = job.row_count) IS TRUE AND whole.refused_at IS NULL
                            AND now.refused_groups + pending_groups + unnamed_pending + named.refused_strangers = 0
                            AND NOT is_unexplained AND NOT now.counts_disagree AND NOT now.is_disputed;
    now.result := CASE
        WHEN now.is_disputed THEN 'partly_accepted'
        WHEN whole.refused_at IS NOT NULL THEN 'refused'
        -- A refused file could be recorded as failed, and its rows would then leave by themselves.
        WHEN now.refused_rows > 0 AND EXISTS (SELECT FROM public.returning_parts(of_job)) THEN 'partly_accepted'
        WHEN named.refused > 0 AND named.refused = job.row_count AND named.accepted + now.disputed_rows = 0 AND NOT whole.is_partly THEN 'refused'
        WHEN counted.refused > now.refused_rows AND counted.refused = job.row_count AND coalesce(counted.total, job.row_count) = job.row_count
             AND coalesce(counted.accepted, 0) = 0 AND NOT whole.accepts_rows AND NOT whole.is_partly THEN 'refused'
        WHEN now.refused_rows + now.refused_groups > 0 OR now.counts_disagree OR (whole.is_partly AND NOT now.accepts_the_rest AND unnamed_pending = 0) THEN 'partly_accepted'
        WHEN now.pending_rows = 0 AND (now.accepts_the_rest OR (named.accepted > 0 AND named.accepted >= job.row_count)) THEN 'accepted'
        ELSE 'received' END;
    now.accepted_rows := CASE
        WHEN now.result = 'refused' THEN 0
        WHEN now.is_disputed OR counts_more THEN NULL
        WHEN now.accepts_the_rest AND job.row_count IS NOT NULL THEN greatest(job.row_count - now.refused_rows - now.pending_rows, 0)
        WHEN counted.accepted IS NOT NULL THEN greatest(least(greatest(counted.accepted, named.accepted), job.row_count - counted.refused), 0)
        WHEN now.accepts_the_rest OR (named.accepted = 0 AND (now.refused_groups > 0 OR whole.is_partly OR now.counts_disagree)) THEN NULL
        ELSE greatest(least(named.accepted, job.row_count - named.refused), 0) END;

    now.counts_disagree := now.counts_disagree AND now.result <> 'refused';
    now.shows_no_acceptance := now.result = 'partly_accepted' AND counted.refused + now.refused_groups > 0 AND coalesce(now.accepted_rows, 0) = 0
                               AND NOT (now.is_disputed OR now.accepts_the_rest OR whole.is_partly OR whole.accepts_rows);
    now.has_unplaced_doubts := named.refused_strangers + pending_groups > 0;
    has_grown := earlier.result IS DISTINCT FROM now.result OR now.refused_rows + now.refused_groups > earlier.refused_rows + earlier.refused_groups
                 OR now.is_disputed > earlier.is_disputed OR now.disputed_rows > earlier.disputed_rows OR now.counts_disagree > earlier.counts_disagree;
    IF NOT has_grown AND now.has_unplaced_doubts = earlier.has_unplaced_doubts
       AND (earlier.accepted_rows, earlier.pending_rows, earlier.accepts_the_rest, earlier.counts_disagree, earlier.shows_no_acceptance)
       IS NOT DISTINCT FROM (now.accepted_rows, now.pending_rows, now.accepts_the_rest, now.counts_disagree, now.shows_no_acceptance) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        PERFORM public.withdraw_releases(job);
    END IF;
    DELETE FROM public.job_answers WHERE job_id = of_job;
    INSERT INTO public.job_answers
    VALUES (of_job, now.result, job.row_count, now.accepted_rows, now.refused_rows, now.pending_rows, now.refused_groups, now.accepts_the_rest,
            now.is_disputed, now.disputed_rows, now.was_accepted, whole.answer_id, whole.answered_at, CASE WHEN has_grown THEN clock_timestamp() ELSE earlier.raised_at END,
            earlier.result IS DISTINCT FROM now.result OR earlier.needs_look, now.counts_disagree, now.shows_no_acceptance, now.has_unplaced_doubts);
    IF has_grown AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO public.problems (tenant_id, destination_id, delivery_key) VALUES (job.tenant_id, job.destination_id, public.owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL
        DO UPDATE SET raised_at = excluded.raised_at, state = NULL, is_about_rows = false;
    END IF;
    -- For other jobs a look does this, but a purged job has none.
    IF job.purged_at IS NOT NULL AND earlier.result IS DISTINCT FROM now.result AND (job.status = 'Completed') = (now.result = 'refused') THEN
        PERFORM public.announce_contradiction(job.id, CASE now.result
            WHEN 'refused' THEN 'The partner refused a delivery that is recorded as Completed.'
            ELSE 'The partner has answered a delivery that is recorded as Failed.' END);
    END IF;
    PERFORM public.announce('job.answered', job.tenant_id, job.destination_id, job.id, jsonb_build_object(
        'delivery_key', job.delivery_key, 'answer', whole.answer_id, 'result', now.result, 'rows', job.row_count,
        'accepted_rows', now.accepted_rows, 'refused_rows', now.refused_rows,
        'summary', CASE WHEN now.result = 'partly_accepted' OR now.accepted_rows > 0 THEN
                       to_char(now.accepted_rows, 'FM999,999,999,999') || ' of ' || to_char(job.row_count, 'FM999,999,999,999') || ' accepted' END));
END $$;
REVOKE ALL ON FUNCTION judge_answers(of_job uuid) FROM PUBLIC;

-- Announces each missed deadline once, and returns those jobs.
CREATE FUNCTION public.judge_deadlines() RETURNS SETOF uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    due record;
    is_missed boolean;
BEGIN
    FOR due IN
        SELECT tenant_id, delivery_key, original_job_id FROM deliveries WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
        LIMIT 500 FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key) OR EXISTS (
            SELECT FROM export_jobs WHERE tenant_id = key.tenant_id AND delivery_key = key.delivery_key AND publish_intended_at > key.deadline)
            OR (key.last_piece IS NOT NULL AND (SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = key.original_job_id) > key.deadline) IS TRUE
        WHERE tenant_id = due.tenant_id AND delivery_key = due.delivery_key
        RETURNING deadline_missed INTO is_missed;
        -- A trigger leaves out the deliveries that are held after a restore.
        CONTINUE WHEN NOT FOUND OR NOT is_missed;
        PERFORM announce('job.deadline_missed', tenant_id, destination_id, id, jsonb_build_object('status', status, 'delivery_key', delivery_key))
        FROM export_jobs WHERE id = due.original_job_id;
        RETURN NEXT due.original_job_id;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION judge_deadlines() FROM PUBLIC;
GRANT ALL ON FUNCTION judge_deadlines TO waybill_recovery;

-- How each row stands, without writing: new, changed, sent, held, or open (in a file that is not settled).
CREATE FUNCTION public.judge_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[]
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (SELECT jsonb_object_agg(id, to_jsonb(now)) FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
                        WHERE record_id = of_record AND batch.is_open);
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN (SELECT is_withheld(debt, one.digest) FROM row_debts AS debt WHERE key = one.key) THEN 'held'
                    WHEN latest.batch_id IS NULL THEN 'new'
                    WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
                    WHEN rule <> 'once' AND latest.digest IS DISTINCT FROM one.digest
                         AND NOT (rule = 'changes' AND latest.batch_id IN (SELECT id FROM row_batches WHERE record_id = of_record AND has_returns)
                                  AND has_come_back(one.key, latest.batch_id)) THEN 'changed'
                    ELSE 'sent' END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.holders_of_row(one.key) AS entry
                           WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
                           ORDER BY batch_id DESC LIMIT 1) AS latest ON true
        ORDER BY place);
END $$;
REVOKE ALL ON FUNCTION judge_rows(of_record integer, keys uuid[], digests bigint[]) FROM PUBLIC;
GRANT ALL ON FUNCTION judge_rows TO waybill_api, waybill_worker;

-- Ties stored files to the job that built them, and creates a member for each but the last. After Waits, the job
-- returns to the queue.
CREATE FUNCTION public.keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs;
    stored uuid[] := ARRAY(SELECT DISTINCT id FROM jsonb_populate_recordset(NULL::kept_files, files),
                                                   unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id]) AS id
                           WHERE id IS NOT NULL);
    total integer := jsonb_array_length(files);
    fixed boolean;
    file kept_files;
BEGIN
    -- A cancellation takes this lock too, so it either finds the members or prevents them.
    SELECT * INTO own FROM export_jobs WHERE id = named AND attempt_id = attempt AND status = 'Running' FOR NO KEY UPDATE;
    IF NOT FOUND OR job_is_held(own) THEN
        RETURN 'NotOwner';
    ELSIF own.stop_request_id IS NOT NULL THEN
        RETURN 'StopRecorded';
    ELSIF EXISTS (SELECT FROM kept_files WHERE job_id = named AND is_fixed) THEN
        -- This call is repeated, because the answer to the first one was lost.
        RETURN 'Waits';
    ELSIF cardinality(stored) <> (SELECT count(*) FROM (SELECT FROM uploads WHERE id = ANY (stored) AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE) AS whole) THEN
        RAISE EXCEPTION 'a built file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    second_person := second_person OR keeping_rules_of(own) @> '{"approval": true}';
    fixed := second_person OR why IS NOT NULL OR total > 1;
    DELETE FROM kept_files WHERE job_id = named;
    FOR place IN 1..total LOOP
        file := jsonb_populate_record(NULL::kept_files, files -> (place - 1));
        INSERT INTO kept_files (job_id, upload_id, clear_upload_id, name, member, part, row_count, serial, is_encrypted, is_fixed, keep,
                                waits_because, needs_second_person, rows_upload_id)
        VALUES (CASE WHEN place = total THEN named ELSE add_member(own, coalesce(own.replaces_job_id, named), place, NULL) END,
                file.upload_id, file.clear_upload_id, file.name, file.member, file.part, file.row_count,
                (SELECT serial FROM turns WHERE original_job_id = coalesce(own.replaces_job_id, named)),
                file.is_encrypted, fixed, keep_for, why, second_person, file.rows_upload_id);
    END LOOP;
    PERFORM announce_wait_for_approval(named);
    RETURN CASE WHEN fixed THEN 'Waits' ELSE 'Leaves' END;
END $$;
REVOKE ALL ON FUNCTION keep_files(named uuid, attempt uuid, files jsonb, keep_for interval, second_person boolean, why text) FROM PUBLIC;
GRANT ALL ON FUNCTION keep_files TO waybill_worker;

-- A claim takes a turn and a number; an end wakes the next job.
CREATE FUNCTION public.keep_order(former public.export_jobs, changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    turn turns;
    has_left_the_line boolean := changed.status IN ('Canceled', 'Stopped') OR changed.destination_id <> former.destination_id;
BEGIN
    -- It sent nothing there, and cannot be replaced. A set of which a part has left keeps its turn until a person releases it.
    IF changed.status = 'Rejected' AND NOT has_left_the_line THEN
        has_left_the_line := NOT set_has_begun(changed.id) AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = changed.id AND status = 'Running');
    END IF;
    IF has_left_the_line THEN
        DELETE FROM turns WHERE original_job_id = changed.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM take_turn(changed);
    END IF;
END $$;
REVOKE ALL ON FUNCTION keep_order(former export_jobs, changed export_jobs) FROM PUBLIC;

-- Records the fields of a reply. If an id among them is another job's, it records none and says so.
CREATE FUNCTION public.keep_reply_fields(of_job uuid, attempt uuid, kept jsonb) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    job export_jobs;
    place text;
BEGIN
    SELECT * INTO STRICT job FROM export_jobs WHERE id = of_job AND attempt_id = attempt;
    place := concat(job.destination_id, (SELECT concat(' ', detail ->> 'endpoint', detail ->> 'directory') FROM export_attempt_events
                                         WHERE job_id = of_job AND attempt_id = attempt AND kind = 'DeliveryAuthorized'));
    INSERT INTO awaited_results (job_id, destination_id) SELECT of_job, job.destination_id WHERE kept @> '{"awaits_result": true}' ON CONFLICT DO NOTHING;
    BEGIN
        INSERT INTO reply_fields SELECT of_job, key, value, CASE WHEN kept -> 'ids' ? key THEN place END FROM jsonb_each_text(kept -> 'fields')
        ON CONFLICT (job_id, name) DO UPDATE SET value = excluded.value;
    EXCEPTION WHEN unique_violation THEN
        RETURN coalesce((SELECT format('the %s %s already belongs to the job %s', other.name, other.value, other.job_id)
                         FROM jsonb_each_text(kept -> 'fields') AS own
                         JOIN reply_fields AS other ON (other.value, other.name, other.id_at) = (own.value, own.key, place)
                         WHERE other.job_id <> of_job LIMIT 1), 'its id already belongs to another job');
    END;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION keep_reply_fields(of_job uuid, attempt uuid, kept jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION keep_reply_fields TO waybill_worker;

-- The rules of a job's destination for keeping and approving files, and any need for an approval that the job has
-- brought along.
CREATE FUNCTION public.keeping_rules_of(own public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce((SELECT rules -> 'keeping' FROM public.destinations WHERE id = own.destination_id), '{}')
        || coalesce((SELECT carried_rules FROM public.deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key), '{}');
END $$;

-- What a kept file, a resend and a set add to a job's conditions.
CREATE FUNCTION public.kept_file_conditions(own public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    kept jsonb := public.describe_kept_file(own.id);
    of_set uuid;
BEGIN
    IF kept IS NULL AND own.replaces_job_id IS NULL AND own.status IN ('Queued', 'Running') THEN
        RETURN '{}';
    END IF;
    of_set := public.set_of(own);
    RETURN jsonb_build_object(
        'kept', kept,
        'reference', public.reference_of(own),
        'checksum_to_approve', encode(public.checksum_to_approve(own), 'hex'),
        'replacement_has_file', own.status NOT IN ('Queued', 'Running') AND EXISTS (SELECT FROM public.file_for_replacement(own.tenant_id, own.delivery_key)),
        'resends', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'reason',
                               (SELECT resend_reason FROM public.deliveries WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key))
                    FROM public.export_jobs WHERE id = own.resends),
        'resent_by', ARRAY(SELECT jsonb_build_object('job', (job).id, 'delivery_key', (job).delivery_key, 'status', (job).status, 'by', resend.created_by)
                           FROM public.export_jobs AS resend,
                                LATERAL (SELECT job FROM public.jobs_of_set(resend.id) ORDER BY place DESC LIMIT 1) AS now
                           WHERE resend.resends = coalesce(own.resends, own.replaces_job_id, own.id) AND resend.replaces_job_id IS NULL
                             AND (own.resends IS NULL OR public.follows_resend(resend, own))
                           ORDER BY resend.created_at),
        'set', CASE WHEN of_set IS NOT NULL THEN (
            SELECT jsonb_build_object(
                'job', of_set,
                'place', max(place) FILTER (WHERE (job).delivery_key = own.delivery_key),
                'has_begun', public.set_has_begun(of_set),
                'given_up_by', public.set_given_up_by(of_set),
                'files', jsonb_agg(jsonb_build_object(
                    'job', (job).id, 'delivery_key', (job).delivery_key, 'status', (job).status, 'failure_reason', (job).failure_reason,
                    'is_forgotten', (job).delivery_forgotten, 'reference', public.reference_of(job),
                    'kept', public.describe_kept_file((job).id)) ORDER BY place))
            FROM public.jobs_of_set(of_set)) END);
END $$;

-- True while the delivery or the set of a kept file is under way, or needs a person.
CREATE FUNCTION public.kept_file_is_needed(kept public.kept_files) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR ((file_state(own.tenant_id, owed_key(own))).state NOT IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled');
END $$;
REVOKE ALL ON FUNCTION kept_file_is_needed(kept kept_files) FROM PUBLIC;

-- When keep_files lets stored content go, counted from its last sending. Null if it has not been sent.
CREATE FUNCTION public.kept_until(upload uuid) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT max(coalesce(job.publish_intended_at, kept.built_at) + kept.keep)
            FROM public.kept_files AS kept CROSS JOIN LATERAL (SELECT * FROM public.export_jobs WHERE id = kept.job_id OFFSET 0) AS job
            WHERE upload IN (kept.upload_id, kept.clear_upload_id, kept.rows_upload_id)
              AND (job.status = 'Completed' OR job.publish_intended_at IS NOT NULL
                   OR (SELECT delivery_forgotten FROM public.export_jobs WHERE id = job.member_of)));
END $$;

-- True if one of these rows is on record or owed.
CREATE FUNCTION public.knows_any_row(keys uuid[]) RETURNS boolean
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT EXISTS (SELECT FROM row_entries WHERE key = ANY (keys) AND is_current) OR EXISTS (SELECT FROM row_debts WHERE key = ANY (keys))
$$;
REVOKE ALL ON FUNCTION knows_any_row(keys uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION knows_any_row TO waybill_api, waybill_worker;

-- How row_labels names the file of a job that has passed cutoff 2.
CREATE FUNCTION public.labeled_file(job public.export_jobs) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    RETURN ((('x'::text || encode(substr((job).expected_file_sha256, 1, 8), 'hex'::text)))::bit(64))::bigint;
REVOKE ALL ON FUNCTION labeled_file(job export_jobs) FROM PUBLIC;

-- The rows that each label of a part stands for in a job's file. A label that two files of an archive have stands for
-- none.
CREATE FUNCTION public.labeled_rows(job public.export_jobs, part bigint) RETURNS TABLE(digest uuid, keys uuid[])
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    own_file bigint := labeled_file(job);
    batch bigint;
BEGIN
    FOR batch IN SELECT carried.batch_id FROM rows_carried_by(job) AS carried
                 WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1) LOOP
        RETURN QUERY
        WITH place AS MATERIALIZED (
            SELECT row_digest, unnest(given.positions) AS position
            FROM (SELECT DISTINCT row_digest FROM answer_rows WHERE part_id = part) AS said,
                 -- Only the primary key serves this form, so no plan reads the whole batch for each label.
                 LATERAL (SELECT array_agg(position) AS positions FROM row_labels WHERE label = row_digest AND file = own_file AND batch_id + 0 = batch
                          HAVING min(member) = max(member)) AS given),
        paired AS (
            SELECT array_remove(array_agg(row_digest), NULL) AS labels, (array_remove(array_agg(key), NULL))[1] AS key
            FROM (SELECT position, row_digest, NULL::uuid AS key FROM place
                  UNION ALL
                  SELECT position, NULL, key FROM (SELECT DISTINCT position >> 14 AS chunk FROM place) AS near,
                       LATERAL (SELECT position, key FROM row_entries WHERE batch_id = batch AND position >> 14 = chunk OFFSET 0) AS entry
                  WHERE position BETWEEN (SELECT min(position) FROM place) AND (SELECT max(position) FROM place)) AS half
            GROUP BY position)
        SELECT label, array_agg(key ORDER BY key) FROM paired, unnest(labels) AS label WHERE key IS NOT NULL GROUP BY label;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION labeled_rows(job export_jobs, part bigint) FROM PUBLIC;

-- True if a replacement was built anew, and a label of this part stood for other rows in an earlier file that the
-- partner may have seen.
CREATE FUNCTION public.labels_fit_another_file(job public.export_jobs, part bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN job.replaces_job_id IS NOT NULL AND EXISTS (
        SELECT FROM (SELECT one FROM export_jobs AS one
                     WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND publish_intended_at IS NOT NULL OFFSET 0) AS sent,
                    labeled_rows(one, part)
        GROUP BY digest HAVING count(DISTINCT keys) > 1);
END $$;
REVOKE ALL ON FUNCTION labels_fit_another_file(job export_jobs, part bigint) FROM PUBLIC;

-- A person has spoken of whatever was lost before this time.
CREATE FUNCTION public.last_acceptance() RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    RETURN (SELECT COALESCE(max(accepted_losses.recorded_at), '-infinity'::timestamp with time zone) AS "coalesce" FROM public.accepted_losses WHERE (accepted_losses.job_id IS NULL));

-- The sentence with which evidence against a job's outcome was last announced.
CREATE FUNCTION public.latest_contradiction(job uuid) RETURNS text
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT detail ->> 'why' FROM events WHERE job_id = job AND type = 'job.contradicted' ORDER BY id DESC LIMIT 1
$$;
REVOKE ALL ON FUNCTION latest_contradiction(job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION latest_contradiction TO waybill_api, waybill_recovery;

-- Makes a run no longer due, for hosts of every release. False if the schedule has moved, or the caller's version is
-- not in force.
CREATE FUNCTION public.leave_out_run(of_chain uuid, own_version text, seen_since timestamp with time zone, previous timestamp with time zone, run timestamp with time zone, why text, repeated text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    UPDATE schedules SET since = run, left_out = why, repeated_clash = coalesce(repeated_clash, repeated)
    WHERE chain = of_chain AND since = seen_since AND last_occurrence = previous
      AND EXISTS (SELECT FROM destination_versions
                  WHERE destination_id = schedules.destination_id AND in_force_since IS NOT NULL AND digest = own_version);
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION leave_out_run(of_chain uuid, own_version text, seen_since timestamp with time zone, previous timestamp with time zone, run timestamp with time zone, why text, repeated text) FROM PUBLIC;
GRANT ALL ON FUNCTION leave_out_run TO waybill_recovery;

-- The first owed rows of a destination, beginning with those that need a person. Rows whose keys are not stored are
-- counted by file.
CREATE FUNCTION public.list_owed_rows(destination uuid, most integer) RETURNS jsonb
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT coalesce(jsonb_agg(jsonb_build_object('query', query, 'why', why, 'key', words, 'cause', cause, 'rows', count, 'delivery_key', (
               SELECT delivery_key FROM row_batches JOIN export_jobs ON export_jobs.id = job_id WHERE row_batches.id = batch))), '[]')
    FROM (SELECT query, batch, why, words, cause, count(*) FROM owed_at(destination) GROUP BY query, batch, why, words, cause
          ORDER BY why IN ('due', 'on_its_way'), batch, length(words::text), words LIMIT most) AS listed
$$;
REVOKE ALL ON FUNCTION list_owed_rows(destination uuid, most integer) FROM PUBLIC;
GRANT ALL ON FUNCTION list_owed_rows TO waybill_api;

-- Keeps all other writers away from jobs and rows until the transaction ends.
CREATE FUNCTION public.lock_for_recovery() RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- To wait for one of these locks while holding another could end in a deadlock.
    LOOP
        BEGIN
            LOCK TABLE export_jobs, deliveries, export_attempt_events, final_names, journal_lines, row_records IN EXCLUSIVE MODE NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION lock_for_recovery() FROM PUBLIC;

-- Lets one host at a time change incidents, until its transaction ends.
CREATE FUNCTION public.lock_incidents() RETURNS void
    LANGUAGE sql
    AS $$
    SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('waybill incidents', 0))
$$;
REVOKE ALL ON FUNCTION lock_incidents() FROM PUBLIC;

-- How each of these rows stands, in their order.
CREATE FUNCTION public.look_up_rows(keys uuid[]) RETURNS jsonb
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT jsonb_agg(jsonb_build_object(
               'standing', CASE WHEN debt.why = 'unsure' THEN 'in_doubt' WHEN debt.why IS NOT NULL THEN 'owed' ELSE coalesce(standing, 'not_on_record') END,
               'job', job, 'delivery_key', (SELECT owed_key(one) FROM export_jobs AS one WHERE id = job),
               'verdict', (SELECT (verdict_of_row(job, keys[place])).result FROM job_answers WHERE job_id = job)) ORDER BY place)
    FROM standing_of_rows(keys) LEFT JOIN LATERAL (SELECT why FROM row_debts WHERE key = keys[place] AND carried_by IS NULL LIMIT 1) AS debt ON true
$$;
REVOKE ALL ON FUNCTION look_up_rows(keys uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION look_up_rows TO waybill_api;

-- The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, something
-- could leave that should not.
CREATE FUNCTION public.lost_requests() RETURNS TABLE(line uuid, entry public.audit, destination uuid, key text, holds_back boolean, is_returned boolean)
    LANGUAGE sql STABLE
    AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination, content ->> 'key' AS key, job.status,
               content ->> 'run' IS NOT NULL AS is_scheduled
        FROM journal_lines AS line CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request' AND action NOT IN ('refusing_answer', 'add_answer') AND recorded_at > last_acceptance())
    SELECT attempt_id, entry, destination, key,
           action IN ('job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire', 'destination.state_serial')
           OR (action = 'job.cancel_many' OR action = 'job.give_up' AND coalesce(status IN ('Queued', 'Running'), is_scheduled)) IS TRUE
           OR (action IN ('job.give_up', 'job.correct') AND EXISTS (SELECT FROM row_records WHERE destination_id = destination AND send <> 'all')),
           is_returned
    FROM lost AS own
    WHERE CASE
        WHEN action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN
            NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
            AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN coalesce(status IN ('Queued', 'Running'), is_scheduled)
        WHEN action = 'job.reconcile' THEN status = 'OutcomeUnknown'
        -- A later file has taken the released rows. To release them again would send them twice.
        WHEN action = 'row.release' THEN NOT EXISTS (
            SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
            WHERE destination_id = destination AND kind = 'file' AND began_at > (entry).recorded_at)
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN
            (action = 'destination.retire' OR is_returned OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination))
            AND NOT EXISTS (SELECT FROM lost WHERE destination = own.destination AND (entry).recorded_at > (own.entry).recorded_at
                                               AND action IN ('destination.pause', 'destination.enable'))
        WHEN action = 'destination.state_serial' THEN
            NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at)
        ELSE true END
    ORDER BY (entry).recorded_at
$$;
REVOKE ALL ON FUNCTION lost_requests() FROM PUBLIC;

-- Lets late and held rows go into the next file, whose query then reaches back as far as the balance did.
CREATE FUNCTION public.make_due(keys uuid[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    UPDATE row_batches AS origin SET since = least(origin.since, found.horizon)
    FROM (SELECT batch_id, min((SELECT min(horizon) FROM row_batches WHERE id IN (batch_id, seen_by))) AS horizon
          FROM (SELECT DISTINCT batch_id, seen_by FROM row_debts WHERE key = ANY (keys) AND why IN ('late', 'unsure')) AS debt GROUP BY batch_id) AS found
    WHERE origin.id = found.batch_id;
    UPDATE row_debts SET why = 'due', is_missing = false, seen_by = (SELECT max(id) FROM row_batches)
    WHERE key = ANY (keys) AND why IN ('late', 'unsure', 'held');
END $$;
REVOKE ALL ON FUNCTION make_due(keys uuid[]) FROM PUBLIC;

-- Ties each expected file that is coming or missing to the job that has been created for it.
CREATE FUNCTION public.match_expected_files() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    missing record;
BEGIN
    -- One host at a time, because each locks several deliveries.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('waybill expected files', 0)) THEN
        RETURN;
    END IF;
    PERFORM give_deadline(destination_id, key, due_at)
    FROM expected_files, expected_delivery(destination_id, counts_from, due_at, due_at) AS key
    WHERE key IS NOT NULL;
    FOR missing IN
        SELECT problems.*, key FROM problems, expected_delivery(destination_id, counts_from, counts_until, due_at) AS key
        WHERE delivery_key IS NULL AND closed_at IS NULL AND key IS NOT NULL
        FOR UPDATE OF problems SKIP LOCKED
    LOOP
        PERFORM give_deadline(missing.destination_id, missing.key, missing.due_at);
        -- The problem goes on as that of the late delivery, so that it ends only when the file has arrived.
        DELETE FROM problems WHERE id = missing.id;
        INSERT INTO problems AS known (id, tenant_id, destination_id, delivery_key, due_at, opened_at, state, why, incidents)
        VALUES (missing.id, missing.tenant_id, missing.destination_id, missing.key, missing.due_at, missing.opened_at, missing.state,
                missing.why, missing.incidents)
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL
        DO UPDATE SET incidents = known.incidents || excluded.incidents, why = coalesce(known.why, excluded.why);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION match_expected_files() FROM PUBLIC;
GRANT ALL ON FUNCTION match_expected_files TO waybill_recovery;

-- True if this very job may have published. Files and answers are weighed against these jobs, and no others.
CREATE FUNCTION public.may_have_arrived(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce((public.arrival_of(job)).reason IN ('fence', 'purged', 'temporary_taken', 'history_lost'), false);
END $$;

-- True during a hold, and after it until a host has served the destination. A schedule or counter that appears then may
-- have run in the time that was lost.
CREATE FUNCTION public.may_have_forgotten_rules(destination uuid) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN (public.installation_is_held() OR ((EXISTS (SELECT FROM public.destination_versions WHERE ((destination_versions.destination_id = may_have_forgotten_rules.destination) AND (destination_versions.in_force_since IS NOT NULL)))) AND (EXISTS (SELECT FROM (SELECT accepted_losses.id, accepted_losses.job_id, accepted_losses.system, accepted_losses.timeline, accepted_losses.standing, accepted_losses.fences_intact, accepted_losses.statement, accepted_losses.accepted_by, accepted_losses.recorded_at FROM public.accepted_losses WHERE (accepted_losses.job_id IS NULL) ORDER BY accepted_losses.id DESC LIMIT 1) accepted WHERE ((NOT (accepted.standing AND accepted.fences_intact)) AND (NOT (EXISTS (SELECT FROM (public.served_versions served LEFT JOIN public.hosts process ON ((process.id = served.host_id))) WHERE ((served.destination_id = may_have_forgotten_rules.destination) AND ((served.recorded_at > accepted.recorded_at) OR (process.stopped_at > accepted.recorded_at) OR ((process.stopped_at IS NULL) AND (process.seen_at > (accepted.recorded_at - '00:00:30'::interval)))))))))))));
REVOKE ALL ON FUNCTION may_have_forgotten_rules(destination uuid) FROM PUBLIC;

-- True if a batch is settled and older than keep_rows, and no file with its rows is kept.
CREATE FUNCTION public.may_purge_rows(batch public.row_batches) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    before timestamptz := (SELECT statement_timestamp() - make_interval(secs => (rules #>> '{rows,keep_seconds}')::float8)
                           FROM row_records AS known JOIN destinations ON destinations.id = destination_id WHERE known.id = batch.record_id);
BEGIN
    RETURN coalesce(coalesce(batch.built_at, batch.began_at) < before, false) AND NOT installation_is_held()
       AND NOT (standing_of_batch(batch)).is_open
       -- The query reaches back for owed rows, and would meet the forgotten ones.
       AND NOT EXISTS (SELECT FROM row_batches AS origin
                       WHERE record_id = batch.record_id AND has_debts AND since < before + (statement_timestamp() - before) / 2
                         AND EXISTS (SELECT FROM debts_in(batch.record_id) WHERE batch_id = origin.id OFFSET 0))
       AND isempty(returning_rows(batch))
       AND NOT is_needed_for_returns(batch)
       -- A file may have left long after it was built.
       AND NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at >= before)
       -- Only the entries can show that a kept file has become too old to be sent again.
       AND NOT EXISTS (SELECT FROM row_files JOIN uploads ON uploads.id = upload_id WHERE batch_id = batch.id AND removed_at IS NULL);
END $$;
REVOKE ALL ON FUNCTION may_purge_rows(batch row_batches) FROM PUBLIC;

-- Decides whether a host's version of a destination replaces the one in force. The occasion is start, edit, comparison
-- or reconnected.
CREATE FUNCTION public.may_take_effect(own_host text, own_directory text, occasion text, destination uuid, own_revision integer, own_digest text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    in_force public.destination_versions;
BEGIN
    SELECT * INTO in_force FROM public.destination_versions WHERE destination_id = destination AND in_force_since IS NOT NULL;
    IF NOT FOUND OR in_force.digest = own_digest OR own_revision > in_force.revision THEN
        RETURN true;
    END IF;
    IF own_revision = in_force.revision AND (occasion = 'edit' OR in_force.chosen_at < (
            SELECT chosen_at FROM public.destination_versions WHERE destination_id = destination AND digest = own_digest AND was_edited)) THEN
        RETURN true;
    END IF;
    -- This version may be an outdated one, so it takes effect only if it takes nothing away from another host.
    -- An earlier version without a row_key would send every row again, so it does not return just because it is the last one served.
    IF occasion <> 'edit' AND EXISTS (SELECT FROM jsonb_object_keys(in_force.description) AS key WHERE key LIKE 'queries.%.row_key')
       AND EXISTS (SELECT FROM public.destination_versions
                   WHERE destination_id = destination AND digest = own_digest
                     AND NOT EXISTS (SELECT FROM jsonb_object_keys(description) AS key WHERE key LIKE 'queries.%.row_key')) THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM public.served_versions AS other LEFT JOIN public.hosts AS process ON process.id = other.host_id
        WHERE other.destination_id = destination AND other.digest = in_force.digest AND other.host_id <> own_host
          AND CASE occasion
                  -- A process that read the same directory was killed, or is about to see the same edit.
                  WHEN 'start' THEN public.is_still_served(other) AND other.directory <> own_directory
                  WHEN 'edit' THEN public.is_still_served(other)
                  -- A host that has just stopped may be restarting. After an outage, a silent one has had no time to report.
                  ELSE public.is_still_served(other) OR process.stopped_at > statement_timestamp() - interval '30 seconds'
                       OR (occasion = 'reconnected' AND process.stopped_at IS NULL) END);
END $$;

-- Stores the keys of owed rows that a balance has found.
CREATE FUNCTION public.name_debts(named bigint, names jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_debts SET words = ARRAY(SELECT jsonb_array_elements_text(names -> key::text))
    WHERE key = ANY (ARRAY(SELECT jsonb_object_keys(names)::uuid)) AND words IS NULL;
END $$;
REVOKE ALL ON FUNCTION name_debts(named bigint, names jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION name_debts TO waybill_worker;

-- True while a job of the key that holds this name is not settled.
CREATE FUNCTION public.name_is_busy(held public.final_names) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN (EXISTS (SELECT FROM public.export_jobs holder WHERE ((holder.tenant_id = (name_is_busy.held).tenant_id) AND (holder.delivery_key = (name_is_busy.held).delivery_key) AND (holder.status = ANY (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text, 'OutcomeUnknown'::text])))));

-- True if the contract of its holder lets another key use this name afterwards.
CREATE FUNCTION public.name_is_handed_on(held public.final_names) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN (EXISTS (SELECT FROM (public.export_jobs holder JOIN public.destinations destination ON ((destination.id = holder.destination_id))) WHERE ((holder.id = (name_is_handed_on.held).job_id) AND (destination.contract @> '{"names_reused": true}'::jsonb))));

-- True if one path under these two endpoints may be one file.
CREATE FUNCTION public.name_spaces_overlap(one text, other text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN ((one = other) OR (one = split_part(other, '@'::text, '-1'::integer)) OR (other = split_part(one, '@'::text, '-1'::integer)));

-- What the wait for a name adds to a queued job's conditions. The job of a set waits with its members.
CREATE FUNCTION public.name_wait_conditions(job public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    wait public.name_waits;
    waiter public.export_jobs;
BEGIN
    IF job.status <> 'Queued' OR NOT EXISTS (SELECT FROM public.name_waits WHERE destination_id = job.destination_id) THEN
        RETURN '{}';
    END IF;
    SELECT * INTO wait FROM public.name_waits WHERE job_id = ANY (job.id || ARRAY(SELECT id FROM public.export_jobs WHERE member_of = job.id));
    SELECT * INTO waiter FROM public.export_jobs WHERE id = wait.job_id;
    IF waiter.status IS DISTINCT FROM 'Queued' THEN
        RETURN '{}';
    END IF;
    RETURN jsonb_build_object('name_wait', jsonb_build_object(
        'name', wait.name, 'checks', wait.checks, 'checked_at', wait.checked_at, 'next_check_at', wait.next_check_at,
        'file', CASE WHEN wait.attempt_count = waiter.attempt_count THEN wait.file END,
        'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                  FROM public.export_jobs WHERE id = (SELECT public.job_ahead_for_name(waiter, wait.name)))));
END $$;

-- True if the destination asked for approvals when the file was built, or does so now.
CREATE FUNCTION public.needs_second_person(kept public.kept_files) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN kept.needs_second_person OR EXISTS (
        SELECT FROM public.export_jobs AS job WHERE job.id = kept.job_id AND public.keeping_rules_of(job) @> '{"approval": true}');
END $$;

-- The latest job of a newer delivery under the same file name as this job's, if its file may have arrived or is on its
-- way.
CREATE FUNCTION public.newer_delivery(own public.export_jobs) RETURNS TABLE(newer_job uuid, arrived boolean)
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    due timestamptz := public.first_due(own);
    place public.final_name_uses;
    -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
    has_one_name boolean := EXISTS (
        SELECT FROM public.destinations
        WHERE id = own.destination_id AND contract @> '{"names_reused": true}' AND manifest #>> '{names,final}' !~ '[{*?]');
BEGIN
    SELECT used.* INTO place
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- A file that may have arrived counts for more than one that is still on its way. A queued job does not count: it
    -- waits for the name, and so comes after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = place.folded_name AND used.directory = place.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, place.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        IF newer_job IS NULL AND has_one_name THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = own.destination_id AND job.created_at > due AND public.first_due(job) > due
              AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                       ELSE job.status IN ('Running', 'Delivering', 'OutcomeUnknown') END
            ORDER BY job.created_at DESC LIMIT 1;
        END IF;
        IF newer_job IS NOT NULL THEN
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
END $$;

-- The next delivered job that this round asks about, with the routes that have not answered. The pause grows to a tenth
-- of the wait, and at most to an hour.
CREATE FUNCTION public.next_awaited_result(destination uuid, routes text[], pause interval) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    round_began timestamptz := (SELECT tried_at FROM answer_folders WHERE destination_id = destination);
    awaited awaited_results;
    job export_jobs;
    missing text[];
BEGIN
    FOR awaited IN SELECT * FROM awaited_results WHERE destination_id = destination AND next_at < round_began ORDER BY next_at LOOP
        SELECT * INTO job FROM export_jobs WHERE id = awaited.job_id;
        missing := ARRAY(
            SELECT route FROM unnest(routes) AS route
            WHERE NOT EXISTS (SELECT FROM answers WHERE about_job = job.id AND starts_with(name, route || '/')
                                AND (route = 'commit' OR (needs_person AND outcome = 'unreadable' AND listed_at < awaited.since) IS NOT TRUE) OFFSET 0));
        -- A person may yet correct a failed job whose commit was sent.
        IF missing = '{}' OR job.status = 'Failed' AND (job.publish_intended_at IS NULL OR job.purged_at IS NOT NULL) THEN
            DELETE FROM awaited_results WHERE job_id = job.id;
            CONTINUE;
        END IF;
        -- This comes before the request, so that a job at which the API fails does not stand before the others again.
        UPDATE awaited_results SET next_at = round_began + greatest(pause, least((round_began - since) / 10, '1 hour')) WHERE job_id = job.id;
        -- An import that was never committed has no refused rows either.
        IF job.status = 'Completed' THEN
            RETURN jsonb_build_object(
                'job', job.id, 'routes', missing, 'waited_seconds', greatest(extract(epoch FROM round_began - awaited.since), 0)::bigint,
                'server', (SELECT detail ->> 'endpoint' FROM export_attempt_events
                           WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'DeliveryAuthorized'),
                'values', jsonb_strip_nulls(jsonb_build_object('name', job.expected_file_name, 'key', (
                              SELECT coalesce(partner_key, delivery_key) FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)))
                          || (SELECT coalesce(jsonb_object_agg(name, value), '{}') FROM reply_fields WHERE job_id = job.id AND id_at IS NOT NULL));
        END IF;
    END LOOP;
    UPDATE answer_folders SET listed_at = clock_timestamp() WHERE destination_id = destination;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION next_awaited_result(destination uuid, routes text[], pause interval) FROM PUBLIC;
GRANT ALL ON FUNCTION next_awaited_result TO waybill_worker;

-- The counts for a job of this moment that is about to get this serial number.
CREATE FUNCTION public.next_counts(destination uuid, moment timestamp with time zone, number bigint, OUT of_date date, OUT first_file bigint, OUT earlier_rows bigint) RETURNS record
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    zone text := (SELECT coalesce(rules ->> 'time_zone', 'UTC') FROM destinations WHERE id = destination);
    previous turns := (SELECT one FROM turns AS one WHERE destination_id = destination AND serial IS NOT NULL ORDER BY position DESC LIMIT 1);
    size record := size_of_turn(previous.original_job_id);
    lacking bigint := greatest(number - coalesce(previous.serial, 0) - 1, 0);
BEGIN
    BEGIN
        of_date := (moment AT TIME ZONE zone)::date;
    EXCEPTION WHEN invalid_parameter_value THEN
        -- PostgreSQL may not know a new zone, and a destination that has only serial numbers must go on.
        zone := 'UTC';
        of_date := (moment AT TIME ZONE zone)::date;
    END;
    earlier_rows := coalesce(previous.rows_before, 0) + size.row_total;
    first_file := coalesce((SELECT day_serial + (size_of_turn(original_job_id)).files
                            FROM (SELECT * FROM turns WHERE destination_id = destination AND counted_on = of_date AND serial IS NOT NULL
                                  ORDER BY position DESC LIMIT 1) AS latest), 1);
    -- Nothing tells the size of the files that no journal had, so both counts leave room for them.
    IF was_lost_since(coalesce((SELECT coalesce(delivery_authorized_at, created_at) FROM export_jobs WHERE id = previous.original_job_id), '-infinity')) THEN
        earlier_rows := earlier_rows + (least(lacking, 100) + 1) * greatest(10 * size.row_total, 10000);
        first_file := first_file + CASE WHEN was_lost_since(of_date::timestamp AT TIME ZONE zone) THEN least(lacking, 10) * size.files ELSE 0 END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION next_counts(destination uuid, moment timestamp with time zone, number bigint, OUT of_date date, OUT first_file bigint, OUT earlier_rows bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION next_counts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The number for the next job of a day, which is null if its period has none left. of_day is what serial_day returns.
CREATE FUNCTION public.next_serial(destination uuid, of_day date, OUT in_round integer, OUT number bigint, OUT previous bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    counter record;
    days date[];
BEGIN
    SELECT round, last, rules, (rules #>> '{serial,first}')::bigint AS first, public.serial_limit(rules, manifest) AS most INTO counter
    FROM public.serial_numbers JOIN public.destinations ON id = destination_id WHERE id = destination;
    IF of_day IS NULL THEN
        in_round := counter.round;
        previous := counter.last;
    ELSE
        days := public.serial_period(counter.rules, of_day);
        SELECT coalesce(highest.in_round, counter.round), highest.number INTO in_round, previous
        FROM public.highest_serial(destination, days) AS highest;
    END IF;
    number := greatest(previous + 1, counter.first);
    IF counter.most IS NULL OR NOT counter.rules ? 'counting' THEN
        RETURN;
    END IF;
    IF number > counter.most THEN
        in_round := in_round + 1;
        number := counter.first;
        IF EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)) THEN
            number := NULL;
        END IF;
    END IF;
    -- A period never repeats a number. So it goes round only if it began high, which happens when `reset` is new.
    IF EXISTS (SELECT FROM public.turns WHERE destination_id = destination AND day = ANY (days) AND round = in_round - 1 AND serial = number) THEN
        number := NULL;
    END IF;
END $$;

-- What a queued run does once none of its pieces is under way: build, wait, complete, or end without being complete.
CREATE FUNCTION public.next_step_of_run(own public.export_jobs, delivery public.deliveries, missing bigint) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $_$
DECLARE
    run uuid := delivery.original_job_id;
    may_build boolean := NOT EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = own.id);
    has_pieces boolean := (SELECT rules @? '$.rows.queries.*.in_pieces' FROM destinations WHERE id = own.destination_id);
    rest record;
BEGIN
    SELECT bool_or(standing IN ('failed', 'unknown')) AS is_open, bool_or(is_carried) AS is_carried,
           bool_or(is_due AND ended_at > delivery.pieces_built_at) AS is_due,
           bool_or(standing = 'unsent' OR rows > 0 OR (standing = 'postponed' AND EXISTS (
               SELECT FROM row_batches AS batch, LATERAL (SELECT key FROM row_entries WHERE batch_id = batch.id OFFSET 0) AS entry
               WHERE job_id = original AND (SELECT kind FROM row_batches WHERE id = (SELECT batch_id FROM row_entries WHERE key = entry.key AND is_current))
                                           IS DISTINCT FROM 'file' OFFSET 0))) AS lacks_rows
    INTO rest
    FROM undelivered_pieces(run), LATERAL (
        SELECT count(*) AS rows, bool_or(is_carried) AS is_carried, bool_or(NOT is_carried AND NOT needs_person) AS is_due
        FROM row_batches AS batch, rows_owed_by(batch) WHERE standing = 'postponed' AND job_id = original) AS owed;
    -- Ten builds in a row without a delivery show that the API is more than busy.
    IF may_build AND (missing > 0 OR (rest.is_due AND has_pieces AND 10 > (
           SELECT count(*) FROM row_batches WHERE job_id = own.id AND built_at > (
               SELECT coalesce(max(publish_intended_at), '-infinity') FROM export_jobs WHERE piece_of = run AND status = 'Completed')))) THEN
        RETURN 'build';
    ELSIF rest.is_open OR (may_build AND (rest.is_carried OR EXISTS (
              -- Another run may have taken the rows of an interrupted build.
              SELECT FROM batches_of_delivery(own.tenant_id, own.delivery_key) AS batch, rows_owed_by(batch) WHERE is_carried AND NOT is_surplus))) THEN
        RETURN 'wait';
    END IF;
    RETURN CASE WHEN missing > 0 OR rest.lacks_rows THEN 'end' ELSE 'complete' END;
END $_$;
REVOKE ALL ON FUNCTION next_step_of_run(own export_jobs, delivery deliveries, missing bigint) FROM PUBLIC;

-- Records the rows on which the builder fails. With leaves_out, the batch goes on without them. False if the batch
-- takes no more.
CREATE FUNCTION public.note_bad_rows(named bigint, bad jsonb, leaves_out boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own row_batches;
    one record;
    entry row_entries;
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND counts_debts;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    FOR one IN SELECT * FROM jsonb_to_recordset(bad) AS listed (key uuid, words text[], cause text) LOOP
        SELECT * INTO STRICT entry FROM entries_of_row(one.key) WHERE batch_id = named;
        PERFORM add_debts(own, ARRAY[entry.key], ARRAY[entry.digest], 'bad');
        UPDATE row_debts SET why = 'bad', words = one.words, cause = one.cause, carried_by = NULL, position = NULL,
                             owed_by = CASE WHEN leaves_out THEN owed_by ELSE owed_by + span_of(own) END
        WHERE key = one.key;
        -- A bad row is the problem of a file, also if a balance has found it first.
        WITH moved AS (
            UPDATE row_debts AS debt SET owed_by = owed_by + span_of(own), batch_id = (
                SELECT min(id) FROM row_batches WHERE record_id = own.record_id AND id > debt.batch_id AND kind = 'file' AND (id = named OR owed_by @> id))
            WHERE key = one.key AND batch_id < named AND (SELECT job_id IS NULL FROM row_batches WHERE id = debt.batch_id) RETURNING batch_id)
        UPDATE row_batches SET has_debts = true WHERE id = (TABLE moved);
        CONTINUE WHEN NOT leaves_out;
        DELETE FROM row_entries WHERE key = one.key AND is_current AND batch_id + 0 = named;
        DELETE FROM row_amounts WHERE batch_id = named AND position = entry.position;
        PERFORM choose_current(ARRAY[one.key]);
    END LOOP;
    UPDATE row_batches SET rows_taken = rows_taken - jsonb_array_length(bad), rows_left = rows_left + jsonb_array_length(bad)
    WHERE id = named AND leaves_out;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION note_bad_rows(named bigint, bad jsonb, leaves_out boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION note_bad_rows TO waybill_worker;

-- Records what a job's builder was given, and returns the latest earlier delivery with the same content that has left
-- or still can.
CREATE FUNCTION public.note_content(named uuid, attempt uuid, content bytea) RETURNS TABLE(earlier_job uuid, earlier_key text)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named AND attempt_id = attempt AND status = 'Running');
BEGIN
    IF own.id IS NULL THEN
        RETURN;
    END IF;
    -- Of two jobs that have the same content at the same moment, the second sees the first.
    PERFORM pg_advisory_xact_lock(hashtextextended(content::text, 3));
    INSERT INTO content_digests AS noted (job_id, destination_id, digest) VALUES (own.id, own.destination_id, content)
    ON CONFLICT (job_id) DO UPDATE SET digest = excluded.digest, noted_at = excluded.noted_at WHERE noted.digest <> excluded.digest;
    RETURN QUERY
    SELECT job.id, job.delivery_key
    FROM content_digests AS other CROSS JOIN LATERAL (SELECT * FROM export_jobs WHERE id = other.job_id OFFSET 0) AS job
    WHERE other.destination_id = own.destination_id AND other.digest = content AND job.delivery_key <> own.delivery_key
      AND other.noted_at < (SELECT noted_at FROM content_digests WHERE job_id = own.id)
      AND (job.status NOT IN ('Canceled', 'Rejected', 'Stopped') OR set_has_begun(set_of(job)))
    ORDER BY other.noted_at DESC LIMIT 1;
END $$;
REVOKE ALL ON FUNCTION note_content(named uuid, attempt uuid, content bytea) FROM PUBLIC;
GRANT ALL ON FUNCTION note_content TO waybill_worker;

-- Records that a journal has what journal_requests gave it.
CREATE FUNCTION public.note_copied_requests(journal uuid, last_id bigint) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE journals SET audit_copied_to = least(last_id, (SELECT max(id) FROM audit)) WHERE id = journal
$$;
REVOKE ALL ON FUNCTION note_copied_requests(journal uuid, last_id bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION note_copied_requests TO waybill_worker;

-- Records that the builder has reported fewer rows than it got. The file leaves, and then needs a person.
CREATE FUNCTION public.note_dropped_rows(named bigint, dropped integer) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE row_batches SET rows_dropped = dropped, has_debts = true WHERE id = named AND counts_debts AND built_at IS NULL
$$;
REVOKE ALL ON FUNCTION note_dropped_rows(named bigint, dropped integer) FROM PUBLIC;
GRANT ALL ON FUNCTION note_dropped_rows TO waybill_worker;

-- Records what the databases have said about the queries of a version, if that is in force.
CREATE FUNCTION public.note_query_check(destination uuid, checked text, why text, certain boolean) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    INSERT INTO query_checks AS known
    SELECT destination_id, digest, why, certain FROM destination_versions
    WHERE destination_id = destination AND digest = checked AND in_force_since IS NOT NULL
    ON CONFLICT (destination_id) DO UPDATE SET digest = excluded.digest, fault = excluded.fault, is_certain = excluded.is_certain
    -- A success stays, so that hosts which disagree do not take turns. An outage does not hide a known fault.
    WHERE known.digest <> excluded.digest OR (known.fault IS NOT NULL AND (excluded.is_certain OR NOT known.is_certain));
$$;
REVOKE ALL ON FUNCTION note_query_check(destination uuid, checked text, why text, certain boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION note_query_check TO waybill_worker;

-- Marks the parts of an answer that return rows, and the batches of those, so that builds look for returns only there.
CREATE FUNCTION public.note_returns(answer public.answers) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = answer.destination_id ORDER BY id FOR NO KEY UPDATE;
    UPDATE answer_parts SET returned_at = clock_timestamp() WHERE answer_id = answer.id AND job_id IS NOT NULL AND refusals > 0 AND returned_at IS NULL;
    UPDATE row_batches SET has_returns = true
    WHERE NOT has_returns AND id = ANY (ARRAY(
        SELECT batch_id FROM answer_parts AS part, rows_carried_by((SELECT job FROM export_jobs AS job WHERE id = part.job_id))
        WHERE answer_id = answer.id AND returned_at IS NOT NULL));
END $$;
REVOKE ALL ON FUNCTION note_returns(answer answers) FROM PUBLIC;

-- After a round that has fetched everything, lets silence count for the periods that had ended when it began, unless an
-- answer is unread, unreadable or untied.
CREATE FUNCTION public.note_silence(destination uuid, round uuid, digest text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    round_began timestamptz := (SELECT tried_at FROM answer_folders WHERE destination_id = destination AND token = round);
    -- A refusal of an earlier file may have been lost, and be gone from the partner's folder.
    last_loss timestamptz := (SELECT max(recorded_at) FROM accepted_losses WHERE job_id IS NULL AND was_lost_since(recorded_at - interval '1 microsecond'));
BEGIN
    INSERT INTO answer_readers AS known (destination_id, key, silent_for)
    SELECT destination, keys[1], tstzmultirange(tstzrange(since, round_began - period))
    FROM readers_in_force(destination), greatest(began_at - period, last_loss) AS since
    WHERE is_silent AND since < round_began - period AND NOT installation_is_held()
      AND EXISTS (SELECT FROM destinations WHERE id = destination AND rules #>> '{answers,digest}' = digest)
      AND NOT EXISTS (SELECT FROM answers
                      WHERE destination_id = destination AND (needs_person OR read_at IS NULL)
                        AND (outcome IS DISTINCT FROM 'read' OR EXISTS (SELECT FROM answer_parts WHERE answer_id = answers.id AND job_id IS NULL OFFSET 0)))
    ON CONFLICT (destination_id, key) DO UPDATE SET silent_for = known.silent_for + excluded.silent_for;
END $$;
REVOKE ALL ON FUNCTION note_silence(destination uuid, round uuid, digest text) FROM PUBLIC;
GRANT ALL ON FUNCTION note_silence TO waybill_worker;

-- Replaces the notes about a destination's sources.
CREATE FUNCTION public.note_sources(destination uuid, notes jsonb) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
REVOKE ALL ON FUNCTION note_sources(destination uuid, notes jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION note_sources TO waybill_worker;

-- Counts the notices about a job's file and its rows, and names the first answer with one that nobody has dismissed.
CREATE FUNCTION public.notices_about(of_job uuid, OUT total bigint, OUT open_answer uuid) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    SELECT sum(own.count), (array_agg(answer_id ORDER BY listed_at) FILTER (WHERE (SELECT needs_person FROM answers WHERE id = answer_id)))[1]
    INTO total, open_answer
    FROM parts_of_job(of_job), LATERAL (SELECT count(*) FROM answer_notices WHERE part_id = (part).id) AS own WHERE own.count > 0;
END $$;
REVOKE ALL ON FUNCTION notices_about(of_job uuid, OUT total bigint, OUT open_answer uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION notices_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What everybody may know of an answer's notices. It is null if there are none.
CREATE FUNCTION public.notices_in_words(of_answer uuid) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT CASE count(*) WHEN 1 THEN 'a notice' ELSE to_char(count(*), 'FM999,999,999') || ' notices' END
               || ' (' || left(string_agg(DISTINCT left(notice.code, 40), ', '), 100) || ')'
               || CASE count(DISTINCT key) WHEN 0 THEN '' WHEN 1 THEN ' about the delivery ' || min(key)
                                           ELSE ' about ' || count(DISTINCT key) || ' deliveries' END
        FROM public.answer_parts AS part,
             LATERAL (SELECT code FROM public.answer_notices WHERE part_id = part.id OFFSET 0) AS notice,
             LATERAL (SELECT (SELECT delivery_key FROM public.export_jobs WHERE id = part.job_id) OFFSET 0) AS delivery (key)
        WHERE part.answer_id = of_answer);
END $$;
REVOKE ALL ON FUNCTION notices_in_words(of_answer uuid) FROM PUBLIC;

-- Gives committed events their positions, and answers with the highest.
CREATE FUNCTION public.number_events(most integer) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    last bigint;
    numbered bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM events WHERE position IS NULL) THEN
        RETURN (SELECT last_position FROM event_stream);
    END IF;
    -- One host at a time, so that positions become visible in their order.
    SELECT last_position INTO last FROM event_stream FOR UPDATE;
    UPDATE events SET position = last + next.number
    FROM (SELECT id, row_number() OVER (ORDER BY id) AS number
          FROM (SELECT id FROM events WHERE position IS NULL ORDER BY position, id LIMIT most) AS page) AS next
    WHERE events.id = next.id;
    GET DIAGNOSTICS numbered = ROW_COUNT;
    UPDATE event_stream SET last_position = last + numbered;
    RETURN last + numbered;
END $$;
REVOKE ALL ON FUNCTION number_events(most integer) FROM PUBLIC;

-- The deliveries that have a serial number, each by its original job. is_open: it may still be sent. is_fixed: it
-- cannot get another number, because a file with this one is being built or was cleared for delivery. in_doubt: it got
-- the number before a restore, so another file may have had it since.
CREATE FUNCTION public.numbered_deliveries(destination uuid) RETURNS TABLE(job uuid, delivery_key text, serial bigint, is_open boolean, is_fixed boolean, in_doubt boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT original.id, original.delivery_key, turn.serial,
           turn.released_by IS NULL AND original.purged_at IS NULL AND NOT key.delivered,
           key.delivered OR key.named,
           NOT public.history_is_known(NULL, original.known_system, original.known_timeline, true)
    FROM public.turns AS turn
    JOIN public.export_jobs AS original ON original.id = turn.original_job_id
    CROSS JOIN LATERAL (
        SELECT bool_or(status = 'Completed') AS delivered,
               bool_or(status = 'Running' OR expected_file_name IS NOT NULL OR EXISTS (SELECT FROM public.kept_files WHERE job_id = id)) AS named
        FROM public.export_jobs WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key) AS key
    WHERE turn.destination_id = destination AND turn.serial IS NOT NULL
$$;

-- Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or arrived
-- (in another file).
CREATE FUNCTION public.obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    rule text := (SELECT send FROM row_records WHERE id = batch.record_id);
BEGIN
    IF rule = 'all' THEN
        RETURN NULL;
    ELSIF batch.built_at IS NULL OR (batch.send = 'all' AND NOT is_resend) THEN
        RETURN 'unrecorded';
    ELSIF batch.rows_taken > 0 AND NOT positions * int4multirange(int4range(0, batch.rows_read)) <@ batch.held THEN
        RETURN 'returned';
    ELSIF is_resend THEN
        -- A resend repeats rows on purpose, but never an older version.
        RETURN CASE WHEN rule = 'changes' AND batch.was_passed AND EXISTS (
            SELECT FROM row_entries AS own, entries_of_row(own.key) AS other
            WHERE own.batch_id = named AND NOT own.is_current AND own.position <@ positions
              -- Without `+ 0`, a plan may read all later batches for each row, if the statistics do not know them yet.
              AND other.batch_id + 0 > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM holders_of_row(own.key) WHERE batch_id + 0 > named))) THEN
        RETURN 'decided';
    ELSIF EXISTS (SELECT FROM row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at AND id <> named) THEN
        RETURN CASE WHEN EXISTS (
            SELECT FROM row_entries AS own, holders_of_row(own.key) AS other
            WHERE own.batch_id = named AND own.position <@ positions AND other.batch_id <> named
              AND (rule = 'once' OR other.digest = own.digest OR other.batch_id > named)
              AND (SELECT revived_at FROM row_batches WHERE id = other.batch_id) > batch.began_at) THEN 'arrived' END;
    END IF;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION obstacle_of_rows TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Why the file that a job has built or kept must not leave, by the records in force.
CREATE FUNCTION public.obstacle_of_rows_in(job public.export_jobs) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (
        SELECT max(CASE WHEN carried.batch_id IS NOT NULL THEN obstacle_of_rows(carried.batch_id, carried.positions, job.resends IS NOT NULL)
                        WHEN job.resends IS NULL OR record.send = 'changes' THEN 'unrecorded' END)
        FROM row_records AS record
        LEFT JOIN (rows_carried_by(job) AS carried JOIN row_batches AS batch ON batch.id = carried.batch_id) ON batch.record_id = record.id
        WHERE record.destination_id = job.destination_id AND record.retired_at IS NULL AND record.send <> 'all');
END $$;
REVOKE ALL ON FUNCTION obstacle_of_rows_in(job export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION obstacle_of_rows_in TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Locks the job of a run, and says why this attempt must create no piece.
CREATE FUNCTION public.obstacle_to_pieces(named uuid, attempt uuid) RETURNS text
    LANGUAGE plpgsql
    AS $$
DECLARE
    own export_jobs;
BEGIN
    -- A cancellation takes this lock too, so it either finds a piece or prevents it.
    SELECT * INTO own FROM export_jobs WHERE id = named AND attempt_id = attempt AND status = 'Running' FOR NO KEY UPDATE;
    RETURN CASE WHEN own.id IS NULL OR job_is_held(own) THEN 'NotOwner'
                WHEN own.stop_request_id IS NOT NULL THEN 'StopRecorded'
                WHEN EXISTS (SELECT FROM cancellation_requests WHERE tenant_id = own.tenant_id AND job_id = named) THEN 'Canceled'
                WHEN keeping_rules_of(own) @> '{"approval": true}' THEN 'NeedsApproval' END;
END $$;
REVOKE ALL ON FUNCTION obstacle_to_pieces(named uuid, attempt uuid) FROM PUBLIC;

-- Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the
-- publish fence (or may have, in a database that lost commits) and the removal of their temporary file is not
-- confirmed.
CREATE FUNCTION public.open_attempts(tenant uuid, key text) RETURNS TABLE(job_id uuid, attempt_id uuid, status text, publish_intended_at timestamp with time zone)
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT job.id,
     job.attempt_id,
     job.status,
     job.publish_intended_at
    FROM public.export_jobs job
   WHERE ((job.tenant_id = open_attempts.tenant) AND (job.delivery_key = open_attempts.key) AND ((job.status = ANY (ARRAY['Queued'::text, 'Running'::text, 'Delivering'::text])) OR ((job.attempt_id IS NOT NULL) AND ((job.publish_intended_at IS NOT NULL) OR (NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true))) AND (NOT (EXISTS ( SELECT
            FROM public.export_attempt_events event
           WHERE ((event.job_id = job.id) AND (event.attempt_id = job.attempt_id) AND (event.kind = 'DeliveryEvidence'::text) AND ((event.detail @> '{"temporary_removed": true}'::jsonb) OR (event.detail @> '{"answer": "acknowledged", "evidence": "removal_answered"}'::jsonb)))))))));
END;

-- Opens a problem for the delivery that an event is about, unless one is open.
CREATE FUNCTION public.open_problem() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = NEW.job_id);
BEGIN
    -- Neither a deadline that passes nor the end of the rest of a set brings back what a person has dismissed.
    IF (NEW.type = 'job.deadline_missed' OR own.rejection ->> 'code' = 'set_incomplete')
       AND (SELECT state FROM file_state(NEW.tenant_id, owed_key(own))) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, owed_key(own))
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at, is_about_rows = false;
    RETURN NULL;
END $$;

-- Checks where the rows of a batch come from, before it is offered any. Behind: the source may have older versions than
-- an earlier file.
CREATE FUNCTION public.open_rows(named bigint, source text, spelling text, complete_until timestamp with time zone, is_behind boolean) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    known row_records;
    asked text;
BEGIN
    SELECT * INTO known FROM row_records WHERE id = own.record_id FOR NO KEY UPDATE;
    IF known.key_type IS DISTINCT FROM spelling OR NOT source = ANY (known.sources) THEN
        asked := question_about_source(known, source, spelling);
        IF asked IS NULL THEN
            UPDATE row_records SET sources = ARRAY[source], key_type = spelling WHERE id = known.id;
        ELSE
            UPDATE row_records SET question = asked, question_about = CASE WHEN source = ANY (sources) THEN spelling ELSE source END
            WHERE id = known.id;
            RETURN 'Waits';
        END IF;
    END IF;
    IF is_behind AND own.send = 'changes' AND complete_until < (
           SELECT coalesce(source_time, began_at) FROM row_batches WHERE record_id = known.id AND rows_taken > 0 AND kind = 'file' ORDER BY id DESC LIMIT 1) THEN
        RETURN 'Behind';
    END IF;
    UPDATE row_batches SET source_time = complete_until, covers_until = CASE WHEN covers_until > complete_until THEN complete_until ELSE covers_until END
    WHERE id = named;
    RETURN 'Open';
END $$;
REVOKE ALL ON FUNCTION open_rows(named bigint, source text, spelling text, complete_until timestamp with time zone, is_behind boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION open_rows TO waybill_worker;

-- Records that a batch owes rows that it had taken, because they did not arrive or were released.
CREATE FUNCTION public.owe_again(batch public.row_batches, keys uuid[], digests bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    span int8multirange := span_of(batch);
BEGIN
    UPDATE row_debts SET owed_by = owed_by + span, batch_id = least(batch_id, batch.id), why = CASE WHEN batch.holds_returned THEN 'held' ELSE why END
    WHERE key = ANY (keys);
    UPDATE row_batches SET has_debts = true WHERE id = batch.id AND FOUND;
    PERFORM add_debts(batch, keys, digests, CASE WHEN batch.holds_returned THEN 'held' ELSE 'due' END);
END $$;
REVOKE ALL ON FUNCTION owe_again(batch row_batches, keys uuid[], digests bigint[]) FROM PUBLIC;

-- The rows that a destination owes, each with the batch that found it.
CREATE FUNCTION public.owed_at(destination uuid) RETURNS TABLE(query text, batch bigint, why text, words text[], cause text)
    LANGUAGE sql STABLE
    AS $$
    SELECT known.query, owed.* FROM public.row_records AS known, LATERAL (
        SELECT batch_id, CASE WHEN carried_by IN (SELECT id FROM public.row_batches AS one WHERE record_id = known.id AND is_open AND isempty(public.returning_rows(one)))
                              THEN 'on_its_way' WHEN is_missing THEN 'missing' ELSE why END,
               words, CASE why WHEN 'bad' THEN cause END
        FROM public.debts_in(known.id)
        UNION ALL
        SELECT one.id, 'due', NULL, NULL FROM public.row_batches AS one, public.returning_rows(one) AS positions, LATERAL (
            SELECT FROM public.row_entries AS entry WHERE NOT isempty(positions) AND batch_id = one.id AND is_current AND position <@ positions
              AND (SELECT true FROM public.row_debts WHERE key = entry.key) IS NULL OFFSET 0) AS returned
        WHERE record_id = known.id AND (is_open OR held <> applied)) AS owed
    WHERE destination_id = destination AND retired_at IS NULL
$$;
REVOKE ALL ON FUNCTION owed_at(destination uuid) FROM PUBLIC;

-- The key under which people see the delivery of a job. For a member, it is the key of its set.
CREATE FUNCTION public.owed_key(job public.export_jobs) RETURNS text
    LANGUAGE sql STABLE
    RETURN COALESCE((SELECT export_jobs.delivery_key FROM public.export_jobs WHERE (export_jobs.id = (owed_key.job).member_of)), (job).delivery_key);

-- How many rows a job's delivery owes, by the reason.
CREATE FUNCTION public.owed_rows_of(own public.export_jobs) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    batches row_batches[] := ARRAY(SELECT one FROM batches_of_delivery(own.tenant_id, owed_key(own)) AS one);
BEGIN
    RETURN jsonb_build_object(
        'state', (delivery_state(own.tenant_id, owed_key(own))).state,
        'dropped', (SELECT coalesce(sum(rows_dropped), 0) FROM unnest(batches)),
        'has_counted', EXISTS (SELECT FROM unnest(batches) AS batch JOIN row_records AS known ON known.id = batch.record_id
                               WHERE counts_debts AND rows_taken > 0 AND retired_at IS NULL),
        'is_known', (SELECT coalesce(bool_or(built_at IS NOT NULL), false) FROM unnest(batches)))
        || (SELECT jsonb_build_object('counts', coalesce(jsonb_object_agg(why, count), '{}'), 'surplus', coalesce(sum(surplus), 0)) FROM (
            SELECT why, count(*), count(*) FILTER (WHERE is_surplus) AS surplus FROM (
                SELECT coalesce(min(why) FILTER (WHERE needs_person), CASE WHEN bool_and(is_carried) THEN 'on_its_way' ELSE 'due' END) AS why,
                       bool_and(is_surplus) AS is_surplus
                FROM unnest(batches) AS batch, rows_owed_by(batch) GROUP BY key) AS owed GROUP BY why) AS counted);
END $$;
REVOKE ALL ON FUNCTION owed_rows_of(own export_jobs) FROM PUBLIC;

-- Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one job
-- fits.
CREATE FUNCTION public.part_for(answer public.answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint
    LANGUAGE plpgsql
    AS $_$
DECLARE
    label text := coalesce('word ' || word, 'rows ' || jobs_with_rows::text, 'nothing');
    serial text := CASE WHEN word ~ '^[0-9]+$' THEN regexp_replace(word, '^0+(?=.)', '') END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
    matches public.quotes[];
    fits uuid[];
    is_by_label boolean := jobs_with_rows IS NOT NULL AND answer.rules ? 'quotes_labels';
BEGIN
    IF answer.about_job IS NOT NULL THEN
        RETURN public.part_for_own_job(answer, word);
    ELSIF part IS NOT NULL THEN
        RETURN part;
    END IF;
    -- A reused name fits every delivery that the destination has ever made.
    matches := ARRAY(SELECT one FROM unnest(kinds) AS wanted, LATERAL (
                         SELECT quotes AS one FROM public.quotes
                         WHERE destination_id = answer.destination_id AND kind = wanted AND authorized_at < answer.listed_at
                           AND quote = CASE wanted WHEN 'serial' THEN serial ELSE word END
                         ORDER BY authorized_at DESC LIMIT 100) AS latest);
    IF is_by_label THEN
        -- A label may stand for other rows in each file, so a recent file does not go before an old one.
        answer.rules := answer.rules || '{"period_seconds": 0}';
    END IF;
    fits := public.best_fits(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, fitting_jobs, job_id, tied_by, why_untied)
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label, word, fits,
           CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE WHEN cardinality(fits) = 1 THEN coalesce((SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]), CASE WHEN is_by_label THEN 'labels' ELSE 'rows' END) END,
           CASE WHEN label = 'nothing' THEN 'names_nothing' WHEN cardinality(fits) = 0 THEN 'fits_none'
                WHEN cardinality(fits) > 1 THEN 'fits_several' END
    RETURNING id INTO part;
    RETURN part;
END $_$;
REVOKE ALL ON FUNCTION part_for(answer answers, word text, kinds text[], jobs_with_rows uuid[]) FROM PUBLIC;

-- Finds or creates a part of an API's answer. It is about the job that was asked for, unless it quotes something else.
CREATE FUNCTION public.part_for_own_job(answer public.answers, word text) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_own boolean := word IS NULL OR word IN (SELECT value FROM public.reply_fields WHERE job_id = answer.about_job
                                               UNION ALL SELECT quote FROM public.quotes WHERE job_id = answer.about_job);
    label text := CASE WHEN is_own THEN 'request' ELSE 'word ' || word END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
BEGIN
    IF part IS NULL THEN
        INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, job_id, tied_by, why_untied)
        VALUES (answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label, word,
                CASE WHEN is_own THEN answer.about_job END, CASE WHEN is_own THEN 'request' END, CASE WHEN NOT is_own THEN 'fits_none' END)
        RETURNING id INTO part;
    END IF;
    RETURN part;
END $$;
REVOKE ALL ON FUNCTION part_for_own_job(answer answers, word text) FROM PUBLIC;

-- The parts that count for a job: those of answers that were read to their end.
CREATE FUNCTION public.parts_of_job(job uuid) RETURNS TABLE(part public.answer_parts, answer_id uuid, listed_at timestamp with time zone, accepts_unnamed_rows boolean)
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT one.*::public.answer_parts AS one,
     answer.id,
     answer.listed_at,
     ((answer.rules ->> 'accepts_unnamed_rows'::text))::boolean AS bool
    FROM (public.answer_parts one
      JOIN public.answers answer ON ((answer.id = one.answer_id)))
   WHERE ((one.job_id = parts_of_job.job) AND (answer.outcome = 'read'::text));
END;

-- At a reader's first listing, records the files that cannot be about a delivery of ours, so that they are never
-- fetched. Returns when the first job that left was created.
CREATE FUNCTION public.pass_over_old_answers(destination uuid, names text[], sizes bigint[], times bigint[]) RETURNS timestamp with time zone
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    first_job timestamptz := (SELECT created_at FROM export_jobs WHERE destination_id = destination AND delivery_authorized_at IS NOT NULL ORDER BY created_at LIMIT 1);
BEGIN
    IF EXISTS (SELECT FROM answer_folders WHERE destination_id = destination
                 AND (listed_at IS NULL OR listed_at < (SELECT max(added_at) FROM answer_readers WHERE destination_id = destination)))
       AND NOT was_lost_since('-infinity') THEN
        INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome,
                             dismissed_by, dismissed_because, dismissed_at)
        SELECT gen_random_uuid(), tenant_id, id, file.name, file.bytes, file.modified, clock_timestamp(), clock_timestamp(), 'other_kind',
               'Waybill', 'It was there before our first file.', clock_timestamp()
        FROM destinations, unnest(names, sizes, times) AS file (name, bytes, modified)
        -- A server's clock may be wrong, and some servers give all files one early date. So only a backlog is judged by it.
        WHERE id = destination
          AND (first_job IS NULL
               OR (cardinality(names) > 100
                   AND file.modified BETWEEN extract(epoch FROM date '2010-01-01') AND extract(epoch FROM first_job - interval '1 day')))
        ON CONFLICT DO NOTHING;
    END IF;
    RETURN first_job;
END $$;
REVOKE ALL ON FUNCTION pass_over_old_answers(destination uuid, names text[], sizes bigint[], times bigint[]) FROM PUBLIC;
GRANT ALL ON FUNCTION pass_over_old_answers TO waybill_worker;

-- Keeps a slot for an idle session, or gives it to the next attempt of the same host. False if the slot has expired, or
-- if anybody else may need it.
CREATE FUNCTION public.pass_session_slot(destination uuid, who uuid, successor uuid, seconds double precision) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- If a crash loses this commit, the slot only expires later. A claim that relies on it commits durably afterwards.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    -- The claims of other destinations do not queue, so nobody would see them waiting.
    IF EXISTS (SELECT FROM destination_limits AS bound
               WHERE bound.destination_id = destination AND bound.sessions IS NOT NULL
                 AND (cardinality(bound.members) > 1
                      OR bound.sessions < (SELECT count(*) FROM session_slots WHERE destination_id = destination AND expires_at >= clock_timestamp()))) THEN
        RETURN false;
    END IF;
    -- The server may allow an account only one session without any rule saying so. Its other destinations would then be refused.
    IF EXISTS (SELECT FROM destinations AS own JOIN destinations AS other ON lower(other.endpoint) = lower(own.endpoint)
               WHERE own.id = destination AND other.id <> destination)
       AND NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND status = 'Queued' AND attempt_count = 0
                         AND coalesce(not_before <= clock_timestamp(), true)) THEN
        RETURN false;
    END IF;
    UPDATE session_slots SET holder = successor, expires_at = clock_timestamp() + make_interval(secs => seconds)
    WHERE holder = who AND expires_at >= clock_timestamp();
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION pass_session_slot(destination uuid, who uuid, successor uuid, seconds double precision) FROM PUBLIC;
GRANT ALL ON FUNCTION pass_session_slot TO waybill_worker;

-- Pauses a destination whose server has asked us to wait. Afterwards its jobs go one by one for a while, so that the
-- server can turn away only one of them.
CREATE FUNCTION public.pause_as_asked(destination uuid, wait interval) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE destinations
    SET asked_wait_until = greatest(asked_wait_until, statement_timestamp() + wait), paused_until = greatest(asked_wait_until, statement_timestamp() + wait),
        pause_failures = greatest(pause_failures, 1), paused_at = statement_timestamp(), probe_job_id = NULL, probe_until = NULL,
        one_session_until = greatest(one_session_until, statement_timestamp() + wait + interval '10 minutes')
    WHERE id = destination
$$;
REVOKE ALL ON FUNCTION pause_as_asked(destination uuid, wait interval) FROM PUBLIC;
GRANT ALL ON FUNCTION pause_as_asked TO waybill_worker;

-- The batches in which owed rows have arrived. Those debts are over, also before settle_record has removed them.
CREATE FUNCTION public.paying_batches(of_record integer) RETURNS TABLE(payer bigint, arrived int4multirange)
    LANGUAGE plpgsql STABLE ROWS 1
    AS $$
BEGIN
    payer := 0;
    LOOP
        payer := (SELECT min(carried_by) FROM row_debts WHERE carried_by > payer);
        EXIT WHEN payer IS NULL;
        arrived := (SELECT arrived_rows(batch) FROM row_batches AS batch WHERE id = payer AND record_id = of_record AND NOT is_queued_piece(job_id));
        IF NOT isempty(arrived) THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION paying_batches(of_record integer) FROM PUBLIC;

-- True if a piece of the run has reached the partner, or may have.
CREATE FUNCTION public.pieces_have_begun(run uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS piece
                   WHERE piece_of = run AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten) AND (public.arrival_of(piece)).arrival <> 'never');
END $$;

-- True if rows that a piece of the run had must still go into another file, or arrive in it.
CREATE FUNCTION public.pieces_owe_rows(run uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM export_jobs AS piece, LATERAL (
            SELECT batch FROM row_batches AS batch WHERE job_id = piece.id AND (piece.status <> 'Completed' OR was_passed OR has_debts) OFFSET 0) AS own
        WHERE piece_of = run AND EXISTS (SELECT FROM rows_owed_by(batch) OFFSET 0));
END $$;
REVOKE ALL ON FUNCTION pieces_owe_rows(run uuid) FROM PUBLIC;

-- Copies the job's destination into a new look.
CREATE FUNCTION public.place_look() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.destination_id := (SELECT destination_id FROM public.export_jobs WHERE id = NEW.job_id);
    RETURN NEW;
END $$;

-- Where a label was given, the latest first.
CREATE FUNCTION public.places_of_label(wanted uuid) RETURNS SETOF public.row_labels
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM public.row_labels WHERE label = wanted ORDER BY batch_id + 0 DESC OFFSET 0
$$;
REVOKE ALL ON FUNCTION places_of_label(wanted uuid) FROM PUBLIC;

-- A person's name without case, blanks, dots, hyphens, underscores, a leading DOMAIN\ and a +tag, and its mail domain.
CREATE FUNCTION public.plain_name(spelt text, OUT person text, OUT domain text) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
    IF getdatabaseencoding() = 'UTF8' THEN
        spelt := normalize(spelt, NFKC);
    END IF;
    spelt := lower(coalesce(substring(spelt FROM '<([^<>]+@[^<>]+)>'), spelt));
    domain := nullif(trim(split_part(spelt, '@', 2)), '');
    person := regexp_replace(split_part(spelt, '@', 1), '^.*\\|(?<=.)\+.*$|[[:space:]._-]', '', 'g');
END $_$;

-- Records that a build has made the pieces with these keys, before any of them is created.
CREATE FUNCTION public.plan_pieces(named uuid, attempt uuid, keys text[]) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    obstacle text := obstacle_to_pieces(named, attempt);
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
BEGIN
    IF obstacle IS NOT NULL THEN
        RETURN obstacle;
    ELSIF EXISTS (SELECT FROM unnest(keys) AS key WHERE (SELECT true FROM deliveries WHERE tenant_id = own.tenant_id AND delivery_key = key)) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE deliveries
    SET last_piece = coalesce(last_piece, 0) + cardinality(keys),
        planned_pieces = (SELECT count(*) FROM export_jobs WHERE piece_of = original_job_id AND replaces_job_id IS NULL) + cardinality(keys),
        pieces_built_at = (SELECT max(began_at) FROM row_batches WHERE job_id = named AND attempt_id = attempt)
    WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key;
    -- A piece that has given its rows back can never leave, and the piece that has them now may need its name.
    DELETE FROM final_names WHERE ctid = ANY (ARRAY(
        SELECT (SELECT held.ctid FROM final_name_uses AS used JOIN final_names AS held USING (endpoint, directory, folded_name, job_id) WHERE job_id = failed.id)
        FROM export_jobs AS failed
        WHERE destination_id = own.destination_id AND status = 'Failed' AND piece_of IS NOT NULL
          AND (SELECT bool_and(isempty(held)) FROM row_batches WHERE job_id = coalesce(failed.replaces_job_id, failed.id))));
    RETURN 'Done';
END $$;
REVOKE ALL ON FUNCTION plan_pieces(named uuid, attempt uuid, keys text[]) FROM PUBLIC;
GRANT ALL ON FUNCTION plan_pieces TO waybill_worker;

-- Notes that a journal exists. If the journal must be handed in, it returns the database_history for which that is
-- done.
CREATE FUNCTION public.present_journal(journal uuid, its_place text, its_end text) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM journals WHERE id = journal AND seen_at > clock_timestamp() - interval '10 seconds') THEN
        INSERT INTO journals (id, place, seen_at, audit_copied_to) SELECT journal, its_place, clock_timestamp(), coalesce(max(id), 0) FROM audit
        ON CONFLICT (id) DO UPDATE SET seen_at = excluded.seen_at;
    END IF;
    IF installation_is_held() THEN
        RETURN (SELECT here::text FROM journals, database_history() AS here
                WHERE id = journal AND (handed_in_under, handed_in_up_to) IS DISTINCT FROM (here::text, its_end));
    END IF;
    DELETE FROM journal_lines WHERE handed_in_at < clock_timestamp() - interval '30 days';
    PERFORM confirm_answered_records();
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION present_journal(journal uuid, its_place text, its_end text) FROM PUBLIC;
GRANT ALL ON FUNCTION present_journal TO waybill_corrector, waybill_worker;

-- Takes a publish fence that a host saw committed. If the database has forgotten it, records that, and a restore unless
-- all jobs are held already. Answers true if that is new.
CREATE FUNCTION public.present_witness(job uuid, attempt uuid, fenced_at timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL)
       -- A person has spoken of the loss since.
       OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND recorded_at > fenced_at) THEN
        RETURN false;
    END IF;
    INSERT INTO public.forgotten_fences VALUES (attempt, job, present_witness.fenced_at) ON CONFLICT DO NOTHING;
    IF public.installation_is_held() THEN
        RETURN FOUND;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at), session_user);
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION present_witness(job uuid, attempt uuid, fenced_at timestamp with time zone) FROM PUBLIC;
GRANT ALL ON FUNCTION present_witness TO waybill_api, waybill_corrector, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Records that the file is still there, and when to ask again.
CREATE FUNCTION public.prolong_name_wait(job uuid, delay double precision) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    UPDATE name_waits SET checks = checks + 1, checked_at = clock_timestamp(), next_check_at = clock_timestamp() + make_interval(secs => delay)
    WHERE job_id = job
$$;
REVOKE ALL ON FUNCTION prolong_name_wait(job uuid, delay double precision) FROM PUBLIC;
GRANT ALL ON FUNCTION prolong_name_wait TO waybill_worker;

-- Removes or counts one chunk that rows_to_purge has named. Null if its batch must stay after all.
CREATE FUNCTION public.purge_rows(named bigint, chunk integer, is_dry_run boolean) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    removed bigint;
BEGIN
    IF is_dry_run THEN
        RETURN (SELECT count(*) FROM row_entries WHERE batch_id = named AND position >> 14 = chunk);
    END IF;
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    IF NOT (SELECT may_purge_rows(batch) FROM row_batches AS batch WHERE id = named) THEN
        RETURN NULL;
    END IF;
    PERFORM review_row_batch(id, true) FROM row_batches WHERE id = named AND is_open;
    DELETE FROM row_entries WHERE batch_id = named AND position >> 14 = chunk;
    GET DIAGNOSTICS removed = ROW_COUNT;
    DELETE FROM row_labels WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    DELETE FROM row_amounts WHERE batch_id = named AND position >= chunk << 14 AND position < (chunk + 1) << 14;
    UPDATE row_records AS known SET purged_until = greatest(purged_until, batch.began_at)
    FROM row_batches AS batch WHERE batch.id = named AND known.id = batch.record_id;
    RETURN removed;
END $$;
REVOKE ALL ON FUNCTION purge_rows(named bigint, chunk integer, is_dry_run boolean) FROM PUBLIC;

-- Makes a version the one in force, and writes what changed to the audit. It returns that text and the schedules that
-- were removed.
CREATE FUNCTION public.put_version_in_force(own_host text, own_directory text, occasion text, version jsonb, OUT changes text, OUT removed text[]) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own destination_versions := add_version(version);
    former destination_versions;
    -- The files changed under this host, or since the last process that read its directory.
    is_edit boolean := occasion = 'edit' OR (occasion = 'start' AND EXISTS (
        SELECT FROM served_versions WHERE destination_id = own.destination_id AND directory = own_directory AND digest <> own.digest));
BEGIN
    removed := '{}';
    IF own.in_force_since IS NOT NULL THEN
        PERFORM follow_receiver(own, own);
        RETURN;
    END IF;
    UPDATE destination_versions SET in_force_since = NULL
    WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL RETURNING * INTO former;
    -- An older version that only fills in for absent hosts stays older, so that they take over again when they return.
    UPDATE destination_versions
    SET in_force_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = own.destination_id AND digest = own.digest;
    PERFORM follow_receiver(own, former);

    -- The row in destinations keeps the highest revision, so its trigger does not see the schedules of a lower one.
    PERFORM follow_schedules(own.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not come back merely because that version's hosts are away. Other
    -- schedules may have exported its rows since, so it waits for a person, as it does after a restore.
    UPDATE schedules SET known_system = 0
    WHERE destination_id = own.destination_id AND returned_at = transaction_timestamp()
      AND (SELECT chosen_at FROM destination_versions WHERE destination_id = own.destination_id AND digest = own.digest) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = own.destination_id AND removed_at = transaction_timestamp() ORDER BY name);

    -- Jobs and open periods from before the upgrade belong to the revision that the database had then.
    IF own.revision = (SELECT revision FROM destinations WHERE id = own.destination_id) THEN
        UPDATE scheduled_jobs SET query_digest = own.query_digest
        WHERE destination_id = own.destination_id AND query_digest IS NULL AND coalesce(revision_at_upgrade = own.revision, true);
        UPDATE open_periods SET query_digest = own.query_digest WHERE destination_id = own.destination_id AND query_digest IS NULL;
    END IF;

    IF former.digest IS NULL THEN
        PERFORM audit_version(own_host, own.destination_id, 'destination.register', describe_changes('{}', (
            SELECT jsonb_object_agg(key, value) FROM jsonb_each(own.description)
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision')));
    ELSE
        changes := coalesce(describe_changes(former.description, own.description), 'the files were rearranged');
        PERFORM audit_version(own_host, own.destination_id, 'destination.change', changes);
    END IF;
END $$;
REVOKE ALL ON FUNCTION put_version_in_force(own_host text, own_directory text, occasion text, version jsonb, OUT changes text, OUT removed text[]) FROM PUBLIC;
GRANT ALL ON FUNCTION put_version_in_force TO waybill_worker;

-- The failed checks of versions that are in force.
CREATE FUNCTION public.query_faults() RETURNS SETOF public.query_checks
    LANGUAGE sql STABLE
    AS $$
    SELECT known.* FROM public.query_checks AS known JOIN public.destination_versions USING (destination_id, digest)
    WHERE fault IS NOT NULL AND in_force_since IS NOT NULL
$$;

-- What a person must answer before a record takes rows from this source, with keys of this spelling.
CREATE FUNCTION public.question_about_source(known public.row_records, source text, spelling text) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN CASE WHEN known.sources = '{}' OR known.send = 'all' THEN NULL
                WHEN source = ANY (known.sources) THEN CASE WHEN known.key_type <> spelling AND has_sent_rows(known.id) THEN 'other_key_type' END
                WHEN has_sent_rows(known.id) OR former_record(known, source) IS NOT NULL THEN 'other_source' END;
END $$;
REVOKE ALL ON FUNCTION question_about_source(known row_records, source text, spelling text) FROM PUBLIC;
GRANT ALL ON FUNCTION question_about_source TO waybill_worker;

-- Lets answers name the jobs from before the destination had any.
CREATE FUNCTION public.quote_earlier_jobs() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF is_answered(NEW) AND NOT is_answered(OLD) THEN
        PERFORM add_earlier_quotes(NEW.id);
    END IF;
    RETURN NULL;
END $$;

-- Writes a job's quotes at cutoff 2.
CREATE FUNCTION public.quote_job(changed public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM add_quotes(changed) FROM destinations WHERE id = changed.destination_id AND is_answered(destinations);
END $$;
REVOKE ALL ON FUNCTION quote_job(changed export_jobs) FROM PUBLIC;

-- Opens a problem for each file whose owed rows do not leave by themselves.
CREATE FUNCTION public.raise_debts(of_record integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
    SELECT job.tenant_id, job.destination_id, job.delivery_key, true
    FROM row_batches AS origin JOIN export_jobs AS job ON job.id = origin.job_id
    WHERE record_id = of_record AND has_debts AND (rows_dropped > 0 OR (SELECT true FROM rows_owed_by(origin) WHERE needs_person LIMIT 1))
      -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
      AND NOT EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND closed_at IS NULL)
    ON CONFLICT DO NOTHING;
END $$;
REVOKE ALL ON FUNCTION raise_debts(of_record integer) FROM PUBLIC;

-- Opens the problem of a refusal again, once the newer version that had taken the place of a refused row has not
-- arrived.
CREATE FUNCTION public.raise_refusals(batch public.row_batches) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    refused export_jobs;
BEGIN
    FOR refused IN SELECT (job).* FROM carriers_of(batch) WHERE (SELECT result FROM job_answers WHERE job_id = (job).id) IN ('partly_accepted', 'refused') LOOP
        -- The conflict would wait for whoever changes that problem, and they may be waiting for the record.
        CONTINUE WHEN EXISTS (SELECT FROM problems WHERE tenant_id = refused.tenant_id AND delivery_key = owed_key(refused) AND closed_at IS NULL);
        INSERT INTO problems (tenant_id, destination_id, delivery_key, is_about_rows)
        SELECT refused.tenant_id, refused.destination_id, owed_key(refused), true
        FROM delivery_state(refused.tenant_id, owed_key(refused)) WHERE state IN ('rows_refused', 'contradicted') ON CONFLICT DO NOTHING;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION raise_refusals(batch row_batches) FROM PUBLIC;

-- Sets :delivered_until back to before a batch that did not arrive, and whose rows do not become debts.
CREATE FUNCTION public.reach_back_to(batch public.row_batches) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION reach_back_to(batch row_batches) FROM PUBLIC;

-- True if a new scope would begin in 1970, where it may meet forgotten rows, and no person has allowed that.
CREATE FUNCTION public.reaches_behind_purge(known public.row_records, scope bytea) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN known.purged_until IS NOT NULL AND known.send <> 'all' AND scope <> ALL (known.scopes_past_purge) AND delivered_until(known.id, scope) = 'epoch';
END $$;
REVOKE ALL ON FUNCTION reaches_behind_purge(known row_records, scope bytea) FROM PUBLIC;

-- Tells a destination's readers apart, whatever their order and their settings. It is null for what a person has
-- stated.
CREATE FUNCTION public.reader_key(reader jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE
    RETURN ((((reader ->> 'reader'::text) || ' '::text) || (reader ->> 'name'::text)) || COALESCE((' '::text || (reader ->> 'twin'::text)), ''::text));

-- A destination's readers, each with its present key first. Of those that expect an answer, the one with the longest
-- period must bring a decision, and a receipt is enough for the others.
CREATE FUNCTION public.readers_in_force(destination uuid) RETURNS TABLE(keys text[], period interval, every interval, is_silent boolean, is_alone boolean, must_decide boolean, added_at timestamp with time zone, began_at timestamp with time zone, silent_for tstzmultirange)
    LANGUAGE plpgsql STABLE ROWS 1
    AS $$
BEGIN
    RETURN QUERY
    SELECT public.reader_key(reader) || known.former_keys, make_interval(secs => (reader ->> 'period_seconds')::float8),
           make_interval(secs => (reader ->> 'every_seconds')::float8), reader ? 'accepts_by_silence', count(*) OVER () = 1,
           row_number() OVER (ORDER BY reader ? 'accepts_by_silence', reader -> 'period_seconds' DESC, place DESC) = 1, known.added_at,
           coalesce(known.added_at, (SELECT folder.began_at FROM public.answer_folders AS folder WHERE destination_id = destination), statement_timestamp()),
           coalesce(known.silent_for, '{}')
    FROM public.answer_readers_in((SELECT rules FROM public.destinations WHERE id = destination)) WITH ORDINALITY AS own (reader, place)
    LEFT JOIN public.answer_readers AS known ON known.destination_id = destination AND known.key = public.reader_key(reader);
END $$;

-- The account and folder to which a destination delivers now.
CREATE FUNCTION public.receiver_in_force(destination uuid) RETURNS text
    LANGUAGE sql STABLE
    RETURN (SELECT destination_versions.receiver FROM public.destination_versions WHERE ((destination_versions.destination_id = receiver_in_force.destination) AND (destination_versions.in_force_since IS NOT NULL)));
REVOKE ALL ON FUNCTION receiver_in_force(destination uuid) FROM PUBLIC;

-- Adds a person's statement of the file's result and its refused rows, and lets it count. The destination needs no
-- reader.
CREATE FUNCTION public.record_answer(given public.answers, of_job uuid, said text, their_reason text, refused jsonb, OUT outcome text, OUT answer uuid, OUT stranger uuid) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $_$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job AND destination_id = given.destination_id);
    written_by timestamptz := coalesce((SELECT listed_at FROM answers WHERE id = given.stands_for), clock_timestamp());
    word text := 'as recorded by ' || given.added_by;
    part bigint;
BEGIN
    IF NOT coalesce(job.delivery_authorized_at < written_by AND may_have_arrived(job), false) THEN
        outcome := 'NotSentBefore';
        RETURN;
    ELSIF refused <> '[]' THEN
        -- An answer is final, so a mistyped key must not get in.
        stranger := (SELECT digest FROM jsonb_to_recordset(refused) AS named (digest uuid)
                     EXCEPT
                     SELECT entry.key FROM rows_carried_by(job) AS one
                     JOIN row_entries AS entry ON entry.batch_id = one.batch_id AND entry.position <@ one.positions LIMIT 1);
    END IF;
    IF stranger IS NOT NULL THEN
        outcome := 'NotInFile';
        RETURN;
    END IF;
    SELECT * INTO outcome, answer FROM insert_added_answer(given, job.delivery_key);
    IF outcome <> 'Added' THEN
        RETURN;
    END IF;
    INSERT INTO answer_parts (answer_id, number, grouped_by, job_id, tied_by, decided_by, decided_because, file_result, file_code, file_reason, named_rows, refusals)
    VALUES (answer, 1, 'person', of_job, 'person', given.added_by, given.added_because, said, CASE WHEN said IS NOT NULL THEN word END,
            CASE WHEN refused = '[]' THEN their_reason END, jsonb_array_length(refused), jsonb_array_length(refused))
    RETURNING id INTO part;
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part, row_number() OVER (), false, digest, 'refused', word, words, their_reason FROM jsonb_to_recordset(refused) AS named (digest uuid, words text[]);
    UPDATE answers SET read_at = clock_timestamp(), outcome = 'read',
                       rules = jsonb_build_object('query', answered_query(of_job), 'accepts_unnamed_rows', false, 'keep_seconds', 90 * 86400)
                           || (SELECT CASE WHEN said IS NULL AND own.rules @? '$.answers.**.reads_returns' THEN jsonb '{"reads_returns": true}' ELSE '{}' END
                               FROM destinations AS own WHERE own.id = job.destination_id)
    WHERE id = answer;
    PERFORM settle_answer(answer);
    -- Otherwise only a host that fetches answers does this.
    PERFORM request_answer_looks();
END $_$;
REVOKE ALL ON FUNCTION record_answer(given answers, of_job uuid, said text, their_reason text, refused jsonb, OUT outcome text, OUT answer uuid, OUT stranger uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION record_answer TO waybill_corrector;

-- Keeps the result of a destination's balance.
CREATE FUNCTION public.record_balance(destination uuid, queries text, said text, failed boolean, batches bigint[]) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    -- Whatever the record had forgotten within this reach is an unsure debt now.
    UPDATE row_records AS known SET checked_since = reached.horizon
    FROM (SELECT record_id, max(horizon) AS horizon FROM row_batches WHERE id = ANY (batches) AND built_at IS NOT NULL GROUP BY record_id) AS reached
    WHERE known.id = reached.record_id AND reached.horizon < checked_since AND NOT failed;
    INSERT INTO row_balances AS last VALUES (destination, clock_timestamp() + interval '1 day', queries, clock_timestamp(), said, failed)
    ON CONFLICT (destination_id) DO UPDATE
    SET due_at = CASE WHEN failed THEN last.due_at ELSE excluded.due_at END, ended_at = excluded.ended_at, sentence = said, has_failed = failed;
END $$;
REVOKE ALL ON FUNCTION record_balance(destination uuid, queries text, said text, failed boolean, batches bigint[]) FROM PUBLIC;
GRANT ALL ON FUNCTION record_balance TO waybill_worker;

-- Keeps a final name's earlier users, which the update of its holder overwrites.
CREATE FUNCTION public.record_final_name_use() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO public.final_name_uses (job_id, endpoint, directory, folded_name, sha256)
    SELECT id, NEW.endpoint, NEW.directory, NEW.folded_name, expected_file_sha256 FROM public.export_jobs WHERE id = NEW.job_id
    ON CONFLICT (job_id) DO NOTHING;
    RETURN NULL;
END $$;

-- Makes these the findings on record. Each new one joins an incident of its check that is not announced yet.
CREATE FUNCTION public.record_findings(all_found jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    present findings[] := ARRAY(
        SELECT DISTINCT ON ("check", subject) ("check", subject, finding, advice, NULL)::findings
        FROM jsonb_to_recordset(all_found) AS one ("check" text, subject text, finding text, advice text));
    shrunk bigint[];
    added record;
    joined bigint;
BEGIN
    -- Such a host finds less, and would end what a newer one has just recorded.
    IF caller_is_0_3_0() AND EXISTS (
        SELECT FROM hosts WHERE 'upkeep' = ANY (roles) AND version !~ '^0\.[123]\.' AND stopped_at IS NULL
                            AND seen_at > clock_timestamp() - interval '30 seconds') THEN
        RETURN;
    END IF;
    PERFORM lock_incidents();
    WITH gone AS (
        DELETE FROM findings
        WHERE (check_name, subject) IN (SELECT check_name, subject FROM findings EXCEPT SELECT check_name, subject FROM unnest(present))
        RETURNING incident_id)
    SELECT array_agg(DISTINCT incident_id) INTO shrunk FROM gone;
    UPDATE findings AS known SET finding = changed.finding
    FROM (SELECT check_name, subject, finding FROM unnest(present) EXCEPT SELECT check_name, subject, finding FROM findings) AS changed
    WHERE (known.check_name, known.subject) = (changed.check_name, changed.subject);
    FOR added IN
        SELECT check_name, jsonb_agg(subject) AS subjects
        FROM (SELECT check_name, subject FROM unnest(present) EXCEPT SELECT check_name, subject FROM findings) AS unknown
        GROUP BY check_name
    LOOP
        -- An incident whose findings are all gone does not lend its age to a new one.
        SELECT id INTO joined FROM incidents
        WHERE tenant_id IS NULL AND cause = added.check_name AND announced IS NULL AND id IN (SELECT incident_id FROM findings);
        IF NOT FOUND THEN
            INSERT INTO incidents (cause, why) SELECT check_name, advice FROM unnest(present) WHERE check_name = added.check_name LIMIT 1
            RETURNING id INTO joined;
        END IF;
        INSERT INTO findings SELECT check_name, subject, finding, advice, joined FROM unnest(present) WHERE check_name = added.check_name
        ON CONFLICT DO NOTHING;
        -- "Ends tomorrow" that turns into "has ended" is no reason for an all-clear.
        UPDATE incidents SET successor_id = joined, announced = jsonb_set(announced, '{subjects}', (announced -> 'subjects') || added.subjects)
        WHERE (id = ANY (shrunk) OR successor_id = ANY (shrunk)) AND cause = added.check_name AND announced IS NOT NULL;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION record_findings(all_found jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION record_findings TO waybill_recovery;

-- The former record that goes on after either answer, because the change is a return to its receiver or source.
CREATE FUNCTION public.record_returned_to(known public.row_records) RETURNS integer
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN CASE wait_of_record(known) WHEN 'other_receiver' THEN former_record(known, NULL) WHEN 'other_source' THEN former_record(known, known.question_about) END;
END $$;
REVOKE ALL ON FUNCTION record_returned_to(known row_records) FROM PUBLIC;

-- Records which version a host serves, and forgets hosts that have ended. False if the destination is not registered.
CREATE FUNCTION public.record_served_version(own_host text, own_directory text, version jsonb) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own destination_versions;
BEGIN
    -- A host without a worker cannot register a destination, and may see it first.
    IF NOT EXISTS (SELECT FROM destinations WHERE id = (version ->> 'destination_id')::uuid) THEN
        RETURN false;
    END IF;
    own := add_version(version);
    INSERT INTO served_versions AS served (destination_id, host_id, digest, directory)
    VALUES (own.destination_id, own_host, own.digest, own_directory)
    ON CONFLICT (destination_id, host_id) DO UPDATE
    SET digest = excluded.digest, directory = excluded.directory, recorded_at = excluded.recorded_at
    WHERE served.digest <> excluded.digest;
    -- A worker delivers with what it serves, even if that is not in force.
    IF FOUND AND own.in_force_since IS NULL AND session_user = 'waybill_worker' THEN
        PERFORM audit_version(own_host, own.destination_id, 'destination.serve_other_version',
                              describe_changes(description, own.description))
        FROM destination_versions WHERE destination_id = own.destination_id AND in_force_since IS NOT NULL;
    END IF;
    DELETE FROM served_versions WHERE (destination_id, host_id) IN (
        SELECT destination_id, host_id FROM served_versions AS ended
        WHERE destination_id = own.destination_id AND host_id <> own_host AND NOT is_still_served(ended)
          AND (directory = own_directory
               OR coalesce((SELECT seen_at FROM hosts WHERE id = host_id), recorded_at) < clock_timestamp() - interval '1 day')
        FOR UPDATE SKIP LOCKED);
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION record_served_version(own_host text, own_directory text, version jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

-- Puts the forgotten deliveries on record, ends the hold if nothing speaks against that, and describes both. A caller
-- who only wants the plan rolls back. listings has the files in the partners' folders.
CREATE FUNCTION public.recover_from_journals(listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $_$
DECLARE
    accepted timestamptz := last_acceptance();
    backup timestamptz;
    obstacles jsonb;
    were_open uuid[] := ARRAY(SELECT id FROM export_jobs WHERE status IN ('Queued', 'Running', 'Delivering'));
    plan jsonb;
BEGIN
    PERFORM lock_for_recovery();
    IF NOT installation_is_held() THEN
        RETURN NULL;
    END IF;
    backup := end_of_backup();
    plan := jsonb_build_object('known_until', backup, 'hosts', ARRAY(SELECT one FROM journals_since(backup) AS one ORDER BY place, state),
                               'unjournaled', ARRAY(SELECT unjournaled_publishes() ORDER BY 1));
    obstacles := return_deliveries();
    plan := plan || return_requests(person);
    WITH listed AS (SELECT * FROM jsonb_to_recordset(listings) AS file (destination uuid, name text, modified float8)),
    journaled AS (SELECT * FROM journaled_deliveries() WITH ORDINALITY),
    -- A server's clock may be wrong, so its files are also compared with the last one that the backup knows.
    dated AS (
        SELECT listed.*, max(modified) FILTER (WHERE job.id IS NOT NULL) OVER (PARTITION BY destination) AS last_known
        FROM listed LEFT JOIN export_jobs AS job
            ON (destination_id, expected_file_name) = (destination, name) AND publish_intended_at BETWEEN accepted AND backup),
    ours AS NOT MATERIALIZED (SELECT expected_file_name AS name FROM export_jobs UNION ALL SELECT file FROM journaled)
    SELECT plan || jsonb_build_object(
        'deliveries', ARRAY(
            SELECT jsonb_build_object(
                'job', line.job_id, 'tenant', tenant, 'destination_name', coalesce((SELECT name FROM destinations WHERE id = destination), destination::text),
                'delivery_key', key, 'file', file, 'serial', serial, 'rows', content #> '{own,job,row_count}', 'published_at', fenced_at,
                'status', (SELECT status FROM export_jobs WHERE id = line.job_id AND line.is_returned), 'obstacle', obstacles ->> attempt::text,
                'is_in_folder', (destination, file) IN (SELECT destination, name FROM listed))
            FROM journaled JOIN journal_lines AS line ON attempt_id = attempt AND part = 'publish' ORDER BY ordinality),
        'unknown_files', ARRAY(
            SELECT format('%s at %s', name, (SELECT name FROM destinations WHERE id = destination)) FROM dated AS listed
            WHERE (modified >= floor(extract(epoch FROM backup)) OR modified > last_known) AND NOT EXISTS (SELECT FROM ours WHERE name = listed.name)
              -- A trigger or an acknowledgment often adds an ending to the file's name.
              AND NOT EXISTS (SELECT FROM ours WHERE name = regexp_replace(listed.name, '\.[^.]*$', '')) ORDER BY 1),
        'ended_jobs', ARRAY(SELECT id FROM export_jobs WHERE id = ANY (were_open) AND status NOT IN ('Queued', 'Running', 'Delivering') ORDER BY id),
        'open_periods', (SELECT count(*) FROM open_periods WHERE closed_at IS NULL))
    INTO plan;
    IF has_all_hosts AND obstacles = '{}' AND plan -> 'unjournaled' = '[]' AND (ignores_files OR plan -> 'unknown_files' = '[]')
       AND plan @? '$.hosts[*] ? (@.state == "read")' AND NOT plan @? '$.hosts[*] ? (@.state != "read" && @.state != "stopped_before")' THEN
        RETURN plan || jsonb_build_object('ends_hold', true, 'awaits_answers', end_hold_by_journals(person, reason));
    END IF;
    RETURN plan || '{"ends_hold": false, "awaits_answers": []}';
END $_$;
REVOKE ALL ON FUNCTION recover_from_journals(listings jsonb, has_all_hosts boolean, ignores_files boolean, person text, reason text) FROM PUBLIC;
GRANT ALL ON FUNCTION recover_from_journals TO waybill_corrector;

-- The word that the builder has reported for a job's file, such as a message id. A kept file has it before it leaves.
CREATE FUNCTION public.reference_of(job public.export_jobs) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT reference FROM public.file_references
            WHERE destination_id = job.destination_id
              AND sha256 = coalesce(job.expected_file_sha256,
                                    (SELECT sha256 FROM public.kept_files JOIN public.uploads ON uploads.id = upload_id WHERE job_id = job.id)));
END $$;

-- The refused rows of a job, without returns that are written off. A row has no record if the job's file has no such
-- key, and is not current once it was released or has left again.
CREATE FUNCTION public.refused_rows_on_record(of_job uuid) RETURNS TABLE(row_digest uuid, record_id integer, is_disputed boolean, is_current boolean)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    WITH carried AS MATERIALIZED (
        SELECT batch.id, batch.record_id, one.positions,
               ARRAY(SELECT (other.job).id FROM carriers_of(batch) AS other WHERE (other.job).id <> of_job AND other.positions && one.positions) AS others
        FROM export_jobs AS job, rows_carried_by(job) AS one, row_batches AS batch WHERE job.id = of_job AND batch.id = one.batch_id)
    SELECT verdict.row_digest, entry.record_id,
           -- A partner may refuse the rows of a resend just because they have accepted them before.
           verdict.is_disputed OR EXISTS (SELECT FROM unnest(entry.others) AS other WHERE (verdict_of_row(other, verdict.row_digest)).result = 'accepted'),
           entry.is_current
    FROM row_verdicts(of_job) AS verdict
    LEFT JOIN LATERAL (SELECT carried.record_id, carried.others, one.is_current
                       FROM entries_of_row(verdict.row_digest) AS one JOIN carried ON carried.id = one.batch_id AND one.position <@ carried.positions
                       LIMIT 1) AS entry ON true
    WHERE verdict.result = 'refused' AND NOT verdict.is_group
      AND (entry.is_current IS FALSE OR is_refused_in((SELECT written_off_parts(of_job)), verdict.row_digest) IS NOT TRUE);
END $$;
REVOKE ALL ON FUNCTION refused_rows_on_record(of_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION refused_rows_on_record TO waybill_api;

-- Lets exactly the rows leave again that the partner has refused of this job. Without a person, it only counts.
CREATE FUNCTION public.release_refused_rows(tenant uuid, of_job uuid, person text, why text, OUT outcome text, OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = of_job);
    standing job_answers;
BEGIN
    -- No build takes a row, and no answer changes one, between the choice of the rows and their release.
    PERFORM FROM row_records WHERE destination_id = job.destination_id ORDER BY id FOR NO KEY UPDATE;
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO standing FROM job_answers WHERE job_id = job.id;
    SELECT count(*) FILTER (WHERE is_current AND NOT is_disputed), count(*) FILTER (WHERE NOT is_current),
           count(*) FILTER (WHERE is_current AND is_disputed), count(*) FILTER (WHERE is_current IS NULL)
    INTO released, released_before, disputed, not_on_record FROM refused_rows_on_record(job.id);
    outcome := CASE WHEN standing.result = 'refused' THEN 'WhollyRefused' WHEN standing.is_disputed THEN 'Disputed'
                    WHEN EXISTS (SELECT FROM refused_rows_on_record(job.id) WHERE NOT withholds_rows(record_id)) THEN 'SendsAll'
                    WHEN released = 0 THEN 'NothingToRelease' WHEN job.status <> 'Completed' THEN 'NotCompleted'
                    -- The rows may have been released, and have left again, in the lost time.
                    WHEN was_lost_since(job.publish_intended_at) THEN 'BeforeLoss' ELSE 'Released' END;
    IF outcome <> 'Released' THEN
        released := 0;
    ELSIF person IS NOT NULL THEN
        PERFORM release_rows(record_id, digests, person, why)
        FROM (SELECT record_id, array_agg(row_digest) AS digests FROM refused_rows_on_record(job.id) WHERE is_current AND NOT is_disputed GROUP BY record_id) AS one;
    END IF;
END $$;
REVOKE ALL ON FUNCTION release_refused_rows(tenant uuid, of_job uuid, person text, why text, OUT outcome text, OUT released bigint, OUT released_before bigint, OUT disputed bigint, OUT not_on_record bigint) FROM PUBLIC;
GRANT ALL ON FUNCTION release_refused_rows TO waybill_api;

-- Lets rows leave again, by a person's decision, and returns how many had been withheld.
CREATE FUNCTION public.release_rows(of_record integer, keys uuid[], person text, why text) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    release bigint;
    holders bigint[];
    released integer;
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, counts_debts)
    SELECT id, 'release', person, why, send, clock_timestamp(), false, true FROM row_records WHERE id = of_record RETURNING id INTO release;
    -- A debt whose row has arrived is over. The release begins a new one.
    DELETE FROM row_debts AS debt USING paying_batches(of_record) WHERE key = ANY (keys) AND carried_by + 0 = payer AND debt.position <@ arrived;
    PERFORM make_due(keys);
    PERFORM CASE WHEN withholds_rows(of_record) THEN owe_again(batch, latest.owed, latest.digests) ELSE reach_back_to(batch) END
    FROM (SELECT batch_id, array_agg(key) AS owed, array_agg(digest) AS digests
          FROM unnest(keys) AS one, LATERAL (SELECT * FROM holders_of_row(one) ORDER BY batch_id DESC LIMIT 1) AS holder GROUP BY batch_id) AS latest
    JOIN row_batches AS batch ON batch.id = latest.batch_id;
    WITH freed AS (
        UPDATE row_entries AS entry SET released_by = release, is_current = false
        WHERE ctid = ANY (ARRAY(SELECT found.ctid FROM unnest(keys) AS one, LATERAL (
                  SELECT ctid FROM row_entries WHERE key = one AND is_current
                  UNION ALL SELECT ctid FROM row_entries WHERE key = one AND NOT is_current OFFSET 0) AS found))
          AND released_by IS NULL AND position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id)
        RETURNING key, batch_id)
    SELECT array_agg(DISTINCT batch_id), count(DISTINCT key) INTO holders, released FROM freed;
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    -- A build that is under way may have withheld these rows already, and must not call them missing.
    UPDATE row_debts SET seen_by = release, carried_by = NULL, position = NULL WHERE key = ANY (keys);
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
REVOKE ALL ON FUNCTION release_rows(of_record integer, keys uuid[], person text, why text) FROM PUBLIC;
GRANT ALL ON FUNCTION release_rows TO waybill_api;

-- Lets later jobs pass a key that has ended without being delivered.
CREATE FUNCTION public.release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = job) FOR UPDATE;
    released := EXISTS (SELECT FROM export_jobs AS holder
                        WHERE id = turn_holder(turn.destination_id) AND coalesce(replaces_job_id, id) = turn.original_job_id
                          AND status NOT IN ('Queued', 'Running', 'Delivering') AND NOT job_is_held(holder));
    number := turn.serial;
    given_back := CASE WHEN released THEN give_back_serial(turn) ELSE false END;
    IF released THEN
        UPDATE turns SET released_by = who, serial = CASE WHEN NOT given_back THEN serial END WHERE original_job_id = turn.original_job_id;
        -- The next job's name has the same number in it.
        DELETE FROM final_names
        WHERE given_back AND NOT reused AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(turn.destination_id);
    END IF;
END $$;
REVOKE ALL ON FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION release_turn TO waybill_api;

-- Gives up the kept files of a delivery before their time, with its uploaded file. The next sweep erases their content.
CREATE FUNCTION public.remove_kept_files(named uuid) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    original export_jobs := (SELECT one FROM export_jobs AS one WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = named));
    -- A resend shares the files of the first delivery, and only that one knows the uploaded file.
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    jobs uuid[] := ARRAY(SELECT id FROM export_jobs WHERE member_of = original.id
                         UNION SELECT id FROM export_jobs WHERE tenant_id = original.tenant_id AND delivery_key IN (original.delivery_key, first.delivery_key));
    stored uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    stored := ARRAY(SELECT id FROM uploads WHERE removed_at IS NULL AND id IN (
                        SELECT unnest(ARRAY[upload_id, clear_upload_id, rows_upload_id,
                                            (SELECT upload_id FROM deliveries WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key)])
                        FROM kept_files WHERE job_id = ANY (jobs))
                    ORDER BY id FOR UPDATE);
    IF cardinality(stored) = 0 THEN
        RETURN 'NotKept';
    ELSIF installation_is_held() THEN
        RETURN 'Held';
    ELSIF EXISTS (SELECT FROM kept_files AS kept WHERE (upload_id = ANY (stored) OR job_id = ANY (jobs)) AND kept_file_is_needed(kept)) THEN
        RETURN 'StillNeeded';
    END IF;
    UPDATE uploads SET removed_at = clock_timestamp(), review_at = clock_timestamp() WHERE id = ANY (stored);
    RETURN 'Removed';
END $$;
REVOKE ALL ON FUNCTION remove_kept_files(named uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION remove_kept_files TO waybill_api;

-- Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived count
-- again at once.
CREATE FUNCTION public.reopen_rows(tenant uuid, destination uuid, of_key text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = destination ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false) FROM export_jobs AS job, rows_carried_by(job) WHERE job.tenant_id = tenant AND job.delivery_key = of_key;
    END IF;
END $$;
REVOKE ALL ON FUNCTION reopen_rows(tenant uuid, destination uuid, of_key text) FROM PUBLIC;

-- An unreadable answer needs a person until what stands for it has been read.
CREATE FUNCTION public.replace_unreadable_answer() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM dismiss_replaced_answers(NEW);
    RETURN NULL;
END $$;

-- Makes a look due for each job whose result has changed, so that the reconciler weighs it.
CREATE FUNCTION public.request_answer_looks() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    WITH ended AS (
        SELECT job.id, job.attempt_id, job.purged_at FROM job_answers JOIN export_jobs AS job ON job.id = job_id
        WHERE needs_look AND job.status <> 'Delivering' LIMIT 1000 FOR UPDATE OF job_answers SKIP LOCKED),
    requested AS (
        INSERT INTO looks AS look (job_id, attempt_id, purpose, next_at, until)
        SELECT id, attempt_id, 'acknowledgment', clock_timestamp(), clock_timestamp() FROM ended WHERE purged_at IS NULL
        ON CONFLICT (job_id, attempt_id) DO UPDATE
        SET purpose = CASE WHEN look.ended_at IS NULL THEN look.purpose ELSE excluded.purpose END,
            until = CASE WHEN look.ended_at IS NULL THEN look.until ELSE excluded.until END,
            next_at = least(look.next_at, excluded.next_at), ended_at = NULL
        -- A look that is under way may have read the standing before it changed.
        WHERE look.token IS NULL OR look.expires_at < clock_timestamp()
        RETURNING job_id)
    UPDATE job_answers SET needs_look = false
    WHERE job_id IN (SELECT job_id FROM requested UNION ALL SELECT id FROM ended WHERE purged_at IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION request_answer_looks() FROM PUBLIC;
GRANT ALL ON FUNCTION request_answer_looks TO waybill_worker;

-- Makes a round due, in which unreadable answers are read again. False if the destination has no reader.
CREATE FUNCTION public.request_answers(tenant uuid, destination uuid) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    INSERT INTO answer_folders (destination_id, requested_at)
    SELECT id, clock_timestamp() FROM destinations WHERE tenant_id = tenant AND id = destination AND rules ? 'answers'
    ON CONFLICT (destination_id) DO UPDATE SET requested_at = excluded.requested_at;
    RETURN FOUND;
END $$;
REVOKE ALL ON FUNCTION request_answers(tenant uuid, destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION request_answers TO waybill_api;

-- Names an entry of the audit in every journal. Its id alone is given out again after a restore.
CREATE FUNCTION public.request_line_id(entry bigint, recorded timestamp with time zone) RETURNS uuid
    LANGUAGE sql IMMUTABLE
    RETURN (encode((int8send(entry) || timestamptz_send(recorded)), 'hex'::text))::uuid;

-- Turns the findings of a tied part that name labels into findings about the rows with those labels. It can be
-- repeated.
CREATE FUNCTION public.resolve_labels(part public.answer_parts) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = part.job_id);
    last_number integer;
BEGIN
    IF NOT EXISTS (SELECT FROM rows_carried_by(job) AS carried WHERE (SELECT true FROM row_labels WHERE batch_id = carried.batch_id LIMIT 1)) THEN
        RETURN;
    END IF;
    -- A notice about the whole file has a number too.
    last_number := greatest((SELECT max(number) FROM answer_rows WHERE part_id = part.id), (SELECT max(number) FROM answer_notices WHERE part_id = part.id));
    WITH label AS (
        SELECT array_agg(said ORDER BY (said).number) FILTER (WHERE keys IS NULL) AS findings, max(keys) AS keys
        FROM (SELECT digest, keys, NULL::answer_rows AS said FROM labeled_rows(job, part.id)
              UNION ALL
              SELECT row_digest, NULL, said FROM answer_rows AS said WHERE part_id = part.id) AS half
        GROUP BY digest HAVING count(keys) > 0),
    -- A finding keeps its number for the first of its rows. Of several with the same label and result, one is repeated for the others.
    finding AS MATERIALIZED (
        SELECT said.*, key, CASE WHEN place = 1 THEN number ELSE last_number + row_number() OVER () END AS new_number
        FROM label, LATERAL (SELECT *, row_number() OVER (PARTITION BY result, code ORDER BY number) AS nth FROM unnest(findings)) AS said,
             unnest(CASE nth WHEN 1 THEN keys ELSE keys[1:1] END) WITH ORDINALITY AS one (key, place)),
    noticed AS (
        INSERT INTO answer_notices (part_id, number, code, reason)
        SELECT part.id, new_number, notice.code, notice.reason
        FROM finding, LATERAL (SELECT * FROM answer_notices WHERE part_id = part.id AND number = finding.number LIMIT 1) AS notice
        WHERE new_number <> finding.number)
    INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
    SELECT part.id, new_number, false, key, result, code, words, reason FROM finding
    ON CONFLICT (part_id, number) DO UPDATE SET is_group = false, row_digest = excluded.row_digest;
    UPDATE answer_parts SET (named_rows, refusals) = (SELECT count(*), count(*) FILTER (WHERE result = 'refused') FROM answer_rows WHERE part_id = part.id)
    WHERE id = part.id AND FOUND;
END $$;
REVOKE ALL ON FUNCTION resolve_labels(part answer_parts) FROM PUBLIC;

-- The name of the answer that a route gives about a job. Its first part chooses the reader.
CREATE FUNCTION public.result_name(job public.export_jobs, route text) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN route || '/' || replace(job.delivery_key, '/', '-') || '-' || right(job.id::text, 12);
END $$;
REVOKE ALL ON FUNCTION result_name(job export_jobs, route text) FROM PUBLIC;

-- Retires a destination, and records and returns what is still owed. Its schedules keep their positions.
CREATE FUNCTION public.retire_destination(destination uuid, person text, reason text) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    tenant uuid;
    definitions jsonb;
    owed jsonb;
BEGIN
    -- The scheduler and the registrar lock this row too. A job that another request creates at this very moment waits, and is a concern.
    SELECT tenant_id INTO STRICT tenant FROM destinations WHERE id = destination FOR UPDATE;
    IF NOT is_retired(destination) THEN
        UPDATE destinations SET enabled = false WHERE id = destination;
        definitions := (SELECT jsonb_agg(definition) FROM schedules WHERE destination_id = destination);
        PERFORM follow_schedules(destination, '[]');
        WITH ended AS (UPDATE removed_schedules SET closed = true WHERE destination_id = destination AND NOT closed RETURNING chain),
             unexpected AS (DELETE FROM expected_files WHERE destination_id = destination RETURNING definition)
        INSERT INTO retirements (destination_id, chains, schedules, expected) VALUES (destination, ARRAY(TABLE ended), definitions, (TABLE unexpected));
    END IF;
    owed := still_owed(destination);
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    VALUES (tenant, person, 'retire_destination', destination::text, jsonb_build_object('reason', reason, 'owed', owed));
    RETURN owed;
END $$;
REVOKE ALL ON FUNCTION retire_destination(destination uuid, person text, reason text) FROM PUBLIC;
GRANT ALL ON FUNCTION retire_destination TO waybill_api;

-- Dismisses an unreadable answer that the caller has found to be the beginning of a later one.
CREATE FUNCTION public.retire_incomplete_answer(incomplete uuid, whole uuid) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT dismiss_answer(earlier.tenant_id, earlier.id, 'Waybill', 'The partner was still writing it, and the whole file has been read since.')
    FROM answers AS earlier JOIN answers AS later USING (destination_id, name)
    WHERE earlier.id = incomplete AND earlier.outcome = 'unreadable' AND later.id = whole AND later.outcome <> 'unreadable'
$$;
REVOKE ALL ON FUNCTION retire_incomplete_answer(incomplete uuid, whole uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION retire_incomplete_answer TO waybill_worker;

-- Marks and returns the uploads that nothing can need any more.
CREATE FUNCTION public.retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF public.uploads
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(SELECT id FROM uploads
                 WHERE review_at <= statement_timestamp() AND (with_bucket OR NOT in_bucket) AND NOT (SELECT installation_is_held())
                 ORDER BY review_at LIMIT 1000 FOR UPDATE SKIP LOCKED);
    UPDATE uploads
    SET review_at = coalesce(CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep, '1 hour')),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (SELECT upload, least(
              CASE WHEN upload_is_needed(upload, keep) THEN clock_timestamp() + least(keep, '1 hour') END,
              (SELECT until FROM kept_until(upload) AS until WHERE until > clock_timestamp()),
              -- Most deliveries settle soon, so a young file is reviewed often.
              (SELECT clock_timestamp() + least(clock_timestamp() - max(built_at), '1 hour') FROM kept_files AS kept
               WHERE upload IN (upload_id, clear_upload_id, rows_upload_id) AND kept_file_is_needed(kept) HAVING count(*) > 0)) AS at
          FROM unnest(due) AS upload) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
REVOKE ALL ON FUNCTION retire_uploads(keep interval, with_bucket boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION retire_uploads TO waybill_recovery;

-- What retired destinations still owe, and what would otherwise wait in silence.
CREATE FUNCTION public.retirement_concerns() RETURNS TABLE(destination uuid, subject text, why text)
    LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 10
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY
    SELECT id, concern.subject, concern.why
    FROM retirements JOIN destinations AS retired ON id = destination_id, LATERAL (VALUES
        ('queued jobs', 'they wait until they are given up, or the partner is resumed',
         EXISTS (SELECT FROM export_jobs WHERE destination_id = retired.id AND status = 'Queued')),
        ('owed rows', 'no next file will take them', EXISTS (SELECT FROM owed_at(retired.id))),
        ('open periods', 'their runs got no job', EXISTS (SELECT FROM open_periods WHERE destination_id = retired.id AND closed_at IS NULL)),
        ('awaited answers', 'a refusal would go unseen, because ' || coalesce(attention_why, 'no running host has the bundle'),
         (attention_since IS NOT NULL OR NOT EXISTS (SELECT FROM served_versions AS served WHERE destination_id = retired.id AND is_still_served(served)))
         AND (awaited_answers(retired.id)).files > 0)) AS concern (subject, why, applies)
    WHERE applies;
END $$;
REVOKE ALL ON FUNCTION retirement_concerns() FROM PUBLIC;
GRANT ALL ON FUNCTION retirement_concerns TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Puts one of journal_batches on record. It returns the id of the record, unless that record still lacks something.
CREATE FUNCTION public.return_batch(job public.export_jobs, written jsonb) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
    was row_records := jsonb_populate_record(NULL::row_records, written -> 'record');
    taken row_batches := jsonb_populate_record(NULL::row_batches, written -> 'batch');
    parts text[] := ARRAY(SELECT jsonb_array_elements_text(written -> 'parts'));
    known row_records;
    own row_batches;
    keys uuid[];
BEGIN
    -- A record that is newer than the backup was made again, with another secret.
    SELECT * INTO known FROM row_records AS one
    WHERE destination_id = job.destination_id
      AND (secret = was.secret OR ((query, row_key) = (was.query, was.row_key) AND NOT EXISTS (SELECT FROM row_batches WHERE record_id = one.id)))
    ORDER BY secret = was.secret DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    UPDATE row_records
    SET (secret, receiver, sources, key_type, checked_since, scopes_past_purge, lacks_earlier_files, question)
      = (was.secret, was.receiver, was.sources, was.key_type, greatest(was.checked_since, CASE WHEN secret = was.secret THEN checked_since END),
         was.scopes_past_purge, was.lacks_earlier_files, CASE WHEN question = 'takeover' THEN question END)
    WHERE id = known.id;
    SELECT * INTO own FROM row_batches WHERE job_id = taken.job_id AND attempt_id = taken.attempt_id AND record_id = known.id AND began_at = taken.began_at;
    IF NOT FOUND THEN
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, send, began_at, scope_digest, since, counts_debts, period_end, max_rows)
        VALUES (known.id, 'file', taken.job_id, taken.attempt_id, taken.send, taken.began_at, taken.scope_digest, taken.since, taken.counts_debts,
                taken.period_end, taken.max_rows)
        RETURNING * INTO own;
    END IF;
    IF own.built_at IS NULL THEN
        -- The backup may have caught the build halfway.
        WITH begun AS (DELETE FROM row_entries WHERE batch_id = own.id RETURNING key) SELECT array_agg(key) INTO keys FROM begun;
        DELETE FROM row_amounts WHERE batch_id = own.id;
        PERFORM choose_current(keys), follow_debts(known.id, keys);
        -- Without covers_until, the next query reaches back to the backup. So it finds the rows of lost files that never left.
        UPDATE row_batches
        SET (covers_until, built_at, rows_read, rows_taken, rows_deferred, rows_left, rows_dropped, has_debts, source_time, is_whole)
          = (NULL, taken.built_at, taken.rows_read, taken.rows_taken, taken.rows_deferred, taken.rows_left, taken.rows_dropped,
             has_debts OR taken.rows_dropped > 0, taken.source_time, taken.is_whole)
        WHERE id = own.id RETURNING * INTO own;
        PERFORM add_debts(own, array_agg((debt ->> 0)::uuid), array_agg((debt ->> 1)::bigint), 'due') FROM jsonb_array_elements(written -> 'debts') AS debt;
    END IF;
    INSERT INTO row_files SELECT upload_id, own.id, positions FROM jsonb_populate_recordset(NULL::row_files, written -> 'files')
    WHERE EXISTS (SELECT FROM uploads WHERE id = upload_id) ON CONFLICT DO NOTHING;
    PERFORM return_entries(own, content) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts);
    RETURN CASE WHEN cardinality(parts) = (SELECT count(*) FROM journal_lines WHERE attempt_id = job.attempt_id AND part = ANY (parts))
                 -- No journal has the rows that a person has skipped or written off.
                 AND (written ->> 'last_skip' IS NULL OR EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND built_at >= (written ->> 'last_skip')::timestamptz))
                 -- If a journal comes late, an older version of a row has just taken the place of a newer one.
                 AND NOT (own.send = 'changes' AND EXISTS (
                      SELECT FROM row_batches WHERE record_id = known.id AND coalesce(built_at, 'infinity') > job.publish_intended_at
                                                AND began_at > job.publish_intended_at AND kind = 'file'))
                THEN known.id END;
END $$;
REVOKE ALL ON FUNCTION return_batch(job export_jobs, written jsonb) FROM PUBLIC;

-- Puts the publishes that were handed in on record, and says for each attempt that stays out why it does.
CREATE FUNCTION public.return_deliveries() RETURNS jsonb
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    line journal_lines;
    original uuid;
    obstacles jsonb := '{}';
BEGIN
    -- No other session sees the triggers turned off. The constraints stay in force.
    ALTER TABLE export_jobs DISABLE TRIGGER USER;
    ALTER TABLE export_attempt_events DISABLE TRIGGER USER;
    ALTER TABLE final_names DISABLE TRIGGER USER;
    FOR line IN SELECT * FROM journal_lines WHERE part = 'publish' AND NOT is_returned AND fenced_at > last_acceptance() ORDER BY fenced_at LOOP
        BEGIN
            PERFORM return_delivery(line);
        EXCEPTION
            WHEN SQLSTATE 'WB030' THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, SQLERRM);
            WHEN unique_violation OR foreign_key_violation THEN
                obstacles := obstacles || jsonb_build_object(line.attempt_id, format('it does not fit the other jobs of its delivery (%s)', SQLERRM));
        END;
    END LOOP;
    PERFORM return_ended_runs(), return_refusing_answers();
    -- The last turn must be that of the last publish, in whichever order the journals came.
    FOR original IN
        SELECT coalesce(member_of, replaces_job_id, id) FROM journal_lines JOIN export_jobs ON id = job_id
        WHERE is_returned AND fenced_at > last_acceptance() GROUP BY 1 ORDER BY min(fenced_at)
    LOOP
        PERFORM return_rest_of_set(original) WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = original);
        UPDATE turns SET position = DEFAULT WHERE original_job_id = original AND NOT EXISTS (
            SELECT FROM export_jobs AS job WHERE id = original AND publish_intended_at IS NOT NULL
              AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = job.attempt_id));
    END LOOP;
    SET CONSTRAINTS ALL IMMEDIATE;
    ALTER TABLE export_jobs ENABLE TRIGGER USER;
    ALTER TABLE export_attempt_events ENABLE TRIGGER USER;
    ALTER TABLE final_names ENABLE TRIGGER USER;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN obstacles;
END $$;
REVOKE ALL ON FUNCTION return_deliveries() FROM PUBLIC;

-- Puts one publish of a journal on record, with the outcome that its host concluded, if the journal has that.
CREATE FUNCTION public.return_delivery(line public.journal_lines) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    entry jsonb := line.content;
    outcome jsonb := (SELECT content FROM journal_lines WHERE attempt_id = line.attempt_id AND part = 'outcome');
    first export_jobs := jsonb_populate_record(NULL::export_jobs, coalesce(entry #> '{relatives,0,job}', entry #> '{own,job}'));
    repeated export_jobs;
    own export_jobs;
BEGIN
    IF NOT EXISTS (SELECT FROM destinations WHERE id = first.destination_id) THEN
        RAISE EXCEPTION 'its destination is newer than the backup; start a host that serves it' USING ERRCODE = 'WB030';
    END IF;
    -- A program may have repeated its request during the hold. The delivery then returns under the id that the program has now.
    SELECT * INTO repeated FROM export_jobs
    WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key AND replaces_job_id IS NULL AND id <> first.id;
    IF FOUND THEN
        IF (repeated.destination_id, repeated.scope) <> (first.destination_id, first.scope) AND first.version = 1
           OR (repeated.attempt_count > 0 AND repeated.created_at <> first.created_at)
           OR EXISTS (SELECT FROM deliveries JOIN uploads ON id = upload_id
                      WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
                        AND NOT coalesce(entry #> '{own,uploads}', '[]') @> jsonb_build_array(jsonb_build_object('sha256', sha256))) THEN
            RAISE EXCEPTION 'another job has got its key since the restore' USING ERRCODE = 'WB030';
        END IF;
        entry := replace(entry::text, first.id::text, repeated.id::text)::jsonb;
    END IF;
    SELECT job.* INTO repeated
    FROM jsonb_populate_recordset(NULL::idempotency_keys, coalesce(entry #> '{relatives,0,requests}', entry #> '{own,requests}')) AS lost
    JOIN idempotency_keys AS again USING (tenant_id, key) JOIN export_jobs AS job ON job.id = (again.answer ->> 'job')::uuid
    WHERE job.delivery_key <> first.delivery_key AND job.status = 'Queued';
    IF FOUND THEN
        RAISE EXCEPTION 'its request was repeated since the restore; settle the job % as delivered, and repeat this', repeated.id USING ERRCODE = 'WB030';
    END IF;
    own := jsonb_populate_record(NULL::export_jobs, (entry #> '{own,job}') || coalesce(outcome, '{}'));
    own.publish_intended_at := line.fenced_at;
    IF own.member_of IS NOT NULL AND own.delivery_key NOT LIKE '%/1' AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = own.member_of) THEN
        RAISE EXCEPTION 'no journal has the first file of its set' USING ERRCODE = 'WB030';
    END IF;
    PERFORM return_job(relative) FROM jsonb_array_elements(entry -> 'relatives') AS relative;
    PERFORM return_job((entry -> 'own') || jsonb_build_object('job', own, 'events',
        (entry #> '{own,events}')
        || jsonb_build_object('kind', 'PublishIntended', 'worker_id', own.claimed_by, 'detail', entry -> 'fence', 'recorded_at', line.fenced_at)
        || coalesce(outcome -> 'events', '[]')));
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT own.id, own.attempt_id, 'acknowledgment', clock_timestamp(), (outcome ->> 'looks_until')::timestamptz
    WHERE outcome ->> 'looks_until' IS NOT NULL ON CONFLICT DO NOTHING;
    UPDATE journal_lines SET is_returned = true, job_id = own.id, lacks_rows = NOT return_rows(own, entry -> 'batches')
    WHERE attempt_id = line.attempt_id AND part = 'publish';
END $$;
REVOKE ALL ON FUNCTION return_delivery(line journal_lines) FROM PUBLIC;

-- Puts the scheduled jobs on record that a person has ended in the lost time. Their schedules would otherwise create
-- them again.
CREATE FUNCTION public.return_ended_runs() RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM return_job(run)
    FROM (SELECT DISTINCT ON (job.occurrence, job.id) run
          FROM journal_lines, jsonb_extract_path(content, 'run') AS run, jsonb_populate_record(NULL::export_jobs, run -> 'job') AS job
          WHERE part = 'request' AND job.created_at > last_acceptance() AND job.status IN ('Canceled', 'Stopped', 'Failed', 'Rejected')
            AND job.publish_intended_at IS NULL AND job.destination_id IN (SELECT id FROM destinations)
            AND NOT EXISTS (SELECT FROM deliveries WHERE (tenant_id, delivery_key) = (job.tenant_id, job.delivery_key))
          ORDER BY job.occurrence, job.id) AS ended;
END $$;
REVOKE ALL ON FUNCTION return_ended_runs() FROM PUBLIC;

-- Gives a batch one part of its rows again, whichever batch has them in the backup.
CREATE FUNCTION public.return_entries(own public.row_batches, content jsonb) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    keys uuid[];
    digests bigint[];
    places integer[];
    labels bytea := decode(content ->> 'labels', 'base64');
BEGIN
    SELECT array_agg(key), array_agg(digest), array_agg(place) INTO keys, digests, places FROM journaled_rows(content) AS one
    WHERE (SELECT true FROM entries_of_row(one.key) WHERE batch_id + 0 = own.id LIMIT 1) IS NULL;
    -- A row leaves after it has arrived only if a person has released it, or under `changes` if its values differ.
    PERFORM release_rows(own.record_id, array_agg(key), 'a person before the restore', 'A journal shows that these rows have left again.')
    FROM unnest(keys, digests) AS one (key, digest),
         LATERAL (SELECT batch_id FROM row_entries WHERE key = one.key AND is_current
                                                     AND (own.send = 'once' OR (own.send = 'changes' AND digest = one.digest)) LIMIT 1) AS entry
    GROUP BY batch_id HAVING (SELECT batch_has_arrived(earlier) AND began_at < own.began_at
                                     AND id NOT IN (SELECT same.id FROM export_jobs AS job, batches_of_delivery(tenant_id, delivery_key) AS same WHERE job.id = own.job_id)
                              FROM row_batches AS earlier WHERE id = batch_id);
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, own.id, place FROM unnest(keys, digests, places) AS one (key, digest, place);
    INSERT INTO row_amounts (batch_id, position, key, amount, currency)
    SELECT own.id, place, min(key::text)::uuid, min(amount), min(currency)
    FROM (SELECT place, key, NULL AS amount, NULL AS currency FROM unnest(places, keys) AS one (place, key) WHERE content -> 'amounts' <> '[]'
          UNION ALL
          SELECT (one ->> 0)::integer, NULL, (one ->> 1)::numeric, one ->> 2 FROM jsonb_array_elements(content -> 'amounts') AS one) AS half
    GROUP BY place HAVING count(*) = 2 ON CONFLICT DO NOTHING;
    INSERT INTO row_labels (batch_id, label, file, position, member)
    SELECT own.id, left(hex, 32)::uuid, ('x' || substr(hex, 33, 16))::bit(64)::bigint, ('x' || substr(hex, 49, 8))::bit(32)::integer,
           ('x' || right(hex, 8))::bit(32)::integer
    FROM generate_series(1, length(labels), 32) AS start, encode(substr(labels, start, 32), 'hex') AS hex ON CONFLICT DO NOTHING;
    UPDATE row_debts SET why = 'due' WHERE key = ANY (keys);
    PERFORM see_debts(own, keys, digests) WHERE FOUND;
END $$;
REVOKE ALL ON FUNCTION return_entries(own row_batches, content jsonb) FROM PUBLIC;

-- Records again what a job's file was called, how it was kept and approved, and how an answer can quote it.
CREATE FUNCTION public.return_files(job public.export_jobs, written jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    used final_name_uses := jsonb_populate_record(NULL::final_name_uses, nullif(written -> 'name', 'null'));
BEGIN
    -- A restore does not set a bucket back. Other content is gone.
    INSERT INTO uploads (id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, review_at, removed_at)
    SELECT id, in_bucket, chunks, bytes, sha256, name, folded_name, named_at, clock_timestamp(),
           coalesce(removed_at, CASE WHEN NOT in_bucket THEN clock_timestamp() END)
    FROM jsonb_populate_recordset(NULL::uploads, written -> 'uploads') ON CONFLICT DO NOTHING;
    UPDATE deliveries SET upload_id = (written #>> '{delivery,upload_id}')::uuid
    WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND upload_id IS NULL;
    DELETE FROM kept_files WHERE job_id = job.id;
    INSERT INTO kept_files SELECT * FROM jsonb_populate_record(NULL::kept_files, nullif(written -> 'kept', 'null')) WHERE job_id IS NOT NULL;
    DELETE FROM content_digests WHERE job_id = job.id;
    INSERT INTO content_digests SELECT * FROM jsonb_populate_record(NULL::content_digests, nullif(written -> 'content', 'null')) WHERE job_id IS NOT NULL;
    INSERT INTO member_sizes SELECT job.id, written -> 'sizes' WHERE written ->> 'sizes' IS NOT NULL ON CONFLICT DO NOTHING;
    IF used.job_id IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO final_name_uses SELECT used.* ON CONFLICT DO NOTHING;
    INSERT INTO final_names AS held (endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since)
    SELECT used.endpoint, used.directory, used.folded_name, job.tenant_id, job.delivery_key, job.id, contract @> '{"names_reused": true}', used.used_at
    FROM destinations WHERE id = job.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET (tenant_id, delivery_key, job_id, reused, held_since) = (job.tenant_id, job.delivery_key, job.id, excluded.reused, used.used_at)
    WHERE held.held_since < used.used_at;
    INSERT INTO file_references SELECT job.destination_id, job.expected_file_sha256, written ->> 'reference'
    WHERE written ->> 'reference' IS NOT NULL ON CONFLICT DO NOTHING;
    PERFORM add_quotes(job) FROM destinations WHERE id = job.destination_id AND is_answered(destinations);
END $$;
REVOKE ALL ON FUNCTION return_files(job export_jobs, written jsonb) FROM PUBLIC;

-- Records what journal_job has written, unless the database knows more. A job that was being delivered gets an unknown
-- outcome.
CREATE FUNCTION public.return_job(written jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    job export_jobs := jsonb_populate_record(NULL::export_jobs, written -> 'job');
    known export_jobs := (SELECT one FROM export_jobs AS one WHERE id = job.id);
    bound scheduled_jobs := jsonb_populate_record(NULL::scheduled_jobs, written -> 'scheduled');
BEGIN
    IF job.publish_intended_at IS NULL AND (known.publish_intended_at IS NOT NULL OR known.delivery_forgotten) THEN
        RETURN;
    ELSIF known.delivery_forgotten THEN
        -- A person has learned from the partner that the file is there.
        SELECT 'Completed', NULL INTO job.status, job.failure_reason;
    ELSIF job.status IN ('Delivering', 'OutcomeUnknown') AND known.status IN ('Completed', 'Failed') AND known.attempt_id = job.attempt_id THEN
        SELECT known.status, known.failure_reason INTO job.status, job.failure_reason;
    ELSIF job.status = 'Delivering' THEN
        job.status := 'OutcomeUnknown';
    ELSIF job.status = 'Running' THEN
        SELECT 'Queued', NULL, NULL, NULL INTO job.status, job.attempt_id, job.claimed_by, job.stop_request_id;
    END IF;
    SELECT system, timeline, NULL INTO job.known_system, job.known_timeline, job.lease_expires_at FROM database_history();
    job.standing_order_id := (SELECT id FROM standing_orders WHERE id = job.standing_order_id AND recorded_at < job.created_at);
    INSERT INTO deliveries SELECT * FROM jsonb_populate_record(NULL::deliveries, (written -> 'delivery') - 'upload_id' - 'deadline_missed') ON CONFLICT DO NOTHING;
    -- A run has more pieces in its plan than the journals return, and so builds the others again.
    UPDATE deliveries AS run SET (last_piece, planned_pieces, pieces_built_at) = (was.last_piece, was.planned_pieces, was.pieces_built_at)
    FROM jsonb_populate_record(NULL::deliveries, written -> 'delivery') AS was
    WHERE run.tenant_id = job.tenant_id AND run.delivery_key = job.delivery_key AND was.last_piece > coalesce(run.last_piece, 0);
    INSERT INTO export_jobs SELECT job.* ON CONFLICT (id) DO UPDATE
    SET (status, version, destination_id, scope, not_before, attempt_id, attempt_count, claimed_by, lease_expires_at, stop_request_id,
         cancellation_request_id, expected_file_name, expected_file_bytes, expected_file_sha256, delivery_authorized_at, publish_intended_at,
         failure_reason, rejection, known_system, known_timeline, delivery_forgotten, row_count, created_at, created_by, occurrence,
         completed_by_pieces)
      = (job.status, job.version, job.destination_id, job.scope, job.not_before, job.attempt_id, job.attempt_count, job.claimed_by, NULL, job.stop_request_id,
         job.cancellation_request_id, job.expected_file_name, job.expected_file_bytes, job.expected_file_sha256, job.delivery_authorized_at, job.publish_intended_at,
         job.failure_reason, job.rejection, job.known_system, job.known_timeline, job.delivery_forgotten, job.row_count, job.created_at, job.created_by, job.occurrence,
         job.completed_by_pieces);
    INSERT INTO cancellation_requests SELECT * FROM jsonb_populate_recordset(NULL::cancellation_requests, written -> 'cancellations') ON CONFLICT DO NOTHING;
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at)
    SELECT job.id, job.attempt_id, kind, version, worker_id, observed_by, detail, recorded_at
    FROM jsonb_populate_recordset(NULL::export_attempt_events, written -> 'events') AS event
    WHERE job.attempt_id IS NOT NULL
      AND NOT EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND kind = event.kind AND recorded_at = event.recorded_at)
    ON CONFLICT DO NOTHING;
    INSERT INTO idempotency_keys SELECT * FROM jsonb_populate_recordset(NULL::idempotency_keys, written -> 'requests') ON CONFLICT DO NOTHING;
    PERFORM keep_reply_fields(job.id, job.attempt_id, detail -> 'api') FROM export_attempt_events
    WHERE job_id = job.id AND attempt_id = job.attempt_id AND detail ? 'api';
    DELETE FROM name_waits WHERE job_id = job.id;
    PERFORM return_turn(jsonb_populate_record(NULL::turns, written -> 'turn')) WHERE written ->> 'turn' IS NOT NULL;
    PERFORM return_files(job, written);
    IF bound.job_id IS NOT NULL THEN
        bound.chain := return_period(job, bound, written -> 'schedule');
        INSERT INTO scheduled_jobs SELECT bound.* ON CONFLICT DO NOTHING;
    END IF;
    IF job.status = 'OutcomeUnknown' THEN
        INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail)
        SELECT job.id, job.attempt_id, 'ResolvedByRecovery', 'database recover', '{"outcome": "OutcomeUnknown", "from_journal": true}'
        WHERE written #>> '{job,status}' = 'Delivering' ON CONFLICT DO NOTHING;
        INSERT INTO looks (job_id, attempt_id, purpose, next_at) VALUES (job.id, job.attempt_id, 'outcome', clock_timestamp()) ON CONFLICT DO NOTHING;
    END IF;
    IF job.status IS DISTINCT FROM known.status THEN
        PERFORM announce_state(job);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(job);
    END IF;
END $$;
REVOKE ALL ON FUNCTION return_job(written jsonb) FROM PUBLIC;

-- Puts the publishes that were handed in on record, and counts them. Their keys, numbers, runs and rows then bind a
-- person's statements.
CREATE FUNCTION public.return_journaled() RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    waiting bigint := (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned);
BEGIN
    IF waiting > 0 THEN
        PERFORM lock_for_recovery();
        PERFORM return_deliveries() WHERE installation_is_held();
    END IF;
    RETURN greatest(0, waiting - (SELECT count(*) FROM journaled_deliveries() WHERE NOT is_returned));
END $$;
REVOKE ALL ON FUNCTION return_journaled() FROM PUBLIC;
GRANT ALL ON FUNCTION return_journaled TO waybill_corrector;

-- Moves a schedule past a returned job, leaves the time before that job open if no file covers it, and returns the
-- chain.
CREATE FUNCTION public.return_period(job public.export_jobs, bound public.scheduled_jobs, written jsonb) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
DECLARE
    period tstzrange := tstzrange(least((job.scope ->> 'period_start')::timestamptz, job.occurrence), job.occurrence);
    first timestamptz := (written ->> 'first_start')::timestamptz;
    found_one record;
    reached timestamptz;
BEGIN
    -- A schedule that is newer than the backup has got another chain since.
    SELECT * INTO found_one
    FROM (SELECT chain, name, definition, last_occurrence FROM schedules WHERE destination_id = job.destination_id
          UNION ALL
          SELECT chain, name, definition, last_occurrence FROM removed_schedules WHERE destination_id = job.destination_id) AS one
    WHERE chain = bound.chain OR name = written ->> 'name'
       OR (last_occurrence IS NULL AND definition -> 'scope' = written -> 'scope')
    ORDER BY chain = bound.chain DESC, name = written ->> 'name' DESC LIMIT 1;
    IF NOT FOUND OR job.occurrence IS NULL THEN
        RETURN found_one.chain;
    END IF;
    WITH covered AS (
        DELETE FROM open_periods WHERE chain = found_one.chain AND closed_at IS NULL AND tstzrange(period_start, period_end) && period RETURNING *)
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT destination_id, chain, lower(rest), upper(rest), scope, query_digest, why
    FROM covered, unnest(tstzmultirange(tstzrange(period_start, period_end)) - tstzmultirange(period)) AS rest;
    reached := coalesce(found_one.last_occurrence, nullif(first, '-infinity'));
    INSERT INTO open_periods (destination_id, chain, period_start, period_end, scope, query_digest, why)
    SELECT job.destination_id, found_one.chain, reached, lower(period), coalesce(found_one.definition -> 'scope', '{}'), bound.query_digest,
           'a restore has lost its job, and the journals have no file of it'
    FROM destination_versions
    WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL AND reached < lower(period)
      -- Otherwise the later file has made up for the runs before it.
      AND ('period_start' = ANY (parameters)
           OR NOT EXISTS (SELECT FROM row_records WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all'));
    UPDATE schedules
    SET last_occurrence = greatest(last_occurrence, job.occurrence), first_start = coalesce(first_start, first, '-infinity'),
        since = CASE WHEN sha256(convert_to(definition::text, 'UTF8')) = (written ->> 'definition')::bytea THEN least(since, job.occurrence) ELSE since END
    WHERE chain = found_one.chain;
    UPDATE removed_schedules SET last_occurrence = greatest(last_occurrence, job.occurrence) WHERE chain = found_one.chain AND NOT closed;
    PERFORM flag_open_periods(job.destination_id);
    RETURN found_one.chain;
END $$;
REVOKE ALL ON FUNCTION return_period(job export_jobs, bound scheduled_jobs, written jsonb) FROM PUBLIC;

-- Lets each lost answer with bad news need a person, until it is fetched again. The partner may have removed it. So
-- does each one that a person had added.
CREATE FUNCTION public.return_refusing_answers() RETURNS void
    LANGUAGE sql
    AS $$
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, added_by, added_because, stands_for,
                         read_at, outcome, needs_person, problem)
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, added_by, added_because, stands_for,
           clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer%s; add it again', ' to ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'add_answer' ON CONFLICT DO NOTHING;
    INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, read_at, outcome, needs_person, problem)
    SELECT lost.id, lost.tenant_id, destination_id, lost.name, listed_bytes, listed_modified, listed_at, clock_timestamp(), 'unreadable', true,
           format('a restore has lost this answer, which may have refused rows or a file%s; unless it is fetched again, ask the partner to send it once more',
                  ' of ' || (content #>> '{entry,detail,about}'))
    FROM journal_lines, jsonb_populate_record(NULL::answers, content #> '{entry,detail}') AS lost JOIN destinations ON destinations.id = destination_id
    WHERE part = 'request' AND content #>> '{entry,action}' = 'refusing_answer' ON CONFLICT DO NOTHING
$$;
REVOKE ALL ON FUNCTION return_refusing_answers() FROM PUBLIC;

-- Lists the lost requests, notes them in the audit, and disables the destinations at which one of them held something
-- back.
CREATE FUNCTION public.return_requests(person text) RETURNS jsonb
    LANGUAGE sql
    AS $$
    WITH lost AS (SELECT * FROM lost_requests()),
    noted AS (UPDATE journal_lines SET is_returned = true WHERE attempt_id IN (SELECT line FROM lost)),
    disabled AS (
        UPDATE destinations AS one SET enabled = false
        WHERE enabled AND EXISTS (
            SELECT FROM lost WHERE holds_back AND NOT is_returned AND CASE (entry).action
                WHEN 'job.cancel_many' THEN coalesce(destination = one.id, (entry).tenant_id = one.tenant_id)
                    AND EXISTS (SELECT FROM export_jobs WHERE destination_id = one.id AND status IN ('Queued', 'Running')
                                UNION ALL SELECT FROM schedules WHERE destination_id = one.id)
                ELSE destination = one.id END)
        RETURNING id, tenant_id, name),
    recorded AS (
        INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
        SELECT (entry).tenant_id, (entry).actor, (entry).action,
               CASE WHEN (entry).action IN ('job.create', 'job.send_file', 'job.resend', 'destination.run_now') THEN key ELSE (entry).target END,
               (entry).detail, (entry).recorded_at, (entry).origin, 'LostInRestore'
        FROM lost WHERE NOT is_returned
        UNION ALL
        SELECT tenant_id, person, 'disable_destination', id::text,
               '{"reason": "a restore has lost a decision about it; the audit has that with the outcome LostInRestore", "needs_person": true}', clock_timestamp(), NULL, NULL
        FROM disabled)
    SELECT jsonb_build_object(
        'disabled', ARRAY(SELECT name FROM disabled ORDER BY name),
        'lost_requests', ARRAY(SELECT jsonb_build_object(
            'at', (entry).recorded_at, 'by', (entry).actor, 'action', (entry).action, 'outcome', (entry).outcome, 'reason', (entry).detail -> 'reason',
            'about', coalesce(nullif(concat_ws(' at ', key, (SELECT name FROM destinations WHERE id = destination)), ''), (entry).target)) FROM lost))
$$;
REVOKE ALL ON FUNCTION return_requests(person text) FROM PUBLIC;

-- Gives all files of a set its returned approval, and records those before a returned file as delivered.
CREATE FUNCTION public.return_rest_of_set(of_set uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    closed export_jobs;
BEGIN
    -- One approval covers all files.
    UPDATE kept_files AS kept
    SET (approved_by, approved_at, approved_by_second_person, token_issued_by)
      = (whole.approved_by, whole.approved_at, whole.approved_by_second_person, whole.token_issued_by)
    FROM (SELECT one.* FROM export_jobs AS member JOIN kept_files AS one ON job_id = id
          WHERE (member_of = of_set OR id = of_set) AND replaces_job_id IS NULL AND approved_by IS NOT NULL ORDER BY approved_at LIMIT 1) AS whole
    WHERE kept.approved_by IS NULL AND kept.job_id = ANY (ARRAY(SELECT id FROM export_jobs WHERE member_of = of_set AND replaces_job_id IS NULL));
    -- A file leaves only after all files before it are delivered.
    FOR closed IN
        WITH file AS (SELECT * FROM jobs_of_set(of_set))
        UPDATE export_jobs SET status = 'Completed', delivery_forgotten = true, lease_expires_at = NULL, failure_reason = NULL
        WHERE status IN ('Queued', 'Running', 'Delivering', 'Failed') AND id = ANY (ARRAY(
            SELECT (job).id FROM file
            WHERE place < (SELECT max(place) FROM file JOIN journal_lines ON attempt_id = (job).attempt_id WHERE is_returned AND fenced_at > last_acceptance())))
        RETURNING *
    LOOP
        PERFORM announce_state(closed);
        PERFORM review_row_batch(batch_id, false) FROM rows_carried_by(closed);
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION return_rest_of_set(of_set uuid) FROM PUBLIC;

-- Puts the rows of a returned job on record. True if every record in force then has all that it had at the publish.
CREATE FUNCTION public.return_rows(job public.export_jobs, batches jsonb) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    whole integer[] := ARRAY(SELECT return_batch(job, written) FROM jsonb_array_elements(batches) AS written);
BEGIN
    RETURN job.resends IS NOT NULL OR ARRAY(SELECT id FROM row_records WHERE destination_id = job.destination_id AND retired_at IS NULL AND send <> 'all') <@ whole;
END $$;
REVOKE ALL ON FUNCTION return_rows(job export_jobs, batches jsonb) FROM PUBLIC;

-- Gives a delivery its turn and its serial number again, and moves the counter past that number.
CREATE FUNCTION public.return_turn(turn public.turns) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
    other export_jobs;
BEGIN
    -- This other delivery gave its number back in the lost time.
    SELECT job.* INTO other FROM turns JOIN export_jobs AS job ON id = original_job_id
    WHERE turns.destination_id = turn.destination_id AND (round, serial) = (turn.round, turn.serial) AND id <> turn.original_job_id
      AND (day IS NULL AND turn.day IS NULL OR day = ANY (days || turn.day));
    IF other.publish_intended_at IS NOT NULL OR other.status = 'Completed' OR (other.status = 'Queued' AND set_of(other) IS NOT NULL) THEN
        RAISE EXCEPTION 'the delivery % has the same serial number', other.delivery_key USING ERRCODE = 'WB030';
    ELSIF other.status IN ('Queued', 'Running') THEN
        DELETE FROM turns WHERE original_job_id = other.id;
        DELETE FROM kept_files WHERE job_id = other.id;
    ELSE
        UPDATE turns SET serial = NULL, released_by = coalesce(released_by, 'a person before the restore') WHERE original_job_id = other.id;
    END IF;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day) VALUES (turn.original_job_id, turn.destination_id, turn.serial, turn.round, turn.day)
    ON CONFLICT (original_job_id) DO UPDATE SET destination_id = excluded.destination_id, serial = excluded.serial, round = excluded.round, day = excluded.day;
    UPDATE turns SET (counted_on, day_serial, rows_before) = (turn.counted_on, turn.day_serial, turn.rows_before) WHERE original_job_id = turn.original_job_id;
    UPDATE serial_numbers
    SET last = turn.serial, round = greatest(round, turn.round), spent_through = CASE WHEN round = turn.round THEN spent_through END
    WHERE destination_id = turn.destination_id AND turn.serial IS NOT NULL
      AND (turn.day IS NOT NULL OR (round, coalesce(last, -1)) < (turn.round, turn.serial));
END $$;
REVOKE ALL ON FUNCTION return_turn(turn turns) FROM PUBLIC;

-- The parts of answers that return rows of a job.
CREATE FUNCTION public.returning_parts(job uuid) RETURNS SETOF bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT id FROM public.answer_parts WHERE job_id = job AND returned_at IS NOT NULL
$$;
REVOKE ALL ON FUNCTION returning_parts(job uuid) FROM PUBLIC;

-- The positions of a batch that did not arrive, and become debts at the next build. Until then, a replacement can send
-- the kept file.
CREATE FUNCTION public.returning_rows(batch public.row_batches) RETURNS int4multirange
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF NOT batch.counts_debts OR batch.rows_taken = 0 OR NOT (batch.is_open OR batch.held <> batch.applied) OR is_queued_piece(batch.job_id) THEN
        RETURN '{}';
    END IF;
    RETURN (batch.applied - (standing_of_batch(batch)).held) * int4multirange(int4range(0, batch.rows_read));
END $$;
REVOKE ALL ON FUNCTION returning_rows(batch row_batches) FROM PUBLIC;

-- Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send from
-- the kept file.
CREATE FUNCTION public.review_row_batch(named bigint, may_return boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF NOT batch.counts_debts AND batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        rows_dropped = CASE WHEN isempty(now.held) THEN 0 ELSE rows_dropped END,
        returned_at = CASE WHEN held <@ now.held THEN returned_at ELSE clock_timestamp() END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
REVOKE ALL ON FUNCTION review_row_batch(named bigint, may_return boolean) FROM PUBLIC;

-- What the record of rows, and what it rests on, add to a job's conditions.
CREATE FUNCTION public.row_conditions(job public.export_jobs, rules jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    has_notes boolean := EXISTS (SELECT FROM source_notes WHERE destination_id = job.destination_id)
                         OR EXISTS (SELECT FROM query_checks WHERE destination_id = job.destination_id AND fault IS NOT NULL);
    has_one_receiver boolean := rules ? 'rows' OR rules @> '{"keeping": {"approval": true}}';
    in_force destination_versions;
BEGIN
    IF NOT (has_notes OR has_one_receiver) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO in_force FROM destination_versions WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL;
    RETURN jsonb_build_object(
        'queries', coalesce(rules #> '{rows,queries}', '{}'),
        'query_digest', in_force.query_digest,
        'has_source_notes', has_notes,
        'misdirected_versions', ARRAY(SELECT digest FROM destination_versions
                                      WHERE has_one_receiver AND destination_id = job.destination_id AND receiver <> in_force.receiver),
        'waits', CASE WHEN has_one_receiver THEN why_rows_wait(job.destination_id) END,
        'obstacle', CASE WHEN job.status = 'Queued' AND EXISTS (SELECT FROM kept_files WHERE job_id = job.id AND is_fixed)
                         THEN obstacle_of_rows_in(job) END);
END $$;
REVOKE ALL ON FUNCTION row_conditions(job export_jobs, rules jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION row_conditions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What the doctor says about rows and sources, apart from the problems of single files.
CREATE FUNCTION public.row_findings() RETURNS TABLE(kind text, destination uuid, subject text, why text, is_concern boolean)
    LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 10
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $_$
BEGIN
    RETURN QUERY
    WITH keyed AS MATERIALIZED (
        SELECT id, rules, enabled FROM destinations WHERE id IN (SELECT destination_id FROM row_records WHERE retired_at IS NULL AND send <> 'all'))
    SELECT 'rows_question', id, 'the record of rows', what_has_changed(id), true FROM keyed
    WHERE enabled AND why_rows_wait(id) NOT IN ('restored', 'earlier_files')
    UNION ALL
    SELECT 'rows_missed', destination_id, format('what a balance or release found in the query "%s"', query), NULL, true FROM row_records AS known
    WHERE retired_at IS NULL AND EXISTS (
        SELECT FROM row_batches AS origin WHERE record_id = known.id AND has_debts AND job_id IS NULL
          AND (SELECT true FROM row_debts WHERE batch_id = origin.id AND needs_person LIMIT 1))
    UNION ALL
    -- Rows that wait for the next file need a person if no such file comes.
    SELECT CASE WHEN is_stale THEN 'rows_without_job' ELSE 'rows_to_follow' END, waiting.id, format('owed rows of the query "%s"', query), NULL, is_stale
    FROM (SELECT keyed.id, query, bool_or(NOT EXISTS (
                     SELECT FROM row_batches AS later
                     WHERE record_id = known.id AND coalesce(built_at, 'infinity') BETWEEN statement_timestamp() - CASE
                               WHEN rules @? '$.schedules[0]' THEN interval '35 days' ELSE interval '7 days' END AND statement_timestamp()
                       AND (later.id = batch.id OR later.kind = 'release' OR (later.kind = 'file' AND scope_digest = batch.scope_digest)))
                     AND batch.began_at < statement_timestamp() - interval '7 days') AS is_stale
          FROM keyed JOIN row_records AS known ON destination_id = keyed.id AND retired_at IS NULL
          JOIN row_batches AS batch ON record_id = known.id AND (has_debts OR is_open AND NOT is_queued_piece(job_id))
          WHERE enabled AND (SELECT true FROM rows_owed_by(batch) WHERE NOT needs_person AND NOT is_carried LIMIT 1) GROUP BY keyed.id, query) AS waiting
    UNION ALL
    SELECT 'balance_failed', id, 'the balance', sentence, true FROM keyed JOIN row_balances ON destination_id = id
    WHERE enabled AND has_failed AND rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT 'no_balance', id, 'its rows are not balanced', NULL, false FROM keyed WHERE enabled AND NOT rules -> 'rows' ? 'balance_seconds'
    UNION ALL
    SELECT CASE WHEN is_certain THEN 'query_fails' ELSE 'query_unchecked' END, id, 'its next file', fault, is_certain
    FROM query_faults() JOIN destinations ON id = destination_id WHERE enabled
    UNION ALL
    SELECT notes.kind, id, 'its last build', note, notes.kind <> 'source_in_doubt' FROM source_notes AS notes JOIN destinations ON id = destination_id WHERE enabled;
END $_$;
REVOKE ALL ON FUNCTION row_findings() FROM PUBLIC;
GRANT ALL ON FUNCTION row_findings TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal
-- always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.
CREATE FUNCTION public.row_verdicts(job uuid) RETURNS TABLE(row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 WITH doubted AS (
          SELECT DISTINCT ON (said.row_digest) said.row_digest,
             said.is_group,
             said.result,
             said.part_id,
             said.number,
             tied.listed_at,
             min(tied.listed_at) FILTER (WHERE (said.result = 'refused'::text)) OVER (PARTITION BY said.row_digest) AS refused_at
            FROM (public.parts_of_job(row_verdicts.job) tied(part, answer_id, listed_at, accepts_unnamed_rows)
              JOIN public.answer_rows said ON (((said.part_id = (tied.part).id) AND (said.result <> 'accepted'::text))))
           ORDER BY said.row_digest, (said.result = 'refused'::text) DESC, tied.listed_at DESC, said.number
         ), weighed AS (
          SELECT doubted.row_digest,
             doubted.is_group,
             doubted.result,
             doubted.part_id,
             doubted.number,
             doubted.listed_at,
             doubted.refused_at,
             ( SELECT max(tied.listed_at) AS max
                    FROM (public.findings_about(doubted.row_digest) said(part_id, number, is_group, row_digest, result, code, words, reason)
                      JOIN public.parts_of_job(row_verdicts.job) tied(part, answer_id, listed_at, accepts_unnamed_rows) ON ((said.part_id = (tied.part).id)))
                   WHERE (said.result = 'accepted'::text)) AS accepted_at
            FROM doubted
         )
  SELECT weighed.row_digest,
     weighed.is_group,
     weighed.result,
     COALESCE((weighed.accepted_at >= weighed.refused_at), false) AS "coalesce",
     weighed.part_id,
     weighed.number
    FROM weighed
   WHERE ((weighed.result = 'refused'::text) OR ((weighed.accepted_at IS NULL) AND (NOT (EXISTS ( SELECT
            FROM public.parts_of_job(row_verdicts.job) later(part, answer_id, listed_at, accepts_unnamed_rows)
           WHERE ((later.listed_at > weighed.listed_at) AND ((later.part).file_result = 'accepted'::text)))))));
END;

-- The rows in a job's file: those of its kept file, or those that its last attempt has taken.
CREATE FUNCTION public.rows_carried_by(job public.export_jobs) RETURNS TABLE(batch_id bigint, positions int4multirange)
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    upload uuid := (SELECT upload_id FROM public.kept_files WHERE job_id = job.id AND is_fixed);
BEGIN
    IF upload IS NULL THEN
        RETURN QUERY SELECT id, '{[0,)}'::int4multirange FROM public.row_batches WHERE job_id = job.id AND attempt_id = job.attempt_id;
    ELSE
        RETURN QUERY SELECT file.batch_id, file.positions FROM public.row_files AS file WHERE upload_id = upload;
    END IF;
END $$;

-- The rows that a batch has found, and that are neither delivered nor in its own waiting file. A key may come twice.
CREATE FUNCTION public.rows_owed_by(batch public.row_batches) RETURNS TABLE(key uuid, why text, needs_person boolean, is_carried boolean, is_surplus boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT key, CASE WHEN is_missing THEN 'missing' ELSE why END, needs_person,
           coalesce(carried_by <@ (SELECT range_agg(int8range(id, id + 1)) FROM public.row_batches AS other
                                   WHERE record_id = batch.record_id AND is_open AND id <> batch.id AND isempty(public.returning_rows(other))), false),
           is_surplus AND batch_id = batch.id AND NOT needs_person
    FROM public.debts_in(batch.record_id)
    WHERE (SELECT NOT public.is_of_piece(batch)) AND batch_id <= batch.id AND upper(owed_by) > batch.id AND owed_by @> batch.id
      -- A new record begins in 1970, so it finds the rows of a retired one again, unless they are missing.
      AND (is_missing OR (SELECT retired_at IS NULL FROM public.row_records WHERE id = batch.record_id))
    UNION ALL
    SELECT *, false FROM public.debts_of_piece(batch) WHERE (SELECT public.is_of_piece(batch))
    UNION ALL
    SELECT key, 'due', false, false, false FROM public.row_entries
    WHERE batch_id = batch.id AND is_current AND position <@ (SELECT public.returning_rows(batch))
      AND (SELECT retired_at IS NULL AND NOT isempty(public.returning_rows(batch)) FROM public.row_records WHERE id = batch.record_id)
$$;
REVOKE ALL ON FUNCTION rows_owed_by(batch row_batches) FROM PUBLIC;

-- The rows of a delivered file that a delivered file of another delivery has too, with their numbers in both files,
-- from 1.
CREATE FUNCTION public.rows_that_arrived_twice(sender public.export_jobs) RETURNS TABLE(query text, file text, own_row bigint, other_job uuid, other_delivery_key text, other_file text, other_row bigint)
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    carried record;
BEGIN
    -- The constraint lets a row into a second file only while the first has returned it. So one of the two was revived.
    FOR carried IN
        SELECT batch.id, batch.send, own.positions, known.query
        FROM public.rows_carried_by(sender) AS own
        JOIN public.row_batches AS batch ON batch.id = own.batch_id JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE sender.status = 'Completed' AND batch.send <> 'all'
          AND EXISTS (SELECT FROM public.row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at)
    LOOP
        RETURN QUERY
        WITH own AS MATERIALIZED (
            SELECT *, row_number() OVER (ORDER BY position) AS number
            FROM public.row_entries WHERE batch_id = carried.id AND position <@ carried.positions),
        pair AS MATERIALIZED (
            SELECT own.number, other.batch_id, other.position, own.digest = other.digest AS is_same
            FROM own, LATERAL (SELECT * FROM public.row_entries WHERE key = own.key AND NOT is_current
                               UNION ALL
                               SELECT * FROM public.row_entries WHERE key = own.key AND is_current AND NOT own.is_current) AS other
            WHERE other.batch_id <> carried.id AND own.released_by IS NULL AND other.released_by IS NULL),
        -- A resend has the same rows as the file that it repeats.
        arrived AS MATERIALIZED (
            SELECT DISTINCT ON (batch.id, carrier.positions)
                   batch.id AS batch_id, batch.send, carrier.positions, (carrier.job).id AS job_id,
                   public.owed_key(carrier.job) AS delivery_key, (carrier.job).expected_file_name
            FROM public.row_batches AS batch, public.carriers_of(batch) AS carrier
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM pair)) AND batch.send <> 'all'
              AND (carrier.job).status = 'Completed' AND public.owed_key(carrier.job) <> public.owed_key(sender)
            ORDER BY batch.id, carrier.positions, (carrier.job).created_at)
        SELECT carried.query, sender.expected_file_name, max(place.own_number), arrived.job_id, arrived.delivery_key,
               arrived.expected_file_name, max(place.other_number)
        FROM arrived, LATERAL (
            -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
            SELECT position, NULL::bigint AS own_number, row_number() OVER (ORDER BY position) AS other_number
            FROM public.row_entries WHERE batch_id = arrived.batch_id AND position <@ arrived.positions
            UNION ALL
            SELECT position, number, NULL FROM pair
            WHERE batch_id = arrived.batch_id AND (is_same OR (carried.send = 'once' AND arrived.send = 'once'))) AS place
        GROUP BY arrived.job_id, arrived.delivery_key, arrived.expected_file_name, place.position
        HAVING count(*) = 2;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION rows_that_arrived_twice(sender export_jobs) FROM PUBLIC;

-- The offered rows, without many of those that send withholds. It only saves time: take_rows judges the rest.
CREATE FUNCTION public.rows_to_offer(keys uuid[], digests bigint[], send text) RETURNS TABLE(key uuid, digest bigint, place integer)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    SELECT one.key, one.digest, one.place::integer FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
    WHERE send = 'all' OR ((one.key, CASE send WHEN 'once' THEN 0 ELSE one.digest END) IN (
        SELECT entry.key, CASE send WHEN 'once' THEN 0 ELSE entry.digest END
        FROM (SELECT batch_id, chunk FROM sample_of_rows(keys) GROUP BY batch_id, chunk HAVING count(*) >= 8) AS near,
             LATERAL (SELECT * FROM row_entries AS held
                      WHERE batch_id = near.batch_id AND position >> 14 = near.chunk AND is_current OFFSET 0) AS entry
        WHERE send = 'once' OR entry.digest IS NOT NULL)) IS NOT TRUE;
END $$;
REVOKE ALL ON FUNCTION rows_to_offer(keys uuid[], digests bigint[], send text) FROM PUBLIC;

-- The entries that a purge removes, oldest first, in chunks of at most 16,384. It stops at the first batch that must
-- stay.
CREATE FUNCTION public.rows_to_purge(of_record integer) RETURNS TABLE(batch bigint, chunk integer)
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    one row_batches;
BEGIN
    FOR one IN SELECT * FROM row_batches AS own
               WHERE record_id = of_record AND (is_open OR (SELECT true FROM row_entries WHERE batch_id = own.id LIMIT 1)) ORDER BY id LOOP
        -- If a newer entry of a row went before an older one, the older version would count as the last one sent.
        EXIT WHEN NOT may_purge_rows(one);
        RETURN QUERY SELECT one.id, generate_series(0, (SELECT max(position >> 14) FROM row_entries WHERE batch_id = one.id));
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION rows_to_purge(of_record integer) FROM PUBLIC;

-- The latest hundred rows that were given a label.
CREATE FUNCTION public.rows_with_label(wanted uuid) RETURNS uuid[]
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT ARRAY(SELECT DISTINCT key FROM (SELECT * FROM places_of_label(wanted) LIMIT 100) AS place, LATERAL (
        SELECT key FROM row_entries WHERE batch_id = place.batch_id AND position >> 14 = place.position >> 14 AND position = place.position LIMIT 1) AS entry)
$$;
REVOKE ALL ON FUNCTION rows_with_label(wanted uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION rows_with_label TO waybill_api;

-- Ends a schedule's current period early and creates its job, so that the next run starts where this one ends.
CREATE FUNCTION public.run_schedule_now(of_chain uuid, known_definition jsonb, previous timestamp with time zone, period_end timestamp with time zone, person text, job uuid, key text, parameters jsonb) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    schedule schedules;
    queries text;
BEGIN
    -- A change of the destination locks its row and then its schedules, so the same order is kept here.
    PERFORM FROM destinations WHERE id = (SELECT destination_id FROM schedules WHERE chain = of_chain) FOR KEY SHARE;
    -- The scheduler moves the same row under the same condition, so only one of the two gets the period.
    SELECT * INTO schedule FROM schedules
    WHERE chain = of_chain AND definition = known_definition AND last_occurrence IS NOT DISTINCT FROM previous
      AND coalesce(period_end > last_occurrence, true) AND period_end <= clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 'Moved';
    END IF;
    -- The period may have been sent in the time that a restore has lost.
    IF installation_is_held() OR NOT history_is_known(NULL, schedule.known_system, schedule.known_timeline, true) THEN
        RETURN 'Held';
    END IF;
    SELECT query_digest INTO queries FROM destination_versions
    WHERE destination_id = schedule.destination_id AND in_force_since IS NOT NULL;
    IF NOT create_period_job(schedule.destination_id, of_chain, queries, period_end, person, job, key, parameters, NULL, NULL) THEN
        RETURN 'KeyTaken';
    END IF;
    UPDATE schedules
    SET last_occurrence = period_end,
        first_start = coalesce(first_start, CASE WHEN previous IS NULL THEN (parameters ->> 'period_start')::timestamptz END, '-infinity')
    WHERE chain = of_chain;
    RETURN 'Created';
END $$;
REVOKE ALL ON FUNCTION run_schedule_now(of_chain uuid, known_definition jsonb, previous timestamp with time zone, period_end timestamp with time zone, person text, job uuid, key text, parameters jsonb) FROM PUBLIC;
GRANT ALL ON FUNCTION run_schedule_now TO waybill_api;

-- Looks up every 128th key, and says where the record has those that it knows.
CREATE FUNCTION public.sample_of_rows(keys uuid[]) RETURNS TABLE(batch_id bigint, chunk integer)
    LANGUAGE sql STABLE
    AS $$
    SELECT entry.batch_id, entry.position >> 14 FROM generate_series(128, cardinality(keys), 128) AS place,
         LATERAL (SELECT * FROM row_entries WHERE key = keys[place] AND is_current LIMIT 1) AS entry
$$;
REVOKE ALL ON FUNCTION sample_of_rows(keys uuid[]) FROM PUBLIC;

-- Notes that a batch was offered these rows. The offered version takes over a debt.
CREATE FUNCTION public.see_debts(own public.row_batches, keys uuid[], digests bigint[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- This form finds each debt by its index, whatever the planner believes of the table's size.
    INSERT INTO row_debts AS debt (key, batch_id, owed_by, digest, why, seen_by, carried_by, position)
    SELECT DISTINCT ON (one.key) one.key, own.id, '{}', one.digest, 'due', own.id, entry.batch_id, entry.position
    FROM unnest(keys, digests) AS one (key, digest)
    CROSS JOIN LATERAL (SELECT FROM row_debts WHERE key = one.key AND batch_id <> own.id LIMIT 1) AS owed
    LEFT JOIN LATERAL (SELECT batch_id, position FROM row_entries
                       WHERE key = one.key AND is_current AND (own.send = 'once' OR digest = one.digest OR batch_id = own.id) LIMIT 1) AS entry ON true
    ON CONFLICT (key) DO UPDATE
    SET seen_by = own.id, is_missing = false, digest = excluded.digest, carried_by = excluded.carried_by, position = excluded.position,
        why = CASE WHEN own.kind = 'skip' OR is_withheld(debt, excluded.digest) THEN debt.why ELSE 'due' END;
END $$;
REVOKE ALL ON FUNCTION see_debts(own row_batches, keys uuid[], digests bigint[]) FROM PUBLIC;

-- False if a batch may lack rows of another just because of its scope, its period or the lag of its source.
CREATE FUNCTION public.sees_all_of(own public.row_batches, other public.row_batches) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN (((own).scope_digest = (other).scope_digest) AND COALESCE(((own).period_end >= (other).period_end), true) AND COALESCE(((own).source_time >= (other).source_time), true));
REVOKE ALL ON FUNCTION sees_all_of(own row_batches, other row_batches) FROM PUBLIC;

-- Puts a test message for a channel of mail or chat into the outbox. It returns null if there is no such channel.
CREATE FUNCTION public.send_test_message(of_channel text) RETURNS uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    nobody constant uuid := '00000000-0000-0000-0000-000000000000';
    event bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM webhooks WHERE kind = 'notify' AND name = of_channel AND types <> '{}') THEN
        RETURN NULL;
    END IF;
    INSERT INTO events (type, tenant_id, destination_id, detail) VALUES ('notify.test', nobody, nobody, '{}') RETURNING id INTO event;
    RETURN add_to_channel(event, 'notify:' || of_channel);
END $$;
REVOKE ALL ON FUNCTION send_test_message(of_channel text) FROM PUBLIC;
GRANT ALL ON FUNCTION send_test_message TO waybill_api;

-- A job, after the members of its set if it is the set's own job.
CREATE FUNCTION public.senders_of(own public.export_jobs) RETURNS public.export_jobs[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT job FROM jobs_of_set(coalesce(own.replaces_job_id, own.id))
                 WHERE own.member_of IS NULL AND (job).member_of IS NOT NULL ORDER BY place) || own;
END $$;
REVOKE ALL ON FUNCTION senders_of(own export_jobs) FROM PUBLIC;

-- The date of a moment at a destination. Null unless its counter has `reset`.
CREATE FUNCTION public.serial_day(rules jsonb, moment timestamp with time zone) RETURNS date
    LANGUAGE sql STABLE
    RETURN CASE WHEN ((rules -> 'counting'::text) ? 'reset'::text) THEN ((moment AT TIME ZONE COALESCE((rules ->> 'time_zone'::text), 'UTC'::text)))::date ELSE NULL::date END;

-- Today, or the date of the next job, if a restore may have lost numbers of its period and nobody has stated the last.
CREATE FUNCTION public.serial_day_in_doubt(destination uuid) RETURNS date
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    doubted date := (SELECT doubted_until FROM public.serial_numbers WHERE destination_id = destination);
BEGIN
    IF doubted IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT min(needed)
            FROM public.destinations,
                 unnest(ARRAY[public.time_in_names(public.turn_holder(destination)),
                              public.time_in_names((SELECT id FROM public.export_jobs WHERE destination_id = destination AND status = 'Queued'
                                                    ORDER BY created_at, id LIMIT 1)),
                              clock_timestamp()]) AS moment,
                 public.serial_day(rules, moment) AS needed, public.serial_period(rules, needed) AS days
            WHERE id = destination AND days[1] <= doubted
              AND NOT EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days) AND is_confirmed));
END $$;

-- True after a restore, until a person has stated the last number.
CREATE FUNCTION public.serial_is_held(destination uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.serial_numbers JOIN public.destinations ON id = destination_id
                   WHERE id = destination AND rules ? 'serial'
                     AND (NOT public.history_is_known(NULL, known_system, known_timeline, true) OR public.serial_day_in_doubt(destination) IS NOT NULL));
END $$;

-- The highest number that `last` and the digits of {serial:N} allow, if either is set.
CREATE FUNCTION public.serial_limit(rules jsonb, manifest jsonb) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    RETURN LEAST(((rules #>> '{counting,last}'::text[]))::bigint, CASE WHEN ((((manifest ->> 'serial_digits'::text))::integer >= 1) AND (((manifest ->> 'serial_digits'::text))::integer <= 18)) THEN (repeat('9'::text, ((manifest ->> 'serial_digits'::text))::integer))::bigint ELSE NULL::bigint END);

-- The days that share their numbers with this one. Null unless the counter has `reset`.
CREATE FUNCTION public.serial_period(rules jsonb, day date) RETURNS date[]
    LANGUAGE sql STABLE
    RETURN (SELECT array_agg((one.one)::date ORDER BY one.one) AS array_agg FROM (VALUES ('daily'::text,'day'::text), ('monthly'::text,'month'::text), ('yearly'::text,'year'::text)) period(reset, unit), LATERAL date_trunc(period.unit, (serial_period.day)::timestamp without time zone) start(start), LATERAL generate_series(start.start, ((start.start + (('1 '::text || period.unit))::interval) - '1 day'::interval), '1 day'::interval) one(one) WHERE (period.reset = (serial_period.rules #>> '{counting,reset}'::text[])));

-- Names the database's environment, unless it is in use for another. It returns the one that it has then, and how many
-- destinations of a copy it disabled.
CREATE FUNCTION public.set_environment(wanted text, OUT environment text, OUT disabled integer) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    former database_environment;
    original text;
BEGIN
    -- Hosts hold this lock while they write destinations.
    PERFORM pg_advisory_xact_lock(hashtextextended('destinations', 0));
    SELECT * INTO former FROM database_environment;
    environment := former.name;
    disabled := 0;
    IF former.name = wanted OR (NOT installation_is_held() AND EXISTS (SELECT FROM destinations WHERE updated_at > former.named_at)) THEN
        RETURN;
    END IF;
    original := coalesce(former.name, 'production');
    IF installation_is_held() AND original <> wanted THEN
        -- Their names become free for this environment's destinations, although they may have open jobs.
        WITH changed AS (
            UPDATE destinations SET enabled = false, name = format('%s (%s)', replace(name, format(' (%s)', id), ''), id)
            RETURNING id, tenant_id)
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        SELECT tenant_id, session_user, 'disable_destination', id::text,
               jsonb_build_object('reason', format('it came with a copy of the %s database', original))
        FROM changed;
        GET DIAGNOSTICS disabled = ROW_COUNT;
    END IF;
    INSERT INTO database_environment (name) VALUES (wanted)
    ON CONFLICT (only_row) DO UPDATE SET name = excluded.name, named_at = excluded.named_at;
    INSERT INTO audit (actor, action, target, detail, origin, outcome)
    VALUES (session_user, 'database.environment', wanted, jsonb_build_object('reason', 'it was ' || coalesce(former.name, 'not named')),
            format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done');
    environment := wanted;
END $$;
REVOKE ALL ON FUNCTION set_environment(wanted text, OUT environment text, OUT disabled integer) FROM PUBLIC;

-- The person who has canceled or dismissed a set. It then ends as soon as one of its files has failed.
CREATE FUNCTION public.set_given_up_by(of_set uuid) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_set);
BEGIN
    RETURN (SELECT person FROM (
                SELECT requested_by, recorded_at
                FROM export_jobs AS one JOIN cancellation_requests AS request ON request.tenant_id = one.tenant_id AND request.job_id = one.id
                WHERE one.tenant_id = own.tenant_id AND one.delivery_key = own.delivery_key
                UNION ALL
                SELECT dismissed_by, closed_at FROM problems
                WHERE tenant_id = own.tenant_id AND delivery_key = own.delivery_key AND closed_as = 'dismissed' AND state = 'failed'
            ) AS said (person, at)
            -- A person's replacement afterwards is the later word.
            WHERE NOT EXISTS (SELECT FROM jobs_of_set(of_set)
                              WHERE (job).replaces_job_id IS NOT NULL AND (job).standing_order_id IS NULL AND (job).created_at > said.at)
            ORDER BY at DESC LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION set_given_up_by(of_set uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION set_given_up_by TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- True if a member of the set has reached the partner, or may have.
CREATE FUNCTION public.set_has_begun(of_set uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.export_jobs AS member
                   WHERE member_of = of_set
                     AND (delivery_authorized_at IS NOT NULL OR delivery_forgotten) AND (public.arrival_of(member)).arrival <> 'never');
END $$;

-- True if a file of the set will never leave, so that the set cannot be completed.
CREATE FUNCTION public.set_has_ended(of_set uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.jobs_of_set(of_set)
                   WHERE (job).status IN ('Canceled', 'Rejected', 'Stopped') OR (job).stop_request_id IS NOT NULL);
END $$;

-- The original job of the set to which this job belongs, as a member or as the set's own job. Null outside a set.
CREATE FUNCTION public.set_of(job public.export_jobs) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce(job.member_of, (SELECT member_of FROM public.export_jobs WHERE member_of = coalesce(job.replaces_job_id, job.id) LIMIT 1));
END $$;

-- Lets an answer count for the jobs that it is tied to, and notes whether it needs a person.
CREATE FUNCTION public.settle_answer(of_answer uuid) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    UPDATE public.answers SET notices = words FROM public.notices_in_words(of_answer) AS words WHERE id = of_answer AND words IS NOT NULL;
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL
                       AND (outcome = 'unreadable' OR notices IS NOT NULL OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL))
    WHERE id = of_answer;
    -- The hosts copy this entry to their journals, so that no restore loses a refusal in silence.
    INSERT INTO public.audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, session_user, 'refusing_answer', id::text, jsonb_build_object(
               'id', id, 'tenant_id', tenant_id, 'destination_id', destination_id, 'name', name, 'listed_bytes', listed_bytes,
               'listed_modified', listed_modified, 'listed_at', listed_at, 'about', refused.keys)
    FROM public.answers, LATERAL (
        SELECT left(string_agg(DISTINCT job.delivery_key, ', '), 200) AS keys FROM public.answer_parts JOIN public.export_jobs AS job ON job.id = job_id
        WHERE answer_id = of_answer AND (refusals > 0 OR counted_refused > 0 OR file_result IN ('refused', 'partly_accepted'))) AS refused
    WHERE id = of_answer AND (needs_person OR refused.keys IS NOT NULL);
    PERFORM public.resolve_labels(part) FROM public.answer_parts AS part WHERE answer_id = of_answer AND job_id IS NOT NULL AND named_rows > 0;
    PERFORM public.note_returns(answers) FROM public.answers WHERE id = of_answer AND rules ? 'reads_returns';
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    UPDATE public.answer_parts SET refused_at = clock_timestamp() WHERE answer_id = of_answer AND job_id IS NOT NULL AND refusals > 0 AND refused_at IS NULL;
    PERFORM public.judge_answers(job_id)
    FROM (SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id) AS tied;
END $$;
REVOKE ALL ON FUNCTION settle_answer(of_answer uuid) FROM PUBLIC;

-- Does one short step of turning returned rows into debts, or of removing paid debts. True if the caller must repeat
-- the call.
CREATE FUNCTION public.settle_record(of_record integer) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    batch row_batches;
    paying record;
    handled bigint := 0;
    removed bigint;
BEGIN
    FOR batch IN SELECT * FROM row_batches WHERE record_id = of_record AND held <> applied LOOP
        PERFORM apply_row_batch(batch);
        -- One step takes many small batches. Each costs about as much as 64 rows.
        handled := handled + batch.rows_taken + 64;
        EXIT WHEN handled >= 16384;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    ELSIF NOT EXISTS (SELECT FROM row_batches WHERE record_id = of_record AND has_debts) THEN
        RETURN false;
    END IF;
    FOR paying IN SELECT * FROM paying_batches(of_record) LOOP
        DELETE FROM row_debts WHERE ctid = ANY (ARRAY(SELECT ctid FROM row_debts WHERE carried_by = paying.payer AND position <@ paying.arrived LIMIT 65536));
        GET DIAGNOSTICS removed = ROW_COUNT;
        handled := handled + removed;
        EXIT WHEN handled >= 65536;
    END LOOP;
    IF handled > 0 THEN
        RETURN true;
    END IF;
    UPDATE row_batches AS origin SET has_debts = false
    WHERE record_id = of_record AND has_debts AND rows_dropped = 0 AND (SELECT true FROM row_debts WHERE batch_id = origin.id LIMIT 1) IS NULL;
    PERFORM raise_debts(of_record);
    RETURN false;
END $$;
REVOKE ALL ON FUNCTION settle_record(of_record integer) FROM PUBLIC;

-- Orders the results of answers. A higher one overrides a lower one, and no result is the lowest.
CREATE FUNCTION public.severity(result text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);

-- How silence stands for the rows of a delivered file that no answer names. It is null unless it is agreed, and while
-- anything else leaves those rows in doubt.
CREATE FUNCTION public.silence_about(of_job uuid) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    left_at timestamptz := greatest(job.delivery_authorized_at, job.publish_intended_at);
    waits record;
BEGIN
    SELECT left_at + max(period) FILTER (WHERE is_silent) AS until, bool_and(left_at <@ silent_for) FILTER (WHERE is_silent) AS counts,
           bool_or(lacks_answer) AS lacks_answer
    INTO waits FROM answer_waits(job.destination_id, of_job);
    IF waits.until IS NULL OR waits.lacks_answer OR job.status <> 'Completed'
       OR EXISTS (SELECT FROM job_answers
                  WHERE job_id = of_job AND (result = 'refused' OR is_disputed OR counts_disagree OR has_unplaced_doubts OR refused_groups + pending_rows > 0
                                             OR (result = 'partly_accepted' AND refused_rows = 0)))
       OR EXISTS (SELECT FROM events WHERE job_id = of_job AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed') THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_build_object('until', waits.until, 'state', CASE
        WHEN waits.counts THEN 'accepted' WHEN was_lost_since(left_at) THEN 'lost'
        WHEN waits.until > statement_timestamp() THEN 'open' ELSE 'unconfirmed' END);
END $$;
REVOKE ALL ON FUNCTION silence_about(of_job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION silence_about TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- The data files and the rows of a delivery, which may be a set.
CREATE FUNCTION public.size_of_turn(original uuid, OUT files bigint, OUT row_total bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    SELECT greatest(count(most), 1), coalesce(sum(most), 0) INTO files, row_total
    FROM (SELECT tenant_id, delivery_key FROM public.export_jobs WHERE id = original
          UNION ALL
          SELECT tenant_id, delivery_key FROM public.export_jobs WHERE member_of = original AND replaces_job_id IS NULL) AS file,
         LATERAL (SELECT max(coalesce(job.row_count, (SELECT kept.row_count FROM public.kept_files AS kept WHERE job_id = job.id))) AS most
                  FROM public.export_jobs AS job WHERE (job.tenant_id, job.delivery_key) = (file.tenant_id, file.delivery_key)) AS sent;
END $$;

-- The ids that stand for a batch in owed_by. Those of consecutive batches touch, so a long outage makes one range.
CREATE FUNCTION public.span_of(batch public.row_batches) RETURNS int8multirange
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN int8multirange(int8range((SELECT coalesce(max(id), 0) FROM row_batches WHERE record_id = batch.record_id AND id < batch.id), batch.id, '(]'));
END $$;
REVOKE ALL ON FUNCTION span_of(batch row_batches) FROM PUBLIC;

-- The claims of a job that count against max_attempts: all but those that a host gave back for a reason of its own.
CREATE FUNCTION public.spent_attempts(job uuid, attempt_count integer) RETURNS integer
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT (spent_attempts.attempt_count - (count(*))::integer)
    FROM public.export_attempt_events event
   WHERE ((event.job_id = spent_attempts.job) AND (event.kind = 'ReleasedByWorker'::text) AND (event.detail @> '{"uncounted": true}'::jsonb));
END;

-- The values of held and is_open that follow from the present state of the jobs.
CREATE FUNCTION public.standing_of_batch(batch public.row_batches, OUT held int4multirange, OUT is_open boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    arrived int4multirange;
    unsettled int4multirange;
BEGIN
    IF batch.kind <> 'file' THEN
        is_open := batch.built_at IS NULL AND batch.expires_at > statement_timestamp();
        held := CASE WHEN is_open OR batch.built_at IS NOT NULL THEN batch.held ELSE '{}' END;
        RETURN;
    END IF;
    -- A file that has not left gets no returned row back.
    SELECT coalesce(range_agg(positions) FILTER (WHERE fate = 'arrived'), '{}'),
           coalesce(range_agg(positions) FILTER (WHERE fate = 'in_doubt'), '{}')
               + coalesce(range_agg(positions) FILTER (WHERE fate = 'pending'), '{}') * batch.held
    INTO arrived, unsettled
    FROM (SELECT positions, public.fate_of_rows(job) AS fate FROM public.carriers_of(batch) OFFSET 0) AS carrier;
    held := arrived + unsettled;
    is_open := NOT isempty(unsettled - arrived);
END $$;

-- delivered, unknown, under_way, failed (it keeps its rows until a person decides), postponed (its rows go into a later
-- piece, as when an API was busy) or unsent (given up, replaced or too late).
CREATE FUNCTION public.standing_of_piece(job public.export_jobs) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
    IF job.status <> 'Failed' THEN
        RETURN CASE WHEN job.status = 'Completed' THEN 'delivered' WHEN job.status = 'OutcomeUnknown' THEN 'unknown'
                    WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'under_way'
                    WHEN job.rejection ->> 'code' = 'rows_moved_on' THEN 'postponed' ELSE 'unsent' END;
    ELSIF EXISTS (SELECT FROM export_jobs AS one WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                    AND (created_at > job.created_at OR EXISTS (
                         SELECT FROM cancellation_requests WHERE tenant_id = one.tenant_id AND job_id = one.id AND recorded_at > job.created_at OFFSET 0)))
          OR EXISTS (SELECT FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND job_id = job.id
                                            AND closed_as = 'dismissed' AND state = 'failed') THEN
        RETURN 'unsent';
    END IF;
    -- A purge removes the event, and passes over a piece that needs a person.
    RETURN CASE WHEN job.purged_at IS NOT NULL
                     OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND attempt_id = job.attempt_id AND kind = 'Finished'
                                                                    AND detail @? '$.**.was_unavailable')
                        AND job.failure_reason = 'NotDelivered' AND NOT EXISTS (SELECT FROM job_answers WHERE job_id = job.id AND result = 'refused')
                THEN 'postponed' ELSE 'failed' END;
END $_$;
REVOKE ALL ON FUNCTION standing_of_piece(job export_jobs) FROM PUBLIC;

-- How the latest recorded version of each row stands, and in which job. The standing is null if no file has the row.
CREATE FUNCTION public.standing_of_rows(keys uuid[]) RETURNS TABLE(place bigint, standing text, digest bigint, built_at timestamp with time zone, job uuid)
    LANGUAGE plpgsql STABLE
    SET enable_hashjoin TO 'on'
    SET work_mem TO '32MB'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT one.place, one.key, entry.* FROM unnest(keys) WITH ORDINALITY AS one (key, place)
        LEFT JOIN LATERAL (SELECT own.batch_id, own.position, own.digest FROM row_entries AS own WHERE own.key = one.key AND is_current LIMIT 1) AS entry ON true),
    file AS (
        SELECT batch.id, batch.built_at, (carrier.job).id AS job, (carrier.job).created_at, coalesce(carrier.positions, '{[0,)}') AS positions,
               answers.refused_rows > 0 AS has_refusals,
               CASE WHEN answers.refused_rows > 0 THEN written_off_parts((carrier.job).id) END AS written_off,
               -- Any row that the partner has not named may be among those that they lack.
               answers.result = 'partly_accepted' AND NOT answers.accepts_the_rest
                   AND (answers.counts_disagree OR answers.refused_groups > 0 OR answers.refused_rows = 0) AS has_unnamed_refusals,
               CASE WHEN answers.result IN ('partly_accepted', 'refused') THEN EXISTS (
                   SELECT FROM problems WHERE tenant_id = (carrier.job).tenant_id AND delivery_key = owed_key(carrier.job) AND closed_as = 'dismissed'
                                          AND state IN ('rows_refused', 'contradicted') AND problems.raised_at >= answers.raised_at) END AS is_given_up,
               CASE
                   WHEN batch.kind = 'skip' THEN CASE WHEN batch.built_at IS NULL THEN 'owed' ELSE 'written_off' END
                   WHEN fate = 'pending' THEN 'on_its_way'
                   WHEN fate = 'in_doubt' OR answers.is_disputed THEN 'in_doubt'
                   WHEN fate IS DISTINCT FROM 'arrived' THEN 'owed'
                   WHEN answers.result = 'refused' THEN 'refused'
                   WHEN EXISTS (SELECT FROM events WHERE job_id = (carrier.job).id AND type = 'job.contradicted' AND detail ->> 'status' = 'Completed')
                       THEN 'in_doubt'
                   ELSE 'delivered' END AS standing
        FROM row_batches AS batch
        LEFT JOIN LATERAL (SELECT one.*, fate_of_rows(one.job) AS fate FROM carriers_of(batch) AS one OFFSET 0) AS carrier ON true
        LEFT JOIN LATERAL (SELECT * FROM job_answers WHERE job_id = (carrier.job).id LIMIT 1) AS answers ON true
        WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM found))),
    -- Of several files with the same row, the one that got furthest counts.
    part AS MATERIALIZED (
        SELECT file.*, positions - coalesce(range_agg(positions) OVER (
                   PARTITION BY id ORDER BY array_position('{delivered,refused,in_doubt,on_its_way}', file.standing), created_at
                   ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), '{}') AS own_positions
        FROM file)
    SELECT found.place,
           CASE WHEN has_refusals AND EXISTS (SELECT FROM findings_about(found.key) WHERE result = 'refused' OFFSET 0)
                     AND (verdict_of_row(part.job, found.key)).result = 'refused'
                    THEN CASE WHEN (verdict_of_row(part.job, found.key)).is_disputed THEN 'in_doubt'
                              WHEN is_given_up OR is_refused_in(written_off, found.key) THEN 'written_off' ELSE 'refused' END
                WHEN part.standing = 'refused' AND is_given_up THEN 'written_off'
                WHEN part.standing = 'delivered' AND has_unnamed_refusals
                     AND NOT EXISTS (SELECT FROM findings_about(found.key) AS said JOIN answer_parts AS tied ON tied.id = said.part_id
                                     WHERE said.result = 'accepted' AND tied.job_id = part.job OFFSET 0) THEN 'in_doubt'
                WHEN found.batch_id IS NOT NULL THEN coalesce(part.standing, 'owed') END,
           found.digest, part.built_at, part.job
    FROM found LEFT JOIN part ON part.id = found.batch_id AND found.position <@ own_positions;
END $$;
REVOKE ALL ON FUNCTION standing_of_rows(keys uuid[]) FROM PUBLIC;

-- True if the destination's standing order is from before a restore or failover. It replaces nothing until a person
-- gives it again.
CREATE FUNCTION public.standing_order_is_held(destination uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN coalesce((SELECT times > 0 AND NOT history_is_known(NULL, known_system, known_timeline, true)
                     FROM standing_orders WHERE destination_id = destination ORDER BY id DESC LIMIT 1), false);
END $$;

-- What the standing order in force does about a failed job that is the latest of its key. The verdict due means that
-- the next sweep replaces it; held and waits_for_newer mean that the order may still do so; every other verdict names
-- why it never will. No row: there is no order, or no such job.
CREATE FUNCTION public.standing_order_outlook(failed public.export_jobs) RETURNS TABLE(standing_order bigint, verdict text)
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    in_force standing_orders;
BEGIN
    IF failed.status <> 'Failed' OR failed.purged_at IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO in_force FROM standing_orders WHERE destination_id = failed.destination_id ORDER BY id DESC LIMIT 1;
    IF coalesce(in_force.times, 0) = 0 OR is_retired(failed.destination_id)
       OR EXISTS (SELECT FROM export_jobs
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND created_at > failed.created_at) THEN
        RETURN;
    END IF;
    standing_order := in_force.id;
    -- An order that is changed keeps what the orders before it had promised, unless a withdrawal or a restore lies between.
    IF NOT EXISTS (
        SELECT FROM standing_orders AS given
        JOIN export_attempt_events AS event
            ON event.job_id = failed.id AND event.kind <> 'DeliveryEvidence' AND event.recorded_at > given.recorded_at
        WHERE given.destination_id = failed.destination_id
          AND (given.id = in_force.id
               OR NOT EXISTS (SELECT FROM standing_orders AS later
                              WHERE later.destination_id = given.destination_id AND later.id >= given.id
                                AND ((later.known_system, later.known_timeline) <> (in_force.known_system, in_force.known_timeline)
                                     OR later.times <= (SELECT count(standing_order_id) FROM export_jobs
                                                        WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key))))) THEN
        verdict := 'failed_before';
    ELSIF was_canceled(failed) THEN
        verdict := 'canceled';
    ELSIF failed.failure_reason = 'BuildFailed' THEN
        -- A build that failed would fail again.
        verdict := 'build_failed';
    ELSIF in_force.times <= (SELECT count(standing_order_id) FROM export_jobs
                             WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key) THEN
        verdict := 'used_up';
    ELSIF EXISTS (SELECT FROM deliveries
                  WHERE tenant_id = failed.tenant_id AND delivery_key = failed.delivery_key AND not_after < statement_timestamp()) THEN
        verdict := 'too_late';
    ELSIF EXISTS (SELECT FROM deliveries AS key JOIN uploads ON uploads.id = key.upload_id
                  WHERE key.tenant_id = failed.tenant_id AND key.delivery_key = failed.delivery_key AND removed_at IS NOT NULL)
          OR EXISTS (SELECT FROM turns
                     WHERE original_job_id = coalesce(failed.replaces_job_id, failed.id) AND released_by IS NOT NULL)
          OR (coalesce(failed.resends, failed.piece_of, set_of(failed)) IS NOT NULL
              AND (NOT EXISTS (SELECT FROM file_for_replacement(failed.tenant_id, failed.delivery_key)) OR set_has_ended(set_of(failed)))) THEN
        verdict := 'not_replaceable';
    ELSIF failed.publish_intended_at IS NOT NULL OR failed.failure_reason NOT IN ('AttemptsExhausted', 'NotDelivered') THEN
        verdict := 'may_have_arrived';
    ELSIF installation_is_held() THEN
        verdict := 'held';
    ELSIF standing_order_is_held(failed.destination_id) THEN
        verdict := 'not_renewed';
    ELSIF NOT is_unsent(failed) THEN
        verdict := 'may_have_arrived';
    ELSE
        verdict := coalesce((SELECT CASE WHEN arrived THEN 'overtaken' ELSE 'waits_for_newer' END FROM newer_delivery(failed)), 'due');
    END IF;
    RETURN NEXT;
END $$;
REVOKE ALL ON FUNCTION standing_order_outlook(failed export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION standing_order_outlook TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Records a person's word on the last number that was used, in the period of a day if the counter has `reset`. It
-- returns the deliveries that are in the way, or else those that lose their numbers.
CREATE FUNCTION public.state_last_serial(destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean) RETURNS TABLE(obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    today date;
    days date[];
    stated_round integer;
    was_restored boolean;
    above uuid[];
BEGIN
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    SELECT serial_day(rules, clock_timestamp()), serial_period(rules, coalesce(of_day, serial_day(rules, clock_timestamp()))),
           round + started_again::integer, NOT history_is_known(NULL, known_system, known_timeline, true)
    INTO today, days, stated_round, was_restored
    FROM serial_numbers JOIN destinations ON id = destination_id WHERE id = destination;
    stated_round := coalesce((SELECT in_round FROM highest_serial(destination, days)), stated_round);
    above := ARRAY(SELECT original_job_id FROM turns AS turn
                   WHERE destination_id = destination AND round = stated_round AND turn.serial > stated AND (days IS NULL OR day = ANY (days)));
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above)) AND (one.is_fixed OR NOT one.is_open) ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed
    FROM numbered_deliveries(destination) AS one JOIN turns ON original_job_id = one.job
    WHERE one.job <> ALL (above) AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed
               ELSE one.in_doubt AND one.job <> ALL (keep) AND (days IS NULL OR day = ANY (days)) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- These deliveries take a new number with their next claim.
    RETURN QUERY
    UPDATE turns SET serial = NULL FROM numbered_deliveries(destination) AS one
    WHERE original_job_id = one.job AND one.is_open AND one.job = ANY (above || renumber)
    RETURNING NULL::text, one.job, one.delivery_key, one.serial, one.is_fixed;
    IF days IS NOT NULL THEN
        UPDATE spent_serials SET is_confirmed = false WHERE destination_id = destination AND was_restored;
        DELETE FROM spent_serials WHERE destination_id = destination AND day = ANY (days);
        INSERT INTO spent_serials VALUES (destination, coalesce(of_day, today), stated_round, stated, true);
    END IF;
    UPDATE serial_numbers
    SET last = stated, spent_through = CASE WHEN days IS NULL THEN stated END, round = greatest(round, stated_round),
        doubted_until = CASE WHEN was_restored THEN today ELSE doubted_until END, known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here WHERE destination_id = destination;
    PERFORM wake_next(destination);
END $$;
REVOKE ALL ON FUNCTION state_last_serial(destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION state_last_serial TO waybill_api;

-- The state of a delivery on a line that also stands for its pieces. Their problems are their own, so delivery_state
-- leaves them out.
CREATE FUNCTION public.state_with_pieces(tenant uuid, key text, OUT state text, OUT job uuid) RETURNS record
    LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET jit TO 'off'
    AS $$
DECLARE
    run uuid := (SELECT original_job_id FROM deliveries WHERE tenant_id = tenant AND delivery_key = key AND last_piece IS NOT NULL);
    pieces jsonb;
BEGIN
    SELECT own.state, own.job INTO state, job FROM delivery_state(tenant, key) AS own;
    IF state = 'delivered' AND EXISTS (SELECT FROM unread_results WHERE job_id = job UNION ALL SELECT FROM unread_results WHERE run IS NOT NULL AND run_id = run) THEN
        state := 'contradicted';
    END IF;
    IF run IS NULL THEN
        RETURN;
    END IF;
    pieces := (SELECT describe_pieces(one) FROM export_jobs AS one WHERE id = job);
    state := CASE
        WHEN pieces -> 'problems' <> '[]' THEN pieces #>> '{problems,0,state}'
        WHEN state NOT IN ('delivered', 'rows_settled') THEN state
        WHEN pieces -> 'under_way' <> '0' THEN 'waiting'
        WHEN pieces_owe_rows(run) THEN CASE WHEN caller_is_0_3_0() THEN 'waiting' ELSE 'rows_to_follow' END
        WHEN pieces -> 'unsent' <> '0' OR EXISTS (
            SELECT FROM export_jobs AS piece WHERE piece_of = run AND (
                SELECT true FROM problems AS one WHERE tenant_id = tenant AND delivery_key = piece.delivery_key
                                                   AND closed_as = 'dismissed' AND one.state = 'contradicted' LIMIT 1)) THEN 'dismissed'
        ELSE state END;
END $$;
REVOKE ALL ON FUNCTION state_with_pieces(tenant uuid, key text, OUT state text, OUT job uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION state_with_pieces TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- How a delivery stands, given how its file stands and which of its rows are owed.
CREATE FUNCTION public.state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) RETURNS text
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    batch row_batches;
    has_failed boolean := of_file IN ('failed', 'rejected');
    owes boolean := false;
BEGIN
    IF NOT (has_failed OR of_file IN ('delivered', 'nothing_to_send', 'canceled', 'dismissed')
            OR (of_file = 'contradicted' AND was_released_whole(shown))) THEN
        RETURN of_file;
    END IF;
    FOR batch IN SELECT * FROM batches_of_delivery(tenant, of_key) LOOP
        IF NOT has_failed AND (batch.rows_dropped > 0 OR EXISTS (SELECT FROM rows_owed_by(batch) WHERE needs_person)) THEN
            RETURN 'rows_owed';
        END IF;
        owes := owes OR EXISTS (SELECT FROM rows_owed_by(batch));
    END LOOP;
    IF owes THEN
        RETURN CASE WHEN has_failed THEN of_file ELSE 'rows_to_follow' END;
    ELSIF of_file = 'contradicted' THEN
        RETURN 'rows_settled';
    ELSIF NOT has_failed OR batch.id IS NULL THEN
        RETURN of_file;
    END IF;
    -- A partner may wait for the file itself: for its number, for the rest of its set, or for an empty one.
    RETURN CASE WHEN (SELECT bool_and(is_made_up_for(one)) AND bool_or(rows_taken > 0 OR built_at IS NULL) FROM batches_of_delivery(tenant, of_key) AS one)
                     AND NOT EXISTS (SELECT FROM export_jobs AS job WHERE tenant_id = tenant AND delivery_key = of_key
                                       AND (fate_of_rows(job) <> 'returned' OR set_has_begun(id) OR id = turn_holder(destination_id)))
                THEN 'rows_settled' ELSE of_file END;
END $$;
REVOKE ALL ON FUNCTION state_with_rows(tenant uuid, of_key text, of_file text, shown uuid) FROM PUBLIC;

-- The deliveries of a destination in this time, with their totals. Null if it has delivered more than the most that are
-- asked for.
CREATE FUNCTION public.statement_of(destination uuid, since timestamp with time zone, before timestamp with time zone, most integer) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET jit TO 'off'
    AS $$
BEGIN
    IF (SELECT count(*) FROM (SELECT FROM export_jobs AS one
                              WHERE destination_id = destination AND status = 'Completed' AND member_of IS NULL AND created_at < before
                                AND time_of_leaving(one) >= since AND time_of_leaving(one) < before LIMIT most + 1) AS first) > most THEN
        RETURN NULL;
    END IF;
    RETURN (
        WITH line AS MATERIALIZED (
            SELECT arrival, max(time_of_leaving(job)) AS at, count(*) AS files,
                   totals_of(array_agg(job ORDER BY time_of_leaving(job))) || jsonb_build_object(
                       'arrival', arrival, 'may_be_twice', bool_or(may_be_twice),
                       'files_in_set', max((SELECT nullif(count(*), 0) + 1 FROM export_jobs WHERE member_of = (SELECT set_of(job)) AND replaces_job_id IS NULL)),
                       'is_disputed', bool_or(CASE WHEN (SELECT is_disputed OR disputed_rows > 0 FROM job_answers WHERE job_id = (job).id) THEN true
                                                   WHEN latest_contradiction((job).id) IS NULL THEN false
                                                   ELSE (file_state((job).tenant_id, owed_key(job))).state = 'contradicted' END)) AS told
            FROM files_that_left(destination, since, before) GROUP BY owed_key(job), arrival),
        summed AS (
            SELECT arrival, query, currency, sum(rows) AS rows, sum(sent)::text AS sent, sum(accepted)::text AS accepted, sum(refused)::text AS refused
            FROM line, jsonb_to_recordset(told -> 'sums') AS one (query text, currency text, rows bigint, sent numeric, accepted numeric, refused numeric)
            GROUP BY arrival, query, currency)
        SELECT jsonb_build_object(
            'may_lack_files', was_lost_since(since),
            'deliveries', ARRAY(SELECT told FROM line ORDER BY at, told ->> 'delivery_key'),
            'totals', ARRAY(
                SELECT jsonb_build_object(
                    'arrival', arrival, 'files', sum(files), 'rows', sum((told ->> 'rows')::bigint),
                    'accepted_rows', sum((told ->> 'accepted_rows')::bigint), 'refused_rows', sum((told ->> 'refused_rows')::bigint),
                    'sums', ARRAY(SELECT to_jsonb(summed) - 'arrival' FROM summed WHERE summed.arrival = line.arrival ORDER BY query, currency))
                FROM line GROUP BY arrival ORDER BY arrival)));
END $$;
REVOKE ALL ON FUNCTION statement_of(destination uuid, since timestamp with time zone, before timestamp with time zone, most integer) FROM PUBLIC;
GRANT ALL ON FUNCTION statement_of TO waybill_api, waybill_reader;

-- What is unfinished between us and a destination's partner.
CREATE FUNCTION public.still_owed(destination uuid) RETURNS jsonb
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'open_jobs', (SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status IN ('Queued', 'Running', 'Delivering')),
            'unknown_outcomes', (SELECT count(*) FROM export_jobs WHERE destination_id = destination AND status = 'OutcomeUnknown'),
            'problems', (SELECT count(*) FROM open_problems WHERE destination_id = destination AND needs_person AND state <> 'unknown'),
            'rows', (SELECT count(*) FROM owed_at(destination)),
            'open_periods', (SELECT count(*) FROM open_periods WHERE destination_id = destination AND closed_at IS NULL),
            'awaited_answers', files, 'answers_until', until,
            'last_runs', ARRAY(
                SELECT jsonb_build_object('schedule', name, 'at', last_occurrence)
                FROM (SELECT name, last_occurrence FROM schedules WHERE destination_id = destination
                      UNION ALL
                      SELECT name, last_occurrence FROM removed_schedules
                      WHERE destination_id = destination
                        AND (NOT closed OR chain IN (SELECT unnest(chains) FROM retirements WHERE destination_id = destination))) AS known
                ORDER BY name))
        FROM awaited_answers(destination));
END $$;
REVOKE ALL ON FUNCTION still_owed(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION still_owed TO waybill_api;

-- Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.
CREATE FUNCTION public.store_findings(of_answer uuid, token uuid, findings public.finding[]) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    answer answers;
    kinds text[];
    unquoted uuid[];
    carried jsonb;
    part_of bigint[] := array_fill(0::bigint, ARRAY[cardinality(findings)], ARRAY[coalesce(findings[1].number, 1)]);
    found_part bigint;
    place integer;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by') WHERE answer.about_job IS NULL);
    unquoted := ARRAY(SELECT digest FROM unnest(findings) WHERE 'rows' = ANY (kinds) AND quote IS NULL AND subject = 'row');
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM (SELECT * FROM jobs_with_rows(unquoted) WHERE NOT answer.rules ? 'quotes_labels'
          UNION ALL
          SELECT * FROM jobs_with_labels(unquoted) WHERE answer.rules ? 'quotes_labels') AS found;
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest::text, '{}') END AS jobs,
               array_agg(number) AS numbers
        FROM unnest(findings) GROUP BY 1, 2, 3 ORDER BY min(number)
    LOOP
        found_part := part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[]);
        FOREACH place IN ARRAY named.numbers LOOP
            part_of[place] := found_part;
        END LOOP;
    END LOOP;
    WITH finding AS MATERIALIZED (SELECT *, part_of[number] AS part_id FROM unnest(findings)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason FROM finding WHERE subject IN ('row', 'line', 'group')),
    noticed AS (INSERT INTO answer_notices (part_id, number, code, reason) SELECT part_id, number, code, reason FROM finding WHERE is_notice),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason FROM finding WHERE subject = 'file' ORDER BY part_id, severity(result) DESC, number),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject IN ('row', 'line', 'group')) AS named_rows,
               count(*) FILTER (WHERE subject IN ('row', 'line', 'group') AND result = 'refused') AS refusals,
               max(counted) FILTER (WHERE subject = 'total') AS total, sum(counted) FILTER (WHERE result = 'accepted') AS accepted,
               sum(counted) FILTER (WHERE subject = 'count' AND result = 'received') AS pending, sum(counted) FILTER (WHERE result = 'refused') AS refused
        FROM finding GROUP BY part_id)
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        counted_rows = greatest(counted_rows, total), counted_accepted = coalesce(counted_accepted + accepted, counted_accepted, accepted),
        counted_pending = coalesce(counted_pending + pending, counted_pending, pending),
        counted_refused = coalesce(counted_refused + refused, counted_refused, refused),
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed LEFT JOIN worst USING (part_id) WHERE part.id = summed.part_id;
    RETURN true;
END $$;
REVOKE ALL ON FUNCTION store_findings(of_answer uuid, token uuid, findings finding[]) FROM PUBLIC;
GRANT ALL ON FUNCTION store_findings TO waybill_worker;

-- A job that asked the same query with the same scope after this batch had returned its rows, and delivered all that
-- were due.
CREATE FUNCTION public.successor_of_batch(batch public.row_batches) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_of_piece(batch) THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT (later).job_id
            FROM (SELECT later FROM public.row_batches AS later
                  WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.returned_at
                  ORDER BY coalesce(built_at, 'infinity') LIMIT 1000) AS next, public.standing_of_batch(later) AS now
            WHERE (later).kind = 'file' AND (later).repeats IS NULL AND NOT is_of_piece(later) AND (later).scope_digest = batch.scope_digest
              AND (later).began_at >= batch.returned_at AND (later).rows_deferred = 0
              AND NOT now.is_open AND NOT isempty(now.held) AND int4range(0, (later).rows_read) <@ now.held
            LIMIT 1);
END $$;
REVOKE ALL ON FUNCTION successor_of_batch(batch row_batches) FROM PUBLIC;

-- The exact sums of the rows in these jobs' files, and of those that the partner has accepted and refused, unless their
-- answers about a file disagree.
CREATE FUNCTION public.sums_of(senders public.export_jobs[]) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(total ORDER BY query, currency), '[]') FROM (
            SELECT query, currency, count(*) AS rows, sum(amount)::text AS sent,
                   (sum(amount) FILTER (WHERE verdict = 'accepted'))::text AS accepted, (sum(amount) FILTER (WHERE verdict = 'refused'))::text AS refused
            FROM (SELECT DISTINCT ON (own.batch_id, own.position) known.query, own.currency, own.amount, CASE
                      WHEN answers.job_id IS NULL OR answers.is_disputed OR answers.disputed_rows > 0 THEN NULL
                      WHEN answers.result = 'refused' THEN 'refused'
                      -- This is verdict_of_row, without reading the job's answers again for each row.
                      ELSE coalesce((SELECT max(result) FILTER (WHERE result <> 'received' OR answers.pending_rows > 0) FROM (
                                         SELECT result FROM findings_about(own.key) WHERE part_id + 0 = ANY (tied.parts) AND NOT is_group
                                         ORDER BY severity(result) DESC LIMIT 1) AS named),
                                    CASE WHEN answers.accepts_the_rest THEN 'accepted' END) END AS verdict
                  FROM unnest(senders) AS sender CROSS JOIN rows_carried_by(sender) AS carried
                  CROSS JOIN LATERAL (SELECT array_agg((part).id) AS parts FROM parts_of_job(sender.id)) AS tied
                  JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS known ON known.id = batch.record_id
                  CROSS JOIN LATERAL (SELECT * FROM row_amounts WHERE batch_id = batch.id AND position >= lower(carried.positions)
                                        AND position < coalesce(upper(carried.positions), batch.rows_read) OFFSET 0) AS own
                  LEFT JOIN job_answers AS answers ON answers.job_id = sender.id
                  WHERE batch.built_at IS NOT NULL ORDER BY own.batch_id, own.position, verdict DESC NULLS LAST) AS judged
            GROUP BY query, currency) AS total);
END $$;
REVOKE ALL ON FUNCTION sums_of(senders export_jobs[]) FROM PUBLIC;

-- Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead, and
-- with the other destination that must be resumed first, if there is one.
CREATE FUNCTION public.take_login_turn(destination uuid, who uuid, presented bytea, seconds double precision, OUT admitted boolean, OUT refused jsonb, OUT refused_for text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal stands while its destination needs attention. Whoever was refused needs a few seconds to record that.
    SELECT login.refusal, CASE WHEN member.id <> destination AND member.attention_since IS NOT NULL THEN member.id::text END
    INTO refused, refused_for
    FROM destinations AS member
    JOIN logins AS login ON login.destination_id = member.id
    WHERE lower(member.endpoint) = account AND login.refusal IS NOT NULL
      AND (member.id = destination OR login.credentials = presented)
      AND (member.attention_since IS NOT NULL OR login.refused_at > clock_timestamp() - interval '15 seconds')
    ORDER BY member.id = destination DESC
    LIMIT 1;
    admitted := refused IS NULL AND NOT EXISTS (
        SELECT FROM destinations AS member
        JOIN logins AS login ON login.destination_id = member.id
        WHERE lower(member.endpoint) = account AND login.holder <> who AND login.expires_at > clock_timestamp());
    IF admitted THEN
        INSERT INTO logins (destination_id, holder, expires_at)
        VALUES (destination, who, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (destination_id) DO UPDATE SET holder = who, expires_at = excluded.expires_at;
    END IF;
END $$;
REVOKE ALL ON FUNCTION take_login_turn(destination uuid, who uuid, presented bytea, seconds double precision, OUT admitted boolean, OUT refused jsonb, OUT refused_for text) FROM PUBLIC;
GRANT ALL ON FUNCTION take_login_turn TO waybill_recovery, waybill_worker;

-- Gives a new destination the record of the one whose place it takes. If their keys differ, a person must skip the rows
-- that have left.
CREATE FUNCTION public.take_over_record(known public.row_records) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    earlier row_records := (SELECT one FROM row_records AS one
                            WHERE destination_id = known.question_about::uuid AND query = known.query AND row_key = known.row_key AND retired_at IS NULL);
BEGIN
    UPDATE row_records SET question = NULL, lacks_earlier_files = true WHERE id = known.id;
    IF earlier.id IS NOT NULL THEN
        -- The two change places, so the earlier destination waits for a person if it is ever used again.
        UPDATE row_records SET query = '' WHERE id = known.id;
        UPDATE row_records SET destination_id = known.destination_id, send = known.send, receiver = known.receiver WHERE id = earlier.id;
        UPDATE row_records SET destination_id = earlier.destination_id, send = earlier.send, receiver = earlier.receiver, query = earlier.query
        WHERE id = known.id;
    END IF;
END $$;
REVOKE ALL ON FUNCTION take_over_record(known row_records) FROM PUBLIC;

-- Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the batch
-- takes no more.
CREATE FUNCTION public.take_rows(named bigint, first integer, keys uuid[], digests bigint[]) RETURNS integer[]
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    own row_batches;
    offered integer[];
    passed uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
    owed integer[];
    is_in_debt boolean;
    takes_all_new boolean;
BEGIN
    -- finish_rows commits durably, and notices if a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    is_in_debt := EXISTS (SELECT FROM row_batches WHERE record_id = own.record_id AND has_debts);
    takes_all_new := own.repeats IS NULL AND own.max_rows IS NULL
                     AND NOT (is_in_debt AND EXISTS (SELECT FROM debts_in(own.record_id) WHERE needs_person AND why IN ('held', 'late', 'unsure')));
    PERFORM compare_with_earlier_files(own, keys) WHERE own.counts_debts AND own.repeats IS NULL;
    -- Many rows that all seem new are first tried as a whole, which takes a third less time.
    IF takes_all_new AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
            taken := ARRAY(SELECT generate_series(first, first + cardinality(keys) - 1));
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    IF taken IS NULL AND own.kind = 'file' AND own.send = 'once' AND takes_all_new THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM rows_to_offer(keys, digests, own.send)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- Some rows may be taken from the batch that has them. Those entries make room first.
        SELECT array_agg(place) FILTER (WHERE fits), array_agg(key) FILTER (WHERE fits AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE fits AND holder IS NOT NULL), count(*) FILTER (WHERE verdict = 'defer'),
               array_agg(place) FILTER (WHERE NOT fits)
        INTO offered, passed, holders, deferred, owed
        FROM (SELECT *, verdict = 'take' AND coalesce(own.rows_taken + count(*) FILTER (WHERE verdict = 'take') OVER (ORDER BY place) <= own.max_rows, true) AS fits
              FROM verdicts_on_offer(own, keys, digests) WHERE verdict IS NOT NULL) AS judged;
        PERFORM add_debts(own, array_agg(keys[place]), array_agg(digests[place]), 'due', true) FROM unnest(owed) AS place HAVING count(*) > 0;
        UPDATE row_entries SET is_current = false WHERE key = ANY (passed) AND is_current;
        UPDATE row_batches SET was_passed = true WHERE id = ANY (holders) AND NOT was_passed;
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT one.key, one.digest, named, first + place - 1
            FROM unnest(ARRAY(SELECT keys[place] FROM unnest(offered) AS place), ARRAY(SELECT digests[place] FROM unnest(offered) AS place), offered)
                AS one (key, digest, place)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    END IF;
    PERFORM see_debts(own, keys, digests) WHERE is_in_debt;
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0), rows_deferred = rows_deferred + deferred,
        rows_left = rows_left + coalesce(cardinality(owed), 0) - deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
REVOKE ALL ON FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[]) FROM PUBLIC;
GRANT ALL ON FUNCTION take_rows TO waybill_worker;

-- Takes or renews a slot. Null: sessions are not limited. False: it is not this holder's turn; one that waits keeps its
-- place.
CREATE FUNCTION public.take_session_slot(destination uuid, who uuid, seconds double precision, waits boolean) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    admitted boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM destination_limits WHERE destination_id = destination AND sessions IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 1)) FROM destinations WHERE id = destination;
    DELETE FROM session_slots WHERE destination_id = destination AND expires_at < clock_timestamp();
    admitted := (SELECT exhausted_sessions(destination, who)) IS NULL;
    IF admitted OR waits THEN
        INSERT INTO session_slots (holder, destination_id, expires_at)
        VALUES (who, destination, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (holder) DO UPDATE SET expires_at = excluded.expires_at;
    END IF;
    RETURN admitted;
END $$;
REVOKE ALL ON FUNCTION take_session_slot(destination uuid, who uuid, seconds double precision, waits boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION take_session_slot TO waybill_reconciler, waybill_recovery, waybill_worker;

-- Gives the key of a claimed job its turn and its number, unless it has them.
CREATE FUNCTION public.take_turn(job public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    turn turns := (SELECT one FROM turns AS one WHERE original_job_id = original);
    of_day date;
    taken record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO turns (original_job_id, destination_id) SELECT original, destination.id WHERE turn.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF turn.serial IS NOT NULL THEN
        -- A key keeps its number, unless a change of the rules has made that number unusable before any file had it.
        UPDATE turns SET serial = NULL
        WHERE original_job_id = original AND destination.rules ? 'counting'
          AND (serial > serial_limit(destination.rules, destination.manifest) OR (of_day IS NOT NULL AND day IS DISTINCT FROM of_day))
          AND NOT EXISTS (SELECT FROM export_jobs
                          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                            AND (expected_file_name IS NOT NULL OR EXISTS (SELECT FROM kept_files WHERE job_id = id)));
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    SELECT * INTO taken FROM next_serial(destination.id, of_day);
    UPDATE serial_numbers
    SET last = taken.number, round = greatest(round, taken.in_round), spent_through = CASE WHEN round = taken.in_round THEN spent_through END
    WHERE destination_id = destination.id AND taken.number IS NOT NULL;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day, counted_on, day_serial, rows_before)
    SELECT original, destination.id, taken.number, taken.in_round, of_day, counts.* FROM next_counts(destination.id, time_in_names(original), taken.number) AS counts
    ON CONFLICT (original_job_id) DO UPDATE SET serial = excluded.serial, round = excluded.round, day = excluded.day,
        counted_on = excluded.counted_on, day_serial = excluded.day_serial, rows_before = excluded.rows_before;
END $$;
REVOKE ALL ON FUNCTION take_turn(job export_jobs) FROM PUBLIC;

-- Tells a new channel of the incidents that are open. Further failures from their causes make no message, so it would
-- never hear of them.
CREATE FUNCTION public.tell_open_incidents() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    IF TG_OP = 'INSERT' OR OLD.types = '{}' OR OLD.kind <> 'notify' THEN
        PERFORM lock_incidents();
        PERFORM add_to_channel(id, 'notify:' || NEW.name)
        FROM (SELECT id FROM events WHERE id IN (SELECT event_id FROM incidents WHERE joint_id IS NULL) ORDER BY id) AS announcement;
    END IF;
    RETURN NULL;
END $$;

-- A person ties a part that fits no job, or several. Without a number, it is the only such part of the answer. A tie is
-- never undone.
CREATE FUNCTION public.tie_answer(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    answer answers;
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE tenant_id = tenant AND id = to_job);
    untied bigint[];
BEGIN
    SELECT * INTO answer FROM answers WHERE tenant_id = tenant AND id = of_answer FOR NO KEY UPDATE;
    untied := ARRAY(SELECT id FROM answer_parts WHERE answer_id = answer.id AND job_id IS NULL AND coalesce(number = part_number, true));
    IF answer.id IS NULL THEN
        RETURN 'NoSuchAnswer';
    ELSIF job.id IS NULL THEN
        RETURN 'NoSuchJob';
    ELSIF answer.outcome IS DISTINCT FROM 'read' THEN
        RETURN 'NotRead';
    ELSIF cardinality(untied) = 0 THEN
        RETURN 'NothingToTie';
    ELSIF cardinality(untied) > 1 THEN
        RETURN 'SeveralParts';
    ELSIF job.destination_id <> answer.destination_id THEN
        RETURN 'OtherDestination';
    ELSIF NOT coalesce(job.delivery_authorized_at < answer.listed_at AND may_have_arrived(job), false) THEN
        RETURN 'NotSentBefore';
    END IF;
    UPDATE answer_parts SET job_id = to_job, tied_by = 'person', why_untied = NULL, decided_by = person, decided_because = reason WHERE id = untied[1];
    PERFORM settle_answer(of_answer);
    RETURN 'Tied';
END $$;
REVOKE ALL ON FUNCTION tie_answer(tenant uuid, of_answer uuid, part_number integer, to_job uuid, person text, reason text) FROM PUBLIC;
GRANT ALL ON FUNCTION tie_answer TO waybill_api;

-- The time that {date} and {time} show in the names of a job. The claim gives plugins the same.
CREATE FUNCTION public.time_in_names(job uuid) RETURNS timestamp with time zone
    LANGUAGE sql STABLE
    RETURN (SELECT COALESCE(original.occurrence, original.created_at) AS "coalesce" FROM (public.export_jobs own JOIN public.export_jobs original ON ((original.id = COALESCE(own.replaces_job_id, own.id)))) WHERE (own.id = time_in_names.job));

-- When a job's file left. If a restore has forgotten that, it is when the job was created.
CREATE FUNCTION public.time_of_leaving(job public.export_jobs) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE((job).publish_intended_at, (job).delivery_authorized_at, (job).created_at);

-- The names, rows, sums and approvers of some files of one delivery, which are given in their order. Sums of which a
-- purge may have removed a part are left out.
CREATE FUNCTION public.totals_of(senders public.export_jobs[]) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    last export_jobs := senders[cardinality(senders)];
    -- Such a job's row need not describe the file that has arrived.
    known export_jobs[] := ARRAY(SELECT sender FROM unnest(senders) AS sender WHERE NOT delivery_forgotten);
    has_record boolean := EXISTS (SELECT FROM row_records WHERE destination_id = last.destination_id);
    is_purged boolean := has_record AND EXISTS (
        SELECT FROM unnest(known) AS sender, rows_carried_by(sender) AS carried
        JOIN row_batches AS batch ON batch.id = carried.batch_id JOIN row_records AS record ON record.id = batch.record_id
        WHERE batch.began_at <= record.purged_until);
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'job', coalesce(last.member_of, last.id), 'delivery_key', owed_key(last), 'at', time_of_leaving(last),
            'files', coalesce(jsonb_agg(name ORDER BY ordinality) FILTER (WHERE name IS NOT NULL), '[]'),
            'references', coalesce(jsonb_agg(DISTINCT reference) FILTER (WHERE reference IS NOT NULL), '[]'),
            'rows', sum(rows),
            'accepted_rows', sum(accepted_rows) FILTER (WHERE NOT is_refused),
            'refused_rows', sum(CASE WHEN is_refused THEN rows WHEN result <> 'received' THEN refused_rows END),
            'is_refused', coalesce(bool_or(is_refused), false),
            'sums', CASE WHEN has_record AND NOT is_purged THEN sums_of(known) ELSE '[]' END,
            'has_purged_sums', is_purged,
            'is_forgotten', cardinality(known) < cardinality(senders),
            'approved_by', coalesce(jsonb_agg(DISTINCT approver) FILTER (WHERE approver IS NOT NULL), '[]'))
        FROM (SELECT sender.ordinality, coalesce(sender.expected_file_name, kept.name) AS name, reference_of(known[sender.ordinality]) AS reference,
                     coalesce(sender.row_count, kept.row_count) AS rows, said.result, said.accepted_rows,
                     CASE WHEN NOT said.is_disputed THEN said.refused_rows END AS refused_rows, said.result = 'refused' AS is_refused,
                     coalesce(kept.approved_by, (SELECT approved_by FROM small_exports WHERE job_id = sender.id)) AS approver
              FROM unnest(known) WITH ORDINALITY AS sender
              LEFT JOIN kept_files AS kept ON kept.job_id = sender.id LEFT JOIN job_answers AS said ON said.job_id = sender.id) AS file);
END $$;
REVOKE ALL ON FUNCTION totals_of(senders export_jobs[]) FROM PUBLIC;

-- The first pieces of a run that need a person.
CREATE FUNCTION public.troubled_pieces(run public.export_jobs, most integer) RETURNS TABLE(job uuid, delivery_key text, name text, state text)
    LANGUAGE plpgsql STABLE ROWS 5
    AS $$
DECLARE
    problem uuid;
BEGIN
    FOR problem IN
        SELECT id FROM problems AS one WHERE tenant_id = run.tenant_id AND closed_at IS NULL AND destination_id = run.destination_id
          AND (SELECT piece_of FROM export_jobs AS piece WHERE tenant_id = one.tenant_id AND piece.delivery_key = one.delivery_key LIMIT 1)
              = coalesce(run.replaces_job_id, run.id)
        ORDER BY opened_at
    LOOP
        RETURN QUERY SELECT one.job_id, one.delivery_key, (SELECT kept.name FROM kept_files AS kept WHERE job_id = one.job_id), one.state
                     FROM open_problems AS one WHERE id = problem AND needs_person;
        most := most - FOUND::integer;
        EXIT WHEN most = 0;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION troubled_pieces(run export_jobs, most integer) FROM PUBLIC;

-- Ends the wait of records of rows that have got everything back.
CREATE FUNCTION public.trust_records(of_destinations uuid[]) RETURNS void
    LANGUAGE sql
    AS $$
    UPDATE row_records SET known_system = here.system, known_timeline = here.timeline FROM database_history() AS here WHERE destination_id = ANY (of_destinations);
    SELECT wake_job(id) FROM export_jobs WHERE destination_id = ANY (of_destinations) AND status = 'Queued';
$$;
REVOKE ALL ON FUNCTION trust_records(of_destinations uuid[]) FROM PUBLIC;

-- The newest job of the key whose turn it is, unless that key is delivered or released.
CREATE FUNCTION public.turn_holder(destination uuid) RETURNS uuid
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT (array_agg(job.id ORDER BY job.created_at DESC))[1]
            FROM (SELECT * FROM public.turns WHERE destination_id = destination ORDER BY position DESC LIMIT 1) AS turn
            JOIN public.export_jobs AS original ON original.id = turn.original_job_id
            JOIN public.export_jobs AS job USING (tenant_id, delivery_key)
            WHERE turn.released_by IS NULL AND EXISTS (SELECT FROM public.destinations WHERE id = destination AND rules ? 'in_order')
            HAVING NOT bool_or(job.status = 'Completed'));
END $$;

-- The pieces of a run that have not arrived, with the standing of each and the time at which it ended.
CREATE FUNCTION public.undelivered_pieces(run uuid) RETURNS TABLE(original uuid, standing text, ended_at timestamp with time zone)
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT id, 'under_way', NULL::timestamptz FROM export_jobs
    WHERE piece_of = run AND status IN ('Queued', 'Running', 'Delivering') AND replaces_job_id IS NULL
    UNION ALL
    SELECT first.id, CASE WHEN (shown).status <> 'Failed' THEN standing_of_piece(shown)
                          WHEN fate_of_rows(shown) = 'in_doubt' THEN 'unknown'
                          WHEN awaits_standing_order(shown) IS NOT NULL THEN 'under_way' ELSE standing_of_piece(shown) END,
           -- Evidence may show only later that a piece has not arrived.
           (SELECT coalesce(max(recorded_at), first.created_at) FROM export_attempt_events WHERE job_id = (shown).id AND kind <> 'DeliveryEvidence')
    FROM export_jobs AS first, LATERAL (
        SELECT shown FROM export_jobs AS shown WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
        ORDER BY status = 'Completed' DESC, status = 'OutcomeUnknown' DESC, created_at DESC LIMIT 1) AS latest
    WHERE first.piece_of = run AND first.status IN ('Failed', 'OutcomeUnknown', 'Canceled', 'Stopped', 'Rejected') AND first.replaces_job_id IS NULL
      AND (shown).status <> 'Completed';
END $$;
REVOKE ALL ON FUNCTION undelivered_pieces(run uuid) FROM PUBLIC;

-- The publishes that a witness or another entry shows, and that neither the backup nor a journal has.
CREATE FUNCTION public.unjournaled_publishes() RETURNS SETOF text
    LANGUAGE sql STABLE
    AS $$
    SELECT DISTINCT called
    FROM (SELECT attempt_id, fenced_at, coalesce((SELECT delivery_key FROM export_jobs WHERE id = job_id), 'the job ' || job_id), NULL::uuid, NULL FROM forgotten_fences
          UNION ALL
          SELECT (earlier ->> 'attempt')::uuid, (earlier ->> 'at')::timestamptz, format('%s (by the host %s)', earlier ->> 'key', earlier ->> 'by'),
                 (content #>> '{own,job,tenant_id}')::uuid, earlier ->> 'key'
          FROM journal_lines, jsonb_extract_path(content, 'earlier') AS earlier WHERE part = 'publish') AS known (attempt, fenced, called, tenant, key)
    WHERE fenced > last_acceptance() AND NOT EXISTS (SELECT FROM journal_lines WHERE attempt_id = attempt AND part = 'publish')
      AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key AND attempt_id = attempt AND publish_intended_at IS NOT NULL)
$$;
REVOKE ALL ON FUNCTION unjournaled_publishes() FROM PUBLIC;

-- Some deliveries that a person, an answer or a journal shows to have arrived in the time that a restore has lost, and
-- whose rows nobody has skipped since.
CREATE FUNCTION public.unrecorded_deliveries(destination uuid) RETURNS text[]
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT ARRAY(
        SELECT DISTINCT called
        FROM row_records AS known,
             LATERAL (SELECT EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip'
                                       AND built_at > (SELECT max(recorded_at) FROM accepted_losses))) AS since (has_skipped),
             LATERAL (SELECT delivery_key FROM export_jobs AS job
                      WHERE NOT has_skipped AND destination_id = destination AND status = 'Completed' AND delivery_forgotten
                        AND job.created_at > coalesce((SELECT began_at FROM row_batches WHERE id = restored_after), '-infinity')
                        AND NOT EXISTS (SELECT FROM rows_carried_by(job) JOIN row_batches ON id = batch_id WHERE record_id = known.id AND built_at IS NOT NULL)
                      UNION ALL
                      SELECT format('the file that the answer %s is about', name) FROM answers_about_forgotten_files(destination) AS name WHERE NOT has_skipped
                      UNION ALL
                      SELECT key FROM journaled_deliveries() AS one
                      WHERE NOT has_skipped AND one.destination = known.destination_id AND has_arrived AND (lacks_rows OR NOT is_returned)) AS delivery (called)
        WHERE destination_id = destination AND retired_at IS NULL AND send = 'once' AND wait_of_record(known) = 'restored'
        ORDER BY called LIMIT 10)
$$;
REVOKE ALL ON FUNCTION unrecorded_deliveries(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION unrecorded_deliveries TO waybill_api;

-- The keys of a destination whose latest job failed, of which nothing may have arrived, and of which the partner has
-- said nothing. Dismissed ones are left out.
CREATE FUNCTION public.unsent_deliveries(destination uuid) RETURNS TABLE(original uuid, delivery_key text, latest uuid, failure_reason text)
    LANGUAGE sql STABLE
    BEGIN ATOMIC
 SELECT COALESCE(failed.replaces_job_id, failed.id) AS "coalesce",
     failed.delivery_key,
     failed.id,
     failed.failure_reason
    FROM public.export_jobs failed
   WHERE ((failed.destination_id = unsent_deliveries.destination) AND (failed.status = 'Failed'::text) AND public.is_unsent(failed.*) AND ((public.delivery_state(failed.tenant_id, public.owed_key(failed.*))).state <> ALL (ARRAY['dismissed'::text, 'rows_settled'::text, 'rows_to_follow'::text, 'rows_owed'::text])));
END;

-- True while the job that came with this file, or a replacement, may still need it.
CREATE FUNCTION public.upload_is_needed(upload uuid, keep interval) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN answer_is_needed(upload) OR coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct it, and replace it.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
            ELSE bool_or(job.id = key.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE key.upload_id = upload), false);
END $$;
REVOKE ALL ON FUNCTION upload_is_needed(upload uuid, keep interval) FROM PUBLIC;

-- Says whose token this is, and notes its use once a minute. Hosts without the API need it to guard their metrics.
CREATE FUNCTION public.use_token(digest bytea) RETURNS TABLE(id uuid, name text, grants jsonb, valid boolean, proves_name boolean)
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    token api_tokens;
BEGIN
    SELECT * INTO token FROM api_tokens WHERE sha256 = digest AND kind <> 'link';
    IF NOT FOUND THEN
        RETURN;
    END IF;
    id := token.id;
    name := token.name;
    grants := token.grants;
    proves_name := token.proves_name;
    valid := token.revoked_at IS NULL AND coalesce(token.expires_at > clock_timestamp(), true);
    IF valid AND coalesce(token.last_used_at < clock_timestamp() - interval '1 minute', true) THEN
        UPDATE api_tokens SET last_used_at = clock_timestamp() WHERE sha256 = digest;
    END IF;
    RETURN NEXT;
END $$;
REVOKE ALL ON FUNCTION use_token(digest bytea) FROM PUBLIC;
GRANT ALL ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

-- What the partner has said of one row of a job's file. The result is null if it has not answered.
CREATE FUNCTION public.verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean) RETURNS record
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    standing job_answers := (SELECT one FROM job_answers AS one WHERE job_id = of_job);
    named record;
BEGIN
    SELECT said.result, said.code, said.reason, min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER () AS refused_at,
           max(tied.listed_at) FILTER (WHERE said.result = 'accepted') OVER () AS accepted_at INTO named
    FROM findings_about(digest) AS said JOIN parts_of_job(of_job) AS tied ON said.part_id = (tied.part).id
    WHERE NOT said.is_group ORDER BY severity(said.result) DESC, said.result = 'accepted' AND said.reason IS NULL, tied.listed_at DESC LIMIT 1;
    is_disputed := coalesce(standing.is_disputed OR (named.result = 'refused' AND named.accepted_at >= named.refused_at), false);
    IF named.result IS DISTINCT FROM 'refused' AND (standing.result = 'refused' OR standing.is_disputed) THEN
        result := 'refused';
        SELECT (part).file_code, (part).file_reason INTO code, reason
        FROM parts_of_job(of_job) WHERE (part).file_result = 'refused' ORDER BY listed_at DESC LIMIT 1;
    ELSIF named.result IN ('refused', 'accepted') OR (named.result = 'received' AND standing.pending_rows > 0) THEN
        SELECT named.result, named.code, named.reason INTO result, code, reason;
    ELSIF standing.job_id IS NOT NULL THEN
        result := CASE WHEN standing.accepts_the_rest THEN 'accepted' ELSE 'received' END;
    END IF;
END $$;
REVOKE ALL ON FUNCTION verdict_of_row(of_job uuid, digest uuid, OUT result text, OUT code text, OUT reason text, OUT is_disputed boolean) FROM PUBLIC;
GRANT ALL ON FUNCTION verdict_of_row TO waybill_api;

-- Whether a batch may take each row, or must defer or hold it. The verdict is null for a row that is not due.
CREATE FUNCTION public.verdicts_on_offer(own public.row_batches, keys uuid[], digests bigint[]) RETURNS TABLE(place integer, key uuid, holder bigint, verdict text)
    LANGUAGE sql STABLE
    AS $$
    SELECT place, one.key, entry.batch_id, CASE
        WHEN own.repeats IS NOT NULL THEN
            CASE WHEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest) THEN 'take' END
        WHEN entry.batch_id = own.id THEN NULL
        WHEN own.kind = 'skip' THEN
            CASE WHEN entry.batch_id IS NULL OR (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                      OR (SELECT is_open FROM public.row_batches WHERE id = entry.batch_id) THEN 'take' END
        WHEN own.send = 'all' THEN 'take'
        WHEN entry.batch_id IS NOT NULL AND (own.send = 'once' OR entry.digest = one.digest) THEN NULL
        WHEN entry.batch_id IN (SELECT id FROM public.row_batches WHERE record_id = own.record_id AND has_returns)
             AND public.has_come_back(one.key, entry.batch_id) THEN NULL
        WHEN (SELECT public.is_withheld(debt, one.digest) FROM public.row_debts AS debt WHERE debt.key = one.key) THEN 'hold'
        -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly newer.
        WHEN entry.batch_id IS NULL OR (SELECT NOT is_open AND built_at < own.began_at FROM public.row_batches WHERE id = entry.batch_id) THEN 'take'
        ELSE 'defer' END
    FROM public.rows_to_offer(keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END) AS one
    LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.row_entries WHERE row_entries.key = one.key AND is_current LIMIT 1) AS entry ON true
    OFFSET 0
$$;
REVOKE ALL ON FUNCTION verdicts_on_offer(own row_batches, keys uuid[], digests bigint[]) FROM PUBLIC;

-- Puts a job into the line for a name, while this attempt owns it.
CREATE FUNCTION public.wait_for_name(job uuid, attempt uuid, final_name text, seen jsonb, delay double precision) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    INSERT INTO name_waits (job_id, destination_id, name, due_at, attempt_count, file, next_check_at)
    SELECT id, destination_id, final_name, first_due(own), attempt_count, seen, clock_timestamp() + make_interval(secs => delay)
    FROM export_jobs AS own WHERE id = job AND attempt_id = attempt AND status = 'Running' FOR SHARE
    ON CONFLICT (job_id) DO UPDATE
    SET name = excluded.name, attempt_count = excluded.attempt_count, file = excluded.file, checks = 1, checked_at = excluded.checked_at,
        next_check_at = excluded.next_check_at
$$;
REVOKE ALL ON FUNCTION wait_for_name(job uuid, attempt uuid, final_name text, seen jsonb, delay double precision) FROM PUBLIC;
GRANT ALL ON FUNCTION wait_for_name TO waybill_worker;

-- Why a record may no longer say which rows the partner has.
CREATE FUNCTION public.wait_of_record(known public.row_records) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN CASE WHEN NOT history_is_known(NULL, known.known_system, known.known_timeline, true) THEN 'restored'
                WHEN known.receiver <> receiver_in_force(known.destination_id) THEN 'other_receiver'
                WHEN known.question IS NOT NULL THEN known.question
                WHEN known.lacks_earlier_files THEN 'earlier_files' END;
END $$;
REVOKE ALL ON FUNCTION wait_of_record(known row_records) FROM PUBLIC;

-- True of a schedule, counter or record that still lacked its statement about an earlier restore when the backup was
-- made.
CREATE FUNCTION public.waited_before_restore(known_system bigint, known_timeline bigint) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT known_system <> 0 AND coalesce((
        SELECT system <> known_system OR timeline > known_timeline FROM accepted_losses
        WHERE job_id IS NULL AND NOT (standing AND fences_intact) ORDER BY id DESC LIMIT 1), false)
$$;
REVOKE ALL ON FUNCTION waited_before_restore(known_system bigint, known_timeline bigint) FROM PUBLIC;

-- Wakes a job now, with its priority.
CREATE FUNCTION public.wake_job(job uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM add_wakeup(id, priority, clock_timestamp()) FROM export_jobs WHERE id = job;
END $$;
REVOKE ALL ON FUNCTION wake_job(job uuid) FROM PUBLIC;

-- Wakes the job that may be next.
CREATE FUNCTION public.wake_next(destination uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM wake_job(id) FROM export_jobs
    WHERE status = 'Queued' AND id IN (turn_holder(destination), (
        SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at, id LIMIT 1));
    -- The job of a set sends its file last.
    PERFORM wake_set(oldest.id)
    FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at, id LIMIT 1) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.id);
END $$;
REVOKE ALL ON FUNCTION wake_next(destination uuid) FROM PUBLIC;

-- Wakes the jobs that an acceptance releases. A broker outside the database may have used up their wake-ups in the time
-- that was lost.
CREATE FUNCTION public.wake_released() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM add_wakeup(id, priority, greatest(clock_timestamp(), not_before))
    FROM export_jobs WHERE status = 'Queued' AND id = coalesce(NEW.job_id, id);
    UPDATE looks SET next_at = least(next_at, clock_timestamp())
    WHERE purpose = 'outcome' AND ended_at IS NULL AND job_id = coalesce(NEW.job_id, job_id);
    RETURN NULL;
END $$;

-- Wakes the first queued job of a set. When that job ends, it wakes the next.
CREATE FUNCTION public.wake_set(of_set uuid) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM wake_job(id) FROM (SELECT (job).id FROM jobs_of_set(of_set) WHERE (job).status = 'Queued' ORDER BY place LIMIT 1) AS next;
END $$;
REVOKE ALL ON FUNCTION wake_set(of_set uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION wake_set TO waybill_api;

-- True if a cancellation is recorded for any job of this job's key, whatever the answer to it was.
CREATE FUNCTION public.was_canceled(job public.export_jobs) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM export_jobs AS other
                   JOIN cancellation_requests AS request ON request.tenant_id = other.tenant_id AND request.job_id = other.id
                   WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key)
        OR (job.member_of IS NOT NULL AND set_given_up_by(job.member_of) IS NOT NULL);
END $$;
REVOKE ALL ON FUNCTION was_canceled(job export_jobs) FROM PUBLIC;
GRANT ALL ON FUNCTION was_canceled TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- True if a restore or a failover may have lost publishes from after this moment.
CREATE FUNCTION public.was_lost_since(moment timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
BEGIN
    RETURN public.installation_is_held()
        OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND NOT (standing AND fences_intact) AND recorded_at > moment
                     AND NOT EXISTS (SELECT FROM public.recovered_losses WHERE loss_id = id AND NOT is_in_doubt));
END $$;
REVOKE ALL ON FUNCTION was_lost_since(moment timestamp with time zone) FROM PUBLIC;
GRANT ALL ON FUNCTION was_lost_since TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- True if a person has released all rows of a delivered file since the partner last spoke against it.
CREATE FUNCTION public.was_released_whole(of_job uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    disputed_at timestamptz := (SELECT max(recorded_at) FROM events WHERE job_id = of_job AND type = 'job.contradicted');
BEGIN
    -- An entry that is neither current nor released has a newer version, which has taken over.
    RETURN (SELECT coalesce(NOT bool_or(is_current) AND bool_and((SELECT counts_debts AND built_at > disputed_at FROM row_batches WHERE id = entry.released_by)), false)
            FROM export_jobs AS job, rows_carried_by(job) AS carried, row_batches AS batch,
                 LATERAL (SELECT * FROM row_entries WHERE batch_id = batch.id AND position <@ carried.positions OFFSET 0) AS entry
            WHERE job.id = of_job AND job.status = 'Completed' AND batch.id = carried.batch_id AND batch.send <> 'all'
              AND EXISTS (SELECT FROM rows_carried_by(job) AS own JOIN row_batches AS one ON one.id = own.batch_id WHERE one.was_passed));
END $$;
REVOKE ALL ON FUNCTION was_released_whole(of_job uuid) FROM PUBLIC;

-- The facts behind the open question of a destination, in a sentence.
CREATE FUNCTION public.what_has_changed(destination uuid) RETURNS text
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT CASE wait_of_record(known)
        WHEN 'other_receiver' THEN format('The address was %s, and is now %s.', receiver, receiver_in_force(destination))
        WHEN 'other_source' THEN format('The query %s read %s, and now reads %s.', query, sources[cardinality(sources)], question_about)
        WHEN 'other_key_type' THEN format('The key of the query %s was %s, and is now %s.', query, key_type, question_about)
        WHEN 'takeover' THEN (SELECT format('The other destination is %s.', name) FROM destinations WHERE id::text = question_about) END
        || CASE WHEN record_returned_to(known) IS NOT NULL THEN ' That was in use before, so its own record goes on after either answer.'
                WHEN wait_of_record(known) IN ('other_receiver', 'other_source')
                     AND (EXISTS (SELECT FROM row_batches WHERE record_id = known.id AND kind = 'skip' AND rows_taken > 0)
                          OR EXISTS (SELECT FROM debts_in(known.id) WHERE needs_person AND why = 'held'))
                THEN ' People have skipped, written off or held rows here. After no, those leave too, unless you first disable the destination, and skip them again after your answer.'
                ELSE '' END
    FROM row_records AS known WHERE destination_id = destination AND retired_at IS NULL AND wait_of_record(known) = why_rows_wait(destination) LIMIT 1
$$;
REVOKE ALL ON FUNCTION what_has_changed(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION what_has_changed TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What a person must say about a destination's records before any of its jobs starts.
CREATE FUNCTION public.why_rows_wait(destination uuid) RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    why text := (SELECT wait FROM row_records AS known, wait_of_record(known) AS wait
                 WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all' AND wait IS NOT NULL
                 ORDER BY wait <> 'restored', wait = 'earlier_files', wait LIMIT 1);
BEGIN
    -- Such a host knows only two reasons. It would also ignore the newer keys of a query, and deliver to a former address.
    IF caller_is_0_3_0() AND why IS DISTINCT FROM 'restored' AND (
           why IS NOT NULL OR EXISTS (SELECT FROM destinations, jsonb_each(rules #> '{rows,queries}') AS rule
                                      WHERE id = destination AND rule.value - 'row_key' - 'send' <> '{}')
           OR (SELECT count(DISTINCT receiver) > 1 FROM destination_versions WHERE destination_id = destination)) THEN
        RETURN 'earlier_files';
    END IF;
    RETURN why;
END $$;
REVOKE ALL ON FUNCTION why_rows_wait(destination uuid) FROM PUBLIC;
GRANT ALL ON FUNCTION why_rows_wait TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Withholds the refused rows again that the partner has accepted since their release, unless a build has taken them.
CREATE FUNCTION public.withdraw_releases(job public.export_jobs) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE public.row_entries AS entry SET released_by = NULL, is_current = true
    FROM public.row_verdicts(job.id) AS verdict, public.rows_carried_by(job) AS carried
    WHERE verdict.is_disputed AND entry.key = verdict.row_digest AND NOT entry.is_current
      AND entry.batch_id = carried.batch_id AND entry.position <@ carried.positions
      -- A person who releases a row after its acceptance knows of it.
      AND (SELECT built_at FROM public.row_batches WHERE id = entry.released_by)
          < (SELECT max(answer.read_at) FROM public.findings_about(entry.key) AS said JOIN public.answer_parts AS part ON part.id = said.part_id
             JOIN public.answers AS answer ON answer.id = part.answer_id WHERE said.result = 'accepted' AND part.job_id = job.id)
      AND NOT EXISTS (SELECT FROM public.entries_of_row(entry.key) AS other WHERE other.is_current OR other.batch_id > entry.batch_id);
    PERFORM follow_debts(batch.record_id, ARRAY(SELECT row_digest FROM public.row_verdicts(job.id) WHERE is_disputed))
    FROM public.rows_carried_by(job) JOIN public.row_batches AS batch ON batch.id = batch_id WHERE FOUND;
END $$;
REVOKE ALL ON FUNCTION withdraw_releases(job export_jobs) FROM PUBLIC;

-- Records that a running host no longer serves these destinations.
CREATE FUNCTION public.withdraw_served_versions(own_host text, withdrawn uuid[]) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
DECLARE
    destination uuid;
BEGIN
    FOR destination IN
        DELETE FROM served_versions WHERE host_id = own_host AND destination_id = ANY (withdrawn) RETURNING destination_id
    LOOP
        PERFORM audit_version(own_host, destination, 'destination.withdraw', 'this host no longer has a bundle that serves the destination');
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION withdraw_served_versions(own_host text, withdrawn uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION withdraw_served_versions TO waybill_recovery, waybill_worker;

-- Those of these rows that are owed, and that a release would let into the next file.
CREATE FUNCTION public.withheld_debts(keys uuid[]) RETURNS uuid[]
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'public', 'pg_temp'
    AS $$
    SELECT ARRAY(SELECT key FROM row_debts WHERE key = ANY (keys) AND needs_person AND why IN ('late', 'unsure', 'held'))
$$;
REVOKE ALL ON FUNCTION withheld_debts(keys uuid[]) FROM PUBLIC;
GRANT ALL ON FUNCTION withheld_debts TO waybill_api;

-- False if every file has all rows of the query, so that a release would change nothing.
CREATE FUNCTION public.withholds_rows(of_record integer) RETURNS boolean
    LANGUAGE sql STABLE
    RETURN (SELECT (row_records.send <> 'all'::text) FROM public.row_records WHERE (row_records.id = withholds_rows.of_record));

-- Ends these debts with a skip, so that their rows go into no file.
CREATE FUNCTION public.write_off(of_record integer, keys uuid[], person text, words_of_person text) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    skip bigint;
BEGIN
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open, rows_read, rows_taken, since, scope_digest)
    SELECT of_record, 'skip', person, words_of_person, send, clock_timestamp(), false, cardinality(keys), cardinality(keys), least(since, horizon), scope_digest
    FROM row_batches WHERE id IN (SELECT batch_id FROM row_debts WHERE key = ANY (keys)) ORDER BY least(since, horizon) LIMIT 1
    RETURNING id INTO skip;
    -- A waiting file that has one of these rows must not leave any more.
    WITH passed AS (UPDATE row_entries SET is_current = false WHERE key = ANY (keys) AND is_current RETURNING batch_id)
    UPDATE row_batches SET was_passed = true WHERE id = ANY (ARRAY(SELECT DISTINCT batch_id FROM passed));
    WITH ended AS (DELETE FROM row_debts WHERE key = ANY (keys) RETURNING key, digest)
    INSERT INTO row_entries (key, digest, batch_id, position) SELECT key, digest, skip, row_number() OVER () - 1 FROM ended;
END $$;
REVOKE ALL ON FUNCTION write_off(of_record integer, keys uuid[], person text, words_of_person text) FROM PUBLIC;

-- The parts whose refusals a person has given up, if the job has a return or a later refusal. A decision about that is
-- not about these.
CREATE FUNCTION public.written_off_parts(of_job uuid) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    given_up timestamptz := (
        SELECT max(problem.raised_at) FROM export_jobs AS job, LATERAL (
            SELECT * FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = owed_key(job) OFFSET 0) AS problem
        WHERE job.id = of_job AND closed_as = 'dismissed' AND state = 'rows_refused');
BEGIN
    RETURN (SELECT array_agg(id) FILTER (WHERE coalesce(refused_at, (SELECT read_at FROM answers WHERE id = answer_id)) <= given_up)
            FROM answer_parts WHERE given_up IS NOT NULL AND job_id = of_job AND refusals > 0
            HAVING bool_or(returned_at IS NOT NULL OR refused_at > given_up));
END $$;
REVOKE ALL ON FUNCTION written_off_parts(of_job uuid) FROM PUBLIC;
