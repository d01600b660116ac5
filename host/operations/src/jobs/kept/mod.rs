//! What people do with kept files: list them, read them, see their rows and first lines, and remove them.
//!
//! Nothing here checks a role or writes the audit. The gateway does both before content is read.

mod changes;
mod comparison;
mod excerpt;
mod list;
mod payment_terms;
mod read;
mod remove;
pub(super) mod summary;

pub use changes::{RowChange, RowChangeKind, RowChanges};
pub use comparison::Comparison;
pub use list::{KeptFiles, list};
pub use payment_terms::PaymentTerms;
pub use read::{Download, FilePreview, PreviewRequest, Previews, caption, download, preview};
pub(crate) use read::{open, rows_of_delivery};
pub use remove::remove;
pub use summary::{ClearText, KeptFileSummary};
