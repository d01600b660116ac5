-- The deliveries that have an open problem, wait for a person, or were never sent.

CREATE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id,
       problem.delivery_key, job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at,
       problem.raised_at, coalesce(now.state, 'missing') AS state, coalesce(now.is_late, false) AS is_late,
       state_needs_person(coalesce(now.state, 'missing')) AS needs_person,
       coalesce(
           problem.state = coalesce(now.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false
       ) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS now
LEFT JOIN export_jobs AS job ON job.id = now.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS
    'The open problems, with the present state of each. One that does not need a person is about to be closed, or '
    'awaits a standing order.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE VIEW waiting_for_people AS
SELECT 'small_export'::text AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small
JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
SELECT 'order_blocked', ordered.id, job.id, job.delivery_key
FROM destinations AS ordered,
     turn_holder(ordered.id) AS holder,
     LATERAL (SELECT id, delivery_key, status FROM export_jobs WHERE id = holder OFFSET 0) AS job
WHERE ordered.rules ? 'in_order'
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
SELECT 'serial_held', destination_id, NULL, 'serial numbers'
FROM serial_numbers
WHERE serial_needs_confirmation(destination_id)
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name
FROM schedules, database_history() AS here
WHERE problem IS NOT NULL
   OR CASE
       WHEN known_system <> here.system OR known_timeline <> here.timeline
           THEN NOT history_is_known(NULL, known_system, known_timeline, true)
   END
UNION ALL
SELECT 'approval', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job
JOIN kept_files AS kept ON kept.job_id = job.id
WHERE job.status = 'Queued' AND (job.member_of IS NULL OR job.replaces_job_id IS NOT NULL) AND awaits_approval(kept);
COMMENT ON VIEW waiting_for_people IS 'What does not go on until a person acts.';
GRANT SELECT ON waiting_for_people TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION unsent_deliveries(destination uuid)
    RETURNS TABLE (original uuid, delivery_key text, latest uuid, failure_reason text) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(failed.replaces_job_id, failed.id), failed.delivery_key, failed.id, failed.failure_reason
    FROM export_jobs AS failed
    WHERE failed.destination_id = destination
      AND failed.status = 'Failed'
      AND is_unsent(failed)
      AND (delivery_state(failed.tenant_id, owed_key(failed))).state NOT IN (
          'dismissed', 'rows_settled', 'rows_to_follow', 'rows_owed'
      );
END;
COMMENT ON FUNCTION unsent_deliveries IS
    'The keys of a destination whose latest job failed, of which nothing may have arrived, and of which the partner '
    'has said nothing. Dismissed ones are left out.';
GRANT EXECUTE ON FUNCTION unsent_deliveries TO PUBLIC;
