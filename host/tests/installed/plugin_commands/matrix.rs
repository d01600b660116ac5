//! The shipped bundles, as `waybill plugin test` rehearses them. They pass, and each fault occurs and ends as
//! `matrix/NAME.txt` says. If a fault is no longer injected, or is injected elsewhere, a line of that file changes.
//!
//! Each form of publishing is taken through every fault by a bundle that uses it: a link by `northwind` and `meridian`, a
//! rename by `ferry`, a name that is created in place by `granite`, an overwrite by `almanac`. The others deliver each case
//! without a fault, and under the faults that their convention is about. Running all bundles under all faults would take four
//! minutes.

use std::path::Path;

use serde_json::Value;
use waybill::rehearsal::Fault;
use waybill_tests::BundleDirectory;
use waybill_tests::bundle_directory::{fault, list, part, wrong};

/// One case of a bundle under every fault.
pub fn whole(name: &str, case: &str) -> anyhow::Result<Value> {
    let report = passes(name, &["--only", case])?;
    let faults = list(&report, "cases").first().map_or(&[][..], |case| list(case, "faults"));
    let names: Vec<&str> = faults.iter().filter_map(|fault| part(fault, "fault").as_str()).collect();
    assert_eq!(names, Fault::all().iter().map(|fault| fault.id()).collect::<Vec<_>>());
    as_recorded(name, &told(&report));
    Ok(report)
}

/// Every case of a bundle under these faults.
pub fn under(name: &str, faults: &str) -> anyhow::Result<Value> {
    let report = passes(name, &["--fault", faults])?;
    as_recorded(name, &told(&report));
    Ok(report)
}

/// The report of a bundle that passes.
pub fn passes(name: &str, arguments: &[&str]) -> anyhow::Result<Value> {
    let (code, report) = BundleDirectory::shipped(name)?.report(arguments)?;
    assert_eq!(wrong(&report), Vec::<String>::new(), "{name}");
    assert_eq!((code, part(&report, "passed")), (Some(0), &Value::Bool(true)), "{name}");
    let faults = list(&report, "cases").iter().flat_map(|case| list(case, "faults"));
    for one in faults.filter(|one| part(one, "excluded").is_null()) {
        assert_ne!(part(one, "judged"), "false", "{one}");
        assert!(part(one, "truth").as_str().is_some_and(|truth| !truth.is_empty()), "{one}");
        // No request may wait for its timeout on a connection that was cut.
        assert!(part(one, "milliseconds").as_u64().is_some_and(|took| took < 25_000), "{one}");
    }
    Ok(report)
}

/// The outcome of each fault for each case. Cases with the same outcomes are grouped.
fn told(report: &Value) -> String {
    let mut alike: Vec<(String, Vec<&str>)> = Vec::new();
    for case in delivered_cases(report) {
        let ends: String = list(case, "faults").iter().map(end).collect();
        let name = part(case, "name").as_str().unwrap_or_default();
        match alike.iter_mut().find(|(others, _)| *others == ends) {
            Some((_, names)) => names.push(name),
            None => alike.push((ends, vec![name])),
        }
    }
    let sections: Vec<String> =
        alike.into_iter().map(|(ends, names)| format!("{}\n{ends}", names.join(", "))).collect();
    sections.concat()
}

/// The cases without the sample answers, which are only read.
fn delivered_cases(report: &Value) -> impl Iterator<Item = &Value> {
    let is_sample = |case: &Value| part(case, "name").as_str().is_some_and(|name| name.starts_with("answers/"));
    list(report, "cases").iter().filter(move |case| !is_sample(case))
}

fn end(fault: &Value) -> String {
    let said = |value: &Value| value.as_str().map(str::to_owned);
    let concluded = said(part(fault, "concluded")).unwrap_or_default();
    let end = match (part(fault, "excluded").is_null(), part(fault, "occurred") == true) {
        (false, _) => "excluded".to_owned(),
        (true, false) => "never came to pass".to_owned(),
        (true, true) => match said(part(part(fault, "later"), "concluded")) {
            None => concluded,
            Some(later) => format!("{concluded}, later {later}"),
        },
    };
    format!("  {}: {end}\n", part(fault, "fault").as_str().unwrap_or_default())
}

