-- A database knows its environment, so that one tree of bundles can serve test and production.

CREATE TABLE database_environment (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    name text NOT NULL CHECK (name IN ('development', 'test', 'staging', 'production')),
    named_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE database_environment IS 'The environment whose destinations this database takes. It is empty until somebody names one.';
COMMENT ON COLUMN database_environment.only_row IS 'Keeps the table to one row.';
COMMENT ON COLUMN database_environment.name IS 'What `waybill migrate --environment` was given.';
COMMENT ON COLUMN database_environment.named_at IS 'When it got this name. A destination that was written later belongs to this environment.';
GRANT SELECT ON database_environment TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (91, 83);
