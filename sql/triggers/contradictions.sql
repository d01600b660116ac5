-- Updates the ledger when evidence contradicts a job's recorded outcome.
--
-- If the file of a failed job turns out to be at the partner, its rows must count as sent again at once. Otherwise
-- another file could send them a second time.

CREATE FUNCTION review_rows_after_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
COMMENT ON FUNCTION review_rows_after_contradiction IS
    'Recomputes which rows count as sent, for the delivery that a job.contradicted event is about.';

CREATE TRIGGER review_contradicted AFTER INSERT ON events
FOR EACH ROW WHEN (NEW.type = 'job.contradicted')
EXECUTE FUNCTION review_rows_after_contradiction();
