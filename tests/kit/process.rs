//! The environment variables and resource limits of a test's own process.
#![expect(clippy::disallowed_methods, reason = "switches of the tests; the host never reads them")]

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, setrlimit};

/// A number that a make target passes in the environment.
pub fn switch(name: &str, default: u64) -> anyhow::Result<u64> {
    std::env::var(name)
        .map_or(Ok(default), |text| text.parse().with_context(|| format!("{name} is no number: {text:?}")))
}

/// Gives this process, and each that it starts, 1 GiB and two minutes of processor time. That needs nextest, where a
/// test has a process to itself. Call it after the first database is made: the shared server must not inherit it.
pub fn cap_resources() -> anyhow::Result<()> {
    if std::env::var_os("NEXTEST").is_some() {
        // The plugins' pool, if this process has one, counts although it is only address space.
        let status = std::fs::read_to_string("/proc/self/status")?;
        let data = status.lines().find_map(|line| line.strip_prefix("VmData:")?.strip_suffix("kB"));
        let data: u64 = data.context("no VmData")?.trim().parse()?;
        let pool = if data > 4 << 20 { data << 10 } else { 0 };
        for (resource, most) in [(Resource::Data, pool + (1 << 30)), (Resource::Cpu, 120)] {
            setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) })?;
        }
    }
    Ok(())
}

/// Says that a test leaves something out, because this machine lacks what it needs. In CI, that fails the test.
#[allow(clippy::print_stderr, reason = "it is read with the test's output")]
pub fn leave_out(why: &str) {
    assert!(std::env::var_os("CI").is_none(), "CI must test everything, but {why}");
    eprintln!("a part of this test is left out: {why}");
}
