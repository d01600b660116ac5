-- The record of which rows have left, for queries that have a row_key.
--
-- A build offers each row to the record, and the row goes into the file only if uq_row_entries_current accepts it. The rows that
-- one build has taken are a batch. Nothing here is written when a job ends: the next build asks what became of the open batches,
-- and takes back the rows that did not arrive. Every writer first locks the row of row_records.

CREATE TABLE row_records (
    id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id uuid NOT NULL REFERENCES destinations (id),
    query text NOT NULL,
    row_key text[] NOT NULL,
    send text NOT NULL CONSTRAINT ck_row_records_send CHECK (send IN ('once', 'changes', 'all')),
    secret bytea NOT NULL DEFAULT uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()),
    retired_at timestamptz,
    lacks_earlier_files boolean NOT NULL,
    known_system bigint NOT NULL,
    known_timeline bigint NOT NULL,
    CONSTRAINT uq_row_records UNIQUE (destination_id, query, row_key)
);
COMMENT ON TABLE row_records IS 'One record of rows for each query of a destination and each row_key that it has had.';
COMMENT ON COLUMN row_records.id IS 'The record''s identity.';
COMMENT ON COLUMN row_records.destination_id IS 'The destination.';
COMMENT ON COLUMN row_records.query IS 'The name of the query.';
COMMENT ON COLUMN row_records.row_key IS 'The columns that identify a row.';
COMMENT ON COLUMN row_records.send IS 'Which rows leave: once, changes or all.';
COMMENT ON COLUMN row_records.secret IS 'The key of its digests. Only workers and the API can read it.';
COMMENT ON COLUMN row_records.retired_at IS 'Since when the version in force lacks this query or row_key; null while it has them.';
COMMENT ON COLUMN row_records.lacks_earlier_files IS 'The destination has sent files whose rows were not recorded, and no person has confirmed the record since.';
COMMENT ON COLUMN row_records.known_system IS 'The database in which the record is known to be complete.';
COMMENT ON COLUMN row_records.known_timeline IS 'Its timeline.';

