-- store::statistics
SELECT jsonb_build_object(
    'open', (SELECT coalesce(jsonb_object_agg(status, count), '{}')
             FROM (SELECT status, count(*) FROM export_jobs
                   WHERE tenant_id = $1 AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') GROUP BY status) AS open),
    'oldest_queued', (
        SELECT jsonb_build_object('job', id, 'seconds', extract(epoch FROM clock_timestamp() - greatest(created_at, not_before)))
        FROM export_jobs WHERE tenant_id = $1 AND status = 'Queued' AND coalesce(not_before <= clock_timestamp(), true)
        ORDER BY created_at LIMIT 1),
    'intervals', ARRAY(
        SELECT jsonb_build_object('start', start, 'jobs', others.jobs || jsonb_build_object('Completed', total.count - others.sum),
                                  'median_seconds', took[1], 'p95_seconds', took[2])
        FROM (SELECT statement_timestamp() - make_interval(mins => $3 * ago) AS start,
                     statement_timestamp() - make_interval(mins => $3 * (ago - 1)) AS stop
              FROM unnest(ARRAY(SELECT generate_series(1, $2))) AS ago) AS bounds,
        LATERAL (SELECT count(*) FROM export_jobs WHERE tenant_id = $1 AND created_at >= start AND created_at < stop) AS total,
        LATERAL (SELECT jsonb_object_agg(state, count) AS jobs, sum(count)
                 FROM unnest('{Queued,Running,Delivering,Canceled,Rejected,Stopped,Failed,OutcomeUnknown}'::text[]) AS state,
                 LATERAL (SELECT count(*) FROM export_jobs
                          WHERE tenant_id = $1 AND status = state AND status <> 'Completed'
                            AND created_at >= start AND created_at < stop) AS one) AS others,
        LATERAL (SELECT percentile_cont('{0.5,0.95}'::float8[])
                            WITHIN GROUP (ORDER BY extract(epoch FROM publish_intended_at - greatest(created_at, not_before))) AS took
                 FROM (SELECT * FROM export_jobs WHERE tenant_id = $1 AND created_at >= start AND created_at < stop
                       ORDER BY created_at DESC LIMIT 200) AS sample
                 WHERE status = 'Completed') AS durations
        ORDER BY start)) AS "statistics!: Json<Statistics>"
