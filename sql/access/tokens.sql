-- Identifies who makes a request, and records the request's outcome in the audit.
--
-- The last two functions compare people's names. Where an approval must come from a second person, they keep one person
-- from passing for two by spelling their name differently.

CREATE FUNCTION use_token(token_digest bytea)
RETURNS TABLE (id uuid, name text, grants jsonb, valid boolean, proves_name boolean, provider text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    token api_tokens;
BEGIN
    -- A sign-in link can only be exchanged for a session, and does not authorize a request itself.
    SELECT * INTO token FROM api_tokens WHERE sha256 = token_digest AND kind <> 'link';
    IF NOT FOUND THEN
        RETURN;
    END IF;
    id := token.id;
    name := token.name;
    grants := token.grants;
    proves_name := token.proves_name;
    provider := token.provider;
    valid := token.revoked_at IS NULL AND coalesce(token.expires_at > clock_timestamp(), true);
    IF valid AND coalesce(token.last_used_at < clock_timestamp() - interval '1 minute', true) THEN
        UPDATE api_tokens SET last_used_at = clock_timestamp() WHERE sha256 = token_digest;
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION use_token IS
    'Looks up a token or session by its digest, and records its use at most once a minute. `valid` is false if it has '
    'expired or was revoked, and `proves_name` is false if someone merely typed the name. Hosts without the API also '
    'need this function, to guard their metrics. `grants` has the token''s roles, each for one tenant or all. '
    '`provider` is the OpenID Connect issuer that confirmed a session, if one did.';
GRANT EXECUTE ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

CREATE FUNCTION issuers_of(token api_tokens) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN coalesce(token.issuers, ARRAY[token.created_by]);
COMMENT ON FUNCTION issuers_of IS
    'Returns everyone who may have seen this token when it was issued: its issuer, and the issuers of any token with '
    'which it was obtained.';
GRANT EXECUTE ON FUNCTION issuers_of TO PUBLIC;

CREATE FUNCTION finish_audit(entry bigint, result text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A request is recorded before its work begins. Only the entries of requests have an `origin`.
    UPDATE audit SET outcome = result WHERE id = entry AND origin IS NOT NULL AND outcome IS NULL;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION finish_audit IS
    'Adds the outcome to a request''s audit entry, and returns false if it already has one or there is no such entry. '
    'No database role can change an entry in any other way.';
GRANT EXECUTE ON FUNCTION finish_audit TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION normalize_person_name(spelling text, OUT person text, OUT domain text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- NFKC unifies variants of a character, such as full-width letters. PostgreSQL offers it only for UTF-8.
    IF getdatabaseencoding() = 'UTF8' THEN
        spelling := normalize(spelling, NFKC);
    END IF;
    -- Of "Ada Byron <ada@example.com>", only the address is used.
    spelling := lower(coalesce(substring(spelling FROM '<([^<>]+@[^<>]+)>'), spelling));
    domain := nullif(trim(split_part(spelling, '@', 2)), '');
    person := regexp_replace(split_part(spelling, '@', 1), '^.*\\|(?<=.)\+.*$|[[:space:]._-]', '', 'g');
END $$;
COMMENT ON FUNCTION normalize_person_name IS
    'Normalizes a person''s name or mail address for comparison. `person` is the name in lower case, without spaces, '
    'dots, hyphens, underscores, a leading DOMAIN\ and a +tag. `domain` is the mail domain, if there is one.';
GRANT EXECUTE ON FUNCTION normalize_person_name TO PUBLIC;

CREATE FUNCTION is_same_person(one text, other text) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT first.person = second.person AND coalesce(first.domain = second.domain, true)
        FROM normalize_person_name(one) AS first, normalize_person_name(other) AS second);
COMMENT ON FUNCTION is_same_person IS
    'True if two names are spellings of the same one, such as Ada.Byron and ada_byron@example.com. Mail domains are '
    'compared only if both names have one.';
GRANT EXECUTE ON FUNCTION is_same_person TO PUBLIC;
