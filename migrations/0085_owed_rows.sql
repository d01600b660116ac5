-- The record of rows also knows what is owed, and what it rests on.

ALTER TABLE row_records
    ADD COLUMN receiver text,
    ADD COLUMN sources text[] NOT NULL DEFAULT '{}',
    ADD COLUMN key_type text,
    ADD COLUMN question text,
    ADD COLUMN question_about text,
    ADD COLUMN former_query text,
    ADD COLUMN purged_until timestamptz,
    ADD COLUMN scopes_past_purge bytea[] NOT NULL DEFAULT '{}',
    ADD COLUMN checked_since timestamptz NOT NULL DEFAULT '-infinity',
    ADD COLUMN restored_after bigint;
COMMENT ON COLUMN row_records.receiver IS 'The address at which its rows have arrived. Null until a host has reported one.';
COMMENT ON COLUMN row_records.sources IS 'The databases that are known to hold its rows.';
COMMENT ON COLUMN row_records.key_type IS 'The types of the key''s columns, as far as they decide how a key is spelt.';
COMMENT ON COLUMN row_records.question IS 'What a person must answer before jobs go on: other_source, other_key_type, purged or takeover.';
COMMENT ON COLUMN row_records.question_about IS 'The new source, the new type, the digest of the new scope, or the id of the earlier destination.';
COMMENT ON COLUMN row_records.former_query IS 'For a record that a person''s answer has set aside: the name of its query.';
COMMENT ON COLUMN row_records.purged_until IS 'A purge has forgotten rows that were found up to this time.';
COMMENT ON COLUMN row_records.scopes_past_purge IS 'The scopes that a person has allowed to begin in 1970 after a purge.';
COMMENT ON COLUMN row_records.checked_since IS 'A balance that reaches further back may meet rows that a restore or a new key has forgotten.';
COMMENT ON COLUMN row_records.restored_after IS 'The last batch before the latest restore was confirmed.';

ALTER TABLE row_batches
    ADD COLUMN counts_debts boolean NOT NULL DEFAULT false,
    ADD COLUMN has_debts boolean NOT NULL DEFAULT false,
    ADD COLUMN holds_returned boolean NOT NULL DEFAULT false,
    ADD COLUMN is_whole boolean NOT NULL DEFAULT false,
    ADD COLUMN period_end timestamptz,
    ADD COLUMN source_time timestamptz,
    ADD COLUMN horizon timestamptz,
    ADD COLUMN max_rows integer,
    ADD COLUMN rows_left integer NOT NULL DEFAULT 0,
    ADD COLUMN rows_dropped integer NOT NULL DEFAULT 0,
    ADD COLUMN rows_seen integer NOT NULL DEFAULT 0,
    ADD COLUMN rows_gone integer NOT NULL DEFAULT 0,
    DROP CONSTRAINT ck_row_batches_kind,
    ADD CONSTRAINT ck_row_batches_kind CHECK (CASE kind
        WHEN 'file' THEN num_nonnulls(job_id, attempt_id) = 2 AND num_nonnulls(decided_by, reason) = 0
        WHEN 'balance' THEN num_nonnulls(job_id, attempt_id, decided_by, reason) = 0
        ELSE kind IN ('skip', 'release') AND num_nonnulls(job_id, attempt_id) = 0 AND num_nonnulls(decided_by, reason) = 2 END);
COMMENT ON COLUMN row_batches.counts_debts IS 'Its returned rows become debts. False under send = "all", and for what had ended before debts were stored.';
COMMENT ON COLUMN row_batches.has_debts IS 'A debt may name it as its batch.';
COMMENT ON COLUMN row_batches.holds_returned IS 'A person has said that its rows must not go into another file.';
COMMENT ON COLUMN row_batches.is_whole IS 'It was offered every row that was due.';
COMMENT ON COLUMN row_batches.period_end IS 'The value of :period_end, if the query uses it.';
COMMENT ON COLUMN row_batches.source_time IS 'The source had all changes up to this time.';
COMMENT ON COLUMN row_batches.horizon IS 'For a balance: how far it moved :delivered_until back.';
COMMENT ON COLUMN row_batches.max_rows IS 'It takes at most this many rows.';
COMMENT ON COLUMN row_batches.rows_left IS 'The due rows that it left owed: those past max_rows, and bad or held ones.';
COMMENT ON COLUMN row_batches.rows_dropped IS 'How many fewer rows the builder reported than it got. It is 0 again once a person has dealt with them.';
COMMENT ON COLUMN row_batches.rows_seen IS 'While its file waits: how many of its rows the latest build has been offered.';
COMMENT ON COLUMN row_batches.rows_gone IS 'While its file waits: how many of its rows the latest whole build was not offered.';
COMMENT ON COLUMN row_batches.kind IS 'file, skip, release or balance.';
CREATE INDEX ix_row_batches_debts ON row_batches (record_id) WHERE has_debts;
CREATE INDEX ix_row_batches_order ON row_batches (record_id, id);

