//! Renders a server check as text.

use std::cmp::Ordering;

use waybill_bundle::Manifest;
use waybill_plugin::Destination;
use waybill_remote::contradictions;
use waybill_rules::ids::{DestinationId, TenantId};

use super::recorded::findings_text;
use super::run::{CheckReport, not_asked, waits};
use crate::text::words::counted;

pub fn in_words(report: &CheckReport, destination: &Destination, manifest: &Manifest) -> String {
    let (state, account) = (report.state.as_ref(), destination.account());
    let own = report.names.destination_of(TenantId(destination.tenant), DestinationId(destination.id));
    let mut lines = vec![format!("{} · {} · {account}", manifest.partner, destination.name)];
    if let Some(server) = &report.server {
        lines.push(format!("  {:11}  {}", "server", server.banner));
        lines.push(format!("  {:11}  {}", "directory", server.directory));
        let extensions: Vec<&str> = server.extensions.keys().map(String::as_str).collect();
        if account.facts().has_extensions {
            let offered = if extensions.is_empty() { "no extensions".to_owned() } else { extensions.join(", ") };
            lines.push(format!("  {:11}  {offered}", "offers"));
        }
        if let Some(hash) =
            extensions.iter().find(|name| name.contains("check-file") || name.contains("md5") || name.contains("sha"))
        {
            lines.push(format!("  {:11}  {hash}; not used, because reading files back proves more", "hashes"));
        }
    }
    if let Some(seen) = &report.seen {
        lines.push(format!("  {:11}  {}", "listing", seen.lists.seen));
        if let Some(free) = seen.free_bytes {
            lines.push(format!("  {:11}  {} MiB", "free space", free >> 20));
        }
    }
    lines.push(String::new());
    let told = [&report.findings, &report.queries]
        .map(|findings| findings_text(findings))
        .into_iter()
        .filter(|told| !told.is_empty());
    lines.extend(told);
    let refused = contradictions(&report.queries).count();
    if refused > 0 {
        lines.push(String::new());
        lines.push(format!("QueryRefused: {refused} of its queries cannot run, so every job that needs one fails before anything is sent. Fix them, then check again."));
    }
    let not_asked: Vec<&str> = not_asked(&report.queries).map(|finding| finding.about.as_str()).collect();
    if !not_asked.is_empty() {
        lines.push(String::new());
        lines.push(format!(
            "QueryNotAsked: the database of {} of {} could not be asked; jobs that need it return to the queue, with nothing sent. Follow the advice above, then check again: waybill partner check {} --as YOU",
            not_asked.join(" and of "),
            destination.name,
            report.names.destination_among_all(destination.id)
        ));
    }
    lines.push(String::new());
    if let Some(problem) = &report.problem {
        lines.push(format!("NotPossible: {problem}"));
    } else {
        lines.push(match contradictions(&report.findings).count() {
            0 if refused > 0 || !not_asked.is_empty() => "The server does not contradict the contract.".to_owned(),
            0 => format!(
                "Agrees: the server does not contradict the contract. If the destination is disabled, run: waybill partner resume {own} --reason WHY --as YOU"
            ),
            count => format!(
                "Contradicts: the contract promises more than the server does, on {}. Have the partner fix this, or \
                 correct partner.toml. Then check again. To hold its jobs until then: waybill partner disable {own} \
                 --reason WHY --as YOU",
                counted(count as u64, "point")
            ),
        });
        if contradictions(&report.findings).next().is_none() && refused == 0 {
            let waits = state.and_then(waits).zip(report.next.as_ref());
            lines.extend(waits.map(|(waits, next)| format!("{waits}: {next}")));
        }
    }
    if let Some(state) = state.filter(|state| manifest.compare_revision(state.revision).is_some_and(Ordering::is_ne)) {
        lines.push(format!(
            "This check used revision {} of the bundle, which is in this directory; the database has revision {}.",
            manifest.revision, state.revision
        ));
    }
    if !report.recorded {
        lines.push(
            "Not recorded, because no host has served this destination yet; check again once one does.".to_owned(),
        );
    }
    lines.join("\n")
}
