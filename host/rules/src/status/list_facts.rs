//! The state that lists show for a delivery, which includes that of its pieces.
//!
//! `list_facts` in `sql/pieces/run.sql` reads the facts. `state_in_list` in `sql/states/codes.sql` repeats the rule for
//! the lists of a day, so change both together.

use serde::{Deserialize, Serialize};

use super::delivery::FileState;
use super::file_facts::FileFacts;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ListFacts {
    pub delivery: FileFacts,
    /// The import of its file, or of one of its pieces, at the partner's API may have failed.
    pub has_unread_result: bool,
    /// Present for a run.
    pub pieces: Option<PieceFacts>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PieceFacts {
    /// The worst state among the five pieces that have needed attention for longest.
    pub problem: Option<FileState>,
    pub are_under_way: bool,
    pub owe_rows: bool,
    /// A piece is unsent, or a person has given up a piece whose outcome was contradicted.
    pub has_given_up: bool,
}

impl ListFacts {
    pub fn state(&self) -> FileState {
        let own = match self.delivery.state() {
            FileState::Delivered if self.has_unread_result => FileState::Contradicted,
            state => state,
        };
        match self.pieces {
            Some(PieceFacts { problem: Some(state), .. }) => state,
            // Otherwise the pieces matter only if the run itself looks finished.
            _ if !matches!(own, FileState::Delivered | FileState::RowsSettled) => own,
            Some(PieceFacts { are_under_way: true, .. }) => FileState::Waiting,
            Some(PieceFacts { owe_rows: true, .. }) => FileState::RowsToFollow,
            Some(PieceFacts { has_given_up: true, .. }) => FileState::Dismissed,
            Some(_) | None => own,
        }
    }
}
