-- Every record of an answer is accounted for, the host judges the answers, and a changed reader reads them again.

CREATE TABLE pending_verdicts (job_id uuid PRIMARY KEY REFERENCES export_jobs);
COMMENT ON TABLE pending_verdicts IS 'The jobs whose answers have changed since their verdict. The transaction that adds a row normally also removes it.';
COMMENT ON COLUMN pending_verdicts.job_id IS 'The job.';

ALTER TABLE job_answers ADD COLUMN refusals bigint;
COMMENT ON TABLE job_answers IS 'The verdict on all answers that are matched to a job. record_verdict writes it.';
COMMENT ON COLUMN job_answers.refusals IS 'How many rows and groups the partner has named or counted as refused, even beyond the size of the file. It is null in a verdict from before 0.5.0.';

ALTER TABLE answer_rows ADD COLUMN is_warning boolean, ADD COLUMN row_key text[];
COMMENT ON COLUMN answer_rows.is_warning IS 'It accepts the row with a warning, which a refusal in the same part outweighs.';
COMMENT ON COLUMN answer_rows.row_key IS 'The key of a refused row that the partner names by a label. It is empty until a balance has found it, and is removed with the answer''s content.';

ALTER TABLE answer_parts DROP CONSTRAINT ck_answer_parts_why, ADD CONSTRAINT ck_answer_parts_why CHECK (why_untied IN (
    'fits_none', 'fits_several', 'names_nothing', 'repeated', 'other_rows', 'after_loss', 'other_amount', 'unproven_return', 'unclear', 'skipped'));
COMMENT ON COLUMN answer_parts.why_untied IS 'Why it is matched to no job.';

ALTER TYPE finding ADD ATTRIBUTE is_warning boolean, ADD ATTRIBUTE fitting_jobs uuid[], ADD ATTRIBUTE tied_by text, ADD ATTRIBUTE why_untied text;

ALTER TABLE answers ADD COLUMN rereads uuid REFERENCES answers;
CREATE UNIQUE INDEX uq_answers_rereads ON answers (rereads) WHERE rereads IS NOT NULL;
COMMENT ON COLUMN answers.rereads IS 'If set, this row only holds a second reading of that answer, and is deleted when the reading ends.';

CREATE TABLE answer_differences (
    answer_id uuid NOT NULL REFERENCES answers,
    id bigint GENERATED ALWAYS AS IDENTITY,
    job_id uuid REFERENCES export_jobs,
    words text[],
    change jsonb NOT NULL,
    found_at timestamptz NOT NULL DEFAULT statement_timestamp(),
    PRIMARY KEY (answer_id, id)
);
CREATE INDEX ix_answer_differences_job ON answer_differences (job_id, answer_id);
COMMENT ON TABLE answer_differences IS 'What a changed reader has read differently in a kept answer.';
COMMENT ON COLUMN answer_differences.answer_id IS 'The answer.';
COMMENT ON COLUMN answer_differences.id IS 'Orders the differences.';
COMMENT ON COLUMN answer_differences.job_id IS 'The job that it is about. It is null for a record that is matched to none.';
COMMENT ON COLUMN answer_differences.words IS 'What names the row. It is content, and is removed with the answer''s content.';
COMMENT ON COLUMN answer_differences.change IS 'The earlier and the later result.';
COMMENT ON COLUMN answer_differences.found_at IS 'When the second reading ended.';
GRANT SELECT ON answer_differences TO waybill_api;

CREATE TABLE manual_matches (
    answer_id uuid NOT NULL REFERENCES answers,
    identifier uuid NOT NULL,
    job_id uuid NOT NULL REFERENCES export_jobs,
    decided_by text NOT NULL,
    decided_because text NOT NULL,
    PRIMARY KEY (answer_id, identifier)
);
COMMENT ON TABLE manual_matches IS 'What people have matched in earlier readings of an answer. It outlasts a reading that misses the record, and is removed with the answer''s content.';
COMMENT ON COLUMN manual_matches.answer_id IS 'The answer.';
COMMENT ON COLUMN manual_matches.identifier IS 'The digest of what names the delivery or the row.';
COMMENT ON COLUMN manual_matches.job_id IS 'The job that the person chose.';
COMMENT ON COLUMN manual_matches.decided_by IS 'The person.';
COMMENT ON COLUMN manual_matches.decided_because IS 'That person''s reason.';
