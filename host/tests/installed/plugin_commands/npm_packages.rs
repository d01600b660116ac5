//! npm packages and TypeScript. A component takes a minute to build and compile, so the checks that need one use the new bundle
//! of `authored.rs`. The others fail before the compiler runs.

use std::process::{Command, Output};

use waybill_tests::BundleDirectory;

const PACKAGES: [&str; 4] = ["fflate@0.8.3", "papaparse@5.7.2", "@types/papaparse@5.5.3", "@types/node@26.6.12"];

fn said(output: &Output) -> String {
    let said = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).join(" ");
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn is_refused(output: &Output, words: &[&str]) {
    let said = said(output);
    assert!(output.status.code() == Some(4) && words.iter().all(|word| said.contains(word)), "{words:?}: {said}");
}

/// Makes a new builder in TypeScript use packages. As in a fresh checkout, they are in the lock file and not installed.
pub(super) fn add_probe(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let added = Command::new("npm")
        .args(["install", "--package-lock-only", "--no-audit", "--no-fund"])
        .args(PACKAGES)
        .current_dir(bundle.path().join("builder"))
        .output()?;
    anyhow::ensure!(added.status.success(), "{}", said(&added));
    bundle.write("builder/probe.ts", include_str!("npm_packages.ts"))?;
    let (source, start) = (String::from_utf8(bundle.read("builder/builder.ts")?)?, "): Built {");
    let source = source.replace(start, &format!("{start} if (probe(job.deliveryKey, output)) return {{ rows: 0n }};"));
    let source = source.replace("function build(", "async function build(").replace(start, "): Promise<Built> {");
    bundle.write("builder/builder.ts", &format!("import {{ probe }} from './probe.ts';\n{source}"))
}

/// Checks the packages, the clock, randomness, the console, and the place of an exception.
pub(super) fn check_probe(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let test = |key: &str| {
        let case = "created_at = 2026-03-02T08:15:00Z\nrepeatable = false\ngolden = 'golden/probe'";
        bundle.write("tests/contacts.toml", &format!("key = '{key}'\n{case}"))?;
        bundle.author("test", &["--fault", "plain", "--bless", "--log", "guest=info"])
    };
    let build = || {
        let tested = test("probe")?;
        let said = said(&tested);
        assert!(tested.status.success() && said.replace('\\', "").contains(r#"printed {"rows":"2"}"#), "{said}");
        anyhow::Ok(String::from_utf8(bundle.read("tests/golden/probe")?)?)
    };
    let (first, second) = (build()?, build()?);
    assert!(first.starts_with("2026-03-02T08:15:00.000Z\n\"Groß; Söhne\";Köln\n"), "{first}");
    let differing = first.lines().zip(second.lines()).filter(|(one, other)| one != other);
    assert_eq!(differing.count(), 3, "{first}\n{second}");
    assert!(!said(&bundle.author("inspect", &[])?).contains("without randomness"));
    is_refused(&test("locale")?, &["toLocaleString would ignore its locale", "probe@probe.ts:8 build", "@builder.ts:"]);
    Ok(())
}

#[test]
fn wrong_types_and_packages_that_cannot_work_are_named() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "typescript"])?;
    let source = String::from_utf8(bundle.read("builder/builder.ts")?)?;
    let source =
        source.replace("row.text('city')", "row.text('city', null)") + "export async function check(_job: number) {}";
    bundle.write("builder/builder.ts", &source)?;
    is_refused(
        &bundle.author("build", &[])?,
        &["builder.ts(", "'string | null' is not assignable", "property 'check'"],
    );

    for (package, file, text) in [
        ("outer", "index.js", "export * from 'inner';"),
        ("inner", "index.js", "export { readFileSync } from 'node:fs';"),
        ("addon", "index.js", ""),
        ("addon", "binding.gyp", "{}"),
    ] {
        let folder = format!("builder/node_modules/{package}");
        std::fs::create_dir_all(bundle.path().join(&folder))?;
        bundle.write(&format!("{folder}/package.json"), "{}")?;
        bundle.write(&format!("{folder}/{file}"), text)?;
    }
    bundle.write("builder/builder.ts", "import 'outer';\nimport 'addon';\nimport 'forgotten/sync';\n")?;
    let reasons = [
        "The package inner, which outer needs, imports node:fs, which only Node.js has.",
        "The package addon has native code",
        "Run `npm install forgotten`",
    ];
    is_refused(&bundle.author("build", &[])?, &reasons);
    Ok(())
}

/// Like avsc, the package asks for randomness as it loads, so that the plugin is loaded only in its calls.
#[test]
#[ignore = "make test-all"]
fn a_package_that_needs_a_module_of_node_is_refused_with_advice_that_works() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "javascript"])?;
    std::fs::create_dir_all(bundle.path().join("builder/node_modules/codec"))?;
    bundle.write("builder/node_modules/codec/package.json", "{}")?;
    let seed =
        "[Math.random(), Date.now(), new Date(), crypto.randomUUID(), crypto.getRandomValues(new Uint32Array(2))]";
    let package =
        format!("exports.seed = {seed};\nconst zlib = require('zlib');\nexports.pack = () => zlib.deflateSync;");
    bundle.write("builder/node_modules/codec/index.js", &package)?;
    let source = String::from_utf8(bundle.read("builder/builder.js")?)?;
    bundle.write("builder/builder.js", &format!("import 'codec';\n{source}"))?;
    let advice = r#""browser": { "zlib": false }"#;
    is_refused(&bundle.author("build", &[])?, &["The package codec imports zlib", advice, "codec/index.js:2"]);

    bundle.write("builder/package.json", &format!(r#"{{ "type": "module", {advice} }}"#))?;
    for (command, arguments) in [("build", &[][..]), ("test", &["--fault", "plain"])] {
        let done = bundle.author(command, arguments)?;
        assert!(done.status.success(), "{}", said(&done));
    }
    Ok(())
}
