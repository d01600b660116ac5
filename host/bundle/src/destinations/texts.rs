//! The texts in which a bundle lists its destinations: `destinations.toml`, and the files in the folder `destinations`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use super::FILE;
use crate::document::{DocumentError, SHARED_OFFSET, line_at};
use crate::error::BundleFault;
use crate::read::{read_text, unreadable};

pub const FOLDER: &str = "destinations";

#[derive(Debug, Clone, Default)]
pub struct DestinationTexts {
    pub(super) main: String,
    /// The files of the folder, by their paths in the bundle.
    pub(super) others: BTreeMap<String, Result<String, BundleFault>>,
    /// Set if the folder has files that are not read.
    pub warning: Option<String>,
}

impl DestinationTexts {
    pub fn read(bundle: &Path) -> Result<Self, BundleFault> {
        Self::with_main(bundle, &read_text(bundle, FILE)?)
    }

    /// Takes this text for `destinations.toml`, and reads the folder.
    pub fn with_main(bundle: &Path, main: &str) -> Result<Self, BundleFault> {
        let (mut texts, files) =
            (Self { main: main.replace("\r\n", "\n"), ..Self::default() }, destination_files(bundle));
        // A bundle without [shared] may keep anything in a folder of this name, such as other hosts' `destinations.toml`.
        if !texts.has_shared() {
            texts.warning = files.is_ok_and(|files| !files.is_empty()).then(|| {
                format!(
                    "the files in {FOLDER}/ are not read, because {FILE} has no [shared] table; an empty one is enough"
                )
            });
            return Ok(texts);
        }
        for file in files.map_err(|error| unreadable(FOLDER, &error.into()))? {
            let text = read_other(bundle, &file);
            texts.others.insert(file, text);
        }
        Ok(texts)
    }

    pub fn has_shared(&self) -> bool {
        toml::de::DeTable::parse(&self.main).is_ok_and(|tree| tree.get_ref().contains_key(super::shared::TABLE))
    }

    /// The names of the queries under `[shared]`.
    pub fn shared_queries(&self) -> Vec<String> {
        let all = self.main.parse::<toml::Table>().unwrap_or_default();
        let queries = all.get(super::shared::TABLE).and_then(|shared| shared.get("queries")?.as_table());
        queries.into_iter().flat_map(|queries| queries.keys().cloned()).collect()
    }

    /// Adds a file that has not been written yet.
    pub fn add(&mut self, file: String, text: String) {
        self.others.insert(file, Ok(text));
    }

    /// An error at an offset within one of the destinations in `file`.
    pub(crate) fn fault_at(&self, file: &str, offset: usize, what: String) -> BundleFault {
        match self.others.get(file) {
            Some(Ok(text)) if offset < SHARED_OFFSET => {
                fault_in(file, DocumentError { file: FOLDER, line: line_at(text, offset), what })
            }
            _ => BundleFault::Document(DocumentError {
                file: FILE,
                line: line_at(&self.main, offset % SHARED_OFFSET),
                what,
            }),
        }
    }
}

/// A [`DocumentError`] has a fixed name, which is [`FOLDER`] for every file there. This gives it the file's own.
pub(super) fn fault_in(file: &str, error: DocumentError) -> BundleFault {
    if error.file == FOLDER {
        BundleFault::Component { file: file.to_owned(), what: format!("line {}: {}", error.line, error.what) }
    } else {
        BundleFault::Document(error)
    }
}

/// The sorted paths of what seems to be meant as destinations in a bundle's folder. Secrets, hidden files and editors'
/// backups are left out.
pub fn destination_files(bundle: &Path) -> std::io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(bundle.join(FOLDER)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(Vec::new()),
        entries => entries?,
    };
    let has_documents =
        |folder: &Path| folder.read_dir().is_ok_and(|all| all.flatten().any(|one| is_document(&one.path())));
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if !name.starts_with('.') && (is_document(&path) || name.ends_with(".toml.txt") || has_documents(&path)) {
            files.push(format!("{FOLDER}/{name}"));
        }
    }
    files.sort();
    Ok(files)
}

fn is_document(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("toml"))
}

fn read_other(bundle: &Path, file: &str) -> Result<String, BundleFault> {
    let path = bundle.join(file);
    if !is_document(&path) {
        let what =
            format!("is not read; a destination's file must be directly in {FOLDER}/, and its name must end in .toml");
        return Err(BundleFault::Component { file: file.to_owned(), what });
    }
    let bytes = crate::files::read(&path, crate::files::DOCUMENT_BYTES).map_err(|error| unreadable(file, &error))?;
    let text = waybill_rules::text::decode(&bytes).map_err(|fault| {
        fault_in(file, DocumentError { file: FOLDER, line: fault.line, what: fault.what.to_owned() })
    })?;
    Ok(text.replace("\r\n", "\n"))
}
