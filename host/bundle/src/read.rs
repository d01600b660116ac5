//! Reads the files of a bundle's directory, and turns each failure into a [`BundleFault`].

use std::path::Path;

use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;
use waybill_rules::text;

use crate::document::{Document, DocumentError};
use crate::error::BundleFault;
use crate::files::{self, ReadError};
use crate::manifest::component_file::ComponentFile;
use crate::{DestinationTexts, DestinationVersion, manifest, shared_components};

/// Reads one of the two TOML files, in any encoding that editors save.
pub fn read_text(directory: &Path, file: &'static str) -> Result<String, BundleFault> {
    let bytes = files::read(&directory.join(file), files::DOCUMENT_BYTES).map_err(|error| unreadable(file, &error))?;
    text::decode(&bytes)
        .map_err(|fault| BundleFault::Document(DocumentError { file, line: fault.line, what: fault.what.to_owned() }))
}

pub(crate) fn unreadable(file: &str, error: &ReadError) -> BundleFault {
    let file = file.to_owned();
    match error {
        ReadError::Io(error) => BundleFault::Unreadable { file, why: error.to_string() },
        ReadError::NoFile | ReadError::TooLarge { .. } => BundleFault::Component { file, what: error.to_string() },
    }
}

/// A component's file with its digest, checked against the manifest's pin.
pub struct ComponentBytes {
    pub file: String,
    pub bytes: Vec<u8>,
    pub sha256: Sha256,
}

/// Reads a component from the bundle or from the built-in plugins, and checks its pin.
pub fn read_component(directory: &Path, component: &ComponentFile) -> Result<ComponentBytes, BundleFault> {
    let bytes = match component.builtin() {
        Some(builtin) => builtin.module.to_vec(),
        None => files::read(&directory.join(&component.file), files::COMPONENT_BYTES)
            .map_err(|error| unreadable(&component.file, &error))?,
    };
    let sha256 = Sha256(sha2::Sha256::digest(&bytes).into());
    if component.is_shared() {
        shared_components::check_pin(directory, &component.file, sha256)?;
    }
    if let Some(pinned) = component.sha256
        && pinned != sha256
    {
        return Err(BundleFault::Digest {
            file: component.file.clone(),
            pinned: pinned.to_string(),
            found: sha256.to_string(),
        });
    }
    Ok(ComponentBytes { file: component.file.clone(), bytes, sha256 })
}

/// The texts of a bundle's documents, kept to find the line of an error that only a plugin can detect.
pub struct DocumentTexts {
    pub manifest: String,
    pub destinations: DestinationTexts,
}

impl DocumentTexts {
    /// An error at the line of these keys within one reader's `[answers]`, or at the nearest that exists.
    pub fn answers_fault(&self, reader: usize, keys: &[&str], what: String) -> BundleFault {
        let manifest = Document::parse(manifest::FILE, &self.manifest, true);
        let at = reader.to_string();
        let located = manifest.map(|manifest| manifest.fault(&[&["answers", at.as_str()], keys].concat(), what));
        BundleFault::Document(located.unwrap_or_else(|fault| fault))
    }

    /// An error at the line where the member with this index gets the setting `name`, or else at the member itself.
    pub fn member_fault(&self, member: usize, name: &str, what: String) -> BundleFault {
        let located = Document::parse(manifest::FILE, &self.manifest, true).map(|manifest| {
            let at = member.to_string();
            let table = if manifest.has(&["member", &at, "files", name]) { "files" } else { "options" };
            manifest.fault(&["member", &at, table, name], what)
        });
        BundleFault::Document(located.unwrap_or_else(|fault| fault))
    }

    /// An error at the line where this destination, or else the manifest, has the setting `name`.
    pub fn setting_fault(&self, destination: Option<&DestinationVersion>, name: &str, what: String) -> BundleFault {
        if let Some((file, offset)) = destination.and_then(|one| Some((&one.file, *one.setting_offsets.get(name)?))) {
            return self.destinations.fault_at(file, offset, what);
        }
        let located = Document::parse(manifest::FILE, &self.manifest, true).map(|manifest| {
            let table = if manifest.has(&["files", name]) { "files" } else { "options" };
            manifest.fault(&[table, name], what)
        });
        BundleFault::Document(located.unwrap_or_else(|fault| fault))
    }
}
