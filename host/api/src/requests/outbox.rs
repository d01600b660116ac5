//! Requests about dead letters: wake-ups and webhooks in the outbox that could not be sent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::text::{ids, words};
use waybill_operations::{Message, OperationError};
use waybill_rules::access::AccessRole;
use waybill_store::dead_letters::{self, OutboxEntry};

use super::fields::{Done, Limit, Page, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List dead letters: worker notifications and webhooks that are no longer retried.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListDeadLetters {
    /// `broker`, or `webhook:` and a name.
    pub channel: Option<String>,
    /// List failed entries that are still being retried instead.
    #[serde(default)]
    pub retrying: bool,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<Uuid>,
}

impl Operation for ListDeadLetters {
    type Answer = Page<OutboxEntry>;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("outbox.list", "/dead-letters") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let found =
            dead_letters::find(&context.pool, self.retrying, self.channel.as_deref(), self.cursor, self.limit.0 + 1)
                .await?;
        Ok(Page::of(dead_letters::read(&context.pool, &found).await?, &self.limit, |entry| entry.message.to_string()))
    }
}

/// Show an outbox entry with its replays.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowDeadLetter {
    /// Its id, or the beginning of a dead letter's.
    pub message: String,
}

impl Operation for ShowDeadLetter {
    type Answer = OutboxEntry;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("outbox.show", "/dead-letters/{message}") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        find(context, &self.message).await
    }
}

/// Send dead letters again. Their receivers get them at least once, under the same ids.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayDeadLetters {
    /// The entry to replay. By default all are replayed, up to the limit.
    pub message: Option<String>,
    /// Only those of this channel.
    pub channel: Option<String>,
    #[serde(default)]
    pub limit: Limit,
    pub reason: Words,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Replayed {
    pub messages: Vec<Uuid>,
    /// More entries remain beyond the limit.
    pub more: bool,
}

impl Operation for ReplayDeadLetters {
    type Answer = Done<Replayed>;
    const ROUTE: Route =
        Route { scope: Scope::Installation, ..Route::post("outbox.replay", "/replays", AccessRole::Operator) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let found = match &self.message {
            Some(typed) => vec![find(context, typed).await?.message],
            None => dead_letters::find(&context.pool, false, self.channel.as_deref(), None, self.limit.0 + 1).await?,
        };
        let page = Page::of(found, &self.limit, Uuid::to_string);
        let messages = dead_letters::replay(&context.pool, &page.items, &context.by(), &self.reason.0).await?;
        if messages.is_empty() && self.message.is_some() {
            return Err(OperationError::conflict(
                "NotDead",
                Message::new("the entry was already sent or is still being retried; nothing was changed"),
            ));
        }
        if let Some(channel) = self.channel.filter(|_| messages.is_empty()) {
            let sentence =
                format!("no dead letter has the channel {channel:?}; see `waybill outbox list` for the channel names");
            return Err(OperationError::not_found("NotFound", Message::new(sentence)));
        }
        let rest = if page.next.is_some() { " More remain, so run this again." } else { "" };
        let sentence = format!("{} will be sent again.{rest}", words::counted(messages.len() as u64, "dead letter"));
        Ok(Done::new("Replayed", sentence, Replayed { messages, more: page.next.is_some() }))
    }
}

async fn find(context: &Context, typed: &str) -> Result<OutboxEntry> {
    let first = *ids::range(typed)?.start();
    let id = ids::choose(typed, dead_letters::find(&context.pool, false, None, Some(first), 2).await?)?;
    dead_letters::read(&context.pool, &[id.unwrap_or(first)]).await?.pop().ok_or_else(|| {
        OperationError::not_found(
            "NotFound",
            Message::new(format!("there is no outbox entry {typed}; `waybill outbox list` shows the dead ones")),
        )
    })
}
