-- The audit is read newest first, by time, by person and by action. Only the entries of requests are listed.

CREATE INDEX ix_audit_time ON audit (recorded_at, id) WHERE origin IS NOT NULL;
-- A name can be longer than an index allows.
CREATE INDEX ix_audit_actor ON audit ("left"(actor, 200), recorded_at, id) WHERE origin IS NOT NULL;
CREATE INDEX ix_audit_action ON audit (action, recorded_at, id) WHERE origin IS NOT NULL;
