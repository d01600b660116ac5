//! The table of `docs/reference/servers.md`: `sftp` puts a file, and then Waybill delivers one there.

use waybill_tests::partner_server::{PartnerServer, Product};
use waybill_tests::real_servers::at;
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{Installation, RealServers, SftpPartner, is_current, repository};

/// `terms` are options of `partner add`. Without them it must refuse, and say what the server needs.
async fn row(
    servers: &RealServers,
    server: &str,
    (account, login, sftp): (&str, &str, &str),
    terms: &str,
) -> anyhow::Result<()> {
    let name = partner_name(server);
    std::fs::write(
        servers.path("ssh_config"),
        "BatchMode no\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nIdentityFile key\n",
    )?;
    servers.ok(&format!(
        "PATH=$PROGRAMS; echo $'put content {name}.control\\nput ask {name}-taken.dat' | SSH_ASKPASS=$PWD/ask SSH_ASKPASS_REQUIRE=force \
                     sftp -F ssh_config {sftp} sftp://{account}; cmp content files/{name}.control"
    ));
    delivered_row(servers, server, &at(account, login), terms).await
}

pub fn partner_name(server: &str) -> String {
    server.to_lowercase().chars().filter(char::is_ascii_lowercase).collect()
}

/// Fills the row of a server that another client has given the file `ask`, as `NAME-taken.dat`.
pub async fn delivered_row(servers: &RealServers, server: &str, login: &str, terms: &str) -> anyhow::Result<()> {
    let name = partner_name(server);
    let needs: Vec<_> = terms.split(' ').filter(|word| word.starts_with("--")).collect();
    if let Some(first) = needs.first() {
        let said = servers.add(&name, login).says(4, &[]).said;
        assert!(said.replace('_', "-").contains(first.trim_start_matches('-')), "{said}");
    }
    let story = servers.arrives(&name, &format!("{login} {terms}")).await?.said;
    assert_eq!(story.contains("risk:"), terms.contains("mail"), "{story}");
    assert!(!servers.send(&name, &format!("{name}-taken")).await?.1);
    servers.ok(&format!("/usr/bin/cmp ask files/{name}-taken.dat"));
    record_row(servers, server, &needs)
}

/// Fills the row of a server from the record of its delivery. `needs` are the options that it needed.
pub fn record_row(servers: &RealServers, server: &str, needs: &[&str]) -> anyhow::Result<()> {
    let name = partner_name(server);
    let recorded = |key: &str| {
        let sql = format!(
            "SELECT max(detail ->> '{key}') FROM export_attempt_events JOIN export_jobs job ON job.id = job_id WHERE delivery_key = '{name}'"
        );
        servers.ok(&format!("psql $DB -Atc \"{sql}\"")).stdout.trim().to_owned()
    };
    let needs: Vec<_> = needs.iter().map(|option| format!("`{option}`")).collect();
    let row = format!(
        "| {server} | puts | {} | {} | `{}` |\n",
        needs.join(" "),
        recorded("form").replace('_', " "),
        recorded("conclusion")
    );

    let document = std::fs::File::open(repository().join("docs/reference/servers.md"))?;
    document.lock()?;
    let (text, start) = (std::io::read_to_string(&document)?, format!("| {server} |"));
    assert!(text.contains(&start), "{row}");
    is_current(
        "docs/reference/servers.md",
        &text.split_inclusive('\n').map(|line| if line.starts_with(&start) { &row } else { line }).collect::<String>(),
    );
    Ok(())
}

