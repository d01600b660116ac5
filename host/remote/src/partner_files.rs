//! Finds the files that a partner has written, also in dated folders and under names that are not UTF-8.

use std::time::Duration;

use time::OffsetDateTime;
use waybill_rules::answers::AnswerPattern;
use waybill_rules::dated_folders::{last_day_in, split_at_varying_level};
use waybill_rules::job::facts::{Entry, Found};
use waybill_rules::job::names::{NamePattern, Parts};

use crate::error::RemoteError;
use crate::session::Session;
use crate::transport::readable::{RAW, raw_name};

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

/// The entries of some folders.
pub struct Listing {
    pub entries: Vec<Entry>,
    /// Why one of the folders could not be listed. It must not hide the files in the others.
    pub failure: Option<RemoteError>,
}

impl Listing {
    /// Fails unless every folder was listed.
    pub fn complete(self) -> Result<Vec<Entry>, RemoteError> {
        self.failure.map_or(Ok(self.entries), Err)
    }
}

/// Lists at most `most` wanted entries of the folders that match a pattern, in which one level may have a `*`.
pub(crate) async fn list_in(
    session: &Session,
    (folders, recent): (&str, RecentFolders),
    prefix: &str,
    most: usize,
    wanted: impl Fn(&str) -> bool + Clone + Send + 'static,
) -> Result<Listing, RemoteError> {
    let Some((above, level, below)) = split_at_varying_level(folders) else {
        return Ok(Listing { entries: session.list(folders, prefix, most, wanted).await?, failure: None });
    };
    let level = NamePattern::parse(level).map_err(|error| RemoteError::Invalid { why: error.to_string() })?;
    let since = recent.since.map(|since| since - DATE_MARGIN);
    let is_old = move |name: &str| last_day_in(last_part(name)).zip(since).is_some_and(|(day, at)| day < at.date());
    let sees_changes = recent.or_changed && !session.asks_about_each_listed_file();
    let is_candidate =
        move |name: &str| level.matches(last_part(name), Parts::default()) && (sees_changes || !is_old(name));
    let has_changed =
        |folder: &Entry| folder.modified.map(u64::cast_signed) > since.map(OffsetDateTime::unix_timestamp);
    let mut all = Listing { entries: Vec::new(), failure: None };
    for folder in session.list(above, "", usize::MAX, is_candidate).await? {
        if all.entries.len() >= most || folder.kind == "file" || (is_old(&folder.name) && !has_changed(&folder)) {
            continue;
        }
        let (name, wanted) = (format!("{}{below}", folder.name), wanted.clone());
        let raw = raw_name(&name).filter(|_| folder.kind == "other");
        let room = most.saturating_sub(all.entries.len());
        match session.list(raw.as_ref().unwrap_or(&name), prefix, room, move |one| wanted(&one.replace(RAW, ""))).await
        {
            Ok(listed) => {
                all.entries.extend(listed.into_iter().map(|one| Entry { name: one.name.replace(RAW, ""), ..one }));
            }
            // A day without errors has no folder for them.
            Err(error) if error.says_absent() && raw.is_none() => {}
            Err(error) if error.is_refusal() => {
                all.failure
                    .get_or_insert_with(|| RemoteError::Refused { code: None, text: format!("{name:?}: {error}") });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// Lists at most `most` files that match the pattern of a reader and are wanted. Of dated folders, it lists only those
/// that may have got a file after `since`.
pub async fn list_answers(
    session: &Session,
    pattern: &AnswerPattern,
    since: Option<OffsetDateTime>,
    most: usize,
    wanted: impl Fn(&str) -> bool + Clone + Send + 'static,
) -> Result<Listing, RemoteError> {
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
