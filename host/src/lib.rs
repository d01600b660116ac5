//! Waybill: a WebAssembly-pluggable delivery host.
//!
//! This crate is the program and its public library. The work is done by the crates beside it, which ARCHITECTURE.md
//! describes and which promise nothing to others. What is listed here keeps its path and name, whatever it is called
//! there; no module is exported as a whole, so that a new item of theirs stays theirs. `tests/released` compiles a caller of
//! everything here.

pub mod cli;
pub mod telemetry;

/// A host put together.
pub mod app {
    pub use waybill_service::app::{Embedded, Host, connect, start_embedded};
}

/// The configuration of a host.
pub mod config {
    pub use waybill_service::config::{
        Config, ConfigError, Database, Directories, Dispatcher, Plugins, Reconciler, Recovery, Sweeper, Worker,
        password, password_variable,
    };
}

/// Private PostgreSQL and OpenSSH servers.
pub mod embedded {

    pub mod openssh {
        pub use waybill_embedded::openssh::{OpenSsh, OpenSshError, Settings, end_left_behind};
    }

    pub mod postgres {
        pub use waybill_embedded::postgres::{
            Address, Durability, Postgres, PostgresError, SUPERUSER, Settings, running, stop_running,
        };
    }
}

/// The worker.
pub mod delivery {
    pub use waybill_delivery::{Bounds, Worker, WorkerParts, policy_input};

    pub mod keeper {
        pub use waybill_delivery::keeper::{Held, Keeper, Renew, Renewal};
    }

    pub mod stop_watcher {
        pub use waybill_delivery::stop_watcher::{StopRequestQuery as Asked, StopWatcher, Watched};
    }
}

/// Tests a bundle with simulated servers, as `waybill plugin test` does.
///
/// In an author's own tests:
///
/// ```no_run
/// use waybill::rehearsal::{Options, rehearse};
///
/// # async fn example() -> Result<(), waybill::rehearsal::RehearsalError> {
/// // In a `#[tokio::test]`:
/// let report = rehearse("partners/northwind", &Options::default()).await?;
/// assert!(report.passed, "{:#?}", report.wrong());
/// # Ok(())
/// # }
/// ```
pub mod rehearsal {
    pub use waybill_rehearsal::{
        Against, CallReport, CaseFault, CaseReport, Check, Fault, FaultReport, Judged, JunitError, LaterReport, Oddity,
        OnProgress, Options, Plan, Progress, Recording, RehearsalError, Report, Request, SessionReport, Trouble, Wrong,
        record_session, rehearse, untested_junit,
    };
}

/// The periodic duties.
pub mod upkeep {
    pub use waybill_upkeep::{
        Dispatcher, DispatcherError, DispatcherSettings, Drained, Inspector, Looked, Reconciler, ReconcilerSettings,
        Recovered, Recovery, RecoverySettings, Registered, Registrar, RegistrarError, Sweeper, keep,
        registration_problem as in_words, within,
    };
}

/// The sequence of one attempt.
pub mod attempt {
    pub use waybill_attempt::{
        AttemptContext as Work, Authorization, Delivered, EarlierAttempt as Earlier, End, FinalNameLocation as Place,
        KnownServer as Known, LONGEST_SETTLE, NotRecorded, OtherAttempts as Others, Record, Release,
        SharedResources as Means, Stop, StopReason, Terminal, add_plugin_report as set_beside, facts, names_of,
        observe_attempt as look_back, remove_temporary, remove_unless_published, run,
    };
}

/// Wake-ups.
pub mod broker {
    pub use waybill_broker::{BrokerError, Published, Publisher, Receiver, Subscription, Wakeup};
}

/// Bundles and their sandbox.
pub mod plugin {
    pub use waybill_plugin::{
        Address, Built, Bundle, BundleError, BundleFault, CallError, Contents, ContractVersion, Destination,
        DocumentError, Examined, ExaminedComponent, FailureKind, Handed, Holder, LimitKind, Limits, Manifest, Measured,
        Meter, NamePatterns, OpenQuery, Part, PluginError, PluginRequest as Asked, PluginSettings, Plugins, Registry,
        Reported, ReportedAcknowledgment, Scanner, Served, check_component, check_conflicts as beside, examine,
        examine_all, repinned, with_fix,
    };
}

