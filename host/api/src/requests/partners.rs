//! Requests that need a worker's bundles: showing partners, checking their servers, and trying their queries and files.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_operations::partners::{
    self, DestinationSetup, PartnerDetails, PartnerSummary, Preview, PreviewOptions, Sample, Trial, TrialRequest,
};
use waybill_operations::{Message, OperationError, RefusalKind, destinations, jobs, server_check};
use waybill_remote::Finding;
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;

use super::fields::Done;
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List the bundles of a worker, with their destinations and problems.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListPartners {
    /// Also list the retired destinations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Partners {
    pub directory: String,
    pub items: Vec<PartnerSummary>,
}

impl Operation for ListPartners {
    type Answer = Partners;
    const ROUTE: Route =
        Route { scope: Scope::Installation, at_worker: true, ..Route::get("partner.list", "/partners") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let items = partners::list(&context.pool, &context.bundles().await?, self.retired).await?;
        Ok(Partners { directory: context.partners.path.display().to_string(), items })
    }
}

/// Show one bundle: contract, names, limits, destinations, and the checks of their servers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowPartner {
    /// The bundle's directory, or its partner's name.
    pub partner: String,
}

impl Operation for ShowPartner {
    type Answer = PartnerDetails;
    const ROUTE: Route =
        Route { scope: Scope::Installation, at_worker: true, ..Route::get("partner.show", "/partners/{partner}") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        partners::show(&context.pool, &context.bundles().await?, &self.partner).await
    }
}

/// Check a destination's server against its contract, with scratch files, and record the result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckServer {
    /// The destination's name or id.
    pub destination: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServerCheck {
    pub destination: Uuid,
    pub partner: String,
    /// `Agrees`, `Contradicts`, `NotPossible`, `QueryRefused` or `QueryNotAsked`.
    pub outcome: String,
    /// Something could not be reached, so another check may pass.
    pub retry: bool,
    pub findings: Vec<Finding>,
    pub queries: Vec<Finding>,
    /// The whole report in words.
    pub text: String,
    #[serde(flatten)]
    pub more: BTreeMap<String, Value>,
}

impl Operation for CheckServer {
    type Answer = ServerCheck;
    const ROUTE: Route = Route {
        scope: Scope::Granted,
        login: Role::Worker,
        at_worker: true,
        ..Route::post("destination.check", "/destinations/{destination}/checks", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (bundles, tenants) = (context.bundles().await?, context.caller.grants.tenants(Self::ROUTE.role));
        let (manifest, destination) =
            partners::find(&context.pool, &bundles, tenants.as_deref(), &self.destination).await?;
        let destination = &bundles.connectable(destination, manifest).await?;
        let report = server_check::check(&context.pool, destination, manifest, context.by()).await?;
        let mut document: serde_json::Map<_, _> = serde_json::from_value(serde_json::to_value(&report)?)?;
        document.insert("text".to_owned(), server_check::in_words(&report, destination, manifest).into());
        document.insert("retry".to_owned(), (report.refusal == Some(RefusalKind::TryAgain)).into());
        Ok(serde_json::from_value(document.into())?)
    }
}

/// Run a destination's query, and show its first rows. Nothing is built or sent.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TryQuery {
    /// The destination's name or id.
    pub destination: String,
    /// Its name in destinations.toml. Optional if there is only one.
    pub query: Option<String>,
    /// By default the parameters of the next scheduled run.
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// How many, from 1 to 100; 5 by default.
    #[schemars(range(min = 1, max = 100))]
    pub rows: Option<u8>,
}

impl Operation for TryQuery {
    type Answer = Sample;
    const ROUTE: Route = Route {
        at_worker: true,
        confidential: true,
        ..Route::post("destination.try_query", "/destinations/{destination}/samples", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let rows @ 1..=100 = self.rows.unwrap_or(5) else {
            return Err(OperationError::invalid("rows must be from 1 to 100"));
        };
        let bundles = context.bundles().await?;
        let (_, destination) =
            partners::find(&context.pool, &bundles, Some(&[context.tenant]), &self.destination).await?;
        let request = TrialRequest { scope: self.scope, ..TrialRequest::default() };
        let trial = Trial::read(&context.pool, destination, request).await?;
        partners::sample(destination, self.query.as_deref(), trial, rows.into()).await
    }
}

/// Build a destination's file, and show its name, size and first lines.
///
/// Nothing is sent, no job is created, and no serial number is used. For a destination with a schedule, it is the file
/// of the next run. A preview takes at most 30 seconds and 64 MiB.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewFile {
    /// The destination's name or id.
    pub destination: String,
    /// By default the one that runs next.
    pub schedule: Option<String>,
    /// Parameters of the query. They override the schedule's.
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// By default that of the next scheduled run, or `preview`.
    pub delivery_key: Option<String>,
    /// How many, from 1 to 100; 10 by default.
    #[schemars(range(min = 1, max = 100))]
    pub lines: Option<u8>,
    /// Also return the whole content, up to 4 MiB, as it is before compression and encryption. This also needs the role
    /// `downloader`.
    #[serde(default)]
    pub with_content: bool,
}

