//! Rules for servers on which a read-back changes the file.
//!
//! Some servers remove or move a file once it has been downloaded, and they count our read as that download. So the
//! host observes the name again after each read, and the [`Listing`] keeps that last observation. A file that was not
//! seen after our read proves nothing. No term of the contract explains its absence, because we may have caused it.

use super::contract::Contract;
use super::evidence::{Evidence, PublishForm};
use super::facts::{Found, Listing};
use crate::stored_text::VANISHED;

/// The value of [`Listing::hashed_by`], without a checksum, if the file was read and the next observation did not show
/// it.
pub const NOT_SEEN_AFTER_READ: &str = super::evidence_codes::NOT_SEEN_AFTER_READ.text;

/// The setting to use for a server that removes files once they are read.
pub const REMEDY: &str =
    "set `read_back_mib = 0` under [limits] in partner.toml, and agree on another proof such as `publishes_whole`";

impl Listing {
    /// True if the host read the file, and the next observation failed or did not show it.
    pub fn not_seen_after_read(&self) -> bool {
        self.hashed_by.as_deref() == Some(NOT_SEEN_AFTER_READ)
    }

    /// True if the host read the file, and the server then replied that it has no such file to show.
    pub fn vanished_on_read(&self) -> bool {
        self.not_seen_after_read() && matches!(self.found, Found::Absent | Found::NotVisible { .. })
    }
}

/// Returns the observation at which the host last read the file, unless a later one has shown the file. The
/// observations must be in the order of their recording.
pub fn unconfirmed_read<'a>(looks: impl DoubleEndedIterator<Item = &'a Listing>) -> Option<&'a Listing> {
    let mut latest_first = looks.rev();
    let decisive = latest_first.find(|look| look.not_seen_after_read() || matches!(look.found, Found::Present(_)));
    decisive.filter(|look| look.not_seen_after_read())
}

/// Why a destination needs attention after [`Listing::vanished_on_read`].
pub fn attention(name: &str) -> String {
    format!(
        "{VANISHED}: {name:?}. The server may remove a file once it is downloaded, and then the partner does not have \
         this one: ask them. If the server does that, {REMEDY}. If the partner collects files immediately, set \
         `collects`"
    )
}

/// True if a delivery is not read back, because the partner may take it at any moment and the server's answer proves it.
/// If such a file vanished during our read, nobody could tell whether the partner has it.
pub fn is_left_unread(contract: &Contract, acknowledged: Option<PublishForm>, evidence: &[Evidence]) -> bool {
    let was_free = |one: &Evidence| matches!(one, Evidence::Baseline { look, .. } if look.found == Found::Absent);
    let appears_whole = |form: PublishForm| !form.overwrites() && form != PublishForm::ExclusiveCreate;
    contract.collects && acknowledged.is_some_and(appears_whole) && evidence.iter().any(was_free)
}
