//! Readers of answers as their authors meet them: created, built, tested on samples, and refused with advice.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Output, Stdio};

use anyhow::Context as _;
use waybill_tests::BundleDirectory;

use super::onboarded::delivers;

const MANIFEST: &str = "partner = 'acme'
revision = 1
builder.builtin = 'csv'
destination.builtin = 'sftp'
names.final = 'in/{key}.csv'
options.name = 'in/{key}.csv'
[answers]
builtin = 'csv'
name = 'out/*'
period_seconds = 60
accepted = ['ok']
refused = ['no']
[answers.options]
row_columns = 'id'
result_column = 'result'
reason_columns = 'why'
";

const DESTINATIONS: &str = "[[destination]]
id = '018f0000-0000-7000-8000-000000000001'
name = 'acme'
tenant = '018f0000-0000-7000-8000-000000000002'
path = '/srv/acme'
[destination.queries.rows]
sql = 'SELECT :tenant AS id'
url_env = 'ROWS'
row_key = ['id']
send = 'all'
";

/// Checks the exit code and the output of a command, whose lines may be broken anywhere.
#[track_caller]
fn says(output: &Output, code: i32, words: &[&str]) {
    let said = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).join(" ");
    let joined = said.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.status.code() == Some(code) && words.iter().all(|word| joined.contains(word)), "{words:?}: {said}");
}

fn with_a_built_in_reader() -> anyhow::Result<BundleDirectory> {
    let bundle = BundleDirectory::empty()?;
    std::fs::create_dir_all(bundle.path().join("tests/answers"))?;
    bundle.write("partner.toml", MANIFEST)?;
    Ok(bundle)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_reader_builds_and_passes_and_a_careless_one_fails() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    says(&bundle.author("new", &["--language", "rust", "--part", "answers"])?, 0, &["Created"]);
    // These lines let one build act as several readers, chosen by the name of the sample.
    let careless = r#"
        use waybill_guest::answers::Finding;
        if answer.name().starts_with("out/") {
            findings.keep_text(&std::io::read_to_string(answer.reopen())?.to_uppercase())?;
        }
        assert!(answer.name() != "outbox/crash.txt" || answer.size() > 0, "no first line");
        if answer.name() == "outbox/guess.txt" && let Some(line) = answer.next_line()? {
            findings.report(Finding::row([&line], &line.slice(0..2)))?;
            return Ok(FileKind::Answer);
        }
        if answer.name() == "outbox/lax.txt" && answer.size() < 10 {
            while answer.next_line()?.is_some() {}
            return Ok(FileKind::Answer);
        }
        if answer.name() == "outbox/sum.txt" {
            std::hint::black_box(std::hint::black_box(4_000_000_000_usize) + 1_000_000_000);
        }
        if answer.name().starts_with("outbox/headed") {
            let header = answer.next_line()?.filter(|line| line.bytes().len() == 6).ok_or("no header")?;
            while let Some(line) = answer.next_line()? {
                let [row, result, _] = &line.split(b'|')[..] else { return Err("a line is cut off".into()) };
                findings.report(Finding::row([row], result).of(&header))?;
                if answer.name().ends_with("short.txt") && answer.position() > 65_536 {
                    break;
                }
            }
            findings.name_delivery(&header, waybill_guest::answers::Escaping::Plain)?;
            return Ok(FileKind::Answer);
        }
        while let Some(line)"#;
    let source = String::from_utf8(bundle.read("answers/src/lib.rs")?)?;
    bundle.write("answers/src/lib.rs", &source.replacen("while let Some(line)", careless, 1))?;
    says(&bundle.author("build", &[])?, 0, &["Built: answers.wasm"]);
    let tie = "\"K-1001\" is the key of inbox/contacts-20260302-K-1001.csv in the case contacts";
    says(&bundle.test(&["--fault", "plain"])?, 0, &[tie, "findings, cut off", "passed, 2 cases"]);
    Box::pin(delivers(&bundle)).await?;
    Box::pin(crate::answers::converted::is_kept_like_the_answer(&bundle)).await?;
    says(&bundle.author("inspect", &[])?, 0, &["answers answers.wasm", "findings@0.6.0", "fetches outbox/*.txt"]);

    for (sample, code, told) in [
        ("answers/headed.txt", 0, "long answer"),
        ("answers/headed-short.txt", 0, "warning: check that the reader reads its input to the end"),
        ("answers/sum.txt", 4, "attempt to add with overflow (a number does not fit its type"),
    ] {
        bundle.write(&format!("tests/{sample}"), "K-1001\n1|NO|closed\n2|NO|closed\n")?;
        says(&bundle.test(&["--only", sample, "--bless"])?, code, &[told]);
        std::fs::remove_file(bundle.path().join("tests").join(sample))?;
    }

    bundle.write("tests/answers/crash.txt", "K-9|1|MAYBE|\nEND\n")?;
    bundle.write("tests/answers/guess.txt", "OK-1234567890123\n")?;
    bundle.write("tests/answers/result.txt", "K-9|1|OK|\nEND\n")?;
    bundle.write("tests/answers/lax.txt", "K-9|1|NO|\nEND\n")?;
    bundle.write("tests/answers/two.txt", "K-9|1|OK|\nEND\nK-9|2|NO|\nEND\n")?;
    let manifest = String::from_utf8(bundle.read("partner.toml")?)?;
    bundle.write("partner.toml", &manifest.replace("period_seconds", "unnamed_rows = 'accepted'\nperiod_seconds"))?;
    let failures = [
        "no first line",
        "would count as accepted",
        "which the whole file does not say",
        "\"K-9\" matches no delivery",
    ];
    says(&bundle.test(&["--fault", "plain", "--bless"])?, 4, &failures);
    let half_read = String::from_utf8(bundle.read("tests/answers/two.txt.findings")?)?;
    assert!(half_read.contains("the record at byte 14 needs a person"), "{half_read}");
    let unknown = String::from_utf8(bundle.read("tests/answers/crash.txt.findings")?)?;
    assert!(unknown.starts_with("unreadable: the result \"MAYBE\" at finding 1 has no known meaning"), "{unknown}");
    Ok(())
}

