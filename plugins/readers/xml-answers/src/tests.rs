use waybill_guest::testing::read_answer;

pub const SAMPLE: &str = include_str!("../samples/returns.xml");
pub const SETTINGS: &str = "refused_records: Document/*/Ntfctn/Ntry/NtryDtls/TxDtls/RtrInf; \
    row_fields: ../Refs/EndToEndId; result_field: Rsn/*; reason_fields: AddtlInf; empty_if: Document/*/Ntfctn";

/// The findings between bars, or the failure's text. The settings are written as `name: value; name: value`.
pub fn read(file: impl AsRef<[u8]>, settings: &str) -> String {
    let settings: Vec<_> = settings.split("; ").filter_map(|setting| setting.split_once(": ")).collect();
    match read_answer::<crate::XmlAnswers>(file, &settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

#[track_caller]
fn fails(file: &str, settings: &str, cause: &str) {
    let found = read(file, settings);
    assert!(found.starts_with("fails") && found.contains(cause), "{file:.200}: {found}");
}

const ERRORS: &str = "refused_records: R/Errors/Error; row_fields: @id; reason_fields: .";

#[test]
fn only_the_returns_of_a_whole_notification_count() {
    assert_eq!(read(SAMPLE, SETTINGS), "row R&1002: AC04 refused (Closed)");
    assert_eq!(read(SAMPLE.lines().filter(|line| !line.contains("RtrInf")).collect::<String>(), SETTINGS), "");
    for end in 0..SAMPLE.trim_end().len() {
        fails(&SAMPLE[..end], SETTINGS, "cut off");
    }
    for (right, wrong) in [("RtrInf", "RtrInfo"), ("RtrInf", "RrtInf"), ("RtrInf", "RtInf"), ("NtryDtls/", "")] {
        fails(SAMPLE, &SETTINGS.replace(right, wrong), "a similar name");
    }
}

#[test]
fn attributes_prefixes_and_cdata_are_read() {
    let file = "<!DOCTYPE R SYSTEM 'r.dtd'><p:R xmlns:p='x'><Errors><p:Error p:id = 'A&amp;B' />\
                <Error id=\"2\"><![CDATA[<x>]]></Error></Errors><File>K</File></p:R>";
    assert_eq!(
        read(file, &format!("{ERRORS}; file_delivery_field: R/File")),
        "K row A&B: Error refused | K row 2: Error refused (<x>)"
    );
}

#[test]
fn no_refusals_needs_evidence() {
    assert_eq!(read("<R><Errors>\n</Errors></R>", ERRORS), "");
    for (file, cause) in [
        ("<R/>", "has no \"R/Errors/Error\""),
        ("<Fault/>", "has no"),
        ("<R><Errors>Try later</Errors></R>", "has no"),
        ("<R><Errors/><Errors><Item id='1'/></Errors></R>", "has no"),
        ("<R><Errors><Error key='1'/></Errors></R>", "\"@id\" is missing"),
        ("<!DOCTYPE R [<!ENTITY a 'b'>]><R/>", "has definitions"),
        ("id,status", "text outside"),
        (&"<R>".repeat(1000), "nested more than 100"),
        (&format!("<R>{}</R>", "x".repeat(5 << 20)), "longer than 4 MiB"),
    ] {
        fails(file, ERRORS, cause);
    }
    fails(&SAMPLE.replace("R&amp;1002", "1<!-- -->1"), SETTINGS, "in several pieces");
}

#[test]
fn words_keep_their_places_in_a_long_file() {
    let records: Vec<_> = (0..20_000).map(|row| format!("<Error id='{row}'>a&lt;{row}</Error>")).collect();
    let expected: Vec<_> = (0..20_000).map(|row| format!("row {row}: Error refused (a<{row})")).collect();
    assert_eq!(read(format!("<R><Errors>{}</Errors></R>", records.concat()), ERRORS), expected.join(" | "));
}
