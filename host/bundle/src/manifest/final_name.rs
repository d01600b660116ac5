//! The pattern that every final name matches. Where the host or a built-in plugin makes the names, it follows from them.

use std::collections::BTreeMap;

use waybill_rules::job::names::{NamePattern, Parts};
use waybill_rules::job::portable_name;

use super::Manifest;
use super::component_file::ComponentFile;
use super::component_file::member::Member;
use super::member_names::asks_for_zip;
use super::patterns::{Final, overlap};
use crate::document::{Document, DocumentError};
use crate::text_template::TextTemplate;

/// The pattern of a manifest without `names.final`.
pub(super) fn derive(
    destination: &ComponentFile,
    members: &[Member],
    options: &BTreeMap<String, String>,
    document: &Document<'_>,
) -> Result<NamePattern, DocumentError> {
    if members_are_files(members, options) {
        let patterns = members.iter().map(|member| member.name.with_stars());
        let pattern = if depths_differ(members) {
            below_shared_folder(&patterns.collect::<Vec<_>>())
        } else {
            patterns.reduce(|one, other| covering(&one, &other)).unwrap_or_default()
        };
        return parse(pattern).map_err(|what| document.fault(&["member", "0", "name"], what));
    }
    if destination.builtin().is_none() {
        let what = "`final` under [names] is missing; it says which names the bundle's own destination plugin may use";
        return Err(document.fault(&["names"], what));
    }
    let Some(name) = options.get("name") else {
        let what = "the setting \"name\" is missing; set it under [options]. If each destination sets its own, write a pattern for all of them as `final` under [names]";
        return Err(document.fault(&["options"], what));
    };
    let pattern = TextTemplate::parse(name, &[]).and_then(|name| parse(name.with_stars()));
    pattern.map_err(|what| document.fault(&["options", "name"], format!("the setting \"name\" cannot be used: {what}")))
}

fn members_are_files(members: &[Member], options: &BTreeMap<String, String>) -> bool {
    !members.is_empty() && !asks_for_zip(options.iter())
}

/// True if no one pattern can match the names of all files, because a `*` does not cross folders.
pub(super) fn needs_several_patterns(members: &[Member], options: &BTreeMap<String, String>) -> bool {
    members_are_files(members, options) && depths_differ(members)
}

fn depths_differ(members: &[Member]) -> bool {
    let mut depths = members.iter().map(|member| member.name.with_stars().matches('/').count());
    depths.next().is_some_and(|first| depths.any(|depth| depth != first))
}

/// Stands in for patterns of different depth. It begins with the folder that they share, which identifies the receiver.
/// It always has a `*` for a folder, so that nothing lists one folder and concludes that it has seen all files.
fn below_shared_folder(patterns: &[String]) -> String {
    let first = patterns.first().map_or("", String::as_str);
    let mut folders = first.rmatch_indices('/').filter_map(|(at, _)| first.get(..=at));
    let shared = folders.find(|folder| patterns.iter().all(|pattern| pattern.starts_with(folder)));
    format!("{}*/*", shared.unwrap_or_default())
}

/// Keeps the folders that two patterns share, and has a `*` for the rest.
fn covering(one: &str, other: &str) -> String {
    let parts = one.split('/').zip(other.split('/'));
    parts.map(|(one, other)| if one == other { one } else { "*" }).collect::<Vec<_>>().join("/")
}

fn parse(mut pattern: String) -> Result<NamePattern, String> {
    while pattern.contains("**") {
        pattern = pattern.replace("**", "*");
    }
    NamePattern::parse(&pattern).map_err(|error| error.to_string())
}

impl Manifest {
    /// The pattern that the names of this member's files must match, unless they are packed into an archive.
    pub fn pattern_of(&self, member: &Member) -> NamePattern {
        let own = self.has_pattern_per_member.then(|| parse(member.name.with_stars()));
        own.and_then(Result::ok).unwrap_or_else(|| self.names.final_name.clone())
    }

    /// Compares a destination's setting `name` with the pattern. It fails if no job's name can match, and returns a
    /// warning if that depends on the job.
    #[doc(hidden)]
    pub fn check_name_setting(&self, name: &str, tenant: uuid::Uuid) -> Result<Option<String>, String> {
        const KEY: &str = "KEY";
        let pattern = &self.names.final_name;
        let template = TextTemplate::parse(&name.replace("{tenant}", &tenant.to_string()), &[]).ok();
        let Some(template) = template.filter(|_| self.sender().builtin().is_some()) else { return Ok(None) };
        let sample = template.sample(KEY, &[]).ok();
        if sample.is_none_or(|sample| pattern.matches(&sample, Parts { key: KEY, ..Parts::default() })) {
            return Ok(None);
        }
        let (made, allowed) = (template.with_stars(), pattern.to_string());
        // The delivery key may supply the part that the pattern requires. For example, the key `a.csv` makes the name
        // `{key}` match the pattern `*.csv`.
        let key_can_help = allowed.contains('*') || made.matches("{key}").count() != allowed.matches("{key}").count();
        let widened = |text: &str| parse(text.replace("{key}", if key_can_help { "*" } else { "{key}" })).ok();
        let can_match =
            widened(&made).zip(widened(&allowed)).is_none_or(|(one, other)| overlap(&one, &other, pattern, Final::Any));
        let how = if can_match { "does not always match" } else { "does not match" };
        let remedy = if self.options.get("name").is_some_and(|own| own == name) && self.members().is_empty() {
            "remove `final` under [names] in partner.toml, or correct it"
        } else {
            "set `final` under [names] in partner.toml to a pattern that fits every destination"
        };
        let what = format!("the name {name:?} {how} the pattern of final names, {allowed:?}; {remedy}");
        if can_match { Ok(Some(what)) } else { Err(what) }
    }

