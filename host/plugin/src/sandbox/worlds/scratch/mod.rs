//! The scratch directory: `/tmp` in WASI's file system, for libraries that write temporary files.
//!
//! It exists only in the memory of one call, and no path in it reaches the host's files. It starts empty, and its files
//! count towards the call's limit on memory. It has files and directories, but no links or permissions, and every time
//! in it is that of the plugin's clock.
//!
//! `tree` holds the files, `handles` what the plugin has open, and `functions` translates WASI's calls.

mod functions;
mod handles;
mod tree;

pub(super) use self::functions::run;
pub(super) use self::handles::Scratch;
