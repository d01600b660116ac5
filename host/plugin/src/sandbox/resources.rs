//! The host objects to which a builder holds handles.

use waybill_source::Rows;

/// The handle to the file that the builder writes.
pub struct OutputFile;

/// The handle to a running query.
pub struct OpenRows {
    pub(crate) query: String,
    pub(crate) rows: Box<dyn Rows>,
    /// The plugin has received the final empty batch, or a failure.
    pub(crate) ended: bool,
}
