//! How the steps ask the record which deliveries a partner's words fit.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_rules::job::quotes::{Fits, Quote};

use super::record::{AttemptRecord, RecordError};

/// Looks up words for one job. A look has no [`AttemptRecord`], so this is a trait of its own.
pub trait QuoteLookup: Sync {
    fn fits<'a>(&'a self, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>>;
}

/// Asks an attempt's record about `job`, which is its own or an earlier one of its key.
pub struct RecordLookup<'a> {
    pub record: &'a dyn AttemptRecord,
    pub job: Uuid,
}

impl QuoteLookup for RecordLookup<'_> {
    fn fits<'a>(&'a self, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        self.record.fits(self.job, quotes)
    }
}

/// Knows no delivery, so that only a key, an attempt or a checksum ties an acknowledgment.
pub struct NoLookup;

impl QuoteLookup for NoLookup {
    fn fits<'a>(&'a self, _: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        Box::pin(async { Ok(Fits::new()) })
    }
}
