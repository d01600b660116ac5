//! Prints every state that a job can have, with all its sentences and steps, as one golden page that people review.

use std::fmt::Write as _;
use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::facts::{FileFacts, Sha256};
use waybill_store::{ComingLook, LaterLooks};

use super::*;
use crate::explain::family::Family;
use crate::explain::partner_side::{Awaited, SeenKind};
use crate::explain::{Record, advice, later_looks};
use crate::text::words::state;

const BESIDE: [Beside; 5] = [Beside::Nothing, Beside::ToCome, Beside::MayHave, Beside::Found, Beside::Delivered];

const fn key(beside: Beside, publishes: usize) -> Key {
    Key { beside, publishes, overtaken: false, adopted: false }
}

fn answer(job: &Job, kind: AnswerKind) -> PartnerSide {
    let answer = PartnerAnswer {
        kind,
        file: "ANSWER".to_owned(),
        reason: None,
        read_by_plugin: false,
        seen_at: OffsetDateTime::UNIX_EPOCH.into(),
        contradicts_the_record: kind.contradicts(job.status),
    };
    let seen = SeenFile { kind: SeenKind::Ours, seen_at: OffsetDateTime::UNIX_EPOCH };
    PartnerSide { answer: Some(answer), seen_file: Some(seen), ..PartnerSide::default() }
}

pub(in crate::explain) fn job(status: Status, reason: Option<FailureReason>, authorized: bool, fenced: bool) -> Job {
    let then = OffsetDateTime::UNIX_EPOCH;
    Job {
        id: Uuid::from_u128(1),
        tenant: Uuid::from_u128(2),
        status,
        version: 3,
        destination: Uuid::from_u128(4),
        delivery_key: "spring".to_owned(),
        scope: serde_json::json!({}),
        not_before: None,
        created_at: then,
        created_by: "olga".to_owned(),
        replaces: None,
        replacement_reason: None,
        overwrite_agreement_ref: None,
        attempt: Some(Uuid::from_u128(5)),
        attempt_count: 1,
        lease_expires_at: None,
        stop_request: None,
        expected: authorized.then(|| FileFacts { name: "FILE".to_owned(), bytes: 9, sha256: Sha256([7; 32]) }),
        delivery_authorized_at: authorized.then_some(then),
        publish_intended_at: fenced.then_some(then),
        failure_reason: reason,
        rejection: None,
        sweep_count: 0,
    }
}

