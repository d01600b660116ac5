-- Replaces the clock functions of one database with ones that a test can move forward. See clock.rs.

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
END $$;
