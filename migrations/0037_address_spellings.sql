-- An IPv6 address is recorded in one spelling now. Names that were held under another stay held.

ALTER TABLE final_names DISABLE TRIGGER USER;
DO $$
DECLARE
    old text;
    parts text[];
    new text;
BEGIN
    FOR old IN SELECT DISTINCT endpoint FROM final_name_uses LOOP
        parts := regexp_match(old, '^(.*@|)([0-9a-f]*:[0-9a-f:]*:[0-9a-f.]*)(:[0-9]+)$');
        CONTINUE WHEN parts IS NULL;
        new := parts[1] || regexp_replace(host(parts[2]::inet), '^::ffff:(?=[0-9]+\.)', '') || parts[3];
        UPDATE final_name_uses SET endpoint = new WHERE endpoint = old AND new <> old;
        UPDATE final_names AS own SET endpoint = new
        WHERE endpoint = old
          AND NOT EXISTS (SELECT FROM final_names WHERE (endpoint, directory, folded_name) = (new, own.directory, own.folded_name));
    END LOOP;
END $$;
ALTER TABLE final_names ENABLE TRIGGER USER;
