//! Acknowledgments that quote our file's name, its serial number or its reference.

use std::collections::BTreeSet;

use super::untied::Untied;
use super::*;
use crate::job::quotes::Fit::{Another, Only, SameKey, Several};

const PARTS: Parts<'static> = Parts { key: "k-1", attempt: "a-9", final_name: "in/PAY_17.xml" };

/// What counts, whether the partner may have accepted, and the alert.
fn weigh(terms: &str, name: &str, bytes: &str, fits: &[(&str, Fit)]) -> (Option<String>, bool, Option<String>) {
    let contract: Contract = toml::from_str(&format!("{terms}\nacknowledgment.period_seconds = 1")).unwrap();
    let mut reader = Reader::new(&contract, &contract).unwrap();
    let file = File { name, bytes: bytes.as_bytes(), before: AcknowledgmentBaseline::Absent, written_by_us: false };
    let fit = |quote: Quote| {
        let written = format!("{} {}", quote.kind, quote.word);
        fits.iter().find(|(known, _)| *known == written).map(|(_, fit)| (quote, *fit))
    };
    reader.set_fits(reader.quotes(file, PARTS).into_iter().filter_map(fit).collect());
    let said = reader.read(file, PARTS).ok().inspect(|said| assert_eq!(said.key.as_deref(), Some("k-1")));
    let alert = Untied::of(&reader, file, PARTS).and_then(|untied| untied.sentence(&BTreeSet::new()));
    (said.map(|said| said.says), reader.perhaps_accepted(file, PARTS).is_some(), alert)
}

#[test]
fn an_identifier_matches_only_if_it_fits_this_delivery_alone() {
    for (group, word, known) in [
        ("serial", "0017", "serial 17"),
        ("reference", "007", "reference 007"),
        ("name", "PAY_17.xml", "name PAY_17.xml"),
        ("stem", "PAY_17", "stem PAY_17"),
    ] {
        let terms = format!(
            "acknowledgment.name = '*.txt'\nacknowledgment.accept = 'OK (?<{group}>\\S+)'\nacknowledgment.refuse = 'NO (?<{group}>\\S+)'"
        );
        for (verb, says) in [("OK", "accepted"), ("NO", "refused")] {
            let weigh = |fits: &[(&str, Fit)]| weigh(&terms, "a.txt", &format!("{verb} {word}"), fits);
            assert_eq!(weigh(&[(known, Only)]), (Some(says.to_owned()), verb == "OK", None));
            assert_eq!(weigh(&[(known, Another)]), (None, false, None));
            assert_eq!(weigh(&[(known, SameKey)]), (None, false, None));
            let (said, perhaps, alert) = weigh(&[(known, Several)]);
            assert!(
                said.is_none() && perhaps == (verb == "OK") && alert.unwrap().contains("matches several deliveries")
            );
            let (said, perhaps, alert) = weigh(&[]);
            assert!(said.is_none() && !perhaps && alert.unwrap().contains("matches no delivery"));
        }
    }
}

#[test]
fn several_identifiers_must_agree() {
    let terms = "acknowledgment.name = '*.txt'\nacknowledgment.refuse = 'NO (?<serial>\\S+)'\n\
                 acknowledgment.accept = 'OK (?<serial>\\S+)(?: (?<reference>R\\S+))?(?: (?<sha256>[a-f]+))?'";
    let weigh = |bytes, serial| weigh(terms, "a.txt", bytes, &[("serial 1", serial), ("reference R1", Only)]);
    assert_eq!(weigh("OK 1 R1", Several).0.as_deref(), Some("accepted"));
    assert_eq!(weigh("OK 1 abc", Several).0, None, "two deliveries can have the same content");
    assert!(matches!(weigh("OK 1 R1", Another), (None, false, Some(_))));
    assert!(matches!(weigh("OK 1 R1 NO 1", Several), (None, true, Some(_))), "the refusal may be ours");
}

#[test]
fn a_name_matches_by_our_files_name_or_by_the_serial_number() {
    let by_name = |pattern: &str, name, fits: &[(&str, Fit)]| {
        weigh(&format!("acknowledgment.accept_name = '{pattern}'"), name, "", fits)
    };
    for (pattern, name, known) in [
        ("{final.stem}.ok", "in/PAY_17.ok", "stem PAY_17"),
        ("out/{final.name}.ok", "out/PAY_17.xml.ok", "name PAY_17.xml"),
        ("out/*_{serial}.ok", "out/2026_0017.ok", "serial 17"),
    ] {
        assert_eq!(by_name(pattern, name, &[(known, Only)]).0.as_deref(), Some("accepted"), "{pattern}");
        assert!(matches!(by_name(pattern, name, &[(known, Several)]), (None, true, Some(_))), "{pattern}");
        assert!(matches!(by_name(pattern, name, &[]), (None, false, Some(_))), "{pattern}");
    }
    assert_eq!(by_name("R{serial}.ok", "R18.ok", &[("serial 18", Another)]), (None, false, None));
    assert_eq!(by_name("R{serial}.ok", "Rx.ok", &[]), (None, false, None), "it is another name");
    assert_eq!(by_name("*_{serial}_*", "a_17_18_b", &[("serial 17", Only)]).0, None, "either could be the number");
    assert_eq!(by_name("{final.stem}*.ok", "in/PAY_170.ok", &[("stem PAY_17", Only)]).0, None);
    let reused = "names_reused = true\nacknowledgment.accept_name = '{final.stem}.ok'";
    assert_eq!(weigh(reused, "in/PAY_17.ok", "", &[("stem PAY_17", Only)]).0, None);
    for pattern in ["{serial}/ok", "*{serial}.ok", "0{serial}", "{key}{serial}", "{serial}-{serial}"] {
        assert!(NamePattern::parse_acknowledgment(pattern).is_err(), "{pattern}");
    }
}
