//! Composes the messages that announce an incident and its end, for any kind of channel.

use waybill_operations::attention::states::{FileState, detail, label};
use waybill_operations::text::titles;
use waybill_operations::text::words::{bounded, counted};
use waybill_rules::attention::{AttentionKind, Source};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::zone::Zone;
use waybill_store::attention::incidents::{Incident, IncidentFile};
use waybill_store::events::Event;

use crate::links::ConsoleAddress;

/// The most characters of a name, and of a sentence.
const MOST_OF_A_NAME: usize = 100;
const MOST_OF_A_SENTENCE: usize = 600;

/// Plain text, each piece in one line.
#[derive(Debug)]
pub(super) struct Message {
    pub title: String,
    pub paragraphs: Vec<Paragraph>,
}

#[derive(Debug)]
pub(super) struct Paragraph {
    pub text: String,
    /// A page of the console. It has no text from outside in it.
    pub link: Option<String>,
}

pub(super) fn paragraph(text: &str, link: Option<String>) -> Paragraph {
    Paragraph { text: bounded(text, MOST_OF_A_SENTENCE), link }
}

impl Message {
    pub fn plain(title: &str, paragraphs: &[&str]) -> Self {
        Self { title: title.to_owned(), paragraphs: paragraphs.iter().map(|text| paragraph(text, None)).collect() }
    }

    pub fn test(channel: &str, console: &ConsoleAddress) -> Self {
        let text = format!(
            "The channel {channel} works. Waybill will notify you here when a file or the service needs attention."
        );
        let mut paragraphs = vec![paragraph(&text, console.page("/"))];
        if console.page("/").is_none() {
            paragraphs.push(paragraph("Set [http] public_url, so that messages link to the console.", None));
        }
        Self { title: "This is a test message".to_owned(), paragraphs }
    }

    /// `None` if the event is not about an incident.
    pub fn of(event: &Event, console: &ConsoleAddress) -> Option<Self> {
        let incident = event.data.incident.as_ref()?;
        let why = cause(incident, event.data.why.as_deref().unwrap_or_default());
        let has_ended = event.kind == "incident.closed";
        let (title, mut paragraphs) = match &incident.check {
            Some(check) => of_findings(incident, &check.clone().into(), console),
            None => of_files(incident, event, console),
        };
        if has_ended {
            let (word, how) = ending(incident);
            let cause = incident.check.is_none().then(|| paragraph(&format!("The cause was: {why}"), None));
            paragraphs = [paragraph(&how, None)].into_iter().chain(cause).chain(paragraphs).collect();
            return Some(Self { title: format!("{word}: {title}"), paragraphs });
        }
        paragraphs.insert(if incident.check.is_some() { paragraphs.len() } else { 0 }, paragraph(why, None));
        paragraphs.push(paragraph("You will get one more message when this is resolved or closed.", None));
        Some(Self { title, paragraphs })
    }
}

/// Returns the cause to show. `why` describes the incident's first file, so it is replaced by a general text if its row
/// counts would not apply to the other files.
fn cause<'a>(incident: &Incident, why: &'a str) -> &'a str {
    match incident.state.filter(|_| incident.count > 1) {
        Some(FileState::RowsRefused) => {
            "The partner has not accepted all rows of these files. Do not send a file again: they may have processed some of its rows."
        }
        Some(FileState::RowsOwed) => {
            "Some rows from these deliveries are still owed, and will not be sent automatically."
        }
        _ => why,
    }
}

fn of_findings(incident: &Incident, kind: &AttentionKind, console: &ConsoleAddress) -> (String, Vec<Paragraph>) {
    let mut paragraphs: Vec<_> = incident.findings.iter().map(|finding| paragraph(finding, None)).collect();
    paragraphs.extend(more(incident, incident.findings.len(), None));
    if let Some(last) = paragraphs.last_mut() {
        last.link = console.page(if kind.treatment().source == Source::Check { "/system" } else { "/" });
    }
    (waybill_operations::attention::kinds::headline(kind), paragraphs)
}

pub(super) fn partner(file: &IncidentFile) -> String {
    let tenant = file.tenant_name.as_ref().map(|tenant| format!(" (tenant {})", bounded(tenant, MOST_OF_A_NAME)));
    bounded(&file.destination_name, MOST_OF_A_NAME) + &tenant.unwrap_or_default()
}

/// What people call a delivery, such as `Tuesday's orders for acme`.
pub(super) fn subject(file: &IncidentFile, event: &Event) -> String {
    let zone = file.time_zone.clone().and_then(|name| Zone::try_from(name).ok()).unwrap_or_default();
    let (created, now) = (file.created_at.unwrap_or(event.timestamp).0, event.timestamp.0);
    let name = file.delivery_key.as_ref().map(|key| titles::name(key, created, &zone, now));
    format!("{} for {}", bounded(name.as_deref().unwrap_or("An expected file"), MOST_OF_A_NAME), partner(file))
}

