//! `waybill console`: a fresh link that signs in to the console.

use serde_json::json;
use waybill_api::requests::access::CreateSignInLink;
use waybill_operations::{OperationError, RefusalKind};
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, Tenant};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

/// Print a sign-in link for the console. It works once and expires in an hour.
///
/// Over the API, only an admin of all tenants gets such a link. Others get the console's address, and sign in there.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  xdg-open \"$(waybill console)\"\n\nExit code 0: printed; 4: no running host serves the console."
)]
pub(super) struct Console {
    #[command(flatten)]
    by: By,
}

impl Console {
    pub async fn run(mut self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        if backend.uses_private_database()? {
            // The link that `serve --embedded` prints has this name too.
            self.by.name.get_or_insert_with(|| "admin".to_owned());
        }
        let session = backend.open(Role::Api, &Tenant::NONE, Some(&self.by)).await?;
        let is_forbidden = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(OperationError::Refused(refusal)) if refusal.kind == RefusalKind::Forbidden);
        let (url, expires_at) = match (session.call(CreateSignInLink {}).await, session.server()) {
            (Ok(link), server) => (server.unwrap_or(link.console) + &link.path, Some(link.expires_at)),
            (Err(error), Some(server)) if is_forbidden(&error) => (server, None),
            (Err(error), _) => return Err(error),
        };
        // Only the address goes to standard output, so that it can be passed to a browser.
        if !output.is_json() {
            output.notice(match expires_at {
                Some(_) => "Open this link to sign in. It works once and expires in an hour:",
                None => "A sign-in link is not available for your token. Open the console and sign in there:",
            });
        }
        output.answer(&json!({ "url": url, "signs_in": expires_at.is_some(), "expires_at": expires_at }), || {
            url.clone()
        })?;
        Ok(Ended::Done)
    }
}
