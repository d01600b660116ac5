//! Properties of the plans, over all combinations of the facts.

use uuid::Uuid;

use super::*;
use crate::status::delivery::FileState;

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
        let (arrival, refusal) = (arrivals[(case >> 12) % 4], refusals[case >> 14]);
        let is_delivered = arrival == Arrival::Delivered;
        let refused = if is_delivered && refusal.is_some() { rows(REFUSED) } else { Rows::default() };
        let state =
            if refused.is_empty() { bit(11).then_some(FileState::RowsOwed) } else { Some(FileState::Contradicted) };
        File {
            job,
            name: job.to_string(),
            arrival,
            recorded_outcome: is_delivered.then_some(true),
            refusal,
            replacing: Replacing { original: job, accepts_retry: bit(5), ..Replacing::default() },
            settling: Settling {
                attempt: Some(job),
                was_authorized: true,
                may_have_published: true,
                ..Settling::default()
            },
            is_kept: bit(6),
            was_not_approved: bit(7),
            has_fixed_name: bit(9),
            is_only_a_problem: bit(10),
            ending: Ending {
                state,
                may_have_arrived: arrival == Arrival::Unknown,
                is_before_loss: bit(8),
                are_rows_known: true,
                ..Ending::default()
            },
            has_ledger: true,
            contents: Rows::counted(CONTENTS),
            rows: Stakes {
                refused,
                due: rows(DUE),
                held: rows(HELD),
                stuck: rows(STUCK),
                carried: rows(CARRIED),
                retried: Rows::default(),
                unconfirmed: Rows::counted(UNCONFIRMED),
            },
            ..File::default()
        }
    })
}

fn alone(named: &File) -> Delivery {
    Delivery { named: named.clone(), ..Delivery::default() }
}

fn steps<E>(plan: Result<Plan, E>) -> Vec<Step> {
    plan.map_or_default(|plan| plan.steps)
}

#[test]
fn a_retry_sends_only_rows_that_the_partner_is_known_to_lack() {
    for file in files(1) {
        let is_before_loss = file.ending.is_before_loss && file.refusal == Some(Refusal::WholeFile);
        let allowed = match file.arrival {
            Arrival::Delivered if file.refusal.is_some() && !is_before_loss && !file.has_fixed_name => REFUSED,
            Arrival::NotDelivered if !file.replacing.accepts_retry => 0,
            Arrival::NotDelivered if file.was_not_approved => DUE | HELD,
            Arrival::NotDelivered => DUE,
            _ => 0,
        };
        let plan = retry(&alone(&file), Statements::default()).unwrap_or_default();
        let present = file.rows.refused.count | file.rows.due.count | file.rows.held.count;
        assert_eq!(plan.sent.count, allowed & present, "{file:?}");
        assert!(allowed > 0 || plan.steps.is_empty(), "{file:?}");
        assert_eq!(plan.needs_run, plan.sent.count == REFUSED, "{file:?}");
        assert!(retry(&Delivery { is_retired: true, ..alone(&file) }, Statements::default()).is_err());
    }
}

#[test]
fn the_retry_of_a_set_or_run_is_the_retry_of_each_file() {
    // A file that was not approved and cannot be replaced refuses the whole plan.
    let is_possible = |file: &File| file.replacing.accepts_retry || !file.was_not_approved;
    let members: Vec<_> = files(2).step_by(211).filter(is_possible).collect();
    for named in files(1).step_by(199).filter(is_possible) {
        for (member, is_run) in members.iter().flat_map(|member| [(member, false), (member, true)]) {
            let whole = Delivery { beneath: vec![member.clone()], is_run, ..alone(&named) };
            let each = [member, &named].map(|file| steps(retry(&alone(file), Statements::default()))).concat();
            assert_eq!(steps(retry(&whole, Statements::default())), each);
        }
    }
}

fn asking(rows: Option<RowsDecision>) -> GiveUp {
    GiveUp { rows, is_confirmed: true, ..GiveUp::default() }
}

/// The groups of rows that the partner lacks.
const fn lacking(file: &File) -> u64 {
    let Stakes { refused, due, held, stuck, carried, .. } = &file.rows;
    refused.count | due.count | held.count | stuck.count | carried.count
}

#[test]
fn giving_up_creates_no_job_and_writes_off_only_on_request_all_that_has_not_arrived() {
    for file in files(1) {
        let run = Delivery { beneath: vec![file.clone()], is_run: true, ..Delivery::default() };
        for choice in [None, Some(RowsDecision::Owed), Some(RowsDecision::WrittenOff), Some(RowsDecision::Held)] {
            let [single, of_run] = [&alone(&file), &run].map(|one| give_up(one, asking(choice)).unwrap_or_default());
            assert_eq!((&single.written_off, &single.held), (&of_run.written_off, &of_run.held), "{file:?}");
            assert_eq!(single.retried, of_run.retried, "{file:?}");
            assert!(single.steps.iter().all(|step| !step.effect.creates_job() && step.rows.count < CONTENTS));
            let may_write_off = choice == Some(RowsDecision::WrittenOff) && file.arrival != Arrival::Unknown;
            assert_eq!(single.written_off.count, if may_write_off { lacking(&file) } else { 0 }, "{file:?}");
            assert_eq!((single.sent.count | single.held.count) & REFUSED, 0, "{file:?}");
            assert!(!single.has(Effect::CloseProblem) || file.rows.refused.is_empty(), "{file:?}");
        }
    }
}

