//! The findings of one status report, which speaks of our file, of its blocks of payments, and of single payments.
//!
//! A payment is reported as soon as its element ends, so a report of any length needs the same memory.

use answer_fields::text::{MOST_PIECES, Piece, Text, complete};
use waybill_guest::Failure;
use waybill_guest::answers::{self, Count, Escaping, Finding, Findings, Settings, Word};

use crate::counts::{BlockCounts, StatusCount, is_acceptance, number};

/// The bank has changed a payment, or the payee's name does not match, nearly matches or could not be checked.
const NOTICES: [&str; 5] = ["ACWC", "RVNM", "RVMC", "RVNA", "RVCM"];

#[derive(Clone, Copy)]
pub struct Options {
    /// The element that has a row's key.
    pub row_id: &'static str,
    one_block: bool,
}

impl Options {
    pub fn read(settings: &Settings) -> Result<Self, Failure> {
        Ok(Self {
            row_id: settings.one_of("row_id", &[("end_to_end", "OrgnlEndToEndId"), ("instruction", "OrgnlInstrId")])?,
            one_block: settings.yes_or_no("one_block", false)?,
        })
    }
}

#[derive(Clone, Copy)]
pub enum Level {
    File,
    Block,
    Payment,
}

#[derive(Clone, Copy)]
pub enum Field {
    Id,
    Status,
    Reason,
    /// The number of payments that we sent.
    Count,
    /// The two halves of a count by status.
    CountedPayments,
    CountedStatus,
}

/// What the report says at one level.
#[derive(Default)]
struct Statement {
    id: Option<Piece>,
    status: Option<Piece>,
    reasons: Vec<Piece>,
    count: Option<Word>,
    counted_payments: Vec<Word>,
    counted_statuses: Vec<Word>,
    /// For a block, the number of its payments that were reported as rows.
    listed: u64,
}

impl Statement {
    fn count(&self) -> Option<u64> {
        self.count.as_ref().and_then(number)
    }

    fn is_refused(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.word.is("RJCT") || status.word.is("CANC"))
    }

    fn take_counts(&mut self) -> Result<Vec<StatusCount>, Failure> {
        if self.counted_payments.len() != self.counted_statuses.len() {
            return Err("a count in NbOfTxsPerSts lacks its number or its status: ask the bank".into());
        }
        let pairs = self.counted_payments.drain(..).zip(self.counted_statuses.drain(..));
        Ok(pairs
            .filter(|(_, status)| !status.is("PART"))
            .map(|(payments, status)| StatusCount { payments, status })
            .collect())
    }

    fn is_partly_accepted(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.word.is("PART"))
    }
}

pub struct Report {
    options: Options,
    file: Statement,
    block: Statement,
    payment: Statement,
    /// The id of the first block, and whether another id has followed.
    first_block: Option<String>,
    has_several_blocks: bool,
    /// The number of payments in the block that is known to be our file's only one.
    count_of_only_block: Option<Word>,
    listed_payments: u64,
    /// A block whose status is the file's, unless the report turns out to have another block.
    held: Option<Statement>,
    block_counts: BlockCounts,
    has_findings: bool,
}

