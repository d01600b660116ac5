//! The requests and their answers, a file for each subject. The work is done by `waybill_operations`.

pub mod access;
pub mod answers;
pub mod audit;
pub mod bulk;
pub mod database;
pub mod decisions;
pub mod destinations;
pub mod fields;
pub mod holds;
pub mod installation;
pub mod job_changes;
pub mod job_reads;
pub mod kept_files;
pub mod notifications;
pub mod outbox;
pub mod overview;
pub mod owed;
pub mod owed_rows;
pub mod partners;
pub mod periods;
pub mod replacements;
pub mod resends;
pub mod rows;
pub mod schedules;
pub mod serial;
pub mod statements;
