-- The environment that a database belongs to, such as production or staging (`database_environment`).
--
-- A database that is in use keeps its environment. A restored copy, which is in recovery mode, can be given another
-- one. Its destinations are then disabled, so that the copy sends nothing to the partners of the original database.

CREATE FUNCTION set_environment(new_environment text, OUT environment text, OUT disabled integer)
LANGUAGE plpgsql SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    former database_environment;
    original text;
BEGIN
    -- Hosts hold this lock while they write destinations.
    PERFORM pg_advisory_xact_lock(hashtextextended('destinations', 0));
    SELECT * INTO former FROM database_environment;
    environment := former.name;
    disabled := 0;
    -- A destination that was written since the environment was last set shows that the database is in use.
    IF former.name = new_environment
       OR (NOT installation_in_recovery_mode() AND EXISTS (SELECT FROM destinations WHERE updated_at > former.named_at))
    THEN
        RETURN;
    END IF;
    -- A database whose environment was never set counts as production.
    original := coalesce(former.name, 'production');
    IF installation_in_recovery_mode() AND original <> new_environment THEN
        -- The id is appended to each name, which frees the name for a destination of the new environment even if the
        -- copied destination still has open jobs. replace() keeps a copy of a copy from getting the id twice.
        WITH changed AS (
            UPDATE destinations
            SET enabled = false, name = format('%s (%s)', replace(name, format(' (%s)', id), ''), id)
            RETURNING id, tenant_id
        )
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        SELECT tenant_id, session_user, 'disable_destination', id::text,
               jsonb_build_object('reason', format('it came with a copy of the %s database', original))
        FROM changed;
        GET DIAGNOSTICS disabled = ROW_COUNT;
    END IF;
    INSERT INTO database_environment (name) VALUES (new_environment)
    ON CONFLICT (only_row) DO UPDATE SET name = excluded.name, named_at = excluded.named_at;
    INSERT INTO audit (actor, action, target, detail, origin, outcome)
    VALUES (
        session_user, 'database.environment', new_environment,
        jsonb_build_object('reason', 'it was ' || coalesce(former.name, 'not named')),
        format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done'
    );
    environment := new_environment;
END $$;
COMMENT ON FUNCTION set_environment IS
    'Sets the database''s environment to new_environment. It changes nothing if a destination was written since the '
    'environment was last set, unless the database is in recovery mode. Returns the environment that the database has '
    'afterwards, and the number of copied destinations that were disabled.';
