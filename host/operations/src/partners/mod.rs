//! The bundles of a partners directory: listed, described, and their queries tried.

mod described;
mod find;
mod list;
mod sample;
mod show;

pub(crate) use described::contract_in_words;
pub use described::{Described, describe};
pub use find::find;
pub use list::{PartnerSummary, list};
pub use sample::{Sample, sample};
pub use show::{PartnerDetails, show};
