//! The host's database access. Each file contains one state transition: its function, its SQL and its refusals.
//!
//! Other crates call these functions and never see a connection or sqlx. `waybill_rules::job` defines the states and
//! edges, which the database repeats as constraints (`schema.sql`) and triggers (`sql/`).
//!
//! - Every write repeats its caller's checks in its WHERE clause, and returns its outcome ([`Write`]). The
//!   snapshot in a refusal comes from a second statement, so it explains the refusal but proves nothing.
//! - A transition and the event that proves it are one statement.
//! - If the reply to a write is lost, the job's state and owner are read on a fresh connection, within
//!   [`REREAD_WITHIN`]. If that fails too, the result is [`StoreError::MaybeCommitted`].
//! - Only the database's clock is written or compared.
//!
//! A function whose future is dropped may still write, because writes run to completion in separate tasks.

mod access;
pub mod adopted_files;
pub mod answers;
mod attempts;
pub mod attention;
mod database;
mod destinations;
pub mod events;
pub mod export_sizes;
pub mod health;
mod history;
pub mod hosts;
mod jobs;
pub mod kept_files;
mod looks;
pub mod name_waits;
pub mod order;
mod outbox;
mod outcomes;
pub mod period_waits;
pub mod piece_content;
pub mod pieces;
mod recovery;
mod replacements;
mod restores;
pub mod retention;
pub mod rows;
pub mod scheduled_jobs;
pub mod schedules;
pub mod shared_waits;
pub mod statements;
pub mod statistics;
pub mod uploads;
pub mod verbs;
mod wakeups;

