//! Where and when a job's file was sent, as its own attempt recorded it. The current settings may name another folder.

use time::OffsetDateTime;
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::zone::Zone;
use waybill_store::AttemptEvent;

use super::evidence::evidence;
use super::evidence::text;
use super::family::concludes;
use crate::text::words::{bounded, counted, day_and_time};

/// Most characters of a folder or a server's address.
const PLACE: usize = 400;
/// What cutoff 2 records in place of a server if the destination is a directory.
const NO_SERVER: &str = "file://";

#[derive(Debug)]
pub(super) struct Sending {
    pub file: FileFacts,
    /// When the server confirmed the publish, or else when the attempt was authorized to publish.
    pub at: OffsetDateTime,
    pub rows: Option<u64>,
    pub server: Option<String>,
    /// As the server resolved it. `None` once the job's history is purged.
    pub folder: Option<String>,
}

impl Sending {
    /// `None` unless the job's outcome is that of an attempt which was authorized to publish. A person can record a
    /// delivery that was lost in a restore, and the job's row does not describe that file.
    pub fn of(job: &Job, events: &[AttemptEvent]) -> Option<Self> {
        let (file, fenced_at) = job.expected.clone().zip(job.publish_intended_at)?;
        let attempt = events.iter().rev().find(|event| concludes(event.kind)).map(|event| event.attempt);
        let own = || events.iter().filter(|event| Some(event.attempt) == attempt.or(job.attempt));
        let authorized = own().find(|event| event.kind == EventKind::DeliveryAuthorized);
        if authorized.is_none() && !events.is_empty() {
            return None;
        }
        // A worker that was suspended may record the server's reply late, after another host has concluded the attempt.
        let confirmed = own()
            .take_while(|event| !concludes(event.kind))
            .find(|event| matches!(evidence(event), Some(Evidence::Publish { answer: Answer::Acknowledged, .. })));
        let recorded = |pointer| authorized.and_then(|event| text(event, pointer));
        let server = recorded("/endpoint").filter(|server| *server != NO_SERVER);
        // A bucket's address ends with its name.
        let bucket = server.and_then(|server| server.rsplit_once('/')).map_or("", |(_, bucket)| bucket);
        Some(Self {
            file,
            at: confirmed.map_or(fenced_at, |event| event.recorded_at),
            rows: authorized.and_then(|event| event.detail.as_ref()?.get("rows")?.as_u64()),
            server: server.map(|server| bounded(server, PLACE)),
            folder: recorded("/directory").map(|folder| bounded(&format!("{bucket}{folder}"), PLACE)),
        })
    }

    /// The file's whole name at the partner.
    pub fn path(&self) -> Option<String> {
        let name = self.file.name.rsplit('/').next()?;
        Some(format!("{}/{}", self.folder.as_ref()?.trim_end_matches('/'), bounded(name, PLACE)))
    }

    /// When the file was sent, and how large it is.
    pub fn sentence(&self, zone: &Zone, now: OffsetDateTime) -> String {
        self.sentence_with("", zone, now)
    }

    /// The same with the folder, which the partner needs in order to find the file.
    pub fn sentence_for_partner(&self, zone: &Zone, now: OffsetDateTime) -> String {
        let place = match self.folder.as_deref() {
            Some("" | "/") => " to your top folder".to_owned(),
            Some(folder) => format!(" to {folder}"),
            None => String::new(),
        };
        self.sentence_with(&place, zone, now)
    }

    fn sentence_with(&self, place: &str, zone: &Zone, now: OffsetDateTime) -> String {
        let rows = self.rows.map_or_default(|rows| counted(rows, "row") + ", ");
        format!(
            "We sent it{place} on {} ({rows}{}).",
            day_and_time(self.at, zone, now),
            counted(self.file.bytes, "byte")
        )
    }
}
