//! Secrets and personal data are planted, and then searched for in everything that comes out: the log of a host that works
//! with them, every row of the database, and what the commands print.

use std::path::Path;

use anyhow::Context as _;
use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, Creation, NewJob};
use waybill_tests::in_process_host::{DESTINATION, TENANT, compiled, plugins};
use waybill_tests::object_store::{ACCESS_KEY, SECRET_KEY};
use waybill_tests::sftp_server::Behaviour;
use waybill_tests::{InProcessHost, ObjectStore, Plan, Process, Reach, SftpServer, Sshd, ssh, wait};

use super::partners::waybill;

/// The second bundle's destination.
const TELLING: Uuid = Uuid::from_u128(0xde57_0002);
/// The third one's.
const DUMPING: Uuid = Uuid::from_u128(0xde57_0003);
/// The fourth one's.
const QUOTING: Uuid = Uuid::from_u128(0xde57_0004);
const URL_PASSWORD: &str = "canary-url-4711";
const PERSON: &str = "Canary Quillfeather";
const ADDRESS: &str = "canary.quillfeather@example.com";

/// Starts the program's host on the same database, logging all that it can.
fn serve(host: &InProcessHost, directory: &Path) -> anyhow::Result<Process> {
    let mut command = waybill_tests::program::command();
    command
        .env("WAYBILL_DATABASE_URL", host.database.url())
        .env("WAYBILL_PARTNERS", host.partners())
        .env("WAYBILL_DATA", directory.join("data"))
        .env("WAYBILL_PLUGIN_CACHE", compiled())
        .env("WAYBILL_LOG", "trace")
        .env("CRM_URL", host.database.url().replacen('@', &format!(":{URL_PASSWORD}@"), 1));
    Process::start(command.arg("serve"), directory.join("log"))
}

/// Adds the second bundle. Its builder reports the values that it reads, and its server needs a login key.
fn telling(host: &InProcessHost, server: &Sshd) -> anyhow::Result<()> {
    let (acme, other) = (host.partners().join("acme"), host.partners().join("telling"));
    std::fs::create_dir(&other)?;
    std::fs::copy(acme.join("destination.wasm"), other.join("destination.wasm"))?;
    std::fs::copy(plugins()?.join("misbehaving-builder.wasm"), other.join("builder.wasm"))?;
    let manifest = std::fs::read_to_string(acme.join("partner.toml"))?;
    std::fs::write(other.join("partner.toml"), manifest.replace("'acme'", "'telling'"))?;
    let reach = Reach::openssh(server)?;
    std::fs::write(
        other.join("destinations.toml"),
        format!(
            "[[destination]]\nid = '{TELLING}'\nname = 'telling'\ntenant = '{TENANT}'\nhost = '127.0.0.1'\nport = {}\nuser = '{}'\n\
             directory = '.'\nhost_keys = ['{}']\n{}\nsettings = {{ behaviour = 'tell', query = 'rows', name = 'contacts-{{key}}.csv' }}\n\
             [destination.queries.rows]\nurl_env = 'CRM_URL'\nsql = 'select name, email from crm.contacts where tenant_id = :tenant::uuid'\n",
            reach.port, reach.user, reach.host_key, reach.secret
        ),
    )?;
    Ok(())
}

/// Adds a bundle that delivers to a bucket, with a destination plugin that misbehaves as `settings` say.
fn misbehaving(
    host: &InProcessHost,
    store: &ObjectStore,
    name: &str,
    destination: Uuid,
    settings: &str,
) -> anyhow::Result<()> {
    let (acme, other) = (host.partners().join("acme"), host.partners().join(name));
    std::fs::create_dir(&other)?;
    std::fs::copy(acme.join("builder.wasm"), other.join("builder.wasm"))?;
    std::fs::copy(plugins()?.join("misbehaving-destination.wasm"), other.join("destination.wasm"))?;
    let manifest = std::fs::read_to_string(acme.join("partner.toml"))?;
    std::fs::write(other.join("partner.toml"), manifest.replace("'acme'", &format!("'{name}'")))?;
    std::fs::write(
        other.join("destinations.toml"),
        format!(
            "[[destination]]\nid = '{destination}'\nname = '{name}'\ntenant = '{TENANT}'\n{}\n\
             settings = {{ {settings}, query = 'rows', name = 'contacts-{{key}}.csv' }}\n\
             [destination.queries.rows]\nurl_env = 'CRM_URL'\nsql = 'select name, email from crm.contacts where tenant_id = :tenant::uuid'\n",
            store.place()
        ),
    )?;
    Ok(())
}

async fn create(host: &InProcessHost, destination: Uuid) -> anyhow::Result<Uuid> {
    let id = Uuid::now_v7();
    let job = NewJob {
        id,
        tenant: TENANT,
        destination,
        scope: serde_json::json!({}),
        not_before: None,
        priority: 0,
        delivery_key: id.simple().to_string(),
        created_by: "rosa".to_owned(),
    };
    anyhow::ensure!(store::create(&host.api, job, store::CreationDetails::default()).await? == Creation::Created);
    Ok(id)
}

