//! The output of `waybill plugin test`: for people, for build servers, as the guide describes it, and the cache for the next run.

use std::os::unix::fs::PermissionsExt as _;

use waybill_tests::{BundleDirectory, repository};

const MANIFEST: &str = "[names]\nfinal = 'contacts-{key}.csv'\n[contract]\npublishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\n";
const CASE: &str = "key = 'K-1'\ngolden = 'golden/two.csv'\n[settings]\nname = 'contacts-{key}.csv'\nquery = 'two'\n[rows]\ntwo = 'rows/two.jsonl'\n";

/// The exit code, the standard output, and all output together.
fn said(bundle: &BundleDirectory, arguments: &[&str]) -> anyhow::Result<(Option<i32>, String, String)> {
    let output = bundle.test(arguments)?;
    let answer = String::from_utf8(output.stdout)?;
    let all = format!("{answer}{}", String::from_utf8(output.stderr)?);
    Ok((output.status.code(), answer, all))
}

/// A build server would otherwise take an old `JUnit` file for the report of this run.
#[test]
fn plg_06_what_cannot_be_tested_is_a_failed_test_for_build_servers() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    let junit = bundle.path().with_file_name("junit.xml");
    let untested = |code: i32, why: &str| -> anyhow::Result<()> {
        std::fs::write(&junit, "<testsuites failures=\"0\"/>")?;
        let (ended, _, all) = said(&bundle, &["--junit", "junit.xml"])?;
        assert_eq!(ended, Some(code), "{all}");
        let xml = std::fs::read_to_string(&junit)?;
        for part in ["failures=\"1\"", "name=\"can be tested\"", why] {
            assert!(xml.contains(part), "{part:?} is not in:\n{xml}");
        }
        Ok(())
    };
    bundle.write("tests/one.toml", "key = 'K'\nfinalname = 'x'\n")?;
    untested(1, "tests/one.toml line 2: unknown key `")?;
    bundle.write("tests/one.toml", CASE)?;
    bundle.write("partner.toml", "partner = 'made'\nrevisoin = 1\n")?;
    untested(4, "partner.toml line 2")?;
    std::fs::remove_dir_all(bundle.path())?;
    untested(3, "is not a directory")
}

#[test]
fn plg_06_an_unwritable_junit_file_is_reported_before_the_tests_and_a_failed_write_keeps_the_report()
-> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    let (code, answer, all) = said(&bundle, &["--bless", "--fault", "plain", "--junit", "none/junit.xml"])?;
    assert_eq!((code, answer.as_str()), (Some(1), ""), "{all}");
    assert!(all.contains("none/junit.xml"), "{all}");
    assert!(!bundle.path().join("tests/golden/two.csv").exists(), "nothing was tested");

    let (code, answer, all) = said(&bundle, &["--bless", "--fault", "plain", "--junit", "/dev/full"])?;
    assert_eq!(code, Some(1), "{all}");
    assert!(answer.contains("made, revision 1: passed, 1 case"), "{all}");
    assert!(all.contains("/dev/full"), "{all}");
    Ok(())
}

#[test]
fn plg_06_the_guide_explains_the_terms_that_the_report_uses() -> anyhow::Result<()> {
    let guide = std::fs::read_to_string(repository().join("docs/reference/bundle-tests.md"))?;
    let bundle = BundleDirectory::made(
        &format!("{MANIFEST}keeps_seconds = 60\n"),
        &format!("{CASE}[server]\ncollects = true\n"),
        "sftp-destination",
    )?;
    let faults = "stop-requested,refuses-what-it-did,cut-after-rename,auxiliary-taken,refused-put-create";
    let (code, answer, all) = said(&bundle, &["--bless", "--whole", "--fault", faults])?;
    assert_eq!(code, Some(4), "{all}");
    for word in ["ok", "FAIL", "true", "open", "FALSE", "Still unknown", "Did not occur", "Not tested"] {
        assert!(answer.contains(word), "{word:?} is not in:\n{answer}");
        assert!(guide.contains(&format!("`{word}`")) || guide.contains(&format!("\"{word}\"")), "{word:?}");
    }
    let help = String::from_utf8(bundle.test(&["--help"])?.stdout)?;
    for word in ["key", "attempt", "final", "final.stem", "final.extension", "final.name", "final.name.stem", "sha256"]
    {
        for text in [&help, &guide] {
            assert!(text.contains(&format!("{{{word}}}")), "{word:?} is not in:\n{text}");
        }
    }
    Ok(())
}

