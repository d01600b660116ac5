//! The notices that `waybill answer show` and `waybill job answers` list.

use serde::Serialize;
use waybill_api::requests::answers::ListNotices;
use waybill_api::requests::fields::Page;
use waybill_operations::actions::command_line;
use waybill_operations::answers::notice_in_words;
use waybill_operations::text::words::bounded;
use waybill_operations::{OperationError, RefusalKind};
use waybill_store::answers::notices::AnswerNotice;

use super::arguments::{By, Tenant, UsageError};
use super::backend::Backend;

/// The notices of one answer, or why the caller cannot see them.
#[derive(Serialize)]
pub(super) struct NoticeList {
    answer: String,
    part: Option<u32>,
    /// The list also includes the records that are not notices.
    #[serde(skip)]
    has_all: bool,
    #[serde(flatten)]
    page: Option<Page<AnswerNotice>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_shown: Option<String>,
}

impl NoticeList {
    pub async fn read(backend: &Backend, tenant: &Tenant, by: &By, request: ListNotices) -> anyhow::Result<Self> {
        let (answer, part, has_all) = (request.answer.clone(), request.part, request.all);
        Ok(match Box::pin(backend.ask(tenant, Some(by), request)).await {
            Ok(page) => Self { answer, part, has_all, page: Some(page), not_shown: None },
            Err(error) => Self { answer, part, has_all, page: None, not_shown: Some(why_not_shown(error)?) },
        })
    }

    pub fn is_empty(&self) -> bool {
        self.page.as_ref().is_some_and(|page| page.items.is_empty())
    }

    pub fn in_words(&self) -> String {
        let what = if self.part.is_some() && !self.has_all { "notices" } else { "records to review" };
        let Some(Page { items, next, .. }) = &self.page else {
            return format!("The {what} are not shown, because {}.", self.not_shown.as_deref().unwrap_or_default());
        };
        let lines = items.iter().map(|notice| {
            let (subject, says) = notice_in_words(notice);
            let of = notice.delivery_key.as_ref().filter(|_| self.part.is_none()).map(|key| format!(" of {key}"));
            let reason = notice.reason.as_ref().map(|reason| format!(": {}", bounded(reason, 600)));
            format!("  {}{}  {says}{}", bounded(&subject, 400), of.unwrap_or_default(), reason.unwrap_or_default())
        });
        let more = next.as_ref().map(|next| match self.part {
            None => format!("There are more. Add --cursor {next}"),
            Some(_) => format!("There are more {what}. `waybill answer show {}` lists them.", self.answer),
        });
        lines.chain(more).fold(format!("The {what}:"), |lines, line| lines + "\n" + &line)
    }
}

/// Turns a missing permission, or a missing name for the audit log, into an explanation instead of an error. The answers
/// are still worth showing without their rows.
pub(super) fn why_not_shown(error: anyhow::Error) -> anyhow::Result<String> {
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(OperationError::Refused(refusal)), _) if refusal.kind == RefusalKind::Forbidden => {
            Ok(command_line::message(&refusal.message))
        }
        (_, Some(UsageError(why))) => Ok(why.clone()),
        _ => Err(error),
    }
}
