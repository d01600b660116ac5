//! Packs all files of a set into one ZIP archive, which is then sent as an ordinary single file.

use waybill_envelope::FileLabel;

use super::SetBuild;
use crate::destination::Destination;
use crate::destination::sealing::seal_archive;
use crate::outgoing_file::OutgoingFile;
use crate::row_labels::Reference;
use crate::sandbox::call_error::CallError;

pub(super) async fn pack(
    build: &SetBuild<'_>,
    destination: &Destination,
    members: &[OutgoingFile],
) -> Result<OutgoingFile, CallError> {
    let SetBuild { bundle, job, stop, options, .. } = build;
    bundle.require_recipients(destination)?;
    let has_plugin = bundle.prepared.destination.is_some();
    let name = if has_plugin { Some(bundle.final_name(destination, job, stop).await?) } else { None };
    let packed = async |destination: &Destination| {
        let entries = members.iter().map(|one| (one.name.clone().unwrap_or_default(), one.file.clone())).collect();
        let label = FileLabel { final_name: name.clone().unwrap_or_default(), date: job.created_at };
        seal_archive(destination, entries, label, options.limit_bytes, stop).await
    };
    let file = packed(destination).await?;
    let content = if options.keeps_content && destination.encrypts() {
        packed(&destination.without_encryption()).await?
    } else {
        file.clone()
    };
    let has_several_tables = members.iter().filter(|one| one.rows.is_some()).count() > 1;
    let mut of_rows: Vec<_> = members.iter().flat_map(OutgoingFile::row_labels).collect();
    for labels in &mut of_rows {
        labels.has_only_words = has_several_tables;
    }
    Ok(OutgoingFile {
        name,
        member: None,
        part: None,
        piece: None,
        rows_read: None,
        reference: Reference { of_file: members.iter().find_map(|one| one.reference.of_file.clone()), of_rows },
        file,
        content,
        content_bytes: members.iter().map(|one| one.content_bytes).sum(),
        is_encrypted: destination.encrypts(),
        rows: members.iter().filter_map(|one| one.rows).reduce(u64::saturating_add),
    })
}
