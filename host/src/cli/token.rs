//! `waybill token`.

use std::time::Duration;

use waybill_api::requests::access;
use waybill_api::requests::fields::Words;
use waybill_rules::access::{AccessRole, Grant, Grants};
use waybill_store::Timestamp;

use crate::cli::arguments::{By, Tenant, duration, word, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

#[derive(Debug, clap::Subcommand)]
pub(super) enum TokenCommand {
    /// Create a token. It is shown only once.
    #[command(
        after_help = "Examples:\n  waybill token create shop --role creator --tenant acme --as ada@example.com\n  \
        waybill token create payroll --role creator --destination bank --as ada@example.com\n  \
        waybill token create ada@example.com --role admin --all-tenants --expires-in 30d --as ada@example.com"
    )]
    Create {
        /// Who or what it is for. Its actions are recorded under this name.
        #[arg(value_parser = words)]
        name: String,
        /// reader, creator, operator, replacer, reconciler, downloader, approver or admin. Repeat for several.
        #[arg(long, required = true, value_delimiter = ',', value_parser = word::<AccessRole>)]
        role: Vec<AccessRole>,
        /// A tenant's name or id. Repeat for several. The default is `WAYBILL_TENANT`, or the only one.
        #[arg(long)]
        tenant: Vec<String>,
        /// Grant access to all tenants and to installation-wide operations.
        #[arg(long, conflicts_with = "tenant")]
        all_tenants: bool,
        /// Limit it to this destination, by its name or id. Repeat for several of one tenant.
        #[arg(long, conflicts_with = "all_tenants")]
        destination: Vec<String>,
        /// How long the token is valid.
        #[arg(long, default_value = "90d", value_name = "TIME", value_parser = duration)]
        expires_in: Duration,
        #[command(flatten)]
        by: By,
    },
    /// List tokens and sign-ins, with their last use.
    #[command(after_help = "Example:\n  waybill token list")]
    List,
    /// Revoke a token or a sign-in.
    #[command(after_help = "Example:\n  waybill token revoke 3f2a91c0 --reason 'it leaked' --as ada@example.com")]
    Revoke {
        /// Its id, as `token list` shows it.
        id: String,
        /// The reason, for the audit log.
        #[arg(long, value_parser = words)]
        reason: Option<String>,
        #[command(flatten)]
        by: By,
    },
}

impl TokenCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Create { name, role, mut tenant, all_tenants, destination, expires_in, by } => {
                if tenant.is_empty() && !all_tenants {
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "for clap, the variable would conflict with --all-tenants"
                    )]
                    tenant.extend(std::env::var("WAYBILL_TENANT").ok().filter(|name| !name.is_empty()));
                }
                let expires_in_seconds = Some(u32::try_from(expires_in.as_secs())?.try_into()?);
                let request = access::CreateToken {
                    name: Words(name),
                    roles: role,
                    tenants: tenant,
                    all_tenants,
                    destinations: (!destination.is_empty()).then_some(destination),
                    expires_in_seconds,
                };
                let issued = backend.ask(&Tenant::NONE, Some(&by), request).await?;
                if !output.is_json() {
                    output.notice(&format!(
                        "Token {} expires at {}. It is not shown again.",
                        issued.id, issued.expires_at
                    ));
                }
                output.answer(&issued, || issued.token.clone())?;
            }
            Self::List => {
                let tokens = backend.ask(&Tenant::NONE, None, access::ListTokens {}).await?;
                let time = |at: Option<Timestamp>| at.map_or_else(|| "never".to_owned(), |at| at.to_string());
                let rows = tokens.iter().map(|token| {
                    let ends = if token.revoked_at.is_some() { "revoked".to_owned() } else { time(token.expires_at) };
                    [
                        format!("{:.8}", token.id.to_string()),
                        token.name.clone(),
                        in_words(&token.grants),
                        ends,
                        time(token.last_used_at),
                    ]
                });
                output.answer(&tokens, || table(["id", "name", "roles", "expires", "last used"], rows).to_string())?;
            }
            Self::Revoke { id, reason, by } => {
                return output
                    .done(&backend.ask(&Tenant::NONE, Some(&by), access::RevokeToken { id, reason }).await?, "");
            }
        }
        Ok(Ended::Done)
    }
}

pub(super) fn in_words(grants: &Grants) -> String {
    let one = |grant: &Grant| {
        format!(
            "{} of {}",
            grant.role.as_str(),
            grant.tenant.map_or_else(|| "all tenants".to_owned(), |id| format!("{:.8}", id.to_string()))
        )
    };
    let roles = grants.0.iter().map(one).collect::<Vec<_>>().join(", ");
    let Some(destinations) = grants.destinations() else { return roles };
    let ids: Vec<_> = destinations.iter().map(|id| format!("{:.8}", id.to_string())).collect();
    format!("{roles}; only at {}", ids.join(", "))
}
