//! What else settles a delivery: an acknowledgment without the key, a removed trigger, and a reader's answer.

use waybill_simulated::{Action, Fault, Gate, When};
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{DECIDED, TRIGGER};

const MANIFEST: &str = "partners/acme/partner.toml";

/// A partner whose files are not read back, so only the partner's confirmation can complete a job.
async fn partner(contract: &[&str]) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(contract).await?;
    std::fs::write(acme.path(MANIFEST), acme.read(MANIFEST)? + "\n[limits]\nread_back_mib = 0\n")?;
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledgment_is_matched_by_name_serial_number_or_reference_if_that_fits_one_delivery()
-> anyhow::Result<()> {
    let acme = partner(&[
        r"acknowledgment = { name = 'status-*.txt', accept = 'OK (?:#(?P<serial>\d+)|(?P<reference>\S+))', accept_name = '{final.stem}.ok', refuse_name = 'no-{serial}.err', period_seconds = 600 }",
    ])
    .await?;
    acme.rule("acme", "serial = { first = 1 }");
    acme.edit(MANIFEST, "name = \"{key}", "reference = \"SAME\"\nname = \"N{serial}");
    let _host = acme.host().await?;
    let mut jobs = Vec::new();
    for (key, file, text) in
        [("a", "/status-1.txt", "OK SAME"), ("b", "/status-2.txt", "OK #0002"), ("c", "/N3.ok", "")]
    {
        let job = acme.create(key);
        acme.becomes(&job, "OutcomeUnknown").await?;
        acme.server.put(file, text)?;
        acme.becomes(&job, "Completed").await?;
        jobs.push(job);
    }

    // By now four files have that reference.
    let last = acme.create("d");
    acme.becomes(&last, "OutcomeUnknown").await?;
    acme.server.put("/no-002.err", "")?;
    acme.server.put("/status-3.txt", "OK SAME")?;
    acme.tells(&jobs[1], "refused a delivery that is recorded").await?;
    acme.tells(&last, "accepted for the reference \"SAME\", which matches several").await?;
    acme.server.put("/no-9.err", "")?;
    let told = acme.tells(&last, "refused for the serial \"9\", which matches no").await?;
    assert!(!told.said.contains("no-002.err"), "{}", told.said);
    acme.becomes(&last, "OutcomeUnknown").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_trigger_that_the_partner_removes_completes_the_job_where_that_is_agreed() -> anyhow::Result<()> {
    let acme = partner(&[TRIGGER]).await?;
    acme.edit(MANIFEST, "trigger = true", "trigger = true\nremoved_within_seconds = 600");
    let _host = acme.host().await?;
    let [taken, given_up] = ["a", "b"].map(|key| acme.create(key));
    for job in [&taken, &given_up] {
        acme.becomes(job, "OutcomeUnknown").await?;
    }
    assert!(acme.server.collect("/a.csv") && acme.server.collect("/a.csv.done"));
    acme.becomes(&taken, "Completed").await?;
    acme.explain(&taken).says(0, &["a.csv.done says received"]);

    // If someone removes the files of a job that was settled as not delivered, the missing trigger must not count as the
    // partner's confirmation. This holds even if a check is already under way.
    acme.becomes(&given_up, "OutcomeUnknown").await?;
    let look = Gate::default();
    let mut fault = Some(Fault::Wait(look.clone()));
    acme.server.hook(move |event| {
        fault.take_if(|_| (event.when, event.action) == (When::Before, Action::Stat) && event.path == "/b.csv.done")
    });
    look.reached().await?;
    acme.ok(&format!("waybill job settle {given_up} --outcome not-delivered {DECIDED}"));
    assert!(acme.server.collect("/b.csv") && acme.server.collect("/b.csv.done"));
    look.open();
    let replacement = acme.retry(&given_up, "--file-removed");
    acme.becomes(&replacement, "OutcomeUnknown").await?;
    assert!(acme.server.collect("/b.csv.done"));
    acme.becomes(&replacement, "Completed").await?;
    assert!(!acme.explain(&given_up).said.contains("says received"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_readers_answer_settles_an_unknown_outcome_and_its_reason_stays_out_of_the_evidence() -> anyhow::Result<()> {
    let acme = partner(&[]).await?;
    let reader = "[answers]\nbuiltin = 'csv'\nname = '{key}.result'\nperiod_seconds = 600\nevery_seconds = 1\n\
                  options = { result_column = 'status', reason_columns = 'why' }\n";
    std::fs::write(acme.path(MANIFEST), acme.read(MANIFEST)? + reader)?;
    let _host = acme.host().await?;
    let [received, partly, refused] = ["a", "b", "c"].map(|key| acme.create(key));
    for (job, key, status) in [(&received, "a", "received"), (&partly, "b", "partial"), (&refused, "c", "rejected")] {
        acme.becomes(job, "OutcomeUnknown").await?;
        acme.server.put(&format!("/{key}.result"), format!("status,why\n{status},not Ann\n"))?;
    }
    acme.becomes(&received, "Completed").await?;
    acme.becomes(&partly, "Completed").await?;
    acme.explain(&partly).says(0, &["b.result says partly"]);
    acme.tells(&refused, "c.result says refused").await?;
    acme.becomes(&refused, "OutcomeUnknown").await?;

    acme.server.put("/a.result", "status,why\nrejected,not Ann after all\n")?;
    acme.tells(&received, "refused a delivery that is recorded").await?;
    assert_eq!(acme.count("export_attempt_events WHERE detail::text LIKE '%not Ann%'"), 0);
    Ok(())
}
