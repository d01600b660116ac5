//! Properties of the plans, over all combinations of the facts.

use uuid::Uuid;

use super::*;

// Each group of rows has its own bit as its count, so a step's count shows which groups it has.
const REFUSED: u64 = 1;
const DUE: u64 = 2;
const HELD: u64 = 4;
const STUCK: u64 = 8;
const CARRIED: u64 = 16;
/// This includes accepted and written-off rows.
const CONTENTS: u64 = 32;
const UNCONFIRMED: u64 = 64;

fn files(job: u128) -> impl Iterator<Item = File> {
    let job = Uuid::from_u128(job);
    let arrivals = [Arrival::UnderWay, Arrival::Unknown, Arrival::Delivered, Arrival::NotDelivered];
    let refusals = [None, Some(Refusal::WholeFile), Some(Refusal::SomeRows)];
    (0..12_usize << 12).map(move |case| {
        let (bit, rows) = (|place: usize| (case >> place) & 1 == 1, |group| Rows::counted(case as u64 & group));
        File {
            job,
            arrival: arrivals[(case >> 12) % 4],
            refusal: refusals[case >> 14],
            replaceable: bit(5).then_some(job),
            is_kept: bit(6),
            was_not_approved: bit(7),
            is_before_loss: bit(8),
            has_fixed_name: bit(9),
            is_only_a_problem: bit(10),
            has_only_stuck_rows: bit(11),
            has_ledger: true,
            contents: Rows::counted(CONTENTS),
            rows: Stakes {
                refused: rows(REFUSED),
                due: rows(DUE),
                held: rows(HELD),
                stuck: rows(STUCK),
                carried: rows(CARRIED),
                unconfirmed: Rows::counted(UNCONFIRMED),
            },
            ..File::default()
        }
    })
}

fn alone(named: &File) -> Delivery {
    Delivery { named: named.clone(), ..Delivery::default() }
}

fn steps(plan: Result<Plan, Obstacle>) -> Vec<Step> {
    plan.map_or_default(|plan| plan.steps)
}

#[test]
fn a_retry_sends_only_rows_that_the_partner_is_known_to_lack() {
    for file in files(1) {
        let allowed = match file.arrival {
            Arrival::Delivered if file.refusal.is_some() && !file.is_before_loss && !file.has_fixed_name => REFUSED,
            Arrival::NotDelivered if file.was_not_approved => DUE | HELD,
            Arrival::NotDelivered if file.replaceable.is_some() => DUE,
            _ => 0,
        };
        let plan = retry(&alone(&file), false).unwrap_or_default();
        let present = file.rows.refused.count | file.rows.due.count | file.rows.held.count;
        assert_eq!(plan.sent.count, allowed & present, "{file:?}");
        assert!(allowed > 0 || plan.steps.is_empty(), "{file:?}");
        assert_eq!(plan.needs_run, plan.sent.count == REFUSED, "{file:?}");
        assert!(retry(&Delivery { is_retired: true, ..alone(&file) }, false).is_err());
    }
}

#[test]
fn the_retry_of_a_set_or_run_is_the_retry_of_each_file() {
    let members: Vec<_> = files(2).step_by(211).collect();
    for named in files(1).step_by(199) {
        for (member, is_run) in members.iter().flat_map(|member| [(member, false), (member, true)]) {
            let whole = Delivery { beneath: vec![member.clone()], is_run, ..alone(&named) };
            let each = [member, &named].map(|file| steps(retry(&alone(file), false))).concat();
            assert_eq!(steps(retry(&whole, false)), each);
        }
    }
}

#[test]
fn giving_up_creates_no_job_and_writes_off_only_on_request_what_has_not_arrived() {
    for file in files(1) {
        let run = Delivery { beneath: vec![file.clone()], is_run: true, ..Delivery::default() };
        for choice in [None, Some(RowsChoice::Owed), Some(RowsChoice::WrittenOff), Some(RowsChoice::Held)] {
            let [single, of_run] = [&alone(&file), &run].map(|one| give_up(one, choice, true).unwrap_or_default());
            assert_eq!((&single.written_off, &single.held), (&of_run.written_off, &of_run.held), "{file:?}");
            assert!(choice.is_none() || single.still_owed == of_run.still_owed || of_run.steps.is_empty(), "{file:?}");
            assert!(single.steps.iter().all(|step| !step.effect.creates_job() && step.rows.count < CONTENTS));
            let may_write_off = choice == Some(RowsChoice::WrittenOff) && file.arrival != Arrival::Unknown;
            assert_eq!(single.written_off, if may_write_off { file.at_stake() } else { Rows::default() });
            assert!(!single.has(Effect::CloseProblem) || file.rows.refused.is_empty(), "{file:?}");
        }
    }
}

