//! `partner add` sets `created`, by which a balance notices a reused key.

use waybill_tests::{Database, Installation};

#[tokio::test]
async fn a_query_with_a_key_gets_the_creation_time_of_the_keys_own_table() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(
        "psql $DB -c 'CREATE TABLE orders (id int PRIMARY KEY, created_at timestamptz, updated_at timestamptz, buyer int);
         CREATE TABLE buyers (id int PRIMARY KEY, created_at timestamptz)'",
    );
    let joined = "FROM orders o JOIN buyers b ON b.id = buyer";
    for (sql, created) in [
        ("SELECT id, created_at FROM orders".to_owned(), Some("created_at")),
        (format!("SELECT o.id, b.created_at, o.created_at AS entered {joined}"), Some("entered")),
        (format!("SELECT o.id, b.created_at {joined}"), None),
        ("SELECT id, updated_at AS created_at FROM orders".to_owned(), None),
        ("SELECT id, greatest(created_at, updated_at) AS created_at FROM orders".to_owned(), None),
    ] {
        installation
            .ok(&format!("waybill partner add acme --to . --from-env DB --all-rows --row-key id --sql '{sql}'"));
        let written = installation.ok("cat partners/acme/destinations.toml; rm -r partners").stdout;
        let setting = written.lines().find_map(|line| line.strip_prefix("created = "));
        assert_eq!(setting.map(|column| column.trim_matches('"')), created, "{sql}");
        assert!(written.contains(&sql), "{written}");
    }
    Ok(())
}
