//! `waybill plugin new` and `build`: in each language, a new bundle builds, passes its tests and delivers without any edit,
//! and a command that fails changes nothing.

use std::process::Output;

use anyhow::Context as _;
use serde_json::Value;
use waybill_tests::bundle_directory::{Tool, fault, list, wrong};
use waybill_tests::{BundleDirectory, CommandOutput, repository};

use super::npm_packages::{add_probe, check_probe};
use super::onboarded::delivers;
use super::{library, python_library};

fn answer(output: &Output) -> anyhow::Result<Value> {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    serde_json::from_slice(&output.stdout).map_err(|error| anyhow::anyhow!("no answer ({error}): {said}"))
}

/// Creates a bundle with these parts, builds it, tests it, and drops it into the partners directory of a running host.
///
/// Building and compiling a part in JavaScript or Python takes most of a minute, so only their builders go this way.
async fn begin(language: &str, parts: &[&str]) -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    let both: &[&str] = if parts.len() > 1 { &["--part", "both"] } else { &[] };
    let made = bundle.author("new", &[&["--language", language, "--json"], both].concat())?;
    let document = answer(&made)?;
    assert_eq!((made.status.code(), document.get("outcome")), (Some(0), Some(&"Created".into())), "{document}");
    assert!(list(&document, "files").len() <= 10 + 4 * parts.len(), "{document}");

    if language == "rust" {
        // As in a fresh checkout, and after an upgrade of the program.
        std::fs::remove_dir_all(bundle.path().join(".waybill/waybill-guest/wit"))?;
        bundle.write(".waybill/waybill-guest/src/lib.rs", "// Of an earlier release.")?;
    }
    if language == "typescript" {
        add_probe(&bundle)?;
    }
    if language == "python" {
        python_library::add(&bundle)?;
    }
    let has_probes = matches!(language, "typescript" | "python");
    if has_probes {
        library::add(&bundle, language)?;
    }
    let mut pinned = String::from_utf8(bundle.read("partner.toml")?)?;
    let built = bundle.author("build", &["--json"])?;
    let document = answer(&built)?;
    assert_eq!((built.status.code(), document.get("outcome")), (Some(0), Some(&"Built".into())), "{document}");
    for digest in list(&document, "parts").iter().filter_map(|part| part.get("sha256")?.as_str()) {
        pinned = pinned.replacen(&format!("\"{}\"", "0".repeat(64)), &format!("'{digest}'"), 1);
        assert!(pinned.contains(digest), "{pinned}");
    }
    assert_eq!(String::from_utf8(bundle.read("partner.toml")?)?, pinned, "the pin is not of what was built");
    let files = document.get("parts").and_then(Value::as_array).into_iter().flatten();
    let files: Vec<_> = files.filter_map(|part| part.get("file")?.as_str()?.strip_suffix(".wasm")).collect();
    assert_eq!(files, parts);
    assert!(bundle.unfinished()?.is_empty(), "nothing is left beside the components");
    let components =
        || parts.iter().map(|part| bundle.read(&format!("{part}.wasm"))).collect::<anyhow::Result<Vec<_>>>();
    let first = components()?;
    let again = answer(&bundle.author("build", &["--json", "--locked"])?)?;
    let unchanged = |part| again.pointer(&format!("/parts/{part}/unchanged")) == Some(&(language != "rust").into());
    assert!((0..parts.len()).all(unchanged), "{again}");
    assert!(first == components()?, "a host compiles it anew");
    if language == "rust" {
        keeps_a_locked_pin(&bundle, &pinned, document["parts"][0]["sha256"].as_str().unwrap())?;
    }

    let tested = bundle.author("test", &["--json"])?;
    let report = answer(&tested)?;
    assert_eq!((wrong(&report), tested.status.code()), (Vec::new(), Some(0)), "{language}");
    assert_eq!(report.get("passed"), Some(&true.into()));
    let inspected = answer(&bundle.author("inspect", &["--json"])?)?;
    assert_eq!((inspected.get("outcome"), list(&inspected, "warnings")), (Some(&"Sound".into()), &[][..]));
    reads_columns_by_name(&bundle)?;
    passes_its_workflow(&bundle, language)?;
    if has_probes {
        library::check(&bundle, language)?;
    }
    can_be_handed_over_again(&bundle)?;
    Box::pin(delivers(&bundle)).await?;
    if language == "python" {
        python_library::check(&bundle, &String::from_utf8_lossy(&built.stderr))?;
    }
    if language == "typescript" { check_probe(&bundle) } else { Ok(()) }
}

