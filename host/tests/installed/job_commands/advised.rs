//! Advice to operators: it suggests only what works, gives the true reason first, and has a bounded length.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::evidence::{Acknowledged, Answer, AuxiliaryPut, Evidence, Receipt};
use waybill_rules::job::status::{FailureReason, Role};
use waybill_rules::policy::{DestinationFacts, DestinationRules, Load, PolicyInput, State};
use waybill_store::{self as store, DeliveryOutcome, Finish, Release};
use waybill_tests::{Attempt, CommandOutput, SeededDatabase};

/// A job whose worker released it with the reason `why`, and whose destination is paused.
async fn handed_back(db: &SeededDatabase, why: &str) -> anyhow::Result<Uuid> {
    let of = db.running().await?;
    store::pause_destination(&db.worker, DestinationId(db.destination), JobId(of.job)).await?;
    let backoff = std::time::Duration::from_secs(30);
    let release = Release { why: why.to_owned(), backoff, max_attempts: 5, ..SeededDatabase::release(of) };
    anyhow::ensure!(store::release(&db.worker, release, true).await?.is_written(), "the release was refused");
    Ok(of.job)
}

/// A published file whose trigger was refused. `says` is the partner's acknowledgment, if a later check read one.
async fn without_trigger(db: &SeededDatabase, says: Option<&str>) -> anyhow::Result<Attempt> {
    let of = db.intended().await?;
    let refused = Answer::Refused { code: Some(4), text: "the name is taken".to_owned() };
    let put = AuxiliaryPut { name: format!("contacts-{}.csv.done", of.job), trigger: true, answer: refused };
    let code = Some("trigger_not_confirmed".to_owned());
    let receipt = Evidence::Receipt(Receipt { auxiliary: vec![put], conclusion: code.clone(), ..Receipt::default() });
    assert!(
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "worker-1", &receipt)
            .await?
            .is_written()
    );
    let proof = json!({ "code": code, "because": "A trigger file that was agreed with the partner is not confirmed." });
    let finish = Finish { proof, ..SeededDatabase::ending(of, DeliveryOutcome::OutcomeUnknown) };
    assert!(store::finish_delivery(&db.worker, finish, None).await?.is_written());
    if let Some(says) = says {
        let says = Acknowledged {
            name: "answers/4711.ack".to_owned(),
            says: says.to_owned(),
            key: None,
            attempt: None,
            sha256: None,
            reason: None,
        };
        let seen = Receipt { acknowledgments: vec![says], conclusion: code, ..Receipt::default() };
        assert!(
            store::append_evidence(
                &db.worker,
                JobId(of.job),
                AttemptId(of.attempt),
                "run-9",
                &Evidence::Observation(seen)
            )
            .await?
            .is_written()
        );
    }
    Ok(of)
}

/// Checks that the output contains these parts in this order.
fn in_order(told: &CommandOutput, parts: &[&str]) {
    let mut rest = told.said.as_str();
    for part in parts {
        let (_, after) = rest.split_once(part).unwrap_or_default();
        assert!(rest.contains(part), "{part:?} is not there in: {}", told.said);
        rest = after;
    }
}

/// The rejection that policy gives for the scope of [`SeededDatabase::queued`] if only `country` is allowed.
fn rejection(tenant: Uuid) -> anyhow::Result<Value> {
    let rules = DestinationRules { scope: Some(["country".to_owned()].into()), ..DestinationRules::default() };
    let facts = PolicyInput {
        tenant,
        scope: &json!({ "region": "emea" }),
        new_key: None,
        starts_in: std::time::Duration::ZERO,
        destination: Some(DestinationFacts {
            tenant,
            name: "acme",
            served: true,
            enabled: true,
            state: State::Ready,
            rules: &rules,
            keys: None,
            load: Load::default(),
        }),
        clock: waybill_rules::policy::Clock { day: waybill_rules::policy::Weekday::Monday, second: 0 },
        jitter: 0,
    };
    match waybill_rules::policy::evaluate(&facts) {
        waybill_rules::policy::Decision::Reject(rejection) => Ok(serde_json::to_value(rejection)?),
        other => anyhow::bail!("{other:?}"),
    }
}

