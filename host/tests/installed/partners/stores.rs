//! Azure's containers, MinIO, and files that are sent in parts.

use waybill_tests::object_store::{Fault, Manners};
use waybill_tests::{ObjectStore, RealServers, RealStore};

use super::server_table::{partner_name, record_row};

/// Makes the file that is sent two parts long, with `--part-mib 5`.
pub fn enlarge_content(servers: &RealServers) {
    servers.ok("/usr/bin/head -c 5300000 /dev/urandom >content");
}

/// Fills a row of `docs/reference/servers.md`. curl puts the file whose name the second job finds taken.
async fn row(servers: &RealServers, store: &RealStore, title: &str, options: &str) -> anyhow::Result<()> {
    let name = partner_name(title);
    store.put(&format!("{name}-taken.dat"), b"theirs")?;
    servers.deliver(&name, &format!("{} {options}", store.options())).await?;
    let is_same = store.read(&format!("{name}.dat"))? == std::fs::read(servers.path("content"))?;
    assert!(is_same, "{title} has other bytes");
    assert!(!servers.send(&name, &format!("{name}-taken")).await?.1);
    assert_eq!(store.read(&format!("{name}-taken.dat"))?, b"theirs");
    record_row(servers, title, &[])
}

#[tokio::test]
async fn azurite_gets_its_files_and_a_wrong_credential_is_named() -> anyhow::Result<()> {
    let (servers, store) = (RealServers::start(&[]).await?, RealStore::azurite().await?);
    let with = |option: &str, file: &str| format!("--{option}-file '{}'", store.path(file).display());
    let (to, key) = (store.options(), with("account-key", "key"));
    servers.ok("umask 077; echo d3Jvbmc= >wrong");
    for (options, code, words) in [
        (to.clone(), 2, "--sas-token-file"),
        (format!("{to} --account-key-file wrong"), 4, "rejects the key of the account acme"),
        (format!("{to} {}", with("sas-token", "key")), 4, "`sig=`"),
        (format!("{to} {}", with("sas-token", "expired")), 4, "2020-01-01"),
        (format!("{to} {}", with("sas-token", "read-only")), 4, "needs the permissions"),
        (format!("{} {key}", to.replace("deliveries", "other")), 4, "no container \"other\""),
        ("--to gs://deliveries".to_owned(), 2, "Google Cloud Storage"),
    ] {
        servers.add("no", &options).says(code, &[words]).omits(&["Ivwu2HT3", "XrtZz1DS", "Y2FuYXJ5", "d3Jvbmc"]);
    }
    row(&servers, &store, "Azurite, with the account key", &key).await?;
    enlarge_content(&servers);
    let token = with("sas-token", "token");
    row(&servers, &store, "Azurite, with a SAS token, in parts", &format!("{token} --part-mib 5")).await?;
    assert_eq!(store.names()?.len(), 4, "a scratch file is left");
    servers.add("ending", &format!("{to} {} --no-check", with("sas-token", "expired"))).says(0, &[]);
    waybill_tests::wait::until("the token's end", async || {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        Ok(servers.run("waybill doctor").said.contains("ending expired at 2020-01-01").then_some(()))
    })
    .await?;
    Ok(())
}

