//! The serial number and the uploaded file that one job brings to its plugins.

use std::sync::Arc;

use futures::future::BoxFuture;
use waybill_rules::counting::Counts;
use waybill_source::{Rows, SourceError, UploadedRows};
use waybill_spool::SpoolFile;

use crate::destination::open_query::OpenQuery;

#[derive(Debug, Clone, Default)]
pub struct JobInputs {
    pub serial: Option<i64>,
    pub counts: Counts,
    pub file: Option<SpoolFile>,
    /// The number of the latest piece that earlier builds of this run have made.
    pub pieces_before: u32,
}

impl JobInputs {
    /// The inputs of a job that has no uploaded file and no earlier files to count.
    pub fn numbered(serial: Option<i64>) -> Self {
        Self { serial, ..Self::default() }
    }
}

/// A destination's queries, one of which is answered from the job's file.
pub(crate) struct FileAsQuery {
    pub name: String,
    pub file: SpoolFile,
    pub others: Arc<dyn OpenQuery>,
}

impl OpenQuery for FileAsQuery {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        if query != self.name {
            return self.others.open(query, parameters);
        }
        Box::pin(async { Ok(Box::new(UploadedRows::open(self.file.reader())?) as Box<dyn Rows>) })
    }
}
