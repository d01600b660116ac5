//! Runs plugins: loads the bundles that `waybill-bundle` reads, and calls their components in a sandbox.
//!
//! [`Plugins`] loads a bundle or refuses it, [`Scanner`] notices changes in the partners directory, and the
//! [`Registry`] contains the active bundles. A [`Bundle`] is immutable and shared, so a running attempt keeps the
//! components that it started with.
//!
//! A plugin gets no credential, socket or running clock, and none of the host's files. It cannot write to the partner's
//! server until the delivery is authorized. What a plugin returns is limited in size and never treated as proof. No
//! other crate uses wasmtime.

mod answers;
mod built_delivery;
mod bundle;
mod destination;
mod error;
mod keyed;
mod outgoing_file;
mod preview;
mod registry;
mod rehearsed;
mod row_labels;
mod sandbox;
mod set;

pub use answers::{AnswerError, AnswerKeys, AnswerReading, AnswerReport, OpenedAnswer};
pub use built_delivery::{BuiltDelivery, Wanted, build_delivery};
pub use bundle::{BuiltFile, Bundle};
pub use destination::Destination;
pub use destination::job_inputs::JobInputs;
pub use destination::open_query::OpenQuery;
pub use destination::source_watch::{SeenSources, SourceWatch, finds_late_rows};
pub use error::PluginError;
pub use keyed::{
    Amounts, BadRow, FilteredQuery, QueryProgress, QueryStage, RowFilter, RowOffer, RowTaker, column_error, with_period,
};
pub use outgoing_file::OutgoingFile;
pub use preview::{PreviewedFiles, build_preview};
pub use registry::examine::{
    ExaminedBundle, ExaminedComponent, examine, examine_all, examine_preferring, examine_texts, namesakes,
};
pub use registry::loader::{PluginSettings, Plugins};
pub use registry::scan::{BundleDigests, Scanner, declared_tenants};
pub use registry::served::{Registry, ServedDestination};
pub use row_labels::{LabelReport, RowLabels};
pub use sandbox::baseline::BaselineTrial;
pub use sandbox::call_error::{CallError, FailureKind, LimitKind};
pub use sandbox::component::{ComponentIdentity, INTERFACE_VERSION, check_component, identify_component};
pub use sandbox::measure::{CallMeasurement, Meter, PluginRequest};
pub use sandbox::reader_output::{ConvertedText, ReaderOutput};
pub use sandbox::reported::{PluginReport, ReportedAcknowledgment};
pub use sandbox::worlds::RedactionSet;
pub use set::{BuiltSet, SetOptions, build_set};
