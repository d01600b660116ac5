-- What an API says of a job: the fields of its replies, and its result.

CREATE TABLE reply_fields (
    job_id uuid NOT NULL REFERENCES export_jobs,
    name text NOT NULL,
    value text NOT NULL,
    id_at text,
    PRIMARY KEY (job_id, name)
);
CREATE UNIQUE INDEX uq_reply_fields_id ON reply_fields (value, name, id_at);
COMMENT ON TABLE reply_fields IS 'The values that an API has given for a job, such as its own id for the import.';
COMMENT ON COLUMN reply_fields.job_id IS 'The job.';
COMMENT ON COLUMN reply_fields.name IS 'The field''s name in the manifest.';
COMMENT ON COLUMN reply_fields.value IS 'What the API has said.';
COMMENT ON COLUMN reply_fields.id_at IS 'If the host asks by this field: the destination and its address, at which no other job may have this value.';
GRANT SELECT ON reply_fields TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE TABLE awaited_results (
    job_id uuid PRIMARY KEY REFERENCES export_jobs,
    destination_id uuid NOT NULL REFERENCES destinations,
    since timestamptz NOT NULL DEFAULT clock_timestamp(),
    next_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ix_awaited_results_due ON awaited_results (destination_id, next_at);
COMMENT ON TABLE awaited_results IS 'The jobs whose result has still to be fetched from an API.';
COMMENT ON COLUMN awaited_results.job_id IS 'The job.';
COMMENT ON COLUMN awaited_results.destination_id IS 'Its destination.';
COMMENT ON COLUMN awaited_results.since IS 'When the wait began. An unreadable answer from before then is fetched again.';
COMMENT ON COLUMN awaited_results.next_at IS 'The first round that begins after this time asks for the result.';

ALTER TABLE answers ADD COLUMN about_job uuid REFERENCES export_jobs, ADD COLUMN page_bytes bigint[];
CREATE INDEX ix_answers_about_job ON answers (about_job) WHERE about_job IS NOT NULL;
COMMENT ON COLUMN answers.about_job IS 'The job about which an API has given this answer. It can be tied to no other by itself.';
COMMENT ON COLUMN answers.page_bytes IS 'For an API''s answer: the length of each page, which follow each other in the content.';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (96, 83);
