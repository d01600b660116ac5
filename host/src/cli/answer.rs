//! `waybill answer`: the files in which partners answer, and a person's decisions about those that match no job.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use waybill_api::requests::answers::{
    DismissAnswer, DownloadAnswer, FetchAnswers, ListAnswers, ListNotices, ShowAnswer, TieAnswer,
};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::fields::{Limit, Words};
use waybill_operations::answers::{AnswerDetails, first_lines, part_in_words, result_of_part, state_in_words};
use waybill_operations::text::words::{bounded, counted};
use waybill_rules::job::status::Role;
use waybill_store::answers::read::{AnswerPart, AnswerState, FetchedAnswer, WhyUntied};

use super::add_answer::{self, AddAnswer};
use super::arguments::{By, Tenant, job_name, words};
use super::backend::{Backend, Session};
use super::notices::{NoticeList, why_not_shown};
use super::output::{Ended, Output};
use super::saved_files::{self, require_free};
use super::tenant::TenantNames;

const POLL_EVERY: Duration = Duration::from_millis(300);
const FETCH_WITHIN: Duration = Duration::from_mins(2);

#[derive(Debug, clap::Subcommand)]
pub(super) enum AnswerCommand {
    /// List the answers that were fetched, newest first.
    #[command(after_help = "Examples:\n  waybill answer list acme\n  waybill answer list --needs-person")]
    List {
        /// The destination's name or id [default: all].
        destination: Option<String>,
        /// Only answers that need attention: unreadable, unmatched or with notices, and not dismissed.
        #[arg(long)]
        needs_person: bool,
        /// The maximum number of answers to list, up to 500.
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
        limit: u16,
        /// Show the next page, using the cursor printed with the previous one.
        #[arg(long)]
        cursor: Option<String>,
        #[command(flatten)]
        tenant: Tenant,
    },
    /// Show an answer: its checksum, its reader and signer, its notices, and the job that each part matches.
    #[command(after_help = "Example:\n  waybill answer show 01a2b3c4\n\nExit code 0: shown; 3: no such answer.")]
    Show {
        #[command(flatten)]
        target: OneAnswer,
        /// Show the next page, using the cursor printed with the previous one.
        #[arg(long)]
        cursor: Option<String>,
        #[command(flatten)]
        by: By,
    },
    /// Add an answer that you received another way, such as by email. This cannot be undone.
    ///
    /// Upload the partner's file, or enter its result. It has the same effect as a fetched answer, and is recorded
    /// under your name. Requires the reconciler role.
    #[command(after_help = add_answer::HELP)]
    Add(Box<AddAnswer>),
    /// Match an answer, or one part of it, to a job. This cannot be undone.
    ///
    /// This has the same effect as an automatic match, so it can settle an unknown outcome. At a terminal, the
    /// command shows that effect and asks first. Requires the reconciler role.
    #[command(
        after_help = "Example:\n  waybill answer tie 01a2b3c4 --job PAY-0612 --reason 'the bank has confirmed it' \
--as ada@example.com\n\nExit code 0: matched; 3: no such answer, part or job; 4: refused, with the reason."
    )]
    Tie {
        #[command(flatten)]
        target: OneAnswer,
        /// The job's delivery key or id.
        #[arg(long, value_parser = job_name)]
        job: String,
        /// The part's number, as `waybill answer show` lists it. Not needed if only one part is unmatched.
        #[arg(long, value_name = "N")]
        part: Option<u32>,
        /// Show what the match would do, and change nothing.
        #[arg(long)]
        dry_run: bool,
        /// How you verified this, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        by: By,
    },
    /// Mark an answer as handled, so that it no longer needs attention.
    #[command(after_help = "Example:\n  waybill answer dismiss 01a2b3c4 --reason 'it answers a file of our old tool' \
--as ada@example.com\n\nExit code 0: dismissed; 3: no such answer.")]
    Dismiss {
        #[command(flatten)]
        target: OneAnswer,
        /// Also dismiss all earlier answers of its destination.
        #[arg(long)]
        and_earlier: bool,
        /// The reason, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        by: By,
    },
    /// Fetch a destination's answers now, and retry those that could not be read.
    #[command(after_help = "Example:\n  waybill answer fetch acme --as ada@example.com --wait\n\n\
