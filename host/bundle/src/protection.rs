//! Whether a destination's files are encrypted, signed and approved. It also finds out which of these protections a bundle
//! asks for when that bundle has errors and cannot be loaded.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};
use uuid::Uuid;
use waybill_rules::environment::Environment;

use crate::destinations::texts::destination_files;
use crate::{destinations, files, manifest};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    pub encryption: bool,
    /// The names of the members that have recipients of their own.
    pub encrypted_members: BTreeSet<String>,
    pub signing: bool,
    pub approval: bool,
}

impl Protection {
    /// Reads it from a destination's rules in the database.
    pub fn from_stored(rules: &serde_json::Value) -> Self {
        rules.get("protection").and_then(|stored| Self::deserialize(stored).ok()).unwrap_or_default()
    }

    /// Names what this has and `other` lacks.
    pub fn beyond(&self, other: &Self) -> Vec<String> {
        let members = self.encrypted_members.difference(&other.encrypted_members).filter(|_| !other.encryption);
        let whole = [
            (self.encryption && !other.encryption).then_some("encryption"),
            (self.signing && !other.signing).then_some("signing"),
            (self.approval && !other.approval).then_some("approval"),
        ];
        let whole = whole.into_iter().flatten().map(str::to_owned);
        whole.chain(members.map(|name| format!("encryption of {name}"))).collect()
    }

    /// A key counts in any table, because the error may be that it is in the wrong one. So does a key with a similar name.
    fn add_keys(&mut self, table: &Table) {
        for (key, value) in table {
            let key = key.as_str();
            let is_key_file =
                value.as_str().and_then(|file| Path::new(file).extension()).is_some_and(|end| end == "asc");
            match key {
                "scope" => {}
                "member" => tables(value).into_iter().for_each(|member| self.add_member(member)),
                _ if !tables(value).is_empty() => tables(value).into_iter().for_each(|inner| self.add_keys(inner)),
                "approval" => self.approval = value.as_bool() != Some(false),
                _ => {
                    let lower = key.to_lowercase();
                    let suggests = |words: &[&str]| words.iter().any(|word| lower.contains(word));
                    let is_on = value.as_bool() == Some(true);
                    let is_set = (is_on || is_key_file) && !suggests(&["decrypt", "signed_by"]);
                    let signs = key.starts_with("signing_key") || (is_set && lower.starts_with("sign"));
                    self.approval |= is_on && suggests(&["approv", "aprov"]) && key != "independent_approver";
                    self.signing |= signs;
                    self.encryption |= key == "recipients"
                        || key.starts_with("zip_password")
                        || key == "encrypt_to"
                        || (is_set && !signs && suggests(&["crypt", "pgp", "gpg"]))
                        || (is_key_file && (lower.starts_with("rec") || lower.starts_with("pub")));
                }
            }
        }
    }

    fn add_member(&mut self, member: &Table) {
        let mut own = Self::default();
        own.add_keys(member);
        self.encrypted_members.extend(own.encryption.then(|| text(member, "name").unwrap_or("a member").to_owned()));
        self.signing |= own.signing;
        self.approval |= own.approval;
    }
}

/// What can be read from a bundle's documents in spite of their errors, even those of syntax.
pub struct UncheckedBundle {
    /// What `partner.toml` and `[shared]` ask for.
    shared: Protection,
    entries: Vec<Entry>,
}

struct Entry {
    id: Option<Uuid>,
    environment: Option<Environment>,
    protection: Protection,
}

impl UncheckedBundle {
    /// This blocks while it reads the files.
    pub fn read(directory: &Path) -> Self {
        let read = |file: &str| {
            let bytes = files::read(&directory.join(file), files::DOCUMENT_BYTES).unwrap_or_default();
            waybill_rules::text::from_utf8_or_marked(&bytes).into_owned()
        };
        let others: Vec<_> = destination_files(directory).unwrap_or_default().iter().map(|file| read(file)).collect();
        Self::parse(&read(manifest::FILE), &read(destinations::FILE), &others)
    }

    fn parse(manifest: &str, main: &str, others: &[String]) -> Self {
        let (mut shared, mut main) = (Protection::default(), recovered(main));
        let mut lists = Vec::from_iter(main.remove("destination"));
        if main.contains_key("shared") {
            lists.extend(others.iter().filter_map(|other| recovered(other).remove("destination")));
        }
        shared.add_keys(&recovered(manifest));
        shared.add_keys(&main);
        let entries = lists.iter().flat_map(tables).map(|table| {
            let mut protection = shared.clone();
            protection.add_keys(table);
            let environment = text(table, "environment").and_then(|name| name.parse().ok());
            Entry { id: text(table, "id").and_then(|id| id.parse().ok()), environment, protection }
        });
        Self { entries: entries.collect(), shared }
    }

