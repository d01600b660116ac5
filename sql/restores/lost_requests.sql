-- Hosts also copy some entries of the audit to their journals. A recovery repeats none of those requests. It lists them, and disables
-- a destination where a forgotten decision was to keep something from leaving.

CREATE FUNCTION request_line_id(entry bigint, recorded timestamptz) RETURNS uuid LANGUAGE sql IMMUTABLE
    RETURN encode(int8send(entry) || timestamptz_send(recorded), 'hex')::uuid;
COMMENT ON FUNCTION request_line_id IS 'Names an entry of the audit in every journal. Its id alone is given out again after a restore.';

CREATE FUNCTION journal_requests(journal uuid, OUT last_id bigint, OUT requests jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT max(entry.id), coalesce(jsonb_agg(jsonb_build_object(
               'job', coalesce(job.id, line), 'attempt', line, 'part', 'request', 'at', recorded_at,
               'content', jsonb_build_object('entry', entry, 'destination', destination.id, 'key', job.delivery_key)) ORDER BY entry.id)
           FILTER (WHERE origin IS NOT NULL AND coalesce(outcome, '') NOT IN ('DryRun', 'LostInRestore') AND CASE
               WHEN action IN ('job.create', 'job.send_file') THEN job.id IS NOT NULL AND job.publish_intended_at IS NULL
               WHEN action = 'job.cancel' THEN coalesce(job.cancellation_request_id, job.stop_request_id) IS NOT NULL
               WHEN action = 'job.edit' THEN job.version > 1
               WHEN action IN ('row.skip', 'row.decide') THEN outcome IS NULL OR EXISTS (
                   SELECT FROM row_records AS known JOIN row_batches ON record_id = known.id
                   WHERE destination_id = destination.id AND kind = 'skip' AND built_at > recorded_at)
               WHEN action IN ('destination.pause', 'destination.retire') THEN NOT destination.enabled
               WHEN action = 'destination.enable' THEN destination.enabled
               ELSE action IN ('job.cancel_many', 'job.give_up', 'job.dismiss', 'job.correct', 'job.reconcile', 'row.release',
                               'destination.state_serial', 'schedule.skip_period', 'token.revoke') END), '[]')
    FROM (SELECT * FROM audit WHERE id > (SELECT audit_copied_to FROM journals WHERE id = journal) ORDER BY id LIMIT 5000) AS entry
    CROSS JOIN request_line_id(entry.id, recorded_at) AS line
    CROSS JOIN CAST(CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN target END AS uuid) AS subject
    LEFT JOIN export_jobs AS job ON job.id = subject
    LEFT JOIN LATERAL (SELECT id, enabled FROM destinations AS one
                       WHERE id = coalesce(job.destination_id, subject) OR (tenant_id, one.name) = (entry.tenant_id, target) LIMIT 1) AS destination ON true
    -- By then the entries before it have committed, and most requests have ended.
    WHERE recorded_at < statement_timestamp() - interval '1 second'
$$;
COMMENT ON FUNCTION journal_requests IS 'The next lines that a journal takes from the audit, and the last entry that was considered.';
REVOKE ALL ON FUNCTION journal_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION journal_requests TO waybill_worker;

CREATE FUNCTION note_copied_requests(journal uuid, last_id bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE journals SET audit_copied_to = least(last_id, (SELECT max(id) FROM audit)) WHERE id = journal
$$;
COMMENT ON FUNCTION note_copied_requests IS 'Records that a journal has what journal_requests gave it.';
REVOKE ALL ON FUNCTION note_copied_requests FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_copied_requests TO waybill_worker;

CREATE FUNCTION lost_requests() RETURNS TABLE (line uuid, entry audit, destination uuid, key text, holds_back boolean, is_returned boolean)
LANGUAGE sql STABLE AS $$
    WITH lost AS (
        SELECT line.attempt_id, job_id, is_returned, entry, action, (content ->> 'destination')::uuid AS destination, content ->> 'key' AS key, job.status
        FROM journal_lines AS line CROSS JOIN jsonb_populate_record(NULL::audit, content -> 'entry') AS entry
        LEFT JOIN export_jobs AS job ON job.id = job_id
        WHERE part = 'request' AND recorded_at > last_acceptance())
    SELECT attempt_id, entry, destination, key,
           action IN ('job.cancel', 'job.edit', 'row.skip', 'row.decide', 'destination.pause', 'destination.retire', 'destination.state_serial')
           OR (action = 'job.cancel_many' OR action = 'job.give_up' AND status IN ('Queued', 'Running')) IS TRUE
           OR (action IN ('job.give_up', 'job.correct') AND EXISTS (SELECT FROM row_records WHERE destination_id = destination AND send <> 'all')),
           is_returned
    FROM lost AS own
    WHERE CASE
        WHEN action IN ('job.create', 'job.send_file') THEN
            NOT EXISTS (SELECT FROM deliveries WHERE tenant_id = (entry).tenant_id AND delivery_key = key)
            AND job_id NOT IN (SELECT job_id FROM lost WHERE action = 'job.cancel')
        WHEN action IN ('job.cancel', 'job.edit') THEN status IN ('Queued', 'Running')
        WHEN action IN ('destination.pause', 'destination.retire', 'destination.enable') THEN
            (action = 'destination.retire' OR is_returned OR (SELECT enabled = (action = 'destination.pause') FROM destinations WHERE id = destination))
            AND NOT EXISTS (SELECT FROM lost WHERE destination = own.destination AND (entry).recorded_at > (own.entry).recorded_at
                                               AND action IN ('destination.pause', 'destination.enable'))
        WHEN action = 'destination.state_serial' THEN
            NOT EXISTS (SELECT FROM export_jobs WHERE destination_id = destination AND publish_intended_at > (entry).recorded_at)
        ELSE true END
    ORDER BY (entry).recorded_at
$$;
COMMENT ON FUNCTION lost_requests IS 'The requests of the lost time that still matter once the deliveries have returned. holds_back: without it, something could leave that should not.';
REVOKE ALL ON FUNCTION lost_requests FROM PUBLIC;

CREATE FUNCTION return_requests(person text) RETURNS jsonb LANGUAGE sql AS $$
    WITH lost AS (SELECT * FROM lost_requests()),
    noted AS (UPDATE journal_lines SET is_returned = true WHERE attempt_id IN (SELECT line FROM lost)),
    disabled AS (
        UPDATE destinations AS one SET enabled = false
        WHERE enabled AND EXISTS (
            SELECT FROM lost WHERE holds_back AND NOT is_returned AND CASE (entry).action
                WHEN 'job.cancel_many' THEN coalesce(destination = one.id, (entry).tenant_id = one.tenant_id)
                    AND EXISTS (SELECT FROM export_jobs WHERE destination_id = one.id AND status IN ('Queued', 'Running'))
                ELSE destination = one.id END)
        RETURNING id, tenant_id, name),
    recorded AS (
        INSERT INTO audit (tenant_id, actor, action, target, detail, recorded_at, origin, outcome)
        SELECT (entry).tenant_id, (entry).actor, (entry).action,
               CASE WHEN (entry).action IN ('job.create', 'job.send_file') THEN key ELSE (entry).target END,
               (entry).detail, (entry).recorded_at, (entry).origin, 'LostInRestore'
        FROM lost WHERE NOT is_returned
        UNION ALL
        SELECT tenant_id, person, 'disable_destination', id::text,
               '{"reason": "a restore has lost a decision about it; the audit has that with the outcome LostInRestore"}', clock_timestamp(), NULL, NULL
        FROM disabled)
    SELECT jsonb_build_object(
        'disabled', ARRAY(SELECT name FROM disabled ORDER BY name),
        'lost_requests', ARRAY(SELECT jsonb_build_object(
            'at', (entry).recorded_at, 'by', (entry).actor, 'action', (entry).action, 'outcome', (entry).outcome, 'reason', (entry).detail -> 'reason',
            'about', coalesce(nullif(concat_ws(' at ', key, (SELECT name FROM destinations WHERE id = destination)), ''), (entry).target)) FROM lost))
$$;
COMMENT ON FUNCTION return_requests IS 'Lists the lost requests, notes them in the audit, and disables the destinations at which one of them held something back.';
REVOKE ALL ON FUNCTION return_requests FROM PUBLIC;
