-- Writes an event when a job is created, and another if it is a replacement that needs an approval.
--
-- To announce something is to write its event (sql/events/announcements.sql).

CREATE FUNCTION announce_job() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_state(NEW);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_job IS 'Announces a new job.';

CREATE TRIGGER announce_insert AFTER INSERT ON export_jobs FOR EACH ROW EXECUTE FUNCTION announce_job();

CREATE FUNCTION announce_replacement() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM announce_wait_for_approval(NEW.id);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION announce_replacement IS 'Announces a replacement whose kept file must be approved again.';

CREATE TRIGGER announce_replacement AFTER INSERT ON export_jobs FOR EACH ROW
    WHEN (NEW.replaces_job_id IS NOT NULL) EXECUTE FUNCTION announce_replacement();
