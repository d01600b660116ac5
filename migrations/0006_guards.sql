-- What no login may do, whatever statement it sends. Column grants cannot tell a worker's Completed from a correction;
-- these triggers can. Names are qualified, so that no temporary table can stand in for one of them.

CREATE TABLE allowed_transitions (
    role         text NOT NULL,
    from_status  text,
    to_status    text NOT NULL,
    CONSTRAINT uq_allowed_transitions UNIQUE NULLS NOT DISTINCT (role, from_status, to_status)
);
COMMENT ON TABLE allowed_transitions IS 'Which login may write a job of one status so that it has another, also the same. A trigger refuses every other write.';
COMMENT ON COLUMN allowed_transitions.role IS 'The login.';
COMMENT ON COLUMN allowed_transitions.from_status IS 'The status before; null: the job is created.';
COMMENT ON COLUMN allowed_transitions.to_status IS 'The status after.';

INSERT INTO allowed_transitions (role, from_status, to_status) VALUES
    ('waybill_api', NULL, 'Queued'),
    ('waybill_api', 'Queued', 'Queued'),
    ('waybill_api', 'Queued', 'Canceled'),
    ('waybill_api', 'Running', 'Running'),
    ('waybill_worker', 'Queued', 'Rejected'),
    ('waybill_worker', 'Queued', 'Running'),
    ('waybill_worker', 'Running', 'Running'),
    ('waybill_worker', 'Running', 'Queued'),
    ('waybill_worker', 'Running', 'Stopped'),
    ('waybill_worker', 'Running', 'Failed'),
    ('waybill_worker', 'Running', 'Delivering'),
    ('waybill_worker', 'Delivering', 'Delivering'),
    ('waybill_worker', 'Delivering', 'Completed'),
    ('waybill_worker', 'Delivering', 'Failed'),
    ('waybill_worker', 'Delivering', 'OutcomeUnknown'),
    ('waybill_recovery', 'Queued', 'Queued'),
    ('waybill_recovery', 'Running', 'Queued'),
    ('waybill_recovery', 'Running', 'Stopped'),
    ('waybill_recovery', 'Running', 'Failed'),
    ('waybill_recovery', 'Delivering', 'Completed'),
    ('waybill_recovery', 'Delivering', 'OutcomeUnknown'),
    ('waybill_reconciler', 'OutcomeUnknown', 'Completed'),
    ('waybill_reconciler', 'OutcomeUnknown', 'Failed'),
    ('waybill_corrector', 'OutcomeUnknown', 'Completed'),
    ('waybill_corrector', 'OutcomeUnknown', 'Failed'),
    ('waybill_corrector', 'Completed', 'Failed'),
    ('waybill_corrector', 'Failed', 'Completed');

CREATE TABLE allowed_event_kinds (
    role  text NOT NULL,
    kind  text NOT NULL,
    CONSTRAINT pk_allowed_event_kinds PRIMARY KEY (role, kind)
);
COMMENT ON TABLE allowed_event_kinds IS 'Which login may record which kind of event. A trigger refuses every other one.';
COMMENT ON COLUMN allowed_event_kinds.role IS 'The login.';
COMMENT ON COLUMN allowed_event_kinds.kind IS 'The kind of export_attempt_events.';

INSERT INTO allowed_event_kinds (role, kind) VALUES
    ('waybill_worker', 'Claimed'),
    ('waybill_worker', 'DeliveryAuthorized'),
    ('waybill_worker', 'PublishIntended'),
    ('waybill_worker', 'Stopped'),
    ('waybill_worker', 'Failed'),
    ('waybill_worker', 'Finished'),
    ('waybill_worker', 'ReleasedByWorker'),
    ('waybill_worker', 'AttemptsExhausted'),
    ('waybill_worker', 'DeliveryEvidence'),
    ('waybill_recovery', 'RequeuedByRecovery'),
    ('waybill_recovery', 'StoppedByRecovery'),
    ('waybill_recovery', 'AttemptsExhausted'),
    ('waybill_recovery', 'ResolvedByRecovery'),
    ('waybill_recovery', 'DeliveryEvidence'),
    ('waybill_reconciler', 'Reconciled'),
    ('waybill_reconciler', 'DeliveryEvidence'),
    ('waybill_corrector', 'Reconciled'),
    ('waybill_corrector', 'Corrected'),
    ('waybill_corrector', 'DeliveryEvidence');

-- The row of a name is locked by the update that asks for it, so the holder cannot become unsettled meanwhile: its own
-- cutoff 2 would have to update the same row.
CREATE FUNCTION guard_final_names() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (NEW.tenant_id, NEW.delivery_key) IS DISTINCT FROM (OLD.tenant_id, OLD.delivery_key)
       AND (NOT NEW.reused
            OR NOT EXISTS (SELECT FROM public.export_jobs AS holder
                           JOIN public.destinations AS destination ON destination.id = holder.destination_id
                           WHERE holder.id = OLD.job_id AND destination.contract @> '{"names_reused": true}')
            OR EXISTS (SELECT FROM public.export_jobs AS holder
                       WHERE holder.tenant_id = OLD.tenant_id AND holder.delivery_key = OLD.delivery_key
                         AND holder.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown'))) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER guard_update BEFORE UPDATE ON final_names FOR EACH ROW EXECUTE FUNCTION guard_final_names();
