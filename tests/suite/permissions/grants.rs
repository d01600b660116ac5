//! PRM-01. The list below is the whole of what is granted; everything that it does not name is refused.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use waybill_rules::job::status::Role;

const INSUFFICIENT_PRIVILEGE: &str = "42501";

use Role::{Api, Corrector, Dispatcher, Reader, Reconciler, Recovery, Worker};
use waybill_tests::SeededDatabase;

/// They can only be read.
const VIEWS: [&str; 12] = [
    "unread_results",
    "answer_concerns",
    "awaited_confirmations",
    "counters_running_out",
    "destination_limits",
    "event_data",
    "long_name_waits",
    "open_concerns",
    "open_problems",
    "active_snoozes",
    "unclear_answers",
    "waiting_for_people",
];
const ALL: &[Role] = &[Api, Worker, Dispatcher, Recovery, Reconciler, Corrector, Reader];
const BUT_DISPATCHER: &[Role] = &[Api, Worker, Recovery, Reconciler, Corrector, Reader];

/// Who may read a table: every column of it, unless columns are named.
const SELECT: &[(&str, &[Role], &str)] = &[
    ("adopted_files", BUT_DISPATCHER, ""),
    ("awaited_confirmations", BUT_DISPATCHER, ""),
    ("uploads", BUT_DISPATCHER, ""),
    ("serial_numbers", BUT_DISPATCHER, ""),
    ("order_positions", BUT_DISPATCHER, ""),
    ("spent_serials", BUT_DISPATCHER, ""),
    ("counters_running_out", BUT_DISPATCHER, ""),
    ("name_waits", BUT_DISPATCHER, ""),
    ("long_name_waits", BUT_DISPATCHER, ""),
    ("calendar_waits", BUT_DISPATCHER, ""),
    ("schedules", BUT_DISPATCHER, ""),
    ("removed_schedules", BUT_DISPATCHER, ""),
    ("open_periods", BUT_DISPATCHER, ""),
    ("scheduled_jobs", BUT_DISPATCHER, ""),
    ("destination_versions", BUT_DISPATCHER, ""),
    ("query_checks", BUT_DISPATCHER, ""),
    ("served_versions", BUT_DISPATCHER, ""),
    ("signed_bundles", BUT_DISPATCHER, ""),
    ("small_exports", BUT_DISPATCHER, ""),
    ("member_sizes", &[Worker], ""),
    ("open_concerns", BUT_DISPATCHER, ""),
    ("waiting_for_people", BUT_DISPATCHER, ""),
    ("unclear_answers", BUT_DISPATCHER, ""),
    ("problems", BUT_DISPATCHER, ""),
    ("open_problems", BUT_DISPATCHER, ""),
    ("expected_files", &[Api, Worker, Recovery, Reader], ""),
    ("findings", &[Api, Reader], ""),
    ("snoozes", &[Api, Worker, Recovery, Reader], ""),
    ("active_snoozes", &[Api, Worker, Recovery, Reader], ""),
    ("event_data", &[Api, Dispatcher, Reader], ""),
    ("upload_chunks", &[Api, Worker], ""),
    ("upload_chunks", &[Corrector], "upload_id"),
    ("ledgers", &[Corrector], "secret"),
    ("kept_files", BUT_DISPATCHER, ""),
    ("ledgers", &[Api, Worker], ""),
    (
        "ledgers",
        &[Recovery, Reconciler, Corrector, Reader],
        "id destination_id query row_key send retired_at lacks_earlier_files known_system known_timeline",
    ),
    ("row_entries", &[Api, Worker], ""),
    ("row_batches", BUT_DISPATCHER, ""),
    ("row_files", BUT_DISPATCHER, ""),
    ("file_references", BUT_DISPATCHER, ""),
    ("quotes", BUT_DISPATCHER, ""),
    ("reply_fields", BUT_DISPATCHER, ""),
    ("answer_folders", BUT_DISPATCHER, ""),
    ("answers", BUT_DISPATCHER, ""),
    ("job_answers", BUT_DISPATCHER, ""),
    ("answer_concerns", BUT_DISPATCHER, ""),
    ("unread_results", BUT_DISPATCHER, ""),
    ("answer_readers", BUT_DISPATCHER, ""),
    ("answer_differences", &[Api], ""),
    ("answer_notices", &[Api], ""),
    ("answer_parts", &[Api], ""),
    ("answer_rows", &[Api], ""),
    ("_sqlx_migrations", ALL, ""),
    ("migration_compatibility", ALL, ""),
    ("applied_definitions", ALL, ""),
    ("event_timelines", &[Api], ""),
    ("forgotten_fences", &[Corrector], ""),
    ("hosts", ALL, ""),
    ("export_jobs", BUT_DISPATCHER, ""),
    ("export_jobs", &[Dispatcher], "id tenant_id status destination_id priority"),
    ("deliveries", BUT_DISPATCHER, ""),
    ("export_attempt_events", BUT_DISPATCHER, ""),
    ("destinations", BUT_DISPATCHER, ""),
    ("server_checks", BUT_DISPATCHER, ""),
    ("directory_mounts", BUT_DISPATCHER, ""),
    ("retirements", BUT_DISPATCHER, ""),
    ("final_names", BUT_DISPATCHER, ""),
    ("final_name_uses", BUT_DISPATCHER, ""),
    ("looks", BUT_DISPATCHER, ""),
    ("accepted_losses", BUT_DISPATCHER, ""),
    ("database_environment", BUT_DISPATCHER, ""),
    ("database_origin", BUT_DISPATCHER, ""),
    ("restores", BUT_DISPATCHER, ""),
    ("automatic_retries", &[Api, Corrector, Reader], ""),
    ("allowed_transitions", BUT_DISPATCHER, ""),
    ("allowed_event_kinds", BUT_DISPATCHER, ""),
    ("cancellation_requests", &[Api, Corrector, Reader], ""),
    ("outbox", &[Api, Dispatcher, Reader], ""),
    ("outbox_claims", &[Api, Dispatcher, Reader], ""),
    ("outbox_requeues", &[Api, Reader], ""),
    ("wakeups", &[Worker, Dispatcher, Recovery, Reader], ""),
    ("worker_requests", &[Api, Worker], ""),
    ("events", &[Api, Dispatcher, Reader], ""),
    ("event_stream", &[Api, Dispatcher, Reader], ""),
    ("webhooks", &[Api, Dispatcher, Reader], ""),
    ("destination_limits", BUT_DISPATCHER, ""),
    ("session_slots", &[Worker, Recovery, Reconciler], ""),
    ("audit", &[Api, Worker, Corrector, Reader], ""),
    ("idempotency_keys", &[Api], ""),
    ("api_tokens", &[Api], ""),
];

