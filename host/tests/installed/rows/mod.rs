//! Each row once: queries with a `row_key`. The files at the partner are the judge.

mod crossed;
mod decisions;
mod promise;
mod told;

use waybill_tests::{Process, SftpPartner};

const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// A partner whose query returns every row of `source.payments`, which begins with the ids 1 and 2.
pub(super) async fn payments(contract: &[&str], send: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(contract).await?;
    sql(
        &acme,
        "CREATE SCHEMA source; CREATE TABLE source.payments (id integer, amount integer DEFAULT 10, at timestamptz DEFAULT now())",
    );
    sql(&acme, "INSERT INTO source.payments VALUES (1), (2)");
    acme.set_query("SELECT id, amount FROM source.payments ORDER BY id");
    acme.edit(DESTINATIONS, "all_rows = true", &format!("all_rows = true\nrow_key = ['id']\nsend = '{send}'"));
    acme.rule("acme", rules);
    Ok(acme)
}

pub(super) fn sql(acme: &SftpPartner, statement: &str) {
    acme.ok(&format!("psql $DB -c \"{statement}\""));
}

pub(super) fn add(acme: &SftpPartner, id: u32) {
    sql(acme, &format!("INSERT INTO source.payments VALUES ({id})"));
}

/// The rows of the file `KEY.csv` at the partner.
pub(super) fn lines(acme: &SftpPartner, key: &str) -> Vec<String> {
    let file = String::from_utf8(acme.server.read(&format!("/{key}.csv")).unwrap()).unwrap();
    file.lines().skip(1).map(str::to_owned).collect()
}

async fn next_file(acme: &SftpPartner, key: &str) -> anyhow::Result<Vec<u32>> {
    acme.delivered(key).await.map(|_| ids(acme, key))
}

pub(super) fn ids(acme: &SftpPartner, key: &str) -> Vec<u32> {
    lines(acme, key).iter().map(|line| line.split(',').next().unwrap().parse().unwrap()).collect()
}

/// Stops the host, writes Waybill's tables to `dump.sql`, and starts a new host. A running host could hold the destination's
/// one session slot, and after the restore the test would wait up to a minute for that slot to expire.
pub async fn dump_while_stopped(acme: &SftpPartner, host: Process) -> anyhow::Result<Process> {
    host.stop();
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    acme.serve(&["acme"]).await
}
