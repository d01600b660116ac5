//! Builds everything that one job sends: a single file, or the files of a set.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use waybill_rules::export_size::MemberSizes;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::{Spool, SpoolFile};

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::destination::content_rows::ContentRows;
use crate::destination::given_rows::GivenRows;
use crate::destination::row_tables::RowTables;
use crate::destination::watched_rows::watched;
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call_error::CallError;
use crate::sandbox::worlds::RedactionSet;
use crate::set::{SetOptions, build_set};

/// What a job has built.
#[derive(Debug, Clone)]
pub struct BuiltDelivery {
    /// The files in the order in which they are sent. It can be empty only for a run of pieces.
    pub files: Vec<OutgoingFile>,
    /// It is empty unless the job has built a set, which may be in one archive.
    pub member_sizes: MemberSizes,
    /// How many rows the builders read of the only query, or of one with a `row_key`.
    pub content_rows: u64,
    /// The values that the builders received, to be redacted from the destination plugin's texts.
    pub handed: Arc<RedactionSet>,
    /// A digest of what the builders were given: the rows in any order, and the uploaded file. It is `None` if it was
    /// not asked for, or if they were given nothing.
    pub given: Option<Sha256>,
    /// The first rows that the builders read of each query, as JSON. It is `None` if they were not asked for, or if no
    /// query was read.
    pub row_tables: Option<SpoolFile>,
}

/// The optional outputs that the caller wants from a build, besides the files.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// [`BuiltDelivery::given`].
    pub digest: bool,
    /// [`BuiltDelivery::row_tables`].
    pub row_tables: bool,
    /// [`OutgoingFile::content`], if the file is encrypted.
    pub clear_text: bool,
}

/// Builds the job's files from one snapshot.
pub async fn build_delivery(
    bundle: &Bundle,
    destination: &Destination,
    job: &ClaimedJob,
    spool: &Spool,
    wanted: Wanted,
    stop: &CancellationToken,
) -> Result<BuiltDelivery, CallError> {
    let given_rows = wanted.digest.then(Arc::<GivenRows>::default);
    let row_tables = wanted.row_tables.then(Arc::<RowTables>::default);
    let content_rows = Arc::new(ContentRows::of(destination));
    let mut destination = watched(destination, Arc::<ContentRows>::clone(&content_rows));
    if let Some(watcher) = given_rows.clone() {
        destination = watched(&destination, watcher);
    }
    if let Some(watcher) = row_tables.clone() {
        destination = watched(&destination, watcher);
    }
    let limit_bytes = bundle.manifest.limits.output_bytes();
    let mut member_sizes = MemberSizes::new();
    let is_single = bundle.manifest.members().is_empty();
    let keeps_content = wanted.clear_text && destination.encrypts();
    let (files, handed) = if is_single && !keeps_content && bundle.can_build_in_one_pass(&destination) {
        let (file, handed) = Box::pin(bundle.build_in_one_pass(&destination, job, spool, stop)).await?;
        (vec![file], handed)
    } else if is_single {
        let draft = spool.create(limit_bytes).map_err(|error| CallError::host(error.to_string()))?;
        let (built, content, reference) = bundle.build_sealed(&destination, job, draft, stop).await?;
        let rows = (!destination.sends_unchanged()).then_some(built.rows);
        let file = OutgoingFile::new(&destination, built.file, content, rows).await?;
        (vec![OutgoingFile { reference, ..file }], built.handed)
    } else {
        let options = SetOptions { limit_bytes, keeps_content: destination.version().keeping.keep_clear_text };
        let set = build_set(bundle, &destination, job, spool, options, stop).await?;
        for (member, rows) in set.members.iter().filter_map(|file| file.member.clone().zip(file.rows)) {
            *member_sizes.entry(member).or_default() += rows;
        }
        (set.archive.map_or(set.members, |archive| vec![archive]), set.handed)
    };
    let given = match given_rows {
        Some(rows) => rows.digest(destination.inputs.file.as_ref()).await?,
        None => None,
    };
    let row_tables = match row_tables {
        Some(tables) => tables.file(spool).await?,
        None => None,
    };
    Ok(BuiltDelivery { files, member_sizes, content_rows: content_rows.count(), handed, given, row_tables })
}
