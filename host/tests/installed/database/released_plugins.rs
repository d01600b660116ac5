//! Plugins for the interface 0.5.0 still give the results that they gave in Waybill 0.4.0.

use std::process::Command;

use waybill_tests::bundle_directory::wrong;
use waybill_tests::files::copy;
use waybill_tests::{BundleDirectory, repository};

#[test]
#[ignore = "make upgrade-check"]
fn plg_01_released_plugins_build_deliver_and_read_answers() -> anyhow::Result<()> {
    let work = tempfile::tempdir()?;
    let (released, bundles) = (repository().join("tests/released"), work.path().join("bundles"));
    copy(&released.join("plugins-0.4.0"), &bundles)?;
    let mut extract = Command::new("python3");
    extract.arg(released.join("extract_plugins.py")).arg(repository().join("target/released/waybill")).arg(&bundles);
    assert!(extract.status()?.success());
    for (name, faults) in [("folder", "plain,cut-after-link"), ("api", "plain,cut-after-commit")] {
        let bundle = BundleDirectory::empty()?;
        copy(&bundles.join(name), &bundle.path())?;
        let (code, report) = bundle.report(&["--fault", faults])?;
        assert_eq!((code, wrong(&report)), (Some(0), Vec::new()), "{name}: {report}");
        let inspected = String::from_utf8(bundle.author("inspect", &[])?.stdout)?;
        assert!(inspected.contains("remote@0.5.0") && inspected.contains("findings@0.5.0"), "{inspected}");
    }
    Ok(())
}
