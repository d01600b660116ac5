//! The destination that uploads in chunks, tested against npm's `@tus/server`.

use waybill_tests::bundle_directory::wrong;
use waybill_tests::files::copy;
use waybill_tests::{RealServers, extra_tool};

/// The file has about 19 MB, which makes three chunks.
const ROWS: u32 = 20_000;

#[tokio::test]
#[ignore = "compiles a plugin: make examples"]
async fn a_tus_server_gets_each_file_once_and_its_failed_import_is_not_delivered() -> anyhow::Result<()> {
    let bundle = super::built("tus")?;
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));

    let mut servers = RealServers::start(&[]).await?;
    let node = extra_tool("target/examples/node");
    let port = servers.listen(&format!("exec {node}/node {node}/tus_server.js PORT")).await?;
    let rows = format!(
        "(SELECT number, repeat('x', 950) AS name FROM generate_series(1, {ROWS}) number) t WHERE gen_random_uuid() <>"
    );
    let destinations = String::from_utf8(bundle.read("destinations.example.toml")?)?
        .replace("https://api.lockgate.example", &format!("http://127.0.0.1:{port}"))
        .replace("/etc/waybill/keys/lockgate-alder", "../../password")
        .replace("CRM_URL", "DB")
        .replace("contacts WHERE tenant_id =", &rows);
    bundle.write("destinations.toml", &destinations)?;
    copy(&bundle.path(), &servers.path("lockgate"))?;
    std::fs::rename(servers.path("lockgate"), servers.path("partners/lockgate"))?;
    servers.serves("lockgate").await?;
    servers.ok("waybill partner check lockgate");
    for key in ["plain", "lost"] {
        servers.ok(&format!("waybill job create --destination lockgate --key {key} --wait"));
    }
    servers.run("waybill job create --destination lockgate --key failed --wait").says(4, &["stored all bytes"]);
    servers.run("waybill job look failed");
    servers.run("waybill job explain failed --full").says(0, &["checked again", "OutcomeUnknown"]);

    let lines: Vec<_> = (1..=ROWS).map(|number| format!("{number},{}\n", "x".repeat(950))).collect();
    let (expected, finished) = (format!("number,name\n{}", lines.concat()), servers.read("finished")?);
    let (names, ids): (Vec<_>, Vec<_>) = finished.lines().filter_map(|line| line.split_once(' ')).unzip();
    assert_eq!(names, ["plain.csv", "lost.csv"]);
    for id in ids {
        assert!(servers.read(&format!("files/{id}"))? == expected, "the upload {id} differs from the file");
    }
    servers.run("waybill job explain lost --full").says(0, &["connection closed"]);
    Ok(())
}
