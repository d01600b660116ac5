//! The builder of a partner who gets only finished files. It copies the job's file, and is the place to start for a
//! builder that changes one.

use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output, input};

struct FileBuilder;

impl Builder for FileBuilder {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Vec::new())
    }

    fn build(_: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let size = input::size().ok_or("this partner gets finished files: create the job with --file")?;
        let (mut offset, mut breaks, mut is_in_line) = (0, 0, false);
        while offset < size {
            let bytes = input::read(offset, 1 << 16)?;
            output.append(&bytes)?;
            offset += bytes.len() as u64;
            breaks += bytes.split(|byte| *byte == b'\n').skip(1).count() as u64;
            is_in_line = !bytes.ends_with(b"\n");
        }
        Ok(Built { rows: breaks + u64::from(is_in_line) })
    }
}

waybill_guest::export_builder!(FileBuilder);
