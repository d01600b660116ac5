-- Decides which findings of the doctor are snoozed.
--
-- A snooze (`snoozes`) silences a finding for a time, but only for the jobs and rows that it affected
-- when the person saw it. It ends early once the finding affects another job or other rows, so that it cannot hide new
-- harm.
--
-- A finding is one result of a check of `waybill doctor`. docs/guides/operation/monitoring.md lists the checks. A job
-- is due from when it is created, or from its `not_before` if that is later.

CREATE VIEW active_snoozes AS
SELECT check_name, subject, until, snoozed_by, reason
FROM snoozes AS snooze
-- The subject of a finding about a destination begins with that destination's id, which has 36 characters.
LEFT JOIN destinations AS destination ON destination.id::text = left(subject, 36)
WHERE until > statement_timestamp()
  -- Each branch is true if the snooze has ended early. The three lists follow `Impact` in host/rules/src/attention/,
  -- and a test compares them with it.
  AND NOT CASE
      -- The destination was fixed, and has come to need attention again.
      WHEN check_name = 'needs_attention' AND attention_since > snoozed_at THEN true
      -- These findings block jobs, so the snooze ends when another job becomes due and has to wait. For
      -- 'oldest_queued', which is about long waits, that job must have waited for an hour.
      WHEN check_name IN (
          'needs_attention', 'disabled_owes', 'retired_owes', 'order_blocked', 'serial_held', 'rows_held',
          'rows_question', 'unknown_file', 'name_taken', 'unserved', 'oldest_queued', 'swept_often', 'query_changed',
          'calendar_ended'
      ) THEN EXISTS (
          SELECT FROM export_jobs
          WHERE destination_id = destination.id
            AND status = 'Queued'
            AND greatest(created_at, not_before) > snoozed_at
            AND greatest(created_at, not_before) <= statement_timestamp()
                - CASE WHEN check_name = 'oldest_queued' THEN interval '1 hour' ELSE interval '0' END
      )
      -- These findings block no job, but they affect the rows of every new one.
      WHEN check_name IN ('query_fails', 'source_behind', 'rows_limited', 'answers_not_fetched') THEN EXISTS (
          SELECT FROM export_jobs WHERE destination_id = destination.id AND created_at > snoozed_at
      )
      WHEN check_name = 'unknown_outcomes' THEN EXISTS (
          SELECT FROM export_jobs
          WHERE destination_id = destination.id
            AND status = 'OutcomeUnknown'
            AND greatest(created_at, publish_intended_at) > snoozed_at
      )
      -- These findings are about owed rows that no job takes, or that pile up. The snooze ends when a batch began after
      -- it, or rows of a batch became owed again after it (`returned_at`). Only batches of a ledger in use count, and
      -- only if they may have owed rows (`has_owed_rows`), are not settled (`is_open`), or have a change that is not
      -- yet applied to their rows (`held <> applied`).
      WHEN check_name IN ('rows_without_job', 'rows_backlog') THEN EXISTS (
          SELECT FROM ledgers AS ledger
          JOIN row_batches AS batch ON ledger_id = ledger.id
          WHERE ledger.destination_id = destination.id
            AND retired_at IS NULL
            AND (has_owed_rows OR is_open OR held <> applied)
            AND greatest(batch.began_at, batch.returned_at) > snoozed_at
      )
      -- A balance has found another row that has changed in the source since it was sent.
      WHEN check_name = 'balance_failed' AND subject = destination.id || '/changed_rows'
          THEN coalesce(rows_changed_at(destination.id) > snoozed_at, false)
      ELSE false
  END;
COMMENT ON VIEW active_snoozes IS
    'The active snoozes: those that have not expired, and whose findings have not affected another job or other rows '
    'since.';
GRANT SELECT ON active_snoozes TO waybill_api, waybill_reader, waybill_recovery, waybill_worker;

CREATE FUNCTION store_snoozes_by_identity(snoozed jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH converted AS (
        DELETE FROM snoozes
        USING jsonb_to_recordset(snoozed) AS finding ("check" text, wording text, identity text)
        WHERE check_name = finding."check" AND subject = finding.wording
        RETURNING check_name, identity, until, snoozed_by, reason, snoozed_at
    )
    INSERT INTO snoozes (check_name, subject, until, snoozed_by, reason, snoozed_at)
    TABLE converted
    ON CONFLICT DO NOTHING
$$;
COMMENT ON FUNCTION store_snoozes_by_identity IS
    'Converts snoozes that releases up to 0.5.0 stored under the text of a finding, so that they are stored under its '
    'identity. A migration cannot do that, because only a host knows the text. `snoozed` is an array of objects with '
    'the keys check, wording (the old subject) and identity (the new one).';
GRANT EXECUTE ON FUNCTION store_snoozes_by_identity TO waybill_recovery;
