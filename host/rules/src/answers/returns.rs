//! Decides whether an entry on a bank account is the return of one of our payments.
//!
//! An identifier alone proves nothing, because two systems that both count from 1 use the same identifiers. A return is
//! ours only if its direction and its amount agree with exactly one payment. It is somebody else's only if the bank's
//! codes say so.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::identifiers::{SHORTEST_WORD, is_distinctive, likely_spellings};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BankEntry {
    pub kind: EntryKind,
    /// The row's key, beside a label that the bank may have replaced with its own.
    pub key: Option<String>,
    /// The entry names our own company or account. Otherwise another sender may have used the same key.
    pub names_us: bool,
    /// What was booked.
    pub amount: Option<Amount>,
    /// The amount of the payment, before the bank's charges.
    pub original_amount: Option<Amount>,
    /// The words of its text that may be identifiers. An entry has them only if it names no row.
    pub mentions: Vec<String>,
}

impl BankEntry {
    pub const fn names_row(&self) -> bool {
        self.mentions.is_empty()
    }

    /// The identifiers that may still lead to a payment if none has the whole identifier `named`. A bank may have
    /// rewritten one part of it, such as the id beside a trace number, or have spelled it differently.
    pub fn clues(&self, named: &[String]) -> Vec<String> {
        match (self.kind, named) {
            (EntryKind::Returned | EntryKind::Doubtful, [_, _, ..]) => named.to_vec(),
            (EntryKind::Returned | EntryKind::Doubtful, [word]) if self.names_row() => {
                likely_spellings(word).into_iter().collect()
            }
            _ => self.mentions.clone(),
        }
    }

    /// True if a person should compare the entry with a payment that matches only this one of its [`Self::clues`].
    pub fn may_be_about(&self, clue: &str, payment: &SentPayment) -> bool {
        let agrees = self.agrees_with(payment);
        match self.kind {
            EntryKind::Returned | EntryKind::Doubtful => agrees != Some(false),
            EntryKind::Possible => agrees == Some(true) || is_distinctive(clue),
            EntryKind::Other => agrees == Some(true) && clue.len() >= SHORTEST_WORD,
        }
    }

    /// Whether the amounts of the entry and the payment agree. Returns `None` if either has no amount.
    fn agrees_with(&self, payment: &SentPayment) -> Option<bool> {
        Some(payment.amount.as_ref()?.agrees_with(self.original_amount.as_ref().or(self.amount.as_ref())?))
    }
}

/// What the bank's own codes say of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// A return in the direction in which our payments come back.
    Returned,
    /// It is marked as a return, but something about it is uncertain.
    Doubtful,
    /// The codes do not rule out a return.
    Possible,
    /// It has the other direction, or is another kind of payment or another company's.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// A decimal number as text, which keeps it exact.
    pub value: String,
    pub currency: Option<String>,
}

impl Amount {
    /// `implied_decimals` is for a format that writes no decimal point.
    pub fn new(written: &str, implied_decimals: usize, currency: Option<String>) -> Self {
        let mut value = written.to_owned();
        if implied_decimals > 0 && !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
            value = format!("{:0>width$}", written.trim_start_matches('0'), width = implied_decimals + 1);
            value.insert(value.len() - implied_decimals, '.');
        }
        Self { value, currency }
    }

    /// The significant digits before and after the point. A query may give outgoing payments a sign, and a bank never does.
    fn digits(&self) -> (&str, &str) {
        let (whole, decimals) = self.value.split_once('.').unwrap_or((&self.value, ""));
        (whole.trim_start_matches(['+', '-', '0']), decimals.trim_end_matches('0'))
    }

    fn agrees_with(&self, other: &Self) -> bool {
        let currencies = self.currency.as_ref().zip(other.currency.as_ref());
        self.digits() == other.digits() && currencies.is_none_or(|(own, other)| own.eq_ignore_ascii_case(other))
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.value)?;
        self.currency.iter().try_for_each(|currency| write!(formatter, " {currency}"))
    }
}

