//! Queries with a `row_key`, which send each row once. The tests check the files that the partner has received.

mod audited;
mod bad_rows;
mod changed_minds;
mod crossed;
mod decisions;
mod first_files;
mod giving_up;
mod keys;
mod lists;
mod lost_members;
mod moving;
mod ordinary;
mod owed;
mod parallel_pieces;
mod periods;
mod pieces;
pub(super) mod plans;
mod promise;
mod purged;
mod questions;
pub(super) mod sets;
mod single_rows;
mod sources;
mod status;
mod together;
mod told;
mod watermarks;
mod write_off_groups;
mod write_offs;

use waybill_tests::{Process, SftpPartner};

const MANIFEST: &str = "partners/acme/partner.toml";
const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// A partner whose query returns every row of `source.payments`, which begins with the ids 1 and 2.
pub(super) async fn payments(contract: &[&str], send: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    Ok(with_payments(SftpPartner::new(contract).await?, send, rules))
}

pub(super) fn with_payments(acme: SftpPartner, send: &str, rules: &str) -> SftpPartner {
    sql(
        &acme,
        "CREATE SCHEMA source; CREATE TABLE source.payments (id integer, amount integer DEFAULT 10, at timestamptz DEFAULT now())",
    );
    sql(&acme, "INSERT INTO source.payments VALUES (1), (2)");
    acme.set_query("SELECT id, amount FROM source.payments ORDER BY id");
    acme.edit(DESTINATIONS, "all_rows = true", &format!("all_rows = true\nrow_key = ['id']\nsend = '{send}'"));
    acme.rule("acme", rules);
    acme
}

/// Like `payments`, but the query has a watermark and a lookback of one day, as in the guide. `keys` are further settings of
/// the query. The rows 1 and 2 are three days old.
pub(super) async fn with_margin(send: &str, keys: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = with_payments(SftpPartner::with_clock(&[waybill_tests::sftp_partner::KEEPS]).await?, send, rules);
    acme.edit(
        DESTINATIONS,
        "ORDER BY id",
        "WHERE at >= :delivered_until::timestamptz - interval '1 day' AND amount > 0 ORDER BY id",
    );
    acme.edit(DESTINATIONS, "row_key =", &format!("{keys}\nrow_key ="));
    sql(&acme, "UPDATE source.payments SET at = now() - interval '3 days'");
    Ok(acme)
}

/// The state of the delivery, taking its owed rows into account.
pub(super) fn state(acme: &SftpPartner, key: &str) -> String {
    acme.ok(&format!("waybill job explain {key} --json")).json()["keyed_rows"]["owed"]["state"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Edits the destination, and returns a host that serves the new version.
async fn edited(acme: &SftpPartner, host: Process, old: &str, new: &str) -> anyhow::Result<Process> {
    host.stop();
    acme.edit(DESTINATIONS, old, new);
    acme.serve(&["acme"]).await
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