#[test]
fn each_sample_goes_to_its_reader_and_an_error_names_its_table() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    let first = "[[answers]]\nbuiltin = 'pain002'\nname = 'out/*'\nperiod_seconds = 60\n";
    let manifest = MANIFEST.replace("[answers]", &format!("{first}[[answers]]\naccepted_with_notice = ['see']"));
    bundle.write("partner.toml", &manifest)?;
    bundle.write("tests/answers/table", "id,result,why\n1,see,moved\n")?;
    bundle.write("tests/answers/cut", "<Document><CstmrPmtStsRpt>")?;
    says(&bundle.test(&["--bless"])?, 0, &[]);
    let found = |name| anyhow::Ok(String::from_utf8(bundle.read(&format!("tests/answers/{name}.findings"))?)?);
    assert_eq!(found("table")?, "row \"1\" is accepted with a notice (see): moved\n");
    assert!(found("cut")?.starts_with("unreadable: With pain002, "), "{}", found("cut")?);
    for (wrong, fault) in [
        ("accepted_with_notice = ['ok']", "line 12: the result code \"ok\" is under both"),
        ("accepted_with_notice = ['*']", "line 12: with \"*\" under `accepted_with_notice`"),
        ("silence = 'refused'", "line 12: `silence` can only be"),
        ("silense = 'accepted'", "line 12: unknown key `silense`; did you mean"),
    ] {
        bundle.write("partner.toml", &manifest.replace("accepted_with_notice = ['see']", wrong))?;
        says(&bundle.author("inspect", &[])?, 4, &[fault]);
    }
    Ok(())
}

#[test]
fn the_csv_reader_ignores_other_record_types() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("partner.toml", &format!("{MANIFEST}other_records = 'NOTE'"))?;
    bundle.write("tests/answers/typed", "type,id,result,why\nROW,1,ok,\nNOTE,1\nROW,2,no,\nNOTE,2,see,our,mail\n")?;
    bundle.write("tests/answers/typed.findings", "row \"1\" is accepted (ok)\nrow \"2\" is refused (no)\n")?;
    says(&bundle.test(&["--only", "answers/typed"])?, 0, &["passed, 1 case"]);
    Ok(())
}

