//! `waybill partner check`: a destination's server against its contract, and its queries before their databases.

use std::collections::BTreeSet;

use anyhow::Context as _;
use uuid::Uuid;
use waybill_operations::bundles::{Bundles, DestinationStatus};
use waybill_operations::server_check::{self, CheckReport, findings_text, not_asked, waits};
use waybill_operations::words::counted;
use waybill_plugin::{Destination, Examined, Manifest};
use waybill_remote::{Endpoint, contradictions};
use waybill_service::config::Config;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::By;
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Check {
    /// The destination's id, or its name if only one has it.
    destination: String,
    #[command(flatten)]
    by: By,
}

impl Check {
    pub async fn run(self, pool: &Pool, config: &Config, output: Output) -> anyhow::Result<Ended> {
        let bundles = Bundles::read(pool, &config.directories.partners, config.plugins.limits).await?;
        let asked = &self.destination;
        let (bundle, destination) = match named(pool, &bundles, asked).await? {
            Named::One(bundle, destination) => (bundle, destination),
            Named::Refused(bundle, stands) => return refuse(bundle, &stands, output),
            Named::None(ids) => {
                let unread = unread(&bundles.all);
                let document = serde_json::json!({ "destination": asked, "outcome": "NotFound", "of_that_name": &ids, "unread": &unread });
                output.answer(&document, || not_found(config, asked, &ids, unread))?;
                return Ok(Ended::NotFound);
            }
        };
        // Destinations are read only beside a manifest.
        let manifest = bundle.manifest.as_ref().context("the bundle has no manifest")?;
        let report = server_check::check(pool, destination, manifest, self.by.name).await?;
        output.answer(&report, || in_words(&report, destination, manifest))?;
        Ok(report.refusal.map_or(Ended::Done, Ended::from))
    }
}

/// What was asked for.
enum Named<'b> {
    One(&'b Examined, &'b Destination),
    /// Hosts refuse its bundle as it lies there.
    Refused(&'b Examined, Box<DestinationStatus>),
    /// None, or several of that name: these.
    None(BTreeSet<Uuid>),
}

async fn named<'b>(pool: &Pool, bundles: &'b Bundles, asked: &str) -> anyhow::Result<Named<'b>> {
    let (mut found, mut ids) = (None, BTreeSet::new());
    for bundle in &bundles.all {
        for (stands, destination) in bundles.statuses(pool, bundle).await? {
            if stands.destination.to_string() != asked && stands.name != asked {
                continue;
            }
            ids.insert(stands.destination);
            found = match (found, destination) {
                // Of two bundles that have the same destination one is refused.
                (Some(before @ Named::One(..)), _) => Some(before),
                (_, Some(destination)) if !stands.is_refused() => Some(Named::One(bundle, destination)),
                (Some(before), _) => Some(before),
                (None, _) => Some(Named::Refused(bundle, Box::new(stands))),
            };
        }
    }
    Ok(match found {
        Some(found) if ids.len() == 1 => found,
        Some(_) | None => Named::None(ids),
    })
}

fn not_found(config: &Config, asked: &str, ids: &BTreeSet<Uuid>, unread: Vec<String>) -> String {
    let partners = config.directories.partners.display();
    if !ids.is_empty() {
        let ids: Vec<String> = ids.iter().map(Uuid::to_string).collect();
        return format!(
            "NotFound: several destinations in {partners} are named {asked:?}; specify one by its id: {}",
            ids.join(", ")
        );
    }
    let told = format!(
        "NotFound: the bundles in {partners} have no destination {asked:?}; `waybill partner list` shows their ids"
    );
    let unread = unread.into_iter().map(|problem| format!("This bundle cannot be read and may have it: {problem}"));
    std::iter::once(told).chain(unread).collect::<Vec<_>>().join("\n")
}

/// A contract that no host takes in is not held against a server: what was found would pass for what is in force.
fn refuse(bundle: &Examined, stands: &DestinationStatus, output: Output) -> anyhow::Result<Ended> {
    let (id, why) = (stands.destination, stands.why.as_deref().unwrap_or_default());
    let document = serde_json::json!({
        "destination": id, "outcome": "Refused", "bundle": bundle.bundle, "why": why, "in_database": stands.in_database, "recorded": false,
    });
    output.answer(&document, || {
        format!(
            "Refused: hosts refuse the bundle {}, so {} cannot be checked: {why}\nThe server was not contacted, and nothing was recorded. Fix the bundle (`waybill plugin inspect` shows all its problems), then run: waybill partner check {id} --as YOU",
            bundle.bundle, stands.name
        )
    })?;
    Ok(Ended::Refused)
}

/// Bundles whose `destinations.toml` could not be read, as when a query names no tenant: what is asked for may be there.
fn unread(bundles: &[Examined]) -> Vec<String> {
    let unread = bundles.iter().filter(|bundle| bundle.destinations.is_empty());
    unread
        .flat_map(|bundle| bundle.problems.iter().map(move |problem| format!("{}: {problem}", bundle.bundle)))
        .collect()
}

fn in_words(report: &CheckReport, destination: &Destination, manifest: &Manifest) -> String {
    let state = report.state.as_ref();
    let mut lines = vec![format!("{} · {} · {}", manifest.partner, destination.name, destination.endpoint)];
    if let Some(server) = &report.server {
        lines.push(format!("  {:11}  {}", "server", server.banner));
        lines.push(format!("  {:11}  {}", "directory", server.directory));
        let extensions: Vec<&str> = server.extensions.keys().map(String::as_str).collect();
        match &destination.endpoint {
            Endpoint::Sftp(_) if extensions.is_empty() => lines.push(format!("  {:11}  no extensions", "offers")),
            Endpoint::Sftp(_) => lines.push(format!("  {:11}  {}", "offers", extensions.join(", "))),
            Endpoint::Directory(_) | Endpoint::Objects(_) => {}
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
            "QueryNotAsked: the database of {} of {} could not be reached; jobs that need it return to the queue, with nothing sent. Follow the advice above, then check again: waybill partner check {} --as YOU",
            not_asked.join(" and of "),
            destination.name,
            destination.id
        ));
    }
    lines.push(String::new());
    if let Some(problem) = &report.problem {
        lines.push(format!("NotPossible: {problem}"));
    } else {
        lines.push(match contradictions(&report.findings).count() {
            0 if refused > 0 || !not_asked.is_empty() => "The server does not contradict the contract.".to_owned(),
            0 => format!(
                "Agrees: the server does not contradict the contract. If the destination is disabled, run: waybill partner enable {} --tenant {} --reason WHY --as YOU",
                destination.id, destination.tenant
            ),
            count => format!(
                "Contradicts: the contract promises more than the server does, in {}. Have the partner fix this, or correct partner.toml and raise `revision`. Then check again. To hold its jobs until then: waybill partner disable {} --tenant {} --reason WHY --as YOU",
                counted(count as u64, "point"),
                destination.id, destination.tenant
            ),
        });
        if contradictions(&report.findings).next().is_none() && refused == 0 {
            let waits = state.and_then(waits).zip(report.next.as_ref());
            lines.extend(waits.map(|(waits, next)| format!("{waits}: {next}")));
        }
    }
    if let Some(state) = state.filter(|state| i64::from(state.revision) != i64::from(manifest.revision)) {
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
