//! The first two looks of a host, which may be started while somebody copies a bundle.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use super::{BundleChange, Registrar, RegistrarError};

/// Bundles that are read at once. The first ones each load the components that the others then share.
const AT_ONCE: usize = 4;

impl Registrar {
    /// Takes in what stays the same for `gap`, and is compiled already. The bundles are read meanwhile.
    pub async fn scan_at_start(&self, gap: Duration) -> Result<Vec<BundleChange>, RegistrarError> {
        self.scan_once().await?;
        let settled_at = Instant::now() + gap;
        let mut state = self.state.lock().await;
        let directories: Vec<_> = state.before.iter().flat_map(|found| found.keys().cloned()).collect();
        let loads = stream::iter(directories).map(|directory| async move {
            // What fails is read again by the second look, which tells why.
            let bundle = self.plugins.load_compiled(&directory).await.ok()?;
            Some((directory, bundle))
        });
        state.read_ahead = loads.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await;
        drop(state);
        tokio::time::sleep_until(settled_at).await;
        let registered = self.scan_once().await?;
        self.state.lock().await.has_just_looked = true;
        Ok(registered)
    }
}
