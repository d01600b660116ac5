//! Reads the files in which banks report returned payments.
//!
//! An account has other people's entries too. A reader says only what the bank's codes make of each entry, and the host
//! compares that with the payments that were sent.

pub mod camt054;
pub mod nacha;

use waybill_guest::answers::{Settings, Word};
use waybill_guest::{Declaration, Failure};

/// What our files tell the bank to do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Payments {
    Credits,
    Debits,
}

impl Payments {
    fn declaration() -> Declaration {
        Declaration::choice("payments", &["credits", "debits"])
    }

    fn read(settings: &Settings) -> Result<Self, Failure> {
        settings.one_of("payments", &[("credits", Self::Credits), ("debits", Self::Debits)])
    }
}

/// Whether the settings and the file name the same account or company, if both name one.
fn is_same(ours: Option<&str>, theirs: Option<&Word>) -> Option<bool> {
    let compact = |text: &str| Some(text.replace(' ', "").to_uppercase()).filter(|text| !text.is_empty());
    Some(compact(ours?)? == compact(&theirs?.text())?)
}
