//! A backlog of old answers neither delays deliveries nor hides new answers.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Operation, SftpPartner};

use super::{BY_FILE, answer, read_answers};
use crate::rows::{add, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn answers_older_than_our_first_file_are_not_read_and_every_later_one_is_reported() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", "delivery_column = 'file'\nresult_column = 'result'")?;
    let write = |name: &str, count: u32| {
        (0..count)
            .try_for_each(|n| acme.server.put(&format!("/out/{name}{n}"), format!("file,result\n{name}{n},rejected\n")))
    };
    write("old", 365)?;
    let _host = acme.host().await?;
    acme.until("waybill answer list", "out/old").await?;
    acme.delivered("pay").await?;
    write("foreign", 55)?;
    acme.until("waybill doctor", "5 more (55 ").await?;

    let newest = answer(&acme, "newest", "file,result\nunheard,rejected\n").await?;
    acme.run("waybill doctor").says(4, &["answer_needs_person\n  acme: out/newest", "more (56 "]);
    let told = "psql $DB -Atc \"SELECT 'told', sum((detail #> '{incident,count}')::int) FROM events \
                WHERE type = 'incident.opened' AND detail #>> '{incident,check}' = 'answer_needs_person'\"";
    acme.until(told, "told|56").await?;
    acme.run(&format!("waybill answer dismiss {newest} --and-earlier --reason foreign")).says(0, &["56"]);
    acme.run("waybill doctor").omits(&["answer_needs_person"]);
    let is_old =
        |operation: &Operation| matches!(operation, Operation::Open { path, .. } if path.starts_with("/out/old"));
    assert!(!acme.server.log().iter().any(|logged| is_old(&logged.operation)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_slow_fetch_of_answers_yields_the_only_session_to_a_waiting_job() -> anyhow::Result<()> {
    /// The time after which a round of fetching yields its session. The host measures it with its own clock, so the test has
    /// to sleep for that long.
    const LONGEST_ROUND: std::time::Duration = std::time::Duration::from_secs(10);
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let host = acme.host().await?;
    acme.delivered("first").await?;
    host.stop();

    let downloads: [Gate; 4] = Default::default();
    let mut gates = downloads.clone().into_iter();
    acme.server.hook(move |event| {
        let is_download = (event.when, event.action) == (When::Before, Action::Open) && event.path.contains("out/");
        is_download.then(|| gates.next().map(Fault::Wait)).flatten()
    });
    for number in 0..downloads.len() {
        acme.server.put(&format!("/out/{number}"), format!("file,row,result,reason\nfirst,1,ok,{number}\n"))?;
    }
    let _host = acme.serve(&["acme"]).await?;
    downloads[0].reached().await?;
    add(&acme, 3);
    acme.create("second");
    for download in &downloads {
        download.reached().await?;
        if acme.publishes("second") == 1 {
            return Ok(());
        }
        tokio::time::sleep(LONGEST_ROUND).await;
        download.open();
    }
    anyhow::bail!("the job has waited for all answers")
}
