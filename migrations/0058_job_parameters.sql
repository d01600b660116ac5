-- The parameters without which a destination's file cannot be built, so that such a job is refused when it is created.

ALTER TABLE destination_versions
    ADD COLUMN required_parameters text[],
    ADD COLUMN typed_parameters text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN destination_versions.required_parameters IS 'The parameters that every job without a finished file needs. Null if the builder may supply parameters itself.';
COMMENT ON COLUMN destination_versions.typed_parameters IS 'The required parameters that cannot be empty, because the query casts them to a type such as date.';
