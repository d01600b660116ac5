//! We do no harm at the partner: a read uses up no download, a wrong password locks no account, and a kept session or a slow
//! upload does not outlast what allowed it.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use waybill_tests::api_host::{ApiHost, backlog};
use waybill_tests::installation::{CSV, ROWS};
use waybill_tests::real_servers::at;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{ObjectStore, Process, RealServers, SftpPartner, repository, wait};

/// `tests/servers/touchy_partner.py`, serving the folder `theirs`.
struct TouchyServer {
    process: Process,
    port: u16,
}

impl TouchyServer {
    async fn start(acme: &SftpPartner) -> anyhow::Result<Self> {
        let (port, root) = (free_port()?, repository().display().to_string());
        acme.ok("umask 077; mkdir -p theirs/inbox theirs/staging downloaded; ssh-keygen -q -t ed25519 -N '' -f host
                 echo 'open sesame' >right; echo 'open barley' >wrong");
        let python = format!("{root}/target/servers/python/bin/python -B");
        let process = acme.start(&format!("exec {python} {root}/tests/servers/touchy_partner.py {port} host"))?;
        process.logs("ready").await?;
        Ok(Self { process, port })
    }

    /// Options of `partner add`.
    fn account(&self, user: &str, password_file: &str) -> String {
        at(&format!("{user}@127.0.0.1:{}", self.port), &format!("--password-file {password_file}"))
    }

    fn count(&self, line: &str) -> usize {
        self.process.log().matches(line).count()
    }
}

async fn stop_reading_back(acme: &SftpPartner, partner: &str) -> anyhow::Result<()> {
    let manifest = format!("partners/{partner}/partner.toml");
    let text = acme.read(&manifest)? + "[limits]\nread_back_mib = 0\n";
    std::fs::write(acme.path(&manifest), text)?;
    let limits = format!("psql $DB -Atc \"SELECT manifest -> 'limits' FROM destinations WHERE name = '{partner}'\"");
    acme.until(&limits, "\"read_back_mib\": 0").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_check_finds_a_server_that_removes_what_is_read_and_names_the_setting_for_it() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let server = TouchyServer::start(&acme).await?;
    let account = server.account("once-all", "right");
    let add = format!("waybill partner add added {account} {ROWS} --publishes-whole yes --no-input");
    acme.run(&add).says(4, &["--no-read-back"]);
    acme.ok(&format!("{add} --no-read-back"));

    acme.add("once", &account, &[KEEPS]);
    let _host = acme.serve(&["once"]).await?;
    let job = acme.create_at("once", "a");
    acme.until("waybill partner list --tenant main", "read_back_mib = 0").await?;
    let check = acme.run("waybill partner check once").says(4, &["read_back_mib = 0", "by a hard link;"]);
    assert!(!check.said.contains("staging"), "{}", check.said);
    acme.run("waybill partner resume once --reason hope").refuses(4, "CheckFailed").says(4, &["only download"]);

    stop_reading_back(&acme, "once").await?;
    acme.ok("waybill partner check once; waybill partner resume once");
    acme.becomes(&job, "Completed").await?;
    acme.ok(&format!("waybill job look {job}"));
    assert_eq!((acme.read("theirs/a.csv")?.as_str(), server.count("read /a.csv")), (CSV, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn del_13_a_file_that_vanishes_when_it_is_read_back_is_not_delivered_and_stops_the_next() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let server = TouchyServer::start(&acme).await?;
    let account = server.account("once-inbox", "right") + " --temporary-name 'staging/{attempt}.part'";
    for (partner, contract) in [("keeps", KEEPS), ("collects", "collects = true")] {
        acme.add(partner, &account, &[contract]);
        acme.edit(&format!("partners/{partner}/partner.toml"), "\"{key}.csv", "\"inbox/{key}.csv");
    }
    let _host = acme.serve(&["keeps", "collects"]).await?;
    // For a partner that collects files, nobody could tell whether our read or their download removed a file, so the host
    // does not read it back.
    acme.becomes(&acme.create_at("collects", "c"), "Completed").await?;
    assert_eq!(acme.read("theirs/inbox/c.csv")?, CSV);

    let lost = acme.create_at("keeps", "a");
    acme.becomes(&lost, "OutcomeUnknown").await?;
    acme.explain(&lost).says(0, &["vanished when", "read_back_mib = 0"]);
    acme.run("waybill job list").says(0, &["(ALERT)"]);
    let next = acme.create_at("keeps", "b");
    acme.tells(&next, "has needed attention").await?;
    acme.run("waybill partner check keeps").says(4, &["a file vanished when Waybill read it back"]);

    stop_reading_back(&acme, "keeps").await?;
    acme.ok("waybill partner resume keeps");
    acme.becomes(&next, "Completed").await?;
    let look = acme.until(&format!("waybill job look {lost}"), "job is OutcomeUnknown").await?;
    assert!(!look.said.contains("agreed to keep"), "{}", look.said);
    acme.ok(&format!("waybill job settle {lost} --outcome not-delivered {DECIDED}"));
    acme.tells(&acme.retry(&lost, ""), "After sending").await?;
    assert_eq!(acme.ok("cat theirs/inbox/[ab].csv").stdout, CSV.repeat(2));
    assert_eq!(server.count("read /inbox/"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn del_13_a_later_check_whose_read_removes_the_file_completes_nothing() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    // The worker loses the reply to its link request, and cannot open the file either.
    acme.server.once(When::After, Action::Link, Fault::Cut);
    acme.server.hook(|event| {
        ((event.when, event.action, event.path) == (When::Before, Action::Open, "/a.csv"))
            .then(|| Fault::refuse(3, "no"))
    });
    let job = acme.create("a");
    acme.becomes(&job, "OutcomeUnknown").await?;
    acme.server.clear_hooks();
    let read = acme.hold_close("a.csv");
    acme.ok(&format!("waybill job look {job} --wait 0"));
    read.reached().await?;
    assert!(acme.server.collect("/a.csv"));
    read.open();
    acme.tells(&job, "vanished when Waybill read it back").await?;
    acme.run("waybill partner list --tenant main").says(0, &["needs attention"]);
    acme.ok("waybill partner resume acme");
    acme.until(&format!("waybill job look {job}"), "job is OutcomeUnknown").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn del_14_a_wrong_password_is_tried_once_for_all_jobs_hosts_and_destinations() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let server = TouchyServer::start(&acme).await?;
    for partner in ["one", "two"] {
        acme.add(partner, &server.account("us", "wrong"), &[KEEPS]);
    }
    acme.edit("waybill.toml", "worker = {", "worker = { concurrency = 3,");
    backlog(&acme, "one", 6).await?;
    let _hosts = tokio::try_join!(acme.serve(&["one", "two"]), acme.serve(&["one", "two"]))?;
    acme.until("waybill partner list --tenant main", "rejects the login").await?;
    acme.create_at("two", "other");
    let status = acme.until("waybill status", "one, two").await?;
    assert_eq!(status.stdout.matches("Needs attention: ").count(), 1);
    wait::until(
        "all jobs to wait",
        async || Ok((acme.count("export_jobs WHERE status = 'Queued'") == 7).then_some(())),
    )
    .await?;
    assert_eq!(server.count("tried"), 1);

    acme.ok("cp right wrong; waybill partner resume two");
    acme.completes(7).await?;
    assert_eq!(server.count("tried"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn del_14_the_password_is_sent_by_only_one_authentication_method_which_can_be_chosen() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let server = TouchyServer::start(&acme).await?;
    let add = |user: &str, password: &str, more: &str| {
        acme.run(&format!(
            "waybill partner add {user} {} --format file --no-input {more}",
            server.account(user, password)
        ))
    };
    for user in ["dialog-only", "echo", "token"] {
        add(user, "right", "").says(0, &[]);
    }
    assert_eq!(server.count("tried"), 0);
    add("password-only", "right", "").says(4, &["password_method = \"password\"", "--password-method"]);
    add("password-only", "right", "--password-method password").says(0, &[]);
    add("asks-again", "wrong", "").says(4, &["rejects the login"]);
    add("us", "wrong", "--password-method password").says(4, &["rejects the login"]);
    assert_eq!(
        ["tried password-only", "tried asks-again", "tried us password", "tried"].map(|line| server.count(line)),
        [1, 1, 1, 3]
    );
    Ok(())
}

#[tokio::test]
async fn a_kept_session_ends_when_its_folder_moves_or_its_host_key_is_revoked() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let account = servers.sshd("", "").await?;
    servers.ok(&format!(
        "PATH=$PROGRAMS; mkdir files/old files/new; ln -s old files/in; ssh-keyscan -t ed25519 -p {} 127.0.0.1 >known",
        account.rsplit(':').next().unwrap()
    ));
    // The key is in `host_keys` too, which its revocation must outweigh.
    servers.deliver("first", &at(&format!("{account}/~/in"), "--key-file key --known-hosts-file known")).await?;
    servers.ok("/usr/bin/ln -sfn new files/in");
    assert!(servers.send("first", "second").await?.1);
    assert_eq!(servers.ok("echo files/{old,new}/*").stdout.trim(), "files/old/first.dat files/new/second.dat");

    servers.ok("echo \"@revoked * $(cat host.pub)\" >>known; waybill job create --destination first --key third --file content");
    wait::until("the refusal", async || {
        Ok(servers.ok("waybill partner list --tenant main").said.contains("marks as revoked").then_some(()))
    })
    .await?;
    assert!(!servers.path("files/new/third.dat").exists());
    Ok(())
}

/// Receives the connection of each such request from now on.
fn connections_that(acme: &SftpPartner, action: Action) -> std::sync::mpsc::Receiver<u64> {
    let (sender, receiver) = std::sync::mpsc::channel();
    acme.server.hook(move |event| {
        if (event.when, event.action) == (When::Before, action) {
            sender.send(event.connection).unwrap();
        }
        None
    });
    receiver
}

async fn until_past(acme: &SftpPartner, time: &str) -> anyhow::Result<()> {
    let is_late = format!("psql $DB -Atc \"SELECT 'late: ' || (now() > '{time}'::timestamptz + '0.2 s')\"");
    acme.until(&is_late, "late: true").await.map(drop)
}

/// A time some seconds from now, by the database's clock.
fn in_seconds(acme: &SftpPartner, seconds: u32) -> String {
    let time = format!("to_json(clock_timestamp() + interval '{seconds} s') #>> '{{}}'");
    acme.ok(&format!("psql $DB -Atc \"SELECT {time}\"")).stdout.trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_is_published_by_its_close_is_not_closed_after_the_job_has_expired() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&["whole_at_close = 'their mail'"]).await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    acme.delivered(&format!("punctual --not-after {}", in_seconds(&acme, 600))).await?;
    let (write, soon) = (acme.server.hold(When::After, Action::Write), in_seconds(&acme, 6));
    let (closes, uploads) = (connections_that(&acme, Action::Close), connections_that(&acme, Action::Write));
    let job = acme.create(&format!("slow --not-after {soon}"));
    write.reached().await?;
    until_past(&acme, &soon).await?;
    write.open();
    acme.becomes(&job, "OutcomeUnknown").await?;
    acme.explain(&job).says(0, &["`not_after` passed during", "without closing"]);
    let upload = uploads.try_recv()?;
    assert!(closes.try_iter().all(|connection| connection != upload));
    Ok(())
}

/// A proxy to the store that stalls the upload of `slow.csv` until the gate opens. Returns the proxy's address.
async fn slow_line(store: &ObjectStore, gate: Gate) -> anyhow::Result<String> {
    let (listener, store) = (TcpListener::bind("127.0.0.1:0").await?, store.url().replace("http://", ""));
    let address = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut host, _)) = listener.accept().await {
            let (store, gate) = (store.clone(), gate.clone());
            tokio::spawn(async move {
                let mut beginning = [0; 64];
                host.peek(&mut beginning).await?;
                if beginning.starts_with(b"PUT /deliveries/in/slow.csv") {
                    gate.pass().await;
                }
                let mut store = TcpStream::connect(store).await?;
                tokio::io::copy_bidirectional(&mut host, &mut store).await?;
                store.shutdown().await
            });
        }
    });
    Ok(address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_upload_to_a_bucket_is_aborted_when_the_job_expires() -> anyhow::Result<()> {
    let (acme, store, line) = (SftpPartner::new(&[]).await?, ObjectStore::start().await?, Gate::default());
    let (address, keys) = (slow_line(&store, line.clone()).await?, store.key_files());
    let (access, secret) = (keys.access(), keys.secret());
    let keys = format!("--access-key-file {} --secret-key-file {}", access.display(), secret.display());
    acme.add("bucket", &format!("--to s3://deliveries/in --store {address} {keys}"), &[]);
    acme.allow_uploads("bucket");
    let _host = acme.serve(&["bucket"]).await?;
    // The file is larger than what the sockets between host and store can hold.
    acme.ok("waybill partner check bucket; /usr/bin/head -c 16000000 /dev/zero >large");
    let soon = in_seconds(&acme, 12);
    let job = acme.create_at("bucket", &format!("slow --file large --not-after {soon}"));
    line.reached().await?;
    until_past(&acme, &soon).await?;
    line.open();
    acme.becomes(&job, "Failed/NotDelivered").await?;
    acme.explain(&job).says(0, &["`not_after` passed during"]);
    assert_eq!(store.keys(), [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_busy_session_is_replaced_when_it_reaches_its_maximum_age() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("waybill.toml", "worker = {", "worker = { session_idle_seconds = 1,");
    let _host = acme.host().await?;
    let uploads = connections_that(&acme, Action::Write);
    // The first job keeps its session busy for more than ten idle times, and the second is ready when it ends.
    acme.rule("acme", "in_order = true");
    acme.until("psql $DB -Atc 'SELECT rules FROM destinations'", "\"in_order\": true").await?;
    let upload = acme.hold_close(".part");
    acme.create("a");
    upload.reached().await?;
    let second = acme.create("b");
    tokio::time::sleep(Duration::from_secs(10)).await;
    upload.open();
    acme.becomes(&second, "Completed").await?;
    let used: Vec<u64> = uploads.try_iter().collect();
    assert!(matches!(used.as_slice(), [first, second] if first != second), "{used:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tenant_resumes_a_login_that_it_shares_and_learns_nothing_of_the_other_tenant() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let server = TouchyServer::start(&acme).await?;
    acme.add("ours", &server.account("us", "wrong"), &[KEEPS]);
    acme.add("theirs", &(server.account("us", "wrong") + " --tenant birch"), &[KEEPS]);
    let acme = ApiHost::of(acme, "").await?;
    let other = acme.admin.get("/v1/destinations?tenant=birch").at("/0/destination");
    let own = acme.client("own --role operator --tenant main");
    acme.ok("waybill job create --tenant birch --destination theirs --key a");
    acme.until("waybill partner list --tenant birch", "rejects the login").await?;
    acme.ok("waybill job create --tenant main --destination ours --key b");
    let status = format!("{} waybill status --json", own.environment());
    acme.until(&status, "rejects the login").await?.omits(&[&other, "theirs"]);

    acme.ok(&format!("cp right wrong; {} waybill partner resume ours", own.environment()));
    acme.completes(1).await?;
    assert_eq!(server.count("tried"), 1);
    acme.run("waybill partner list --tenant birch").says(0, &["needs attention"]);
    Ok(())
}
