-- store::list_tenants
SELECT tenant_id AS "id!", array_remove(array_agg(tenant_name ORDER BY tenant_name), NULL) AS "names!"
FROM (SELECT DISTINCT tenant_id, tenant_name FROM destinations_among($1, NULL)) AS named
GROUP BY tenant_id ORDER BY tenant_id
