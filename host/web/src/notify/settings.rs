//! `[[notify]]` of the configuration. The comments on the fields are the configuration's reference.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Notify {
    /// The channel's name, under which its messages are kept. Use the same name on every host.
    pub name: String,
    /// `mail`, `slack` or `teams`.
    pub kind: ChannelKind,
    /// The mail server: `smtp://user@host:587` for STARTTLS, or `smtps://user@host` for TLS from the start. Leave out the user
    /// if the server needs no login.
    pub smtp_url: Option<String>,
    /// The sender of the mail, such as `Waybill <waybill@example.com>`.
    pub from: Option<String>,
    /// The recipients of the mail.
    #[serde(default)]
    pub to: Vec<String>,
    /// The file that holds the mail server's password, or the address of the chat's incoming webhook. Set either this key or
    /// `secret_env`.
    pub secret_file: Option<PathBuf>,
    /// The environment variable that holds that secret. Set either this key or `secret_file`.
    pub secret_env: Option<String>,
    /// The PEM file of an authority to trust for the mail server, besides those that the machine trusts.
    pub ca_file: Option<PathBuf>,
    /// Whether mail goes to an `smtp://` server without TLS, such as a relay on this machine. No login is possible then.
    #[serde(default)]
    pub unencrypted: bool,
    /// Limits the channel to `approvals`, which are the requests to approve a file, or to `problems`, which are all other
    /// messages. Without this key, it gets both.
    pub only: Option<Topic>,
    /// Whether the channel gets new messages. Set it to false and reload the hosts before you remove the channel.
    #[serde(default = "yes")]
    pub enabled: bool,
}

impl Notify {
    pub fn gets(&self, topic: Topic) -> bool {
        self.enabled && self.only.is_none_or(|only| only == topic)
    }

    /// What the channel subscribes to, as the SQL function `message_type` names it.
    pub fn message_types(&self) -> Vec<String> {
        let all = [
            (Topic::Problems, "incident.opened"),
            (Topic::Problems, "incident.closed"),
            (Topic::Approvals, "approval.requested"),
        ];
        all.into_iter().filter(|(topic, _)| self.gets(*topic)).map(|(_, name)| name.to_owned()).collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Topic {
    Approvals,
    Problems,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChannelKind {
    Mail,
    Slack,
    Teams,
}

const fn yes() -> bool {
    true
}
