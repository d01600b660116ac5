-- What people are told about the rows of a job comes from the record. Nothing here changes it.

CREATE FUNCTION sample_of_rows(keys uuid[]) RETURNS TABLE (batch_id bigint, chunk integer) LANGUAGE sql STABLE AS $$
    SELECT entry.batch_id, entry.position >> 14 FROM generate_series(128, cardinality(keys), 128) AS place,
         LATERAL (SELECT * FROM row_entries WHERE key = keys[place] AND is_current LIMIT 1) AS entry
$$;
COMMENT ON FUNCTION sample_of_rows IS 'Looks up every 128th key, and says where the record has those that it knows.';

CREATE FUNCTION successor_of_batch(batch row_batches) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT isempty(batch.held) OR is_batch_of_piece(batch) THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT (later).job_id
        FROM (
            SELECT later
            FROM public.row_batches AS later
            WHERE record_id = batch.record_id AND coalesce(built_at, 'infinity') >= batch.returned_at
            ORDER BY coalesce(built_at, 'infinity') LIMIT 1000
        ) AS next,
             public.status_of_batch(later) AS now
        WHERE (later).kind = 'file'
          AND (later).repeats IS NULL
          AND NOT is_batch_of_piece(later)
          AND (later).scope_digest = batch.scope_digest
          AND (later).began_at >= batch.returned_at
          AND (later).rows_deferred = 0
          AND NOT now.is_open
          AND NOT isempty(now.held)
          AND int4range(0, (later).rows_read) <@ now.held
        LIMIT 1
    );
END $$;
COMMENT ON FUNCTION successor_of_batch IS
    'A job that asked the same query with the same scope after this batch had returned its rows, and delivered all '
    'that were due.';

-- For a small file, planning the statement takes longer than running it, so it keeps one plan.
CREATE FUNCTION describe_rows_of(named uuid) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET jit = off
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = named);
    of_set uuid := set_of(own);
    senders export_jobs[] := ARRAY[own];
    fate text := outcome_of_rows(own);
BEGIN
    -- The job of a set speaks for all its files.
    IF of_set IS NOT NULL AND own.member_of IS NULL THEN
        senders := senders || ARRAY(SELECT job FROM jobs_of_set(of_set) WHERE (job).member_of IS NOT NULL);
    END IF;
    RETURN jsonb_build_object(
        'fate', CASE WHEN is_unconfirmed_member(own) THEN 'in_doubt' ELSE fate END,
        'owed', owed_rows_of(own),
        'has_unconfirmed_rows', CASE
            WHEN of_set IS NULL THEN false
            WHEN own.status IN ('Failed', 'Rejected', 'Canceled', 'Stopped')
                OR (own.status = 'Completed' AND own.member_of IS NULL AND partner_has_refused(own))
                THEN EXISTS (SELECT FROM unconfirmed_entries(own))
            ELSE false
        END,
        'is_before_loss', was_lost_since(own.created_at),
        'has_purged_rows', EXISTS (
            SELECT FROM row_records
            WHERE destination_id = own.destination_id AND retired_at IS NULL AND purged_until IS NOT NULL
        ),
        'sums', (SELECT sums FROM sums_of(senders)),
        'queries', ARRAY(
            SELECT jsonb_build_object(
                'query', known.query,
                'send', batch.send,
                'taken', rows_taken,
                'deferred', rows_deferred,
                'withheld', CASE
                    WHEN own.piece_of IS NULL THEN rows_read - rows_taken - rows_deferred - rows_left
                    ELSE 0
                END,
                'left_owed', rows_left,
                'withholds_taken', known.retired_at IS NULL
                    AND (
                        SELECT true
                        FROM row_entries
                        WHERE batch_id = batch.id AND position <@ carried.positions AND is_current
                        LIMIT 1
                    ) IS NOT NULL,
                'gone', CASE fate WHEN 'pending' THEN rows_gone ELSE 0 END,
                'delivered_until', since,
                'is_complete', built_at IS NOT NULL,
                'followed_by', (
                    SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key)
                    FROM export_jobs
                    WHERE id = (
                        SELECT successor_of_batch(batch)
                        WHERE fate = 'returned' AND NOT EXISTS (SELECT FROM rows_owed_by(batch))
                    )
                )
            )
            FROM rows_in_file_of(own) AS carried
            JOIN row_batches AS batch ON batch.id = carried.batch_id
            JOIN row_records AS known ON known.id = batch.record_id
            ORDER BY known.query
        ),
        'depends_on_period', EXISTS (
            SELECT FROM destination_versions
            WHERE destination_id = own.destination_id
              AND in_force_since IS NOT NULL
              AND 'period_start' = ANY (parameters)
        )
    ) || (
        SELECT jsonb_build_object(
            'arrived_twice', coalesce(sum(count), 0),
            'also_in', coalesce(jsonb_agg(to_jsonb(shared) - 'place' ORDER BY place) FILTER (WHERE place <= 20), '[]')
        )
        FROM (
            SELECT query, file, other_job, other_delivery_key, other_file, count(*),
                   jsonb_agg(jsonb_build_object('row', own_row, 'other_row', other_row) ORDER BY own_row)
                       FILTER (WHERE rank <= 100) AS rows,
                   row_number() OVER (ORDER BY file, other_job, query) AS place
            FROM (
                SELECT twice.*, row_number() OVER (PARTITION BY query, file, other_job ORDER BY own_row) AS rank
                FROM generate_subscripts(senders, 1) AS at, rows_that_arrived_twice(senders[at]) AS twice
            ) AS ranked
            GROUP BY query, file, other_job, other_delivery_key, other_file
        ) AS shared
    );
