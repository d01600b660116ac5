//! Holds the active OpenID Connect provider, which a reload of the configuration replaces.

use std::sync::{Arc, PoisonError, RwLock};

use crate::oidc::Provider;
use crate::settings::{Oidc, SettingError};

/// Clones share their state. A request keeps the provider with which it began.
#[derive(Clone)]
pub struct CurrentProvider(Arc<RwLock<Option<Arc<Provider>>>>);

impl CurrentProvider {
    /// Checks the settings, and reads the secret. Without settings there is no provider.
    pub fn new(settings: Option<&Oidc>, public_url: Option<&str>) -> Result<Self, SettingError> {
        let provider = settings.map(|settings| Provider::new(settings, public_url)).transpose()?;
        Ok(Self(Arc::new(RwLock::new(provider.map(Arc::new)))))
    }

    pub fn replace(&self, by: &Self) {
        let provider = by.get();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = provider;
    }

    pub(crate) fn get(&self) -> Option<Arc<Provider>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
