-- A host can require signed bundles, and that people sign in with the company's account.

ALTER TABLE destination_versions ADD COLUMN signed_by text[], ADD COLUMN signed_at timestamptz,
    ADD COLUMN signed_list text;
COMMENT ON COLUMN destination_versions.signed_by IS
    'Who has signed the newest bundle that had this version. Null unless a host that requires signatures has put it in force.';
COMMENT ON COLUMN destination_versions.signed_at IS
    'When that bundle''s list of files was created. Hosts refuse an older bundle of the same partner.';
COMMENT ON COLUMN destination_versions.signed_list IS 'The digest of that list, which tells apart two lists of the same time.';

ALTER TABLE api_tokens ADD COLUMN provider text;
COMMENT ON COLUMN api_tokens.provider IS 'The issuer of OpenID Connect that confirmed this session, if one did.';
GRANT INSERT (provider) ON api_tokens TO waybill_api;

-- Its result gets a column.
DROP FUNCTION IF EXISTS use_token;
