-- Prints each error that plpgsql_check finds in a function's body. sqlx checks only the statements that call them.
BEGIN;
CREATE SCHEMA checker;
CREATE EXTENSION plpgsql_check SCHEMA checker;
SELECT DISTINCT format('%s, line %s: %s', proname, lineno, message)
FROM (SELECT * FROM pg_proc WHERE pronamespace = 'public'::regnamespace
                              AND prolang = (SELECT oid FROM pg_language WHERE lanname = 'plpgsql') OFFSET 0) AS own
LEFT JOIN pg_trigger ON tgfoid = own.oid,
     checker.plpgsql_check_function_tb(own.oid::regprocedure, coalesce(tgrelid, 0), fatal_errors => false,
                                       oldtable => tgoldtable, newtable => tgnewtable)
WHERE level = 'error';
SELECT format('%s: SECURITY DEFINER needs SET search_path', proname) FROM pg_proc
WHERE pronamespace = 'public'::regnamespace AND prosecdef AND coalesce(proconfig::text, '') NOT LIKE '%search_path=%';
-- PostgreSQL itself checks a body in plain SQL when it is defined.
SELECT pg_get_functiondef(oid) FROM pg_proc
WHERE pronamespace = 'public'::regnamespace AND prolang = (SELECT oid FROM pg_language WHERE lanname = 'sql') \gexec
ROLLBACK;
