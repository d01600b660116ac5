-- The tables and types that the files in migrations/ lead to. Functions, views and triggers are in sql/.
--
-- `make prepare` generates this file. To change a table, write a migration, and run that command.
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

-- Each row accepts the loss of commits in a restore or failover, so that jobs can continue. An acceptance for all jobs
-- ends recovery mode. `waybill database accept` and `waybill database recover` add rows, which never change.
CREATE TABLE accepted_losses (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The acceptance covers only this job. If this is null, it covers all jobs.
    job_id uuid,
    -- System identifier of the database in which it was accepted.
    system bigint NOT NULL,
    -- Its timeline. A later failover needs a new acceptance.
    timeline bigint NOT NULL,
    -- If true, later failovers of the same system are accepted in advance. Together with fences_intact, this declares
    -- that failovers lose nothing, as with a synchronous standby.
    in_advance boolean DEFAULT false NOT NULL,
    -- If true, no publish fence was lost, so a missing fence again proves that nothing was published. An acceptance for
    -- all jobs does not prove that for a job whose fence an earlier restore or failover may have lost.
    fences_intact boolean NOT NULL,
    -- What was lost, in the person's words.
    statement text NOT NULL,
    -- The person.
    accepted_by text NOT NULL,
    -- When.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT ck_accepted_losses_in_advance CHECK (((NOT in_advance) OR (job_id IS NULL))),
    CONSTRAINT ck_accepted_losses_words CHECK (((statement <> ''::text) AND (accepted_by <> ''::text)))
);
ALTER TABLE accepted_losses ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE accepted_losses ADD CONSTRAINT accepted_losses_pkey PRIMARY KEY (id);
ALTER TABLE accepted_losses ADD CONSTRAINT accepted_losses_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, system, timeline, in_advance, fences_intact, statement, accepted_by) ON accepted_losses TO
    waybill_corrector;
GRANT SELECT ON accepted_losses TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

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

-- Each row lets a database role record one kind of attempt event. A trigger refuses all other events.
CREATE TABLE allowed_event_kinds (
    -- This database role may record the event.
    role text NOT NULL,
    -- The kind of export_attempt_events.
    kind text NOT NULL
);
ALTER TABLE allowed_event_kinds ADD CONSTRAINT pk_allowed_event_kinds PRIMARY KEY (role, kind);
GRANT SELECT ON allowed_event_kinds TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Each row lets a database role change a job from one status to another, or update it within one status. A trigger
-- refuses all other writes.
CREATE TABLE allowed_transitions (
    -- This database role may make the change.
    role text NOT NULL,
    -- The status before; null: the job is created.
    from_status text,
    -- The status after.
    to_status text NOT NULL
);
ALTER TABLE allowed_transitions ADD CONSTRAINT uq_allowed_transitions UNIQUE NULLS NOT DISTINCT (role, from_status, to_status);
GRANT SELECT ON allowed_transitions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- What a changed reader has read differently in a kept answer.
CREATE TABLE answer_differences (
    -- The answer.
    answer_id uuid NOT NULL,
    -- Orders the differences.
    id bigint NOT NULL,
    -- The difference concerns this job. It is null for a part of the answer that is matched to no job.
    job_id uuid,
    -- The partner names the row by these identifiers. They are removed with the answer's content.
    words text[],
    -- The earlier and the later result.
    change jsonb NOT NULL,
    -- When the second reading ended.
    found_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL
);
ALTER TABLE answer_differences ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE answer_differences ADD CONSTRAINT answer_differences_pkey PRIMARY KEY (answer_id, id);
CREATE INDEX ix_answer_differences_job ON answer_differences USING btree (job_id, answer_id);
ALTER TABLE answer_differences ADD CONSTRAINT answer_differences_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE answer_differences ADD CONSTRAINT answer_differences_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON answer_differences TO waybill_api;

-- The files whose download has begun, and which are not stored yet. Some servers remove a file once it is read, so a
-- row whose file is gone may be a lost answer.
CREATE TABLE answer_downloads (
    -- The file is an answer for this destination.
    destination_id uuid NOT NULL,
    -- Its name, relative to that destination's directory.
    name text NOT NULL,
    -- Its size in the listing, or -1 if the server reports none.
    listed_bytes bigint NOT NULL,
    -- Its time in the listing, or -1 if the server reports none.
    listed_modified bigint NOT NULL,
    -- When Waybill saw it.
    listed_at timestamp with time zone NOT NULL,
    -- A round of this destination has begun the download.
    downloader_id uuid NOT NULL,
    -- This is the token of that round. Nobody else downloads the file while the round lasts.
    token uuid NOT NULL
);
ALTER TABLE answer_downloads ADD CONSTRAINT answer_downloads_pkey PRIMARY KEY (destination_id, name);
ALTER TABLE answer_downloads ADD CONSTRAINT answer_downloads_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- Each row has the state of polling one destination for answers. One poll is called a round.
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
    -- quotes.is_overdue is set for all periods that ended before this time.
    overdue_noted_until timestamp with time zone,
    CONSTRAINT ck_answer_folders_problem CHECK (((problem IS NULL) = (problem_since IS NULL)))
);
ALTER TABLE answer_folders ADD CONSTRAINT answer_folders_pkey PRIMARY KEY (destination_id);
ALTER TABLE answer_folders ADD CONSTRAINT answer_folders_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON answer_folders TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (listed_at, problem, problem_since, token, expires_at, due_at) ON answer_folders TO waybill_worker;

-- Each row is a notice: a remark in an answer that refuses nothing, but needs attention.
CREATE TABLE answer_notices (
    -- The part of the answer.
    part_id bigint NOT NULL,
    -- Its place in the answer. It is about the whole file unless answer_rows has the same place.
    number integer NOT NULL,
    -- This is the partner's own code for the notice.
    code text NOT NULL,
    -- The partner's reason. It is removed with the answer's content.
    reason text
);
ALTER TABLE answer_notices ADD CONSTRAINT answer_notices_pkey PRIMARY KEY (part_id, number);
ALTER TABLE answer_notices ADD CONSTRAINT answer_notices_part_id_fkey FOREIGN KEY (part_id) REFERENCES answer_parts(id) ON DELETE CASCADE;
GRANT SELECT ON answer_notices TO waybill_api;

