-- Destinations that read one folder share the content of its files.
DROP INDEX uq_answers_upload;
CREATE INDEX ix_answers_upload ON answers (upload_id);
REVOKE INSERT, UPDATE (upload_id, bytes, sha256) ON answers FROM waybill_worker;

ALTER TABLE answers
    ADD COLUMN pending_end jsonb,
    ADD COLUMN is_hidden boolean NOT NULL DEFAULT false,
    ADD COLUMN vanished_when_read boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN answers.pending_end IS 'The reader has finished with this outcome and problem, but other destinations still have to read their copies of the file. It is null at any other time.';
COMMENT ON COLUMN answers.is_hidden IS 'People cannot see this answer, because its file is wholly about another tenant, or may turn out to be.';
COMMENT ON COLUMN answers.vanished_when_read IS 'The server removed the file when it was downloaded, and no reader has taken it for an answer. It is set on one copy for each tenant.';
CREATE INDEX ix_answers_vanished ON answers (destination_id, listed_at) WHERE vanished_when_read;

ALTER TABLE answer_parts ADD COLUMN functional_group text, ADD COLUMN is_contested boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN answer_parts.is_contested IS 'It was left to a person because it may also be about another destination that reads the folder.';
COMMENT ON COLUMN answer_parts.functional_group IS 'An X12 acknowledgment names this kind of document beside its control number, such as IN for invoices.';
ALTER TABLE answer_rows ADD COLUMN fits_absent_rival boolean;
COMMENT ON COLUMN answer_rows.fits_absent_rival IS 'Another destination that reads the folder has sent a row with this identifier, and has not read the file itself.';
ALTER TYPE finding ADD ATTRIBUTE functional_group text, ADD ATTRIBUTE fits_absent_rival boolean;

CREATE TABLE answer_downloads (
    destination_id uuid NOT NULL REFERENCES destinations (id),
    name text NOT NULL,
    listed_bytes bigint NOT NULL,
    listed_modified bigint NOT NULL,
    listed_at timestamptz NOT NULL,
    downloader_id uuid NOT NULL,
    token uuid NOT NULL,
    PRIMARY KEY (destination_id, name)
);
COMMENT ON TABLE answer_downloads IS 'The files whose download has begun, and which are not stored yet. Some servers remove a file once it is read, so a row whose file is gone may be a lost answer.';
COMMENT ON COLUMN answer_downloads.destination_id IS 'The file is an answer for this destination.';
COMMENT ON COLUMN answer_downloads.name IS 'Its name, relative to that destination''s directory.';
COMMENT ON COLUMN answer_downloads.listed_bytes IS 'Its size in the listing, or -1 if the server reports none.';
COMMENT ON COLUMN answer_downloads.listed_modified IS 'Its time in the listing, or -1 if the server reports none.';
COMMENT ON COLUMN answer_downloads.listed_at IS 'When Waybill saw it.';
COMMENT ON COLUMN answer_downloads.downloader_id IS 'A round of this destination has begun the download.';
COMMENT ON COLUMN answer_downloads.token IS 'This is the token of that round. Nobody else downloads the file while the round lasts.';

CREATE INDEX ix_looks_unread_answers ON looks (job_id) WHERE last_found ? 'unread';