/// Pins another builder than the sources make, and builds with `--locked` and then without.
fn keeps_a_locked_pin(bundle: &BundleDirectory, manifest: &str, digest: &str) -> anyhow::Result<()> {
    let earlier = manifest.replace(digest, &"a".repeat(64));
    bundle.write("partner.toml", &earlier)?;
    bundle.write("builder.wasm", "earlier")?;
    let refused = bundle.author("build", &["--locked", "--json"])?;
    assert_eq!(
        (refused.status.code(), list(&answer(&refused)?, "changed_pins")),
        (Some(4), &[Value::from("builder.wasm")][..])
    );
    assert!(bundle.read("builder.wasm")? == b"earlier" && bundle.read("partner.toml")? == earlier.as_bytes());
    assert!(bundle.unfinished()?.is_empty());
    assert!(String::from_utf8(bundle.author("build", &[])?.stderr)?.contains("has not changed `revision`"));
    assert_eq!(bundle.read("partner.toml")?, manifest.as_bytes());
    Ok(())
}

fn reads_columns_by_name(bundle: &BundleDirectory) -> anyhow::Result<()> {
    const ROWS: &str = "tests/rows/contacts.jsonl";
    let (rows, mut swapped) = (String::from_utf8(bundle.read(ROWS)?)?, String::new());
    for line in rows.lines() {
        let mut values: Vec<Value> = serde_json::from_str(line)?;
        values.swap(1, 2);
        swapped += &format!("{}\n", Value::from(values));
    }
    bundle.write(ROWS, &swapped)?;
    assert_eq!(wrong(&answer(&bundle.author("test", &["--json", "--fault", "plain"])?)?), [""; 0]);
    bundle.write(ROWS, &rows)
}

/// Runs the workflow's commands of Waybill. Only a build in Rust is reproducible, and can be `--locked`.
fn passes_its_workflow(bundle: &BundleDirectory, language: &str) -> anyhow::Result<()> {
    let workflow = String::from_utf8(bundle.read(".github/workflows/bundle.yml")?)?;
    assert_eq!(workflow.contains("node-version: 26"), language.ends_with("script"));
    let mut commands = Vec::new();
    for line in workflow.lines().filter_map(|line| line.trim().strip_prefix("- run: waybill plugin ")) {
        let words: Vec<_> = line.split(' ').collect();
        let [command, ".", arguments @ ..] = &words[..] else { anyhow::bail!("it is not about the bundle: {line}") };
        let done = bundle.author(command, arguments)?;
        assert!(done.status.success(), "{line}: {done:?}");
        commands.push(line);
    }
    assert_eq!(commands, [if language == "rust" { "build . --locked" } else { "build ." }, "test .", "inspect ."]);
    Ok(())
}

/// Runs the last commands of the bundle's README, which must never drop a destination.
fn can_be_handed_over_again(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let (readme, partners) = (String::from_utf8(bundle.read("README.md")?)?, tempfile::tempdir()?);
    let commands = readme.rsplit("```sh").next().unwrap_or_default().replace("```", "");
    let script = commands.replace("PARTNERS", &partners.path().to_string_lossy());
    let hand_over = || std::process::Command::new("sh").args(["-c", &script]).current_dir(bundle.path()).output();
    std::fs::create_dir(bundle.path().join("destinations"))?;
    bundle.write("destinations/birch.toml", "")?;
    for _ in 0..4 {
        assert!(hand_over()?.status.success());
    }
    std::fs::remove_dir_all(bundle.path().join("destinations"))?;
    assert!(String::from_utf8(hand_over()?.stdout)?.contains("birch.toml would be lost"));
    let is_there = |name| partners.path().join("acme").join(name).exists();
    assert_eq!(["builder.wasm", "destinations/birch.toml", "target"].map(is_there), [true, true, false]);
    Ok(())
}

#[tokio::test]
async fn plg_07_plg_01_a_new_bundle_in_rust_builds_passes_and_delivers() -> anyhow::Result<()> {
    begin("rust", &["builder", "destination"]).await
}

#[tokio::test]
#[ignore = "make test-all"]
async fn plg_07_plg_01_a_new_bundle_in_typescript_builds_with_packages_passes_and_delivers() -> anyhow::Result<()> {
    begin("typescript", &["builder"]).await
}