#[test]
fn only_an_explicit_choice_sends_the_rows_in_the_delivered_files_of_a_set_again() {
    use RowsChoice::{AllOwed, Held, Owed, WrittenOff};
    for file in files(1) {
        for choice in [None, Some(Owed), Some(AllOwed), Some(WrittenOff), Some(Held)] {
            let Ok(plan) = give_up(&alone(&file), choice, false) else { continue };
            let is_open = file.arrival != Arrival::Delivered;
            let is_chosen = choice == Some(AllOwed);
            assert_eq!(plan.sent.count & UNCONFIRMED > 0, is_open && is_chosen, "{file:?}");
            assert_eq!(plan.unconfirmed.count == UNCONFIRMED, is_open && !is_chosen, "{file:?}");
            assert_eq!((plan.written_off.count | plan.held.count) & UNCONFIRMED, 0, "{file:?}");
        }
    }
}

#[test]
fn only_an_explicit_confirmation_replaces_an_unknown_file_or_overturns_an_outcome() {
    for file in files(1) {
        assert!(resend(&alone(&file), false, false).has(Effect::SendCopy));
        let is_replaced = file.replaceable.is_some() && file.arrival != Arrival::Delivered;
        assert_eq!(resend(&alone(&file), true, false).has(Effect::SendCopy), !is_replaced);
    }
    let delivered = alone(&File { recorded_outcome: Some(true), ..files(1).next().unwrap() });
    assert_eq!(settle(&delivered, true, true), Err(Obstacle::AlreadyRecorded));
    assert_eq!(settle(&delivered, false, false), Err(Obstacle::OppositeRecorded));
    assert_eq!(settle(&delivered, false, true).unwrap().sent.count, CONTENTS);
    let refused = alone(&File { is_refused_by_partner: true, ..delivered.named });
    assert!(settle(&refused, false, false).unwrap().has(Effect::RecordNotDelivered));
}

#[test]
fn resume_ends_only_the_same_wait_elsewhere_and_enables_no_other_destination() {
    let others = (8..16).map(|bits| Destination {
        id: Uuid::from_u128(bits),
        is_enabled: bits & 1 > 0,
        has_same_refusal: bits & 2 > 0,
        has_same_question: bits & 4 > 0,
        ..Destination::default()
    });
    let waits = Waits { others: others.collect(), can_be_checked: true, ..Waits::default() };
    let elsewhere = |statement| -> Vec<_> {
        let steps = resume(&waits, statement).steps.into_iter().filter(|step| !step.subject.is_nil());
        steps.map(|step| (step.subject.as_u128(), step.effect)).collect()
    };
    assert_eq!(elsewhere(Statement::Fixed { has_reason: true }), [10, 11, 14, 15].map(|id| (id, Effect::Resume)));
    assert_eq!(elsewhere(Statement::Answer { is_yes: true }), [12, 13, 14, 15].map(|id| (id, Effect::KeepLedger)));
    for own in
        [Statement::Answer { is_yes: false }, Statement::LedgerIsComplete, Statement::LastRun, Statement::NewQuery]
    {
        assert_eq!(elsewhere(own), []);
    }
    assert!(!resume(&waits, Statement::Fixed { has_reason: false }).has(Effect::Enable));
}

#[test]
fn sums_are_exact() {
    let long = "9".repeat(60);
    for (amounts, expected) in [
        (["0.1", "0.25"], vec!["0.35"]),
        (["-0.50", "0.45"], vec!["-0.05"]),
        (["7", "-7"], vec!["0"]),
        ([&long, "1"], vec![&long, "1"]),
    ] {
        let rows = amounts.map(|amount| Rows {
            sums: vec![Sum { query: String::new(), currency: "EUR".to_owned(), rows: 1, amount: amount.to_owned() }],
            ..Rows::counted(1)
        });
        let total: Rows = rows.into_iter().sum();
        assert_eq!(total.sums.iter().map(|sum| sum.amount.as_str()).collect::<Vec<_>>(), expected);
    }
}
