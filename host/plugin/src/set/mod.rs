//! Builds the files of a set from one snapshot: first each member that has a query, then the lists of those files.
//!
//! Any failure fails the whole build and names the member. The limits `build_seconds` and `output_mib` apply to all
//! files together.

mod archive;
mod list;
mod member_file;
mod pieces;
mod split;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_bundle::{JobValues, MOST_FILES, Member, MemberContent};
use waybill_rules::counting::Counts;
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::names::{Parts, check_name, fold_name};
use waybill_spool::Spool;

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call::timed_out;
use crate::sandbox::call_error::{CallError, FailureKind, LimitKind};
use crate::sandbox::source_wait::SourceWait;
use crate::sandbox::worlds::RedactionSet;

#[derive(Debug, Clone, Copy)]
pub struct SetOptions {
    /// The most bytes of all files together.
    pub limit_bytes: u64,
    /// Somebody is going to read [`OutgoingFile::content`].
    pub keeps_content: bool,
}

#[derive(Debug, Clone)]
pub struct BuiltSet {
    /// The members' files, in their order. Each has a name.
    pub members: Vec<OutgoingFile>,
    /// With `compress = "zip"`, the archive that is sent instead of the members.
    pub archive: Option<OutgoingFile>,
    /// The values that the last builder received.
    pub handed: Arc<RedactionSet>,
}

/// What all files of one build share.
struct SetBuild<'a> {
    bundle: &'a Bundle,
    job: &'a ClaimedJob,
    values: JobValues,
    /// The value of the `by` column that all rows of the current piece share.
    value: Option<String>,
    /// The counters for the next file.
    counts: Counts,
    spool: &'a Spool,
    options: SetOptions,
    is_archive: bool,
    deadline: Instant,
    stop: CancellationToken,
    source_wait: SourceWait,
    /// How many more parts there is room for, beyond one file for each member.
    spare_files: usize,
    bytes_left: u64,
    /// The member of each name so far, by the name's case-folded form.
    names: HashMap<String, &'a str>,
    handed: Arc<RedactionSet>,
}

/// Builds the members of a bundle that has some. No plugin that runs here can reach the partner's server.
pub fn build_set<'a>(
    bundle: &'a Bundle,
    destination: &'a Destination,
    job: &'a ClaimedJob,
    spool: &'a Spool,
    options: SetOptions,
    stop: &'a CancellationToken,
) -> BoxFuture<'a, Result<BuiltSet, CallError>> {
    Box::pin(async move {
        if destination.inputs.file.is_some() {
            return Err(invalid("a set is built from queries, so its job cannot have an uploaded file"));
        }
        let stop = stop.child_token();
        // Encryption runs on its own thread, which must end too if the time is up.
        let _stop_on_drop = stop.clone().drop_guard();
        let mut build = SetBuild {
            bundle,
            job,
            values: JobValues {
                key: job.delivery_key.clone(),
                tenant: job.tenant,
                serial: destination.inputs.serial,
                times_and_parameters: destination.placeholder_values(job.created_at, &job.scope),
            },
            counts: destination.inputs.counts,
            value: None,
            spool,
            options,
            is_archive: destination.zips(),
            deadline: Instant::now() + bundle.manifest.limits.build(),
            stop,
            source_wait: SourceWait::default(),
            spare_files: MOST_FILES.saturating_sub(bundle.manifest.members().len()),
            bytes_left: options.limit_bytes,
            names: HashMap::new(),
            handed: Arc::default(),
        };
        let members = build.members(destination).await?;
        let archive = if build.is_archive {
            let packed = build.limits().apply(archive::pack(&build, destination, &members)).await;
            Some(packed.map_err(|error| build.about("the archive", error))?)
        } else {
            None
        };
        Ok(BuiltSet { members, archive, handed: build.handed })
    })
}

