//! Sends a request to an address that the API has signed for it.
//!
//! Its origin must be one that the operator has listed, and it gets neither a secret header nor our certificate. Only the
//! origin is ever quoted, because the rest of the address is a credential.

use waybill_rules::api::PRESIGNED_REPLY_HEADERS;

use super::account::{ApiAccount, Url};
use super::client::{Client, NoReply};
use crate::transport::api::{ApiReply, Call};
use crate::transport::limits::SessionLimits;

/// Returns the client for the address in the call's target, and leaves that target empty.
pub(super) fn client(account: &ApiAccount, limits: SessionLimits, call: &mut Call) -> Result<Client, String> {
    let url = Url::parse(&std::mem::take(&mut call.target))
        .map_err(|_| "the API's presigned address is not a plain https:// URL; correct `keep` in partner.toml")?;
    if !account.presigned_origins.contains(&url.origin) {
        return Err(format!(
            "the API returned a URL on another server, {}; if that server is the partner's, add it to \
             `presigned_origins` in destinations.toml",
            url.origin
        ));
    }
    let origin = Url { path: String::new(), ..url.clone() };
    let anonymous = ApiAccount { url: origin, login: None, client_certificate: None, ..account.clone() };
    Client::new(&anonymous, &url, "presigned_origins", limits).map_err(|error| error.to_string())
}

pub(super) async fn send(client: &Client, call: Call) -> Result<ApiReply, NoReply> {
    let is_download = call.method.is_safe();
    let mut reply = client.send(call).await?;
    // A store's replies quote the address and its signature.
    reply.headers.retain(|(name, _)| PRESIGNED_REPLY_HEADERS.contains(&name.as_str()));
    if !(is_download && reply.is_accepted) {
        reply.body.clear();
    }
    Ok(reply)
}
