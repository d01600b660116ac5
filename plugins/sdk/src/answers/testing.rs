//! Stands in for the host in a reader's native tests.

use std::cell::RefCell;
use std::rc::Rc;

use super::findings::{Call, MOST_WORD_BYTES};
use super::reader::run;
use super::{
    Answer, AnswerReader, Count, EntryKind, Escaping, FileKind, Findings, Meaning, Notation, OpenRecord, RowNumber,
    Settings, Span, Statement, Subject, Verdict,
};
use crate::{Failure, Setting};

/// Runs a reader on a file, and returns a line for each finding, or `None` if the file is of another kind.
///
/// A line has the delivery, the subject, the partner's word, its meaning and the reason: `K-1 row 8: NO refused (closed)`.
/// Open records follow the findings, and then counts, as `K-1 counts 4` and `K-1 counts 1 NO`. Last is `unread from byte 20`,
/// if the reader has left text unread.
/// A word that the reader's own meanings lack is `unknown`. Of XML's escapes, only the five named ones are resolved, and
/// of JSON's only `\/` and `\"`.
pub fn read_answer<R: AnswerReader>(
    file: impl AsRef<[u8]>,
    settings: &[(&str, &str)],
) -> Result<Option<Vec<String>>, Failure> {
    let settings = settings.iter().map(|(name, value)| Setting { name: (*name).into(), value: (*value).into() });
    let settings = Settings::from(settings.collect::<Vec<_>>());
    let meanings = R::meanings(&settings)?;
    let (bytes, found) = (file.as_ref().to_vec(), Rc::new(RefCell::new(Reported::default())));
    let (size, reported) = (bytes.len() as u64, Rc::clone(&found));
    let source = move |at, most| Ok(within(&bytes, Span { at, length: most }).to_vec());
    let sink = move |call: Call<'_>| {
        let mut reported = reported.borrow_mut();
        match call {
            Call::Report(batch) => reported.statements.extend_from_slice(batch),
            Call::ReportRecords(batch) => reported.records.extend_from_slice(batch),
            Call::StopAt { offset, is_after_trailer } => reported.first_unread = (!is_after_trailer).then_some(offset),
            Call::Count(count) => reported.counts.push(count),
            Call::SetNotation(notation) => reported.notation = Some(notation),
            Call::NameDelivery(span, escaping) => reported.delivery = Some((span, escaping)),
        }
        Ok(())
    };
    let answer = Answer::new("answer".into(), size, Rc::new(source));
    if run::<R>(answer, &settings, Findings::new(Box::new(sink)))? == FileKind::Other {
        return Ok(None);
    }
    let Reported { statements, records, first_unread, counts, notation, delivery } = found.take();
    let file = File { bytes: file.as_ref(), notation };
    if let Some((span, escaping)) =
        delivery.filter(|_| statements.is_empty() && records.is_empty() && counts.is_empty())
    {
        return Ok(Some(vec![cut(file, span, escaping)? + " has no findings"]));
    }
    let findings = statements.iter().map(|statement| line(file, statement, &meanings));
    let records = records.iter().map(|record| line_of_record(file, record, &meanings));
    let counts = counts.iter().map(|count| line_of_count(file, count));
    let has_text = |&at: &u64| within(file.bytes, Span { at, length: u32::MAX }).iter().any(u8::is_ascii_graphic);
    let unread = first_unread.filter(has_text).map(|at| Ok(format!("unread from byte {at}")));
    findings.chain(records).chain(counts).chain(unread).collect::<Result<_, _>>().map(Some)
}

#[derive(Default)]
struct Reported {
    statements: Vec<Statement>,
    records: Vec<OpenRecord>,
    first_unread: Option<u64>,
    counts: Vec<Count>,
    notation: Option<Notation>,
    delivery: Option<(Span, Escaping)>,
}

#[derive(Clone, Copy)]
struct File<'a> {
    bytes: &'a [u8],
    notation: Option<Notation>,
}

fn line_of_record(file: File<'_>, record: &OpenRecord, meanings: &[Meaning]) -> Result<String, Failure> {
    match record {
        OpenRecord::Skipped(statement) => Ok(format!("skipped {}", line(file, statement, meanings)?)),
        OpenRecord::Unclear(unclear) => {
            let words = unclear.words.iter().map(|span| cut(file, *span, unclear.escaping));
            Ok(format!("unclear ({})", words.collect::<Result<Vec<_>, _>>()?.join("; ")))
        }
        OpenRecord::Entry(entry) => {
            let kind = match entry.kind {
                EntryKind::Returned => "returned",
                EntryKind::Doubtful => "doubtful",
                EntryKind::Possible => "possible",
                EntryKind::Other => "other",
            };
            let amounts = entry.amount.iter().chain(&entry.original_amount);
            let amounts = amounts.map(|one| cut(file, one.value, Escaping::Plain)).collect::<Result<Vec<_>, _>>()?;
            Ok(format!("{kind} [{}] {}", amounts.join(" of "), line(file, &entry.statement, meanings)?))
        }
    }
}

fn line_of_count(file: File<'_>, count: &Count) -> Result<String, Failure> {
    let word = |span| cut(file, span, count.escaping);
    let result = count.code.map(word).or(count.verdict.map(|verdict| Ok(in_words(verdict).to_owned())));
    let words = [count.delivery.map(word), Some(Ok("counts".to_owned())), Some(word(count.rows)), result];
    Ok(words.into_iter().flatten().collect::<Result<Vec<_>, _>>()?.join(" "))
}

