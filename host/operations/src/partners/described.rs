//! Describes a bundle for people: what was agreed, what it is made of, and what is wrong with it.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use waybill_bundle::{AnswerTerms, Limits, Manifest, Member, MemberContent};
use waybill_plugin::{Destination, ExaminedBundle};
use waybill_rules::api::ApiTerms;
use waybill_rules::job::contract::{Contract, SmallExportRule};
use waybill_rules::job::names::NamePattern;

/// A bundle, for people and for scripts.
#[derive(Debug, Serialize)]
pub struct Described {
    pub bundle: String,
    pub manifest: Option<Manifest>,
    /// The contract, with one sentence for each promise.
    pub contract: Vec<String>,
    /// The files of a set, in their order, with one sentence for each member.
    pub members: Vec<String>,
    /// How the partner's answers are fetched and read, if the bundle has a reader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<AnswerTerms>,
    /// The same for each reader after the first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_answers: Vec<AnswerTerms>,
    pub components: Vec<Component>,
    /// Empty if there is no `destinations.toml`, or if it has an error.
    pub destinations: Vec<DescribedDestination>,
    /// Settings that are allowed, but usually a mistake.
    pub notes: Vec<String>,
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Component {
    pub world: &'static str,
    pub file: String,
    pub bytes: usize,
    pub sha256: String,
    /// The version of the plugin interface that the component was built for.
    pub version: Option<&'static str>,
    pub imports: Vec<String>,
}

impl Component {
    pub fn in_words(&self) -> String {
        self.lines().iter().map(|(label, value)| labeled(label, value)).collect()
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = vec![(self.world, format!("{}, {} bytes, SHA-256 {}", self.file, self.bytes, self.sha256))];
        lines.extend(self.version.map(|version| ("", format!("built for waybill:partner {version}"))));
        lines.push(("", format!("imports {}", imported(&self.imports))));
        lines
    }
}

/// One destination as a host reads it, without any text that might be a credential.
#[derive(Debug, Serialize)]
pub struct DescribedDestination {
    pub name: String,
    /// Where its files go, with the defaults filled in.
    pub endpoint: String,
    /// The names that its queries take from a job's scope.
    pub parameters: Vec<String>,
    /// Each key of its entry, such as `schedule.daily.cron`, with the value that the audit would show.
    pub keys: BTreeMap<String, Value>,
}

impl DescribedDestination {
    fn of(destination: &Destination) -> Self {
        let version = destination.version();
        // The rest is about the manifest and the components, such as `builder component`.
        let is_of_entry =
            |key: &str| key.split('.').next().is_some_and(|first| first != "partner" && !first.contains(' '));
        // A value is written as JSON, unless it was cut or replaced by its digest.
        let value = |shown: &str| serde_json::from_str(shown).unwrap_or_else(|_| Value::from(shown));
        let keys = version.description.iter().filter(|(key, _)| is_of_entry(key));
        Self {
            name: destination.name.clone(),
            endpoint: destination.account().to_string(),
            parameters: version.parameters.clone(),
            keys: keys.map(|(key, shown)| (key.clone(), value(shown))).collect(),
        }
    }
}

pub fn describe(examined: &ExaminedBundle) -> Described {
    Described {
        bundle: examined.bundle.clone(),
        manifest: examined.manifest.clone(),
        contract: examined.manifest.as_ref().map_or_default(|manifest| contract_in_words(&manifest.contract)),
        members: examined.manifest.iter().flat_map(Manifest::members).map(member_in_words).collect(),
        answers: examined.manifest.as_ref().and_then(|manifest| manifest.answers().first()).cloned(),
        other_answers: examined.manifest.iter().flat_map(Manifest::answers).skip(1).cloned().collect(),
        components: examined
            .components
            .iter()
            .map(|component| Component {
                world: component.world,
                file: component.file.clone(),
                bytes: component.bytes,
                sha256: component.sha256.to_string(),
                version: component.version,
                imports: component.imports.clone(),
            })
            .collect(),
        destinations: examined.destinations.iter().map(DescribedDestination::of).collect(),
        notes: examined.manifest.as_ref().map_or_default(Manifest::notes),
        problems: (examined.problems.iter().map(ToString::to_string))
            .chain(examined.refused.iter().map(ToString::to_string))
            .collect(),
    }
}

impl Described {
    pub fn in_words(&self) -> String {
        let mut text = String::new();
        let mut line = |label: &str, value: &str| text.push_str(&labeled(label, value));
        if let Some(manifest) = &self.manifest {
            let revision = manifest.is_numbered().then(|| format!(", revision {}", manifest.revision));
            line("partner", &format!("{}{}", manifest.partner, revision.unwrap_or_default()));
            let temporary = manifest.api().is_none().then(|| format!(", temporary {}", manifest.names.temporary));
            line("names", &format!("final {}{}", manifest.names.final_name, temporary.unwrap_or_default()));
            if let Some(key) = &manifest.names.key {
                line("", &format!("delivery keys match {key}"));
            }
            for (index, member) in self.members.iter().enumerate() {
                line(if index == 0 { "members" } else { "" }, member);
            }
            for (index, route) in manifest.api().map_or_default(ApiTerms::in_words).iter().enumerate() {
                line(if index == 0 { "routes" } else { "" }, route);
            }
            line("limits", &limits(&manifest.limits));
            for (index, promise) in self.contract.iter().enumerate() {
                line(if index == 0 { "contract" } else { "" }, promise);
            }
        }
        for answers in self.answers.iter().chain(&self.other_answers) {
            line("fetches", &answers_in_words(answers));
        }
        for component in &self.components {
            for (label, value) in component.lines() {
                line(label, &value);
            }
        }
        for DescribedDestination { name, endpoint, parameters, keys } in &self.destinations {
            line("delivers to", &format!("{name}: {endpoint}"));
            for (key, value) in keys {
                line("", &format!("{key} = {value}"));
            }
            if !parameters.is_empty() {
                line("", &format!("its queries take the parameters {}", parameters.join(", ")));
            }
        }
        for (index, note) in self.notes.iter().enumerate() {
            line(if index == 0 { "notes" } else { "" }, note);
        }
        for (index, problem) in self.problems.iter().enumerate() {
            line(if index == 0 { "problems" } else { "" }, problem);
        }
        format!("bundle {}\n{text}", self.bundle)
    }
}

fn labeled(label: &str, value: &str) -> String {
    format!("  {label:11}  {value}\n")
}

fn answers_in_words(answers: &AnswerTerms) -> String {
    let AnswerTerms { name, period_seconds, every_seconds, most_mib, .. } = answers;
    let signed = answers.signed_by.as_ref().map_or_default(|file| format!(", signed by a key in {file}"));
    let silence = if answers.accepts_by_silence { "; silence means acceptance" } else { "" };
    let encoding = answers.encoding.map_or_default(|name| format!(" in {name}"));
    let ways: Vec<&str> = answers.ways_to_tie().iter().map(|way| way.code()).collect();
    format!(
        "{} of up to {most_mib} MiB{encoding}{signed}, every {every_seconds} s for {period_seconds} s after a delivery; \
         matched by {}{silence}",
        name.as_str(),
        ways.join(", ")
    )
}

fn member_in_words(member: &Member) -> String {
    let content = match &member.content {
        MemberContent::Data(data) => {
            let split = data.split.as_ref().map_or_default(|split| format!(", {split}"));
            format!("the query {}, built by {}{split}", data.query, data.builder.file)
        }
        MemberContent::List(list) if list.line.is_some() || list.written_by.is_some() => {
            "a list of the data files".to_owned()
        }
        MemberContent::List(_) if member.templates().count() > 1 => "a summary of the set".to_owned(),
        MemberContent::List(_) => "an empty trigger".to_owned(),
    };
    format!("{}: {content}", member.name.as_str())
}

/// Names the imports from the plugin interface. A language's runtime imports all of WASI, which says nothing about the plugin.
fn imported(imports: &[String]) -> String {
    let (wasi, mut named): (Vec<&str>, Vec<&str>) =
        imports.iter().map(String::as_str).partition(|name| name.starts_with("wasi:"));
    let runtime = format!("{} WASI interfaces for its runtime, which reach nothing outside the sandbox", wasi.len());
    named.extend((!wasi.is_empty()).then_some(runtime.as_str()));
    if named.is_empty() { "nothing".to_owned() } else { named.join(", ") }
}

fn limits(limits: &Limits) -> String {
    let Limits { build_seconds, call_seconds, deliver_seconds, memory_mib, output_mib, read_back_mib } = limits;
    format!(
        "build {build_seconds} s, other calls {call_seconds} s, delivery {deliver_seconds} s; memory {memory_mib} MiB, file {output_mib} MiB, read back up to {read_back_mib} MiB"
    )
}

/// Describes the contract's promises, and those of its defaults that affect deliveries.
pub(crate) fn contract_in_words(contract: &Contract) -> Vec<String> {
    let mut said = Vec::new();
    let mut say = |promised: bool, sentence: &str| {
        if promised {
            said.push(sentence.to_owned());
        }
    };
    say(contract.publishes_whole, "final names appear only on complete files");
    say(contract.rename_one_step, "the server renames files atomically");
    say(contract.one_name_space, "temporary and final names are on the same file system");
    say(contract.may_remove_temporaries, "we may remove our own temporary files");
    say(contract.collects, "the partner may take a file as soon as it is published");
    say(contract.name_and_size_identify, "name and size are enough to identify a delivery");
    say(contract.time_proves_overwrite, "a newer modification time proves an overwrite");
    say(
        contract.is_hidden(),
        "the server does not show its files, so the host publishes without seeing whether a name is free",
    );
    say(contract.any_names, "names may contain characters that Windows does not allow");
    say(contract.names_reused, "file names are reused for later deliveries");
    say(contract.exclusive_create, "files may be created directly under their final name, followed by a trigger file");
    if let Some(reference) = &contract.overwrites_last {
        said.push(format!("the file that we delivered last may be replaced ({reference})"));
    }
    if let Some(keeps) = contract.keeps {
        said.push(format!("final names stay visible for at least {}", crate::text::words::period(keeps)));
    }
    if let Some(settle) = contract.settle {
        said.push(format!("the server may show outdated contents for up to {} s", settle.as_secs()));
    }
    for auxiliary in &contract.auxiliary {
        let trigger = if auxiliary.trigger { ", which starts the partner's processing" } else { "" };
        let when = if auxiliary.before_publish { "before" } else { "after" };
        said.push(format!("an auxiliary file {}, written {when} the data file{trigger}", auxiliary.name));
        said.extend(auxiliary.removed_within().map(|within| {
            let within = crate::text::words::period(within);
            format!("the partner removes {} within {within}, once they have taken the data file", auxiliary.name)
        }));
    }
    if let Some(acknowledgment) = &contract.acknowledgment {
        let word = |(key, name): (&str, &NamePattern)| match key {
            "accept_name" => format!("{name} (accepted)"),
            "refuse_name" => format!("{name} (refused)"),
            _ => name.to_string(),
        };
        let names = acknowledgment.names().map(word).collect::<Vec<_>>().join(" or ");
        said.push(format!("the partner answers with the file {names}, within {} s", acknowledgment.period.as_secs()));
    }
    said.extend(contract.concessions().iter().map(|one| format!("`{}`, {one}", one.term)));
    said.extend(contract.publish_by.map(|method| format!("files are published only by {method:?}").to_lowercase()));
    said.extend(
        contract
            .wait_before_publish
            .map(|wait| format!("an uploaded file is published after a delay of {} s", wait.as_secs())),
    );
    let fate = |rule| match rule {
        Some(SmallExportRule::Deliver) => "is sent",
        Some(SmallExportRule::Skip) => "is skipped",
        Some(SmallExportRule::Wait) | None => "waits for approval",
    };
    said.extend(contract.empty.map(|rule| format!("an export without rows {}", fate(Some(rule)))));
    said.extend(contract.min_rows.map(|rows| format!("an export of fewer than {rows} rows {}", fate(contract.small))));
    said.extend(
        contract
            .min_percent
            .map(|part| format!("an export below {part}% of the last one's rows {}", fate(contract.small))),
    );
    if said.is_empty() {
        said.push("the partner promises nothing".to_owned());
    }
    if !contract.agreement.is_empty() {
        said.push(format!("agreed in: {}", contract.agreement));
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn del_10_a_file_beside_the_data_is_told_with_its_side() {
        let contract = "[[auxiliary]]\nname = '{final}.md5'\nbefore_publish = true\n[[auxiliary]]\nname = '{final}.ok'\ntrigger = true";
        let beside = |name: &str, when: &str| format!("an auxiliary file {{final}}.{name}, written {when}");
        let told = [
            beside("md5", "before the data file"),
            beside("ok", "after the data file, which starts the partner's processing"),
        ];
        assert_eq!(contract_in_words(&toml::from_str(contract).unwrap()), told);
    }

    #[test]
    fn a_runtimes_wasi_is_told_in_few_words() {
        let names = ["waybill:partner/log@0.6.0", "wasi:cli/stdin@0.2.9", "wasi:io/poll@0.2.9"].map(str::to_owned);
        let told =
            "waybill:partner/log@0.6.0, 2 WASI interfaces for its runtime, which reach nothing outside the sandbox";
        assert_eq!(imported(&names), told);
        assert_eq!((imported(&names[..1]).as_str(), imported(&[]).as_str()), ("waybill:partner/log@0.6.0", "nothing"));
    }
}
