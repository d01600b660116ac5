//! Reads a partner's acknowledgments by the contract's expressions.
//!
//! A file counts only if the host read it itself, its name fits the contract's pattern, it was not there at the
//! baseline, we did not write it, and either an expression matches its bytes or its name alone has an agreed meaning.
//! It is about what the expression captured (`key`, `attempt`, `sha256`) and what its own name implies.
//!
//! If the contract has changed since the claim, the file is read by both versions. Both must say accepted, and one that
//! says refused is enough. A file whose name the baseline did not cover can only count against a delivery.

pub mod untied;

use std::cmp::Reverse;

use regex::bytes::Regex;

use super::answer::{captured, is_garbled, reason, without_mark};
use crate::job::answers::name_ties_the_key;
use crate::job::contract::{Acknowledgment, Contract};
use crate::job::evidence::Acknowledged;
use crate::job::expression::compile;
use crate::job::names::{NamePattern, Parts};

/// The most bytes of an acknowledgment that are read. Longer ones count for nothing, and a person reads them.
pub const MAX_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("the contract's `{which}` expression {expression:?} cannot be used; correct it in partner.toml")]
pub struct ExpressionError {
    pub which: &'static str,
    pub expression: String,
    #[source]
    pub source: regex::Error,
}

/// A file that may carry an acknowledgment, as the host read it.
#[derive(Debug, Clone, Copy)]
pub struct File<'a> {
    pub name: &'a str,
    /// All of it, or more than [`MAX_BYTES`] of it.
    pub bytes: &'a [u8],
    pub before: AcknowledgmentBaseline,
    /// One of the names that this or another attempt of ours wrote.
    pub written_by_us: bool,
}

/// What the baseline showed under the name of an acknowledgment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgmentBaseline {
    Absent,
    There,
    /// The baseline did not cover this name.
    NotLooked,
}

/// Why a file is no acknowledgment of this delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disregarded {
    NoneAgreed,
    OtherName,
    ThereBefore,
    NotShownNew,
    WrittenByUs,
    TooLong,
    SaysNothing,
    AboutAnother,
}

/// The contract's acknowledgments, compiled.
#[derive(Debug, Clone)]
pub struct Reader {
    described: Vec<Described>,
    /// One of the two contracts knows no acknowledgment, so that none can count as accepted.
    missing: bool,
}

