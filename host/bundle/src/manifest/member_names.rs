//! Checks the names of a set's files against each other, and against the other names of the manifest.
//!
//! All files of a set share one delivery key, so only its final name tells which file an auxiliary file or an
//! acknowledgment is about. The checks use the names of a sample job; the real names are compared when they are built.

use std::collections::{BTreeMap, HashMap};

use waybill_rules::job::contract::{Acknowledgment, SmallExportRule};
use waybill_rules::job::names::{NamePattern, Parts, check_name, fold_name};
use waybill_rules::job::portable_name;

use super::component_file::ComponentFile;
use super::component_file::member::{MOST_FILES, Member, MemberContent};
use super::component_file::split::Split;
use super::{FILE, Manifest};
use crate::document::{Document, DocumentError};
use crate::text_template::TextTemplate;

const KEY: &str = "KEY";

/// True if these settings ask for a zip archive. A destination with members then gets all of them in one.
pub fn asks_for_zip<'a>(mut settings: impl Iterator<Item = (&'a String, &'a String)>) -> bool {
    settings.any(|(name, value)| name == "compress" && value.trim().eq_ignore_ascii_case("zip"))
}

impl Manifest {
    /// The files of each delivery, in the order in which they are sent. It is empty if a delivery is a single file.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The query whose rows are sent in pieces, and how they are divided.
    pub fn pieces(&self) -> Option<(&str, &Split)> {
        let mut data = self.members().iter().filter_map(Member::data);
        data.find_map(|one| Some((one.query.as_str(), one.split.as_ref().filter(|split| split.makes_pieces)?)))
    }

    /// The builders that members use. A file is there twice only if it is pinned in two ways.
    pub fn member_builders(&self) -> Vec<&ComponentFile> {
        let mut builders: Vec<_> = self.members().iter().filter_map(|one| Some(&one.built()?.builder)).collect();
        builders.sort_by_key(|builder| (&builder.file, builder.sha256.map(|pin| pin.0)));
        builders.dedup();
        builders
    }

    /// The patterns of the final names: one for each member, or `names.final` for a single file or an archive.
    pub fn final_patterns(&self, is_archive: bool) -> Vec<NamePattern> {
        self.patterns_of(is_archive, |_| true)
    }

    /// The same without a set's manifests and triggers, which many senders name alike.
    pub fn data_patterns(&self, is_archive: bool) -> Vec<NamePattern> {
        self.patterns_of(is_archive, |member| matches!(member.content, MemberContent::Data(_)))
    }

    fn patterns_of(&self, is_archive: bool, is_wanted: fn(&Member) -> bool) -> Vec<NamePattern> {
        if is_archive || self.members().is_empty() {
            return vec![self.names.final_name.clone()];
        }
        let members = self.members().iter().filter(|member| is_wanted(member));
        members.filter_map(|member| NamePattern::parse(&member.name.with_stars()).ok()).collect()
    }

    /// Checks the names that a destination with these settings gets. The error is a sentence without a place.
    pub(crate) fn check_set_with(&self, settings: &BTreeMap<String, String>) -> Result<(), String> {
        let checked = Document::parse(FILE, "", true).and_then(|nowhere| self.check_set(settings, &nowhere));
        checked.map_err(|fault| fault.what)
    }

    pub(super) fn check_set(
        &self,
        settings: &BTreeMap<String, String>,
        document: &Document<'_>,
    ) -> Result<(), DocumentError> {
        let is_archive = asks_for_zip(settings.iter());
        self.check_pieces(is_archive, document)?;
        let mut taken = HashMap::new();
        for (index, member) in self.members().iter().enumerate() {
            let fault = |what| document.fault(&["member", &index.to_string(), "name"], what);
            self.check_member_name(member, is_archive).map_err(fault)?;
            for name in samples(member, KEY, 1..=MOST_FILES) {
                if let Some(other) = taken.insert(fold_name(&name), member.name.as_str()) {
                    let own = member.name.as_str();
                    return Err(fault(format!(
                        "the members {other:?} and {own:?} could get the same name, if letter case is ignored; make their names differ"
                    )));
                }
            }
        }
        let finals: Vec<String> = if is_archive {
            vec![self.archive_sample(settings)]
        } else {
            if self.pieces().is_none() {
                self.check_names_beside(document)?;
            }
            self.members().iter().flat_map(|member| samples(member, "{key}", [1])).collect()
        };
        let mut single = self.clone();
        for name in finals {
            single.names.final_name =
                NamePattern::parse(&name).map_err(|error| document.fault(&["names", "final"], error.to_string()))?;
            single.check_against_final(document)?;
        }
        Ok(())
    }

