-- An approval by a second person needs a name that is proven, and that is not another spelling of an author's name.

ALTER TABLE api_tokens ADD COLUMN proves_name boolean NOT NULL DEFAULT true;
COMMENT ON COLUMN api_tokens.proves_name IS 'False for a sign-in link whose name somebody merely typed, and for the session that it starts.';
UPDATE api_tokens SET proves_name = false WHERE kind <> 'token';
GRANT INSERT (proves_name) ON api_tokens TO waybill_api;

DROP FUNCTION IF EXISTS use_token;
