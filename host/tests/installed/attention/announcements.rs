//! What turns the status red although no delivery is failing reaches mail and chat, once.

use waybill_tests::api_host::{documents, receiver};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Process, SftpPartner, wait};

use super::messages::mail_server;
use crate::rows::{add, payments, with_margin};

/// A host with a mail channel and a chat channel.
struct NotifyingHost {
    acme: ApiHost,
    mail: Process,
    chat: Process,
}

impl NotifyingHost {
    async fn of(acme: SftpPartner) -> anyhow::Result<Self> {
        acme.frequent_checks();
        // The tests' database runs without fsync, which would turn the status red too.
        acme.ok("waybill doctor snooze database_settings --for 30d --reason tests");
        let ((mail, mail_channel), (chat, url)) = (mail_server(&acme).await?, receiver(&acme).await?);
        acme.ok(&format!("echo {url}/slack >slack"));
        let channels = format!("{mail_channel}[[notify]]\nname = 'chat'\nkind = 'slack'\nsecret_file = 'slack'\n");
        Ok(Self { acme: ApiHost::of(acme, &channels).await?, mail, chat })
    }

    /// Waits until both channels have a message with this text, and returns how many each has.
    async fn messages(&self, text: &str) -> anyhow::Result<[usize; 2]> {
        self.mail.logs(text).await?;
        self.chat.logs(text).await?;
        Ok([&self.mail, &self.chat]
            .map(|channel| documents(channel).iter().filter(|message| message.to_string().contains(text)).count()))
    }

    async fn has_messages(&self, text: &str, count: usize) -> anyhow::Result<()> {
        wait::until(text, async || Ok((self.messages(text).await? == [count; 2]).then_some(()))).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_find_of_missed_rows_is_mailed_and_posted_to_chat_once() -> anyhow::Result<()> {
    let host = NotifyingHost::of(with_margin("once", "", "balance = '90d'").await?).await?;
    let acme = &host.acme;
    acme.delivered("a").await?;
    acme.ok("psql $DB -c \"INSERT INTO source.payments VALUES (3, 7, now() - interval '10 days')\"");
    acme.run("waybill partner balance acme").says(4, &["1 row is owed (older than"]);
    acme.run("waybill status").says(4, &["No run will pick up these rows"]);
    assert_eq!(host.messages("Rows were missed").await?, [1, 1]);

    // The next balance finds the same row again, which is no news, and one more.
    acme.run("waybill partner balance acme").says(4, &["1 row is owed"]);
    acme.ok("psql $DB -c \"INSERT INTO source.payments VALUES (4, 8, now() - interval '10 days')\"");
    acme.run("waybill partner balance acme").says(4, &["2 rows are owed"]);
    host.has_messages("Rows were missed", 2).await?;

    acme.run("waybill doctor snooze rows_missed --for 1d --reason later").says(4, &["DismissInstead"]);
    acme.ok("waybill partner balance acme --write-off --reason paid");
    host.has_messages("Cleared: Rows were missed", 2).await?;
    assert_eq!(host.messages("Rows were missed").await?, [4, 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_is_announced_while_the_retried_rows_of_an_earlier_one_wait_for_the_next_file() -> anyhow::Result<()>
{
    let host = NotifyingHost::of(payments(&[KEEPS], "once", "").await?).await?;
    let acme = &host.acme;
    acme.delivered("a").await?;
    add(acme, 3);
    add(acme, 4);
    acme.delivered("b").await?;
    for (refusals, (key, row)) in [("b", 3), ("b", 4), ("a", 1)].into_iter().enumerate() {
        acme.ok(&format!("waybill answer add --job {key} --result partly-accepted --refused {row} --reason call"));
        host.has_messages("The partner's answer", refusals + 1).await?;
        acme.ok(&format!("waybill job retry {key} --reason corrected; waybill status"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_small_export_asks_for_its_approval_once() -> anyhow::Result<()> {
    let host = NotifyingHost::of(SftpPartner::new(&[KEEPS, "min_rows = 3"]).await?).await?;
    host.acme.create("few");
    host.acme.until("waybill status", "Needs approval: acme").await?;
    assert_eq!(host.messages("Please approve few").await?, [1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_that_still_blocks_the_order_is_announced_once_its_problem_is_closed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "in_order = true");
    let host = NotifyingHost::of(acme).await?;
    host.acme.unsent("monday").await?;
    assert_eq!(host.messages("monday for acme was not delivered").await?, [1, 1]);

    host.acme.dismiss("monday").is(200, &["1 of 1"]);
    host.acme.run("waybill status").says(4, &["Blocks later jobs"]);
    assert_eq!(host.messages("A job blocks later jobs").await?, [1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_problem_joins_an_incident_that_an_earlier_release_has_opened_for_its_cause() -> anyhow::Result<()> {
    let host = NotifyingHost::of(payments(&[KEEPS], "once", "").await?).await?;
    let acme = &host.acme;
    acme.unsent("a").await?;
    host.has_messages("not delivered", 1).await?;
    // Up to 0.7.0, the key of a cause was its sentence.
    acme.ok("psql $DB -c \"UPDATE incidents SET cause = state || ': ' || why WHERE state IS NOT NULL\"");
    acme.unsent("b").await?;
    acme.until("psql $DB -Atc \"SELECT count(*) || ' told' FROM events WHERE type = 'problem.opened'\"", "2 told")
        .await?;
    assert_eq!(acme.ok("psql $DB -Atc 'SELECT count(*) FROM incidents WHERE state IS NOT NULL'").stdout.trim(), "1");
    Ok(())
}
