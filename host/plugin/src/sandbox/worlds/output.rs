//! `output`: the file under construction.

use wasmtime::component::Resource;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{Draft, SpoolError};

use super::State;
use crate::sandbox::bindings::output::{Host, HostFile};
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{HostCallFault, HostTrap, LimitKind};
use crate::sandbox::resources::OutputFile;

const MOST_REFERENCE_BYTES: usize = 200;

/// The file, and whether the plugin tried to make it too large.
pub(crate) struct Output {
    draft: Draft,
    /// The size limit, if the plugin has hit it. The file is then incomplete, whatever the plugin reports.
    exceeded_bytes: Option<u64>,
    /// The word in the file that the partner quotes in its answers.
    pub(crate) reference: Option<String>,
}

impl Output {
    pub(super) fn new(draft: Draft) -> Self {
        Self { draft, exceeded_bytes: None, reference: None }
    }

    pub(super) fn into_draft(self) -> Draft {
        self.draft
    }

    pub(crate) fn exceeded_bytes(&self) -> Option<u64> {
        self.exceeded_bytes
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
        // Blanks around a word do not count in an answer either.
        let trimmed = word.trim();
        if !(1..=MOST_REFERENCE_BYTES).contains(&trimmed.len()) || word.contains(char::is_control) {
            return Ok(Err(Failure::Invalid(format!(
                "a reference must have 1 to {MOST_REFERENCE_BYTES} bytes, and no control character"
            ))));
        }
        output.reference = Some(trimmed.to_owned());
        Ok(Ok(()))
    }

    async fn drop(&mut self, file: Resource<OutputFile>) -> wasmtime::Result<()> {
        self.table.delete(file)?;
        Ok(())
    }
}

pub(crate) fn too_large(limit_bytes: u64) -> String {
    format!(
        "the file would exceed its limit of {limit_bytes} bytes; if that size is expected, raise limits.output_mib in partner.toml"
    )
}
