//! The partner's answers, from fetching them to the resulting status of a job and its rows.

mod acceptance;
mod added;
mod backlog;
pub(super) mod converted;
mod doubts;
mod downloads;
mod encodings;
mod fetching;
mod figures;
mod judged;
mod labels;
mod large_files;
mod matching;
mod mentions;
mod notices;
mod opening;
mod possible_returns;
mod records;
mod rereading;
mod returns;
mod sepa;
mod several;
mod shared_account;
mod shared_folders;
mod told;

use waybill_tests::ApiHost;
use waybill_tests::SftpPartner;
use waybill_tests::api_host::Reply;

const MANIFEST: &str = "partners/acme/partner.toml";

/// The settings for answers with the header `file,row,result,reason`.
pub(super) const BY_FILE: &str =
    "delivery_column = 'file'\nrow_columns = 'row'\nresult_column = 'result'\nreason_columns = 'reason'";

/// Gives acme a reader for the files in its folder `out`. `keys` are added to the `[answers]` table, after its periods.
pub(super) fn read_answers(acme: &SftpPartner, keys: &str, options: &str) -> anyhow::Result<()> {
    acme.server.make_directory("/out")?;
    // Otherwise `status` and `doctor` always report that the tests' database runs without fsync.
    acme.ok("waybill doctor snooze database_settings --for 1d --reason tests");
    let table = format!("[answers]\nperiod_seconds = 600\nevery_seconds = 1\n{keys}\n[answers.options]\n{options}\n");
    Ok(std::fs::write(acme.path(MANIFEST), format!("{}\n{table}", acme.read(MANIFEST)?))?)
}

/// Puts an answer on the partner's server, waits until the host has read it, and returns its id.
pub(super) async fn answer(acme: &SftpPartner, name: &str, content: impl Into<Vec<u8>>) -> anyhow::Result<String> {
    acme.server.put(&format!("/out/{name}"), content)?;
    let read =
        format!("psql $DB -Atc \"SELECT 'read', id FROM answers WHERE name = 'out/{name}' AND read_at IS NOT NULL\"");
    Ok(acme.until(&read, "read|").await?.stdout.trim().trim_start_matches("read|").to_owned())
}

/// Edits the manifest while a host is running, and waits until the host has read the stored answers again.
async fn revise(acme: &SftpPartner, old: &str, new: &str) -> anyhow::Result<()> {
    let before = acme.ok("psql $DB -Atc \"SELECT digests ->> 'manifest' FROM destinations\"").stdout;
    acme.edit(MANIFEST, old, new);
    let state = format!(
        "SELECT 'unread', (SELECT count(rereads) FROM answers) FROM destinations WHERE digests ->> 'manifest' <> '{}'",
        before.trim()
    );
    acme.until(&format!("psql $DB -Atc \"{state}\""), "unread|0").await.map(drop)
}

/// Marks a job's refused rows to be sent again, through the route on which `job retry` is built.
fn release_refused(acme: &ApiHost, job: &str) -> Reply {
    let request = serde_json::json!({ "job": job, "refused": true, "reason": "again" });
    acme.admin.post("/v1/destinations/acme/row-releases", &request)
}
