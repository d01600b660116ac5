//! Reads and checks the documents of a bundle: `partner.toml` (the manifest) and `destinations.toml`.
//!
//! Nothing here compiles or runs a plugin; `waybill-plugin` does that with what this crate has read. People write these
//! files, so every error names its file and line and says what to do, and an unknown key is an error.

mod conflicts;
mod destinations;
mod document;
mod error;
pub mod files;
mod manifest;
mod part;
mod protection;
mod read;
mod shared_components;
pub mod signatures;
mod text_template;
mod world;

pub use conflicts::{BundleIdentity, check_conflicts};
pub use destinations::calendar::{WrittenCalendar, calendar_file_names};
pub use destinations::list::declared_tenants;
pub use destinations::list::{DatabaseFacts, DestinationList, parse as parse_destinations};
pub use destinations::outline::{Outline, Section};
pub use destinations::refused::RefusedDestination;
pub use destinations::sharing::with_shared_table;
pub use destinations::texts::{DestinationTexts, FOLDER as DESTINATIONS_FOLDER, destination_files};
pub use destinations::version::SINGLE_QUERY_BUILDERS;
pub use destinations::version::{BundleFacts, DestinationVersion};
pub use destinations::written::PrivateKey;
pub use destinations::{DestinationEntry, FILE as DESTINATIONS_FILE, carries_password};
pub use document::{DocumentError, nearest, with_fix};
pub use error::{BundleError, BundleFault};
pub use manifest::component_file::ComponentFile;
pub use manifest::component_file::answers::{AnswerTerms, EVERY_OTHER_WORD, Packing};
pub use manifest::component_file::member::{DataMember, FileList, MOST_FILES, Member, MemberContent};
pub use manifest::component_file::split::Split;
pub use manifest::limits::Limits;
pub use manifest::member_names::asks_for_zip;
pub use manifest::option_files::{option_file_names, parse_with_files};
pub use manifest::pins::repinned;
pub use manifest::{FILE as MANIFEST_FILE, Manifest, NamePatterns};
pub use part::Part;
pub use protection::{Protection, UncheckedBundle};
pub use read::{ComponentBytes, DocumentTexts, read_component, read_text};
pub use shared_components::{is_components_folder, shared_component_files};
pub use text_template::{JobValues, TextTemplate};
pub use world::World;
