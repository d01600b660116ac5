-- The start of the script. It runs as the schema's owner, and `after.sql` removes its tools again.

-- A quoted body may call a function that is created later. `make prepare` checks the bodies once all exist.
SET LOCAL check_function_bodies = off;
SET LOCAL client_min_messages = warning;

-- These are not temporary objects, because a database may forbid those.
CREATE TABLE definitions_in_source (name text PRIMARY KEY);

-- Every function, view and trigger that could be Waybill's. `identity` also has a function's argument types.
CREATE VIEW definitions_in_catalog AS
SELECT 'FUNCTION ' || proname AS name, 'FUNCTION ' || oid::regprocedure AS identity, xmin::text AS written_by,
       coalesce(proacl, acldefault('f', proowner)) AS acl
FROM pg_proc
WHERE pronamespace = 'public'::regnamespace AND pg_get_userbyid(proowner) = current_user
UNION ALL
SELECT 'VIEW ' || relname, 'VIEW ' || oid::regclass, NULL, relacl
FROM pg_class
WHERE relnamespace = 'public'::regnamespace AND pg_get_userbyid(relowner) = current_user AND relkind = 'v'
UNION ALL
SELECT name, name, NULL, NULL
FROM pg_trigger, format('TRIGGER %s ON %s', tgname, tgrelid::regclass) AS name
WHERE NOT tgisinternal;

-- Renames a function or view, so that its successor can have its name. `after.sql` drops it.
CREATE PROCEDURE set_definition_aside(object text, old_identity text) LANGUAGE plpgsql AS $$
DECLARE
    new_name text := left(split_part(object, ' ', 2), 50) || ' (old)';
BEGIN
    EXECUTE format('ALTER %s RENAME TO %I', old_identity, new_name);
    UPDATE applied_definitions SET objects = objects || (split_part(object, ' ', 1) || ' ' || new_name);
END $$;

-- Creates an object, or replaces it in place, which keeps what the administrator has built on it and granted to their
-- own roles. It ends without a comment, and without grants to Waybill's roles: the source gives those next.
CREATE PROCEDURE apply_definition(object text, source text) LANGUAGE plpgsql AS $$
DECLARE
    earlier definitions_in_catalog[] := ARRAY(SELECT stored FROM definitions_in_catalog AS stored WHERE name = object);
    old_identity text;
    grantee text;
BEGIN
    IF cardinality(earlier) > 0 AND (SELECT object <> ALL (objects) FROM applied_definitions)
       -- The source names a function without its arguments, so no other role's function may share the name.
       OR EXISTS (
           SELECT FROM pg_proc
           WHERE proname = substring(object FROM '^FUNCTION (.*)')::name
             AND pronamespace = 'public'::regnamespace
             AND pg_get_userbyid(proowner) <> current_user
       )
    THEN
        RAISE 'Waybill needs the name of %, which it did not create; rename that', object;
    END IF;
    INSERT INTO definitions_in_source VALUES (object);

    IF source LIKE 'CREATE CONSTRAINT %' THEN
        EXECUTE 'DROP TRIGGER IF EXISTS' || substr(object, length('TRIGGER') + 1);
        EXECUTE source;
    ELSE
        BEGIN
            EXECUTE 'CREATE OR REPLACE' || substr(source, length('CREATE') + 1);
            -- Other argument types have made a second function of this name, and left the first untouched.
            FOR old_identity IN
                SELECT identity FROM unnest(earlier) JOIN definitions_in_catalog USING (name, identity, written_by)
            LOOP
                CALL set_definition_aside(object, old_identity);
            END LOOP;
        -- A function's result or the names of its parameters have changed, or a view's columns.
        EXCEPTION WHEN invalid_function_definition OR invalid_table_definition THEN
            FOR old_identity IN SELECT identity FROM unnest(earlier) LOOP
                CALL set_definition_aside(object, old_identity);
            END LOOP;
            EXECUTE source;
        END;
    END IF;

    EXECUTE format('COMMENT ON %s IS NULL', object);
    -- This includes PUBLIC, which PostgreSQL allows to call a new function.
    FOR grantee IN
        SELECT DISTINCT CASE item.grantee WHEN 0 THEN 'PUBLIC' ELSE item.grantee::regrole::text END
        FROM definitions_in_catalog, aclexplode(acl) AS item
        WHERE name = object
          AND (item.grantee = 0
               OR pg_get_userbyid(item.grantee) ~ '^waybill_(api|corrector|dispatcher|reader|reconciler|recovery|worker)$')
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s', regexp_replace(object, '^VIEW ', ''), grantee);
    END LOOP;
END $$;

