//! Makes one file of a set: runs a member's builder, and seals the content as that member's settings say.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use waybill_bundle::DataMember;
use waybill_envelope::FileLabel;
use waybill_rules::job::model::ClaimedJob;
use waybill_source::{Rows, SourceError};
use waybill_spool::{Draft, SpoolFile};

use super::SetBuild;
use crate::destination::Destination;
use crate::destination::job_inputs::JobInputs;
use crate::destination::open_query::OpenQuery;
use crate::destination::sealing::{Origin, seal};
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call_error::CallError;

impl SetBuild<'_> {
    /// Calls the builder once. `destination` is the member's own copy, and `limit_bytes` applies to the content.
    pub(super) async fn data_file(
        &mut self,
        data: &DataMember,
        destination: &Destination,
        source: Arc<dyn OpenQuery>,
        name: &str,
        limit_bytes: u64,
    ) -> Result<OutgoingFile, CallError> {
        let destination = &destination.for_job(JobInputs { counts: self.counts, ..destination.inputs.clone() });
        let builder = self.bundle.builder_of(data, self.source_wait.clone())?;
        let (origin, draft) = (builder.origin(), self.draft(limit_bytes)?);
        // A piece has a key of its own.
        let job = ClaimedJob { delivery_key: self.values.key.clone(), ..self.job.clone() };
        let noting = Arc::new(NotingQueries { source, opened: Mutex::default() });
        let (built, reference) = self
            .bundle
            .run_builder(builder, destination, &job, noting.clone(), draft, &self.stop)
            .await?
            .finish()
            .await?;
        self.handed = built.handed;
        let file = self.sealed(destination, built.file, name, origin, Some(built.rows)).await?;
        let opened = noting.opened.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(OutgoingFile {
            rows_read: Some(opened.iter().map(|name| (name.clone(), 0..u64::MAX)).collect()),
            reference,
            ..file
        })
    }

    pub(super) async fn sealed(
        &self,
        destination: &Destination,
        content: SpoolFile,
        name: &str,
        origin: Origin,
        rows: Option<u64>,
    ) -> Result<OutgoingFile, CallError> {
        let label = FileLabel { final_name: name.to_owned(), date: self.job.created_at };
        let file = seal(destination, content.clone(), label, origin, self.bytes_left, &self.stop).await?;
        OutgoingFile::new(destination, file, content, rows).await
    }

    pub(super) fn draft(&self, limit_bytes: u64) -> Result<Draft, CallError> {
        self.spool.create(limit_bytes.min(self.bytes_left)).map_err(|error| CallError::host(error.to_string()))
    }
}

/// Notes which queries a builder has opened.
struct NotingQueries {
    source: Arc<dyn OpenQuery>,
    opened: Mutex<BTreeSet<String>>,
}

impl OpenQuery for NotingQueries {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let rows = self.source.open(query, parameters).await?;
            self.opened.lock().unwrap_or_else(PoisonError::into_inner).insert(query.to_owned());
            Ok(rows)
        })
    }
}
