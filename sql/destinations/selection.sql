-- Selects destinations by tenant or id, so that a request about one of them does not have to read all the others.

-- PostgreSQL inlines this function, and runs only the branch that applies. A single condition of the form "is null or
-- matches" could not use an index.
CREATE FUNCTION destinations_among(tenants uuid[], ids uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (ids) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE ids IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE ids IS NULL AND tenants IS NULL
$$;
COMMENT ON FUNCTION destinations_among IS
    'Returns the destinations whose id is in ids and whose tenant is in tenants. A null array does not filter.';
GRANT EXECUTE ON FUNCTION destinations_among TO PUBLIC;
