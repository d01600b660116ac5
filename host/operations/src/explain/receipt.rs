//! The receipt of a delivery: when and where the file was delivered, and what proves that.
//!
//! It names only recorded evidence, and includes whatever speaks against the delivery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::file_set::SetFile;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, Status};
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
use crate::answers::standing;
use crate::text::titles;
use crate::text::words::{bounded, counted, day_and_time, grouped, shortened, with_times_in};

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
    /// When the file was delivered. Null, like the file's name, size and checksum, if a person recorded a delivery that was lost in a restore.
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
    /// The reference by which the partner's answers name the file, such as a message id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// For a set: all its files that were delivered, in their order. The facts above are then those of the last one, apart from the sums.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<ReceiptFile>,
    /// Who approved the file, if it needed an approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_at: Option<Timestamp>,
    /// The author of the job who had issued the approver's token, if one had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_issued_by: Option<String>,
    /// Who had signed the bundle that built the file, if the host required signatures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings_signed_by: Vec<String>,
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

/// One file of a set.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiptFile {
    /// The job that delivered it, whose own receipt has its time and its evidence.
    pub job: Uuid,
    pub name: String,
    /// Null for a list of the other files.
    pub rows: Option<u64>,
    pub bytes: u64,
    pub sha256: String,
    pub reference: Option<String>,
}

impl ReceiptFile {
    fn of(SetFile { job, kept, reference, .. }: &SetFile) -> Self {
        let (bytes, sha256) = (kept.content.bytes, kept.content.sha256.to_string());
        Self { job: *job, name: kept.name.clone(), rows: kept.rows, bytes, sha256, reference: reference.clone() }
    }

