-- Lists unfinished work: open problems, things that wait for a person, and deliveries that were never sent.
--
-- codes.sql explains the states. To announce a problem is to write the event that tells people about it.

CREATE VIEW open_problems AS
SELECT problem.id, problem.tenant_id, coalesce(job.destination_id, problem.destination_id) AS destination_id,
       problem.delivery_key, job.id AS job_id, job.expected_file_name AS file, problem.due_at, problem.opened_at,
       problem.raised_at, coalesce(present.state, 'missing') AS state, coalesce(present.is_late, false) AS is_late,
       state_needs_person(coalesce(present.state, 'missing')) AS needs_person,
       coalesce(
           problem.state = coalesce(present.state, 'missing') AND problem.job_id IS NOT DISTINCT FROM job.id, false
       ) AS is_announced
FROM problems AS problem
CROSS JOIN LATERAL delivery_state(problem.tenant_id, problem.delivery_key) AS present
LEFT JOIN export_jobs AS job ON job.id = present.job
WHERE problem.closed_at IS NULL;
COMMENT ON VIEW open_problems IS
    'The open problems, each with the present state of its delivery. One that does not need a person is about to be '
    'closed, or waits for an automatic retry or a later file. `is_announced` means that it was announced with this '
    'state and job. `is_late` means that the delivery has missed its deadline. `due_at` is set for an expected file, '
    'and `raised_at` is when something last went wrong.';
GRANT SELECT ON open_problems TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;

CREATE VIEW waiting_for_people AS
-- An export that is empty or unusually small waits for an approval.
SELECT 'small_export'::text AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small
JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
-- The destination delivers its files in order, and the job at the head of that order (`job_blocking_order`) has ended
-- undelivered and blocks the later ones.
SELECT 'order_blocked', ordered.id, job.id, job.delivery_key
FROM destinations AS ordered,
     job_blocking_order(ordered.id) AS holder,
     LATERAL (SELECT id, delivery_key, status FROM export_jobs WHERE id = holder OFFSET 0) AS job
WHERE ordered.rules ? 'in_order'
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
-- A delivery has failed, and later ones wait because it must use their file name first.
SELECT DISTINCT 'order_blocked'::text, first_in_line.destination_id, failed.id, failed.delivery_key
FROM (
    SELECT DISTINCT ON (destination_id, name) * FROM name_waits ORDER BY destination_id, name, due_at, job_id
) AS first_in_line
JOIN export_jobs AS waiting ON waiting.id = first_in_line.job_id,
     job_ahead_for_name(waiting, first_in_line.name) AS ahead,
     LATERAL (SELECT id, delivery_key, status FROM export_jobs WHERE id = ahead OFFSET 0) AS failed
WHERE failed.status = 'Failed'
UNION ALL
-- After a restore, a person must confirm the last serial number that was used.
SELECT 'serial_held', destination_id, NULL, 'serial numbers'
FROM serial_numbers
WHERE serial_needs_confirmation(destination_id)
UNION ALL
-- A schedule has an open period (`problem` is set), or a person must confirm its last run after a restore. A restore or
-- failover shows in another cluster id or timeline than the schedule has stored. The CASE calls history_is_known only
-- then.
SELECT 'schedule_stuck', destination_id, NULL, name
FROM schedules, database_history() AS here
WHERE problem IS NOT NULL
   OR CASE
       WHEN known_system <> here.system OR known_timeline <> here.timeline
           THEN NOT history_is_known(NULL, known_system, known_timeline, true)
   END
UNION ALL
-- A kept file waits for an approval. A set is approved as a whole, so a member is listed only if it is a replacement.
SELECT 'approval', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job
JOIN kept_files AS kept ON kept.job_id = job.id
WHERE job.status = 'Queued' AND (job.member_of IS NULL OR job.replaces_job_id IS NOT NULL) AND awaits_approval(kept);
COMMENT ON VIEW waiting_for_people IS
    'The jobs, serial number counters and schedules that cannot continue until a person acts. `kind` says why, and '
    '`subject` is a delivery key or the name of what waits.';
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
      -- `main_delivery_key` is the key of the job's set if it is a member of one, and otherwise the job's own key.
      AND (delivery_state(failed.tenant_id, main_delivery_key(failed))).state NOT IN (
          'dismissed', 'rows_settled', 'rows_to_follow', 'rows_owed'
      );
END;
COMMENT ON FUNCTION unsent_deliveries IS
    'Returns the deliveries of a destination whose latest job failed, of which no file can have arrived, and about '
    'which the partner has said nothing. It leaves out those that were given up, and those for which only their rows '
    'still matter. `original` and `latest` are the ids of the first and the last job.';
GRANT EXECUTE ON FUNCTION unsent_deliveries TO PUBLIC;
