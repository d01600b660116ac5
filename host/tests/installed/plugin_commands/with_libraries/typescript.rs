//! The reader of EDIFACT CONTRL in TypeScript. pydifact reads the orders and writes the answer.

use std::process::Command;

use waybill_tests::bundle_directory::wrong;
use waybill_tests::{extra_tool, repository};

#[test]
#[ignore = "takes a minute to build and compile: make examples"]
fn the_example_reads_what_pydifact_answers() -> anyhow::Result<()> {
    let bundle = super::built("edifact-contrl")?;
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));

    // The answer to so many orders takes several chunks and several reports.
    let rows: Vec<String> = (1..=3000).map(|number| format!("A{number},BOLT,1\n")).collect();
    bundle.write("tests/rows/orders.csv", &format!("number,article,quantity\n{}", rows.concat()))?;
    let bless = |only: &str| {
        let (code, report) = bundle.report(&["--fault", "plain", "--bless", "--only", only])?;
        assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
        anyhow::Ok(())
    };
    bless("orders")?;
    let answered = Command::new(extra_tool("target/examples/python/bin/python"))
        .arg(repository().join("tests/tools/contrl.py"))
        .args(["tests/golden/orders.edi", "tests/answers/large.edi"])
        .current_dir(bundle.path())
        .output()?;
    assert!(answered.status.success(), "{}", String::from_utf8_lossy(&answered.stderr));
    bless("answers/large.edi")?;

    let printed = String::from_utf8(answered.stdout)?;
    let mut words = printed.lines();
    assert_eq!(words.next(), Some("17"));
    let expected: Vec<_> = words.map(|row| format!("row \"{row}\" of \"17\" is refused (4): UCS*5*13")).collect();
    let findings = String::from_utf8(bundle.read("tests/answers/large.edi.findings")?)?;
    let (refused, accepted): (Vec<_>, Vec<_>) = findings.lines().partition(|line| !line.ends_with("is accepted (7)"));
    assert_eq!((refused.len(), accepted.len()), (1000, 2001));
    assert_eq!(refused, expected);
    Ok(())
}