CREATE TABLE row_batches (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    record_id integer NOT NULL REFERENCES row_records (id),
    kind text NOT NULL,
    job_id uuid REFERENCES export_jobs (id),
    attempt_id uuid,
    decided_by text,
    reason text,
    send text NOT NULL,
    repeats bigint[],
    began_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    built_at timestamptz,
    expires_at timestamptz,
    scope_digest bytea,
    since timestamptz,
    covers_until timestamptz,
    rows_read integer NOT NULL DEFAULT 0,
    rows_taken integer NOT NULL DEFAULT 0,
    rows_deferred integer NOT NULL DEFAULT 0,
    is_open boolean NOT NULL DEFAULT true,
    held int4multirange NOT NULL DEFAULT '{[0,)}',
    applied int4multirange NOT NULL DEFAULT '{[0,)}',
    revived_at timestamptz,
    was_passed boolean NOT NULL DEFAULT false,
    CONSTRAINT ck_row_batches_kind CHECK (CASE kind
        WHEN 'file' THEN num_nonnulls(job_id, attempt_id) = 2 AND num_nonnulls(decided_by, reason) = 0
        ELSE kind IN ('skip', 'release') AND num_nonnulls(job_id, attempt_id) = 0 AND num_nonnulls(decided_by, reason) = 2 END)
);
COMMENT ON TABLE row_batches IS 'The rows that one build has taken from one query, or that a person has skipped or released.';
COMMENT ON COLUMN row_batches.id IS 'A later batch of a record has a higher id, and newer versions of rows.';
COMMENT ON COLUMN row_batches.record_id IS 'The record.';
COMMENT ON COLUMN row_batches.kind IS 'file, skip or release.';
COMMENT ON COLUMN row_batches.job_id IS 'The job that built the file.';
COMMENT ON COLUMN row_batches.attempt_id IS 'The attempt in which it did so.';
COMMENT ON COLUMN row_batches.decided_by IS 'The person who skipped or released the rows.';
COMMENT ON COLUMN row_batches.reason IS 'That person''s reason.';
COMMENT ON COLUMN row_batches.send IS 'The rule under which the rows were taken.';
COMMENT ON COLUMN row_batches.repeats IS 'For the replacement of a file that may have arrived: that file''s batches. It takes their rows and no others.';
COMMENT ON COLUMN row_batches.began_at IS 'A moment before the query''s snapshot.';
COMMENT ON COLUMN row_batches.built_at IS 'When the last row was taken; null until then.';
COMMENT ON COLUMN row_batches.expires_at IS 'A skip that is not finished by this time is undone.';
COMMENT ON COLUMN row_batches.scope_digest IS 'A keyed digest of the query''s parameters apart from the period. Each scope has its own :delivered_until.';
COMMENT ON COLUMN row_batches.since IS 'The value of :delivered_until that the query got.';
COMMENT ON COLUMN row_batches.covers_until IS 'The value that :delivered_until gets from this batch. It is null if rows up to that time may still be owed.';
COMMENT ON COLUMN row_batches.rows_read IS 'How many rows the query has returned.';
COMMENT ON COLUMN row_batches.rows_taken IS 'How many of them the batch has taken, or how many rows were released.';
COMMENT ON COLUMN row_batches.rows_deferred IS 'How many changed rows had to wait, because their older version is in an open batch.';
COMMENT ON COLUMN row_batches.is_open IS 'At the last review, it was not settled whether its rows have arrived.';
COMMENT ON COLUMN row_batches.held IS 'The positions of the rows that have arrived or still may. The other rows are returned, and go into the next file.';
COMMENT ON COLUMN row_batches.applied IS 'The value of held that row_entries.is_current reflects. No batch begins until the two are equal.';
COMMENT ON COLUMN row_batches.revived_at IS 'When it last turned out that returned rows have arrived after all, or may have.';
COMMENT ON COLUMN row_batches.was_passed IS 'A later batch has taken or released one of its rows.';
CREATE INDEX ix_row_batches_job ON row_batches (job_id) WHERE job_id IS NOT NULL;
CREATE INDEX ix_row_batches_unsettled ON row_batches (record_id) WHERE is_open OR held <> applied;
CREATE INDEX ix_row_batches_built ON row_batches (record_id, coalesce(built_at, 'infinity'));
CREATE INDEX ix_row_batches_covers ON row_batches (record_id, scope_digest, covers_until) WHERE covers_until IS NOT NULL;
CREATE INDEX ix_row_batches_revived ON row_batches (record_id, revived_at) WHERE revived_at IS NOT NULL;

-- It has no foreign keys, because checking them would double the time that a row takes.
CREATE TABLE row_entries (
    key uuid NOT NULL,
    digest bigint,
    batch_id bigint NOT NULL,
    position integer NOT NULL,
    is_current boolean NOT NULL DEFAULT true,
    released_by bigint,
    CONSTRAINT ck_row_entries_released CHECK (released_by IS NULL OR NOT is_current)
);
COMMENT ON TABLE row_entries IS 'One entry for each row in each batch. It holds keyed digests, and no values. uq_row_entries_current keeps a row from leaving twice.';
COMMENT ON COLUMN row_entries.key IS 'The digest of the row''s key. Each record has its own secret, so no two records share one.';
COMMENT ON COLUMN row_entries.digest IS 'The digest of the row''s values. It is null if a person has named the key of a row that the query did not return.';
COMMENT ON COLUMN row_entries.batch_id IS 'The batch.';
COMMENT ON COLUMN row_entries.position IS 'The row''s place in the result of the query, from 0, counting the rows that were withheld.';
COMMENT ON COLUMN row_entries.is_current IS 'This is the latest entry of its key that is neither returned nor released.';
COMMENT ON COLUMN row_entries.released_by IS 'The batch by which a person has let the row leave again.';
-- The promise: a row is in at most one delivery that may have arrived, unless a new version or a person takes it from there.
CREATE UNIQUE INDEX uq_row_entries_current ON row_entries (key) WHERE is_current;
CREATE INDEX ix_row_entries_earlier ON row_entries (key, batch_id) WHERE NOT is_current;
-- Many entries share a value of this index, so it is small. It lets a large batch be changed in short statements.
CREATE INDEX ix_row_entries_batch ON row_entries (batch_id, (position >> 14));

