-- The figures behind the metrics and `waybill doctor`.

CREATE FUNCTION installation_health() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    moment timestamptz := clock_timestamp();
BEGIN
    RETURN jsonb_build_object(
        'held', installation_is_held(),
        'unsafe_settings', ARRAY(SELECT name FROM unnest('{fsync,full_page_writes,autovacuum}'::text[]) AS name
                                 WHERE NOT current_setting(name)::boolean),
        'expiring_tokens', ARRAY(SELECT name FROM api_tokens
                                 WHERE kind = 'token' AND revoked_at IS NULL AND last_used_at IS NOT NULL
                                   AND expires_at BETWEEN moment AND moment + interval '14 days'),
        'destinations', ARRAY(
            SELECT to_jsonb(jobs) || jsonb_build_object(
                       'id', id, 'name', name, 'tenant', coalesce(tenant_name, tenant_id::text), 'enabled', enabled,
                       'needs_attention', attention_since IS NOT NULL, 'paused', pause_failures > 0,
                       'has_windows', rules @? '$.window[0]')
            FROM destinations, LATERAL (
                SELECT count(*) FILTER (WHERE status = 'Queued') AS queued,
                       count(*) FILTER (WHERE status = 'Running') AS running,
                       count(*) FILTER (WHERE status = 'Delivering') AS delivering,
                       count(*) FILTER (WHERE status = 'OutcomeUnknown') AS unknown,
                       count(*) FILTER (WHERE status = 'Queued' AND sweep_count >= 3) AS swept_often,
                       greatest(0, extract(epoch FROM moment - min(greatest(created_at, not_before))
                                                               FILTER (WHERE status = 'Queued')))::integer AS oldest_queued_seconds
                FROM export_jobs
                WHERE destination_id = destinations.id AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')) AS jobs
            ORDER BY name),
        'channels', ARRAY(
            SELECT to_jsonb(live) || jsonb_build_object(
                       'name', known.name,
                       'dead', (SELECT count(*) FROM outbox_claims WHERE channel = known.name AND dead_lettered_at IS NOT NULL),
                       'reclaimed', (SELECT count(*) FROM outbox_claims
                                     WHERE channel = known.name AND claims - failures > 1 AND ready_at > moment - interval '1 hour'))
            FROM (SELECT 'broker' AS name UNION ALL SELECT 'webhook:' || name FROM webhooks WHERE types <> '{}') AS known, LATERAL (
                SELECT count(*) FILTER (WHERE ready_at <= moment) AS ready,
                       count(*) FILTER (WHERE failures > 0) AS retrying,
                       count(*) FILTER (WHERE expires_at < moment) AS expired,
                       greatest(0, extract(epoch FROM moment - min(ready_at)))::integer AS oldest_ready_seconds
                FROM outbox_claims WHERE channel = known.name AND finished_at IS NULL AND dead_lettered_at IS NULL) AS live));
END $$;
COMMENT ON FUNCTION installation_health IS 'Counts of what is under way or stuck. It reads nothing that has ended well.';
REVOKE EXECUTE ON FUNCTION installation_health FROM PUBLIC;
GRANT EXECUTE ON FUNCTION installation_health TO waybill_api, waybill_worker, waybill_recovery, waybill_reader;
