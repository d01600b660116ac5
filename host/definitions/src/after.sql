
-- The end of the script: drops what Waybill once created and no longer defines.
--
-- These objects may depend on each other, so each round drops those that nothing depends on. CASCADE would also drop the
-- administrator's own views.
DO $$
DECLARE
    obsolete text;
    dependents text;
    obstacles text[];
    has_dropped boolean;
BEGIN
    LOOP
        obstacles := '{}';
        has_dropped := false;
        FOR obsolete IN
            SELECT identity FROM definitions_in_catalog, applied_definitions
            WHERE name = ANY (objects) AND name NOT IN (TABLE definitions_in_source)
        LOOP
            BEGIN
                EXECUTE 'DROP ' || obsolete;
                has_dropped := true;
            EXCEPTION WHEN dependent_objects_still_exist THEN
                GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
                obstacles := obstacles || dependents;
            END;
        END LOOP;
        EXIT WHEN NOT has_dropped;
    END LOOP;
    IF obstacles <> '{}' THEN
        RAISE 'this version changes or removes functions or views that your own objects use, so drop those objects'
        USING DETAIL = array_to_string(obstacles, E'\n');
    END IF;
END $$;

UPDATE applied_definitions SET objects = ARRAY(SELECT name FROM definitions_in_source ORDER BY name);

DROP PROCEDURE apply_definition, set_definition_aside;
DROP VIEW definitions_in_catalog;
DROP TABLE definitions_in_source;
