//! Reads an author's `requirements.txt`, and finds the native code among the packages that pip installed from it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The modules in `packages` that are native code, each with the name of its package.
pub(super) fn native_modules(packages: &Path) -> std::io::Result<BTreeMap<String, String>> {
    let mut native = BTreeMap::new();
    for entry in std::fs::read_dir(packages)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let Some((package, _version)) = name.strip_suffix(".dist-info").and_then(|name| name.split_once('-')) else {
            continue;
        };
        for line in std::fs::read_to_string(path.join("RECORD"))?.lines() {
            if let Some(module) = line.split(',').next().and_then(native_module) {
                native.insert(module, package.to_owned());
            }
        }
    }
    Ok(native)
}

/// `lxml.etree` for `lxml/etree.cpython-311-x86_64-linux-gnu.so`. The compiler can link libraries for WASI.
fn native_module(file: &str) -> Option<String> {
    let stem = file.strip_suffix(".so").filter(|stem| !stem.ends_with("-wasi"))?;
    Some(stem.split('.').next()?.replace('/', "."))
}

/// The files and folders on this machine that the requirements name, also through further files of requirements.
pub(super) fn local_paths(sources: &Path) -> Vec<PathBuf> {
    let (mut found, mut lists) = (Vec::new(), vec![sources.join("requirements.txt")]);
    while let Some(list) = lists.pop() {
        // pip has just read each list, so a file that is no text is an archive.
        let Ok(text) = std::fs::read(&list).and_then(waybill_rules::text::from_file) else { continue };
        let lines = text.lines().filter_map(|line| line.split('#').next());
        for word in lines.flat_map(|line| line.split([' ', '\t', '=', '[', ';', '@']).chain([line.trim()])) {
            let name = word.trim_start_matches("-r").trim_start_matches("file:");
            let folders = list.parent().into_iter().chain([sources]).filter(|_| !name.is_empty());
            for path in folders.filter_map(|folder| folder.join(name).canonicalize().ok()) {
                if !found.contains(&path) {
                    lists.push(path.clone());
                    found.push(path);
                }
            }
        }
    }
    found
}
