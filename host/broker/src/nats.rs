//! NATS JetStream as the broker: a work-queue stream, a subject and a shared pull consumer for each destination.
//!
//! Only [`Nats::ensure_stream`] creates the stream, so that its caller learns of every loss. Priorities decide the order
//! in which wake-ups leave the outbox, and nothing after that.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_nats::connection::State;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::context::{CreateStreamErrorKind, GetStreamErrorKind, PublishError, PublishErrorKind};
use async_nats::jetstream::stream::{self, ConsumerErrorKind, DiscardPolicy, RetentionPolicy, StorageType};
use async_nats::jetstream::{self, AckKind, ErrorCode};
use async_nats::{Client, Event, HeaderMap};
use futures::future::{BoxFuture, try_join_all};
use futures::{StreamExt, TryStreamExt};
use time::OffsetDateTime;
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use waybill_rules::ids::JobId;

use crate::nats_settings::NatsSettings;
use crate::wakeup::{BrokerError, Hold, Published, Wakeup};

const STREAM: &str = "WAYBILL";
const SUBJECTS: &str = "waybill.wake.*";
/// A subject outside the stream. Its messages only shorten the workers' wait.
const HINT: &str = "waybill.hint";
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
const SIZE_REFUSED: [ErrorCode; 3] = [
    ErrorCode::STREAM_MAX_BYTES_REQUIRED,
    ErrorCode::STREAM_MAX_STREAM_BYTES_EXCEEDED,
    ErrorCode::STORAGE_RESOURCES_EXCEEDED,
];

/// A connection to NATS that reconnects by itself. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Nats(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    client: Client,
    context: jetstream::Context,
    place: String,
    /// Why the last try to connect failed, as the end of a sentence. It is empty after a success.
    trouble: watch::Receiver<String>,
    replicas: u8,
    max_bytes: Option<u32>,
    /// The cached consumers by destination, each with the time at which its stream was created.
    consumers: Mutex<HashMap<Uuid, (OffsetDateTime, PullConsumer)>>,
    hinted: Arc<Notify>,
    _hints: AbortOnDropHandle<()>,
}

