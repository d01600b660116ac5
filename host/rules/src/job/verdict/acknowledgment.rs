//! Reads a partner's acknowledgments with the contract's regular expressions.
//!
//! A file counts only if the host read it itself, its name fits the contract's pattern, it was not there at the
//! baseline, and we did not write it. Either an expression must match its bytes, or its name alone must have an agreed
//! meaning.
//!
//! The delivery that it is about follows from what the expression captured (`key`, `attempt`, `sha256`) and from its
//! own name. Our file's name, its serial number or its reference can replace the key if it matches no other delivery
//! ([`crate::job::quotes`]).
//!
//! If the contract has changed since the claim, the file is read by both versions. An acceptance needs both, while one
//! is enough for a refusal. A file whose name the baseline did not cover can only count against a delivery.

pub mod untied;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use regex::bytes::Regex;

use super::answer::{captured, is_garbled, reason, without_mark};
use crate::answers::TieBy;
use crate::job::answers::name_identifies_the_key;
use crate::job::contract::{Acknowledgment, Contract};
use crate::job::evidence::Acknowledged;
use crate::job::expression::compile;
use crate::job::names::{NamePattern, Parts};
use crate::job::quotes::{Fit, Fits, GROUPS, Quote};

/// The maximum size of an acknowledgment. A longer one is disregarded, and a person has to read it.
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
    /// One of the two contracts defines no acknowledgment, so no file can count as an acceptance.
    missing: bool,
}

#[derive(Debug, Clone)]
struct Described {
    names_reused: bool,
    /// The pattern of the file whose content is read, and each result with its expression, in order of precedence.
    read: Option<(NamePattern, Vec<(&'static str, Regex)>)>,
    /// Each result with the pattern of a file whose mere presence means that result, in order of precedence.
    named: Vec<(&'static str, NamePattern)>,
    /// Which deliveries the identifiers in the current file match.
    fits: Fits,
}

/// What one statement in a file quotes besides a key, an attempt and a checksum.
struct Quoted {
    /// The identifiers that the partner has written. Each must match this delivery.
    words: Vec<Quote>,
    /// The part of our file's name that the pattern carries, if nothing else names the key.
    own_name: Option<Quote>,
}

/// Whether one statement in a file matches the delivery.
enum Tie {
    Ours(Acknowledged),
    /// It fits this delivery and others.
    Shared(Acknowledged),
    NotOurs,
}

/// How a statement that fits several deliveries is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// It counts for none of them. If it is a refusal, an acceptance in the same file does not count either.
    CountsForNone,
    /// An acceptance may be this delivery's.
    MayBeAccepted,
}

impl Reader {
    /// Compiles the contract of the claim (`then`) and the active one (`now`). If they are the same, files are read
    /// only once.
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

    /// True if the file's content has to be read. A file whose name alone has a meaning may be of any size, and
    /// unreadable.
    pub fn reads(&self, name: &str, parts: Parts<'_>) -> bool {
        self.described.iter().any(|described| {
            described
                .read
                .as_ref()
                .is_some_and(|(pattern, expressions)| !expressions.is_empty() && pattern.matches(name, parts))
        })
    }

    /// The identifiers in the file that must be looked up in the database before it is read.
    pub fn quotes(&self, file: File<'_>, parts: Parts<'_>) -> BTreeSet<Quote> {
        let mut quotes = BTreeSet::new();
        for described in &self.described {
            described.each_statement(file, parts, |pattern, _, captured| {
                let Quoted { words, own_name } = described.quoted(pattern, file.name, captured, parts);
                quotes.extend(words.into_iter().chain(own_name));
            });
        }
        quotes
    }

    /// Sets which deliveries the [`Self::quotes`] of the next file match. Without this, those identifiers match
    /// nothing.
    pub fn set_fits(&mut self, fits: Fits) {
        if let Some((last, earlier)) = self.described.split_last_mut() {
            for described in earlier {
                described.fits.clone_from(&fits);
            }
            last.fits = fits;
        }
    }

    /// What the file says of the delivery that `parts` name, or why it says nothing of it.
    pub fn read(&self, file: File<'_>, parts: Parts<'_>) -> Result<Acknowledged, Disregarded> {
        let mut strictest = self.missing.then_some(Err(Disregarded::NoneAgreed));
        for described in &self.described {
            let reading = described.read(file, parts, Doubt::CountsForNone);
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
    /// Reads the file leniently, to find out whether the partner may have accepted this delivery. One of the two
    /// contracts is enough, the file need not be known to be new, and it may match several deliveries.
    pub fn perhaps_accepted(&self, file: File<'_>, parts: Parts<'_>) -> Option<Acknowledged> {
        let mut readings =
            self.described.iter().filter_map(|described| described.read(file, parts, Doubt::MayBeAccepted).ok());
        readings.find(|said| said.says == "accepted")
    }
}

/// Ranks the readings of one file under two contracts. A refusal or duplicate is strictest, then a disregarded file,
/// and then the less precise of two acceptances.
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
            fits: Fits::new(),
        })
    }

