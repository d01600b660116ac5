-- Each host keeps a journal of its publishes outside the database. After a restore, it hands in what the database has forgotten.

CREATE TABLE journals (
    id               uuid PRIMARY KEY,
    place            text NOT NULL,
    seen_at          timestamptz NOT NULL,
    handed_in_under  text,
    handed_in_up_to  text,
    has_gap          boolean NOT NULL DEFAULT false,
    audit_copied_to  bigint NOT NULL
);
COMMENT ON TABLE journals IS 'The journals of the hosts that deliver. After a restore, this list says which of them must be read.';
COMMENT ON COLUMN journals.id IS 'A data directory that was emptied has a journal with another id.';
COMMENT ON COLUMN journals.place IS 'The machine and the data directory.';
COMMENT ON COLUMN journals.seen_at IS 'When its host last ran, to within ten seconds.';
COMMENT ON COLUMN journals.handed_in_under IS 'The database_history in which it was last read to its end.';
COMMENT ON COLUMN journals.handed_in_up_to IS 'Where it ended then.';
COMMENT ON COLUMN journals.has_gap IS 'It lacks a part that may be newer than the backup.';
COMMENT ON COLUMN journals.audit_copied_to IS 'The last entry of the audit that was considered for it.';

CREATE TABLE journal_lines (
    attempt_id    uuid NOT NULL,
    part          text NOT NULL,
    job_id        uuid NOT NULL,
    journal_id    uuid NOT NULL,
    fenced_at     timestamptz,
    content       jsonb NOT NULL,
    handed_in_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    is_returned   boolean NOT NULL DEFAULT false,
    lacks_rows    boolean NOT NULL DEFAULT false,
    PRIMARY KEY (attempt_id, part)
);
COMMENT ON TABLE journal_lines IS 'What the journals have about publishes that the database has forgotten. No login reads it, because it has the secrets of records of rows.';
COMMENT ON COLUMN journal_lines.attempt_id IS 'The attempt that was cleared to publish. A request has an id of its own here.';
COMMENT ON COLUMN journal_lines.part IS 'publish, outcome, request, or a name that journal_row_parts has given.';
COMMENT ON COLUMN journal_lines.job_id IS 'Its job, which the database may have forgotten too.';
COMMENT ON COLUMN journal_lines.journal_id IS 'The journal that has the line.';
COMMENT ON COLUMN journal_lines.fenced_at IS 'For a publish: when it was cleared.';
COMMENT ON COLUMN journal_lines.content IS 'What the database gave the host to write down.';
COMMENT ON COLUMN journal_lines.handed_in_at IS 'A line is removed 30 days later, unless a recovery has removed it.';
COMMENT ON COLUMN journal_lines.is_returned IS 'The delivery is on record again, or the request is in the audit.';
COMMENT ON COLUMN journal_lines.lacks_rows IS 'For a returned publish: the record of rows is still not what it was then.';

CREATE TABLE recovered_losses (
    loss_id         bigint PRIMARY KEY REFERENCES accepted_losses,
    awaits_answers  uuid[] NOT NULL,
    is_in_doubt     boolean NOT NULL
);
COMMENT ON TABLE recovered_losses IS 'The accepted losses whose publishes have all returned from the journals.';
COMMENT ON COLUMN recovered_losses.loss_id IS 'The acceptance.';
COMMENT ON COLUMN recovered_losses.awaits_answers IS 'The destinations whose records of rows go on once their answers are read, if each answer fits a delivery.';
COMMENT ON COLUMN recovered_losses.is_in_doubt IS 'Some record of rows has needed a person all the same.';

CREATE INDEX ix_idempotency_keys_job ON idempotency_keys ((answer ->> 'job'));
CREATE INDEX ix_row_batches_skips ON row_batches (record_id, built_at) WHERE kind = 'skip';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (94, 83);