Exit code 0: requested (or fetched, with --wait); 3: no such destination; 4: its bundle has no [answers]; 5: no host has \
fetched them within two minutes.")]
    Fetch {
        /// Wait until a host has fetched them, and list the newest answers.
        #[arg(long)]
        wait: bool,
        /// The destination's name or id.
        destination: String,
        #[command(flatten)]
        tenant: Tenant,
        #[command(flatten)]
        by: By,
    },
    /// Save an answer byte for byte as it was fetched, so an encrypted one stays encrypted.
    ///
    /// Requires the downloader role, and is recorded in the audit log. Only you can read what is saved. It overwrites
    /// nothing.
    #[command(after_help = "Example:\n  waybill answer download 01a2b3c4 --output report.xml --as ada@example.com\n\n\
Exit code 0: saved; 2: the output exists; 3: no such answer; 4: it is no longer kept; 5: interrupted.")]
    Download {
        #[command(flatten)]
        target: OneAnswer,
        /// The file to create, or a directory in which to save the answer under its original name.
        #[arg(long = "output", short = 'o', value_name = "PATH")]
        path: PathBuf,
        /// Save the text that the reader plugin extracted, instead of the original file.
        #[arg(long)]
        text: bool,
        #[command(flatten)]
        by: By,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct OneAnswer {
    /// The answer's id, or a unique prefix of it.
    answer: String,
    #[command(flatten)]
    tenant: Tenant,
}

impl AnswerCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::List { destination, needs_person, limit, cursor, tenant } => {
                let request = ListAnswers { destination, needs_person, limit: Limit(limit), cursor };
                let session = backend.open(Role::Api, &tenant, None).await?;
                let mut page = session.call(request).await?;
                TenantNames::read(&session, output)
                    .await?
                    .add_to(page.items.iter_mut().map(|one| (one.tenant, &mut one.destination_name)));
                output.answer(&page, || listed(&page.items, page.next.as_deref(), needs_person))?;
                Ok(Ended::Done)
            }
            Self::Show { target, cursor, by } => Box::pin(show(backend, target, cursor, &by, output)).await,
            Self::Add(add) => Box::pin(add.run(backend, output)).await,
            Self::Tie { target: OneAnswer { answer, tenant }, job, part, dry_run, reason, by } => {
                let request = TieAnswer { answer, job, part, reason: Words(reason), dry_run };
                if !dry_run && output.require_terminal().is_ok() {
                    let shown = backend.ask(&tenant, Some(&by), TieAnswer { dry_run: true, ..request.clone() }).await?;
                    output.done(&shown, "")?;
                    if !output.confirms("\nMatch the answer to this delivery?")? {
                        return Ok(Ended::Refused);
                    }
                }
                output.done(&backend.ask(&tenant, Some(&by), request).await?, "")
            }
            Self::Dismiss { target: OneAnswer { answer, tenant }, and_earlier, reason, by } => {
                let request = DismissAnswer { answer, and_earlier, reason: Words(reason) };
                output.done(&backend.ask(&tenant, Some(&by), request).await?, "")
            }
            Self::Fetch { destination, tenant, by, wait: true } => {
                let session = backend.open(Role::Api, &tenant, Some(&by)).await?;
                Box::pin(fetch_and_list(&session, &destination, output)).await
            }
            Self::Fetch { destination, tenant, by, wait: false } => {
                let requested = backend.ask(&tenant, Some(&by), FetchAnswers { destination }).await?;
                output.done(&requested, " `waybill answer list` shows what it finds.")
            }
            Self::Download { target: OneAnswer { answer, tenant }, path, text, by } => {
                saved_files::require_no_pipe(&path)?;
                let session = backend.open(Role::Api, &tenant, Some(&by)).await?;
                let save = async {
                    let is_directory = saved_files::is_directory(&path);
                    if !is_directory {
                        require_free(&path)?;
                    }
                    let download = session.download(DownloadAnswer { answer, text }).await?;
                    let path = if is_directory {
                        saved_files::make_directory(&path).await?;
                        path.join(saved_files::without_folders(&download.name))
                    } else {
                        path.clone()
                    };
                    Ok(vec![saved_files::write_hidden(download, path, !output.is_json()).await?])
                };
                saved_files::finish(Box::pin(save), output).await
            }
        }
    }
}

#[derive(serde::Serialize)]
struct ShownAnswer {
    #[serde(flatten)]
    details: AnswerDetails,
    #[serde(skip_serializing_if = "Option::is_none")]
    notice_list: Option<NoticeList>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<ShownText>,
}

/// The text into which the reader has converted the answer.
#[derive(serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum ShownText {
    FirstLines(Vec<String>),
    NotShown(String),
}

