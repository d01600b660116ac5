//! Runs the commands of the tutorial and of the walkthrough, and compares what they print with what the page shows.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use waybill_tests::services::free_port;
use waybill_tests::{Database, Installation, Sshd, repository};

use crate::attention::messages::mail_server;

/// Printed after each block of commands, to tell their outputs apart.
const END_OF_STEP: &str = "-- end of step --";

/// Ends the tutorial's host if a step fails or the time runs out before its own clean-up.
const CLEAN_UP: &str = "trap 'set +e; kill $(jobs -p); wait; cat host.log' EXIT";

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
    run(&page.replace(approve, &typed))
}

#[tokio::test]
async fn the_walkthrough_takes_seven_commands_and_delivers_a_late_order_encrypted() -> anyhow::Result<()> {
    const GPG: &str = "trap '/usr/bin/gpgconf --kill all' EXIT; /usr/bin/gpg --batch";
    let (shop, server, mut user) = (Database::fresh().await?, Sshd::start().await?, Installation::new()?);
    let cache = repository().join("target/cache/waybill/compiled").display().to_string();
    user.environment =
        vec![("DB", shop.url()), ("WAYBILL_HTTP_LISTEN", "127.0.0.1:0".to_owned()), ("WAYBILL_PLUGIN_CACHE", cache)];
    let (mail, channel) = mail_server(&user).await?;
    user.ok(&format!(
        "{GPG} --passphrase '' --quick-generate-key Acme future-default default never; {GPG} --armor --export >acme.asc
         cp {} acme.key
         psql $DB -c \"CREATE TABLE orders (id int PRIMARY KEY, customer text, amount numeric, created_at timestamptz DEFAULT now());
                       INSERT INTO orders VALUES (1, 'Ann', 19.90, '2001-01-01'), (2, 'Ben', 240, DEFAULT)\"",
        server.client_key().display()
    ));
    let smtp = channel.lines().find(|line| line.starts_with("smtp_url")).unwrap();
    let page = fs::read_to_string(repository().join("docs/guides/partners/onboarding.md"))?
        .split_once("\n## Late orders")
        .context("the end of the walkthrough")?
        .0
        .replace("smtp_url = \"smtp://waybill@mail.example.com:587\"", &format!("{smtp}\n  ca_file = 'authority.pem'"))
        .replace("alder@sftp.acme.example/inbox", &format!("{}@127.0.0.1:{}", server.user(), server.port()))
        .replace("postgres://reader:PASSWORD@db.example.com/shop", &shop.url())
        // The night must not come during the test.
        .replace("`02:00`", &format!("`{}:00`", (waybill_telemetry::wall_clock().hour() + 12) % 24));
    assert!(!page.contains("mail.example") && !page.contains("acme.example") && !page.contains("db.example"));
    let steps = steps(&page);
    let lines = steps.iter().flat_map(|step| step.commands.lines());
    assert_eq!(lines.filter(|line| line.starts_with(char::is_lowercase)).count(), 7);
    let [configure, add, serve, send] = &steps[..] else { panic!("the page has other steps") };
    let export = configure.commands.lines().find(|line| line.starts_with("export")).unwrap();
    user.ok(configure.commands);
    mail.logs("ops@example.com").await?;

    let dialogue = page.lines().filter_map(|line| line.strip_prefix("| ")?.split_once("? | `"));
    let (questions, answers): (Vec<_>, Vec<_>) =
        dialogue.map(|(asked, rest)| (asked, rest.split('`').next().unwrap())).unzip();
    assert_eq!(questions.len(), 10);
    fs::write(user.path("answers"), answers.join("\n") + "\n\n")?;
    let shown: Vec<_> = add.shown.lines().filter(|line| *line != "…").collect();
    user.run(&format!("{export}; script -qec '{}' /dev/null <answers", add.commands))
        .says(0, &questions)
        .says(0, &shown)
        .says(0, &["waybill row skip", "waybill serve --embedded"]);
    let host = user.start(&format!("{export}; exec {}", serve.commands.trim_end_matches('&')))?;
    host.logs("the bundle is served").await?;

    // The transaction of order 3 is open while the first file is sent.
    fs::write(user.path("send"), send.commands)?;
    user.run(&format!(
        "{export}; psql $DB -c BEGIN -c 'INSERT INTO orders VALUES (3)' -c '\\! /bin/bash -e send && echo no error' -c COMMIT"
    ))
    .says(0, &["no error"]);
    let collect = || {
        let files = server.files().display().to_string();
        let csv =
            user.ok(&format!("{GPG} --decrypt {files}/acme-*.csv.pgp; rm {files}/*")).says(0, &["encrypted with"]);
        csv.stdout.lines().filter_map(|line| line.split(',').next()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(collect(), "id 1 2");
    user.ok("psql $DB -c \"INSERT INTO orders (id, created_at) VALUES (4, NULL), (5, 'epoch'), (6, now() - interval '3 years')\"");
    // A schedule runs at most once in a second.
    user.ok(&format!("{export}; until waybill partner run acme --wait; do [ $? = 5 ]; done"));
    assert_eq!(collect(), "id 3 4 5");
    user.run(&format!("{export}; waybill partner balance acme")).says(4, &["1 owed"]).omits(&["not fully checked"]);
    user.run(&format!("{export}; waybill row owed acme")).says(0, &["1 row"]);
    host.stop();
    Ok(())
}

/// Runs a page's commands in one shell, with a free port for the host.
fn run(page: &str) -> anyhow::Result<()> {
    let repository = repository();
    let home = tempfile::tempdir()?;
    // Under root, the private PostgreSQL runs as another account, which must be able to enter the folder.
    fs::set_permissions(home.path(), Permissions::from_mode(0o755))?;
    let free = format!("127.0.0.1:{}", free_port()?);
    let page = page
        .replace("127.0.0.1:8470", &free)
        .replace("/tmp/waybill-tutorial", &home.path().join("tutorial").display().to_string());
    let steps = steps(&page);
    let commands: Vec<_> = steps.iter().map(|step| format!("{}\necho '{END_OF_STEP}'", step.commands)).collect();

    let programs = Path::new(env!("CARGO_BIN_EXE_waybill")).parent().unwrap();
    let output = File::create(home.path().join("output"))?;
    let status = Command::new("/usr/bin/timeout")
        .args(["150", "bash", "-euc", &format!("{CLEAN_UP}\n{}", commands.join("\n"))])
        .current_dir(home.path())
        .env_clear()
        .env("PATH", format!("{}:{}", programs.display(), waybill_tests::programs()))
        .env("HOME", home.path())
        .env("WAYBILL_HTTP_LISTEN", &free)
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

/// Whether a printed line matches the shown one, in which `…` means any text.
fn matches(shown: &str, line: &str) -> bool {
    match shown.split_once('…') {
        None => line.trim_end() == shown,
        Some((start, rest)) => line
            .strip_prefix(start)
            .is_some_and(|line| (0..=line.len()).filter_map(|at| line.get(at..)).any(|end| matches(rest, end))),
    }
}
