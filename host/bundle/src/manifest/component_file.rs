//! Where a bundle's component comes from: a file beside the manifest, a shared one, or the program itself.

pub(crate) mod answers;
pub(crate) mod member;
pub(crate) mod split;

use serde::{Deserialize, Serialize};
use waybill_builtins::Builtin;
use waybill_rules::job::facts::Sha256;

use crate::document::{Document, DocumentError};
use crate::shared_components::PREFIX as SHARED;
use crate::world::World;

/// The prefix that marks a built-in plugin's name in place of a file name.
const BUILTIN: &str = "builtin:";

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ComponentFile {
    /// A `.wasm` file in the bundle or in `../components`, or `builtin:NAME`.
    pub file: String,
    /// Pins the file's bytes.
    pub sha256: Option<Sha256>,
    /// A built-in reader may have the name of a built-in builder.
    #[serde(skip)]
    pub(crate) is_reader: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) merges_rows: bool,
}

impl ComponentFile {
    /// True of a builder that makes one row of several, and so reports fewer than it gets.
    #[doc(hidden)]
    pub const fn merges_rows(&self) -> bool {
        self.merges_rows
    }

    #[doc(hidden)]
    pub fn is_shared(&self) -> bool {
        self.file.starts_with(SHARED)
    }

    /// True if it is neither built in nor shared, so that a change of its bytes needs a new revision.
    #[doc(hidden)]
    pub fn is_in_bundle(&self) -> bool {
        self.builtin().is_none() && !self.is_shared()
    }

    pub fn builtin(&self) -> Option<&'static Builtin> {
        let name = self.file.strip_prefix(BUILTIN)?;
        if self.is_reader { waybill_builtins::find_reader(name) } else { waybill_builtins::find(name) }
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenComponent {
    pub builtin: Option<String>,
    pub file: Option<String>,
    pub sha256: Option<Sha256>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenBuilder {
    builtin: Option<String>,
    file: Option<String>,
    sha256: Option<Sha256>,
    reads_all: Option<bool>,
    #[serde(default)]
    merges_rows: bool,
}

impl WrittenBuilder {
    /// Returns the component and the value of `reads_all`. `table` is the path of its table.
    pub fn check(self, table: &[&str], document: &Document<'_>) -> Result<(ComponentFile, bool), DocumentError> {
        let Self { builtin, file, sha256, reads_all, merges_rows } = self;
        let component = WrittenComponent { builtin, file, sha256 }.check(World::Builder, table, document)?;
        Ok((ComponentFile { merges_rows, ..component }, reads_all.unwrap_or(true)))
    }
}

impl WrittenComponent {
    /// Returns the component under `[destination]`. If that is a file which only signs requests, it also returns the built-in
    /// plugin that does the rest.
    pub fn check_destination(
        mut self,
        document: &Document<'_>,
    ) -> Result<(ComponentFile, Option<ComponentFile>), DocumentError> {
        let is_extended = self.file.is_some() && document.has(&["api", "signing"]);
        let builtin = self.builtin.take_if(|_| is_extended).map(|name| Self { builtin: Some(name), ..Self::default() });
        let check = |written: Self| written.check(World::Destination, &["destination"], document);
        Ok((check(self)?, builtin.map(check).transpose()?))
    }

    pub fn check(self, part: World, table: &[&str], document: &Document<'_>) -> Result<ComponentFile, DocumentError> {
        let fault = |key: &str, what: &str| Err(document.fault(&[table, &[key]].concat(), what));
        let is_plain = |name: &str| !name.contains(['/', '\\']) && !name.starts_with('.');
        let file = match (self.builtin, self.file) {
            (Some(_), Some(_)) => return fault("file", "there are two plugins: keep either `builtin` or `file`"),
            (Some(_), None) if self.sha256.is_some() => {
                return fault(
                    "sha256",
                    "a built-in plugin changes with the program and cannot be pinned; remove `sha256`",
                );
            }
            (Some(name), None) => {
                let of_part = waybill_builtins::ALL.iter().filter(|builtin| builtin.part == part.name());
                let known: Vec<&str> = of_part.map(|builtin| builtin.name).collect();
                if !known.contains(&name.as_str()) {
                    return fault(
                        "builtin",
                        &format!(
                            "there is no built-in {} {name:?}; this program has: {}",
                            part.noun(),
                            known.join(", ")
                        ),
                    );
                }
                format!("{BUILTIN}{name}")
            }
            (None, None) => part.component().to_owned(),
            (None, Some(file)) if file.starts_with(SHARED) && self.sha256.is_some() => {
                return fault(
                    "sha256",
                    "a shared component is pinned in the file SHA256SUMS beside it; remove `sha256`",
                );
            }
            (None, Some(file)) if !is_plain(file.strip_prefix(SHARED).unwrap_or(&file)) => {
                return fault(
                    "file",
                    &format!(
                        "{file:?} must be in the bundle's own directory: use a plain file name, or {SHARED}NAME.wasm for a shared component"
                    ),
                );
            }
            (None, Some(file))
                if std::path::Path::new(&file).extension().is_none_or(|extension| extension != "wasm") =>
            {
                let why = "the host compiles components itself, because compiled code cannot be checked";
                return fault("file", &format!("{file:?} is not a .wasm file; {why}"));
            }
            (None, Some(file)) => file,
        };
        Ok(ComponentFile { file, sha256: self.sha256, merges_rows: false, is_reader: part == World::Answers })
    }
}
