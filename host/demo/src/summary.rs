//! The end of the demo: a table of the jobs, `job explain` for those that lost their worker, and the result of the checks.

use std::time::Instant;

use anyhow::ensure;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, LineStyle, Table};
use serde::Serialize;
use waybill_operations::Action;
use waybill_operations::actions::command_line;
use waybill_operations::attention::states::Badge;
use waybill_operations::explain::{Line, Story};

use crate::checks::Findings;
use crate::installation::Installation;
use crate::jobs::{Case, DemoJob};
use crate::output::Output;

const ABOUT_EVIDENCE: &str = "\
For each delivered job, the evidence is the SHA-256 of the file on the partner's server. It matches both the checksum
that Waybill recorded and one that PostgreSQL computed from the source data. Trigger and checksum files are correct too.
The servers' own logs show that each of these jobs delivered its file once, and that no other job delivered a file.";

/// What the demo prints at its end. The serialized names are the keys of `waybill demo --json`.
#[derive(Debug, Serialize)]
pub struct Summary {
    #[serde(flatten)]
    findings: Findings,
    /// The timelines of the jobs that lost their worker, and of the replacement.
    #[serde(rename = "recounted")]
    timelines: Vec<JobTimeline>,
    #[serde(rename = "lost")]
    jobs_that_lost_their_worker: usize,
    #[serde(rename = "people")]
    jobs_that_needed_a_person: usize,
    #[serde(rename = "explained")]
    explanations: Vec<JobExplanation>,
    seconds: f32,
}

#[derive(Debug, Serialize)]
struct JobTimeline {
    job: &'static str,
    case: &'static str,
    state: String,
    #[serde(rename = "told")]
    lines: Vec<Line>,
}

/// A `waybill job explain` command, and what it prints.
#[derive(Debug, Serialize)]
struct JobExplanation {
    command: String,
    story: Story,
}

impl Summary {
    pub async fn new(
        demo: &Installation,
        jobs: &[DemoJob],
        findings: Findings,
        started: Instant,
    ) -> anyhow::Result<Self> {
        let (mut timelines, mut explanations) = (Vec::new(), Vec::new());
        for job in jobs.iter().filter(|job| job.case.loses_worker() || job.case == Case::Replacement) {
            let story = Box::pin(Story::read(&demo.reader, job.id)).await?;
            let (state, lines) = (story.state.clone(), story.timeline.clone());
            timelines.push(JobTimeline { job: job.key, case: job.case.description(), state, lines });
            if job.case.loses_worker() {
                explanations.push(JobExplanation {
                    command: command_line::command(&Action::Explain(job.id)) + " --full",
                    story,
                });
            }
        }
        Ok(Self {
            findings,
            timelines,
            jobs_that_lost_their_worker: jobs.iter().filter(|job| job.case.loses_worker()).count(),
            jobs_that_needed_a_person: jobs.iter().filter(|job| job.case == Case::Replacement).count(),
            explanations,
            seconds: started.elapsed().as_secs_f32(),
        })
    }

    /// Prints the summary, and then fails if a check has failed. A console shows the explanations better than a terminal does.
    pub fn print(&self, output: Output, with_explanations: bool) -> anyhow::Result<()> {
        let Findings { jobs, files_at_partners, checks, failures, .. } = &self.findings;
        if output.json {
            (output.print)(&serde_json::to_string_pretty(&command_line::document(self)?)?)?;
        }
        for JobExplanation { command, story } in self.explanations.iter().filter(|_| with_explanations) {
            output.say(&format!(
                "\n$ {command}\n\n{}",
                story.in_full(&format!("{} (code {})", name_of(&story.state), story.state))
            ))?;
        }
        output.say(&format!("\n{}", self.table()))?;
        ensure!(failures.is_empty(), "{} of {checks} checks failed:\n  {}", failures.len(), failures.join("\n  "));

        let delivered = jobs.iter().filter(|job| job.state == "Completed").count();
        output.say(&format!(
            "\n{ABOUT_EVIDENCE}\n\nAll {checks} checks passed: {delivered} of {} jobs delivered, and all \
             {files_at_partners} files on the partners' servers accounted for. The demo took {:.0} s.",
            jobs.len(),
            self.seconds
        ))
    }

    fn table(&self) -> Table {
        let mut table = Table::new();
        let table_width = table.width().unwrap_or(150);
        table.load_style(UTF8_HORIZONTAL_ONLY.row_separator(LineStyle::none()));
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(table_width);
        table.set_header(["job", "state", "file", "bytes", "evidence"]);
        // People copy states and file names from here, so these stay on one line.
        for column in table.column_iter_mut().skip(1).take(3) {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
        for job in &self.findings.jobs {
            table.add_row([
                if job.case.is_empty() { job.key.to_owned() } else { format!("{}\n({})", job.key, job.case) },
                name_of(&job.state).to_owned(),
                job.file.clone().unwrap_or_else(|| "–".to_owned()),
                job.bytes.map_or_else(|| "–".to_owned(), |bytes| bytes.to_string()),
                job.evidence.clone(),
            ]);
        }
        if let Some(bytes) = table.column_mut(3) {
            bytes.set_cell_alignment(CellAlignment::Right);
        }
        table
    }
}

fn name_of(state: &str) -> &str {
    Badge::of_status(state).map_or(state, |badge| badge.word)
}