const INSERT: &[(&str, &[Role], &str)] = &[
    ("adopted_files", &[Api], "destination_id name folded_name bytes sha256 seen_at reason adopted_by"),
    ("uploads", &[Api, Worker, Corrector], "id in_bucket review_at"),
    ("upload_chunks", &[Api, Worker, Corrector], "upload_id number content is_compressed"),
    ("deliveries", &[Api], "upload_id not_after deadline"),
    ("small_exports", &[Worker], "job_id version size skip why"),
    ("member_sizes", &[Worker], "job_id sizes"),
    ("row_amounts", &[Worker], ""),
    ("row_labels", &[Worker], ""),
    ("row_files", &[Worker], "upload_id batch_id positions"),
    ("file_references", &[Worker], "destination_id sha256 reference"),
    (
        "export_jobs",
        &[Api],
        "id tenant_id status version destination_id scope not_before priority delivery_key replaces_job_id created_by
         replacement_reason overwrite_agreement_ref cannot_upload_statement woken_at known_system known_timeline",
    ),
    ("deliveries", &[Api], "tenant_id delivery_key original_job_id"),
    (
        "export_attempt_events",
        &[Worker, Recovery, Reconciler, Corrector],
        "job_id attempt_id kind version worker_id observed_by detail recorded_at",
    ),
    (
        "cancellation_requests",
        &[Api],
        "tenant_id id job_id requested_by reason outcome found_status found_attempt_id found_attempt_count
         found_delivery_authorized_at is_refusal",
    ),
    ("outbox", &[Api, Worker, Recovery], "message_id kind job_id created_at"),
    ("outbox_claims", &[Api, Worker, Recovery], "message_id priority ready_at"),
    ("outbox_requeues", &[Api], "message_id requeued_by reason found"),
    ("wakeups", &[Dispatcher], "message_id job_id destination_id priority ready_at"),
    (
        "destinations",
        &[Worker],
        "id tenant_id name partner revision manifest contract rules digests endpoint updated_at tenant_name",
    ),
    ("server_checks", &[Api, Worker], "id tenant_id destination_id requested_by"),
    (
        "directory_mounts",
        &[Api, Worker, Recovery, Reconciler, Corrector],
        "destination_id machine path mount_point is_missing",
    ),
    ("final_names", &[Worker], "endpoint directory folded_name tenant_id delivery_key job_id reused held_since"),
    ("final_name_uses", &[Worker], "job_id endpoint directory folded_name sha256"),
    ("looks", &[Api, Worker, Recovery, Reconciler, Corrector], "job_id attempt_id purpose next_at until"),
    ("looks", &[Worker], "owner token expires_at"),
    ("accepted_losses", &[Corrector], "job_id system timeline in_advance fences_intact statement accepted_by"),
    ("idempotency_keys", &[Api], "tenant_id key operation fingerprint started_by answered_at answer"),
    ("restores", &[Corrector], "statement declared_by"),
    ("automatic_retries", &[Api], "destination_id times reason ordered_by"),
    (
        "api_tokens",
        &[Api],
        "id name sha256 tenant_id roles grants kind created_by expires_at proves_name issuers provider",
    ),
    ("audit", &[Api, Worker, Corrector], "tenant_id actor action target detail origin outcome request_id"),
    ("export_jobs", &[Api], "trace_parent builds_anew"),
    ("hosts", &[Api, Worker, Recovery], "report"),
    ("worker_requests", &[Api], "id request subject"),
    ("webhooks", &[Dispatcher], "name types tenant_id kind"),
    ("snoozes", &[Api], "check_name subject until snoozed_by reason snoozed_at"),
    ("hosts", &[Api, Worker, Dispatcher, Recovery, Reconciler], "id version roles serves"),
];