fn line(file: File<'_>, statement: &Statement, meanings: &[Meaning]) -> Result<String, Failure> {
    let finding = &statement.finding;
    let word = |span: &Span| cut(file, *span, finding.escaping);
    let words = |spans: &[Span], between: &str| {
        spans.iter().map(word).collect::<Result<Vec<_>, _>>().map(|all| all.join(between))
    };
    let delivery = finding.delivery.as_ref().map(word).transpose()?.map(|word| word + " ").unwrap_or_default();
    let subject = match &finding.subject {
        Subject::File => match &statement.row {
            None => "file".to_owned(),
            Some(RowNumber::Line(number)) => format!("line {}", word(number)?),
            Some(RowNumber::Position(place)) => format!("position {} of {}", place.row, place.of),
        },
        Subject::Row(key) => format!("row {}", words(key, ", ")?),
        Subject::Group(name) => format!("group {}", word(name)?),
    };
    let code = word(&finding.code)?;
    let meaning = meanings.iter().find(|meaning| meaning.code.to_lowercase() == code.to_lowercase());
    let verdict = statement.verdict.or(meaning.map(|meaning| meaning.verdict)).map_or("unknown", in_words);
    let notice = if statement.is_notice { " with a notice" } else { "" };
    let reason =
        if finding.reason.is_empty() { String::new() } else { format!(" ({})", words(&finding.reason, "; ")?) };
    Ok(format!("{delivery}{subject}: {code} {verdict}{notice}{reason}"))
}

const fn in_words(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Received => "received",
        Verdict::Accepted => "accepted",
        Verdict::PartlyAccepted => "partly accepted",
        Verdict::Refused => "refused",
    }
}

fn cut(file: File<'_>, span: Span, escaping: Escaping) -> Result<String, Failure> {
    let bytes = within(file.bytes, span);
    if bytes.len() != span.length as usize || bytes.len() > MOST_WORD_BYTES || bytes.trim_ascii().is_empty() {
        return Err(Failure::Invalid(format!("the word at byte {} is empty, too long or outside the file", span.at)));
    }
    let escapes: &[_] = match escaping {
        Escaping::Plain => &[],
        Escaping::Xml => &[("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")],
        Escaping::DoubledQuotes => &[("\"\"", "\"")],
    };
    let text = String::from_utf8_lossy(bytes.trim_ascii()).into_owned();
    let of_notation: &[_] = match file.notation {
        None => &[],
        Some(Notation::Json) => &[("\\/", "/"), ("\\\"", "\"")],
        Some(Notation::Wrapped) => &[("\r", ""), ("\n", "")],
    };
    Ok(of_notation.iter().chain(escapes).fold(text, |text, (written, meant)| text.replace(written, meant)))
}

/// The part of the span that lies in the file.
fn within(file: &[u8], span: Span) -> &[u8] {
    let rest = usize::try_from(span.at).ok().and_then(|at| file.get(at..)).unwrap_or_default();
    rest.get(..span.length as usize).unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answers::Finding;

    /// Reads a key of six bytes, a result of two and a reason, and ignores every failure.
    struct Careless;

    impl AnswerReader for Careless {
        fn meanings(_: &Settings) -> Result<Vec<Meaning>, Failure> {
            Ok(Meaning::list(&[(Verdict::Refused, &["no"])]))
        }

        fn read(answer: &mut Answer, _: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
            while let Ok(Some(line)) = answer.next_line() {
                let finding = Finding::row([&line.slice(0..6)], &line.slice(6..8)).because(&line.slice(8..9999));
                findings.report(finding).ok();
            }
            Ok(FileKind::Answer)
        }
    }

    #[test]
    fn words_keep_their_places_over_chunks_and_batches() {
        let lines: Vec<String> = (0..30_000).map(|row| format!("{row:6}NO\r\n \n")).collect();
        let file = format!("\u{feff}{}last  ?? a{}", lines.concat(), "é".repeat(600));
        let mut expected: Vec<String> = (0..30_000).map(|row| format!("row {row}: NO refused")).collect();
        expected.push(format!("row last: ?? unknown (a{})", "é".repeat(511)));
        assert_eq!(read_answer::<Careless>(file, &[]), Ok(Some(expected)));
    }

    struct FirstLine;

    impl AnswerReader for FirstLine {
        fn meanings(_: &Settings) -> Result<Vec<Meaning>, Failure> {
            Ok(Vec::new())
        }

        fn read(answer: &mut Answer, _: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
            if let Some(trailer) = answer.reopen().next_line()?.filter(|line| line.is("END")) {
                findings.end_at_trailer(&trailer);
            }
            Ok(FileKind::Answer)
        }
    }

    #[test]
    fn text_that_was_buffered_but_not_consumed_is_unread_unless_it_follows_the_trailer() {
        for (file, expected) in [("1\n2\n", "unread from byte 2"), ("1\n\n", ""), ("END\nRegards", "")] {
            assert_eq!(read_answer::<FirstLine>(file, &[]).unwrap().unwrap().concat(), expected);
        }
    }

    #[test]
    fn the_hosts_failure_survives_a_reader_that_drops_it() {
        let file = "     1NO\n".repeat(2000).into_bytes();
        for (chunk, reported) in [(Err(Failure::Stopped), Ok(())), (Ok(file), Err(Failure::Stopped))] {
            let answer = Answer::new(String::new(), 18_000, Rc::new(move |_, _| chunk.clone()));
            let findings = Findings::new(Box::new(move |_| reported.clone()));
            assert_eq!(run::<Careless>(answer, &Settings::default(), findings), Err(Failure::Stopped));
        }
    }
}
