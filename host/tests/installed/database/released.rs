//! The database of each earlier release is migrated without loss, and this program's version differs from every released one.

use sha2::Digest as _;
use std::collections::BTreeSet;
use waybill_rules::job::facts::Sha256;

use waybill_tests::{Database, Installation, released_dump, repository};

#[tokio::test]
async fn the_database_of_0_1_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.1.0", "applied 0022").await?;
    // Eight states, and Failed with each of its five codes.
    assert_eq!(explain_every_job(&installation, 18).len(), 13);
    assert_eq!(installation.ok("waybill database show --json").json()["waiting"]["total"], 3);
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_2_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.2.0", "applied 0040").await?;
    let states = explain_every_job(&installation, 19);
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    let shown = installation.ok("waybill partner show $(psql $DB -Atc 'SELECT destination_id FROM schedules') --json");
    assert_eq!(shown.json()["destination"]["schedules"].as_array().unwrap().len(), 1);
    installation
        .ok("waybill audit; waybill token list; waybill outbox list; waybill partner list --tenant $(psql $DB -Atc 'SELECT DISTINCT tenant_id FROM destinations'); waybill database show");
    installation.ok("waybill database accept --all --lost nothing --dry-run");
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_3_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.3.0", "applied 0084").await?;
    let states = explain_every_job(&installation, 27);
    for bundle in ["pay", "prices"] {
        installation.ok(&format!(
            "waybill plugin inspect {}/tests/released/bundles-0.3.0/{bundle}",
            waybill_tests::repository().display()
        ));
    }
    download_a_kept_file(&installation)?;
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    installation.run("waybill row find E7").says(0, &["refused it", "for resending"]);
    installation.ok("waybill answer list; waybill partner show pay; waybill audit; waybill database show");
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_4_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.4.0", "applied 0108").await?;
    let states = explain_every_job(&installation, 33);
    download_a_kept_file(&installation)?;
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    for bundle in ["dues", "orders", "pay", "prices"] {
        installation
            .ok(&format!("waybill plugin inspect {}/tests/released/bundles-0.4.0/{bundle}", repository().display()));
    }
    installation.run("waybill row find E7").says(0, &["refused it", "for resending"]);
    installation.run("waybill status").says(4, &["dues"]);
    installation
        .run("waybill partner list --tenant $(psql $DB -Atc 'SELECT DISTINCT tenant_id FROM destinations') --retired")
        .says(0, &["retired"]);
    installation.ok("waybill answer list; waybill partner show pay; waybill audit; waybill database show");
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_5_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.5.0", "applied 0113").await?;
    let states = explain_every_job(&installation, 33);
    download_a_kept_file(&installation)?;
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    for bundle in ["dues", "halves", "orders", "pay", "prices"] {
        installation
            .ok(&format!("waybill plugin inspect {}/tests/released/bundles-0.5.0/{bundle}", repository().display()));
    }
    installation.run("waybill row find E7").says(0, &["refused it", "for resending"]);
    installation.run("waybill status").says(4, &["dues", "halves"]);
    installation
        .run("waybill partner list --tenant $(psql $DB -Atc 'SELECT DISTINCT tenant_id FROM destinations') --retired")
        .says(0, &["retired"]);
    installation.ok("waybill answer list; waybill partner show pay; waybill audit; waybill database show");
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_6_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.6.0", "applied 0122").await?;
    let states = explain_every_job(&installation, 51);
    download_a_kept_file(&installation)?;
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    for bundle in ["bills", "dues", "halves", "orders", "pay", "prices"] {
        installation
            .ok(&format!("waybill plugin inspect {}/tests/released/bundles-0.6.0/{bundle}", repository().display()));
    }
    installation.run("waybill row find E7").says(0, &["refused it", "for resending"]);
    installation.run("waybill status").says(4, &["dues", "halves"]);
    installation.ok("waybill answer list; waybill partner show pay; waybill audit; waybill database show");
    Ok(())
}

#[tokio::test]
async fn the_database_of_0_7_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = migrated(&database, "0.7.0", "applied 0129").await?;
    let states = explain_every_job(&installation, 51);
    download_a_kept_file(&installation)?;
    assert!(states.contains("Completed") && states.contains("Queued"), "{states:?}");
    for bundle in ["bills", "dues", "halves", "orders", "pay", "prices"] {
        installation
            .ok(&format!("waybill plugin inspect {}/tests/released/bundles-0.7.0/{bundle}", repository().display()));
    }
    let unconfirmed = "psql $DB -Atc 'SELECT count(*) > 0, count(*) - count(confirmed_at) FROM ledgers'";
    assert_eq!(installation.ok(unconfirmed).stdout, "t|0\n");
    installation.run("waybill row find E7").says(0, &["refused it", "for resending"]);
    installation.run("waybill status").says(4, &["dues", "halves"]);
    installation.ok("waybill answer list; waybill partner show pay; waybill audit; waybill database show");
    Ok(())
}

#[tokio::test]
async fn an_upgrade_opens_problems_for_the_failures_of_the_last_week_but_not_for_older_ones() -> anyhow::Result<()> {
    let dump = released_dump("0.2.0");
    for (days_ago, expected) in [(6, &["failed", "rejected", "unknown"][..]), (9, &["unknown"])] {
        let database = Database::empty("UTF8").await?;
        let installation = Installation::on(&database)?;
        installation.ok(&format!(
            "{dump} | sed \"s/2026-12-26 /$(/usr/bin/date -u +%F -d '{days_ago} days ago') /g\" | psql -q -v ON_ERROR_STOP=1 $DB
             waybill migrate --admin-url $DB"
        ));
        let status = installation.run("waybill status --json").json();
        let problems = status["attention"]["problems"].as_array().unwrap();
        let states: BTreeSet<_> = problems.iter().map(|problem| problem["state"].as_str().unwrap()).collect();
        assert_eq!(Vec::from_iter(states), expected, "{status}");
    }
    Ok(())
}