#[tokio::test]
#[ignore = "make test-all"]
async fn plg_07_plg_01_a_new_bundle_in_python_builds_passes_and_delivers() -> anyhow::Result<()> {
    begin("python", &["builder"]).await
}

#[test]
fn a_new_bundle_never_overwrites_existing_files() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    std::fs::create_dir(bundle.path())?;
    bundle.write("mine.txt", "mine")?;
    let refused = bundle.author("new", &["--language", "rust", "--json"])?;
    let document = answer(&refused)?;
    assert_eq!((refused.status.code(), &document["outcome"]), (Some(4), &"Refused".into()));
    assert!(document["why"].as_str().is_some_and(|why| why.contains("not empty")), "{document}");
    assert_eq!(std::fs::read_dir(bundle.path())?.count(), 1);

    let refused = bundle.author("new", &["--language", "rust", "--partner", "Ac me"])?;
    assert_eq!(refused.status.code(), Some(4));
    assert!(String::from_utf8_lossy(&refused.stdout).contains("lower-case letters"));
    Ok(())
}

#[test]
fn a_bundle_in_the_working_directory_has_its_name() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    std::fs::create_dir(bundle.path())?;
    let made = bundle.bare().current_dir(bundle.path()).args(["new", ".", "--language", "rust"]).output()?;
    let said = String::from_utf8_lossy(&made.stdout).into_owned();
    assert_eq!(made.status.code(), Some(0), "{said}");
    assert!(String::from_utf8(bundle.read("partner.toml")?)?.contains("partner = \"acme\""), "{said}");

    let absolute = bundle.path().with_file_name("other");
    let made = bundle.bare().arg("new").arg(&absolute).args(["--language", "rust"]).output()?;
    assert_eq!(made.status.code(), Some(0), "{}", String::from_utf8_lossy(&made.stdout));
    assert!(std::fs::read_to_string(absolute.join("partner.toml"))?.contains("partner = \"other\""));
    Ok(())
}

/// Creates a bundle whose only plugin of its own is this part, and requires that it builds and passes without any edit.
fn passes(language: &str, part: &str) -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    let made = bundle.author("new", &["--language", language, "--part", part, "--partner", "acme-2"])?;
    let (part, faults) = match part {
        "api" => ("destination", "plain,garbled-stage,refused-stage,refused-commit,cut-after-commit"),
        other => (other, "plain,refused-put-create,cut-after-link"),
    };
    let text = String::from_utf8_lossy(&made.stdout).into_owned();
    assert!(made.status.success() && text.contains(&format!(" is acme/{part}/")), "{text}");
    assert!(!bundle.path().join("builder").exists());
    assert!(String::from_utf8(bundle.read("partner.toml")?)?.contains("partner = \"acme-2\""));
    if language == "rust" {
        // A copy of the library among the author's own files is used as it is.
        std::fs::rename(bundle.path().join(".waybill/waybill-guest"), bundle.path().join("waybill-guest"))?;
        let manifest = format!("{part}/Cargo.toml");
        bundle.write(&manifest, &String::from_utf8(bundle.read(&manifest)?)?.replace(".waybill/", ""))?;
    }
    let built = answer(&bundle.author("build", &["--json"])?)?;
    assert_eq!(built.get("outcome"), Some(&"Built".into()), "{language} {part}: {built}");
    assert!(!bundle.path().join(".waybill/waybill-guest").exists());
    let (code, report) = bundle.report(&["--fault", faults])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()), "{language} {part}: {report}");
    Ok(())
}

#[test]
#[ignore = "make test-all"]
fn plg_07_a_new_destination_plugin_passes_with_a_built_in_builder() -> anyhow::Result<()> {
    passes("rust", "destination")?;
    passes("rust", "api")
}

#[test]
#[ignore = "each takes a minute to build and compile; `make examples` runs it"]
fn new_destination_api_and_reader_plugins_pass_in_the_interpreted_languages() -> anyhow::Result<()> {
    for language in ["javascript", "typescript", "python"] {
        passes(language, "destination")?;
        passes(language, "api")?;
        passes(language, "answers")?;
    }
    Ok(())
}

