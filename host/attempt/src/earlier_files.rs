//! Before a destination with a new ledger sends its first file, searches the partner's server for files that match the
//! bundle's name patterns.
//!
//! Such files suggest that another installation has already sent rows, which this one would send again.

use waybill_remote::Session;
use waybill_rules::job::names::{NamePattern, Parts, fold_name};

use super::connect;
use super::context::AttemptContext;
use super::record::{AttemptEnd, AttemptRecord, ReleaseReason};

const MOST_FILES: usize = 1000;
/// A pattern with fewer fixed letters and digits, such as `{key}.csv`, would also match other people's files.
const FEWEST_FIXED_CHARACTERS: usize = 3;

/// Ends the attempt if a person must first say which rows the partner has.
pub(super) async fn check(context: &AttemptContext, record: &dyn AttemptRecord) -> Result<(), AttemptEnd> {
    let manifest = &context.bundle.manifest;
    if manifest.api().is_some() || !context.destination.version().rows.withholds() {
        return Ok(());
    }
    let patterns: Vec<_> = manifest.data_patterns(context.destination.zips()).iter().filter_map(recognizable).collect();
    if patterns.is_empty() || !record.has_new_ledger().await? {
        return Ok(());
    }
    let session = connect::connect(context, record.job_age()).await?;
    let checked = search(&session, record, patterns).await;
    connect::give_back(context, session).await;
    checked
}

async fn search(session: &Session, record: &dyn AttemptRecord, patterns: Vec<NamePattern>) -> Result<(), AttemptEnd> {
    for pattern in patterns {
        let folder = pattern.folder(Parts::default()).to_string();
        let directory = fold_name(&session.server().folder(&pattern.to_string()));
        match session.list(&folder, "", MOST_FILES, move |name| pattern.matches(name, Parts::default())).await {
            Ok(entries) => {
                let files = entries.iter().filter(|entry| entry.kind == "file");
                let names: Vec<_> = files.map(|file| fold_name(last_part(&file.name))).collect();
                record.note_earlier_files(&directory, &names).await?;
            }
            // Many partners allow only uploads, and must still get their first file.
            Err(error) if session.is_usable() => {
                tracing::info!(%error, "the partner's folder cannot be searched for earlier files");
            }
            Err(error) => return Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: error.to_string() })),
        }
    }
    Ok(())
}

/// Returns a pattern that matches the file name of any job. Returns `None` if those names are not all in one folder, or
/// are too generic to tell this bundle's files from others.
fn recognizable(pattern: &NamePattern) -> Option<NamePattern> {
    let mut text = pattern.to_string().replace("{key}", "*");
    while text.contains("**") {
        text = text.replace("**", "*");
    }
    let name = last_part(&text);
    let fixed = name.split('.').next()?.chars().filter(|one| one.is_alphanumeric()).count();
    let has_one_folder = !text.strip_suffix(name)?.contains('*');
    NamePattern::parse(&text).ok().filter(|_| has_one_folder && fixed >= FEWEST_FIXED_CHARACTERS)
}

fn last_part(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, last)| last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_fixed_text_in_one_folder_is_recognizable() {
        for (pattern, expected) in [
            ("acme-*-{key}.csv.pgp", Some("acme-*-*.csv.pgp")),
            ("in/PAY*{key}.xml", Some("in/PAY*.xml")),
            ("orders/{key}.csv.pgp", None),
            ("*/orders-{key}.csv", None),
        ] {
            let found = recognizable(&NamePattern::parse(pattern).unwrap());
            assert_eq!(found.map(|one| one.to_string()).as_deref(), expected, "{pattern}");
        }
    }
}
