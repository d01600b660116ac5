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
COMMENT ON FUNCTION is_answered IS 'True if the destination has a reader of answers, or acknowledgments.';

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
COMMENT ON FUNCTION add_quotes IS 'Writes the quotes of a job that has passed cutoff 2.';

CREATE FUNCTION quote_job() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM add_quotes(NEW) FROM destinations WHERE id = NEW.destination_id AND is_answered(destinations);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION quote_job IS 'Writes a job''s quotes at cutoff 2.';
CREATE TRIGGER quote_job AFTER UPDATE OF status ON export_jobs FOR EACH ROW
    WHEN (OLD.status = 'Running' AND NEW.status = 'Delivering') EXECUTE FUNCTION quote_job();

CREATE FUNCTION add_earlier_quotes(destination uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM public.add_quotes(job)
    FROM (SELECT job FROM public.export_jobs AS job WHERE destination_id = destination ORDER BY created_at DESC LIMIT 1000) AS latest
    WHERE (job).delivery_authorized_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION add_earlier_quotes IS 'Writes the quotes of a destination''s latest thousand jobs, whose answers may still come.';

CREATE FUNCTION quote_earlier_jobs() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF is_answered(NEW) AND NOT is_answered(OLD) THEN
        PERFORM add_earlier_quotes(NEW.id);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION quote_earlier_jobs IS 'Lets answers name the jobs from before the destination had any.';
CREATE TRIGGER quote_earlier_jobs AFTER UPDATE OF rules, contract ON destinations FOR EACH ROW EXECUTE FUNCTION quote_earlier_jobs();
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
COMMENT ON FUNCTION findings_about IS 'All findings about one row. OFFSET keeps the planner from scanning a whole part for each row, as it would before the table has statistics.';

CREATE FUNCTION best_fits(answer answers, jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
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
        SELECT id FROM ranked WHERE place = 1 ORDER BY publish_intended_at DESC LIMIT 10);
END $$;
COMMENT ON FUNCTION best_fits IS 'Those of the jobs that had published before the answer was seen. A replacement goes before its failed original, and a job within the period before an older one, unless the latest of those still awaits its answer.';

CREATE FUNCTION part_for(answer answers, word text, kinds text[], jobs_with_rows uuid[]) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    label text := coalesce('word ' || word, 'rows ' || jobs_with_rows::text, 'nothing');
    serial text := CASE WHEN word ~ '^[0-9]+$' THEN regexp_replace(word, '^0+(?=.)', '') END;
    part bigint := (SELECT id FROM public.answer_parts WHERE answer_id = answer.id AND grouped_by = label);
    matches public.quotes[];
    fits uuid[];
BEGIN
    IF part IS NOT NULL THEN
        RETURN part;
    END IF;
    -- A reused name fits every delivery that the destination has ever made.
    matches := ARRAY(SELECT one FROM unnest(kinds) AS wanted, LATERAL (
                         SELECT quotes AS one FROM public.quotes
                         WHERE destination_id = answer.destination_id AND kind = wanted AND authorized_at < answer.listed_at
                           AND quote = CASE wanted WHEN 'serial' THEN serial ELSE word END
                         ORDER BY authorized_at DESC LIMIT 100) AS latest);
    fits := public.best_fits(answer, coalesce(jobs_with_rows, ARRAY(SELECT job_id FROM unnest(matches))));
    INSERT INTO public.answer_parts (answer_id, number, grouped_by, quote, fitting_jobs, job_id, tied_by, why_untied)
    SELECT answer.id, (SELECT coalesce(max(number), 0) + 1 FROM public.answer_parts WHERE answer_id = answer.id), label, word, fits,
           CASE WHEN cardinality(fits) = 1 THEN fits[1] END,
           CASE WHEN cardinality(fits) = 1 THEN coalesce((SELECT min(kind) FROM unnest(matches) WHERE job_id = fits[1]), 'rows') END,
           CASE WHEN label = 'nothing' THEN 'names_nothing' WHEN cardinality(fits) = 0 THEN 'fits_none'
                WHEN cardinality(fits) > 1 THEN 'fits_several' END
    RETURNING id INTO part;
    RETURN part;
END $$;
COMMENT ON FUNCTION part_for IS 'Finds or creates the part for a quoted word, or for rows that these jobs have carried. It is tied if exactly one job fits.';

CREATE FUNCTION jobs_with_rows(digests uuid[]) RETURNS TABLE (digest uuid, jobs uuid[]) LANGUAGE plpgsql STABLE AS $$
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
COMMENT ON FUNCTION jobs_with_rows IS 'The jobs whose files had each of these rows. Once a row was refused and has left again, only the later job counts.';

CREATE FUNCTION severity(result text) RETURNS integer LANGUAGE sql IMMUTABLE
    RETURN coalesce(array_position('{received,accepted,partly_accepted,refused}'::text[], result), 0);
COMMENT ON FUNCTION severity IS 'Orders the results of answers. A higher one overrides a lower one, and no result is the lowest.';

CREATE FUNCTION add_findings(of_answer uuid, token uuid, findings jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answer answers;
    kinds text[];
    carried jsonb;
    parts jsonb := '{}'::jsonb;
    named record;
BEGIN
    SELECT * INTO answer FROM answers WHERE id = of_answer AND reading = token AND read_at IS NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    kinds := ARRAY(SELECT jsonb_array_elements_text(answer.rules -> 'tie_by'));
    SELECT jsonb_object_agg(digest, jobs::text) INTO carried
    FROM jobs_with_rows(ARRAY(SELECT (one ->> 'digest')::uuid FROM jsonb_array_elements(findings) AS one
                              WHERE 'rows' = ANY (kinds) AND one ->> 'quote' IS NULL AND one ->> 'subject' = 'row'));
    FOR named IN
        SELECT quote, quoted_as, CASE WHEN quote IS NULL AND subject = 'row' AND 'rows' = ANY (kinds) AND answer.rules ->> 'query' IS NOT NULL
                                      THEN coalesce(carried ->> digest, '{}') END AS jobs,
               array_agg(number) AS numbers
        FROM jsonb_to_recordset(findings) AS one (number integer, quote text, quoted_as text, subject text, digest text)
        GROUP BY 1, 2, 3 ORDER BY min(number)
    LOOP
        parts := parts || jsonb_build_object(
            part_for(answer, named.quote, CASE WHEN named.quoted_as IS NULL THEN kinds ELSE ARRAY[named.quoted_as] END, named.jobs::uuid[])
                || ' ' || named.numbers[1], named.numbers);
    END LOOP;
    WITH finding AS MATERIALIZED (
        SELECT one.*, split_part(part.key, ' ', 1)::bigint AS part_id
        FROM jsonb_each(parts) AS part, jsonb_array_elements_text(part.value) AS member
        CROSS JOIN LATERAL jsonb_to_record(findings -> (member::integer - (findings #>> '{0,number}')::integer))
            AS one (number integer, subject text, digest uuid, words text[], result text, code text, reason text)),
    added AS (
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code, words, reason)
        SELECT part_id, number, subject = 'group', digest, result, code, words, reason FROM finding WHERE subject <> 'file'),
    worst AS (
        SELECT DISTINCT ON (part_id) part_id, result, code, reason FROM finding WHERE subject = 'file' ORDER BY part_id, severity(result) DESC, number),
    summed AS (
        SELECT part_id, count(*) FILTER (WHERE subject <> 'file') AS named_rows, count(*) FILTER (WHERE subject <> 'file' AND result = 'refused') AS refusals
        FROM finding GROUP BY part_id)
    UPDATE answer_parts AS part
    SET named_rows = part.named_rows + summed.named_rows, refusals = part.refusals + summed.refusals,
        file_result = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.result ELSE file_result END,
        file_code = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.code ELSE file_code END,
        file_reason = CASE WHEN severity(worst.result) > severity(file_result) THEN worst.reason ELSE file_reason END
    FROM summed LEFT JOIN worst USING (part_id) WHERE part.id = summed.part_id;
    RETURN true;
END $$;
COMMENT ON FUNCTION add_findings IS 'Sorts findings with consecutive numbers into the parts of an answer. False if another reading has begun.';

CREATE FUNCTION parts_of_job(job uuid) RETURNS TABLE (part answer_parts, answer_id uuid, listed_at timestamptz, accepts_unnamed_rows boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT one, answer.id, answer.listed_at, (answer.rules ->> 'accepts_unnamed_rows')::boolean
    FROM public.answer_parts AS one JOIN public.answers AS answer ON answer.id = one.answer_id
    WHERE one.job_id = job AND answer.outcome = 'read';
END;
COMMENT ON FUNCTION parts_of_job IS 'The parts that count for a job: those of answers that were read to their end.';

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
COMMENT ON FUNCTION row_verdicts IS 'The rows and groups of a job that are refused or not decided yet, each with the finding that says so. A refusal always counts; it is disputed if the row was also accepted, in the answer that first refused it or a later one.';

CREATE FUNCTION count_named_rows(job export_jobs, parts bigint[], of_query text,
                                 OUT accepted bigint, OUT refused bigint, OUT strangers bigint, OUT refused_strangers bigint, OUT own bigint)
LANGUAGE plpgsql STABLE AS $$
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
COMMENT ON FUNCTION count_named_rows IS 'Counts the rows that these parts name. A stranger is a key that the job''s file did not have, which only a record of rows can show.';

CREATE FUNCTION withdraw_releases(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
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
END $$;
COMMENT ON FUNCTION withdraw_releases IS 'Withholds the refused rows again that the partner has accepted since their release, unless a build has taken them.';

CREATE FUNCTION judge_answers(of_job uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = of_job);
    earlier public.job_answers;
    now public.job_answers;
    whole record;
    named record;
    pending_groups bigint;
    has_grown boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(of_job::text, 71));
    SELECT * INTO earlier FROM public.job_answers WHERE job_id = of_job;
    SELECT min(listed_at) FILTER (WHERE (part).file_result = 'refused') AS refused_at,
           max(listed_at) FILTER (WHERE (part).file_result = 'accepted') AS accepted_at,
           coalesce(bool_or((part).named_rows > (part).refusals
                            AND EXISTS (SELECT FROM public.answer_rows WHERE part_id = (part).id AND result = 'accepted')), false) AS accepts_rows,
           coalesce(bool_or((part).file_result = 'partly_accepted'), false) AS is_partly,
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

    -- A bank may accept a file at first sight and refuse it later. But a refusal after the rows were decided may be about a
    -- copy of the file, and that of a replacement about its original.
    now.was_accepted := whole.accepted_at IS NOT NULL;
    now.is_disputed := whole.refused_at IS NOT NULL
                       AND (whole.is_partly OR whole.accepts_rows OR whole.accepts_unnamed_rows
                            OR (now.was_accepted AND (whole.accepted_at >= whole.refused_at OR job.replaces_job_id IS NOT NULL)));
    -- "Partly" without a named row leaves open which rows are meant. So do a group that is not accepted, and a refused stranger.
    now.accepts_the_rest := whole.accepts_the_rest AND whole.refused_at IS NULL AND now.refused_groups + pending_groups + named.refused_strangers = 0
                            AND NOT (whole.is_partly AND now.refused_rows + now.pending_rows + named.accepted = 0)
                            AND NOT (whole.is_partly AND now.refused_rows + now.pending_rows = 0 AND named.accepted < job.row_count);
    now.result := CASE
        WHEN now.is_disputed THEN 'partly_accepted'
        WHEN whole.refused_at IS NOT NULL THEN 'refused'
        WHEN named.refused > 0 AND named.refused = job.row_count AND named.accepted + now.disputed_rows = 0 AND NOT whole.is_partly THEN 'refused'
        WHEN now.refused_rows + now.refused_groups > 0 OR (whole.is_partly AND NOT now.accepts_the_rest) THEN 'partly_accepted'
        WHEN now.pending_rows = 0 AND (now.accepts_the_rest OR (named.accepted > 0 AND named.accepted >= job.row_count)) THEN 'accepted'
        ELSE 'received' END;
    now.accepted_rows := CASE
        WHEN now.result = 'refused' THEN 0
        WHEN now.is_disputed THEN NULL
        WHEN now.accepts_the_rest AND job.row_count IS NOT NULL THEN greatest(job.row_count - now.refused_rows - now.pending_rows, 0)
        WHEN now.accepts_the_rest OR (named.accepted = 0 AND (now.refused_groups > 0 OR whole.is_partly)) THEN NULL
        ELSE greatest(least(named.accepted, job.row_count - named.refused), 0) END;

    has_grown := earlier.result IS DISTINCT FROM now.result OR now.refused_rows + now.refused_groups > earlier.refused_rows + earlier.refused_groups
                 OR now.is_disputed > earlier.is_disputed OR now.disputed_rows > earlier.disputed_rows;
    IF NOT has_grown AND (earlier.accepted_rows, earlier.pending_rows) IS NOT DISTINCT FROM (now.accepted_rows, now.pending_rows) THEN
        RETURN;
    ELSIF now.disputed_rows > earlier.disputed_rows THEN
        PERFORM public.withdraw_releases(job);
    END IF;
    DELETE FROM public.job_answers WHERE job_id = of_job;
    INSERT INTO public.job_answers
    VALUES (of_job, now.result, job.row_count, now.accepted_rows, now.refused_rows, now.pending_rows, now.refused_groups, now.accepts_the_rest,
            now.is_disputed, now.disputed_rows, now.was_accepted, whole.answer_id, whole.answered_at, CASE WHEN has_grown THEN clock_timestamp() ELSE earlier.raised_at END,
            earlier.result IS DISTINCT FROM now.result OR earlier.needs_look);
    IF has_grown AND now.result = 'partly_accepted' THEN
        -- Without its state, an open problem is announced again.
        INSERT INTO public.problems (tenant_id, destination_id, delivery_key) VALUES (job.tenant_id, job.destination_id, public.owed_key(job))
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at, state = NULL;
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
COMMENT ON FUNCTION judge_answers IS 'Adds up what the answers say of a job, and announces a change.';

CREATE FUNCTION settle_answer(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE public.answers
    SET needs_person = dismissed_at IS NULL AND (outcome = 'unreadable' OR EXISTS (SELECT FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NULL))
    WHERE id = of_answer;
    -- No build may take a row while its release is withdrawn. A release takes this lock first, too.
    PERFORM FROM public.row_records
    WHERE destination_id = (SELECT destination_id FROM public.answers WHERE id = of_answer)
      AND EXISTS (SELECT FROM public.answer_parts AS part JOIN public.job_answers USING (job_id) WHERE part.answer_id = of_answer AND refused_rows > 0)
    ORDER BY id FOR NO KEY UPDATE;
    PERFORM public.judge_answers(job_id)
    FROM (SELECT DISTINCT job_id FROM public.answer_parts WHERE answer_id = of_answer AND job_id IS NOT NULL ORDER BY job_id) AS tied;
END $$;
COMMENT ON FUNCTION settle_answer IS 'Lets an answer count for the jobs that it is tied to, and notes whether it needs a person.';

CREATE FUNCTION forget_findings(of_answer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM public.answer_rows WHERE part_id = ANY (ARRAY(SELECT id FROM public.answer_parts WHERE answer_id = of_answer));
    DELETE FROM public.answer_parts WHERE answer_id = of_answer;
END $$;
COMMENT ON FUNCTION forget_findings IS 'Removes the findings of a reading that did not come to its end.';

CREATE FUNCTION begin_reading(of_answer uuid, token uuid, with_rules jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE answers SET reading = token, rules = with_rules, reader = with_rules ->> 'reader', read_at = NULL, outcome = NULL
    WHERE id = of_answer AND coalesce(outcome, 'unreadable') = 'unreadable';
    IF FOUND THEN
        PERFORM forget_findings(of_answer);
        RETURN true;
    END IF;
    RETURN false;
END $$;
COMMENT ON FUNCTION begin_reading IS 'Begins to read an answer, and ends any other reading of it. What has been read to its end is never read again.';

CREATE FUNCTION was_lost_since(moment timestamptz) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN public.installation_is_held()
        OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND NOT (standing AND fences_intact) AND recorded_at > moment);
END $$;
COMMENT ON FUNCTION was_lost_since IS 'True if a restore or a failover may have lost commits from after this moment.';

CREATE FUNCTION doubt_about(answer answers, part answer_parts) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job public.export_jobs := (SELECT one FROM public.export_jobs AS one WHERE id = part.job_id);
    is_shared boolean := part.tied_by IN ('name', 'stem')
                         AND EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}');
    copies uuid[] := ARRAY(SELECT id FROM public.answers
                           WHERE destination_id = answer.destination_id AND sha256 = answer.sha256 AND id <> answer.id AND outcome = 'read'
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
    ELSIF (is_shared OR part.tied_by = 'rows') AND public.was_lost_since(job.publish_intended_at) THEN
        RETURN 'after_loss';
    ELSIF part.named_rows > 0 AND part.tied_by <> 'rows' AND (is_shared OR part.file_result IS NULL) THEN
        named := public.count_named_rows(job, ARRAY[part.id], answer.rules ->> 'query');
        RETURN CASE WHEN named.own = 0 AND named.strangers > 0 THEN 'other_rows' END;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION doubt_about IS 'Why a part may not be about the one job that it fits. repeated: the same was said of another job. after_loss: a forgotten job may fit too. other_rows: the file had none of its rows.';

CREATE FUNCTION finish_reading(of_answer uuid, token uuid, ended_as text, why text, digest bytea, signer text, decrypted boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
COMMENT ON FUNCTION finish_reading IS 'Ends a reading, so that its findings count. False if another reading has begun.';

CREATE FUNCTION claim_answer_folder(served uuid[], digests text[], new_token uuid, lease interval, OUT destination uuid, OUT was_requested boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- During a hold, the database may lack the job that an answer is about.
    IF installation_is_held() THEN
        RETURN;
    END IF;
    INSERT INTO answer_folders (destination_id)
    SELECT id FROM destinations WHERE id = ANY (served) AND NOT EXISTS (SELECT FROM answer_folders WHERE destination_id = id) ON CONFLICT DO NOTHING;
    SELECT folder.destination_id, coalesce(requested_at > tried_at, requested_at IS NOT NULL) INTO destination, was_requested
    FROM unnest(served, digests) AS own (id, digest)
    JOIN destinations ON destinations.id = own.id AND rules #>> '{answers,digest}' = own.digest AND enabled AND attention_since IS NULL
    JOIN answer_folders AS folder ON folder.destination_id = own.id
    WHERE coalesce(expires_at < clock_timestamp(), true)
      AND (tried_at IS NULL OR requested_at > tried_at OR destinations.updated_at > tried_at
           OR tried_at < clock_timestamp() - make_interval(secs => greatest((rules #>> '{answers,every_seconds}')::float8, CASE WHEN EXISTS (
                  SELECT FROM quotes WHERE destination_id = own.id AND kind = 'key'
                    AND authorized_at > statement_timestamp() - make_interval(secs => (rules #>> '{answers,period_seconds}')::float8))
              THEN 0 ELSE 3600 END)))
    ORDER BY tried_at NULLS FIRST LIMIT 1 FOR UPDATE OF folder SKIP LOCKED;
    UPDATE answer_folders SET token = new_token, expires_at = clock_timestamp() + lease, tried_at = clock_timestamp() WHERE destination_id = destination;
END $$;
COMMENT ON FUNCTION claim_answer_folder IS 'Begins a round at a destination whose rules in force are the caller''s. While no answer is expected, a round is due once an hour.';

CREATE FUNCTION request_answer_looks() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
COMMENT ON FUNCTION request_answer_looks IS 'Makes a look due for each job whose result has changed, so that the reconciler weighs it.';

REVOKE ALL ON FUNCTION add_quotes, add_earlier_quotes, best_fits, part_for, jobs_with_rows, add_findings, count_named_rows, withdraw_releases, doubt_about, judge_answers, settle_answer, forget_findings,
    begin_reading, finish_reading, claim_answer_folder, request_answer_looks FROM PUBLIC;
GRANT EXECUTE ON FUNCTION add_findings, begin_reading, finish_reading, claim_answer_folder, request_answer_looks TO waybill_worker;
GRANT SELECT ON file_references, quotes, answer_folders, answers, job_answers
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT SELECT ON answer_parts, answer_rows TO waybill_api;
GRANT INSERT (destination_id, sha256, reference) ON file_references TO waybill_worker;
GRANT INSERT (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256),
    UPDATE (upload_id, bytes, sha256) ON answers TO waybill_worker;
GRANT UPDATE (listed_at, problem, problem_since, token, expires_at) ON answer_folders TO waybill_worker;
