//! Runs a bundle's readers alone on the samples in `tests/answers/`.
//!
//! Each file there is an answer. What the reader finds in `NAME` is compared with `NAME.findings` beside it. The sample is
//! then read again, empty and cut off at several places, where the reader must neither crash nor find anything new.

mod long;

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;
use waybill_bundle::AnswerTerms;
use waybill_plugin::{AnswerError, Bundle, CallError, CallMeasurement, ConvertedText, Meter, ReaderOutput};
use waybill_rules::answers::returns::EntryKind;
use waybill_rules::answers::{AnswerPattern, AnswerResult, Finding, ReaderChoice, RecordKind, Subject, readers_to_try};
use waybill_spool::Spool;

use super::report::{CaseReport, Check};
use super::ties::{self, Quotable};
use super::{Options, RehearsalError, failed, findings, golden};

const GOLDEN_ENDING: &str = ".findings";
/// A sample is divided into this many equal parts, and truncated at the end of each.
const PARTS: usize = 8;
/// A reader may compute for this many seconds, and one more for each [`BYTES_A_SECOND`] of the sample.
const COMPUTE_SECONDS: u64 = 10;
/// Far less than a reader in JavaScript or Python manages.
const BYTES_A_SECOND: u64 = 10_000;

pub(super) struct Sample {
    /// `answers/` and the name of its file.
    pub name: String,
    path: PathBuf,
}

pub(super) fn samples(tests: &Path) -> Result<Vec<Sample>, RehearsalError> {
    let folder = tests.join("answers");
    let entries = match std::fs::read_dir(&folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(&folder, error)),
    };
    let mut samples = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| failed(&folder, error))?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        if path.is_file() && !name.starts_with('.') && !name.ends_with(GOLDEN_ENDING) {
            samples.push(Sample { name: format!("answers/{name}"), path });
        }
    }
    samples.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(samples)
}

/// What the readers, by their indexes, have done with the samples so far.
#[derive(Default)]
pub(super) struct ReadersSoFar {
    /// A long answer takes time, so each reader gets only one.
    read_long: BTreeSet<usize>,
    found_single_refusal: BTreeSet<usize>,
}

impl ReadersSoFar {
    /// Warns of each reader for which an overlooked refusal would become an acceptance, unless a sample shows that it
    /// finds one. A host can notice a missed row best beside others that the reader has found.
    pub fn warnings(&self, bundle: &Bundle) -> Vec<Check> {
        let readers = bundle.manifest.answers().iter().enumerate();
        let unproven = readers.filter(|(index, terms)| {
            terms.accepts_by_default() && !terms.reads_returns && !self.found_single_refusal.contains(index)
        });
        let warning = |(_, terms): (_, &AnswerTerms)| {
            Check::warning(format!(
                "rows that {} does not name count as accepted, but no sample shows that its reader finds a single \
                 refusal; add an answer that refuses exactly one row to tests/answers",
                terms.route.as_deref().unwrap_or(terms.name.as_str())
            ))
        };
        unproven.map(warning).collect()
    }
}

/// Tests a sample with the reader that a host would give it to. `None` if the bundle has no reader.
pub(super) async fn test(
    bundle: &Bundle,
    spool: &Spool,
    deliveries: &[Quotable],
    sample: &Sample,
    options: &Options,
    ReadersSoFar { read_long, found_single_refusal }: &mut ReadersSoFar,
) -> Result<Option<CaseReport>, RehearsalError> {
    let (began, readers) = (Instant::now(), bundle.manifest.answers());
    let bytes = std::fs::read(&sample.path).map_err(|error| failed(&sample.path, error))?;
    let tried = readers_to_try(readers.iter().map(|one| &one.name), |name| name.matches(&sample.name_under(name)));
    let (mut choice, mut last) = (ReaderChoice::among(tried.len()), None);
    while let Some(&reader) = choice.next_reader().and_then(|next| tried.get(next)) {
        let Some(terms) = readers.get(reader) else { break };
        let (runner, mut calls) = (SampleRunner { bundle, reader, terms, spool, deliveries }, Vec::new());
        let whole = runner.read(&sample.name_under(&terms.name), &bytes, &mut calls).await?;
        let is_taken = match &whole {
            Read::Findings(found) => choice.takes(terms.reader_name(), Ok(true), !found.is_empty()),
            Read::NoAnswer => choice.takes(terms.reader_name(), Ok(false), false),
            Read::Unreadable { why, has_findings } => choice.takes(terms.reader_name(), Err(why), *has_findings),
            Read::Crashed(_) => true,
        };
        let failure = choice.why_unreadable().filter(|_| !is_taken);
        last = Some((runner, failure.map_or(whole, |why| Read::Unreadable { why, has_findings: false }), calls));
        if is_taken {
            break;
        }
    }
    let Some((runner, whole, mut calls)) = last else { return Ok(None) };
    if let Read::Findings(found) = &whole {
        let names_row = |one: &&Finding| {
            matches!(one.subject, Subject::Row(_) | Subject::Line(_) | Subject::Position { .. } | Subject::Group(_))
        };
        let refusals = found.iter().filter(names_row).filter(|one| one.result == AnswerResult::Refused).count();
        found_single_refusal.extend((refusals == 1).then_some(runner.reader));
    }
    let mut long = None;
    if let Read::Findings(found) = &whole
        && runner.terms.reader.builtin().is_none()
        && !read_long.contains(&runner.reader)
    {
        long = runner.long_answer(&sample.name_under(&runner.terms.name), &bytes, found, &mut calls).await?;
        read_long.extend(long.is_some().then_some(runner.reader));
    }
    let mut report = runner.check(sample, &bytes, whole, calls, began, options.bless).await?;
    report.checks.extend(long);
    Ok(Some(report))
}

