//! `input`: the file that came with the job, or the partner's answer.

use waybill_rules::job::remedy::Remedy;
use waybill_spool::SpoolFile;

use super::State;
use crate::sandbox::bindings::input::Host;
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::HostCallFault;

const MOST_BYTES: u32 = 1 << 20;

impl Host for State {
    async fn size(&mut self) -> wasmtime::Result<Option<u64>> {
        Ok(self.input.as_ref().map(SpoolFile::bytes))
    }

    async fn read(&mut self, offset: u64, most: u32) -> wasmtime::Result<Result<Vec<u8>, Failure>> {
        self.usage.host_call("input.read");
        if self.input.is_some() && most > MOST_BYTES {
            let what = format!("it asked for more than {MOST_BYTES} bytes of its input at once, and got none");
            self.note_fault(HostCallFault::Rows { what });
        }
        let Some(file) = self.input.as_ref().filter(|_| (1..=MOST_BYTES).contains(&most)) else {
            return Ok(Err(Failure::Invalid(format!(
                "the job must have a file, and a call reads 1 to {MOST_BYTES} bytes"
            ))));
        };
        let read = file.read_at(offset, most as usize).await;
        self.redact_last_error();
        if let (Some(reading), Ok(bytes)) = (&mut self.reading, &read) {
            reading.remember(offset, bytes);
        }
        Ok(read.map(Vec::from).map_err(|error| {
            self.note_fault(HostCallFault::Host { what: error.to_string(), remedy: Remedy::AnotherAttempt });
            Failure::Other("the host could not read the job's file".to_owned())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_read_of_the_jobs_file_has_at_most_1_mib() {
        let directory = tempfile::tempdir().unwrap();
        let (spool, content) = (waybill_spool::Spool::open(directory.path()).unwrap(), vec![7_u8; 2 << 20]);
        let mut draft = spool.create(2 << 20).unwrap();
        draft.write(&content).await.unwrap();
        let mut state = State::for_test();
        state.input = Some(draft.finish().await.unwrap());
        let within = Host::read(&mut state, 0, MOST_BYTES).await.unwrap();
        assert!(matches!(within, Ok(bytes) if bytes.len() == 1 << 20));
        assert!(state.fault().is_none());
        let beyond = Host::read(&mut state, 0, MOST_BYTES + 1).await.unwrap();
        assert!(matches!(beyond, Err(Failure::Invalid(text)) if text.contains("1 to 1048576 bytes")));
        assert!(state.fault().is_some(), "a builder that ignores the refusal would send a file without that input");
    }
}