    pub(super) fn check_final(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let final_name = &self.names.final_name;
        let place: &[&str] = if document.has(&["names", "final"]) {
            &["names", "final"]
        } else if members_are_files(self.members(), &self.options) {
            &["member", "0", "name"]
        } else {
            &["options", "name"]
        };
        let text = final_name.to_string();
        if final_name.names_the_attempt() || text.contains("{final") {
            let what = format!(
                "the final name {text:?} may contain only {{key}} and `*`, because it must be the same for every attempt of a job"
            );
            return Err(document.fault(place, what));
        }
        let sample = final_name.example(Parts { key: "key", ..Parts::default() });
        let unportable = portable_name::problem(&sample)
            .filter(|_| !self.contract.any_names && waybill_rules::job::names::check_name(&sample).is_ok());
        if let Some(why) = unportable {
            return Err(document.fault(place, format!("the final name {text:?} {why}; {}", portable_name::REMEDY)));
        }
        // If the name has a `*` for a date or number, cutoff 2 ensures that no name is used twice.
        if !final_name.names_the_key() && !text.contains('*') && !self.contract.names_reused {
            let what = format!(
                "the final name {text:?} is the same for every delivery: add {{key}} to it, or a date or number (`*` in `final`), or set contract.names_reused if the partner agreed to reuse names"
            );
            return Err(document.fault(place, what));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(more: &str) -> Manifest {
        Manifest::parse(&format!("partner = 'a'\nbuilder.builtin = 'csv'\ndestination.builtin = 'sftp'\n{more}"))
            .unwrap()
    }

    #[test]
    fn the_pattern_follows_from_the_names() {
        let members = "member = [{ name = 'in/a-{key}', query = 'a' }, { name = 'in/b-{key}', query = 'b' }]\n";
        for (text, pattern) in [
            ("options.name = 'in/{date}{serial:3}-{key}.csv'", "in/*-{key}.csv"),
            ("options.name = '{date:%Y/%m}/{key}'", "*/*/{key}"),
            (members, "in/*"),
            (&format!("{members}options = {{ compress = 'zip', name = '{{key}}.zip' }}"), "{key}.zip"),
        ] {
            assert_eq!(manifest(text).names.final_name.to_string(), pattern);
        }
    }

    #[test]
    fn members_in_folders_of_different_depth_each_have_their_own_pattern() {
        for (data, list, own, stored) in [
            ("data/input/A/{date}{serial}.csv", "data/manifest/{key}", "data/input/A/*.csv", "data/*/*"),
            ("in/{key}.csv", "in/lists/{key}", "in/{key}.csv", "in/*/*"),
            ("{date:%Y/%m}/{key}", "{key}.list", "*/*/{key}", "*/*"),
        ] {
            let members = format!("member = [{{ name = '{data}', query = 'a' }}, {{ name = '{list}', list = {{}} }}]");
            let set = manifest(&members);
            let patterns: Vec<_> = set.members().iter().map(|member| set.pattern_of(member).to_string()).collect();
            assert_eq!(patterns, [own, list]);
            assert_eq!(set.names.final_name.to_string(), stored);

            let written = Manifest::parse(&format!("partner = 'a'\nnames.final = '{own}'\n{members}"));
            assert!(written.unwrap_err().to_string().contains("remove `final`"), "{data}");
        }
    }

    #[test]
    fn a_name_is_refused_only_if_it_can_never_match() {
        for (name, pattern, warns) in [
            ("{date}-{key}.csv", "*.csv", Some(false)),
            ("{key}", "*.csv", Some(true)),
            ("{key}.csv", "INV*.csv", Some(true)),
            ("{key}.csv.pgp", "{key}.csv", None),
            ("a-{key}.csv", "{key}.csv", None),
            ("in/{date}.csv", "*.csv", None),
        ] {
            let checked = manifest(&format!("names.final = '{pattern}'")).check_name_setting(name, uuid::Uuid::nil());
            assert_eq!(checked.ok().map(|warning| warning.is_some()), warns, "{name} and {pattern}");
        }
    }
}
