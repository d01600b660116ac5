-- Gathers the facts from which policy decides whether a job may run. Policy is in Rust (host/rules/src/policy/), and
-- this file decides nothing.
--
-- The "conditions" of a job are these facts, and `Conditions` in host/rules/src/policy/conditions.rs describes each
-- key.

CREATE FUNCTION job_conditions(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(
            jsonb_build_object(
                'now', clock_timestamp(),
                -- The latest time for sending does not apply to a replacement that a person has created.
                'not_after', CASE
                    WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN delivery.not_after
                END,
                'deadline', delivery.deadline,
                'deadline_missed', delivery.deadline_missed,
                -- The partner's server has asked for a pause, with Retry-After.
                'is_asked_to_wait', destination.asked_wait_until > clock_timestamp(),
                'rows', job.row_count,
                'piece_of', job.piece_of,
                'pieces', CASE WHEN delivery.last_piece IS NOT NULL THEN public.describe_pieces(job) END,
                'upload', public.describe_upload(delivery.upload_id),
                -- The rules for kept files and approvals. Those of a destination from which the job was moved
                -- (`carried_rules`) still apply.
                'keeping', coalesce(
                    (destination.rules -> 'keeping') || delivery.carried_rules, destination.rules -> 'keeping',
                    delivery.carried_rules
                ),
                -- The facts about the ledger, which a query with a row key has.
                'keyed', public.row_conditions(job, destination.rules),
                -- Set if the export was empty or unusually small. An edit of the job voids that, by raising its
                -- version.
                'small', (
                    SELECT to_jsonb(small)
                    FROM public.small_exports AS small
                    WHERE job_id = job.id AND version = job.version
                ),
                'calendar_ends_with', public.awaited_calendar(job),
                'serial', own_position.serial,
                -- The last serial number that the destination has used.
                'last_serial', CASE WHEN job.status = 'Completed' AND own_position.serial IS NOT NULL
                    THEN (public.next_serial(destination.id, own_position.day)).previous END,
                'released_by', own_position.released_by,
                'order', CASE
                    WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                        -- After a restore, a person must confirm the last serial number.
                        'serial_held', public.serial_needs_confirmation(destination.id),
                        -- True if this delivery has ended undelivered at the head of the order, and blocks the later
                        -- ones.
                        'holds_up', EXISTS (
                            SELECT FROM public.export_jobs
                            WHERE id = public.job_blocking_order(destination.id)
                              AND delivery_key = CASE job.status
                                  WHEN 'Failed' THEN public.main_delivery_key(job)
                                  ELSE job.delivery_key
                              END
                              AND status NOT IN ('Queued', 'Running', 'Delivering')
                        ),
                        -- The job for which this one waits in the delivery order.
                        'ahead', (
                            SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                            FROM public.export_jobs
                            -- The call is in a subquery because the planner would otherwise evaluate it while planning,
                            -- even for a destination without a delivery order.
                            WHERE job.status = 'Queued' AND id = (SELECT public.job_ahead(job))
                        )
                    )
                    -- Pieces can have serial numbers without a delivery order.
                    WHEN destination.rules ? 'serial' THEN jsonb_build_object(
                        'serial_held', public.serial_needs_confirmation(destination.id),
                        'holds_up', false
                    )
                END
            ) || public.kept_file_conditions(job)
        ) || public.name_wait_conditions(job)
        FROM public.deliveries AS delivery
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.order_positions AS own_position
            ON own_position.original_job_id = coalesce(job.member_of, delivery.original_job_id)
        WHERE delivery.tenant_id = job.tenant_id AND delivery.delivery_key = job.delivery_key
    );
END $$;
COMMENT ON FUNCTION job_conditions IS
    'Returns the facts that policy needs about a job beyond its row in export_jobs: its deadline, position in the '
    'delivery order, serial number, ledger, kept file, set, pieces and any wait for a file name.';
GRANT EXECUTE ON FUNCTION job_conditions TO PUBLIC;

