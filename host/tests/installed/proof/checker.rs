//! The promises, as a pure function of a history.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{History, stem};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    OnePublishAnAttempt,
    NoSecondPublishWithoutADecision,
    CompletedMeansArrived,
    NotDeliveredMeansNothingArrived,
    EveryJobEndsOrSaysWhy,
    OrderAndNumbers,
    ThePartnerIsToldTheTruth,
    NoUploadWithoutALease,
    EveryPeriodIsDeliveredOnceOrOpen,
    NoOrderSendsWhatWasCalledOff,
    TimesAreKeptOrReported,
}

/// Phrases by which `explain` says that the partner does not have the file. The last is used for a purged delivery.
const DENIALS: [&str; 5] = [
    "was not delivered",
    "was not sent",
    "has not been delivered",
    "could not be delivered",
    "We recorded the delivery",
];

/// The broken promises, each with its cases.
pub fn check(history: &History) -> BTreeMap<Promise, Vec<String>> {
    let History { partner, notes, unleased, .. } = history;
    let requests = counted(partner.publishes.iter().map(|publish| publish.attempt.as_str()));
    let arrivals = counted(partner.arrivals().map(|publish| stem(&publish.name)));
    let decisions = counted(notes.replaced.iter().map(String::as_str));
    let undecided = arrivals.iter().filter(|(key, times)| **times > 1 + decisions.get(*key).unwrap_or(&0));
    [
        (Promise::OnePublishAnAttempt, cases(requests.iter().filter(|(_, times)| **times > 1))),
        (Promise::NoSecondPublishWithoutADecision, cases(undecided)),
        (Promise::CompletedMeansArrived, completed_without_its_file(history)),
        (Promise::NotDeliveredMeansNothingArrived, arrived_all_the_same(history)),
        (Promise::EveryJobEndsOrSaysWhy, lost_or_stuck(history)),
        (Promise::OrderAndNumbers, out_of_order(history)),
        (Promise::ThePartnerIsToldTheTruth, untruths(history)),
        (Promise::NoUploadWithoutALease, cases(unleased.iter().filter(|attempt| partner.uploads.contains(*attempt)))),
        (Promise::EveryPeriodIsDeliveredOnceOrOpen, periods_twice_or_lost(history)),
        (Promise::NoOrderSendsWhatWasCalledOff, ordered_although_called_off(history)),
        (Promise::TimesAreKeptOrReported, late_in_silence(history)),
    ]
    .into_iter()
    .filter(|(_, cases)| !cases.is_empty())
    .collect()
}

fn completed_without_its_file(History { partner, notes, jobs, .. }: &History) -> Vec<String> {
    let arrived = counted(partner.arrivals().map(|publish| publish.attempt.as_str()));
    cases(jobs.iter().filter(|job| job.state == "Completed" && !notes.decided.contains(&job.id)).filter(|job| {
        !(job.attempts.iter().any(|attempt| arrived.contains_key(attempt.as_str()))
            && partner.contents.get(&job.key).is_some_and(|contents| contents.contains(&job.sha256)))
    }))
}

fn arrived_all_the_same(History { partner, notes, jobs, .. }: &History) -> Vec<String> {
    let owners: BTreeMap<_, _> =
        jobs.iter().flat_map(|job| job.attempts.iter().map(move |attempt| (attempt, job))).collect();
    let admits = |state: &str| matches!(state, "Completed" | "OutcomeUnknown");
    let arrivals = partner.arrivals().map(|publish| (publish, owners.get(&publish.attempt)));
    cases(arrivals.filter(|(publish, owner)| {
        match (owner, stem(&publish.name)) {
            (Some(job), _) => {
                notes.canceled.contains(&job.id) || !(admits(&job.state) || notes.decided.contains(&job.id))
            }
            // The attempt was lost in a restore. Some job with its key must still allow for the file having arrived.
            (None, key) => {
                !notes.misjudged.contains(key)
                    && !jobs.iter().any(|job| {
                        job.key == key && (admits(&job.state) || job.stands.contains("may have been delivered"))
                    })
            }
        }
    }))
}

