//! An API that refuses an import in a reply with status 200. The tests check which rows the API has kept.

use serde_json::json;
use waybill_tests::SftpPartner;

use super::import_api::{ImportApi, Mishap};
use super::imports::{add_crm, guide};

/// Adds contacts with these names, and sends what is due.
fn send(acme: &SftpPartner, key: &str, names: &[&str]) -> String {
    let names = names.join(",");
    acme.ok(&format!("psql $DB -c \"INSERT INTO source.contacts (name) SELECT unnest('{{{names}}}'::text[])\""));
    acme.create_at("crm", key)
}

async fn headline_becomes(acme: &SftpPartner, key: &str, headline: &str) -> anyhow::Result<()> {
    let explain = format!("waybill job explain {key} --json");
    assert_eq!(acme.until(&explain, headline).await?.json()["headline"], headline);
    Ok(())
}

/// Corrects the rows and follows the advice for a refused file, with no flag that overrides a guard.
async fn send_again(acme: &SftpPartner, key: &str) -> anyhow::Result<()> {
    acme.ok("psql $DB -c \"UPDATE source.contacts SET name = 'good'\"");
    acme.ok(&format!("waybill job settle {key} --outcome not-delivered --reason refused --evidence api"));
    acme.ok(&format!("waybill job retry {key} --reason corrected --wait"));
    acme.until(&format!("waybill job explain {key}"), "2 of 2 accepted").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_failed_import_is_a_refusal_only_if_the_partner_has_kept_nothing() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(100).await?);
    add_crm(&acme, &api.url(), &guide("api.stage.create"))?;
    let _host = acme.serve(&["crm"]).await?;

    send(&acme, "none", &["fatal", "good"]);
    headline_becomes(&acme, "none", "crm refused none.csv: The disk is full.").await?;
    acme.run("waybill status").says(4, &["none"]);
    send_again(&acme, "none").await?;
    assert_eq!(api.taken(), [1, 2]);

    // Only the status route can report this failure, because the reply to the commit is lost.
    api.once("PATCH", Mishap::Unanswered);
    send(&acme, "lost", &["fatal", "good"]);
    acme.tells("lost", "from the status route").await?;
    headline_becomes(&acme, "lost", "crm refused lost.csv: The disk is full.").await?;
    acme.run("waybill partner resume crm");
    send_again(&acme, "lost").await?;
    assert_eq!(api.taken(), [1, 2, 3, 4]);

    send(&acme, "half", &["good", "fatal"]);
    headline_becomes(&acme, "half", "crm failed to import half.csv: The disk is full.").await?;
    acme.run("waybill status").says(4, &["Disputed", "The disk is full"]);
    acme.run("waybill row find 6").omits(&["accepted it"]);
    acme.run("waybill job explain half").says(0, &["Next: Ask the partner which rows they have imported"]);
    let id = acme.ok("psql $DB -Atc 'SELECT id FROM answers WHERE needs_person'").stdout.trim().to_owned();
    let advice = format!("waybill answer add --job JOB --result partly-accepted --refused KEY --for {id}");
    acme.run(&format!("waybill answer show {id}")).says(0, &[&advice]).omits(&["cannot be read", "download"]);
    acme.ok(&format!("{} --reason 'asked by phone'", advice.replace("JOB", "half").replace("KEY", "6")));
    acme.ok("psql $DB -c \"UPDATE source.contacts SET name = 'good'\"; waybill job retry half --reason corrected");
    acme.create_at("crm", "rest");
    acme.until("waybill row find 6", "accepted it").await?;
    assert_eq!(api.taken(), [1, 2, 3, 4, 5, 6]);

    // Settling this job either way would lose a row or repeat one.
    api.once("PATCH", Mishap::Unanswered);
    send(&acme, "cut", &["good", "fatal"]);
    acme.until("waybill job explain cut", "which rows they have imported").await?;
    acme.run("waybill status").says(4, &["Disputed", "The disk is full"]);
    acme.ok("waybill answer add --job cut --result partly-accepted --refused 8 --reason 'asked by phone'");
    acme.ok("psql $DB -c \"UPDATE source.contacts SET name = 'good'\"; waybill job retry cut --reason corrected");
    acme.run("waybill partner resume crm");
    acme.create_at("crm", "last");
    acme.until("waybill row find 8", "accepted it").await?;
    assert_eq!(api.taken(), [1, 2, 3, 4, 5, 6, 7, 8]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bundle_that_lists_a_failure_as_ready_accepts_no_row_of_a_failed_import() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(100).await?);
    let tables = guide("api.stage.create").replace("ready_values = [", "ready_values = ['Failed', ");
    let is_released =
        |line: &&str| !["refused_values", "accepted_count", "reason ="].iter().any(|key| line.starts_with(key));
    add_crm(&acme, &api.url(), &(tables.lines().filter(is_released).collect::<Vec<_>>().join("\n") + "\n"))?;
    let _host = acme.serve(&["crm"]).await?;

    send(&acme, "all", &["fatal", "good"]);
    acme.until("waybill answer list", "errors/all").await?;
    acme.run("waybill job explain all").omits(&["2 of 2 accepted"]);
    headline_becomes(&acme, "all", "crm failed to import all.csv: state Failed.").await?;
    acme.run("waybill status").says(4, &["Disputed"]);
    acme.ok("waybill answer add --job all --result refused --reason 'asked by phone'");
    send_again(&acme, "all").await?;
    assert_eq!(api.taken(), [1, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_value_in_a_reply_with_status_200_refuses_a_commit_or_a_stage() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(100).await?);
    let said = "field = 'state'\nreason = 'errors[0]/message'\ndelivered_values";
    let tables = guide("api.stage.create")
        .replace("[api.stage.upload]", &format!("[api.stage.upload]\n{said} = ['open']"))
        .replace("[api.commit]", &format!("[api.commit]\n{said} = ['queued']\nrefused_values = ['full']"));
    add_crm(&acme, &api.url(), &tables)?;
    let _host = acme.serve(&["crm"]).await?;
    let full = json!({ "state": "full", "errors": [{ "message": "Too many imports" }] });

    api.replies_once("PATCH", &full);
    acme.becomes(&send(&acme, "commit", &["good"]), "Failed/NotDelivered").await?;
    headline_becomes(&acme, "commit", "crm refused commit.csv: Too many imports.").await?;
    acme.ok("waybill job retry commit --reason later --wait");

    api.replies_once("PUT", &full);
    acme.becomes(&send(&acme, "stage", &["good"]), "Failed/NotDelivered").await?;
    acme.explain("stage").says(0, &["Too many imports"]);
    acme.ok("waybill job retry stage --reason later --wait");
    assert_eq!(api.taken(), [1, 2]);
    Ok(())
}
