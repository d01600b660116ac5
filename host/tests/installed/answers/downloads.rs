//! A file in an answer folder is either stored or reported, wherever it is and whatever its name is.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;

use waybill_tests::installation::login;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{FtpsServer, Operation, SftpPartner, Sshd};

use super::several::interchange;
use super::{MANIFEST, answer, read_answers};

const COLUMNS: &str = "delivery_column = 'file'\nresult_column = 'result'";

/// Puts a file into the folder, and removes it when the host's first request of this kind for it arrives. That request
/// then goes on, or meets the fault that `fault` makes of the gate.
async fn vanishes_at(
    acme: &SftpPartner,
    name: &str,
    content: &str,
    action: Action,
    fault: fn(Gate) -> Fault,
) -> anyhow::Result<()> {
    let (gate, path) = (Gate::default(), format!("/out/{name}"));
    let (mut fault, own) = (Some(fault(gate.clone())), path.clone());
    acme.server
        .hook(move |event| fault.take_if(|_| (event.when, event.action, event.path) == (When::Before, action, &own)));
    acme.server.put(&path, content)?;
    gate.reached().await?;
    assert!(acme.server.collect(&path));
    gate.open();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_vanishes_during_its_download_is_reported_but_a_temporary_name_is_not() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", COLUMNS)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;

    acme.server.put("/out/next.csv.part", "file,res")?;
    vanishes_at(&acme, "renamed", "file,res", Action::Open, Fault::Wait).await?;
    answer(&acme, "whole", "file,result\npay,ok\n").await?;
    acme.run("waybill doctor").omits(&["answer_needs_person", "answers_not_fetched"]);

    vanishes_at(&acme, "once", "file,result\npay,rejected\n", Action::Read, Fault::CutThen).await?;
    acme.until("waybill status", "vanished from the server").await?.says(4, &["out/once"]);
    assert_eq!(acme.count("answers"), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_download_that_cannot_be_stored_is_kept_until_it_can() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", COLUMNS)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;

    acme.ok("psql $DB -c 'ALTER TABLE uploads ADD CONSTRAINT disk_is_full CHECK (false) NOT VALID'");
    vanishes_at(&acme, "once", "file,result\npay,rejected\n", Action::Close, Fault::Wait).await?;
    acme.until("waybill doctor", "answers_not_fetched").await?;
    acme.ok("psql $DB -c 'ALTER TABLE uploads DROP CONSTRAINT disk_is_full'");
    acme.until("waybill job answers pay", "out/once").await?.says(0, &["refused"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_is_listed_but_never_found_is_reported() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", COLUMNS)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    acme.server.hook(|event| {
        let is_hidden = (event.when, event.action, event.path) == (When::Before, Action::Stat, "/out/ghost");
        is_hidden.then(|| Fault::Refuse { code: 2, text: "No such file".to_owned() })
    });
    acme.server.put("/out/ghost", "file,result\npay,rejected\n")?;
    acme.until("waybill doctor", "is listed, but").await?.says(4, &["out/ghost"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn orders_that_vanish_when_they_are_read_give_one_finding_that_can_be_snoozed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'x12'\nname = 'out/*'", "")?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    let order = interchange("PO", "850", "BEG*00*SA*7~");

    answer(&acme, "stays", order.as_str()).await?;
    acme.run("waybill doctor").omits(&["other_files_taken"]);
    vanishes_at(&acme, "first", &order, Action::Close, Fault::Wait).await?;
    acme.until("waybill doctor", "other_files_taken").await?.says(4, &["acme: out/"]);
    acme.ok("waybill doctor snooze other_files_taken --for 30d --reason 'nobody needs them'");
    vanishes_at(&acme, "second", &order, Action::Close, Fault::Wait).await?;
    answer(&acme, "last", order).await?;
    acme.ok("waybill status");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_whose_name_is_not_utf_8_is_fetched_over_each_protocol() -> anyhow::Result<()> {
    let (acme, ssh, ftps) = (SftpPartner::new(&[]).await?, Sshd::start().await?, FtpsServer::start("proftpd").await?);
    let trust = format!("--ca-file {} --sole-writer mail", ftps.path("authority.pem").display());
    let places = [
        ("ssh", format!("{} --host-key '{}'", login(&ssh), ssh.host_key()?), ssh.files().to_owned()),
        ("ftps", format!("{} {trust}", ftps.login()), ftps.path("files")),
        ("local", format!("--to file://{}", acme.path("share").display()), acme.path("share")),
    ];
    acme.ok("rm -r partners/acme");
    for (name, to, folder) in &places {
        std::fs::create_dir_all(folder.join(OsStr::from_bytes(b"out/f\xe9v")))?;
        acme.add(name, to, &[KEEPS]);
        let reader = format!(
            "[answers]\nbuiltin = 'csv'\nname = 'out/*/*.csv'\nperiod_seconds = 600\nevery_seconds = 1\n[answers.options]\n{COLUMNS}"
        );
        acme.ok(&format!("echo \"{reader}\" >>partners/{name}/partner.toml"));
    }
    let _host = acme.serve(&["ssh", "ftps", "local"]).await?;
    for (name, _, folder) in places {
        acme.becomes(&acme.create_at(name, name), "Completed").await?;
        std::fs::write(
            folder.join(OsStr::from_bytes(b"out/f\xe9v/R\xfcckgabe 5%.csv")),
            format!("file,result\n{name},rejected\n"),
        )?;
        acme.until(&format!("waybill job answers {name}"), "out/f%E9v/R%FCckgabe 5%25.csv")
            .await?
            .says(0, &["refused"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn answers_and_acknowledgments_are_found_in_dated_folders_without_listing_the_old_ones() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[
        KEEPS,
        "acknowledgment = { refuse_name = 'out/*/error/{final.name}', period_seconds = 600 }",
    ])
    .await?;
    acme.frequent_checks();
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*/*.txt'", COLUMNS)?;
    // This server shows no times, so only the names can tell which folders are old.
    acme.server.set_behaviour(waybill_tests::sftp_server::Behaviour { times: false, ..Default::default() });
    let today = acme.ok("psql $DB -Atc 'SELECT current_date'").stdout.trim().to_owned();
    for folder in ["2021-03-04", "2021-03-04/error", &today, &format!("{today}/error")] {
        acme.server.make_directory(&format!("/out/{folder}"))?;
    }
    let _host = acme.host().await?;
    acme.server.forget();
    acme.delivered("first").await?;
    acme.delivered("second").await?;

    answer(&acme, &format!("{today}/result.txt"), "file,result\nfirst,ok\n").await?;
    acme.run("waybill job answers first").says(0, &["2 of 2 accepted"]);
    acme.server.put(&format!("/out/{today}/error/second.csv"), "")?;
    acme.tells("second", "refused").await?;
    let is_old = |operation: &Operation| matches!(operation, Operation::List { path } if path.contains("2021"));
    assert!(!acme.server.log().iter().any(|logged| is_old(&logged.operation)));

    acme.server.hook(|event| {
        let is_closed = event.action == Action::List && event.path.ends_with("/error");
        is_closed.then(|| Fault::Refuse { code: 3, text: "Permission denied".to_owned() })
    });
    acme.until("waybill doctor", "unclear_answer").await?.says(4, &[&format!("out/{today}/error")]);

    acme.edit(MANIFEST, "out/*/error", "out/*/*/error");
    acme.run("waybill plugin inspect partners/acme").says(4, &["a refusal would go unseen"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_delivered_file_gets_the_mode_that_the_partner_demands() -> anyhow::Result<()> {
    let (acme, server) = (SftpPartner::new(&[]).await?, Sshd::start().await?);
    acme.ok("rm -r partners/acme");
    acme.add("acme", &format!("{} --host-key '{}'", login(&server), server.host_key()?), &[KEEPS]);
    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\nfile_mode = 'rw'");
    acme.run("waybill partner check acme").says(3, &["octal"]);
    acme.edit("partners/acme/destinations.toml", "'rw'", "'666'");
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    assert_eq!(std::fs::metadata(server.files().join("pay.csv"))?.permissions().mode() & 0o777, 0o666);
    Ok(())
}
