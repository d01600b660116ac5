//! Every short sequence of answers to a file of two rows, checked against what must always hold.

use super::*;
use crate::answers::AnswerResult::{Accepted, PartlyAccepted, Received, Refused};

const ROWS: u64 = 2;
const SUBJECTS: [(&str, NamedKind); 5] = [
    ("1", NamedKind::Row),
    ("2", NamedKind::Row),
    ("x", NamedKind::UnknownRow),
    ("a", NamedKind::Group),
    ("b", NamedKind::Group),
];
const FILE: &[&str] = &["", "RCVD", "ACCP", "PART", "RJCT"];
const FIRST_ROW: &[&str] = &["", "1?", "1+", "1-"];
const SECOND_ROW: &[&str] = &["", "2+", "2-"];
const REMARKS: &[&str] = &[
    "",
    "x+",
    "x-",
    "a?",
    "a- refused=1",
    "b- refused=1",
    "unnamed",
    "unnamed cut",
    "returns",
    "total=1",
    "total=3",
    "accepted=2",
    "accepted=1 pending=1",
    "refused=2",
];

/// An answer, written as in `PART 1+ 2- total=2`. The signs accept, refuse, or leave pending.
struct Answer {
    text: String,
    report: Report,
    says: [Option<AnswerResult>; 5],
}

fn answer(text: &str) -> Answer {
    let has = |word: &str| text.split(' ').any(|one| one == word);
    let count = |name| text.split(' ').find_map(|word| word.strip_prefix(name)?.parse().ok());
    let signs = [('?', Received), ('+', Accepted), ('-', Refused)];
    let says = SUBJECTS.map(|(name, _)| signs.iter().find(|(sign, _)| has(&format!("{name}{sign}"))).map(|one| one.1));
    let refused = |some: &[Option<AnswerResult>]| some.iter().filter(|one| **one == Some(Refused)).count() as u64;
    let report = Report {
        seen_at: 0,
        file_result: FILE[1..].iter().zip(AnswerResult::ALL).find(|(word, _)| has(word)).map(|one| one.1),
        accepts_unnamed_rows: has("unnamed"),
        lists_returns: has("returns"),
        is_incomplete: has("cut"),
        refused_rows: refused(&says[..3]),
        refused_groups: refused(&says[3..]),
        names_pending: says.contains(&Some(Received)),
        counts: PartnerCounts {
            total: count("total="),
            accepted: count("accepted="),
            pending: count("pending="),
            refused: count("refused="),
        },
    };
    Answer { text: text.to_owned(), report, says }
}

fn every_answer(choices: &[&[&str]]) -> Vec<Answer> {
    let texts = choices.iter().fold(vec![String::new()], |texts, words| {
        texts.iter().flat_map(|text| words.iter().map(move |word| format!("{text} {word}"))).collect()
    });
    texts.iter().map(|text| answer(text)).collect()
}

fn verdict_on(answers: &[&Answer]) -> AnswerVerdict {
    let named =
        SUBJECTS.iter().enumerate().filter(|(subject, _)| answers.iter().any(|one| one.says[*subject].is_some()));
    let named = named.map(|(subject, &(_, kind))| RowHistory {
        kind,
        first_refusal: answers.iter().position(|one| one.says[subject] == Some(Refused)),
        last_acceptance: answers.iter().rposition(|one| one.says[subject] == Some(Accepted)),
        last_receipt: answers.iter().rposition(|one| one.says[subject] == Some(Received)),
        count: 1,
    });
    let reports = answers.iter().zip(1..).map(|(one, seen_at)| Report { seen_at, ..one.report }).collect();
    judge(&AnswerFacts { rows: Some(ROWS), is_replacement: false, reports, named: named.collect() })
}

