//! What version 0.2.0 exported as `waybill::job`.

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
        ANOTHER_FILE, Acceptance, Baseline, BeforeFacts, Compared, CompetingAttempts as Others, Conclusion, FinalName,
        FinalNameState as Standing, Form, GONE_EARLY, Intent, Likeness, NotDeliveredProof, Promises, Proof, Publish,
        Removal, RemovalPermission as Leave, SendDecision as Before, SinceBaseline as Since, Temporary, Trigger,
        UnfencedFacts as Lost, VerdictFacts as Facts, WhyUnknown, after_removal, before_sending, conclude,
        conclude_own, contradiction, without_fence, worth_removing,
    };

    pub mod acknowledgment {
        pub use waybill_rules::job::verdict::acknowledgment::{
            AcknowledgmentBaseline as Before, Disregarded, ExpressionError, File, MAX_BYTES, Reader,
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
