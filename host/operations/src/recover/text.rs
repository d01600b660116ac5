//! The plan of a recovery in words, for the terminal and the console.

use waybill_store::recover::{ForgottenDelivery, HostJournal, JournalState, LostRequest};

use super::plan::RecoveryPlan;
use crate::text::words::{counted, grouped};

pub const DELIVERY_COLUMNS: [&str; 6] = ["Destination", "File", "Number", "Rows", "Published", "Restored as"];

pub struct Section {
    pub heading: &'static str,
    pub lines: Vec<String>,
}

impl RecoveryPlan {
    pub fn summary(&self, is_applied: bool) -> String {
        let evidence = &self.evidence;
        let returned =
            counted(evidence.deliveries.iter().filter(|one| one.status.is_some()).count() as u64, "delivery record");
        let unknown = evidence.deliveries.iter().filter(|one| one.status.as_deref() == Some("OutcomeUnknown")).count();
        let mut sentences = vec![match (is_applied, evidence.ends_hold) {
            (false, true) => format!("This plan restores {returned} from the hosts' journals, and ends recovery mode."),
            (false, false) => format!(
                "This plan restores {returned} from the hosts' journals. Recovery mode stays on, because the \
                 evidence is incomplete."
            ),
            (true, true) => format!("Restored {returned} from the hosts' journals. Recovery mode has ended."),
            (true, false) => format!(
                "Restored {returned} from the hosts' journals. Recovery mode still blocks all jobs, because the \
                 evidence is incomplete. If you find another journal, run the recovery again. Otherwise ask the \
                 partners what else they received: `waybill database show` lists what is blocked."
            ),
        }];
        if evidence.written_off_rows > 0 {
            sentences.push(format!(
                "The recovery marks {} as written off or skipped again.",
                counted(evidence.written_off_rows, "row")
            ));
        }
        if !evidence.lost_requests.is_empty() {
            let (requests, disabled) = (evidence.lost_requests.len() as u64, evidence.disabled.len() as u64);
            let disabled = if disabled > 0 {
                format!(", so the recovery disables {}", counted(disabled, "destination"))
            } else {
                String::new()
            };
            sentences.push(format!(
                "The restore undid {}{disabled}. Repeat only those that still apply, because the partner may have answered since.",
                counted(requests, "user request")
            ));
        }
        if unknown > 0 {
            sentences.push(format!(
                "After recovery, the hosts check for evidence to settle {}.",
                counted(unknown as u64, "unknown outcome")
            ));
        }
        if !evidence.awaits_answers.is_empty() {
            let destinations = counted(evidence.awaits_answers.len() as u64, "destination");
            sentences.push(format!(
                "At {destinations}, jobs wait until all of the partner's answers are read and matched to \
                 deliveries; `waybill doctor` reports what is still waiting."
            ));
        }
        if evidence.open_periods > 0 {
            sentences.push(format!(
                "The schedules are left with {} without a file, which `waybill status` reports.",
                counted(evidence.open_periods, "period")
            ));
        }
        sentences.join(" ")
    }

    /// What a person attests by confirming the plan.
    pub fn statement(&self) -> Option<String> {
        let since = self.evidence.known_until;
        self.evidence.ends_hold.then(|| {
            format!(
                "By confirming, you state that only the hosts whose journals were read have delivered files since \
             {since}, and that no host's data directory was rolled back with the database."
            )
        })
    }

    /// All that a person must read besides the deliveries. No section is empty.
    pub fn sections(&self) -> Vec<Section> {
        let evidence = &self.evidence;
        let mut hosts: Vec<_> = evidence.hosts.iter().map(host_line).collect();
        hosts.extend(hosts.is_empty().then(|| "No journal was read. Start the hosts, and repeat this.".to_owned()));
        let obstacles = evidence
            .deliveries
            .iter()
            .filter_map(|one| Some(format!("{} at {}: {}", one.file, one.destination_name, one.obstacle.as_ref()?)));
        let unsent = self.will_be_sent.iter().map(|held| format!("{} at {}", held.delivery_key, held.destination_name));
        let sections = [
            ("Hosts:", hosts),
            ("These files were also published, but are not in any journal:", evidence.unjournaled.clone()),
            ("These new files are in the partners' folders, but not in any journal:", evidence.unknown_files.clone()),
            ("The records of these files cannot be restored:", obstacles.collect()),
            ("These folders were not compared with the journals:", self.unread_folders.clone()),
            (
                "These requests are lost. After the recovery, repeat those that you still want:",
                evidence.lost_requests.iter().map(request_line).collect(),
            ),
            (
                "These destinations are disabled. Repeat their lost requests. If a job no longer exists, keep its rows \
                 back with `waybill row skip --keys`. Then, for each that should be active, run `waybill partner resume NAME --reason WHY`:",
                evidence.disabled.clone(),
            ),
            ("No journal shows that these open jobs were sent, so they will continue:", unsent.collect()),
            ("These still need attention:", self.keep_waiting.clone()),
        ];
        sections
            .into_iter()
            .filter(|(_, lines)| !lines.is_empty())
            .map(|(heading, lines)| Section { heading, lines })
            .collect()
    }
}

pub fn delivery_cells(delivery: &ForgottenDelivery) -> [String; 6] {
    let state = match delivery.status.as_deref() {
        Some("Completed") => "Delivered",
        Some("OutcomeUnknown") if delivery.is_in_folder => {
            "Outcome unknown; the partner's folder has a file of this name"
        }
        Some("OutcomeUnknown") => "Outcome unknown",
        Some(other) => other,
        None => "Cannot be restored",
    };
    [
        delivery.destination_name.clone(),
        delivery.file.clone(),
        delivery.serial.map_or_default(|serial| serial.to_string()),
        delivery.rows.map_or_default(grouped),
        delivery.published_at.to_string(),
        state.to_owned(),
    ]
}

fn host_line(host: &HostJournal) -> String {
    let (files, seen) = (counted(host.publishes, "delivery record"), host.seen_at);
    let state = match host.state {
        JournalState::Read => format!("Its journal was read, and has {files}."),
        JournalState::HasGap => {
            format!("Its journal has {files}, but it was trimmed or damaged, so there may be more.")
        }
        JournalState::Missing => format!(
            "The journal that it had at {seen} is missing. If that still exists, start the host, and repeat this."
        ),
        JournalState::StoppedBefore => format!(
            "Its journal was not read. It had not run since {seen}. If it ran after the backup, start it, and repeat this."
        ),
        JournalState::KeepsNone => "It has version 0.3.0 or earlier, which keeps no journal.".to_owned(),
    };
    format!("{}  {state}", host.place)
}

fn request_line(request: &LostRequest) -> String {
    let what = match request.action.as_str() {
        "job.create" | "job.send_file" | "job.resend" | "destination.run_now" => {
            "a new job that was never sent".to_owned()
        }
        "job.reconcile" | "job.correct" => "job settle".to_owned(),
        "destination.pause" => "partner disable".to_owned(),
        "destination.enable" => "partner resume".to_owned(),
        "destination.state_serial" => "partner serial".to_owned(),
        other => other.replace("destination.", "partner ").replace('.', " ").replace('_', "-"),
    };
    let outcome = request.outcome.as_ref().filter(|code| *code != "Done").map_or_default(|code| format!(" ({code})"));
    let reason = request.reason.as_ref().map_or_default(|reason| format!(": {reason:?}"));
    format!("{}  {}: {what}{outcome}, by {}{reason}", request.at, request.about, request.by)
}
