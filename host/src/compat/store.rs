//! What version 0.2.0 exported as `waybill::store`.

pub use waybill_store::{
    Acceptance, Accepted, AgreementInForce, AppliedMigration, AttemptEvent, Attention, Authorization, Cancellation,
    CancellationRequest, Case, CheckedServer, Claim, ClaimedEntry, ComingLook, Conclusion, ConnectOptions, Corrected,
    Correction, CorrectionRefused, CreatedOnce, Creation, DatabaseState, Decision, Delivery, DeliveryOutcome,
    DestinationPause, DestinationState, Disabled, DueLook, Edit, Expired, ExpiredAfter, Fencing, FinalPlace, Finish,
    FinishedCheck, Found, Ground, HeldBack, JobCursor, JobFilter, JobPage, JoinedDestination, Joining, KeyedCreation,
    LARGEST_PAGE, LaterLooks, LossOf, Made, MigrateError, Migrated, NewJob, NewReplacement, NextLook, OpenAttempt,
    OutboxAnswer, PAUSE_CAP, PAUSE_FIRST, Pausing, PolicyFacts, Pool, PublishedWakeup, Purpose, REREAD_WITHIN,
    ReceivedWakeup, Reconciliation, ReconciliationByHand, RecordedCancellation, RecordedCheck, RecordedEdit, Release,
    Released, ReplacementRefused, Resumed, Showed, Standing, StoreError, Swept, Switch, Switched, TermsEdit,
    WakeupHint, WakeupHints, WordsMissing, Write, accept_loss, acknowledgment_period, agreement_in_force,
    all_destinations, append_evidence, attempt_on_record, authorize_delivery, cancellations_of, claim, claim_look,
    claim_outbox, clear_pause, clock, complete_outbox, connect, correct, create, create_once, create_replacement,
    created_before, database_state, destination_state, destinations_of, differing_digests as differ,
    disable_destination, disabled, edit_terms, edits_of, enable_destination, events_of, fail_outbox, fence_earlier,
    find_check, find_expired, find_job, find_look, find_tenant_job, finish_delivery, finish_failed, finish_look,
    finish_stopped, found, give_back_look, hand_back_wakeup, hint_wakeup, intend_publish, intend_removal, keep_check,
    key_history, key_history_at, latest_check, list_jobs, listen_wakeups, mark_attention, migrate, open_attempts,
    open_earlier_attempts, pause_destination, policy_facts, publish_wakeup, receive_wakeups, reconcile,
    reconcile_by_hand, reject, release, release_outbox, renew, request_cancellation, request_look, resume_destination,
    settle_wakeup, sweep, take_probe, upsert_destinations, wake_waiting, watch_stop,
};

pub mod take_over {
    pub use waybill_store::take_over::{Resolution, Resolve, TakeOver, exhaust, requeue, resolve, stop};
}
