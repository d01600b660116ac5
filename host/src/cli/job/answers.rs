//! `waybill job answers`: what the partner has answered to a job, and which rows they have not accepted.

use crate::cli::row_table;
use serde::Serialize;
use waybill_api::requests::answers::{ListAnswersOfJob, ListNotices};
use waybill_api::requests::fields::Limit;
use waybill_api::requests::row_lists::{ListRefusedRows, ReadRowValues};
use waybill_operations::answers::{AnswersOfJob, part_in_words, result_of_part};
use waybill_operations::rows::{ListedRow, ProblemRows, RowsTable, TableLine};
use waybill_operations::text::row_words::money;
use waybill_operations::text::words::bounded;
use waybill_store::rows::owed::WhyOwed;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::Backend;
use crate::cli::notices::{NoticeList, why_not_shown};
use crate::cli::output::{Ended, Output};

/// The notices of further answers are only counted.
const MOST_NOTICE_LISTS: usize = 20;
/// How long it waits for values from the source.
const WAIT_SECONDS: u8 = 30;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Answers {
    #[command(flatten)]
    target: OneJob,
    /// The maximum number of rows to list, up to 500.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: u16,
    /// Show the next page, using the cursor printed with the previous one.
    #[arg(long)]
    cursor: Option<String>,
    /// Print only the refused and invalid rows, all of them, as CSV.
    #[arg(long, conflicts_with_all = ["limit", "cursor"])]
    csv: bool,
    #[command(flatten)]
    by: By,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    answered: AnswersOfJob,
    /// Null if no row is refused, undecided or invalid, or if the caller may not see them.
    rows: Option<ProblemRows>,
    #[serde(skip)]
    table: Option<RowsTable>,
    /// Why the source database could not supply the values of some rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    values_not_shown: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_not_shown: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<NoticeList>,
}

impl Answers {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, limit, cursor, csv, by } = self;
        let answered = backend.ask(&target.tenant, None, ListAnswersOfJob { job: target.job }).await?;
        let job = answered.job.id;
        if csv {
            let is_wanted = |row: &ListedRow| row.why_owed.is_none_or(|why| why == WhyOwed::Bad);
            return row_table::print_csv(backend, output, (&target.tenant, Some(&by)), format!("job:{job}"), is_wanted)
                .await;
        }
        let mut report = Report {
            answered,
            rows: None,
            table: None,
            values_not_shown: None,
            rows_not_shown: None,
            notices: Vec::new(),
        };
        let names_rows = report.answered.standing.as_ref().is_some_and(|standing| standing.has_rows_to_list);
        let request = ListRefusedRows { job: job.to_string(), limit: Limit(limit), cursor };
        match backend.ask(&target.tenant, Some(&by), request).await {
            Ok(rows) if !names_rows && rows.invalid.is_empty() => {}
            Ok(mut rows) => {
                let requests = ReadRowValues::missing_in(&rows.lines(), &rows.values, None, Some(WAIT_SECONDS));
                let current = row_table::current_values(backend, (&target.tenant, Some(&by)), requests).await;
                report.table = Some(RowsTable::of(rows.lines(), &rows.values, &current));
                report.values_not_shown = current.why_incomplete;
                rows.values.extend(current.values);
                report.rows = Some(rows);
            }
            Err(error) => report.rows_not_shown = names_rows.then_some(why_not_shown(error)?),
        }
        let with_notices = report.answered.answers.iter().filter(|part| part.notices > 0);
        let with_records = report.answered.unmatched.iter().filter(|part| part.refused_rows + part.notices > 0);
        let listed: Vec<_> = with_records.chain(with_notices).take(MOST_NOTICE_LISTS).collect();
        for part in listed {
            let request = ListNotices {
                answer: part.answer.to_string(),
                part: Some(part.part),
                all: part.job.is_none(),
                limit: Limit(limit),
                cursor: None,
            };
            report.notices.push(NoticeList::read(backend, &target.tenant, &by, request).await?);
        }
        output.answer(&report, || report.in_words())?;
        Ok(Ended::Done)
    }
}

fn line_in_words(columns: &[String], line: &TableLine) -> String {
    let row = &line.row;
    let amount = row.amount.as_ref().map(|amount| format!("  {}", money(amount, &row.currency)));
    let meaning = (!row.meaning.is_empty()).then(|| format!("{}: {}", row.code, row.meaning));
    let reason = (!row.reason.is_empty()).then(|| bounded(&row.reason, 600));
    let values = columns
        .iter()
        .zip(&line.values)
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={value}"));
    let values =
        values.reduce(|all, next| format!("{all}, {next}")).map(|all| format!("{all} ({})", line.origin_of_values()));
    let first = format!("  {}{}  {}", bounded(row.shown_name(), 400), amount.unwrap_or_default(), row.status);
    let first = reason.iter().fold(first, |text, reason| format!("{text}: {reason}"));
    meaning.into_iter().chain(values).fold(first, |text, more| format!("{text}\n      {more}"))
}

impl Report {
    fn in_words(&self) -> String {
        let mut paragraphs = vec![self.answered.sentence.clone()];
        let answers = self.answered.answers.iter().map(|one| {
            let (name, says) = (bounded(&one.answer_name, 200), result_of_part(one));
            format!("{}  {name}: {says} (answer {})", one.fetched_at, one.answer)
        });
        paragraphs.extend(answers.reduce(|lines, line| lines + "\n" + &line));
        if let Some((rows, table)) = self.rows.as_ref().zip(self.table.as_ref().filter(|one| !one.lines.is_empty())) {
            let lines = table.lines.iter().map(|line| line_in_words(&table.columns, line));
            paragraphs.push(lines.fold("Not accepted:".to_owned(), |lines, line| lines + "\n" + &line));
            paragraphs.extend(table.note.clone());
            paragraphs.extend(rows.next.as_ref().map(|next| format!("There are more rows. Add --cursor {next}")));
        }
        paragraphs.extend(self.rows_not_shown.as_ref().map(|why| format!("The rows are not shown, because {why}.")));
        let unmatched = self.answered.unmatched.iter().map(|one| {
            let (name, says) = (bounded(&one.answer_name, 200), result_of_part(one));
            let (answer, part, why) = (one.answer, one.part, part_in_words(one));
            format!("Not matched yet:\n  {}  {name}: {says} (answer {answer}, part {part}). {why}", one.fetched_at)
        });
        paragraphs.extend(unmatched);
        paragraphs.extend(self.notices.iter().map(NoticeList::in_words));
        paragraphs.dedup();
        paragraphs.join("\n\n")
    }
}
