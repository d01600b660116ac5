//! Applies a changed configuration to a running host, wholly or not at all.
//!
//! Everything that can fail comes first: reading, checking and preparing. The only write to the database follows, and
//! then the components are swapped, which cannot fail. None of them takes part in a delivery. `changes` says which keys
//! are applied.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::{Notify, watch};
use waybill_telemetry::log::LogFilter;
use waybill_web::CurrentProvider;

use crate::channels::{Channels, PreparedChannels};
use crate::config::Config;
use crate::{changes, check};

/// Reads the configuration as [`Config::load_with_faults`] does, and applies the options with which the host was started.
pub type ReadConfig = Box<dyn Fn() -> (Option<Config>, Vec<String>) + Send + Sync>;

/// What the host tells the doctor about its last reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastReload {
    pub is_refused: bool,
    pub needs_restart: Vec<String>,
}

pub(crate) struct Reloader {
    pub started: Config,
    /// Only a host with the role `upkeep` has them.
    pub channels: Option<Channels>,
    /// Only a host that listens has it.
    pub provider: Option<CurrentProvider>,
    pub last: watch::Sender<LastReload>,
}

struct Prepared {
    channels: Option<PreparedChannels>,
    provider: Option<CurrentProvider>,
    filter: LogFilter,
    needs_restart: Vec<String>,
}

impl Reloader {
    /// Reloads at each request. It never returns. Requests that come during a reload cause one more.
    pub async fn run(mut self, requests: Arc<Notify>, read: ReadConfig) {
        loop {
            requests.notified().await;
            match self.reload(&read).await {
                Ok(needs_restart) => {
                    for key in &needs_restart {
                        tracing::warn!("{key} has changed, and takes effect only when the host is restarted");
                    }
                    self.last.send_replace(LastReload { is_refused: false, needs_restart });
                    tracing::info!("configuration reloaded");
                }
                Err(faults) => {
                    self.last.send_modify(|last| last.is_refused = true);
                    tracing::error!(?faults, "configuration not reloaded; the earlier settings remain active");
                }
            }
        }
    }

    /// Returns the keys that need a restart, or else the errors.
    async fn reload(&mut self, read: &ReadConfig) -> Result<Vec<String>, Vec<String>> {
        let as_faults = |error: anyhow::Error| vec![format!("{error:#}")];
        // Files are read here, and a disk that hangs must not hold up the tasks that share this thread.
        let prepared = tokio::task::block_in_place(|| {
            let (config, mut faults) = read();
            faults.extend(config.iter().flat_map(|config| check::host_faults(config, true)));
            match config {
                Some(config) if faults.is_empty() => self.prepare(&config).map_err(as_faults),
                Some(_) | None => Err(faults),
            }
        });
        let Prepared { channels, provider, filter, needs_restart } = prepared?;
        if let Some((current, new)) = self.channels.as_mut().zip(channels) {
            current.replace(new).await.map_err(as_faults)?;
        }
        if let Some((current, new)) = self.provider.as_ref().zip(provider) {
            current.replace(&new);
        }
        filter.apply();
        Ok(needs_restart)
    }

    fn prepare(&self, config: &Config) -> anyhow::Result<Prepared> {
        let public_url = self.started.http.public_url.as_deref();
        let provider = self.provider.is_some().then(|| CurrentProvider::new(config.http.oidc.as_ref(), public_url));
        let provider = if public_url == config.http.public_url.as_deref() {
            provider.transpose()?
        } else {
            provider.transpose().context("the new [http] public_url takes effect only when the host is restarted")?
        };
        Ok(Prepared {
            channels: self.channels.as_ref().map(|channels| channels.prepare(config)).transpose()?,
            provider,
            filter: config.log_filter()?,
            needs_restart: changes::needing_restart(&self.started, config)?,
        })
    }
}
