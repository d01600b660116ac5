//! A run divides the rows of one query into pieces, each of which is a delivery of its own. The run's job sends nothing, and
//! waits in the queue until they have ended.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::text::grouped;

/// The most pieces of one build. A cancellation ends them all in one statement.
pub const MOST_PIECES: usize = 10_000;
/// The most rows of one piece, which one statement gives to it.
pub const MOST_ROWS: u64 = 250_000;

/// The delivery key of a run's piece. The numbers begin at 1.
pub fn piece_key(run: &str, number: u32) -> String {
    format!("{run}-p{number}")
}

/// How far the pieces of a run have come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pieces {
    /// A piece that a busy API has refused no longer counts once its rows were built again.
    pub total: u64,
    pub delivered: u64,
    pub delivered_rows: u64,
    pub under_way: u64,
    /// These keep their rows until a person retries them or gives them up.
    pub failed: u64,
    /// These may have arrived.
    pub unknown: u64,
    /// These were canceled, given up or rejected.
    pub unsent: u64,
    /// The number in the key of its latest piece.
    pub last_number: u32,
    /// A piece has reached the partner, or may have.
    pub has_begun: bool,
    /// The first five pieces that need a person.
    pub problems: Vec<TroubledPiece>,
    /// Null unless the run is in the queue.
    pub next: Option<RunStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TroubledPiece {
    pub job: Uuid,
    pub delivery_key: String,
    pub name: Option<String>,
}

/// What a queued run does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunStep {
    Wait,
    /// An API was busy, or a crash or a restore has lost pieces, so the query runs again.
    Build,
    Complete,
    /// It ends as Rejected, because some of its rows will not be sent with it.
    End,
}

impl Pieces {
    /// True if a piece is on its way, or more are going to be built.
    pub fn can_send_more(&self) -> bool {
        self.under_way > 0 || self.next == Some(RunStep::Build)
    }

    /// For example "4,998 of 5,000 delivered".
    pub fn in_short(&self) -> String {
        format!("{} of {} delivered", grouped(self.delivered), grouped(self.total))
    }

    /// For example "Pieces: 4,998 of 5,000 delivered, 2 failed."
    pub fn progress(&self) -> String {
        let others = [
            (self.under_way, "in progress"),
            (self.failed, "failed"),
            (self.unknown, "with an unknown outcome"),
            (self.unsent, "given up or not sent"),
        ];
        let others =
            others.iter().filter(|(count, _)| *count > 0).map(|(count, how)| format!("{} {how}", grouped(*count)));
        format!("Pieces: {}.", std::iter::once(self.in_short()).chain(others).collect::<Vec<_>>().join(", "))
    }
}
