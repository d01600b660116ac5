//! Lists and describes the bundles of a partners directory, and tries out their queries and files.

mod change;
mod described;
mod find;
mod list;
mod preview;
mod review;
mod sample;
mod setup;
mod show;
mod trial;

pub use change::Change;
pub(crate) use described::contract_in_words;
pub use described::{Component, Described, describe};
pub use find::{find, load};
pub use list::{PartnerSummary, list};
pub use preview::{Preview, PreviewOptions, PreviewedFile, preview};
pub use review::BundleCopy;
pub use sample::{Sample, sample};
pub use setup::{DestinationSetup, KeyFacts, KeyPurpose, setup};
pub use show::{PartnerDetails, show};
pub use trial::{Trial, TrialRequest};
