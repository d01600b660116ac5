-- Answers that a host found and could not make use of are shown by `waybill doctor` and on the console's first page.

CREATE INDEX ix_looks_unclear_answers ON looks (job_id) WHERE last_found ? 'not_understood';

CREATE VIEW unclear_answers AS
SELECT DISTINCT ON (look.destination_id, subject) 'unclear_answer' AS kind, look.destination_id, look.job_id, subject
FROM looks AS look, jsonb_array_elements_text(look.last_found -> 'not_understood') AS subject
WHERE look.last_found ? 'not_understood'
  AND (look.ended_at IS NULL OR look.ended_at > statement_timestamp() - interval '7 days')
ORDER BY look.destination_id, subject, look.job_id DESC;
COMMENT ON VIEW unclear_answers IS 'Files that fit the pattern of the partner''s answers and count for no delivery, each once, with the newest job whose latest look saw it. A file leaves the view when the looks no longer find it, or a week after the last look.';
GRANT SELECT ON unclear_answers TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
