//! Errors that prevent a host from running any plugin at all.

use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("the WebAssembly engine cannot be set up")]
    Engine(#[source] wasmtime::Error),
    #[error("the thread that bounds the plugins' computing time cannot be started")]
    Ticker(#[source] std::io::Error),
    #[error("the threads that compile plugins cannot be started")]
    Compilers(#[source] rayon::ThreadPoolBuildError),
    #[error("the cache directory {directory:?} cannot be used; choose a directory that belongs to this process's user")]
    Cache {
        directory: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "other users can access the cache directory {directory:?} (mode {mode:o}, owner {owner}); compiled code is trusted, so restrict it to this process's user: chmod 700"
    )]
    CacheOpen { directory: PathBuf, mode: u32, owner: u32 },
    #[error(
        "the partners directory {directory:?} cannot be read; create it (`mkdir`), or set another with [directories] partners in the configuration or WAYBILL_PARTNERS"
    )]
    Partners {
        directory: PathBuf,
        #[source]
        source: std::io::Error,
    },
}
