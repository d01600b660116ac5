//! A file that was built before its delivery, as a host keeps it for an approval, a resend or a set.

use waybill_attempt::FilePlan;
use waybill_plugin::OutgoingFile;
use waybill_rules::job::facts::FileFacts;
use waybill_spool::SpoolFile;

#[derive(Debug, Clone)]
pub(super) struct KeptBytes {
    pub name: String,
    /// Only a piece has a key of its own.
    pub key: Option<String>,
    pub file: SpoolFile,
    pub rows: Option<u64>,
    pub reference: Option<String>,
}

impl KeptBytes {
    pub fn of(built: &OutgoingFile) -> Self {
        Self {
            name: built.name.clone().unwrap_or_default(),
            key: built.piece.as_ref().map(|piece| piece.key.clone()),
            file: built.file.clone(),
            rows: built.rows,
            reference: built.reference().map(ToOwned::to_owned),
        }
    }

    pub fn facts(&self) -> FileFacts {
        FileFacts { name: self.name.clone(), bytes: self.file.bytes(), sha256: self.file.sha256() }
    }

    pub fn plan(&self) -> FilePlan {
        FilePlan::SendKept { file: self.file.clone(), name: self.name.clone(), rows: self.rows }
    }
}
