//! The options that limit a retry or a give-up to some rows.

use std::path::PathBuf;

use crate::cli::row::read_keys;

#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Only the row with this key. Repeat it for several rows, or for each column of a key.
    #[arg(long = "only", value_name = "KEY", allow_negative_numbers = true, conflicts_with = "destination")]
    pub keys: Option<Vec<String>>,
    /// Only the rows in this file, which has one key per line, up to 10,000.
    #[arg(long = "keys", value_name = "FILE", conflicts_with = "destination")]
    key_file: Option<PathBuf>,
}

impl Selection {
    pub fn read_file(&self) -> anyhow::Result<Option<String>> {
        self.key_file.as_deref().map(read_keys).transpose()
    }
}
