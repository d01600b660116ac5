//! The internals that versions 0.1.0 and 0.2.0 exported, kept so that programs written against them still compile and work.
//!
//! Nothing else in the product imports from here. Each file is one
//! released module. It lists its items one by one, under their released names, so that nothing new is exported by accident.
//!
//! When the product renames an item, the file exports it under the old name. When the product changes a function's
//! signature or a type's shape, the released form moves here and converts to the new one. `tests/released` compiles a caller
//! of every item, and so reports what has to move.

#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod app;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod attempt;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod broker;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod config;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod delivery;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod embedded;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod job;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod plugin;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod policy;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod remote;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod source;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod spool;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod store;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod telemetry;
#[deprecated = "this module is internal; see docs/reference/stability.md for what to use instead"]
pub mod upkeep;
