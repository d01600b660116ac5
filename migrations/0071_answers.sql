-- The partner's answers: what was fetched, what a reader found in it, and to which jobs that is tied.

CREATE TABLE file_references (
    destination_id uuid NOT NULL REFERENCES destinations,
    sha256 bytea NOT NULL,
    reference text NOT NULL,
    PRIMARY KEY (destination_id, sha256)
);
COMMENT ON TABLE file_references IS 'The word that a builder has reported for a file. Every job that sends those bytes has it.';
COMMENT ON COLUMN file_references.destination_id IS 'The destination.';
COMMENT ON COLUMN file_references.sha256 IS 'The digest of the file as it leaves.';
COMMENT ON COLUMN file_references.reference IS 'The word, such as a message id.';

CREATE TABLE quotes (
    job_id uuid NOT NULL REFERENCES export_jobs,
    kind text NOT NULL CONSTRAINT ck_quotes_kind CHECK (kind IN ('key', 'name', 'stem', 'serial', 'reference')),
    quote text NOT NULL,
    destination_id uuid NOT NULL,
    authorized_at timestamptz NOT NULL,
    PRIMARY KEY (job_id, kind, quote)
);
CREATE INDEX ix_quotes_word ON quotes (destination_id, quote, authorized_at);
CREATE INDEX ix_quotes_recent ON quotes (destination_id, authorized_at) WHERE kind = 'key';
COMMENT ON TABLE quotes IS 'The words by which a partner can name a job that has passed cutoff 2. Only destinations with answers or acknowledgments have them.';
COMMENT ON COLUMN quotes.job_id IS 'The job.';
COMMENT ON COLUMN quotes.kind IS 'key, name, stem, serial or reference.';
COMMENT ON COLUMN quotes.quote IS 'The word. A serial number has no leading zeros.';
COMMENT ON COLUMN quotes.destination_id IS 'The job''s destination.';
COMMENT ON COLUMN quotes.authorized_at IS 'When the job passed cutoff 2.';

CREATE FUNCTION is_answered(destination destinations) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN (destination).rules ? 'answers' OR coalesce(jsonb_typeof((destination).contract -> 'acknowledgment') = 'object', false);

