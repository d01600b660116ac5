//! A new bundle is put into use as the guides describe: its directory is added to a running host, `waybill job create` is
//! run, and the file arrives at the partner's server.
//!
//! The test writes only what an operator fills in: a server, an account and a tenant in the example of `destinations.toml`.
//! The bundles that `authored` builds and tests go through these steps.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use sqlx::Row as _;
use uuid::Uuid;
use waybill_tests::files::copy;
use waybill_tests::in_process_host::compiled;
use waybill_tests::{BundleDirectory, CommandOutput, Database, Process, Sshd, wait};

const TENANT: Uuid = Uuid::from_u128(0x7e4a_0009);
/// If it is not cached yet, a component in an interpreted language takes from some seconds to two minutes to compile,
/// depending on the machine.
const TO_COMPILE: Duration = Duration::from_secs(240);

/// The program with the settings of an operator's shell.
fn program(database: &Database, directory: &Path) -> Command {
    let mut command = waybill_tests::program::operator(database, TENANT);
    command.env("WAYBILL_PARTNERS", directory.join("partners")).env("WAYBILL_DATA", directory.join("data"));
    command.env("CRM_URL", database.url());
    command
}

/// The example that every new bundle contains, filled in as its comments ask.
fn filled_in(example: &str, server: &Sshd) -> anyhow::Result<String> {
    let places = [
        ("tenant = ", format!("'{TENANT}'")),
        ("host = ", "'127.0.0.1'".to_owned()),
        ("port = ", server.port().to_string()),
        ("user = ", format!("'{}'", server.user())),
        ("host_keys = ", format!("['{}']", server.host_key()?)),
        ("key_file = ", format!("'{}'", server.client_key().display())),
    ];
    let mut lines: Vec<String> = example.lines().map(str::to_owned).collect();
    for (begins, value) in places {
        let mut named = lines.iter_mut().filter(|line| line.starts_with(begins));
        let (Some(line), None) = (named.next(), named.next()) else { anyhow::bail!("not one {begins:?} in {example}") };
        *line = format!("{begins}{value}");
    }
    Ok(lines.join("\n"))
}

/// Puts the rows of the bundle's own case into the tenant's database.
async fn fill(database: &Database) -> anyhow::Result<()> {
    let admin = database.admin().await?;
    sqlx::query(
        "CREATE TABLE contacts (tenant_id uuid, country text, number integer, name text, city text, newsletter boolean)",
    )
    .execute(&admin)
    .await?;
    let rows = [
        (TENANT, "DE", 1, "Ada Lovelace", "Berlin", Some(true)),
        (TENANT, "DE", 2, "Jürgen \"Jo\" Groß", "Düsseldorf", Some(false)),
        (TENANT, "DE", 3, "O'Neil, Zoë", "Hamburg\nAltona", None),
        (TENANT, "FR", 4, "Another country's", "Paris", None),
        (Uuid::from_u128(0xbad), "DE", 5, "Another tenant's", "Berlin", None),
    ];
    for (tenant, country, number, name, city, newsletter) in rows {
        sqlx::query("INSERT INTO contacts VALUES ($1, $2, $3, $4, $5, $6)")
            .bind(tenant)
            .bind(country)
            .bind(number)
            .bind(name)
            .bind(city)
            .bind(newsletter)
            .execute(&admin)
            .await?;
    }
    Ok(())
}

/// Serves a bundle that `waybill plugin new` made, and has it deliver its own case's rows to OpenSSH's server.
pub async fn delivers(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let (server, database, around) = (Sshd::start().await?, Database::fresh().await?, tempfile::tempdir()?);
    let directory = around.path().canonicalize()?;
    fill(&database).await?;
    std::fs::create_dir(server.files().join("inbox"))?;
    let partners = directory.join("partners");
    std::fs::create_dir(&partners)?;
    // What other tests compiled is not compiled again.
    std::fs::create_dir(directory.join("data"))?;
    std::fs::create_dir_all(compiled())?;
    std::os::unix::fs::symlink(compiled(), directory.join("data/compiled"))?;

    let host = Process::start(program(&database, &directory).arg("serve"), directory.join("log"))?;
    let told = || host.log();

    // Copying takes time, so the bundle is copied to a place that no host reads, and moved into place as the last step.
    let example = String::from_utf8(bundle.read("destinations.example.toml")?)?;
    bundle.write("destinations.toml", &filled_in(&example, &server)?)?;
    copy(&bundle.path(), &partners.join(".acme"))?;
    std::fs::rename(partners.join(".acme"), partners.join("acme"))?;
    let admin = database.admin().await?;
    wait::until_within(TO_COMPILE, "the destination to be joined", async || {
        Ok(sqlx::query("SELECT id FROM destinations WHERE name = 'acme'").fetch_optional(&admin).await?)
    })
    .await
    .with_context(told)?;

    let create = ["job", "create", "--destination", "acme", "--scope", "country=DE", "--key", "K-1001", "--json"];
    let answer = CommandOutput::from(program(&database, &directory).args(create).output()?).json();
    let job: Uuid = answer.get("job").and_then(Value::as_str).context("it has no id")?.parse()?;
    let row = wait::until_within(TO_COMPILE, "the job to end", async || {
        let row = sqlx::query(
            "SELECT status, failure_reason, to_char(created_at AT TIME ZONE 'UTC', 'YYYYMMDD') AS day FROM export_jobs WHERE id = $1",
        )
        .bind(job)
        .fetch_one(&admin)
        .await?;
        let status: String = row.try_get("status")?;
        Ok((!["Queued", "Running", "Delivering"].contains(&status.as_str())).then_some(row))
    })
    .await
    .with_context(told)?;
    let stands: (String, Option<String>) = (row.try_get("status")?, row.try_get("failure_reason")?);
    assert_eq!(stands, ("Completed".to_owned(), None), "{}", told());

    // The partner has the file that the bundle's own case expects, and the trigger that starts its importer.
    let extension = if bundle.path().join("builder").exists() { "txt" } else { "csv" };
    let name = format!("contacts-{}-K-1001.{extension}", row.try_get::<String, _>("day")?);
    let mut there: Vec<(String, Vec<u8>)> = Vec::new();
    for entry in std::fs::read_dir(server.files().join("inbox"))? {
        let entry = entry?;
        there.push((entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path())?));
    }
    there.sort();
    let golden = bundle.read(&format!("tests/golden/contacts.{extension}"))?;
    let expected = [(name.clone(), golden), (format!("{name}.done"), Vec::new())];
    assert_eq!(there, expected);
    assert_eq!(server.times_created(&format!("inbox/{name}"))?, 1);
    Ok(())
}
