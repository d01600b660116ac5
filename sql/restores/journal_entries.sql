-- Composes the entries that a worker writes to its journal, which is a set of files outside the database. Before each
-- publish, the worker stores everything that is needed to restore that delivery: the job, what other tables have about
-- it, and the ledger's entries for the file.
--
-- A journal may be read by a later release. When a column is added to one of the copied tables, restoring.sql must
-- therefore supply a value for entries that lack it.
--
-- A batch of a ledger is copied in chunks of 16,384 positions (`position >> 14`), each as a journal line of its own,
-- called a "part".

CREATE FUNCTION journal_row_parts(of_job uuid) RETURNS TABLE (part text, batch bigint, chunk integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT format('rows %s %s', file_batch.id, chunk_number), file_batch.id, chunk_number
    FROM export_jobs AS job, rows_in_file_of(job) AS in_file,
         LATERAL (SELECT * FROM row_batches WHERE id = in_file.batch_id OFFSET 0) AS file_batch,
         generate_series(
             lower(in_file.positions) >> 14, (least(upper(in_file.positions), file_batch.rows_read) - 1) >> 14
         ) AS chunk_number
    -- A resend has no rows of its own, because the ledger has them under the first delivery.
    WHERE job.id = of_job AND job.resends IS NULL AND file_batch.rows_taken > 0;
END $$;
COMMENT ON FUNCTION journal_row_parts IS
    'Divides the rows in the file of a job into parts of at most 16,384. Returns the name that each part has in the '
    'journal, with its batch and chunk number.';
GRANT EXECUTE ON FUNCTION journal_row_parts TO waybill_worker;

CREATE FUNCTION packed_rows(batch bigint, chunk integer, positions int4multirange) RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT replace(
            encode(string_agg(uuid_send(key) || int8send(coalesce(digest, 0)) || int4send(position), ''), 'base64'),
            E'\n', ''
        )
        FROM row_entries
        WHERE batch_id = batch AND position >> 14 = chunk AND position <@ positions
    );
END $$;
COMMENT ON FUNCTION packed_rows IS
    'Returns, in Base64, the entries of a batch that are in this chunk and at these positions. A row takes 28 bytes: '
    'the digest of its key, the digest of its values, and its position.';

