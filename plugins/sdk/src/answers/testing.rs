//! Stands in for the host in a reader's native tests.

use std::cell::RefCell;
use std::rc::Rc;

use super::findings::Call;
use super::reader::run;
use super::spans::MOST_WORD_BYTES;
use super::values::cleaned;
use super::{
    About, Answer, AnswerReader, EntryKind, FileKind, Findings, Meaning, Review, Settings, Span, TextFinding, Verdict,
};
use crate::{Failure, Setting};

/// Runs a reader on a file, and returns a line for each finding, or `None` if the file is of another kind.
///
/// A line has the delivery, the subject, the partner's word, its meaning and the reason: `K-1 row 8: NO refused (closed)`.
/// Records for review follow the findings, and then counts, as `K-1 counts 4` and `K-1 counts 1 NO`. Last is `unread from byte 20`,
/// if the reader has left text unread.
/// A word that the reader's own meanings lack is `unknown`.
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
            Call::Report(batch) => reported.found.extend_from_slice(batch),
            Call::KeepText(_) => {}
            Call::StopAt { offset, is_after_trailer } => reported.first_unread = (!is_after_trailer).then_some(offset),
        }
        Ok(())
    };
    let answer = Answer::new("answer".into(), size, Rc::new(source));
    let findings = Findings::new(&answer, Box::new(sink));
    if run::<R>(answer, &settings, findings)? == FileKind::Other {
        return Ok(None);
    }
    let Reported { mut found, first_unread } = found.take();
    found.sort_by_key(|one| (matches!(one.subject, About::Count(_)), !one.counts_as_it_is()));
    let has_text = |&at: &u64| within(file.as_ref(), Span { at, length: u32::MAX }).iter().any(u8::is_ascii_graphic);
    let unread = first_unread.filter(has_text).map(|at| Ok(format!("unread from byte {at}")));
    found.iter().map(|one| line(one, &meanings)).chain(unread).collect::<Result<_, _>>().map(Some)
}

#[derive(Default)]
struct Reported {
    found: Vec<TextFinding>,
    first_unread: Option<u64>,
}

fn line(finding: &TextFinding, meanings: &[Meaning]) -> Result<String, Failure> {
    let reasons: Vec<_> = finding.reason.iter().cloned().map(cleaned).filter(|text| !text.is_empty()).collect();
    let reason = if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
    let review = match &finding.review {
        None | Some(Review::Notice) => String::new(),
        Some(Review::Unclear) => return Ok(format!("unclear{reason}")),
        Some(Review::Skipped) => "skipped ".to_owned(),
        Some(Review::Entry(entry)) => {
            let kind = match entry.kind {
                EntryKind::Returned => "returned",
                EntryKind::Doubtful => "doubtful",
                EntryKind::Possible => "possible",
                EntryKind::Other => "other",
            };
            let amounts: Vec<_> = entry.amount.iter().chain(&entry.original_amount).map(|one| &*one.value).collect();
            format!("{kind} [{}] ", amounts.join(" of "))
        }
    };
    let delivery = finding.delivery.as_deref().map(word).transpose()?.map_or_default(|word| word + " ");
    let code = finding.code.as_deref().map(word).transpose()?;
    let subject = match &finding.subject {
        About::File => "file".to_owned(),
        About::Row(key) => {
            format!("row {}", key.iter().map(|one| word(one)).collect::<Result<Vec<_>, _>>()?.join(", "))
        }
        About::Line(number) => format!("line {}", word(number)?),
        About::Position((row, of)) => format!("position {row} of {of}"),
        About::Group(name) => format!("group {}", word(name)?),
        About::Count(_) if *finding == TextFinding::no_refusals().of(delivery.trim_end()) => {
            return Ok(delivery + "has no findings");
        }
        About::Count(rows) => {
            let result = code.as_deref().or(finding.verdict.map(in_words)).unwrap_or_default();
            return Ok(cleaned(format!("{delivery}counts {} {result}", word(rows)?)));
        }
    };
    let code = code.unwrap_or_default();
    let meaning = meanings.iter().find(|meaning| meaning.code.to_lowercase() == code.to_lowercase());
    let verdict = finding.verdict.or(meaning.map(|meaning| meaning.verdict)).map_or("unknown", in_words);
    let notice = match (&finding.review, finding.verdict) {
        (Some(Review::Notice), _) | (Some(Review::Entry(_)), Some(Verdict::Accepted)) => " with a notice",
        _ => "",
    };
    Ok(format!("{review}{delivery}{subject}: {}{notice}{reason}", cleaned(format!("{code} {verdict}"))))
}

const fn in_words(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Received => "received",
        Verdict::Accepted => "accepted",
        Verdict::PartlyAccepted => "partly accepted",
        Verdict::Refused => "refused",
    }
}

fn word(text: &str) -> Result<String, Failure> {
    let word = Some(cleaned(text.to_owned())).filter(|word| (1..=MOST_WORD_BYTES).contains(&word.len()));
    word.ok_or_else(|| Failure::Invalid("a word of a finding is empty or too long".to_owned()))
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
            let findings = Findings::new(&answer, Box::new(move |_| reported.clone()));
            assert_eq!(run::<Careless>(answer, &Settings::default(), findings), Err(Failure::Stopped));
        }
    }
}
