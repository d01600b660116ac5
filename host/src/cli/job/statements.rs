//! The options that `job retry` and `job resend` share.

/// What a person may have to state before a file that did not arrive, or may not have, is sent again.
#[derive(Debug, clap::Args)]
pub(super) struct Statements {
    /// Explain why earlier attempts can no longer upload their file. Required if one still might.
    #[arg(long, value_name = "WORDS")]
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded. Without it, nothing is overwritten.
    #[arg(long, value_name = "REF")]
    pub overwrite_agreement: Option<String>,
    /// Confirm that the partner has removed the file that was last seen under the final name.
    #[arg(long)]
    pub file_removed: bool,
    /// Refuse if the file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    #[arg(long)]
    pub only_if_unsent: bool,
    /// Rebuild the file from current data instead of sending the stored copy.
    #[arg(long)]
    pub build_anew: bool,
}
