-- Tokens, the audit of requests, and what hosts say about themselves.

ALTER TABLE api_tokens
    ALTER COLUMN roles SET DEFAULT '{}',
    ADD COLUMN grants jsonb NOT NULL DEFAULT '[]',
    ADD COLUMN kind text NOT NULL DEFAULT 'token' CHECK (kind IN ('token', 'session', 'link'));
COMMENT ON COLUMN api_tokens.grants IS 'Its roles, each for one tenant or, where that is null, for all.';
COMMENT ON COLUMN api_tokens.kind IS 'token: made by an admin; session: made by a sign-in; link: can be exchanged for a session, once.';
COMMENT ON COLUMN api_tokens.tenant_id IS 'Not used: a token may have several tenants, in grants.';
COMMENT ON COLUMN api_tokens.roles IS 'Not used; see grants.';
GRANT INSERT (grants, kind) ON api_tokens TO waybill_api;

ALTER TABLE audit
    ADD COLUMN origin text DEFAULT 'not recorded',
    ADD COLUMN outcome text DEFAULT 'Done',
    ADD COLUMN request_id text;
ALTER TABLE audit ALTER COLUMN origin DROP DEFAULT, ALTER COLUMN outcome DROP DEFAULT;
COMMENT ON COLUMN audit.origin IS 'From where the request came. Null in the rows that a transition writes about itself, beside the row of its request.';
COMMENT ON COLUMN audit.outcome IS 'Done, or the code of the answer. A request is recorded before its work, so null means that it is under way or was interrupted.';
COMMENT ON COLUMN audit.request_id IS 'The id under which the log has the request.';
GRANT INSERT (tenant_id, actor, action, target, detail, origin, outcome, request_id), SELECT ON audit TO waybill_worker;
GRANT INSERT (origin, outcome, request_id) ON audit TO waybill_api, waybill_corrector;

GRANT INSERT (answered_at, answer), DELETE ON idempotency_keys TO waybill_api;
CREATE INDEX ix_idempotency_keys_started ON idempotency_keys (started_at);

-- Asking for a look decides nothing, so it does not need the corrector's login.
GRANT INSERT (job_id, attempt_id, purpose, next_at, until), UPDATE (purpose, next_at, until, ended_at) ON looks TO waybill_api;

ALTER TABLE export_jobs ADD COLUMN trace_parent text;
COMMENT ON COLUMN export_jobs.trace_parent IS 'The W3C trace context of the request that created the job; its attempts continue that trace.';
GRANT INSERT (trace_parent) ON export_jobs TO waybill_api;

ALTER TABLE hosts ADD COLUMN report jsonb NOT NULL DEFAULT '{}';
COMMENT ON COLUMN hosts.report IS 'What only the host can know: its clock, disk, broker, outbox settings and certificates.';
COMMENT ON COLUMN hosts.roles IS 'What the process does: api, worker, upkeep.';
COMMENT ON COLUMN hosts.serves IS 'The ids of the destinations that it serves.';
GRANT INSERT (report), UPDATE (report), DELETE ON hosts TO waybill_api, waybill_worker, waybill_recovery;

-- Unlogged, because an answer may have rows of a tenant, which must not reach the log's archive.
CREATE UNLOGGED TABLE worker_requests (
    id         uuid PRIMARY KEY,
    request    jsonb NOT NULL,
    subject    text,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    taken      boolean NOT NULL DEFAULT false,
    answer     jsonb
);
COMMENT ON TABLE worker_requests IS 'Requests to the API that need a bundle or a partner''s secrets, on their way to a worker and back. A row is deleted when its answer is read.';
COMMENT ON COLUMN worker_requests.id IS 'Chosen by the host that asks.';
COMMENT ON COLUMN worker_requests.request IS 'The operation, its input and its caller.';
COMMENT ON COLUMN worker_requests.subject IS 'The name or id of the destination; a worker that serves it comes first.';
COMMENT ON COLUMN worker_requests.created_at IS 'When it was asked.';
COMMENT ON COLUMN worker_requests.taken IS 'A worker has begun.';
COMMENT ON COLUMN worker_requests.answer IS 'The worker''s answer or refusal.';
GRANT SELECT, DELETE ON worker_requests TO waybill_api, waybill_worker;
GRANT INSERT (id, request, subject) ON worker_requests TO waybill_api;
GRANT UPDATE (taken, answer) ON worker_requests TO waybill_worker;