/// The partner's server.
pub mod remote {
    pub use waybill_remote::{
        About, AuxiliaryName, Check, ConnectError, CreateError, DirectoryEndpoint, Endpoint, Fence, FenceRefused,
        Finding, Journal, Names, ObjectsEndpoint, Proof, PublishPermit as Licence, Reader, RemoteError, ScratchNames,
        SecretRef, Sending, Sent, ServerFacts, ServerVisibility as Seen, Session, SessionLimits, Sessions,
        SftpEndpoint, Shown, Standing, StoreAddress, Writer, WriterParts, check, choose_form, contradictions, findings,
        look, prove,
    };

    pub mod directory {
        pub use waybill_remote::directory::Session;
    }

    pub mod objects {
        pub use waybill_remote::objects::{Session, StoreAddress};
    }

    pub mod sftp {
        pub use waybill_remote::sftp::{Session, host_key_fault};

        pub mod normalise {
            pub use waybill_remote::sftp::normalise::{Malformed, reply, request};
        }
    }

    pub mod gate {
        pub use waybill_remote::gate::{Call, Gate, Grant, PublishPermit as Licence, Step};
    }

    pub mod recorded {
        pub use waybill_remote::recorded::{
            Answer, Content, Difference, Kept, Lack, RecordedEntry as Seen, Request, Server, Session, Size, Step,
            unfounded,
        };
    }

    pub mod simulated {
        pub use waybill_simulated::{
            Action, Appearance, Behaviour, Event, Fault, Gate, HardLink, Listing, Logged, No, RenameOver, RenameSteps,
            SftpServer, SimulatedError, When, Wire, resolve,
        };

        pub mod operations {
            pub use waybill_simulated::operations::{Answer, Done, Mode, Operation};
        }

        pub mod packets {
            pub use waybill_simulated::packets::{Request, packet, read, string};

            pub mod request {
                pub use waybill_simulated::packets::request::{
                    ATTRS, CLOSE, DATA, EXTENDED, FSETSTAT, FSTAT, HANDLE, INIT, LSTAT, NAME, OPEN, OPENDIR, READ,
                    READDIR, REALPATH, REMOVE, RENAME, SETSTAT, STAT, STATUS, VERSION, WRITE,
                };
            }
        }

        pub mod ssh {
            pub use waybill_simulated::ssh::{Line, Opened, PASSWORD, SshServer, USER};
        }
    }
}

/// The tenant's data.
pub mod source {
    pub use waybill_source::{
        Column, Database, Described, FileRows, Queries, Query, Rows, RowsFault, SourceError, Value, check_query,
        parameters,
    };
}

/// Built files.
pub mod spool {
    pub use waybill_spool::{Draft, Spool, SpoolError, SpoolFile};
}

/// The host's database.
pub mod store {
    pub use waybill_store::{
        Acceptance, Accepted, AgreementInForce, AppliedMigration, AttemptEvent, Attention, Authorization, Cancellation,
        CancellationRequest, Case, CheckedServer, Claim, ClaimedEntry, ComingLook, Conclusion, ConnectOptions,
        Corrected, Correction, CorrectionRefused, CreatedOnce, Creation, DatabaseState, Decision, Delivery,
        DeliveryOutcome, DestinationPause, DestinationState, Disabled, DueLook, Edit, Expired, ExpiredAfter, Fencing,
        FinalPlace, Finish, FinishedCheck, Found, Ground, HeldBack, JobCursor, JobFilter, JobPage, JoinedDestination,
        Joining, KeyedCreation, LARGEST_PAGE, LaterLooks, LossOf, Made, MigrateError, Migrated, NewJob, NewReplacement,
        NextLook, OpenAttempt, OutboxAnswer, PAUSE_CAP, PAUSE_FIRST, Pausing, PolicyFacts, Pool, PublishedWakeup,
        Purpose, REREAD_WITHIN, ReceivedWakeup, Reconciliation, ReconciliationByHand, RecordedCancellation,
        RecordedCheck, RecordedEdit, Release, Released, ReplacementRefused, Resumed, Showed, Standing, StoreError,
        Swept, Switch, Switched, TermsEdit, WakeupHint, WakeupHints, WordsMissing, Write, accept_loss,
        acknowledgment_period, agreement_in_force, all_destinations, append_evidence, attempt_on_record,
        authorize_delivery, cancellations_of, claim, claim_look, claim_outbox, clear_pause, clock, complete_outbox,
        connect, correct, create, create_once, create_replacement, created_before, database_state, destination_state,
        destinations_of, differing_digests as differ, disable_destination, disabled, edit_terms, edits_of,
        enable_destination, events_of, fail_outbox, fence_earlier, find_check, find_expired, find_job, find_look,
        find_tenant_job, finish_delivery, finish_failed, finish_look, finish_stopped, found, give_back_look,
        hand_back_wakeup, hint_wakeup, intend_publish, intend_removal, keep_check, key_history, key_history_at,
        latest_check, list_jobs, listen_wakeups, mark_attention, migrate, open_attempts, open_earlier_attempts,
        pause_destination, policy_facts, publish_wakeup, receive_wakeups, reconcile, reconcile_by_hand, reject,
        release, release_outbox, renew, request_cancellation, request_look, resume_destination, settle_wakeup, sweep,
        take_probe, upsert_destinations, wake_waiting, watch_stop,
    };

