-- store::due_files
-- Counts the files that were due in a span of time by tenant and state, and describes the first of them. Those that need
-- attention come first. `DueFiles` in days.rs describes the result, and `due_files` there binds the parameters.
WITH due AS MATERIALIZED (SELECT * FROM files_due($1, $2, $3, $4))
SELECT jsonb_build_object(
    'counts', ARRAY(SELECT jsonb_build_object('tenant', tenant, 'state', state, 'files', count(*)) FROM due GROUP BY tenant, state),
    'listed', ARRAY(
        SELECT jsonb_build_object(
            'destination', page.destination, 'destination_name', (SELECT name FROM destinations WHERE id = page.destination),
            'due_at', page.due_at, 'state', page.state, 'delivery_key', page.key, 'job', page.job, 'problem', page.problem,
            'created_at', (SELECT created_at FROM export_jobs WHERE id = coalesce(job.replaces_job_id, job.id)),
            'tenant', page.tenant, 'file', job.expected_file_name, 'rows', job.row_count,
            'is_resend', coalesce(job.resends IS NOT NULL, false),
            'files_in_set', (SELECT nullif(count(*), 0) + 1 FROM members_of((SELECT set_of(job.*)))),
            'pieces', CASE WHEN job.expected_file_name IS NULL THEN describe_pieces(job.*) END,
            'deadline', (SELECT deadline FROM deliveries WHERE tenant_id = page.tenant AND delivery_key = page.key),
            'time_zone', (SELECT rules ->> 'time_zone' FROM destinations WHERE id = page.destination),
            'delivered_at', CASE WHEN job.status = 'Completed' THEN
                coalesce(job.publish_intended_at, (SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = coalesce(job.replaces_job_id, job.id))) END,
            'cause', CASE WHEN page.period IS NOT NULL THEN (
                            SELECT CASE WHEN closed_at IS NULL THEN jsonb_build_object('code', 'no_job', 'why', why)
                                        ELSE jsonb_build_object('code', 'skipped', 'by', closed_by) END
                            FROM open_periods WHERE id = page.period)
                        WHEN page.state = 'contradicted' AND page.job IN (SELECT coalesce(run_id, job_id) FROM unread_results)
                            THEN jsonb_build_object('code', 'unread_result', 'why', (
                                SELECT problem FROM unread_results WHERE coalesce(run_id, job_id) = page.job LIMIT 1))
                        WHEN page.state <> 'delivered' THEN (
                            SELECT CASE WHEN page.state = 'dismissed'
                                            THEN jsonb_build_object('code', 'dismissed', 'by', given_up_by, 'why', given_up_because)
                                        WHEN state = page.state AND job_id IS NOT DISTINCT FROM page.job
                                            THEN jsonb_build_object('code', 'recorded', 'why', why) END
                            FROM problems WHERE id = page.problem OR (tenant_id = page.tenant AND delivery_key = page.key)
                            ORDER BY is_about_rows AND page.state = 'dismissed', closed_at DESC NULLS FIRST LIMIT 1) END)
        FROM (SELECT *, row_number() OVER (PARTITION BY CASE WHEN $7 THEN tenant END
                                           ORDER BY state = ANY ($5) DESC, due_at, destination, key) AS place
              FROM due) AS page
        LEFT JOIN export_jobs AS job ON job.id = page.job
        WHERE place <= $6
        ORDER BY place)) AS "files!: Json<DueFiles>"
