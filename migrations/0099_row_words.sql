-- A partner can name a row by a label that the builder has given it, and can return it long after its delivery.

CREATE TABLE row_labels (
    batch_id bigint NOT NULL,
    file bigint NOT NULL,
    label uuid NOT NULL,
    position integer NOT NULL,
    member integer NOT NULL,
    PRIMARY KEY (label, file, batch_id, position, member)
);
CREATE INDEX ix_row_labels_row ON row_labels (batch_id, position);
COMMENT ON TABLE row_labels IS 'What the partner quotes in place of a row''s key, such as a trace number or a line. It goes with the row''s entry.';
COMMENT ON COLUMN row_labels.batch_id IS 'The batch.';
COMMENT ON COLUMN row_labels.file IS 'The first eight bytes of the SHA-256 of the file in which the row has this label.';
COMMENT ON COLUMN row_labels.label IS 'The digest of the label, with the secret of the record.';
COMMENT ON COLUMN row_labels.position IS 'The row''s position in the batch.';
COMMENT ON COLUMN row_labels.member IS 'Tells the files within an archive apart.';
GRANT INSERT ON row_labels TO waybill_worker;

ALTER TABLE row_batches ADD COLUMN has_returns boolean NOT NULL DEFAULT false;
CREATE INDEX ix_row_batches_returns ON row_batches (record_id) WHERE has_returns;
COMMENT ON COLUMN row_batches.has_returns IS 'A reader of returns has found one of its rows.';

ALTER TABLE answer_parts ADD COLUMN refused_at timestamptz, ADD COLUMN returned_at timestamptz;
COMMENT ON COLUMN answer_parts.refused_at IS 'Since when it refuses rows of its job. It is null if that began before 0.4.0.';
COMMENT ON COLUMN answer_parts.returned_at IS 'Since when its refusals count for its job as returns. It is null for any other part.';
COMMENT ON COLUMN answer_parts.tied_by IS 'key, name, stem, serial, reference, rows, labels, request or person.';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (99, 83);