impl Report {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            file: Statement::default(),
            block: Statement::default(),
            payment: Statement::default(),
            first_block: None,
            has_several_blocks: false,
            count_of_only_block: None,
            listed_payments: 0,
            held: None,
            block_counts: BlockCounts::default(),
            has_findings: false,
        }
    }

    pub fn set(&mut self, level: Level, field: Field, text: &mut Text) -> Result<(), Failure> {
        let statement = match level {
            Level::File => &mut self.file,
            Level::Block => &mut self.block,
            Level::Payment => &mut self.payment,
        };
        let single = match field {
            Field::Id => &mut statement.id,
            Field::Status => &mut statement.status,
            Field::Count => {
                statement.count = text.take_whole()?.map(|count| count.word).filter(|count| number(count) > Some(0));
                return Ok(());
            }
            Field::CountedPayments => {
                statement.counted_payments.extend(text.take_whole()?.map(|piece| piece.word));
                return Ok(());
            }
            Field::CountedStatus => {
                statement.counted_statuses.extend(text.take_whole()?.map(|piece| piece.word));
                return Ok(());
            }
            Field::Reason => {
                statement.reasons.extend(text.take());
                statement.reasons.truncate(MOST_PIECES);
                return Ok(());
            }
        };
        if single.is_some() {
            return Err("an id or a status is given twice".into());
        }
        *single = text.take_whole()?;
        Ok(())
    }

    pub fn end(&mut self, level: Level, findings: &mut Findings) -> Result<(), Failure> {
        match level {
            Level::File => Ok(()),
            Level::Block => self.end_block(findings),
            Level::Payment => self.end_payment(findings),
        }
    }

    pub fn finish(mut self, findings: &mut Findings) -> Result<(), Failure> {
        self.report_counts(findings)?;
        let whole = self.held.as_ref().unwrap_or(&self.file);
        match &whole.status {
            Some(status) => self.report(Finding::file(&status.word), status, None, &whole.reasons, findings),
            None if self.has_findings => Ok(()),
            None => Err("the report gives no status, of the file or of any part of it: ask the bank".into()),
        }
    }

    fn report_counts(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let mut counts = self.file.take_counts()?;
        if counts.is_empty() {
            let accepts_the_rest = self.file.is_partly_accepted()
                || self.file.status.as_ref().is_some_and(|status| is_acceptance(&status.word));
            let has_all_blocks = self.held.is_some()
                || (self.options.one_block && !self.has_several_blocks)
                || self.file.count() == Some(self.block_counts.payments());
            counts = std::mem::take(&mut self.block_counts).into_counts(accepts_the_rest && !has_all_blocks);
        }
        let by_status = counts.iter().map(|count| Count::with_result(&count.payments, &count.status));
        // A bank that repeats a block for each of its payments may count only that payment in it.
        let of_block = self.count_of_only_block.as_ref().filter(|count| number(count) >= Some(self.listed_payments));
        for count in self.file.count.as_ref().or(of_block).map(Count::total).into_iter().chain(by_status) {
            let delivery = self.delivery()?;
            findings.count(Count {
                escaping: delivery.and_then(Piece::escaping).unwrap_or(Escaping::Plain),
                delivery: delivery.map(|id| id.word.trim().span()),
                ..count
            })?;
        }
        Ok(())
    }

    fn is_the_only_block(&self, id: &str) -> Result<bool, Failure> {
        Ok(self.options.one_block || self.delivery()?.is_some_and(|delivery| delivery.word.text() == id))
    }

    /// True if this block's status is the file's, unless the report has another block.
    fn decides_the_file(&self, block: &Statement, id: &str) -> Result<bool, Failure> {
        let is_the_one = self.is_the_only_block(id)?;
        let covers_the_file = self.file.count().zip(block.count()).map_or(is_the_one, |(all, own)| all == own);
        if is_the_one && self.file.status.is_none() {
            return Ok(covers_the_file);
        }
        // Some banks call a block refused when they refuse only the payments that they list.
        let is_clear = block.status.is_some() && !(block.is_refused() && block.listed > 0);
        Ok(covers_the_file && is_clear && !self.file.is_partly_accepted() && !self.file.is_refused())
    }

    fn end_payment(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let payment = std::mem::take(&mut self.payment);
        let above = if self.block.status.is_some() { &self.block } else { &self.file };
        let inherited = above.status.as_ref().filter(|_| !above.is_partly_accepted());
        let status =
            payment.status.as_ref().or(inherited).ok_or("a payment is listed without a status: ask the bank")?;
        let is_as_above = inherited.is_some_and(|inherited| inherited.word.is(&status.word.text()));
        let Some(id) = payment.id.as_ref().filter(|id| !id.word.is("NOTPROVIDED")) else {
            let why = format!("a payment has a status but no {}: check the setting \"row_id\"", self.options.row_id);
            // The finding for its block or its file says the same.
            return if is_as_above { Ok(()) } else { Err(why.into()) };
        };
        let reasons = if payment.reasons.is_empty() && is_as_above { &above.reasons } else { &payment.reasons };
        self.report(Finding::row([&id.word], &status.word), status, Some(id), reasons, findings)?;
        self.block.listed += 1;
        self.listed_payments += 1;
        self.has_findings = true;
        Ok(())
    }

    fn end_block(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let mut block = std::mem::take(&mut self.block);
        let id = block.id.as_ref().ok_or("a block of payments has no OrgnlPmtInfId")?.word.text().into_owned();
        let mut counts = block.take_counts()?;
        if counts.is_empty() && block.listed == 0 && !block.is_partly_accepted() {
            counts.extend(
                block
                    .count
                    .clone()
                    .zip(block.status.clone())
                    .map(|(payments, status)| StatusCount { payments, status: status.word }),
            );
        }
        self.block_counts.add(&id, counts);
        self.has_several_blocks |= *self.first_block.get_or_insert_with(|| id.clone()) != id;
        let is_alone = !self.has_several_blocks && self.is_the_only_block(&id)?;
        self.count_of_only_block = block.count.clone().or(self.count_of_only_block.take()).filter(|_| is_alone);
        // Some banks repeat a block for each of its payments. If its status changes meanwhile, none is the file's.
        let status = |one: &Statement| one.status.as_ref().map(|status| status.word.text().into_owned());
        self.has_several_blocks |= self.held.as_ref().is_some_and(|held| status(held) != status(&block));
        if !self.has_several_blocks && self.decides_the_file(&block, &id)? {
            self.held.get_or_insert(block);
            return Ok(());
        }
        self.held.take().into_iter().chain([block]).try_for_each(|block| self.report_group(&block, findings))
    }

    fn report_group(&mut self, block: &Statement, findings: &mut Findings) -> Result<(), Failure> {
        let (Some(id), Some(status)) = (&block.id, &block.status) else { return Ok(()) };
        if block.is_partly_accepted() {
            // The host would count it as a refusal of the whole block. Its payments or the file's status must say it.
            let is_told = block.listed > 0 || self.file.is_partly_accepted();
            let why =
                "a block is partly accepted, but none of its payments is listed: ask the bank which it has refused";
            return if is_told { Ok(()) } else { Err(why.into()) };
        }
        if block.listed > 0 && block.count().is_some_and(|count| block.listed >= count) {
            return Ok(());
        }
        self.has_findings = true;
        self.report(Finding::group(&id.word, &status.word), status, Some(id), &block.reasons, findings)
    }

    fn report(
        &self,
        finding: Finding,
        status: &Piece,
        id: Option<&Piece>,
        reasons: &[Piece],
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        let delivery = self.delivery()?;
        let finding = Finding { delivery: delivery.map(|id| id.word.trim().span()), ..finding };
        let finding = complete(finding, &delivery.into_iter().chain(id).collect::<Vec<_>>(), reasons)?;
        let is_notice = NOTICES.iter().any(|code| status.word.is(code));
        findings.report_statement(answers::Statement { is_notice, ..finding.into() })
    }

    /// A bank that cannot parse our file refuses it without its id.
    fn delivery(&self) -> Result<Option<&Piece>, Failure> {
        if self.file.id.is_none() && !self.file.is_refused() {
            return Err("the report does not name our file in OrgnlMsgId".into());
        }
        Ok(self.file.id.as_ref())
    }
}