const UPDATE: &[(&str, &[Role], &str)] = &[
    ("answers", &[Worker], "text_upload_id"),
    ("directory_mounts", &[Api, Worker, Recovery, Reconciler, Corrector], "path mount_point is_missing"),
    ("answer_folders", &[Worker], "listed_at problem problem_since token expires_at due_at"),
    ("uploads", &[Api, Worker, Corrector], "chunks bytes sha256 review_at"),
    ("uploads", &[Api], "name folded_name named_at"),
    ("schedules", &[Api], "since last_occurrence known_system known_timeline"),
    ("export_jobs", &[Worker], "row_count"),
    ("export_jobs", &[Worker], "built_by"),
    ("small_exports", &[Worker], "version size skip why approved_by"),
    ("member_sizes", &[Worker], "sizes"),
    ("small_exports", &[Api], "approved_by"),
    (
        "export_jobs",
        &[Api],
        "status version destination_id scope not_before priority woken_at stop_request_id cancellation_request_id",
    ),
    (
        "export_jobs",
        &[Worker],
        "status attempt_id attempt_count claimed_by lease_expires_at expected_file_name expected_file_bytes
         expected_file_sha256 delivery_authorized_at publish_intended_at failure_reason rejection woken_at known_system
         known_timeline",
    ),
    ("export_jobs", &[Recovery], "status attempt_id claimed_by lease_expires_at failure_reason woken_at sweep_count"),
    ("export_jobs", &[Reconciler, Corrector], "status failure_reason"),
    ("outbox", &[Dispatcher], "published_at"),
    (
        "outbox_claims",
        &[Dispatcher],
        "ready_at owner token claimed_at expires_at claims failures last_error_code dead_lettered_at dead_reason_code
         finished_at",
    ),
    ("outbox_claims", &[Api], "ready_at claims failures dead_lettered_at dead_reason_code"),
    ("wakeups", &[Worker], "ready_at taken_by taken_token taken_until deliveries"),
    (
        "destinations",
        &[Worker],
        "name revision manifest contract rules digests endpoint updated_at attention_since attention_why unreachable_since
         unreachable_until pause_failures probe_job_id probe_until tenant_name",
    ),
    (
        "destinations",
        &[Api],
        "enabled attention_since attention_why unreachable_since unreachable_until pause_failures probe_job_id probe_until",
    ),
    (
        "server_checks",
        &[Worker],
        "taken_by taken_until finished_at server server_fingerprint proof problem seen checked",
    ),
    ("final_names", &[Worker], "tenant_id delivery_key job_id reused held_since"),
    ("looks", &[Worker], "owner token expires_at"),
    ("looks", &[Reconciler], "purpose next_at until looks owner token expires_at last_found ended_at"),
    ("looks", &[Api, Corrector], "purpose next_at until ended_at"),
    ("idempotency_keys", &[Api], "answered_at answer"),
    ("destinations", &[Recovery, Reconciler], "attention_since attention_why"),
    ("api_tokens", &[Api], "revoked_at last_used_at"),
    ("hosts", &[Api, Worker, Recovery], "report"),
    ("worker_requests", &[Worker], "taken answer"),
    ("webhooks", &[Dispatcher], "types tenant_id kind refused_recipients"),
    ("snoozes", &[Api], "until snoozed_by reason snoozed_at"),
    ("destinations", &[Api], "one_session_until"),
    ("hosts", &[Api, Worker, Dispatcher, Recovery, Reconciler], "roles serves seen_at stopped_at"),
];