#[test]
#[ignore = "it takes a minute to build and compile; `make examples` runs it"]
fn the_guides_steps_for_a_signing_plugin_give_a_bundle_that_passes() -> anyhow::Result<()> {
    let guide = std::fs::read_to_string(repository().join("docs/guides/partners/https.md"))?;
    let (_, section) = guide.split_once("## Signed requests").context("no such section")?;
    let block = |language: &str| section.split(&format!("```{language}\n")).nth(1)?.split("```").next();
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "javascript", "--part", "api"])?;
    let read = |file: &str| anyhow::Ok(String::from_utf8(bundle.read(file)?)?);
    bundle.write("destination/destination.js", block("js").context("no plugin")?)?;
    let manifest = read("partner.toml")?.replace("[destination]\n", "[destination]\nbuiltin = \"https\"\n");
    let (kept, _) = manifest.split_once("[api.stage.create]").context("no first route")?;
    bundle.write("partner.toml", &format!("{kept}{}", block("toml").context("no routes")?))?;
    let mut case: toml::Table = read("tests/contacts.toml")?.parse()?;
    case.remove("replies").context("no replies")?;
    bundle.write("tests/contacts.toml", &toml::to_string(&case)?)?;
    CommandOutput::from(bundle.author("build", &[])?).says(0, &[]);
    CommandOutput::from(bundle.author("test", &["--bless"])?).says(0, &[]);
    let requests = read("tests/golden/contacts.requests")?;
    assert!(requests.to_lowercase().contains("x-signature: "), "{requests}");
    Ok(())
}

#[tokio::test]
#[ignore = "it takes a minute to build and compile; `make examples` runs it"]
async fn a_new_builder_in_plain_javascript_passes_and_delivers() -> anyhow::Result<()> {
    begin("javascript", &["builder"]).await
}

#[test]
fn plg_07_half_a_bundle_passes_and_says_what_is_missing() -> anyhow::Result<()> {
    for (part, case) in [
        ("builder", "settings.query = 'two'\nrows.two = 'rows/two.jsonl'"),
        ("destination", "settings.name = '{key}.csv'\nfile = 'rows/two.jsonl'"),
    ] {
        let manifest = format!("part = '{part}'\nnames.final = '{{key}}.csv'");
        let bundle = BundleDirectory::made(&manifest, &format!("key = 'K-1'\n{case}"), "sftp-destination")?;
        let other = if part == "builder" { "destination.wasm" } else { "builder.wasm" };
        std::fs::remove_file(bundle.path().join(other))?;
        let (code, report) = bundle.report(&["--fault", "plain"])?;
        assert_eq!((code, wrong(&report)), (Some(0), Vec::new()), "{part}: {report}");
        let delivered = fault(&report, "plain").get("concluded").and_then(Value::as_str);
        assert_eq!(delivered.is_some(), part == "destination", "{part}: {report}");
        let inspected = bundle.author("inspect", &[])?;
        let text = String::from_utf8_lossy(&inspected.stdout).into_owned();
        assert_eq!(inspected.status.code(), Some(4), "{text}");
        assert!(text.contains(&format!("it has only a {part}")) && text.contains("remove that line"), "{text}");
    }
    Ok(())
}

#[test]
fn a_part_that_does_not_build_is_shown_and_leaves_the_old_components() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "javascript", "--part", "both"])?;
    bundle.write("builder.wasm", "of yesterday")?;
    bundle.write("builder/builder.js", "export function build(job, output) { return {{ }")?;
    let failed = bundle.author("build", &["--json"])?;
    let document = answer(&failed)?;
    assert_eq!((failed.status.code(), &document["part"]), (Some(4), &"builder".into()), "{document}");
    assert_eq!(document["why"], "builder/builder.js does not build");
    assert!(document["said"].as_str().is_some_and(|said| said.contains("Unexpected token")), "{document}");
    let reason = document["reason"].as_str().unwrap_or_default();
    assert!(
        reason.contains("builder.js:1") && reason.contains("SyntaxError") && !reason.contains("    at "),
        "{reason}"
    );
    assert_eq!(bundle.read("builder.wasm")?, b"of yesterday");
    assert_eq!(document["of_an_earlier_build"], serde_json::json!(["builder.wasm"]));
    let tested = bundle.author("test", &[])?;
    let warned = String::from_utf8_lossy(&tested.stderr).into_owned();
    assert!(warned.contains("no destination.wasm: run `waybill plugin build acme`"), "{warned}");
    assert!(bundle.unfinished()?.is_empty());
    Ok(())
}

