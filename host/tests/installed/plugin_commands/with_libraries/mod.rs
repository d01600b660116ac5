//! The bundles in `plugins/examples`, whose plugins use real libraries. They take minutes to build, so only `make examples`
//! runs these tests. An outside tool judges each.

mod parquet;
mod typescript;
mod workbook;

use waybill_tests::BundleDirectory;

/// A copy of an example, built as its README says.
fn built(name: &str) -> anyhow::Result<BundleDirectory> {
    let bundle = BundleDirectory::example(name)?;
    let built = bundle.author("build", &[])?;
    anyhow::ensure!(built.status.success(), "{}", String::from_utf8_lossy(&[built.stdout, built.stderr].concat()));
    Ok(bundle)
}