#[tokio::test]
#[ignore = "make test-all"]
async fn minio_gets_its_files() -> anyhow::Result<()> {
    let (servers, store) = (RealServers::start(&[]).await?, RealStore::minio().await?);
    row(&servers, &store, "MinIO", "").await?;
    enlarge_content(&servers);
    row(&servers, &store, "MinIO, in parts", "--part-mib 5 --checksum").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn fen_09_parts_are_joined_once_and_no_ambiguous_reply_counts_as_not_delivered() -> anyhow::Result<()> {
    const FAILED: &[&str] = &["Failed/NotDelivered"];
    const OPEN: &[&str] = &["OutcomeUnknown"];
    // A later check may already have found the object.
    const THERE: &[&str] = &["OutcomeUnknown", "Completed"];
    let (servers, store) = (RealServers::start(&[]).await?, ObjectStore::start().await?);
    enlarge_content(&servers);
    let (content, keys) = (std::fs::read(servers.path("content"))?, store.key_files().options());
    let options = format!("--to s3://deliveries/in --store {} {keys} --part-mib 5", store.url());
    store.once("PART", "acme.dat", Fault::CutAfter);
    servers.deliver("acme", &options).await?;
    let sent = |key: &str| ["PUT", "PART", "JOIN", "ABORT"].map(|step| store.asked(step, &format!("/{key}.dat")).len());
    assert!(store.content("in/acme.dat").as_ref() == Some(&content) && store.asked("JOIN", "acme.dat")[0].conditional);
    assert_eq!(sent("acme"), [0, 3, 1, 0]);

    for (key, step, faults, states, requests) in [
        ("part-lost", "PART", &[Fault::Answer(503); 3][..], FAILED, [0, 3, 0, 1]),
        ("stalled", "PART", &[Fault::Stalled], THERE, [0, 3, 1, 0]),
        ("stays-stalled", "PART", &[Fault::Stalled; 3], FAILED, [0, 3, 0, 1]),
        ("reply-lost", "JOIN", &[Fault::CutAfter], THERE, [0, 2, 1, 0]),
        ("repeated", "JOIN", &[Fault::AnswerAfter(412)], THERE, [0, 2, 1, 1]),
        // The abort is confirmed, and no object is there. The partner may have taken it.
        ("aborted", "JOIN", &[Fault::Answer(412)], OPEN, [0, 2, 1, 1]),
        ("forgotten", "JOIN", &[Fault::Answer(404)], OPEN, [0, 2, 1, 0]),
        ("error-in-200", "JOIN", &[Fault::Answer(200)], OPEN, [0, 2, 1, 0]),
    ] {
        for fault in faults {
            store.once(step, &format!("/{key}.dat"), *fault);
        }
        let (job, _) = servers.send("acme", key).await?;
        let story = servers.ok(&format!("waybill job explain {job} --json")).json();
        assert!(states.iter().any(|state| story["state"] == *state), "{key}: {story}");
        assert_eq!(
            (sent(key), store.content(&format!("in/{key}.dat")).is_some()),
            (requests, states == THERE),
            "{key}"
        );
    }
    for (key, reply) in [("part-lost", "503 Faulty"), ("stays-stalled", "400 RequestTimeout")] {
        servers.run(&format!("waybill job explain {key}")).says(0, &[reply]).omits(&[
            "did not reply",
            "last step",
            "complete the delivery",
        ]);
    }

    // A wait applies to a whole store, so this case uses another one.
    let busy = ObjectStore::start().await?;
    servers
        .deliver("busy", &format!("--to s3://deliveries/in --store {} {}", busy.url(), busy.key_files().options()))
        .await?;
    busy.once("PUT", "/limited.dat", Fault::RetryAfter(3600));
    servers.send("busy", "limited").await?;
    servers.run("waybill job explain limited").says(0, &["503 SlowDown"]).omits(&["did not reply"]);
    servers.ok("waybill job create --destination busy --key next --file content");
    servers.run("waybill job explain next").says(0, &["`rate`"]).omits(&["unreachable"]);
    assert!(busy.asked("PUT", "/next.dat").is_empty());

    // The saved check shows that a PUT is refused, which says nothing about parts.
    store.set_manners(Manners { keeps_condition_of_parts: false, ..Manners::default() });
    servers.ok("waybill job create --destination acme --key unsafe --file content");
    waybill_tests::wait::until("the destination to need attention", async || {
        Ok(servers.run("waybill partner list --tenant main").said.contains("parts").then_some(()))
    })
    .await?;
    assert_eq!(sent("unsafe"), [0; 4]);
    servers.run("waybill partner check acme").says(4, &["part_mib", "sole_writer"]);
    Ok(())
}
