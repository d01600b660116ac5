-- Evidence against a job's outcome has its rows reviewed.

CREATE FUNCTION review_rows_after_contradiction() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM reopen_rows(NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key');
    RETURN NULL;
END $$;
COMMENT ON FUNCTION review_rows_after_contradiction IS
    'Reviews the rows of a delivery against whose outcome evidence speaks.';

CREATE TRIGGER review_contradicted AFTER INSERT ON events
FOR EACH ROW WHEN (NEW.type = 'job.contradicted')
EXECUTE FUNCTION review_rows_after_contradiction();