#[tokio::test]
async fn files_are_delivered_to_openssh_as_partners_configure_it() -> anyhow::Result<()> {
    const KEY: &str = "--key-file key";
    let mut servers = RealServers::start(&[]).await?;
    let old = "-oKexAlgorithms=diffie-hellman-group14-sha1 -oCiphers=aes128-cbc -oMACs=hmac-sha1";
    for (server, options, sftp, terms) in [
        ("OpenSSH", "", "", ""),
        ("OpenSSH, hardened", "-oKexAlgorithms=ecdh-sha2-nistp384 -oCiphers=aes256-gcm@openssh.com", "", ""),
        ("OpenSSH, old algorithms", old, "", "--old-algorithms diffie-hellman-group14-sha1,aes128-cbc,hmac-sha1"),
        ("OpenSSH, without delete", "", "-P remove", ""),
        ("OpenSSH, write-only", "", "-p realpath,open,write,close,rename", "--drop-box mail"),
        ("OpenSSH, upload only", "", "-p realpath,open,write,close", "--whole-at-close mail --drop-box mail"),
    ] {
        let account = servers.sshd(options, sftp).await?;
        row(&servers, server, (&account, KEY, options), terms).await?;
    }
    let (jump, account) = (servers.sshd("", "").await?, servers.sshd("", "").await?);
    let login = format!("{KEY} --jump {jump} --jump-key-file key --jump-host-key \"$(cat host.pub)\"");
    row(&servers, "OpenSSH, behind a jump host", (&account, &login, &format!("-J {jump}")), "").await
}

#[tokio::test]
#[ignore = "make test-all"]
async fn files_are_delivered_to_servers_of_other_makers() -> anyhow::Result<()> {
    let servers = RealServers::start(&[]).await?;
    for (name, product, terms) in [
        ("ProFTPD", Product::ProFtpd, ""),
        ("AsyncSSH", Product::AsyncSsh, ""),
        ("Paramiko", Product::ParamikoStub, "--sole-writer mail"),
        ("rclone", Product::Rclone, "--sole-writer mail"),
    ] {
        let server = PartnerServer::start(product).await?;
        let (reach, files) = (server.reach(), server.files().display());
        servers.ok(&format!(
            "PATH=$PROGRAMS; rm -r files; ln -s {files} files; cp {files}/../password .; echo '{}' >host.pub",
            reach.host_key
        ));
        row(
            &servers,
            name,
            (&format!("{}@127.0.0.1:{}", reach.user, reach.port), "--password-file password", ""),
            terms,
        )
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn files_are_delivered_to_simulated_servers_with_the_quirks_of_other_products() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let port = servers.listen("exec PYTHON odd_partner.py PORT host").await?;
    for (name, user, terms) in [
        ("simulated: in front of a bucket", "gateway", "--whole-at-close mail --sole-writer mail"),
        ("simulated: a scanner holds files", "scanner", "--wait-before-publish 2s"),
        ("simulated: status 4 for everything", "vague", "--no-fsync --publishes-whole yes"),
    ] {
        row(&servers, name, (&format!("{user}@127.0.0.1:{port}"), "--password-file password", ""), terms).await?;
    }
    Ok(())
}

#[tokio::test]
async fn plg_06_each_opening_term_is_rehearsed_under_every_fault() -> anyhow::Result<()> {
    let servers = RealServers::start(&[]).await?;
    for (name, terms, proof) in [
        ("sole", "--sole-writer mail --wait-before-publish 1m", "checksum"),
        ("close", "--whole-at-close mail", "checksum"),
        ("drop", "--drop-box mail", "drop_box"),
        ("all", "--drop-box mail --sole-writer mail --whole-at-close mail", "drop_box"),
    ] {
        servers
            .add(
                name,
                &format!("--to files --no-check --may-remove-temporaries yes --one-name-space yes --keeps 1h {terms}"),
            )
            .says(0, &[]);
        let report = servers.run(&format!("waybill plugin test partners/{name} --json")).json();
        let faults = report["cases"][0]["faults"].as_array().unwrap();
        let wrong: Vec<_> = faults
            .iter()
            .filter(|fault| !fault["wrong"][0].is_null())
            .map(|fault| format!("{} {}", fault["fault"], fault["wrong"]))
            .collect();
        assert!(report["passed"] == true && faults.len() > 60, "{name}: {wrong:?}");
        assert_eq!(faults[0]["concluded"], format!("Completed({proof})"));
    }
    Ok(())
}

#[tokio::test]
async fn a_file_watcher_is_notified_of_the_file_and_the_final_folder_is_checked() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let watcher = Installation::start(&servers, "exec /usr/bin/inotifywait -m -e moved_to files")?;
    watcher.logs("established").await?;
    servers.arrives("local", "--to files").await?;
    watcher.logs("MOVED_TO local.dat").await?;

    let account = servers.sshd("", "").await?;
    let options = "--key-file key --publish-by rename --temporary-name 'a/b/{attempt}' --option make_directories=yes";
    assert!(!servers.arrives("far", &at(&account, options)).await?.said.contains("hard link"));
    servers.ok("/usr/bin/sed -i 's,{key}.dat,inbox/&,; /make_directories/d' partners/far/partner.toml");
    servers.run("waybill partner check far").says(4, &["\"inbox\" of the final names does not exist"]);
    servers.run("/usr/bin/ln -s /dev files/inbox; waybill partner check far").says(4, &["on another file system"]);
    Ok(())
}

