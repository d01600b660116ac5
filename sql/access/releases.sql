-- During an upgrade, hosts of the last release are told nothing that they cannot read.

CREATE FUNCTION caller_is_0_3_0() RETURNS boolean LANGUAGE sql STABLE
    RETURN current_setting('waybill.release', true) IS NULL
           AND session_user ~ '^waybill_(api|corrector|dispatcher|reader|reconciler|recovery|worker)$';
COMMENT ON FUNCTION caller_is_0_3_0 IS 'True for a session of Waybill 0.3.0 or earlier. Later releases say which they are.';
