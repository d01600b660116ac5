//! `input`: the file that came with the job.

use waybill_rules::job::remedy::Remedy;
use waybill_spool::SpoolFile;

use super::State;
use crate::bindings::input::Host;
use crate::bindings::types::Failure;
use crate::call_error::Fault;

const MOST_BYTES: u32 = 1 << 20;

impl Host for State {
    async fn size(&mut self) -> wasmtime::Result<Option<u64>> {
        Ok(self.input.as_ref().map(SpoolFile::bytes))
    }

    async fn read(&mut self, offset: u64, most: u32) -> wasmtime::Result<Result<Vec<u8>, Failure>> {
        self.usage.host_call("input.read");
        let Some(file) = self.input.as_ref().filter(|_| (1..=MOST_BYTES).contains(&most)) else {
            return Ok(Err(Failure::Invalid(format!(
                "the job must have a file, and a call reads 1 to {MOST_BYTES} bytes"
            ))));
        };
        Ok(file.read_at(offset, most as usize).await.map(Vec::from).map_err(|error| {
            self.note_fault(Fault::Host { what: error.to_string(), remedy: Remedy::AnotherAttempt });
            Failure::Other("the host could not read the job's file".to_owned())
        }))
    }
}
