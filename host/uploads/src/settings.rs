//! `[uploads]` in the host's configuration.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_remote::{Endpoint, ObjectsEndpoint, SecretRef, StoreAddress};

/// Files that come with their jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct UploadSettings {
    /// How long an uploaded file is kept after its delivery, so that its job can still be corrected and replaced.
    pub keep: String,
    /// The S3 bucket that stores uploaded files, which must be the same on all hosts. Without it, they are stored in the
    /// database.
    pub bucket: Option<String>,
    /// The region of the bucket for uploaded files.
    pub region: String,
    /// The URL of the bucket's object store, if that is not Amazon S3.
    pub store: Option<String>,
    /// The folder in the bucket under which uploaded files are stored.
    pub prefix: String,
    /// The file that holds the bucket's access key.
    pub access_key_file: Option<PathBuf>,
    /// The file that holds the bucket's secret key.
    pub secret_key_file: Option<PathBuf>,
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
        }
    }
}

impl UploadSettings {
    pub(crate) fn endpoint(&self) -> Result<Option<Endpoint>, String> {
        let (bucket, access, secret) = match (&self.bucket, &self.access_key_file, &self.secret_key_file) {
            (None, None, None) if self.store.is_none() => return Ok(None),
            (Some(bucket), Some(access), Some(secret)) => (bucket.clone(), access.clone(), secret.clone()),
            _ => return Err("needs all of bucket, access_key_file and secret_key_file, or none".to_owned()),
        };
        let store = self.store.as_deref().map(StoreAddress::parse).transpose().map_err(|why| format!("store {why}"))?;
        Ok(Some(Endpoint::Objects(ObjectsEndpoint {
            address: store.unwrap_or_else(|| StoreAddress::of_region(&self.region)),
            region: self.region.clone(),
            bucket,
            prefix: self.prefix.trim_matches('/').to_owned(),
            access_key: SecretRef::StoreKeyFile(access),
            secret_key: SecretRef::StoreKeyFile(secret),
            ca_file: None,
        })))
    }
}
