-- store::list_problems
-- Counts the open problems that need a person by destination and state, and describes the newest of each state.
-- `Problems` in problems.rs describes the result, and `list` there binds the parameters.
WITH open AS MATERIALIZED (
    SELECT * FROM open_problems
    WHERE needs_person AND tenant_id = ANY (coalesce($1, ARRAY(SELECT DISTINCT tenant_id FROM problems WHERE closed_at IS NULL)))
      AND coalesce(destination_id = ANY ($2), true))
SELECT jsonb_build_object(
    'counts', ARRAY(SELECT jsonb_build_object('destination', destination_id, 'state', state, 'count', count(*))
                    FROM open GROUP BY destination_id, state),
    'listed', ARRAY(
        SELECT jsonb_build_object(
            'id', id, 'tenant', tenant_id, 'destination', destination_id,
            'destination_name', (SELECT name FROM destinations WHERE id = destination_id),
            'delivery_key', delivery_key, 'job', job_id, 'file', file, 'state', state, 'late', is_late, 'due_at', due_at, 'since', opened_at,
            'created_at', (SELECT created_at FROM export_jobs WHERE id = (SELECT coalesce(replaces_job_id, id) FROM export_jobs WHERE id = ranked.job_id)),
            'why', (SELECT why FROM problems WHERE id = ranked.id AND is_announced))
        FROM (SELECT *, row_number() OVER (PARTITION BY state ORDER BY opened_at DESC) AS place FROM open) AS ranked
        WHERE place <= $3
        ORDER BY opened_at DESC)) AS "problems!: Json<Problems>"
