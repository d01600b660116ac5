-- What hosts record about whole bundles: the newest signed copy of each, and the copies that they refuse.

CREATE FUNCTION record_signed_bundles(partners text[], dates timestamptz[], lists text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO signed_bundles AS known (partner, signed_at, list)
    SELECT * FROM unnest(partners, dates, lists) ORDER BY 1
    ON CONFLICT (partner) DO UPDATE SET signed_at = excluded.signed_at, list = excluded.list
    WHERE known.signed_at < excluded.signed_at
$$;
COMMENT ON FUNCTION record_signed_bundles IS
    'Records signed copies that a host has accepted whole, unless one with the same date or a later one is known.';
GRANT EXECUTE ON FUNCTION record_signed_bundles TO waybill_worker;

CREATE FUNCTION audit_refused_bundles(this_host text, bundles text[], reasons text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    -- The entries have no tenant, because a reason can quote the settings of any tenant in the bundle.
    INSERT INTO audit (actor, action, target, detail, origin, outcome)
    SELECT 'host ' || this_host, 'bundle.refuse', bundle, jsonb_build_object('reason', reason),
           format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Refused'
    FROM unnest(bundles, reasons) AS refusal (bundle, reason)
$$;
COMMENT ON FUNCTION audit_refused_bundles IS
    'Writes an audit entry for each bundle that a host has refused or has stopped serving.';
GRANT EXECUTE ON FUNCTION audit_refused_bundles TO waybill_recovery, waybill_worker;