CREATE TABLE row_debts (
    key uuid PRIMARY KEY,
    batch_id bigint NOT NULL,
    owed_by int8multirange NOT NULL,
    digest bigint,
    why text NOT NULL,
    seen_by bigint NOT NULL,
    is_surplus boolean NOT NULL DEFAULT false,
    is_missing boolean NOT NULL DEFAULT false,
    carried_by bigint,
    position integer,
    needs_person boolean NOT NULL GENERATED ALWAYS AS (carried_by IS NULL AND (is_missing OR why <> 'due')) STORED,
    words text[],
    cause text,
    CONSTRAINT ck_row_debts_why CHECK (why IN ('due', 'bad', 'held', 'late', 'unsure'))
);
COMMENT ON TABLE row_debts IS 'The rows that were found and have neither arrived nor been written off, apart from those that are still in their first file.';
COMMENT ON COLUMN row_debts.key IS 'The digest of the row''s key.';
COMMENT ON COLUMN row_debts.batch_id IS 'The batch that found the row first. The query reaches back as far as it did for that batch.';
COMMENT ON COLUMN row_debts.owed_by IS 'The batches that owe the row. A range may also span batches of other records, which mean nothing here.';
COMMENT ON COLUMN row_debts.digest IS 'The digest of the row''s newest values.';
COMMENT ON COLUMN row_debts.why IS 'due: it goes into the next file. bad: the builder fails on it. held: a person holds it. late: only a balance finds it. unsure: it is late, and may have left.';
COMMENT ON COLUMN row_debts.seen_by IS 'The latest batch that was offered the row.';
COMMENT ON COLUMN row_debts.is_surplus IS 'Its batch left it for a later file, so a decision about the file of that batch is not about this row.';
COMMENT ON COLUMN row_debts.is_missing IS 'A later build should have been offered the row, and was not.';
COMMENT ON COLUMN row_debts.carried_by IS 'The batch that has the row now. The debt ends when that has arrived.';
COMMENT ON COLUMN row_debts.position IS 'The row''s position in that batch.';
COMMENT ON COLUMN row_debts.needs_person IS 'The row does not leave by itself.';
COMMENT ON COLUMN row_debts.words IS 'The values of the key, for a bad row and for one that a balance has found.';
COMMENT ON COLUMN row_debts.cause IS 'For a bad row: the builder''s message, which may quote values.';
CREATE INDEX ix_row_debts_batch ON row_debts (batch_id, needs_person, upper(owed_by));
CREATE INDEX ix_row_debts_carrier ON row_debts (carried_by) WHERE carried_by IS NOT NULL;

CREATE TABLE row_amounts (
    batch_id bigint NOT NULL,
    position integer NOT NULL,
    key uuid NOT NULL,
    amount numeric NOT NULL,
    currency text NOT NULL,
    PRIMARY KEY (batch_id, position)
);
COMMENT ON TABLE row_amounts IS 'The amount of each row that a file has taken, if the query names one. It goes with the row''s entry.';
COMMENT ON COLUMN row_amounts.batch_id IS 'The batch.';
COMMENT ON COLUMN row_amounts.position IS 'The row''s position in it.';
COMMENT ON COLUMN row_amounts.key IS 'The digest of the row''s key.';
COMMENT ON COLUMN row_amounts.amount IS 'The value of the column that the query names as its amount.';
COMMENT ON COLUMN row_amounts.currency IS 'Its currency. It is empty if the query names none.';
GRANT INSERT ON row_amounts TO waybill_worker;

CREATE TABLE row_balances (
    destination_id uuid PRIMARY KEY REFERENCES destinations,
    due_at timestamptz NOT NULL,
    query_digest text,
    ended_at timestamptz,
    sentence text,
    has_failed boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE row_balances IS 'The last balance of each destination.';
COMMENT ON COLUMN row_balances.destination_id IS 'The destination.';
COMMENT ON COLUMN row_balances.due_at IS 'When a host runs the next balance, if the rules ask for one.';
COMMENT ON COLUMN row_balances.query_digest IS 'The queries that were balanced last.';
COMMENT ON COLUMN row_balances.ended_at IS 'When the last balance ended.';
COMMENT ON COLUMN row_balances.sentence IS 'What it found. It has no key of a row.';
COMMENT ON COLUMN row_balances.has_failed IS 'It could not read the source to the end.';

CREATE TABLE source_notes (
    destination_id uuid NOT NULL REFERENCES destinations,
    kind text NOT NULL,
    note text NOT NULL,
    PRIMARY KEY (destination_id, kind)
);
COMMENT ON TABLE source_notes IS 'What the latest build of a destination noticed about its queries and their databases.';
COMMENT ON COLUMN source_notes.destination_id IS 'The destination.';
COMMENT ON COLUMN source_notes.kind IS 'The name of the doctor''s check.';
COMMENT ON COLUMN source_notes.note IS 'What the build noticed, in sentences.';

ALTER TABLE destination_versions
    ADD COLUMN receiver text;
COMMENT ON COLUMN destination_versions.receiver IS 'The account and folder to which it delivers. Null if only hosts of 0.3.0 have served it.';

-- What a person has closed stays closed.
UPDATE row_batches AS batch SET counts_debts = true
FROM export_jobs AS job
WHERE job.id = batch.job_id AND batch.send <> 'all' AND NOT isempty(batch.held)
  AND (job.status = 'Completed' OR (delivery_state(job.tenant_id, job.delivery_key)).state NOT IN ('dismissed', 'canceled', 'nothing_to_send'));

UPDATE row_records AS known
SET purged_until = (SELECT max(began_at) FROM row_batches AS batch
                    WHERE record_id = known.id AND kind <> 'release' AND rows_taken > 0 AND NOT isempty(held)
                      AND NOT EXISTS (SELECT FROM row_entries WHERE batch_id = batch.id)),
    checked_since = CASE WHEN EXISTS (SELECT FROM accepted_losses) OR EXISTS (
                             SELECT FROM export_jobs WHERE destination_id = known.destination_id AND delivery_authorized_at
                                 < (SELECT coalesce(min(began_at), 'infinity') FROM row_batches WHERE record_id = known.id))
                         THEN 'infinity' ELSE checked_since END;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (85, 83);