-- Each row is a part of an answer: the findings that are about the same delivery. A part is matched to at most one job.
CREATE TABLE answer_parts (
    -- The part's identity.
    id bigint NOT NULL,
    -- The answer.
    answer_id uuid NOT NULL,
    -- Its place in the answer, from 1.
    number integer NOT NULL,
    -- A new finding joins the part with its grouping key, which is 'word ' with an identifier, 'rows ' with the jobs
    -- that have its rows, or 'nothing' if it has neither. Special parts include 'request' (an API's result for a known
    -- job), 'unclear' (records that the reader did not understand), 'person' (a statement that a person recorded) and
    -- 'written off ' with an id (refusals kept from an earlier reading). A part that takes no more findings has 'ended
    -- ' with its number.
    grouped_by text NOT NULL,
    -- The partner names the delivery by this identifier, which is looked up in quotes. It is null if the part has none,
    -- as when it names only rows.
    quote text,
    -- The part is matched to this job. It is null while the part is unmatched.
    job_id uuid,
    -- The part was matched by an identifier of this kind: key, name, stem, serial or reference. The other values are
    -- rows or labels (the job's file had the rows that the part names), request (an API gave the answer about this job)
    -- and person. It is null while the part is unmatched.
    tied_by text,
    -- A part is unmatched if it fits no job or several (fits_none, fits_several), has no identifier (names_nothing),
    -- repeats what was said of another job (repeated), names only rows that the file lacked (other_rows), or may be
    -- about a job lost in a restore (after_loss). A bank's entry that names one of our payments may have another amount
    -- (other_amount), or not be proven to be its return (unproven_return). The remaining values mark records that the
    -- reader did not understand (unclear) or is set to skip although they may name our rows (skipped), and rows that
    -- the text contains although the reader reported nothing about them (mentioned).
    why_untied text,
    -- The part may be about these jobs. While it is unmatched, it is shown on each of them, but counts for none.
    fitting_jobs uuid[] DEFAULT '{}'::uuid[] NOT NULL,
    -- This person matched the part to its job.
    decided_by text,
    -- That person's reason.
    decided_because text,
    -- The worst result that it gives the whole file: received, accepted, partly_accepted or refused.
    file_result text,
    -- This is the partner's own code for file_result.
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
    -- Since this time, the part's refusals count for its job as payments that a bank has returned. It is null for any
    -- other part.
    returned_at timestamp with time zone,
    -- When a person matched the part to its job. It is null after a second reading, and for matches from before 0.7.0.
    decided_at timestamp with time zone,
    -- An X12 acknowledgment names this kind of document beside its control number, such as IN for invoices.
    functional_group text,
    -- It was left to a person because it may also be about another destination that reads the folder.
    is_contested boolean DEFAULT false NOT NULL,
    CONSTRAINT ck_answer_parts_tied CHECK ((((job_id IS NULL) = (tied_by IS NULL)) AND ((job_id IS NULL) = (why_untied IS NOT NULL)))),
    CONSTRAINT ck_answer_parts_why CHECK ((why_untied = ANY (ARRAY['fits_none'::text, 'fits_several'::text, 'names_nothing'::text, 'repeated'::text, 'other_rows'::text, 'after_loss'::text, 'other_amount'::text, 'unproven_return'::text, 'unclear'::text, 'skipped'::text, 'mentioned'::text])))
);
ALTER TABLE answer_parts ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_pkey PRIMARY KEY (id);
ALTER TABLE answer_parts ADD CONSTRAINT uq_answer_parts UNIQUE (answer_id, grouped_by);
ALTER TABLE answer_parts ADD CONSTRAINT uq_answer_parts_number UNIQUE (answer_id, number);
CREATE INDEX ix_answer_parts_job ON answer_parts USING btree (job_id) WHERE (job_id IS NOT NULL);
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE answer_parts ADD CONSTRAINT answer_parts_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON answer_parts TO waybill_api;

-- Each row has what must be remembered about a reader of answers when its settings change. A reader without a row has
-- the defaults.
CREATE TABLE answer_readers (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The reader is identified by its plugin and its file name pattern, as reader_key joins them.
    key text NOT NULL,
    -- The reader had these keys before its plugin or its pattern was changed.
    former_keys text[] DEFAULT '{}'::text[] NOT NULL,
    -- When it joined other readers. No answer of its kind is awaited for an earlier file.
    added_at timestamp with time zone,
    -- Silence counts as acceptance for a file that was sent at one of these times. After the period for its answer had
    -- ended, every answer was fetched and understood, so a refusal would have been seen.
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
    -- This is the digest of the row's key or label, or of the partner's identifier for a group. If the partner quotes
    -- row keys, it equals row_entries.key.
    row_digest uuid NOT NULL,
    -- The result is accepted, refused, or received, which means that the partner has the row but has not decided on it.
    result text NOT NULL,
    -- This is the partner's own code for the result.
    code text NOT NULL,
    -- The partner names the row or group by these identifiers. They are not stored for an accepted row, and are removed
    -- with the answer's content.
    words text[],
    -- The partner's reason, which is content too.
    reason text,
    -- It accepts the row with a warning, which a refusal in the same part outweighs.
    is_warning boolean,
    -- The key of a refused row that the partner names by a label. It is empty until a balance has found it, and is
    -- removed with the answer's content.
    row_key text[],
    -- Another destination that reads the folder has sent a row with this identifier, and has not read the file itself.
    fits_absent_rival boolean,
    CONSTRAINT ck_answer_rows_result CHECK ((result = ANY (ARRAY['received'::text, 'accepted'::text, 'refused'::text])))
);
ALTER TABLE answer_rows ADD CONSTRAINT answer_rows_pkey PRIMARY KEY (part_id, number);
CREATE INDEX ix_answer_rows_digest ON answer_rows USING btree (row_digest);
CREATE INDEX ix_answer_rows_not_accepted ON answer_rows USING btree (part_id, number) WHERE (result <> 'accepted'::text);
GRANT SELECT ON answer_rows TO waybill_api;

-- Each row is an answer: a partner's report on delivered files, which a host fetched or a person added. A file whose
-- size or time has changed is another answer.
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
    -- Waybill first saw the answer at this time, so it cannot be about a job that passed the publish fence later.
    -- Answers are ordered by it. An answer that replaces an unreadable one takes the time of that one.
    listed_at timestamp with time zone NOT NULL,
    -- Its content, as it was fetched. It is null if the file could not be fetched.
    upload_id uuid,
    -- The length of that content.
    bytes bigint,
    -- The digest of that content.
    sha256 bytea,
    -- This token is new for each reading, which is one pass of a reader over the answer. Only the latest reading can
    -- add findings.
    reading uuid,
    -- The answer was last read with these settings of its reader, which include the plugin (reader), the file name
    -- pattern (name), the period in which an answer is expected (period_seconds), and a hash of everything that decides
    -- how answers are read (digest). The partner quotes the row keys of one query (query) or else labels
    -- (quotes_labels), and its refusals may be returned payments (reads_returns). With accepts_unnamed_rows it lists
    -- only the rows that it does not accept, and with accepts_by_silence whatever it has not refused within the period
    -- is accepted.
    rules jsonb,
    -- When that reading ended. Its findings count only from then on.
    read_at timestamp with time zone,
    -- The outcome is read, unreadable, or other_kind for a file that is not an answer. It is null until a reading has
    -- ended.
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
    -- If true, the answer needs attention, because it is unreadable or has an unmatched part or a notice. Dismissing
    -- the answer clears it.
    needs_person boolean DEFAULT false NOT NULL,
    -- The person who decided that it needs nothing more.
    dismissed_by text,
    -- That person's reason.
    dismissed_because text,
    -- When.
    dismissed_at timestamp with time zone,
    -- An API gave the answer as the result of this job. The answer is never matched to another job automatically.
    about_job uuid,
    -- For an API's answer: the length of each page, which follow each other in the content.
    page_bytes bigint[],
    -- Its notices in a few words, without keys of rows or reasons. It is null if it has none.
    notices text,
    -- This person added the answer, as a file or as a statement of what the partner said, and listed_modified is then
    -- that moment in microseconds. It is null if a host fetched the answer.
    added_by text,
    -- That person's reason.
    added_because text,
    -- A person added this answer to replace that unreadable one.
    stands_for uuid,
    -- If set, this row only holds a second reading of that answer, and is deleted when the reading ends.
    rereads uuid,
    -- The text into which its reader has converted it, unless it was encrypted.
    text_upload_id uuid,
    -- The reader has finished with this outcome and problem, but other destinations still have to read their copies of
    -- the file. It is null at any other time.
    pending_end jsonb,
    -- People cannot see this answer, because its file is wholly about another tenant, or may turn out to be.
    is_hidden boolean DEFAULT false NOT NULL,
    -- The server removed the file when it was downloaded, and no reader has taken it for an answer. It is set on one
    -- copy for each tenant.
    vanished_when_read boolean DEFAULT false NOT NULL,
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
CREATE INDEX ix_answers_text ON answers USING btree (text_upload_id) WHERE (text_upload_id IS NOT NULL);
CREATE INDEX ix_answers_upload ON answers USING btree (upload_id);
CREATE INDEX ix_answers_vanished ON answers USING btree (destination_id, listed_at) WHERE vanished_when_read;
CREATE UNIQUE INDEX uq_answers_rereads ON answers USING btree (rereads) WHERE (rereads IS NOT NULL);
ALTER TABLE answers ADD CONSTRAINT answers_about_job_fkey FOREIGN KEY (about_job) REFERENCES export_jobs(id);
ALTER TABLE answers ADD CONSTRAINT answers_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE answers ADD CONSTRAINT answers_rereads_fkey FOREIGN KEY (rereads) REFERENCES answers(id);
ALTER TABLE answers ADD CONSTRAINT answers_text_upload_id_fkey FOREIGN KEY (text_upload_id) REFERENCES uploads(id);
ALTER TABLE answers ADD CONSTRAINT answers_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
GRANT SELECT ON answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (text_upload_id) ON answers TO waybill_worker;

-- Each row is an API token, a session or a single-use sign-in link. Only the SHA-256 digest of its secret is stored.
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
    -- The issuer of OpenID Connect that confirmed this session, if one did.
    provider text,
    CONSTRAINT api_tokens_kind_check CHECK ((kind = ANY (ARRAY['token'::text, 'session'::text, 'link'::text]))),
    CONSTRAINT ck_api_tokens_sha256 CHECK ((octet_length(sha256) = 32))
);
ALTER TABLE api_tokens ADD CONSTRAINT api_tokens_pkey PRIMARY KEY (id);
ALTER TABLE api_tokens ADD CONSTRAINT api_tokens_sha256_key UNIQUE (sha256);
GRANT INSERT (id, name, sha256, tenant_id, roles, created_by, expires_at, grants, kind, proves_name, issuers, provider)
    ON api_tokens TO waybill_api;
GRANT SELECT ON api_tokens TO waybill_api;
GRANT UPDATE (revoked_at, last_used_at) ON api_tokens TO waybill_api;

-- Which functions, views and triggers `waybill migrate` last applied. It has one row.
CREATE TABLE applied_definitions (
    -- Always true, which prevents a second row.
    is_only_row boolean DEFAULT true NOT NULL,
    -- The functions, views and triggers that Waybill created. It never replaces or drops any other.
    objects text[] NOT NULL,
    -- The schema of the program that applied them. It is null until a program has done so.
    schema bigint,
    -- The SHA-256 of their source. A host of the same schema runs only if it was built from that source.
    source_digest text,
    -- The SHA-256 of what the catalog then said about them. If someone changes one by hand, the next `waybill migrate`
    -- restores it.
    catalog_digest text,
    CONSTRAINT ck_applied_definitions_one_row CHECK (is_only_row)
);
ALTER TABLE applied_definitions ADD CONSTRAINT applied_definitions_pkey PRIMARY KEY (is_only_row);
GRANT SELECT ON applied_definitions TO waybill_api, waybill_corrector, waybill_dispatcher, waybill_reader,
    waybill_reconciler, waybill_recovery, waybill_worker;

-- The audit log has the actions of people and clients that no other history records. Entries are never deleted, and
-- only a request's outcome is filled in later.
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
CREATE INDEX ix_audit_decisions ON audit USING btree (recorded_at, id) WHERE (action = ANY (ARRAY['write_off_rows'::text, 'restored_write_off'::text, 'resend_rows'::text, 'restored_resend'::text, 'send_owed_rows'::text, 'job.approve'::text, 'job.give_up'::text, 'action.give_up'::text, 'job.cancel'::text, 'job.replace'::text, 'job.resend'::text, 'job.reconcile'::text, 'job.correct'::text, 'job.release'::text, 'job.adopt'::text, 'job.remove_file'::text, 'answer.record'::text, 'answer.tie'::text, 'answer.dismiss'::text, 'row.confirm'::text, 'destination.pause'::text, 'destination.enable'::text, 'destination.retire'::text, 'destination.state_serial'::text, 'schedule.send_period'::text, 'schedule.skip_period'::text, 'schedule.approve_query'::text]));
CREATE INDEX ix_audit_lost_jobs ON audit USING btree (((detail ->> 'owed_to'::text))) WHERE (outcome = 'LostInRestore'::text);
CREATE INDEX ix_audit_target ON audit USING btree (target, id);
CREATE INDEX ix_audit_tenant ON audit USING btree (tenant_id, id);
CREATE INDEX ix_audit_time ON audit USING btree (recorded_at, id) WHERE (origin IS NOT NULL);
GRANT INSERT (tenant_id, actor, action, target, detail, origin, outcome, request_id) ON audit TO waybill_api,
    waybill_corrector, waybill_worker;
GRANT SELECT ON audit TO waybill_api, waybill_corrector, waybill_reader, waybill_worker;

-- Each row is a setting for automatic retry: a person's advance decision to retry a destination's unsent deliveries.
-- Rows are only added, and a destination's newest row is its active setting.
CREATE TABLE automatic_retries (
    -- The number by which replacements name it.
    id bigint NOT NULL,
    -- Whose jobs it is about.
    destination_id uuid NOT NULL,
    -- A delivery is retried automatically at most this many times. 0 turns automatic retry off.
    times integer NOT NULL,
    -- Why, in the person's words.
    reason text NOT NULL,
    -- The person, in whose name the replacements are created.
    ordered_by text NOT NULL,
    -- It covers jobs that fail after this.
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The setting was made in the database with this system identifier and known_timeline. After a restore or failover
    -- it does not apply, because its retries may have been made already, or it may have been turned off.
    known_system bigint DEFAULT (database_history()).system NOT NULL,
    -- The timeline of that database.
    known_timeline bigint DEFAULT (database_history()).timeline NOT NULL,
    CONSTRAINT automatic_retries_ordered_by_check CHECK ((ordered_by <> ''::text)),
    CONSTRAINT automatic_retries_reason_check CHECK ((reason <> ''::text)),
    CONSTRAINT automatic_retries_times_check CHECK (((times >= 0) AND (times <= 10)))
);
ALTER TABLE automatic_retries ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE automatic_retries ADD CONSTRAINT automatic_retries_pkey PRIMARY KEY (id);
ALTER TABLE automatic_retries ADD CONSTRAINT automatic_retries_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT INSERT (destination_id, times, reason, ordered_by) ON automatic_retries TO waybill_api;
GRANT SELECT ON automatic_retries TO waybill_api, waybill_corrector, waybill_reader;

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

-- The jobs whose attempt needed a working day beyond the end of their destination's calendar.
CREATE TABLE calendar_waits (
    -- The job.
    job_id uuid NOT NULL,
    -- The job's version in that attempt. An edit ends the wait.
    job_version integer NOT NULL,
    -- Its destination.
    destination_id uuid NOT NULL,
    -- The digest of the destination's version in that attempt. The job waits only while that version is active.
    destination_version text NOT NULL,
    -- The last year that the calendar covers.
    last_year integer NOT NULL
);
ALTER TABLE calendar_waits ADD CONSTRAINT calendar_waits_pkey PRIMARY KEY (job_id);
ALTER TABLE calendar_waits ADD CONSTRAINT calendar_waits_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE calendar_waits ADD CONSTRAINT calendar_waits_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON calendar_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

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
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- An approver has refused the job's file. Unlike other cancellations, this leaves the delivery owed.
    is_refusal boolean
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
    found_delivery_authorized_at, is_refusal) ON cancellation_requests TO waybill_api;
