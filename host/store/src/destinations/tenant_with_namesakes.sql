-- store::tenant_with_namesakes
-- Returns the tenant $1 and all tenants that share a name with it. Comparing the lowest and highest tenant id is a
-- cheap way to return nothing if there is only one tenant.
WITH own AS (
    SELECT DISTINCT tenant_id, tenant_name FROM destinations
    WHERE tenant_id = $1
      AND (SELECT tenant_id FROM destinations ORDER BY tenant_id LIMIT 1) <> (SELECT tenant_id FROM destinations ORDER BY tenant_id DESC LIMIT 1))
SELECT tenant_id AS "id!", array_remove(array_agg(tenant_name ORDER BY tenant_name), NULL) AS "names!"
FROM (TABLE own
      UNION
      SELECT namesake.* FROM own, LATERAL (
          SELECT tenant_id, tenant_name FROM destinations WHERE lower(tenant_name) = lower(own.tenant_name) OFFSET 0) AS namesake) AS named
GROUP BY tenant_id ORDER BY tenant_id
