//! The first two looks of a host, which may be started while somebody copies a bundle.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use super::{Registered, Registrar, RegistrarError};

/// Bundles that are read at once. The first ones each load the components that the others then share.
const AT_ONCE: usize = 4;

/// Takes in what stays the same for `gap`, and is compiled already. The bundles are read meanwhile.
pub async fn look_twice(registrar: &Registrar, gap: Duration) -> Result<Vec<Registered>, RegistrarError> {
    registrar.look_once().await?;
    let settled_at = Instant::now() + gap;
    let mut state = registrar.state.lock().await;
    let directories: Vec<_> = state.before.iter().flat_map(|found| found.keys().cloned()).collect();
    let loads = stream::iter(directories).map(|directory| async move {
        // What fails is read again by the second look, which tells why.
        let bundle = registrar.plugins.load_compiled(&directory).await.ok()?;
        Some((directory, bundle))
    });
    state.read_ahead = loads.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await;
    drop(state);
    tokio::time::sleep_until(settled_at).await;
    let registered = registrar.look_once().await?;
    registrar.state.lock().await.has_just_looked = true;
    Ok(registered)
}
