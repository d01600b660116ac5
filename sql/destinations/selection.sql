-- A request about one tenant or destination must not read all the others.

-- PostgreSQL inlines this, and runs only one of the branches. A single condition that allows for a null could use no
-- index.
CREATE FUNCTION destinations_among(tenants uuid[], wanted uuid[]) RETURNS SETOF destinations LANGUAGE sql STABLE AS $$
    SELECT * FROM public.destinations WHERE id = ANY (wanted) AND coalesce(tenant_id = ANY (tenants), true)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenant_id = ANY (tenants)
    UNION ALL
    SELECT * FROM public.destinations WHERE wanted IS NULL AND tenants IS NULL
$$;
COMMENT ON FUNCTION destinations_among IS 'The wanted destinations of these tenants. A null array stands for all.';
GRANT EXECUTE ON FUNCTION destinations_among TO PUBLIC;
