-- A named person can adopt a file that we do not know under a reused name. It then counts as the file that we delivered
-- there last, which the contract's `overwrites_last` lets the next delivery replace.

CREATE TABLE adopted_files (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    name            text NOT NULL,
    folded_name     text NOT NULL,
    bytes           bigint NOT NULL,
    sha256          bytea CHECK (octet_length(sha256) = 32),
    seen_at         timestamptz NOT NULL,
    reason          text NOT NULL CHECK (reason <> ''),
    adopted_by      text NOT NULL CHECK (adopted_by <> ''),
    recorded_at     timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ix_adopted_files_destination ON adopted_files (destination_id, folded_name);
COMMENT ON TABLE adopted_files IS 'Files at partners that a person has declared to be ours to replace. Append-only.';
COMMENT ON COLUMN adopted_files.id IS 'Order of insertion.';
COMMENT ON COLUMN adopted_files.destination_id IS 'The destination whose jobs may replace the file.';
COMMENT ON COLUMN adopted_files.name IS 'The final name, relative to the destination''s directory.';
COMMENT ON COLUMN adopted_files.folded_name IS 'As in final_names.';
COMMENT ON COLUMN adopted_files.bytes IS 'The size that a host saw.';
COMMENT ON COLUMN adopted_files.sha256 IS 'The digest that a host read. Null if it could not read the file.';
COMMENT ON COLUMN adopted_files.seen_at IS 'When the host saw the file. A later delivery under the name ends the adoption.';
COMMENT ON COLUMN adopted_files.reason IS 'Why, in the person''s words.';
COMMENT ON COLUMN adopted_files.adopted_by IS 'The person.';
COMMENT ON COLUMN adopted_files.recorded_at IS 'When the file was adopted.';
GRANT SELECT ON adopted_files TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (destination_id, name, folded_name, bytes, sha256, seen_at, reason, adopted_by) ON adopted_files TO waybill_api;

CREATE FUNCTION blocking_file(job export_jobs)
    RETURNS TABLE (name text, bytes bigint, sha256 bytea, seen_at timestamptz, adopted_by text, overtaken boolean)
    LANGUAGE sql STABLE AS $$
    SELECT seen.*,
           (SELECT adopted.adopted_by FROM public.adopted_files AS adopted
            WHERE adopted.destination_id = job.destination_id AND adopted.recorded_at > seen.seen_at
              AND (adopted.name, adopted.bytes, adopted.sha256) IS NOT DISTINCT FROM (seen.name, seen.bytes, seen.sha256)
            ORDER BY adopted.id LIMIT 1),
           EXISTS (SELECT FROM public.export_jobs AS later
                   WHERE later.destination_id = job.destination_id AND later.created_at > job.created_at
                     AND later.status = 'Completed' AND later.expected_file_name = seen.name
                     AND later.delivery_authorized_at > seen.seen_at)
    FROM (SELECT detail #>> '{look,at}' AS name, (detail #>> '{look,bytes}')::bigint AS bytes,
                 decode(detail #>> '{look,sha256}', 'hex') AS sha256, recorded_at AS seen_at
          FROM public.export_attempt_events
          WHERE job.failure_reason = 'FinalNameOccupied' AND job_id = job.id AND attempt_id = job.attempt_id
            AND detail #>> '{look,kind}' IN ('file', 'unknown') AND detail #>> '{look,bytes}' IS NOT NULL
          ORDER BY id LIMIT 1) AS seen
    WHERE EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND contract @> '{"names_reused": true}')
$$;
COMMENT ON FUNCTION blocking_file IS 'The file under a reused name that made a job fail as FinalNameOccupied, and who has adopted it since. overtaken: a later job has been delivered under that name.';

CREATE VIEW awaited_statements AS
SELECT 'standing_order_held' AS kind, id AS destination_id, NULL::uuid AS job_id, 'standing order' AS subject
FROM destinations WHERE id IN (SELECT destination_id FROM standing_orders) AND standing_order_is_held(id)
UNION ALL
SELECT 'unknown_file', job.destination_id, job.id, file.name
FROM destinations AS destination
JOIN export_jobs AS job ON job.destination_id = destination.id AND job.status = 'Failed' AND job.failure_reason = 'FinalNameOccupied'
CROSS JOIN LATERAL blocking_file(job) AS file
WHERE destination.contract ->> 'overwrites_last' IS NOT NULL AND file.adopted_by IS NULL AND NOT file.overtaken;
COMMENT ON VIEW awaited_statements IS 'Standing orders that must be given again after a restore, and files that block a destination until they are adopted or removed. Its columns are those of the view concerns.';
GRANT SELECT ON awaited_statements TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

-- As before, but the upload of a job that failed on a file which can be adopted is kept for its replacement.
CREATE OR REPLACE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(SELECT id FROM uploads
                 WHERE review_at <= statement_timestamp() AND (with_bucket OR NOT in_bucket) AND NOT (SELECT installation_is_held())
                 ORDER BY review_at LIMIT 1000 FOR UPDATE SKIP LOCKED);
    UPDATE uploads
    SET review_at = clock_timestamp() + least(keep, '1 hour'),
        removed_at = coalesce(removed_at, CASE WHEN NOT coalesce((
            SELECT CASE
                WHEN bool_or(job.purged_at IS NOT NULL) THEN false
                WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                             OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
                -- A person may yet correct it, and replace it.
                WHEN bool_or(job.status = 'Completed')
                    THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
                ELSE bool_or(job.id = key.original_job_id
                             AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
            FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
            WHERE key.upload_id = uploads.id), false) THEN clock_timestamp() END)
    WHERE id = ANY (due);
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
