//! The bundles in `plugins/examples`, whose plugins use real libraries. They take minutes to build, so only `make examples`
//! runs these tests. A third-party tool checks each.

mod parquet;
mod signed;
mod tus;
mod typescript;
mod workbook;
mod workbook_answers;

use waybill_tests::BundleDirectory;

/// A copy of an example, built as its README says.
fn built(name: &str) -> anyhow::Result<BundleDirectory> {
    let bundle = BundleDirectory::example(name)?;
    let built = bundle.author("build", &[])?;
    anyhow::ensure!(built.status.success(), "{}", String::from_utf8_lossy(&[built.stdout, built.stderr].concat()));
    Ok(bundle)
}

/// Has the example's case write its file, as the README says.
fn keep_file_as(bundle: &BundleDirectory, golden: &str) -> anyhow::Result<()> {
    let case = String::from_utf8(bundle.read("tests/orders.toml")?)?;
    bundle.write("tests/orders.toml", &format!("golden = '{golden}'\n{case}"))?;
    anyhow::ensure!(bundle.report(&["--fault", "plain", "--bless"])?.0 == Some(0), "the golden file was not written");
    Ok(())
}
