-- Lists the deliveries that are due in a span of time, such as a day, each with its state.
--
-- Replacements, the members of a set (`member_of`) and pieces (`piece_of`) are not listed separately.
--
-- An expected file is one that a destination's settings say must be delivered by a certain time. sql/states/codes.sql
-- explains the states.

-- This returns a table and has no settings, so that the planner merges it into the caller's statement.
CREATE FUNCTION implied_state(of_job uuid, tenant uuid, of_key text, job_status text, is_completed_run boolean)
RETURNS TABLE (state text) LANGUAGE sql STABLE AS $$
    SELECT CASE
        WHEN is_completed_run IS NOT NULL
            OR EXISTS (SELECT FROM public.problems WHERE tenant_id = tenant AND delivery_key = of_key)
            -- Its import at the partner's API may have failed.
            OR of_job IN (SELECT job_id FROM public.unread_results)
            OR of_job IN (SELECT job_id FROM public.row_batches WHERE has_owed_rows AND job_id IS NOT NULL) THEN NULL
        WHEN job_status = 'Completed' THEN 'delivered'
        -- Other files of its run or set may be under way, or may have arrived.
        WHEN (SELECT true FROM public.export_jobs WHERE piece_of = of_job LIMIT 1)
            OR (SELECT true FROM public.export_jobs WHERE member_of = of_job LIMIT 1) THEN NULL
        WHEN job_status = 'Queued' THEN 'waiting'
        -- A build that had begun may have left rows owed, and a file that an approver refused may have been retried.
        WHEN job_status = 'Canceled'
            AND (SELECT true FROM public.row_batches WHERE job_id = of_job LIMIT 1) IS NULL
            AND (SELECT count(*) FROM public.export_jobs WHERE tenant_id = tenant AND delivery_key = of_key) = 1
            THEN 'canceled'
    END
$$;
COMMENT ON FUNCTION implied_state IS
    'Returns the state of a delivery if the status of this job implies it, and otherwise null. That is true of most '
    'deliveries, and spares lists from reading all their facts. The arguments are columns of the job.';
GRANT EXECUTE ON FUNCTION implied_state TO PUBLIC;

CREATE FUNCTION files_due(tenants uuid[], wanted uuid[], since timestamptz, before timestamptz)
RETURNS TABLE (
    tenant uuid, destination uuid, due_at timestamptz, state text, key text, job uuid, problem uuid, period bigint
)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    -- Only one of these two branches runs, depending on whether `wanted` is null. Each uses its own index.
    WITH created AS (
        SELECT *
        FROM public.export_jobs
        WHERE wanted IS NULL AND tenant_id = ANY (tenants) AND created_at >= since AND created_at < before
        UNION ALL
        SELECT at_destination.*
        FROM unnest(wanted) AS chosen (id),
             LATERAL (
                 SELECT *
                 FROM public.export_jobs
                 WHERE destination_id = chosen.id AND created_at >= since AND created_at < before
                 OFFSET 0
             ) AS at_destination
        WHERE at_destination.tenant_id = ANY (tenants)
    ),
    -- The original job of each delivery, with its due time. The branches find the jobs that are due when they are
    -- created, those that are due at a scheduled run or a requested start, and those that are due at a deadline.
    original AS (
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               one.created_at AS due
        FROM created AS one
        WHERE one.occurrence IS NULL
          AND one.not_before IS NULL
          AND one.replaces_job_id IS NULL
          AND one.member_of IS NULL
          AND one.piece_of IS NULL
          AND (SELECT true FROM public.deliveries WHERE original_job_id = one.id AND deadline IS NOT NULL) IS NULL
        UNION ALL
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               coalesce(one.occurrence, greatest(one.created_at, one.not_before))
        FROM public.export_jobs AS one
        WHERE one.tenant_id = ANY (tenants)
          AND (one.occurrence IS NOT NULL OR one.not_before IS NOT NULL)
          AND one.replaces_job_id IS NULL
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) >= since
          AND coalesce(one.occurrence, greatest(one.created_at, one.not_before)) < before
          AND (
              one.occurrence IS NOT NULL
              OR (
                  SELECT deadline FROM public.deliveries
                  WHERE tenant_id = one.tenant_id AND delivery_key = one.delivery_key
              ) IS NULL
          )
        UNION ALL
        SELECT one.id, one.tenant_id, one.destination_id, one.delivery_key, one.status, one.completed_by_pieces,
               delivery.deadline
        FROM public.deliveries AS delivery
        JOIN public.export_jobs AS one ON one.id = delivery.original_job_id
        WHERE delivery.tenant_id = ANY (tenants)
          AND delivery.deadline >= since
          AND delivery.deadline < before
          AND one.occurrence IS NULL
    ),
    classified AS MATERIALIZED (
        SELECT original.*, implied.state AS simple_state
        FROM original, public.implied_state(id, tenant_id, delivery_key, status, completed_by_pieces) AS implied
        WHERE wanted IS NULL OR original.destination_id = ANY (wanted)
    )
    SELECT tenant_id, destination_id, due, simple_state, delivery_key, id, NULL::uuid, NULL::bigint
    FROM classified
    WHERE simple_state IS NOT NULL
    UNION ALL
    SELECT tenant_id, destination_id, due, public.state_in_list(facts), delivery_key,
           (facts #>> '{delivery,job}')::uuid, NULL, NULL
    FROM (SELECT * FROM classified WHERE simple_state IS NULL) AS other,
         public.list_facts(tenant_id, delivery_key) AS facts
    UNION ALL
    -- Expected files for which no job was created.
    SELECT missing.tenant_id, missing.destination_id, missing.due_at, coalesce(missing.closed_as, 'missing'),
           NULL, NULL, missing.id, NULL
    FROM public.problems AS missing
    WHERE missing.tenant_id = ANY (tenants)
      AND missing.delivery_key IS NULL
      AND missing.due_at >= since
      AND missing.due_at < before
      AND (wanted IS NULL OR missing.destination_id = ANY (wanted))
    UNION ALL
    -- Scheduled runs that got no job. One that a person has closed counts as given up ('dismissed').
    SELECT destinations.tenant_id, run.destination_id, run.period_end,
           CASE WHEN run.closed_at IS NULL THEN 'missing' ELSE 'dismissed' END, NULL, NULL, NULL, run.id
    FROM public.open_periods AS run
    JOIN public.destinations ON destinations.id = run.destination_id
    WHERE destinations.tenant_id = ANY (tenants)
      AND run.job_id IS NULL
      AND run.period_end >= since
      AND run.period_end < before
      AND (wanted IS NULL OR run.destination_id = ANY (wanted));
END $$;
COMMENT ON FUNCTION files_due IS
    'Returns the deliveries, missing expected files and scheduled runs without a job that were due from `since` until '
    'just before `before`. It covers the `wanted` destinations of the tenants, or all of them if that is null. A '
    'scheduled delivery is due at its run, any other at its deadline, and one without a deadline when it may start. '
    '`problem` is set for a missing expected file, and `period` (an id of open_periods) for a run without a job.';
GRANT EXECUTE ON FUNCTION files_due TO PUBLIC;
