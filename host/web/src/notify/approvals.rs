//! Composes the message that asks for the approval of files. No other message is sent about them, because waiting for
//! an approval is not a problem.

use waybill_operations::text::row_words::sums_and_rows;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::attention::incidents::AwaitedApproval;
use waybill_store::events::Event;

use super::message::{Message, more, paragraph, partner, subject};
use crate::links::ConsoleAddress;

/// `None` if the event is about something else.
pub(super) fn request(event: &Event, console: &ConsoleAddress) -> Option<Message> {
    let incident =
        event.data.incident.as_ref().filter(|one| event.kind == "incident.opened" && !one.approvals.is_empty())?;
    let with_total = |text: String, one: &AwaitedApproval| match sums_and_rows(one.rows, &one.sums) {
        Some(total) => format!("{text}: {total}"),
        None => text,
    };
    let (what, first, last) = match (incident.approvals.as_slice(), incident.destinations) {
        ([only], _) => (
            with_total(subject(&only.file, event), only),
            "A file is ready, and will be sent once you approve it.",
            "Review the file in the console, and approve or refuse it there. You will not get a reminder.",
        ),
        (all, partners) => (
            match all.first().filter(|_| partners == 1) {
                Some(one) => format!("{} files for {}", incident.count, partner(&one.file)),
                None => format!("{} files for {partners} partners", incident.count),
            },
            "These files are ready, and each will be sent once you approve it.",
            "Review each file in the console, and approve or refuse it there. You will not get a reminder.",
        ),
    };
    let line = |one: &AwaitedApproval| {
        let file = &one.file;
        let link = console.about(
            TenantId(file.tenant.unwrap_or(event.data.tenant)),
            DestinationId(file.destination),
            file.job,
        );
        let why = one.waits_because.as_ref().map_or_default(|why| format!(" {why}"));
        let command = file.job.filter(|_| link.is_none()).map(|job| format!(" (waybill job explain {job})"));
        paragraph(&format!("{}.{why}{}", with_total(subject(file, event), one), command.unwrap_or_default()), link)
    };
    let mut paragraphs = vec![paragraph(first, None)];
    paragraphs.extend(incident.approvals.iter().map(line));
    paragraphs.extend(more(incident, incident.approvals.len(), console.page("/")));
    paragraphs.push(paragraph(last, None));
    Some(Message { title: paragraph(&format!("Please approve {what}"), None).text, paragraphs })
}
