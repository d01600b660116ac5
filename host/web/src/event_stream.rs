//! Serves server-sent events by polling the operation that reads the event stream.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use serde_json::json;
use tokio::time::Instant;
use tracing::{Instrument, Span};
use waybill_api::Call;
use waybill_api::requests::job_reads::EventBatch;
use waybill_operations::OperationError;
use waybill_store::Timestamp;

use crate::authenticate;
use crate::input::text;
use crate::places::Place;
use crate::problem::Problem;
use crate::site::{Site, Visit};

const EVERY: Duration = Duration::from_millis(500);
/// The type of an event that only gives the client an id from which to resume.
const POSITION: &str = "stream.position";
/// How often a client that gets no events is sent a new cursor, so that a purge does not remove the position from which
/// it would resume. The interval is fixed, because a new cursor at each change would reveal when other tenants are
/// active.
const POSITION_EVERY: Duration = Duration::from_hours(1);

struct Follower {
    site: Arc<Site>,
    headers: HeaderMap,
    call: Call,
    caught_up: bool,
    last_sent: Option<Instant>,
    _place: Place,
}

pub(crate) async fn open(
    site: Arc<Site>,
    visit: &Visit,
    headers: HeaderMap,
    mut call: Call,
) -> Result<Response, Problem> {
    let place = site.streams.take(&call.caller.name, &visit.connection)?;
    call.input.extend(text(&headers, "last-event-id").map(|id| ("cursor".to_owned(), id.into())));
    let (stop, span) = (site.stop.clone(), Span::current());
    let mut follower = Follower { site, headers, call, caught_up: false, last_sent: None, _place: place };
    // The first read comes before the response begins, so that a refusal gets its own HTTP status.
    let first = follower.read().await?;
    let later = stream::unfold(follower, move |follower| follower.next().instrument(span.clone()));
    let events = stream::iter([first])
        .chain(later)
        .flat_map(stream::iter)
        .map(Ok::<_, Infallible>)
        .take_until(stop.cancelled_owned());
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::default())).into_response())
}

impl Follower {
    /// Any failure ends the stream. The client then connects again, and is told why.
    async fn next(mut self) -> Option<(Vec<Event>, Self)> {
        if self.caught_up {
            tokio::time::sleep(EVERY).await;
        }
        authenticate::bearer(&self.site, &self.headers).await.ok()?.filter(|bearer| bearer.valid)?;
        Some((self.read().await.ok()?, self))
    }

    async fn read(&mut self) -> Result<Vec<Event>, Problem> {
        let batch: EventBatch = serde_json::from_value(self.site.gateway.perform(self.call.clone()).await?)
            .map_err(OperationError::from)?;
        let mut events: Vec<_> = batch
            .items
            .iter()
            .map(|one| Event::default().id(&one.id).event(&one.event.kind).data(json!(one.event).to_string()))
            .collect();
        self.call.input.insert("cursor".to_owned(), batch.next.clone().into());
        // The position event carries data, because some clients treat a frame with only an id as an event, and then
        // fail to parse it.
        if events.is_empty() && self.last_sent.is_none_or(|at| at.elapsed() >= POSITION_EVERY) {
            let timestamp = Timestamp(waybill_telemetry::wall_clock());
            let data = json!({ "type": POSITION, "timestamp": timestamp, "data": {} });
            events.push(Event::default().id(batch.next).event(POSITION).data(data.to_string()));
        }
        if !events.is_empty() {
            self.last_sent = Some(Instant::now());
        }
        self.caught_up = batch.caught_up;
        Ok(events)
    }
}
