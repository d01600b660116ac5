use waybill_guest::testing::read_answer;

pub const SAMPLE: &str = include_str!("../../../bundles/nacha/tests/answers/return.ach");

/// The findings between bars, or the failure's text.
pub fn read(file: impl AsRef<[u8]>, settings: &[(&str, &str)]) -> String {
    match read_answer::<crate::NachaAnswers>(file, settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

const RETURN: &str = "returned [0000120010] row 091000010000001, E-1001: R23 refused (REFUSED BY RECEIVER)";

#[test]
fn a_whole_file_is_read_with_any_line_break_or_none() {
    for line_break in ["", "\n", "\r", "\r\n"] {
        assert_eq!(read(format!("{}\r\n\x1a", SAMPLE.replace('\n', line_break)), &[]), RETURN);
    }
    let trimmed: Vec<_> = SAMPLE.lines().map(str::trim_end).collect();
    assert_eq!(read(trimmed.join("\n").replace("ADA", "ZOË"), &[]), RETURN);
    for end in 0..5 * 95 + 55 {
        assert!(read(&SAMPLE[..end], &[]).contains("cut off"), "{end}");
    }
    assert!(read(SAMPLE.replace("\n799", "799"), &[]).contains("longer than 94"));
    assert!(read("Try again later\n", &[]).contains("not a NACHA file"));
}

#[test]
fn a_converted_file_has_its_fields_where_the_bank_wrote_them() {
    let echo = SAMPLE.replace(SAMPLE.lines().nth(3).unwrap(), "").replace("\n621", "\n622").replace("\n\n", "\n");
    for (file, line_break) in [(SAMPLE, ""), (SAMPLE, "\n"), (&echo, "\n")] {
        let converted = file.replace("ADA", "ÄÖÜ").replace('\n', line_break);
        assert_eq!(read(converted, &[("positions", "characters")]), read(file, &[]));
    }
}

#[test]
fn every_entry_is_accounted_for() {
    let without_addenda = SAMPLE.replace(SAMPLE.lines().nth(3).unwrap(), "");
    let echo = without_addenda.replace("\n621", "\n622");
    for (file, settings, expected) in [
        (SAMPLE.replace("\n621", "\n626"), ("payments", "credits"), "other"),
        (SAMPLE.replace("\n621", "\n626"), ("payments", "debits"), RETURN),
        (SAMPLE.to_owned(), ("company_id", "9999999999"), "other"),
        (SAMPLE.to_owned(), ("company_id", "1234567890"), RETURN),
    ] {
        assert!(read(&file, &[settings]).starts_with(expected), "{settings:?}");
    }
    for (file, expected) in [
        (SAMPLE.replace("R23", "R68"), "doubtful"),
        (SAMPLE.replace("E-1001", "      "), "returned [0000120010] row 091000010000001: R23"),
        (SAMPLE.replace("R23", "   "), "unclear"),
        (without_addenda, "doubtful"),
        (echo.replace("021000020004711", "REJ060300004711"), "doubtful [0000120010] row E-1001: REJ06030"),
        (echo.replacen("021000020000001", "REJ050100000001", 1), "unclear"),
        (echo, "possible"),
    ] {
        let found = read(file, &[]);
        assert!(found.starts_with(expected), "{found}, and not {expected}");
    }
}
