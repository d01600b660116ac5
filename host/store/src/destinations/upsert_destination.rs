//! Writes a destination's row, which combines ("joins") its bundle's `partner.toml` and `destinations.toml`.
//!
//! Every host that serves a destination does this when it loads the bundle. The higher revision of the manifest wins,
//! except that a signed bundle which becomes active also replaces a higher one.
//! If the revisions are equal, the operator's settings (address, queries, rules) are replaced if the module `versions`
//! lets the new version become active. The partner's part (manifest, components, contract) must then be unchanged, or
//! one revision would have two meanings. If either manifest has no revision, `versions` alone decides. The write never
//! changes whether the destination is disabled, is unreachable or needs attention.
//!
//! Destinations that are written together may swap names. A new destination can also take the name of one that is
//! disabled and has no open job, which is then renamed to its old name followed by its id. So a removed bundle does not
//! block its successor's name, and a destination with waiting jobs is never renamed.
//!
//! The destinations of a bundle are written together or not at all, so that no row has a revision that no host serves.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::versions::{self, Change, ServedVersion, ServingHost};
use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A destination as a host has assembled it from the bundle's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedDestination {
    pub id: Uuid,
    pub tenant: Uuid,
    /// The operator's name for it.
    pub name: String,
    pub partner: String,
    /// Revision of the manifest, or 0 if it has none.
    pub revision: i32,
    pub manifest: serde_json::Value,
    pub contract: serde_json::Value,
    /// The rules that policy applies to its jobs.
    pub rules: serde_json::Value,
    pub digests: serde_json::Value,
    /// Host and port; stored in lower case.
    pub endpoint: String,
}

/// The digests that may change without a new revision: those of the operator's settings, and those that depend on how
/// this release of Waybill reads the manifest.
const MAY_DIFFER: [&str; 4] = ["settings", "contract", "checked", SPELLINGS];
const SPELLINGS: &str = "manifest_spellings";

/// The result of writing one destination's row.
#[must_use = "only `Joined` is in force"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinOutcome {
    Joined,
    /// Another host has written it from a newer manifest, which stays active.
    Older {
        active: i32,
    },
    /// The same revision is active with another manifest or other components. `differ` names the digests that differ.
    SameRevision {
        differ: Vec<String>,
    },
    /// The id belongs to another tenant or another partner, which can never change.
    Foreign,
    /// The tenant has another destination of this name, which keeps it.
    NameTaken {
        by: Uuid,
    },
    /// The database cannot store one of its values. `why` is the database's message.
    Unfit {
        why: String,
    },
}

impl JoinOutcome {
    /// True if the bundle was refused, so that nothing of it was written.
    pub fn refuses(&self) -> bool {
        !matches!(self, Self::Joined | Self::Older { .. })
    }
}

const ACT: &str = "upsert_destinations";

/// The version of a destination that a host serves, and wants to make active.
pub struct PresentedVersion<'a> {
    pub host: &'a ServingHost,
    pub tenant_name: Option<&'a String>,
    pub version: ServedVersion<'a>,
}

