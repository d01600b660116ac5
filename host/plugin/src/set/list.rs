//! Writes a member that lists the data files of its set, with the sizes and checksums of the bytes that are sent.

use std::sync::Arc;

use futures::future::BoxFuture;
use md5::Digest as _;
use serde_json::json;
use waybill_bundle::{FileList, Member, TextTemplate};
use waybill_source::{FileRows, Rows, SourceError};
use waybill_spool::{SpoolError, SpoolFile};

use super::{SetBuild, invalid};
use crate::destination::Destination;
use crate::destination::open_query::OpenQuery;
use crate::destination::sealing::Origin;
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call_error::{CallError, LimitKind};

pub(super) async fn file<'a>(
    build: &mut SetBuild<'a>,
    member: &'a Member,
    list: &FileList,
    destination: &Destination,
    data_files: &[OutgoingFile],
) -> Result<OutgoingFile, CallError> {
    let name = build.take_name(member, None)?;
    if let Some(data) = &list.written_by {
        let listed = Arc::new(ListedFiles::of(data_files).await?);
        let file = Box::pin(build.data_file(data, destination, listed, &name, u64::MAX)).await?;
        return Ok(build.accept(member, None, name, OutgoingFile { rows: None, ..file }));
    }
    let mut draft = build.draft(u64::MAX)?;
    let line = |template: &TextTemplate, own: &[(&str, String)]| {
        template.fill(&build.values, own).map(|text| text + list.line_ending).map_err(invalid)
    };
    let totals = [
        ("files", data_files.len().to_string()),
        ("rows", data_files.iter().filter_map(|one| one.rows).fold(0, u64::saturating_add).to_string()),
        ("bytes", data_files.iter().map(|one| one.file.bytes()).sum::<u64>().to_string()),
    ];
    if let Some(header) = &list.header {
        draft.write(line(header, &totals)?.as_bytes()).await.map_err(failure)?;
    }
    if let Some(template) = &list.line {
        for one in data_files {
            let name = one.name.clone().unwrap_or_default();
            let own = [
                ("base_name", name.rsplit('/').next().unwrap_or_default().to_owned()),
                ("name", name),
                ("part", one.part.unwrap_or(1).to_string()),
                ("rows", one.rows.unwrap_or(0).to_string()),
                ("bytes", one.file.bytes().to_string()),
                ("sha256", one.file.sha256().to_string()),
                ("md5", if template.has("md5") { md5_of(&one.file).await? } else { String::new() }),
            ];
            draft.write(line(template, &own)?.as_bytes()).await.map_err(failure)?;
        }
    }
    if let Some(footer) = &list.footer {
        draft.write(line(footer, &totals)?.as_bytes()).await.map_err(failure)?;
    }
    let content = draft.finish().await.map_err(failure)?;
    let origin = Origin::Builder { may_encrypt: false, may_compress: false };
    let file = build.sealed(destination, content, &name, origin, None).await?;
    Ok(build.accept(member, None, name, file))
}

/// The data files of a set, as the rows of a query.
struct ListedFiles(FileRows);

impl ListedFiles {
    async fn of(data_files: &[OutgoingFile]) -> Result<Self, CallError> {
        let texts = ["name", "base_name", "sha256", "md5"].map(|name| json!({ "name": name, "of": "text" }));
        let numbers = ["part", "rows", "bytes"].map(|name| json!({ "name": name, "of": "integer" }));
        let mut lines = vec![json!([texts.as_slice(), &numbers].concat()).to_string()];
        for OutgoingFile { name, file, part, rows, .. } in data_files {
            let base_name = name.as_deref().and_then(|name| name.rsplit('/').next());
            let (sha256, md5) = (file.sha256().to_string(), md5_of(file).await?);
            lines.push(json!([name, base_name, sha256, md5, part.unwrap_or(1), rows, file.bytes()]).to_string());
        }
        FileRows::parse(&lines.join("\n")).map(Self).map_err(|fault| CallError::host(fault.what))
    }
}

impl OpenQuery for ListedFiles {
    fn open<'a>(
        &'a self,
        query: &'a str,
        _: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            if query != "files" {
                return Err(SourceError::UnknownQuery {
                    name: query.chars().take(64).collect(),
                    known: "a list has only the query \"files\"".to_owned(),
                });
            }
            Ok(Box::new(self.0.clone()) as Box<dyn Rows>)
        })
    }
}

async fn md5_of(file: &SpoolFile) -> Result<String, CallError> {
    const BLOCK_BYTES: usize = 128 << 10;
    let mut hash = md5::Md5::new();
    for offset in (0..file.bytes()).step_by(BLOCK_BYTES) {
        hash.update(file.read_at(offset, BLOCK_BYTES).await.map_err(failure)?);
    }
    Ok(format!("{:032x}", u128::from_be_bytes(hash.finalize().into())))
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn failure(error: SpoolError) -> CallError {
    match error {
        SpoolError::TooLarge { .. } => CallError::Limit { limit: LimitKind::Output, detail: error.to_string() },
        SpoolError::Full { .. } | SpoolError::Io { .. } => CallError::host(error.to_string()),
    }
}
