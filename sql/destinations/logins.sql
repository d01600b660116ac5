-- Hosts try a doubtful login one at a time, so that they do not lock the account at the partner.

-- The function is volatile, so each statement after the lock sees what the lock's last holder committed.
CREATE FUNCTION acquire_login_lock(destination uuid, who uuid, presented bytea, seconds float8,
                                OUT admitted boolean, OUT refused jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal stands while its destination needs attention. Whoever was refused needs a few seconds to record that.
    SELECT login.refusal
    INTO refused
    FROM destinations AS member
    JOIN logins AS login ON login.destination_id = member.id
    WHERE lower(member.endpoint) = account
      AND login.refusal IS NOT NULL
      AND (member.id = destination OR login.credentials = presented)
      AND (member.attention_since IS NOT NULL OR login.refused_at > clock_timestamp() - interval '15 seconds')
    ORDER BY member.id = destination DESC LIMIT 1;
    admitted := refused IS NULL AND NOT EXISTS (
        SELECT FROM destinations AS member
        JOIN logins AS login ON login.destination_id = member.id
        WHERE lower(member.endpoint) = account AND login.holder <> who AND login.expires_at > clock_timestamp());
    IF admitted THEN
        INSERT INTO logins (destination_id, holder, expires_at)
        VALUES (destination, who, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (destination_id) DO UPDATE SET holder = who, expires_at = excluded.expires_at;
    ELSIF refused IS NOT NULL THEN
        INSERT INTO logins (destination_id, cause) VALUES (destination, account || encode(presented, 'hex'))
        ON CONFLICT (destination_id) DO UPDATE SET cause = coalesce(logins.cause, excluded.cause);
    END IF;
END $$;
COMMENT ON FUNCTION acquire_login_lock IS
    'Takes or renews the turn to log in. If the login is known to be refused, it answers with that refusal instead.';
GRANT EXECUTE ON FUNCTION acquire_login_lock TO waybill_recovery, waybill_worker;

CREATE FUNCTION release_login_lock(destination uuid, who uuid, presented bytea, refused jsonb, is_unreadable boolean)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- With this lock, nobody sees the turn free without also seeing the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = refused,
        cause = CASE
            WHEN refused IS NULL AND NOT is_unreadable THEN cause
            ELSE (SELECT lower(endpoint) FROM destinations WHERE id = destination) || encode(presented, 'hex')
        END,
        credentials = CASE WHEN refused IS NOT NULL THEN presented END,
        refused_at = CASE WHEN refused IS NOT NULL THEN clock_timestamp() END
    WHERE destination_id = destination AND holder = who;
END $$;
COMMENT ON FUNCTION release_login_lock IS
    'Gives the turn back, and records it if the server refused the login or the credential could not be read.';
GRANT EXECUTE ON FUNCTION release_login_lock TO waybill_recovery, waybill_worker;

CREATE FUNCTION clear_refused_login() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The refusal is over for all who share the login, or it would stop this destination again. The others may belong
    -- to another tenant, so they still wait to be resumed.
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL
    WHERE OLD.attention_since IS NOT NULL
      AND refusal IS NOT NULL
      AND cause = (SELECT cause FROM logins WHERE destination_id = NEW.id);
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL, cause = NULL
    WHERE destination_id = NEW.id AND (refusal IS NOT NULL OR cause IS NOT NULL);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION clear_refused_login IS
    'Allows a new login when a person resumes the destination, or when another of our sessions turns out to have '
    'caused the refusal.';

CREATE TRIGGER forget_refused_login AFTER UPDATE OF attention_since, one_session_until ON destinations
FOR EACH ROW WHEN (NEW.attention_since IS NULL) EXECUTE FUNCTION clear_refused_login();

CREATE FUNCTION destinations_with_same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
COMMENT ON FUNCTION destinations_with_same_refusal IS
    'The destinations that wait for the same refused or unreadable credential as this one, which is among them.';
GRANT EXECUTE ON FUNCTION destinations_with_same_refusal TO waybill_api;
