//! What version 0.2.0 exported as `waybill::app`.
#![expect(deprecated, reason = "the released configuration is deprecated for outside callers")]

use tokio_util::sync::CancellationToken;
use waybill_rules::job::status::Role;
use waybill_service::app;
pub use waybill_service::app::Embedded;

use super::config::Config;
use super::store::Pool;

/// A [`waybill_service::app::Host`] that starts from the released [`Config`].
pub struct Host(app::Host);

impl Host {
    pub async fn start(config: &Config, shutdown: CancellationToken) -> anyhow::Result<Self> {
        Box::pin(app::Host::start(&config.current(), shutdown)).await.map(Self)
    }

    pub fn summary(&self) -> String {
        self.0.summary()
    }

    pub async fn serve_all(&self) -> anyhow::Result<()> {
        self.0.serve_all().await
    }

    pub async fn sign_in_link(&self) -> anyhow::Result<Option<String>> {
        self.0.sign_in_link().await
    }

    pub async fn run(self) -> bool {
        self.0.run().await
    }
}

pub async fn connect(config: &Config, embedded: bool, role: Role) -> anyhow::Result<Pool> {
    Box::pin(app::connect(&config.current(), embedded, role)).await
}

pub async fn start_embedded(config: &Config) -> anyhow::Result<Embedded> {
    Box::pin(app::start_embedded(&config.current())).await
}
