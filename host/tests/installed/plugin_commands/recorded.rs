//! `waybill plugin test --record`: a session with a real server is recorded, and then replayed without the server.

use serde_json::Value;
use waybill_tests::bundle_directory::{list, wrong};
use waybill_tests::{BundleDirectory, Reach, Sshd};

const MANIFEST: &str = "[names]\nfinal = 'contacts-{key}.csv'\n[contract]\npublishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\n";
const CASE: &str =
    "key = 'K-1'\n[settings]\nname = 'contacts-{key}.csv'\nquery = 'two'\n[rows]\ntwo = 'rows/two.jsonl'\n";
const RECORD: [&str; 5] = ["--record", "theirs", "--against", "Acme test", "--yes"];
const FILE: &str = "tests/sessions/theirs.jsonl";

/// A destination of this name at the server.
fn destinations(server: &Sshd) -> anyhow::Result<String> {
    let Reach { port, user, host_key, directory, secret } = Reach::openssh(server)?;
    Ok(format!(
        "[[destination]]\nid = '018f0000-0000-7000-8000-000000000001'\nname = 'Acme test'\n\
         tenant = '018f0000-0000-7000-8000-0000000000aa'\nhost = '127.0.0.1'\nport = {port}\nuser = '{user}'\n\
         directory = '{directory}'\nhost_keys = ['{host_key}']\n{secret}\n"
    ))
}

/// A bundle with a session that was recorded against OpenSSH. The server has been stopped since.
async fn recorded(settings: &str, destination: &str) -> anyhow::Result<BundleDirectory> {
    let case = CASE.replace("[settings]\n", &format!("[settings]\n{settings}\n"));
    let bundle = BundleDirectory::made(MANIFEST, &case, destination)?;
    let server = Sshd::start().await?;
    bundle.write("destinations.toml", &destinations(&server)?)?;
    let (code, report) = bundle.report(&RECORD)?;
    assert_eq!((code, wrong(&report)), (Some(0), vec![]), "{report}");
    std::fs::remove_file(bundle.path().join("destinations.toml"))?;
    Ok(bundle)
}

/// The one session of a report.
fn session(report: &Value) -> &Value {
    let sessions = list(report, "cases").first().map_or(&[][..], |case| list(case, "sessions"));
    sessions.first().unwrap_or(&Value::Null)
}

/// What a replay says is wrong.
fn replayed(bundle: &BundleDirectory) -> anyhow::Result<(Option<i32>, String)> {
    let (code, report) = bundle.report(&["--fault", "sessions"])?;
    Ok((code, wrong(&report).join("\n")))
}

fn said(output: std::process::Output) -> anyhow::Result<(Option<i32>, String)> {
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

#[tokio::test]
async fn plg_06_a_session_with_openssh_is_recorded_and_replayed_without_it() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    let server = Sshd::start().await?;
    bundle.write("theirs.toml", &destinations(&server)?)?;
    let record = [&RECORD[..], &["--destinations", "made/theirs.toml"]].concat();

    // Without `--yes`, the command says what it would write, and writes nothing.
    let (code, text) =
        said(bundle.test(record.iter().filter(|word| **word != "--yes").copied().collect::<Vec<_>>().as_slice())?)?;
    assert_eq!(code, Some(4), "{text}");
    for told in ["NotConfirmed", "--yes", "contacts-K-1.csv", "@127.0.0.1:"] {
        assert!(text.contains(told), "{told:?} is not in {text}");
    }
    assert_eq!(std::fs::read_dir(server.files())?.count(), 0);
    assert!(!bundle.path().join(FILE).exists());

    let (code, text) = said(bundle.test(&record)?)?;
    assert_eq!(code, Some(0), "{text}");
    for told in ["will stay", FILE, "left on the server: contacts-K-1.csv\n"] {
        assert!(text.contains(told), "{told:?} is not in {text}");
    }
    assert_eq!(server.fetch("contacts-K-1.csv").await?, b"n\r\n1\r\n2\r\n");
    assert_eq!(std::fs::read_dir(server.files())?.count(), 1, "scratch and temporary files are gone");

    // The recording contains no address, user, key or row, so it can be shared.
    let kept = String::from_utf8(bundle.read(FILE)?)?;
    let key = std::fs::read_to_string(server.client_key())?;
    let hidden = ["127.0.0.1", server.user(), "Acme", &server.port().to_string(), "1\\r\\n2"];
    for secret in hidden.into_iter().chain(key.lines().filter(|line| line.len() > 20)) {
        assert!(!kept.contains(secret), "{secret} is in {kept}");
    }
    for told in
        ["SSH-2.0-OpenSSH", "hardlink@openssh.com", "Completed(checksum)", "{scratch-1}", "{attempt}", "\"built\""]
    {
        assert!(kept.contains(told), "{told:?} is not in {kept}");
    }

    // Recording again must not overwrite the file that is on the server.
    let (code, text) = said(bundle.test(&record)?)?;
    assert_eq!((code, text.contains("a file with that name")), (Some(4), true), "{text}");
    assert_eq!(server.times_created("contacts-K-1.csv")?, 1);

    drop(server);
    std::fs::remove_file(bundle.path().join("theirs.toml"))?;
    let junit = bundle.path().with_file_name("junit.xml");
    let (code, report) = bundle.report(&["--fault", "plain,sessions", "--junit", "junit.xml"])?;
    assert_eq!((code, wrong(&report)), (Some(0), vec![]), "{report}");
    let one = session(&report);
    assert_eq!((&one["session"], &one["concluded"]), (&"theirs".into(), &"Completed(checksum)".into()), "{one}");
    assert_eq!(one["requests"].as_u64(), Some(kept.lines().count() as u64 - 1));
    assert!(std::fs::read_to_string(junit)?.contains("name=\"session theirs\""));
    let (_, text) = said(bundle.test(&["--fault", "plain"])?)?;
    assert!(!text.contains("session theirs"), "a quick look has only what it names: {text}");
    Ok(())
}

