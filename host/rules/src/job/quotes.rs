//! The identifiers besides the delivery key by which an acknowledgment can name a delivery, and which deliveries they
//! match.
//!
//! A key always belongs to one delivery. A file name, a serial number or a reference does so only if no other delivery
//! has the same one. So the host looks each up in the database before it evaluates an acknowledgment.

use std::collections::{BTreeMap, BTreeSet};

use crate::answers::TieBy;

/// The groups of a regular expression that capture such an identifier. Each is named by its [`TieBy::code`].
pub const GROUPS: [TieBy; 4] = [TieBy::Name, TieBy::Stem, TieBy::Serial, TieBy::Reference];

/// An identifier that a partner has quoted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quote {
    /// A [`TieBy::code`].
    pub kind: &'static str,
    /// A serial number has no leading zeros here.
    pub word: String,
}

/// Which deliveries an identifier matches, as seen from one job.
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

/// The result of looking up some identifiers. One that matches no delivery is left out.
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

/// Looks up `quotes` without a database, on the assumption that this is the only delivery, as in `waybill plugin test`.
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
