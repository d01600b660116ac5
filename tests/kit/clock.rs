//! A database whose time a test moves forward. Waybill takes every time from its database, so it needs no switch for this.
//!
//! PostgreSQL's own clock functions are replaced before the first migration. They add an offset, which is kept in a sequence so
//! that open snapshots see it too. `pg_dump` leaves all of this out, so a restore does not set the time back.

pub const INSTALL: &str = "
CREATE SEQUENCE information_schema.milliseconds_ahead MINVALUE 0;
SELECT setval('information_schema.milliseconds_ahead', 0);
GRANT SELECT ON information_schema.milliseconds_ahead TO PUBLIC;
DO $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY '{clock_timestamp,statement_timestamp,now}'::text[] LOOP
        EXECUTE format('ALTER FUNCTION pg_catalog.%s RENAME TO real_%1$s', name);
        EXECUTE format($f$CREATE FUNCTION pg_catalog.%s() RETURNS timestamptz LANGUAGE plpgsql %s AS $b$ BEGIN
                              RETURN real_%1$s() + pg_sequence_last_value('information_schema.milliseconds_ahead') * interval '1 ms';
                          END $b$ $f$, name, CASE name WHEN 'clock_timestamp' THEN 'VOLATILE' ELSE 'STABLE' END);
    END LOOP;
END $$";

pub const ADVANCE: &str = "
SELECT setval('information_schema.milliseconds_ahead', last_value + (extract(epoch FROM $1::text::interval) * 1000)::bigint)
FROM information_schema.milliseconds_ahead";
