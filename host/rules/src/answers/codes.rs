//! What the common reason codes of ISO 20022, ACH and X12 mean.
//!
//! The same letters mean something else in another format, so a code is explained only if a built-in reader has read it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A partner's reason code, with its meaning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReasonCode {
    pub code: String,
    /// A sentence.
    pub meaning: String,
}

type Meanings = &'static [(&'static str, &'static str)];

const ISO_20022: Meanings = &[
    ("AC01", "The account number is wrong."),
    ("AC02", "The payer's account number is wrong or missing."),
    ("AC03", "The payee's account number is wrong or missing."),
    ("AC04", "The account is closed."),
    ("AC05", "The payer's account is closed."),
    ("AC06", "The account is blocked."),
    ("AC07", "The payee's account is closed."),
    ("AC13", "The payer's type of account does not allow this."),
    ("AG01", "The account does not allow this kind of payment."),
    ("AG02", "The code for the kind of payment is not valid."),
    ("AM01", "The amount is zero."),
    ("AM02", "The amount is above the allowed limit."),
    ("AM03", "The currency is not allowed."),
    ("AM04", "The paying account does not have enough money."),
    ("AM05", "The bank takes it for a duplicate of an earlier payment."),
    ("AM06", "The amount is below the agreed minimum."),
    ("AM09", "The amount is not the one that was agreed."),
    ("AM10", "The file's control sum does not match its payments."),
    ("AM12", "The amount is wrong or missing."),
    ("BE01", "The name does not match the account."),
    ("BE04", "The payee's address is wrong or missing."),
    ("BE05", "The other party does not recognize the sender."),
    ("CNOR", "The payee's bank does not take part in this payment scheme."),
    ("CURR", "The currency is wrong."),
    ("CUST", "The payer asked for it to be canceled."),
    ("DNOR", "The payer's bank does not take part in this payment scheme."),
    ("DT01", "A date is not valid."),
    ("DU01", "The bank already has a file with this message id."),
    ("DU02", "The bank already has a block of payments with this id."),
    ("DU03", "The bank already has this transaction."),
    ("DU04", "The bank already has a payment with this end-to-end id."),
    ("DU05", "The bank already has a payment with this instruction id."),
    ("DUPL", "The bank takes it for a duplicate of an earlier payment."),
    ("ED05", "The payment could not be settled."),
    ("FF01", "The file's format is not valid."),
    ("FOCR", "It was sent back after a request to cancel it."),
    ("FRAD", "The payment is suspected to be fraud."),
    ("MD01", "There is no valid mandate."),
    ("MD02", "The mandate's details are wrong or missing."),
    ("MD06", "The account holder asked for a refund."),
    ("MD07", "The account holder has died."),
    ("MS02", "The account holder refused it, and gave no reason."),
    ("MS03", "The bank gave no reason."),
    ("NARR", "The bank gives its reason as text."),
    ("RC01", "The bank code or BIC is wrong."),
    ("RF01", "The bank already has a payment with this reference."),
    ("RR01", "Regulations require the payer's account or identification."),
    ("RR02", "Regulations require the payer's name or address."),
    ("RR03", "Regulations require the payee's name or address."),
    ("RR04", "A regulation does not allow it."),
    ("SL01", "The account holder has a block on such debits."),
    ("TM01", "It arrived after the bank's cut-off time."),
];

const ACH: Meanings = &[
    ("C01", "The account number needs to be corrected."),
    ("C02", "The routing number needs to be corrected."),
    ("C03", "The routing number and the account number need to be corrected."),
    ("C05", "The transaction code needs to be corrected."),
    ("C06", "The account number and the transaction code need to be corrected."),
    ("C07", "The routing number, the account number and the transaction code need to be corrected."),
    ("R01", "The account does not have enough money."),
    ("R02", "The account is closed."),
    ("R03", "The bank cannot find the account."),
    ("R04", "The account number is not valid."),
    ("R05", "A corporate debit to a consumer's account was not authorized."),
    ("R06", "Your bank asked for it to be returned."),
    ("R07", "The account holder has withdrawn their authorization."),
    ("R08", "The account holder has stopped the payment."),
    ("R09", "The money in the account is not available yet."),
    ("R10", "The account holder says that they did not authorize it."),
    ("R11", "The account holder says that it differs from what they authorized."),
    ("R12", "The account has moved to another bank."),
    ("R13", "The routing number is not valid."),
    ("R14", "The person who receives it for the beneficiary has died or can no longer do so."),
    ("R15", "The account holder or beneficiary has died."),
    ("R16", "The account is frozen, or sanctions apply."),
    ("R17", "The bank could not process a field, or finds the payment questionable."),
    ("R20", "The account does not allow such payments."),
    ("R23", "The payee refused the money."),
    ("R24", "The bank takes it for a duplicate of an earlier payment."),
    ("R29", "The company that holds the account did not authorize it."),
];

