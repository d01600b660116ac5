//! After a restore, `waybill database recover` restores the lost deliveries from the hosts' journals.

use waybill_tests::proxy::{self, Moment};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{CommandOutput, Process, Proxy, SftpPartner, wait};

use crate::answers::{BY_FILE, answer, read_answers};
use crate::rows::{add, dump_while_stopped, ids, payments};

const RULES: &str = "serial = { first = 1 }\n[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'";

/// A partner with a ledger, serial numbers, a schedule and answers. Its files are called `NUMBER.csv`.
async fn bank() -> anyhow::Result<SftpPartner> {
    wait::clear_of_new_year().await;
    let acme = payments(&[KEEPS], "once", RULES).await?;
    acme.edit("partners/acme/partner.toml", "{key}.csv", "{serial}.csv");
    acme.edit("partners/acme/destinations.toml", "row_key =", "amount = 'amount'\nrow_key =");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\nunnamed_rows = 'accepted'", BY_FILE).map(|()| acme)
}

/// A partner who gets sets of four files, which are called `KEY1.csv` to `KEY4.csv`.
async fn partner_of_sets() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let members = [1, 2, 3, 4].map(|place| format!("[[member]]\nname = '{{key}}{place}.csv'\nquery = 'rows'\n"));
    acme.edit("partners/acme/partner.toml", "[options]", &format!("{}[options]", members.concat()));
    Ok(acme)
}

/// Adds a row, and runs the schedule. Its runs are at least a second apart.
async fn run_with(acme: &SftpPartner, row: u32) -> anyhow::Result<()> {
    add(acme, row);
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    acme.ok("waybill partner run acme --wait --timeout 2min");
    Ok(())
}

/// Blocks the name check for this file, which keeps its job Running until the gate opens. Checks of earlier deliveries are
/// for other names, and are not blocked.
pub fn hold_name_check(acme: &SftpPartner, file: &'static str) -> Gate {
    let gate = Gate::default();
    let mut fault = Some(Fault::Wait(gate.clone()));
    acme.server.hook(move |event| fault.take_if(|_| event.action == Action::Stat && event.path.ends_with(file)));
    gate
}

pub async fn restore(acme: &SftpPartner) -> anyhow::Result<Process> {
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    acme.serve(&["acme"]).await
}