#[test]
#[ignore = "make test-all"]
fn a_failed_python_build_shows_the_reason_and_the_full_output_on_request() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "python", "--part", "builder"])?;
    bundle.write("builder/builder.py", "import json\nimport no_such_package\n")?;
    // With this variable, the compiler adds its own stack to the reason.
    let build = |options| bundle.authors("build", options).env("RUST_BACKTRACE", "1").output();
    let failed = build(&[])?;
    let said = String::from_utf8_lossy(&failed.stdout).into_owned();
    assert_eq!(failed.status.code(), Some(4), "{said}");
    for told in ["\"builder.py\", line 2", "No module named 'no_such_package'", "standard library", "--whole"] {
        assert!(said.contains(told), "{told}: {said}");
    }
    assert!(!said.contains("anyhow") && said.lines().count() < 10, "{said}");
    let whole = build(&["--whole"])?;
    assert!(String::from_utf8_lossy(&whole.stdout).contains("Stack backtrace"));
    Ok(())
}

/// If a bundle has sources, a missing component is reported as one to build, and a component that is older than the sources
/// gets a warning.
#[test]
fn a_component_that_is_older_than_its_sources_gets_a_warning() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "python"])?;
    let missing = bundle.author("test", &[])?;
    let said = String::from_utf8_lossy(&missing.stdout).into_owned();
    assert!(missing.status.code() == Some(4) && said.contains("run `waybill plugin build DIR`"), "{said}");
    // A prebuilt component from the tests' set-up takes the place of a build.
    bundle.component("builder", "csv-builder")?;
    let manifest = String::from_utf8(bundle.read("partner.toml")?)?.replace("sha256 =", "# sha256 =");
    bundle.write("partner.toml", &manifest.replace("sender = \"our-account\"", "query = 'contacts'"))?;
    assert!(bundle.author("test", &["--fault", "plain", "--bless"])?.status.success());
    for (old, warns) in [(false, false), (true, true)] {
        if old {
            let component = std::fs::File::options().write(true).open(bundle.path().join("builder.wasm"))?;
            component.set_modified(std::time::SystemTime::UNIX_EPOCH)?;
        }
        for command in [&["test", "--fault", "plain"][..], &["inspect"][..]] {
            let (command, arguments) = command.split_first().unwrap_or((&"", &[]));
            let told = bundle.author(command, arguments)?;
            let said = String::from_utf8_lossy(&told.stderr).into_owned();
            let newer = said.contains("builder/ is newer than builder.wasm");
            assert_eq!((told.status.code(), newer), (Some(0), warns), "{command}: {said}");
        }
    }
    let manifest = String::from_utf8(bundle.read("partner.toml")?)?;
    bundle.write("partner.toml", &manifest.replace("[options]\n", "[options]\ndelimeter = \";\"\n"))?;
    let misspelt = bundle.author("inspect", &[])?;
    assert_eq!(misspelt.status.code(), Some(4));
    assert!(String::from_utf8(misspelt.stdout)?.contains("did you mean `delimiter`?"));
    Ok(())
}

#[test]
fn a_component_is_inspected_without_a_bundle() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    std::fs::create_dir(bundle.path())?;
    let inspect = |more: &[&str]| bundle.bare().args(["inspect", "acme/any.wasm"]).args(more).output();
    assert_eq!(inspect(&[])?.status.code(), Some(3));
    for (guest, world) in [("csv-builder", "builder"), ("sftp-destination", "destination"), ("csv-answers", "answers")]
    {
        bundle.component("any", guest)?;
        let document = answer(&inspect(&["--json"])?)?;
        assert_eq!((&document["outcome"], &document["component"]["world"]), (&"Sound".into(), &world.into()));
    }
    CommandOutput::from(inspect(&[])?).says(0, &["SHA-256", "waybill:partner 0.6.0", "findings@0.6.0", "[answers]"]);
    let whole = bundle.read("any.wasm")?;
    for (content, told) in [
        (&whole[..whole.len() / 2], "it is incomplete"),
        (b"text", "acme/any.wasm is not WebAssembly"),
        (b"\0asm\x0d\0\x01\0", "Refused"),
        (b"\0asm\x01\0\0\0", "exports no function of a builder"),
    ] {
        std::fs::write(bundle.path().join("any.wasm"), content)?;
        CommandOutput::from(inspect(&[])?).says(4, &[told]);
    }
    Ok(())
}

