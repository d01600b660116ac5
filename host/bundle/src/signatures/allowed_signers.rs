//! Reads an `allowed_signers` file, in the format that `ssh-keygen(1)` describes, and tells whose key has signed.

use std::ops::Range;

use ssh_key::PublicKey;
use ssh_key::public::KeyData;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use super::NAMESPACE;

/// Each job records its signers' names in an indexed column, whose size is limited.
const LONGEST_NAME: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedSigners {
    entries: Vec<Entry>,
    /// What is wrong with each line that cannot be read. OpenSSH passes over such a line too.
    pub(super) damaged: Vec<String>,
}

/// One line of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    line: usize,
    names: Vec<String>,
    key: KeyData,
    valid_after: Option<OffsetDateTime>,
    valid_before: Option<OffsetDateTime>,
    /// Why this line allows nobody to sign a bundle. The file may also serve git, so such a line is not an error.
    unusable: Option<&'static str>,
}

impl AllowedSigners {
    pub(super) fn parse(text: &str) -> Self {
        let lines =
            (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let mut allowed = Self::default();
        for (number, line) in lines {
            match Entry::parse(number, line) {
                Ok(entry) => allowed.entries.push(entry),
                Err(what) => allowed.damaged.push(format!("line {number} {what}")),
            }
        }
        allowed
    }

    /// Also allows those whom `other` allows.
    pub fn add(&mut self, mut other: Self) {
        other.entries.retain(|entry| !self.entries.contains(entry));
        self.entries.extend(other.entries);
    }

    /// The name of the person who may sign with this key, or else why nobody may. A signature has no time of its own, so
    /// the key must have been valid at some time in the `period` since its list was created.
    pub(super) fn person(&self, key: &KeyData, period: &Range<OffsetDateTime>) -> Result<&str, String> {
        let mut why = "is not among the allowed signers".to_owned();
        for entry in self.entries.iter().filter(|entry| entry.key == *key) {
            let is_current = entry.valid_after.is_none_or(|after| after <= period.end)
                && entry.valid_before.is_none_or(|before| period.start <= before);
            match entry.unusable.or((!is_current).then_some("was not valid when the files were signed")) {
                Some(what) => why = format!("is on line {} of the allowed signers, which {what}", entry.line),
                None => return Ok(self.name_of(entry)),
            }
        }
        Err(why)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &KeyData> {
        self.entries.iter().map(|entry| &entry.key)
    }

    /// The people whom the file allows to sign.
    pub(super) fn people(&self) -> std::collections::BTreeSet<&str> {
        let usable = self.entries.iter().filter(|entry| entry.unusable.is_none());
        usable.map(|entry| self.name_of(entry)).collect()
    }

    /// Lines that share a name or a key belong to one person, who is called by the first name on the first of them.
    fn name_of<'a>(&'a self, entry: &'a Entry) -> &'a str {
        let mut own = vec![entry];
        let mut others: Vec<_> = self.entries.iter().filter(|other| other.unusable.is_none()).collect();
        while let Some(index) = others.iter().position(|other| own.iter().any(|one| one.is_same_person(other))) {
            own.push(others.swap_remove(index));
        }
        own.into_iter().min_by_key(|one| one.line).and_then(|first| first.names.first()).map_or("", String::as_str)
    }
}

impl Entry {
    fn parse(line: usize, text: &str) -> Result<Self, String> {
        let words = split_outside_quotes(text, char::is_whitespace);
        let key_at = |index: usize| PublicKey::from_openssh(&words.get(index..index + 2)?.join(" ")).ok();
        let found = key_at(1).map(|key| (key, "")).or_else(|| Some((key_at(2)?, *words.get(1)?)));
        let Some(((key, options), names)) = found.zip(words.first()) else {
            return Err("must have a name and then a public key, as in `ada@example.com ssh-ed25519 AAAA…`".to_owned());
        };
        let names: Vec<_> = names.trim_matches('"').split(',').map(str::to_owned).collect();
        let mut entry =
            Self { line, names, key: key.key_data().clone(), valid_after: None, valid_before: None, unusable: None };
        if entry.names.iter().any(|name| name.contains(['*', '?', '!'])) {
            entry.unusable = Some("has a pattern instead of one person's name");
        } else if entry
            .names
            .iter()
            .any(|name| !(1..=LONGEST_NAME).contains(&name.len()) || name.contains(char::is_whitespace))
        {
            entry.unusable = Some("has a name that is empty, contains a space or is longer than 100 bytes");
        }
        for option in split_outside_quotes(options, |character| character == ',') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let value = value.trim_matches('"');
            let time =
                || parse_time(value).ok_or_else(|| format!("has a `{name}` that is not a time such as 20270131Z"));
            match name.to_ascii_lowercase().as_str() {
                "valid-after" => entry.valid_after = Some(time()?),
                "valid-before" => entry.valid_before = Some(time()?),
                "namespaces" if allows_bundles(value) => {}
                "namespaces" => entry.unusable = Some("lacks waybill-bundle among its namespaces"),
                "cert-authority" => entry.unusable = Some("is for a certificate authority"),
                _ => return Err(format!("has the unknown option `{name}`")),
            }
        }
        Ok(entry)
    }

    fn is_same_person(&self, other: &Self) -> bool {
        self.key == other.key
            || self.names.iter().any(|name| other.names.iter().any(|other| name.to_lowercase() == other.to_lowercase()))
    }
}

fn split_outside_quotes(text: &str, is_separator: fn(char) -> bool) -> Vec<&str> {
    let mut is_quoted = false;
    let parts = text.split(|character| {
        is_quoted ^= character == '"';
        !is_quoted && is_separator(character)
    });
    parts.filter(|part| !part.is_empty()).collect()
}

/// Of OpenSSH's patterns, only a `*` at the end is understood. Any other pattern allows less than it would there.
fn allows_bundles(namespaces: &str) -> bool {
    let matches = |one: &str| one.strip_suffix('*').map_or(one == NAMESPACE, |start| NAMESPACE.starts_with(start));
    !namespaces.contains('!') && namespaces.split(',').any(matches)
}

/// The time is in UTC even without its `Z`, so that hosts in different time zones agree.
fn parse_time(text: &str) -> Option<OffsetDateTime> {
    let digits = Some(text.trim_end_matches(['Z', 'z'])).filter(|digits| [8, 12, 14].contains(&digits.len()))?;
    let format = format_description!("[year][month][day][hour][minute][second]");
    PrimitiveDateTime::parse(&format!("{digits:0<14}"), format).ok().map(PrimitiveDateTime::assume_utc)
}

#[cfg(test)]
mod tests {
    use ssh_key::public::Ed25519PublicKey;
    use time::macros::datetime;

