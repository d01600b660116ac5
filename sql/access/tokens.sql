-- Each request is made in a proven name, and its outcome is recorded once.

CREATE FUNCTION use_token(digest bytea)
RETURNS TABLE (id uuid, name text, grants jsonb, valid boolean, proves_name boolean, provider text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    token api_tokens;
BEGIN
    SELECT * INTO token FROM api_tokens WHERE sha256 = digest AND kind <> 'link';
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
        UPDATE api_tokens SET last_used_at = clock_timestamp() WHERE sha256 = digest;
    END IF;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION use_token IS
    'Says whose token this is, and notes its use once a minute. Hosts without the API need it to guard their metrics.';
GRANT EXECUTE ON FUNCTION use_token TO waybill_api, waybill_recovery, waybill_worker;

CREATE FUNCTION issuers_of(token api_tokens) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN coalesce(token.issuers, ARRAY[token.created_by]);
COMMENT ON FUNCTION issuers_of IS
    'Everyone who may have seen this token, or one with which it was obtained, when it was issued.';
GRANT EXECUTE ON FUNCTION issuers_of TO PUBLIC;

CREATE FUNCTION finish_audit(entry bigint, result text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE audit SET outcome = result WHERE id = entry AND origin IS NOT NULL AND outcome IS NULL;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION finish_audit IS
    'Adds the outcome to a request''s entry, once. No login can change an entry otherwise.';
GRANT EXECUTE ON FUNCTION finish_audit TO waybill_api, waybill_corrector, waybill_worker;

CREATE FUNCTION plain_name(spelt text, OUT person text, OUT domain text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF getdatabaseencoding() = 'UTF8' THEN
        spelt := normalize(spelt, NFKC);
    END IF;
    spelt := lower(coalesce(substring(spelt FROM '<([^<>]+@[^<>]+)>'), spelt));
    domain := nullif(trim(split_part(spelt, '@', 2)), '');
    person := regexp_replace(split_part(spelt, '@', 1), '^.*\\|(?<=.)\+.*$|[[:space:]._-]', '', 'g');
END $$;
COMMENT ON FUNCTION plain_name IS
    'A person''s name without case, blanks, dots, hyphens, underscores, a leading DOMAIN\ and a +tag, and its mail '
    'domain.';
GRANT EXECUTE ON FUNCTION plain_name TO PUBLIC;

CREATE FUNCTION is_same_person(one text, other text) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT first.person = second.person AND coalesce(first.domain = second.domain, true)
        FROM plain_name(one) AS first, plain_name(other) AS second);
COMMENT ON FUNCTION is_same_person IS 'True of two spellings of one name, such as Ada.Byron and ada_byron@example.com.';
GRANT EXECUTE ON FUNCTION is_same_person TO PUBLIC;