impl Nats {
    /// Creates the connection. It succeeds even while no server answers.
    pub fn connect(settings: &NatsSettings) -> BoxFuture<'_, Result<Self, async_nats::Error>> {
        Box::pin(async move {
            let (servers, options) = settings.options()?;
            let places: Vec<_> = servers.iter().map(|server| format!("{}:{}", server.host(), server.port())).collect();
            let (report, trouble) = watch::channel(String::new());
            let client = options
                .name("waybill")
                .ping_interval(Duration::from_secs(5))
                .retry_on_initial_connect()
                .event_callback(move |event| {
                    match event {
                        Event::Connected => drop(report.send_replace(String::new())),
                        Event::ClientError(error) => drop(report.send_replace(format!(" ({error})"))),
                        Event::ServerError(error) => tracing::warn!(%error, "NATS reports an error"),
                        _ => {}
                    }
                    std::future::ready(())
                })
                .connect(&*servers)
                .await?;
            let (mut hints, hinted) = (client.subscribe(HINT).await?, Arc::new(Notify::new()));
            let notify = Arc::clone(&hinted);
            let hints = tokio::spawn(async move {
                while hints.next().await.is_some() {
                    notify.notify_one();
                }
            });
            let place = places.join(", ");
            if !matches!(tokio::time::timeout(ANSWER_WITHIN, client.flush()).await, Ok(Ok(()))) {
                let why = trouble.borrow().clone();
                tracing::error!(
                    "the broker, NATS at {place}, cannot be reached or refuses the login{why}; jobs wait until it answers"
                );
            }
            let context = jetstream::new(client.clone());
            Ok(Self(Arc::new(Connection {
                client,
                context,
                place,
                trouble,
                replicas: settings.replicas,
                max_bytes: settings.max_bytes,
                consumers: Mutex::default(),
                hinted,
                _hints: AbortOnDropHandle::new(hints),
            })))
        })
    }

    /// Whether the server answers a question about our stream. A server without JetStream does not.
    ///
    /// It does not ask about the account, because the library cannot read that answer from version 2.9 of the server.
    pub async fn is_usable(&self) -> bool {
        self.ask("has_stream", Box::pin(self.has_stream())).await.is_ok()
    }

    async fn has_stream(&self) -> Result<bool, async_nats::Error> {
        let Err(error) = self.0.context.get_stream(STREAM).await else { return Ok(true) };
        match error.kind() {
            GetStreamErrorKind::JetStream(said) if said.error_code() == ErrorCode::STREAM_NOT_FOUND => Ok(false),
            _ => Err(format!("{error}; check that JetStream is on (`nats-server -js`) for this account").into()),
        }
    }

    fn is_connected(&self) -> bool {
        self.0.client.connection_state() == State::Connected
    }

    /// Creates the stream if it is missing, and returns true if it did. Every wake-up of an earlier stream is then
    /// lost.
    pub fn ensure_stream(&self) -> BoxFuture<'_, Result<bool, BrokerError>> {
        self.ask(
            "ensure_stream",
            Box::pin(async move {
                if self.has_stream().await? {
                    return Ok(false);
                }
                let config = stream::Config {
                    name: STREAM.to_owned(),
                    subjects: vec![SUBJECTS.to_owned()],
                    retention: RetentionPolicy::WorkQueue,
                    storage: StorageType::File,
                    duplicate_window: Duration::from_mins(10),
                    num_replicas: self.0.replicas.into(),
                    max_bytes: self.0.max_bytes.map_or(-1, i64::from),
                    // A full stream refuses a wake-up, which then stays in the outbox, and drops none that it has.
                    discard: DiscardPolicy::New,
                    ..stream::Config::default()
                };
                let Err(error) = self.0.context.create_stream(config).await else { return Ok(true) };
                Err(match error.kind() {
                    CreateStreamErrorKind::JetStream(said) if SIZE_REFUSED.contains(&said.error_code()) => {
                        format!("{error}; set [broker] max_bytes to a size that the account allows").into()
                    }
                    _ => error.into(),
                })
            }),
        )
    }

    pub(crate) fn hinted(&self) -> Arc<Notify> {
        Arc::clone(&self.0.hinted)
    }

    /// Publishes a page of wake-ups, given as pairs of message id and job. `queued` maps each job that still needs a
    /// wake-up to its destination.
    pub(crate) fn publish<'a>(
        &'a self,
        page: &'a [(Uuid, Uuid)],
        queued: HashMap<Uuid, Uuid>,
    ) -> BoxFuture<'a, Result<Vec<Published>, BrokerError>> {
        self.ask(
            "publish",
            Box::pin(async move {
                let each: Vec<_> = page
                    .iter()
                    .map(|(message, job)| self.publish_one(*message, JobId(*job), queued.get(job).copied()))
                    .collect();
                let published = try_join_all(each).await?;
                self.0.client.publish(HINT, "".into()).await?;
                Ok(published)
            }),
        )
    }

    async fn publish_one(
        &self,
        message: Uuid,
        JobId(job): JobId,
        destination: Option<Uuid>,
    ) -> Result<Published, PublishError> {
        let Some(destination) = destination else { return Ok(Published::NothingToWake) };
        let mut headers = HeaderMap::new();
        headers.insert(async_nats::header::NATS_MESSAGE_ID, message.to_string());
        let sent = self.0.context.publish_with_headers(subject(destination), headers, job.to_string().into()).await?;
        Ok(if sent.await?.duplicate { Published::Duplicate } else { Published::Accepted })
    }

    /// Asks the stream which destinations have anything, and gives each of those its share.
    pub(crate) fn receive<'a>(
        &'a self,
        served: &'a [Uuid],
        most: usize,
        hold: Duration,
    ) -> BoxFuture<'a, Result<Vec<Wakeup>, BrokerError>> {
        self.ask(
            "receive",
            Box::pin(async move {
                let stream = self.0.context.get_stream_no_info(STREAM).await?;
                let info = stream.info_with_subjects(SUBJECTS).await?;
                let created = info.info.created;
                let filled: HashSet<String> = info.map_ok(|(subject, _)| subject).try_collect().await?;
                let asked: Vec<Uuid> =
                    served.iter().copied().filter(|destination| filled.contains(&subject(*destination))).collect();
                // Any worker may delete the consumer of a destination without wake-ups.
                self.0.consumers.lock().await.retain(|destination, _| asked.contains(destination));
                let (mut received, mut failure) = (Vec::new(), None);
                for (index, destination) in asked.iter().copied().enumerate() {
                    let share = most.saturating_sub(received.len()).div_ceil(asked.len() - index);
                    if share == 0 {
                        break;
                    }
                    // A failure at one destination must not block the wake-ups of the others.
                    let fetched = async {
                        // The consumer is taken out of the cache, and put back only if the fetch succeeds.
                        let kept = self.0.consumers.lock().await.remove(&destination).filter(|(of, _)| *of == created);
                        let consumer = match kept {
                            Some((_, consumer)) => consumer,
                            None => open_consumer(&stream, destination, hold, &filled).await?,
                        };
                        fetch(&consumer, destination, share, &mut received).await?;
                        self.0.consumers.lock().await.insert(destination, (created, consumer));
                        Ok::<_, async_nats::Error>(())
                    };
                    if let Err(error) = fetched.await {
                        failure = Some(format!("destination {destination}: {error}"));
                    }
                }
                match failure {
                    Some(error) if received.is_empty() => return Err(error.into()),
                    Some(error) => tracing::warn!(%error, "could not receive job notifications for every destination"),
                    None => {}
                }
                Ok(received)
            }),
        )
    }

    /// Settles a wake-up or, with a delay, hands it back.
    pub(crate) fn answer<'a>(
        &'a self,
        reply: &'a str,
        delay: Option<Duration>,
    ) -> BoxFuture<'a, Result<bool, BrokerError>> {
        let kind = delay.map_or(AckKind::Ack, |delay| AckKind::Nak(Some(delay).filter(|delay| !delay.is_zero())));
        self.ask(
            "answer",
            Box::pin(async move { Ok(self.0.client.request(reply.to_owned(), kind.into()).await.map(|_| true)?) }),
        )
    }

    fn ask<'a, T: 'a>(
        &'a self,
        act: &'static str,
        request: BoxFuture<'a, Result<T, async_nats::Error>>,
    ) -> BoxFuture<'a, Result<T, BrokerError>> {
        Box::pin(async move {
            let named = |what: &str| format!("NATS at {}: {what}", self.0.place).into();
            if !self.is_connected() {
                let why = format!("not connected{}", self.0.trouble.borrow().as_str());
                return Err(BrokerError::Unreachable { act, source: named(&why) });
            }
            let late = |_| BrokerError::Unanswered { act, source: named("no answer in time") };
            tokio::time::timeout(ANSWER_WITHIN, request).await.map_err(late)?.map_err(|error| {
                let source = named(&error.to_string());
                match error.downcast_ref().map(PublishError::kind) {
                    Some(PublishErrorKind::StreamNotFound) => BrokerError::Unreachable { act, source },
                    Some(PublishErrorKind::TimedOut | PublishErrorKind::BrokenPipe) => {
                        BrokerError::Unanswered { act, source }
                    }
                    _ => BrokerError::Refused { act, source },
                }
            })
        })
    }
}