    /// Refuses what treats the files of a run as one delivery.
    fn check_pieces(&self, is_archive: bool, document: &Document<'_>) -> Result<(), DocumentError> {
        let contract = &self.contract;
        let (path, what) = if self.pieces().is_none() {
            return Ok(());
        } else if self.members().len() > 1 {
            (["member", "1"], "there can be no other [[member]]; remove it, or send a set with `split`")
        } else if is_archive {
            (["options", "compress"], "pieces cannot share an archive; move `compress` into the member's `options`")
        } else if contract.names_reused {
            (
                ["contract", "names_reused"],
                "pieces are sent in any order and cannot reuse a name; remove `names_reused`",
            )
        } else if contract.min_rows.is_some() || contract.min_percent.is_some() {
            let key = if contract.min_rows.is_some() { "min_rows" } else { "min_percent" };
            (["contract", key], "the size of the whole export cannot be checked; remove this term")
        } else if contract.empty.is_some_and(|rule| rule != SmallExportRule::Skip) {
            (["contract", "empty"], "a run without rows sends nothing; remove `empty`")
        } else {
            return Ok(());
        };
        Err(document.fault(&path, format!("with `pieces`, each file is a delivery of its own, so {what}")))
    }

    fn check_member_name(&self, member: &Member, is_archive: bool) -> Result<(), String> {
        let (written, pattern) = (member.name.as_str(), self.pattern_of(member));
        let sample = member.name.sample(KEY, &[("part", "1".to_owned())])?;
        check_name(&sample).map_err(|error| error.to_string())?;
        if sample.contains(['*', '{', '}']) {
            return Err(format!("the name {written:?} can have no `*`, and braces only around placeholders"));
        }
        if let Some(why) = portable_name::problem(&sample).filter(|_| !self.contract.any_names) {
            return Err(format!("the name {written:?} {why}; {}", portable_name::REMEDY));
        }
        if is_archive {
            return Ok(());
        }
        if !pattern.matches(&sample, Parts { key: KEY, ..Parts::default() }) {
            return Err(format!(
                "the member's name {written:?} does not match `final` under [names], {:?}; change one of them, or remove `final` to allow the names of all members. A `*` does not match across folders",
                pattern.to_string()
            ));
        }
        if !member.name.depends_on_the_delivery() && !self.contract.names_reused {
            return Err(format!(
                "the member's name {written:?} is the same for every delivery: add {{key}}, {{date}} or {{serial}} to it, or set contract.names_reused if the partner agreed to reuse names"
            ));
        }
        Ok(())
    }

    /// Refuses an auxiliary name or an acknowledgment that could be about two files of the set, or be one of them.
    fn check_names_beside(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        // Part 10 is there because its name begins with that of part 1.
        let finals: Vec<String> = self.members().iter().flat_map(|member| samples(member, KEY, [1, 2, 10])).collect();
        for (index, file) in self.contract.auxiliary.iter().enumerate() {
            if let Some(why) = ambiguity(&file.name, &finals) {
                return Err(document.fault(
                    &["contract", "auxiliary", &index.to_string(), "name"],
                    format!(
                        "the auxiliary name {} {why}. Each file of a set gets its own auxiliary files, so build the name from {{final}}. For one trigger after the whole set, add a last [[member]] with `list = {{}}` instead",
                        file.name
                    ),
                ));
            }
        }
        for (key, name) in self.contract.acknowledgment.iter().flat_map(Acknowledgment::names) {
            if let Some(why) = ambiguity(name, &finals) {
                return Err(document.fault(
                    &["contract", "acknowledgment", key],
                    format!(
                        "the acknowledgment's name {name} {why}. All files of a set share one key, so the partner must name each answer after its file, as in {{final}}.ack"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// The archive's name as a pattern. Only the built-in destination is known to follow the setting `name`.
    fn archive_sample(&self, settings: &BTreeMap<String, String>) -> String {
        if self.sender().builtin().is_none() {
            return self.names.final_name.to_string();
        }
        let name = settings.get("name").and_then(|name| TextTemplate::parse(name, &[]).ok());
        let sample = name.and_then(|name| name.sample("{key}", &[]).ok());
        // The check of the settings reports a name that is missing or wrong.
        sample.unwrap_or_else(|| "{key}.zip".to_owned())
    }
}

/// The names of these parts of a member, or its one name if it is not split.
fn samples(member: &Member, key: &str, parts: impl IntoIterator<Item = usize>) -> Vec<String> {
    let most = if member.name.has("part") { usize::MAX } else { 1 };
    parts
        .into_iter()
        .take(most)
        .filter_map(|part| member.name.sample(key, &[("part", part.to_string())]).ok())
        .collect()
}

/// Says how a name beside one of these files could be mistaken.
fn ambiguity(pattern: &NamePattern, finals: &[String]) -> Option<String> {
    if !pattern.to_string().contains("{final") {
        return Some("does not depend on the file's name".to_owned());
    }
    let of = |final_name| Parts { key: KEY, attempt: "ATTEMPT", final_name };
    let mut pairs = finals.iter().flat_map(|one| finals.iter().map(move |other| (one, other)));
    pairs.find_map(|(one, other)| {
        if pattern.matches(other, of(one)) {
            return Some(format!("could be the file {other} of the set"));
        }
        let is_shared = one != other && pattern.matches(&pattern.example(of(other)), of(one));
        is_shared.then(|| format!("could be the same for {one} and {other}"))
    })
}
