//! `waybill job show`, `explain`, `receipt` and `history`: what is recorded about one job.

use waybill_api::Operation;
use waybill_api::requests::job_reads;
use waybill_operations::explain::{arrived_twice, row_counts};
use waybill_operations::jobs::JobSummary;
use waybill_operations::owed::states::{Badge, detail_of_job};
use waybill_operations::standing;

use crate::cli::arguments::OneJob;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

pub(super) async fn show(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    let shown = backend.ask(&target.tenant, None, job_reads::ShowJob { job: target.job }).await?.job;
    output.answer(&shown, || {
        let mut lines = vec![
            format!("job           {}", shown.job),
            format!("state         {}", state(&shown)),
            format!("delivery key  {}", shown.delivery_key),
            format!("destination   {}", shown.destination_name),
            format!("scope         {}", shown.scope),
            format!("version       {}", shown.version),
            format!("attempts      {}", shown.attempts),
            format!("created       {} by {}", shown.created_at, shown.created_by),
        ];
        lines.extend(shown.delivered_at.map(|time| format!("delivered     {time}")));
        if let Some(not_before) = &shown.not_before {
            lines.push(format!("not before    {not_before}"));
        }
        if let (Some(file), Some(bytes), Some(sha256)) = (&shown.file, shown.bytes, &shown.sha256) {
            lines.push(format!("file          {file}, {bytes} bytes, SHA-256 {sha256}"));
        }
        lines
            .extend(shown.reply_fields.iter().map(|(name, value)| format!("their {name:<7} {}", value.escape_debug())));
        lines.extend(shown.uploaded_as.as_ref().map(|name| format!("uploaded as   {name}")));
        lines.extend(shown.rows.map(|rows| format!("rows          {rows}")));
        if let Some(rows) = &shown.keyed_rows {
            let built = rows.queries.iter().filter(|one| one.is_complete);
            lines.extend(built.map(|one| format!("query         {}: {}", one.query, row_counts(one))));
            lines.extend(arrived_twice(rows).iter().map(|sentence| format!("note          {sentence}")));
        }
        lines.extend(shown.serial.map(|number| format!("serial        {number}")));
        lines.extend(shown.deadline.map(|time| format!("deadline      {time}")));
        lines.extend(shown.not_after.map(|time| format!("not after     {time}")));
        lines.extend(kept_and_resent(&shown));
        lines.extend(shown.alert.iter().map(|alert| format!("note          {alert}")));
        let delivery = shown.delivery.as_ref().and_then(|delivery| delivery.sentence.as_ref());
        lines.extend(delivery.map(|sentence| format!("delivery      {sentence}")));
        if let Some(answer) = &shown.answer {
            lines.push(format!("partner       {}", answer.in_few_words()));
        }
        let standing = shown.standing.as_ref().filter(|standing| standing.has_news());
        lines.extend(standing.map(|standing| format!("result        {}", standing::sentences(standing))));
        if let Some(awaited) = &shown.awaited {
            lines.push(format!("partner       {awaited}"));
        }
        if let Some(rejection) = &shown.rejection {
            lines.push(format!(
                "rejected      {}",
                rejection.get("sentence").and_then(|text| text.as_str()).unwrap_or("")
            ));
        }
        lines.join("\n")
    })?;
    Ok(Ended::Done)
}

/// Lines about the job's set, its kept files, and the other jobs that send the same file.
fn kept_and_resent(job: &JobSummary) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(set) = &job.set {
        let own = if set.job == job.job { String::new() } else { format!(" (job {})", set.job) };
        lines.push(format!("set           {} of {} delivered{own}", set.delivered, set.files));
    }
    lines.extend(job.pieces.as_ref().map(|pieces| format!("pieces        {}", pieces.in_short())));
    lines.extend(job.piece_of.map(|run| format!("piece of      job {run}")));
    for file in &job.kept_files {
        let state = if job.kept_files.len() > 1 { format!("{}, ", file.state) } else { String::new() };
        lines.push(format!("kept file     {}: {state}{}, {}", file.name, file.size(), file.keeping()));
    }
    let approval = job.kept_files.last().and_then(|file| file.approver().zip(file.approved_at));
    lines.extend(approval.map(|(by, at)| format!("approved      {at} by {by}")));
    lines.extend(job.differs_from_earlier.map(|differs| {
        format!("content       {} the earlier file", if differs { "differs from" } else { "the same as" })
    }));
    lines.extend(job.resends.map(|first| format!("resends       job {first}")));
    lines.extend(job.resent_by.iter().map(|resend| format!("resent by     job {resend}")));
    lines
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Explain {
    #[command(flatten)]
    pub target: OneJob,
    /// Also print the timeline, the evidence, a message that you can send to the partner, and every possible step.
    #[arg(long)]
    full: bool,
    /// Print all that is recorded about the job, with its evidence, as JSON.
    #[arg(long, conflicts_with = "full")]
    history: bool,
}

pub(super) async fn explain(backend: &Backend, command: Explain, output: Output) -> anyhow::Result<Ended> {
    let Explain { target, full, history: wants_history } = command;
    if wants_history {
        return history(backend, target).await;
    }
    let session = backend.open(job_reads::ExplainJob::ROUTE.login, &target.tenant, None).await?;
    let story = session.call(job_reads::ExplainJob { job: target.job }).await?;
    if full && !output.is_json() {
        let job = session.call(job_reads::ShowJob { job: story.job.clone() }).await?.job;
        output.answer(&story, || story.in_full(&state(&job)))?;
    } else {
        output.answer(&story, || story.in_short())?;
    }
    Ok(Ended::Done)
}

/// The state as lists name it, with the job's own code, which filters and JSON use.
fn state(job: &JobSummary) -> String {
    let detail = detail_of_job(job).map_or_default(|detail| format!(". {detail}"));
    format!("{} (code {}){detail}", Badge::of_job(job).word, job.state)
}

pub(super) async fn receipt(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    let receipt = backend.ask(&target.tenant, None, job_reads::ShowReceipt { job: target.job }).await?;
    output.answer(&receipt, || receipt.to_string())?;
    Ok(Ended::Done)
}

pub(super) async fn history(backend: &Backend, target: OneJob) -> anyhow::Result<Ended> {
    let history = backend.ask(&target.tenant, None, job_reads::DownloadHistory { job: target.job }).await?;
    crate::cli::output::exact_line(&serde_json::to_string_pretty(&history)?)?;
    Ok(Ended::Done)
}