fn write_steps(page: &mut String, job: &Job, partner: &PartnerSide) {
    let record = Record {
        job: job.clone(),
        held: false,
        may_have_been_replaced: false,
        purged_at: None,
        destination: None,
        zone: waybill_rules::zone::Zone::default(),
        tenant_option: None,
        disabled_by: None,
        is_retired: false,
        waits: Vec::new(),
        rule: None,
        conditions: serde_json::from_str(r#"{ "now": "1970-01-01T00:00:00Z" }"#).unwrap(),
        unrefused_copy: None,
        changed_query: None,
        risk_of_replacing: job.publish_intended_at.map(|_| "RISK."),
        problem: None,
        family: Family::of(vec![job.clone()]),
        partner: partner.clone(),
        rows: None,
        member_in_the_way: None,
    };
    let choice = advice::choose_for_single_file(&record);
    if let Some(recommended) = choice.recommended {
        writeln!(page, "  recommended: {}", recommended.advice).unwrap();
    }
    for step in choice.next {
        writeln!(page, "  - {}", step.means).unwrap();
        if let Some(command) = step.command {
            writeln!(page, "      {command}").unwrap();
        }
    }
}

/// Writes the sentences about later checks, and the steps that request an earlier check.
fn write_looks(page: &mut String) {
    let (soon, later) = (OffsetDateTime::UNIX_EPOCH, OffsetDateTime::UNIX_EPOCH + Duration::from_hours(1));
    for next in [ComingLook::At(soon), ComingLook::At(later), ComingLook::Due, ComingLook::UnderWay, ComingLook::Never]
    {
        for (looks, until) in [(0, None), (3, None), (3, Some(later))] {
            let looks = LaterLooks { next, looks, until };
            writeln!(
                page,
                "{next:?}, {} looks, until {:?}: {}",
                looks.looks,
                until.map(at),
                later_looks::sentence(looks)
            )
            .unwrap();
        }
    }
    let later_looks = Some(LaterLooks { next: ComingLook::At(soon), looks: 0, until: None });
    let awaited = Some(Awaited { until: later, within: Duration::from_hours(1), over: false });
    for (status, awaited) in [(Status::OutcomeUnknown, None), (Status::Completed, awaited)] {
        writeln!(page, "{status}, with a check to come").unwrap();
        let partner = PartnerSide { awaited, later_looks, ..PartnerSide::default() };
        write_steps(page, &job(status, None, true, true), &partner);
    }
}

fn may_be_answered(job: &Job) -> bool {
    matches!(
        (job.status, job.failure_reason),
        (Status::Completed | Status::OutcomeUnknown, _) | (Status::Failed, Some(FailureReason::NotDelivered))
    )
}

/// Every combination of values that the schema allows in a job's row.
fn states() -> Vec<(Job, String)> {
    let mut all = Vec::new();
    for status in Status::ALL {
        let reasons: Vec<Option<FailureReason>> =
            if *status == Status::Failed { FailureReason::ALL.iter().copied().map(Some).collect() } else { vec![None] };
        for reason in reasons {
            for (authorized, fenced) in [(false, false), (true, false), (true, true)] {
                let possible = match status {
                    Status::Queued | Status::Running | Status::Canceled | Status::Rejected | Status::Stopped => {
                        !authorized
                    }
                    Status::Delivering | Status::Completed | Status::OutcomeUnknown => authorized,
                    Status::Failed => true,
                };
                if !possible {
                    continue;
                }
                let passed = match (authorized, fenced) {
                    (false, _) => "",
                    (true, false) => ", authorized",
                    (true, true) => ", authorized, publish intended",
                };
                all.push((job(*status, reason, authorized, fenced), format!("{}{passed}", state(*status, reason))));
                if *status == Status::Running {
                    let stopping = Job { stop_request: Some(Uuid::from_u128(6)), ..job(*status, reason, false, false) };
                    all.push((stopping, "Running, stop requested".to_owned()));
                }
            }
        }
    }
    all
}

#[test]
fn can_08_every_state_has_the_sentences_and_steps_of_the_golden_page() {
    let mut page = String::new();
    for (job, name) in states() {
        writeln!(
            page,
            "{name}\n  status: {}",
            status(&job, Some("BECAUSE."), None, &QueueReason::default(), &PartnerSide::default())
        )
        .unwrap();
        for beside in BESIDE {
            let said = to_the_partner(&job, key(beside, 1), &PartnerSide::default());
            writeln!(page, "  partner, beside {beside:?}: \"{said}\"").unwrap();
            let twice = to_the_partner(&job, key(beside, 2), &PartnerSide::default());
            if twice != said {
                writeln!(page, "  partner, beside {beside:?}, two publishes: \"{twice}\"").unwrap();
            }
        }
        write_steps(&mut page, &job, &PartnerSide::default());
    }
    for (job, name) in states() {
        if job.publish_intended_at.is_none() || !may_be_answered(&job) {
            continue;
        }
        for kind in [
            AnswerKind::Received,
            AnswerKind::Accepted,
            AnswerKind::PartlyAccepted,
            AnswerKind::OtherContent,
            AnswerKind::Duplicate,
            AnswerKind::Refused,
        ] {
            let partner = answer(&job, kind);
            writeln!(page, "{name}, the partner {}", kind.verb()).unwrap();
            writeln!(page, "  status: {}", status(&job, Some("BECAUSE."), None, &QueueReason::default(), &partner))
                .unwrap();
            writeln!(page, "  partner: \"{}\"", to_the_partner(&job, key(Beside::Nothing, 1), &partner)).unwrap();
            write_steps(&mut page, &job, &partner);
        }
    }
    let open = job(Status::OutcomeUnknown, None, true, true);
    for (said, answer) in [("", None), (", the partner accepted it", answer(&open, AnswerKind::Accepted).answer)] {
        let partner =
            PartnerSide { answer, triggers: Some(Unconfirmed::refused("FILE.done")), ..PartnerSide::default() };
        writeln!(page, "OutcomeUnknown, authorized, publish intended, without its trigger{said}").unwrap();
        writeln!(page, "  status: {}", status(&open, Some("BECAUSE."), None, &QueueReason::default(), &partner))
            .unwrap();
        writeln!(page, "  partner: \"{}\"", to_the_partner(&open, key(Beside::Nothing, 1), &partner)).unwrap();
        write_steps(&mut page, &open, &partner);
    }
    write_looks(&mut page);
    for outcome in CancellationOutcome::ALL {
        for found in found_with(*outcome) {
            writeln!(page, "{outcome} of {found}: {}", cancellation(*outcome, *found)).unwrap();
        }
    }
    compare("explain/golden/status_text.txt", &page);
}

#[test]
fn can_08_no_sentence_says_more_than_is_known() {
    for (job, name) in states() {
        let partner = to_the_partner(&job, key(Beside::Nothing, 1), &PartnerSide::default());
        let both = format!("{} {partner}", status(&job, None, None, &QueueReason::default(), &PartnerSide::default()));
        let left = job.delivery_authorized_at.is_some();
        if left {
            assert!(!both.contains("canceled"), "{name}: {both}");
        }
        match job.status {
            Status::OutcomeUnknown => {
                assert!(!partner.contains("not delivered") && !partner.contains("was delivered"), "{name}: {partner}");
            }
            Status::Delivering => assert!(!both.contains("delivered"), "{name}: {both}"),
            Status::Completed => assert!(partner.contains("was delivered"), "{name}: {partner}"),
            Status::Queued | Status::Running | Status::Canceled | Status::Rejected | Status::Stopped => {
                assert!(!partner.contains("was delivered") && !partner.contains("may have"), "{name}: {partner}");
            }
            Status::Failed => assert!(!both.contains("canceled"), "{name}: {both}"),
        }
    }
}

#[test]
fn can_08_what_the_partner_says_against_the_recorded_outcome_comes_first() {
    let completed = job(Status::Completed, None, true, true);
    let partner = answer(&completed, AnswerKind::Refused);
    let said = status(&completed, Some("The checksum is the same."), None, &QueueReason::default(), &partner);
    assert!(
        said.starts_with(
            "The partner refused it (answer ANSWER, seen 1970-01-01 00:00:00Z), which contradicts the recorded outcome. "
        ),
        "{said}"
    );
    let said = to_the_partner(&completed, key(Beside::Nothing, 1), &partner);
    assert!(said.contains("you refused it") && !said.contains("was delivered"), "{said}");
    let unknown = job(Status::OutcomeUnknown, None, true, true);
    let said = status(
        &unknown,
        Some("Name and size are not enough."),
        None,
        &QueueReason::default(),
        &answer(&unknown, AnswerKind::Refused),
    );
    assert!(said.starts_with("The partner refused it") && !said.contains("are not enough"), "{said}");
}

#[test]
fn can_08_more_than_once_is_said_only_after_two_publishes() {
    for (job, name) in states() {
        for beside in BESIDE {
            for partner in [PartnerSide::default(), answer(&job, AnswerKind::Refused)] {
                let said = to_the_partner(&job, key(beside, 1), &partner);
                assert!(!said.contains("more than once"), "{name}, beside {beside:?}: {said}");
            }
        }
    }
    let completed = job(Status::Completed, None, true, true);
    assert!(to_the_partner(&completed, key(Beside::MayHave, 2), &PartnerSide::default()).contains("more than once"));
}

#[test]
fn can_08_canceled_is_said_only_of_what_is_canceled() {
    for outcome in CancellationOutcome::ALL {
        let is = matches!(outcome, CancellationOutcome::CanceledWhileQueued | CancellationOutcome::AlreadyCanceled);
        for found in found_with(*outcome) {
            assert_eq!(cancellation(*outcome, *found).contains("canceled"), is, "{outcome} of {found}");
        }
    }
    for found in found_with(CancellationOutcome::TooLate) {
        assert!(cancellation(CancellationOutcome::TooLate, *found).starts_with("It is too late"));
    }
}

/// The states in which a cancellation with this outcome can have found the job.
const fn found_with(outcome: CancellationOutcome) -> &'static [Status] {
    match outcome {
        CancellationOutcome::CanceledWhileQueued => &[Status::Queued],
        CancellationOutcome::StopRequested | CancellationOutcome::StopAlreadyRequested => &[Status::Running],
        CancellationOutcome::AlreadyCanceled => &[Status::Canceled],
        CancellationOutcome::AlreadyEnded => &[Status::Rejected, Status::Stopped, Status::Failed],
        CancellationOutcome::TooLate => &[Status::Delivering, Status::Completed, Status::OutcomeUnknown],
    }
}

/// `WAYBILL_BLESS=1` writes the page anew.
fn compare(file: &str, page: &str) {
    let path = std::path::PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src").join(file);
    #[expect(clippy::disallowed_methods, reason = "a test's own switch, as for the verdict's golden files")]
    if std::env::var_os("WAYBILL_BLESS").is_some() {
        std::fs::write(&path, page).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    for (number, (line, was)) in page.lines().zip(expected.lines()).enumerate() {
        assert_eq!(line, was, "{file}, line {}", number + 1);
    }
    assert_eq!(page.lines().count(), expected.lines().count(), "{file} is longer or shorter");
}
