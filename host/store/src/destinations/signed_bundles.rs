//! What hosts record about whole bundles: the newest signed copy of each, and the copies that they refuse.

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// The newest signed copy of a partner's bundle that a host has accepted whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewestCopy {
    pub partner: String,
    pub at: Timestamp,
    /// The digest of its list of files.
    pub list: String,
}

/// Returns the newest copy of one partner's bundle, or those of all partners.
pub async fn newest(pool: &Pool, partner: Option<&str>) -> Result<Vec<NewestCopy>, StoreError> {
    let query = sqlx::query_as!(
        NewestCopy,
        r#"-- store::newest_signed_bundles
           SELECT partner AS "partner!", signed_at AS "at!: _", list AS "list!" FROM signed_bundles WHERE partner = $1
           UNION ALL
           SELECT partner, signed_at, list FROM signed_bundles WHERE $1 IS NULL"#,
        partner
    );
    run!(pool, "newest_signed_bundles", query.fetch_all)
}

/// Records these copies, unless later ones are known.
pub async fn record(pool: &Pool, copies: &[NewestCopy]) -> Result<(), StoreError> {
    let partners: Vec<_> = copies.iter().map(|copy| copy.partner.clone()).collect();
    let dates: Vec<_> = copies.iter().map(|copy| copy.at.0).collect();
    let lists: Vec<_> = copies.iter().map(|copy| copy.list.clone()).collect();
    let query = sqlx::query!(
        "-- store::record_signed_bundles
         SELECT FROM record_signed_bundles($1, $2, $3)",
        &partners,
        &dates,
        &lists
    );
    run!(pool, "record_signed_bundles", query.execute).map(drop)
}

/// Writes an audit entry for each pair of a bundle's name and the reason why this host refuses it.
pub async fn audit_refusals(pool: &Pool, host: &str, refusals: &[(String, String)]) -> Result<(), StoreError> {
    // A reason can quote a file, and PostgreSQL stores no zero byte.
    let (bundles, reasons): (Vec<_>, Vec<_>) =
        refusals.iter().map(|(bundle, why)| (bundle.clone(), why.replace('\0', " "))).unzip();
    let query = sqlx::query!(
        "-- store::audit_refused_bundles
         SELECT FROM audit_refused_bundles($1, $2, $3)",
        host,
        &bundles,
        &reasons
    );
    run!(pool, "audit_refused_bundles", query.execute).map(drop)
}