/// Every row of every table of the host's own schema.
async fn rows(host: &InProcessHost) -> anyhow::Result<String> {
    let tables: Vec<String> =
        sqlx::query_scalar("SELECT format('%I', tablename) FROM pg_tables WHERE schemaname = 'public'")
            .fetch_all(&host.admin)
            .await?;
    let mut all = String::new();
    for table in tables {
        let rows: Vec<String> =
            sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SELECT one::text FROM public.{table} AS one")))
                .fetch_all(&host.admin)
                .await?;
        all.extend(rows.iter().map(|row| format!("{table}: {row}\n")));
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn plg_08_planted_secrets_and_personal_data_are_in_nothing_that_comes_out() -> anyhow::Result<()> {
    let (directory, keyed) = (tempfile::tempdir()?, Sshd::start().await?);
    let server = SftpServer::start(Behaviour::default()).await?;
    let host =
        InProcessHost::before(&Reach::in_process(&server, directory.path())?, Plan { rows: 1, ..Plan::default() })
            .await?;
    sqlx::query("UPDATE crm.contacts SET name = $1, email = $2 WHERE tenant_id = $3")
        .bind(PERSON)
        .bind(ADDRESS)
        .bind(TENANT)
        .execute(&host.admin)
        .await?;
    let destinations = host.partners().join("acme/destinations.toml");
    let text = std::fs::read_to_string(&destinations)?;
    let inline = text.lines().find(|line| line.starts_with("url = ")).context("no url")?.to_owned();
    std::fs::write(&destinations, text.replace(&inline, "url_env = 'CRM_URL'"))?;
    telling(&host, &keyed)?;
    let bucket = ObjectStore::start().await?;
    // The third bundle reports all that it was told, and the fourth a row's values wherever it can.
    misbehaving(&host, &bucket, "dumping", DUMPING, "behaviour = 'dump'")?;
    let quoted = format!("behaviour = 'quote', message = 'they have {PERSON} of {ADDRESS}'");
    misbehaving(&host, &bucket, "quoting", QUOTING, &quoted)?;

    let serving = serve(&host, directory.path())?;
    // Jobs can name a destination only once the host has registered it.
    for other in [TELLING, DUMPING, QUOTING] {
        wait::until("the other bundles to be served", async || Ok(store::destination_state(&host.api, other).await?))
            .await?;
    }
    let (delivered, told) = (create(&host, DESTINATION).await?, create(&host, TELLING).await?);
    let (dumped, quoted) = (create(&host, DUMPING).await?, create(&host, QUOTING).await?);
    host.until(quoted, Status::Completed).await?;
    host.until(dumped, Status::Completed).await?;
    host.until(delivered, Status::Completed).await?;
    host.until(told, Status::Failed).await?;
    let file = server.read(&InProcessHost::final_name(delivered)).context("nothing was delivered")?;
    assert!(String::from_utf8_lossy(&file).contains(PERSON), "the canary was not in the data");

    let mut printed = String::new();
    for arguments in [
        &["partner", "list"][..],
        &["partner", "show", "acme", "--full"],
        &["partner", "show", "telling", "--full"],
        &["partner", "check", &DESTINATION.to_string()],
        &["partner", "check", &TELLING.to_string()],
        &["plugin", "inspect", &host.partners().join("telling").display().to_string()],
        &["partner", "list", "--tenant", &TENANT.to_string()],
        &["job", "explain", &delivered.to_string(), "--full"],
        &["job", "explain", &told.to_string(), "--full"],
        &["job", "explain", &dumped.to_string(), "--full"],
        &["job", "explain", &quoted.to_string(), "--full"],
        &["job", "explain", &told.to_string()],
        &["job", "receipt", &quoted.to_string()],
        &["job", "list"],
    ] {
        for format in [&[][..], &["--json"]] {
            let ended = waybill(&host, &[arguments, format].concat()).await?;
            ended.says(0, &[]);
            printed += &ended.said;
        }
    }
    tokio::task::spawn_blocking(move || serving.stop()).await?;
    let log = std::fs::read_to_string(directory.path().join("log"))?;
    let database = rows(&host).await?;
    // Confirm that the right output is being searched: the plugin's messages are there, with the values masked.
    for said in [&log, &database, &printed] {
        assert!(said.contains("the first row holds (a value) and (a value)"), "{said}");
    }
    assert!(database.contains("they have (a value) of (a value)") && log.contains("they have (a value)"), "{log}");
    // The output includes everything that a plugin is told about its job and its destination.
    let dump = database.lines().find(|line| line.contains("Job {"));
    for told in ["behaviour", "dump", "contacts-{key}.csv", &dumped.simple().to_string()] {
        assert!(dump.is_some_and(|dump| dump.contains(told)), "{told} was not dumped: {dump:?}");
    }
    let key = std::fs::read_to_string(keyed.client_key())?;
    let key = key.lines().nth(2).context("the key is short")?;
    for canary in [ssh::PASSWORD, URL_PASSWORD, key, ACCESS_KEY, SECRET_KEY, PERSON, "Quillfeather", ADDRESS] {
        for (of, said) in [("log", &log), ("database", &database), ("commands", &printed)] {
            let line = said.lines().find(|line| line.contains(canary));
            assert!(line.is_none(), "{canary:?} is in the {of}: {}", line.unwrap_or_default());
        }
    }
    Ok(())
}