    use super::*;

    fn key(number: u8) -> KeyData {
        KeyData::Ed25519(Ed25519PublicKey([number; 32]))
    }

    /// `#1` stands for the first key.
    fn signers(text: &str) -> AllowedSigners {
        let written = |number| PublicKey::from(key(number)).to_openssh().unwrap();
        AllowedSigners::parse(
            &(1..=4).fold(text.to_owned(), |text, one| text.replace(&format!("#{one}"), &written(one))),
        )
    }

    fn person(text: &str, number: u8) -> Result<String, String> {
        signers(text)
            .person(&key(number), &(datetime!(2027-01-04 12:00 UTC)..datetime!(2027-02-01 12:00 UTC)))
            .map(str::to_owned)
    }

    #[test]
    fn lines_that_share_a_name_or_a_key_are_one_person() {
        let text = "# finance\n\nada #1 laptop\r\n\"a.byron,Ada\"\t#2\nlovelace #2\nlovelace #3\nbob #4";
        assert_eq!([1, 2, 3, 4].map(|key| person(text, key).unwrap()), ["ada", "ada", "ada", "bob"]);
        assert_eq!(signers(text).people().len(), 2);
    }

    #[test]
    fn options_and_patterns_limit_who_may_sign() {
        for line in [
            "ada namespaces=\"git,waybill-bundle\" #1",
            "ada NAMESPACES=\"waybill*\",valid-after=\"20270104\",valid-before=\"202701041201Z\" #1 a comment",
            "ada namespaces=\"git\" #1\nada #1",
            "ada valid-after=\"20270201\" #1",
        ] {
            assert_eq!(person(line, 1).as_deref(), Ok("ada"), "{line}");
        }
        for (line, why) in [
            ("ada #2", "not among"),
            ("ada namespaces=\"git\" #1", "namespaces"),
            ("ada namespaces=\"*,!waybill-*\" #1", "namespaces"),
            ("ada valid-before=\"20270104\" #1", "not valid"),
            ("ada valid-after=\"20270201120001\" #1", "not valid"),
            ("*@example.com #1", "pattern"),
            ("\"Ada Byron\" #1", "space"),
            ("ada cert-authority #1", "authority"),
        ] {
            let refused = person(line, 1).unwrap_err();
            assert!(refused.contains(why), "{line}: {refused}");
        }
    }

    #[test]
    fn a_damaged_line_allows_nobody_and_leaves_the_others_valid() {
        for (line, why) in [
            ("ada valid-before=\"2027-01-05\" #1", "line 2 has a `valid-before`"),
            ("ada no-touch #1", "unknown option"),
            ("#1 ada@laptop", "line 2 must have a name"),
            ("ada ssh-ed25519 AAAAC3Nz", "line 2 must have a name"),
            ("<<<<<<< HEAD", "line 2 must have a name"),
        ] {
            let text = format!("bob #2\n{line}\neve #3");
            assert!(matches!(&signers(&text).damaged[..], [only] if only.contains(why)), "{line}");
            assert_eq!([1, 2, 3].map(|key| person(&text, key).ok()), [None, Some("bob".into()), Some("eve".into())]);
        }
    }
}
