//! What a released version stored opens whole.

use std::collections::BTreeSet;

use waybill_tests::Database;

use super::site::{Site, repository};

#[tokio::test]
async fn the_database_of_0_1_0_is_migrated_with_every_row_and_every_job_is_explained() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let site = Site::on(&database)?;
    let dump = repository().join("tests/released/waybill-0.1.0.sql");
    site.ok(&format!("psql -q -v ON_ERROR_STOP=1 $DB -f {}", dump.display()));
    site.run("waybill migrate --admin-url $DB").says(0, &["applied 0022"]);

    let dump = std::fs::read_to_string(dump)?;
    let mut compared = 0;
    for table in dump.split("\nCOPY ").skip(1) {
        let (columns, rows) = table.split_once(" FROM stdin;\n").unwrap();
        let now = site.ok(&format!("psql $DB -c 'COPY {columns} TO stdout'")).stdout;
        for row in rows.lines().take_while(|row| *row != "\\.") {
            assert!(now.lines().any(|line| line == row), "{columns} lost {row}");
            compared += 1;
        }
    }
    assert!(compared > 200, "{compared}");

    let jobs = site.ok("waybill job list --json").json();
    let mut states = BTreeSet::new();
    for job in jobs.as_array().unwrap() {
        let story = site.ok(&format!("waybill job explain {} --json", job["job"]));
        assert!(!story.stdout.contains("this version"), "{}", story.stdout);
        states.insert(story.json()["state"].to_string());
    }
    // Eight states, and Failed with each of its five codes.
    assert_eq!((jobs.as_array().unwrap().len(), states.len()), (18, 13), "{states:?}");
    assert_eq!(site.ok("waybill database show --json").json()["waiting"]["total"], 3);
    Ok(())
}