#[derive(Debug, Clone)]
struct Described {
    names_reused: bool,
    /// The file that is read, and what its bytes may say, in the order in which it counts.
    read: Option<(NamePattern, Vec<(&'static str, Regex)>)>,
    /// Files that say it by being there, in the order in which it counts.
    named: Vec<(&'static str, NamePattern)>,
}

impl Reader {
    /// For the contract of the claim and the one of now; a contract that did not change is read once.
    pub fn new(then: &Contract, now: &Contract) -> Result<Self, ExpressionError> {
        let mut described = Vec::new();
        let same = then.acknowledgment == now.acknowledgment && then.names_reused == now.names_reused;
        for contract in std::iter::once(then).chain((!same).then_some(now)) {
            if let Some(acknowledgment) = &contract.acknowledgment {
                described.push(Described::new(acknowledgment, contract.names_reused)?);
            }
        }
        let missing = then.acknowledgment.is_none() || now.acknowledgment.is_none();
        Ok(Self { described, missing })
    }

    /// True if what the file says is in its bytes; one that says it by its name may be of any size, and unreadable.
    pub fn reads(&self, name: &str, parts: Parts<'_>) -> bool {
        self.described.iter().any(|described| {
            described
                .read
                .as_ref()
                .is_some_and(|(pattern, expressions)| !expressions.is_empty() && pattern.matches(name, parts))
        })
    }

    /// What the file says of the delivery that `parts` name, or why it says nothing of it.
    pub fn read(&self, file: File<'_>, parts: Parts<'_>) -> Result<Acknowledged, Disregarded> {
        let mut strictest = self.missing.then_some(Err(Disregarded::NoneAgreed));
        for described in &self.described {
            let reading = described.read(file, parts);
            strictest = Some(match strictest {
                Some(earlier) if strictness(&earlier) >= strictness(&reading) => earlier,
                Some(_) | None => reading,
            });
        }
        match strictest.unwrap_or(Err(Disregarded::NoneAgreed)) {
            Ok(said) if said.says == "accepted" && file.before != AcknowledgmentBaseline::Absent => {
                Err(Disregarded::NotShownNew)
            }
            reading => reading,
        }
    }
}

impl Reader {
    /// The file as an acceptance by one of the contracts alone, shown to be new or not: the partner may have taken the delivery.
    pub fn perhaps_accepted(&self, file: File<'_>, parts: Parts<'_>) -> Option<Acknowledged> {
        let mut readings = self.described.iter().filter_map(|described| described.read(file, parts).ok());
        readings.find(|said| said.says == "accepted")
    }
}

/// What is said against a delivery weighs most, then silence, then what pins down less.
fn strictness(reading: &Result<Acknowledged, Disregarded>) -> (u8, Option<Reverse<Precision>>) {
    match reading {
        Ok(acknowledged) if acknowledged.says == "refused" => (3, None),
        Ok(acknowledged) if acknowledged.says == "duplicate" => (2, None),
        Err(_) => (1, None),
        Ok(acknowledged) => (0, Some(Reverse(precision(acknowledged)))),
    }
}

impl Described {
    fn new(acknowledgment: &Acknowledgment, names_reused: bool) -> Result<Self, ExpressionError> {
        let Acknowledgment { name, accept, refuse, duplicate, accept_name, refuse_name, period: _ } = acknowledgment;
        let mut expressions = Vec::new();
        for (which, says, expression) in
            [("refuse", "refused", refuse), ("duplicate", "duplicate", duplicate), ("accept", "accepted", accept)]
        {
            if let Some(expression) = expression {
                let compiled = compile(expression).map_err(|source| ExpressionError {
                    which,
                    expression: expression.clone(),
                    source,
                })?;
                expressions.push((says, compiled));
            }
        }
        let named = [("refused", refuse_name), ("accepted", accept_name)];
        Ok(Self {
            names_reused,
            read: name.clone().map(|name| (name, expressions)),
            named: named.into_iter().filter_map(|(says, name)| Some((says, name.clone()?))).collect(),
        })
    }

    /// What speaks against the delivery comes first, as in [`strictness`].
    fn read(&self, file: File<'_>, parts: Parts<'_>) -> Result<Acknowledged, Disregarded> {
        let named = self.named.iter().find(|(_, pattern)| pattern.matches(file.name, parts));
        let read = self.read.as_ref().filter(|(pattern, _)| pattern.matches(file.name, parts));
        if named.is_none() && read.is_none() {
            return Err(Disregarded::OtherName);
        }
        if file.written_by_us {
            return Err(Disregarded::WrittenByUs);
        }
        if file.before == AcknowledgmentBaseline::There {
            return Err(Disregarded::ThereBefore);
        }
        // No two patterns of one contract stand for one name, so a file is either.
        match (named, read) {
            (Some((says, pattern)), _) => {
                self.about(pattern, says, file.name, |_| None, parts).ok_or(Disregarded::AboutAnother)
            }
            (None, Some((pattern, expressions))) => self.read_bytes(pattern, expressions, file, parts),
            (None, None) => Err(Disregarded::OtherName),
        }
    }

    fn read_bytes(
        &self,
        pattern: &NamePattern,
        expressions: &[(&'static str, Regex)],
        file: File<'_>,
        parts: Parts<'_>,
    ) -> Result<Acknowledged, Disregarded> {
        if file.bytes.len() > MAX_BYTES {
            return Err(Disregarded::TooLong);
        }
        let text = without_mark(file.bytes);
        let mut about_another = false;
        for (says, expression) in expressions {
            let mut best: Option<Acknowledged> = None;
            for found in expression.captures_iter(&text).filter(|found| *says != "accepted" || !is_garbled(found)) {
                match self.about(pattern, says, file.name, |group| captured(&found, group), parts) {
                    None => about_another = true,
                    Some(named) => {
                        if best.as_ref().is_none_or(|best| precision(best) < precision(&named)) {
                            best = Some(Acknowledged { reason: reason(&found), ..named });
                        }
                    }
                }
            }
            if let Some(best) = best {
                return Ok(best);
            }
        }
        Err(if about_another { Disregarded::AboutAnother } else { Disregarded::SaysNothing })
    }

    /// What one answer names; `None` if that is another delivery, or none at all.
    fn about(
        &self,
        pattern: &NamePattern,
        says: &str,
        name: &str,
        captured: impl Fn(&str) -> Option<String>,
        parts: Parts<'_>,
    ) -> Option<Acknowledged> {
        let key = captured("key").or_else(|| self.key_in_name(pattern, name, parts).then(|| parts.key.to_owned()));
        let attempt = captured("attempt").or_else(|| pattern.names_the_attempt().then(|| parts.attempt.to_owned()));
        let sha256 = captured("sha256").map(|digest| digest.to_ascii_lowercase());
        let for_us = key.as_deref().is_none_or(|key| key == parts.key)
            && attempt.as_deref().is_none_or(|attempt| attempt.eq_ignore_ascii_case(parts.attempt));
        let names_something = key.is_some() || attempt.is_some() || sha256.is_some();
        (for_us && names_something).then(|| Acknowledged {
            name: name.to_owned(),
            says: says.to_owned(),
            key,
            attempt,
            sha256,
            reason: None,
        })
    }

    fn key_in_name(&self, pattern: &NamePattern, name: &str, parts: Parts<'_>) -> bool {
        name_ties_the_key(pattern, name, self.names_reused, parts)
    }
}

/// How much an acknowledgment pins down: an attempt, content, a key.
type Precision = (bool, bool, bool);

fn precision(acknowledged: &Acknowledged) -> Precision {
    (acknowledged.attempt.is_some(), acknowledged.sha256.is_some(), acknowledged.key.is_some())
}

#[cfg(test)]
mod tests;
