//! Waybill's decision rules: when a job may run, what counts as proof of delivery, and what an answer means.
//!
//! Everything here is a pure function of its arguments, with no I/O, clock or async runtime.

pub mod access;
pub mod answers;
pub mod api;
pub mod attention;
pub mod calendar;
pub mod calendar_file;
pub mod counting;
pub mod covered_periods;
pub mod dated_folders;
#[path = "../../../plugins/readers/csv-answers/src/delimiter.rs"]
pub mod delimiter;
pub mod environment;
pub mod expected;
pub mod export_size;
pub mod file_set;
pub mod ids;
pub mod job;
pub mod keeping;
pub mod mounts;
pub mod name_values;
pub mod period_wait;
pub mod pieces;
// A new bundle gets a copy of the plugins' library, which therefore cannot depend on a crate of the host.
#[path = "../../../plugins/sdk/src/placeholders/mod.rs"]
pub mod placeholders;
pub mod policy;
pub mod refusal;
pub mod rows;
mod run_times;
pub mod schedule;
pub mod schedule_warnings;
pub mod shown;
pub mod status;
pub mod stored_text;
pub mod text;
pub mod verbs;
pub mod zone;
