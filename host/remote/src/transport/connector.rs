//! A transport's checked settings for one destination: what the host may know about them, and how a session is opened.

use std::any::Any;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use waybill_rules::api::ApiTerms;

use crate::account::access::Access;
use crate::account::endpoint::{Endpoint, SecretRef};
use crate::error::ConnectError;
use crate::transport::asked_wait::AskedWait;
use crate::transport::limits::SessionLimits;
use crate::transport::recipe::{SigningMode, SigningPlugin};
use crate::transport::requests::Transport;

/// It holds references to secrets, never the secrets themselves, so it can be logged and compared.
#[async_trait]
pub(crate) trait Connector: Comparable + std::fmt::Debug + Send + Sync {
    fn facts(&self) -> AccountFacts;

    /// Logs in, and resolves the destination's directory. Nothing is written there.
    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError>;

    /// Where its server's request to wait is noted, if its protocol has one.
    fn asked_wait(&self) -> Option<AskedWait> {
        None
    }

    fn token_ends_at(&self) -> Option<time::OffsetDateTime> {
        None
    }

    /// The keys and passwords of the login, as the console lists them.
    async fn keys(&self) -> Vec<AccountKey> {
        Vec::new()
    }

    /// The same account with the credential that is to replace the current one, if the settings name one.
    fn with_next_key(&self) -> Option<Arc<dyn Connector>> {
        None
    }

    /// The same account with the manifest's routes, if it is one at an API.
    fn with_routes(&self, _routes: &Arc<ApiTerms>) -> Option<Arc<dyn Connector>> {
        None
    }

    /// The same account with the plugin that signs its requests, if it is one at an API.
    fn with_signing(&self, _plugin: Arc<dyn SigningPlugin>, _mode: SigningMode) -> Option<Arc<dyn Connector>> {
        None
    }

    /// The path, if the account is a directory of this machine.
    fn local_directory(&self) -> Option<PathBuf> {
        None
    }

    /// The account as an [`Endpoint`], which only the first three transports have.
    fn as_endpoint(&self) -> Option<(Endpoint, Access)> {
        None
    }
}

/// What the rest of the host knows about an account.
#[derive(Debug, Clone, Default)]
pub struct AccountFacts {
    /// The account and its folder in one line, for people.
    pub in_words: String,
    /// The account and its server, without the folder. A directory of this machine has none.
    pub address: Option<String>,
    pub folder: String,
    /// Identifies the server, for deciding whether two final names collide. It is stored, so it must never change.
    pub server: String,
    /// Another spelling of `server`, which earlier releases stored.
    pub server_as_written: Option<String>,
    /// It is set if failed logins can lock the account, and if accounts of one server may see different files.
    pub login: Option<Login>,
    /// What the transport pins, such as `host keys`, and the pinned values.
    pub pins: Option<(&'static str, Vec<String>)>,
    /// The server announces extensions, so it is worth saying when it has none.
    pub has_extensions: bool,
    /// The files with certificates whose expiry is watched.
    pub certificate_files: Vec<PathBuf>,
    /// The words that a recorded session must not contain, each with the text that stands in for it.
    pub private_words: Vec<(String, &'static str)>,
    /// The account's contribution to the destination's digests, as a JSON object. It must never change for the same
    /// settings. Secrets and CA files are left out, so that rotating them changes no digest.
    pub digested: serde_json::Value,
    /// What else a server check depends on: the identity of the account, if `digested` lacks it.
    pub checked_identity: Option<String>,
    /// It is set for an API, and has a sentence for each route.
    pub routes: Option<Vec<String>>,
    /// The names of the keys that sign the requests to an API.
    pub request_keys: Vec<String>,
}

/// A login with a user's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub secret: SecretRef,
    /// Accounts that have the same text here present the same credentials, whatever their directories are.
    pub credentials: String,
}

/// One key or password of an account. It never contains the secret.
#[derive(Debug, Clone)]
pub struct AccountKey {
    pub purpose: AccountKeyPurpose,
    pub fingerprint: Option<String>,
    /// The file or variable that holds it.
    pub kept_in: Option<String>,
    pub expires_at: Option<time::OffsetDateTime>,
    /// Why it cannot be used.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountKeyPurpose {
    Host,
    KnownHosts,
    /// The server's pinned certificate.
    Certificate,
    Login,
    NextLogin,
    Password,
    /// A token for an API, or the secret for which one is issued.
    Token,
}

impl AccountKey {
    pub(crate) const fn new(purpose: AccountKeyPurpose) -> Self {
        Self { purpose, fingerprint: None, kept_in: None, expires_at: None, problem: None }
    }
}

/// Equality for trait objects. Every type that derives `PartialEq` has it.
pub(crate) trait Comparable: Any {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Any + PartialEq> Comparable for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}