GRANT SELECT ON cancellation_requests TO waybill_api, waybill_corrector, waybill_reader;

-- Rows that will not be sent again, although a balance has found another amount or a later creation time.
CREATE TABLE changed_rows (
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- The ledger.
    ledger_id integer NOT NULL,
    -- A hash of the new amount or time, by which a further change is noticed.
    digest bigint NOT NULL,
    -- When a balance first found that amount or time.
    found_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
ALTER TABLE changed_rows ADD CONSTRAINT changed_rows_pkey PRIMARY KEY (key);
CREATE INDEX ix_changed_rows_ledger ON changed_rows USING btree (ledger_id, found_at);

-- Each row has a digest of what a job's builder was given. The setting same_content uses it to detect a repeated file.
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

-- The single row has the database's original history, which is its system identifier and timeline. In any other
-- history, the installation is in recovery mode until the loss is accepted.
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

-- Each row is a delivery, with its delivery key and its original job. Rows are never deleted, but some columns are set
-- or cleared later.
CREATE TABLE deliveries (
    -- The tenant; keys are unique in it.
    tenant_id uuid NOT NULL,
    -- What the partner knows the delivery by.
    delivery_key text NOT NULL,
    -- The original job of the key. Replacements name it.
    original_job_id uuid NOT NULL,
    -- The original job and its replacements send this finished file, which was uploaded. It is null if the file is
    -- built.
    upload_id uuid,
    -- No publish is cleared after it, except that of a replacement made by a person.
    not_after timestamp with time zone,
    -- When the file should be there.
    deadline timestamp with time zone,
    -- It is true if the delivery was still owed at its deadline, or was published later. It is null until the deadline
    -- has passed and been checked.
    deadline_missed boolean,
    -- File names and acknowledgments show this key in place of delivery_key. A member of a set has the key of its set,
    -- and a resend has that of the first delivery. It is null for other deliveries.
    partner_key text,
    -- A member of a set has this place in the order in which the set's files are sent, from 1.
    position_in_set integer,
    -- For a resend: why, in the words of its creator.
    resend_reason text,
    -- The rules for approvals of the destinations from which a job of this delivery was moved. They still apply.
    carried_rules jsonb,
    -- A run has given its pieces numbers up to this one, and uses no number twice. It is null unless the delivery was
    -- divided into pieces.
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
ALTER TABLE deliveries ADD CONSTRAINT deliveries_upload_id_fkey FOREIGN KEY (upload_id) REFERENCES uploads(id);
ALTER TABLE deliveries ADD CONSTRAINT fk_deliveries_original FOREIGN KEY (tenant_id, original_job_id) REFERENCES export_jobs(tenant_id, id) DEFERRABLE INITIALLY DEFERRED;
GRANT INSERT (tenant_id, delivery_key, original_job_id, upload_id, not_after, deadline) ON deliveries TO waybill_api;
GRANT SELECT ON deliveries TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row is a version of a destination's settings that a host has served. At most one version of a destination is
-- active.
CREATE TABLE destination_versions (
    -- The destination.
    destination_id uuid NOT NULL,
    -- SHA-256 of the revision and of the entry in destinations.toml, without comments and layout.
    digest text NOT NULL,
    -- The revision of partner.toml. If it has none, this is 0, and the digest begins with a digest of its contents.
    revision integer NOT NULL,
    -- SHA-256 of the queries, and of the settings that choose among them.
    query_digest text NOT NULL,
    -- The names of the parameters that the queries use.
    parameters text[] NOT NULL,
    -- This object maps the dotted path of each setting in partner.toml and destinations.toml to its value as text. A
    -- value that might hold a secret is replaced by a digest.
    description jsonb NOT NULL,
    -- At this time, the version first became active, or a person last edited the files into it. It is null if the
    -- version was never active.
    chosen_at timestamp with time zone,
    -- A directory was seen to change into this version. Only then is it known to be newer than the versions that were
    -- chosen before it.
    was_edited boolean DEFAULT false NOT NULL,
    -- The version has been the destination's active version since this time. It is null for all other versions.
    active_since timestamp with time zone,
    -- The parameters that every job without a finished file needs. Null if the builder may supply parameters itself.
    required_parameters text[],
    -- The required parameters that cannot be empty, because the query casts them to a type such as date.
    typed_parameters text[] DEFAULT '{}'::text[] NOT NULL,
    -- The account and folder to which it delivers. Null if only hosts of 0.3.0 have served it.
    receiver text,
    -- These signers signed the newest bundle that had this version. It is null unless a host that requires signatures
    -- has activated the version.
    signed_by text[],
    -- When the list of files of the newest signed bundle with this version was created.
    signed_at timestamp with time zone,
    -- The digest of the list of files that 0.6.0 recorded with this version. Later releases use signed_bundles.list
    -- instead.
    signed_list text
);
ALTER TABLE destination_versions ADD CONSTRAINT destination_versions_pkey PRIMARY KEY (destination_id, digest);
CREATE UNIQUE INDEX uq_destination_versions_active ON destination_versions USING btree (destination_id) WHERE (active_since IS NOT NULL);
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
    -- The active version's partner.toml has this revision, or none if this is 0. A lower revision does not replace a
    -- higher one.
    revision integer NOT NULL,
    -- The partner.toml of that revision, as JSON.
    manifest jsonb NOT NULL,
    -- The contract of that revision. Cutoff 2 reads here whether final names are reused.
    contract jsonb NOT NULL,
    -- These are the settings that the database and the job policy apply, such as rates, windows, scopes and the rules
    -- for rows. The first reader of answers has its settings under answers, and the others have theirs under
    -- answers.others.
    rules jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- SHA-256 of components, manifest, settings and contract of that revision, and of what a check of its server
    -- depends on.
    digests jsonb DEFAULT '{}'::jsonb NOT NULL,
    -- user@host:port, or the server alone where its accounts share their names. Destinations with the same endpoint
    -- share its limits.
    endpoint text NOT NULL,
    -- The operator's switch. Off: its jobs stay queued and none is claimed.
    enabled boolean DEFAULT true NOT NULL,
    -- Since this time, the destination needs attention, because a person must fix something such as a refused
    -- credential. Its jobs wait while this is set, and resuming the destination clears it.
    attention_since timestamp with time zone,
    -- This sentence says what a person must fix. It contains no secrets.
    attention_why text,
    -- While the destination is unreachable, no job tries its server before this time. The pause ends only when a job
    -- reaches the server.
    unreachable_until timestamp with time zone,
    -- This counts the consecutive failed connections, and the pause grows with it. It is at least 1 during a pause, and
    -- otherwise 0.
    pause_failures integer DEFAULT 0 NOT NULL,
    -- The one job that may try the partner while it is paused.
    probe_job_id uuid,
    -- When a host last joined this row from its files.
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the partner could not be reached last; null: it is not paused.
    unreachable_since timestamp with time zone,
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
    CONSTRAINT ck_destinations_paused CHECK ((num_nonnulls(unreachable_since, unreachable_until) =
CASE
    WHEN (pause_failures > 0) THEN 2
    ELSE 0
END)),
    CONSTRAINT ck_destinations_probe CHECK ((((probe_job_id IS NULL) = (probe_until IS NULL)) AND ((probe_job_id IS NULL) OR (pause_failures > 0)))),
    CONSTRAINT ck_destinations_revision CHECK ((revision >= 0))
);
ALTER TABLE destinations ADD CONSTRAINT destinations_pkey PRIMARY KEY (id);
ALTER TABLE destinations ADD CONSTRAINT uq_destinations_name UNIQUE (tenant_id, name) DEFERRABLE INITIALLY DEFERRED;
ALTER TABLE destinations ADD CONSTRAINT uq_destinations_tenant UNIQUE (tenant_id, id);
CREATE INDEX ix_destinations_endpoint ON destinations USING btree (lower(endpoint));
CREATE INDEX ix_destinations_limiting ON destinations USING btree (lower(endpoint)) WHERE ((rules ?| '{endpoint_sessions,endpoint_rate}'::text[]) OR (one_session_until IS NOT NULL));
CREATE INDEX ix_destinations_tenant_name ON destinations USING btree (lower(tenant_name));
GRANT INSERT (id, tenant_id, name, partner, revision, manifest, contract, rules, digests, endpoint, updated_at,
    tenant_name) ON destinations TO waybill_worker;
GRANT SELECT ON destinations TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (attention_since, attention_why) ON destinations TO waybill_reconciler, waybill_recovery;
GRANT UPDATE (enabled, attention_since, attention_why, unreachable_until, pause_failures, probe_job_id,
    unreachable_since, probe_until, one_session_until) ON destinations TO waybill_api;
GRANT UPDATE (name, revision, manifest, contract, rules, digests, endpoint, attention_since, attention_why,
    unreachable_until, pause_failures, probe_job_id, updated_at, unreachable_since, probe_until, tenant_name) ON
    destinations TO waybill_worker;

-- The mount on which each machine has found a destination's directory. Without that mount, the directory is
-- unreachable.
CREATE TABLE directory_mounts (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The machine's host name. A directory may be a share on one machine and local on another.
    machine text NOT NULL,
    -- The destination's path at that time. The row does not apply to another path.
    path text NOT NULL,
    -- Where the file system that holds the directory was mounted.
    mount_point text NOT NULL,
    -- True if nothing was mounted there when the machine last opened the directory.
    is_missing boolean NOT NULL
);
ALTER TABLE directory_mounts ADD CONSTRAINT directory_mounts_pkey PRIMARY KEY (destination_id, machine);
GRANT DELETE ON directory_mounts TO waybill_api;
GRANT INSERT (destination_id, machine, path, mount_point, is_missing) ON directory_mounts TO waybill_api,
    waybill_corrector, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON directory_mounts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
GRANT UPDATE (path, mount_point, is_missing) ON directory_mounts TO waybill_api, waybill_corrector, waybill_reconciler,
    waybill_recovery, waybill_worker;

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

-- Changes of jobs and destinations, each committed with its change.
CREATE TABLE events (
    -- Order of insertion, which is not the order of commits.
    id bigint NOT NULL,
    -- Place in the stream. It is given after the commit, so no event ever appears behind a reader.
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
CREATE INDEX ix_events_incident_files ON events USING gin (((detail #> '{incident,files}'::text[])) jsonb_path_ops) WHERE (type = ANY (ARRAY['incident.opened'::text, 'incident.closed'::text]));
CREATE INDEX ix_events_position ON events USING btree ("position", id);
GRANT SELECT ON events TO waybill_api, waybill_dispatcher, waybill_reader;

-- Each row describes the next file that a destination must send, according to its [destination.expected] settings.
CREATE TABLE expected_files (
    -- The destination.
    destination_id uuid NOT NULL,
    -- These are the [destination.expected] settings of the active version.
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

-- Each row is an event in the history of an attempt, with its evidence. Events never change, and only a purge deletes
-- them.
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
    -- This has the evidence, such as digests, the publish method, listings and reasons, and never personal data. Under
    -- acknowledgments it lists those that were found, each of which says received, accepted or refused.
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
ALTER TABLE export_attempt_events ADD CONSTRAINT export_attempt_events_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, attempt_id, kind, version, worker_id, observed_by, detail, recorded_at) ON export_attempt_events
    TO waybill_corrector, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON export_attempt_events TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

-- Each row is a job: one request to build and send a delivery. The row has all of the job's state, and a broker's
-- message only wakes a worker.
CREATE TABLE export_jobs (
    -- The job's identity, unique everywhere.
    id uuid NOT NULL,
    -- The tenant whose export it is. It never changes.
    tenant_id uuid NOT NULL,
    -- This is the job's state, such as Queued or Completed. allowed_transitions lists the changes that each database
    -- role may make.
    status text NOT NULL,
    -- This is the version of the job's terms, the fields that a person can edit: destination, scope and not_before. It
    -- starts at 1, and rises with each edit and with a purge. A claim succeeds only for the version that the policy
    -- evaluated.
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
    -- The job passed the publish fence at this time, before the first request that could create the final name. An
    -- attempt that has lost the job without setting it has not published, and never will.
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
    -- The creator of a replacement states here where the partner's agreement to an overwrite is recorded. Without it,
    -- the replacement overwrites nothing.
    overwrite_agreement_ref text,
    -- This counts how often the job had to be woken again because no worker picked it up. A count that keeps rising
    -- needs attention.
    sweep_count integer DEFAULT 0 NOT NULL,
    -- System identifier of the database in which the job was created or last claimed.
    known_system bigint NOT NULL,
    -- The database had this timeline when the job was created or last claimed. After a restore or failover, the system
    -- or the timeline differs, and the job waits until the loss is accepted.
    known_timeline bigint NOT NULL,
    -- The creator of a replacement states here that no earlier attempt of the delivery can still upload. The statement
    -- is required only if such an attempt was still open, and cannot be changed.
    cannot_upload_statement text,
    -- If true, the job was recorded as delivered after a restore, although the database lacks its publish. A person can
    -- record that. A recovery from journals also does so for the files of a set that come before a restored file.
    delivery_forgotten boolean DEFAULT false NOT NULL,
    -- An automatic retry created this replacement, under this setting in automatic_retries. It is null for a person's
    -- retry. No database role can write it directly.
    standing_order_id bigint,
    -- The W3C trace context of the request that created the job; its attempts continue that trace.
    trace_parent text,
    -- When its scope and history were removed. Only the owner can set it.
    purged_at timestamp with time zone,
    -- The schedule's run that created the job was due at this time, at which its period ends. No database role can
    -- write it directly.
    occurrence timestamp with time zone,
    -- The rows in the authorized file, as its builder counted them.
    row_count bigint,
    -- The job is a member of a set and sends one of its files. This is the set's original job, whose delivery sends the
    -- last file. No database role can write it directly.
    member_of uuid,
    -- The job is a resend, and this is the original job of the delivery whose file it sends again. No database role can
    -- write it directly.
    resends uuid,
    -- On a replacement: its creator asked for a new build in place of the kept file.
    builds_anew boolean DEFAULT false NOT NULL,
    -- For a piece and its replacements: the original job of the run that has built it.
    piece_of uuid,
    -- True if the job is Completed without a file of its own, because its pieces have arrived. Otherwise null.
    completed_by_pieces boolean,
    -- What has built its file, or last tried to: revision:3 builder:0123456789ab. Null if 0.4.0 or earlier built it.
    built_by text
);
ALTER TABLE export_jobs ADD CONSTRAINT ck_export_jobs CHECK (job_is_consistent(export_jobs.*)) NOT VALID;
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_pkey PRIMARY KEY (id);
ALTER TABLE export_jobs ADD CONSTRAINT uq_export_jobs_tenant UNIQUE (tenant_id, id);
CREATE INDEX ix_export_jobs_built_by ON export_jobs USING btree (destination_id, built_by, created_at DESC, id DESC) WHERE (built_by IS NOT NULL);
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
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_member_of_fkey FOREIGN KEY (member_of) REFERENCES export_jobs(id);
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_resends_fkey FOREIGN KEY (resends) REFERENCES export_jobs(id);
ALTER TABLE export_jobs ADD CONSTRAINT export_jobs_standing_order_id_fkey FOREIGN KEY (standing_order_id) REFERENCES automatic_retries(id);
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
    known_system, known_timeline, row_count, built_by) ON export_jobs TO waybill_worker;
GRANT UPDATE (status, attempt_id, claimed_by, lease_expires_at, woken_at, failure_reason, sweep_count) ON export_jobs TO
    waybill_recovery;
GRANT UPDATE (status, failure_reason) ON export_jobs TO waybill_corrector, waybill_reconciler;
GRANT UPDATE (status, version, destination_id, scope, not_before, priority, stop_request_id, cancellation_request_id,
    woken_at) ON export_jobs TO waybill_api;

-- Each row has the reference that a builder reported for a file, by which a partner can name it in answers. Every job
-- that sends those bytes has that reference.
CREATE TABLE file_references (
    -- The destination.
    destination_id uuid NOT NULL,
    -- This is the digest of the file as it is sent.
    sha256 bytea NOT NULL,
    -- The partner can quote this identifier, such as a message id.
    reference text NOT NULL
);
ALTER TABLE file_references ADD CONSTRAINT file_references_pkey PRIMARY KEY (destination_id, sha256);
ALTER TABLE file_references ADD CONSTRAINT file_references_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT INSERT (destination_id, sha256, reference) ON file_references TO waybill_worker;
GRANT SELECT ON file_references TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row records the final name under which a job was authorized to send, whereas final_names has only the present
-- reservation. For a piece, a purge replaces the name with its digest.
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

-- Each row reserves a final name on a partner's server for one delivery, across destinations and tenants. Cutoff 2
-- writes it. The name stays reserved unless the contract reuses names, or it is freed because its file will not be
-- sent, as when a serial number is freed.
CREATE TABLE final_names (
    -- Host and port of the partner's server, lower case.
    endpoint text NOT NULL,
    -- The directory as the server resolves it, joined with the name's own folders, letter case folded.
    directory text NOT NULL,
    -- This is the last part of the file's path, with letter case folded. A purge can leave only a digest of the name.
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
ALTER TABLE final_names ADD CONSTRAINT final_names_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
ALTER TABLE final_names ADD CONSTRAINT fk_final_names_delivery FOREIGN KEY (tenant_id, delivery_key) REFERENCES deliveries(tenant_id, delivery_key);
GRANT INSERT (endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since) ON final_names TO
    waybill_worker;
GRANT SELECT ON final_names TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (tenant_id, delivery_key, job_id, reused, held_since) ON final_names TO waybill_worker;

-- Each row is a finding of a serious check of `waybill doctor`, as of the last time that a host ran the checks.
-- Problems and snoozed findings are left out.
CREATE TABLE findings (
    -- The check.
    check_name text NOT NULL,
    -- The identity of the finding. If it is about a destination, it begins with that destination's id.
    subject text NOT NULL,
    -- The finding in whole.
    finding text NOT NULL,
    -- What to do about it.
    advice text NOT NULL,
    -- The incident that tells of it.
    incident_id bigint NOT NULL,
    -- The destinations that it concerns. It is empty for a finding about the installation.
    destinations uuid[] DEFAULT '{}'::uuid[] NOT NULL
);
ALTER TABLE findings ADD CONSTRAINT findings_pkey PRIMARY KEY (check_name, subject);
ALTER TABLE findings ADD CONSTRAINT findings_incident_id_fkey FOREIGN KEY (incident_id) REFERENCES incidents(id);
GRANT SELECT ON findings TO waybill_api, waybill_reader;

-- Each row is a publish fence that a host saw committed, and that the database has lost in a restore or failover.
-- present_witness adds the rows, from the witness files and journals of the hosts.
CREATE TABLE forgotten_fences (
    -- The attempt that was cleared to publish.
    attempt_id uuid NOT NULL,
    -- The attempt belonged to this job, which may be lost too.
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
    -- This has what only the host can know, such as its clock, disk, broker, outbox settings and certificates. For each
    -- destination, it also lists the kinds of protection (encryption, signing, approval) in bundle files that the host
    -- refused to load.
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

-- Each row is an incident that has not ended: problems or findings with a common cause, grouped for notifications. One
-- event announces it, and another announces its end.
CREATE TABLE incidents (
    -- Order of insertion.
    id bigint NOT NULL,
    -- The tenant of its problems. It is null for findings of the doctor.
    tenant_id uuid,
    -- Problems and findings are grouped by this key. It is the state and the kind of a cause, or the name of a check.
    cause text NOT NULL,
    -- The state of its first problem.
    state text,
    -- This text is for people. It is the cause of the incident's first problem, or the advice of its check.
    why text NOT NULL,
    -- When it got its first member.
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When it got its latest member.
    grown_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- This is the summary of the incident that was announced. It is null while the incident is still collecting
    -- problems or findings.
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

-- The verdict on all answers that are matched to a job. record_verdict writes it.
CREATE TABLE job_answers (
    -- The job.
    job_id uuid NOT NULL,
    -- The result for the whole file is accepted, partly_accepted, refused, or received, which means that the partner
    -- has the file but has not decided on it.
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
    -- If true, the result has changed, and no check of the partner's server has been requested since.
    needs_look boolean NOT NULL,
    -- The partner counts fewer rows than the file had, or more refusals than it names.
    counts_disagree boolean DEFAULT false NOT NULL,
    -- The answers refuse a part of the file, and do not say that any of it was accepted.
    shows_no_acceptance boolean DEFAULT false NOT NULL,
    -- The answers refuse a key that the file did not have, or leave a group undecided. Any row may be meant, so silence
    -- accepts none.
    has_unplaced_doubts boolean DEFAULT false NOT NULL,
    -- How many rows and groups the partner has named or counted as refused, even beyond the size of the file. It is
    -- null in a verdict from before 0.5.0.
    refusals bigint,
    CONSTRAINT ck_job_answers_result CHECK ((result = ANY (ARRAY['received'::text, 'accepted'::text, 'partly_accepted'::text, 'refused'::text])))
);
ALTER TABLE job_answers ADD CONSTRAINT job_answers_pkey PRIMARY KEY (job_id);
CREATE INDEX ix_job_answers_look ON job_answers USING btree (job_id) WHERE needs_look;
ALTER TABLE job_answers ADD CONSTRAINT job_answers_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE job_answers ADD CONSTRAINT job_answers_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON job_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row is a line that was imported from a host's journal because a restore lost what it records. No database role
-- can read the table directly, because it contains the secrets of ledgers.
CREATE TABLE journal_lines (
    -- The attempt that was cleared to publish. A request has an id of its own here.
    attempt_id uuid NOT NULL,
    -- The line is a copy of a job at its publish fence (publish), the result of that attempt (outcome), or an entry of
    -- the audit log (request). A chunk of the file's ledger entries has 'rows ' with its batch and chunk number.
    part text NOT NULL,
    -- The line is about this job, which may be lost too.
    job_id uuid NOT NULL,
    -- The journal that has the line.
    journal_id uuid NOT NULL,
    -- The attempt passed the publish fence at this time. It is null unless this is a publish line.
    fenced_at timestamp with time zone,
    -- What the database gave the host to write down.
    content jsonb NOT NULL,
    -- A line is removed 30 days later, unless a recovery has removed it.
    handed_in_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- If true, a recovery has restored the line: the delivery is in the database again, or the request is in the audit
    -- log.
    is_returned boolean DEFAULT false NOT NULL,
    -- If true, the publish was restored, but its ledger is still incomplete.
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
    -- The journal was last imported to its end in this history, which is the result of database_history as text.
    handed_in_under text,
    -- The journal ended at this point when it was last imported.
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
    -- This upload has the bytes as they are sent. Replacements and resends share it.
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
    -- If true, the bytes that are sent are encrypted.
    is_encrypted boolean NOT NULL,
    -- The job sends exactly this file. Otherwise each of its attempts builds a new one.
    is_fixed boolean NOT NULL,
    -- How long the file is kept after it was sent.
    keep interval NOT NULL,
    -- When it was built.
    built_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- Why a person must approve it, in sentences. For example, it is small, or has the content of another delivery.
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
    -- The warnings in waits_because on which a decision depends: same_content, earlier_settings and untrusted_bundle.
    -- Null means none.
    approval_causes text[],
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

-- Each row is a ledger, the list of a query's sent and owed rows. A destination has one for each query, and for each
-- row key that the query has had.
CREATE TABLE ledgers (
    -- This identifies the ledger. Other tables call it ledger_id.
    id integer NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- The name of the query.
    query text NOT NULL,
    -- The columns that identify a row.
    row_key text[] NOT NULL,
    -- The rule is once (each row is sent once), changes (a row is sent again whenever its values change) or all (every
    -- file has all rows).
    send text NOT NULL,
    -- The ledger's digests are computed with this key. Only workers and the API can read it.
    secret bytea DEFAULT (uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())) NOT NULL,
    -- Since this time, the destination's active version lacks this query or row key. A retired ledger is kept, but no
    -- build uses it. It is null while the ledger is in use.
    retired_at timestamp with time zone,
    -- If true, the ledger may lack rows that were sent or written off. Jobs wait until a person has confirmed it.
    lacks_earlier_files boolean NOT NULL,
    -- The ledger is known to be complete in the database with this system identifier and known_timeline. After a
    -- restore or failover, jobs wait until a person or a recovery confirms it. It is 0 for a ledger whose earlier use a
    -- restore may have lost.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- The ledger is valid only for this receiver, the account and folder that get the files. It is null until a host
    -- has reported one.
    receiver text,
    -- These source databases are known to have the same rows, so the ledger is valid for each of them.
    sources text[] DEFAULT '{}'::text[] NOT NULL,
    -- The types of the key's columns, as far as they decide how a key is spelt.
    key_type text,
    -- What a person must decide before jobs go on: other_source, other_key_type, purged, takeover or first_file.
    question text,
    -- The new source, the new type, the digest of the new scope, the id of the earlier destination, or the number of
    -- rows that the first build has found.
    question_about text,
    -- If a person's answer has set the ledger aside, as for another receiver or source, this is the name of its query.
    former_query text,
    -- A purge has deleted entries of rows that were found up to this time.
    purged_until timestamp with time zone,
    -- The scopes that a person has allowed to begin in 1970 after a purge.
    scopes_past_purge bytea[] DEFAULT '{}'::bytea[] NOT NULL,
    -- Before this time, the ledger may lack rows that were sent, because of a restore, a new row key or a purge. A
    -- balance that reads further back reports unknown rows as unsure, and not merely as late. The value infinity
    -- applies that to all times.
    checked_since timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    -- This was the last batch when a person confirmed the ledger after a restore. It is null if that never happened.
    restored_after bigint,
    -- True if the last question about the destination's ledgers was answered with yes.
    last_answer boolean,
    -- For each column of find_by, the time since which its values are recorded.
    searchable_since jsonb,
    -- When an empty build, or a person's job or decision, first showed that the ledger may be used. While it is null, a
    -- scheduled job sends no rows.
    confirmed_at timestamp with time zone,
    -- A balance has found that a wider period changes the rows of the queries with this digest, as with sums. They are
    -- not balanced.
    unbalanced_query text,
    CONSTRAINT ck_ledgers_send CHECK ((send = ANY (ARRAY['once'::text, 'changes'::text, 'all'::text])))
);
ALTER TABLE ledgers ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE ledgers ADD CONSTRAINT ledgers_pkey PRIMARY KEY (id);
ALTER TABLE ledgers ADD CONSTRAINT uq_ledgers UNIQUE (destination_id, query, row_key);
ALTER TABLE ledgers ADD CONSTRAINT ledgers_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON ledgers TO waybill_api, waybill_worker;
GRANT SELECT (id, destination_id, query, row_key, send, retired_at, lacks_earlier_files, known_system, known_timeline)
    ON ledgers TO waybill_reader, waybill_reconciler, waybill_recovery;
GRANT SELECT (id, destination_id, query, row_key, send, secret, retired_at, lacks_earlier_files, known_system,
    known_timeline) ON ledgers TO waybill_corrector;

-- Each row has a destination's login lock for SFTP, and its latest refused login. Only the functions in
-- sql/destinations/ use the table.
CREATE TABLE logins (
    -- The row belongs to this destination. Destinations with the same endpoint log in one at a time.
    destination_id uuid NOT NULL,
    -- This id identifies the login that is in progress and holds the lock. It is null while there is none.
    holder uuid,
    -- The lock expires at this time unless its holder renews it, so a host that died does not keep it.
    expires_at timestamp with time zone,
    -- This identifies the credential that the server refused. It is a digest of the user name and of where the secret
    -- is stored, and reveals nothing about the secret.
    credentials bytea,
    -- The error of the latest login, if the server refused it.
    refusal jsonb,
    -- When the server refused that login.
    refused_at timestamp with time zone,
    -- This identifies the credential, for the partner or for a source, that stopped the destination. Destinations with
    -- the same cause can be resumed together. It contains no secret.
    cause text,
    CONSTRAINT ck_logins_refusal CHECK ((num_nonnulls(credentials, refusal, refused_at) = ANY (ARRAY[0, 3]))),
    CONSTRAINT ck_logins_turn CHECK (((holder IS NULL) = (expires_at IS NULL)))
);
ALTER TABLE logins ADD CONSTRAINT logins_pkey PRIMARY KEY (destination_id);
ALTER TABLE logins ADD CONSTRAINT fk_logins_destination FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- Each row schedules the later checks of a partner's server for one attempt, either to settle an unknown outcome or to
-- find an acknowledgment. Only one reconciler at a time works on an attempt.
CREATE TABLE looks (
    -- The job.
    job_id uuid NOT NULL,
    -- The attempt whose file is looked for.
    attempt_id uuid NOT NULL,
    -- outcome: until the outcome is settled. acknowledgment: until the contract's period ends.
    purpose text NOT NULL,
    -- The next check is due at this time. The intervals grow.
    next_at timestamp with time zone NOT NULL,
    -- The checks for an acknowledgment end at this time.
    until timestamp with time zone,
    -- This counts the checks so far.
    looks integer DEFAULT 0 NOT NULL,
    -- This names the process that is checking, for people to read.
    owner text,
    -- New for each lease; its writes ask for it.
    token uuid,
    -- When another reconciler may take it over.
    expires_at timestamp with time zone,
    -- The latest check found this. Evidence is added to the attempt's history only when it changes.
    last_found jsonb,
    -- The checks ended at this time, and continue while it is null. A replacement's worker may still lease an ended
    -- row, to fence the attempt.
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
CREATE INDEX ix_looks_unread_answers ON looks USING btree (job_id) WHERE (last_found ? 'unread'::text);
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

-- Each row is a match that a person made in an earlier reading of an answer. It survives a reading that misses the
-- matched part, and is removed with the answer's content.
CREATE TABLE manual_matches (
    -- The answer.
    answer_id uuid NOT NULL,
    -- The digest of what names the delivery or the row.
    identifier uuid NOT NULL,
    -- The job that the person chose.
    job_id uuid NOT NULL,
    -- The person.
    decided_by text NOT NULL,
    -- That person's reason.
    decided_because text NOT NULL
);
ALTER TABLE manual_matches ADD CONSTRAINT manual_matches_pkey PRIMARY KEY (answer_id, identifier);
ALTER TABLE manual_matches ADD CONSTRAINT manual_matches_answer_id_fkey FOREIGN KEY (answer_id) REFERENCES answers(id);
ALTER TABLE manual_matches ADD CONSTRAINT manual_matches_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);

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
    -- The job's delivery was first due at this time. The earliest delivery gets the name first.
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
    -- This identifies the queries that were active at that time, with which the period's file must be built. It works
    -- like scheduled_jobs.query_digest.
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

-- Each row has a delivery's position in its destination's delivery order, and its serial number. A delivery gets the
-- row when it is first claimed, and a piece when it is created.
CREATE TABLE order_positions (
    -- The delivery is identified by this original job.
    original_job_id uuid NOT NULL,
    -- A later delivery has a higher position. Only the delivery with a destination's highest position can block later
    -- ones, until it is delivered or a person lets them pass.
    "position" bigint NOT NULL,
    -- The destination.
    destination_id uuid NOT NULL,
    -- Null without serial numbers, once it was given back, and if its period had none left.
    serial bigint,
    -- This person let later deliveries pass this one, which therefore cannot be retried. The audit log has the reason.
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
ALTER TABLE order_positions ALTER COLUMN "position" ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE order_positions ADD CONSTRAINT order_positions_pkey PRIMARY KEY (original_job_id);
CREATE INDEX ix_order_positions_latest ON order_positions USING btree (destination_id, "position");
CREATE INDEX ix_order_positions_of_date ON order_positions USING btree (destination_id, counted_on, "position") WHERE (counted_on IS NOT NULL);
CREATE UNIQUE INDEX uq_order_positions_serial ON order_positions USING btree (destination_id, round, serial) WHERE (day IS NULL);
CREATE UNIQUE INDEX uq_order_positions_serial_of_day ON order_positions USING btree (destination_id, day, round, serial) WHERE (day IS NOT NULL);
ALTER TABLE order_positions ADD CONSTRAINT order_positions_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE order_positions ADD CONSTRAINT order_positions_original_job_id_fkey FOREIGN KEY (original_job_id) REFERENCES export_jobs(id);
GRANT SELECT ON order_positions TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row is a message to send: a job's wake-up for the broker, or an event for a webhook, mail or chat. Only
-- published_at changes, and a purge deletes old rows.
CREATE TABLE outbox (
    -- The message's id at the broker: new for each row, reused only for this row's retry.
    message_id uuid NOT NULL,
    -- ExportReady wakes a job. Webhook carries an event, also to mail and chat.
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

-- Each row has the sending status of one outbox message: when it is due, its priority, and which dispatcher is sending
-- it. It is written with the message, and only a purge deletes it.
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

-- Each row records who replayed a message that the dispatcher had given up, and why. Rows never change, and only a
-- purge deletes them.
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

-- Each row is an owed row: one that was found, and has neither arrived nor been written off. A row that is still in the
-- file of the batch that found it is not stored here, so an ordinary delivery writes nothing.
CREATE TABLE owed_rows (
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- This batch found the row first. While the row is owed, builds read as far back as that batch's query did, unless
    -- the row is late or unsure.
    batch_id bigint NOT NULL,
    -- These batches owe the row. A range may also span batches of other ledgers, which mean nothing here.
    owed_by int8multirange NOT NULL,
    -- The digest of the row's newest values.
    digest bigint,
    -- The row is due (it goes into the next file), bad (invalid), held (put on hold by a person), late or unsure. A
    -- late row is older than the lookback, so only a balance finds it. An unsure row is late, and the ledger cannot
    -- tell whether it was already sent.
    why text NOT NULL,
    -- The latest batch that was offered the row.
    seen_by bigint NOT NULL,
    -- If true, the row's batch left it for a later file, for example because of max_rows. A decision about that batch's
    -- delivery covers the row only if it needs a person.
    is_surplus boolean DEFAULT false NOT NULL,
    -- If true, a later build's query should have returned the row, and did not.
    is_missing boolean DEFAULT false NOT NULL,
    -- This batch has taken the row since it became owed, and it is null if none has. The row stays owed until it has
    -- arrived.
    carried_by bigint,
    -- The row has this position in the batch carried_by.
    "position" integer,
    -- If true, no batch has the row, and it is missing or not due, so it will not be sent by itself.
    needs_person boolean GENERATED ALWAYS AS (((carried_by IS NULL) AND (is_missing OR (why <> 'due'::text)))) STORED NOT NULL,
    -- These are the values of the row key. They are stored for an invalid row, and for one that a balance has found.
    words text[],
    -- The builder gave this message for an invalid row. It may quote the row's values.
    cause text,
    -- The amount that the row had in a file that was never sent, whose own amounts are deleted.
    amount numeric,
    -- The currency of that amount.
    currency text,
    -- The latest balance that found the row. Null once a build could have taken it.
    balanced_by bigint,
    CONSTRAINT ck_owed_rows_why CHECK ((why = ANY (ARRAY['due'::text, 'bad'::text, 'held'::text, 'late'::text, 'unsure'::text])))
);
ALTER TABLE owed_rows ADD CONSTRAINT owed_rows_pkey PRIMARY KEY (key);
CREATE INDEX ix_owed_rows_batch ON owed_rows USING btree (batch_id, needs_person, upper(owed_by));
CREATE INDEX ix_owed_rows_carrier ON owed_rows USING btree (carried_by) WHERE (carried_by IS NOT NULL);

-- The jobs whose answers have changed since their verdict. The transaction that adds a row normally also removes it.
CREATE TABLE pending_verdicts (
    -- The job.
    job_id uuid NOT NULL
);
ALTER TABLE pending_verdicts ADD CONSTRAINT pending_verdicts_pkey PRIMARY KEY (job_id);
ALTER TABLE pending_verdicts ADD CONSTRAINT pending_verdicts_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);

-- The jobs that wait for transactions which were open in a source at the end of their period, and those that were built
-- without them.
CREATE TABLE period_waits (
    -- The job.
    job_id uuid NOT NULL,
    -- The job's destination.
    destination_id uuid NOT NULL,
    -- When the job first waited.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- Maps each source to the highest transaction id that the job waits for, among the transactions whose start the
    -- query's database role cannot see.
    last_writers jsonb NOT NULL,
    -- The job's latest file was built while such a transaction was still open, so it may lack rows.
    has_run_out boolean DEFAULT false NOT NULL
);
ALTER TABLE period_waits ADD CONSTRAINT period_waits_pkey PRIMARY KEY (job_id);
CREATE INDEX period_waits_run_out ON period_waits USING btree (destination_id) WHERE has_run_out;
ALTER TABLE period_waits ADD CONSTRAINT period_waits_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
ALTER TABLE period_waits ADD CONSTRAINT period_waits_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);

-- Each row tracks a delivery that needs attention, or an expected file that got no job, whose state is missing. The
-- delivery's present state is not stored here, but computed by delivery_state.
CREATE TABLE problems (
    -- This identifies the problem. A person uses it to give up an expected file that has no job.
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
    -- The delivery had this state when the problem was last announced, or when a person gave the delivery up. It is
    -- cleared to have the problem announced again.
    state text,
    -- The job that this state was about.
    job_id uuid,
    -- This cause was announced, and it never contains a value of a row. It is null until the problem has been
    -- announced.
    why text,
    -- The incidents that do not end before this problem does.
    incidents bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    -- When it was closed; null while it is open.
    closed_at timestamp with time zone,
    -- The problem ended as delivered, nothing_to_send, canceled, rows_settled or dismissed. Dismissed means that a
    -- person gave the delivery up, or wrote off its refused rows.
    closed_as text,
    -- This person gave the delivery up, or wrote off its refused rows.
    given_up_by text,
    -- That person's reason.
    given_up_because text,
    -- If true, only owed rows have raised the problem. It then says nothing new about the file, and does not undo a
    -- decision to give the file up.
    is_about_rows boolean DEFAULT false NOT NULL,
    CONSTRAINT ck_problems_closed CHECK (((closed_at IS NULL) = (closed_as IS NULL))),
    CONSTRAINT ck_problems_dismissed CHECK ((num_nonnulls(given_up_by, given_up_because) =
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
    -- This version of the destination was checked. The row counts only while that version is active.
    digest text NOT NULL,
    -- This error says why a query cannot run. It is null once all queries could run.
    error text,
    -- It is false if the error is only that a source database could not be reached.
    is_certain boolean NOT NULL
);
ALTER TABLE query_checks ADD CONSTRAINT query_checks_pkey PRIMARY KEY (destination_id);
ALTER TABLE query_checks ADD CONSTRAINT query_checks_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON query_checks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row is an identifier by which a partner can name a job in an answer. The rows are written at cutoff 2, and only
-- for destinations with answers or acknowledgments.
CREATE TABLE quotes (
    -- The job.
    job_id uuid NOT NULL,
    -- The identifier is the delivery key (key), the file's name (name), that name without its extension (stem), the
    -- serial number (serial) or the builder's reference (reference). Each job here has exactly one of the kind key.
    kind text NOT NULL,
    -- This is the identifier as text. A serial number has no leading zeros.
    quote text NOT NULL,
    -- The job's destination.
    destination_id uuid NOT NULL,
    -- When the job passed cutoff 2.
    authorized_at timestamp with time zone NOT NULL,
    -- For the kind key: the job still lacked an answer after a period had ended. One may have come since.
    is_overdue boolean,
    CONSTRAINT ck_quotes_kind CHECK ((kind = ANY (ARRAY['key'::text, 'name'::text, 'stem'::text, 'serial'::text, 'reference'::text])))
);
ALTER TABLE quotes ADD CONSTRAINT quotes_pkey PRIMARY KEY (job_id, kind, quote);
CREATE INDEX ix_quotes_overdue ON quotes USING btree (destination_id, authorized_at) WHERE is_overdue;
CREATE INDEX ix_quotes_recent ON quotes USING btree (destination_id, authorized_at) WHERE (kind = 'key'::text);
CREATE INDEX ix_quotes_word ON quotes USING btree (destination_id, quote, authorized_at);
ALTER TABLE quotes ADD CONSTRAINT quotes_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT SELECT ON quotes TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row marks an accepted loss whose publishes were all restored from the journals.
CREATE TABLE recovered_losses (
    -- The acceptance.
    loss_id bigint NOT NULL,
    -- The ledgers of these destinations resume once the partners' answers have been read, unless an answer is about a
    -- lost file. Only the newest recovery has any.
    awaits_answers uuid[] NOT NULL,
    -- If true, some ledger needed a person's confirmation despite the recovery.
    is_in_doubt boolean NOT NULL
);
ALTER TABLE recovered_losses ADD CONSTRAINT recovered_losses_pkey PRIMARY KEY (loss_id);
ALTER TABLE recovered_losses ADD CONSTRAINT recovered_losses_loss_id_fkey FOREIGN KEY (loss_id) REFERENCES accepted_losses(id);

-- Each row keeps the position of a schedule that is no longer active, so that a later schedule can continue its chain
-- of periods.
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
    closed boolean DEFAULT false NOT NULL,
    -- As in schedules.
    overlap text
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

-- Under keep_rows, each row marks an already sent row that a query has returned again. A purge keeps its key in the
-- ledger.
CREATE TABLE reread_rows (
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- When a build read the row. It is renewed only after a quarter of keep_rows.
    read_at timestamp with time zone NOT NULL
);
ALTER TABLE reread_rows ADD CONSTRAINT reread_rows_pkey PRIMARY KEY (key);

-- Restores that the database could not notice itself: declared by a person, or shown by a host's witness. Append-only.
CREATE TABLE restores (
    -- Their order.
    id bigint NOT NULL,
    -- Random, so that two restores of one backup begin different histories.
    mark bigint DEFAULT (uuid_hash_extended(gen_random_uuid(), (0)::bigint) & '9223372036854775807'::bigint) NOT NULL,
    -- What happened, or what was found.
    statement text NOT NULL,
    -- This person declared the restore. If a host's witness revealed it, this is the host's database role.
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
    -- The active version has these schedules, which are kept here for undoing the retirement.
    schedules jsonb,
    -- The active version has these [destination.expected] settings, which are kept here for undoing the retirement.
    expected jsonb
);
ALTER TABLE retirements ADD CONSTRAINT retirements_pkey PRIMARY KEY (destination_id);
ALTER TABLE retirements ADD CONSTRAINT retirements_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON retirements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- The amount of each row that a file has taken, if the query names one. It goes with the row's entry.
CREATE TABLE row_amounts (
    -- The batch.
    batch_id bigint NOT NULL,
    -- The row has this position in its batch, as in row_entries.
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
    -- When a host runs the next balance, if the destination is balanced daily.
    due_at timestamp with time zone NOT NULL,
    -- The queries that were balanced last.
    query_digest text,
    -- When the last balance ended.
    ended_at timestamp with time zone,
    -- What it found. It has no key of a row.
    sentence text,
    -- It could not read the source to the end.
    has_failed boolean DEFAULT false NOT NULL,
    -- Why the last balance did not run all queries to their end.
    why_incomplete text,
    -- When a balance of 0.5.0 found changed rows. It is no longer used.
    keys_doubted_at timestamp with time zone,
    -- How many of them had another amount. It is no longer used.
    changed_amounts bigint DEFAULT 0 NOT NULL,
    -- The counts and sums of the sentence, for each query. It has no key of a row.
    figures jsonb,
    -- When the next full balance is due, which reads as far back as the ledger is complete. Null means now.
    full_due_at timestamp with time zone,
    -- Why the full balance could not finish, if it has failed on two days while a shorter one succeeded.
    why_not_full text
);
ALTER TABLE row_balances ADD CONSTRAINT row_balances_pkey PRIMARY KEY (destination_id);
ALTER TABLE row_balances ADD CONSTRAINT row_balances_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);

-- Each row is a batch of a ledger: the rows of one query in one build, piece or balance, or in one decision by a
-- person. Each row of a batch has a position in it.
CREATE TABLE row_batches (
    -- A later batch of a ledger has a higher id, and newer versions of rows.
    id bigint NOT NULL,
    -- The batch belongs to this ledger.
    ledger_id integer NOT NULL,
    -- The kind is file for a build, and balance for a balance. A skip has rows that a person marked as already sent or
    -- wrote off, without a file. A release is a person's decision to send rows again.
    kind text NOT NULL,
    -- The job that built the file.
    job_id uuid,
    -- The attempt in which it did so.
    attempt_id uuid,
    -- This person skipped the rows, wrote them off, or decided to send them again.
    decided_by text,
    -- That person's reason.
    reason text,
    -- The batch took its rows under this rule, as in ledgers.send.
    send text NOT NULL,
    -- For the replacement of a file that may have arrived: that file's batches. It takes their rows and no others.
    repeats bigint[],
    -- A moment before the query's snapshot.
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- When the last row was taken; null until then.
    built_at timestamp with time zone,
    -- A skip that is not finished by this time is undone.
    expires_at timestamp with time zone,
    -- This is a keyed digest of the query's parameters, apart from its period. Each such scope has its own watermark.
    scope_digest bytea,
    -- The batch's query got this time as :delivered_until. For a balance, it is the value that a build would get, and
    -- the query got horizon instead. It moves back when the batch's late rows become due, so that builds find them. If
    -- the lower bound is a period, it is the :period_start with which the query finds the batch's rows, or 1970 if that
    -- is not known.
    since timestamp with time zone,
    -- The watermark moves to this time once the batch has arrived. It is null if the batch must not move the watermark,
    -- for example because it did not read its query's whole result.
    covers_until timestamp with time zone,
    -- How many rows the query has returned.
    rows_read integer DEFAULT 0 NOT NULL,
    -- The batch took this many of the rows that it read. For a release, it counts the rows to send again.
    rows_taken integer DEFAULT 0 NOT NULL,
    -- How many changed rows had to wait, because their older version is in an open batch.
    rows_deferred integer DEFAULT 0 NOT NULL,
    -- At the last review, it was not settled whether its rows have arrived.
    is_open boolean DEFAULT true NOT NULL,
    -- The rows at these positions have arrived or still may, and the batch's other rows are owed again. It starts as
    -- {[0,)}, which means all positions, including those that the batch never takes. It has nothing to do with rows on
    -- hold.
    held int4multirange DEFAULT '{[0,)}'::int4multirange NOT NULL,
    -- The entries and owed rows already reflect this value of held. No build or skip begins a batch in the ledger until
    -- the two are equal.
    applied int4multirange DEFAULT '{[0,)}'::int4multirange NOT NULL,
    -- At this time, rows that were owed again last turned out to have arrived after all, or possibly so.
    revived_at timestamp with time zone,
    -- If true, a later batch has taken one of this batch's rows, or a person has decided to send one again.
    was_passed boolean DEFAULT false NOT NULL,
    -- At this time, rows of the batch last turned out not to have arrived, and became owed again. Any batch that begins
    -- later can take them.
    returned_at timestamp with time zone,
    -- If true, the batch tracks owed rows, so its rows are recorded in owed_rows if they do not arrive. It is false
    -- under send = "all", and for batches that ended before owed rows were stored.
    tracks_owed_rows boolean DEFAULT false NOT NULL,
    -- If true, the batch may have owed rows in owed_rows, or it has rows that its builder dropped.
    has_owed_rows boolean DEFAULT false NOT NULL,
    -- If true, a person wants the batch's rows put on hold if they do not arrive, so that they do not go into another
    -- file.
    holds_returned boolean DEFAULT false NOT NULL,
    -- If true, this is a file's batch that read its query's whole result, and repeats no earlier file.
    is_whole boolean DEFAULT false NOT NULL,
    -- The value of :period_end, if the query uses it.
    period_end timestamp with time zone,
    -- The source had all changes up to this time.
    source_time timestamp with time zone,
    -- A balance passed this time to the query as :delivered_until or :period_start, to search further back for late
    -- rows.
    horizon timestamp with time zone,
    -- It takes at most this many rows.
    max_rows integer,
    -- The batch left this many rows owed, because they were past max_rows, invalid, or blocked, as by being on hold.
    -- Rows in rows_deferred are not counted.
    rows_left integer DEFAULT 0 NOT NULL,
    -- The builder received this many rows that it did not report as written. It is 0 again once a person has dealt with
    -- them, or the whole file is owed again.
    rows_dropped integer DEFAULT 0 NOT NULL,
    -- While its file waits: how many of its rows the latest build has been offered.
    rows_seen integer DEFAULT 0 NOT NULL,
    -- While its file waits: how many of its rows the latest whole build was not offered.
    rows_gone integer DEFAULT 0 NOT NULL,
    -- If true, a bank has returned a payment from a file with this batch's rows.
    has_returns boolean DEFAULT false NOT NULL,
    -- When a row that it had found was last withdrawn. Null if none is withdrawn now.
    withdrawn_at timestamp with time zone,
    -- This is the latest creation time among the batch's rows, as ISO text with the source's clock and time zone. It is
    -- null if the query names no such column.
    latest_creation text COLLATE pg_catalog."C",
    -- Under keep_rows: each sent row that this build has read was taken, or recorded in reread_rows, at or after this
    -- time.
    reads_since timestamp with time zone,
    -- True if rows became due during the build, so that it may have passed over some of them. Otherwise null.
    may_lack_due_rows boolean,
    -- This says what kept the query of a build or balance from reading old rows: watermark, period or none. A skip has
    -- none if it records that a person lets the query read purged rows. It is null for other batches, for builds before
    -- 0.7.0 and for balances before 0.8.0.
    lower_bound text,
    -- For a build whose lower bound is a period: an array of the job's period_start and period_end, as the job spells
    -- them. A balance reads these periods again, also after a purge has erased the job's parameters.
    period jsonb,
    CONSTRAINT ck_row_batches_kind CHECK (
CASE kind
    WHEN 'file'::text THEN ((num_nonnulls(job_id, attempt_id) = 2) AND (num_nonnulls(decided_by, reason) = 0))
    WHEN 'balance'::text THEN (num_nonnulls(job_id, attempt_id, decided_by, reason) = 0)
    ELSE ((kind = ANY (ARRAY['skip'::text, 'release'::text])) AND (num_nonnulls(job_id, attempt_id) = 0) AND (num_nonnulls(decided_by, reason) = 2))
END)
);
ALTER TABLE row_batches ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY;
ALTER TABLE row_batches ADD CONSTRAINT row_batches_pkey PRIMARY KEY (id);
CREATE INDEX ix_row_batches_built ON row_batches USING btree (ledger_id, COALESCE(built_at, 'infinity'::timestamp with time zone));
CREATE INDEX ix_row_batches_covers ON row_batches USING btree (ledger_id, scope_digest, covers_until) WHERE (covers_until IS NOT NULL);
CREATE INDEX ix_row_batches_job ON row_batches USING btree (job_id) WHERE (job_id IS NOT NULL);
CREATE INDEX ix_row_batches_order ON row_batches USING btree (ledger_id, id);
CREATE INDEX ix_row_batches_owed_rows ON row_batches USING btree (ledger_id) WHERE has_owed_rows;
CREATE INDEX ix_row_batches_returns ON row_batches USING btree (ledger_id) WHERE has_returns;
CREATE INDEX ix_row_batches_revived ON row_batches USING btree (ledger_id, revived_at) WHERE (revived_at IS NOT NULL);
CREATE INDEX ix_row_batches_skips ON row_batches USING btree (ledger_id, built_at) WHERE (kind = 'skip'::text);
CREATE INDEX ix_row_batches_unsettled ON row_batches USING btree (ledger_id) WHERE (is_open OR (held <> applied));
CREATE INDEX ix_row_batches_withdrawn ON row_batches USING btree (ledger_id, withdrawn_at) WHERE (withdrawn_at IS NOT NULL);
ALTER TABLE row_batches ADD CONSTRAINT row_batches_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
ALTER TABLE row_batches ADD CONSTRAINT row_batches_ledger_id_fkey FOREIGN KEY (ledger_id) REFERENCES ledgers(id);
GRANT SELECT ON row_batches TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row is an entry of a ledger, for one row that a batch has taken. It has keyed digests, and no values.
-- uq_row_entries_current allows one current entry for each key, which keeps a row from being sent twice.
CREATE TABLE row_entries (
    -- This is the digest of the row key. Each ledger has its own secret, so no two ledgers share a digest.
    key uuid NOT NULL,
    -- This digest of the row's values tells its versions apart. It is null if the values are unknown, because a person
    -- named a row that the query did not return, or a restore made them uncertain.
    digest bigint,
    -- The batch.
    batch_id bigint NOT NULL,
    -- This is the row's place in its batch, from 0. For a build, it is the place in the query's result, counting the
    -- rows that were not taken. The index on batches groups entries in chunks of 16,384 positions (position >> 14).
    "position" integer NOT NULL,
    -- If true, the row counts as sent because of this entry. It is the latest entry of its key whose row is neither
    -- owed again nor marked to be sent again.
    is_current boolean DEFAULT true NOT NULL,
    -- A person decided to send the row again, and this batch of the kind release records that decision.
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

-- Each row is a label: an identifier, such as a trace number or a line number, that the partner quotes in place of a
-- row key. It leads to a position in a batch, and is deleted with the row's entry.
CREATE TABLE row_labels (
    -- The batch.
    batch_id bigint NOT NULL,
    -- The row has this label only in one file, which the first eight bytes of its SHA-256 identify (see
    -- file_hash_prefix).
    file bigint NOT NULL,
    -- This is the digest of the label, keyed with the ledger's secret.
    label uuid NOT NULL,
    -- The row's position in the batch.
    "position" integer NOT NULL,
    -- Tells the files within an archive apart.
    member integer NOT NULL
);
ALTER TABLE row_labels ADD CONSTRAINT row_labels_pkey PRIMARY KEY (label, file, batch_id, "position", member);
CREATE INDEX ix_row_labels_row ON row_labels USING btree (batch_id, "position");
GRANT INSERT ON row_labels TO waybill_worker;

-- Each row lets people find a row by a column that its query lists under find_by. Only digests are stored, and never
-- the values.
CREATE TABLE row_search_terms (
    -- The digest of the column's name and value, with the secret of the ledger.
    term uuid NOT NULL,
    -- The digest of the row's key.
    key uuid NOT NULL
);
ALTER TABLE row_search_terms ADD CONSTRAINT row_search_terms_pkey PRIMARY KEY (term, key);
CREATE INDEX ix_row_search_terms_key ON row_search_terms USING btree (key);

-- Each row is a subtotal of row_amounts, for one batch, chunk of 1,024 positions, currency and number of decimal
-- places. Triggers keep the subtotals current.
CREATE TABLE row_sums (
    -- The batch.
    batch_id bigint NOT NULL,
    -- The position of the rows divided by 1,024.
    chunk integer NOT NULL,
    -- Their currency.
    currency text NOT NULL,
    -- The decimal places of their amounts. A total has as many as the most precise amount that is still part of it.
    decimals integer NOT NULL,
    -- How many amounts there are.
    rows integer NOT NULL,
    -- Their sum.
    amount numeric NOT NULL
);
ALTER TABLE row_sums ADD CONSTRAINT row_sums_pkey PRIMARY KEY (batch_id, chunk, currency, decimals);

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

-- Each row records how far an active schedule has come.
CREATE TABLE schedules (
    -- The destination.
    destination_id uuid NOT NULL,
    -- As in destinations.toml.
    name text NOT NULL,
    -- As in the destination's rules.
    definition jsonb NOT NULL,
    -- No run at or before this time is due. It is when the schedule's times last changed, or the time of a run that was
    -- skipped.
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The schedule's last run was due at this time, at which the next period begins.
    last_occurrence timestamp with time zone,
    -- Set while the chain has a row in open_periods that nobody has closed.
    problem text,
    -- last_occurrence is known to be correct in the database with this system identifier and known_timeline. After a
    -- restore or failover, the schedule stops until it is resumed.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- Identifies its chain of periods, whatever the schedule is called.
    chain uuid DEFAULT gen_random_uuid() NOT NULL,
    -- When the chain was begun. Its first period starts at the last scheduled time before this.
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    -- The first period starts no earlier, because a person closed a former chain at this time.
    earliest_start timestamp with time zone,
    -- The chain's first period started at this time. It is null before the first run, and -infinity if the start is not
    -- known.
    first_start timestamp with time zone,
    -- When the chain last came back from removed_schedules. A rename does not count.
    returned_at timestamp with time zone,
    -- This text says which run was last skipped under the active version, and why.
    left_out text,
    -- It is set if the schedule's own times give several runs the same file name. That needs attention until another
    -- version is active.
    repeated_clash text,
    -- Why the schedule runs even if an earlier one exports the same rows. A person has confirmed that (allowed), or it
    -- already did so before version 0.8.0 (inherited). If it is null, such a schedule waits.
    overlap text,
    CONSTRAINT ck_schedules_overlap CHECK ((overlap = ANY (ARRAY['allowed'::text, 'inherited'::text])))
);
ALTER TABLE schedules ADD CONSTRAINT schedules_chain_key UNIQUE (chain);
ALTER TABLE schedules ADD CONSTRAINT schedules_pkey PRIMARY KEY (destination_id, name);
ALTER TABLE schedules ADD CONSTRAINT schedules_destination_id_fkey FOREIGN KEY (destination_id) REFERENCES destinations(id);
GRANT SELECT ON schedules TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (since, last_occurrence, known_system, known_timeline) ON schedules TO waybill_api;

-- Each row is a destination's counter of serial numbers.
CREATE TABLE serial_numbers (
    -- The destination.
    destination_id uuid NOT NULL,
    -- The number that was given last.
    last bigint,
    -- No number up to this one may be freed for reuse, as when a person has stated it as the last one. It applies only
    -- to the present round.
    spent_through bigint,
    -- The database in which last is known to be true.
    known_system bigint NOT NULL,
    -- Its timeline.
    known_timeline bigint NOT NULL,
    -- The round increases whenever numbers may repeat for another reason than a new period, such as a wrap-around. A
    -- number is unique within its round, and within its period if the counter is reset.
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

-- Each row is a server check, which tests a partner's server with scratch files. Inserting the row requests the check,
-- and a worker carries it out. A publish uses only a method that a check has proven for the same server.
CREATE TABLE server_checks (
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
    -- If the check proved nothing, this sentence says why, and what to fix.
    problem text,
    -- What the server showed of a file that we wrote, and whether it could be listed and read back. Null: nothing was
    -- proven, or an attempt of an earlier version proved how it publishes and looked at nothing else.
    seen jsonb,
    -- This digest identifies the settings that were checked, and is compared with the one in destinations.digests. A
    -- check from before this column existed has null, and is ignored.
    checked text,
    CONSTRAINT ck_server_checks_looked CHECK (((checked IS NULL) OR (proof IS NULL) OR (seen IS NOT NULL))),
    CONSTRAINT ck_server_checks_proof CHECK (((proof IS NULL) OR ((server IS NOT NULL) AND (server_fingerprint IS NOT NULL)))),
    CONSTRAINT ck_server_checks_result CHECK ((((finished_at IS NULL) AND (proof IS NULL) AND (problem IS NULL)) OR ((finished_at IS NOT NULL) AND ((proof IS NULL) <> (problem IS NULL))))),
    CONSTRAINT ck_server_checks_seen CHECK (((seen IS NULL) OR (proof IS NOT NULL))),
    CONSTRAINT ck_server_checks_taken CHECK (((taken_by IS NULL) = (taken_until IS NULL)))
);
ALTER TABLE server_checks ADD CONSTRAINT server_checks_pkey PRIMARY KEY (id);
CREATE INDEX ix_server_checks_latest ON server_checks USING btree (destination_id, finished_at DESC) WHERE (finished_at IS NOT NULL);
CREATE INDEX ix_server_checks_open ON server_checks USING btree (requested_at) WHERE (finished_at IS NULL);
ALTER TABLE server_checks ADD CONSTRAINT fk_server_checks_destination FOREIGN KEY (tenant_id, destination_id) REFERENCES destinations(tenant_id, id);
GRANT INSERT (id, tenant_id, destination_id, requested_by) ON server_checks TO waybill_api, waybill_worker;
GRANT SELECT ON server_checks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (taken_by, taken_until, finished_at, server, server_fingerprint, proof, problem, seen, checked) ON
    server_checks TO waybill_worker;

-- Who has, or waits for, a session with a server whose sessions are limited.
CREATE TABLE session_slots (
    -- This id identifies the user of the session: an attempt, a later check of the partner's server, or a server check.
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

-- The newest signed copy of each bundle that a host has accepted whole. Hosts that require signatures serve no older
-- one.
CREATE TABLE signed_bundles (
    -- The partner's name in partner.toml.
    partner text NOT NULL,
    -- When the copy's list of files was created.
    signed_at timestamp with time zone NOT NULL,
    -- The digest of that list, which tells apart two lists of the same time.
    list text NOT NULL
);
ALTER TABLE signed_bundles ADD CONSTRAINT signed_bundles_pkey PRIMARY KEY (partner);
GRANT SELECT ON signed_bundles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

-- Each row records that a job's latest export was empty, or below the contract's min_rows or min_percent. The job then
-- waits for approval, or ends without a file.
CREATE TABLE small_exports (
    -- The job.
    job_id uuid NOT NULL,
    -- Of the job's terms. An edit makes the row void.
    version integer NOT NULL,
    -- Rows, or bytes of a finished file. An approval covers no smaller export.
    size bigint NOT NULL,
    -- If true, the contract has small = "skip", so the job ends without a file instead of waiting for approval.
    skip boolean NOT NULL,
    -- For people.
    why text NOT NULL,
    -- This person approved sending the export. The audit log has the reason.
    approved_by text
);
ALTER TABLE small_exports ADD CONSTRAINT small_exports_pkey PRIMARY KEY (job_id);
ALTER TABLE small_exports ADD CONSTRAINT small_exports_job_id_fkey FOREIGN KEY (job_id) REFERENCES export_jobs(id);
GRANT INSERT (job_id, version, size, skip, why) ON small_exports TO waybill_worker;
GRANT SELECT ON small_exports TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
GRANT UPDATE (approved_by) ON small_exports TO waybill_api;
GRANT UPDATE (version, size, skip, why, approved_by) ON small_exports TO waybill_worker;

-- Each row is a finding of `waybill doctor` that a person has snoozed. For a time, it raises no alert and sends no
-- notification.
CREATE TABLE snoozes (
    -- The check.
    check_name text NOT NULL,
    -- As in findings.
    subject text NOT NULL,
    -- When the finding counts again.
    until timestamp with time zone NOT NULL,
    -- The person.
    snoozed_by text NOT NULL,
    -- That person's reason.
    reason text NOT NULL,
    -- The person snoozed the finding at this time.
    snoozed_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL
);
ALTER TABLE snoozes ADD CONSTRAINT snoozes_pkey PRIMARY KEY (check_name, subject);
GRANT INSERT (check_name, subject, until, snoozed_by, reason, snoozed_at) ON snoozes TO waybill_api;
GRANT SELECT ON snoozes TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;
GRANT UPDATE (until, snoozed_by, reason, snoozed_at) ON snoozes TO waybill_api;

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

-- Each row has the highest serial number of a period that must not be reused, although no delivery in order_positions
-- has it.
CREATE TABLE spent_serials (
    -- The destination.
    destination_id uuid NOT NULL,
    -- A day of the period.
    day date NOT NULL,
    -- As in order_positions.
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

-- Each row is a stored file: one that a client uploaded, a kept file, or a partner's answer. The row outlives the
-- content.
CREATE TABLE uploads (
    -- Also the folder of its chunks in a bucket.
    id uuid NOT NULL,
    -- Its chunks are in the configured bucket, and not in upload_chunks.
    in_bucket boolean NOT NULL,
    -- How many may exist. It is raised before a chunk is written.
    chunks integer DEFAULT 0 NOT NULL,
    -- This is the file's size. It is null until all chunks are stored durably, so it also shows that the content is
    -- complete.
    bytes bigint,
    -- Of the whole file; set with bytes.
    sha256 bytea,
    -- When to ask again whether it is needed. Null once its content is gone.
    review_at timestamp with time zone,
    -- Since this time, no job may rely on the file. Its content is deleted afterwards.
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

-- Each row is a notification channel (a webhook, mail or chat), for which events are queued even while no host runs.
-- Addresses and secrets stay in the hosts' configuration.
CREATE TABLE webhooks (
    -- As in the configuration.
    name text NOT NULL,
    -- The channel gets the events of these types. If the list is empty, it gets none.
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
GRANT INSERT (name, types, tenant_id, kind) ON webhooks TO waybill_dispatcher;
GRANT SELECT ON webhooks TO waybill_api, waybill_dispatcher, waybill_reader;
GRANT UPDATE (types, tenant_id, kind, refused_recipients) ON webhooks TO waybill_dispatcher;

-- Each row is a withdrawn row: one that was due, and left its query before it was sent. It is not owed, but is sent if
-- it comes back.
CREATE TABLE withdrawn_rows (
    -- The digest of the row's key.
    key uuid NOT NULL,
    -- The batch that found the row first.
    batch_id bigint NOT NULL,
    -- The batches that owed the row. Null if only balances had seen it.
    owed_by int8multirange,
    -- If true, a person must decide about the row if it comes back beyond the lookback, because it was late already or
    -- may have been sent since.
    needs_decision boolean NOT NULL
);
ALTER TABLE withdrawn_rows ADD CONSTRAINT withdrawn_rows_pkey PRIMARY KEY (key);
CREATE INDEX ix_withdrawn_rows_batch ON withdrawn_rows USING btree (batch_id);
CREATE INDEX ix_withdrawn_rows_owed ON withdrawn_rows USING btree (upper(owed_by)) WHERE (owed_by IS NOT NULL);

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
	is_notice boolean,
	is_warning boolean,
	fitting_jobs uuid[],
	tied_by text,
	why_untied text,
	functional_group text,
	fits_absent_rival boolean
);
