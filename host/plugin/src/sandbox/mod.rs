//! The WebAssembly sandbox: from a component's bytes to a bounded call.
//!
//! `component` checks a file against its world, and `engine`, `cache` and `linked` compile it once. `call` runs one call
//! in a store of its own, with limits on time, memory, output and log lines. `exports` has the functions that
//! the host calls, and `worlds` implements what a plugin may ask of the host.

pub(crate) mod baseline;
pub(crate) mod bindings;
pub(crate) mod cache;
pub(crate) mod call;
pub(crate) mod call_error;
pub(crate) mod component;
pub(crate) mod declarations;
pub(crate) mod engine;
pub(crate) mod exception;
pub(crate) mod exports;
pub(crate) mod linked;
pub(crate) mod meanings;
pub(crate) mod measure;
pub(crate) mod reader_output;
pub(crate) mod reported;
pub(crate) mod resources;
pub(crate) mod source_wait;
pub(crate) mod worlds;
