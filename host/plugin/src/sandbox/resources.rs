//! What a builder holds handles to.

use waybill_source::Rows;

/// The guest's handle to the one file of the call.
pub struct OutputFile;

/// An open result.
pub struct OpenRows {
    pub(crate) query: String,
    pub(crate) rows: Box<dyn Rows>,
    /// The guest was given the empty batch, or a failure: it cannot take anything else for the end.
    pub(crate) ended: bool,
}
