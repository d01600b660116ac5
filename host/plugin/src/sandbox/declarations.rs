//! Checks settings against those that a bundle's plugins and the host declare.

use std::collections::BTreeMap;

use crate::sandbox::bindings::settings::{Declaration, Kind};
use waybill_bundle::nearest;

/// Names that other tools use for a setting, each with Waybill's name.
const SYNONYMS: [(&str, &str); 7] = [
    ("separator", "delimiter"),
    ("sep", "delimiter"),
    ("charset", "encoding"),
    ("compression", "compress"),
    ("gzip", "compress"),
    ("zip", "compress"),
    ("newline", "line_ending"),
];

/// The settings that each plugin declares, or `None` if it declares nothing.
#[derive(Default)]
pub(crate) struct Declarations {
    pub builder: Option<Vec<Declaration>>,
    pub destination: Option<Vec<Declaration>>,
}

impl Declarations {
    /// The settings of one builder and of the host, without those of the destination plugin.
    pub const fn of_builder(builder: Option<Vec<Declaration>>) -> Self {
        Self { builder, destination: Some(Vec::new()) }
    }

    /// True if a plugin or the host declares this setting.
    pub fn knows(&self, name: &str) -> bool {
        self.of_plugins().chain(&of_host()).any(|one| one.name == name)
    }

    pub fn builder_may_read(&self, name: &str) -> bool {
        self.builder.as_ref().is_none_or(|all| all.iter().any(|one| one.name == name))
    }

    pub fn required(&self) -> impl Iterator<Item = &str> {
        self.of_plugins().filter(|one| one.required).map(|one| one.name.as_str())
    }

    /// Says what is wrong with a setting, without repeating its value.
    pub fn fault(&self, name: &str, value: &str) -> Option<String> {
        let mut hosts = of_host();
        hosts.retain(|one| !self.builder_may_read(&one.name));
        let known: Vec<&Declaration> = self.of_plugins().chain(&hosts).collect();
        if let Some(wanted) =
            known.iter().filter(|one| one.name == name).find_map(|one| mismatch(&one.kind, value.trim()))
        {
            return Some(format!("the setting {name:?} must be {wanted}"));
        }
        if name == "recipients" && !self.builder_may_read(name) {
            return waybill_envelope::check_readable(value).err().map(|error| format!("the setting {name:?}: {error}"));
        }
        let mut names: Vec<&str> = known.iter().map(|one| one.name.as_str()).collect();
        if names.contains(&name) || self.builder.is_none() || self.destination.is_none() {
            return None;
        }
        names.sort_unstable();
        names.dedup();
        let synonym =
            SYNONYMS.iter().find(|(theirs, ours)| *theirs == name && names.contains(ours)).map(|(_, ours)| *ours);
        Some(match synonym.or(nearest(&name.to_lowercase(), &names)) {
            Some(meant) => format!("no plugin uses the setting {name:?}; did you mean `{meant}`?"),
            None => format!("no plugin uses the setting {name:?}; this bundle's settings are {}", names.join(", ")),
        })
    }

    fn of_plugins(&self) -> impl Iterator<Item = &Declaration> {
        self.builder.iter().chain(&self.destination).flatten()
    }
}

/// The first setting of a reader that is unknown, of the wrong type or missing, and what is wrong with it.
pub(crate) fn reader_fault(declared: &[Declaration], options: &BTreeMap<String, String>) -> Option<(String, String)> {
    let names: Vec<&str> = declared.iter().map(|one| one.name.as_str()).collect();
    let fault = |name: &str, value: &str| match (declared.iter().find(|one| one.name == name), nearest(name, &names)) {
        (Some(one), _) => Some(format!("the reader's setting {name:?} must be {}", mismatch(&one.kind, value.trim())?)),
        (None, Some(meant)) => Some(format!("the reader has no setting {name:?}; did you mean `{meant}`?")),
        (None, None) if names.is_empty() => Some(format!("the reader has no settings; remove {name:?}")),
        (None, None) => Some(format!("the reader has no setting {name:?}; its settings are {}", names.join(", "))),
    };
    options.iter().find_map(|(name, value)| Some((name.clone(), fault(name, value)?))).or_else(|| {
        let name =
            &declared.iter().find(|one| one.required && options.get(&one.name).is_none_or(String::is_empty))?.name;
        Some((name.clone(), format!("the reader's setting {name:?} is missing: set it under [answers.options]")))
    })
}

fn of_host() -> Vec<Declaration> {
    let choice = |words: &[&str]| Kind::Choice(words.iter().map(|word| (*word).to_owned()).collect());
    [
        ("compress", choice(&["none", "gzip", "zip"])),
        ("zip_entry", Kind::Text),
        ("recipients", Kind::Text),
        ("armor", Kind::Flag),
        ("openpgp_compression", choice(&["none", "zip", "zlib"])),
        ("upload", choice(&["unchanged", "input"])),
    ]
    .map(|(name, kind)| Declaration { name: name.to_owned(), kind, required: false })
    .into()
}

/// Describes the expected value, if this value does not match its kind.
fn mismatch(kind: &Kind, value: &str) -> Option<String> {
    let is = |word: &str| word.eq_ignore_ascii_case(value);
    match kind {
        Kind::Text => None,
        Kind::Flag => (!["yes", "no", "true", "false"].into_iter().any(is)).then(|| "\"yes\" or \"no\"".to_owned()),
        Kind::Number => value.parse::<i64>().is_err().then(|| "a whole number".to_owned()),
        Kind::Choice(words) => (!words.iter().any(|word| is(word))).then(|| format!("one of: {}", words.join(", "))),
    }
}