impl<'a> SetBuild<'a> {
    async fn members(&mut self, destination: &Destination) -> Result<Vec<OutgoingFile>, CallError> {
        let members = self.bundle.manifest.members();
        let mut data_files = Vec::new();
        let snapshot = destination.source.snapshot_with(self.spool).unwrap_or_else(|| Arc::clone(&destination.source));
        for (member, data) in members.iter().filter_map(|member| Some((member, member.data()?))) {
            let own = destination.for_member(member).with_source(Arc::clone(&snapshot));
            let files = match data.split.as_ref().filter(|split| split.makes_pieces) {
                Some(split) => self.limits().apply(Box::pin(pieces::files(self, member, (data, split), own))).await,
                None => self.limits().apply(Box::pin(split::files(self, member, data, own))).await,
            };
            data_files.extend(files.map_err(|error| self.about_member(member, error))?);
        }
        drop(snapshot);
        self.counts = destination.inputs.counts;
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let mut lists = &mut before;
        for member in members {
            let MemberContent::List(list) = &member.content else {
                lists = &mut after;
                continue;
            };
            let own = destination.for_member(member);
            let file = self.limits().apply(list::file(self, member, list, &own, &data_files)).await;
            let file = file.map_err(|error| self.about_member(member, error))?;
            lists.push(OutgoingFile { rows_read: Some(BTreeMap::new()), ..file });
        }
        Ok([before, data_files, after].concat())
    }

    /// Makes the name of a member's next file, and refuses one that cannot be used.
    fn take_name(&mut self, member: &'a Member, part: Option<u32>) -> Result<String, CallError> {
        self.values.times_and_parameters.day_serial = self.values.serial.map(|_| self.counts.day_serial);
        let fill = |value: &str| {
            let own = [("part", part.unwrap_or(1).to_string()), ("value", value.to_owned())];
            member.name.fill(&self.values, &own).map_err(invalid)
        };
        // An error must not quote the value of a piece.
        let (name, shown) = (fill(self.value.as_deref().unwrap_or_default())?, fill("***")?);
        check_name(&name).map_err(|error| invalid(error.to_string().replace(&name, &shown)))?;
        let pattern = self.bundle.manifest.pattern_of(member);
        if !self.is_archive && !pattern.matches(&name, Parts { key: &self.values.key, ..Parts::default() }) {
            return Err(invalid(format!("the name {shown} does not match names.final of partner.toml, {pattern}")));
        }
        match self.names.insert(fold_name(&name), member.name.as_str()) {
            Some(other) => Err(invalid(format!(
                "its name {shown} is the same as that of the member {other}, if letter case is ignored; make their \
                 names differ"
            ))),
            None => Ok(name),
        }
    }

    /// Counts a file as one of the set.
    fn accept(&mut self, member: &Member, part: Option<u32>, name: String, mut file: OutgoingFile) -> OutgoingFile {
        self.bytes_left = self.bytes_left.saturating_sub(file.file.bytes().max(file.content.bytes()));
        if let Some(next) = file.rows.map(|rows| self.counts.after(rows)) {
            // All members of an archive are sent as one file, so they do not advance `day_serial`.
            self.counts = if self.is_archive { Counts { day_serial: self.counts.day_serial, ..next } } else { next };
        }
        if !self.options.keeps_content {
            file.content = file.file.clone();
        }
        OutgoingFile { name: Some(name), member: Some(member.name.as_str().to_owned()), part, ..file }
    }

    fn limits(&self) -> TimeLimits {
        TimeLimits {
            deadline: self.deadline,
            whole: self.bundle.manifest.limits.build(),
            stop: self.stop.clone(),
            source_wait: self.source_wait.clone(),
        }
    }

    fn about_member(&self, member: &Member, error: CallError) -> CallError {
        self.about(&format!("the member {}", member.name.as_str()), error)
    }

    /// Adds the failed file to the error, and rephrases a limit as that of the whole set.
    fn about(&self, subject: &str, error: CallError) -> CallError {
        let error = match error {
            CallError::TimedOut { seconds, limit } => CallError::Failed {
                kind: FailureKind::Other,
                text: format!("the set was not built within {seconds} s ({limit} under [limits] in partner.toml)"),
            },
            CallError::Limit { limit: limit @ LimitKind::Output, .. } => CallError::Limit {
                limit,
                detail: format!(
                    "the files of the set would together exceed {} bytes; if that size is expected, raise limits.output_mib in partner.toml",
                    self.options.limit_bytes
                ),
            },
            other => other,
        };
        error.about(subject)
    }
}

/// What may end a step of the build from outside.
struct TimeLimits {
    deadline: Instant,
    whole: std::time::Duration,
    stop: CancellationToken,
    source_wait: SourceWait,
}

impl TimeLimits {
    async fn apply<T>(self, step: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
        let ended = self.stop.run_until_cancelled(tokio::time::timeout_at(self.deadline, step)).await;
        ended.ok_or(CallError::Stopped)?.map_err(|_| timed_out(&self.source_wait, self.whole, "build_seconds"))?
    }
}

fn invalid(text: impl Into<String>) -> CallError {
    CallError::invalid(text)
}
