-- Describes what the ledger says about the rows of a job, for people. Nothing here writes.

CREATE FUNCTION sample_of_rows(keys uuid[]) RETURNS TABLE (batch_id bigint, chunk integer) LANGUAGE sql STABLE AS $$
    SELECT entry.batch_id, entry.position >> 14
    FROM generate_series(128, cardinality(keys), 128) AS place,
         LATERAL (SELECT * FROM row_entries WHERE key = keys[place] AND is_current LIMIT 1) AS entry
$$;
COMMENT ON FUNCTION sample_of_rows IS
    'Looks up every 128th of these keys. For each that has a current entry, returns its batch and its chunk of 16,384 '
    'positions.';

-- Eight hits in the sample suggest that a chunk has about 1,000 of the rows.
CREATE FUNCTION chunks_with_rows(keys uuid[]) RETURNS TABLE (batch_id bigint, chunk integer) LANGUAGE sql STABLE AS $$
    SELECT batch_id, chunk FROM sample_of_rows(keys) GROUP BY batch_id, chunk HAVING count(*) >= 8
$$;
COMMENT ON FUNCTION chunks_with_rows IS
    'Returns the chunks of entries (`position >> 14`) that have so many of these keys that reading the whole chunk is '
    'faster than looking each key up.';

CREATE FUNCTION successor_of_batch(batch row_batches) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_batch_of_piece(batch) THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT (later).job_id
        -- Only the next 1,000 batches are examined, to bound the cost of computing their status.
        FROM (
            SELECT later
            FROM public.row_batches AS later
            WHERE ledger_id = batch.ledger_id AND coalesce(built_at, 'infinity') >= batch.returned_at
            ORDER BY coalesce(built_at, 'infinity') LIMIT 1000
        ) AS next,
             public.status_of_batch(later) AS batch_status
        WHERE (later).kind = 'file'
          AND (later).repeats IS NULL
          AND NOT is_batch_of_piece(later)
          AND (later).scope_digest = batch.scope_digest
          AND (later).began_at >= batch.returned_at
          AND (later).rows_deferred = 0
          AND NOT batch_status.is_open
          AND NOT isempty(batch_status.held)
          AND int4range(0, (later).rows_read) <@ batch_status.held
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION successor_of_batch IS
    'For a batch whose file did not arrive, returns a later job that made up for it: one that ran the same query with '
    'the same scope after the rows became owed again, and delivered all rows that were due. Null if there is none.';

-- For a small file, planning the statement takes longer than running it, so the function uses a generic plan.
CREATE FUNCTION describe_rows_of(of_job uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    this_job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = of_job);
    of_set uuid := set_of(this_job);
    file_jobs export_jobs[] := ARRAY[this_job];
    rows_outcome text := outcome_of_rows(this_job);
BEGIN
    -- The description of the job that builds a set covers all files of the set.
    IF of_set IS NOT NULL AND this_job.member_of IS NULL THEN
        file_jobs := file_jobs || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', CASE WHEN is_unconfirmed_member(this_job) THEN 'in_doubt' ELSE rows_outcome END,
        'owed', owed_rows_of(this_job),
        'has_unconfirmed_rows', CASE
            WHEN of_set IS NULL THEN false
            WHEN this_job.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped')
                OR (this_job.status = 'Completed' AND this_job.member_of IS NULL AND partner_has_refused(this_job))
                THEN EXISTS (SELECT FROM unconfirmed_entries(this_job))
            ELSE false
        END,
        -- A restore may have lost later events about these rows.
        'is_before_loss', was_lost_since(this_job.created_at),
        'has_purged_rows', EXISTS (
            SELECT FROM ledgers
            WHERE destination_id = this_job.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL
        ),
        'sums', (SELECT sums FROM sums_of(file_jobs)),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', ledger.query,
                'send', batch.send,
                'taken', rows_taken,
                'deferred', rows_deferred,
                'withheld', CASE
                    WHEN this_job.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left
                    ELSE 0
                END,
                'left_owed', rows_left,
                -- Some of the file's rows still count as already sent.
                'withholds_taken', ledger.retired_at IS NULL
                    AND (
                        SELECT true
                        FROM row_entries
                        WHERE batch_id = batch.id AND position <@ carried.positions AND is_current
                        LIMIT 1
                    ) IS NOT NULL,
                -- How many rows of the waiting file a later build no longer found in the source.
                'gone', CASE rows_outcome WHEN 'pending' THEN rows_gone ELSE 0 END,
                'delivered_until', since,
                'is_complete', built_at IS NOT NULL,
                'followed_by', (
                    SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key)
                    FROM export_jobs
                    WHERE id = (
                        SELECT successor_of_batch(batch)
                        WHERE rows_outcome = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch))
                    )
                )
            )
            FROM rows_in_file_of(this_job) AS carried
            JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN ledgers AS ledger ON ledger.id = batch.ledger_id
            ORDER BY ledger.query
        ),
        -- A query that uses :period_start hides older rows, so a later job may not get the rows of this one.
        'depends_on_period', EXISTS (
            SELECT FROM destination_versions
            WHERE destination_id = this_job.destination_id
              AND active_since IS NOT NULL
              AND 'period_start' = ANY (parameters)
        )
    ) || (
        SELECT jsonb_build_object(
            'arrived_twice', coalesce(sum(count), 0),
            -- This lists the first 20 other files, each with the first 100 rows that it shares.
            'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]')
        )
        FROM (
            SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                   jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row)
                       FILTER (WHERE rank <= 100) AS rows,
                   row_number() OVER (ORDER BY file, other_job, query) AS place
            FROM (
                SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                FROM generate_subscripts(file_jobs, 1) AS at, rows_that_arrived_twice(file_jobs[at]) AS twice
            ) AS ranked
            GROUP BY query, file, other_job, other_delivery_key, other_file
        ) AS shared
    );
