-- Policy decides in Rust whether a job may run. This file gathers the facts that it reads, and decides nothing.

CREATE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
            'rows', job.row_count,
            'piece_of', job.piece_of,
            'pieces', CASE WHEN key.last_piece IS NOT NULL THEN public.describe_pieces(job) END,
            'upload', public.describe_upload(key.upload_id),
            'keeping', coalesce((destination.rules -> 'keeping') || key.carried_rules, destination.rules -> 'keeping', key.carried_rules),
            'keyed', public.row_conditions(job, destination.rules),
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          -- Outside a subquery, the planner would call the function, also where no order is kept.
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job)))) END)
            || public.kept_file_conditions(job)) || public.name_wait_conditions(job)
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn ON turn.original_job_id = coalesce(job.member_of, key.original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE FUNCTION claim_obstacles(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_is_held(job),
        'rate', (SELECT to_jsonb(one) FROM exhausted_rates(job.destination_id) AS one ORDER BY has_room_at DESC LIMIT 1),
        'sessions', exhausted_sessions(job.destination_id, NULL),
        'own_query_is_served', (
            SELECT EXISTS (SELECT FROM served_versions AS served JOIN destination_versions AS version USING (destination_id, digest)
                           WHERE destination_id = job.destination_id AND version.query_digest = bound.query_digest AND is_still_served(served))
            FROM scheduled_jobs AS bound WHERE job_id = job.id AND awaits_query_approval(bound)),
        'has_only_other_bundles', (
            SELECT coalesce(bool_and(in_force_since IS NULL), false)
            FROM served_versions AS served JOIN destination_versions USING (destination_id, digest)
            WHERE destination_id = job.destination_id AND is_still_served(served)));
END $$;
COMMENT ON FUNCTION claim_obstacles IS 'What would keep any host from claiming a queued job that policy allows. It takes no lock, so it serves only to tell people.';
REVOKE ALL ON FUNCTION claim_obstacles FROM PUBLIC;
GRANT EXECUTE ON FUNCTION claim_obstacles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;