impl Operation for PreviewFile {
    type Answer = Preview;
    const ROUTE: Route =
        Route { name: "destination.preview", path: "/destinations/{destination}/previews", ..TryQuery::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { destination: typed, schedule, scope, delivery_key, lines, with_content } = self;
        let lines @ 1..=100 = lines.unwrap_or(10) else {
            return Err(OperationError::invalid("lines must be from 1 to 100"));
        };
        if with_content && !context.has_role(AccessRole::Downloader) {
            let text = format!(
                "the whole content also needs the role downloader, which {} does not have; ask an admin",
                context.by()
            );
            return Err(crate::authorize::forbidden("Forbidden", text));
        }
        let served = if let Some(served) = context.served(&typed) {
            served
        } else {
            let bundles = context.bundles().await?;
            let (manifest, found) = partners::find(&context.pool, &bundles, Some(&[context.tenant]), &typed).await?;
            let crate::PartnersDirectory { compiled, signatures, .. } = &context.partners;
            partners::load(&bundles.directory_of(found), manifest, found.id, compiled, signatures.as_ref()).await?
        };
        let trial =
            Trial::read(&context.pool, &served.destination, TrialRequest { schedule, scope, delivery_key }).await?;
        partners::preview(&served, trial, PreviewOptions { lines: lines.into(), with_content }).await
    }
}

/// Show what a destination's bundle says: its server, folder and queries, its keys' fingerprints, and which files to edit.
///
/// The queries, and paths on the host, are shown only to the role operator.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowSetup {
    /// The destination's name or id.
    pub destination: String,
}

impl Operation for ShowSetup {
    type Answer = DestinationSetup;
    const ROUTE: Route =
        Route { at_worker: true, ..Route::get("destination.show_setup", "/destinations/{destination}/setup") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let for_operator = context.caller.grants.allow(AccessRole::Operator, Some(context.tenant));
        if let Some(served) = context.served(&self.destination) {
            let directory = context.partners.path.join(&served.bundle.directory);
            return partners::setup(
                &context.pool,
                &served.bundle.manifest,
                &served.destination,
                &directory,
                for_operator,
            )
            .await;
        }
        let id = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let bundles = context.bundles().await?;
        let found = bundles.all.iter().filter(|bundle| bundle.problems.is_empty()).find_map(|bundle| {
            bundle
                .manifest
                .as_ref()
                .zip(bundle.destinations.iter().find(|one| (one.id, one.tenant) == (id, context.tenant)))
        });
        let text = "this host has no bundle for the destination, or refuses the one that it has";
        let (manifest, found) = found.ok_or_else(|| OperationError::conflict("NoBundle", Message::new(text)))?;
        partners::setup(&context.pool, manifest, found, &bundles.directory_of(found), for_operator).await
    }
}

/// Search a destination for names that match the key of a job that is blocked by recovery mode after a restore.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchDestination {
    /// The destination's name or id.
    pub destination: String,
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Search {
    pub job: Uuid,
    /// Names that show the job's key.
    pub found: Vec<String>,
    /// Where final names do not show the key: the files that are there. They may be of any delivery.
    pub of_any_key: Vec<String>,
}

impl Operation for SearchDestination {
    type Answer = Done<Search>;
    const ROUTE: Route = Route {
        at_worker: true,
        ..Route::post("destination.search", "/destinations/{destination}/searches", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = jobs::find(&context.pool, context.job(&self.job).await?).await?;
        if destinations::existing(&context.pool, context.tenant, &self.destination).await? != job.destination {
            return Err(OperationError::invalid(format!("the job goes to the destination {}", job.destination)));
        }
        let found = jobs::search_for_job_in_recovery_mode(&context.pool, &context.bundles().await?, &job).await?;
        let sentence = if !found.of_the_key.is_empty() {
            format!("These files at the partner match the job's key: {}.", found.of_the_key.join(", "))
        } else if found.names_show_the_key {
            "No file at the partner matches the job's key; they may already have collected it.".to_owned()
        } else {
            let there = match found.of_any_key.as_slice() {
                [] => "No such file is there now.".to_owned(),
                names => format!("These files are there, and could belong to any delivery: {}.", names.join(", ")),
            };
            format!(
                "This partner's file names do not show the key, so only the partner or a file's content can tell whether this job was delivered. {there}"
            )
        };
        Ok(Done::new("Looked", sentence, Search { job: job.id, found: found.of_the_key, of_any_key: found.of_any_key }))
    }
}
