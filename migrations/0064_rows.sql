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
COMMENT ON FUNCTION entries_of_row IS 'All entries of one row. Each of the two halves has its own index.';

CREATE FUNCTION holders_of_row(row_digest uuid) RETURNS SETOF row_entries LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM entries_of_row(row_digest) AS entry
    WHERE released_by IS NULL AND entry.position <@ (SELECT held FROM row_batches WHERE id = entry.batch_id);
END;
COMMENT ON FUNCTION holders_of_row IS 'The entries of one row that are neither returned nor released.';

CREATE FUNCTION follow_row_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
COMMENT ON FUNCTION follow_row_rules IS 'Gives each query with a row_key its record, and retires the records of the others.';
CREATE TRIGGER begin_row_rules AFTER INSERT ON destinations FOR EACH ROW WHEN (NEW.rules ? 'rows') EXECUTE FUNCTION follow_row_rules();
CREATE TRIGGER follow_row_rules AFTER UPDATE OF rules ON destinations FOR EACH ROW
    WHEN (NEW.rules -> 'rows' IS DISTINCT FROM OLD.rules -> 'rows') EXECUTE FUNCTION follow_row_rules();

CREATE FUNCTION why_rows_wait(destination uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT max(CASE WHEN NOT public.history_is_known(NULL, known_system, known_timeline, true) THEN 'restored'
                            WHEN lacks_earlier_files THEN 'earlier_files' END)
            FROM public.row_records WHERE destination_id = destination AND retired_at IS NULL AND send <> 'all');
END $$;
COMMENT ON FUNCTION why_rows_wait IS 'Why rows may have left that the record lacks: restored or earlier_files. No job of the destination starts until a person confirms the record.';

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
COMMENT ON FUNCTION rows_carried_by IS 'The rows in a job''s file: those of its kept file, or those that its last attempt has taken.';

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
COMMENT ON FUNCTION carriers_of IS 'The jobs whose files have rows of a batch: the one that built it, the members of its set, replacements and resends.';