    /// What speaks against the delivery comes first, as in [`strictness`].
    fn read(&self, file: File<'_>, parts: Parts<'_>, doubt: Doubt) -> Result<Acknowledged, Disregarded> {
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
        // No name matches two patterns of one contract, so either a file's name or its content has a meaning, but never
        // both.
        match (named, read) {
            (Some((says, pattern)), _) => match self.about(pattern, says, file.name, &|_| None, parts) {
                Tie::Ours(said) => Ok(said),
                Tie::Shared(said) if doubt == Doubt::MayBeAccepted => Ok(said),
                Tie::Shared(_) | Tie::NotOurs => Err(Disregarded::AboutAnother),
            },
            (None, Some((pattern, expressions))) => self.read_bytes(pattern, expressions, file, parts, doubt),
            (None, None) => Err(Disregarded::OtherName),
        }
    }

    fn read_bytes(
        &self,
        pattern: &NamePattern,
        expressions: &[(&'static str, Regex)],
        file: File<'_>,
        parts: Parts<'_>,
        doubt: Doubt,
    ) -> Result<Acknowledged, Disregarded> {
        if file.bytes.len() > MAX_BYTES {
            return Err(Disregarded::TooLong);
        }
        let text = without_mark(file.bytes);
        let (mut about_another, mut may_be_against) = (false, false);
        for (says, expression) in expressions {
            let mut best: Option<Acknowledged> = None;
            for found in expression.captures_iter(&text).filter(|found| *says != "accepted" || !is_garbled(found)) {
                let named = match self.about(pattern, says, file.name, &|group| captured(&found, group), parts) {
                    Tie::Ours(named) => named,
                    Tie::Shared(named) if doubt == Doubt::MayBeAccepted && *says == "accepted" => named,
                    tie @ (Tie::Shared(_) | Tie::NotOurs) => {
                        may_be_against |= matches!(tie, Tie::Shared(_)) && *says != "accepted";
                        about_another = true;
                        continue;
                    }
                };
                if best.as_ref().is_none_or(|best| precision(best) < precision(&named)) {
                    best = Some(Acknowledged { reason: reason(&found), ..named });
                }
            }
            let is_withheld = *says == "accepted" && may_be_against && doubt == Doubt::CountsForNone;
            if let Some(best) = best.filter(|_| !is_withheld) {
                return Ok(best);
            }
        }
        Err(if about_another { Disregarded::AboutAnother } else { Disregarded::SaysNothing })
    }

    /// Visits what the file says: once for a name that says it, or for each match of an expression.
    fn each_statement(
        &self,
        file: File<'_>,
        parts: Parts<'_>,
        mut visit: impl FnMut(&NamePattern, &'static str, Captured<'_>),
    ) {
        if let Some((says, pattern)) = self.named.iter().find(|(_, pattern)| pattern.matches(file.name, parts)) {
            return visit(pattern, says, &|_| None);
        }
        let read = self.read.as_ref().filter(|(pattern, _)| pattern.matches(file.name, parts));
        let Some((pattern, expressions)) = read else { return };
        let text = without_mark(file.bytes);
        for (says, expression) in expressions {
            for found in expression.captures_iter(&text) {
                visit(pattern, says, &|group| captured(&found, group));
            }
        }
    }

    /// What one statement names.
    fn about(&self, pattern: &NamePattern, says: &str, name: &str, captured: Captured<'_>, parts: Parts<'_>) -> Tie {
        let Quoted { words, own_name } = self.quoted(pattern, name, captured, parts);
        if !words.iter().all(|word| matches!(self.fit(word), Some(Fit::Only | Fit::Several))) {
            return Tie::NotOurs;
        }
        let has = |fit| words.iter().chain(&own_name).any(|word| self.fit(word) == Some(fit));
        let is_tied = self.key_in_name(pattern, name, parts) || has(Fit::Only);
        let key = captured("key").or_else(|| is_tied.then(|| parts.key.to_owned()));
        let attempt = captured("attempt").or_else(|| pattern.names_the_attempt().then(|| parts.attempt.to_owned()));
        let sha256 = captured("sha256").map(|digest| digest.to_ascii_lowercase());
        let for_us = key.as_deref().is_none_or(|key| key == parts.key)
            && attempt.as_deref().is_none_or(|attempt| attempt.eq_ignore_ascii_case(parts.attempt));
        let said = Acknowledged { name: name.to_owned(), says: says.to_owned(), key, attempt, sha256, reason: None };
        if !for_us {
            Tie::NotOurs
        } else if said.key.is_some() || said.attempt.is_some() {
            Tie::Ours(said)
        } else if has(Fit::Several) {
            // A checksum does not tell them apart, because two deliveries can have the same content.
            Tie::Shared(Acknowledged { key: Some(parts.key.to_owned()), ..said })
        } else if said.sha256.is_some() {
            Tie::Ours(said)
        } else {
            Tie::NotOurs
        }
    }

    fn quoted(&self, pattern: &NamePattern, name: &str, captured: Captured<'_>, parts: Parts<'_>) -> Quoted {
        let mut words: Vec<Quote> =
            GROUPS.into_iter().filter_map(|kind| Some(Quote::new(kind, &captured(kind.code())?))).collect();
        words.extend(pattern.serials_in(name, parts).into_iter().map(|serial| Quote::new(TieBy::Serial, serial)));
        let is_needed = !self.names_reused && captured("key").is_none() && !self.key_in_name(pattern, name, parts);
        Quoted { words, own_name: is_needed.then(|| pattern.quoted_name(parts)).flatten() }
    }

    /// A reused name never identifies one delivery, even while only one has had it so far.
    fn fit(&self, quote: &Quote) -> Option<Fit> {
        let is_reused = self.names_reused && [TieBy::Name.code(), TieBy::Stem.code()].contains(&quote.kind);
        self.fits.get(quote).map(|fit| if is_reused && *fit == Fit::Only { Fit::Several } else { *fit })
    }

    fn key_in_name(&self, pattern: &NamePattern, name: &str, parts: Parts<'_>) -> bool {
        name_identifies_the_key(pattern, name, self.names_reused, parts)
    }
}

/// Gives what a statement has captured in the group of this name.
type Captured<'a> = &'a dyn Fn(&str) -> Option<String>;

/// How precise an acknowledgment is: whether it names an attempt, a checksum and a key.
type Precision = (bool, bool, bool);

fn precision(acknowledged: &Acknowledged) -> Precision {
    (acknowledged.attempt.is_some(), acknowledged.sha256.is_some(), acknowledged.key.is_some())
}

#[cfg(test)]
mod quotes_tests;
#[cfg(test)]
mod tests;
