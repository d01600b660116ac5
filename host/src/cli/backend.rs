//! Where a command's requests go: to a host over the API, or directly to the database. The responses are the same.

use std::sync::OnceLock;

use anyhow::Context;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use waybill_api::{Call, Caller, Gateway, Operation, Route};
use waybill_operations::jobs::kept::Download;
use waybill_operations::{OperationError, Refusal};
use waybill_rules::access::Grants;
use waybill_rules::job::status::Role;
use waybill_service::app;
use waybill_service::config::{self, Config, ConfigError};
use waybill_store::Pool;
use waybill_web::client::Client;

use super::arguments::{By, Tenant, UsageError};
use super::profiles::{self, Profile};

pub(super) struct Backend {
    pub config: Config,
    /// True if `--embedded` was given.
    pub embedded: bool,
    profile: Option<String>,
    pool: OnceLock<Pool>,
}

pub(super) struct Session {
    channel: Channel,
    tenant: Option<String>,
}

enum Channel {
    Api(Client),
    Database(Box<Gateway>, Caller),
}

impl Backend {
    pub fn new(config: Config, embedded: bool, profile: Option<String>) -> Self {
        Self { config, embedded, profile, pool: OnceLock::new() }
    }

    /// Opens a session and sends one request.
    pub async fn ask<O: Operation>(&self, tenant: &Tenant, by: Option<&By>, request: O) -> anyhow::Result<O::Answer> {
        self.open(O::ROUTE.login, tenant, by).await?.call(request).await
    }

    /// `login`, the database role, and `by` apply only if the command works directly on the database. Commands that write
    /// pass `by`.
    pub async fn open(&self, login: Role, tenant: &Tenant, by: Option<&By>) -> anyhow::Result<Session> {
        if let Some(profile) = self.remote()? {
            let channel = Channel::Api(Client::new(&profile.server, &profile.token)?);
            return Ok(Session { channel, tenant: tenant.typed.clone().or(profile.tenant) });
        }
        let name = by.map_or(Some(login.login().to_owned()), |by| by.name.clone());
        let name = name.ok_or_else(|| {
            UsageError("your name is needed for the audit log: add --as <WHO>, or set WAYBILL_AS".to_owned())
        })?;
        let embedded = self.uses_private_database()?;
        anyhow::ensure!(
            embedded || self.has_database(),
            "{}; or work over the API with `waybill login`",
            ConfigError::NoDatabase
        );
        let pool = Box::pin(app::connect(&self.config, embedded, login)).await?;
        self.pool.get_or_init(|| pool.clone());
        let origin = waybill_store::audit::own_origin(&pool).await?;
        let caller = Caller {
            name,
            is_identified: false,
            token: None,
            grants: Grants::everything(),
            origin,
            request_id: uuid::Uuid::new_v4().to_string(),
        };
        let gateway = Gateway::direct(pool, self.config.partners_directory(), self.config.uploads()?);
        Ok(Session { channel: Channel::Database(Box::new(gateway), caller), tenant: tenant.typed.clone() })
    }

    /// Connects to the database, for a command that cannot work over the API.
    pub async fn own_pool(&self, login: Role) -> anyhow::Result<Pool> {
        if self.remote()?.is_some() {
            let text = "this command does not work over the API; specify the database with --config, \
                 WAYBILL_DATABASE_URL or --embedded, and leave out --profile and WAYBILL_SERVER";
            return Err(UsageError(text.to_owned()).into());
        }
        let pool = Box::pin(app::connect(&self.config, self.uses_private_database()?, login)).await?;
        self.pool.get_or_init(|| pool.clone());
        Ok(pool)
    }

    /// Waits for writes under way.
    pub async fn close(&self) {
        if let Some(pool) = self.pool.get() {
            pool.close().await;
        }
    }

    /// True with `--embedded`, and if nothing else is configured and the data directory has a private database.
    pub fn uses_private_database(&self) -> anyhow::Result<bool> {
        Ok(self.embedded || (!self.has_database() && app::has_embedded(&self.config) && self.remote()?.is_none()))
    }

