CREATE TABLE query_checks (
    destination_id uuid PRIMARY KEY REFERENCES destinations,
    digest text NOT NULL,
    fault text,
    is_certain boolean NOT NULL
);
COMMENT ON TABLE query_checks IS 'Whether the queries of a destination can run, as their databases said after its latest change.';
COMMENT ON COLUMN query_checks.destination_id IS 'The destination.';
COMMENT ON COLUMN query_checks.digest IS 'The version that was checked. The row counts only while that is in force.';
COMMENT ON COLUMN query_checks.fault IS 'Why a query cannot run. Null once all of them could.';
COMMENT ON COLUMN query_checks.is_certain IS 'False if the fault is only that a database could not be asked.';
GRANT SELECT ON query_checks TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (92, 83);
