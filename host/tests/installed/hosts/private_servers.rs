//! Servers that the program has started end with it, however it ends.

use rustix::process::Signal;
use waybill_tests::{Installation, wait};

/// The command lines of the processes that name the installation's directory.
fn processes(installation: &Installation) -> Vec<String> {
    let lines =
        std::fs::read_dir("/proc").unwrap().filter_map(|entry| std::fs::read(entry.ok()?.path().join("cmdline")).ok());
    let directory = installation.path("").display().to_string();
    lines.map(|line| String::from_utf8_lossy(&line).into_owned()).filter(|line| line.contains(&directory)).collect()
}

#[tokio::test]
async fn private_servers_end_when_the_program_aborts_or_is_killed() -> anyhow::Result<()> {
    for (command, ready, servers, signal) in [
        ("demo --directory demo", "OpenSSH servers are running", &["postgres", "sshd"][..], Signal::ABORT),
        ("serve --embedded", "serving 0 partners", &["postgres"], Signal::KILL),
    ] {
        let installation = Installation::new()?;
        let program = installation.start(&format!("ulimit -c 0; exec waybill {command}"))?;
        program.logs(ready).await?;
        let before = processes(&installation).concat();
        assert!(servers.iter().all(|server| before.contains(server)), "{before}");
        program.signal(signal);
        wait::until("the servers to end", async || Ok(processes(&installation).is_empty().then_some(()))).await?;
    }
    Ok(())
}
