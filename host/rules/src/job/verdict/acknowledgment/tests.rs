use std::time::Duration;

use super::*;
use crate::job::verdict::answer::REASON;

const PARTS: Parts<'static> = Parts { key: "k-1", attempt: "a-9", final_name: "contacts-k-1.csv" };

fn contract(name: &str, accept: &str) -> Contract {
    Contract {
        acknowledgment: Some(Acknowledgment {
            name: Some(NamePattern::parse(name).unwrap()),
            accept: Some(accept.to_owned()),
            refuse: Some(r"(?m)^NO (?<key>\S+)".to_owned()),
            duplicate: Some(r"(?m)^AGAIN (?<key>\S+)".to_owned()),
            accept_name: None,
            refuse_name: None,
            period: Duration::from_mins(1),
        }),
        ..Contract::default()
    }
}

fn read(contract: &Contract, bytes: &str) -> Result<Acknowledged, Disregarded> {
    let file = File {
        name: "ack/k-1.txt",
        bytes: bytes.as_bytes(),
        before: AcknowledgmentBaseline::Absent,
        written_by_us: false,
    };
    Reader::new(contract, contract).unwrap().read(file, PARTS)
}

#[test]
fn del_10_a_name_that_could_belong_to_another_key_matches_nothing() {
    // `ack/k-1.txt` is a name for the key k-1, and `ack/k-1.1.txt` would be one for it too.
    assert_eq!(read(&contract("ack/{key}.*", "OK"), "OK"), Err(Disregarded::AboutAnother));
    assert_eq!(read(&contract("ack/{key}.txt", "OK"), "OK").unwrap().key.as_deref(), Some("k-1"));
}

#[test]
fn bad_input_a_control_character_is_in_nothing_that_an_answer_names() {
    let contract = contract("ack/*.txt", r"(?m)^OK (?<key>\S+) (?<sha256>\S+)$");
    let padded = format!("OK k-1 {}\0\0", "ab".repeat(32));
    let named = read(&contract, &padded).unwrap();
    assert_eq!((named.key.as_deref(), named.sha256), (Some("k-1"), Some("ab".repeat(32))));
    let of_a_key = self::contract("ack/{key}.txt", r"(?m)^OK (?<key>\S+)$");
    assert_eq!(read(&of_a_key, "OK k-2\0"), Err(Disregarded::AboutAnother));
    assert_eq!(read(&of_a_key, "OK k\0-2"), Err(Disregarded::SaysNothing));
}

#[test]
fn what_it_names_is_what_was_captured() {
    let contract = contract("ack/*.txt", r"(?m)^OK (?<key>\S+)(?: (?<sha256>[0-9a-fA-F]{64}))?$");
    assert_eq!(read(&contract, "OK k-1\n").unwrap().key.as_deref(), Some("k-1"));
    let sha = "AB".repeat(32);
    let many = format!("OK k-0\nOK k-1\nOK k-1 {sha}\n");
    assert_eq!(read(&contract, &many).unwrap().sha256, Some(sha.to_lowercase()), "the most precise match counts");
    assert_eq!(read(&contract, "OK k-2\n"), Err(Disregarded::AboutAnother));
    assert_eq!(read(&contract, "NO k-2\nOK k-1\n").unwrap().says, "accepted");
    assert_eq!(read(&contract, "OK k-1\nNO k-1\n").unwrap().says, "refused", "what contradicts weighs more");
    assert_eq!(read(&contract, "AGAIN k-1\nOK k-1\n").unwrap().says, "duplicate");
    assert_eq!(read(&contract, "hello"), Err(Disregarded::SaysNothing));
}

#[test]
fn del_10_the_partners_reason_is_kept_on_one_line_and_bounded() {
    let contract = contract("ack/*.txt", r"(?m)^OK (?<key>\S+)(?<reason>.*)$");
    let reason = |bytes: &str| read(&contract, bytes).unwrap().reason;
    assert_eq!(reason("OK k-1 two rows\thave no\u{7} email \r\n").as_deref(), Some("two rows have no email"));
    assert_eq!((reason("OK k-1\r\n"), reason("OK k-1")), (None, None));
    assert_eq!(
        reason(&format!("OK k-1 {}", "é".repeat(REASON + 9))).map(|reason| reason.chars().count()),
        Some(REASON)
    );
}

