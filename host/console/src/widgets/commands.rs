//! Shows a command that a message has in backticks as the page or the button that does the same.
//!
//! Messages are written once for all front ends, and some are stored. A test checks that this table knows every command
//! that they name.

use maud::{Html, html};

use crate::visit::Visit;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Counterpart {
    /// Its path, and words that fit into the same sentence.
    Page(&'static str, &'static str),
    /// The label of a button or a field.
    Control(&'static str),
    /// Only a terminal can do this.
    Command,
}
use Counterpart::{Command, Control, Page};

const DATABASE: Counterpart = Page("/system/database", "the Database page");
const JOB: Counterpart = Page("/jobs", "the job's page");
const PARTNER: Counterpart = Page("/partners", "the partner's page");
const PARTNERS: Counterpart = Page("/partners", "the list of partners");

/// The beginning of a command, an option that it must have, and its counterpart. The first row that fits applies.
const COUNTERPARTS: &[(&str, &str, Counterpart)] = &[
    ("waybill answer add", "", Control("Record an answer")),
    ("waybill answer download", "", Control("Download")),
    ("waybill answer fetch", "", Control("Fetch now")),
    ("waybill answer list", "", Page("/partners", "the partner's Answers tab")),
    ("waybill answer show", "", Page("/partners", "the answer's page")),
    ("waybill answer tie", "", Control("Match to a job")),
    ("waybill audit", "", Page("/audit", "the audit log")),
    ("waybill database accept", "", DATABASE),
    ("waybill database recover", "", Page("/system/database", "the recovery")),
    ("waybill database restored", "", Command),
    ("waybill database show", "", DATABASE),
    ("waybill doctor snooze", "", Control("Snooze")),
    ("waybill doctor", "", Page("/system", "the System page")),
    ("waybill host list", "", Page("/system", "the list of hosts")),
    ("waybill job adopt", "", Control("Adopt the file")),
    ("waybill job answers", "", JOB),
    ("waybill job approve", "", Control("Approve")),
    ("waybill job create", "", Page("/new", "New job")),
    ("waybill job explain", "", JOB),
    ("waybill job give-up", "--schedule", Control("Skip this period")),
    ("waybill job give-up", "", Control("Give up")),
    ("waybill job list", "", Page("/jobs", "the list of jobs")),
    ("waybill job preview", "", JOB),
    ("waybill job resend", "", Control("Resend")),
    ("waybill job retry", "--automatically", Control("Turn on again")),
    ("waybill job retry", "--schedule", Control("Send this period")),
    ("waybill job retry", "", Control("Retry")),
    ("waybill job settle", "", Control("Settle")),
    ("waybill login", "", Command),
    ("waybill outbox list", "", Page("/system/dead-letters", "the list of dead letters")),
    ("waybill outbox replay", "", Control("Replay")),
    ("waybill partner add", "", Command),
    ("waybill partner balance", "--back", Command),
    ("waybill partner balance", "--send", Control("Send the older rows")),
    ("waybill partner balance", "--write-off", Control("Write rows off")),
    ("waybill partner balance", "", Control("Balance")),
    ("waybill partner check", "", Control("Check the server")),
    ("waybill partner disable", "", Control("Disable")),
    ("waybill partner list", "", PARTNERS),
    ("waybill partner preview", "", Control("Preview")),
    ("waybill partner resume", "--allow-overlap", Control("Send the rows twice")),
    ("waybill partner resume", "--answer", Control("Answer the question")),
    ("waybill partner resume", "--new-query", Control("Resume with the current query")),
    ("waybill partner resume", "--rows-complete", Control("Confirm the ledger")),
    ("waybill partner resume", "", Control("Resume")),
    ("waybill partner retire", "", Control("Retire")),
    ("waybill partner run", "", Control("Run now")),
    ("waybill partner serial", "", Control("Set the last number")),
    ("waybill partner show", "", PARTNER),
    ("waybill plugin inspect", "", PARTNERS),
    ("waybill purge", "", Command),
    ("waybill row owed", "", Page("/rows", "the Rows page")),
    ("waybill row resend", "", Control("Resend rows")),
    ("waybill row skip", "", Control("Skip rows")),
    ("waybill serve", "", Command),
    ("waybill status", "", Page("/", "the Today page")),
    ("waybill token create", "", Control("New token")),
    ("waybill token list", "", Page("/system", "the list of tokens")),
    ("waybill token revoke", "", Control("Revoke")),
    ("--anyway", "", Control("Do it despite the warning")),
    ("--rows all-owed", "", Control("Its rows are all owed")),
    ("--rows owed", "", Control("Its rows go into the next file")),
    ("--rows written-off", "", Control("Its rows are written off")),
    ("--write-off", "", Control("Write rows off")),
    // Earlier releases have stored these.
    ("waybill destination list", "", PARTNERS),
    ("waybill destination serial", "", Control("Set the last number")),
    ("waybill schedule list", "", PARTNER),
];

fn counterpart(code: &str) -> Option<Counterpart> {
    let found = COUNTERPARTS.iter().find(|(start, option, _)| code.starts_with(start) && code.contains(option));
    found.map(|(.., counterpart)| *counterpart)
}

/// The text between two backticks.
pub fn code(visit: &Visit<'_>, code: &str) -> Html {
    html! { @match counterpart(code) {
        Some(Page(path, words)) => {
            @let own = visit.mentions.iter().find(|link| code.ends_with(&link.id.to_string()));
            a href=(own.map_or_else(|| visit.link(path, &[]), |link| link.to.clone())) { (words) }
        }
        Some(Control(label)) => { "“" (label) "”" }
        Some(Command) | None => code { (code) },
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_that_a_message_names_has_a_row() {
        for crate_name in ["answers", "api", "operations", "rules"] {
            let list = format!("{}/../../tests/messages/{crate_name}.txt", env!("CARGO_MANIFEST_DIR"));
            let messages = std::fs::read_to_string(list).unwrap();
            let commands = messages.match_indices("`waybill ").filter_map(|(start, _)| messages.get(start + 1..));
            let unknown: Vec<_> =
                commands.filter_map(|rest| rest.split('`').next()).filter(|code| counterpart(code).is_none()).collect();
            assert_eq!(unknown, [""; 0], "{crate_name}");
        }
    }
}