#[test]
fn samples_are_unpacked_and_decoded_within_their_limit() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("partner.toml", &MANIFEST.replace("period_", "unpack = 'gzip'\nmost_mib = 1\nperiod_"))?;
    let (mut long, mut expected) = ("id,result,why\n".to_owned(), String::new());
    for id in 0..20_000 {
        writeln!(long, "{id},No,\"say \"\"{id}\"\"\"")?;
        writeln!(expected, "row \"{id}\" is refused (No): say \"{id}\"")?;
    }
    let folder = bundle.path().join("tests/answers");
    bundle.write("tests/answers/long", &long)?;
    bundle.write("tests/answers/bomb", &long.repeat(3))?;
    assert!(Command::new("gzip").args(["long", "bomb"]).current_dir(&folder).status()?.success());
    let wide: Vec<u8> = "\u{feff}id,result,why\nÄ,OK,€\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(folder.join("wide"), wide)?;
    bundle.write("tests/answers/bomb.gz.findings", "")?;
    bundle.write("tests/answers/long.gz.findings", &expected)?;
    bundle.write("tests/answers/wide.findings", "row \"Ä\" is accepted (OK): €\n")?;
    says(&bundle.test(&[])?, 4, &["answers/bomb.gz: findings", "more than 1 MiB", "FAIL 1 checks"]);
    says(&bundle.test(&["--only", "answers/bomb.gz", "--bless"])?, 0, &["was rewritten"]);
    let again = bundle.test(&["--only", "answers/bomb.gz", "--bless"])?;
    assert!(again.status.success() && !String::from_utf8_lossy(&again.stdout).contains("rewritten"));
    Ok(())
}

#[test]
fn json_xml_and_fixed_width_are_read_by_settings() -> anyhow::Result<()> {
    for (reader, options, sample, expected) in [
        (
            "json",
            "refused_records = 'bad'\nrow_fields = 'id'\nline_field = 'line'\nrefused_count = 'n'",
            r#"{"bad": [{"id": "\u00c4\/1"}, {"line": 7.0}], "n": 2}"#,
            "a count of 2 is refused\nrow \"Ä/1\" is refused (bad)\nline 7 is refused (bad)\n",
        ),
        (
            "xml",
            "refused_records = 'R/Errors/Error'\nrow_fields = '@id'\nfile_delivery_field = 'R/@file'",
            "<R file='K&#45;1'><Errors/></R>",
            "a count of 0 of \"K-1\" is refused\n",
        ),
        (
            "fixed-width",
            "notice_records = 'W'\ntrailer = 'END'\nrow_fields = '2'\nresult_field = '3-4'",
            "W1C1\nW2no\nEND\n",
            "row \"1\" is accepted with a notice (C1)\nrow \"2\" is refused (no)\n",
        ),
    ] {
        let bundle = with_a_built_in_reader()?;
        let (head, _) = MANIFEST.split_once("row_columns").context("the manifest has no columns")?;
        bundle.write(
            "partner.toml",
            &(head.replace("\nbuiltin = 'csv'", &format!("\nbuiltin = '{reader}'")) + options),
        )?;
        bundle.write("tests/answers/one", sample)?;
        bundle.write("tests/answers/one.findings", expected)?;
        says(&bundle.test(&[])?, 0, &["findings, cut off"]);
    }
    Ok(())
}

#[test]
fn a_sample_whose_key_comes_last_names_the_setting_that_it_needs() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("tests/answers/one", "result,why,id\nOK,,12345678901234567890\n")?;
    says(&bundle.test(&["--bless"])?, 4, &["set ends_with_line_break"]);
    bundle.write("partner.toml", &format!("{MANIFEST}ends_with_line_break = 'yes'"))?;
    says(&bundle.test(&[])?, 0, &[]);
    Ok(())
}

#[test]
fn watching_repeats_the_test_after_a_change() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("tests/answers/one", "id,result,why\n1,OK,\n")?;
    let mut command = bundle.authors("test", &["--watch"]);
    let (reader, writer) = std::io::pipe()?;
    let mut watching = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    drop(command);
    let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
    let mut run = || lines.by_ref().take_while(|line| !line.contains("waiting for a change")).collect::<String>();
    let first = run();
    let second = bundle.write("tests/answers/one.findings", "row \"1\" is accepted (OK)\n").map(|()| run());
    watching.kill().and_then(|()| watching.wait()).context("the watcher did not end")?;
    let second = second?;
    assert!(first.contains("FAILED") && second.contains("passed, 1 case"), "{first}\n{second}");
    Ok(())
}

