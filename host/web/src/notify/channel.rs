//! One notification channel, for mail or chat, and the outbox drain that sends its messages.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use url::Url;
use uuid::Uuid;
use waybill_outbox::{DispatcherSettings, Drain, DrainPolicy, Emission, Emitter};
use waybill_store::attention::incidents;
use waybill_store::piece_content::PieceContent;
use waybill_store::{ClaimedEntry, Pool, StoreError, events};
use waybill_telemetry::log::error_chain;

use super::mail::{MailProgress, Mailer, RefusedRecipients};
use super::message::Message;
use super::settings::{ChannelKind, Notify};
use super::{approvals, chat};
use crate::client::http_client;
use crate::links::ConsoleAddress;
use crate::settings::{SettingError, protected_url, secret, secret_source};
use crate::webhooks::{accepted, post};

const ANSWER_WITHIN_SECONDS: u64 = 15;
/// With the waits between them, this many failures take more than a day.
const MOST_FAILURES: i32 = 100;

pub struct Channel {
    name: String,
    console: ConsoleAddress,
    receiver: Receiver,
}

enum Receiver {
    Mail(Box<Mailer>),
    Chat { client: reqwest::Client, url: Url, document: fn(&Message) -> serde_json::Value },
}

impl Channel {
    /// Checks the settings, and reads the secret.
    pub fn new(settings: &Notify, console: ConsoleAddress) -> Result<Self, SettingError> {
        let table = format!("[[notify]] {}:", settings.name);
        let read_secret = || secret(&table, settings.secret_file.as_deref(), settings.secret_env.as_deref());
        let chat = |document| {
            check_chat(settings, &table)?;
            let url = protected_url(
                &format!("{table} its secret is the address of an incoming webhook, which"),
                &read_secret()?,
            )?;
            Ok(Receiver::Chat { client: http_client(&url, ANSWER_WITHIN_SECONDS)?, url, document })
        };
        let receiver = match settings.kind {
            ChannelKind::Mail => Receiver::Mail(Box::new(Mailer::new(settings, &table, read_secret)?)),
            ChannelKind::Slack => chat(chat::slack)?,
            ChannelKind::Teams => chat(chat::teams)?,
        };
        Ok(Self { name: settings.name.clone(), console, receiver })
    }

    /// Returns all errors in the settings that can be found without reading a file or a variable.
    pub(crate) fn faults(settings: &Notify) -> Vec<SettingError> {
        let table = format!("[[notify]] {}:", settings.name);
        let (mut faults, needs_secret) = match settings.kind {
            ChannelKind::Mail => (Mailer::faults(settings, &table), Mailer::logs_in(settings)),
            ChannelKind::Slack | ChannelKind::Teams => (Vec::from_iter(check_chat(settings, &table).err()), true),
        };
        let source = secret_source(&table, settings.secret_file.as_deref(), settings.secret_env.as_deref());
        faults.extend(source.err().filter(|_| needs_secret));
        faults
    }

    /// Sends a test message at once, without the outbox. The error says why it was not accepted for everybody.
    pub async fn test(&self) -> Result<(), String> {
        let refused = self.send_directly(&Message::test(&self.name, &self.console)).await?;
        let refused: Vec<_> = refused.iter().map(|(recipient, reply)| format!("{recipient} ({reply})")).collect();
        if refused.is_empty() {
            Ok(())
        } else {
            Err(format!("the server refused {}, and accepted the others", refused.join(" and ")))
        }
    }

