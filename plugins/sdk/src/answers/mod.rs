//! For readers, the plugins that read a partner's answers.
//!
//! A reader reports a [`TextFinding`] for each statement, with the words for the delivery, the row and the result as any library
//! returns them. The host looks up what they mean, and matches them to a job. A parser of your own can instead point to each
//! [`Word`] with a [`Finding`], and leave decoding and unescaping to this library.
//!
//! This one reads lines of the form `FILE|ROW|RESULT|REASON`:
//!
//! ```
//! use waybill_guest::Failure;
//! use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, TextFinding, Verdict};
//!
//! struct Receipts;
//!
//! impl AnswerReader for Receipts {
//!     fn meanings(_: &Settings) -> Result<Vec<Meaning>, Failure> {
//!         Ok(Meaning::list(&[(Verdict::Accepted, &["OK"]), (Verdict::Refused, &["NO"])]))
//!     }
//!
//!     fn read(answer: &mut Answer, _: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
//!         while let Some(line) = answer.next_line()? {
//!             let line = line.text();
//!             let [file, row, result, reason] = line.split('|').collect::<Vec<_>>()[..] else {
//!                 return Err(format!("line {} does not have four fields", answer.line_number()).into());
//!             };
//!             findings.add(TextFinding::row([row], result).of(file).because(reason))?;
//!         }
//!         Ok(FileKind::Answer)
//!     }
//! }
//!
//! waybill_guest::export_answers!(Receipts);
//!
//! // A native test needs no host.
//! let found = waybill_guest::testing::read_answer::<Receipts>("K-1|7|OK|\nK-1|8|NO|closed\n", &[]);
//! assert_eq!(found.unwrap().unwrap(), ["K-1 row 7: OK accepted", "K-1 row 8: NO refused (closed)"]);
//! ```
//!
//! Fail on what you do not understand, and on a file that is cut off: then nothing of it counts, and a person is told. A
//! refusal that is skipped may look like an acceptance. Name the place in a failure's text, and never quote the file.
//! If only one record is odd, mark it as [`Review::Unclear`]. Read to the file's end, or call [`Findings::end_at_trailer`].

mod answer;
mod cutter;
mod decoding;
mod findings;
pub(crate) mod reader;
mod settings;
mod spans;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod testing;
mod values;
mod word;

pub use self::answer::Answer;
pub use self::findings::Findings;
pub use self::reader::AnswerReader;
pub use self::settings::Settings;
pub use self::spans::{Count, Escaping, Finding, Notation, Place, RowNumber, Span, Statement, Subject};
pub use self::word::Word;
pub use crate::bindings::answers::waybill::partner::findings::{
    Amount, BankEntry, EntryKind, FileKind, Finding as TextFinding, Meaning, Place as Location, Review,
    Subject as About, Verdict,
};