async fn show(
    backend: &Backend,
    OneAnswer { answer, tenant }: OneAnswer,
    cursor: Option<String>,
    by: &By,
    output: Output,
) -> anyhow::Result<Ended> {
    let mut shown = ShownAnswer {
        details: backend.ask(&tenant, None, ShowAnswer { answer }).await?,
        notice_list: None,
        text: None,
    };
    if shown.details.answer.text_sha256.is_some() {
        let request = DownloadAnswer { answer: shown.details.answer.answer.to_string(), text: true };
        let download = async { backend.open(Role::Api, &tenant, Some(by)).await?.download(request).await };
        shown.text = Some(match Box::pin(download).await {
            Ok(download) => ShownText::FirstLines(first_lines(download).await),
            Err(error) => ShownText::NotShown(why_not_shown(error)?),
        });
    }
    if shown.details.answer.has_records_to_review() {
        let request = ListNotices {
            answer: shown.details.answer.answer.to_string(),
            part: None,
            all: true,
            limit: Limit(500),
            cursor,
        };
        shown.notice_list =
            Some(NoticeList::read(backend, &tenant, by, request).await?).filter(|list| !list.is_empty());
    }
    output.answer(&shown, || in_words(&shown, tenant.typed.as_deref()))?;
    Ok(Ended::Done)
}

