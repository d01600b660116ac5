//! Deliveries that are due and have not arrived, and how people learn of them.
//!
//! A problem is one delivery that needs attention, and a finding is a result of one of the doctor's checks. An incident
//! groups problems or findings with one cause for notifications. The SQL functions are in `sql/attention/`.

pub mod conditions;
pub mod days;
pub mod expected_files;
pub mod facts;
pub mod findings;
pub mod incidents;
pub mod problems;
