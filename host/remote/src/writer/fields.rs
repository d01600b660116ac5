//! Stores the fields, such as ids, that an API returns for a delivery.
//!
//! Before the commit, it also verifies that the status route could settle the outcome if the commit's reply were lost.

use std::sync::{MutexGuard, PoisonError};

use waybill_rules::api::{ApiRefusal, ApiTerms, COMPLETED_EARLY, KeptFields, PartnerRoute, ReplyFields};
use waybill_rules::job::facts::Found;
use waybill_rules::stored_text::GOT;

use super::{Inner, Writer};
use crate::error::RemoteError;
use crate::transport::api::{ApiReply, ApiTrouble};
use crate::transport::asked_wait::{AskedWait, LONGEST_WAIT_IN_ATTEMPT};
use crate::transport::reply_fields::FieldReader;

const MOST_ASKED_WAITS: usize = 3;

impl Writer {
    /// For the host: the fields by which the API can be asked about this attempt's upload.
    pub fn reply_fields(&self) -> ReplyFields {
        self.inner.kept_fields().fields
    }
}

impl Inner {
    /// All fields so far, among them those that are never recorded.
    pub(super) fn fields(&self) -> MutexGuard<'_, ReplyFields> {
        self.fields.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn kept_fields(&self) -> KeptFields {
        self.parts.session.transport.routes().map_or_default(|terms| terms.recorded(&self.fields()))
    }

    /// Takes the route's fields from an accepted reply. After an error, none of them is known.
    pub(super) async fn keep_from(
        &self,
        terms: &ApiTerms,
        route: &PartnerRoute,
        reply: &ApiReply,
    ) -> Result<(), String> {
        let got = format!("{} {GOT} {}", route.request, reply.status_in_words());
        let fields = FieldReader::new(reply).kept(terms, route).map_err(|what| {
            let why = format!("{got}, but the reply {what}");
            if !reply.is_cut {
                self.needs_attention(format!("{why}; ask the partner why, or correct `keep` in partner.toml"));
            }
            why
        })?;
        if fields.is_empty() {
            return Ok(());
        }
        self.keep(terms, fields).await.map_err(|why| format!("{got}, but {why}"))
    }

    pub(super) async fn keep(&self, terms: &ApiTerms, fields: ReplyFields) -> Result<(), String> {
        let kept = terms.recorded(&fields);
        if kept != KeptFields::default() {
            self.parts.journal.keep_fields(&kept).await?;
        }
        self.fields().extend(fields);
        Ok(())
    }

    /// Verifies before the commit that the status route does not yet report the import as delivered. A route that does
    /// would later confirm a commit that never arrived.
    pub(super) async fn require_open_import(&self) -> Result<(), RemoteError> {
        let (session, names, fields) = (&self.parts.session, &self.parts.names, self.kept_fields().fields);
        let (wait, mut waits) = (session.transport.asked_wait(), 0);
        // A route that compares sizes has no list of states that a person could correct. A tus server answers 423 while
        // it still stores the previous chunk.
        let compares_sizes = session.transport.routes().is_some_and(|routes| routes.compares_sizes());
        let asks_by_id = session.transport.routes().is_some_and(|routes| routes.asks_by_id());
        let why = loop {
            if let Some(wait) = wait {
                wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.map_err(|why| RemoteError::NotSent { why })?;
            }
            let found = session.transport.stat_delivery(&names.final_name, &names.key, &fields).await;
            let is_throttled = wait.and_then(AskedWait::left).is_some();
            let found = found.unwrap_or_else(|error| Found::Unknown { why: error.to_string() });
            match found {
                // A route that is queried by delivery key may describe an earlier job's import, so a refusal counts
                // only if it is queried by id.
                Found::NotVisible { ref why } if asks_by_id && ApiRefusal::seen_in(&found).is_some() => {
                    return Err(RemoteError::NotSent { why: why.clone() });
                }
                // The import is not visible yet if only the commit's reply has its id.
                Found::Absent | Found::NotVisible { .. } => return Ok(()),
                Found::Present(_) => {
                    self.trouble.get_or_init(|| ApiTrouble::CompletedEarly(COMPLETED_EARLY.to_owned()));
                    break COMPLETED_EARLY.to_owned();
                }
                Found::Unknown { .. } if is_throttled && waits < MOST_ASKED_WAITS => waits += 1,
                Found::Unknown { why } if is_throttled || compares_sizes || !session.is_usable() => {
                    self.trouble.get_or_init(|| ApiTrouble::Passing);
                    return Err(RemoteError::NotSent { why });
                }
                Found::Unknown { why } => {
                    break format!("before the commit, {why}; list the state of an open import in `absent_values`");
                }
            }
        };
        self.needs_attention(why.clone());
        Err(RemoteError::NotSent { why })
    }

    pub(super) fn needs_attention(&self, why: String) {
        self.trouble.get_or_init(|| ApiTrouble::NeedsAttention(why));
    }
}
