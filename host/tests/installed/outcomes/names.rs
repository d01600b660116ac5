//! Which delivery owns a final name, and which names can be used.

use waybill_tests::sftp_partner::{DECIDED, KEEPS, REUSED, login};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{Reach, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_that_is_unsafe_on_windows_needs_any_names_in_the_contract() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let host = acme.host().await?;
    acme.run("waybill job create --destination acme --key 10:00").says(4, &["`:`", "any_names"]);
    let manifest = "partners/acme/partner.toml";
    acme.edit(manifest, "{key}.csv", "at:{key}.csv");
    acme.run("waybill partner show acme").says(4, &["`:`", "any_names"]);
    acme.edit(manifest, "[contract]", "[contract]\nany_names = true");
    host.logs("the changed bundle is served").await?;
    acme.delivered("10:00").await?;
    assert_eq!(acme.publishes("at:10:00"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_accounts_are_two_name_spaces_unless_declared_shared() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    for name in ["second", "third"] {
        let reach = Reach { user: format!("partner-{name}"), ..Reach::in_process(&acme.server, &acme.path(""))? };
        acme.add(name, &format!("--tenant {name} {}", login(&reach)), &[]);
    }
    acme.edit("partners/third/destinations.toml", "\nuser =", "\nshared_names = true\nuser =");
    let _host = acme.serve(&["acme", "second", "third"]).await?;
    let deliver = |tenant, destination, key| {
        // Each account finds its folder empty.
        acme.server.collect(&format!("/{key}.csv"));
        acme.run(&format!("waybill job create --tenant {tenant} --destination {destination} --key {key} --wait"))
    };
    deliver("main", "acme", "a").says(0, &[]);
    deliver("second", "second", "a").says(0, &[]);
    deliver("third", "third", "a").says(4, &["Another tenant"]);
    // A shared name is stored as 0.1.0 stored all of them.
    deliver("third", "third", "b").says(0, &[]);
    deliver("second", "second", "b").says(4, &["Another tenant"]);
    assert_eq!((acme.publishes("a"), acme.publishes("b")), (2, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn jobs_wait_their_turn_for_a_reused_name() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.set_query("SELECT gen_random_uuid()::text");
    let _host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let first = acme.create("a");
    upload.reached().await?;
    let waiting = [acme.create("b"), acme.create("c")];
    for job in &waiting {
        acme.tells(job, &format!("\"a\" (job {first})")).await?;
    }
    upload.open();
    for job in &waiting {
        acme.becomes(job, "Completed").await?;
    }

    // Our own file is still ours after a correction.
    acme.ok(&format!("waybill job settle {} --outcome not-delivered --anyway {DECIDED}", acme.delivered("d").await?));
    let last = acme.delivered("e").await?;

    acme.server.always(When::Before, Action::Read, Fault::refuse(3, "write only"));
    let blind = acme.create("f");
    acme.becomes(&blind, "Failed/FinalNameOccupied").await?;
    acme.explain(&blind).says(0, &[&last, "read_back_mib"]);
    assert_eq!(acme.publishes("feed"), 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_spellings_of_an_address_are_one_server() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "[names]", "[names]\nfinal = 'day*.csv'");
    acme.edit("partners/acme/partner.toml", "name = \"{key}", "name = \"day1");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    host.stop();
    assert!(acme.server.collect("/day1.csv"));
    acme.edit("partners/acme/destinations.toml", "127.0.0.1", "0:0:0:0:0:ffff:7f00:1");
    let _host = acme.host().await?;
    acme.becomes(&acme.create("b"), "Failed/FinalNameOccupied").await
}
