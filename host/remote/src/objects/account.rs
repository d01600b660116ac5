//! The settings of a destination that is a bucket, and what the rest of the host may know about it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use waybill_rules::job::names::check_name;

use super::parts::PartSize;
use super::s3::S3Api;
use super::session::ObjectsTransport;
use crate::account::access::{Access, RoleSource};
use crate::account::endpoint::{Endpoint, ObjectsEndpoint};
use crate::account::written::{SettingError, WrittenBucket, WrittenProxy, WrittenSecret};
use crate::error::ConnectError;
use crate::transport::asked_wait::AskedWait;
use crate::transport::connector::{AccountFacts, Connector};
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Transport;
use crate::transport::settings::Settings;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenStore {
    bucket: String,
    region: Option<String>,
    store: Option<String>,
    #[serde(default)]
    prefix: String,
    access_key_file: Option<PathBuf>,
    access_key_env: Option<String>,
    secret_key_file: Option<PathBuf>,
    secret_key_env: Option<String>,
    role: Option<RoleSource>,
    session_token_file: Option<PathBuf>,
    session_token_env: Option<String>,
    checksum: Option<bool>,
    acl: Option<String>,
    encryption: Option<String>,
    kms_key: Option<String>,
    content_type: Option<String>,
    part_mib: Option<u32>,
    ca_file: Option<PathBuf>,
    proxy: Option<String>,
    proxy_password_file: Option<PathBuf>,
    proxy_password_env: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BucketAccount {
    pub endpoint: ObjectsEndpoint,
    pub access: Access,
    pub part_size: PartSize,
}

impl Settings for WrittenStore {
    const CHOSEN_BY: &'static str = "bucket";
    const IN_WORDS: &'static str = "an object store";

    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let plain = |text: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        };
        let refuse = |key: &str, what: &str| Err(SettingError::new(key, what));
        let keys = self.bucket_keys();
        if !plain(keys.bucket) || keys.bucket.len() > 63 {
            return refuse("bucket", "`bucket` must be just the bucket's name: letters, digits, `.`, `-` and `_`");
        }
        if keys.region.is_some_and(|region| !plain(region)) {
            return refuse("region", "`region` must be the name of a region, such as eu-central-1");
        }
        if !keys.prefix.is_empty() && check_name(keys.prefix).is_err() {
            return refuse("prefix", "`prefix` must be a folder within the bucket, without a `/` before it");
        }
        let endpoint = keys.endpoint(bundle)?;
        let password = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let proxy = WrittenProxy { address: self.proxy.as_deref(), password }.read(bundle)?;
        let access = Access { proxy, bucket: keys.options(bundle)?, ..Access::default() };
        Ok(Arc::new(BucketAccount { endpoint, access, part_size: PartSize::read(self.part_mib)? }))
    }
}

impl WrittenStore {
    fn bucket_keys(&self) -> WrittenBucket<'_> {
        WrittenBucket {
            bucket: &self.bucket,
            region: self.region.as_deref(),
            prefix: self.prefix.strip_suffix('/').unwrap_or(&self.prefix),
            store: self.store.as_deref(),
            access_key: WrittenSecret::new(self.access_key_file.as_deref(), self.access_key_env.as_deref()),
            secret_key: WrittenSecret::new(self.secret_key_file.as_deref(), self.secret_key_env.as_deref()),
            session_token: WrittenSecret::new(self.session_token_file.as_deref(), self.session_token_env.as_deref()),
            role: self.role,
            ca_file: self.ca_file.as_deref(),
            checksum: self.checksum,
            acl: self.acl.as_deref(),
            encryption: self.encryption.as_deref(),
            kms_key: self.kms_key.as_deref(),
            content_type: self.content_type.as_deref(),
        }
    }
}

#[async_trait]
impl Connector for BucketAccount {
    fn asked_wait(&self) -> Option<AskedWait> {
        Some(AskedWait(self.endpoint.server()))
    }

    fn facts(&self) -> AccountFacts {
        let ObjectsEndpoint { address, region, bucket, prefix, access_key, ca_file, .. } = &self.endpoint;
        AccountFacts {
            in_words: Endpoint::Objects(self.endpoint.clone()).to_string(),
            address: Some(self.endpoint.server()),
            folder: format!("{prefix}/"),
            server: self.endpoint.server(),
            certificate_files: ca_file.iter().cloned().collect(),
            private_words: vec![(address.host.clone(), "{host}"), (bucket.clone(), "{bucket}")],
            digested: serde_json::json!({
                "store": address.to_string(), "region": region, "bucket": bucket, "prefix": prefix,
            }),
            checked_identity: Some(access_key.to_string()),
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        let api = S3Api::new(&self.endpoint, &self.access, limits)?;
        ObjectsTransport::new(api.client.clone(), Box::new(api), &self.endpoint.prefix, self.part_size)
            .open(limits)
            .await
    }

    fn as_endpoint(&self) -> Option<(Endpoint, Access)> {
        Some((Endpoint::Objects(self.endpoint.clone()), self.access.clone()))
    }
}
