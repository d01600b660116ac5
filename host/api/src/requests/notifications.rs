//! The channels of mail and chat.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::{Message, OperationError};
use waybill_rules::access::AccessRole;
use waybill_store::attention::incidents;

use super::fields::Done;
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List the configured mail and chat channels.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListChannels {}

impl Operation for ListChannels {
    type Answer = Vec<String>;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("notify.list", "/channels") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Ok(incidents::channels(&context.pool).await?)
    }
}

/// Have a host send a test message through a channel, and wait up to 20 seconds for the result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestChannel {
    pub name: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TestMessage {
    /// Its id in the outbox.
    pub message: Uuid,
}

impl Operation for TestChannel {
    type Answer = Done<TestMessage>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        pending: &["NotSentYet"],
        ..Route::post("notify.test", "/channels/{name}/tests", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        const POLLS: usize = 100;
        const BETWEEN_POLLS: Duration = Duration::from_millis(200);
        let name = &self.name;
        let Some(message) = incidents::send_test(&context.pool, name).await? else {
            let text = format!(
                "no host has a channel {name:?}; add it as [[notify]] to the configuration, and reload the host"
            );
            return Err(OperationError::not_found("NoSuchChannel", Message::new(text)));
        };
        for _ in 0..POLLS {
            tokio::time::sleep(BETWEEN_POLLS).await;
            let progress = incidents::progress(&context.pool, message).await?;
            if progress.is_sent && !progress.refused_recipients.is_empty() {
                let refused = progress.refused_recipients.join(", ");
                let text = format!(
                    "The server of {name} refused the test message for {refused}, and accepted it for the others."
                );
                return Err(OperationError::conflict("NotSent", Message::new(text)));
            } else if progress.is_sent {
                return Ok(Done::new(
                    "Sent",
                    format!("The server of {name} accepted the test message."),
                    TestMessage { message },
                ));
            }
            if let Some(code) = progress.last_error_code {
                let text = format!(
                    "The test message was not sent through {name} ({}). The host's log has the cause, and the host will try again.",
                    code.replace('_', " ")
                );
                return Err(OperationError::conflict("NotSent", Message::new(text)));
            }
        }
        let sentence =
            format!("No host has sent the test message yet. A host with the role upkeep needs the channel {name}.");
        Ok(Done::new("NotSentYet", sentence, TestMessage { message }))
    }
}
