//! The adapter for `findings` of 0.4.0 and 0.5.0. In these versions a reader reports each value as a span of the file, and
//! the host extracts the text.

use waybill_spool::SpoolFile;

pub(crate) use self::generated::waybill::partner::findings as spans;
use self::spans::{Count, Escaping, Notation, RowNumber, Span, Statement};
use super::checks::{Location, MOST_KEY_COLUMNS, by_the_reader};
use super::pages::{MOST_SPAN_BYTES, Pages};
use super::{MOST_IN_A_CALL, Refusal, Reply, decoding, outside_of_a_reading};
use crate::sandbox::bindings::findings::{Finding, Host as _, Place, Review, Subject, Verdict};
use crate::sandbox::worlds::State;

const MOST_REASONS: usize = 8;

mod generated {
    wasmtime::component::bindgen!({
        path: "../../wit/0.5.0",
        interfaces: "import waybill:partner/findings@0.5.0;",
    });
}

pub(crate) async fn report(state: &mut State, found: Vec<spans::Finding>) -> Reply {
    let plain = |finding| Statement { finding, row: None, verdict: None, is_notice: false };
    report_statements(state, found.into_iter().map(plain).collect()).await
}

pub(crate) async fn report_statements(state: &mut State, found: Vec<Statement>) -> Reply {
    let Some(reading) = &mut state.reading else { return Ok(Err(outside_of_a_reading())) };
    let mut cut = Vec::new();
    // One more than the limit is enough to be refused.
    for statement in found.into_iter().take(MOST_IN_A_CALL + 1) {
        match reading.cutter.statement(statement).await {
            Ok(finding) => cut.push(finding),
            Err(refusal) => return state.reply_to_reader(Err(refusal)),
        }
    }
    state.report(cut).await
}

pub(crate) async fn report_count(state: &mut State, count: Count) -> Reply {
    let Some(reading) = &mut state.reading else { return Ok(Err(outside_of_a_reading())) };
    match reading.cutter.count(count).await {
        Ok(finding) => state.report(vec![finding]).await,
        Err(refusal) => state.reply_to_reader(Err(refusal)),
    }
}

pub(crate) async fn name_delivery(state: &mut State, delivery: Span, escaping: Escaping) -> Reply {
    let Some(reading) = &mut state.reading else { return Ok(Err(outside_of_a_reading())) };
    if !reading.is_empty() {
        return Ok(Ok(()));
    }
    match reading.cutter.optional_word(Some(delivery), escaping, "the delivery").await {
        Ok(delivery) => state.report(vec![Finding { delivery, verdict: Some(Verdict::Refused), ..count_of(0) }]).await,
        Err(refusal) => state.reply_to_reader(Err(refusal)),
    }
}

pub(crate) fn set_notation(state: &mut State, notation: Notation) -> impl Future<Output = Reply> {
    let set = state.reading.as_mut().map(|reading| reading.cutter.notation = Some(notation));
    std::future::ready(Ok(set.ok_or_else(outside_of_a_reading)))
}

/// Extracts values from the answer. It checks each one as it does so, so that an error can name the value's offset.
pub(super) struct Cutter {
    pages: Pages,
    notation: Option<Notation>,
}

impl Cutter {
    pub const fn new(file: SpoolFile) -> Self {
        Self { pages: Pages::new(file), notation: None }
    }

    async fn statement(&mut self, statement: Statement) -> Result<Finding, Refusal> {
        let spans::Finding { delivery, subject, code, reason, escaping } = statement.finding;
        if reason.len() > MOST_REASONS {
            return Err(by_the_reader("more than 8 reasons in a finding").into());
        }
        let mut finding = Finding {
            delivery: self.optional_word(delivery, escaping, "the delivery").await?,
            subject: self.subject(subject, statement.row, escaping).await?,
            code: Some(self.word(code, escaping, "the result").await?),
            reason: Vec::new(),
            verdict: statement.verdict.map(verdict_of),
            review: statement.is_notice.then_some(Review::Notice),
            place: Some(Place::Byte(code.at)),
        };
        for span in reason {
            finding.reason.push(self.text(span, escaping, "a reason").await?);
        }
        Ok(finding)
    }