    pub fn destinations(&self) -> impl Iterator<Item = Uuid> {
        self.entries.iter().filter_map(|entry| entry.id)
    }

    /// Names what it asks for this destination beyond the `present` protection.
    pub fn asks_beyond(&self, id: Uuid, environment: Option<Environment>, present: &Protection) -> Vec<String> {
        let here =
            self.entries.iter().filter(|one| one.environment.zip(environment).is_none_or(|(its, own)| its == own));
        let entry = here.clone().find(|one| one.id == Some(id)).or_else(|| here.clone().find(|one| one.id.is_none()));
        entry.map_or(&self.shared, |entry| &entry.protection).beyond(present)
    }
}

/// A document with an error of syntax is read line by line, because the parser's own recovery drops keys.
fn recovered(text: &str) -> Table {
    if let Ok(table) = text.parse() {
        return table;
    }
    let (mut all, mut list) = (Table::new(), None);
    for (number, line) in text.lines().map(str::trim).enumerate() {
        if line.starts_with('[') {
            let header = line.trim_start_matches('[').split(']').next().unwrap_or_default().trim();
            let first = header.split('.').next().unwrap_or_default();
            list = ["destination", "member"].contains(&first).then_some(first);
            let entries = all.entry(first).or_insert(Value::Array(Vec::new())).as_array_mut();
            if let Some(entries) = entries.filter(|_| list == Some(header)) {
                entries.push(Table::new().into());
            }
            continue;
        }
        let entry = list.and_then(|list| all.get_mut(list)?.as_array_mut()?.last_mut()?.as_table_mut());
        let add = |table: &mut Table| {
            let keys = keys_of(line);
            if keys.keys().any(|key| table.contains_key(key)) {
                table.insert(number.to_string(), keys.into());
            } else {
                table.extend(keys);
            }
        };
        match entry {
            Some(entry) => add(entry),
            None => add(&mut all),
        }
    }
    all
}

fn keys_of(line: &str) -> Table {
    line.parse().unwrap_or_else(|_| {
        let (key, value) = line.split_once(['=', ':']).unwrap_or_default();
        Table::from_iter([(key.rsplit('.').next().unwrap_or(key).trim().to_owned(), Value::from(value.trim()))])
    })
}

fn tables(value: &Value) -> Vec<&Table> {
    match value.as_array() {
        Some(list) => list.iter().filter_map(Value::as_table).collect(),
        None => Vec::from_iter(value.as_table()),
    }
}

fn text<'t>(table: &'t Table, key: &str) -> Option<&'t str> {
    table.get(key)?.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_protection_is_found_in_spite_of_errors() {
        let (own, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        for (manifest, entry, asked) in [
            ("# recipients = 'a.asc'", "rules.approval = false", ""),
            ("[files]\nrecipients = a.asc", "", "encryption"),
            ("[files]\nrecipient = 'a.asc'", "", "encryption"),
            ("[files\nrecipients = 'a.asc", "", "encryption"),
            ("[files]\ntemplate = 'a.j2'\n[files]\nrecipients = 'a.asc'", "", "encryption"),
            ("[[member]]\nname = 'a'\nfiles.recipients = 'a.asc'", "", "encryption of a"),
            ("", "signing_key = 'a'\n[destination.queries.rows]\napproval = yes", "signing approval"),
            ("", "[destination.rules]\nfiles = false\n[destination.rules]\napproval = true", "approval"),
            ("files.encrypt_to = 'a.asc'", "rules.approvals = true\nsign = true", "encryption signing approval"),
            ("answers.signed_by = 'a.asc'\noptions.approver = 'a'", "decryption_key_file = 'a.asc'", ""),
            ("", "[shared]\nzip_password_env = 'A'", "encryption"),
            ("", "rules.approval = false\n[shared]\nrules.approval = true", ""),
        ] {
            let main =
                format!("[[destination]]\nid = '{other}'\napproval = true\n[[destination]]\nid = '{own}'\n{entry}");
            let found = UncheckedBundle::parse(manifest, &main, &[]).asks_beyond(own, None, &Protection::default());
            assert_eq!(found.join(" "), asked, "{manifest}{entry}");
        }
    }
}