END $$;
COMMENT ON FUNCTION describe_rows_of IS
    'What the record says about the rows of a job: how many it took, what has become of them, and which arrived twice.';
GRANT EXECUTE ON FUNCTION describe_rows_of TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION rows_that_arrived_twice(sender export_jobs) RETURNS TABLE (
    query text, file text, own_row bigint, other_job uuid, other_delivery_key text, other_file text, other_row bigint
)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    carried record;
BEGIN
    -- The constraint lets a row into a second file only while the first has returned it. So one of the two was revived.
    FOR carried IN
        SELECT batch.id, batch.send, own.positions, known.query
        FROM public.rows_in_file_of(sender) AS own
        JOIN public.row_batches AS batch ON batch.id = own.batch_id
        JOIN public.row_records AS known ON known.id = batch.record_id
        WHERE sender.status = 'Completed'
          AND batch.send <> 'all'
          AND EXISTS (SELECT FROM public.row_batches WHERE record_id = batch.record_id AND revived_at > batch.began_at)
    LOOP
        RETURN QUERY
        WITH own AS MATERIALIZED (
            SELECT *, row_number() OVER (ORDER BY position) AS number
            FROM public.row_entries
            WHERE batch_id = carried.id AND position <@ carried.positions
        ),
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
        -- A resend has the same rows as the file that it repeats.
        arrived AS MATERIALIZED (
            SELECT DISTINCT ON (batch.id, carrier.positions) batch.id AS batch_id, batch.send, carrier.positions,
                   (carrier.job).id AS job_id, public.owed_key(carrier.job) AS delivery_key,
                   (carrier.job).expected_file_name
            FROM public.row_batches AS batch, public.jobs_with_batch(batch) AS carrier
            WHERE batch.id = ANY (ARRAY(SELECT DISTINCT batch_id FROM pair))
              AND batch.send <> 'all'
              AND (carrier.job).status = 'Completed'
              AND public.owed_key(carrier.job) <> public.owed_key(sender)
            ORDER BY batch.id, carrier.positions, (carrier.job).created_at
        )
        SELECT carried.query, sender.expected_file_name, max(place.own_number), arrived.job_id, arrived.delivery_key,
               arrived.expected_file_name, max(place.other_number)
        FROM arrived,
             LATERAL (
                 -- Grouping joins the two lists in one pass, whatever the planner knows of their sizes.
                 SELECT position, NULL::bigint AS own_number, row_number() OVER (ORDER BY position) AS other_number
                 FROM public.row_entries
                 WHERE batch_id = arrived.batch_id AND position <@ arrived.positions
                 UNION ALL
                 SELECT position, number, NULL
                 FROM pair
                 WHERE batch_id = arrived.batch_id AND (is_same OR (carried.send = 'once' AND arrived.send = 'once'))
             ) AS place
        GROUP BY arrived.job_id, arrived.delivery_key, arrived.expected_file_name, place.position
        HAVING count(*) = 2;
    END LOOP;
END $$;
COMMENT ON FUNCTION rows_that_arrived_twice IS
    'The rows of a delivered file that a delivered file of another delivery has too, with their numbers in both '
    'files, from 1.';
