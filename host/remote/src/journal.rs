//! The two traits through which a [`crate::Writer`] records an attempt's progress durably: the publish fence, and the
//! server's replies.
//!
//! A worker implements both with the database, and a rehearsal in memory. They are traits because this crate must not
//! depend on the store. [`Journal`] is not the host's journal that is used after a database restore.

use futures::future::BoxFuture;
use waybill_rules::api::KeptFields;
use waybill_rules::job::evidence::{Answer, PublishForm, Receipt};

/// The publish fence.
pub trait Fence: Send + Sync {
    /// Commits that this attempt, which must still own the job, intends to publish in this form. Unless the result is
    /// `Ok`, nothing that the partner could act on is sent.
    fn intend(&self, form: PublishForm) -> BoxFuture<'_, Result<(), FenceRefused>>;

    /// Like [`Self::intend`], and records with the fence what an API has replied so far.
    #[doc(hidden)]
    fn intend_with(&self, form: PublishForm, _kept: KeptFields) -> BoxFuture<'_, Result<(), FenceRefused>> {
        self.intend(form)
    }
}

/// The fence was not committed, or it is not known whether it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct FenceRefused {
    pub why: String,
}

/// The durable record of the server's replies during a publish.
pub trait Journal: Send + Sync {
    /// Called once, with the reply to the publish. The attempt concludes from its own copy of the reply. If this write
    /// fails, every later check treats the publish as unanswered.
    fn published(&self, form: PublishForm, answer: &Answer) -> BoxFuture<'_, ()>;

    /// Called immediately with evidence that the partner may remove: the file under its final name, a trigger that
    /// was written, or the receipt of an API.
    fn saw(&self, _seen: Receipt) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Records fields of an API's reply. Unless the result is `Ok`, an id among them may be another job's.
    #[doc(hidden)]
    fn keep_fields<'a>(&'a self, _kept: &'a KeptFields) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Stores the commit's reply as an answer. If that fails, the fetcher of answers finds it missing and tells a person.
    #[doc(hidden)]
    fn keep_reply<'a>(&'a self, _body: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}
