//! The routes, and what every request gets: an id, a span, its client's address, and safe headers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{MethodFilter, get, on, post};
use axum::{Extension, Router};
use tokio::time::Instant;
use tracing::Instrument;
use waybill_api::ENDPOINTS;
use waybill_telemetry::{metric, trace};

use crate::connections::Connection;
use crate::input::{Fields, text};
use crate::problem::Problem;
use crate::site::{Site, Visit};
use crate::{calls, console, docs_page, health, openapi, sign_in};

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn router(site: &Arc<Site>, api: bool) -> Router {
    let health = Router::new()
        .route("/livez", get("ok\n"))
        .route("/readyz", get(health::ready))
        .route("/metrics", get(health::metrics));
    if api { health.merge(api_routes()) } else { health }
        .fallback(async || {
            Problem::new(404, "NoSuchRoute", "there is no such route; hosts with the role api list theirs at /v1/docs")
        })
        .method_not_allowed_fallback(async || {
            Problem::new(
                405,
                "MethodNotAllowed",
                "this method is not allowed here; the Allow header lists the supported methods",
            )
        })
        .layer(middleware::from_fn_with_state(Arc::clone(site), around))
        .with_state(Arc::clone(site))
}

fn api_routes() -> Router<Arc<Site>> {
    let mut router = Router::new()
        .route("/assets/{name}", get(console::asset))
        .route("/actions/{name}", post(console::action))
        .route("/login/token", post(sign_in::by_token))
        .route("/login", get(sign_in::begin))
        .route("/login/callback", get(sign_in::callback))
        .route("/login/link", get(sign_in::by_link))
        .route("/logout", post(sign_in::end))
        .route("/v1/docs", get(docs_page::show))
        .route(
            "/v1/openapi.json",
            get(async || ([(header::CONTENT_TYPE, "application/json")], format!("{:#}\n", *openapi::DOCUMENT))),
        );
    for path in waybill_console::PATHS {
        router = router.route(path, get(console::page));
    }
    for endpoint in ENDPOINTS {
        let method = match endpoint.route.method {
            "GET" => MethodFilter::GET,
            "PUT" => MethodFilter::PUT,
            "PATCH" => MethodFilter::PATCH,
            _ => MethodFilter::POST,
        };
        let fields = Arc::new(Fields::of(endpoint));
        let handler = move |State(site), Extension(visit), request| calls::handle(site, visit, fields, request);
        router = router.route(&format!("/v1{}", endpoint.route.path), on(method, handler));
    }
    router
}

async fn around(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<SocketAddr>,
    Extension(connection): Extension<Arc<Connection>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_plain = |id: &&str| {
        (1..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let request_id = text(request.headers(), "x-request-id")
        .filter(is_plain)
        .map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned);
    connection.note_use();
    let address = client_address(&site, peer.ip(), request.headers());
    let visit = Visit { request_id: request_id.clone(), address, connection, place: Arc::default() };
    // The route's pattern is recorded and never the path, which may contain a secret.
    let route = request.extensions().get::<MatchedPath>().map_or("other", MatchedPath::as_str).to_owned();
    let method = ["GET", "POST", "PUT", "PATCH"].into_iter().find(|known| request.method() == known).unwrap_or("other");
    // The span has this level so that the request's id is in every log line, under any filter.
    let span = trace::continued(
        tracing::error_span!("request", %request_id, %method, %route),
        text(request.headers(), "traceparent"),
    );
    request.extensions_mut().insert(visit.clone());

    let began = Instant::now();
    let mut response = next.run(request).instrument(span.clone()).await;
    drop(visit);
    let status = response.status().as_u16();
    span.in_scope(|| {
        if method == "GET" && status < 400 {
            tracing::debug!(status, "answered");
        } else {
            tracing::info!(status, "answered");
        }
    });
    metrics::histogram!(metric::REQUEST_SECONDS, "method" => method, "route" => route, "status" => status.to_string())
        .record(began.elapsed());

    let headers = response.headers_mut();
    if let Ok(id) = request_id.try_into() {
        headers.insert("x-request-id", id);
    }
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// The nearest forwarding address that is not a trusted proxy. Earlier entries could be forged by the client.
fn client_address(site: &Site, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
    let forwarded =
        headers.get_all("x-forwarded-for").iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let (mut address, mut earlier) = (peer.to_canonical(), forwarded.rev());
    while site.proxies.iter().any(|proxy| proxy.contains(&address))
        && let Some(before) = earlier.next().and_then(forwarded_address)
    {
        address = before;
    }
    address
}

/// Some proxies add the client's port, or put an IPv6 address in brackets.
fn forwarded_address(entry: &str) -> Option<IpAddr> {
    let entry = entry.trim();
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    let address = bare.parse::<IpAddr>().or_else(|_| entry.parse::<SocketAddr>().map(|socket| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}
