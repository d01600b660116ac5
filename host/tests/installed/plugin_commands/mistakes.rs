//! An author's ordinary mistakes either fail the build or do no harm. One component of each language makes them all.

use waybill_tests::BundleDirectory;
use waybill_tests::program::CommandOutput;

fn run(bundle: &BundleDirectory, command: &str, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
    let output = CommandOutput::from(bundle.author(command, arguments)?);
    Ok(CommandOutput { said: output.said.split_whitespace().collect::<Vec<_>>().join(" "), ..output })
}

fn probe(bundle: &BundleDirectory, key: &str) -> anyhow::Result<CommandOutput> {
    let case = "created_at = 2020-03-02T08:15:00Z\nrepeatable = false\ngolden = 'golden/probe'";
    bundle.write("tests/contacts.toml", &format!("key = '{key}'\n{case}"))?;
    run(bundle, "test", &["--fault", "plain", "--bless"])
}

fn file_of(bundle: &BundleDirectory, key: &str) -> anyhow::Result<String> {
    probe(bundle, key)?.says(0, &[]);
    Ok(String::from_utf8(bundle.read("tests/golden/probe")?)?)
}

/// The probe writes 100 MiB.
fn writes_more_than_its_memory(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let manifest = String::from_utf8(bundle.read("partner.toml")?)?;
    let limited = format!("part = 'builder'\n{manifest}\n[limits]\nmemory_mib = 64\n");
    bundle.write("partner.toml", &limited)?;
    bundle.write("tests/contacts.toml", "key = 'huge'\nrepeatable = false")?;
    run(bundle, "test", &["--fault", "plain"])?.says(0, &[]);
    bundle.write("partner.toml", &manifest)
}

/// Builds a bundle with these files, and checks what holds in every language. `shared` is its input from outside.
fn checked(language: &str, files: &[(&str, &str)], shared: &str) -> anyhow::Result<BundleDirectory> {
    let bundle = BundleDirectory::empty()?;
    run(&bundle, "new", &["--language", language])?.says(0, &[]);
    std::fs::create_dir(bundle.path().join("../shared"))?;
    files.iter().try_for_each(|(name, text)| bundle.write(name, text))?;
    run(&bundle, "build", &[])?.says(0, &["Built"]);
    let (one, other) = (file_of(&bundle, "top")?, file_of(&bundle, "top")?);
    assert!(one.starts_with("first 2020\n"), "{one}");
    assert!(one.lines().zip(other.lines()).skip(1).all(|(one, other)| one != other), "{one}\n{other}");
    assert_eq!(file_of(&bundle, "large")?.len(), 5_000_001);
    writes_more_than_its_memory(&bundle)?;
    probe(&bundle, "nothing")?.says(4, &["build returned nothing: it must return file.finish()"]);
    probe(&bundle, "uncalled")?.says(4, &["build returned no number of rows"]);
    run(&bundle, "build", &[])?.says(0, &["Unchanged"]).omits(&["is the library of"]);
    bundle.write(shared, "{{ broken")?;
    probe(&bundle, "text")?.says(4, &["output.write takes bytes", &format!("{shared} is newer than builder.wasm")]);
    run(&bundle, "build", &[])?.says(4, &["Refused"]);
    Ok(bundle)
}

#[test]
#[ignore = "make test-all"]
fn no_mistake_in_javascript_gives_a_wrong_file() -> anyhow::Result<()> {
    let shared = "../shared/bank.js";
    let files = [("builder/builder.js", include_str!("mistakes.js")), (shared, "export const ACCOUNT = 'first';")];
    let bundle = checked("javascript", &files, shared)?;
    probe(&bundle, "unhandled")?.says(4, &["TypeError", "builder.js:27"]);
    probe(&bundle, "late")?.says(4, &["after build had returned"]);
    assert_eq!(file_of(&bundle, "handled")?, "ä1");
    assert_eq!(file_of(&bundle, "polyfill")?, "went on");
    probe(&bundle, "never")?.says(4, &["waits for a promise that nothing can settle"]).omits(&["is repeated"]);
    // Only code that is as fast as a host's may fail for its time.
    bundle.write("tests/contacts.toml", "key = 'endless'\ncompute_seconds = 1")?;
    run(&bundle, "test", &[])?.says(4, &["the test is repeated", "still computing after 1 s"]);
    Ok(())
}

#[test]
#[ignore = "make test-all"]
fn no_mistake_in_python_gives_a_wrong_file() -> anyhow::Result<()> {
    let shared = "../shared/requirements.txt";
    let requirements = ("builder/requirements.txt", "-r ../../shared/requirements.txt");
    let files = [("builder/builder.py", include_str!("mistakes.py")), requirements, (shared, "tzdata==2025.2")];
    checked("python", &files, shared).map(drop)
}

/// Adds each text to a new destination plugin, and expects its build to be refused with that message.
fn refuses(language: &str, file: &str, cases: &[(&str, &str)]) -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    run(&bundle, "new", &["--language", language, "--part", "destination"])?.says(0, &[]);
    let source = String::from_utf8(bundle.read(file)?)?;
    for (added, message) in cases {
        bundle.write(file, &format!("{source}{added}\n"))?;
        run(&bundle, "build", &[])?.says(4, &[message]);
    }
    Ok(())
}

#[test]
fn no_default_hides_a_misspelt_function_in_javascript() -> anyhow::Result<()> {
    let cases = [("export function obsrve() {}", "exports `obsrve`"), ("function sign() {}", "does not export `sign`")];
    refuses("javascript", "destination/destination.js", &cases)
}

#[test]
#[ignore = "make test-all"]
fn no_default_hides_a_misspelt_function_in_python() -> anyhow::Result<()> {
    let cases = [("    def obsrve(self): pass", "`WitWorld.obsrve`"), ("def sign(self): pass", "outside the class")];
    refuses("python", "destination/destination.py", &cases)
}