async fn fetch_and_list(session: &Session, destination: &str, output: Output) -> anyhow::Result<Ended> {
    let destination = || destination.to_owned();
    let folder = async || anyhow::Ok(session.call(ShowDestination { destination: destination() }).await?.answers);
    let listed_at = async || anyhow::Ok(folder().await?.and_then(|folder| folder.listed_at));
    let fetched = async {
        // Each round of fetching begins by listing the partner's folder, and rounds do not overlap. So a second listing
        // proves that the first round has finished.
        for _ in 0..2 {
            let before = listed_at().await?;
            session.call(FetchAnswers { destination: destination() }).await?;
            while listed_at().await? == before {
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        loop {
            let request =
                ListAnswers { destination: Some(destination()), needs_person: false, limit: Limit(5), cursor: None };
            let page = session.call(request).await?;
            if page.items.iter().all(|one| one.state != AnswerState::Reading) {
                return anyhow::Ok(page);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    };
    output.say("Waiting for a host to fetch the answers…")?;
    let Ok(page) = tokio::time::timeout(FETCH_WITHIN, fetched).await else {
        let why = folder().await?.and_then(|folder| folder.problem);
        let why = why.unwrap_or_else(|| "`waybill doctor` says whether a host serves the destination".to_owned());
        output.outcome("NotFetched", &format!("The answers are not all fetched and read yet: {why}"), json!({}))?;
        return Ok(Ended::TryAgain);
    };
    let page = page?;
    output.answer(&page, || listed(&page.items, None, false))?;
    Ok(Ended::Done)
}

fn listed(answers: &[FetchedAnswer], next: Option<&str>, needs_person: bool) -> String {
    if answers.is_empty() {
        return if needs_person { "No answer needs attention." } else { "No answer was fetched." }.to_owned();
    }
    let entry = |one: &FetchedAnswer| {
        let needs = if one.needs_person { "Needs attention. " } else { "" };
        let (name, state) = (bounded(&one.name, 200), state_in_words(one));
        format!("{}  {}  {}  {name}\n    {needs}{state}", one.answer, one.fetched_at, one.destination_name)
    };
    let more = next.map(|next| format!("There are more. Add --cursor {next}"));
    answers.iter().map(entry).chain(more).collect::<Vec<_>>().join("\n")
}

fn in_words(shown: &ShownAnswer, tenant: Option<&str>) -> String {
    let AnswerDetails { answer, sentence, parts } = &shown.details;
    let facts = [
        ("answer", Some(answer.answer.to_string())),
        ("name", Some(bounded(&answer.name, 400))),
        ("destination", Some(answer.destination_name.clone())),
        ("fetched", Some(answer.fetched_at.to_string())),
        ("replaces", answer.stands_for.as_ref().map(ToString::to_string)),
        ("size", answer.bytes.map(|bytes| counted(bytes, "byte"))),
        ("SHA-256", answer.sha256.clone()),
        ("encrypted", answer.was_encrypted.then(|| "yes".to_owned())),
        ("signed by", answer.signed_by.clone()),
        ("reader", answer.reader.clone()),
        ("its SHA-256", answer.reader_digest.clone()),
        ("content", Some(if answer.is_kept { "kept" } else { "not kept" }.to_owned())),
        ("state", Some(sentence.clone())),
    ];
    let mut lines: Vec<_> =
        facts.into_iter().filter_map(|(label, value)| Some(format!("{label:12} {}", value?))).collect();
    for part in parts {
        let quoted = part.quoted.as_ref().map_or_default(|word| format!(" quotes “{}”", bounded(word, 200)));
        let job = part
            .delivery_key
            .as_ref()
            .zip(part.job)
            .map(|(key, job)| format!(" It applies to the delivery “{key}” (job {job})."));
        lines.push(format!("\nPart {}{quoted}: {}.", part.part, result_of_part(part)));
        lines.push(format!("  {}{}", part_in_words(part), job.unwrap_or_default()));
    }
    lines.extend(shown.text.as_ref().map(|text| match text {
        ShownText::FirstLines(first) => {
            format!("\nExtracted text (`answer download --text` saves all of it):\n  {}", first.join("\n  "))
        }
        ShownText::NotShown(why) => format!("\nThe extracted text is not shown, because {why}."),
    }));
    lines.extend(shown.notice_list.as_ref().map(|notices| format!("\n{}", notices.in_words())));
    if answer.needs_person {
        let tenant = tenant.map_or_default(|tenant| format!(" --tenant '{tenant}'"));
        let (id, rest) = (answer.answer, format!("{tenant} --reason WHY --as YOU"));
        lines.push(if answer.state == AnswerState::Unreadable {
            steps_without_reading(answer, &tenant, &rest)
        } else {
            format!("\nNext: {}", steps_after_reading(answer, parts, &rest).join("\n"))
        });
        if !answer.is_failed_import() {
            lines.push(format!("If no further action is needed:\n  waybill answer dismiss {id}{rest}"));
        }
    }
    lines.join("\n")
}

/// The suggested commands for recording what an unreadable or missing answer means. `rest` is appended to each command that
/// decides something.
fn steps_without_reading(answer: &FetchedAnswer, tenant: &str, rest: &str) -> String {
    let (id, destination) = (answer.answer, answer.destination);
    let record = |said: &str| format!("waybill answer add --job JOB {said} --for {id}{rest}");
    if answer.is_failed_import() {
        return format!(
            "\nNext: Ask the partner which rows they kept.\nIf they kept none:\n  {}\nIf they kept some, name each row \
             that they lack:\n  {}\nIf they kept all:\n  {}",
            record("--result refused"),
            record("--result partly-accepted --refused KEY"),
            record("--result accepted")
        );
    }
    let first = if answer.is_kept {
        format!("Download the answer and read it.\n  waybill answer download {id} --output .{tenant} --as YOU")
    } else {
        "Ask the partner for their answer.".to_owned()
    };
    format!(
        "\nNext: {first}\nThen record what it says, or upload a corrected copy.\n  {}\n  {}\n  waybill answer add \
         {destination} --file FILE --for {id}{rest}\nIf a setting or a key kept it from being read, fix that, and \
         fetch it again.\n  waybill answer fetch {destination}{tenant} --as YOU",
        record("--result RESULT"),
        record("--refused KEY")
    )
}

/// One suggested step for each reason why an answer that was read needs a person. `rest` is appended to each command.
fn steps_after_reading(answer: &FetchedAnswer, parts: &[AnswerPart], rest: &str) -> Vec<String> {
    let part = if answer.untied_parts > 1 { " --part N" } else { "" };
    let can_be_tied = parts
        .iter()
        .filter_map(|part| part.why_untied)
        .any(|why| !matches!(why, WhyUntied::Unclear | WhyUntied::Skipped | WhyUntied::Mentioned));
    let steps = [
        (answer.differences > 0).then(|| {
            "Compare the differences with the partner's file. If the reader is wrong, fix it again. Refused rows can be retried once you dismiss this answer.".to_owned()
        }),
        can_be_tied.then(|| format!(
            "Ask the partner which job this answer is about, if any, before you match it. Matching applies \
             its refusals to that job and cannot be undone.\n  waybill answer tie {} --job JOB{part}{rest}",
            answer.answer
        )),
        (answer.odd_records > 0).then(|| format!(
            "If the reader or its settings are wrong, fix them, and the answer is read again. Otherwise ask the partner what the unclear records mean, \
             and record the rows that they refuse, or that they accept the rest.\n  \
             waybill answer add --job JOB --refused KEY{rest}\n  waybill answer add --job JOB --result accepted{rest}"
        )),
        answer.notices.as_ref().map(|_| "Review the partner's notices, and correct your data if needed. A notice \
             is not a refusal, so do not send the row again because of one.".to_owned()),
    ];
    steps.into_iter().flatten().collect()
}