/// No option and no variable names a cache, as on an author's machine.
#[test]
fn plg_06_compiled_components_are_kept_in_the_users_cache_directory() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    for arguments in [&["test", "made", "--bless", "--fault", "plain"][..], &["inspect", "made"]] {
        let home = tempfile::tempdir()?;
        let output = bundle.bare().args(arguments).env("HOME", home.path()).output()?;
        let all = String::from_utf8([output.stdout, output.stderr].concat())?;
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {all}");
        let kept = home.path().join(".cache/waybill/compiled");
        let artefacts =
            std::fs::read_dir(&kept)?.filter(|file| file.as_ref().is_ok_and(|file| file.file_name() != "lock"));
        assert_eq!(artefacts.count(), 2, "{arguments:?}");
        assert_eq!(std::fs::metadata(&kept)?.permissions().mode() & 0o777, 0o700, "{arguments:?}");
    }
    // The command also works for a user who cannot write there.
    let without = bundle.bare().args(["inspect", "made"]).env("HOME", "/dev/null").output()?;
    assert_eq!(without.status.code(), Some(0), "{}", String::from_utf8_lossy(&without.stderr));
    Ok(())
}

/// A build server's log cannot show a progress bar.
#[test]
fn plg_06_without_a_terminal_a_line_says_which_step_is_running() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    for (arguments, told) in [(&["--fault", "plain"][..], true), (&["--fault", "plain", "--json"], false)] {
        let said = String::from_utf8(bundle.test(arguments)?.stderr)?;
        let lines = ["reading and compiling the bundle; ", "one in 1 simulated run"];
        assert!(lines.iter().all(|line| said.contains(line) == told), "{arguments:?}: {said}");
    }
    Ok(())
}

/// A new author first sees one screen, which says what passed, which outcomes stay unknown, and what would settle them.
#[test]
fn plg_06_the_report_of_a_bundle_that_passes_fits_on_one_screen() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, &CASE.replace("golden = 'golden/two.csv'\n", ""), "sftp-destination")?;
    let output = bundle.test(&[])?;
    let (answer, told) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    assert_eq!(output.status.code(), Some(0), "{answer}");
    assert!(answer.lines().count() <= 24 && answer.lines().all(|line| line.chars().count() <= 80), "{answer}");
    for part in ["Completed      there is evidence", "Still unknown", "[keeps_seconds]", "made, revision 1: passed"] {
        assert!(answer.contains(part), "{part:?} is not in:\n{answer}");
    }
    assert!(told.contains("one: 20 of ") && told.contains("one: 60 of "), "{told}");
    Ok(())
}

#[test]
fn plg_06_one_wrong_setting_is_reported_once() -> anyhow::Result<()> {
    let case =
        CASE.replace("golden = 'golden/two.csv'\n", "").replace("[settings]\n", "[settings]\ndone_file = '{finall}'\n");
    let manifest = format!("{MANIFEST}[[contract.auxiliary]]\nname = '{{final}}.done'\n");
    let bundle = BundleDirectory::made(&manifest, &case, "sftp-destination")?;
    bundle.write("tests/two.toml", &case)?;
    let (code, answer, _) = said(&bundle, &["--fault", "plain"])?;
    assert_eq!(code, Some(4), "{answer}");
    assert_eq!(answer.matches("no placeholder {finall}").count(), 1, "{answer}");
    assert!(answer.contains("FAIL  one: plain; two: plain\n") && !answer.contains("was not delivered"), "{answer}");
    Ok(())
}