const DELETE: &[(&str, &[Role])] = &[
    ("wakeups", &[Worker, Dispatcher]),
    ("idempotency_keys", &[Api]),
    ("directory_mounts", &[Api]),
    ("hosts", &[Api, Worker, Recovery]),
    ("worker_requests", &[Api, Worker]),
    ("session_slots", &[Worker, Recovery, Reconciler]),
];

/// Tables with their columns, from the database itself, so that a new one is refused until it is listed.
async fn tables(connection: &mut PgConnection) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let rows: Vec<(String, String)> = sqlx::query_as(
        "SELECT relname::text, attname::text FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid
         WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p', 'v', 'm') AND attnum > 0 AND NOT attisdropped AND attgenerated = ''",
    )
    .fetch_all(connection)
    .await?;
    let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (table, column) in rows {
        tables.entry(table).or_default().push(column);
    }
    Ok(tables)
}

fn listed(list: &[(&str, &[Role], &str)], role: Role, table: &str, column: &str) -> bool {
    list.iter().any(|(of, roles, columns)| {
        *of == table
            && roles.contains(&role)
            && (columns.is_empty() || columns.split_whitespace().any(|name| name == column))
    })
}

/// True if the role's statement is let through by the privileges. It runs in a transaction that is rolled back; what
/// else stops it (a constraint, a guard) comes after the privileges and counts as let through.
async fn let_through(connection: &mut PgConnection, statement: &str) -> anyhow::Result<bool> {
    let mut transaction = connection.begin().await?;
    let tried = sqlx::query(AssertSqlSafe(statement)).execute(&mut *transaction).await;
    transaction.rollback().await?;
    match tried {
        Ok(_) => Ok(true),
        Err(error) => {
            let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code).context("an answer")?;
            anyhow::ensure!(!code.starts_with("42") || code == INSUFFICIENT_PRIVILEGE, "{statement}: {error}");
            Ok(code != INSUFFICIENT_PRIVILEGE)
        }
    }
}

