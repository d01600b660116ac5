use super::*;

fn case(text: &str) -> Result<Case, CaseFault> {
    let tests = tempfile::tempdir().unwrap();
    std::fs::create_dir(tests.path().join("rows")).unwrap();
    std::fs::write(tests.path().join("rows/good.jsonl"), "[{\"name\":\"n\",\"of\":\"integer\"}]\n[1]\n").unwrap();
    std::fs::write(tests.path().join("rows/bad.jsonl"), "[{\"name\":\"n\",\"of\":\"integer\"}]\n[\"x\"]\n").unwrap();
    std::fs::write(tests.path().join("one.toml"), text).unwrap();
    all(tests.path()).map(|mut cases| cases.remove(0))
}

#[test]
fn plg_06_a_case_is_read_with_its_defaults() {
    let read = case("key = 'K'\n[rows]\ncontacts = 'rows/good.jsonl'\n[scope]\ncountry = 'DE'\n").unwrap();
    assert_eq!((read.name.as_str(), read.created_at, read.repeatable), ("one", CREATED_AT, true));
    assert_eq!(read.rows["contacts"].count(), 1);
    assert_eq!(read.scope["country"], "DE");
    let scope =
        case("key = 'K'\n[scope]\nday = '2026-03-02'\nmost = 2\nshare = 0.5\nall = true\nin = ['a', { b = 1 }]");
    let expected =
        serde_json::json!({ "day": "2026-03-02", "most": 2, "share": 0.5, "all": true, "in": ["a", { "b": 1 }] });
    assert_eq!(scope.unwrap().scope, expected);
    assert_eq!(case("key = 'K'\ncreated_at = 2026-05-06T07:08:09Z").unwrap().created_at.year(), 2026);
    assert!(case("key = 'K'\ncreated_at = '2026-05-06T07:08:09Z'").is_ok());
}

#[test]
fn plg_06_each_error_in_a_case_is_reported_with_file_and_line() {
    for (text, told) in [
        ("key = 'K'\nfinalname = 'x'", "tests/one.toml line 2: unknown key `finalname`; did you mean `final_name`?"),
        ("[scope]\na = 1", "tests/one.toml line 1: the key `key` is missing; add it"),
        ("key = 'K'\ncreated_at = 'today'", "tests/one.toml line 2: created_at \"today\" is not a point in time"),
        ("key = 'K'\nlast = 'none.csv'", "tests/one.toml line 2: tests/none.csv cannot be read"),
        ("key = 'K'\n[server]\nrenames = false", "tests/one.toml line 3: unknown key `renames`; the known keys are "),
        (
            "key = 'K'\n[scope]\na = 1\nday = 2026-03-02",
            "tests/one.toml line 4: the scope's \"day\": the date 2026-03-02",
        ),
        (
            "key = 'K'\n[scope]\ndays = ['x', 08:15:00]",
            "tests/one.toml line 3: the scope's \"days\": the date 08:15:00",
        ),
        ("key = 'K'\n[scope]\nmost = inf", "tests/one.toml line 3: the scope's \"most\": the number inf"),
        (
            "key = 'K'\n[[acknowledgment]]\nwhen = 'later'\nname = '{fina}.ok'",
            "tests/one.toml line 4: \"{fina}.ok\" has an unknown placeholder {fina}",
        ),
        (
            "key = 'K'\n[[acknowledgment]]\nwhen = 'later'\nname = 'a'\ntext = 'of {id}'",
            "tests/one.toml line 5: \"of {id}\" has an unknown placeholder {id}",
        ),
        (
            "key = 'K'\n[[beside]]\nname = '*.done'\ngolden = 'x'",
            "tests/one.toml line 3: \"*.done\" must name a single file",
        ),
        (
            "key = 'K'\n[expects]\nat_once = 'Completed(checksums)'",
            "tests/one.toml line 3: \"Completed(checksums)\" is not a possible outcome; the outcomes are Completed(acknowledged_attempt), ",
        ),
        ("key = 'K'\n[expects]\nlater = 'Complete'", "tests/one.toml line 3: \"Complete\" is not a possible outcome; "),
        ("key = 'K'\n[[beside]]\nname = 'a.done'", "tests/one.toml line 2: the key `golden` is missing; add it"),
        ("key = 'K'\n[[beside]]\nname = 'a.done'\ngolden = '/x'", "tests/one.toml line 4: \"/x\" is outside tests/"),
        ("key = 'K'\ngolden = '../x'", "tests/one.toml line 2: \"../x\" is outside tests/"),
        ("key = 'K'\n[rows]\ncontacts = 'rows/none.jsonl'", "tests/one.toml line 3: the rows of \"contacts\""),
        (
            "key = 'K'\n[rows]\ncontacts = 'rows/bad.jsonl'",
            "tests/rows/bad.jsonl line 2: column \"n\" has the type integer",
        ),
    ] {
        let fault = case(text).unwrap_err().to_string();
        assert!(fault.starts_with(told), "{text:?}: {fault}");
    }
}