CREATE FUNCTION claim_obstacles(job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    RETURN jsonb_build_object(
        'is_held', job_in_recovery_mode(job),
        'rate', (
            SELECT to_jsonb(one) FROM exhausted_rates(job.destination_id) AS one ORDER BY has_room_at DESC LIMIT 1
        ),
        'sessions', exhausted_sessions(job.destination_id, NULL),
        'sessions_are_reduced', EXISTS (
            SELECT FROM destinations WHERE id = job.destination_id AND one_session_until > statement_timestamp()
        ),
        'waits_for_build', waits_for_build(job),
        -- A scheduled job must be built with the queries for which it was created. If the active version has others,
        -- this says whether a running host still has the job's own. Otherwise it is null.
        'own_query_is_served', (
            SELECT EXISTS (
                SELECT FROM served_versions AS served
                JOIN destination_versions AS version USING (destination_id, digest)
                WHERE destination_id = job.destination_id
                  AND version.query_digest = scheduled.query_digest
                  AND is_still_served(served)
            )
            FROM scheduled_jobs AS scheduled
            WHERE job_id = job.id AND awaits_query_approval(scheduled)
        ),
        -- True if hosts serve the destination, but none of them has its active version.
        'has_only_other_bundles', (
            SELECT coalesce(bool_and(active_since IS NULL), false)
            FROM served_versions AS served
            JOIN destination_versions USING (destination_id, digest)
            WHERE destination_id = job.destination_id AND is_still_served(served)
        )
    );
END $$;
COMMENT ON FUNCTION claim_obstacles IS
    'Returns what would keep every host from claiming a queued job that policy allows: recovery mode (`is_held`), a '
    'rate or session limit, another run''s build, or the lack of a host with the right bundle. It takes no lock, so '
    'the result serves only to explain a wait to people.';
GRANT EXECUTE ON FUNCTION claim_obstacles TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION kept_file_conditions(this_job export_jobs) RETURNS jsonb
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    kept jsonb := public.describe_kept_file(this_job.id);
    of_set uuid;
BEGIN
    -- This is a shortcut for the usual case, an original job that is waiting or building and has no kept file.
    IF kept IS NULL AND this_job.replaces_job_id IS NULL AND this_job.status IN ('Queued', 'Running') THEN
        RETURN '{}';
    END IF;
    of_set := public.set_of(this_job);
    RETURN jsonb_build_object(
        'kept', kept,
        'built_by', this_job.built_by,
        -- Whether an approver has refused a file of this delivery, and whether it can or must be built again.
        'unapproved_file', CASE
            WHEN this_job.replaces_job_id IS NOT NULL OR this_job.status NOT IN ('Queued', 'Running', 'Completed')
                THEN public.describe_unapproved_file(this_job)
        END,
        'reference', public.reference_of(this_job),
        'checksum_to_approve', encode(public.checksum_to_approve(this_job), 'hex'),
        -- True if a replacement would send a kept file instead of building a new one.
        'replacement_has_file', this_job.status NOT IN ('Queued', 'Running')
            AND EXISTS (SELECT FROM public.file_for_replacement(this_job.tenant_id, this_job.delivery_key)),
        'resends', (
            SELECT jsonb_build_object(
                'job', id,
                'delivery_key', delivery_key,
                'reason', (
                    SELECT resend_reason
                    FROM public.deliveries
                    WHERE tenant_id = this_job.tenant_id AND delivery_key = this_job.delivery_key
                )
            )
            FROM public.export_jobs
            WHERE id = this_job.resends
        ),
        -- The resends of this job's file, each shown by the job of its last file. For a job that is itself a resend,
        -- these are the resends that supersede it.
        'resent_by', ARRAY(
            SELECT jsonb_build_object(
                'job', (job).id,
                'delivery_key', (job).delivery_key,
                'status', (job).status,
                'by', resend.created_by
            )
            FROM public.export_jobs AS resend,
                 LATERAL (SELECT job FROM public.jobs_of_set(resend.id) ORDER BY place DESC LIMIT 1) AS last_file
            WHERE resend.resends = coalesce(this_job.resends, this_job.replaces_job_id, this_job.id)
              AND resend.replaces_job_id IS NULL
              AND (this_job.resends IS NULL OR public.supersedes_resend(resend, this_job))
            ORDER BY resend.created_at
        ),
        'set', CASE
            WHEN of_set IS NOT NULL THEN (
                SELECT jsonb_build_object(
                    'job', of_set,
                    -- The position of this job's file in the order in which the set is sent.
                    'place', coalesce(max(place) FILTER (WHERE (job).delivery_key = this_job.delivery_key), 0),
                    -- A file of the set has reached the partner, or may have.
                    'has_begun', public.set_has_begun(of_set),
                    'given_up_by', public.set_given_up_by(of_set),
                    'is_retired', public.is_retired(this_job.destination_id),
                    'files', jsonb_agg(
                        jsonb_build_object(
                            'job', (job).id,
                            'delivery_key', (job).delivery_key,
                            'status', (job).status,
                            'failure_reason', (job).failure_reason,
                            -- The job was recorded as delivered after a restore, without its publish.
                            'is_forgotten', (job).delivery_forgotten,
                            'reference', public.reference_of(job),
                            'kept', public.describe_kept_file((job).id)
                        )
                        ORDER BY place
                    )
                )
                FROM public.jobs_of_set(of_set)
            )
        END
    );
END $$;
COMMENT ON FUNCTION kept_file_conditions IS
    'Returns the part of job_conditions that describes a job''s kept file, its resends and its set.';
GRANT EXECUTE ON FUNCTION kept_file_conditions TO PUBLIC;
