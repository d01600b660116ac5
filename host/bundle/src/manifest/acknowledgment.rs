//! Checks how a partner acknowledges a delivery: each acknowledgment must have a meaning, and must be able to name one
//! delivery.

use waybill_rules::dated_folders::varies_twice;
use waybill_rules::job::answers::name_identifies_the_key;
use waybill_rules::job::expression::{compile, why_unusable};
use waybill_rules::job::names::{NamePattern, Parts};

use super::Manifest;
use super::patterns::{Final, overlap};
use crate::document::{Document, DocumentError};

/// What an expression can capture.
const GROUPS: [&str; 8] = ["key", "attempt", "sha256", "name", "stem", "serial", "reference", "reason"];

/// The longest time within which a trigger may be removed, which is a year.
const MOST_REMOVAL_SECONDS: u64 = 365 * 86_400;

impl Manifest {
    pub(super) fn check_trigger_receipts(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        for (index, file) in self.contract.auxiliary.iter().enumerate() {
            let Some(within) = file.removed_within() else { continue };
            let what = if !file.trigger {
                "only the removal of a trigger is a receipt: set `trigger = true`, or remove `removed_within_seconds`"
            } else if self.contract.is_hidden() {
                "a folder that cannot be listed cannot show that a trigger was removed: remove \
                 `removed_within_seconds`"
            } else if !(1..=MOST_REMOVAL_SECONDS).contains(&within.as_secs()) {
                "`removed_within_seconds` must be from 1 to 31536000, which is a year"
            } else {
                continue;
            };
            return Err(document.fault(&["contract", "auxiliary", &index.to_string(), "removed_within_seconds"], what));
        }
        Ok(())
    }

