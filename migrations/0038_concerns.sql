-- All that the console's first page shows as needing a person.

CREATE VIEW concerns AS
SELECT * FROM waiting_for_people
UNION ALL
SELECT 'unknown_outcomes', destination_id, id, delivery_key FROM export_jobs WHERE status = 'OutcomeUnknown'
UNION ALL
SELECT 'needs_attention', id, NULL, name FROM destinations WHERE enabled AND attention_since IS NOT NULL
UNION ALL
SELECT 'contradiction', destination_id, id, delivery_key
FROM export_jobs AS job
WHERE EXISTS (SELECT FROM events
              WHERE job_id = job.id AND type = 'job.contradicted' AND detail ->> 'status' = job.status
                AND recorded_at > statement_timestamp() - interval '30 days');
COMMENT ON VIEW concerns IS 'What waits for people, with unknown outcomes, broken destinations and recent contradictions.';
GRANT SELECT ON concerns TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
