-- Destinations can be retired, and a schedule leaves out a run whose name its own last file has.

CREATE TABLE retirements (
    destination_id uuid PRIMARY KEY REFERENCES destinations (id),
    chains uuid[] NOT NULL,
    schedules jsonb,
    expected jsonb
);
COMMENT ON TABLE retirements IS 'The disabled destinations that are retired, with what is needed to undo that. The audit says who retired each, when and why.';
COMMENT ON COLUMN retirements.destination_id IS 'The destination.';
COMMENT ON COLUMN retirements.chains IS 'The chains in removed_schedules that the retirement has closed.';
COMMENT ON COLUMN retirements.schedules IS 'The definitions of the schedules that the version in force has.';
COMMENT ON COLUMN retirements.expected IS 'The definition of the expected files that the version in force has.';
GRANT SELECT ON retirements TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

ALTER TABLE schedules ADD COLUMN left_out text, ADD COLUMN repeated_clash text;
COMMENT ON COLUMN schedules.since IS 'When its times were last changed, or the time of a run that is left out. Nothing before it is due.';
COMMENT ON COLUMN schedules.left_out IS 'Says which run was last left out under the version in force, and why.';
COMMENT ON COLUMN schedules.repeated_clash IS 'Set if the schedule''s own times give several runs one name. It needs a person until another version is in force.';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (93, 83);