#[test]
fn a_missing_tool_is_reported_with_what_to_install() -> anyhow::Result<()> {
    for (language, told) in [("javascript", "npm install --prefix ~/node node@26"), ("python", "python3-venv")] {
        let bundle = BundleDirectory::empty()?;
        bundle.author("new", &["--language", language])?;
        let failed = bundle.authors("build", &[]).env("PATH", bundle.path()).output()?;
        let said = String::from_utf8_lossy(&failed.stderr).into_owned();
        assert_eq!(failed.status.code(), Some(1), "{said}");
        assert!(said.contains(told), "{language}: {said}");
    }
    let bundle = BundleDirectory::empty()?;
    let missing = bundle.author("build", &["--json"])?;
    assert_eq!((missing.status.code(), &answer(&missing)?["outcome"]), (Some(3), &"NotFound".into()));
    std::fs::create_dir(bundle.path())?;
    let empty = bundle.author("build", &[])?;
    assert_eq!(empty.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&empty.stdout).contains("waybill plugin new"));
    Ok(())
}

/// With Debian 12's Node.js or an old Python, the message gives the installed version, the required one and where to get it,
/// instead of the compiler's stack trace.
#[test]
fn tools_that_are_too_old_are_reported_before_anything_is_installed() -> anyhow::Result<()> {
    let cases: [(&str, &[Tool], &[&str]); 4] = [
        (
            "javascript",
            &[("node", "echo v18.20.4"), ("npm", "echo 9.2.0")],
            &["Node.js 18.20.4", "26 or later", "node@26", "Debian 12"],
        ),
        (
            "javascript",
            &[("node", "echo v26.0.0")],
            &["npm, which JavaScript plugins need, was not found", "on Debian, the package npm"],
        ),
        ("python", &[("python3", "echo 3.8.18")], &["Python 3.8.18", "3.10 or later", "python3-venv"]),
        // Debian's python3 without python3-venv: it answers what its version is, and has no ensurepip.
        (
            "python",
            &[("python3", "case $2 in *version_info*) echo 3.11.2 ;; *) exit 1 ;; esac")],
            &["Python 3.11.2 has no venv with pip", "python3-venv"],
        ),
    ];
    for (language, tools, told) in cases {
        let bundle = BundleDirectory::empty()?;
        bundle.author("new", &["--language", language])?;
        let path = bundle.tools(tools)?;
        let kept = tempfile::tempdir()?;
        let failed = bundle.authors("build", &["--tools"]).arg(kept.path()).env("PATH", path).output()?;
        let said = String::from_utf8_lossy(&failed.stderr).into_owned();
        assert_eq!(failed.status.code(), Some(1), "{language}: {said}");
        for words in told {
            assert!(said.contains(words), "{language}: {words:?} is not in: {said}");
        }
        assert_eq!(std::fs::read_dir(kept.path())?.count(), 0, "{language}: nothing was begun");
        assert!(bundle.unfinished()?.is_empty(), "{language}");
    }
    Ok(())
}

#[test]
fn the_commands_help_shows_an_example() -> anyhow::Result<()> {
    for command in ["new", "build"] {
        let help = BundleDirectory::empty()?.author(command, &["--help"])?;
        let text = String::from_utf8_lossy(&help.stdout).into_owned();
        assert!(text.contains(&format!("waybill plugin {command} ")) && text.contains("Exit code"), "{text}");
    }
    Ok(())
}

/// The error about an unknown key lists all the keys that a case can have.
#[test]
fn the_help_of_test_shows_every_key_of_a_case() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made("names.final = '{key}.csv'", "unknown = 1", "sftp-destination")?;
    let said = CommandOutput::from(bundle.test(&[])?).said;
    let keys: Vec<_> = said.rsplit("the known keys are").next().unwrap_or_default().split(',').map(str::trim).collect();
    assert!(keys.contains(&"golden"), "{said}");
    let help = String::from_utf8(bundle.test(&["--help"])?.stdout)?;
    let shown: Vec<_> =
        help.lines().filter_map(|line| line.trim_start_matches([' ', '[']).split([' ', '.', ']']).next()).collect();
    // That key is accepted, but has no effect.
    assert_eq!(keys.into_iter().filter(|key| !shown.contains(key)).collect::<Vec<_>>(), ["require_every_row"]);
    Ok(())
}
