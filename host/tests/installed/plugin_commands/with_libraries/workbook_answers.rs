//! The reader that opens a workbook with a Rust crate, on answers that openpyxl writes.

use waybill_tests::bundle_directory::wrong;
use waybill_tests::extra_tool;

use crate::answers::answer;
use crate::answers::converted::with_reader_of;

const WRITE: &str = "
import openpyxl
for name, result in [('good', 'Declined'), ('odd', 'Perhaps')]:
    book = openpyxl.Workbook()
    for row in [['pay', 1, 'Booked'], ['pay', 2, result, 'Groß & Söhne <closed>']]:
        sheet = book.create_sheet()
        sheet.append(['File', 'Order', 'Result', 'Reason'])
        sheet.append(row)
    book.save(name)
";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "downloads and builds crates: make examples"]
async fn a_host_reads_and_shows_what_openpyxl_writes() -> anyhow::Result<()> {
    let bundle = super::built("workbook-answers")?;
    let python = extra_tool("target/tools/python/bin/python");
    assert!(std::process::Command::new(&python).arg(bundle.path().join("write_sample.py")).status()?.success());
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));

    let acme = with_reader_of(&bundle).await?;
    std::fs::write(acme.path("write.py"), WRITE)?;
    acme.ok(&format!("'{python}' write.py"));
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    let odd = answer(&acme, "odd.xlsx", std::fs::read(acme.path("odd"))?).await?;
    acme.run(&format!("waybill answer show {odd}")).says(0, &["at line 4 has no known meaning", "pay | 2 | Perhaps"]);
    let good = answer(&acme, "good.xlsx", std::fs::read(acme.path("good"))?).await?;
    acme.tells("pay", "1 of 2 accepted").await?;
    acme.run("waybill job answers pay").says(0, &["Groß & Söhne <closed>"]);
    acme.ok(&format!("waybill answer download {good} --text --output saved/"));
    assert!(acme.read("saved/good.xlsx.txt")?.ends_with("pay\t2\tDeclined\tGroß & Söhne <closed>\n"));

    let manifest = String::from_utf8(bundle.read("partner.toml")?)?;
    bundle.write("partner.toml", &manifest.replace("period_seconds", "unpack = 'zip'\nperiod_seconds"))?;
    bundle.report(&["--bless"])?;
    assert!(String::from_utf8(bundle.read("tests/answers/results.xlsx.findings")?)?.contains("remove `unpack`"));
    Ok(())
}
