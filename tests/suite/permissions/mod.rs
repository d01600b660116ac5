//! What each database role may do, tried for real: every combination of role, table, column and privilege, the transitions of
//! a job, and what never changes.

mod edges;
mod grants;
mod identity;