    pub(super) fn check_acknowledgment(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let Some(acknowledgment) = &self.contract.acknowledgment else { return Ok(()) };
        let fault = |key, what: String| Err(document.fault(&["contract", "acknowledgment", key], what));
        let names: Vec<_> = acknowledgment.names().collect();
        let (final_name, temporary) = (&self.names.final_name, &self.names.temporary);
        for (index, (key, name)) in names.iter().enumerate() {
            if overlap(name, final_name, final_name, Final::Any) || overlap(name, temporary, final_name, Final::Any) {
                return fault(
                    key,
                    format!("the acknowledgment's name {name} could be a file that the host sends; make them differ"),
                );
            }
            let parts = Parts { key: "key", attempt: "attempt", final_name: "file" };
            if varies_twice(&name.folder(parts).to_string()) {
                return fault(
                    key,
                    format!(
                        "no acknowledgment that matches {name} can be found, so a refusal would go unseen; only one \
                         level of its folder may have a `*`"
                    ),
                );
            }
            let others = names.iter().take(index);
            let same = |(_, other): &&(&str, &NamePattern)| overlap(name, other, final_name, Final::ThisOne);
            if let Some((other, pattern)) = others.clone().find(same) {
                return fault(
                    key,
                    format!(
                        "a file could match both this name and `{other}` ({pattern}), which mean different things; make them differ"
                    ),
                );
            }
            if *key != "name" && !name.names_the_attempt() && !self.can_match(name) {
                return fault(key, format!("such a file cannot be matched to a delivery: {}", self.naming_advice()));
            }
        }
        let expressions = [
            ("accept", acknowledgment.accept.as_ref()),
            ("refuse", acknowledgment.refuse.as_ref()),
            ("duplicate", acknowledgment.duplicate.as_ref()),
        ];
        let agreed = expressions.iter().any(|(_, expression)| expression.is_some());
        match (&acknowledgment.name, agreed) {
            (Some(_), false) => {
                return fault(
                    "name",
                    "the contract does not say what this file means: add `accept`, a regular expression for its \
                     content; or, if the file's existence is the answer, use `accept_name` or `refuse_name` instead \
                     of `name`"
                        .to_owned(),
                );
            }
            (None, true) => {
                return fault(
                    "",
                    "`name` is missing: it is the file whose content the expressions are matched against; add it"
                        .to_owned(),
                );
            }
            (None, false) if names.is_empty() => {
                return fault(
                    "",
                    "the contract does not say how the partner answers: set `name` and `accept` for a file whose \
                     content is read, or `accept_name` and `refuse_name` for files whose existence is the answer"
                        .to_owned(),
                );
            }
            (Some(_), true) | (None, false) => {}
        }
        let tied = acknowledgment.name.as_ref().is_some_and(|name| self.can_match(name));
        let names_our_file = acknowledgment.name.as_ref().is_some_and(|name| self.identifies_key(name, false));
        let names_the_attempt = acknowledgment.name.as_ref().is_some_and(NamePattern::names_the_attempt);
        for (key, expression) in expressions {
            let Some(expression) = expression else { continue };
            let compiled = match compile(expression) {
                Ok(compiled) => compiled,
                Err(error) => return fault(key, why_unusable(&error)),
            };
            if compiled.is_match(b"") {
                return fault(
                    key,
                    "this expression matches an empty file, so it proves nothing; make it match what the partner writes, or, if the file's existence is the answer, use `accept_name` or `refuse_name`".to_owned(),
                );
            }
            if let Some(unknown) = compiled.capture_names().flatten().find(|name| !GROUPS.contains(name)) {
                return fault(
                    key,
                    format!("unknown group {unknown:?}; an expression can capture `{}`", GROUPS.join("`, `")),
                );
            }
            let captures = |group: &str| compiled.capture_names().flatten().any(|name| name == group);
            // Among the deliveries that share a reused name, the attempt or the checksum tells which one is meant.
            let tells_which = names_the_attempt || captures("attempt") || captures("sha256");
            let quotes_our_file = !self.contract.names_reused && (captures("name") || captures("stem"));
            if !(tied
                || quotes_our_file
                || ["key", "serial", "reference"].into_iter().any(captures)
                || (names_our_file && tells_which))
            {
                let how = self.naming_advice();
                return fault(
                    key,
                    format!(
                        "such an acknowledgment cannot be matched to a delivery: {how}; or capture `(?<key>…)`, `(?<serial>…)` or `(?<reference>…)` here"
                    ),
                );
            }
        }
        Ok(())
    }

    /// True if a name that matches this pattern can be matched to a single delivery. Whether a quoted file name or serial
    /// number really belongs to only one delivery is decided at each check of the partner's server.
    fn can_match(&self, name: &NamePattern) -> bool {
        let of = |variable| self.names.final_name.to_string().replace('*', variable).replace("{key}", variable);
        let quoted = |final_name: &str| name.quoted_name(Parts { final_name, ..Parts::default() });
        let (one, other) = (of("one"), of("other"));
        // For a member of a set, the final name here is a sample without variable parts, so `one` and `other` are equal.
        let quotes_what_varies = quoted(&one).is_some() && (one == other || quoted(&one) != quoted(&other));
        self.identifies_key(name, self.contract.names_reused)
            || name.names_the_serial()
            || (quotes_what_varies && !self.contract.names_reused)
    }

    /// True if a name that matches this pattern identifies exactly one delivery key.
    fn identifies_key(&self, name: &NamePattern, names_reused: bool) -> bool {
        let sample = Parts { key: "the-key", attempt: "the-attempt", ..Parts::default() };
        let final_name = self.names.final_name.example(sample);
        let parts = Parts { final_name: &final_name, ..sample };
        name_identifies_the_key(name, &name.example(parts), names_reused, parts)
    }

    const fn naming_advice(&self) -> &'static str {
        if self.contract.names_reused {
            "with `names_reused`, many deliveries share a final name, so the partner must put {key} or {serial} into \
             the answer's name, without a `*` right next to it"
        } else {
            "add {key}, {serial} or the part of the final name that varies, such as {final.name}, to its name, without a `*` right next to it, which could match part of a longer key"
        }
    }
}
