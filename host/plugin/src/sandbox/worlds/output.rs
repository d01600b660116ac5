//! `output`: the file under construction.

use wasmtime::component::Resource;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{Draft, SpoolError};

use super::State;
use crate::row_labels::{LabelDraft, SpooledLabel};
use crate::sandbox::bindings::output::{Host, HostFile, Label, RowLabel};
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{HostCallFault, HostTrap, LimitKind};
use crate::sandbox::resources::OutputFile;

const MOST_REFERENCE_BYTES: usize = 200;
const MOST_LABELS: usize = 4096;

/// The file, and whether the plugin tried to make it too large.
pub(crate) struct Output {
    draft: Draft,
    /// The size limit, if the plugin has hit it. The file is then incomplete, whatever the plugin reports.
    exceeded_bytes: Option<u64>,
    /// The identifier in the file that the partner quotes in its answers.
    pub(crate) reference: Option<String>,
    labels: Option<LabelDraft>,
}

impl Output {
    pub(super) fn new(draft: Draft) -> Self {
        Self { draft, exceeded_bytes: None, reference: None, labels: None }
    }

    async fn add_labels(&mut self, query: &str, labels: &[(u64, SpooledLabel)]) -> Result<(), String> {
        let draft = match &mut self.labels {
            Some(draft) => draft,
            none => none.insert(LabelDraft::new(self.draft.spool()).map_err(|error| error.to_string())?),
        };
        draft.add(query, labels).await
    }

    pub(super) fn into_draft(self) -> Draft {
        self.draft
    }

    pub(crate) fn exceeded_bytes(&self) -> Option<u64> {
        self.exceeded_bytes
    }
}

impl State {
    pub(crate) fn take_labels(&mut self) -> Option<LabelDraft> {
        self.output.as_mut()?.labels.take()
    }
}

impl Host for State {}

impl HostFile for State {
    async fn write(&mut self, file: Resource<OutputFile>, bytes: Vec<u8>) -> wasmtime::Result<Result<(), Failure>> {
        self.table.get(&file)?;
        self.usage.host_call("output.write");
        let Some(output) = &mut self.output else {
            return Err(HostTrap::Host("a call without a file was given one".to_owned()).into());
        };
        if let Some(limit_bytes) = output.exceeded_bytes {
            // The first write over the limit returned a failure. A plugin that keeps writing is stopped.
            return Err(HostTrap::Limit { limit: LimitKind::Output, detail: too_large(limit_bytes) }.into());
        }
        match output.draft.write(&bytes).await {
            Ok(()) => Ok(Ok(())),
            Err(SpoolError::TooLarge { limit_bytes }) => {
                output.exceeded_bytes = Some(limit_bytes);
                Ok(Err(Failure::Forbidden(too_large(limit_bytes))))
            }
            Err(error @ (SpoolError::Full { .. } | SpoolError::Io { .. })) => {
                self.note_fault(HostCallFault::Host { what: error.to_string(), remedy: Remedy::AnotherAttempt });
                Ok(Err(Failure::Other("the host could not store the file".to_owned())))
            }
        }
    }

    async fn reference(&mut self, file: Resource<OutputFile>, word: String) -> wasmtime::Result<Result<(), Failure>> {
        self.table.get(&file)?;
        self.usage.host_call("output.reference");
        let Some(output) = &mut self.output else {
            return Err(HostTrap::Host("a call without a file was given one".to_owned()).into());
        };
        if !is_quotable(&word) {
            return Ok(Err(Failure::Invalid(format!(
                "a reference must have 1 to {MOST_REFERENCE_BYTES} bytes, and no control character"
            ))));
        }
        output.reference = Some(word.trim().to_owned());
        Ok(Ok(()))
    }

    async fn label_rows(
        &mut self,
        file: Resource<OutputFile>,
        query: String,
        labels: Vec<RowLabel>,
    ) -> wasmtime::Result<Result<(), Failure>> {
        self.table.get(&file)?;
        self.usage.host_call("output.label-rows");
        let Some(output) = &mut self.output else {
            return Err(HostTrap::Host("a call without a file was given one".to_owned()).into());
        };
        if labels.len() > MOST_LABELS {
            return Ok(Err(Failure::Invalid(format!("a call may have at most {MOST_LABELS} labels"))));
        }
        let spooled = labels.into_iter().map(|RowLabel { row, label }| match label {
            Label::Word(word) => is_quotable(&word).then_some((row, SpooledLabel::Word(word))),
            Label::Line(line) => Some((row, SpooledLabel::Line(line))),
            Label::Position(position) => Some((row, SpooledLabel::Position(position))),
        });
        let Some(spooled) = spooled.collect::<Option<Vec<_>>>() else {
            return Ok(Err(Failure::Invalid(format!(
                "a row's label must have 1 to {MOST_REFERENCE_BYTES} bytes, and no control character"
            ))));
        };
        Ok(output.add_labels(&query, &spooled).await.map_err(|what| {
            self.note_fault(HostCallFault::Host { what, remedy: Remedy::AnotherAttempt });
            Failure::Other("the host could not store the labels".to_owned())
        }))
    }

    async fn drop(&mut self, file: Resource<OutputFile>) -> wasmtime::Result<()> {
        self.table.delete(file)?;
        Ok(())
    }
}

/// True if the text is valid as a reference or a label. Surrounding blanks are ignored, as they are in an answer.
fn is_quotable(word: &str) -> bool {
    (1..=MOST_REFERENCE_BYTES).contains(&word.trim().len()) && !word.contains(char::is_control)
}

pub(crate) fn too_large(limit_bytes: u64) -> String {
    format!(
        "the file would exceed its limit of {limit_bytes} bytes; if that size is expected, raise limits.output_mib in partner.toml"
    )
}
