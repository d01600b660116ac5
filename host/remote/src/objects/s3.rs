//! The requests of the S3 protocol.

use async_trait::async_trait;
use data_encoding::BASE64;
use futures::TryStreamExt as _;
use hyper::Method;
use object_store::ObjectStore;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer};
use object_store::client::HttpRequest;
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore as _};
use object_store::path::Path;
use waybill_rules::job::facts::Sha256;
use waybill_rules::stored_text::ANSWERED;
use waybill_spool::FileHasher;

use super::api::{Part, StoreApi, StoreKind, Upload, no_retries};
use super::client::{RequestContent, Signer, StoreClient, StoreRoute, WriteRequest};
use super::credentials::Credentials;
use super::failure::{ErrorReply, RequestFailure, element};
use crate::account::access::{Access, BucketOptions};
use crate::account::endpoint::ObjectsEndpoint;
use crate::error::{ConnectError, RemoteError};
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;

pub(super) struct S3Api {
    pub client: StoreClient,
    reader: AmazonS3,
    endpoint: ObjectsEndpoint,
    options: BucketOptions,
}

impl S3Api {
    pub(super) fn new(
        endpoint: &ObjectsEndpoint,
        access: &Access,
        limits: &SessionLimits,
    ) -> Result<Self, ConnectError> {
        let misconfigured = |why: String| ConnectError::Protocol { server: endpoint.server(), why };
        let route = StoreRoute {
            address: endpoint.address.clone(),
            url: endpoint.server(),
            ca_file: endpoint.ca_file.clone(),
            proxy: access.proxy.clone(),
        };
        let signer = S3Signer { credentials: Credentials::of(endpoint, access)?, region: endpoint.region.clone() };
        let client = StoreClient::new(route, Box::new(signer), *limits).map_err(misconfigured)?;
        let reader = AmazonS3Builder::new()
            .with_endpoint(endpoint.address.to_string())
            .with_bucket_name(&endpoint.bucket)
            .with_region(&endpoint.region)
            // The client signs each request.
            .with_skip_signature(true)
            .with_http_connector(client.clone())
            .with_retry(no_retries())
            .build()
            .map_err(|error| misconfigured(error.to_string()))?;
        Ok(Self { client, reader, endpoint: endpoint.clone(), options: access.bucket.clone() })
    }

    /// The header with a content's digest, if the destination sends one.
    fn checksum(&self, sha256: Option<Sha256>) -> Option<(&'static str, String)> {
        sha256.filter(|_| self.options.checksum).map(|sha256| ("x-amz-checksum-sha256", BASE64.encode(&sha256.0)))
    }
}

#[async_trait]
impl StoreApi for S3Api {
    fn kind(&self) -> StoreKind {
        StoreKind {
            in_words: "an S3 store",
            largest_put: 5 << 30,
            create_advice: "a bucket's rules may demand `acl`, `encryption` or `checksum`",
        }
    }

    fn reader(&self) -> &dyn ObjectStore {
        &self.reader
    }

    async fn list(&self, prefix: &str, options: PaginatedListOptions) -> object_store::Result<PaginatedListResult> {
        self.reader.list_paginated(Some(prefix), options).await
    }

    fn remedy(&self, reply: &ErrorReply) -> Option<String> {
        let ObjectsEndpoint { bucket, region, access_key, secret_key, .. } = &self.endpoint;
        Some(match (reply.status, reply.code.as_str()) {
            (403, "AccessDenied" | "") => return None,
            (403, "RequestTimeTooSkewed") => format!("{reply}; correct this machine's clock"),
            (_, "ExpiredToken" | "InvalidToken") => format!("{reply}; renew the session token"),
            (401 | 403, _) if self.options.role.is_some() => format!("it rejects the role's credentials: {reply}"),
            (401 | 403, _) => format!(
                "it rejects the access key ({access_key}) with the secret key ({secret_key}): {reply}; have the partner check them, or correct them"
            ),
            (404, _) => format!(
                "it has no bucket {bucket:?} ({reply}); create it, or correct `bucket` or `store` in destinations.toml"
            ),
            (301 | 307 | 308 | 400, _) => {
                format!("{reply}; if the bucket is not in the region {region:?}, correct `region` in destinations.toml")
            }
            _ => reply.to_string(),
        })
    }

