-- Evidence that Waybill finds on the partner's server. It settles a job's outcome only if it cannot be about another
-- job.
--
-- Another job of the same delivery is the original or a replacement, which may have sent a file with the same name.

CREATE FUNCTION evidence_is_unambiguous(job export_jobs, evidence_kind text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE evidence_kind
        WHEN 'attempt' THEN true
        WHEN 'content' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND other.expected_file_sha256 = job.expected_file_sha256 AND public.may_have_arrived(other))
        WHEN 'listing' THEN NOT EXISTS (
            SELECT FROM public.export_jobs AS other
            WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.id <> job.id
              AND public.may_have_arrived(other))
        ELSE false END;
END $$;
COMMENT ON FUNCTION evidence_is_unambiguous IS
    'True if evidence of this kind cannot be about another job of the same delivery. The kind attempt names the '
    'attempt, and is always unambiguous. The kind content is a checksum, which is ambiguous if another job may have '
    'arrived with the same content. The kind listing is a file that was seen on the server, and is ambiguous if any '
    'other job may have arrived.';
GRANT EXECUTE ON FUNCTION evidence_is_unambiguous TO PUBLIC;

CREATE FUNCTION set_destination_of_check() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.destination_id := (SELECT destination_id FROM public.export_jobs WHERE id = NEW.job_id);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION set_destination_of_check IS 'Copies the job''s destination into a new row of looks.';

CREATE TRIGGER place BEFORE INSERT ON looks FOR EACH ROW EXECUTE FUNCTION set_destination_of_check();

CREATE VIEW unclear_answers AS
SELECT DISTINCT ON (look.destination_id, subject) 'unclear_answer' AS kind, look.destination_id, look.job_id, subject
FROM looks AS look, LATERAL (
    SELECT jsonb_array_elements_text(look.last_found -> 'not_understood')
    UNION ALL
    SELECT look.last_found ->> 'unread' WHERE look.last_found ->> 'unread' IS NOT NULL
) AS found (subject)
WHERE (look.last_found ? 'not_understood' OR look.last_found ? 'unread')
  AND (look.ended_at IS NULL OR look.ended_at > statement_timestamp() - interval '7 days')
ORDER BY look.destination_id, subject, look.job_id DESC;
COMMENT ON VIEW unclear_answers IS
    'Files that should be the partner''s acknowledgments, but could not be read, interpreted or matched to a delivery. '
    'subject is the sentence that describes such a file. Each is listed once, with the newest job whose latest check '
    'saw it. A week after the checks have ended, condition_facts reports it instead.';
GRANT SELECT ON unclear_answers TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler, waybill_recovery,
    waybill_worker;
