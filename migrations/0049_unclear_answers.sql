-- Answers that a host found and could not make use of are shown by `waybill doctor` and on the console's first page.

CREATE INDEX ix_looks_unclear_answers ON looks (job_id) WHERE last_found ? 'not_understood';

CREATE VIEW unclear_answers AS SELECT;
