//! What a host tells systemd. `make machine-check` runs the units themselves.

use std::time::Duration;

use tokio::net::UnixDatagram;
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

/// Names the command's standard error as the journal's stream, as systemd does.
const IN_THE_JOURNAL: &str = "export JOURNAL_STREAM=$(PATH=$PROGRAMS stat -Lc %d:%i /proc/$$/fd/2);";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_is_ready_once_the_doctor_sees_it_and_its_log_has_priorities() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let systemd = UnixDatagram::bind(acme.path("notify"))?;
    let host = acme.start(&format!("{IN_THE_JOURNAL} NOTIFY_SOCKET=notify exec waybill serve"))?;
    let mut message = Vec::with_capacity(64);
    tokio::time::timeout(Duration::from_secs(120), systemd.recv_buf(&mut message)).await??;
    assert_eq!(message, b"READY=1\n");
    assert_eq!(acme.count("hosts"), 1);

    host.logs("the bundle is served").await?;
    let log = host.log();
    // The tests' database runs without fsync, which a host logs as an error.
    for (text, priority) in [("fsync = off", "<3>"), ("the bundle is served", "<6>")] {
        assert!(log.lines().any(|line| line.starts_with(priority) && line.contains(text)), "{log}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_error_that_ends_a_start_has_a_priority_only_in_the_journal() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let serve = "exec waybill serve --config missing.toml";
    let said = acme.run(&format!("{IN_THE_JOURNAL} {serve}")).said;
    assert!(said.starts_with("<3>error: "), "{said}");
    let said = acme.run(&format!("JOURNAL_STREAM=8:1 {serve}")).said;
    assert!(said.starts_with("error: "), "{said}");
    Ok(())
}
