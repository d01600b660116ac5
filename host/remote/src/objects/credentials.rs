//! The credentials that sign a request. Keys are read anew each time, so that they can be rotated. A role's credentials
//! come from the providers of the library `object_store`.

use std::sync::Arc;

use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{CONTENT_LENGTH, HOST};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};

use super::failure::RequestFailure;
use crate::account::access::{Access, Proxy, RoleSource};
use crate::account::endpoint::{ObjectsEndpoint, SecretRef};
use crate::account::secret::read_variable;
use crate::error::ConnectError;
use crate::transport::http;
use crate::transport::limits::SessionLimits;
use crate::transport::tls::TlsTrust;

pub(super) enum Credentials {
    Keys { id: SecretRef, secret: SecretRef, token: Option<SecretRef> },
    Role(AwsCredentialProvider),
}

impl Credentials {
    pub fn of(endpoint: &ObjectsEndpoint, access: &Access) -> Result<Self, ConnectError> {
        if let Some(source) = access.bucket.role {
            return provider(source, endpoint, access)
                .map(Self::Role)
                .map_err(|why| ConnectError::Protocol { server: endpoint.server(), why });
        }
        let (id, secret, token) =
            (endpoint.access_key.clone(), endpoint.secret_key.clone(), access.bucket.session_token.clone());
        keys(&id, &secret, token.as_ref())?;
        Ok(Self::Keys { id, secret, token })
    }

    pub async fn current(&self) -> Result<Arc<AwsCredential>, RequestFailure> {
        match self {
            Self::Keys { id, secret, token } => keys(id, secret, token.as_ref())
                .map(Arc::new)
                .map_err(|error| RequestFailure::Misconfigured(error.to_string())),
            // The library's error is not quoted, because it can contain a URL with the identity's token.
            Self::Role(provider) => {
                provider.get_credential().await.map_err(|error| match super::failure::request_failure(&error) {
                    Some(RequestFailure::NotSent(why)) => {
                        RequestFailure::NotSent(format!("the role's credentials could not be fetched: {why}"))
                    }
                    Some(why) => RequestFailure::Misconfigured(format!("the role's credentials were refused: {why}")),
                    None => RequestFailure::Misconfigured(
                        "the role's token file or its provider's answer cannot be read".to_owned(),
                    ),
                })
            }
        }
    }
}

fn keys(id: &SecretRef, secret: &SecretRef, token: Option<&SecretRef>) -> Result<AwsCredential, ConnectError> {
    let token = token.map(SecretRef::read_trimmed).transpose()?;
    Ok(AwsCredential { key_id: id.read_trimmed()?, secret_key: secret.read_trimmed()?, token })
}

/// Builds the provider for exactly this source. A missing variable is an error, because the library would otherwise
/// fall back to the instance's role.
fn provider(source: RoleSource, endpoint: &ObjectsEndpoint, access: &Access) -> Result<AwsCredentialProvider, String> {
    const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    let needed: &[(Key, &str)] = match source {
        RoleSource::Instance => &[],
        RoleSource::Container if read_variable(RELATIVE).is_ok() => &[(Key::ContainerCredentialsRelativeUri, RELATIVE)],
        RoleSource::Container => &[
            (Key::ContainerCredentialsFullUri, "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
            (Key::ContainerAuthorizationTokenFile, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ],
        RoleSource::WebIdentity => {
            &[(Key::RoleArn, "AWS_ROLE_ARN"), (Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE")]
        }
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&endpoint.bucket)
        .with_region(&endpoint.region)
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_http_connector(ProviderClient(access.proxy.clone().filter(|_| source == RoleSource::WebIdentity)));
    for (key, name) in needed {
        builder =
            builder.with_config(*key, read_variable(name).map_err(|why| format!("its `role` needs {name}: {why}"))?);
    }
    for (key, name) in
        [(Key::MetadataEndpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT"), (Key::StsEndpoint, "AWS_ENDPOINT_URL_STS")]
    {
        if let Ok(url) = read_variable(name) {
            builder = builder.with_config(key, url.trim_end_matches('/'));
        }
    }
    Ok(Arc::clone(builder.build().map_err(|error| error.to_string())?.credentials()))
}

/// Sends the providers' requests, none of which has a body.
#[derive(Debug, Clone)]
struct ProviderClient(Option<Proxy>);

impl ProviderClient {
    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, RequestFailure> {
        let lost = |error: &dyn std::fmt::Display| RequestFailure::NotSent(error.to_string());
        let (mut parts, body) = request.into_parts();
        let uri = std::mem::take(&mut parts.uri);
        let (authority, path) = uri
            .authority()
            .zip(uri.path_and_query())
            .ok_or_else(|| RequestFailure::Misconfigured("its provider's address is not a URL".to_owned()))?;
        let trust = (uri.scheme_str() == Some("https"))
            .then(|| TlsTrust::load(None, "store"))
            .transpose()
            .map_err(RequestFailure::Misconfigured)?;
        let address = (
            authority.host().trim_matches(['[', ']']),
            uri.port_u16().unwrap_or(if trust.is_some() { 443 } else { 80 }),
        );
        parts.uri = path.clone().into();
        parts
            .headers
            .extend([(HOST, authority.as_str().try_into().map_err(|error| lost(&error))?), (CONTENT_LENGTH, 0.into())]);
        let mut sender = http::open(address, trust.as_ref(), self.0.as_ref(), SessionLimits::default().connect).await?;
        let (parts, body) =
            sender.send_request(HttpRequest::from_parts(parts, body)).await.map_err(|error| lost(&error))?.into_parts();
        let body = Limited::new(body, 1 << 20).collect().await.map_err(|error| lost(&error))?.to_bytes();
        let refusal =
            || format!("{authority} answered {}", super::failure::ErrorReply::read(parts.status.as_u16(), &body));
        match parts.status.as_u16() {
            200..300 => Ok(HttpResponse::from_parts(parts, body.into())),
            408 | 429 | 500.. => Err(RequestFailure::NotSent(refusal())),
            _ => Err(RequestFailure::Misconfigured(refusal())),
        }
    }
}

impl HttpConnector for ProviderClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for ProviderClient {
    fn call<'a, 'b>(&'a self, request: HttpRequest) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async {
            let answer = tokio::time::timeout(SessionLimits::default().connect, self.exchange(request)).await;
            answer
                .unwrap_or_else(|_| Err(RequestFailure::NotSent("its provider does not answer".to_owned())))
                .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_answer_with_a_roles_credentials_has_at_most_1_mib() {
        let (client, too_long) = (ProviderClient(None), RequestFailure::NotSent("length limit exceeded".to_owned()));
        for (bytes, expected) in [(1_048_576_usize, None), (1_048_577, Some(too_long))] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/", listener.local_addr().unwrap());
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {bytes}\r\n\r\n{}1", " ".repeat(bytes - 1));
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let mut request = HttpRequest::new(object_store::client::HttpRequestBody::empty());
            *request.uri_mut() = url.parse().unwrap();
            let ((), answered) = tokio::join!(serve, client.exchange(request));
            assert_eq!(answered.err(), expected);
        }
    }
}