fn check(answers: &[&Answer], earlier: Option<&AnswerVerdict>) -> AnswerVerdict {
    let verdict = verdict_on(answers);
    let require = |condition: bool, consequence: bool, property: &str| {
        assert!(
            !condition || consequence,
            "{property}: {:?} {verdict:?}",
            answers.iter().map(|one| &one.text).collect::<Vec<_>>()
        );
    };
    let any = |condition: &dyn Fn(&Report) -> bool| answers.iter().any(|one| condition(&one.report));
    let said = |subject: usize, result| answers.iter().any(|one| one.says[subject] == Some(result));
    let (last, before) = answers.split_last().unwrap();
    let (accepted, needs_person) =
        (verdict.accepted_rows.unwrap_or(0), matches!(verdict.result, PartlyAccepted | Refused));
    let refused = (0..2).filter(|row| said(*row, Refused)).count() as u64;
    let is_file_refused = any(&|one| one.file_result == Some(Refused));

    let refuses = is_file_refused || (0..5).any(|one| said(one, Refused)) || any(&|one| one.counts.refused > Some(0));
    require(refuses, needs_person && verdict.refused_rows >= refused, "no refusal is lost");
    let is_new =
        |one: usize| last.says[one] == Some(Refused) && before.iter().all(|old| old.says[one] != Some(Refused));
    require((0..5).any(is_new), verdict.change_from(earlier) == VerdictChange::Raised, "a new refusal is raised");

    let by_name = (0..2).filter(|row| said(*row, Accepted) && !said(*row, Refused)).count() as u64;
    let is_counted = any(&|one| one.counts.accepted >= Some(accepted));
    let has_word = any(&|one| {
        !one.is_incomplete && (one.accepts_unnamed_rows || matches!(one.file_result, Some(Accepted | PartlyAccepted)))
    });
    require(accepted > by_name, is_counted || (has_word && verdict.accepts_the_rest), "no acceptance is invented");
    let may_mean_any_row = is_file_refused || last.report.is_incomplete || (2..5).any(|one| said(one, Refused));
    require(may_mean_any_row, !verdict.accepts_the_rest, "an unnamed row is accepted only beyond doubt");
    require(verdict.result == Accepted, accepted == ROWS, "an accepted file has only accepted rows");
    require(true, accepted + verdict.refused_rows + verdict.pending_rows <= ROWS, "the counts fit the file");

    require(last.report.file_result == Some(PartlyAccepted), verdict.result != Accepted, "partly is never all");
    require(last.text.trim() == "PART", needs_person, "an unexplained answer needs a person");
    let is_reversed = |row: usize| last.says[row] == Some(Accepted) && said(row, Refused);
    require(
        (0..2).any(is_reversed),
        verdict.disputed_rows > 0 && verdict.result == PartlyAccepted,
        "a contradiction shows",
    );
    let has_arrived = by_name > 0 || any(&|one| one.lists_returns && one.refused_rows > 0);
    require(has_arrived, verdict.result != Refused, "a file is never refused while the partner has a row of it");
    verdict
}

#[test]
fn the_properties_hold_for_every_pair_of_answers() {
    let all = every_answer(&[FILE, FIRST_ROW, SECOND_ROW, REMARKS]);
    for first in &all {
        let earlier = check(&[first], None);
        for second in &all {
            check(&[first, second], Some(&earlier));
        }
    }
}

#[test]
fn the_properties_hold_for_any_three_answers_without_counts() {
    let all = every_answer(&[FILE, FIRST_ROW, SECOND_ROW]);
    for (first, second) in all.iter().flat_map(|first| all.iter().map(move |second| (first, second))) {
        let earlier = verdict_on(&[first, second]);
        for third in &all {
            check(&[first, second, third], Some(&earlier));
        }
    }
}

#[test]
fn ordinary_sequences_have_their_results() {
    for (texts, result, accepted_rows) in [
        ("RCVD, ACCP", Accepted, Some(2)),
        ("PART 1?, ACCP", Accepted, Some(2)),
        ("PART accepted=1 pending=1", Received, Some(1)),
        ("PART, 1-", PartlyAccepted, Some(1)),
        ("PART, 1- returns", PartlyAccepted, None),
        ("1+ 2+, PART", PartlyAccepted, None),
        ("1- unnamed cut", PartlyAccepted, Some(0)),
        ("1- unnamed cut, PART", PartlyAccepted, Some(1)),
        ("ACCP, 1- returns cut", PartlyAccepted, Some(1)),
        ("a- refused=1, b- refused=1", Refused, Some(0)),
        ("a- refused=1, a- refused=1", PartlyAccepted, None),
    ] {
        let answers: Vec<_> = texts.split(", ").map(answer).collect();
        let verdict = verdict_on(&answers.iter().collect::<Vec<_>>());
        assert_eq!((verdict.result, verdict.accepted_rows), (result, accepted_rows), "{texts}");
    }
    assert!(verdict_on(&[&answer("unnamed total=0 accepted=0")]).shows_no_acceptance);
}
