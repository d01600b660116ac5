//! Stands in for the host in a reader's native tests.

use std::cell::RefCell;
use std::rc::Rc;

use super::findings::MOST_WORD_BYTES;
use super::reader::run;
use super::{
    Answer, AnswerReader, Count, Escaping, FileKind, Finding, Findings, Meaning, Settings, Span, Subject, Verdict,
};
use crate::{Failure, Setting};

/// Runs a reader on a file, and returns a line for each finding, or `None` if the file is of another kind.
///
/// A line has the delivery, the subject, the partner's word, its meaning and the reason: `K-1 row 8: NO refused (closed)`.
/// Counts follow the findings, as `K-1 counts 4` and `K-1 counts 1 NO`.
/// A word that the reader's own meanings lack is `unknown`. Of XML's escapes, only the five named ones are resolved.
pub fn read_answer<R: AnswerReader>(
    file: impl AsRef<[u8]>,
    settings: &[(&str, &str)],
) -> Result<Option<Vec<String>>, Failure> {
    let settings = settings.iter().map(|(name, value)| Setting { name: (*name).into(), value: (*value).into() });
    let settings = Settings::from(settings.collect::<Vec<_>>());
    let meanings = R::meanings(&settings)?;
    let (bytes, found) = (file.as_ref().to_vec(), Rc::new(RefCell::new(Vec::new())));
    let (size, reported) = (bytes.len() as u64, Rc::clone(&found));
    let source = move |at, most| Ok(within(&bytes, Span { at, length: most }).to_vec());
    let sink = move |batch: &[Finding]| {
        reported.borrow_mut().extend_from_slice(batch);
        Ok(())
    };
    let counts = Rc::new(RefCell::new(Vec::new()));
    let counted = Rc::clone(&counts);
    let count_sink = move |count| {
        counted.borrow_mut().push(count);
        Ok(())
    };
    let answer = Answer::new("answer".into(), size, Box::new(source));
    if run::<R>(answer, &settings, Findings::new(Box::new(sink), Box::new(count_sink)))? == FileKind::Other {
        return Ok(None);
    }
    let findings = found.take().into_iter().map(|finding| line(file.as_ref(), &finding, &meanings));
    findings
        .chain(counts.take().iter().map(|count| line_of_count(file.as_ref(), count)))
        .collect::<Result<_, _>>()
        .map(Some)
}

fn line_of_count(file: &[u8], count: &Count) -> Result<String, Failure> {
    let word = |span| cut(file, span, count.escaping);
    let words = [count.delivery.map(word), Some(Ok("counts".to_owned())), Some(word(count.rows)), count.code.map(word)];
    Ok(words.into_iter().flatten().collect::<Result<Vec<_>, _>>()?.join(" "))
}

fn line(file: &[u8], finding: &Finding, meanings: &[Meaning]) -> Result<String, Failure> {
    let word = |span: &Span| cut(file, *span, finding.escaping);
    let words = |spans: &[Span], between: &str| {
        spans.iter().map(word).collect::<Result<Vec<_>, _>>().map(|all| all.join(between))
    };
    let delivery = finding.delivery.as_ref().map(word).transpose()?.map(|word| word + " ").unwrap_or_default();
    let subject = match &finding.subject {
        Subject::File => "file".to_owned(),
        Subject::Row(key) => format!("row {}", words(key, ", ")?),
        Subject::Group(name) => format!("group {}", word(name)?),
    };
    let code = word(&finding.code)?;
    let meaning = meanings.iter().find(|meaning| meaning.code.to_lowercase() == code.to_lowercase());
    let verdict = meaning.map_or("unknown", |meaning| match meaning.verdict {
        Verdict::Received => "received",
        Verdict::Accepted => "accepted",
        Verdict::PartlyAccepted => "partly accepted",
        Verdict::Refused => "refused",
    });
    let reason =
        if finding.reason.is_empty() { String::new() } else { format!(" ({})", words(&finding.reason, "; ")?) };
    Ok(format!("{delivery}{subject}: {code} {verdict}{reason}"))
}

fn cut(file: &[u8], span: Span, escaping: Escaping) -> Result<String, Failure> {
    let bytes = within(file, span);
    if bytes.len() != span.length as usize || bytes.len() > MOST_WORD_BYTES || bytes.trim_ascii().is_empty() {
        return Err(Failure::Invalid(format!("the word at byte {} is empty, too long or outside the file", span.at)));
    }
    let escapes: &[_] = match escaping {
        Escaping::Plain => &[],
        Escaping::Xml => &[("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")],
        Escaping::DoubledQuotes => &[("\"\"", "\"")],
    };
    let text = String::from_utf8_lossy(bytes.trim_ascii()).into_owned();
    Ok(escapes.iter().fold(text, |text, (written, meant)| text.replace(written, meant)))
}

/// The part of the span that lies in the file.
fn within(file: &[u8], span: Span) -> &[u8] {
    let rest = usize::try_from(span.at).ok().and_then(|at| file.get(at..)).unwrap_or_default();
    rest.get(..span.length as usize).unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn the_hosts_failure_survives_a_reader_that_drops_it() {
        let file = "     1NO\n".repeat(2000).into_bytes();
        for (chunk, reported) in [(Err(Failure::Stopped), Ok(())), (Ok(file), Err(Failure::Stopped))] {
            let answer = Answer::new(String::new(), 18_000, Box::new(move |_, _| chunk.clone()));
            let findings = Findings::new(Box::new(move |_| reported.clone()), Box::new(|_| Ok(())));
            assert_eq!(run::<Careless>(answer, &Settings::default(), findings), Err(Failure::Stopped));
        }
    }
}
