//! `waybill notify`: the channels of mail and chat.

use serde_json::json;
use waybill_api::requests::notifications::{ListChannels, TestChannel};
use waybill_web::links::ConsoleAddress;
use waybill_web::notify::Channel;

use crate::cli::arguments::{By, Tenant, UsageError};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum NotifyCommand {
    /// List the notification channels configured on the hosts.
    #[command(after_help = "Example:\n  waybill notify list")]
    List,
    /// Send a test message.
    ///
    /// If this command's configuration has the channel, the message is sent from here, and no host has to run. Otherwise a
    /// running host sends it.
    #[command(after_help = "Example:\n  waybill notify test ops --config waybill.toml\n\n\
Exit code 0: the server accepted the message; 3: no such channel; 4: it was not sent; 5: no host has sent it yet.")]
    Test {
        /// The channel's name. Without it, each channel of this command's configuration is tried.
        name: Option<String>,
        #[command(flatten)]
        by: By,
    },
}

impl NotifyCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self::Test { name, by } = self else {
            let names = backend.ask(&Tenant::NONE, None, ListChannels {}).await?;
            let none = if backend.config.notify.is_empty() {
                "No channels are configured, so nobody is notified of failures. Add [[notify]] to a host's \
                 configuration, and reload the host."
            } else {
                "No host has loaded these channels yet, so nobody is notified of failures. Reload the host."
            };
            output.answer(&names, || if names.is_empty() { none.to_owned() } else { names.join("\n") })?;
            return Ok(Ended::Done);
        };
        let own: Vec<_> =
            backend.config.notify.iter().filter(|one| name.as_ref().is_none_or(|name| *name == one.name)).collect();
        if own.is_empty() {
            let advice = "the configuration has no [[notify]]; pass the host's configuration with --config, or \
                 name a channel of `waybill notify list`";
            let name = name.ok_or_else(|| UsageError(advice.to_owned()))?;
            let done = backend.ask(&Tenant::NONE, Some(&by), TestChannel { name }).await?;
            output.done(&done, "")?;
            return Ok(if done.outcome == "Sent" { Ended::Done } else { Ended::TryAgain });
        }
        let console = ConsoleAddress::default();
        console.offer(backend.config.http.public_url.as_deref());
        let (mut sentences, mut results) = (Vec::new(), Vec::new());
        for settings in own {
            let (name, error) = (&settings.name, Channel::new(settings, console.clone())?.test().await.err());
            sentences.push(match &error {
                None => format!("The server of {name} accepted the test message."),
                Some(why) => format!("The test of {name} failed: {why}."),
            });
            results.push((name, error));
        }
        let is_sent = results.iter().all(|(_, error)| error.is_none());
        let channels: Vec<_> = results.iter().map(|(name, error)| json!({ "name": name, "error": error })).collect();
        output.outcome(
            if is_sent { "Sent" } else { "NotSent" },
            &sentences.join("\n"),
            json!({ "channels": channels }),
        )?;
        Ok(if is_sent { Ended::Done } else { Ended::Refused })
    }
}
