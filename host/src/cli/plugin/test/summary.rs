//! The report that a person reads first: what passed in a line for each group, and what only a person could settle.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use waybill_rehearsal::{FaultReport, Judged, Report, SessionReport};

use super::failures::{END, indented};

/// How a delivery ended that passed, in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Completed,
    NotDelivered,
    Failed,
    QueuedAgain,
    Stopped,
    SettledLater,
    StillUnknown,
    DidNotOccur,
    NotTested,
}

impl End {
    fn of(fault: &FaultReport) -> Self {
        match (fault.excluded, fault.occurred, fault.judged) {
            (Some(_), ..) => Self::NotTested,
            (None, false, _) => Self::DidNotOccur,
            (None, true, Judged::Open) if fault.is_left_unknown() => Self::StillUnknown,
            (None, true, Judged::Open) => Self::SettledLater,
            (None, true, Judged::True | Judged::False) => match fault.concluded.split('(').next() {
                Some("Completed") => Self::Completed,
                Some("NotDelivered") => Self::NotDelivered,
                Some("Queued again") => Self::QueuedAgain,
                Some("Stopped") => Self::Stopped,
                Some(_) | None => Self::Failed,
            },
        }
    }

    /// The heading of this group, and its explanation.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Completed => ("Completed", "there is evidence that the file was delivered"),
            Self::NotDelivered => ("NotDelivered", "the attempt never published the file, and never will"),
            Self::Failed => ("Failed", "the final name was taken, so nothing was published"),
            Self::QueuedAgain => ("Queued again", "nothing was sent, and the job is tried again"),
            Self::Stopped => ("Stopped", "nothing was sent, as requested"),
            Self::SettledLater => ("Unknown", "but settled by a later check"),
            Self::StillUnknown => ("Still unknown", "would have to be settled manually; see below"),
            Self::DidNotOccur => ("Did not occur", "the request that should fail is never made"),
            Self::NotTested => ("Not tested", "the contract or the case rules it out"),
        }
    }
}

/// `blessed` is true if golden files were written. Each is then named.
pub(super) fn report(report: &Report, blessed: bool) -> String {
    let mut text = String::new();
    for case in &report.cases {
        for session in &case.sessions {
            text += &one_session(session);
        }
        let written =
            |name: &str| blessed && matches!(name, "golden file" | "file beside" | "findings" | "requests" | "labels");
        for check in case.checks.iter().filter(|check| {
            check.passed && (written(check.name) || matches!(check.name, "deliveries" | "tie" | "warning"))
        }) {
            let mark = if check.name == "warning" { "warning: " } else { "" };
            text += &indented(&format!("  {}: {mark}{}", case.name, check.says), 4);
        }
    }
    text + &groups(report) + &still_unknown(report)
}

/// Describes a session that was recorded just now, or replayed.
pub(super) fn one_session(session: &SessionReport) -> String {
    let mut text = String::new();
    let mark = if session.wrong.is_empty() { "ok  " } else { "FAIL" };
    let SessionReport { session: name, server, requests, concluded, later, .. } = session;
    let concluded = if concluded.is_empty() { "nothing" } else { concluded };
    let later = later.as_ref().map_or_else(String::new, |later| format!(", and in a later check {later}"));
    // Writing to a string cannot fail.
    let _ = writeln!(text, "  {mark} session {name}: {server}, {requests} requests, concluded {concluded}{later}");
    if let Some(file) = &session.written {
        let _ = writeln!(text, "       {file} was written; review it before you commit it");
    }
    if !session.left.is_empty() {
        let _ = writeln!(text, "       left on the server: {}", session.left.join(", "));
    }
    text
}

fn groups(report: &Report) -> String {
    let mut text = String::new();
    let mut line = |mark: &str, count: usize, name: &str, says: &str| {
        if count > 0 {
            text += &indented(format!("{mark:4}{count:5}  {name:13}  {says}").trim_end(), 26);
        }
    };
    let checks = || {
        report
            .cases
            .iter()
            .flat_map(|case| &case.checks)
            .filter(|check| !matches!(check.name, "deliveries" | "warning"))
    };
    let mut names: Vec<&str> = Vec::new();
    for check in checks().filter(|check| check.passed) {
        if !names.contains(&check.name) {
            names.push(check.name);
        }
    }
    // In the last column, the usual names would need a second line, and the report a second screen.
    line("ok", checks().filter(|check| check.passed).count(), &format!("checks: {}", names.join(", ")), "");
    line("FAIL", checks().filter(|check| !check.passed).count(), "checks", END);

    let faults = || report.cases.iter().flat_map(|case| &case.faults);
    let mut ends: BTreeMap<End, usize> = BTreeMap::new();
    for fault in faults().filter(|fault| fault.wrong.is_empty()) {
        *ends.entry(End::of(fault)).or_default() += 1;
    }
    for (end, count) in ends {
        let (name, says) = end.words();
        line(if end < End::DidNotOccur { "ok" } else { "" }, count, name, says);
    }
    line("FAIL", faults().filter(|fault| !fault.wrong.is_empty()).count(), "deliveries", END);
    text
}

/// Why outcomes stay unknown, and the terms that would settle them.
fn still_unknown(report: &Report) -> String {
    let mut reasons: Vec<((&str, &[&str]), usize)> = Vec::new();
    let faults = report.cases.iter().flat_map(|case| &case.faults);
    for fault in faults.filter(|fault| fault.occurred && fault.wrong.is_empty() && fault.is_left_unknown()) {
        let later = fault.later.as_ref();
        let reason = later.map_or((fault.because.as_str(), &[][..]), |later| (&later.because, &later.would_settle));
        match reasons.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, count)) => *count += 1,
            None => reasons.push((reason, 1)),
        }
    }
    if reasons.is_empty() {
        return String::new();
    }
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut text = "\nStill unknown. To settle these, agree on the contract term in brackets:\n".to_owned();
    for ((because, terms), count) in reasons {
        let terms = if terms.is_empty() { "no term".to_owned() } else { terms.join(", ") };
        text += &indented(&format!("{count:9}  {because} [{terms}]"), 11);
    }
    text
}
