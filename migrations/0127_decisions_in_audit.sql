-- The audit page opens on people's decisions, which are few among its entries. audited_decisions has the same list.
CREATE INDEX ix_audit_decisions ON audit (recorded_at, id) WHERE action IN (
    'write_off_rows', 'restored_write_off', 'resend_rows', 'restored_resend', 'send_owed_rows',
    'job.approve', 'job.give_up', 'action.give_up', 'job.cancel', 'job.replace', 'job.resend', 'job.reconcile',
    'job.correct', 'job.release', 'job.adopt', 'job.remove_file', 'answer.record', 'answer.tie', 'answer.dismiss',
    'row.confirm', 'destination.pause', 'destination.enable', 'destination.retire', 'destination.state_serial',
    'schedule.send_period', 'schedule.skip_period', 'schedule.approve_query'
);
