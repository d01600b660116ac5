//! In recovery mode, imports into the database the journal lines that it has lost.
//!
//! Each host imports its own journal, so the person who runs the recovery needs no access to the hosts' disks.

use std::collections::HashSet;
use std::sync::Arc;

use uuid::Uuid;
use waybill_rules::job::status::Role;

use super::journal::{Journal, Line, State};
use super::journal_entries::journal_requests;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::hosts::JournalGap;

/// The approximate size of the lines that one statement imports.
const PAGE_BYTES: usize = 1 << 20;

/// Registers this data directory's journal in the database, and imports it if a recovery needs it. Only a worker
/// creates a journal, and copies people's requests to it.
pub async fn register_journal(pool: &Pool) -> Result<(), StoreError> {
    let is_worker = pool.role() == Role::Worker;
    let journal = pool.witness().map(|witness| &witness.journal);
    let Some(journal) = journal.filter(|journal| is_worker || journal.folder().join("state.json").exists()) else {
        return Ok(());
    };
    let (state, end) = journal.with_files(Journal::end).await?;
    let query = sqlx::query_scalar!(
        "-- store::register_journal
         SELECT register_journal($1, $2, $3)",
        state.id,
        place(journal),
        end
    );
    if let Some(history) = run!(pool, "register_journal", query.fetch_one)? {
        let (lost, has_gap) = find_lost(pool, journal, state).await?;
        import_lines(pool, journal, state, &lost).await?;
        let query = sqlx::query!(
            "-- store::finish_journal_import
             SELECT FROM finish_journal_import($1, $2, $3, $4)",
            state.id,
            history,
            end,
            has_gap
        );
        run!(pool, "finish_journal_import", query.execute)?;
        if is_worker {
            tracing::info!(has_gap, "the journal was copied to the database for recovery (waybill database recover)");
        }
    }
    if is_worker { journal_requests(pool, state.id).await } else { Ok(()) }
}

/// Returns the latest gap in the journal of a worker's pool. A journal that cannot be opened counts as having a gap
/// that has not ended.
pub async fn journal_gap(pool: &Pool) -> Option<JournalGap> {
    let journal = &pool.witness()?.journal;
    let ended_at = match journal.with_files(Journal::end).await {
        Ok((state, _)) => state.gap?.next_publish,
        Err(_) => None,
    };
    Some(JournalGap { place: place(journal), ended_at })
}

/// Returns the attempt ids of the lines that the database has lost, and whether the journal lacks a part that may be
/// newer than the backup.
async fn find_lost(pool: &Pool, journal: &Arc<Journal>, state: State) -> Result<(HashSet<Uuid>, bool), StoreError> {
    let (mut lost, mut has_gap, mut is_past_backup) = (HashSet::new(), false, false);
    for number in 1..=state.last_file {
        let lines = journal.with_files(move |journal| journal.read(number)).await?;
        let dated = lines.iter().flatten().filter_map(|line| Some((line.job, line.attempt, line.at?.0)));
        let (jobs, attempts, times): (Vec<_>, Vec<_>, Vec<_>) = dated.collect();
        if !jobs.is_empty() {
            let query = sqlx::query_scalar!(
                r#"-- store::lost_attempts
                   SELECT lost_attempts($1, $2, $3) AS "attempts!""#,
                &jobs,
                &attempts,
                &times
            );
            lost.extend(run!(pool, "lost_attempts", query.fetch_one)?);
        }
        for line in lines {
            match line {
                None => has_gap = true,
                Some(Line { part, attempt, .. }) if part == "publish" => {
                    is_past_backup |= lost.contains(&attempt);
                    // A gap is harmless if it is followed by a publish that the backup contains.
                    has_gap &= is_past_backup;
                }
                Some(_) => {}
            }
        }
    }
    Ok((lost, has_gap))
}

async fn import_lines(
    pool: &Pool,
    journal: &Arc<Journal>,
    state: State,
    lost: &HashSet<Uuid>,
) -> Result<(), StoreError> {
    const ACT: &str = "import_journal_lines";
    for number in 1..=state.last_file {
        let lines = journal.with_files(move |journal| journal.read(number)).await?;
        let mut lines: Vec<Line> = lines.into_iter().flatten().filter(|line| lost.contains(&line.attempt)).collect();
        while !lines.is_empty() {
            let (mut page, mut bytes) = (Vec::new(), 0);
            while let Some(line) = lines.pop_if(|_| bytes < PAGE_BYTES) {
                let text = serde_json::to_string(&line).map_err(|error| StoreError::unreadable(ACT, error))?;
                bytes += text.len();
                page.push(text);
            }
            let query = sqlx::query!(
                "-- store::import_journal_lines
                 SELECT FROM import_journal_lines($1, $2)",
                state.id,
                &page
            );
            run!(pool, ACT, query.execute)?;
        }
    }
    Ok(())
}

/// Names the machine and the data directory, by which a person recognizes the host.
fn place(journal: &Journal) -> String {
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let folder = std::path::absolute(journal.folder()).unwrap_or_else(|_| journal.folder().to_owned());
    format!("{}:{}", machine.trim(), folder.parent().unwrap_or(&folder).display())
}