#[tokio::test]
async fn a_folder_that_nothing_creates_is_named_and_the_file_is_not_delivered() -> anyhow::Result<()> {
    let (mut servers, ftps) = tokio::try_join!(RealServers::start(&[]), waybill_tests::FtpsServer::start("vsftpd"))?;
    let sftp = at(&servers.sshd("", "").await?, "--key-file key");
    for (name, options) in [
        ("local", "--to files".to_owned()),
        ("sftp", format!("{sftp} --publish-by rename")),
        ("ftps", format!("{} --pinned-certificate {} --sole-writer mail", ftps.login(), ftps.pin)),
        ("made", format!("{sftp} --option make_directories=yes")),
    ] {
        servers.ok(&format!(
            "WAYBILL_PARTNERS=new waybill partner add {name} --format file --file-name '{{key}}.dat' \
                 --temporary-name '{{attempt}}.part' --tenant 5f0c1a9e-0a1d-4f7e-8a51-a1de00000001 {options}
             PATH=$PROGRAMS; sed -i 's,{{key}}.dat,in/{{key}}/a.dat,; s,K-1.dat,in/K-1/a.dat,' new/*/partner.toml new/*/tests/*.toml
             mv new/{name} partners"
        ));
        servers.serves(name).await?;
        let (job, is_completed) = servers.send(name, name).await?;
        assert_eq!(is_completed, name == "made");
        if !is_completed {
            let folder = format!("in/{name}");
            servers.run(&format!("waybill job explain {job} --json")).says(0, &["Failed/NotDelivered"]);
            servers.run(&format!("waybill job explain {job}")).says(0, &[&folder, "make_directories"]);
        }
    }
    servers.run("waybill plugin test partners/local --fault plain").says(0, &["nothing creates", "in/K-1"]);
    servers.run("waybill plugin test partners/made --fault plain").says(0, &[]).omits(&["nothing creates"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn half_a_file_is_never_closed_where_the_close_publishes() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&["whole_at_close = 'mail'"]).await?;
    let _host = acme.host().await?;
    acme.server.once(When::Before, Action::Write, Fault::refuse(4, "full"));
    acme.becomes(&acme.create("a"), "OutcomeUnknown").await?;
    assert_eq!((acme.publishes("a"), acme.server.appearances("/a.csv").len()), (1, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_checksum_is_kept_when_the_close_of_the_read_back_is_not_answered() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let _host = acme.host().await?;
    acme.server.hook(|event| {
        (event.when == When::After && event.action == Action::Close && event.path == "/a.csv").then_some(Fault::Hang)
    });
    acme.explain(&acme.delivered("a").await?).says(0, &["checksum"]);
    Ok(())
}
