-- People call a tenant by a name. Only its id decides anything.
ALTER TABLE destinations ADD COLUMN tenant_name text;
COMMENT ON COLUMN destinations.tenant_name IS 'What people type in place of tenant_id, from destinations.toml. A name that two tenants have selects neither.';
GRANT INSERT (tenant_name), UPDATE (tenant_name) ON destinations TO waybill_worker;
