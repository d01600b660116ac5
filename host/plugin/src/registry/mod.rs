//! Turns the partners directory into the bundles that a host serves.
//!
//! `scan` notices which directories changed. `bundle_files` reads one bundle, `loader` compiles it, and `settings_check`
//! lets its plugins check their settings. `served` holds the result. `examine` reports all errors of a bundle without
//! compiling it.

mod bundle_files;
pub(crate) mod examine;
pub(crate) mod loader;
mod reader_check;
mod refusals;
pub(crate) mod scan;
pub(crate) mod served;
pub(crate) mod settings_check;
