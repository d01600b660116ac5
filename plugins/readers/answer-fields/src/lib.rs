//! What the readers `json`, `xml` and `fixed-width` share: their settings, and the findings that they make of records.
//!
//! A [`Format`] finds the records and fields that the [`Options`] name. [`tree`] does that for JSON and XML. [`read`] goes
//! through the file once for the file's own fields and once for each list, so that it holds only one record at a time.
//!
//! The rule is that finding nothing proves nothing: a list without records needs evidence that it is empty.

mod options;
mod report;
pub mod text;
pub mod tree;
mod values;

pub use crate::options::{Field, List, Options, invalid, items, meanings};
pub use crate::report::{Absence, Format, Record, RecordSink, read};
pub use crate::values::Value;
