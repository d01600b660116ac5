//! The settings of a destination that is an Azure container, and what the rest of the host may know about it.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use waybill_rules::job::names::check_name;

use super::api::AzureApi;
use super::container::Container;
use super::credential::Credential;
use crate::account::endpoint::SecretRef;
use crate::account::store_address::StoreAddress;
use crate::account::written::{SettingError, WrittenProxy, WrittenSecret};
use crate::error::ConnectError;
use crate::objects::client::StoreRoute;
use crate::objects::parts::PartSize;
use crate::objects::session::ObjectsTransport;
use crate::transport::asked_wait::AskedWait;
use crate::transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose, Connector};
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Transport;
use crate::transport::settings::{Settings, required_text};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenContainer {
    container: String,
    account: Option<String>,
    store: Option<String>,
    #[serde(default)]
    prefix: String,
    account_key_file: Option<PathBuf>,
    account_key_env: Option<String>,
    sas_token_file: Option<PathBuf>,
    sas_token_env: Option<String>,
    content_type: Option<String>,
    part_mib: Option<u32>,
    ca_file: Option<PathBuf>,
    proxy: Option<String>,
    proxy_password_file: Option<PathBuf>,
    proxy_password_env: Option<String>,
}

impl Settings for WrittenContainer {
    const CHOSEN_BY: &'static str = "container";
    const IN_WORDS: &'static str = "a container of Azure Blob Storage";

    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let refuse = |key: &str, what: &str| Err(SettingError::new(key, format!("`{key}` {what}")));
        let account = required_text("account", self.account.as_deref())?;
        if !is_name(&account, 3..=24) || account.contains('-') {
            return refuse("account", "must be just the storage account's name: 3 to 24 lowercase letters and digits");
        }
        if !is_name(&self.container, 3..=63) {
            return refuse("container", "must be just the container's name: 3 to 63 lowercase letters, digits and `-`");
        }
        let prefix = self.prefix.strip_suffix('/').unwrap_or(&self.prefix);
        if !prefix.is_empty() && check_name(prefix).is_err() {
            return refuse("prefix", "must be a folder within the container, without a `/` before it");
        }
        if self.content_type.as_ref().is_some_and(|value| !value.is_ascii() || value.contains(char::is_control)) {
            return refuse("content_type", "must be one line of ASCII");
        }
        let (address, service) = service(self.store.as_deref(), &account)?;
        if self.ca_file.is_some() && !address.secure {
            return refuse("ca_file", "is only for a store with an `https://` address; remove it");
        }
        let password = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let route = StoreRoute {
            address,
            url: format!("{service}/{}", self.container),
            ca_file: self.ca_file.as_ref().map(|path| bundle.join(path)),
            proxy: WrittenProxy { address: self.proxy.as_deref(), password }.read(bundle)?,
        };
        Ok(Arc::new(Container {
            account,
            service,
            route,
            prefix: prefix.to_owned(),
            credential: self.credential(bundle)?,
            part_size: PartSize::read(self.part_mib)?,
            name: self.container,
            content_type: self.content_type,
        }))
    }
}

impl WrittenContainer {
    fn credential(&self, bundle: &Path) -> Result<Credential, SettingError> {
        let in_file = |path: &PathBuf| SecretRef::StoreKeyFile(bundle.join(path));
        let given = [
            self.sas_token_file.as_ref().map(in_file).map(Credential::SasToken),
            self.sas_token_env.clone().map(SecretRef::StoreKeyEnv).map(Credential::SasToken),
            self.account_key_file.as_ref().map(in_file).map(Credential::AccountKey),
            self.account_key_env.clone().map(SecretRef::StoreKeyEnv).map(Credential::AccountKey),
        ];
        let mut given = given.into_iter().flatten();
        given.next().filter(|_| given.next().is_none()).ok_or_else(|| {
            let what = "set exactly one of sas_token_file, sas_token_env, account_key_file and account_key_env";
            SettingError::new("container", what)
        })
    }
}

fn is_name(text: &str, length: RangeInclusive<usize>) -> bool {
    length.contains(&text.len()) && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// The address and the URL of an account's blob service. An emulator has the account's name as its path.
fn service(store: Option<&str>, account: &str) -> Result<(StoreAddress, String), SettingError> {
    let public = format!("https://{account}.blob.core.windows.net");
    let store = store.unwrap_or(&public).trim_end_matches('/');
    let origin = store.strip_suffix(&format!("/{account}")).filter(|origin| !origin.ends_with('/'));
    let address = StoreAddress::parse(origin.unwrap_or(store)).map_err(|what| {
        SettingError::new("store", format!("`store` {what}; only the account's name may follow, as a path"))
    })?;
    let url = origin.map_or_else(|| address.to_string(), |_| format!("{address}/{account}"));
    Ok((address, url))
}

#[async_trait]
impl Connector for Container {
    fn asked_wait(&self) -> Option<AskedWait> {
        Some(AskedWait(self.route.url.clone()))
    }

    fn facts(&self) -> AccountFacts {
        let Self { account, name, route, prefix, .. } = self;
        AccountFacts {
            in_words: format!("{}/{prefix}", route.url),
            address: Some(route.url.clone()),
            folder: format!("{prefix}/"),
            server: route.url.clone(),
            certificate_files: route.ca_file.iter().cloned().collect(),
            private_words: vec![
                (route.address.host.clone(), "{host}"),
                (account.clone(), "{account}"),
                (name.clone(), "{container}"),
            ],
            digested: serde_json::json!({ "container": route.url, "account": account, "prefix": prefix }),
            checked_identity: Some(self.credential.secret().to_string()),
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        let api = AzureApi::new(self, limits)?;
        ObjectsTransport::new(api.client.clone(), Box::new(api), &self.prefix, self.part_size).open(limits).await
    }

    fn token_ends_at(&self) -> Option<time::OffsetDateTime> {
        self.credential.expires_at()
    }

    async fn keys(&self) -> Vec<AccountKey> {
        vec![AccountKey {
            kept_in: Some(self.credential.secret().place()),
            expires_at: self.credential.expires_at(),
            problem: self.credential.read().err().map(|error| error.to_string()),
            ..AccountKey::new(AccountKeyPurpose::Login)
        }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_service_address_are_normalized() {
        for (store, url) in [
            (None, Some("https://acme.blob.core.windows.net")),
            (Some("https://Acme.blob.example:443/"), Some("https://acme.blob.example")),
            (Some("http://127.0.0.1:10000/acme/"), Some("http://127.0.0.1:10000/acme")),
            (Some("https://acme"), Some("https://acme")),
            (Some("https://acme.blob.example/inbox"), None),
            (Some("http://acme.blob.example"), None),
        ] {
            assert_eq!(service(store, "acme").ok().map(|(_, url)| url).as_deref(), url);
        }
    }
}
