//! `waybill login`, `logout` and `profiles`.

use std::io::IsTerminal;

use serde_json::json;
use waybill_api::Operation;
use waybill_api::requests::access;
use waybill_operations::{Message, OperationError};
use waybill_web::client::Client;

use super::profiles::{self, DEFAULT, Profile};
use crate::cli::arguments::UsageError;
use crate::cli::output::{Ended, Output, table};

/// Sign in to a host, so that commands work over its API.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  waybill login https://waybill.example.com\n  \
    waybill login https://staging.example.com --profile staging < token.txt\n\n\
    The token is asked for, or read from standard input. Scripts can set WAYBILL_SERVER and WAYBILL_TOKEN instead.")]
pub(super) struct Login {
    /// The host's address, or the link that `serve --embedded` prints.
    url: String,
    /// The default tenant for this profile.
    #[arg(long)]
    tenant: Option<String>,
}

impl Login {
    pub async fn run(self, profile: Option<&str>, output: Output) -> anyhow::Result<Ended> {
        let stranger = Client::new(&self.url, "").map_err(|error| UsageError(error.0))?;
        let (server, name) = (stranger.origin(), profile.unwrap_or(DEFAULT));
        let token = match stranger.redeem_link().await? {
            Some(token) => token,
            None if std::io::stdin().is_terminal() => {
                output.notice(&format!(
                    "Get a token at {server}/login?for=terminal or from an admin, and paste it here:"
                ));
                console::Term::stderr().read_secure_line()?
            }
            None => std::io::stdin().lines().next().transpose()?.unwrap_or_default(),
        };
        let token = waybill_rules::text::from_utf8_or_marked(token.as_bytes()).trim().to_owned();
        let me = Client::new(&server, &token)?
            .call(&access::WhoAmI::ROUTE, serde_json::Map::new(), None, None, None)
            .await?;
        let me: access::Identity = serde_json::from_value(me)?;
        let sentence = format!(
            "as {} at {server} ({}); saved as the profile {name}.",
            me.name,
            super::token::in_words(&me.grants)
        );
        let mut all = profiles::read()?;
        all.insert(name.to_owned(), Profile { server, token, tenant: self.tenant });
        profiles::write(&all)?;
        output.outcome("SignedIn", &sentence, json!(me))?;
        Ok(Ended::Done)
    }
}

pub(super) fn logout(profile: Option<&str>, output: Output) -> anyhow::Result<Ended> {
    let (name, mut all) = (profile.unwrap_or(DEFAULT), profiles::read()?);
    all.remove(name).ok_or_else(|| {
        OperationError::not_found(
            "NotFound",
            Message::new(format!("there is no profile {name}; see `waybill profiles`")),
        )
    })?;
    profiles::write(&all)?;
    output.outcome(
        "SignedOut",
        "the profile was removed. Its token stays valid until it expires or is revoked.",
        json!({ "profile": name }),
    )?;
    Ok(Ended::Done)
}

pub(super) fn list(output: Output) -> anyhow::Result<Ended> {
    let all = profiles::read()?;
    let document: Vec<_> =
        all.iter().map(|(name, one)| json!({ "profile": name, "server": one.server, "tenant": one.tenant })).collect();
    let rows = all.into_iter().map(|(name, one)| [name, one.server, one.tenant.unwrap_or_default()]);
    output.answer(&document, || table(["profile", "server", "tenant"], rows).to_string())?;
    Ok(Ended::Done)
}
