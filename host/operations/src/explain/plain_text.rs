//! Lays out a job's explanation for a terminal.

use std::fmt;

use super::Story;
use super::timeline::Line;

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Job {}: {}\n", self.job, self.state)?;
        for line in &self.timeline {
            writeln!(f, "  {line}")?;
        }
        let checked = self.later_looks.as_ref().map(|looks| format!(" {}", looks.text)).unwrap_or_default();
        writeln!(f, "\nStatus: {}{checked}", self.status)?;
        writeln!(f, "\nTell the partner: {}", self.to_the_partner)?;
        writeln!(f, "\nWhat you can do next:")?;
        for step in &self.next {
            writeln!(f, "  - {}", step.means)?;
            if let Some(command) = &step.command {
                writeln!(f, "      {command}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", self.at, self.text)
    }
}
