//! Calls `heartbeat_url`, the address of a service that raises the alarm when the calls stop.

use url::Url;

use crate::client::http_client;
use crate::settings::SettingError;
use crate::webhooks::{accepted, post};

const ANSWER_WITHIN_SECONDS: u64 = 10;

pub struct HeartbeatUrl {
    client: reqwest::Client,
    url: Url,
}

impl HeartbeatUrl {
    pub fn new(text: &str) -> Result<Self, SettingError> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url =
            url.ok_or_else(|| SettingError("[watcher] heartbeat_url must begin with https:// or http://".to_owned()))?;
        Ok(Self { client: http_client(&url, ANSWER_WITHIN_SECONDS)?, url })
    }

    pub async fn call(&self) -> Result<(), String> {
        accepted(post(self.client.get(self.url.clone())).await)
    }
}
