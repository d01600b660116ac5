//! Walks the XML to its end, and hands the elements of each status report to [`Report`].
//!
//! Elements are known by their place and their local name, so any version, prefix or envelope is read alike.

use answer_fields::text::Text;
use answer_fields::tree::check_depth;
use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, FileKind, Findings};

use crate::report::{Field, Level, Options, Report};

/// What an open element is.
#[derive(Clone, Copy)]
enum Element {
    /// Outside of every report.
    Envelope,
    Report,
    Level(Level),
    StatusCount(Level),
    ReasonInformation(Level),
    Reason(Level),
    Field(Level, Field),
    Ignored,
}

impl Element {
    fn child(self, name: &str, options: Options) -> Self {
        match (self, name) {
            (Self::Envelope, "CstmrPmtStsRpt") => Self::Report,
            (Self::Envelope, _) => Self::Envelope,
            (Self::Report, "OrgnlGrpInfAndSts") => Self::Level(Level::File),
            (Self::Report, "OrgnlPmtInfAndSts") => Self::Level(Level::Block),
            (Self::Report | Self::Level(Level::Block), "TxInfAndSts") => Self::Level(Level::Payment),
            (Self::Level(level @ Level::File), "OrgnlMsgId") | (Self::Level(level @ Level::Block), "OrgnlPmtInfId") => {
                Self::Field(level, Field::Id)
            }
            (Self::Level(Level::Payment), _) if name == options.row_id => Self::Field(Level::Payment, Field::Id),
            (Self::Level(level), "GrpSts" | "PmtInfSts" | "TxSts") => Self::Field(level, Field::Status),
            (Self::Level(level), "OrgnlNbOfTxs") => Self::Field(level, Field::Count),
            (Self::Level(level), "NbOfTxsPerSts") => Self::StatusCount(level),
            (Self::StatusCount(level), "DtldNbOfTxs") => Self::Field(level, Field::CountedPayments),
            (Self::StatusCount(level), "DtldSts") => Self::Field(level, Field::CountedStatus),
            (Self::Level(level), "StsRsnInf") => Self::ReasonInformation(level),
            (Self::ReasonInformation(level), "Rsn") => Self::Reason(level),
            (Self::ReasonInformation(level), "AddtlInf") | (Self::Reason(level), "Cd" | "Prtry") => {
                Self::Field(level, Field::Reason)
            }
            _ => Self::Ignored,
        }
    }
}

pub fn read(answer: &mut Answer, options: Options, findings: &mut Findings) -> Result<FileKind, Failure> {
    let mut reader = Reader::from_reader(answer);
    reader.config_mut().expand_empty_elements = true;
    let mut walk = Walk::new(options);
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let event = reader.read_event_into(&mut buffer);
        let end = reader.get_ref().position();
        let step = match event {
            Ok(Event::Eof) => return walk.finish(),
            Ok(event) => walk.step(&event, end, findings),
            // The parser's own message may quote the file.
            Err(_) => Err("the XML is not well formed, or is cut off".into()),
        };
        step.map_err(|failure| failure.about(&format!("before byte {end}")))?;
    }
}

struct Walk {
    options: Options,
    open: Vec<Element>,
    text: Text,
    report: Report,
    has_report: bool,
    has_other_document: bool,
    names_pain_002: bool,
}

impl Walk {
    fn new(options: Options) -> Self {
        Self {
            options,
            open: Vec::new(),
            text: Text::default(),
            report: Report::new(options),
            has_report: false,
            has_other_document: false,
            names_pain_002: false,
        }
    }

    /// `end` is the offset of the byte after the event.
    fn step(&mut self, event: &Event<'_>, end: u64, findings: &mut Findings) -> Result<(), Failure> {
        match (event, self.open.last().copied()) {
            (Event::Start(tag), parent) => {
                let element = parent.unwrap_or(Element::Envelope).child(tag.local_name().as_ref(), self.options);
                if matches!(element, Element::Envelope) {
                    self.note_namespaces(tag);
                    if matches!(tag.local_name().as_ref(), "RtrInf" | "RtrRsnInf") {
                        return Err("the bank returns a payment here, in a message that is not a pain.002: look the payment up in the file, and have its row resent if it is to be paid again; the reader `xml` can read such returns".into());
                    }
                }
                check_depth(self.open.len())?;
                self.open.push(element);
            }
            (Event::End(_), _) => match self.open.pop() {
                Some(Element::Field(level, field)) => self.report.set(level, field, &mut self.text)?,
                Some(Element::Level(level)) => self.report.end(level, findings)?,
                Some(Element::Report) => {
                    std::mem::replace(&mut self.report, Report::new(self.options)).finish(findings)?;
                    self.has_report = true;
                }
                _ => {}
            },
            (Event::Text(text), Some(Element::Field(..))) => self.text.add_escaped(text.as_bytes(), end),
            (Event::GeneralRef(name), Some(Element::Field(..))) => {
                self.text.add_escaped(["&", name, ";"].concat().as_bytes(), end);
            }
            (Event::CData(text), Some(Element::Field(..))) => self.text.add_cdata(text.as_bytes(), end),
            (Event::Text(text), None) if text.bytes().any(|byte| byte.is_ascii_graphic()) => {
                return Err("the file has text outside of its XML; if it is encrypted or packed, set that up".into());
            }
            // It could define entities, which would not be resolved.
            (Event::DocType(_), _) => return Err("the XML has a document type, which no ISO 20022 message has".into()),
            _ => {}
        }
        Ok(())
    }

    fn note_namespaces(&mut self, tag: &BytesStart<'_>) {
        let has = |part: &str| tag.attributes_raw().contains(part);
        if tag.local_name().as_ref() == "Document" {
            self.names_pain_002 |= has("pain.002");
        }
        self.has_other_document |= has("iso:20022") || has("camt.0");
    }

    fn finish(self) -> Result<FileKind, Failure> {
        if !self.open.is_empty() {
            Err("the XML is cut off: ask the bank for the whole report".into())
        } else if self.has_report {
            Ok(FileKind::Answer)
        } else if self.names_pain_002 {
            Err("this pain.002 has no CstmrPmtStsRpt: ask the bank for version 03 or a later one".into())
        } else if self.has_other_document {
            Ok(FileKind::Other)
        } else {
            Err("the file is not an ISO 20022 message: check `name` under [answers]".into())
        }
    }
}
