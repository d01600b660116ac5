//! The payments and the set of files that `--keep` adds to the demo. They are sent with the program's own commands, and the
//! demo plays the bank.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use toml::Table;

use crate::customers::ALDER;
use crate::directory::DemoDirectory;
use crate::installation::Installation;
use crate::output::Output;
use crate::program::{ADMIN, Program};

const PAID: &str = "PAY-0611";
pub const AWAITING: &str = "PAY-0612";
pub const SET: &str = "ORDERS-0612";

/// Adds the bank and the partner of the set. A worker serves them a moment later.
pub async fn add_partners(demo: &Installation, directory: &DemoDirectory) -> anyhow::Result<()> {
    demo.customers.run(include_str!("showcase.sql")).await?;
    let (bank, larkspur) = (directory.servers().join("bank"), directory.servers().join("larkspur"));
    fs::create_dir_all(bank.join("status"))?;
    fs::create_dir_all(larkspur.join("in"))?;
    add_larkspur(&directory.partners().join("larkspur"), &larkspur, &demo.customers.url())?;
    let (to, from) = (bank.display().to_string(), demo.customers.url());
    let sql = "SELECT id, name, iban, amount, purpose FROM payments WHERE is_due ORDER BY id";
    let mut add = vec!["partner", "add", "bank", "--example", "sepa", "--to", &to, "--from", &from, "--sql", sql];
    add.extend(["--all-rows", "--approval", "--keep-files", "30d", "--tenant", ALDER.name]);
    for detail in ["sender=Alder Trading GmbH", "iban=DE89370400440532013000", "bic=COBADEFFXXX"] {
        add.extend(["--option", detail]);
    }
    demo.program.run::<Value>(&add, None).await.map(drop)
}

/// Writes the example bundle of a set, with a directory in place of its server.
fn add_larkspur(bundle: &Path, folder: &Path, crm_url: &str) -> anyhow::Result<()> {
    let query = |name: &str, columns: &str| {
        let sql = format!("SELECT {columns} FROM {name} WHERE tenant_id = :tenant::uuid ORDER BY 1, 2");
        Table::from_iter([("sql".to_owned(), sql.into()), ("url".to_owned(), crm_url.into())])
    };
    let destinations: Table = toml::toml! {
        [[destination]]
        id = "0b6e6a52-6d3f-4a8e-9d0c-3f6d1c9a0151"
        name = "larkspur"
        tenant = (ALDER.id.to_string())
        tenant_name = (ALDER.name)
        path = (folder.display().to_string())
        rules.keep_files = "30d"
        queries.customers = (query("customers", "number, name, country"))
        queries.orders = (query("orders", "number, customer, ordered_on"))
        queries.order_lines = (query("order_lines", "order_number, line, article, quantity"))
    };
    fs::create_dir_all(bundle)?;
    fs::write(bundle.join("destinations.toml"), destinations.to_string())?;
    Ok(fs::write(bundle.join("partner.toml"), include_str!("../../../plugins/bundles/larkspur/partner.toml"))?)
}

/// Returns a link that signs in as a second person, who can approve the payments that wait.
pub async fn deliver(demo: &Installation, directory: &DemoDirectory, output: Output) -> anyhow::Result<String> {
    let console = demo.sign_in_link.as_deref().and_then(|link| link.split("/login").next()).context("no console")?;
    let program = &demo.program;
    demo.wait_until("the bank and the set are served", async || {
        let served: Vec<Value> = program.run(&["partner", "list", "--tenant", ALDER.name], None).await?;
        Ok(served.iter().filter(|one| one.get("name").is_some_and(|name| name == "bank" || name == "larkspur")).count()
            == 2)
    })
    .await?;
    program.job::<Value>(ALDER, &["create", "--destination", "larkspur", "--key", SET]).await?;

    let checksum = await_approval(demo, PAID).await?;
    let approver = token(program, "finance@waybill.example", "approver").await?;
    let approve =
        ["job", "approve", PAID, "--checksum", &checksum, "--reason", "The totals agree", "--tenant", ALDER.name];
    program.run::<Value>(&approve, Some((console, &approver))).await?;
    told(demo, PAID, "/state", |state| state == "Completed").await?;
    output.step(&format!("{PAID}: a second person approves 2,000 payments, and they reach the bank"))?;

    let bank = directory.servers().join("bank");
    fs::write(bank.join("status/report.xml"), include_str!("report.xml"))?;
    program.run::<Value>(&["answer", "fetch", "bank", "--tenant", ALDER.name, "--as", ADMIN], None).await?;
    demo.customers.run("UPDATE payments SET is_due = true").await?;
    told(demo, PAID, "/standing/refused_rows", |refused| refused == 2).await?;
    output.step(&format!("{PAID}: the bank answers → 1,998 of 2,000 accepted"))?;
    await_approval(demo, AWAITING).await?;
    output.step(&format!("{AWAITING}: the query returns 3,850 payments; the 1,850 new ones await approval"))?;
    told(demo, SET, "/state", |state| state == "Completed").await?;
    output.step(&format!("{SET}: customers, orders and their lines arrive as one set, with a manifest"))?;

    let files = fs::read_dir(&bank)?.filter_map(|entry| fs::read_to_string(entry.ok()?.path()).ok());
    let payments: Vec<_> = files.map(|file| file.matches("<CdtTrfTxInf>").count()).collect();
    ensure!(payments == [2000], "the bank has files with {payments:?} payments, and should have one with 2,000");

    let admin = token(program, "admin", "admin").await?;
    let link: Value = program.run(&["console"], Some((console, &admin))).await?;
    Ok(link.get("url").and_then(Value::as_str).context("the host returned no sign-in link")?.to_owned())
}

async fn token(program: &Program, name: &str, role: &str) -> anyhow::Result<String> {
    let issued: Value =
        program.run(&["token", "create", name, "--role", role, "--all-tenants", "--as", ADMIN], None).await?;
    Ok(issued.get("token").and_then(Value::as_str).context("the response contains no token")?.to_owned())
}

/// Creates a job for the bank, and returns the checksum of its file once the file waits for approval.
async fn await_approval(demo: &Installation, key: &str) -> anyhow::Result<String> {
    const CHECKSUM: &str = "/recommended/action/checksum";
    demo.program.job::<Value>(ALDER, &["create", "--destination", "bank", "--key", key]).await?;
    told(demo, key, CHECKSUM, Value::is_string).await?;
    let story: Value = demo.program.run(&["job", "explain", key, "--tenant", ALDER.name], None).await?;
    Ok(story.pointer(CHECKSUM).and_then(Value::as_str).context("the file no longer awaits approval")?.to_owned())
}

/// Waits until the job's explanation has a wanted value at this place.
async fn told(demo: &Installation, key: &str, place: &str, is_wanted: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    demo.wait_until(&format!("{key} has the expected {place}"), async || {
        let story: Value = demo.program.run(&["job", "explain", key, "--tenant", ALDER.name], None).await?;
        Ok(story.pointer(place).is_some_and(&is_wanted))
    })
    .await
}