impl Sample {
    /// The name that it would have in a reader's folder.
    fn name_under(&self, pattern: &AnswerPattern) -> String {
        let file_name = self.path.file_name().unwrap_or_default().to_string_lossy();
        match pattern.folder() {
            "" => file_name.into_owned(),
            folder => format!("{folder}/{file_name}"),
        }
    }
}

/// Runs one reader of a bundle.
struct SampleRunner<'a> {
    bundle: &'a Bundle,
    reader: usize,
    terms: &'a AnswerTerms,
    spool: &'a Spool,
    /// What a partner could quote of each file that the cases deliver.
    deliveries: &'a [Quotable],
}

enum Read {
    Findings(Vec<Finding>),
    NoAnswer,
    Unreadable {
        why: String,
        has_findings: bool,
    },
    /// The reader trapped, hung or exceeded a limit.
    Crashed(String),
}

impl SampleRunner<'_> {
    /// Checks what the reader has made of the whole sample, and what it makes of shortened copies.
    async fn check(
        &self,
        sample: &Sample,
        bytes: &[u8],
        whole: Read,
        mut calls: Vec<CallMeasurement>,
        began: Instant,
        bless: bool,
    ) -> Result<CaseReport, RehearsalError> {
        let (name, mut checks) = (sample.name_under(&self.terms.name), Vec::new());
        let file_name = sample.path.file_name().unwrap_or_default().to_string_lossy();
        if let Read::Crashed(why) = &whole {
            checks.push(Check::bad("findings", why.clone()));
        } else {
            let path = sample.path.with_file_name(format!("{file_name}{GOLDEN_ENDING}"));
            checks.push(golden::compare("findings", "what was found", &path, whole.in_words().as_bytes(), bless)?);
            checks.push(self.cut_off(&name, bytes, &whole, &mut calls).await?);
        }
        if let Read::Findings(found) = &whole
            && !self.deliveries.is_empty()
        {
            // A bank's entry is matched by its row, whatever message it quotes.
            let quoted = found.iter().map(|one| one.delivery.as_deref().filter(|_| one.kind == RecordKind::Statement));
            let quoted = quoted.map(|word| word.or(self.terms.name.quote_in(&name)));
            checks.push(Check::good("tie", ties::in_words(&quoted.collect(), self.terms, self.deliveries)));
        }
        Ok(CaseReport {
            name: sample.name.clone(),
            passed: checks.iter().all(|check| check.passed),
            seconds: began.elapsed().as_secs_f64(),
            final_name: None,
            checks,
            faults: Vec::new(),
            sessions: Vec::new(),
            calls: self.reported(&calls),
        })
    }

    fn reported(&self, calls: &[CallMeasurement]) -> Vec<super::report::CallReport> {
        let mut reports = findings::calls(calls, &self.bundle.manifest.limits);
        for report in &mut reports {
            report.limit_milliseconds = self.terms.read_seconds * 1000;
        }
        reports
    }

    /// A partner's file may be fetched while it is being written.
    async fn cut_off(
        &self,
        name: &str,
        bytes: &[u8],
        whole: &Read,
        calls: &mut Vec<CallMeasurement>,
    ) -> Result<Check, RehearsalError> {
        const NAME: &str = "cut off";
        let known: Option<HashSet<String>> =
            if let Read::Findings(found) = whole { Some(found.iter().map(statement).collect()) } else { None };
        let mut lengths: BTreeSet<usize> = (0..PARTS).map(|part| bytes.len() * part / PARTS).collect();
        let line_start = |end: usize| bytes.iter().take(end).rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        lengths.extend(lengths.clone().into_iter().map(line_start));
        // A file without a trailer looks complete if it is cut between two lines, and no reader can detect that.
        let but_last_line = bytes.get(..line_start(bytes.trim_ascii_end().len())).unwrap_or_default();
        let ignores_trailer = self.read(name, but_last_line, calls).await?.in_words() == whole.in_words();
        let is_builtin = self.terms.reader.builtin().is_some();
        for &length in &lengths {
            let what = match self.read(name, bytes.get(..length).unwrap_or_default(), calls).await? {
                Read::Crashed(why) => Some(why),
                // An answer with an unclear record needs a person, and does not accept any row that it does not name.
                Read::Findings(found) if found.iter().any(|one| matches!(one.kind, RecordKind::Unclear { .. })) => None,
                Read::Findings(found) => {
                    let is_new = |said: &String| known.as_ref().is_some_and(|known| !known.contains(said));
                    let is_between_lines = line_start(length) == length;
                    let said = found.iter().filter(|one| !only_names_the_delivery(one, whole, is_between_lines));
                    let new = said.map(statement).find(is_new);
                    new.map(|said| format!("the reader found `{said}`, which the whole file does not say")).or_else(
                        || {
                            let can_tell = !is_builtin && (ignores_trailer || !is_between_lines);
                            (can_tell && self.hides_a_refusal(&found, whole))
                                .then(|| "a row that the whole file refuses would count as accepted".to_owned())
                        },
                    )
                }
                Read::NoAnswer | Read::Unreadable { .. } => None,
            };
            if let Some(what) = what {
                let next = if self.terms.reader.builtin().is_some_and(|builtin| builtin.name == "csv") {
                    "if the partner ends its last line with a line break, set ends_with_line_break = \"yes\" under [answers.options]"
                } else {
                    "catch the error if a file is incomplete, and end with the failure `other`"
                };
                let says = format!("in the sample's first {length} bytes, {what}; {next}");
                return Ok(Check::bad(NAME, says));
            }
        }
        Ok(Check::good(NAME, format!("no crash and no new finding in {} shortened copies", lengths.len())))
    }

    /// True if these findings accept the rows that they do not name, and lack a refusal of the whole file.
    fn hides_a_refusal(&self, found: &[Finding], whole: &Read) -> bool {
        let refusals = |all: &[Finding]| {
            all.iter().filter(|one| one.result == AnswerResult::Refused && one.subject != Subject::Count(0)).count()
        };
        let accepts_the_rest = match found.iter().find(|one| one.subject == Subject::File).map(|one| one.result) {
            Some(AnswerResult::Accepted) => true,
            Some(AnswerResult::PartlyAccepted) => refusals(found) > 0,
            Some(AnswerResult::Received | AnswerResult::Refused) => false,
            None => self.terms.accepts_unnamed_rows || self.terms.accepts_by_silence,
        };
        accepts_the_rest && matches!(whole, Read::Findings(all) if refusals(all) > refusals(found))
    }

    async fn read(&self, name: &str, bytes: &[u8], calls: &mut Vec<CallMeasurement>) -> Result<Read, RehearsalError> {
        let mut draft = self.spool.create(u64::MAX)?;
        draft.write(bytes).await?;
        // The size of a compressed sample does not show how much there is to read.
        let is_packed = bytes.starts_with(&[0x1f, 0x8b]) || bytes.starts_with(b"PK");
        let limit = (!is_packed).then(|| Duration::from_secs(COMPUTE_SECONDS + bytes.len() as u64 / BYTES_A_SECOND));
        let (file, meter) = (draft.finish().await?, Meter::with_compute_limit(limit));
        let destination = self.bundle.sample_destination(meter.clone());
        let (sender, mut receiver) = tokio::sync::mpsc::channel::<Vec<Finding>>(1);
        // Only these two readers report counts and notices that no setting asks for.
        let may_learn = self.terms.reader.builtin().is_some_and(|builtin| ["pain002", "x12"].contains(&builtin.name));
        let collecting = async {
            let mut found = Vec::new();
            while let Some(chunk) = receiver.recv().await {
                // Counts are left out, so that a bundle's golden files stay valid when a later version of the reader finds
                // more of them.
                let is_count = |one: &Finding| matches!(one.subject, Subject::Count(_) | Subject::Total(_));
                found.extend(chunk.into_iter().filter(|one| !may_learn || !is_count(one)));
            }
            // Likewise, golden files must stay valid when a later version treats a result code as a notice.
            for one in found.iter_mut().filter(|_| may_learn) {
                one.is_notice &= self.terms.notices.contains(&one.code.to_uppercase());
            }
            found.retain(is_shown);
            found
        };
        let text = ConvertedText::new(self.spool.create(self.terms.most_bytes())?);
        let output = ReaderOutput { findings: sender, text, words: std::sync::Arc::default() };
        let (read, found) = tokio::join!(
            self.bundle.read_answer(self.reader, &destination, name, file, self.spool, output),
            collecting
        );
        calls.extend(meter.calls());
        let crash = meter
            .calls()
            .into_iter()
            .filter_map(|call| call.failed)
            .find(|error| !matches!(error, CallError::Failed { .. }));
        Ok(match (read, crash) {
            (Err(AnswerError::Host(why)), _) => {
                return Err(RehearsalError::File { path: name.into(), source: std::io::Error::other(why) });
            }
            (_, Some(error)) => Read::Crashed(error.with_places()),
            (Err(AnswerError::Unreadable(why)), None) => Read::Unreadable { why, has_findings: !found.is_empty() },
            (Ok(reading), None) if reading.is_answer => Read::Findings(found),
            (Ok(_), None) => Read::NoAnswer,
        })
    }
}

