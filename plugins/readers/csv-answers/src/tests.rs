use waybill_guest::testing::read_answer;

use super::CsvAnswers;

const RESULTS: &[(&str, &str)] = &[("row_columns", "id"), ("result_column", "status")];
const REASONS: &[(&str, &str)] = &[("row_columns", "id"), ("result_column", "status"), ("reason_columns", "why")];

/// The findings between bars, or the failure's text.
fn read(file: &str, settings: &[(&str, &str)]) -> String {
    match read_answer::<CsvAnswers>(file, settings) {
        Ok(found) => found.unwrap().join(" | "),
        Err(failure) => format!("fails: {}", failure.reason()),
    }
}

#[test]
fn the_samples_are_read() {
    let settings =
        [("delivery_column", "file"), ("row_columns", "order"), ("result_column", "3"), ("reason_columns", "message")];
    assert_eq!(
        read(include_str!("../samples/results.csv"), &settings),
        "K-1 row 7: OK accepted | K-1 row 8: Rejected refused (Unknown item \"B;12\")"
    );
    assert_eq!(
        read(include_str!("../samples/refusals.csv"), &[("row_columns", "order, line"), ("reason_columns", "message")]),
        "row 8, 1: order unknown (Unknown item) | row 8, 2: order unknown (No stock, no date)"
    );
}

#[test]
fn files_are_read_as_people_save_them() {
    for file in [
        "id,status\n1,ok\n2,error",
        "\n\n\"ID\"\t\"Status\"\r\n\"1\"\t\"ok\"\r\n\t\r\n\"2\"\t\"error\"",
        "status|\"a,b,c\"|id\rok||1\rerror|\"x\r\ny\"|2\r\x1a",
        "id; status;\n 1 ; \"ok\" ;\n2;error;;\n  \n",
    ] {
        assert_eq!(read(file, RESULTS), "row 1: ok accepted | row 2: error refused", "{file:?}");
    }
    assert_eq!(read("id,status\n", RESULTS), "");
    assert_eq!(
        read("id,status,why\n1,ok\n2,error,a, b\n3,ok", REASONS),
        "row 1: ok accepted | row 2: error refused (a; b) | row 3: ok accepted"
    );
    let settings =
        [("header", "no"), ("delivery_column", "1"), ("result_column", "2"), ("skip_lines", "1"), ("delimiter", ":")];
    assert_eq!(read("Results, of today\na.csv:pending\n", &settings), "a.csv file: pending received");
}

#[test]
fn words_keep_their_places_in_a_long_file() {
    let lines: Vec<String> = (0..30_000).map(|row| format!("\"R\"\"{row}\",ok,\r\n")).collect();
    let mut expected: Vec<String> = (0..30_000).map(|row| format!("row R\"{row}: ok accepted")).collect();
    expected.push(format!("row x: error refused ({})", "y".repeat(1024)));
    let file = format!("id,status,why\r\n{}x,error,{}", lines.concat(), "y".repeat(9000));
    assert_eq!(read(&file, REASONS), expected.join(" | "));
}

#[test]
fn what_could_give_a_wrong_finding_fails_with_its_line() {
    let list = &[("row_columns", "id")][..];
    for (file, settings, expected) in [
        ("id,status\r\n1,ok\r\n\r\n2,accep", RESULTS, "line 4: the file seems to be cut off"),
        ("id,status\n1,booked\n2,book", RESULTS, "line 3: the file seems to be cut off"),
        ("id,status,why\n1,ok,\n2,ok", REASONS, "line 3: the file seems to be cut off"),
        ("id\n100\n10", list, "line 3: the file seems to be cut off"),
        ("id,status,why\n1,ok,\"a\n2,error,b\n", REASONS, "line 2 has a quote that is not closed"),
        ("id,status\n1,\n", RESULTS, "line 2: column 2 is empty"),
        ("id,status\n,ok\n", RESULTS, "line 2: column 1 is empty"),
        ("name,id,status\nDoe, Jo,1,ok\n", RESULTS, "line 2: it has more fields"),
        ("key,status\n", RESULTS, "\"id\", which the header does not have"),
        ("id,id,status\n", RESULTS, "\"id\", which the header has twice"),
        ("\n", RESULTS, "the file is empty"),
        ("", &[], "\"result_column\" is missing"),
        ("", &[("header", "no"), ("row_columns", "1")], "\"result_column\" is missing"),
        ("", &[("header", "no"), ("result_column", "status")], "write the column's number"),
        ("", &[("result_column", "1"), ("delimiter", ";;")], "use one ASCII character"),
    ] {
        let found = read(file, settings);
        assert!(found.starts_with("fails") && found.contains(expected), "{file:?}: {found}");
    }
}

