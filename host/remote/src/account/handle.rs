//! An account at a partner, over any transport.

use std::any::Any;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::Spanned;
use toml::de::DeTable;
use waybill_rules::api::ApiTerms;

use crate::account::access::{Access, PasswordMethods};
use crate::account::endpoint::{DirectoryEndpoint, Endpoint};
use crate::objects::account::BucketAccount;
use crate::objects::parts::PartSize;
use crate::sftp::account::SftpAccount;
use crate::transport::asked_wait::LONGEST_WAIT_IN_ATTEMPT;
use crate::transport::connector::{AccountFacts, AccountKey, Connector};
use crate::transport::recipe::{SigningMode, SigningPlugin};
use crate::transport::settings::SettingsError;

/// Everything that is needed to open a session for one destination. Clones are cheap.
#[derive(Clone)]
pub struct Account {
    pub(crate) connector: Arc<dyn Connector>,
    facts: Arc<AccountFacts>,
}

impl Account {
    /// Reads the keys of a `[[destination]]` that belong to [`crate::transport_keys`]. Relative paths start at
    /// `bundle`.
    pub fn read(keys: Spanned<DeTable<'_>>, bundle: &Path) -> Result<Self, SettingsError> {
        crate::transports::read(keys, bundle).map(Self::new)
    }

    /// An account that needs nothing but the endpoint's address and main secret.
    pub fn plain(endpoint: &Endpoint) -> Self {
        Self::at(endpoint, Access::default())
    }

    /// An account at an endpoint that is reached with these options.
    pub fn at(endpoint: &Endpoint, access: Access) -> Self {
        Self::new(match endpoint.clone() {
            Endpoint::Sftp(endpoint) => Arc::new(SftpAccount {
                endpoint,
                access,
                password_methods: PasswordMethods::default(),
                file_mode: None,
            }),
            Endpoint::Directory(endpoint) => Arc::new(endpoint),
            Endpoint::Objects(endpoint) => Arc::new(BucketAccount { endpoint, access, part_size: PartSize::default() }),
        })
    }

    fn new(connector: Arc<dyn Connector>) -> Self {
        Self { facts: Arc::new(connector.facts()), connector }
    }

    pub fn facts(&self) -> &AccountFacts {
        &self.facts
    }

    /// The path, if the account is a directory of this machine.
    pub fn local_directory(&self) -> Option<PathBuf> {
        self.connector.local_directory()
    }

    /// For how much longer its server has asked this process to send nothing.
    pub fn asked_wait(&self) -> Option<std::time::Duration> {
        self.connector.asked_wait()?.left()
    }

    /// Waits for as long as the server has asked, and returns true. Returns false if it has not asked, or if the wait
    /// is too long for an attempt.
    pub async fn honor_retry_after(&self) -> bool {
        match self.connector.asked_wait() {
            Some(wait) if wait.left().is_some() => wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.is_ok(),
            _ => false,
        }
    }

    /// When the account's credential expires, if that is a token with an expiry time.
    pub fn token_ends_at(&self) -> Option<time::OffsetDateTime> {
        self.connector.token_ends_at()
    }

    /// The keys and passwords of its login.
    pub async fn keys(&self) -> Vec<AccountKey> {
        self.connector.keys().await
    }

    /// The same account with the credential that is to replace the current one, if it has one.
    pub fn with_next_key(&self) -> Option<Self> {
        self.connector.with_next_key().map(Self::new)
    }

    /// The same account with the manifest's routes, or `None` if it is no account at an API.
    pub fn with_routes(&self, routes: &ApiTerms) -> Option<Self> {
        self.connector.with_routes(&Arc::new(routes.clone())).map(Self::new)
    }

    /// The same account with the plugin that signs its requests. Only an account at an API changes.
    #[must_use]
    pub fn with_signing(self, plugin: Arc<dyn SigningPlugin>, mode: SigningMode) -> Self {
        self.connector.with_signing(plugin, mode).map_or(self, Self::new)
    }

    /// The reverse of [`Self::at`]. A transport that has no [`Endpoint`] gives one that shows its address and cannot be
    /// opened.
    pub fn to_endpoint(&self) -> (Endpoint, Access) {
        let stand_in = || Endpoint::Directory(DirectoryEndpoint { path: self.to_string().into(), marker: None });
        self.connector.as_endpoint().unwrap_or_else(|| (stand_in(), Access::default()))
    }
}

impl PartialEq for Account {
    fn eq(&self, other: &Self) -> bool {
        let other: &dyn Any = &*other.connector;
        (*self.connector).equals(other)
    }
}

impl Eq for Account {}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.connector, f)
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.facts.in_words)
    }
}