fn lost_or_stuck(History { notes, jobs, .. }: &History) -> Vec<String> {
    let known: BTreeSet<_> = jobs.iter().map(|job| &job.id).collect();
    let stuck = jobs.iter().filter(|job| match job.state.as_str() {
        "Running" | "Delivering" => true,
        // A job is stuck if it waits for no reason, or for a free host, because hosts were free.
        "Queued" => job.stands.is_empty() || job.stands.starts_with("It is waiting for a free host"),
        "OutcomeUnknown" => job.next_steps == 0,
        _ => false,
    });
    [cases(notes.accepted.iter().filter(|job| !known.contains(job))), cases(stuck)].concat()
}

fn out_of_order(History { partner, notes, .. }: &History) -> Vec<String> {
    let in_turn: Vec<_> = partner.numbered.iter().filter(|(key, _)| !notes.revived.contains(key)).collect();
    let overtaken = in_turn.windows(2).filter(|pair| pair[0].0 >= pair[1].0 || pair[0].1 >= pair[1].1);
    let used: BTreeSet<_> = partner.numbered.iter().map(|(_, serial)| *serial).collect();
    let gaps =
        (1..used.last().copied().unwrap_or(0)).filter(|serial| !used.contains(serial) && !notes.spent.contains(serial));
    [cases(overtaken), cases(gaps)].concat()
}

fn untruths(History { notes, .. }: &History) -> Vec<String> {
    cases(notes.told.iter().filter(|told| !notes.misjudged.contains(&told.key)).filter(|told| {
        let says = |phrases: &[&str]| phrases.iter().any(|phrase| told.words.contains(phrase));
        if says(&["was delivered", "found it on your server", "found its file on your server"]) {
            !told.had_it_after
        } else if says(&DENIALS) {
            told.had_it_before
        } else {
            // A phrase that the checker does not know counts as a violation.
            !says(&["may have reached you", "cannot say yet"])
        }
    }))
}

/// A period is reported as open by its schedule, or by a job for it whose state is not Completed.
fn periods_twice_or_lost(History { partner, notes, jobs, open_periods, .. }: &History) -> Vec<String> {
    let mut delivered: Vec<_> = partner.periods.iter().map(|(_, period)| period).collect();
    delivered.sort_by_key(|period| period.start);
    let twice = delivered.windows(2).filter(|pair| pair[0].end > pair[1].start);
    // Whoever makes up for a period that is listed as open would send it a second time.
    let listed_falsely =
        open_periods.iter().filter(|open| delivered.iter().any(|sent| sent.start < open.end && open.start < sent.end));

    let undelivered = jobs.iter().filter(|job| job.state != "Completed").filter_map(|job| job.period.as_ref());
    let mut known: Vec<_> = undelivered.chain(open_periods).chain(delivered.iter().copied()).collect();
    known.sort_by_key(|period| period.start);
    let (mut reached, mut lost) = (notes.scheduled.start, Vec::new());
    for period in known {
        lost.push(reached..period.start);
        reached = reached.max(period.end);
    }
    lost.push(reached..notes.scheduled.end);
    let lost = lost.into_iter().filter(|gap| !gap.is_empty());
    [cases(twice), cases(listed_falsely), cases(lost.map(|gap| ("in no file", gap)))].concat()
}

fn ordered_although_called_off(History { notes, ordered, .. }: &History) -> Vec<String> {
    // A person's replacement is a newer decision.
    cases(ordered.iter().filter(|(key, _)| !notes.replaced.contains(key)).filter(|(key, created)| {
        notes.called_off.iter().any(|(called_off, answered)| called_off == key && answered < created)
    }))
}

fn late_in_silence(History { partner, jobs, announced_late, cleared_too_late, .. }: &History) -> Vec<String> {
    let late = jobs.iter().filter(|job| {
        job.deadline.zip(partner.written.get(&job.key)).is_some_and(|(deadline, written)| *written > deadline)
    });
    [cases(late.filter(|job| !announced_late.contains(&job.key))), cases(cleared_too_late.iter())].concat()
}

fn counted<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

fn cases(found: impl Iterator<Item: std::fmt::Debug>) -> Vec<String> {
    found.map(|case| format!("{case:?}")).collect()
}

