-- Selects destinations by tenant or id, so that a request about one of them does not have to read all the others.

-- PostgreSQL inlines this function, and runs only the branch that applies. A single condition of the form "is null or
-- matches" could not use an index.
CREATE FUNCTION destinations_among(tenants uuid[], wanted uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (wanted) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenants IS NULL
$$;
COMMENT ON FUNCTION destinations_among IS
    'Returns the destinations whose id is in wanted and whose tenant is in tenants. A null array does not filter.';
GRANT EXECUTE ON FUNCTION destinations_among TO PUBLIC;