#[tokio::test]
async fn prm_01_every_privilege_on_every_column_is_granted_exactly_where_listed() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let mut admin = db.database.admin().await?.acquire().await?.detach();
    let tables = tables(&mut admin).await?;
    let (mut wrong, mut tried) = (Vec::new(), 0);
    for role in ALL {
        let mut connection = db.login(*role).await?;
        for (table, columns) in &tables {
            for column in columns {
                for (privilege, list, statement) in [
                    ("SELECT", SELECT, format!("SELECT {column}::text FROM {table} WHERE false")),
                    (
                        "INSERT",
                        INSERT,
                        format!("INSERT INTO {table} ({column}) OVERRIDING SYSTEM VALUE SELECT NULL WHERE false"),
                    ),
                    ("UPDATE", UPDATE, format!("UPDATE {table} SET {column} = DEFAULT WHERE false")),
                ] {
                    if VIEWS.contains(&table.as_str()) && privilege != "SELECT" {
                        continue;
                    }
                    tried += 1;
                    let statement = if privilege == "INSERT" {
                        typed(statement, table, column, &mut admin).await?
                    } else {
                        statement
                    };
                    if let_through(&mut connection, &statement).await? != listed(list, *role, table, column) {
                        wrong.push(format!("{} {privilege} {table}.{column}", role.login()));
                    }
                }
            }
            if VIEWS.contains(&table.as_str()) {
                continue;
            }
            for (privilege, statement) in
                [("DELETE", format!("DELETE FROM {table}")), ("TRUNCATE", format!("TRUNCATE {table}"))]
            {
                tried += 1;
                let listed =
                    privilege == "DELETE" && DELETE.iter().any(|(of, roles)| of == table && roles.contains(role));
                if let_through(&mut connection, &statement).await? != listed {
                    wrong.push(format!("{} {privilege} {table}", role.login()));
                }
            }
        }
        connection.close().await?;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(tried > 3_000, "the product is whole: {tried}");
    let named: BTreeSet<&str> = [SELECT, INSERT, UPDATE].into_iter().flatten().map(|(table, ..)| *table).collect();
    let unknown: Vec<_> = named.iter().filter(|table| !tables.contains_key(**table)).collect();
    assert!(unknown.is_empty(), "listed, but not there: {unknown:?}");
    Ok(())
}

/// `NULL` with the column's type, so that the statement is refused for nothing but its privilege.
async fn typed(statement: String, table: &str, column: &str, admin: &mut PgConnection) -> anyhow::Result<String> {
    let of: String = sqlx::query_scalar(
        "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = $1::regclass AND attname = $2",
    )
    .bind(table)
    .bind(column)
    .fetch_one(admin)
    .await?;
    Ok(statement.replace("SELECT NULL", &format!("SELECT NULL::{of}")))
}

#[tokio::test]
async fn prm_01_no_database_role_can_create_objects() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    for role in ALL {
        for statement in [
            "CREATE TABLE mine (a integer)",
            "CREATE SCHEMA mine",
            "CREATE FUNCTION mine() RETURNS integer LANGUAGE sql AS 'SELECT 1'",
            "ALTER TABLE export_jobs DISABLE TRIGGER guard_update",
            "DROP TABLE wakeups",
            "SET ROLE waybill_owner",
            "SET ROLE waybill_corrector; RESET ROLE",
            "SET session_replication_role = replica",
        ] {
            if *role == Corrector && statement.starts_with("SET ROLE waybill_corrector") {
                continue;
            }
            let mut connection = db.login(*role).await?;
            let refused = sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut connection).await.err();
            let code =
                refused.as_ref().and_then(|error| error.as_database_error()).and_then(sqlx::error::DatabaseError::code);
            assert_eq!(code.as_deref(), Some(INSUFFICIENT_PRIVILEGE), "{} {statement}", role.login());
        }
    }
    Ok(())
}

#[tokio::test]
async fn prm_02_a_temporary_table_cannot_shadow_the_table_of_allowed_transitions() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.ended(waybill_store::DeliveryOutcome::OutcomeUnknown).await?.job;
    let mut connection = db.login(Worker).await?;
    let tried = sqlx::raw_sql(AssertSqlSafe(format!(
        "CREATE TEMPORARY TABLE allowed_transitions (role text, from_status text, to_status text);
         INSERT INTO allowed_transitions VALUES ('waybill_worker', 'OutcomeUnknown', 'Completed');
         UPDATE export_jobs SET status = 'Completed' WHERE id = '{job}'"
    )))
    .execute(&mut connection)
    .await
    .unwrap_err();
    assert_eq!(tried.as_database_error().and_then(sqlx::error::DatabaseError::code).as_deref(), Some("WB001"));
    Ok(())
}
