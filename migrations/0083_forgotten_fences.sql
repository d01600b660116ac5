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
