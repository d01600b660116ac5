//! Renders the plan for a change of settings as text for people.

use std::collections::HashMap;

use super::lines::hunks;
use super::next_file::NextFile;
use super::report::{Action, DestinationPlan, Difference, Level, Plan};
use crate::text::words::counted;

/// Two values that are longer together get a line each.
const ONE_LINE: usize = 60;

impl Plan {
    pub fn in_words(&self) -> String {
        if !self.has_changes() {
            return format!(
                "No changes. These bundles are already active, with {}.",
                counted(self.unchanged, "destination")
            );
        }
        let (mut blocks, mut first_with) = (Vec::new(), HashMap::new());
        for one in &self.destinations {
            let has_namesake = self.destinations.iter().filter(|other| other.name == one.name).count() > 1;
            let name = if has_namesake { format!("{} ({})", one.name, one.destination) } else { one.name.clone() };
            let mut lines: Vec<_> = one.differences.iter().flat_map(Difference::in_words).collect();
            // Destinations that share a query would each repeat its change.
            let first = first_with.entry(lines.clone()).or_insert_with(|| name.clone());
            if lines.len() > 1 && *first != name {
                lines = vec![format!("The same settings change as for {first}.")];
            }
            lines.extend(one.consequences());
            let heading = match one.action {
                Action::Add => format!("+ {name} would be added"),
                Action::Change => format!("~ {name} would change"),
                Action::Remove => format!("- {name} would be removed"),
            };
            blocks.push(lines.iter().fold(heading, |text, line| text + "\n    " + line));
        }
        blocks.extend(self.refusals.iter().map(|why| format!("fault: {why}")));
        blocks.push(self.summary());
        blocks.join("\n\n")
    }

    fn summary(&self) -> String {
        let [add, change, remove] = [Action::Add, Action::Change, Action::Remove]
            .map(|action| self.destinations.iter().filter(|one| one.action == action).count());
        let unchecked = match self.count(Level::Unchecked) {
            0 => String::new(),
            count => format!(", and could not check {}", counted(count, "thing")),
        };
        format!(
            "Plan: {add} to add, {change} to change, {remove} to remove, {} unchanged. Found {} and {}{unchecked}. Nothing was changed.",
            self.unchanged,
            counted(self.count(Level::Fault), "fault"),
            counted(self.count(Level::Warning), "warning")
        )
    }
}

impl DestinationPlan {
    fn consequences(&self) -> impl Iterator<Item = String> {
        let effects = self.effects.iter().map(|effect| {
            let label = match effect.level {
                Level::Fault => "fault: ",
                Level::Warning => "warning: ",
                Level::Unchecked => "not checked: ",
                Level::Note => "",
            };
            format!("{label}{}", effect.sentence)
        });
        let runs = self.next_runs.iter().map(|run| run.sentence.clone());
        runs.chain(self.next_file.iter().flat_map(NextFile::in_words)).chain(effects)
    }
}

impl Difference {
    fn in_words(&self) -> Vec<String> {
        let (key, values) = (&self.key, [&self.before, &self.after].map(Option::as_deref));
        let [before, after] = values.map(|value| value.unwrap_or("(none)"));
        if before.len() + after.len() <= ONE_LINE && !before.contains('\n') && !after.contains('\n') {
            return vec![format!("{key}: {before} → {after}")];
        }
        let [before, after] = values.map(|value| value.unwrap_or_default().lines().collect::<Vec<_>>());
        let hunks = hunks(&before, &after).into_iter();
        let hunks: Vec<Vec<_>> =
            hunks.map(|hunk| hunk.iter().map(|line| format!("  {}", line.marked())).collect()).collect();
        [vec![format!("{key}:")], hunks.join(&"    …".to_owned())].concat()
    }
}