fn subject(destination: Uuid) -> String {
    format!("waybill.wake.{destination}")
}

/// If the account allows no further consumer, this deletes one of a destination that has no wake-ups. That loses nothing,
/// because a work queue keeps each message until it is acknowledged. `filled` has the subjects with wake-ups.
async fn open_consumer(
    stream: &stream::Stream<()>,
    destination: Uuid,
    hold: Duration,
    filled: &HashSet<String>,
) -> Result<PullConsumer, async_nats::Error> {
    let (name, config) = (destination.to_string(), consumer_config(destination, hold));
    let error = match stream.get_or_create_consumer(&name, config.clone()).await {
        Ok(consumer) => return Ok(consumer),
        Err(error) => error,
    };
    if !matches!(error.kind(), ConsumerErrorKind::JetStream(said) if said.error_code() == ErrorCode::MAXIMUM_CONSUMERS_LIMIT)
    {
        return Err(error.into());
    }
    let names: Vec<String> = stream.consumer_names().try_collect().await?;
    let Some(idle) =
        names.iter().find(|name| name.parse::<Uuid>().is_ok_and(|other| !filled.contains(&subject(other))))
    else {
        return Err(format!(
            "{error}; its jobs wait until another destination has none, or the account allows more consumers"
        )
        .into());
    };
    stream.delete_consumer(idle).await?;
    Ok(stream.get_or_create_consumer(&name, config).await?)
}

/// Adds to `received`, so that what came before a failure is not dropped.
async fn fetch(
    consumer: &PullConsumer,
    destination: Uuid,
    most: usize,
    received: &mut Vec<Wakeup>,
) -> Result<(), async_nats::Error> {
    let mut messages = consumer.fetch().max_messages(most).messages().await?;
    while let Some(message) = messages.try_next().await? {
        match wakeup(&message, destination) {
            Some(wakeup) => received.push(wakeup),
            None => message.ack_with(AckKind::Term).await?,
        }
    }
    Ok(())
}

/// The consumer has no limit on how often a wake-up is deferred, or on how many are deferred at once.
fn consumer_config(destination: Uuid, hold: Duration) -> pull::Config {
    pull::Config {
        durable_name: Some(destination.to_string()),
        filter_subject: subject(destination),
        ack_policy: AckPolicy::Explicit,
        ack_wait: hold,
        max_deliver: -1,
        max_ack_pending: -1,
        ..pull::Config::default()
    }
}

/// Returns `None` for a message that Waybill did not publish.
fn wakeup(message: &jetstream::Message, destination: Uuid) -> Option<Wakeup> {
    Some(Wakeup {
        message: message.headers.as_ref()?.get(async_nats::header::NATS_MESSAGE_ID)?.as_str().parse().ok()?,
        job: Uuid::try_parse_ascii(&message.payload).ok()?,
        destination,
        deliveries: message.info().ok()?.delivered.try_into().unwrap_or(i32::MAX),
        hold: Hold::Reply(message.reply.as_ref()?.to_string()),
    })
}
