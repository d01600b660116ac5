//! The findings of an application advice, 824, which has a loop that begins with OTI for each thing that it judges.
//!
//! The first letter of OTI01 says whether that is our group, a transaction set, a batch or an item. The second is the result.

use waybill_guest::Failure;
use waybill_guest::answers::{Finding, Findings, Settings, Statement, Word};

use crate::acknowledgment::{MOST_ERRORS, Sets};
use crate::segments::Segment;

/// Where an 824 names our rows.
#[derive(Clone)]
pub enum RowPlace {
    Sets,
    Oti03,
    /// In the REF segment with this qualifier.
    Reference(String),
}

impl RowPlace {
    pub fn read(settings: &Settings) -> Result<Option<Self>, Failure> {
        let Some(value) = settings.setting("advice").map(str::to_uppercase) else { return Ok(None) };
        match (value.as_str(), value.strip_prefix("REF*")) {
            ("SETS", _) => Ok(Some(Self::Sets)),
            ("ROWS", _) => Ok(Some(Self::Oti03)),
            (_, Some(qualifier)) if !qualifier.is_empty() => Ok(Some(Self::Reference(qualifier.to_owned()))),
            _ => Err(Failure::Invalid(
                "the setting \"advice\" must be `rows`, `sets`, or a REF with its qualifier, such as `REF*EJ`"
                    .to_owned(),
            )),
        }
    }
}

pub struct Advice {
    sets: Sets,
    rows: RowPlace,
    open: Option<Loop>,
    /// A set or batch that is partly accepted. It is reported unless one of its items is refused, which says more.
    partial: Option<Statement>,
}

struct Loop {
    oti: Segment,
    key: Option<Word>,
    errors: Vec<Word>,
}

impl Advice {
    pub const fn new(sets: Sets, rows: RowPlace) -> Self {
        Self { sets, rows, open: None, partial: None }
    }

    /// Takes a segment between ST and SE.
    pub fn take(&mut self, segment: &Segment, findings: &mut Findings) -> Result<(), Failure> {
        match (segment.id.as_str(), &mut self.open, &self.rows) {
            ("OTI", ..) => {
                let key =
                    segment.word(3).ok().filter(|_| matches!(self.rows, RowPlace::Oti03) && segment.text(3) != "NA");
                if let Some(ended) = self.open.replace(Loop { oti: segment.clone(), key, errors: Vec::new() }) {
                    self.report(&ended, findings)?;
                }
            }
            ("REF", Some(open), RowPlace::Reference(qualifier)) if segment.text(1) == *qualifier => {
                if open.key.is_some() {
                    return Err("one OTI has two REF segments that name a row: check the setting \"advice\"".into());
                }
                open.key = Some(segment.word(2)?);
            }
            ("TED" | "NTE" | "RED", Some(open), _) if open.errors.len() < MOST_ERRORS => {
                open.errors.push(segment.whole.clone());
            }
            _ => {}
        }
        Ok(())
    }

    pub fn finish(mut self, findings: &mut Findings) -> Result<(), Failure> {
        let last = self.open.take().ok_or("the 824 ends without a result, OTI")?;
        self.report(&last, findings)?;
        self.partial.map_or(Ok(()), |partial| findings.report_statement(partial))
    }

    fn report(&mut self, Loop { oti, key, errors }: &Loop, findings: &mut Findings) -> Result<(), Failure> {
        let code = oti.word(1)?;
        let &[level, result] = oti.text(1).to_uppercase().as_bytes() else {
            return Err("OTI01 must have two letters: ask the partner".into());
        };
        if let Some(partial) = self.partial.take_if(|_| level != b'I') {
            findings.report_statement(partial)?;
        }
        let set_as_row = oti.word(9).ok().filter(|_| level == b'T' && matches!(self.sets, Sets::Rows));
        let finding = match key.as_ref().or(set_as_row.as_ref()) {
            _ if level == b'G' => Finding::file(&code),
            Some(key) if level != b'B' && result != b'P' => Finding::row([key], &code),
            // That a nameless part is accepted says nothing of its set.
            _ if level != b'T' && result == b'A' => return Ok(()),
            _ => Finding::group(&oti.word(9).or_else(|_| oti.word(3))?, &code),
        };
        let finding = Finding {
            delivery: oti.control_number(8).ok().map(|word| word.span()),
            ..errors.iter().fold(finding, Finding::because)
        };
        let statement = Statement { is_notice: matches!(result, b'C' | b'E'), ..finding.into() };
        match (level, result) {
            (b'T' | b'B', b'P') => {
                self.partial = Some(statement);
                return Ok(());
            }
            (b'I', b'R') => self.partial = None,
            _ => {}
        }
        findings.report_statement(statement)
    }
}