    pub mod take_over {
        pub use waybill_store::take_over::{Resolution, Resolve, TakeOver, exhaust, requeue, resolve, stop};
    }
}

/// The rules of a job.
pub mod job {
    pub mod contract {
        pub use waybill_rules::job::contract::{
            Acknowledgment, Auxiliary, Concession, Contract, PublishBy, SmallExportRule,
        };
    }

    pub mod delivery_key {
        pub use waybill_rules::job::delivery_key::{KeyPattern, check_delivery_key};
    }

    pub mod evidence {
        pub use waybill_rules::job::evidence::{
            A_VALUE, Acknowledged, Answer, AuxiliaryPut, Evidence, PublishForm, Receipt,
        };
    }

    pub mod expression {
        pub use waybill_rules::job::expression::{compile, why_unusable};
    }

    pub mod facts {
        pub use waybill_rules::job::facts::{Entry, FileFacts, Found, Listing, NotASha256, Sha256};
    }

    pub mod model {
        pub use waybill_rules::job::model::{ClaimedJob, Digests, Job, Replacement};
    }

    pub mod names {
        pub use waybill_rules::job::names::{NameError, NamePattern, Parts, Placeholder, check_name, fold_name};
    }

    pub mod on_record {
        pub use waybill_rules::job::on_record::{AttemptOnRecord, Folder, KeyHistory, NameHolder, Recorded};
    }

    pub mod remedy {
        pub use waybill_rules::job::remedy::Remedy;
    }

    pub mod status {
        pub use waybill_rules::job::status::{
            CancellationOutcome, EDGES, EVENT_KINDS, Edge, EventKind, FailureReason, Role, Status, UnknownName,
        };
    }

    pub mod verdict {
        pub use waybill_rules::job::verdict::{
            ANOTHER_FILE, Acceptance, Baseline, Before, BeforeFacts, Compared, Conclusion, Facts, FinalName, Form,
            GONE_EARLY, Intent, Leave, Likeness, Lost, NotDeliveredProof, Others, Promises, Proof, Publish, Removal,
            Since, Standing, Temporary, Trigger, WhyUnknown, after_removal, before_sending, conclude, conclude_own,
            contradiction, without_fence, worth_removing,
        };

        pub mod acknowledgment {
            pub use waybill_rules::job::verdict::acknowledgment::{
                Before, Disregarded, ExpressionError, File, MAX_BYTES, Reader,
            };
        }

        pub mod compare {
            pub use waybill_rules::job::verdict::compare::{
                OnRecord, acceptance, before, facts, form, likeness, others, publish_of_the_attempt, publish_on_record,
                removal, since,
            };
        }

        pub mod differences {
            pub use waybill_rules::job::verdict::differences::{of_listing, of_report};
        }

        pub mod stricter {
            pub use waybill_rules::job::verdict::stricter::stricter;
        }
    }
}

/// Whether a queued job may run.
pub mod policy {
    pub use waybill_rules::policy::{
        Clock, Decision, DestinationFacts, DestinationRules, Facts, Load, Pause, Rate, Rejection, RulesError, State,
        TimeOfDay, Weekday, Window, evaluate, growing_delay, is_probe, with_jitter,
    };
}
