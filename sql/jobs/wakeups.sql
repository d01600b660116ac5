-- A wake-up is a message that tells a worker to look at a job. Every queued job needs one, or no worker would pick it
-- up. Wake-ups are written to the outbox in the transaction that queues the job, and are delivered at least once.

CREATE FUNCTION add_wakeup(job uuid, of_priority integer, ready_from timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    message uuid := gen_random_uuid();
BEGIN
    INSERT INTO public.outbox (message_id, kind, job_id, created_at)
    VALUES (message, 'ExportReady', job, clock_timestamp());
    INSERT INTO public.outbox_claims (message_id, priority, ready_at) VALUES (message, of_priority, ready_from);
END $$;
COMMENT ON FUNCTION add_wakeup IS
    'Adds a wake-up for a job to the outbox, to be passed on no earlier than ready_from. It runs with the privileges '
    'of its caller. All wake-ups are written through this function.';
GRANT EXECUTE ON FUNCTION add_wakeup TO PUBLIC;

CREATE FUNCTION wake_job(job uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM add_wakeup(id, priority, clock_timestamp()) FROM export_jobs WHERE id = job;
END $$;
COMMENT ON FUNCTION wake_job IS 'Wakes a job now, with its priority.';
