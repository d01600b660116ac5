//! Creates a resend: a new delivery, requested by a person, of a file that was delivered before.

use serde::Deserialize;
use uuid::Uuid;

use super::outcome::outcome;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug, Clone)]
pub struct NewResend {
    pub id: Uuid,
    /// A job of the delivery whose file is sent again.
    pub of: Uuid,
    pub by: String,
    pub reason: String,
    /// Another final name. It has no effect on a whole set.
    pub name: Option<String>,
    /// If `of` is the job of a set, all its files are sent again, and not only the last.
    pub whole_set: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum ResendOutcome {
    Created,
    NotDelivered,
    NotKept,
    /// A newer version of one of its rows has been sent.
    Outdated,
    /// An earlier resend has not been settled.
    ResendOpen,
}

/// Creates a resend with its wake-up. Also returns the new job, or else the job that is in the way.
pub async fn create_resend(pool: &Pool, new: &NewResend) -> Result<(ResendOutcome, Uuid), StoreError> {
    let query = sqlx::query!(
        r#"-- store::create_resend
           SELECT outcome AS "outcome!", about AS "about!" FROM create_resend($1, $2, $3, $4, $5, $6)"#,
        new.id,
        new.of,
        new.by,
        new.reason,
        new.name,
        new.whole_set
    );
    let row = run!(pool, "create_resend", query.fetch_one)?;
    Ok((outcome("create_resend", row.outcome)?, row.about))
}
