//! SQL knows the same kinds of things that need attention as Rust, and announces each of them once.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use regex::Regex;
use serde_json::json;
use waybill_operations::attention::watcher::Watcher;
use waybill_rules::attention::{Announcement, AttentionKind, Impact, Source};
use waybill_rules::job::status::Role;
use waybill_store::attention::findings::{self, RecordedFinding};
use waybill_store::events::{self, Subscription};
use waybill_tests::repository;

use super::fixture::{FAILED, KeyedDestination};

/// The first group of each match.
fn matches(pattern: &str, text: &str) -> Vec<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// The kinds in each list of literals that the pattern finds.
fn lists(pattern: &str, text: &str) -> Vec<BTreeSet<AttentionKind>> {
    let kinds = |list: &String| matches(r"'(\w+)'", list).into_iter().map(AttentionKind::from).collect();
    matches(pattern, text).iter().map(kinds).collect()
}

fn kinds(wanted: impl Fn(&AttentionKind) -> bool) -> BTreeSet<AttentionKind> {
    AttentionKind::ALL.iter().filter(|kind| wanted(kind)).cloned().collect()
}

fn source(file: &str) -> Result<String> {
    Ok(std::fs::read_to_string(repository().join("sql").join(file))?)
}

/// A watcher that announces without delay, to the channels `mail` and `chat`.
async fn watcher(acme: &KeyedDestination) -> Result<Watcher> {
    let channel = |name: &str| Subscription {
        name: name.to_owned(),
        kind: "notify",
        types: vec!["incident.opened".to_owned()],
        tenant: None,
        recipients: Vec::new(),
    };
    events::subscribe(&acme.pool(Role::Dispatcher).await?, &[channel("mail"), channel("chat")]).await?;
    Ok(Watcher { pool: acme.pool(Role::Recovery).await?, quiet: Duration::ZERO, unknown_for: Duration::ZERO })
}

/// What each message of a channel is about: a check, or the state of deliveries.
async fn messages(acme: &KeyedDestination, channel: &str) -> Result<Vec<String>> {
    let about = acme
        .ask(&format!(
            "ARRAY(SELECT coalesce(detail #>> '{{incident,check}}', detail #>> '{{incident,state}}') COLLATE \"C\"
                   FROM outbox_claims JOIN outbox USING (message_id) JOIN events ON events.id = event_id
                   WHERE outbox_claims.channel = 'notify:{channel}' ORDER BY 1)"
        ))
        .await?;
    Ok(serde_json::from_value(about)?)
}

#[tokio::test]
async fn every_kind_that_sql_can_list_is_a_concern_or_a_note_in_rust() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    // PostgreSQL prints the column's name in every branch of a union, so each way to produce a kind ends in `AS kind`.
    let views: Vec<String> = sqlx::query_scalar(
        "WITH RECURSIVE used (view) AS (
             SELECT 'open_concerns'::regclass::oid
             UNION
             SELECT refobjid FROM used JOIN pg_rewrite AS rule ON ev_class = view JOIN pg_depend ON objid = rule.oid
             WHERE classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass
         )
         SELECT pg_get_viewdef(view) FROM used JOIN pg_class ON oid = view WHERE relkind = 'v'",
    )
    .fetch_all(&acme.admin)
    .await?;
    let produced = matches(r"(\S+) AS kind\b", &views.concat());
    assert!(produced.contains(&"'order_blocked'::text".to_owned()), "{produced:?}");
    for literal in produced {
        let kind = AttentionKind::from(literal.trim_end_matches("::text").trim_matches('\'').to_owned());
        assert_eq!(kind.treatment().source, Source::Concern, "{literal}");
    }

    let notes = acme.ask("pg_get_functiondef('doctor_notes_on_rows'::regproc)").await?;
    let notes = lists(r"(?:SELECT|DISTINCT|kind =) ('\w+')", notes.as_str().unwrap());
    assert!(!notes.is_empty() && notes.iter().flatten().all(|kind| !kind.is_serious()), "{notes:?}");
    Ok(())
}

#[test]
fn the_lists_of_kinds_in_sql_are_those_of_rust() -> Result<()> {
    let snoozes = source("attention/snoozes.sql")?;
    assert_eq!(
        lists(r"WHEN check_name IN \(([^)]+)\)", &snoozes),
        [Impact::BlocksJobs, Impact::AffectsNewJobs, Impact::LeavesRowsOwed]
            .map(|impact| kinds(|kind| kind.treatment().impact == impact))
    );
    let single: BTreeSet<_> = lists(r"check_name = ('\w+')", &snoozes).into_iter().flatten().collect();
    assert!(!single.is_empty() && single.is_subset(&kinds(AttentionKind::can_be_snoozed)), "{single:?}");

    let requests = kinds(|kind| kind.treatment().announcement == Announcement::AsApprovalRequest);
    let in_sql = source("attention/incidents.sql")? + &source("reports/concerns.sql")?;
    assert_eq!(lists(r"(?:WHERE kind|incident.cause) IN \(([^)]+)\)", &in_sql), vec![requests; 3]);
    Ok(())
}

#[tokio::test]
async fn a_finding_of_any_kind_makes_one_message_in_each_channel() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let watcher = watcher(&acme).await?;
    let mut all =
        kinds(|kind| matches!(kind.treatment().announcement, Announcement::AsFinding | Announcement::WithProblem));
    all.insert("of_a_newer_host".to_owned().into());
    let finding = |kind| json!({ "check": kind, "subject": "acme", "finding": "It is broken.", "advice": "Fix it." });
    let found: Vec<RecordedFinding> = serde_json::from_value(all.iter().map(finding).collect())?;
    for _ in 0..2 {
        findings::record(&watcher.pool, &found).await?;
        watcher.run_once().await?;
    }
    let codes = Vec::from_iter(all.iter().map(AttentionKind::code).collect::<BTreeSet<_>>());
    for channel in ["mail", "chat"] {
        assert_eq!(messages(&acme, channel).await?, codes, "{channel}");
    }
    Ok(())
}

#[tokio::test]
async fn a_retry_that_lasts_is_announced_only_if_its_failure_was_not() -> Result<()> {
    for (is_failure_announced, state) in [(true, "failed"), (false, "replacing")] {
        let acme = KeyedDestination::new("once").await?;
        let watcher = watcher(&acme).await?;
        let failed = acme.send(&[1], FAILED).await?.of.job;
        if is_failure_announced {
            watcher.run_once().await?;
        }
        acme.replacement_of(failed).await?;
        for _ in 0..2 {
            watcher.run_once().await?;
        }
        assert_eq!(messages(&acme, "mail").await?, [state]);
    }
    Ok(())
}

#[tokio::test]
async fn an_unknown_outcome_is_announced_by_its_problem_alone() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let watcher = watcher(&acme).await?;
    acme.send(&[1], waybill_store::DeliveryOutcome::OutcomeUnknown).await?;
    watcher.examine().await?;
    watcher.run_once().await?;
    let mut about = messages(&acme, "mail").await?;
    about.retain(|one| one.starts_with("unknown"));
    assert_eq!(about, ["unknown"]);
    Ok(())
}
