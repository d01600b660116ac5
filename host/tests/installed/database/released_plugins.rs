//! Plugins for the interface 0.5.0 still give the results that they gave in Waybill 0.4.0.

use waybill_tests::bundle_directory::wrong;
use waybill_tests::files::copy;
use waybill_tests::{BundleDirectory, extra_tool, repository};

#[test]
#[ignore = "make upgrade-check"]
fn plg_01_released_plugins_build_deliver_and_read_answers() -> anyhow::Result<()> {
    let folder = [("builder", "json-lines-builder"), ("destination", "sftp-destination"), ("answers", "x12-answers")];
    let api = [("destination", "https-destination"), ("answers", "json-answers")];
    for (name, plugins, faults) in
        [("folder", &folder[..], "plain,cut-after-link"), ("api", &api, "plain,cut-after-commit")]
    {
        let bundle = BundleDirectory::empty()?;
        copy(&repository().join("tests/released/plugins-0.4.0").join(name), &bundle.path())?;
        for (part, plugin) in plugins {
            let built = extra_tool(&format!("target/released/plugins-0.4.0/{plugin}.wasm"));
            std::fs::copy(built, bundle.path().join(format!("{part}.wasm")))?;
        }
        let (code, report) = bundle.report(&["--fault", faults])?;
        assert_eq!((code, wrong(&report)), (Some(0), Vec::new()), "{name}: {report}");
        let inspected = String::from_utf8(bundle.author("inspect", &[])?.stdout)?;
        assert!(inspected.contains("remote@0.5.0") && inspected.contains("findings@0.5.0"), "{inspected}");
    }
    Ok(())
}
