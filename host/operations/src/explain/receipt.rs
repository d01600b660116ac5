//! The receipt of a delivery: when the file went where, and what proves that. It names only evidence that is on record,
//! and it carries whatever speaks against the delivery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::Proof;
use waybill_rules::zone::Zone;
use waybill_store::answers::summaries::Standing;
use waybill_store::rows::of_job::AmountSum;
use waybill_store::{AttemptEvent, Timestamp};

use super::Record;
use super::alert::Alert;
use super::cause::against;
use super::evidence::{conclusion, text};
use super::family::concludes;
use super::kept_file;
use super::partner_side::{AnswerKind, Awaited, PartnerAnswer};
use super::sending::Sending;
use super::status_text::because;
use crate::standing;
use crate::words::{bounded, counted, day_and_time, grouped, shortened, with_times_in};

/// Most characters of a file's name or a delivery key.
const NAME: usize = 400;

/// The receipt of a delivered file.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryReceipt {
    /// The receipt in one sentence.
    pub sentence: String,
    /// What a reader must know besides, such as a refusal by the partner. Never show the sentence without these.
    pub warnings: Vec<String>,
    /// The job that delivered the file, which may be a replacement.
    pub job: Uuid,
    pub delivery_key: String,
    pub partner: String,
    pub destination_name: String,
    /// This and the facts of the file are null if a person recorded a delivery that a restored database has forgotten.
    pub delivered_at: Option<Timestamp>,
    /// The zone of the time in `sentence`: the destination's, or UTC.
    pub time_zone: String,
    /// Null if the destination is a directory.
    pub server: Option<String>,
    /// The folder that the file went to, with the file's name.
    pub path: Option<String>,
    pub file: Option<String>,
    pub rows: Option<u64>,
    /// The sums of the amounts in the file, if its query names an amount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sums: Vec<AmountSum>,
    pub bytes: Option<u64>,
    pub sha256: Option<String>,
    /// The code of the conclusion that completed the job, or `person`. Null once the job's history is purged.
    pub proof: Option<String>,
    /// The proof in words.
    pub evidence: Option<String>,
    pub answer: Option<PartnerAnswer>,
    /// What all answers say of the file, or of the set. Present if a reader reads the partner's answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// When this receipt was made. A later answer of the partner is not in it.
    pub issued_at: Timestamp,
}

impl DeliveryReceipt {
    /// `None` unless a job of the record's delivery key is Completed.
    pub fn of(record: &Record) -> Option<Self> {
        let job = Some(record.deciding_job()).filter(|job| job.status == Status::Completed)?;
        let events = record.family.events(job.id);
        let (sending, answer) = (Sending::of(job, events), record.family.answer(job));
        let standing = record.family.standing(job);
        let rows =
            sending.as_ref().and_then(|sent| sent.rows.or(record.conditions.rows.filter(|_| job.id == record.job.id)));
        let last = events.iter().rev().find(|event| concludes(event.kind));
        let proof = last.and_then(|last| if is_by_a_person(last) { Some("person") } else { conclusion(last) });
        let mut facts = Vec::new();
        facts.extend(sending.as_ref().map(|sent| match rows {
            Some(rows) => counted(rows, "row"),
            None => counted(sent.file.bytes, "byte"),
        }));
        let answered = answered(answer.as_ref(), standing.as_ref());
        // An answer that completed the job need not have accepted the file, so it is called what it is.
        facts.extend(last.and_then(proven_by).filter(|proof| proof != ACKNOWLEDGED || answered.is_none()));
        facts.extend(answered);
        let facts = if facts.is_empty() { String::new() } else { format!(": {}", facts.join(", ")) };
        let sentence = match &sending {
            Some(sent) => {
                let place = sent
                    .path()
                    .map_or_else(|| format!("as {}", bounded(&sent.file.name, NAME)), |path| format!("to {path}"));
                format!("Delivered {}, {place}{facts}.", day_and_time(sent.at, &record.zone, record.conditions.now))
            }
            None => format!("Delivered at a time that is not on record{facts}."),
        };
        let file = sending.as_ref().map(|sent| &sent.file);
        Some(Self {
            sentence,
            warnings: warnings(record, job, events),
            job: job.id,
            delivery_key: job.delivery_key.clone(),
            partner: record.destination.as_ref().map(|state| state.partner.clone()).unwrap_or_default(),
            destination_name: record.destination_name().to_owned(),
            delivered_at: sending.as_ref().map(|sent| Timestamp(sent.at)),
            time_zone: record.zone.name().to_owned(),
            server: sending.as_ref().and_then(|sent| sent.server.clone()),
            path: sending.as_ref().and_then(Sending::path),
            file: file.map(|file| file.name.clone()),
            rows,
            sums: record.rows.iter().filter(|_| job.id == record.job.id).flat_map(|rows| rows.sums.clone()).collect(),
            bytes: file.map(|file| file.bytes),
            sha256: file.map(|file| file.sha256.to_string()),
            proof: proof.map(str::to_owned),
            evidence: because(events),
            answer,
            standing,
            issued_at: Timestamp(record.conditions.now),
        })
    }