    /// Sends a message without the database. The error says why nobody got it.
    pub async fn tell(&self, title: &str, paragraphs: &[&str]) -> Result<(), String> {
        self.send_directly(&Message::plain(title, paragraphs)).await.map(drop)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    async fn send_directly(&self, message: &Message) -> Result<RefusedRecipients, String> {
        let (within, mut progress) = (Duration::from_secs(2 * ANSWER_WITHIN_SECONDS), MailProgress::default());
        match tokio::time::timeout(within, self.send(Uuid::new_v4(), message, &mut progress)).await {
            Ok((emission, refused)) => accepted(emission).map(|()| refused),
            Err(_) => Err("its server did not answer in time".to_owned()),
        }
    }

    /// The channel's drain, over the dispatcher's pool.
    pub fn drain(self: Arc<Self>, pool: Pool, owner: &str, policy: DrainPolicy, stop: CancellationToken) -> Drain {
        let settings = DispatcherSettings {
            // One at a time keeps messages within the rates that chats allow.
            page: 1,
            publish_timeout: Duration::from_secs(2 * ANSWER_WITHIN_SECONDS),
            first_retry: Duration::from_secs(5),
            longest_retry: Duration::from_mins(20),
            ..DispatcherSettings::new(owner)
        };
        Drain {
            channel: format!("notify:{}", self.name),
            pool: pool.clone(),
            emitter: Arc::new(Sender { pool, channel: self, unfinished: Mutex::default() }),
            policy: DrainPolicy { max_failures: policy.max_failures.and(Some(MOST_FAILURES)), ..policy },
            settings,
            stop,
        }
    }

    async fn send(&self, id: Uuid, message: &Message, progress: &mut MailProgress) -> (Emission, RefusedRecipients) {
        match &self.receiver {
            Receiver::Mail(mailer) => mailer.send(id, message, progress).await,
            Receiver::Chat { client, url, document } => {
                (post(client.post(url.clone()).json(&document(message))).await, RefusedRecipients::new())
            }
        }
    }
}

fn check_chat(settings: &Notify, table: &str) -> Result<(), SettingError> {
    if settings.smtp_url.is_some() || settings.from.is_some() || !settings.to.is_empty() || settings.ca_file.is_some() {
        return Err(SettingError(format!("{table} smtp_url, from, to and ca_file are only for kind = \"mail\"")));
    }
    Ok(())
}

/// How long a mail is retried for a recipient whom the server refuses temporarily, after others have received it.
const DEFERRED_FOR: Duration = Duration::from_hours(1);

struct Sender {
    pool: Pool,
    channel: Arc<Channel>,
    /// The mails that only some recipients have received, with the time of their first try. Only this process knows
    /// that, so another host would send those people a second copy.
    unfinished: Mutex<BTreeMap<Uuid, (Instant, MailProgress)>>,
}

#[async_trait::async_trait]
impl Emitter for Sender {
    async fn emit(&self, page: &[ClaimedEntry]) -> Vec<Emission> {
        let mut emissions = Vec::new();
        for entry in page {
            let unreadable = |error| Emission::Failed { code: "event_unreadable", why: error_chain(&error) };
            emissions.push(self.send(entry.message).await.unwrap_or_else(unreadable));
        }
        emissions
    }
}

impl Sender {
    fn unfinished(&self) -> MutexGuard<'_, BTreeMap<Uuid, (Instant, MailProgress)>> {
        self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send(&self, id: Uuid) -> Result<Emission, StoreError> {
        let (channel, event) = (&self.channel, events::of_message(&self.pool, id, PieceContent::Masked).await?);
        // An incident's closing message waits for its opening message. In the other order, a reader would think that
        // the file is still undelivered, and might send it by hand.
        if let Some(incident) = event.data.incident.as_ref().filter(|_| event.kind == "incident.closed")
            && incidents::has_unsent_opening_message(&self.pool, id, incident.id).await?
        {
            return Ok(Emission::Deferred { code: "beginning_unsent", after: Duration::from_secs(5) });
        }
        let message = approvals::request(&event, &channel.console)
            .or_else(|| Message::of(&event, &channel.console))
            .unwrap_or_else(|| Message::test(&channel.name, &channel.console));
        let (since, mut progress) = self.unfinished().remove(&id).unwrap_or((Instant::now(), MailProgress::default()));
        let (mut emission, refused) = channel.send(id, &message, &mut progress).await;
        if matches!(emission, Emission::Published(_)) && progress.is_deferred && since.elapsed() < DEFERRED_FOR {
            let after = since.elapsed().clamp(Duration::from_secs(5), Duration::from_mins(5));
            emission = Emission::Deferred { code: "recipient_deferred", after };
        }
        if !matches!(emission, Emission::Published(_)) && !progress.served.is_empty() {
            let mut unfinished = self.unfinished();
            // Another host may have finished the older ones.
            unfinished.retain(|_, (since, _)| since.elapsed() < 2 * DEFERRED_FOR);
            unfinished.insert(id, (since, progress));
        }
        if matches!(emission, Emission::Published(_))
            && let Err(error) = incidents::record_refused_recipients(&self.pool, &channel.name, &refused).await
        {
            tracing::warn!(error = error_chain(&error), ?refused, "the refused recipients were not recorded");
        }
        Ok(emission)
    }
}
