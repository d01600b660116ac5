//! Reads `partner.toml`, which describes a partner, and checks all of it before anything is compiled.
//!
//! An unknown key is an error, because a misspelt contract term or limit would otherwise be ignored silently.

mod acknowledgment;
mod answer_names;
mod api;
pub(crate) mod component_file;
mod final_name;
pub(crate) mod limits;
pub(crate) mod member_names;
pub(crate) mod option_files;
mod patterns;
pub(crate) mod pins;
mod readers;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::Digest as _;
use waybill_rules::api::ApiTerms;
use waybill_rules::job::contract::{Acknowledgment, Contract};
use waybill_rules::job::delivery_key::KeyPattern;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::names::{NamePattern, Parts};

use crate::document::{Document, DocumentError};
use crate::manifest::component_file::answers::AnswerTerms;
use crate::manifest::component_file::member::{self, WrittenMember};
use crate::manifest::component_file::{ComponentFile, WrittenBuilder, WrittenComponent};
use crate::manifest::limits::{Limits, RANGES};
use crate::manifest::patterns::{Final, overlap};
use crate::part::Part;

pub const FILE: &str = "partner.toml";

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(remote = "Self")]
pub struct Manifest {
    /// The partner's name, for people and logs.
    pub partner: String,
    /// A higher one replaces a lower one. It is 0 if `partner.toml` has none, and its contents then identify it.
    pub revision: u32,
    /// Set if the bundle has only this plugin. Such a bundle can be built and tested, but not served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<Part>,
    pub builder: ComponentFile,
    /// Whether a build fails if the builder leaves rows of a query unread.
    pub reads_all: bool,
    pub destination: ComponentFile,
    pub contract: Contract,
    pub names: NamePatterns,
    pub limits: Limits,
    /// Settings for both plugins; the operator's settings of a destination override them.
    pub options: BTreeMap<String, String>,
    /// SHA-256 of the file's bytes.
    pub sha256: Sha256,
    /// The built-in plugin that names and sends the files, if `destination` only signs requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    extends: Option<ComponentFile>,
    #[serde(skip)]
    members: Vec<member::Member>,
    /// The members' own names are the allowed patterns, and `names.final` shows only the folder that they share.
    #[serde(skip)]
    has_pattern_per_member: bool,
    #[serde(skip)]
    answers: Vec<AnswerTerms>,
    #[serde(skip)]
    api: Option<Box<ApiTerms>>,
}

