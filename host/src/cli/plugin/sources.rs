//! Compares a bundle's sources with the components that were built from them.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use waybill_bundle::{Manifest, World};

use super::template::Language;

/// Directories that build tools create among the sources.
const MADE: [&str; 3] = ["target", "node_modules", "__pycache__"];

/// What a part is written in, by the file that its tool reads.
pub(super) fn language_of(sources: &Path) -> Option<Language> {
    let script = if is_typescript(sources) { Language::Typescript } else { Language::Javascript };
    [("Cargo.toml", Language::Rust), ("package.json", script), ("requirements.txt", Language::Python)]
        .into_iter()
        .find_map(|(file, language)| sources.join(file).is_file().then_some(language))
}

/// True if the part's module is in TypeScript. An author who compiles it to JavaScript first keeps that module.
pub(super) fn is_typescript(sources: &Path) -> bool {
    let module = sources.join(sources.file_name().unwrap_or_default());
    module.with_extension("ts").is_file() && !module.with_extension("js").exists()
}

/// Warns of each component that is missing, unused or older than its sources. These are not errors, because a
/// component is tested and served as it is.
pub(super) fn outdated(bundle: &Path) -> Vec<String> {
    let build = format!("run `waybill plugin build {}`", bundle.display());
    let mut said = Vec::new();
    // A manifest that cannot be read is reported when the bundle is loaded.
    let manifest = std::fs::read(bundle.join("partner.toml"))
        .and_then(waybill_rules::text::from_file)
        .ok()
        .and_then(|text| Manifest::parse(&text).ok());
    for part in World::ALL {
        let (sources, component) = (bundle.join(part.name()), part.component());
        let named = manifest.as_ref().and_then(|manifest| match part {
            World::Builder => Some(&manifest.builder),
            World::Destination => Some(&manifest.destination),
            World::Answers => manifest.answers().iter().map(|one| &one.reader).max_by_key(|one| one.file == component),
        });
        let is_a_members = manifest.iter().flat_map(Manifest::member_builders).any(|one| one.file == component);
        if named.and_then(waybill_bundle::ComponentFile::builtin).is_some() && !is_a_members {
            if bundle.join(component).exists() {
                said.push(format!(
                    "{component} is not used; to use it, remove `builtin` under [{}] in partner.toml",
                    part.name()
                ));
            }
            continue;
        }
        if language_of(&sources).is_none() {
            continue;
        }
        match modified(&bundle.join(component)) {
            None => said.push(format!("{}/ has not been built, so there is no {component}: {build}", part.name())),
            Some(built) if newest(&sources).is_some_and(|changed| changed > built) => {
                said.push(format!("{}/ is newer than {component}: {build}", part.name()));
            }
            Some(built) => {
                let changed = inputs(bundle, part).into_iter().flatten().find(|path| modified(path) > Some(built));
                said.extend(changed.map(|path| format!("{} is newer than {component}: {build}", path.display())));
            }
        }
    }
    said
}

/// Records the files and folders that a build has read, wherever they are. The paths start at the bundle, so that a
/// copy of the whole tree looks at its own files.
pub(super) fn note_inputs(bundle: &Path, part: World, paths: &[PathBuf]) -> std::io::Result<()> {
    let real = bundle.canonicalize()?;
    let relative = |path: &PathBuf| {
        let mut below = real.ancestors().enumerate();
        below.find_map(|(up, folder)| Some(Path::new(&"../".repeat(up)).join(path.strip_prefix(folder).ok()?)))
    };
    let list = serde_json::to_vec(&paths.iter().filter_map(relative).collect::<Vec<_>>())?;
    std::fs::create_dir_all(bundle.join(".waybill"))?;
    std::fs::write(list_of_inputs(bundle, part), list)
}

/// The files that [`note_inputs`] has recorded, and those in its folders. `None` if there is no record.
pub(super) fn inputs(bundle: &Path, part: World) -> Option<Vec<PathBuf>> {
    let listed: Vec<PathBuf> = serde_json::from_slice(&std::fs::read(list_of_inputs(bundle, part)).ok()?).ok()?;
    let paths = listed.iter().map(|path| bundle.join(path));
    let mut all: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    Some(all)
}

fn list_of_inputs(bundle: &Path, part: World) -> PathBuf {
    bundle.join(format!(".waybill/{}-inputs.json", part.name()))
}

/// The components of an earlier build that are there.
pub(super) fn built_before(bundle: &Path) -> Vec<&'static str> {
    World::ALL.map(World::component).into_iter().filter(|component| bundle.join(component).is_file()).collect()
}

fn newest(directory: &Path) -> Option<SystemTime> {
    files(directory).iter().filter_map(|path| modified(path)).max()
}

/// The files below a directory that no tool made, as far as they can be read; the build says what is wrong with others.
pub(super) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with('.') || MADE.contains(&name.as_ref()) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(self::files(&entry.path()));
        } else {
            files.push(entry.path());
        }
    }
    files
}

pub(super) fn modified(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_component_that_is_missing_or_older_than_its_sources_is_reported() {
        let bundle = tempfile::tempdir().unwrap();
        let path = |name: &str| bundle.path().join(name);
        assert_eq!(outdated(bundle.path()), Vec::<String>::new(), "without sources there is nothing to build");
        std::fs::create_dir_all(path("builder/target")).unwrap();
        for file in ["builder/requirements.txt", "builder/builder.py", "builder/target/made"] {
            std::fs::write(path(file), "").unwrap();
        }
        let told = outdated(bundle.path());
        assert!(matches!(&told[..], [one] if one.contains("no builder.wasm: run `waybill plugin build")), "{told:?}");

        std::fs::write(path("builder.wasm"), "").unwrap();
        let set = |name: &str, seconds| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            std::fs::File::options().write(true).open(path(name)).unwrap().set_modified(time).unwrap();
        };
        set("builder/requirements.txt", 1);
        set("builder/builder.py", 2);
        set("builder.wasm", 3);
        assert_eq!(outdated(bundle.path()), Vec::<String>::new(), "what a tool made is no source");
        set("builder/builder.py", 4);
        let told = outdated(bundle.path());
        assert!(matches!(&told[..], [one] if one.starts_with("builder/ is newer than builder.wasm: run")), "{told:?}");
        assert_eq!(built_before(bundle.path()), ["builder.wasm"]);
    }
}
