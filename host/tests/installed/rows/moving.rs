//! Moving a bundle, an installation or a source repeats and loses no row.

use waybill_tests::failover::Server;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Database, Installation, SftpPartner};

use super::{MANIFEST, ids, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_01_a_new_ledger_asks_before_it_sends_to_a_server_that_already_has_files_named_like_its_own()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.edit(MANIFEST, "{key}.csv", "acme-{key}.csv");
    acme.server.put("/acme-trial.csv", "id,amount\n1,10\n")?;
    acme.run("waybill config plan partners --json").says(0, &["new_ledger"]);
    let _host = acme.host().await?;
    acme.run("waybill partner run acme --key a --wait").says(4, &[]);
    acme.run("waybill partner show acme").says(0, &["named like"]);
    acme.ok("echo 1 >keys; waybill row skip acme --keys keys --reason trial");
    acme.ok("waybill partner resume acme --rows-complete --reason skipped");
    acme.becomes("a", "Completed").await?;
    assert_eq!(ids(&acme, "acme-a"), [2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn confirming_a_moved_source_covers_only_destinations_with_the_same_query_and_cannot_be_reversed()
-> anyhow::Result<()> {
    let (acme, moved) = (SftpPartner::new(&[KEEPS]).await?, Database::fresh().await?);
    // They share a folder and a pattern of names, which must not make one take another's files for earlier ones.
    acme.ok("mkdir out; for name in one two other; do echo $DB >$name.url; done");
    for (name, kind) in [("one", "customer"), ("two", "customer"), ("other", "invoice")] {
        acme.ok(&format!(
            "waybill partner add {name} --tenant {name} --to out --file-name 'export-{{key}}.csv' --no-check \
             --from-file $PWD/{name}.url --all-rows --row-key id --sql \"SELECT 1 AS id, '{kind}' AS kind\""
        ));
    }
    let _host = acme.serve(&["one", "two", "other"]).await?;
    let partner = |command: &str, name: &str| acme.run(&format!("waybill partner {command} {name} --tenant {name}"));
    for name in ["one", "two", "other"] {
        partner("run --wait", name).says(0, &[]);
        std::fs::write(acme.path(&format!("{name}.url")), moved.url())?;
    }
    partner("run --wait", "one").says(4, &[]);
    partner("resume --answer yes --reason moved", "one").says(0, &["2 destinations", "two, one"]);
    partner("run --wait", "two").says(0, &[]);
    partner("resume --answer yes --reason moved", "two").says(0, &[]);
    partner("resume --answer no --reason moved", "two").says(4, &["AlreadyAnswered"]);

    partner("run --wait", "other").says(4, &[]);
    partner("resume --answer no --reason 'new numbers'", "other").says(0, &[]);
    acme.completes(6).await?;
    let received = acme.ok("cat out/*").stdout;
    assert_eq!(["1,customer", "1,invoice"].map(|row| received.matches(row).count()), [2, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_guide_moves_an_embedded_database_with_its_ledger() -> anyhow::Result<()> {
    let guide = include_str!("../../../../docs/guides/operation/install.md");
    let section = guide.split_once("## Move an embedded database").unwrap().1;
    let steps: Vec<_> = section.split("```sh").skip(1).map(|block| block.split_once("```").unwrap().0).collect();
    let (mut trial, shop, lasting) = (Installation::new()?, Database::fresh().await?, Server::primary().await?);
    trial.environment.extend([("SHOP", shop.url()), ("WAYBILL_AS", "ada".to_owned())]);
    trial.environment.push(("WAYBILL_CONFIG", "waybill.toml".to_owned()));
    std::fs::write(trial.path("waybill.toml"), "http.listen = '127.0.0.1:0'")?;
    trial.ok("psql $SHOP -c 'CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2)'");
    trial.ok("mkdir out; waybill partner add acme --to out --from-env SHOP --table orders --schedule @yearly");
    let host = trial.start("exec waybill serve --embedded")?;
    host.logs("the bundle is served").await?;
    trial.ok("waybill partner run acme --wait; psql $SHOP -c 'INSERT INTO orders VALUES (3)'");
    host.stop();

    let host = trial.start("exec waybill serve --embedded --roles api")?;
    host.logs("listening on").await?;
    trial.ok(steps[0]);
    host.stop();
    trial.ok(&format!("psql '{}' -c 'CREATE DATABASE lasting'", lasting.database().url()));
    let url = Database::of_server(lasting.database().address(), "lasting").url();
    trial.environment.extend(["WAYBILL_ADMIN_URL", "WAYBILL_DATABASE_URL"].map(|name| (name, url.clone())));
    trial.ok("waybill migrate");
    trial.ok(steps[1]);
    let _host = trial.serve(&["acme"]).await?;
    let plan = trial.run(steps[2]).says(4, &["--confirm"]);
    trial.ok(plan.stdout.rsplit("this plan: ").next().unwrap());

    trial.ok("waybill partner run acme --wait --timeout 1min");
    let received = trial.ok("cat out/*").stdout;
    assert_eq!(["1", "2", "3"].map(|id| received.lines().filter(|line| *line == id).count()), [1, 1, 1]);
    Ok(())
}