#[test]
fn inspecting_shows_the_destinations_without_secrets_and_what_they_must_add() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("partner.toml", &MANIFEST.replace("options.name = 'in/{key}.csv'", ""))?;
    says(&bundle.author("inspect", &[])?, 0, &["would refuse it, unless", "the setting \"name\" is missing"]);
    let settings = "[destination.settings]\nname = 'in/{key}.csv'\nnull = 'hunter2'";
    let destinations = DESTINATIONS.replace("AS id'", "AS id, :day -- hunter2'") + settings;
    bundle.write("destinations.toml", &destinations)?;
    let (text, json) = (bundle.author("inspect", &[])?, bundle.author("inspect", &["--json"])?);
    says(
        &text,
        0,
        &["delivers to acme: /srv/acme", "queries.rows.url_env = \"ROWS\"", "settings.null =", "parameters day"],
    );
    let document: serde_json::Value = serde_json::from_slice(&json.stdout)?;
    assert_eq!(document.pointer("/bundle/destinations/0/keys/path"), Some(&"/srv/acme".into()), "{document}");
    assert!([text, json].iter().all(|output| !String::from_utf8_lossy(&output.stdout).contains("hunter2")));
    Ok(())
}

#[test]
fn what_cannot_work_is_refused_with_its_line_and_advice() -> anyhow::Result<()> {
    let bundle = with_a_built_in_reader()?;
    bundle.write("bank.asc", "no key")?;
    says(&bundle.author("inspect", &[])?, 0, &["answers builtin:csv"]);
    let with = |line: &str| MANIFEST.replace("period_", &format!("{line}\nperiod_"));
    for (manifest, words) in [
        (
            MANIFEST.replace("out/*", "in/{final.stem}.CSV"),
            "line 9: the answers' name in/{final.stem}.CSV also matches our final",
        ),
        (MANIFEST.replace("out/*", "*.part"), "also matches our temporary name"),
        (with("tie_by = ['name']").replace("out/*", "out/{key}"), "line 10: the answers' name contains"),
        (with("received = ['OK']"), "line 12: the result code \"ok\" is under both `received` and `accepted`"),
        (MANIFEST.replace("'ok'", "'*'"), "\"*\" under `accepted`"),
        (with("most_mib = 4097"), "1 to 4096"),
        (with("signed_by = 'bank.asc'"), "line 10: `signed_by`: there is no key"),
        (
            MANIFEST.replace("['ok']", "[]").replace("['no']", "[]").replace("result_column = 'result'", ""),
            "line 7: the reader knows none",
        ),
        (
            MANIFEST.replace("row_columns", "row_column"),
            "line 14: the reader has no setting \"row_column\"; did you mean",
        ),
        (format!("{MANIFEST}delimiter = ';;'"), "line 17: for the reader, the setting \"delimiter\""),
        (format!("options.delimiter = ';;'\n{MANIFEST}"), "line 1: the setting \"delimiter\""),
    ] {
        bundle.write("partner.toml", &manifest)?;
        says(&bundle.author("inspect", &[])?, 4, &[words]);
    }
    let second =
        "[destination.queries.more]\nsql = 'SELECT :tenant AS id'\nurl_env = 'ROWS'\nrow_key = ['id']\nsend = 'all'";
    for (line, destinations, words) in [
        ("tie_by = ['serial']", DESTINATIONS.to_owned(), "this destination has none"),
        ("tie_by = ['rows']", DESTINATIONS.replace("row_key = ['id']\nsend = 'all'", ""), "no query has a `row_key`"),
        ("query = 'other'", DESTINATIONS.to_owned(), "has no such query with a `row_key`"),
        ("", format!("{DESTINATIONS}{second}"), "`row_key` (more, rows)"),
    ] {
        bundle.write("partner.toml", &with(line))?;
        bundle.write("destinations.toml", &destinations)?;
        says(&bundle.author("inspect", &[])?, 4, &[words]);
    }
    Ok(())
}