#[test]
fn a_write_off_stops_the_waiting_rows_of_a_delivered_file_only_if_it_is_confirmed() {
    let request = GiveUp { is_confirmed: false, ..asking(Some(RowsDecision::WrittenOff)) };
    for file in files(1).filter(|file| file.arrival == Arrival::Delivered) {
        let needs_confirmation = lacking(&file) & (DUE | CARRIED) > 0;
        assert_eq!(give_up(&alone(&file), request) == Err(Obstacle::RowsRetried), needs_confirmation, "{file:?}");
    }
}

#[test]
fn the_write_off_of_the_first_group_names_the_waiting_rows_that_it_leaves() {
    for file in files(1).filter(|file| file.arrival == Arrival::Delivered && lacking(file) > 0) {
        let first = match file.ending.state {
            Some(FileState::Contradicted) => REFUSED,
            Some(_) => HELD | STUCK,
            None => DUE | HELD | STUCK | CARRIED,
        };
        let request = asking(Some(RowsDecision::WrittenOff));
        let Ok(plan) = give_up_as_one(&alone(&file).first_group(), request) else {
            assert_eq!(lacking(&file) & first, 0, "{file:?}");
            continue;
        };
        assert_eq!(plan.written_off.count, lacking(&file) & first, "{file:?}");
        assert_eq!(plan.still_owed.count, lacking(&file) & (DUE | CARRIED) & !first, "{file:?}");
    }
}

#[test]
fn an_approver_can_only_refuse_a_file_that_awaits_an_approval() {
    for (mut file, awaits_approval) in files(1).step_by(7).zip([true, false].into_iter().cycle()) {
        file.ending.awaits_approval = awaits_approval && file.arrival == Arrival::UnderWay;
        for rows in [None, Some(RowsDecision::Owed), Some(RowsDecision::WrittenOff), Some(RowsDecision::Held)] {
            let steps = steps(give_up(&alone(&file), GiveUp { role: GivingUpAs::Approver, ..asking(rows) }));
            let may_refuse = file.ending.awaits_approval && rows.is_none_or(|rows| rows == RowsDecision::Held);
            let refusals: Vec<_> = steps.iter().map(|step| step.closing.as_ref().unwrap().is_refusal).collect();
            assert_eq!(refusals, Vec::from_iter(may_refuse.then_some(true)), "{file:?}");
        }
    }
}

#[test]
fn only_an_explicit_choice_sends_the_rows_in_the_delivered_files_of_a_set_again() {
    use RowsDecision::{AllOwed, Held, Owed, WrittenOff};
    for file in files(1).filter(|file| file.arrival != Arrival::Delivered) {
        let set = Delivery { delivered_files: vec!["a-1.csv".to_owned()], ..alone(&file) };
        for choice in [None, Some(Owed), Some(AllOwed), Some(WrittenOff), Some(Held)] {
            let Ok(plan) = give_up(&set, asking(choice)) else { continue };
            let is_chosen = choice == Some(AllOwed);
            assert_eq!(plan.sent.count & UNCONFIRMED > 0, is_chosen, "{file:?}");
            assert_eq!(plan.unconfirmed.count == UNCONFIRMED, !is_chosen, "{file:?}");
            assert_eq!((plan.written_off.count | plan.held.count) & UNCONFIRMED, 0, "{file:?}");
        }
    }
}

#[test]
fn only_an_explicit_confirmation_replaces_an_unknown_file_or_overturns_an_outcome() {
    for file in files(1) {
        let is_replaced = file.replacing.accepts_retry && file.arrival != Arrival::Delivered;
        let replacement = replace_missing(&alone(&file), Statements::default());
        assert_eq!(replacement.is_some_and(|plan| plan.is_ok()), is_replaced, "{file:?}");
        let copied = copy(&alone(&file), Copying { is_stored: true, ..Copying::default() });
        assert_eq!(copied.is_ok(), file.arrival == Arrival::Delivered, "{file:?}");
    }
    let delivered = alone(&File { recorded_outcome: Some(true), ..files(1).next().unwrap() });
    assert_eq!(settle(&delivered, true, true, None), Err(Obstacle::AlreadyRecorded));
    assert_eq!(settle(&delivered, false, false, None), Err(Obstacle::OppositeRecorded));
    assert_eq!(settle(&delivered, false, true, None).unwrap().sent.count, CONTENTS);
    let refused = alone(&File { is_refused_by_partner: true, ..delivered.named });
    assert!(settle(&refused, false, false, None).unwrap().has(Effect::RecordNotDelivered));
}

#[test]
fn a_file_under_the_final_name_must_be_removed_unless_it_is_not_ours_and_may_be_overwritten() {
    use FoundFile::{Another, Ours, PossiblyOurs};
    use Obstacle::{CannotOverwrite, FileStillThere};
    for (found, overwrite, file_removed, expected) in [
        (None, Overwrite::NotAgreed, false, None),
        (None, Overwrite::Unsupported, true, Some(CannotOverwrite)),
        (Some(Ours), Overwrite::Agreed, false, Some(FileStillThere)),
        (Some(Ours), Overwrite::NotAgreed, true, None),
        (Some(PossiblyOurs), Overwrite::NotAgreed, false, Some(FileStillThere)),
        (Some(PossiblyOurs), Overwrite::Agreed, false, None),
        (Some(Another), Overwrite::NotAgreed, false, Some(FileStillThere)),
        (Some(Another), Overwrite::Agreed, false, None),
    ] {
        let replacing = Replacing { accepts_retry: true, found, ..Replacing::default() };
        let file = File { arrival: Arrival::NotDelivered, replacing, ..File::default() };
        let plan = retry(&alone(&file), Statements { overwrite, file_removed, ..Statements::default() });
        assert_eq!(plan.err().map(|refused| refused.why), expected, "{found:?} with {overwrite:?}");
    }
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
