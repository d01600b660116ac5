-- The parameters without which a destination's file cannot be built, so that such a job is refused when it is created.

ALTER TABLE destination_versions
    ADD COLUMN required_parameters text[],
    ADD COLUMN typed_parameters text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN destination_versions.required_parameters IS 'The parameters that every job without a finished file needs. Null if the builder may supply parameters itself.';
COMMENT ON COLUMN destination_versions.typed_parameters IS 'The required parameters that cannot be empty, because the query casts them to a type such as date.';

CREATE OR REPLACE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO destination_versions (destination_id, digest, revision, query_digest, parameters, description,
                                      required_parameters, typed_parameters)
    SELECT destination_id, digest, revision, query_digest, parameters, description, required_parameters, typed_parameters
    FROM jsonb_populate_record(NULL::destination_versions, version) ON CONFLICT DO NOTHING;
    SELECT * FROM destination_versions
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest';
END;