#[tokio::test]
async fn cli_01_the_advice_for_a_rejected_job_suggests_only_commands_that_work() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let rejected = store::reject(&db.worker, job, 1, rejection(db.tenant)?).await?;
    anyhow::ensure!(rejected.is_written(), "the rejection was refused");
    let told = db.explain(job)?;
    let create = format!("waybill job create --destination {}", db.destination);
    told.says(
        0,
        &[
            "Rejected",
            "\"region\"",
            "\"country\"",
            &format!("key-{job} cannot be reused"),
            "[destination.rules]",
            &format!("{create} --scope NAME=VALUE --key ANOTHER_KEY"),
        ],
    );
    told.omits(&["edit the job", "waybill job edit", "waybill job retry"]);
    db.waybill(&["explain", &job.to_string()])?.says(0, &["\"region\""]);

    // Confirm that the commands which are not advised would fail, and that the advised one works.
    let (id, destination) = (job.to_string(), db.destination.to_string());
    db.waybill(&["edit", &id, "--version", "1", "--scope", "country=DE"])?.says(4, &["NotChanged"]);
    db.waybill(&["retry", &id, "--reason", "the rule is fixed"])?.says(4, &["NotReplaceable"]);
    let create = |key: &str| db.waybill(&["create", "--destination", &destination, "--key", key]);
    create(&format!("key-{job}"))?.says(4, &["KeyTaken"]);
    create("ANOTHER_KEY")?.says(0, &[]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_taken_key_is_named_with_the_job_that_has_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.delivering().await?.job;
    db.queued().await?;
    let (key, destination) = (format!("key-{job}"), db.destination.to_string());
    let create =
        |more: &[&str]| db.waybill(&[&["create", "--destination", &destination, "--key", &key], more].concat());
    let look = format!("waybill job explain {job}");
    for more in [&[][..], &["--idempotency-key", "order-4711"]] {
        create(more)?.says(4, &["KeyTaken", &key, "Delivering", &look]);
        let json = create(&[more, &["--json"]].concat())?.only_json()?;
        assert_eq!((&json["job"], &json["status"]), (&json!(job), &json!("Delivering")), "{json}");
    }
    let listed = db.waybill(&["list", "--key", &key, "--json"])?.only_json()?;
    assert_eq!(listed.as_array().map(Vec::len), Some(1), "{listed}");
    assert_eq!(listed[0]["job"], json!(job));
    assert_eq!(db.waybill(&["list", "--key", "nobodys", "--json"])?.says(0, &[]).json(), json!([]));
    db.waybill(&["list", "--help"])?.says(0, &["waybill job list --key "]);
    Ok(())
}

#[tokio::test]
async fn vrd_04_an_unconfirmed_trigger_is_reported_with_what_a_person_can_do() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = without_trigger(&db, Some("accepted")).await?;
    let told = db.explain(of.job)?;
    let trigger = format!("contacts-{}.csv.done", of.job);
    let parts: [&str; 8] = [
        "Status: ",
        &format!("{trigger} was refused by the server with status 4 (the name is taken)"),
        "accepted it (answer answers/4711.ack",
        "Tell the partner: ",
        &format!("{trigger}."),
        "What you can do next",
        "accepted it (answer answers/4711.ack",
        "--outcome delivered",
    ];
    in_order(&told, &parts);
    told.omits(&["whether they have the file"]);
    let next = db.waybill(&["explain", &of.job.to_string(), "--json"])?.only_json()?;
    let first = next["next"][0]["command"].as_str().unwrap_or_default();
    assert!(first.contains("--outcome delivered"), "{next}");

    let of = without_trigger(&db, None).await?;
    let told = db.explain(of.job)?;
    let trigger = format!("contacts-{}.csv.done", of.job);
    let parts: [&str; 6] = [
        &format!("{trigger} was refused"),
        "Tell the partner: ",
        &format!("{trigger}: please check"),
        "whether they have the file",
        "create it there yourself",
        "waybill job settle",
    ];
    in_order(&told, &parts);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_pause_names_no_cause_that_is_not_known() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let waiting = db.queued().await?;
    let job = handed_back(&db, "the database of the query \"rows\" could not be reached at db.test:5432").await?;
    let told = db.explain(job)?;
    let stands = "last try failed, and the next is in ";
    in_order(&told, &["Status: Its destination ", stands, "last attempt returned it", "db.test:5432"]);
    told.omits(&["tries failed", "the destination could not be reached"]);
    let told = db.explain(waiting)?;
    told.says(0, &[stands]);
    told.omits(&["last attempt returned it"]);
    db.program("partner", &["list", "--tenant", &db.tenant.to_string()])?.says(0, &[stands]);
    Ok(())
}

