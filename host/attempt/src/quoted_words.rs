//! Looks up which deliveries match the identifiers that a partner quotes in an acknowledgment.
//!
//! A [`Quote`] is one such identifier, and [`Fits`] holds the result of the lookup for each.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_rules::job::quotes::{Fits, Quote};

use super::record::{AttemptRecord, RecordError};

/// Looks up identifiers for one job. It is a separate trait because a later check of the server has no
/// [`AttemptRecord`].
pub trait QuoteLookup: Sync {
    fn fits<'a>(&'a self, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>>;
}

/// Looks up identifiers through an [`AttemptRecord`]. `job` is the attempt's own job, or an earlier one with the same
/// delivery key.
pub struct RecordLookup<'a> {
    pub record: &'a dyn AttemptRecord,
    pub job: Uuid,
}

impl QuoteLookup for RecordLookup<'_> {
    fn fits<'a>(&'a self, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        self.record.fits(self.job, quotes)
    }
}

/// A lookup that finds nothing, so that an acknowledgment can be matched only by delivery key, attempt id or checksum.
pub struct NoLookup;

impl QuoteLookup for NoLookup {
    fn fits<'a>(&'a self, _: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        Box::pin(async { Ok(Fits::new()) })
    }
}
