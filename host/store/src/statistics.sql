-- store::statistics
-- Counts a tenant's jobs for each interval of time. `Statistics` in statistics.rs describes the result. A file is due
-- at its scheduled time, however late its job was created, and at its deadline at the latest. A retry, a piece and a
-- file of a set are due when the first job of their delivery was.
WITH timed AS NOT MATERIALIZED (
    SELECT job.*, least(
        CASE WHEN first_id = job.id THEN coalesce(occurrence, greatest(created_at, not_before))
             ELSE (SELECT coalesce(occurrence, greatest(created_at, not_before)) FROM export_jobs WHERE id = first_id) END,
        (SELECT deadline FROM deliveries WHERE original_job_id = first_id AND deadline IS NOT NULL)) AS due_at
    FROM export_jobs AS job, LATERAL (SELECT coalesce(piece_of, member_of, replaces_job_id, job.id) AS first_id) AS origin
    WHERE tenant_id = $1
), delivered AS (
    SELECT destination_id, width_bucket(created_at, $2::timestamptz[]) - 1 AS place, count(*) AS files,
           sum(row_count) FILTER (WHERE resends IS NULL) AS rows,
           greatest(extract(epoch FROM max(publish_intended_at - due_at)), 0) AS delay
    FROM timed WHERE created_at >= ($2::timestamptz[])[1] AND created_at < $2[cardinality($2)] AND status = 'Completed' AND publish_intended_at IS NOT NULL
    GROUP BY 1, 2
), listed AS NOT MATERIALIZED (
    -- The jobs that a list has, with the state that it shows. The common cases need no call.
    SELECT id, created_at, status, CASE
        WHEN implied.state = 'delivered' THEN 'delivered'
        WHEN implied.state = 'waiting'
            AND id NOT IN (SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')) THEN 'waiting'
        ELSE listed_status(id)
    END AS state
    FROM export_jobs, implied_state(id, tenant_id, delivery_key, status, completed_by_pieces) AS implied
    WHERE tenant_id = $1 AND member_of IS NULL AND piece_of IS NULL
), by_state AS MATERIALIZED (
    SELECT width_bucket(created_at, $2::timestamptz[]) AS place, state, count(*)
    FROM listed WHERE created_at >= $2[1] AND created_at < $2[cardinality($2)]
    GROUP BY 1, 2
), unfinished AS MATERIALIZED (
    SELECT id, state FROM listed WHERE status = 'Queued'
    UNION
    SELECT id, state FROM listed WHERE id = ANY ((SELECT unusual_jobs($1, false))::uuid[])
)
SELECT jsonb_build_object(
    'open', (SELECT coalesce(jsonb_object_agg(status, count), '{}')
             FROM (SELECT status, count(*) FROM export_jobs
                   WHERE tenant_id = $1 AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') GROUP BY status) AS open),
    'open_states', (SELECT coalesce(jsonb_object_agg(state, count), '{}')
                    FROM (SELECT state, count(*) FROM unfinished WHERE state NOT IN ('delivered', 'closed') GROUP BY state) AS open),
    'oldest_queued', (
        SELECT jsonb_build_object('job', id, 'seconds', extract(epoch FROM greatest(clock_timestamp() - due_at, '0')))
        FROM timed WHERE status = 'Queued' AND coalesce(not_before <= clock_timestamp(), true)
        ORDER BY created_at LIMIT 1),
    'destinations', ARRAY(
        SELECT jsonb_build_object('destination', id, 'name', name, 'intervals', jsonb_agg(
            jsonb_build_object('interval', place, 'files', files, 'rows', rows, 'longest_seconds', delay) ORDER BY place))
        FROM delivered JOIN destinations ON id = destination_id
        WHERE id = ANY (ARRAY(SELECT destination_id FROM delivered GROUP BY 1 ORDER BY max(delay) DESC, 1 LIMIT $3))
        GROUP BY id, name ORDER BY max(delay) DESC, name),
    'intervals', ARRAY(
        SELECT jsonb_build_object('start', start, 'jobs', others.jobs || jsonb_build_object('Completed', total.count - others.sum),
                                  'states', (SELECT coalesce(jsonb_object_agg(state, count), '{}') FROM by_state WHERE place = bounds.place),
                                  'median_seconds', took[1], 'p95_seconds', took[2])
        FROM unnest($2[1:cardinality($2) - 1], $2[2:]) WITH ORDINALITY AS bounds (start, stop, place),
        LATERAL (SELECT count(*) FROM export_jobs WHERE tenant_id = $1 AND created_at >= start AND created_at < stop) AS total,
        LATERAL (SELECT jsonb_object_agg(state, count) AS jobs, sum(count)
                 FROM unnest('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,OutcomeUnknown}'::text[]) AS state,
                 LATERAL (SELECT count(*) FROM export_jobs
                          WHERE tenant_id = $1 AND status = state AND status <> 'Completed'
                            AND created_at >= start AND created_at < stop) AS one) AS others,
        LATERAL (SELECT percentile_cont('{0.5,0.95}'::float8[])
                            WITHIN GROUP (ORDER BY extract(epoch FROM greatest(publish_intended_at - due_at, '0'))) AS took
                 FROM (SELECT * FROM timed WHERE created_at >= start AND created_at < stop
                       ORDER BY created_at DESC LIMIT 200) AS sample
                 WHERE status = 'Completed' AND publish_intended_at IS NOT NULL) AS durations
        ORDER BY start)) AS "statistics!: Json<Statistics>"
