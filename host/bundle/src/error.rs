//! Why a bundle is refused: one sentence that tells its author the file, the line, the error and what to do. Type and
//! function names call such an error a fault.

use crate::document::DocumentError;
use crate::part::Part;

#[derive(Debug, thiserror::Error)]
#[error("bundle {bundle} is refused: {fault}")]
pub struct BundleError {
    /// The name of its directory.
    pub bundle: String,
    pub fault: BundleFault,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum BundleFault {
    #[error("its directory name is not valid UTF-8; rename it")]
    DirectoryName,
    #[error("{file} cannot be read ({why}); add it{}, or correct its permissions", built(.file))]
    Unreadable { file: String, why: String },
    #[error("{0}")]
    Document(DocumentError),
    #[error("{file} {what}")]
    Component { file: String, what: String },
    #[error(
        "{file} has the SHA-256 {found}, but partner.toml pins {pinned}; restore the pinned component, or pin the new one"
    )]
    Digest { file: String, pinned: String, found: String },
    #[error("destination {destination} is already served by bundle {holder}; give each destination its own id")]
    DestinationTaken { destination: uuid::Uuid, holder: String },
    #[error("the partner name {partner:?} is already used by bundle {holder}; choose another in partner.toml")]
    PartnerTaken { partner: String, holder: String },
    #[error(
        "it has only a {part} (`part = \"{part}\"` in partner.toml), which can be tested but not served; add the other component and remove that line"
    )]
    OnePart { part: Part },
    /// Reported only by a load that was told not to compile.
    #[error("{file} is not compiled yet")]
    NotCompiled { file: String },
    /// The bundle contradicts what is recorded about it, in the database or in its signatures.
    #[error("{what}")]
    OnRecord { what: String },
    /// Another destination has this name. Unlike `OnRecord`, this error goes away when that destination is renamed.
    #[error("{what}")]
    NameTaken { what: String },
}

/// The advice to build a missing file, if that file is a component.
fn built(file: &str) -> &'static str {
    let component = std::path::Path::new(file).extension().is_some_and(|extension| extension == "wasm");
    if component { " (if its sources are there too, run `waybill plugin build DIR`)" } else { "" }
}
