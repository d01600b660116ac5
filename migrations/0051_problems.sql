-- A file that is owed and was not delivered is a problem, which stays open until the file is delivered or a person dismisses it.

CREATE TABLE problems (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    tenant_id uuid NOT NULL,
    destination_id uuid NOT NULL,
    delivery_key text,
    due_at timestamptz,
    counts_from timestamptz,
    counts_until timestamptz,
    opened_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    raised_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    state text,
    job_id uuid,
    why text,
    incidents bigint[] NOT NULL DEFAULT '{}',
    closed_at timestamptz,
    closed_as text,
    dismissed_by text,
    dismissed_because text,
    CONSTRAINT ck_problems_subject CHECK (delivery_key IS NOT NULL OR num_nonnulls(due_at, counts_from, counts_until) = 3),
    CONSTRAINT ck_problems_closed CHECK ((closed_at IS NULL) = (closed_as IS NULL)),
    CONSTRAINT ck_problems_dismissed CHECK (
        num_nonnulls(dismissed_by, dismissed_because) = CASE WHEN closed_as = 'dismissed' THEN 2 ELSE 0 END)
);
COMMENT ON TABLE problems IS 'Deliveries with which something went wrong, and expected files that got no job. A row only says where to look: delivery_state says how the delivery stands now.';
COMMENT ON COLUMN problems.id IS 'The problem''s identity. A person dismisses a file that has no job by it.';
COMMENT ON COLUMN problems.tenant_id IS 'The tenant.';
COMMENT ON COLUMN problems.destination_id IS 'The destination when the problem was opened.';
COMMENT ON COLUMN problems.delivery_key IS 'The delivery. It is null while an expected file has no job.';
COMMENT ON COLUMN problems.due_at IS 'When an expected file was due.';
COMMENT ON COLUMN problems.counts_from IS 'A job that starts after this time counts as the expected file.';
COMMENT ON COLUMN problems.counts_until IS 'A job that starts after this time counts as the next expected file instead.';
COMMENT ON COLUMN problems.opened_at IS 'When something first went wrong.';
COMMENT ON COLUMN problems.raised_at IS 'When something last went wrong.';
COMMENT ON COLUMN problems.state IS 'The delivery''s state when the problem was last announced, or dismissed.';
COMMENT ON COLUMN problems.job_id IS 'The job that this state was about.';
COMMENT ON COLUMN problems.why IS 'The cause that was announced. It never holds a value of a row.';
COMMENT ON COLUMN problems.incidents IS 'The incidents that do not end before this problem does.';
COMMENT ON COLUMN problems.closed_at IS 'When it was closed; null while it is open.';
COMMENT ON COLUMN problems.closed_as IS 'delivered, nothing_to_send, canceled or dismissed.';
COMMENT ON COLUMN problems.dismissed_by IS 'The person who dismissed it.';
COMMENT ON COLUMN problems.dismissed_because IS 'That person''s reason.';
CREATE UNIQUE INDEX uq_problems_open ON problems (tenant_id, delivery_key) WHERE closed_at IS NULL;
CREATE INDEX ix_problems_key ON problems (tenant_id, delivery_key, opened_at);
CREATE INDEX ix_problems_missing ON problems (tenant_id, due_at) WHERE delivery_key IS NULL;
CREATE INDEX ix_problems_incidents ON problems USING gin (incidents);
GRANT SELECT ON problems TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE VIEW open_problems AS SELECT;

CREATE FUNCTION open_problem() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A deadline that passes does not bring back what a person has dismissed.
    IF NEW.type = 'job.deadline_missed'
       AND (SELECT state FROM delivery_state(NEW.tenant_id, NEW.detail ->> 'delivery_key')) IN ('dismissed', 'delivered') THEN
        RETURN NULL;
    END IF;
    -- The update locks the row, so that the problem is not closed for the state that the delivery had before.
    INSERT INTO problems (tenant_id, destination_id, delivery_key) VALUES (NEW.tenant_id, NEW.destination_id, NEW.detail ->> 'delivery_key')
    ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE SET raised_at = excluded.raised_at;
    RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION open_problem FROM PUBLIC;
CREATE TRIGGER open_problem AFTER INSERT ON events FOR EACH ROW
WHEN (NEW.type IN ('job.outcome_unknown', 'job.contradicted', 'job.deadline_missed')
      OR (NEW.type = 'job.ended' AND NEW.detail ->> 'status' IN ('Failed', 'Rejected')))
EXECUTE FUNCTION open_problem();

-- An upgrade opens what the console showed before, and the failures of the last week.
INSERT INTO problems (tenant_id, destination_id, delivery_key)
SELECT DISTINCT ON (job.tenant_id, job.delivery_key) job.tenant_id, job.destination_id, job.delivery_key
FROM export_jobs AS job
JOIN deliveries AS key USING (tenant_id, delivery_key)
WHERE job.purged_at IS NULL
  AND (job.status = 'OutcomeUnknown'
       OR (job.status IN ('Queued', 'Running', 'Delivering') AND key.deadline_missed)
       OR (job.status IN ('Failed', 'Rejected')
           AND greatest(job.created_at, job.woken_at, (SELECT max(recorded_at) FROM export_attempt_events
                                                       WHERE job_id = job.id AND kind <> 'DeliveryEvidence')) > now() - interval '7 days')
       OR job.id IN (SELECT job_id FROM events WHERE type = 'job.contradicted' AND recorded_at > now() - interval '30 days'));
