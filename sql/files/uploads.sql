-- Guards and describes stored content, such as uploaded and kept files. Content can be removed later, so a new delivery
-- checks that its content still exists.

CREATE FUNCTION guard_upload() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM uploads WHERE id = NEW.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the uploaded file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_upload IS
    'Refuses a new delivery whose uploaded file is incomplete or was removed. The row lock keeps the file from being '
    'removed until the delivery commits.';

CREATE TRIGGER guard_upload BEFORE INSERT ON deliveries
FOR EACH ROW WHEN (NEW.upload_id IS NOT NULL)
EXECUTE FUNCTION guard_upload();

CREATE FUNCTION describe_upload(upload uuid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
        FROM public.uploads AS one
        WHERE id = upload
    );
END $$;
COMMENT ON FUNCTION describe_upload IS 'Returns as JSON what a host needs in order to read stored content.';
GRANT EXECUTE ON FUNCTION describe_upload TO PUBLIC;
