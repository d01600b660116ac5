-- A migration can let older programs go on running, so that hosts are upgraded one at a time.

CREATE TABLE migration_compatibility (
    version        bigint PRIMARY KEY,
    oldest_schema  bigint NOT NULL,
    CONSTRAINT ck_migration_compatibility_older CHECK (oldest_schema < version)
);
COMMENT ON TABLE migration_compatibility IS 'The migrations that older programs may run on. A program runs on a newer schema only if each migration that it does not know has a row here that admits it.';
COMMENT ON COLUMN migration_compatibility.version IS 'The number of the migration, which writes this row itself.';
COMMENT ON COLUMN migration_compatibility.oldest_schema IS 'It admits programs that were built for this schema or a later one, as `waybill --version` names it.';

GRANT SELECT ON migration_compatibility
    TO waybill_api, waybill_worker, waybill_dispatcher, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
