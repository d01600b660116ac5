-- Recovery and the reconciler both record Completed from evidence. They share this condition.

CREATE FUNCTION evidence_is_unambiguous(job export_jobs, evidence_kind text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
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
COMMENT ON FUNCTION evidence_is_unambiguous(export_jobs, text) IS 'True if evidence of this kind cannot be about another job of the delivery key. Evidence that names the attempt (attempt) never can. A checksum (content) can if another job may have arrived with the same content, and a listing (listing) can if any other job may have arrived.';