CREATE TABLE row_files (
    upload_id uuid NOT NULL REFERENCES uploads (id),
    batch_id bigint NOT NULL REFERENCES row_batches (id),
    positions int4multirange NOT NULL,
    PRIMARY KEY (upload_id, batch_id)
);
COMMENT ON TABLE row_files IS 'Which rows are in a kept file. Every job that sends those bytes carries those rows.';
COMMENT ON COLUMN row_files.upload_id IS 'The content of the kept file.';
COMMENT ON COLUMN row_files.batch_id IS 'A batch of the build that made it.';
COMMENT ON COLUMN row_files.positions IS 'The positions of the batch that are in this file. A file of a set may have some or none.';
CREATE INDEX ix_row_files_batch ON row_files (batch_id);

GRANT SELECT (id, destination_id, query, row_key, send, retired_at, lacks_earlier_files, known_system, known_timeline) ON row_records
    TO waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery;
GRANT SELECT ON row_records, row_entries TO waybill_api, waybill_worker;
GRANT SELECT ON row_batches, row_files TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
GRANT INSERT (upload_id, batch_id, positions) ON row_files TO waybill_worker;

CREATE FUNCTION entries_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM row_entries WHERE key = row_digest AND is_current
    UNION ALL
    SELECT * FROM row_entries WHERE key = row_digest AND NOT is_current;
END;

CREATE FUNCTION holders_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM entries_of_row(row_digest) AS entry
    WHERE released_by IS NULL AND entry.position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id);
END;

CREATE FUNCTION rows_carried_by(job export_jobs) RETURNS TABLE (batch_id bigint, positions int4multirange) LANGUAGE plpgsql STABLE AS $$
DECLARE
    upload uuid := (SELECT upload_id FROM public.kept_files WHERE job_id = job.id AND is_fixed);
BEGIN
    IF upload IS NULL THEN
        RETURN QUERY SELECT id, '{[0,)}'::int4multirange FROM public.row_batches WHERE job_id = job.id AND attempt_id = job.attempt_id;
    ELSE
        RETURN QUERY SELECT file.batch_id, file.positions FROM public.row_files AS file WHERE upload_id = upload;
    END IF;
END $$;

CREATE FUNCTION carriers_of(batch row_batches) RETURNS TABLE (job export_jobs, positions int4multirange) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT (SELECT one FROM public.export_jobs AS one WHERE id = kept.job_id), file.positions
    FROM public.row_files AS file JOIN public.kept_files AS kept ON kept.upload_id = file.upload_id AND kept.is_fixed
    WHERE file.batch_id = batch.id
    UNION ALL
    SELECT one, '{[0,)}' FROM public.export_jobs AS one
    WHERE id = batch.job_id AND attempt_id = batch.attempt_id AND NOT EXISTS (SELECT FROM public.kept_files WHERE job_id = one.id AND is_fixed);
END $$;

CREATE FUNCTION standing_of_batch(batch row_batches, OUT held int4multirange, OUT is_open boolean) LANGUAGE plpgsql STABLE AS $$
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

CREATE FUNCTION obstacle_of_rows(named bigint, positions int4multirange, is_resend boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
              AND other.batch_id > named AND other.digest IS DISTINCT FROM own.digest
              AND other.position <@ (SELECT held FROM row_batches WHERE id = other.batch_id)) THEN 'outdated' END;
    ELSIF batch.was_passed AND EXISTS (
        SELECT FROM row_entries AS own
        WHERE batch_id = named AND NOT is_current AND position <@ positions
          AND (released_by IS NOT NULL OR EXISTS (SELECT FROM holders_of_row(own.key) WHERE batch_id > named))) THEN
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
REVOKE ALL ON FUNCTION obstacle_of_rows FROM PUBLIC;
