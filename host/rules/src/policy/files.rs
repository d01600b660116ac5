//! Decides whether a destination accepts a job's finished file. This is checked at an edit, and again before every
//! claim.

use super::evaluate::Rejection;

/// What a destination says about finished files.
#[derive(Debug, Clone, Copy)]
pub struct FileTerms {
    pub takes_files: bool,
    pub most_bytes: u64,
}

impl FileTerms {
    /// Why the destination does not take a file of this size.
    pub fn refusal(self, bytes: u64) -> Option<Rejection> {
        if !self.takes_files {
            let sentence =
                "The job has an uploaded file, but the destination does not accept those (`files` in its rules)."
                    .to_owned();
            return Some(Rejection { code: "files_forbidden", sentence });
        }
        (bytes > self.most_bytes).then(|| Rejection {
            code: "file_too_large",
            sentence: format!(
                "The job's file has {bytes} bytes, and the destination's limit is {} MiB (`output_mib` in partner.toml).",
                self.most_bytes >> 20
            ),
        })
    }
}
