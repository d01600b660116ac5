//! Lays out a job's explanation and a receipt for a terminal.

use std::fmt;

use waybill_rules::zone::Zone;

use super::Story;
use super::receipt::DeliveryReceipt;
use super::timeline::Line;
use crate::text::words::{is_generated_key, with_times_in};

impl Story {
    /// The headline, the notes and the recommended action.
    pub fn in_short(&self) -> String {
        let mut lines = vec![self.headline.clone()];
        let zone = Zone::try_from(self.time_zone.clone()).unwrap_or_default();
        lines.extend(
            self.warning.iter().chain(&self.notes).chain(&self.check_result).map(|note| with_times_in(note, &zone)),
        );
        if let Some(DeliveryReceipt { sentence, destination_name, delivery_key, .. }) = &self.receipt
            && *sentence == self.headline
        {
            lines.push(if is_generated_key(delivery_key) {
                format!("It went to {destination_name}.")
            } else {
                format!("It went to {destination_name} with the delivery key {delivery_key}.")
            });
        }
        if let Some(recommended) = &self.recommended {
            lines.push(format!("\nNext: {}", with_times_in(&recommended.advice, &zone)));
            lines.extend(recommended.command.iter().map(|command| format!("  {command}")));
        }
        let recommended = self.recommended.as_ref().and_then(|recommended| recommended.command.as_ref());
        let dismissal = self.dismissal.as_ref().filter(|command| Some(*command) != recommended);
        lines.extend(dismissal.map(|command| format!("If it is no longer needed:\n  {command}")));
        lines.push("\nAdd --full for the timeline, the evidence and all possible steps.".to_owned());
        lines.join("\n")
    }

    /// The headline, the whole status, every possible step, and the timeline. `state` is the heading's name for the state.
    pub fn in_full(&self, state: &str) -> String {
        let checked = self.later_looks.as_ref().map_or_default(|looks| format!(" {}", looks.text));
        let decided = self
            .last_decision
            .as_ref()
            .map(|last| format!("\n\nLast decision: {}", crate::text::decisions::in_words(last)));
        let decided = decided.unwrap_or_default();
        let mut lines = vec![
            self.headline.clone(),
            format!("\nJob {}: {state}", self.job),
            format!("\nStatus: {}{checked}{decided}", self.status),
            format!("\nTell the partner: {}", self.to_the_partner),
        ];
        lines.extend(self.recommended.iter().map(|recommended| format!("\nRecommended: {}", recommended.advice)));
        lines.push("\nWhat you can do next:".to_owned());
        for step in &self.next {
            lines.push(format!("  - {}{}", step.means, step.hint.as_ref().map_or_default(|hint| format!(" {hint}"))));
            lines.extend(step.command.iter().map(|command| format!("      {command}")));
        }
        let is_listed = self.next.iter().any(|step| step.action == self.way_out);
        let dismissal = self.dismissal.iter().filter(|_| !is_listed);
        lines.extend(dismissal.map(|command| format!("  - If it is no longer needed, give it up.\n      {command}")));
        lines.push("\nTimeline:".to_owned());
        let mut timeline: Vec<_> = self.timeline.iter().collect();
        timeline.extend(self.history.iter().filter(|line| line.kind == "Decided"));
        timeline.sort_by_key(|line| line.at);
        lines.extend(timeline.iter().map(|line| format!("  {line}")));
        lines.join("\n")
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", self.at, self.text)
    }
}

impl fmt::Display for DeliveryReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.text())?;
        self.details().iter().try_for_each(|(label, value)| writeln!(f, "{label:12}  {value}"))
    }
}
