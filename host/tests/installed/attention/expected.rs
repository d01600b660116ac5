//! Expected files: Waybill reports when another program has not created a job that it should have.

use serde_json::Value;
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::daily_at_once;

fn files_on(acme: &SftpPartner, date: &str) -> Vec<Value> {
    acme.run(&format!("waybill status {date} --json")).json()["days"][0]["files"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_01_an_expected_file_is_overdue_while_it_has_no_job_and_until_its_late_job_has_delivered_it()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    // A job that was canceled does not count as the file. It comes first, so that New Year does not become its deadline.
    acme.ok("waybill partner disable acme --reason test; waybill job create --destination acme --key canceled");
    acme.ok("waybill job cancel canceled; waybill partner resume acme --reason test");

    let (file, table) = ("partners/acme/destinations.toml", "[destination.expected]\ncron = '0 0 1 1 *'");
    acme.rule("acme", &format!("scope = []\n{table}\nwindow = 'soon'"));
    acme.run("waybill plugin inspect partners/acme").says(4, &["`window`"]);
    acme.edit(file, "window = 'soon'", "");

    let due = daily_at_once(&acme).await?;
    let date = due.date().to_string();
    acme.until("waybill doctor", "PROBLEM missing_file").await?.says(4, &["acme"]);
    let tomorrow = files_on(&acme, &due.date().next_day().unwrap().to_string());
    assert_eq!((tomorrow.len(), tomorrow[0]["state"].as_str()), (1, Some("planned")));

    // A job whose deadline was long before counts as an earlier file, however late it is created.
    acme.becomes(&acme.create("earlier --deadline 2020-01-01T00:00Z"), "Completed").await?;
    acme.ok("waybill partner disable acme --reason test");
    let late = acme.create("late");
    acme.until("waybill status", "Overdue: acme, late").await?;
    assert!(!acme.run("waybill doctor").says(4, &["PROBLEM deadline_missed"]).said.contains("missing_file"));
    acme.ok("waybill partner resume acme --reason test");
    acme.becomes(&late, "Completed").await?;
    acme.run(&format!("waybill status {date} --destination acme"))
        .says(4, &[", late", "On time:        ", "Last 30 days:   ....."]);
    let files = files_on(&acme, &date);
    assert!(files.iter().all(|file| ["delivered", "canceled"].contains(&file["state"].as_str().unwrap())), "{files:?}");
    assert_eq!(files_on(&acme, &due.date().next_day().unwrap().to_string()).len(), 1);
    assert_eq!((acme.publishes("late"), acme.publishes("earlier")), (1, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_punctual_job_counts_as_the_expected_file_and_a_missing_file_can_be_given_up() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let early = acme.delivered("early").await?;
    acme.rule("acme", "scope = []\n[destination.expected]\ncron = '0 0 1 1 *'");
    let due = daily_at_once(&acme).await?;
    acme.until(&format!("waybill job explain {early} --history"), "\"deadline\": \"").await?;
    acme.until(
        "waybill status --destination acme --json",
        &format!("\"next_due_at\": \"{}", due.date().next_day().unwrap()),
    )
    .await?;
    assert!(!acme.run("waybill doctor").said.contains("acme"));

    acme.edit("partners/acme/destinations.toml", "\n[destination.expected]", "\n[destination.expected]\nwindow = '1s'");
    daily_at_once(&acme).await?;
    let status = acme.until("waybill status", "waybill job give-up").await?.stdout;
    let command = status.lines().find_map(|line| line.get(line.find("waybill job give-up")?..)).unwrap();
    acme.ok(&command.replace("WHY", "holiday"));
    assert!(!acme.run("waybill doctor").said.contains("acme"));
    Ok(())
}
