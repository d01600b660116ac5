//! The libraries for builders in JavaScript and Python, which must write the same file and refuse the same mistakes.
//!
//! The probes are part of the new bundles in `authored`, because a second component would take a minute to build and compile.

use anyhow::Context as _;
use waybill_tests::bundle_directory::wrong;
use waybill_tests::{BundleDirectory, CommandOutput, repository};

/// The first id and amount are too large for a float. Two names begin with a byte order mark, which is data here,
/// also at the start of a batch.
const ROWS: &str = r#"[{"name":"name","of":"text"},{"name":"id","of":"integer"},{"name":"amount","of":"decimal"},{"name":"ratio","of":"float"},{"name":"active","of":"boolean"},{"name":"raw","of":"bytes"}]
["\ufeffZoë 🚚", 9007199254740993, "90071992547409.93", 0.25, true, "YWI="]
[null, 2, "-0.05", null, null, null]
["\ufeffBo", 3, "0", 1.5, false, ""]
"#;

const FILE: &str = "\
3|0.000|0|0.0|1.5|0|N||\u{feff}Bo
2|-0.050|-5|-0.1|0.5|-1|N|-|nobody
9007199254740993|90071992547409.930|9007199254740993|90071992547409.9|0.25|1|Y|ab|\u{feff}Zoë 🚚
3|270215977642229.61|our-account|none
";

/// Makes a new builder call the probes for keys that begin with `library`.
pub(super) fn add(bundle: &BundleDirectory, language: &str) -> anyhow::Result<()> {
    let (extension, probes, import, first, call) = if language == "python" {
        let call = "if job.delivery_key.startswith('library'): return use_library(job, output)\n        ";
        ("py", include_str!("library.py"), "from library import use_library", "file = TextFile(", call)
    } else {
        let call = "if (job.deliveryKey.startsWith('library')) return useLibrary(job, output); ";
        ("ts", include_str!("library.ts"), "import { useLibrary } from './library.ts';", "const file =", call)
    };
    bundle.write(&format!("builder/library.{extension}"), probes)?;
    let module = format!("builder/builder.{extension}");
    let source = String::from_utf8(bundle.read(&module)?)?.replace(first, &format!("{call}{first}"));
    bundle.write(&module, &format!("{import}\n{source}"))
}

pub(super) fn check(bundle: &BundleDirectory, language: &str) -> anyhow::Result<()> {
    bundle.write("tests/rows/library.jsonl", ROWS)?;
    bundle.write("tests/golden/library", FILE)?;
    let problems = |key: &str| {
        let rows = if key == "encodings" { "" } else { "rows.contacts = 'rows/library.jsonl'" };
        let case = format!("golden = 'golden/library'\nscope.country = 'DE'\n{rows}");
        bundle.write("tests/library.toml", &format!("key = 'library-{key}'\n{case}"))?;
        let (_, report) = bundle.report(&["--only", "library", "--fault", "plain"])?;
        anyhow::Ok(wrong(&report).join("\n").replace('\\', ""))
    };
    assert_eq!(problems("right")?, "", "{language}");
    let own: &[_] = match language {
        "python" => &[],
        _ => &[
            ("operator", "operators do not work on a Decimal"),
            ("cut", "row 1 of contacts: a character was cut in two"),
        ],
    };
    let common = [
        ("null", r#"row 2 of contacts: "name" is null"#),
        ("misspelt", r#"no column "nmae"; it has name, id, amount"#),
        ("float", r#"row 3 of contacts: "ratio" is not an exact number"#),
        ("digits", "more than 1 decimal places"),
        ("empty", "row 3 of contacts: its record is empty"),
        ("skipped", "row 2 of contacts: it was read but not written"),
        ("inexact", r#"row 1 of contacts: "id" is not a floating-point number"#),
        ("negative", "decimal places must not be negative"),
        ("encoding", "row 3 of contacts: a character cannot be written in ascii"),
    ];
    for (mistake, told) in common.iter().chain(own) {
        let said = problems(mistake)?;
        assert!(said.contains(told), "{language}, {mistake}: {said}");
    }
    std::fs::write(bundle.path().join("tests/golden/library"), b"\xeb\x80\xa3\xf0\xa4a\x80b\x9d\x9b")?;
    assert_eq!(problems("encodings")?, "", "{language}");
    Ok(std::fs::remove_file(bundle.path().join("tests/library.toml"))?)
}

/// The warning comes before the compiler is needed, so this build has none.
#[test]
fn a_build_says_how_to_renew_an_older_library() -> anyhow::Result<()> {
    for (language, library) in [("typescript", "builder/waybill.js"), ("python", "builder/waybill.py")] {
        let bundle = BundleDirectory::empty()?;
        bundle.author("new", &["--language", language])?;
        let build = || anyhow::Ok(CommandOutput::from(bundle.authors("build", &[]).env("PATH", "").output()?));
        build()?.omits(&[library]);
        let released = String::from_utf8(bundle.read(library)?)?.replace("Library version:", "");
        bundle.write(library, &released)?;
        build()?.says(1, &[&format!("{library} is the library of Waybill 0.6.0"), "waybill plugin new"]);
        assert_eq!(bundle.read(library)?, released.as_bytes());
    }
    Ok(())
}

#[test]
#[ignore = "it takes a minute to build and compile; `make examples` runs it"]
fn the_readmes_plugin_writes_a_null_as_an_empty_field() -> anyhow::Result<()> {
    let readme = std::fs::read_to_string(repository().join("README.md"))?;
    let code = readme.split("```js\n").nth(1).and_then(|rest| rest.split("```").next()).context("no plugin")?;
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "javascript"])?;
    let read = |file: &str| anyhow::Ok(String::from_utf8(bundle.read(file)?)?);
    bundle.write("builder/builder.js", code)?;
    bundle.write("partner.toml", &read("partner.toml")?.replace("sender = \"our-account\"", ""))?;
    bundle.write("tests/rows/contacts.jsonl", &(read("tests/rows/contacts.jsonl")? + "[4, null, \"Oslo\", true]\n"))?;
    let built = bundle.author("build", &[])?;
    assert!(built.status.success(), "{built:?}");
    let tested = bundle.author("test", &["--bless", "--fault", "plain"])?;
    assert!(tested.status.success(), "{tested:?}");
    let file = read("tests/golden/contacts.txt")?;
    assert!(file.starts_with("1|Ada Lovelace\n") && file.ends_with("\n4|\n"), "{file}");
    Ok(())
}
