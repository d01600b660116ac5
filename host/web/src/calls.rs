//! Handles an HTTP request for an API operation, by passing it to the gateway.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use serde_json::{Map, Value};
use tracing::Instrument;
use waybill_api::requests::job_reads::{DownloadHistory, FollowEvents};
use waybill_api::{Call, Operation, Route};

use crate::input::{Fields, text};
use crate::problem::Problem;
use crate::site::{Site, Visit};
use crate::{authenticate, download, event_stream};

pub(crate) async fn handle(
    site: Arc<Site>,
    visit: Visit,
    fields: Arc<Fields>,
    request: Request,
) -> Result<Response, Problem> {
    let ((mut parts, body), route) = (request.into_parts(), &fields.route);
    let caller = authenticate::caller(&site, &visit, &parts.headers, Some(route.name)).await?;
    let mut call = Call { operation: route.name, input: Map::new(), tenant: None, idempotency_key: None, caller };
    let file = match fields.read(&mut call, &mut parts, body).await {
        Ok(file) => file,
        Err(problem) => {
            if route.writes() {
                site.gateway.record_refusal(route, call, &problem.0.code).await?;
            }
            return Err(problem);
        }
    };
    if route.gives_file {
        let place = site.downloads.take(&call.caller.name, &visit.connection)?;
        let stopped = site.stop.clone().cancelled_owned();
        // The call runs in a task of its own, so that the audit log gets the outcome even if the client disconnects.
        let opened = site.tasks.clone().spawn(async move { site.gateway.download(call).await }.in_current_span()).await;
        let opened = opened.map_err(|_| Problem::new(503, "Unavailable", "the request was interrupted"))??;
        return Ok(download::response(opened, stopped, place));
    }
    let place = file.as_ref().map(|_| site.uploads.take(&call.caller.name, &visit.connection)).transpose()?;
    if route.name == FollowEvents::ROUTE.name
        && text(&parts.headers, "accept").is_some_and(|types| types.contains("text/event-stream"))
    {
        return event_stream::open(site, &visit, parts.headers, call).await;
    }
    // The call runs in a task of its own, so that a client that disconnects cannot interrupt a write.
    let performed = site
        .tasks
        .clone()
        .spawn(
            async move {
                let _places = (place, visit.place);
                site.gateway.perform_with(call, file).await
            }
            .in_current_span(),
        )
        .await;
    let answer = performed.map_err(|_| Problem::new(503, "Unavailable", "the request was interrupted"))??;
    Ok(respond(route, &answer))
}

fn respond(route: &Route, answer: &Value) -> Response {
    let field = |pointer| answer.pointer(pointer).and_then(Value::as_str);
    let is_pending = field("/outcome").is_some_and(|outcome| route.pending.contains(&outcome));
    let status = if is_pending { StatusCode::ACCEPTED } else { StatusCode::from_u16(route.status).unwrap_or_default() };
    let created =
        field("/replacement").or(field("/job")).zip(field("/tenant")).filter(|_| status == StatusCode::CREATED);
    let download = field("/job/job").filter(|_| route.name == DownloadHistory::ROUTE.name);
    let headers = [
        field("/etag").map(|tag| (header::ETAG, tag.to_owned())),
        created.map(|(job, tenant)| (header::LOCATION, format!("/v1/jobs/{job}?tenant={tenant}"))),
        download.map(|job| (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{job}.json\""))),
    ];
    (
        status,
        [(header::CONTENT_TYPE, "application/json")],
        AppendHeaders(headers.into_iter().flatten()),
        format!("{answer}\n"),
    )
        .into_response()
}
