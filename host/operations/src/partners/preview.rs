//! Previews a destination's file: builds and names it as for a delivery, and then discards it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use waybill_plugin::{CallError, JobInputs, LimitKind, OutgoingFile, ServedDestination, build_preview};
use waybill_rows::PreviewedRows;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::rows::RowsWait;
use waybill_spool::{Spool, SpoolError};
use waybill_store::Timestamp;

use super::trial::{Trial, bounded};
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};
use crate::jobs::job_parameters::require_parameters;
use crate::text::words::{counted, grouped, shown_line};

const MOST_MIB: u64 = 64;
/// The whole content travels in one answer, and through the database if another host has built it.
const MOST_CONTENT_MIB: u64 = 4;
/// The first lines are taken from this many bytes.
const HEAD_BYTES: usize = 64 << 10;

/// Previews must not take the processor, the disk and the query's database away from deliveries.
static AT_ONCE: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Clone, Copy)]
pub struct PreviewOptions {
    pub lines: usize,
    pub with_content: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The file that would be sent. For a set, this is its archive or else its first file.
    #[serde(flatten)]
    pub file: PreviewedFile,
    /// All files of a set, in their order. Only the first part of a split member has lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<PreviewedFile>,
    /// The members are sent together, in one archive.
    #[serde(default)]
    pub is_archive: bool,
    /// The members are pieces, each of which is a delivery of its own.
    #[serde(default)]
    pub is_in_pieces: bool,
    /// The schedule whose next file this is, with the rows that exist now.
    pub schedule: Option<String>,
    /// The time of that run.
    pub run_at: Option<Timestamp>,
    pub delivery_key: String,
    /// The next serial number. The preview does not use it up.
    pub serial: Option<i64>,
    /// The parameters with which the file was built.
    pub scope: BTreeMap<String, String>,
    /// How many rows were left out, for example because another file has them. Null without a `row_key`.
    pub withheld_rows: Option<u64>,
    /// How many of those were left out because they are invalid.
    #[serde(default)]
    pub invalid_rows: u64,
    /// Why the destination's jobs wait until a person confirms its ledger.
    pub rows_wait: Option<RowsWait>,
    /// The bundle's `row_key` or `send` is not active yet, so a job may take other rows.
    #[serde(default)]
    pub has_other_row_rules: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PreviewedFile {
    /// The name under which the partner would find the file.
    pub name: String,
    /// For a piece whose name has a value: the name as the bundle writes it.
    #[serde(skip)]
    pub name_without_value: Option<String>,
    /// The size of the file as it would be sent.
    pub bytes: u64,
    pub rows: u64,
    /// The first lines of the content, each cut after 1000 characters. Null if the content is not text.
    pub lines: Option<Vec<String>>,
    /// The content goes on after these lines.
    pub has_more: bool,
    /// The host compresses, signs or encrypts the content before it is sent.
    pub is_wrapped: bool,
    /// The host writes this file, as a list of the other files of its set or as their trigger.
    #[serde(default)]
    pub is_list: bool,
    /// The whole content in Base64, if it was asked for. Of a set, each member has its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

impl Preview {
    /// The files whose content is shown: the members of a set, or the single file.
    pub fn files(&self) -> &[PreviewedFile] {
        if self.members.is_empty() { std::slice::from_ref(&self.file) } else { &self.members }
    }

    /// Sentences about what the lines do and do not show.
    pub fn notes(&self) -> Vec<String> {
        let run = self.schedule.as_ref().zip(self.run_at).map(|(name, at)| {
            format!("This is the file of the schedule {name} for its run at {at}, with the rows that exist now.")
        });
        let set = match self.members.len() {
            0 => None,
            _ if self.is_archive => {
                Some(format!("These files are sent together in the archive {} ({}).", self.file.name, self.file.size()))
            }
            1 => None,
            files if self.is_in_pieces => Some(format!("These {files} pieces are sent separately, in any order.")),
            files => Some(format!("These {files} files are sent as one set, in this order.")),
        };
        let wrapped = (self.files().iter().any(|file| file.is_wrapped))
            .then_some("The content is shown as it is before it is compressed, signed or encrypted.");
        let binary = (self.files().iter().any(|file| file.lines.is_none())).then_some(if self.members.is_empty() {
            "The content is not text, so it is not shown."
        } else {
            "Content that is not text is not shown."
        });
        let invalid = (self.invalid_rows > 0).then(|| {
            format!(
                "Like a real job, this preview omits {}, on which the builder fails. After a job has run, `waybill row \
                 owed` says what is wrong.",
                counted(self.invalid_rows, "invalid row")
            )
        });
        let others = self.withheld_rows.map(|rows| rows.saturating_sub(self.invalid_rows));
        let withheld = others.filter(|rows| *rows > 0).map(|rows| {
            format!(
                "Like a real job, this preview omits {} that the query returns, such as rows that were already sent.",
                counted(rows, "row")
            )
        });
        let other_rules = (self.has_other_row_rules)
            .then_some("These `row_key` and `send` settings are not active yet, so a job may select different rows.");
        let wait = self.rows_wait.map(RowsWait::sentence);
        let fixed = [other_rules, wait.as_deref(), wrapped, binary];
        run.into_iter()
            .chain(set)
            .chain(invalid)
            .chain(withheld)
            .chain(fixed.into_iter().flatten().map(str::to_owned))
            .collect()
    }

    pub fn in_words(&self) -> String {
        let mut lines = Vec::new();
        for file in self.files() {
            lines.extend([format!("{}: {}", file.name, file.size()), String::new()]);
            if self.members.is_empty() || file.lines.as_ref().is_some_and(|lines| !lines.is_empty()) {
                lines.extend(file.lines.iter().flatten().map(|line| format!("  {line}")));
                lines.extend(file.has_more.then(|| "  …".to_owned()));
                lines.push(String::new());
            }
        }
        lines.extend(self.notes());
        lines.push("Nothing was sent, and no job was created.".to_owned());
        lines.join("\n")
    }
}

impl PreviewedFile {
    async fn of(
        file: &OutgoingFile,
        encoding: Option<&String>,
        options: PreviewOptions,
    ) -> Result<Self, OperationError> {
        let read = async |most| file.content.read_at(0, most).await.map_err(|error| unavailable(&error));
        let content =
            if options.with_content { Some(data_encoding::BASE64.encode(&read(usize::MAX).await?)) } else { None };
        let text = as_text(&read(HEAD_BYTES).await?, encoding);
        let is_whole = file.content.bytes() <= HEAD_BYTES as u64;
        Ok(Self {
            name: file.name.clone().unwrap_or_default(),
            name_without_value: file
                .member
                .clone()
                .filter(|_| file.piece.as_ref().is_some_and(|one| one.value.is_some())),
            bytes: file.file.bytes(),
            rows: file.rows.unwrap_or(0),
            lines: text.as_ref().map(|text| text.lines().take(options.lines).map(shown_line).collect()),
            has_more: text.is_some_and(|text| !is_whole || text.lines().count() > options.lines),
            is_wrapped: file.file.sha256() != file.content.sha256(),
            is_list: file.rows.is_none(),
            content,
        })
    }

    /// The rows and the size, such as `2 rows, 28 bytes`.
    pub fn size(&self) -> String {
        let amount = |count, one: &str| format!("{} {one}{}", grouped(count), if count == 1 { "" } else { "s" });
        let bytes = amount(self.bytes, "byte");
        if self.is_list { bytes } else { format!("{}, {bytes}", amount(self.rows, "row")) }
    }

    /// `None` if the content was not asked for, or has been damaged.
    pub fn decoded_content(&self) -> Option<Vec<u8>> {
        data_encoding::BASE64.decode(self.content.as_ref()?.as_bytes()).ok()
    }
}

pub async fn preview(
    served: &ServedDestination,
    trial: Trial,
    options: PreviewOptions,
) -> Result<Preview, OperationError> {
    let ServedDestination { bundle, destination } = served;
    if bundle.manifest.members().is_empty()
        && bundle.manifest.builder.builtin().is_some_and(|builtin| builtin.name == "file")
    {
        let text = "this destination accepts only uploaded files, so there is no file to build";
        return Err(OperationError::conflict("NothingToBuild", Message::new(text)));
    }
    let (job, version) = (trial.job(destination), destination.version());
    require_parameters(
        &job.scope,
        version.required_parameters.as_deref().unwrap_or_default(),
        &version.typed_parameters,
    )?;
    let busy =
        |_| OperationError::try_again("Busy", Message::new("this host is busy with two other previews; try again"));
    let _turn = AT_ONCE.try_acquire().map_err(busy)?;

    // The file has no name in this directory, and is gone when the preview ends.
    let own_limit = bundle.manifest.limits.output_bytes();
    let spool = Spool::open(&std::env::temp_dir()).map_err(|error| unavailable(&error))?;
    let numbered =
        destination.for_job(JobInputs { serial: trial.serial, counts: trial.counts, ..JobInputs::default() });
    let rows = PreviewedRows::read(trial.pool.as_ref(), destination, &job.scope).await?;
    let (rows_wait, has_other_row_rules, filter) = (rows.waits, rows.has_other_rules, rows.into_filter(&spool));
    let build = |from| {
        let (job, spool) = (&job, &spool);
        Box::pin(async move { build_preview(bundle, &from, job, spool, own_limit.min(MOST_MIB << 20)).await })
    };
    let building = Box::pin(async {
        match &filter {
            Some(filter) => filter.build(&numbered, std::time::Duration::from_secs(15), build).await,
            None => build(numbered.clone()).await,
        }
    });
    let built = bounded("the file was not built", building).await?.map_err(|error| not_built(&error, own_limit))?;
    let progress =
        filter.map(|filter| version.rows.queries.keys().map(|name| filter.progress(name)).collect::<Vec<_>>());
    let withheld_rows = progress.as_ref().map(|all| all.iter().map(|one| u64::from(one.read - one.taken)).sum());
    let invalid_rows = progress.iter().flatten().map(|one| u64::from(one.invalid)).sum();

    if built.single.is_none() && built.members.is_empty() {
        return Err(OperationError::conflict(
            "NothingToBuild",
            Message::new("no rows are due, so a run would produce no files"),
        ));
    }
    let saved = if built.members.is_empty() { built.single.as_slice() } else { &built.members };
    if options.with_content && saved.iter().map(|one| one.content.bytes()).sum::<u64>() > MOST_CONTENT_MIB << 20 {
        return Err(too_large(&format!("a preview can save at most {MOST_CONTENT_MIB} MiB")));
    }
    let encoding = destination.settings.iter().find(|(name, _)| name == "encoding").map(|(_, label)| label);
    let mut members = Vec::new();
    for file in &built.members {
        let member = bundle.manifest.members().iter().find(|one| Some(one.name.as_str()) == file.member.as_deref());
        let encoding = member.and_then(|one| one.data().and(one.options.get("encoding").or(encoding)));
        // The first part shows what all parts look like.
        let lines = if file.part.is_some_and(|part| part > 1) { 0 } else { options.lines };
        members.push(PreviewedFile::of(file, encoding, PreviewOptions { lines, ..options }).await?);
    }
    let file = match &built.single {
        Some(file) => {
            let with_content = options.with_content && members.is_empty();
            PreviewedFile::of(file, encoding, PreviewOptions { with_content, ..options }).await?
        }
        None => PreviewedFile { content: None, ..members.first().cloned().unwrap_or_default() },
    };
    Ok(Preview {
        file,
        is_in_pieces: bundle.manifest.pieces().is_some(),
        is_archive: built.single.is_some() && !members.is_empty(),
        members,
        run_at: trial.schedule.as_ref().map(|_| trial.at.into()),
        schedule: trial.schedule,
        delivery_key: trial.key,
        serial: trial.serial,
        scope: trial.scope,
        withheld_rows,
        invalid_rows,
        rows_wait,
        has_other_row_rules,
    })
}

/// Decodes the content by the setting `encoding`. Returns `None` if it does not look like text.
fn as_text(head: &[u8], encoding: Option<&String>) -> Option<String> {
    let encoding = encoding.and_then(|label| encoding_rs::Encoding::for_label(label.as_bytes()));
    let (text, ..) = encoding.unwrap_or(encoding_rs::UTF_8).decode(head);
    let undecoded = text.matches(char::REPLACEMENT_CHARACTER).count();
    (!text.contains('\0') && undecoded * 10 <= text.chars().count()).then(|| text.into_owned())
}

fn not_built(error: &CallError, own_limit: u64) -> OperationError {
    let message = |why: &str| Message::new(format!("the file cannot be built: {why}"));
    match error {
        CallError::Limit { limit: LimitKind::Output, .. } if own_limit > MOST_MIB << 20 => {
            too_large(&format!("a preview builds at most {MOST_MIB} MiB"))
        }
        CallError::Host { what, remedy: Remedy::Person } => OperationError::conflict("BuildFailed", message(what)),
        CallError::Host { what, .. } => OperationError::try_again("QueryNotAsked", message(what)),
        CallError::Failed { text, .. } => OperationError::conflict("BuildFailed", message(text)),
        other => OperationError::conflict("BuildFailed", message(&other.to_string())),
    }
}

fn too_large(limit: &str) -> OperationError {
    let text = format!("{limit}, and this file is larger; choose parameters that select fewer rows");
    OperationError::conflict("TooLarge", Message::new(text))
}

fn unavailable(error: &SpoolError) -> OperationError {
    OperationError::refused(RefusalKind::Unavailable, "Unavailable", Message::new(error.to_string()))
}
