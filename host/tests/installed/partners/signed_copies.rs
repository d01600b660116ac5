//! Of several signed copies, only the newest valid one delivers. Each copy gives its files a prefix of its own, so the
//! partner's server shows which one has sent a file.

use waybill_tests::{Process, SftpPartner};

use super::signed_bundles::{requiring_signatures, sign};
use crate::database::recoveries::recover;

const STOPPED: &str = "a host no longer serves bundle acme";

/// Makes the signed copy `copies/vN/acme`, whose `revision` is N and whose files are called `vN-KEY.csv`.
fn propose(acme: &SftpPartner, number: u8, edit: &str, keys: &str) {
    acme.ok(&format!(
        "mkdir -p copies/v{number}; cp -a partners/acme copies/v{number}; pushd copies/v{number}/acme
         sed -i -E '/^revision/d; s/^partner = .*/&\\nrevision = {number}/; s/(v.-)?\\{{key\\}}.csv/v{number}-{{key}}.csv/' partner.toml
         {edit}
         popd; for key in {keys}; do waybill partner sign copies/v{number}/acme --key $key --yes; done"
    ));
}

fn deploy(acme: &SftpPartner, number: u8, directory: &str) {
    acme.ok(&format!("mkdir -p {directory}; rm -f {directory}/acme/signed-*; cp -a copies/v{number}/acme {directory}"));
}

/// It scans its directory too seldom to notice anything during a test.
async fn late_host(acme: &SftpPartner) -> anyhow::Result<Process> {
    let host = acme.start(
        "sed 's/^plugins = .*/plugins = { every_seconds = 600 }/' waybill.toml >late.toml
         WAYBILL_PARTNERS=late exec waybill serve --config late.toml",
    )?;
    host.logs("the bundle is served").await.map(|()| host)
}

async fn hosts_refuse_nothing(acme: &SftpPartner) -> anyhow::Result<()> {
    acme.until("(waybill doctor || true) | grep 'PROBLEM [bh]' || echo agreed", "agreed").await.map(drop)
}

/// Waits until the rules that the database applies to all hosts are those of this copy.
async fn becomes_active(acme: &SftpPartner, number: u8) -> anyhow::Result<()> {
    let query = "psql $DB -Atc \"SELECT 'v' || revision FROM destinations WHERE name = 'acme'\"";
    acme.until(query, &format!("v{number}")).await.map(drop)
}