#[test]
fn del_10_an_answer_is_read_as_windows_writes_it() {
    let contract = contract("ack/*.txt", r"(?m)^OK (?<key>.+)$");
    let text = "OK k-1\r\n";
    let utf_16 = |mark: char, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("{mark}{text}").encode_utf16().flat_map(bytes).collect()
    };
    for bytes in [
        text.as_bytes().to_vec(),
        format!("\u{feff}{text}").into_bytes(),
        utf_16('\u{feff}', u16::to_le_bytes),
        utf_16('\u{feff}', u16::to_be_bytes),
    ] {
        let file =
            File { name: "ack/k-1.txt", bytes: &bytes, before: AcknowledgmentBaseline::Absent, written_by_us: false };
        let answer = Reader::new(&contract, &contract).unwrap().read(file, PARTS);
        assert_eq!(answer.map(|answer| answer.key), Ok(Some("k-1".to_owned())), "{bytes:?}");
    }
}

#[test]
fn an_acceptance_that_names_nothing_counts_only_by_its_own_name() {
    assert_eq!(read(&contract("ack/{key}.txt", "^OK"), "OK").unwrap().key.as_deref(), Some("k-1"));
    assert_eq!(read(&contract("ack/*.txt", "^OK"), "OK"), Err(Disregarded::AboutAnother));
    assert_eq!(read(&contract("ack/{attempt}.txt", "^OK"), "OK"), Err(Disregarded::OtherName));
}

#[test]
fn under_a_reused_name_the_final_name_does_not_name_the_key() {
    let read = |names_reused| {
        let contract = Contract { names_reused, ..contract("{final}.ack", "^OK") };
        let file = File {
            name: "contacts-k-1.csv.ack",
            bytes: b"OK",
            before: AcknowledgmentBaseline::Absent,
            written_by_us: false,
        };
        Reader::new(&contract, &contract).unwrap().read(file, PARTS)
    };
    assert_eq!(read(false).unwrap().key.as_deref(), Some("k-1"));
    assert_eq!(read(true), Err(Disregarded::AboutAnother));
}

#[test]
fn files_that_prove_nothing_are_named() {
    let contract = contract("ack/{key}.txt", "^OK");
    let reader = Reader::new(&contract, &contract).unwrap();
    let file = File { name: "ack/k-1.txt", bytes: b"OK", before: AcknowledgmentBaseline::Absent, written_by_us: false };
    let long = vec![b'x'; MAX_BYTES + 1];
    assert!(reader.read(file, PARTS).is_ok());
    for (file, why) in [
        (File { name: "ack/k-2.txt", ..file }, Disregarded::OtherName),
        (File { before: AcknowledgmentBaseline::There, ..file }, Disregarded::ThereBefore),
        (File { written_by_us: true, ..file }, Disregarded::WrittenByUs),
        (File { bytes: &long, ..file }, Disregarded::TooLong),
    ] {
        assert_eq!(reader.read(file, PARTS), Err(why));
    }
    let none = Reader::new(&Contract::default(), &Contract::default()).unwrap();
    assert_eq!(none.read(file, PARTS), Err(Disregarded::NoneAgreed));
}

#[test]
fn vrd_06_a_contract_that_changed_is_read_both_ways_and_the_stricter_counts() {
    let (then, now) = (contract("ack/{key}.txt", "^OK"), contract("ack/{key}.txt", "^(OK|FINE)"));
    let reader = Reader::new(&then, &now).unwrap();
    let read = |bytes: &'static str| {
        let file = File {
            name: "ack/k-1.txt",
            bytes: bytes.as_bytes(),
            before: AcknowledgmentBaseline::Absent,
            written_by_us: false,
        };
        reader.read(file, PARTS).map(|acknowledged| acknowledged.says)
    };
    assert_eq!(read("OK").as_deref(), Ok("accepted"));
    assert_eq!(read("FINE"), Err(Disregarded::SaysNothing));
    assert_eq!(read("NO k-1").as_deref(), Ok("refused"));
}