    /// The sentence with its warnings, as people pass it on.
    pub fn text(&self) -> String {
        self.warnings.iter().fold(self.sentence.clone(), |text, warning| text + " " + warning)
    }

    /// The facts of the receipt with their labels, for a page or a terminal.
    pub fn details(&self) -> Vec<(&'static str, String)> {
        let zone = Zone::try_from(self.time_zone.clone()).unwrap_or_default();
        let time = |at: Timestamp| zone.at(at.0).strftime("%A %-d %B %Y, %T %Z").to_string();
        let answered = |answer: &PartnerAnswer| {
            format!("The partner {} in {}, seen {}.", answer.kind.verb(), answer.file, time(answer.seen_at))
        };
        let details = [
            ("Partner", Some(self.partner.clone())),
            ("Destination", Some(self.destination_name.clone()).filter(|name| *name != self.partner)),
            ("Delivery key", Some(bounded(&self.delivery_key, NAME))),
            ("Delivered", self.delivered_at.map(time)),
            ("Server", self.server.clone()),
            ("File", self.path.clone().or(self.file.as_ref().map(|file| bounded(file, NAME)))),
            ("Rows", self.rows.map(grouped)),
            ("Amount", crate::row_words::sums(&self.sums)),
            ("Size", self.bytes.map(|bytes| counted(bytes, "byte"))),
            ("SHA-256", self.sha256.clone()),
            ("Evidence", self.evidence.clone()),
            ("Answer", self.answer.as_ref().map(answered)),
            ("Result", self.standing.as_ref().map(|standing| standing.summary.clone())),
            ("Job", Some(self.job.to_string())),
            ("Issued", Some(time(self.issued_at))),
        ];
        details.into_iter().filter_map(|(label, value)| Some((label, value?))).collect()
    }
}

const ACKNOWLEDGED: &str = "acknowledged by the partner";

/// What the partner has said for the delivery, in a few words.
fn answered(answer: Option<&PartnerAnswer>, standing: Option<&Standing>) -> Option<String> {
    let kind = answer.map(|answer| answer.kind);
    if kind.is_some_and(AnswerKind::is_against) {
        return None;
    }
    if let Some(standing) = standing.filter(|one| one.result.is_some_and(|result| result != AnswerResult::Refused)) {
        let has_counts = standing.accepted_rows.is_some_and(|rows| rows > 0) && standing.rows.is_some();
        return Some(format!("{}{}", standing.summary, if has_counts { "" } else { " by the partner" }));
    }
    let word = match kind? {
        AnswerKind::Accepted => "accepted",
        AnswerKind::PartlyAccepted => "partly accepted",
        AnswerKind::Received | AnswerKind::OtherContent | AnswerKind::Duplicate | AnswerKind::Refused => "received",
    };
    Some(format!("{word} by the partner"))
}

fn is_by_a_person(event: &AttemptEvent) -> bool {
    text(event, "/evidence_ref").is_some()
}

/// What the event that completed a job rests on, in a few words.
fn proven_by(event: &AttemptEvent) -> Option<String> {
    if is_by_a_person(event) {
        return Some(format!("confirmed by {}", shortened(event.observed_by.as_deref().unwrap_or("a person"), 6)));
    }
    let words = match Proof::ALL.iter().find(|proof| Some(proof.as_str()) == conclusion(event))? {
        Proof::Checksum => "checksum verified",
        Proof::Listing | Proof::NameAndSize | Proof::NewerTime => "size verified",
        Proof::AcknowledgedAttempt | Proof::AcknowledgedKey => ACKNOWLEDGED,
        Proof::Collected | Proof::DropBox => "confirmed by the partner's server",
    };
    Some(words.to_owned())
}

fn warnings(record: &Record, job: &Job, events: &[AttemptEvent]) -> Vec<String> {
    // Whether an answer is awaited is known only of the job that was read.
    let (alert, awaited) = if job.id == record.job.id {
        (record.partner.alert.clone(), record.partner.awaited)
    } else {
        (Alert::of(job, events, None), None)
    };
    let may_be_twice = record.family.key(job).publishes > 1;
    [
        record.family.answer(job).as_ref().and_then(against),
        alert.as_ref().map(Alert::in_short),
        awaited.map(Awaited::sentence),
        may_be_twice.then(|| "It may have been sent more than once under this name.".to_owned()),
        kept_file::comparison(job, &record.family).filter(|_| kept_file::differs(job, &record.family) == Some(true)),
        super::file_set::incomplete(&record.conditions)
            .map(|set| format!("Its set is not complete: {}", set.progress())),
        record.purged_at.map(|at| format!("Its evidence was purged at {at}.")),
    ]
    .into_iter()
    .flatten()
    .chain(record.family.standing(job).iter().flat_map(standing::remarks))
    .map(|warning| with_times_in(&warning, &record.zone))
    .collect()
}