async fn all_go_out_under(acme: &SftpPartner, number: u8, keys: &[&str]) -> anyhow::Result<()> {
    let jobs: Vec<_> = keys.iter().map(|key| acme.create(key)).collect();
    for (job, key) in jobs.iter().zip(keys) {
        acme.becomes(job, "Completed").await?;
        assert_eq!(acme.publishes(&format!("v{number}-{key}")), 1, "{key}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn removing_a_signer_stops_a_running_bundle_but_a_bad_edit_or_a_damaged_file_does_not() -> anyhow::Result<()> {
    let acme = requiring_signatures().await?;
    propose(&acme, 1, "", "ada bob");
    deploy(&acme, 1, "partners");
    acme.ok("cp allowed_signers whole; printf '# J\\374rg\\ncarl ssh-ed25519 AAAAC3Nz\\n' >>allowed_signers; sed -i '1s/^/\\xef\\xbb\\xbf/' whole");
    acme.run("waybill config check").says(0, &["warning:", "line 5 must have a name"]);
    let host = acme.host().await?;
    acme.until("waybill status", "has a line that is ignored").await?.says(4, &[]);
    all_go_out_under(&acme, 1, &["started"]).await?;
    for (change, finding) in [("rm allowed_signers", "cannot be read"), (": >allowed_signers", "lists no signers")] {
        acme.ok(change);
        acme.until("waybill status", finding).await?;
    }
    acme.ok("sed '/^bob/s/AAAA/A/' whole >allowed_signers");
    acme.until("waybill status", "line 3 must have a name").await?;
    all_go_out_under(&acme, 1, &["damaged"]).await?;

    // Ada changes her key, and the list says when the old one can go.
    acme.ok("cp whole allowed_signers");
    sign(&acme, "laptop");
    let hosts = acme.until("waybill host list --json", "\"key\": null").await?.json();
    let signers = hosts[0]["report"]["signers"].as_array().into_iter().flatten();
    let needs: Vec<_> =
        signers.map(|one| format!("{} {} {}", one["name"], one["key"].is_null(), one["needed_for"])).collect();
    let (ada, bob) = ("\"ada@example.com\"", "\"bob@example.com\"");
    let one_key = format!("{ada} false []");
    assert_eq!(needs, [format!("{ada} true [\"acme\"]"), one_key.clone(), one_key, format!("{bob} false [\"acme\"]")]);
    acme.ok("sed -i 1d whole; cp whole allowed_signers; echo '# unsigned' >>partners/acme/partner.toml");
    acme.until("waybill audit --action bundle.refuse --csv", "partner.toml has changed").await?;
    all_go_out_under(&acme, 1, &["rotated"]).await?;
    assert!(!host.log().contains(STOPPED));

    // Bob's key is stolen while a file is on its way, and while the directory has that unsigned edit.
    let upload = acme.hold_close(".part");
    let under_way = acme.create("under-way");
    upload.reached().await?;
    acme.ok("sed '/^bob/d' whole >allowed_signers; echo eve@example.com $(cat eve.pub) >>allowed_signers");
    acme.until("waybill status", "the signature of bob@example.com no longer counts").await?;
    let waiting = acme.create("waiting");
    upload.open();
    acme.becomes(&under_way, "Completed").await?;
    acme.until("waybill partner show acme", "jobs wait").await?;
    acme.until("waybill audit --action bundle.refuse --csv", STOPPED).await?;
    propose(&acme, 2, "", "laptop eve");
    deploy(&acme, 2, "partners");
    acme.becomes(&waiting, "Completed").await?;
    acme.until("waybill audit --target acme", "serves the destination again").await?;
    assert_eq!(["v1-waiting", "v2-waiting"].map(|key| acme.publishes(key)), [0, 1]);
    hosts_refuse_nothing(&acme).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_host_stops_even_after_a_restore_and_a_rollback_needs_new_signatures() -> anyhow::Result<()> {
    let acme = requiring_signatures().await?;
    propose(&acme, 1, "", "ada bob");
    for directory in ["partners", "late"] {
        deploy(&acme, 1, directory);
    }
    let (host, late) = (acme.host().await?, late_host(&acme).await?);
    acme.ok("pg_dump --clean $DB >dump.sql");

    propose(&acme, 2, "", "ada bob");
    deploy(&acme, 2, "partners");
    host.logs("the changed bundle is served").await?;
    all_go_out_under(&acme, 2, &["a", "b", "c", "d"]).await?;

    // The signers are not shown an outdated copy as the active one.
    acme.ok("mkdir proposed; cp -a copies/v1/acme proposed; echo '# harmless' >>proposed/acme/partner.toml");
    let review = "waybill partner sign proposed/acme --dry-run";
    acme.run(review).says(0, &["is the active copy", "- revision = 2", "+ # harmless"]);
    acme.run(&format!("WAYBILL_PARTNERS=late {review}")).says(0, &["whole bundle", "NOT the active copy", "v1-{key}"]);
    acme.run(&format!("WAYBILL_DATABASE_URL= WAYBILL_PARTNERS=late {review}")).says(0, &["may be OUTDATED"]);
    acme.run("WAYBILL_PARTNERS=late waybill partner list").says(0, &["is not newer"]);

    host.stop();
    late.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    let late = acme.start("WAYBILL_PARTNERS=late exec waybill serve")?;
    late.logs("the bundle is served").await?;
    acme.ok("pg_dump --clean --if-exists $DB >dump.sql");
    let host = acme.serve(&["acme"]).await?;
    late.logs(STOPPED).await?;
    recover(&acme);
    all_go_out_under(&acme, 2, &["e", "f", "g"]).await?;
    acme.until("WAYBILL_PARTNERS=late waybill partner show acme", "hosts with a valid copy send its files").await?;
    acme.run("waybill partner show acme").omits(&["refuse", "previous"]);

    // Running hosts tell a restored database again which copy is the newest, and which they have given up.
    // Their statements can deadlock with those of the restore, which is then repeated.
    acme.until("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql && echo 'all restored'", "all restored").await?;
    becomes_active(&acme, 2).await?;
    let serving =
        "psql $DB -Atc \"SELECT count(*) || ' outdated' FROM served_versions AS served JOIN destination_versions
                       USING (destination_id, digest) WHERE revision = 1 AND is_still_served(served)\"";
    acme.until(serving, "0 outdated").await?;
    recover(&acme);

    // Going back takes new signatures, and then the lower revision is no obstacle.
    deploy(&acme, 1, "partners");
    host.logs("is not newer").await?;
    acme.run("waybill partner sign acme --key ada --yes").says(0, &["delete signed-files.txt"]);
    acme.ok("rm partners/acme/signed-files.txt");
    sign(&acme, "ada bob");
    acme.ok("cp -a partners/acme late");
    becomes_active(&acme, 1).await?;
    hosts_refuse_nothing(&acme).await?;
    all_go_out_under(&acme, 1, &["h", "i"]).await?;

    // This copy leaves the partner no destination in this database.
    acme.ok("WAYBILL_ADMIN_URL=$DB waybill migrate --environment production");
    propose(&acme, 3, "sed -i \"s/^name = .*/&\\nenvironment = 'test'/\" destinations.toml", "ada bob");
    deploy(&acme, 3, "partners");
    acme.until("waybill host list", STOPPED).await?;
    let waiting = acme.create("after-the-end");
    acme.until("waybill doctor", "No running worker has loaded the bundle").await?;
    acme.becomes(&waiting, "Queued").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn signers_see_one_deleted_line_under_its_destination_and_cannot_sign_a_bundle_with_an_unprotected_address()
-> anyhow::Result<()> {
    let acme = requiring_signatures().await?;
    acme.ok("cd partners/acme; echo $DB >database-url; $PROGRAMS/chmod 600 database-url
             sed -i \"s/^url.*/url_file = 'database-url'/; s/^scope = .*/&\\napproval = true/\" destinations.toml; mv destinations.toml ../../one
             for n in {10..39}; do sed \"s/^id = .*/id = '00000000-0000-4000-8000-0000000000$n'/; s/^name = .*/name = 'branch-$n'/\" ../../one; done >destinations.toml");
    let refusal = "`url_file` names database-url, which signatures cannot protect";
    acme.run("waybill partner sign partners/acme --dry-run").says(4, &[refusal]);
    acme.run("waybill config check").says(4, &[refusal]);
    acme.ok("mv partners/acme/database-url .; sed -i \"s|'database-url'|'$PWD/database-url'|\" partners/acme/destinations.toml");
    sign(&acme, "ada bob").says(0, &[]);
    let _host = acme.serve(&["acme"]).await?;

    acme.ok("mkdir proposed; cp -a partners/acme proposed; sed -i '/branch-12/,/branch-13/{/^approval/d}' proposed/acme/destinations.toml");
    let change = &acme.ok("waybill partner sign proposed/acme --dry-run --json").json()["changes"][0];
    assert_eq!(change["lines"], serde_json::json!(["- approval = true"]));
    let shown = acme.ok("waybill partner sign proposed/acme --dry-run").stdout;
    let heading = shown.split("- approval = true").next().and_then(|before| before.rsplit("@ line").next());
    assert!(heading.is_some_and(|text| text.contains("destination branch-12") && text.contains("scope")), "{shown}");
    assert!(shown.lines().count() < 20, "{shown}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_copy_with_one_refused_destination_changes_nothing_and_outdates_no_other() -> anyhow::Result<()> {
    let acme = requiring_signatures().await?;
    propose(&acme, 1, "", "ada bob");
    deploy(&acme, 1, "partners");
    acme.ok("waybill partner add other --to . --from-env DB --all-rows --sql 'SELECT 1' --no-check
             for key in ada bob; do waybill partner sign other --key $key --yes; done")
        .says(0, &["each of 2 people"]);
    let host = acme.serve(&["acme", "other"]).await?;
    let namesake = "sed \"s/^id = .*/id = '00000000-0000-4000-8000-000000000002'/; s/^name = .*/name = 'other'/\"";
    propose(&acme, 2, &format!("{namesake} ../../v1/acme/destinations.toml >>destinations.toml"), "ada bob");
    deploy(&acme, 2, "partners");
    host.logs("a signed change takes effect only as a whole").await?;
    all_go_out_under(&acme, 1, &["a"]).await?;
    acme.run("waybill partner sign copies/v1/acme --dry-run").says(0, &["whole bundle", "NOT the active copy"]);

    deploy(&acme, 1, "partners");
    hosts_refuse_nothing(&acme).await?;
    all_go_out_under(&acme, 1, &["b"]).await?;

    // An approver learns that a waiting file comes from settings that have been replaced.
    propose(&acme, 3, "sed -i 's/^scope = .*/&\\napproval = true/' destinations.toml", "ada bob");
    deploy(&acme, 3, "partners");
    becomes_active(&acme, 3).await?;
    let job = acme.create("c");
    acme.tells(&job, "a second person").await?.omits(&["earlier settings"]);
    acme.ok("mkdir proposed; cp -a partners/other copies/v1/acme proposed");
    acme.run("waybill config plan proposed").says(4, &["is not newer"]);
    acme.ok("rm proposed/acme/signed-files.txt; for key in ada bob; do waybill partner sign proposed/acme --key $key --yes; done");
    acme.run("waybill config plan proposed").says(0, &["rules.approval: true"]);
    propose(&acme, 4, "", "ada bob");
    deploy(&acme, 4, "partners");
    acme.tells(&job, "built under earlier settings, signed by ada@example.com, bob@example.com").await?;
    acme.run("waybill partner add more --bundle acme --to . --no-check").says(0, &["waybill partner sign"]);
    Ok(())
}