impl Read {
    /// The text of its golden file.
    fn in_words(&self) -> String {
        match self {
            Self::Findings(found) if found.is_empty() => "no findings\n".to_owned(),
            Self::Findings(found) => {
                let lines = found.iter().map(|one| {
                    let reason = one.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
                    [statement(one), reason, "\n".to_owned()].concat()
                });
                lines.collect()
            }
            Self::NoAnswer => "not an answer\n".to_owned(),
            Self::Unreadable { why, .. } | Self::Crashed(why) => format!("unreadable: {why}\n"),
        }
    }
}

/// True for the finding "0 rows refused", which a reader reports for a header with no findings after it. It is false if the
/// truncation has changed the delivery that the header names.
fn only_names_the_delivery(finding: &Finding, whole: &Read, is_between_lines: bool) -> bool {
    let is_known = || matches!(whole, Read::Findings(all) if all.iter().any(|one| one.delivery == finding.delivery));
    finding.subject == Subject::Count(0) && finding.result == AnswerResult::Refused && (is_between_lines || is_known())
}

/// A finding without its reason.
fn statement(finding: &Finding) -> String {
    let entry = match &finding.kind {
        RecordKind::Unclear { at } => return format!("the record at {at} needs a person"),
        RecordKind::Entry(entry) => Some(entry),
        RecordKind::Statement | RecordKind::Skipped => None,
    };
    let subject = match &finding.subject {
        Subject::File => "file".to_owned(),
        Subject::Row(key) => {
            format!("row {}", key.iter().map(|word| format!("{word:?}")).collect::<Vec<_>>().join(" "))
        }
        Subject::Line(number) => format!("line {number}"),
        Subject::Position { row, .. } => format!("row number {row}"),
        Subject::Group(name) => format!("group {name:?}"),
        Subject::Count(rows) => format!("a count of {rows}"),
        Subject::Total(rows) => format!("a total of {rows}"),
    };
    let of = finding.delivery.as_ref().map_or_default(|word| format!(" of {word:?}"));
    if matches!(finding.subject, Subject::Total(_)) {
        return subject + &of;
    }
    let notice = if finding.is_notice { " with a notice" } else { "" };
    let code = if finding.code.is_empty() { String::new() } else { format!(" ({})", finding.code) };
    let says = match entry.map(|entry| entry.kind) {
        None | Some(EntryKind::Returned) => format!("is {}{notice}", finding.result.code().replace('_', " ")),
        Some(EntryKind::Doubtful) => "needs a person".to_owned(),
        Some(EntryKind::Possible) => "needs a person if we sent it".to_owned(),
        Some(EntryKind::Other) => "is no return of ours".to_owned(),
    };
    let amount = entry.and_then(|entry| entry.original_amount.as_ref().or(entry.amount.as_ref()));
    format!("{subject}{of}{} {says}{code}", amount.map_or_default(|amount| format!(" for {amount}")))
}

/// False for a record that matters only if the ledger has its row.
fn is_shown(finding: &Finding) -> bool {
    match &finding.kind {
        RecordKind::Entry(entry) => entry.names_row(),
        kind => *kind != RecordKind::Skipped,
    }
}
