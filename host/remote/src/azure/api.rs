//! The requests of Azure's blob service.

use async_trait::async_trait;
use hyper::Method;
use object_store::ObjectStore;
use object_store::azure::{MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore as _};
use object_store::path::Path;
use uuid::Uuid;

use super::container::Container;
use super::credential::{AzureSigner, Credential};
use crate::error::{ConnectError, RemoteError};
use crate::objects::api::{Part, StoreApi, StoreKind, Upload, no_retries};
use crate::objects::client::{RequestContent, StoreClient, WriteRequest};
use crate::objects::failure::ErrorReply;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;

pub(super) struct AzureApi {
    pub client: StoreClient,
    reader: MicrosoftAzure,
    container: Container,
}

impl AzureApi {
    pub(super) fn new(container: &Container, limits: &SessionLimits) -> Result<Self, ConnectError> {
        let misconfigured = |why: String| ConnectError::Protocol { server: container.route.url.clone(), why };
        container.credential.read()?;
        let signer = AzureSigner { account: container.account.clone(), credential: container.credential.clone() };
        let client = StoreClient::new(container.route.clone(), Box::new(signer), *limits).map_err(misconfigured)?;
        let reader = MicrosoftAzureBuilder::new()
            .with_endpoint(container.service.clone())
            .with_account(&container.account)
            .with_container_name(&container.name)
            // The client signs each request. Without a credential, the library would prepare to use the machine's own.
            .with_skip_signature(true)
            .with_bearer_token_authorization("")
            .with_http_connector(client.clone())
            .with_retry(no_retries())
            .build()
            .map_err(|error| misconfigured(error.to_string()))?;
        Ok(Self { client, reader, container: container.clone() })
    }

    /// The headers of a request that creates a blob.
    fn headers_to_create(&self) -> Vec<(&'static str, String)> {
        let content_type = self.container.content_type.clone().map(|value| ("x-ms-blob-content-type", value));
        content_type.into_iter().chain([("if-none-match", "*".to_owned())]).collect()
    }

    fn rejected(&self, reply: &ErrorReply) -> String {
        let Container { account, credential, .. } = &self.container;
        let place = credential.secret().place();
        match credential {
            Credential::AccountKey(_) => format!(
                "it rejects the key of the account {account} (in {place}): {reply}; check the key, `account` and this machine's clock, and ask the partner whether their firewall admits this machine"
            ),
            Credential::SasToken(_) => {
                let end =
                    credential.expires_at().map_or_else(String::new, |at| format!(", which expires on {}", at.date()));
                format!(
                    "it rejects the SAS token (in {place}{end}): {reply}; ask the partner for a new token for this container, and whether their firewall admits this machine"
                )
            }
        }
    }
}

#[async_trait]
impl StoreApi for AzureApi {
    fn kind(&self) -> StoreKind {
        StoreKind {
            in_words: "Azure Blob Storage",
            largest_put: 5000 << 20,
            create_advice: "a SAS token needs the permissions to read, write, delete and list",
        }
    }

    fn reader(&self) -> &dyn ObjectStore {
        &self.reader
    }

    async fn list(&self, prefix: &str, options: PaginatedListOptions) -> object_store::Result<PaginatedListResult> {
        // The library leaves out a blob whose name is exactly the prefix, so it is given a shorter one.
        let Some(shorter) = prefix.strip_suffix(|last: char| last != '/') else {
            return self.reader.list_paginated(Some(prefix), options).await;
        };
        let mut page = self.reader.list_paginated(Some(shorter), options).await?;
        page.result.objects.retain(|blob| blob.location.as_ref().starts_with(prefix));
        page.result.common_prefixes.retain(|folder| folder.as_ref().starts_with(prefix));
        Ok(page)
    }

    fn remedy(&self, reply: &ErrorReply) -> Option<String> {
        Some(match (reply.status, reply.code.as_str()) {
            (403, "AuthorizationPermissionMismatch" | "AuthorizationResourceTypeMismatch") => return None,
            (403, "KeyBasedAuthenticationNotPermitted") => {
                format!("{reply}; ask the partner for a user delegation SAS token, and set sas_token_file")
            }
            (401 | 403, _) => self.rejected(reply),
            (404, _) => format!(
                "it has no container {:?} ({reply}); create it, or correct `container` or `account` in destinations.toml",
                self.container.name
            ),
            _ => format!("{reply}; check `account` and `store` in destinations.toml"),
        })
    }

    async fn put(&self, path: &Path, content: RequestContent) -> Result<(), RemoteError> {
        let mut headers = self.headers_to_create();
        headers.push(("x-ms-blob-type", "BlockBlob".to_owned()));
        let request = WriteRequest { method: Method::PUT, path, query: &[], headers, content: Some(content) };
        self.client.send_for_tag(request).await.map(drop)
    }

    /// All uploads to one name share its blocks. Each block id therefore contains our own upload id, which keeps
    /// another writer's blocks out of our file.
    async fn begin_upload(&self, _: &Path) -> Result<String, RemoteError> {
        Ok(Uuid::new_v4().simple().to_string())
    }

    async fn put_part(&self, upload: Upload<'_>, part: &Part, file: &NewFile) -> Result<String, RemoteError> {
        // The ids of a blob's blocks must all have the same length.
        let block = data_encoding::BASE64.encode(format!("{}-{:06}", upload.id, part.number).as_bytes());
        let request = WriteRequest {
            method: Method::PUT,
            path: upload.path,
            query: &[("comp", "block"), ("blockid", &block)],
            headers: Vec::new(),
            content: Some(part.content(file)),
        };
        self.client.send(request).await?;
        Ok(format!("<Latest>{block}</Latest>"))
    }

    async fn join_parts(&self, upload: Upload<'_>, list: &str) -> Result<(), RemoteError> {
        let document = format!(r#"<?xml version="1.0" encoding="utf-8"?><BlockList>{list}</BlockList>"#);
        let request = WriteRequest {
            method: Method::PUT,
            path: upload.path,
            query: &[("comp", "blocklist")],
            headers: self.headers_to_create(),
            content: Some(RequestContent::of_text(document)),
        };
        self.client.send_for_tag(request).await.map(drop)
    }

    /// Azure has no such request, and drops the blocks by itself.
    async fn abort_upload(&self, _: Upload<'_>) -> Result<(), RemoteError> {
        Ok(())
    }
}
