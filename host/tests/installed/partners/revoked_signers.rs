//! What becomes of files that are built but not yet sent when a key that has signed their bundle is revoked.

use waybill_tests::{Process, SftpPartner};

use super::signed_bundles::{requiring_signatures, sign};

const MANIFEST: &str = "partners/acme/partner.toml";
const UNTRUSTED: &str = "no longer trusted, because the signature of bob@example.com no longer counts";

const SET: &str = "[[member]]\nname = '{key}-1.csv'\nquery = 'rows'\n[[member]]\nname = '{key}-2.csv'\nquery = 'rows'";

/// Serves a bundle with these members and rules, which Ada and Bob have signed.
async fn signed_by_bob(members: &str, rules: &str) -> anyhow::Result<(SftpPartner, Process)> {
    let acme = requiring_signatures().await?;
    acme.edit(MANIFEST, "[options]", &format!("{members}\n[options]"));
    acme.rule("acme", rules);
    sign(&acme, "ada bob");
    let host = acme.host().await?;
    Ok((acme, host))
}

/// Replaces Bob's key with Eve's, who then signs the bundle with Ada. With `is_changed`, they sign other files.
async fn revoke_bob(acme: &SftpPartner, is_changed: bool) -> anyhow::Result<()> {
    acme.ok("sed -i '/^bob/d' allowed_signers; echo eve@example.com $(cat eve.pub) >>allowed_signers");
    acme.until("waybill status", "the signature of bob@example.com no longer counts").await?;
    if is_changed {
        acme.ok(&format!("echo '# reviewed' >>{MANIFEST}"));
    }
    acme.ok("rm partners/acme/signed-*");
    sign(acme, "ada eve");
    acme.until("waybill audit --target acme", "serves the destination again").await.map(drop)
}

/// Leaves the set `second` built and approved, but unsent, because its destination is disabled.
async fn with_approved_set() -> anyhow::Result<(SftpPartner, Process)> {
    let (acme, host) = signed_by_bob(SET, "same_content = 'wait'").await?;
    acme.delivered("first").await?;
    acme.tells(&acme.create("second"), "the same content").await?;
    acme.ok("waybill partner disable acme --reason audit; waybill job approve second --reason wanted");
    Ok((acme, host))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_approved_set_needs_a_new_approval() -> anyhow::Result<()> {
    let (acme, _host) = with_approved_set().await?;
    revoke_bob(&acme, true).await?;
    acme.ok("waybill partner resume acme --reason done");
    acme.tells("second", UNTRUSTED).await?.says(0, &["job approve", "approval by rosa no longer counts"]);
    acme.run("waybill status").says(4, &["second"]);
    assert_eq!(["second-1", "second-2"].map(|name| acme.publishes(name)), [0, 0]);

    acme.ok("waybill job approve second --reason 'the bundle was right'");
    acme.becomes("second", "Completed").await?;
    assert_eq!(["second-1", "second-2"].map(|name| acme.publishes(name)), [1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn it_needs_nobody_if_other_keys_have_signed_the_same_files() -> anyhow::Result<()> {
    let (acme, _host) = with_approved_set().await?;
    revoke_bob(&acme, false).await?;
    acme.ok("waybill partner resume acme --reason done");
    acme.becomes("second", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_that_has_begun_is_completed() -> anyhow::Result<()> {
    let (acme, _host) = signed_by_bob(SET, "").await?;
    let upload = acme.hold_close(".part");
    acme.create("begun");
    upload.reached().await?;
    acme.ok("waybill partner disable acme --reason audit");
    upload.open();
    acme.becomes("begun/1", "Completed").await?;
    revoke_bob(&acme, true).await?;
    acme.ok("waybill partner resume acme --reason done");
    acme.becomes("begun", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_unsent_piece_waits_for_a_decision() -> anyhow::Result<()> {
    let pieces = "[[member]]\nname = 'order-{value}.csv'\nquery = 'rows'\npieces = { by = 'id' }";
    let acme = requiring_signatures().await?;
    acme.edit(MANIFEST, "[options]", &format!("{pieces}\n[options]"));
    acme.set_query("SELECT generate_series(1, 3) AS id");
    acme.edit("partners/acme/destinations.toml", "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    acme.rule("acme", "sessions = 1");
    sign(&acme, "ada bob");
    let _host = acme.host().await?;
    let upload = acme.hold_close(".part");
    acme.create("run");
    upload.reached().await?;
    acme.ok("waybill partner disable acme --reason audit");
    upload.open();
    acme.completes(1).await?;
    revoke_bob(&acme, true).await?;
    acme.ok("waybill partner resume acme --reason done");

    let unsent = "SELECT delivery_key FROM export_jobs WHERE piece_of IS NOT NULL AND status = 'Queued'";
    let unsent = acme.ok(&format!("psql $DB -Atc \"{unsent}\"")).stdout;
    let [right, wrong] = unsent.lines().collect::<Vec<_>>()[..] else { anyhow::bail!("{unsent}") };
    for piece in [right, wrong] {
        acme.tells(piece, UNTRUSTED).await?;
    }
    acme.run("waybill status").says(4, &["approv"]);
    acme.ok(&format!(
        "waybill job approve {right} --reason checked; waybill job give-up {wrong} --reason forged --rows owed"
    ));
    acme.becomes(right, "Completed").await?;
    acme.becomes(wrong, "Canceled").await?;
    // The row of the refused piece is built again under the trusted bundle.
    acme.ok("waybill job create --destination acme --key next --wait --timeout 2min");
    assert_eq!(["order-1", "order-2", "order-3"].map(|name| acme.publishes(name)), [1; 3]);
    Ok(())
}