    pub fn has_database(&self) -> bool {
        self.embedded || self.config.database.url.is_some()
    }

    /// The server to send requests to, if any. An explicit choice comes first, then a configured database, then the default
    /// profile.
    fn remote(&self) -> anyhow::Result<Option<Profile>> {
        match (&self.profile, config::variable("WAYBILL_SERVER")) {
            (Some(_), _) | (_, Some(_)) if self.embedded => {
                Err(UsageError("--embedded cannot be combined with --profile or WAYBILL_SERVER; choose one".to_owned())
                    .into())
            }
            (Some(name), _) => {
                let missing = || {
                    UsageError(format!(
                        "there is no profile {name:?}; create it with: waybill login URL --profile {name}"
                    ))
                };
                Ok(Some(profiles::read()?.remove(name).ok_or_else(missing)?))
            }
            (None, Some(server)) => {
                let token =
                    config::variable("WAYBILL_TOKEN").context("WAYBILL_SERVER is set, and WAYBILL_TOKEN is not")?;
                Ok(Some(Profile { server, token, tenant: None }))
            }
            (None, None) if !self.embedded && config::variable("WAYBILL_TOKEN").is_some() => {
                anyhow::bail!("WAYBILL_TOKEN is set, and WAYBILL_SERVER is not; set both or neither")
            }
            (None, None) if self.has_database() => Ok(None),
            (None, None) => Ok(profiles::read()?.remove(profiles::DEFAULT)),
        }
    }
}

impl Session {
    /// The address of the host, if the requests go over the API.
    pub fn server(&self) -> Option<String> {
        match &self.channel {
            Channel::Api(client) => Some(client.origin()),
            Channel::Database(..) => None,
        }
    }

    /// The tenant that the command or its profile names.
    pub fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// Makes the following requests about this tenant.
    pub fn choose_tenant(&mut self, tenant: uuid::Uuid) {
        self.tenant = Some(tenant.to_string());
    }

    pub async fn call<O: Operation>(&self, request: O) -> anyhow::Result<O::Answer> {
        self.call_once(request, None, None).await
    }

    pub async fn call_once<O: Operation>(
        &self,
        request: O,
        idempotency_key: Option<String>,
        file: Option<waybill_uploads::Content>,
    ) -> anyhow::Result<O::Answer> {
        let result =
            self.send(O::ROUTE, serde_json::to_value(request)?, self.tenant.clone(), idempotency_key, file).await;
        serde_json::from_value(result?).context(
            "the request succeeded, but the response cannot be read; use the same version of waybill as \
                 the host",
        )
    }

    pub async fn download<O: Operation>(&self, request: O) -> anyhow::Result<Download> {
        let (route, input, tenant) = (O::ROUTE, serde_json::from_value(json!(request))?, self.tenant.clone());
        Ok(match &self.channel {
            Channel::Api(client) => Box::pin(client.download(&route, input, tenant.as_deref())).await?,
            Channel::Database(gateway, caller) => {
                let call = Call { operation: route.name, input, tenant, idempotency_key: None, caller: caller.clone() };
                gateway.download(call).await?
            }
        })
    }

    fn send(
        &self,
        route: Route,
        input: Value,
        tenant: Option<String>,
        idempotency_key: Option<String>,
        file: Option<waybill_uploads::Content>,
    ) -> BoxFuture<'_, anyhow::Result<Value>> {
        Box::pin(async move {
            let input = serde_json::from_value(input)?;
            Ok(match &self.channel {
                Channel::Api(client) => client.call(&route, input, tenant.as_deref(), idempotency_key, file).await?,
                Channel::Database(gateway, caller) => {
                    gateway
                        .perform_with(
                            Call { operation: route.name, input, tenant, idempotency_key, caller: caller.clone() },
                            file,
                        )
                        .await?
                }
            })
        })
    }
}

/// True if a request was refused, and in the wanted way.
pub(super) fn is_refusal(error: &anyhow::Error, is_wanted: impl Fn(&Refusal) -> bool) -> bool {
    matches!(error.downcast_ref(), Some(OperationError::Refused(refusal)) if is_wanted(refusal))
}
