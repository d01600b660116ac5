//! Replaces a command in a message with a link to the console page that does the same.
//!
//! Messages are written for the command line too, and some are stored, so they can name commands.

use maud::{Html, html};

use crate::visit::Visit;

/// The beginning of each command, with the page that takes its place and words that fit into the same sentence.
const PLACES: [(&str, &str, &str); 12] = [
    // Earlier releases have stored these three.
    ("destination list", "/partners", "the list of partners"),
    ("destination serial", "/partners", "see the partner's page"),
    ("schedule list", "/partners", "the partner's page"),
    ("partner serial", "/partners", "see the partner's page"),
    ("doctor", "/system", "the System page"),
    ("host list", "/system", "the list of hosts"),
    ("job explain", "/jobs", "the job's page"),
    ("partner disable", "/partners", "on its page"),
    ("partner list", "/partners", "the list of partners"),
    ("partner run", "/partners", "“Run now” on the partner's page"),
    ("plugin inspect", "/partners", "the list of partners"),
    ("partner show", "/partners", "the partner's page"),
];

/// `None` if the text is no command, or if the console has no page for it.
pub fn link_for(visit: &Visit<'_>, command: &str) -> Option<Html> {
    let command = command.strip_prefix("waybill ")?;
    let (_, path, words) = PLACES.iter().find(|(start, ..)| command.starts_with(start))?;
    let destination = command.split(' ').nth(2).and_then(|word| word.parse().ok()).filter(|_| *path == "/partners");
    let to = destination.map_or_else(|| visit.link(path, &[]), |id| visit.destination_link(id));
    Some(html! { a href=(to) { (words) } })
}