#[tokio::test]
async fn plg_06_a_plugin_that_asks_for_something_else_fails_the_replay() -> anyhow::Result<()> {
    let bundle =
        recorded("behaviour = 'script'\nscript = 'send,publish,stat:{final}'", "misbehaving-destination").await?;
    let kept = String::from_utf8(bundle.read(FILE)?)?;
    // The number of the request after the publish and after the check that confirms it.
    let number =
        kept.lines().position(|line| line.contains("\"hardlink\":{\"from\":\".") && line.contains("contacts-K-1.csv"));
    let case = String::from_utf8(bundle.read("tests/one.toml")?)?;
    for (script, told) in [
        ("send,publish,list:.", "it was a check of \"contacts-K-1.csv\", now it is a listing of \".\""),
        ("send,stat:{final},publish", "now it is a check of \"contacts-K-1.csv\""),
        ("send,publish", "differs from the recorded one"),
    ] {
        bundle.write("tests/one.toml", &case.replace("send,publish,stat:{final}", script))?;
        let (code, wrong) = replayed(&bundle)?;
        assert_eq!(code, Some(4), "{script}: {wrong}");
        assert!(wrong.contains(told) && wrong.contains("record the session again"), "{script}: {wrong}");
    }
    bundle.write("tests/one.toml", &case.replace("send,publish,stat:{final}", "send,stat:{final},publish"))?;
    let (_, wrong) = replayed(&bundle)?;
    assert!(number.is_some_and(|number| wrong.contains(&format!("request {number} differs"))), "{number:?}: {wrong}");

    // Different file content does not make a different session. Golden files test the content.
    bundle.write("tests/one.toml", &case)?;
    bundle.write("tests/rows/two.jsonl", "[{\"name\":\"n\",\"of\":\"integer\"}]\n[1]\n[2]\n[3]\n")?;
    assert_eq!(replayed(&bundle)?, (Some(0), String::new()));

    // If the recording is cut short, the remaining request is reported as an extra one.
    let shorter: Vec<&str> = kept.lines().collect();
    let shorter = shorter.split_last().map_or_default(|(_, before)| before.join("\n"));
    bundle.write(FILE, &shorter)?;
    let (code, wrong) = replayed(&bundle)?;
    assert_eq!((code, wrong.contains("not in the recording")), (Some(4), true), "{wrong}");
    bundle.write(FILE, &format!("{kept}{{\"request\":\"free_bytes\",\"answer\":{{\"free_bytes\":1}}}}\n"))?;
    let (code, wrong) = replayed(&bundle)?;
    assert_eq!((code, wrong.contains("was not made: asking for the free space")), (Some(4), true), "{wrong}");
    Ok(())
}

#[tokio::test]
async fn plg_06_a_recorded_session_with_a_different_outcome_or_a_broken_file_is_reported() -> anyhow::Result<()> {
    let bundle = recorded("", "sftp-destination").await?;
    let kept = String::from_utf8(bundle.read(FILE)?)?;
    bundle.write(FILE, &kept.replacen("Completed(checksum)", "Completed(listing)", 1))?;
    let (code, wrong) = replayed(&bundle)?;
    assert_eq!(
        (
            code,
            wrong.contains(
                "the host now concluded Completed(checksum) immediately instead of the recorded Completed(listing)"
            )
        ),
        (Some(4), true),
        "{wrong}"
    );

    for (text, told) in [
        (kept.replacen("\"stat\"", "\"stare\"", 1), "tests/sessions/theirs.jsonl line "),
        (
            kept.replacen("\"case\":\"one\"", "\"case\":\"two\"", 1),
            "line 1: it was recorded for the case \"two\", which no longer exists",
        ),
    ] {
        bundle.write(FILE, &text)?;
        let (code, text) = said(bundle.test(&[])?)?;
        assert_eq!((code, text.contains(told)), (Some(1), true), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn plg_06_what_cannot_be_recorded_says_why_and_keeps_nothing() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    let mut server = Sshd::start().await?;
    let (code, text) = said(bundle.test(&RECORD)?)?;
    assert_eq!((code, text.contains("destinations.toml cannot be read")), (Some(4), true), "{text}");
    bundle.write("destinations.toml", &destinations(&server)?)?;
    for (arguments, told) in [
        (["--record", "a/b", "--against", "Acme test", "--yes"], "\"a/b\" is not a valid session name"),
        (["--record", "theirs", "--against", "Acme", "--yes"], "has no destination \"Acme\"; it has: Acme test"),
    ] {
        let (code, text) = said(bundle.test(&arguments)?)?;
        assert_eq!((code, text.contains(told)), (Some(1), true), "{text}");
    }
    // No recording is kept if the plugin does not deliver.
    bundle.write("tests/one.toml", &CASE.replace("[settings]\n", "[settings]\ndone_file = '../x'\n"))?;
    let (code, report) = bundle.report(&RECORD)?;
    assert_eq!(code, Some(4), "{report}");
    assert!(wrong(&report).join("\n").contains("is not declared in the manifest"), "{report}");
    assert!(!bundle.path().join(FILE).exists());

    bundle.write("tests/two.toml", CASE)?;
    let (code, text) = said(bundle.test(&RECORD)?)?;
    assert_eq!((code, text.contains("--only: one, two")), (Some(1), true), "{text}");
    server.stop().await?;
    let (code, text) = said(bundle.test(&[&RECORD[..], &["--only", "two"]].concat())?)?;
    assert_eq!((code, text.contains("cannot be reached")), (Some(1), true), "{text}");
    Ok(())
}
