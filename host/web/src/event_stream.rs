//! Serves server-sent events by polling the operation that reads the event stream.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tracing::{Instrument, Span};
use waybill_api::Call;
use waybill_api::requests::job_reads::EventBatch;
use waybill_operations::OperationError;

use crate::authenticate;
use crate::input::text;
use crate::problem::Problem;
use crate::site::{MOST_STREAMS, Site};

const EVERY: Duration = Duration::from_millis(500);

struct Follower {
    site: Arc<Site>,
    headers: HeaderMap,
    call: Call,
    caught_up: bool,
    _place: OwnedSemaphorePermit,
}

pub(crate) async fn open(site: Arc<Site>, headers: HeaderMap, mut call: Call) -> Result<Response, Problem> {
    let place = Arc::clone(&site.streams).try_acquire_owned();
    let place = place.map_err(|_| {
        Problem::new(429, "TooManyRequests", format!("this host has {MOST_STREAMS} open streams already"))
    })?;
    call.input.extend(text(&headers, "last-event-id").map(|id| ("cursor".to_owned(), id.into())));
    let (stop, span) = (site.stop.clone(), Span::current());
    let mut follower = Follower { site, headers, call, caught_up: false, _place: place };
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
        let before = self.call.input.insert("cursor".to_owned(), batch.next.clone().into());
        // An id alone is no event, but the client resumes from it.
        if events.is_empty() && before.is_none_or(|before| before != batch.next) {
            events.push(Event::default().id(batch.next));
        }
        self.caught_up = batch.caught_up;
        Ok(events)
    }
}
