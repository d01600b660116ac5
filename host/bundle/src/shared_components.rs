//! Components that several bundles use. They lie in one folder beside the bundles, and one file there pins them all.

use std::path::Path;

use waybill_rules::job::facts::Sha256;

use crate::error::BundleFault;
use crate::files;

/// How a manifest's `file` begins if it names a shared component.
pub(crate) const PREFIX: &str = "../components/";
/// It has the format of `sha256sum`.
pub(crate) const PINS: &str = "../components/SHA256SUMS";

/// True of the folder in a partners directory that has the shared components. A bundle may have the same name.
pub fn is_components_folder(directory: &Path) -> bool {
    directory.ends_with("components") && !directory.join(crate::MANIFEST_FILE).exists()
}

/// The shared components that a manifest names, and the file that pins them. A manifest that cannot be read has none.
pub fn shared_component_files(manifest: &str) -> Vec<String> {
    let Some(Ok(manifest)) = manifest.contains("components").then(|| crate::Manifest::parse(manifest)) else {
        return Vec::new();
    };
    let reader = manifest.answers().iter().map(|answers| &answers.reader);
    let all = [&manifest.builder, &manifest.destination].into_iter().chain(manifest.member_builders()).chain(reader);
    all.filter(|one| one.is_shared()).flat_map(|one| [one.file.clone(), PINS.to_owned()]).collect()
}

/// Refuses a shared component unless it is pinned with the digest that it has.
pub(crate) fn check_pin(bundle: &Path, file: &str, found: Sha256) -> Result<(), BundleFault> {
    let name = file.strip_prefix(PREFIX).unwrap_or(file);
    let fault = |why: String| BundleFault::Component {
        file: file.to_owned(),
        what: format!(
            "{why}; if it is the right component, {PINS} must have exactly this line for it: {found}  {name}"
        ),
    };
    let bytes = files::read(&bundle.join(PINS), files::DOCUMENT_BYTES).map_err(|error| error.to_string());
    let text = bytes.and_then(|bytes| waybill_rules::text::decode(&bytes).map_err(|error| error.to_string()));
    let text = text.map_err(|why| fault(format!("has no pin that can be read ({why})")))?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let pins: Vec<_> = (lines.filter_map(|line| line.trim().split_once(char::is_whitespace)))
        .filter(|(_, path)| Path::new(path.trim().trim_start_matches('*')).ends_with(name))
        .collect();
    if pins.is_empty() {
        Err(fault("is not pinned".to_owned()))
    } else if pins.iter().all(|(pin, _)| pin.eq_ignore_ascii_case(&found.to_string())) {
        Ok(())
    } else {
        Err(fault("differs from its pin".to_owned()))
    }
}
