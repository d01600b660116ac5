-- What a witness proves during a hold is kept, so that the person who ends the hold is told.

CREATE TABLE forgotten_fences (
    attempt_id  uuid PRIMARY KEY,
    job_id      uuid NOT NULL,
    fenced_at   timestamptz NOT NULL
);
COMMENT ON TABLE forgotten_fences IS 'Publish fences that a host saw committed, and that the database lacks. Each host knows only its latest one. Append-only; written by present_witness.';
COMMENT ON COLUMN forgotten_fences.attempt_id IS 'The attempt that was cleared to publish.';
COMMENT ON COLUMN forgotten_fences.job_id IS 'Its job, which the database may have forgotten too.';
COMMENT ON COLUMN forgotten_fences.fenced_at IS 'When it was cleared. A later acceptance for all jobs covers it.';

GRANT SELECT ON forgotten_fences TO waybill_corrector;

CREATE OR REPLACE FUNCTION present_witness(job uuid, attempt uuid, fenced_at timestamptz) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM public.export_jobs WHERE id = job AND attempt_id = attempt AND publish_intended_at IS NOT NULL)
       -- A person has spoken of the loss since.
       OR EXISTS (SELECT FROM public.accepted_losses WHERE job_id IS NULL AND recorded_at > fenced_at) THEN
        RETURN false;
    END IF;
    INSERT INTO public.forgotten_fences VALUES (attempt, job, present_witness.fenced_at) ON CONFLICT DO NOTHING;
    IF public.installation_is_held() THEN
        RETURN FOUND;
    END IF;
    INSERT INTO public.restores (statement, declared_by)
    VALUES (format('job %s was cleared to publish at %s, and the database has no record of it', job, fenced_at), session_user);
    RETURN true;
END $$;
COMMENT ON FUNCTION present_witness(uuid, uuid, timestamptz) IS 'Takes a publish fence that a host saw committed. If the database has forgotten it, records that, and a restore unless all jobs are held already. Answers true if that is new.';