#[test]
fn an_acknowledgment_that_only_one_contract_knows_can_speak_only_against() {
    let (silent, knows) = (Contract::default(), contract("ack/{key}.txt", "^OK"));
    for (then, now) in [(&silent, &knows), (&knows, &silent)] {
        let reader = Reader::new(then, now).unwrap();
        let read = |bytes: &'static str| {
            let file = File {
                name: "ack/k-1.txt",
                bytes: bytes.as_bytes(),
                before: AcknowledgmentBaseline::Absent,
                written_by_us: false,
            };
            reader.read(file, PARTS).map(|acknowledged| acknowledged.says)
        };
        assert_eq!(read("OK"), Err(Disregarded::NoneAgreed));
        assert_eq!(read("NO k-1").as_deref(), Ok("refused"));
    }
}

/// A contract with `accept_name` and `refuse_name`, and also a file whose content is read.
fn by_name() -> Contract {
    let mut contract = contract("ack/{key}.txt", "^OK");
    if let Some(agreed) = &mut contract.acknowledgment {
        agreed.accept_name = NamePattern::parse("ack/{final}.ok").ok();
        agreed.refuse_name = NamePattern::parse("ack/{final}.err").ok();
    }
    contract
}

#[test]
fn del_10_a_file_may_say_it_by_its_name_whatever_is_in_it() {
    let contract = by_name();
    let reader = Reader::new(&contract, &contract).unwrap();
    let long = vec![b'x'; MAX_BYTES + 1];
    for (name, says) in [("ack/contacts-k-1.csv.ok", "accepted"), ("ack/contacts-k-1.csv.err", "refused")] {
        for bytes in [b"".as_slice(), b"NO k-1", &long] {
            let file = File { name, bytes, before: AcknowledgmentBaseline::Absent, written_by_us: false };
            let said = reader.read(file, PARTS).unwrap();
            assert_eq!((said.says.as_str(), said.key.as_deref(), said.sha256), (says, Some("k-1"), None));
        }
        let file = File { name, bytes: b"", before: AcknowledgmentBaseline::There, written_by_us: false };
        assert_eq!(reader.read(file, PARTS), Err(Disregarded::ThereBefore));
        let file = File { name, bytes: b"", before: AcknowledgmentBaseline::Absent, written_by_us: true };
        assert_eq!(reader.read(file, PARTS), Err(Disregarded::WrittenByUs));
        assert!(!reader.reads(name, PARTS), "{name}");
    }
    assert!(reader.reads("ack/k-1.txt", PARTS));
    let file = File { name: "ack/k-1.txt", bytes: b"OK", before: AcknowledgmentBaseline::Absent, written_by_us: false };
    assert_eq!(reader.read(file, PARTS).unwrap().says, "accepted", "and words beside the names still count");
    let other = File { name: "ack/contacts-k-2.csv.err", ..file };
    assert_eq!(reader.read(other, PARTS), Err(Disregarded::OtherName));
    // A reused final name does not identify one delivery.
    let reused = Contract { names_reused: true, ..contract };
    let file = File { name: "ack/contacts-k-1.csv.err", ..file };
    let reader = Reader::new(&reused, &reused).unwrap();
    assert_eq!(reader.read(file, PARTS), Err(Disregarded::AboutAnother));
}

#[test]
fn del_10_a_name_that_was_agreed_meanwhile_can_speak_only_against() {
    let (then, now) = (contract("ack/{key}.txt", "^OK"), by_name());
    for (then, now) in [(&then, &now), (&now, &then)] {
        let reader = Reader::new(then, now).unwrap();
        let read = |name| {
            let file = File { name, bytes: b"", before: AcknowledgmentBaseline::Absent, written_by_us: false };
            reader.read(file, PARTS).map(|acknowledged| acknowledged.says)
        };
        assert_eq!(read("ack/contacts-k-1.csv.ok"), Err(Disregarded::OtherName));
        assert_eq!(read("ack/contacts-k-1.csv.err").as_deref(), Ok("refused"));
    }
}

#[test]
fn an_expression_that_cannot_be_used_is_refused() {
    for expression in ["(", r"\w{1000}{1000}"] {
        let contract = contract("ack/{key}.txt", expression);
        assert_eq!(Reader::new(&contract, &contract).unwrap_err().which, "accept");
    }
}
