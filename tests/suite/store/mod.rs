//! Tests of the store's statements, each under its own database role, against a real PostgreSQL. A race uses two connections,
//! and the test asks the database whether one is waiting for the other.

mod cancellation;
mod constraints;
mod creation;
mod cutoff_one;
mod cutoff_two;
mod edit;
mod ends;
mod fence;
mod idempotency;
mod large;
mod leases;
mod limits;
mod lineage;
mod lists;
mod lost_answers;
mod migration;
mod page_costs;
mod promoted;
mod scheduled;
