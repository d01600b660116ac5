//! A database that was restored or failed over: what is held back, and releasing it.

use waybill_rules::job::status::Status;
use waybill_store::{self as store, Acceptance, Accepted, DatabaseState, HeldJob, LossOf, Pool};

use crate::error::OperationError;
use crate::message::Message;

/// The database's identity, and how many jobs are held back.
pub async fn state(pool: &Pool) -> Result<DatabaseState, OperationError> {
    Ok(store::database_state(pool).await?)
}

/// The jobs that are held back, and whether new ones will be.
pub async fn held(pool: &Pool) -> Result<(Vec<HeldJob>, bool), OperationError> {
    Ok((store::held_jobs(pool).await?, store::installation_is_held(pool).await?))
}

/// Records that the database was restored, which holds back every job.
pub async fn declare_restore(pool: &Pool, reason: &str, by: &str) -> Result<(), OperationError> {
    Ok(store::declare_restore(pool, reason, by).await?)
}

/// The held jobs that hosts will send once this is accepted.
pub async fn to_be_sent(pool: &Pool, of: LossOf) -> Result<Vec<HeldJob>, OperationError> {
    let mut jobs = store::held_jobs(pool).await?;
    jobs.retain(|held| {
        matches!(held.status.parse(), Ok(Status::Queued | Status::Running))
            && (matches!(of, LossOf::All { .. }) || of == LossOf::Job(held.job))
    });
    Ok(jobs)
}

/// Records what was lost, and says what follows from it.
pub async fn accept(pool: &Pool, acceptance: Acceptance) -> Result<String, OperationError> {
    let (about, later) = match acceptance.of {
        LossOf::Job(job) => (format!("job {job}"), ""),
        LossOf::All { standing } => ("all jobs".to_owned(), if standing { " and later ones" } else { "" }),
    };
    let interrupted = match (acceptance.fences_intact, &acceptance.of) {
        (true, LossOf::Job(_)) => "Interrupted deliveries without a recorded publish count as not delivered.",
        (true, LossOf::All { .. }) => {
            "Interrupted deliveries without a recorded publish count as not delivered, except where an earlier \
             acceptance left that open: accept those one by one with --job."
        }
        (false, _) => "Interrupted deliveries stay unknown until evidence settles them.",
    };
    match store::accept_loss(pool, acceptance).await? {
        Accepted::Recorded { system, timeline } => Ok(format!(
            "{about} released on system {system}, timeline {timeline}{later}; hosts notice within a minute. {interrupted}"
        )),
        Accepted::NoSuchJob => Err(OperationError::not_found(
            "NotFound",
            Message::new(format!("there is no {about}; nothing was recorded")),
        )),
        Accepted::NothingLost => {
            let text =
                format!("{about}: not held back, so nothing was recorded; `waybill database show` shows what is");
            Err(OperationError::conflict("NothingLost", Message::new(text)))
        }
        Accepted::WordsMissing => {
            Err(OperationError::conflict("WordsMissing", Message::new("say what was lost; nothing was recorded")))
        }
    }
}