/// A payment that was sent under one of an entry's identifiers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentPayment {
    pub job: Uuid,
    /// The payment matches the whole identifier in the entry. Otherwise it matches only [`BankEntry::key`].
    pub is_exact: bool,
    /// The entry also names the payment's file.
    pub is_quoted: bool,
    /// An earlier answer has refused or returned it.
    pub was_refused: bool,
    /// It is `None` if the query names no amount.
    pub amount: Option<Amount>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReturnMatch {
    Ours(SentPayment),
    NotOurs,
    /// With the payments that it may be about.
    NeedsPerson(ReturnDoubt, Vec<SentPayment>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReturnDoubt {
    FitsNone,
    FitsSeveral,
    /// It may be a copy of an earlier return.
    Repeated,
    OtherAmount,
    Unproven,
}

impl ReturnDoubt {
    /// Its name in the database.
    pub const fn code(self) -> &'static str {
        match self {
            Self::FitsNone => "fits_none",
            Self::FitsSeveral => "fits_several",
            Self::Repeated => "repeated",
            Self::OtherAmount => "other_amount",
            Self::Unproven => "unproven_return",
        }
    }
}

/// Matches an entry against the payments that were `sent` under its identifiers. `is_notice` is true for a notice of
/// change, which moves no money and so has no amount.
pub fn match_return(entry: &BankEntry, is_notice: bool, mut sent: Vec<SentPayment>) -> ReturnMatch {
    use ReturnMatch::{NeedsPerson, NotOurs, Ours};

    let closest = sent.iter().map(|one| (one.is_exact, one.is_quoted)).max();
    sent.retain(|one| Some((one.is_exact, one.is_quoted)) == closest);
    let agrees = |one: &SentPayment| entry.agrees_with(one);
    let fitting: Vec<_> = sent.iter().filter(|one| agrees(one) != Some(false)).cloned().collect();
    let is_proven = |one: &SentPayment| {
        let has_nothing_to_compare = is_notice || (one.amount.is_none() && one.is_exact);
        (one.is_exact || entry.names_us) && (agrees(one) == Some(true) || (has_nothing_to_compare && sent.len() == 1))
    };
    match (entry.kind, fitting.as_slice()) {
        (EntryKind::Other, []) => NotOurs,
        (EntryKind::Possible, _) if sent.is_empty() => NotOurs,
        _ if sent.is_empty() => NeedsPerson(ReturnDoubt::FitsNone, sent),
        (EntryKind::Other | EntryKind::Possible | EntryKind::Doubtful, _) => NeedsPerson(ReturnDoubt::Unproven, sent),
        (EntryKind::Returned, []) => NeedsPerson(ReturnDoubt::OtherAmount, sent),
        (EntryKind::Returned, [one]) if is_proven(one) && (one.is_exact || !one.was_refused) => Ours(one.clone()),
        (EntryKind::Returned, all) if all.iter().any(|one| one.was_refused) => {
            NeedsPerson(ReturnDoubt::Repeated, fitting)
        }
        (EntryKind::Returned, [_]) => NeedsPerson(ReturnDoubt::Unproven, fitting),
        (EntryKind::Returned, _) => NeedsPerson(ReturnDoubt::FitsSeveral, fitting),
    }
}

#[cfg(test)]
mod tests {
    use super::EntryKind::{Doubtful, Other, Possible, Returned};
    use super::*;

    fn amount(text: &str) -> Option<Amount> {
        text.starts_with(|first: char| first.is_ascii_digit()).then(|| Amount::new(text, 0, None))
    }

    #[test]
    fn a_return_is_ours_only_if_direction_and_amount_fit_one_payment() {
        let cases: [(_, _, &[&str], _); 20] = [
            (Returned, "20", &["20"], "ours 0"),
            (Returned, "17 of 20", &["20"], "ours 0"),
            (Returned, "20 of 25", &["20"], "other_amount"),
            (Returned, "17", &["20"], "other_amount"),
            (Returned, "none", &["20"], "unproven_return"),
            (Returned, "20", &["none"], "ours 0"),
            (Returned, "20", &["none", "30"], "unproven_return"),
            (Returned, "20", &[], "fits_none"),
            (Returned, "20", &["20 refused", "20"], "repeated"),
            (Returned, "20", &["20 refused", "20 quoted"], "ours 1"),
            (Returned, "20", &["20 by-key", "20 refused"], "ours 1"),
            (Returned, "20", &["30 by-key", "20 by-key"], "ours 1"),
            (Returned, "20", &["20 by-key", "20 by-key"], "fits_several"),
            (Returned, "20", &["20 by-key refused"], "repeated"),
            (Returned, "20", &["none by-key"], "unproven_return"),
            (Other, "19.90", &["4800"], "not ours"),
            (Other, "20", &["20"], "unproven_return"),
            (Possible, "17", &["20"], "unproven_return"),
            (Possible, "17", &[], "not ours"),
            (Doubtful, "20", &[], "fits_none"),
        ];
        for (kind, theirs, ours, expected) in cases {
            let (booked, original) = theirs.split_once(" of ").unwrap_or((theirs, ""));
            let entry = BankEntry {
                kind,
                key: None,
                names_us: true,
                amount: amount(booked),
                original_amount: amount(original),
                mentions: Vec::new(),
            };
            let sent = ours.iter().zip(0..).map(|(text, number)| SentPayment {
                job: Uuid::from_u128(number),
                is_exact: !text.contains("by-key"),
                is_quoted: text.contains("quoted"),
                was_refused: text.contains("refused"),
                amount: text.split(' ').next().and_then(amount),
            });
            let found = match match_return(&entry, false, sent.collect()) {
                ReturnMatch::Ours(one) => format!("ours {}", one.job.as_u128()),
                ReturnMatch::NotOurs => "not ours".to_owned(),
                ReturnMatch::NeedsPerson(doubt, _) => doubt.code().to_owned(),
            };
            assert_eq!(found, expected, "{kind:?} {theirs} {ours:?}");
        }
    }

    #[test]
    fn amounts_are_compared_by_value_and_currency() {
        let euros = |value, decimals| Amount::new(value, decimals, Some("EUR".to_owned()));
        assert_eq!(euros("0000000005", 2).to_string(), "0.05 EUR");
        assert!(euros("0000120010", 2).agrees_with(&euros("-1200.1", 0)));
        assert!(!euros("120", 0).agrees_with(&euros("12.0", 0)));
        assert!(!euros("12", 0).agrees_with(&Amount::new("12", 0, Some("CHF".to_owned()))));
    }
}
