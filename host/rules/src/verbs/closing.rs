//! What the plan of a give-up tells the code that carries it out.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::status::delivery::FileState;

/// What becomes of the rows of a delivery that is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowsDecision {
    /// They go into the next file.
    Owed,
    /// Like `owed`, and the unconfirmed rows in the delivered files of an incomplete set are sent again too. Choose it only if
    /// the partner discards those files. It needs the role `replacer`.
    #[serde(alias = "all-owed")]
    AllOwed,
    /// They go into no file, because the partner has them in another way or does not need them.
    #[serde(alias = "written-off")]
    WrittenOff,
    /// They are put on hold. Each is sent only once its values have changed, or a person decides to send it.
    Held,
}

/// What the partner has refused of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    WholeFile,
    SomeRows,
}

/// What a step of a give-up writes, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent writes")]
pub struct Closing {
    /// An approver refuses the file. The delivery stays owed.
    pub is_refusal: bool,
    /// Its open jobs are canceled, its problem is closed, and later jobs are unblocked.
    pub ends_delivery: bool,
    /// The file was delivered when the plan was made. Otherwise its delivery since then makes the plan void.
    pub was_delivered: bool,
    /// `None` if there are no rows to decide about.
    pub decision: Option<RowsDecision>,
    /// The decision applies to the rows that are in no delivered file.
    pub covers_unsent_rows: bool,
    /// The plan has no row that waits for a file, so a row that was retried since then is not written off.
    pub only_stuck_rows: bool,
    /// The rows that the query no longer returns are withdrawn.
    pub withdraws_rows: bool,
    /// The files whose refused rows are written off.
    pub refused_files: Vec<(Uuid, Refusal)>,
}

impl Closing {
    /// True if the delivery's problem in this state is about the refused files. Closing that problem writes off their rows.
    pub fn finds_refusals_in(&self, state: Option<FileState>) -> bool {
        let has_refused_file = self.refused_files.iter().any(|(_, refusal)| *refusal == Refusal::WholeFile);
        state == Some(FileState::Contradicted) || (state == Some(FileState::RowsRefused) && !has_refused_file)
    }
}
