-- PostgreSQL 15.20 refuses to add a column with a default to a table whose row type is in a function's parsed body. The
-- next migration adds such a column, and replaces this function. Until then, its body is kept as text.

DO $do$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'destination_versions'::regclass AND attname = 'typed_parameters') THEN
        CREATE OR REPLACE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql AS $$
            INSERT INTO public.destination_versions (destination_id, digest, revision, query_digest, parameters, description)
            SELECT destination_id, digest, revision, query_digest, parameters, description
            FROM jsonb_populate_record(NULL::public.destination_versions, version) ON CONFLICT DO NOTHING;
            SELECT * FROM public.destination_versions
            WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest'
        $$;
    END IF;
END $do$;
