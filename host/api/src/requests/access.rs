//! Tokens and sign-in links.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::text::ids;
use waybill_operations::{Message, OperationError, destinations};
use waybill_rules::access::{AccessRole, Grants};
use waybill_rules::job::status::Role;
use waybill_store::tokens::{self, NewToken, Token, TokenKind};
use waybill_store::{Timestamp, hosts};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};
use crate::secret::{self, IssuedToken};

/// Show who you are, and what you may do.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WhoAmI {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    pub name: String,
    pub grants: Grants,
}

impl Operation for WhoAmI {
    type Answer = Identity;
    const ROUTE: Route = Route { scope: Scope::Granted, ..Route::get("access.whoami", "/me") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Ok(Identity { name: context.by(), grants: context.caller.grants.clone() })
    }
}

/// Create a token. It is shown once.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// Who or what it is for, in at most 200 bytes. Its actions are recorded under this name.
    pub name: Words,
    #[schemars(length(min = 1))]
    pub roles: Vec<AccessRole>,
    /// Names or ids. Optional if there is only one.
    #[serde(default)]
    pub tenants: Vec<String>,
    /// For all tenants, and for the installation itself.
    #[serde(default)]
    pub all_tenants: bool,
    /// Limits the token to these destinations of one tenant, by name or id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub destinations: Option<Vec<String>>,
    /// 90 days by default.
    pub expires_in_seconds: Option<std::num::NonZeroU32>,
}

impl Operation for CreateToken {
    type Answer = IssuedToken;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        status: 201,
        confidential: true,
        ..Route::post("token.create", "/tokens", AccessRole::Admin)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let name = &self.name.0;
        if name.len() > 200 || name.contains(char::is_control) {
            return Err(OperationError::invalid("name must be one line of at most 200 bytes"));
        }
        if self.roles.is_empty() || (self.all_tenants && !self.tenants.is_empty()) {
            return Err(OperationError::invalid("give at least one role, and either tenants or all_tenants"));
        }
        let tenant = |typed| crate::authorize::tenant(&context.pool, &context.caller.grants, typed);
        let mut tenants = Vec::new();
        for typed in &self.tenants {
            tenants.push(Some(tenant(Some(typed)).await?));
        }
        if tenants.is_empty() {
            tenants.push(if self.all_tenants { None } else { Some(tenant(None).await?) });
        }
        let mut grants = Grants::of(&self.roles, &tenants);
        if let Some(typed) = &self.destinations {
            grants = grants.limited_to(&ids_of_destinations(context, &tenants, typed).await?);
        }
        let lasts =
            std::time::Duration::from_secs(self.expires_in_seconds.map_or(90 * 86_400, |seconds| seconds.get().into()));
        let new = NewToken {
            provider: None,
            name,
            kind: TokenKind::Token,
            grants: &grants,
            by: &context.caller.name,
            lasts,
            proves_name: true,
            obtained_with: context.caller.token,
        };
        Ok(secret::issue(&context.pool, &new).await?)
    }
}

async fn ids_of_destinations(context: &Context, tenants: &[Option<Uuid>], typed: &[String]) -> Result<Vec<Uuid>> {
    let (&[Some(tenant)], [_, ..]) = (tenants, typed) else {
        return Err(OperationError::invalid(
            "a token that is limited to destinations needs exactly one tenant, and at least one destination",
        ));
    };
    let mut found = BTreeSet::new();
    for one in typed {
        found.insert(destinations::existing(&context.pool, tenant, one).await?);
    }
    Ok(found.into_iter().collect())
}

/// List all tokens and active sign-ins.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListTokens {}

impl Operation for ListTokens {
    type Answer = Vec<Token>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        role: AccessRole::Admin,
        login: Role::Api,
        ..Route::get("token.list", "/tokens")
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Ok(tokens::list(&context.pool).await?)
    }
}

/// Revoke a token or a sign-in, on all hosts at once.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeToken {
    /// The token's id or id prefix, not its secret.
    pub id: String,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Revocation {
    pub id: Uuid,
}

impl Operation for RevokeToken {
    type Answer = Done<Revocation>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        ..Route::post("token.revoke", "/tokens/{id}/revocations", AccessRole::Admin)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let missing = || {
            OperationError::not_found(
                "NotFound",
                Message::new("there is no such token; `waybill token list` shows their ids"),
            )
        };
        let id = ids::choose(&self.id, tokens::list(&context.pool).await?.iter().map(|token| token.id))?
            .ok_or_else(missing)?;
        tokens::revoke(&context.pool, id).await?;
        Ok(Done::new("Revoked", "no host accepts it any more.", Revocation { id }))
    }
}

/// Create a single-use link that signs you in to the console. It expires in an hour.
///
/// The session lasts 12 hours even if your token is revoked, so this requires permission to create tokens.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSignInLink {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SignInLink {
    /// The address of a running host's console.
    pub console: String,
    /// What follows that address in the link. It is a secret.
    pub path: String,
    pub expires_at: Timestamp,
}

impl Operation for CreateSignInLink {
    type Answer = SignInLink;
    const ROUTE: Route = Route { name: "access.create_link", path: "/sign-in-links", ..CreateToken::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let mut running = hosts::list(&context.pool).await?.into_iter().filter(|host| host.running);
        let console = running.find_map(|host| host.report.0.console_url).ok_or_else(|| {
            let text = "No running host serves the console. Start one with `waybill serve`, and set `[http] listen` unless it is embedded.";
            OperationError::conflict("NoConsole", Message::new(text))
        })?;
        let caller = &context.caller;
        let (path, expires_at) = secret::issue_link(
            &context.pool,
            &caller.name,
            caller.is_identified,
            &caller.grants,
            &caller.name,
            caller.token,
        )
        .await?;
        Ok(SignInLink { console, path, expires_at })
    }
}
