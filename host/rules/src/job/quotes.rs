//! The words besides the key by which an acknowledgment can name a delivery, and which deliveries such a word fits.
//!
//! A key belongs to one delivery by itself. A file's name, a serial number or a reference does so only if the record has
//! no other delivery with the same word, so the host looks each one up before it weighs an acknowledgment.

use std::collections::{BTreeMap, BTreeSet};

use crate::answers::TieBy;

/// The groups of an expression that capture such a word. Each is called by its [`TieBy::code`].
pub const GROUPS: [TieBy; 4] = [TieBy::Name, TieBy::Stem, TieBy::Serial, TieBy::Reference];

/// A word that a partner has quoted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quote {
    /// A [`TieBy::code`].
    pub kind: &'static str,
    /// A serial number has no leading zeros here.
    pub word: String,
}

/// Which deliveries a word fits, as seen from one job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// This job, and no other delivery.
    Only,
    /// This job, and another delivery too.
    Several,
    /// Not this job, but another one of its delivery key.
    SameKey,
    /// Other deliveries only.
    Another,
}

/// What the record says about some words. One that fits no delivery is left out.
pub type Fits = BTreeMap<Quote, Fit>;

impl Quote {
    pub fn new(kind: TieBy, word: &str) -> Self {
        let is_number = kind == TieBy::Serial && !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        let word = match word.trim_start_matches('0') {
            _ if !is_number => word,
            "" => "0",
            digits => digits,
        };
        Self { kind: kind.code(), word: word.to_owned() }
    }
}

/// Which of `quotes` fit a delivery that is the only one, as in a rehearsal.
pub fn fits_of_sole_delivery(
    quotes: &BTreeSet<Quote>,
    final_name: &str,
    serial: Option<&str>,
    reference: Option<&str>,
) -> Fits {
    let name = final_name.rsplit('/').next().unwrap_or(final_name);
    let mut own = vec![Quote::new(TieBy::Name, final_name), Quote::new(TieBy::Name, name)];
    own.extend(stems(name).map(|stem| Quote::new(TieBy::Stem, stem)));
    own.extend(serial.map(|serial| Quote::new(TieBy::Serial, serial)));
    own.extend(reference.map(|reference| Quote::new(TieBy::Reference, reference)));
    own.into_iter().filter(|quote| quotes.contains(quote)).map(|quote| (quote, Fit::Only)).collect()
}

/// A file's name without its last extension, and without all of them, as `index_job_identifiers` records it. An encrypted or compressed
/// file has several extensions, each of which is a letter and up to four letters or digits. Only those of ASCII count, because
/// the database's other letters depend on its locale.
pub fn stems(name: &str) -> [&str; 2] {
    let is_extension = |end: &str| {
        end.starts_with(|first: char| first.is_ascii_alphabetic())
            && end.len() <= 5
            && end.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let mut shortest = name;
    while let Some((stem, _)) = shortest.rsplit_once('.').filter(|(_, end)| is_extension(end)) {
        shortest = stem;
    }
    [name.rsplit_once('.').map_or(name, |(stem, _)| stem), shortest]
}