#[tokio::test]
async fn rpl_01_the_advice_for_a_failed_build_says_that_another_scope_needs_a_new_job_and_key() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let cause = "the query \"rows\" has a parameter :country that nothing binds";
    assert!(
        store::finish_failed(&db.worker, JobId(of.job), AttemptId(of.attempt), FailureReason::BuildFailed, cause)
            .await?
            .is_written()
    );
    let told = db.explain(of.job)?;
    let parts = [
        "same parameters",
        "waybill job retry",
        "different scope",
        "a new key",
        "waybill job create --destination",
        "--scope NAME=VALUE",
    ];
    in_order(&told, &parts);
    Ok(())
}

#[tokio::test]
async fn cre_04_the_explanation_of_a_job_for_later_mentions_its_start_time_first() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let destination = db.destination.to_string();
    let made = db
        .waybill(&["create", "--destination", &destination, "--not-before", "2130-01-02T03:04:05Z", "--json"])?
        .only_json()?;
    let job: Uuid = made["job"].as_str().unwrap_or_default().parse()?;
    let told = db.explain(job)?;
    in_order(&told, &["Status: It does not start before 2130-01-02 03:04:05Z", "--no-not-before"]);
    db.waybill(&["explain", &job.to_string()])?.says(0, &["not start before"]);
    db.program("partner", &["disable", &destination, "--reason", "they move"])?.says(0, &[]);
    in_order(&db.explain(job)?, &["2130-01-02 03:04:05Z", "disabled by rosa", "they move"]);

    // A start time in the past is not given as a reason to wait.
    let past = db
        .waybill(&["create", "--destination", &destination, "--not-before", "2020-01-02T03:04:05Z", "--json"])?
        .only_json()?;
    db.explain(past["job"].as_str().unwrap_or_default().parse()?)?.omits(&["not start before"]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_long_reason_breaks_no_table_and_stays_readable() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let why = format!("the server refused {}the end of it", "this and that, ".repeat(30));
    sqlx::query("UPDATE destinations SET attention_since = clock_timestamp(), attention_why = $2 WHERE id = $1")
        .bind(db.destination)
        .bind(&why)
        .execute(&db.database.pool(Role::Worker.login()).await?)
        .await?;
    let listed = db.program("partner", &["list", "--tenant", &db.tenant.to_string()])?;
    listed.says(0, &["needs attention", "the server refused this and that", "…", "the end of it"]);
    for line in listed.said.lines().filter(|line| line.contains("needs attention") && line.starts_with(' ')) {
        assert!(line.chars().count() < 220, "{line}");
    }
    let row = listed.said.lines().find(|line| line.contains("partner") && line.contains("needs attention"));
    assert!(row.is_some_and(|row| row.chars().count() < 220), "{}", listed.said);
    let json: Value = db.program("partner", &["list", "--tenant", &db.tenant.to_string(), "--json"])?.only_json()?;
    assert!(json[0]["why"].as_str().is_some_and(|said| said.ends_with(&why)), "{json}");
    Ok(())
}

#[tokio::test]
async fn cli_01_quoted_text_that_ends_in_punctuation_gets_no_second_punctuation_mark() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.ended(DeliveryOutcome::OutcomeUnknown).await?;
    let alert = "the answers could not be read: is the share still alive?".to_owned();
    let seen =
        Receipt { differences: vec![alert], conclusion: Some("It is Completed.".to_owned()), ..Receipt::default() };
    assert!(
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "run-9", &Evidence::Observation(seen))
            .await?
            .is_written()
    );
    let id = of.job.to_string();
    let words = ["--cannot-upload", "it is off", "--reason", "was it lost?", "--overwrite-agreement", "mail of 3 May."];
    db.waybill(&[&["resend", &id, "--anyway"], &words[..]].concat())?.says(0, &["mail of 3 May."]);
    let settle =
        ["--outcome", "not-delivered", "--reason", "they looked, nothing there.", "--evidence", "ticket 4711."];
    let settled = db.waybill(&[&["settle", &id], &settle[..]].concat())?;
    let mut said = settled.said + &db.explain(of.job)?.said;
    for job in db.waybill(&["list", "--json"])?.only_json()?.as_array().into_iter().flatten() {
        said += &db.explain(job["job"].as_str().unwrap_or_default().parse()?)?.said;
    }
    for slip in ["..", "?;", "?.", ".;", ";;"] {
        assert!(!said.contains(slip), "{slip:?} is in: {said}");
    }
    assert!(said.contains("alive? Conclusion: It is Completed."), "{said}");
    Ok(())
}
