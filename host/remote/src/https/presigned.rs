//! Sends a request to an address that the API has signed for it.
//!
//! Its origin must be one that the operator has listed. It gets neither a secret header nor our certificate, unless it
//! is under `credential_origins`. Only the origin is ever quoted, because the rest of the address is a credential.

use waybill_rules::api::PRESIGNED_REPLY_HEADERS;

use super::account::{ApiAccount, Url};
use super::client::{Client, NoReply};
use crate::transport::api::{ApiReply, Call};
use crate::transport::limits::SessionLimits;

pub(super) struct Target {
    pub client: Client,
    pub gets_credentials: bool,
}

/// Returns the client for the address in the call's target, and leaves that target empty.
pub(super) fn target(account: &ApiAccount, limits: SessionLimits, call: &mut Call) -> Result<Target, String> {
    let url = Url::parse(&std::mem::take(&mut call.target))
        .map_err(|_| "the API's presigned address is not a plain https:// URL; correct `keep` in partner.toml")?;
    let gets_credentials = account.credential_origins.contains(&url.origin);
    if !gets_credentials && !account.presigned_origins.contains(&url.origin) {
        return Err(format!(
            "the API returned a URL on another server, {}; if that server is the partner's, add it to \
             `presigned_origins` in destinations.toml",
            url.origin
        ));
    }
    let origin = Url { path: String::new(), ..url.clone() };
    let client_certificate = account.client_certificate.clone().filter(|_| gets_credentials);
    let other = ApiAccount { url: origin, login: None, client_certificate, ..account.clone() };
    let key = if gets_credentials { "credential_origins" } else { "presigned_origins" };
    Ok(Target { client: Client::new(&other, &url, key, limits).map_err(|error| error.to_string())?, gets_credentials })
}

pub(super) async fn send(client: &Client, call: Call) -> Result<ApiReply, NoReply> {
    let is_download = call.only_reads;
    let mut reply = client.send(call).await?;
    // A store's replies quote the address and its signature.
    reply.headers.retain(|(name, _)| PRESIGNED_REPLY_HEADERS.contains(&name.as_str()));
    if !(is_download && reply.is_accepted) {
        reply.body.clear();
    }
    Ok(reply)
}
