use waybill_guest::testing::read_answer;

pub const SAMPLE: &str = include_str!("../samples/results.txt");
pub const SETTINGS: &str = "records: D; notice_records: W; other_records: H; trailer: T; row_fields: 3-8; \
    result_field: 10-14; reason_fields: 16-30; file_delivery_field: H:3-10; total_count: T:3-6";

/// The findings between bars, or the failure's text. The settings are written as `name: value; name: value`.
pub fn read(file: impl AsRef<[u8]>, settings: &str) -> String {
    let settings: Vec<_> = settings.split("; ").filter_map(|setting| setting.split_once(": ")).collect();
    match read_answer::<crate::FixedWidthAnswers>(file, &settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

#[track_caller]
fn fails(file: &str, settings: &str, cause: &str) {
    let found = read(file, settings);
    assert!(found.starts_with("fails") && found.contains(cause), "{file:.200}: {found}");
}

#[test]
fn records_are_read_with_any_line_break_or_none() {
    let expected = "K-1 row R-1001: OK accepted | K-1 row R-1002: ERROR refused (Closed) | \
                    K-1 row R-1003: C01 accepted with a notice (New account) | K-1 counts 0003";
    assert_eq!(read(SAMPLE.trim_end(), SETTINGS), expected);
    let records: Vec<_> = SAMPLE.lines().map(|line| format!("{line:30}")).chain(["9".repeat(30)]).collect();
    let settings = format!("{SETTINGS}; record_length: 30");
    for line_break in ["", "\n", "\r", "\r\n"] {
        assert_eq!(read(format!("{}\r\n\x1a", records.join(line_break)), &settings), expected);
    }
    for end in 1..150 {
        fails(&records.concat()[..end], &settings, "cut off");
    }
    fails(&records.join("\n").replacen("\nD", "D", 1), &settings, "record 1 is longer");
}

#[test]
fn no_refusals_needs_a_whole_file_of_known_records() {
    assert_eq!(read("H K-1\nT 0000\n", SETTINGS), "K-1 counts 0000");
    for end in 1..SAMPLE.trim_end().len() {
        fails(&SAMPLE[..end], SETTINGS, "cut off");
    }
    fails("", SETTINGS, "is empty");
    fails("Try again later\n", "refused_records: E; row_fields: 2-5; other_records: H; trailer: T", "only a trailer");
    for (right, wrong, cause) in [
        ("records: D", "records: E", "record 2 has a type that no setting lists"),
        ("records: H", "records: ?", "also fits records of"),
        ("3-8", "8-3", "write the first and the last position"),
        ("T:3-6", "3-6", "must name the type"),
    ] {
        fails(SAMPLE, &SETTINGS.replace(right, wrong), cause);
    }
}

#[test]
fn a_field_may_be_in_an_earlier_record_and_after_any_character() {
    let settings = "refused_records: ?E; other_records: ?P; trailer: none; row_fields: ?P:6-7";
    let file = "1PAnn01\n2PZoë02\n3E\n";
    let expected = "row 02: E refused | skipped row 01: P accepted";
    fails(file, settings, "set \"positions\"");
    assert_eq!(read(file, &format!("{settings}; positions: characters")), expected);
    assert_eq!(read(file.replace('o', ""), &format!("{settings}; positions: bytes")), expected);
    let type_after_name = "refused_records: ???E; trailer: none; row_fields: 5-6; positions: characters";
    assert_eq!(read("ZoëE02\n", type_after_name), "row 02: E refused");
}
