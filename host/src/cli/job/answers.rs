//! `waybill job answers`: what the partner has answered to a job, and which rows they have not accepted.

use serde::Serialize;
use waybill_api::requests::answers::{ListAnswersOfJob, ListNotices, ListRefusedRows};
use waybill_api::requests::fields::{Limit, Page};
use waybill_operations::answers::{AnswersOfJob, advice_on_keys, part_in_words, result_of_part, verdict_in_words};
use waybill_operations::words::bounded;
use waybill_store::answers::read::RowVerdict;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::Backend;
use crate::cli::notices::{NoticeList, why_not_shown};
use crate::cli::output::{Ended, Output};

/// The notices of further answers are only counted.
const MOST_NOTICE_LISTS: usize = 20;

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
    #[command(flatten)]
    by: By,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    answered: AnswersOfJob,
    /// Null if the answers name no such row, or if the caller may not see them.
    rows: Option<Page<RowVerdict>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_not_shown: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<NoticeList>,
}

impl Answers {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, limit, cursor, by } = self;
        let answered = backend.ask(&target.tenant, None, ListAnswersOfJob { job: target.job }).await?;
        let mut report = Report { answered, rows: None, rows_not_shown: None, notices: Vec::new() };
        if report.answered.standing.as_ref().is_some_and(|standing| standing.has_rows_to_list) {
            let request = ListRefusedRows { job: report.answered.job.id.to_string(), limit: Limit(limit), cursor };
            match backend.ask(&target.tenant, Some(&by), request).await {
                Ok(rows) => report.rows = Some(rows),
                Err(error) => report.rows_not_shown = Some(why_not_shown(error)?),
            }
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

impl Report {
    fn in_words(&self) -> String {
        let mut paragraphs = vec![self.answered.sentence.clone()];
        let answers = self.answered.answers.iter().map(|one| {
            let (name, says) = (bounded(&one.answer_name, 200), result_of_part(one));
            format!("{}  {name}: {says} (answer {})", one.fetched_at, one.answer)
        });
        paragraphs.extend(answers.reduce(|lines, line| lines + "\n" + &line));
        if let Some(Page { items, next, .. }) = self.rows.as_ref().filter(|rows| !rows.items.is_empty()) {
            let rows = items.iter().map(|row| {
                let (subject, says) = verdict_in_words(row);
                let reason = row.reason.as_ref().map(|reason| format!(": {}", bounded(reason, 600)));
                format!("  {}  {says}{}", bounded(&subject, 400), reason.unwrap_or_default())
            });
            paragraphs.push(rows.fold("Not accepted:".to_owned(), |lines, line| lines + "\n" + &line));
            paragraphs.extend(advice_on_keys(items).map(str::to_owned));
            paragraphs.extend(next.as_ref().map(|next| format!("There are more rows. Add --cursor {next}")));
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