/// The database has the members under `builder`, and the routes under `destination`.
impl Serialize for Manifest {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = || {
            let mut document = Self::serialize(self, serde_json::value::Serializer)?;
            let members = (!self.members.is_empty()).then(|| serde_json::to_value(&self.members));
            for (table, key, value) in
                [("builder", "members", members), ("destination", "api", self.api.as_ref().map(serde_json::to_value))]
            {
                if let (Some(serde_json::Value::Object(table)), Some(value)) = (document.get_mut(table), value) {
                    table.insert(key.to_owned(), value?);
                }
            }
            serde_json::Result::Ok(document)
        };
        stored().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NamePatterns {
    /// What every final name matches. A set in folders of different depth has a pattern for each member instead.
    #[serde(rename = "final")]
    pub final_name: NamePattern,
    /// The name under which a file is sent before it is published.
    #[serde(default = "default_temporary")]
    pub temporary: NamePattern,
    /// The delivery keys that the partner accepts. `None` accepts any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPattern>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    partner: String,
    revision: Option<u32>,
    part: Option<Part>,
    #[serde(default)]
    builder: WrittenBuilder,
    #[serde(default)]
    destination: WrittenComponent,
    #[serde(default)]
    contract: Contract,
    #[serde(default)]
    names: WrittenNames,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// Read by `option_files`.
    #[serde(default, rename = "files")]
    _files: BTreeMap<String, String>,
    #[serde(default)]
    member: Vec<WrittenMember>,
    #[serde(default)]
    answers: readers::WrittenReaders,
    api: Option<ApiTerms>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenNames {
    #[serde(rename = "final")]
    final_name: Option<NamePattern>,
    temporary: Option<NamePattern>,
    key: Option<KeyPattern>,
}

/// The tables that may occur only once, each with a hint for the message if it is repeated.
const ONE_TABLE: [(&[&str], &str); 10] = [
    (&["api"], ""),
    (&["api", "commit"], "; only one request of a delivery is irreversible"),
    (&["api", "status"], ""),
    (&["builder"], ""),
    (&["destination"], "; servers and accounts are in destinations.toml"),
    (&["names"], ""),
    (&["limits"], ""),
    (&["options"], ""),
    (&["contract"], ""),
    (
        &["contract", "acknowledgment"],
        "; if the partner uses one file name for accepted and another for refused, set `accept_name` and `refuse_name` in it",
    ),
];

#[expect(clippy::expect_used, reason = "a constant; a test reads it")]
fn default_temporary() -> NamePattern {
    NamePattern::parse(".{attempt}.part").expect("the default pattern is one")
}

impl Manifest {
    /// True if a builder makes one row of several, so that a file's rows cannot be counted against the query's.
    #[doc(hidden)]
    pub fn merges_rows(&self) -> bool {
        self.builder.merges_rows()
            || self.members().iter().filter_map(|member| member.data()).any(|data| data.builder.merges_rows())
    }

    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let document = Document::parse(FILE, text, true)?;
        for (path, what) in ONE_TABLE {
            document.is_one_table(path, what)?;
        }
        if document.has(&["member", "name"]) {
            return Err(document.fault(&["member"], "write each member as `[[member]]`, with double brackets"));
        }
        let written: Written = document.read()?;
        let (mut builder, reads_all) = written.builder.check(&["builder"], &document)?;
        let members = member::checked(written.member, &builder, reads_all, &document)?;
        // A bundle whose members all name their builders needs no `[builder]`.
        if let Some(first) = members.iter().find_map(|one| one.data()).filter(|_| !document.has(&["builder"])) {
            builder = first.builder.clone();
        }
        let (destination, extends) = written.destination.check_destination(&document)?;
        let answers = written.answers.check(&document)?;
        let has_pattern_per_member =
            written.names.final_name.is_none() && final_name::needs_several_patterns(&members, &written.options);
        let names = NamePatterns {
            final_name: match written.names.final_name {
                Some(pattern) => pattern,
                None => {
                    final_name::derive(extends.as_ref().unwrap_or(&destination), &members, &written.options, &document)?
                }
            },
            temporary: written.names.temporary.unwrap_or_else(default_temporary),
            key: written.names.key,
        };
        let mut manifest = Self {
            partner: written.partner,
            revision: written.revision.unwrap_or_default(),
            part: written.part,
            builder,
            members,
            has_pattern_per_member,
            answers,
            api: written.api.map(Box::new),
            reads_all,
            destination,
            extends,
            contract: written.contract,
            names,
            limits: written.limits,
            options: written.options,
            sha256: Sha256(sha2::Sha256::digest(text.as_bytes()).into()),
        };
        manifest.check_identity(&document)?;
        manifest.check_limits(&document)?;
        manifest.join_routes(&document)?;
        manifest.check_api(&document)?;
        manifest.contract.listing_hidden |= manifest.api().is_some_and(|api| api.status.is_none() || api.asks_by_id());
        manifest.check_final(&document)?;
        if manifest.members().is_empty() {
            manifest.check_against_final(&document)?;
        } else if manifest.has(Part::Builder) {
            manifest.check_set(&manifest.options, &document)?;
        } else {
            return Err(document.fault(&["part"], "a bundle without a builder cannot build members; remove `part`"));
        }
        if let Some((key, what)) = waybill_rules::export_size::contradiction(&manifest.contract) {
            return Err(document.fault(&["contract", key], what));
        }
        Ok(manifest)
    }

    /// True if `partner.toml` has a `revision`.
    pub const fn is_numbered(&self) -> bool {
        self.revision > 0
    }

    /// Compares its revision with one that the database has. Only two numbered revisions have an order.
    pub fn compare_revision(&self, stored: i32) -> Option<Ordering> {
        (self.is_numbered() && stored > 0).then(|| i64::from(self.revision).cmp(&stored.into()))
    }

    pub fn has(&self, part: Part) -> bool {
        self.part.is_none_or(|alone| alone == part)
    }

    /// Warns of acknowledgment names that probably point to the wrong folder, because `{final}` includes the final
    /// name's folder.
    pub fn notes(&self) -> Vec<String> {
        let final_name = self.names.final_name.to_string();
        let answers = self.contract.acknowledgment.iter().flat_map(Acknowledgment::names);
        let Some((folder, _)) = final_name.rsplit_once('/') else { return Vec::new() };
        let elsewhere = answers.filter_map(|(key, name)| {
            let name = name.to_string();
            let (before, _) = name.split_once("{final}").filter(|(before, _)| !before.is_empty())?;
            let meant = name.replacen("{final}", "{final.name}", 1);
            Some(format!(
                "the answers {name:?} (`{key}`) are in {before}{folder}, because final names are in {folder}; for files in {} write {meant:?}",
                before.rsplit_once('/').map_or("the destination's directory", |(answers, _)| answers)
            ))
        });
        elsewhere.collect()
    }

    fn check_identity(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if self.partner.is_empty() || self.partner.len() > 64 || !self.partner.chars().all(plain) {
            return Err(document.fault(
                &["partner"],
                "the partner's name must have 1 to 64 characters out of a-z, 0-9 and `-`, because it is used in logs and metrics",
            ));
        }
        if (self.revision == 0 && document.has(&["revision"])) || i32::try_from(self.revision).is_err() {
            return Err(document.fault(&["revision"], "the revision must start at 1 and be raised with every change"));
        }
        Ok(())
    }

    fn check_limits(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let Some((name, least, most)) = self.limits.out_of_range() else { return Ok(()) };
        let what = format!("{name} is {}; it must be from {least} to {most}", self.limits.of(name));
        Err(document.fault(&["limits", name], what))
    }

    /// Refuses a manifest that asks for higher limits than the host allows. `text` is used to find the line.
    pub fn within(&self, most: &Limits, text: &str) -> Result<(), DocumentError> {
        let over = RANGES.into_iter().map(|(name, ..)| (name, self.limits.of(name), most.of(name)));
        let Some((name, asked, most)) = over.into_iter().find(|(_, asked, most)| asked > most) else { return Ok(()) };
        let document = Document::parse(FILE, text, true)?;
        let path = ["limits", name];
        let default = if document.span(&path).is_some() { "" } else { ", the default," };
        let what = format!(
            "[limits] {name} is {asked}{default} but this host allows at most {most}: lower it, or have the operator raise {name} under [plugins.limits] in the host's configuration"
        );
        Err(document.fault(&path, what))
    }

    /// Checks the other names, none of which may be mistaken for a final name.
    fn check_against_final(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        self.check_temporary(document)?;
        self.check_auxiliary(document)?;
        self.check_answer_names(document)?;
        self.check_trigger_receipts(document)?;
        self.check_acknowledgment(document)
    }

    fn check_temporary(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let NamePatterns { final_name, temporary, key: _ } = &self.names;
        if !temporary.names_the_attempt() {
            let what = format!(
                "the temporary name {temporary:?} must contain {{attempt}}, so that two attempts never write the same file",
                temporary = temporary.to_string()
            );
            return Err(document.fault(&["names", "temporary"], what));
        }
        let sample = Parts { key: "key", attempt: "attempt", final_name: "final.csv" };
        if let Err(error) = temporary.mint(sample) {
            return Err(document.fault(&["names", "temporary"], error.to_string()));
        }
        if overlap(temporary, final_name, final_name, Final::Any) {
            let what = format!(
                "the temporary name {temporary} could be a final name ({final_name}), so the partner could mistake an incomplete file for a delivery; make them differ"
            );
            return Err(document.fault(&["names", "temporary"], what));
        }
        if self.contract.overwrites_last.is_some() && !self.contract.names_reused {
            return Err(document.fault(
                &["contract", "overwrites_last"],
                "overwrites_last applies only to reused names: set names_reused too, or remove it",
            ));
        }
        Ok(())
    }

    fn check_auxiliary(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let NamePatterns { final_name, temporary, key: _ } = &self.names;
        let auxiliary = &self.contract.auxiliary;
        if auxiliary.len() > 64 {
            return Err(document.fault(&["contract", "auxiliary"], "a delivery can have at most 64 auxiliary files"));
        }
        for (index, file) in auxiliary.iter().enumerate() {
            let at = index.to_string();
            let fault = |what: String| Err(document.fault(&["contract", "auxiliary", &at, "name"], what));
            let name = &file.name;
            if overlap(name, final_name, final_name, Final::Any) {
                return fault(format!(
                    "the auxiliary name {name} could be a final name ({final_name}); make them differ"
                ));
            }
            if overlap(name, temporary, final_name, Final::ThisOne) {
                return fault(format!(
                    "the auxiliary name {name} could be the temporary name ({temporary}); make them differ"
                ));
            }
            if let Some(other) =
                auxiliary.iter().take(index).find(|other| overlap(name, &other.name, final_name, Final::ThisOne))
            {
                return fault(format!(
                    "the auxiliary names {name} and {} could be the same file; make them differ",
                    other.name
                ));
            }
            let mut answers = self.contract.acknowledgment.iter().flat_map(Acknowledgment::names);
            if let Some((_, answer)) = answers.find(|(_, answer)| overlap(name, answer, final_name, Final::Any)) {
                return fault(format!(
                    "the auxiliary name {name} matches the acknowledgment's name ({answer}), so the host would \
                     mistake its own file for the partner's answer; make them differ"
                ));
            }
            if file.trigger && file.before_publish {
                return Err(document.fault(
                    &["contract", "auxiliary", &at, "before_publish"],
                    format!("the partner acts on the trigger {name}, so it cannot come before the data file: remove before_publish"),
                ));
            }
        }
        if let Some(one) = self
            .contract
            .concessions()
            .iter()
            .find(|one| ["", "no", "false", "yes", "true"].contains(&one.agreement.trim().to_lowercase().as_str()))
        {
            return Err(document.fault(
                &["contract", one.term],
                format!(
                    "`{}` must say where the partner agreed to this, such as a document, email or ticket; if they \
                     have not, leave it out",
                    one.term
                ),
            ));
        }
        if self.contract.wait_before_publish.is_some_and(|wait| wait.as_secs() > 300) {
            return Err(document.fault(
                &["contract", "wait_before_publish_seconds"],
                "`wait_before_publish_seconds` can be at most 300",
            ));
        }
        if self.contract.exclusive_create && !auxiliary.iter().any(|file| file.trigger) {
            return Err(document.fault(
                &["contract", "exclusive_create"],
                "with exclusive_create the partner sees the file while it is being written: add a \
                 [[contract.auxiliary]] with trigger = true, which shows that it is complete; if they get it only \
                 after it is closed, use whole_at_close instead",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
