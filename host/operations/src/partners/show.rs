//! Shows one bundle in full.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use waybill_plugin::Destination;
use waybill_store::Pool;

use super::described::{Described, describe};
use crate::actions::message::Message;
use crate::bundles::{Bundles, DestinationStatus};
use crate::error::OperationError;
use crate::server_check::findings_text;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PartnerDetails {
    /// Its manifest, its contract in words, its components and its problems.
    pub bundle: Value,
    /// Hosts do not serve this version, or not all of its destinations.
    pub refused: bool,
    pub destinations: Vec<DestinationDetails>,
    /// All of it in words.
    pub text: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationDetails {
    pub stands: DestinationStatus,
    /// Where its credential is kept, never the credential itself.
    pub secret: Option<String>,
    pub host_keys: Option<Vec<String>>,
    pub queries: Option<Vec<String>>,
    /// The digests of what an attempt works with, by name.
    #[schemars(extend("type" = ["object", "null"]))]
    pub digests: Value,
}

pub async fn show(pool: &Pool, bundles: &Bundles, asked: &str) -> Result<PartnerDetails, OperationError> {
    let found = bundles.all.iter().find(|bundle| {
        bundle.bundle == asked || bundle.manifest.as_ref().is_some_and(|manifest| manifest.partner == asked)
    });
    let Some(bundle) = found else {
        let text = format!(
            "there is no bundle {asked:?} in {}; `waybill partner list` shows the bundles there",
            bundles.directory.display()
        );
        return Err(OperationError::not_found("NotFound", Message::new(text)).with("partner", asked));
    };
    let (destinations, described) = (bundles.statuses_with_reasons(pool, bundle).await?, describe(bundle));
    let refused = !described.problems.is_empty() || destinations.iter().any(|(stands, _)| stands.is_refused());
    let text = in_words(&described, refused, &destinations);
    let details = |(stands, destination): (DestinationStatus, Option<&Destination>)| DestinationDetails {
        stands,
        secret: destination.and_then(login_secret),
        host_keys: destination.and_then(pins).map(|(_, pins)| pins),
        queries: destination.map(|destination| destination.queries.clone()),
        digests: json!(destination.map(|destination| &destination.digests)),
    };
    Ok(PartnerDetails {
        bundle: serde_json::to_value(described)?,
        refused,
        destinations: destinations.into_iter().map(details).collect(),
        text,
    })
}

fn in_words(
    described: &Described,
    is_refused: bool,
    destinations: &[(DestinationStatus, Option<&Destination>)],
) -> String {
    let mut text = described.in_words();
    if is_refused {
        let part = if destinations.iter().all(|(stands, _)| stands.is_refused()) { "" } else { "all destinations in " };
        text = format!("REFUSED: hosts do not serve {part}this version of the bundle.\n{text}");
    } else if destinations.iter().any(|(stands, _)| stands.differs_from_active_version()) {
        text = format!("This version of the bundle is not active.\n{text}");
    }
    for (stands, destination) in destinations {
        text += &format!("\n\ndestination {}  {}\n", stands.destination, stands.name);
        let why = stands.why.as_ref().map_or_else(String::new, |why| format!(": {why}"));
        let mut lines = vec![("tenant", stands.tenant.to_string()), ("server", stands.server.clone())];
        lines.extend(destination.and_then(login_secret).map(|secret| ("login", secret)));
        lines.extend(destination.and_then(pins).map(|(label, pins)| (label, pins.join(", "))));
        lines.extend(destination.map(|destination| ("queries", destination.queries.join(", "))));
        lines.extend([
            ("status", format!("{}{why}", crate::destinations::status_word(&stands.how))),
            ("checked", stands.checked.clone()),
        ]);
        lines.extend(
            stands
                .in_database
                .filter(|revision| *revision > 0)
                .map(|revision| ("in database", format!("revision {revision}"))),
        );
        lines.extend(stands.next.iter().map(|next| ("after a fix", next.clone())));
        for (label, value) in lines.into_iter().filter(|(_, value)| !value.is_empty()) {
            text += &format!("  {label:11}  {value}\n");
        }
        if let Some(check) = &stands.check {
            text += &check
                .problem
                .as_ref()
                .map_or_else(|| findings_text(&check.findings), |problem| format!("  {:11}  {problem}", "problem"));
        }
    }
    text
}

fn login_secret(destination: &Destination) -> Option<String> {
    destination.account().facts().login.as_ref().map(|login| login.secret.to_string())
}

fn pins(destination: &Destination) -> Option<(&'static str, Vec<String>)> {
    destination.account().facts().pins.clone()
}