END $$;
COMMENT ON FUNCTION describe_rows_of IS
    'Describes the rows of a job: how many it took, what has become of them, and which arrived twice. In the result, '
    '`fate` is the outcome of the rows, where `returned` means owed again, and `withheld` counts the rows that were '
    'left out as already sent. RowsOfJob in host/store/src/rows/of_job.rs describes all fields.';
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION rows_that_arrived_twice(this_job export_jobs) RETURNS TABLE (
    query text, file text, own_row bigint, other_job uuid, other_delivery_key text, other_file text, other_row bigint
)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    carried record;
BEGIN
    -- The unique index lets a row into a second file only while the first counts as not delivered. So a row can have
    -- arrived twice only if such a file later turned out to have arrived, which sets `revived_at`.
    FOR carried IN
        SELECT batch.id, batch.send, own.positions, ledger.query
        FROM public.rows_in_file_of(this_job) AS own
        JOIN public.row_batches AS batch ON batch.id = own.batch_id
        JOIN public.ledgers AS ledger ON ledger.id = batch.ledger_id
        WHERE this_job.status = 'Completed'
          AND batch.send <> 'all'
          AND EXISTS (SELECT FROM public.row_batches WHERE ledger_id = batch.ledger_id AND revived_at > batch.began_at)
    LOOP
        RETURN QUERY
        WITH own AS MATERIALIZED (
            SELECT *, row_number() OVER (ORDER BY position) AS number
            FROM public.row_entries
            WHERE batch_id = carried.id AND position <@ carried.positions
        ),
        -- The entries of the same rows in other batches, unless a person decided to send them twice. Current and
        -- earlier entries are read separately, because each kind has its own partial index.
        pair AS MATERIALIZED (
            SELECT own.number, other.batch_id, other.position, own.digest = other.digest AS is_same
            FROM own,
                 LATERAL (
                     SELECT *
                     FROM public.row_entries
                     WHERE key = own.key AND NOT is_current
                     UNION ALL
                     SELECT *
                     FROM public.row_entries
                     WHERE key = own.key AND is_current AND NOT own.is_current
                 ) AS other
            WHERE other.batch_id <> carried.id AND own.released_by IS NULL AND other.released_by IS NULL
        ),
        -- A resend has the same rows as the file that it repeats, so only the earliest job with those rows is listed.
        arrived AS MATERIALIZED (
            SELECT DISTINCT ON (batch.id, carrier.positions) batch.id AS batch_id, batch.send, carrier.positions,
                   (carrier.job).id AS job_id, public.main_delivery_key(carrier.job) AS delivery_key,
                   (carrier.job).expected_file_name
            FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS carrier
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM pair))
              AND batch.send <> 'all'
              AND (carrier.job).status = 'Completed'
              -- main_delivery_key is a job's delivery key or, for a member of a set, that of the set.
              AND public.main_delivery_key(carrier.job) <> public.main_delivery_key(this_job)
            ORDER BY batch.id, carrier.positions, (carrier.job).created_at
        )
        SELECT carried.query, this_job.expected_file_name, max(place.own_number), arrived.job_id, arrived.delivery_key,
               arrived.expected_file_name, max(place.other_number)
        FROM arrived,
             LATERAL (
                 -- This joins the two lists by grouping their union.
                 SELECT position, NULL::bigint AS own_number, row_number() OVER (ORDER BY position) AS other_number
                 FROM public.row_entries
                 WHERE batch_id = arrived.batch_id AND position <@ arrived.positions
                 UNION ALL
                 SELECT position, number, NULL
                 FROM pair
                 WHERE batch_id = arrived.batch_id AND (is_same OR (carried.send = 'once' AND arrived.send = 'once'))
             ) AS place
        GROUP BY arrived.job_id, arrived.delivery_key, arrived.expected_file_name, place.position
        -- A position with two rows is in both lists.
        HAVING count(*) = 2;
    END LOOP;
END $$;
COMMENT ON FUNCTION rows_that_arrived_twice IS
    'Returns the rows of a delivered file that are also in a delivered file of another delivery, with their row '
    'numbers in both files, counted from 1.';
