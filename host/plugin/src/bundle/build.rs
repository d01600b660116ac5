//! Runs a builder for a single file, and compresses, signs or encrypts the result as the destination's settings require.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use waybill_envelope::{FileLabel, ZIP64_FROM_BYTES};
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::{Draft, Spool, SpoolError, SpoolFile};

use super::{BuiltFile, Bundle, ChosenBuilder, job_to_build, origin_of};
use crate::destination::Destination;
use crate::destination::job_inputs::FileAsQuery;
use crate::destination::open_query::OpenQuery;
use crate::destination::sealing::{Origin, content_bytes, needs_name, seal, seal_while_written, seals};
use crate::outgoing_file::OutgoingFile;
use crate::row_labels::{Reference, RowLabels};
use crate::sandbox::call::{Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::source_wait::SourceWait;
use crate::sandbox::worlds::RedactionSet;

/// What a builder has written, before its last block is stored.
pub(crate) struct WrittenFile {
    draft: Draft,
    rows: u64,
    handed: Arc<RedactionSet>,
    reference: Reference,
}

impl WrittenFile {
    pub async fn finish(self) -> Result<(BuiltFile, Reference), CallError> {
        let file = self.draft.finish().await.map_err(|error| CallError::host(error.to_string()))?;
        Ok((BuiltFile { file, rows: self.rows, handed: self.handed }, self.reference))
    }
}

impl Bundle {
    /// Builds the partner's file into the draft. The builder cannot reach the partner's server.
    pub async fn build(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<BuiltFile, CallError> {
        Ok(self.build_measured(destination, job, output, stop).await?.0)
    }

    /// Builds the file as it is before the host compresses, signs or encrypts it.
    pub async fn build_content(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
    ) -> Result<(BuiltFile, Vec<RowLabels>), CallError> {
        let (built, reference) = self.content(destination, job, output, &CancellationToken::new()).await?;
        Ok((built, reference.of_rows))
    }

    /// Builds the file as it is sent. Also returns the bytes of its content, without compression or encryption around it.
    pub async fn build_measured(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<(BuiltFile, u64), CallError> {
        let (built, content, _) = self.build_sealed(destination, job, output, stop).await?;
        Ok((built, content_bytes(content.as_scratch()).await?))
    }

    /// Builds the file as it is sent. Also returns its content, without compression or encryption around it.
    pub(crate) async fn build_sealed(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<(BuiltFile, SpoolFile, Reference), CallError> {
        self.require_recipients(destination)?;
        let (built, reference) = self.content(destination, job, output, stop).await?;
        let content = built.file.clone();
        let origin =
            if destination.sends_unchanged() { Origin::Upload } else { origin_of(&self.prepared.declarations) };
        let label = self.label(destination, job, stop).await?;
        let file = seal(destination, built.file, label, origin, self.manifest.limits.output_bytes(), stop).await?;
        Ok((BuiltFile { file, ..built }, content, reference))
    }

    /// True if the file can be compressed, signed and encrypted while its builder writes it. An archive must know in
    /// advance whether it needs 64-bit lengths.
    pub(crate) fn can_build_in_one_pass(&self, destination: &Destination) -> bool {
        seals(destination)
            && self.prepared.builder.is_some()
            && !destination.sends_unchanged()
            && !(destination.zips() && self.manifest.limits.output_bytes() >= ZIP64_FROM_BYTES)
    }

    /// Like [`Self::build_sealed`], but the content is neither hashed nor returned.
    pub(crate) async fn build_in_one_pass(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        spool: &Spool,
        stop: &CancellationToken,
    ) -> Result<(OutgoingFile, Arc<RedactionSet>), CallError> {
        self.require_recipients(destination)?;
        let (label, origin) = (self.label(destination, job, stop).await?, origin_of(&self.prepared.declarations));
        let (limit_bytes, stop_sealing) = (self.manifest.limits.output_bytes(), stop.child_token());
        let (draft, follower) = spool.create_followed(limit_bytes);
        let sealing = seal_while_written(destination, (spool, follower), label, origin, limit_bytes, &stop_sealing);
        let _stop_on_drop = stop_sealing.drop_guard();
        let WrittenFile { draft, rows, handed, reference } = self.write_content(destination, job, draft, stop).await?;
        let content = draft.finish_scratch().await.map_err(|error| CallError::host(error.to_string()))?;
        let file = OutgoingFile::without_content(destination, sealing.await?, &content, Some(rows)).await?;
        Ok((OutgoingFile { reference, ..file }, handed))
    }

    async fn label(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        stop: &CancellationToken,
    ) -> Result<FileLabel, CallError> {
        let mut label = FileLabel { final_name: String::new(), date: job.created_at };
        if needs_name(destination) && self.prepared.destination.is_some() {
            label.final_name = self.final_name(destination, job, stop).await?;
        }
        Ok(label)
    }

    async fn content(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<(BuiltFile, Reference), CallError> {
        if !self.manifest.members().is_empty() {
            return Err(CallError::host("the bundle has members, so it builds a set and not a single file"));
        }
        if let Some(file) = destination.inputs.file.clone().filter(|_| destination.sends_unchanged()) {
            return Ok((BuiltFile { file, rows: 0, handed: Arc::default() }, Reference::default()));
        }
        if self.prepared.builder.is_none() {
            return Ok((supplied_file(destination, output).await?, Reference::default()));
        }
        self.write_content(destination, job, output, stop).await?.finish().await
    }

    async fn write_content(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<WrittenFile, CallError> {
        let world = self.prepared.builder.clone().ok_or_else(|| CallError::host("the builder is not loaded"))?;
        let snapshot = destination.source.snapshot_with(output.spool());
        let mut source = snapshot.unwrap_or_else(|| Arc::clone(&destination.source));
        if let Some(file) = destination.inputs.file.clone() {
            source = Arc::new(FileAsQuery {
                name: destination.setting("query").unwrap_or("rows").to_owned(),
                file,
                others: source,
            });
        }
        let builder = ChosenBuilder {
            world,
            component: &self.manifest.builder,
            declarations: &self.prepared.declarations,
            reads_all: self.manifest.reads_all,
            source_wait: SourceWait::default(),
        };
        self.run_builder(builder, destination, job, source, output, stop).await
    }

    pub(crate) async fn run_builder(
        &self,
        builder: ChosenBuilder<'_>,
        destination: &Destination,
        job: &ClaimedJob,
        source: Arc<dyn OpenQuery>,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<WrittenFile, CallError> {
        let (plugin_job, world) = (job_to_build(destination, job)?, builder.world);
        let mut state = self.state("build", destination, job).with_building(source, output, builder.reads_all);
        state.builtin_builder = builder.component.builtin().map(|one| one.name);
        state.source_wait = builder.source_wait;
        state.input.clone_from(&destination.inputs.file);
        let bounds = Bounds { timeout: self.manifest.limits.build(), limit: "build_seconds", stop: Some(stop) };
        let (mut state, rows) = run(self.store(state), bounds, |mut store| async move {
            let outcome = async {
                let file = store.data_mut().lend(crate::sandbox::resources::OutputFile)?;
                world.build(&mut store, &plugin_job, file).await
            };
            let outcome = outcome.await;
            if matches!(outcome, Ok(Ok(_))) {
                store.data_mut().end_reading().await;
            }
            (store, outcome)
        })
        .await?;
        let of_file = state.output().and_then(|output| output.reference.clone());
        let mut reference = Reference { of_file, of_rows: Vec::new() };
        if let Some(labels) = state.take_labels() {
            reference.of_rows.push(labels.finish().await?);
        }
        let Some((draft, handed)) = state.into_built() else {
            return Err(CallError::host("the built file no longer exists"));
        };
        Ok(WrittenFile { draft, rows, handed, reference })
    }
}

/// Writes the file that a rehearsal supplies for a bundle without a builder.
async fn supplied_file(destination: &Destination, mut output: Draft) -> Result<BuiltFile, CallError> {
    let failed = |error: SpoolError| CallError::host(error.to_string());
    let Some(ready) = &destination.ready_file else {
        return Err(CallError::host("the bundle has only a destination"));
    };
    output.write(ready).await.map_err(failed)?;
    Ok(BuiltFile { file: output.finish().await.map_err(failed)?, rows: 0, handed: Arc::default() })
}
