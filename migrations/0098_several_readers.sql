-- A partner can have several readers, silence can mean acceptance, and an answer can have notices.

CREATE TABLE answer_readers (
    destination_id uuid NOT NULL REFERENCES destinations,
    key text NOT NULL,
    former_keys text[] NOT NULL DEFAULT '{}',
    added_at timestamptz,
    silent_for tstzmultirange NOT NULL DEFAULT '{}',
    PRIMARY KEY (destination_id, key)
);
COMMENT ON TABLE answer_readers IS 'What is known of a reader beyond its rules. A reader without a row has the defaults.';
COMMENT ON COLUMN answer_readers.destination_id IS 'The destination.';
COMMENT ON COLUMN answer_readers.key IS 'The reader''s component and the pattern of its names, as reader_key joins them.';
COMMENT ON COLUMN answer_readers.former_keys IS 'The keys that it had before its component or its pattern was changed.';
COMMENT ON COLUMN answer_readers.added_at IS 'When it joined other readers. No answer of its kind is awaited for an earlier file.';
COMMENT ON COLUMN answer_readers.silent_for IS 'For a file that left at one of these times, every answer was fetched and understood after its period had ended.';
GRANT SELECT ON answer_readers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery, waybill_worker;

CREATE TABLE answer_notices (
    part_id bigint NOT NULL REFERENCES answer_parts ON DELETE CASCADE,
    number integer NOT NULL,
    code text NOT NULL,
    reason text,
    PRIMARY KEY (part_id, number)
);
COMMENT ON TABLE answer_notices IS 'A finding that refuses nothing, and that a person must look at.';
COMMENT ON COLUMN answer_notices.part_id IS 'The part of the answer.';
COMMENT ON COLUMN answer_notices.number IS 'Its place in the answer. It is about the whole file unless answer_rows has the same place.';
COMMENT ON COLUMN answer_notices.code IS 'The partner''s word.';
COMMENT ON COLUMN answer_notices.reason IS 'The partner''s reason. It is removed with the answer''s content.';
GRANT SELECT ON answer_notices TO waybill_api;

ALTER TABLE answers ADD COLUMN notices text;
COMMENT ON COLUMN answers.notices IS 'Its notices in a few words, without keys of rows or reasons. It is null if it has none.';
COMMENT ON COLUMN answers.needs_person IS 'It is unreadable, has a part that is tied to no job, or has a notice, and nobody has dismissed it.';

ALTER TABLE job_answers ADD COLUMN has_unplaced_doubts boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN job_answers.has_unplaced_doubts IS 'The answers refuse a key that the file did not have, or leave a group undecided. Any row may be meant, so silence accepts none.';

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (98, 83);
