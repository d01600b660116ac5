//! Describes where a plugin's report differs from what the host itself saw. Each difference raises an alert. A reported
//! refusal also counts against the delivery ([`crate::job::answers`]).
//!
//! The sentences go into logs, so they hold no text from the plugin except names and digests. It is no difference if a
//! plugin reports less than the host saw.

use serde::Deserialize;

use crate::job::evidence::{A_VALUE, Acknowledged, Answer, Receipt};
use crate::job::facts::{Found, Listing};

/// A plugin's report, as receipts and observations keep it.
#[derive(Deserialize)]
struct Report {
    listing: Option<Listing>,
    acknowledgment: Option<ReportedAcknowledgment>,
    #[serde(default)]
    auxiliary: Vec<String>,
}

#[derive(Deserialize)]
struct ReportedAcknowledgment {
    name: String,
    says: String,
}

/// Compares the plugin's report in a receipt with what the host saw, read and did.
pub fn of_report(receipt: &Receipt) -> Vec<String> {
    let report = receipt.reported.as_ref().and_then(|reported| Report::deserialize(reported).ok());
    let Some(Report { listing, acknowledgment, auxiliary }) = report else { return Vec::new() };
    let mut found = match (&receipt.look, &listing) {
        // If our read removed the file, the plugin's earlier observation was right.
        (Some(look), Some(reported)) if !look.not_seen_after_read() => of_listing(look, reported),
        (Some(_) | None, _) => Vec::new(),
    };
    match (receipt.acknowledgments.as_slice(), acknowledgment) {
        ([], Some(_)) => found.push(
            "the plugin reported an acknowledgment, but the host found none that counts for this delivery".to_owned(),
        ),
        (read @ [first, ..], Some(told)) if !read.iter().any(|read| is_told_of(read, &told)) => {
            found.push(format!(
                "the host read an acknowledgment that says {}, but the plugin reported something else",
                first.says
            ));
        }
        (_, Some(_) | None) => {}
    }
    let put = |name: &String| {
        receipt.auxiliary.iter().any(|put| put.name == *name && !matches!(put.answer, Answer::Refused { .. }))
    };
    match auxiliary.iter().filter(|name| !put(name)).count() {
        0 => {}
        count => found.push(format!("the plugin reported {count} auxiliary file(s) that it did not write")),
    }
    found
}

/// A name from which the tenant's data was redacted says as little as a name that was not reported.
fn is_told_of(read: &Acknowledged, told: &ReportedAcknowledgment) -> bool {
    read.says == told.says && (read.name == told.name || told.name.contains(A_VALUE))
}

/// Compares a listing that a plugin reported with the host's own observation.
pub fn of_listing(look: &Listing, reported: &Listing) -> Vec<String> {
    let mut found = Vec::new();
    if look.at != reported.at {
        found.push(format!("the host checked {:?}, the plugin reported {:?}", look.at, reported.at));
    }
    match (&look.found, &reported.found) {
        (Found::Present(seen), Found::Present(told)) => {
            if let (Some(seen), Some(told)) = (seen.bytes, told.bytes)
                && seen != told
            {
                found.push(format!("the host saw {seen} bytes, the plugin reported {told}"));
            }
        }
        (seen, told) if std::mem::discriminant(seen) != std::mem::discriminant(told) => {
            found.push(format!("the host saw {}, the plugin reported {}", in_words(seen), in_words(told)));
        }
        (Found::Absent | Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. }, _) => {}
    }
    if let (Some(seen), Some(told)) = (look.sha256, reported.sha256)
        && seen != told
    {
        found.push(format!("the host read the checksum {seen}, the plugin reported {told}"));
    }
    found
}

const fn in_words(found: &Found) -> &'static str {
    match found {
        Found::Absent => "no file",
        Found::Present(_) => "a file",
        Found::NotVisible { .. } => "that the name is not visible",
        Found::Unknown { .. } => "an inconclusive result",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job::evidence::{Acknowledged, AuxiliaryPut};

    fn look(found: Found) -> Listing {
        Listing { at: "contacts.csv".to_owned(), found, sha256: None, hashed_by: None }
    }

    fn receipt(reported: serde_json::Value) -> Receipt {
        let put = |name: &str, answer| AuxiliaryPut { name: name.to_owned(), trigger: false, answer };
        Receipt {
            look: Some(look(Found::Absent)),
            auxiliary: vec![
                put("a.done", Answer::Acknowledged),
                put("b.done", Answer::Unanswered { why: String::new() }),
                put("c.done", Answer::Refused { code: Some(4), text: String::new() }),
            ],
            reported: Some(reported),
            ..Receipt::default()
        }
    }

    #[test]
    fn plg_05_each_part_of_a_report_is_compared_with_what_the_host_saw() {
        let absent = serde_json::to_value(look(Found::Absent)).unwrap();
        for honest in [
            json!({}),
            json!({ "listing": absent }),
            json!({ "listing": absent, "auxiliary": ["a.done", "b.done"] }),
            json!("no report at all"),
        ] {
            assert_eq!(of_report(&receipt(honest.clone())), Vec::<String>::new(), "{honest}");
        }
        let elsewhere = Listing { at: "other.csv".to_owned(), ..look(Found::Absent) };
        for (lie, part) in [
            (json!({ "listing": elsewhere }), "the plugin reported \"other.csv\""),
            (json!({ "auxiliary": ["a.done", "c.done", "d.done"] }), "reported 2 auxiliary file(s)"),
            (json!({ "acknowledgment": { "name": "k.ack", "says": "accepted" } }), "the host found none"),
        ] {
            let named = of_report(&receipt(lie.clone()));
            assert!(matches!(named.as_slice(), [one] if one.contains(part)), "{lie}: {named:?}");
        }
    }

    #[test]
    fn plg_05_an_acknowledgment_that_was_read_differently_is_named_without_the_plugins_text() {
        let told = |name: &str, says: &str| {
            let read = |name: &str, says: &str| Acknowledged {
                name: name.to_owned(),
                says: says.to_owned(),
                key: None,
                attempt: None,
                sha256: None,
                reason: None,
            };
            let reported = json!({ "acknowledgment": { "name": name, "says": says } });
            of_report(&Receipt {
                acknowledgments: vec![read("k.ack", "refused"), read("other.ack", "accepted")],
                ..receipt(reported)
            })
        };
        assert!(told("k.ack", "refused").is_empty() && told("other.ack", "accepted").is_empty(), "one of them");
        assert!(told("(a value).ack", "refused").is_empty(), "its name is kept without data");
        for named in [told("k.ack", "accepted"), told("ada@example.com.ack", "refused")] {
            assert_eq!(
                named,
                ["the host read an acknowledgment that says refused, but the plugin reported something else"]
            );
        }
    }
}