CREATE FUNCTION fate_of_rows(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
    -- A set can be completed only with the files that it has.
    RETURN CASE WHEN set_of(job) IS NOT NULL AND NOT set_has_ended(set_of(job)) AND set_given_up_by(set_of(job)) IS NULL
                THEN 'pending' ELSE 'returned' END;
END $$;
COMMENT ON FUNCTION fate_of_rows IS 'What a job means for the rows in its file: arrived, in_doubt, pending (they can still leave with it) or returned.';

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
COMMENT ON FUNCTION standing_of_batch IS 'The values of held and is_open that follow from the present state of the jobs.';

CREATE FUNCTION reach_back_to(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE row_batches SET covers_until = NULL
    WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.began_at AND covers_until IS NOT NULL;
END $$;
COMMENT ON FUNCTION reach_back_to IS 'Sets :delivered_until back to before this batch, because rows of it are owed again and every later batch has withheld them.';

CREATE FUNCTION review_row_batch(named bigint, may_return boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    batch row_batches := (SELECT one FROM row_batches AS one WHERE id = named);
    now record := standing_of_batch(batch);
    read int4multirange := int4multirange(int4range(0, batch.rows_read));
BEGIN
    IF NOT may_return THEN
        now.held := now.held + batch.held;
        now.is_open := true;
    END IF;
    IF batch.rows_taken > 0 AND NOT isempty((batch.held - now.held) * read) THEN
        PERFORM reach_back_to(batch);
    END IF;
    UPDATE row_batches
    SET held = now.held, is_open = now.is_open, covers_until = CASE WHEN built_at IS NOT NULL OR now.is_open THEN covers_until END,
        revived_at = CASE WHEN isempty((now.held - held) * read) THEN revived_at ELSE clock_timestamp() END
    WHERE id = named AND (held, is_open) <> (now.held, now.is_open);
END $$;
COMMENT ON FUNCTION review_row_batch IS 'Writes down how a batch stands. Without may_return it keeps its rows, which a replacement can then still send from the kept file.';

CREATE FUNCTION reopen_rows() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE destination_id = NEW.destination_id ORDER BY id FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM review_row_batch(batch_id, false)
        FROM export_jobs AS job, rows_carried_by(job) WHERE job.tenant_id = NEW.tenant_id
          -- NEW is a job, or an event about one.
          AND job.delivery_key = coalesce(to_jsonb(NEW) ->> 'delivery_key', to_jsonb(NEW) #>> '{detail,delivery_key}');
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION reopen_rows IS 'Reviews the rows of a delivery whose recorded outcome has changed or is disputed. Rows that may have arrived count again at once.';
CREATE TRIGGER reopen_rows AFTER UPDATE OF status ON export_jobs FOR EACH ROW
    WHEN (NEW.status <> OLD.status AND (OLD.status IN ('Completed', 'Failed', 'OutcomeUnknown') OR NEW.failure_reason = 'OriginalDelivered'))
    EXECUTE FUNCTION reopen_rows();
CREATE TRIGGER reopen_rows AFTER INSERT ON events FOR EACH ROW WHEN (NEW.type = 'job.contradicted') EXECUTE FUNCTION reopen_rows();

CREATE FUNCTION apply_row_batch(batch row_batches) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stale int4multirange := ((batch.held - batch.applied) + (batch.applied - batch.held)) * int4multirange(int4range(0, batch.rows_read));
    chunk integer := lower(stale) >> 14;
    part int4multirange := stale * int4multirange(int4range(chunk << 14, (chunk + 1) << 14));
    keys uuid[];
    latest bigint[];
BEGIN
    IF isempty(stale) OR batch.rows_taken = 0 THEN
        UPDATE row_batches SET applied = held WHERE id = batch.id;
        RETURN;
    END IF;
    keys := ARRAY(SELECT key FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ part);
    -- Only a file that has passed cutoff 2 can turn out to have arrived.
    IF NOT EXISTS (SELECT FROM carriers_of(batch) WHERE (job).delivery_authorized_at IS NOT NULL) THEN
        DELETE FROM row_entries WHERE batch_id = batch.id AND position >> 14 = chunk AND position <@ (part - batch.held);
    END IF;
    latest := ARRAY(SELECT (SELECT max(batch_id) FROM holders_of_row(one)) FROM unnest(keys) AS one);
    UPDATE row_entries AS entry SET is_current = false FROM unnest(keys, latest) AS one (key, batch_id)
    WHERE entry.key = one.key AND entry.is_current AND entry.batch_id IS DISTINCT FROM one.batch_id;
    UPDATE row_entries AS entry SET is_current = true FROM unnest(keys, latest) AS one (key, batch_id)
    WHERE entry.key = one.key AND NOT entry.is_current AND entry.batch_id + 0 = one.batch_id;
    UPDATE row_batches SET applied = (applied - part) + (held * part) WHERE id = batch.id;
END $$;
COMMENT ON FUNCTION apply_row_batch IS 'Brings is_current in line with held, for at most 16,384 rows of a batch.';

CREATE FUNCTION delivered_until(of_record integer, scope bytea) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
DECLARE
    first_unsettled timestamptz;
    latest timestamptz;
BEGIN
    -- The standing is asked for, and not read from the row, so that a preview gets the same answer as a build.
    SELECT coalesce(min(began_at), 'infinity') INTO first_unsettled
    FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
    WHERE record_id = of_record AND batch.is_open AND (rows_taken > 0 OR built_at IS NULL) AND (now.is_open OR now.held <> batch.held);
    SELECT covers_until INTO latest FROM public.row_batches
    WHERE record_id = of_record AND scope_digest = scope AND covers_until < first_unsettled AND built_at < first_unsettled
    ORDER BY covers_until DESC LIMIT 1;
    RETURN coalesce(latest, 'epoch');
END $$;
COMMENT ON FUNCTION delivered_until IS 'The time up to which every row of this scope has been delivered; 1970 if there is none.';

CREATE FUNCTION begin_rows(destination uuid, own_rules jsonb, asked jsonb, named uuid, attempt uuid, person text, why text, within interval)
RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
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
        FOR batch IN SELECT * FROM row_batches WHERE record_id = known.id AND held <> applied LOOP
            PERFORM apply_row_batch(batch);
            RETURN '"Again"';
        END LOOP;
    END LOOP;
    FOR known IN SELECT * FROM row_records WHERE destination_id = destination AND retired_at IS NULL AND asked ? query ORDER BY id LOOP
        earlier := ARRAY(SELECT one FROM export_jobs AS job JOIN row_batches AS one ON one.job_id = job.id
                         WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key AND known.send <> 'all'
                           AND one.record_id = known.id AND NOT isempty(one.held));
        scope := sha256(known.secret || convert_to(asked #>> ARRAY[known.query, 'scope'], 'UTF8'));
        INSERT INTO row_batches (record_id, kind, job_id, attempt_id, decided_by, reason, send, repeats, expires_at, scope_digest, since, covers_until)
        SELECT known.id, CASE WHEN named IS NULL THEN 'skip' ELSE 'file' END, named, attempt, person, why, known.send,
               array_agg(one.id), clock_timestamp() + within, scope,
               least(min(one.since), delivered_until(known.id, scope)),
               CASE WHEN count(*) = 0 AND (asked #> ARRAY[known.query, 'covers'])::boolean
                    THEN least(clock_timestamp(), (asked #>> ARRAY[known.query, 'period_end'])::timestamptz) END
        FROM unnest(earlier) AS one
        RETURNING * INTO batch;
        begun := begun || jsonb_build_object(known.query, jsonb_build_object(
            'record', known.id, 'batch', batch.id, 'secret', encode(known.secret, 'hex'), 'delivered_until', batch.since,
            'must_repeat', (SELECT max(rows_taken) FROM unnest(earlier))));
    END LOOP;
    RETURN jsonb_build_object('Begun', begun);
END $$;
COMMENT ON FUNCTION begin_rows IS 'Takes back the rows that did not arrive, and begins a batch for each query in asked: for an attempt, or for a person''s skip. After Again, the caller repeats the call.';

CREATE FUNCTION sample_of_rows(keys uuid[]) RETURNS TABLE (batch_id bigint, chunk integer) LANGUAGE sql STABLE AS $$
    SELECT entry.batch_id, entry.position >> 14 FROM generate_series(128, cardinality(keys), 128) AS place,
         LATERAL (SELECT * FROM row_entries WHERE key = keys[place] AND is_current LIMIT 1) AS entry
$$;
COMMENT ON FUNCTION sample_of_rows IS 'Looks up every 128th key, and says where the record has those that it knows.';

-- A query usually returns old rows in the order in which they left. Reading a batch's entries in that order is several times
-- faster than looking each key up. The fixed plan keeps the comparison a hash table, however many rows there are.
CREATE FUNCTION rows_to_offer(keys uuid[], digests bigint[], send text) RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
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
COMMENT ON FUNCTION rows_to_offer IS 'The offered rows, without many of those that send withholds. It only saves time: take_rows judges the rest.';

CREATE FUNCTION take_rows(named bigint, first integer, keys uuid[], digests bigint[]) RETURNS integer[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own row_batches;
    offered integer[];
    passed uuid[];
    holders bigint[];
    deferred integer := 0;
    taken integer[];
BEGIN
    -- finish_rows commits durably, and notices if a crash has lost one of these commits.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    SELECT * INTO own FROM row_batches WHERE id = named AND is_open AND built_at IS NULL AND rows_read = first;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    -- Many rows that all seem new are first tried as a whole, which takes a third less time.
    IF own.repeats IS NULL AND cardinality(keys) >= 1024 AND NOT EXISTS (SELECT FROM sample_of_rows(keys)) THEN
        BEGIN
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place);
            taken := ARRAY(SELECT generate_series(first, first + cardinality(keys) - 1));
        EXCEPTION WHEN unique_violation THEN
            taken := NULL;
        END;
    END IF;
    IF taken IS NULL AND own.kind = 'file' AND own.send = 'once' AND own.repeats IS NULL THEN
        WITH entry AS (
            INSERT INTO row_entries (key, digest, batch_id, position)
            SELECT key, digest, named, first + place - 1 FROM rows_to_offer(keys, digests, own.send)
            ON CONFLICT DO NOTHING RETURNING position)
        SELECT array_agg(position) INTO taken FROM entry;
    ELSIF taken IS NULL THEN
        -- Some rows may be taken from the batch that has them. Those entries make room first.
        SELECT array_agg(place) FILTER (WHERE may_leave), array_agg(key) FILTER (WHERE may_leave AND holder IS NOT NULL),
               array_agg(DISTINCT holder) FILTER (WHERE may_leave AND holder IS NOT NULL), count(*) FILTER (WHERE own.kind = 'file' AND NOT may_leave AND own.repeats IS NULL)
        INTO offered, passed, holders, deferred
        FROM (SELECT place, one.key, entry.batch_id AS holder, CASE
                  WHEN own.repeats IS NOT NULL THEN entry.batch_id = ANY (own.repeats) AND (own.send = 'once' OR entry.digest = one.digest)
                  WHEN entry.batch_id IS NULL THEN true
                  WHEN entry.batch_id = named THEN false
                  WHEN own.kind = 'skip' THEN (own.send <> 'once' AND coalesce(entry.digest <> one.digest, one.digest IS NOT NULL))
                                              OR (SELECT is_open FROM row_batches WHERE id = entry.batch_id)
                  -- A new version leaves only after the older one has arrived, and only from a snapshot that is certainly newer.
                  ELSE own.send = 'all' OR (SELECT NOT is_open AND built_at < own.began_at FROM row_batches WHERE id = entry.batch_id)
                  END AS may_leave
              FROM rows_to_offer(keys, digests, CASE WHEN own.kind = 'file' AND own.repeats IS NULL THEN own.send ELSE 'all' END) AS one
              LEFT JOIN LATERAL (SELECT batch_id, digest FROM row_entries WHERE key = one.key AND is_current LIMIT 1) AS entry ON true
              WHERE own.send <> 'changes' OR own.kind = 'skip' OR own.repeats IS NOT NULL OR entry.digest IS DISTINCT FROM one.digest
              OFFSET 0) AS judged;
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
    UPDATE row_batches
    SET rows_read = rows_read + cardinality(keys), rows_taken = rows_taken + coalesce(cardinality(taken), 0), rows_deferred = rows_deferred + deferred
    WHERE id = named;
    RETURN coalesce(taken, '{}');
END $$;
COMMENT ON FUNCTION take_rows IS 'Offers the next rows of a query to a batch, and returns the positions of those that it has taken. Null if the batch takes no more.';

CREATE FUNCTION finish_rows(named bigint, read integer, is_whole boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches
    SET built_at = coalesce(built_at, clock_timestamp()), covers_until = CASE WHEN is_whole AND rows_deferred = 0 THEN covers_until END
    WHERE id = named AND rows_read = read AND NOT isempty(held);
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION finish_rows IS 'Ends a batch. is_whole says that it was offered every row of its query. False if its rows were taken back, or some were lost.';

CREATE FUNCTION abandon_skip(named bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM row_records WHERE id = (SELECT record_id FROM row_batches WHERE id = named) FOR NO KEY UPDATE;
    UPDATE row_batches SET expires_at = '-infinity' WHERE id = named AND kind = 'skip' AND built_at IS NULL;
    PERFORM review_row_batch(named, true) WHERE FOUND;
END $$;
COMMENT ON FUNCTION abandon_skip IS 'Undoes a skip that has failed, without waiting until it expires.';

CREATE FUNCTION judge_rows(of_record integer, keys uuid[], digests bigint[]) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    rule text := (SELECT send FROM public.row_records WHERE id = of_record);
    unsettled jsonb := (SELECT jsonb_object_agg(id, to_jsonb(now)) FROM public.row_batches AS batch, public.standing_of_batch(batch) AS now
                        WHERE record_id = of_record AND batch.is_open);
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN latest.batch_id IS NULL THEN 'new'
                    WHEN (unsettled #> ARRAY[latest.batch_id::text, 'is_open'])::boolean THEN 'open'
                    WHEN rule <> 'once' AND latest.digest IS DISTINCT FROM one.digest THEN 'changed'
                    ELSE 'sent' END
        FROM unnest(keys, digests) WITH ORDINALITY AS one (key, digest, place)
        LEFT JOIN LATERAL (SELECT batch_id, digest FROM public.holders_of_row(one.key) AS entry
                           WHERE coalesce(entry.position <@ (unsettled #>> ARRAY[batch_id::text, 'held'])::int4multirange, true)
                           ORDER BY batch_id DESC LIMIT 1) AS latest ON true
        ORDER BY place);
END $$;
COMMENT ON FUNCTION judge_rows IS 'How each row stands, without writing: new, changed, sent, or open (in a file that is not settled).';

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
COMMENT ON FUNCTION obstacle_of_rows IS 'Why these rows of a batch must not leave: unrecorded, returned, outdated, decided (skipped or released) or arrived (in another file).';

CREATE FUNCTION obstacle_of_rows_in(job export_jobs) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (
        SELECT max(CASE WHEN carried.batch_id IS NOT NULL THEN obstacle_of_rows(carried.batch_id, carried.positions, job.resends IS NOT NULL)
                        WHEN job.resends IS NULL OR record.send = 'changes' THEN 'unrecorded' END)
        FROM row_records AS record
        LEFT JOIN (rows_carried_by(job) AS carried JOIN row_batches AS batch ON batch.id = carried.batch_id) ON batch.record_id = record.id
        WHERE record.destination_id = job.destination_id AND record.retired_at IS NULL AND record.send <> 'all');
END $$;
COMMENT ON FUNCTION obstacle_of_rows_in IS 'Why the file that a job has built or kept must not leave, by the records in force.';

CREATE FUNCTION guard_rows() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    obstacle text;
BEGIN
    -- A review either sees this job as it leaves, or has committed before the next statement.
    PERFORM FROM row_records WHERE destination_id = NEW.destination_id AND retired_at IS NULL ORDER BY id FOR SHARE;
    IF FOUND THEN
        obstacle := coalesce(why_rows_wait(NEW.destination_id), obstacle_of_rows_in(NEW));
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the rows of job % must not leave (%)', NEW.id, obstacle USING ERRCODE = 'WB010';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_rows IS 'Refuses cutoff 2 for a file whose rows the record has not given to it, or has taken from it since.';
CREATE TRIGGER guard_rows BEFORE UPDATE OF status ON export_jobs FOR EACH ROW
    WHEN (OLD.status = 'Running' AND NEW.status = 'Delivering') EXECUTE FUNCTION guard_rows();

CREATE FUNCTION row_conditions(job export_jobs, rules jsonb) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN jsonb_build_object(
        'queries', rules -> 'queries',
        'query_digest', (SELECT query_digest FROM public.destination_versions WHERE destination_id = job.destination_id AND in_force_since IS NOT NULL),
        'waits', public.why_rows_wait(job.destination_id),
        'obstacle', CASE WHEN job.status = 'Queued' AND EXISTS (SELECT FROM public.kept_files WHERE job_id = job.id AND is_fixed)
                         THEN public.obstacle_of_rows_in(job) END);
END $$;
COMMENT ON FUNCTION row_conditions IS 'What the record of rows adds to a job''s conditions.';

CREATE FUNCTION release_rows(of_record integer, keys uuid[], person text, why text) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    release bigint;
    holders bigint[];
    released integer;
BEGIN
    PERFORM FROM row_records WHERE id = of_record FOR NO KEY UPDATE;
    INSERT INTO row_batches (record_id, kind, decided_by, reason, send, built_at, is_open)
    SELECT id, 'release', person, why, send, clock_timestamp(), false FROM row_records WHERE id = of_record RETURNING id INTO release;
    WITH named AS MATERIALIZED (SELECT DISTINCT holder.key, holder.batch_id FROM unnest(keys) AS one, holders_of_row(one) AS holder),
    current AS (
        UPDATE row_entries AS entry SET released_by = release, is_current = false FROM named
        WHERE entry.key = named.key AND entry.is_current AND entry.batch_id + 0 = named.batch_id),
    earlier AS (
        UPDATE row_entries AS entry SET released_by = release FROM named
        WHERE entry.key = named.key AND NOT entry.is_current AND entry.batch_id + 0 = named.batch_id)
    SELECT array_agg(DISTINCT batch_id), count(DISTINCT key) INTO holders, released FROM named;
    UPDATE row_batches SET was_passed = true WHERE id = ANY (holders);
    PERFORM reach_back_to(batch) FROM (SELECT batch FROM row_batches AS batch WHERE id = ANY (holders) ORDER BY began_at LIMIT 1) AS first;
    UPDATE row_batches SET rows_taken = released WHERE id = release;
    RETURN released;
END $$;
COMMENT ON FUNCTION release_rows IS 'Lets rows leave again, by a person''s decision, and returns how many had been withheld.';

CREATE FUNCTION confirm_rows(destination uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    IF installation_is_held() THEN
        RETURN false;
    END IF;
    UPDATE row_records SET lacks_earlier_files = false, known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here WHERE destination_id = destination AND retired_at IS NULL;
    PERFORM wake_job(id) FROM (SELECT id FROM export_jobs WHERE destination_id = destination AND status = 'Queued' ORDER BY created_at LIMIT 1000) AS waiting;
    RETURN true;
END $$;
COMMENT ON FUNCTION confirm_rows IS 'Records a person''s word that the records of a destination lack no row that has left. False during a hold.';

REVOKE ALL ON FUNCTION reach_back_to, review_row_batch, apply_row_batch, sample_of_rows, rows_to_offer, begin_rows, take_rows, finish_rows, abandon_skip, release_rows, confirm_rows,
    fate_of_rows, obstacle_of_rows, obstacle_of_rows_in FROM PUBLIC;
GRANT EXECUTE ON FUNCTION begin_rows, take_rows, finish_rows, abandon_skip TO waybill_worker;
GRANT EXECUTE ON FUNCTION release_rows, confirm_rows TO waybill_api;
GRANT EXECUTE ON FUNCTION fate_of_rows, obstacle_of_rows, obstacle_of_rows_in
    TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