#[test]
fn a_stray_quote_hides_no_lines() {
    let file = "id\tstatus\twhy\r\n1\terror\t\"Big screen\r\n2\terror\tCable\r\n3\terror\tMonitor 24\"\r\n";
    assert!(read(file, RESULTS).starts_with("fails: a quote in line 2 joins lines"));
    let with = |quotes| read(file, &[RESULTS, &[("quotes", quotes)]].concat());
    assert_eq!(with("no"), "row 1: error refused | row 2: error refused | row 3: error refused");
    assert_eq!(with("yes"), "row 1: error refused");
}

#[test]
fn a_line_without_a_key_has_its_number_or_its_position() {
    let file = "line,id,status\n2,A,ok\n3,,error\n";
    assert_eq!(
        read(file, &[RESULTS, &[("line_column", "line")]].concat()),
        "row A: ok accepted | line 3: error refused"
    );
    assert_eq!(
        read(file, &[("result_column", "status"), ("by_position", "yes")]),
        "position 1 of 2: ok accepted | position 2 of 2: error refused"
    );
}

#[test]
fn trailers_must_end_the_file() {
    let settings = [RESULTS, &[("trailer", "SUM, END"), ("total_count", "END:3"), ("refused_count", "SUM")]].concat();
    assert_eq!(
        read("id,status\n1,error\nSUM,1\nEND,x,4", &settings),
        "row 1: error refused | counts 4 | counts 1 refused"
    );
    assert!(read("id,status\n1,error\nSUM,1\n", &settings).contains("cut off before its trailer"));
    assert!(read("id,status\nSUM,1\n1,error\nEND,x,4", &settings).contains("line 3 follows a trailer"));
}

#[test]
fn a_summary_needs_no_table_if_its_counts_leave_no_refusal() {
    let settings =
        [RESULTS, &[("skip_lines", "3"), ("total_count", "Records"), ("accepted_count", "Records taken")]].concat();
    let summary = |taken| format!("Summary:\r\n\tRecords\t\t3\r\n\tRecords taken\t\t{taken}\r\n\r\n");
    assert_eq!(read(&summary(3), &settings), "counts 3 | counts 3 accepted");
    assert!(read(&summary(2), &settings).contains("the file has no table"));
    assert!(read("Try again later\n", &settings).contains("has the number for the setting \"total_count\""));
    assert_eq!(
        read(&(summary(2) + "id\tstatus\n1\terror\n"), &settings),
        "row 1: error refused | counts 3 | counts 2 accepted"
    );
}

#[test]
fn other_records_are_ignored_unless_they_could_hide_a_result() {
    let typed = &[("header", "no"), ("result_column", "3"), ("other_records", "HEAD, NOTE")][..];
    let keyed = [typed, &[("row_columns", "2")]].concat();
    let file = "HEAD,today\nROW,1,ok\nNOTE,1,error,more\nNOTES,2,error\nNOTE,2";
    assert_eq!(read(file, &keyed), "row 1: ok accepted | row 2: error refused");
    assert_eq!(
        read(file, &[typed, &[("by_position", "yes")]].concat()),
        "position 1 of 2: ok accepted | position 2 of 2: error refused"
    );
    assert_eq!(read(",NOTE,error\n", &keyed), "row NOTE: error refused");
    for (file, more, expected) in [
        ("ROW,1,ok\nNOTE", None, "cut off in line 2"),
        ("ROW,1,ok\nNOTE,1", Some(("ends_with_line_break", "yes")), "cut off in line 2"),
        ("ROW,1,ok\nEND\nNOTE,1\n", Some(("trailer", "END")), "line 3 follows a trailer"),
        ("ROW,1,ok\nNOTE,\"Big\nROW,2,error,24\"\n", None, "a quote in line 2 joins lines"),
        ("HEAD,today\n", None, "the file has no table"),
    ] {
        let found = read(file, &[keyed.as_slice(), more.as_slice()].concat());
        assert!(found.starts_with("fails") && found.contains(expected), "{file:?}: {found}");
    }
}
