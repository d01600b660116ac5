-- A second schedule for the same rows waits for a confirmation, a job can wait for a longer calendar, and a monthly
-- expected file moves to a working day.

ALTER TABLE schedules ADD COLUMN overlap text CONSTRAINT ck_schedules_overlap CHECK (overlap IN ('allowed', 'inherited'));
COMMENT ON COLUMN schedules.overlap IS
    'Why the schedule runs even if an earlier one exports the same rows. A person has confirmed that (allowed), or it '
    'already did so before version 0.8.0 (inherited). If it is null, such a schedule waits.';
ALTER TABLE removed_schedules ADD COLUMN overlap text;
COMMENT ON COLUMN removed_schedules.overlap IS 'As in schedules.';

-- An upgrade must not stop a schedule that runs today.
UPDATE schedules AS later
SET overlap = 'inherited'
FROM schedules AS earlier
JOIN destinations AS destination ON destination.id = earlier.destination_id
JOIN destination_versions AS active ON active.destination_id = destination.id AND active.in_force_since IS NOT NULL
WHERE earlier.destination_id = later.destination_id
  AND earlier.name <> later.name
  AND earlier.definition -> 'scope' IS NOT DISTINCT FROM later.definition -> 'scope'
  AND active.parameters && '{period_start,period_end}'
  AND NOT destination.rules @? '$.rows.queries.* ? (@.send != "all")';

-- The stored due time may lie beyond a monthly file that now moves instead of being skipped. A host computes it again.
UPDATE expected_files
SET since = clock_timestamp(), due_at = NULL, counts_from = NULL
WHERE due_at > clock_timestamp()
  AND NOT definition ? 'on_day_off'
  AND (definition ? 'calendar' OR definition -> 'days_off' <> '[]');

CREATE TABLE calendar_waits (
    job_id uuid PRIMARY KEY REFERENCES export_jobs,
    job_version integer NOT NULL,
    destination_id uuid NOT NULL REFERENCES destinations,
    destination_version text NOT NULL,
    last_year integer NOT NULL
);
COMMENT ON TABLE calendar_waits IS
    'The jobs whose attempt needed a working day beyond the end of their destination''s calendar.';
COMMENT ON COLUMN calendar_waits.job_id IS 'The job.';
COMMENT ON COLUMN calendar_waits.job_version IS 'The job''s version in that attempt. An edit ends the wait.';
COMMENT ON COLUMN calendar_waits.destination_id IS 'Its destination.';
COMMENT ON COLUMN calendar_waits.destination_version IS
    'The digest of the destination''s version in that attempt. The job waits only while that version is active.';
COMMENT ON COLUMN calendar_waits.last_year IS 'The last year that the calendar covers.';
GRANT SELECT ON calendar_waits TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
