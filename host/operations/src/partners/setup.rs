//! What a destination's bundle says about its server, queries and keys. It includes no credential.

use std::collections::BTreeMap;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_bundle::{MANIFEST_FILE, Manifest, Protection};
use waybill_plugin::Destination;
use waybill_remote::{AccountKey, AccountKeyPurpose};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::{self as store, Pool, Timestamp};

use crate::actions::message::Message;
use crate::error::OperationError;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DestinationSetup {
    /// The account and its server, or the store and its bucket. Null for a directory.
    pub server: Option<String>,
    pub folder: String,
    /// For an API, a sentence for each route. `folder` is then the path below which the routes lie.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<Vec<String>>,
    /// The setting that makes each file's name, if the bundle has one. For a set, the names of its members.
    pub file_name: Option<String>,
    pub keys: Vec<KeyFacts>,
    /// The text of each query, by its name. Null without the role operator.
    pub queries: Option<BTreeMap<String, String>>,
    /// The file with the server, the keys, the queries and the schedules. Without the role operator, it lacks its folder.
    pub destinations_file: String,
    /// The file with the contract, the format and the files' names.
    pub partner_file: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeyFacts {
    pub purpose: KeyPurpose,
    pub fingerprint: Option<String>,
    pub expires_at: Option<Timestamp>,
    /// Where the key or password is kept. Null without the role operator.
    pub kept_in: Option<String>,
    /// Why the key cannot be used.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyPurpose {
    Host,
    KnownHosts,
    Certificate,
    Login,
    NextLogin,
    Password,
    Token,
    Encryption,
    Signing,
    /// The keys for encryption and signing, if one of them cannot be used.
    Openpgp,
    ZipPassword,
}

impl KeyPurpose {
    pub const fn label(self) -> &'static str {
        match self {
            Self::Host => "Their host key",
            Self::KnownHosts => "Their host keys",
            Self::Certificate => "Their certificate",
            Self::Login => "Our login key",
            Self::NextLogin => "Our next key",
            Self::Password => "Our password",
            Self::Token => "Our API secret",
            Self::Encryption => "Encrypted to",
            Self::Signing => "Signed with",
            Self::Openpgp => "OpenPGP keys",
            Self::ZipPassword => "ZIP password",
        }
    }
}

impl KeyFacts {
    const fn new(purpose: KeyPurpose, fingerprint: Option<String>) -> Self {
        Self { purpose, fingerprint, expires_at: None, kept_in: None, problem: None }
    }
}

/// `bundle` is the bundle's directory. Only an operator sees the queries, and the paths on this host.
pub async fn setup(
    pool: &Pool,
    manifest: &Manifest,
    destination: &Destination,
    bundle: &Path,
    for_operator: bool,
) -> Result<DestinationSetup, OperationError> {
    if !is_active(pool, manifest, destination).await? {
        return Err(OperationError::conflict(
            "NoBundle",
            Message::new("the bundle on this host is not the active version"),
        ));
    }
    let account = destination.account();
    let mut keys: Vec<_> = account.keys().await.into_iter().map(KeyFacts::from).collect();
    let own = destination.clone();
    keys.extend(tokio::task::spawn_blocking(move || zip_password(&own).into_iter().chain(openpgp_keys(&own))).await?);
    for key in keys.iter_mut().filter(|_| !for_operator) {
        key.kept_in = None;
        key.problem = key.problem.as_ref().map(|_| "it cannot be used; an operator can see why".to_owned());
    }
    let bundle = std::path::absolute(bundle).unwrap_or_else(|_| bundle.to_owned());
    let file = |name: &str| if for_operator { bundle.join(name).display().to_string() } else { name.to_owned() };
    Ok(DestinationSetup {
        server: account.facts().address.clone(),
        folder: account.facts().folder.clone(),
        routes: account.facts().routes.clone(),
        file_name: match &destination.version().member_names {
            names if names.is_empty() || destination.zips() => {
                destination.settings.iter().find(|(name, _)| name == "name").map(|(_, value)| value.clone())
            }
            names => Some(names.join(", ")),
        },
        keys,
        queries: for_operator.then(|| destination.version().query_texts.clone()),
        destinations_file: file(&destination.version().file),
        partner_file: file(MANIFEST_FILE),
    })
}

/// Hosts may keep their credentials in different places, so those are not compared.
async fn is_active(pool: &Pool, manifest: &Manifest, destination: &Destination) -> Result<bool, OperationError> {
    let state = store::destination_state(pool, destination.id).await?;
    let terms = store::registered_terms(pool, TenantId(destination.tenant), DestinationId(destination.id)).await?;
    let own = serde_json::to_value(destination.revision_digests(manifest))?;
    Ok(state.zip(terms).is_some_and(|(state, terms)| {
        store::differing_digests(&state.digests, &own).is_empty()
            && state.digests.get("settings") == own.get("settings")
            && Protection::from_stored(&terms.rules) == destination.protection(manifest)
    }))
}

impl From<AccountKey> for KeyFacts {
    fn from(AccountKey { purpose, fingerprint, kept_in, expires_at, problem }: AccountKey) -> Self {
        let purpose = match purpose {
            AccountKeyPurpose::Host => KeyPurpose::Host,
            AccountKeyPurpose::KnownHosts => KeyPurpose::KnownHosts,
            AccountKeyPurpose::Certificate => KeyPurpose::Certificate,
            AccountKeyPurpose::Login => KeyPurpose::Login,
            AccountKeyPurpose::NextLogin => KeyPurpose::NextLogin,
            AccountKeyPurpose::Password => KeyPurpose::Password,
            AccountKeyPurpose::Token => KeyPurpose::Token,
        };
        Self { kept_in, problem, expires_at: expires_at.map(Timestamp), ..Self::new(purpose, fingerprint) }
    }
}

/// This blocks while it reads the password.
fn zip_password(destination: &Destination) -> Option<KeyFacts> {
    Some(KeyFacts {
        kept_in: Some(destination.zip_password.as_ref()?.place()),
        problem: destination.archive().err().map(|error| error.why),
        ..KeyFacts::new(KeyPurpose::ZipPassword, None)
    })
}

/// This blocks while it reads the keys.
fn openpgp_keys(destination: &Destination) -> Vec<KeyFacts> {
    let facts = |purpose, fingerprint: &String, expires: Option<time::OffsetDateTime>| KeyFacts {
        expires_at: expires.map(Timestamp),
        ..KeyFacts::new(purpose, Some(fingerprint.clone()))
    };
    match destination.envelope() {
        Err(error) => vec![KeyFacts { problem: Some(error.why), ..KeyFacts::new(KeyPurpose::Openpgp, None) }],
        Ok(envelope) => {
            let readers =
                envelope.recipients.iter().map(|one| facts(KeyPurpose::Encryption, &one.fingerprint, one.expires));
            readers
                .chain(envelope.signer.iter().map(|one| facts(KeyPurpose::Signing, &one.fingerprint, one.expires)))
                .collect()
        }
    }
}
