-- One login at a time goes to an account, whichever host makes it, and a password that was refused is not tried again.

CREATE TABLE logins (
    destination_id uuid PRIMARY KEY,
    holder         uuid,
    expires_at     timestamptz,
    credentials    bytea,
    refusal        jsonb,
    refused_at     timestamptz,
    CONSTRAINT fk_logins_destination FOREIGN KEY (destination_id) REFERENCES destinations (id),
    CONSTRAINT ck_logins_turn CHECK ((holder IS NULL) = (expires_at IS NULL)),
    CONSTRAINT ck_logins_refusal CHECK (num_nonnulls(credentials, refusal, refused_at) IN (0, 3))
);
COMMENT ON TABLE logins IS 'The login that is under way for an SFTP destination, and its latest refusal. Only the functions below use this table.';
COMMENT ON COLUMN logins.destination_id IS 'The destination. Destinations with the same endpoint take turns with each other.';
COMMENT ON COLUMN logins.holder IS 'The login that has the turn. It is null while nobody logs in.';
COMMENT ON COLUMN logins.expires_at IS 'The holder renews this time, so the turn of a host that died becomes free.';
COMMENT ON COLUMN logins.credentials IS 'A digest of the user and of where the refused secret is kept. It says nothing about the secret itself.';
COMMENT ON COLUMN logins.refusal IS 'The error of the latest login, if the server refused it.';
COMMENT ON COLUMN logins.refused_at IS 'When the server refused that login.';
