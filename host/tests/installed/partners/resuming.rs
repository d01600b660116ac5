//! One cause needs only one decision, and resuming checks that the cause is gone.

use waybill_tests::sftp_partner::{ANSWERS, KEEPS, login};
use waybill_tests::{MysqlServer, Reach, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn destinations_that_share_a_source_try_its_password_once_and_resume_together() -> anyhow::Result<()> {
    let (acme, source) = (SftpPartner::new(&[]).await?, MysqlServer::start().await?);
    let (names, url) = (["one", "two", "three", "off"], source.url());
    acme.ok(&format!("umask 077; echo {url} >source.url"));
    for name in names {
        acme.ok(&format!(
            "mkdir {name}; waybill partner add {name} --to {name} --from-file $PWD/source.url --all-rows --sql 'SELECT 1 AS id' --no-check"
        ));
        acme.edit(
            &format!("partners/{name}/destinations.toml"),
            "all_rows = true",
            "all_rows = true\nrow_key = ['id']\nsend = 'once'",
        );
        acme.edit(&format!("partners/{name}/destinations.toml"), "queries.rows", &format!("queries.{name}_rows"));
        acme.edit(&format!("partners/{name}/partner.toml"), "[options]", &format!("[options]\nquery = '{name}_rows'"));
    }
    let _host = acme.serve(&names).await?;
    // The host's check of the queries logs in too. For three seconds after a successful login, builds log in without waiting
    // for each other.
    acme.until("psql $DB -Atc 'SELECT count(*) FROM query_checks WHERE error IS NULL'", "5").await?;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let send = "for name in one two three; do waybill job create --destination $name; done";
    source.sql("ALTER USER reader@'%' IDENTIFIED BY 'rotated'").await?;
    acme.ok(send);
    acme.until("psql $DB -Atc 'SELECT count(attention_since) FROM destinations'", "4").await?;
    assert_eq!(std::fs::read_to_string(source.path("log.err"))?.matches("Access denied for user 'reader'").count(), 1);
    assert_eq!(acme.count("destinations WHERE attention_why LIKE '%' || name || '_rows%'"), 4);
    acme.ok("waybill partner disable off --reason left");
    acme.run("waybill partner resume two").says(4, &["CheckFailed"]);
    acme.ok("sed -i s/se%40cret/rotated/ source.url; waybill partner resume two --reason rotated");
    acme.completes(3).await?;
    assert_eq!(acme.count("destinations WHERE NOT enabled"), 1);

    source.sql("CREATE DATABASE copy; GRANT SELECT ON copy.* TO reader@'%'").await?;
    acme.ok(&format!("sed -i s/crm/copy/ source.url; {send}"));
    acme.until("psql $DB -Atc 'SELECT count(question) FROM ledgers'", "3").await?;
    acme.ok("waybill partner resume one --answer no --dry-run").omits(&["two", "three"]);
    acme.ok("for name in one two three; do waybill partner resume $name --answer yes --reason moved; done");
    acme.completes(6).await?;
    assert_eq!(acme.ok("cat one/* two/* three/*").stdout.lines().filter(|line| *line == "1").count(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn resume_repeats_the_check_that_has_failed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, &ANSWERS.replace("{final}", "acks/{final}")]).await?;
    let _host = acme.serve(&["acme"]).await?;
    acme.create("a");
    acme.until("waybill partner list", "needs attention").await?;
    acme.run("waybill partner resume acme").says(4, &["CheckFailed", "acks"]);
    acme.server.make_directory("/acks")?;
    acme.run("waybill partner resume acme").says(0, &["passed the check"]);
    acme.becomes("a", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_credential_file_that_was_missing_for_a_moment_takes_one_command() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let names = ["one", "two", "three"];
    acme.ok("umask 077; echo $DB >source.url");
    let login = login(&Reach::in_process(&acme.server, &acme.path(""))?);
    for name in names {
        let source = "--from-file $PWD/source.url --all-rows --sql 'SELECT 1 AS id'";
        acme.ok(&format!("waybill partner add {name} {login} {source} --file-name '{{key}}.csv' --no-check"));
    }
    let key = login.split_whitespace().skip_while(|word| !word.ends_with("-file")).nth(1).unwrap();
    for (round, file) in (1..).zip(["source.url", key]) {
        // A new host has no open session, so it needs the key.
        let host = acme.serve(&names).await?;
        acme.ok(&format!(
            "mv {file} aside; for name in one two three; do waybill job create --destination $name; done"
        ));
        let status = acme.until("waybill status", "one, three, two").await?;
        assert_eq!(status.stdout.matches("Needs attention: ").count(), 1, "{}", status.stdout);
        acme.ok(&format!("mv aside {file}; waybill partner resume two"));
        acme.completes(3 * round).await?;
        host.stop();
    }
    Ok(())
}
