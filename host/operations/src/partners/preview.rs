//! A destination's real file, built and named as for a delivery, and then thrown away.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use waybill_plugin::{CallError, Destination, JobInputs, LimitKind, ServedDestination, build_preview};
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{Spool, SpoolError};
use waybill_store::Timestamp;

use super::trial::{Trial, bounded};
use crate::error::{OperationError, RefusalKind};
use crate::job_parameters::require_parameters;
use crate::message::Message;
use crate::words::grouped;

const MOST_MIB: u64 = 64;
/// The whole content travels in one answer, and through the database if another host has built it.
const MOST_CONTENT_MIB: u64 = 4;
/// The first lines are taken from this many bytes.
const HEAD_BYTES: usize = 64 << 10;
const LONGEST_LINE: usize = 1000;

/// Previews must not take the processor, the disk and the query's database away from deliveries.
static AT_ONCE: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Clone, Copy)]
pub struct PreviewOptions {
    pub lines: usize,
    pub with_content: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The name under which the partner would find the file.
    pub name: String,
    /// The size of the file as it would be sent.
    pub bytes: u64,
    pub rows: u64,
    /// The first lines of the content, each cut after 1000 characters. Null if the content is not text.
    pub lines: Option<Vec<String>>,
    /// The content goes on after these lines.
    pub has_more: bool,
    /// The host compresses, signs or encrypts the content before it is sent.
    pub is_wrapped: bool,
    /// The schedule whose next file this is, with the rows that exist now.
    pub schedule: Option<String>,
    /// The time of that run.
    pub run_at: Option<Timestamp>,
    pub delivery_key: String,
    /// The next serial number. The preview does not use it up.
    pub serial: Option<i64>,
    /// The parameters with which the file was built.
    pub scope: BTreeMap<String, String>,
    /// The whole content in Base64, if it was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

impl Preview {
    /// The rows and the size, such as `2 rows, 28 bytes`.
    pub fn size(&self) -> String {
        let amount = |count, one: &str| format!("{} {one}{}", grouped(count), if count == 1 { "" } else { "s" });
        format!("{}, {}", amount(self.rows, "row"), amount(self.bytes, "byte"))
    }

    /// Sentences about what the lines do and do not show.
    pub fn notes(&self) -> Vec<String> {
        let run = self.schedule.as_ref().zip(self.run_at).map(|(name, at)| {
            format!("This is the file of the schedule {name} for its run at {at}, with the rows that exist now.")
        });
        let wrapped =
            self.is_wrapped.then_some("The content is shown as it is before it is compressed, signed or encrypted.");
        let binary = self.lines.is_none().then_some("The content is not text, so it is not shown.");
        run.into_iter().chain(wrapped.into_iter().chain(binary).map(str::to_owned)).collect()
    }

    pub fn in_words(&self) -> String {
        let mut lines = vec![format!("{}: {}", self.name, self.size()), String::new()];
        lines.extend(self.lines.iter().flatten().map(|line| format!("  {line}")));
        lines.extend(self.has_more.then(|| "  …".to_owned()));
        lines.push(String::new());
        lines.extend(self.notes());
        lines.push("Nothing was sent, and no job was created.".to_owned());
        lines.join("\n")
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
    if bundle.manifest.builder.builtin().is_some_and(|builtin| builtin.name == "file") {
        let text = "this destination gets only finished files, so there is no file to build";
        return Err(OperationError::conflict("NothingToBuild", Message::new(text)));
    }
    let (job, version) = (trial.job(destination), destination.version());
    require_parameters(
        &job.scope,
        version.required_parameters.as_deref().unwrap_or_default(),
        &version.typed_parameters,
    )?;
    let busy = |_| OperationError::try_again("Busy", Message::new("this host is building two previews; try again"));
    let _turn = AT_ONCE.try_acquire().map_err(busy)?;

    // The file has no name in this directory, and is gone when the preview ends.
    let own_limit = bundle.manifest.limits.output_bytes();
    let draft = Spool::open(&std::env::temp_dir())
        .and_then(|spool| spool.create(own_limit.min(MOST_MIB << 20)))
        .map_err(|error| unavailable(&error))?;
    let numbered = destination.for_job(JobInputs { serial: trial.serial, file: None });
    let file = bounded("the file was not built", build_preview(bundle, &numbered, &job, draft))
        .await?
        .map_err(|error| not_built(&error, own_limit))?;

    let read = async |most| file.content.read_at(0, most).await.map_err(|error| unavailable(&error));
    if options.with_content && file.content.bytes() > MOST_CONTENT_MIB << 20 {
        return Err(too_large(&format!("a preview can save at most {MOST_CONTENT_MIB} MiB")));
    }
    let content =
        if options.with_content { Some(data_encoding::BASE64.encode(&read(usize::MAX).await?)) } else { None };
    let text = as_text(&read(HEAD_BYTES).await?, destination);
    let is_whole = file.content.bytes() <= HEAD_BYTES as u64;
    Ok(Preview {
        lines: text.as_ref().map(|text| text.lines().take(options.lines).map(shown_line).collect()),
        has_more: text.is_some_and(|text| !is_whole || text.lines().count() > options.lines),
        is_wrapped: file.bytes != file.content.bytes(),
        name: file.name,
        bytes: file.bytes,
        rows: file.rows,
        run_at: trial.schedule.as_ref().map(|_| trial.at.into()),
        schedule: trial.schedule,
        delivery_key: trial.key,
        serial: trial.serial,
        scope: trial.scope,
        content,
    })
}

/// Decodes the content by the setting `encoding`. Returns `None` if it does not look like text.
fn as_text(head: &[u8], destination: &Destination) -> Option<String> {
    let named = destination.settings.iter().find(|(name, _)| name == "encoding");
    let encoding = named.and_then(|(_, label)| encoding_rs::Encoding::for_label(label.as_bytes()));
    let (text, ..) = encoding.unwrap_or(encoding_rs::UTF_8).decode(head);
    let undecoded = text.matches(char::REPLACEMENT_CHARACTER).count();
    (!text.contains('\0') && undecoded * 10 <= text.chars().count()).then(|| text.into_owned())
}

/// Control characters other than tabs become their pictures, because some formats use them as separators.
fn shown_line(line: &str) -> String {
    let pictured = |character: char| match character {
        '\0'..' ' if character != '\t' => char::from_u32(0x2400 + u32::from(character)).unwrap_or(' '),
        other => other,
    };
    line.chars().take(LONGEST_LINE).map(pictured).chain(line.chars().nth(LONGEST_LINE).map(|_| '…')).collect()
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
