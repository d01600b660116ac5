//! Runs the commands of `docs/tutorial.md` in one shell, and compares what they print with what the page shows.

use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Printed after each block of commands, to tell their outputs apart.
const END_OF_STEP: &str = "-- end of step --";

/// Ends the tutorial's servers if a step fails or the time runs out before its own clean-up.
const CLEAN_UP: &str =
    "trap 'set +e; kill $(jobs -p); wait; gpgconf --homedir acme/gnupg --kill all; cat host.log acme/sshd.log' EXIT";

/// A block of commands, and the output that the page shows below it.
struct Step<'a> {
    commands: &'a str,
    shown: &'a str,
}

#[test]
fn the_tutorial_delivers_a_scheduled_encrypted_file_and_prints_what_it_shows() -> anyhow::Result<()> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let home = tempfile::tempdir()?;
    // Under root, the private PostgreSQL runs as another account, which must be able to enter the folder.
    fs::set_permissions(home.path(), Permissions::from_mode(0o755))?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let page = fs::read_to_string(repository.join("docs/tutorial.md"))?
        .replace("127.0.0.1:2222", &format!("127.0.0.1:{port}"))
        .replace("/tmp/waybill-tutorial", &home.path().join("tutorial").display().to_string());

    let mut steps = steps(&page);
    assert!(steps.remove(0).commands.contains("cargo install"), "only the installation is skipped");
    assert!(steps.iter().any(|step| step.commands.contains("--decrypt") && step.shown.contains("1002,Ben,240.00")));
    let commands: Vec<_> = steps.iter().map(|step| format!("{}\necho '{END_OF_STEP}'", step.commands)).collect();

    let programs = Path::new(env!("CARGO_BIN_EXE_waybill")).parent().unwrap();
    let output = File::create(home.path().join("output"))?;
    let status = Command::new("/usr/bin/timeout")
        .args(["150", "bash", "-euc", &format!("{CLEAN_UP}\n{}", commands.join("\n"))])
        .current_dir(home.path())
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .env("HOME", home.path())
        .env("WAYBILL_PLUGIN_CACHE", repository.join("target/cache/waybill/compiled"))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()?;
    let output = fs::read_to_string(home.path().join("output"))?;
    assert!(status.success(), "{status}:\n{output}");

    for (step, printed) in steps.iter().zip(output.split(END_OF_STEP)) {
        let mut lines = printed.lines();
        for shown in step.shown.lines().filter(|line| *line != "…") {
            assert!(lines.any(|line| matches(shown, line)), "{}\ndid not print {shown:?}:{printed}", step.commands);
        }
    }
    Ok(())
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    for block in page.split("\n```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("sh", commands)) => steps.push(Step { commands, shown: "" }),
            Some(("text", shown)) => steps.last_mut().unwrap().shown = shown,
            _ => panic!("this block is neither commands nor their output: {block}"),
        }
    }
    steps
}

/// Whether a printed line is the shown one, in which `…` stands for any text.
fn matches(shown: &str, line: &str) -> bool {
    match shown.split_once('…') {
        None => line.trim_end() == shown,
        Some((start, rest)) => line
            .strip_prefix(start)
            .is_some_and(|line| (0..=line.len()).filter_map(|at| line.get(at..)).any(|end| matches(rest, end))),
    }
}
