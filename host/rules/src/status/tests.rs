use super::*;

fn hour(hours: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + Duration::hours(hours)
}

fn country(code: &str) -> BTreeMap<String, String> {
    [("country".to_owned(), code.to_owned())].into()
}

fn runs(code: &str, last: i64, next: i64) -> PlannedRuns {
    PlannedRuns { scope: country(code), last: Some(hour(last)), next: Some(hour(next)) }
}

/// Rows for Germany, which are owed since the hour 0.
fn owed(backlogs: &[u32]) -> OwedRows {
    OwedRows {
        query: query(),
        scope: country("de"),
        since: hour(0),
        skipped_since: None,
        is_found_by_balance: false,
        has_job: false,
        expected_job: None,
        backlogs: backlogs.to_vec(),
    }
}

fn query() -> String {
    "rows".to_owned()
}

fn idle(now: i64) -> DestinationFacts {
    DestinationFacts {
        now: hour(now),
        is_enabled: true,
        job_due_since: None,
        schedules: Vec::new(),
        removed_schedules: Vec::new(),
        owed: Vec::new(),
        skipped_since: None,
        balance: None,
        why_not_fully_balanced: None,
        rows_changed_at: None,
        is_retired: false,
        lost_jobs: Vec::new(),
        unanswered: Vec::new(),
        unclear_answers: Vec::new(),
    }
}

#[test]
fn lost_jobs_and_open_answers_outlast_disabling_and_only_awaited_answers_outlast_retiring() {
    let [lost_jobs, unanswered, unclear_answers] = ["a", "b", "c"].map(|name| vec![name.to_owned()]);
    let all = [
        Violation::Unanswered(unanswered.clone()),
        Violation::UnclearAnswers(unclear_answers.clone()),
        Violation::JobsLost(lost_jobs.clone()),
    ];
    let disabled = DestinationFacts { is_enabled: false, lost_jobs, unanswered, unclear_answers, ..idle(100_000) };
    assert_eq!(disabled.violations(), all);
    assert_eq!(DestinationFacts { is_retired: true, ..disabled }.violations(), all[..1]);
}

#[test]
fn owed_rows_wait_for_a_run_that_selects_them_or_for_an_expected_job_or_for_two_days() {
    let at = |now, schedule: Option<PlannedRuns>, expected: Option<i64>| {
        let owed = vec![OwedRows { expected_job: expected.map(hour), ..owed(&[]) }];
        DestinationFacts { schedules: Vec::from_iter(schedule), owed, ..idle(now) }.violations()
    };
    let without_job = [Violation::RowsWithoutJob { query: query() }];
    assert_eq!(at(48, None, None), []);
    assert_eq!(at(49, None, None), without_job);
    assert_eq!(at(168, None, Some(168)), []);
    assert_eq!(at(7, None, Some(6)), without_job);
    assert_eq!(at(2000, Some(runs("de", -1, 2200)), None), []);
    assert_eq!(at(49, Some(runs("fr", 48, 72)), None), without_job);
    assert_eq!(at(2, Some(runs("de", 1, 25)), None), [Violation::RowsPassedOver { query: query() }]);
}

#[test]
fn rows_that_a_balance_found_have_a_week_and_those_with_a_job_are_on_their_way() {
    let is_red = |now, rows| !DestinationFacts { owed: vec![rows], ..idle(now) }.violations().is_empty();
    let found = OwedRows { is_found_by_balance: true, ..owed(&[]) };
    assert_eq!([is_red(168, found.clone()), is_red(169, found)], [false, true]);
    assert!(!is_red(169, OwedRows { has_job: true, ..owed(&[]) }));
}

#[test]
fn rows_may_be_skipped_as_too_small_for_a_week_however_often_a_job_reads_them() {
    let at = |now| {
        let rows = OwedRows { since: hour(now), skipped_since: Some(hour(0)), has_job: true, ..owed(&[]) };
        DestinationFacts { owed: vec![rows; 2], ..idle(now) }.violations()
    };
    assert_eq!(at(168), []);
    assert_eq!(at(169), [Violation::SkippedAsTooSmall]);
}

#[test]
fn a_backlog_must_shrink_with_its_second_file() {
    let grows = |backlogs: &[u32]| !DestinationFacts { owed: vec![owed(backlogs)], ..idle(1) }.violations().is_empty();
    assert_eq!([grows(&[9]), grows(&[9, 0]), grows(&[0, 0]), grows(&[8, 9])], [false; 4]);
    assert_eq!([grows(&[9, 9]), grows(&[10, 9])], [true; 2]);
}

#[test]
fn a_disabled_destination_is_one_item_and_only_once_something_is_due() {
    let at = |now| {
        DestinationFacts {
            is_enabled: false,
            schedules: vec![runs("fr", 0, 24)],
            owed: vec![owed(&[])],
            balance: Some(Balance::AwaitedSince(hour(0))),
            ..idle(now)
        }
        .violations()
    };
    assert_eq!(at(25), []);
    assert_eq!(at(26), [Violation::DueWhileDisabled]);
    assert_eq!(at(960), [Violation::DueWhileDisabled]);
}

#[test]
fn neither_time_nor_disabling_makes_a_destination_green() {
    let changes: [fn(&mut DestinationFacts); 11] = [
        |facts| facts.skipped_since = Some(hour(0)),
        |facts| facts.is_enabled = false,
        |facts| facts.job_due_since = Some(hour(0)),
        |facts| facts.schedules.push(runs("de", -1, 24)),
        |facts| facts.schedules.push(runs("de", 1, 24)),
        |facts| facts.schedules.push(runs("fr", 1, 24)),
        |facts| facts.owed.push(owed(&[])),
        |facts| facts.owed.push(owed(&[2, 1])),
        |facts| facts.balance = Some(Balance::AwaitedSince(hour(0))),
        |facts| facts.balance = Some(Balance::Incomplete(String::new())),
        |facts| {
            let name = "daily".to_owned();
            facts.removed_schedules.push(RemovedSchedule { name, first_missed_run: hour(24), is_replaced: false });
        },
    ];
    for chosen in 0..1_u32 << changes.len() {
        let mut facts = idle(0);
        for (_, change) in changes.iter().enumerate().filter(|(index, _)| chosen & (1 << index) != 0) {
            change(&mut facts);
        }
        let mut was_red = false;
        for now in [1, 2, 26, 49, 200, 900, 9000] {
            facts.now = hour(now);
            let is_red = !facts.violations().is_empty();
            let disabled = DestinationFacts { is_enabled: false, ..facts.clone() };
            assert!(is_red || !was_red, "time has ended a violation: {facts:?}");
            assert!(!is_red || !disabled.violations().is_empty(), "disabling has hidden a violation: {facts:?}");
            was_red = is_red;
        }
    }
}