/// Writes destinations to their rows, in the order of their ids and one host at a time. Returns the result for each
/// destination, and the changes that took effect.
///
/// At the first refusal, the results end and nothing is written. A presented version that may not become active is
/// still checked and recorded as served, but leaves the destination's row unchanged.
pub async fn upsert_destinations(
    pool: &Pool,
    joined: &[JoinedDestination],
    presented: &BTreeMap<Uuid, PresentedVersion<'_>>,
) -> Result<(Vec<(Uuid, JoinOutcome)>, Vec<Change>), StoreError> {
    let sort = |error| StoreError::sort(ACT, error);
    let mut in_order: Vec<&JoinedDestination> = joined.iter().collect();
    in_order.sort_by_key(|joined| joined.id);
    let mut connection = pool.acquire(ACT).await?;
    connection.begin().await.map_err(sort)?;
    // A new row has no lock to wait for, and `ON CONFLICT` covers only its id. Without this lock, two hosts that insert
    // it at the same moment would collide in the index on names, with a unique violation or a deadlock.
    sqlx::query!(
        "-- store::upsert_destinations, one host at a time
         SELECT FROM pg_advisory_xact_lock(hashtextextended('destinations', 0))"
    )
    .execute(&mut *connection)
    .await
    .map_err(sort)?;
    let (mut answers, mut changes) = (Vec::new(), Vec::new());
    for one in in_order {
        let presented = presented.get(&one.id);
        let takes_effect = match presented {
            Some(PresentedVersion { host, version, .. }) => {
                versions::may_take_effect(&mut connection, host, version).await.map_err(sort)?
            }
            None => true,
        };
        let joining = if takes_effect {
            upsert_destination(&mut connection, one, presented).await?
        } else {
            compare_with_row(&mut connection, one).await?
        };
        let refused = joining.refuses();
        answers.push((one.id, joining));
        if refused {
            connection.rollback().await.map_err(sort)?;
            return Ok((answers, Vec::new()));
        }
        if let Some(PresentedVersion { host, version, .. }) = presented {
            if takes_effect {
                changes.push(versions::make_active(&mut connection, host, version).await.map_err(sort)?);
            }
            versions::record_served_in(&mut connection, host, version).await.map_err(sort)?;
        }
    }
    if let Some((id, by)) = taken_name(&mut connection, &answers).await? {
        connection.rollback().await.map_err(sort)?;
        answers.retain(|(before, _)| *before < id);
        answers.push((id, JoinOutcome::NameTaken { by }));
        return Ok((answers, Vec::new()));
    }
    connection.commit().await.map_err(sort)?;
    Ok((answers, changes))
}

/// Returns the first written destination whose name another destination keeps, and that other destination.
async fn taken_name(
    connection: &mut Connection,
    answers: &[(Uuid, JoinOutcome)],
) -> Result<Option<(Uuid, Uuid)>, StoreError> {
    let sort = |error| StoreError::sort(ACT, error);
    let ids: Vec<Uuid> = answers.iter().map(|(id, _)| *id).collect();
    sqlx::query!(
        "-- store::upsert_destinations, names that are given up
         UPDATE destinations AS former
         SET name = former.name || ' (' || former.id || ')'
         FROM destinations AS joined
         WHERE joined.id = ANY ($1)
           AND former.id <> ALL ($1)
           AND former.tenant_id = joined.tenant_id
           AND former.name = joined.name
           AND NOT former.enabled
           AND NOT EXISTS (SELECT FROM export_jobs AS job
                           WHERE job.destination_id = former.id
                             AND job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown'))",
        &ids
    )
    .execute(&mut *connection)
    .await
    .map_err(sort)?;
    let taken = sqlx::query!(
        "-- store::upsert_destinations, names that are taken
         SELECT joined.id, other.id AS by
         FROM destinations AS joined
         JOIN destinations AS other
             ON other.tenant_id = joined.tenant_id AND other.name = joined.name AND other.id <> joined.id
         WHERE joined.id = ANY ($1)
         ORDER BY joined.id",
        &ids
    )
    .fetch_all(connection)
    .await
    .map_err(sort)?;
    let is_joined = |id: Uuid| answers.contains(&(id, JoinOutcome::Joined));
    Ok(taken.into_iter().find(|taken| is_joined(taken.id)).map(|taken| (taken.id, taken.by)))
}

async fn upsert_destination(
    connection: &mut Connection,
    joined: &JoinedDestination,
    presented: Option<&PresentedVersion<'_>>,
) -> Result<JoinOutcome, StoreError> {
    let written = sqlx::query!(
        "-- store::upsert_destination
         INSERT INTO destinations AS destination
             (id, tenant_id, name, partner, revision, manifest, contract, rules, digests, endpoint, updated_at,
              tenant_name)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, clock_timestamp(), $12)
         ON CONFLICT (id) DO UPDATE
         SET name = excluded.name,
             tenant_name = excluded.tenant_name,
             revision = excluded.revision,
             manifest = excluded.manifest,
             contract = excluded.contract,
             rules = excluded.rules,
             digests = excluded.digests,
             endpoint = excluded.endpoint,
             updated_at = excluded.updated_at
         WHERE destination.tenant_id = excluded.tenant_id
           AND destination.partner = excluded.partner
           AND (destination.revision < excluded.revision
                OR excluded.revision = 0
                OR (destination.revision > excluded.revision AND $13)
                OR (destination.revision = excluded.revision
                    AND destination.digests - $11::text[] - 'manifest' = excluded.digests - $11::text[] - 'manifest'
                    AND (destination.digests -> 'manifest' IS NOT DISTINCT FROM excluded.digests -> 'manifest'
                         OR destination.digests -> 'manifest_spellings' = excluded.digests -> 'manifest_spellings'
                         OR excluded.digests -> 'manifest_spellings' @> (destination.digests -> 'manifest'))))",
        joined.id,
        joined.tenant,
        joined.name,
        joined.partner,
        joined.revision,
        joined.manifest,
        joined.contract,
        joined.rules,
        joined.digests,
        joined.endpoint.to_lowercase(),
        &MAY_DIFFER.map(str::to_owned)[..],
        presented.and_then(|presented| presented.tenant_name),
        presented.is_some_and(|presented| presented.version.signed_at.is_some())
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error));
    match written {
        Ok(written) if written.rows_affected() == 1 => return Ok(JoinOutcome::Joined),
        Ok(_) => {}
        Err(error) => {
            return match error.code() {
                Some(code) if is_caused_by_values(code) => Ok(JoinOutcome::Unfit { why: describe_error(&error, code) }),
                _ => Err(error),
            };
        }
    }
    Ok(match compare_with_row(connection, joined).await? {
        // The statement above is stricter about the manifest's spellings than this comparison.
        JoinOutcome::Joined => JoinOutcome::SameRevision { differ: Vec::new() },
        refusal => refusal,
    })
}