CREATE FUNCTION journal_rows(of_job uuid, batch bigint, chunk integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    in_file int4multirange := (
        SELECT positions FROM export_jobs AS job, rows_in_file_of(job) WHERE id = of_job AND batch_id = batch
    );
BEGIN
    RETURN format(
        '{"rows":"%s","amounts":[%s]%s}', packed_rows(batch, chunk, in_file),
        (
            SELECT string_agg(format('[%s,"%s",%s]', position, amount, to_json(currency)), ',')
            FROM row_amounts
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ in_file
        ),
        (
            SELECT ',"labels":"' || replace(
                encode(
                    string_agg(uuid_send(label) || int8send(file) || int4send(position) || int4send(member), ''),
                    'base64'
                ),
                E'\n', ''
            ) || '"'
            FROM row_labels
            WHERE batch_id = batch AND position >= chunk << 14 AND position < (chunk + 1) << 14 AND position <@ in_file
        )
    );
END $$;
COMMENT ON FUNCTION journal_rows IS
    'Returns one part from journal_row_parts as JSON. rows is from packed_rows, and amounts is a list of [position, '
    'amount, currency]. labels, if there are any, is Base64 with 32 bytes for each: the digest of the label, the first '
    'eight bytes of the file''s SHA-256, the row''s position, and the number of the file within an archive.';
GRANT EXECUTE ON FUNCTION journal_rows TO waybill_worker;

CREATE FUNCTION journaled_rows(content jsonb) RETURNS TABLE (key uuid, digest bigint, place integer)
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    packed bytea := decode(content ->> 'rows', 'base64');
BEGIN
    RETURN QUERY
    -- The layout is that of `packed_rows`. A cast from 'x' and hexadecimal digits to `bit` reads bytes as an integer.
    SELECT encode(substr(packed, start, 16), 'hex')::uuid,
           ('x' || encode(substr(packed, start + 16, 8), 'hex'))::bit(64)::bigint,
           ('x' || encode(substr(packed, start + 24, 4), 'hex'))::bit(32)::integer
    FROM generate_series(1, length(packed), 28) AS start;
END $$;
COMMENT ON FUNCTION journaled_rows IS
    'Unpacks the rows that journal_rows or journal_write_off has written. place is a row''s position in its batch.';

-- Journals outlive releases, so a batch keeps the keys that its columns had up to 0.7.0.
CREATE FUNCTION journal_batch(batch row_batches) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (to_jsonb(batch) - '{ledger_id, has_owed_rows, tracks_owed_rows}'::text[]) || jsonb_build_object(
        'record_id', batch.ledger_id, 'has_debts', batch.has_owed_rows, 'counts_debts', batch.tracks_owed_rows
    );
END $$;
COMMENT ON FUNCTION journal_batch IS 'Returns a row of row_batches as the journal stores it.';

CREATE FUNCTION journaled_batch(batch jsonb) RETURNS row_batches LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN jsonb_populate_record(NULL::row_batches, batch || jsonb_build_object(
        'ledger_id', batch -> 'record_id', 'has_owed_rows', batch -> 'has_debts',
        'tracks_owed_rows', batch -> 'counts_debts'
    ));
END $$;
COMMENT ON FUNCTION journaled_batch IS 'Reads what journal_batch has written.';

CREATE FUNCTION journal_job(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    delivery deliveries;
    kept kept_files;
    job_json jsonb;
BEGIN
    SELECT * INTO delivery FROM deliveries WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key;
    SELECT * INTO kept FROM kept_files WHERE job_id = job.id;
    job_json := jsonb_build_object(
        'job', job,
        'delivery', delivery,
        'events', ARRAY(
            SELECT one
            FROM export_attempt_events AS one
            WHERE job_id = job.id AND attempt_id = job.attempt_id
            ORDER BY id
        ),
        -- These are the API requests that created the job, so that a client who repeats one gets the same job.
        'requests', ARRAY(
            SELECT one
            FROM idempotency_keys AS one
            WHERE answer ->> 'job' = job.id::text
              AND operation IN ('create', 'job.resend', 'action.resend', 'destination.run_now')
        ),
        -- The final name that the job has reserved on the partner's server.
        'name', (SELECT one FROM final_name_uses AS one WHERE job_id = job.id),
        'turn', (SELECT one FROM order_positions AS one WHERE original_job_id = job.id),
        'content', (SELECT one FROM content_digests AS one WHERE job_id = job.id),
        'reference', (
            SELECT reference
            FROM file_references
            WHERE destination_id = job.destination_id AND sha256 = job.expected_file_sha256
        )
    );
    IF job.status <> 'Delivering' THEN
        job_json := job_json || jsonb_build_object(
            'cancellations', ARRAY(
                SELECT one FROM cancellation_requests AS one WHERE tenant_id = job.tenant_id AND job_id = job.id
            )
        );
    END IF;
    -- A replacement may belong to a schedule too. `restore_period` reads these keys.
    IF job.occurrence IS NOT NULL OR job.replaces_job_id IS NOT NULL THEN
        job_json := job_json || coalesce(
            (
                SELECT jsonb_build_object(
                    'scheduled', scheduled,
                    'schedule', (
                        SELECT jsonb_build_object(
                            'name', name,
                            'scope', definition -> 'scope',
                            'first_start', first_start,
                            'definition', sha256(convert_to(definition::text, 'UTF8'))
                        )
                        FROM schedules
                        WHERE chain = scheduled.chain
                    )
                )
                FROM scheduled_jobs AS scheduled
                WHERE job_id = job.id
            ),
            '{}'
        );
    END IF;
    IF coalesce(kept.upload_id, delivery.upload_id) IS NOT NULL THEN
        job_json := job_json || jsonb_build_object(
            'kept', kept,
            'sizes', (SELECT sizes FROM member_sizes WHERE job_id = job.id),
            'uploads', ARRAY(
                SELECT one
                FROM uploads AS one
                WHERE id = ANY (ARRAY[delivery.upload_id, kept.upload_id, kept.clear_upload_id, kept.rows_upload_id])
            )
        );
    END IF;
    RETURN job_json;
END $$;
COMMENT ON FUNCTION journal_job IS
    'Returns a job as JSON, with the rows of other tables that belong to it, but without the content of its file. '
    'restore_job reads it.';

CREATE FUNCTION journal_batches(job export_jobs) RETURNS jsonb[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT jsonb_build_object(
            'batch', journal_batch(file_batch),
            'record', (SELECT one FROM ledgers AS one WHERE id = file_batch.ledger_id),
            'last_skip', (
                SELECT max(built_at) FROM row_batches WHERE ledger_id = file_batch.ledger_id AND kind = 'skip'
            ),
            'parts', ARRAY(SELECT part FROM journal_row_parts(job.id) WHERE batch = file_batch.id),
            'files', ARRAY(SELECT one FROM row_files AS one WHERE batch_id = file_batch.id),
            -- These are the rows that the batch left owed, which a query for a later period would not find again. The
            -- list can be limited, because some of them are enough to keep the delivery from looking complete.
            'debts', ARRAY(
                SELECT jsonb_build_array(key, digest, why)
                FROM owed_rows
                WHERE file_batch.has_owed_rows AND batch_id = file_batch.id
                LIMIT 16384
            )
        )
        FROM rows_in_file_of(job) AS in_file,
             LATERAL (SELECT * FROM row_batches WHERE id = in_file.batch_id OFFSET 0) AS file_batch
    );
END $$;
COMMENT ON FUNCTION journal_batches IS
    'Returns, as JSON, each batch that has rows in a job''s file. record is its ledger, last_skip the time of that '
    'ledger''s latest skip or write-off, and parts the names from journal_row_parts. files says which rows are in '
    'which kept file. debts lists owed rows as [key, digest of the values, reason]. restore_batch reads them.';

-- Sorting is turned off because a query plan that was cached while there were few jobs would read and sort all jobs of
-- the destination.
CREATE FUNCTION earlier_delivery(this_job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'attempt', attempt_id,
            'at', publish_intended_at,
            'key', delivery_key,
            'by', claimed_by
        )
        FROM (
            -- Only ten jobs are examined, which bounds the work that is added to every publish.
            SELECT *
            FROM export_jobs
            WHERE destination_id = this_job.destination_id AND created_at < this_job.created_at
            ORDER BY created_at DESC LIMIT 10
        ) AS recent
        WHERE status = 'Completed' AND publish_intended_at IS NOT NULL
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION earlier_delivery IS
    'Identifies a recent earlier delivery to the same destination, which is stored in the job''s journal entry. If a '
    'restore loses that delivery and no journal has it, the recovery knows that a journal is missing. The keys are its '
    'attempt, the time of its publish fence (at), its delivery key, and the worker (by). Null if none of the ten '
    'previous jobs was delivered.';

CREATE FUNCTION journal_entry(of_job uuid, fence jsonb) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    this_job export_jobs;
    keys text[];
    relatives jsonb[] := '{}';
    batches jsonb[] := '{}';
BEGIN
    SELECT * INTO this_job FROM export_jobs WHERE id = of_job;
    -- The entry also copies the related jobs: the others with this delivery key, and those of its set or run.
    IF coalesce(this_job.replaces_job_id, this_job.member_of, this_job.piece_of) IS NOT NULL THEN
        keys := ARRAY(
            SELECT delivery_key FROM export_jobs WHERE id IN (of_job, this_job.member_of, this_job.piece_of)
            UNION
            -- The entry for the first file of a set includes all members, so that a recovery knows which files must
            -- follow.
            SELECT delivery_key
            FROM export_jobs
            WHERE member_of = this_job.member_of
              AND (
                  SELECT position_in_set = 1
                  FROM deliveries
                  WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key
              )
        );
        -- The job of the set or run comes first, and an original comes before its replacements. They are restored in
        -- this order.
        relatives := ARRAY(
            SELECT journal_job(job)
            FROM jobs_with_keys(this_job.tenant_id, keys) AS job
            WHERE id <> of_job
            ORDER BY coalesce(member_of, piece_of) NULLS FIRST, created_at
        );
    END IF;
    IF this_job.resends IS NULL AND EXISTS (SELECT FROM ledgers WHERE destination_id = this_job.destination_id) THEN
        batches := journal_batches(this_job);
    END IF;
    RETURN jsonb_build_object(
        'own', journal_job(this_job), 'fence', fence, 'relatives', relatives, 'batches', batches,
        'earlier', earlier_delivery(this_job))::text;
END $$;
COMMENT ON FUNCTION journal_entry IS
    'Returns the entry that a worker writes to its journal at a job''s publish fence. own is the job and relatives the '
    'related jobs, each from journal_job. batches is from journal_batches, and earlier from earlier_delivery. fence is '
    'the detail of the PublishIntended event.';
GRANT EXECUTE ON FUNCTION journal_entry TO waybill_worker;
