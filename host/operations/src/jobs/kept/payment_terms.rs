//! Reads from a payment file which account pays, and on which day.
//!
//! A query's rows do not have these facts, because the template adds them. They are read from the content that the
//! bank gets, in the two formats that say where they are: ISO 20022 credit transfers (pain.001) and NACHA.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::words::bounded;

const NACHA_RECORD: usize = 94;
/// A preview lists no more than this many different terms.
const MOST_TERMS: usize = 20;

/// What a block of payments in a file has in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PaymentTerms {
    /// The account that pays. A NACHA file names only the company and its id.
    pub account: String,
    /// The day on which the bank is asked to pay, such as `2026-12-24`.
    pub date: String,
}

impl PaymentTerms {
    /// Returns the different terms in this text, and whether there are more than those.
    pub(super) fn read(text: &str) -> (Vec<Self>, bool) {
        let found = if text.contains("CstmrCdtTrfInitn") { of_credit_transfers(text) } else { of_nacha(text) };
        let mut different = Vec::new();
        for one in found {
            if !different.contains(&one) {
                different.push(one);
            }
        }
        let has_more = different.len() > MOST_TERMS;
        different.truncate(MOST_TERMS);
        (different, has_more)
    }

    pub fn in_words(&self) -> String {
        format!("To be paid from {} on {}.", self.account, self.date)
    }
}

fn of_credit_transfers(text: &str) -> Vec<PaymentTerms> {
    let of_block = |block: &str| {
        let date = first_text_in(block, "ReqdExctnDt")?;
        Some(PaymentTerms { account: bounded(first_text_in(block, "DbtrAcct")?, 60), date: bounded(date, 30) })
    };
    after_start_tags(text, "PmtInf").filter_map(of_block).collect()
}

/// What follows each start tag with this name, whatever its namespace prefix is.
fn after_start_tags<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices('<').filter_map(move |(at, _)| {
        let (tag, rest) = text.get(at + 1..)?.split_once('>')?;
        (!tag.starts_with('/') && tag.split_whitespace().next()?.rsplit(':').next()? == name).then_some(rest)
    })
}

/// The first text in an element, at any depth. That is the IBAN or other id of an account, and the day of a date.
fn first_text_in<'a>(text: &'a str, name: &'a str) -> Option<&'a str> {
    let mut rest = after_start_tags(text, name).next()?.trim_start();
    while rest.starts_with('<') && !rest.starts_with("</") {
        rest = rest.split_once('>')?.1.trim_start();
    }
    Some(rest.split_once('<')?.0.trim_end()).filter(|text| !text.is_empty())
}

fn of_nacha(text: &str) -> Vec<PaymentTerms> {
    // The file header has the record's length, the blocking factor and the format code.
    if !text.starts_with("101") || text.get(34..40) != Some("094101") {
        return Vec::new();
    }
    let of_batch = |record: &[u8]| {
        // The service class 220 has only credits. Other batches may collect money.
        let record = str::from_utf8(record).ok().filter(|record| record.starts_with("5220"))?;
        let (company, id) = (record.get(4..20)?.trim(), record.get(40..50)?.trim());
        let date = format!("20{}-{}-{}", record.get(69..71)?, record.get(71..73)?, record.get(73..75)?);
        Some(PaymentTerms { account: bounded(&format!("{company} (company id {id})"), 60), date: bounded(&date, 30) })
    };
    text.lines().flat_map(|line| line.as_bytes().chunks(NACHA_RECORD)).filter_map(of_batch).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<String> {
        PaymentTerms::read(text).0.iter().map(PaymentTerms::in_words).collect()
    }

    #[test]
    fn each_block_of_a_credit_transfer_has_its_account_and_date() {
        let block = |date: &str, account: &str| {
            format!(
                "<p:PmtInf><p:PmtInfId>1</p:PmtInfId><p:ReqdExctnDt>{date}</p:ReqdExctnDt><p:DbtrAcct>\n <p:Id>{account}\
                 </p:Id></p:DbtrAcct><p:CdtrAcct><p:Id><p:IBAN>FR14</p:IBAN></p:Id></p:CdtrAcct></p:PmtInf>"
            )
        };
        let first = block("<p:Dt>2027-01-06</p:Dt>", "<p:IBAN>DE89</p:IBAN>");
        let blocks = format!("{first}{first}{}", block("2027-01-07", "<p:Othr><p:Id>42</p:Id></p:Othr>"));
        let expected = ["To be paid from DE89 on 2027-01-06.", "To be paid from 42 on 2027-01-07."];
        assert_eq!(read(&format!("<p:CstmrCdtTrfInitn>{blocks}")), expected);
        assert!(read(&format!("<p:CstmrDrctDbtInitn>{blocks}")).is_empty());
    }

    #[test]
    fn a_nacha_batch_of_credits_has_its_company_and_date_with_or_without_line_ends() {
        let header = format!("{:94}", "101 09100001912345678902701050600A094101");
        let batch = format!("{:94}", format!("5220{:36}1234567890PPDPAYROLL   270105270106", "ALDER"));
        for end in ["", "\r\n"] {
            assert_eq!(
                read(&format!("{header}{end}{batch}")),
                ["To be paid from ALDER (company id 1234567890) on 2027-01-06."]
            );
        }
        assert!(read(&batch).is_empty() && read(&(header + &batch.replace("5220", "5225"))).is_empty());
    }
}
