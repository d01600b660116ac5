-- store::enable_destination
-- $1 tenant, $2 destination, $3 person, $4 reason. It matches only if the contract is still $5, and the latest server
-- check is still $6. The nil id means that there has never been a check. Returns whether the destination was enabled
-- before.
WITH found AS (
    SELECT id, tenant_id, enabled
    FROM destinations
    WHERE tenant_id = $1 AND id = $2 AND contract = $5
      AND ($6 = (SELECT latest.id FROM server_checks AS latest
                 WHERE latest.destination_id = $2
                   AND latest.checked = destinations.digests ->> 'checked'
                   AND latest.finished_at IS NOT NULL
                 ORDER BY latest.finished_at DESC LIMIT 1)
           OR $6 = '00000000-0000-0000-0000-000000000000'
              AND NOT EXISTS (SELECT FROM server_checks WHERE destination_id = $2))
    FOR NO KEY UPDATE),
enabled AS (
    UPDATE destinations AS destination SET enabled = true FROM found WHERE destination.id = found.id),
recorded AS (
    INSERT INTO audit (tenant_id, actor, action, target, detail)
    SELECT tenant_id, $3, 'enable_destination', id::text,
           jsonb_build_object('reason', $4::text, 'was_enabled', enabled, 'check', $6::uuid)
    FROM found)
SELECT enabled FROM found
