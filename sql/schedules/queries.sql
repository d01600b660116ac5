-- A scheduled job must run the queries that were active when it was created. If they change while the job is queued, it
-- waits until a person approves the new ones.

CREATE FUNCTION awaits_query_approval(binding scheduled_jobs) RETURNS boolean
LANGUAGE sql STABLE
RETURN EXISTS (
    SELECT FROM export_jobs
    WHERE id = (binding).job_id AND destination_id = (binding).destination_id AND status = 'Queued'
)
AND EXISTS (
    SELECT FROM destination_versions
    WHERE destination_id = (binding).destination_id
      AND active_since IS NOT NULL
      AND query_digest IS DISTINCT FROM (binding).query_digest
)
-- A job that sends a kept file runs no query.
AND NOT EXISTS (SELECT FROM kept_files WHERE job_id = (binding).job_id AND is_fixed);
COMMENT ON FUNCTION awaits_query_approval IS
    'True if a scheduled job is queued, and was created for other queries than those of the active version.';
GRANT EXECUTE ON FUNCTION awaits_query_approval TO PUBLIC;

CREATE FUNCTION queries_for_earlier_period(of_chain uuid) RETURNS text
LANGUAGE sql STABLE
RETURN (
    SELECT active.query_digest
    FROM schedules AS schedule
    JOIN destinations AS destination ON destination.id = schedule.destination_id
    JOIN destination_versions AS active
        ON active.destination_id = destination.id AND active.active_since IS NOT NULL
    WHERE schedule.chain = of_chain AND active.revision = destination.revision
);
COMMENT ON FUNCTION queries_for_earlier_period IS
    'Returns the query digest for a job that a person creates for an earlier period of a schedule, which is that of '
    'the active version. Null if the schedule was removed or the revision was rolled back. The caller then uses the '
    'period''s original queries.';
GRANT EXECUTE ON FUNCTION queries_for_earlier_period TO PUBLIC;

CREATE FUNCTION approve_queries(jobs uuid[]) RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job uuid;
BEGIN
    FOR job IN
        UPDATE scheduled_jobs AS binding SET query_digest = active.query_digest
        FROM destination_versions AS active
        WHERE binding.job_id = ANY (jobs) AND awaits_query_approval(binding)
          AND active.destination_id = binding.destination_id AND active.active_since IS NOT NULL
        RETURNING binding.job_id
    LOOP
        PERFORM wake_job(job);
        RETURN NEXT job;
    END LOOP;
END $$;
COMMENT ON FUNCTION approve_queries IS
    'Binds those of these jobs that await a query approval to the queries of the active version, wakes them and '
    'returns their ids.';
GRANT EXECUTE ON FUNCTION approve_queries TO waybill_api;

CREATE FUNCTION bind_replacement_to_queries() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    INSERT INTO scheduled_jobs (job_id, destination_id, chain, scope_keys, query_digest)
    SELECT NEW.id, earlier.destination_id, earlier.chain, earlier.scope_keys,
           coalesce(
               CASE WHEN NEW.standing_order_id IS NULL THEN queries_for_earlier_period(earlier.chain) END,
               earlier.query_digest
           )
    FROM export_jobs AS job
    JOIN scheduled_jobs AS earlier ON earlier.job_id = job.id
    WHERE job.tenant_id = NEW.tenant_id AND job.delivery_key = NEW.delivery_key
    ORDER BY job.created_at DESC LIMIT 1;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION bind_replacement_to_queries IS
    'Binds the replacement of a scheduled job to its queries. A person''s retry gets those of '
    'queries_for_earlier_period, if any. An automatic retry keeps those of the previous job.';

CREATE TRIGGER bind_replacement_to_queries AFTER INSERT ON export_jobs
    FOR EACH ROW WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION bind_replacement_to_queries();
