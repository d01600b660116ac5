//! Finds the files that a partner has written, also in dated folders and under names that are not UTF-8.

use std::time::Duration;

use time::OffsetDateTime;
use waybill_rules::answers::AnswerPattern;
use waybill_rules::dated_folders::{last_day_in, split_at_varying_level};
use waybill_rules::job::facts::{Entry, Found};
use waybill_rules::job::names::{NamePattern, Parts};

use crate::error::RemoteError;
use crate::session::Session;
use crate::transport::readable::raw_name;

/// A folder's date may be in another time zone, or be the previous business day.
const DATE_MARGIN: Duration = Duration::from_hours(5 * 24);

/// Which dated folders may have the wanted files. A folder without a date in its name always may.
#[derive(Clone, Copy)]
pub(crate) struct RecentFolders {
    /// The files were written after this time. With `None`, no folder is too old.
    pub since: Option<OffsetDateTime>,
    /// An old folder counts too if the server shows that it has changed since.
    pub or_changed: bool,
}

/// Lists at most `most` wanted entries of the folders that match a pattern, in which one level may have a `*`.
pub(crate) async fn list_in(
    session: &Session,
    (folders, recent): (&str, RecentFolders),
    prefix: &str,
    most: usize,
    wanted: impl Fn(&str) -> bool + Clone + Send + 'static,
) -> Result<Vec<Entry>, RemoteError> {
    let Some((above, level, below)) = split_at_varying_level(folders) else {
        return session.list(folders, prefix, most, wanted).await;
    };
    let level = NamePattern::parse(level).map_err(|error| RemoteError::Invalid { why: error.to_string() })?;
    let since = recent.since.map(|since| since - DATE_MARGIN);
    let is_old = move |name: &str| last_day_in(last_part(name)).zip(since).is_some_and(|(day, at)| day < at.date());
    let sees_changes = recent.or_changed && !session.asks_about_each_listed_file();
    let is_candidate =
        move |name: &str| level.matches(last_part(name), Parts::default()) && (sees_changes || !is_old(name));
    let has_changed =
        |folder: &Entry| folder.modified.map(u64::cast_signed) > since.map(OffsetDateTime::unix_timestamp);
    let mut entries = Vec::new();
    for folder in session.list(above, "", usize::MAX, is_candidate).await? {
        if folder.kind == "file" || (is_old(&folder.name) && !has_changed(&folder)) {
            continue;
        }
        let room = most.saturating_sub(entries.len());
        match session.list(&format!("{}{below}", folder.name), prefix, room, wanted.clone()).await {
            Ok(listed) => entries.extend(listed),
            // A day without errors has no folder for them. An escaped name is absent too, but must not be passed over.
            Err(error) if error.says_absent() && raw_name(&folder.name).is_none() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}

/// Lists at most `most` files that match the pattern of a reader and are wanted. Of dated folders, it lists only those
/// that may have got a file after `since`.
pub async fn list_answers(
    session: &Session,
    pattern: &AnswerPattern,
    since: Option<OffsetDateTime>,
    most: usize,
    wanted: impl Fn(&str) -> bool + Clone + Send + 'static,
) -> Result<Vec<Entry>, RemoteError> {
    let (own, folders) = (pattern.clone(), (pattern.folder(), RecentFolders { since, or_changed: true }));
    list_in(session, folders, pattern.prefix(), most, move |name| own.matches(name) && wanted(name)).await
}

/// Observes a name from a listing, which is escaped if it is not UTF-8. Also returns the name under which the session
/// can read that file.
pub async fn locate(session: &Session, listed: &str) -> Result<(String, Found), RemoteError> {
    if let Some(raw) = raw_name(listed).filter(|_| !session.capabilities().creates_whole) {
        match session.stat(&raw).await {
            Ok(found @ Found::Present(_)) => return Ok((raw, found)),
            Err(error) if !error.is_refusal() => return Err(error),
            // The name may really contain what looks like an escape.
            Ok(_) | Err(_) => {}
        }
    }
    Ok((listed.to_owned(), session.stat(listed).await?))
}

fn last_part(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}
