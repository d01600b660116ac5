-- An event commits with the change that it reports.

CREATE FUNCTION announce(what text, tenant uuid, destination uuid, job uuid, about jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    event bigint;
BEGIN
    INSERT INTO events (type, tenant_id, destination_id, job_id, detail)
    VALUES (what, tenant, destination, job, about) RETURNING id INTO event;
    PERFORM add_to_channel(event, kind || ':' || name) FROM webhooks WHERE what = ANY (types) AND coalesce(tenant_id, tenant) = tenant;
END $$;
COMMENT ON FUNCTION announce IS 'Writes an event, and an outbox row for each webhook that gets it.';
REVOKE ALL ON FUNCTION announce FROM PUBLIC;

CREATE FUNCTION announce_state(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce(
        CASE WHEN job.status IN ('Queued', 'Running', 'Delivering') THEN 'job.' || lower(job.status)
             WHEN job.status = 'OutcomeUnknown' THEN 'job.outcome_unknown'
             ELSE 'job.ended' END,
        job.tenant_id, job.destination_id, job.id,
        jsonb_strip_nulls(jsonb_build_object(
            'status', job.status, 'failure_reason', job.failure_reason, 'delivery_key', job.delivery_key,
            'member_of', job.member_of, 'piece_of', job.piece_of, 'resends', job.resends,
            'awaits_standing_order', CASE WHEN job.status = 'Failed' THEN awaits_standing_order(job) END)));
END $$;
COMMENT ON FUNCTION announce_state IS 'Writes the event for the state that a job has.';
REVOKE ALL ON FUNCTION announce_state FROM PUBLIC;

CREATE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_job IS 'Announces a new job.';

CREATE TRIGGER announce_insert AFTER INSERT ON export_jobs FOR EACH ROW EXECUTE FUNCTION announce_job();

CREATE FUNCTION announce_attention() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('destination.needs_attention', NEW.tenant_id, NEW.id, NULL, jsonb_build_object('why', NEW.attention_why));
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_attention IS 'Announces that a destination waits for a person.';

CREATE TRIGGER announce_update AFTER UPDATE OF attention_since ON destinations
    FOR EACH ROW WHEN (OLD.attention_since IS NULL AND NEW.attention_since IS NOT NULL) EXECUTE FUNCTION announce_attention();

CREATE FUNCTION announce_contradiction(job uuid, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce('job.contradicted', tenant_id, destination_id, id,
                     jsonb_build_object('status', status, 'delivery_key', delivery_key, 'why', why))
    FROM export_jobs WHERE id = job AND NOT was_misread(job, why);
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION announce_contradiction IS 'Announces that evidence speaks against a recorded outcome.';
REVOKE ALL ON FUNCTION announce_contradiction FROM PUBLIC;
GRANT EXECUTE ON FUNCTION announce_contradiction TO waybill_reconciler;

CREATE FUNCTION announce_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_wait_for_approval(NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_replacement IS 'Announces a replacement whose kept file must be approved again.';

CREATE TRIGGER announce_replacement AFTER INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION announce_replacement();

CREATE FUNCTION announce_wait_for_approval(named uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM announce('job.awaits_approval', job.tenant_id, job.destination_id, job.id,
                     jsonb_build_object('status', 'Queued', 'delivery_key', job.delivery_key))
    FROM export_jobs AS job JOIN kept_files AS kept ON kept.job_id = job.id WHERE job.id = named AND awaits_approval(kept);
END $$;
COMMENT ON FUNCTION announce_wait_for_approval IS 'Announces a job if its file needs an approval.';
REVOKE ALL ON FUNCTION announce_wait_for_approval FROM PUBLIC;

CREATE VIEW event_data AS
SELECT event.id, event.position, event.tenant_id, event.type, event.recorded_at,
       event.detail || jsonb_build_object(
           'tenant', event.tenant_id, 'destination', event.destination_id, 'job', event.job_id,
           'destination_name', (SELECT name FROM destinations WHERE id = event.destination_id),
           'file', (SELECT expected_file_name FROM export_jobs WHERE id = event.job_id)) AS data
FROM events AS event;
COMMENT ON VIEW event_data IS 'The events as their readers get them, with the names that destination and file have now.';
GRANT SELECT ON event_data TO waybill_api, waybill_dispatcher, waybill_reader;
