//! `waybill migrate` gives a database this program's functions, views and triggers, and a host runs on no others.

use waybill_tests::installation::ROWS;
use waybill_tests::{Database, Installation, released_dump};

const MIGRATE: &str = "waybill migrate --admin-url $DB";

fn released(database: &Database, version: &str) -> anyhow::Result<Installation> {
    let installation = Installation::on(database)?;
    installation.ok(&format!("{} | psql -q -v ON_ERROR_STOP=1 $DB", released_dump(version)));
    Ok(installation)
}

#[tokio::test]
async fn definitions_that_were_changed_by_hand_are_restored_and_listed_as_applied() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    let migrate = || installation.ok(&format!("{MIGRATE} --json")).json();
    let (original, untouched) = (installation.schema("$DB"), migrate());
    assert_eq!(untouched["applied"], serde_json::json!([]));
    for change in [
        "ALTER FUNCTION is_overtaken COST 7",
        "REVOKE SELECT ON open_problems FROM waybill_api",
        "ALTER TABLE accepted_losses DISABLE TRIGGER wake_released",
        "DROP VIEW open_concerns CASCADE",
    ] {
        installation.ok(&format!("psql $DB -c '{change}'"));
        assert!(installation.schema("$DB") != original, "{change}");
        let listed = format!("{:04} functions, views and triggers", waybill_store::needed_schema());
        assert_eq!(migrate()["applied"], serde_json::json!([listed]), "{change}");
        assert!(installation.schema("$DB") == original, "{change}");
    }
    assert_eq!(migrate(), untouched);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_stops_and_does_not_start_on_the_functions_of_another_build() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(&format!("mkdir out; waybill partner add acme --to out {ROWS}"));
    let host = installation.serve(&["acme"]).await?;
    // This is what the `migrate` of another build of this version records.
    installation.ok("psql $DB -c \"UPDATE applied_definitions SET source_digest = 'other'\"");
    host.logs("host is shutting down").await?;
    host.wait();
    for command in ["waybill serve", "waybill status", "waybill purge --admin-url $DB --dry-run"] {
        installation.run(command).says(1, &["functions of another build", "waybill migrate"]);
    }
    installation.ok(&format!("{MIGRATE}; waybill tenant list")).says(0, &["functions, views and triggers"]);
    Ok(())
}

#[tokio::test]
async fn the_functions_of_a_later_release_are_never_replaced() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    // This is what the `migrate` of a later release does.
    installation.ok("psql $DB -c \"INSERT INTO _sqlx_migrations VALUES (9001, 'later', now(), true, '', 0);
             ALTER FUNCTION is_overtaken COST 7;
             UPDATE applied_definitions SET schema = 9001, source_digest = 'later'\"");
    let later = installation.schema("$DB");
    installation.run(MIGRATE).says(1, &["schema 9001", "too new"]);
    assert!(installation.schema("$DB") == later);
    Ok(())
}

#[tokio::test]
async fn an_upgrade_keeps_the_administrators_objects_and_grants() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = released(&database, "0.5.0")?;
    installation.ok(&format!(
        "psql $DB -c 'SET ROLE waybill_owner; CREATE VIEW our_problems AS SELECT id FROM open_problems;
             CREATE FUNCTION our_trigger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
             CREATE TRIGGER ours AFTER INSERT ON export_jobs EXECUTE FUNCTION our_trigger();
             GRANT SELECT ON open_problems TO pg_monitor'
         {MIGRATE}"
    ));
    let schema = installation.schema("$DB");
    for kept in ["VIEW public.our_problems", "TRIGGER ours", "public.open_problems TO pg_monitor"] {
        assert!(schema.contains(kept), "{kept}");
    }
    Ok(())
}

#[tokio::test]
async fn an_upgrade_names_the_administrators_function_that_shares_a_name_with_ours() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = released(&database, "0.6.0")?;
    installation.ok("psql $DB -c 'CREATE FUNCTION is_owed(integer) RETURNS boolean RETURN true'");
    installation.run(MIGRATE).says(1, &["needs the name of FUNCTION is_owed", "rename"]);
    Ok(())
}

#[tokio::test]
async fn an_upgrade_names_the_administrators_view_that_stops_it_and_continues_once_that_is_gone() -> anyhow::Result<()>
{
    for (view, query, message) in [
        ("paused", "SELECT installation_is_held()", "view paused depends on"),
        // Version 0.6.0 began to use this name.
        ("active_snoozes", "SELECT 1", "needs the name of VIEW active_snoozes"),
    ] {
        let database = Database::empty("UTF8").await?;
        let installation = released(&database, "0.5.0")?;
        installation.ok(&format!("psql $DB -c 'SET ROLE waybill_owner; CREATE VIEW {view} AS {query}'"));
        installation.run(MIGRATE).says(1, &[message, "those before it stay applied"]);
        installation.run("waybill serve").says(1, &["has not finished", "waybill migrate"]);
        installation
            .ok(&format!("psql $DB -c 'TABLE {view}' -c 'DROP VIEW {view}'; {MIGRATE}; waybill tenant list"))
            .says(0, &["functions, views and triggers"]);
    }
    Ok(())
}
