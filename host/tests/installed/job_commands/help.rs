//! Help and wrong arguments.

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
        (&["replace", id], "--reason"),
        // Left of a command that `job explain` suggested.
        (&["replace", id, "--reason", "WHY"], "placeholder"),
        (&["cancel", id, "--reason", "WHY"], "placeholder"),
        (&["reconcile", id, "--outcome", "completed", "--reason", "r", "--evidence", "WHERE"], "placeholder"),
        (&["reconcile", id, "--outcome", "lost", "--reason", "r", "--evidence", "e"], "not-delivered"),
        (
            &[
                "correct",
                id,
                "--from",
                "completed",
                "--to",
                "failed",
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

/// The table is all that the manual says of these commands, so it must be right.
#[test]
fn each_superseded_command_still_exists_and_has_left_the_help() -> anyhow::Result<()> {
    let help = |words: &[&str]| waybill_tests::program::command().args(words).arg("--help").output();
    let superseded = "job show, job history, job files, job cancel-many, job dismiss, job release, job replace, job replace-unsent, \
                      job reconcile, job correct, row release, row balance, row confirm, partner enable, doctor acknowledge, \
                      destination, schedule";
    let table = std::fs::read_to_string(waybill_tests::repository().join("docs/reference/stability.md"))?;
    for command in superseded.split(", ") {
        let words: Vec<_> = command.split(' ').collect();
        let (last, above) = words.split_last().unwrap();
        assert!(help(&words)?.status.success(), "{command}");
        assert!(!String::from_utf8(help(above)?.stdout)?.contains(&format!("\n  {last} ")), "{command} is listed");
        assert!(table.contains(&format!("`{command}")), "the table lacks {command}");
    }
    Ok(())
}
