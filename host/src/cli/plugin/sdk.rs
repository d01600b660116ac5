//! `waybill-guest`, the library for plugins in Rust. No registry has it, so the program carries its sources and keeps a copy
//! of them in a hidden folder of each bundle that depends on it there. A copy anywhere else is the author's, and is left alone.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;

/// Where a bundle has the library.
pub(super) const FOLDER: &str = ".waybill/waybill-guest";
pub(super) const INTERFACE: &str = include_str!("../../../../wit/0.6.0/partner.wit");

/// Embeds source files of the library, each with its path below `src`.
macro_rules! sources {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../../plugins/sdk/src/", $name)))),*]
    };
}

const SOURCES: &[(&str, &str)] = sources! {
    "bindings.rs", "builder.rs", "declaration.rs", "destination.rs", "failure.rs", "lib.rs", "log.rs", "output.rs", "panics.rs",
    "rows.rs", "settings.rs", "signing.rs", "template.rs", "testing.rs",
    "answers/answer.rs", "answers/findings.rs", "answers/mod.rs", "answers/reader.rs", "answers/settings.rs",
    "answers/cutter.rs", "answers/decoding.rs", "answers/spans.rs", "answers/testing.rs", "answers/values.rs",
    "answers/word.rs",
    "placeholders/calendar.rs", "placeholders/mod.rs", "placeholders/placeholder.rs", "placeholders/time.rs",
    "table/charset.rs", "table/columns.rs", "table/compress.rs", "table/decimal.rs", "table/file.rs", "table/mod.rs",
    "table/numbers.rs", "table/query.rs", "table/spelling.rs", "table/widths.rs", "table/words.rs",
};
const MANIFEST: &str = include_str!("template/rust/guest.toml");
const LOCK: &str = include_str!("../../../../Cargo.lock");
/// The crates that the library depends on.
const CRATES: [&str; 7] =
    ["wit-bindgen", "jiff-core", "quick-xml", "serde_json", "unicode-normalization", "encoding_rs", "flate2"];

/// Writes the library into the bundle, if the crate in `sources` or the bundle's workspace looks for it there. A copy that is
/// up to date is not touched, because cargo would compile it again.
pub(super) fn refresh(bundle: &Path, sources: &Path) -> anyhow::Result<()> {
    // A manifest that cannot be read is reported by cargo.
    let names_it =
        |folder: &Path| std::fs::read_to_string(folder.join("Cargo.toml")).is_ok_and(|text| text.contains(FOLDER));
    if !names_it(sources) && !names_it(bundle) {
        return Ok(());
    }
    for (name, text) in files() {
        let path = bundle.join(name);
        if !std::fs::read(&path).is_ok_and(|there| there == text.as_bytes()) {
            std::fs::create_dir_all(path.parent().unwrap_or(bundle))
                .and_then(|()| std::fs::write(&path, text))
                .with_context(|| format!("{} cannot be written", path.display()))?;
        }
    }
    Ok(())
}

/// The library's files, by their paths in a bundle.
pub(super) fn files() -> Vec<(String, String)> {
    // In the repository the plugin interface lies two directories up, in one of its versions.
    let sources = SOURCES.iter().map(|(name, text)| (format!("src/{name}"), text.replace("../../wit/0.6.0", "wit")));
    let others = [
        (".gitignore", "*\n".to_owned()),
        ("Cargo.toml", MANIFEST.replace("@VERSION@", env!("CARGO_PKG_VERSION"))),
        ("wit/partner.wit", INTERFACE.to_owned()),
    ];
    let all = sources.chain(others.map(|(name, text)| (name.to_owned(), text)));
    all.map(|(name, text)| (format!("{FOLDER}/{name}"), text)).collect()
}

/// The part of our own lock file that the library needs, with the versions that it was tested with. Cargo adds the rest.
pub(super) fn lock() -> anyhow::Result<String> {
    let mut lock: toml::Table = LOCK.parse().context("the embedded lock file cannot be read")?;
    let Some(toml::Value::Array(packages)) = lock.get_mut("package") else {
        anyhow::bail!("the embedded lock file names no packages");
    };
    let mut wanted: BTreeSet<String> = CRATES.map(str::to_owned).into();
    let mut waiting: Vec<String> = wanted.iter().cloned().collect();
    while let Some(name) = waiting.pop() {
        for package in packages.iter().filter(|package| is_named(package, &name)) {
            let depends = package.get("dependencies").and_then(toml::Value::as_array).into_iter().flatten();
            for dependency in depends.filter_map(toml::Value::as_str) {
                if wanted.insert(dependency.to_owned()) {
                    waiting.push(dependency.to_owned());
                }
            }
        }
    }
    packages.retain(|package| wanted.iter().any(|name| is_named(package, name)));
    Ok(toml::to_string(&lock)?)
}

/// A dependency is written as a name, or as a name and a version where several versions are in the lock file.
fn is_named(package: &toml::Value, dependency: &str) -> bool {
    let field = |name| package.get(name).and_then(toml::Value::as_str);
    let mut words = dependency.split(' ');
    words.next() == field("name") && words.next().is_none_or(|version| Some(version) == field("version"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source file that is not in the list would be missing from every bundle.
    #[test]
    fn every_source_of_the_library_is_embedded() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins/sdk/src");
        let there: BTreeSet<_> = crate::cli::plugin::sources::files(&folder).into_iter().collect();
        assert_eq!(there, SOURCES.iter().map(|(name, _)| folder.join(name)).collect());
    }

    #[test]
    fn crates_have_the_versions_and_features_of_this_workspace() {
        let table = |text: &str| text.parse::<toml::Table>().unwrap();
        let workspace = table(include_str!("../../../../Cargo.toml"))["workspace"]["dependencies"].clone();
        // Only the versions are compared. Whether a dependency is optional is up to the library.
        let plain = |crate_: &toml::Value| {
            let mut whole = match crate_ {
                toml::Value::Table(whole) => whole.clone(),
                version => toml::Table::from_iter([("version".to_owned(), version.clone())]),
            };
            whole.remove("optional");
            whole
        };
        let mut compared = BTreeSet::new();
        for (name, ours) in table(MANIFEST)["dependencies"].as_table().unwrap() {
            assert_eq!(plain(ours), plain(&workspace[name.as_str()]), "{name}");
            compared.insert(name.clone());
        }
        assert_eq!(compared, CRATES.map(str::to_owned).into());
    }

    #[test]
    fn the_lock_file_holds_what_the_library_needs_and_nothing_else() {
        let lock = lock().unwrap();
        for name in ["wit-bindgen", "wit-bindgen-rust-macro", "tinyvec", "encoding_rs"] {
            assert!(lock.contains(&format!("name = \"{name}\"")), "{name} is missing");
        }
        for name in ["wasmtime", "sqlx", "waybill"] {
            assert!(!lock.contains(&format!("name = \"{name}\"")), "{name} is not needed");
        }
    }
}
