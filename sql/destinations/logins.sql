-- Logins to a partner's server. Repeated failed logins can lock our account there, so all hosts together try one login
-- at a time for each endpoint, and do not try a refused credential again.

-- The function is volatile, so each statement after the advisory lock sees what its previous holder committed.
CREATE FUNCTION acquire_login_lock(
    destination uuid, of_holder uuid, credential_digest bytea, seconds float8, OUT admitted boolean, OUT refused jsonb
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    account text := (SELECT lower(endpoint) FROM destinations WHERE id = destination);
BEGIN
    -- The second argument of hashtextextended is a seed that separates the kinds of advisory lock. With an endpoint, 2
    -- is the lock for logins, and 1 the lock for limits (sql/jobs/limits.sql).
    PERFORM pg_advisory_xact_lock(hashtextextended(account, 2));
    -- A refusal applies for as long as its destination needs attention. It also applies for the first 15 seconds,
    -- because the host that was refused needs a moment to mark the destination.
    SELECT login.refusal
    INTO refused
    FROM destinations AS sibling
    JOIN logins AS login ON login.destination_id = sibling.id
    WHERE lower(sibling.endpoint) = account
      AND login.refusal IS NOT NULL
      AND (sibling.id = destination OR login.credentials = credential_digest)
      AND (sibling.attention_since IS NOT NULL OR login.refused_at > clock_timestamp() - interval '15 seconds')
    ORDER BY sibling.id = destination DESC LIMIT 1;
    admitted := refused IS NULL AND NOT EXISTS (
        SELECT FROM destinations AS sibling
        JOIN logins AS login ON login.destination_id = sibling.id
        WHERE lower(sibling.endpoint) = account AND login.holder <> of_holder AND login.expires_at > clock_timestamp());
    IF admitted THEN
        INSERT INTO logins (destination_id, holder, expires_at)
        VALUES (destination, of_holder, clock_timestamp() + make_interval(secs => seconds))
        ON CONFLICT (destination_id) DO UPDATE SET holder = of_holder, expires_at = excluded.expires_at;
    ELSIF refused IS NOT NULL THEN
        -- The refusal stops this destination too, so record the cause by which it will be resumed with the others.
        INSERT INTO logins (destination_id, cause) VALUES (destination, account || encode(credential_digest, 'hex'))
        ON CONFLICT (destination_id) DO UPDATE SET cause = coalesce(logins.cause, excluded.cause);
    END IF;
END $$;
COMMENT ON FUNCTION acquire_login_lock IS
    'Acquires or renews the login lock of the destination''s endpoint for of_holder, for this many seconds. '
    'credential_digest identifies the credential. admitted is false if another holder has the lock. It is also false '
    'if the server is known to have refused this destination or credential, and refused then has the stored error.';
GRANT EXECUTE ON FUNCTION acquire_login_lock TO waybill_recovery, waybill_worker;

CREATE FUNCTION release_login_lock(
    destination uuid, of_holder uuid, credential_digest bytea, login_error jsonb, is_unreadable boolean
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The advisory lock ensures that a host which finds the login lock free also sees the refusal.
    PERFORM pg_advisory_xact_lock(hashtextextended(lower(endpoint), 2)) FROM destinations WHERE id = destination;
    UPDATE logins
    SET holder = NULL, expires_at = NULL, refusal = login_error,
        cause = CASE
            WHEN login_error IS NULL AND NOT is_unreadable THEN cause
            ELSE (SELECT lower(endpoint) FROM destinations WHERE id = destination) || encode(credential_digest, 'hex')
        END,
        credentials = CASE WHEN login_error IS NOT NULL THEN credential_digest END,
        refused_at = CASE WHEN login_error IS NOT NULL THEN clock_timestamp() END
    WHERE destination_id = destination AND holder = of_holder;
END $$;
COMMENT ON FUNCTION release_login_lock IS
    'Releases the login lock of of_holder, and records the result of the login. login_error is the server''s refusal, '
    'or null if there was none. is_unreadable says that the host could not read the credential. In either case, the '
    'credential is recorded as the cause that stops the destination.';
GRANT EXECUTE ON FUNCTION release_login_lock TO waybill_recovery, waybill_worker;

CREATE FUNCTION clear_refused_login() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- Clear the refusal for all destinations that share the credential, or their copy of it would stop this destination
    -- again. They may belong to another tenant, so each of them still has to be resumed.
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL
    WHERE OLD.attention_since IS NOT NULL
      AND refusal IS NOT NULL
      AND cause = (SELECT cause FROM logins WHERE destination_id = NEW.id);
    UPDATE logins SET credentials = NULL, refusal = NULL, refused_at = NULL, cause = NULL
    WHERE destination_id = NEW.id AND (refusal IS NOT NULL OR cause IS NOT NULL);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION clear_refused_login IS
    'Clears a recorded refusal, so that hosts try to log in again. It runs when a person resumes the destination, or '
    'when it turns out that the server refused the login only because we had another session open.';

CREATE TRIGGER forget_refused_login AFTER UPDATE OF attention_since, one_session_until ON destinations
FOR EACH ROW WHEN (NEW.attention_since IS NULL) EXECUTE FUNCTION clear_refused_login();

CREATE FUNCTION destinations_with_same_refusal(destination uuid) RETURNS TABLE (other uuid, is_at_source boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    -- sources.sql writes the causes that begin with 'source '.
    SELECT id, cause LIKE 'source %' FROM logins JOIN destinations ON id = destination_id
    WHERE attention_since IS NOT NULL AND cause = (SELECT cause FROM logins WHERE destination_id = destination)
$$;
COMMENT ON FUNCTION destinations_with_same_refusal IS
    'Returns the destinations that are stopped by the same refused or unreadable credential as this one, including '
    'this one. is_at_source is true if the credential is for a source database, and not for the partner''s server.';
GRANT EXECUTE ON FUNCTION destinations_with_same_refusal TO waybill_api;
