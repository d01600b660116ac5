//! The report with every delivery and what the calls took, for `--whole`.

use std::fmt::Write as _;

use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use comfy_table::{ContentArrangement, LineStyle, Table};
use waybill_rehearsal::{CaseReport, FaultReport, Judged, Report};

use super::summary::one_session;

/// The line width if the terminal's is not known.
const WIDTH: u16 = 160;

pub(super) fn report(report: &Report) -> String {
    let mut text = String::new();
    for case in &report.cases {
        one_case(&mut text, case);
    }
    text
}

fn one_case(text: &mut String, case: &CaseReport) {
    let _ = writeln!(text, "{}", case.name);
    for check in &case.checks {
        let mark = if check.is_warning() {
            "    "
        } else if check.passed {
            "ok  "
        } else {
            "FAIL"
        };
        let _ = writeln!(text, "  {mark} {}: {}", check.name, check.says);
    }
    for session in &case.sessions {
        *text += &one_session(session);
    }
    if case.faults.is_empty() {
        let end = if case.sessions.is_empty() { "  nothing was delivered\n" } else { "" };
        let _ = writeln!(text, "{end}");
        return;
    }
    let mut table = table();
    table.set_header([
        "",
        "what went wrong",
        "the plugin's requests",
        "the host concluded",
        "which is",
        "a later check",
    ]);
    for fault in case.placed().filter(|fault| fault.occurred) {
        table.add_row(row(fault, case.final_name.as_deref().unwrap_or_default()));
    }
    let _ = writeln!(text, "{table}");
    let never: Vec<&str> = case.placed().filter(|fault| !fault.occurred).map(|fault| fault.fault.as_str()).collect();
    if !never.is_empty() {
        let _ = writeln!(text, "Did not occur, because no such request was made: {}", never.join(", "));
    }
    for fault in &case.faults {
        if let Some(why) = fault.excluded {
            let _ = writeln!(text, "Not tested: {}; {why}", fault.fault);
        }
    }
    let left: Vec<&str> =
        case.placed().filter(|fault| fault.is_left_unknown()).map(|fault| fault.fault.as_str()).collect();
    let some_false = case.faults.iter().any(|fault| fault.judged == Judged::False);
    if left.is_empty() && !some_false {
        let _ = writeln!(text, "Every outcome is settled by evidence.");
    } else if !left.is_empty() {
        let _ = writeln!(
            text,
            "Still unknown after all checks and answers, so these would have to be settled manually ({} of \
             {}): {}",
            left.len(),
            case.placed().count(),
            left.join(", ")
        );
    }
    let _ = writeln!(text, "{}\n", calls(case));
}

fn row(fault: &FaultReport, final_name: &str) -> [String; 6] {
    let judged = |judged: Judged| match judged {
        Judged::True => "true",
        Judged::False => "FALSE",
        Judged::Open => "open",
    };
    let later = fault.later.as_ref().map_or_else(String::new, |later| {
        let removed = if later.removed_temporary { ", the temporary file removed" } else { "" };
        // A later check does not change an outcome that is already settled.
        let is =
            if fault.judged != Judged::Open && later.judged == Judged::Open { "alerts" } else { judged(later.judged) };
        format!("{}: {is}{removed}", later.concluded)
    });
    [
        if fault.wrong.is_empty() { "ok" } else { "FAIL" }.to_owned(),
        fault.words.clone(),
        delivering(fault, final_name),
        fault.concluded.clone(),
        format!("{}: {}", judged(fault.judged), fault.truth),
        later,
    ]
}

/// Lists the requests that wrote to the server.
fn delivering(fault: &FaultReport, final_name: &str) -> String {
    let words = ["send:", "publish:", "publish-over:", "put ", "make-directory "];
    let asked = fault.plugin_did.iter().filter_map(|did| did.strip_prefix("deliver: "));
    let asked = asked.filter(|did| words.iter().any(|word| did.starts_with(word)));
    let asked = asked.collect::<Vec<_>>().join(", ");
    if final_name.is_empty() {
        return asked;
    }
    let stem = final_name.rsplit_once('.').map_or(final_name, |(stem, _)| stem);
    asked.replace(final_name, "{final}").replace(stem, "{final.stem}")
}

fn calls(case: &CaseReport) -> String {
    let mut table = table();
    table.set_header(["call", "times", "at most", "of", "memory", "of", "calls of the host"]);
    for call in &case.calls {
        let host_calls: Vec<String> = call.host_calls.iter().map(|(name, count)| format!("{name} {count}")).collect();
        table.add_row([
            call.call.to_owned(),
            call.times.to_string(),
            format!("{} ms", call.milliseconds),
            format!("{} s", call.limit_milliseconds / 1000),
            mebibytes(call.memory_bytes),
            mebibytes(call.limit_memory_bytes),
            host_calls.join(", "),
        ]);
    }
    table.to_string()
}

fn mebibytes(bytes: u64) -> String {
    const TENTHS: u64 = (1 << 20) / 10;
    let tenths = bytes / TENTHS;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

fn table() -> Table {
    let mut table = Table::new();
    let lines = UTF8_HORIZONTAL_ONLY.row_separator(LineStyle::none());
    table.load_style(lines).set_content_arrangement(ContentArrangement::Dynamic);
    if table.width().is_none() {
        table.set_width(WIDTH);
    }
    table
}
