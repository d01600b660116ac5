//! The rules of a job: its states, its terms, what was agreed with a partner, and what evidence proves.
//!
//! This module is pure: it has no I/O, clock or runtime, and imports nothing of the host. The database repeats the
//! states and transitions as constraints and triggers, and a test compares the two.

pub mod answers;
pub mod contract;
pub mod delivery_key;
pub mod evidence;
pub mod evidence_codes;
pub mod expression;
pub mod facts;
pub mod model;
pub mod names;
pub mod on_record;
pub mod portable_name;
pub mod quotes;
pub mod read_back;
pub mod remedy;
pub mod status;
pub mod trigger_receipt;
pub mod verdict;