    fn in_words(&self) -> String {
        let facts = [
            self.rows.map(|rows| counted(rows, "row")),
            Some(counted(self.bytes, "byte")),
            self.reference.as_ref().map(|reference| format!("reference {}", bounded(reference, NAME))),
            Some(format!("SHA-256 {}", self.sha256)),
        ];
        format!("{}: {}", bounded(&self.name, NAME), facts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

fn rows_of(files: &[ReceiptFile]) -> Option<u64> {
    files.iter().filter_map(|file| file.rows).reduce(u64::saturating_add)
}

impl DeliveryReceipt {
    /// `None` unless a job of the record's delivery key is Completed.
    pub fn of(record: &Record) -> Option<Self> {
        if record.conditions.pieces.is_some() {
            return None;
        }
        let job = Some(record.deciding_job()).filter(|job| job.status == Status::Completed)?;
        let events = record.family.events(job.id);
        let (sending, answer) = (Sending::of(job, events), record.family.answer(job));
        let standing = record.family.standing(job);
        let rows =
            sending.as_ref().and_then(|sent| sent.rows.or(record.conditions.rows.filter(|_| job.id == record.job.id)));
        let last = events.iter().rev().find(|event| concludes(event.kind));
        let proof = last.and_then(|last| if is_by_a_person(last) { Some("person") } else { conclusion(last) });
        // The conditions are those of the job that was read, which need not be the one that delivered.
        let own = (job.id == record.job.id && sending.is_some()).then_some(&record.conditions);
        let kept = own.and_then(|own| own.kept.as_ref());
        let set = record.conditions.set.iter().filter(|set| !set.is_member() && sending.is_some());
        let files: Vec<_> = set
            .flat_map(|set| &set.files)
            .filter(|file| file.status == Status::Completed)
            .map(ReceiptFile::of)
            .collect();
        let mut facts = Vec::new();
        facts.extend(sending.as_ref().map(|sent| match rows_of(&files).or(rows) {
            Some(rows) => counted(rows, "row"),
            None => counted(sent.file.bytes, "byte"),
        }));
        let answered = answered(answer.as_ref(), standing.as_ref());
        // An answer that completed the job may only have confirmed receipt, so it is not always described as an
        // acceptance.
        let proven = last.and_then(proven_by).filter(|proof| proof != ACKNOWLEDGED || answered.is_none());
        facts.extend(proven.map(|proof| if files.len() > 1 { format!("{proof} (last file)") } else { proof }));
        facts.extend(answered);
        let facts = if facts.is_empty() { String::new() } else { format!(": {}", facts.join(", ")) };
        let sentence = match &sending {
            Some(sent) => {
                let place = sent
                    .path()
                    .map_or_else(|| format!("as {}", bounded(&sent.file.name, NAME)), |path| format!("to {path}"));
                let set =
                    if files.len() > 1 { format!("as {} files, the last one ", files.len()) } else { String::new() };
                format!(
                    "Delivered {}, {set}{place}{facts}.",
                    day_and_time(sent.at, &record.zone, record.conditions.now)
                )
            }
            None => format!("Delivered at an unknown time{facts}."),
        };
        let file = sending.as_ref().map(|sent| &sent.file);
        Some(Self {
            sentence,
            warnings: warnings(record, job, events),
            job: job.id,
            delivery_key: job.delivery_key.clone(),
            partner: record.destination.as_ref().map_or_default(|state| state.partner.clone()),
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
            reference: own.and_then(|own| own.reference.clone()),
            files,
            approved_by: kept
                .and_then(|kept| kept.approved_by.clone())
                .or_else(|| own?.small.as_ref()?.approved_by.clone()),
            approved_at: kept.and_then(|kept| kept.approved_at).map(Timestamp),
            token_issued_by: kept.and_then(|kept| kept.token_issued_by.clone()),
            settings_signed_by: (events.iter().rfind(|event| event.kind == EventKind::Claimed))
                .and_then(|claim| text(claim, "/built_by"))
                .map_or_default(waybill_bundle::signatures::signers_in),
            proof: proof.map(str::to_owned),
            evidence: because(events),
            answer,
            standing,
            issued_at: Timestamp(record.conditions.now),
        })
    }

    /// The sentence with the destination's name in place of the file's path.
    pub fn without_path(&self) -> String {
        let Some(path) = &self.path else {
            let file = self.file.as_ref().filter(|file| titles::has_generated_key(file, &self.delivery_key));
            let place = format!(" to {}", self.destination_name);
            return file
                .map_or(self.sentence.clone(), |file| self.sentence.replacen(&format!(" as {file}"), &place, 1));
        };
        let place = format!(" to {}", self.destination_name);
        self.sentence.replacen(&format!(", the last one to {path}"), &place, 1).replacen(
            &format!(" to {path}"),
            &place,
            1,
        )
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
        let approved = |person: &String| {
            let at = self.approved_at.map(|at| format!(", {}", time(at)));
            let token =
                self.token_issued_by.as_ref().map(|author| format!(", with a token from the job's author {author}"));
            bounded(&format!("by {person}{}{}", at.unwrap_or_default(), token.unwrap_or_default()), 2 * NAME)
        };
        let delivery = [
            ("Partner", Some(self.partner.clone())),
            ("Destination", Some(self.destination_name.clone()).filter(|name| *name != self.partner)),
            ("Delivery key", Some(bounded(&self.delivery_key, NAME))),
            ("Delivered", self.delivered_at.map(time)),
            ("Server", self.server.clone()),
        ];
        let files = if self.files.is_empty() {
            vec![
                ("File", self.path.clone().or(self.file.as_ref().map(|file| bounded(file, NAME)))),
                ("Reference", self.reference.as_ref().map(|reference| bounded(reference, NAME))),
                ("Size", self.bytes.map(|bytes| counted(bytes, "byte"))),
                ("SHA-256", self.sha256.clone()),
            ]
        } else {
            self.files.iter().map(|file| ("File", Some(file.in_words()))).collect()
        };
        let of_last = if self.files.is_empty() { "" } else { "Last file: " };
        let outcome = [
            ("Rows", rows_of(&self.files).or(self.rows).map(grouped)),
            ("Amount", crate::text::row_words::sums(&self.sums, self.standing.as_ref())),
            ("Approved", self.approved_by.as_ref().map(approved)),
            ("Settings signed by", (!self.settings_signed_by.is_empty()).then(|| self.settings_signed_by.join(", "))),
            ("Evidence", self.evidence.as_ref().map(|evidence| format!("{of_last}{evidence}"))),
            ("Answer", self.answer.as_ref().map(answered)),
            ("Result", self.standing.as_ref().map(|standing| standing.summary.clone())),
            ("Job", Some(self.job.to_string())),
            ("Issued", Some(time(self.issued_at))),
        ];
        delivery.into_iter().chain(files).chain(outcome).filter_map(|(label, value)| Some((label, value?))).collect()
    }
}

const ACKNOWLEDGED: &str = "acknowledged by the partner";

/// What the partner has said for the delivery, in a few words.
fn answered(answer: Option<&PartnerAnswer>, standing: Option<&Standing>) -> Option<String> {
    let kind = answer.map(|answer| answer.kind);
    if kind.is_some_and(AnswerKind::is_against) {
        return None;
    }
    if let Some(standing) = standing.filter(|one| one.has_news() && one.result != Some(AnswerResult::Refused)) {
        let has_counts = standing.accepted_rows.is_some_and(|rows| rows > 0) && standing.rows.is_some();
        let is_whole = has_counts || standing.silence.is_some() || standing.notices + standing.unmatched_parts > 0;
        return Some(format!("{}{}", standing.summary, if is_whole { "" } else { " by the partner" }));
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
        may_be_twice.then(|| "It may have been sent more than once.".to_owned()),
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