    async fn subject(
        &mut self,
        subject: spans::Subject,
        row: Option<RowNumber>,
        escaping: Escaping,
    ) -> Result<Subject, Refusal> {
        Ok(match (subject, row) {
            (spans::Subject::File, None) => Subject::File,
            (spans::Subject::File, Some(RowNumber::Line(span))) => {
                Subject::Line(self.number(span, escaping, "a line").await?.to_string())
            }
            (spans::Subject::File, Some(RowNumber::Position(place))) => Subject::Position((place.row, place.of)),
            (spans::Subject::Group(span), None) => Subject::Group(self.word(span, escaping, "a group").await?),
            (spans::Subject::Row(columns), None) => {
                let mut key = Vec::new();
                for span in columns.into_iter().take(MOST_KEY_COLUMNS + 1) {
                    key.push(self.word(span, escaping, "a row").await?);
                }
                Subject::Row(key)
            }
            (_, Some(_)) => return Err(by_the_reader("a row's number together with a key or a group").into()),
        })
    }

    async fn count(&mut self, Count { delivery, rows, code, verdict, escaping }: Count) -> Result<Finding, Refusal> {
        let rows = self.number(rows, escaping, "a count").await?;
        Ok(Finding {
            delivery: self.optional_word(delivery, escaping, "the delivery").await?,
            code: self.optional_word(code, escaping, "the result").await?,
            verdict: verdict.map(verdict_of),
            place: code.map(|span| Place::Byte(span.at)),
            ..count_of(rows)
        })
    }

    async fn number(&mut self, span: Span, escaping: Escaping, what: &str) -> Result<u64, Refusal> {
        Ok(location(span).number(self.text(span, escaping, what).await?, what)?)
    }

    async fn optional_word(
        &mut self,
        span: Option<Span>,
        escaping: Escaping,
        what: &str,
    ) -> Result<Option<String>, Refusal> {
        let Some(span) = span else { return Ok(None) };
        self.word(span, escaping, what).await.map(Some)
    }

    async fn word(&mut self, span: Span, escaping: Escaping, what: &str) -> Result<String, Refusal> {
        Ok(location(span).word(self.text(span, escaping, what).await?, what)?)
    }

    async fn text(&mut self, span: Span, escaping: Escaping, what: &str) -> Result<String, Refusal> {
        let Span { at, length } = span;
        if at.checked_add(length.into()).is_none_or(|end| end > self.pages.file_bytes()) {
            return Err(by_the_reader(&format!("a value for {what} that lies outside the file")).into());
        }
        if length as usize > MOST_SPAN_BYTES {
            return Err(location(span).too_long(what).into());
        }
        let bytes = self.pages.cut(at, length as usize).await.map_err(|error| Refusal::Host(error.to_string()))?;
        if bytes.trim_ascii().len() > waybill_rules::answers::MOST_WORD_BYTES {
            return Err(location(span).too_long(what).into());
        }
        Ok(decoding::text(bytes, self.notation, escaping))
    }
}

const fn location(span: Span) -> Location {
    Location::Reported(Place::Byte(span.at))
}

fn count_of(rows: u64) -> Finding {
    let subject = Subject::Count(rows.to_string());
    Finding { delivery: None, subject, code: None, reason: Vec::new(), verdict: None, review: None, place: None }
}

const fn verdict_of(verdict: spans::Verdict) -> Verdict {
    match verdict {
        spans::Verdict::Received => Verdict::Received,
        spans::Verdict::Accepted => Verdict::Accepted,
        spans::Verdict::PartlyAccepted => Verdict::PartlyAccepted,
        spans::Verdict::Refused => Verdict::Refused,
    }
}