fn of_files(incident: &Incident, event: &Event, console: &ConsoleAddress) -> (String, Vec<Paragraph>) {
    let name = |file: &IncidentFile| {
        bounded(
            file.file.as_ref().or(file.delivery_key.as_ref()).map_or("An expected file", String::as_str),
            MOST_OF_A_NAME,
        )
    };
    let subject = match (incident.files.as_slice(), incident.destinations) {
        ([only], _) => subject(only, event),
        ([first, ..], 1) => format!("{} files for {}", incident.count, partner(first)),
        (_, partners) => format!("{} files for {partners} partners", incident.count),
    };
    let [one, several] = match incident.state {
        Some(FileState::RowsRefused) if incident.outcomes.is_empty() => ["has refused rows", "have refused rows"],
        Some(FileState::RowsOwed) if incident.outcomes.is_empty() => {
            ["has rows that are still owed", "have rows that are still owed"]
        }
        Some(FileState::RowsRefused | FileState::RowsOwed) => ["no longer needs attention", "no longer need attention"],
        _ if is_resolved(incident) => ["is delivered", "are delivered"],
        _ if !incident.outcomes.is_empty() => ["no longer needs attention", "no longer need attention"],
        Some(FileState::Missing | FileState::Overdue) => ["is overdue", "are overdue"],
        Some(FileState::Unknown) => ["may or may not have arrived"; 2],
        Some(FileState::Contradicted) => ["is disputed", "are disputed"],
        _ => ["was not delivered", "were not delivered"],
    };
    let line = |file: &IncidentFile| {
        let link = console.about(
            TenantId(file.tenant.unwrap_or(event.data.tenant)),
            DestinationId(file.destination),
            file.job,
        );
        let command = file.job.filter(|_| link.is_none()).map(|job| format!(" (waybill job explain {job})"));
        let outcome = file.outcome.map_or_default(|outcome| format!("{}: ", label(outcome)));
        let how = file.outcome.and_then(detail).map_or_default(|detail| format!(". {detail}"));
        paragraph(&format!("{outcome}{} for {}{}{how}", name(file), partner(file), command.unwrap_or_default()), link)
    };
    let mut paragraphs: Vec<_> = incident.files.iter().map(line).collect();
    paragraphs.extend(more(incident, incident.files.len(), console.page("/")));
    (format!("{subject} {}", if incident.count == 1 { one } else { several }), paragraphs)
}

pub(super) fn more(incident: &Incident, listed: usize, link: Option<String>) -> Option<Paragraph> {
    let more = (incident.count as usize).checked_sub(listed).filter(|more| *more > 0)?;
    Some(paragraph(&format!("There are {more} more."), link))
}

fn is_resolved(incident: &Incident) -> bool {
    // A delivered file with refused or owed rows does not count, because those rows may have been written off.
    incident.outcomes.keys().eq(["delivered"])
        && !matches!(incident.state, Some(FileState::RowsRefused | FileState::RowsOwed))
}

/// A word for the title, and a sentence that says how the incident ended. Only a delivery counts as resolved.
fn ending(incident: &Incident) -> (&'static str, String) {
    if incident.check.is_some() {
        return if incident.outcomes.contains_key("acknowledged") {
            (
                "Acknowledged",
                "Someone snoozed this finding. If it persists, it will be reported again when the snooze expires."
                    .to_owned(),
            )
        } else {
            let how = "Waybill no longer detects this problem. Either it was fixed, or the affected item was dismissed, \
                 disabled, stopped or removed.";
            ("Cleared", how.to_owned())
        };
    }
    let sentences = incident.outcomes.iter().map(|(outcome, count)| {
        let (files, was) = (counted(*count, "file"), if *count == 1 { "was" } else { "were" });
        match outcome.as_str() {
            "delivered" if matches!(incident.state, Some(FileState::RowsRefused | FileState::RowsOwed)) => {
                format!("The owed rows of {files} have arrived in later files, or were written off.")
            }
            "delivered" => format!("{files} {was} delivered."),
            "rows_settled" => format!("The rows of {files} have arrived in other files, or were written off."),
            "nothing_to_send" => format!("{files} turned out to have nothing to send."),
            other => format!("{files} {was} {other} by a person."),
        }
    });
    (if is_resolved(incident) { "Resolved" } else { "Closed" }, sentences.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_of_one_file_are_not_given_for_several() {
        let of = |count| Incident { count, state: Some(FileState::RowsRefused), ..Incident::default() };
        assert_eq!([1, 2].map(|count| cause(&of(count), "1 of 5 accepted").contains("1 of 5")), [true, false]);
    }
}
