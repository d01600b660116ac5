//! `[uploads]` in the host's configuration.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_remote::{Access, Account, Endpoint, RoleSource, SettingError, WrittenBucket, WrittenProxy, WrittenSecret};

/// The store for files that come with their jobs, and for kept files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct UploadSettings {
    /// How long an uploaded file is kept after its delivery, so that its job can still be corrected and replaced.
    pub keep: String,
    /// The S3 bucket that stores uploaded files and kept files, which must be the same on all hosts. Without it, they are stored in the
    /// database.
    pub bucket: Option<String>,
    /// The region of the bucket.
    pub region: String,
    /// The URL of the bucket's object store, if that is not Amazon S3.
    pub store: Option<String>,
    /// The folder in the bucket under which the files are stored.
    pub prefix: String,
    /// The file that holds the bucket's access key.
    pub access_key_file: Option<PathBuf>,
    /// The file that holds the bucket's secret key.
    pub secret_key_file: Option<PathBuf>,
    /// The environment variable that holds the bucket's access key, in place of the file.
    pub access_key_env: Option<String>,
    /// The environment variable that holds the bucket's secret key, in place of the file.
    pub secret_key_env: Option<String>,
    /// The file that holds the session token of temporary keys.
    pub session_token_file: Option<PathBuf>,
    /// The environment variable that holds the session token, in place of the file.
    pub session_token_env: Option<String>,
    /// The role that is used in place of keys: `instance`, `container` or `web_identity`.
    pub role: Option<RoleSource>,
    /// The file of the authorities that may have signed the store's certificate. Without it, those of the machine count.
    pub ca_file: Option<PathBuf>,
    /// How the store encrypts the files: `AES256`, `aws:kms` or `aws:kms:dsse`.
    pub encryption: Option<String>,
    /// The KMS key with which the store encrypts the files.
    pub kms_key: Option<String>,
    /// The ACL of new objects: `bucket-owner-full-control`, `bucket-owner-read` or `private`.
    pub acl: Option<String>,
    /// Whether each object is sent with its SHA-256 in a header. Without this key it is, unless `store` is set.
    pub checksum: Option<bool>,
    /// The content type of new objects.
    pub content_type: Option<String>,
    /// The proxy through which the store is reached: `socks5://[USER@]HOST:PORT` or `http://[USER@]HOST:PORT`.
    pub proxy: Option<String>,
    /// The file that holds the proxy's password.
    pub proxy_password_file: Option<PathBuf>,
    /// The environment variable that holds the proxy's password, in place of the file.
    pub proxy_password_env: Option<String>,
}

impl Default for UploadSettings {
    fn default() -> Self {
        Self {
            keep: "7d".to_owned(),
            bucket: None,
            region: "us-east-1".to_owned(),
            store: None,
            prefix: "uploads".to_owned(),
            access_key_file: None,
            secret_key_file: None,
            access_key_env: None,
            secret_key_env: None,
            session_token_file: None,
            session_token_env: None,
            role: None,
            ca_file: None,
            encryption: None,
            kms_key: None,
            acl: None,
            checksum: None,
            content_type: None,
            proxy: None,
            proxy_password_file: None,
            proxy_password_env: None,
        }
    }
}

impl UploadSettings {
    /// The bucket and how it is reached, or `None` if the files are stored in the database.
    pub(crate) fn account(&self) -> Result<Option<Account>, String> {
        let Some(bucket) = &self.bucket else {
            let (keep, region, prefix) = (self.keep.clone(), self.region.clone(), self.prefix.clone());
            return if *self == (Self { keep, region, prefix, ..Self::default() }) {
                Ok(None)
            } else {
                Err("has keys for a bucket, but `bucket` is missing; set it, or remove those keys".to_owned())
            };
        };
        self.account_at(bucket).map(Some).map_err(|fault| fault.what)
    }

    fn account_at(&self, bucket: &str) -> Result<Account, SettingError> {
        let bucket = WrittenBucket {
            bucket,
            region: Some(&self.region),
            prefix: self.prefix.trim_matches('/'),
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
        };
        let password = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let working_directory = Path::new("");
        let access = Access {
            bucket: bucket.options(working_directory)?,
            proxy: WrittenProxy { address: self.proxy.as_deref(), password }.read(working_directory)?,
            ..Access::default()
        };
        Ok(Account::at(&Endpoint::Objects(bucket.endpoint(working_directory)?), access))
    }
}