CREATE FUNCTION add_quotes(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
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
END $$;

CREATE FUNCTION add_earlier_quotes(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM public.add_quotes(job)
    FROM (SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;

DO $$ BEGIN PERFORM add_earlier_quotes(id) FROM destinations WHERE is_answered(destinations); END $$;

CREATE TABLE answer_folders (
    destination_id uuid PRIMARY KEY REFERENCES destinations,
    began_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    tried_at timestamptz,
    listed_at timestamptz,
    requested_at timestamptz,
    problem text,
    problem_since timestamptz,
    token uuid,
    expires_at timestamptz,
    CONSTRAINT ck_answer_folders_problem CHECK ((problem IS NULL) = (problem_since IS NULL))
);
COMMENT ON TABLE answer_folders IS 'When each destination''s answers were fetched, and which host does so now.';
COMMENT ON COLUMN answer_folders.destination_id IS 'The destination.';
COMMENT ON COLUMN answer_folders.began_at IS 'Since when its answers are fetched.';
COMMENT ON COLUMN answer_folders.tried_at IS 'When the last round began.';
COMMENT ON COLUMN answer_folders.listed_at IS 'When the folder was last listed.';
COMMENT ON COLUMN answer_folders.requested_at IS 'When a person last asked for a round.';
COMMENT ON COLUMN answer_folders.problem IS 'Why the last round could not fetch everything.';
COMMENT ON COLUMN answer_folders.problem_since IS 'Since when no round could.';
COMMENT ON COLUMN answer_folders.token IS 'New for each round. It only saves work: two rounds at once record nothing twice.';
COMMENT ON COLUMN answer_folders.expires_at IS 'When another host may begin a round.';

CREATE TABLE answers (
    id uuid PRIMARY KEY,
    tenant_id uuid NOT NULL,
    destination_id uuid NOT NULL REFERENCES destinations,
    name text NOT NULL,
    listed_bytes bigint NOT NULL,
    listed_modified bigint NOT NULL,
    listed_at timestamptz NOT NULL,
    upload_id uuid REFERENCES uploads,
    bytes bigint,
    sha256 bytea,
    reading uuid,
    rules jsonb,
    read_at timestamptz,
    outcome text CONSTRAINT ck_answers_outcome CHECK (outcome IN ('read', 'other_kind', 'unreadable')),
    problem text,
    reader text,
    reader_digest bytea,
    signed_by text,
    was_encrypted boolean NOT NULL DEFAULT false,
    needs_person boolean NOT NULL DEFAULT false,
    dismissed_by text,
    dismissed_because text,
    dismissed_at timestamptz,
    CONSTRAINT uq_answers_listed UNIQUE (destination_id, name, listed_bytes, listed_modified),
    CONSTRAINT ck_answers_read CHECK ((read_at IS NULL) = (outcome IS NULL)),
    CONSTRAINT ck_answers_dismissed CHECK (num_nonnulls(dismissed_by, dismissed_because, dismissed_at) IN (0, 3))
);
CREATE INDEX ix_answers_newest ON answers (tenant_id, listed_at DESC, id DESC);
CREATE INDEX ix_answers_destination ON answers (destination_id, listed_at DESC, id DESC);
CREATE INDEX ix_answers_open ON answers (destination_id, listed_at) WHERE needs_person OR read_at IS NULL;
CREATE INDEX ix_answers_content ON answers (destination_id, sha256);
CREATE UNIQUE INDEX uq_answers_upload ON answers (upload_id);
COMMENT ON TABLE answers IS 'A file from the partner. A file whose size or time has changed is another answer.';
COMMENT ON COLUMN answers.id IS 'The answer''s identity.';
COMMENT ON COLUMN answers.tenant_id IS 'The tenant.';
COMMENT ON COLUMN answers.destination_id IS 'The destination.';
COMMENT ON COLUMN answers.name IS 'Its name, relative to the destination''s directory.';
COMMENT ON COLUMN answers.listed_bytes IS 'Its size in the listing, or -1 if the server tells none.';
COMMENT ON COLUMN answers.listed_modified IS 'Its time in the listing, by the partner''s clock, or -1 if the server tells none.';
COMMENT ON COLUMN answers.listed_at IS 'When the host saw it. It cannot be about a job that passed the publish fence later.';
COMMENT ON COLUMN answers.upload_id IS 'Its content, as it was fetched. It is null if the file could not be fetched.';
COMMENT ON COLUMN answers.bytes IS 'The length of that content.';
COMMENT ON COLUMN answers.sha256 IS 'The digest of that content.';
COMMENT ON COLUMN answers.reading IS 'New each time that it is read. Only the latest reading can add findings.';
COMMENT ON COLUMN answers.rules IS 'The destination''s rules for answers under which it was last read.';
COMMENT ON COLUMN answers.read_at IS 'When that reading ended. Its findings count only from then on.';
COMMENT ON COLUMN answers.outcome IS 'read, unreadable, or other_kind for a message that is no answer.';
COMMENT ON COLUMN answers.problem IS 'Why it is unreadable.';
COMMENT ON COLUMN answers.reader IS 'The name of the built-in reader, or of the component''s file.';
COMMENT ON COLUMN answers.reader_digest IS 'The SHA-256 of the reader.';
COMMENT ON COLUMN answers.signed_by IS 'The key whose signature was verified.';
COMMENT ON COLUMN answers.was_encrypted IS 'It was decrypted before it was read.';
COMMENT ON COLUMN answers.needs_person IS 'It is unreadable, or has a part that is tied to no job, and nobody has dismissed it.';
COMMENT ON COLUMN answers.dismissed_by IS 'The person who decided that it needs nothing more.';
COMMENT ON COLUMN answers.dismissed_because IS 'That person''s reason.';
COMMENT ON COLUMN answers.dismissed_at IS 'When.';

CREATE TABLE answer_parts (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    answer_id uuid NOT NULL REFERENCES answers,
    number integer NOT NULL,
    grouped_by text NOT NULL,
    quote text,
    job_id uuid REFERENCES export_jobs,
    tied_by text,
    why_untied text CONSTRAINT ck_answer_parts_why CHECK (why_untied IN ('fits_none', 'fits_several', 'names_nothing', 'repeated', 'other_rows', 'after_loss')),
    fitting_jobs uuid[] NOT NULL DEFAULT '{}',
    decided_by text,
    decided_because text,
    file_result text,
    file_code text,
    file_reason text,
    named_rows integer NOT NULL DEFAULT 0,
    refusals integer NOT NULL DEFAULT 0,
    CONSTRAINT uq_answer_parts UNIQUE (answer_id, grouped_by),
    CONSTRAINT uq_answer_parts_number UNIQUE (answer_id, number),
    CONSTRAINT ck_answer_parts_tied CHECK ((job_id IS NULL) = (tied_by IS NULL) AND (job_id IS NULL) = (why_untied IS NOT NULL))
);
CREATE INDEX ix_answer_parts_job ON answer_parts (job_id) WHERE job_id IS NOT NULL;
COMMENT ON TABLE answer_parts IS 'The findings of an answer that name the same delivery.';
COMMENT ON COLUMN answer_parts.id IS 'The part''s identity.';
COMMENT ON COLUMN answer_parts.answer_id IS 'The answer.';
COMMENT ON COLUMN answer_parts.number IS 'Its place in the answer, from 1.';
COMMENT ON COLUMN answer_parts.grouped_by IS 'What its findings have in common: a word, or the jobs that have their rows.';
COMMENT ON COLUMN answer_parts.quote IS 'The word by which the partner names the delivery. It is null if only rows do.';
COMMENT ON COLUMN answer_parts.job_id IS 'The job that it is tied to.';
COMMENT ON COLUMN answer_parts.tied_by IS 'key, name, stem, serial, reference, rows or person.';
COMMENT ON COLUMN answer_parts.why_untied IS 'fits_none, fits_several, names_nothing, or a doubt that doubt_about has found.';
COMMENT ON COLUMN answer_parts.fitting_jobs IS 'The jobs that it fits.';
COMMENT ON COLUMN answer_parts.decided_by IS 'The person who tied it.';
COMMENT ON COLUMN answer_parts.decided_because IS 'That person''s reason.';
COMMENT ON COLUMN answer_parts.file_result IS 'The worst result that it gives the whole file: received, accepted, partly_accepted or refused.';
COMMENT ON COLUMN answer_parts.file_code IS 'The partner''s word for that result.';
COMMENT ON COLUMN answer_parts.file_reason IS 'The partner''s reason. It may be content, and is removed with the answer''s content.';
COMMENT ON COLUMN answer_parts.named_rows IS 'How many of its findings are about rows or groups.';
COMMENT ON COLUMN answer_parts.refusals IS 'How many of those are refusals.';

CREATE TABLE answer_rows (
    part_id bigint NOT NULL,
    number integer NOT NULL,
    is_group boolean NOT NULL,
    row_digest uuid NOT NULL,
    result text NOT NULL CONSTRAINT ck_answer_rows_result CHECK (result IN ('received', 'accepted', 'refused')),
    code text NOT NULL,
    words text[],
    reason text,
    PRIMARY KEY (part_id, number)
);
CREATE INDEX ix_answer_rows_digest ON answer_rows (row_digest);
CREATE INDEX ix_answer_rows_not_accepted ON answer_rows (part_id, number) WHERE result <> 'accepted';
COMMENT ON TABLE answer_rows IS 'A finding about one row, or about a group of rows.';
COMMENT ON COLUMN answer_rows.part_id IS 'The part. No foreign key checks it, because an answer can have a million rows.';
COMMENT ON COLUMN answer_rows.number IS 'The finding''s place in the answer.';
COMMENT ON COLUMN answer_rows.is_group IS 'It is about several rows that the answer names only together.';
COMMENT ON COLUMN answer_rows.row_digest IS 'The digest of the words. With a row_key, it is the key of row_entries.';
COMMENT ON COLUMN answer_rows.result IS 'received, accepted or refused.';
COMMENT ON COLUMN answer_rows.code IS 'The partner''s word for that result.';
COMMENT ON COLUMN answer_rows.words IS 'What names the row, unless it was accepted. It is content, and is removed with the answer''s content.';
COMMENT ON COLUMN answer_rows.reason IS 'The partner''s reason, which is content too.';

CREATE TABLE job_answers (
    job_id uuid PRIMARY KEY REFERENCES export_jobs,
    result text NOT NULL CONSTRAINT ck_job_answers_result CHECK (result IN ('received', 'accepted', 'partly_accepted', 'refused')),
    total_rows bigint,
    accepted_rows bigint,
    refused_rows bigint NOT NULL,
    pending_rows bigint NOT NULL,
    refused_groups bigint NOT NULL,
    accepts_the_rest boolean NOT NULL,
    is_disputed boolean NOT NULL,
    disputed_rows bigint NOT NULL,
    was_accepted boolean NOT NULL,
    answer_id uuid NOT NULL REFERENCES answers,
    answered_at timestamptz NOT NULL,
    raised_at timestamptz NOT NULL,
    needs_look boolean NOT NULL
);
CREATE INDEX ix_job_answers_look ON job_answers (job_id) WHERE needs_look;
COMMENT ON TABLE job_answers IS 'A job''s standing with the partner: the sum of all parts that are tied to it. judge_answers writes it.';
COMMENT ON COLUMN job_answers.job_id IS 'The job.';
COMMENT ON COLUMN job_answers.result IS 'received, accepted, partly_accepted or refused.';
COMMENT ON COLUMN job_answers.total_rows IS 'The rows of the job''s file, if a builder has counted them.';
COMMENT ON COLUMN job_answers.accepted_rows IS 'How many were accepted. It is null if the answers do not show that.';
COMMENT ON COLUMN job_answers.refused_rows IS 'How many rows were named and refused.';
COMMENT ON COLUMN job_answers.pending_rows IS 'How many rows were named as received, and are not decided yet.';
COMMENT ON COLUMN job_answers.refused_groups IS 'How many groups were refused, whose rows the answers do not name.';
COMMENT ON COLUMN job_answers.accepts_the_rest IS 'The rows that no answer names count as accepted.';
COMMENT ON COLUMN job_answers.is_disputed IS 'The partner has refused the whole file, and has also accepted some or all of it.';
COMMENT ON COLUMN job_answers.disputed_rows IS 'How many of the refused rows the partner has accepted since.';
COMMENT ON COLUMN job_answers.was_accepted IS 'An answer has accepted the whole file, whatever others say.';
COMMENT ON COLUMN job_answers.answer_id IS 'The latest answer that changed this row.';
COMMENT ON COLUMN job_answers.answered_at IS 'When that answer was seen.';
COMMENT ON COLUMN job_answers.raised_at IS 'When the result last changed, or more was refused or disputed.';
COMMENT ON COLUMN job_answers.needs_look IS 'No look has been requested since the result changed.';

CREATE FUNCTION findings_about(digest uuid) RETURNS SETOF answer_rows LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM public.answer_rows WHERE row_digest = digest OFFSET 0;
END;

CREATE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);

CREATE FUNCTION parts_of_job(job uuid) RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one JOIN public.answers AS answer ON answer.id = one.answer_id
    WHERE one.job_id = job AND answer.outcome = 'read';
END;

CREATE FUNCTION row_verdicts(job uuid) RETURNS TABLE (row_digest uuid, is_group boolean, result text, is_disputed boolean, part_id bigint, number integer)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH doubted AS (
        SELECT DISTINCT ON (said.row_digest) said.row_digest, said.is_group, said.result, said.part_id, said.number, tied.listed_at,
               min(tied.listed_at) FILTER (WHERE said.result = 'refused') OVER (PARTITION BY said.row_digest) AS refused_at
        FROM public.parts_of_job(job) AS tied JOIN public.answer_rows AS said ON said.part_id = (tied.part).id AND said.result <> 'accepted'
        ORDER BY said.row_digest, said.result = 'refused' DESC, tied.listed_at DESC, said.number),
    weighed AS (
        SELECT doubted.*, (SELECT max(tied.listed_at) FROM public.findings_about(doubted.row_digest) AS said
                           JOIN public.parts_of_job(job) AS tied ON said.part_id = (tied.part).id WHERE said.result = 'accepted') AS accepted_at
        FROM doubted)
    SELECT weighed.row_digest, weighed.is_group, weighed.result, coalesce(weighed.accepted_at >= weighed.refused_at, false), weighed.part_id, weighed.number
    FROM weighed
    -- A row that was only received is decided by its acceptance, or by a later one of the whole file.
    WHERE weighed.result = 'refused'
       OR (weighed.accepted_at IS NULL
           AND NOT EXISTS (SELECT FROM public.parts_of_job(job) AS later WHERE later.listed_at > weighed.listed_at AND (later.part).file_result = 'accepted'));
END;

GRANT SELECT ON file_references, quotes, answer_folders, answers, job_answers
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON answer_parts, answer_rows TO waybill_api;
GRANT INSERT (destination_id, sha256, reference) ON file_references TO waybill_worker;
GRANT INSERT (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256),
    UPDATE (upload_id, bytes, sha256) ON answers TO waybill_worker;
GRANT UPDATE (listed_at, problem, problem_since, token, expires_at) ON answer_folders TO waybill_worker;