const X12_INTERCHANGE: Meanings = &[
    ("001", "The control numbers of the interchange's header and trailer differ."),
    ("006", "The sender's id is not valid."),
    ("008", "The receiver's id is not valid."),
    ("023", "The interchange ends too early."),
    ("024", "The interchange's content is not valid."),
    ("025", "The partner already has an interchange with this control number."),
];

const X12_GROUP: Meanings = &[
    ("1", "The partner does not support this kind of group."),
    ("2", "The partner does not support this version."),
    ("3", "The group has no trailer."),
    ("4", "The control numbers of the group's header and trailer differ."),
    ("5", "The group's count of transaction sets is wrong."),
    (
        "19",
        "The partner already has a group with this control number. In version 004010, the code means that a security segment is missing.",
    ),
];

const X12_SET: Meanings = &[
    ("1", "The partner does not support this kind of document."),
    ("2", "The document has no trailer."),
    ("3", "The control numbers of the document's header and trailer differ."),
    ("4", "The document's count of segments is wrong."),
    ("5", "At least one segment has an error."),
    ("6", "The document's type is wrong or missing."),
    ("7", "The document's control number is wrong or missing."),
    ("23", "Another document in the group has the same control number."),
];

const X12_APPLICATION: Meanings = &[
    ("003", "The partner takes it for a duplicate of an earlier bill."),
    ("006", "The partner takes it for a duplicate."),
    ("007", "A required value is missing."),
    ("008", "A value is outside the allowed range."),
    ("009", "A date is not valid."),
    ("010", "A total does not add up."),
    ("011", "A value does not match the partner's records."),
    ("012", "The values are not allowed in this combination."),
    ("024", "The partner has another reason, which it may give as text."),
    ("111", "The partner already has an order with this number."),
    ("119", "The partner already has a shipment with this id."),
    ("121", "The partner already has a container with this code."),
    ("815", "The partner already has this batch."),
    ("817", "The partner already has this trace number."),
    ("848", "A value is wrong."),
];

/// Each segment that has a code, with the position of that code in it.
const X12_SEGMENTS: [(&str, usize, Meanings); 5] = [
    ("TA1", 5, X12_INTERCHANGE),
    ("AK9", 5, X12_GROUP),
    ("AK5", 2, X12_SET),
    ("IK5", 2, X12_SET),
    ("TED", 1, X12_APPLICATION),
];

const DUPLICATES: &[&str] = &[
    "AM05", "DU01", "DU02", "DU03", "DU04", "DU05", "DUPL", "RF01", "R24", "TA1 025", "AK9 19", "AK5 23", "TED 003",
    "TED 006", "TED 111", "TED 119", "TED 121", "TED 815", "TED 817",
];

/// Explains the reason code of a finding, and never a word of its free text. `code` is the partner's text for the result.
pub fn explain(reader: Option<&str>, code: &str, reason: Option<&str>) -> Option<ReasonCode> {
    known_codes(reader, code, reason.unwrap_or_default()).into_iter().next()
}

/// Removes a leading reason code from the partner's text, if that code is explained separately.
pub fn without_code<'a>(reason: &'a str, known: Option<&ReasonCode>) -> &'a str {
    let rest = known.and_then(|known| reason.strip_prefix(&known.code));
    rest.filter(|rest| rest.is_empty() || rest.starts_with(' ')).map_or(reason, str::trim_start)
}

