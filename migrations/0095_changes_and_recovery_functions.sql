-- Functions, views and triggers are in sql/. Those here are needed by the data changes of later migrations.

SET LOCAL check_function_bodies = off;

CREATE OR REPLACE FUNCTION is_retired(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.retirements WHERE destination_id = destination);
END $$;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (95, 83);
