-- What a build has noticed about its source stays visible until a later build no longer notices it.

CREATE FUNCTION note_sources(destination uuid, notes jsonb) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DELETE FROM source_notes WHERE destination_id = destination AND NOT notes ? kind;
    INSERT INTO source_notes SELECT destination, key, value FROM jsonb_each_text(notes)
    ON CONFLICT (destination_id, kind) DO UPDATE SET note = excluded.note;
$$;
COMMENT ON FUNCTION note_sources IS 'Replaces the notes about a destination''s sources.';
REVOKE ALL ON FUNCTION note_sources FROM PUBLIC;
GRANT EXECUTE ON FUNCTION note_sources TO waybill_worker;
