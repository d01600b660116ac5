//! Help and wrong arguments.

use std::collections::HashSet;
use std::process::Stdio;

use waybill_tests::CommandOutput;

/// The indented and blank lines that follow a heading of a help text.
fn section<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let below = help.lines().skip_while(|line| *line != heading).skip(1);
    below.take_while(|line| line.is_empty() || line.starts_with(' ')).collect()
}

#[test]
fn the_help_of_every_command_is_current() -> anyhow::Result<()> {
    let mut pending = vec!["waybill".to_owned()];
    let (mut pages, mut seen) = (Vec::new(), HashSet::new());
    while let Some(command) = pending.pop() {
        // Without an environment and a terminal, the help has the same values and width everywhere.
        let mut program = waybill_tests::program::command();
        program.args(command.split(' ').skip(1)).arg("--help").stdin(Stdio::null());
        let printed = CommandOutput::from(program.output()?).says(0, &[]).stdout;
        let mut help = printed.lines().map(str::trim_end).collect::<Vec<_>>().join("\n");

        let listed = if command == "waybill" {
            // The program's own page has several headings before its options.
            help.lines().take_while(|line| *line != "Options:").collect()
        } else {
            section(&help, "Commands:")
        };
        let names = listed.iter().rev().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        pending.extend(names.filter(|name| !["", "help"].contains(name)).map(|name| format!("{command} {name}")));

        // Every command repeats these options, so they are kept only where they first appear.
        let common = format!("\nCommon options:\n{}", section(&help, "Common options:").join("\n"));
        if !seen.insert(common.trim_end().to_owned()) {
            help = help.replace(&common, "");
        }
        pages.push(format!("$ {command} --help\n{}\n", help.trim_end()));
    }
    waybill_tests::files::is_current("host/tests/installed/job_commands/golden/help.txt", &pages.join("\n"));
    Ok(())
}

#[test]
fn every_way_to_ask_for_help_shows_the_grouped_commands() -> anyhow::Result<()> {
    let run = |words: &[&str]| waybill_tests::program::command().args(words).output().map(CommandOutput::from);
    let page = run(&["--help"])?.says(0, &["Follow and fix deliveries:"]).stdout;
    assert_eq!(run(&["-h"])?.says(0, &[]).stdout, page);
    assert_eq!(run(&["help"])?.says(0, &[]).stdout, page);
    run(&[])?.says(2, &["Follow and fix deliveries:"]);
    assert_eq!(run(&["help", "job"])?.says(0, &["Commands:"]).stdout, run(&["job", "--help"])?.stdout);
    Ok(())
}

#[test]
fn cli_01_every_job_command_has_help_with_an_example() -> anyhow::Result<()> {
    let commands = [
        "create",
        "list",
        "explain",
        "receipt",
        "answers",
        "preview",
        "download",
        "remove-file",
        "approve",
        "watch",
        "look",
        "edit",
        "cancel",
        "retry",
        "resend",
        "settle",
        "give-up",
    ];
    for command in commands {
        let output = waybill_tests::program::command().args(["job", command, "--help"]).output()?;
        let help = String::from_utf8(output.stdout)?;
        assert!(output.status.success(), "{command}");
        assert!(help.contains(&format!("Example:\n  waybill job {command} ")), "{help}");
        assert!(help.contains("--json"), "{help}");
    }
    for command in ["watch", "look", "edit", "cancel", "retry", "resend", "settle", "give-up"] {
        let output = waybill_tests::program::command().args(["job", command, "--help"]).output()?;
        assert!(String::from_utf8(output.stdout)?.contains("Exit code 0: "), "{command}");
    }
    Ok(())
}

#[test]
fn cli_01_every_command_for_partners_and_bundles_has_help_with_an_example() -> anyhow::Result<()> {
    let partner =
        ["list", "show", "check", "preview", "run", "balance", "resume", "disable"].map(|command| ["partner", command]);
    for command in partner.into_iter().chain([["plugin", "inspect"]]) {
        let output = waybill_tests::program::command().args(command).arg("--help").output()?;
        let help = String::from_utf8(output.stdout)?;
        assert!(output.status.success(), "{command:?}");
        assert!(help.contains(&format!("Example:\n  waybill {} ", command.join(" ")).trim_end().to_owned()), "{help}");
        assert!(help.contains("--json"), "{help}");
    }
    Ok(())
}

#[test]
fn cli_01_wrong_arguments_end_with_code_2_and_say_what_is_right() -> anyhow::Result<()> {
    let id = "0190a6c4-0000-7000-8000-000000000001";
    let common = ["--tenant", id, "--as", "rosa"];
    for (arguments, says) in [
        (&["edit", id, "--version", "1"][..], "--scope"),
        (&["edit", id, "--version", "1", "--not-before", "2030-01-01T00:00:00Z", "--no-not-before"], "--no-not-before"),
        (&["edit", id, "--scope", "a=b"], "--version"),
        (&["retry", id], "--reason"),
        // A placeholder that is left over from a command that `job explain` suggested.
        (&["retry", id, "--reason", "WHY"], "placeholder"),
        (&["cancel", id, "--reason", "WHY"], "placeholder"),
        (&["settle", id, "--outcome", "delivered", "--reason", "r", "--evidence", "WHERE"], "placeholder"),
        (&["settle", id, "--outcome", "lost", "--reason", "r", "--evidence", "e"], "not-delivered"),
        (
            &[
                "settle",
                id,
                "--outcome",
                "not-delivered",
                "--anyway",
                "--reason",
                "r",
                "--evidence",
                "e",
                "--failure",
                "BuildFailed",
            ],
            "never authorized",
        ),
    ] {
        let output = waybill_tests::program::command().arg("job").args(arguments).args(common).output()?;
        let said = String::from_utf8(output.stderr)?;
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {said}");
        assert!(said.contains(says), "{arguments:?}: {said}");
    }
    Ok(())
}
