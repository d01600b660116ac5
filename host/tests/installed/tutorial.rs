//! Runs the commands of the tutorial and of the walkthrough, each in one shell, and compares what they print with what the page shows.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use waybill_tests::repository;
use waybill_tests::services::free_port;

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
fn the_tutorial_reaches_the_banks_answer_in_ten_commands_and_prints_what_it_shows() -> anyhow::Result<()> {
    let page = fs::read_to_string(repository().join("docs/tutorial.md"))?;
    let mut until_the_answer = steps(&page);
    assert!(until_the_answer.pop().unwrap().commands.contains("rm -rf"));
    assert!(until_the_answer.last().unwrap().shown.contains("1,999 of 2,000 accepted"));
    // Whatever continues a command is indented, or belongs to the bank's report.
    let lines = until_the_answer.iter().flat_map(|step| step.commands.lines());
    assert!(lines.filter(|line| line.starts_with(char::is_lowercase)).count() <= 10);

    // A person reads while the file is built, and then answers at a terminal.
    let approve = page.lines().find(|line| line.starts_with("waybill job approve")).unwrap();
    let typed = format!(
        "until waybill job explain first | grep -q 'job approve'; do sleep 0.2; done\necho y | script -qec \"{approve}\" /dev/null"
    );
    run(&page.replace(approve, &typed), "127.0.0.1:8470")
}

#[test]
fn the_walkthrough_delivers_a_scheduled_encrypted_file_and_prints_what_it_shows() -> anyhow::Result<()> {
    let page = fs::read_to_string(repository().join("docs/guides/partners/sftp-walkthrough.md"))?;
    assert!(
        steps(&page).iter().any(|step| step.commands.contains("--decrypt") && step.shown.contains("1002,Ben,240.00"))
    );
    run(&page, "127.0.0.1:2222")
}

/// A free port takes the place of `address`.
fn run(page: &str, address: &str) -> anyhow::Result<()> {
    let repository = repository();
    let home = tempfile::tempdir()?;
    // Under root, the private PostgreSQL runs as another account, which must be able to enter the folder.
    fs::set_permissions(home.path(), Permissions::from_mode(0o755))?;
    let free = format!("127.0.0.1:{}", free_port()?);
    let listen = if address.ends_with(":8470") { free.as_str() } else { "127.0.0.1:0" };
    let page = page
        .replace(address, &free)
        .replace("/tmp/waybill-tutorial", &home.path().join("tutorial").display().to_string());
    let steps = steps(&page);
    let commands: Vec<_> = steps.iter().map(|step| format!("{}\necho '{END_OF_STEP}'", step.commands)).collect();

    let programs = Path::new(env!("CARGO_BIN_EXE_waybill")).parent().unwrap();
    let output = File::create(home.path().join("output"))?;
    let status = Command::new("/usr/bin/timeout")
        .args(["150", "bash", "-euc", &format!("{CLEAN_UP}\n{}", commands.join("\n"))])
        .current_dir(home.path())
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .env("HOME", home.path())
        .env("WAYBILL_HTTP_LISTEN", listen)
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