/// Shows the recovery plan, and runs the confirming command that is printed at its end.
pub fn recover(acme: &SftpPartner) -> CommandOutput {
    let plan = acme.run("waybill database recover").says(4, &["--confirm"]);
    acme.run(plan.stdout.rsplit("this plan: ").next().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn recovery_restores_deliveries_rows_serial_numbers_runs_and_refusals_after_the_partner_took_the_files()
-> anyhow::Result<()> {
    let acme = bank().await?;
    let host = acme.host().await?;
    run_with(&acme, 3).await?;
    let host = dump_while_stopped(&acme, host).await?;
    run_with(&acme, 4).await?;
    add(&acme, 5);
    run_with(&acme, 6).await?;
    // No journal has this answer, and it must still come before the refusal when both are fetched again.
    answer(&acme, "at-first", "file,row,result,reason\n3.csv,5,accepted,\n").await?;
    answer(&acme, "three", "file,row,result,reason\n3.csv,5,refused,closed account\n").await?;
    acme.until("cat data/journal-*/*.jsonl", "refusing_answer").await?;
    host.stop();
    assert!(["/1.csv", "/2.csv", "/3.csv"].iter().all(|name| acme.server.collect(name)));

    let _host = restore(&acme).await?;
    acme.run("waybill database recover --confirm 00000000").says(4, &["PlanChanged"]);
    assert_eq!(acme.count("export_jobs"), 1);
    recover(&acme).says(0, &["2.csv", "3.csv", "Restored 2 "]).omits(&["need attention"]);

    run_with(&acme, 7).await?;
    assert_eq!(ids(&acme, "4"), [7]);
    acme.run("waybill row find 5").says(0, &["3.csv", "closed account"]);
    let key =
        acme.ok("psql $DB -Atc \"SELECT delivery_key FROM export_jobs WHERE expected_file_name = '3.csv'\"").stdout;
    acme.ok(&format!("waybill job retry {} --reason fixed", key.trim()));
    run_with(&acme, 8).await?;
    assert_eq!(ids(&acme, "5"), [5, 8]);
    assert_eq!((acme.count("row_amounts"), acme.count("open_periods")), (9, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn recovery_detects_a_host_that_the_backup_lacks_and_confirmations_that_contradict_evidence_are_refused()
-> anyhow::Result<()> {
    let acme = bank().await?;
    let host = acme.host().await?;
    run_with(&acme, 0).await?;
    host.stop();
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    let other = acme.start("WAYBILL_DATA=other exec waybill serve")?;
    other.logs("the bundle is served").await?;
    run_with(&acme, 3).await?;
    other.stop();
    let host = acme.serve(&["acme"]).await?;
    run_with(&acme, 4).await?;
    host.stop();

    let host = restore(&acme).await?;
    acme.run("waybill database recover --dry-run").says(0, &["2.csv at acme", "by the host", "mode stays on"]);
    acme.run("waybill database accept --all --lost nothing --fences-intact").says(4, &["DeliveryForgotten", "3.csv"]);
    acme.run("waybill database accept --all --lost some").says(0, &["Restored 1 "]);
    acme.run("waybill partner serial acme --last 2 --reason guess").says(4, &["Enter 3"]);
    acme.run("waybill partner resume acme --schedule yearly --last-run 2020-01-01T00:00:00Z --reason guess")
        .says(4, &["TooEarly"]);
    answer(&acme, "two", "file,row,result,reason\n2.csv,3,accepted,\n").await?;
    acme.run("waybill partner resume acme --rows-complete --reason guess").says(4, &["out/two"]);
    host.stop();

    // The missing journal is imported from the other host's data directory, although that host is not running.
    let _host = restore(&acme).await?;
    recover(&acme).says(4, &["waybill database show"]);
    acme.ok("WAYBILL_DATA=other waybill database recover --dry-run");
    recover(&acme).says(0, &["Restored 2 "]);
    run_with(&acme, 5).await?;
    assert_eq!(ids(&acme, "4"), [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_publish_is_restored_as_unknown_and_a_lost_cancellation_disables_its_destination()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.host().await?.stop();
    let later = "--destination acme --not-before 2099-01-01T00:00:00Z";
    acme.create("queued");
    acme.ok(&format!("waybill job create --key withdrawn {later}; pg_dump --clean $DB >dump.sql"));
    let mut host = acme.serve(&["acme"]).await?;
    acme.completes(1).await?;
    acme.ok(&format!("waybill job create --key unsent {later}; waybill job cancel withdrawn --reason 'paid by hand'"));
    acme.until("cat data/journal-*/*.jsonl", "paid by hand").await?;
    let reply = acme.server.hold(When::After, Action::Link);
    acme.create("interrupted");
    reply.reached().await?;
    host.end_with(rustix::process::Signal::KILL);
    reply.open();

    let _host = restore(&acme).await?;
    let repeated = acme.create("interrupted");
    acme.run("waybill database accept --all --lost nothing").says(4, &["DeliveryForgotten", "queued.csv"]);
    recover(&acme)
        .says(0, &["1 unknown outcome", "unsent at acme: a new job", "withdrawn at acme: job cancel", "are disabled"]);
    acme.run("waybill status").says(4, &["LostInRestore"]).omits(&["recovery mode"]);
    acme.ok("waybill job cancel withdrawn --reason again; waybill partner resume acme --reason repeated");
    acme.becomes(&repeated, "Completed").await?;
    assert_eq!(["queued", "interrupted"].map(|key| acme.publishes(key)), [1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn recovery_reports_a_refusal_whose_file_is_gone_and_repeats_no_request_row_resend_or_canceled_run()
-> anyhow::Result<()> {
    let acme = bank().await?;
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    let request = "waybill job create --destination acme --idempotency-key order-7 --wait";
    acme.ok(request);
    answer(&acme, "one", "file,row,result,reason\n1.csv,2,refused,closed account\n").await?;
    acme.ok("waybill row resend acme 1 --reason lost");
    acme.delivered("again").await?;
    let accept = "waybill answer add --job again --result accepted --reason phoned";
    let added = acme.ok(&format!("{accept} --json")).json()["answer"].clone();
    let look = hold_name_check(&acme, "3.csv");
    acme.create("ahead");
    look.reached().await?;
    acme.ok("waybill partner run acme; waybill job cancel $(psql $DB -Atc 'SELECT job_id FROM scheduled_jobs') --reason 'paid by hand'");
    look.open();
    acme.completes(3).await?;
    acme.until("cat data/journal-*/*.jsonl", "paid by hand").await?;
    host.stop();
    assert!(acme.server.collect("/out/one"));

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["Restored 3 "]).omits(&["row resend", "are disabled"]);
    acme.ok(request);
    assert_eq!((acme.count("export_jobs"), acme.count("export_jobs WHERE status = 'Canceled'")), (4, 1));
    acme.run("waybill status").says(4, &["out/one"]);
    acme.run("waybill answer list --json").says(0, &["a restore has lost this answer,", "to again; add it again"]);
    acme.ok(&format!("{accept} --for {added}"));
    acme.ok("waybill answer list --needs-person").omits(&["add it again"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn jobs_wait_for_a_lost_acceptance_that_had_withdrawn_a_resend() -> anyhow::Result<()> {
    let acme = bank().await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill job resend a --build-anew --reason lost");
    let host = dump_while_stopped(&acme, host).await?;
    answer(&acme, "found", "file,row,result,reason\n1.csv,1,accepted,\n").await?;
    acme.until("cat data/journal-*/*.jsonl", "refusing_answer").await?;
    host.stop();
    assert!(acme.server.collect("/out/found"));

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &[]);
    add(&acme, 3);
    let next = acme.create("b");
    // Jobs would go on after this fetch, if no answer were missing.
    acme.ok("waybill answer fetch acme --wait");
    acme.run("waybill status").says(4, &["out/found"]);
    answer(&acme, "again", "file,row,result,reason\n1.csv,1,accepted,\n").await?;
    let lost = acme.ok("waybill answer list --needs-person --json").json()["items"][0]["answer"].clone();
    acme.ok(&format!("waybill answer dismiss {lost} --reason 'they have sent it again'"));
    acme.becomes(&next, "Completed").await?;
    assert_eq!(ids(&acme, "2"), [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_serial_number_of_a_refused_file_can_be_reused_even_across_a_restore() -> anyhow::Result<()> {
    let acme = bank().await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    acme.delivered("b").await?;
    acme.run("waybill partner serial acme --last 1 --reason gap").says(4, &["TooLow"]);
    acme.ok("waybill answer add --job b --result refused --reason malformed");
    acme.until("waybill job explain b", "partner serial acme --last 1").await?;
    let host = dump_while_stopped(&acme, host).await?;

    assert!(acme.server.collect("/2.csv"));
    acme.run("waybill partner serial acme --last 0 --reason gap").says(4, &["TooLow"]);
    acme.ok("waybill partner serial acme --last 1 --reason gap; waybill job retry b --reason fixed");
    acme.delivered("c").await?;
    assert_eq!((ids(&acme, "2"), acme.publishes("2")), (vec![3], 2));
    answer(&acme, "second", "file,row,result,reason\n2.csv,3,accepted,\n").await?;
    acme.until("waybill status", "Nothing needs attention").await?;
    acme.until("cat data/journal-*/*.jsonl", "destination.state_serial").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["Restored 1 "]);
    acme.becomes("c", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn restoring_a_file_of_a_set_from_the_journal_also_restores_its_approval_and_the_file_before_it()
-> anyhow::Result<()> {
    let acme = partner_of_sets().await?;
    acme.edit("partners/acme/destinations.toml", "scope = []", "same_content = 'wait'");
    let host = acme.host().await?;
    acme.becomes(&acme.create("a"), "Completed").await?;
    acme.create("b");
    acme.until("waybill job explain b", "same content").await?;
    let mut host = dump_while_stopped(&acme, host).await?;
    let third = Gate::default();
    let mut fault = Some(Fault::Wait(third.clone()));
    acme.server.hook(move |event| fault.take_if(|_| event.path.ends_with("b3.csv")));
    acme.ok("waybill job approve b --reason wanted");
    third.reached().await?;
    host.end_with(rustix::process::Signal::KILL);
    third.open();
    assert!(acme.server.collect("/b1.csv"));
    acme.ok("sed -i '/b1.csv/d' data/journal-*/*.jsonl");

    let _host = restore(&acme).await?;
    recover(&acme).says(4, &["waybill database show"]).omits(&["these open jobs"]);
    acme.ok("waybill database accept --all --lost 'a journal'");
    acme.becomes("b", "Completed").await?;
    assert_eq!(["b1", "b2", "b3", "b4"].map(|name| acme.publishes(name)), [1; 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partly_sent_set_whose_stored_files_were_lost_in_a_restore_reports_that_and_can_be_given_up()
-> anyhow::Result<()> {
    let acme = partner_of_sets().await?;
    let mut host = dump_while_stopped(&acme, acme.host().await?).await?;
    let second = Gate::default();
    let mut fault = Some(Fault::Wait(second.clone()));
    acme.server.hook(move |event| fault.take_if(|_| event.path.ends_with("a2.csv")));
    acme.create("a");
    second.reached().await?;
    host.end_with(rustix::process::Signal::KILL);
    second.open();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["a1.csv"]);
    acme.until("waybill job explain a", "give this set up").await?;
    let full = acme.run("waybill job explain a --full");
    full.says(0, &["1 of 4 files", "no longer stored", "give this set up"]).omits(&["Fix the cause"]);
    acme.run("waybill status").says(4, &["stored file is missing"]);
    acme.ok("waybill job give-up a/2 --reason lost");
    acme.becomes("a", "Rejected").await?;
    assert_eq!(["a1", "a2", "a3", "a4"].map(|name| acme.publishes(name)), [1, 0, 0, 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_is_fully_restored_although_the_backup_has_only_the_beginning_of_its_kept_file() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_files = '1d'").await?;
    let (line, gate) = (Proxy::before(&acme.database)?, Gate::default());
    line.at("complete_upload", proxy::Fault::hold(Moment::Before, gate.clone()));
    let url = line.address().url("postgres", acme.database.name());
    let host = acme.start(&format!("WAYBILL_DATABASE_URL='{url}' exec waybill serve"))?;
    host.logs("the bundle is served").await?;
    let job = acme.create("a");
    gate.reached().await?;
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    gate.open();
    acme.until("cat data/journal-*/*.jsonl || true", r#""part":"outcome""#).await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["Restored 1 "]);
    acme.becomes(&job, "Completed").await?;
    acme.explain(&job).says(0, &["a.csv"]);
    assert_eq!(acme.count("uploads WHERE bytes > 0 AND removed_at IS NOT NULL"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_revokes_again_the_tokens_that_were_revoked_after_the_backup() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let kept = waybill_tests::api_host::listen(&acme, "waybill.toml", "")?;
    let secret = acme.ok("waybill token create leaked --role admin --all-tenants").stdout.trim().to_owned();
    let leaked = waybill_tests::api_host::ApiClient { url: kept.url.clone(), token: secret };
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    let id = acme.ok("psql $DB -Atc \"SELECT left(id::text, 13) FROM api_tokens WHERE name = 'leaked'\"").stdout;
    acme.ok(&format!("waybill token revoke {} --reason stolen", id.trim()));
    // A request that was refused revokes nothing.
    let other = acme.ok("psql $DB -Atc \"SELECT id FROM api_tokens WHERE name = 'rosa'\"").stdout;
    let reader = acme.ok("waybill token create reader --role reader").stdout;
    let as_reader = format!("WAYBILL_SERVER={} WAYBILL_TOKEN={}", kept.url, reader.trim());
    acme.until(&format!("{as_reader} waybill token revoke {}", other.trim()), "Forbidden").await?;
    let copied = "psql $DB -Atc 'SELECT max(audit_copied_to) = (SELECT max(id) FROM audit) FROM journals'";
    acme.until(copied, "t").await?;
    host.stop();

    let host = restore(&acme).await?;
    host.logs("listening on").await?;
    recover(&acme).says(0, &[]).omits(&["token.revoke"]);
    leaked.get("/v1/tokens").is(401, &[]);
    kept.get("/v1/tokens").is(200, &[]);
    acme.run("waybill audit --action token.revoke").says(0, &["stolen"]).omits(&["LostInRestore"]);
    Ok(())
}