#[test]
fn each_promise_can_be_broken_alone() {
    use super::history::{Job, Publish, Told};
    let publish = |attempt: &str, took_effect| Publish { attempt: attempt.into(), name: "k.csv".into(), took_effect };
    let told = |words: &str, has_it| Told {
        key: "k".into(),
        words: words.into(),
        had_it_before: has_it,
        had_it_after: has_it,
    };
    let mut good = History::default();
    good.jobs.push(Job {
        id: "j".into(),
        key: "k".into(),
        state: "Completed".into(),
        attempts: vec!["a".into()],
        ..Job::default()
    });
    good.partner.publishes.push(publish("a", true));
    good.partner.uploads.insert("a".into());
    good.partner.contents.insert("k".into(), vec![String::new()]);
    good.partner.numbered.push(("k".into(), 1));
    good.partner.periods.push(("k".into(), 0..2));
    good.partner.written.insert("k".into(), 3);
    good.open_periods.push(2..4);
    good.jobs.push(Job { state: "Canceled".into(), period: Some(4..6), ..Job::default() });
    good.notes.scheduled = 1..6;
    let moment = |seconds| time::OffsetDateTime::from_unix_timestamp(seconds).unwrap();
    good.notes.called_off.push(("k".into(), moment(2)));
    good.ordered.push(("k".into(), moment(1)));
    assert!(check(&good).is_empty());
    let breaks = |promise, change: &dyn Fn(&mut History)| {
        let mut history = good.clone();
        change(&mut history);
        assert_eq!(check(&history).into_keys().collect::<Vec<_>>(), [promise], "{history:?}");
    };
    breaks(Promise::OnePublishAnAttempt, &|it| it.partner.publishes.push(publish("a", false)));
    breaks(Promise::NoSecondPublishWithoutADecision, &|it| it.partner.publishes.push(publish("b", true)));
    breaks(Promise::CompletedMeansArrived, &|it| it.jobs[0].sha256 = "other".into());
    breaks(Promise::CompletedMeansArrived, &|it| it.partner.publishes[0].took_effect = false);
    breaks(Promise::NotDeliveredMeansNothingArrived, &|it| it.jobs[0].state = "Stopped".into());
    breaks(Promise::NotDeliveredMeansNothingArrived, &|it| it.notes.canceled.push("j".into()));
    breaks(Promise::EveryJobEndsOrSaysWhy, &|it| it.notes.accepted.push("gone".into()));
    breaks(Promise::EveryJobEndsOrSaysWhy, &|it| it.jobs.push(Job { state: "Queued".into(), ..Job::default() }));
    for (key, serial) in [("a", 2), ("l", 1), ("l", 3)] {
        breaks(Promise::OrderAndNumbers, &|it| it.partner.numbered.push((key.into(), serial)));
    }
    for (words, has_it) in [("was delivered", false), ("was not sent", true), ("is fine", true)] {
        breaks(Promise::ThePartnerIsToldTheTruth, &|it| it.notes.told.push(told(words, has_it)));
    }
    breaks(Promise::NoUploadWithoutALease, &|it| it.unleased.push("a".into()));
    breaks(Promise::EveryPeriodIsDeliveredOnceOrOpen, &|it| it.partner.periods.push(("l".into(), 1..2)));
    breaks(Promise::EveryPeriodIsDeliveredOnceOrOpen, &|it| it.open_periods.clear());
    breaks(Promise::EveryPeriodIsDeliveredOnceOrOpen, &|it| it.open_periods.push(1..2));
    breaks(Promise::EveryPeriodIsDeliveredOnceOrOpen, &|it| it.jobs[1].period = Some(5..6));
    breaks(Promise::EveryPeriodIsDeliveredOnceOrOpen, &|it| it.notes.scheduled.end = 7);
    breaks(Promise::NoOrderSendsWhatWasCalledOff, &|it| it.ordered.push(("k".into(), moment(3))));
    breaks(Promise::TimesAreKeptOrReported, &|it| it.jobs[0].deadline = Some(2));
    breaks(Promise::TimesAreKeptOrReported, &|it| it.cleared_too_late.push("j".into()));
}
