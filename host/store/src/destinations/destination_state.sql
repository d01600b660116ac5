-- store::destination_state
SELECT destination.id AS "id!",
       destination.tenant_id AS "tenant_id!",
       destination.name AS "name!",
       destination.partner AS "partner!",
       destination.revision AS "revision!",
       destination.digests AS "digests!",
       destination.enabled AS "enabled!",
       destination.attention_since,
       destination.attention_why,
       destination.pause_failures AS "pause_failures!",
       coalesce(extract(epoch FROM clock_timestamp() - destination.unreachable_since), 0)::float8 AS "paused_since!",
       coalesce(extract(epoch FROM destination.unreachable_until - clock_timestamp()), 0)::float8 AS "paused_left!",
       probing.id AS "probing?"
FROM destinations_among($1, $2) AS destination
-- The job that probes an unreachable destination keeps that role until `probe_until`, and afterwards while it runs with
-- an unexpired lease.
LEFT JOIN export_jobs AS probing
    ON probing.id = destination.probe_job_id
   AND (destination.probe_until > clock_timestamp()
        OR (probing.status = 'Running' AND probing.lease_expires_at > clock_timestamp()))
ORDER BY destination.partner, destination.name