    async fn put(&self, path: &Path, content: RequestContent) -> Result<(), RemoteError> {
        let mut headers = self.options.headers.clone();
        headers.extend(self.checksum(content.sha256));
        headers.push(("if-none-match", "*".to_owned()));
        let request = WriteRequest { method: Method::PUT, path, query: &[], headers, content: Some(content) };
        self.client.send_for_tag(request).await.map(drop)
    }

    async fn begin_upload(&self, path: &Path) -> Result<String, RemoteError> {
        let mut headers = self.options.headers.clone();
        headers.extend(self.options.checksum.then(|| ("x-amz-checksum-algorithm", "SHA256".to_owned())));
        let content = Some(RequestContent::of_text(String::new()));
        let request = WriteRequest { method: Method::POST, path, query: &[("uploads", "")], headers, content };
        let reply = self.client.send_for_text(request).await?;
        let unreadable = || RemoteError::Unknown { why: "the answer cannot be read: it has no UploadId".to_owned() };
        element(&reply, "UploadId").map(str::to_owned).ok_or_else(unreadable)
    }

    async fn put_part(&self, upload: Upload<'_>, part: &Part, file: &NewFile) -> Result<String, RemoteError> {
        // The signature covers the part's digest, so the part is read twice.
        let (mut hash, mut blocks) = (FileHasher::default(), file.blocks_in(part.bytes.clone()));
        while let Some(block) = blocks.try_next().await? {
            hash.update(&block);
        }
        let (sha256, number) = (Some(hash.finish()), part.number.to_string());
        let checksum = self.checksum(sha256);
        let listed_checksum =
            checksum.as_ref().map_or_else(String::new, |(_, sum)| format!("<ChecksumSHA256>{sum}</ChecksumSHA256>"));
        let request = WriteRequest {
            method: Method::PUT,
            path: upload.path,
            query: &[("partNumber", &number), ("uploadId", upload.id)],
            headers: checksum.into_iter().collect(),
            content: Some(RequestContent { sha256, ..part.content(file) }),
        };
        let tag = self.client.send_for_tag(request).await?.replace('&', "&amp;").replace('<', "&lt;");
        Ok(format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag>{listed_checksum}</Part>"))
    }

    async fn join_parts(&self, upload: Upload<'_>, list: &str) -> Result<(), RemoteError> {
        let document = format!(
            r#"<CompleteMultipartUpload xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{list}</CompleteMultipartUpload>"#
        );
        let request = WriteRequest {
            method: Method::POST,
            path: upload.path,
            query: &[("uploadId", upload.id)],
            headers: vec![("content-type", "application/xml".to_owned()), ("if-none-match", "*".to_owned())],
            content: Some(RequestContent::of_text(document)),
        };
        // A store sends the status 200 before it has joined the parts. Only the text says how that ended.
        let reply = self.client.send_for_text(request).await?;
        if element(&reply, "ETag").is_some() && element(&reply, "Code").is_none() {
            return Ok(());
        }
        let said = ErrorReply::read(200, reply.as_bytes());
        Err(RemoteError::Unknown { why: format!("the store did not confirm the object, and {ANSWERED} {said}") })
    }

    async fn abort_upload(&self, upload: Upload<'_>) -> Result<(), RemoteError> {
        let query = &[("uploadId", upload.id)];
        let request =
            WriteRequest { method: Method::DELETE, path: upload.path, query, headers: Vec::new(), content: None };
        self.client.send(request).await.map(drop)
    }
}

struct S3Signer {
    credentials: Credentials,
    region: String,
}

#[async_trait]
impl Signer for S3Signer {
    async fn sign(&self, request: &mut HttpRequest, sha256: Option<Sha256>) -> Result<(), RequestFailure> {
        let credential = self.credentials.current().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(request, sha256.as_ref().map(|sha256| sha256.0.as_slice()))
            .map_err(|error| RequestFailure::NotSent(format!("the request could not be signed: {error}")))
    }
}