/// Compares a destination with its row, without writing it.
async fn compare_with_row(connection: &mut Connection, joined: &JoinedDestination) -> Result<JoinOutcome, StoreError> {
    let row = sqlx::query!(
        r#"-- store::upsert_destination, after a refusal
           SELECT revision, digests, tenant_id = $2 AND partner = $3 AS "same!" FROM destinations WHERE id = $1"#,
        joined.id,
        joined.tenant,
        joined.partner
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(if !row.same {
        JoinOutcome::Foreign
    } else if row.revision == 0 || joined.revision == 0 {
        JoinOutcome::Joined
    } else if row.revision == joined.revision {
        let differ = differing_digests(&row.digests, &joined.digests);
        if differ.is_empty() { JoinOutcome::Joined } else { JoinOutcome::SameRevision { differ } }
    } else {
        JoinOutcome::Older { active: row.revision }
    })
}

/// True if a SQLSTATE means that the values cannot be stored: classes 22 (data exception), 23 (constraint violation)
/// and 54 (program limit). Other errors are temporary, such as a lock, a lack of resources or a server shutdown.
fn is_caused_by_values(code: &str) -> bool {
    ["22", "23", "54"].iter().any(|class| code.starts_with(class))
}

fn describe_error(error: &StoreError, code: &str) -> String {
    let cause = std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
    format!("{}, SQLSTATE {code}", cause.lines().next().unwrap_or_default())
}

/// Returns the names of the digests that differ, of those that must be equal under one revision.
pub fn differing_digests(one: &serde_json::Value, other: &serde_json::Value) -> Vec<String> {
    let names: BTreeSet<&String> =
        [one, other].into_iter().filter_map(|digests| digests.as_object()).flat_map(|digests| digests.keys()).collect();
    let differs =
        |name: &&String| !MAY_DIFFER.contains(&name.as_str()) && one.get(name.as_str()) != other.get(name.as_str());
    let spellings = |digests: &serde_json::Value| -> Vec<serde_json::Value> {
        digests
            .get(SPELLINGS)
            .and_then(serde_json::Value::as_array)
            .into_iter()
            .flatten()
            .chain(digests.get("manifest"))
            .cloned()
            .collect()
    };
    let same_manifest = spellings(one).iter().any(|digest| spellings(other).contains(digest));
    names.into_iter().filter(differs).filter(|name| !(same_manifest && *name == "manifest")).cloned().collect()
}
