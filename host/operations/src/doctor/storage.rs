//! The checks for writes that have failed: in the database, and in the hosts' journals.

use time::{Duration, OffsetDateTime};
use waybill_rules::attention::AttentionKind;
use waybill_store::attention::findings::RecordedFinding;
use waybill_store::hosts::Host;
use waybill_store::{Pool, StoreError};

use super::diagnosis::{Diagnosis, check};
use crate::attention::snoozes::Snoozes;

pub const DATABASE_DISK_ADVICE: &str = "Enlarge the disk. Do not delete any of PostgreSQL's files. Waiting jobs then continue automatically, and this \
     finding clears a few minutes after the last failed write. To slow the database's growth, set [retention] and \
     run `waybill purge` daily.";

/// How long a gap in a journal is reported. A journal covers no backup older than this, with or without a gap.
const JOURNAL_KEPT_FOR: Duration = Duration::days(35);

pub(super) fn diagnoses(hosts: &[Host], now: OffsetDateTime) -> Vec<Diagnosis> {
    // The time makes each gap a finding of its own, which an earlier snooze does not cover.
    let gaps = hosts.iter().filter_map(|host| host.report.journal_gap.as_ref()).filter_map(|gap| match gap.ended_at {
        None => Some(format!("the journal in {} has a gap, and has recorded no delivery since", gap.place)),
        Some(at) => (now - at.0 < JOURNAL_KEPT_FOR)
            .then(|| format!("the journal in {} has a gap, and covers only backups taken after {at}", gap.place)),
    });
    vec![
        database_disk(hosts),
        check(
            AttentionKind::JournalGap,
            gaps,
            "The host could not write its journal. If you restored an earlier backup, you would have to ask the partners what they received. Make sure that the data directory is writable and has room, and keep the journal. Once this host has delivered another file, take a new backup of the database. Then run `waybill doctor snooze journal_gap --for 35d --reason 'backed up'`.",
        ),
    ]
}

fn database_disk(hosts: &[Host]) -> Diagnosis {
    let is_full = hosts.iter().any(|host| host.running && host.report.database_full);
    check(AttentionKind::DatabaseDisk, is_full.then(|| "the database's disk is full".to_owned()), DATABASE_DISK_ADVICE)
}

/// A full database may have no room to record this finding, so the status takes it from the hosts' reports.
pub(crate) async fn full_disk(pool: &Pool, hosts: &[Host]) -> Result<Option<RecordedFinding>, StoreError> {
    let diagnosis = database_disk(hosts);
    if diagnosis.items.is_empty() {
        return Ok(None);
    }
    Ok(diagnosis.apart_from(&Snoozes::read(pool).await?).recorded().next())
}

/// True if a full disk explains frequent reclaims of outbox entries. Dispatchers cannot finish their claims while the
/// database's disk is full, and reclaims are counted for an hour.
pub(super) fn explains_reclaims(hosts: &[Host], now: OffsetDateTime) -> bool {
    hosts.iter().filter_map(|host| host.report.database_full_at).any(|at| now - at.0 < Duration::minutes(70))
}
