//! A builder in Rust with ordinary crates, which want randomness, a clock, a hash map and standard streams.

use std::process::{Command, Output};

use waybill_tests::{BundleDirectory, repository};

const CRATES: &str = r#"
zip = { version = "9", default-features = false, features = ["deflate-flate2-zlib-rs"] }
uuid = { version = "1", features = ["v4"] }
"#;

const BUILDER: &str = r#"
use std::collections::HashSet;
use std::io::{Cursor, Write as _};
use std::time::{Instant, UNIX_EPOCH};

use waybill_guest::{Builder, Built, Failure, Job, Output, Value, rows};

struct Archive;

impl Builder for Archive {
    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let mut count = 0;
        for row in rows("contacts", &job.scope)? {
            count += 1;
            if let Value::Text(city) = &row?[2] {
                println!("row {count} is in {city}.");
            }
        }
        eprint!("no line break");
        let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
        archive.start_file("facts", zip::write::SimpleFileOptions::default()).unwrap();
        writeln!(archive, "{:?} {:?}", UNIX_EPOCH.elapsed(), Instant::now().elapsed())?;
        writeln!(archive, "{:?}", std::io::read_to_string(std::io::stdin()))?;
        writeln!(archive, "{:?}", (0..50).collect::<HashSet<u8>>())?;
        writeln!(archive, "{}", uuid::Uuid::new_v4())?;
        output.append(archive.finish().unwrap().get_ref())?;
        Ok(Built { rows: count })
    }
}

waybill_guest::export_builder!(Archive);
"#;

const CASE: &str = "key = 'K-1'\ncreated_at = 2026-03-02T08:15:00Z\nrepeatable = false\ngolden = 'golden/archive'
rows.contacts = 'rows/contacts.jsonl'\nscope.country = 'DE'";

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

fn has_wasi_target() -> anyhow::Result<bool> {
    let printed = Command::new("rustc").args(["--print", "target-libdir", "--target", "wasm32-wasip2"]).output()?;
    Ok(std::path::Path::new(String::from_utf8(printed.stdout)?.trim()).is_dir())
}

/// Builds the case's file. Returns the lines in the archive, and all that the test has said.
fn facts(bundle: &BundleDirectory) -> anyhow::Result<(Vec<String>, String)> {
    let tested = bundle.author("test", &["--fault", "plain", "--bless", "--log", "guest=info"])?;
    assert!(tested.status.success(), "{}", said(&tested));
    let unzip = ["-m", "zipfile", "--extract", "tests/golden/archive", "."];
    let unpacked = Command::new("python3").current_dir(bundle.path()).args(unzip).output()?;
    assert!(unpacked.status.success(), "{}", said(&unpacked));
    Ok((String::from_utf8(bundle.read("facts")?)?.lines().map(str::to_owned).collect(), said(&tested)))
}

#[test]
#[ignore = "make test-all"]
fn plg_07_ordinary_crates_work_and_one_that_cannot_is_named() -> anyhow::Result<()> {
    let bundle = BundleDirectory::empty()?;
    bundle.author("new", &["--language", "rust", "--part", "builder"])?;
    if !has_wasi_target()? {
        // Where rustup cannot fetch the target, the author is told what a plugin lacks without it.
        let built = bundle.author("build", &[])?;
        assert!(
            built.status.success() && said(&built).contains("crates have no clock or randomness"),
            "{}",
            said(&built)
        );
        waybill_tests::leave_out("wasm32-wasip2 is not installed, so no crate was tried");
        return Ok(());
    }
    // Our own lock file pins the crates' versions.
    std::fs::copy(repository().join("Cargo.lock"), bundle.path().join("Cargo.lock"))?;
    let manifest = String::from_utf8(bundle.read("builder/Cargo.toml")?)?;
    bundle.write("builder/Cargo.toml", &format!("{manifest}{CRATES}"))?;
    bundle.write("builder/src/lib.rs", BUILDER)?;
    bundle.write("tests/contacts.toml", CASE)?;
    let built = bundle.author("build", &[])?;
    assert!(built.status.success() && !said(&built).contains("could not be installed"), "{}", said(&built));

    let component = String::from_utf8_lossy(&bundle.read("builder.wasm")?).into_owned();
    assert!(component.contains("/cargo/registry/") && !component.contains("/.cargo/"), "it names the home folder");

    let ((first, log), (second, _)) = (facts(&bundle)?, facts(&bundle)?);
    assert_eq!(first[..2], ["Ok(1772439300s) 0ns", "Ok(\"\")"]);
    assert_eq!(first[2], second[2], "a hash map has the same order in every call");
    assert_ne!(first[3], second[3], "a builder's randomness is real");
    assert!(log.contains("row 1 is in (a value).") && log.contains("no line break"), "{log}");
    assert!(!log.contains("Berlin") && !log.contains("Altona"), "{log}");

    std::fs::copy(repository().join("Cargo.lock"), bundle.path().join("Cargo.lock"))?;
    bundle
        .write("builder/Cargo.toml", &format!("{manifest}tokio-stream = {{ version = '0.1', features = ['fs'] }}"))?;
    let refused = bundle.author("build", &[])?;
    let told = "the crate tokio (tokio-stream -> tokio) does not compile for wasm32-wasip2; turn off the feature of tokio-stream";
    assert!(refused.status.code() == Some(4) && said(&refused).contains(told), "{}", said(&refused));
    Ok(())
}
