-- Says which of the manual's states a list shows for a job, so that searches and charts agree with the badges.
--
-- `Badge::of_job` in host/operations/src/attention/states.rs makes the badges from the same facts.

CREATE FUNCTION status_of_state(state text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE
    WHEN state = 'contradicted' THEN 'disputed'
    WHEN state IN ('failed', 'rejected') THEN 'failed'
    WHEN state IN ('missing', 'overdue') THEN 'overdue'
    WHEN state = 'unknown' THEN 'outcome_unknown'
    WHEN state IN ('rows_refused', 'rows_owed', 'rows_to_follow') THEN 'incomplete'
    WHEN state IN ('replacing', 'waiting', 'planned') THEN 'waiting'
    WHEN state IN ('sending', 'delivered') THEN state
    ELSE 'closed'
END;
COMMENT ON FUNCTION status_of_state IS
    'Returns the manual''s name for a state of sql/states/codes.sql. It repeats `StatusFacts::assess` in '
    'host/rules/src/status/delivery.rs, and a test compares the two.';
GRANT EXECUTE ON FUNCTION status_of_state TO PUBLIC;

CREATE FUNCTION listed_status(of_job uuid) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    job export_jobs;
    shown text;
BEGIN
    SELECT * INTO job FROM export_jobs WHERE id = of_job;
    SELECT status_of_state(implied.state) INTO shown
    FROM implied_state(job.id, job.tenant_id, job.delivery_key, job.status, job.completed_by_pieces) AS implied
    WHERE implied.state IS NOT NULL;
    IF NOT FOUND THEN
        SELECT status_of_state(state_in_list(facts)) INTO shown
        FROM list_facts(job.tenant_id, job.delivery_key) AS facts, CAST(facts #>> '{delivery,job}' AS uuid) AS subject
        WHERE subject = job.id OR subject IN (SELECT id FROM export_jobs WHERE member_of = job.id);
    END IF;
    -- If another job represents the delivery, this one shows only what has become of itself.
    shown := coalesce(shown, CASE
        WHEN job.status = 'Queued' THEN 'waiting'
        WHEN job.status IN ('Running', 'Delivering') THEN 'sending'
        WHEN job.status = 'Completed' THEN 'delivered'
        WHEN job.status = 'OutcomeUnknown' THEN 'outcome_unknown'
        ELSE 'closed'
    END);
    IF shown = 'waiting'
        AND EXISTS (SELECT FROM waiting_for_people WHERE kind IN ('approval', 'small_export') AND job_id = job.id) THEN
        RETURN 'needs_approval';
    END IF;
    RETURN shown;
END $$;
COMMENT ON FUNCTION listed_status IS
    'Returns the state that a list shows for a job. A refused file counts as ''disputed'', because only the host '
    'weighs the partner''s acknowledgments.';
GRANT EXECUTE ON FUNCTION listed_status TO PUBLIC;

CREATE FUNCTION unusual_jobs(tenant uuid, with_closed_problems boolean) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        WITH found (id) AS (
            SELECT job.id
            FROM (
                SELECT delivery_key FROM problems WHERE tenant_id = tenant AND closed_at IS NULL
                UNION ALL
                SELECT delivery_key FROM problems WHERE tenant_id = tenant AND with_closed_problems
            ) AS problem,
            LATERAL (
                SELECT id FROM export_jobs WHERE tenant_id = tenant AND delivery_key = problem.delivery_key OFFSET 0
            ) AS job
            UNION ALL
            SELECT job_id FROM unread_results
            UNION ALL
            SELECT job_id FROM row_batches WHERE has_owed_rows
            UNION ALL
            SELECT job_id FROM row_batches WHERE is_open OR held <> applied
            UNION ALL
            SELECT job_id FROM waiting_for_people WHERE kind IN ('approval', 'small_export')
            UNION ALL
            SELECT id FROM export_jobs
            WHERE tenant_id = tenant AND status IN ('Running', 'Delivering', 'OutcomeUnknown')
        ),
        -- The state of a member or a piece is also that of its set or run.
        keys AS (
            SELECT DISTINCT whole.delivery_key
            FROM found,
                 LATERAL (SELECT id, member_of, piece_of FROM export_jobs WHERE id = found.id OFFSET 0) AS job,
                 unnest(ARRAY[job.id, job.member_of, job.piece_of]) AS related (id),
                 LATERAL (
                     SELECT tenant_id, delivery_key FROM export_jobs WHERE id = related.id OFFSET 0
                 ) AS whole
            WHERE whole.tenant_id = tenant
        )
        SELECT job.id
        FROM keys,
             LATERAL (
                 SELECT id FROM export_jobs WHERE tenant_id = tenant AND delivery_key = keys.delivery_key OFFSET 0
             ) AS job
    );
END $$;
COMMENT ON FUNCTION unusual_jobs IS
    'Returns the jobs of a tenant for which a list may show another state than Delivered, Closed or Waiting, without '
    'reading all its jobs. `with_closed_problems` adds those that are Completed and may be shown as Closed.';
GRANT EXECUTE ON FUNCTION unusual_jobs TO PUBLIC;
