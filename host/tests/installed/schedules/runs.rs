//! Scheduled jobs, and the deadlines, expiry times and windows that limit when a file is sent.

use time::format_description::well_known::Rfc3339;
use waybill_tests::installation::login;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sshd::Sshd;
use waybill_tests::{Installation, SftpPartner};

use crate::files::openpgp::{gpg, seal};

const EVERY_TWO_SECONDS: &str = "scope = []\nserial = { first = 41 }\n[[destination.schedule]]\nname = 'often'\ncron = '*/2 * * * * *'\ntime_zone = 'Asia/Kolkata'";

fn in_seconds(installation: &Installation, seconds: i32) -> String {
    installation.ok(&format!("/usr/bin/date -u +%FT%TZ -d '{seconds} seconds'")).stdout.trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_hosts_send_signed_and_numbered_files_on_schedule_and_in_order() -> anyhow::Result<()> {
    let (acme, mut server) = (SftpPartner::new(&[]).await?, Sshd::start().await?);
    acme.ok("rm -r partners/acme");
    acme.add("acme", &format!("{} --host-key '{}'", login(&server), server.host_key()?), &[KEEPS]);
    seal(&acme);
    for (old, new) in [
        ("\"csv\"", "'fixed-width'"),
        (
            "\"{key}.csv\"",
            "'PAY{serial:4}.pgp'\ncolumns = 'bound=26, amount=5'\nheader = 'H{serial}=3'\ntrailer = '{sum:amount}=5'",
        ),
    ] {
        acme.edit("partners/acme/partner.toml", old, new);
    }
    acme.set_query("SELECT * FROM (VALUES (:period_start, 0.10), (:period_end, 0.20)) t (bound, amount)");
    acme.rule("acme", EVERY_TWO_SECONDS);
    let hosts = [acme.host().await?, acme.serve(&["acme"]).await?];
    acme.run("waybill partner show acme").says(0, &["*/2 * * * * *", "+05:30"]);
    acme.completes(2).await?;
    acme.ok("waybill partner disable acme --reason outage");
    acme.until("waybill job list --status running --status delivering --json", "[]").await?;
    server.stop().await?;
    acme.ok("waybill partner resume acme --reason outage; /usr/bin/sleep 6");
    server.start_again().await?;
    acme.ok("waybill partner resume acme");
    acme.completes(8).await?;
    drop(hosts);

    let (log, mut last) = (format!("{:?}", server.operations()?), None);
    assert!((41..49).map(|serial| log.find(&format!("PAY00{serial}")).unwrap()).is_sorted());
    for serial in 41..49 {
        let name = format!("PAY00{serial}.pgp");
        let text = gpg(&acme, &format!("gpg -d {}", server.files().join(&name).display()))
            .says(0, &["Good signature", "encrypted with"])
            .stdout;
        let [header, start, _, end, _, sum] = text.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{text}") };
        let [start, end] = [start, end].map(|bound| time::OffsetDateTime::parse(bound, &Rfc3339).unwrap());
        assert_eq!((header, sum, (end - start).whole_seconds()), (&*format!("H{serial}"), "0.30", 2));
        assert_eq!((last.replace(end).unwrap_or(start), server.times_created(&name)?), (start, 1));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_counters_and_schedules_wait_until_the_last_number_and_run_are_confirmed() -> anyhow::Result<()>
{
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", EVERY_TWO_SECONDS);
    let worker = acme.start("exec waybill serve --roles worker")?;
    worker.logs("the bundle is served").await?;
    worker.stop();
    acme.ok("pg_dump --clean $DB >dump.sql");
    let host = acme.host().await?;
    acme.completes(2).await?;
    host.stop();
    let (stopped, sent) = (in_seconds(&acme, 0), acme.server.names_in("/").len());
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database accept --all --lost a-minute");

    let _host = acme.host().await?;
    let job = acme.create("by-hand");
    acme.explain(&job).says(0, &["partner serial"]);
    acme.run("/usr/bin/sleep 3; waybill doctor").says(4, &["serial_held", "schedule_stuck"]);
    assert_eq!((acme.count("export_jobs"), acme.server.names_in("/").len()), (1, sent));
    acme.ok("waybill partner serial acme --last 70 --reason asked");
    acme.tells(&job, "number is 71").await?;
    acme.run("waybill partner serial acme --last 70 --reason again").says(4, &["TooLow"]);
    acme.ok(&format!("waybill partner resume acme --schedule often --last-run {stopped} --reason asked"));
    acme.completes(3).await?;
    assert_eq!(acme.count(&format!("export_jobs WHERE occurrence <= '{stopped}'")), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_missed_deadline_alerts_and_an_expired_job_is_not_sent() -> anyhow::Result<()> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    let host = acme.host().await?;
    let late = acme.create(&format!("late --not-after {0} --deadline {0}", in_seconds(&acme, -1)));
    acme.becomes(&late, "Rejected").await?;
    acme.tells(&late, "missed its deadline").await?.says(0, &["job expired"]);
    acme.run("waybill doctor").says(4, &["deadline_missed", &late]);
    host.logs("by its deadline").await?;

    let (upload, soon) = (acme.hold_close(".part"), in_seconds(&acme, 40));
    let slow = acme.create(&format!("slow --not-after {soon} --deadline {soon}"));
    upload.reached().await?;
    let punctual = acme.delivered(&format!("punctual --deadline {soon}")).await?;
    // This is shorter than a lease, so the worker keeps the job whose upload is blocked.
    acme.database.pass("40 seconds").await?;
    acme.tells(&slow, "missed its deadline").await?;
    upload.open();
    acme.becomes(&slow, "Failed/NotDelivered").await?;
    assert!(!acme.explain(&punctual).said.contains("missed"));
    assert_eq!(["late", "slow"].map(|key| acme.publishes(key)), [0, 0]);
    acme.becomes(&acme.retry(&slow, ""), "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn windows_and_names_are_in_the_destinations_zone() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let there = |hours: i32| in_seconds(&acme, (14 + hours) * 3600)[11..13].to_owned();
    acme.edit(
        "partners/acme/destinations.toml",
        "[[destination]]",
        "[[destination]]\ntime_zone = 'Pacific/Kiritimati'",
    );
    acme.rule("acme", &format!("window = [{{ from = '{}:00', to = '{}:00' }}]", there(0), there(2)));
    acme.edit("partners/acme/partner.toml", "name = \"{key}", "name = \"at{time:%H}");
    let (_host, before) = (acme.host().await?, there(0));
    acme.delivered("a").await?;
    assert!([before, there(0)].iter().any(|hour| acme.publishes(&format!("at{hour}")) == 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_schedule_without_the_querys_parameter_is_refused_and_doctor_says_so() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let _host = acme.host().await?;
    acme.set_query("SELECT :period_ende::text AS until");
    acme.rule("acme", "[[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'");
    acme.until("waybill doctor", "needs :period_ende").await.map(drop)
}
