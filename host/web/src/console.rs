//! Serves the console's pages, files and actions to those who are signed in.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use tracing::Instrument as _;
use waybill_api::ENDPOINTS;
use waybill_console::{Preferences, Reply};

use crate::authenticate::{self, cookie};
use crate::page::ErrorPage;
use crate::problem::Problem;
use crate::site::{Site, Visit};
use crate::{input, sign_in};

pub(crate) async fn page(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ErrorPage> {
    let caller = match authenticate::person(&site, &visit, &headers, None).await {
        Err(problem) if problem.status() == StatusCode::UNAUTHORIZED => {
            return Ok(sign_in::form(&site, "").into_response());
        }
        caller => caller?,
    };
    let visit = waybill_console::Visit::begin(
        &site.gateway,
        caller,
        preferences(&headers),
        uri.query().unwrap_or_default().as_bytes(),
    )
    .await?;
    // A delivery key in the path can have any character.
    let path = percent_encoding::percent_decode_str(uri.path()).decode_utf8_lossy();
    Ok(match waybill_console::show(visit, &path).await {
        Reply::Html { status, text } => (StatusCode::from_u16(status).unwrap_or_default(), Html(text)).into_response(),
        Reply::Csv { name, text } => (
            [
                (header::CONTENT_TYPE, "text/csv; charset=utf-8".as_bytes()),
                // As bytes, because a header from a string must be ASCII.
                (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.csv\"").as_bytes()),
            ],
            text,
        )
            .into_response(),
    })
}

/// Like every write, an action needs the header `Idempotency-Key`, which another site cannot make a browser send.
pub(crate) async fn action(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Html<String>, Problem> {
    let ((parts, body), route) =
        (request.into_parts(), ENDPOINTS.iter().map(|endpoint| endpoint.route).find(|route| route.name == name));
    let caller = authenticate::person(&site, &visit, &parts.headers, route.map(|route| route.name)).await?;
    let (key, mut fields) =
        (input::idempotency_key(&parts.headers)?, format!("{}&", parts.uri.query().unwrap_or_default()).into_bytes());
    let upload = if route.is_some_and(|route| route.takes_file) {
        Some((input::content(&parts.headers, body)?, site.uploads.take(&caller.name, &visit.connection)?))
    } else {
        let most = route.map_or(waybill_api::Route::SMALL_BODY_BYTES, |route| route.most_body_bytes);
        fields.extend(input::bounded_body(&parts.headers, body, most).await?);
        None
    };
    let tasks = site.tasks.clone();
    let perform = async move {
        let ((file, _upload_place), _request_place) = (upload.unzip(), visit.place);
        let visit = waybill_console::Visit::begin(&site.gateway, caller, preferences(&parts.headers), &fields).await?;
        Ok(Html(waybill_console::perform(&visit, &name, key, file).await))
    };
    tasks
        .spawn(perform.in_current_span())
        .await
        .map_err(|_| Problem::new(503, "Unavailable", "the request was interrupted"))?
}

pub(crate) async fn asset(Path(name): Path<String>) -> Result<impl IntoResponse, StatusCode> {
    let (kind, content) = waybill_console::asset(&name).ok_or(StatusCode::NOT_FOUND)?;
    Ok(([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "max-age=60")], content))
}

fn preferences(headers: &HeaderMap) -> Preferences {
    Preferences {
        zone: cookie(headers, "waybill_zone").and_then(|name| name.to_owned().try_into().ok()).unwrap_or_default(),
        theme: cookie(headers, "waybill_theme").map(str::to_owned),
    }
}