/// True if the partner says that it already has the row. Sending it again might then pay it twice.
///
/// The only consequence is that a person is asked to check again, so a mention of a duplicate counts from any reader.
pub fn is_duplicate(reader: Option<&str>, code: &str, reason: Option<&str>) -> bool {
    let reason = reason.unwrap_or_default();
    known_codes(reader, code, reason).iter().any(|one| DUPLICATES.contains(&one.code.replace("IK5", "AK5").as_str()))
        || words(code, reason).any(|word| word.to_lowercase().starts_with("duplicat") || DUPLICATES.contains(&word))
}

fn words<'a>(code: &'a str, reason: &'a str) -> impl Iterator<Item = &'a str> {
    [code, reason].into_iter().flat_map(|text| text.split(|one: char| !one.is_alphanumeric()))
}

fn meaning_of(meanings: Meanings, code: &str) -> Option<String> {
    meanings.iter().find(|(known, _)| *known == code).map(|(_, meaning)| (*meaning).to_owned())
}

fn known_codes(reader: Option<&str>, code: &str, reason: &str) -> Vec<ReasonCode> {
    let explained = |meanings: Meanings, code: &str| {
        Vec::from_iter(meaning_of(meanings, code).map(|meaning| ReasonCode { meaning, code: code.to_owned() }))
    };
    match reader {
        Some("pain002") => explained(ISO_20022, leading_code(reason)),
        Some("camt054") => explained(ISO_20022, code),
        Some("nacha") => explained(ACH, code),
        Some("x12") => reason.split(' ').filter_map(code_in_segment).collect(),
        _ => Vec::new(),
    }
}

/// A status report's reason is its code, if it has one, followed by free text. In a text of capitals, a first word such
/// as `CUST` may be either, and is not taken for a code.
fn leading_code(reason: &str) -> &str {
    let (first, rest) = reason.split_once(' ').unwrap_or((reason, ""));
    let may_be_text = first != "NARR"
        && first.chars().all(char::is_alphabetic)
        && !rest.is_empty()
        && !rest.contains(char::is_lowercase);
    if may_be_text { "" } else { first }
}

fn code_in_segment(segment: &str) -> Option<ReasonCode> {
    let (id, position, meanings) = X12_SEGMENTS.into_iter().find(|(id, ..)| segment.starts_with(id))?;
    let separator = segment.chars().nth(id.len()).filter(|one| !one.is_alphanumeric())?;
    let code = segment.split(separator).nth(position)?.trim_end_matches(|one: char| !one.is_alphanumeric());
    Some(ReasonCode { meaning: meaning_of(meanings, code)?, code: format!("{id} {code}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_found_where_each_reader_puts_it() {
        for (reader, code, reason, expected, duplicate) in [
            ("pain002", "RJCT", "AC04 Closed in May", Some("AC04"), false),
            ("pain002", "RJCT", "NARR AM05", Some("NARR"), true),
            ("pain002", "RJCT", "XAC04", None, false),
            ("pain002", "RJCT", "BE06 CUST UNKNOWN AT BANK", None, false),
            ("pain002", "RJCT", "CUST UNKNOWN AT BANK", None, false),
            ("pain002", "RJCT", "CUST Canceled by phone", Some("CUST"), false),
            ("pain002", "RJCT", "BE06 see DU01", None, true),
            ("camt054", "BE06", "CUST unknown", None, false),
            ("x12", "TR", "TED*003", Some("TED 003"), true),
            ("x12", "TR", "TED*817", Some("TED 817"), true),
            ("camt054", "MD07", "", Some("MD07"), false),
            ("nacha", "R24", "", Some("R24"), true),
            ("x12", "R", "AK5*R*5", Some("AK5 5"), false),
            ("x12", "TR", "NTE*see below TED|006|seen on Monday", Some("TED 006"), true),
            ("x12", "R", "TA1*000000007*270104*0810*R*025", Some("TA1 025"), true),
            ("csv", "R02", "", None, false),
            ("csv", "rejected", "Duplicate invoice", None, true),
            ("csv", "rejected", "AM05", None, true),
        ] {
            let found = explain(Some(reader), code, Some(reason));
            assert_eq!(found.as_ref().map(|one| one.code.as_str()), expected, "{reader} {reason}");
            assert_eq!(is_duplicate(Some(reader), code, Some(reason)), duplicate, "{reader} {reason}");
        }
    }
}
