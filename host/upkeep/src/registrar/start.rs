//! The first two scans of a host, which may start while someone is copying a bundle.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use super::{BundleChange, Registrar, RegistrarError};

/// How many bundles are loaded at once. Each of the first ones loads its own copy of the components that the rest then
/// share.
const AT_ONCE: usize = 4;

impl Registrar {
    /// Scans twice, `gap` apart, and serves the bundles that are unchanged and already compiled. It loads them in
    /// between.
    pub async fn scan_at_start(&self, gap: Duration) -> Result<Vec<BundleChange>, RegistrarError> {
        self.scan_once().await?;
        let second_scan_at = Instant::now() + gap;
        let mut state = self.state.lock().await;
        let directories: Vec<_> = state.last_scan.iter().flat_map(|found| found.keys().cloned()).collect();
        let plugins = &self.loader(&state);
        let loads = stream::iter(directories).map(|directory| async move {
            // The second scan loads a failed bundle again, and reports the error.
            let bundle = plugins.load_compiled(&directory).await.ok()?;
            Some((directory, bundle))
        });
        state.read_ahead = loads.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await;
        drop(state);
        tokio::time::sleep_until(second_scan_at).await;
        let registered = self.scan_once().await?;
        self.state.lock().await.has_just_scanned = true;
        Ok(registered)
    }
}
