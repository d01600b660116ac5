//! `waybill answer add`: a person uploads an answer's file, or records what an answer says.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::added_answers::{HandInAnswer, RecordAnswer};
use waybill_api::requests::answers::ShowAnswer;
use waybill_api::requests::fields::Words;
use waybill_rules::answers::AnswerResult;
use waybill_rules::job::status::Role;
use waybill_store::answers::read::AnswerState;

use super::arguments::{By, Tenant, job_name, words};
use super::backend::{Backend, Session};
use super::output::{Ended, Output};
use super::row::read_keys;

const POLL_EVERY: Duration = Duration::from_millis(300);
const READ_WITHIN: Duration = Duration::from_mins(2);

pub(super) const HELP: &str = "Examples:
  waybill answer add acme --file report.xml --reason 'it came by mail' --wait
  waybill answer add --job PAY-0612 --result accepted --reason 'their portal shows it'
  waybill answer add --job PAY-0612 --refused R-1002 --their-reason 'account closed' --for 01a2b3c4 --reason \
'read by hand'

Exit code 0: added, now or before; 3: no such destination, job or answer; 4: refused, or with --wait, the answer \
was not applied or needs attention; 5: no host has read it within two minutes.";

#[derive(Debug, clap::Args)]
pub(super) struct AddAnswer {
    /// With --file: the destination's name or id.
    #[arg(required_unless_present = "job", conflicts_with = "job")]
    destination: Option<String>,
    /// The partner's answer file, or a corrected copy of it.
    #[arg(long, value_name = "FILE", required_unless_present = "job", conflicts_with_all = ["job", "result", "refused", "key_file", "their_reason"])]
    file: Option<PathBuf>,
    /// Wait until a host has read the file.
    #[arg(long)]
    wait: bool,
    /// The delivery key or id of the job whose answer you record.
    #[arg(long, value_parser = job_name)]
    job: Option<String>,
    /// The partner's result for the file: received, accepted, partly-accepted or refused. If omitted, only the rows
    /// that you list change.
    #[arg(long, value_parser = result)]
    result: Option<AnswerResult>,
    /// The keys of the rows that the partner refused, with one value for each column.
    #[arg(long, value_name = "KEY", num_args = 1.., allow_negative_numbers = true)]
    refused: Vec<String>,
    /// A file with the keys of the refused rows, one per line.
    #[arg(long = "keys", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Why the partner refused the file or those rows.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    their_reason: Option<String>,
    /// The id of an unreadable answer that this one replaces. That answer then no longer needs attention.
    #[arg(long = "for", value_name = "ANSWER")]
    answer: Option<String>,
    /// How you verified this, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl AddAnswer {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, file, wait, job, result, refused, key_file, their_reason, answer, reason, tenant, by } =
            self;
        let (session, reason) = (backend.open(Role::Corrector, &tenant, Some(&by)).await?, Words(reason));
        let Some((destination, path)) = destination.zip(file) else {
            let (job, key_file) = (job.unwrap_or_default(), key_file.as_deref().map(read_keys).transpose()?);
            let request = RecordAnswer { job, result, refused, key_file, their_reason, answer, reason };
            return output.done(&session.call(request).await?, "");
        };
        let file_name = path.file_name().map(|name| name.to_string_lossy().into_owned());
        let content = super::job::file::open(&path, !output.is_json()).await?;
        let request = HandInAnswer { destination, file_name, answer, reason };
        let added = session.call_once(request, None, Some(content)).await?;
        if !wait {
            return output.done(&added, "");
        }
        output.say(&added.sentence)?;
        await_reading(&backend.open(Role::Api, &tenant, None).await?, added.about.answer, output).await
    }
}

async fn await_reading(session: &Session, answer: Uuid, output: Output) -> anyhow::Result<Ended> {
    let began = tokio::time::Instant::now();
    while began.elapsed() < READ_WITHIN {
        let shown = session.call(ShowAnswer { answer: answer.to_string() }).await?;
        if shown.answer.state != AnswerState::Reading {
            output.answer(&shown, || shown.sentence.clone())?;
            let counts = shown.answer.state == AnswerState::Read && !shown.answer.needs_person;
            return Ok(if counts { Ended::Done } else { Ended::Refused });
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    let why = "No host has read it yet. `waybill doctor` says whether the destination is ready, and whether a host serves it.";
    output.outcome("NotRead", why, json!({ "answer": answer }))?;
    Ok(Ended::TryAgain)
}

fn result(text: &str) -> Result<AnswerResult, &'static str> {
    AnswerResult::from_code(&text.replace('-', "_")).ok_or("write received, accepted, partly-accepted or refused")
}