#[tokio::test]
async fn prb_02_an_upgrade_lists_a_file_that_was_settled_as_delivered_despite_a_recent_refusal() -> anyhow::Result<()> {
    let dump = released_dump("0.4.0");
    for (days_ago, is_listed) in [(29, true), (31, false)] {
        let database = Database::empty("UTF8").await?;
        let installation = Installation::on(&database)?;
        // This version's commands always open a problem for a refusal, so the test creates that state with SQL.
        installation.ok(&format!(
            "{dump} | psql -q -v ON_ERROR_STOP=1 $DB -f - -c \"DELETE FROM public.problems WHERE delivery_key = 'payments';
                 UPDATE public.job_answers SET result = 'refused', raised_at = now() - interval '{days_ago} days'\"
             waybill migrate --admin-url $DB"
        ));
        let status = installation.run("waybill status").stdout;
        assert_eq!(status.contains("Refused: pay, payments. The partner refused"), is_listed, "{status}");
    }
    Ok(())
}

#[test]
fn the_version_output_names_the_schema_and_is_not_that_of_an_earlier_release() -> anyhow::Result<()> {
    let migrations = std::fs::read_dir(repository().join("migrations"))?;
    let last = migrations.map(|entry| entry.unwrap().file_name().into_string().unwrap()).max().unwrap();
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        Installation::new()?.ok("waybill --version").stdout,
        format!("waybill {version} (schema {})\n", &last[..4])
    );
    let dump = repository().join(format!("tests/released/waybill-{version}.sql.gz"));
    assert!(!dump.exists(), "{version} was released; raise the version in Cargo.toml");
    Ok(())
}

/// Loads the dump of a release and migrates it. Checks that it then has the schema and grants of a new database, and that
/// every row is still there with the values that it had, which includes the records of its migrations.
async fn migrated(database: &Database, version: &str, first_migration: &str) -> anyhow::Result<Installation> {
    let installation = Installation::on(database)?;
    let dump = released_dump(version);
    installation.ok(&format!("{dump} | psql -q -v ON_ERROR_STOP=1 $DB"));
    installation.run("waybill migrate --admin-url $DB").says(0, &[first_migration]);
    let new = Database::fresh().await?;
    installation.has_same_schema("$DB", &format!("'{}'", new.url()));

    let dump = installation.ok(&dump).stdout;
    let mut compared = 0;
    for table in dump.split("\nCOPY ").skip(1) {
        let (columns, rows) = table.split_once(" FROM stdin;\n").unwrap();
        // This table describes the functions of the release, which a migration replaces.
        if columns.starts_with("public.applied_definitions ") {
            continue;
        }
        let columns = with_new_names(columns);
        let now = installation.ok(&format!("psql $DB -c 'COPY {columns} TO stdout'")).stdout;
        for row in rows.lines().take_while(|row| *row != "\\.") {
            assert!(now.lines().any(|line| line == row), "{columns} lost {row}");
            compared += 1;
        }
    }
    assert!(compared > 200, "{compared}");
    Ok(installation)
}

/// Returns the states that the jobs are in.
fn explain_every_job(installation: &Installation, expected: usize) -> BTreeSet<String> {
    let jobs = installation.ok("waybill job list --limit 100 --json").json();
    assert_eq!(jobs.as_array().unwrap().len(), expected);
    let state = |job: &serde_json::Value| {
        let story = installation.ok(&format!("waybill job explain {} --json", job["job"]));
        assert!(!story.stdout.contains("this version"), "{}", story.stdout);
        installation.ok(&format!("waybill job explain {}", job["job"])).is_plain(150);
        story.json()["state"].as_str().unwrap().to_owned()
    };
    jobs.as_array().unwrap().iter().map(state).collect()
}

/// Downloads the largest kept file whose content the release has left in the database.
fn download_a_kept_file(installation: &Installation) -> anyhow::Result<()> {
    let stored = "SELECT job_id, encode(sha256, 'hex') FROM kept_files JOIN uploads ON uploads.id = upload_id
                  JOIN export_jobs AS job ON job.id = job_id
                  WHERE removed_at IS NULL AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = job.id)
                  ORDER BY bytes DESC LIMIT 1";
    let found = installation.ok(&format!("psql $DB -Atc \"{stored}\"")).stdout;
    let (job, sha256) = found.trim().split_once('|').expect("the dump has a kept file");
    installation.ok(&format!("waybill job download {job} --output kept"));
    let content = std::fs::read(installation.path("kept"))?;
    assert_eq!(Sha256(sha2::Sha256::digest(content).into()).to_string(), sha256);
    Ok(())
}

/// Applies the renamings of migration 0136 to a dump's `public.TABLE (COLUMN, COLUMN)`.
fn with_new_names(columns: &str) -> String {
    let migration = include_str!("../../../../migrations/0136_names_of_the_manual.sql");
    let renamings = migration.lines().filter_map(|line| line.strip_prefix("ALTER TABLE ")?.strip_suffix(';'));
    let mut words: Vec<_> = columns.trim_start_matches("public.").split([' ', '(', ')', ',']).collect();
    words.retain(|word| !word.is_empty());
    for renaming in renamings {
        match renaming.split(' ').collect::<Vec<_>>()[..] {
            [table, "RENAME", "TO", new] if table == words[0] => words[0] = new,
            [table, "RENAME", old, "TO", new] if table == words[0] => {
                words.iter_mut().filter(|word| **word == old).for_each(|word| *word = new);
            }
            _ => {}
        }
    }
    format!("{} ({})", words[0], words[1..].join(", "))
}
