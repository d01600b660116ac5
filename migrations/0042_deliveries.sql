-- A delivery is a key with all its jobs. One function says what a standing order does about it, and everything else asks
-- that function: the sweep, the events, the purge, and all that is shown to people.

CREATE FUNCTION newer_delivery(own export_jobs) RETURNS TABLE (newer_job uuid, arrived boolean) LANGUAGE plpgsql STABLE AS $$
DECLARE
    due timestamptz := public.first_due(own);
    place public.final_name_uses;
    -- A job's name is recorded only at cutoff 2. Before that it is known if the destination has just one name.
    has_one_name boolean := EXISTS (
        SELECT FROM public.destinations
        WHERE id = own.destination_id AND contract @> '{"names_reused": true}' AND manifest #>> '{names,final}' !~ '[{*?]');
BEGIN
    SELECT used.* INTO place
    FROM public.export_jobs AS job JOIN public.final_name_uses AS used ON used.job_id = job.id
    WHERE job.tenant_id = own.tenant_id AND job.delivery_key = own.delivery_key
    ORDER BY used.used_at DESC LIMIT 1;

    -- A file that may have arrived counts for more than one that is still on its way. A queued job does not count: it
    -- waits for the name, and so comes after the older file.
    FOREACH arrived IN ARRAY ARRAY[true, false] LOOP
        SELECT job.id INTO newer_job
        FROM public.final_name_uses AS used JOIN public.export_jobs AS job ON job.id = used.job_id
        WHERE used.folded_name = place.folded_name AND used.directory = place.directory AND used.used_at > due
          AND public.name_spaces_overlap(used.endpoint, place.endpoint) AND public.first_due(job) > due
          AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                   ELSE job.status IN ('Delivering', 'OutcomeUnknown') END
        ORDER BY used.used_at DESC LIMIT 1;
        IF newer_job IS NULL AND has_one_name THEN
            SELECT job.id INTO newer_job
            FROM public.export_jobs AS job
            WHERE job.destination_id = own.destination_id AND job.created_at > due AND public.first_due(job) > due
              AND CASE WHEN arrived THEN job.status = 'Completed' OR public.may_have_arrived(job)
                       ELSE job.status IN ('Running', 'Delivering', 'OutcomeUnknown') END
            ORDER BY job.created_at DESC LIMIT 1;
        END IF;
        IF newer_job IS NOT NULL THEN
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
END $$;

CREATE FUNCTION awaits_standing_order(job export_jobs) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT standing_order FROM public.standing_order_outlook(job) WHERE verdict IN ('due', 'held', 'waits_for_newer'));
END $$;

CREATE OR REPLACE FUNCTION is_owed(key deliveries) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE
                WHEN bool_or(job.status = 'Completed' OR job.rejection ->> 'code' = 'nothing_to_send') THEN false
                WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) THEN true
                -- A person's last word counts: a cancellation, or a job that was created after it.
                ELSE coalesce(max(request.recorded_at) < max(job.created_at) FILTER (WHERE job.standing_order_id IS NULL), true) END
            FROM export_jobs AS job
            LEFT JOIN cancellation_requests AS request ON request.tenant_id = job.tenant_id AND request.job_id = job.id
            WHERE job.tenant_id = key.tenant_id AND job.delivery_key = key.delivery_key);
END $$;
REVOKE ALL ON FUNCTION is_owed FROM PUBLIC;
