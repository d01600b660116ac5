-- `make prepare` generated this migration from sql/. Edit the files there.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION judge_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    due record;
    is_missed boolean;
BEGIN
    FOR due IN
        SELECT tenant_id, delivery_key, original_job_id FROM deliveries WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
        LIMIT 500 FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        UPDATE deliveries AS key
        SET deadline_missed = is_owed(key) OR EXISTS (
            SELECT FROM export_jobs WHERE tenant_id = key.tenant_id AND delivery_key = key.delivery_key AND publish_intended_at > key.deadline)
            OR (key.last_piece IS NOT NULL AND (SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = key.original_job_id) > key.deadline) IS TRUE
        WHERE tenant_id = due.tenant_id AND delivery_key = due.delivery_key
        RETURNING deadline_missed INTO is_missed;
        CONTINUE WHEN NOT is_missed;
        PERFORM announce('job.deadline_missed', tenant_id, destination_id, id, jsonb_build_object('status', status, 'delivery_key', delivery_key))
        FROM export_jobs WHERE id = due.original_job_id;
        RETURN NEXT due.original_job_id;
    END LOOP;
END $$;
COMMENT ON FUNCTION judge_deadlines IS 'Announces each missed deadline once, and returns those jobs.';
REVOKE ALL ON FUNCTION judge_deadlines FROM PUBLIC;
GRANT EXECUTE ON FUNCTION judge_deadlines TO waybill_recovery;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (106, 83);
