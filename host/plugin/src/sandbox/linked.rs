//! A cache by which bundles with the same component share its linked code, while any of them is in use.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use waybill_rules::job::facts::Sha256;

pub(crate) struct Linked<World>(Mutex<HashMap<[u8; 32], Weak<World>>>);

impl<World> Linked<World> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    pub fn get_or_link<E>(
        &self,
        digest: Sha256,
        link: impl FnOnce() -> Result<Arc<World>, E>,
    ) -> Result<Arc<World>, E> {
        if let Some(world) = self.all().get(&digest.0).and_then(Weak::upgrade) {
            return Ok(world);
        }
        // The lock is not held here, because compiling may take minutes.
        let world = link()?;
        let mut all = self.all();
        all.retain(|_, world| world.strong_count() > 0);
        all.insert(digest.0, Arc::downgrade(&world));
        Ok(world)
    }

    fn all(&self) -> MutexGuard<'_, HashMap<[u8; 32], Weak<World>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
