//! The manual says of every table what a restore, a purge, a replacement, a cancellation and an older bundle do to it.

use std::collections::BTreeSet;

use waybill_tests::Database;

use super::sources::repository;

#[tokio::test]
async fn tidy_every_table_has_its_row_under_stored_state() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(repository().join("host/docs/stored-state.md"))?;
    let mut described = BTreeSet::new();
    // The first two lines of the table are its head.
    for row in page.lines().filter(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        assert!(cells.len() == 6 && !cells.contains(&""), "this row does not answer all five questions: {row}");
        described.extend(cells[0].split('`').skip(1).step_by(2).map(str::to_owned));
    }

    let database = Database::fresh().await?;
    let query = sqlx::query_scalar("SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'");
    let tables: BTreeSet<String> = query.fetch_all(&database.admin().await?).await?.into_iter().collect();
    let (missing, gone): (Vec<_>, Vec<_>) =
        (tables.difference(&described).collect(), described.difference(&tables).collect());
    assert!(missing.is_empty(), "add {missing:?} to the table in host/docs/stored-state.md");
    assert!(gone.is_empty(), "host/docs/stored-state.md describes {gone:?}, which the schema does not have");
    Ok(())
}