pub use access::{audit, decisions, idempotency, tokens, worker_requests};
pub use attempts::append_evidence::append_evidence;
pub use attempts::authorize_delivery::{Authorization, FileToAuthorize, authorize_delivery};
pub use attempts::claim::{Claim, claim, claim_with_builder};
pub use attempts::finish_delivery::{DeliveryOutcome, Finish, finish_delivery};
pub use attempts::finish_failed::finish_failed;
pub use attempts::finish_stopped::finish_stopped;
pub use attempts::intend_publish::{intend_publish, intend_publish_with, witness_fence};
pub use attempts::policy_facts::{PolicyFacts, conditions_of_jobs, job_conditions, policy_facts};
pub use attempts::reject::reject;
pub use attempts::release::{Release, Released, release};
pub use attempts::renew::renew;
pub use attempts::watch_stop::watch_stop;
pub use database::boundary::REREAD_WITHIN;
pub use database::clock::clock;
pub use database::environment;
pub use database::error::{StoreError, since_disk_was_full};
pub use database::found::{JobSnapshot, found};
pub use database::installation::{Installation, SchemaError, installation, needed_schema};
pub use database::login::{LoginFiles, read_secret};
pub use database::migrate::{AppliedMigration, MigrateError, Migrated, migrate};
pub use database::passwords::{Neighbors, PasswordForm, locked_out_by, set_passwords};
pub use database::pooler::SHARED_SESSIONS;
pub use database::pools::{ConnectOptions, Pool, connect, connect_with_own_sessions};
pub use database::timestamp::Timestamp;
pub use database::write::Write;
pub use destinations::acknowledgment_period::acknowledgment_period;
pub use destinations::active_agreement::{
    ActiveAgreement, NamingTerms, RegisteredTerms, active_agreement, naming_terms, registered_terms,
};
pub use destinations::clear_pause::clear_pause;
pub use destinations::destination_state::{
    Attention, DestinationPause, DestinationState, all_destinations, destination_state, destinations_among,
    destinations_of, time_zones,
};
pub use destinations::disabled::{Disabled, disabled};
pub use destinations::find_check::find_check;
pub use destinations::halted_destinations::halted_destinations;
pub use destinations::keep_check::{CheckedServer, FinishedCheck, ServerFindings, keep_check};
pub use destinations::latest_check::{RecordedCheck, latest_check};
pub use destinations::list_tenants::{Tenant, list_tenants, tenant_with_namesakes, tenants_among};
pub use destinations::login_locks::{LoginAdmission, LoginTurn};
pub use destinations::mark_attention::mark_attention;
pub use destinations::pause_destination::{PAUSE_CAP, PAUSE_FIRST, PauseOutcome, pause_as_asked, pause_destination};
pub use destinations::resume_destination::{Resumed, resume_destination};
pub use destinations::retirements;
pub use destinations::session_slots::{RefusedLogin, SessionSlot, detect_session_limit};
pub use destinations::switch_destination::{Switch, SwitchOutcome, disable_destination, enable_destination};
pub use destinations::take_probe::take_probe;
pub use destinations::upsert_destination::{
    JoinOutcome, JoinedDestination, PresentedVersion, differing_digests, upsert_destinations,
};
pub use destinations::{active_versions, calendars, mounts, obstacles, query_checks, signed_bundles, versions};
pub use history::answer_to::answer_to;
pub use history::attempt_on_record::attempt_on_record;
pub use history::events_of::{
    AttemptEvent, RecordedCancellation, RecordedEdit, cancellations_of, edits_of, events_of, events_of_jobs,
};
pub use history::key_history::{FinalPlace, key_history, key_history_at};
pub use history::known_keys::known_keys;
pub use history::name_holder::name_holder;
pub use history::quote_fits::quote_fits;
pub use jobs::circumstances::{Circumstances, circumstances_of};
pub use jobs::create::{Creation, CreationDetails, NewJob, create};
pub use jobs::create_once::{
    CreatedOnce, EarlierCreation, KeyedCreation, RecordedCreation, create_once, created_before, earlier_creation,
};
pub use jobs::edit_terms::{Edit, TermsEdit, edit_terms};
pub use jobs::find_job::{NamedJob, find_job, find_tenant_job, jobs_named, jobs_of_deliveries};
pub use jobs::list_jobs::{
    JobCursor, JobFilter, JobPage, JobSearch, LARGEST_PAGE, list_jobs, list_jobs_of_tenants, noteworthy_jobs,
};
pub use jobs::request_cancellation::{Cancellation, CancellationRequest, request_cancellation};
pub use looks::claim_look::{DueLook, Purpose, claim_look};
pub use looks::find_look::{ComingLook, LaterLooks, find_look};
pub use looks::finish_look::{NextLook, finish_look};
pub use looks::intend_removal::intend_removal;
pub use looks::request_look::request_look;
pub use outbox::claim_outbox::{BROKER_CHANNEL, ClaimedEntry, claim_outbox, select_outbox};
pub use outbox::complete_outbox::complete_outbox;
pub use outbox::dead_letters;
pub use outbox::outbox_answer::OutboxAnswer;
pub use outbox::set_back_outbox::{Setback, set_back_outbox};
pub use outcomes::correct::{CorrectedOutcome, Correction, CorrectionRefused, correct};
pub use outcomes::decision::{OutcomeDecision, WordsMissing};
pub use outcomes::evidence_kind::EvidenceKind;
pub use outcomes::reconcile::{ReconciledOutcome, Reconciliation, reconcile};
pub use outcomes::reconcile_by_hand::{ReconciliationByHand, reconcile_by_hand};
pub use recovery::find_expired::{AttemptStage, ExpiredAfter, ExpiredAttempt, TakeOverKind, find_expired};
pub use recovery::take_over;
pub use replacements::accepted_meanwhile::accepted_meanwhile;
pub use replacements::automatic_retries::{
    AutomaticRetry, automatic_retry, create_automatic_retries, set_automatic_retry,
};
pub use replacements::create_replacement::{
    NewReplacement, OpenAttempt, ReplacementRefused, create_replacement, open_attempts,
};
pub use replacements::fence_earlier::{FenceRequest, fence_earlier, give_back_look};
pub use replacements::open_earlier_attempts::open_earlier_attempts;
pub use replacements::outlook::{
    AutomaticRetryOutlook, AutomaticRetryVerdict, DeliveryOutlook, NewerDelivery, awaiting_automatic_retry,
    delivery_outlook,
};
pub use replacements::possible_arrivals::{Arrival, possible_arrivals};
pub use replacements::unsent_deliveries::{UnsentDelivery, unsent_deliveries};
pub use restores::accept_loss::{LossAcceptance, LossAcceptanceOutcome, LossOf, accept_loss};
pub use restores::close_held::close_held;
pub use restores::database_state::{DatabaseState, HeldBack, database_state, forgotten_deliveries, waits_for_standby};
pub use restores::declare_restore::declare_restore;
pub use restores::handover::{journal_gap, register_journal};
pub use restores::journal_entries::{journal_rows, journal_witness};
pub use restores::recover;
pub use restores::recovery_mode::{
    CounterInHold, HeldJob, Hold, OrderInHold, RowsInHold, automatic_retry_in_recovery_mode, hold_after,
    installation_in_recovery_mode, read_hold,
};
pub use wakeups::defer::defer;
pub use wakeups::hand_back_wakeup::hand_back_wakeup;
pub use wakeups::publish_wakeup::{PublishedWakeup, publish_wakeups, queued_destinations};
pub use wakeups::receive_wakeups::{ReceivedWakeup, receive_wakeups};
pub use wakeups::settle_wakeup::settle_wakeup;
pub use wakeups::sweep::{SweptJob, sweep};
pub use wakeups::wake_all::wake_all;
pub use wakeups::wake_waiting::wake_waiting;
pub use wakeups::wakeup_hints::{
    WORKER_HINTS, WakeupHint, WakeupHints, hint_outbox, listen_outbox, listen_wakeups, send_hint,
};
