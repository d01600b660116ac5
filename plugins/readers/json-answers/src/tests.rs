use waybill_guest::testing::read_answer;

pub const SAMPLE: &str = include_str!("../samples/errors.json");
pub const SETTINGS: &str = "refused_records: errors; row_fields: order; line_field: line; result_field: code; \
    reason_fields: messages; file_delivery_field: file; file_result_field: status; total_count: counts/read; \
    refused_count: counts/failed";

/// The findings between bars, or the failure's text. The settings are written as `name: value; name: value`.
pub fn read(file: impl AsRef<[u8]>, settings: &str) -> String {
    let settings: Vec<_> = settings.split("; ").filter_map(|setting| setting.split_once(": ")).collect();
    match read_answer::<crate::JsonAnswers>(file, &settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

#[track_caller]
fn fails(file: &str, settings: &str, cause: &str) {
    let found = read(file, settings);
    assert!(found.starts_with("fails") && found.contains(cause), "{file:.200}: {found}");
}

const ERRORS: &str = "refused_records: errors; row_fields: id";

#[test]
fn a_setting_can_name_several_lists() {
    let settings = "refused_records: errors, duplicates; row_fields: id";
    let found = read(r#"{"errors":[{"id":1}],"duplicates":[{"id":2}]}"#, settings);
    assert_eq!(found, "row 1: errors refused | row 2: duplicates refused");
    fails(r#"{"errors":[{"id":1}]}"#, settings, "has no \"duplicates\"");
}

#[test]
fn the_sample_is_read_only_when_it_is_whole() {
    assert_eq!(
        read(SAMPLE, SETTINGS),
        "K-1 row INV/1: E17 refused (Unknown item \"B\"; No stock) | K-1 line 4: errors refused | \
         K-1 file: partial partly accepted | K-1 counts 5 | K-1 counts 2 refused"
    );
    for end in 1..SAMPLE.trim_end().len() {
        fails(&SAMPLE[..end], SETTINGS, "cut off");
    }
}

#[test]
fn lists_have_many_shapes() {
    let results = "records: .; row_fields: id; result_field: is";
    for (file, settings, expected) in [
        (
            "{\"id\":1,\"is\":\"ok\"}\r\n{\"is\":\"error\",\"id\":2}",
            results,
            "row 1: ok accepted | row 2: error refused",
        ),
        (r#"[{"id":12345678901234567890,"x":{"id":2},"is":true}]"#, results, "row 12345678901234567890: true unknown"),
        (r#"[[7,"ok"]]"#, "records: .; row_fields: 1; result_field: 2", "row 7: ok accepted"),
        (
            r#"["ok","error"]"#,
            "records: .; by_position: yes; result_field: .",
            "position 1 of 2: ok accepted | position 2 of 2: error refused",
        ),
        (
            r#"{"all":[null,{"e":null},{"e":{}}]}"#,
            "refused_records: all; by_position: yes; only_if: e",
            "position 3 of 3: all refused | skipped position 1 of 3: all accepted | skipped position 2 of 3: all accepted",
        ),
        (
            r#"{"bad":{"@jo":"closed"}}"#,
            "refused_records: bad/*; row_fields: #name; reason_fields: .",
            "row @jo: bad refused (closed)",
        ),
        (
            r#"{"good":[1],"bad":[],"odd":[2]}"#,
            "refused_records: bad; accepted_records: good; notice_records: odd; row_fields: .",
            "row 1: good accepted | row 2: odd accepted with a notice",
        ),
        (
            r#"[{"bad":[1],"f":"A"},{"f":"B"},{"bad":[2],"f":"C"}]"#,
            "refused_records: bad; row_fields: .; delivery_field: ../f",
            "A row 1: bad refused | C row 2: bad refused",
        ),
    ] {
        assert_eq!(read(file, settings), expected);
    }
}

#[test]
fn an_index_selects_one_value_of_a_list() {
    let file = r#"{"errors":[{"at":[{"index":2},{"index":0}]},{"at":[{"index":5},{"index":1}]}]}"#;
    let lines = |path| read(file, &format!("refused_records: errors; line_field: {path}"));
    assert_eq!(lines("at[0]/index"), "line 2: errors refused | line 5: errors refused");
    assert_eq!(lines("at[1]/index"), "line 0: errors refused | line 1: errors refused");
}

#[test]
fn odd_and_skipped_records_are_reported_beside_the_others() {
    let file = r#"{"errors":[{"is":"error","why":"Bad header"},{"is":"error","id":1},{"is":"fatal","id":2}]}"#;
    assert_eq!(
        read(file, &format!("{ERRORS}; reason_fields: why; only_if: is = error")),
        "row 1: errors refused | unclear (Bad header; error) | skipped row 2: fatal unknown"
    );
}

#[test]
fn no_refusals_needs_evidence() {
    for (file, more, expected) in [
        (r#"{"errors":[]}"#, "", ""),
        (r#"{"errors":[],"f":"A"}"#, "file_delivery_field: f", "A has no findings"),
        (r#"{"errors":null}"#, "empty_if: errors = null", ""),
        (r#"{"n":0}"#, "refused_count: n", "counts 0 refused"),
        (r#"{"is":"pending"}"#, "file_result_field: is; refused_count: n", "file: pending received"),
    ] {
        assert_eq!(read(file, &format!("{ERRORS}; {more}")), expected);
    }
    for (file, more, cause) in [
        ("", "", "is empty"),
        ("<html>", "", "not a JSON"),
        ("{}", "", "has no \"errors\""),
        ("[]", "", "has no \"errors\""),
        (r#"{"errors":null}"#, "", "has no \"errors\""),
        (r#"{"is":"ok","failures":[{"id":1}]}"#, "file_result_field: is", "has no \"errors\""),
        (r#"{"n":1}"#, "refused_count: n", "has no \"errors\""),
        (r#"{"errors":[]}"#, "refused_count: n", "\"n\" is missing"),
        (r#"{"data":{"errors":[{"id":1}]}}"#, "empty_if: data", "a similar name at byte 10"),
        (r#"{"errors":[{"message":"Log in"}]}"#, "", "record 1 of \"errors\": \"id\" is missing"),
        (r#"{"errors":[{"id":1,"id":2}]}"#, "", "several values"),
        (r#"{"errors":[{"id":1,"is":"fatal"}]}"#, "only_if: is = fatl", "meets the setting \"only_if\""),
        (r#"{"errors":[],"done":false}"#, "require: done = true", "does not meet"),
        (r#"{"errors":[],}"#, "", "not well formed"),
        (r#"{"errors":[]} x"#, "", "not well formed"),
        (r#"{"errors":[{"id":"\x"}]}"#, "", "not well formed"),
        (&"[".repeat(100_000), "", "nested more than 100"),
    ] {
        fails(file, &format!("{ERRORS}; {more}"), cause);
    }
}

#[test]
fn settings_that_could_mislead_are_refused() {
    for (settings, cause) in [
        ("", "\"records\" is missing"),
        ("records: a; row_fields: b", "needs `result_field`"),
        ("records: a; result_field: b", "needs `row_fields`"),
        ("refused_records: a; by_position: yes", "needs `records`"),
        ("refused_records: $.a[*]; row_fields: b", "has no path"),
        ("file_result_field: ../a", "leads out"),
        ("file_result_field: a; require: a != b", "is not a condition"),
    ] {
        fails("{}", settings, cause);
    }
}

#[test]
fn words_keep_their_places_in_a_long_file() {
    let records: Vec<_> = (0..20_000).map(|row| format!(r#"{{"id":"R\/{row}"}}"#)).collect();
    let expected: Vec<_> = (0..20_000).map(|row| format!("row R/{row}: errors refused")).collect();
    let file = format!(r#"{{"log":"{}","errors":[{}]}}"#, "x".repeat(300_000), records.join(","));
    assert_eq!(read(file, ERRORS), expected.join(" | "));
}