fn as_recorded(name: &str, told: &str) {
    waybill_tests::is_current(&format!("host/tests/installed/plugin_commands/matrix/{name}.txt"), told);
}

#[test]
fn plg_06_northwind_passes_and_an_unconfirmed_trigger_is_left_unknown() -> anyhow::Result<()> {
    passes("northwind", &["--only", "consents", "--fault", "plain"])?;
    let report = whole("northwind", "contacts")?;
    let cut = fault(&report, "cut-after-link");
    assert_eq!(
        (&cut["concluded"], &cut["judged"]),
        (&"Unknown(trigger_not_confirmed)".into(), &"open".into()),
        "{cut}"
    );
    assert_eq!(
        (&cut["truth"], &cut["later"]["judged"]),
        (&"the file was there, complete".into(), &"open".into()),
        "{cut}"
    );
    Ok(())
}

#[test]
fn plg_06_meridian_passes_and_a_later_check_settles_a_publish_that_took_effect_late() -> anyhow::Result<()> {
    let report = whole("meridian", "contacts")?;
    let cut = fault(&report, "cut-during-link");
    assert_eq!(
        (&cut["later"]["concluded"], &cut["later"]["judged"]),
        (&"Completed(checksum)".into(), &"true".into()),
        "{cut}"
    );
    let late = fault(&report, "lands-after-look");
    assert_eq!(
        (&late["later"]["removed_temporary"], &late["truth"]),
        (&true.into(), &"the final name was never created".into()),
        "{late}"
    );
    Ok(())
}

/// The bundles of the other builders, whose cases compare the bytes of their files.
fn passes_with_golden_files(name: &str) -> anyhow::Result<()> {
    let report = under(name, "plain")?;
    for case in delivered_cases(&report) {
        let golden = list(case, "checks").iter().any(|check| part(check, "name") == "golden file");
        assert!(golden, "{name}: {case}");
    }
    Ok(())
}

#[test]
fn plg_06_aldgate_passes() -> anyhow::Result<()> {
    passes_with_golden_files("aldgate")
}

#[test]
fn plg_06_brightline_passes() -> anyhow::Result<()> {
    passes_with_golden_files("brightline")
}

#[test]
fn plg_06_castell_passes() -> anyhow::Result<()> {
    passes_with_golden_files("castell")
}

#[test]
fn plg_06_dunmore_passes() -> anyhow::Result<()> {
    passes_with_golden_files("dunmore")
}

#[test]
fn plg_06_the_bundles_with_templates_pass() -> anyhow::Result<()> {
    ["sepa", "nacha", "x12"].into_iter().try_for_each(passes_with_golden_files)
}

/// The first and the last file meet the fault, and the case ends with a resend.
#[test]
fn plg_06_larkspur_delivers_each_file_of_its_set() -> anyhow::Result<()> {
    let report = under("larkspur", "plain,cut-before-link")?;
    let checks = list(&report, "cases").iter().flat_map(|case| list(case, "checks"));
    let names: Vec<&str> = checks.filter_map(|check| part(check, "name").as_str()).collect();
    assert_eq!((names.iter().filter(|name| **name == "golden file").count(), names.last()), (4, Some(&"resend")));
    Ok(())
}

/// A bundle without a recorded matrix would be shipped untested.
#[test]
fn plg_06_every_shipped_bundle_is_rehearsed() -> anyhow::Result<()> {
    let names = |folder: &str| -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))? {
            let path = entry?.path();
            names.push(path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    };
    assert_eq!(names("../plugins/bundles")?, names("tests/installed/plugin_commands/matrix")?);
    Ok(())
}
